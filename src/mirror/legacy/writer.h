/* SPDX-License-Identifier: Apache-2.0 */
/* A writer pipelines MIRROR APPLY commands, called *batches*, to one shard of the target.
 *
 * The writer keeps each batch until the reply arrives. After a failure the writer connects
 * again, reads the stored cursor, and sends the batches that follow that cursor. The feed is
 * not read again, so a snapshot continues.
 *
 * If the stored cursor is none of its own, another process is copying the shard. The writer
 * then *stands by* until the cursor stops changing. Two processes that kept competing would
 * restart each other's snapshots. */
#pragma once

#include "mirror/legacy/legacy.h"

struct apply_batch;

struct mirror_writer {
    struct mirror *m;
    struct feed_stream *stream;
    char cursor_name[MIRROR_NAME_MAX];
    char stored_cursor[MIRROR_CURSOR_MAX + 1]; /* The last cursor that the target has reported. */
    enum mirror_writer_state {
        WRITER_DISCONNECTED = 1,
        WRITER_FETCHING_CURSOR, /* Awaits the reply to MIRROR POSITION. */
        /* Another process is copying the shard, so the writer waits until `due_ms`. */
        WRITER_STANDBY,
        WRITER_WRITING,
    } state;
    bool is_standing_by;
    struct resp_client client;
    uint32_t server_index; /* The index in m->target.link.servers of the connection. */
    uint32_t n_failures;   /* Failures since the last successful batch. */
    /* When to connect or to fetch the cursor again, or when the server counts as hung. */
    uint64_t due_ms;
    /* The batches without a reply. `unsent` is the first that is not completely sent. */
    struct apply_batch *first, *last, *unsent;
    size_t sent_bytes; /* Of `unsent`. */
    uint32_t n_batches;
    size_t queued_bytes, queued_bytes_max;
};

/* Starts the writer for a row of MIRROR STATUS, and adds its stream to m->source. */
enum mirror_result mirror_writer_open(struct mirror_writer *w, struct mirror *m,
                                      const struct resp_value *row);
/* Closes the connection and frees the batches. */
void mirror_writer_close(struct mirror_writer *w);
/* Queues the stream's next entries. */
void mirror_writer_add_entries(struct mirror_writer *w, const struct feed_entry *entries,
                               uint32_t n);
/* If no batch is queued, queues an empty one, which informs the target that the source is still
 * reachable. */
void mirror_writer_add_heartbeat(struct mirror_writer *w);
/* Connects, receives and sends as far as possible without waiting. `fd` has the events since the
 * last call, and receives the events to wait for. */
enum mirror_result mirror_writer_do_io(struct mirror_writer *w, struct pollfd *fd);
/* Returns whether the target has applied all entries that the writer has received. */
bool mirror_writer_is_idle(const struct mirror_writer *w);
