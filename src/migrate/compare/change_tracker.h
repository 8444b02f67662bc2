/* SPDX-License-Identifier: Apache-2.0 */
/* Collects the keys that change in one Redis master while a switch compares.
 *
 * The tracker asks the source, and not the import, because the import is what the comparison checks.
 * It reads the replication stream on a link of its own, which needs no snapshot. For an import
 * without PSYNC, it subscribes to keyspace events.
 *
 * A function that returns false has printed an error. */
#pragma once

#include "migrate/source/events.h"
#include "migrate/source/psync_decoder.h"
#include "migrate/source/receiver.h"

struct change_tracker {
    struct import_source *source; /* A connection to the master, which the tracker does not own. */
    struct key_events events;     /* `events.changed` has the keys, also with PSYNC. */
    bool has_changed_all;       /* A command such as SWAPDB has changed keys without naming them. */
    uint64_t flushed_databases; /* Bit N is set after a FLUSHDB in database N. */
    bool is_denied;             /* The source refuses PSYNC. */

    /* With PSYNC. */
    struct psync_receiver *receiver;
    struct resp_parser parser;
    struct buf unparsed;
    uint64_t offset; /* The offset at which `unparsed` starts. */
    /* The commands up to `start_offset` are ignored. `database` is selected after them. */
    uint64_t start_offset;
    uint32_t database;

    /* Without PSYNC. Some commands on streams publish no event, so they count for all streams. */
    struct silent_writes silent;
    struct key_set streams;
};

/* Initializes a tracker that reports no change until it is started. */
void tracker_init(struct change_tracker *t, struct import_source *source, struct mem *mem);
void tracker_close(struct change_tracker *t);
/* Starts to receive the replication stream from the offset in `info`. Call tracker_ignore_until()
 * next. `options` must lead to this master, and outlive the tracker. */
MUST_USE bool tracker_start_psync(struct change_tracker *t, const struct import_options *options,
                                  const struct source_info *info);
/* Ignores the commands that sennit has at `position`, which must not lie before the start. Only a
 * position shows which database the stream has selected. */
void tracker_ignore_until(struct change_tracker *t, const struct import_position *position);
/* Subscribes if the source publishes all keyspace events. `events.link.is_open` has the outcome. */
MUST_USE bool tracker_start_events(struct change_tracker *t);

/* Collects the changes that have arrived. */
MUST_USE bool tracker_poll(struct change_tracker *t);
/* Collects all changes that the source has made so far. */
MUST_USE bool tracker_catch_up(struct change_tracker *t);
/* Treats a key as changed, so that the next pass compares that key. */
void tracker_add_key(struct change_tracker *t, uint32_t database, struct bytes key);
/* Notes that a key is a stream. */
void tracker_add_stream(struct change_tracker *t, uint32_t database, struct bytes key);
/* Returns whether the key may have changed since the last tracker_take_keys(). */
bool tracker_has_key(const struct change_tracker *t, uint32_t database, struct bytes key);
/* Returns the changed keys, which the caller must clear, and forgets all changes. */
struct key_set tracker_take_keys(struct change_tracker *t);
