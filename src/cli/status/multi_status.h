/* SPDX-License-Identifier: Apache-2.0 */
/* sites - how it goes between the servers of keyspaces that each of them writes (MODE multi).
 *
 *   SHARD LIST ─┬─► pairs: what one server has that another lacks, over all shards of both
 *               └─► sums of a keyspace: conflicts, and what can't be forgotten yet
 *
 * Owner    texts point into the reply
 */
#pragma once

#include "cli/client.h"
#include "cli/grid.h"

enum { SITE_LATE_MS = 10000 }; /* a server that lacks something for so long is told */

struct site_pair {
    struct bytes from, to;
    int64_t writes; /* of `from` that `to` lacks; -1: not known */
    int64_t behind_ms, bytes;
};

struct sites {
    struct site_pair *pairs;
    uint32_t n;
};

/* By the word of each server, or of the one that is named. */
void sites_take(struct sites *s, const struct value *shards, struct bytes only);
void sites_free(struct sites *s);
/* All pairs, or if they are many those that have something to send. */
bool sites_print(const struct sites *s, FILE *out, bool all, bool coloured);
void sites_json(const struct sites *s, FILE *out);

struct site_sums {
    int64_t conflicts, conflicts_minute, tombstones, tombstone_age_ms;
    struct bytes waits_for; /* a server that has to tell what it has; empty: none */
};
struct site_sums sites_sum(const struct value *shards, struct bytes keyspace);

/* The reply of CONFLICTS. */
void conflicts_print(const struct value *conflicts, FILE *out, bool coloured);
void conflicts_json(const struct value *conflicts, FILE *out);
