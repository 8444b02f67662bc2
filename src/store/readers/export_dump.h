/* SPDX-License-Identifier: Apache-2.0 */
/* Reads a collection from the storage engine and encodes it incrementally in the DUMP
 * format (data/rdb/dump.h), for backups. A large collection is split into parts, and each
 * part is a complete DUMP payload.
 *
 *      dump_encoder_open(&d, &from, mem, &record);
 *      while (dump_encoder_next_part(&d, &length))
 *          dump_encoder_read(&d, n, &out);      repeat until `length` bytes are read
 *      dump_encoder_close(&d); */
#pragma once

#include "data/collection/ordered_walk.h"
#include "data/rdb/part_dump.h"
#include "store/disk/checkpoint_reader.h"

struct dump_encoder {
    struct checkpoint_reader *from;
    enum item_type type;
    struct collection c;
    struct tree_pages pages;
    struct ordered_walk iter;
    const struct backup_type *backup;
    struct part_dump parts;
    struct buf header;         /* The start of the current part, from backup_type.next_part. */
    enum rdb_kind footer_kind; /* The argument of dump_put_footer() for the current part. */
    uint64_t n_elements;
    /* Number of the collection's elements in the current DUMP payload (part) and all
     * earlier ones. */
    uint64_t n_done;
    /* Number of elements of the current DUMP payload (part) that are not yet encoded. */
    uint64_t n_left;
    /* Encoded bytes. dump_encoder_read() has returned the first `output_offset` of them. */
    struct buf output;
    size_t output_offset;
    uint64_t crc;
    bool is_part_complete;
    /* The bytes that are being copied to `output`: either `header` or an element's value.
     * pending.len is the number of bytes still to copy. */
    struct bytes pending;
    /* The page number under which the value `pending` is stored, and the offset of the next byte to
     * copy. The page is read if pending.at is NULL because the value is not in memory. */
    uint64_t pending_page, pending_offset;
};

/* Starts encoding the collection whose record is `r`. Pages are read through `from`. */
void dump_encoder_open(struct dump_encoder *d, struct checkpoint_reader *from, struct mem *mem,
                       const struct item_record *r);
/* Frees the encoder's buffers. Does not close the reader that was passed to
 * dump_encoder_open(). */
void dump_encoder_close(struct dump_encoder *d);
/* Frees the records that the storage engine's reader still holds but the encoder no longer
 * needs. */
void dump_encoder_release_records(struct dump_encoder *d);
/* Starts the next part of the collection and sets *length to the part's size in bytes.
 * Each part is a complete DUMP payload. Returns false after the last part. */
bool dump_encoder_next_part(struct dump_encoder *d, uint64_t *length);
/* Appends the next `len` bytes of the DUMP payload that dump_encoder_next_part() started to
 * `out`. */
void dump_encoder_read(struct dump_encoder *d, uint64_t len, struct buf *out);
