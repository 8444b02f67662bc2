/* SPDX-License-Identifier: Apache-2.0 */
/* Tests MODE paxos shards with complete replicas (acceptors), including logs and storage engines.
 * tests/unit/replication/paxos tests the protocol itself. */
#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "replication/paxos/paxos_state.h"
#include "shard/paxos/acceptor.h"
#include "shard/reshard/seal_exchange.h"
#include "shard/shard_world.h"

static struct shard_world *three_acceptors(void)
{
    static const struct policy paxos = {.mode = MODE_PAXOS};

    return shards_new_leaderless(3, &paxos);
}

/* Runs the command `line` at replica `id` and asserts its reply. Retries while the
 * attempt fails because another server owns the hash slot or has newer data. */
static void expect_reply_with_retries(struct shard_world *w, uint32_t id, const char *line,
                                      const char *reply)
{
    enum shard_condition_state condition = CONDITION_LOST;

    for (int tries = 0; condition == CONDITION_LOST; tries++) {
        assert_true(tries < 100);
        if (shards_submit(w, id, line) == SHARD_ACCEPTED) {
            const struct shard_reply_condition ours = w->condition;
            shards_run(w, 20);
            condition = shard_check_reply_condition(w->replicas[id].shard, &ours);
            shard_release_reply_condition(w->replicas[id].shard, &ours);
        }
        shards_run(w, 20);
    }
    assert_int_equal(condition, CONDITION_MET);
    assert_string_equal((const char *)w->reply.at, reply);
}

static void expect_paxos_reply_with_id(struct shard_world *w, uint32_t id, const char *request_id,
                                       const char *line, const char *reply)
{
    w->request_id = request_id;
    expect_reply_with_retries(w, id, line, reply);
    w->request_id = NULL;
}

static void every_acceptor_sees_writes_made_through_others(void **state)
{
    struct shard_world *w = three_acceptors();
    char sum[16];
    (void)state;

    for (uint32_t i = 1; i <= 30; i++) {
        snprintf(sum, sizeof sum, ":%u\r\n", i);
        expect_reply_with_retries(w, 1 + i % 3, "INCR n", sum);
    }
    expect_reply_with_retries(w, 2, "GET n", "$2\r\n30\r\n");
    shards_free(w);
}

static void request_id_is_deduplicated_across_acceptors(void **state)
{
    struct shard_world *w = three_acceptors();
    (void)state;

    expect_paxos_reply_with_id(w, 1, "x", "INCRBY n 5", ":5\r\n");
    expect_paxos_reply_with_id(w, 2, "x", "INCRBY n 5", ":5\r\n");
    expect_paxos_reply_with_id(w, 3, "y", "INCRBY n 5", ":10\r\n");
    shards_crash(w, 1);
    expect_paxos_reply_with_id(w, 2, "y", "INCRBY n 5", ":10\r\n");
    shards_start(w, 1, false);
    shards_run(w, 3000);
    expect_paxos_reply_with_id(w, 1, "y", "INCRBY n 5", ":10\r\n");
    expect_reply_with_retries(w, 3, "DBSIZE", ":1\r\n");
    shards_free(w);
}

/* The script only lists keys and reads none. So checking the versions of the keys that
 * were read cannot reveal that the replica has missed a write. */
static void script_lists_key_that_local_replica_missed(void **state)
{
    struct shard_world *w = three_acceptors();
    (void)state;

    expect_reply_with_retries(w, 1, "SET {a}old 1", "+OK\r\n");
    shards_crash(w, 3);
    expect_reply_with_retries(w, 1, "SET {a}new 1", "+OK\r\n");
    shards_crash(w, 1); /* Otherwise replica 1 would resend the write to replica 3. */
    shards_start(w, 3, false);
    expect_reply_with_retries(w, 3, "EVAL_RO return(#redis.call('KEYS','{a}*')) 1 {a}old",
                              ":2\r\n");
    shards_free(w);
}

/* Old request ids are removed by the server that owns their hash slot, or by any server
 * if the slot has no owner. */
static void old_request_ids_are_removed_without_slot_owner(void **state)
{
    struct shard_world *w = three_acceptors();
    char request_id[16], incr[16], sum[16];
    (void)state;

    for (uint32_t i = 0; i < 40; i++) {
        snprintf(request_id, sizeof request_id, "id%u", i);
        snprintf(incr, sizeof incr, "INCR n%u", i % 7);
        snprintf(sum, sizeof sum, ":%u\r\n", i / 7 + 1);
        expect_paxos_reply_with_id(w, 1 + i % 3, request_id, incr, sum);
    }
    assert_true(shard_count_dedup_items(w->replicas[2].shard) > 0);
    shards_crash(w, 1); /* The hash slots of replica 1 now have no live owner. */
    for (uint32_t i = 0; i < 60; i++) {
        shards_run(w, 500);
        for (uint32_t id = 2; id <= 3; id++)
            (void)shard_remove_expired(w->replicas[id].shard, w->wall, w->now);
    }
    assert_int_equal(shard_count_dedup_items(w->replicas[2].shard), 0);
    assert_int_equal(shard_count_dedup_items(w->replicas[3].shard), 0);
    shards_free(w);
}

/* ---- corrupt or incomplete messages about a hash slot ---- */

static struct paxos_stamp slot_state_stamp(uint32_t slot, uint64_t number)
{
    return (struct paxos_stamp){.kind = PAXOS_STATE,
                                .epoch = 1,
                                .slot = slot,
                                .ballot = {UINT64_C(99) << ROUND_SERVER_BITS | 1, number}};
}

static void randomly_corrupt_or_truncate(struct prng *prng, struct buf *text)
{
    for (uint64_t n = prng_range(prng, 1, 3); n > 0 && text->len > 0; n--) {
        const size_t at = prng_below(prng, text->len);
        if (prng_chance(prng, 300))
            text->len = at;
        else
            text->at[at] = (uint8_t)(prng_chance(prng, 500) ? prng_next(prng) : text->at[at] ^ 1u);
    }
}

/* Invariant B2 in shard/paxos/acceptor.h. */
static void corrupt_slot_state_is_applied_fully_or_not_at_all(void **state)
{
    struct shard_world *w = three_acceptors();
    struct shard *from = w->replicas[1].shard, *to = w->replicas[2].shard;
    const uint32_t slot = key_slot(BYTES_OF("{a}"));
    struct buf known_versions = buf_new(&w->mem), valid = buf_new(&w->mem), text = buf_new(&w->mem);
    struct prng prng = prng_seed(7);
    uint32_t n_accepted = 0, n_malformed = 0;
    (void)state;

    expect_reply_with_retries(w, 1, "SET {a}1 one", "+OK\r\n");
    expect_reply_with_retries(w, 1, "SET {a}2 two PX 100000", "+OK\r\n");
    expect_paxos_reply_with_id(w, 1, "id", "SET {a}3 three", "+OK\r\n");
    expect_reply_with_retries(w, 1, "HSET {a}4 f v g w", ":2\r\n");
    expect_reply_with_retries(w, 1, "ZADD {a}5 1 m", ":1\r\n");
    assert_true(
        acceptor_log_callbacks.encode_state(from, slot, buf_bytes(&known_versions), &valid));
    for (uint64_t i = 1; i <= 20000; i++) {
        text.len = 0;
        buf_put(&text, valid.at, valid.len);
        randomly_corrupt_or_truncate(&prng, &text);
        const struct paxos_stamp s = slot_state_stamp(slot, i);
        const enum paxos_log_result got = acceptor_log_callbacks.log_state(to, &s,
                                                                           buf_bytes(&text));
        n_accepted += got == PAXOS_LOG_OK;
        n_malformed += got == PAXOS_LOG_MALFORMED;
        known_versions.len = 0;
        acceptor_log_callbacks.encode_versions(to, slot, &known_versions);
        randomly_corrupt_or_truncate(&prng, &known_versions);
        text.len = 0;
        (void)acceptor_log_callbacks.encode_state(from, slot, buf_bytes(&known_versions), &text);
        if (i % 16 == 0) shards_run(w, 5);
    }
    assert_true(n_accepted > 100 && n_malformed > 100);
    const struct paxos_stamp last = slot_state_stamp(slot, 20001);
    assert_int_equal(acceptor_log_callbacks.log_state(to, &last, buf_bytes(&valid)), PAXOS_LOG_OK);
    shards_run(w, 100);
    expect_reply_with_retries(w, 3, "MGET {a}1 {a}2 {a}3",
                              "*3\r\n$3\r\none\r\n$3\r\ntwo\r\n$5\r\nthree\r\n");
    expect_paxos_reply_with_id(w, 3, "id", "SET {a}3 three", "+OK\r\n");
    buf_free(&known_versions);
    buf_free(&valid);
    buf_free(&text);
    shards_free(w);
}

/* A state transfer omits the values that the receiver is believed to have. A receiver
 * that lacks such a value must refuse the state. */
static void slot_state_that_omits_missing_value_is_refused(void **state)
{
    struct shard_world *w = three_acceptors();
    struct shard *from = w->replicas[1].shard, *to = w->replicas[2].shard;
    const uint32_t slot = key_slot(BYTES_OF("{a}"));
    struct buf known_versions = buf_new(&w->mem), text = buf_new(&w->mem);
    const struct paxos_stamp s = slot_state_stamp(slot, 1);
    (void)state;

    expect_reply_with_retries(w, 1, "SET {a}1 old", "+OK\r\n");
    shards_isolate(w, 2, true);
    expect_reply_with_retries(w, 1, "SET {a}1 new", "+OK\r\n");
    acceptor_log_callbacks.encode_versions(from, slot, &known_versions);
    assert_true(acceptor_log_callbacks.encode_state(from, slot, buf_bytes(&known_versions), &text));
    assert_int_equal(acceptor_log_callbacks.log_state(to, &s, buf_bytes(&text)),
                     PAXOS_LOG_VALUE_MISSING);
    shards_isolate(w, 2, false);
    expect_reply_with_retries(w, 2, "GET {a}1", "$3\r\nnew\r\n");
    buf_free(&known_versions);
    buf_free(&text);
    shards_free(w);
}

/* Appends the FILL message with which replica 1 would send the hash slot of `key`. */
static void append_fill_message(struct shard_world *w, struct bytes key, struct buf *out)
{
    struct shard *from = w->replicas[1].shard;
    const struct paxos *core = from->acceptor->core;
    struct buf state = buf_new(&w->mem);

    assert_true(acceptor_log_callbacks.encode_state(from, key_slot(key), BYTES_OF(""), &state));
    buf_put_u8(out, PAXOS_MSG_FILL);
    buf_put_varint(out, paxos_epoch(core));
    buf_put_varint(out, key_slot(key));
    ballot_put(out, paxos_accepted_ballot(core, key_slot(key)));
    ballot_put(out, paxos_last_delete_ballot(core, key_slot(key)));
    buf_put_blob(out, buf_bytes(&state));
    buf_free(&state);
}

static void second_large_slot_fill_waits_for_next_iteration(void **state)
{
    struct shard_world *w = three_acceptors();
    struct shard *to = w->replicas[3].shard;
    struct buf fills = buf_new(&w->mem);
    (void)state;

    shards_isolate(w, 3, true);
    expect_reply_with_retries(
        w, 1, "EVAL for\ti=1,3000\tdo\tredis.call('RPUSH',KEYS[1],i)end 1 {a}", "$-1\r\n");
    expect_reply_with_retries(w, 1, "EVAL for\ti=1,3000\tdo\tredis.call('SADD',KEYS[1],i)end 1 {b}",
                              "$-1\r\n");
    append_fill_message(w, BYTES_OF("{a}"), &fills);
    append_fill_message(w, BYTES_OF("{b}"), &fills);
    assert_true(acceptor_receive(to, (struct server_id){1}, buf_bytes(&fills), NULL, true));
    assert_int_equal(store_key_count(to->store), 1);
    shards_run(w, 20);
    assert_int_equal(store_key_count(to->store), 2);
    buf_free(&fills);
    shards_free(w);
}

/* Starts a change to the member list of `epoch`, which has the same three servers. */
static void begin_change(struct shard_world *w, uint64_t epoch)
{
    static const struct server_id ids[] = {{1}, {2}, {3}};

    for (uint32_t id = 1; id <= 3; id++)
        shard_set_paxos_members(w->replicas[id].shard, epoch, ids, 3, ids, 3);
}

static enum paxos_outcome query_occupied_slots(struct shard_world *w, uint8_t *occupied)
{
    struct paxos *core = w->replicas[1].shard->acceptor->core;
    const uint64_t ticket = paxos_find_occupied_slots(core, 0, PAXOS_SLOTS - 1, occupied, w->now);

    shards_run(w, 3000);
    const enum paxos_outcome outcome = paxos_ticket_outcome(core, ticket);
    paxos_ticket_release(core, ticket);
    return outcome;
}

static void occupied_slot_query_counts_only_members_in_new_epoch(void **state)
{
    const struct paxos_stamp promise = {.kind = PAXOS_PROMISE, .epoch = 2};
    const uint32_t slot = key_slot(BYTES_OF("a"));
    struct shard_world *w = three_acceptors();
    uint8_t occupied[PAXOS_SLOTS / 8];
    (void)state;

    expect_reply_with_retries(w, 2, "SET a 1", "+OK\r\n");
    begin_change(w, 2);
    assert_int_equal(acceptor_log_callbacks.log_promise(w->replicas[1].shard, &promise),
                     PAXOS_LOG_OK);
    assert_int_equal(query_occupied_slots(w, occupied), PAXOS_LOST);
    assert_int_equal(acceptor_log_callbacks.log_promise(w->replicas[3].shard, &promise),
                     PAXOS_LOG_OK);
    assert_int_equal(query_occupied_slots(w, occupied), PAXOS_AGREED);
    for (uint32_t i = 0; i < PAXOS_SLOTS; i++)
        assert_int_equal(occupied[i / 8] >> i % 8 & 1, i == slot || i == promise.slot);
    shards_free(w);
}

static void write_with_key_of_another_slot_is_refused_entirely(void **state)
{
    struct shard_world *w = three_acceptors();
    struct shard *s = w->replicas[2].shard;
    const uint32_t slot = key_slot(BYTES_OF("{a}"));
    const struct effect in_slot = {.kind = EFFECT_PUT,
                                   .type = ITEM_STRING,
                                   .flags = EFFECT_CREATED,
                                   .key = BYTES_OF("{a}1")},
                        outside_slot = {.kind = EFFECT_DELETE, .key = BYTES_OF("{b}1")};
    struct paxos_stamp stamp = slot_state_stamp(slot, 1);
    struct buf meta = buf_new(&w->mem), payload = buf_new(&w->mem);
    (void)state;

    stamp.kind = PAXOS_WRITE;
    paxos_stamp_encode(&meta, &stamp);
    entry_encode_meta(&payload, buf_bytes(&meta));
    effect_encode(&payload, &in_slot);
    effect_encode(&payload, &outside_slot);
    assert_int_equal(acceptor_log_callbacks.log_write(s, &stamp, buf_bytes(&payload), NULL),
                     PAXOS_LOG_MALFORMED);
    expect_reply_with_retries(w, 2, "EXISTS {a}1", ":0\r\n");
    buf_free(&meta);
    buf_free(&payload);
    shards_free(w);
}

/* ---- the seal of a resharding ---- */

/* Asserts that the request is refused or gets no majority. */
static void expect_no_majority(struct shard_world *w, uint32_t id, const char *line)
{
    if (shards_submit(w, id, line) != SHARD_ACCEPTED) return;
    const struct shard_reply_condition ours = w->condition;
    shards_run(w, 500);
    assert_int_not_equal(shard_check_reply_condition(w->replicas[id].shard, &ours), CONDITION_MET);
    shard_release_reply_condition(w->replicas[id].shard, &ours);
}

static void fenced_majority_serves_only_its_proposer(void **state)
{
    struct shard_world *w = three_acceptors();
    struct paxos *proposer = w->replicas[1].shard->acceptor->core;
    const struct paxos_fence fence = {paxos_epoch(proposer), {1}};
    (void)state;

    expect_reply_with_retries(w, 3, "SET a old", "+OK\r\n");
    expect_reply_with_retries(w, 2, "SET b old", "+OK\r\n");
    paxos_set_fence(proposer, fence);
    paxos_set_fence(w->replicas[2].shard->acceptor->core, fence);
    expect_no_majority(w, 3, "GET a");
    expect_no_majority(w, 3, "SET a new");
    expect_no_majority(w, 2, "SET b new");
    expect_no_majority(w, 1, "GET a");
    paxos_confirm_fence(proposer, (struct server_id){2});
    expect_reply_with_retries(w, 1, "GET a", "$3\r\nold\r\n");
    shards_free(w);
}

static void truncated_seal_message_is_refused(void **state)
{
    static const uint8_t probe[29] = {SEAL_MESSAGE_TAG, EXCHANGE_PROBE};
    struct shard_world *w = three_acceptors();
    (void)state;

    for (size_t len = 1; len <= sizeof probe; len++)
        assert_int_equal(shard_receive_leaderless(w->replicas[1].shard, (struct server_id){2},
                                                  (struct bytes){probe, len}, NULL, true, w->now,
                                                  w->wall),
                         len == sizeof probe - 1);
    shards_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_acceptor_sees_writes_made_through_others),
        cmocka_unit_test(request_id_is_deduplicated_across_acceptors),
        cmocka_unit_test(script_lists_key_that_local_replica_missed),
        cmocka_unit_test(old_request_ids_are_removed_without_slot_owner),
        cmocka_unit_test(corrupt_slot_state_is_applied_fully_or_not_at_all),
        cmocka_unit_test(slot_state_that_omits_missing_value_is_refused),
        cmocka_unit_test(second_large_slot_fill_waits_for_next_iteration),
        cmocka_unit_test(occupied_slot_query_counts_only_members_in_new_epoch),
        cmocka_unit_test(write_with_key_of_another_slot_is_refused_entirely),
        cmocka_unit_test(fenced_majority_serves_only_its_proposer),
        cmocka_unit_test(truncated_seal_message_is_refused),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
