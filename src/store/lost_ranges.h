/* SPDX-License-Identifier: Apache-2.0 */
/* The ranges of a shard's data that a corrupt file has destroyed.
 *
 * When a corrupt storage engine is copied (salvage/engine_copy.h), the copy lacks the unreadable
 * records, and nothing shows which keys they had. Each generation therefore lists the ranges of
 * sort positions in which records may be missing. In such a *lost range*, a lookup that finds
 * nothing fails as if the key were corrupt (corruption.h), and so does a walk. A wipe or an
 * installed snapshot ends the loss, because both start a new generation.
 *
 * The list is stored under the storage engine key 'U' u32be generation. Each entry is:
 *
 *      u64 first position   u64 last position
 *
 * An entry whose first position is after its last position stands for lost pieces of large values,
 * or for lost entries of the expiry index. No lookup can mistake those for missing keys. */
#pragma once

#include "store/disk/record.h"

struct lost_range {
    uint64_t first, last;
};

#define LOST_RANGE_ALL ((struct lost_range){0, UINT64_MAX})
#define LOST_RANGE_EMPTY ((struct lost_range){1, 0})
/* A generation with more ranges than this gets one range that covers all sort positions. */
enum { LOST_RANGES_MAX = 256, LOST_RANGE_BYTES = 16 };

/* Adds `range` to the list of the generation `gen`. Runs inside a job, and returns 0 or an
 * errno. */
int lost_ranges_add(const struct kv_ops *ops, struct kv_txn *txn, uint32_t gen,
                    struct lost_range range);
/* Returns whether the stored list `list` has a range in which items of this kind may be missing. */
bool lost_ranges_affect(struct bytes list, enum position_kind kind);
/* Sets the counts of `root` to those of the stored records of its generation. */
void lost_ranges_count_remaining(struct kv kv, struct root_record *root);
/* Returns whether any shard in the engine has lost ranges. */
bool lost_ranges_exist(struct kv kv);

/* A job that declares the missing records of one shard to be deleted. No server may be
 * using the engine. */
struct accept_loss_job {
    struct kv_job job;
    struct kv kv;
    struct mem *mem;
    struct group_id group;
    bool had_loss; /* The result: whether the shard had lost ranges. */
};
/* Returns a job that accepts the loss of the missing records of `group`. */
struct accept_loss_job accept_loss_job_new(struct kv kv, struct mem *mem, struct group_id group);

/* ---- for use within src/store ---- */
/* Loads the list of lost ranges for the store's generation. Halts the store if system items may be
 * lost. */
void lost_ranges_load(struct store *s);
/* Counts a failed read and returns true if a sort position from `first` to `last` is in a lost
 * range. */
bool lost_ranges_fail_if_overlap(struct store *s, uint64_t first, uint64_t last);
