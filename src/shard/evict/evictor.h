/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which replica of a MODE multi shard evicts. That replica is the shard's "evictor".
 *
 * Every replica sees the same excess, and would choose other victims. If all of them evicted, each
 * would delete the excess once more. So the replicas follow these rules, which need no messages:
 *
 *  V1  A replica defers to the connected replicas with lower server ids. It also defers while it
 *      receives the evictions of such a replica through a third one. A replica that defers to none
 *      is an evictor, so each side of a partition has one.
 *  V2  A replica whose writes have waited for eviction for too long takes over, because the evictor
 *      may be unable to write. The wait grows with the number of replicas that it defers to.
 *  V3  An eviction by a replica with a lower id ends that wait, and ends a takeover.
 *  V4  If writes have waited for the longest time of V2 and the data is not shrinking, the replica
 *      takes over, and no eviction ends that takeover while writes wait. An evictor that has not
 *      received all writes evicts too little.
 *  V5  A leaving replica does not evict, and no replica defers to it. Its evictions might not reach
 *      the members, and would then be reported as lost writes.
 *  V6  If several shards share a limit, a server may reach the evictors of only some of them. Its
 *      replicas of the other shards then take over, or the former shards would have to evict the
 *      whole excess (server/evict_balance.h).
 *
 * The rules only avoid needless evictions. Several evictors do no other harm, because an eviction
 * deletes only the versions that its replica has seen. The model is in
 * tests/model/multi/eviction.py. */
#pragma once

#include "shard/shard.h"

struct evictor {
    bool defers;                   /* Another replica evicts. Always false for a leader. */
    bool has_taken_over;           /* The replica evicts because of V2, V4 or V6. */
    struct server_id expected;     /* The server that probably evicts, if `defers` is set. */
    struct instant waiting_since;  /* Since when writes have waited for an eviction, or 0. */
    struct instant deferred_until; /* When the replica last stopped deferring, or 0. */
    /* The last eviction by a replica with a lower id. */
    struct server_id last_from;
    struct instant last_at;
    bool was_indirect; /* That replica was not connected to this one. */
    /* Detects that the data is not shrinking (V4). All fields are zero unless writes wait. */
    struct evictor_starvation {
        struct instant sample_at;          /* When to sample the data size again. */
        uint64_t older_bytes, newer_bytes; /* The last two samples. */
        uint32_t n_samples;
        bool is_starved;
    } starvation;
};

/* Returns the server that probably evicts in a shard of any mode, or 0 if that is unknown. */
struct server_id shard_expected_evictor(const struct shard *s);
/* Makes a MODE multi replica that defers an evictor, until V3 ends that takeover. */
void shard_take_over_eviction(struct shard *s, struct instant now);

/* ---- for use within src/shard ---- */

/* Applies the rules. Returns when to call this function again, or 0. Requires s->evict.state. */
struct instant evictor_update(struct shard *s);
/* Records an effect that the replica on server `from` has written, as an access or an eviction. */
void evictor_on_remote_effect(struct shard *s, struct server_id from, const struct effect *e);
