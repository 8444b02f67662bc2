/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the commands that inspect and administer the server and the cluster: INFO,
 * CONFIG, CLUSTER, SENTINEL, ROLE, LATENCY, SERVER LIST, SHARD LIST, KEYSPACE HEALTH,
 * KEYSPACE DIGEST and BACKUP. README.md says which file implements each.
 *
 * "Master" in this module means the server that Redis clients are told to use. Every
 * server accepts every request, so the master is only a routing hint.
 *
 * Most of the commands reply immediately:
 *
 *      struct reply r = immediate_reply_begin(c);
 *      admin_execute_command(s, c, command, args, n_args, &r);
 *      immediate_reply_end(s, c);
 *
 *  D1  Except for CONFIG SET, no command here changes what data commands return. */
#pragma once

#include "admin/backup_time.h"
#include "controller/controller.h"

/* Statistics of the client connections, which the client module supplies for INFO. */
struct client_connection_stats {
    uint32_t n_connected, n_blocked, n_awaiting_space;
    /* Largest unprocessed input and largest unsent output of any one client, in bytes. */
    uint64_t input_bytes_max, output_bytes_max;
    /* Commands that CLIENT PAUSE postpones: "none", "write" or "all". */
    const char *paused_commands;
    uint64_t pause_left_ms;
};
typedef void client_connection_stats_fn(const struct server *s,
                                        struct client_connection_stats *out);

struct admin {
    struct client_ctx *current_client; /* The client whose command is being executed. */
    /* For each port, the hash of the last assignment of hash slots to servers (slot_map.h) that
     * CLUSTER reported, and the Redis Cluster config epoch that was reported with it. */
    uint64_t slot_map_hash[N_CLIENT_PORTS], slot_map_epoch[N_CLIENT_PORTS];
    /* For each port, the state behind its Sentinel events (sentinel_events.h), or NULL. */
    struct sentinel_watch *sentinel_watches[N_CLIENT_PORTS];
    struct backup *backups;
    struct backup_time backup_time;
    client_connection_stats_fn *get_client_stats;
    /* The counters at the last CONFIG RESETSTAT, which the INFO command subtracts. */
    struct server_stats reset_stats;
    struct shard_counts reset_counts;
    struct hmap members;         /* Maps a server id to its struct status_member (member.h). */
    struct status_state *status; /* See status.h. */
    uint32_t n_scrapes; /* The scrapes between metrics_scrape_start() and metrics_scrape_free(). */
};

/* ---- dispatch/dispatch.c ---- */
/* Executes a command whose row is an ADMIN_COMMAND (command.def), and writes its reply to `r`. */
void admin_execute_command(struct server *s, struct client_ctx *c, const struct command *command,
                           const struct bytes *args, uint32_t n_args, struct reply *r);

/* ---- admin.c ---- */
/* Returns the leader of a group as far as this server knows, or id 0 if unknown. */
struct server_id admin_known_leader(const struct server *s, struct group_id group);
struct host_port {
    char host[META_ADDRESS_MAX + 1];
    int64_t port;
};
/* Splits "host:port" or "[::1]:port" into host and port. The port is 0 if the text has no
 * valid port. */
void admin_parse_address(struct bytes text, struct host_port *out);
/* Buffer size for a Redis Cluster node id. */
enum { ADMIN_NODE_ID_MAX = 41 };
/* Writes a server's Redis Cluster node id: 40 hexadecimal digits made of the server id,
 * the cluster id and a hash of both. */
void admin_format_node_id(const struct server *s, struct server_id id, char out[ADMIN_NODE_ID_MAX]);
/* Returns whether server `id` is this server, or is reachable from here and
 * responding. */
bool admin_is_server_up(const struct server *s, struct server_id id);
/* Sets *out to the client address of server `id`. The port is 0 if the address is
 * unknown. */
void admin_client_address(const struct server *s, struct server_id id, struct host_port *out);
/* Returns the server that all commands report as the master of a shard. This is the
 * leader, or another replica while the leader is unknown or unreachable. If this server
 * has no quorum (steer.c), the result is a voter that this server cannot reach, because
 * the majority must be among those voters. */
struct server_id admin_reported_master(const struct server *s, const struct meta_shard *shard);
/* Writes the shard's reachable voters and learners to `out`, and returns their number. */
uint32_t admin_list_reachable_members(const struct server *s, const struct meta_shard *shard,
                                      struct server_id out[2 * META_REPLICAS_MAX]);
/* Returns shard `i` of the keyspace `default`, or NULL if there is no such shard. The
 * CLUSTER commands describe the hash slots of that keyspace. */
const struct meta_shard *admin_default_shard(const struct server *s, uint32_t i);

/* ---- addresses.c ---- */
/* Returns the advertised "host:port" address of one port of server `id`. The address is empty if
 * the server has no such port, or has not announced it yet. */
struct bytes address_of_port(const struct server *s, struct server_id id, enum client_port port);
/* Returns whether a client of port `via` is shown server `id` as a cluster node or a Sentinel. */
bool address_is_listed(const struct server *s, struct server_id id, enum client_port via);
/* These set *out to the address that a client of port `via` gets for server `id` as a master, as a
 * replica, and as a server of the same kind as the client's. */
void address_as_master(const struct server *s, struct server_id id, enum client_port via,
                       struct host_port *out);
void address_as_replica(const struct server *s, struct server_id id, enum client_port via,
                        struct host_port *out);
void address_as_node(const struct server *s, struct server_id id, enum client_port via,
                     struct host_port *out);

/* ---- steer.c ---- */
/* Returns whether clients of keyspace `k` should use another server, because this server
 * cannot reach a quorum for the keyspace. Returns false if `k` is NULL. */
bool steer_should_redirect_keyspace(const struct server *s, const struct meta_keyspace *k);
/* Returns whether clients of the shard's keyspace should use another server (see
 * steer_should_redirect_keyspace()). Returns false if `shard` is NULL. */
bool steer_should_redirect_shard(const struct server *s, const struct meta_shard *shard);
/* Returns whether the clients of every keyspace should use another server. */
bool steer_should_redirect_all(const struct server *s);
/* Returns whether SENTINEL and CLUSTER should recommend server `id` to clients. Normally they
 * recommend the servers that this server can reach. If this server has no quorum, any working
 * majority includes servers that this server cannot reach, so those are recommended instead. */
bool steer_should_recommend_server(const struct server *s, bool has_no_quorum, struct server_id id);
/* Guesses the master of a shard for which this server has no quorum. Returns a voter that
 * this server cannot reach, and that is therefore probably in the majority. Returns 0 if
 * all voters are reachable. */
struct server_id steer_guess_master(const struct server *s, const struct meta_shard *shard);

/* ---- presentation.c ---- */
/* The role of this server that ROLE, INFO and HELLO report to one connection. */
struct presented_role {
    enum client_port port; /* The port whose addresses and behavior the connection sees. */
    const char *redis_mode;
    bool cluster_enabled;
    /* The hash slots are divided among all servers, and each server appears as a master (--present
     * cluster, see slot_map.h). */
    bool divides_slots;
    /* True if the client is shown this server as a Redis replica of the server `master`,
     * and not as a master. */
    bool is_replica;
    struct server_id master;
};
/* Returns the port whose addresses and behavior client `c` sees. This is the port of its connection,
 * except that sennit's own tools see the main port on every port that serves data. */
enum client_port presentation_port(const struct client_ctx *c);
/* Returns whether the command is a subcommand of `container`, which is in lower case. */
bool command_is_subcommand_of(const struct command *command, const char *container);
/* Returns the Redis version that HELLO and INFO report. */
const char *presentation_redis_version(const struct server *s);
/* Writes the list of modules for MODULE LIST and HELLO. */
void presentation_reply_modules(struct reply *r);
/* Writes that list as the lines of INFO modules. */
void presentation_put_module_lines(struct buf *out);
/* Returns the role in which this server appears to client `c`. */
struct presented_role presentation_role_for_client(const struct server *s,
                                                   const struct client_ctx *c);
/* Records what a command reveals about the kind of client (standalone, cluster or
 * Sentinel). Returns an error text if the command is a CLUSTER or SENTINEL command and
 * this server does not appear to the client as a cluster node or Sentinel. Otherwise
 * returns NULL. */
const char *presentation_check_command(const struct server *s, struct client_ctx *c,
                                       const struct command *command);

/* A reachable server, which ROLE and INFO list among the replicas of this server. */
struct admin_replica {
    struct host_port address; /* The server's client address. */
    /* Number of log entries that the server is missing, summed over the shards that this server
     * leads. */
    uint64_t lag_entries;
    uint64_t last_contact_s; /* Seconds since the last message from the server. */
};
/* Allocates in *out a list of the other reachable servers that a client of port `via` sees as replicas, and returns their number. Sets
 * *position to the sum of the applied log indexes of all local shards. The caller must
 * call admin_replicas_free() before the cluster membership changes, because that function
 * computes the list's size from the number of servers. */
uint32_t admin_list_replicas(const struct server *s, enum client_port via,
                             struct admin_replica **out, uint64_t *position);
/* Frees the list that admin_list_replicas() allocated. */
void admin_replicas_free(const struct server *s, struct admin_replica *all);
/* These execute CONFIG GET, CONFIG SET and CONFIG RESETSTAT (config.c). */
void admin_config_get(struct server *s, const struct bytes *patterns, uint32_t n_patterns,
                      struct reply *r);
void admin_config_set(struct server *s, const struct bytes *args, uint32_t n_args, struct reply *r);
void admin_config_resetstat(struct server *s, struct reply *r);
/* Removes the patterns of CONFIG GET that match no further name, and returns how many remain. A
 * coroutine can be suspended in this function. */
uint32_t admin_config_drop_redundant_patterns(struct mem *mem, struct bytes *patterns, uint32_t n);
/* Appends the value of the INFO field shared_settings, and returns true (config.c). */
bool admin_config_append_shared(const struct server *s, struct buf *out);
/* Starts a valid CONFIG SET and returns true if the command has to wait, because the host
 * must load files or the cluster must change maxmemory-policy. Otherwise does nothing, and
 * admin_config_set() executes the command. */
bool admin_config_set_start_async(struct server *s, struct client_ctx *c, const struct bytes *args,
                                  uint32_t n_args);
/* Executes CONFIG REWRITE, which replies when the host has saved the file (config.c). */
void admin_config_rewrite(struct server *s, struct client_ctx *c);
/* Executes CONFIG RELOAD, which replies when the host has read its files again (config.c). */
void admin_config_reload(struct server *s, struct client_ctx *c);
/* Executes INFO (info.c and stat.def). */
void admin_info_command(struct server *s, const struct bytes *args, uint32_t n_args,
                        struct reply *r);
/* These execute the CLUSTER subcommands (cluster.c). admin_with_slot_map() calls `reply` with the
 * slot map that the current client sees. */
struct slot_map;
typedef void slot_map_reply_fn(const struct slot_map *map, struct reply *r);
slot_map_reply_fn admin_cluster_info, admin_cluster_nodes, admin_cluster_slots,
    admin_cluster_shards, admin_cluster_myid;
void admin_with_slot_map(struct server *s, slot_map_reply_fn *reply, struct reply *r);
void admin_cluster_keyslot(struct server *s, struct bytes key, struct reply *r);
/* Replies with this server's node id, for CLUSTER MYID and SENTINEL MYID. */
void admin_reply_node_id(struct server *s, struct reply *r);
/* These execute the SENTINEL subcommands (sentinel.c). `name` is the name of a keyspace. */
void admin_sentinel_masters(struct server *s, struct reply *r);
void admin_sentinel_master(struct server *s, struct bytes name, struct reply *r);
void admin_sentinel_master_address(struct server *s, struct bytes name, struct reply *r);
void admin_sentinel_replicas(struct server *s, struct bytes name, struct reply *r);
void admin_sentinel_sentinels(struct server *s, struct bytes name, struct reply *r);
/* Executes ROLE on the Sentinel port. */
void admin_sentinel_role(const struct server *s, struct reply *r);
/* Appends the Sentinel section of INFO on the Sentinel port. */
void admin_sentinel_append_info(const struct server *s, struct buf *out);
/* Writes the master names of keyspace `k` to `out`, and returns their number, which is 0 for a
 * keyspace without shards. */
enum { MASTER_NAMES_MAX = 2 };
uint32_t admin_sentinel_master_names(const struct server *s, const struct meta_keyspace *k,
                                     struct bytes out[MASTER_NAMES_MAX]);
/* These execute the LATENCY subcommands (latency.c). `words` selects events or commands by name. */
void admin_latency_latest(const struct latency *all, struct reply *r);
void admin_latency_history(const struct latency *all, struct bytes name, struct reply *r);
void admin_latency_reset(struct latency *all, const struct bytes *words, uint32_t n,
                         struct reply *r);
void admin_latency_histogram(const struct command_stats *calls, const struct bytes *words,
                             uint32_t n, struct reply *r);
void admin_latency_doctor(const struct server *s, struct reply *r);
/* Returns a server's state as SERVER LIST shows it. `n_replicas` comes from
 * meta_count_server_replicas(). */
const char *admin_server_state_name(const struct meta_server *server, uint32_t n_replicas);
/* Executes SERVER LIST (servers.c). */
void admin_server_list_command(struct server *s, struct reply *r);
/* Writes one row of SERVER LIST. Without `counts_shards`, "replicas" and "leads" are 0. */
void admin_reply_server_row(struct server *s, const struct meta_server *server, bool counts_shards,
                            struct reply *r);
struct gather;
/* Writes the rows of SHARD LIST for one shard, and returns their number. */
uint32_t admin_reply_shard_rows(struct server *s, const struct gather *g,
                                const struct meta_shard *shard, struct reply *r);

/* ---- commands that query all servers, and reply once each has replied or timed out
 * ---- */
/* Executes KEYSPACE DIGEST for the keyspace `name` (replica_list.c). */
void admin_keyspace_digest_command(struct server *s, struct client_ctx *c, struct bytes name);
/* Executes SHARD LIST (replica_list.c). */
void admin_shard_list_command(struct server *s, struct client_ctx *c, const struct bytes *args,
                              uint32_t n_args);
/* Executes KEYSPACE HEALTH (status/health_check.c). */
void admin_keyspace_health_command(struct server *s, struct client_ctx *c, const struct bytes *args,
                                   uint32_t n_args);

/* ---- backup.c ---- */
/* These execute BACKUP BEGIN, NEXT, END and DONE. `number` is the number of the shard. */
void backup_begin_command(struct server *s, struct client_ctx *c, struct bytes number);
void backup_next_command(struct server *s, struct client_ctx *c);
void backup_end_command(struct server *s, struct client_ctx *c);
void backup_done_command(struct server *s, struct client_ctx *c);
/* Ends the client's backup, if the client has one. */
void backup_end(struct server *s, struct client_ctx *c);
/* Resumes the cross-shard transactions whose pause by BACKUP HOLD has timed out, and
 * aborts backups whose client is idle or too slow. */
void backups_on_iteration(struct server *s);
/* Frees all backups. */
void backups_free(struct server *s);

/* ---- lifecycle ---- */
/* Allocates the state of this module. INFO calls `get_client_stats` to get the statistics of the
 * client connections. */
void admin_init(struct server *s, client_connection_stats_fn *get_client_stats);
/* Frees the state of this module. */
void admin_free(struct server *s);
