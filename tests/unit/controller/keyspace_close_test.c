/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how the meta leader decides that a dropped keyspace can be removed
 * (controller/reconcile/keyspace_close.c). Servers report when they have closed the keyspace's
 * shards. A site is one server's replica of a MODE multi shard. */
#include "feed/feed.h"
#include "meta/meta_world.h"
#include "server/module_states.h"
#include "unit.h"

/* ---- stubs for other modules ---- */

static struct meta_world world;
static uint32_t unreachable; /* One bit per server id. */

bool controller_is_server_alive(const struct server *s, struct server_id id)
{
    (void)s;
    return !(unreachable & 1u << id.v);
}

struct meta_observer reconcile_meta_callbacks(struct server *s)
{
    (void)s;
    return meta_world_observer(&world);
}

struct group_state *server_group_state_find(const struct server *s, struct group_id group)
{
    (void)s;
    (void)group;
    return NULL;
}

bool feed_delays_drop(const struct server *s, struct instant since)
{
    (void)s;
    (void)since;
    return false;
}

void group_state_mark_dirty(struct server *s, struct group_state *gs)
{
    (void)s;
    (void)gs;
}

struct request *request_new_meta_command(struct server *s, uint8_t resp,
                                         const struct meta_command *command)
{
    (void)s;
    (void)resp;
    (void)command;
    return NULL;
}

void request_submit(struct server *s, struct request *r)
{
    (void)s;
    (void)r;
}

/* ---- tests ---- */

struct drop_fixture {
    struct server s;
    struct module_states modules;
};

/* Sets up a cluster of three servers, creates keyspace "a" (id 2) with the command
 * `create`, and starts to drop the keyspace. */
static void drop_fixture_open(struct drop_fixture *r, const char *create)
{
    unreachable = 0;
    meta_world_init(&world, "");
    meta_world_set_feature_level(&world, META_FEATURE_MULTI);
    meta_world_join(&world, "");
    meta_world_join(&world, "");
    meta_world_plan(&world);
    meta_world_command(&world, create);
    world.manual_completion = true;
    assert_string_equal(meta_world_command(&world, "KEYSPACE DROP a"), ":2\r\n");
    memset(r, 0, sizeof *r);
    r->s.mem = &world.mem;
    r->s.meta = world.meta;
    module_states_attach(&r->modules, &r->s, NULL);
}

static void drop_fixture_close(struct drop_fixture *r)
{
    keyspace_close_free(&r->s);
    meta_world_free(&world);
}

/* Delivers a report that `server` has closed the shard, or no report if `server` is 0.
 * Returns true if the drop of the keyspace is now complete. */
static bool report_closed_and_check_drop(struct drop_fixture *r, uint32_t server)
{
    const struct meta_command o = {.kind = META_COMMAND_CLOSED,
                                   .keyspace = 2,
                                   .group = meta_keyspace_shard_at(&r->s.meta, 2, 0)->group};
    struct meta_change change = {&world.effects};

    if (server != 0) keyspace_close_record_report(&r->s, (struct server_id){server}, &o);
    const bool is_dropped = keyspace_close_finish_change(&r->s, &change);
    world.effects.len = 0;
    return is_dropped;
}

static void drop_of_raft_shard_needs_only_leader_report(void **state)
{
    (void)state;
    struct drop_fixture r;

    drop_fixture_open(&r, "KEYSPACE CREATE a MODE raft");
    assert_false(report_closed_and_check_drop(&r, 0));
    assert_true(report_closed_and_check_drop(&r, 2));
    drop_fixture_close(&r);
}

static void drop_of_multi_shard_needs_report_from_every_site(void **state)
{
    (void)state;
    struct drop_fixture r;

    drop_fixture_open(&r, "KEYSPACE CREATE a MODE multi");
    assert_false(report_closed_and_check_drop(&r, 2));
    assert_false(report_closed_and_check_drop(&r, 2));
    assert_false(report_closed_and_check_drop(&r, 1));
    r.s.now.ns = 60 * NS_PER_SEC;
    /* Server 3 is reachable and may still accept writes, so the drop keeps waiting. */
    assert_false(report_closed_and_check_drop(&r, 0));
    assert_true(report_closed_and_check_drop(&r, 3));
    drop_fixture_close(&r);
}

static void drop_stops_waiting_for_unreachable_site(void **state)
{
    (void)state;
    struct drop_fixture r;

    drop_fixture_open(&r, "KEYSPACE CREATE a MODE multi");
    unreachable = 1u << 3;
    assert_false(report_closed_and_check_drop(&r, 1));
    /* The drop waits briefly for the unreachable server 3, which may return soon. */
    assert_false(report_closed_and_check_drop(&r, 2));
    r.s.now.ns = 11 * NS_PER_SEC;
    assert_true(report_closed_and_check_drop(&r, 0));
    drop_fixture_close(&r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(drop_of_raft_shard_needs_only_leader_report),
        cmocka_unit_test(drop_of_multi_shard_needs_report_from_every_site),
        cmocka_unit_test(drop_stops_waiting_for_unreachable_site),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
