/* SPDX-License-Identifier: Apache-2.0 */
/* Tests membership changes of MODE multi shards (controller/reconcile/sites.c). A site is one
 * server's replica of such a shard. The tests check which list of sites a site receives,
 * when a site serves requests, and when a move is complete. */
#include "controller/controller.h"
#include "controller/reconcile/integrity.h"
#include "controller/retention/former_replica.h"
#include "route/backpressure/disk_health.h"
#include "route/outage.h"
#include "server/module_states.h"
#include "shard/multi/replication/site_mirror.h"
#include "shard/multi/replication/site_rejoin.h"
#include "shard/replica/durable_commit.h"
#include "shard/replica/repair.h"
#include "unit.h"

/* ---- stubs for other modules (sets of servers have one bit per server id) ---- */

static struct {
    struct server s;
    struct module_states modules;
    struct group_state gs;
    struct meta_server leaving, *servers[1];
    struct policy policy;
    uint32_t reachable, ready, writes_replicated, out_of_sync;
    bool is_version_pending;
    uint64_t meta_applied, meta_logged, meta_checkpoint; /* Indexes of the meta shard's log. */
    uint64_t version; /* Version of the last list passed to shard_set_sites(). */
    uint32_t n_listed, listed, retries;
    struct raft_info raft;
    enum notice_kind notice_kind; /* Kind of the last logged event. */
    uint64_t notice_subject;
} world;

static struct group_state *open_world(void)
{
    memset(&world, 0, sizeof world);
    module_states_attach(&world.modules, &world.s, &world.gs);
    world.s.identity.server.v = 1;
    /* A non-NULL placeholder, which is never dereferenced. */
    world.gs.shard = (struct shard *)(void *)&world;
    world.reachable = world.ready = UINT32_MAX;
    return &world.gs;
}

bool outage_has_recent_contact(const struct server *s, struct server_id id)
{
    (void)s;
    return (world.reachable & 1u << id.v) != 0;
}

void group_state_mark_dirty(struct server *s, struct group_state *gs)
{
    (void)s;
    (void)gs;
}

void group_state_schedule_retry(struct server *s, struct group_state *gs)
{
    (void)s;
    (void)gs;
    world.retries++;
}

void notice_log_event(struct server *s, enum notice_kind kind, uint64_t subject,
                      enum server_log_level level, const char *format, ...)
{
    (void)s;
    (void)level;
    (void)format;
    world.notice_kind = kind;
    world.notice_subject = subject;
}

void shard_set_sites(struct shard *s, uint64_t version, const struct server_id *ids, uint32_t n)
{
    (void)s;
    world.version = version;
    world.n_listed = n;
    world.listed = 0;
    for (uint32_t i = 0; i < n; i++)
        world.listed |= 1u << ids[i].v;
}

struct shard_position shard_session_position(struct shard *s)
{
    (void)s;
    return (struct shard_position){.is_committed = true};
}

struct shard_position shard_position_at(const struct shard *s, struct log_index index)
{
    (void)s;
    return (struct shard_position){.index = index, .is_committed = true};
}

enum integrity_state integrity_replica_state(const struct server *s, const struct group_state *gs,
                                             struct server_id id)
{
    (void)s;
    (void)gs;
    (void)id;
    return INTEGRITY_HEALTHY;
}

enum shard_service shard_service(const struct shard *s)
{
    (void)s;
    return SERVICE_NORMAL;
}

void group_state_mark_active(struct server *s, struct group_state *gs)
{
    (void)s;
    (void)gs;
}

enum mode_column shard_column(const struct shard *s)
{
    (void)s;
    return COLUMN_MULTI;
}

uint64_t shard_start_slot_sweep(struct shard *s, uint32_t first, uint32_t last)
{
    (void)s;
    (void)first;
    (void)last;
    return 0;
}

bool shard_is_slot_sweep_done(const struct shard *s, uint64_t sweep)
{
    (void)s;
    (void)sweep;
    return false;
}

bool shard_is_sweeping_slots(const struct shard *s)
{
    (void)s;
    return false;
}

void paxos_change_apply_members(struct server *s, struct group_state *gs,
                                const struct meta_shard *record)
{
    (void)s;
    (void)gs;
    (void)record;
}

void shard_set_policy(struct shard *s, const struct policy *p)
{
    (void)s;
    (void)p;
}

const struct policy *controller_shard_policy(const struct server *s, const struct meta_shard *shard)
{
    (void)s;
    (void)shard;
    return &world.policy;
}

bool site_mirror_is_in_sync_with(const struct shard *s, const struct server_id *ids, uint32_t n)
{
    (void)s;
    for (uint32_t i = 0; i < n; i++)
        if (world.out_of_sync & 1u << ids[i].v) return false;
    return true;
}

bool site_mirror_is_replicated(const struct shard *s)
{
    (void)s;
    return world.out_of_sync == 0;
}

enum site_version_state site_mirror_log_version(struct shard *s, const struct meta_shard *record,
                                                struct instant now)
{
    (void)s;
    (void)record;
    (void)now;
    return world.is_version_pending ? SITE_VERSION_PENDING : SITE_VERSION_LOGGED;
}

bool site_mirror_may_keep_list(const struct shard *s)
{
    (void)s;
    return true;
}

bool former_replica_delays_paxos_move(struct server *s, struct group_state *gs,
                                      const struct meta_shard *record)
{
    (void)s;
    (void)gs;
    (void)record;
    return false;
}

void peers_report_connected_to_shard(struct server *s, struct shard *shard)
{
    (void)s;
    (void)shard;
}

bool shard_has_all_writes_of(const struct shard *s, struct server_id leaver)
{
    (void)s;
    return (world.writes_replicated & 1u << leaver.v) != 0;
}

bool shard_are_sites_ready(const struct shard *s, const struct server_id *ids, uint32_t n)
{
    (void)s;
    for (uint32_t i = 0; i < n; i++)
        if (!(world.ready & 1u << ids[i].v)) return false;
    return true;
}

struct log_index shard_applied_index(const struct shard *s)
{
    (void)s;
    return (struct log_index){world.meta_applied};
}

struct store *shard_store(struct shard *s)
{
    (void)s;
    return NULL;
}

struct store_base store_checkpoint_base(const struct store *s)
{
    (void)s;
    return (struct store_base){.index = {world.meta_checkpoint}};
}

bool shard_commit_is_logged(struct shard *s, struct log_index index, struct lsn durable,
                            bool *must_step)
{
    (void)s;
    (void)durable;
    *must_step = world.meta_logged < index.v;
    return !*must_step;
}

struct group_state *server_group_state_find(const struct server *s, struct group_id group)
{
    (void)s;
    (void)group;
    return &world.gs;
}

struct raft_info shard_raft_status(const struct shard *s)
{
    (void)s;
    return world.raft;
}

void retire_replica(struct server *s, struct group_state *gs)
{
    (void)s;
    gs->controller->retire_phase = RETIRE_WAIT_FOR_IO;
}

enum disk_state disk_state_of(const struct server *s, struct server_id id)
{
    (void)s;
    (void)id;
    return DISK_OK;
}

void shard_send_state_to_new_sites(struct shard *s, bool sends_state)
{
    (void)s;
    assert_false(sends_state);
}

bool shard_poll_rejoin(struct shard *s, const struct meta_shard *record)
{
    (void)s;
    (void)record;
    return false;
}

void log_loss_advance(struct server *s, struct group_state *gs)
{
    (void)s;
    (void)gs;
}

/* ---- tests ---- */

/* A shard that is moving: servers 1 and 2 will hold the replicas, and server 3 is
 * leaving. */
static const struct meta_shard moving = {
    .version = 5, .n_voters = 2, .voters = {{1}, {2}}, .n_old = 1, .old = {{3}}};

static void site_list_includes_leaving_site_until_settled(void **state)
{
    (void)state;
    struct group_state *gs = open_world();
    struct meta_shard done = moving;

    sites_apply_shard_record(&world.s, gs, &moving);
    assert_int_equal(world.version, 10);
    assert_int_equal(world.n_listed, 3);
    assert_int_equal(world.listed, 1u << 1 | 1u << 2 | 1u << 3);
    done.settled = true;
    done.n_old = 0;
    sites_apply_shard_record(&world.s, gs, &done);
    assert_int_equal(world.version, 11);
    assert_int_equal(world.listed, 1u << 1 | 1u << 2);
    assert_int_equal(world.retries, 0);
}

static void site_serves_requests_only_when_ready(void **state)
{
    (void)state;
    struct group_state *gs = open_world();

    world.ready = 0;
    sites_apply_shard_record(&world.s, gs, &moving);
    assert_null(group_state_replica(gs));
    sites_update_withheld(&world.s, gs, &moving);
    assert_int_equal(world.retries, 1);
    world.ready = 1u << 1; /* Only this server's replica has to be ready. */
    sites_update_withheld(&world.s, gs, &moving);
    assert_non_null(group_state_replica(gs));
    assert_int_equal(world.retries, 2);
}

static void leaving_site_gets_site_list_but_serves_no_requests(void **state)
{
    (void)state;
    struct group_state *gs = open_world();
    struct meta_shard done = moving;

    world.s.identity.server.v = 3;
    sites_apply_shard_record(&world.s, gs, &moving);
    assert_null(group_state_replica(gs));
    assert_int_equal(world.version, 10);
    done.settled = true;
    done.n_old = 0;
    /* A replica is never given a list that excludes it. */
    sites_apply_shard_record(&world.s, gs, &done);
    assert_int_equal(world.version, 10);
    gs->controller->retire_phase = RETIRE_WAIT_FOR_IO;
    sites_update_withheld(&world.s, gs, &(struct meta_shard){.n_voters = 1, .voters = {{3}}});
    /* Even if the shard moves back to this server, the retiring replica must not serve. A
     * new replica will replace it. */
    assert_null(group_state_replica(gs));
}

static void leaving_site_gets_site_list_once_metadata_survives_a_restart(void **state)
{
    (void)state;
    for (int cause = 0; cause < 3; cause++) {
        struct group_state *gs = open_world();

        world.s.identity.server.v = 3;
        world.meta_applied = 7;
        world.meta_logged = world.meta_checkpoint = 6;
        sites_apply_shard_record(&world.s, gs, &moving);
        assert_null(group_state_replica(gs));
        assert_int_equal(world.n_listed, 0);

        world.meta_applied = 9; /* Later entries do not extend the wait. */
        if (cause == 0) world.meta_logged = 7;
        if (cause == 1) world.meta_checkpoint = 7;
        if (cause == 2) world.s.route->disks.own = DISK_FULL;
        sites_apply_shard_record(&world.s, gs, &moving);
        assert_int_equal(world.n_listed, 3);
    }
}

/* Returns whether the record removes a site whose Raft membership is `config`. */
static bool retires_site(const struct meta_shard *record, struct raft_members config)
{
    struct group_state *gs = open_world();

    world.raft.config = config;
    sites_apply_shard_record(&world.s, gs, record);
    assert_int_equal(world.n_listed, gs->controller->retire_phase == RETIRE_NONE ? 3 : 0);
    return gs->controller->retire_phase != RETIRE_NONE;
}

static void site_from_before_its_server_was_added_is_removed(void **state)
{
    (void)state;
    struct meta_shard record = moving;

    record.joins[record.n_joins++] = (struct meta_shard_join){{2}, 5};
    assert_false(retires_site(&record, (struct raft_members){.n_voters = 1, .version = 3}));
    record.joins[record.n_joins++] = (struct meta_shard_join){{1}, 4};
    assert_true(retires_site(&record, (struct raft_members){.n_voters = 1, .version = 3}));
    assert_false(retires_site(&record, (struct raft_members){.n_voters = 1, .version = 4}));
    /* A site that has lost its checkpoint must first send the writes in its log. */
    assert_false(retires_site(&record, (struct raft_members){0}));
}

static void move_completes_when_reachable_sites_have_all_writes(void **state)
{
    (void)state;
    struct group_state *gs = open_world();

    assert_false(sites_is_change_complete(&world.s, gs, &moving));
    world.writes_replicated = 1u << 3;
    assert_true(sites_is_change_complete(&world.s, gs, &moving));
    world.ready = 1u << 1;
    assert_false(sites_is_change_complete(&world.s, gs, &moving));
    /* Server 2 is not ready, but it is unreachable and so does not block the move. */
    world.reachable = 1u << 1;
    assert_true(sites_is_change_complete(&world.s, gs, &moving));
}

/* A leaving server that is unreachable may hold writes that no other replica has. The
 * move waits for that server unless an operator has removed it. */
static void move_waits_for_unreachable_leaving_site_unless_removed(void **state)
{
    (void)state;
    struct group_state *gs = open_world();

    world.reachable = ~(1u << 3);
    world.leaving = (struct meta_server){.id = {3}, .state = SERVER_DRAINING};
    world.servers[0] = &world.leaving;
    world.s.meta.servers = world.servers;
    world.s.meta.n_servers = 1;
    assert_false(sites_is_change_complete(&world.s, gs, &moving));
    world.leaving.state = SERVER_LEAVING;
    assert_true(sites_is_change_complete(&world.s, gs, &moving));
    world.reachable = UINT32_MAX;
    assert_false(sites_is_change_complete(&world.s, gs, &moving));
}

static void change_of_a_mirror_waits_for_unreachable_voters(void **state)
{
    (void)state;
    struct group_state *gs = open_world();

    world.writes_replicated = 1u << 3;
    world.out_of_sync = 1u << 2;
    world.reachable = ~world.out_of_sync;
    world.leaving = (struct meta_server){.id = {2}, .state = SERVER_ACTIVE};
    world.servers[0] = &world.leaving;
    world.s.meta.servers = world.servers;
    world.s.meta.n_servers = 1;
    assert_true(sites_is_change_complete(&world.s, gs, &moving));
    world.policy.mirror = true;
    assert_false(sites_is_change_complete(&world.s, gs, &moving));
    world.leaving.state = SERVER_LEAVING;
    assert_true(sites_is_change_complete(&world.s, gs, &moving));
}

static void mirror_gets_its_list_only_after_logging_the_version(void **state)
{
    (void)state;
    struct group_state *gs = open_world();

    world.policy.mirror = world.is_version_pending = true;
    world.writes_replicated = 1u << 3;
    sites_apply_shard_record(&world.s, gs, &moving);
    assert_int_equal(world.n_listed, 0);
    assert_false(sites_is_change_complete(&world.s, gs, &moving));
    world.is_version_pending = false;
    sites_apply_shard_record(&world.s, gs, &moving);
    assert_int_equal(world.n_listed, 3);
    assert_true(sites_is_change_complete(&world.s, gs, &moving));
}

static void refused_peer_write_is_logged(void **state)
{
    (void)state;
    struct group_state *gs = open_world();

    sites_log_refused_write(&world.s, gs, &(struct shard_out){.n_leaderless_msgs = 1});
    assert_int_equal(world.notice_kind, 0);
    sites_log_refused_write(&world.s, gs, &(struct shard_out){.clock_ahead_peer = {2}});
    assert_int_equal(world.notice_kind, NOTICE_CLOCK_AHEAD);
    assert_int_equal(world.notice_subject, 2);
    sites_log_refused_write(&world.s, gs, &(struct shard_out){.malformed_peer = {3}});
    assert_int_equal(world.notice_kind, NOTICE_MALFORMED_WRITE);
    assert_int_equal(world.notice_subject, 3);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(site_list_includes_leaving_site_until_settled),
        cmocka_unit_test(site_serves_requests_only_when_ready),
        cmocka_unit_test(leaving_site_gets_site_list_but_serves_no_requests),
        cmocka_unit_test(leaving_site_gets_site_list_once_metadata_survives_a_restart),
        cmocka_unit_test(site_from_before_its_server_was_added_is_removed),
        cmocka_unit_test(move_completes_when_reachable_sites_have_all_writes),
        cmocka_unit_test(move_waits_for_unreachable_leaving_site_unless_removed),
        cmocka_unit_test(change_of_a_mirror_waits_for_unreachable_voters),
        cmocka_unit_test(mirror_gets_its_list_only_after_logging_the_version),
        cmocka_unit_test(refused_peer_write_is_logged),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
