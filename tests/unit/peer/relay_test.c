/* SPDX-License-Identifier: Apache-2.0 */
/* Tests relays and their tunnels. Connection 1 is from server 2, and connection 3 from server 3. */
#include "peer/fixture.h"

enum { RELAY_OPEN = 1, RELAY_ACCEPT, RELAY_DATA, RELAY_ACK, RELAY_CLOSE, TUNNEL = 77 };

struct relay_message {
    uint8_t kind;
    uint32_t from, to;
    uint64_t offset;
    struct bytes data;
};

static struct frame make_header_from(const struct fixture *fx, enum frame_kind kind, uint32_t from)
{
    struct frame head = make_header(fx, kind);

    head.from.v = from;
    return head;
}

static void connect_server_3(struct fixture *fx)
{
    const struct frame hello = make_header_from(fx, FRAME_HELLO, 3);
    const struct frame ping = make_header_from(fx, FRAME_BATCH, 3);

    connect_with_hello(fx, 3, &hello, false);
    deliver_frame(fx, 3, &ping, BYTES_OF(""));
    run_for_ms(fx, 2);
}

static void deliver_relayed(struct fixture *fx, uint64_t conn, struct relay_message m)
{
    const struct frame head = make_header_from(fx, FRAME_BATCH, conn == 1 ? 2 : 3);
    struct buf body = buf_new(&fx->test_mem);
    const size_t at = message_begin(&body, (struct group_id){0}, MESSAGE_RELAY);

    buf_put_u8(&body, m.kind);
    buf_put_u32(&body, m.from);
    buf_put_u32(&body, m.to);
    buf_put_u64(&body, TUNNEL);
    buf_put_u64(&body, m.offset);
    buf_put(&body, m.data.at, m.data.len);
    message_end(&body, at);
    deliver_frame(fx, conn, &head, buf_bytes(&body));
    buf_free(&body);
    run_for_ms(fx, 2);
}

/* Returns how many RELAY messages of this kind the server has sent on the connection. */
static uint32_t count_relayed(const struct fixture *fx, uint64_t conn, uint8_t kind)
{
    struct frame f;
    struct message m;
    uint32_t n = 0;

    for (uint32_t i = 0; find_sent_frame(fx, conn, FRAME_BATCH, i, &f); i++)
        for (struct cursor in = cursor_of(f.body); message_decode(&in, &m) == MESSAGE_OK;)
            n += m.kind == MESSAGE_RELAY && m.body.at[0] == kind;
    return n;
}

/* Opens a tunnel from server 3 through server 2, with a HELLO that claims to be from
 * `sender`.  Returns the offset of the next DATA. */
static uint64_t open_tunnel(struct fixture *fx, uint32_t sender)
{
    const struct frame head = make_header_from(fx, FRAME_HELLO, sender);
    struct buf out = buf_new(&fx->test_mem);
    const size_t at = frame_begin(&out, &head);

    hello_encode(&out,
                 &(struct hello){.name = BYTES_OF("s3"), .feature_level = META_FEATURE_LEVEL_MAX});
    frame_end(&out, at);
    deliver_relayed(fx, 1, (struct relay_message){.kind = RELAY_OPEN, .from = 3, .to = 1});
    assert_int_equal(count_relayed(fx, 1, RELAY_ACCEPT), 1);
    deliver_relayed(fx, 1, (struct relay_message){RELAY_DATA, 3, 1, 0, buf_bytes(&out)});
    const uint64_t offset = out.len;
    buf_free(&out);
    return offset;
}

static void a_relay_forwards_a_message_or_replies_close(void **state)
{
    struct fixture *fx = fixture_new("");
    const struct relay_message open = {.kind = RELAY_OPEN, .from = 2, .to = 3};
    (void)state;

    connect_as_peer(fx, 1);
    deliver_relayed(fx, 1, open);
    assert_int_equal(count_relayed(fx, 1, RELAY_CLOSE), 1);
    connect_server_3(fx);
    deliver_relayed(fx, 1, open);
    assert_int_equal(count_relayed(fx, 3, RELAY_OPEN), 1);
    assert_int_equal(count_relayed(fx, 1, RELAY_CLOSE), 1);
    fixture_free(fx);
}

static void a_tunnel_replaces_direct_connections_and_ends_at_a_gap(void **state)
{
    struct fixture *fx = fixture_new("");
    (void)state;

    connect_as_peer(fx, 1);
    connect_server_3(fx);
    const uint64_t offset = open_tunnel(fx, 3);
    assert_true(fx->closed[3]);
    assert_true(count_relayed(fx, 1, RELAY_DATA) > 0);
    deliver_relayed(fx, 1, (struct relay_message){RELAY_DATA, 3, 1, offset, BYTES_OF("a")});
    assert_int_equal(count_relayed(fx, 1, RELAY_CLOSE), 0);
    deliver_relayed(fx, 1, (struct relay_message){RELAY_DATA, 3, 1, offset + 2, BYTES_OF("c")});
    assert_int_equal(count_relayed(fx, 1, RELAY_CLOSE), 1);
    assert_false(fx->closed[1]);
    fixture_free(fx);
}

/* RL3 in peer/relay.h: a server that has closed a tunnel reports that to the other end
 * before it sends anything else. */
static void a_closed_tunnel_is_reported_on_the_next_connection(void **state)
{
    struct fixture *fx = fixture_new("");
    (void)state;

    connect_as_peer(fx, 1);
    (void)open_tunnel(fx, 3);
    server_peer_closed(fx->server, (struct conn_id){1}, "the relay is gone");
    run_for_ms(fx, 200);
    connect_server_3(fx);
    assert_int_equal(count_relayed(fx, 3, RELAY_CLOSE), 1);
    fixture_free(fx);
}

static void a_tunnel_with_a_hello_from_another_server_is_closed(void **state)
{
    struct fixture *fx = fixture_new("");
    (void)state;

    connect_as_peer(fx, 1);
    (void)open_tunnel(fx, 2);
    assert_int_equal(count_relayed(fx, 1, RELAY_CLOSE), 1);
    assert_false(fx->closed[1]);
    fixture_free(fx);
}

static void malformed_relay_messages_are_refused(void **state)
{
    const struct relay_message wrong[] = {
        {.kind = 0, .from = 2, .to = 3},
        {.kind = RELAY_CLOSE + 1, .from = 2, .to = 3},
        {.kind = RELAY_DATA, .from = 2, .to = 3},
        {.kind = RELAY_OPEN, .from = 2, .to = 3, .data = BYTES_OF("x")},
        {.kind = RELAY_OPEN, .from = 2, .to = 2},
        /* Sent directly to its destination, without a relay. */
        {.kind = RELAY_OPEN, .from = 2, .to = 1},
        /* Would need two relays, servers 2 and 1. */
        {.kind = RELAY_OPEN, .from = 4, .to = 3},
    };
    (void)state;

    for (size_t i = 0; i < sizeof wrong / sizeof *wrong; i++) {
        struct fixture *fx = fixture_new("");
        connect_as_peer(fx, 1);
        deliver_relayed(fx, 1, wrong[i]);
        expect_refused(fx, 1, "malformed");
        fixture_free(fx);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_relay_forwards_a_message_or_replies_close),
        cmocka_unit_test(a_tunnel_replaces_direct_connections_and_ends_at_a_gap),
        cmocka_unit_test(a_closed_tunnel_is_reported_on_the_next_connection),
        cmocka_unit_test(a_tunnel_with_a_hello_from_another_server_is_closed),
        cmocka_unit_test(malformed_relay_messages_are_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
