/* SPDX-License-Identifier: Apache-2.0 */
/* Tests a shard's role as participant in the two-phase commit of a cross-shard
 * transaction (shard/txn/txn.h). A "claim" is a transaction's lock on a key. T numbers
 * are those of tests/model/txn/rules.py. */
#include "shard/corruption.h"
#include "shard/entry_time.h"
#include "shard/shard_world.h"
#include "shard/txn/reservation.h"
#include "store/disk/record.h"

#include <stdio.h>
#include <string.h>

static const uint8_t groups[] = {1, 0, 0, 0, 2, 0, 0, 0};
static const struct txn one = {.id = {{7}, {77}, 1}, .groups = {groups, 8}};
static const struct txn two = {.id = {{7}, {77}, 2}, .groups = {groups, 8}};

static enum shard_refusal prepare(struct shards *w, uint32_t id, const struct txn *txn,
                                  const char *const *lines, uint32_t n)
{
    w->txn = txn;
    const enum shard_refusal refusal = shards_exec(w, id, lines, n, NULL, 0);
    w->txn = NULL;
    return refusal;
}

static void expect_prepared(struct shards *w, uint32_t id, const struct txn *txn,
                            const char *const *lines, uint32_t n, const char *replies)
{
    assert_int_equal(prepare(w, id, txn, lines, n), SHARD_ACCEPTED);
    assert_int_equal(w->vote, TXN_VOTE_YES);
    assert_string_equal((const char *)w->reply.at, replies);
    shards_run(w, 100);
    assert_int_equal(shards_condition(w, id), CONDITION_MET);
}

static void settle(struct shards *w, uint32_t id, const struct txn *txn, enum txn_decision end)
{
    struct shard_reply_condition condition;

    assert_int_equal(shard_txn_resolve(w->at[id].shard, &txn->id, end, &condition), SHARD_ACCEPTED);
}

static void expect_waits(struct shards *w, uint32_t id, const char *line)
{
    assert_int_equal(shards_ask(w, id, line), SHARD_KEYS_LOCKED);
}

/* Asserts which waiting requests the shard has woken. Each decimal digit of `tickets`
 * identifies one request, in order. 0 means that no request was woken. */
static void expect_told(struct shards *w, uint32_t id, uint64_t tickets)
{
    uint64_t told = 0, ticket;

    while (shard_next_wakeup(w->at[id].shard, &ticket))
        told = told * 10 + ticket;
    assert_int_equal(told, tickets);
}

static void it_is_seen_once_it_is_settled_and_its_keys_wait(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t id = shards_lead(w);
    const char *const lines[] = {"SET a 2", "GET r", "INCR n"};
    uint32_t prepared;
    (void)state;

    shards_expect(w, id, "MSET a 1 r 1 n 1", "+OK\r\n");
    expect_prepared(w, id, &one, lines, 3, "+OK\r\n$1\r\n1\r\n:2\r\n");
    assert_string_equal(shards_committed(w, id, "r"), "$1\r\n1\r\n");
    expect_waits(w, id, "GET a");
    /* T11: keys that the transaction reads are locked too. */
    expect_waits(w, id, "SET r 2");
    expect_waits(w, id, "FLUSHALL");
    expect_waits(w, id, "DBSIZE");
    shards_expect(w, id, "GET r", "$1\r\n1\r\n");
    shards_expect(w, id, "SET b 1", "+OK\r\n");
    assert_string_equal(shards_committed(w, shards_follower(w, id, 0), "a"), "closed");

    settle(w, id, &one, TXN_COMMIT);
    shards_expect(w, id, "MGET a r n", "*3\r\n$1\r\n2\r\n$1\r\n1\r\n$1\r\n2\r\n");
    shards_expect(w, id, "DBSIZE", ":4\r\n");
    settle(w, id, &one, TXN_ABORT); /* An abort after the commit changes nothing. */
    shards_expect(w, id, "GET a", "$1\r\n2\r\n");
    shards_assert_equal(w);
    assert_int_equal(shard_txn_count(w->at[id].shard, &prepared), 1);
    assert_int_equal(shard_txn_remove_done(w->at[id].shard, &one.id, 1), SHARD_ACCEPTED);
    shards_run(w, 100);
    for (uint32_t i = 1; i <= 3; i++)
        assert_int_equal(shard_txn_count(w->at[i].shard, &prepared), 0);
    shards_assert_equal(w);
    shards_free(w);
}

static void one_that_ends_leaves_nothing(void **state)
{
    struct shards *w = shards_new(1, 1);
    const uint32_t id = shards_lead(w);
    const char *const lines[] = {"SET a 2", "DEL b"};
    (void)state;

    shards_expect(w, id, "SET b 1", "+OK\r\n");
    expect_prepared(w, id, &one, lines, 2, "+OK\r\n:1\r\n");
    assert_int_equal(prepare(w, id, &two, lines, 1), SHARD_KEYS_LOCKED);
    settle(w, id, &one, TXN_ABORT);
    shards_expect(w, id, "MGET a b", "*2\r\n$-1\r\n$1\r\n1\r\n");
    expect_prepared(w, id, &two, lines, 2, "+OK\r\n:1\r\n");
    shards_free(w);
}

/* A prepared transaction's key locks and changes are in the log, so they survive a leader
 * change. */
static void the_next_leader_has_the_claims_and_the_effects(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t old = shards_lead(w);
    const char *const lines[] = {"SET a 2", "INCR n"};
    (void)state;

    expect_prepared(w, old, &one, lines, 2, "+OK\r\n:1\r\n");
    shard_request_checkpoint(w->at[old].shard);
    shards_run(w, 200);
    shards_crash(w, old);
    const uint32_t next = shards_lead(w);
    expect_waits(w, next, "GET a");
    settle(w, next, &one, TXN_COMMIT);
    shards_expect(w, next, "MGET a n", "*2\r\n$1\r\n2\r\n$1\r\n1\r\n");
    shards_start(w, old, false);
    shards_run(w, 3000);
    shards_assert_equal(w);
    shards_free(w);
}

/* If a deposed leader prepared a transaction but never committed that entry, the
 * transaction and its key locks are discarded. */
static void claims_that_were_never_committed_are_forgotten(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t old = shards_lead(w);
    const char *const lines[] = {"SET a 2"};
    uint32_t prepared;
    (void)state;

    shards_isolate(w, old, true);
    assert_int_equal(prepare(w, old, &one, lines, 1), SHARD_ACCEPTED);
    assert_int_equal(shard_txn_count(w->at[old].shard, &prepared), 1);
    shards_run(w, 4000);
    const uint32_t next = shards_lead(w);
    shards_expect(w, next, "SET a 3", "+OK\r\n");
    shards_isolate(w, old, false);
    shards_run(w, 3000);
    assert_int_equal(shard_txn_count(w->at[old].shard, &prepared), 0);
    shards_assert_equal(w);
    shards_free(w);
}

/* T4: once a shard has reported a transaction as unknown, the shard must not prepare it
 * (C2 in shard/txn/txn.h). */
static void what_was_said_not_to_be_here_is_not_prepared_in_this_term(void **state)
{
    struct shards *w = shards_new(1, 1);
    const uint32_t id = shards_lead(w);
    const char *const lines[] = {"SET a 2"};
    struct shard_reply_condition condition;
    enum txn_state told;
    (void)state;

    assert_int_equal(shard_txn_query_state(w->at[id].shard, &one.id, true, &told, &condition),
                     SHARD_ACCEPTED);
    assert_int_equal(told, TXN_NO_RECORD);
    assert_int_equal(prepare(w, id, &one, lines, 1), SHARD_NOT_LEADER);
    expect_prepared(w, id, &two, lines, 1, "+OK\r\n");
    assert_int_equal(shard_txn_query_state(w->at[id].shard, &two.id, true, &told, &condition),
                     SHARD_ACCEPTED);
    assert_int_equal(told, TXN_PREPARED);
    settle(w, id, &two, TXN_COMMIT);
    assert_int_equal(shard_txn_query_state(w->at[id].shard, &two.id, false, &told, &condition),
                     SHARD_ACCEPTED);
    assert_int_equal(told, TXN_DONE);
    shards_free(w);
}

static void a_reply_that_is_not_as_expected_refuses_all(void **state)
{
    struct shards *w = shards_new(1, 1);
    const uint32_t id = shards_lead(w);
    const char *const lines[] = {"INCR n", "SET a 2", "GET n"};
    const char *replies = ":4\r\n+OK\r\n$1\r\n4\r\n";
    uint32_t prepared;
    (void)state;

    shards_expect(w, id, "SET n 3", "+OK\r\n");
    w->expects = BYTES_OF("\2\0\0\0\7$1\r\n5\r\n");
    assert_int_equal(prepare(w, id, &one, lines, 3), SHARD_ACCEPTED);
    assert_int_equal(w->vote, TXN_VOTE_REPLY_DIFFERS);
    assert_string_equal((const char *)w->reply.at, replies);
    assert_int_equal(shard_txn_count(w->at[id].shard, &prepared), 0);
    shards_expect(w, id, "MGET n a", "*2\r\n$1\r\n3\r\n$-1\r\n");

    w->expects = BYTES_OF("\2\0\0\0\7$1\r\n4\r\n");
    expect_prepared(w, id, &one, lines, 3, replies);
    settle(w, id, &one, TXN_COMMIT);
    shards_expect(w, id, "MGET n a", "*2\r\n$1\r\n4\r\n$1\r\n2\r\n");
    shards_free(w);
}

static uint64_t unchanged_ms(struct shards *w, uint32_t id, const char *key)
{
    struct log_index change;

    assert_int_equal(shards_watch(w, id, bytes_of_str(key), &change), SHARD_ACCEPTED);
    return shard_key_unchanged_ns(w->at[id].shard, &change) / NS_PER_MS;
}

/* A missing key counts as unchanged only since the shard's last delete, because that
 * delete may have removed this key. */
static void a_key_is_known_to_be_unchanged_for_no_longer_than_it_is(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t id = shards_lead(w);
    (void)state;

    shards_expect(w, id, "MSET a 1 b 1", "+OK\r\n");
    shards_run(w, 500);
    assert_in_range(unchanged_ms(w, id, "a"), 20, 500);
    assert_in_range(unchanged_ms(w, id, "none"), 20, 600);
    assert_int_equal(shards_ask(w, id, "DEL b"), SHARD_ACCEPTED);
    assert_int_equal(unchanged_ms(w, id, "none"), 0);
    assert_in_range(unchanged_ms(w, id, "a"), 20, 600);
    assert_int_equal(shards_ask(w, id, "SET a 2"), SHARD_ACCEPTED);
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
static void a_claimed_key_does_not_expire(void **state)
{
    struct shards *w = shards_new(1, 1);
    const uint32_t id = shards_lead(w);
    const char *const lines[] = {"GET k"};
    (void)state;

    shards_expect(w, id, "SET k v PX 500", "+OK\r\n");
    expect_prepared(w, id, &one, lines, 1, "$1\r\nv\r\n");
    shards_run(w, 1000);
    shard_remove_expired(w->at[id].shard, w->wall, w->now);
    expect_waits(w, id, "GET k");
    settle(w, id, &one, TXN_COMMIT);
    shards_expect(w, id, "GET k", "$-1\r\n");
    shards_free(w);
}

static void effects_of_many_items_come_back_whole(void **state)
{
    struct shards *w = shards_new(1, 1);
    const uint32_t id = shards_lead(w);
    static char line[60 * 1000];
    const char *const lines[] = {line, "APPEND big x"};
    (void)state;

    snprintf(line, sizeof line, "SET big %0*d", 50000, 7);
    expect_prepared(w, id, &one, lines, 2, "+OK\r\n:50001\r\n");
    shard_request_checkpoint(w->at[id].shard);
    shards_run(w, 200);
    shards_crash(w, id);
    shards_start(w, id, false);
    assert_int_equal(shards_lead(w), id);
    settle(w, id, &one, TXN_COMMIT);
    shards_expect(w, id, "STRLEN big", ":50001\r\n");
    shards_free(w);
}

#define SET(key, value) "redis.call('SET','" key "','" value "')"
#define GET(key) "return(redis.call('GET','" key "'))"

static void a_script_waits_for_a_key_that_it_does_not_name(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t id = shards_lead(w);
    const char *const lines[] = {"SET a 2", "GET r"};
    const char *const exec[] = {"SET b 1", "EVAL " SET("c", "1") GET("a") " 0"};
    (void)state;

    shards_expect(w, id, "SET r 1", "+OK\r\n");
    expect_prepared(w, id, &one, lines, 2, "+OK\r\n$1\r\n1\r\n");
    shards_expect(w, id, "EVAL " GET("r") " 0", "$1\r\n1\r\n");
    expect_waits(w, id, "EVAL " SET("r", "2") " 0");
    w->ticket = 1;
    assert_int_equal(shards_exec(w, id, exec, 2, NULL, 0), SHARD_KEYS_LOCKED);
    assert_string_equal((const char *)w->reply.at, "");
    w->ticket = 0;
    shards_expect(w, id, "MGET b c", "*2\r\n$-1\r\n$-1\r\n");

    /* The waiting request is not evaluated again until the key's lock is released. A
     * later transaction that needs the key must not overtake the request. */
    w->ticket = 1;
    expect_waits(w, id, "EVAL no_Lua 0");
    settle(w, id, &one, TXN_COMMIT);
    expect_told(w, id, 1);
    w->ticket = 2;
    assert_int_equal(prepare(w, id, &two, lines, 1), SHARD_KEYS_LOCKED);
    w->ticket = 1;
    assert_int_equal(shards_exec(w, id, exec, 2, NULL, 0), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "*2\r\n+OK\r\n$1\r\n2\r\n");
    expect_told(w, id, 0);
    shard_cancel_key_wait(w->at[id].shard, 1);
    expect_told(w, id, 2);
    w->ticket = 2;
    assert_int_equal(prepare(w, id, &two, lines, 1), SHARD_ACCEPTED);
    shards_free(w);
}

/* The prepared key does not exist yet, so checking only the listed keys would miss the
 * transaction's lock. */
static void a_script_that_lists_keys_waits_for_prepared_writes(void **state)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t id = shards_lead(w);
    const char *const write[] = {"SET a 2"};
    const char *const exec[] = {"SET b 1", "EVAL return(#redis.call('KEYS','*')) 0"};
    (void)state;

    expect_prepared(w, id, &one, write, 1, "+OK\r\n");
    expect_waits(w, id, "EVAL redis.pcall('SCAN',0) 0");
    expect_waits(w, id, "EVAL_RO redis.pcall('DBSIZE') 0");
    w->ticket = 1;
    assert_int_equal(shards_exec(w, id, exec, 2, NULL, 0), SHARD_KEYS_LOCKED);
    settle(w, id, &one, TXN_COMMIT);
    expect_told(w, id, 1);
    assert_int_equal(shards_exec(w, id, exec, 2, NULL, 0), SHARD_ACCEPTED);
    assert_string_equal((const char *)w->reply.at, "*2\r\n+OK\r\n:2\r\n");
    shard_cancel_key_wait(w->at[id].shard, 1);
    w->ticket = 0;

    assert_int_equal(prepare(w, id, &two, exec, 2), SHARD_ACCEPTED);
    assert_int_equal(w->vote, TXN_VOTE_ERROR);
    assert_non_null(strstr((const char *)w->reply.at, "only the keys in KEYS"));
    shards_free(w);
}

static void wait_to_prepare(struct shards *w, uint32_t id, uint64_t ticket, const char *line)
{
    w->ticket = ticket;
    assert_int_equal(prepare(w, id, &two, &line, 1), SHARD_KEYS_LOCKED);
    w->ticket = 0;
}

static void wait_to_run(struct shards *w, uint32_t id, uint64_t ticket, const char *line)
{
    w->ticket = ticket;
    expect_waits(w, id, line);
    w->ticket = 0;
}

/* C3 in shard/txn/txn.h: a waiting request is not overtaken by later transactions that
 * need the same keys. */
static void only_those_are_told_that_may_go(void **state)
{
    struct shards *w = shards_new(1, 1);
    const uint32_t id = shards_lead(w);
    const char *const lines[] = {"SET a 1"}, *const other[] = {"SET b 1"};
    const struct txn three = {.id = {{7}, {77}, 3}, .groups = {groups, 4}};
    (void)state;

    expect_prepared(w, id, &one, lines, 1, "+OK\r\n");
    expect_prepared(w, id, &three, other, 1, "+OK\r\n");
    wait_to_prepare(w, id, 1, "MSET a 2 b 2 c 2");
    /* No transaction has locked c, but request 1 is waiting for it. */
    wait_to_prepare(w, id, 2, "SET c 3");
    wait_to_prepare(w, id, 3, "GET a");
    wait_to_prepare(w, id, 4, "GET a");
    wait_to_run(w, id, 5, "GET a");
    wait_to_run(w, id, 6, "FLUSHALL");
    expect_told(w, id, 0);
    settle(w, id, &one, TXN_ABORT);
    /* Request 5 takes no locks, so it may go first without delaying others. */
    expect_told(w, id, 5);
    shard_cancel_key_wait(w->at[id].shard, 5);
    settle(w, id, &three, TXN_ABORT);
    expect_told(w, id, 6);
    w->ticket = 6;
    shards_expect(w, id, "FLUSHALL", "+OK\r\n");
    w->ticket = 0;
    shard_cancel_key_wait(w->at[id].shard, 6);
    expect_told(w, id, 1);
    shard_cancel_key_wait(w->at[id].shard, 1); /* Request 1 times out. */
    expect_told(w, id, 234);
    shards_free(w);
}

/* Reserves the key b for writing and the key that `line` reads, under the id `r->id`. */
static void reserve(struct shards *w, uint32_t id, struct reservation_request *r, const char *line,
                    const char *reply)
{
    uint8_t claim[sizeof(uint64_t)];

    store_u64le(claim, txn_claim_for_key(BYTES_OF("b"), true));
    r->claims = (struct bytes){claim, sizeof claim};
    w->reservation = r;
    assert_int_equal(prepare(w, id, &one, &line, 1), SHARD_ACCEPTED);
    w->reservation = NULL;
    r->claims = BYTES_OF("");
    assert_int_equal(w->vote, TXN_VOTE_RESERVED);
    assert_string_equal((const char *)w->reply.at, reply);
}

static void a_reservation_passes_its_keys_to_the_prepare(void **state)
{
    struct shards *w = shards_new(1, 1);
    const uint32_t id = shards_lead(w);
    const char *const lines[] = {"INCR a", "SET b 1"};
    struct reservation_request r = {.id = {{7}, {77}, 9}};
    uint32_t prepared;
    (void)state;

    reserve(w, id, &r, "INCR a", ":1\r\n");
    wait_to_prepare(w, id, 1, "SET b 2");
    wait_to_run(w, id, 2, "SET a 2");
    reserve(w, id, &r, "INCR a", ":1\r\n");
    assert_int_equal(shard_txn_count(w->at[id].shard, &prepared), 0);
    w->reservation = &r;
    expect_prepared(w, id, &one, lines, 2, ":1\r\n+OK\r\n");
    w->reservation = NULL;
    expect_told(w, id, 0);
    settle(w, id, &one, TXN_COMMIT);
    shards_expect(w, id, "MGET a b", "*2\r\n$1\r\n1\r\n$1\r\n1\r\n");
    shards_free(w);
}

static bool always(const void *ctx, const struct txn_id *id, struct instant used)
{
    (void)ctx;
    (void)id;
    (void)used;
    return true;
}

static void a_reservation_that_ends_wakes_the_waiting_requests(void **state)
{
    struct shards *w = shards_new(1, 1);
    const uint32_t id = shards_lead(w);
    struct shard *shard = w->at[id].shard;
    struct reservation_request r = {.id = {{7}, {77}, 9}};
    (void)state;

    for (int released = 0; released < 2; released++) {
        reserve(w, id, &r, "GET a", "$-1\r\n");
        wait_to_run(w, id, 1, "GET b");
        if (released)
            settle(w, id, &(struct txn){.id = r.id}, TXN_ABORT);
        else
            assert_true(shard_end_reservations(shard, always, NULL));
        expect_told(w, id, 1);
        shard_cancel_key_wait(shard, 1);
        assert_false(shard_end_reservations(shard, always, NULL));
    }
    shards_expect(w, id, "DBSIZE", ":0\r\n");
    shards_free(w);
}

/* The list of 16384 shards fills several items, also in the DONE record. */
static void a_record_lists_every_shard_of_a_cluster(void **state)
{
    static uint8_t all[16384 * sizeof(uint32_t)];
    struct shards *w = shards_new(3, 3);
    const uint32_t id = shards_lead(w);
    const struct shard *follower = w->at[shards_follower(w, id, 0)].shard;
    const struct txn wide = {one.id, {all, sizeof all}};
    const char *const lines[] = {"SET a 1"};
    (void)state;

    for (uint32_t i = 0; i < txn_n_groups(&wide); i++)
        store_u32le(all + i * sizeof i, i + 1);
    expect_prepared(w, id, &wide, lines, 1, "+OK\r\n");
    settle(w, id, &wide, TXN_COMMIT);
    shards_run(w, 300);
    assert_int_equal(shard_txn_find(follower, &wide.id)->state, TXN_DONE);
    assert_true(bytes_equal(shard_txn_find(follower, &wide.id)->txn.groups, wide.groups));
    assert_int_equal(shard_txn_remove_done(w->at[id].shard, &wide.id, 1), SHARD_ACCEPTED);
    shards_run(w, 300);
    assert_null(shard_txn_find(follower, &wide.id));
    shards_expect(w, id, "GET a", "$1\r\n1\r\n");
    shards_assert_equal(w);
    shards_free(w);
}

/* A cross-shard transaction locks only the keys that a script declares, so the script
 * must not access other keys. */
static void a_script_that_is_prepared_touches_what_it_names(void **state)
{
    struct shards *w = shards_new(1, 1);
    const uint32_t id = shards_lead(w);
    const char *const bad[] = {"SET b 1", "EVAL " SET("a", "1") " 1 b"};
    const char *const good[] = {"SET b 1", "EVAL " SET("a", "1") " 1 a"};
    (void)state;

    assert_int_equal(prepare(w, id, &one, bad, 2), SHARD_ACCEPTED);
    assert_int_equal(w->vote, TXN_VOTE_ERROR);
    assert_non_null(strstr((const char *)w->reply.at, "only the keys in KEYS"));
    shards_expect(w, id, "MGET a b", "*2\r\n$-1\r\n$-1\r\n");
    expect_prepared(w, id, &one, good, 2, "+OK\r\n$-1\r\n");
    shards_free(w);
}

/* Changes a byte in the stored item number `part` of a replica's only transaction record. */
static void corrupt_item(const struct replica *replica, uint32_t part)
{
    const struct kv kv = kv_memory_as_kv(replica->kv);
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);
    struct bytes key, value;
    struct data_key item;
    size_t len;

    assert_true(kv.ops->seek(reader, BYTES_OF("D"), &key, &value));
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
    assert_int_equal(shard_txn_resolve(s, &one.id, TXN_COMMIT, &condition), SHARD_BUSY);
}

static void read_by_inquiry(struct shard *s, struct wall_time now)
{
    struct shard_reply_condition condition;
    enum txn_state state;

    (void)now;
    assert_int_equal(shard_txn_query_state(s, &one.id, true, &state, &condition), SHARD_BUSY);
}

static void read_by_watermark(struct shard *s, struct wall_time now)
{
    assert_int_equal(shard_watermark(s, now).time_ms, 0);
}

/* The record becomes corrupt while the leader runs, so the check at the start cannot find
 * it. The leader must halt, and another replica must be able to commit. */
static void expect_halt(void (*read)(struct shard *s, struct wall_time now), uint32_t part)
{
    struct shards *w = shards_new(3, 3);
    const uint32_t old = shards_lead(w);
    const struct kv kv = kv_memory_as_kv(w->at[old].kv);
    static char large[2 * SYSTEM_VALUE_MAX] = "SET b ";
    const char *const lines[] = {"SET a 2", large};

    memset(large + 6, 'x', sizeof large - 7);
    kv.ops->enable_checksums(kv.engine);
    expect_prepared(w, old, &one, lines, 2, "+OK\r\n+OK\r\n");
    shard_request_checkpoint(w->at[old].shard);
    shards_run(w, 200);
    corrupt_item(&w->at[old], part);
    read(w->at[old].shard, w->wall);
    assert_true(shard_is_halted(w->at[old].shard));

    shards_crash(w, old);
    const uint32_t next = shards_lead(w);
    settle(w, next, &one, TXN_COMMIT);
    shards_expect(w, next, "GET a", "$1\r\n2\r\n");
    shards_free(w);
}

static void a_corrupt_record_halts_the_leader(void **state)
{
    (void)state;
    expect_halt(read_by_commit, 0);
    expect_halt(read_by_commit, 1);
    expect_halt(read_by_inquiry, 0);
    expect_halt(read_by_watermark, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(it_is_seen_once_it_is_settled_and_its_keys_wait),
        cmocka_unit_test(one_that_ends_leaves_nothing),
        cmocka_unit_test(the_next_leader_has_the_claims_and_the_effects),
        cmocka_unit_test(claims_that_were_never_committed_are_forgotten),
        cmocka_unit_test(what_was_said_not_to_be_here_is_not_prepared_in_this_term),
        cmocka_unit_test(a_reply_that_is_not_as_expected_refuses_all),
        cmocka_unit_test(a_key_is_known_to_be_unchanged_for_no_longer_than_it_is),
        cmocka_unit_test(a_claimed_key_does_not_expire),
        cmocka_unit_test(effects_of_many_items_come_back_whole),
        cmocka_unit_test(a_script_waits_for_a_key_that_it_does_not_name),
        cmocka_unit_test(a_script_that_lists_keys_waits_for_prepared_writes),
        cmocka_unit_test(only_those_are_told_that_may_go),
        cmocka_unit_test(a_reservation_passes_its_keys_to_the_prepare),
        cmocka_unit_test(a_reservation_that_ends_wakes_the_waiting_requests),
        cmocka_unit_test(a_record_lists_every_shard_of_a_cluster),
        cmocka_unit_test(a_script_that_is_prepared_touches_what_it_names),
        cmocka_unit_test(a_corrupt_record_halts_the_leader),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
