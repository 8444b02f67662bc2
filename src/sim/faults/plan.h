/* SPDX-License-Identifier: Apache-2.0 */
/* plan - threats: how large a cluster, in which weather, with which faults and workload.
 * A plan and a seed make a run; the story is the list of faults drawn for it, up front, so
 * that they can be left out one by one when a failure is shrunk. */
#pragma once

#include "base/buf.h"
#include "base/ids.h"
#include "base/prng.h"
#include "sim/report.h"

enum {
    PLAN_MACHINES_MAX = 5,
    PLAN_FAULTS_MAX = 16,
    SCHEDULE_MAX = 160,
    PLAN_MARKS_MAX = 10,
    PLAN_POLICIES_MAX = 6
};
enum { MACHINE_LEADER = 100 }; /* whichever leads the first shard at that time */

enum fault_kind {
    FAULT_KILL = 1, /* process a, back after `lasts`; n 1: while the others are well */
    FAULT_POWER,    /* machine a */
    FAULT_POWER_ALL,
    FAULT_CUT,      /* what goes from the machines of mask a to those of mask b waits */
    FAULT_CUT_BOTH, /* and back */
    FAULT_CUT_CLIENTS, /* machine a from its clients, both ways */
    FAULT_DEPOSE, /* a leader is cut off from its followers alone, and its clock is slow */
    FAULT_BREAK,  /* every connection of machine a */
    FAULT_SLOW_LINKS, /* of machine a, n times slower */
    FAULT_FRAMES,     /* frames between servers are dropped, doubled, overtaken */
    FAULT_DISK_SLOW,  /* n times */
    FAULT_DISK_STALL,
    FAULT_DISK_FULL,
    FAULT_ERRNO,            /* writes of machine a are told one, by a table: errnos.h */
    FAULT_SYNC_ERROR,       /* the next sync of machine a fails; back after `lasts` */
    FAULT_FLIP,             /* n bits on machine a, then its process is killed */
    FAULT_FLIP_LIVE,        /* n bits under a process that runs on */
    FAULT_CLOCK_RATE,       /* n ppm */
    FAULT_WALL_JUMP,        /* n ms */
    FAULT_PAUSE,            /* in a plan's row, n 1: always the leader */
    FAULT_STOP,             /* as an operator would, back after `lasts` */
    FAULT_FAILOVER,         /* to machine a */
    FAULT_DEAF_AT_FAILOVER, /* to machine a; as it begins the old leader hears no peer */
    FAULT_REPLICAS,         /* of the keyspaces: n */
    FAULT_ALTER,            /* the plan's keyspace to its policy n */
    FAULT_START,            /* machine a, for the first time */
    FAULT_KILL_NEW_LEADER,  /* the next one, as it begins; n 1: at its first commit */
    /* The coordinator of the next transaction over shards, at any step; n not 0: as a part of it is
     * prepared. */
    FAULT_KILL_ASKED,
    /* The same, and it wakes in the middle of it; n not 0: as the first part of one is prepared that asks
     * its shards in turn, and leaders go round until it wakes. */
    FAULT_PAUSE_ASKED,
    FAULT_KILL_INSTALLED, /* the next one that takes in a snapshot, as it has */
    FAULT_KILL_HALVED,  /* the next one that has written a part of a checkpoint; n 1: its
                             * machine's power */
    FAULT_SHORTEN,      /* a log file of machine a, its process killed before */
    FAULT_SPOIL,        /* n sectors of its log can't be read until it ends; killed */
    FAULT_SPOIL_LIVE,   /* the same under a process that runs on */
    FAULT_ENGINE_ERROR, /* the next commit of machine a's engine fails */
    FAULT_WRONG_SECRET, /* machine a is started with it, until it ends */
    FAULT_CUT_AT_JOINT, /* as FAULT_CUT_BOTH, when a joint membership begins */
    FAULT_SERVER,       /* enum server_meta_command n of machine a, by b */
    FAULT_UPGRADE, /* machine a gets a newer version; n 1: and the old one again when it ends */
    FAULT_AWAY,     /* machine a, for so long that it may be replaced */
    FAULT_DISASTER, /* all but one machine are lost; n of them come back: disaster.h */
    FAULT_FORCE,    /* after enum force_trouble n, which outlasts it */
    FAULT_LOST,     /* the disk of machine a: lost_disk.h */
    FAULT_COPY, /* the last machine's disk is copied, and the copy returns: restored_disk.h */
    FAULT_OUTCAST, /* machine a is cut off from all others, and removed meanwhile */
    FAULT_KIND_END,
};

/* The orders of an operator: SERVER DRAIN ... */
enum server_meta_command {
    META_COMMAND_DRAIN = 1,
    META_COMMAND_ACTIVATE,
    META_COMMAND_REMOVE,
    META_COMMAND_REPLACE,
    META_COMMAND_RENEW
};

/* The trouble that makes an operator FORCE the plan's keyspace; it hits replicas of it,
 * the leader first. */
enum force_trouble {
    TROUBLE_NONE = 0, /* nothing did */
    TROUBLE_KILLED,
    TROUBLE_CUT,   /* from every other machine, not from clients */
    TROUBLE_PEERS, /* the leader from the keyspace's other replicas, and from nobody else */
    TROUBLE_KILLED_TWO,
    TROUBLE_CUT_TWO, /* which still hear each other */
    TROUBLE_RETURNS, /* as TROUBLE_CUT; when a new epoch's leader begins, another replica that
                      * has not heard it yet comes over to the old one's side */
    TROUBLE_LATE, /* its leader is well until another replica is fenced, and is then cut off
                      * from every machine before it hears of it, its connections broken */
};

struct fault {
    enum fault_kind kind;
    uint64_t at_ns; /* since the storm began */
    uint64_t lasts_ns;
    uint32_t a, b;
    int64_t n;
};

struct plan_fault {
    enum fault_kind kind;
    uint32_t few, many; /* how often, in one storm */
    uint32_t short_ms, long_ms;
    int64_t low, high; /* n */
};

enum plan_trait {
    PLAN_ONE_VICTIM =
        1 << 0, /* damage hits one machine only, of a majority that is sound */
    PLAN_SNAPSHOTS = 1 << 1, /* the log is kept so short that followers need snapshots */
    PLAN_LARGE = 1 << 2,     /* values of up to a few MB */
    PLAN_TRANSACTIONS = 1 << 3,
    PLAN_DEADLINES = 1 << 4,
    PLAN_LEASE = 1 << 5,       /* a keyspace that reads by lease; clocks keep the bound */
    PLAN_START_ALONE = 1 << 6, /* one server with data, the others come by FAULT_START */
    PLAN_WILD_CLOCKS = 1 << 7, /* rates far outside any bound */
    PLAN_MIDDLING = 1 << 8,    /* values of about half an append message */
    PLAN_POWER_VICTIM = 1 << 9, /* power fails at one machine only, of a majority */
    PLAN_LOSSY =
        1 << 10, /* answers may be lost with the primary, if they are kept aside */
    PLAN_SINGLE_ENTRIES = 1 << 11, /* each entry in a message of its own */
    PLAN_SECRET = 1 << 12,         /* servers prove to each other that they know one */
    PLAN_KEYSPACES = 1 << 13,      /* keyspaces of one key each come and go */
    PLAN_SESSIONS = 1 << 14, /* clients that ask again, and that move on: sessions.h */
    PLAN_WATCHERS = 1 << 15, /* clients that WATCH a key for long: sessions.h */
    PLAN_ANY_POLICY =
        1 << 16,              /* the keyspace is made with one of its policies, by seed */
    PLAN_LONG_LOGS = 1 << 17, /* what gives way to a new epoch is still in the log */
    PLAN_REPLACES = 1 << 18,  /* who is gone for some seconds is replaced */
    PLAN_RECOVERS = 1 << 19,  /* it begins with three machines: disaster.h */
    PLAN_PIPELINES = 1 << 20, /* clients ask much of one key at once */
    PLAN_BEGIN_SHORT = 1 << 21, /* a server goes as keyspaces are made, and stays away */
    PLAN_BACKUPS = 1 << 22,     /* a client takes backups: shard_backup.h */
    PLAN_HALVES = 1 << 23,      /* checkpoints are many, and each has several parts */
    PLAN_OUTAGE_PROBES = 1 << 28, /* a client at each server: outage_probe.h */
    PLAN_FOUND =
        1 << 24, /* the last machine is for lost disks that are found: lost_disk.h */
    PLAN_WRONG_CLOCK = 1 << 25, /* one wall clock is off by hours: expiry.h */
    PLAN_SITES =
        1 << 26, /* the plan's keyspace has many masters: multi_master.h, sites.h */
    PLAN_LOCKS = 1 << 27, /* clients that want one lock: locks.h */
    PLAN_CROSS_SHARD =
        1 << 29,           /* transactions reach over several shards: cross_shard.h */
    PLAN_STRAYS = 1 << 30, /* ... and into a keyspace that comes and goes */
};

struct workload;

struct plan {
    const char *name, *about;
    uint32_t machines;
    uint32_t shards;
    uint32_t faults_ms;
    uint32_t traits;
    bool queue_clients; /* clients that wait for jobs: job_queues.h */
    bool
        caching_clients; /* clients with a cache, that hear keyspace events: client_caching.h */
    bool pubsub_clients;              /* clients that listen to a channel: pubsub.h */
    uint32_t net_us_low, net_us_high; /* If both are equal, the delay never varies. */
    uint32_t sync_us_low, sync_us_high;
    bool
        crdt_clients; /* clients that write collections at all sites: multi_collections.h */
    bool merges; /* the scorers also send PFADD, SETBIT and ZADD GT, and set more TTLs */
    uint32_t first_feature; /* the level before FAULT_UPGRADE; 0: META_FEATURE */
    struct plan_fault faults[PLAN_FAULTS_MAX];
    enum mark marks[PLAN_MARKS_MAX]; /* to be reached over the plan's seeds */
    uint32_t n_marks;
    /* Of the keyspace "own", which is then the only one that is used; the first is what it is made
     * with, but for PLAN_ANY_POLICY. */
    const char *policies[PLAN_POLICIES_MAX];
    uint32_t
        maxlag_ms; /* its MAXLAG: how old a state reads of it may see; 0: the newest */
    uint32_t reply_ms; /* clients wait no longer than that; 0: they may */
    /* Of the log's files, which are then used again as soon as can be; 0: by seed. */
    uint32_t segment_bytes;
    bool
        collection_clients; /* clients of collections have "own" to themselves: collections.h */
    bool long_strings; /* they change parts of long strings instead */
    bool small_hashes; /* The collectors check the field order of small hashes instead. */
    const struct workload *workload; /* of further clients: workload.h; NULL: none */
};

extern const struct plan plans[];
extern const uint32_t n_plans;
const struct plan *plan_named(const char *name); /* NULL */
/* Returns true if a special workload has the keyspace "own" to itself. */
bool plan_reserves_keyspace(const struct plan *plan);

struct schedule {
    struct fault faults[SCHEDULE_MAX]; /* by time */
    bool left_out[SCHEDULE_MAX];
    uint32_t n;
};

/* Streams of randomness: one per concern, so that leaving a fault out moves nothing else. */
enum prng_concern {
    PRNG_SCHEDULE = 1,
    PRNG_LIMITS,
    PRNG_NET,
    PRNG_DISK,
    PRNG_SERVERS,
    PRNG_FAULTS,
    PRNG_CLIENTS, /* + number of the client */
};
struct prng prng_for(uint64_t seed, uint64_t concern);

/* The machine that faults of some traits hit, and no other. */
uint32_t plan_victim(const struct plan *plan, uint64_t seed);
void schedule_draw(struct schedule *schedule, const struct plan *plan, uint64_t seed);
void fault_tell(struct buf *out, uint32_t number, const struct fault *f);
