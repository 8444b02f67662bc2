/* SPDX-License-Identifier: Apache-2.0 */
/* answer - the answers owed to a client or another asker: their order, their gates, and
 * what it has seen.
 *
 *     struct reply r = pending_reply_now(asker);            an answer that is known now
 *     reply_bulk(&r, value);
 *     pending_reply_now_done(s, asker);
 *
 *     struct pending_reply *a = pending_reply_open(asker);         one that comes later: it keeps its place
 *     ...
 *     reply_int(&(struct reply){&a->bytes, asker->resp}, n);
 *     pending_reply_ready(s, a);
 *
 * A1  answers leave in the order of the requests
 * A2  an answer is filled once: by evaluation, by a reply from elsewhere, or by an error
 * A3  an evaluated answer leaves when its gate has opened: it is durable where the
 *     keyspace says so
 * A4  an asker that has gone is owed nothing; its answers are freed when nothing points to them
 */
#pragma once

#include "context/context.h"
#include "data/collection/blocking.h"
#include "resp/reply.h"
#include "wire/frame.h"

struct client_ctx;
struct request;

enum pending_reply_state {
    PENDING_REPLY_FILLING = 0, /* no bytes yet: a request or fan-out will fill it */
    PENDING_REPLY_AWAITING, /* bytes are there, the gate is not open yet; replies of the same
                         * event loop iteration may be appended to the client's last one */
    PENDING_REPLY_READY,    /* may leave */
};

struct pending_reply {
    enum pending_reply_state state;
    uint32_t replies; /* how many replies the bytes are; an error replaces each */
    struct buf bytes;
    struct far far;   /* a large value that belongs into them */
    uint64_t sent;    /* of both, already on their way */
    uint64_t given;   /* to the world, with the SEND that is under way */
    uint64_t counted; /* of bytes, in client->owed_bytes */
    uint64_t asked;   /* bytes of its request, in client->asked_bytes while FILLING */
    uint64_t
        mark; /* where the reply being written begins: pending_reply_for_condition() */
    uint64_t command; /* the first that it answers, by its client's commands_total */
    bool mute;        /* CLIENT REPLY: the client is not told */
    bool hangs_up;    /* READY, and never sent: the connection ends here */
    bool in_flight;   /* given to the world in a SEND: may not be grown or moved */
    struct shard_reply_condition condition;
    struct group_state *gs;               /* of the gate */
    struct pending_reply *condition_next; /* in slot->gated */
    struct instant deadline;              /* of the gate */
    struct instant awaiting_at;           /* when it became GATED */
    /* The one that is owed the answer; exactly one of these. */
    struct client_ctx *client_ctx; /* in its answers list */
    struct request
        *request; /* gives what it evaluated back to the request's own origin */
    struct call_wait *waits; /* the calls that it answers, until it is READY: calls.c */
    struct request *pending; /* of this client, which is to give it; NULL: none */
    struct buf said;         /* GATED: messages that leave when the gate opens */
    struct popped popped;    /* GATED: put back if the client goes meanwhile */
    struct pending_reply *next; /* of the same client, in order */
    bool orphan; /* the client has gone: free it when nothing points to it */
};

/* ---- who asks ---- */

enum { CLIENT_NAME_MAX = 64, CLIENTS_EXTRA_MAX = 16 };

struct client_ctx_seen { /* of this client in one group, by what it was told */
    struct group_id group;
    struct shard_position seen;  /* written or read: the newest; index 0: nothing */
    struct shard_position wrote; /* index 0: nothing */
};

/* A client takes this server for one of these, by its commands so far:
 * admin/presentation.c. */
enum client_shown {
    SHOWN_NOTHING = 0,
    SHOWN_LOOKS, /* it reads what the server says of itself: INFO, CONFIG GET */
    SHOWN_TRIES, /* and then tries whether it is a Sentinel */
    SHOWN_CLUSTER,
    SHOWN_SENTINEL,
};

/* A client as the answers to it see it.  Its room embeds one in struct client. */
struct client_ctx {
    struct server *server;
    struct conn_id conn;
    uint64_t number; /* CLIENT ID */
    uint8_t resp;
    uint8_t database; /* SELECT */
    bool authenticated;
    bool held;     /* commands are not parsed until one is done: WATCH, WAIT, SCAN ... */
    bool draining; /* likewise, until every answer is READY */
    bool choked;   /* too much is owed or asked: parse on at half of that */
    bool gone;     /* removed; kept while the world or a list has it */
    bool reply_off, reply_skip;
    bool failed; /* a command was answered with an error: MULTI looks at it */
    char address[64];
    char name[CLIENT_NAME_MAX + 1], lib_name[CLIENT_NAME_MAX + 1];
    enum client_shown shown;
    uint64_t commands_total;
    uint64_t nodes_asked; /* commands_total at its last CLUSTER NODES */
    bool reads_names;     /* there: admin/cluster.c */

    struct pending_reply *answers, *last_answer;
    uint32_t n_filling;   /* answers that are FILLING */
    uint32_t n_open;      /* answers that are not READY: their content is not known yet */
    uint64_t asked_bytes; /* of their requests */
    uint64_t owed_bytes;  /* in all its answers */

    /* Outstanding requests off the fast path, and what it has seen. */
    uint64_t routed; /* version of the meta view by which its last one was routed */
    uint64_t
        none_older; /* no request of it is out that an older map of keyspaces routed */
    struct request_queue
        *request_queues; /* of groups of which something is not answered */
    struct client_ctx_seen *positions;
    uint32_t n_positions, positions_cap;
    /* If the last write may have ended UNCERTAIN: commands_total at that time.  Else 0. */
    uint64_t uncertain_at;
    bool session; /* SESSION: a discarded write is an error, never older data */
    uint32_t n_watches;
    struct group_id queue_group; /* of them, and of what MULTI has queued on keys */
    bool watches_apart;          /* they lie in other groups, too */

    /* CLIENT REQUEST: the id of the next command, or of the EXEC of a MULTI. */
    uint8_t dedup[FORWARD_DEDUP_MAX];
    uint8_t dedup_len;

    const struct command *last_command;
    struct instant told_began; /* calls.c: of the newest that waited and was told */
    uint64_t told_ns;

    struct buf deferred; /* messages that wait for its earlier commands: publish.h */

    struct blocked *blocked; /* the command that it waits in; NULL: none */
    bool waited_in_vain;     /* in the last one */

    struct backup *backup; /* the copy that it takes; NULL: none */

    struct listener *listeners; /* pubsub/pubsub.h */
    uint32_t n_listens[CHANNEL_KINDS];
    struct tracker *tracker; /* pubsub/tracking.h; NULL: it has no cache */
    bool is_target;          /* of a tracker's REDIRECT, now or earlier */
    struct pending_reply
        *held_pushes; /* collects messages until EXEC has replied; or NULL */
    bool overrun;     /* a message had no room: it is to be disconnected */

    bool dirty;    /* in server->route->dirty */
    bool going_on; /* in server->route->going_on: more to parse in the next turn */
    struct client_ctx *dirty_next, *going_next;
};

/* ---- answers ---- */

struct pending_reply *pending_reply_open(
    struct client_ctx *c); /* a new FILLING one, last in order */
/* A FILLING one whose owner is a request (FROM_PEER, FROM_TASK, FROM_SERVER); in no list.
 * When its gate ends request_condition_result() is called, and then it is freed by pending_reply.c. */
struct pending_reply *pending_reply_for_request(struct server *s, struct request *r);
/* These fill an answer.  A client's leaves in its turn, an orphan is freed; a request's goes
 * to request_condition_result() before they return. */
void pending_reply_error(struct server *s, struct pending_reply *a,
                         enum error_code o); /* fills it */
void pending_reply_ready(struct server *s, struct pending_reply *a);
/* Where a reply that needs no gate is written now: a READY or fresh last answer. */
struct reply pending_reply_now(struct client_ctx *c);
void pending_reply_now_done(struct server *s,
                            struct client_ctx *c); /* one reply was written */
/* Where something is written that answers no command: before the first answer that is not there yet. */
struct pending_reply *pending_reply_push(struct client_ctx *c);
void pending_reply_pushed(struct server *s, struct pending_reply *a);
/* The first command whose answer a push would pass; UINT64_MAX: none. */
uint64_t pending_replies_first_open(const struct client_ctx *c);
/* Where shard_run() writes: the client's last answer when one more reply may be appended to
 * it (READY, or gated on the same slot in this iteration), else a new FILLING one.  Then pending_reply_hold(), or,
 * if nothing was written: a FILLING one is the caller's to fill later, of any other state
 * it is left as it is (take pending_reply_open() for a request). */
struct pending_reply *pending_reply_for_condition(struct client_ctx *c,
                                                  struct group_state *gs);
/* One reply was written behind `gate`.  An open gate makes the answer READY at once (a
 * request's: request_condition_result() is called before this returns). */
void pending_reply_hold(struct server *s, struct pending_reply *a, struct group_state *gs,
                        const struct shard_reply_condition *condition);
void pending_replies_check(struct server *s,
                           struct group_state *gs); /* gates that opened or were lost */
void pending_replies_expire(struct server *s,
                            struct group_state *gs); /* gates past their deadline */
void pending_reply_free(struct server *s, struct pending_reply *a);
static inline uint64_t answer_len(const struct pending_reply *a)
{
    return a->bytes.len + a->far.len;
}

void pending_replies_free(struct server *s); /* those kept for use again */

/* ---- client_ctx_reply.c: the whole answer to the command that was just sent ---- */
/* An error also breaks a MULTI that is being queued. */
void client_ctx_error(struct server *s, struct client_ctx *c, const char *text);
void client_ctx_plain_error(struct server *s, struct client_ctx *c, const char *text);
void client_ctx_error_code(struct server *s, struct client_ctx *c, enum error_code o);
void client_ctx_simple(struct server *s, struct client_ctx *c,
                       const char *text); /* "+OK" */

/* ---- client_ctx.c ---- */
void client_ctx_touch(struct server *s,
                      struct client_ctx *c); /* flush at the end of this turn */
void client_ctx_resume(struct server *s,
                       struct client_ctx *c); /* in the next turn, if it may */

/* ---- seen.c ---- */
void client_ctx_note(struct client_ctx *c, struct group_id group,
                     struct shard_position seen, bool wrote); /* perhaps */
/* Records that a write ended UNCERTAIN.  WAIT replies 0 until a later write is acknowledged. */
void client_ctx_note_uncertain(struct client_ctx *c);
void client_ctx_forget_seen(struct client_ctx *c); /* but not what it wrote: WAIT */
/* Called after a LOST reply.  Outside a session, a MODE multi connection reports the loss once
 * and then continues with the data that exists. */
void client_ctx_forget_lost(struct client_ctx *c, struct group_id group);
struct shard_position client_ctx_position(const struct client_ctx *c,
                                          struct group_id group);
bool client_ctx_in_session(const struct client_ctx *c, struct group_id group);
struct shard_position client_ctx_must_see(const struct client_ctx *c,
                                          struct group_id group);
static inline struct bytes client_ctx_dedup(const struct client_ctx *c)
{
    return (struct bytes){c->dedup, c->dedup_len};
}

/* The client has gone before it heard this reply: disconnect_undo.c. */
void undo_pop(struct server *s, struct group_id group, struct popped from,
              struct bytes reply);
