/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the SENTINEL subcommands in Redis Sentinel's formats, for clients that ask a
 * Sentinel where to write. Each keyspace appears as a named master, and every server acts
 * as a Sentinel on its main port or its Sentinel port. addresses.c chooses the ports to name.
 *
 * The replies describe the keyspace's first shard. Writes also work if the keyspace has
 * more shards or the reply is out of date, because every server accepts every request.
 *
 * A server without a quorum for a keyspace (steer.c) reports the master as down and
 * returns no address for that master. Clients then ask the next Sentinel. */
#include <stdio.h>

#include "admin/admin.h"
#include "meta/record.h"
#include "route/request/request.h"

enum {
    COMMON_FIELDS = 12,
    MASTER_FIELDS = 4,
    /* Maximum number of keyspaces whose leader one SENTINEL MASTERS looks up. */
    LEADER_LOOKUPS_MAX = 16
};

static const struct meta_shard *first_shard(const struct server *s, const struct meta_keyspace *k)
{
    return k == NULL ? NULL : meta_keyspace_shard_at(&s->meta, k->id, 0);
}

/* Returns the port whose addresses the current client gets. */
static enum client_port current_port(const struct server *s)
{
    return presentation_port(s->admin->current_client);
}

uint32_t admin_sentinel_master_names(const struct server *s, const struct meta_keyspace *k,
                                     struct bytes out[MASTER_NAMES_MAX])
{
    const struct bytes alias = s->config.sentinel_master_name;

    if (first_shard(s, k) == NULL) return 0;
    out[0] = meta_text_bytes(&k->name);
    out[1] = alias;
    const bool has_alias = alias.len > 0 && bytes_equal(out[0], BYTES_OF("default")) &&
                           first_shard(s, meta_keyspace_by_name(&s->meta, alias)) == NULL;
    return 1u + has_alias;
}

static uint32_t count_master_names(const struct server *s)
{
    struct bytes names[MASTER_NAMES_MAX];
    uint32_t n = 0;

    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++)
        n += admin_sentinel_master_names(s, s->meta.keyspaces[i], names);
    return n;
}

static uint32_t count_other_sentinels(const struct server *s)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        n += id.v != s->identity.server.v && address_is_listed(s, id, current_port(s));
    }
    return n;
}

static const struct meta_keyspace *find_named_keyspace(const struct server *s, struct bytes name)
{
    const struct meta_keyspace *k = meta_keyspace_by_name(&s->meta, name);

    if (first_shard(s, k) == NULL && name.len > 0 &&
        bytes_equal(name, s->config.sentinel_master_name))
        k = meta_keyspace_by_name(&s->meta, BYTES_OF("default"));
    return first_shard(s, k) == NULL ? NULL : k;
}

static void reply_int_field(struct reply *r, const char *name, int64_t value)
{
    reply_bulk_str(r, name);
    reply_bulk_int(r, value);
}

/* Writes the fields that masters, replicas and Sentinels have in common. The caller must
 * append `pairs` more fields. */
static void reply_instance_fields(const struct server *s, struct server_id id,
                                  const struct host_port *at, struct bytes name, const char *role,
                                  bool up, uint32_t pairs, struct reply *r)
{
    const struct meta_server *server = meta_server(&s->meta, id);
    char run_id[ADMIN_NODE_ID_MAX], flags[32];

    admin_format_node_id(s, id, run_id);
    snprintf(flags, sizeof flags, "%s%s", role, up ? "" : ",s_down");
    reply_map(r, COMMON_FIELDS + pairs);
    reply_map_field_bytes(r, "name",
                          name.len > 0 || server == NULL ? name : meta_text_bytes(&server->name));
    reply_map_field_str(r, "ip", at->host);
    reply_int_field(r, "port", at->port);
    reply_map_field_str(r, "runid", run_id);
    reply_map_field_str(r, "flags", flags);
    reply_map_field_str(r, "link-pending-commands", "0");
    reply_map_field_str(r, "link-refcount", "1");
    reply_map_field_str(r, "last-ping-sent", "0");
    reply_map_field_str(r, "last-ok-ping-reply", "0");
    reply_map_field_str(r, "last-ping-reply", "0");
    reply_int_field(r, "down-after-milliseconds",
                    (int64_t)(s->config.limits.election_ns / NS_PER_MS));
    reply_map_field_str(r, "role-reported", role);
}

static uint32_t list_replicas_except_master(const struct meta_shard *shard, struct server_id master,
                                            struct server_id out[2 * META_REPLICAS_MAX])
{
    const uint32_t n = meta_shard_list_members(shard, out);
    uint32_t n_replicas = 0;

    for (uint32_t i = 0; i < n; i++)
        if (out[i].v != master.v) out[n_replicas++] = out[i];
    return n_replicas;
}

static void reply_sentinel_master(const struct server *s, const struct meta_keyspace *k,
                                  struct bytes name, struct reply *r)
{
    const struct meta_shard *shard = first_shard(s, k);
    const struct server_id leader = admin_reported_master(s, shard);
    struct server_id others[2 * META_REPLICAS_MAX];
    struct host_port at;

    address_as_master(s, leader, current_port(s), &at);
    reply_instance_fields(s, leader, &at, name, "master",
                          admin_is_server_up(s, leader) && !steer_should_redirect_keyspace(s, k),
                          MASTER_FIELDS, r);
    reply_int_field(r, "config-epoch", shard->epoch);
    reply_int_field(r, "num-slaves", list_replicas_except_master(shard, leader, others));
    reply_int_field(r, "num-other-sentinels", count_other_sentinels(s));
    reply_int_field(r, "quorum", shard->n_voters / 2 + 1);
}

/* Returns the keyspace with this master name, and starts looking for its leader. Replies with an
 * error and returns NULL if there is no such keyspace. */
static const struct meta_keyspace *require_master(struct server *s, struct bytes name,
                                                  struct reply *r)
{
    const struct meta_keyspace *k = find_named_keyspace(s, name);

    if (k != NULL)
        request_discover_leader(s, first_shard(s, k)->group);
    else
        reply_error(r, "ERR No such master with that name: master names are keyspace "
                       "names; KEYSPACE LIST shows them");
    return k;
}

void admin_sentinel_master(struct server *s, struct bytes name, struct reply *r)
{
    const struct meta_keyspace *k = require_master(s, name, r);

    if (k != NULL) reply_sentinel_master(s, k, name, r);
}

void admin_sentinel_masters(struct server *s, struct reply *r)
{
    struct bytes names[MASTER_NAMES_MAX];

    reply_array(r, count_master_names(s));
    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++) {
        const struct meta_keyspace *k = s->meta.keyspaces[i];
        const uint32_t n = admin_sentinel_master_names(s, k, names);
        if (n > 0 && i < LEADER_LOOKUPS_MAX) request_discover_leader(s, first_shard(s, k)->group);
        for (uint32_t j = 0; j < n; j++)
            reply_sentinel_master(s, k, names[j], r);
    }
}

void admin_sentinel_replicas(struct server *s, struct bytes name, struct reply *r)
{
    const struct meta_keyspace *k = require_master(s, name, r);
    if (k == NULL) return;

    const struct meta_shard *shard = first_shard(s, k);
    const struct server_id leader = admin_reported_master(s, shard);
    struct server_id all[2 * META_REPLICAS_MAX];
    const uint32_t n = list_replicas_except_master(shard, leader, all);
    const bool has_no_quorum = steer_should_redirect_keyspace(s, k);
    /* If this server cannot reach a quorum, report the replicas as down, unless they can serve
     * reads without a quorum. Replicas can do that only in a keyspace with `READ any` and no
     * MAXLAG. */
    const bool reads_stale = k->policy.read == READ_ANY && k->policy.maxlag_ms == 0;
    struct host_port at, replica;

    address_as_master(s, leader, current_port(s), &at);
    reply_array(r, n);
    for (uint32_t i = 0; i < n; i++) {
        const bool up = admin_is_server_up(s, all[i]);
        address_as_replica(s, all[i], current_port(s), &replica);
        reply_instance_fields(s, all[i], &replica, (struct bytes){NULL, 0}, "slave",
                              up && (!has_no_quorum || reads_stale), 4, r);
        reply_map_field_str(r, "master-link-status", up && !has_no_quorum ? "ok" : "err");
        reply_map_field_str(r, "master-host", at.host);
        reply_int_field(r, "master-port", at.port);
        reply_map_field_str(r, "slave-priority", "100");
    }
}

void admin_sentinel_sentinels(struct server *s, struct bytes name, struct reply *r)
{
    if (require_master(s, name, r) == NULL) return;
    reply_array(r, count_other_sentinels(s));
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        struct host_port at;
        if (id.v == s->identity.server.v || !address_is_listed(s, id, current_port(s))) continue;
        address_as_node(s, id, current_port(s), &at);
        reply_instance_fields(s, id, &at, (struct bytes){NULL, 0}, "sentinel",
                              admin_is_server_up(s, id), 0, r);
    }
}

void admin_sentinel_master_address(struct server *s, struct bytes name, struct reply *r)
{
    const struct meta_keyspace *k = find_named_keyspace(s, name);
    struct host_port at;

    if (k != NULL) request_discover_leader(s, first_shard(s, k)->group);
    if (k == NULL || steer_should_redirect_keyspace(s, k)) {
        reply_null_array(r);
        return;
    }
    address_as_master(s, admin_reported_master(s, first_shard(s, k)), current_port(s), &at);
    reply_array(r, 2);
    reply_bulk_str(r, at.host);
    reply_bulk_int(r, at.port);
}

/* ---- ROLE and INFO on the Sentinel port ---- */

void admin_sentinel_role(const struct server *s, struct reply *r)
{
    struct bytes names[MASTER_NAMES_MAX];

    reply_array(r, 2);
    reply_bulk_str(r, "sentinel");
    reply_array(r, count_master_names(s));
    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++) {
        const uint32_t n = admin_sentinel_master_names(s, s->meta.keyspaces[i], names);
        for (uint32_t j = 0; j < n; j++)
            reply_bulk(r, names[j]);
    }
}

static void append_master_info(const struct server *s, const struct meta_keyspace *k,
                               struct bytes name, struct buf *out)
{
    const struct meta_shard *shard = first_shard(s, k);
    const struct server_id master = admin_reported_master(s, shard);
    const bool is_up = admin_is_server_up(s, master) && !steer_should_redirect_keyspace(s, k);
    struct server_id others[2 * META_REPLICAS_MAX];
    struct host_port at;

    address_as_master(s, master, PORT_SENTINEL, &at);
    buf_putf(out, "name=%.*s,status=%s,address=%s:%lld,slaves=%u,sentinels=%u\r\n",
             BYTES_ARGS(name), is_up ? "ok" : "sdown", at.host, (long long)at.port,
             list_replicas_except_master(shard, master, others), count_other_sentinels(s) + 1);
}

void admin_sentinel_append_info(const struct server *s, struct buf *out)
{
    struct bytes names[MASTER_NAMES_MAX];
    uint32_t n_listed = 0;

    buf_putf(out, "sentinel_masters:%u\r\nsentinel_tilt:0\r\n", count_master_names(s));
    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++) {
        const uint32_t n = admin_sentinel_master_names(s, s->meta.keyspaces[i], names);
        for (uint32_t j = 0; j < n; j++) {
            buf_putf(out, "master%u:", n_listed++);
            append_master_info(s, s->meta.keyspaces[i], names[j], out);
        }
    }
}
