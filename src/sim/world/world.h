/* SPDX-License-Identifier: Apache-2.0 */
/* The simulated world: machines with clocks and disks, and the network between them. Each
 * machine runs the real server code (src/server), driven in the same way as by src/host.
 *
 * Timeline events, such as arriving bytes and completed disk operations, become inputs of
 * a process. An event loop iteration passes the inputs to the server_*() functions, calls
 * server_end_iteration(), and performs the actions that the server returns.
 *
 * A process can end between any two events, by a kill, a power cut or its own decision.
 * The machine's disk and storage engine remain, and the next process starts from them. */
#pragma once

#include "base/hmap.h"
#include "meta/meta.h"
#include "server/server.h"
#include "shard/types.h"
#include "sim/faults/errnos.h"
#include "sim/faults/plan.h"
#include "sim/report.h"
#include "sim/world/disk.h"
#include "sim/world/distance.h"
#include "sim/world/net.h"
#include "store/disk/kv_memory.h"

enum {
    WORLD_CLIENTS_MAX = 5,
    WORKLOAD_CLIENTS_MAX = 5,
    CLIENT_NODE = PLAN_SCALE_MACHINES_MAX,
    WORKLOAD_NODE = CLIENT_NODE + WORLD_CLIENTS_MAX + 1,
    BACKUP_NODE = WORKLOAD_NODE + WORKLOAD_CLIENTS_MAX,
    PROBE_NODE,
    EXPIRY_NODE,
    RESHARD_NODE,
    ATTACHED_NODE, /* All connections that sim_conn_init() has initialized. */
};
static_assert(ATTACHED_NODE + 1 == NET_NODES_MAX, "nodes");

struct bootstrap_run;
struct basic_clients;
struct session_clients;
struct shard_backup_client;
struct cluster_backup_client;
struct collection_clients;
struct workload_run;
struct outage_probes;
struct expiry_client;
struct queue_clients;
struct feed_readers;
struct lock_clients;
struct caching_clients;
struct pubsub_clients;
struct multi_clients;
struct cross_shard_workload;
struct crdt_clients;
struct sites;
struct reshard_check;
struct reshard_faults;
struct reshard_operator;
struct disk_image;
struct checks;
struct world;

/* Events that a fault can wait for before it begins. These events are so brief that a
 * fault at a random time would almost always miss them. */
enum fault_trigger {
    TRIGGER_LEADERSHIP_TRANSFER = 0, /* A leadership transfer begins. */
    TRIGGER_LEADER_ELECTED,
    TRIGGER_FIRST_COMMIT, /* A leader commits for the first time in its term. */
    TRIGGER_SNAPSHOT_INSTALLED,
    /* A server has written part of a checkpoint to the storage engine, and more parts
     * will follow. */
    TRIGGER_PARTIAL_CHECKPOINT,
    TRIGGER_JOINT_CONSENSUS, /* A Raft membership change enters joint consensus. */
    /* A replica learns that FAILOVER FORCE has begun a new epoch (range of terms), while
     * the old leader does not know that yet. */
    TRIGGER_NEW_EPOCH_SEEN,
    TRIGGER_TXN_SENT, /* A client sends a cross-shard transaction. */
    /* A shard has prepared its part of a cross-shard transaction (two-phase commit). */
    TRIGGER_TXN_PREPARED,
    /* The coordinator is retrying an aborted cross-shard transaction, and the first shard
     * has prepared its part. Such a retry prepares the shards one at a time. */
    TRIGGER_TXN_RETRY_PREPARED,
    TRIGGER_NEW_EPOCH_LEADER, /* The first leader after a FAILOVER FORCE is elected. */
    TRIGGER_END,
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
    INPUT_FETCH_DONE, /* `a` is the fetch's tag. */
};

/* A server queues at most three background WAL operations: one sync of the log, and one write and
 * one sync of a retirement note. That note marks a WAL segment whose file is about to be reused
 * (wal.h). */
enum { BACKGROUND_OPS_MAX = 4 };

struct process_input {
    enum input_kind kind;
    struct net_stream *stream;
    int side;
    /* For INPUT_WAL_DONE, `a` is the operation's id and `b` is the number of bytes read.
     * For INPUT_ROLLBACK_DONE, `a` is the Raft group's id. */
    uint64_t a, b;
    int error;
    /* If the simulator injected `error` and the server may exit because of it, a text that
     * the exit message must contain. Otherwise NULL. */
    const char *exit_text;
    struct kv_job *job;
    const char *close_reason;
};

/* Maximum number of Raft groups in a test plan that sets `work_us` (work.h). */
enum { WORK_GROUPS_MAX = 8 };

/* The parts of an event loop iteration. Simulated work time (work.h) may pass after each of the
 * first two parts. */
enum iteration_part { ITERATION_INPUTS = 0, ITERATION_END, ITERATION_ACTIONS };

/* One incarnation of a server: a process from start to exit. */
struct process {
    /* Unique across all machines, and never reused. */
    uint64_t id;
    struct server *server;
    struct mem mem;
    bool is_ready, is_stopping;
    bool is_listening; /* The client port is open, possibly before the server is ready. */
    /* The `exit_text` of the input during which the server decided to exit, or NULL. */
    const char *exit_text;
    bool engine_failed; /* The storage engine failed, so the process must exit. */
    /* The time at which a write failed with an error that requires the process to exit, or 0. */
    uint64_t fatal_error_ns;
    /* The last time at which the starting server waited for the subscriptions of the others. */
    uint64_t awaited_subscriptions_ns;
    bool is_wal_checked; /* recycled_wal_check() has run for this process. */
    struct process_input *inputs;
    uint32_t n_inputs, inputs_cap;
    bool is_iteration_scheduled;
    enum iteration_part next_part;
    struct server_actions actions; /* The actions that ITERATION_ACTIONS performs. */
    /* The next fields belong to work.c. The process was last busy between these times. */
    uint64_t busy_since_ns, busy_until_ns;
    uint64_t unreported_busy_ns; /* Busy time that has not yet been passed to server_was_busy(). */
    uint64_t charged_work_units;
    struct hmap busy_notices; /* Maps a connection id to its busy notice. */
    bool has_keepalive_timer;
    struct hmap keepalives;                /* Maps a connection id to its keepalive. */
    struct shard_work_budget checked_work; /* The work that checkers/stalls.c has checked. */
    uint64_t previous_emitted; /* The changes that were staged between the last two checks. */
    /* For each Raft group, the entry that the last iteration left partly applied and
     * without a frozen memtable, or 0. */
    struct log_index unfrozen_partial_entry[WORK_GROUPS_MAX];
    /* Identifies the newest wake-up timer. Older timers are ignored. */
    uint64_t wake_timer_id;
    uint64_t wake_ns;           /* When that timer fires, or 0 if it has fired or there is none. */
    uint64_t next_conn_id;      /* Id for the next accepted connection. These ids are odd. */
    struct hmap streams;        /* Maps connection ids to streams. */
    struct hmap paused_streams; /* The streams from which the server has paused reading. */
    struct wal_op *wal_ops;     /* Queued WAL operations. The first one is in progress. */
    uint32_t n_wal_ops, wal_ops_cap;
    /* A second queue of WAL operations, which run concurrently with `wal_ops`. */
    struct wal_op background_ops[BACKGROUND_OPS_MAX];
    uint32_t n_background_ops;
    /* Number of disk writes that had been made when the running background WAL operation
     * started. A background sync makes only those writes durable. */
    uint64_t background_sync_seq;
    struct kv_job **jobs;
    uint32_t n_jobs, jobs_cap;
    uint32_t known_secrets; /* One bit for each secret that the process has ever had. */
};

struct machine {
    struct world *world;
    uint32_t index;
    char name[16], client_address[24], peer_address[24];
    const char *region; /* The server's --region, or NULL. */
    char zone[16];      /* The server's --zone, or empty. */
    /* The number of socket writes, and the bytes sent, by all processes that ran on this
     * machine. */
    uint64_t n_sends, sent_bytes;
    struct disk disk;
    struct kv_memory *kv;
    /* FAULT_CORRUPT_RECORD has changed a record that is not replaced yet. Checkers must not
     * read the machine's stores, because that would reveal the corruption to the server. */
    bool has_flipped_byte;
    /* Saved image of the disk and the storage engine (restored_disk.h), or NULL. */
    struct disk_image *disk_image;
    struct process *process;   /* NULL while no process is running. */
    bool is_removal_requested; /* The operator has requested the removal of this server. */
    bool is_removed;           /* The server is out of the cluster and is not restarted. */
    /* Number of active faults that keep the machine powered off. The machine is not
     * restarted until this is 0. */
    uint32_t n_power_off_faults;
    /* The id that this machine's server had before the machine last lost its disk
     * (lost_disk.h). */
    struct server_id lost_server_id;
    /* Used only on the spare machine, which starts a server from a disk that another
     * machine has lost (lost_disk.h). This is 1 + the index in the fault schedule of the
     * fault that took that disk away. */
    uint64_t lost_disk_fault;
    bool runs_recover; /* The next process runs `sennit recover`. */
    bool is_excluded;  /* `sennit recover` has rebuilt the cluster without this server. */
    /* `was_started` means that a server has been started on the machine. With `should_restart`, the
     * simulated service manager restarts the server process after an exit. */
    bool has_power, was_started, should_restart;
    struct server_limits limits;
    /* If not 0, each event loop iteration of the server handles only one input, such as
     * one network read, instead of all queued inputs. */
    uint32_t one_input_per_iteration;

    /* The monotonic clock is anchor_local_ns + (now - anchor_ns) * (1e6 + rate_ppm) /
     * 1e6. */
    uint64_t anchor_ns, anchor_local_ns;
    int64_t rate_ppm, wall_offset_ms;

    /* Most fields from here on describe active faults. */
    uint32_t n_pause_faults, n_disk_full_faults;
    uint64_t resumed_ns; /* When the latest pause ended. */
    uint64_t disk_stalled_until_ns;
    uint64_t engine_stalled_until_ns; /* Delays only the jobs of the storage engine. */
    uint32_t disk_latency_factor;
    int errnos[WRITE_SITE_COUNT]; /* The errno that each kind of write fails with, or 0. */
    bool fails_next_sync, fails_next_engine_write, is_disk_corrupt;
    uint32_t n_wal_read_errors;
    /* The numbers of the machine's cluster secrets (secret_rotation.h). */
    uint32_t first_secret, second_secret;
    bool has_second_secret;
    bool has_wrong_secret;  /* Future processes start with the wrong cluster secret. */
    uint32_t feature_level; /* The feature level that future processes support. */
    /* The end of the grace period after this server was downgraded. Until then, other servers may
     * not know of the downgrade, so the cluster may still raise its feature level beyond what this
     * server supports. */
    uint64_t downgrade_grace_until_ns;
    uint64_t n_incarnations, n_boots;
};

struct world {
    const struct plan *plan;
    struct fault_schedule schedule;
    uint64_t seed;
    bool verbose;
    const char *mutant;
    /* `mem` is the simulator's allocator. Each server process gets a copy of `server_mem`
     * as its own allocator. */
    struct mem mem, server_mem;
    struct timeline time;
    /* A second cluster whose events run in the same virtual time (recovery/drill.h), or NULL. */
    struct world *other;
    struct net net;
    struct prng disk_prng, server_prng, fault_prng;
    struct machine *machines; /* Has at least PLAN_MACHINES_MAX elements. */
    uint64_t n_incarnations;
    uint64_t skipped_ns;         /* The sum of the steps of world_skip_time(). */
    uint64_t faults_began_ns;    /* When the fault phase began. */
    uint64_t secret_mismatch_ns; /* When two machines last had no common cluster secret, or 0. */
    /* A majority has forgotten committed entries, so Raft's invariants no longer hold. */
    bool has_lost_commits;
    bool is_quiet_period;
    uint64_t quiet_since_ns;
    /* The machine that checkers/stalls.c has found to be hung, or NULL, and the time since when it
     * has been hung. */
    const struct machine *hung_machine;
    uint64_t hung_since_ns;
    /* A FAULT_KILL with the parameter n = 1 is skipped before this time, so that such kills do not
     * overlap. By this time, the previously killed server has restarted and reconnected. */
    uint64_t next_kill_allowed_ns;
    uint32_t founder; /* The machine that new servers contact to join. */
    /* Number of servers that lost their disk and have not rejoined (lost_disk.h). */
    uint32_t n_disks_lost;
    /* The fields from here to `surviving_values` are for the test of `sennit recover` (disaster.c).
     * `survivor` is the machine that is not lost. `n_old_disks_returning` is the number of lost
     * machines that will return with their old disks. */
    uint32_t survivor, n_old_disks_returning;
    /* In a test of `sennit recover`, writes that were acknowledged between these times
     * are allowed to be lost. */
    uint64_t loss_window_start_ns, loss_window_end_ns;
    uint64_t recovered_ns; /* When the recovery finished, or 0. */
    /* The values in the surviving machine's stores and logs before `sennit recover`. */
    struct buf surviving_values;
    struct buf rollback_lines; /* Everything that servers have written to rollback/. */
    /* For each enum fault_trigger, 1 + the index in the fault schedule of the fault that waits for
     * that event, or 0. */
    uint64_t waiting_faults[TRIGGER_END];
    uint32_t n_attached_callers; /* The number of calls of sim_conn_init(). */
    struct basic_clients *clients;
    /* Each pointer from here to `workload_run` is NULL if the test plan does not use that
     * workload or checker. */
    struct session_clients *session_clients;
    struct shard_backup_client *shard_backup_client;
    struct cluster_backup_client *cluster_backup_client;
    struct outage_probes *outage_probes;
    struct expiry_client *expiry_client;
    struct queue_clients *queue_clients;
    struct lock_clients *lock_clients;
    struct caching_clients *caching_clients;
    struct pubsub_clients *pubsub_clients;
    struct multi_clients *multi_clients;
    struct cross_shard_workload *cross_shard;
    struct crdt_clients *crdt_clients;
    struct multi_feed_readers *multi_feed_readers;
    struct multi_feed_check *multi_feed_check;
    struct sites *sites;
    struct reshard_check *reshard_check;
    struct reshard_faults *reshard_faults;
    struct reshard_operator *reshard_operator;
    struct feed_readers *feed_readers;

    struct collection_clients *collection_clients;
    /* The first running workload (workload.h). NULL until the clients start. */
    struct workload_run *workload_run;
    struct bootstrap_run *bootstrap; /* NULL unless the plan uses a --join list. */
    struct checks *checks;
    struct run_report report;
};

/* Creates a world whose machines have not started yet. `salt` changes memory addresses
 * and the content of uninitialized memory, and must not affect the run. */
struct world *world_new(const struct plan *plan, uint64_t seed, uint8_t salt, bool verbose);
/* Returns the feature level that the servers support until they are upgraded. */
uint32_t world_initial_feature_level(const struct world *w);
/* Starts a server process on the machine. The machine must have power and no running
 * process. */
void world_start_server(struct world *w, uint32_t machine);
/* Kills the machine's process, if any. With `cuts_power`, also cuts the machine's power. */
void world_kill_server(struct world *w, uint32_t machine, bool cuts_power);
/* Replaces the machine's disk and storage engine with empty ones. No process may be running. */
void world_wipe_disk(struct world *w, uint32_t machine);
/* Begins a clean shutdown of the machine's server, unless the process is paused. */
void world_stop_server(struct world *w, uint32_t machine);
/* Runs simulation events until the virtual time `until_ns`, or until the callback `until`
 * returns true. `until` is called after every event, and may be NULL. Returns true if the
 * callback stopped the simulation, and false if the time ran out. */
bool world_run_until(struct world *w, uint64_t until_ns, bool (*until)(struct world *w));
/* Schedules an event loop iteration for the machine's process after a short delay. */
void world_schedule_iteration(struct machine *m);
/* Runs the simulation until all faults have ended, and restarts the stopped machines.
 * This begins the quiet period, in which no further faults are injected. */
void world_end_faults(struct world *w);

/* Ends the run as failed, with this message. */
[[noreturn]] void world_fail(struct world *w, const char *format, ...) PRINTF_LIKE(2, 3);
/* Prints a line with the virtual time if --verbose is set. */
void world_log(struct world *w, const char *format, ...) PRINTF_LIKE(2, 3);
/* Mixes the current time and two numbers into the trace, a hash of all events of the run.
 * Two runs with the same seed must have the same trace. */
void world_add_to_trace(struct world *w, uint64_t a, uint64_t b);

/* Advances all clocks by `ns`, as if every machine had been suspended. The timeline is
 * unchanged. */
void world_skip_time(struct world *w, uint64_t ns);
struct wall_time machine_wall_time(const struct machine *m);
/* Returns the true wall clock time. */
struct wall_time world_true_wall_time(const struct world *w);
struct instant machine_monotonic_time(const struct machine *m);
/* Returns the machine that considers itself leader of the group in the highest term, or
 * -1. */
int world_find_leader(struct world *w, struct group_id group);
/* Returns whether the machine keeps a moved replica only for a backup or a standby. The state of
 * such a replica no longer changes (controller/retention/former_replica.h). */
bool machine_has_former_replica(const struct machine *m, struct group_id group);
/* Returns the machine's replica of the group, or NULL. */
struct shard *machine_find_replica(const struct machine *m, struct group_id group);
/* Returns the Raft group that faults and clients should target. If the plan creates its own
 * keyspace, this is the group with the highest id. Otherwise this is the group with the lowest id,
 * excluding the meta shard. In a plan that reshards and in a swarm, this is the current first shard
 * of "own" or, if that keyspace does not exist, of `default`. */
struct group_id world_group_under_test(struct world *w);

/* Schedules all faults of the run, starting now. Also starts the simulated service
 * manager, which restarts server processes that have exited. */
void faults_schedule_all(struct world *w);
/* Begins the fault with this index in the schedule immediately, and schedules its end. */
void faults_begin_now(struct world *w, uint64_t fault_index);
/* Reports that the event `trigger` is happening on machine `leader`. If a fault is waiting for that
 * event, begins the fault. */
void faults_fire_trigger(struct world *w, enum fault_trigger trigger, uint32_t leader);
