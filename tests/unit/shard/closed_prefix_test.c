/* SPDX-License-Identifier: Apache-2.0 */
/* Tests closed prefixes (shard/replica/closed_prefix.c): key prefixes that a shard refuses to serve
 * because they are moving to another keyspace. A closing takes effect as soon as the
 * leader stages it, and must survive restarts, leader changes and snapshots. */
#include "shard/shard_world.h"

#include <stdio.h>
#include <string.h>

#define CART BYTES_OF("cart")
#define ALL_KEYS_PREFIX ((struct bytes){NULL, 0})

static void set_prefix_close_level(struct shard_world *w, uint32_t id, struct bytes name,
                                   enum shard_close_level level)
{
    assert_int_equal(shard_close_prefix(w->replicas[id].shard, name, 5, level), SHARD_ACCEPTED);
}

static void assert_close_level(struct shard_world *w, uint32_t id, enum shard_close_level level)
{
    struct shard_closed_prefix closed = {.level = CLOSE_NONE};

    assert_true(shard_find_closed_prefix(w->replicas[id].shard, CART, &closed) ==
                (level != CLOSE_NONE));
    assert_int_equal(closed.level, level);
    if (level != CLOSE_NONE) assert_int_equal(closed.keyspace, 5);
}

static void closed_prefix_refuses_writes_as_soon_as_staged(void **state)
{
    static const char *const both[] = {"SET other 1", "SET cart:1 1"};
    static const char *const reads[] = {"GET cart:1", "SET other 2"};
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = shards_await_leader(w);
    (void)state;

    shards_expect(w, id, "SET cart:1 old", "+OK\r\n");
    /* Isolate the leader, so that the closing cannot commit. */
    shards_isolate(w, id, true);
    set_prefix_close_level(w, id, CART, CLOSE_WRITES);
    assert_close_level(w, id, CLOSE_WRITES);
    assert_int_equal(shards_submit(w, id, "SET cart:2 1"), SHARD_PREFIX_CLOSED);
    assert_string_equal((const char *)w->reply.at, "");
    assert_int_equal(shards_submit(w, id, "SET {cart:2}x 1"), SHARD_PREFIX_CLOSED);
    assert_int_equal(shards_submit(w, id, "DEL cart:1"), SHARD_PREFIX_CLOSED);
    assert_int_equal(shards_submit(w, id, "MSET other 1 cart:1 2"), SHARD_PREFIX_CLOSED);
    assert_int_equal(shards_exec(w, id, both, 2, NULL, 0), SHARD_PREFIX_CLOSED);
    const uint64_t last = shards_raft_info(w, id).last.v;
    assert_int_equal(shards_submit(w, id, "EVAL redis.call('DEL','cart:1') 0"), SHARD_ACCEPTED);
    assert_non_null(strstr((const char *)w->reply.at, "-TRYAGAIN "));
    assert_int_equal(shards_submit(w, id, "GET cart:1"), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "$3\r\nold\r\n");
    assert_int_equal(shards_raft_info(w, id).last.v, last);
    /* Only keys that start with "cart:" are closed. */
    assert_int_equal(shards_submit(w, id, "SET cart 1"), SHARD_ACCEPTED);
    assert_int_equal(shards_submit(w, id, "SET carts:1 1"), SHARD_ACCEPTED);
    assert_int_equal(shards_exec(w, id, reads, 2, NULL, 0), SHARD_ACCEPTED);
    shards_free(w);
}

static void fully_closed_prefix_refuses_reads_on_all_replicas(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = shards_await_leader(w), other = shards_follower(w, id, 0);
    const struct bytes key = BYTES_OF("cart:1");
    struct log_index change;
    (void)state;

    shards_expect(w, id, "SET carts 1", "+OK\r\n");
    set_prefix_close_level(w, id, CART, CLOSE_ALL);
    const struct shard_watch watch = {key, {0}};
    static const char *const line[] = {"SET other 1"};
    assert_int_equal(shards_submit(w, id, "GET cart:1"), SHARD_PREFIX_CLOSED);
    assert_int_equal(shards_submit(w, id, "MGET other cart:1"), SHARD_PREFIX_CLOSED);
    assert_int_equal(shards_watch(w, id, key, &change), SHARD_PREFIX_CLOSED);
    assert_int_equal(shards_exec(w, id, line, 1, &watch, 1), SHARD_PREFIX_CLOSED);
    shards_run(w, 500);
    assert_string_equal(shards_get_locally(w, other, "cart:1"), "closed");
    assert_string_equal(shards_get_locally(w, other, "carts"), "$1\r\n1\r\n");
    shards_expect(w, id, "DBSIZE", ":1\r\n");
    shards_free(w);
}

static void closing_empty_prefix_closes_every_key(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    (void)state;

    shards_expect(w, id, "SET a 1", "+OK\r\n");
    set_prefix_close_level(w, id, ALL_KEYS_PREFIX, CLOSE_ALL);
    assert_int_equal(shards_submit(w, id, "GET a"), SHARD_PREFIX_CLOSED);
    assert_int_equal(shards_submit(w, id, "SET :b 1"), SHARD_PREFIX_CLOSED);
    assert_int_equal(shards_submit(w, id, "DBSIZE"), SHARD_ACCEPTED);
    shards_free(w);
}

static void closed_prefix_survives_flushall_restart_and_election(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = shards_await_leader(w);
    (void)state;

    set_prefix_close_level(w, id, CART, CLOSE_WRITES);
    set_prefix_close_level(w, id, BYTES_OF("bank"), CLOSE_ALL);
    set_prefix_close_level(w, id, BYTES_OF("bank"), CLOSE_NONE);
    shards_expect(w, id, "FLUSHALL", "+OK\r\n");
    assert_close_level(w, id, CLOSE_WRITES);
    shards_run(w, 500);
    for (uint32_t r = 1; r <= 3; r++)
        shard_request_checkpoint(w->replicas[r].shard);
    shards_run(w, 500);
    for (uint32_t r = 1; r <= 3; r++)
        shards_crash(w, r);
    for (uint32_t r = 1; r <= 3; r++)
        shards_start(w, r, false);
    const uint32_t next = shards_await_leader(w);
    assert_close_level(w, next, CLOSE_WRITES);
    assert_int_equal(shards_submit(w, next, "SET cart:1 1"), SHARD_PREFIX_CLOSED);
    shards_expect(w, next, "SET bank:1 1", "+OK\r\n");
    set_prefix_close_level(w, next, CART, CLOSE_NONE);
    shards_expect(w, next, "SET cart:1 1", "+OK\r\n");
    shards_run(w, 500);
    shards_assert_equal(w);
    shards_free(w);
}

static void uncommitted_closing_is_undone_when_leader_is_deposed(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = shards_await_leader(w);
    (void)state;

    shards_isolate(w, old, true);
    set_prefix_close_level(w, old, CART, CLOSE_WRITES);
    for (uint32_t i = 0; i < 400 && shards_raft_info(w, old).role == RAFT_LEADER; i++)
        shards_run(w, 5);
    assert_close_level(w, old, CLOSE_NONE);
    const uint32_t next = shards_await_leader(w);
    shards_expect(w, next, "SET cart:1 1", "+OK\r\n");
    shards_isolate(w, old, false);
    shards_run(w, 1000);
    assert_string_equal(shards_get_locally(w, old, "cart:1"), "$1\r\n1\r\n");
    shards_free(w);
}

static void snapshot_includes_closed_prefixes(void **state)
{
    struct shard_world *w = shards_new(4, 3);
    const uint32_t id = shards_await_leader(w);
    (void)state;

    set_prefix_close_level(w, id, CART, CLOSE_ALL);
    shards_expect(w, id, "SET a 1", "+OK\r\n");
    shard_request_checkpoint(w->replicas[id].shard);
    shards_run(w, 500);
    shards_change_config(w, id, 3, 4);
    shards_run(w, 3000);
    assert_int_equal(w->replicas[4].counts.snapshots_installed, 1);
    assert_string_equal(shards_get_locally(w, 4, "cart:1"), "closed");
    assert_string_equal(shards_get_locally(w, 4, "a"), "$1\r\n1\r\n");
    shards_free(w);
}

static void reopened_prefixes_do_not_accumulate(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    char name[16];
    (void)state;

    set_prefix_close_level(w, id, CART, CLOSE_WRITES);
    for (uint32_t i = 0; i < 10000; i++) {
        snprintf(name, sizeof name, "k%u", i);
        set_prefix_close_level(w, id, bytes_of_str(name), CLOSE_ALL);
        set_prefix_close_level(w, id, bytes_of_str(name), CLOSE_NONE);
        if (i % 100 == 0) shards_run(w, 20);
    }
    assert_true(w->replicas[id].shard->maybe_closed.count < 5000);
    assert_int_equal(shards_submit(w, id, "SET cart:1 1"), SHARD_PREFIX_CLOSED);
    shards_expect(w, id, "SET k7:1 1", "+OK\r\n");
    shards_free(w);
}

static void prefix_count_resumes_correctly_across_deletes(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    struct shard_prefix_count c = {.done = false};
    char line[64];
    uint32_t n_calls = 0;
    (void)state;

    for (uint32_t i = 0; i < 300; i++) {
        snprintf(line, sizeof line, "SET %s%u 1", i % 3 == 0 ? "cart:" : "cat:", i);
        shards_expect(w, id, line, "+OK\r\n");
    }
    shards_expect(w, id, "SET {cart:x}1 1", "+OK\r\n");
    shards_expect(w, id, "SET cart 1", "+OK\r\n");
    shards_expect(w, id, "SET cart:due 1 PX 10", "+OK\r\n");
    const struct wall_time later = {w->wall.ms + 1000};
    while (!c.done) {
        shard_count_prefix(w->replicas[id].shard, CART, later, 7, &c);
        n_calls++;
        /* Deleting a key during the count must not make the count skip another key. */
        snprintf(line, sizeof line, "DEL cat:%u", n_calls);
        (void)shards_submit(w, id, line);
    }
    assert_int_equal(c.keys, 101);
    assert_int_equal(c.expired, 1);
    assert_true(n_calls > 20);
    shards_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(closed_prefix_refuses_writes_as_soon_as_staged),
        cmocka_unit_test(fully_closed_prefix_refuses_reads_on_all_replicas),
        cmocka_unit_test(closing_empty_prefix_closes_every_key),
        cmocka_unit_test(closed_prefix_survives_flushall_restart_and_election),
        cmocka_unit_test(uncommitted_closing_is_undone_when_leader_is_deposed),
        cmocka_unit_test(snapshot_includes_closed_prefixes),
        cmocka_unit_test(reopened_prefixes_do_not_accumulate),
        cmocka_unit_test(prefix_count_resumes_correctly_across_deletes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
