/* SPDX-License-Identifier: Apache-2.0 */
/* Tests forced failover and moving a single voter (src/meta/commands/failover.c). In both cases the
 * meta shard chooses a shard's leader without an election. */
#include "unit.h"

#include "meta/record.h"
#include "meta_world.h"

static const struct meta_shard *first_shard_of_keyspace(const struct meta_world *w,
                                                        const char *name)
{
    const struct meta_keyspace *k = meta_keyspace_by_name(&w->meta, bytes_of_str(name));

    assert_non_null(k);
    return meta_keyspace_shard_at(&w->meta, k->id, 0);
}

struct failover_fixture {
    struct meta_world w;
    struct meta_change change;
};

/* Creates a cluster of three servers, and a keyspace "p" whose shard has one voter and
 * two learners. */
static void failover_fixture_init(struct failover_fixture *s)
{
    meta_world_init(&s->w, "");
    (void)meta_world_join(&s->w, "");
    (void)meta_world_join(&s->w, "");
    (void)meta_world_command(&s->w, "KEYSPACE CREATE p MODE primary FAILOVER manual");
    (void)meta_world_plan(&s->w);
    assert_int_equal(first_shard_of_keyspace(&s->w, "p")->n_voters, 1);
    assert_int_equal(first_shard_of_keyspace(&s->w, "p")->n_learners, 2);
    s->change = (struct meta_change){&s->w.effects};
}

static void failover_fixture_free(struct failover_fixture *s)
{
    meta_world_free(&s->w);
}

static void failover_chooses_longest_log_of_newest_term(void **state)
{
    struct failover_fixture s;
    (void)state;
    failover_fixture_init(&s);
    const uint32_t keyspace = first_shard_of_keyspace(&s.w, "p")->keyspace;
    const struct group_id group = first_shard_of_keyspace(&s.w, "p")->group;

    assert_true(meta_begin_forced_failover(&s.w.meta, keyspace, (struct server_id){0}, &s.change));
    meta_world_commit(&s.w);
    assert_int_equal(first_shard_of_keyspace(&s.w, "p")->epoch, 1);
    assert_int_equal(first_shard_of_keyspace(&s.w, "p")->forced_failover, FORCED_FAILOVER_FENCED);

    const struct meta_failover_report reports[] = {
        {{9}, {90}, {900}, false}, /* Server 9 is not a member. */
        {{1}, {3}, {99}, false},   /* P12: a longer log, but with an older term. */
        {{2}, {4}, {50}, false},
        {{3}, {4}, {51}, false},
    };
    assert_false(
        /* The epoch does not match. */
        meta_choose_failover_leader(&s.w.meta, group, 2, reports, 4, &s.change));
    assert_false(meta_choose_failover_leader(&s.w.meta, group, 1, reports, 1, &s.change));
    assert_true(meta_choose_failover_leader(&s.w.meta, group, 1, reports, 4, &s.change));
    meta_world_commit(&s.w);
    const struct meta_shard *shard = first_shard_of_keyspace(&s.w, "p");
    assert_int_equal(shard->forced_failover, FORCED_FAILOVER_NAMED);
    assert_int_equal(shard->failover_leader.v, 3);
    assert_int_equal(shard->n_voters, 1);
    assert_int_equal(shard->voters[0].v, 3);
    assert_int_equal(shard->n_learners, 2);
    /* The leader is chosen only once. */
    assert_false(meta_choose_failover_leader(&s.w.meta, group, 1, reports, 4, &s.change));
    failover_fixture_free(&s);
}

static void failover_prefers_requested_server_among_equal_logs(void **state)
{
    struct failover_fixture s;
    (void)state;
    failover_fixture_init(&s);
    const struct meta_failover_report reports[] = {
        {{1}, {4}, {50}, false}, {{2}, {4}, {50}, false}, {{3}, {4}, {49}, false}};
    const struct group_id group = first_shard_of_keyspace(&s.w, "p")->group;

    for (uint32_t requested = 1; requested <= 3; requested++) {
        assert_true(meta_begin_forced_failover(&s.w.meta,
                                               first_shard_of_keyspace(&s.w, "p")->keyspace,
                                               (struct server_id){requested}, &s.change));
        meta_world_commit(&s.w);
        assert_true(
            meta_choose_failover_leader(&s.w.meta, group, requested, reports, 3, &s.change));
        meta_world_commit(&s.w);
        assert_int_equal(first_shard_of_keyspace(&s.w, "p")->failover_leader.v,
                         requested == 2 ? 2 : 1);
        /* The requested server becomes the preferred leader in either case. */
        assert_int_equal(first_shard_of_keyspace(&s.w, "p")->preferred_leader.v, requested);
    }
    failover_fixture_free(&s);
}

static void reports_needed_for_lossless_failover_depend_on_policy(void **state)
{
    struct policy p = policy_default(MODE_PRIMARY);
    struct meta_shard s = {.settled = true, .n_voters = 3};
    (void)state;
    assert_int_equal(meta_failover_reports_needed(&p, &s), 3);
    p.ack = 1;
    assert_int_equal(meta_failover_reports_needed(&p, &s), 2);
    /* With ACK all, one replica has every write, but any two can renew a lease. */
    p.ack = ACK_ALL;
    assert_int_equal(meta_failover_reports_needed(&p, &s), 2);
    p.failover = FAILOVER_MANUAL;
    assert_int_equal(meta_failover_reports_needed(&p, &s), 1);
    p.failover = FAILOVER_AUTO;
    s.n_learners = 2; /* Learners do not acknowledge writes. */
    assert_int_equal(meta_failover_reports_needed(&p, &s), 4);
    p = policy_default(MODE_RAFT);
    assert_int_equal(meta_failover_reports_needed(&p, &s), 4);
    s.n_learners = 0;
    assert_int_equal(meta_failover_reports_needed(&p, &s), 2);
    /* A membership change is in progress, so the shard may still have a single voter. */
    s.settled = false;
    s.n_old = 1;
    assert_int_equal(meta_failover_reports_needed(&p, &s), 4);
}

static void failover_is_marked_lossless_only_with_enough_reports(void **state)
{
    (void)state;
    for (uint32_t n = 2; n <= 3; n++) {
        struct failover_fixture s;
        failover_fixture_init(&s);
        const uint32_t keyspace = first_shard_of_keyspace(&s.w, "p")->keyspace;
        const struct group_id group = first_shard_of_keyspace(&s.w, "p")->group;
        const struct meta_failover_report reports[] = {
            {{1}, {4}, {50}, false}, {{2}, {4}, {50}, false}, {{3}, {4}, {49}, false}};

        (void)meta_mark_shard_settled(&s.w.meta, group, first_shard_of_keyspace(&s.w, "p")->version,
                                      &s.change);
        meta_world_commit(&s.w);
        assert_true(
            meta_begin_forced_failover(&s.w.meta, keyspace, (struct server_id){0}, &s.change));
        meta_world_commit(&s.w);
        assert_true(meta_choose_failover_leader(&s.w.meta, group, 1, reports, n, &s.change));
        meta_world_commit(&s.w);
        assert_int_equal(first_shard_of_keyspace(&s.w, "p")->failover_reports,
                         n == 3 ? 3 | META_FAILOVER_LOSSLESS : n);
        failover_fixture_free(&s);
    }
}

/* The servers of the new target have no data yet. The only server with the writes is
 * leaving the shard. */
static void failover_can_choose_leaving_member_with_longest_log(void **state)
{
    (void)state;
    for (uint32_t n = 1; n <= 2; n++) {
        struct failover_fixture s;
        failover_fixture_init(&s);
        struct meta_shard shard = *first_shard_of_keyspace(&s.w, "p");
        shard.n_voters = shard.n_learners = shard.n_old = 1;
        shard.voters[0].v = 2;
        shard.learners[0].v = 3;
        shard.old[0].v = 1;
        shard.settled = false;
        record_put_shard(s.change.effects, &shard, false);
        meta_world_commit(&s.w);
        const struct meta_failover_report reports[] = {
            {{1}, {4}, {50}, false}, {{2}, {0}, {0}, false}, {{3}, {0}, {0}, false}};

        (void)meta_begin_forced_failover(&s.w.meta, shard.keyspace, (struct server_id){0},
                                         &s.change);
        meta_world_commit(&s.w);
        assert_true(
            meta_choose_failover_leader(&s.w.meta, shard.group, 1, reports, n + 1, &s.change));
        meta_world_commit(&s.w);
        const struct meta_shard *updated = first_shard_of_keyspace(&s.w, "p");
        assert_int_equal(updated->failover_leader.v, 1);
        assert_string_equal(meta_world_members(&s.w, shard.group.v), "1 | 2 3");
        assert_int_equal(updated->n_old, 0);
        assert_int_equal(updated->failover_reports, n == 2 ? 3 | META_FAILOVER_LOSSLESS : 2);
        failover_fixture_free(&s);
    }
}

static void failover_to_replica_awaiting_repair_is_not_lossless(void **state)
{
    (void)state;
    for (uint32_t needs_repair = 0; needs_repair <= 1; needs_repair++) {
        struct failover_fixture s;
        failover_fixture_init(&s);
        const uint32_t keyspace = first_shard_of_keyspace(&s.w, "p")->keyspace;
        const struct group_id group = first_shard_of_keyspace(&s.w, "p")->group;
        const struct meta_failover_report reports[] = {
            {{1}, {4}, {49}, false}, {{2}, {4}, {50}, needs_repair}, {{3}, {4}, {48}, false}};

        meta_world_settle_shards(&s.w);
        assert_true(
            meta_begin_forced_failover(&s.w.meta, keyspace, (struct server_id){0}, &s.change));
        meta_world_commit(&s.w);
        assert_true(meta_choose_failover_leader(&s.w.meta, group, 1, reports, 3, &s.change));
        meta_world_commit(&s.w);
        assert_int_equal(first_shard_of_keyspace(&s.w, "p")->failover_leader.v, 2);
        assert_int_equal(first_shard_of_keyspace(&s.w, "p")->failover_reports,
                         needs_repair ? 3 : 3 | META_FAILOVER_LOSSLESS);
        failover_fixture_free(&s);
    }
}

static void single_voter_moves_only_to_a_shard_member(void **state)
{
    struct failover_fixture s;
    (void)state;
    failover_fixture_init(&s);
    const uint32_t keyspace = first_shard_of_keyspace(&s.w, "p")->keyspace;
    const uint64_t version = first_shard_of_keyspace(&s.w, "p")->version;
    const struct server_id to = first_shard_of_keyspace(&s.w, "p")->learners[0];

    assert_false(meta_move_single_voter(&s.w.meta, keyspace, (struct server_id){7}, &s.change));
    s.w.effects.len = 0;
    assert_true(meta_move_single_voter(&s.w.meta, keyspace, to, &s.change));
    meta_world_commit(&s.w);
    const struct meta_shard *shard = first_shard_of_keyspace(&s.w, "p");
    assert_int_equal(shard->voters[0].v, to.v);
    assert_int_equal(shard->n_learners, 2);
    assert_int_equal(shard->version, version + 1);
    assert_false(shard->settled);
    /* The voter is already on that server. */
    assert_true(meta_move_single_voter(&s.w.meta, keyspace, to, &s.change));
    assert_int_equal(s.w.effects.len, 0);
    failover_fixture_free(&s);
}

static void failover_applies_to_all_shards_or_none(void **state)
{
    struct failover_fixture s;
    (void)state;
    failover_fixture_init(&s);
    (void)meta_world_command(&s.w, "KEYSPACE CREATE q MODE primary FAILOVER manual SHARDS 2");
    (void)meta_world_plan(&s.w);
    const uint32_t q = first_shard_of_keyspace(&s.w, "q")->keyspace;
    const struct server_id to = first_shard_of_keyspace(&s.w, "q")->learners[0];
    struct meta_shard *second = NULL;
    for (uint32_t i = 0; i < s.w.meta.n_shards; i++)
        if (s.w.meta.shards[i] == meta_keyspace_shard_at(&s.w.meta, q, 1))
            second = s.w.meta.shards[i];
    assert_non_null(second);
    const struct meta_shard original = *second;

    s.w.effects.len = 0;
    second->n_voters = 1;
    second->n_learners = 0; /* Pretend that the second shard is on another server. */
    second->voters[0].v = 9;
    assert_false(meta_move_single_voter(&s.w.meta, q, to, &s.change));
    assert_false(meta_begin_forced_failover(&s.w.meta, q, to, &s.change));
    assert_int_equal(s.w.effects.len, 0);

    *second = original;
    assert_true(meta_move_single_voter(&s.w.meta, q, to, &s.change));
    meta_world_commit(&s.w);
    assert_int_equal(first_shard_of_keyspace(&s.w, "q")->voters[0].v, to.v);
    assert_int_equal(meta_keyspace_shard_at(&s.w.meta, q, 1)->voters[0].v, to.v);
    failover_fixture_free(&s);
}

static void moving_single_voter_requires_failover_manual(void **state)
{
    struct failover_fixture s;
    (void)state;
    failover_fixture_init(&s);
    const struct meta_shard *p = first_shard_of_keyspace(&s.w, "p");
    const uint32_t keyspace = p->keyspace;
    const struct server_id to = p->learners[0];

    (void)meta_world_command(&s.w, "KEYSPACE ALTER p FAILOVER auto");
    s.w.effects.len = 0;
    assert_false(meta_move_single_voter(&s.w.meta, keyspace, to, &s.change));
    assert_false(meta_move_single_voter(&s.w.meta, 999, to, &s.change));
    assert_int_equal(s.w.effects.len, 0);
    failover_fixture_free(&s);
}

static void drain_after_failover_requires_shrink_while_servers_are_unreachable(void **state)
{
    (void)state;
    for (uint32_t unreachable = 2; unreachable <= 3; unreachable++) {
        struct meta_world w;
        const struct meta_failover_report report = {{1}, {1}, {5}, false};

        meta_world_init(&w, "");
        (void)meta_world_join(&w, "");
        (void)meta_world_join(&w, "");
        (void)meta_world_command(&w, "KEYSPACE CREATE p MODE primary");
        (void)meta_world_plan(&w);
        const struct meta_shard shard = *first_shard_of_keyspace(&w, "p");
        struct meta_change change = {&w.effects};
        assert_true(
            meta_begin_forced_failover(&w.meta, shard.keyspace, (struct server_id){0}, &change));
        meta_world_commit(&w);
        assert_true(meta_choose_failover_leader(&w.meta, shard.group, 1, &report, 1, &change));
        meta_world_commit(&w);
        /* Only keyspace "p" can refuse, because the other shards have one voter already. */
        for (uint32_t i = 0; i < w.meta.n_shards; i++)
            w.meta.shards[i]->n_voters = 1;
        w.unreachable = 1u << unreachable;
        assert_non_null(strstr(meta_world_command(&w, "SERVER DRAIN n3"), "add SHRINK"));
        meta_world_free(&w);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(failover_chooses_longest_log_of_newest_term),
        cmocka_unit_test(failover_prefers_requested_server_among_equal_logs),
        cmocka_unit_test(reports_needed_for_lossless_failover_depend_on_policy),
        cmocka_unit_test(failover_is_marked_lossless_only_with_enough_reports),
        cmocka_unit_test(failover_can_choose_leaving_member_with_longest_log),
        cmocka_unit_test(failover_to_replica_awaiting_repair_is_not_lossless),
        cmocka_unit_test(single_voter_moves_only_to_a_shard_member),
        cmocka_unit_test(failover_applies_to_all_shards_or_none),
        cmocka_unit_test(moving_single_voter_requires_failover_manual),
        cmocka_unit_test(drain_after_failover_requires_shrink_while_servers_are_unreachable),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
