/* SPDX-License-Identifier: Apache-2.0 */
/* Implements SERVER LIST. For each server, the reply has the state, the addresses, the
 * number of replicas that the cluster metadata assigns to it, and the progress of a drain
 * or removal. */
#include "admin/admin.h"
#include "admin/member.h"
#include "meta/record.h"
#include "peer/clock_sync.h"
#include "peer/links.h"
#include "peer/tls_failure.h"

struct assigned_shards {
    uint32_t n_replicas, n_preferred_leader;
};

static struct assigned_shards count_assigned_shards(const struct server *s, struct server_id id)
{
    struct assigned_shards h = {0};

    for (uint32_t i = 0; i < s->meta.n_shards; i++) {
        const struct meta_shard *shard = s->meta.shards[i];
        if (shard->group.v == META_GROUP) continue;
        h.n_replicas += meta_shard_has_member(shard, id);
        h.n_preferred_leader += shard->preferred_leader.v == id.v;
    }
    return h;
}

const char *admin_server_state_name(const struct meta_server *server, uint32_t n_replicas)
{
    switch (server->state) {
    case SERVER_ACTIVE: return "active";
    case SERVER_LEAVING: return "leaving";
    case SERVER_DRAINING: return n_replicas > 0 ? "draining" : "drained";
    case SERVER_STATE_END: break;
    }
    return "unknown";
}

/* Writes the SERVER LIST field that lists the broken links of server `id`: the servers
 * that `id` reaches only through a third server, which relays the messages. */
static void reply_broken_links(const struct server *s, struct server_id id, struct reply *r)
{
    const struct meta *m = &s->meta;
    uint32_t n = 0;

    for (uint32_t i = 0; i < m->n_servers; i++)
        n += links_relay_between(s, id, m->servers[i]->id).v != 0;
    reply_bulk_str(r, "broken-links");
    reply_array(r, n);
    for (uint32_t i = 0; i < m->n_servers && n > 0; i++) {
        const struct server_id relay = links_relay_between(s, id, m->servers[i]->id);
        if (relay.v == 0) continue;
        struct tls_failure_text tls;
        const bool is_tls = tls_failure_between(s, id, m->servers[i]->id, &tls);
        reply_map(r, 2u + is_tls);
        reply_map_field_bytes(r, "to", meta_text_bytes(&m->servers[i]->name));
        reply_map_field_str(r, "relay", meta_server_name(m, relay));
        if (is_tls) reply_map_field_str(r, "tls-error", tls.cause);
    }
}

void admin_reply_server_row(struct server *s, const struct meta_server *server, bool counts_shards,
                            struct reply *r)
{
    const struct assigned_shards h = counts_shards ? count_assigned_shards(s, server->id)
                                                   : (struct assigned_shards){0};
    const uint32_t remaining = server->state == SERVER_ACTIVE
                                   ? 0
                                   : meta_count_server_replicas(&s->meta, server->id);
    char problem[CLOCK_PROBLEM_TEXT_MAX];
    struct tls_failure_text tls;
    const bool is_tls = tls_failure_between(s, s->identity.server, server->id, &tls);

    reply_map(r, 18u + is_tls);
    reply_map_field_int(r, "id", server->id.v);
    reply_map_field_bytes(r, "name", meta_text_bytes(&server->name));
    reply_map_field_str(r, "state", admin_server_state_name(server, remaining));
    reply_map_field_int(r, "reachable", admin_is_server_up(s, server->id));
    reply_map_field_bytes(r, "zone", meta_text_bytes(&server->zone));
    reply_map_field_bytes(r, "client", meta_text_bytes(&server->client_address));
    reply_map_field_bytes(r, "peer", meta_text_bytes(&server->peer_address));
    reply_map_field_int(r, "replicas", h.n_replicas);
    reply_map_field_int(r, "leads", h.n_preferred_leader);
    /* Number of shards that must still move off the server. 0 for an active
     * server. */
    reply_map_field_int(r, "to-go", remaining);
    /* The feature level that the server announces, or 0 if the server is unreachable. */
    reply_map_field_int(r, "level", peer_feature_level(s, server->id));
    /* The id of the server that replaces this one. The server's own id means the next
     * server that joins with the same name, and 0 means any suitable server. */
    reply_map_field_int(r, "successor", server->successor.v);
    clock_sync_describe_problem(s, server->id, problem);
    reply_map_field_str(r, "trouble", problem);
    reply_broken_links(s, server->id, r);
    reply_map_field_bytes(r, "http", status_http_address(s, server->id));
    /* These fields repeat "trouble" and "to-go" under their documented names. The old
     * names remain for existing programs. */
    reply_map_field_str(r, "problem", problem);
    reply_map_field_int(r, "shards-remaining", remaining);
    reply_map_field_bytes(r, "region", meta_text_bytes(&server->region));
    if (is_tls) reply_map_field_str(r, "tls-error", tls.cause);
}

void admin_server_list_command(struct server *s, struct reply *r)
{
    reply_array(r, s->meta.n_servers);
    for (uint32_t i = 0; i < s->meta.n_servers; i++)
        admin_reply_server_row(s, s->meta.servers[i], true, r);
}
