/* SPDX-License-Identifier: Apache-2.0 */
/* peer_state - the inside of the room peer: connections, and what servers vouch for on them.
 *
 * PS1  a silent replica follows a leader whose server vouches for it in this term, on a connection
 *      that stands
 */
#pragma once

#include "peer/clocks.h"
#include "peer/idle_heartbeat.h"
#include "peer/links.h"
#include "peer/peer.h"
#include "peer/relay.h"

enum peer_conn_state { PEER_DIALING = 1, PEER_GREETING, PEER_UP };

/* Silent groups and the terms in which they are led, and the sum of them all. */
struct vouches {
    struct hmap terms; /* group -> term */
    uint64_t sum;
};

struct
    peer_conn { /* one connection.  Messages go out on one that we dialed, or for want of
                 * one on an accepted one; both kinds are read */
    struct conn_id conn;
    bool dialed;
    enum peer_conn_state state;
    struct server_id id; /* 0 until HELLO; a joiner keeps 0 */
    struct incarnation incarnation;
    uint32_t feature; /* by its HELLO: the newest level that it speaks */
    uint32_t said;    /* by ours */
    uint8_t nonce[16];
    bool proved; /* the other side knows the secret */
    bool hello_got, joining;
    bool joiner; /* it is no member of any cluster yet */
    bool claims; /* it means us as a member of its cluster, and has proved what it must */
    bool claimed; /* a member of another cluster takes us for one of it */
    struct buf in;
    struct buf out; /* frames */
    bool send_busy;
    struct bulk *bulk, **bulk_end; /* bounded by who speaks: windows, memory */
    struct buf piece;              /* a stream being assembled */
    uint64_t piece_stream, piece_total;
    struct instant opened, heard, ping_at;
    struct vouches out_vouches, in_vouches; /* said and heard on it: idle_heartbeat.c */
    struct instant beat_at;                 /* of what is said: the next beat */
    struct instant vouched_at; /* of what is heard: the last beat with its sum */
    bool pong_due;
    struct tunnel tunnel;
    char address[META_ADDRESS_MAX + 1];
};

struct bulk { /* a message larger than a piece, on its way */
    struct buf bytes;
    uint64_t skip;  /* bytes before it, which are not of it */
    struct far far; /* a part that is not in bytes */
    uint64_t stream, sent;
    struct bulk *next;
};

enum {
    PEER_OUT_PAUSE_BYTES = 4 << 20,
    PEER_SPARE_BYTES = 64 * 1024,
    PEER_PING_MS = 1000,
};

struct peers {
    heard_fn *listeners[MESSAGE_KIND_END];
    const struct peers_events *events;
    struct hmap conns; /* conn -> struct peer_conn */
    struct hmap all;   /* server id -> struct peer */
    struct peer_conn *join_conn;
    struct instant join_at;         /* --join is dialed again */
    struct incarnation joiner_told; /* the last one told of, of those that wait to join */
    struct instant moved_at;        /* moved.c: others are told again */
    uint32_t shared_turns; /* another member has had an address of ours for so long */
    uint32_t says;         /* the level that HELLO tells, if it is less than ours */
    uint8_t *spare;        /* where bytes for a connection that is gone are put */
    struct raft_entry *entries; /* of the message being decoded */
    uint64_t next_conn, next_stream;

    /* relay.c */
    uint32_t n_tunnels;
    uint64_t relayed_bytes;
    struct instant relay_checked;

    /* links.c: when this server last sent its report, and the report's length */
    struct instant links_sent;
    size_t links_len;

    struct clock clock;
    struct instant clocks_at;    /* others are told of the clock again */
    enum clock_state clock_said; /* in the log */
    struct instant clock_saved_at;
    struct clock_job *clock_job; /* writes the time down; NULL: none is under way */
};

struct conn_id peer_dial_join(struct server *s); /* whichever member is at --join */

/* Returns whether the connection runs through a relay. */
static inline bool peer_conn_is_tunnel(const struct peer_conn *c)
{
    return c->tunnel.relay.v != 0;
}

/* Creates a connection with a new id.  The caller sets its state. */
struct peer_conn *peer_conn_new(struct server *s, bool dialed);
/* Starts waiting for the HELLO on an accepted connection. */
void peer_conn_accepted(struct server *s, struct peer_conn *c);
/* Handles the complete frames in c->in.  This may close and free the connection. */
void peer_conn_parse(struct server *s, struct peer_conn *c);
/* Closes and frees the connection. */
void peer_conn_close(struct server *s, struct peer_conn *c, const char *why);

/* ---- peer.c ---- */
struct peer *peer_get(struct server *s, struct server_id id);

/* ---- connection.c ---- */
bool peer_is_dialed_directly(const struct peer *p);
struct peer_conn *peer_conn_find(const struct server *s, struct conn_id id);
void peer_conn_free(struct server *s, struct peer_conn *c);
void peer_notify_lost(struct server *s, struct server_id id);
void peer_notify_up(struct server *s, struct server_id id);
void peers_dial_due(struct server *s);
void peers_close_timed_out(struct server *s);

/* ---- send.c ---- */
void peer_bulk_free(struct server *s, struct bulk *b);
struct frame peer_frame_head(const struct server *s, const struct peer_conn *c,
                             enum frame_kind kind);
void peer_send_ping(struct server *s, struct peer_conn *c);
void peer_flush_batch(struct server *s, struct peer *p);
void peers_flush(struct server *s, bool tunnels);

/* ---- handshake.c ---- */
void peer_refuse_for(struct server *s, struct peer_conn *c, enum refused_for what,
                     const char *why);
void peer_refuse(struct server *s, struct peer_conn *c, const char *why);
void peer_send_hello(struct server *s, struct peer_conn *c);
bool peer_conn_is_outdated(const struct server *s, const struct peer_conn *c);
void peer_outdated_text(const struct server *s, const struct peer_conn *c, char out[160]);
bool peer_on_hello(struct server *s, struct peer_conn *c, const struct frame *f);
bool peer_on_proof(struct server *s, struct peer_conn *c, const struct frame *f);
bool peer_on_refused(struct server *s, struct peer_conn *c, const struct frame *f);

/* ---- membership.c ---- */
void peer_send_join(struct server *s, struct peer_conn *c);
bool peer_on_join(struct server *s, struct peer_conn *c, const struct frame *f);
bool peer_on_joined(struct server *s, struct peer_conn *c, const struct frame *f);

/* ---- moved.c ---- */
MUST_USE bool moved_message(struct server *s, struct server_id from,
                            struct bytes body); /* false: malformed */
