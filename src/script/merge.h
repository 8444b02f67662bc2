/* SPDX-License-Identifier: Apache-2.0 */
/* merge - an application's own rule for values that were written at the same time: CONFLICT merge.
 *
 * The rule is a piece of Lua 5.1.  It finds the values in `values`, the earliest first, and the key
 * in `key`, and returns one string or number, which readers are shown.  Each site runs it for
 * itself, so it must answer the same everywhere: there is no clock, no chance, no file, no address of
 * anything, and nothing stays from one run to the next.
 *
 *     struct merge *m = merge_new(mem, BYTES_OF("table.sort(values) return values[1]"), &why);
 *     if (merge_run(m, key, values, n, &out, &why)) ...              `out` has the answer
 *
 * Errors    false, and a sentence in `why`: with the line where it fails, or the bound that it reached
 * Limits    MERGE_TEXT_MAX; of one run MERGE_STEPS_MAX instructions, or what library functions count
 *           for, and MERGE_BYTES_MAX of memory beside the values, also what it has let go of
 * Price     2 us a run, up to 0.2 s if it uses up its steps; 100 KB of memory for a struct merge
 * Threads   the loop's alone
 */
#pragma once

#include "base/buf.h"

enum {
    MERGE_TEXT_MAX = 16 * 1024,
    MERGE_STEPS_MAX = 1000 * 1000,
    MERGE_BYTES_MAX = 16 << 20,
};

struct merge;

/* NULL: it is too long, or no Lua; `why` says where. */
struct merge *merge_new(struct mem *mem, struct bytes text, struct buf *why);
/* Like merge_new(), but the result of every run is the same as on a server of feature level 3. */
struct merge *merge_new_legacy(struct mem *mem, struct bytes text, struct buf *why);
bool merge_is_legacy(const struct merge *m);
void merge_free(struct merge *m); /* NULL is nothing */
MUST_USE bool merge_run(struct merge *m, struct bytes key, const struct bytes *values,
                        uint32_t n, struct buf *out, struct buf *why);
