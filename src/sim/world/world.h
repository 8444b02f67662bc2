/* SPDX-License-Identifier: Apache-2.0 */
/* world - machines with clocks and disks, the network between them, and on each machine the
 * very code of the product (src/server), driven as src/host drives it.
 *
 *     timeline ──► arrivals, disk completions, wakes ──► inputs of a process
 *     a turn   ──► server_*() for every input, server_end_iteration(), its actions performed
 *
 * A process may end between any two events: killed, without power, or by its own decision.
 * The machine's disk and engine stay; the next process starts from them.
 */
#pragma once

#include "base/hmap.h"
#include "meta/meta.h"
#include "server/server.h"
#include "shard/shard.h"
#include "sim/faults/errnos.h"
#include "sim/faults/plan.h"
#include "sim/report.h"
#include "sim/world/disk.h"
#include "sim/world/net.h"
#include "store/disk/kv_memory.h"

enum {
    WORLD_CLIENTS_MAX = 5,
    WORKLOAD_CLIENTS_MAX = 5,
    CLIENT_NODE = PLAN_MACHINES_MAX,
    WORKLOAD_NODE = CLIENT_NODE + WORLD_CLIENTS_MAX + 1,
    BACKUP_NODE = WORKLOAD_NODE + WORKLOAD_CLIENTS_MAX,
    PROBE_NODE,
    EXPIRY_NODE,
};
static_assert(EXPIRY_NODE + 1 == NET_NODES_MAX, "nodes");

struct clients;
struct session_clients;
struct shard_backup_client;
struct cluster_backup_client;
struct collection_clients;
struct workload_run;
struct outage_probes;
struct expiry_client;
struct queue_clients;
struct lock_clients;
struct caching_clients;
struct pubsub_clients;
struct multi_clients;
struct cross_shard;
struct crdt_clients;
struct sites;
struct disk_copy;
struct checks;
struct world;

/* The moments that some faults wait for: on a timer they would nearly always miss
 * them. */
enum moment {
    MOMENT_TRANSFER = 0, /* a hand-over begins */
    MOMENT_LEADS,        /* a term's leader begins */
    MOMENT_COMMITS,      /* it commits something for the first time */
    MOMENT_INSTALLED,    /* a snapshot has taken the place of a log */
    MOMENT_HALVED,       /* a part of a checkpoint is written, and more is to come */
    MOMENT_JOINT,        /* a joint membership begins */
    MOMENT_FENCE,        /* a replica hears of a new epoch, and its leader has not */
    MOMENT_ASKED,        /* for a transaction over several shards */
    MOMENT_PREPARED,     /* a shard has prepared its part of one */
    MOMENT_AGAIN,        /* the first has, of one that asks its shards in turn */
    MOMENT_EPOCH,        /* the first leader of an epoch that FORCE began begins */
    MOMENT_END,
};

enum input_kind {
    INPUT_OPEN = 1,
    INPUT_READ,
    INPUT_WRITABLE,
    INPUT_CLOSED,
    INPUT_DIAL_FAILED,
    INPUT_WAL_DONE,
    INPUT_JOB_DONE,
    INPUT_ROLLBACK_DONE,
};

enum { BESIDES_MAX = 4 }; /* a sync, and the write and the sync of a note */

struct input {
    enum input_kind kind;
    struct net_stream *stream;
    int side;
    uint64_t a, b; /* INPUT_WAL_DONE: op, got; with `error` */
    int error;
    struct kv_job *job;
    const char *why;
};

/* One process, from its start to its end. */
struct process {
    uint64_t number; /* over all machines, never reused */
    struct server *server;
    struct mem mem;
    bool ready, stopping;
    bool saw_read_error; /* which it may end for */
    bool engine_failed;  /* which it must end for */
    uint64_t broken_ns;  /* when a write was told so; the same.  0: none was */
    bool wal_checked;    /* recycled_wal.h */
    struct input *inputs;
    uint32_t n_inputs, inputs_cap;
    bool iteration_planned;
    uint64_t wake_number; /* the newest wake asked for; older ones are stale */
    uint64_t next_conn;   /* odd */
    struct hmap streams;  /* conn -> stream */
    struct hmap paused;   /* conn -> stream, not read from */
    struct wal_op *ops;   /* waiting, oldest first; the first is under way */
    uint32_t n_ops, ops_cap;
    struct wal_op besides[BESIDES_MAX]; /* the same, of those beside them */
    uint32_t n_besides;
    uint64_t beside_from; /* writes that were done when the first began */
    struct kv_job **jobs;
    uint32_t n_jobs, jobs_cap;
};

struct machine {
    struct world *world;
    uint32_t index;
    char name[16], client_address[24], peer_address[24];
    struct disk disk;
    struct kv_memory *kv;
    struct disk_copy *copy;   /* an older one of both: restored_disk.h; NULL: none */
    struct process *process;  /* NULL: no process */
    bool removal_asked;       /* an operator wants it gone */
    bool removed;             /* it was told so, and stays away */
    uint32_t away;            /* gone: nothing starts it */
    struct server_id lost_id; /* that its last disk was lost with: lost_disk.h */
    uint64_t lost_number; /* by which fault, + 1, the disk was lost that it has found */
    bool recovering;      /* its next life is sennit recover */
    bool outcast;         /* of a cluster that was recovered without it */
    bool power, started, wanted; /* wanted: an operator's supervisor starts it again */
    struct server_limits limits;
    uint32_t one_input_at_once; /* perturb: turns are as small as can be */

    /* clocks: local = anchor_local + (now - anchor) * (1e6 + rate_ppm) / 1e6 */
    uint64_t anchor_ns, anchor_local_ns;
    int64_t rate_ppm, wall_offset_ms;

    /* faults in force */
    uint32_t paused, disk_full;
    uint64_t disk_stalled_until_ns;
    uint32_t disk_factor;
    int errnos[PLACE_END]; /* what writes are told; 0: nothing */
    bool sync_error_next, engine_error_next, damaged;
    bool wrong_secret; /* of its next lives */
    uint32_t feature;  /* the level that its next lives speak */
    /* It may have been put back to the older version while the level was being raised. */
    uint64_t put_back_until_ns;
    uint32_t may_exit; /* how many exits with an error are to be expected */
    uint64_t incarnations, boots;
};

struct world {
    const struct plan *plan;
    struct schedule schedule;
    uint64_t seed;
    bool verbose;
    enum mutant mutant;
    struct mem mem, server_mem; /* server_mem: the form of each life's own */
    struct timeline time;
    struct net net;
    struct prng disks, servers, faults;
    struct machine machines[PLAN_MACHINES_MAX];
    uint64_t incarnations;
    uint64_t faults_began_ns; /* when it began */
    bool calm;
    uint64_t well_ns;    /* all run from then on, but for other faults */
    uint32_t founder;    /* whom the others ask to join */
    uint32_t disks_lost; /* and their servers not back yet: lost_disk.h */
    /* disaster.c */
    uint32_t survivor, old_returning;
    uint64_t cut_ns, lost_ns;     /* what was answered between them may be lost */
    uint64_t recovered_ns;        /* 0: not */
    struct buf survived;          /* what the survivor's stores and logs held */
    struct buf rolled_back;       /* all that servers have kept in rollback/ */
    uint64_t waiting[MOMENT_END]; /* number + 1 of the fault that waits for it; 0: none */
    struct clients *clients;
    struct session_clients *session_clients;             /* NULL: the plan has none */
    struct shard_backup_client *shard_backup_client;     /* likewise */
    struct cluster_backup_client *cluster_backup_client; /* likewise */
    struct outage_probes *outage_probes;                 /* likewise */
    struct expiry_client *expiry_client;                 /* likewise */
    struct queue_clients *queue_clients;                 /* likewise */
    struct lock_clients *lock_clients;                   /* likewise */
    struct caching_clients *caching_clients;             /* likewise */
    struct pubsub_clients *pubsub_clients;               /* likewise */
    struct multi_clients *multi_clients;                 /* likewise */
    struct cross_shard *cross_shard;                     /* likewise */
    struct crdt_clients *crdt_clients;                   /* likewise */
    struct sites *sites;                                 /* likewise */

    struct collection_clients *collection_clients; /* NULL: the plan has none */
    struct workload_run *workload_run;             /* likewise, and before the storm */
    struct checks *checks;
    struct report report;
};

/* `salt` changes addresses and what fresh memory holds, and must change nothing else. */
struct world *world_new(const struct plan *plan, uint64_t seed, uint8_t salt,
                        bool verbose);
/* Returns the feature level that the servers speak until they are upgraded. */
uint32_t world_first_feature(const struct world *w);
void world_start(struct world *w, uint32_t machine);
void world_kill(struct world *w, uint32_t machine, bool power);
void world_wipe(struct world *w, uint32_t machine); /* another disk, an empty one */
void world_stop(struct world *w, uint32_t machine);
/* Lets time pass until `until_ns` or, asked after every event, until() is true (may be NULL). */
bool world_run(struct world *w, uint64_t until_ns, bool (*until)(struct world *w));
void world_wake(struct machine *m); /* a turn soon */
/* All faults end; every machine runs. */
void world_heal(struct world *w);

_Noreturn void world_fail(struct world *w, const char *format, ...) PRINTF_LIKE(2, 3);
void world_log(struct world *w, const char *format, ...)
    PRINTF_LIKE(2, 3); /* if verbose */
void world_trace(struct world *w, uint64_t a, uint64_t b);

struct wall world_wall(const struct machine *m);
struct wall world_unix(const struct world *w); /* what a clock that is right shows */
struct instant world_instant(const struct machine *m); /* by its monotonic clock */
/* The machine that leads this group now, in its own eyes and of the newest term; or -1. */
int world_leader(struct world *w, struct group_id group);
struct shard *world_replica(const struct machine *m, struct group_id group);
/* Some group that is not the meta shard: of the plan's keyspace if it has one, else the first
 * there is. */
struct group_id world_first_group(struct world *w);

/* faults.c */
void faults_plan(struct world *w);
void faults_moment(struct world *w, enum moment moment, uint32_t leader); /* it is now */
