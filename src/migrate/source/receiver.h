/* SPDX-License-Identifier: Apache-2.0 */
/* The receiver is a thread that is connected to the source as a replica.
 *
 * Redis disconnects a replica that reads too slowly or sends no acknowledgements, and a large
 * snapshot would then never be loaded. So the receiver does not wait for sennit. It writes the
 * snapshot to a file and the commands to a spool (spool.h), from which the import's main thread
 * reads them. After a broken link, the receiver reconnects and requests the commands that it has
 * not spooled yet. */
#pragma once

#include "migrate/options.h"
#include "migrate/source/source.h"

struct psync_receiver;

enum receiver_event {
    RECEIVER_NOTHING = 1,
    /* A snapshot replaces everything before it. The caller closes `snapshot_fd`. */
    RECEIVER_SNAPSHOT,
    /* The source has changed its replication id to `id`, and the command stream continues. */
    RECEIVER_NEW_ID,
    RECEIVER_COMMANDS, /* Bytes of the command stream were appended to the buffer. */
    RECEIVER_FAILED,   /* The receiver has printed an error and has stopped. */
};

struct receiver_item {
    int snapshot_fd;
    char id[REPLICATION_ID_TEXT_MAX];
    uint64_t offset; /* The offset of the snapshot. */
};

struct receiver_status {
    bool is_connected;
    /* The source has begun a snapshot that receiver_next_event() has not returned yet. */
    bool has_new_snapshot;
    bool has_failed;
    bool is_psync_refused;   /* The cause of the failure is that the source allows no replicas. */
    uint64_t snapshot_bytes; /* The received bytes of that snapshot. */
    uint64_t offset;         /* The offset after the last spooled byte. */
};

/* Starts the thread. If `position` is not NULL, the receiver fails instead of accepting data of
 * another history. With `resumes`, the receiver continues from `position`, and otherwise requests a
 * snapshot. Returns NULL after printing an error. */
struct psync_receiver *receiver_start(const struct import_options *options,
                                      const struct import_position *position, bool resumes);
/* Stops the thread, and frees the receiver and its files. */
void receiver_stop(struct psync_receiver *r);
/* Returns the next event, after waiting at most `wait_ms` for one. */
enum receiver_event receiver_next_event(struct psync_receiver *r, unsigned wait_ms,
                                        struct receiver_item *item, struct buf *commands);
/* Returns the receiver's current state. */
struct receiver_status receiver_status(struct psync_receiver *r);
