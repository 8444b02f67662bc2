/* SPDX-License-Identifier: Apache-2.0 */
/* Plans the operations that turn a target keyspace into a snapshot of the source, and transfers
 * only the buckets that differ. The target's keys must not change meanwhile.
 *
 * A snapshot applies its effects to an empty keyspace. If the first run of a bucket has the exact
 * hash of the target's bucket, the target already has the result of that run, and the run is
 * skipped. This holds whatever the source writes meanwhile, and for any order of the runs.
 *
 *  1. Sum the hashes of the target's buckets.
 *  2. Read the source's snapshots as hashes, and fetch each run that cannot be skipped.
 *  3. List the target's keys in the buckets that had no skipped run.
 *  4. Delete those keys and apply the fetched effects, except for the keys with equal hashes. */
#pragma once

#include "mirror/diff/scanner.h"

/* The size of the effects that a session holds in memory. */
enum { DIFFERENCE_BYTES_MAX = 128 << 20 };

struct difference_request {
    struct bytes keyspace;
    bool is_leaderless;
    bool skips_keys;      /* Only the source's locks, fencing tokens and request ids are wanted. */
    struct bytes streams; /* The source's streams, as saved_stream_encode() writes them. */
    size_t bytes_max;
};

struct difference {
    struct buf deletes, effects; /* Two plans (target/plan.h), to be applied in this order. */
    struct buf request_ids;      /* A third plan, with the request ids of MODE raft or primary. */
    struct buf streams;          /* The source's streams, at the ends of their snapshots. */
    uint64_t n_keys;             /* The number of keys that the plans change. */
    bool is_complete;
};

/* Fills *out, which must be freed whatever the result is. Returns NULL, or else the scanner that
 * has the error. */
const struct scanner *difference_find(struct scanner sides[N_SIDES],
                                      const struct difference_request *request,
                                      struct difference *out);
/* Frees a difference, which may be zeroed. */
void difference_free(struct difference *d);
