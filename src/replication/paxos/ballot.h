/* SPDX-License-Identifier: Apache-2.0 */
/* Ballots, which order the successive states of one hash slot in MODE paxos.
 *
 * A ballot is a pair (round, number). The round is the proposal number of classic Paxos. A round
 * contains the proposer's server id, so no two servers use the same round. A proposer runs Phase 1
 * once for its round and then numbers its writes in that round from 1. No ballot is used twice (P1
 * in paxos_state.h), so two servers with the same ballot for a hash slot have the same data in that
 * slot. */
#pragma once

#include "base/buf.h"
#include "base/ids.h"

enum { ROUND_SERVER_BITS = 24 };

struct ballot {
    /* A counter in the high bits and the proposer's server id in the low
     * ROUND_SERVER_BITS. 0 means that the hash slot was never written. */
    uint64_t round;
    uint64_t number; /* The sequence number of the write within the round, from 1. */
};

/* Returns -1, 0 or 1 if `a` is lower than, equal to or higher than `b`. */
static inline int ballot_compare(struct ballot a, struct ballot b)
{
    if (a.round != b.round) return a.round < b.round ? -1 : 1;
    return a.number < b.number ? -1 : a.number > b.number;
}

static inline bool ballot_equal(struct ballot a, struct ballot b)
{
    return a.round == b.round && a.number == b.number;
}

/* Returns whether `later` is `earlier` or a later write of the same round. */
static inline bool ballot_includes(struct ballot later, struct ballot earlier)
{
    return later.round == earlier.round && later.number >= earlier.number;
}

/* Returns the id of the server that proposed `round`. */
static inline struct server_id round_proposer(uint64_t round)
{
    return (struct server_id){(uint32_t)round & ((1u << ROUND_SERVER_BITS) - 1)};
}

/* Returns the proposal number (round) of server `self` whose counter is one higher than
 * the counter in `round`, or 0 if the counter would overflow. */
static inline uint64_t round_after(uint64_t round, struct server_id self)
{
    const uint64_t counter = (round >> ROUND_SERVER_BITS) + 1;

    check(self.v >> ROUND_SERVER_BITS == 0);
    return counter >> (64 - ROUND_SERVER_BITS) != 0 ? 0 : counter << ROUND_SERVER_BITS | self.v;
}

/* Appends a ballot as two varints: round, then number. */
static inline void ballot_put(struct buf *out, struct ballot b)
{
    buf_put_varint(out, b.round);
    buf_put_varint(out, b.number);
}

/* Reads a ballot written by ballot_put(). Returns false if the input is malformed. */
static inline MUST_USE bool ballot_get(struct cursor *in, struct ballot *out)
{
    return get_varint(in, &out->round) && get_varint(in, &out->number);
}
