/* SPDX-License-Identifier: Apache-2.0 */
/* export_dump - a collection as the engine has it, in the form of DUMP (data/rdb/dump.h), bit by bit.
 *
 *     dump_out_open(&d, kv, reader, gen, mem, &record);
 *     while (dump_out_part(&d, &length)) ...           a large one comes in parts, each a dump of its own
 *         dump_out_read(&d, n, &out);                  the next n bytes of the part's `length`
 *     dump_out_close(&d);
 */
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
    struct buf made; /* how the part begins; of a stream all of it */
    uint64_t all;
    uint64_t done;  /* elements given, or about to be */
    uint64_t left;  /* of this part */
    struct buf run; /* what was made, and not given yet */
    uint64_t crc;
    bool ended;
    struct bytes large; /* `made` or an element's value; `len` did not come yet */
    uint64_t large_page, large_at; /* in pieces: `at` is NULL */
};

void dump_out_open(struct dump_out *d, struct kv kv, struct kv_reader *reader,
                   uint32_t gen, struct mem *mem, const struct record *r);
void dump_out_close(struct dump_out *d);
bool dump_out_part(struct dump_out *d, uint64_t *length); /* false: there is no more */
void dump_out_read(struct dump_out *d, uint64_t len, struct buf *out);
