/* SPDX-License-Identifier: Apache-2.0 */
/* Compares the digests of a Raft group's replicas at one log index, while writes continue.
 * This finds a replica whose data is wrong although its checksums are valid.
 *
 *   1. The leader chooses its last log index and sends COMPARE to all members. No member
 *      can have applied a later entry, because the leader has not sent one yet. The
 *      comparison therefore needs no log entry.
 *   2. Each member hashes its data at that index (shard/repair.c). The leader repeats
 *      COMPARE until each member has replied with a digest, cannot compute one, or is
 *      unreachable.
 *   3. The leader sends the outcome, again with COMPARE. If more than half of all members
 *      have the same digest, each member with another digest has diverged.
 *
 * A change of leader ends the comparison. A member that receives the first COMPARE too
 * late, because a message was lost, misses the index. The leader then tries again. */
#include "controller/integrity.h"
#include "store/corruption.h"

enum { POLL_MS = 100, ATTEMPTS_MAX = 3, RECOUNT_PAUSE_MS = 10000 };

struct member {
    struct server_id id;
    struct integrity_digest digest;
    struct instant heard;
};

struct comparison {
    uint64_t id;
    struct term term;
    struct integrity_compare request;
    struct instant poll_at;
    uint32_t attempts, n;
    struct member members[];
};

void comparison_free(struct server *s, struct integrity *in)
{
    struct comparison *c = in->comparison;

    if (c != NULL) mem_free(s->mem, c, sizeof *c + c->n * sizeof *c->members);
    in->comparison = NULL;
}

/* ---- each member ---- */

static enum raft_digest_result verdict_of(const struct integrity_compare *request, uint64_t hash,
                                          enum raft_digest_result before)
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
static struct integrity_digest serve(struct server *s, struct group_state *gs, uint64_t id,
                                     const struct integrity_compare *request)
{
    struct integrity *in = gs->controller->integrity;
    struct integrity_digest digest = {0};

    if (in->compared_id != id && request->outcome == OUTCOME_PENDING) {
        in->compared_id = id;
        shard_start_digest_at(gs->shard, (struct log_index){request->index});
        group_state_touch(s, gs);
    }
    digest.progress = shard_digest_progress(gs->shard, &digest.hash);
    if (request->outcome == OUTCOME_PENDING) return digest;
    if (in->compared_id == id && digest.progress == DIGEST_KNOWN) {
        shard_set_comparison_result(
            gs->shard, verdict_of(request, digest.hash, raft_digest_result(shard_raft(gs->shard))));
        if (request->outcome == OUTCOME_MAJORITY && digest.hash == request->hash &&
            has_other_members(gs))
            shard_confirm_digest(gs->shard);
        group_state_touch(s, gs);
    }
    return (struct integrity_digest){.progress = DIGEST_OUTCOME_RECEIVED};
}

/* ---- the leader ---- */

static void take_digest(struct server *s, struct comparison *c, struct member *member,
                        struct integrity_digest digest)
{
    member->heard = s->now;
    if (c->request.outcome == OUTCOME_PENDING || digest.progress == DIGEST_OUTCOME_RECEIVED)
        member->digest = digest;
}

void comparison_message(struct server *s, struct group_state *gs, struct server_id from,
                        const struct integrity_message *m)
{
    struct comparison *c = gs->controller->integrity->comparison;

    if (m->kind == INTEGRITY_DIGEST) {
        for (uint32_t i = 0; c != NULL && c->id == m->id && i < c->n; i++)
            if (c->members[i].id.v == from.v) take_digest(s, c, &c->members[i], m->digest);
    } else if (!shard_is_leaderless(gs->shard) && from.v == shard_leader(gs->shard).v) {
        const struct integrity_message reply = {
            .kind = INTEGRITY_DIGEST, .id = m->id, .digest = serve(s, gs, m->id, &m->compare)};
        integrity_send(s, from, gs->group, &reply);
    }
}

static void start(struct server *s, struct group_state *gs, uint32_t attempts)
{
    const struct raft_info info = shard_raft_status(gs->shard);
    const struct raft_members *members = &info.config;
    const uint32_t n = (uint32_t)members->n_voters + members->n_learners;
    struct comparison *c = mem_alloc_zeroed(s->mem, sizeof *c + n * sizeof *c->members);

    c->id = prng_next(&s->prng) | 1;
    c->term = info.term;
    c->request.index = info.last.v;
    c->attempts = attempts + 1;
    for (c->n = 0; c->n < n; c->n++)
        c->members[c->n] = (struct member){.id = c->n < members->n_voters
                                                     ? members->voters[c->n]
                                                     : members->learners[c->n - members->n_voters],
                                           .heard = s->now};
    comparison_free(s, gs->controller->integrity);
    gs->controller->integrity->comparison = c;
}

/* Returns whether the leader waits for a message from `member`. */
static bool waits_for(const struct server *s, const struct comparison *c,
                      const struct member *member)
{
    const enum integrity_progress open = c->request.outcome == OUTCOME_PENDING ? DIGEST_PENDING
                                                                               : DIGEST_KNOWN;

    return member->digest.progress == open &&
           (member->id.v == s->identity.server.v ||
            s->now.ns < member->heard.ns + integrity_patience_ns(s));
}

/* Polls the members that have not finished the current step. Returns false if there are
 * none. */
static bool poll(struct server *s, struct group_state *gs, struct comparison *c)
{
    const struct integrity_message m = {
        .kind = INTEGRITY_COMPARE, .id = c->id, .compare = c->request};
    const bool is_due = s->now.ns >= c->poll_at.ns;
    bool waits = false;

    if (is_due) c->poll_at.ns = s->now.ns + POLL_MS * NS_PER_MS;
    for (uint32_t i = 0; i < c->n; i++) {
        struct member *member = &c->members[i];
        if (!waits_for(s, c, member)) continue;
        if (member->id.v != s->identity.server.v) {
            if (is_due) integrity_send(s, member->id, gs->group, &m);
        } else if (c->request.outcome == OUTCOME_PENDING) {
            take_digest(s, c, member, serve(s, gs, c->id, &c->request));
        } else {
            /* A diverged leader loses its leadership, so the leader is judged last. */
            continue;
        }
        waits |= waits_for(s, c, member);
    }
    return waits;
}

static uint32_t count_equal(const struct comparison *c, uint64_t hash)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < c->n; i++)
        n += c->members[i].digest.progress == DIGEST_KNOWN && c->members[i].digest.hash == hash;
    return n;
}

static void decide(const struct server *s, struct comparison *c)
{
    uint32_t known = 0, most = 0;

    for (uint32_t i = 0; i < c->n; i++) {
        const struct member *member = &c->members[i];
        if (member->digest.progress != DIGEST_KNOWN) continue;
        known++;
        const bool bug = s->config.mutant == MUTANT_leader_digest_wins &&
                         member->id.v == s->identity.server.v;
        const uint32_t equal = bug ? c->n + 1 : count_equal(c, member->digest.hash);
        if (equal <= most) continue;
        most = equal;
        c->request.hash = member->digest.hash;
    }
    c->request.outcome = 2 * most > c->n ? OUTCOME_MAJORITY
                         : most < known  ? OUTCOME_DISPUTED
                                         : OUTCOME_INCOMPLETE;
    c->poll_at = s->now;
}

/* Returns whether a healthy member has missed the log index. */
static bool is_worth_repeating(const struct server *s, const struct group_state *gs,
                               const struct comparison *c)
{
    for (uint32_t i = 0; i < c->n && c->attempts < ATTEMPTS_MAX; i++)
        if (c->members[i].digest.progress == DIGEST_MISSED &&
            integrity_of_peer(s, gs, c->members[i].id) == INTEGRITY_HEALTHY)
            return true;
    return false;
}

static void end(struct server *s, struct integrity *in, enum integrity_outcome outcome)
{
    in->status.outcome = outcome;
    in->recount_at.ns = s->now.ns + RECOUNT_PAUSE_MS * NS_PER_MS;
    in->status.comparisons_ended = in->status.comparisons_started;
    comparison_free(s, in);
}

/* Returns whether the leader can choose a log index now. With a frozen memtable it would
 * have to stop applying entries at that index until the checkpoint is written. */
static bool may_start(struct group_state *gs)
{
    return group_state_leads(gs) && !store_has_frozen_memtable(shard_store(gs->shard)) &&
           !shard_raft_status(gs->shard).joint;
}

/* Returns whether this leader lacks records and no replica can repair it. All replicas may
 * then have the same wrong key count, which equal digests correct. */
static bool needs_recount(const struct server *s, struct group_state *gs)
{
    const struct integrity *in = gs->controller->integrity;

    return in->status.is_blocked && s->now.ns >= in->recount_at.ns && group_state_leads(gs) &&
           !shard_is_leaderless(gs->shard) &&
           store_corruption_status(shard_store(gs->shard)).has_missing_records &&
           has_other_members(gs);
}

void comparison_look(struct server *s, struct group_state *gs)
{
    struct integrity *in = gs->controller->integrity;

    if (in->comparison == NULL && (in->wants_comparison || needs_recount(s, gs)) && may_start(gs)) {
        in->wants_comparison = false;
        in->status.comparisons_started++;
        start(s, gs, 0);
    }
    struct comparison *c = in->comparison;
    if (c == NULL) return;
    if (!group_state_leads(gs) || shard_term(gs->shard).v != c->term.v) {
        end(s, in, OUTCOME_INCOMPLETE);
        return;
    }
    if (poll(s, gs, c)) return;
    if (c->request.outcome != OUTCOME_PENDING) {
        (void)serve(s, gs, c->id, &c->request);
        s->stats.digest_comparisons++;
        end(s, in, (enum integrity_outcome)c->request.outcome);
        return;
    }
    if (!is_worth_repeating(s, gs, c))
        decide(s, c);
    else if (may_start(gs))
        start(s, gs, c->attempts);
    (void)poll(s, gs, in->comparison);
}
