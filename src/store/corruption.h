/* SPDX-License-Identifier: Apache-2.0 */
/* What a store does with corrupt records.
 *
 * A key whose record or large value is corrupt, and a collection with a corrupt page, are put into
 * quarantine. The store then never returns or changes their data:
 *
 *  - A lookup returns false and a walk skips the key. Both increment store_read_failure_count(),
 *    which
 *    distinguishes the result from a missing key.
 *  - The first read of a corrupt page or piece cannot return at all. It increments
 *    store_read_failure_count() and leaves through store_try_read() (base/unwind.h).
 *  - An effect that builds on the old data is skipped.
 *
 * The quarantine of a key ends when a write that replaces or deletes the whole key is committed. A
 * wipe or an installed snapshot ends all quarantines. Each checkpoint saves the quarantine list,
 * because a record that has missed an effect must stay unreadable even if the disk later returns
 * the original bytes.
 *
 * A corrupt file of the storage engine destroys ranges of records (lost_ranges.h).
 *
 * A store that an earlier release has written may lack records for which no range is listed. A
 * snapshot, backup or resharding that finds fewer keys than were counted therefore fails, and the
 * store then has "missing records". Such a store still serves its keys, because the count may be
 * what is wrong (recount.h).
 *
 * A store is halted if no part of its state can be trusted, for example because the state of a
 * transaction is corrupt. The shard must then stop using the store until a snapshot is
 * installed. */
#pragma once

#include "store/store.h"

struct store_corruption {
    uint32_t count; /* The keys and collections in quarantine, plus the lost ranges. */
    bool has_missing_records, is_halted;
};
/* Returns what the store knows about its corrupt records. */
struct store_corruption store_corruption_status(const struct store *s);
/* Returns the number of reads that have failed because of a corrupt record. */
uint64_t store_read_failure_count(const struct store *s);
/* Returns whether a read has failed since store_read_failure_count() was `before`, and restores
 * that count. This is for a caller that handles the failure itself. */
bool store_clear_failures_since(struct store *s, uint64_t before);
/* Calls run(arg). Returns false if the call was aborted by a read of a corrupt collection page or a
 * corrupt piece of a large value. All code that reads pages or large values must run inside this
 * function. The functions that stage and apply effects already do so. */
bool store_try_read(struct store *s, void (*run)(const void *arg), const void *arg);
/* Makes the innermost store_try_read() return false. */
[[noreturn]] void store_unwind(struct store *s);
/* Links the temporary store `s` to `owner`, the shard's main store. A failed read in `s` then halts
 * the owner. store_replace_job() ends this relation. */
void store_set_owner(struct store *s, struct store *owner);
void store_halt(struct store *s);
/* Returns false if a lookup of `key` fails because of a corrupt record. */
bool store_is_key_readable(struct store *s, struct bytes key);
/* Returns true if the store is halted, or if the last checkpoint has a known corrupt record. A
 * record counts even if a later write has replaced it. */
bool store_checkpoint_is_corrupt(const struct store *s);
/* Returns true if the quarantine list has changed since the last checkpoint. */
bool store_quarantine_is_unsaved(const struct store *s);

/* Reports that another reader has found the record with the storage engine key `stored_key` to be
 * corrupt. If `stored_key` is only a kind and a generation, the report means that records are
 * missing. Returns false if the key does not belong to this store. */
bool store_report_corrupt(struct store *s, struct bytes stored_key);

/* Reports that other replicas have the same digest at `index`, which proves that no record
 * is missing. Returns true if a checkpoint is needed to correct the counts (recount.h). */
bool store_confirm_digest(struct store *s, struct log_index index);
/* Adds `keys` to the store's key count for a committed effect that was skipped because of a corrupt
 * record. The count is then still right when a later effect replaces that record. */
void store_count_skipped_effect(struct store *s, int8_t keys);
/* Returns how many checkpoints have corrected the key counts (recount.h). For tests. */
uint32_t store_correction_count(const struct store *s);

/* Newly detected corruption that is to be logged. */
struct corruption_event {
    enum {
        CORRUPTION_KEY = 1,         /* The key `key` is corrupt. */
        CORRUPTION_COLLECTION,      /* A collection is corrupt, and its key is not known yet. */
        CORRUPTION_SYSTEM_ITEM,     /* A system item is corrupt. */
        CORRUPTION_MISSING_RECORDS, /* Records are missing. */
        CORRUPTION_LOST_RANGES,     /* A corrupt file has destroyed key ranges. */
        CORRUPTION_HALTED,          /* The store has halted. */
    } kind;
    struct bytes key; /* At most the first STORE_INLINE_KEY_MAX bytes of the key. */
};
/* Gets the next event that has not been returned yet. Returns false if there is none. */
bool store_next_corruption_event(struct store *s, struct corruption_event *out);

/* ---- verifying all records of the store immediately (scrub.c) ---- */
/* Starts to verify all records of the last checkpoint, or restarts a running scrub. */
void store_scrub_start(struct store *s);
/* Returns the background job for the scrub's next step, or NULL if no scrub is running or
 * the store already has a job. */
struct kv_job *store_scrub_job(struct store *s);
/* Returns true until the scrub has ended. store_corruption_status() then has the result. */
bool store_is_scrubbing(const struct store *s);

/* ---- snapshots (snapshot.c) ---- */
/* Returns true if reading the snapshot has hit a corrupt record. The snapshot stream then never
 * reaches its end marker. */
bool store_snapshot_failed(const struct store_snapshot *snap);
/* Like store_snapshot_open(), but the stream omits corrupt records and pieces, and may
 * contain outdated ones. Use it only as old data for a differential transfer. */
struct store_snapshot *store_snapshot_open_lenient(struct store *s);
