/* SPDX-License-Identifier: Apache-2.0 */
/* Tests replica placement (src/meta/planner.c), the SERVER commands, and the membership
 * changes that lead to a target. A shard's target is the set of voters and learners that
 * the shard should have. */
#include "unit.h"

#include <stdio.h>

#include "base/prng.h"
#include "meta/record.h"
#include "meta_world.h"

/* Group 0 is the meta shard, and group 1 is the shard of keyspace `default`. */
static void targets_grow_as_servers_join(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "");
    assert_int_equal(meta_world_plan(&w), 0);
    assert_string_equal(meta_world_members(&w, 0), "1");
    assert_string_equal(meta_world_members(&w, 1), "1");

    meta_world_join(&w, "");
    assert_int_equal(meta_world_plan(&w), 2);
    assert_string_equal(meta_world_members(&w, 0), "1 | 2");
    assert_string_equal(meta_world_members(&w, 1), "1 | 2");

    meta_world_join(&w, "");
    assert_int_equal(meta_world_plan(&w), 2);
    assert_string_equal(meta_world_members(&w, 0), "1 2 3");
    assert_string_equal(meta_world_members(&w, 1), "1 2 3");

    meta_world_join(&w, "");
    /* No record changes: a new server is implicitly a learner of the meta shard. */
    assert_int_equal(meta_world_plan(&w), 0);
    assert_string_equal(meta_world_members(&w, 0), "1 2 3 | 4");
    assert_string_equal(meta_world_members(&w, 1), "1 2 3");

    meta_world_join(&w, "");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 0), "1 2 3 4 5");
    assert_string_equal(meta_world_members(&w, 1), "1 2 3");

    meta_world_join(&w, "");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 0), "1 2 3 4 5 | 6");
    assert_int_equal(meta_world_plan(&w), 0);
    meta_world_free(&w);
}

static void planner_changes_meta_shard_first(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "");
    meta_world_join(&w, "");
    assert_true(meta_plan_placement(&w.meta, NULL, &w.planner, &(struct meta_change){&w.effects}));
    meta_world_commit(&w);
    assert_string_equal(meta_world_members(&w, 0), "1 | 2");
    assert_string_equal(meta_world_members(&w, 1), "1");
    meta_world_free(&w);
}

static void even_replica_count_makes_one_replica_a_learner(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "");
    for (int i = 0; i < 4; i++)
        meta_world_join(&w, "");
    meta_world_plan(&w);
    meta_world_command(&w, "KEYSPACE ALTER default REPLICAS 2");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 | 2");
    meta_world_command(&w, "KEYSPACE ALTER default REPLICAS 4");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 2 3 | 4");
    meta_world_command(&w, "KEYSPACE ALTER default REPLICAS 5");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 2 3 4 5");
    meta_world_command(&w, "KEYSPACE ALTER default REPLICAS 1 LEARNERS 2");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 | 2 3");
    meta_world_free(&w);
}

static void replicas_spread_over_zones(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "a");
    meta_world_join(&w, "a");
    meta_world_join(&w, "a");
    meta_world_join(&w, "b");
    meta_world_join(&w, "c");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 4 5");

    /* Servers 2 and 3 have fewer replicas, but no zone may hold two of a shard's three
     * voters. */
    meta_world_command(&w, "KEYSPACE CREATE cart MODE raft SHARDS 30");
    uint32_t n_replicas[6] = {0};
    for (uint32_t i = 0; i < 30; i++) {
        const struct meta_shard *s = meta_keyspace_shard_at(&w.meta, 2, i);
        uint32_t in_a = 0;
        assert_int_equal(s->n_voters, 3);
        for (uint8_t v = 0; v < 3; v++) {
            in_a += s->voters[v].v <= 3;
            n_replicas[s->voters[v].v]++;
        }
        assert_int_equal(in_a, 1);
    }
    assert_int_equal(n_replicas[1] + n_replicas[2] + n_replicas[3], 30);
    for (uint32_t id = 1; id <= 3; id++)
        assert_in_range(n_replicas[id], 9, 11);
    meta_world_free(&w);
}

static void replicas_spread_evenly_over_servers(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "");
    for (int i = 0; i < 5; i++)
        meta_world_join(&w, "");
    meta_world_plan(&w);
    meta_world_command(&w, "KEYSPACE CREATE cart MODE raft SHARDS 64");
    uint32_t n_replicas[7] = {0};
    for (uint32_t i = 0; i < w.meta.n_shards; i++) {
        const struct meta_shard *s = w.meta.shards[i];
        for (uint8_t v = 0; v < s->n_voters && s->keyspace != 0; v++)
            n_replicas[s->voters[v].v]++;
    }
    for (uint32_t id = 1; id <= 6; id++)
        assert_in_range(n_replicas[id], 65 * 3 / 6, 65 * 3 / 6 + 1);
    meta_world_free(&w);
}

static void founders_are_balanced_and_never_change(void **state)
{
    (void)state;
    struct meta_world w;
    uint32_t founded[5] = {0};

    meta_world_init(&w, "");
    for (int i = 0; i < 2; i++)
        meta_world_join(&w, "");
    meta_world_plan(&w);
    meta_world_command(&w, "KEYSPACE CREATE cart MODE raft SHARDS 8");
    for (uint32_t i = 0; i < w.meta.n_shards; i++)
        if (w.meta.shards[i]->keyspace != 0) founded[w.meta.shards[i]->founder.v]++;
    for (uint32_t id = 1; id <= 3; id++)
        assert_int_equal(founded[id], 3);

    const struct meta_shard *s = meta_keyspace_shard_at(&w.meta, 2, 0);
    const uint32_t founder = s->founder.v;
    meta_world_settle_shards(&w);
    meta_world_command(&w, "KEYSPACE ALTER cart REPLICAS 1");
    meta_world_join(&w, "");
    meta_world_plan(&w);
    assert_int_equal(s->n_voters, 1);
    assert_int_equal(s->founder.v, founder);
    meta_world_free(&w);
}

/* The initial voters create the shard's Raft group, so they must not change before the
 * group has started, even if one of them is lost. */
static void unstarted_shard_keeps_its_initial_voters(void **state)
{
    (void)state;
    struct meta_world w = {0};
    const struct meta_observer observer = meta_world_observer(&w);

    meta_world_init(&w, "");
    for (int i = 0; i < 3; i++)
        meta_world_join(&w, "");
    meta_world_plan(&w);
    meta_world_command(&w, "KEYSPACE CREATE cart MODE primary");
    const struct meta_shard *s = meta_keyspace_shard_at(&w.meta, 2, 0);
    assert_true(meta_shard_is_unstarted(s));
    w.lost = 1u << s->founder.v;
    const struct meta_shard before = *s;
    while (meta_plan_placement(&w.meta, &observer, &w.planner, &(struct meta_change){&w.effects}))
        meta_world_commit(&w);
    assert_true(meta_shard_is_unstarted(s));
    assert_memory_equal(s->voters, before.voters, sizeof s->voters);
    assert_non_null(strstr(meta_world_command(&w, "KEYSPACE ALTER cart ACK 1"),
                           "-ERR keyspace 'cart' has shards that have not started yet"));
    assert_false(
        meta_move_single_voter(&w.meta, 2, before.voters[0], &(struct meta_change){&w.effects}));

    meta_world_plan(&w); /* The other two voters have started the group. */
    assert_false(meta_shard_is_unstarted(s));
    for (uint32_t i = 0; i < 3; i++)
        assert_int_not_equal(s->voters[i].v, before.founder.v);
    assert_string_equal(meta_world_command(&w, "KEYSPACE ALTER cart ACK 1"), ":2\r\n");
    meta_world_free(&w);
}

static void unreachable_server_keeps_replicas_and_gets_no_new_ones(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "");
    meta_world_join(&w, "");
    w.unreachable = 1u << 3;
    meta_world_join(&w, "");
    meta_world_plan(&w);
    /* Even an unreachable server is a learner of the meta shard. */
    assert_string_equal(meta_world_members(&w, 0), "1 | 2 3");
    assert_string_equal(meta_world_members(&w, 1), "1 | 2");

    w.unreachable = 0;
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 2 3");
    w.unreachable = 1u << 2 | 1u << 3;
    meta_world_join(&w, "");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 0), "1 2 3 | 4");
    assert_string_equal(meta_world_members(&w, 1), "1 2 3");
    meta_world_free(&w);
}

/* A shard with a single voter is unavailable if that voter is unreachable, so the choice
 * matters. */
static void shrinking_to_one_voter_prefers_reachable_leader(void **state)
{
    static const char *const alters[] = {
        "KEYSPACE ALTER default MODE primary FAILOVER manual",
        "KEYSPACE ALTER default REPLICAS 1",
    };
    (void)state;
    for (uint32_t i = 0; i < 2 * 3 * 4; i++) {
        const uint32_t unreachable = i / 2 % 3 + 1, leader = i / 6;
        struct meta_world w;
        meta_world_init(&w, "");
        meta_world_join(&w, "");
        meta_world_join(&w, "");
        meta_world_plan(&w);
        w.unreachable = 1u << unreachable;
        w.leader.v = leader;
        meta_world_command(&w, alters[i % 2]);
        meta_world_plan(&w);
        const struct meta_shard *s = meta_shard(&w.meta, (struct group_id){1});
        assert_int_equal(s->n_voters, 1);
        assert_int_not_equal(s->voters[0].v, unreachable);
        if (leader != 0 && leader != unreachable) assert_int_equal(s->voters[0].v, leader);
        meta_world_free(&w);
    }
}

static void shrinking_to_three_voters_keeps_reachable_servers(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "a");
    meta_world_join(&w, "b");
    meta_world_join(&w, "c");
    meta_world_join(&w, "c");
    meta_world_join(&w, "c");
    meta_world_plan(&w);
    meta_world_command(&w, "KEYSPACE ALTER default REPLICAS 5");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 2 3 4 5");
    /* Make the servers unreachable that would give the best spread over zones. */
    w.unreachable = 1u << 1 | 1u << 2;
    meta_world_command(&w, "KEYSPACE ALTER default REPLICAS 3");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "3 4 5");
    meta_world_free(&w);
}

static void mark_server_leaving(struct meta_world *w, uint32_t id)
{
    struct meta_server s = *meta_server(&w->meta, (struct server_id){id});

    s.state = SERVER_LEAVING;
    record_put_server(&w->effects, &s, false);
    meta_world_commit(w);
}

static void leaving_server_is_replaced_after_another_joins(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "");
    meta_world_join(&w, "");
    meta_world_join(&w, "");
    meta_world_plan(&w);
    mark_server_leaving(&w, 1);
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 2 3");
    assert_int_not_equal(meta_shard(&w.meta, (struct group_id){1})->preferred_leader.v, 1);
    assert_non_null(meta_server(&w.meta, (struct server_id){1}));
    meta_world_join(&w, "");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 0), "2 3 4");
    assert_string_equal(meta_world_members(&w, 1), "2 3 4");
    assert_true(meta_server_was_removed(&w.meta, (struct server_id){1}));
    assert_false(meta_server_was_removed(&w.meta, (struct server_id){5}));
    meta_world_free(&w);
}

/* After any sequence of changes, planning must terminate and leave every shard with a
 * voter. */
static void planning_terminates_after_random_changes(void **state)
{
    (void)state;
    for (uint64_t seed = 0; seed < 60; seed++) {
        struct prng p = prng_seed(seed);
        struct meta_world w;
        char line[96];

        meta_world_init(&w, "z0");
        for (int i = 0; i < 40; i++) {
            const uint64_t action = prng_below(&p, 6);
            const unsigned a = (unsigned)prng_below(&p, 5), b = (unsigned)prng_below(&p, 9);
            const char zone[] = {'z', (char)('0' + a % 4), '\0'};
            if (action == 0 && w.meta.n_servers < 16) meta_world_join(&w, zone);
            snprintf(line, sizeof line, "KEYSPACE ALTER default REPLICAS %u LEARNERS %u", a + 1, b);
            if (action == 1) meta_world_command(&w, line);
            snprintf(line, sizeof line, "KEYSPACE CREATE k%u MODE raft SHARDS %u REPLICAS %u", a,
                     b + 1, a + 1);
            if (action == 2) meta_world_command(&w, line);
            snprintf(line, sizeof line, "KEYSPACE DROP k%u", a);
            if (action == 3) meta_world_command(&w, line);
            if (action == 4) w.unreachable = (uint32_t)prng_next(&p);
            if (action == 5 && i > 30)
                mark_server_leaving(&w, w.meta.servers[prng_below(&p, w.meta.n_servers)]->id.v);
            meta_world_plan(&w);
            for (uint32_t s = 0; s < w.meta.n_shards; s++)
                assert_int_equal(w.meta.shards[s]->n_voters % 2, 1);
        }
        meta_world_free(&w);
    }
}

/* ---- balancing zones, replicas and leaders ---- */

static void replica_moves_to_zone_without_replica(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "a");
    meta_world_join(&w, "a");
    meta_world_join(&w, "b");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 2 3");
    w.unreachable = 1u << 4;
    meta_world_join(&w, "c");
    meta_world_plan(&w); /* No replica moves to an unreachable server. */
    assert_string_equal(meta_world_members(&w, 1), "1 2 3");
    w.unreachable = 0;
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "2 3 4");
    assert_string_equal(meta_world_members(&w, 0), "2 3 4 | 1");
    /* Unreachable servers never undo the move. */
    for (uint32_t unreachable = 0; unreachable < 32; unreachable += 2) {
        w.unreachable = unreachable;
        assert_int_equal(meta_world_plan(&w), 0);
    }
    meta_world_free(&w);
}

static void count_replicas_and_leaders(const struct meta_world *w,
                                       uint32_t n_replicas[RAFT_PEERS_MAX + 1],
                                       uint32_t n_leaders[RAFT_PEERS_MAX + 1])
{
    for (uint32_t i = 0; i <= RAFT_PEERS_MAX; i++)
        n_replicas[i] = n_leaders[i] = 0;
    for (uint32_t i = 0; i < w->meta.n_shards; i++) {
        const struct meta_shard *s = w->meta.shards[i];
        if (s->keyspace == 0) continue;
        for (uint8_t v = 0; v < s->n_voters; v++)
            n_replicas[s->voters[v].v]++;
        n_leaders[s->preferred_leader.v]++;
    }
}

static void replicas_and_leaders_rebalance_to_new_servers(void **state)
{
    (void)state;
    struct meta_world w;
    uint32_t n_replicas[RAFT_PEERS_MAX + 1], n_leaders[RAFT_PEERS_MAX + 1];

    meta_world_init(&w, "");
    meta_world_join(&w, "");
    meta_world_join(&w, "");
    meta_world_plan(&w);
    meta_world_command(&w, "KEYSPACE CREATE cart MODE raft SHARDS 29");
    for (int i = 0; i < 3; i++)
        meta_world_join(&w, "");
    meta_world_plan(&w);
    count_replicas_and_leaders(&w, n_replicas, n_leaders);
    for (uint32_t id = 1; id <= 6; id++) {
        assert_int_equal(n_replicas[id], 15); /* 30 shards with 3 replicas on 6 servers. */
        assert_int_equal(n_leaders[id], 5);
    }
    assert_int_equal(meta_world_plan(&w), 0);
    meta_world_free(&w);
}

static void rebalancing_limits_concurrent_shard_moves(void **state)
{
    (void)state;
    struct meta_world w;
    uint32_t moving = 0;

    meta_world_init(&w, "");
    meta_world_join(&w, "");
    meta_world_join(&w, "");
    meta_world_plan(&w);
    meta_world_command(&w, "KEYSPACE CREATE cart MODE raft SHARDS 20");
    meta_world_join(&w, "");
    meta_world_plan(&w); /* All shards have now reached their targets. */
    meta_world_join(&w, "");
    while (meta_plan_placement(&w.meta, NULL, &w.planner, &(struct meta_change){&w.effects}))
        meta_world_commit(&w); /* No shard reaches its new target. */
    for (uint32_t i = 0; i < w.meta.n_shards; i++)
        moving += !w.meta.shards[i]->settled;
    assert_in_range(moving, 1, 4);
    meta_world_free(&w);
}

/* The meta leader is blocked during a call of meta_plan_placement(). The test measures the work as
 * the number of servers examined, not as time. */
static void planner_work_per_call_is_limited(void **state)
{
    (void)state;
    enum { SERVERS = 40, SHARDS_EACH = 1024, KEYSPACES = 8, WORK_MAX = 1 << 18 };
    struct meta_world w = {0};
    const struct meta_observer observer = meta_world_observer(&w);
    char line[80];
    uint32_t calls = 0, n_changed = 0;

    meta_world_init(&w, "");
    for (int i = 1; i < SERVERS; i++)
        meta_world_join(&w, "");
    for (int i = 0; i < KEYSPACES; i++) {
        snprintf(line, sizeof line, "KEYSPACE CREATE k%d MODE raft SHARDS %d", i, SHARDS_EACH);
        meta_world_command(&w, line);
    }
    meta_world_plan(&w);
    assert_false(
        meta_plan_placement(&w.meta, &observer, &w.planner, &(struct meta_change){&w.effects}));
    assert_int_equal(w.planner.n_examined, 0);

    meta_world_join(&w, "");
    do {
        const uint64_t before = w.meta.version;
        if (meta_plan_placement(&w.meta, &observer, &w.planner, &(struct meta_change){&w.effects}))
            meta_world_commit(&w);
        n_changed += (uint32_t)(w.meta.version - before);
        assert_true(w.planner.n_examined <= WORK_MAX / w.meta.n_servers + 1);
        meta_world_settle_shards(&w);
        assert_true(++calls < 1000);
    } while (!w.planner.is_idle);
    const uint32_t fair_share = (SHARDS_EACH * KEYSPACES + 1) * 3 / (SERVERS + 1);
    uint32_t n_replicas[RAFT_PEERS_MAX + 1], n_leaders[RAFT_PEERS_MAX + 1];
    count_replicas_and_leaders(&w, n_replicas, n_leaders);
    for (uint32_t id = 1; id <= SERVERS + 1; id++) {
        assert_in_range(n_replicas[id], fair_share - 1, fair_share + 2);
        assert_in_range(n_leaders[id], fair_share / 3 - 3, fair_share / 3 + 3);
    }
    assert_true(n_changed >= fair_share - 1);
    assert_true(calls < n_changed / 4); /* Each call makes several changes. */
    meta_world_free(&w);
}

static void pinned_leader_is_not_rebalanced(void **state)
{
    (void)state;
    struct meta_world w;
    const struct meta_shard *s;

    meta_world_init(&w, "");
    meta_world_join(&w, "");
    meta_world_join(&w, "");
    meta_world_plan(&w);
    meta_world_command(&w, "KEYSPACE CREATE cart MODE raft SHARDS 8");
    for (uint32_t i = 0; (s = meta_keyspace_shard_at(&w.meta, 2, i)) != NULL; i++) {
        (void)meta_pin_leader(&w.meta, s->group, (struct server_id){2},
                              &(struct meta_change){&w.effects});
        meta_world_commit(&w);
    }
    meta_world_plan(&w);
    for (uint32_t i = 0; (s = meta_keyspace_shard_at(&w.meta, 2, i)) != NULL; i++)
        assert_int_equal(s->preferred_leader.v, 2);
    assert_false(meta_pin_leader(&w.meta, (struct group_id){2}, (struct server_id){9},
                                 &(struct meta_change){&w.effects}));
    meta_world_join(&w, "");
    meta_world_command(&w, "SERVER DRAIN n2");
    meta_world_plan(&w);
    for (uint32_t i = 0; (s = meta_keyspace_shard_at(&w.meta, 2, i)) != NULL; i++)
        assert_int_not_equal(s->preferred_leader.v, 2);
    meta_world_free(&w);
}

static void server_with_bad_clock_is_not_made_preferred_leader(void **state)
{
    (void)state;
    struct meta_world w;
    uint32_t n_replicas[RAFT_PEERS_MAX + 1], n_leaders[RAFT_PEERS_MAX + 1];

    meta_world_init(&w, "");
    meta_world_join(&w, "");
    meta_world_join(&w, "");
    meta_world_plan(&w);
    w.bad_clocks = 1u << 2;
    meta_world_command(&w, "KEYSPACE CREATE cart MODE raft SHARDS 9");
    meta_world_plan(&w);
    count_replicas_and_leaders(&w, n_replicas, n_leaders);
    assert_int_equal(n_leaders[2], 0);
    assert_int_equal(n_leaders[1] + n_leaders[3], 10);
    w.bad_clocks = 0;
    meta_world_join(&w, ""); /* A join triggers a new planning round. */
    meta_world_plan(&w);
    count_replicas_and_leaders(&w, n_replicas, n_leaders);
    assert_in_range(n_leaders[2], 2, 3);
    /* A wrong clock does not change the preferred leaders that are already recorded. */
    w.bad_clocks = 1u << 2;
    meta_world_plan(&w);
    count_replicas_and_leaders(&w, n_replicas, n_leaders);
    assert_in_range(n_leaders[2], 2, 3);
    meta_world_free(&w);
}

/* ---- servers that are lost ---- */

static void lost_server_is_replaced_if_another_is_available(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "");
    for (int i = 0; i < 2; i++)
        meta_world_join(&w, "");
    meta_world_plan(&w);
    w.lost = 1u << 2;
    meta_world_plan(&w);
    /* No other server can take the replica. */
    assert_string_equal(meta_world_members(&w, 1), "1 2 3");
    meta_world_join(&w, "");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 3 4");
    assert_string_equal(meta_world_members(&w, 0), "1 3 4 | 2");
    /* The lost server returns as a member but does not get its replicas back. */
    w.lost = 0;
    assert_int_equal(meta_world_plan(&w), 0);
    meta_world_free(&w);
}

static void lost_server_is_not_replaced_if_zone_spread_would_shrink(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "a");
    meta_world_join(&w, "b");
    meta_world_join(&w, "c");
    meta_world_join(&w, "a");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 2 3");
    w.lost = 1u << 3;
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 2 3");
    meta_world_join(&w, "c");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 2 5");
    meta_world_free(&w);
}

/* ---- the SERVER commands ---- */

static bool reply_has_text(const char *reply, const char *text)
{
    return strstr(reply, text) != NULL;
}

static void drain_removes_replicas_and_activate_allows_new_ones(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "");
    for (int i = 0; i < 3; i++)
        meta_world_join(&w, "");
    meta_world_plan(&w);
    assert_string_equal(meta_world_command(&w, "SERVER DRAIN n2"), "+OK\r\n");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 3 4");
    /* The drained server remains a learner of the meta shard. */
    assert_string_equal(meta_world_members(&w, 0), "1 3 4 | 2");
    assert_int_equal(meta_count_server_replicas(&w.meta, (struct server_id){2}), 0);
    assert_non_null(meta_server(&w.meta, (struct server_id){2}));
    assert_string_equal(meta_world_command(&w, "SERVER ACTIVATE n2"), "+OK\r\n");
    meta_world_command(&w, "KEYSPACE ALTER default REPLICAS 4");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 3 4 | 2");
    meta_world_free(&w);
}

static void server_record_is_deleted_only_after_all_replicas_move(void **state)
{
    (void)state;
    struct meta_world w;
    struct meta_change change;

    meta_world_init(&w, "");
    for (int i = 0; i < 3; i++)
        meta_world_join(&w, "");
    meta_world_plan(&w);
    meta_world_command(&w, "SERVER REMOVE n1");
    change.effects = &w.effects;
    /* Change the targets, but let no shard reach its target yet. */
    while (meta_plan_placement(&w.meta, NULL, &w.planner, &change))
        meta_world_commit(&w);
    assert_string_equal(meta_world_members(&w, 1), "2 3 4");
    assert_int_equal(meta_count_server_replicas(&w.meta, (struct server_id){1}), 1);
    assert_non_null(meta_server(&w.meta, (struct server_id){1}));

    /* A report for an older target version is ignored. */
    assert_false(meta_mark_shard_settled(&w.meta, (struct group_id){1},
                                         meta_shard(&w.meta, (struct group_id){1})->version - 1,
                                         &change));
    meta_world_settle_shards(&w);
    meta_world_plan(&w);
    assert_null(meta_server(&w.meta, (struct server_id){1}));
    assert_string_equal(meta_world_members(&w, 0), "2 3 4");
    /* The id of the removed server is not reused. */
    assert_true(meta_world_join(&w, "").v == 5);
    meta_world_free(&w);
}

static void removal_that_reduces_voters_requires_shrink(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "");
    assert_true(reply_has_text(meta_world_command(&w, "SERVER REMOVE n1"), "last server"));
    meta_world_join(&w, "");
    meta_world_join(&w, "");
    meta_world_plan(&w);
    assert_true(reply_has_text(meta_world_command(&w, "SERVER REMOVE n3"), "add SHRINK"));
    assert_true(reply_has_text(meta_world_command(&w, "SERVER DRAIN n3 x"), "syntax"));
    assert_true(reply_has_text(meta_world_command(&w, "SERVER REMOVE nobody"), "no server"));
    w.unreachable = 1u << 1 | 1u << 2;
    assert_true(reply_has_text(meta_world_command(&w, "SERVER REMOVE n3 SHRINK"), "majority"));
    w.unreachable = 1u << 3; /* An unreachable server can be removed. */
    assert_string_equal(meta_world_command(&w, "SERVER REMOVE n3 SHRINK"), "+OK\r\n");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 | 2");
    assert_string_equal(meta_world_members(&w, 0), "1 | 2");
    assert_null(meta_server(&w.meta, (struct server_id){3}));
    meta_world_free(&w);
}

static void drain_is_refused_for_server_being_removed(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "");
    for (int i = 0; i < 3; i++)
        meta_world_join(&w, "");
    meta_world_plan(&w);
    assert_string_equal(meta_world_command(&w, "SERVER REMOVE n2"), "+OK\r\n");
    assert_true(reply_has_text(meta_world_command(&w, "SERVER DRAIN n2"), "being removed"));
    assert_string_equal(meta_world_command(&w, "SERVER ACTIVATE n2"), "+OK\r\n");
    assert_string_equal(meta_world_command(&w, "SERVER DRAIN n2"), "+OK\r\n");
    meta_world_free(&w);
}

static void server_replace_moves_replicas_to_named_server(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "");
    for (int i = 0; i < 4; i++)
        meta_world_join(&w, "");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 2 3");
    w.unreachable = 1u << 5;
    assert_true(reply_has_text(meta_world_command(&w, "SERVER REPLACE n2 n5"), "take over"));
    w.unreachable = 0;
    assert_true(reply_has_text(meta_world_command(&w, "SERVER REPLACE n2 n2"), "take over"));
    assert_string_equal(meta_world_command(&w, "SERVER REPLACE n2 n5"), "+OK\r\n");
    meta_world_plan(&w);
    /* The replica moved to the named server 5, not to server 4. */
    assert_string_equal(meta_world_members(&w, 1), "1 3 5");
    assert_null(meta_server(&w.meta, (struct server_id){2}));
    meta_world_free(&w);
}

static uint32_t next_epoch_except_group_3(void *ctx, const struct meta_shard *shard)
{
    (void)ctx;
    return shard->group.v == 3 ? 0 : shard->epoch + 1;
}

static void recover_makes_survivor_sole_member_of_every_shard(void **state)
{
    (void)state;
    struct meta_world w;

    meta_world_init(&w, "");
    meta_world_join(&w, "");
    meta_world_join(&w, "");
    meta_world_plan(&w);
    /* Creates groups 2 to 4. */
    meta_world_command(&w, "KEYSPACE CREATE cart MODE raft SHARDS 3");
    /* Group 2 is in the middle of a forced failover, and group 3 has completed one. */
    for (uint32_t group = 2; group <= 3; group++) {
        struct meta_shard s = *meta_shard(&w.meta, (struct group_id){group});
        s.forced_failover = group == 2 ? FORCED_FAILOVER_FENCED : FORCED_FAILOVER_NAMED;
        record_put_shard(&w.effects, &s, false);
    }
    meta_world_commit(&w);
    meta_recover_cluster(&w.meta, (struct server_id){2}, (struct cluster_id){99},
                         next_epoch_except_group_3, NULL, &(struct meta_change){&w.effects});
    meta_world_commit(&w);
    assert_int_equal(w.meta.cluster.id.v, 99);
    assert_int_equal(w.meta.n_servers, 1);
    assert_true(meta_server_was_removed(&w.meta, (struct server_id){1}));
    for (uint32_t i = 0; i < w.meta.n_shards; i++)
        assert_string_equal(meta_world_members(&w, w.meta.shards[i]->group.v), "2");
    for (uint32_t i = 0; i < w.meta.n_shards; i++)
        assert_int_equal(w.meta.shards[i]->forced_failover, FORCED_FAILOVER_NONE);
    assert_true(meta_shard_is_unstarted(meta_keyspace_shard_at(&w.meta, 2, 1)));
    assert_null(meta_shard(&w.meta, (struct group_id){3}));
    const struct meta_shard *lost = meta_keyspace_shard_at(&w.meta, 2, 1);
    assert_int_equal(lost->group.v, 5);
    assert_int_equal(lost->founder.v, 2);
    assert_int_equal(lost->epoch, 0);
    assert_int_equal(meta_keyspace_shard_at(&w.meta, 2, 0)->epoch, 1);
    meta_world_join(&w, "");
    meta_world_join(&w, "");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 5), "2 4 5");
    meta_world_free(&w);
}

/* ---- targets and memberships together ---- */

/* Simulates the Raft membership of each shard as its leader moves toward the target. */
struct simulated_groups {
    struct meta_world *w;
    struct raft_config config[64]; /* The memberships, indexed by group id. */
    uint32_t n, down;              /* `down` is a bit mask of stopped servers, by id. */
};

static bool is_up(void *ctx, struct server_id id)
{
    const struct simulated_groups *g = ctx;

    return !(g->down & 1u << id.v);
}

static bool false_for_all_servers(void *ctx, struct server_id id)
{
    (void)ctx;
    (void)id;
    return false;
}

static bool next_config(const struct meta_target *target, const struct raft_config *current,
                        bool (*caught_up)(void *ctx, struct server_id id), void *ctx,
                        struct raft_config *next)
{
    const struct raft_members members = raft_config_members(current);
    const struct meta_member_progress progress = {caught_up, false_for_all_servers, ctx};
    return meta_next_raft_config(target, NULL, &members, &progress, next);
}

static bool config_is_target(const struct meta_target *target, const struct raft_config *current)
{
    const struct raft_members members = raft_config_members(current);

    return meta_config_matches_target(target, NULL, &members);
}

static bool has_member(const struct raft_config *c, struct server_id id)
{
    const struct raft_members members = raft_config_members(c);

    return raft_members_contains(&members, id);
}

static bool has_majority(const struct simulated_groups *g, const struct server_id *ids, uint32_t n)
{
    uint32_t up = 0;

    for (uint32_t i = 0; i < n; i++)
        up += !(g->down & 1u << ids[i].v);
    return up > n / 2;
}

/* Makes one membership change in every group that has a running majority. Each change
 * must leave a majority of the new voters running and up to date. */
static void step_memberships_toward_targets(struct simulated_groups *g)
{
    struct meta_world *w = g->w;

    for (uint32_t i = 0; i < w->meta.n_shards; i++) {
        const struct meta_shard *s = w->meta.shards[i];
        assert_true(s->group.v < 64);
        struct raft_config *c = &g->config[s->group.v], next;
        if (c->n_voters == 0) {
            c->n_voters = s->n_voters;
            memcpy(c->voters, s->voters, sizeof c->voters);
        }
        if (!has_majority(g, c->voters, c->n_voters)) continue;
        struct meta_target target;
        meta_get_target_members(&w->meta, s, &target);
        if (next_config(&target, c, is_up, g, &next)) {
            for (uint32_t v = 0; v < next.n_voters; v++)
                assert_true(has_member(c, next.voters[v]));
            /* Otherwise the group would be stuck. */
            assert_true(has_majority(g, next.voters, next.n_voters));
            *c = next;
        } else if (config_is_target(&target, c)) {
            (void)meta_mark_shard_settled(&w->meta, s->group, s->version,
                                          &(struct meta_change){&w->effects});
            meta_world_commit(w);
        }
    }
}

static void assert_no_member_was_deleted(const struct simulated_groups *g)
{
    const struct meta *m = &g->w->meta;

    for (uint32_t i = 0; i < m->n_shards; i++) {
        const struct raft_config *c = &g->config[m->shards[i]->group.v];
        for (uint32_t v = 0; v < c->n_voters; v++)
            assert_non_null(meta_server(m, c->voters[v]));
        for (uint32_t l = 0; l < c->n_learners && m->shards[i]->keyspace != 0; l++)
            assert_non_null(meta_server(m, c->learners[l]));
    }
}

static void apply_random_cluster_event(struct simulated_groups *g, struct prng *p)
{
    static const char *const subcommands[] = {"DRAIN", "REMOVE", "ACTIVATE"};
    struct meta_world *w = g->w;
    const struct meta_server *s = w->meta.servers[prng_below(p, w->meta.n_servers)];
    const struct meta_server *t = w->meta.servers[prng_below(p, w->meta.n_servers)];
    const uint64_t action = prng_below(p, 7);
    const char zone[] = {'z', (char)('0' + prng_below(p, 3)), 0};
    char line[600];

    if (action == 0 && w->meta.n_servers < 9 && w->meta.cluster.next_server_id < 30)
        meta_world_join(w, zone);
    if (action == 1) {
        g->down = prng_below(p, 2) ? 0 : 1u << s->id.v;
        w->unreachable = g->down;
        w->lost = prng_below(p, 2) ? g->down : 0;
    }
    snprintf(line, sizeof line, "SERVER %s %s%s", subcommands[prng_below(p, 3)], s->name.at,
             prng_below(p, 3) == 0 ? " SHRINK" : "");
    if (action == 2 || action == 3) meta_world_command(w, line);
    snprintf(line, sizeof line, "SERVER REPLACE %s %s", s->name.at, t->name.at);
    if (action == 4) meta_world_command(w, line);
    snprintf(line, sizeof line, "KEYSPACE ALTER wide REPLICAS %u", (unsigned)prng_range(p, 1, 5));
    if (action == 5) meta_world_command(w, line);
}

static void step_groups_and_planner(struct simulated_groups *g, struct prng *p)
{
    const struct meta_observer observer = meta_world_observer(g->w);

    if (prng_below(p, 2) == 0) step_memberships_toward_targets(g);
    if (meta_plan_placement(&g->w->meta, &observer, &g->w->planner,
                            &(struct meta_change){&g->w->effects}))
        meta_world_commit(g->w);
    assert_no_member_was_deleted(g);
}

/* Servers randomly join, drain, leave and stop. No server may be removed while a shard
 * needs it, and no group may get voters that lack the data or a running majority. In the
 * end, every shard has reached its target, and every leaving server has been removed if
 * the others can take its replicas. */
static void random_membership_changes_converge_safely(void **state)
{
    (void)state;
    for (uint64_t seed = 0; seed < 150; seed++) {
        struct prng p = prng_seed(seed);
        struct meta_world w;
        struct simulated_groups g = {.w = &w};

        meta_world_init(&w, "z0");
        step_memberships_toward_targets(&g);
        meta_world_command(&w, "KEYSPACE CREATE wide MODE raft SHARDS 5");
        for (int i = 0; i < 300; i++) {
            if (prng_below(&p, 4) == 0) apply_random_cluster_event(&g, &p);
            step_groups_and_planner(&g, &p);
        }
        g.down = w.unreachable = w.lost = 0;
        for (int i = 0; i < 400; i++)
            step_groups_and_planner(&g, &p);
        assert_false(
            meta_plan_placement(&w.meta, NULL, &w.planner, &(struct meta_change){&w.effects}));
        for (uint32_t i = 0; i < w.meta.n_shards; i++) {
            const struct meta_shard *s = w.meta.shards[i];
            assert_true(s->settled && s->n_old == 0);
            struct meta_target target;
            meta_get_target_members(&w.meta, s, &target);
            assert_true(config_is_target(&target, &g.config[s->group.v]));
            assert_int_equal(s->n_voters % 2, 1);
        }
        for (uint32_t i = 0; i < w.meta.n_servers; i++)
            if (w.meta.servers[i]->state == SERVER_LEAVING)
                assert_true(meta_count_server_replicas(&w.meta, w.meta.servers[i]->id) > 0);
        meta_world_free(&w);
    }
}

/* ---- meta_next_raft_config ---- */

static bool true_for_all_servers(void *ctx, struct server_id id)
{
    (void)ctx;
    (void)id;
    return true;
}

static void leader_ignores_target_older_than_its_config(void **state)
{
    (void)state;
    const struct meta_target target = {.version = 4, .n_voters = 3, .voters = {{1}, {2}, {3}}};
    struct raft_config c = {.version = 5, .n_voters = 1, .voters = {{1}}}, next;

    assert_false(next_config(&target, &c, true_for_all_servers, NULL, &next));
    c.version = 4;
    assert_true(next_config(&target, &c, true_for_all_servers, NULL, &next));
    c = (struct raft_config){.version = 3, .n_voters = 3, .voters = {{1}, {2}, {3}}};
    assert_false(config_is_target(&target, &c));
    /* This change only records the new target version. */
    assert_true(next_config(&target, &c, true_for_all_servers, NULL, &next));
    assert_true(config_is_target(&target, &next));
    assert_false(next_config(&target, &next, true_for_all_servers, NULL, &c));
}

static bool is_other_server(void *ctx, struct server_id id)
{
    return id.v != *(const uint32_t *)ctx;
}

static bool is_voter(const struct raft_config *c, uint32_t id)
{
    const struct raft_members members = raft_config_members(c);
    return raft_members_has_voter(&members, (struct server_id){id});
}

static bool is_member(const struct raft_config *c, uint32_t id)
{
    const struct raft_members members = raft_config_members(c);
    return raft_members_contains(&members, (struct server_id){id});
}

static bool in_target_voters(const struct meta_target *target, struct server_id id)
{
    for (uint32_t i = 0; i < target->n_voters; i++)
        if (target->voters[i].v == id.v) return true;
    return false;
}

static void new_voters_start_as_learners_and_are_promoted_together(void **state)
{
    (void)state;
    const struct meta_target target = {
        .n_voters = 3, .voters = {{1}, {2}, {3}}, .n_learners = 1, .learners = {{4}}};
    struct raft_config c = {.n_voters = 1, .voters = {{1}}}, next;
    uint32_t lagging = 3;

    assert_true(next_config(&target, &c, is_other_server, &lagging, &next));
    assert_int_equal(next.n_voters, 1);
    assert_int_equal(next.n_learners, 3);
    c = next;
    next.n_voters = 9;
    assert_false(next_config(&target, &c, is_other_server, &lagging, &next));
    assert_int_equal(next.n_voters, 9);

    lagging = 4; /* A lagging learner does not delay the change of voters. */
    assert_true(next_config(&target, &c, is_other_server, &lagging, &next));
    assert_int_equal(next.n_old, 0);
    assert_int_equal(next.n_voters, 3);
    assert_int_equal(next.n_learners, 1);
    assert_int_equal(next.learners[0].v, 4);
    c = next;
    assert_false(next_config(&target, &c, true_for_all_servers, NULL, &next));
}

static void voter_change_waits_for_caught_up_majority(void **state)
{
    (void)state;
    const struct meta_target target = {
        .n_voters = 1, .voters = {{3}}, .n_learners = 2, .learners = {{1}, {2}}};
    const struct raft_config c = {.n_voters = 3, .voters = {{1}, {2}, {3}}};
    struct raft_config next;
    uint32_t down = 3;

    assert_false(next_config(&target, &c, is_other_server, &down, &next));
    down = 2;
    assert_true(next_config(&target, &c, is_other_server, &down, &next));
    assert_int_equal(next.n_voters, 1);
}

static void no_config_change_is_proposed_during_joint_consensus(void **state)
{
    (void)state;
    const struct meta_target target = {.n_voters = 3, .voters = {{1}, {2}, {3}}};
    const struct raft_config c = {.n_voters = 1, .voters = {{1}}, .n_old = 1, .old = {{2}}};
    struct raft_config next;

    assert_false(next_config(&target, &c, true_for_all_servers, NULL, &next));
}

static void members_outside_target_are_removed_last(void **state)
{
    (void)state;
    const struct meta_target target = {
        .n_voters = 3, .voters = {{2}, {3}, {4}}, .n_learners = 1, .learners = {{5}}};
    struct raft_config c = {
        .n_voters = 3, .voters = {{1}, {2}, {5}}, .n_learners = 2, .learners = {{3}, {9}}};
    struct raft_config next;

    assert_true(next_config(&target, &c, true_for_all_servers, NULL, &next));
    assert_int_equal(next.n_learners, 3); /* Server 4 is added, and server 9 remains. */
    c = next;
    assert_true(next_config(&target, &c, true_for_all_servers, NULL, &next));
    assert_int_equal(next.n_voters, 3);
    assert_true(is_voter(&next, 4));
    assert_false(is_member(&next, 1));
    assert_true(is_member(&next, 5)); /* Server 5 is now a learner. */
    assert_true(is_member(&next, 9));
    c = next;
    assert_true(next_config(&target, &c, true_for_all_servers, NULL, &next));
    assert_int_equal(next.n_learners, 1);
    assert_int_equal(next.learners[0].v, 5);
    c = next;
    assert_false(next_config(&target, &c, true_for_all_servers, NULL, &next));
}

static bool is_selected_server(void *ctx, struct server_id id)
{
    return id.v == *(const uint32_t *)ctx;
}

static void single_voter_shard_keeps_old_replica_until_new_one_has_data(void **state)
{
    (void)state;
    /* The voter either stays (1) or moves to another server (3). */
    for (uint32_t voter = 1; voter <= 3; voter += 2) {
        const struct meta_target target = {
            .version = 1, .n_voters = 1, .voters = {{voter}}, .n_learners = 1, .learners = {{4}}};
        const struct raft_config c = {
            .version = 1, .n_voters = 1, .voters = {{1}}, .n_learners = 2, .learners = {{3}, {4}}};
        const struct raft_members current = raft_config_members(&c);
        struct raft_config next;
        uint32_t id = 4;
        struct meta_member_progress progress = {true_for_all_servers, is_selected_server, &id};

        assert_false(meta_next_raft_config(&target, NULL, &current, &progress, &next));
        id = 9;
        assert_true(meta_next_raft_config(&target, NULL, &current, &progress, &next));
        assert_int_equal(next.voters[0].v, voter);
        assert_false(is_member(&next, voter == 1 ? 3 : 1));
    }
}

static void any_membership_reaches_any_target(void **state)
{
    (void)state;
    struct prng p = prng_seed(5);

    for (int round = 0; round < 3000; round++) {
        struct meta_target target = {.n_voters = 0};
        struct raft_config c = {.n_voters = 0}, next;
        const uint32_t voter_counts[] = {1, 3, 5};
        const uint32_t n_voters = voter_counts[prng_below(&p, 3)],
                       n_old_voters = voter_counts[prng_below(&p, 3)];

        for (uint32_t id = 1; id <= 16; id++) {
            const uint64_t a = prng_below(&p, 16), b = prng_below(&p, 16);
            if (target.n_voters < n_voters && a < 6)
                target.voters[target.n_voters++].v = id;
            else if (a < 9 && target.n_learners < 8)
                target.learners[target.n_learners++].v = id;
            if (c.n_voters < n_old_voters && b < 6)
                c.voters[c.n_voters++].v = id;
            else if (b < 9)
                c.learners[c.n_learners++].v = id;
        }
        if (target.n_voters == 0 || c.n_voters == 0) continue;

        uint32_t steps = 0;
        while (next_config(&target, &c, true_for_all_servers, NULL, &next)) {
            assert_int_equal(next.n_old, 0);
            assert_true(next.n_voters > 0);
            assert_true(next.n_voters + next.n_learners <= RAFT_PEERS_MAX);
            for (uint16_t i = 0; i < next.n_voters; i++)
                assert_true(is_member(&c, next.voters[i].v));
            c = next;
            assert_true(++steps < 6);
        }
        assert_int_equal(c.n_voters, target.n_voters);
        assert_int_equal(c.n_learners, target.n_learners);
        for (uint16_t i = 0; i < c.n_voters; i++)
            assert_true(in_target_voters(&target, c.voters[i]));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(targets_grow_as_servers_join),
        cmocka_unit_test(planner_changes_meta_shard_first),
        cmocka_unit_test(even_replica_count_makes_one_replica_a_learner),
        cmocka_unit_test(replicas_spread_over_zones),
        cmocka_unit_test(replicas_spread_evenly_over_servers),
        cmocka_unit_test(founders_are_balanced_and_never_change),
        cmocka_unit_test(unstarted_shard_keeps_its_initial_voters),
        cmocka_unit_test(unreachable_server_keeps_replicas_and_gets_no_new_ones),
        cmocka_unit_test(shrinking_to_one_voter_prefers_reachable_leader),
        cmocka_unit_test(shrinking_to_three_voters_keeps_reachable_servers),
        cmocka_unit_test(leaving_server_is_replaced_after_another_joins),
        cmocka_unit_test(planning_terminates_after_random_changes),
        cmocka_unit_test(replica_moves_to_zone_without_replica),
        cmocka_unit_test(replicas_and_leaders_rebalance_to_new_servers),
        cmocka_unit_test(rebalancing_limits_concurrent_shard_moves),
        cmocka_unit_test(planner_work_per_call_is_limited),
        cmocka_unit_test(pinned_leader_is_not_rebalanced),
        cmocka_unit_test(server_with_bad_clock_is_not_made_preferred_leader),
        cmocka_unit_test(lost_server_is_replaced_if_another_is_available),
        cmocka_unit_test(lost_server_is_not_replaced_if_zone_spread_would_shrink),
        cmocka_unit_test(drain_removes_replicas_and_activate_allows_new_ones),
        cmocka_unit_test(server_record_is_deleted_only_after_all_replicas_move),
        cmocka_unit_test(removal_that_reduces_voters_requires_shrink),
        cmocka_unit_test(drain_is_refused_for_server_being_removed),
        cmocka_unit_test(server_replace_moves_replicas_to_named_server),
        cmocka_unit_test(recover_makes_survivor_sole_member_of_every_shard),
        cmocka_unit_test(random_membership_changes_converge_safely),
        cmocka_unit_test(leader_ignores_target_older_than_its_config),
        cmocka_unit_test(new_voters_start_as_learners_and_are_promoted_together),
        cmocka_unit_test(voter_change_waits_for_caught_up_majority),
        cmocka_unit_test(no_config_change_is_proposed_during_joint_consensus),
        cmocka_unit_test(members_outside_target_are_removed_last),
        cmocka_unit_test(single_voter_shard_keeps_old_replica_until_new_one_has_data),
        cmocka_unit_test(any_membership_reaches_any_target),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
