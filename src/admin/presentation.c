/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether this server appears to a client as a standalone Redis server, a Redis
 * Cluster node or a Sentinel (--present).
 *
 * An extra port (base/client_port.h) always appears as one kind. The rest of this comment is about
 * the main port.
 *
 * Every server accepts every request, so it can act as all three, and most clients send
 * only the commands for the kind that they expect. A few clients probe for each kind in
 * turn and use the first that works. These can be recognized: they send INFO or CONFIG
 * GET and then SENTINEL MASTERS, whereas a real Sentinel client starts with SENTINEL.
 * docs/guides/clients.md describes the libraries. slot_map.h describes the hash slots
 * that cluster clients see. */
#include <string.h>

#include "admin/admin.h"

static bool is_sennit_tool(const struct client_ctx *c)
{
    return strcmp(c->lib_name, "sennit") == 0;
}

enum client_port presentation_port(const struct client_ctx *c)
{
    return c->port != PORT_SENTINEL && is_sennit_tool(c) ? PORT_MAIN : (enum client_port)c->port;
}

/* Returns the kind of server to present to a client of the main port: the --present setting, or under
 * `auto` the kind that the client's commands suggest. sennit's own tools identify
 * themselves by their library name and always see a cluster, because they read CLUSTER
 * NODES. */
static enum server_present presentation_for_client(const struct server *s,
                                                   const struct client_ctx *c)
{
    if (is_sennit_tool(c)) return PRESENT_CLUSTER;
    if (s->config.present != PRESENT_AUTO) return s->config.present;
    if (c->expectation == EXPECTS_PROBED_SENTINEL) return PRESENT_SINGLE;
    return c->expectation == EXPECTS_CLUSTER ? PRESENT_CLUSTER : PRESENT_AUTO;
}

/* Returns whether SENTINEL reports this server as the master of any keyspace. */
static bool is_master_of_any_keyspace(const struct server *s)
{
    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++) {
        const struct meta_shard *first = meta_keyspace_shard_at(&s->meta, s->meta.keyspaces[i]->id,
                                                                0);
        if (first != NULL && admin_reported_master(s, first).v == s->identity.server.v) return true;
    }
    return false;
}

static void present_as_cluster_master(const struct server *s, struct presented_role *p)
{
    p->redis_mode = "cluster";
    p->cluster_enabled = p->divides_slots = true;
    p->is_replica = steer_should_redirect_shard(s, admin_default_shard(s, 0));
}

static void present_main_port(const struct server *s, const struct client_ctx *c,
                              struct presented_role *p)
{
    switch (presentation_for_client(s, c)) {
    /* The kind of client is not known yet. Report cluster_enabled:1, because the client
     * may be checking for Redis Cluster support. */
    case PRESENT_AUTO: p->cluster_enabled = true; break;
    case PRESENT_SINGLE: break;
    case PRESENT_CLUSTER:
        present_as_cluster_master(s, p);
        if (s->config.present == PRESENT_CLUSTER && !is_sennit_tool(c)) break;
        p->divides_slots = false;
        p->is_replica = p->master.v != s->identity.server.v;
        break;
    case PRESENT_SENTINEL:
        if (c->expectation == EXPECTS_SENTINEL) p->redis_mode = "sentinel";
        p->is_replica = p->master.v != s->identity.server.v && !is_master_of_any_keyspace(s);
        break;
    }
}

struct presented_role presentation_role_for_client(const struct server *s,
                                                   const struct client_ctx *c)
{
    const struct meta_shard *shard = admin_default_shard(s, 0);
    struct presented_role p = {
        .port = presentation_port(c), .redis_mode = "standalone", .master = s->identity.server};

    if (shard != NULL) p.master = admin_reported_master(s, shard);
    if (p.port == PORT_MAIN) present_main_port(s, c, &p);
    if (p.port == PORT_REPLICA) p.is_replica = true;
    if (p.port == PORT_CLUSTER) present_as_cluster_master(s, &p);
    if (p.port == PORT_SENTINEL) p.redis_mode = "sentinel";
    if (steer_should_redirect_all(s)) p.is_replica = true;
    return p;
}

const char *presentation_redis_version(const struct server *s)
{
    return s->config.limits.redis_compatibility ? "7.4.0" : REDIS_VERSION;
}

/* Tools look for this name before they offer JSON commands. RedisJSON 2.6.0 was the first version
 * with all of sennit's JSON commands. */
#define JSON_MODULE_NAME "ReJSON"
enum { JSON_MODULE_VERSION = 20600 };

void presentation_reply_modules(struct reply *r)
{
    reply_array(r, 1);
    reply_map(r, 4);
    reply_map_field_str(r, "name", JSON_MODULE_NAME);
    reply_map_field_int(r, "ver", JSON_MODULE_VERSION);
    reply_map_field_str(r, "path", "");
    reply_bulk_str(r, "args");
    reply_array(r, 0);
}

void presentation_put_module_lines(struct buf *out)
{
    buf_putf(out, "module:name=%s,ver=%d,api=1,filters=0,usedby=[],using=[],options=[]\r\n",
             JSON_MODULE_NAME, JSON_MODULE_VERSION);
}

bool command_is_subcommand_of(const struct command *command, const char *container)
{
    const size_t len = strlen(container);
    return strncmp(command->name, container, len) == 0 && command->name[len] == '|';
}

static enum client_expectation infer_client_kind(enum client_expectation before,
                                                 const struct command *command)
{
    if (before == EXPECTS_PROBED_SENTINEL) return before;
    if (command_is_subcommand_of(command, "cluster")) return EXPECTS_CLUSTER;
    if (before == EXPECTS_CLUSTER) return before;
    if (before == EXPECTS_INSPECTED && command->id == COMMAND_SENTINEL_MASTERS)
        return EXPECTS_PROBED_SENTINEL;
    if (command_is_subcommand_of(command, "sentinel")) return EXPECTS_SENTINEL;
    const bool is_probe = command->id == COMMAND_INFO || command->id == COMMAND_CONFIG_GET;
    return before == EXPECTS_UNKNOWN && is_probe ? EXPECTS_INSPECTED : before;
}

static const char cluster_disabled[] = "ERR This instance has cluster support disabled";

static const char *check_extra_port_command(enum client_port port, const struct command *command)
{
    if (port != PORT_CLUSTER && command_is_subcommand_of(command, "cluster"))
        return cluster_disabled;
    if (port != PORT_SENTINEL && command_is_subcommand_of(command, "sentinel"))
        return "ERR unknown command 'SENTINEL': this port is not a Sentinel; see --sentinel-client";
    return NULL;
}

const char *presentation_check_command(const struct server *s, struct client_ctx *c,
                                       const struct command *command)
{
    if (presentation_port(c) != PORT_MAIN) return check_extra_port_command(c->port, command);
    c->expectation = infer_client_kind(c->expectation, command);
    if (command_is_subcommand_of(command, "cluster")) {
        const enum server_present presentation = presentation_for_client(s, c);
        return presentation == PRESENT_SINGLE || presentation == PRESENT_SENTINEL ? cluster_disabled
                                                                                  : NULL;
    }
    if (!command_is_subcommand_of(command, "sentinel")) return NULL;
    if (!present_includes_sentinel(s->config.present))
        return "ERR unknown command 'SENTINEL': this server does not present itself as a "
               "Sentinel; see --present";
    return c->expectation == EXPECTS_PROBED_SENTINEL
               ? "ERR unknown command 'SENTINEL' on a connection that has already sent "
                 "INFO or CONFIG GET; use a new connection, or send RESET first"
               : NULL;
}
