/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the state and helpers for decoding a DUMP payload. Private to undump.c and
 * stream_undump.c.
 *
 * A function that returns false ends the decoding, and `refusal` in struct reading then
 * holds the error code. */
#pragma once

#include "base/omap.h"
#include "data/rdb/dump.h"

struct reading {
    struct cursor in;
    struct mem *mem;
    enum item_type type;
    struct wall now;
    bool any_expired;
    struct buf *out;
    struct buf name; /* A field name or member that is waiting for its value or score. */
    bool named;
    struct buf key;
    /* Number of elements so far, and bytes produced by LZF decompression. */
    uint64_t n, expanded;
    uint64_t n_unordered; /* Number of elements that could be duplicates. */
    enum error_code refusal;
};

/* Reads a length (see dump.h) into *n. */
MUST_USE bool undump_count(struct cursor *in, uint64_t *n);
/* Reads the next string. A compressed or integer-encoded string is decoded into
 * `room`. */
MUST_USE bool undump_next(struct reading *r, struct buf *room, struct bytes *out);
/* Appends an element with the tree key r->key and this value to the result. Returns false
 * if the element exceeds a limit. */
MUST_USE bool undump_put(struct reading *r, struct bytes value);
/* Returns whether `size` is at most `most`. If not, sets r->refusal to `otherwise`. */
MUST_USE bool undump_fits(struct reading *r, uint64_t size, uint64_t most,
                          enum error_code otherwise);
/* Decodes the value of a stream payload. */
MUST_USE bool undump_stream(struct reading *r, enum dump_kind kind);
