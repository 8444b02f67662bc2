/* SPDX-License-Identifier: Apache-2.0 */
/* Recovers a MODE multi replica whose write-ahead log is corrupt. See site_recovery.h. */
#include "shard/multi/site_recovery.h"

#include "base/mutation.h"
#include "base/rtt.h"
#include "crdt/array_insert.h"
#include "shard/corruption.h"
#include "shard/multi/site.h"
#include "shard/multi/site_replicated.h"
#include "shard/rtt.h"

/* How long the recovery waits for the other peers after the first one has reported. */
enum { PEERS_WAIT_MS = 3000, PEERS_WAIT_ROUND_TRIPS = 8 };
/* How long after the start a checkpoint waits for the peers' reports. */
enum { CHECKPOINT_WAIT_MS = 5000 };

struct site_recovery {
    bool has_ended;
    struct instant started_at, first_report_at;
    /* The writes to wait for: those that `n_reports` connected peers had. */
    struct version_vector target;
    uint32_t n_reports;
    /* The intact entries after a gap in the log. Until they are reported, only the length of each
     * `payload` is set; the bytes are in `payloads`. */
    struct raft_entry *orphans;
    uint32_t n_orphans, orphans_cap;
    struct buf payloads;
};

void site_recovery_begin(struct shard *s)
{
    struct site *site = s->site;

    if (site->recovery != NULL) return;
    site->recovery = mem_alloc_zeroed(s->config.mem, sizeof *site->recovery);
    site->recovery->started_at = s->now;
    site->recovery->target = version_vector_new(s->config.mem);
    site->recovery->payloads = buf_new(s->config.mem);
    /* Clients and readers of the change feed may have seen the ids of the lost writes. */
    s->config.causal.needs_new_writer = true;
    causal_require_new_writer(site->causal);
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

void site_recovery_add_orphan(struct shard *s, const struct raft_entry *entry)
{
    site_recovery_begin(s);
    struct site_recovery *r = s->site->recovery;

    r->orphans = array_insert_gap(s->config.mem, r->orphans, &r->n_orphans, &r->orphans_cap,
                                  r->n_orphans, sizeof *r->orphans);
    r->orphans[r->n_orphans - 1] = (struct raft_entry){.index = entry->index,
                                                       .term = entry->term,
                                                       .kind = entry->kind,
                                                       .payload.len = entry->payload.len};
    buf_put(&r->payloads, entry->payload.at, entry->payload.len);
}

static bool is_recovery_active(const struct shard *s)
{
    return s->site != NULL && s->site->recovery != NULL && !s->site->recovery->has_ended;
}

bool site_has_orphans(const struct shard *s)
{
    return is_recovery_active(s) && s->site->recovery->n_orphans > 0;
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

/* Sets `*out` to the orphans that no other replica is known to have, and returns their number.
 * The site then has no orphans. */
static uint32_t drain_unreplicated_orphans(struct shard *s, const struct raft_entry **out)
{
    struct site_recovery *r = s->site->recovery;
    size_t offset = 0;
    uint32_t n = 0;

    for (uint32_t i = 0; i < r->n_orphans; i++) {
        struct raft_entry e = r->orphans[i];
        e.payload.at = r->payloads.at + offset;
        offset += e.payload.len;
        if (!shard_entry_is_replicated(s, &e)) r->orphans[n++] = e;
    }
    r->n_orphans = 0;
    *out = r->orphans;
    return n;
}

uint32_t shard_end_recovery(struct shard *s, const struct raft_entry **out)
{
    if (!is_recovery_active(s)) return 0;
    s->site->recovery->has_ended = true;
    return drain_unreplicated_orphans(s, out);
}

/* Returns whether the write may still survive, because a peer with a slow disk has logged it. */
static bool is_peer_syncing(struct shard *s, const struct raft_entry *orphan)
{
    struct stamp stamp;
    struct bytes meta;

    (void)entry_effects_cursor(orphan->payload, &meta);
    return stamp_decode(meta, &s->site->stamp_deltas, &stamp) &&
           causal_peer_is_syncing(s->site->causal, stamp.dot);
}

static void report_orphans(struct shard *s, struct shard_out *out)
{
    if (!site_has_orphans(s)) return;
    out->discarded_are_lost = site_all_peers_have_reported(s);
    out->n_discarded = drain_unreplicated_orphans(s, &out->discarded);
    for (uint32_t i = 0; i < out->n_discarded; i++)
        out->discarded_are_lost &= !is_peer_syncing(s, &out->discarded[i]);
}

bool site_recovery_delays_checkpoint(const struct shard *s)
{
    return site_has_orphans(s) &&
           s->now.ns < s->site->recovery->started_at.ns + CHECKPOINT_WAIT_MS * NS_PER_MS;
}

void site_recovery_before_job(struct shard *s, struct shard_out *out)
{
    if (out->job != NULL && (s->storage.job_kind == SHARD_JOB_CHECKPOINT ||
                             s->storage.job_kind == SHARD_JOB_STATE_TRANSFER))
        report_orphans(s, out);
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
        if (out->wake.ns == 0 || until.ns < out->wake.ns) out->wake = until;
        return false;
    }
    return version_vector_covers(causal_durable_vector(core), &r->target);
}

void site_recovery_on_iteration(struct shard *s, struct shard_out *out)
{
    struct site_recovery *r = s->site->recovery;

    if (LIKELY(r == NULL)) return;
    if (r->has_ended) {
        site_recovery_free(s);
        return;
    }
    site_recovery_before_job(s, out);
    if (!s->is_ready) return;
    if (site_all_peers_have_reported(s)) report_orphans(s, out);
    if (s->site->n_ids == 1 || MUTATED(s->config.site_bugs.ignores_lost_log) ||
        has_caught_up(s, r, out)) {
        report_orphans(s, out);
        r->has_ended = true;
        /* Request a checkpoint, so that a restart does not find the gap in the log and the entries
         * after it again. */
        s->checkpoint.is_wanted = true;
        out->wake = s->now;
    }
}
