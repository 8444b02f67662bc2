/* SPDX-License-Identifier: Apache-2.0 */
/* stream_dump - a stream in the form of DUMP (dump.h), whole or in parts.
 *
 *   stream    length n, n nodes, length entries, last id, first id*, greatest id deleted*, length entries added*,
 *             length n, n groups
 *   node      string: a raw id; string: a listpack of live entries, deleted entries, n, n names, 0, the entries
 *   entry     flags, its two differences from the node's id, the values (or n, then n names each with its value),
 *             how many items that were
 *   group     string name, last id, length entries read*, length n, n pending, length n, n consumers
 *   pending   raw id, u64 time delivered, length deliveries
 *   consumer  string name, u64 time seen, u64 time active**, length n, n raw ids
 *
 * An id is two lengths, a raw id two u64be.  Kind 15 lacks what has a star, and kind 19 what has two.  Kind 19 is
 * written unless that loses something, since Redis 7.0 reads it too.
 *
 * Each part is a stream of its own with some of the elements, entries first.  It repeats the head, and the group and
 * consumer that the part before has left unfinished.
 */
#pragma once

#include "data/rdb/dump.h"
#include "data/stream/stream_tree.h"

enum { STREAM_RAW_ID = 16, STREAM_ENTRY_DELETED = 1, STREAM_ENTRY_SAME_NAMES = 2 };

/* Appends a value that the tree has left out. */
typedef void stream_dump_read(void *ctx, const struct element *element, struct buf *out);

struct stream_dump {
    const struct collection *c;
    stream_dump_read *read;
    void *ctx;
    enum dump_kind kind;
    uint64_t done; /* elements of the tree that the parts so far bring */
    struct stream_walk entries, groups, consumers, owned;
    bool in_group, in_consumer;          /* `consumers`, `owned` are open */
    uint64_t bytes, bytes_max, done_max; /* of the part at hand */
};

void stream_dump_open(struct stream_dump *d, const struct collection *c,
                      stream_dump_read *read, void *ctx);
void stream_dump_close(struct stream_dump *d);
/* Appends the next part, without a tail.  It ends soon after one of the bounds is passed. */
void stream_dump_part(struct stream_dump *d, uint64_t bytes_max, uint32_t elements_max,
                      struct buf *out);
