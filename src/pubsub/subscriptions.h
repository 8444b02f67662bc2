/* SPDX-License-Identifier: Apache-2.0 */
/* roster - channels by name, with how many listen to each: at this server, or at another one.
 *
 *     roster_count(&other->roster, CHANNEL_NAME, name, 3);      0: it is forgotten
 *     const struct channel *c = subscriptions_find(&other->roster, CHANNEL_NAME, name);
 *
 * Cost     finding one O(1); who publishes looks at each pattern
 * Owner    the roster owns its channels
 */
#pragma once

#include "base/hmap.h"
#include "data/command.h"

struct channel {
    struct channel *next; /* with the same hash */
    struct channel *next_pattern, **prev_pattern;
    enum channel_kind kind;
    uint32_t n;       /* listeners */
    struct hmap here; /* connection -> struct listener; of a roster of others empty */
    uint64_t since;   /* listeners.h: the change by which it got its first one */
    uint64_t change;  /* ... and the last */
    struct channel *older, *newer; /* by that */
    uint32_t len;
    uint8_t name[];
};

struct subscriptions {
    struct mem *mem;
    struct hmap by_hash;
    struct channel *patterns;
    uint64_t n[CHANNEL_KINDS]; /* channels */
    uint64_t cleared;          /* subscriptions_clear() has come so far */
};

static inline struct bytes channel_name(const struct channel *c)
{
    return (struct bytes){c->name, c->len};
}

struct subscriptions subscriptions_new(struct mem *mem);
struct channel *subscriptions_find(const struct subscriptions *r, enum channel_kind kind,
                                   struct bytes name); /* NULL: nobody has listened */
/* Clients that would hear a message: by name and by pattern. */
uint64_t subscriptions_listeners(const struct subscriptions *r, enum channel_kind kind,
                                 struct bytes name);
struct channel *subscriptions_add(struct subscriptions *r, enum channel_kind kind,
                                  struct bytes name); /* it is not there yet */
void subscriptions_remove(struct subscriptions *r, struct channel *c);
void subscriptions_move(struct subscriptions *to,
                        struct subscriptions *from); /* `to` was empty; `from` is */
/* Removes `most` channels; false: there are more. */
bool subscriptions_clear(struct subscriptions *r, uint32_t most);
/* Walk: begin with *at = 0 and *c = NULL; false at the end.  No change of the roster in between. */
bool subscriptions_next(const struct subscriptions *r, uint64_t *at, struct channel **c);
