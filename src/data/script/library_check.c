/* SPDX-License-Identifier: Apache-2.0 */
/* Implements library_check.h by loading the libraries into a script cache of its own. */
#include "data/script/library_check.h"

#include "data/command.h"
#include "data/script/function.h"

struct library_check {
    struct script_cache *scripts;
};

struct library_check *library_check_new(struct mem *mem)
{
    struct library_check *c = mem_alloc(mem, sizeof *c);

    c->scripts = command_new_script_cache(mem);
    return c;
}

void library_check_free(struct library_check *c)
{
    struct mem *mem = c->scripts->mem;

    script_cache_free(c->scripts);
    mem_free(mem, c, sizeof *c);
}

bool library_check_add(struct library_check *c, struct bytes code, struct buf *why)
{
    return function_load_library(c->scripts, code, &c->scripts->functions, why);
}

static bool check_existing_library(struct library_check *c, const struct function_library *old,
                                   bool replaces, struct buf *why)
{
    const struct function_library *same_name = library_set_find(&c->scripts->functions, old->name);

    if (same_name == NULL) return library_check_add(c, old->code, why);
    if (replaces || bytes_equal(same_name->code, old->code)) return true;
    buf_putf(why, "library '%.*s' already exists with different code", BYTES_ARGS(old->name));
    return false;
}

bool library_check_against_existing(struct library_check *c, struct bytes dump, bool replaces,
                                    struct buf *why)
{
    struct library_set existing = {.mem = c->scripts->mem};
    bool fits = function_restore_libraries(c->scripts, dump, &existing, why);

    for (uint32_t i = 0; fits && i < existing.n; i++)
        fits = check_existing_library(c, existing.libraries[i], replaces, why);
    library_set_clear(&existing);
    return fits;
}
