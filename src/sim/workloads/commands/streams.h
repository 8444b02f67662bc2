/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) whose clients add entries to one stream and read them in two consumer
 * groups.
 *
 *   G1  The stream has each acknowledged entry once, under the returned id, and no rejected entry.
 *       An XADD sent after another's reply gets a greater id.
 *   G2  A group delivers each entry as new at most once, and in order.
 *   G3  An entry is pending from its delivery until XACK removes it, and every entry is eventually
 *       delivered. Only a read of unknown outcome may deliver entries that no client receives, and
 *       at most COUNT of them.
 *   G4  After a successful XACK, the entry is never pending again.
 *   G5  An entry's owner and delivery count follow from the reads and claims.
 *   G6  In the quiet period, no reader stays blocked while its group has an undelivered entry.
 *   G7  An entry that a read with NOACK delivered is never pending.
 *   G8  After a successful XDEL, the entry is never read or claimed. Once an XDEL is sent, G1 to G3
 *       allow the entry to be missing.
 *
 * streams.c sends the requests, records the history and checks G6. streams_check.c checks the other
 * rules against the final content of the stream. Only those two files include this header. */
#pragma once

#include <inttypes.h>

#include "sim/workloads/workload.h"

enum {
    N_CONSUMER_GROUPS = 2,
    ENTRIES_PER_READ = 3 /* The COUNT of every XREADGROUP and XAUTOCLAIM. */
};
#define NEVER_NS UINT64_MAX

enum { SEQUENCE_BITS = 16 };
#define ID_FORMAT "%" PRIu64 "-%" PRIu64
#define ID_PARTS(id) (id) >> SEQUENCE_BITS, (id) % (1 << SEQUENCE_BITS)

enum stream_op_kind {
    STREAM_OP_CREATE = 1,
    STREAM_OP_ADD,
    STREAM_OP_READ,
    /* XREADGROUP with BLOCK. A null reply does not prove that the consumer group has
     * delivered all entries. */
    STREAM_OP_BLOCKING_READ,
    STREAM_OP_CLAIM,
    STREAM_OP_ACK,
    STREAM_OP_DELETE,
    STREAM_OP_PENDING,
    STREAM_OP_RANGE,
};

/* A reference to a stream entry in a request or a reply. */
struct stream_entry_ref {
    /* The stream id. The time and the sequence number are packed into one number that
     * sorts like the id. */
    uint64_t id;
    /* Index in `stream_history.ops` of the XADD that added the entry, or -1 if unknown. XADD stores
     * this index as the entry's field name. */
    int64_t added_by;
    int64_t owner;      /* The consumer that XPENDING reports. */
    int64_t deliveries; /* The delivery count that XPENDING reports. */
};

/* One request and its outcome. */
struct stream_op {
    enum stream_op_kind kind;
    enum op_outcome outcome;
    uint32_t group;
    /* The consumer name, which is a number. A client switches to a new name after each
     * request with an unknown outcome. */
    uint32_t consumer;
    uint64_t invoked_ns;
    uint64_t completed_ns; /* Time of the reply, or NEVER_NS if the request did not succeed. */
    /* The stream entries that appear in this request or in its reply, as a range of
     * `stream_history.entry_refs`. */
    uint32_t first_ref, n_refs;
    bool noack;   /* The request is a read with NOACK. */
    bool removed; /* XACK returned 1. */
};

/* Returns whether the request is an XREADGROUP. */
static inline bool stream_op_is_read(const struct stream_op *e)
{
    return e->kind == STREAM_OP_READ || e->kind == STREAM_OP_BLOCKING_READ;
}

struct stream_history {
    struct buf ops, entry_refs;
};

/* Checks the recorded stream operations against the rules above, and fails the run on a violation.
 * The last operation in `h` must be an XRANGE of the entire stream. */
void streams_check(struct world *w, const struct stream_history *h);
