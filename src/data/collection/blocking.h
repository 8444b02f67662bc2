/* SPDX-License-Identifier: Apache-2.0 */
/* blocking - commands that may wait (CF_BLOCKING): for what, for how long, and whether it is there.
 *
 * Their evaluation never waits: without an element it answers null, as in MULTI and scripts.
 * src/route/blocking/blocked.h puts it off until blocking_supply() says that there is one.
 *
 * Owner    all runs of bytes are borrowed from the arguments
 */
#pragma once

#include "data/command.h"

struct popped {          /* how to put back what a pop has taken */
    enum item_type type; /* ITEM_NONE: it was no such pop */
    bool low;
};

struct blocking {
    const struct command *command;
    const struct bytes *args;
    uint32_t n_args;
    enum item_type type;
    uint32_t first, n_keys; /* the arguments that are waited for */
    uint64_t ms;            /* 0: for ever */
    bool pops;          /* from one of its keys, and the element is in the reply alone */
    bool low;           /* from the left, or the lowest scores */
    struct bytes group; /* of XREADGROUP */
};

/* Fills in the rest by command and arguments.  False: this call does not wait, or it is wrong.  Its evaluation has the answer. */
MUST_USE bool blocking_read(struct blocking *b, struct wall now, struct mem *mem);

/* Calls with the same demand wait for the same thing. */
struct demand {
    enum item_type type;
    bool takes; /* what one of them gets, the others don't */
    struct bytes key;
    struct bytes detail; /* of a stream: the group, or the id that XREAD has seen */
};
struct demand blocking_demand(const struct blocking *b, uint32_t nth_key);

struct blocking_look {
    const struct view *view; /* nothing is emitted */
    struct mem *mem;
    struct wall now;
    bool waited; /* then a key of another type is no error, but one without elements */
};
#define SUPPLY_ALL UINT64_MAX /* every call has its answer, which may be an error */
/* For how many calls there is something, at most. */
uint64_t blocking_supply(const struct blocking_look *look, const struct demand *d);

/* XREAD: replaces each "$" in `args`, which are those of `b`, by the stream's last id, kept in `ids`. */
void blocking_pin(const struct blocking_look *look, const struct blocking *b,
                  struct bytes *args, struct buf *ids);

/* ---- of calls that pop ---- */

/* The same call for one of its keys; the number of its arguments. */
enum { BLOCKING_NARROW_ARGS = 7 };
uint32_t blocking_narrow(const struct blocking *b, uint32_t nth_key,
                         struct bytes out[BLOCKING_NARROW_ARGS]);

/* Gives the commands that put the elements of a reply back where they were, in their order. */
typedef void blocking_undo_fn(void *ctx, const struct bytes *args, uint32_t n_args);
void blocking_undo(struct popped from, struct bytes reply, struct mem *mem,
                   blocking_undo_fn *give, void *ctx);
