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
#include "route/outage.h"

/* Writes the servers to list for a slot range, including the master, and returns their
 * number. */
static uint32_t copies_of(const struct slot_map_range *p,
                          struct server_id out[2 * META_REPLICAS_MAX])
{
    if (p->shard != NULL) return admin_members(p->shard, out);
    out[0] = p->master;
    return 1;
}

/* ---- NODES, INFO ---- */

/* Returns the config epoch under --present cluster. The epoch grows whenever the set of
 * masters changes, and is based on the wall clock so that it also grows across restarts.
 * Epochs of different servers are not comparable, because each server notices a failure
 * at its own time. Clients compare at most the epochs that one server reports. */
static uint64_t divided_epoch(const struct slot_map *t)
{
    struct server *s = t->s;
    const uint64_t seen = t->hash, now = (uint64_t)s->wall.ms / 1000;

    if (seen != s->admin->deal_seen)
        s->admin->deal_epoch = now > s->admin->deal_epoch ? now : s->admin->deal_epoch + 1;
    s->admin->deal_seen = seen;
    return s->admin->deal_epoch;
}

/* Returns the config epoch that the Redis Cluster commands report. Except under --present
 * cluster, this is the Raft term of the first shard of keyspace `default`. The epoch
 * therefore grows with each new leader, and is equal on all servers that know that
 * leader. */
static uint64_t epoch(const struct slot_map *t)
{
    struct server *s = t->s;
    if (t->is_divided) return divided_epoch(t);

    const struct meta_shard *shard = admin_default_shard(s, 0);
    const struct group_state *gs = shard == NULL ? NULL : server_group_state_find(s, shard->group);

    if (gs == NULL) return 0;
    return gs->shard != NULL ? shard_term(gs->shard).v : gs->route->leader_hint_term.v;
}

static void node_slots(const struct slot_map *t, struct server_id id, struct buf *out)
{
    struct slot_map_range part;

    for (uint32_t i = 0; slot_map_range(t, i, &part); i++)
        if (part.master.v == id.v) buf_putf(out, " %u-%u", part.slots.first, part.slots.end - 1);
}

/* Returns whether `host` is a name and not an IP address. CLUSTER NODES prints a host
 * name after the address, as Redis does, and clients connect to that name. */
static bool is_host_name(const char *host)
{
    bool letters = false;

    for (; *host != 0; host++) {
        if (*host == ':') return false; /* Only an IPv6 address contains a colon. */
        letters |= (*host < '0' || *host > '9') && *host != '.';
    }
    return letters;
}

/* Returns whether the client is sennit's own CLI, which expects server names in the host
 * name field of CLUSTER NODES. The CLI is recognized by having sent SERVER LIST. The CLI
 * of version 0.1.0 is recognized by a pattern that no library has: its first two
 * commands, after any AUTH, are both CLUSTER NODES. */
static bool reads_names(const struct server *s, struct client_ctx *c)
{
    const uint64_t before = s->config.password.len > 0 ? 1 : 0;

    if (c->cluster_nodes_command == before + 1 && c->commands_total == before + 2)
        c->expects_server_names = true;
    c->cluster_nodes_command = c->commands_total;
    return c->expects_server_names;
}

static void node(const struct slot_map *t, const struct meta_server *server,
                 struct server_id master, bool with_name, struct buf *out)
{
    const struct server *s = t->s;
    const bool up = admin_is_up(s, server->id);
    char id[ADMIN_NODE_ID_MAX], its_master[ADMIN_NODE_ID_MAX] = "-";
    struct address client, peer;
    struct buf slots = buf_new(s->mem);

    node_slots(t, server->id, &slots);
    const bool replica = !t->is_divided && slots.len == 0 && server->id.v != master.v;
    admin_address_of(s, server->id, &client);
    admin_address(meta_text_bytes(&server->peer_address), &peer);
    admin_node_id(s, server->id, id);
    if (replica) admin_node_id(s, master, its_master);
    const char *host = with_name ? server->name.at : is_host_name(client.host) ? client.host : "";
    buf_putf(out, "%s %s:%lld@%lld%s%s %s%s%s %s 0 0 %llu %s", id, client.host,
             (long long)client.port, (long long)peer.port, host[0] != 0 ? "," : "", host,
             server->id.v == s->identity.server.v ? "myself," : "", replica ? "slave" : "master",
             up ? "" : ",fail?", its_master, (unsigned long long)epoch(t),
             up ? "connected" : "disconnected");
    buf_put(out, slots.at, slots.len);
    buf_put_u8(out, '\n');
    buf_free(&slots);
}

static void nodes(const struct slot_map *t, struct reply *r)
{
    struct server *s = t->s;
    const struct meta_shard *shard = admin_default_shard(s, 0);
    const struct server_id master = shard == NULL ? s->identity.server : admin_master(s, shard);
    const bool with_names = reads_names(s, s->admin->asking);
    struct buf text = buf_new(s->mem);

    for (uint32_t i = 0; i < s->meta.n_servers; i++)
        node(t, s->meta.servers[i], master, with_names, &text);
    reply_verbatim(r, "txt", buf_bytes(&text));
    buf_free(&text);
}

/* Returns the leader of a shard, or id 0 if this server knows of none. A server without a
 * replica does not see elections. Such a server assumes that the server from
 * admin_master() is the leader, if that server is reachable. */
static struct server_id leads(const struct server *s, const struct meta_shard *shard)
{
    const struct group_state *gs = server_group_state_find(s, shard->group);
    const struct server_id master = admin_master(s, shard);

    if (outage_is_partitioned(s, shard->group)) return (struct server_id){0};
    if (gs != NULL && gs->shard != NULL) return admin_leader(s, shard->group);
    return admin_is_up(s, master) ? master : (struct server_id){0};
}

/* Executes CLUSTER INFO. A slot counts as ok if its shard has a leader, regardless of
 * which server is reported as its master. */
static void info(const struct slot_map *t, struct reply *r)
{
    struct server *s = t->s;
    struct buf text = buf_new(s->mem);
    const struct meta_shard *shard;
    uint32_t slots = 0, led = 0;

    for (uint32_t i = 0; (shard = admin_default_shard(s, i)) != NULL; i++) {
        const uint32_t n = (uint32_t)shard->slot_last - shard->slot_first + 1;
        slots += n;
        if (leads(s, shard).v != 0) led += n;
    }
    buf_putf(&text,
             "cluster_enabled:1\r\ncluster_state:%s\r\ncluster_slots_assigned:%u\r\n"
             "cluster_slots_ok:%u\r\ncluster_slots_pfail:0\r\ncluster_slots_fail:%u\r\n"
             "cluster_known_nodes:%u\r\ncluster_size:%u\r\ncluster_current_epoch:%llu\r\n"
             "cluster_my_epoch:%llu\r\ncluster_feature_level:%u\r\n",
             led == slots && slots > 0 ? "ok" : "fail", slots, led, slots - led, s->meta.n_servers,
             t->is_divided ? slot_map_masters(t) : led > 0, (unsigned long long)epoch(t),
             (unsigned long long)epoch(t), s->meta.cluster.feature_level);
    reply_verbatim(r, "txt", buf_bytes(&text));
    buf_free(&text);
}

/* ---- SLOTS ---- */

static void slot_node(const struct server *s, struct server_id id, struct reply *r)
{
    struct address at;
    char text[ADMIN_NODE_ID_MAX];

    admin_address_of(s, id, &at);
    admin_node_id(s, id, text);
    reply_array(r, 4);
    reply_bulk_str(r, at.host);
    reply_int(r, at.port);
    reply_bulk_str(r, text);
    reply_array(r, 0);
}

/* Executes CLUSTER SLOTS. Replicas that clients should not use, normally the unreachable
 * ones (steer_offers()), are left out. Clients read from the listed replicas and would
 * wait for a replica that is down. */
static void slots(const struct slot_map *t, struct reply *r)
{
    struct slot_map_range part;

    reply_array(r, t->n_ranges);
    for (uint32_t i = 0; slot_map_range(t, i, &part); i++) {
        struct server_id all[2 * META_REPLICAS_MAX];
        const uint32_t n_all = copies_of(&part, all);
        uint32_t others = 0;
        for (uint32_t j = 0; j < n_all; j++)
            if (all[j].v != part.master.v && steer_offers(t->s, t->away, all[j]))
                all[others++] = all[j];
        reply_array(r, 3u + others);
        reply_int(r, part.slots.first);
        reply_int(r, part.slots.end - 1);
        slot_node(t->s, part.master, r);
        for (uint32_t j = 0; j < others; j++)
            slot_node(t->s, all[j], r);
    }
}

/* ---- SHARDS ---- */

/* Returns the log index that server `id` has reached in a shard. Only the leader knows
 * this for other servers, so a follower returns its own applied index. */
static uint64_t offset_of(const struct server *s, const struct meta_shard *shard,
                          struct server_id id)
{
    const struct group_state *gs = server_group_state_find(s, shard->group);
    struct raft_peer_status peer;

    if (gs == NULL || gs->shard == NULL) return 0;
    if (id.v != s->identity.server.v && raft_find_peer_status(shard_raft(gs->shard), id, &peer))
        return peer.match.v;
    return shard_applied_index(gs->shard).v;
}

/* Writes the CLUSTER SHARDS entry of server `id` for the hash slot range `part`. Under
 * --present cluster a range does not correspond to a shard, so the replication offset is
 * taken from the first shard of keyspace `default`. */
static void shard_node(const struct slot_map *t, const struct slot_map_range *part,
                       struct server_id id, struct reply *r)
{
    const struct server *s = t->s;
    const struct meta_shard *shard = part->shard != NULL ? part->shard : admin_default_shard(s, 0);
    struct address at;
    char text[ADMIN_NODE_ID_MAX];

    admin_address_of(s, id, &at);
    admin_node_id(s, id, text);
    reply_map(r, 7);
    reply_bulk_str(r, "id");
    reply_bulk_str(r, text);
    reply_bulk_str(r, "port");
    reply_int(r, at.port);
    reply_bulk_str(r, "ip");
    reply_bulk_str(r, at.host);
    reply_bulk_str(r, "endpoint");
    reply_bulk_str(r, at.host);
    reply_bulk_str(r, "role");
    reply_bulk_str(r, id.v == part->master.v ? "master" : "replica");
    reply_bulk_str(r, "replication-offset");
    reply_int(r, shard == NULL ? 0 : (int64_t)offset_of(s, shard, id));
    reply_bulk_str(r, "health");
    reply_bulk_str(r, steer_offers(s, t->away, id) ? "online" : "fail");
}

static void shards(const struct slot_map *t, struct reply *r)
{
    struct slot_map_range part;

    reply_array(r, t->n_ranges);
    for (uint32_t i = 0; slot_map_range(t, i, &part); i++) {
        struct server_id all[2 * META_REPLICAS_MAX];
        const uint32_t n_all = copies_of(&part, all);
        reply_map(r, 2);
        reply_bulk_str(r, "slots");
        reply_array(r, 2);
        reply_int(r, part.slots.first);
        reply_int(r, part.slots.end - 1);
        reply_bulk_str(r, "nodes");
        reply_array(r, n_all);
        for (uint32_t j = 0; j < n_all; j++)
            shard_node(t, &part, all[j], r);
    }
}

void admin_cluster(struct server *s, const struct command *command, const struct bytes *args,
                   struct reply *r)
{
    const struct meta_shard *shard = admin_default_shard(s, 0);
    struct slot_map t;
    char text[ADMIN_NODE_ID_MAX];

    slot_map_init(&t, s, s->admin->asking);
    if (shard != NULL) request_discover_leader(s, shard->group);
    switch ((int)command->id) {
    case COMMAND_CLUSTER_INFO: info(&t, r); return;
    case COMMAND_CLUSTER_NODES: nodes(&t, r); return;
    case COMMAND_CLUSTER_SLOTS: slots(&t, r); return;
    case COMMAND_CLUSTER_SHARDS: shards(&t, r); return;
    case COMMAND_CLUSTER_KEYSLOT: reply_int(r, key_slot(args[2])); return;
    }
    check(command->id == COMMAND_CLUSTER_MYID);
    admin_node_id(s, s->identity.server, text);
    reply_bulk_str(r, text);
}
