/* SPDX-License-Identifier: Apache-2.0 */
/* Pending replies and the client context. A pending reply holds a command's place in a
 * client's output until the reply can be sent.
 *
 * A reply condition says what must happen before an evaluated reply may be sent, for
 * example that a log entry is committed. A condition is lost if it can no longer be met,
 * for example because the leader was deposed.
 *
 * To write a reply that is known now:
 *
 *      struct reply r = immediate_reply_begin(c);
 *      reply_bulk(&r, value);
 *      immediate_reply_end(s, c);
 *
 * To reserve the place of a reply that comes later:
 *
 *      struct pending_reply *a = pending_reply_reserve(c);
 *      ...
 *      reply_int(&(struct reply){&a->bytes, c->resp}, n);
 *      pending_reply_mark_ready(s, a);
 *
 *  A1  Replies are sent in the order of the commands.
 *  A2  A pending reply is filled once: by evaluation, by another server's reply, or by an
 *      error.
 *  A3  An evaluated reply is sent only when its condition is met, so a write is as
 *      durable as its keyspace requires.
 *  A4  A disconnected client gets no replies. The server frees that client's pending
 *      replies once no request or list points to them. */
#pragma once

#include "context/context.h"
#include "data/collection/blocking.h"
#include "resp/reply.h"
#include "wire/frame.h"

struct client_ctx;
struct request;

enum pending_reply_state {
    /* No content yet. A request or task will supply the content. */
    PENDING_REPLY_FILLING = 0,
    /* The reply has been written, but may not be sent until an event such as the commit
     * of a log entry (the reply condition). More replies from the same event loop
     * iteration may be appended. */
    PENDING_REPLY_AWAITING,
    PENDING_REPLY_READY, /* The reply is complete and may be sent. */
};

struct pending_reply {
    enum pending_reply_state state;
    /* Number of RESP replies in `bytes`. On failure, each becomes an error. */
    uint32_t n_replies;
    struct buf bytes;
    /* A large value that belongs in the middle of `bytes`, but is sent from its own
     * buffer to avoid a copy. */
    struct external_section external;
    /* Number of bytes of the reply, including the `external` value, that are already sent. */
    uint64_t sent_bytes;
    /* Offset in the reply up to which bytes have been passed to the I/O layer. The bytes from
     * `sent_bytes` to this offset are being sent. */
    uint64_t submitted_bytes;
    /* This reply's part of client_ctx.pending_reply_bytes. */
    uint64_t counted_bytes;
    /* The size and the shared buffer (block) that were last recorded for this reply in the total of
     * all client buffers (client_memory.h). */
    uint64_t charged_bytes;
    const struct block *charged_block;
    /* Size of the command that this reply belongs to. The size counts toward
     * client_ctx.pending_command_bytes until the reply has content. */
    uint64_t command_bytes;
    /* Offset in `bytes` at which the most recent reply begins. */
    uint64_t last_reply_offset;
    /* Sequence number, on the client's connection, of the first command whose reply is in
     * `bytes`. See client_ctx.commands_total. */
    uint64_t first_command_number;
    bool is_muted; /* CLIENT REPLY OFF or SKIP: the content is discarded. */
    /* The reply is an error that reports an outage, and --disconnect-on-outage is set.
     * The server closes the connection instead of sending the reply. */
    bool closes_connection;
    /* The I/O layer is sending `bytes`, so the buffer must not grow or move. */
    bool is_being_sent;
    struct shard_reply_condition condition;
    /* The Raft group in which the awaited event (`condition`), such as a commit, must
     * happen. */
    struct group_state *gs;
    /* Next in route_group.awaiting, the group's list of replies that wait for an event
     * such as a commit. */
    struct pending_reply *condition_next;
    /* The reply fails if the awaited event (`condition`), such as a commit, has not
     * happened by this time. */
    struct instant deadline;
    struct instant awaiting_since; /* When the state became PENDING_REPLY_AWAITING. */
    /* A pending reply is owned either by a client (`client_ctx`) or by a request
     * (`owner_request`). Both fields are NULL if the owning client has disconnected. */
    /* The client whose list of pending replies contains this reply. */
    struct client_ctx *client_ctx;
    /* The request that owns this reply and passes it on to the request's creator, such as
     * another server or a task. */
    struct request *owner_request;
    /* Statistics of the commands, kept until the reply is ready (calls.c). */
    struct pending_call *call_timings;
    /* The audit log lines that wait for this reply (audit_results.h), or NULL. */
    struct pending_audit_lines *audit_lines;
    /* The unfinished request whose result will become this reply's content, or NULL. */
    struct request *source_request;
    /* Pub/sub messages that the command produced. They are published only when the reply
     * may be sent, for example after the commit. */
    struct buf pubsub_messages;
    /* Set if this is the reply to a blocking pop such as BLPOP. If the client disconnects
     * before the pop is committed, the server uses this field to push the elements
     * back. */
    struct pop_source popped;
    struct pending_reply *next; /* The client's next pending reply. */
};

/* ---- the client context ---- */

enum { CLIENT_NAME_MAX = 64, CLIENTS_OVER_LIMIT_MAX = 16 };

/* The log positions that a client has observed in one group. */
struct client_position {
    struct group_id group;
    /* This shard received keys in a resharding, and has reported that data which the client saw in
     * one of the old shards was lost (source_positions.h). */
    bool lost_in_source;
    /* This shard has confirmed that it has that data, but has no position for the confirmation. */
    bool is_source_confirmed;
    /* In MODE multi: the server that made the write at `seen` has reported its loss. */
    bool is_lost_at_origin;
    /* The round of the newest ADOPT after which this shard of `default` has confirmed the client's
     * positions (source_positions.h). */
    uint64_t confirmed_adoption;
    /* Newest log position that the client has written or read. The index is 0 if there is
     * none. */
    struct shard_position seen;
    /* Log position of the client's last write. The index is 0 if there is none. */
    struct shard_position last_write;
};

/* The kind of Redis server that a client expects, as inferred from its commands so far. See
 * admin/presentation.c. */
enum client_expectation {
    EXPECTS_UNKNOWN = 0,
    EXPECTS_INSPECTED, /* The client has inspected the server with INFO or CONFIG GET. */
    /* After inspecting the server, the client has probed whether the server is a
     * Sentinel. */
    EXPECTS_PROBED_SENTINEL,
    EXPECTS_CLUSTER,
    EXPECTS_SENTINEL,
};

/* The client context: the part of a client's state that routing and replies need. struct
 * client embeds it. */
struct client_ctx {
    struct server *server;
    struct conn_id conn;
    uint64_t id; /* The CLIENT ID. */
    uint8_t resp;
    uint8_t database; /* The database chosen with SELECT. */
    uint8_t port;     /* The enum client_port that accepted the connection. */
    bool authenticated;
    bool is_restricted; /* The user lacks some permission, so commands must be checked. */
    /* Parsing is paused until the current command (such as WATCH, WAIT or SCAN)
     * finishes. */
    bool awaits_command;
    bool awaits_all_replies; /* Parsing is paused until every pending reply is ready. */
    /* Parsing is paused because too many bytes of commands or replies are outstanding.
     * Parsing resumes at half the limit. */
    bool is_backpressured;
    /* The struct of a disconnected client stays allocated while a send is in progress, or while
     * route.clients_to_flush or route.clients_to_parse contains the client. */
    bool is_disconnected;
    /* The client is on another server's admin socket (client/admin_tunnel.h). */
    bool is_tunnel_exit;
    bool reply_off, reply_skip;
    bool command_failed; /* A command has failed. MULTI uses this to abort the transaction. */
    /* The user has no permission for the current command. calls_record_command() resets this. */
    bool command_denied;
    /* The current version of the connection's user (context/users.h); `default` before a
     * login. The pointer changes whenever the user does, so never keep a copy. */
    const struct acl_user *user;
    char address[64];
    char name[CLIENT_NAME_MAX + 1], lib_name[CLIENT_NAME_MAX + 1];
    enum client_expectation expectation;
    uint64_t commands_total;
    /* Sequence number (`commands_total`) of the client's last CLUSTER NODES command. */
    uint64_t cluster_nodes_command;
    /* The client is `sennit status` of version 0.1.0, which expects server names in
     * CLUSTER NODES (admin/cluster.c). */
    bool expects_server_names;

    /* The pending replies, in the order of the commands. */
    struct pending_reply *first_reply, *last_reply;
    uint32_t n_empty_replies;   /* Number of pending replies that have no content yet. */
    uint32_t n_unready_replies; /* Number of pending replies that are not ready to send. */
    /* Total size of the commands whose replies have no content yet. */
    uint64_t pending_command_bytes;
    uint64_t pending_reply_bytes; /* Total size of all pending replies. */
    /* The memory reserved for the replies to forwarded requests, and the expected size of the next
     * such reply (reply_flow.h). */
    uint64_t reserved_bytes, recent_reply_bytes;
    /* The size of the reply to the client's last command that ran as a task, such as SCAN
     * (task.h). */
    uint64_t task_reply_bytes;
    /* One of the client's requests waits for memory for its reply (reply_flow.h). */
    bool awaits_space;
    bool has_input;    /* Further commands have arrived and await parsing. */
    bool send_blocked; /* The socket accepts no more bytes until the client reads. */
    bool no_touch;     /* CLIENT NO-TOUCH is on. */
    bool is_importing; /* CLIENT IMPORT is on. */
    bool no_evict;     /* CLIENT NO-EVICT is on. */

    /* The next fields track the client's unfinished requests, and the log positions that
     * the client has observed. */
    /* The client's unfinished commands were routed with at least this version of the
     * cluster metadata (reroute.h). */
    uint64_t routed_meta_version;
    /* One of the client's requests is running as a cross-shard transaction, because its keys moved
     * to several shards while it waited (M3 in reroute.h). */
    bool has_rerouted_transaction;
    /* SESSION RESUME may have named shards that this server does not know yet. */
    bool has_unknown_shards;
    uint64_t session_round; /* The cutover that the resumed token names (P3), or 0. */
    /* The pending request that checks the client's log positions after a resharding
     * (source_positions.h), or NULL. */
    struct request *position_check_request;
    /* One request queue for each group with unfinished requests. */
    struct request_queue *request_queues;
    struct client_position *positions;
    uint32_t n_positions, positions_cap;
    /* The value of `commands_total` when a write last ended with UNCERTAIN. Reset to 0
     * once a later write is acknowledged. */
    uint64_t last_uncertain_command;
    /* The client uses session guarantees (the SESSION command). If a failover discarded a
     * write that the client has seen, its reads fail instead of returning older data. */
    bool has_session;
    uint32_t n_watches;
    /* The Raft group (shard) that holds the client's watched keys and the keys of the
     * commands queued after MULTI. */
    struct group_id multi_group;
    /* The watched keys are in several shards, so `multi_group` holds only some of
     * them. */
    bool watches_cross_shard;

    /* CLIENT REQUEST: the id of the next command, or of the EXEC of a MULTI. */
    uint8_t request_id[FORWARD_DEDUP_MAX];
    uint8_t request_id_len;

    /* While an audited command is being started: a buffer that receives the command's reply if
     * CLIENT REPLY discards it. NULL at other times. */
    struct buf *discarded_reply;

    const struct command *last_command;
    /* Start time and duration of the last command that entered the slow log because it waited. */
    struct instant slowlog_started_at;
    uint64_t slowlog_duration_ns;

    /* Published messages that wait for the client's earlier commands (publish.h). */
    struct buf deferred_publishes;

    /* The blocking command that the client is waiting in, or NULL. */
    struct blocked_command *blocked;
    /* The read of the change feed that the client is waiting for, or NULL. */
    struct feed_read *feed_read;
    /* The client's last blocking command, such as BLPOP, ended without receiving an
     * element. */
    bool last_block_was_empty;

    struct backup *backup; /* The backup that this client is taking, or NULL. */

    struct subscription *subscriptions; /* The client's subscriptions (pubsub/pubsub.h). */
    uint32_t n_subscriptions[N_CHANNEL_KINDS];
    /* Client-side caching state (pubsub/tracking.h), or NULL if tracking is off. */
    struct tracker *tracker;
    bool is_redirect_target; /* The client is or was the REDIRECT target of CLIENT TRACKING. */
    /* While an EXEC runs in several steps (client/exec_steps.c), push messages such as
     * pub/sub messages are collected here and sent after the reply to EXEC. NULL at other
     * times. */
    struct pending_reply *deferred_pushes;
    /* A push message did not fit under the client's own output limit or under the limit
     * for all clients, so the client will be disconnected. */
    enum { OVERRUN_NONE = 0, OVERRUN_OWN_LIMIT, OVERRUN_TOTAL } overrun;

    bool needs_flush; /* The client is in the route.clients_to_flush list. */
    /* The client is in the route.clients_to_parse list, to be parsed in the next event loop
     * iteration. */
    bool needs_parse;
    struct client_ctx *flush_next, *parse_next;
};

/* ---- pending replies ---- */

/* Appends an empty pending reply to the client's list and returns it. */
struct pending_reply *pending_reply_reserve(struct client_ctx *c);
/* Returns an empty pending reply that belongs to the request `r` instead of a client.
 * When the reply may be sent or has failed, the route module calls
 * request_on_condition_result() and then frees the pending reply. */
struct pending_reply *pending_reply_new_for_request(struct server *s, struct request *r);
/* Replaces each reply in `a` with the error `error`, then acts like pending_reply_mark_ready(). */
void pending_reply_fail(struct server *s, struct pending_reply *a, enum error_code error);
/* Marks `a` as complete. If `a` belongs to a client, it is sent after the client's
 * earlier replies, or freed now if the client has disconnected. If `a` belongs to a
 * request, this function passes it to request_on_condition_result() and frees it. */
void pending_reply_mark_ready(struct server *s, struct pending_reply *a);
/* Returns a writer for a reply that need not wait for a commit or for another server.
 * Call immediate_reply_end() after writing. */
struct reply immediate_reply_begin(struct client_ctx *c);
/* Completes the single reply that was written after immediate_reply_begin(). */
void immediate_reply_end(struct server *s, struct client_ctx *c);
/* Returns the pending reply to which a push message is appended. The message is placed
 * before the client's first reply that is not ready. */
struct pending_reply *push_message_begin(struct client_ctx *c);
/* Acts like push_message_begin(), but always returns a new pending reply. */
struct pending_reply *push_message_begin_separate(struct client_ctx *c);
/* Completes the push message that was written after push_message_begin(). */
void push_message_end(struct server *s, struct pending_reply *a);
/* Returns the number of the client's first command whose reply is not ready, or
 * UINT64_MAX if all are ready. */
uint64_t client_first_unready_command(const struct client_ctx *c);
/* Returns the pending reply into which shard_run_request() should write the reply to the client's
 * command for group `gs`. The client's last pending reply is reused if it is ready to
 * send, or if it began to wait on `gs` in this event loop iteration. Otherwise a new,
 * empty pending reply (state PENDING_REPLY_FILLING) is returned.
 *
 * After writing, call pending_reply_await_condition(). If shard_run_request() wrote nothing, the
 * caller must still fill a new pending reply later, and must not touch a reused one. */
struct pending_reply *pending_reply_reuse_or_reserve(struct client_ctx *c, struct group_state *gs);
/* Holds the reply that was just written into `a` until `condition` is met. If the
 * condition is already met, the reply becomes ready immediately, and a request's reply is
 * passed to request_on_condition_result() before this function returns. */
void pending_reply_await_condition(struct server *s, struct pending_reply *a,
                                   struct group_state *gs,
                                   const struct shard_reply_condition *condition);
/* Completes the group's pending replies whose condition (such as a commit) is met. Fails
 * those whose condition can no longer be met, for example after a leader change. */
void pending_replies_check_conditions(struct server *s, struct group_state *gs);
/* Fails the group's pending replies whose condition was not met by their deadline. */
void pending_replies_check_timeouts(struct server *s, struct group_state *gs);
/* Frees a pending reply that no longer belongs to a client, or keeps it for reuse. */
void pending_reply_free(struct server *s, struct pending_reply *a);
/* Returns the size of the reply in bytes, including a large value that is sent by
 * reference. */
static inline uint64_t pending_reply_len(const struct pending_reply *a)
{
    return a->bytes.len + a->external.len;
}

/* Returns whether a write may or may not have been applied. The result is `error`, or `reply` if
 * `error` is ERROR_NONE. */
static inline bool result_is_uncertain(enum error_code error, struct bytes reply)
{
    if (error != ERROR_NONE) return error == ERROR_UNCERTAIN || error == ERROR_UNCERTAIN_LATE;
    return error_matches_reply(ERROR_UNCERTAIN, reply) ||
           error_matches_reply(ERROR_UNCERTAIN_LATE, reply);
}
/* Appends the entire reply to `out`, including the part that is sent by reference. */
void pending_reply_copy(const struct pending_reply *a, struct buf *out);
/* Frees the unused capacity of the reply's buffer, if there is much. */
void pending_reply_trim(struct pending_reply *a);
/* Returns how many bytes of the client's pending replies are not sent yet. */
static inline uint64_t client_unsent_bytes(const struct client_ctx *c)
{
    return c->pending_reply_bytes - (c->first_reply != NULL ? c->first_reply->sent_bytes : 0);
}

/* Frees the pending replies that were kept for reuse. */
void pending_reply_pool_free(struct server *s);

/* ---- client_ctx_reply.c: complete replies to the client's current command ---- */
/* Replies with the error `text`. If the client is inside MULTI, the transaction will be
 * aborted. */
void client_reply_error(struct server *s, struct client_ctx *c, const char *text);
/* Replies with the error `text` without aborting a MULTI. */
void client_reply_error_keep_multi(struct server *s, struct client_ctx *c, const char *text);
/* Replies with the error `error`, like client_reply_error(). */
void client_reply_error_code(struct server *s, struct client_ctx *c, enum error_code error);
/* Like client_reply_error(), with a text that is formatted as by printf(). */
void client_reply_errorf(struct server *s, struct client_ctx *c, const char *format, ...)
    PRINTF_LIKE(3, 4);
void client_reply_int(struct server *s, struct client_ctx *c, int64_t value);
/* Replies with a simple string such as "OK". */
void client_reply_simple(struct server *s, struct client_ctx *c, const char *text);

/* ---- client_ctx.c ---- */
/* Schedules the client's output to be flushed at the end of this event loop iteration. */
void client_schedule_flush(struct server *s, struct client_ctx *c);
/* Schedules the client's input to be parsed in the next event loop iteration, unless
 * parsing is still paused then. */
void client_schedule_parse(struct server *s, struct client_ctx *c);

/* ---- client_positions.c ---- */
/* Records that the client has observed the log position `seen` in `group`. `wrote` is true if the
 * command may have written. */
void client_record_position(struct client_ctx *c, struct group_id group,
                            const struct shard_position *seen, bool wrote);
/* Returns the client's positions in the shard `group`, and adds empty ones if there are none. */
struct client_position *client_ensure_position(struct client_ctx *c, struct group_id group);
/* Returns the client's positions in the shard `group`, or NULL. */
struct client_position *client_find_position(const struct client_ctx *c, struct group_id group);
/* Records that a write ended UNCERTAIN. WAIT replies 0 until a later write is
 * acknowledged. */
void client_record_uncertain_write(struct client_ctx *c);
/* Clears the positions that the client has read. The positions of writes are kept for WAIT. */
void client_clear_read_positions(struct client_ctx *c);
/* Called after the client received the error LOST, which reports that data it had seen was
 * discarded. For a MODE multi shard without SESSION, clears the client's position in `group`. The
 * client thus gets the error once, and then continues with the data that exists. */
void client_clear_lost_position(struct client_ctx *c, struct group_id group);
/* Returns the newest log position that the client has read or written in `group`. The
 * index is 0 if there is none. */
struct shard_position client_seen_position(const struct client_ctx *c, struct group_id group);
/* Returns whether the client has session guarantees for `group`, through SESSION or
 * between WATCH and EXEC. */
bool client_is_in_session(const struct client_ctx *c, struct group_id group);
/* Returns the log position that a replica must have reached to serve the client. The
 * index is 0 if there is no requirement. */
struct shard_position client_required_position(const struct client_ctx *c, struct group_id group);
/* Returns the request id set by CLIENT REQUEST, which is empty if there is none. */
static inline struct bytes client_request_id(const struct client_ctx *c)
{
    return (struct bytes){c->request_id, c->request_id_len};
}
/* Returns whether the client's reads are hidden from LRU/LFU eviction (forward.no_touch). */
static inline bool client_is_no_touch(const struct client_ctx *c)
{
    return UNLIKELY(c->no_touch) && c->server->meta.cluster.feature_level >= META_FEATURE_EVICT;
}

/* Returns the extra timeout for a MODE paxos request, which may have to wait while each other
 * replica owns the hash slot in turn. */
static inline uint64_t paxos_wait_extra_timeout_ns(const struct server *s)
{
    /* Allows for four other replicas that each keep the hash slot for up to four round trips. */
    enum { ROUND_TRIPS = 16 };

    return ROUND_TRIPS * s->rtts.max_ns;
}
