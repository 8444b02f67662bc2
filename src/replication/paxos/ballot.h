/* SPDX-License-Identifier: Apache-2.0 */
/* ballot - the order in which the states of a bucket follow each other.
 *
 * A server takes a bucket with a round that is its own, and numbers what it writes in it.  Equal ballots
 * are equal states: nobody gives one twice (P1 in paxos_state.h). */
#pragma once

#include "base/buf.h"
#include "base/ids.h"

enum { ROUND_SERVER_BITS = 24 };

struct ballot {
    uint64_t round;  /* a counter, and in the low bits the server; 0: nothing yet */
    uint64_t number; /* of the write in that round, from 1 */
};

static inline int ballot_compare(struct ballot a, struct ballot b)
{
    if (a.round != b.round) return a.round < b.round ? -1 : 1;
    return a.number < b.number ? -1 : a.number > b.number;
}

static inline bool ballot_is(struct ballot a, struct ballot b)
{
    return a.round == b.round && a.number == b.number;
}

static inline struct server_id round_server(uint64_t round)
{
    return (struct server_id){(uint32_t)round & ((1u << ROUND_SERVER_BITS) - 1)};
}

/* The first round of a server behind another one.  0: there is none left. */
static inline uint64_t round_after(uint64_t round, struct server_id self)
{
    const uint64_t counter = (round >> ROUND_SERVER_BITS) + 1;

    check(self.v >> ROUND_SERVER_BITS == 0);
    return counter >> (64 - ROUND_SERVER_BITS) != 0
               ? 0
               : counter << ROUND_SERVER_BITS | self.v;
}

static inline void ballot_put(struct buf *out, struct ballot b)
{
    buf_put_varint(out, b.round);
    buf_put_varint(out, b.number);
}

static inline MUST_USE bool ballot_get(struct cursor *in, struct ballot *out)
{
    return get_varint(in, &out->round) && get_varint(in, &out->number);
}
