/* SPDX-License-Identifier: Apache-2.0 */
/* Types for ids, log positions and times. Each type is a struct with one field, so that
 * the compiler rejects a mix-up.
 *
 * A Raft group's term is a pair (epoch, election term), packed so that integer comparison
 * orders terms: the epoch is in the high 20 bits and the election term in the low 44
 * bits. Elections increase only the election term. Only the meta shard (the Raft group
 * that stores cluster metadata) increases the epoch, for a forced failover, a recovery or
 * a restore. */
#pragma once

#include <stdint.h>

#include "base/check.h"

/* clang-format off */
/* Identifies a cluster. The first server picks the id at random. 0 means no cluster
 * yet. */
struct cluster_id { uint64_t v; };
/* Identifies a server. The cluster assigns ids from 1 and never reuses them. */
struct server_id { uint32_t v; };
/* Identifies one run of a server process. Chosen at random at each start, and never 0. */
struct incarnation { uint64_t v; };
/* Identifies the Raft group of one shard. Group 0 is the meta shard, which stores the
 * cluster metadata. */
struct group_id { uint32_t v; };
/* A Raft term, packed as epoch << 44 | election term. The epoch increases only with a
 * forced failover, a recovery or a restore. 0 means before the first term. */
struct term { uint64_t v; };
/* An index in a group's log, counted from 1. 0 means no entry. */
struct log_index { uint64_t v; };
/* Monotonic time in nanoseconds since this server started. */
struct instant { uint64_t ns; };
/* Unix time in milliseconds. This clock may jump, so use it for expiry times and not for
 * timeouts. */
struct wall_time { int64_t ms; };
/* Identifies a connection to a client or another server. Never reused. */
struct conn_id { uint64_t v; };
/* clang-format on */

/* Returns whether `id` is one of the `n` elements of `ids`. */
static inline bool server_ids_contain(const struct server_id *ids, uint32_t n, struct server_id id)
{
    for (uint32_t i = 0; i < n; i++)
        if (ids[i].v == id.v) return true;
    return false;
}

enum { TERM_EPOCH_SHIFT = 44 };

/* Returns the epoch of `t`: the high bits, which increase only with a forced failover, a
 * recovery or a restore. */
static inline uint32_t term_epoch(struct term t)
{
    return (uint32_t)(t.v >> TERM_EPOCH_SHIFT);
}

/* Returns the election term of `t` without the epoch. This is the number shown to
 * users. */
static inline uint64_t term_number(struct term t)
{
    return t.v & ((UINT64_C(1) << TERM_EPOCH_SHIFT) - 1);
}

/* Returns the term after `t`. Aborts if the election term would overflow into the
 * epoch. */
static inline struct term term_next(struct term t)
{
    struct term next = {t.v + 1};
    check(term_epoch(next) == term_epoch(t));
    return next;
}

/* Returns the lowest term of `epoch`, whose election term is 0. */
static inline struct term term_of_epoch(uint32_t epoch)
{
    return (struct term){(uint64_t)epoch << TERM_EPOCH_SHIFT};
}

#define NS_PER_MS UINT64_C(1000000)
#define NS_PER_SEC UINT64_C(1000000000)
