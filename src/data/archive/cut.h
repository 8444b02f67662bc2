/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses the feed entries that a restore to a time T includes. This module does no I/O.
 *
 * The obvious rule, "all entries before T", is wrong for cross-shard transactions. Such a
 * transaction is acknowledged when all its shards have prepared it, and each shard logs its part
 * later, at a time of its own. So each shard gets an "end", the first log index that is too late,
 * and transactions are included or excluded by where they were prepared:
 *
 *  C1  A shard ends at its first entry that has a time of T or later, or that is after the
 *      limit of the horizon (horizon.h).
 *  C2  A plain entry is included if it is before the end.
 *  C3  A transaction is included if each part was prepared before T and before its shard's
 *      end. A part may thus be applied although earlier entries are left out. Those entries
 *      have other keys, because the transaction had locked its keys.
 *  C4  A shard ends at the part of an excluded transaction, because later entries may depend
 *      on that part. This can exclude further transactions.
 *  C5  If a source of a resharding has an end, its successors are left out entirely.
 *
 * C4 and C5 matter only if the clocks differ. They make the result consistent with any clocks.
 *
 * Report the entries and horizons in the order in which they were read, up to the first horizon
 * whose span has T. Then call restore_cut_finish(), and restore_cut_includes() for each entry.
 * Snapshots are always included, and are not reported. Memory is needed only for the transactions
 * near T. */
#pragma once

#include "base/buf.h"
#include "base/hmap.h"

struct cut_entry {
    uint32_t shard;
    uint64_t index;
    int64_t time_ms; /* 0 if the entry has no time. */
    /* For a part of a transaction: a hash of the transaction's id, and where and when the
     * shard prepared the part. Otherwise 0. */
    uint64_t txn, prepared_index;
    int64_t prepared_ms;
};

struct restore_cut {
    int64_t time_ms;
    struct cut_mutants { /* Deliberate bugs for the simulator. */
        bool uses_resolve_time, keeps_dependents;
    } mutants;

    /* The remaining fields are private. */
    struct hmap shards; /* Maps a shard to its struct cut_shard. */
    struct buf parts;   /* A struct cut_entry for each transaction part that may yet be excluded. */
    /* Pairs of u32: the source shard of a resharding, and a shard that received its keys. */
    struct buf sources;
    struct hmap excluded; /* The excluded transactions. */
    bool has_late_entry;
};

/* Returns an empty selection of entries (a cut) for a restore to `time_ms`, a Unix time. */
struct restore_cut restore_cut_new(struct mem *mem, int64_t time_ms);
/* Frees the cut's memory. */
void restore_cut_free(struct restore_cut *c);

/* Records an entry. */
void restore_cut_add_entry(struct restore_cut *c, const struct cut_entry *e);
/* Records that `successor` has received keys of `source` in a resharding. */
void restore_cut_add_successor(struct restore_cut *c, uint32_t source, uint32_t successor);
/* Records the shard's log index (its limit) in the next restore point (horizon.h). The limit stays
 * in effect until it is set again. */
void restore_cut_set_shard_limit(struct restore_cut *c, uint32_t shard, uint64_t limit);
/* Records a restore point (horizon.h) whose time range does not include the restore time. Set the
 * shards' limits for that point first. */
void restore_cut_pass_horizon(struct restore_cut *c);
/* Discards all entries of a shard whose keyspace was dropped. */
void restore_cut_remove_shard(struct restore_cut *c, uint32_t shard);

/* Decides which entries the restore includes. Nothing may be recorded after this call. */
void restore_cut_finish(struct restore_cut *c);
/* Returns whether the restore includes an entry that was recorded. */
bool restore_cut_includes(const struct restore_cut *c, const struct cut_entry *e);
