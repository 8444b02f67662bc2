/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the CLUSTER subcommands in Redis Cluster's formats. The replies are only
 * routing hints, because every server accepts every request.
 *
 * slot_map.h decides which server appears as the master of each hash slot. If one master
 * has all slots, CLUSTER NODES lists all other servers as replicas, even those that store
 * no replica. The reason is that clients add up DBSIZE and KEYS over all masters, while
 * each server answers those commands for the whole keyspace. Clients choose where to read
 * from CLUSTER SLOTS and CLUSTER SHARDS, so these list only servers that store a replica.
 *
 * Under --present cluster, no replicas are listed. Some clients treat a server that is
 * listed as both master and replica as a replica only.
 *
 * A server without a quorum for `default` assigns the slots to the servers that it cannot
 * reach (steer.c). */
#include "admin/admin.h"
#include "admin/slot_map.h"
#include "base/hash.h"
#include "meta/record.h"
#include "replication/raft/raft.h"
#include "route/outage.h"
#include "route/request/request.h"
#include "shard/shard.h"

/* Writes the servers to list for a slot range, including the master, and returns their
 * number. */
static uint32_t list_range_servers(const struct slot_map_range *p,
                                   struct server_id out[2 * META_REPLICAS_MAX])
{
    if (p->shard != NULL) return meta_shard_list_members(p->shard, out);
    out[0] = p->master;
    return 1;
}

/* ---- NODES, INFO ---- */

/* Returns the config epoch under --present cluster. The epoch grows whenever the set of
 * masters changes, and is based on the wall clock so that it also grows across restarts.
 * Epochs of different servers are not comparable, because each server notices a failure
 * at its own time. Clients compare at most the epochs that one server reports. */
static uint64_t divided_slots_epoch(const struct slot_map *map)
{
    struct server *s = map->s;
    const uint64_t now = (uint64_t)s->wall.ms / 1000;
    uint64_t *epoch = &s->admin->slot_map_epoch[map->port];

    if (map->hash != s->admin->slot_map_hash[map->port]) *epoch = now > *epoch ? now : *epoch + 1;
    s->admin->slot_map_hash[map->port] = map->hash;
    return *epoch;
}

/* Returns the config epoch that the Redis Cluster commands report. Except under --present
 * cluster, this is the Raft term of the first shard of keyspace `default`. The epoch
 * therefore grows with each new leader, and is equal on all servers that know that
 * leader. */
static uint64_t cluster_config_epoch(const struct slot_map *map)
{
    struct server *s = map->s;
    if (map->is_divided) return divided_slots_epoch(map);

    const struct meta_shard *shard = admin_default_shard(s, 0);
    const struct group_state *gs = shard == NULL ? NULL : server_group_state_find(s, shard->group);

    if (gs == NULL) return 0;
    return gs->shard != NULL ? shard_term(gs->shard).v : gs->route->leader_hint_term.v;
}

static void append_node_slot_ranges(const struct slot_map *map, struct server_id id,
                                    struct buf *out)
{
    struct slot_map_range range;

    for (uint32_t i = 0; slot_map_get_range(map, i, &range); i++)
        if (range.master.v == id.v) buf_putf(out, " %u-%u", range.slots.first, range.slots.end - 1);
}

/* Returns whether `host` is a name and not an IP address. CLUSTER NODES prints a host
 * name after the address, as Redis does, and clients connect to that name. */
static bool is_host_name(const char *host)
{
    bool has_non_digit = false;

    for (; *host != 0; host++) {
        if (*host == ':') return false; /* Only an IPv6 address contains a colon. */
        has_non_digit |= (*host < '0' || *host > '9') && *host != '.';
    }
    return has_non_digit;
}

/* Returns whether the client is sennit's own CLI, which expects server names in the host
 * name field of CLUSTER NODES. The CLI is recognized by having sent SERVER LIST. The CLI
 * of version 0.1.0 is recognized by a pattern that no library has: its first two
 * commands, after any AUTH, are both CLUSTER NODES. */
static bool client_expects_server_names(const struct server *s, struct client_ctx *c)
{
    const uint64_t before = s->config.password.len > 0 ? 1 : 0;

    if (c->cluster_nodes_command == before + 1 && c->commands_total == before + 2)
        c->expects_server_names = true;
    c->cluster_nodes_command = c->commands_total;
    return c->expects_server_names;
}

static void append_cluster_node_line(const struct slot_map *map, const struct meta_server *server,
                                     struct server_id master, bool with_name, struct buf *out)
{
    const struct server *s = map->s;
    const bool up = admin_is_server_up(s, server->id);
    char id[ADMIN_NODE_ID_MAX], master_id[ADMIN_NODE_ID_MAX] = "-";
    struct host_port client, peer;
    struct buf slots = buf_new(s->mem);

    append_node_slot_ranges(map, server->id, &slots);
    const bool replica = !map->is_divided && slots.len == 0 && server->id.v != master.v;
    address_as_node(s, server->id, map->port, &client);
    admin_parse_address(meta_text_bytes(&server->peer_address), &peer);
    admin_format_node_id(s, server->id, id);
    if (replica) admin_format_node_id(s, master, master_id);
    const char *host = with_name ? server->name.at : is_host_name(client.host) ? client.host : "";
    buf_putf(out, "%s %s:%lld@%lld%s%s %s%s%s %s 0 0 %llu %s", id, client.host,
             (long long)client.port, (long long)peer.port, host[0] != 0 ? "," : "", host,
             server->id.v == s->identity.server.v ? "myself," : "", replica ? "slave" : "master",
             up ? "" : ",fail?", master_id, (unsigned long long)cluster_config_epoch(map),
             up ? "connected" : "disconnected");
    buf_put(out, slots.at, slots.len);
    buf_put_u8(out, '\n');
    buf_free(&slots);
}

void admin_cluster_nodes(const struct slot_map *map, struct reply *r)
{
    struct server *s = map->s;
    const struct meta_shard *shard = admin_default_shard(s, 0);
    const struct server_id master = shard == NULL ? s->identity.server
                                                  : admin_reported_master(s, shard);
    const bool with_names = client_expects_server_names(s, s->admin->current_client);
    struct buf text = buf_new(s->mem);

    for (uint32_t i = 0; i < s->meta.n_servers; i++)
        if (address_is_listed(s, s->meta.servers[i]->id, map->port))
            append_cluster_node_line(map, s->meta.servers[i], master, with_names, &text);
    reply_verbatim(r, "txt", buf_bytes(&text));
    buf_free(&text);
}

/* Returns the leader of a shard, or id 0 if this server knows of none. A server without a
 * replica does not see elections. Such a server assumes that the server from
 * admin_reported_master() is the leader, if that server is reachable. */
static struct server_id presumed_shard_leader(const struct server *s,
                                              const struct meta_shard *shard)
{
    const struct group_state *gs = server_group_state_find(s, shard->group);
    const struct server_id master = admin_reported_master(s, shard);

    if (outage_is_partitioned(s, shard->group)) return (struct server_id){0};
    if (gs != NULL && gs->shard != NULL) return admin_known_leader(s, shard->group);
    return admin_is_server_up(s, master) ? master : (struct server_id){0};
}

/* Executes CLUSTER INFO. A slot counts as ok if its shard has a leader, regardless of
 * which server is reported as its master. */
void admin_cluster_info(const struct slot_map *map, struct reply *r)
{
    struct server *s = map->s;
    struct buf text = buf_new(s->mem);
    const struct meta_shard *shard;
    uint32_t slots = 0, n_slots_ok = 0, n_nodes = 0;

    for (uint32_t i = 0; i < s->meta.n_servers; i++)
        n_nodes += address_is_listed(s, s->meta.servers[i]->id, map->port);
    for (uint32_t i = 0; (shard = admin_default_shard(s, i)) != NULL; i++) {
        const uint32_t n = (uint32_t)shard->slot_last - shard->slot_first + 1;
        slots += n;
        if (presumed_shard_leader(s, shard).v != 0) n_slots_ok += n;
    }
    buf_putf(&text,
             "cluster_enabled:1\r\ncluster_state:%s\r\ncluster_slots_assigned:%u\r\n"
             "cluster_slots_ok:%u\r\ncluster_slots_pfail:0\r\ncluster_slots_fail:%u\r\n"
             "cluster_known_nodes:%u\r\ncluster_size:%u\r\ncluster_current_epoch:%llu\r\n"
             "cluster_my_epoch:%llu\r\ncluster_feature_level:%u\r\n",
             n_slots_ok == slots && slots > 0 ? "ok" : "fail", slots, n_slots_ok,
             slots - n_slots_ok, n_nodes,
             map->is_divided ? slot_map_count_masters(map) : n_slots_ok > 0,
             (unsigned long long)cluster_config_epoch(map),
             (unsigned long long)cluster_config_epoch(map), s->meta.cluster.feature_level);
    reply_verbatim(r, "txt", buf_bytes(&text));
    buf_free(&text);
}

/* ---- SLOTS ---- */

static void reply_slots_node(const struct slot_map *map, struct server_id id, struct reply *r)
{
    struct host_port at;
    char text[ADMIN_NODE_ID_MAX];

    address_as_node(map->s, id, map->port, &at);
    admin_format_node_id(map->s, id, text);
    reply_array(r, 4);
    reply_bulk_str(r, at.host);
    reply_int(r, at.port);
    reply_bulk_str(r, text);
    reply_array(r, 0);
}

/* Executes CLUSTER SLOTS. Replicas that clients should not use, normally the unreachable
 * ones (steer_should_recommend_server()), are left out. Clients read from the listed replicas and
 * would wait for a replica that is down. */
void admin_cluster_slots(const struct slot_map *map, struct reply *r)
{
    struct slot_map_range range;

    reply_array(r, map->n_ranges);
    for (uint32_t i = 0; slot_map_get_range(map, i, &range); i++) {
        struct server_id all[2 * META_REPLICAS_MAX];
        const uint32_t n_all = list_range_servers(&range, all);
        uint32_t others = 0;
        for (uint32_t j = 0; j < n_all; j++)
            if (all[j].v != range.master.v &&
                steer_should_recommend_server(map->s, map->has_no_quorum, all[j]))
                all[others++] = all[j];
        reply_array(r, 3u + others);
        reply_int(r, range.slots.first);
        reply_int(r, range.slots.end - 1);
        reply_slots_node(map, range.master, r);
        for (uint32_t j = 0; j < others; j++)
            reply_slots_node(map, all[j], r);
    }
}

/* ---- SHARDS ---- */

/* Returns the log index that server `id` has reached in a shard. Only the leader knows
 * this for other servers, so a follower returns its own applied index. */
static uint64_t replication_offset(const struct server *s, const struct meta_shard *shard,
                                   struct server_id id)
{
    const struct group_state *gs = server_group_state_find(s, shard->group);
    struct raft_peer_status peer;

    if (gs == NULL || gs->shard == NULL) return 0;
    if (id.v != s->identity.server.v && raft_find_peer_status(shard_raft(gs->shard), id, &peer))
        return peer.match.v;
    return shard_applied_index(gs->shard).v;
}

/* Writes the CLUSTER SHARDS entry of server `id` for the hash slot range `range`. Under
 * --present cluster a range does not correspond to a shard, so the replication offset is
 * taken from the first shard of keyspace `default`. */
static void reply_shards_node(const struct slot_map *map, const struct slot_map_range *range,
                              struct server_id id, struct reply *r)
{
    const struct server *s = map->s;
    const struct meta_shard *shard = range->shard != NULL ? range->shard
                                                          : admin_default_shard(s, 0);
    struct host_port at;
    char text[ADMIN_NODE_ID_MAX];

    address_as_node(s, id, map->port, &at);
    admin_format_node_id(s, id, text);
    reply_map(r, 7);
    reply_map_field_str(r, "id", text);
    reply_map_field_int(r, "port", at.port);
    reply_map_field_str(r, "ip", at.host);
    reply_map_field_str(r, "endpoint", at.host);
    reply_map_field_str(r, "role", id.v == range->master.v ? "master" : "replica");
    reply_map_field_int(r, "replication-offset",
                        shard == NULL ? 0 : (int64_t)replication_offset(s, shard, id));
    reply_map_field_str(
        r, "health", steer_should_recommend_server(s, map->has_no_quorum, id) ? "online" : "fail");
}

void admin_cluster_shards(const struct slot_map *map, struct reply *r)
{
    struct slot_map_range range;

    reply_array(r, map->n_ranges);
    for (uint32_t i = 0; slot_map_get_range(map, i, &range); i++) {
        struct server_id all[2 * META_REPLICAS_MAX];
        const uint32_t n_all = list_range_servers(&range, all);
        reply_map(r, 2);
        reply_bulk_str(r, "slots");
        reply_array(r, 2);
        reply_int(r, range.slots.first);
        reply_int(r, range.slots.end - 1);
        reply_bulk_str(r, "nodes");
        reply_array(r, n_all);
        for (uint32_t j = 0; j < n_all; j++)
            reply_shards_node(map, &range, all[j], r);
    }
}

void admin_cluster_myid(const struct slot_map *map, struct reply *r)
{
    admin_reply_node_id(map->s, r);
}

/* Starts looking for the leader that the slot map depends on. */
static void discover_default_leader(struct server *s)
{
    const struct meta_shard *shard = admin_default_shard(s, 0);

    if (shard != NULL) request_discover_leader(s, shard->group);
}

void admin_with_slot_map(struct server *s, slot_map_reply_fn *reply, struct reply *r)
{
    struct slot_map map;

    slot_map_init(&map, s, s->admin->current_client);
    discover_default_leader(s);
    reply(&map, r);
}

void admin_cluster_keyslot(struct server *s, struct bytes key, struct reply *r)
{
    discover_default_leader(s);
    reply_int(r, key_slot(key));
}
