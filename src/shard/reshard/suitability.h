/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the keys and locks of a replica that would stop a logical resharding. The search runs in
 * limited steps, and the replica keeps no state between them. */
#pragma once

#include "shard/shard.h"

/* The numbers are sent to other servers. */
enum obstacle {
    OBSTACLE_STREAM = 1,       /* MODE paxos has no streams. */
    OBSTACLE_LARGE_COLLECTION, /* The collection exceeds the limits of MODE paxos. */
    OBSTACLE_LARGE_ELEMENT,    /* An element exceeds the limit of MODE multi. */
    OBSTACLE_SIBLINGS,         /* The key has several different values. */
    OBSTACLE_LOCK,             /* The lock is held. */
    OBSTACLE_END,
};

#define SUITABILITY_COMPLETE UINT64_MAX

struct suitability_search {
    uint32_t wanted;     /* One bit for each enum obstacle to look for. */
    struct bytes prefix; /* The keyspace prefix of the keys to examine, or empty for all keys. */
    struct wall_time now;
    /* Where the search continues: a position in the iteration order or SUITABILITY_COMPLETE, and a
     * number of elements of the collection at that position. Both begin at 0. */
    uint64_t position, rank;
    void (*found)(void *ctx, enum obstacle obstacle, struct bytes key);
    void *ctx;
};

/* Returns the bits of the obstacles that keys can meet when they move between keyspaces with these
 * options. `resolves_siblings` is set if the command has the option SIBLINGS. */
uint32_t suitability_possible_obstacles(const struct policy *from, const struct policy *to,
                                        bool resolves_siblings);
/* Examines the next items. Returns false if a record is corrupt. */
MUST_USE bool suitability_search_step(struct shard *s, struct suitability_search *search);
