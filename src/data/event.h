/* SPDX-License-Identifier: Apache-2.0 */
/* Produces keyspace events (keyspace notifications) with the same names and order as
 * Redis.
 *
 * Commands do not generate events themselves. The view reports each effect to this
 * module. When the command ends, its row in event.def turns the changes to each key into
 * events.
 *
 *     call.events = &events;
 *     command_run(&call);                     calls event_record_effect() before each effect
 *     while (event_decode_next(&in, &event))  `in` is a cursor over events.out */
#pragma once

#include "data/command.h"

/* The letters of the setting notify-keyspace-events. The letter at index i is bit i of
 * enum event_flag. */
#define EVENT_LETTERS "g$lshzxetdnKEm"
enum event_flag {
    EVENT_GENERIC = 1 << 0,
    EVENT_STRING = 1 << 1,
    EVENT_LIST = 1 << 2,
    EVENT_SET = 1 << 3,
    EVENT_HASH = 1 << 4,
    EVENT_ZSET = 1 << 5,
    EVENT_EXPIRED = 1 << 6,
    EVENT_EVICTED = 1 << 7,
    EVENT_STREAM = 1 << 8,
    EVENT_MODULE = 1 << 9, /* The JSON commands, which belong to a module in Redis. */
    EVENT_NEW = 1 << 10,
    EVENT_KEYSPACE_CHANNEL = 1 << 11, /* Publish on __keyspace@N__:key. */
    EVENT_KEYEVENT_CHANNEL = 1 << 12, /* Publish on __keyevent@N__:name. */
    EVENT_MISS = 1 << 13,
    EVENT_ALL = EVENT_NEW - 1, /* The classes that the letter A selects. */
};

/* Parses a value of notify-keyspace-events. Returns false if a letter is unknown. */
MUST_USE bool event_flags_parse(struct bytes letters, uint64_t *flags);
/* Formats flags as a NUL-terminated value of notify-keyspace-events. */
void event_flags_format(uint64_t flags, char out[sizeof EVENT_LETTERS]);

struct event_collector {
    uint32_t flags; /* The enabled event classes (enum event_flag). */
    struct buf out; /* The events produced, each as blob name, blob key. */

    /* For each command in the request, the length-prefixed name of the client's command
     * from which it was generated, or an empty name. A cross-shard command such as RENAME
     * is executed as other commands (RESTORE, DEL), but must produce the events of the
     * client's original command. */
    struct cursor origins;
    /* If the current command was generated for a cross-shard command, the command that
     * the client sent (such as RENAME). NULL if the client sent the current command
     * itself. */
    const struct command *origin;

    /* The command being evaluated, if event.def lists keyspace events for that command. `changes`
     * is an array of struct key_change, each a summary of the command's writes to one key. `keys`
     * holds the names of those keys. */
    const struct command_call *call;
    struct buf changes, keys;
};

struct keyspace_event {
    struct bytes name, key;
};

/* Returns an empty event collector. */
struct event_collector event_collector_new(struct mem *mem);
/* Frees the buffers. The collector is then empty and can be used again. */
void event_collector_free(struct event_collector *collector);
/* Sets collector->origin for the request's next command. The origin is the client's command (such
 * as a cross-shard RENAME) from which that command was generated, or NULL. Call this before each
 * command. */
void event_begin_command(struct event_collector *collector);
/* Evaluates a command and records its events. Called by command_run(). */
void event_run_command(const struct command_call *call);
/* Discards the events of a request whose command has stopped at a page that is corrupt or not in
 * memory. event_run_command() does not return in that case. */
void event_abandon_command(const struct command_call *call);
/* Records an effect of the current command. The view calls this before it applies the
 * effect. */
void event_record_effect(struct event_collector *collector, const struct effect *e);
/* Records a keymiss event for an absent key, unless the command is a write. */
void event_record_keymiss(const struct command_call *call, struct bytes key);

/* Decodes the next event from `events.out`. Returns false at the end. */
static inline bool event_decode_next(struct cursor *in, struct keyspace_event *out)
{
    return get_blob(in, &out->name) && get_blob(in, &out->key);
}
