/* SPDX-License-Identifier: Apache-2.0 */
/* channel - SUBSCRIBE and PUBLISH: messages for clients of all servers, that nothing keeps.
 *
 *     SUBSCRIBE at A ──► A's roster ──► LISTEN ──► what B, C ... know of A ──► HEARD ──► answered
 *     PUBLISH at B   ──► listeners at B, and SAY to each server that has some ──► listeners there
 *
 * CH1  once a subscription is answered, each message that a server takes goes to its client, unless a connection
 *      on the way breaks or has too much to carry; each message does so once at most
 * CH2  messages of one connection arrive on another in its order
 * CH3  every server is told each change of a roster in its order: `changes` counts them.  A channel without
 *      listeners stays until all have heard
 * CH4  a listener that is not `told` yet gets nothing, and counts for its client from then on
 */
#pragma once

#include "pubsub/subscriptions.h"
#include "pubsub/tracking.h"

enum { LISTENER_OWED_MAX = 32 << 20 }; /* by a client that does not read; as in Redis */

struct listener { /* a client at a channel */
    struct client_ctx *client_ctx;
    struct channel *channel;
    bool told;
    struct listener *next, **prev; /* of its client */
};

struct
    wishes { /* of a server, to all that lead; a new one counts as a change of its roster */
    uint32_t events; /* its notify-keyspace-events */
    bool tracks;     /* it wants the keys that change */
    bool monitors;   /* it wants the commands of scripts */
};

struct other { /* another server, as this room knows it */
    struct server_id id;
    struct conn_id way;             /* on which it was told: */
    uint64_t said, heard;           /* of our changes */
    struct instant said_at;         /* the last */
    struct incarnation incarnation; /* of which roster is */
    uint64_t theirs;                /* of its changes: known here */
    struct subscriptions subscriptions;
    uint64_t sent, got; /* numbers of messages to it, and from it */
    struct buf part;    /* of one that comes in several: its head, then bytes */
    bool late;          /* it was waited for in vain: not again before it is heard */
    struct wishes wishes;
    uint64_t feed_sent, feed_got; /* changed_keys.c: numbers of messages */
    struct instant fed;           /* the last came, or its absence was acted on */
};

struct channels {
    struct subscriptions own;
    uint64_t changes;
    uint64_t cleaned; /* channels without listeners are gone up to this change */
    struct channel *oldest, *newest; /* of own, by change */
    struct hmap others;              /* server -> struct other */
    struct subscriptions going;      /* of a server that has begun anew */
    bool to_say;
    struct wishes wishes;
    uint64_t wished; /* the change that they are of */
    struct tracking tracking;
    struct hmap monitors;     /* connection -> struct asker */
    struct hmap new_monitors; /* likewise; their MONITOR awaits its reply */
    struct buf script_lines;  /* the commands of scripts, until monitor_flush() */
    uint64_t n_script_lines_omitted;
};

/* ---- commands.c ---- */
void channel_command(struct server *s, struct client_ctx *c,
                     const struct command *command, const struct bytes *args,
                     uint32_t n_args);
/* Of a client that listens, in RESP2: false for what its library would take for a message. */
bool channel_allows(const struct command *command);
/* Answers OK, once the other servers know what this one wishes now. */
void channel_confirm(struct server *s, struct client_ctx *c);

/* ---- notify.c ---- */
void notify_follow(struct server *s); /* the shards are to do what the servers wish */
void notify_shard(struct server *s, struct shard *shard); /* it was stepped */

/* ---- monitor.c ---- */
void monitor_begin(struct server *s, struct client_ctx *c);
/* Starts sending lines to this connection, if it has sent MONITOR. */
void monitor_confirmed(struct server *s, struct conn_id conn);
bool monitor_exists(const struct server *s); /* on this server */
void monitor_show(struct server *s, const struct client_ctx *c,
                  const struct command *command, const struct bytes *args,
                  uint32_t n_args);
/* Records a command that a script executes; this is `monitor` of struct scripts. */
void monitor_script_command(void *ctx, uint8_t database, const struct bytes *args,
                            uint32_t n_args);
/* Sends the recorded commands of scripts to the monitors of all servers. */
void monitor_flush(struct server *s);
/* Sends complete lines to this server's monitors, except to the client `except`. */
void monitor_deliver(struct server *s, struct bytes lines,
                     const struct client_ctx *except);

/* ---- pubsub.c ---- */
void pubsub_begin(struct server *s);
void pubsub_free(struct server *s);
void pubsub_leave(struct server *s,
                  struct client_ctx *c); /* it listens to nothing more */
/* It does not listen there yet. */
struct listener *listener_new(struct server *s, struct client_ctx *c,
                              enum channel_kind kind, struct bytes name);
struct listener *listener_find(const struct server *s, const struct client_ctx *c,
                               enum channel_kind kind, struct bytes name);
void listener_free(struct server *s, struct listener *l);
/* pending_reply_push() for a message of so many bytes.  NULL: there is no room, and the client is disconnected. */
struct pending_reply *channel_push(struct server *s, struct client_ctx *c, size_t len);
/* To those who listen here. */
void channel_deliver(struct server *s, enum channel_kind kind, struct bytes name,
                     struct bytes message);

/* ---- peer_messages.c ---- */
enum channel_what { CHANNEL_LISTEN = 1, CHANNEL_HEARD, CHANNEL_SAY, CHANNEL_CHANGED };
struct other *channel_other(struct server *s, struct server_id id); /* made if need be */
/* As peer_say(). */
struct buf *channel_say(struct server *s, struct server_id to, enum channel_what what,
                        size_t *start);
void channels_wish(struct server *s); /* by the setting and the trackers as they are */
/* To those at other servers. */
void channel_send(struct server *s, enum channel_kind kind, struct bytes name,
                  struct bytes message);
/* Sends lines of MONITOR to the other servers that have a monitor. */
void channel_send_to_monitors(struct server *s, struct bytes lines);
uint64_t channel_others(const struct server *s, enum channel_kind kind,
                        struct bytes name);                /* how many they are */
void channel_changed(struct server *s, struct channel *c); /* how many listen here */
/* Whether all others know of this change; `give_up`: they are waited for no longer. */
bool channel_is_known(struct server *s, uint64_t change, bool give_up);
void pubsub_up(struct server *s); /* there is a connection, perhaps with another life */
void pubsub_end_iteration(struct server *s);
void pubsub_sweep(struct server *s);
heard_fn channel_message;
