/* SPDX-License-Identifier: Apache-2.0 */
/* The helpers that the other files of this module share, and the module's state. */
#include "admin/admin.h"

#include <stdio.h>

#include "admin/sentinel_events.h"
#include "base/hash.h"
#include "base/text.h"
#include "meta/record.h"
#include "replication/raft/raft.h"
#include "route/outage.h"
#include "shard/shard.h"

struct server_id admin_known_leader(const struct server *s, struct group_id group)
{
    const struct group_state *gs = server_group_state_find(s, group);

    if (gs == NULL) return (struct server_id){0};
    return gs->shard != NULL ? shard_leader(gs->shard) : gs->route->leader_hint;
}

void admin_parse_address(struct bytes text, struct host_port *out)
{
    size_t colon = text.len;

    *out = (struct host_port){.port = 0};
    while (colon > 0 && text.at[colon - 1] != ':')
        colon--;
    if (colon == 0) return;
    const struct bytes port = {text.at + colon, text.len - colon};
    struct bytes host = {text.at, colon - 1};
    if (host.len >= 2 && host.at[0] == '[' && host.at[host.len - 1] == ']')
        host = (struct bytes){host.at + 1, host.len - 2};
    if (!parse_i64(port, &out->port)) out->port = 0;
    snprintf(out->host, sizeof out->host, "%.*s", BYTES_ARGS(host));
}

void admin_format_node_id(const struct server *s, struct server_id id, char out[ADMIN_NODE_ID_MAX])
{
    uint8_t seed[12];

    store_u64le(seed, s->identity.cluster.v);
    store_u32le(seed + 8, id.v);
    snprintf(out, ADMIN_NODE_ID_MAX, "%08x%016llx%016llx", id.v,
             (unsigned long long)s->identity.cluster.v,
             (unsigned long long)hash64((struct bytes){seed, sizeof seed}));
}

bool admin_is_server_up(const struct server *s, struct server_id id)
{
    return id.v == s->identity.server.v ||
           (peer_is_reachable(s, id) && outage_is_server_responsive(s, id));
}

void admin_client_address(const struct server *s, struct server_id id, struct host_port *out)
{
    const struct meta_server *server = meta_server(&s->meta, id);

    admin_parse_address(server == NULL ? BYTES_OF("") : meta_text_bytes(&server->client_address),
                        out);
}

const struct meta_shard *admin_default_shard(const struct server *s, uint32_t i)
{
    const struct meta_keyspace *k = meta_keyspace_by_name(&s->meta, BYTES_OF("default"));
    return k == NULL ? NULL : meta_keyspace_shard_at(&s->meta, k->id, i);
}

struct server_id admin_reported_master(const struct server *s, const struct meta_shard *shard)
{
    const struct server_id leader = admin_known_leader(s, shard->group);
    struct server_id up[2 * META_REPLICAS_MAX];

    if (steer_should_redirect_shard(s, shard)) {
        const struct server_id guess = steer_guess_master(s, shard);
        if (guess.v != 0) return guess;
    }
    if (leader.v != 0 && admin_is_server_up(s, leader)) return leader;
    if (shard->preferred_leader.v != 0 && admin_is_server_up(s, shard->preferred_leader))
        return shard->preferred_leader;
    if (admin_list_reachable_members(s, shard, up) > 0) return up[0];
    return leader.v != 0 || shard->n_voters == 0 ? leader : shard->voters[0];
}

uint32_t admin_list_reachable_members(const struct server *s, const struct meta_shard *shard,
                                      struct server_id out[2 * META_REPLICAS_MAX])
{
    const uint32_t n = meta_shard_list_members(shard, out);
    uint32_t up = 0;

    for (uint32_t i = 0; i < n; i++)
        if (admin_is_server_up(s, out[i])) out[up++] = out[i];
    return up;
}

uint32_t admin_list_replicas(const struct server *s, enum client_port via,
                             struct admin_replica **out, uint64_t *position)
{
    const struct meta *m = &s->meta;
    /* Allocate one element per server, plus a scratch element. The scratch element
     * receives the lag of Raft peers that are no longer cluster members, and is never
     * reported. */
    struct admin_replica *all = mem_alloc_zeroed(s->mem, (m->n_servers + 1) * sizeof *all);
    uint32_t n = 0;

    *position = 0;
    for (uint32_t i = 0; i < s->n_groups; i++) {
        const struct shard *shard = s->all_groups[i]->shard;
        struct raft_peer_status peer;
        if (shard == NULL) continue;
        const uint64_t applied = shard_applied_index(shard).v;
        *position += applied;
        for (uint32_t p = 0; raft_get_peer_status(shard_raft(shard), p, &peer); p++)
            if (peer.match.v < applied)
                all[meta_server_index(m, peer.id)].lag_entries += applied - peer.match.v;
    }
    for (uint32_t i = 0; i < m->n_servers; i++) {
        const struct server_id id = m->servers[i]->id;
        if (id.v == s->identity.server.v || !admin_is_server_up(s, id)) continue;
        if (via != PORT_MAIN && !address_is_listed(s, id, PORT_REPLICA)) continue;
        all[n] = all[i];
        all[n].last_contact_s = (s->now.ns - peer_last_contact(s, id).ns) / NS_PER_SEC;
        address_as_replica(s, id, via, &all[n++].address);
    }
    *out = all;
    return n;
}

void admin_replicas_free(const struct server *s, struct admin_replica *all)
{
    mem_free(s->mem, all, (s->meta.n_servers + 1) * sizeof *all);
}

void admin_reply_node_id(struct server *s, struct reply *r)
{
    char id[ADMIN_NODE_ID_MAX];

    admin_format_node_id(s, s->identity.server, id);
    reply_bulk_str(r, id);
}

/* ---- lifecycle ---- */

void admin_init(struct server *s, client_connection_stats_fn *get_client_stats)
{
    s->admin = mem_alloc_zeroed(s->mem, sizeof *s->admin);
    s->admin->get_client_stats = get_client_stats;
}

void admin_free(struct server *s)
{
    sentinel_events_free(s);
    mem_free(s->mem, s->admin, sizeof *s->admin);
}
