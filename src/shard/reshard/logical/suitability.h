/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the keys and locks of a replica that would stop a logical resharding, and estimates the
 * size that the keys will have. The search runs in limited steps,
 * and the replica keeps no state between them. */
#pragma once

#include "meta/admission/admission.h"
#include "shard/shard.h"

/* These values continue enum obstacle. They ask for the size of the keys in a mode other than
 * multi, and in MODE multi. The numbers are sent to other servers. */
enum { SUITABILITY_SIZE = OBSTACLE_END, SUITABILITY_MULTI_SIZE };

#define SUITABILITY_COMPLETE UINT64_MAX

struct suitability_search {
    uint32_t wanted;     /* One bit for each enum obstacle or size to look for. */
    struct bytes prefix; /* The keyspace prefix of the keys to examine, or empty for all keys. */
    struct wall_time now;
    /* Where the search continues: a position in the iteration order or SUITABILITY_COMPLETE, and a
     * number of elements of the collection at that position. Both begin at 0. */
    uint64_t position, rank;
    uint64_t estimated_bytes; /* A step adds the size of its keys, if a size is wanted. */
    void (*found)(void *ctx, enum obstacle obstacle, struct bytes key);
    void *ctx;
};

/* Returns the bits of the obstacles that keys can meet when they move between keyspaces with these
 * options. `resolves_siblings` is set if the command has the option SIBLINGS. */
uint32_t suitability_possible_obstacles(const struct policy *from, const struct policy *to,
                                        bool resolves_siblings);
/* Returns the bit that asks for the size of the keys in a keyspace with these options. */
uint32_t suitability_size_request(const struct policy *to);
/* Examines the next items. Returns false if a record is corrupt. */
MUST_USE bool suitability_search_step(struct shard *s, struct suitability_search *search);
