/* SPDX-License-Identifier: Apache-2.0 */
/* Tests catch-up sessions (shard/catch_up/session.h) with generated records, and
 * differential snapshots between shards. */
#include <stdio.h>

#include "shard/catch_up/channel.h"
#include "shard/catch_up/session.h"
#include "shard/rtt.h"
#include "shard/shard_world.h"

/* ---- two sessions ---- */

/* A source of `n` random records. */
struct records {
    uint32_t n, bytes;
    uint32_t changes_every, lacks_every; /* 0 means never. */
    uint32_t next;
    uint8_t record[1 << 17];
};

static bool next_record(void *ctx, uint64_t *place, struct bytes *record)
{
    struct records *r = ctx;

    if (r->lacks_every != 0 && r->next % r->lacks_every == 0) r->next++;
    if (r->next >= r->n) return false;
    struct prng p = prng_seed(r->next);
    *place = UINT64_MAX / 2 / r->n * r->next + prng_below(&p, UINT64_MAX / 2 / r->n);
    for (uint32_t i = 0; i < r->bytes; i += 8)
        store_u64le(r->record + i, prng_next(&p));
    if (r->changes_every != 0 && r->next % r->changes_every == 0) r->record[r->bytes / 2]++;
    *record = (struct bytes){r->record, r->bytes};
    r->next++;
    return true;
}

struct pair {
    struct shards *w;
    struct shard *shard;
    struct catch_up *sender, *receiver;
    struct records sent, expected, old[2];
    uint32_t loses_every; /* One in this many messages is lost, on average. */
    uint64_t bytes;       /* Of all messages. */
};

static struct pair *pair_new(const struct records *sent, const struct records *old)
{
    struct pair *p = calloc(1, sizeof *p);

    p->w = shards_new(1, 1);
    p->shard = p->w->at[1].shard;
    p->shard->config.snapshot_range_bytes = 512;
    p->shard->config.snapshot_piece_bytes = 16 << 10;
    p->sent = p->expected = *sent;
    p->old[0] = p->old[1] = *old;
    p->sender = catch_up_new(p->shard, &(struct catch_up_config){
                                           .peer = {2},
                                           .is_sender = true,
                                           .is_initiator = true,
                                           .records = {next_record, &p->sent},
                                       });
    p->receiver = catch_up_new(p->shard,
                               &(struct catch_up_config){
                                   .peer = {2},
                                   .old = {{next_record, &p->old[0]}, {next_record, &p->old[1]}},
                                   .record_bytes_max = sizeof sent->record,
                               });
    return p;
}

static void pair_free(struct pair *p)
{
    catch_up_free(p->sender);
    catch_up_free(p->receiver);
    shards_free(p->w);
    free(p);
}

/* Lets `from` work, and delivers its messages to `to`, unless `to` is NULL. */
static void step(struct pair *p, struct catch_up *from, struct catch_up *to)
{
    struct buf message = buf_new(&p->w->mem);
    uint64_t space = UINT64_MAX;

    assert_in_range(catch_up_scan(from, 1000), 0, 1100);
    for (; catch_up_next_message(from, &space, &message); message.len = 0) {
        p->bytes += message.len;
        if (p->loses_every != 0 && prng_below(&p->w->starts, p->loses_every) == 0) continue;
        for (uint32_t i = 0; to != NULL && i < 2; i++)
            assert_true(catch_up_receive(to, buf_bytes(&message)));
    }
    buf_free(&message);
}

/* Runs the transfer, and checks each record that the receiver gets. */
static enum catch_up_state run(struct pair *p)
{
    struct bytes got, expected;
    uint64_t place;

    while (catch_up_state(p->receiver) == CATCH_UP_RUNNING) {
        p->shard->now.ns += 10 * NS_PER_MS;
        step(p, p->receiver, p->sender);
        step(p, p->sender, p->receiver);
        while (catch_up_take_record(p->receiver, &got)) {
            assert_true(next_record(&p->expected, &place, &expected));
            assert_true(bytes_equal(got, expected));
        }
    }
    if (catch_up_state(p->receiver) == CATCH_UP_COMPLETE)
        assert_false(next_record(&p->expected, &place, &expected));
    return catch_up_state(p->receiver);
}

static void the_traffic_follows_the_difference(void **state)
{
    enum { N = 20000, SIZE = 240, ALL = N * SIZE };
    static const struct {
        uint32_t n, bytes, changes_every, lacks_every, old_n, old_lacks_every;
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
        struct pair *p = pair_new(&(struct records){.n = cases[i].n,
                                                    .bytes = cases[i].bytes,
                                                    .changes_every = cases[i].changes_every,
                                                    .lacks_every = cases[i].lacks_every},
                                  &(struct records){.n = cases[i].old_n,
                                                    .bytes = cases[i].bytes,
                                                    .lacks_every = cases[i].old_lacks_every});
        assert_int_equal(run(p), CATCH_UP_COMPLETE);
        assert_in_range(p->bytes, 0, cases[i].bytes_max);
        pair_free(p);
    }
}

static void lost_messages_are_sent_again(void **state)
{
    (void)state;
    for (uint32_t every = 5; every < 12; every += 3) {
        struct pair *p = pair_new(&(struct records){.n = 3000, .bytes = 240, .changes_every = 9},
                                  &(struct records){.n = 3000, .bytes = 240});
        p->loses_every = every;
        assert_int_equal(run(p), CATCH_UP_COMPLETE);
        pair_free(p);
    }
}

static void old_data_that_changes_between_the_scans_fails_verification(void **state)
{
    const struct records same = {.n = 3000, .bytes = 240};
    struct pair *p = pair_new(&same, &same);
    (void)state;

    p->old[1].changes_every = 2500;
    assert_int_equal(run(p), CATCH_UP_INVALID);
    pair_free(p);
}

static void a_distant_sender_keeps_8_mb_in_flight(void **state)
{
    struct pair *p = pair_new(&(struct records){.n = 200, .bytes = 1 << 17}, &(struct records){0});
    struct rtt_table rtts = rtt_table_new(&p->w->mem);
    (void)state;

    rtt_add_sample(&rtts, (struct server_id){2}, 0, 250 * NS_PER_MS);
    p->shard->config.raft.rtts = &rtts;
    catch_up_free(p->receiver);
    p->receiver = catch_up_new(p->shard, &(struct catch_up_config){.peer = {2}});
    step(p, p->receiver, p->sender);
    for (uint32_t i = 0; i < 100; i++)
        step(p, p->sender, NULL);
    assert_in_range(p->bytes, 8 << 20, 10 << 20);
    assert_false(catch_up_can_scan(p->sender));
    p->shard->config.raft.rtts = NULL;
    rtt_table_free(&rtts);
    pair_free(p);
}

static void a_server_without_free_memory_works_in_small_steps(void **state)
{
    const struct records same = {.n = 4000, .bytes = 1024};
    struct pair *p = pair_new(&same, &(struct records){0});
    struct bytes record;
    uint32_t n_decoded = 0;
    (void)state;

    p->shard->config.mem->limit = 1;
    step(p, p->receiver, p->sender);
    step(p, p->sender, p->receiver);
    assert_in_range(p->bytes, 64 << 10, 160 << 10);
    assert_int_equal(run(p), CATCH_UP_COMPLETE);
    pair_free(p);

    /* A few edits yield all records of an equal receiver. */
    p = pair_new(&same, &same);
    p->shard->config.mem->limit = 1;
    for (uint32_t i = 0; i < 100; i++) {
        step(p, p->receiver, p->sender);
        step(p, p->sender, p->receiver);
    }
    while (catch_up_take_record(p->receiver, &record))
        n_decoded++;
    assert_in_range(n_decoded, 1, 400);
    pair_free(p);
}

static void a_long_scan_is_no_timeout(void **state)
{
    const struct records same = {.n = 3000, .bytes = 240};
    struct pair *p = pair_new(&same, &same);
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
    struct pair *p = pair_new(&(struct records){0}, &(struct records){0});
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

static void set_keys(struct shards *w, uint32_t leader, uint32_t n, uint32_t version)
{
    char line[VALUE + 50];

    for (uint32_t i = 0; i < n; i++) {
        snprintf(line, sizeof line, "SET key%u %0*u", i, VALUE, version);
        assert_int_equal(shards_ask(w, leader, line), SHARD_ACCEPTED);
        if (i % 10 == 9) shards_run(w, 20);
    }
    shards_run(w, 200);
}

/* Returns a shard whose isolated replica *away has missed changes to `n` keys. That
 * replica has written no checkpoint of its data. */
static struct shards *fall_behind(uint32_t n, uint32_t *leader, uint32_t *away)
{
    struct shards *w = shards_new(3, 3);

    for (uint32_t id = 1; id <= 3; id++)
        w->at[id].shard->config.snapshot_range_bytes = 512;
    *leader = shards_lead(w);
    *away = shards_follower(w, *leader, 0);
    set_keys(w, *leader, KEYS, 1);
    shards_isolate(w, *away, true);
    shards_run(w, 3000);
    set_keys(w, *leader, n, 2);
    for (uint32_t id = 1; id <= 3; id++)
        if (id != *away) shard_request_checkpoint(w->at[id].shard);
    shards_run(w, 50);
    return w;
}

static void finish(struct shards *w, uint32_t away)
{
    w->passes = NULL;
    shards_isolate(w, away, false);
    shards_run(w, 10000);
    assert_int_equal(w->at[away].counts.snapshots_installed, 1);
    shards_assert_equal(w);
}

static void the_rate_limit_counts_only_the_bytes_that_are_sent(void **state)
{
    uint32_t leader, away;
    struct shards *w = fall_behind(2, &leader, &away);
    (void)state;

    w->rate.bytes_per_s = KEYS * VALUE / 20; /* A full snapshot would take 20 seconds. */
    finish(w, away);
    assert_in_range(w->at[leader].counts.snapshot_bytes_sent, 2 * VALUE, 10 * VALUE);
    assert_true(w->at[away].counts.snapshot_bytes_reused > (KEYS - 10) * VALUE);
    shards_free(w);
}

static void a_failed_verification_causes_a_full_snapshot(void **state)
{
    uint32_t leader, away;
    struct shards *w = fall_behind(2, &leader, &away);
    (void)state;

    w->at[leader].shard->config.bug_range_same = true;
    finish(w, away);
    assert_int_equal(w->at[away].counts.snapshot_fallbacks, 1);
    assert_true(w->at[away].counts.snapshot_bytes_received > KEYS * VALUE);
    assert_false(w->at[away].shard->wants_full_snapshot);
    shards_free(w);
}

static uint32_t pass_some(struct shards *w, uint32_t from, struct raft_msg *m)
{
    (void)from;
    if (m->kind != RAFT_SNAPSHOT && m->kind != RAFT_SNAPSHOT_REPLY) return 1;
    if (w->passed == 0) return 0;
    w->passed--;
    return 1;
}

static void a_crash_after_any_message_loses_nothing(void **state)
{
    (void)state;
    for (uint32_t i = 0; i < 2 * 9; i++) {
        uint32_t leader, away;
        struct shards *w = fall_behind(2, &leader, &away);
        const uint32_t victim = i % 2 == 0 ? leader : away;

        w->passes = pass_some;
        w->passed = i / 2;
        shards_isolate(w, away, false);
        shards_run(w, 500);
        shards_crash(w, victim);
        shards_start(w, victim, false);
        w->at[victim].shard->config.snapshot_range_bytes = 512;
        finish(w, away);
        assert_int_equal(w->at[away].counts.snapshot_fallbacks, 0);
        shards_free(w);
    }
}

static void an_interrupted_snapshot_resumes(void **state)
{
    uint32_t leader, away;
    struct shards *w = fall_behind(KEYS, &leader, &away);
    char line[1 << 15];
    (void)state;

    for (uint32_t i = 0; i < 10; i++) {
        memset(line, 'v', sizeof line);
        line[snprintf(line, sizeof line, "SET big%u", i)] = ' ';
        line[sizeof line - 1] = 0;
        shards_expect(w, leader, line, "+OK\r\n");
    }
    shard_request_checkpoint(w->at[leader].shard);
    shards_run(w, 50);
    w->passes = pass_some;
    w->passed = 500; /* Two thirds of the pieces. */
    shards_isolate(w, away, false);
    shards_run(w, 25000);
    const uint64_t before = w->at[away].counts.snapshot_bytes_received;
    assert_true(before > 200000 && w->at[away].counts.snapshots_installed == 0);
    finish(w, away);
    assert_true(w->at[away].counts.snapshot_bytes_received - before < 250000);
    assert_int_equal(w->at[away].counts.snapshot_fallbacks, 0);
    shards_free(w);
}

static uint32_t lose_first_done(struct shards *w, uint32_t from, struct raft_msg *m)
{
    (void)from;
    return m->kind != RAFT_SNAPSHOT_REPLY || !(m->flags & RAFT_LAST_CHUNK) || w->passed++ > 0;
}

static void the_sender_learns_that_its_snapshot_is_not_needed(void **state)
{
    uint32_t leader, away;
    struct shards *w = fall_behind(2, &leader, &away);
    (void)state;

    w->passes = lose_first_done;
    shards_isolate(w, away, false);
    shards_run(w, 2000);
    assert_int_equal(w->passed, 2);
    assert_int_equal(w->at[leader].shard->senders[0].to.v, 0);
    shards_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_traffic_follows_the_difference),
        cmocka_unit_test(lost_messages_are_sent_again),
        cmocka_unit_test(old_data_that_changes_between_the_scans_fails_verification),
        cmocka_unit_test(a_distant_sender_keeps_8_mb_in_flight),
        cmocka_unit_test(a_server_without_free_memory_works_in_small_steps),
        cmocka_unit_test(a_long_scan_is_no_timeout),
        cmocka_unit_test(malformed_summaries_are_refused),
        cmocka_unit_test(the_rate_limit_counts_only_the_bytes_that_are_sent),
        cmocka_unit_test(a_failed_verification_causes_a_full_snapshot),
        cmocka_unit_test(a_crash_after_any_message_loses_nothing),
        cmocka_unit_test(the_sender_learns_that_its_snapshot_is_not_needed),
        cmocka_unit_test(an_interrupted_snapshot_resumes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
