/* SPDX-License-Identifier: Apache-2.0 */
/* Merge functions for keyspaces with CONFLICT merge. A merge function is an application's
 * Lua 5.1 script that combines concurrently written values of one key.
 *
 * The script finds the values in the global `values`, earliest first, and the key in the
 * global `key`. The script returns one string or number, which is the value that readers
 * see. Each replica runs the script independently, so the result must be deterministic.
 * The script cannot access time, random numbers, files or memory addresses, and keeps no
 * state between runs.
 *
 *      struct merge_function *m = merge_function_new(mem, BYTES_OF("return key"), false, &why);
 *      if (merge_function_run(m, key, values, n, &out, &why)) ...    `out` has the result
 *
 * A script has at most MERGE_TEXT_MAX bytes. One run may use MERGE_STEPS_MAX steps (Lua
 * instructions or equivalent library work) plus an allowance for long values. A run may
 * hold MERGE_BYTES_MAX in addition to the key and values.
 *
 * A typical run takes 2 us, and a run that uses all steps takes up to 0.2 s. A struct
 * merge needs 100 KB. Only the event loop thread may call these functions. */
#pragma once

#include "base/buf.h"

enum {
    MERGE_TEXT_MAX = 16 * 1024,
    MERGE_STEPS_MAX = 1000 * 1000,
    MERGE_BYTES_MAX = 16 << 20,
};

struct merge_function;

/* Compiles a merge function. Returns NULL and appends the reason to `why` if the text is too long
 * or is not valid Lua. A `legacy` function counts its work against its limits exactly as older
 * sennit releases (feature level 3) do. During a rolling upgrade, every run then gives the same
 * result on old and new servers. */
struct merge_function *merge_function_new(struct mem *mem, struct bytes text, bool legacy,
                                          struct buf *why);
/* Returns whether `m` was created as a legacy function. */
bool merge_function_is_legacy(const struct merge_function *m);
/* Sets whether later runs collect their garbage, which a new function does unless it is legacy. If
 * not, garbage counts against the memory limit, as in releases before feature level 6. */
void merge_function_set_collection(struct merge_function *m, bool collects);
void merge_function_free(struct merge_function *m); /* Frees a merge function. Accepts NULL. */
/* Runs the Lua merge function on the `n` concurrently written values of `key`, and
 * appends the combined value to `out`. On failure, returns false and appends the Lua
 * error or the exceeded limit to `why`. */
MUST_USE bool merge_function_run(struct merge_function *m, struct bytes key,
                                 const struct bytes *values, uint32_t n, struct buf *out,
                                 struct buf *why);
