/* SPDX-License-Identifier: Apache-2.0 */
/* A test fixture for src/meta. The fixture holds a cluster's metadata and immediately
 * applies the effects of each change, as a server does after a commit. Tests set the
 * fields below to simulate the health of the servers. */
#pragma once

#include "meta/meta.h"

struct meta_world {
    struct mem mem;
    struct buf log;     /* The effects of all changes so far, in order. */
    struct buf effects; /* The effects of the current change, not yet applied. */
    struct buf text;    /* The reply to the last command. */
    struct meta meta;
    struct meta_planner planner;
    /* If true, a keyspace's creation or drop completes only when the test calls
     * meta_world_complete_keyspaces(). */
    bool manual_completion;
    /* The number of keys with a new keyspace's prefix that each shard of `default`
     * reports. */
    uint64_t n_conflicting_keys;
    /* A shard that does not report itself as closed, or 0 if all shards do. */
    struct group_id unclosed_shard;
    /* Bit masks by server id: unreachable servers, and servers unreachable for so long
     * that they count as lost. */
    uint32_t unreachable, lost;
    struct server_id leader; /* The leader of every shard, or 0 if unknown. */
    uint32_t bad_clocks;     /* Bit mask by server id: servers whose clock is wrong. */
    bool has_registered_job;
};

/* Creates a cluster with the single server "n1" in `zone`. */
void meta_world_init(struct meta_world *w, const char *zone);
/* Frees the fixture and checks that no memory leaked. */
void meta_world_free(struct meta_world *w);
/* Sets the feature level of the cluster and of all its servers. */
void meta_world_set_feature_level(struct meta_world *w, uint32_t level);
/* Applies the effects in w->effects and moves them to w->log. */
void meta_world_commit(struct meta_world *w);
/* Adds a server in `zone` and returns the new id. The server's name is "n" followed by
 * the id. */
struct server_id meta_world_join(struct meta_world *w, const char *zone);
/* Executes a KEYSPACE or SERVER command, applies the effects, and returns the RESP reply. Also
 * calls meta_world_complete_keyspaces(), unless w->manual_completion is set. */
const char *meta_world_command(struct meta_world *w, const char *line);
/* Calls meta_complete_create_or_drop() until nothing changes, and returns the number of changes. */
uint32_t meta_world_complete_keyspaces(struct meta_world *w);
/* Returns callbacks that report the server health and leader set in `w`. */
struct meta_observer meta_world_observer(struct meta_world *w);
/* Marks all shards as settled, as if each leader had brought its membership to the
 * target. */
void meta_world_settle_shards(struct meta_world *w);
/* Calls meta_plan_placement() until nothing changes, and returns the number of changes. Each new
 * target is reached immediately. */
uint32_t meta_world_plan(struct meta_world *w);
/* Returns the voters and learners of a shard's target, in the form "1 2 3 | 4". */
const char *meta_world_members(struct meta_world *w, uint32_t group);
