/* SPDX-License-Identifier: Apache-2.0 */
/* undump - what the readers of a DUMP share.  Private to undump.c and stream_undump.c.
 *
 * Errors   false ends the reading, and `refusal` says why
 */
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
    struct buf name; /* of a field or member, until its value or score comes */
    bool named;
    struct buf key;
    struct omap *seen;    /* hashes of the keys so far */
    uint64_t n, expanded; /* elements; bytes that LZF has made */
    enum error_code refusal;
};

MUST_USE bool undump_count(struct cursor *in, uint64_t *n);
/* The next string.  One that does not lie in the payload as it is comes into `room`. */
MUST_USE bool undump_next(struct reading *r, struct buf *room, struct bytes *out);
/* An element under `key`, which may not come twice. */
MUST_USE bool undump_put(struct reading *r, struct bytes value);
/* Whether something has at most this size. */
MUST_USE bool undump_fits(struct reading *r, uint64_t size, uint64_t most,
                          enum error_code otherwise);
MUST_USE bool undump_stream(struct reading *r, enum dump_kind kind);
