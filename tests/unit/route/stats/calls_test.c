/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the per-command statistics and the slow log (route/calls.h). A "call" is
 * one execution of a command. */
#include "server/stub_server.h"

#include "unit.h"

enum { ITERATION_MS = 30 };

static struct instant read_test_clock(void *ctx)
{
    const struct stub_server *h = ctx;

    return (struct instant){h->s.now.ns + ITERATION_MS * NS_PER_MS};
}

static struct stub_server *new_slowlog_server(void)
{
    struct stub_server *h = stub_server_new();

    h->s.config.limits.slowlog_threshold_ns = 10 * NS_PER_MS;
    h->s.config.limits.slowlog_entries_max = 4;
    h->s.config.limits.latency_threshold_ns = 100 * NS_PER_MS;
    h->s.wall.ms = 1700000000000;
    stub_server_open_client(h, 1);
    return h;
}

/* Simulates a call of command `id`. If `pending` is NULL, the call gets its reply immediately.
 * Otherwise `*pending` receives a pending reply, which the test completes later. */
static void simulate_call(struct stub_server *h, enum command_id id, struct bytes argument,
                          struct pending_reply **pending)
{
    struct client *c = hmap_find(&h->s.client->by_conn, 1);
    const struct bytes args[] = {bytes_of_str(command_by_id(id)->name), argument, argument};

    calls_start_timer(&h->s, command_by_id(id), 2);
    if (pending != NULL) {
        *pending = pending_reply_reserve(&c->client_ctx);
    } else {
        struct reply r = immediate_reply_begin(&c->client_ctx);
        reply_ok(&r);
        immediate_reply_end(&h->s, &c->client_ctx);
    }
    c->client_ctx.last_command = command_by_id(id);
    calls_record_command(&h->s, &c->client_ctx, args, command_by_id(id)->arity == 2 ? 2 : 3);
}

static void complete_reply(struct stub_server *h, struct pending_reply *a, const char *reply)
{
    buf_put(&a->bytes, reply, strlen(reply));
    pending_reply_mark_ready(&h->s, a);
}

static const struct call_stats *stats_of(const struct stub_server *h, enum command_id id)
{
    return &h->s.route->calls.by_command[id];
}

static void expect_slowlog(struct stub_server *h, const char *expected)
{
    const struct bytes args[] = {BYTES_OF("SLOWLOG"), BYTES_OF("GET"), BYTES_OF("-1")};
    struct buf out = buf_new(&h->mem);
    struct reply r = {&out, 2};

    slowlog_get_command(&h->s, &(struct client_ctx){.is_restricted = false}, args, 3, &r);
    buf_put_u8(&out, 0);
    assert_string_equal((const char *)out.at, expected);
    buf_free(&out);
}

static void call_duration_ends_at_its_reply(void **state)
{
    (void)state;
    struct stub_server *h = new_slowlog_server();
    struct pending_reply *a;

    simulate_call(h, COMMAND_SET, BYTES_OF("k"), &a);
    h->s.now.ns += 25 * NS_PER_MS;
    complete_reply(h, a, "+OK\r\n");
    assert_int_equal(stats_of(h, COMMAND_SET)->calls, 1);
    assert_int_equal(stats_of(h, COMMAND_SET)->total_ns, 25 * NS_PER_MS);
    expect_slowlog(h, "*1\r\n*6\r\n:0\r\n:1700000000\r\n:25000\r\n*3\r\n$3\r\nset\r\n$1\r\nk\r\n"
                      "$1\r\nk\r\n$11\r\n127.0.0.1:5\r\n$0\r\n\r\n");
    stub_server_free(h);
}

static void immediate_call_lasts_as_long_as_its_iteration(void **state)
{
    (void)state;
    struct stub_server *h = new_slowlog_server();
    struct buf out = buf_new(&h->mem);

    h->s.config.clock = read_test_clock;
    h->s.config.host_ctx = h;
    simulate_call(h, COMMAND_GET, BYTES_OF("k"), NULL);
    simulate_call(h, COMMAND_GET, BYTES_OF("k"), NULL);
    assert_int_equal(stats_of(h, COMMAND_GET)->calls, 0);
    stub_server_end_iteration(h, &out, SIZE_MAX);
    assert_int_equal(stats_of(h, COMMAND_GET)->calls, 2);
    assert_int_equal(stats_of(h, COMMAND_GET)->total_ns, 2 * ITERATION_MS * NS_PER_MS);
    /* The GETs are not in the slow log, because other work made the iteration slow. */
    expect_slowlog(h, "*0\r\n");
    buf_free(&out);
    stub_server_free(h);
}

static void pipeline_that_waits_together_is_logged_once(void **state)
{
    (void)state;
    struct stub_server *h = new_slowlog_server();
    struct pending_reply *a[5];

    for (int i = 0; i < 5; i++)
        simulate_call(h, COMMAND_SET, BYTES_OF("k"), &a[i]);
    h->s.now.ns += 5 * NS_PER_MS;
    complete_reply(h, a[0], "+OK\r\n"); /* 5 ms is below the slow log threshold. */
    h->s.now.ns += 7 * NS_PER_MS;
    complete_reply(h, a[1], "+OK\r\n");
    complete_reply(h, a[2], "+OK\r\n");
    assert_int_equal(h->s.route->calls.slowlog_len, 1);
    h->s.now.ns += 12 * NS_PER_MS;
    complete_reply(h, a[3], "+OK\r\n");
    assert_int_equal(h->s.route->calls.slowlog_len, 2);
    complete_reply(h, a[4], "-ERR no\r\n");
    assert_int_equal(h->s.route->calls.slowlog_len, 2);
    assert_int_equal(stats_of(h, COMMAND_SET)->calls, 5);
    assert_int_equal(stats_of(h, COMMAND_SET)->failed, 1);
    assert_int_equal(h->s.route->calls.n_errors, 1);
    stub_server_free(h);
}

static void slowlog_keeps_latest_calls_and_omits_auth(void **state)
{
    (void)state;
    struct stub_server *h = new_slowlog_server();
    struct pending_reply *a;

    for (uint32_t i = 0; i < 9; i++) {
        simulate_call(h, i % 2 == 0 ? COMMAND_SET : COMMAND_AUTH, BYTES_OF("secret"), &a);
        h->s.now.ns += NS_PER_SEC;
        complete_reply(h, a, "+OK\r\n");
    }
    assert_int_equal(h->s.route->calls.slowlog_len, 4);
    /* Only the five SETs were logged, not AUTH. */
    assert_int_equal(h->s.route->calls.slowlog_next_id, 5);
    assert_int_equal(stats_of(h, COMMAND_AUTH)->calls, 4);
    /* The wall clock has not moved, so all samples fall in the same second. */
    assert_int_equal(h->s.latencies[LATENCY_COMMAND].n, 1);
    assert_int_equal(h->s.latencies[LATENCY_COMMAND].worst_ms, 1000);
    stub_server_free(h);
}

static void calls_of_disconnected_client_are_counted(void **state)
{
    (void)state;
    struct stub_server *h = new_slowlog_server();
    struct pending_reply *a;

    simulate_call(h, COMMAND_SET, BYTES_OF("k"), &a);
    server_on_client_closed(&h->s, (struct conn_id){1});
    h->s.now.ns += 20 * NS_PER_MS;
    complete_reply(h, a, "+OK\r\n");
    assert_int_equal(stats_of(h, COMMAND_SET)->calls, 1);
    assert_int_equal(h->s.route->calls.slowlog_len, 1);
    stub_server_free(h);
}

/* Each duration must be counted in exactly one histogram bucket: the first whose upper
 * limit is greater than the duration. */
static void latency_buckets_have_no_gaps(void **state)
{
    (void)state;
    struct stub_server *h = new_slowlog_server();
    struct pending_reply *a;
    uint32_t last = 0;

    for (uint64_t us = 1; us < UINT64_C(3600000000); us += us / 7 + 1) {
        const uint64_t before = h->s.route->calls.by_command[COMMAND_SET].calls;
        simulate_call(h, COMMAND_SET, BYTES_OF("k"), &a);
        h->s.now.ns += us * 1000;
        complete_reply(h, a, "+OK\r\n");
        uint64_t seen = 0;
        uint32_t at = last;
        for (uint32_t i = 0; i <= last; i++)
            seen += stats_of(h, COMMAND_SET)->buckets[i];
        while (seen <= before && at + 1 < CALL_BUCKETS)
            seen += stats_of(h, COMMAND_SET)->buckets[++at];
        assert_int_equal(seen, before + 1);
        assert_true(us < calls_bucket_end_us(at));
        assert_true(at == 0 || us >= calls_bucket_end_us(at - 1));
        last = at;
    }
    stub_server_free(h);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(call_duration_ends_at_its_reply),
        cmocka_unit_test(immediate_call_lasts_as_long_as_its_iteration),
        cmocka_unit_test(pipeline_that_waits_together_is_logged_once),
        cmocka_unit_test(slowlog_keeps_latest_calls_and_omits_auth),
        cmocka_unit_test(calls_of_disconnected_client_are_counted),
        cmocka_unit_test(latency_buckets_have_no_gaps),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
