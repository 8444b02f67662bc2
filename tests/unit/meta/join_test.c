/* SPDX-License-Identifier: Apache-2.0 */
/* Tests joining a cluster, and replacing a member that lost its disk (src/meta/commands/join.c). A
 * server that lost its disk rejoins with a new id. */
#include "unit.h"

#include <stdio.h>

#include "meta_world.h"

#include "meta/record.h"

struct join_args {
    const char *name, *client_address, *peer_address, *zone;
    uint64_t incarnation;
};

static char refusal_reason[400];

/* Sends a join request. If `absent_ms` is not 0, the server has --replace-lost, and the member with
 * its name has been unreachable for that long. */
static bool request_rejoin(struct meta_world *w, struct join_args c, uint64_t absent_ms,
                           uint32_t *id)
{
    struct server_id got = {0};
    struct buf why = buf_new(&w->mem);
    const struct meta_observer observer = meta_world_observer(w);
    const struct meta_join_request joiner = {.name = bytes_of_str(c.name),
                                             .client_address = bytes_of_str(c.client_address),
                                             .peer_address = bytes_of_str(c.peer_address),
                                             .zone = bytes_of_str(c.zone),
                                             .incarnation = {c.incarnation},
                                             .replace_lost = absent_ms != 0,
                                             .absent_ns = absent_ms * NS_PER_MS};
    const bool ok = meta_eval_join(&w->meta, &observer, &joiner, &(struct meta_change){&w->effects},
                                   &got, &why);

    assert_int_equal(ok, why.len == 0);
    if (!ok) assert_int_equal(w->effects.len, 0);
    snprintf(refusal_reason, sizeof refusal_reason, "%.*s", (int)why.len, (const char *)why.at);
    buf_free(&why);
    meta_world_commit(w);
    *id = got.v;
    return ok;
}

static bool request_join(struct meta_world *w, struct join_args c, uint32_t *id)
{
    return request_rejoin(w, c, 0, id);
}

static void repeated_join_returns_same_server_id(void **state)
{
    (void)state;
    struct meta_world w;
    uint32_t id;

    meta_world_init(&w, "");
    assert_true(request_join(&w, (struct join_args){"b", "h2:1", "h2:2", "z", 1}, &id));
    assert_int_equal(id, 2);
    assert_true(request_join(&w, (struct join_args){"b", "h2:9", "h2:2", "y", 1}, &id));
    assert_int_equal(id, 2);
    assert_int_equal(w.meta.n_servers, 2);
    assert_string_equal(w.meta.servers[1]->client_address.at, "h2:9");
    assert_string_equal(w.meta.servers[1]->zone.at, "y");
    assert_false(request_join(&w, (struct join_args){"c", "h2:9", "h3:2", "", 1}, &id));
    assert_false(request_join(&w, (struct join_args){"c", "h3:1", "h2:2", "", 1}, &id));
    assert_true(request_join(&w, (struct join_args){"c", "h3:1", "h3:2", "", 1}, &id));
    assert_int_equal(id, 3);
    meta_world_free(&w);
}

/* R97: a server that has lost its data must never get the id under which it voted. */
static void server_that_lost_its_disk_never_gets_its_old_id(void **state)
{
    (void)state;
    struct meta_world w;
    uint32_t id;

    meta_world_init(&w, "");
    assert_true(request_join(&w, (struct join_args){"b", "h2:1", "h2:2", "", 7}, &id));
    assert_int_equal(id, 2);
    w.unreachable = 1u << 2;
    assert_true(request_join(&w, (struct join_args){"b", "h2:1", "h2:2", "", 8}, &id));
    assert_int_equal(id, 3);
    assert_int_equal(w.meta.n_servers, 2);
    assert_null(meta_server(&w.meta, (struct server_id){2}));

    struct meta_shard shard = *meta_shard(&w.meta, (struct group_id){1});
    shard.learners[shard.n_learners++] = (struct server_id){3};
    record_put_shard(&w.effects, &shard, false);
    meta_world_commit(&w);
    w.unreachable = 1u << 3;
    assert_false(request_join(&w, (struct join_args){"b", "h2:1", "h2:2", "", 9}, &id));
    assert_true(request_join(&w, (struct join_args){"b", "h2:1", "h2:2", "", 8}, &id));
    assert_int_equal(id, 3);
    meta_world_free(&w);
}

/* Creates a cluster of three servers in which n2 is unreachable, as after the loss of its
 * disk. */
static void create_cluster_with_n2_down(struct meta_world *w)
{
    meta_world_init(w, "");
    meta_world_join(w, "");
    meta_world_join(w, "");
    meta_world_plan(w);
    assert_string_equal(meta_world_members(w, 1), "1 2 3");
    w->unreachable = 1u << 2;
}

static const struct join_args n2_replacement = {"n2", "h2:6379", "h2:16379", "", 9};

static void rejoin_after_disk_loss_waits_for_server_replace(void **state)
{
    (void)state;
    struct meta_world w;
    uint32_t id;

    create_cluster_with_n2_down(&w);
    assert_false(request_join(&w, n2_replacement, &id));
    assert_non_null(strstr(refusal_reason, "sennit cluster replace n2 --server h1:6379"));
    /* Without the ERR prefix, the joining server retries. */
    assert_true(strncmp(refusal_reason, "ERR ", 4) != 0);
    assert_string_equal(meta_world_command(&w, "SERVER REPLACE n2"), "+OK\r\n");
    assert_string_equal(meta_world_command(&w, "SERVER REPLACE n2"), "+OK\r\n");
    meta_world_plan(&w);
    /* The target does not change until the replacement has joined. */
    assert_string_equal(meta_world_members(&w, 1), "1 2 3");
    assert_true(request_join(&w, n2_replacement, &id));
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
    const struct join_args moved = {"n2", "h9:6379", "h9:16379", "", 9};
    struct meta_world w;
    uint32_t id;

    create_cluster_with_n2_down(&w);
    assert_false(request_rejoin(&w, moved, 1000, &id));
    w.unreachable = 0;
    assert_false(request_rejoin(&w, moved, 60000, &id));
    assert_non_null(strstr(refusal_reason, "member 'n2' is still reachable"));
    assert_true(strncmp(refusal_reason, "ERR ", 4) != 0);
    w.unreachable = 1u << 2 | 1u << 3;
    assert_false(request_rejoin(&w, moved, 60000, &id));
    assert_non_null(strstr(refusal_reason, "no majority"));
    w.unreachable = 1u << 2;
    assert_true(request_rejoin(&w, moved, 60000, &id));
    assert_int_equal(id, 4);
    meta_world_free(&w);
}

static void replace_lost_refuses_to_discard_the_only_replica(void **state)
{
    (void)state;
    struct meta_world w;
    uint32_t id;

    create_cluster_with_n2_down(&w);
    struct meta_shard shard = *meta_shard(&w.meta, (struct group_id){1});
    shard.n_voters = 1;
    shard.voters[0].v = 2;
    record_put_shard(&w.effects, &shard, false);
    meta_world_commit(&w);
    assert_false(request_rejoin(&w, n2_replacement, 60000, &id));
    assert_non_null(strstr(refusal_reason, "keyspace 'default' has no other reachable replica"));
    assert_string_equal(meta_world_command(&w, "SERVER REPLACE n2"), "+OK\r\n");
    assert_true(request_rejoin(&w, n2_replacement, 60000, &id));
    meta_world_free(&w);
}

/* The old id remains a voter until a reachable replacement can take over. */
static void old_voter_stays_while_replacement_is_unreachable(void **state)
{
    (void)state;
    struct meta_world w;
    uint32_t id;

    create_cluster_with_n2_down(&w);
    meta_world_command(&w, "SERVER REPLACE n2");
    assert_true(request_join(&w, n2_replacement, &id));
    w.unreachable |= 1u << id;
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 2 3");
    const struct join_args third = {"n2", "h2:6379", "h2:16379", "", 10};
    assert_true(request_join(&w, third, &id));
    assert_int_equal(id, 5);
    assert_int_equal(meta_server(&w.meta, (struct server_id){2})->successor.v, 5);
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 1), "1 3 5");
    assert_int_equal(w.meta.n_servers, 3);
    meta_world_free(&w);
}

static void reachable_member_is_not_replaced(void **state)
{
    (void)state;
    struct meta_world w = {0};
    const struct meta_observer observer = meta_world_observer(&w);
    uint32_t id;

    create_cluster_with_n2_down(&w);
    w.unreachable = 0;
    assert_non_null(strstr(meta_world_command(&w, "SERVER REPLACE n2"), "is reachable"));
    assert_false(request_join(&w, n2_replacement, &id));
    assert_non_null(strstr(refusal_reason, "still reachable"));
    assert_false(request_join(&w, (struct join_args){"n2", "h9:1", "h9:2", "", 9}, &id));
    assert_non_null(strstr(refusal_reason, "ERR a member with another peer address"));

    /* The operator requests a replacement, and then the server returns with its data. */
    w.unreachable = 1u << 2;
    meta_world_command(&w, "SERVER REPLACE n2");
    w.unreachable = 0;
    assert_true(meta_cancel_replacement(&w.meta, &observer, &(struct meta_change){&w.effects}));
    meta_world_commit(&w);
    assert_false(meta_cancel_replacement(&w.meta, &observer, &(struct meta_change){&w.effects}));
    w.unreachable = 1u << 2;
    assert_false(request_join(&w, n2_replacement, &id));
    meta_world_command(&w, "SERVER REPLACE n2");
    meta_world_command(&w, "SERVER ACTIVATE n2");
    assert_false(request_join(&w, n2_replacement, &id));
    meta_world_free(&w);
}

/* Four servers allow only three voters. The old and the new id of n2 must count as one
 * server, not as two of five. */
static void replaced_server_and_successor_count_as_one(void **state)
{
    (void)state;
    struct meta_world w;
    uint32_t id;

    meta_world_init(&w, "");
    for (int i = 0; i < 3; i++)
        meta_world_join(&w, "");
    meta_world_command(&w, "KEYSPACE CREATE five MODE raft REPLICAS 5");
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 2), "2 3 4 | 1");
    w.unreachable = 1u << 2;
    meta_world_command(&w, "SERVER REPLACE n2");
    assert_true(request_join(&w, n2_replacement, &id));
    meta_world_plan(&w);
    assert_string_equal(meta_world_members(&w, 2), "1 3 4 | 5");
    assert_null(meta_server(&w.meta, (struct server_id){2}));
    meta_world_free(&w);
}

/* The replacement may be a new machine with a different address. */
static void replacement_may_join_from_new_address(void **state)
{
    (void)state;
    struct meta_world w;
    uint32_t id;

    create_cluster_with_n2_down(&w);
    meta_world_command(&w, "SERVER REPLACE n2");
    assert_true(request_join(&w, (struct join_args){"n2", "h9:1", "h9:2", "", 9}, &id));
    assert_int_equal(id, 4);
    meta_world_free(&w);
}

static void server_updates_its_own_addresses(void **state)
{
    (void)state;
    struct meta_world w;
    struct meta_change change = {&w.effects};
    const struct bytes client = BYTES_OF("new:1"), peer = BYTES_OF("new:2");
    const struct bytes zone = BYTES_OF("z");

    meta_world_init(&w, "z");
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

static void invalid_join_is_refused(void **state)
{
    (void)state;
    struct meta_world w;
    uint32_t id;

    meta_world_init(&w, "");
    assert_false(request_join(&w, (struct join_args){"n1", "h2:1", "h2:2", "", 1}, &id));
    assert_false(request_join(&w, (struct join_args){"b", "h2:1", "h1:16379", "", 1}, &id));
    assert_false(request_join(&w, (struct join_args){"", "h2:1", "h2:2", "", 1}, &id));
    assert_false(request_join(&w, (struct join_args){"a b", "h2:1", "h2:2", "", 1}, &id));
    assert_false(request_join(&w, (struct join_args){"b", "", "h2:2", "", 1}, &id));
    assert_false(request_join(&w, (struct join_args){"b", "h2:1", "", "", 1}, &id));
    while (w.meta.n_servers < META_SERVERS_MAX)
        meta_world_join(&w, "");
    assert_false(request_join(&w, (struct join_args){"b", "x:1", "x:2", "", 1}, &id));
    assert_int_equal(w.meta.n_servers, META_SERVERS_MAX);
    meta_world_free(&w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(repeated_join_returns_same_server_id),
        cmocka_unit_test(server_that_lost_its_disk_never_gets_its_old_id),
        cmocka_unit_test(rejoin_after_disk_loss_waits_for_server_replace),
        cmocka_unit_test(old_voter_stays_while_replacement_is_unreachable),
        cmocka_unit_test(replace_lost_waits_until_the_member_is_down),
        cmocka_unit_test(replace_lost_refuses_to_discard_the_only_replica),
        cmocka_unit_test(reachable_member_is_not_replaced),
        cmocka_unit_test(replaced_server_and_successor_count_as_one),
        cmocka_unit_test(replacement_may_join_from_new_address),
        cmocka_unit_test(server_updates_its_own_addresses),
        cmocka_unit_test(invalid_join_is_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
