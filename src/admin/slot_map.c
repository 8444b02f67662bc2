/* SPDX-License-Identifier: Apache-2.0 */
/* Assigns the hash slots to the masters that Redis Cluster clients see (slot_map.h). */
#include "admin/slot_map.h"

static bool may_be_master(const struct slot_map *map, struct server_id id)
{
    return steer_should_recommend_server(map->s, map->has_no_quorum, id) &&
           address_is_listed(map->s, id, map->port);
}

/* Returns the master of shard number `i`: its planned leader, or else another replica. If
 * clients should use none of the replicas, some other server forwards the requests. */
static struct server_id choose_shard_master(const struct slot_map *map,
                                            const struct meta_shard *shard, uint32_t i)
{
    struct server_id members[2 * META_REPLICAS_MAX];
    const uint32_t n = meta_shard_list_members(shard, members);

    if (shard->preferred_leader.v != 0 && may_be_master(map, shard->preferred_leader))
        return shard->preferred_leader;
    for (uint32_t j = 0; j < n; j++)
        if (may_be_master(map, members[(i + j) % n])) return members[(i + j) % n];
    return map->recommended[i % map->n_recommended];
}

bool slot_map_get_range(const struct slot_map *map, uint32_t i, struct slot_map_range *out)
{
    if (i >= map->n_ranges) return false;
    if (map->follows_shards) {
        const struct meta_shard *shard = admin_default_shard(map->s, i);
        *out = (struct slot_map_range){.slots = {shard->slot_first, shard->slot_last + 1u},
                                       .master = choose_shard_master(map, shard, i)};
    } else if (map->is_divided) {
        *out = (struct slot_map_range){
            .slots = {i * SLOTS / map->n_ranges, (i + 1) * SLOTS / map->n_ranges},
            .master = map->recommended[i]};
    } else {
        const struct meta_shard *shard = admin_default_shard(map->s, 0);
        *out = (struct slot_map_range){{0, SLOTS}, admin_reported_master(map->s, shard), shard};
    }
    return true;
}

void slot_map_init(struct slot_map *map, struct server *s, const struct client_ctx *c)
{
    const struct meta_shard *first = admin_default_shard(s, 0);
    const bool divides = presentation_role_for_client(s, c).divides_slots;
    struct slot_map_range range;

    *map = (struct slot_map){.s = s,
                             .port = presentation_port(c),
                             .has_no_quorum = steer_should_redirect_shard(s, first),
                             .n_ranges = first != NULL};
    for (uint32_t i = 0; divides && i < s->meta.n_servers; i++)
        if (may_be_master(map, s->meta.servers[i]->id))
            map->recommended[map->n_recommended++] = s->meta.servers[i]->id;
    /* A partitioned server may know of no other Cluster port. */
    if (map->n_recommended == 0 && map->port == PORT_CLUSTER)
        map->recommended[map->n_recommended++] = s->identity.server;
    if (map->n_recommended == 0) return;

    map->is_divided = true;
    map->follows_shards = admin_default_shard(s, 1) != NULL;
    if (!map->follows_shards) map->n_ranges = map->n_recommended;
    while (map->follows_shards && admin_default_shard(s, map->n_ranges) != NULL)
        map->n_ranges++;
    for (uint32_t i = 0; slot_map_get_range(map, i, &range); i++) {
        const uint64_t words[2] = {map->hash, range.master.v};
        map->hash = hash64((struct bytes){(const uint8_t *)words, sizeof words});
    }
}

uint32_t slot_map_count_masters(const struct slot_map *map)
{
    bool counted[META_SERVERS_MAX + 1] = {false};
    struct slot_map_range range;
    uint32_t n = 0;

    for (uint32_t i = 0; slot_map_get_range(map, i, &range); i++) {
        const uint32_t at = meta_server_index(&map->s->meta, range.master);
        n += !counted[at];
        counted[at] = true;
    }
    return n;
}

/* Computes the client's assignment and this server's slots in it. Returns false if the server's
 * replies cover all slots. */
static bool find_own_slots(struct slot_map *map, struct server *s, const struct client_ctx *c,
                           struct slot_set *out)
{
    struct slot_map_range range;
    bool has_all = true;

    if (s->config.present != PRESENT_CLUSTER && c->port != PORT_CLUSTER) return false;
    slot_map_init(map, s, c);
    if (!map->is_divided || !may_be_master(map, s->identity.server)) return false;
    *out = (struct slot_set){0};
    for (uint32_t i = 0; slot_map_get_range(map, i, &range); i++) {
        if (range.master.v == s->identity.server.v)
            slot_set_add_range(out, range.slots);
        else
            has_all = false;
    }
    return !has_all;
}

bool slot_map_own_slots(struct server *s, const struct client_ctx *c, struct slot_set *out)
{
    struct slot_map map;

    return find_own_slots(&map, s, c, out);
}

bool slot_map_pubsub_scope(struct server *s, const struct client_ctx *c, struct pubsub_scope *out)
{
    bool has_slots[META_SERVERS_MAX + 1] = {false};
    struct slot_map map;
    struct slot_map_range range;

    if (!find_own_slots(&map, s, c, &out->slots)) return false;
    for (uint32_t i = 0; slot_map_get_range(&map, i, &range); i++)
        has_slots[meta_server_index(&s->meta, range.master)] = true;
    out->n_servers = 0;
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        if (has_slots[i] ? id.v == s->identity.server.v : slot_set_contains(&out->slots, 0))
            out->servers[out->n_servers++] = id;
    }
    return true;
}
