/* SPDX-License-Identifier: Apache-2.0 */
/* Tests client connections (client/client.c): reading commands, sending replies,
 * backpressure and the limit on the number of clients. The rest of the server is replaced
 * by the stubs in stub_server.h. */
#include "server/stub_server.h"
#include "unit.h"

static void put_command(struct buf *out, const char *name)
{
    buf_putf(out, "*1\r\n$%zu\r\n%s\r\n", strlen(name), name);
}

static void expect_output(struct buf *out, const char *text)
{
    buf_put_u8(out, 0);
    assert_string_equal((const char *)out->at, text);
    out->len = 0;
}

static void commands_parse_from_input_split_anywhere(void **state)
{
    (void)state;
    for (size_t piece = 1; piece < 40; piece++) {
        struct stub_server *h = stub_server_new();
        struct buf in = buf_new(&h->mem), out = buf_new(&h->mem);
        stub_server_open_client(h, 1);
        put_command(&in, "one");
        put_command(&in, "two");
        buf_put(&in, "three\r\n", 7);
        for (size_t at = 0; at < in.len; at += piece) {
            const size_t left = in.len - at;
            stub_server_input(h, 1, (struct bytes){in.at + at, left < piece ? left : piece});
        }
        stub_server_end_iteration(h, &out, SIZE_MAX);
        expect_output(&out, "$3\r\none\r\n$3\r\ntwo\r\n$5\r\nthree\r\n");
        buf_free(&in);
        buf_free(&out);
        stub_server_free(h);
    }
}

static void commands_per_client_and_iteration_are_limited(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct buf in = buf_new(&h->mem), out = buf_new(&h->mem);

    stub_server_open_client(h, 1);
    for (int i = 0; i < 5000; i++)
        put_command(&in, "a");
    stub_server_input(h, 1, (struct bytes){in.at, in.len});
    assert_true(h->n_commands <= 2000);
    uint32_t n_iterations = 0;
    while (h->n_commands < 5000 && n_iterations++ < 100)
        stub_server_end_iteration(h, &out, SIZE_MAX);
    assert_int_equal(h->n_commands, 5000);
    stub_server_end_iteration(h, &out, SIZE_MAX);
    assert_int_equal(out.len, 5000 * 7);
    buf_free(&in);
    buf_free(&out);
    stub_server_free(h);
}

static void partial_sends_continue_until_complete(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct buf out = buf_new(&h->mem);

    stub_server_open_client(h, 1);
    stub_server_input(h, 1, BYTES_OF("one\r\ntwo\r\n"));
    for (int i = 0; i < 18; i++) {
        stub_server_end_iteration(h, &out, 1);
        assert_int_equal(stub_server_count_actions(h, SERVER_SEND), 1);
    }
    stub_server_end_iteration(h, &out, 1);
    assert_int_equal(stub_server_count_actions(h, SERVER_SEND), 0);
    expect_output(&out, "$3\r\none\r\n$3\r\ntwo\r\n");
    buf_free(&out);
    stub_server_free(h);
}

static void client_that_does_not_read_is_paused(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct buf in = buf_new(&h->mem), out = buf_new(&h->mem);
    struct client *c = stub_server_open_client(h, 1);

    for (int i = 0; i < 1000; i++)
        put_command(&in, "0123456789012345678901234567890123456789");
    for (int i = 0; i < 20 && !c->is_read_paused; i++) {
        stub_server_input(h, 1, (struct bytes){in.at, in.len});
        stub_server_end_iteration(h, &out, 0);
    }
    assert_true(c->is_read_paused);
    assert_true(c->client_ctx.is_backpressured);
    assert_true(h->n_commands < 1000);
    for (int i = 0; i < 2000 && (c->is_read_paused || c->input.len > c->input_offset); i++)
        stub_server_end_iteration(h, &out, 1000);
    assert_false(c->is_read_paused);
    assert_true(h->n_commands % 1000 == 0);
    buf_free(&in);
    buf_free(&out);
    stub_server_free(h);
}

/* With I/O threads, the host may report the result of a send many iterations later. */
static void a_publisher_waits_for_unreported_sends(void **state)
{
    (void)state;
    enum { MESSAGE_BYTES = 50000, SUBSCRIBERS = 30 };
    struct stub_server *h = stub_server_new();
    struct client *publisher = stub_server_open_client(h, 1), *subscribers[SUBSCRIBERS];
    struct buf in = buf_new(&h->mem);

    buf_putf(&in, "*1\r\n$%d\r\n%*s\r\n", MESSAGE_BYTES, MESSAGE_BYTES, "");
    for (uint64_t i = 0; i < SUBSCRIBERS; i++) {
        subscribers[i] = stub_server_open_client(h, 3 + 2 * i);
        /* Any pointer makes the client a subscriber. */
        subscribers[i]->client_ctx.subscriptions = (void *)h;
        stub_server_input(h, 3 + 2 * i, buf_bytes(&in));
    }
    h->s.route->memory.pushed_bytes = 8 << 20;
    pacing_charge_publisher(&h->s, publisher);
    for (int i = 0; i < 3; i++) {
        assert_false(clients_end_iteration(&h->s));
        assert_true(pacing_is_publisher_paused(publisher));
    }
    assert_int_equal(stub_server_count_actions(h, SERVER_SEND), SUBSCRIBERS);
    for (uint64_t i = 0; i < SUBSCRIBERS; i++) {
        assert_true(client_on_sent(&h->s, h->actions[i].conn, h->actions[i].bytes.len));
        subscribers[i]->client_ctx.subscriptions = NULL;
    }
    assert_true(clients_end_iteration(&h->s));
    assert_false(pacing_is_publisher_paused(publisher));
    buf_free(&in);
    stub_server_free(h);
}

/* Some clients send a whole pipeline before they read any reply. The server must keep
 * reading from such a client while memory allows, or both sides would wait forever. */
static void input_is_buffered_while_memory_allows(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct buf in = buf_new(&h->mem), out = buf_new(&h->mem);
    struct client *c = stub_server_open_client(h, 1);

    for (int i = 0; i < 1000; i++)
        put_command(&in, "0123456789012345678901234567890123456789");
    for (int i = 0; i < 5; i++) {
        stub_server_input(h, 1, (struct bytes){in.at, in.len});
        stub_server_end_iteration(h, &out, 0);
    }
    assert_true(c->client_ctx.is_backpressured);
    assert_false(c->is_read_paused);
    h->mem.limit = h->mem.used + 1;
    stub_server_input(h, 1, (struct bytes){in.at, in.len});
    stub_server_end_iteration(h, &out, 0);
    assert_true(c->is_read_paused);
    clients_run_periodic_checks(&h->s);
    stub_server_end_iteration(h, &out, 0);
    assert_true(c->is_read_paused);
    h->mem.limit = 0;
    clients_run_periodic_checks(&h->s);
    stub_server_end_iteration(h, &out, 0);
    assert_false(c->is_read_paused);
    buf_free(&in);
    buf_free(&out);
    stub_server_free(h);
}

static void wait_command_runs_after_earlier_replies(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct buf out = buf_new(&h->mem);

    stub_server_open_client(h, 1);
    h->hold_next_reply = true;
    stub_server_input(h, 1, BYTES_OF("one\r\nwait\r\nthree\r\n"));
    stub_server_end_iteration(h, &out, SIZE_MAX);
    assert_int_equal(h->n_commands, 1);
    buf_put(&h->held_reply->bytes, "+done\r\n", 7);
    pending_reply_mark_ready(&h->s, h->held_reply);
    stub_server_end_iteration(h, &out, SIZE_MAX);
    stub_server_end_iteration(h, &out, SIZE_MAX);
    expect_output(&out, "+done\r\n$4\r\nwait\r\n$5\r\nthree\r\n");
    buf_free(&out);
    stub_server_free(h);
}

static void protocol_error_is_replied_in_order_then_closes(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct buf out = buf_new(&h->mem);

    stub_server_open_client(h, 1);
    stub_server_input(h, 1, BYTES_OF("one\r\n*1\r\nx\r\ntwo\r\n"));
    stub_server_end_iteration(h, &out, SIZE_MAX);
    stub_server_end_iteration(h, &out, SIZE_MAX);
    assert_int_equal(stub_server_count_actions(h, SERVER_CLOSE), 1);
    assert_int_equal(h->n_commands, 1);
    expect_output(&out, "$3\r\none\r\n-ERR Protocol error: expected '$', got 'x'\r\n");
    assert_int_equal(h->s.client->n, 0);
    buf_free(&out);
    stub_server_free(h);
}

static void in_flight_send_buffer_outlives_its_client(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct client *c = stub_server_open_client(h, 1);

    stub_server_input(h, 1, BYTES_OF("one\r\n"));
    clients_end_iteration(&h->s);
    assert_int_equal(stub_server_count_actions(h, SERVER_SEND), 1);
    const struct bytes sent = h->actions[h->n_actions - 1].bytes;
    client_close_async(&h->s, c, "for the test");
    clients_end_iteration(&h->s);
    assert_int_equal(h->s.client->n, 0);
    assert_memory_equal(sent.at, "$3\r\none\r\n", sent.len);
    assert_true(client_on_sent(&h->s, (struct conn_id){1}, sent.len));
    assert_int_equal(h->s.client->by_conn.count, 0);
    stub_server_free(h);
}

static void client_over_maxclients_gets_error(void **state)
{
    (void)state;
    const char *const inputs[] = {"GET a\r\n", "dbsize\r\n", "PING\r\n", ""};

    for (size_t i = 0; i < sizeof inputs / sizeof *inputs; i++) {
        struct stub_server *h = stub_server_new();
        struct buf out = buf_new(&h->mem);
        h->s.config.limits.clients_max = 1;
        stub_server_open_client(h, 1);
        stub_server_open_client(h, 3);
        stub_server_input(h, 3, bytes_of_str(inputs[i]));
        h->s.now.ns += NS_PER_SEC;
        clients_run_periodic_checks(&h->s);
        stub_server_end_iteration(h, &out, SIZE_MAX);
        stub_server_end_iteration(h, &out, SIZE_MAX);
        expect_output(&out, "-ERR max number of clients reached\r\n");
        assert_int_equal(h->n_commands, 0);
        assert_int_equal(h->s.client->n, 1);
        assert_int_equal(h->s.client->n_over_maxclients, 0);
        assert_int_equal(h->s.stats.rejected, 1);
        buf_free(&out);
        stub_server_free(h);
    }
}

/* Connections that only ask for server status, such as INFO, are accepted beyond the
 * client limit. When these extra connections are also used up, a new one replaces the one
 * that has been idle longest. */
static void status_commands_are_accepted_over_maxclients(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct buf out = buf_new(&h->mem);

    h->s.config.limits.clients_max = 2;
    stub_server_open_client(h, 1);
    stub_server_open_client(h, 3);
    for (uint64_t i = 0; i <= CLIENTS_OVER_LIMIT_MAX; i++) {
        h->s.now.ns += NS_PER_MS;
        stub_server_open_client(h, 5 + 2 * i);
        stub_server_input(h, 5 + 2 * i, BYTES_OF("INFO\r\n"));
    }
    stub_server_end_iteration(h, &out, SIZE_MAX);
    stub_server_end_iteration(h, &out, SIZE_MAX);
    assert_int_equal(h->n_commands, CLIENTS_OVER_LIMIT_MAX + 1);
    assert_int_equal(h->s.stats.rejected, 1);
    assert_int_equal(h->s.client->n, 2 + CLIENTS_OVER_LIMIT_MAX);
    assert_null(hmap_find(&h->s.client->by_conn, 5));

    /* After a regular client has disconnected, the first extra connection that sends a
     * data command becomes a regular client. The second is rejected. */
    server_on_client_closed(&h->s, (struct conn_id){1});
    out.len = 0;
    stub_server_input(h, 7, BYTES_OF("GET a\r\n"));
    stub_server_input(h, 9, BYTES_OF("GET a\r\n"));
    stub_server_end_iteration(h, &out, SIZE_MAX);
    expect_output(&out, "$3\r\nGET\r\n-ERR max number of clients reached\r\n");
    assert_int_equal(h->s.client->n_over_maxclients, CLIENTS_OVER_LIMIT_MAX - 2);
    buf_free(&out);
    stub_server_free(h);
}

static void client_over_output_limit_is_disconnected(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct buf out = buf_new(&h->mem);
    struct client *c = stub_server_open_client(h, 1);

    h->hold_next_reply = true;
    stub_server_input(h, 1, BYTES_OF("one\r\n"));
    buf_extend(&h->held_reply->bytes, (2 << 20) + 1);
    memset(h->held_reply->bytes.at, 'x', h->held_reply->bytes.len);
    pending_reply_mark_ready(&h->s, h->held_reply);
    assert_true(c->client_ctx.pending_reply_bytes > h->s.config.limits.client_output_bytes_max);
    stub_server_end_iteration(h, &out, 0);
    assert_int_equal(stub_server_count_actions(h, SERVER_CLOSE), 1);
    buf_free(&out);
    stub_server_free(h);
}

static void tls_hello_on_plain_port_runs_no_command(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct buf out = buf_new(&h->mem);

    stub_server_open_client(h, 1);
    stub_server_input(h, 1, BYTES_OF("\x16\x03\x01\x02\r\nflushall\r\n"));
    stub_server_end_iteration(h, &out, SIZE_MAX);
    stub_server_end_iteration(h, &out, SIZE_MAX);
    assert_int_equal(h->n_commands, 0);
    assert_int_equal(stub_server_count_actions(h, SERVER_CLOSE), 1);
    expect_output(&out, "-ERR this server does not use TLS\r\n");
    buf_free(&out);
    stub_server_free(h);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(commands_parse_from_input_split_anywhere),
        cmocka_unit_test(commands_per_client_and_iteration_are_limited),
        cmocka_unit_test(partial_sends_continue_until_complete),
        cmocka_unit_test(client_that_does_not_read_is_paused),
        cmocka_unit_test(a_publisher_waits_for_unreported_sends),
        cmocka_unit_test(input_is_buffered_while_memory_allows),
        cmocka_unit_test(wait_command_runs_after_earlier_replies),
        cmocka_unit_test(protocol_error_is_replied_in_order_then_closes),
        cmocka_unit_test(in_flight_send_buffer_outlives_its_client),
        cmocka_unit_test(client_over_maxclients_gets_error),
        cmocka_unit_test(status_commands_are_accepted_over_maxclients),
        cmocka_unit_test(client_over_output_limit_is_disconnected),
        cmocka_unit_test(tls_hello_on_plain_port_runs_no_command),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
