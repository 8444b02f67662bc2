/* SPDX-License-Identifier: Apache-2.0 */
/* admin - what is said about the server and the cluster: INFO, CONFIG, CLUSTER, SENTINEL, KEYSPACE HEALTH,
 * SHARD LIST, BACKUP ...
 *
 *   admin.c         finds the file that answers a command
 *   presentation.c       as what this server answers a connection: --present
 *   report.c        KEYSPACE DIGEST and SHARD LIST; health.h KEYSPACE HEALTH
 *   backup.h        shards' keys given out, piece after piece
 *
 *     struct reply r = pending_reply_now(asker);
 *     admin_command(s, asker, command, args, n_args, &r);       one reply, at once
 *     pending_reply_now_done(s, asker);
 *
 * D1  nothing here changes what a client of keys sees, but for CONFIG SET
 */
#pragma once

#include "controller/controller.h"

struct clients_figures { /* by the room of connections, for INFO */
    uint32_t n, blocked;
    uint64_t in_most, out_most; /* bytes of one, not parsed yet and owed */
    const char *paused;         /* CLIENT PAUSE: "none", "write" or "all" */
    uint64_t pause_left_ms;
};
typedef void clients_figures_fn(const struct server *s, struct clients_figures *out);

struct admin {
    struct client_ctx *asking;      /* whose command admin.c answers */
    uint64_t deal_seen, deal_epoch; /* cluster.c */
    struct backup *backups;
    uint32_t n_backups; /* clients that take copies */
    clients_figures_fn *clients;
};

/* ---- admin.c: writes one reply ---- */
void admin_command(struct server *s, struct client_ctx *c, const struct command *command,
                   const struct bytes *args, uint32_t n_args, struct reply *r);
struct server_id admin_leader(const struct server *s,
                              struct group_id group); /* 0: unknown */
struct address {
    char host[META_ADDRESS_MAX + 1];
    int64_t port;
};
void admin_address(struct bytes text,
                   struct address *out); /* "host:port", "[::1]:port" */
/* A server as a node of Redis Cluster: 40 hexadecimal digits of its id, the cluster's, and a
 * hash of both. */
enum { ADMIN_NODE_ID_MAX = 41 };
void admin_node_id(const struct server *s, struct server_id id,
                   char out[ADMIN_NODE_ID_MAX]);
bool admin_is_up(const struct server *s,
                 struct server_id id); /* as this server sees it */
/* Where its clients are served; port 0: not known. */
void admin_address_of(const struct server *s, struct server_id id, struct address *out);
/* The server to which requests for a shard are sent: its leader, or while that is not
 * known or out of reach another replica.  If clients are steered away, it is a voter that this
 * server cannot reach.  All that tells of masters tells of this one. */
struct server_id admin_master(const struct server *s, const struct meta_shard *shard);
/* Voters, then learners, of the shard's target; returns how many. */
uint32_t admin_members(const struct meta_shard *shard,
                       struct server_id out[2 * META_REPLICAS_MAX]);
/* Of those the ones that are up. */
uint32_t admin_members_up(const struct server *s, const struct meta_shard *shard,
                          struct server_id out[2 * META_REPLICAS_MAX]);
/* The i-th shard of the keyspace `default`, whose slots are those of Redis Cluster; NULL past the
 * last. */
const struct meta_shard *admin_default_shard(const struct server *s, uint32_t i);

/* ---- steer.c ---- */
/* Returns whether clients of the keyspace should use another server, because this one has no
 * quorum.  `k` may be NULL. */
bool steer_away(const struct server *s, const struct meta_keyspace *k);
/* Returns the same for the keyspace of a shard, which may be NULL. */
bool steer_away_from(const struct server *s, const struct meta_shard *shard);
/* Returns whether the clients of every keyspace should use another server. */
bool steer_serves_nothing(const struct server *s);
/* Returns whether server `id` is offered to clients.  These are the reachable servers, or the
 * unreachable ones if clients are steered `away`. */
bool steer_offers(const struct server *s, bool away, struct server_id id);
/* Returns a voter of the shard that is probably in the majority, or 0 if all are reachable. */
struct server_id steer_guess_master(const struct server *s,
                                    const struct meta_shard *shard);

/* ---- presentation.c ---- */
/* The role that ROLE, INFO and HELLO tell a connection. */
struct present {
    const char *mode; /* redis_mode */
    bool cluster;     /* cluster_enabled */
    bool deals;       /* every server is a master: struct deal */
    bool replica;     /* of `master`; else a master */
    struct server_id master;
};
/* Returns the Redis version that HELLO and INFO report. */
const char *present_version(const struct server *s);
struct present present_to(const struct server *s, const struct client_ctx *c);
/* Masters under --present cluster: the members that steer_offers() accepts, by their ids.  The
 * slots are dealt out evenly in this order.  So servers that reach the same ones tell the same. */
struct deal {
    uint32_t n;
    struct server_id masters[META_SERVERS_MAX];
};
void present_deal(const struct server *s, struct deal *out);
/* Of the i-th master; those of the next begin at `end`. */
struct slot_range deal_slots(const struct deal *d, uint32_t i);
/* Slots whose keys this connection is told of by commands that tell of all. */
struct slot_range present_slots(const struct server *s, const struct client_ctx *c);
/* Notes what a command shows of its client.  NULL, or the error by which it is answered. */
const char *present_refusal(const struct server *s, struct client_ctx *c,
                            const struct command *command);

/* Another server as ROLE and INFO tell of it, if it can be reached.  Positions are sums
 * over the shards held here. */
struct admin_replica {
    struct address at; /* for clients */
    uint64_t behind;   /* entries that it lacks of the shards led here */
    uint64_t silent_s; /* since it was heard last */
};
/* Returns how many; *out goes back to admin_replicas_free(), before the servers change. */
uint32_t admin_replicas(const struct server *s, struct admin_replica **out,
                        uint64_t *position);
void admin_replicas_free(const struct server *s, struct admin_replica *all);
void admin_config(struct server *s, const struct command *command,
                  const struct bytes *args, uint32_t n_args,
                  struct reply *r); /* config.c */
void admin_info(struct server *s, const struct bytes *args, uint32_t n_args,
                struct reply *r); /* info.c, stat.def */
void admin_cluster(struct server *s, const struct command *command,
                   const struct bytes *args, struct reply *r); /* cluster.c */
void admin_sentinel(struct server *s, const struct command *command,
                    const struct bytes *args, struct reply *r); /* sentinel.c */
void admin_latency(struct server *s, const struct command *command,
                   const struct bytes *args, uint32_t n_args,
                   struct reply *r);                   /* latency.c */
void admin_servers(struct server *s, struct reply *r); /* servers.c */

/* ---- report.c: answered once every server was heard, or is known to be silent ---- */
void admin_digest(struct server *s, struct client_ctx *c, struct bytes name);
void admin_shard_list(struct server *s, struct client_ctx *c, const struct bytes *args,
                      uint32_t n_args);
void admin_health(struct server *s, struct client_ctx *c, const struct bytes *args,
                  uint32_t n_args); /* health.c */

/* ---- backup.c ---- */
void backup_command(struct server *s, struct client_ctx *c, const struct command *command,
                    const struct bytes *args, uint32_t n_args);
void backup_end(struct server *s,
                struct client_ctx *c); /* of a client that has one, or none */
void backups_on_iteration(struct server *s);
void backups_free(struct server *s);

/* ---- life ---- */
void admin_begin(struct server *s, clients_figures_fn *clients);
void admin_free(struct server *s);
