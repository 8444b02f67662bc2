/* SPDX-License-Identifier: Apache-2.0 */
/* The state of the feed module, and the function that sends its messages. */
#pragma once

#include "feed/feed.h"
#include "wire/feed_message.h"

struct feed_snapshot;
struct held_entry;

enum { FEED_READ_TIMES = 1024 };

struct feed {
    uint64_t last_serial; /* The last number given to a query or a job. */

    /* The commands of this server's clients (read.h). */
    struct dlist reads;
    struct hmap queries;     /* Maps the serial of a query that awaits its outcome to its read. */
    struct held_entry *held; /* See held.h. */

    /* The queries that this server's replicas execute (job.h). */
    struct hmap jobs;          /* Maps feed_job.last_serial to the job. */
    struct hmap jobs_by_group; /* Maps a group id to the first of its jobs. */
    struct heap timers;        /* Every job, ordered by the time of its next step. */
    size_t budget_bytes;       /* The work that jobs may still do in this iteration, in bytes. */

    /* When the full form of a MODE multi or paxos keyspace was last read during its DROP. */
    struct instant drop_read_at;
    /* For feed_last_read_ms(), by group id modulo the length. A collision only keeps a log longer. */
    int64_t read_ms[FEED_READ_TIMES];

    struct feed_snapshot *snapshots; /* Newest first (snapshot.h). */
    uint32_t snapshot_second;        /* The time part of the newest snapshot's ids. */
    /* When a snapshot was last read, and when one last started or ended. */
    struct instant snapshot_read_at, snapshot_turn_at;
};

/* Sends a message to another server, or drops the message if there is no connection. `external` is
 * a section of the outcome's bytes that is sent by reference, or NULL. Returns whether the
 * message was sent. */
bool feed_send_message(struct server *s, struct server_id to, struct group_id group,
                       const struct feed_message *m, const struct external_section *external);
