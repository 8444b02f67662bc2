/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how a mirror behaves in a failover. M numbers are those of shard/mirror.h. */
#include "meta/meta.h"
#include "shard/shard_world.h"

static void set_mirror(struct shards *w, uint32_t id, bool mirror)
{
    w->at[id].shard->evict_options.is_mirror = mirror;
}

static void set_version(struct shards *w, uint32_t leader, uint64_t version)
{
    const struct raft_config config = {
        .version = version,
        .n_voters = 3,
        .voters = {{1}, {2}, {3}},
        .rules = {.replies_before_commit = true},
    };

    shard_change_config(w->at[leader].shard, &config, w->now);
    shards_run(w, 500);
}

/* Creates a mirror with ACK async and membership version 1, in which an import has written
 * once. Returns the leader's id. */
static uint32_t begin(struct shards **world)
{
    struct shards *w = *world = shards_new(3, 3);
    const uint32_t leader = shards_lead(w);

    set_version(w, leader, 1);
    for (uint32_t id = 1; id <= w->n; id++)
        set_mirror(w, id, true);
    w->imports = true;
    w->read = READ_LEADER;
    shards_expect(w, leader, "INCR n", ":1\r\n");
    return leader;
}

/* Submits a request that an isolated leader evaluates but must not reply to. */
static void expect_no_reply(struct shards *w, uint32_t id, const char *line)
{
    assert_int_equal(shards_ask(w, id, line), SHARD_ACCEPTED);
    shards_run(w, 50);
    assert_int_equal(shards_condition(w, id), CONDITION_PENDING);
}

/* M4 */
static void a_new_leader_with_old_metadata_makes_writes_wait(void **state)
{
    struct shards *w;
    const uint32_t old = begin(&w);
    struct meta_shard record = {.version = 1};
    struct meta meta = {0};
    (void)state;

    /* Only the leader receives the promotion before it fails. */
    set_mirror(w, old, false);
    set_version(w, old, 2);
    shards_crash(w, old);
    const uint32_t next = shards_lead(w);
    struct shard *s = w->at[next].shard;
    meta.by_group = hmap_new(&w->mem);
    hmap_put(&meta.by_group, s->config.group.v, &record);
    s->config.meta = &meta;
    assert_int_equal(shards_ask(w, next, "INCR n"), SHARD_BEHIND);
    w->imports = false;
    assert_int_equal(shards_ask(w, next, "INCR n"), SHARD_BEHIND);

    record.version = 2;
    set_mirror(w, next, false);
    shards_expect(w, next, "INCR n", ":2\r\n");
    w->imports = true;
    shards_expect(w, next, "INCR n", NULL);
    assert_memory_equal(w->reply.at, "-READONLY", strlen("-READONLY"));
    hmap_free(&meta.by_group);
    shards_free(w);
}

/* M6 */
static void ack_async_begins_after_the_first_write_of_a_client(void **state)
{
    struct shards *w;
    const uint32_t id = begin(&w);
    (void)state;

    shards_isolate(w, id, true);
    expect_no_reply(w, id, "INCR n");
    set_mirror(w, id, false);
    w->imports = false;
    expect_no_reply(w, id, "INCR n");
    shards_isolate(w, id, false);
    shards_run(w, 500);
    assert_int_equal(shards_condition(w, id), CONDITION_MET);
    shards_isolate(w, id, true);
    shards_expect(w, id, "INCR n", ":4\r\n");
    shards_free(w);
}

/* M7 */
static void an_isolated_leader_does_not_reply_to_an_import(void **state)
{
    struct shards *w;
    const uint32_t id = begin(&w);
    (void)state;

    shards_isolate(w, id, true);
    w->imports = false;
    shards_expect(w, id, "GET n", "$1\r\n1\r\n");
    expect_no_reply(w, id, "MIRROR POSITION source");
    expect_no_reply(w, id, "SET n 2");
    w->imports = true;
    expect_no_reply(w, id, "GET n");
    shards_free(w);
}

/* An import's last transaction may be settled when ACK async is in effect again. */
static void a_decision_is_reported_only_once_it_is_committed(void **state)
{
    static const uint8_t groups[] = {1, 0, 0, 0, 2, 0, 0, 0};
    static const struct txn txn = {.id = {{7}, {77}, 1}, .groups = {groups, 8}};
    struct shards *w;
    const uint32_t id = begin(&w);
    struct shard *s = w->at[id].shard;
    enum txn_state reported;
    (void)state;

    w->txn = &txn;
    shards_expect(w, id, "INCR n", ":2\r\n");
    assert_int_equal(shard_txn_resolve(s, &txn.id, TXN_COMMIT, &w->condition), SHARD_ACCEPTED);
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
        cmocka_unit_test(a_new_leader_with_old_metadata_makes_writes_wait),
        cmocka_unit_test(ack_async_begins_after_the_first_write_of_a_client),
        cmocka_unit_test(an_isolated_leader_does_not_reply_to_an_import),
        cmocka_unit_test(a_decision_is_reported_only_once_it_is_committed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
