/* SPDX-License-Identifier: Apache-2.0 */
/* reactor - the ground of every room of a server: time, memory, settings, the map of the cluster, the
 * groups that it has heard of, and the actions of a turn.  It knows no client, other server or request.
 *
 * One pointer, struct server, goes through all rooms.  A room's own state lies behind a
 * pointer of it, to a struct that only the room's own header defines: a lower room can't
 * look into it.
 *
 *     struct group_state *slot = server_group_state_find(s, group);
 *     if (group_state_leads(slot)) {
 *         shard_...(slot->shard, ...);
 *         group_state_touch(s, slot);                    its messages and log entries leave with this turn
 *     }
 *     server_log(s, LOG_INFO, "...");             so does this line
 *
 * G1  nothing is done but by the actions that the world gets at the end of a turn
 * G2  a slot stays where it is until the server ends; its replica comes and goes
 * G3  a slot is in `dirty`, `watched`, `syncing` at most once, as its flag of that name says
 */
#pragma once

#include "base/heap.h"
#include "base/hmap.h"
#include "base/prng.h"
#include "context/action.h"
#include "context/config.h"
#include "context/latency.h"
#include "context/log_repeats.h"
#include "meta/meta.h"
#include "shard/shard.h"

struct server;

/* ---- a group, whether it has a replica here or not ---- */

struct group_state {
    struct group_id group;
    struct shard *shard;    /* NULL: no replica here */
    bool withheld;          /* the replica is to go, or lacks data: it serves nobody */
    struct heap_node timer; /* the shard's wake */
    bool dirty;             /* in server->dirty: to be stepped at the end of the turn */
    bool retry;             /* with that step those who wait for this group try again */
    bool watched;           /* in server->watched: to be looked at by the next sweep */
    bool syncing;           /* in server->syncing: waits for the log */
    bool loading;           /* a wal_read for it is under way */
    bool vouched;           /* this server may vouch for it: peer/idle_heartbeat.c */
    bool followed;          /* another one may */
    struct heap_node
        due; /* in server->due: the first deadline of its keys, if it leads */
    struct kv_job
        *job; /* of the shard, to be run once its files of rollback/ are there */
    struct route_group *route; /* what the rooms above know of it */
    struct controller_group *controller;
};

/* The replica that is here and serves; NULL: none, nor of a slot that is not there. */
static inline struct shard *group_state_replica(const struct group_state *gs)
{
    return gs == NULL || gs->withheld ? NULL : gs->shard;
}

static inline bool group_state_leads(const struct group_state *gs)
{
    const struct shard *replica = group_state_replica(gs);

    return replica != NULL && shard_leads(replica);
}

/* ---- the server, as all of its rooms see it ---- */

enum server_phase {
    PHASE_OPENING = 0,
    PHASE_JOINING,
    PHASE_RUNNING,
    PHASE_STOPPING,
    PHASE_ENDED
};

enum identity_state {
    IDENTITY_SOUND = 0,
    IDENTITY_BEGUN,    /* sennit recover is at work: server/recover.c */
    IDENTITY_LOG_VOID, /* it is done, and the log's files are to go */
    IDENTITY_CLAIMED, /* another cluster has this server as a member: server/lost_disk.c */
    IDENTITY_JOINS,   /* and it is to join that one, with nothing of its own */
};

struct identity {
    struct cluster_id cluster;
    struct cluster_id was; /* before it was recovered as a cluster of one; 0: never */
    enum identity_state state;
    uint8_t format; /* of its record */
    struct server_id server;
    char name[META_NAME_MAX + 1];
    char join[META_ADDRESS_MAX + 1]; /* CLAIMED, JOINS: where; "": that was not told */
};

/* Turns of the loop by how long they took: up to 0.1, 1, 10, 100 ms, and longer. */
enum { ITERATION_SPANS = 5 };

struct server_stats {
    uint64_t connections, commands, rejected, forwarded, uncertain;
    uint64_t transactions, transaction_conflicts; /* over several shards */
    uint64_t bytes_in, bytes_out, turns, syncs;
    uint64_t turns_took[ITERATION_SPANS];
    uint64_t peer_refused;
    uint64_t vouches_differ, vouches_lost;
    uint64_t discarded_entries;
    uint64_t discarded_unknown; /* times that more may have gone: controller/retire.c */
};

struct action_list {
    struct server_action *at;
    uint32_t n, cap;
    struct kept *kept; /* texts and bytes that they point to */
};

struct server {
    struct server_config config;
    struct buf texts; /* copies of the config's strings */
    struct mem *mem;
    struct prng prng;
    enum server_phase phase;
    struct identity identity;
    struct incarnation incarnation;
    struct instant now, started;
    struct wall wall;         /* the time that is agreed on: peer/clock.h */
    struct wall started_wall; /* what the own wall clock showed */
    struct instant keys_at;   /* none are served before; 0: they are */
    struct server_stats stats;
    struct latency latencies[LATENCY_EVENTS];
    struct notice notices[NOTICES_MAX];

    struct wal *wal;
    bool wal_open;
    struct lsn durable, written;
    struct lsn checkpoint_lsn;    /* log position of the last round of checkpoints */
    bool wal_low;                 /* while wal_full: deletes find room */
    int wal_full, store_lacks;    /* errno: out_of_space.h */
    struct instant store_room_at; /* the log makes way for the store until then; 0: no */
    struct kv_reader *kv_reader;
    struct store_read_cache kept;
    struct shard_rate transfer_rate;
    struct shard_counts counts;
    struct notifications notifications;
    struct scripts *scripts; /* script/cache.h */

    struct meta meta;
    bool removed; /* from the cluster, as its members say: retire_all() */

    struct hmap slots; /* group -> struct group_state */
    struct group_state **all_groups;
    uint32_t n_slots, groups_cap;
    struct group_state *(*group_state_new)(
        struct server *s);                  /* with the parts of the rooms above */
    struct group_state **dirty, **stepping; /* groups_cap places, like all_groups */
    uint32_t n_dirty;
    /* A sweep looks at what was stepped or asked since the last, and at what is due: a server
     * with thousands of idle shards pays for none of them. */
    struct group_state **watched;
    uint32_t n_watched;
    struct group_state **syncing;
    uint32_t n_syncing;
    struct heap group_state_timers; /* of shards */
    struct heap due;                /* by wall time in ms */
    struct hmap jobs;               /* handed out for a slot: id of the job -> slot */
    uint32_t n_jobs;                /* handed out */
    uint64_t next_job;

    struct action_list lists[2]; /* gathered, and given to the world, in turn */
    uint8_t gathering;

    /* The rooms above, the lowest first. */
    struct peers *peer;
    struct route *route;
    struct channels *channel;
    struct controller *controller;
    struct admin *admin;
    struct clients *client;
    struct lifecycle *lifecycle;
};

/* ---- what the world is to do ---- */
struct server_action *server_act(struct server *s, enum server_action_kind kind);
struct bytes server_keep(struct server *s,
                         struct bytes b); /* a copy good until the next turn */
void server_log(struct server *s, enum server_log_level level, const char *format, ...)
    PRINTF_LIKE(3, 4);
void server_exit(struct server *s, int code, const char *format, ...) PRINTF_LIKE(3, 4);
/* Gives the world the actions gathered since the last time; those that it had then are
 * over. */
void context_hand_out(struct server *s, struct server_actions *out);

/* ---- groups ---- */
struct group_state *server_group_state(struct server *s,
                                       struct group_id group); /* made if need be */
struct group_state *server_group_state_find(const struct server *s,
                                            struct group_id group);
void group_state_touch(struct server *s,
                       struct group_state *gs); /* step it at the end of this turn */
void group_state_retry(struct server *s,
                       struct group_state *gs); /* with who waits for this group */
void group_state_watch(struct server *s,
                       struct group_state *gs); /* look at it in the next sweep */
void group_state_job(struct server *s, struct group_state *gs,
                     struct kv_job *job); /* to be run */

/* ---- time ---- */
enum { SERVER_NS_PER_BYTE = 64 }; /* 16 MB/s: a slow disk or link */
/* When what begins now and must move so many bytes is given up: request-timeout, and time for
 * these bytes, and those in the log ahead of them, at SERVER_NS_PER_BYTE. */
struct instant server_deadline(const struct server *s, uint64_t bytes);

/* ---- life ---- */
/* `s` is all 0, and group_state_new to be set behind it. */
void context_begin(struct server *s, const struct server_config *config,
                   struct instant now, struct wall wall);
void context_free(struct server *s); /* once all slots are */
