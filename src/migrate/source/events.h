/* SPDX-License-Identifier: Apache-2.0 */
/* Receives the source's keyspace events, and collects the keys that they name.
 *
 * If notify-keyspace-events lacks some events, the import adds them and later restores the setting.
 * All subscribers share that setting. So it is changed only if no other client has subscribed to a
 * pattern or to a key's channel, because such a client would receive events that it does not
 * expect. */
#pragma once

#include "libclient/compare/key_set.h"
#include "migrate/source/inspect.h"

struct key_events {
    struct import_source link;
    struct key_set changed;
    bool ignores_expiry; /* A key or a hash field that expires does not count as changed. */
    bool has_pong;
    /* Commands that the source has refused, which are not sent again. */
    bool is_subscribe_refused, is_read_refused, is_write_refused;
};

/* A value of notify-keyspace-events, with one bit for each letter. */
struct event_flags {
    uint64_t bits;
};

enum event_setting {
    SETTING_COMPLETE = 1, /* The source publishes all events. */
    SETTING_CHANGEABLE,   /* The source lacks some events, and the import may add them. */
    SETTING_SHARED,       /* Adding the missing events would affect other subscribers. */
    SETTING_FIXED,        /* The source lacks some events, and forbids CONFIG SET. */
    SETTING_UNKNOWN,      /* The source forbids CONFIG GET. */
};

/* Ends the subscription, and forgets the collected keys and the refused commands. */
void events_close(struct key_events *e);
/* Subscribes at the server that `source` is connected to. link.is_open says whether the
 * subscription exists. It is closed when it fails, and events are then lost. */
void events_subscribe(struct key_events *e, const struct import_source *source);
/* Adds the keys of the events that arrive within `wait_ms` to `changed`. */
void events_receive(struct key_events *e, unsigned wait_ms);
/* Receives all events that the source has published so far. */
void events_receive_all(struct key_events *e);

/* The next functions use the connection `s`, and return false if that connection fails. */

/* Reads the setting into *flags, and classifies it. The subscription must exist. */
MUST_USE bool events_read_setting(struct key_events *e, struct import_source *s,
                                  struct event_flags *flags, enum event_setting *out);
/* Adds all events to the setting `original`. Sets is_write_refused if the source refuses. */
MUST_USE bool events_enable(struct key_events *e, struct import_source *s,
                            struct event_flags original);
/* Undoes events_enable(), unless somebody has changed the setting since. */
MUST_USE bool events_restore(struct import_source *s, struct event_flags original);

enum { EVENT_FLAGS_TEXT_MAX = 64 };
/* Formats the flags for CONFIG SET, and returns `text`. */
const char *events_format_flags(struct event_flags flags, char text[EVENT_FLAGS_TEXT_MAX]);
