/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that a planned leader transfer keeps the remaining time of each lock, and never
 * ends a lock early (shard/replica/lock_handoff.c). */
#include "shard/shard_world.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "meta/meta.h"

enum { TTL_MS = 6000, TRANSFER_MS = 50 };

/* Returns a leader that has led for long enough to grant locks. */
static uint32_t await_lock_granting_leader(struct shard_world *w)
{
    shards_await_leader(w);
    shards_run(w, 1100);
    return shards_await_leader(w);
}

static void acquire_test_lock(struct shard_world *w, uint32_t id)
{
    shards_expect(w, id, "LOCK ACQUIRE a 6000 OWNER me", NULL);
    assert_int_equal(w->reply.at[0], ':');
}

static long info_field(struct shard_world *w, uint32_t id, const char *line, const char *field)
{
    shards_expect(w, id, line, NULL);
    const char *at = strstr((const char *)w->reply.at, field);
    assert_non_null(at);
    return strtol(at + strlen(field) + strlen("\r\n:"), NULL, 10);
}

/* Asserts that lock `a` ends at `end`, or at most `late_ms` after it. */
static void assert_lock_expires_at(struct shard_world *w, uint32_t id, struct instant end,
                                   long late_ms)
{
    const long left_ms = (long)((end.ns - w->now.ns) / NS_PER_MS);

    assert_in_range(info_field(w, id, "LOCK INFO a", "left-ms"), left_ms, left_ms + late_ms);
}

static struct instant after_ttl(const struct shard_world *w)
{
    return (struct instant){w->now.ns + TTL_MS * NS_PER_MS};
}

static uint32_t transfer_to_first_follower(struct shard_world *w, uint32_t from)
{
    const uint32_t to = shards_follower(w, from, 0);

    shard_transfer_leadership(w->replicas[from].shard, (struct server_id){to}, w->now);
    assert_true(shard_raft_status(w->replicas[from].shard).transferring);
    shards_run(w, TRANSFER_MS);
    assert_true(shard_is_ready_leader(w->replicas[to].shard));
    return to;
}

/* Starts a leader transfer to a server that is down, and waits until the leader abandons
 * the transfer. */
static void fail_transfer(struct shard_world *w, uint32_t from)
{
    const uint32_t to = shards_follower(w, from, 0);

    shards_crash(w, to);
    shards_expect(w, from, "SET k v", "+OK\r\n");
    shard_transfer_leadership(w->replicas[from].shard, (struct server_id){to}, w->now);
    shards_run(w, 1100);
    assert_false(shard_raft_status(w->replicas[from].shard).transferring);
    shards_start(w, to, false);
}

static void repeated_transfers_do_not_extend_a_lock(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    uint32_t id = await_lock_granting_leader(w);
    const struct instant end = after_ttl(w);
    (void)state;

    acquire_test_lock(w, id);
    for (int i = 1; i <= 5; i++) {
        shards_run(w, 1000);
        id = transfer_to_first_follower(w, id);
        assert_lock_expires_at(w, id, end, i * TRANSFER_MS);
    }
    assert_int_equal(info_field(w, id, "LOCK INFO a", "ttl-ms"), TTL_MS);
    shards_run(w, 1000);
    shards_expect(w, id, "LOCK INFO a", "$-1\r\n");
    shards_assert_equal(w);
    shards_free(w);
}

static void leader_transfer_keeps_unlogged_lock_renewal(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = await_lock_granting_leader(w);
    (void)state;

    acquire_test_lock(w, id);
    shards_run(w, 4000);
    const struct instant end = after_ttl(w);
    acquire_test_lock(w, id);
    shards_run(w, 1000);
    assert_lock_expires_at(w, transfer_to_first_follower(w, id), end, TRANSFER_MS);
    shards_free(w);
}

static void lock_renewal_after_failed_transfer_survives_crash(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = await_lock_granting_leader(w);
    (void)state;

    acquire_test_lock(w, old);
    shards_run(w, 4000);
    fail_transfer(w, old);
    const struct instant end = after_ttl(w);
    acquire_test_lock(w, old);
    shards_crash(w, old);
    assert_lock_expires_at(w, shards_await_leader(w), end, TTL_MS);
    shards_free(w);
}

static void lock_renewal_at_new_leader_survives_its_crash(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = await_lock_granting_leader(w);
    (void)state;

    acquire_test_lock(w, old);
    shards_run(w, 5000);
    const uint32_t next = transfer_to_first_follower(w, old);
    const struct instant end = after_ttl(w);
    acquire_test_lock(w, next);
    shards_crash(w, next);
    assert_lock_expires_at(w, shards_await_leader(w), end, TTL_MS);
    shards_free(w);
}

static void removed_leader_logs_remaining_lock_time(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = await_lock_granting_leader(w);
    const struct instant end = after_ttl(w);
    const struct raft_config others = {.n_voters = 2,
                                       .voters = {{old == 1 ? 2 : 1}, {old == 3 ? 2 : 3}}};
    (void)state;

    acquire_test_lock(w, old);
    shards_run(w, 3000);
    for (int request = 0; request < 2; request++) {
        shard_change_config(w->replicas[old].shard, &others, w->now);
        shards_run(w, 100);
    }
    const uint32_t next = shards_await_leader(w);
    assert_int_not_equal(next, old);
    assert_lock_expires_at(w, next, end, 200);
    shards_free(w);
}

static void older_servers_get_remaining_lock_time_as_ttl(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = await_lock_granting_leader(w), next = shards_follower(w, old, 0);
    const struct instant end = after_ttl(w);
    static struct meta mixed = {.cluster.feature_level = META_FEATURE_LOCK_REMAINDER - 1};
    struct item item;
    (void)state;

    acquire_test_lock(w, old);
    shards_run(w, 3000);
    w->replicas[old].shard->config.meta = &mixed;
    transfer_to_first_follower(w, old);
    assert_lock_expires_at(w, next, end, TRANSFER_MS);
    assert_true(
        store_find_system_item(shard_store(w->replicas[next].shard), BYTES_OF("\4a"), &item));
    assert_int_equal(item.value.at[0], 1);
    shards_free(w);
}

static void acquire_many(struct shard_world *w, uint32_t id, int n)
{
    char line[64];

    for (int i = 0; i < n; i++) {
        snprintf(line, sizeof line, "LOCK ACQUIRE %d 60000", i);
        assert_int_equal(shards_submit(w, id, line), SHARD_ACCEPTED);
        if (i % 200 == 0) shards_run_until_idle(w);
    }
    shards_run(w, 3000);
}

static void many_locks_are_logged_in_batches(void **state)
{
    enum { LOCKS = 1000 };
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = await_lock_granting_leader(w);
    const struct instant granted = w->now;
    char line[64];
    (void)state;

    acquire_many(w, old, LOCKS);
    const uint64_t before = shards_raft_info(w, old).last.v;
    const uint32_t next = transfer_to_first_follower(w, old);
    assert_true(shards_raft_info(w, next).last.v - before > LOCKS / 128);
    for (int i = 0; i < LOCKS; i += 37) {
        snprintf(line, sizeof line, "LOCK INFO %d", i);
        const long left_ms = 60000 - (long)((w->now.ns - granted.ns) / NS_PER_MS);
        assert_in_range(info_field(w, next, line, "left-ms"), left_ms, left_ms + TRANSFER_MS);
    }
    shards_free(w);
}

static void lock_handoff_that_cannot_commit_is_abandoned(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = await_lock_granting_leader(w);
    (void)state;

    /* Too many locks to fit within the limit on uncommitted entries. */
    acquire_many(w, id, 3000);
    shards_isolate(w, id, true);
    shard_transfer_leadership(w->replicas[id].shard, (struct server_id){shards_follower(w, id, 0)},
                              w->now);
    shards_run(w, 100);
    assert_true(w->replicas[id].shard->locks.handoff.active);
    shards_run(w, 500);
    assert_false(w->replicas[id].shard->locks.handoff.active);
    assert_true(shards_raft_info(w, id).transferring);
    shards_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(repeated_transfers_do_not_extend_a_lock),
        cmocka_unit_test(leader_transfer_keeps_unlogged_lock_renewal),
        cmocka_unit_test(lock_renewal_after_failed_transfer_survives_crash),
        cmocka_unit_test(lock_renewal_at_new_leader_survives_its_crash),
        cmocka_unit_test(removed_leader_logs_remaining_lock_time),
        cmocka_unit_test(older_servers_get_remaining_lock_time_as_ttl),
        cmocka_unit_test(many_locks_are_logged_in_batches),
        cmocka_unit_test(lock_handoff_that_cannot_commit_is_abandoned),
    };
    return cmocka_run_group_tests_name("lock_handoff", tests, NULL, NULL);
}
