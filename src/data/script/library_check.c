/* SPDX-License-Identifier: Apache-2.0 */
/* Implements library_check.h by loading the libraries into a script cache of its own. */
#include "data/script/library_check.h"

#include "data/command.h"
#include "data/script/function.h"

struct library_check {
    struct scripts *scripts;
};

struct library_check *library_check_new(struct mem *mem)
{
    struct library_check *c = mem_alloc(mem, sizeof *c);

    c->scripts = command_scripts(mem);
    return c;
}

void library_check_free(struct library_check *c)
{
    struct mem *mem = c->scripts->mem;

    scripts_free(c->scripts);
    mem_free(mem, c, sizeof *c);
}

bool library_check_add(struct library_check *c, struct bytes code, struct buf *why)
{
    return function_load(c->scripts, code, &c->scripts->functions, why);
}

static bool fits_beside(struct library_check *c, const struct library *old, bool replaces,
                        struct buf *why)
{
    const struct library *same_name = functions_library(&c->scripts->functions, old->name);

    if (same_name == NULL) return library_check_add(c, old->code, why);
    if (replaces || bytes_equal(same_name->code, old->code)) return true;
    buf_putf(why, "library '%.*s' already exists with different code", (int)old->name.len,
             (const char *)old->name.at);
    return false;
}

bool library_check_beside(struct library_check *c, struct bytes dump, bool replaces,
                          struct buf *why)
{
    struct functions existing = {.mem = c->scripts->mem};
    bool fits = function_undump(c->scripts, dump, &existing, why);

    for (uint32_t i = 0; fits && i < existing.n; i++)
        fits = fits_beside(c, existing.libraries[i], replaces, why);
    functions_clear(&existing);
    return fits;
}
