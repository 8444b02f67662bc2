/* SPDX-License-Identifier: Apache-2.0 */
/* Merges concurrent versions of a string that was changed in place, by SETBIT, BITFIELD
 * or SETRANGE (the merge rule MERGE_BITS).
 *
 * The bitwise OR of the versions keeps every bit that was set, but also brings back bits
 * that one version has cleared. So each version carries a history of its recent edits. An
 * edit is a range of bits, with the server and the timestamp of the write. A merge first
 * takes the OR. Then, for each edit that some version has not seen, oldest first, the
 * merge copies the edit's range from the version that has the edit.
 *
 * The history is limited. An edit that only sets bits can be dropped, because the OR
 * covers it. If any other edit is dropped before a concurrent version has seen it, the
 * two versions cannot be merged. Versions that descend from different SETs cannot be
 * merged either, nor can a deleted string and its successor (creations.h).
 *
 * A history is encoded as:
 *
 *    u64  hash of the dot of the SET that the version descends from; 0 if there was none
 *    u8   number of servers, plus 128 if a blob with the string's creations follows
 *    for each server: u32 server id, i64 time of its last edit, i64 time of its last
 *        dropped edit
 *    for each edit, oldest first: u8 index of its server, varint age relative to that
 *        server's last edit, varint first bit, varint number of bits * 2 + only_sets */
#pragma once

#include "crdt/reg.h"

enum {
    /* Maximum number of changed bit ranges (edits) in the history that one version of a
     * bitmap carries. */
    EDITS_MAX = 256,
    /* Maximum number of edits in that history that only set bits. They count towards
     * EDITS_MAX. */
    EDITS_SET_ONLY_MAX = 16,
};

/* The input of the functions below: the unexpired versions of a string, oldest first, as
 * returned by reg_unexpired_versions(). */
struct bitmap_versions {
    struct mem *mem;
    const struct value_version **at;
    uint32_t n;
};

/* What a write needs to record the creation of a string, from feature level 6. */
struct edit_replica {
    const struct reg *reg; /* All versions of the string, including expired ones. */
    const struct version_vector *seen;
};

/* Appends to `rule` the data that other replicas need to merge `next`, a new version of a
 * bitmap, with concurrent versions: the byte MERGE_BITS and the history of recently
 * changed bit ranges. `next` was made by merging the concurrent `versions` and changing
 * the bits in `ranges`. Appends nothing if more servers have changed the bitmap than a
 * history can list. If `replica` is NULL, the write only passes on known creations. */
void edits_encode_merge_rule(struct buf *rule, struct bitmap_versions versions,
                             const struct value_version *next, const struct bit_range *ranges,
                             uint32_t n_ranges, const struct edit_replica *replica);
/* Merges the concurrent `versions` of a bitmap and appends the result to `out`. Versions
 * that cannot be merged with the latest version are left out. */
void edits_merge_versions(struct buf *out, struct bitmap_versions versions);
/* Returns true if edits_merge_versions() would lose no write: all `versions` can be merged, and no
 * concurrent edits conflict in the same bits. */
bool edits_merge_is_lossless(struct bitmap_versions versions);
/* Returns true if edits_merge_versions() leaves out none of the `versions`. */
bool edits_can_merge_all(struct bitmap_versions versions);
/* Returns whether two encoded rules are histories of versions that descend from the same SET, or
 * from creations that merge. */
bool edits_have_same_base(struct bytes a, struct bytes b);
/* Returns whether the history `rule` has the creations of the history `other`. */
bool edits_have_creations_of(struct bytes rule, struct bytes other);
/* Returns whether the encoded rule is a history that includes the write of the version `v`. */
bool edits_history_has_write(struct bytes rule, const struct value_version *v);
