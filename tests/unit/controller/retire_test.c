/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how a server removes a replica that no longer belongs there
 * (controller/reconcile/retire.c). Writes that may exist nowhere else must first be saved in the
 * rollback/ directory.
 *
 * A "tail" is the uncommitted end of a replica's log. A site is one server's replica of a
 * MODE multi shard. */
#include "peer/idle_heartbeat.h"

#include <stdlib.h>

#include "context/out_of_space.h"
#include "controller/reconcile/holdings.h"
#include "controller/reconcile/rollback.h"
#include "controller/reshard/control.h"
#include "controller/retention/former_replica.h"
#include "mem_test_alloc.h"
#include "meta/record.h"
#include "meta/reshard.h"
#include "replication/raft/detached_log.h"
#include "route/request/request.h"
#include "server/module_states.h"
#include "shard/multi/replication/site_holdings.h"
#include "shard/multi/replication/site_loss.h"
#include "shard/multi/replication/site_recovery.h"
#include "shard/multi/replication/site_replicated.h"
#include "shard/replica/corruption.h"
#include "shard/replica/repair.h"
#include "shard/reshard/reshard.h"
#include "shard/term_history.h"
#include "unit.h"

/* The values that the stubs return, and the calls that the stubs have recorded. */
static struct {
    struct server s;
    struct module_states modules;
    struct mem mem;
    struct group_state gs, *all_groups[1];
    struct group_state *meta_group;
    struct meta_shard target;
    struct raft_info info;
    struct server_action action;
    struct kv_job *job;
    struct kv_job drop;
    uint64_t read_from;
    uint32_t n_reads, n_rollbacks, n_group_removals, n_exits;
    uint64_t saved_from; /* Index of the first entry in the latest rollback/ file. */
    bool is_lost;        /* That entry is listed as certainly lost. */
    bool has_storage_job;
    /* `is_multi`: the shard is MODE multi. `is_listed`: the cluster metadata still lists this
     * replica. `has_reapplied_log`: the metadata is at least as new as before the last restart. */
    bool is_multi, is_listed, has_reapplied_log;
    /* Another MODE multi replica has the entries up to this index. 0 if no other replica
     * has any. */
    uint64_t replicated_upto;
    uint64_t extra_replicated_index; /* The index of one later entry that another replica has. */
} world;

static struct group_state *open_world(void)
{
    memset(&world, 0, sizeof world);
    world.mem = mem_for_test();
    world.s.mem = &world.mem;
    world.s.config.limits.removed_exit_code = 3;
    module_states_attach(&world.modules, &world.s, &world.gs);
    world.s.group_state_timers = heap_new(&world.mem);
    world.s.expiry_heap = heap_new(&world.mem);
    world.gs.group.v = 7;
    /* A non-NULL placeholder, which is never dereferenced. */
    world.gs.shard = (struct shard *)(void *)&world;
    world.info.config.rules.replies_before_commit = true;
    return &world.gs;
}

static void close_world(void)
{
    heap_free(&world.s.group_state_timers);
    heap_free(&world.s.expiry_heap);
    assert_int_equal(world.mem.used, 0);
}

struct server_action *server_add_action(struct server *s, enum server_action_kind kind)
{
    (void)s;
    world.n_rollbacks += kind == SERVER_ROLLBACK;
    world.action.kind = kind;
    return &world.action;
}

/* Records the index of the first entry in a rollback/ file. The function is also called
 * with the file's name, which does not start with the group id and is ignored. */
struct bytes server_copy_for_action(struct server *s, struct bytes b)
{
    struct cursor in = cursor_of(b);
    struct rollback_entry first;
    uint32_t group;

    (void)s;
    if (get_u32(&in, &group) && group == world.gs.group.v) {
        assert_true(rollback_decode_entry(&in, &first));
        world.saved_from = first.index.v;
        world.is_lost = first.is_lost;
    }
    return b;
}

void server_log(struct server *s, enum server_log_level level, const char *format, ...)
{
    (void)s;
    (void)level;
    (void)format;
}

void server_exit(struct server *s, int code, const char *format, ...)
{
    (void)s;
    (void)format;
    assert_int_equal(code, 3);
    world.n_exits++;
}

struct group_state *server_group_state_find(const struct server *s, struct group_id group)
{
    (void)s;
    if (group.v == META_GROUP) return world.meta_group;
    return group.v == world.gs.group.v ? &world.gs : NULL;
}

void group_state_schedule_retry(struct server *s, struct group_state *gs)
{
    group_state_mark_dirty(s, gs);
}

void group_state_mark_dirty(struct server *s, struct group_state *gs)
{
    (void)s;
    gs->dirty = true;
}

void group_state_submit_job(struct server *s, struct group_state *gs, struct kv_job *job)
{
    (void)s;
    (void)gs;
    assert_null(world.job);
    world.job = job;
}

const struct meta_shard *meta_shard(const struct meta *m, struct group_id group)
{
    (void)m;
    (void)group;
    return &world.target;
}

const struct meta_keyspace *meta_keyspace(const struct meta *m, uint32_t id)
{
    (void)m;
    (void)id;
    return NULL;
}

const struct meta_cutover *meta_reshard_cutover_of_source(const struct meta *m,
                                                          struct group_id group)
{
    (void)m;
    (void)group;
    return NULL;
}

struct keyspace_stats *keyspace_stats_of_group(struct server *s, struct group_id group)
{
    (void)group;
    return &s->keyspace_stats.unattributed;
}

/* The next five functions serve only the replacement of a diverged meta shard. */
bool record_key_decode(struct bytes key, struct meta_record_key *out)
{
    (void)key;
    (void)out;
    return false;
}

bool record_shard_decode(struct bytes in, struct meta_shard *out)
{
    (void)in;
    (void)out;
    return false;
}

bool meta_shard_is_unstarted(const struct meta_shard *s)
{
    (void)s;
    return false;
}

struct term shard_term(const struct shard *s)
{
    (void)s;
    return (struct term){0};
}

void reconcile_replace_meta_replica(struct server *s)
{
    (void)s;
    fail();
}

bool meta_shard_has_member(const struct meta_shard *shard, struct server_id id)
{
    (void)shard;
    (void)id;
    return false;
}

bool meta_shard_may_have_replica(const struct meta_shard *shard, struct server_id id)
{
    (void)shard;
    (void)id;
    return world.is_listed;
}

enum mode_column meta_shard_column(const struct meta *m, const struct meta_shard *s)
{
    (void)m;
    (void)s;
    return world.is_multi ? COLUMN_MULTI : COLUMN_LOG;
}

bool shard_entry_is_replicated(struct shard *s, const struct raft_entry *entry)
{
    (void)s;
    return world.is_multi && (entry->index.v <= world.replicated_upto ||
                              entry->index.v == world.extra_replicated_index);
}

bool shard_may_have_unreplicated(struct shard *s)
{
    (void)s;
    return world.replicated_upto < world.info.last.v;
}

struct log_index shard_first_unreplicated(struct shard *s, bool *is_complete)
{
    (void)s;
    *is_complete = true;
    return (struct log_index){world.replicated_upto > 0 ? world.replicated_upto + 1 : 2};
}

uint32_t shard_end_recovery(struct shard *s, const struct raft_entry **out)
{
    (void)s;
    *out = NULL;
    return 0;
}

bool shard_encode_site_holdings(const struct shard *s, struct server_id to, struct buf *out)
{
    (void)s;
    (void)to;
    (void)out;
    return false;
}

bool shard_record_site_holdings(struct shard *s, struct server_id from, struct bytes report)
{
    (void)s;
    (void)from;
    world.replicated_upto = report.at[0];
    return true;
}

bool shard_awaits_site_holdings(const struct shard *s)
{
    (void)s;
    return world.replicated_upto < world.info.last.v;
}

bool shard_is_lost_write(struct shard *s, const struct raft_entry *entry)
{
    (void)s;
    (void)entry;
    return false;
}

void shard_encode_term_history(const struct shard *s, struct buf *out)
{
    (void)s;
    (void)out;
}

/* In these tests, a term history is one byte: the last index that the members have. */
bool shard_compare_term_history(const struct shard *s, struct bytes history, uint32_t epoch,
                                struct log_comparison *c)
{
    (void)s;
    (void)epoch;
    *c = (struct log_comparison){{history.at[0]}, {history.at[0] + 1u}, true};
    return true;
}

enum mode_column shard_column(const struct shard *s)
{
    (void)s;
    return world.is_multi ? COLUMN_MULTI : COLUMN_LOG;
}

struct log_index shard_poll_lost_writes(struct shard *s, bool is_final)
{
    (void)s, (void)is_final;
    return (struct log_index){0};
}

bool shard_is_recovering(const struct shard *s)
{
    (void)s;
    return false;
}

void shard_request_checkpoint(struct shard *s)
{
    (void)s;
}

void shard_take_discarded(struct shard *s, struct shard_out *out)
{
    (void)s;
    (void)out;
}

struct log_index shard_applied_index(const struct shard *s)
{
    (void)s;
    return world.info.last;
}

bool former_replica_must_stay(struct server *s, struct group_state *gs)
{
    (void)s;
    (void)gs;
    return false;
}

bool reshard_needs_old_keys(void *ctx, struct group_id group)
{
    (void)ctx;
    (void)group;
    return false;
}

struct log_index wal_first_index(const struct wal *wal, struct group_id group)
{
    (void)wal;
    (void)group;
    return (struct log_index){world.info.base.v + 1};
}

struct log_index wal_last_index(const struct wal *wal, struct group_id group)
{
    (void)wal;
    (void)group;
    return world.info.last;
}

bool shard_has_lost_checkpoint(const struct shard *s)
{
    (void)s;
    return false;
}

bool shard_has_reapplied_log(const struct shard *s)
{
    (void)s;
    return world.has_reapplied_log;
}

struct raft_info shard_raft_status(const struct shard *s)
{
    (void)s;
    return world.info;
}

bool raft_entry_at(const struct raft *raft, struct log_index index, struct raft_entry *out)
{
    (void)raft;
    *out = (struct raft_entry){index, {3}, RAFT_COMMAND, {NULL, 0}, NULL};
    return true;
}

bool raft_members_contains(const struct raft_members *members, struct server_id id)
{
    (void)members;
    (void)id;
    return false;
}

bool raft_replies_before_commit(const struct raft *raft)
{
    (void)raft;
    return world.info.config.rules.replies_before_commit;
}

struct log_index raft_committed_membership_index(const struct raft *raft)
{
    (void)raft;
    return world.info.config_index;
}

struct term raft_term_at(const struct raft *raft, struct log_index index)
{
    (void)raft;
    (void)index;
    return (struct term){0};
}

const struct raft *shard_raft(const struct shard *s)
{
    (void)s;
    return NULL;
}

struct store *shard_store(struct shard *s)
{
    (void)s;
    return NULL;
}

bool shard_is_ready_leader(const struct shard *s)
{
    (void)s;
    return false;
}

bool shard_has_storage_job(const struct shard *s)
{
    (void)s;
    return world.has_storage_job;
}

bool shard_decode_wal_entry(const struct wal_record *record, struct raft_entry *out)
{
    *out = (struct raft_entry){record->index, record->term, RAFT_COMMAND, {NULL, 0}, NULL};
    return true;
}

void shard_save_hard_state(const struct shard *s, struct buf *out)
{
    (void)s;
    (void)out;
}

void shard_restore_hard_state(struct shard *s, struct bytes hard_state)
{
    (void)s;
    (void)hard_state;
}

bool shard_reshard_find_seal(struct shard *s, struct shard_seal *out)
{
    (void)s;
    (void)out;
    return false;
}

bool shard_is_corrupt(const struct shard *s)
{
    (void)s;
    return false;
}

enum integrity_state shard_integrity(const struct shard *s)
{
    (void)s;
    return INTEGRITY_HEALTHY;
}

struct log_index raft_detached_base(const struct raft *raft)
{
    (void)raft;
    return (struct log_index){0};
}

uint32_t raft_detached_epoch(const struct raft *raft)
{
    (void)raft;
    return 0;
}

uint32_t raft_orphans_epoch(const struct raft *raft)
{
    (void)raft;
    return UINT32_MAX;
}

bool raft_is_corrupt(const struct raft *raft)
{
    (void)raft;
    return false;
}

uint32_t shard_take_orphans(struct shard *s, const struct raft_entry **out)
{
    (void)s, (void)out;
    return 0;
}

void shard_drop_orphans(struct shard *s)
{
    (void)s;
}

bool shard_is_halted(const struct shard *s)
{
    (void)s;
    return false;
}

bool out_of_space_is_active(const struct server *s)
{
    (void)s;
    return false;
}

struct store_base store_checkpoint_base(const struct store *s)
{
    (void)s;
    return (struct store_base){0};
}

void shard_cancel_evaluation(struct shard *s)
{
    (void)s;
}

void shard_free(struct shard *s)
{
    (void)s;
}

struct kv_job *store_drop_job(struct store *store)
{
    (void)store;
    return &world.drop;
}

void store_job_done(struct store *store, struct kv_job *job, int error)
{
    (void)store;
    (void)job;
    (void)error;
}

struct lsn wal_append(struct wal *wal, const struct wal_record *record)
{
    (void)wal;
    world.n_group_removals += record->kind == WAL_REMOVE_GROUP;
    return (struct lsn){0};
}

void wal_read(struct wal *wal, uint64_t tag, struct group_id group, struct log_index from,
              struct log_index upto, uint64_t bytes_max)
{
    (void)wal;
    (void)tag;
    (void)group;
    (void)upto;
    (void)bytes_max;
    world.n_reads++;
    world.read_from = from.v;
}

void pending_replies_check_conditions(struct server *s, struct group_state *gs)
{
    (void)s;
    (void)gs;
}

void requests_on_replica_removed(struct server *s, struct group_state *gs)
{
    (void)s;
    (void)gs;
}

void idle_heartbeat_remove_group(struct server *s, struct group_state *gs)
{
    (void)s;
    (void)gs;
}

struct buf *peer_message_begin(struct server *s, struct server_id to, struct group_id group,
                               enum message_kind kind)
{
    (void)s;
    (void)to;
    (void)group;
    (void)kind;
    return NULL;
}

void peer_message_end(struct server *s, struct server_id to)
{
    (void)s;
    (void)to;
}

static void job_done(struct group_state *gs, int error)
{
    struct kv_job *job = world.job;

    world.job = NULL;
    assert_non_null(job);
    assert_true(retire_on_job_done(&world.s, gs, job, error));
}

/* ---- tests ---- */

/* Under ACK async, uncommitted entries may be the only record of acknowledged writes.
 * Until the host has saved them in rollback/, which it retries indefinitely, the replica
 * must neither write its tombstone nor discard its log. */
static void uncommitted_tail_is_saved_before_log_is_removed(void **state)
{
    struct group_state *gs = open_world();
    (void)state;
    world.info.commit.v = 10;
    world.info.last.v = 12;
    retire_replica(&world.s, gs);
    assert_int_equal(world.n_rollbacks, 1);
    assert_int_equal(world.action.group.v, gs->group.v);
    for (int iteration = 0; iteration < 3; iteration++)
        retire_advance_removal(&world.s, gs);
    assert_null(world.job);

    rollback_on_file_written(&world.s, gs->group);
    assert_true(gs->dirty);
    retire_advance_removal(&world.s, gs);
    job_done(gs, 0); /* This job writes the replica's tombstone. */
    assert_int_equal(world.n_group_removals, 0);
    job_done(gs, 0); /* This job deletes the replica's store. */
    assert_int_equal(world.n_group_removals, 1);
    assert_null(gs->shard);
    close_world();
}

static bool deliver_status_message(const struct group_state *gs, const struct buf *body)
{
    const struct peer_message message = {{2}, gs->group, buf_bytes(body), NULL};

    return retire_handle_status(&world.s, &message);
}

/* If the leader reports that the replica's last entry is committed, nothing needs to be
 * saved in rollback/. A report about a different index or term proves nothing, so the
 * entries are saved. */
static void tail_reported_as_committed_is_not_saved(void **state)
{
    static const struct {
        uint64_t last, term;
        uint32_t n_rollback_files;
    } reports[] = {{12, 3, 0}, {11, 3, 1}, {12, 2, 1}, {12, 0, 1}, {0, 0, 1}};

    (void)state;
    for (uint32_t i = 0; i < sizeof reports / sizeof reports[0]; i++) {
        struct group_state *gs = open_world();
        struct buf body = buf_new(&world.mem);
        world.info.commit.v = 10;
        world.info.last.v = 12;
        world.info.last_term.v = 3;
        /* STATUS kind 2 ("out"): this server is no longer a member. */
        buf_put_u8(&body, 2);
        buf_put_u64(&body, 9);
        if (reports[i].last > 0) buf_put_u64(&body, reports[i].last);
        if (reports[i].last > 0) buf_put_u64(&body, reports[i].term);
        assert_true(deliver_status_message(gs, &body));
        assert_int_equal(gs->controller->retire_phase, RETIRE_WAIT_FOR_IO);
        assert_int_equal(world.n_rollbacks, reports[i].n_rollback_files);
        buf_put_u8(&body, 0);
        assert_false(deliver_status_message(gs, &body));
        buf_free(&body);
        close_world();
    }
}

/* If discarded writes are older than the start of the log, they cannot be saved in
 * rollback/. The statistic `discarded_unknown` must count such a replica. */
static void discarded_writes_before_log_start_count_as_unknown(void **state)
{
    static const struct {
        bool is_diverged;
        /* The shard's epoch. If not 0, a forced failover happened without this
         * replica. */
        uint32_t epoch;
        uint64_t base, unknown;
        uint32_t counted;
    } cases[] = {{true, 0, 9, 0, 0},
                 {true, 0, 9, 9, 1},
                 {false, 1, 9, 0, 1},
                 {false, 1, 1, 0, 0},
                 {false, 0, 9, 0, 0}};

    (void)state;
    for (uint32_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct group_state *gs = open_world();
        world.info.is_diverged = cases[i].is_diverged;
        world.info.divergence_point_unknown = cases[i].unknown != 0;
        world.info.base.v = cases[i].base;
        world.info.commit.v = world.info.last.v = 10;
        world.target.epoch = cases[i].epoch;
        retire_replica(&world.s, gs);
        assert_int_equal(world.s.stats.discarded_unknown, cases[i].counted);
        close_world();
    }
}

/* A MODE multi replica saves in rollback/ every write that no other replica is known to
 * have. */
static void retiring_site_saves_unreplicated_writes(void **state)
{
    static const struct {
        uint64_t base, replicated_upto, saved_from;
        uint32_t unknown;
    } cases[] = {{4, 12, 0, 0}, {4, 9, 10, 0}, {4, 4, 5, 0}, {4, 0, 5, 1}, {1, 0, 2, 0}};

    (void)state;
    for (uint32_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct group_state *gs = open_world();
        world.is_multi = true;
        world.info.config.rules.replies_before_commit = false;
        world.info.base.v = cases[i].base;
        world.info.commit.v = world.info.last.v = 12;
        world.replicated_upto = cases[i].replicated_upto;
        /* The last entry came from another replica, which says nothing about the others. */
        world.extra_replicated_index = 12;
        retire_replica(&world.s, gs);
        assert_true(gs->withheld);
        assert_int_equal(world.n_rollbacks, cases[i].saved_from != 0);
        assert_int_equal(world.saved_from, cases[i].saved_from);
        assert_int_equal(world.s.stats.discarded_unknown, cases[i].unknown);
        close_world();
    }
}

/* A leaving MODE multi replica serves no requests, but stays until up-to-date cluster metadata no
 * longer lists it. If its writes are known to be replicated, it queries no other server. */
static void site_retires_only_when_current_metadata_omits_it(void **state)
{
    struct group_state *gs = open_world();
    struct group_state meta = {.shard = gs->shard};

    (void)state;
    world.all_groups[0] = gs;
    world.s.all_groups = world.all_groups;
    world.s.n_groups = 1;
    world.meta_group = &meta;
    world.s.meta.has_cluster = true;
    world.s.meta.version = 1;
    world.is_multi = world.is_listed = world.has_reapplied_log = true;
    world.info.base.v = 1;
    world.info.last.v = world.replicated_upto = 12;
    gs->withheld = true;
    const struct {
        bool is_listed, has_reapplied_log, is_retiring;
    } steps[] = {{true, true, false}, {false, false, false}, {false, true, true}};
    for (uint32_t i = 0; i < sizeof steps / sizeof steps[0]; i++) {
        world.is_listed = steps[i].is_listed;
        world.has_reapplied_log = steps[i].has_reapplied_log;
        world.s.now.ns += 2 * NS_PER_SEC;
        retire_on_iteration(&world.s);
        assert_int_equal(gs->controller->retire_phase != RETIRE_NONE, steps[i].is_retiring);
    }
    retire_advance_removal(&world.s, gs);
    job_done(gs, 0);
    job_done(gs, 0);
    assert_null(gs->shard);
    assert_false(gs->withheld);
    close_world();
}

/* A MODE multi replica that has left saves nothing before a member has reported its writes.
 * The replica then saves only what the members lack. */
static void site_queries_members_before_saving_writes(void **state)
{
    (void)state;
    for (uint8_t reported = 10; reported <= 12; reported += 2) {
        struct group_state *gs = open_world();
        struct group_state meta = {.shard = gs->shard};
        struct buf body = buf_new(&world.mem);
        world.all_groups[0] = gs;
        world.s.all_groups = world.all_groups;
        world.s.n_groups = 1;
        world.meta_group = &meta;
        world.s.meta.has_cluster = world.is_multi = world.has_reapplied_log = true;
        world.s.meta.version = 1;
        world.s.meta.cluster.feature_level = META_FEATURE_REPLICATED;
        world.info.base.v = 1;
        world.info.last.v = 12;
        for (uint32_t i = 0; i < 10; i++) {
            world.s.now.ns += 2 * NS_PER_SEC;
            retire_on_iteration(&world.s);
        }
        assert_int_equal(gs->controller->retire_phase, RETIRE_NONE);
        buf_put_u8(&body, 4); /* STATUS kind 4: a version vector. */
        buf_put_u8(&body, reported);
        assert_true(deliver_status_message(gs, &body));
        retire_on_iteration(&world.s);
        assert_int_equal(gs->controller->retire_phase,
                         reported == 12 ? RETIRE_WAIT_FOR_IO : RETIRE_QUERY_HOLDINGS);
        world.s.now.ns += 10 * NS_PER_SEC;
        retire_on_iteration(&world.s);
        assert_int_equal(gs->controller->retire_phase, RETIRE_WAIT_FOR_IO);
        assert_int_equal(world.saved_from, reported == 12 ? 0 : 11);
        buf_free(&body);
        close_world();
    }
}

/* The removed server learns of a forced failover only from the refusal. Without the members'
 * holdings it saves its whole log, but not as certainly lost. */
static void removed_server_saves_entries_missing_from_members(void **state)
{
    (void)state;
    for (uint8_t is_reported = 0; is_reported < 2; is_reported++) {
        struct group_state *gs = open_world();
        const uint8_t refusal[] = {7, 0, 0, 0, 1, is_reported, 9};
        world.all_groups[0] = gs;
        world.s.all_groups = world.all_groups;
        world.s.n_groups = 1;
        world.s.removed = world.s.wal_open = true;
        world.s.meta.cluster.feature_level = META_FEATURE_HOLDINGS;
        world.info.base.v = 4;
        world.info.commit.v = world.info.last.v = 12;
        holdings_on_connection_refused(&world.s, (struct server_id){2},
                                       (struct bytes){refusal, 6u + is_reported});
        assert_int_equal(world.n_rollbacks, is_reported);
        world.s.now.ns += 10 * NS_PER_SEC;
        retire_on_iteration(&world.s);
        assert_int_equal(world.n_rollbacks, 1);
        assert_int_equal(world.saved_from, is_reported ? 10 : 5);
        assert_int_equal(world.is_lost, is_reported);
        assert_int_equal(world.s.stats.discarded_unknown, !is_reported);
        close_world();
    }
}

static void replica_without_uncommitted_tail_retires_immediately(void **state)
{
    struct group_state *gs = open_world();
    (void)state;
    world.info.commit.v = world.info.last.v = 10;
    retire_replica(&world.s, gs);
    retire_advance_removal(&world.s, gs);
    job_done(gs, 0);
    job_done(gs, 0);
    assert_null(gs->shard);
    close_world();
}

/* Entries that are no longer in memory are read from the log in batches. Each batch is
 * saved in rollback/ before the next is read. */
static void each_log_batch_is_saved_before_next_is_read(void **state)
{
    struct group_state *gs = open_world();
    const struct wal_record records[] = {
        {.kind = WAL_ENTRY, .index = {5}, .term = {3}},
        {.kind = WAL_ENTRY, .index = {6}, .term = {3}},
    };
    (void)state;
    world.info.is_diverged = true;
    gs->controller->rollback_from.v = 5;
    gs->controller->rollback_upto.v = 6;
    retire_replica(&world.s, gs);
    gs->loading = true; /* An earlier log read by the shard is still in progress. */
    retire_advance_removal(&world.s, gs);
    assert_int_equal(world.n_reads, 0);
    gs->loading = false;
    for (uint32_t i = 0; i < 2; i++) {
        retire_advance_removal(&world.s, gs);
        assert_int_equal(world.n_reads, i + 1);
        assert_int_equal(world.read_from, 5 + i);
        gs->loading = false;
        retire_on_wal_read(&world.s, gs,
                           &(struct wal_read_result){.records = &records[i], .n_records = 1});
        assert_int_equal(world.n_rollbacks, i + 1);
        retire_advance_removal(&world.s, gs);
        assert_int_equal(world.n_reads, i + 1);
        assert_null(world.job);
        rollback_on_file_written(&world.s, gs->group);
    }
    retire_advance_removal(&world.s, gs);
    job_done(gs, 0);
    job_done(gs, 0);
    assert_null(gs->shard);
    close_world();
}

/* A server that was removed from the cluster saves its uncommitted entries and exits. It
 * deletes neither its log nor its store, because the operator deletes the data
 * directory. */
static void removed_server_exits_after_saving_uncommitted_tails(void **state)
{
    struct group_state *gs = open_world();
    (void)state;
    world.all_groups[0] = gs;
    world.s.all_groups = world.all_groups;
    world.s.n_groups = 1;
    world.s.removed = true;
    world.info.commit.v = 10;
    world.info.last.v = 12;
    for (int iteration = 0; iteration < 3; iteration++) {
        retire_all_replicas(&world.s);
        retire_advance_removal(&world.s, gs);
    }
    assert_int_equal(world.n_rollbacks, 1);
    assert_int_equal(world.n_exits, 0);
    rollback_on_file_written(&world.s, gs->group);
    retire_advance_removal(&world.s, gs);
    retire_all_replicas(&world.s);
    assert_int_equal(world.n_exits, 1);
    assert_null(world.job);
    close_world();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(uncommitted_tail_is_saved_before_log_is_removed),
        cmocka_unit_test(tail_reported_as_committed_is_not_saved),
        cmocka_unit_test(discarded_writes_before_log_start_count_as_unknown),
        cmocka_unit_test(retiring_site_saves_unreplicated_writes),
        cmocka_unit_test(site_queries_members_before_saving_writes),
        cmocka_unit_test(site_retires_only_when_current_metadata_omits_it),
        cmocka_unit_test(removed_server_saves_entries_missing_from_members),
        cmocka_unit_test(replica_without_uncommitted_tail_retires_immediately),
        cmocka_unit_test(each_log_batch_is_saved_before_next_is_read),
        cmocka_unit_test(removed_server_exits_after_saving_uncommitted_tails),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
