/* SPDX-License-Identifier: Apache-2.0 */
/* Implements library_check.h by loading the libraries into the caller's script cache. */
#include "data/script/library_check.h"

#include "data/script/function.h"

bool library_check_add(struct script_cache *s, struct bytes code, struct buf *why)
{
    return function_load_library(s, code, &s->functions, why);
}

static bool check_existing_library(struct script_cache *s, const struct function_library *old,
                                   bool replaces, struct buf *why)
{
    const struct function_library *same_name = library_set_find(&s->functions, old->name);

    if (same_name == NULL) return library_check_add(s, old->code, why);
    if (replaces || bytes_equal(same_name->code, old->code)) return true;
    buf_putf(why, "library '%.*s' already exists with different code", BYTES_ARGS(old->name));
    return false;
}

bool library_check_against_existing(struct script_cache *s, struct bytes dump, bool replaces,
                                    struct buf *why)
{
    struct library_set existing = {.mem = s->mem};
    bool fits = function_restore_libraries(s, dump, &existing, why);

    for (uint32_t i = 0; fits && i < existing.n; i++)
        fits = check_existing_library(s, existing.libraries[i], replaces, why);
    library_set_clear(&existing);
    return fits;
}
