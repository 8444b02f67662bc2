/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes the records in the segments of a continuous backup of format 1.
 * docs/internals/disk-format.md has the format. */
#pragma once

#include "backup/archive/spans.h"
#include "data/archive/cut.h"

enum archive_record_kind {
    ARCHIVE_HEAD = 1, /* The first record of a segment. */
    ARCHIVE_KEYSPACE, /* Adds a keyspace, or replaces its policy. */
    ARCHIVE_DROP,     /* Removes a keyspace and its streams. */
    ARCHIVE_STREAM,   /* Adds a stream, or replaces its description. */
    ARCHIVE_ENTRY,    /* An entry of a stream. */
    ARCHIVE_HORIZON,  /* Begins or extends a range of restorable times (data/archive/horizon.h). */
    ARCHIVE_SPAN,     /* Repeats a range of restorable times from an earlier segment. */
};

enum archive_flag {
    /* The entry belongs to a snapshot, or the stream's snapshot is incomplete. */
    ARCHIVE_SNAPSHOT = 1,
    ARCHIVE_FINISHED = 2, /* A resharding has ended the stream. */
};

struct archive_head {
    uint64_t cluster, segment;
    uint64_t prev_checksum; /* The last checksum of the previous segment, or 0. */
};

struct archive_position { /* How far a stream has been read. */
    uint64_t term, index; /* The id of the last entry. The term is 0 in a snapshot. */
    uint64_t flags;
};

/* Only the fields of the record's kind are used. The slices point into the encoded record. */
struct archive_record {
    enum archive_record_kind kind;
    struct archive_head head;
    struct bytes name;   /* KEYSPACE, DROP and STREAM: the name of the keyspace or stream. */
    struct bytes policy; /* KEYSPACE: the options, as in a manifest. */
    struct archive_position position;      /* STREAM and ENTRY. */
    uint64_t slot_first, slot_last, limit; /* STREAM. */
    /* STREAM: a u32 for each shard that this stream replaces after a resharding. */
    struct bytes sources;
    struct cut_entry entry;   /* ENTRY. Its index is position.index. */
    struct bytes effects;     /* ENTRY. */
    struct archive_span span; /* HORIZON and SPAN. */
    /* HORIZON: a u32 shard and a u64 log index (limit) for each shard whose limit has changed. */
    struct bytes limits;
};

enum archive_decode_result { ARCHIVE_DECODED = 1, ARCHIVE_MALFORMED, ARCHIVE_NEWER_FORMAT };

/* Appends the body of a record. */
void archive_record_encode(struct buf *out, const struct archive_record *r);
/* Decodes the body of a record. */
MUST_USE enum archive_decode_result archive_record_decode(struct bytes body,
                                                          struct archive_record *out);
