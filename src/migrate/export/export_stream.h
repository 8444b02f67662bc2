/* SPDX-License-Identifier: Apache-2.0 */
/* Joins the parts of a backed-up stream (data/rdb/stream_dump.h) into one RDB value.
 *
 * A part may continue the last group and the last consumer of the previous part. RDB has
 * all pending entries of a group before the group's consumers, so the consumers wait in a
 * second file until their group is complete. */
#pragma once

#include "migrate/export/export_input.h"

struct export_stream {
    struct export_file *out, *consumer_file;
    /* Whether the consumers' active times are present in the input, and whether they are written to
     * the output. */
    bool reads_active_time, writes_active_time;
    /* The progress of the output: all entries are written, a consumer group is being written, and a
     * consumer of that group is being written. */
    bool entries_ended, in_group, in_consumer;
    uint64_t n_entries;
    struct buf counters; /* The stream's IDs and counters, which every part repeats. */
    /* The names of the group and the consumer that are being written, and the last name that was
     * read. */
    struct buf group, consumer, name;
    struct reserved_count node_count, group_count, group_pending_count, consumer_pending_count;
    uint64_t n_consumers;
};

/* Starts a value. The caller must first set the files, `reads_active_time` and
 * `writes_active_time`, and zero the other fields. */
void export_stream_begin(struct export_stream *s);
/* Adds a part, whose first byte has been read. */
void export_stream_add_part(struct export_stream *s, struct export_input *in);
/* Completes the value and frees the buffers. */
void export_stream_end(struct export_stream *s);
