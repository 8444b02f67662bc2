/* SPDX-License-Identifier: Apache-2.0 */
/* news - what the shards of a server tell about keys, beside their answers.
 *
 *     evaluation ──► events ──► held by the shard ──► committed ──► shard_events()
 *                └─► changed keys, at once ───────────────────────► news.changed
 *
 * The two err in opposite directions.  An event must be true, so it waits, and may be lost.  A
 * changed key only empties caches, so it may be told in vain, and is never left out.
 *
 * N1  an event leaves once at most, from the replica that evaluated its write, when that write is
 *     committed: under ACK async later than its answer
 * N2  while `tracked`, a replica that leads notes each key that reads otherwise than before, or sets
 *     `all_changed`.  Sites and acceptors always lead
 */
#pragma once

#include "base/heap.h"
#include "base/hmap.h"
#include "data/event.h"

struct shard;

struct notifications_writer { /* the client whose request is evaluated */
    struct server_id server;  /* 0: this one */
    uint32_t client;          /* its CLIENT ID there; 0: not known */
};

struct notifications_change {
    struct bytes key;
    struct notifications_writer writer;
    struct group_id
        site; /* of a multi-master shard, whose other sites note it, too; else 0 */
};

struct notifications {
    struct events events; /* of the evaluation at hand; without flags none are made */

    bool tracked;       /* a client of some server has a cache */
    bool all_changed;   /* any key may have */
    struct buf changed; /* notifications_next(); emptied by whoever reads it */
    size_t last_at;     /* where the last change begins there */

    /* Keys with a deadline that were read where no leader removes them in time: struct lapse. */
    struct hmap lapses;
    struct heap lapses_due;

    bool bug_uncommitted; /* a mutant of the simulator: events leave with the answer */
};

struct notifications notifications_new(struct mem *mem);
void notifications_free(struct notifications *n);
bool notifications_next(struct cursor *in, struct notifications_change *out);
void notifications_sweep(struct notifications *n,
                         struct wall now); /* notes the lapses that are due */

/* After shard_end_iteration(): the events of the next request that may be announced, for event_next().  They
 * are good until the next call on the shard.  False: no more for now. */
bool shard_events(struct shard *s, struct bytes *events);
