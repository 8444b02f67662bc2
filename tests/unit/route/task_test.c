/* SPDX-License-Identifier: Apache-2.0 */
/* Tests tasks, which run a client's command as a sequence of requests to shards (invariants T1 to
 * T3 in route/request/task.h). */
#include "route/request/task.h"

#include "mem_test_alloc.h"
#include "route/request/reroute.h"
#include "server/module_states.h"
#include "unit.h"

enum { N_CLIENTS = 40 };

static struct {
    struct mem mem;
    struct server s;
    struct module_states modules;
    struct client_ctx clients[N_CLIENTS];
    struct pending_reply replies[N_CLIENTS];
    struct request requests[N_CLIENTS];
    uint32_t n_requests, n_ready, n_failed, n_ended;
    bool reply_immediately; /* If true, request_submit() delivers the reply before it returns. */
    uint32_t step_depth;
} fixture;

/* ---- stubs for other modules ---- */

void reroute_on_transaction_end(struct server *s, struct client_ctx *c)
{
    (void)s, (void)c;
}

struct pending_reply *pending_reply_reserve(struct client_ctx *c)
{
    struct pending_reply *a = &fixture.replies[c - fixture.clients];

    a->client_ctx = c;
    a->bytes = buf_new(&fixture.mem);
    return a;
}

void pending_reply_mark_ready(struct server *s, struct pending_reply *a)
{
    (void)s;
    buf_free(&a->bytes);
    fixture.n_ready++;
}

void pending_reply_fail(struct server *s, struct pending_reply *a, enum error_code error)
{
    (void)error;
    fixture.n_failed++;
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

static void deliver_reply(struct request *r)
{
    const struct forward_reply reply = {.bytes = BYTES_OF(":1\r\n")};

    task_on_request_result(&fixture.s, r, &reply, ERROR_NONE);
}

void request_submit(struct server *s, struct request *r)
{
    (void)s;
    assert_int_equal(r->origin, FROM_TASK);
    if (fixture.reply_immediately) deliver_reply(r);
}

/* ---- helpers ---- */

struct counting_task {
    struct task task;
    uint32_t n_requests_wanted;
    bool waits_for_deadline; /* After its requests, the task waits until its deadline. */
};

static bool counting_task_step(struct server *s, struct task *t)
{
    struct counting_task *c = (struct counting_task *)(void *)t;

    assert_int_equal(fixture.step_depth++, 0); /* T3: a step never runs inside another step. */
    if (t->n_requests > 0) assert_true(bytes_equal(t->last_result.bytes, BYTES_OF(":1\r\n")));
    if (t->n_requests < c->n_requests_wanted) {
        struct request *r = &fixture.requests[fixture.n_requests++ % N_CLIENTS];
        *r = (struct request){.group = {1}};
        task_submit_request(s, t, r);
        fixture.step_depth--;
        return false;
    }
    fixture.step_depth--;
    if (c->waits_for_deadline) return false;
    buf_put(&t->reply->bytes, "+OK\r\n", 5);
    return true;
}

static void counting_task_on_timeout(struct server *s, struct task *t)
{
    (void)s;
    buf_put(&t->reply->bytes, "-LATE\r\n", 7);
}

static void counting_task_cleanup(struct server *s, struct task *t)
{
    (void)s;
    (void)t;
    fixture.n_ended++;
}

static const struct task_kind plain_kind = {.size = sizeof(struct counting_task),
                                            .step = counting_task_step,
                                            .on_timeout = counting_task_on_timeout,
                                            .cleanup = counting_task_cleanup};
static const struct task_kind outliving_kind = {.size = sizeof(struct counting_task),
                                                .outlives_client = true,
                                                .step = counting_task_step,
                                                .cleanup = counting_task_cleanup};
static const struct task_kind scanning_kind = {.size = sizeof(struct counting_task),
                                               .scans_keys = true,
                                               .step = counting_task_step,
                                               .cleanup = counting_task_cleanup};

static void setup(void)
{
    memset(&fixture, 0, sizeof fixture);
    fixture.mem = mem_for_test();
    fixture.s.mem = &fixture.mem;
    fixture.s.now.ns = NS_PER_SEC;
    module_states_attach(&fixture.modules, &fixture.s, NULL);
}

static void teardown(void)
{
    tasks_free(&fixture.s);
    assert_int_equal(fixture.mem.used, 0);
}

static struct counting_task *new_task(uint32_t client, const struct task_kind *kind,
                                      uint32_t n_requests)
{
    struct counting_task *c = task_new(&fixture.s, &fixture.clients[client], kind);

    assert_true(fixture.clients[client].awaits_command);
    c->n_requests_wanted = n_requests;
    return c;
}

/* ---- tests ---- */

static void immediate_replies_finish_task_without_recursion(void **state)
{
    (void)state;
    setup();
    fixture.reply_immediately = true;
    task_start(&fixture.s, &new_task(0, &plain_kind, 5)->task);
    assert_int_equal(fixture.n_ready, 1);
    assert_int_equal(fixture.n_ended, 1);
    assert_false(fixture.clients[0].awaits_command);
    teardown();
}

static void task_ends_once_at_its_deadline(void **state)
{
    (void)state;
    setup();
    struct counting_task *c = new_task(0, &plain_kind, 1);
    c->waits_for_deadline = true;
    c->task.deadline.ns = 2 * NS_PER_SEC;
    task_start(&fixture.s, &c->task);
    /* While a request is in flight, that request's timeout applies instead of the task's
     * deadline. */
    fixture.s.now.ns = 3 * NS_PER_SEC;
    tasks_on_iteration(&fixture.s);
    assert_int_equal(fixture.n_ended, 0);
    fixture.s.now.ns = NS_PER_SEC;
    deliver_reply(&fixture.requests[0]);
    tasks_on_iteration(&fixture.s);
    assert_int_equal(fixture.n_ended, 0);
    fixture.s.now.ns = 2 * NS_PER_SEC;
    tasks_on_iteration(&fixture.s);
    tasks_on_iteration(&fixture.s);
    assert_int_equal(fixture.n_ended, 1);
    assert_int_equal(fixture.n_ready, 1);
    assert_int_equal(fixture.n_failed, 0);
    teardown();
}

static void disconnect_ends_task_unless_it_outlives_client(void **state)
{
    (void)state;
    setup();
    task_start(&fixture.s, &new_task(0, &plain_kind, 3)->task);
    task_start(&fixture.s, &new_task(1, &outliving_kind, 3)->task);
    fixture.replies[0].client_ctx = fixture.replies[1].client_ctx = NULL;
    tasks_on_iteration(&fixture.s);
    assert_int_equal(fixture.n_ended, 0); /* Both tasks still have a request in flight. */
    for (uint32_t i = 0; i < 4; i++) {
        for (uint32_t k = i == 0 ? 0 : fixture.n_requests - 1; k < fixture.n_requests; k++)
            deliver_reply(&fixture.requests[k]);
        tasks_on_iteration(&fixture.s);
        if (i == 0) assert_int_equal(fixture.n_failed, 1);
        if (fixture.n_ended == 2) break;
    }
    assert_int_equal(fixture.n_ended, 2);
    assert_int_equal(fixture.n_failed, 1);
    /* The first task stopped after one request, and the second made all three. */
    assert_int_equal(fixture.n_requests, 4);
    teardown();
}

static void only_scanning_tasks_are_limited_per_iteration(void **state)
{
    (void)state;
    setup();
    for (uint32_t i = 0; i < 20; i++)
        task_start(&fixture.s, &new_task(i, &scanning_kind, 1)->task);
    for (uint32_t i = 20; i < 30; i++)
        task_start(&fixture.s, &new_task(i, &plain_kind, 1)->task);
    for (uint32_t i = 0; i < 30; i++)
        deliver_reply(&fixture.requests[i]);
    assert_true(tasks_on_iteration(&fixture.s));
    assert_int_equal(fixture.n_ended, 16 + 10);
    assert_false(tasks_on_iteration(&fixture.s));
    assert_int_equal(fixture.n_ended, 30);
    teardown();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(immediate_replies_finish_task_without_recursion),
        cmocka_unit_test(task_ends_once_at_its_deadline),
        cmocka_unit_test(disconnect_ends_task_unless_it_outlives_client),
        cmocka_unit_test(only_scanning_tasks_are_limited_per_iteration),
    };
    return cmocka_run_group_tests_name("task", tests, NULL, NULL);
}
