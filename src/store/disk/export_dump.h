/* SPDX-License-Identifier: Apache-2.0 */
/* Reads a collection from the storage engine and encodes it incrementally in the DUMP
 * format (data/rdb/dump.h), for backups. A large collection is split into parts, and each
 * part is a complete DUMP payload.
 *
 *      dump_out_open(&d, &from, mem, &record);
 *      while (dump_out_part(&d, &length))
 *          dump_out_read(&d, n, &out);      repeat until `length` bytes are read
 *      dump_out_close(&d); */
#pragma once

#include "data/collection/ordered_walk.h"
#include "data/rdb/stream_dump.h"
#include "store/disk/checkpoint_reader.h"

struct dump_out {
    struct checkpoint_reader *from;
    enum item_type type;
    struct collection c;
    struct tree_pages pages;
    struct ordered_walk walk;
    struct stream_dump stream;
    /* A large collection is encoded in several parts, each a complete DUMP payload. This
     * buffer holds the header of the current part; for a stream, the whole part except
     * its trailer. */
    struct buf made;
    uint64_t all;
    /* Number of the collection's elements in the current DUMP payload (part) and all
     * earlier ones. */
    uint64_t done;
    /* Number of elements of the current DUMP payload (part) that are not yet encoded. */
    uint64_t left;
    struct buf run; /* Encoded bytes that dump_out_read() has not yet returned. */
    uint64_t crc;
    bool ended;
    /* The bytes that are being copied to the output buffer `run`: either the payload
     * header in `made` or an element's value. large.len is the number of bytes still to
     * copy. */
    struct bytes large;
    /* `large_page` is the page number under which the value `large` is stored; it is used
     * if large.at is NULL because the value is not in memory. `large_at` is the offset of
     * the next byte to copy. */
    uint64_t large_page, large_at;
};

/* Starts encoding the collection whose record is `r`. Pages are read through `from`. */
void dump_out_open(struct dump_out *d, struct checkpoint_reader *from, struct mem *mem,
                   const struct record *r);
/* Frees the encoder's buffers. Does not close the reader that was passed to
 * dump_out_open(). */
void dump_out_close(struct dump_out *d);
/* Releases the records of the reader that the encoder no longer needs. */
void dump_out_release(struct dump_out *d);
/* Starts the next part of the collection and sets *length to the part's size in bytes.
 * Each part is a complete DUMP payload. Returns false after the last part. */
bool dump_out_part(struct dump_out *d, uint64_t *length);
/* Appends the next `len` bytes of the DUMP payload that dump_out_part() started to
 * `out`. */
void dump_out_read(struct dump_out *d, uint64_t len, struct buf *out);
