/* SPDX-License-Identifier: Apache-2.0 */
/* Encoding and dispatch of the Paxos messages. The messages of one event loop iteration
 * to one member are concatenated into a batch.
 *
 * A round is a Paxos proposal number. A ballot is a round plus the number of a write in
 * that round (ballot.h). A key's version is the ballot of the write that last changed the
 * key. A ticket id identifies a pending read. Each message starts with u8 kind, varint
 * member list version (epoch), varint hash slot (bucket), and continues as follows:
 *
 *    PREPARE   Phase 1a: varint round
 *    PROMISE   Phase 1b: varint round, accepted ballot
 *    REFUSED   rejects a request: varint requested round, varint promised round
 *    FETCH     requests a slot's state: varint round, ballot, blob of the sender's keys
 *              and their versions
 *    FETCHED   replies to FETCH: varint round, ballot, ballot of the last deletion,
 *              blob state
 *    ACCEPT    Phase 2a: blob payload of the log entry
 *    ACCEPTED  Phase 2b: ballot
 *    BEHIND    reports that an ACCEPT or FILL could not be applied: its ballot, blob of
 *              the sender's keys and their versions
 *    FILL      replies to BEHIND with the whole state: ballot, ballot of the last
 *              deletion, blob state
 *    READ      asks to confirm a read: varint ticket id, varint round, blob of the keys
 *              that were read and their versions
 *    SEEN      replies to READ: varint ticket id, u8 (1 if the versions match)
 *    ASK       requests a turn as the slot's owner (turns.c): no fields
 *    LEFT      replies to ASK: varint id of the server whose turn it is
 *    QUEUED    replies to ASK that the sender will pass the slot on later: no fields
 *    RIVALS    replies to PREPARE before the PROMISE: varint round, accepted ballot, blob
 *              of the varint ids of the servers that may have pending writes
 *    SURVEY    asks for the ballots of a range of slots, starting at the slot in the
 *              header: varint ticket id, varint last slot
 *    BALLOTS   replies to SURVEY: varint ticket id, varint last slot, u8 (1 if the
 *              request's epoch is on disk), blob. For each slot that has a state, the
 *              blob has: varint slot, accepted ballot, last ballot accepted in an earlier
 *              round. */
#include "replication/paxos/paxos_state.h"

enum {
    HAS_ROUND = 1,
    HAS_BALLOT = 2,
    HAS_OTHER = 4, /* The message has the ballot of the last write that deleted a key. */
    HAS_BODY = 8,
    HAS_FLAG = 16,
    HAS_PROMISED = 32,
};

static const uint8_t fields[SAY_END] = {
    [SAY_PREPARE] = HAS_ROUND,
    [SAY_PROMISE] = HAS_ROUND | HAS_BALLOT,
    [SAY_REFUSED] = HAS_ROUND | HAS_PROMISED,
    [SAY_FETCH] = HAS_ROUND | HAS_BALLOT | HAS_BODY,
    [SAY_FETCHED] = HAS_ROUND | HAS_BALLOT | HAS_OTHER | HAS_BODY,
    [SAY_ACCEPT] = HAS_BODY,
    [SAY_ACCEPTED] = HAS_BALLOT,
    [SAY_BEHIND] = HAS_BALLOT | HAS_BODY,
    [SAY_FILL] = HAS_BALLOT | HAS_OTHER | HAS_BODY,
    [SAY_READ] = HAS_ROUND | HAS_PROMISED | HAS_BODY,
    [SAY_SEEN] = HAS_ROUND | HAS_FLAG,
    [SAY_ASK] = 0,
    [SAY_LEFT] = HAS_ROUND,
    [SAY_SURVEY] = HAS_ROUND | HAS_PROMISED,
    [SAY_BALLOTS] = HAS_ROUND | HAS_PROMISED | HAS_FLAG | HAS_BODY,
    [SAY_QUEUED] = 0,
    [SAY_RIVALS] = HAS_ROUND | HAS_BALLOT | HAS_BODY,
};

/* ---- stamps ---- */

void paxos_stamp_put(struct buf *out, const struct paxos_stamp *s)
{
    buf_put_u8(out, (uint8_t)s->kind);
    buf_put_varint(out, s->epoch);
    buf_put_varint(out, s->bucket);
    ballot_put(out, s->ballot);
    if (s->kind == PAXOS_WRITE) ballot_put(out, s->base);
    if (s->kind == PAXOS_STATE) ballot_put(out, s->deleted);
}

bool paxos_stamp_get(struct bytes meta, struct paxos_stamp *out)
{
    struct cursor in = cursor_of(meta);
    uint64_t bucket;
    uint8_t kind;

    *out = (struct paxos_stamp){0};
    if (!get_u8(&in, &kind) || kind == 0 || kind >= PAXOS_ENTRY_END) return false;
    if (!get_varint(&in, &out->epoch) || !get_varint(&in, &bucket)) return false;
    if (bucket >= PAXOS_BUCKETS || !ballot_get(&in, &out->ballot)) return false;
    out->kind = (enum paxos_entry)kind;
    out->bucket = (uint32_t)bucket;
    if (kind == PAXOS_WRITE && !ballot_get(&in, &out->base)) return false;
    if (kind == PAXOS_STATE && !ballot_get(&in, &out->deleted)) return false;
    return cursor_remaining(&in) == 0;
}

/* ---- sending ---- */

void paxos_given(struct paxos *p)
{
    for (uint32_t i = 0; i < p->n_msgs; i++)
        external_section_release(&p->msgs[i].far);
    for (uint32_t i = 0; i < p->n_members; i++)
        p->members[i].text.len = p->members[i].posted = 0;
    p->n_msgs = 0;
    p->gave = false;
}

static struct buf *text_to(struct paxos *p, uint32_t to)
{
    if (p->gave) paxos_given(p);
    return &p->members[to].text;
}

static void say(struct paxos *p, uint32_t to, const struct paxos_heard *m)
{
    struct buf *out = text_to(p, to);
    const uint8_t has = fields[m->kind];

    buf_put_u8(out, (uint8_t)m->kind);
    buf_put_varint(out, p->epoch);
    buf_put_varint(out, m->bucket);
    if (has & HAS_ROUND) buf_put_varint(out, m->round);
    if (has & HAS_PROMISED) buf_put_varint(out, m->promised);
    if (has & HAS_BALLOT) ballot_put(out, m->ballot);
    if (has & HAS_OTHER) ballot_put(out, m->deleted);
    if (has & HAS_FLAG) buf_put_u8(out, m->agrees);
    if (has & HAS_BODY) buf_put_blob(out, m->body);
}

void paxos_say(struct paxos *p, uint32_t to, const struct paxos_heard *m)
{
    if (to < p->n_members && p->members[to].up) say(p, to, m);
}

static void post(struct paxos *p, uint32_t to, struct external_section far)
{
    struct paxos_member *m = &p->members[to];

    if (p->n_msgs == p->msgs_cap) {
        const uint32_t cap = p->msgs_cap == 0 ? 8 : 2 * p->msgs_cap;
        p->msgs = mem_resize(p->mem, p->msgs, p->msgs_cap * sizeof *p->msgs, cap * sizeof *p->msgs);
        p->msgs_cap = cap;
    }
    far.insert_offset = m->text.len - m->posted;
    /* The buffer may still be reallocated, so store an offset for now. paxos_give() turns
     * the offset into a pointer. */
    p->msgs[p->n_msgs++] = (struct paxos_msg){
        .to = m->id,
        .body = {(const uint8_t *)(uintptr_t)m->posted, m->text.len - m->posted},
        .far = far,
    };
    m->posted = m->text.len;
}

/* Queues an ACCEPT message that carries the log entry `payload`. A large payload is sent
 * by reference instead of being copied. The transport can attach such a payload only at
 * the end of a batch of messages, so the current batch ends with this message. */
void paxos_say_payload(struct paxos *p, uint32_t to, uint32_t bucket, struct bytes payload,
                       struct block *block)
{
    struct paxos_heard m = {.kind = SAY_ACCEPT, .bucket = bucket, .body = payload};

    if (!p->members[to].up) return;
    if (block == NULL || payload.len < BLOCK_BYTES_MIN) {
        say(p, to, &m);
        return;
    }
    struct buf *out = text_to(p, to);
    buf_put_u8(out, SAY_ACCEPT);
    buf_put_varint(out, p->epoch);
    buf_put_varint(out, bucket);
    buf_put_varint(out, payload.len);
    post(p, to,
         (struct external_section){.block = block_ref(block),
                                   .block_offset = (uint64_t)(payload.at - block->bytes.at),
                                   .len = payload.len});
}

void paxos_hold(struct paxos *p, const struct paxos_held *h)
{
    if (p->n_held == p->held_cap) {
        const uint32_t cap = p->held_cap == 0 ? 16 : 2 * p->held_cap;
        p->held = mem_resize(p->mem, p->held, p->held_cap * sizeof *p->held, cap * sizeof *p->held);
        p->held_cap = cap;
    }
    p->held[p->n_held++] = *h;
}

/* Sends the replies that were waiting for log entries which have now become durable. An
 * acceptor must not report a promise or a write before that state is on disk (P5 in
 * paxos_state.h). */
static void release(struct paxos *p)
{
    uint32_t kept = 0;

    for (uint32_t i = 0; i < p->n_held; i++) {
        const struct paxos_held *h = &p->held[i];
        if (h->after.v > p->durable.v && paxos_keeps(p, RULE_DISK_FIRST))
            p->held[kept++] = *h;
        else if (h->says.kind == SAY_BALLOTS)
            paxos_say_ballots(p, paxos_place(p, h->to), h->says);
        else
            paxos_say(p, paxos_place(p, h->to), &h->says);
    }
    p->n_held = kept;
}

void paxos_give(struct paxos *p, struct paxos_out *out)
{
    if (p->gave) paxos_given(p);
    release(p);
    for (uint32_t i = 0; i < p->n_members; i++)
        if (p->members[i].text.len > p->members[i].posted) post(p, i, (struct external_section){0});
    for (uint32_t i = 0; i < p->n_msgs; i++) {
        struct paxos_msg *m = &p->msgs[i];
        m->body.at = p->members[paxos_place(p, m->to)].text.at + (uintptr_t)m->body.at;
    }
    out->msgs = p->msgs;
    out->n_msgs = p->n_msgs;
    p->gave = true;
}

/* ---- receiving ---- */

static bool read_one(struct cursor *in, struct paxos_heard *m)
{
    uint64_t bucket;
    uint8_t kind;

    if (!get_u8(in, &kind) || kind == 0 || kind >= SAY_END) return false;
    if (!get_varint(in, &m->epoch) || !get_varint(in, &bucket)) return false;
    if (bucket >= PAXOS_BUCKETS) return false;
    m->kind = (enum paxos_kind)kind;
    m->bucket = (uint32_t)bucket;
    const uint8_t has = fields[kind];
    return (!(has & HAS_ROUND) || get_varint(in, &m->round)) &&
           (!(has & HAS_PROMISED) || get_varint(in, &m->promised)) &&
           (!(has & HAS_BALLOT) || ballot_get(in, &m->ballot)) &&
           (!(has & HAS_OTHER) || ballot_get(in, &m->deleted)) &&
           (!(has & HAS_FLAG) || get_u8(in, &m->agrees)) &&
           (!(has & HAS_BODY) || get_blob(in, &m->body));
}

static bool is_answer(enum paxos_kind kind)
{
    return kind == SAY_PROMISE || kind == SAY_REFUSED || kind == SAY_FETCHED ||
           kind == SAY_ACCEPTED || kind == SAY_BEHIND || kind == SAY_SEEN || kind == SAY_LEFT ||
           kind == SAY_QUEUED || kind == SAY_RIVALS;
}

bool paxos_dispatch(struct paxos *p, const struct paxos_heard *m)
{
    if (m->kind == SAY_SURVEY) return paxos_on_survey(p, m);
    if (m->kind == SAY_BALLOTS) return paxos_on_ballots(p, m);
    return is_answer(m->kind) ? paxos_hear(p, m) : paxos_answer(p, m);
}

bool paxos_receive(struct paxos *p, struct server_id from, struct bytes body, struct block *block,
                   struct instant now)
{
    struct cursor in = cursor_of(body);
    const uint32_t place = paxos_place(p, from);

    p->now = now;
    if (place < p->n_members) {
        p->members[place].silent = false;
        p->members[place].received_at = now;
    }
    while (cursor_remaining(&in) > 0) {
        struct paxos_heard m = {.from = place, .block = block};
        if (!read_one(&in, &m)) return false;
        /* Ignore messages from a server that is not a member. */
        if (place == p->n_members) continue;
        if (!paxos_dispatch(p, &m)) return false;
    }
    return true;
}
