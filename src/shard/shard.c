/* SPDX-License-Identifier: Apache-2.0 */
/* The life cycle of a shard replica: creation, recovery and event handling.
 * shard_end_iteration() produces all of the replica's output. */
#include "shard/absent_keys.h"
#include "shard/corruption.h"
#include "shard/evict/access.h"
#include "shard/evict/evict.h"
#include "shard/evict/limit.h"
#include "shard/fetch.h"
#include "shard/mirror.h"
#include "shard/multi/site.h"
#include "shard/multi/site_recovery.h"
#include "shard/multi/site_replicated.h"
#include "shard/repair.h"
#include "shard/reshard/hooks.h"
#include "shard/term_history.h"
#include "store/disk/verification.h"

/* Applying entries sends an event to the Raft core, which then needs another event loop
 * iteration. If that iteration is not urgent, it is scheduled with this delay. Under load
 * an iteration comes sooner anyway. */
enum { APPLIED_MS = 20 };

/* ---- creation and recovery ---- */

struct shard *shard_new(const struct shard_config *config, struct instant now)
{
    struct shard *s = mem_alloc_zeroed(config->mem, sizeof *s);
    s->config = *config;
    s->now = now;
    s->prng = prng_seed(config->raft.seed ^ 0x73686172);
    s->scratch = buf_new(config->mem);
    s->entry = buf_new(config->mem);
    s->held_events = buf_new(config->mem);
    s->extra = buf_new(config->mem);
    s->ended_terms = buf_new(config->mem);
    s->install.extra = buf_new(config->mem);
    s->install.backlog = buf_new(config->mem);
    s->entry_bytes_mean = 256;

    const struct store_config sc = {config->group,
                                    config->kv,
                                    config->mem,
                                    config->kept,
                                    config->checkpoint_part_keys,
                                    config->bug_part_is_whole,
                                    config->bug_flags_trusted,
                                    config->tree_bugs,
                                    config->shared};
    bool found;
    s->store = store_open(&sc, &found);
    evaluation_open(s);
    lock_begin(s);
    s->absent_keys = hmap_new(s->config.mem);
    s->maybe_closed = hmap_new(config->mem);
    close_rebuild(s);
    corruption_check_system_items(s);
    if (!shard_is_halted(s)) txn_rebuild(s);

    struct raft_start start = {.now = now};
    if (found) {
        const struct store_base base = store_checkpoint_base(s->store);
        start.base = base.index;
        start.base_term = base.term;
        start.state.term = base.term;
        struct cursor extra = cursor_of(base.extra);
        bool ok = base.extra.len == 0 || raft_config_get(&extra, &start.config);
        if (term_history_is_valid(extra))
            term_history_load(s, extra);
        else
            ok = ok && (acceptor_open(s, extra) || site_open(s, extra, base.index));
        check(ok);
        s->applied = base.index;
        s->applied_term = base.term;
    }
    s->raft = raft_new(&s->config.raft, &start);
    reshard_rebuild(s);
    return s;
}

void shard_free(struct shard *s)
{
    struct mem *mem = s->config.mem;
    transfer_end_all(s);
    reshard_free(s);
    hold_end(s);
    repair_free(s);
    site_free(s);
    acceptor_free(s);
    raft_free(s->raft);
    store_free(s->store);
    hmap_free(&s->maybe_closed);
    txn_free(s);
    lock_free(s);
    evict_end(s);
    absent_keys_forget(s);
    access_free(s);
    buf_free(&s->scratch);
    buf_free(&s->entry);
    buf_free(&s->held_events);
    buf_free(&s->extra);
    buf_free(&s->ended_terms);
    buf_free(&s->install.extra);
    buf_free(&s->install.backlog);
    mem_free(mem, s->senders, s->n_senders * sizeof *s->senders);
    mem_free(mem, s->pending, s->pending_cap * sizeof *s->pending);
    mem_free(mem, s->rounds, s->rounds_cap * sizeof *s->rounds);
    mem_free(mem, s->held, s->held_cap * sizeof *s->held);
    mem_free(mem, s->out_msgs, s->out_cap * sizeof *s->out_msgs);
    mem_free(mem, s, sizeof *s);
}

/* Replaces the Raft core with a new one. This is allowed only before any record is
 * restored. */
static void raft_recreate(struct shard *s, const struct raft_start *start)
{
    raft_free(s->raft);
    s->raft = raft_new(&s->config.raft, start);
}

void shard_found(struct shard *s, const struct raft_config *config, uint32_t epoch, bool first)
{
    /* A new group starts as if it had a checkpoint at log index 1. A base index (the
     * index of the checkpoint) of 0 therefore always means an empty replica. */
    const struct raft_start start = {
        .state.term = term_of_epoch(epoch),
        .base = {1},
        .base_term = term_of_epoch(epoch),
        .config = *config,
        .founder = first,
        .now = s->now,
        .state.boot = s->config.raft.boot,
    };
    raft_recreate(s, &start);
    s->applied = start.base;
    s->applied_term = start.base_term;
    s->founding = true;
    if (s->site != NULL) s->site->ready = first || s->config.bugs.joins_early;
    s->want_checkpoint = true;
}

/* The `tag` field of a WAL record holds the kind of the Raft entry. */
bool shard_entry(const struct wal_record *r, struct raft_entry *out)
{
    if (r->kind != WAL_ENTRY || r->tag < RAFT_NOOP || r->tag > RAFT_CONFIG) return false;
    *out = (struct raft_entry){
        .index = r->index,
        .term = r->term,
        .kind = (enum raft_entry_kind)r->tag,
        .payload = r->body,
    };
    return true;
}

static void restore_entry(struct shard *s, const struct raft_entry *e)
{
    raft_restore(s->raft, e);
    /* An entry of a term before the checkpoint's belongs to a recovery that is over. */
    if (s->site != NULL && e->kind == RAFT_COMMAND && e->index.v > raft_last(s->raft).v &&
        e->term.v >= s->applied_term.v)
        site_recovery_add_orphan(s, e);
}

void shard_restore(struct shard *s, const struct wal_record *r)
{
    check(r->group.v == s->config.group.v);
    switch (r->kind) {
    case WAL_ENTRY: {
        struct raft_entry e;
        if (shard_entry(r, &e))
            restore_entry(s, &e);
        else
            /* The record's checksum is valid, but this version of sennit never writes an
             * entry of this kind. The log now lacks the entry, so mark the replica for
             * repair. */
            shard_doubt(s);
        return;
    }
    case WAL_STATE: {
        struct raft_state state;
        s->state_found = true;
        if (!raft_state_decode(r->body, &state)) {
            shard_doubt(s);
            return;
        }
        state.commit = r->index;
        raft_restore_state(s->raft, &state);
        return;
    }
    case WAL_BASE: {
        const bool clears = r->body.len == 0 || r->body.at[0] != 0;
        raft_restore_base(s->raft, r->index, r->term, clears);
        if (s->site != NULL) site_replicated_restore(s, r->body);
        return;
    }
    case WAL_REMOVE_GROUP:
    case WAL_WATERMARK:
    case WAL_KIND_END: return;
    }
}

void shard_doubt(struct shard *s)
{
    if (s->site != NULL)
        site_recovery_begin(s);
    else
        raft_doubt(s->raft);
}

void shard_promises(const struct shard *s, struct buf *out)
{
    struct raft_state state;

    if (raft_promises(s->raft, &state)) raft_state_encode(out, &state);
}

void shard_return(struct shard *s, struct bytes promises)
{
    struct raft_state state;

    if (promises.len > 0 && raft_state_decode(promises, &state))
        raft_return(s->raft, &state);
    else
        shard_doubt(s);
}

/* Every WAL segment starts with a record of the term and vote of every group. So if the
 * checkpoint is from a term that had an election, the WAL must contain such a record. If
 * the record is missing, the replica has lost its vote and the entries after the
 * checkpoint. The first term after a group's creation or forced recovery (the first term
 * of an epoch) is exempt, because that term begins without an election. */
bool shard_lacks_log(const struct shard *s)
{
    const struct term term = store_checkpoint_base(s->store).term;

    return term.v != term_of_epoch(term_epoch(term)).v && !s->state_found;
}

/* Completes a multi-part checkpoint that a crash interrupted. Such a checkpoint has some
 * keys that are newer than the others. The entries that wrote those keys are committed
 * and still in the log, so they are applied before any read. */
static void restore_whole(struct shard *s)
{
    struct term term;
    const struct log_index upto = store_partial_checkpoint_index(s->store, &term);

    if (upto.v == 0) return;
    if (!raft_restore_commit(s->raft, upto, term)) {
        /* The log has lost those entries, and no leader will send them again. */
        if (shard_is_site(s)) store_halt(s->store);
        return;
    }
    for (uint64_t i = s->applied.v + 1; s->site != NULL && i <= upto.v; i++) {
        struct raft_entry e;
        if (raft_entry_at(s->raft, (struct log_index){i}, &e)) site_note_writer(s, &e);
    }
    while (s->applied.v < upto.v && !shard_is_halted(s))
        apply_committed(s, upto);
}

void shard_begin(struct shard *s, struct instant now)
{
    s->now = now;
    /* A halted replica without a checkpoint has lost its root record. */
    if (shard_lacks_log(s) || (shard_is_halted(s) && s->applied.v == 0)) shard_doubt(s);
    if (s->acceptor != NULL && s->config.bugs.ignores_lost_log) raft_accept_loss(s->raft);
    raft_restored(s->raft);
    if (s->config.bug_verdict_unsaved) raft_set_verdict(s->raft, RAFT_VERDICT_NONE);
    restore_whole(s);
    shard_read_limit(s);
}

/* ---- events ---- */

static struct raft_event event_of(struct shard *s, enum raft_event_kind kind)
{
    /* Requests of this iteration may share a log entry that is not proposed yet. Propose
     * it first, because the event may append to the log. */
    evaluation_close(s);
    /* A partly applied MODE multi entry has reserved the next log index. */
    if (s->site != NULL && (kind == RAFT_CHANGE || kind == RAFT_EPOCH || kind == RAFT_DECREE))
        site_finish_entry(s);
    return (struct raft_event){.kind = kind, .now = s->now};
}

bool shard_receive(struct shard *s, const struct raft_msg *m, struct instant now)
{
    s->now = now;
    /* A replica of a new group ignores snapshots until its first checkpoint is durable.
     * Until then the replica can neither reply nor install a snapshot. */
    if (s->founding && m->kind == RAFT_SNAPSHOT) return true;
    struct raft_event ev = event_of(s, RAFT_RECV);
    ev.msg = m;
    raft_step(s->raft, &ev);
    if (m->kind == RAFT_SNAPSHOT &&
        (raft_snapshot_welcome(s->raft, m) || repair_accepts_snapshot(s, m)))
        return transfer_receive(s, m);
    if (m->kind == RAFT_SNAPSHOT) transfer_unneeded(s, m);
    return m->kind != RAFT_SNAPSHOT_REPLY || transfer_reply(s, m);
}

static bool on_peer_event(struct shard *s, enum raft_event_kind kind, struct server_id peer,
                          struct instant now)
{
    s->now = now;
    if (s->site != NULL) {
        site_peer(s, peer, kind == RAFT_PEER_LOST || kind == RAFT_UNSENT,
                  kind == RAFT_PEER_UP || kind == RAFT_UNSENT);
        return true;
    }
    if (s->acceptor != NULL) {
        acceptor_peer(s, peer, kind == RAFT_PEER_LOST || kind == RAFT_UNSENT,
                      kind == RAFT_PEER_UP || kind == RAFT_UNSENT);
        return true;
    }
    struct raft_info info;
    raft_info(s->raft, &info);
    if (!raft_members_has(&info.config, peer) && info.leader.v != peer.v) return false;
    struct raft_event ev = event_of(s, kind);
    ev.peer = peer;
    raft_step(s->raft, &ev);
    return true;
}

bool shard_peer_lost(struct shard *s, struct server_id peer, struct instant now)
{
    transfer_peer_lost(s, peer);
    return on_peer_event(s, RAFT_PEER_LOST, peer, now);
}

bool shard_unsent(struct shard *s, struct server_id peer, struct instant now)
{
    return on_peer_event(s, RAFT_UNSENT, peer, now);
}

bool shard_peer_up(struct shard *s, struct server_id peer, struct instant now)
{
    return on_peer_event(s, RAFT_PEER_UP, peer, now);
}

bool shard_peer_silent(struct shard *s, struct server_id peer, struct instant now)
{
    return on_peer_event(s, RAFT_SILENT, peer, now);
}

bool shard_wake(struct shard *s, struct server_id leader, struct instant now)
{
    return on_peer_event(s, RAFT_WAKE, leader, now);
}

void shard_excuse(struct shard *s, struct server_id busy, uint64_t ns, struct instant now)
{
    raft_excuse(s->raft, busy, ns, now);
}

static bool is_safe(const struct shard_pending *p, struct lsn durable, struct lsn written)
{
    return p->lsn.v <= (p->lazy ? written.v : durable.v);
}

void shard_durable(struct shard *s, struct lsn durable, struct lsn written, bool alive,
                   struct instant now)
{
    s->now = now;
    uint64_t mark = alive ? s->durable_mark : 0;
    while (s->n_pending > 0 && is_safe(&s->pending[s->pending_at], durable, written)) {
        mark = s->pending[s->pending_at].mark;
        s->pending_at = (s->pending_at + 1) % s->pending_cap;
        s->n_pending--;
    }
    if (mark == 0) return;
    s->durable_mark = mark;
    struct raft_event ev = event_of(s, RAFT_DURABLE);
    ev.mark = mark;
    raft_step(s->raft, &ev);
}

void shard_tick(struct shard *s, struct instant now, struct wall_time wall)
{
    s->now = now;
    s->wall = wall;
    const struct raft_event ev = event_of(s, RAFT_TICK);
    raft_step(s->raft, &ev);
}

void shard_loaded(struct shard *s, const struct wal_read_result *done, struct instant now)
{
    s->now = now;
    if (s->site != NULL) {
        site_loaded(s, done);
        return;
    }
    struct raft_entry entries[256];
    uint32_t n = 0;
    while (!done->failed && n < done->n_records && n < 256 &&
           shard_entry(&done->records[n], &entries[n]))
        n++;
    struct raft_event ev = event_of(s, RAFT_LOADED);
    ev.entries = entries;
    ev.n_entries = n;
    raft_step(s->raft, &ev);
}

void shard_change_config(struct shard *s, const struct raft_config *next, struct instant now)
{
    s->now = now;
    if (lock_carry_delays_change(s, next)) return;
    struct raft_event ev = event_of(s, RAFT_CHANGE);
    ev.config = next;
    raft_step(s->raft, &ev);
}

void shard_transfer(struct shard *s, struct server_id to, struct instant now)
{
    s->now = now;
    if (lock_carry_delays_transfer(s, to)) return;
    struct raft_event ev = event_of(s, RAFT_TRANSFER_TO);
    ev.peer = to;
    raft_step(s->raft, &ev);
}

void shard_note_commit(struct shard *s)
{
    raft_note_commit(s->raft);
}

void shard_fence(struct shard *s, uint32_t epoch, struct instant now)
{
    s->now = now;
    struct raft_event ev = event_of(s, RAFT_EPOCH);
    ev.term = term_of_epoch(epoch);
    raft_step(s->raft, &ev);
}

void shard_decree(struct shard *s, uint32_t epoch, const struct raft_config *config,
                  struct instant now)
{
    s->now = now;
    struct raft_event ev = event_of(s, RAFT_DECREE);
    ev.term = term_of_epoch(epoch);
    ev.config = config;
    raft_step(s->raft, &ev);
}

/* ---- role changes ---- */

/* Updates the shard after a Raft role change. When this replica stops leading, all its
 * uncommitted changes are dropped from the store. */
static void follow_role(struct shard *s)
{
    struct raft_info info;
    raft_info(s->raft, &info);
    const bool leads = info.role == RAFT_LEADER;
    if (s->lead_term.v != 0 && (!leads || info.term.v != s->lead_term.v)) {
        /* The rest of a partly applied entry must not be dropped. */
        apply_finish(s);
        const bool had_staged = store_has_staged(s->store);
        store_discard_staged(s->store);
        if (notifications_is_tracked(s)) s->config.notifications->all_changed = true;
        hold_end(s);
        reshard_term_ends(s);
        lock_end(s);
        evict_end(s);
        absent_keys_forget(s);
        txn_term_ends(s);
        s->tidying.v = 0;
        if (had_staged && s->claims != NULL) txn_rebuild(s);
        s->lead_term.v = 0;
        s->confirmed_round = 0;
        for (uint32_t i = 0; i < s->n_senders; i++)
            if (s->senders[i].to.v != 0) transfer_peer_lost(s, s->senders[i].to);
    }
    if (s->lead_term.v != 0) return;
    received_follow(s);
    if (!leads) return;
    received_forget(s);
    s->lead_term = info.term;
    /* `cleared` is the last log entry that may have deleted a key. Deletes by earlier
     * leaders were not tracked, so assume that the last entry was a delete. */
    s->cleared = info.last;
}

/* ---- output ---- */

/* Returns a queued message that `m` can replace, or NULL. Both must have the same kind,
 * peer and term, and wait for the same log write (`after`) to become durable. The newer
 * message supersedes the older one, and Raft tolerates lost messages. This limits the
 * queue while the disk is stalled.
 *
 * A message that waits for an earlier log write is not replaced. On a slow disk there is
 * always a later write, so no message would ever be sent. */
static struct raft_msg *held_like(const struct shard *s, const struct raft_msg *m)
{
    if (m->after <= s->durable_mark) return NULL;
    for (uint32_t i = s->n_held; i-- > 0;) {
        struct raft_msg *held = &s->held[i];
        if (held->kind == m->kind && held->to.v == m->to.v && held->term.v == m->term.v &&
            held->after == m->after && ((held->flags ^ m->flags) & RAFT_REJECT) == 0)
            return held;
    }
    return NULL;
}

void shard_queue_message(struct shard *s, const struct raft_msg *m)
{
    struct raft_msg *like = held_like(s, m);
    if (like != NULL) {
        *like = *m;
        return;
    }
    if (s->n_held == s->held_cap) {
        const uint32_t cap = s->held_cap == 0 ? 4 : s->held_cap * 2;
        s->held = mem_resize(s->config.mem, s->held, s->held_cap * sizeof *s->held,
                             cap * sizeof *s->held);
        s->held_cap = cap;
    }
    s->held[s->n_held++] = *m;
}

static void pending_grow(struct shard *s)
{
    const uint32_t cap = s->pending_cap == 0 ? 4 : 2 * s->pending_cap;
    struct shard_pending *ring = mem_alloc(s->config.mem, cap * sizeof *ring);
    for (uint32_t i = 0; i < s->n_pending; i++)
        ring[i] = s->pending[(s->pending_at + i) % s->pending_cap];
    mem_free(s->config.mem, s->pending, s->pending_cap * sizeof *ring);
    s->pending = ring;
    s->pending_cap = cap;
    s->pending_at = 0;
}

/* Adds a batch of log writes to the ring of batches that are not yet durable. If the ring
 * is full, the batch is merged with the newest one, which then counts as durable slightly
 * later. */
static void pending_add(struct shard *s, struct shard_pending pending)
{
    if (s->n_pending == SHARD_PENDING_MAX) {
        s->n_pending--;
        pending.lazy = pending.lazy &&
                       s->pending[(s->pending_at + s->n_pending) % s->pending_cap].lazy;
    } else if (s->n_pending == s->pending_cap)
        pending_grow(s);
    s->pending[(s->pending_at + s->n_pending++) % s->pending_cap] = pending;
}

static void write_log(struct shard *s, const struct raft_out *r, struct wal *wal)
{
    struct lsn lsn = {0};
    if (s->log_base_wanted) {
        const struct store_base base = store_checkpoint_base(s->store);
        const uint8_t clears = s->log_base_clears;
        const struct wal_record record = {
            .kind = WAL_BASE,
            .group = s->config.group,
            .index = base.index,
            .term = base.term,
            .body = {&clears, 1},
        };
        lsn = wal_append(wal, &record);
        s->log_base_wanted = false;
    }
    if (r->mark == 0) return;

    if (r->write_state) {
        s->scratch.len = 0;
        raft_state_encode(&s->scratch, &r->state);
        const struct wal_record record = {
            .kind = WAL_STATE,
            .group = s->config.group,
            .index = r->state.commit,
            .term = r->state.term,
            .lazy = r->lazy,
            .body = buf_bytes(&s->scratch),
        };
        lsn = wal_append(wal, &record);
        /* A replica that awaits repair ignores the commit index at a restart. */
        s->logged_commit.v = r->state.trust == RAFT_TRUST_WHOLE ? r->state.commit.v : 0;
        s->logged_commit_at = lsn;
    }
    const bool is_lazy = r->lazy && !reshard_needs_sync(s, r->append_from, r->append_upto);
    for (uint64_t i = r->append_from.v; i != 0 && i <= r->append_upto.v; i++) {
        struct raft_entry e;
        const bool there = raft_entry_at(s->raft, (struct log_index){i}, &e);
        check(there);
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
    s->appended = lsn;
    pending_add(s, (struct shard_pending){r->mark, lsn, is_lazy});
}

/* Moves to `out` the queued Raft messages whose log writes are now durable. The other
 * messages keep their order. */
static void release_messages(struct shard *s, struct shard_out *out)
{
    if (s->out_cap < s->n_held) {
        s->out_msgs = mem_resize(s->config.mem, s->out_msgs, s->out_cap * sizeof *s->out_msgs,
                                 s->held_cap * sizeof *s->out_msgs);
        s->out_cap = s->held_cap;
    }
    uint32_t kept = 0;
    for (uint32_t i = 0; i < s->n_held; i++) {
        if (s->held[i].after <= s->durable_mark) {
            s->out_msgs[out->n_msgs++] = s->held[i];
            continue;
        }
        /* A message that points to entries or data cannot stay queued, because that
         * memory may be freed. Drop the message; the leader sends it again. This happens
         * only if a sole voter with learners leads before its own vote is durable. */
        if (s->held[i].n_entries > 0 || s->held[i].data.len > 0) continue;
        s->held[kept++] = s->held[i];
    }
    s->n_held = kept;
    out->msgs = s->out_msgs;
}

static void take_rounds(struct shard *s, const struct raft_out *r)
{
    for (uint32_t i = 0; i < r->n_reads; i++) {
        if (s->n_rounds == SHARD_ROUNDS_MAX) {
            memmove(s->rounds, s->rounds + 1, (SHARD_ROUNDS_MAX - 1) * sizeof *s->rounds);
            s->n_rounds--;
        }
        if (s->n_rounds == s->rounds_cap) {
            const uint32_t cap = s->rounds_cap == 0 ? 4 : 2 * s->rounds_cap;
            s->rounds = mem_resize(s->config.mem, s->rounds, s->rounds_cap * sizeof *s->rounds,
                                   cap * sizeof *s->rounds);
            s->rounds_cap = cap;
        }
        s->rounds[s->n_rounds++] = (struct shard_round){r->reads[i].round, r->reads[i].index};
    }
}

static struct instant sooner(struct instant a, struct instant b)
{
    if (a.ns == 0) return b;
    if (b.ns == 0) return a;
    return a.ns < b.ns ? a : b;
}

/* Frees the buffers of an idle shard. Returns false if more memory remains to be freed.
 * The work is spread over several iterations, so that other shards are not delayed. */
static bool free_idle_memory(struct shard *s)
{
    const bool rests = raft_rest(s->raft) && store_trim_idle(s->store);

    if (s->n_held > 0 || s->n_pending > 0) return rests;
    mem_free(s->config.mem, s->held, s->held_cap * sizeof *s->held);
    mem_free(s->config.mem, s->pending, s->pending_cap * sizeof *s->pending);
    s->held = NULL;
    s->pending = NULL;
    s->held_cap = s->pending_cap = s->pending_at = 0;
    return rests;
}

/* Returns the time at which to retry a storage job. Returns 0 while a job runs, because
 * the end of that job triggers an iteration anyway. Also returns 0 once that time has
 * passed: a replica without data has no job to retry, and never clears `retry_at`. */
static struct instant retry_wake(const struct shard *s)
{
    const bool waits = s->job == NULL && s->retry_at.ns > s->now.ns;

    return waits ? s->retry_at : (struct instant){0};
}

static void pass_discarded(const struct raft_out *r, struct shard_out *out)
{
    out->discarded = r->discarded;
    out->n_discarded = r->n_discarded;
    out->discarded_are_lost = r->discarded_are_lost;
}

void shard_take_discarded(struct shard *s, struct shard_out *out)
{
    struct raft_out r = {0};

    raft_take_discarded(s->raft, &r);
    pass_discarded(&r, out);
}

void shard_end_iteration(struct shard *s, struct wal *wal, struct instant now,
                         struct wall_time wall, struct shard_out *out)
{
    s->now = now;
    s->wall = wall;
    *out = (struct shard_out){0};
    if (s->founding) {
        checkpoint_on_iteration(s, wal, out);
        out->wake = retry_wake(s);
        return;
    }
    lock_on_iteration(s);
    lock_carry_on_iteration(s);
    evict_on_iteration(s, wal, out);
    reshard_before_output(s, out);
    evaluation_close(s);
    const struct log_index applied_before = s->applied, acked_before = s->acked;
    const bool ready_before = s->ready;
    struct raft_out r;
    evaluation_mark(s, s->applied);
    raft_end_iteration(s->raft, now, &r);
    follow_role(s);
    write_log(s, &r, wal);
    for (uint32_t i = 0; i < r.n_msgs; i++)
        shard_queue_message(s, &r.msgs[i]);
    take_rounds(s, &r);
    for (uint32_t i = 0; i < r.n_snapshots_wanted; i++)
        if (raft_verdict(s->raft) != RAFT_VERDICT_DIVERGED)
            transfer_wanted(s, r.snapshots_wanted[i]);
    out->load_wanted = r.load_wanted;
    out->load = r.load;
    out->role_changed = r.role_changed;
    out->quiet = r.quiet;
    out->accused = r.accused;
    out->apart = r.apart;
    out->apart_from = r.apart_from;
    out->apart_upto = r.apart_upto;
    pass_discarded(&r, out);

    const bool confirmed = s->lead_term.v != 0 && r.confirmed_round > s->confirmed_round;
    if (confirmed) s->confirmed_round = r.confirmed_round;
    dedup_age(s, now);
    const struct log_index applicable = repair_apply_limit(s, r.commit);
    transfer_overtaken(s, applicable);
    if (!s->install.active) apply_committed(s, fetch_apply_limit(s, applicable));
    /* A reply that requires a commit also waits until the entry is applied, so that later
     * reads see the write. */
    s->acked = r.acked.v <= r.commit.v && s->applied.v < r.acked.v ? s->applied : r.acked;
    if (s->acked.v > s->applied.v && mirror_awaits_commit(s)) s->acked = s->applied;

    reshard_after_apply(s, out);
    transfer_on_iteration(s);
    transfer_install_on_iteration(s, out);
    if (r.quiet) checkpoint_on_idle(s);
    repair_on_iteration(s, out);
    checkpoint_on_iteration(s, wal, out);
    release_messages(s, out);
    const bool rests = !r.quiet || free_idle_memory(s);

    struct raft_info info;
    raft_info(s->raft, &info);
    if (r.role_changed) counts_on_role_change(s, &info);
    s->unsynced = info.config.rules.memory ||
                  (info.config.n_old > 0 && info.config.old_rules.memory);
    s->ready = s->lead_term.v != 0 && info.ready && info.applied.v == s->applied.v;
    if ((s->site != NULL || s->acceptor != NULL) && wall.ms == 0) s->ready = false;
    if (UNLIKELY(shard_is_halted(s))) s->ready = false;
    if (s->ready && !ready_before) evict_take_over(s);
    out->progressed |= r.role_changed || confirmed || r.n_reads > 0 ||
                       s->applied.v != applied_before.v || s->ready != ready_before ||
                       s->acked.v != acked_before.v;
    /* Tell the WAL that the checkpointed entries are no longer needed. The WAL still
     * keeps some of them for lagging followers, up to its own size limit. */
    const struct log_index floor = log_floor(s);
    if (floor.v > s->released.v) out->released = s->released = floor;
    out->wake = sooner(out->wake, sooner(r.wake, transfer_wake(s)));
    out->wake = sooner(out->wake, retry_wake(s));
    if (!rests) out->wake = sooner(out->wake, (struct instant){now.ns + NS_PER_MS});
    if (s->applied.v < repair_apply_limit(s, r.commit).v && !s->install.active &&
        !shard_is_halted(s) && !fetch_delays_entries(s))
        out->wake = now;
    if (store_continue_value_loads(s->store)) out->wake = now;
    if (store_resume_verifications(s->store)) {
        out->progressed = true;
        out->wake = now;
    }
    /* Applying entries sent an event to the Raft core, which needs another event loop
     * iteration to act on it. That iteration is urgent only for a leader that cannot
     * serve yet or has just begun to serve. */
    const bool settled = s->lead_term.v == 0 || (s->ready && ready_before);
    if (s->applied.v != applied_before.v)
        out->wake = sooner(out->wake,
                           (struct instant){now.ns + (settled ? APPLIED_MS * NS_PER_MS : 0)});
    out->wake = sooner(out->wake, sooner(lock_wake(s), lock_carry_wake(s)));
    if (s->site != NULL) site_on_iteration(s, out);
    if (s->site != NULL) site_replicated_save(s, wal, out);
    if (s->acceptor != NULL) corruption_acceptor_on_iteration(s, out);
    store_release_records(s->store);
}

/* ---- inspection ---- */

struct group_id shard_group(const struct shard *s)
{
    return s->config.group;
}

struct raft_info shard_status(const struct shard *s)
{
    struct raft_info info;

    raft_info(s->raft, &info);
    info.transferring |= s->locks.carry.active;
    return info;
}

const struct raft *shard_raft(const struct shard *s)
{
    return s->raft;
}

struct store *shard_store(struct shard *s)
{
    return s->store;
}

struct server_id shard_leader(const struct shard *s)
{
    return raft_leader(s->raft);
}

bool shard_leads(const struct shard *s)
{
    return s->ready;
}

struct term shard_term(const struct shard *s)
{
    return raft_term(s->raft);
}

bool shard_syncing(const struct shard *s)
{
    return s->n_pending > 0;
}

const char *shard_problem(const struct shard *s)
{
    struct raft_info info;
    raft_info(s->raft, &info);
    if (shard_integrity(s) == INTEGRITY_REBUILDING)
        return "log is corrupt; the replica is fetching the missing writes from its "
               "peers";
    if (shard_integrity(s) != INTEGRITY_HEALTHY) return shard_integrity_problem(s);
    if (info.rebooted)
        return "the machine lost power; the replica counts in no quorum until it has "
               "caught up";
    if (info.needs_repair)
        return "log is corrupt; the replica does not vote until its peers have repaired "
               "it";
    if (s->disk_full) return "no disk space for a checkpoint; only deletes are accepted";
    if (s->install.active) return "receiving a snapshot";
    return shard_survivor_problem(s);
}

void shard_verify(const struct shard *s)
{
    raft_verify(s->raft);
    struct raft_info info;
    raft_info(s->raft, &info);
    /* The applied index never exceeds the commit index (S1 in shard_state.h). */
    check(s->applied.v <= info.commit.v || s->install.active);
    /* Only a follower shows reads the uncommitted entries that it has received (S2 in
     * shard_state.h). */
    check(s->lead_term.v == 0 || s->received.upto.v == 0);
    /* The store has uncommitted changes only on a leader, or on a follower that shows
     * uncommitted entries to reads (S2 in shard_state.h). */
    check(s->lead_term.v != 0 || s->received.upto.v > s->applied.v || !store_has_staged(s->store));
    /* Each pending batch of log writes is newer than the last durable batch (S3 in
     * shard_state.h). */
    for (uint32_t i = 0; i < s->n_pending; i++)
        check(s->pending[(s->pending_at + i) % s->pending_cap].mark > s->durable_mark);
    /* Every refused key prefix is in the in-memory set (S5 in shard_state.h). */
    check_slow(close_is_sound(s));
    /* A ready leader has a timer for exactly the stored locks (S6 in shard_state.h). */
    check_slow(lock_is_sound(s));
}
