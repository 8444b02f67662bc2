/* SPDX-License-Identifier: Apache-2.0 */
/* Assigns the hash slots to the masters that Redis Cluster clients see. The assignment is
 * only a routing hint, because every server accepts requests for all slots.
 *
 *  - Unless --present is cluster, the leader of the first shard of `default` is the master
 *    of all slots.
 *  - Under --present cluster, the slots are divided. If `default` has several shards, each
 *    shard's slots belong to its planned leader, so that requests need no forwarding. If
 *    `default` has one shard, each reachable server gets an equal range.
 *  - The Cluster port divides the slots in the same way among the servers that have such a port.
 *
 * A divided assignment depends only on the cluster metadata and on which servers are
 * reachable, and not on elections. The servers therefore agree on it, and their replies
 * to SCAN, KEYS and DBSIZE add up to the whole keyspace. */
#pragma once

#include "admin/admin.h"
#include "pubsub/pubsub.h"
#include "route/fanout/slot_set.h"

struct slot_map {
    struct server *s;
    enum client_port port; /* The port whose addresses the client gets. */
    bool has_no_quorum;    /* This server has no quorum and sends clients to other servers. */
    bool is_divided;
    bool follows_shards; /* Range i consists of the slots of shard i of `default`. */
    uint32_t n_ranges;
    uint64_t hash; /* If `is_divided`: changes whenever a range changes its master. */
    /* If `is_divided`: the servers that clients should use, ordered by id. */
    uint32_t n_recommended;
    struct server_id recommended[META_SERVERS_MAX];
};

struct slot_map_range {
    struct slot_range slots;
    struct server_id master;
    /* The shard whose replicas are listed for the range. NULL if the slots are divided. */
    const struct meta_shard *shard;
};

/* Computes the assignment that client `c` sees. */
void slot_map_init(struct slot_map *map, struct server *s, const struct client_ctx *c);
/* Sets *out to range `i`. Returns false if there is no such range. */
bool slot_map_get_range(const struct slot_map *map, uint32_t i, struct slot_map_range *out);
/* Returns the number of servers that have slots in a divided assignment. */
uint32_t slot_map_count_masters(const struct slot_map *map);
/* Returns whether commands such as KEYS must report only some hash slots to client `c`,
 * because the client combines the replies of all masters. If so, `out` has this server's
 * slots. */
bool slot_map_own_slots(struct server *s, const struct client_ctx *c, struct slot_set *out);
/* Returns whether PUBSUB must report only some subscribers to client `c`, because the client adds
 * up the replies of all masters. If so, `out` has those of this server. The master of slot 0 also
 * reports the subscribers of the servers without slots, which the client may not know. */
bool slot_map_pubsub_scope(struct server *s, const struct client_ctx *c, struct pubsub_scope *out);
