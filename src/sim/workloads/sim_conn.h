/* SPDX-License-Identifier: Apache-2.0 */
/* The connection of a simulated client. The connection sends commands to one server and passes the
 * replies to callbacks. If the server does not reply in time, the connection moves to the next
 * server. A struct sim_conn must never move or be freed, because its streams point to it. */
#pragma once

#include "sim/workloads/reply.h"
#include "sim/world/world.h"

struct sim_conn {
    struct world *world;
    uint32_t node;
    struct net_stream *stream; /* NULL if not connected. */
    bool is_connected;
    bool is_admin_socket;   /* The server treats the connection as one of its admin socket. */
    bool is_reading_paused; /* The client reads nothing until sim_conn_resume_reading(). */
    uint32_t target, n_conns;
    struct buf in;
    uint64_t sent_ns;
    uint32_t extra_timeout_ms; /* Extends the time that the client waits for its replies. */
    /* on_parsed_reply() is called for each reply. on_disconnect() is called when the connection
     * ends, even if no reply was outstanding. */
    void (*on_parsed_reply)(void *ctx, const struct parsed_reply *parsed);
    void (*on_disconnect)(void *ctx);
    /* If set, this callback replaces on_parsed_reply(). A raw reply may have any length, whereas
     * the size of a parsed reply is limited. */
    void (*on_raw_reply)(void *ctx, struct bytes reply);
    /* If set, this callback handles all network events, and no other callback is used. */
    void (*on_net_event)(struct sim_conn *c, enum input_kind kind);
    void *ctx;
};

/* Returns a closed connection from the network node `node` to the machine `target`. The client
 * must then set on_parsed_reply() or on_raw_reply(). */
struct sim_conn sim_conn_new(struct world *w, uint32_t node, uint32_t target,
                             void (*on_disconnect)(void *ctx), void *ctx);
/* Initializes a connection. Successive calls choose the servers round-robin, and a run may have any
 * number of connections. */
void sim_conn_init(struct sim_conn *c, struct world *w,
                   void (*on_raw_reply)(void *ctx, struct bytes reply),
                   void (*on_disconnect)(void *ctx), void *ctx);
/* Handles a network event on the stream `s`. */
void sim_conn_on_net_event(struct sim_conn *c, struct net_stream *s, enum input_kind kind);
/* Reconnects if the connection is closed or has timed out. The workload must call this function
 * regularly, with `is_waiting` set if the client is waiting for a reply. Returns whether the
 * connection is open. */
bool sim_conn_ensure_connected(struct sim_conn *c, bool is_waiting);
/* Sends `text`, which holds one or more complete commands. */
void sim_conn_send(struct sim_conn *c, const char *text);
/* Clears `is_reading_paused`, and reads the replies that have arrived meanwhile. */
void sim_conn_resume_reading(struct sim_conn *c);
/* Closes the connection and calls on_disconnect(). */
void sim_conn_disconnect(struct sim_conn *c);
/* Makes the next connection go to the next server. */
void sim_conn_select_next_server(struct sim_conn *c);
