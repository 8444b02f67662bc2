/* SPDX-License-Identifier: Apache-2.0 */
/* Recovers a MODE multi replica whose write-ahead log is corrupt. See site_recovery.h. */
#include "shard/multi/replication/site_recovery.h"

#include "base/mutation.h"
#include "base/rtt.h"
#include "crdt/array_insert.h"
#include "shard/multi/replication/site_loss.h"
#include "shard/multi/replication/site_replicated.h"
#include "shard/multi/replication/site_unsent.h"
#include "shard/multi/site.h"
#include "shard/replica/relog.h"
#include "shard/rtt.h"

/* How long the recovery waits for the other peers after the first one has reported. */
enum { PEERS_WAIT_MS = 3000, PEERS_WAIT_ROUND_TRIPS = 8 };

struct site_recovery {
    bool has_ended;
    struct instant first_report_at;
    /* The writes to wait for: those that `n_reports` connected peers had. */
    struct version_vector target;
    uint32_t n_reports;
    /* The intact entries after a gap in the log, and the entries between the checkpoint and that
     * gap. Until they are reported, each `payload` holds an offset into `payloads`. */
    struct raft_entry *orphans;
    uint32_t n_orphans, orphans_cap;
    struct buf payloads;
    struct term orphan_term;      /* The term of the first entry after a gap. */
    struct log_index copied_upto; /* The last entry before a gap that is in `orphans`. */
};

/* Clients and readers of the change feed may have seen the ids of lost writes, even if no other
 * replica has. */
static void require_new_writer(struct shard *s)
{
    s->config.causal.needs_new_writer = true;
    causal_require_new_writer(s->site->causal);
}

/* The boot id cannot limit this rule to power failures. A restart after a power failure saves the
 * new boot id, but may end before the first write. */
void site_recovery_before_start(struct shard *s)
{
    if (s->wal.may_lose_commits && !IS_MUTANT(s->config.mutant, site_reuses_lost_ids))
        require_new_writer(s);
}

/* Logs an empty entry under the new writer id once the reason for that id is gone: the recovery has
 * ended, or DURABILITY has changed. The next start would otherwise return to the old id. */
static void record_new_writer(struct shard *s, struct shard_out *out)
{
    const struct site *site = s->site;

    if (s->wal.may_lose_commits || causal_last_own_dot(site->causal).n > 0 || !site->ready ||
        s->is_withheld || s->steps.is_suspended || !site_can_append(s) ||
        shard_unsent_state(s) != UNSENT_NONE)
        return;
    if (shard_session_position(s).index.v != 0) out->wake = s->now;
}

void site_recovery_begin(struct shard *s)
{
    struct site *site = s->site;

    if (site->recovery != NULL) return;
    site->recovery = mem_alloc_zeroed(s->config.mem, sizeof *site->recovery);
    site->recovery->target = version_vector_new(s->config.mem);
    site->recovery->payloads = buf_new(s->config.mem);
    require_new_writer(s);
}

void site_recovery_free(struct shard *s)
{
    struct site_recovery *r = s->site->recovery;

    if (r == NULL) return;
    version_vector_free(&r->target);
    buf_free(&r->payloads);
    mem_free(s->config.mem, r->orphans, r->orphans_cap * sizeof *r->orphans);
    mem_free(s->config.mem, r, sizeof *r);
    s->site->recovery = NULL;
}

static void copy_entry(struct shard *s, struct site_recovery *r, const struct raft_entry *entry)
{
    r->orphans = array_insert_gap(s->config.mem, r->orphans, &r->n_orphans, &r->orphans_cap,
                                  r->n_orphans, sizeof *r->orphans);
    r->orphans[r->n_orphans - 1] = (struct raft_entry){
        .index = entry->index,
        .term = entry->term,
        .kind = entry->kind,
        .payload = {(const uint8_t *)(uintptr_t)r->payloads.len, entry->payload.len}};
    buf_put(&r->payloads, entry->payload.at, entry->payload.len);
}

/* Copies the entries of the log, on which orphans of the term `term` may depend. If their records
 * become unreadable, the core could send them only in a checkpoint, which waits for the orphans. */
static struct site_recovery *copy_log(struct shard *s, struct term term)
{
    site_recovery_begin(s);
    struct site_recovery *r = s->site->recovery;
    struct raft_entry earlier;

    if (r->n_orphans == 0) {
        r->orphan_term = term;
        r->copied_upto = s->applied;
    }
    while (r->copied_upto.v < raft_last_index(s->raft).v) {
        r->copied_upto.v++;
        if (raft_entry_at(s->raft, r->copied_upto, &earlier) && earlier.kind == RAFT_COMMAND)
            copy_entry(s, r, &earlier);
    }
    return r;
}

void site_recovery_add_orphan(struct shard *s, const struct raft_entry *entry)
{
    copy_entry(s, copy_log(s, entry->term), entry);
}

void site_recovery_keep_replaced(struct shard *s, const struct raft_entry *entry)
{
    const struct raft_info log = shard_raft_status(s);

    if (s->site == NULL || entry->index.v <= log.base.v || entry->index.v > log.last.v) return;
    const struct term replaced = raft_term_at(s->raft, log.last);
    if (replaced.v < entry->term.v && replaced.v >= s->applied_term.v)
        copy_log(s, replaced)->copied_upto.v = entry->index.v - 1;
}

bool site_recovery_has_begun(const struct shard *s)
{
    return s->site != NULL && s->site->recovery != NULL;
}

static bool is_recovery_active(const struct shard *s)
{
    return site_recovery_has_begun(s) && !s->site->recovery->has_ended;
}

bool site_has_orphans(const struct shard *s)
{
    return is_recovery_active(s) && s->site->recovery->n_orphans > 0;
}

bool site_recovery_get_orphan(const struct shard *s, uint32_t i, struct raft_entry *out)
{
    const struct site_recovery *r = s->site->recovery;

    if (!is_recovery_active(s) || i >= r->n_orphans) return false;
    *out = r->orphans[i];
    out->payload.at = r->payloads.at + (uintptr_t)out->payload.at;
    return true;
}

bool shard_is_recovering(const struct shard *s)
{
    return is_recovery_active(s) && s->site->n_ids > 1;
}

void site_recovery_on_members_changed(struct shard *s)
{
    const bool has_peers = s->site->n_ids > 1;

    if (raft_is_corrupt(s->raft) && s->applied.v == 0) {
        /* Without a checkpoint there is no valid state to recover from. The server recreates the
         * replica. */
        s->site->ready = false;
    } else if (!raft_is_corrupt(s->raft)) {
        if (!has_peers && !site_has_orphans(s)) site_recovery_free(s);
    } else if (has_peers && !shard_is_halted(s)) {
        site_recovery_begin(s);
        raft_accept_data_loss(s->raft);
    }
}

/* Returns whether `e` is part of the log or of the checkpoint, because it precedes a gap or was
 * logged again. */
static bool is_in_log(const struct shard *s, const struct raft_entry *e)
{
    struct stamp stamp;

    return e->index.v <= shard_raft_status(s).base.v ||
           raft_term_at(s->raft, e->index).v == e->term.v ||
           (s->site->n_ids == 1 && site_decode_stamp(s, e, &stamp) &&
            version_vector_includes(causal_logged_vector(s->site->causal), stamp.dot));
}

/* Sets `*out` to the orphans that no other replica is known to have, and returns their number.
 * The site then has no orphans. */
static uint32_t drain_unreplicated_orphans(struct shard *s, const struct raft_entry **out)
{
    struct site_recovery *r = s->site->recovery;
    struct raft_entry e;
    uint32_t n = 0;

    for (uint32_t i = 0; site_recovery_get_orphan(s, i, &e); i++)
        if (!is_in_log(s, &e) && !shard_entry_is_replicated(s, &e)) r->orphans[n++] = e;
    r->n_orphans = 0;
    *out = r->orphans;
    return n;
}

uint32_t shard_end_recovery(struct shard *s, const struct raft_entry **out)
{
    if (!is_recovery_active(s)) return 0;
    const uint32_t n = drain_unreplicated_orphans(s, out);
    s->site->recovery->has_ended = true;
    return n;
}

bool site_recovery_delays_checkpoint(const struct shard *s)
{
    return site_loss_delays_checkpoint(s) ||
           (site_has_orphans(s) && s->applied_term.v > s->site->recovery->orphan_term.v);
}

bool site_recovery_delays_requests(const struct shard *s)
{
    return site_has_orphans(s) &&
           (relog_is_pending(s) || store_memtable_bytes(s->store) >= s->config.memtable_bytes_max);
}

/* Returns whether the site has the writes that its connected peers had. */
static bool has_caught_up(struct shard *s, struct site_recovery *r, struct shard_out *out)
{
    const struct causal *core = s->site->causal;
    struct causal_peer_status peer;
    uint32_t n_peers = 0, n_reports = 0;

    for (; causal_get_peer_status(core, n_peers, s->now, &peer); n_peers++)
        n_reports += peer.is_connected && peer.has_same_members;
    if (n_reports != r->n_reports) {
        r->n_reports = n_reports;
        r->target.n = 0;
        causal_join_peer_vectors(core, true, &r->target);
    }
    if (n_reports == 0) return false;
    if (r->first_report_at.ns == 0) r->first_report_at = s->now;
    const struct instant until = {r->first_report_at.ns + rtt_timeout_ns(PEERS_WAIT_MS * NS_PER_MS,
                                                                         PEERS_WAIT_ROUND_TRIPS,
                                                                         shard_rtt_ns(s))};
    if (n_reports < n_peers && s->now.ns < until.ns) {
        shard_out_wake_by(out, until);
        return false;
    }
    site_loss_stop_waiting(s);
    return version_vector_covers(causal_durable_vector(core), &r->target);
}

void site_recovery_on_iteration(struct shard *s, struct shard_out *out)
{
    struct site_recovery *r = s->site->recovery;

    if (LIKELY(r == NULL)) {
        if (s->config.causal.needs_new_writer) record_new_writer(s, out);
        return;
    }
    if (r->has_ended) {
        site_recovery_free(s);
        return;
    }
    if (!s->is_ready || shard_unsent_state(s) != UNSENT_NONE || relog_is_pending(s)) return;
    if (site_has_orphans(s)) {
        out->discarded_are_lost = site_all_peers_have_reported(s);
        out->n_discarded = drain_unreplicated_orphans(s, &out->discarded);
    }
    if (s->site->n_ids == 1 ||
        IS_MUTANT(s->config.mutant, acceptor_ignores_lost_log, site_serves_lost_log) ||
        has_caught_up(s, r, out)) {
        r->has_ended = true;
        /* Request a checkpoint, so that a restart does not find the gap in the log and the entries
         * after it again. */
        s->checkpoint.is_wanted = true;
        out->wake = s->now;
    }
}
