/* SPDX-License-Identifier: Apache-2.0 */
/* Implements pub/sub across the cluster. A message reaches the subscribers on all servers and is
 * never stored.
 *
 * Each server keeps its own subscriptions, and a copy of the subscriber counts of every other
 * server. A server numbers the changes of its subscriptions and sends them to the other servers.
 *
 * For SUBSCRIBE, the client's server sends a SUBSCRIPTIONS message to the other servers, and
 * confirms the subscription when all of them have replied ACK. For PUBLISH, the client's server
 * delivers to its own subscribers, and sends a PUBLISH message to each server that has subscribers.
 *
 *  CH1  After a subscription is confirmed, the client receives each message that any server
 *       accepts, unless a connection between servers breaks or is overloaded. The client receives
 *       each message at most once.
 *  CH2  The messages published on one connection arrive in the order of publication.
 *  CH3  Every server receives the changes of a server's subscriptions in order. A channel without
 *       subscribers is kept until that change has been sent to all servers.
 *  CH4  A subscription counts in its client's number of subscriptions only after the confirmation.
 *       PUBLISH counts it as soon as the publisher's server knows it. Such a message is held, and
 *       sent after the confirmation.
 *
 * An event loop iteration adds, confirms or ends only a limited number of subscriptions. So a large
 * command takes effect gradually, and the many subscriptions of a client that has disconnected are
 * counted for a few more iterations. */
#pragma once

#include "pubsub/channel_table.h"
#include "pubsub/match_queue.h"
#include "pubsub/tracking.h"
#include "route/fanout/slot_set.h"

/* One subscription of one client. */
struct subscription {
    struct client_ctx *client_ctx; /* Invalid if the client is in pubsub.abandoned. */
    struct pubsub_channel *channel;
    /* The subscription has been confirmed to the client. */
    bool is_confirmed;
    bool is_sentinel;                  /* The channel is in pubsub.sentinel_channels. */
    struct subscription *next, **prev; /* The list of the client's subscriptions. */
};

/* The notifications that a server requests from all shard leaders. A change of this struct gets a
 * sequence number and is sent to the other servers in a SUBSCRIPTIONS message, like a change of the
 * server's subscriptions. */
struct pubsub_interests {
    uint32_t events; /* The server's notify-keyspace-events setting. */
    /* The server has clients with CLIENT TRACKING and needs the changed keys. */
    bool wants_changed_keys;
    /* The server has MONITOR clients and needs the commands of scripts. */
    bool wants_script_commands;
};

/* The pub/sub state that this server keeps for one other server. */
struct pubsub_peer {
    struct server_id id;
    /* The peer connection on which this server last sent its subscription changes to the
     * other server. */
    struct conn_id conn;
    /* The numbers of this server's last subscription change that was sent to the other server, and
     * of the last one that the other server acknowledged. */
    uint64_t sent_change, acked_change;
    struct instant change_sent_at;
    /* The run of the other server's process (incarnation) whose subscriptions are stored
     * in `subscriptions`. They are discarded when that server restarts. */
    struct incarnation incarnation;
    /* Sequence number of the last subscription change received from the other server. */
    uint64_t received_change;
    struct channel_table subscriptions;
    /* The sequence numbers of the last PUBLISH message sent to the other server, and of the last
     * one received from it. */
    uint64_t sent_part, received_part;
    struct buf partial_message; /* The parts received so far of a message that was split. */
    /* The other server did not acknowledge a subscription change in time. SUBSCRIBE does
     * not wait for that server again until its next acknowledgement arrives. */
    bool is_ack_late;
    struct pubsub_interests interests;
    /* Sequence numbers of the last list of changed keys (CHANGED message, for CLIENT
     * TRACKING) sent and received. */
    uint64_t changed_keys_sent, changed_keys_received;
    /* When the last list of changed keys (CHANGED message) arrived from the other server,
     * or when the clients' caches were last invalidated because no such list arrived. */
    struct instant changed_keys_at;
    struct pubsub_peer_sync { /* See sync.c. */
        /* The round numbers of the last SYNC sent to the other server, and of the last SYNCED
         * received from it. */
        uint64_t requested_round, replied_round;
        struct instant repeat_at;
        /* The other server's last subscription change and next server id, as reported in its last
         * SYNCED. */
        uint64_t changes;
        uint32_t next_server;
    } sync;
    /* The PUBLISH messages that have overtaken an earlier one, as blobs, and when the first of them
     * arrived. */
    struct buf out_of_order;
    struct instant out_of_order_since;
};

/* The pub/sub state of this server. */
struct pubsub {
    struct channel_table local_channels;
    /* The subscriptions on the Sentinel port. They receive only Sentinel events, are not counted,
     * and are not sent to other servers. */
    struct channel_table sentinel_channels;
    uint64_t last_change;
    /* The channels that lost their last subscriber up to this change are freed. */
    uint64_t cleaned_change;
    /* Maps the `last_change` of each channel in `local_channels` to the channel. */
    struct omap *changes;
    /* Maps the connection id of a client that has disconnected or sent RESET to the first of its
     * subscriptions that are not freed yet. They receive no messages. */
    struct hmap abandoned;
    uint32_t n_handled; /* The subscriptions that commands have handled in this iteration. */
    /* Maps the id of another server to its pub/sub state (struct pubsub_peer). */
    struct hmap peers;
    /* The list of the discarded copies of other servers' subscriptions, for example after a server
     * restarted. pubsub_end_iteration() frees them in steps. */
    struct channel_table *discarded_channels;
    bool has_unsent;
    struct pubsub_interests interests;
    /* The sequence number of the last change to the notifications that this server
     * requests (`interests`). Such changes are numbered in one sequence with the
     * subscription changes. */
    uint64_t interests_change;
    /* The shared buffers into which small messages are encoded for RESP2 and RESP3 (deliver.c), or
     * NULL. */
    struct block *frame_blocks[2];
    struct match_queue match_queue;
    struct tracking tracking;
    /* Maps a connection id to the client_ctx of a MONITOR client. */
    struct hmap monitors;
    /* Maps a connection id to the client_ctx of a client whose MONITOR command has not
     * replied yet. The client then moves to `monitors`. */
    struct hmap new_monitors;
    /* MONITOR output for the commands that scripts executed, buffered until
     * monitor_flush(). */
    struct buf script_lines;
    uint64_t n_script_lines_omitted;
    uint64_t sync_round; /* The current round of SYNC messages (sync.c). */
    /* When this starting server began to wait for the other servers' subscriptions, or 0. */
    struct instant sync_started_at;
};

/* ---- commands.c ---- */
/* These execute SUBSCRIBE, UNSUBSCRIBE, PUBSUB NUMSUB and PUBSUB CHANNELS, or their variants for
 * another kind of subscription. */
void pubsub_subscribe(struct server *s, struct client_ctx *c, enum subscription_kind kind,
                      const struct bytes *args, uint32_t n_args);
void pubsub_unsubscribe(struct server *s, struct client_ctx *c, enum subscription_kind kind,
                        const struct bytes *args, uint32_t n_args);
/* The subscribers that PUBSUB reports to a client that adds up the replies of all servers. */
struct pubsub_scope {
    /* The subscribers of these servers count for channels and patterns. */
    uint32_t n_servers;
    struct server_id servers[META_SERVERS_MAX];
    /* The subscribers of all servers count for the shard channels in these hash slots. */
    struct slot_set slots;
};
/* A PUBSUB subcommand. `scope` is NULL to report all subscribers of the cluster. */
typedef void pubsub_query_fn(struct server *s, struct client_ctx *c, enum subscription_kind kind,
                             const struct pubsub_scope *scope, const struct bytes *args,
                             uint32_t n_args);
pubsub_query_fn pubsub_numsub, pubsub_channels;
/* Returns whether `scope` includes the subscribers of `channel` on the given server. */
bool pubsub_scope_includes(const struct pubsub_scope *scope, struct server_id server,
                           const struct pubsub_channel *channel);
/* Replies OK to the client once the other servers know which notifications (keyspace
 * events, changed keys, script commands) this server now requests. */
void pubsub_reply_after_peer_acks(struct server *s, struct client_ctx *c);
/* Returns false if pubsub_remove_client() has freed all subscriptions of the client. Otherwise
 * replies to RESET once they are freed. */
bool pubsub_delay_reset_reply(struct server *s, struct client_ctx *c);

/* ---- list.c ---- */
/* Executes PUBSUB CHANNELS, SHARDCHANNELS or, for CHANNEL_PATTERN, NUMPAT. */
void pubsub_list_channels(struct server *s, struct client_ctx *c, enum subscription_kind kind,
                          const struct pubsub_scope *scope, struct bytes pattern);

/* ---- notify.c ---- */
/* Configures this server's shards to produce the notifications that any server has
 * requested: keyspace events, changed keys for CLIENT TRACKING, and script commands for
 * MONITOR. */
void notify_apply_interests(struct server *s);
/* Publishes the keyspace events that a shard has made ready for publication since the
 * last call. */
void notify_publish_shard_events(struct server *s, struct shard *shard);
/* Returns whether the client may see this message. The result is false only for a keyspace
 * event of a key that the client's user may not access with the command `via`. `message` is NULL to
 * check only the channel's name. */
bool notify_is_visible(const struct client_ctx *c, enum command_id via, struct bytes channel,
                       const struct bytes *message);

/* ---- monitor.c ---- */
/* Executes MONITOR. */
void monitor_begin(struct server *s, struct client_ctx *c);
/* Starts sending MONITOR output to this connection, if it has sent MONITOR. */
void monitor_activate(struct server *s, struct conn_id conn);
/* Returns whether this server has a MONITOR client. */
bool monitor_has_clients(const struct server *s);
/* Sends a command of the client `c` to this server's MONITOR clients, other than `c`. */
void monitor_client_command(struct server *s, const struct client_ctx *c,
                            const struct command *command, const struct bytes *args,
                            uint32_t n_args);
/* Records, for MONITOR clients, a command that a script executes. This function is the
 * `monitor` callback of struct scripts, and `ctx` is the server. */
void monitor_script_command(void *ctx, uint8_t database, const struct bytes *args, uint32_t n_args);
/* Sends the recorded commands of scripts to the monitors of all servers. */
void monitor_flush(struct server *s);
/* Sends complete lines with the commands of scripts to this server's MONITOR clients that
 * may read all keys. */
void monitor_deliver(struct server *s, struct private_values lines);

/* ---- pubsub.c ---- */
/* These two functions allocate and free the pub/sub state of a server. */
void pubsub_init(struct server *s);
void pubsub_free(struct server *s);
/* Ends all subscriptions, key tracking and monitoring of a client. */
void pubsub_remove_client(struct server *s, struct client_ctx *c);
/* Returns whether a command that has handled `n_done` subscriptions in this event loop iteration
 * may handle another one. If not, the next iteration starts without a delay. */
bool pubsub_may_continue(struct server *s, uint32_t n_done);
/* Frees some abandoned subscriptions and discarded channels. Returns how many changed channels this
 * event loop iteration should check for remaining subscribers. */
uint32_t pubsub_free_in_steps(struct server *s);
/* Creates an unconfirmed subscription. The client must not be subscribed to `name`
 * yet. */
struct subscription *subscription_new(struct server *s, struct client_ctx *c,
                                      enum subscription_kind kind, struct bytes name);
/* Returns the client's subscription to `name`, or NULL. */
struct subscription *subscription_find(const struct server *s, const struct client_ctx *c,
                                       enum subscription_kind kind, struct bytes name);
/* Ends a subscription. */
void subscription_free(struct server *s, struct subscription *l);

/* ---- sync.c ---- */
/* Begins to check that the other servers have received all earlier pub/sub messages. */
void pubsub_sync_begin(struct server *s);
/* Continues the check that pubsub_sync_begin() started, and returns whether all reachable servers
 * have confirmed. */
bool pubsub_sync_is_done(struct server *s);
/* Asks the other servers for their subscriptions, and clears route.awaits_subscriptions once
 * they are known. */
void pubsub_sync_on_startup(struct server *s);
/* These two functions handle SYNC and SYNCED. They return false if the message is
 * malformed. */
MUST_USE bool pubsub_sync_on_request(struct server *s, struct pubsub_peer *o, struct cursor *in);
MUST_USE bool pubsub_sync_on_reply(struct pubsub_peer *o, struct cursor *in);

/* ---- deliver.c ---- */
/* One message on its way to the subscribers. */
struct pubsub_delivery {
    struct bytes name, payload;
    struct block *payload_block; /* The copy of a large payload, or NULL if none was made yet. */
    /* The last subscription change of this server that the publisher's server knew. */
    uint64_t known_change;
    bool is_sentinel_event;
};
/* Delivers a message to this server's subscribers of one channel or pattern. */
void pubsub_deliver_to_channel(struct server *s, const struct pubsub_channel *channel,
                               struct pubsub_delivery *d);
/* Returns a pending reply for a push message of `len` bytes. Returns NULL and marks the
 * client for disconnection if the message would exceed the pubsub hard limit of
 * client-output-buffer-limit, or maxmemory-clients. */
struct pending_reply *pubsub_begin_push(struct server *s, struct client_ctx *c, size_t len);
/* Delivers a message to the subscribers on this server. */
void pubsub_deliver_locally(struct server *s, enum subscription_kind kind,
                            struct pubsub_delivery d);
/* Delivers a Sentinel event to this server's subscribers on one port. */
void pubsub_deliver_sentinel_event(struct server *s, enum client_port port, struct bytes name,
                                   struct bytes payload);
/* Collects the client's next messages in c->deferred_pushes, unless that is already the case. */
void pubsub_hold_messages(struct server *s, struct client_ctx *c);
/* Frees the client's held messages, if any, so that later messages are sent immediately. Must not
 * be called while c->deferred_pushes belongs to an EXEC. */
void pubsub_free_held_messages(struct server *s, struct client_ctx *c);

/* ---- peer_messages.c ---- */
enum pubsub_message_kind {
    PUBSUB_MSG_SUBSCRIPTIONS = 1,
    PUBSUB_MSG_ACK,
    PUBSUB_MSG_PUBLISH,
    PUBSUB_MSG_CHANGED,
    PUBSUB_MSG_SYNC,
    PUBSUB_MSG_SYNCED
};
/* Returns the state for another server, and creates the state if necessary. */
struct pubsub_peer *pubsub_get_peer(struct server *s, struct server_id id);
/* Starts a pub/sub message to another server. Returns the buffer for the message body, or
 * NULL if the message cannot be sent. The caller finishes the message with
 * peer_message_end(). */
struct buf *pubsub_message_begin(struct server *s, struct server_id to,
                                 enum pubsub_message_kind kind);
/* Recomputes which notifications this server requests, from the settings and the
 * clients. */
void pubsub_update_interests(struct server *s);
/* Sends a published message to each other server that has subscribers for the channel
 * `name`. */
void pubsub_publish_to_peers(struct server *s, enum subscription_kind kind, struct bytes name,
                             struct bytes message);
/* Sends a message to one other server. */
void pubsub_publish_to_peer(struct server *s, struct pubsub_peer *o, unsigned kind,
                            struct bytes name, struct bytes message);
/* Sends lines of MONITOR to the other servers that have a monitor. */
void pubsub_send_to_monitors(struct server *s, struct bytes lines);
/* Returns the number of subscribers on connected other servers that would get a
 * message. */
uint64_t pubsub_count_remote_subscribers(const struct server *s, enum subscription_kind kind,
                                         struct bytes name);
/* Records that the number of local subscribers of a channel has changed. */
void pubsub_on_channel_changed(struct server *s, struct pubsub_channel *c);
/* Returns whether all other servers have acknowledged this server's subscription change
 * number `change`. With `stop_waiting`, the result is always true, and later calls do not wait
 * for the servers that have not acknowledged. */
bool pubsub_is_change_acked(struct server *s, uint64_t change, bool stop_waiting);
/* Called when a connection to another server comes up. If that server has restarted,
 * discards this server's copy of its subscriptions. */
void pubsub_on_peer_up(struct server *s);
/* Sends the unsent changes of this server's subscriptions to the other servers. */
void pubsub_end_iteration(struct server *s);
/* Does the periodic pub/sub work. Resends the changes of this server's subscriptions to
 * each server that has not acknowledged them in time. Also calls pubsub_update_interests() and
 * changed_keys_sweep(). */
void pubsub_sweep(struct server *s);
/* Handles a pub/sub message from another server. */
peer_message_fn pubsub_on_message;
