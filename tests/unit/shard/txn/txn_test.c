/* SPDX-License-Identifier: Apache-2.0 */
/* Tests a shard's role as participant in the two-phase commit of a cross-shard
 * transaction (shard/txn/txn.h). A "claim" is a transaction's lock on a key. T numbers
 * are those of tests/model/txn/rules.py. */
#include "shard/replica/corruption.h"
#include "shard/shard_world.h"
#include "shard/txn/entry_time.h"
#include "shard/txn/reservation.h"
#include "store/disk/record.h"

#include <stdio.h>
#include <string.h>

static const uint8_t groups[] = {1, 0, 0, 0, 2, 0, 0, 0};
static const struct txn first_txn = {.id = {{7}, {77}, 1}, .groups = {groups, 8}};
static const struct txn second_txn = {.id = {{7}, {77}, 2}, .groups = {groups, 8}};

static enum shard_refusal prepare(struct shard_world *w, uint32_t id, const struct txn *txn,
                                  const char *const *lines, uint32_t n)
{
    w->txn = txn;
    const enum shard_refusal refusal = shards_exec(w, id, lines, n, NULL, 0);
    w->txn = NULL;
    return refusal;
}

static void expect_prepared(struct shard_world *w, uint32_t id, const struct txn *txn,
                            const char *const *lines, uint32_t n, const char *replies)
{
    assert_int_equal(prepare(w, id, txn, lines, n), SHARD_ACCEPTED);
    assert_int_equal(w->vote, TXN_VOTE_YES);
    assert_string_equal((const char *)w->reply.at, replies);
    shards_run(w, 100);
    assert_int_equal(shards_condition(w, id), CONDITION_MET);
}

static void resolve_test_txn(struct shard_world *w, uint32_t id, const struct txn *txn,
                             enum txn_decision decision)
{
    struct shard_reply_condition condition;

    assert_int_equal(shard_txn_resolve(w->replicas[id].shard, &txn->id, decision, 0, 0, &condition),
                     SHARD_ACCEPTED);
}

static void expect_keys_locked(struct shard_world *w, uint32_t id, const char *line)
{
    assert_int_equal(shards_submit(w, id, line), SHARD_KEYS_LOCKED);
}

/* Asserts which waiting requests the shard has woken. Each decimal digit of `tickets`
 * identifies one request, in order. 0 means that no request was woken. */
static void expect_woken_tickets(struct shard_world *w, uint32_t id, uint64_t tickets)
{
    uint64_t woken = 0, ticket;

    while (shard_next_wakeup(w->replicas[id].shard, &ticket))
        woken = woken * 10 + ticket;
    assert_int_equal(woken, tickets);
}

static void prepared_txn_locks_keys_and_is_visible_after_commit(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = shards_await_leader(w);
    const char *const lines[] = {"SET a 2", "GET r", "INCR n"};
    uint32_t prepared;
    (void)state;

    shards_expect(w, id, "MSET a 1 r 1 n 1", "+OK\r\n");
    expect_prepared(w, id, &first_txn, lines, 3, "+OK\r\n$1\r\n1\r\n:2\r\n");
    assert_string_equal(shards_get_locally(w, id, "r"), "$1\r\n1\r\n");
    expect_keys_locked(w, id, "GET a");
    /* T11: keys that the transaction reads are locked too. */
    expect_keys_locked(w, id, "SET r 2");
    expect_keys_locked(w, id, "FLUSHALL");
    expect_keys_locked(w, id, "DBSIZE");
    shards_expect(w, id, "GET r", "$1\r\n1\r\n");
    shards_expect(w, id, "SET b 1", "+OK\r\n");
    assert_string_equal(shards_get_locally(w, shards_follower(w, id, 0), "a"), "closed");

    resolve_test_txn(w, id, &first_txn, TXN_COMMIT);
    shards_expect(w, id, "MGET a r n", "*3\r\n$1\r\n2\r\n$1\r\n1\r\n$1\r\n2\r\n");
    shards_expect(w, id, "DBSIZE", ":4\r\n");
    resolve_test_txn(w, id, &first_txn, TXN_ABORT); /* An abort after the commit changes nothing. */
    shards_expect(w, id, "GET a", "$1\r\n2\r\n");
    shards_assert_equal(w);
    assert_int_equal(shard_txn_count(w->replicas[id].shard, &prepared), 1);
    assert_int_equal(shard_txn_remove_done(w->replicas[id].shard, &first_txn.id, 1),
                     SHARD_ACCEPTED);
    shards_run(w, 100);
    for (uint32_t i = 1; i <= 3; i++)
        assert_int_equal(shard_txn_count(w->replicas[i].shard, &prepared), 0);
    shards_assert_equal(w);
    shards_free(w);
}

static void aborted_txn_leaves_no_changes_or_locks(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    const char *const lines[] = {"SET a 2", "DEL b"};
    (void)state;

    shards_expect(w, id, "SET b 1", "+OK\r\n");
    expect_prepared(w, id, &first_txn, lines, 2, "+OK\r\n:1\r\n");
    assert_int_equal(prepare(w, id, &second_txn, lines, 1), SHARD_KEYS_LOCKED);
    resolve_test_txn(w, id, &first_txn, TXN_ABORT);
    shards_expect(w, id, "MGET a b", "*2\r\n$-1\r\n$1\r\n1\r\n");
    expect_prepared(w, id, &second_txn, lines, 2, "+OK\r\n:1\r\n");
    shards_free(w);
}

/* A prepared transaction's key locks and changes are in the log, so they survive a leader
 * change. */
static void prepared_txn_survives_leader_change(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = shards_await_leader(w);
    const char *const lines[] = {"SET a 2", "INCR n"};
    (void)state;

    expect_prepared(w, old, &first_txn, lines, 2, "+OK\r\n:1\r\n");
    shard_request_checkpoint(w->replicas[old].shard);
    shards_run(w, 200);
    shards_crash(w, old);
    const uint32_t next = shards_await_leader(w);
    expect_keys_locked(w, next, "GET a");
    resolve_test_txn(w, next, &first_txn, TXN_COMMIT);
    shards_expect(w, next, "MGET a n", "*2\r\n$1\r\n2\r\n$1\r\n1\r\n");
    shards_start(w, old, false);
    shards_run(w, 3000);
    shards_assert_equal(w);
    shards_free(w);
}

/* If a deposed leader prepared a transaction but never committed that entry, the
 * transaction and its key locks are discarded. */
static void uncommitted_prepare_of_deposed_leader_is_discarded(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = shards_await_leader(w);
    const char *const lines[] = {"SET a 2"};
    uint32_t prepared;
    (void)state;

    shards_isolate(w, old, true);
    assert_int_equal(prepare(w, old, &first_txn, lines, 1), SHARD_ACCEPTED);
    assert_int_equal(shard_txn_count(w->replicas[old].shard, &prepared), 1);
    shards_run(w, 4000);
    const uint32_t next = shards_await_leader(w);
    shards_expect(w, next, "SET a 3", "+OK\r\n");
    shards_isolate(w, old, false);
    shards_run(w, 3000);
    assert_int_equal(shard_txn_count(w->replicas[old].shard, &prepared), 0);
    shards_assert_equal(w);
    shards_free(w);
}

/* T4: once a shard has reported a transaction as unknown, the shard must not prepare it
 * (C2 in shard/txn/txn.h). */
static void txn_reported_unknown_cannot_prepare_in_same_term(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    const char *const lines[] = {"SET a 2"};
    struct shard_reply_condition condition;
    enum txn_state reported;
    (void)state;

    assert_int_equal(
        shard_txn_query_state(w->replicas[id].shard, &first_txn.id, true, &reported, &condition),
        SHARD_ACCEPTED);
    assert_int_equal(reported, TXN_NO_RECORD);
    assert_int_equal(prepare(w, id, &first_txn, lines, 1), SHARD_NOT_LEADER);
    expect_prepared(w, id, &second_txn, lines, 1, "+OK\r\n");
    assert_int_equal(
        shard_txn_query_state(w->replicas[id].shard, &second_txn.id, true, &reported, &condition),
        SHARD_ACCEPTED);
    assert_int_equal(reported, TXN_PREPARED);
    resolve_test_txn(w, id, &second_txn, TXN_COMMIT);
    assert_int_equal(
        shard_txn_query_state(w->replicas[id].shard, &second_txn.id, false, &reported, &condition),
        SHARD_ACCEPTED);
    assert_int_equal(reported, TXN_DONE);
    shards_free(w);
}

/* The followers confirm the leader without their disks, so that confirmation does not prove that
 * the DONE record will survive. */
static void done_is_reported_only_after_its_entry_is_committed(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = shards_await_leader(w);
    const char *const lines[] = {"SET a 2"};
    enum txn_state reported;
    (void)state;

    expect_prepared(w, id, &first_txn, lines, 1, "+OK\r\n");
    for (uint32_t i = 1; i <= 3; i++)
        w->replicas[i].disk_stalled = true;
    resolve_test_txn(w, id, &first_txn, TXN_COMMIT);
    assert_int_equal(shard_txn_query_state(w->replicas[id].shard, &first_txn.id, false, &reported,
                                           &w->condition),
                     SHARD_ACCEPTED);
    assert_int_equal(reported, TXN_DONE);
    shards_run(w, 100);
    assert_int_equal(shards_condition(w, id), CONDITION_PENDING);
    for (uint32_t i = 1; i <= 3; i++)
        w->replicas[i].disk_stalled = false;
    shards_run(w, 100);
    assert_int_equal(shards_condition(w, id), CONDITION_MET);
    shards_free(w);
}

/* The first record has several items, and the record that overwrites it has one. */
static void prepare_overwrites_only_a_finished_record(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = shards_await_leader(w);
    struct shard *leader = w->replicas[old].shard;
    static uint8_t many_groups[2 * SYSTEM_VALUE_MAX];
    const struct txn wide = {{{7}, {77}, 3}, {many_groups, sizeof many_groups}};
    const char *const lines[] = {"SET a 1", "SET b 2", "SET c 3"};
    const uint64_t n_items = store_system_item_count(shard_store(leader));
    (void)state;

    expect_prepared(w, old, &wide, lines, 1, "+OK\r\n");
    resolve_test_txn(w, old, &wide, TXN_COMMIT);
    expect_prepared(w, old, &first_txn, lines + 1, 1, "+OK\r\n");
    shard_txn_mark_finished(leader, shard_txn_find(leader, &wide.id));
    expect_prepared(w, old, &second_txn, lines + 2, 1, "+OK\r\n");
    shard_request_checkpoint(leader);
    shards_assert_equal(w);
    shards_crash(w, old);
    shards_start(w, old, false);
    const uint32_t next = shards_await_leader(w);
    shards_assert_equal(w);
    for (uint32_t i = 1; i <= 3; i++) {
        struct shard *s = w->replicas[i].shard;
        assert_null(shard_txn_find(s, &wide.id));
        assert_int_equal(shard_txn_find(s, &second_txn.id)->record_number, 1);
        assert_int_equal(shard_txn_find(s, &first_txn.id)->record_number, 2);
        assert_int_equal(store_system_item_count(shard_store(s)), n_items + 2);
    }
    resolve_test_txn(w, next, &first_txn, TXN_ABORT);
    resolve_test_txn(w, next, &second_txn, TXN_COMMIT);
    shards_expect(w, next, "MGET a b c", "*3\r\n$1\r\n1\r\n$-1\r\n$1\r\n3\r\n");
    shards_free(w);
}

static void prepare_is_refused_if_reply_differs_from_expected(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    const char *const lines[] = {"INCR n", "SET a 2", "GET n"};
    const char *replies = ":4\r\n+OK\r\n$1\r\n4\r\n";
    uint32_t prepared;
    (void)state;

    shards_expect(w, id, "SET n 3", "+OK\r\n");
    w->expected_replies = BYTES_OF("\2\0\0\0\7$1\r\n5\r\n");
    assert_int_equal(prepare(w, id, &first_txn, lines, 3), SHARD_ACCEPTED);
    assert_int_equal(w->vote, TXN_VOTE_REPLY_DIFFERS);
    assert_string_equal((const char *)w->reply.at, replies);
    assert_int_equal(shard_txn_count(w->replicas[id].shard, &prepared), 0);
    shards_expect(w, id, "MGET n a", "*2\r\n$1\r\n3\r\n$-1\r\n");

    w->expected_replies = BYTES_OF("\2\0\0\0\7$1\r\n4\r\n");
    expect_prepared(w, id, &first_txn, lines, 3, replies);
    resolve_test_txn(w, id, &first_txn, TXN_COMMIT);
    shards_expect(w, id, "MGET n a", "*2\r\n$1\r\n4\r\n$1\r\n2\r\n");
    shards_free(w);
}

static uint64_t unchanged_ms(struct shard_world *w, uint32_t id, const char *key)
{
    struct log_index change;

    assert_int_equal(shards_watch(w, id, bytes_of_str(key), &change), SHARD_ACCEPTED);
    return shard_key_unchanged_ns(w->replicas[id].shard, &change) / NS_PER_MS;
}

/* A missing key counts as unchanged only since the shard's last delete, because that
 * delete may have removed this key. */
static void key_unchanged_time_is_never_overestimated(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = shards_await_leader(w);
    (void)state;

    shards_expect(w, id, "MSET a 1 b 1", "+OK\r\n");
    shards_run(w, 500);
    assert_in_range(unchanged_ms(w, id, "a"), 20, 500);
    assert_in_range(unchanged_ms(w, id, "none"), 20, 600);
    assert_int_equal(shards_submit(w, id, "DEL b"), SHARD_ACCEPTED);
    assert_int_equal(unchanged_ms(w, id, "none"), 0);
    assert_in_range(unchanged_ms(w, id, "a"), 20, 600);
    assert_int_equal(shards_submit(w, id, "SET a 2"), SHARD_ACCEPTED);
    assert_int_equal(unchanged_ms(w, id, "a"), 0);
    shards_run(w, 50);
    assert_in_range(unchanged_ms(w, id, "a"), 0, 50);
    shards_run(w, 500);
    assert_in_range(unchanged_ms(w, id, "a"), 20, 600);
    assert_in_range(unchanged_ms(w, id, "none"), 20, 600);
    shards_free(w);
}

/* T6: an expiry would change a key between the prepare and the commit of the transaction
 * that has locked the key. */
static void key_locked_by_txn_does_not_expire(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    const char *const lines[] = {"GET k"};
    (void)state;

    shards_expect(w, id, "SET k v PX 500", "+OK\r\n");
    expect_prepared(w, id, &first_txn, lines, 1, "$1\r\nv\r\n");
    shards_run(w, 1000);
    shard_remove_expired(w->replicas[id].shard, w->wall, w->now);
    expect_keys_locked(w, id, "GET k");
    resolve_test_txn(w, id, &first_txn, TXN_COMMIT);
    shards_expect(w, id, "GET k", "$-1\r\n");
    shards_free(w);
}

static void large_prepared_txn_survives_restart(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    static char line[60 * 1000];
    const char *const lines[] = {line, "APPEND big x"};
    (void)state;

    snprintf(line, sizeof line, "SET big %0*d", 50000, 7);
    expect_prepared(w, id, &first_txn, lines, 2, "+OK\r\n:50001\r\n");
    shard_request_checkpoint(w->replicas[id].shard);
    shards_run(w, 200);
    shards_crash(w, id);
    shards_start(w, id, false);
    assert_int_equal(shards_await_leader(w), id);
    resolve_test_txn(w, id, &first_txn, TXN_COMMIT);
    shards_expect(w, id, "STRLEN big", ":50001\r\n");
    shards_free(w);
}

#define LUA_SET_CALL(key, value) "redis.call('SET','" key "','" value "')"
#define LUA_RETURN_GET(key) "return(redis.call('GET','" key "'))"

static void script_waits_for_locked_undeclared_key(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = shards_await_leader(w);
    const char *const lines[] = {"SET a 2", "GET r"};
    const char *const exec[] = {"SET b 1", "EVAL " LUA_SET_CALL("c", "1") LUA_RETURN_GET("a") " 0"};
    (void)state;

    shards_expect(w, id, "SET r 1", "+OK\r\n");
    expect_prepared(w, id, &first_txn, lines, 2, "+OK\r\n$1\r\n1\r\n");
    shards_expect(w, id, "EVAL " LUA_RETURN_GET("r") " 0", "$1\r\n1\r\n");
    expect_keys_locked(w, id, "EVAL " LUA_SET_CALL("r", "2") " 0");
    w->ticket = 1;
    assert_int_equal(shards_exec(w, id, exec, 2, NULL, 0), SHARD_KEYS_LOCKED);
    assert_string_equal((const char *)w->reply.at, "");
    w->ticket = 0;
    shards_expect(w, id, "MGET b c", "*2\r\n$-1\r\n$-1\r\n");

    /* The waiting request is not evaluated again until the key's lock is released. A
     * later transaction that needs the key must not overtake the request. */
    w->ticket = 1;
    expect_keys_locked(w, id, "EVAL no_Lua 0");
    resolve_test_txn(w, id, &first_txn, TXN_COMMIT);
    expect_woken_tickets(w, id, 1);
    w->ticket = 2;
    assert_int_equal(prepare(w, id, &second_txn, lines, 1), SHARD_KEYS_LOCKED);
    w->ticket = 1;
    assert_int_equal(shards_exec(w, id, exec, 2, NULL, 0), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "*2\r\n+OK\r\n$1\r\n2\r\n");
    expect_woken_tickets(w, id, 0);
    shard_cancel_key_wait(w->replicas[id].shard, 1);
    expect_woken_tickets(w, id, 2);
    w->ticket = 2;
    assert_int_equal(prepare(w, id, &second_txn, lines, 1), SHARD_ACCEPTED);
    shards_free(w);
}

/* The prepared key does not exist yet, so checking only the listed keys would miss the
 * transaction's lock. */
static void script_that_lists_keys_waits_for_prepared_writes(void **state)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = shards_await_leader(w);
    const char *const write[] = {"SET a 2"};
    const char *const exec[] = {"SET b 1", "EVAL return(#redis.call('KEYS','*')) 0"};
    (void)state;

    expect_prepared(w, id, &first_txn, write, 1, "+OK\r\n");
    expect_keys_locked(w, id, "EVAL redis.pcall('SCAN',0) 0");
    expect_keys_locked(w, id, "EVAL_RO redis.pcall('DBSIZE') 0");
    w->ticket = 1;
    assert_int_equal(shards_exec(w, id, exec, 2, NULL, 0), SHARD_KEYS_LOCKED);
    resolve_test_txn(w, id, &first_txn, TXN_COMMIT);
    expect_woken_tickets(w, id, 1);
    assert_int_equal(shards_exec(w, id, exec, 2, NULL, 0), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "*2\r\n+OK\r\n:2\r\n");
    shard_cancel_key_wait(w->replicas[id].shard, 1);
    w->ticket = 0;

    assert_int_equal(prepare(w, id, &second_txn, exec, 2), SHARD_ACCEPTED);
    assert_int_equal(w->vote, TXN_VOTE_ERROR);
    assert_non_null(strstr((const char *)w->reply.at, "only the keys in KEYS"));
    shards_free(w);
}

static void queue_waiting_prepare(struct shard_world *w, uint32_t id, uint64_t ticket,
                                  const char *line)
{
    w->ticket = ticket;
    assert_int_equal(prepare(w, id, &second_txn, &line, 1), SHARD_KEYS_LOCKED);
    w->ticket = 0;
}

static void queue_waiting_command(struct shard_world *w, uint32_t id, uint64_t ticket,
                                  const char *line)
{
    w->ticket = ticket;
    expect_keys_locked(w, id, line);
    w->ticket = 0;
}

/* C3 in shard/txn/txn.h: a waiting request is not overtaken by later transactions that
 * need the same keys. */
static void waiters_are_woken_in_order_only_when_unblocked(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    const char *const lines[] = {"SET a 1"}, *const other[] = {"SET b 1"};
    const struct txn third_txn = {.id = {{7}, {77}, 3}, .groups = {groups, 4}};
    (void)state;

    expect_prepared(w, id, &first_txn, lines, 1, "+OK\r\n");
    expect_prepared(w, id, &third_txn, other, 1, "+OK\r\n");
    queue_waiting_prepare(w, id, 1, "MSET a 2 b 2 c 2");
    /* No transaction has locked c, but request 1 is waiting for it. */
    queue_waiting_prepare(w, id, 2, "SET c 3");
    queue_waiting_prepare(w, id, 3, "GET a");
    queue_waiting_prepare(w, id, 4, "GET a");
    queue_waiting_command(w, id, 5, "GET a");
    queue_waiting_command(w, id, 6, "FLUSHALL");
    expect_woken_tickets(w, id, 0);
    resolve_test_txn(w, id, &first_txn, TXN_ABORT);
    /* Request 5 takes no locks, so it may go first without delaying others. */
    expect_woken_tickets(w, id, 5);
    shard_cancel_key_wait(w->replicas[id].shard, 5);
    resolve_test_txn(w, id, &third_txn, TXN_ABORT);
    expect_woken_tickets(w, id, 6);
    w->ticket = 6;
    shards_expect(w, id, "FLUSHALL", "+OK\r\n");
    w->ticket = 0;
    shard_cancel_key_wait(w->replicas[id].shard, 6);
    expect_woken_tickets(w, id, 1);
    shard_cancel_key_wait(w->replicas[id].shard, 1); /* Request 1 times out. */
    expect_woken_tickets(w, id, 234);
    shards_free(w);
}

/* Reserves the key b for writing and the key that `line` reads, under the id `r->id`. */
static void reserve(struct shard_world *w, uint32_t id, struct reservation_request *r,
                    const char *line, const char *reply)
{
    uint8_t claim[sizeof(uint64_t)];

    store_u64le(claim, txn_claim_for_key(BYTES_OF("b"), true));
    r->claims = (struct bytes){claim, sizeof claim};
    w->reservation = r;
    assert_int_equal(prepare(w, id, &first_txn, &line, 1), SHARD_ACCEPTED);
    w->reservation = NULL;
    r->claims = BYTES_OF("");
    assert_int_equal(w->vote, TXN_VOTE_RESERVED);
    assert_string_equal((const char *)w->reply.at, reply);
}

static void reservation_passes_its_key_locks_to_prepare(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    const char *const lines[] = {"INCR a", "SET b 1"};
    struct reservation_request r = {.id = {{7}, {77}, 9}};
    uint32_t prepared;
    (void)state;

    reserve(w, id, &r, "INCR a", ":1\r\n");
    queue_waiting_prepare(w, id, 1, "SET b 2");
    queue_waiting_command(w, id, 2, "SET a 2");
    reserve(w, id, &r, "INCR a", ":1\r\n");
    assert_int_equal(shard_txn_count(w->replicas[id].shard, &prepared), 0);
    w->reservation = &r;
    expect_prepared(w, id, &first_txn, lines, 2, ":1\r\n+OK\r\n");
    w->reservation = NULL;
    expect_woken_tickets(w, id, 0);
    resolve_test_txn(w, id, &first_txn, TXN_COMMIT);
    shards_expect(w, id, "MGET a b", "*2\r\n$1\r\n1\r\n$1\r\n1\r\n");
    shards_free(w);
}

static bool match_every_reservation(const void *ctx, const struct txn_id *id, struct instant used)
{
    (void)ctx;
    (void)id;
    (void)used;
    return true;
}

static void ending_reservation_wakes_waiting_requests(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    struct shard *shard = w->replicas[id].shard;
    struct reservation_request r = {.id = {{7}, {77}, 9}};
    (void)state;

    for (int released = 0; released < 2; released++) {
        reserve(w, id, &r, "GET a", "$-1\r\n");
        queue_waiting_command(w, id, 1, "GET b");
        if (released)
            resolve_test_txn(w, id, &(struct txn){.id = r.id}, TXN_ABORT);
        else
            assert_true(shard_end_reservations(shard, match_every_reservation, NULL));
        expect_woken_tickets(w, id, 1);
        shard_cancel_key_wait(shard, 1);
        assert_false(shard_end_reservations(shard, match_every_reservation, NULL));
    }
    shards_expect(w, id, "DBSIZE", ":0\r\n");
    shards_free(w);
}

/* The list of 16384 shards fills several items, also in the DONE record. */
static void txn_record_can_list_16384_shards(void **state)
{
    static uint8_t all[16384 * sizeof(uint32_t)];
    struct shard_world *w = shards_new(3, 3);
    const uint32_t id = shards_await_leader(w);
    const struct shard *follower = w->replicas[shards_follower(w, id, 0)].shard;
    const struct txn wide = {first_txn.id, {all, sizeof all}};
    const char *const lines[] = {"SET a 1"};
    (void)state;

    for (uint32_t i = 0; i < txn_n_groups(&wide); i++)
        store_u32le(all + i * sizeof i, i + 1);
    expect_prepared(w, id, &wide, lines, 1, "+OK\r\n");
    resolve_test_txn(w, id, &wide, TXN_COMMIT);
    shards_run(w, 300);
    assert_int_equal(shard_txn_find(follower, &wide.id)->state, TXN_DONE);
    assert_true(bytes_equal(shard_txn_find(follower, &wide.id)->txn.groups, wide.groups));
    assert_int_equal(shard_txn_remove_done(w->replicas[id].shard, &wide.id, 1), SHARD_ACCEPTED);
    shards_run(w, 300);
    assert_null(shard_txn_find(follower, &wide.id));
    shards_expect(w, id, "GET a", "$1\r\n1\r\n");
    shards_assert_equal(w);
    shards_free(w);
}

/* A cross-shard transaction locks only the keys that a script declares, so the script
 * must not access other keys. */
static void prepared_script_can_access_only_declared_keys(void **state)
{
    struct shard_world *w = shards_new(1, 1);
    const uint32_t id = shards_await_leader(w);
    const char *const bad[] = {"SET b 1", "EVAL " LUA_SET_CALL("a", "1") " 1 b"};
    const char *const good[] = {"SET b 1", "EVAL " LUA_SET_CALL("a", "1") " 1 a"};
    (void)state;

    assert_int_equal(prepare(w, id, &first_txn, bad, 2), SHARD_ACCEPTED);
    assert_int_equal(w->vote, TXN_VOTE_ERROR);
    assert_non_null(strstr((const char *)w->reply.at, "only the keys in KEYS"));
    shards_expect(w, id, "MGET a b", "*2\r\n$-1\r\n$-1\r\n");
    expect_prepared(w, id, &first_txn, good, 2, "+OK\r\n$-1\r\n");
    shards_free(w);
}

/* Changes a byte in the stored item number `part` of a replica's only transaction record. */
static void corrupt_item(const struct test_replica *replica, uint32_t part)
{
    const struct kv kv = kv_memory_as_kv(replica->kv);
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);
    struct bytes key, value;
    struct data_key item;
    size_t len;

    assert_true(kv.ops->seek_in(reader, BYTES_OF("D"), 0, &key, &value));
    while (!data_key_decode(key, &item) || item.suffix.at[0] != SYSTEM_TXN ||
           load_u32le(item.suffix.at + item.suffix.len - 4) != part)
        assert_true(kv.ops->next(reader, &key, &value));
    uint8_t *stored = kv_memory_raw_record(replica->kv, key, &len);
    stored[len / 2] ^= 1;
    store_release_records(shard_store(replica->shard)); /* The store may hold an intact copy. */
    kv.ops->reader_close(kv.engine, reader);
}

static void read_by_commit(struct shard *s, struct wall_time now)
{
    struct shard_reply_condition condition;

    (void)now;
    assert_int_equal(shard_txn_resolve(s, &first_txn.id, TXN_COMMIT, 0, 0, &condition), SHARD_BUSY);
}

static void read_by_state_query(struct shard *s, struct wall_time now)
{
    struct shard_reply_condition condition;
    enum txn_state state;

    (void)now;
    assert_int_equal(shard_txn_query_state(s, &first_txn.id, true, &state, &condition), SHARD_BUSY);
}

static void read_by_watermark(struct shard *s, struct wall_time now)
{
    assert_int_equal(shard_watermark(s, now).time_ms, 0);
}

/* The record becomes corrupt while the leader runs, so the check at the start cannot find
 * it. The leader must halt, and another replica must be able to commit. */
static void expect_halt(void (*read)(struct shard *s, struct wall_time now), uint32_t part)
{
    struct shard_world *w = shards_new(3, 3);
    const uint32_t old = shards_await_leader(w);
    const struct kv kv = kv_memory_as_kv(w->replicas[old].kv);
    static char large[2 * SYSTEM_VALUE_MAX] = "SET b ";
    const char *const lines[] = {"SET a 2", large};

    memset(large + 6, 'x', sizeof large - 7);
    kv.ops->enable_checksums(kv.engine);
    expect_prepared(w, old, &first_txn, lines, 2, "+OK\r\n+OK\r\n");
    shard_request_checkpoint(w->replicas[old].shard);
    shards_run(w, 200);
    corrupt_item(&w->replicas[old], part);
    read(w->replicas[old].shard, w->wall);
    assert_true(shard_is_halted(w->replicas[old].shard));

    shards_crash(w, old);
    const uint32_t next = shards_await_leader(w);
    resolve_test_txn(w, next, &first_txn, TXN_COMMIT);
    shards_expect(w, next, "GET a", "$1\r\n2\r\n");
    shards_free(w);
}

static void corrupt_txn_record_halts_leader(void **state)
{
    (void)state;
    expect_halt(read_by_commit, 0);
    expect_halt(read_by_commit, 1);
    expect_halt(read_by_state_query, 0);
    expect_halt(read_by_watermark, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(prepared_txn_locks_keys_and_is_visible_after_commit),
        cmocka_unit_test(aborted_txn_leaves_no_changes_or_locks),
        cmocka_unit_test(prepared_txn_survives_leader_change),
        cmocka_unit_test(uncommitted_prepare_of_deposed_leader_is_discarded),
        cmocka_unit_test(txn_reported_unknown_cannot_prepare_in_same_term),
        cmocka_unit_test(done_is_reported_only_after_its_entry_is_committed),
        cmocka_unit_test(prepare_overwrites_only_a_finished_record),
        cmocka_unit_test(prepare_is_refused_if_reply_differs_from_expected),
        cmocka_unit_test(key_unchanged_time_is_never_overestimated),
        cmocka_unit_test(key_locked_by_txn_does_not_expire),
        cmocka_unit_test(large_prepared_txn_survives_restart),
        cmocka_unit_test(script_waits_for_locked_undeclared_key),
        cmocka_unit_test(script_that_lists_keys_waits_for_prepared_writes),
        cmocka_unit_test(waiters_are_woken_in_order_only_when_unblocked),
        cmocka_unit_test(reservation_passes_its_key_locks_to_prepare),
        cmocka_unit_test(ending_reservation_wakes_waiting_requests),
        cmocka_unit_test(txn_record_can_list_16384_shards),
        cmocka_unit_test(prepared_script_can_access_only_declared_keys),
        cmocka_unit_test(corrupt_txn_record_halts_leader),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
