/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the records in the chain of a generation of format 2 (layout.h), and checks that each
 * segment continues the previous one.
 *
 *      segment_reader_init(&r, archive, &objects);
 *      segment_reader_seek(&r, i);
 *      while (segment_reader_next(&r, &record) == SEGMENT_READ_RECORD) ...
 *
 * The last segment of a writer may lack its end, because the writer is still running or was killed.
 * If another writer has continued such a segment, the reader stops at the cut from which that
 * writer has continued. */
#pragma once

#include "backup/archive/layout.h"
#include "backup/archive/segment_record.h"

/* After SEGMENT_READ_CORRUPT and SEGMENT_READ_FAILED, the error has been printed. */
enum segment_read_result {
    SEGMENT_READ_RECORD = 1,
    SEGMENT_READ_END,     /* The segment has no further record. */
    SEGMENT_READ_CORRUPT, /* The segment is corrupt, missing or archived. */
    SEGMENT_READ_FAILED,  /* The store has failed, or the key or format is wrong. */
};

struct segment_reader {
    struct archive *archive;
    const struct generation_objects *objects;
    size_t index; /* Of the segment in the chain. */
    struct object_reader *object;
    struct buf buffer;
    size_t offset; /* Of the next record in `buffer`. */
    bool is_quiet; /* Damage is not printed. */
    /* OBJECT_WRONG_KEY or OBJECT_ARCHIVED if that has ended a read, and 0 otherwise. */
    enum object_result refusal;
    bool hides_refusal; /* The refusal is not printed. */
    uint32_t key_age;   /* Of the last opened segment. */
    bool has_head, may_lack_end;
    bool continues; /* The previous segment was read to its end. */
    struct generation_identity identity;
    uint64_t n_cuts, n_cuts_max;
};

void segment_reader_init(struct segment_reader *r, struct archive *a,
                         const struct generation_objects *objects);
void segment_reader_close(struct segment_reader *r);
/* Moves to the start of segment `index` of the chain. */
void segment_reader_seek(struct segment_reader *r, size_t index);
/* Prefetches segment `index`, if the chain has that segment (object_store_prefetch()). */
void segment_reader_prefetch(const struct segment_reader *r, size_t index);
/* Reads the segment's next record, which is valid until the next call. */
MUST_USE enum segment_read_result segment_reader_next(struct segment_reader *r,
                                                      struct segment_record *out);
/* Prints that the current segment is corrupt, and returns SEGMENT_READ_CORRUPT. */
enum segment_read_result segment_reader_report_corrupt(struct segment_reader *r, const char *why);
