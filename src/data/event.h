/* SPDX-License-Identifier: Apache-2.0 */
/* event - keyspace events, by Redis' names and in its order.
 *
 * Commands know nothing of events.  The view reports each effect here, and at the end of a command
 * its row in event.def names what happened to each key.
 *
 *     call.events = &events;
 *     command_run(&call);               whose view calls event_effect() before each effect
 *     while (event_next(&in, &event))   over events.out
 */
#pragma once

#include "data/command.h"

/* The letters of notify-keyspace-events; a flag is the bit at its letter's place. */
#define EVENT_LETTERS "g$lshzxetdnKEm"
enum event_flag {
    EVENT_GENERIC = 1 << 0,
    EVENT_STRING = 1 << 1,
    EVENT_LIST = 1 << 2,
    EVENT_SET = 1 << 3,
    EVENT_HASH = 1 << 4,
    EVENT_ZSET = 1 << 5,
    EVENT_EXPIRED = 1 << 6,
    EVENT_STREAM = 1 << 8, /* e and d are accepted: there is no eviction, and no module */
    EVENT_NEW = 1 << 10,
    EVENT_BY_KEY = 1 << 11,  /* on __keyspace@N__:key */
    EVENT_BY_NAME = 1 << 12, /* on __keyevent@N__:name */
    EVENT_MISS = 1 << 13,
    EVENT_ALL = EVENT_NEW - 1, /* the letter A */
};

MUST_USE bool event_flags_read(struct bytes letters, uint64_t *flags);
void event_flags_text(uint64_t flags, char out[sizeof EVENT_LETTERS]);

struct events {
    uint32_t flags; /* events of other classes are left out */
    struct buf out; /* of each: blob name, blob key */

    /* A command over several shards is done by others, and keeps its own events. */
    struct cursor origins; /* names, as blobs */
    const struct command
        *origin; /* of the command at hand; NULL: it is the client's own */

    /* The command at hand, if it has a row, and what it did: struct change, and their keys. */
    const struct command_call *call;
    struct buf changes, keys;
};

struct event {
    struct bytes name, key;
};

struct events events_new(struct mem *mem);
void events_free(struct events *all); /* they are empty then, and can be used again */
void event_next_command(struct events *all);     /* of a request: takes its origin */
void event_run(const struct command_call *call); /* for command_run() */
void event_effect(struct events *all, const struct effect *e);
void event_miss(const struct command_call *call, struct bytes key);

static inline bool event_next(struct cursor *in, struct event *out)
{
    return get_blob(in, &out->name) && get_blob(in, &out->key);
}
