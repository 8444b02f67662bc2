/* SPDX-License-Identifier: Apache-2.0 */
/* Decides when to write the memtable to the storage engine, which is called a checkpoint.
 * Log truncation, snapshots for followers and digests all depend on checkpoints. A shard
 * runs one storage job at a time. */
#include "shard/corruption.h"
#include "shard/multi/site.h"
#include "shard/multi/site_recovery.h"
#include "shard/repair.h"
#include "shard/reshard/hooks.h"
#include "shard/term_history.h"
#include "store/disk/export.h"

enum {
    JOB_RETRY_MS = 1000,
    SYNC_POLL_MS = 20,
    /* Minimum time between checks for data that the storage engine can delete, such as
     * the data that FLUSHALL has left behind. A check costs as much as a write. */
    SWEEP_LOOK_MS = 10,
    /* The memtable size that triggers a checkpoint grows with the shard, to 1/4 of the
     * size of the shard's memtable and read cache together, but at most to 4 times
     * `table_bytes_max`. */
    TABLE_PART = 4,
    TABLE_GROWTH_MAX = 4,
    LOGGED_TIMES = 2,
    /* Hard limit for the memtable, as a multiple of its normal limit. The memtable must
     * stay small, because a checkpoint writes all changed collection pages in one storage
     * transaction. */
    TABLE_TIMES = 8,
    /* An idle shard writes a checkpoint if data that should leave memory first, such as a
     * queue's backlog, is at least 1/2 of the memtable and 1/32 of `table_bytes_max`. */
    EVICT_FIRST_PART = 2,
    EVICT_FIRST_LEAST_PART = 32,
};

void shard_want_checkpoint(struct shard *s)
{
    s->want_checkpoint = true;
}

void shard_want_digest(struct shard *s)
{
    s->want_digest = true;
    s->digest_needs_checkpoint = true;
}

bool shard_digest(const struct shard *s, struct store_digest *out)
{
    return !s->want_digest && store_digest_result(s->store, out);
}

struct store_export *shard_export(struct shard *s)
{
    const struct shard_config *c = &s->config;
    const struct log_index final = shard_reshard_final(s);

    /* A backup must not mistake a resharded shard for an empty one. */
    if (final.v != 0 && final.v <= s->applied.v) return NULL;
    struct store_export *x = store_export_open(c->mem, c->kv, c->group);

    if (x != NULL) seal_filter_export(s, x);
    if (x == NULL || s->site == NULL) return x;
    const struct store_base base = store_export_base(x);
    struct cell_decoder *cells = site_cells(s, &base);
    cells->expiry_cutoff_ms = s->wall.ms;
    store_export_set_cell_decoder(x, &cells);
    return x;
}

bool shard_owns_job(const struct shard *s, const struct kv_job *job)
{
    return s->job == job;
}

bool shard_busy(const struct shard *s)
{
    return s->job != NULL;
}

static void start(struct shard *s, struct kv_job *job, enum shard_job_kind kind,
                  struct shard_out *out)
{
    check(s->job == NULL && out->job == NULL);
    s->job = job;
    s->job_kind = kind;
    out->job = job;
}

static bool is_mixed(const struct shard *s)
{
    struct term term;

    return store_partial_checkpoint_index(s->store, &term).v != 0;
}

/* Returns the normal limit of the memtable in a shard with `data_bytes` in memory. */
static uint64_t table_limit(const struct shard *s, uint64_t data_bytes)
{
    const uint64_t least = s->config.table_bytes_max, part = data_bytes / TABLE_PART;

    if (part <= least) return least;
    return part < TABLE_GROWTH_MAX * least ? part : TABLE_GROWTH_MAX * least;
}

/* Returns whether the memtable is large enough for a checkpoint. If the read cache has
 * space to keep the written data, a checkpoint frees no memory. In that case the shard
 * waits for more writes. Compactions rewrite the data of each checkpoint, so a
 * later one costs less per write. */
static bool is_table_large(const struct shard *s)
{
    const struct store_read_cache *kept = s->config.kept;
    const uint64_t bytes = store_memtable_bytes(s->store);
    const uint64_t data_bytes = store_read_cache_bytes(s->store) + bytes;
    const uint64_t bound = table_limit(s, data_bytes);

    if (bytes < bound) return false;
    if (kept == NULL || kept->bytes + bytes >= kept->bytes_max) return true;
    const uint64_t logged_least = LOGGED_TIMES * s->config.table_bytes_max;
    return bytes >= TABLE_TIMES * bound || s->logged >= checkpoint_bound(logged_least, data_bytes);
}

/* Data that will not be read soon, such as a queue's backlog, is marked "evict first". It
 * should be written to disk and freed without waiting for a full memtable. Request a
 * checkpoint only if such data makes up a large part of the memtable. */
void checkpoint_on_idle(struct shard *s)
{
    const uint64_t bytes = store_evict_first_bytes(s->store);

    if (bytes >= s->config.table_bytes_max / EVICT_FIRST_LEAST_PART &&
        bytes >= store_memtable_bytes(s->store) / EVICT_FIRST_PART)
        s->want_checkpoint = true;
}

static bool checkpoint_due(const struct shard *s)
{
    return s->want_checkpoint || store_has_frozen_memtable(s->store) || is_mixed(s) ||
           s->digest_needs_checkpoint || is_table_large(s) || store_quarantine_is_unsaved(s->store);
}

void shard_save(struct shard *s, const struct raft_config *config, struct buf *out)
{
    raft_config_encode(out, config);
    if (s->site != NULL) site_save(s, out);
    if (s->acceptor != NULL) acceptor_save(s, out);
}

void checkpoint_freeze(struct shard *s)
{
    struct raft_config config;
    const bool known = raft_config_at(s->raft, s->applied, &config);
    s->extra.len = 0;
    if (known) {
        shard_save(s, &config, &s->extra);
        term_history_save(s, &s->extra);
    }
    const struct store_base base = {s->applied, s->applied_term, buf_bytes(&s->extra)};
    store_freeze_memtable(s->store, &base);
    s->frozen_at = s->appended;
    s->logged_frozen = s->logged;
    s->logged = 0;
    s->hold.frozen = s->hold.wanted.v != 0 && s->applied.v >= s->hold.wanted.v;
}

/* Freezes the memtable and starts the checkpoint job. A large checkpoint is written in
 * several storage transactions. After a crash in between, only the log can complete it.
 * So such a checkpoint waits until the WAL is synced, even under DURABILITY memory. */
static void start_checkpoint(struct shard *s, const struct wal *wal, struct shard_out *out)
{
    if (site_recovery_delays_checkpoint(s)) {
        s->retry_at.ns = s->now.ns + SYNC_POLL_MS * NS_PER_MS;
        return;
    }
    if (!store_has_frozen_memtable(s->store)) {
        if (s->site != NULL && !site_may_freeze(s)) return;
        checkpoint_freeze(s);
    }
    if (store_checkpoint_needs_parts(s->store) && wal_durable_lsn(wal).v < s->frozen_at.v) {
        s->retry_at.ns = s->now.ns + SYNC_POLL_MS * NS_PER_MS;
        return;
    }
    struct kv_job *job = store_checkpoint_job(s->store, NULL);
    if (job == NULL) return;
    s->want_checkpoint = false;
    s->digest_needs_checkpoint = false;
    start(s, job, SHARD_JOB_CHECKPOINT, out);
}

void checkpoint_on_iteration(struct shard *s, const struct wal *wal, struct shard_out *out)
{
    if (s->install.active || s->applied.v == 0 || shard_is_halted(s)) return;
    if (shard_is_applying(s) && !s->config.bug_partial_checkpoint) return;
    /* If a backup waits for this shard, freeze the memtable immediately, which fixes the
     * contents of the next checkpoint. The backup keeps cross-shard transactions paused
     * until the memtable is frozen, and freezing is possible even while a storage job
     * runs. */
    if (hold_is_due(s) && !store_has_frozen_memtable(s->store)) checkpoint_freeze(s);
    if (s->job != NULL) return;
    if (s->retry_at.ns > s->now.ns) return;
    s->retry_at.ns = 0;

    if (checkpoint_due(s) && !repair_delays_checkpoint(s)) start_checkpoint(s, wal, out);
    if (s->job != NULL) return;
    if (s->want_digest && !s->digest_needs_checkpoint) {
        struct kv_job *job = s->site != NULL
                                 ? site_digest(s)
                                 : store_digest_job(s->store, NULL, s->acceptor != NULL);
        if (job != NULL) start(s, job, SHARD_JOB_DIGEST, out);
        return;
    }
    struct kv_job *scrub = store_scrub_job(s->store);
    if (scrub != NULL) {
        start(s, scrub, SHARD_JOB_SWEEP, out);
        return;
    }
    if (s->now.ns < s->sweep_at.ns) return;
    s->sweep_at.ns = s->now.ns + SWEEP_LOOK_MS * NS_PER_MS;
    struct kv_job *sweep = store_count_ttls_job(s->store);
    if (sweep == NULL) sweep = store_sweep_job(s->store);
    if (sweep != NULL) start(s, sweep, SHARD_JOB_SWEEP, out);
}

/* Returns how many checkpointed entries the log keeps for lagging followers: as many as
 * fit into `log_keep_bytes` at the recent average entry size. */
static struct log_index entries_kept(const struct shard *s)
{
    return (struct log_index){s->config.log_keep_bytes / s->entry_bytes_mean};
}

struct log_index log_floor(const struct shard *s)
{
    struct log_index base = store_checkpoint_base(s->store).index;

    if (UNLIKELY(s->feed_floor.v != 0) && s->feed_floor.v < base.v) base = s->feed_floor;
    return s->site == NULL ? source_log_floor(s, base) : site_log_floor(s, base);
}

static void checkpoint_made(struct shard *s)
{
    s->disk_full = false;
    /* The new group's first checkpoint is durable, so the replica may now send
     * messages. */
    if (s->founding) {
        s->founding = false;
        return;
    }
    struct raft_event ev = {.kind = RAFT_COMPACT, .now = s->now};
    /* Use the checkpoint's own index, not the applied index at the start of the job. A
     * retried checkpoint keeps the older index at which the memtable was frozen. */
    ev.index = log_floor(s);
    ev.keep = entries_kept(s);
    raft_step(s->raft, &ev);
    transfer_ready(s);
}

void checkpoint_done(struct shard *s, int error)
{
    if (error == 0) {
        /* A large checkpoint is written by several jobs, and more of them are needed. */
        if (is_mixed(s)) return;
        hold_copy(s);
        checkpoint_made(s);
        return;
    }
    /* The checkpoint job failed. No data is lost, because the previous checkpoint and the
     * log still contain it all. The memtable stays frozen, and the job is retried. */
    s->disk_full = true;
    s->want_checkpoint = true;
    s->retry_at.ns = s->now.ns + JOB_RETRY_MS * NS_PER_MS;
}

void shard_job_done(struct shard *s, struct kv_job *job, int error, struct instant now)
{
    check(s->job == job);
    s->now = now;
    const enum shard_job_kind kind = s->job_kind;
    s->job = NULL;
    s->job_kind = SHARD_JOB_NONE;
    s->sweep_at.ns = 0;
    if (kind == SHARD_JOB_STATE) {
        site_state_job_done(s, error);
        return;
    }
    store_job_done(s->store, job, error);
    if (kind == SHARD_JOB_CHECKPOINT) checkpoint_done(s, error);
    if (kind == SHARD_JOB_INSTALL && s->install.active) {
        transfer_install_done(s, error);
        if (error == 0 && !s->install.active) repair_installed(s);
    }
    if (kind == SHARD_JOB_DIGEST) {
        s->want_digest = false;
        if (s->site != NULL) site_digest_done(s);
    }
    if (kind == SHARD_JOB_SWEEP && error != 0) s->retry_at.ns = now.ns + JOB_RETRY_MS * NS_PER_MS;
}
