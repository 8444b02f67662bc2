/* SPDX-License-Identifier: Apache-2.0 */
/* Writes a stream as a DUMP payload (dump.h), either whole or in parts.
 *
 *   stream    length n, n nodes, length entries, last ID, first ID*,
 *             greatest deleted ID*, length entries added*, length n, n groups
 *   node      a string with a raw ID; a string with a listpack of: live entries, deleted
 *             entries, n, n field names, 0, the entries
 *   entry     flags, the two differences from the node's ID, the values (or n, then n
 *             names with their values), the number of preceding items in the entry
 *   group     string name, last ID, length entries read*, length n, n pending,
 *             length n, n consumers
 *   pending   raw ID, u64 delivery time, length deliveries
 *   consumer  string name, u64 seen time, u64 active time**, length n, n raw IDs
 *
 * An ID is two lengths, and a raw ID is two u64be. Kind 15 lacks the starred fields, and
 * kind 19 lacks the field with two stars. sennit writes kind 19, which Redis 7.0 can
 * read, unless that would lose an active time.
 *
 * Each part is a valid stream payload with some of the elements; entries come first.
 * Every part repeats the stream's IDs and counters, and any group and consumer that the
 * previous part left unfinished. */
#pragma once

#include "data/rdb/dump.h"
#include "data/stream/stream_tree.h"

enum { STREAM_RAW_ID = 16, STREAM_ENTRY_DELETED = 1, STREAM_ENTRY_SAME_NAMES = 2 };

/* Appends a large element value that the tree did not load. */
typedef void stream_dump_read(void *ctx, const struct element *element, struct buf *out);

struct stream_dump {
    const struct collection *c;
    stream_dump_read *read;
    void *ctx;
    enum dump_kind kind;
    uint64_t done; /* Number of tree elements covered by the parts so far. */
    struct stream_walk entries, groups, consumers, owned;
    /* Whether the iterator `consumers` is open, and whether `owned` is open. */
    bool in_group, in_consumer;
    /* `bytes` is the size of the part being written. The part ends when `bytes` reaches
     * `bytes_max` or `done` reaches `done_max`. */
    uint64_t bytes, bytes_max, done_max;
};

/* Starts dumping the stream `c`. */
void stream_dump_open(struct stream_dump *d, const struct collection *c,
                      stream_dump_read *read, void *ctx);
/* Frees the memory of a dump. */
void stream_dump_close(struct stream_dump *d);
/* Appends the next part, without the version and checksum. The part ends shortly after it
 * exceeds `bytes_max` or `elements_max`. */
void stream_dump_part(struct stream_dump *d, uint64_t bytes_max, uint32_t elements_max,
                      struct buf *out);
