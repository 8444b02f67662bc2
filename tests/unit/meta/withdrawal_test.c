/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the metadata changes that rebuild a corrupt MODE multi or MODE paxos replica. */
#include "meta/withdrawal.h"

#include "meta/postponement.h"
#include "meta_world.h"
#include "unit.h"

/* The shard of the first keyspace after `default`. */
static const struct group_id group = {2};

static const struct meta_shard *record(const struct meta_world *w)
{
    return meta_shard(&w->meta, group);
}

static void start(struct meta_world *w, const char *create)
{
    meta_world_found(w, "");
    meta_world_raise(w, META_FEATURE_LEVEL_MAX);
    (void)meta_world_join(w, "");
    (void)meta_world_join(w, "");
    (void)meta_world_command(w, create);
    meta_world_arrive(w);
    (void)meta_world_plan(w);
    assert_string_equal(meta_world_members(w, group.v), "1 2 3");
}

/* Executes a command and plans, but completes no membership change. */
static void begin_change(struct meta_world *w, const char *command)
{
    const struct meta_observer judge = meta_world_judge(w);

    w->unsettled = true;
    (void)meta_world_command(w, command);
    do {
        (void)meta_plan_placement(&w->meta, &judge, &w->planner,
                                  &(struct meta_change){&w->effects});
        meta_world_commit(w);
    } while (!w->planner.is_idle);
}

static bool request(struct meta_world *w, bool withdraws, uint32_t id)
{
    struct meta_change change = {&w->effects};
    const struct server_id server = {id};
    const uint64_t version = record(w)->version;
    const bool changed = withdraws
                             ? meta_withdraw_replica(&w->meta, group, server, version, false,
                                                     &change)
                             : meta_readmit_replica(&w->meta, group, server, version, &change);

    meta_world_commit(w);
    return changed;
}

static void test_the_planner_waits_for_a_withdrawn_server(void **state)
{
    struct meta_world w;

    (void)state;
    start(&w, "KEYSPACE CREATE k MODE multi CONFLICT lww");
    assert_true(request(&w, true, 2));
    meta_world_arrive(&w);
    (void)meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, group.v), "1 3");
    assert_false(request(&w, true, 3));
    assert_true(request(&w, false, 2));
    assert_string_equal(meta_world_members(&w, group.v), "1 2 3");
    assert_int_equal(record(&w)->n_withdrawn, 0);
    meta_world_free(&w);
}

static void test_the_last_member_stays_and_a_withdrawal_can_be_cancelled(void **state)
{
    struct meta_world w;

    (void)state;
    start(&w, "KEYSPACE CREATE k MODE paxos");
    assert_true(request(&w, true, 1));
    assert_true(request(&w, true, 3));
    assert_int_equal(record(&w)->n_old, 3);
    assert_false(request(&w, true, 2));
    assert_true(request(&w, false, 3));
    assert_string_equal(meta_world_members(&w, group.v), "1 2 3");
    assert_true(record(&w)->settled);
    meta_world_free(&w);
}

static void test_one_of_two_acceptors_leaves_during_another_rebuild(void **state)
{
    struct meta_world w;

    (void)state;
    start(&w, "KEYSPACE CREATE k MODE paxos");
    assert_true(request(&w, true, 3));
    meta_world_arrive(&w);
    assert_true(request(&w, false, 3));
    assert_false(request(&w, true, 3));
    assert_true(request(&w, true, 1));
    assert_false(meta_shard_may_have_replica(record(&w), (struct server_id){1}));
    assert_int_equal(record(&w)->n_old, 1);
    assert_int_equal(record(&w)->old[0].v, 2);
    assert_false(request(&w, true, 2));
    meta_world_arrive(&w);
    assert_true(request(&w, false, 1));
    assert_string_equal(meta_world_members(&w, group.v), "1 2 3");
    meta_world_free(&w);
}

static void test_the_last_survivor_cancels_the_change(void **state)
{
    static const char *const creations[] = {"KEYSPACE CREATE k MODE paxos",
                                            "KEYSPACE CREATE k MODE multi CONFLICT lww"};
    struct meta_world w;

    (void)state;
    for (size_t i = 0; i < 2; i++) {
        start(&w, creations[i]);
        begin_change(&w, "KEYSPACE ALTER k REPLICAS 1");
        assert_true(meta_is_shrinking_below_three(&w.meta, record(&w)) &&
                    record(&w)->n_voters == 1);
        const struct server_id survivor = record(&w)->voters[0];
        assert_true(request(&w, true, survivor.v));
        assert_int_equal(record(&w)->n_voters, 2);
        assert_true(!meta_shard_has_member(record(&w), survivor) &&
                    meta_shard_may_have_replica(record(&w), survivor));
        meta_world_free(&w);
    }
}

static void test_a_paxos_learner_never_replaces_the_only_voter(void **state)
{
    struct meta_world w;

    (void)state;
    start(&w, "KEYSPACE CREATE k MODE paxos");
    (void)meta_world_command(&w, "KEYSPACE ALTER k REPLICAS 2");
    (void)meta_world_plan(&w);
    meta_world_arrive(&w);
    assert_true(record(&w)->n_voters == 1 && record(&w)->n_learners == 1);
    const struct server_id voter = record(&w)->voters[0];
    begin_change(&w, "KEYSPACE ALTER k REPLICAS 3");
    assert_false(record(&w)->settled);
    assert_false(request(&w, true, voter.v));
    meta_world_free(&w);
}

static void test_a_lost_server_is_not_waited_for(void **state)
{
    struct meta_world w;

    (void)state;
    start(&w, "KEYSPACE CREATE k MODE paxos");
    assert_true(request(&w, true, 3));
    meta_world_arrive(&w);
    w.lost = 1 << 3;
    (void)meta_world_plan(&w);
    assert_int_equal(record(&w)->n_withdrawn, 0);
    meta_world_free(&w);
}

static void test_an_outdated_request_is_ignored(void **state)
{
    struct meta_world w;
    struct meta_change change = {&w.effects};

    (void)state;
    start(&w, "KEYSPACE CREATE k MODE paxos");
    assert_false(meta_withdraw_replica(&w.meta, group, (struct server_id){1},
                                       record(&w)->version + 1, false, &change));
    meta_world_free(&w);
}

static bool postpone(struct meta_world *w, struct server_id id)
{
    const bool changed = meta_postpone_membership_change(&w->meta, group, id, record(w)->version,
                                                         &(struct meta_change){&w->effects});

    meta_world_commit(w);
    return changed;
}

static void test_a_postponed_change_starts_again_only_after_resume(void **state)
{
    static const char *const creates[] = {"KEYSPACE CREATE k MODE paxos",
                                          "KEYSPACE CREATE k MODE multi CONFLICT lww"};

    (void)state;
    for (size_t i = 0; i < 2; i++) {
        struct meta_world w;
        struct meta_change change = {&w.effects};
        start(&w, creates[i]);
        (void)meta_world_command(&w, "KEYSPACE ALTER k REPLICAS 1");
        (void)meta_world_plan(&w);
        const struct server_id only = record(&w)->voters[0];
        assert_false(postpone(&w, only));
        begin_change(&w, "KEYSPACE ALTER k REPLICAS 3");
        if (i == 0) assert_false(postpone(&w, (struct server_id){only.v % 3 + 1}));
        assert_true(postpone(&w, only));
        (void)meta_world_plan(&w);
        assert_true(record(&w)->is_postponed && record(&w)->settled);
        assert_int_equal(record(&w)->n_voters, 1);
        assert_int_equal(record(&w)->voters[0].v, only.v);
        assert_false(meta_end_postponement(&w.meta, group, record(&w)->version - 1, &change));
        assert_true(meta_end_postponement(&w.meta, group, record(&w)->version, &change));
        meta_world_commit(&w);
        (void)meta_world_plan(&w);
        assert_string_equal(meta_world_members(&w, group.v), "1 2 3");
        meta_world_free(&w);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_the_planner_waits_for_a_withdrawn_server),
        cmocka_unit_test(test_the_last_member_stays_and_a_withdrawal_can_be_cancelled),
        cmocka_unit_test(test_one_of_two_acceptors_leaves_during_another_rebuild),
        cmocka_unit_test(test_the_last_survivor_cancels_the_change),
        cmocka_unit_test(test_a_paxos_learner_never_replaces_the_only_voter),
        cmocka_unit_test(test_a_lost_server_is_not_waited_for),
        cmocka_unit_test(test_an_outdated_request_is_ignored),
        cmocka_unit_test(test_a_postponed_change_starts_again_only_after_resume),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
