/* SPDX-License-Identifier: Apache-2.0 */
/* Encoding and dispatch of the Paxos messages. The messages of one event loop iteration to one
 * member are concatenated into a batch.
 *
 * A round is a Paxos proposal number. A ballot is a round plus the number of a write in that round
 * (ballot.h). A key's version is the ballot of the write that last changed the key. A ticket id
 * identifies a pending read. Each message starts with u8 kind, varint member list version (epoch),
 * varint hash slot, and continues as follows:
 *
 *   PREPARE       Phase 1a: varint round
 *   PROMISE       Phase 1b: varint round, accepted ballot
 *   REFUSED       rejects a request: varint requested round, varint promised round
 *   FETCH         requests a slot's state: varint round, ballot, blob of the sender's
 *                 keys and their versions
 *   FETCHED       replies to FETCH: varint round, ballot, ballot of the last deletion,
 *                 blob state
 *   ACCEPT        Phase 2a: blob payload of the log entry
 *   ACCEPTED      Phase 2b: ballot
 *   BEHIND        reports that an ACCEPT or FILL could not be applied: its ballot, blob
 *                 of the sender's keys and their versions
 *   FILL          replies to BEHIND with the full state: ballot, ballot of the last
 *                 deletion, blob state
 *   READ          requests confirmation of a read: varint ticket id, varint round, blob
 *                 of the keys that were read and their versions
 *   READ_REPLY    varint ticket id, u8 (1 if the versions match)
 *   TURN_REQUEST  requests a turn as the slot's owner (round_robin.c): no fields
 *   HOLDER        replies to TURN_REQUEST: varint id of the server whose turn it is
 *   QUEUED        replies to TURN_REQUEST that the sender will pass the slot on later:
 *                 no fields
 *   RIVALS        replies to PREPARE before the PROMISE: varint round, accepted ballot,
 *                 blob of the varint ids of the servers that may have pending writes
 *   SURVEY        requests the ballots of a range of slots, starting at the slot in the
 *                 header: varint ticket id, varint last slot
 *   BALLOTS       replies to SURVEY: varint ticket id, varint last slot, u8 (1 if the
 *                 request's epoch is on disk), blob. For each slot with a promise,
 *                 the blob has: varint slot, accepted ballot, last ballot accepted in
 *                 an earlier round.
 *
 * From feature level 5, these messages serve the change feed (witness.h). Their hash slot is 0, and
 * each has a varint comparison id first:
 *
 *   LIST_CHANGES  u8 (1 if the reader has witnesses), blob: varint log id, varint log index
 *   CHANGES       u8 (1 if the log id and index are valid), blob: varint log id, varint durable
 *                 index, and for each slot that has changed since the requested index, or for all
 *                 slots: varint slot, durable ballot
 *   LIST_HISTORY  blob of varint slots
 *   HISTORY       blob. For each requested slot that has a state: varint slot, accepted ballot,
 *                 last ballot accepted in an earlier round, last ballot received as a copy. */
#include "replication/paxos/paxos_state.h"

enum {
    HAS_ROUND = 1,
    HAS_BALLOT = 2,
    HAS_DELETED = 4, /* The message has the ballot of the last write that deleted a key. */
    HAS_BODY = 8,
    HAS_FLAG = 16,
    HAS_PROMISED = 32,
};

static const uint8_t message_fields[PAXOS_MSG_END] = {
    [PAXOS_MSG_PREPARE] = HAS_ROUND,
    [PAXOS_MSG_PROMISE] = HAS_ROUND | HAS_BALLOT,
    [PAXOS_MSG_REFUSED] = HAS_ROUND | HAS_PROMISED,
    [PAXOS_MSG_FETCH] = HAS_ROUND | HAS_BALLOT | HAS_BODY,
    [PAXOS_MSG_FETCHED] = HAS_ROUND | HAS_BALLOT | HAS_DELETED | HAS_BODY,
    [PAXOS_MSG_ACCEPT] = HAS_BODY,
    [PAXOS_MSG_ACCEPTED] = HAS_BALLOT,
    [PAXOS_MSG_BEHIND] = HAS_BALLOT | HAS_BODY,
    [PAXOS_MSG_FILL] = HAS_BALLOT | HAS_DELETED | HAS_BODY,
    [PAXOS_MSG_READ] = HAS_ROUND | HAS_PROMISED | HAS_BODY,
    [PAXOS_MSG_READ_REPLY] = HAS_ROUND | HAS_FLAG,
    [PAXOS_MSG_TURN_REQUEST] = 0,
    [PAXOS_MSG_HOLDER] = HAS_ROUND,
    [PAXOS_MSG_SURVEY] = HAS_ROUND | HAS_PROMISED,
    [PAXOS_MSG_BALLOTS] = HAS_ROUND | HAS_PROMISED | HAS_FLAG | HAS_BODY,
    [PAXOS_MSG_QUEUED] = 0,
    [PAXOS_MSG_RIVALS] = HAS_ROUND | HAS_BALLOT | HAS_BODY,
    [PAXOS_MSG_LIST_CHANGES] = HAS_ROUND | HAS_FLAG | HAS_BODY,
    [PAXOS_MSG_CHANGES] = HAS_ROUND | HAS_FLAG | HAS_BODY,
    [PAXOS_MSG_LIST_HISTORY] = HAS_ROUND | HAS_BODY,
    [PAXOS_MSG_HISTORY] = HAS_ROUND | HAS_BODY,
};

/* ---- stamps ---- */

void paxos_stamp_encode(struct buf *out, const struct paxos_stamp *s)
{
    buf_put_u8(out, (uint8_t)s->kind);
    buf_put_varint(out, s->epoch);
    buf_put_varint(out, s->slot);
    ballot_put(out, s->ballot);
    if (s->kind == PAXOS_WRITE) ballot_put(out, s->base);
    if (s->kind == PAXOS_STATE) ballot_put(out, s->deleted);
}

bool paxos_stamp_decode(struct bytes meta, struct paxos_stamp *out)
{
    struct cursor in = cursor_of(meta);
    uint64_t slot;
    uint8_t kind;

    *out = (struct paxos_stamp){0};
    if (!get_u8(&in, &kind) || kind == 0 || kind >= PAXOS_ENTRY_END) return false;
    if (!get_varint(&in, &out->epoch) || !get_varint(&in, &slot)) return false;
    if (slot >= PAXOS_SLOTS || !ballot_get(&in, &out->ballot)) return false;
    out->kind = (enum paxos_entry_kind)kind;
    out->slot = (uint32_t)slot;
    if (kind == PAXOS_WRITE && !ballot_get(&in, &out->base)) return false;
    if (kind == PAXOS_STATE && !ballot_get(&in, &out->deleted)) return false;
    return cursor_remaining(&in) == 0;
}

/* ---- sending ---- */

void paxos_clear_messages(struct paxos *p)
{
    for (uint32_t i = 0; i < p->n_msgs; i++)
        external_section_release(&p->msgs[i].external);
    for (uint32_t i = 0; i < p->n_members; i++)
        p->members[i].msg_buf.len = p->members[i].batched_bytes = 0;
    p->n_msgs = 0;
    p->msgs_returned = false;
}

static struct buf *member_buffer(struct paxos *p, uint32_t to)
{
    if (p->msgs_returned) paxos_clear_messages(p);
    return &p->members[to].msg_buf;
}

static void encode_message(struct paxos *p, uint32_t to, const struct paxos_message *m)
{
    struct buf *out = member_buffer(p, to);
    const uint8_t has = message_fields[m->kind];

    buf_put_u8(out, (uint8_t)m->kind);
    buf_put_varint(out, p->epoch);
    buf_put_varint(out, m->slot);
    if (has & HAS_ROUND) buf_put_varint(out, m->round);
    if (has & HAS_PROMISED) buf_put_varint(out, m->promised);
    if (has & HAS_BALLOT) ballot_put(out, m->ballot);
    if (has & HAS_DELETED) ballot_put(out, m->deleted);
    if (has & HAS_FLAG) buf_put_u8(out, m->agrees);
    if (has & HAS_BODY) buf_put_blob(out, m->body);
}

void paxos_send(struct paxos *p, uint32_t to, const struct paxos_message *m)
{
    if (to < p->n_members && p->members[to].is_connected) encode_message(p, to, m);
}

static void finish_batch(struct paxos *p, uint32_t to, struct external_section external)
{
    struct paxos_member *m = &p->members[to];

    MEM_RESERVE_ELEMENT(p->mem, p->msgs, p->n_msgs, p->msgs_cap, 8);
    external.insert_offset = m->msg_buf.len - m->batched_bytes;
    /* The buffer may still be reallocated, so store an offset for now. paxos_collect_messages()
     * turns the offset into a pointer. */
    p->msgs[p->n_msgs++] = (struct paxos_batch){
        .to = m->id,
        .body = {(const uint8_t *)(uintptr_t)m->batched_bytes, m->msg_buf.len - m->batched_bytes},
        .external = external,
    };
    m->batched_bytes = m->msg_buf.len;
}

/* Queues an ACCEPT message that carries the log entry `payload`. A large payload is sent
 * by reference instead of being copied. The transport can attach such a payload only at
 * the end of a batch of messages, so the current batch ends with this message. */
void paxos_send_accept(struct paxos *p, uint32_t to, uint32_t slot, struct bytes payload,
                       struct block *block)
{
    struct paxos_message m = {.kind = PAXOS_MSG_ACCEPT, .slot = slot, .body = payload};

    if (!p->members[to].is_connected) return;
    if (block == NULL || payload.len < BLOCK_BYTES_MIN) {
        encode_message(p, to, &m);
        return;
    }
    struct buf *out = member_buffer(p, to);
    buf_put_u8(out, PAXOS_MSG_ACCEPT);
    buf_put_varint(out, p->epoch);
    buf_put_varint(out, slot);
    buf_put_varint(out, payload.len);
    finish_batch(p, to,
                 (struct external_section){.block = block_ref(block),
                                           .block_offset = (uint64_t)(payload.at - block->bytes.at),
                                           .len = payload.len});
}

void paxos_reply_when_durable(struct paxos *p, const struct paxos_pending_reply *h)
{
    MEM_RESERVE_ELEMENT(p->mem, p->pending_replies, p->n_pending_replies, p->pending_replies_cap,
                        16);
    p->pending_replies[p->n_pending_replies++] = *h;
}

/* Sends the replies that were waiting for log entries which have now become durable. An
 * acceptor must not report a promise or a write before that state is on disk (P5 in
 * paxos_state.h). */
static void send_durable_replies(struct paxos *p)
{
    uint32_t n_remaining = 0;

    for (uint32_t i = 0; i < p->n_pending_replies; i++) {
        const struct paxos_pending_reply *h = &p->pending_replies[i];
        if (h->after.v > p->durable.v && !IS_MUTANT(p->config.mutant, paxos_disk_first))
            p->pending_replies[n_remaining++] = *h;
        else if (h->reply.kind == PAXOS_MSG_BALLOTS)
            paxos_send_ballots(p, paxos_member_index(p, h->to), h->reply);
        else
            paxos_send(p, paxos_member_index(p, h->to), &h->reply);
    }
    p->n_pending_replies = n_remaining;
}

void paxos_collect_messages(struct paxos *p, struct paxos_out *out)
{
    if (p->msgs_returned) paxos_clear_messages(p);
    send_durable_replies(p);
    for (uint32_t i = 0; i < p->n_members; i++)
        if (p->members[i].msg_buf.len > p->members[i].batched_bytes)
            finish_batch(p, i, (struct external_section){0});
    for (uint32_t i = 0; i < p->n_msgs; i++) {
        struct paxos_batch *m = &p->msgs[i];
        m->body.at = p->members[paxos_member_index(p, m->to)].msg_buf.at + (uintptr_t)m->body.at;
    }
    out->msgs = p->msgs;
    out->n_msgs = p->n_msgs;
    p->msgs_returned = true;
}

/* ---- receiving ---- */

static bool decode_message(struct cursor *in, struct paxos_message *m)
{
    uint64_t slot;
    uint8_t kind;

    if (!get_u8(in, &kind) || kind == 0 || kind >= PAXOS_MSG_END) return false;
    if (!get_varint(in, &m->epoch) || !get_varint(in, &slot)) return false;
    if (slot >= PAXOS_SLOTS) return false;
    m->kind = (enum paxos_msg_kind)kind;
    m->slot = (uint32_t)slot;
    const uint8_t has = message_fields[kind];
    return (!(has & HAS_ROUND) || get_varint(in, &m->round)) &&
           (!(has & HAS_PROMISED) || get_varint(in, &m->promised)) &&
           (!(has & HAS_BALLOT) || ballot_get(in, &m->ballot)) &&
           (!(has & HAS_DELETED) || ballot_get(in, &m->deleted)) &&
           (!(has & HAS_FLAG) || get_u8(in, &m->agrees)) &&
           (!(has & HAS_BODY) || get_blob(in, &m->body));
}

static bool is_reply(enum paxos_msg_kind kind)
{
    return kind == PAXOS_MSG_PROMISE || kind == PAXOS_MSG_REFUSED || kind == PAXOS_MSG_FETCHED ||
           kind == PAXOS_MSG_ACCEPTED || kind == PAXOS_MSG_BEHIND || kind == PAXOS_MSG_READ_REPLY ||
           kind == PAXOS_MSG_HOLDER || kind == PAXOS_MSG_QUEUED || kind == PAXOS_MSG_RIVALS;
}

static bool is_stopped_by_fence(const struct paxos *p, const struct paxos_message *m)
{
    if (p->fence.epoch == 0 || m->epoch > p->fence.epoch || m->kind >= PAXOS_MSG_LIST_CHANGES)
        return false;
    if (is_reply(m->kind) || m->kind == PAXOS_MSG_BALLOTS)
        return (p->fenced_members & member_bit(m->from)) == 0;
    return p->members[m->from].id.v != p->fence.proposer.v;
}

bool paxos_dispatch(struct paxos *p, const struct paxos_message *m)
{
    if (UNLIKELY(is_stopped_by_fence(p, m))) return true;
    if (m->kind == PAXOS_MSG_SURVEY) return paxos_on_survey(p, m);
    if (m->kind == PAXOS_MSG_BALLOTS) return paxos_on_ballots(p, m);
    if (m->kind == PAXOS_MSG_LIST_CHANGES) return paxos_on_list_changes(p, m);
    if (m->kind == PAXOS_MSG_CHANGES) return paxos_on_changes(p, m);
    if (m->kind == PAXOS_MSG_LIST_HISTORY) return paxos_on_list_history(p, m);
    if (m->kind == PAXOS_MSG_HISTORY) return paxos_on_history(p, m);
    if (UNLIKELY(p->disk_queue.first != NULL) && paxos_try_await_slot(p, m)) return true;
    return is_reply(m->kind) ? paxos_handle_reply(p, m) : paxos_handle_request(p, m);
}

bool paxos_receive(struct paxos *p, struct server_id from, struct bytes body, struct block *block,
                   struct instant now)
{
    struct cursor in = cursor_of(body);
    const uint32_t sender = paxos_member_index(p, from);

    p->now = now;
    if (sender < p->n_members) {
        p->members[sender].is_unresponsive = false;
        p->members[sender].received_at = now;
    }
    while (cursor_remaining(&in) > 0) {
        struct paxos_message m = {.from = sender, .block = block};
        if (!decode_message(&in, &m)) return false;
        /* Ignore messages from a server that is not a member. */
        if (sender == p->n_members) continue;
        if (!paxos_dispatch(p, &m)) return false;
    }
    return true;
}
