/* SPDX-License-Identifier: Apache-2.0 */
/* Compares the digests of a Raft group's replicas at one log index, while writes continue.
 * This finds a replica whose data is wrong although its checksums are valid.
 *
 *   1. The leader chooses its last log index and sends COMPARE to all members. No member
 *      can have applied a later entry, because the leader has not sent one yet. The
 *      comparison therefore needs no log entry.
 *   2. Each member hashes its data at that index (shard/replica/repair.c). The leader repeats
 *      COMPARE until each member has replied with a digest, cannot compute one, or is
 *      unreachable.
 *   3. The leader sends the outcome, again with COMPARE. If more than half of all members
 *      have the same digest, each member with another digest has diverged.
 *
 * A change of leader ends the comparison. A member that receives the first COMPARE too
 * late, because a message was lost, misses the index. The leader then tries again. */
#include "base/mutation.h"
#include "controller/reconcile/integrity.h"
#include "store/corruption.h"

enum { POLL_MS = 100, ATTEMPTS_MAX = 3, RECOUNT_PAUSE_MS = 10000 };

struct compared_member {
    struct server_id id;
    struct integrity_digest digest;
    struct instant last_reply_at;
};

struct digest_comparison {
    uint64_t id;
    struct term term;
    struct integrity_compare request;
    struct instant poll_at;
    uint32_t n_attempts, n_members;
    struct compared_member members[];
};

void digest_comparison_free(struct server *s, struct integrity_tracker *integrity)
{
    struct digest_comparison *c = integrity->comparison;

    if (c != NULL) mem_free(s->mem, c, sizeof *c + c->n_members * sizeof *c->members);
    integrity->comparison = NULL;
}

/* ---- each member ---- */

static enum raft_digest_result evaluate_local_digest(const struct integrity_compare *request,
                                                     uint64_t hash, enum raft_digest_result before)
{
    if (request->outcome == OUTCOME_MAJORITY)
        return hash == request->hash ? RAFT_DIGEST_NONE : RAFT_DIGEST_DIVERGED;
    if (request->outcome == OUTCOME_DISPUTED && before == RAFT_DIGEST_NONE)
        return RAFT_DIGEST_DISPUTED;
    return before;
}

static bool has_other_members(const struct group_state *gs)
{
    const struct raft_members members = shard_raft_status(gs->shard).config;

    return members.n_voters + members.n_learners > 1;
}

/* Executes a COMPARE for the local replica. */
static struct integrity_digest execute_compare_request(struct server *s, struct group_state *gs,
                                                       uint64_t id,
                                                       const struct integrity_compare *request)
{
    struct integrity_tracker *integrity = gs->controller->integrity;
    struct integrity_digest digest = {0};

    if (integrity->comparison_id != id && request->outcome == OUTCOME_PENDING) {
        integrity->comparison_id = id;
        shard_start_digest_at(gs->shard, (struct log_index){request->index});
        group_state_mark_dirty(s, gs);
    }
    digest.progress = shard_digest_progress(gs->shard, &digest.hash);
    if (request->outcome == OUTCOME_PENDING) return digest;
    if (integrity->comparison_id == id && digest.progress == DIGEST_KNOWN) {
        shard_set_comparison_result(
            gs->shard,
            evaluate_local_digest(request, digest.hash, raft_digest_result(shard_raft(gs->shard))));
        if (request->outcome == OUTCOME_MAJORITY && digest.hash == request->hash &&
            has_other_members(gs))
            shard_confirm_digest(gs->shard);
        group_state_mark_dirty(s, gs);
    }
    return (struct integrity_digest){.progress = DIGEST_OUTCOME_RECEIVED};
}

/* ---- the leader ---- */

static void record_member_digest(struct server *s, struct digest_comparison *c,
                                 struct compared_member *member, struct integrity_digest digest)
{
    member->last_reply_at = s->now;
    if (c->request.outcome == OUTCOME_PENDING || digest.progress == DIGEST_OUTCOME_RECEIVED)
        member->digest = digest;
}

void digest_comparison_handle_message(struct server *s, struct group_state *gs,
                                      struct server_id from, const struct integrity_message *m)
{
    struct digest_comparison *c = gs->controller->integrity->comparison;

    if (m->kind == INTEGRITY_DIGEST) {
        for (uint32_t i = 0; c != NULL && c->id == m->id && i < c->n_members; i++)
            if (c->members[i].id.v == from.v) record_member_digest(s, c, &c->members[i], m->digest);
    } else if (shard_has_capability(gs->shard, CAPABILITY_DIGEST_COMPARISON) &&
               from.v == shard_leader(gs->shard).v) {
        const struct integrity_message reply = {
            .kind = INTEGRITY_DIGEST,
            .id = m->id,
            .digest = execute_compare_request(s, gs, m->id, &m->compare)};
        integrity_send(s, from, gs->group, &reply);
    }
}

static void start_comparison(struct server *s, struct group_state *gs, uint32_t attempts)
{
    const struct raft_info info = shard_raft_status(gs->shard);
    const struct raft_members *members = &info.config;
    const uint32_t n = (uint32_t)members->n_voters + members->n_learners;
    struct digest_comparison *c = mem_alloc_zeroed(s->mem, sizeof *c + n * sizeof *c->members);

    c->id = prng_next(&s->prng) | 1;
    c->term = info.term;
    c->request.index = info.last.v;
    c->n_attempts = attempts + 1;
    for (c->n_members = 0; c->n_members < n; c->n_members++)
        c->members[c->n_members] = (struct compared_member){
            .id = c->n_members < members->n_voters
                      ? members->voters[c->n_members]
                      : members->learners[c->n_members - members->n_voters],
            .last_reply_at = s->now};
    digest_comparison_free(s, gs->controller->integrity);
    gs->controller->integrity->comparison = c;
}

/* Returns whether the leader waits for a message from `member`. */
static bool is_waiting_for_member(const struct server *s, const struct digest_comparison *c,
                                  const struct compared_member *member)
{
    const enum integrity_progress unfinished = c->request.outcome == OUTCOME_PENDING
                                                   ? DIGEST_PENDING
                                                   : DIGEST_KNOWN;

    return member->digest.progress == unfinished &&
           (member->id.v == s->identity.server.v ||
            s->now.ns < member->last_reply_at.ns + integrity_reply_timeout_ns(s));
}

/* Polls the members that have not finished the current step. Returns false if there are
 * none. */
static bool poll_members(struct server *s, struct group_state *gs, struct digest_comparison *c)
{
    const struct integrity_message m = {
        .kind = INTEGRITY_COMPARE, .id = c->id, .compare = c->request};
    const bool is_due = s->now.ns >= c->poll_at.ns;
    bool is_waiting = false;

    if (is_due) c->poll_at.ns = s->now.ns + POLL_MS * NS_PER_MS;
    for (uint32_t i = 0; i < c->n_members; i++) {
        struct compared_member *member = &c->members[i];
        if (!is_waiting_for_member(s, c, member)) continue;
        if (member->id.v != s->identity.server.v) {
            if (is_due) integrity_send(s, member->id, gs->group, &m);
        } else if (c->request.outcome == OUTCOME_PENDING) {
            record_member_digest(s, c, member, execute_compare_request(s, gs, c->id, &c->request));
        } else {
            /* Send the outcome to the other members first, because a leader that has diverged loses
             * its leadership when it applies the outcome. */
            continue;
        }
        is_waiting |= is_waiting_for_member(s, c, member);
    }
    return is_waiting;
}

static uint32_t count_equal_digests(const struct digest_comparison *c, uint64_t hash)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < c->n_members; i++)
        n += c->members[i].digest.progress == DIGEST_KNOWN && c->members[i].digest.hash == hash;
    return n;
}

static void decide_outcome(const struct server *s, struct digest_comparison *c)
{
    uint32_t n_known = 0, best_count = 0;

    for (uint32_t i = 0; i < c->n_members; i++) {
        const struct compared_member *member = &c->members[i];
        if (member->digest.progress != DIGEST_KNOWN) continue;
        n_known++;
        const bool bug = IS_MUTANT(s->config.mutant, leader_digest_wins) &&
                         member->id.v == s->identity.server.v;
        const uint32_t n_equal = bug ? c->n_members + 1
                                     : count_equal_digests(c, member->digest.hash);
        if (n_equal <= best_count) continue;
        best_count = n_equal;
        c->request.hash = member->digest.hash;
    }
    c->request.outcome = 2 * best_count > c->n_members ? OUTCOME_MAJORITY
                         : best_count < n_known        ? OUTCOME_DISPUTED
                                                       : OUTCOME_INCOMPLETE;
    c->poll_at = s->now;
}

/* Returns whether to repeat the digest comparison, because a healthy member could not compute its
 * digest at the chosen log index. */
static bool should_retry_comparison(const struct server *s, const struct group_state *gs,
                                    const struct digest_comparison *c)
{
    for (uint32_t i = 0; i < c->n_members && c->n_attempts < ATTEMPTS_MAX; i++)
        if (c->members[i].digest.progress == DIGEST_MISSED &&
            integrity_peer_replica_state(s, gs, c->members[i].id) == INTEGRITY_HEALTHY)
            return true;
    return false;
}

static void finish_comparison(struct server *s, struct integrity_tracker *integrity,
                              enum integrity_outcome outcome)
{
    integrity->status.outcome = outcome;
    integrity->recount_at.ns = s->now.ns + RECOUNT_PAUSE_MS * NS_PER_MS;
    integrity->status.comparisons_ended = integrity->status.comparisons_started;
    digest_comparison_free(s, integrity);
}

/* Returns whether the leader can choose the log index for a digest comparison now. While a memtable
 * is frozen for a checkpoint, the leader would have to stop applying entries at that index until
 * the checkpoint is written. */
static bool can_start_comparison(struct group_state *gs)
{
    return group_state_is_leader(gs) && !store_has_frozen_memtable(shard_store(gs->shard)) &&
           !shard_raft_status(gs->shard).joint;
}

/* Returns whether this leader has missing records that no replica can repair. All replicas may then
 * have the same wrong key count. A digest comparison corrects the count if the digests are
 * equal. */
static bool needs_key_recount(const struct server *s, struct group_state *gs)
{
    const struct integrity_tracker *integrity = gs->controller->integrity;

    return integrity->status.is_blocked && s->now.ns >= integrity->recount_at.ns &&
           group_state_is_leader(gs) &&
           shard_has_capability(gs->shard, CAPABILITY_DIGEST_COMPARISON) &&
           store_corruption_status(shard_store(gs->shard)).has_missing_records &&
           has_other_members(gs);
}

void digest_comparison_advance(struct server *s, struct group_state *gs)
{
    struct integrity_tracker *integrity = gs->controller->integrity;

    if (integrity->comparison == NULL &&
        (integrity->wants_comparison || needs_key_recount(s, gs)) && can_start_comparison(gs)) {
        integrity->wants_comparison = false;
        integrity->status.comparisons_started++;
        start_comparison(s, gs, 0);
    }
    struct digest_comparison *c = integrity->comparison;
    if (c == NULL) return;
    if (!group_state_is_leader(gs) || shard_term(gs->shard).v != c->term.v) {
        finish_comparison(s, integrity, OUTCOME_INCOMPLETE);
        return;
    }
    if (poll_members(s, gs, c)) return;
    if (c->request.outcome != OUTCOME_PENDING) {
        (void)execute_compare_request(s, gs, c->id, &c->request);
        s->stats.digest_comparisons++;
        finish_comparison(s, integrity, (enum integrity_outcome)c->request.outcome);
        return;
    }
    if (!should_retry_comparison(s, gs, c))
        decide_outcome(s, c);
    else if (can_start_comparison(gs))
        start_comparison(s, gs, c->n_attempts);
    (void)poll_members(s, gs, integrity->comparison);
}
