/* SPDX-License-Identifier: Apache-2.0 */
/* A set of Lua libraries from FUNCTION LOAD, with lookup of their functions by name.
 *
 * Each library is stored as a record. The record lists the functions that the code
 * registers, so a server runs no Lua until a function is called. The format is:
 *
 *    u8 version (1), blob name, blob code, then for each function:
 *    blob name, u8 flags (shebang.h), u8 has_description, blob description
 *
 * As in Redis, function names are case-insensitive and library names are case-sensitive.
 * Pointers to a library and its functions are valid until the set changes. */
#pragma once

#include "base/buf.h"
#include "base/hmap.h"

enum {
    LIBRARIES_MAX = 128,
    /* Maximum total size of all function libraries in their stored form. */
    LIBRARIES_BYTES_MAX = 4 << 20,
    /* Maximum size of one function library in its stored form. */
    LIBRARY_BYTES_MAX = 512 * 1024,
    LIBRARY_FUNCTIONS_MAX = 512,
    FUNCTION_NAME_MAX = 128, /* Maximum length of a function name or library name. */
};

struct function_library {
    struct buf record;
    struct bytes name, code;
    /* The encoded list of the library's functions; read with function_decode_next(). */
    struct cursor functions;
    /* Maps the hash of a function's name (function_name_hash()) to the function's entry
     * in `record`, the library's stored form. */
    struct hmap by_name;
    /* The Lua state in which the library's code has run. NULL until a function of the
     * library is first called. */
    struct sandbox *sandbox;
    bool awaits_memory; /* As in struct script. */
};

struct library_function {
    /* The function's library. Only library_set_find_function() sets this field. */
    struct function_library *library;
    struct bytes name;
    struct bytes description; /* `description.at` is NULL if there is no description. */
    uint8_t flags;
};

struct library_set {
    struct mem *mem;
    struct function_library *libraries[LIBRARIES_MAX]; /* Sorted by name. */
    uint32_t n;
    size_t bytes; /* Total size of the libraries in their stored form. */
};

/* Returns whether `name` consists of 1 to FUNCTION_NAME_MAX letters, digits and
 * underscores. */
bool function_name_is_valid(struct bytes name);
/* Returns a case-insensitive hash of `name`, which must pass function_name_is_valid(). */
uint64_t function_name_hash(struct bytes name);

/* Appends the start of a function library's stored form (its record): the library's name
 * and code. The caller must then call function_encode() for each function. */
void library_encode_header(struct buf *record, struct bytes name, struct bytes code);
/* Reads what library_encode_header() has written. Returns false if the record is malformed. */
MUST_USE bool library_decode_header(struct cursor *in, struct bytes *name, struct bytes *code);
/* Appends one function to a library record. */
void function_encode(struct buf *record, const struct library_function *f);
/* Reads the next function of a record. Returns false at the end or on malformed input. */
MUST_USE bool function_decode_next(struct cursor *in, struct library_function *out);

/* Adds a copy of the library in `record`, replacing any library with the same name.
 * Returns false and changes nothing if the record is corrupt or the set already has
 * LIBRARIES_MAX other libraries. */
MUST_USE bool library_set_put(struct library_set *set, struct bytes record);
/* Removes the library with this name, if there is one. */
void library_set_remove(struct library_set *set, struct bytes library);
/* Removes all libraries. */
void library_set_clear(struct library_set *set);
/* Returns the library with this name, or NULL if there is none. */
struct function_library *library_set_find(const struct library_set *set, struct bytes name);
/* Looks up a function by name in all libraries. Returns false if there is none. */
MUST_USE bool library_set_find_function(const struct library_set *set, struct bytes name,
                                        struct library_function *out);
