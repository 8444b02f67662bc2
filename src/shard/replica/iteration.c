/* SPDX-License-Identifier: Apache-2.0 */
/* Ends an event loop iteration of a shard replica. shard_end_iteration() appends to the write-ahead
 * log, applies entries, and produces all of the replica's output. */
#include "base/minmax.h"
#include "replication/raft/detached_log.h"
#include "shard/evict/evict.h"
#include "shard/mirror/mirror.h"
#include "shard/replica/absent_keys.h"
#include "shard/replica/fetch.h"
#include "shard/replica/relog.h"
#include "shard/replica/repair.h"
#include "shard/replica/shard_internal.h"
#include "shard/reshard/hooks.h"
#include "shard/reshard/seal_exchange.h"
#include "store/probe_expiry.h"
#include "store/readers/verification.h"

/* Applying entries sends an event to the Raft core, which then needs another event loop
 * iteration. If that iteration is not urgent, it is scheduled with this delay. Under load
 * an iteration comes sooner anyway. */
enum { APPLIED_DELAY_MS = 20 };

/* ---- role changes ---- */

/* Updates the shard after a Raft role change. When this replica stops leading, all its
 * uncommitted changes are dropped from the store. */
static void on_role_change(struct shard *s)
{
    struct raft_info info;
    raft_info(s->raft, &info);
    const bool leads = info.role == RAFT_LEADER;
    if (s->leader_term.v != 0 && (!leads || info.term.v != s->leader_term.v)) {
        steps_cancel(s);
        /* The rest of a partly applied entry must not be dropped. */
        apply_finish_partial_entry(s);
        const bool had_staged = store_has_staged(s->store);
        store_discard_staged(s->store);
        if (notifications_is_tracking(s)) s->config.notifications->all_changed = true;
        backup_hold_end(s);
        reshard_on_step_down(s);
        lock_reset_state(s);
        evict_free_state(s);
        absent_keys_clear(s);
        txn_on_step_down(s);
        s->cleanup.index.v = 0;
        if (had_staged && s->txns != NULL) txn_rebuild_state(s);
        s->leader_term.v = 0;
        s->read_index.confirmed_round = 0;
        for (uint32_t i = 0; i < s->snapshot.n_senders; i++)
            if (s->snapshot.senders[i].to.v != 0)
                transfer_on_peer_lost(s, s->snapshot.senders[i].to);
    }
    if (s->leader_term.v != 0) return;
    uncommitted_drop_if_new_leader(s);
    if (!leads) return;
    uncommitted_drop_entries(s);
    s->leader_term = info.term;
    s->last_unmirrored_write.v = 0;
    /* Deletes by earlier leaders were not tracked, so assume that the last entry was a delete. */
    s->absent.last_delete_index = info.last;
}

/* ---- output ---- */

/* Returns a queued message that `m` can replace, or NULL. Both must have the same kind,
 * peer and term, and wait for the same log write (`after_write_seq`) to become durable. The newer
 * message supersedes the older one, and Raft tolerates lost messages. This limits the
 * queue while the disk is stalled.
 *
 * A message that waits for an earlier log write is not replaced. On a slow disk there is
 * always a later write, so no message would ever be sent. */
static struct raft_msg *find_superseded_message(const struct shard *s, const struct raft_msg *m)
{
    if (m->after_write_seq <= s->wal.durable_mark) return NULL;
    for (uint32_t i = s->outbox.n_queue; i-- > 0;) {
        struct raft_msg *queued = &s->outbox.queue[i];
        if (queued->kind == m->kind && queued->to.v == m->to.v && queued->term.v == m->term.v &&
            queued->after_write_seq == m->after_write_seq &&
            ((queued->flags ^ m->flags) & RAFT_REJECT) == 0)
            return queued;
    }
    return NULL;
}

void shard_queue_message(struct shard *s, const struct raft_msg *m)
{
    struct raft_msg *superseded = find_superseded_message(s, m);
    if (superseded != NULL) {
        *superseded = *m;
        return;
    }
    MEM_RESERVE_ELEMENT(s->config.mem, s->outbox.queue, s->outbox.n_queue, s->outbox.queue_cap, 4);
    s->outbox.queue[s->outbox.n_queue++] = *m;
}

/* Adds a batch of log writes to the ring of batches that are not yet durable. If the ring
 * is full, the batch is merged with the newest one, which then counts as durable slightly
 * later. */
static void add_pending_write(struct shard *s, struct shard_pending_write pending)
{
    if (s->wal.n_pending == SHARD_PENDING_WRITES_MAX) {
        s->wal.n_pending--;
        pending.lazy =
            pending.lazy &&
            s->wal.pending[(s->wal.pending_head + s->wal.n_pending) % s->wal.pending_cap].lazy;
    } else if (s->wal.n_pending == s->wal.pending_cap)
        s->wal.pending = mem_grow_ring(s->config.mem, s->wal.pending, sizeof pending,
                                       &s->wal.pending_cap, 4, s->wal.pending_head);
    s->wal.pending[(s->wal.pending_head + s->wal.n_pending++) % s->wal.pending_cap] = pending;
}

static struct lsn append_hard_state(struct shard *s, struct wal *wal,
                                    const struct raft_hard_state *state, bool is_lazy)
{
    s->wal.scratch.len = 0;
    raft_hard_state_encode(&s->wal.scratch, state);
    const struct wal_record record = {
        .kind = WAL_STATE,
        .group = s->config.group,
        .index = state->commit,
        .term = state->term,
        .lazy = is_lazy,
        .body = buf_bytes(&s->wal.scratch),
    };
    return wal_append(wal, &record);
}

bool shard_has_durable_repair_state(const struct shard *s)
{
    return !mode_merges_writes(s);
}

void shard_save_repair_state(struct shard *s, struct wal *wal)
{
    if (shard_has_durable_repair_state(s) && raft_is_corrupt(s->raft))
        (void)append_hard_state(s, wal, raft_persistent_state(s->raft), false);
}

static void append_to_wal(struct shard *s, const struct raft_out *r, struct wal *wal)
{
    struct lsn lsn = {0};
    if (s->wal.base_wanted) {
        struct store_base base = store_checkpoint_base(s->store);
        /* A log that was attached to an anchor has no checkpoint. */
        if (base.index.v == 0)
            base = (struct store_base){.index = s->applied, .term = s->applied_term};
        const uint8_t clears = s->wal.base_clears;
        const struct wal_record record = {
            .kind = WAL_BASE,
            .group = s->config.group,
            .index = base.index,
            .term = base.term,
            .body = {&clears, 1},
        };
        lsn = wal_append(wal, &record);
        s->wal.base_wanted = false;
    }
    if (r->write_seq == 0) return;

    if (r->write_state) {
        lsn = append_hard_state(s, wal, &r->state, r->may_skip_fsync);
        /* A replica that awaits repair ignores the commit index at a restart. */
        s->wal.logged_commit.v = r->state.trust == RAFT_TRUST_INTACT ? r->state.commit.v : 0;
        s->wal.logged_commit_lsn = lsn;
    }
    const bool is_lazy = r->may_skip_fsync &&
                         !reshard_needs_sync(s, r->append_from, r->append_upto);
    for (uint64_t i = r->append_from.v; i != 0 && i <= r->append_upto.v; i++) {
        struct raft_entry e;
        const bool found = raft_entry_at(s->raft, (struct log_index){i}, &e);
        check(found);
        const struct wal_record record = {
            .kind = WAL_ENTRY,
            .group = s->config.group,
            .index = e.index,
            .term = e.term,
            .tag = (uint8_t)e.kind,
            .lazy = is_lazy,
            .body = e.payload,
            .block = e.block,
        };
        lsn = wal_append(wal, &record);
    }
    s->wal.appended_lsn = lsn;
    add_pending_write(s, (struct shard_pending_write){r->write_seq, lsn, is_lazy});
}

/* Moves to `out` the queued Raft messages whose log writes are now durable. The other
 * messages keep their order. */
static void release_durable_messages(struct shard *s, struct shard_out *out)
{
    if (s->outbox.msgs_cap < s->outbox.n_queue) {
        s->outbox.msgs = mem_resize(s->config.mem, s->outbox.msgs,
                                    s->outbox.msgs_cap * sizeof *s->outbox.msgs,
                                    s->outbox.queue_cap * sizeof *s->outbox.msgs);
        s->outbox.msgs_cap = s->outbox.queue_cap;
    }
    uint32_t n_remaining = 0;
    for (uint32_t i = 0; i < s->outbox.n_queue; i++) {
        if (s->outbox.queue[i].after_write_seq <= s->wal.durable_mark) {
            s->outbox.msgs[out->n_msgs++] = s->outbox.queue[i];
            continue;
        }
        /* A message that points to entries or data cannot stay queued, because that
         * memory may be freed. Drop the message; the leader sends it again. This happens
         * only if a sole voter with learners leads before its own vote is durable. */
        if (s->outbox.queue[i].n_entries > 0 || s->outbox.queue[i].data.len > 0) continue;
        s->outbox.queue[n_remaining++] = s->outbox.queue[i];
    }
    s->outbox.n_queue = n_remaining;
    out->msgs = s->outbox.msgs;
}

static void save_read_index_replies(struct shard *s, const struct raft_out *r)
{
    for (uint32_t i = 0; i < r->n_reads; i++) {
        if (s->read_index.n_replies == SHARD_READ_ROUNDS_MAX) {
            memmove(s->read_index.replies, s->read_index.replies + 1,
                    (SHARD_READ_ROUNDS_MAX - 1) * sizeof *s->read_index.replies);
            s->read_index.n_replies--;
        }
        MEM_RESERVE_ELEMENT(s->config.mem, s->read_index.replies, s->read_index.n_replies,
                            s->read_index.replies_cap, 4);
        s->read_index.replies[s->read_index.n_replies++] = (struct shard_read_index_reply){
            r->reads[i].round, r->reads[i].index};
    }
}

static struct instant earlier_wake(struct instant a, struct instant b)
{
    if (a.ns == 0) return b;
    if (b.ns == 0) return a;
    return a.ns < b.ns ? a : b;
}

/* Frees the buffers of an idle shard. Returns false if more memory remains to be freed.
 * The work is spread over several iterations, so that other shards are not delayed. */
static bool free_idle_memory(struct shard *s, struct shard_out *out)
{
    out->wake = earlier_wake(out->wake, store_expire_probes(s->store, s->now));
    const bool is_memory_freed = raft_shrink_idle(s->raft) && store_trim_idle(s->store);

    if (s->outbox.n_queue > 0 || s->wal.n_pending > 0) return is_memory_freed;
    mem_free(s->config.mem, s->outbox.queue, s->outbox.queue_cap * sizeof *s->outbox.queue);
    mem_free(s->config.mem, s->wal.pending, s->wal.pending_cap * sizeof *s->wal.pending);
    s->outbox.queue = NULL;
    s->wal.pending = NULL;
    s->outbox.queue_cap = s->wal.pending_cap = s->wal.pending_head = 0;
    if (out->n_msgs > 0) return is_memory_freed; /* The caller still has to send them. */
    mem_free(s->config.mem, s->outbox.msgs, s->outbox.msgs_cap * sizeof *s->outbox.msgs);
    s->outbox.msgs = NULL;
    s->outbox.msgs_cap = 0;
    return is_memory_freed;
}

/* Returns the time at which to retry a storage job. Returns 0 while a job runs, because
 * the end of that job triggers an iteration anyway. Also returns 0 once that time has
 * passed: a replica without data has no job to retry, and never clears `retry_at`. */
static struct instant job_retry_time(const struct shard *s)
{
    const bool waits = s->storage.job == NULL && s->storage.retry_at.ns > s->now.ns;

    return waits ? s->storage.retry_at : (struct instant){0};
}

static void report_discarded_entries(const struct raft_out *r, struct shard_out *out)
{
    out->discarded = r->discarded;
    out->n_discarded = r->n_discarded;
    out->discarded_are_lost = r->discarded_are_lost;
}

void shard_take_discarded(struct shard *s, struct shard_out *out)
{
    struct raft_out r = {0};

    raft_take_discarded(s->raft, &r);
    report_discarded_entries(&r, out);
}

/* ---- the phases of an iteration ---- */

/* Logs the entries that the leader creates without a client request. This comes first, so that Raft
 * sends these entries in this iteration. */
static void propose_background_entries(struct shard *s, struct wal *wal, struct shard_out *out)
{
    /* The earlier writes must be applied and acknowledged before the leadership is transferred. */
    if (UNLIKELY(s->steps.is_suspended) && raft_may_propose(s->raft) == RAFT_TRANSFERRING)
        steps_cancel(s);
    /* MODE multi eviction and resharding wait for a suspended request by themselves. */
    if (UNLIKELY(s->steps.is_suspended) && !mode_merges_writes(s)) return;
    lock_on_iteration(s);
    lock_handoff_on_iteration(s);
    evict_on_iteration(s, wal, out);
    reshard_before_output(s, out);
    evaluation_flush_shared_entry(s);
}

/* Appends Raft's output to the WAL, queues its messages and reports its events. A role change is
 * handled before any entry is applied, because a former leader must drop its staged effects. */
static void handle_raft_output(struct shard *s, const struct raft_out *r, struct wal *wal,
                               struct shard_out *out)
{
    on_role_change(s);
    append_to_wal(s, r, wal);
    for (uint32_t i = 0; i < r->n_msgs; i++)
        shard_queue_message(s, &r->msgs[i]);
    save_read_index_replies(s, r);
    for (uint32_t i = 0; i < r->n_snapshots_wanted; i++)
        if (raft_digest_result(s->raft) != RAFT_DIGEST_DIVERGED)
            transfer_start_sending(s, r->snapshots_wanted[i]);
    out->load_wanted = r->load_wanted;
    out->load = r->load;
    out->role_changed = r->role_changed;
    out->is_idle = r->is_idle;
    out->peer_with_lost_log = r->peer_with_data_loss;
    out->is_diverged = r->is_diverged;
    out->diverged_from = r->diverged_from;
    out->diverged_upto = r->diverged_upto;
    report_discarded_entries(r, out);
}

/* Returns whether applying the next entries would move pages that a suspended command has open (L2
 * in steps.h). Entries that are already in the memtable move nothing. */
static bool awaits_unpinning(const struct shard *s)
{
    return UNLIKELY(store_is_pinned(s->store)) &&
           (!mode_merges_writes(s) ||
            s->mode->merge->status(s).memtable_index.v < raft_last_index(s->raft).v);
}

static void apply_and_acknowledge(struct shard *s, const struct raft_out *r, struct instant now)
{
    dedup_sample_applied(s, now);
    const struct log_index applicable = repair_apply_limit(s, r->commit);
    transfer_abort_if_log_suffices(s, applicable);
    if (s->apply.long_effect != NULL || (!s->snapshot.install.active && !awaits_unpinning(s)))
        apply_committed(s, fetch_apply_limit(s, applicable));
    else
        s->apply.n_staged = store_staged_count(s->store);
    if (UNLIKELY(s->evict.state != NULL) && mode_merges_writes(s)) evict_load_replica_size(s);
    const uint64_t acked_before = s->acked.v;
    /* A reply that requires a commit also waits until the entry is applied, so that later
     * reads see the write. */
    s->acked = r->acked.v <= r->commit.v && s->applied.v < r->acked.v ? s->applied : r->acked;
    if (s->acked.v > s->applied.v && mirror_awaits_commit(s)) s->acked = s->applied;
    if (LIKELY(s->acked.v >= s->applied.v)) return;
    /* The entries for which a mirror has waived ACK stay readable after its promotion. */
    s->acked.v = max_u64(s->acked.v, min_u64(acked_before, s->applied.v));
    if (mirror_waives_ack(s)) s->acked = s->applied;
}

/* Continues the work that reads the applied state. A replica runs one storage job at a time, so
 * an earlier step here has priority over a later one. */
static void advance_transfers_and_jobs(struct shard *s, const struct raft_out *r, struct wal *wal,
                                       struct shard_out *out)
{
    reshard_after_apply(s, out);
    transfer_on_iteration(s);
    transfer_install_on_iteration(s, out);
    if (r->is_idle) checkpoint_on_idle(s);
    repair_on_iteration(s, out);
    checkpoint_on_iteration(s, wal, out);
}

/* Decides whether the replica can evaluate requests, which depends on the applied index. */
static void update_readiness(struct shard *s, const struct raft_out *r, struct wall_time wall)
{
    struct raft_info info;
    raft_info(s->raft, &info);
    if (r->role_changed) counts_on_role_change(s, &info);
    s->wal.may_lose_commits = info.config.rules.skips_fsync ||
                              (info.config.n_old > 0 && info.config.old_rules.skips_fsync);
    s->is_ready = s->leader_term.v != 0 && info.ready && info.applied.v == s->applied.v;
    if (!mode_has(s, CAPABILITY_LEADER) && wall.ms == 0) s->is_ready = false;
    if (UNLIKELY(shard_is_halted(s))) s->is_ready = false;
}

/* Reports to the WAL that the checkpointed entries are no longer needed. The WAL still keeps some
 * of them for lagging followers, up to its own size limit. */
static void release_checkpointed_entries(struct shard *s, const struct raft_out *r,
                                         struct shard_out *out)
{
    const struct log_index limit = shard_log_truncation_limit(s);

    if (limit.v <= s->checkpoint.released_index.v) return;
    const struct log_index index = raft_releasable_index(s->raft, limit);
    if (index.v > s->checkpoint.released_index.v)
        out->released_index = s->checkpoint.released_index = index;
    /* The last entry waits for the commit index, which an idle replica does not save by itself. */
    if (index.v == limit.v || !r->is_idle) return;
    raft_persist_commit(s->raft);
    out->wake = earlier_wake(out->wake, (struct instant){s->now.ns + APPLIED_DELAY_MS * NS_PER_MS});
}

/* Continues the store's loads, and sets the wake-up time for timers and for unfinished work. */
static void schedule_remaining_work(struct shard *s, const struct raft_out *r, bool is_memory_freed,
                                    struct instant now, struct shard_out *out)
{
    enum { FINAL_ENTRY_RETRY_MS = 50, CLOCK_POLL_MS = 100 };

    out->wake = earlier_wake(out->wake, earlier_wake(r->wake_at, transfer_wake_time(s)));
    out->wake = earlier_wake(out->wake, job_retry_time(s));
    /* A replica without a leader is not ready until the cluster time is known. */
    if (s->wall.ms == 0 && !mode_has(s, CAPABILITY_LEADER))
        out->wake = earlier_wake(out->wake, (struct instant){now.ns + CLOCK_POLL_MS * NS_PER_MS});
    if (!is_memory_freed) out->wake = earlier_wake(out->wake, (struct instant){now.ns + NS_PER_MS});
    if (s->applied.v < repair_apply_limit(s, r->commit).v && !s->snapshot.install.active &&
        !shard_is_halted(s) && !fetch_delays_entries(s))
        out->wake = seal_delays_final_entry(s)
                        ? earlier_wake(out->wake,
                                       (struct instant){now.ns + FINAL_ENTRY_RETRY_MS * NS_PER_MS})
                        : now;
    if (store_continue_value_loads(s->store) || s->apply.long_effect != NULL) out->wake = now;
    if (store_resume_verifications(s->store)) {
        out->progressed = true;
        out->wake = now;
    }
}

void shard_end_iteration(struct shard *s, struct wal *wal, struct instant now,
                         struct wall_time wall, struct shard_out *out)
{
    s->now = now;
    s->wall = wall;
    *out = (struct shard_out){0};
    if (s->checkpoint.is_bootstrapping) {
        checkpoint_on_iteration(s, wal, out);
        out->wake = job_retry_time(s);
        return;
    }
    propose_background_entries(s, wal, out);
    const struct log_index applied_before = s->applied, acked_before = s->acked;
    const bool ready_before = s->is_ready;
    struct raft_out r;
    evaluation_sample_applied(s, s->applied);
    raft_end_iteration(s->raft, now, &r);
    handle_raft_output(s, &r, wal, out);

    const bool confirmed = s->leader_term.v != 0 &&
                           r.confirmed_round > s->read_index.confirmed_round;
    if (confirmed) s->read_index.confirmed_round = r.confirmed_round;
    apply_and_acknowledge(s, &r, now);
    if (LIKELY(!store_is_pinned(s->store))) advance_transfers_and_jobs(s, &r, wal, out);
    release_durable_messages(s, out);
    const bool is_memory_freed = !r.is_idle || free_idle_memory(s, out);

    update_readiness(s, &r, wall);
    if (s->is_ready && !ready_before) evict_on_become_leader(s);
    out->progressed |= r.role_changed || confirmed || r.n_reads > 0 ||
                       s->applied.v != applied_before.v || s->is_ready != ready_before ||
                       s->acked.v != acked_before.v;
    release_checkpointed_entries(s, &r, out);
    schedule_remaining_work(s, &r, is_memory_freed, now, out);
    /* Applying entries sent an event to the Raft core, which needs another event loop
     * iteration to act on it. That iteration is urgent only for a leader that cannot
     * serve yet or has just begun to serve. */
    const bool is_role_stable = s->leader_term.v == 0 || (s->is_ready && ready_before);
    if (s->applied.v != applied_before.v)
        out->wake = earlier_wake(
            out->wake,
            (struct instant){now.ns + (is_role_stable ? APPLIED_DELAY_MS * NS_PER_MS : 0)});
    out->wake = earlier_wake(out->wake, earlier_wake(lock_wake_time(s), lock_handoff_wake_time(s)));
    if (!mode_has(s, CAPABILITY_LEADER)) seal_exchange_on_iteration(s, out);
    steps_on_iteration(s, out);
    if (HAS_HOOK(s, on_iteration)) s->mode->hooks.on_iteration(s, wal, out);
    if (UNLIKELY(s->relog != NULL)) relog_on_iteration(s, out);
    if (!mode_has(s, CAPABILITY_LEADER)) seal_exchange_add_messages(s, out);
    store_release_records(s->store);
}
