/* SPDX-License-Identifier: Apache-2.0 */
/* The route module takes each client command to the shard that executes it, and returns
 * the replies in order. This header defines the module's state for the server and for
 * each Raft group.
 *
 * README.md lists the folders in the order in which they may use each other. */
#pragma once

#include "peer/peer.h"
#include "route/calls.h"
#include "route/client_memory.h"
#include "route/parts.h"

struct gather;
struct digest_job;
struct caller_cache;

/* Routing state of one Raft group. */
struct route_group {
    /* The leader according to other servers' replies. Used if this server has no replica
     * of the group, or the replica's term is older than `leader_hint_term`. */
    struct server_id leader_hint;
    struct term leader_hint_term;
    /* When request_discover_leader() last sent a request, or 0. `is_discovering_leader` is set
     * until that request has succeeded. */
    struct instant leader_discovery_at;
    bool is_discovering_leader;
    /* Number of replicas that requests were sent to, one after another, in search of the
     * group's unknown leader. The count selects the next replica to try. */
    uint32_t n_replicas_tried;
    /* After all replicas have refused requests without naming a leader, this server backs
     * off and sends the next request at this time. */
    struct instant backoff_until;
    /* MODE multi and MODE paxos: after a nearby replica has refused a request, the time
     * from which requests try that replica again (nearby.h). */
    struct instant nearby_retry_at;
    /* The time since which the group has had no leader, or 0 if it has one, and the time of the
     * last outage_check_leader(). */
    struct instant leaderless_since, outage_checked_at;
    /* The term in which this server led the group. Reset to 0 once the server has
     * processed its loss of leadership. */
    struct term led_term;
    /* Set when this server stepped down as leader for lack of a majority
     * (outage_on_step_down()): the time since which most voters had been unreachable. 0 if
     * that never happened. */
    struct instant majority_lost_at;
    /* MODE multi: a position that covers all data that the local replica had when it
     * stopped serving clients. The index is 0 if the replica has not stopped. */
    struct shard_position site_final_position;
    struct throttle_group throttle;
    struct shard_disks disks;
    /* List of pending replies whose reply condition is not met yet. */
    struct pending_reply *awaiting, **awaiting_end;
    /* List of request queues that have a waiting request. */
    struct request_queue *request_queues, **request_queues_end;
    /* While request_queues_retry() iterates over `request_queues`: the queue that it visits
     * next. */
    struct request_queue *next_queue_to_retry;
    /* The requests that wait for a resource such as a lock: one struct wait_list
     * (request_queue.h) per resource id. */
    struct hmap wait_lists;
    /* List of requests that wait for progress of the local replica: follower reads, WAIT
     * and leadership transfers (see enum request_state). */
    struct dlist replica_waits;
    /* This server's blocked clients for the shard (blocked.c), or NULL. */
    struct blocked_shard *blocked;
    /* At the leader: the queues of blocked commands (waiters.c), or NULL. */
    struct shard_waiters *waiter_queues;
    /* Number of cross-shard transactions coordinated by this server that wait because
     * another transaction has locked some of their keys in this shard. */
    uint32_t n_blocked_txns;
    /* The local replica's shard_command_count() at the last report_sample_load(), and its rate since
     * the sample before. */
    uint64_t n_sampled_commands;
    uint32_t commands_per_s;
};

/* Evaluates one command at the leader of the meta shard. Writes the metadata change to
 * `change` and the reply to `reply`. */
typedef void evaluate_meta_command_fn(struct server *s, struct server_id from,
                                      const struct bytes *args, uint32_t n_args,
                                      struct meta_change *change, struct reply *reply);

/* Starts a cross-shard transaction for the commands of the client's request `r`. The transaction
 * takes over r->reply, and keeps no reference to `r`. */
typedef void start_transaction_fn(struct server *s, struct request *r);

/* The results of preparing a client's command with many arguments (client/large_command.h). */
struct large_command {
    const struct bytes *args;
    /* The keys up to this argument are all valid, and in the shard of the first key. */
    uint32_t last_routed_key;
    struct buf
        encoded; /* The output of forward_put_command(). The command's handler may take it. */
};

/* The calls from pending replies and clients to the requests that they belong to (request/). */
struct request_hooks {
    void (*on_condition_result)(struct server *s, struct request *r, struct pending_reply *a,
                                enum error_code error);
    bool (*follows_unconfirmed_read)(const struct request *r);
    bool (*is_early_read)(const struct request *r);
    void (*cancel_position_check)(struct client_ctx *c);
    void (*undo_pop)(struct server *s, struct group_id group, struct pop_source from,
                     struct bytes reply);
};

/* The calls from requests to the blocking commands (blocking/). */
struct blocking_hooks {
    enum shard_refusal (*evaluate)(struct server *s, struct group_state *gs, struct request *r,
                                   struct pending_reply *a,
                                   struct shard_reply_condition *condition);
    bool (*allows_immediate_pop)(const struct server *s, const struct group_state *gs,
                                 const struct blocking_call *b);
    struct client_ctx *(*client_of_request)(const struct request *r);
    void (*on_metadata_change)(struct server *s);
};

/* Routing state of the server. */
struct route {
    struct request_hooks request_hooks;
    struct blocking_hooks blocking_hooks;
    evaluate_meta_command_fn *evaluate_meta_command;
    start_transaction_fn *start_transaction;
    /* The value of meta.version_keyspaces when reroute_on_metadata_change() last ran. */
    uint64_t seen_keyspaces_version;
    /* Clients whose output is flushed at the end of this event loop iteration. */
    struct client_ctx *clients_to_flush, **clients_to_flush_end;
    /* Clients that have more input to parse. */
    struct client_ctx *clients_to_parse, **clients_to_parse_end;
    struct heap timers;        /* Timers of all requests. */
    struct hmap sent_requests; /* Forwarded requests, by request id. */
    /* Maps a poll id to its struct replica_poll, for WAIT or WAITAOF. */
    struct hmap replica_polls;
    /* Request queues of other servers' clients, by request_queue.peer_key. */
    struct hmap peer_request_queues;
    uint32_t n_lock_waiters; /* Number of request queues whose next request waits for a lock. */
    uint64_t next_request_id, next_serial;
    /* The reference-counted receive buffer that holds the current command if the command
     * is large, else NULL. */
    struct block *borrowed_block;
    size_t borrowed_offset;              /* Offset of the current command in `borrowed_block`. */
    struct large_command *large_command; /* The current command if it is large, else NULL. */
    /* Group of the last client command that was executed immediately, or 0. */
    struct group_id last_served_group;
    /* List of unused pending replies that are kept for reuse. */
    struct pending_reply *reply_pool;
    uint32_t n_pooled_replies;
    struct client_memory memory;
    /* For each active run (a sequence of pipelined requests from another server's client; see
     * reply_flow.h), the key of the client's request queue. */
    uint64_t reply_runs[REPLY_RUN_TABLE_SIZE];
    struct throttle throttle;
    struct disk_states disks;
    struct tasks tasks;
    struct blocked_commands blocked;
    struct waiters waiters;
    /* Unfinished operations that collect a report from every server (stats/report.h), oldest
     * first. */
    struct gather *gathers;
    /* Running computations of replica checksums (KEYSPACE DIGEST) that other servers have
     * requested. */
    struct digest_job *digests;
    struct instant load_sampled_at; /* See report_sample_load(). */
    /* When another server last forwarded a request to this server. */
    struct instant last_peer_request_at;
    struct departure departure;
    /* This server has just started, and does not know yet which pub/sub messages and events the
     * other servers' clients subscribe to (pubsub/sync.c). */
    bool awaits_subscriptions;
    /* Earliest time at which a request that found no leader ends its backoff and tries a replica
     * again (route_group.backoff_until), or 0. */
    struct instant retry_at;
    /* The last periodic check in outage_on_iteration(), and the time since which the process has
     * run without being suspended. */
    struct instant outage_checked_at, running_since;
    /* Whether any MODE multi replica on this server has ever stopped serving clients,
     * which sets route_group.site_final_position. While this is false, commands skip the check of
     * that field. */
    bool any_site_stopped;
    struct command_stats calls;
    /* Records which Lua scripts were already sent on which peer connections, so that a
     * forwarded EVALSHA need not send its script again (script_cache.c). */
    struct hmap sent_scripts;
    /* A cache of the ACL users that were decoded from recent requests (authorize.c), or NULL. */
    struct caller_cache *callers;

    /* Pub/sub messages that the request being evaluated has produced. */
    struct buf pubsub_messages;
    /* Two destinations for the pub/sub messages that a command produces. `outbox` collects the
     * messages in `pubsub_messages`. `counting_outbox` discards them, and only counts the
     * subscribers. */
    struct pubsub_outbox outbox, counting_outbox;
    /* Callback that delivers the pub/sub messages that commands have produced to their
     * subscribers. */
    void (*publish)(struct server *s, struct bytes messages);
};

/* These return whether the shard's mode has or lacks a capability. Both return false for a shard
 * that is not in the cluster metadata. */
static inline bool group_has_capability(const struct server *s, struct group_id group,
                                        enum capability capability)
{
    const struct meta_shard *shard = meta_shard(&s->meta, group);

    return shard != NULL && meta_shard_has_capability(&s->meta, shard, capability);
}
static inline bool group_lacks_capability(const struct server *s, struct group_id group,
                                          enum capability capability)
{
    const struct meta_shard *shard = meta_shard(&s->meta, group);

    return shard != NULL && !meta_shard_has_capability(&s->meta, shard, capability);
}

/* Returns the current command if it is large and has the arguments `args`. Otherwise returns NULL. */
static inline struct large_command *route_find_large_command(const struct server *s,
                                                             const struct bytes *args)
{
    struct large_command *large = s->route->large_command;

    return UNLIKELY(large != NULL) && large->args == args ? large : NULL;
}

/* Returns whether waiting and forwarded writes exceed their memory limit. Each writer may then have
 * only one unfinished write. The limit is scaled by `halves` / 2. */
static inline bool throttle_is_backed_up(const struct server *s, uint32_t halves)
{
    const struct throttle *t = &s->route->throttle;

    return t->wanted_bytes > 0 || t->queued_bytes > throttle_limit_fraction(s, 32) * halves;
}

/* Returns whether this server postpones its clients' commands and the expiry of keys, because the
 * resulting pub/sub messages and events might not reach the subscribers on other servers. */
static inline bool route_postpones_commands(const struct server *s)
{
    return s->route->awaits_subscriptions ||
           s->now.ns < s->route->departure.holds_commands_until.ns;
}

/* Allocates s->route and registers the module's handlers for peer messages. */
void route_init(struct server *s, evaluate_meta_command_fn *evaluate_meta_command,
                start_transaction_fn *start_transaction);
/* Returns the emptied outbox for the pub/sub messages of one request. After evaluation,
 * either route_publish_outbox() sends them immediately, or pending_reply_await_condition() sends
 * them once the reply condition is met. */
const struct pubsub_outbox *route_reset_outbox(struct server *s);
/* Sends the pub/sub messages in the outbox and empties it. */
void route_publish_outbox(struct server *s);
/* Initializes the zeroed routing state of a group. */
void route_group_init(struct route_group *r, struct mem *mem);
/* Frees all requests and s->route. */
void route_free(struct server *s);

/* ---- fanout/conflicts.c ---- */
/* Starts the CONFLICTS command for a client. */
void conflicts_command_start(struct server *s, struct client_ctx *client, const struct bytes *args,
                             uint32_t n_args);

/* ---- script_cache.c: scripts that clients name by their SHA1 ---- */
/* Initializes the script cache state and registers the handler for MESSAGE_SCRIPT. */
void script_cache_init(struct server *s);
/* Returns whether this server has an up-to-date definition of the function `name`. If
 * not, FCALL_RO must go to the leader. */
bool script_cache_has_function(const struct server *s, struct bytes name);
/* Sends the Lua scripts that request `r` names by SHA1 (EVALSHA) to the server that will
 * execute `r`. Must be called before `r` is forwarded. */
void script_cache_send_for_request(struct server *s, struct request *r);
/* Passes a SCRIPT LOAD or SCRIPT FLUSH that was executed here on to all other servers. */
void script_cache_broadcast_command(struct server *s, const struct command *command,
                                    const struct bytes *args);

/* ---- fanout.c ---- */
struct slot_set;
/* Starts a command that visits every shard. SCAN, KEYS and DBSIZE report only keys in
 * `slots`, or all keys if `slots` is NULL. The other commands ignore `slots`. */
void fanout_start(struct server *s, struct client_ctx *c, const struct command *command,
                  const struct bytes *args, uint32_t n_args, const struct slot_set *slots);
/* Decodes a client's SCAN cursor into `position`, the position in the key order at which the scan
 * continues. Returns false if the cursor is invalid or belongs to another keyspace than that of
 * shard `group`. */
MUST_USE bool fanout_decode_cursor(const struct meta *m, struct group_id group, struct bytes cursor,
                                   uint64_t *position);
/* Converts the reply of shard `group` to SCAN into the reply for a client, and appends it to `out`.
 * Use this only if no other shard has to be scanned. Returns false if `shard_reply` is an error. */
MUST_USE bool fanout_convert_scan_reply(const struct meta *m, struct group_id group,
                                        struct bytes shard_reply, struct buf *out);
