/* SPDX-License-Identifier: Apache-2.0 */
/* Turns values that were read from the source into commands for the applier (apply/apply.h), which
 * executes each command exactly once and in order. An old value therefore never overwrites a newer
 * one, even after a broken connection or if two imports run.
 *
 * After the first failure, `result` keeps that failure and the functions do nothing. Each function
 * returns whether `result` is APPLY_OK. */
#pragma once

#include "migrate/apply/apply.h"
#include "migrate/options.h"

struct copier {
    const struct import_options *options;
    struct mem *mem;
    struct applier *applier;
    uint64_t offset; /* See apply/scan_position.h. */
    /* The random start of this process' offsets within a round. The applier would take another
     * import's commit of the same offset for its own. */
    uint32_t first_offset;
    int64_t database; /* The selected database of the source, or -1. */
    uint64_t n_keys;  /* The number of keys that were written or deleted. */
    enum apply_result result;
    char error[1024]; /* The cause of APPLY_FAILED if it is not the applier's, or empty. */
};

/* Continues from a position that was just read, and commits. That stops any other import. */
bool copy_take_over(struct copier *c, const struct import_position *stored);
/* Replaces the keys that the RDB file `contents` has. */
bool copy_records(struct copier *c, struct bytes contents);
bool copy_deletion(struct copier *c, uint32_t database, struct bytes key);
/* Changes the function libraries from `before` to `after`, which come from fetch_libraries(). */
bool copy_libraries(struct copier *c, struct bytes before, struct bytes after);
/* Returns the code of a library in such a list, which is empty if the list lacks that library. */
struct bytes copy_find_library(struct bytes list, struct bytes wanted);
/* Commits the commands, and advances the position. Counts a round if `ends_round` is set. */
bool copy_commit(struct copier *c, bool ends_round);
