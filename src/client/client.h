/* SPDX-License-Identifier: Apache-2.0 */
/* This module manages client connections. It parses commands from the received bytes, passes each
 * command to the module that executes it, and sends the replies in the order of the commands.
 * README.md lists the files.
 *
 *     server_on_client_data(s, conn, len);    parses and starts the received commands
 *     clients_end_iteration(s);               sends the replies that are ready
 *
 * A client is "held" (client_ctx.awaits_command) while a command runs that must finish before the
 * next one is parsed.
 *
 * Invariants:
 *
 *   C1  No commands are parsed while a client is held or has too many unsent replies.
 *       When the unparsed input grows, the server also stops reading from the socket.
 *   C2  A disconnected client is in no list of clients. The struct is freed when the
 *       host has finished the last send and the lists route.clients_to_flush and
 *       route.clients_to_parse have released the client.
 *   C3  At most one reply of a client, the oldest, is being sent at any time. */
#pragma once

#include "admin/admin.h"
#include "client/buffers.h"
#include "client/fanout_pacing.h"
#include "client/input_grant.h"
#include "client/large_command.h"
#include "client/user_limits.h"
#include "client/wide_reads.h"
#include "pubsub/pubsub.h"
#include "resp/parse.h"
#include "route/request/task.h"
#include "txn/coordinator.h"
#include "txn/move.h"

enum login_method {
    LOGIN_NONE = 0,
    LOGIN_NOPASS, /* The user needs no password. */
    LOGIN_PASSWORD,
    LOGIN_CERTIFICATE,
    LOGIN_ADMIN_SOCKET,
};

/* How a connection has logged in (auth.h). */
struct client_login {
    enum login_method method;
    bool is_tls;
    /* The connection has sent a command that changes the ACL users, and waits for the reply. */
    bool changes_users;
    uint8_t password_hash[32]; /* Valid with LOGIN_PASSWORD. */
    /* Distinguishes the user from an earlier or later user of the same name. */
    uint64_t user_created;
    struct buf certificate_user; /* The user that the client certificate names. */
};

/* What a connection has declared with REPLCONF or PSYNC (rdb_commands.h). */
struct client_replconf {
    bool is_replica;
    enum { SYNC_FILTER_NONE = 0, SYNC_FILTER_FUNCTIONS, SYNC_FILTER_UNKNOWN } filter;
};

/* What a client's next command waits for, until it is resumed. */
enum command_delay {
    DELAY_NONE = 0,
    DELAY_KEY_SERVICE, /* This server has not started to serve keys yet. */
    DELAY_PAUSE,       /* CLIENT PAUSE is in force. */
    DELAY_THROTTLE,    /* A write to several shards waits for memory. */
    DELAY_RATE,        /* The client's user has reached its max-rate. */
};

struct client {
    /* This must be the first member, because client_of_ctx() casts a pointer to it. */
    struct client_ctx client_ctx;
    struct resp_parser parser;
    struct buf input;    /* Received bytes that await parsing. */
    size_t input_offset; /* Number of bytes of `input` that are already parsed. */
    bool is_admin_socket;
    bool is_tunnel_entry; /* Another server parses this client's input (admin_tunnel.h). */
    char lib_ver[CLIENT_NAME_MAX + 1];
    /* The server sends the pending replies and then closes the connection. */
    bool close_after_reply;
    bool is_read_paused; /* Reading from the socket is paused for backpressure. */
    enum command_delay delay;
    bool close_asap; /* The connection closes at the end of this event loop iteration. */
    /* The connection exceeds maxclients, and is accepted only for administrative commands
     * (see clients.over_maxclients). */
    bool is_over_maxclients;
    /* Each command must pass admit_command() in client.c, which clears this flag once no limit
     * applies. Other clients thus pay for only one test. */
    bool may_have_limits;
    /* Why the connection is being dropped, for the log. Valid if `close_asap` is set. */
    const char *close_reason;
    /* The size of the next command as far as it is known, if the command has not started. */
    size_t next_command_bytes;
    /* The last event loop iteration in which commands were parsed, and their number. */
    uint64_t parsed_at_iteration;
    uint32_t n_parsed;
    struct input_grant input_grant;
    struct large_command_progress *large; /* The next command if it is large, else NULL. */
    /* Since when the next command, which spans shards, has waited for memory. */
    struct instant throttled_at;
    bool reply_skip_next;
    bool is_restoring; /* The client has sent CLIENT IMPORT RESTORE. */
    struct instant created_at, last_active_at;
    /* Since when the client is known to be unauthenticated, or 0 (connection_limits.h). */
    struct instant unauthenticated_since;
    /* Number of commands that this client had sent when the last CLIENT PAUSE began. The
     * reply to CLIENT PAUSE waits for those commands. */
    uint64_t commands_before_pause;

    /* The state of the metadata lookup that runs when the next command uses a database
     * for which this server knows no keyspace. See database.c. */
    enum { LOOKUP_NONE = 0, LOOKUP_RUNNING, LOOKUP_DONE } lookup_state;
    /* The error with which the metadata lookup ended, or ERROR_NONE. Valid if `lookup_state` is
     * LOOKUP_DONE. */
    enum error_code lookup_failure;

    /* The client is between MULTI and EXEC. The fields up to `watch_group` hold the
     * queued commands and the watched keys. */
    bool in_multi;
    struct buf multi_queue; /* The queued commands, encoded by forward_put_command(). */
    uint8_t queue_database; /* The current database after all queued SELECT commands. */
    uint32_t n_queued;
    uint32_t n_unrouted; /* Number of queued commands that need no shard, such as INFO. */
    bool queue_writes;
    bool queue_grows;           /* A queued command may add data. */
    bool queue_counts_as_write; /* CLIENT PAUSE WRITE postpones one of the queued commands. */
    /* A queued command needs the user's permissions during its evaluation. */
    bool queue_needs_permissions;
    /* The MULTI queue has commands that are not on keys, such as INFO, so EXEC runs it in
     * several steps (exec_steps.c). */
    bool queue_has_steps;
    /* A command queued after MULTI has keys. client_ctx.multi_group is the shard of those
     * keys. */
    bool queue_has_keys;
    bool queue_is_cross_shard; /* The commands queued after MULTI use more than one shard. */
    /* The version of the cluster metadata that was used to choose the shard of the queued
     * and watched keys. */
    uint64_t queue_meta_version;
    struct buf watches;         /* The watched keys, encoded by forward_put_watch(). */
    struct buf watch_databases; /* One byte for each watched key: its database number. */
    /* The shard of the watched keys (client_ctx.multi_group) at the time when MULTI was
     * received. */
    struct group_id watch_group;
    /* The state of an EXEC that is running in several steps (exec_steps.c), or NULL. */
    struct exec_steps *exec_steps;
    /* The client has closed the connection during an EXEC that runs in several steps. The
     * struct is removed when that EXEC ends. */
    bool disconnected_during_exec;
    /* The last command was CLIENT REQUEST, so the deduplication id that it set is kept
     * for the next command. */
    bool request_id_is_new;

    /* A send is in progress: the I/O layer has not yet written all of its bytes to the
     * socket. */
    bool is_sending;
    struct client_buffers buffers;
    struct client_pacing pacing;
    struct client_wide_reads wide_reads;
    struct client_login login;
    struct client_replconf replconf;
    struct client_user_limits user_limits;
    struct client *next, *prev; /* The list of all clients, oldest first. */
};

/* Returns the client that contains a client context, or NULL for NULL. */
static inline struct client *client_of_ctx(struct client_ctx *ctx)
{
    return (struct client *)(void *)ctx;
}

/* Returns the size of the client's input and output buffers. */
static inline uint64_t client_buffer_bytes(const struct client *c)
{
    return c->buffers.input_bytes + c->client_ctx.pending_reply_bytes;
}

/* The modes are ordered from lenient to strict. */
enum pause_mode { PAUSE_NONE = 0, PAUSE_WRITE, PAUSE_ALL };

enum stop_cause { STOP_NONE = 0, STOP_COMMAND, STOP_SIGNAL };

/* Returns whether the command is WAIT or WAITAOF. */
static inline bool command_is_wait(const struct command *command)
{
    return (command->flags & CF_WAITS_FOR_WRITES) != 0;
}

/* The state of all client connections of a server. */
struct clients {
    struct hmap by_conn; /* Maps a connection id to its struct client. */
    struct client *first, *last;
    uint32_t n;
    /* The connections that exceed maxclients. See connection_limits.h. */
    struct client *over_maxclients[CLIENTS_OVER_LIMIT_MAX];
    uint32_t n_over_maxclients;
    /* The number of unauthenticated connections at the last periodic check (connection_limits.h). */
    uint32_t n_unauthenticated;
    uint64_t next_client_id;
    /* When this server last considered disconnecting its subscribers because it cannot
     * reach a majority (subscriber_partition.c). 0 while it can. */
    struct instant partition_checked_at;
    /* Reading from some client was paused for lack of memory. clients_run_periodic_checks() checks
     * again periodically. */
    bool any_paused_for_memory;
    struct input_grants input_grants;
    /* Some client waits with DELAY_THROTTLE. `throttle_changes` is the value of throttle.n_changes
     * when those clients were last checked. */
    bool any_throttled;
    uint64_t throttle_changes;
    /* The receive buffer that all clients without unparsed input share. */
    uint8_t *shared_input;
    /* The client whose input is being read into the shared buffer `shared_input`, or was read
     * into it last. */
    struct client *shared_input_client;
    struct all_client_buffers buffers;
    struct pubsub_pacing pacing;
    struct wide_reads wide_reads;
    struct admin_tunnel *tunnels;
    uint32_t n_tunnels;
    struct dlist slowed_users; /* Each struct user_usage that has clients with DELAY_RATE. */
    /* The connections that their user's max-clients has not admitted (user_limits.h). */
    uint32_t n_over_user_limit;
    bool has_timed_delays; /* There may be a pause or a slowed user. */
    enum pause_mode pause;
    struct instant pause_until;
    enum stop_cause stop_cause; /* Why the server is stopping. See shutdown.c. */
};

/* ---- client.c ---- */
/* Logs the reason and closes the connection at the end of this event loop iteration,
 * without sending the pending replies. `why` must be a string literal. */
void client_close_async(struct server *s, struct client *c, const char *why);
/* Queues a final error after the replies to earlier commands, and marks the connection for
 * closing. */
void client_fail_and_close(struct server *s, struct client *c, const char *error);
/* Closes the connection and removes the client. `why` must be a string literal. */
void client_close_now(struct server *s, struct client *c, const char *why);
/* Returns whether the server is ready to receive and execute the client's next
 * command. */
bool client_awaits_input(const struct client *c);
/* Starts sending the client's replies that are ready, unless a send is in progress. */
void client_send_replies(struct server *s, struct client *c);
/* Returns whether the client's oldest unsent reply is an outage error, and --disconnect-on-outage
 * requires closing the connection instead of sending that error. All earlier replies have been sent
 * by then, so the client retries as few commands as possible. */
bool client_must_close_on_outage(const struct client *c);
/* Returns the client of a connection, or NULL if there is none or it has disconnected. */
struct client *client_find(const struct server *s, struct conn_id conn);
/* Frees a disconnected client once no send is in progress and no list refers to the
 * client (invariant C2 in client.h). */
void client_free_if_unused(struct server *s, struct client *c);
/* Returns the limit on the client's unparsed input. A stored value can be longer than the settings
 * allow for one command, so a connection that copies stored values gets the highest limit. */
uint64_t client_input_bytes_max(const struct server *s, const struct client *c);
/* Schedules the parsing of all clients that wait with `delay`. */
void clients_resume(struct server *s, enum command_delay delay);
/* Continues parsing for the clients that were resumed with client_schedule_parse(). */
void clients_resume_parsing(struct server *s);
/* Continues parsing for resumed clients, advances cluster-wide queries, multi-step
 * commands (tasks) and backups, and then sends replies. Returns true if more work is
 * ready, so that the event loop must not sleep. */
bool clients_end_iteration(struct server *s);
/* Runs the periodic checks of client connections. */
void clients_run_periodic_checks(struct server *s);
/* Frees all clients, together with their tasks and pending replies. */
void clients_free(struct server *s);
/* Records that the host has sent `sent_bytes`. Returns false if `conn` is not a client
 * connection. */
bool client_on_sent(struct server *s, struct conn_id conn, size_t sent_bytes);
/* Records that the socket can accept more bytes. Returns false if `conn` is not a client
 * connection. */
bool client_on_writable(struct server *s, struct conn_id conn);

/* ---- session.c ---- */
/* Checks and starts one command. When this function returns, the command has a reply or a
 * pending reply. The exception is a command in a database for which this server knows no
 * keyspace: that command is parsed again after a metadata lookup (database.c). `command`
 * is NULL for an unknown command. */
void session_dispatch_command(struct server *s, struct client *c, const struct command *command,
                              const struct bytes *args, uint32_t n_args);
/* Executes a command that has no keys, such as INFO or CLIENT. The caller has checked
 * that the client may run the command. */
void session_execute_keyless(struct server *s, struct client *c, const struct command *command,
                             const struct bytes *args, uint32_t n_args);
/* Sets the client's name. Replies with an error and returns false if the name is
 * invalid. */
bool session_set_client_name(struct server *s, struct client *c, struct bytes name);
/* Returns whether the command may start only after all earlier commands have replies. */
bool command_awaits_earlier_replies(const struct client *c, const struct command *command);
/* Returns whether the command reads or writes keys. */
bool command_accesses_keys(const struct command *command);
/* Executes a command whose row is a CLIENT_COMMAND (client_command.c). */
void session_client_command(struct server *s, struct client *c, const struct command *command,
                            const struct bytes *args, uint32_t n_args);
/* Appends the client's line of CLIENT LIST, without a newline or a password hash. */
void session_describe_client(const struct server *s, const struct client_ctx *c, struct buf *out);

/* ---- pause.c ---- */
/* Executes CLIENT PAUSE. */
void client_pause_command(struct server *s, struct client *c, const struct bytes *args,
                          uint32_t n_args);
/* Ends the pause, if there is one, and resumes the postponed clients. */
void client_pause_end(struct server *s);
/* Returns whether the current pause postpones this command. */
bool client_pause_delays_command(const struct server *s, const struct client *c,
                                 const struct command *command, const struct bytes *args,
                                 uint32_t n_args);
/* Returns whether CLIENT PAUSE WRITE postpones the command. The caller must have checked the
 * arity. */
bool client_pause_counts_as_write(const struct server *s, const struct command *command,
                                  const struct bytes *args);
/* Ends the current pause if its time is over, or schedules a wake-up for that time. */
void client_pause_on_iteration(struct server *s);

/* ---- cross_shard_wait.c ---- */
/* Returns whether the command is a cross-shard write that must wait for memory. */
bool cross_shard_write_must_wait(struct server *s, struct client *c, const struct command *command,
                                 const struct bytes *args, uint32_t n_args);
/* Resumes the clients that cross_shard_write_must_wait() has stopped, if the throttle has
 * changed. */
void cross_shard_resume_throttled(struct server *s);

/* ---- shutdown.c ---- */
/* Executes SHUTDOWN. */
void shutdown_command(struct server *s, struct client *c, const struct bytes *args,
                      uint32_t n_args);

/* ---- unknown_command.c ---- */
/* Replies with an error to a command that is not in the command table. */
void reply_to_unknown_command(struct server *s, struct client *c, const struct bytes *args,
                              uint32_t n_args);

/* ---- tracking_command.c ---- */
/* These execute CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO. */
void client_tracking_command(struct server *s, struct client_ctx *c, const struct bytes *args,
                             uint32_t n_args);
void client_caching_command(struct server *s, struct client_ctx *c, struct bytes word);
void client_getredir_command(struct server *s, struct client_ctx *c);
void client_trackinginfo_command(struct server *s, struct client_ctx *c);

/* ---- observe.c ---- */
/* Shows a command to the MONITOR clients, and records the keys that the command reads for
 * CLIENT TRACKING. Call this before executing a command. For commands queued by MULTI,
 * both happen at EXEC. */
void observe_command_before_run(struct server *s, struct client *c, const struct command *command,
                                const struct bytes *args, uint32_t n_args);
/* Records the keys that a command is about to read, if the client uses CLIENT
 * TRACKING. */
void observe_tracked_reads(struct server *s, struct client_ctx *c, const struct command *command,
                           const struct bytes *args, uint32_t n_args);

/* ---- database.c ---- */
/* These two functions execute SELECT and SWAPDB. */
void database_select_command(struct server *s, struct client *c, struct bytes number);
void database_swapdb_command(struct server *s, struct client *c, const struct bytes *args);
/* Executes MIRROR SWAPDB. */
void database_mirror_swapdb_command(struct server *s, struct client *c, const struct bytes *args);
/* Returns the database that the client's next command uses. */
static inline uint8_t client_database(const struct client *c)
{
    return c->in_multi ? c->queue_database : c->client_ctx.database;
}
/* Returns whether the command might use a database that has no keyspace. This cheap test
 * lets most commands skip database_lookup_if_needed() and database_reply_if_missing(). */
static inline bool database_may_need_lookup(const struct server *s, const struct client *c,
                                            const struct command *command)
{
    return s->meta.databases[client_database(c)] == NULL || c->lookup_state != LOOKUP_NONE ||
           (command->flags & CF_OTHER_DATABASE) != 0;
}
/* Returns a new task that looks up metadata for the client's next command. Its first step runs at
 * the end of this event loop iteration. */
struct task *lookup_start(struct server *s, struct client *c, task_step_fn *step);
/* Ends such a task, and stores `failure` in
 * c->lookup_failure. Returns true, like task_fail(). */
bool lookup_finish(struct task *t, enum error_code failure);
/* Starts a metadata lookup and returns true if the command uses a database for which this
 * server knows no keyspace. The caller must parse the command again after the lookup. */
bool database_lookup_if_needed(struct server *s, struct client *c, const struct command *command,
                               const struct bytes *args, uint32_t n_args);
/* Called after the metadata lookup that database_lookup_if_needed() started. If the lookup failed
 * or the command's database still has no keyspace, replies to the command and returns true. */
bool database_reply_if_missing(struct server *s, struct client *c, const struct command *command,
                               const struct bytes *args, uint32_t n_args);

/* ---- subscriber_partition.c ---- */
/* Disconnects subscribers if this server cannot reach a majority of the cluster. */
void subscribers_check_partition(struct server *s);

/* ---- wait.c ---- */
/* Starts WAIT numreplicas timeout. */
void wait_command(struct server *s, struct client_ctx *c, const struct bytes *args);
/* Starts WAITAOF numlocal numreplicas timeout. */
void waitaof_command(struct server *s, struct client_ctx *c, const struct bytes *args);

/* ---- session_token.c ---- */
/* These two functions execute SESSION TOKEN and SESSION RESUME. */
void session_token_command(struct server *s, struct client *c);
void session_resume_command(struct server *s, struct client *c, struct bytes text);

/* ---- startup and statistics ---- */
/* Allocates the state of this module when the server starts. */
void clients_init(struct server *s);
/* Computes the client statistics for INFO. */
client_connection_stats_fn clients_compute_stats;

/* ---- acl_command.c ---- */

#define ACL_ARITY_ERROR                                                                            \
    "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try ACL HELP."

/* Executes a command whose row is an ACL_COMMAND (command.def). */
void acl_command(struct server *s, struct client *c, const struct command *command,
                 const struct bytes *args, uint32_t n_args);

/* ---- sentinel_port.c ---- */

/* Returns whether the command is executed as on other ports. `command` is NULL if it is unknown. */
bool sentinel_port_executes(const struct command *command);
/* Replies to a command for which sentinel_port_executes() is false. */
void sentinel_port_reply(struct server *s, struct client *c, const struct command *command);

/* ---- audit_client.c: call these functions only if audit_is_on() ---- */

/* Records that the client has connected or, if client_ctx.is_disconnected is set, disconnected. */
void audit_client_connection(struct server *s, const struct client *c);
/* Calls session_dispatch_command(), and records the command if audit-events selects it. A command
 * in a transaction is recorded at EXEC. */
void audit_client_dispatch_command(struct server *s, struct client *c,
                                   const struct command *command, const struct bytes *args,
                                   uint32_t n_args);
