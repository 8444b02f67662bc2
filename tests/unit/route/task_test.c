/* SPDX-License-Identifier: Apache-2.0 */
/* Tests tasks, which run a client's command as a sequence of requests to shards
 * (invariants T1 to T3 in route/task.h). A "call" is one such request. */
#include "route/task.h"

#include "mem_test_alloc.h"
#include "route/reroute.h"
#include "server/rooms.h"
#include "unit.h"

enum { MANY = 40 };

static struct {
    struct mem mem;
    struct server s;
    struct rooms rooms;
    struct client_ctx askers[MANY];
    struct pending_reply answers[MANY];
    struct request requests[MANY];
    uint32_t n_requests, n_ready, n_failed, n_ended;
    bool at_once; /* If true, request_submit() delivers the reply before it returns. */
    uint32_t depth;
} w;

/* ---- stubs for other modules ---- */

void reroute_on_transaction_end(struct server *s, struct client_ctx *c)
{
    (void)s, (void)c;
}

struct pending_reply *pending_reply_reserve(struct client_ctx *c)
{
    struct pending_reply *a = &w.answers[c - w.askers];

    a->client_ctx = c;
    a->bytes = buf_new(&w.mem);
    return a;
}

void pending_reply_mark_ready(struct server *s, struct pending_reply *a)
{
    (void)s;
    buf_free(&a->bytes);
    w.n_ready++;
}

void pending_reply_fail(struct server *s, struct pending_reply *a, enum error_code error)
{
    (void)error;
    w.n_failed++;
    pending_reply_mark_ready(s, a);
}

void pending_reply_free(struct server *s, struct pending_reply *a)
{
    (void)s;
    buf_free(&a->bytes);
}

void client_record_uncertain_write(struct client_ctx *c)
{
    (void)c;
}

void client_schedule_parse(struct server *s, struct client_ctx *c)
{
    (void)s;
    assert_false(c->awaits_command);
}

static void tell(struct request *r)
{
    const struct forward_reply reply = {.bytes = BYTES_OF(":1\r\n")};

    task_on_request_result(&w.s, r, &reply, ERROR_NONE);
}

void request_submit(struct server *s, struct request *r)
{
    (void)s;
    assert_int_equal(r->origin, FROM_TASK);
    if (w.at_once) tell(r);
}

/* ---- helpers ---- */

struct count {
    struct task task;
    uint32_t calls; /* Number of requests that the task must make. */
    bool waits;     /* After its requests, the task waits until its deadline. */
};

static bool count_step(struct server *s, struct task *t)
{
    struct count *c = (struct count *)(void *)t;

    assert_int_equal(w.depth++, 0); /* T3: a step never runs inside another step. */
    if (t->n_requests > 0) assert_true(bytes_equal(t->last_result.bytes, BYTES_OF(":1\r\n")));
    if (t->n_requests < c->calls) {
        struct request *r = &w.requests[w.n_requests++ % MANY];
        *r = (struct request){.group = {1}};
        task_submit_request(s, t, r);
        w.depth--;
        return false;
    }
    w.depth--;
    if (c->waits) return false;
    buf_put(&t->reply->bytes, "+OK\r\n", 5);
    return true;
}

static void count_too_late(struct server *s, struct task *t)
{
    (void)s;
    buf_put(&t->reply->bytes, "-LATE\r\n", 7);
}

static void count_end(struct server *s, struct task *t)
{
    (void)s;
    (void)t;
    w.n_ended++;
}

static const struct task_kind plain = {.size = sizeof(struct count),
                                       .step = count_step,
                                       .on_timeout = count_too_late,
                                       .cleanup = count_end};
static const struct task_kind stubborn = {.size = sizeof(struct count),
                                          .outlives_client = true,
                                          .step = count_step,
                                          .cleanup = count_end};
static const struct task_kind walk = {
    .size = sizeof(struct count), .scans_keys = true, .step = count_step, .cleanup = count_end};

static void begin(void)
{
    memset(&w, 0, sizeof w);
    w.mem = mem_for_test();
    w.s.mem = &w.mem;
    w.s.now.ns = NS_PER_SEC;
    rooms_give(&w.rooms, &w.s, NULL);
}

static void end(void)
{
    tasks_free(&w.s);
    assert_int_equal(w.mem.used, 0);
}

static struct count *start(uint32_t client, const struct task_kind *kind, uint32_t calls)
{
    struct count *c = task_new(&w.s, &w.askers[client], kind);

    assert_true(w.askers[client].awaits_command);
    c->calls = calls;
    return c;
}

/* ---- tests ---- */

static void replies_that_come_at_once_are_used_at_once(void **state)
{
    (void)state;
    begin();
    w.at_once = true;
    task_start(&w.s, &start(0, &plain, 5)->task);
    assert_int_equal(w.n_ready, 1);
    assert_int_equal(w.n_ended, 1);
    assert_false(w.askers[0].awaits_command);
    end();
}

static void a_task_ends_once_at_its_deadline(void **state)
{
    (void)state;
    begin();
    struct count *c = start(0, &plain, 1);
    c->waits = true;
    c->task.deadline.ns = 2 * NS_PER_SEC;
    task_start(&w.s, &c->task);
    /* While a request is in flight, that request's timeout applies instead of the task's
     * deadline. */
    w.s.now.ns = 3 * NS_PER_SEC;
    tasks_on_iteration(&w.s);
    assert_int_equal(w.n_ended, 0);
    w.s.now.ns = NS_PER_SEC;
    tell(&w.requests[0]);
    tasks_on_iteration(&w.s);
    assert_int_equal(w.n_ended, 0);
    w.s.now.ns = 2 * NS_PER_SEC;
    tasks_on_iteration(&w.s);
    tasks_on_iteration(&w.s);
    assert_int_equal(w.n_ended, 1);
    assert_int_equal(w.n_ready, 1);
    assert_int_equal(w.n_failed, 0);
    end();
}

static void a_client_that_goes_ends_its_task_but_not_a_flush(void **state)
{
    (void)state;
    begin();
    task_start(&w.s, &start(0, &plain, 3)->task);
    task_start(&w.s, &start(1, &stubborn, 3)->task);
    w.answers[0].client_ctx = w.answers[1].client_ctx = NULL;
    tasks_on_iteration(&w.s);
    assert_int_equal(w.n_ended, 0); /* Both tasks still have a request in flight. */
    for (uint32_t i = 0; i < 4; i++) {
        for (uint32_t k = i == 0 ? 0 : w.n_requests - 1; k < w.n_requests; k++)
            tell(&w.requests[k]);
        tasks_on_iteration(&w.s);
        if (i == 0) assert_int_equal(w.n_failed, 1);
        if (w.n_ended == 2) break;
    }
    assert_int_equal(w.n_ended, 2);
    assert_int_equal(w.n_failed, 1);
    /* The first task stopped after one request, and the second made all three. */
    assert_int_equal(w.n_requests, 4);
    end();
}

static void few_walks_go_on_in_a_turn_and_all_else_does(void **state)
{
    (void)state;
    begin();
    for (uint32_t i = 0; i < 20; i++)
        task_start(&w.s, &start(i, &walk, 1)->task);
    for (uint32_t i = 20; i < 30; i++)
        task_start(&w.s, &start(i, &plain, 1)->task);
    for (uint32_t i = 0; i < 30; i++)
        tell(&w.requests[i]);
    assert_true(tasks_on_iteration(&w.s));
    assert_int_equal(w.n_ended, 16 + 10);
    assert_false(tasks_on_iteration(&w.s));
    assert_int_equal(w.n_ended, 30);
    end();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(replies_that_come_at_once_are_used_at_once),
        cmocka_unit_test(a_task_ends_once_at_its_deadline),
        cmocka_unit_test(a_client_that_goes_ends_its_task_but_not_a_flush),
        cmocka_unit_test(few_walks_go_on_in_a_turn_and_all_else_does),
    };
    return cmocka_run_group_tests_name("task", tests, NULL, NULL);
}
