/* SPDX-License-Identifier: Apache-2.0 */
/* txn - a shard's part in a transaction over several shards.
 *
 *     coordinator              each shard that takes part
 *     shard_prepare()  ──────► PREPARED: its effects are logged, and do nothing yet;
 *                              its keys are claimed
 *     shard_settle()   ──────► DONE: the effects, and the claims are gone; or the item is gone
 *                              with both
 *     shard_forget()   ──────► nothing is left
 *
 * The transaction is committed when each of its shards has PREPARED committed in its log, and nothing
 * else decides.  So a shard that hears no more of it asks the others: shard_tell().
 *
 * C1  a key that is written is neither read nor written by others, one that is read is not written, from
 *     PREPARED to DONE; so the effects fit the state that they come to
 * C2  who was told that a transaction is not known here prepares it no more: the id is marked for as
 *     long as the term lasts, and PREPARE names its term
 *
 * C3  who waits for claims is not passed by later ones that want the same keys
 *
 * Items    key u8 SYSTEM_TXN, u32 server, u64 incarnation, u64 number, u32 part; the parts' values in
 *          their order are
 *            u8 format 1, u8 state, u32 parts, u8 n, n * u32 group,
 *            PREPARED: u32 n, n * u64 claim, u32 n, n bytes of events (data/event.h), effects
 *          A claim is a key's hash with the lowest bit set if it is written.  Keys that share a hash
 *          wait for one another, which is no harm.
 * Limits   TXN_BYTES_MAX for each shard and transaction, TXN_OPEN_MAX items of a shard
 * Not for  sites of multi-master shards
 */
#pragma once

#include "shard/shard.h"

enum {
    TXN_GROUPS_MAX = 64,
    TXN_BYTES_MAX = 16 << 20,
    TXN_OPEN_MAX = 1 << 17,
};

struct txn_id { /* of one try */
    struct server_id server;
    struct incarnation incarnation; /* of the server that coordinates it */
    uint64_t number;
};

struct txn {
    struct txn_id id;
    uint32_t n_groups;
    struct group_id groups[TXN_GROUPS_MAX]; /* all that take part */
};

enum txn_state { TXN_NOTHING = 1, TXN_PREPARED, TXN_DONE, TXN_STATE_END };

enum txn_vote {
    TXN_YES = 1,
    TXN_KNOWN,   /* its request id is: the first one's replies, and nothing was done */
    TXN_CHANGED, /* a watched key has; nothing was done */
    TXN_LONG,    /* more than TXN_BYTES_MAX; likewise */
    TXN_REFUSED, /* by a FENCE; the error is all that is replied, and nothing was done */
    TXN_CLAIMED, /* other transactions have a key of it: said by who sends on, not by the shard */
    TXN_OTHER, /* a reply is not the one in q->expects: all replies, and nothing was done */
};

enum txn_end {
    TXN_ENDS = 0, /* one of its shards refused it, and always will */
    TXN_COMMITS,  /* all are prepared */
    TXN_LEFT,     /* its coordinator does not know, and says no more of it */
};

/* As shard_run() for an EXEC, but that the replies, of which each is whole, stand one after the
 * other, and nobody sees the effects yet.  q->claims is true. */
MUST_USE enum shard_refusal shard_prepare(struct shard *s, const struct shard_request *q,
                                          const struct txn *txn, struct reply *reply,
                                          struct shard_reply_condition *condition,
                                          enum txn_vote *vote);
/* Of what is not PREPARED here it does nothing. */
MUST_USE enum shard_refusal shard_settle(struct shard *s, const struct txn_id *id,
                                         enum txn_end end,
                                         struct shard_reply_condition *condition);
/* Tells what is true of it here once the gate is open.  `prepared`: it is so where the question comes from,
 * where NOTHING ends it. */
MUST_USE enum shard_refusal shard_tell(struct shard *s, const struct txn_id *id,
                                       bool prepared, enum txn_state *state,
                                       struct shard_reply_condition *condition);
/* Those of them that are DONE here, as one entry. */
MUST_USE enum shard_refusal shard_forget(struct shard *s, const struct txn_id *ids,
                                         uint32_t n);

/* ---- what is open here, on the newest state ---- */
struct txn_open {
    struct txn txn;
    enum txn_state state;    /* PREPARED or DONE */
    struct log_index change; /* the entry that made it so */
    struct instant since;    /* this server knows that */
    /* For whoever settles it: of which groups the answer is there, and when they were asked. */
    uint64_t heard;
    struct instant asked;
    bool left; /* TXN_LEFT, or its coordinator may take this shard's leader for lost */
    uint32_t n_claims;
    uint64_t claims[];
};
/* NULL: it is neither. */
struct txn_open *shard_open(const struct shard *s, const struct txn_id *id);
/* Each of them: *at is 0 at first; NULL at the end.  None may come or go in between. */
struct txn_open *shard_open_next(const struct shard *s, uint64_t *at);
uint32_t shard_n_open(const struct shard *s, uint32_t *prepared);
/* Whether no effects from before this entry are still to come. */
bool shard_settled(const struct shard *s, struct log_index upto);

static inline bool txn_id_equal(const struct txn_id *a, const struct txn_id *b)
{
    return a->number == b->number && a->incarnation.v == b->incarnation.v &&
           a->server.v == b->server.v;
}
