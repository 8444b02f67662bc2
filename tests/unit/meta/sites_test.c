/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the options of MODE multi keyspaces in the cluster metadata, and the placement of
 * their sites. A site is one server's replica of a shard. */
#include "unit.h"

#include <stdio.h>

#include "meta_world.h"

/* Creates a cluster of `n` servers at a feature level that allows MODE multi. */
static void create_multi_capable_cluster(struct meta_world *w, uint32_t n)
{
    meta_world_init(w, "");
    meta_world_set_feature_level(w, META_FEATURE_MULTI);
    for (uint32_t i = 1; i < n; i++)
        meta_world_join(w, "");
    meta_world_plan(w);
}

static void create(struct meta_world *w, const char *line)
{
    assert_string_equal(meta_world_command(w, line), ":2\r\n");
}

/* Asserts which servers hold the first shard of the first created keyspace, and that the
 * shard has no preferred leader. */
static void assert_sites(struct meta_world *w, const char *expected)
{
    const struct meta_shard *s = meta_keyspace_shard_at(&w->meta, 2, 0);

    assert_int_equal(s->preferred_leader.v, 0);
    assert_string_equal(meta_world_members(w, s->group.v), expected);
}

static void mode_multi_requires_feature_level(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "");
    w.meta.cluster.feature_level = META_FEATURE_MULTI - 1;
    assert_string_equal(meta_world_command(&w, "KEYSPACE CREATE a MODE multi"),
                        "-BADPOLICY MODE multi is not available until all servers run a "
                        "version that supports it; upgrade them, or use MODE raft\r\n");
    meta_world_set_feature_level(&w, META_FEATURE_MULTI);
    create(&w, "KEYSPACE CREATE a MODE multi");
    meta_world_free(&w);
}

static void keyspace_info_reports_multi_policy_and_script(void **state)
{
    (void)state;
    struct meta_world w;

    create_multi_capable_cluster(&w, 1);
    create(&w, "KEYSPACE CREATE a MODE multi CONFLICT merge SCRIPT return--\001");
    /* The metadata must have its own copy of the script. */
    memset(w.log.at, 'x', w.log.len);
    const char *info = meta_world_command(&w, "KEYSPACE INFO a");
    assert_memory_equal(info, "*22\r\n", 5);
    assert_null(strstr(info, "learners"));
    assert_non_null(strstr(info, "$10\r\ndurability\r\n$5\r\nfsync\r\n"
                                 "$8\r\nconflict\r\n$5\r\nmerge\r\n"
                                 "$6\r\nstrict\r\n$2\r\nno\r\n"
                                 "$6\r\nscript\r\n$9\r\nreturn--\001\r\n"
                                 "$9\r\nmaxmemory\r\n:0\r\n"));
    assert_string_equal(meta_world_command(&w, "KEYSPACE ALTER a CONFLICT crdt"), ":2\r\n");
    info = meta_world_command(&w, "KEYSPACE INFO a");
    assert_memory_equal(info, "*20\r\n", 5);
    assert_null(strstr(info, "script"));
    meta_world_free(&w);
}

static void alter_bumps_target_version_only_if_site_rules_change(void **state)
{
    (void)state;
    struct meta_world w;

    create_multi_capable_cluster(&w, 1);
    create(&w, "KEYSPACE CREATE a MODE multi CONFLICT siblings");
    meta_world_settle_shards(&w);
    const struct meta_shard *s = meta_keyspace_shard_at(&w.meta, 2, 0);
    meta_world_command(&w, "KEYSPACE ALTER a CONFLICT merge SCRIPT x=1 STRICT yes");
    assert_int_equal(s->version, 0);
    meta_world_command(&w, "KEYSPACE ALTER a DURABILITY memory");
    assert_int_equal(s->version, 1);
    assert_false(s->settled);
    const struct raft_rules rules = meta_raft_rules(
        &meta_keyspace_by_name(&w.meta, BYTES_OF("a"))->policy, 1);
    assert_true(rules.skips_fsync);
    assert_false(rules.replies_before_commit);
    meta_world_free(&w);
}

static void every_multi_replica_is_a_site(void **state)
{
    (void)state;
    struct meta_world w;

    create_multi_capable_cluster(&w, 2);
    create(&w, "KEYSPACE CREATE a MODE multi REPLICAS 4");
    assert_sites(&w, "1 2");
    for (int i = 0; i < 3; i++)
        meta_world_join(&w, "");
    meta_world_plan(&w);
    assert_sites(&w, "1 2 3 4");
    meta_world_command(&w, "KEYSPACE ALTER a REPLICAS 2");
    assert_int_equal(meta_keyspace_shard_at(&w.meta, 2, 0)->n_voters, 2);
    assert_int_equal(meta_keyspace_shard_at(&w.meta, 2, 0)->n_old, 2);
    meta_world_free(&w);
}

/* A lost site may have writes that no other site has received. */
static void lost_site_is_replaced_only_after_server_remove(void **state)
{
    (void)state;
    struct meta_world w;

    create_multi_capable_cluster(&w, 4);
    create(&w, "KEYSPACE CREATE a MODE multi");
    meta_world_command(&w, "KEYSPACE CREATE b MODE raft");
    assert_sites(&w, "1 2 4");
    w.lost = 1u << 4;
    meta_world_plan(&w);
    assert_sites(&w, "1 2 4");
    const struct meta_shard *raft = meta_keyspace_shard_at(&w.meta, 3, 0);
    for (uint8_t i = 0; i < raft->n_voters; i++)
        assert_int_not_equal(raft->voters[i].v, 4);
    meta_world_command(&w, "SERVER REMOVE n4");
    meta_world_plan(&w);
    assert_sites(&w, "1 2 3");
    assert_null(meta_server(&w.meta, (struct server_id){4}));
    meta_world_free(&w);
}

static void unreachable_server_gets_no_site_until_it_returns(void **state)
{
    (void)state;
    struct meta_world w;

    create_multi_capable_cluster(&w, 3);
    w.unreachable = 1u << 2;
    create(&w, "KEYSPACE CREATE a MODE multi");
    meta_world_plan(&w);
    assert_sites(&w, "1 3");
    w.unreachable = 0;
    meta_world_plan(&w);
    assert_sites(&w, "1 2 3");
    meta_world_free(&w);
}

/* Server 3 is new and has no sites, so balancing would move sites from servers 1 and
 * 2. */
static void rebalancing_moves_no_site_from_unreachable_server(void **state)
{
    (void)state;
    for (int is_unreachable = 0; is_unreachable < 2; is_unreachable++) {
        struct meta_world w;
        uint32_t at_2 = 0;
        create_multi_capable_cluster(&w, 2);
        create(&w, "KEYSPACE CREATE a MODE multi REPLICAS 2 SHARDS 12");
        meta_world_join(&w, "");
        w.unreachable = is_unreachable != 0 ? 1u << 2 : 0;
        meta_world_plan(&w);
        for (uint32_t i = 0; i < 12; i++)
            at_2 += meta_shard_has_member(meta_keyspace_shard_at(&w.meta, 2, i),
                                          (struct server_id){2});
        assert_int_equal(at_2 == 12, is_unreachable);
        meta_world_free(&w);
    }
}

/* Calls meta_plan_placement() until nothing changes, without letting any shard reach its target. */
static void plan_without_settling(struct meta_world *w)
{
    const struct meta_observer observer = meta_world_observer(w);

    do {
        if (meta_plan_placement(&w->meta, &observer, &w->planner,
                                &(struct meta_change){&w->effects}))
            meta_world_commit(w);
    } while (!w->planner.is_idle);
}

/* The new site has no data yet, so the old site must keep serving. */
static void last_site_is_removed_only_after_new_site_has_its_data(void **state)
{
    (void)state;
    struct meta_world w;
    char line[40];

    create_multi_capable_cluster(&w, 4);
    create(&w, "KEYSPACE CREATE a MODE multi REPLICAS 1");
    meta_world_plan(&w);
    const struct meta_shard *s = meta_keyspace_shard_at(&w.meta, 2, 0);
    const struct server_id first = s->voters[0];
    snprintf(line, sizeof line, "SERVER DRAIN n%u", first.v);
    assert_string_equal(meta_world_command(&w, line), "+OK\r\n");
    plan_without_settling(&w);
    assert_int_equal(s->n_voters, 2);
    assert_true(meta_shard_has_member(s, first));
    meta_world_settle_shards(&w);
    plan_without_settling(&w);
    assert_int_equal(s->n_voters, 1);
    assert_false(meta_shard_has_member(s, first));
    /* The old site remains until the new site has all its data. */
    assert_true(meta_shard_may_have_replica(s, first));
    meta_world_free(&w);
}

static void change_replicas(struct meta_world *w, uint32_t n)
{
    char line[40];

    snprintf(line, sizeof line, "KEYSPACE ALTER a REPLICAS %u", n);
    assert_string_equal(meta_world_command(w, line), ":2\r\n");
    plan_without_settling(w);
}

static void record_shows_when_a_dropped_server_was_added_again(void **state)
{
    (void)state;
    for (uint32_t level = META_FEATURE_JOIN_VERSIONS - 1; level <= META_FEATURE_JOIN_VERSIONS;
         level++) {
        struct meta_world w;

        create_multi_capable_cluster(&w, 2);
        meta_world_set_feature_level(&w, level);
        create(&w, "KEYSPACE CREATE a MODE multi REPLICAS 2");
        meta_world_plan(&w);
        const struct meta_shard *s = meta_keyspace_shard_at(&w.meta, 2, 0);
        change_replicas(&w, 1);
        const struct server_id leaver = s->old[0];
        change_replicas(&w, 2); /* The departure is cancelled, so the replica stays valid. */
        assert_int_equal(s->n_voters, 2);
        assert_int_equal(s->n_joins, 0);

        meta_world_plan(&w);
        change_replicas(&w, 1);
        meta_world_plan(&w);
        assert_false(meta_shard_may_have_replica(s, leaver));
        change_replicas(&w, 2);
        const uint64_t expected = level < META_FEATURE_JOIN_VERSIONS ? 0 : s->version;
        assert_int_equal(meta_shard_join_version(s, leaver), expected);
        meta_world_plan(&w);
        change_replicas(&w, 1);
        assert_int_equal(meta_shard_join_version(s, leaver), expected);
        meta_world_plan(&w);
        assert_int_equal(s->n_joins, 0);
        meta_world_free(&w);
    }
}

static void activate_is_refused_for_unreachable_leaving_server(void **state)
{
    (void)state;
    struct meta_world w;

    create_multi_capable_cluster(&w, 4);
    create(&w, "KEYSPACE CREATE a MODE multi REPLICAS 2");
    w.unreachable = 1u << 3;
    assert_string_equal(meta_world_command(&w, "SERVER REMOVE n3"), "+OK\r\n");
    assert_string_equal(
        meta_world_command(&w, "SERVER ACTIVATE n3"),
        "-ERR 'n3' is being removed and is unreachable, and MODE multi keyspaces may "
        "already have dropped its replicas; start it first\r\n");
    w.unreachable = 0;
    assert_string_equal(meta_world_command(&w, "SERVER ACTIVATE n3"), "+OK\r\n");
    meta_world_free(&w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(mode_multi_requires_feature_level),
        cmocka_unit_test(keyspace_info_reports_multi_policy_and_script),
        cmocka_unit_test(alter_bumps_target_version_only_if_site_rules_change),
        cmocka_unit_test(every_multi_replica_is_a_site),
        cmocka_unit_test(lost_site_is_replaced_only_after_server_remove),
        cmocka_unit_test(unreachable_server_gets_no_site_until_it_returns),
        cmocka_unit_test(rebalancing_moves_no_site_from_unreachable_server),
        cmocka_unit_test(last_site_is_removed_only_after_new_site_has_its_data),
        cmocka_unit_test(record_shows_when_a_dropped_server_was_added_again),
        cmocka_unit_test(activate_is_refused_for_unreachable_leaving_server),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
