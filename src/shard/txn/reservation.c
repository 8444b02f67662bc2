/* SPDX-License-Identifier: Apache-2.0 */
/* Grants and ends reservations. See reservation.h. */
#include "shard/txn/reservation.h"

#include "shard/txn/claims.h"
#include "shard/txn/hooks.h"

struct reservation {
    struct txn_id id;
    struct instant last_used_at;
    struct buf claims;
};

static struct reservation *find_reservation(const struct shard *s, const struct txn_id *id)
{
    if (s->txns == NULL || s->txns->reservations.count == 0) return NULL;
    return hmap_find(&s->txns->reservations, txn_id_hash(id));
}

struct reservation *reservation_of_request(const struct shard *s, const struct shard_request *q)
{
    return q->reservation == NULL ? NULL : find_reservation(s, &q->reservation->id);
}

void reservation_suspend(struct shard *s, const struct reservation *r)
{
    claims_unlock_keys(s, buf_bytes(&r->claims));
}

void reservation_resume(struct shard *s, struct reservation *r)
{
    claims_lock_keys(s, buf_bytes(&r->claims));
    r->last_used_at = s->now;
}

/* Evaluates the commands of `q` and rolls them back. Appends their replies, or nothing if
 * the commands fail as a whole; the PREPARE will report that failure.
 *
 * The replies only guide the coordinator's plan, so they need no reply condition. The
 * exception is a request with a request id. A deposed leader may miss the first execution
 * of that request, and its replies could lead to a plan that never checks the id. */
static void dry_run_commands(struct shard *s, const struct shard_request *q, struct reply *reply,
                             struct shard_reply_condition *condition)
{
    /* An expectation that can never be met: an empty reply from command 0. The mismatch makes the
     * evaluation roll back the commands and return their replies. */
    static const uint8_t never[sizeof(uint32_t) + 1] = {0};
    const size_t before = reply->out->len;
    struct shard_request trial = *q;

    trial.expected_replies = (struct bytes){never, sizeof never};
    const enum txn_vote vote = s->ops->vote_on_txn(s, &trial, reply, NULL);
    check(vote != TXN_VOTE_YES);
    if (vote != TXN_VOTE_REPLY_DIFFERS && vote != TXN_VOTE_DUPLICATE) reply->out->len = before;
    s->ops->end_entry(s, q->request_id.len > 0 ? READ_LINEARIZABLE : READ_ANY, condition);
    if (q->request_id.len == 0) *condition = (struct shard_reply_condition){0};
}

void reservation_grant(struct shard *s, const struct shard_request *q, struct reply *reply,
                       struct shard_reply_condition *condition)
{
    *condition = (struct shard_reply_condition){0};
    if (q->n_commands > 0) dry_run_commands(s, q, reply, condition);
    if (reservation_of_request(s, q) != NULL) return;

    struct reservation *r = mem_alloc(s->config.mem, sizeof *r);
    *r = (struct reservation){.id = q->reservation->id, .claims = buf_new(s->config.mem)};
    claims_collect(s, q, &r->claims, false);
    claims_init(s);
    hmap_put(&s->txns->reservations, txn_id_hash(&r->id), r);
    reservation_resume(s, r);
}

static void reservation_free(struct shard *s, struct reservation *r)
{
    buf_free(&r->claims);
    mem_free(s->config.mem, r, sizeof *r);
}

void reservation_release(struct shard *s, const struct txn_id *id)
{
    struct reservation *r = find_reservation(s, id);

    if (r == NULL) return;
    hmap_remove(&s->txns->reservations, txn_id_hash(id));
    reservation_suspend(s, r);
    claims_wake_waiters(s, buf_bytes(&r->claims));
    reservation_free(s, r);
}

void reservations_free(struct shard *s)
{
    uint64_t at = 0;

    for (struct reservation *r; (r = hmap_next_value(&s->txns->reservations, &at)) != NULL;) {
        reservation_suspend(s, r);
        reservation_free(s, r);
    }
    hmap_free(&s->txns->reservations);
}

bool shard_end_reservations(struct shard *s, reservation_should_end_fn *ends, const void *ctx)
{
    struct buf ended = buf_new(s->config.mem);
    uint64_t at = 0;

    if (s->txns == NULL || s->txns->reservations.count == 0) return false;
    for (const struct reservation *r; (r = hmap_next_value(&s->txns->reservations, &at)) != NULL;)
        if (ends(ctx, &r->id, r->last_used_at)) buf_put(&ended, &r->id, sizeof r->id);
    const struct txn_id *ids = (const void *)ended.at;
    for (size_t i = 0; i < ended.len / sizeof *ids; i++)
        reservation_release(s, &ids[i]);
    buf_free(&ended);
    return true;
}
