/* SPDX-License-Identifier: Apache-2.0 */
/* caller - the connection of a simulated client that asks one thing at a time, and goes to the next
 * server when one does not answer. */
#ifndef SENNIT_SIM_CALLER_H
#define SENNIT_SIM_CALLER_H

#include "sim/workloads/reply.h"
#include "sim/world/world.h"

struct caller {
    struct world *world;
    uint32_t node;
    struct net_stream *stream; /* NULL: not connected */
    bool up;
    uint32_t target, conns;
    struct buf in;
    uint64_t asked_ns;
    /* Given to the one who asks; `gone` when the connection is, whatever was awaited. */
    void (*answered)(void *ctx, const struct parsed_reply *a);
    void (*gone)(void *ctx);
    /* In place of `answered`, for replies of any length; or NULL. */
    void (*replied)(void *ctx, struct bytes reply);
    void *ctx;
};

void caller_stream(struct caller *c, struct net_stream *s, enum input_kind kind);
/* Now and then.  Whether there is a connection to ask on; `waits`: for an answer. */
bool caller_tick(struct caller *c, bool waits);
void caller_ask(struct caller *c, const char *text);
void caller_give_up(struct caller *c);
void caller_next(struct caller *c); /* the next server is the one to ask */

#endif
