/* SPDX-License-Identifier: Apache-2.0 */
/* Tests catch-up sessions (shard/catch_up/session.h) with generated records, and
 * differential snapshots between shards. */
#include <stdio.h>

#include "shard/catch_up/duplex.h"
#include "shard/catch_up/session.h"
#include "shard/rtt.h"
#include "shard/shard_world.h"

/* ---- two sessions ---- */

/* A source of `n` random records. */
struct record_generator {
    uint32_t n, record_bytes;
    uint32_t changes_every, skips_every; /* 0 means never. */
    uint32_t next;
    uint8_t record[1 << 17];
};

static bool next_record(void *ctx, uint64_t *position, struct bytes *record)
{
    struct record_generator *r = ctx;

    if (r->skips_every != 0 && r->next % r->skips_every == 0) r->next++;
    if (r->next >= r->n) return false;
    struct prng p = prng_seed(r->next);
    *position = UINT64_MAX / 2 / r->n * r->next + prng_below(&p, UINT64_MAX / 2 / r->n);
    for (uint32_t i = 0; i < r->record_bytes; i += 8)
        store_u64le(r->record + i, prng_next(&p));
    if (r->changes_every != 0 && r->next % r->changes_every == 0) r->record[r->record_bytes / 2]++;
    *record = (struct bytes){r->record, r->record_bytes};
    r->next++;
    return true;
}

static uint32_t pauses_every, n_pauses;

/* Pauses now and then, as a source does that passes deleted records. Each source pauses at other
 * records. */
static bool next_record_or_pause(void *ctx, uint64_t *position, struct bytes *record)
{
    static uint32_t n_calls;

    if (pauses_every == 0 || ++n_calls % pauses_every != 0)
        return next_record(ctx, position, record);
    n_pauses++;
    *position = 0;
    record->len = 0;
    return true;
}

struct session_pair {
    struct shard_world *w;
    struct shard *shard;
    struct catch_up *sender, *receiver;
    struct record_generator sent, expected, old[2];
    uint32_t loses_every;   /* One in this many messages is lost, on average. */
    uint64_t message_bytes; /* Of all messages. */
};

static struct session_pair *pair_new(const struct record_generator *sent,
                                     const struct record_generator *old)
{
    struct session_pair *p = calloc(1, sizeof *p);

    p->w = shards_new(1, 1);
    p->shard = p->w->replicas[1].shard;
    p->shard->config.snapshot_range_bytes = 512;
    p->shard->config.snapshot_piece_bytes = 16 << 10;
    p->sent = p->expected = *sent;
    p->old[0] = p->old[1] = *old;
    p->sender = catch_up_new(p->shard, &(struct catch_up_config){
                                           .peer = {2},
                                           .is_sender = true,
                                           .is_initiator = true,
                                           .records = {next_record_or_pause, &p->sent},
                                       });
    p->receiver = catch_up_new(p->shard, &(struct catch_up_config){
                                             .peer = {2},
                                             .old = {{next_record_or_pause, &p->old[0]},
                                                     {next_record_or_pause, &p->old[1]}},
                                             .record_bytes_max = sizeof sent->record,
                                         });
    return p;
}

static void pair_free(struct session_pair *p)
{
    catch_up_free(p->sender);
    catch_up_free(p->receiver);
    shards_free(p->w);
    free(p);
}

/* Lets `from` work, and delivers its messages to `to`, unless `to` is NULL. */
static void step_session(struct session_pair *p, struct catch_up *from, struct catch_up *to)
{
    struct buf message = buf_new(&p->w->mem);
    uint64_t space = UINT64_MAX;

    n_pauses = 0;
    const uint64_t work = catch_up_scan(from, 1000);
    assert_in_range(n_pauses, 0, 1);
    assert_in_range(work - n_pauses * WALK_STEPS, 0, 1100);
    for (; catch_up_next_message(from, &space, &message); message.len = 0) {
        p->message_bytes += message.len;
        if (p->loses_every != 0 && prng_below(&p->w->prng, p->loses_every) == 0) continue;
        for (uint32_t i = 0; to != NULL && i < 2; i++)
            assert_true(catch_up_receive(to, buf_bytes(&message)));
    }
    buf_free(&message);
}

/* Runs the transfer, and checks each record that the receiver gets. */
static enum catch_up_state run_transfer_and_verify(struct session_pair *p)
{
    struct bytes got, expected;
    uint64_t position;

    while (catch_up_state(p->receiver) == CATCH_UP_RUNNING) {
        p->shard->now.ns += 10 * NS_PER_MS;
        step_session(p, p->receiver, p->sender);
        step_session(p, p->sender, p->receiver);
        while (catch_up_take_record(p->receiver, &got)) {
            assert_true(next_record(&p->expected, &position, &expected));
            assert_true(bytes_equal(got, expected));
        }
    }
    if (catch_up_state(p->receiver) == CATCH_UP_COMPLETE)
        assert_false(next_record(&p->expected, &position, &expected));
    return catch_up_state(p->receiver);
}

static void catch_up_traffic_is_proportional_to_difference(void **state)
{
    enum { N = 20000, SIZE = 240, ALL = N * SIZE };
    static const struct {
        uint32_t n, bytes, changes_every, skips_every, old_n, old_skips_every;
        uint64_t bytes_max;
    } cases[] = {
        {N, SIZE, 0, 0, N, 0, ALL / 100},       /* Equal. */
        {N, SIZE, 200, 0, N, 0, ALL / 30},      /* Changes. */
        {N, SIZE, 0, 200, N, 0, ALL / 30},      /* Deletes. */
        {N, SIZE, 0, 0, N, 200, ALL / 30},      /* Inserts. */
        {N, SIZE, 0, 0, 0, 0, ALL + ALL / 50},  /* An empty receiver. */
        {N, SIZE, 1, 0, N, 0, ALL + ALL / 40},  /* An unrelated receiver. */
        {0, SIZE, 0, 0, N, 0, ALL / 100},       /* An empty sender. */
        {N, SIZE, 0, 0, 3, 0, ALL + ALL / 50},  /* Much more data in each range. */
        {20, 1 << 17, 2, 0, 20, 0, 10 * 17000}, /* One byte of large records. */
    };
    (void)state;

    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct session_pair *p = pair_new(
            &(struct record_generator){.n = cases[i].n,
                                       .record_bytes = cases[i].bytes,
                                       .changes_every = cases[i].changes_every,
                                       .skips_every = cases[i].skips_every},
            &(struct record_generator){.n = cases[i].old_n,
                                       .record_bytes = cases[i].bytes,
                                       .skips_every = cases[i].old_skips_every});
        assert_int_equal(run_transfer_and_verify(p), CATCH_UP_COMPLETE);
        assert_in_range(p->message_bytes, 0, cases[i].bytes_max);
        pair_free(p);
    }
}

static void lost_messages_are_sent_again(void **state)
{
    (void)state;
    for (uint32_t every = 5; every < 12; every += 3) {
        struct session_pair *p = pair_new(
            &(struct record_generator){.n = 3000, .record_bytes = 240, .changes_every = 9},
            &(struct record_generator){.n = 3000, .record_bytes = 240});
        p->loses_every = every;
        assert_int_equal(run_transfer_and_verify(p), CATCH_UP_COMPLETE);
        pair_free(p);
    }
}

static void sources_may_pause_at_any_record(void **state)
{
    (void)state;
    for (pauses_every = 2; pauses_every < 100; pauses_every += 47) {
        struct session_pair *p = pair_new(
            &(struct record_generator){.n = 1000, .record_bytes = 240, .changes_every = 9},
            &(struct record_generator){.n = 1000, .record_bytes = 240, .skips_every = 50});
        assert_int_equal(run_transfer_and_verify(p), CATCH_UP_COMPLETE);
        pair_free(p);
    }
    pauses_every = 0;
}

static void old_data_that_changes_between_the_scans_fails_verification(void **state)
{
    const struct record_generator same = {.n = 3000, .record_bytes = 240};
    struct session_pair *p = pair_new(&same, &same);
    (void)state;

    p->old[1].changes_every = 2500;
    assert_int_equal(run_transfer_and_verify(p), CATCH_UP_INVALID);
    pair_free(p);
}

static void high_latency_sender_keeps_8_mb_in_flight(void **state)
{
    struct session_pair *p = pair_new(&(struct record_generator){.n = 200, .record_bytes = 1 << 17},
                                      &(struct record_generator){0});
    struct rtt_table rtts = rtt_table_new(&p->w->mem);
    (void)state;

    rtt_add_sample(&rtts, (struct server_id){2}, 0, 250 * NS_PER_MS);
    p->shard->config.raft.rtts = &rtts;
    catch_up_free(p->receiver);
    p->receiver = catch_up_new(p->shard, &(struct catch_up_config){.peer = {2}});
    step_session(p, p->receiver, p->sender);
    for (uint32_t i = 0; i < 100; i++)
        step_session(p, p->sender, NULL);
    assert_in_range(p->message_bytes, 8 << 20, 10 << 20);
    assert_false(catch_up_can_scan(p->sender));
    p->shard->config.raft.rtts = NULL;
    rtt_table_free(&rtts);
    pair_free(p);
}

static void catch_up_uses_small_steps_when_memory_is_full(void **state)
{
    const struct record_generator same = {.n = 4000, .record_bytes = 1024};
    struct session_pair *p = pair_new(&same, &(struct record_generator){0});
    struct bytes record;
    uint32_t n_decoded = 0;
    (void)state;

    p->shard->config.mem->limit = 1;
    step_session(p, p->receiver, p->sender);
    step_session(p, p->sender, p->receiver);
    assert_in_range(p->message_bytes, 64 << 10, 160 << 10);
    assert_int_equal(run_transfer_and_verify(p), CATCH_UP_COMPLETE);
    pair_free(p);

    /* A few edits yield all records of an equal receiver. */
    p = pair_new(&same, &same);
    p->shard->config.mem->limit = 1;
    for (uint32_t i = 0; i < 100; i++) {
        step_session(p, p->receiver, p->sender);
        step_session(p, p->sender, p->receiver);
    }
    while (catch_up_take_record(p->receiver, &record))
        n_decoded++;
    assert_in_range(n_decoded, 1, 400);
    pair_free(p);
}

static void slow_scan_does_not_time_out(void **state)
{
    const struct record_generator same = {.n = 3000, .record_bytes = 240};
    struct session_pair *p = pair_new(&same, &same);
    struct buf message = buf_new(&p->w->mem);
    uint64_t space = UINT64_MAX;
    (void)state;

    /* The receiver scans one range in 10 seconds, and the sender does no work at all. */
    for (uint32_t i = 0; i < 100; i++) {
        p->shard->now.ns += 10 * NS_PER_SEC;
        (void)catch_up_scan(p->receiver, 1);
        for (; catch_up_next_message(p->sender, &space, &message); message.len = 0)
            assert_true(catch_up_receive(p->receiver, buf_bytes(&message)));
        for (; catch_up_next_message(p->receiver, &space, &message); message.len = 0)
            assert_true(catch_up_receive(p->sender, buf_bytes(&message)));
        assert_int_equal(catch_up_state(p->sender), CATCH_UP_RUNNING);
    }
    p->shard->now.ns += 21 * NS_PER_SEC;
    assert_int_equal(catch_up_state(p->sender), CATCH_UP_TIMED_OUT);
    buf_free(&message);
    pair_free(p);
}

static bool accepts_summaries(struct bytes summaries)
{
    struct session_pair *p = pair_new(&(struct record_generator){0}, &(struct record_generator){0});
    struct duplex peer = duplex_new(&p->w->mem, false);
    struct buf message = buf_new(&p->w->mem);

    buf_put(&peer.out.buf, summaries.at, summaries.len);
    peer.out_ended = true;
    peer.send_limit = UINT64_MAX;
    duplex_encode_message(&peer, summaries.len, &message);
    const bool is_accepted = catch_up_receive(p->sender, buf_bytes(&message));
    assert_int_equal(catch_up_can_scan(p->sender), is_accepted);
    buf_free(&message);
    duplex_free(&peer);
    pair_free(p);
    return is_accepted;
}

static void malformed_summaries_are_refused(void **state)
{
    static uint8_t many[6 * (DUPLEX_DATA_MAX / 6 + 1)];
    (void)state;

    assert_true(accepts_summaries(BYTES_OF("\x08\x01hash\x08\x01hash")));
    assert_false(accepts_summaries(BYTES_OF("\x08\x01hash\x08\x01has")));  /* Truncated. */
    assert_false(accepts_summaries(BYTES_OF("\x08\x01hash\x88\x01hash"))); /* A bad flag. */
    assert_false(accepts_summaries(BYTES_OF("\x08\x01hash\x08\x00hash"))); /* Unordered. */
    assert_false(accepts_summaries(BYTES_OF("\x08\x01hash\x3f\x02hash"))); /* Overflow. */
    memset(many, 1, sizeof many);
    assert_true(accepts_summaries((struct bytes){many, sizeof many - 6}));
    assert_false(accepts_summaries((struct bytes){many, sizeof many}));
}

/* ---- snapshots between shards ---- */

enum { KEYS = 150, VALUE = 300 };

static void set_keys(struct shard_world *w, uint32_t leader, uint32_t n, uint32_t version)
{
    char line[VALUE + 50];

    for (uint32_t i = 0; i < n; i++) {
        snprintf(line, sizeof line, "SET key%u %0*u", i, VALUE, version);
        assert_int_equal(shards_submit(w, leader, line), SHARD_ACCEPTED);
        if (i % 10 == 9) shards_run(w, 20);
    }
    shards_run(w, 200);
}

/* Returns a shard whose isolated replica `*lagging` has missed changes to `n` keys. That replica
 * has written no checkpoint of its data. */
static struct shard_world *create_shard_with_lagging_replica(uint32_t n, uint32_t *leader,
                                                             uint32_t *lagging)
{
    struct shard_world *w = shards_new(3, 3);

    for (uint32_t id = 1; id <= 3; id++)
        w->replicas[id].shard->config.snapshot_range_bytes = 512;
    *leader = shards_await_leader(w);
    *lagging = shards_follower(w, *leader, 0);
    set_keys(w, *leader, KEYS, 1);
    shards_disconnect(w, *lagging);
    shards_run(w, 3000);
    set_keys(w, *leader, n, 2);
    for (uint32_t id = 1; id <= 3; id++)
        if (id != *lagging) shard_request_checkpoint(w->replicas[id].shard);
    shards_run(w, 50);
    return w;
}

static void reconnect_and_expect_snapshot(struct shard_world *w, uint32_t lagging)
{
    w->filter = NULL;
    shards_isolate(w, lagging, false);
    shards_run(w, 10000);
    assert_int_equal(w->replicas[lagging].counts.snapshots_installed, 1);
    shards_assert_equal(w);
}

static void snapshot_rate_limit_counts_only_bytes_sent(void **state)
{
    uint32_t leader, lagging;
    struct shard_world *w = create_shard_with_lagging_replica(2, &leader, &lagging);
    (void)state;

    w->rate.bytes_per_s = KEYS * VALUE / 20; /* A full snapshot would take 20 seconds. */
    reconnect_and_expect_snapshot(w, lagging);
    assert_in_range(w->replicas[leader].counts.snapshot_bytes_sent, 2 * VALUE, 10 * VALUE);
    assert_true(w->replicas[lagging].counts.snapshot_bytes_reused > (KEYS - 10) * VALUE);
    shards_free(w);
}

static void failed_verification_falls_back_to_full_snapshot(void **state)
{
    uint32_t leader, lagging;
    struct shard_world *w = create_shard_with_lagging_replica(2, &leader, &lagging);
    (void)state;

    w->replicas[leader].shard->config.mutant = "snapshot_range_same";
    reconnect_and_expect_snapshot(w, lagging);
    assert_int_equal(w->replicas[lagging].counts.snapshot_fallbacks, 1);
    assert_true(w->replicas[lagging].counts.snapshot_bytes_received > KEYS * VALUE);
    assert_false(w->replicas[lagging].shard->snapshot.wants_full);
    shards_free(w);
}

static uint32_t pass_first_n_snapshot_messages(struct shard_world *w, uint32_t from,
                                               struct raft_msg *m)
{
    (void)from;
    if (m->kind != RAFT_SNAPSHOT && m->kind != RAFT_SNAPSHOT_REPLY) return 1;
    if (w->filter_count == 0) return 0;
    w->filter_count--;
    return 1;
}

static void catch_up_completes_after_crash_at_any_message(void **state)
{
    (void)state;
    for (uint32_t i = 0; i < 2 * 9; i++) {
        uint32_t leader, lagging;
        struct shard_world *w = create_shard_with_lagging_replica(2, &leader, &lagging);
        const uint32_t victim = i % 2 == 0 ? leader : lagging;

        w->filter = pass_first_n_snapshot_messages;
        w->filter_count = i / 2;
        shards_isolate(w, lagging, false);
        shards_run(w, 500);
        shards_crash(w, victim);
        shards_start(w, victim, false);
        w->replicas[victim].shard->config.snapshot_range_bytes = 512;
        reconnect_and_expect_snapshot(w, lagging);
        assert_int_equal(w->replicas[lagging].counts.snapshot_fallbacks, 0);
        shards_free(w);
    }
}

static void interrupted_differential_snapshot_resumes(void **state)
{
    uint32_t leader, lagging;
    struct shard_world *w = create_shard_with_lagging_replica(KEYS, &leader, &lagging);
    char line[1 << 15];
    (void)state;

    for (uint32_t i = 0; i < 10; i++) {
        memset(line, 'v', sizeof line);
        line[snprintf(line, sizeof line, "SET big%u", i)] = ' ';
        line[sizeof line - 1] = 0;
        shards_expect(w, leader, line, "+OK\r\n");
    }
    shard_request_checkpoint(w->replicas[leader].shard);
    shards_run(w, 50);
    w->filter = pass_first_n_snapshot_messages;
    w->filter_count = 500; /* Two thirds of the pieces. */
    shards_isolate(w, lagging, false);
    shards_run(w, 25000);
    const uint64_t before = w->replicas[lagging].counts.snapshot_bytes_received;
    assert_true(before > 200000 && w->replicas[lagging].counts.snapshots_installed == 0);
    reconnect_and_expect_snapshot(w, lagging);
    assert_true(w->replicas[lagging].counts.snapshot_bytes_received - before < 250000);
    assert_int_equal(w->replicas[lagging].counts.snapshot_fallbacks, 0);
    shards_free(w);
}

static uint32_t drop_first_final_snapshot_reply(struct shard_world *w, uint32_t from,
                                                struct raft_msg *m)
{
    (void)from;
    return m->kind != RAFT_SNAPSHOT_REPLY || !(m->flags & RAFT_LAST_CHUNK) || w->filter_count++ > 0;
}

static void snapshot_sender_stops_even_if_final_reply_is_lost(void **state)
{
    uint32_t leader, lagging;
    struct shard_world *w = create_shard_with_lagging_replica(2, &leader, &lagging);
    (void)state;

    w->filter = drop_first_final_snapshot_reply;
    shards_isolate(w, lagging, false);
    shards_run(w, 2000);
    assert_int_equal(w->filter_count, 2);
    assert_int_equal(w->replicas[leader].shard->snapshot.senders[0].to.v, 0);
    shards_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(catch_up_traffic_is_proportional_to_difference),
        cmocka_unit_test(lost_messages_are_sent_again),
        cmocka_unit_test(sources_may_pause_at_any_record),
        cmocka_unit_test(old_data_that_changes_between_the_scans_fails_verification),
        cmocka_unit_test(high_latency_sender_keeps_8_mb_in_flight),
        cmocka_unit_test(catch_up_uses_small_steps_when_memory_is_full),
        cmocka_unit_test(slow_scan_does_not_time_out),
        cmocka_unit_test(malformed_summaries_are_refused),
        cmocka_unit_test(snapshot_rate_limit_counts_only_bytes_sent),
        cmocka_unit_test(failed_verification_falls_back_to_full_snapshot),
        cmocka_unit_test(catch_up_completes_after_crash_at_any_message),
        cmocka_unit_test(snapshot_sender_stops_even_if_final_reply_is_lost),
        cmocka_unit_test(interrupted_differential_snapshot_resumes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
