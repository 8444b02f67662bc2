/* SPDX-License-Identifier: Apache-2.0 */
/* request - a command that can't be answered at once: it is evaluated here later,
 * forwarded to a leader, or waits for one.
 *
 *     struct request *r = request_new(s, FORWARD_COMMANDS, group, asker->resp);
 *     forward_encode(&r->body, &forward);
 *     r->origin = FROM_SERVER;                       or task_call(), as part of a client's command
 *     r->done = heard;                               called with the result
 *     request_submit(s, r);                          it is the room's from here on
 *
 * R1  a request that is out is in `sent` or in `rounds`; each has a deadline, at which it is answered
 * R2  a write that was sent to another server is never sent again on a client's behalf: if its answer
 *     is lost it is UNCERTAIN
 * R3  the requests of one asker for one group take effect in their order: request_queue.h
 */
#pragma once

#include "peer/peer.h"
#include "resp/parse.h"
#include "route/pending_reply.h"
#include "wire/meta_command.h"

struct task;
struct request_queue;

enum request_state {
    REQUEST_WAITING = 1, /* in its lane: for a leader, for readiness, for room */
    REQUEST_SENT,        /* in server->route->sent, forwarded to `target` */
    REQUEST_ROUND,       /* in slot->rounds: a follower's read waits for its round */
    REQUEST_COPIES,      /* in slot->rounds: WAIT, for copies */
    REQUEST_LEAD,        /* in slot->rounds: a hand-over, to be done or given up */
    REQUEST_AWAITING,    /* evaluated here; its answer waits for its gate */
    REQUEST_APPLY,   /* meta: done elsewhere; waits until this server has applied it */
    REQUEST_ASKS,    /* as GATED, but it may come back: others may have something else */
    REQUEST_REFUSED, /* nothing was applied; its client hears of it in a moment */
};

/* In place of a connection, for requests that ask. */
#define WAY_ASKS UINT64_MAX

/* Where the result goes. */
enum request_origin { FROM_CLIENT = 1, FROM_PEER, FROM_TASK, FROM_SERVER };

struct request {
    enum request_state state;
    enum request_origin origin;
    uint64_t serial; /* in the order in which they were made */
    uint64_t id;     /* in server->route->sent while SENT */
    struct group_id group;
    struct buf body;      /* forward_encode() form, its id and term set when sent */
    struct block *shared; /* owns what `body` shows, once a large one was sent */
    enum forward_kind kind;
    uint8_t resp;
    uint8_t database; /* that its keys are of: its group's, when it was made */
    bool writes, reads_only;
    uint32_t tries; /* of one that came back */
    bool early;     /* evaluated (again) behind what its client asked before */
    bool logged;    /* MODE paxos: it is executed as a write, and only once: prefetch.h */
    bool at_leader; /* a read that this server's replica may not answer */
    bool closed;    /* WAITING: the shard is closed to a key of it */
    bool claimed;   /* WAITING: a transaction over shards has a key of it, or had */
    /* PREPARE: the term in which it may be taken, once; it waits for claims alone.  0: all others */
    struct term only;
    /* WAITING: for this, which others have, in a line of request_queue.h; 0: not so.  For claimed keys it is
     * `serial`. */
    uint64_t parked;
    bool waits;      /* its leader may keep it for as long as its client has said */
    bool by_sha;     /* it may name scripts that its leader must know: script_cache.c */
    uint64_t routed; /* version of the meta view that said which group */
    /* The answer must show the log up to here, FROM_PEER and for WATCH and EXEC with
     * watches; for others this is taken from their client when they are sent. */
    struct shard_position position;
    enum policy_read read;
    uint64_t maxlag_ms; /* READ any: how old the replica's state may be; 0: any age */
    bool stale;   /* it is older than that, or than what must be seen: leader, or wait */
    bool patient; /* its client has said how long it waits, whatever is known */
    enum error_code refusal; /* REFUSED */
    struct instant born;
    struct instant hurried; /* waits for a leader no longer than until then; 0: does */
    struct pending_reply *answer; /* FROM_CLIENT: to be filled */
    struct task *task;            /* FROM_TASK */
    struct server_id peer;        /* FROM_PEER, with peer_id */
    uint64_t peer_id;
    /* FROM_SERVER: called with the result; NULL: nobody needs it. */
    void (*done)(struct server *s, struct request *r, const struct forward_reply *reply,
                 enum error_code outcome);
    void *ctx;               /* for it */
    struct conn_id client;   /* whose it is, for `done`; 0: none */
    struct server_id target; /* SENT; LEAD: the one that is to lead */
    struct term term;        /* SENT: the one it was meant for; LEAD: that it ends */
    struct conn_id way;      /* SENT: the connection on which */
    uint64_t round;          /* ROUND */
    struct log_index index;  /* APPLY, COPIES; of APPLY `done` is told, too */
    uint32_t copies;         /* COPIES: how many are wanted */
    struct instant deadline;
    struct instant given_up; /* past its deadline, while much moves; 0: not yet past it */
    struct heap_node timer;
    struct request_queue *queue;       /* NULL: in none */
    struct request *before, *after;    /* in it */
    struct request *next, **prev_next; /* in slot->rounds */
};

/* Its CLIENT ID, if there is a client and a forwarded request has room for that; else 0. */
static inline uint32_t request_client_id(const struct client_ctx *c)
{
    const uint64_t end = FORWARD_NO_CLIENT_ID >> FORWARD_COUNT_BITS;

    return c != NULL && c->number < end ? (uint32_t)c->number : 0;
}

/* The slot of a command's keys.  False: an error was given to `o` (CROSSSLOT, ...). */
MUST_USE bool request_route(struct server *s, uint8_t database,
                            const struct command *command, const struct bytes *args,
                            uint32_t n_args, struct group_state **gs,
                            const struct meta_keyspace **keyspace, enum error_code *o);
/* One shard command of a client, outside MULTI: evaluated at once if it is led here.  False: its keys
 * lie in several shards, and nothing was done. */
MUST_USE bool request_command(struct server *s, struct client_ctx *c,
                              const struct command *command, const struct bytes *args,
                              uint32_t n_args);
/* A command that may wait, if it need not: this server leads, and its keys have something that nobody waits for.  `a` is
 * open.  False: nothing was done. */
bool request_pop(struct server *s, struct pending_reply *a, struct group_state *gs,
                 const struct blocking *pop);
/* Commands with these keys come next.  Most lie in the shard of the last one; to look in vain costs little. */
void request_expect(const struct server *s, const struct resp_peeked *keys, uint32_t n);
/* One that was prepared (body encoded, origin set): evaluated, forwarded or queued.  It is
 * request.c's from here on. */
void request_submit(struct server *s, struct request *r);
/* The term of the leader that a request would go to now; false: none is known. */
MUST_USE bool request_term(struct server *s, struct group_id group, struct term *term);
/* A server without a replica hears of a shard's leader by any answer of the shard.  This asks for one,
 * at most one a second, for whoever wants to know next. */
void request_ask_leader(struct server *s, struct group_id group);
/* From a peer; with a block, in which the request lies. */
heard_fn request_forwarded, request_reply;
void requests_group_on_iteration(struct server *s,
                                 struct group_state *gs); /* waiting, rounds: try again */
void requests_freed(struct server *s,
                    struct group_state *gs); /* who waits for what others had */

struct request *request_new(struct server *s, enum forward_kind kind,
                            struct group_id group, uint8_t resp);
/* The same for one command of the meta shard's leader: `done`, and the answer that it fills if
 * there is one, are to be set still. */
struct request *request_to_meta(struct server *s, uint8_t resp, const struct bytes *args,
                                uint32_t n_args);
struct request *request_meta_command(struct server *s, uint8_t resp,
                                     const struct meta_command *order);
void requests_replica_gone(struct server *s,
                           struct group_state *gs); /* retired: no rounds */
void requests_term_changed(struct server *s, struct group_state *gs);
void requests_conn_lost(struct server *s, struct conn_id way); /* sent on it */
void requests_way(struct server *s, struct group_state *gs);   /* there is one (again) */
void request_timeout(struct server *s, struct request *r);
void request_condition_result(struct server *s, struct request *r,
                              struct pending_reply *a,
                              enum error_code o); /* ERROR_NONE: a->bytes are the reply */
void requests_free(struct server *s); /* `done` of those with a `ctx` is called */
