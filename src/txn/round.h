/* SPDX-License-Identifier: Apache-2.0 */
/* A "round" holds the requests of one attempt of a transaction, and the shards' votes. A
 * "participant" is one shard of the round. A round may outlive its transaction, because a late vote
 * still needs the decision. */
#pragma once

#include "txn/coordinator.h"

struct txn_participant {
    struct txn_round *round;
    struct group_id group;
    bool is_sent;
    struct request *request; /* The request in flight, or NULL. */
    struct term term;        /* The leader term that the PREPARE names. */
    enum error_code outcome;
    struct buf reply;
    struct shard_position position;
};

struct txn_round {
    struct task *task;
    struct txn_id id;
    uint32_t n; /* Number of shards. `participants` has them in the order of plan.parts. */
    enum forward_kind kind;
    /* The transaction no longer waits for this attempt. round_on_reply() frees this struct
     * after the last shard has replied. */
    bool is_detached;
    /* The decision to send to shards whose yes vote arrives after the transaction has
     * stopped waiting for this attempt (`is_detached`). If the value is TXN_COMMIT, nothing is
     * sent, because no decision is needed or it was already sent. */
    enum txn_decision decision;
    int64_t commit_ms; /* The latest prepare time of the votes so far, or 0. */
    uint32_t n_in_flight;
    /* The shard that is prepared first, so that the commands for the other shards can be
     * derived from its replies; 0 if none. */
    struct group_id first_group;
    /* The commands for the other shards have been derived again from the actual replies
     * of the shard `first_group`. */
    bool is_replanned;
    struct instant started_at;
    struct txn_participant participants[];
};

enum round_result {
    ROUND_PENDING = 0, /* Some shards have not replied yet. */
    ROUND_YES,
    ROUND_NO, /* A shard voted no or returned an error. */
    ROUND_UNCERTAIN,
};

/* Creates the state of one attempt (a round), with a new transaction id and one participant for
 * each shard of the plan. No request is sent yet. */
struct txn_round *round_new(struct server *s, const struct txn_plan *plan, enum forward_kind kind);
/* Frees a round that has no request in flight. */
void round_free(struct server *s, struct txn_round *c);
/* Records a shard's reply. This is the `on_done` callback of the round's requests. */
void round_on_reply(struct server *s, struct request *r, const struct forward_reply *reply,
                    enum error_code o);
/* Detaches an attempt (`c`) from its transaction and sends the decision `end` to the
 * shards. round_on_reply() handles later replies and frees `c`; the caller must not use `c`
 * again. */
void round_detach(struct server *s, struct txn_round *c, enum txn_decision end);
/* Returns the participant that gets the next request, or NULL if all requests were sent. The shard
 * c->first_group comes first, and the rest follow in group id order. */
const struct txn_participant *round_next_participant(const struct txn_round *c);
/* Returns the combined result of the shards' votes in one attempt. For ROUND_NO, sets
 * `refuser` to the entry of the refusing shard. A refusal takes precedence over an unknown
 * vote, because it guarantees that the transaction cannot commit (X2 in coordinator.h). */
enum round_result round_tally_votes(const struct txn_round *c,
                                    const struct txn_participant **refuser);
/* Returns whether the shard has voted yes. */
bool participant_voted_yes(const struct txn_participant *c);
/* Returns whether the shard had already executed this request id. */
bool participant_saw_duplicate(const struct txn_participant *c);
