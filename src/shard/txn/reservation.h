/* SPDX-License-Identifier: Apache-2.0 */
/* A reservation holds claims (transaction locks on keys) for a transaction that is not
 * prepared yet. Feature level 4.
 *
 * A PREPARE locks keys and votes in one step, so its commands must be final. But the
 * commands for one shard often depend on data in another, like the element that LMOVE
 * pushes. If the source shard is prepared first, two opposite moves deadlock. If the
 * shards are prepared in one global order, the source changes before it is locked.
 *
 * So a transaction that has met a conflict first reserves its keys, in the order of the
 * group ids, and reads the reserved keys. Then the transaction prepares all shards
 * (txn/reserve.h). Each shard hands the claims from the reservation to the PREPARED
 * record, ahead of all waiting requests.
 *
 * A reservation exists only in the leader's memory, and may end at any time. That is
 * safe, because a PREPARE checks its locks and its expected replies as usual. A
 * reservation ends with the PREPARE, with a RESOLVE of its id, with the leader's term, or
 * in shard_end_reservations(). */
#pragma once

#include "shard/txn/txn.h"

/* The part of a PREPARE request that concerns a reservation. */
struct reservation_request {
    /* The reservation's id. It is not the transaction's id, and each shard gets a different one. */
    struct txn_id id;
    /* The claims to reserve, each a u64 from txn_claim_for_key(). The shard then prepares
     * nothing, and votes TXN_VOTE_RESERVED. If empty, the request is an ordinary PREPARE by
     * the holder of the reservation. */
    struct bytes claims;
};

/* Returns whether a reservation should end. `used` is the time of its last request. */
typedef bool reservation_should_end_fn(const void *ctx, const struct txn_id *id,
                                       struct instant used);
/* Ends the reservations for which `ends` returns true. Returns whether the shard had any
 * reservation before the call. */
bool shard_end_reservations(struct shard *s, reservation_should_end_fn *ends, const void *ctx);
