/* SPDX-License-Identifier: Apache-2.0 */
/* consumer - a trade (workload.h): clients that add to one stream, and share its entries in two groups.
 *
 *   G1  the stream has each entry whose XADD was answered, under that id, none twice and none that was refused;
 *       an XADD that begins after another's answer gets a greater id
 *   G2  a group delivers an entry as new once at most, and none before an earlier one
 *   G3  an entry is pending from its delivery until an XACK removes it, and in the end all are delivered.  Only
 *       a read whose outcome is open may deliver what nobody hears of, and at most COUNT entries
 *   G4  an entry whose XACK was answered is never pending again
 *   G5  owner and count of deliveries are those that reads and claims can have left
 *   G6  in the calm, no reader sleeps beside an entry that its group has not delivered
 *   G7  an entry that a read with NOACK has delivered is never pending
 *   G8  an entry whose XDEL was answered is not read or claimed any more.  From its XDEL on, G1 to G3 allow that
 *       it is missing
 *
 * streams.c asks, keeps the history and minds G6.  streams_check.c holds the history against the stream as
 * it is read last.  The history is private to the two. */
#pragma once

#include <inttypes.h>

#include "sim/workloads/workload.h"

enum { GROUPS = 2, ENTRIES_AT_ONCE = 3 /* each COUNT of a read or a claim */ };
#define NEVER_NS UINT64_MAX

enum { SEQUENCE_BITS = 16 };
#define ID_FORMAT "%" PRIu64 "-%" PRIu64
#define ID_PARTS(id) (id) >> SEQUENCE_BITS, (id) % (1 << SEQUENCE_BITS)

enum errand_kind {
    ERRAND_CREATE = 1,
    ERRAND_ADD,
    ERRAND_READ,
    ERRAND_WAIT, /* a read with BLOCK, whose null proves nothing */
    ERRAND_CLAIM,
    ERRAND_ACK,
    ERRAND_DELETE,
    ERRAND_PENDING,
    ERRAND_RANGE,
};

/* An entry as a request or its reply names it. */
struct mention {
    uint64_t id;        /* both parts in one number, in their order */
    int64_t added_by;   /* the number of an errand, which is the entry's field; or -1 */
    int64_t owner;      /* of XPENDING */
    int64_t deliveries; /* likewise */
};

struct errand { /* a request */
    enum errand_kind kind;
    enum fate fate;
    uint32_t group;
    uint32_t consumer; /* its name, which is never used behind an open outcome */
    uint64_t asked_ns;
    uint64_t told_ns;  /* NEVER_NS unless it is done */
    uint32_t first, n; /* its mentions */
    bool noack;        /* a read with NOACK */
    bool removed;      /* XACK has answered 1 */
};

static inline bool errand_reads(const struct errand *e)
{
    return e->kind == ERRAND_READ || e->kind == ERRAND_WAIT;
}

struct history {
    struct buf errands, mentions;
};

/* The last errand is the XRANGE. */
void streams_check(struct world *w, const struct history *h);
