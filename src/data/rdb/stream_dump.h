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
 * read, unless that would lose an active time. Kind 26 ends with the state of XADD IDMP:
 * two settings, the producers with their IDs, and two counters. Kind 27 also ends each
 * group with the IDs that XNACK released. sennit reads both kinds if that state is unused.
 *
 * Redis 8.8 and Valkey 9.1 would load a node with an ambiguous item (listpack.h) and then
 * crash. sennit makes them refuse such a payload, in two ways that earlier releases
 * accept. The node's number of live entries is a string, which Redis 8.8 refuses. The
 * payload's RDB version is 0, which Valkey 9 refuses.
 *
 * Each part is a valid stream payload with some of the elements; entries come first.
 * Every part repeats the stream's IDs and counters, and any group and consumer that the
 * previous part left unfinished. */
#pragma once

#include "data/rdb/dump.h"
#include "data/stream/stream_tree.h"

enum { STREAM_RAW_ID_BYTES = 16, STREAM_ENTRY_DELETED = 1, STREAM_ENTRY_SAME_NAMES = 2 };

/* Appends to `out` the value of a stream entry that is so large that it is stored outside
 * the stream's tree and was not loaded. */
typedef void stream_dump_load_fn(void *ctx, const struct tree_element *element, struct buf *out);

struct stream_dump {
    const struct collection *c;
    stream_dump_load_fn *load_value;
    void *ctx;
    enum rdb_kind kind;
    enum rdb_kind footer_kind; /* The argument of dump_put_footer() for the latest part. */
    /* Number of elements of the stream's tree (entries, groups, consumers and pending
     * entries) that have been dumped so far. */
    uint64_t n_dumped;
    struct stream_walk entries, groups, consumers, owned;
    /* `in_group`: the iterator `consumers` is open on a consumer group. `in_consumer`:
     * the iterator `owned` is open on a consumer's pending entries. */
    bool in_group, in_consumer;
    /* A large stream is dumped in parts. `bytes` is the size of the part being written. The part
     * ends when `bytes` reaches `bytes_max`, or when `n_dumped` reaches `dumped_max`. */
    uint64_t bytes, bytes_max, dumped_max;
};

/* These two functions append an ID, or a raw ID. */
void stream_dump_id(struct buf *out, struct stream_id id);
void stream_dump_raw_id(struct buf *out, struct stream_id id);

/* Starts dumping the stream `c`. */
void stream_dump_open(struct stream_dump *d, const struct collection *c,
                      stream_dump_load_fn *load_value, void *ctx);
/* Frees the memory of a dump. */
void stream_dump_close(struct stream_dump *d);
/* Appends a DUMP payload with the next part of the stream, without the trailing RDB
 * version and checksum. The part ends shortly after it exceeds `bytes_max` bytes or
 * `elements_max` elements. */
void stream_dump_next_part(struct stream_dump *d, uint64_t bytes_max, uint32_t elements_max,
                           struct buf *out);
