/* SPDX-License-Identifier: Apache-2.0 */
/* Plans and fault schedules.
 *
 * A plan defines a test: the cluster size, the network and disk latencies, the kinds of
 * faults and the workload. A plan and a seed determine a run. The fault schedule is the
 * list of faults that the seed draws from the plan. The schedule is drawn before the run
 * starts, so that single faults can be omitted when a failure is shrunk. */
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
/* In place of a machine index: the machine that leads the first shard when the fault
 * begins. */
enum { MACHINE_LEADER = 100 };

/* The kinds of faults. `a`, `b`, `n` and `lasts_ns` are fields of struct fault. Unless
 * stated otherwise, a fault affects machine `a` and ends after `lasts_ns`. */
enum fault_kind {
    /* Kills the process. If n is 1, the fault is skipped until the previous such kill is
     * over. */
    FAULT_KILL = 1,
    FAULT_POWER, /* Cuts the machine's power. */
    FAULT_POWER_ALL,
    /* Holds back traffic from the machines in mask `a` to those in mask `b`. */
    FAULT_CUT,
    FAULT_CUT_BOTH,    /* Like FAULT_CUT, in both directions. */
    FAULT_CUT_CLIENTS, /* Partitions the machine from all clients. */
    /* Partitions a leader from its followers only, and slows the leader's clock. */
    FAULT_DEPOSE,
    FAULT_BREAK,      /* Breaks every connection of the machine. */
    FAULT_SLOW_LINKS, /* Makes the machine's links n times slower. */
    FAULT_FRAMES,     /* Drops, duplicates and reorders Raft frames between servers. */
    FAULT_DISK_SLOW,  /* Makes the disk n times slower. */
    FAULT_DISK_STALL,
    FAULT_DISK_FULL,
    FAULT_ERRNO,      /* Makes one kind of disk write fail with an errno. See errnos.h. */
    FAULT_SYNC_ERROR, /* Makes the machine's next WAL sync fail. */
    FAULT_FLIP,       /* Flips n bits in the WAL and kills the process. */
    FAULT_FLIP_LIVE,  /* Flips n bits in the WAL while the process keeps running. */
    FAULT_CLOCK_RATE, /* Makes the monotonic clock drift by n parts per million. */
    FAULT_WALL_JUMP,  /* Moves the wall clock by n milliseconds. */
    /* Pauses the process. If n is 1 in the plan, the fault always hits the leader. */
    FAULT_PAUSE,
    FAULT_STOP,     /* Stops the server cleanly. The supervisor restarts the process. */
    FAULT_FAILOVER, /* Transfers leadership to the machine. */
    /* Like FAULT_FAILOVER, but the old leader stops receiving from peers when the
     * transfer begins. */
    FAULT_DEAF_AT_FAILOVER,
    FAULT_REPLICAS, /* Sets REPLICAS of the keyspaces to n. */
    FAULT_ALTER,    /* Changes the plan's keyspace to the plan's policies[n]. */
    FAULT_START,    /* Starts the machine for the first time. */
    /* Kills the next leader just after the election or, if n is 1, at the leader's first
     * commit. */
    FAULT_KILL_NEW_LEADER,
    /* Kills the coordinator of the next cross-shard transaction at a random step or, if n
     * is not 0, when a shard has prepared its part. */
    FAULT_KILL_ASKED,
    /* Pauses the coordinator of the next cross-shard transaction at a random step. If n
     * is not 0, the pause begins at the first prepare of a retry that goes shard by
     * shard, and leadership is transferred twice during the pause. */
    FAULT_PAUSE_ASKED,
    /* Kills the next server that installs a snapshot, just after the installation. */
    FAULT_KILL_INSTALLED,
    /* Kills the next server that has written part of a checkpoint. If n is 1, cuts the
     * power instead. */
    FAULT_KILL_HALVED,
    FAULT_SHORTEN, /* Kills the process and truncates a WAL file. */
    FAULT_SPOIL,   /* Makes n sectors of the WAL unreadable and restarts the process. */
    FAULT_SPOIL_LIVE,   /* Like FAULT_SPOIL, but the process keeps running. */
    FAULT_ENGINE_ERROR, /* Makes the next commit of the storage engine fail. */
    FAULT_WRONG_SECRET, /* Restarts the server with the wrong cluster secret. */
    FAULT_CUT_AT_JOINT, /* Like FAULT_CUT_BOTH, when the next joint consensus begins. */
    /* Sends SERVER command n (enum server_meta_command) for machine `a`. `b` is the
     * replacement. */
    FAULT_SERVER,
    /* Upgrades the server. If n is 1, the server is downgraded when the fault ends. */
    FAULT_UPGRADE,
    FAULT_AWAY, /* Turns the machine off for so long that the server may be replaced. */
    /* Loses all machines but one. n of them return with their old disks. See
     * disaster.h. */
    FAULT_DISASTER,
    /* Causes outage n (enum force_trouble), and sends FAILOVER FORCE during the
     * outage. */
    FAULT_FORCE,
    FAULT_LOST, /* Loses the machine's disk. See lost_disk.h. */
    /* Saves an image of the last machine's disk and restores the image later. See
     * restored_disk.h. */
    FAULT_COPY,
    /* Partitions the server from all others and sends SERVER REMOVE. */
    FAULT_OUTCAST,
    FAULT_KIND_END,
};

/* The SERVER commands that the operator sends. RENEW is SERVER REPLACE for a server that
 * returns under the same name. */
enum server_meta_command {
    META_COMMAND_DRAIN = 1,
    META_COMMAND_ACTIVATE,
    META_COMMAND_REMOVE,
    META_COMMAND_REPLACE,
    META_COMMAND_RENEW
};

/* The outage that makes the operator send FAILOVER FORCE for the plan's keyspace. The
 * outage hits the leader and, for the _TWO kinds, one more replica. */
enum force_trouble {
    TROUBLE_NONE = 0, /* No outage. */
    TROUBLE_KILLED,
    /* The leader is partitioned from all other machines, but not from clients. */
    TROUBLE_CUT,
    /* The leader is partitioned only from the keyspace's other replicas. */
    TROUBLE_PEERS,
    TROUBLE_KILLED_TWO,
    /* Two replicas are partitioned from the rest, but still reach each other. */
    TROUBLE_CUT_TWO,
    /* Like TROUBLE_CUT. When the new epoch's leader is elected, a replica that has not
     * yet received that leader's messages moves to the old leader's side. */
    TROUBLE_RETURNS,
    /* The leader is healthy until another replica is fenced. Before learning of that, the
     * leader is partitioned from all machines and all connections to the leader are
     * broken. */
    TROUBLE_LATE,
};

struct fault {
    enum fault_kind kind;
    uint64_t at_ns; /* Start time, relative to the start of the fault phase. */
    uint64_t lasts_ns;
    uint32_t a, b;
    int64_t n;
};

struct plan_fault {
    enum fault_kind kind;
    uint32_t few, many; /* Minimum and maximum number of these faults in one run. */
    uint32_t short_ms, long_ms;
    int64_t low, high; /* Range from which the fault's parameter n is drawn. */
};

enum plan_trait {
    /* Disk corruption hits only one machine, so a majority stays intact. */
    PLAN_ONE_VICTIM = 1 << 0,
    PLAN_SNAPSHOTS = 1 << 1, /* Logs are so short that followers need snapshots. */
    PLAN_LARGE = 1 << 2,     /* Values are up to a few MB long. */
    PLAN_TRANSACTIONS = 1 << 3,
    PLAN_DEADLINES = 1 << 4,
    /* Adds a keyspace with READ lease. Clock drift stays within the lease's limit. */
    PLAN_LEASE = 1 << 5,
    /* The cluster starts as one server, and FAULT_START adds the others. */
    PLAN_START_ALONE = 1 << 6,
    PLAN_WILD_CLOCKS = 1 << 7, /* Wall clocks start up to an hour off. */
    PLAN_MIDDLING = 1 << 8, /* Values are about half the size of a Raft append message. */
    /* Power cuts hit only one machine, so a majority keeps all unsynced writes. */
    PLAN_POWER_VICTIM = 1 << 9,
    /* Acknowledged writes may be lost with the primary, provided that they are in
     * rollback/. */
    PLAN_LOSSY = 1 << 10,
    PLAN_SINGLE_ENTRIES = 1 << 11, /* Each log entry is sent in a separate message. */
    PLAN_SECRET = 1 << 12, /* Servers authenticate each other with a shared secret. */
    /* The operator creates and drops keyspaces that hold one key each. */
    PLAN_KEYSPACES = 1 << 13,
    /* Adds clients that retry requests and resume sessions elsewhere. See sessions.h. */
    PLAN_SESSIONS = 1 << 14,
    /* Adds clients that WATCH a key for a long time. See sessions.h. */
    PLAN_WATCHERS = 1 << 15,
    /* The seed chooses which of the plan's policies the keyspace starts with. */
    PLAN_ANY_POLICY = 1 << 16,
    /* Logs are so long that the entries that a new epoch discards are still in them. */
    PLAN_LONG_LOGS = 1 << 17,
    /* A server that is down for a few seconds is replaced automatically. */
    PLAN_REPLACES = 1 << 18,
    /* The cluster starts with three machines and loses two. See disaster.h. */
    PLAN_RECOVERS = 1 << 19,
    PLAN_PIPELINES = 1 << 20, /* Clients pipeline several commands for the same key. */
    /* One server is down from around the creation of the keyspaces until every shard has
     * a leader. */
    PLAN_BEGIN_SHORT = 1 << 21,
    /* Adds a backup client. See shard_backup.h and cluster_backup.h. */
    PLAN_BACKUPS = 1 << 22,
    /* Checkpoints are frequent, and each is written in several parts. */
    PLAN_HALVES = 1 << 23,
    /* Adds a client at each server that times the replies. See outage_probe.h. */
    PLAN_OUTAGE_PROBES = 1 << 28,
    /* The last machine is a spare that starts lost disks again. See lost_disk.h. */
    PLAN_FOUND = 1 << 24,
    PLAN_WRONG_CLOCK = 1 << 25, /* One wall clock is wrong by hours. See expiry.h. */
    /* The plan's keyspace is MODE multi. See multi_master.h and sites.h. */
    PLAN_SITES = 1 << 26,
    PLAN_LOCKS = 1 << 27, /* Adds clients that compete for a lock. See locks.h. */
    /* Transactions span several shards. See cross_shard.h. */
    PLAN_CROSS_SHARD = 1 << 29,
    /* Cross-shard transactions also write to a keyspace that is created and dropped. */
    PLAN_STRAYS = 1 << 30,
};

struct workload;

struct plan {
    const char *name, *about;
    uint32_t machines;
    uint32_t shards;
    uint32_t faults_ms;
    uint32_t traits;
    bool queue_clients; /* Adds clients that block for jobs. See job_queues.h. */
    /* Adds clients with a cache and keyspace events. See client_caching.h. */
    bool caching_clients;
    bool pubsub_clients; /* Adds publishers and subscribers. See pubsub.h. */
    /* Range of the network delay. If both are equal, the delay never varies. */
    uint32_t net_us_low, net_us_high;
    uint32_t sync_us_low, sync_us_high;
    /* Adds clients that write collections at every MODE multi replica. See
     * multi_collections.h. */
    bool crdt_clients;
    /* The crdt_clients also send PFADD, SETBIT and ZADD GT, and set more TTLs. */
    bool merges;
    /* Feature level of the servers before FAULT_UPGRADE. 0 means META_FEATURE. */
    uint32_t first_feature;
    struct plan_fault faults[PLAN_FAULTS_MAX];
    /* Marks that at least one seed of this plan must reach. */
    enum mark marks[PLAN_MARKS_MAX];
    uint32_t n_marks;
    /* Options for the plan's keyspace, which is named "own". If any are given, clients
     * use "own" instead of the default keyspace. The keyspace is created with the first
     * policy, unless PLAN_ANY_POLICY is set. */
    const char *policies[PLAN_POLICIES_MAX];
    /* MAXLAG of the plan's keyspace. 0 means that reads must not be stale. */
    uint32_t maxlag_ms;
    /* The run fails if a client waits longer for a reply. 0 means no limit. */
    uint32_t reply_ms;
    /* Size of WAL segments, whose files are then reused as early as possible. If 0, the
     * seed chooses the size. */
    uint32_t segment_bytes;
    /* Adds collection clients, which are the only users of the keyspace "own". See
     * collections.h. */
    bool collection_clients;
    bool long_strings; /* The collection clients change parts of long strings instead. */
    /* The collection clients check the field order of small hashes instead. */
    bool small_hashes;
    const struct workload *workload; /* An additional workload (workload.h), or NULL. */
};

extern const struct plan plans[];
extern const uint32_t n_plans;
/* Returns the plan with this name, or NULL. */
const struct plan *plan_named(const char *name);
/* Returns true if a special workload has the keyspace "own" to itself. */
bool plan_reserves_keyspace(const struct plan *plan);

struct schedule {
    struct fault faults[SCHEDULE_MAX]; /* Sorted by start time. */
    bool left_out[SCHEDULE_MAX];
    uint32_t n;
};

/* Each part of the simulator has a separate random number stream, so that omitting a
 * fault does not shift the random numbers of the other parts. */
enum prng_concern {
    PRNG_SCHEDULE = 1,
    PRNG_LIMITS,
    PRNG_NET,
    PRNG_DISK,
    PRNG_SERVERS,
    PRNG_FAULTS,
    PRNG_CLIENTS, /* Each client adds a different offset to this value. */
};
/* Returns the random number stream of a seed for one part of the simulator. */
struct prng prng_for(uint64_t seed, uint64_t concern);

/* Returns the only machine that faults hit under PLAN_ONE_VICTIM, PLAN_POWER_VICTIM and
 * PLAN_WRONG_CLOCK. */
uint32_t plan_victim(const struct plan *plan, uint64_t seed);
/* Fills `schedule` with the faults that the seed draws from the plan. */
void schedule_draw(struct schedule *schedule, const struct plan *plan, uint64_t seed);
/* Appends a line that describes the fault with index `number`. */
void fault_describe(struct buf *out, uint32_t number, const struct fault *f);
