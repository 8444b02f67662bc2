/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that a planned leader transfer keeps the remaining time of each lock, and never
 * ends a lock early (shard/txn/lock_carry.c). */
#include "shard/shard_world.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "meta/meta.h"

enum { TTL_MS = 6000, TRANSFER_MS = 50 };

/* Returns a leader that has led for long enough to grant locks. */
static uint32_t lead(struct shards *w)
{
    shards_lead(w);
    shards_run(w, 1100);
    return shards_lead(w);
}

static void acquire(struct shards *w, uint32_t id)
{
    shards_expect(w, id, "LOCK ACQUIRE a 6000 OWNER me", NULL);
    assert_int_equal(w->reply.at[0], ':');
}

static long info_field(struct shards *w, uint32_t id, const char *line, const char *field)
{
    shards_expect(w, id, line, NULL);
    const char *at = strstr((const char *)w->reply.at, field);
    assert_non_null(at);
    return strtol(at + strlen(field) + strlen("\r\n:"), NULL, 10);
}

/* Asserts that lock `a` ends at `end`, or at most `late_ms` after it. */
static void assert_ends(struct shards *w, uint32_t id, struct instant end, long late_ms)
{
    const long left_ms = (long)((end.ns - w->now.ns) / NS_PER_MS);

    assert_in_range(info_field(w, id, "LOCK INFO a", "left-ms"), left_ms, left_ms + late_ms);
}

static struct instant after_ttl(const struct shards *w)
{
    return (struct instant){w->now.ns + TTL_MS * NS_PER_MS};
}

static uint32_t transfer(struct shards *w, uint32_t from)
{
    const uint32_t to = shards_follower(w, from, 0);

    shard_transfer_leadership(w->at[from].shard, (struct server_id){to}, w->now);
    assert_true(shard_raft_status(w->at[from].shard).transferring);
    shards_run(w, TRANSFER_MS);
    assert_true(shard_is_ready_leader(w->at[to].shard));
    return to;
}

/* Starts a leader transfer to a server that is down, and waits until the leader abandons
 * the transfer. */
static void fail_transfer(struct shards *w, uint32_t from)
{
    const uint32_t to = shards_follower(w, from, 0);

    shards_crash(w, to);
    shards_expect(w, from, "SET k v", "+OK\r\n");
    shard_transfer_leadership(w->at[from].shard, (struct server_id){to}, w->now);
    shards_run(w, 1100);
    assert_false(shard_raft_status(w->at[from].shard).transferring);
    shards_start(w, to, false);
}

static void repeated_transfers_do_not_extend_a_lock(void **state)
{
    struct shards *w = shards_new(3, 3);
    uint32_t id = lead(w);
    const struct instant end = after_ttl(w);
    (void)state;

    acquire(w, id);
    for (int i = 1; i <= 5; i++) {
        shards_run(w, 1000);
        id = transfer(w, id);
        assert_ends(w, id, end, i * TRANSFER_MS);
    }
    assert_int_equal(info_field(w, id, "LOCK INFO a", "ttl-ms"), TTL_MS);
    shards_run(w, 1000);
    shards_expect(w, id, "LOCK INFO a", "$-1\r\n");
    shards_assert_equal(w);
    shards_free(w);
}

static void a_transfer_keeps_a_renewal_that_was_not_logged(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t id = lead(w);
    (void)state;

    acquire(w, id);
    shards_run(w, 4000);
    const struct instant end = after_ttl(w);
    acquire(w, id);
    shards_run(w, 1000);
    assert_ends(w, transfer(w, id), end, TRANSFER_MS);
    shards_free(w);
}

static void a_renewal_after_a_failed_transfer_survives_a_crash(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t old = lead(w);
    (void)state;

    acquire(w, old);
    shards_run(w, 4000);
    fail_transfer(w, old);
    const struct instant end = after_ttl(w);
    acquire(w, old);
    shards_crash(w, old);
    assert_ends(w, shards_lead(w), end, TTL_MS);
    shards_free(w);
}

static void a_renewal_at_the_new_leader_survives_its_crash(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t old = lead(w);
    (void)state;

    acquire(w, old);
    shards_run(w, 5000);
    const uint32_t next = transfer(w, old);
    const struct instant end = after_ttl(w);
    acquire(w, next);
    shards_crash(w, next);
    assert_ends(w, shards_lead(w), end, TTL_MS);
    shards_free(w);
}

static void a_leader_that_leaves_the_voters_logs_the_remaining_time(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t old = lead(w);
    const struct instant end = after_ttl(w);
    const struct raft_config others = {.n_voters = 2,
                                       .voters = {{old == 1 ? 2 : 1}, {old == 3 ? 2 : 3}}};
    (void)state;

    acquire(w, old);
    shards_run(w, 3000);
    for (int request = 0; request < 2; request++) {
        shard_change_config(w->at[old].shard, &others, w->now);
        shards_run(w, 100);
    }
    const uint32_t next = shards_lead(w);
    assert_int_not_equal(next, old);
    assert_ends(w, next, end, 200);
    shards_free(w);
}

static void older_servers_get_the_remaining_time_as_the_ttl(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t old = lead(w), next = shards_follower(w, old, 0);
    const struct instant end = after_ttl(w);
    static struct meta mixed = {.cluster.feature_level = META_FEATURE_LOCK_REMAINDER - 1};
    struct item item;
    (void)state;

    acquire(w, old);
    shards_run(w, 3000);
    w->at[old].shard->config.meta = &mixed;
    transfer(w, old);
    assert_ends(w, next, end, TRANSFER_MS);
    assert_true(store_find_system_item(shard_store(w->at[next].shard), BYTES_OF("\4a"), &item));
    assert_int_equal(item.value.at[0], 1);
    shards_free(w);
}

static void acquire_many(struct shards *w, uint32_t id, int n)
{
    char line[64];

    for (int i = 0; i < n; i++) {
        snprintf(line, sizeof line, "LOCK ACQUIRE %d 60000", i);
        assert_int_equal(shards_ask(w, id, line), SHARD_ACCEPTED);
        if (i % 200 == 0) shards_pump(w);
    }
    shards_run(w, 3000);
}

static void many_locks_are_logged_in_batches(void **state)
{
    enum { LOCKS = 1000 };
    struct shards *w = shards_new(3, 3);
    const uint32_t old = lead(w);
    const struct instant granted = w->now;
    char line[64];
    (void)state;

    acquire_many(w, old, LOCKS);
    const uint64_t before = shards_info(w, old).last.v;
    const uint32_t next = transfer(w, old);
    assert_true(shards_info(w, next).last.v - before > LOCKS / 128);
    for (int i = 0; i < LOCKS; i += 37) {
        snprintf(line, sizeof line, "LOCK INFO %d", i);
        const long left_ms = 60000 - (long)((w->now.ns - granted.ns) / NS_PER_MS);
        assert_in_range(info_field(w, next, line, "left-ms"), left_ms, left_ms + TRANSFER_MS);
    }
    shards_free(w);
}

static void a_pass_that_cannot_commit_is_abandoned(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t id = lead(w);
    (void)state;

    /* Too many locks to fit within the limit on uncommitted entries. */
    acquire_many(w, id, 3000);
    shards_isolate(w, id, true);
    shard_transfer_leadership(w->at[id].shard, (struct server_id){shards_follower(w, id, 0)},
                              w->now);
    shards_run(w, 100);
    assert_true(w->at[id].shard->locks.handoff.active);
    shards_run(w, 500);
    assert_false(w->at[id].shard->locks.handoff.active);
    assert_true(shards_info(w, id).transferring);
    shards_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(repeated_transfers_do_not_extend_a_lock),
        cmocka_unit_test(a_transfer_keeps_a_renewal_that_was_not_logged),
        cmocka_unit_test(a_renewal_after_a_failed_transfer_survives_a_crash),
        cmocka_unit_test(a_renewal_at_the_new_leader_survives_its_crash),
        cmocka_unit_test(a_leader_that_leaves_the_voters_logs_the_remaining_time),
        cmocka_unit_test(older_servers_get_the_remaining_time_as_the_ttl),
        cmocka_unit_test(many_locks_are_logged_in_batches),
        cmocka_unit_test(a_pass_that_cannot_commit_is_abandoned),
    };
    return cmocka_run_group_tests_name("lock_carry", tests, NULL, NULL);
}
