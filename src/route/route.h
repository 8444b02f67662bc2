/* SPDX-License-Identifier: Apache-2.0 */
/* route - the ways of commands to the shards that answer them: what the room keeps of the server, and
 * of each group.
 *
 *   pending_reply.h    answers that are owed, and their order
 *   request.h   commands that are evaluated later, or elsewhere
 *   blocked.h   commands that wait for an element
 *   fanout.c    commands that every shard answers a part of: SCAN, KEYS, DBSIZE, FLUSHALL ...
 *   report.h    every server's word about its own replicas
 *   outage.h    shards without a leader
 *   calls.h     the time that clients' commands took
 */
#pragma once

#include "route/blocking/blocked.h"
#include "route/request_queue.h"
#include "route/stats/calls.h"
#include "route/task.h"

struct gather;
struct digests;

struct route_group {       /* of a group */
    struct server_id hint; /* the leader, when we have no replica or it does not know */
    struct term hint_term;
    struct instant leader_asked; /* by request_ask_leader(); 0: never */
    uint32_t tries;              /* replicas asked in turn, without a hint */
    struct instant ask_at;       /* when they are asked again */
    struct instant leaderless,
        looked_at;        /* outage.c: since when, by the last look; 0: led */
    struct term led;      /* the last that this server led */
    struct instant alone; /* outage.c: most voters were silent since; 0: never */
    /* MODE multi: covers all that the local site had when it stopped serving.  Else index 0. */
    struct shard_position site_left;
    struct pending_reply *awaiting, **awaiting_end;
    struct request_queue *request_queues,
        **request_queues_end;       /* of which a request waits */
    struct request_queue *upcoming; /* request_queues_try() */
    struct hmap lines;              /* struct line by what is waited for */
    struct request *rounds, **rounds_end;
    struct blocked_shard *blocked; /* blocked.c; NULL: no client of ours waits there */
    struct queues *queues;         /* waiters.c; NULL: nobody waits here */
    uint32_t
        n_refused; /* transactions of this server that wait for others' claims there */
};

/* One order to the meta shard, evaluated at its leader: what it changes, and the reply. */
typedef void evaluate_meta_command_fn(struct server *s, struct server_id from,
                                      const struct bytes *args, uint32_t n_args,
                                      struct meta_change *change, struct reply *reply);

struct route {
    evaluate_meta_command_fn *evaluate_meta_command;
    struct client_ctx *dirty, **dirty_end;
    struct client_ctx *going_on, **going_on_end; /* have more to be parsed */
    struct heap timers;                          /* of requests */
    struct hmap sent;                            /* request id -> struct request */
    struct hmap polls;                           /* struct copies_poll by its id */
    struct hmap
        peer_request_queues; /* struct request_queue.key -> struct request_queue */
    uint32_t n_parked;       /* lanes that are in a line */
    uint64_t next_request, next_serial;
    struct block *lent; /* the block that the present command came in, if that is much */
    size_t lent_at;     /* where it begins there */
    struct group_id served; /* of the last command that was carried out here; 0: none */
    struct pending_reply *free_answers; /* kept for use again, with small buffers */
    uint32_t n_free_answers;
    struct tasks tasks;
    struct blocked_room blocked;
    struct waiters waiters;
    struct gather *gathers;      /* KEYSPACE DIGEST, SHARD LIST under way, oldest first */
    struct digests *digests;     /* that other servers wait for */
    struct instant forwarded_at; /* when another server last sent a request here */
    struct instant ask_at;       /* the first of the slots'; 0: none waits for it */
    struct instant looked_at,
        awake;          /* outage.c: its last look; runs without a break since */
    bool any_site_left; /* some slot has had a `site_left` */
    struct calls calls;
    struct hmap told; /* script_cache.c: which servers know which scripts */

    /* Messages to channels: what the request that is evaluated has to say, and who sends it. */
    struct buf said;
    struct outbox outbox, counts; /* counts: nothing is kept */
    void (*publish)(struct server *s, struct bytes said);
};

void route_begin(struct server *s, evaluate_meta_command_fn *evaluate_meta_command);
/* For one request; then route_publish(), or pending_reply_hold() sends it in time. */
const struct outbox *route_outbox(struct server *s);
void route_publish(struct server *s);
void route_group_begin(struct route_group *r, struct mem *mem);
void route_free(struct server *s);

/* ---- conflicts.c ---- */
void conflicts_begin(struct server *s, struct client_ctx *a, const struct bytes *args,
                     uint32_t n_args);

/* ---- script_cache.c: scripts that clients name by their SHA1 ---- */
void script_cache_begin(struct server *s);
/* False: this server may have missed its library, and leaves FCALL_RO to the leader. */
bool script_cache_has_function(const struct server *s, struct bytes name);
/* Before `r` is sent to its target: that is told of the scripts it names. */
void script_cache_tell(struct server *s, const struct request *r);
/* SCRIPT LOAD or FLUSH was carried out here; so do the others. */
void script_cache_command(struct server *s, const struct command *command,
                          const struct bytes *args);

/* ---- fanout.c ---- */
struct slot_range { /* of the slots of keys, as Redis Cluster counts them */
    uint32_t first, end;
};
/* `slots`: of which keys are told; those commands that change keys take all. */
void fanout_begin(struct server *s, struct client_ctx *c, const struct command *command,
                  const struct bytes *args, uint32_t n_args, struct slot_range slots);
/* Converts a client's SCAN cursor to a place in the keyspace of `group`. Returns false if the
 * cursor is invalid or belongs to another keyspace. */
MUST_USE bool fanout_cursor_read(const struct meta *m, struct group_id group,
                                 struct bytes cursor, uint64_t *place);
/* Converts the reply of `group` to SCAN into the reply for a client, if no other shard has to be
 * scanned. Returns false if `part` is an error. */
MUST_USE bool fanout_scan_reply(const struct meta *m, struct group_id group,
                                struct bytes part, struct buf *out);
