/* SPDX-License-Identifier: Apache-2.0 */
/* The connection of a simulated client. The connection sends commands to one server and
 * passes the replies to callbacks. If the server does not reply in time, the connection
 * moves to the next server. A struct caller_permissions must never move or be freed, because its
 * streams point to it. */
#ifndef SENNIT_SIM_CALLER_H
#define SENNIT_SIM_CALLER_H

#include "sim/workloads/reply.h"
#include "sim/world/world.h"

struct caller_permissions {
    struct world *world;
    uint32_t node;
    struct net_stream *stream; /* NULL if not connected. */
    bool up;
    bool stalls; /* The client reads nothing until caller_resume(). */
    uint32_t target, conns;
    struct buf in;
    uint64_t asked_ns;
    /* `answered` is called for each reply. `gone` is called when the connection ends,
     * even if no reply was outstanding. */
    void (*answered)(void *ctx, const struct parsed_reply *a);
    void (*gone)(void *ctx);
    /* An alternative to the callback `answered`, which gets a parsed reply of limited
     * size. If `replied` is not NULL, each reply is instead passed to `replied` as raw
     * bytes, and may have any length. */
    void (*replied)(void *ctx, struct bytes reply);
    void *ctx;
};

/* Initializes `c` as a connection to the next server in turn. A run may have any number of
 * them. The client must then set the callbacks. */
void caller_attach(struct caller_permissions *c, struct world *w);
/* Handles a network event on the stream `s`. */
void caller_stream(struct caller_permissions *c, struct net_stream *s, enum input_kind kind);
/* Reconnects if the connection is closed or has timed out. The workload must call this
 * function regularly, with `waits` set if the client is waiting for a reply. Returns
 * whether the connection is open. */
bool caller_tick(struct caller_permissions *c, bool waits);
/* Sends `text`, which holds one or more complete commands. */
void caller_ask(struct caller_permissions *c, const char *text);
/* Ends a stall, and reads what has arrived meanwhile. */
void caller_resume(struct caller_permissions *c);
/* Closes the connection and calls the `gone` callback. */
void caller_give_up(struct caller_permissions *c);
/* Makes the next connection go to the next server. */
void caller_next(struct caller_permissions *c);

#endif
