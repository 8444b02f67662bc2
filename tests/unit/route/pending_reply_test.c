/* SPDX-License-Identifier: Apache-2.0 */
/* Tests pending replies (route/pending_reply.h): replies that are held back until their
 * reply condition is met, for example until a write has committed. In the test names, an
 * "answer" is a pending reply and a "gate" is a reply condition. */
#include "server/half_server.h"
#include <stdio.h>

#include "unit.h"

static struct shard_reply_condition condition_at(uint64_t index, bool wrote)
{
    return (struct shard_reply_condition){.term = {1}, .index = {index}, .wrote = wrote};
}

/* Queues the reply `text` for client `c`, to be sent when `condition` is met.
 * request_client.c queues replies in the same way. */
static void reply_behind(struct client *c, const char *text,
                         const struct shard_reply_condition *condition)
{
    struct pending_reply *a = pending_reply_reuse_or_reserve(&c->client_ctx, &half->gs);
    struct reply r = {&a->bytes, 2};

    reply_simple(&r, text);
    pending_reply_await_condition(&half->s, a, &half->gs, condition);
}

static void expect_bytes(struct half *h, const char *text)
{
    struct buf out = buf_new(&h->mem);

    half_turn(h, &out, SIZE_MAX);
    buf_put_u8(&out, 0);
    assert_string_equal((const char *)out.at, text);
    buf_free(&out);
}

static void a_pipeline_to_one_shard_shares_one_answer(void **state)
{
    (void)state;
    struct half *h = half_new();
    struct client *c = half_client(h, 1);
    const struct shard_reply_condition first = condition_at(1, true),
                                       second = condition_at(3, true);

    reply_behind(c, "one", &first);
    reply_behind(c, "two", &second);
    assert_ptr_equal(c->client_ctx.first_reply, c->client_ctx.last_reply);
    assert_int_equal(c->client_ctx.first_reply->n_replies, 2);

    h->applied.v = 2;
    pending_replies_check_conditions(&h->s, &h->gs);
    expect_bytes(h, "");
    h->applied.v = 3;
    pending_replies_check_conditions(&h->s, &h->gs);
    expect_bytes(h, "+one\r\n+two\r\n");
    half_free(h);
}

static void a_later_command_does_not_delay_an_earlier_reply(void **state)
{
    (void)state;
    struct half *h = half_new();
    struct client *c = half_client(h, 1);
    const struct shard_reply_condition first = condition_at(1, true),
                                       second = condition_at(2, true);

    reply_behind(c, "one", &first);
    h->s.now.ns += NS_PER_MS;
    reply_behind(c, "two", &second);
    h->applied.v = 1;
    pending_replies_check_conditions(&h->s, &h->gs);
    expect_bytes(h, "+one\r\n");
    h->applied.v = 2;
    pending_replies_check_conditions(&h->s, &h->gs);
    expect_bytes(h, "+two\r\n");
    half_free(h);
}

static void a_lost_gate_costs_one_error_for_each_reply(void **state)
{
    (void)state;
    struct half *h = half_new();
    struct client *c = half_client(h, 1);
    const struct shard_reply_condition write = condition_at(1, true), read = condition_at(1, false);

    reply_behind(c, "one", &write);
    reply_behind(c, "two", &read);
    h->term.v = 2;
    pending_replies_check_conditions(&h->s, &h->gs);
    struct buf out = buf_new(&h->mem);
    half_turn(h, &out, SIZE_MAX);
    const char *text = error_by_code(ERROR_UNCERTAIN)->text;
    assert_int_equal(out.len, 2 * (strlen(text) + 3));
    assert_memory_equal(out.at + 1, text, strlen(text));
    assert_int_equal(h->s.stats.uncertain, 2);
    buf_free(&out);
    half_free(h);
}

static void a_read_that_is_lost_was_surely_not_applied(void **state)
{
    (void)state;
    struct half *h = half_new();
    struct client *c = half_client(h, 1);
    const struct shard_reply_condition read = condition_at(1, false);
    char text[256];

    reply_behind(c, "one", &read);
    h->gs.shard = NULL;
    pending_replies_check_conditions(&h->s, &h->gs);
    snprintf(text, sizeof text, "-%s\r\n", error_by_code(ERROR_NOLEADER)->text);
    expect_bytes(h, text);
    half_free(h);
}

static void what_is_ready_leaves_without_what_came_after_it(void **state)
{
    (void)state;
    struct half *h = half_new();
    struct client *c = half_client(h, 1);
    const struct shard_reply_condition open = {.term = {0}}, closed = condition_at(5, true);

    reply_behind(c, "read", &open);
    reply_behind(c, "write", &closed);
    reply_behind(c, "read", &open);
    expect_bytes(h, "+read\r\n");
    h->applied.v = 5;
    pending_replies_check_conditions(&h->s, &h->gs);
    expect_bytes(h, "+write\r\n+read\r\n");
    half_free(h);
}

/* A connection's session position advances only when a reply may be sent. If the reply is
 * lost with the leadership, the client has seen nothing and the position stays. */
static void a_position_is_noted_when_its_answer_may_leave(void **state)
{
    (void)state;
    struct half *h = half_new();
    struct client *c = half_client(h, 1);
    struct shard_reply_condition condition = condition_at(5, true);

    condition.reply_index.v = 5;
    reply_behind(c, "one", &condition);
    assert_int_equal(client_seen_position(&c->client_ctx, h->gs.group).index.v, 0);
    h->applied.v = 5;
    pending_replies_check_conditions(&h->s, &h->gs);
    assert_int_equal(client_seen_position(&c->client_ctx, h->gs.group).index.v, 5);
    assert_true(client_seen_position(&c->client_ctx, h->gs.group).is_committed);
    expect_bytes(h, "+one\r\n");

    condition.index.v = condition.reply_index.v = 9;
    reply_behind(c, "two", &condition);
    h->term.v = 2;
    pending_replies_check_conditions(&h->s, &h->gs);
    assert_int_equal(client_seen_position(&c->client_ctx, h->gs.group).index.v, 5);

    /* A position in a later term is newer, even if its index is lower. */
    const struct shard_reply_condition read = {.term = {2}, .reply_index = {4}};
    reply_behind(c, "three", &read);
    assert_int_equal(client_seen_position(&c->client_ctx, h->gs.group).index.v, 4);
    assert_int_equal(client_seen_position(&c->client_ctx, h->gs.group).term.v, 2);
    assert_int_equal(c->client_ctx.positions[0].last_write.index.v, 5);
    half_free(h);
}

/* Invariant A1 in route/pending_reply.h. */
static void answers_leave_in_the_order_of_the_requests(void **state)
{
    (void)state;
    struct half *h = half_new();
    struct client *c = half_client(h, 1);
    struct pending_reply *first = pending_reply_reserve(&c->client_ctx);
    const struct shard_reply_condition open = {.term = {0}};

    reply_behind(c, "two", &open);
    expect_bytes(h, "");
    buf_put(&first->bytes, "+one\r\n", 6);
    pending_reply_mark_ready(&h->s, first);
    expect_bytes(h, "+one\r\n+two\r\n");
    half_free(h);
}

static void a_gate_past_its_deadline_is_told_as_what_it_is(void **state)
{
    (void)state;
    struct half *h = half_new();
    struct client *c = half_client(h, 1), *d = half_client(h, 3);
    const struct shard_reply_condition write = condition_at(1, true), read = condition_at(1, false);

    reply_behind(c, "write", &write);
    reply_behind(d, "read", &read);
    pending_replies_check_timeouts(&h->s, &h->gs);
    expect_bytes(h, "");
    h->s.now.ns += h->s.config.limits.request_timeout_ns;
    pending_replies_check_timeouts(&h->s, &h->gs);
    assert_null(h->gs.route->awaiting);
    assert_memory_equal(c->client_ctx.first_reply->bytes.at, "-UNCERTAIN", 10);
    assert_memory_equal(d->client_ctx.first_reply->bytes.at, "-NOQUORUM", 9);
    half_free(h);
}

static void the_answer_of_a_client_that_went_is_freed_with_its_gate(void **state)
{
    (void)state;
    struct half *h = half_new();
    struct client *c = half_client(h, 1);
    const struct shard_reply_condition closed = condition_at(1, true);

    reply_behind(c, "one", &closed);
    struct pending_reply *filling = pending_reply_reserve(&c->client_ctx);
    server_on_client_closed(&h->s, (struct conn_id){1});
    assert_int_equal(h->s.client->by_conn.count, 0);
    h->applied.v = 1;
    pending_replies_check_conditions(&h->s, &h->gs);
    pending_reply_fail(&h->s, filling, ERROR_NOLEADER);
    half_free(h); /* half_free() fails if a reply has leaked. */
}

/* B3 in route/blocking/blocked.h: an element that was popped for a disconnected client is
 * pushed back. This does not apply to the client's other replies, or to a pop whose reply
 * was already sent. */
static void a_pop_for_a_client_that_went_is_put_back(void **state)
{
    (void)state;
    struct half *h = half_new();
    struct client *c = half_client(h, 1);

    for (uint64_t index = 1; index <= 2; index++) {
        const struct shard_reply_condition condition = condition_at(index, true);
        struct pending_reply *a = pending_reply_reserve(&c->client_ctx);
        a->popped.type = ITEM_LIST;
        reply_simple(&(struct reply){&a->bytes, 2}, "job");
        pending_reply_await_condition(&h->s, a, &h->gs, &condition);
        reply_behind(c, "other", &condition);
    }
    h->applied.v = 1;
    pending_replies_check_conditions(&h->s, &h->gs);
    expect_bytes(h, "+job\r\n+other\r\n");
    server_on_client_closed(&h->s, (struct conn_id){1});
    h->applied.v = 2;
    pending_replies_check_conditions(&h->s, &h->gs);
    assert_int_equal(h->put_back, strlen("+job\r\n"));
    half_free(h);
}

static void a_requests_answer_goes_to_the_request(void **state)
{
    (void)state;
    struct half *h = half_new();
    struct request r = {.id = 7};
    struct pending_reply *a = pending_reply_new_for_request(&h->s, &r);
    const struct shard_reply_condition closed = condition_at(1, true);

    pending_reply_await_condition(&h->s, a, &h->gs, &closed);
    assert_int_equal(h->n_results, 0);
    h->term.v = 9;
    pending_replies_check_conditions(&h->s, &h->gs);
    assert_int_equal(h->n_results, 1);
    assert_ptr_equal(h->result_of, &r);
    assert_int_equal(h->result, ERROR_UNCERTAIN);
    half_free(h);
}

static void a_muted_reply_is_not_told(void **state)
{
    (void)state;
    struct half *h = half_new();
    struct client *c = half_client(h, 1);
    const struct shard_reply_condition open = {.term = {0}}, closed = condition_at(1, true);

    reply_behind(c, "one", &open);
    c->client_ctx.reply_skip = true;
    reply_behind(c, "two", &closed);
    c->client_ctx.reply_skip = false;
    reply_behind(c, "three", &open);
    expect_bytes(h, "+one\r\n");
    h->applied.v = 1;
    pending_replies_check_conditions(&h->s, &h->gs);
    expect_bytes(h, "+three\r\n");
    assert_null(c->client_ctx.first_reply);
    assert_int_equal(c->client_ctx.pending_reply_bytes, 0);
    half_free(h);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_pipeline_to_one_shard_shares_one_answer),
        cmocka_unit_test(a_later_command_does_not_delay_an_earlier_reply),
        cmocka_unit_test(a_lost_gate_costs_one_error_for_each_reply),
        cmocka_unit_test(a_read_that_is_lost_was_surely_not_applied),
        cmocka_unit_test(what_is_ready_leaves_without_what_came_after_it),
        cmocka_unit_test(a_position_is_noted_when_its_answer_may_leave),
        cmocka_unit_test(answers_leave_in_the_order_of_the_requests),
        cmocka_unit_test(a_gate_past_its_deadline_is_told_as_what_it_is),
        cmocka_unit_test(the_answer_of_a_client_that_went_is_freed_with_its_gate),
        cmocka_unit_test(a_pop_for_a_client_that_went_is_put_back),
        cmocka_unit_test(a_requests_answer_goes_to_the_request),
        cmocka_unit_test(a_muted_reply_is_not_told),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
