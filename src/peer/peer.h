/* SPDX-License-Identifier: Apache-2.0 */
/* peer - connections with the other servers, and the messages that go over them.  Their
 * contents are unknown here: a room listens to its kinds.
 *
 *     peers_listen(s, MESSAGE_REPORT, report_message);          once, at the start
 *
 *     size_t start;
 *     struct buf *body = peer_say(s, to, group, MESSAGE_REPORT, &start);
 *     if (body != NULL) {                                       NULL: there is no way to it now
 *         report_encode(body, &report);
 *         peer_said(s, to, start);                              leaves with this turn
 *     }
 *
 * P1  what is said to a server in one turn leaves in this order, and arrives so as long as one
 *     connection stands; a large message is passed by smaller ones
 * P2  a message arrives once or not at all, and nobody is told of its loss: one that asks
 *     has a deadline
 * P3  only a member of this cluster is listened to, by its HELLO and, if there is one, the secret
 */
#pragma once

#include "context/context.h"
#include "peer/clock.h"
#include "wire/frame.h"

struct peer { /* another server of the cluster */
    struct server_id id;
    struct meta_text address;  /* where it is dialed */
    struct meta_text recorded; /* the same as the meta shard had it last */
    bool told;                 /* it has said itself where it is */
    struct peer_conn *way;     /* our connection to it; NULL: none */
    struct instant dial_at;    /* next try */
    uint32_t dial_tries;
    struct buf batch;     /* messages of this turn, small ones */
    struct instant heard; /* last frame from it */
    /* The last frame that proves that the link works in both directions.  A HELLO on an
     * accepted connection does not prove that. */
    struct instant responded;
    struct instant missed;          /* when a gather gave up waiting for it; 0: never */
    struct incarnation incarnation; /* of its present life */
    struct clock_heard clock;

    /* relay.c */
    struct instant known_since, relay_tried;
    uint32_t relay_tries;
    struct conn_id dialed_tunnel; /* the last tunnel that this server tried to open */
    uint64_t closed_tunnels[2];   /* ids of the last accepted and dialed ones; 0: none */

    /* links.c: the server's last report of its broken links */
    struct buf links;
    struct instant links_at;
};

/* ---- messages ---- */

struct heard {
    struct server_id from;
    struct group_id group;
    struct bytes body;   /* borrowed for the call ... */
    struct block *block; /* ... unless it lies in one, which may be kept; or NULL */
};
typedef bool heard_fn(struct server *s, const struct heard *heard); /* false: malformed */
void peers_listen(struct server *s, enum message_kind kind, heard_fn *listener);

/* Begins a message to a server in its batch of this turn; body to *out, then peer_said(). */
struct buf *peer_say(struct server *s, struct server_id to, struct group_id group,
                     enum message_kind kind, size_t *start);
void peer_said(struct server *s, struct server_id to, size_t start);
/* The same, with a part that is not copied; `at` counts as what was written does. */
void peer_said_around(struct server *s, struct server_id to, size_t start,
                      const struct far *far);
/* A large message is on its way, from there or to there. */
bool peer_is_moving(const struct server *s, struct server_id id);

/* ---- who is there ---- */

struct peer *peer_find(const struct server *s, struct server_id id);
uint32_t peers_known(const struct server *s);
uint32_t peers_connections(const struct server *s);
void peer_learn(struct server *s, struct server_id id, const char *address); /* dial it */
void peer_place(struct server *s, struct peer *p, struct bytes address); /* likewise */
void peer_forget(struct server *s, struct server_id id);
void peers_forget_strangers(struct server *s); /* not in the view of the meta shard */
void peers_refuse_old(struct server *s); /* those that do not speak the cluster's level */
struct instant peer_heard(const struct server *s, struct server_id id); /* 0: never */
/* The newest feature level that it speaks; 0: it is not connected. */
uint32_t peer_feature(const struct server *s, struct server_id id);
struct conn_id peer_way(const struct server *s, struct server_id id); /* 0: none */
struct instant peer_way_since(const struct peer *p); /* of one that there is */
bool peer_reachable(const struct server *s,
                    struct server_id id);               /* heard or connected lately */
void peers_tell(struct server *s, struct shard *shard); /* a new one: who is connected */

/* ---- joining ---- */

/* Upper rooms are told by these of what happens here. */
struct peers_events {
    void (*lost)(struct server *s, struct conn_id way); /* a connection that was up */
    void (*up)(struct server *s); /* there is one, perhaps another than before */
    /* There is a way (again) to a server that may have a replica of this group. */
    void (*way)(struct server *s, struct group_state *gs);
    /* One that is no member asks to be; peer_joined_reply() answers. */
    void (*asks_to_join)(struct server *s, struct conn_id way,
                         struct incarnation incarnation, const struct join *j);
    void (*joined)(struct server *s, const struct joined *j); /* the answer to us */
    /* A member of another cluster takes us for one of it, and will say where that is joined ... */
    void (*suspected)(struct server *s);
    /* ... and has; `join` is empty if it names nothing. */
    void (*claimed)(struct server *s, const char *by, struct bytes join);
};
void peer_joined_reply(struct server *s, struct conn_id conn, const struct joined *j);
/* It has to wait for an operator, who is told. */
void peer_joiner_waits(struct server *s, struct conn_id conn, struct bytes why);
/* Asks whoever is at --join, once a second. */
void peers_join_on_iteration(struct server *s);
struct instant peers_join_wake(const struct server *s); /* 0: it waits for an answer */

/* ---- its part of a turn ---- */
void peers_begin(struct server *s, const struct peers_events *events);
void peers_end_iteration(struct server *s);
struct instant peers_wake(const struct server *s);
void peers_free(struct server *s);
void peer_sent(struct server *s, struct conn_id conn, size_t taken);
void peer_writable(struct server *s, struct conn_id conn);
void moved_on_iteration(struct server *s); /* moved.c */
