/* SPDX-License-Identifier: Apache-2.0 */
/* copied - what the pieces of a backup have: keys with their values.
 *
 *   B1  a copy that ends is whole: its stream checks, up to its END, and has as many keys as were told
 */
#pragma once

#include "data/backup_format.h"
#include "sim/workloads/reply.h"
#include "sim/world/world.h"

struct copied_key { /* both lie in `bytes` */
    size_t key_at, key_len, value_at, value_len;
};

struct copied {
    struct world *world;
    struct backup_reader reader;
    struct buf rest; /* what is not a whole record yet */
    struct buf bytes;
    struct copied_key *keys;
    uint32_t n, cap;
    int64_t told;    /* keys of the shard at hand, by the answer to BEGIN */
    uint32_t before; /* keys of others */
};

void copied_clear(struct copied *c);
/* The answer to BEGIN: the next shard's pieces follow. */
void copied_begin(struct copied *c, const struct answer_read *head);
void copied_take(struct copied *c, struct bytes piece);
void copied_end(struct copied *c); /* of a shard */
bool copied_value(const struct copied *c, struct bytes key, struct bytes *value);
