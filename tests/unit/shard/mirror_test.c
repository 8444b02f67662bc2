/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how a mirror behaves in a failover. M numbers are those of shard/mirror/mirror.h. */
#include "meta/meta.h"
#include "shard/shard_world.h"

static void set_mirror(struct shard_world *w, uint32_t id, bool mirror)
{
    w->replicas[id].shard->evict.options.is_mirror = mirror;
}

static void set_membership_version(struct shard_world *w, uint32_t leader, uint64_t version)
{
    const struct raft_config config = {
        .version = version,
        .n_voters = 3,
        .voters = {{1}, {2}, {3}},
        .rules = {.replies_before_commit = true},
    };

    shard_change_config(w->replicas[leader].shard, &config, w->now);
    shards_run(w, 500);
}

/* Creates a mirror with ACK async and membership version 1, in which an import has written
 * once. Returns the leader's id. */
static uint32_t create_imported_mirror(struct shard_world **world)
{
    struct shard_world *w = *world = shards_new(3, 3);
    const uint32_t leader = shards_await_leader(w);

    set_membership_version(w, leader, 1);
    for (uint32_t id = 1; id <= w->n_replicas; id++)
        set_mirror(w, id, true);
    w->is_import = true;
    w->read = READ_LEADER;
    shards_expect(w, leader, "INCR n", ":1\r\n");
    return leader;
}

/* Submits a request that an isolated leader evaluates but must not reply to. */
static void expect_no_reply(struct shard_world *w, uint32_t id, const char *line)
{
    assert_int_equal(shards_submit(w, id, line), SHARD_ACCEPTED);
    shards_run(w, 50);
    assert_int_equal(shards_condition(w, id), CONDITION_PENDING);
}

/* M4 */
static void new_leader_with_stale_metadata_delays_writes(void **state)
{
    struct shard_world *w;
    const uint32_t old = create_imported_mirror(&w);
    struct meta_shard record = {.version = 1};
    struct meta meta = {0};
    (void)state;

    /* Only the leader receives the promotion before it fails. */
    set_mirror(w, old, false);
    set_membership_version(w, old, 2);
    shards_crash(w, old);
    const uint32_t next = shards_await_leader(w);
    struct shard *s = w->replicas[next].shard;
    meta.by_group = hmap_new(&w->mem);
    hmap_put(&meta.by_group, s->config.group.v, &record);
    s->config.meta = &meta;
    assert_int_equal(shards_submit(w, next, "INCR n"), SHARD_BEHIND);
    w->is_import = false;
    assert_int_equal(shards_submit(w, next, "INCR n"), SHARD_BEHIND);

    record.version = 2;
    set_mirror(w, next, false);
    shards_expect(w, next, "INCR n", ":2\r\n");
    w->is_import = true;
    shards_expect(w, next, "INCR n", NULL);
    assert_memory_equal(w->reply.at, "-READONLY", strlen("-READONLY"));
    hmap_free(&meta.by_group);
    shards_free(w);
}

/* M6 */
static void ack_async_begins_after_first_client_write(void **state)
{
    struct shard_world *w;
    const uint32_t id = create_imported_mirror(&w);
    (void)state;

    shards_isolate(w, id, true);
    expect_no_reply(w, id, "INCR n");
    set_mirror(w, id, false);
    w->is_import = false;
    expect_no_reply(w, id, "INCR n");
    shards_isolate(w, id, false);
    shards_run(w, 500);
    assert_int_equal(shards_condition(w, id), CONDITION_MET);
    shards_isolate(w, id, true);
    shards_expect(w, id, "INCR n", ":4\r\n");
    shards_free(w);
}

/* M7 */
static void isolated_leader_does_not_reply_to_import(void **state)
{
    struct shard_world *w;
    const uint32_t id = create_imported_mirror(&w);
    (void)state;

    shards_isolate(w, id, true);
    w->is_import = false;
    shards_expect(w, id, "GET n", "$1\r\n1\r\n");
    expect_no_reply(w, id, "MIRROR POSITION source");
    expect_no_reply(w, id, "SET n 2");
    w->is_import = true;
    expect_no_reply(w, id, "GET n");
    shards_free(w);
}

/* An import's last transaction may be settled when ACK async is in effect again. */
static void txn_decision_is_reported_only_after_commit(void **state)
{
    static const uint8_t groups[] = {1, 0, 0, 0, 2, 0, 0, 0};
    static const struct txn txn = {.id = {{7}, {77}, 1}, .groups = {groups, 8}};
    struct shard_world *w;
    const uint32_t id = create_imported_mirror(&w);
    struct shard *s = w->replicas[id].shard;
    enum txn_state reported;
    (void)state;

    w->txn = &txn;
    shards_expect(w, id, "INCR n", ":2\r\n");
    assert_int_equal(shard_txn_resolve(s, &txn.id, TXN_COMMIT, 0, 0, &w->condition),
                     SHARD_ACCEPTED);
    assert_int_equal(shard_txn_query_state(s, &txn.id, false, &reported, &w->condition),
                     SHARD_ACCEPTED);
    assert_int_equal(reported, TXN_PREPARED);
    shards_run(w, 100);
    assert_int_equal(shard_txn_query_state(s, &txn.id, false, &reported, &w->condition),
                     SHARD_ACCEPTED);
    assert_int_equal(reported, TXN_DONE);
    shards_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(new_leader_with_stale_metadata_delays_writes),
        cmocka_unit_test(ack_async_begins_after_first_client_write),
        cmocka_unit_test(isolated_leader_does_not_reply_to_import),
        cmocka_unit_test(txn_decision_is_reported_only_after_commit),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
