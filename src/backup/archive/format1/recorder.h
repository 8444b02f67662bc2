/* SPDX-License-Identifier: Apache-2.0 */
/* Copies the raw change feeds of a cluster into one generation of a continuous backup, and
 * writes a horizon whenever later times have become restorable. recorder.c handles the
 * streams, and recorder_keyspaces.c finds the keyspaces. */
#pragma once

#include "backup/archive/archive.h"
#include "backup/archive/format1/generation.h"
#include "data/archive/horizon.h"
#include "mirror/feed/reader.h"

struct feed_recorder {
    const struct archive_options *options;
    struct archive_generation generation;
    struct feed_reader reader;
    struct horizon horizon;
    enum recorder_state state;
    uint64_t round_due_ms, sync_due_ms, report_due_ms, policies_due_ms;
    /* The hash of the last KEYSPACE LIST whose keyspaces were all active. */
    uint64_t keyspace_list_hash;
};

/* Starts a new generation in the directory `path`, or continues the generation there. Call
 * recorder_close() whatever r->state is. */
void recorder_open(struct feed_recorder *r, struct mem *mem, const struct archive_options *options,
                   const char *path, uint64_t cluster, bool resumes);
/* Closes the connections and files. Records after the last sync are discarded. */
void recorder_close(struct feed_recorder *r);
/* Handles the events that are ready or arrive within `timeout_ms`. */
void recorder_process_events(struct feed_recorder *r, int timeout_ms);

/* ---- for recorder_keyspaces.c ---- */

/* Appends a record. Returns false if the recorder has stopped. */
bool recorder_append_record(struct feed_recorder *r, const struct archive_record *record);
/* Starts reading a stream of the catalog, and includes the stream when computing restorable times
 * (the horizon). */
void recorder_start_stream(struct feed_recorder *r, const struct catalog_stream *s);
/* Adds the keyspaces that are new, and records changed policies. Returns false if some
 * keyspace may be missing. */
bool recorder_refresh_keyspaces(struct feed_recorder *r);
/* Records that a keyspace no longer exists, and stops reading its streams. */
void recorder_drop_keyspace(struct feed_recorder *r, const struct catalog_keyspace *k);
/* Reports a temporary problem, at most once in 10 seconds. */
void recorder_report_problem(struct feed_recorder *r, const char *error);
