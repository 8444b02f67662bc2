/* SPDX-License-Identifier: Apache-2.0 */
/* The reports that the leaders of the sources send to the meta leader during a
 * resharding, and the progress that the meta leader computes from them. Reports and
 * progress exist only in memory, because every change of the metadata invalidates the
 * keys that clients track. */
#pragma once

#include "base/ids.h"
#include "meta/reshard_record.h"

struct server;

/* The numbers are sent to other servers. */
enum reshard_state {
    RESHARD_STATE_COPYING = 1, /* The source is sending its checkpoint. */
    RESHARD_STATE_TAILING,     /* The source is sending its log, and is far behind. */
    /* The source shard has caught up enough to finish a cutover round quickly, or is in such a
     * round. */
    RESHARD_STATE_CAUGHT_UP,
    /* The END of `round` is committed and synced in every destination of the source. */
    RESHARD_STATE_ENDED,
    RESHARD_STATE_RESTART,  /* The attempt cannot continue, for the reason in `failure`. */
    RESHARD_STATE_NO_SPACE, /* The disk of a destination is full. */
    RESHARD_STATE_CLEANED,  /* After the cutover: the source has finished its cleanup. */
    /* A resharding has replaced the shard, and no change feed reader can read its log to the end
     * any more. */
    RESHARD_STATE_EXPIRED,
    RESHARD_STATE_END,
};

struct reshard_report {
    struct group_id group; /* The source. */
    uint32_t staging;      /* Identifies the resharding attempt. */
    struct term term;      /* The Raft term of the source shard's leader that sent the report. */
    enum reshard_state state;
    enum reshard_failure failure; /* Only for RESHARD_STATE_RESTART. */
    struct failed_key failed_key; /* Only for a permanent failure. */
    uint64_t round;               /* In RESHARD_STATE_ENDED: the number of the cutover attempt. */
    /* Number of keys in the source shard's checkpoint that have been processed so far, and in
     * total. */
    uint64_t keys_sent, keys_total;
    uint64_t bytes_sent; /* All bytes of this attempt that destinations have confirmed. */
    /* Size of the source's committed log that destinations have not confirmed. */
    uint64_t lag_bytes;
    /* In a logical resharding: a server without which the source cannot finish a round, or 0. No
     * round starts while a source names one. */
    struct server_id awaited;
};

/* Stores the newest report of a source that this server leads or has the sending replica of. The server sends a report
 * with a new state or round in the same event loop iteration, and repeats all reports
 * every 200 ms. Repeating stops when the attempt ends or `term` is over. Calling this
 * function in every iteration is cheap. */
void reshard_report_send(struct server *s, const struct reshard_report *report);

/* The sums over all sources of the current attempt. */
struct reshard_progress {
    uint32_t percent; /* The share of the checkpoints that has been copied. */
    uint64_t keys_sent, keys_total, bytes_sent, lag_bytes;
    struct server_id awaited; /* A server that the cutover is waiting for, or 0. */
};

/* Returns the progress of the running resharding, which s->meta.reshard describes. Every
 * server asks the meta leader for the progress several times per second. */
struct reshard_progress reshard_get_progress(const struct server *s);
