/* SPDX-License-Identifier: Apache-2.0 */
/* State and functions that are private to src/peer. A connection is "dialed" if this
 * server opened it, and "accepted" otherwise. A tunnel is a connection through a third
 * server (relay.h).
 *
 * An idle Raft group sends no heartbeats of its own. Instead, one shared heartbeat per
 * connection covers a set of (group, term) pairs (idle_heartbeat.c).
 *
 *   PS1  An idle follower's (group, term) is in the idle heartbeat set of an open
 *        connection from its leader. */
#pragma once

#include "peer/busy.h"
#include "peer/clock_sync.h"
#include "peer/feature_level.h"
#include "peer/hang.h"
#include "peer/idle_heartbeat.h"
#include "peer/keepalive.h"
#include "peer/links.h"
#include "peer/peer.h"
#include "peer/probe.h"
#include "peer/proof.h"
#include "peer/relay.h"
#include "peer/send_queue.h"
#include "peer/transmit.h"

enum peer_conn_state { PEER_DIALING = 1, PEER_HANDSHAKING, PEER_UP };

/* The set of idle groups, with their terms, that a connection's idle heartbeats cover. */
struct idle_group_set {
    /* Maps the id of an idle Raft group to the term in which it became idle. */
    struct hmap terms;
    uint64_t checksum;
};

struct partial_message {
    struct buf bytes; /* The pieces received so far. */
    uint64_t stream, total_bytes;
};

/* A connection to another server. This server sends on a connection that it opened
 * (dialed), or on an accepted connection if no dialed one is up. It reads from both
 * kinds. */
struct peer_conn {
    struct conn_id conn;
    bool dialed;
    enum peer_conn_state state;
    /* The other server's id. 0 while unknown, and for a server that is asking to join. */
    struct server_id id;
    struct instant opened_at, last_contact, ping_at;
    /* The local replicas consider the other server lost, because the connection that it opened has
     * closed. That server may still fall back to sending on this connection. */
    bool awaits_fallback;
    /* The connection is in the list of active connections (activity.c). */
    bool is_active;
    struct peer_conn *active_prev, *active_next;
    /* The key of this connection in peers.conns_by_server, and the next connection with the same
     * server. */
    struct server_id listed_under;
    struct peer_conn *next_of_server;
    uint32_t read_bytes;    /* The free space that `in` must have for the next read. */
    uint64_t carried_bytes; /* Sent and received since the buffers were last trimmed. */
    struct incarnation incarnation;
    uint32_t feature; /* The feature level that the other server has announced last. */
    /* The last and the lowest feature level that this server has announced. */
    uint32_t announced_feature, lowest_announced_feature;
    struct proofs proofs;
    /* The other server has sent a valid proof of the cluster secret, which authenticates the
     * REFUSED frame that follows. */
    bool refusal_is_proved;
    enum peer_tls_failure tls_failure;
    bool has_hello, has_join_request;
    bool has_no_cluster; /* The other server is not yet a member of any cluster. */
    /* `is_foreign_claim` is set, and the other server has completed the handshake, including any
     * proof of the cluster secret. */
    bool is_verified_foreign_claim;
    /* The other server belongs to another cluster and treats this server as a member of
     * that cluster. That happens after this server has lost its disk
     * (server/lost_disk.c). */
    bool is_foreign_claim;
    struct probe *probe; /* Set if this connection is a probe (probe.h). */
    struct buf in;
    struct buf out; /* Encoded frames waiting to be sent. */
    bool is_sending;
    struct send_queues queues;
    struct transmit transmit;
    /* The incoming messages that arrive in pieces, for even and odd stream numbers. */
    struct partial_message partial[2];
    struct decompressor *decompressor; /* NULL until a compressed frame arrives. */
    /* `in` has compressed frames that wait for the next event loop iteration. */
    bool is_deferred;
    bool is_paused;              /* The host does not read from the socket. */
    struct instant ping_sent_at; /* When the oldest ping without a reply was sent, or 0. */
    /* The idle groups that the idle heartbeats sent and received on this connection cover
     * (idle_heartbeat.c). */
    struct idle_group_set idle_groups_out, idle_groups_in;
    /* When to send the next idle heartbeat. */
    struct instant next_heartbeat_at;
    struct instant heartbeats_started_at; /* When `idle_groups_out` last stopped being empty. */
    /* When the last idle heartbeat arrived whose checksum matched `idle_groups_in`. */
    struct instant heartbeat_matched_at;
    bool must_reply_to_heartbeat;
    bool has_busy_notice; /* The host has the connection's busy notice (busy.h). */
    struct conn_keepalives keepalives;
    struct instant received_at; /* When bytes last arrived, even if only a part of a frame. */
    struct tunnel tunnel;
    char address[META_ADDRESS_MAX + 1];
};

enum {
    PEER_DISCARD_BYTES = 64 * 1024,
    PEER_PING_MS = 1000,
    /* A connection's read size starts at PEER_READ_MIN_BYTES and grows up to
     * PEER_READ_MAX_BYTES. */
    PEER_READ_MIN_BYTES = 512,
    PEER_READ_MAX_BYTES = 256 * 1024,
};

struct peers {
    peer_message_fn *handlers[MESSAGE_KIND_END];
    const struct peers_events *events;
    struct hmap conns; /* Maps a connection id to its struct peer_conn. */
    struct hmap by_id; /* Maps a server id to its struct peer. */
    /* Maps a server id to the first of the connections with that server. */
    struct hmap conns_by_server;
    /* The active connections, and the times of the next periodic work (activity.c). */
    struct peer_conn *active_first, *active_last;
    struct instant check_at, trim_at;
    /* The earliest times at which an idle heartbeat or its timeout, and a connection
     * attempt, can be due. 0 if there is none. */
    struct instant idle_heartbeat_at, dial_at;
    struct instant last_dial_scan_at; /* When the peers were last examined for due attempts. */
    /* An upper limit on the number of accepted connections that are not known to be from
     * members. */
    uint32_t n_unidentified_estimate;
    /* The total number of times that the event loop has examined a connection. The simulator checks
     * that this stays low. */
    uint64_t n_conn_visits;
    struct peer_conn *join_conn;
    struct probes *probes; /* NULL unless --join has several addresses. */
    /* Time of the next attempt to connect to the --join address. */
    struct instant join_at;
    /* Identifies the process run of the joining server for which "join request is
     * waiting" was last logged, so that the line is logged only once per run. */
    struct incarnation logged_joiner;
    /* Selects the address of a --join list to try next (address_change.c). */
    uint32_t next_join_address;
    /* Time of the next announcement of changed addresses (address_change.c). */
    struct instant announce_addresses_at;
    /* Number of consecutive periodic checks that found another member using one of this
     * server's addresses. An error is logged if the conflict persists (address_change.c). */
    uint32_t n_address_conflicts;
    /* A feature level to announce in HELLO that is lower than this server's real level,
     * because an older server refused the real one. 0 to announce the real level. */
    uint32_t lowered_feature;
    /* A feature level that the cluster has reached, according to a member's refusal, or 0. */
    uint32_t required_feature;
    uint8_t *discard_buf; /* Scratch buffer for input on a connection that is already closed. */
    /* Scratch array for the entries of the Raft message that is being decoded. */
    struct raft_entry *entries;
    uint64_t next_conn, next_stream;
    struct instant wake_at;          /* When a connection next has output to write, or 0. */
    struct instant compressed_until; /* See should_compress() in transmit.c. */
    uint32_t n_compressors;
    struct buf decompressed;     /* The body of the frame that is being handled. */
    uint64_t decompressed_bytes; /* The bytes decompressed in this event loop iteration. */
    bool any_deferred;           /* Some connection has `is_deferred` set. */
    struct instant backlog_at;   /* Time of the next check in backlog.c. */

    /* The next fields belong to relay.c, which connects servers through a third server.
     * They are the number of such connections (tunnels), the bytes relayed for other
     * servers, and the time of the last periodic check. */
    uint32_t n_tunnels;
    uint64_t relayed_bytes;
    struct instant relay_checked_at;

    /* When this server last sent its report of broken links, and the report's length
     * (links.c). */
    struct instant links_sent_at;
    size_t links_len;
    /* A direct link has broken, and its recovery may not have been logged yet. */
    bool had_broken_link;

    struct keepalive_requests keepalives;
    struct hang_checks hang;

    struct clock clock;
    /* When to send this server's next clock reading to the other servers. */
    struct instant send_clock_at;
    /* The state of this server's clock (such as CLOCK_SKEWED) that was last logged. */
    enum clock_state logged_clock_state;
    struct instant clock_saved_at;
    struct instant next_clock_update_at; /* See update_time_unless_recent() in clock_sync.c. */
    /* The running job that saves the cluster time, or NULL. */
    struct clock_job *clock_job;
};

/* Resolves duplicate connections to one server. Keeps either `c`, whose handshake is complete, or a
 * later attempt by this server, but not both. The other server closes an older connection when a
 * newer one arrives, which would lose the requests on `c`. Returns false if `c` was closed and
 * freed. */
MUST_USE bool peer_conn_drop_duplicate_dials(struct server *s, struct peer_conn *c);
/* Opens a connection to an address at which no particular server is expected. */
struct peer_conn *peer_dial_address(struct server *s, struct bytes address);

/* Returns whether the connection runs through a relay. */
static inline bool peer_conn_is_tunnel(const struct peer_conn *c)
{
    return c->tunnel.relay.v != 0;
}

/* Creates a connection with a new id. The caller sets its state. */
struct peer_conn *peer_conn_new(struct server *s, bool dialed);
/* Starts waiting for the HELLO on an accepted connection. */
void peer_conn_on_accepted(struct server *s, struct peer_conn *c);
/* Handles the complete frames in c->in. This function may close and free `c`, so the
 * caller must not use `c` afterwards. */
void peer_conn_handle_frames(struct server *s, struct peer_conn *c);
/* Closes and frees the connection. */
void peer_conn_close(struct server *s, struct peer_conn *c, const char *why);

/* Returns the first of the connections with server `id`, or NULL. `next_of_server` leads to the
 * others. The list includes the tunnels whose other end has not sent its HELLO yet. */
static inline struct peer_conn *peer_first_conn(const struct server *s, struct server_id id)
{
    return hmap_find(&s->peer->conns_by_server, id.v);
}

/* Moves the timer `at` to `due_ns`, unless the timer is set to an earlier time. */
static inline void peer_set_timer_if_earlier(struct instant *at, uint64_t due_ns)
{
    if (at->ns == 0 || due_ns < at->ns) at->ns = due_ns != 0 ? due_ns : 1;
}

/* ---- activity.c ---- */
/* Makes this event loop iteration flush the connection. */
void peer_conn_activate(struct server *s, struct peer_conn *c);
/* Removes the connection from the list of active connections. */
void peer_conn_deactivate(struct server *s, struct peer_conn *c);
/* Periodically closes the connections that have timed out, and activates those that have
 * to send a ping. */
void peers_check_connections(struct server *s);

/* ---- peer.c ---- */
/* Returns the peer with this id, created if necessary. */
struct peer *peer_get_or_create(struct server *s, struct server_id id);

/* ---- connection.c ---- */
/* Returns whether this server sends to `p` on a direct connection that it dialed. */
bool peer_is_dialed_directly(const struct peer *p);
/* Returns the connection with this id, or NULL. */
struct peer_conn *peer_conn_find(const struct server *s, struct conn_id id);
/* Adds the connection to the list that peer_first_conn() returns for server `id`, and
 * removes it from any other list. An id of 0 only removes it. */
void peer_conn_index_by_server(struct server *s, struct peer_conn *c, struct server_id id);
/* Schedules the next connection attempt to `p`. */
void peer_schedule_dial(struct server *s, struct peer *p, uint64_t at_ns);
/* Frees a connection without notifying other modules. */
void peer_conn_free(struct server *s, struct peer_conn *c);
/* Informs all local replicas that contact with server `id` was lost. */
void peer_notify_lost(struct server *s, struct server_id id);
/* Informs all local replicas and waiting requests that server `id` is reachable. */
void peer_notify_up(struct server *s, struct server_id id);
/* Informs the MODE multi and paxos replicas that a server which they consider lost is now sending
 * on `c`. Unlike Raft replicas, they send nothing to a server that they consider lost. */
void peer_notify_fallback(struct server *s, struct peer_conn *c);
/* Connects to each peer to which this server has not opened a direct connection, if that
 * peer's retry time has come. */
void peers_dial_due(struct server *s);
/* Reports that `c` has ended without a handshake. Logs a hint if `c` leads to the --join
 * address. */
void peer_report_no_handshake(struct server *s, const struct peer_conn *c);
/* Closes connections whose handshake or pings have timed out. */
void peers_close_timed_out(struct server *s);

/* ---- send.c ---- */
/* Asks for another event loop iteration by time `at`, unless that is 0. */
void peers_request_wake(struct server *s, struct instant at);
/* Returns the header for a frame of this kind on connection `c`. */
struct frame peer_frame_header(const struct server *s, const struct peer_conn *c,
                               enum frame_kind kind);
/* Appends that header to `out`, and returns the offset for frame_end(). */
size_t peer_frame_begin(const struct server *s, const struct peer_conn *c, enum frame_kind kind,
                        struct buf *out);
/* Queues an empty BATCH frame, which shows the receiver that the connection works. */
void peer_send_empty_batch(struct server *s, struct peer_conn *c);
/* Moves the small messages queued for `p` into a BATCH frame on its sending
 * connection. */
void peer_flush_batch(struct server *s, struct peer *p);
/* Sends the output of this event loop iteration: on all connections through a relay if
 * `tunnels` is set, and otherwise on all direct connections. */
void peers_flush(struct server *s, bool tunnels);

/* ---- receive.c ---- */
/* Resets the per-iteration limit on decompressed bytes, and requests another event loop iteration
 * if frames were deferred. */
void receive_end_iteration(struct server *s);

/* ---- backlog.c ---- */
/* Periodically finds and reports the groups whose data waits for a slow link. */
void backlog_on_iteration(struct server *s);
/* Handles a BACKLOG message. Returns false if the message is malformed. */
MUST_USE bool backlog_on_message(struct server *s, struct bytes body);

/* ---- ping.c ---- */
/* Records the duration of the handshake that `c` has just completed, and schedules the
 * first ping. */
void ping_on_handshake(struct server *s, struct peer_conn *c);
/* Announces this server's feature level on `c`, if the level has changed. */
void ping_announce_level(struct server *s, struct peer_conn *c);
/* Queues a ping on `c` if one is due. */
void ping_if_due(struct server *s, struct peer_conn *c);
/* Handles the body of a PING frame. Returns false if the connection was closed and
 * freed. */
bool ping_on_frame(struct server *s, struct peer_conn *c, struct bytes body);
/* Handles an empty BATCH frame: the reply to an idle heartbeat, or an older server's ping
 * or reply. */
void ping_on_empty_batch(struct server *s, struct peer_conn *c);

/* ---- feature_level.c ---- */
/* Returns the allowed feature level, or a lower one if an older server has refused that level. */
uint32_t peer_level_to_announce(const struct server *s);

/* ---- handshake.c ---- */
/* Logs the refusal, sends a REFUSED frame with the code `what` and the text `why`, and
 * closes and frees the connection. */
void peer_refuse_with_code(struct server *s, struct peer_conn *c, enum refusal_reason what,
                           const char *why);
/* Logs the refusal, sends a REFUSED frame with the generic code REFUSED_OTHER and the
 * text `why`, and closes and frees the connection. Returns false, as a frame handler
 * does for a closed connection. */
bool peer_refuse(struct server *s, struct peer_conn *c, const char *why);
/* Adjusts the feature level that this server announces, if a refusal was caused by that
 * level. Returns true if the next HELLO will use a different level. */
bool peer_adjust_announced_level(struct server *s, const struct peer_conn *c,
                                 enum refusal_reason what, struct bytes why);
/* Queues this server's HELLO with a new nonce. */
void peer_send_hello(struct server *s, struct peer_conn *c);
/* Returns whether the other server's feature level is below the cluster's. */
bool peer_conn_is_outdated(const struct server *s, const struct peer_conn *c);
/* Writes the refusal text for a server whose feature level is too low. */
void peer_format_outdated_error(const struct server *s, const struct peer_conn *c, char out[160]);
/* Handles a HELLO frame. Returns false if the connection was closed and freed. */
bool peer_on_hello(struct server *s, struct peer_conn *c, const struct frame *f);
/* Checks a PROOF of the cluster secret. Returns false if the connection was closed and
 * freed. */
bool peer_on_proof(struct server *s, struct peer_conn *c, const struct frame *f);
/* Handles a REFUSED frame, which may make this server exit. Closes and frees the
 * connection, and returns false. */
bool peer_on_refused(struct server *s, struct peer_conn *c, const struct frame *f);

/* ---- membership.c ---- */
/* Queues this server's request to join the cluster. */
void peer_send_join_request(struct server *s, struct peer_conn *c);
/* Handles a request to join. Returns false if the connection was closed and freed. */
bool peer_on_join_request(struct server *s, struct peer_conn *c, const struct frame *f);
/* Handles the reply to this server's join request. Closes and frees the connection, and
 * returns false. */
bool peer_on_join_reply(struct server *s, struct peer_conn *c, const struct frame *f);

/* ---- probe.c ---- */
/* Allocates the state of the probes if --join has several addresses. */
void probes_init(struct server *s);
/* Frees the state of the probes. */
void probes_free(struct server *s);
/* Records the result of the probe on `c`. Does nothing if `c` is not an open probe. */
void probe_record_result(struct server *s, const struct peer_conn *c, enum probe_result result,
                         struct bytes text);
/* Handles any frame on a connection that is a probe. Returns false if the connection was
 * closed and freed. */
bool probe_on_frame(struct server *s, struct peer_conn *c, const struct frame *f);
/* Replies to another server's PROBE frame. Returns false if the connection was closed and
 * freed. */
bool probe_on_request(struct server *s, struct peer_conn *c, const struct frame *f);
/* Records a HELLO in which a member of a cluster addresses this server by name. */
void probes_on_member_hello(struct server *s, const struct peer_conn *c, const struct frame *f,
                            const struct hello *h);

/* ---- address_change.c ---- */
/* Handles a MOVED message, which announces a server's new address. Returns false if the
 * message is malformed. */
MUST_USE bool peer_on_moved_message(struct server *s, struct server_id from, struct bytes body);
