/* SPDX-License-Identifier: Apache-2.0 */
/* Evaluates the requests of cross-shard transactions. request_txn.h describes their
 * formats. */
#include "route/request/request_txn.h"

#include "base/text.h"
#include "route/route.h"
#include "shard/commit_clock.h"
#include "shard/txn/reservation.h"

void txn_encode(struct buf *out, const struct txn *txn)
{
    buf_put_u32(out, txn->id.server.v);
    buf_put_u64(out, txn->id.incarnation.v);
    buf_put_u64(out, txn->id.number);
    buf_put(out, txn->groups.at, txn->groups.len);
}

/* Decodes the output of txn_encode(). The result points into `in`. Returns false if `in` is
 * malformed. */
static bool txn_decode(struct bytes in, struct txn *out)
{
    struct cursor at = cursor_of(in);

    *out = (struct txn){0};
    if (!get_u32(&at, &out->id.server.v) || !get_u64(&at, &out->id.incarnation.v) ||
        !get_u64(&at, &out->id.number))
        return false;
    out->groups = (struct bytes){at.at, cursor_remaining(&at)};
    return out->groups.len % sizeof(uint32_t) == 0;
}

bool txn_time_decode(struct bytes in, int64_t *out_ms)
{
    if (in.len != sizeof(uint64_t) || load_u64le(in.at) > COMMIT_MS_MAX) return false;
    *out_ms = (int64_t)load_u64le(in.at);
    return true;
}

void prepare_header_encode(struct buf *out, const struct prepare_header *h)
{
    char wait[I64_TEXT_MAX];
    uint8_t fingerprint_and_time[2 * sizeof(uint64_t)];
    struct buf txn = buf_new(out->mem);

    txn_encode(&txn, &h->txn);
    store_u64le(fingerprint_and_time, h->fingerprint);
    store_u64le(fingerprint_and_time + sizeof(uint64_t), (uint64_t)h->time_ms);
    const struct bytes head[PREPARE_HEADER_ARGS] = {
        buf_bytes(&txn),
        {(const uint8_t *)wait, format_i64(wait, (int64_t)h->wait_ms)},
        {fingerprint_and_time, sizeof fingerprint_and_time},
        h->expects,
        h->origins,
        h->reservation,
    };
    forward_put_command(out, head, PREPARE_HEADER_ARGS - (h->reservation.len == 0));
    buf_free(&txn);
}

/* Decodes the reservation of key locks, which is the sixth argument of a PREPARE, into `out` and
 * returns `out`. Returns NULL if the argument is empty. */
static const struct reservation_request *reservation_decode(struct bytes in, struct txn_id id,
                                                            struct reservation_request *out)
{
    struct cursor at = cursor_of(in);

    if (!get_u64(&at, &id.number)) return NULL;
    *out = (struct reservation_request){id, {at.at, cursor_remaining(&at)}};
    return out;
}

/* Stores the vote in the first byte of the reply, and appends the prepare time if there is one. */
static void complete_vote(struct buf *reply, const struct shard *shard, const struct txn_id *id,
                          enum txn_vote vote)
{
    const int64_t time_ms = vote == TXN_VOTE_YES ? shard_txn_time_ms(shard, id) : 0;

    reply->at[0] = (uint8_t)(time_ms != 0 ? TXN_VOTE_YES_AT : vote);
    if (time_ms != 0) buf_put_u64(reply, (uint64_t)time_ms);
}

enum shard_refusal evaluate_txn_prepare(struct server *s, struct group_state *gs, struct request *r,
                                        struct pending_reply *a,
                                        struct shard_reply_condition *condition)
{
    const struct decoded_request *d = request_decode(r);
    const struct bytes *head = d->parameters;
    const bool reserves = d->n_parameters == PREPARE_HEADER_ARGS;
    struct txn txn;
    struct reservation_request reservation;
    int64_t wait_ms;
    enum txn_vote vote = TXN_VOTE_YES;

    if (d->n_parameters + !reserves != PREPARE_HEADER_ARGS || head[2].len != 2 * sizeof(uint64_t) ||
        (reserves && head[5].len % sizeof(uint64_t) != 0) || !txn_decode(head[0], &txn) ||
        !parse_i64(head[1], &wait_ms))
        return SHARD_NOT_LEADER;
    if (!request_keys_belong_to_group(s, r)) return SHARD_PREFIX_CLOSED;
    struct shard_request q = request_to_shard_request(s, r);
    struct reply reply = {&a->bytes, r->resp};
    q.txn_fingerprint = load_u64le(head[2].at);
    q.expected_replies = head[3];
    q.origins = head[4];
    if (reserves) q.reservation = reservation_decode(head[5], txn.id, &reservation);
    const int64_t now_ms = (int64_t)load_u64le(head[2].at + sizeof(uint64_t));
    if (now_ms > 0 && now_ms < q.now.ms) q.now.ms = now_ms;
    /* The shard stores the prepared changes until the transaction ends, so they must
     * be copies rather than references to the receive buffer. */
    q.borrowed_block = NULL;
    q.is_cross_shard = true;
    q.fetch = &r->fetch;
    q.outbox = &s->route->counting_outbox;
    q.skips_lock_queue = wait_ms <= 0;
    q.may_run_in_steps = true;
    buf_put_u8(&a->bytes, TXN_VOTE_YES);
    const enum shard_refusal refusal = shard_txn_prepare(gs->shard, &q, &txn, &reply, condition,
                                                         &vote);
    if (refusal == SHARD_ACCEPTED)
        complete_vote(&a->bytes, gs->shard, &txn.id, vote);
    else
        a->bytes.len = 0;
    /* Mark the group as active, so that the periodic check releases the reserved key locks if the
     * coordinator fails. */
    if (vote == TXN_VOTE_RESERVED) group_state_mark_active(s, gs);
    if (refusal != SHARD_KEYS_LOCKED) return refusal;
    /* The transaction's coordinator sets how long this PREPARE may wait for keys that
     * other transactions have locked. */
    if (wait_ms > 0 && !r->wait.hit_key_lock)
        r->deadline.ns = s->now.ns + (uint64_t)wait_ms * NS_PER_MS;
    const bool is_held = shard_is_held_for_backup(gs->shard);
    if (wait_ms > 0 && !is_held) return refusal;
    const bool reports_hold = s->meta.cluster.feature_level >= META_FEATURE_VOTE_HELD;
    buf_put_u8(&a->bytes, is_held && reports_hold ? TXN_VOTE_BACKUP_HOLD : TXN_VOTE_KEYS_LOCKED);
    return SHARD_ACCEPTED;
}

enum shard_refusal evaluate_txn_read(struct server *s, struct group_state *gs, struct request *r,
                                     struct pending_reply *a,
                                     struct shard_reply_condition *condition)
{
    if (!request_decode(r)->is_valid) return SHARD_NOT_LEADER;
    if (!request_keys_belong_to_group(s, r)) return SHARD_PREFIX_CLOSED;
    struct shard_request q = request_to_shard_request(s, r);
    struct reply reply = {&a->bytes, r->resp};
    q.is_exec = true;
    q.usage = NULL; /* The client's server has recorded the whole request. */
    q.fetch = &r->fetch;
    q.is_txn_read = q.may_run_in_steps = true;
    buf_put_u8(&a->bytes, TXN_VOTE_YES);
    const enum shard_refusal refusal = shard_run_request(gs->shard, &q, &reply, condition);
    if (refusal != SHARD_ACCEPTED) a->bytes.len = 0;
    return refusal;
}

enum shard_refusal evaluate_txn_resolve(struct group_state *gs, struct request *r,
                                        struct pending_reply *a,
                                        struct shard_reply_condition *condition)
{
    const struct decoded_request *d = request_decode(r);
    const struct bytes *args = d->parameters;
    struct txn txn;
    int64_t end, commit_ms = 0;

    if (d->n_parameters != 2 && !(d->n_parameters == 3 && txn_time_decode(args[2], &commit_ms)))
        return SHARD_NOT_LEADER;
    if (!txn_decode(args[0], &txn)) return SHARD_NOT_LEADER;
    if (!parse_i64(args[1], &end) || end < TXN_ABORT || end > TXN_IN_DOUBT) return SHARD_NOT_LEADER;
    const enum shard_refusal refusal = shard_txn_resolve(gs->shard, &txn.id, (enum txn_decision)end,
                                                         commit_ms, r->serial, condition);
    if (refusal == SHARD_ACCEPTED) buf_put_u8(&a->bytes, 1);
    return refusal;
}

static void merge_reply_conditions(struct shard_reply_condition *merged,
                                   const struct shard_reply_condition *single)
{
    const struct shard_reply_condition before = *merged;

    *merged = *single;
    if (merged->index.v < before.index.v) merged->index = before.index;
    if (merged->reply_index.v < before.reply_index.v) merged->reply_index = before.reply_index;
    if (merged->round < before.round) merged->round = before.round;
}

enum shard_refusal evaluate_txn_status(struct server *s, struct group_state *gs, struct request *r,
                                       struct pending_reply *a,
                                       struct shard_reply_condition *condition)
{
    const struct bytes *queries = request_decode(r)->parameters;
    const uint32_t n = request_decode(r)->n_parameters;
    enum shard_refusal refusal = n > 0 ? SHARD_ACCEPTED : SHARD_NOT_LEADER;
    struct buf times = buf_new(s->mem);

    for (uint32_t i = 0; refusal == SHARD_ACCEPTED && i < n; i++) {
        struct txn txn;
        struct shard_reply_condition single;
        enum txn_state state = TXN_NO_RECORD;
        const struct bytes id = {queries[i].at, TXN_ID_BYTES};
        if (queries[i].len != TXN_QUERY_BYTES || !txn_decode(id, &txn)) {
            refusal = SHARD_NOT_LEADER;
            break;
        }
        const bool prepared = queries[i].at[TXN_ID_BYTES] != 0;
        refusal = shard_txn_query_state(gs->shard, &txn.id, prepared, &state, &single);
        if (refusal != SHARD_ACCEPTED) break;
        merge_reply_conditions(condition, &single);
        buf_put_u8(&a->bytes, (uint8_t)state);
        buf_put_u64(&times, (uint64_t)shard_txn_time_ms(gs->shard, &txn.id));
    }
    if (shard_has_commit_times(gs->shard)) buf_put(&a->bytes, times.at, times.len);
    buf_free(&times);
    if (refusal != SHARD_ACCEPTED) a->bytes.len = 0;
    return refusal;
}
