/* SPDX-License-Identifier: Apache-2.0 */
/* Histories of writes, from which the tests of src/crdt compute their expected results. A site is
 * one replica. A history lists the writes of a few sites, and records for each write which writes
 * the same site had already applied.
 *
 * A set of writes is a bit mask. A set is "closed" if, for each write in the set, the set also
 * contains all writes that the write's site had applied. Every closed set is a possible state of a
 * site.
 *
 * The tests build a state by applying the writes of a set. They then check that merging two states
 * gives the state of the union of the sets. Set union is commutative, associative and idempotent,
 * so this check proves the same laws for the merge. */
#pragma once

#include <stdint.h>

#include "base/prng.h"
#include "crdt/dot.h"

enum { SITES_MAX = 5, WRITES_MAX = 48 };
enum { A, B, C }; /* The first three sites, in the order of their writer ids. */

typedef uint64_t write_mask; /* A set of writes. Bit i stands for write i. */

struct history_event {
    uint32_t site, kind;
    write_mask past; /* The writes that the site had applied before this write. */
    struct dot dot;
    int64_t time; /* The timestamp, which is later than all timestamps in `past`. */
};

struct history {
    uint32_t n, n_sites;
    struct history_event at[WRITES_MAX];
    write_mask applied[SITES_MAX];
};

static inline write_mask mask_of(uint32_t i)
{
    return UINT64_C(1) << i;
}

static inline bool mask_has(write_mask set, uint32_t i)
{
    return set >> i & 1;
}

static inline write_mask all_writes(const struct history *h)
{
    return mask_of(h->n) - 1;
}

/* Adds a write at `site` and returns the write's index. `time` is the site's clock. The
 * timestamp is raised if necessary, so that it is later than all writes that the site has
 * applied. */
uint32_t history_add_write(struct history *h, uint32_t site, uint32_t kind, int64_t time);
/* Delivers a set of writes to `site`. */
void history_deliver(struct history *h, uint32_t site, write_mask delivered);
void history_deliver_all(struct history *h); /* Delivers all writes to all sites. */

/* Sets `out` to the version vector of the writes in `set`. */
void history_vector(const struct history *h, write_mask set, struct version_vector *out);
/* Stores all closed sets that contain `base` in `out`, and returns their number. */
uint32_t history_closed_sets(const struct history *h, write_mask base, write_mask out[]);
/* Returns a write from `remaining` that can be applied next by a site that has the writes
 * `applied`. `choice` selects among the possible writes. */
uint32_t history_next_write(const struct history *h, write_mask applied, write_mask remaining,
                            uint64_t choice);

/* history_enumerate() calls `visit` for every history that extends `h` by `n` writes on three
 * sites. Each added write takes every site, every closed set as its past, each of `kinds`
 * kinds, and each of `clocks` timestamps. */
typedef void history_visit_fn(const struct history *h, void *ctx);
void history_enumerate(const struct history *h, uint32_t n, uint32_t kinds, uint32_t clocks,
                       history_visit_fn *visit, void *ctx);
/* Returns a random history of `n` writes on 2 to SITES_MAX sites. */
struct history history_random(struct prng *p, uint32_t n, uint32_t kinds);
