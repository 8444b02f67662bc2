/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the writes that a corrupt MODE multi replica cannot replicate. See site_unsent.h. */
#include "shard/multi/replication/site_unsent.h"

#include "base/minmax.h"
#include "base/mutation.h"
#include "base/rtt.h"
#include "meta/meta.h"
#include "shard/multi/replication/site_recovery.h"
#include "shard/multi/replication/site_replicated.h"
#include "shard/multi/site.h"
#include "shard/replica/repair.h"
#include "shard/rtt.h"

enum { CAUSE_HALTED = 1, CAUSE_ORPHANS = 2, CAUSE_STRANDED = 4 };
enum {
    ENTRIES_PER_ITERATION = 4096,
    RESEND_MS = 1000,
    RESEND_ROUND_TRIPS = 3,
    RESEND_NS_PER_BYTE = 1000, /* Allows for a link as slow as 1 MB/s. */
};

static uint8_t current_causes(const struct shard *s)
{
    if (LIKELY(s->site->recovery == NULL && !shard_is_corrupt(s))) return 0;
    return (uint8_t)((shard_is_halted(s) ? CAUSE_HALTED : 0) |
                     (site_has_orphans(s) ? CAUSE_ORPHANS : 0) |
                     (shard_is_stranded(s) ? CAUSE_STRANDED : 0));
}

enum site_unsent_state shard_unsent_state(const struct shard *s)
{
    if (s->site == NULL) return UNSENT_NONE;
    const struct site_unsent *u = &s->site->unsent;

    return (current_causes(s) & ~u->causes) != 0 ? UNSENT_SENDING : u->state;
}

/* ---- the peers ---- */

struct peer_reports {
    struct server_id targets[CAUSAL_SITES_MAX]; /* The connected peers that keep a write. */
    uint32_t n_targets, n_reports;
    bool has_all_reports;
    struct version_vector kept;      /* The writes that need not be sent. */
    struct version_vector available; /* The writes that every peer has or can get. */
};

/* Returns whether a write is safe once `peer` has it. A drain waits only for the writes that the
 * leaving peer had at first. Such a peer still counts if this replica is the only one to stay. */
static bool keeps_writes(const struct shard *s, struct server_id peer)
{
    const struct meta_shard *record = shard_meta_record(s);

    return record == NULL || meta_shard_has_member(record, peer) ||
           (record->n_voters == 1 && record->voters[0].v == s->config.self.v);
}

static bool is_being_removed(const struct shard *s, struct server_id peer)
{
    if (s->config.meta == NULL) return false;
    const struct meta_server *server = meta_server(s->config.meta, peer);

    return server == NULL || server->state == SERVER_LEAVING;
}

/* Returns whether the core can still send all applied entries, from the log or in a checkpoint. */
static bool core_sends_applied(const struct shard *s, const struct peer_reports *p)
{
    return !shard_has_lost_checkpoint(s) &&
           (!shard_is_corrupt(s) ||
            version_vector_covers(&p->kept, causal_compacted_vector(s->site->causal)));
}

static void collect_reports(const struct shard *s, struct peer_reports *p)
{
    const struct causal *core = s->site->causal;
    struct causal_peer_status peer;

    *p = (struct peer_reports){.has_all_reports = true};
    p->kept = p->available = version_vector_new(s->config.mem);
    for (uint32_t i = 0; causal_get_peer_status(core, i, s->now, &peer); i++) {
        p->n_reports += peer.has_reported;
        if (!peer.has_reported && (peer.is_connected || !is_being_removed(s, peer.id)))
            p->has_all_reports = false;
        if (!peer.has_reported) continue;
        version_vector_merge(&p->available, causal_peer_vector(core, i));
        version_vector_merge(&p->available, causal_peer_unsynced_vector(core, i));
        if (!keeps_writes(s, peer.id)) continue;
        p->targets[p->n_targets++] = peer.id;
        version_vector_merge(&p->kept, causal_peer_vector(core, i));
    }
    if (core_sends_applied(s, p)) version_vector_merge(&p->available, causal_durable_vector(core));
}

/* ---- one pass over the entries ---- */

static void begin_pass(struct shard *s, const struct wal *wal, const struct peer_reports *p)
{
    struct site_unsent *u = &s->site->unsent;
    const struct log_index oldest = wal_first_index(wal, s->config.group);

    u->next.v = s->applied.v + 1;
    if (!core_sends_applied(s, p) && oldest.v != 0 && oldest.v < u->next.v) u->next = oldest;
    u->next_orphan = 0;
    u->has_skipped = u->has_read_failed = false;
    u->n_reports = p->n_reports;
    u->has_all_reports = p->has_all_reports;
}

static struct log_index last_index_to_send(const struct shard *s, const struct wal *wal)
{
    if (shard_has_lost_checkpoint(s)) return wal_last_index(wal, s->config.group);
    return shard_is_halted(s) ? raft_last_index(s->raft) : s->applied;
}

struct entries_message {
    struct buf body;
    struct dot last; /* The last write in `body`. */
};

static bool has_dependencies(const struct version_vector *v, const struct stamp *stamp)
{
    for (uint32_t i = 0; i < stamp->n_deps; i++)
        if (!version_vector_includes(v, stamp->deps[i])) return false;
    return version_vector_get(v, stamp->dot.writer) + 1 >= stamp->dot.n;
}

/* Adds the entry to `m`, if the peers lack the entry and can apply it. */
static void add_entry(struct shard *s, struct peer_reports *p, const struct raft_entry *e,
                      struct entries_message *m)
{
    struct stamp stamp;

    if (!site_decode_stamp(s, e, &stamp) || version_vector_includes(&p->kept, stamp.dot)) return;
    if (!has_dependencies(&p->available, &stamp) ||
        IS_MUTANT(s->config.mutant, site_discards_unsent_store, site_discards_unsent_log)) {
        s->site->unsent.has_skipped = true;
        return;
    }
    m->last = stamp_last_dot(&stamp);
    version_vector_advance(&p->available, m->last);
    causal_append_to_entries_message(&m->body, e->payload);
}

/* Gets the log entry at `index`. Returns false if the entry must first be read or synced. */
static bool get_durable_entry(struct shard *s, const struct wal *wal, struct log_index index,
                              struct raft_entry *e, struct shard_out *out)
{
    struct site_unsent *u = &s->site->unsent;
    struct stamp stamp;

    if (site_get_log_entry(s, index, e))
        return shard_has_lost_checkpoint(s) || index.v <= shard_raft_status(s).commit.v ||
               !site_decode_stamp(s, e, &stamp);
    if (index.v == u->next.v && !s->site->is_reading_wal) {
        site_request_wal_read(s, index, out);
        out->load.upto = last_index_to_send(s, wal);
        u->is_reading_wal = true;
    }
    return false;
}

/* Fills `m` with the next entries to send. The pass advances only up to the first of them, so
 * that an unacknowledged message is built again. Returns whether the pass has ended. */
static bool fill_message(struct shard *s, const struct wal *wal, struct peer_reports *p,
                         struct entries_message *m, struct shard_out *out)
{
    struct site_unsent *u = &s->site->unsent;
    const uint64_t bytes_max = min_u64(s->config.causal.message_bytes_max,
                                       s->config.budget->window_bytes);
    const struct log_index last = last_index_to_send(s, wal);
    struct log_index index = u->next;
    uint32_t orphan = u->next_orphan;
    struct raft_entry e;

    for (uint32_t n = 0; n < ENTRIES_PER_ITERATION && m->body.len <= bytes_max; n++) {
        if (index.v <= last.v) {
            if (!get_durable_entry(s, wal, index, &e, out)) return false;
            index.v++;
        } else if (!site_recovery_get_orphan(s, orphan++, &e)) {
            return m->last.n == 0;
        }
        add_entry(s, p, &e, m);
        if (m->last.n > 0) continue;
        u->next = index;
        u->next_orphan = orphan;
    }
    shard_out_wake_by(out, s->now);
    return false;
}

static void send_message(struct shard *s, const struct peer_reports *p,
                         const struct entries_message *m)
{
    struct site_unsent *u = &s->site->unsent;

    for (uint32_t i = 0; i < p->n_targets; i++)
        if (shard_send_space(s, p->targets[i]) > 0)
            site_send(s, p->targets[i], buf_bytes(&m->body));
    u->awaited = m->last;
    u->resend_at.ns = s->now.ns + m->body.len * RESEND_NS_PER_BYTE +
                      rtt_timeout_ns(RESEND_MS * NS_PER_MS, RESEND_ROUND_TRIPS, shard_rtt_ns(s));
}

/* Sends the next message once the previous one is acknowledged. Returns whether the pass has
 * ended. */
static bool continue_pass(struct shard *s, const struct wal *wal, struct peer_reports *p,
                          struct shard_out *out)
{
    struct site_unsent *u = &s->site->unsent;
    struct entries_message m = {.body = buf_new(s->config.mem)};
    bool has_ended = false;

    if (u->has_read_failed) u->next = wal_next_index(wal, s->config.group, u->next);
    u->has_read_failed = false;
    if (version_vector_includes(&p->kept, u->awaited) || s->now.ns >= u->resend_at.ns) {
        u->awaited.n = 0;
        has_ended = fill_message(s, wal, p, &m, out);
    }
    if (m.last.n > 0) send_message(s, p, &m);
    if (u->awaited.n > 0) shard_out_wake_by(out, u->resend_at);
    buf_free(&m.body);
    return has_ended;
}

/* Continues or repeats the pass, and returns the new state. */
static enum site_unsent_state advance(struct shard *s, const struct wal *wal,
                                      struct peer_reports *p, struct shard_out *out)
{
    struct site_unsent *u = &s->site->unsent;

    /* A working replica whose peers were all removed would wait forever. */
    if (p->n_targets == 0)
        return s->is_ready && s->site->n_ids > 0 && p->has_all_reports && p->n_reports == 0
                   ? UNSENT_NONE
                   : UNSENT_AWAITS_PEER;
    if (u->is_reading_wal) return UNSENT_SENDING;
    if (u->next.v == 0) begin_pass(s, wal, p);
    if (p->n_reports < u->n_reports) u->n_reports = p->n_reports;
    u->has_all_reports &= p->has_all_reports;
    if (!continue_pass(s, wal, p, out)) return UNSENT_SENDING;
    /* A replica that is only stranded keeps its entries anyway. */
    if (!u->has_skipped || u->has_all_reports || (u->causes & ~CAUSE_STRANDED) == 0)
        return UNSENT_NONE;
    if (p->n_reports == u->n_reports && !p->has_all_reports) return UNSENT_AWAITS_PEER;
    u->next.v = 0;
    shard_out_wake_by(out, s->now);
    return UNSENT_SENDING;
}

void site_unsent_on_iteration(struct shard *s, const struct wal *wal, struct shard_out *out)
{
    struct site_unsent *u = &s->site->unsent;
    const uint8_t causes = current_causes(s);
    struct peer_reports p;

    if ((causes & ~u->causes) != 0)
        *u = (struct site_unsent){.state = UNSENT_SENDING, .is_reading_wal = u->is_reading_wal};
    u->causes = causes;
    if (LIKELY(u->state == UNSENT_NONE)) return;
    collect_reports(s, &p);
    u->state = advance(s, wal, &p, out);
    version_vector_free(&p.kept);
    version_vector_free(&p.available);
    if (u->state != UNSENT_NONE) {
        causal_suspend(s->site->causal);
        return;
    }
    /* The low 32 bits identify this replica's writer, and stay the same. */
    s->config.causal.incarnation += UINT64_C(1) << 32;
    causal_resume(s->site->causal, s->config.causal.incarnation);
}

bool site_unsent_on_wal_read(struct shard *s, bool has_failed)
{
    struct site_unsent *u = &s->site->unsent;

    if (!u->is_reading_wal) return false;
    u->is_reading_wal = false;
    u->has_read_failed = has_failed;
    return true;
}
