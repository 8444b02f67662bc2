/* SPDX-License-Identifier: Apache-2.0 */
/* Reads a collection from the storage engine and encodes it incrementally in the DUMP
 * format (data/rdb/dump.h), for backups. A large collection is split into parts, and each
 * part is a complete DUMP payload.
 *
 *      dump_out_open(&d, kv, reader, gen, mem, &record);
 *      while (dump_out_part(&d, &length))
 *          dump_out_read(&d, n, &out);      repeat until `length` bytes are read
 *      dump_out_close(&d); */
#pragma once

#include "data/collection/ordered_walk.h"
#include "data/rdb/stream_dump.h"
#include "store/disk/record.h"

struct dump_out {
    struct kv kv;
    struct kv_reader *reader;
    uint32_t gen;
    enum item_type type;
    struct collection c;
    struct tree_pages pages;
    struct ordered_walk walk;
    struct stream_dump stream;
    /* The header of the current part. For a stream, the whole part except its trailer. */
    struct buf made;
    uint64_t all;
    uint64_t done;  /* Number of elements in the current part and all earlier parts. */
    uint64_t left;  /* Number of elements of the current part that are not yet encoded. */
    struct buf run; /* Encoded bytes that are not yet returned. */
    uint64_t crc;
    bool ended;
    /* `made` or an element's value, being copied to `run`. `len` counts the remaining
     * bytes. */
    struct bytes large;
    /* The page number of `large` (used if large.at is NULL because the value is stored in
     * pieces), and the offset of its next byte. */
    uint64_t large_page, large_at;
};

/* Starts encoding the collection whose record is `r`, in generation `gen`. */
void dump_out_open(struct dump_out *d, struct kv kv, struct kv_reader *reader,
                   uint32_t gen, struct mem *mem, const struct record *r);
/* Frees the encoder's buffers. The reader stays open. */
void dump_out_close(struct dump_out *d);
/* Starts the next part and sets *length to its size in bytes. Returns false after the
 * last part. */
bool dump_out_part(struct dump_out *d, uint64_t *length);
/* Appends the next `len` bytes of the current part to `out`. */
void dump_out_read(struct dump_out *d, uint64_t len, struct buf *out);
