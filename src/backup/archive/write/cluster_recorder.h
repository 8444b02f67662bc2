/* SPDX-License-Identifier: Apache-2.0 */
/* Copies the cluster feed (mirror/feed/cluster_feed.h) into one generation of format 2, and writes
 * a cut twice a second. */
#pragma once

#include "backup/archive/archive.h"
#include "backup/archive/write/segment_writer.h"

struct cluster_recorder {
    enum recorder_state state;
    struct cluster_feed feed;
    struct segment_writer writer;
    char problem[256]; /* The last problem since the restorable time has advanced, or empty. */

    /* The remaining fields are private. */
    const struct archive_options *options;
    struct cluster_stream *catalog;
    bool is_recording; /* The streams are no longer being resumed, and not yet being closed. */
    uint64_t cut_due_ms, print_due_ms;
    uint64_t open_gap_ms; /* Since when a gap has been open, or 0. */
    struct buf effects, names;
};

/* Returns the value of generation_identity.selection for these options. */
uint64_t cluster_recorder_selection(const struct archive_options *options);
/* Returns whether a key of the catalog belongs in a backup with these options. */
bool cluster_recorder_stores_key(const struct archive_options *options, struct bytes key);
/* Continues the generation with the segment `name`, and takes over `state`. A state without streams
 * starts with snapshots. Call cluster_recorder_close() whatever r->state is. `r` must not move. */
void cluster_recorder_open(struct cluster_recorder *r, struct archive *a,
                           const struct archive_options *options, struct segment_name name,
                           struct generation_state state);
/* Records the replies that are ready or arrive within `timeout_ms`. */
void cluster_recorder_poll(struct cluster_recorder *r, int timeout_ms);
/* Makes everything that was read durable. Only cluster_recorder_close() may follow. */
void cluster_recorder_finish(struct cluster_recorder *r);
void cluster_recorder_close(struct cluster_recorder *r);
