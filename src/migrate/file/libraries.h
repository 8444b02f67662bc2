/* SPDX-License-Identifier: Apache-2.0 */
/* Collects the function libraries of an RDB file, checks them before anything is written,
 * and loads them. */
#pragma once

#include "libclient/cluster_link.h"

struct import_libraries {
    struct script_cache *scripts; /* Runs each library's code in the same sandbox as a server. */
    struct buf dump;              /* The file's libraries, for FUNCTION RESTORE. */
    struct buf names;             /* Their names, one per line. */
    uint64_t n_libraries;
};

struct import_libraries import_libraries_new(struct mem *mem);
void import_libraries_free(struct import_libraries *f);
/* Adds a library of the file. On failure, returns false and appends the cause to `why`. */
MUST_USE bool import_libraries_add(struct import_libraries *f, struct bytes code, struct buf *why);

/* The next two functions print an error and return false on failure. */

/* Checks that the file's libraries can coexist with those of the cluster. Without `overwrite`, an
 * existing library with the same name must have the same code. Call this once, after the last
 * import_libraries_add(). */
MUST_USE bool import_libraries_check(struct import_libraries *f, struct cluster_link *link,
                                     bool overwrite);
/* Loads all libraries in one step. */
MUST_USE bool import_libraries_load(struct import_libraries *f, struct cluster_link *link);
