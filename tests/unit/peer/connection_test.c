/* SPDX-License-Identifier: Apache-2.0 */
/* Tests when a connection between servers stays open: concurrent dials, busy notices, keepalives
 * and clock messages. */
#include "peer/fixture.h"

#include "peer/clock.h"
#include "peer/peer_state.h"

/* Completes the pending attempt to connect, and starts another attempt during its handshake, as a
 * change of the peer's address does. */
static void dial_during_handshake(struct fixture *fx)
{
    struct peer *p = peer_find(fx->server, peer_conn_find(fx->server, fx->dialed)->id);

    run_for_ms(fx, 4000);
    server_peer_open(fx->server, fx->dialed, BYTES_OF("127.0.0.1:8002"), true);
    run_for_ms(fx, 1500);
    peer_schedule_dial(fx->server, p, fx->server->now.ns);
    run_for_ms(fx, 100);
}

/* A third connection would replace the second, and lose the requests on the second. */
static void late_failure_of_old_dial_causes_no_third_dial(void **state)
{
    struct term term;
    struct fixture *fx = fixture_new_with_pending_dial(&term);
    const struct conn_id first = fx->dialed;
    (void)state;

    dial_during_handshake(fx);
    const struct conn_id second = fx->dialed;
    assert_int_not_equal(second.v, first.v);
    server_peer_closed(fx->server, first, "connection reset");
    run_for_ms(fx, 1500);
    assert_int_equal(fx->dialed.v, second.v);

    server_peer_closed(fx->server, second, "connection refused");
    run_for_ms(fx, 1500);
    assert_int_not_equal(fx->dialed.v, second.v);
    fixture_free(fx);
}

/* The other server would close the first connection, with its requests, when the second
 * connection's HELLO arrives. */
static void only_one_of_two_concurrent_dials_stays_open(void **state)
{
    (void)state;
    for (int second_is_open = 0; second_is_open < 2; second_is_open++) {
        struct term term;
        struct fixture *fx = fixture_new_with_pending_dial(&term);
        const struct frame head = make_header(fx, FRAME_HELLO);
        const struct conn_id first = fx->dialed;

        dial_during_handshake(fx);
        const struct conn_id second = fx->dialed;
        assert_int_not_equal(second.v, first.v);
        if (second_is_open) server_peer_open(fx->server, second, BYTES_OF("127.0.0.1:8002"), true);
        deliver_hello(fx, first.v, &head, false, META_FEATURE_LEVEL_MAX);
        run_iteration(fx);
        assert_int_equal(fx->closed[first.v], second_is_open);
        assert_int_equal(fx->closed[second.v], !second_is_open);
        fixture_free(fx);
    }
}

/* Otherwise one lost SYN would disconnect the servers for seconds. */
static void dial_without_reply_is_repeated_soon_after_a_break(void **state)
{
    struct term term;
    struct fixture *fx = fixture_new_with_pending_dial(&term);
    (void)state;

    server_peer_closed(fx->server, fx->dialed, "connection reset");
    run_for_ms(fx, 100);
    const struct conn_id first = fx->dialed;
    run_for_ms(fx, 300);
    const struct conn_id second = fx->dialed;
    assert_int_not_equal(second.v, first.v);
    assert_false(fx->closed[first.v]);

    server_peer_open(fx->server, second, BYTES_OF("127.0.0.1:8002"), true);
    run_for_ms(fx, 2000);
    assert_true(fx->closed[first.v]);
    assert_false(fx->closed[second.v]);
    assert_int_equal(fx->dialed.v, second.v);
    fixture_free(fx);
}

/* A server that connects again treats the messages on its old connection as lost. The old
 * connection must be closed, so that those messages cannot arrive late. */
static void reconnecting_peer_closes_its_old_connection(void **state)
{
    struct term term;
    struct fixture *fx = fixture_new_with_pending_dial(&term);
    const struct frame head = make_header(fx, FRAME_HELLO);
    struct forward f;
    (void)state;

    deliver_append(fx, 3, &head, 99, term);
    client_sends(fx, 21, "APPEND n a\r\n");
    run_iteration(fx);
    expect_forward(fx, 3, 0, "a", &f);
    connect_as_peer(fx, 5);
    assert_true(fx->closed[3]);
    assert_true(output_starts_with(fx, 21, "-UNCERTAIN "));
    fixture_free(fx);
}

/* A server prepares a busy notice only if the cluster's feature level supports busy notices. */
static void busy_notices_need_their_feature_level(void **state)
{
    (void)state;
    for (uint32_t level = META_FEATURE_BUSY - 1; level <= META_FEATURE_BUSY; level++) {
        struct fixture *fx = fixture_new_at_level("", level);
        const struct frame head = make_header(fx, FRAME_HELLO);
        connect_with_hello_at_level(fx, 1, &head, false, META_FEATURE_BUSY);
        run_for_ms(fx, 1);
        assert_false(fx->closed[1]);
        assert_int_equal(fx->has_busy_notice[1], level == META_FEATURE_BUSY);
        fixture_free(fx);
    }
}

static void busy_notices_keep_a_connection_until_the_limit(void **state)
{
    struct fixture *fx = fixture_new("");
    const struct frame head = make_header(fx, FRAME_BUSY);
    const uint64_t limit_s = server_limits_default().busy_timeout_ns / NS_PER_SEC;
    const uint8_t id[4] = {2};
    uint64_t seconds = 0;
    (void)state;

    connect_as_peer(fx, 1);
    for (; !fx->closed[1] && seconds < 2 * limit_s; seconds++) {
        deliver_frame(fx, 1, &head, (struct bytes){id, sizeof id});
        fx->now.ns += NS_PER_SEC;
        run_for_ms(fx, 1);
    }
    assert_in_range(seconds, limit_s, limit_s + 10);
    connect_as_peer(fx, 3);
    deliver_frame(fx, 3, &head, (struct bytes){id, sizeof id - 1});
    expect_refused(fx, 3, "malformed busy notice");
    fixture_free(fx);
}

static void keepalives_start_and_stop_on_request(void **state)
{
    struct fixture *fx = fixture_new("");
    const struct frame head = make_header(fx, FRAME_KEEPALIVE);
    (void)state;

    connect_as_peer(fx, 1);
    deliver_frame(fx, 1, &head, BYTES_OF("\1"));
    run_for_ms(fx, 1);
    assert_int_equal(fx->keepalive_bytes[1], FRAME_HEADER_BYTES);
    deliver_frame(fx, 1, &head, BYTES_OF("\0"));
    run_for_ms(fx, 1);
    assert_int_equal(fx->keepalive_bytes[1], 0);
    deliver_frame(fx, 1, &head, BYTES_OF("\2"));
    expect_refused(fx, 1, "malformed keepalive");
    fixture_free(fx);
}

/* Keepalives come from another thread, so they do not show that the event loop works. */
static void keepalives_do_not_keep_a_connection_open(void **state)
{
    struct fixture *fx = fixture_new("");
    const struct frame head = make_header(fx, FRAME_KEEPALIVE);
    uint64_t seconds = 0;
    (void)state;

    connect_as_peer(fx, 1);
    for (; !fx->closed[1] && seconds < 20; seconds++) {
        deliver_frame(fx, 1, &head, BYTES_OF(""));
        fx->now.ns += NS_PER_SEC;
        run_for_ms(fx, 1);
    }
    assert_in_range(seconds, 5, 6);
    fixture_free(fx);
}

static void malformed_clock_messages_are_refused(void **state)
{
    static const struct {
        uint8_t bits;
        uint64_t ms;
        size_t len;
        bool is_accepted;
    } cases[] = {
        {3, CLOCK_MS_END - 1, 25, true},
        {1, 0, 25, true},
        {4, 1000, 25, false},
        {1, CLOCK_MS_END, 25, false},
        {1, UINT64_MAX, 25, false},
        {1, 1000, 24, false},
        {1, 1000, 26, false},
        {1, 1000, 0, false},
    };
    (void)state;

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct fixture *fx = fixture_new("");
        const struct frame head = make_header(fx, FRAME_BATCH);
        struct buf body = buf_new(&fx->test_mem);
        uint8_t message[26] = {cases[i].bits};
        for (uint32_t k = 0; k < 3; k++)
            store_u64le(message + 1 + 8 * k, cases[i].ms);
        connect_as_peer(fx, 1);
        const size_t at = message_begin(&body, (struct group_id){0}, MESSAGE_CLOCK);
        buf_put(&body, message, cases[i].len);
        message_end(&body, at);
        deliver_frame(fx, 1, &head, buf_bytes(&body));
        if (cases[i].is_accepted)
            run_for_ms(fx, 2000);
        else
            expect_refused(fx, 1, "malformed");
        assert_int_equal(fx->closed[1], !cases[i].is_accepted);
        buf_free(&body);
        fixture_free(fx);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(late_failure_of_old_dial_causes_no_third_dial),
        cmocka_unit_test(only_one_of_two_concurrent_dials_stays_open),
        cmocka_unit_test(dial_without_reply_is_repeated_soon_after_a_break),
        cmocka_unit_test(reconnecting_peer_closes_its_old_connection),
        cmocka_unit_test(busy_notices_need_their_feature_level),
        cmocka_unit_test(busy_notices_keep_a_connection_until_the_limit),
        cmocka_unit_test(keepalives_start_and_stop_on_request),
        cmocka_unit_test(keepalives_do_not_keep_a_connection_open),
        cmocka_unit_test(malformed_clock_messages_are_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
