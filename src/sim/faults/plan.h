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
    PLAN_MACHINES_MAX = 32,
    PLAN_SCALE_MACHINES_MAX = 512, /* The limit for scale plans (scale/scale.h). */
    PLAN_LINKS_MAX = 3,
    PLAN_FAULTS_MAX = 16,
    SCHEDULE_FAULTS_MAX = 160,
    PLAN_MARKS_MAX = 10,
    PLAN_POLICIES_MAX = 6,
    PLAN_EXTRA_WORKLOADS_MAX = 3,
};
/* A special machine index in struct fault. The fault then hits the machine that leads the shard
 * under test (world_group_under_test()) when the fault begins. */
enum { TARGET_LEADER = 100 };

/* The kinds of faults. `a`, `b`, `param` and `duration_ns` are fields of struct fault. Unless
 * stated otherwise, a fault affects machine `a` and ends after `duration_ns`. */
enum fault_kind {
    /* Kills the server process. If `param` is 1, the fault is skipped while the server from an
     * earlier such kill is still down or reconnecting. */
    FAULT_KILL = 1,
    FAULT_POWER_LOSS, /* Cuts the machine's power. */
    FAULT_POWER_LOSS_ALL,
    /* Holds back traffic from the machines in bit mask `a` to the machines in bit mask `b`. */
    FAULT_PARTITION_ONEWAY,
    /* Holds back traffic in both directions between the machines in bit masks `a` and
     * `b`. A `param` other than 0 isolates the machine of plan_victim_machine(). */
    FAULT_PARTITION,
    FAULT_PARTITION_CLIENTS, /* Partitions the machine from all clients. */
    /* Partitions a leader from its followers only, and slows the leader's clock. */
    FAULT_STALE_LEADER,
    FAULT_DISCONNECT,    /* Breaks every connection of the machine. */
    FAULT_SLOW_LINKS,    /* Makes the machine's links `param` times slower. */
    FAULT_LOSSY_NETWORK, /* Drops, duplicates and reorders Raft frames between servers. */
    FAULT_DISK_SLOW,     /* Makes the disk `param` times slower. */
    FAULT_DISK_STALL,
    FAULT_DISK_FULL,
    FAULT_ERRNO,            /* Makes one kind of disk write fail with an errno. See errnos.h. */
    FAULT_SYNC_ERROR,       /* Makes the machine's next WAL sync fail. */
    FAULT_WAL_BITFLIP,      /* Flips `param` bits in the WAL and kills the process. */
    FAULT_WAL_BITFLIP_LIVE, /* Flips `param` bits in the WAL while the process keeps running. */
    FAULT_CLOCK_DRIFT,      /* Makes the monotonic clock drift by `param` parts per million. */
    FAULT_CLOCK_JUMP,       /* Moves the wall clock by `param` milliseconds. */
    /* Pauses the server process. If the plan sets `param` to 1, the fault always hits the
     * leader. */
    FAULT_PAUSE,
    FAULT_STOP,     /* Stops the server cleanly. The supervisor restarts the process. */
    FAULT_FAILOVER, /* Transfers leadership to the machine. */
    /* Transfers leadership to the machine, and cuts all links from other servers to the
     * old leader as soon as the transfer begins. */
    FAULT_PARTITION_AT_FAILOVER,
    /* Sets the replica count (option REPLICAS) of the keyspaces to `param`. */
    FAULT_SET_REPLICAS,
    /* Sends KEYSPACE ALTER, to give the keyspace under test the options in plan.policies[param]. */
    FAULT_ALTER_KEYSPACE,
    FAULT_FIRST_START, /* Starts the machine for the first time. */
    /* Kills the next leader just after the election or, if `param` is 1, at the leader's first
     * commit. */
    FAULT_KILL_NEW_LEADER,
    /* Kills the coordinator of the next cross-shard transaction at a random step or, if `param` is
     * not 0, when a shard has prepared its part. */
    FAULT_KILL_COORDINATOR,
    /* Pauses the coordinator of the next cross-shard transaction at a random step of two-phase
     * commit. If `param` is not 0, the fault instead waits for the retry of an aborted transaction,
     * which prepares one shard at a time. The pause then begins after the first shard has prepared,
     * and leadership is transferred twice during the pause. */
    FAULT_PAUSE_COORDINATOR,
    /* Kills the next server that installs a snapshot, just after the installation. */
    FAULT_KILL_AFTER_SNAPSHOT,
    /* Kills the next server that has written part of a checkpoint. If `param` is 1, cuts the power
     * instead. */
    FAULT_KILL_IN_CHECKPOINT,
    FAULT_WAL_TRUNCATE, /* Kills the process and truncates a WAL file. */
    FAULT_WAL_ZEROED,   /* Kills the process and zeroes the end of the WAL. */
    FAULT_BAD_SECTORS,  /* Makes `param` sectors of the WAL unreadable and restarts the process. */
    /* Makes `param` sectors of the WAL unreadable while the server process keeps running. */
    FAULT_BAD_SECTORS_LIVE,
    FAULT_ENGINE_ERROR, /* Makes the next commit of the storage engine fail. */
    FAULT_WRONG_SECRET, /* Restarts the server with the wrong cluster secret. */
    /* Partitions the machines in bit mask `a` from those in `b`, as soon as the next Raft
     * membership change enters joint consensus. */
    FAULT_PARTITION_AT_JOINT,
    /* Sends a SERVER subcommand, such as DRAIN or REMOVE, for the server on machine `a`. `param` is
     * an enum member_command. For SERVER REPLACE, `b` is the machine that replaces `a`. */
    FAULT_MEMBERSHIP,
    /* Upgrades the server. If `param` is 1, the server is downgraded when the fault ends. */
    FAULT_UPGRADE,
    FAULT_LONG_OUTAGE, /* Turns the machine off for so long that the server may be replaced. */
    /* Destroys all machines but one, and then runs `sennit recover` on the survivor. `param` is the
     * number of destroyed machines that later return with their old disks. See disaster.h. */
    FAULT_DISASTER,
    /* Kills or partitions the leader, and sends FAILOVER FORCE during that outage. `param` is an
     * enum leader_outage. */
    FAULT_FORCE_FAILOVER,
    FAULT_LOST_DISK, /* Loses the machine's disk. See lost_disk.h. */
    /* Saves an image of the last machine's disk and restores the image later. See
     * restored_disk.h. */
    FAULT_RESTORED_DISK,
    /* Partitions the server from all others and sends SERVER REMOVE. */
    FAULT_ISOLATE_AND_REMOVE,
    /* Runs servers with empty disks. `param` is an enum empty_disk_variant. */
    FAULT_EMPTY_DISK,
    FAULT_REGION,         /* Affects all machines in the machine's region. See region_outage.h. */
    FAULT_CORRUPT_RECORD, /* Changes a byte in `param` stored records. See flipped_byte.h. */
    FAULT_CORRUPT_FILE,   /* Makes a range of records unreadable. See corrupt_file.h. */
    FAULT_LOST_STORE,     /* Destroys the storage engine, but not the log. */
    /* Waits until a resharding reaches the step `b` (enum reshard_step), and then performs the
     * action `param` (enum reshard_action). See reshard_faults.h. */
    FAULT_RESHARD,
    /* Drains a server whose checkpoints stall, restarts it `param` ms later, and then isolates it.
     * The server may restart with metadata from before the drain. */
    FAULT_DRAIN_AND_RESTART,
    /* Drains a server whose storage jobs stall, so that it cannot delete its replicas. `param` ms
     * later, activates that server and drains the next one, so that the replicas move back. Then
     * restarts and isolates the first server. */
    FAULT_DRAIN_AND_RETURN,
    FAULT_LOST_ENTRY, /* Corrupts a log entry of the leader, and kills it; see lost_entry.h. */
    FAULT_KIND_END,
};

/* The steps of a resharding that can trigger a FAULT_RESHARD. */
enum reshard_step {
    STEP_BEGIN = 0,      /* The meta shard has committed a new attempt. */
    STEP_COPY,           /* A destination has received its first batch. */
    STEP_CAUGHT_UP,      /* The meta shard has committed a new sealing round. */
    STEP_SEALED,         /* A source has logged its seal. */
    STEP_END_LOGGED,     /* A destination has logged a source's END marker. */
    STEP_CUTOVER_LOGGED, /* The meta leader has logged the cutover. */
    STEP_CUTOVER,        /* The cutover is committed. */
    STEP_CLEANUP,        /* The old copies are being deleted. */
    STEP_COUNT,
};

/* The actions of FAULT_RESHARD. Most of them hit the leader of a source, of a destination
 * or of the meta shard. */
enum reshard_action {
    ACTION_KILL = 1,
    ACTION_POWER_LOSS,
    ACTION_POWER_LOSS_ALL,
    ACTION_DISCONNECT,
    ACTION_CUT_LINK, /* Holds back the victim's traffic to one other machine. */
    ACTION_ISOLATE,
    /* Isolates every machine except two with replicas of a source. In a cluster of five,
     * the source then has its majority, but the meta shard does not. */
    ACTION_NO_META_MAJORITY,
    ACTION_PAUSE,
    ACTION_DISK_STALL,
    ACTION_FAILOVER,
    /* Holds back the traffic from a destination's leader to a source's leader, which then
     * resends batches. */
    ACTION_CUT_REPLIES,
    /* Holds back the traffic from a source's followers to their leader, which then cannot
     * commit. */
    ACTION_CUT_FOLLOWERS,
    ACTION_DISK_FULL,
    ACTION_FORCE_FAILOVER,
    ACTION_DISASTER,
    ACTION_CANCEL,
    ACTION_FLUSH,
    /* SERVER REMOVE and SERVER REPLACE of a running server, and the removal of an isolated one. */
    ACTION_REMOVE,
    ACTION_REPLACE,
    ACTION_ISOLATE_AND_REMOVE,
    ACTION_COUNT,
};

/* The variants of FAULT_REGION. With _FORCE, the operator forces a failover to another
 * region during the outage. */
enum region_outage {
    REGION_FAILOVER = 1, /* No outage, but a planned failover to the region. */
    REGION_LOST,         /* The region's machines lose power. */
    REGION_PARTITION,    /* The region is partitioned from the other regions. */
    REGION_LOST_FORCE,
    REGION_PARTITION_FORCE,
};

/* The variants of FAULT_EMPTY_DISK. See bootstrap.h. */
enum empty_disk_variant {
    /* The machine loses its disk, unless the cluster already serves clients. */
    EMPTY_BEFORE_FORMING = 1,
    /* All other machines run with empty disks, and get their disks back afterwards. */
    EMPTY_MAJORITY,
    /* The spare machine (PLAN_SPARE_MACHINE) runs an empty server with the same name as the
     * machine's server. */
    EMPTY_DUPLICATE_NAME,
};

/* How the cluster is created. */
enum plan_start {
    START_WITH_FOUNDER = 0, /* One server starts without --join, and the others join it. */
    START_INIT,             /* All servers have the same --join list and wait for SERVER INIT. */
    /* Like START_INIT, but the faults and the clients start before the cluster exists.
     * FAULT_FIRST_START starts all machines but the first. */
    START_INIT_DURING_FAULTS,
};

/* The SERVER commands that the operator sends. MEMBER_REJOIN is SERVER REPLACE for a server that
 * returns under the same name. */
enum member_command {
    MEMBER_DRAIN = 1,
    MEMBER_ACTIVATE,
    MEMBER_REMOVE,
    MEMBER_REPLACE,
    MEMBER_REJOIN
};

/* The outage that makes the operator send FAILOVER FORCE for the plan's keyspace. The
 * outage hits the leader and, for the _TWO kinds, one more replica. */
enum leader_outage {
    OUTAGE_NONE = 0,
    OUTAGE_KILL,
    /* The leader is partitioned from all other machines, but not from clients. */
    OUTAGE_ISOLATE,
    /* The leader is partitioned only from the keyspace's other replicas. */
    OUTAGE_CUT_FOLLOWERS,
    OUTAGE_KILL_TWO,
    /* Two replicas are partitioned from the rest, but still reach each other. */
    OUTAGE_ISOLATE_TWO,
    /* The leader is partitioned from all other machines, as in OUTAGE_ISOLATE. When FAILOVER
     * FORCE has elected a new leader, one replica moves to the old leader's side of the
     * partition before receiving the new leader's messages. */
    OUTAGE_SWITCH_SIDES,
    /* There is no outage until FAILOVER FORCE makes another replica learn of the new
     * epoch (range of terms). At that moment, before the old leader learns of the epoch,
     * the old leader is partitioned from all machines and its connections are broken. */
    OUTAGE_AT_NEW_EPOCH,
};

struct fault {
    enum fault_kind kind;
    uint64_t start_ns; /* Relative to the start of the fault phase. */
    uint64_t duration_ns;
    uint32_t a, b;
    int64_t param;
};

/* One kind of fault in a plan. The plan tables list these fields in order, without names. */
struct plan_fault {
    enum fault_kind kind;
    uint32_t count_min, count_max; /* The number of these faults in one run. */
    uint32_t duration_min_ms, duration_max_ms;
    int64_t param_min, param_max;
};

enum plan_trait {
    /* Disk corruption hits only one machine, so a majority stays intact. */
    PLAN_CORRUPT_ONE = 1 << 0,
    PLAN_SHORT_LOGS = 1 << 1,   /* Logs are so short that followers need snapshots. */
    PLAN_LARGE_VALUES = 1 << 2, /* Values are up to a few MB long. */
    PLAN_TRANSACTIONS = 1 << 3,
    PLAN_TTLS = 1 << 4,
    /* Adds a keyspace with READ lease. Clock drift stays within the lease's limit. */
    PLAN_LEASE = 1 << 5,
    /* The cluster starts as one server, and FAULT_FIRST_START adds the others. */
    PLAN_START_ALONE = 1 << 6,
    PLAN_CLOCK_SKEW = 1 << 7, /* Wall clocks start up to an hour off. */
    /* Clients write values of about half the maximum size of a Raft append message. */
    PLAN_MEDIUM_VALUES = 1 << 8,
    /* Power cuts hit only one machine, so a majority keeps all unsynced writes. */
    PLAN_POWER_LOSS_ONE = 1 << 9,
    /* A failover may lose acknowledged writes. The servers must then save each lost write
     * in their rollback/ directory. */
    PLAN_LOSSY = 1 << 10,
    PLAN_SINGLE_ENTRIES = 1 << 11, /* Each log entry is sent in a separate message. */
    PLAN_SECRET = 1 << 12,         /* Servers authenticate each other with a shared secret. */
    /* The operator creates and drops keyspaces that hold one key each. */
    PLAN_KEYSPACES = 1 << 13,
    /* Adds clients that retry requests and resume sessions elsewhere. See sessions.h. */
    PLAN_SESSIONS = 1 << 14,
    /* Adds clients that WATCH a key for a long time. See sessions.h. */
    PLAN_WATCHERS = 1 << 15,
    /* The seed chooses the initial options of the keyspace under test from plan.policies.
     * Without this flag, the first element is used. */
    PLAN_ANY_POLICY = 1 << 16,
    /* Servers keep 64 MiB of WAL before compacting. When a forced failover discards log
     * entries, those entries have therefore not been compacted yet. */
    PLAN_LONG_LOGS = 1 << 17,
    /* The cluster automatically replaces a server that has been down for a few
     * seconds. */
    PLAN_AUTO_REPLACE = 1 << 18,
    /* Tests `sennit recover`. The cluster starts with three machines and loses two
     * permanently. See disaster.h. */
    PLAN_DISASTER = 1 << 19,
    PLAN_PIPELINES = 1 << 20, /* Clients pipeline several commands for the same key. */
    /* During setup, one server is down from about the time when the keyspaces are created
     * until every shard has a leader. */
    PLAN_DOWN_IN_SETUP = 1 << 21,
    /* Adds a backup client. See shard_backup.h and cluster_backup.h. */
    PLAN_BACKUPS = 1 << 22,
    /* Checkpoints are frequent, and each is written in several parts. */
    PLAN_CHECKPOINTS = 1 << 23,
    /* Adds a client at each server that times the replies. See outage_probe.h. */
    PLAN_OUTAGE_PROBES = 1 << 28,
    /* The last machine is a spare. After another machine's disk is lost, the spare starts
     * a server from that old disk. See lost_disk.h. */
    PLAN_SPARE_MACHINE = 1 << 24,
    PLAN_WRONG_CLOCK = 1 << 25, /* One wall clock is wrong by hours. See expiry.h. */
    /* The plan's keyspace is MODE multi. See multi_master.h and sites.h. */
    PLAN_MULTI = 1 << 26,
    PLAN_LOCKS = 1 << 27, /* Adds clients that use locks. See locks.h. */
    /* Transactions span several shards. See cross_shard.h. */
    PLAN_CROSS_SHARD = 1 << 29,
    /* Cross-shard transactions also write to a keyspace that is created and dropped. */
    PLAN_DROPPED_KEYSPACE = 1 << 30,
};

struct workload;

/* The link between two regions. See world/distance.h. */
struct plan_link {
    uint32_t rtt_ms;
    uint32_t mbit;       /* The rate in each direction, or 0 if unlimited. */
    const char *between; /* In plan.links, the letters of the two regions, such as "ac". */
};

enum { PLAN_RESHARD_KEYSPACES_MAX = 5 };

/* The reshardings of a plan. See workloads/admin/reshard_operator.h. */
struct plan_reshard {
    /* The keyspaces among which the operator chooses at random. Empty if the plan does not
     * reshard. The keyspaces "modes" and "cache" also change their mode. */
    const char *keyspaces[PLAN_RESHARD_KEYSPACES_MAX];
    /* The options of KEYSPACE CREATE ... ADOPT, or NULL for MODE raft. */
    const char *adopt_options;
    bool has_large_writes;    /* Some writes are so large that later messages overtake them. */
    bool forbids_rollbacks;   /* Enables rule SL4 of checkers/seal_check.h. */
    const char *default_mode; /* If not NULL, the operator first gives `default` this mode. */
    uint32_t step_mask; /* The steps at which FAULT_RESHARD may trigger, or 0 for all steps. */
    /* The servers' transfer-rate, or 0 for a random one. A low rate prolongs the copy. */
    uint32_t transfer_bytes_per_s;
    /* The operator may flush the keyspace `default`, because no checker depends on its data. */
    bool may_flush_default;
    /* The operator also changes MODE, and continues until it has made all twelve changes. */
    bool changes_mode;
};

struct drill;
struct world;

struct plan {
    const char *name, *about;
    uint32_t machines;
    uint32_t shards;
    uint32_t faults_ms;
    uint32_t traits;
    enum plan_start start;
    bool queue_clients; /* Adds clients that block for jobs. See job_queues.h. */
    /* Adds clients with a cache and keyspace events. See client_caching.h. */
    bool caching_clients;
    bool pubsub_clients; /* Adds publishers and subscribers. See pubsub.h. */
    /* Range of the network delay. If both are equal, the delay never varies. */
    uint32_t net_min_us, net_max_us;
    uint32_t sync_min_us, sync_max_us;
    /* One letter for each machine's region: a is "eu", b is "us", c is "ap" and d is "sa". If NULL,
     * a multi-region run (world/distance.h) chooses the regions at random. */
    const char *regions;
    /* `link` is the default link between two regions, and `links` overrides it for some pairs of
     * regions. If link.rtt_ms is 0, the seed decides whether the run has several regions. */
    struct plan_link link, links[PLAN_LINKS_MAX];
    /* Adds clients that write collections at every MODE multi replica. See
     * multi_collections.h. */
    bool crdt_clients;
    /* The clients that write MODE multi collections (`crdt_clients`) also send PFADD,
     * SETBIT and ZADD GT, whose concurrent results are merged. These clients also set
     * TTLs more often. */
    bool crdt_merges;
    /* The feature level of the servers before FAULT_UPGRADE. 0 selects the default of
     * world_initial_feature_level(). */
    uint32_t initial_level;
    struct plan_fault faults[PLAN_FAULTS_MAX];
    /* The coverage counters (marks, see report.h) that must be above 0 for at least one
     * seed of this plan. */
    enum mark marks[PLAN_MARKS_MAX];
    uint32_t n_marks;
    /* Options for the plan's keyspace, which is named "own". If any are given, clients
     * use "own" instead of the default keyspace. The keyspace is created with the first
     * policy, unless PLAN_ANY_POLICY is set. */
    const char *policies[PLAN_POLICIES_MAX];
    /* MAXLAG of the plan's keyspace. 0 means that reads must not be stale. */
    uint32_t maxlag_ms;
    /* The run fails if a client waits longer for a reply. 0 means no limit. */
    uint32_t reply_max_ms;
    /* Size of WAL segments, whose files are then reused as early as possible. If 0, the
     * seed chooses the size. */
    uint32_t segment_bytes;
    /* The plan measures speed, so the servers do not get the tiny random limits that would delay
     * requests. */
    bool measures_speed;
    /* The size of each shard's log in memory. If 0, the seed chooses the size. */
    uint32_t log_cache_bytes;
    /* The length of the log at which a checkpoint starts. If 0, the seed chooses a tiny
     * length, at which the write throttle delays a few hundred KB of writes (T8 in
     * route/request/throttle.h). A plan that limits the latency of more data must set this. */
    uint32_t log_bytes_checkpoint;
    uint32_t memory_bytes;  /* The memory limit of each server, or 0 for none. */
    uint32_t evict_percent; /* maxmemory-data-percent, or 0 for the default. */
    /* The work per event loop iteration for MODE multi replication (shard/replica/replica_budget.h), or
     * 0 for the default. */
    uint32_t multi_work_max;
    uint32_t apply_work_max; /* The same for applying entries (shard/apply.c). */
    /* Adds collection clients, which are the only users of the keyspace "own". See
     * collections.h. */
    bool collection_clients;
    /* The clients of collections.h change parts of long strings instead of writing
     * collections. */
    bool long_strings;
    /* The clients of collections.h use only small hashes, and check the order of the
     * fields. */
    bool small_hashes;
    bool long_names; /* The collection clients use some fields and members of more than 64 KB. */
    /* The clients of collections.h never flush the keyspace, which has other users. */
    bool shares_keyspace;
    /* The time that a server takes to produce or apply one effect (sim/world/work.h). If
     * 0, work takes no time. */
    uint32_t work_us;
    /* Suspended requests (shard/steps.h) are cancelled at random, and their steps have random sizes. */
    bool cancels_requests;
    /* Some commands of the workload in heavy_commands.c take longer than busy-timeout. */
    bool endless_commands;
    /* Odd seeds set hang-timeout to 0, because hang detection hides the slower timeouts. */
    bool varies_hang_timeout;
    /* All servers run the newest version, and FAULT_UPGRADE changes max-feature-level. */
    bool limits_feature_level;
    bool corrects_clocks; /* The quiet period corrects the wall clocks, as with PLAN_MULTI. */
    bool contended_reads; /* One client of the workload in cross_shard_contention.c only reads. */
    uint32_t client_memory_bytes; /* maxmemory-clients, or 0 for the default. */
    struct plan_reshard reshard;
    bool feed_reader; /* All seeds have a reader of the change feed. */
    /* If not NULL, the prefixes that all those readers request. The array ends with NULL. */
    const char *const *feed_prefixes;
    /* Log entries have timestamps even in runs without a reader of the change feed. */
    bool timestamps_entries;
    /* The minimum number of keys in one part of a checkpoint. A part takes about 10 ms, so a
     * workload that keeps creating keys must raise this for checkpoints to keep up. */
    uint32_t part_keys_min;
    /* The reason why no seed has a reader of the change feed, or NULL. */
    const char *no_feed_reader;
    bool is_swarm; /* The seed chooses the other fields. See swarm.h. */
    bool is_long;  /* Only --long and --plan run the plan. */
    /* If `zones` is not 0, this is a scale plan (scale/scale.h). The machines are assigned to the
     * zones round-robin, and the cluster has `shards` shards in total. */
    struct plan_scale {
        uint32_t zones, shards;
    } scale;
    /* If not NULL, the run has a second cluster, and this function directs the run after the setup
     * (recovery/drill.h). */
    void (*drill)(struct drill *d);
    /* If not NULL, this function replaces the workloads and the faults (voter_loss.h). */
    void (*scenario)(struct world *w);
    const struct workload *workload; /* An additional workload (workload.h), or NULL. */
    /* Further workloads that run concurrently with `workload`. Unused elements are NULL. */
    const struct workload *extra_workloads[PLAN_EXTRA_WORKLOADS_MAX];
};

/* The plans of one file. Each table is listed in plan.c. */
struct plan_table {
    const struct plan *plans;
    uint32_t n;
};
#define PLAN_TABLE(plans) {plans, sizeof(plans) / sizeof *(plans)}

/* Returns the bit mask of all machines of the plan. */
static inline uint32_t plan_all_machines_mask(const struct plan *plan)
{
    return (uint32_t)((UINT64_C(1) << plan->machines) - 1);
}

/* Returns whether an operator reshards keyspaces during the plan's runs. */
static inline bool plan_has_resharding(const struct plan *plan)
{
    return plan->reshard.keyspaces[0] != NULL;
}

/* Returns whether the plan has no faults and a known load. Checks that forbid any error or delay
 * apply only to such plans. */
static inline bool plan_is_fault_free(const struct plan *plan)
{
    return plan->faults[0].kind == 0 && !plan->is_swarm;
}

/* Returns whether the plan measures a large cluster (scale/scale.h). */
static inline bool plan_is_scale(const struct plan *plan)
{
    return plan->scale.zones != 0;
}

/* Seeds in this range run the plan with a reader of the change feed. So do the seeds in the same
 * range offset by DISTANT_SEEDS_FIRST. Other seeds have no reader, because a reader changes the
 * course of a run. */
enum { FEED_SEEDS_FIRST = 500000, FEED_SEEDS_COUNT = 100000 };
/* Returns whether the run has a reader of the change feed. */
bool plan_has_feed_reader(const struct plan *plan, uint64_t seed);

uint32_t plan_count(void);
/* Returns the plan with this index, which must be below plan_count(). */
const struct plan *plan_at(uint32_t index);
/* Returns the plan with this name, or NULL. */
const struct plan *plan_find_by_name(const char *name);
/* Returns the plan's workload with this index, or NULL if the plan has no more. */
const struct workload *plan_workload_at(const struct plan *plan, uint32_t index);
/* Returns whether the keyspace under test ("own") is reserved for the collection clients
 * or for a workload, so that the basic clients (basic_clients.h) must not use that
 * keyspace. */
bool plan_reserves_keyspace(const struct plan *plan);

struct fault_schedule {
    struct fault faults[SCHEDULE_FAULTS_MAX]; /* Sorted by start time. */
    bool is_omitted[SCHEDULE_FAULTS_MAX];
    uint32_t n;
};

/* Each part of the simulator has a separate random number stream, so that omitting a
 * fault does not shift the random numbers of the other parts. */
enum prng_stream {
    PRNG_SCHEDULE = 1,
    PRNG_LIMITS,
    PRNG_NET,
    PRNG_DISK,
    PRNG_SERVERS,
    PRNG_FAULTS,
    /* The first of the clients' random number streams. Each client adds a different
     * offset to this value to get a separate stream. */
    PRNG_CLIENTS,
};
/* Returns the random number stream of a seed for one part of the simulator. */
struct prng prng_for_stream(uint64_t seed, uint64_t stream);

/* Returns the only machine that faults hit under PLAN_CORRUPT_ONE, PLAN_POWER_LOSS_ONE and
 * PLAN_WRONG_CLOCK. */
uint32_t plan_victim_machine(const struct plan *plan, uint64_t seed);
/* Fills `schedule` with random faults, as the plan and the seed determine. */
void fault_schedule_generate(struct fault_schedule *schedule, const struct plan *plan,
                             uint64_t seed);
/* Appends a line that describes the fault `f` to `out`. */
void fault_describe(struct buf *out, uint32_t fault_index, const struct fault *f);
