/* SPDX-License-Identifier: Apache-2.0 */
/* Compares a client's position with the state of one replica. position.h explains what a
 * position is in each mode. */
#include "shard/replica/position.h"

#include "base/mutation.h"
#include "shard/mode.h"
#include "shard/term_history.h"

enum shard_position_state shard_position_in_wal(const struct shard *s,
                                                const struct shard_position *p, struct lsn *end)
{
    const enum shard_position_state state = s->mode->position_in_wal(s, p);

    *end = s->wal.appended_lsn;
    return state == POSITION_REACHED && shard_raft_status(s).needs_repair ? POSITION_NOT_REACHED
                                                                          : state;
}

struct shard_position shard_position_at(const struct shard *s, struct log_index index)
{
    if (HAS_HOOK(s, position_at)) return s->mode->hooks.position_at(s, index);
    struct term term = raft_term_at(s->raft, index);

    if (term.v == 0) {
        index = raft_base_index(s->raft);
        term = raft_term_at(s->raft, index);
    }
    /* A committed entry is normally safe from loss (`is_committed`). Under DURABILITY memory it is
     * not, because a power failure may lose committed entries. */
    const bool is_committed = index.v <= s->applied.v && !s->wal.may_lose_commits;
    return (struct shard_position){index, term, is_committed};
}

/* A leader compares the position with the whole log, and a follower with the entries that
 * reads can see. Two entries with the same index and term are identical [RAFT 5.3]. */
enum shard_position_state shard_check_position(const struct shard *s,
                                               const struct shard_position *p)
{
    if (p->index.v == 0) return POSITION_REACHED;
    if (HAS_HOOK(s, check_position)) return s->mode->hooks.check_position(s, p);

    const struct term now = raft_term(s->raft);
    const bool is_committed = p->is_committed && term_epoch(p->term) == term_epoch(now);
    /* `is_ready` changes only at the end of an event loop iteration. Until then, a deposed leader's
     * log can have entries of the new leader that reads do not see. */
    const bool is_leader = s->is_ready && s->leader_term.v == now.v;
    const struct log_index upto = is_leader ? raft_last_index(s->raft) : shard_visible_index(s);
    /* The position names a log entry. If a leader of a later term lacks that entry, no
     * majority had the entry, and it can never be committed. */
    const bool is_abandoned = is_leader && !is_committed && p->term.v < s->leader_term.v;
    if (p->term.v > now.v) return POSITION_NOT_REACHED;
    if (p->index.v > upto.v) return is_abandoned ? POSITION_LOST : POSITION_NOT_REACHED;
    if (IS_MUTANT(s->config.mutant, position_index, wait_counts_replaced)) return POSITION_REACHED;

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
    return s->leader_term.v == 0 ? 0 : s->mode->count_acked_replicas(s, p);
}
