/* SPDX-License-Identifier: Apache-2.0 */
/* copied - what the pieces of a backup have: keys with their values.
 *
 *   B1  a copy that ends is whole: its stream checks, up to its END, and has as many keys as were told
 */
#pragma once

#include "data/backup_format.h"
#include "sim/workloads/reply.h"
#include "sim/world/world.h"

struct backup_contents_key { /* both lie in `bytes` */
    size_t key_at, key_len, value_at, value_len;
};

struct backup_contents {
    struct world *world;
    struct backup_reader reader;
    struct buf rest; /* what is not a whole record yet */
    struct buf bytes;
    struct backup_contents_key *keys;
    uint32_t n, cap;
    int64_t told;    /* keys of the shard at hand, by the answer to BEGIN */
    uint32_t before; /* keys of others */
};

void backup_contents_clear(struct backup_contents *c);
/* The answer to BEGIN: the next shard's pieces follow. */
void backup_contents_begin(struct backup_contents *c, const struct parsed_reply *head);
void backup_contents_take(struct backup_contents *c, struct bytes piece);
void backup_contents_end(struct backup_contents *c); /* of a shard */
bool backup_contents_value(const struct backup_contents *c, struct bytes key,
                           struct bytes *value);
