/* SPDX-License-Identifier: Apache-2.0 */
/* Decides when to write the memtable to the storage engine, which is called a checkpoint.
 * Log truncation, snapshots for followers and digests all depend on checkpoints. A shard
 * runs one storage job at a time. */
#include "base/file_error.h"
#include "base/mutation.h"
#include "shard/commit_clock.h"
#include "shard/quiet_entries.h"
#include "shard/replica/feed_source.h"
#include "shard/replica/relog.h"
#include "shard/replica/repair.h"
#include "shard/replica/shard_internal.h"
#include "shard/reshard/hooks.h"
#include "shard/term_history.h"
#include "store/fetch.h"
#include "store/readers/export.h"
#include "store/thaw.h"
#include "wal/wal_time.h"

enum {
    JOB_RETRY_MS = 1000,
    SYNC_POLL_MS = 20,
    /* Minimum time between checks for data that the storage engine can delete, such as
     * the data that FLUSHALL has left behind. A check costs as much as a write. */
    SWEEP_CHECK_MS = 10,
    /* The memtable size that triggers a checkpoint grows with the shard: it is 1/4 of the shard's
     * data in memory (memtable plus read cache), but at most 4 times `memtable_bytes_max`. */
    MEMTABLE_SIZE_DIVISOR = 4,
    MEMTABLE_GROWTH_MAX = 4,
    LOGGED_BYTES_FACTOR = 2,
    /* Hard limit for the memtable, as a multiple of its normal limit. The memtable must
     * stay small, because a checkpoint writes all changed collection pages in one storage
     * transaction. */
    MEMTABLE_HARD_LIMIT_FACTOR = 8,
    /* An idle shard writes a checkpoint if data that should leave memory first, such as a
     * queue's backlog, is at least 1/2 of the memtable and 1/32 of `memtable_bytes_max`. */
    EVICT_FIRST_DIVISOR = 2,
    EVICT_FIRST_MIN_DIVISOR = 32,
};

void shard_request_digest(struct shard *s)
{
    s->storage.want_digest = true;
    s->storage.digest_needs_checkpoint = true;
}

bool shard_get_digest(const struct shard *s, struct store_digest *out)
{
    return !s->storage.want_digest && store_digest_result(s->store, out);
}

struct store_export *shard_open_export(struct shard *s)
{
    const struct shard_config *c = &s->config;
    const struct log_index final = shard_reshard_final_index(s);

    /* A resharding has moved all keys away. Fail, so that the backup does not record an empty
     * shard. */
    if (final.v != 0 && final.v <= s->applied.v) return NULL;
    struct store_export *x = store_export_open(c->mem, c->kv, c->group);

    if (x != NULL) store_export_allow_deferral(x, store_fetcher(s->store));
    if (x != NULL) seal_filter_export(s, x);
    if (x != NULL && HAS_HOOK(s, prepare_export)) s->mode->hooks.prepare_export(s, x);
    return x;
}

bool shard_owns_job(const struct shard *s, const struct kv_job *job)
{
    return s->storage.job == job;
}

bool shard_has_storage_job(const struct shard *s)
{
    return s->storage.job != NULL;
}

static void start_storage_job(struct shard *s, struct kv_job *job, enum shard_job_kind kind,
                              struct shard_out *out)
{
    check(s->storage.job == NULL && out->job == NULL);
    s->storage.job = job;
    s->storage.job_kind = kind;
    out->job = job;
}

static bool has_partial_checkpoint(const struct shard *s)
{
    struct term term;

    return store_partial_checkpoint_index(s->store, &term).v != 0;
}

/* Returns the normal limit of the memtable in a shard with `data_bytes` in memory. */
static uint64_t memtable_limit_bytes(const struct shard *s, uint64_t data_bytes)
{
    const uint64_t min_bytes = s->config.memtable_bytes_max,
                   part = data_bytes / MEMTABLE_SIZE_DIVISOR;

    if (part <= min_bytes) return min_bytes;
    return part < MEMTABLE_GROWTH_MAX * min_bytes ? part : MEMTABLE_GROWTH_MAX * min_bytes;
}

/* Returns whether the memtable is large enough for a checkpoint. If the read cache has
 * space to keep the written data, a checkpoint frees no memory. In that case the shard
 * waits for more writes. Compactions rewrite the data of each checkpoint, so a
 * later one costs less per write. */
static bool is_memtable_large(const struct shard *s)
{
    const struct store_read_cache *cache = s->config.read_cache;
    const uint64_t bytes = store_memtable_bytes(s->store);
    const uint64_t data_bytes = store_read_cache_bytes(s->store) + bytes;
    const uint64_t limit = memtable_limit_bytes(s, data_bytes);

    if (bytes < limit) return false;
    if (cache == NULL || cache->bytes + bytes >= cache->bytes_max) return true;
    const uint64_t logged_min_bytes = LOGGED_BYTES_FACTOR * s->config.memtable_bytes_max;
    return bytes >= MEMTABLE_HARD_LIMIT_FACTOR * limit ||
           s->checkpoint.logged_bytes >= checkpoint_log_limit_bytes(logged_min_bytes, data_bytes);
}

/* Data that will not be read soon, such as a queue's backlog, is marked "evict first". It
 * should be written to disk and freed without waiting for a full memtable. Request a
 * checkpoint only if such data makes up a large part of the memtable. */
void checkpoint_on_idle(struct shard *s)
{
    const uint64_t bytes = store_evict_first_bytes(s->store);

    if (bytes >= s->config.memtable_bytes_max / EVICT_FIRST_MIN_DIVISOR &&
        bytes >= store_memtable_bytes(s->store) / EVICT_FIRST_DIVISOR)
        s->checkpoint.is_wanted = true;
}

static bool needs_checkpoint(const struct shard *s)
{
    return s->checkpoint.is_wanted || store_has_frozen_memtable(s->store) ||
           has_partial_checkpoint(s) ||
           (s->storage.digest_needs_checkpoint && !transfer_is_awaited(s)) ||
           is_memtable_large(s) || store_quarantine_is_unsaved(s->store);
}

void shard_encode_checkpoint_extra(struct shard *s, const struct raft_config *config,
                                   struct buf *out)
{
    raft_config_encode(out, config);
    if (HAS_HOOK(s, save)) s->mode->hooks.save(s, out);
}

void checkpoint_freeze_memtable(struct shard *s)
{
    struct raft_config config;
    const bool known = raft_config_at(s->raft, s->applied, &config);
    struct buf extra = buf_new(s->config.mem);

    if (known) {
        shard_encode_checkpoint_extra(s, &config, &extra);
        commit_clock_save(s, &extra);
        quiet_entries_save(s, &extra);
        term_history_save(s, &extra);
    }
    const struct store_base base = {s->applied, s->applied_term, buf_bytes(&extra)};
    store_freeze_memtable(s->store, &base);
    buf_free(&extra);
    s->checkpoint.frozen_lsn = s->wal.appended_lsn;
    s->checkpoint.logged_frozen_bytes = s->checkpoint.logged_bytes;
    s->checkpoint.logged_bytes = 0;
    s->backup_hold.is_frozen = s->backup_hold.required_index.v != 0 &&
                               s->applied.v >= s->backup_hold.required_index.v;
}

/* Abandons a checkpoint that did not fit on the disk, if a checkpoint of the newest state is
 * smaller (store/thaw.h). A backup that waits for the frozen state prevents this. */
static void thaw_failed_checkpoint(struct shard *s)
{
    const bool backup_needs_it = s->backup_hold.is_frozen && !s->backup_hold.is_exported;

    if (!s->storage.disk_full || backup_needs_it || !store_should_thaw(s->store)) return;
    store_thaw(s->store);
    s->checkpoint.logged_bytes += s->checkpoint.logged_frozen_bytes;
}

/* Freezes the memtable and starts the checkpoint job. A large checkpoint is written in
 * several storage transactions. After a crash in between, only the log can complete it.
 * So such a checkpoint waits until the WAL is synced, even under DURABILITY memory. */
static void start_checkpoint(struct shard *s, const struct wal *wal, struct shard_out *out)
{
    if ((mode_merges_writes(s) && s->mode->merge->delays_checkpoint(s)) || relog_is_pending(s)) {
        s->storage.retry_at.ns = s->now.ns + SYNC_POLL_MS * NS_PER_MS;
        return;
    }
    thaw_failed_checkpoint(s);
    if (!store_has_frozen_memtable(s->store)) {
        if (HAS_HOOK(s, can_freeze_memtable) && !s->mode->hooks.can_freeze_memtable(s)) return;
        quiet_entries_prune(s, shard_log_start(s, wal));
        checkpoint_freeze_memtable(s);
    }
    s->checkpoint.first_retained = wal_is_retaining(wal) ? wal_first_index(wal, s->config.group)
                                                         : (struct log_index){0};
    if (store_checkpoint_needs_parts(s->store) &&
        wal_durable_lsn(wal).v < s->checkpoint.frozen_lsn.v) {
        s->storage.retry_at.ns = s->now.ns + SYNC_POLL_MS * NS_PER_MS;
        return;
    }
    struct kv_job *job = store_checkpoint_job(s->store, NULL);
    if (job == NULL) return;
    s->checkpoint.is_wanted = false;
    s->storage.digest_needs_checkpoint = false;
    start_storage_job(s, job, SHARD_JOB_CHECKPOINT, out);
}

void checkpoint_on_iteration(struct shard *s, const struct wal *wal, struct shard_out *out)
{
    if (s->snapshot.install.active || s->applied.v == 0 || shard_is_halted(s)) return;
    if (shard_has_partial_entry(s) && !IS_MUTANT(s->config.mutant, partial_checkpoint)) return;
    /* If a backup waits for this shard, freeze the memtable immediately, which fixes the
     * contents of the next checkpoint. The backup keeps cross-shard transactions paused
     * until the memtable is frozen, and freezing is possible even while a storage job
     * runs. */
    if (backup_hold_needs_freeze(s) && !store_has_frozen_memtable(s->store))
        checkpoint_freeze_memtable(s);
    if (s->storage.job != NULL) return;
    if (s->storage.retry_at.ns > s->now.ns) return;
    s->storage.retry_at.ns = 0;

    if (needs_checkpoint(s) && !repair_delays_checkpoint(s))
        start_checkpoint(s, wal, out);
    else if (mode_merges_writes(s))
        s->mode->merge->cancel_freeze(s);
    /* On a full disk, a snapshot may need the space that a sweep frees. */
    if (s->storage.job != NULL || (transfer_is_awaited(s) && !s->storage.disk_full)) return;
    if (s->storage.want_digest && !s->storage.digest_needs_checkpoint && !transfer_is_awaited(s)) {
        struct kv_job *job = s->mode->create_digest_job(s);
        if (job != NULL) start_storage_job(s, job, SHARD_JOB_DIGEST, out);
        return;
    }
    struct kv_job *scrub = store_scrub_job(s->store);
    if (scrub != NULL) {
        start_storage_job(s, scrub, SHARD_JOB_SWEEP, out);
        return;
    }
    if (s->now.ns < s->storage.sweep_at.ns) return;
    s->storage.sweep_at.ns = s->now.ns + SWEEP_CHECK_MS * NS_PER_MS;
    struct kv_job *sweep = store_count_ttls_job(s->store);
    if (sweep == NULL) sweep = store_sweep_job(s->store);
    if (sweep != NULL) start_storage_job(s, sweep, SHARD_JOB_SWEEP, out);
}

/* Returns how many entries up to `limit` the log keeps. Lagging followers get as many as fit into
 * `log_keep_bytes` at the recent average entry size. The change feed needs the terms of all
 * entries that the write-ahead log retains. */
static struct log_index count_entries_to_retain(const struct shard *s, struct log_index limit)
{
    const uint64_t n = s->config.log_keep_bytes / s->apply.entry_bytes_mean;
    const uint64_t first = s->checkpoint.first_retained.v;

    return (struct log_index){first != 0 && first + n <= limit.v ? limit.v - first + 1 : n};
}

struct log_index shard_log_truncation_limit(const struct shard *s)
{
    struct log_index base = store_checkpoint_base(s->store).index;

    if (UNLIKELY(s->checkpoint.feed_floor.v != 0) && s->checkpoint.feed_floor.v < base.v)
        base = s->checkpoint.feed_floor;
    return s->mode->log_truncation_limit(s, base);
}

static void on_checkpoint_complete(struct shard *s)
{
    s->storage.disk_full = false;
    /* The new group's first checkpoint is durable, so the replica may now send
     * messages. */
    if (s->checkpoint.is_bootstrapping) {
        s->checkpoint.is_bootstrapping = false;
        return;
    }
    struct raft_event ev = {.kind = RAFT_COMPACT, .now = s->now};
    /* Use the checkpoint's own index, not the applied index at the start of the job. A
     * retried checkpoint keeps the older index at which the memtable was frozen. */
    ev.index = shard_log_truncation_limit(s);
    ev.keep = count_entries_to_retain(s, ev.index);
    raft_step(s->raft, &ev);
    transfer_on_checkpoint_ready(s);
}

/* Handles the end of a checkpoint job. */
static void checkpoint_on_job_done(struct shard *s, int error)
{
    if (error == 0) {
        /* A large checkpoint is written by several jobs, and more of them are needed. */
        if (has_partial_checkpoint(s)) return;
        backup_hold_open_export(s);
        on_checkpoint_complete(s);
        return;
    }
    /* The checkpoint job failed. No data is lost, because the previous checkpoint and the
     * log still contain it all. The memtable stays frozen until a retry succeeds or thaws it. */
    if (file_error_is_transient(error)) s->storage.disk_full = true;
    s->checkpoint.is_wanted = true;
    s->storage.retry_at.ns = s->now.ns + JOB_RETRY_MS * NS_PER_MS;
}

void shard_on_job_done(struct shard *s, struct kv_job *job, int error, struct instant now)
{
    check(s->storage.job == job);
    s->now = now;
    const enum shard_job_kind kind = s->storage.job_kind;
    if (steps_defer_job(s, error) || apply_defer_job(s, error)) return;
    s->storage.job = NULL;
    s->storage.job_kind = SHARD_JOB_NONE;
    s->storage.sweep_at.ns = 0;
    if (kind == SHARD_JOB_STATE_TRANSFER) {
        s->mode->merge->on_transfer_job_done(s, error);
        return;
    }
    store_job_done(s->store, job, error);
    if (kind == SHARD_JOB_CHECKPOINT) checkpoint_on_job_done(s, error);
    if (kind == SHARD_JOB_INSTALL && s->snapshot.install.active) {
        transfer_on_install_job_done(s, error);
        if (error == 0 && !s->snapshot.install.active) repair_on_snapshot_installed(s);
    }
    if (kind == SHARD_JOB_DIGEST) {
        s->storage.want_digest = false;
        if (HAS_HOOK(s, on_digest_done)) s->mode->hooks.on_digest_done(s);
    }
    if (kind == SHARD_JOB_SWEEP && error != 0)
        s->storage.retry_at.ns = now.ns + JOB_RETRY_MS * NS_PER_MS;
}
