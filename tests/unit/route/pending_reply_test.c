/* SPDX-License-Identifier: Apache-2.0 */
/* Tests pending replies (route/pending_reply.h): replies that are held back until their reply
 * condition is met, for example until a write has committed. */
#include "server/stub_server.h"
#include <stdio.h>

#include "route/request/request.h"
#include "unit.h"

static struct shard_reply_condition condition_at(uint64_t index, bool wrote)
{
    return (struct shard_reply_condition){.term = {1}, .index = {index}, .wrote = wrote};
}

/* Queues the reply `text` for client `c`, to be sent when `condition` is met.
 * request_client.c queues replies in the same way. */
static void queue_reply(struct client *c, const char *text,
                        const struct shard_reply_condition *condition)
{
    struct pending_reply *a = pending_reply_reuse_or_reserve(&c->client_ctx, &stub_server->gs);
    struct reply r = {&a->bytes, 2};

    reply_simple(&r, text);
    pending_reply_await_condition(&stub_server->s, a, &stub_server->gs, condition);
}

static void expect_output(struct stub_server *h, const char *text)
{
    struct buf out = buf_new(&h->mem);

    stub_server_end_iteration(h, &out, SIZE_MAX);
    buf_put_u8(&out, 0);
    assert_string_equal((const char *)out.at, text);
    buf_free(&out);
}

static void pipeline_to_one_shard_shares_pending_reply(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct client *c = stub_server_open_client(h, 1);
    const struct shard_reply_condition first = condition_at(1, true),
                                       second = condition_at(3, true);

    queue_reply(c, "one", &first);
    queue_reply(c, "two", &second);
    assert_ptr_equal(c->client_ctx.first_reply, c->client_ctx.last_reply);
    assert_int_equal(c->client_ctx.first_reply->n_replies, 2);

    h->applied.v = 2;
    pending_replies_check_conditions(&h->s, &h->gs);
    expect_output(h, "");
    h->applied.v = 3;
    pending_replies_check_conditions(&h->s, &h->gs);
    expect_output(h, "+one\r\n+two\r\n");
    stub_server_free(h);
}

static void later_command_does_not_delay_earlier_reply(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct client *c = stub_server_open_client(h, 1);
    const struct shard_reply_condition first = condition_at(1, true),
                                       second = condition_at(2, true);

    queue_reply(c, "one", &first);
    h->s.now.ns += NS_PER_MS;
    queue_reply(c, "two", &second);
    h->applied.v = 1;
    pending_replies_check_conditions(&h->s, &h->gs);
    expect_output(h, "+one\r\n");
    h->applied.v = 2;
    pending_replies_check_conditions(&h->s, &h->gs);
    expect_output(h, "+two\r\n");
    stub_server_free(h);
}

static void lost_condition_sends_one_error_per_reply(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct client *c = stub_server_open_client(h, 1);
    const struct shard_reply_condition write = condition_at(1, true), read = condition_at(1, false);

    queue_reply(c, "one", &write);
    queue_reply(c, "two", &read);
    h->term.v = 2;
    pending_replies_check_conditions(&h->s, &h->gs);
    struct buf out = buf_new(&h->mem);
    stub_server_end_iteration(h, &out, SIZE_MAX);
    const char *text = error_by_code(ERROR_UNCERTAIN)->text;
    assert_int_equal(out.len, 2 * (strlen(text) + 3));
    assert_memory_equal(out.at + 1, text, strlen(text));
    assert_int_equal(h->s.stats.uncertain, 2);
    buf_free(&out);
    stub_server_free(h);
}

static void read_with_lost_condition_replies_noleader(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct client *c = stub_server_open_client(h, 1);
    const struct shard_reply_condition read = condition_at(1, false);
    char text[256];

    queue_reply(c, "one", &read);
    h->gs.shard = NULL;
    pending_replies_check_conditions(&h->s, &h->gs);
    snprintf(text, sizeof text, "-%s\r\n", error_by_code(ERROR_NOLEADER)->text);
    expect_output(h, text);
    stub_server_free(h);
}

static void ready_reply_is_sent_before_later_waiting_ones(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct client *c = stub_server_open_client(h, 1);
    const struct shard_reply_condition met = {.term = {0}}, unmet = condition_at(5, true);

    queue_reply(c, "read", &met);
    queue_reply(c, "write", &unmet);
    queue_reply(c, "read", &met);
    expect_output(h, "+read\r\n");
    h->applied.v = 5;
    pending_replies_check_conditions(&h->s, &h->gs);
    expect_output(h, "+write\r\n+read\r\n");
    stub_server_free(h);
}

/* A connection's session position advances only when a reply may be sent. If the reply is
 * lost with the leadership, the client has seen nothing and the position stays. */
static void session_position_advances_when_condition_is_met(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct client *c = stub_server_open_client(h, 1);
    struct shard_reply_condition condition = condition_at(5, true);

    condition.reply_index.v = 5;
    queue_reply(c, "one", &condition);
    assert_int_equal(client_seen_position(&c->client_ctx, h->gs.group).index.v, 0);
    h->applied.v = 5;
    pending_replies_check_conditions(&h->s, &h->gs);
    assert_int_equal(client_seen_position(&c->client_ctx, h->gs.group).index.v, 5);
    assert_true(client_seen_position(&c->client_ctx, h->gs.group).is_committed);
    expect_output(h, "+one\r\n");

    condition.index.v = condition.reply_index.v = 9;
    queue_reply(c, "two", &condition);
    h->term.v = 2;
    pending_replies_check_conditions(&h->s, &h->gs);
    assert_int_equal(client_seen_position(&c->client_ctx, h->gs.group).index.v, 5);

    /* A position in a later term is newer, even if its index is lower. */
    const struct shard_reply_condition read = {.term = {2}, .reply_index = {4}};
    queue_reply(c, "three", &read);
    assert_int_equal(client_seen_position(&c->client_ctx, h->gs.group).index.v, 4);
    assert_int_equal(client_seen_position(&c->client_ctx, h->gs.group).term.v, 2);
    assert_int_equal(c->client_ctx.positions[0].last_write.index.v, 5);
    stub_server_free(h);
}

/* A client's replies are sent in the order of its requests (A1 in route/pending_reply.h). */
static void replies_are_sent_in_request_order(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct client *c = stub_server_open_client(h, 1);
    struct pending_reply *first = pending_reply_reserve(&c->client_ctx);
    const struct shard_reply_condition met = {.term = {0}};

    queue_reply(c, "two", &met);
    expect_output(h, "");
    buf_put(&first->bytes, "+one\r\n", 6);
    pending_reply_mark_ready(&h->s, first);
    expect_output(h, "+one\r\n+two\r\n");
    stub_server_free(h);
}

static void timeout_is_uncertain_for_write_noquorum_for_read(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct client *c = stub_server_open_client(h, 1), *d = stub_server_open_client(h, 3);
    const struct shard_reply_condition write = condition_at(1, true), read = condition_at(1, false);

    queue_reply(c, "write", &write);
    queue_reply(d, "read", &read);
    pending_replies_check_timeouts(&h->s, &h->gs);
    expect_output(h, "");
    h->s.now.ns += h->s.config.limits.request_timeout_ns;
    pending_replies_check_timeouts(&h->s, &h->gs);
    assert_null(h->gs.route->awaiting);
    assert_memory_equal(c->client_ctx.first_reply->bytes.at, "-UNCERTAIN", 10);
    assert_memory_equal(d->client_ctx.first_reply->bytes.at, "-NOQUORUM", 9);
    stub_server_free(h);
}

static void reply_of_disconnected_client_is_freed(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct client *c = stub_server_open_client(h, 1);
    const struct shard_reply_condition unmet = condition_at(1, true);

    queue_reply(c, "one", &unmet);
    struct pending_reply *filling = pending_reply_reserve(&c->client_ctx);
    server_on_client_closed(&h->s, (struct conn_id){1});
    assert_int_equal(h->s.client->by_conn.count, 0);
    h->applied.v = 1;
    pending_replies_check_conditions(&h->s, &h->gs);
    pending_reply_fail(&h->s, filling, ERROR_NOLEADER);
    stub_server_free(h); /* stub_server_free() fails if a reply has leaked. */
}

/* B3 in route/blocking/blocked.h: an element that was popped for a disconnected client is
 * pushed back. This does not apply to the client's other replies, or to a pop whose reply
 * was already sent. */
static void pop_for_disconnected_client_is_pushed_back(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct client *c = stub_server_open_client(h, 1);

    for (uint64_t index = 1; index <= 2; index++) {
        const struct shard_reply_condition condition = condition_at(index, true);
        struct pending_reply *a = pending_reply_reserve(&c->client_ctx);
        a->popped.type = ITEM_LIST;
        reply_simple(&(struct reply){&a->bytes, 2}, "job");
        pending_reply_await_condition(&h->s, a, &h->gs, &condition);
        queue_reply(c, "other", &condition);
    }
    h->applied.v = 1;
    pending_replies_check_conditions(&h->s, &h->gs);
    expect_output(h, "+job\r\n+other\r\n");
    server_on_client_closed(&h->s, (struct conn_id){1});
    h->applied.v = 2;
    pending_replies_check_conditions(&h->s, &h->gs);
    assert_int_equal(h->pushed_back_bytes, strlen("+job\r\n"));
    stub_server_free(h);
}

static void condition_result_is_passed_to_its_request(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct request r = {.id = 7};
    struct pending_reply *a = pending_reply_new_for_request(&h->s, &r);
    const struct shard_reply_condition unmet = condition_at(1, true);

    pending_reply_await_condition(&h->s, a, &h->gs, &unmet);
    assert_int_equal(h->n_results, 0);
    h->term.v = 9;
    pending_replies_check_conditions(&h->s, &h->gs);
    assert_int_equal(h->n_results, 1);
    assert_ptr_equal(h->result_request, &r);
    assert_int_equal(h->result, ERROR_UNCERTAIN);
    stub_server_free(h);
}

static void skipped_reply_is_not_sent(void **state)
{
    (void)state;
    struct stub_server *h = stub_server_new();
    struct client *c = stub_server_open_client(h, 1);
    const struct shard_reply_condition met = {.term = {0}}, unmet = condition_at(1, true);

    queue_reply(c, "one", &met);
    c->client_ctx.reply_skip = true;
    queue_reply(c, "two", &unmet);
    c->client_ctx.reply_skip = false;
    queue_reply(c, "three", &met);
    expect_output(h, "+one\r\n");
    h->applied.v = 1;
    pending_replies_check_conditions(&h->s, &h->gs);
    expect_output(h, "+three\r\n");
    assert_null(c->client_ctx.first_reply);
    assert_int_equal(c->client_ctx.pending_reply_bytes, 0);
    stub_server_free(h);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(pipeline_to_one_shard_shares_pending_reply),
        cmocka_unit_test(later_command_does_not_delay_earlier_reply),
        cmocka_unit_test(lost_condition_sends_one_error_per_reply),
        cmocka_unit_test(read_with_lost_condition_replies_noleader),
        cmocka_unit_test(ready_reply_is_sent_before_later_waiting_ones),
        cmocka_unit_test(session_position_advances_when_condition_is_met),
        cmocka_unit_test(replies_are_sent_in_request_order),
        cmocka_unit_test(timeout_is_uncertain_for_write_noquorum_for_read),
        cmocka_unit_test(reply_of_disconnected_client_is_freed),
        cmocka_unit_test(pop_for_disconnected_client_is_pushed_back),
        cmocka_unit_test(condition_result_is_passed_to_its_request),
        cmocka_unit_test(skipped_reply_is_not_sent),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
