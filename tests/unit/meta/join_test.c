/* SPDX-License-Identifier: Apache-2.0 */
/* Tests joining a cluster, and replacing a member that lost its disk (src/meta/join.c).
 * In test names, a "life" is one identity of a member: a server that lost its disk
 * rejoins with a new id. */
#include "unit.h"

#include <stdio.h>

#include "meta_world.h"

#include "meta/record.h"

struct call {
    const char *name, *client, *peer, *zone;
    uint64_t incarnation;
};

static char said[400]; /* The reason why the last join request was refused. */

/* Asks to join. If `absent_ms` is not 0, the server has --replace-lost, and the member
 * with its name has been unreachable for that long. */
static bool rejoin(struct meta_world *w, struct call c, uint64_t absent_ms, uint32_t *id)
{
    struct server_id got = {0};
    struct buf why = buf_new(&w->mem);
    const struct meta_observer judge = meta_world_judge(w);
    const struct meta_join_request joiner = {.name = bytes_of_str(c.name),
                                             .client_address = bytes_of_str(c.client),
                                             .peer_address = bytes_of_str(c.peer),
                                             .zone = bytes_of_str(c.zone),
                                             .incarnation = {c.incarnation},
                                             .replace_lost = absent_ms != 0,
                                             .absent_ns = absent_ms * NS_PER_MS};
    const bool ok = meta_eval_join(&w->meta, &judge, &joiner, &(struct meta_change){&w->effects},
                                   &got, &why);

    assert_int_equal(ok, why.len == 0);
    if (!ok) assert_int_equal(w->effects.len, 0);
    snprintf(said, sizeof said, "%.*s", (int)why.len, (const char *)why.at);
    buf_free(&why);
    meta_world_commit(w);
    *id = got.v;
    return ok;
}

static bool join(struct meta_world *w, struct call c, uint32_t *id)
{
    return rejoin(w, c, 0, id);
}

static void a_server_that_asks_again_gets_the_same_id(void **state)
{
    (void)state;
    struct meta_world w;
    uint32_t id;

    meta_world_found(&w, "");
    assert_true(join(&w, (struct call){"b", "h2:1", "h2:2", "z", 1}, &id));
    assert_int_equal(id, 2);
    assert_true(join(&w, (struct call){"b", "h2:9", "h2:2", "y", 1}, &id));
    assert_int_equal(id, 2);
    assert_int_equal(w.meta.n_servers, 2);
    assert_string_equal(w.meta.servers[1]->client_address.at, "h2:9");
    assert_string_equal(w.meta.servers[1]->zone.at, "y");
    assert_false(join(&w, (struct call){"c", "h2:9", "h3:2", "", 1}, &id));
    assert_false(join(&w, (struct call){"c", "h3:1", "h2:2", "", 1}, &id));
    assert_true(join(&w, (struct call){"c", "h3:1", "h3:2", "", 1}, &id));
    assert_int_equal(id, 3);
    meta_world_free(&w);
}

/* R97: a server that has lost its data must never get the id under which it voted. */
static void a_server_that_lost_its_disk_never_gets_its_old_id(void **state)
{
    (void)state;
    struct meta_world w;
    uint32_t id;

    meta_world_found(&w, "");
    assert_true(join(&w, (struct call){"b", "h2:1", "h2:2", "", 7}, &id));
    assert_int_equal(id, 2);
    w.silent = 1u << 2;
    assert_true(join(&w, (struct call){"b", "h2:1", "h2:2", "", 8}, &id));
    assert_int_equal(id, 3);
    assert_int_equal(w.meta.n_servers, 2);
    assert_null(meta_server(&w.meta, (struct server_id){2}));

    struct meta_shard shard = *meta_shard(&w.meta, (struct group_id){1});
    shard.learners[shard.n_learners++] = (struct server_id){3};
    record_put_shard(&w.effects, &shard, false);
    meta_world_commit(&w);
    w.silent = 1u << 3;
    assert_false(join(&w, (struct call){"b", "h2:1", "h2:2", "", 9}, &id));
    assert_true(join(&w, (struct call){"b", "h2:1", "h2:2", "", 8}, &id));
    assert_int_equal(id, 3);
    meta_world_free(&w);
}

/* Creates a cluster of three servers in which n2 is unreachable, as after the loss of its
 * disk. */
static void lose(struct meta_world *w)
{
    meta_world_found(w, "");
    meta_world_join(w, "");
    meta_world_join(w, "");
    meta_world_plan(w);
    assert_string_equal(meta_world_members(w, 1), "1 2 3");
    w->silent = 1u << 2;
}

static const struct call next_incarnation = {"n2", "h2:6379", "h2:16379", "", 9};

static void another_life_waits_for_an_operator_and_is_told_his_words(void **state)
{
    (void)state;
    struct meta_world w;
    uint32_t id;

    lose(&w);
    assert_false(join(&w, next_incarnation, &id));
    assert_non_null(strstr(said, "sennit cluster replace n2 --server h1:6379"));
    /* Without the ERR prefix, the joining server retries. */
    assert_true(strncmp(said, "ERR ", 4) != 0);
    assert_string_equal(meta_world_command(&w, "SERVER REPLACE n2"), "+OK\r\n");
    assert_string_equal(meta_world_command(&w, "SERVER REPLACE n2"), "+OK\r\n");
    meta_world_plan(&w);
    /* The target does not change until the replacement has joined. */
    assert_string_equal(meta_world_members(&w, 1), "1 2 3");
    assert_true(join(&w, next_incarnation, &id));
    assert_int_equal(id, 4);
    assert_string_equal(meta_world_command(&w, "SERVER REPLACE n2"), "+OK\r\n");
    assert_string_equal(meta_server(&w.meta, (struct server_id){2})->peer_address.at, "");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 3 4");
    assert_string_equal(meta_world_members(&w, 0), "1 3 4");
    assert_null(meta_server(&w.meta, (struct server_id){2}));
    meta_world_free(&w);
}

static void replace_lost_waits_until_the_member_is_down(void **state)
{
    (void)state;
    const struct call moved = {"n2", "h9:6379", "h9:16379", "", 9};
    struct meta_world w;
    uint32_t id;

    lose(&w);
    assert_false(rejoin(&w, moved, 1000, &id));
    w.silent = 0;
    assert_false(rejoin(&w, moved, 60000, &id));
    assert_non_null(strstr(said, "member 'n2' is still reachable"));
    assert_true(strncmp(said, "ERR ", 4) != 0);
    w.silent = 1u << 2 | 1u << 3;
    assert_false(rejoin(&w, moved, 60000, &id));
    assert_non_null(strstr(said, "no majority"));
    w.silent = 1u << 2;
    assert_true(rejoin(&w, moved, 60000, &id));
    assert_int_equal(id, 4);
    meta_world_free(&w);
}

static void replace_lost_does_not_give_up_the_only_replica(void **state)
{
    (void)state;
    struct meta_world w;
    uint32_t id;

    lose(&w);
    struct meta_shard shard = *meta_shard(&w.meta, (struct group_id){1});
    shard.n_voters = 1;
    shard.voters[0].v = 2;
    record_put_shard(&w.effects, &shard, false);
    meta_world_commit(&w);
    assert_false(rejoin(&w, next_incarnation, 60000, &id));
    assert_non_null(strstr(said, "keyspace 'default' has no other reachable replica"));
    assert_string_equal(meta_world_command(&w, "SERVER REPLACE n2"), "+OK\r\n");
    assert_true(rejoin(&w, next_incarnation, 60000, &id));
    meta_world_free(&w);
}

/* The old id remains a voter until a reachable replacement can take over. */
static void no_voter_is_given_up_for_a_life_that_ends_at_once(void **state)
{
    (void)state;
    struct meta_world w;
    uint32_t id;

    lose(&w);
    meta_world_command(&w, "SERVER REPLACE n2");
    assert_true(join(&w, next_incarnation, &id));
    w.silent |= 1u << id;
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 2 3");
    const struct call third = {"n2", "h2:6379", "h2:16379", "", 10};
    assert_true(join(&w, third, &id));
    assert_int_equal(id, 5);
    assert_int_equal(meta_server(&w.meta, (struct server_id){2})->successor.v, 5);
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 3 5");
    assert_int_equal(w.meta.n_servers, 3);
    meta_world_free(&w);
}

static void who_is_there_is_not_replaced(void **state)
{
    (void)state;
    struct meta_world w;
    const struct meta_observer judge = meta_world_judge(&w);
    uint32_t id;

    lose(&w);
    w.silent = 0;
    assert_non_null(strstr(meta_world_command(&w, "SERVER REPLACE n2"), "is reachable"));
    assert_false(join(&w, next_incarnation, &id));
    assert_non_null(strstr(said, "still reachable"));
    assert_false(join(&w, (struct call){"n2", "h9:1", "h9:2", "", 9}, &id));
    assert_non_null(strstr(said, "ERR a member with another peer address"));

    /* The operator requests a replacement, and then the server returns with its data. */
    w.silent = 1u << 2;
    meta_world_command(&w, "SERVER REPLACE n2");
    w.silent = 0;
    assert_true(meta_cancel_replacement(&w.meta, &judge, &(struct meta_change){&w.effects}));
    meta_world_commit(&w);
    assert_false(meta_cancel_replacement(&w.meta, &judge, &(struct meta_change){&w.effects}));
    w.silent = 1u << 2;
    assert_false(join(&w, next_incarnation, &id));
    meta_world_command(&w, "SERVER REPLACE n2");
    meta_world_command(&w, "SERVER ACTIVATE n2");
    assert_false(join(&w, next_incarnation, &id));
    meta_world_free(&w);
}

/* Four servers allow only three voters. The old and the new id of n2 must count as one
 * server, not as two of five. */
static void a_life_that_comes_and_one_that_goes_are_one_seat(void **state)
{
    (void)state;
    struct meta_world w;
    uint32_t id;

    meta_world_found(&w, "");
    for (int i = 0; i < 3; i++)
        meta_world_join(&w, "");
    meta_world_command(&w, "KEYSPACE CREATE five MODE raft REPLICAS 5");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 2), "2 3 4 | 1");
    w.silent = 1u << 2;
    meta_world_command(&w, "SERVER REPLACE n2");
    assert_true(join(&w, next_incarnation, &id));
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 2), "1 3 4 | 5");
    assert_null(meta_server(&w.meta, (struct server_id){2}));
    meta_world_free(&w);
}

/* The replacement may be a new machine with a different address. */
static void another_life_may_come_at_another_address(void **state)
{
    (void)state;
    struct meta_world w;
    uint32_t id;

    lose(&w);
    meta_world_command(&w, "SERVER REPLACE n2");
    assert_true(join(&w, (struct call){"n2", "h9:1", "h9:2", "", 9}, &id));
    assert_int_equal(id, 4);
    meta_world_free(&w);
}

static void a_server_brings_its_own_record_up_to_date(void **state)
{
    (void)state;
    struct meta_world w;
    struct meta_change change = {&w.effects};
    const struct bytes client = BYTES_OF("new:1"), peer = BYTES_OF("new:2");
    const struct bytes zone = BYTES_OF("z");

    meta_world_found(&w, "z");
    assert_false(
        meta_update_server_addresses(&w.meta, (struct server_id){9}, client, peer, zone, &change));
    assert_true(
        meta_update_server_addresses(&w.meta, (struct server_id){1}, client, peer, zone, &change));
    meta_world_commit(&w);
    assert_string_equal(w.meta.servers[0]->name.at, "n1");
    assert_string_equal(w.meta.servers[0]->client_address.at, "new:1");
    assert_string_equal(w.meta.servers[0]->peer_address.at, "new:2");
    assert_false(
        meta_update_server_addresses(&w.meta, (struct server_id){1}, client, peer, zone, &change));
    assert_int_equal(w.effects.len, 0);
    meta_world_free(&w);
}

static void a_join_that_is_not_right_is_refused(void **state)
{
    (void)state;
    struct meta_world w;
    uint32_t id;

    meta_world_found(&w, "");
    assert_false(join(&w, (struct call){"n1", "h2:1", "h2:2", "", 1}, &id));
    assert_false(join(&w, (struct call){"b", "h2:1", "h1:16379", "", 1}, &id));
    assert_false(join(&w, (struct call){"", "h2:1", "h2:2", "", 1}, &id));
    assert_false(join(&w, (struct call){"a b", "h2:1", "h2:2", "", 1}, &id));
    assert_false(join(&w, (struct call){"b", "", "h2:2", "", 1}, &id));
    assert_false(join(&w, (struct call){"b", "h2:1", "", "", 1}, &id));
    while (w.meta.n_servers < META_SERVERS_MAX)
        meta_world_join(&w, "");
    assert_false(join(&w, (struct call){"b", "x:1", "x:2", "", 1}, &id));
    assert_int_equal(w.meta.n_servers, META_SERVERS_MAX);
    meta_world_free(&w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_server_that_asks_again_gets_the_same_id),
        cmocka_unit_test(a_server_that_lost_its_disk_never_gets_its_old_id),
        cmocka_unit_test(another_life_waits_for_an_operator_and_is_told_his_words),
        cmocka_unit_test(no_voter_is_given_up_for_a_life_that_ends_at_once),
        cmocka_unit_test(replace_lost_waits_until_the_member_is_down),
        cmocka_unit_test(replace_lost_does_not_give_up_the_only_replica),
        cmocka_unit_test(who_is_there_is_not_replaced),
        cmocka_unit_test(a_life_that_comes_and_one_that_goes_are_one_seat),
        cmocka_unit_test(another_life_may_come_at_another_address),
        cmocka_unit_test(a_server_brings_its_own_record_up_to_date),
        cmocka_unit_test(a_join_that_is_not_right_is_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
