/* SPDX-License-Identifier: Apache-2.0 */
/* Appends records to a generation of format 2, and decides when a segment ends.
 *
 * In a directory, the current segment grows, and each cut is synced. On S3, a segment is uploaded
 * in the background when it ends, which is about every 10 seconds.
 *
 * After a failure, the error has been printed, `has_failed` is set, and later calls do nothing. */
#pragma once

#include "backup/archive/generation_state.h"
#include "backup/archive/layout.h"

struct segment_writer {
    struct archive *archive;
    struct generation_state state;
    struct segment_name name; /* Of the current segment. */
    uint64_t segment_bytes;   /* A segment ends at the first cut after this size. */
    bool has_failed;
    /* The newest complete span in a durable segment of this writer, or two zeros. */
    struct archive_span durable;
    struct completeness durable_writes; /* At the end of `durable`. */
    bool may_store_completeness; /* The caller sets this for the next segments, from level 6. */
    uint32_t last_stored; /* The last segment of this writer that is known to be readable, or 0. */

    /* The remaining fields are private. */
    struct object_writer *object;
    struct buf buffer;
    uint64_t written_bytes, end_due_ms;
    /* The values of `durable` and `last_stored` after an upload, and the count of later uploads. */
    struct archive_span uploading;
    struct completeness uploading_writes;
    uint32_t uploading_number, n_later_uploads;
};

/* Begins the segment `name`, and takes over `state`. Call segment_writer_close() in any case. */
void segment_writer_open(struct segment_writer *w, struct archive *a, struct segment_name name,
                         struct generation_state state, uint64_t segment_bytes);
void segment_writer_append(struct segment_writer *w, const struct segment_record *r);
/* Returns the size of the records after the current head, before compression. */
uint64_t segment_writer_size(const struct segment_writer *w);
/* Returns whether the segment has reached its size, so that a cut should follow. */
bool segment_writer_is_full(const struct segment_writer *w);
/* Appends a cut with the changes of w->state. */
void segment_writer_cut(struct segment_writer *w);
/* Appends a last cut, and waits until everything is durable. Adds a segment with only a head, from
 * which readers get the state cheaply. */
void segment_writer_finish(struct segment_writer *w);
void segment_writer_close(struct segment_writer *w);
