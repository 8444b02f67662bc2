/* SPDX-License-Identifier: Apache-2.0 */
/* Compares a client's position with the state of one replica. position.h explains what a
 * position is in each mode. */
#include "shard/position.h"

#include "base/mutation.h"
#include "meta/meta.h"
#include "shard/multi/site.h"
#include "shard/paxos/acceptor.h"
#include "shard/term_history.h"

/* Returns whether the write at `p`, which this MODE multi replica lacks, can never
 * arrive. Two things must hold. The server that made the write was removed, or is this
 * server and has lost the write. And every other replica is reachable and lacks the write
 * too; an unreachable one may still return with it. */
static bool is_write_lost(const struct shard *s, const struct shard_position *p)
{
    const struct server_id writer = position_origin_server(p);
    const struct meta *m = s->config.meta;
    struct causal_peer_status other;

    if (writer.v != s->config.self.v && (m == NULL || !meta_server_was_removed(m, writer)))
        return false;
    for (uint32_t i = 0; causal_get_peer_status(s->site->causal, i, s->now, &other); i++)
        if (!other.is_connected || !other.has_same_members) return false;
    return site_count_acked_replicas(s, p) == 0;
}

enum shard_position_state site_check_position(const struct shard *s, const struct shard_position *p)
{
    const struct dot dot = {p->term.v, p->index.v};

    if (version_vector_includes(causal_logged_vector(s->site->causal), dot))
        return POSITION_REACHED;
    return !p->is_committed && is_write_lost(s, p) ? POSITION_LOST : POSITION_NOT_REACHED;
}

void shard_cover_reply_position(struct shard *s, const struct shard_position *seen, bool log_full,
                                struct shard_reply_condition *condition)
{
    if (s->site == NULL || condition->reply_index.v == 0 ||
        (condition->wrote && condition->index.v != 0))
        return;

    /* By default the position sent with the reply names this replica's own last durable
     * write. Log an empty entry, whose position covers all of this replica's data, only
     * if the default position does not cover the data in the reply, or if the client's
     * last position came from another replica. */
    const struct causal *core = s->site->causal;
    const bool moved = seen->index.v != 0 && seen->term.v != causal_last_own_dot(core).writer;
    if (!moved && condition->reply_index.v <= causal_own_durable_index(core).v) return;
    if (log_full || shard_session_position(s).index.v == 0)
        condition->reply_index.v = 0;
    else
        condition->index = raft_last_index(s->raft);
}

struct shard_position acceptor_position(const struct shard *s, struct log_index reply_index)
{
    const uint32_t slot = (uint32_t)((reply_index.v - 1) % PAXOS_SLOTS);
    const struct ballot ballot = paxos_accepted_ballot(s->acceptor->core, slot);

    return (struct shard_position){.index = {ballot.number * PAXOS_SLOTS + slot},
                                   .term = {ballot.round}};
}

/* Returns whether the acknowledged MODE paxos write at `p` is in this replica's log on
 * disk. A higher ballot for the same hash slot counts too, because its state includes
 * that write. */
static bool acceptor_has_logged(const struct shard *s, const struct shard_position *p)
{
    const struct ballot write = {p->term.v, p->index.v / PAXOS_SLOTS};
    const uint32_t slot = (uint32_t)(p->index.v % PAXOS_SLOTS);

    return ballot_compare(paxos_durable_ballot(s->acceptor->core, slot), write) >= 0;
}

enum shard_position_state shard_position_in_wal(const struct shard *s,
                                                const struct shard_position *p, struct lsn *end)
{
    const struct raft_info info = shard_raft_status(s);
    bool logged;

    *end = s->appended_lsn;
    if (s->acceptor != NULL) {
        logged = acceptor_has_logged(s, p);
    } else if (s->site != NULL) {
        logged = version_vector_get(causal_durable_vector(s->site->causal), p->term.v) >=
                 p->index.v;
    } else {
        const enum shard_position_state state = shard_check_position(s, p);
        if (state != POSITION_REACHED) return state;
        logged = info.durable.v >= p->index.v;
    }
    return logged && !info.needs_repair ? POSITION_REACHED : POSITION_NOT_REACHED;
}

struct shard_position shard_position_at(const struct shard *s, struct log_index index)
{
    if (s->site != NULL) return site_durable_position(s);
    if (UNLIKELY(s->acceptor != NULL)) return acceptor_position(s, index);
    struct term term = raft_term_at(s->raft, index);

    if (term.v == 0) {
        index = raft_base_index(s->raft);
        term = raft_term_at(s->raft, index);
    }
    /* A committed entry is normally safe from loss (`is_committed`). Under DURABILITY memory it is
     * not, because a power failure may lose committed entries. */
    const bool is_committed = index.v <= s->applied.v && !s->may_lose_commits;
    return (struct shard_position){index, term, is_committed};
}

/* A leader compares the position with the whole log, and a follower with the entries that
 * reads can see. Two entries with the same index and term are identical [RAFT 5.3]. */
enum shard_position_state shard_check_position(const struct shard *s,
                                               const struct shard_position *p)
{
    if (p->index.v == 0) return POSITION_REACHED;
    if (s->site != NULL) return site_check_position(s, p);

    const struct term now = raft_term(s->raft);
    const bool is_committed = p->is_committed && term_epoch(p->term) == term_epoch(now);
    const struct log_index upto = s->is_ready ? raft_last_index(s->raft) : shard_visible_index(s);
    /* The position names a log entry. If a leader of a later term lacks that entry, no
     * majority had the entry, and it can never be committed. */
    const bool is_abandoned = s->is_ready && !is_committed && p->term.v < s->leader_term.v;
    if (p->term.v > now.v) return POSITION_NOT_REACHED;
    if (p->index.v > upto.v) return is_abandoned ? POSITION_LOST : POSITION_NOT_REACHED;
    if (MUTATED(s->config.bug_position_index)) return POSITION_REACHED;

    const struct term term = raft_term_at(s->raft, p->index);
    if (term.v == p->term.v) return POSITION_REACHED;
    if (term.v == 0) {
        /* The entry at the client's position has been compacted away, so its term is
         * unknown. The position counts as reached if the client saw the entry committed,
         * or if the position has the same term as the last compacted entry, or if the
         * term history includes the entry. */
        const bool same = raft_term_at(s->raft, raft_base_index(s->raft)).v == p->term.v;
        return is_committed || same || term_history_has_entry(s, p) ? POSITION_REACHED
                                                                    : POSITION_LOST;
    }
    return p->index.v <= s->applied.v || is_abandoned ? POSITION_LOST : POSITION_NOT_REACHED;
}

void shard_request_immediate_acks(struct shard *s)
{
    raft_expedite_commit(s->raft);
}

uint32_t shard_count_acked_replicas(const struct shard *s, const struct shard_position *p)
{
    if (s->leader_term.v == 0) return 0;
    if (s->site != NULL) return site_count_acked_replicas(s, p);
    struct raft_peer_status peer;
    uint32_t copies = 0;
    for (uint32_t i = 0; raft_get_peer_status(s->raft, i, &peer); i++)
        copies += peer.match.v >= p->index.v;
    return copies;
}
