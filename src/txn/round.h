/* SPDX-License-Identifier: Apache-2.0 */
/* A "round" holds the requests of one attempt of a transaction, and the shards' votes. A
 * "call" is the request to one shard. A round may outlive its transaction, because a late
 * vote still needs the decision. */
#pragma once

#include "txn/transact.h"

struct call {
    struct round *round;
    struct group_id group;
    bool sent;
    struct request *request; /* The request in flight, or NULL. */
    struct term term;        /* The leader term that the PREPARE names. */
    enum error_code outcome;
    struct buf reply;
    struct shard_position position;
};

struct round {
    struct task *task;
    struct txn_id id;
    uint32_t n; /* Number of shards. `of` has them in the order of plan.parts. */
    enum forward_kind kind;
    /* The transaction no longer waits for this attempt. round_call_done() frees this struct
     * after the last shard has replied. */
    bool is_detached;
    /* The decision to send to shards whose yes vote arrives after the transaction has
     * stopped waiting for this attempt (`is_detached`). If the value is TXN_COMMIT, nothing is
     * sent, because no decision is needed or it was already sent. */
    enum txn_decision end;
    uint32_t n_out;
    /* The shard that is prepared first, so that the commands for the other shards can be
     * derived from its replies; 0 if none. */
    struct group_id first;
    /* The commands for the other shards have been derived again from the actual replies
     * of the shard `first`. */
    bool fitted;
    struct instant begun;
    struct call of[];
};

enum verdict {
    VERDICT_OPEN = 0, /* Some shards have not replied yet. */
    VERDICT_YES,
    VERDICT_NO, /* A shard voted no or returned an error. */
    VERDICT_UNCERTAIN,
};

/* Returns a round with a new transaction id and an unsent call for each part of the plan. */
struct round *round_new(struct server *s, const struct plan *plan, enum forward_kind kind);
/* Frees a round that has no request in flight. */
void round_free(struct server *s, struct round *c);
/* Records a shard's reply. This is the `done` callback of the round's requests. */
void round_call_done(struct server *s, struct request *r, const struct forward_reply *reply,
                     enum error_code o);
/* Detaches an attempt (`c`) from its transaction and sends the decision `end` to the
 * shards. round_call_done() handles later replies and frees `c`; the caller must not use `c`
 * again. */
void round_leave(struct server *s, struct round *c, enum txn_decision end);
/* Returns the entry of c->of for the next shard to ask, or NULL if all were asked. The
 * shard c->first comes first, and the rest follow in group id order. */
const struct call *round_next_call(const struct round *c);
/* Returns the combined result of the shards' votes in one attempt. For VERDICT_NO, sets
 * `no` to the entry of the refusing shard. A refusal takes precedence over an unknown
 * vote, because it guarantees that the transaction cannot commit (X2 in transact.h). */
enum verdict round_verdict(const struct round *c, const struct call **no);
/* Returns whether the shard has voted yes. */
bool call_said_yes(const struct call *c);
/* Returns whether the shard had already executed this request id. */
bool call_said_known(const struct call *c);
