/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the options REGIONS and SURVIVE, placement by region, FAILOVER TO REGION, and
 * meta/survival.h. Group 0 is the meta shard, group 1 belongs to keyspace `default`, and
 * group 2 to the first keyspace that a test creates. */
#include "unit.h"

#include <stdio.h>

#include "base/prng.h"
#include "meta/record.h"
#include "meta/region_option.h"
#include "meta/survival.h"
#include "meta_world.h"

enum { LINE_MAX_BYTES = 400 };

static void set_region(struct meta_world *w, uint32_t id, const char *region)
{
    (void)meta_update_server_region(&w->meta, (struct server_id){id}, bytes_of_str(region),
                                    &(struct meta_change){&w->effects});
    meta_world_commit(w);
}

/* Adds a server for each letter, in the region of that name. "-" means no region. */
static void add_servers_in_regions(struct meta_world *w, const char *regions)
{
    for (; *regions != '\0'; regions++) {
        const char name[] = {*regions == '-' ? '\0' : *regions, '\0'};
        set_region(w, meta_world_join(w, "").v, name);
    }
    meta_world_plan(w);
}

static void create_cluster_in_regions(struct meta_world *w, const char *regions)
{
    meta_world_init(w, "");
    set_region(w, 1, (char[]){regions[0], '\0'});
    add_servers_in_regions(w, regions + 1);
}

static void run_command_and_plan(struct meta_world *w, const char *line)
{
    const char *reply = meta_world_command(w, line);

    if (reply[0] == '-') fail_msg("%s: %s", line, reply);
    meta_world_plan(w);
}

static void assert_has_substring(const char *text, const char *part)
{
    if (strstr(text, part) == NULL) fail_msg("no '%s' in: %s", part, text);
}

static const struct meta_shard *shard(const struct meta_world *w, uint32_t group)
{
    return meta_shard(&w->meta, (struct group_id){group});
}

static const struct meta_keyspace *keyspace(const struct meta_world *w, const char *name)
{
    return meta_keyspace_by_name(&w->meta, bytes_of_str(name));
}

static char region_initial(const struct meta_world *w, struct server_id id)
{
    const struct bytes region = meta_server_region(&w->meta, id);

    return region.len == 0 ? '-' : (char)region.at[0];
}

static void append_region_initials(struct meta_world *w, const struct server_id *ids, uint32_t n)
{
    for (int c = '-'; c <= 'z'; c++)
        for (uint32_t i = 0; i < n; i++)
            if (region_initial(w, ids[i]) == c) buf_put_u8(&w->text, (uint8_t)c);
}

/* Returns the sorted regions of a shard's voters and learners, in the form "aaa|b". */
static const char *region_layout(struct meta_world *w, uint32_t group)
{
    const struct meta_shard *s = shard(w, group);

    w->text.len = 0;
    append_region_initials(w, s->voters, s->n_voters);
    if (s->n_learners > 0 && group != META_GROUP) {
        buf_put_u8(&w->text, '|');
        append_region_initials(w, s->learners, s->n_learners);
    }
    buf_put_u8(&w->text, 0);
    return (const char *)w->text.at;
}

static const char *fail_over_to_region(struct meta_world *w, const char *name, const char *region,
                                       bool force)
{
    const struct meta_observer observer = meta_world_observer(w);

    w->text.len = 0;
    meta_move_home_region(&w->meta, &observer, keyspace(w, name)->id, bytes_of_str(region), force,
                          &(struct meta_change){&w->effects}, &(struct reply){&w->text, 2});
    if (w->text.at[0] == '-') assert_int_equal(w->effects.len, 0);
    meta_world_commit(w);
    buf_put_u8(&w->text, 0);
    return (const char *)w->text.at;
}

/* ---- the options ---- */

static void invalid_options_are_refused_with_the_reason(void **state)
{
    static const char *const cases[][2] = {
        {"raft REGIONS x:3", "unknown region 'x'"},
        {"raft REGIONS A:3", "unknown region 'A'"},
        {"raft REGIONS a:1,b:1,a:1", "region 'a' twice"},
        {"raft REGIONS a:0", "count '0' of region 'a' is not a number from 1 to 16"},
        {"raft REGIONS a:-1", "not a number"},
        {"raft REGIONS a:259", "not a number"},
        {"raft REGIONS a:99999999999999999999", "not a number"},
        {"raft REGIONS a:", "not a number"},
        {"raft REGIONS a:1:1", "not a number"},
        {"raft REGIONS a", "entry 'a' is not region:count"},
        {"raft REGIONS a:1,", "entry '' is not region:count"},
        {"raft REGIONS ,a:1", "entry '' is not region:count"},
        {"raft REGIONS :1", "invalid name ''"},
        {"raft REGIONS a/b:1", "invalid name 'a/b'"},
        {"raft REGIONS a:9,b:8", "17 replicas; MODE raft allows at most 16"},
        {"multi REGIONS a:32,b:1", "33 replicas; MODE multi allows at most 32"},
        {"multi REGIONS "
         "a:1,b:1,c:1,d:1,e:1,f:1,g:1,h:1,i:1,j:1,k:1,l:1,m:1,n:1,o:1,p:1,q:1",
         "too many regions: at most 16"},
        {"paxos REGIONS a:3,b:1", "requires 1, 3 or 5 replicas"},
        {"raft REGIONS a:3 REPLICAS 3", "REPLICAS can't be used with REGIONS"},
        {"raft LEARNERS 1 REGIONS a:3", "LEARNERS can't be used with REGIONS"},
        {"raft SURVIVE region", "SURVIVE requires REGIONS"},
        {"raft REGIONS a:3 SURVIVE all", "use zone, region or none"},
        {"raft REGIONS a:2,b:3 SURVIVE zone", "at least 3 replicas in the home region"},
        {"raft REGIONS a:2,b:1 SURVIVE region", "region 'a' has a majority"},
        {"raft REGIONS a:1,b:3,c:1 SURVIVE region", "region 'b' has a majority"},
        {"raft REGIONS a:2,b:1,c:1 SURVIVE region", "requires 3 or 5 replicas"},
        {"multi REGIONS a:3 SURVIVE region", "at least two regions"},
        {"primary REGIONS a:2,b:2,c:1 SURVIVE region ACK 1", "ACK async or ACK 2"},
        {"primary REGIONS a:1,b:1,c:1 SURVIVE region ACK all", "ACK async or ACK 1"},
        {"primary REGIONS a:1,b:1,c:1 SURVIVE region FAILOVER manual", "FAILOVER auto"},
        {"primary REGIONS a:3,b:3 ACK 3", "only 2 count"},
    };
    struct meta_world w;
    char line[LINE_MAX_BYTES];

    (void)state;
    create_cluster_in_regions(&w, "abc");
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        snprintf(line, sizeof line, "KEYSPACE CREATE k MODE %s", cases[i][0]);
        const char *reply = meta_world_command(&w, line);
        assert_has_substring(reply, "-BADPOLICY ");
        assert_has_substring(reply, cases[i][1]);
    }
    assert_null(keyspace(&w, "k"));
    meta_world_free(&w);
}

static void regions_require_feature_level(void **state)
{
    struct meta_world w;

    (void)state;
    meta_world_init(&w, "");
    meta_world_set_feature_level(&w, META_FEATURE_REGIONS - 1);
    set_region(&w, 1, "a");
    assert_int_equal(region_initial(&w, (struct server_id){1}), '-');
    assert_has_substring(meta_world_command(&w, "KEYSPACE ALTER default REGIONS a:1"),
                         "not available");
    meta_world_set_feature_level(&w, META_FEATURE_REGIONS);
    set_region(&w, 1, "a");
    set_region(&w, 1, "not a name");
    assert_int_equal(region_initial(&w, (struct server_id){1}), 'a');
    meta_world_free(&w);
}

static void truncated_region_list_is_rejected(void **state)
{
    struct meta_world w;
    struct buf value;
    struct policy got;

    (void)state;
    create_cluster_in_regions(&w, "ab");
    run_command_and_plan(&w, "KEYSPACE CREATE k MODE multi REGIONS a:20,b:12 SURVIVE region");
    const struct policy *p = &keyspace(&w, "k")->policy;
    assert_int_equal(p->replicas, 32);
    value = buf_new(&w.mem);
    regions_encode(&value, p);
    for (size_t len = 0; len <= value.len; len++) {
        struct cursor in = cursor_of((struct bytes){value.at, len});
        got = policy_default(MODE_MULTI);
        assert_int_equal(regions_decode(&in, &got), len == value.len);
    }
    assert_true(regions_equal(&got, p));
    /* A MODE raft shard cannot have that many replicas. */
    struct cursor in = cursor_of(buf_bytes(&value));
    got = policy_default(MODE_RAFT);
    assert_false(regions_decode(&in, &got));
    buf_free(&value);
    meta_world_free(&w);
}

/* ---- placement ---- */

static void regions_place_voters_and_learners_by_mode(void **state)
{
    static const char *const cases[][2] = {
        {"raft REGIONS a:3,b:1", "aaa|b"},
        {"raft REGIONS b:2,a:1", "b|ab"},
        {"raft REGIONS c:3,a:1", "c|a"},
        {"raft REGIONS b:2,a:2,c:1 SURVIVE region", "aabbc"},
        {"raft REGIONS a:2,c:2,b:1 SURVIVE region", "abc|a"},
        {"primary REGIONS b:3,a:1 FAILOVER manual ACK 1", "b|abb"},
        {"paxos REGIONS a:2,b:1", "aab"},
        {"multi REGIONS a:4,b:2,c:2", "aaaabbc"},
    };
    struct meta_world w;
    char line[LINE_MAX_BYTES];

    (void)state;
    create_cluster_in_regions(&w, "aaaabbbcd-");
    for (uint32_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        snprintf(line, sizeof line, "KEYSPACE CREATE k%u MODE %s", i, cases[i][0]);
        run_command_and_plan(&w, line);
        assert_string_equal(region_layout(&w, 2 + i), cases[i][1]);
        if (!meta_shard_is_leaderless(&w.meta, shard(&w, 2 + i)))
            assert_int_equal(region_initial(&w, shard(&w, 2 + i)->preferred_leader),
                             strstr(cases[i][0], "REGIONS ")[strlen("REGIONS ")]);
    }
    assert_int_equal(meta_count_missing_in_region(&w.meta, keyspace(&w, "k2"), 0), 2);
    assert_int_equal(meta_count_missing_in_region(&w.meta, keyspace(&w, "k2"), 1), 0);
    add_servers_in_regions(&w, "cc");
    assert_string_equal(region_layout(&w, 4), "ccc|a");
    assert_string_equal(region_layout(&w, 6), "aabcc");
    meta_world_free(&w);
}

static void regions_can_be_changed_and_removed(void **state)
{
    struct meta_world w;

    (void)state;
    create_cluster_in_regions(&w, "aaabbbc");
    run_command_and_plan(&w, "KEYSPACE ALTER default REGIONS a:3,b:1");
    assert_has_substring(meta_world_command(&w, "KEYSPACE ALTER default REPLICAS 5"),
                         "REGIONS none");
    run_command_and_plan(&w, "KEYSPACE ALTER default MODE primary");
    assert_string_equal(region_layout(&w, 1), "aaa|b");
    run_command_and_plan(&w, "KEYSPACE ALTER default REGIONS a:1,b:1,c:1 SURVIVE region");
    assert_has_substring(meta_world_command(&w, "KEYSPACE ALTER default REGIONS c:3"), "majority");
    run_command_and_plan(&w, "KEYSPACE ALTER default REGIONS c:3 SURVIVE zone");
    assert_string_equal(region_layout(&w, 1), "c");

    /* A new numbered database gets the REGIONS of `default`. */
    meta_create_database(&w.meta, NULL, 3, &(struct meta_change){&w.effects},
                         &(struct reply){&w.text, 2});
    meta_world_commit(&w);
    assert_string_equal(region_layout(&w, 2), "c");

    run_command_and_plan(&w, "KEYSPACE ALTER default REGIONS none REPLICAS 5");
    assert_string_equal(region_layout(&w, 1), "aabbc");
    assert_null(strstr(meta_world_command(&w, "KEYSPACE INFO default"), "regions"));
    meta_world_free(&w);
}

static void old_voter_stays_while_new_region_server_is_unreachable(void **state)
{
    struct meta_world w;

    (void)state;
    create_cluster_in_regions(&w, "aaabbb");
    run_command_and_plan(&w, "KEYSPACE ALTER default REGIONS a:3");
    w.unreachable = 1 << 6;
    run_command_and_plan(&w, "KEYSPACE ALTER default REGIONS b:3");
    assert_string_equal(region_layout(&w, 1), "abb");
    assert_int_equal(meta_count_misplaced_shards(&w.meta, keyspace(&w, "default")), 1);
    w.unreachable = 0;
    meta_world_plan(&w);
    assert_string_equal(region_layout(&w, 1), "bbb");
    assert_int_equal(meta_count_misplaced_shards(&w.meta, keyspace(&w, "default")), 0);
    meta_world_free(&w);
}

static void server_that_changes_region_loses_its_replica(void **state)
{
    struct meta_world w;

    (void)state;
    create_cluster_in_regions(&w, "aaab");
    run_command_and_plan(&w, "KEYSPACE ALTER default REGIONS a:3");
    set_region(&w, 3, "");
    meta_world_plan(&w);
    assert_string_equal(region_layout(&w, 1), "-aa");
    set_region(&w, 3, "b");
    meta_world_plan(&w);
    assert_string_equal(region_layout(&w, 1), "a|a");

    /* The last replica stays, and a new keyspace waits for its home region. */
    w.manual_completion = true;
    run_command_and_plan(&w, "KEYSPACE CREATE k MODE raft REGIONS a:1");
    set_region(&w, 1, "b");
    set_region(&w, 2, "b");
    meta_world_plan(&w);
    assert_string_equal(region_layout(&w, 1), "b");
    assert_int_equal(meta_world_complete_keyspaces(&w), 0);
    add_servers_in_regions(&w, "a");
    assert_int_equal(meta_world_complete_keyspaces(&w), 1);
    assert_string_equal(region_layout(&w, 1), "a");
    assert_string_equal(region_layout(&w, 2), "a");
    meta_world_free(&w);
}

static void drained_and_lost_servers_are_replaced_in_their_region(void **state)
{
    struct meta_world w;

    (void)state;
    create_cluster_in_regions(&w, "aaabbb");
    run_command_and_plan(&w, "KEYSPACE ALTER default REGIONS a:3");
    assert_has_substring(meta_world_command(&w, "SERVER DRAIN n3"), "in the same region");
    assert_has_substring(meta_world_command(&w, "SERVER REPLACE n3 n4"), "in the same region");
    w.lost = 1 << 3;
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 2 3");
    add_servers_in_regions(&w, "a");
    assert_string_equal(meta_world_members(&w, 1), "1 2 7");
    w.lost = 0;
    run_command_and_plan(&w, "SERVER DRAIN n7");
    run_command_and_plan(&w, "SERVER DRAIN n3 SHRINK");
    run_command_and_plan(&w, "SERVER DRAIN n2");
    assert_string_equal(meta_world_members(&w, 1), "1");
    assert_has_substring(meta_world_command(&w, "SERVER DRAIN n1 SHRINK"), "no other server");
    meta_world_free(&w);
}

static void same_zone_name_in_two_regions_is_two_zones(void **state)
{
    struct meta_world w;

    (void)state;
    meta_world_init(&w, "z1");
    set_region(&w, 1, "a");
    set_region(&w, meta_world_join(&w, "z1").v, "b");
    set_region(&w, meta_world_join(&w, "z2").v, "b");
    set_region(&w, meta_world_join(&w, "z2").v, "b");
    meta_world_plan(&w);
    run_command_and_plan(&w, "KEYSPACE ALTER default REGIONS a:1");
    run_command_and_plan(&w, "SERVER DRAIN n2");
    run_command_and_plan(&w, "KEYSPACE CREATE k MODE multi REGIONS a:1,b:2");
    assert_string_equal(meta_world_members(&w, 2), "1 3 4");
    /* If the two zones "z1" were one, a move to n2 would not add a zone. */
    run_command_and_plan(&w, "SERVER ACTIVATE n2");
    assert_true(meta_shard_has_member(shard(&w, 2), (struct server_id){2}));
    meta_world_free(&w);
}

static void all_32_sites_can_move_to_another_region(void **state)
{
    struct meta_world w;

    (void)state;
    create_cluster_in_regions(&w,
                              "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaabbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb");
    run_command_and_plan(&w, "KEYSPACE CREATE k MODE multi REGIONS a:32");
    assert_string_equal(region_layout(&w, 2), "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa");
    meta_world_command(&w, "KEYSPACE ALTER k REGIONS b:32");
    assert_string_equal(region_layout(&w, 2), "abbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb");
    meta_world_plan(&w);
    assert_string_equal(region_layout(&w, 2), "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb");
    meta_world_free(&w);
}

static void voters_spread_over_regions_by_default(void **state)
{
    /* The servers, the voters of the meta shard, and the voters of `default`. */
    static const char *const cases[][3] = {
        {"aaabb", "aaabb", "aab"},  {"aabbb", "aabbb", "abb"},   {"bbbaaa", "aabbb", "abb"},
        {"aaaaab", "aaaab", "aab"}, {"aaabbbc", "aabbc", "abc"}, {"aaaaabc", "abc", "abc"},
    };
    struct meta_world w;

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        create_cluster_in_regions(&w, cases[i][0]);
        assert_string_equal(region_layout(&w, 0), cases[i][1]);
        assert_string_equal(region_layout(&w, 1), cases[i][2]);
        if (i < 4)
            assert_int_equal(region_initial(&w, shard(&w, 1)->preferred_leader), cases[i][2][1]);
        meta_world_free(&w);
    }
    create_cluster_in_regions(&w, "aaaabb");
    run_command_and_plan(&w, "KEYSPACE ALTER default REGIONS b:2,a:1");
    assert_string_equal(region_layout(&w, 0), "abb");

    /* The lost tiebreaker is not replaced, because one region would get a majority. */
    add_servers_in_regions(&w, "c");
    w.lost = 1 << 7;
    meta_world_plan(&w);
    assert_string_equal(region_layout(&w, 0), "aabbc");
    meta_world_free(&w);
}

/* Runs the planner, and checks that no step adds a member in an unlisted region. */
static void plan_within_regions(struct meta_world *w, struct meta_shard before)
{
    const struct meta_observer observer = meta_world_observer(w);

    for (uint32_t steps = 0;; steps++) {
        const struct policy *p = &keyspace(w, "k")->policy;
        for (uint32_t i = 0; i < w->meta.n_servers; i++) {
            const struct server_id id = w->meta.servers[i]->id;
            if (meta_shard_has_member(shard(w, 2), id) && !meta_shard_has_member(&before, id))
                assert_true(regions_find_row(p, meta_server_region(&w->meta, id)) < p->n_regions);
        }
        meta_world_settle_shards(w);
        before = *shard(w, 2);
        if (!meta_plan_placement(&w->meta, &observer, &w->planner,
                                 &(struct meta_change){&w->effects}))
            return;
        meta_world_commit(w);
        assert_true(steps < 200);
    }
}

static void apply_random_region_event(struct meta_world *w, struct prng *p)
{
    static const char *const lists[] = {"a:3 SURVIVE none", "b:2,a:3 SURVIVE none",
                                        "c:1 SURVIVE none", "a:2,b:2,c:1 SURVIVE region",
                                        "c:1,b:1,a:1 SURVIVE region"};
    static const char *const verbs[] = {"DRAIN", "ACTIVATE", "ACTIVATE"};
    const uint32_t id = 1 + (uint32_t)prng_below(p, w->meta.n_servers);
    char line[LINE_MAX_BYTES];

    switch (prng_below(p, 5)) {
    case 0: w->unreachable ^= 1u << id; return;
    case 1: w->lost ^= 1u << id; return;
    case 2: set_region(w, id, (char[]){"abcd"[prng_below(p, 4)], '\0'}); return;
    case 3: snprintf(line, sizeof line, "SERVER %s n%u", verbs[prng_below(p, 3)], id); break;
    default: snprintf(line, sizeof line, "KEYSPACE ALTER k REGIONS %s", lists[prng_below(p, 5)]);
    }
    (void)meta_world_command(w, line);
}

static void random_changes_keep_replicas_in_listed_regions(void **state)
{
    static const char *const modes[] = {"raft", "primary", "paxos", "multi"};
    char line[LINE_MAX_BYTES];

    (void)state;
    for (uint64_t seed = 0; seed < 200; seed++) {
        struct prng p = prng_seed(seed);
        struct meta_world w;
        create_cluster_in_regions(&w, "aaaabbbccd-");
        snprintf(line, sizeof line, "KEYSPACE CREATE k MODE %s REGIONS a:3", modes[seed % 4]);
        run_command_and_plan(&w, line);
        for (uint32_t i = 0; i < 40; i++) {
            const struct meta_shard before = *shard(&w, 2);
            apply_random_region_event(&w, &p);
            plan_within_regions(&w, before);
        }
        w.unreachable = w.lost = 0;
        for (uint32_t id = 1; id <= w.meta.n_servers; id++) {
            snprintf(line, sizeof line, "SERVER ACTIVATE n%u", id);
            run_command_and_plan(&w, line);
        }
        add_servers_in_regions(&w, "aaabbc");
        const struct meta_keyspace *k = keyspace(&w, "k");
        assert_int_equal(meta_count_misplaced_shards(&w.meta, k), 0);
        assert_int_equal(shard(&w, 2)->n_voters + shard(&w, 2)->n_learners,
                         k->policy.replicas + k->policy.learners);
        for (uint32_t row = 0; row < k->policy.n_regions; row++)
            assert_int_equal(meta_count_missing_in_region(&w.meta, k, row), 0);
        meta_world_free(&w);
    }
}

/* ---- FAILOVER TO REGION ---- */

static void planned_region_failover_moves_voters(void **state)
{
    struct meta_world w;

    (void)state;
    create_cluster_in_regions(&w, "aaabbbc");
    run_command_and_plan(&w, "KEYSPACE CREATE k MODE raft REGIONS a:3,b:3");
    assert_has_substring(fail_over_to_region(&w, "default", "b", false), "has no REGIONS");
    assert_has_substring(fail_over_to_region(&w, "k", "c", false), "its REGIONS are a:3,b:3");
    w.unreachable = 7 << 4;
    assert_has_substring(fail_over_to_region(&w, "k", "b", true), "no reachable replica");
    w.unreachable = 3 << 1;
    assert_has_substring(fail_over_to_region(&w, "k", "b", false), "add FORCE");
    w.unreachable = 0;
    assert_string_equal(fail_over_to_region(&w, "k", "b", false), "+OK\r\n");
    assert_string_equal(region_layout(&w, 2), "bbb|aaa");
    assert_int_equal(region_initial(&w, shard(&w, 2)->preferred_leader), 'b');
    assert_int_equal(shard(&w, 2)->epoch, 0);

    /* A leader that an operator chose stays until the next failover to a region. */
    run_command_and_plan(&w, "KEYSPACE ALTER k REGIONS a:1,b:1,c:1 SURVIVE region");
    assert_true(meta_pin_leader(&w.meta, (struct group_id){2}, (struct server_id){7},
                                &(struct meta_change){&w.effects}));
    meta_world_commit(&w);
    meta_world_plan(&w);
    assert_int_equal(region_initial(&w, shard(&w, 2)->preferred_leader), 'c');
    assert_string_equal(fail_over_to_region(&w, "k", "a", false), "+OK\r\n");
    meta_world_plan(&w);
    assert_int_equal(region_initial(&w, shard(&w, 2)->preferred_leader), 'a');
    meta_world_free(&w);
}

static void forced_region_failover_chooses_longest_log(void **state)
{
    (void)state;
    for (uint64_t longer = 0; longer < 2; longer++) {
        const struct meta_failover_report reports[] = {{{7}, {1}, {5 + longer}, false},
                                                       {{5}, {1}, {5}, false}};
        struct meta_world w;
        create_cluster_in_regions(&w, "aaabbbc");
        run_command_and_plan(&w, "KEYSPACE CREATE k MODE raft REGIONS a:3,b:3,c:1");
        w.unreachable = 7 << 1;
        assert_string_equal(fail_over_to_region(&w, "k", "b", true), "+OK\r\n");
        assert_has_substring(meta_world_command(&w, "KEYSPACE INFO k"), "b:3,a:3,c:1");
        assert_true(meta_choose_failover_leader(&w.meta, (struct group_id){2}, 1, reports, 2,
                                                &(struct meta_change){&w.effects}));
        meta_world_commit(&w);
        assert_int_equal(shard(&w, 2)->failover_leader.v, longer ? 7 : 5);
        meta_world_plan(&w);
        assert_string_equal(region_layout(&w, 2), "bbb|aaac");
        assert_int_equal(region_initial(&w, shard(&w, 2)->preferred_leader), 'b');
        meta_world_free(&w);
    }
}

/* ---- survival ---- */

static void region_loss_impact_depends_on_placement(void **state)
{
    static const struct {
        const char *servers, *options;
        enum region_loss of_a, of_b;
    } cases[] = {
        {"aaabbc", "raft REGIONS a:3", REGION_LOSS_ALL_DATA, REGION_LOSS_NO_EFFECT},
        {"aaabbc", "raft REGIONS a:3,b:1", REGION_LOSS_NEEDS_FORCE, REGION_LOSS_NO_EFFECT},
        {"aaabb", "raft REGIONS a:3,b:1", REGION_LOSS_NEEDS_RECOVER, REGION_LOSS_NO_EFFECT},
        {"aaabb", "raft REGIONS b:1,a:1", REGION_LOSS_NO_EFFECT, REGION_LOSS_NEEDS_FORCE},
        {"aaabbc", "raft REGIONS a:2,b:2,c:1 SURVIVE region", REGION_LOSS_FAILOVER,
         REGION_LOSS_NO_EFFECT},
        {"aaabbc", "primary REGIONS a:1,b:1,c:1 SURVIVE region", REGION_LOSS_RECENT_WRITES,
         REGION_LOSS_NO_EFFECT},
        {"aaabbc", "primary REGIONS a:1,b:1 ACK 1", REGION_LOSS_NEEDS_FORCE,
         REGION_LOSS_NEEDS_FORCE},
        {"aaabbc", "paxos REGIONS a:2,b:1", REGION_LOSS_NEEDS_RECOVER, REGION_LOSS_NO_EFFECT},
        {"aaabbc", "multi REGIONS a:2,c:1", REGION_LOSS_RECENT_WRITES, REGION_LOSS_NO_EFFECT},
        {"aaabb", "raft", REGION_LOSS_NEEDS_RECOVER, REGION_LOSS_NO_EFFECT},
    };
    struct bytes regions[META_SERVERS_MAX];
    char line[LINE_MAX_BYTES];

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        const bool has_three = strchr(cases[i].servers, 'c') != NULL;
        struct meta_world w;
        create_cluster_in_regions(&w, cases[i].servers);
        snprintf(line, sizeof line, "KEYSPACE CREATE k MODE %s", cases[i].options);
        run_command_and_plan(&w, line);
        assert_int_equal(meta_list_regions(&w.meta, regions), 2 + has_three);
        assert_int_equal(meta_region_loss_impact(&w.meta, keyspace(&w, "k"), regions[0], NULL),
                         cases[i].of_a);
        assert_int_equal(meta_region_loss_impact(&w.meta, keyspace(&w, "k"), regions[1], NULL),
                         cases[i].of_b);
        assert_int_equal(meta_region_loss_impact(&w.meta, NULL, regions[0], NULL),
                         has_three ? REGION_LOSS_FAILOVER : REGION_LOSS_NEEDS_RECOVER);
        meta_world_free(&w);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(invalid_options_are_refused_with_the_reason),
        cmocka_unit_test(regions_require_feature_level),
        cmocka_unit_test(truncated_region_list_is_rejected),
        cmocka_unit_test(regions_place_voters_and_learners_by_mode),
        cmocka_unit_test(regions_can_be_changed_and_removed),
        cmocka_unit_test(old_voter_stays_while_new_region_server_is_unreachable),
        cmocka_unit_test(server_that_changes_region_loses_its_replica),
        cmocka_unit_test(drained_and_lost_servers_are_replaced_in_their_region),
        cmocka_unit_test(same_zone_name_in_two_regions_is_two_zones),
        cmocka_unit_test(all_32_sites_can_move_to_another_region),
        cmocka_unit_test(voters_spread_over_regions_by_default),
        cmocka_unit_test(random_changes_keep_replicas_in_listed_regions),
        cmocka_unit_test(planned_region_failover_moves_voters),
        cmocka_unit_test(forced_region_failover_chooses_longest_log),
        cmocka_unit_test(region_loss_impact_depends_on_placement),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
