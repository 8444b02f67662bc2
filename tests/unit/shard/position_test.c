/* SPDX-License-Identifier: Apache-2.0 */
/* Tests client positions (shard/replica/position.c). A position is the index and term of the last
 * log entry that a client has written or read. Another replica or a later leader must
 * report whether it has that entry (POSITION_REACHED), does not have it yet
 * (POSITION_NOT_REACHED), or never will (POSITION_LOST). */
#include "shard/shard_world.h"

static enum shard_position_state position_state_at(const struct shard_world *w, uint32_t id,
                                                   struct shard_position p)
{
    return shard_check_position(w->replicas[id].shard, &p);
}

static struct shard_position last_reply_position(const struct shard_world *w, uint32_t id)
{
    return shard_position_at(w->replicas[id].shard, w->condition.reply_index);
}

static void lagging_replica_reports_position_not_reached(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t leader = shards_await_leader(w), lagging = shards_follower(w, leader, 0);
    const struct shard_position empty_position = {.index = {0}};
    (void)state;

    shards_expect(w, leader, "SET a 1", "+OK\r\n");
    shards_run(w, 300);
    assert_int_equal(position_state_at(w, lagging, last_reply_position(w, leader)),
                     POSITION_REACHED);
    assert_int_equal(position_state_at(w, lagging, empty_position), POSITION_REACHED);

    shards_isolate(w, lagging, true);
    shards_expect(w, leader, "SET a 2", "+OK\r\n");
    const struct shard_position p = last_reply_position(w, leader);
    assert_true(p.is_committed);
    assert_int_equal(position_state_at(w, leader, p), POSITION_REACHED);
    assert_int_equal(position_state_at(w, lagging, p), POSITION_NOT_REACHED);
    shards_isolate(w, lagging, false);
    shards_run(w, 3000);
    assert_int_equal(position_state_at(w, lagging, p), POSITION_REACHED);
    shards_free(w);
}

/* A read returns the log position that it depends on: the key's last change, or the last
 * applied entry if the key does not exist. */
static void read_returns_position_of_the_data_it_read(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = shards_await_leader(w);
    (void)state;

    shards_expect(w, id, "SET a 1", "+OK\r\n");
    const uint64_t a = w->condition.reply_index.v;
    shards_expect(w, id, "SET b 1", "+OK\r\n");
    assert_int_equal(w->condition.reply_index.v, a + 1);
    shards_expect(w, id, "GET a", "$1\r\n1\r\n");
    assert_int_equal(w->condition.reply_index.v, a);
    shards_expect(w, id, "GET absent", "$-1\r\n");
    assert_int_equal(w->condition.reply_index.v, a + 1);
    shards_free(w);
}

/* P24: a leader acknowledges a write before a majority has it, as under ACK async, and is
 * then deposed. */
static void P24_position_discarded_by_failover_is_reported_lost(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = shards_await_leader(w);
    (void)state;

    shards_expect(w, old, "SET a 1", "+OK\r\n");
    const struct shard_position before = last_reply_position(w, old);
    shards_isolate(w, old, true);
    for (int i = 0; i < 3; i++)
        assert_int_equal(shards_submit(w, old, "SET a 2"), SHARD_ACCEPTED);
    const struct shard_position p = last_reply_position(w, old);
    assert_false(p.is_committed);
    assert_int_equal(position_state_at(w, old, p), POSITION_REACHED);
    shards_run(w, 3000);
    const uint32_t next = shards_await_leader(w), other = shards_follower(w, next, 0) == old
                                                              ? shards_follower(w, next, 1)
                                                              : shards_follower(w, next, 0);
    assert_int_equal(position_state_at(w, next, before), POSITION_REACHED);
    /* The new leader's log ends before that index. */
    assert_int_equal(position_state_at(w, next, p), POSITION_LOST);
    assert_int_equal(position_state_at(w, other, p), POSITION_NOT_REACHED);
    /* The isolated old leader cannot know yet that the entry is lost. */
    assert_int_equal(position_state_at(w, old, p), POSITION_NOT_REACHED);
    for (int i = 0; i < 5; i++)
        shards_expect(w, next, "SET a 3", "+OK\r\n");
    const struct shard_position later = last_reply_position(w, next);
    shards_run(w, 300);
    /* The index now holds a different entry. */
    assert_int_equal(position_state_at(w, next, p), POSITION_LOST);
    assert_int_equal(position_state_at(w, other, p), POSITION_LOST);
    assert_int_equal(position_state_at(w, old, later), POSITION_NOT_REACHED);
    shards_isolate(w, old, false);
    shards_run(w, 3000);
    for (uint32_t id = 1; id <= 3; id++) {
        assert_int_equal(position_state_at(w, id, p), POSITION_LOST);
        assert_int_equal(position_state_at(w, id, later), POSITION_REACHED);
        assert_int_equal(position_state_at(w, id, before), POSITION_REACHED);
    }
    shards_free(w);
}

/* A key is watched at a leader whose last writes are discarded by a failover. The next
 * leader then changes the key in an entry with the same index. EXEC must still fail. */
static void exec_fails_if_failover_discarded_watched_change(void **state)
{
    static const char *const lines[] = {"SET a 3"};
    const struct bytes key = BYTES_OF("a");
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = shards_await_leader(w);
    struct log_index change, other;
    (void)state;

    shards_isolate(w, old, true);
    for (int i = 0; i < 9; i++)
        assert_int_equal(shards_submit(w, old, "SET a 1"), SHARD_ACCEPTED);
    assert_int_equal(shards_watch(w, old, key, &change), SHARD_ACCEPTED);
    const struct shard_position p = last_reply_position(w, old);
    assert_int_equal(p.index.v, change.v);
    shards_run(w, 3000);
    const uint32_t next = shards_await_leader(w);
    do {
        shards_expect(w, next, "SET a 2", "+OK\r\n");
    } while (shards_raft_info(w, next).last.v < change.v);
    assert_int_equal(shards_watch(w, next, key, &other), SHARD_ACCEPTED);
    assert_int_equal(other.v, change.v);

    /* By the index alone, the key would seem unchanged. */
    const struct shard_watch watch = {key, change};
    w->position = p;
    assert_int_equal(shards_exec(w, next, lines, 1, &watch, 1), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "*-1\r\n");
    assert_false(w->condition.wrote);
    /* The failed EXEC must not advance the session's position. */
    assert_int_equal(w->condition.reply_index.v, 0);
    /* Without WATCH, a request with the lost position gets a LOST error. */
    assert_int_equal(shards_submit(w, next, "SET a 3"), SHARD_POSITION_LOST);
    /* Another WATCH with the lost position must also make EXEC fail. */
    assert_int_equal(shards_watch(w, next, key, &other), SHARD_ACCEPTED);
    assert_true(other.v == SHARD_CHANGE_NEVER);
    assert_int_equal(w->condition.reply_index.v, 0);
    w->position = (struct shard_position){0};
    const struct shard_watch never = {key, other};
    assert_int_equal(shards_exec(w, next, lines, 1, &never, 1), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "*-1\r\n");
    shards_free(w);
}

static void watch_stays_valid_on_new_leader_with_same_log(void **state)
{
    static const char *const lines[] = {"SET a 2"};
    const struct bytes key = BYTES_OF("a");
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = shards_await_leader(w);
    struct log_index change;
    (void)state;

    shards_expect(w, old, "SET a 1", "+OK\r\n");
    assert_int_equal(shards_watch(w, old, key, &change), SHARD_ACCEPTED);
    w->position = last_reply_position(w, old);
    shards_run(w, 300);
    shards_isolate(w, old, true);
    shards_run(w, 3000);
    const uint32_t next = shards_await_leader(w);
    assert_int_not_equal(next, old);
    const struct shard_watch watch = {key, change};
    assert_int_equal(shards_exec(w, next, lines, 1, &watch, 1), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "*1\r\n+OK\r\n");
    shards_free(w);
}

static void position_before_log_start_is_checked_by_term_history(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    (void)state;

    shards_expect(w, id, "SET a 1", "+OK\r\n");
    const struct shard_position p = last_reply_position(w, id);
    struct shard_position uncommitted = p;
    uncommitted.is_committed = false;
    for (int i = 0; i < 30; i++)
        shards_expect(w, id, "INCR n", NULL);
    shards_crash(w, id);
    shards_start(w, id, false);
    assert_int_equal(shards_await_leader(w), id);
    shards_expect(w, id, "INCR n", NULL);
    shard_request_checkpoint(w->replicas[id].shard);
    shards_run(w, 200);
    assert_true(shards_raft_info(w, id).base.v > p.index.v);
    assert_int_equal(position_state_at(w, id, p), POSITION_REACHED);
    /* The term history confirms a position that was not recorded as committed, but not a
     * position after the end of its term. */
    assert_int_equal(position_state_at(w, id, uncommitted), POSITION_REACHED);
    uncommitted.index.v = shards_raft_info(w, id).base.v - 1;
    assert_int_equal(position_state_at(w, id, uncommitted), POSITION_LOST);
    /* For an entry that has been truncated, the position of a later entry is returned. */
    assert_true(shard_position_at(w->replicas[id].shard, p.index).index.v > p.index.v);
    /* A position from another epoch counts as lost, because a forced failover may discard
     * committed entries. */
    struct shard_position other = p;
    other.term.v -= UINT64_C(1) << TERM_EPOCH_SHIFT;
    assert_int_equal(position_state_at(w, id, other), POSITION_LOST);
    shards_free(w);
}

/* WATCH finds a key expired by the leader's clock. The expiry must be logged, so that the
 * key does not reappear when a later leader's clock is behind. */
static void expiry_observed_by_watch_is_logged(void **state)
{
    const struct bytes key = BYTES_OF("a");
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = shards_await_leader(w);
    struct log_index change;
    (void)state;

    shards_expect(w, id, "SET a 1 PX 1000", "+OK\r\n");
    w->replicas[id].wall_offset_ms = 5000;
    assert_int_equal(shards_watch(w, id, key, &change), SHARD_ACCEPTED);
    assert_int_equal(change.v, 0);
    w->replicas[id].wall_offset_ms = 0;
    shards_expect(w, id, "GET a", "$-1\r\n");
    shards_free(w);
}

/* Writes of one event loop iteration share a log entry, but WATCH must start a new entry.
 * Otherwise a later write would have the same index, and EXEC would miss the change. */
static void writes_in_one_iteration_share_log_entry_until_watch(void **state)
{
    static const char *const lines[] = {"SET a 3"};
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = shards_await_leader(w);
    struct shard_watch watch = {.key = BYTES_OF("a")};
    (void)state;

    w->same_iteration = true;
    assert_int_equal(shards_submit(w, id, "SET a 1"), SHARD_ACCEPTED);
    const uint64_t first = w->condition.index.v;
    assert_int_equal(shards_submit(w, id, "HSET h f v"), SHARD_ACCEPTED);
    assert_int_equal(w->condition.index.v, first);
    assert_int_equal(shards_submit(w, id, "GET a"), SHARD_ACCEPTED);
    /* The GET waits for the entry that it has read from. */
    assert_int_equal(w->condition.index.v, first);
    assert_int_equal(shards_watch(w, id, watch.key, &watch.change), SHARD_ACCEPTED);
    assert_int_equal(shards_submit(w, id, "INCR a"), SHARD_ACCEPTED);
    assert_int_equal(w->condition.index.v, first + 1);
    assert_int_equal(shards_exec(w, id, lines, 1, &watch, 1), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "*-1\r\n");
    shards_run(w, 300);
    assert_string_equal(shards_get_locally(w, shards_follower(w, id, 0), "a"), "$1\r\n2\r\n");
    shards_assert_equal(w);
    shards_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(lagging_replica_reports_position_not_reached),
        cmocka_unit_test(read_returns_position_of_the_data_it_read),
        cmocka_unit_test(P24_position_discarded_by_failover_is_reported_lost),
        cmocka_unit_test(exec_fails_if_failover_discarded_watched_change),
        cmocka_unit_test(watch_stays_valid_on_new_leader_with_same_log),
        cmocka_unit_test(position_before_log_start_is_checked_by_term_history),
        cmocka_unit_test(expiry_observed_by_watch_is_logged),
        cmocka_unit_test(writes_in_one_iteration_share_log_entry_until_watch),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
