/* SPDX-License-Identifier: Apache-2.0 */
/* The coordinator of cross-shard transactions, which runs on the client's server. The
 * coordinator executes a plan (plan.h) by two-phase commit. A "claim" is a transaction's
 * lock on a key (shard/txn/txn.h).
 *
 * Each shard votes once per attempt, in reply to PREPARE. If all vote yes, the
 * transaction is committed, and the client's reply is sent together with the decision. If
 * any votes no, the attempt is aborted. The first attempt asks all shards concurrently
 * and does not wait for claims. A "conflict" is a locked key, or a reply that differs from the
 * reply that the plan expects. After a conflict, the transaction reserves all its keys before it
 * prepares (reserve.h), so the next attempt succeeds. The first attempt also works that way if this
 * server already has transactions waiting for one of the shards.
 *
 * Below feature level 4 there are no reservations. Later attempts then prepare the shards one at a
 * time in group id order, and wait for claims; the fixed order prevents deadlocks.
 *
 * A reply may differ in every attempt, such as the head of a busy queue below level 4, or the
 * result of SPOP. That shard is then prepared first and may return any reply. That shard's claims
 * keep the value stable while the other parts are planned again. This breaks the group id order, so
 * the attempt waits only briefly in shards with lower ids.
 *
 * A read-only transaction normally claims nothing. Each leader returns the values and how
 * long they have been unchanged. If that is longer than the whole read took, all values
 * existed together when the read began. Otherwise the keys are read again. If they are
 * still unchanged, all values existed together between the two reads.
 *
 *  X1  A PREPARE is sent only once, and names a leader term that was known before the
 *      attempt's first PREPARE was sent.
 *  X2  A shard is told to abort only if another shard has refused or is never asked. A
 *      shard that does not reply may have voted yes. In that case the client gets
 *      UNCERTAIN, and the shards are told to resolve the outcome among themselves. */
#pragma once

#include "txn/plan.h"

/* Returns whether the settings and all servers allow transactions over several shards. */
bool txn_cross_shard_is_allowed(const struct server *s);
/* Runs the plan and replies to the client once the outcome is known. Takes ownership of
 * `plan`. */
void txn_coordinate(struct server *s, struct client_ctx *c, struct txn_plan *plan);
/* Runs a rerouted request whose keys are now in several shards (route/request/reroute.h). */
start_transaction_fn txn_coordinate_rerouted;
/* Writes the text of the error `o` from txn_plan_divide() to `out`, and returns `out`. */
const char *txn_error_text(const struct txn_plan *p, enum error_code o, char out[ERROR_FORMAT_MAX]);
/* Resolves the in-doubt transactions of a shard that this server leads, and removes
 * finished ones (in_doubt.c). Call this periodically. */
void txn_resolve_in_doubt(struct server *s, struct group_state *gs);

/* Statistics on prepared transactions in the shards that this server leads. */
struct in_doubt_stats {
    uint32_t n_prepared; /* Prepared transactions, which hold locks on keys. */
    /* Number of prepared transactions that have awaited their outcome for a second or
     * more. */
    uint32_t n_late;
    uint32_t n_groups;
    /* Up to 8 other participating shards that have not yet replied about a transaction counted in
     * `n_late`. */
    struct group_id groups[8];
};
/* Adds the prepared transactions of one group to the statistics `d`. */
void txn_add_in_doubt_stats(const struct server *s, const struct group_state *gs,
                            struct in_doubt_stats *d);

/* ---- internal to src/txn ---- */
/* Sends a transaction's outcome to a shard. `commit_ms` is the commit time, or 0. */
void txn_send_decision(struct server *s, struct group_id group, const struct txn_id *id,
                       enum txn_decision end, int64_t commit_ms);
