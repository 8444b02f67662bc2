/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the metadata changes that rebuild a corrupt MODE multi or MODE paxos replica. */
#include "meta/withdrawal.h"

#include "meta/postponement.h"
#include "meta_world.h"
#include "unit.h"

/* The shard of the first keyspace after `default`. */
static const struct group_id group = {2};

static const struct meta_shard *tested_shard_record(const struct meta_world *w)
{
    return meta_shard(&w->meta, group);
}

static void create_cluster_with_keyspace(struct meta_world *w, const char *create)
{
    meta_world_init(w, "");
    meta_world_set_feature_level(w, META_FEATURE_LEVEL_MAX);
    (void)meta_world_join(w, "");
    (void)meta_world_join(w, "");
    (void)meta_world_command(w, create);
    meta_world_settle_shards(w);
    (void)meta_world_plan(w);
    assert_string_equal(meta_world_members(w, group.v), "1 2 3");
}

/* Executes a command and plans, but completes no membership change. */
static void begin_change(struct meta_world *w, const char *command)
{
    const struct meta_observer observer = meta_world_observer(w);

    w->manual_completion = true;
    (void)meta_world_command(w, command);
    do {
        (void)meta_plan_placement(&w->meta, &observer, &w->planner,
                                  &(struct meta_change){&w->effects});
        meta_world_commit(w);
    } while (!w->planner.is_idle);
}

static bool withdraw_or_readmit(struct meta_world *w, bool withdraws, uint32_t id)
{
    struct meta_change change = {&w->effects};
    const struct server_id server = {id};
    const uint64_t version = tested_shard_record(w)->version;
    const bool changed = withdraws
                             ? meta_withdraw_replica(&w->meta, group, server, version, false,
                                                     &change)
                             : meta_readmit_replica(&w->meta, group, server, version, &change);

    meta_world_commit(w);
    return changed;
}

static void planner_waits_for_withdrawn_server(void **state)
{
    struct meta_world w;

    (void)state;
    create_cluster_with_keyspace(&w, "KEYSPACE CREATE k MODE multi CONFLICT lww");
    assert_true(withdraw_or_readmit(&w, true, 2));
    meta_world_settle_shards(&w);
    (void)meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, group.v), "1 3");
    assert_false(withdraw_or_readmit(&w, true, 3));
    assert_true(withdraw_or_readmit(&w, false, 2));
    assert_string_equal(meta_world_members(&w, group.v), "1 2 3");
    assert_int_equal(tested_shard_record(&w)->n_withdrawn, 0);
    meta_world_free(&w);
}

static void alter_does_not_add_a_withdrawn_server(void **state)
{
    struct meta_world w;

    (void)state;
    create_cluster_with_keyspace(&w, "KEYSPACE CREATE k MODE multi CONFLICT lww");
    assert_true(withdraw_or_readmit(&w, true, 2));
    meta_world_settle_shards(&w);
    begin_change(&w, "KEYSPACE ALTER k REPLICAS 4");
    assert_string_equal(meta_world_members(&w, group.v), "1 3");
    meta_world_free(&w);
}

static void last_member_cannot_withdraw_and_readmit_cancels_withdrawal(void **state)
{
    struct meta_world w;

    (void)state;
    create_cluster_with_keyspace(&w, "KEYSPACE CREATE k MODE paxos");
    assert_true(withdraw_or_readmit(&w, true, 1));
    assert_true(withdraw_or_readmit(&w, true, 3));
    assert_int_equal(tested_shard_record(&w)->n_old, 3);
    assert_false(withdraw_or_readmit(&w, true, 2));
    assert_true(withdraw_or_readmit(&w, false, 3));
    assert_string_equal(meta_world_members(&w, group.v), "1 2 3");
    assert_true(tested_shard_record(&w)->settled);
    meta_world_free(&w);
}

static void one_of_two_acceptors_can_withdraw_during_another_rebuild(void **state)
{
    struct meta_world w;

    (void)state;
    create_cluster_with_keyspace(&w, "KEYSPACE CREATE k MODE paxos");
    assert_true(withdraw_or_readmit(&w, true, 3));
    meta_world_settle_shards(&w);
    assert_true(withdraw_or_readmit(&w, false, 3));
    assert_false(withdraw_or_readmit(&w, true, 3));
    assert_true(withdraw_or_readmit(&w, true, 1));
    assert_false(meta_shard_may_have_replica(tested_shard_record(&w), (struct server_id){1}));
    assert_int_equal(tested_shard_record(&w)->n_old, 1);
    assert_int_equal(tested_shard_record(&w)->old[0].v, 2);
    assert_false(withdraw_or_readmit(&w, true, 2));
    meta_world_settle_shards(&w);
    assert_true(withdraw_or_readmit(&w, false, 1));
    assert_string_equal(meta_world_members(&w, group.v), "1 2 3");
    meta_world_free(&w);
}

static void withdrawal_of_sole_remaining_member_cancels_shrink(void **state)
{
    static const char *const creations[] = {"KEYSPACE CREATE k MODE paxos",
                                            "KEYSPACE CREATE k MODE multi CONFLICT lww"};
    struct meta_world w;

    (void)state;
    for (size_t i = 0; i < 2; i++) {
        create_cluster_with_keyspace(&w, creations[i]);
        begin_change(&w, "KEYSPACE ALTER k REPLICAS 1");
        assert_true(meta_is_shrinking_below_three(&w.meta, tested_shard_record(&w)) &&
                    tested_shard_record(&w)->n_voters == 1);
        const struct server_id survivor = tested_shard_record(&w)->voters[0];
        assert_true(withdraw_or_readmit(&w, true, survivor.v));
        assert_int_equal(tested_shard_record(&w)->n_voters, 2);
        assert_true(!meta_shard_has_member(tested_shard_record(&w), survivor) &&
                    meta_shard_may_have_replica(tested_shard_record(&w), survivor));
        meta_world_free(&w);
    }
}

static void paxos_learner_never_replaces_the_only_voter(void **state)
{
    struct meta_world w;

    (void)state;
    create_cluster_with_keyspace(&w, "KEYSPACE CREATE k MODE paxos");
    (void)meta_world_command(&w, "KEYSPACE ALTER k REPLICAS 2");
    (void)meta_world_plan(&w);
    meta_world_settle_shards(&w);
    assert_true(tested_shard_record(&w)->n_voters == 1 && tested_shard_record(&w)->n_learners == 1);
    const struct server_id voter = tested_shard_record(&w)->voters[0];
    begin_change(&w, "KEYSPACE ALTER k REPLICAS 3");
    assert_false(tested_shard_record(&w)->settled);
    assert_false(withdraw_or_readmit(&w, true, voter.v));
    meta_world_free(&w);
}

static void planner_does_not_wait_for_lost_withdrawn_server(void **state)
{
    struct meta_world w;

    (void)state;
    create_cluster_with_keyspace(&w, "KEYSPACE CREATE k MODE paxos");
    assert_true(withdraw_or_readmit(&w, true, 3));
    meta_world_settle_shards(&w);
    w.lost = 1 << 3;
    (void)meta_world_plan(&w);
    assert_int_equal(tested_shard_record(&w)->n_withdrawn, 0);
    meta_world_free(&w);
}

static void withdrawal_with_wrong_version_is_ignored(void **state)
{
    struct meta_world w;
    struct meta_change change = {&w.effects};

    (void)state;
    create_cluster_with_keyspace(&w, "KEYSPACE CREATE k MODE paxos");
    assert_false(meta_withdraw_replica(&w.meta, group, (struct server_id){1},
                                       tested_shard_record(&w)->version + 1, false, &change));
    meta_world_free(&w);
}

static bool try_postpone_change(struct meta_world *w, struct server_id id)
{
    const bool changed = meta_postpone_membership_change(
        &w->meta, group, id, tested_shard_record(w)->version, &(struct meta_change){&w->effects});

    meta_world_commit(w);
    return changed;
}

static void postponed_change_restarts_only_after_resume(void **state)
{
    static const char *const creates[] = {"KEYSPACE CREATE k MODE paxos",
                                          "KEYSPACE CREATE k MODE multi CONFLICT lww"};

    (void)state;
    for (size_t i = 0; i < 2; i++) {
        struct meta_world w;
        struct meta_change change = {&w.effects};
        create_cluster_with_keyspace(&w, creates[i]);
        (void)meta_world_command(&w, "KEYSPACE ALTER k REPLICAS 1");
        (void)meta_world_plan(&w);
        const struct server_id only = tested_shard_record(&w)->voters[0];
        assert_false(try_postpone_change(&w, only));
        begin_change(&w, "KEYSPACE ALTER k REPLICAS 3");
        if (i == 0) assert_false(try_postpone_change(&w, (struct server_id){only.v % 3 + 1}));
        assert_true(try_postpone_change(&w, only));
        (void)meta_world_plan(&w);
        assert_true(tested_shard_record(&w)->is_postponed && tested_shard_record(&w)->settled);
        assert_int_equal(tested_shard_record(&w)->n_voters, 1);
        assert_int_equal(tested_shard_record(&w)->voters[0].v, only.v);
        assert_false(
            meta_end_postponement(&w.meta, group, tested_shard_record(&w)->version - 1, &change));
        assert_true(
            meta_end_postponement(&w.meta, group, tested_shard_record(&w)->version, &change));
        meta_world_commit(&w);
        (void)meta_world_plan(&w);
        assert_string_equal(meta_world_members(&w, group.v), "1 2 3");
        meta_world_free(&w);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(planner_waits_for_withdrawn_server),
        cmocka_unit_test(alter_does_not_add_a_withdrawn_server),
        cmocka_unit_test(last_member_cannot_withdraw_and_readmit_cancels_withdrawal),
        cmocka_unit_test(one_of_two_acceptors_can_withdraw_during_another_rebuild),
        cmocka_unit_test(withdrawal_of_sole_remaining_member_cancels_shrink),
        cmocka_unit_test(paxos_learner_never_replaces_the_only_voter),
        cmocka_unit_test(planner_does_not_wait_for_lost_withdrawn_server),
        cmocka_unit_test(withdrawal_with_wrong_version_is_ignored),
        cmocka_unit_test(postponed_change_restarts_only_after_resume),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
