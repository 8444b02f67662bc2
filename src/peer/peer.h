/* SPDX-License-Identifier: Apache-2.0 */
/* Connections to the other servers (peers), and the messages sent over them. This module does not
 * interpret message bodies. Each higher module registers a handler for its message kinds.
 *
 *      peers_register_handler(s, MESSAGE_REPORT, handle_report_message);   once, at startup
 *      struct buf *body = peer_message_begin(s, to, group, MESSAGE_REPORT);
 *      if (body != NULL) {                                    NULL if it cannot be sent
 *          report_encode(body, &report);
 *          peer_message_end(s, to);                           sent in this iteration
 *      }
 *  P1  The messages of one send queue (send_queue.h) arrive in order as long as the same connection
 *      stays up, and so do the urgent messages. Small messages may overtake a large one. An urgent
 *      message may overtake any other, and is never overtaken.
 *  P2  A message arrives at most once, and a loss is not reported. A sender that expects a reply
 *      needs a timeout.
 *  P3  Messages are accepted only from members of this cluster, as established by HELLO and, if
 *      configured, the cluster secret. */
#pragma once

#include "context/context.h"
#include "peer/clock.h"
#include "peer/events.h"
#include "wire/frame.h"

/* Counters of the bytes in BATCH and PIECE frames. */
enum peer_traffic {
    PEER_SENT,
    PEER_SENT_UNCOMPRESSED,
    PEER_RECEIVED,
    PEER_RECEIVED_UNCOMPRESSED,
    PEER_TRAFFIC_END,
};

/* The state of hang detection for one peer (hang.h). */
struct peer_hang {
    struct instant received_at; /* The peer's last input, as of the last check. */
    /* The current gap: for how long this server has run on time without input from the peer. */
    uint64_t gap_ns;
    /* The longest gaps that ended in the period with the number `period`, and in the one before. */
    uint64_t longest_gap_ns[2], period;
    bool is_hung;
};

struct peer { /* Another server of the cluster. */
    struct server_id id;
    struct meta_text address;      /* The address to connect to. */
    struct meta_text meta_address; /* The address last seen in the cluster metadata. */
    /* The peer has itself announced its address, which may differ from the one in the
     * cluster metadata (address_change.c). */
    bool has_announced_address;
    struct peer_conn *send_conn; /* The connection used for sending to this server, or NULL. */
    struct instant dial_at;      /* Time of the next connection attempt. */
    uint32_t n_dial_attempts;
    /* The peer's machine closed or refused the last dialed connection, as it does once the process
     * has exited. The connections to a hung process time out instead. */
    bool was_refused;
    /* Small messages for the peer that were queued in this event loop iteration and will
     * share one frame. */
    struct buf batch;
    size_t message_start; /* The offset in `batch` of the message that is being written. */
    uint64_t traffic[PEER_TRAFFIC_END];
    struct instant last_contact; /* When the last frame from the peer arrived. */
    /* When the last frame arrived that proves that the link works in both directions. A
     * HELLO on a connection that the other server opened does not prove that. */
    struct instant last_reply_at;
    /* When the first of the peer's busy notices arrived (busy.h), or 0 if another frame
     * has arrived since. */
    struct instant busy_since;
    struct peer_hang hang;
    struct instant forwarded_at; /* When a request was last forwarded to the peer, or 0. */
    /* When a query of all servers, such as KEYSPACE HEALTH, last timed out waiting for
     * the peer, or 0. */
    struct instant query_timed_out_at;
    /* Identifies the current run of the peer's process. The value changes at each
     * restart. */
    struct incarnation incarnation;
    struct clock_estimate clock;
    uint64_t round_trip_ns; /* The duration of the last ping, or 0 before the first. */

    /* The next fields time the attempts to reach the peer through a third server when the
     * direct link is broken (relay.c). */
    struct instant known_since, relay_tried_at;
    uint32_t n_relay_attempts;
    /* The last tunnel to the peer that this server tried to open. */
    struct conn_id dialed_tunnel;
    /* Ids of the last closed incoming and outgoing tunnel (a connection through a third
     * server), or 0. */
    uint64_t closed_tunnels[2];

    /* The server's last report of its broken links, and when the report arrived
     * (links.c). */
    struct buf broken_links;
    struct instant broken_links_at;

    /* Why the last connection attempt failed, if TLS was the cause. Also the peer's last report of
     * its own failures, and when the report arrived (tls_failure.c). */
    enum peer_tls_failure tls_failure;
    struct buf tls_report;
    struct instant tls_report_at;

    struct peer_departure { /* See route/lifecycle/departure.h. */
        /* The incarnation of the peer that has announced its departure, and when that announcement
         * expires. */
        struct incarnation incarnation;
        struct instant until;
        bool is_finished;
        /* The deadline by which this server, as meta leader, removes the departing peer from the
         * cluster, or 0. */
        struct instant removal_at;
        /* This server numbers its own departure announcements. This is the one to which the peer
         * has replied DRAINED. */
        uint64_t drained_departure;
    } departure;
};

/* ---- messages ---- */

struct peer_message {
    struct server_id from;
    struct group_id group;
    struct bytes body; /* Valid only during the handler call, unless `block` is set. */
    /* The reference-counted buffer that contains `body`, or NULL. The handler may take a
     * reference in order to keep `body` after the call. */
    struct block *block;
};
/* Handles a received message. Returns false if the message is malformed. */
typedef bool peer_message_fn(struct server *s, const struct peer_message *message);
/* Registers the handler for one kind of message. */
void peers_register_handler(struct server *s, enum message_kind kind, peer_message_fn *handler);

/* Starts a message to server `to`, and returns the buffer to which the caller appends the
 * body before it calls peer_message_end(). Returns NULL if there is no connection or its output is
 * full. */
struct buf *peer_message_begin(struct server *s, struct server_id to, struct group_id group,
                               enum message_kind kind);
/* Finishes the message that peer_message_begin() started. */
void peer_message_end(struct server *s, struct server_id to);
/* Finishes a small message that must not wait for the group's bulk data, such as a
 * heartbeat. */
void peer_message_end_urgent(struct server *s, struct server_id to);
/* Returns the backpressure on the replication messages of a group. */
struct backpressure peers_backpressure(const struct server *s, struct group_id group);
/* Finishes the message that peer_message_begin() started, and includes the large value `external`
 * by reference instead of copying it. external->at is the offset, in the buffer that
 * peer_message_begin() returned, at which the value belongs. */
void peer_message_end_with_external(struct server *s, struct server_id to,
                                    const struct external_section *external);
struct peer_unsent {
    uint64_t small_bytes, large_bytes; /* Large messages are sent in pieces. */
};
/* Returns the size of the messages that wait to be sent to server `id`. */
struct peer_unsent peer_unsent_bytes(const struct server *s, struct server_id id);
/* Returns whether a large message to or from server `id` is in transit. */
bool peer_has_large_in_transit(const struct server *s, struct server_id id);

/* ---- known servers ---- */

/* Returns the peer with this id, or NULL. */
struct peer *peer_find(const struct server *s, struct server_id id);
/* Returns the id of the next known peer, or 0 after the last. `*at` must be 0 at first. */
struct server_id peers_next_id(const struct server *s, uint64_t *at);
/* Returns the number of known peers. */
uint32_t peers_count(const struct server *s);
/* Returns the number of peer connections in any state. */
uint32_t peers_count_connections(const struct server *s);
/* Records a server's address from the cluster metadata, and connects to that address. */
void peer_set_meta_address(struct server *s, struct server_id id, const char *address);
/* Changes the address used to connect to `p`, and schedules an immediate attempt if the
 * address is new. */
void peer_set_address(struct server *s, struct peer *p, struct bytes address);
/* Closes the sending connection to a server and deletes its struct peer. */
void peer_remove(struct server *s, struct server_id id);
/* Drops the peers that are no longer in the cluster metadata, and refuses the connections
 * of removed servers. */
void peers_remove_non_members(struct server *s);
/* Refuses the connections of servers that do not support the cluster's feature level
 * (protocol version). Also closes each connection on which this server announced a lower
 * level than it supports, so that the connection is reopened with the real level. */
void peers_refuse_outdated(struct server *s);
/* Returns when the last frame from the server arrived, or 0 if none has. */
struct instant peer_last_contact(const struct server *s, struct server_id id);
/* Returns the feature level that the server announces, or 0 without a connection. */
uint32_t peer_feature_level(const struct server *s, struct server_id id);
/* Returns the id of the connection used for sending to the server, or 0 if there is
 * none. */
struct conn_id peer_send_conn_id(const struct server *s, struct server_id id);
/* Returns when the sending connection to `p` was opened. The connection must exist. */
struct instant peer_send_conn_opened_at(const struct peer *p);
/* Returns the estimated round-trip time to the server (base/rtt.h), or 0 if unknown. */
static inline uint64_t peer_rtt_ns(const struct server *s, struct server_id id)
{
    return rtt_estimate_ns(&s->rtts, id);
}
/* Returns the estimated round-trip time to the farthest server, or 0 if unknown. */
static inline uint64_t peers_rtt_max_ns(const struct server *s)
{
    return s->rtts.max_ns;
}
/* Returns whether there is a connection for sending to the server. */
bool peer_is_reachable(const struct server *s, struct server_id id);
/* Returns whether the server is connected, but its keepalives are missing (hang.h). */
bool peer_is_hung(const struct server *s, struct server_id id);
/* Informs `shard`, a newly created local replica, of each server that is currently
 * connected. */
void peers_report_connected_to_shard(struct server *s, struct shard *shard);

/* ---- joining ---- */

/* Callbacks through which this module notifies higher modules. */
struct peers_events {
    /* Called when the established peer connection `conn` has been lost. */
    void (*on_conn_lost)(struct server *s, struct conn_id conn);
    /* A connection to a server was established or replaced. */
    void (*on_conn_up)(struct server *s);
    /* Called once for each Raft group when another server becomes reachable, because that
     * server may have a replica of the group. */
    void (*on_group_reachable)(struct server *s, struct group_state *gs);
    /* Called every few milliseconds for as long as peer_is_hung() is true for any server. */
    void (*on_peers_hung)(struct server *s);
    /* A server asks to join the cluster. Reply with peer_send_join_reply(). */
    void (*on_join_request)(struct server *s, struct conn_id conn, struct incarnation incarnation,
                            const struct join_request *j);
    /* The reply to this server's join request has arrived. */
    void (*on_join_reply)(struct server *s, const struct join_reply *j);
    /* A server of another cluster has addressed this server as a member of that cluster,
     * which happens after this server lost its disk. The other server will send its
     * cluster's join address next. */
    void (*on_foreign_claim)(struct server *s);
    /* The server at address `by`, which treats this server as a member of its own,
     * different cluster, has sent that cluster's join address. `join` is empty if no
     * address was sent. */
    void (*on_foreign_join_address)(struct server *s, const char *by, struct bytes join);
    /* Appends to `out` the extra data for the REFUSED frame that is sent to server `to`, which was
     * removed from the cluster. */
    void (*encode_removal_data)(struct server *s, struct server_id to, struct buf *out);
    /* Server `from` has refused this server's connection because this server was removed from the
     * cluster. `data` comes from encode_removal_data() on that server. */
    void (*on_removed)(struct server *s, struct server_id from, struct bytes data);
};
/* Sends the reply to a join request. Does nothing if the connection has closed. */
void peer_send_join_reply(struct server *s, struct conn_id conn, const struct join_reply *j);
/* Logs why a joining server has to wait, once per process run of that server. */
void peer_log_waiting_joiner(struct server *s, struct conn_id conn, struct bytes why);
/* Connects to the --join address and asks to join the cluster, about once a second. */
void peers_join_on_iteration(struct server *s);
/* Returns the time of the next join attempt, or 0 while an attempt is in progress. */
struct instant peers_join_wake_at(const struct server *s);

/* ---- setup and the event loop ---- */
/* Allocates the module's state. */
void peers_init(struct server *s, const struct peers_events *events);
/* Handles the received frames that the last event loop iteration had no time for. */
void peers_receive_deferred(struct server *s);
/* Opens connections that are due, closes timed-out ones, and sends the queued
 * messages. */
void peers_end_iteration(struct server *s);
/* Returns when the module next has work to do, or 0 if it has none. */
struct instant peers_wake_at(const struct server *s);
/* Frees all peers and connections. */
void peers_free(struct server *s);
/* Records that the host has sent `sent_bytes` bytes on a peer connection, and removes them
 * from the connection's output buffer. */
void peer_on_sent(struct server *s, struct conn_id conn, size_t sent_bytes);
/* Allows sending again on a connection whose last send was partial. */
void peer_on_writable(struct server *s, struct conn_id conn);
/* Once a second, announces changed server addresses to the connected peers (address_change.c). */
void peers_announce_addresses(struct server *s);
