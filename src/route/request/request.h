/* SPDX-License-Identifier: Apache-2.0 */
/* Requests. A request holds commands that cannot be executed immediately: they are
 * executed on this server later, are forwarded to the shard's leader, or wait until the
 * shard has a leader.
 *
 *      struct request *r = request_new_command(s, group, header, args, n_args);
 *      r->on_done = on_result_message;  (called with the result)
 *      request_submit(s, r);            (or task_submit_request(); both take ownership of r)
 *
 * Terms. A group is one Raft group: a shard, or the meta shard that stores the cluster
 * metadata. To "evaluate" a request is to execute it against the local replica. A request
 * is "in flight" while it is neither waiting nor finished, for example after being
 * forwarded. A "position" is a log index and term. A site is one server's replica of a
 * MODE multi shard.
 *
 *  R1  A forwarded request is in route.sent_requests, and a request that waits for progress of the
 *      local replica is in route_group.replica_waits. Every request has a deadline, at which the
 *      server finishes it.
 *  R2  A write that was sent to another server is never sent again on a client's behalf.
 *      If the reply is lost, the client receives UNCERTAIN.
 *  R3  The requests of one client for one group take effect in order
 *      (request_queue.h). */
#pragma once

#include "base/dlist.h"
#include "peer/peer.h"
#include "resp/parse.h"
#include "route/pending_reply.h"
#include "wire/meta_command.h"

struct task;
struct request_queue;
struct decoded_request;

enum request_state {
    /* Waits in a request queue until there is a leader that accepts the request. */
    REQUEST_WAITING = 1,
    /* Forwarded to `destination.server` and awaiting its reply. The request is in the map
     * route.sent_requests. */
    REQUEST_SENT,
    /* A linearizable read at a follower waits for the leader to confirm that the follower
     * is up to date (Raft ReadIndex). The request is in route_group.replica_waits. */
    REQUEST_READ_INDEX,
    /* Waits in route_group.replica_waits until the local replica shows the result. The kind of the
     * request says which: enough acknowledgements for FORWARD_WAIT, the end of the transfer for
     * FORWARD_TRANSFER_LEADER, or the application of another server's change for FORWARD_META. */
    REQUEST_AWAITING_REPLICA,
    /* Executed on this server. The reply is held until its condition is met, such as the
     * commit of the write. */
    REQUEST_AWAITING_CONDITION,
    /* MODE paxos: a read that waits for a majority to confirm the result. The read is
     * evaluated again if other replicas have newer data. */
    REQUEST_CONFIRMING_READ,
    /* The request was refused with nothing applied. NOQUORUM is sent to the client after
     * a short delay, to slow down the client's retries. */
    REQUEST_DELAYING_ERROR,
};

/* A dummy connection id that marks MODE paxos reads that are evaluated on this server
 * (REQUEST_CONFIRMING_READ). A client's requests run concurrently only if their connection ids are
 * equal, so the dummy id makes a write wait for earlier reads. */
#define PAXOS_READ_CONN_ID UINT64_MAX

/* The creator of a request, which receives the result. */
enum request_origin { FROM_CLIENT = 1, FROM_PEER, FROM_TASK, FROM_SERVER };

/* The server that executes the request, or to which the request transfers leadership. */
struct request_destination {
    /* REQUEST_SENT: the receiving server. FORWARD_TRANSFER_LEADER: the intended new leader. */
    struct server_id server;
    /* In state REQUEST_SENT: the term in which `server` is believed to lead. For
     * FORWARD_TRANSFER_LEADER: the term in which the leadership transfer began. */
    struct term term;
    struct conn_id conn; /* REQUEST_SENT: the peer connection that was used. */
};

/* FROM_PEER: the server that sent the request, and that server's id for the request. */
struct request_sender {
    struct server_id server;
    uint64_t request_id;
};

/* Used only in MODE paxos (paxos_wait.h). */
struct request_paxos {
    /* Number of times that a majority did not confirm this read's result, or that this write was
     * discarded. */
    uint32_t n_retries;
    /* This read was evaluated before an earlier request of the same client had finished, and must
     * be evaluated again. */
    bool evaluated_too_early;
    /* The request is replicated like a write even if it changes nothing. Unlike an ordinary read,
     * it then never has to be executed a second time (paxos_prefetch.h). */
    bool replicate_as_write;
};

/* Whether a replica other than the leader may serve the read. */
struct request_replica_read {
    /* With the keyspace option `READ any`: how far a replica may lag the leader and still
     * serve the read. 0 means unlimited. */
    uint64_t maxlag_ms;
    /* Whether the request was sent to a nearby replica (nearby.h), and the result. */
    enum { NEARBY_UNUSED = 0, NEARBY_SENT, NEARBY_REFUSED } nearby_state;
    /* This read must go to the leader, not to the local follower replica. */
    bool needs_leader;
    bool awaits_steps; /* The local follower is busy with this or another large read. */
    /* The command must read at the leader in whichever shard it is routed to, so rerouting keeps
     * `needs_leader` set. */
    bool command_needs_leader;
    /* The local replica lags by more than `maxlag_ms` or has not reached the required
     * position, so the request must go to the leader or wait. */
    bool is_stale;
};

/* What delays a request in state REQUEST_WAITING (request_wait.c). */
struct request_wait {
    /* In state REQUEST_WAITING: the shard currently refuses one of the request's keys,
     * because the key may be moving to another shard (cutover.h). */
    bool keys_are_moving;
    /* With `keys_are_moving`: the request is not forwarded to the same shard before this time. */
    struct instant resend_at;
    /* REQUEST_WAITING: id of the resource, such as a lock, that the request waits for, or
     * 0. Equal to `serial` if the request waits for keys that a transaction has
     * locked. */
    uint64_t resource;
    struct instant lock_until; /* The end of the request's wait for a lock, or 0. */
    /* REQUEST_WAITING: the request has found one of its keys locked by a cross-shard transaction.
     * The lock may have been released since. */
    bool hit_key_lock;
    /* The command has its own timeout (LOCK ACQUIRE with WAIT), and the leader may keep
     * the request waiting that long. */
    bool has_lock_wait;
};

/* The progress of the local replica that the request waits for (request_retry.c). */
struct request_replica_wait {
    uint64_t read_index_round; /* REQUEST_READ_INDEX: number of the ReadIndex round to wait for. */
    /* For a change of the cluster metadata: the change's index in the meta shard's log.
     * In state REQUEST_AWAITING_REPLICA, the request waits until this server has applied that index.
     * The `on_done` callback may read the field. */
    struct log_index meta_index;
    /* For FORWARD_WAIT: the number of replicas whose acknowledgement WAIT is
     * waiting for. */
    uint32_t n_acks_needed;
    struct dlist_link link; /* The link in route_group.replica_waits. */
};

/* Flow control of the reply (reply_flow.h). */
struct request_reply_flow {
    /* `discarded_bytes` is the size of an earlier reply that was discarded for lack of memory, or
     * 0. `reserved_bytes` is the memory reserved for the reply, which counts toward the client
     * buffers while `has_reserved` is set. `forward` is sent with the request, or was received with
     * it. */
    uint64_t discarded_bytes, reserved_bytes;
    bool has_reserved;
    bool is_undone; /* The shard has just undone the write, because its reply does not fit. */
    struct forward_flow forward;
};

/* The request's share in the write throttle (throttle.h). */
struct request_throttle {
    uint64_t queued_bytes; /* The request's part of the throttle's `queued_bytes`. */
    bool has_waited;       /* The request has waited for the write throttle. */
};

/* Exceptions to the request's normal deadline (request_wait.c). */
struct request_timeout {
    /* An earlier deadline that replaces the normal one while the shard has an outage, so
     * that the request fails quickly if no leader appears. 0 if the deadline was not
     * shortened. */
    struct instant outage_deadline;
    /* The request's timeout is extended while large transfers or a log backlog delay the
     * reply, but not beyond this time. 0 until the request first times out. */
    struct instant extended_deadline;
    /* The request waits for a leader until its deadline. Without this flag, a request may
     * fail early when the shard is known to have an outage (outage.h). */
    bool ignores_outage;
};

struct request {
    enum request_state state;
    enum request_origin origin;
    uint64_t serial; /* Sequence number, in order of creation. */
    uint64_t id;     /* Key in route.sent_requests while the state is REQUEST_SENT. */
    struct group_id group;
    /* The request in forward_encode() format (request_body.h). The id and term are filled in on
     * sending. */
    struct buf body;
    /* Holds the memory of `body` once a large request has been sent or evaluated. */
    struct block *body_block;
    bool is_body_borrowed; /* `body` and `body_block` belong to a message being received. */
    /* The end of the body, of which the first `copied_bytes` are already in `body`. */
    struct buf parts[2];
    size_t copied_bytes;
    uint64_t prepared_at_iteration;  /* The last iteration in which request_prepare() left work. */
    struct decoded_request *decoded; /* May be NULL or incomplete. Use request_decode(). */
    enum forward_kind kind;
    uint8_t resp;
    /* Number of the database (as in SELECT) that the shard belonged to when the request
     * was created. SWAPDB can move the shard to another database. */
    uint8_t database;
    bool writes, reads_only;
    enum policy_read read;
    /* The request may name scripts by SHA1 (EVALSHA). This server must send those scripts
     * to the leader before the request (script_cache.c). */
    bool may_use_script_sha;
    /* For the PREPARE of a two-phase commit: the only Raft term in which the request may
     * be executed. Such a request is not retried, except while it waits for locked keys.
     * 0 for other kinds of request. */
    struct term required_term;
    /* Version of the cluster metadata that was used to map the request's keys to
     * `group`. */
    uint64_t routed_meta_version;
    /* The replica that executes the request must have reached this log position. The
     * field is set for requests from other servers, for WATCH, and for EXEC with watched
     * keys. Other requests use the newest position that their client has seen at the time
     * of sending. */
    struct shard_position position;
    /* The verification of a large value in the reply (value_wait.h), or NULL. */
    struct value_verification *verification;
    struct instant created_at;
    struct instant deadline;
    struct heap_node timer;
    struct request_queue *queue; /* Request queue that contains the request, or NULL. */
    struct request *queue_prev, *queue_next;

    struct pending_reply *reply; /* FROM_CLIENT: the pending reply to fill. */
    struct task *task;           /* FROM_TASK: the task that receives the result. */
    struct request_sender sender;
    /* For a request that this server created for its own use (FROM_SERVER): the callback
     * that receives the result. May be NULL. */
    void (*on_done)(struct server *s, struct request *r, const struct forward_reply *reply,
                    enum error_code outcome);
    void *ctx; /* Context for `on_done`. */
    /* The connection to which the `on_done` callback sends its reply, or 0 if there is
     * none. */
    struct conn_id client;

    struct request_destination destination;
    struct request_wait wait;
    struct request_replica_wait replica_wait;
    struct request_replica_read replica_read;
    struct request_paxos paxos;
    struct request_reply_flow reply_flow;
    struct shard_fetch_wait fetch;
    bool has_prefetched_keys; /* The fetches of the request's keys have started (fetch_wait.h). */
    struct request_throttle throttle;
    struct request_timeout timeout;
};

/* Returns the CLIENT ID of `c`, or 0 if `c` is NULL or the id is too large to fit into a
 * forwarded request's id. */
static inline uint32_t request_client_id(const struct client_ctx *c)
{
    const uint64_t end = FORWARD_NO_CLIENT_ID >> FORWARD_COUNT_BITS;

    return c != NULL && c->id < end ? (uint32_t)c->id : 0;
}

/* The group and keyspace that serve a command's keys. If there is no single such group, both are
 * NULL and `error` is the reason, such as ERROR_CROSSSLOT. */
struct command_route {
    struct group_state *gs;
    const struct meta_keyspace *keyspace;
    enum error_code error;
};
/* Routes a command by its keys. */
struct command_route request_find_shard(struct server *s, uint8_t database,
                                        const struct command *command, const struct bytes *args,
                                        uint32_t n_args);
/* Starts a client's data command outside MULTI. The command is evaluated immediately if
 * this server leads the shard, and otherwise becomes a request. Returns false, having
 * done nothing, if the keys are in several shards. */
MUST_USE bool request_start_command(struct server *s, struct client_ctx *c,
                                    const struct command *command, const struct bytes *args,
                                    uint32_t n_args);
/* Fast path for a blocking command such as BLPOP. Executes the command immediately if
 * this server leads the shard and a key has an element that no other client waits for.
 * `a` is the command's open pending reply. Returns false if nothing was done. */
bool request_try_immediate_pop(struct server *s, struct pending_reply *a, struct group_state *gs,
                               const struct blocking_call *pop);
/* Prefetches into the CPU cache the data for the keys of upcoming commands. Only the
 * shard of the previous command is searched: most keys are there, and a miss is cheap. */
void request_prefetch_keys(const struct server *s, const struct resp_peeked *keys, uint32_t n);
/* Evaluates, forwards or queues a request whose body is set. Takes
 * ownership of `r`. */
void request_submit(struct server *s, struct request *r);
/* Sets `term` to the term of the leader that a request for `group` would go to now.
 * Returns false if no leader or term is known. */
MUST_USE bool request_get_leader_term(struct server *s, struct group_id group, struct term *term);
/* Sends an empty request to the shard to discover the leader for later callers, because a server
 * without a replica learns the leader only from replies. Sends at most one per second, unless the
 * leader that was found has become unreachable. Does nothing if this server has a replica. */
void request_discover_leader(struct server *s, struct group_id group);
/* request_on_forwarded() handles a request that another server has forwarded to this server.
 * request_on_reply() handles the reply to a request that this server has forwarded. Both
 * return false if the message is malformed. */
peer_message_fn request_on_forwarded, request_on_reply;
/* Checks the group's requests that wait for the local replica (follower reads, WAIT,
 * leadership transfers), and retries the requests that wait for a leader. */
void requests_group_on_iteration(struct server *s, struct group_state *gs);
/* Retries the requests that were waiting for a resource that the shard has just released:
 * a lock (LOCK ACQUIRE), or keys that a transaction had locked. */
void requests_retry_unlocked(struct server *s, struct group_state *gs);

/* Returns a new request from this server (FROM_SERVER) with the default deadline. The body holds
 * `header`, and the caller appends the watched keys and commands. */
struct request *request_new(struct server *s, struct group_id group, const struct forward *header);
/* Returns a new request with one command. Unless `header` sets them, the kind is FORWARD_COMMANDS
 * and the reply is in RESP2. */
struct request *request_new_command(struct server *s, struct group_id group, struct forward header,
                                    const struct bytes *args, uint32_t n_args);
/* Returns a new read without keys, which replies with the log position after the leader has
 * confirmed its leadership. */
struct request *request_new_leader_check(struct server *s, struct group_id group);
/* Makes the request end without calling `on_done`. Accepts NULL. */
static inline void request_cancel_callback(struct request *r)
{
    if (r == NULL) return;
    r->on_done = NULL;
    r->ctx = NULL;
}
/* Returns a new request that sends one command to the leader of the meta shard. The
 * caller still sets `on_done`, and the pending reply if there is one. */
struct request *request_new_for_meta_leader(struct server *s, uint8_t resp,
                                            const struct bytes *args, uint32_t n_args);
/* Returns a new request that sends `command`, an internal command that changes the cluster
 * metadata, to the leader of the meta shard. */
struct request *request_new_meta_command(struct server *s, uint8_t resp,
                                         const struct meta_command *command);
/* Requeues or fails the requests that wait for progress of the local replica
 * (route_group.replica_waits), because that replica is being removed. */
void requests_on_replica_removed(struct server *s, struct group_state *gs);
/* Returns whether the local replica knows a later term than the one in which `r` was forwarded.
 * Always returns false in MODE multi and MODE paxos, where each replica has terms of its own. */
bool request_target_is_deposed(const struct group_state *gs, const struct request *r);
/* Shortens the timers of requests that were forwarded to the leader of an older term. */
void requests_on_term_change(struct server *s, struct group_state *gs);
/* Treats the requests that were sent to a hung server (peer/hang.h) like those on a lost
 * connection, once their group has another leader. */
void requests_on_peers_hung(struct server *s);
/* Handles the loss of the peer connection `conn`. Reads in flight on that connection are
 * retried, and writes finish with UNCERTAIN. */
void requests_on_conn_lost(struct server *s, struct conn_id conn);
/* Schedules a retry of the group's waiting requests. Called when a connection to another
 * server has come up, because that server may be the group's leader. */
void requests_on_peer_connected(struct server *s, struct group_state *gs);
/* Handles the expired timer of `r` by extending the timer, or by retrying or finishing
 * the request. */
void request_on_timer(struct server *s, struct request *r);
/* Finishes or retries a request once its reply condition has been met or has failed. If
 * `error` is ERROR_NONE, a->bytes is the reply. */
void request_on_condition_result(struct server *s, struct request *r, struct pending_reply *a,
                                 enum error_code error);
/* Frees all requests at shutdown. Calls `on_done` for requests that have a `ctx`, so that
 * the context can be freed. */
void requests_free(struct server *s);

/* Pushes back the elements in `reply`, which a blocking pop took for a client that has
 * since disconnected. */
void undo_blocking_pop(struct server *s, struct group_id group, struct pop_source from,
                       struct bytes reply);
