/* SPDX-License-Identifier: Apache-2.0 */
/* The acceptor role of MODE paxos: handles the requests of proposers and readers for a
 * hash slot (bucket). The acceptor sends a promise, acknowledgement or read confirmation
 * only once the state that the reply reports is on disk (P5 in paxos_state.h). */
#include "data/effect.h"
#include "replication/paxos/paxos_state.h"

static void refuse(struct paxos *p, const struct paxos_heard *m, uint64_t round,
                   const struct paxos_bucket *b)
{
    const struct paxos_heard no = {
        .kind = SAY_REFUSED, .bucket = m->bucket, .round = round, .promised = b->now.promised};

    paxos_say(p, m->from, &no);
}

/* Sends REFUSED and returns true if the request was made under an older member list
 * (epoch), or if `round`, its proposal number, is lower than the one that this acceptor
 * has promised. */
static bool refuses(struct paxos *p, const struct paxos_heard *m, uint64_t round,
                    const struct paxos_bucket *b)
{
    const bool is_old = m->epoch < p->epoch && paxos_keeps(p, RULE_OLDER_EPOCH);

    if (!is_old && (round >= b->now.promised || !paxos_keeps(p, RULE_PROMISE))) return false;
    refuse(p, m, round, b);
    return true;
}

/* Returns true if the proposal number `round` is implausibly far above the promised one.
 * The counter in a proposal number grows by one when a server acquires the hash slot,
 * which cannot happen 2^32 times while this member is offline. Promising such a number
 * could exhaust the counter and make the hash slot unwritable. */
static bool is_absurd(const struct paxos_bucket *b, uint64_t round)
{
    const uint64_t ahead_max = UINT64_C(1) << 32;

    return round >> ROUND_SERVER_BITS > (b->now.promised >> ROUND_SERVER_BITS) + ahead_max;
}

static void hold(struct paxos *p, const struct paxos_heard *m, struct log_index after,
                 const struct paxos_heard *says)
{
    paxos_hold(p, &(struct paxos_held){after, p->members[m->from].id, *says});
}

static void on_prepare(struct paxos *p, const struct paxos_heard *m, struct paxos_bucket *b)
{
    const struct paxos_stamp s = {.kind = PAXOS_PROMISE,
                                  .epoch = p->epoch,
                                  .bucket = m->bucket,
                                  .ballot = {.round = m->round}};

    b->waiting &= ~member_bit(m->from);
    if (refuses(p, m, m->round, b)) return;
    paxos_lose(p, b, m->round);
    paxos_say_rivals(p, m, b);
    if (m->round > b->now.promised && p->config.log->promise(p->config.ctx, &s) != PAXOS_TOOK)
        return;
    const struct paxos_heard yes = {
        .kind = SAY_PROMISE, .bucket = m->bucket, .round = m->round, .ballot = b->now.accepted};
    hold(p, m, b->index, &yes);
}

static void on_fetch(struct paxos *p, const struct paxos_heard *m, struct paxos_bucket *b)
{
    struct paxos_heard yes = {.kind = SAY_FETCHED,
                              .bucket = m->bucket,
                              .round = m->round,
                              .ballot = m->ballot,
                              .deleted = b->now.deleted};

    if (refuses(p, m, m->round, b)) return;
    if (!ballot_is(b->now.accepted, m->ballot)) {
        refuse(p, m, m->round, b);
        return;
    }
    if (paxos_postpones(p, m)) return;
    p->scratch.len = 0;
    if (!p->config.log->put_state(p->config.ctx, m->bucket, m->body, &p->scratch)) return;
    yes.body = buf_bytes(&p->scratch);
    paxos_say(p, m->from, &yes);
}

static void behind(struct paxos *p, const struct paxos_heard *m, struct ballot ballot)
{
    p->scratch.len = 0;
    p->config.log->known(p->config.ctx, m->bucket, &p->scratch);
    const struct paxos_heard no = {
        .kind = SAY_BEHIND, .bucket = m->bucket, .ballot = ballot, .body = buf_bytes(&p->scratch)};
    paxos_say(p, m->from, &no);
}

/* Returns true if the hash slot's accepted state already includes the write `ballot`.
 * Writes with the same proposal number (round) are numbered consecutively, and each state
 * includes all earlier writes of its round. */
static bool contains(const struct paxos_bucket *b, struct ballot ballot)
{
    return b->now.accepted.round == ballot.round && b->now.accepted.number >= ballot.number;
}

static void accepted(struct paxos *p, const struct paxos_heard *m, struct paxos_bucket *b,
                     struct ballot ballot)
{
    const struct paxos_heard yes = {.kind = SAY_ACCEPTED, .bucket = m->bucket, .ballot = ballot};

    hold(p, m, b->index, &yes);
}

static bool took(struct paxos *p, const struct paxos_heard *m, struct paxos_bucket *b,
                 struct ballot ballot, enum paxos_took took)
{
    switch (took) {
    case PAXOS_TOOK: accepted(p, m, b, ballot); break;
    case PAXOS_LACKS: behind(p, m, ballot); break;
    case PAXOS_NOT_NOW: break;
    case PAXOS_SENSELESS: return false;
    }
    return true;
}

/* Handles ACCEPT. The message carries only a change, which applies only to the exact
 * state of the hash slot that the proposer had before the write. An acceptor with another
 * state replies BEHIND to request the whole state. Returns false if the message is
 * malformed. */
static bool on_accept(struct paxos *p, const struct paxos_heard *m, struct paxos_bucket *b)
{
    struct paxos_stamp s;
    struct bytes meta;

    (void)entry_effects_cursor(m->body, &meta);
    if (!paxos_stamp_get(meta, &s) || s.kind != PAXOS_WRITE || s.bucket != m->bucket ||
        is_absurd(b, s.ballot.round))
        return false;
    const bool refused = refuses(p, m, s.ballot.round, b);
    if (!refused) paxos_lose(p, b, s.ballot.round);
    if (s.ballot.number == 1) paxos_doubt_note_base(p, b, s.ballot.round, s.base);
    if (refused) {
        if (ballot_compare(s.ballot, b->refused) > 0) b->refused = s.ballot;
        return true;
    }
    if (contains(b, s.ballot)) {
        accepted(p, m, b, s.ballot);
        return true;
    }
    if (!ballot_is(b->now.accepted, s.base) && paxos_keeps(p, RULE_BASE)) {
        /* If the missing state is in the backlog, this write is applied after it. */
        if (!paxos_postpones(p, m)) behind(p, m, s.ballot);
        return true;
    }
    return took(p, m, b, s.ballot, p->config.log->write(p->config.ctx, &s, m->body, m->block));
}

static bool on_fill(struct paxos *p, const struct paxos_heard *m, struct paxos_bucket *b)
{
    const struct paxos_stamp s = {.kind = PAXOS_STATE,
                                  .epoch = p->epoch,
                                  .bucket = m->bucket,
                                  .ballot = m->ballot,
                                  .deleted = m->deleted};

    if (refuses(p, m, m->ballot.round, b)) return true;
    paxos_lose(p, b, m->ballot.round);
    if (contains(b, m->ballot) && paxos_keeps(p, RULE_NEVER_BACK)) {
        accepted(p, m, b, m->ballot);
        return true;
    }
    if (paxos_postpones(p, m)) return true;
    return took(p, m, b, m->ballot, p->config.log->state(p->config.ctx, &s, m->body));
}

/* Handles READ, in which another server asks this acceptor to confirm a local read. The
 * acceptor confirms if the keys have the same versions here and its accepted state has
 * the same proposal number (round) as the reader's. Equal versions in different rounds
 * are not enough: a third acceptor could have a state without these versions in a round
 * between the two, and a later Phase 1 could choose that state. */
static void on_read(struct paxos *p, const struct paxos_heard *m, const struct paxos_bucket *b)
{
    struct paxos_heard says = {.kind = SAY_SEEN, .bucket = m->bucket, .round = m->round};

    const bool same_round = b->now.accepted.round == m->promised ||
                            !paxos_keeps(p, RULE_SAME_ROUND);
    says.agrees = m->epoch >= p->epoch && same_round && paxos_may_confirm(p, b) &&
                  p->config.log->agrees(p->config.ctx, m->bucket, m->body);
    if (says.agrees) {
        hold(p, m, b->index, &says);
        return;
    }
    /* The reader may acquire the slot next. Its Phase 1 must exceed the promised round. */
    if (p->has_turns && b->now.promised > m->promised) refuse(p, m, ROUND_OF_READ, b);
    paxos_say(p, m->from, &says);
}

bool paxos_answer(struct paxos *p, const struct paxos_heard *m)
{
    struct paxos_bucket *b = paxos_bucket(p, m->bucket);

    if (m->kind == SAY_READ) {
        /* A READ returns before paxos_hear_epoch() below. So, unlike PREPARE, FETCH,
         * ACCEPT and FILL, a READ does not make this server adopt the sender's member
         * list version (epoch). */
        on_read(p, m, b);
        return true;
    }
    if (is_absurd(b, m->kind == SAY_FILL ? m->ballot.round : m->round)) return false;
    if (m->kind == SAY_ASK) {
        paxos_on_ask(p, m, b);
        return true;
    }
    paxos_hear_epoch(p, m->epoch);
    if (m->kind == SAY_ACCEPT) return on_accept(p, m, b);
    if (m->kind == SAY_FILL) return on_fill(p, m, b);
    if (m->kind == SAY_PREPARE)
        on_prepare(p, m, b);
    else
        on_fetch(p, m, b);
    return true;
}
