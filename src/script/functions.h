/* SPDX-License-Identifier: Apache-2.0 */
/* functions - a set of the libraries of FUNCTION LOAD, and their functions by name.
 *
 *     if (functions_put(set, record)) ...                   in place of the library of that name
 *     if (functions_find(set, name, &function)) ...
 *
 * A record says what its code registers, so a server runs no Lua until a function is called:
 *
 *   u8 version (1), blob name, blob code, and for each function
 *   blob name, u8 flags (shebang.h), u8 whether it has a description, blob description
 *
 * As in Redis, names of functions are compared without case, and those of libraries with it.
 *
 * Owner     a library and its functions are good until the set is changed */
#pragma once

#include "base/hmap.h"
#include "script/sandbox.h"

enum {
    LIBRARIES_MAX = 128,
    LIBRARIES_BYTES_MAX = 4 << 20,  /* of their records */
    LIBRARY_BYTES_MAX = 512 * 1024, /* of one */
    LIBRARY_FUNCTIONS_MAX = 512,
    FUNCTION_NAME_MAX = 128, /* a library's too */
};

struct library {
    struct buf record;
    struct bytes name, code;
    struct cursor functions; /* for function_next() */
    struct hmap by_name;     /* where each lies in the record */
    struct sandbox *sandbox; /* NULL until the first call */
};

struct function {
    struct library *library; /* set by functions_find() */
    struct bytes name;
    struct bytes description; /* `at` is NULL: it has none */
    uint8_t flags;
};

struct functions {
    struct mem *mem;
    struct library *libraries[LIBRARIES_MAX]; /* in the order of their names */
    uint32_t n;
    size_t bytes; /* of the records */
};

bool function_name_good(struct bytes name);     /* letters, digits and '_' */
uint64_t function_name_hash(struct bytes name); /* of a good one, whatever its case */

void library_encode(struct buf *record, struct bytes name, struct bytes code);
void function_encode(struct buf *record, const struct function *f);
MUST_USE bool function_next(struct cursor *in, struct function *out);

/* False, and nothing is changed: the record is damaged, or the set has LIBRARIES_MAX others. */
MUST_USE bool functions_put(struct functions *set, struct bytes record);
void functions_remove(struct functions *set, struct bytes library);
void functions_clear(struct functions *set);
struct library *functions_library(const struct functions *set,
                                  struct bytes name); /* or NULL */
MUST_USE bool functions_find(const struct functions *set, struct bytes name,
                             struct function *out);
