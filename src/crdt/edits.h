/* SPDX-License-Identifier: Apache-2.0 */
/* edits - merges concurrent versions of a string that were changed in place (MERGE_BITS).
 *
 * The bitwise OR of the versions keeps every bit that was set, but it also brings back bits that
 * one version has cleared.  So each version carries a history of its recent edits.  An edit is a
 * range of bits, with the server and the time of the write.  A merge takes the OR.  Then it copies
 * the range of each edit that some version has not seen, oldest edit first.
 *
 * The history is limited.  An edit that only sets bits can be dropped, because the OR covers it.
 * If any other edit is dropped before a concurrent version has seen it, the two versions cannot be
 * merged.  Neither can versions that descend from different SETs.
 *
 *   history  u64 hash of the dot of that SET (0: the key did not exist); u8 number of servers;
 *            for each: u32 server, i64 time of its last edit, i64 time of its last dropped edit;
 *            then each edit, oldest first: u8 index of its server, varint its age relative to
 *            that server's last edit, varint first bit, varint bits * 2 + only_sets
 */
#pragma once

#include "crdt/reg.h"

enum {
    EDITS_MAX = 256,     /* in one history */
    EDITS_SETS_MAX = 16, /* of these, edits that only set bits */
};

/* The functions below take the versions that are alive, the latest last (reg_alive()). */
struct edited {
    struct mem *mem;
    const struct version **at;
    uint32_t n;
};

/* Appends the rule for a new version that changes `ranges` in the merged value.  Appends nothing
 * if the history would have too many servers. */
void edits_put_rule(struct buf *rule, struct edited versions, const struct version *next,
                    const struct bit_range *ranges, uint32_t n_ranges);
/* Appends the merged value.  Versions that cannot be merged with the latest are left out. */
void edits_merge(struct buf *out, struct edited versions);
/* Returns whether all versions can be merged, and no concurrent edits overlap. */
bool edits_lose_nothing(struct edited versions);
