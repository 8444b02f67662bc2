/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the timeouts of requests that a cutover holds and then moves to another shard. */
#include "route/request/reroute.h"

#include <stdlib.h>

#include "mem_test_alloc.h"
#include "route/request/cutover.h"
#include "route/request/reply_flow.h"
#include "route/request/request_queue.h"
#include "route/request/request_wait.h"
#include "server/module_states.h"
#include "unit.h"

enum { TIMEOUT_MS = 5000, SOURCE = 1, DESTINATION = 2 };

static struct {
    struct mem mem;
    struct server s;
    struct module_states modules;
    struct group_state gs;
    struct client_ctx client_ctx;
    struct pending_reply reply;
    struct request_queue queue;
    struct request write;
    struct policy policy;
} fixture;

/* ---- stubs for other modules: every key belongs to DESTINATION ---- */

const struct decoded_request *request_decode(struct request *r)
{
    static const struct decoded_request no_commands;

    (void)r;
    return &no_commands;
}

bool request_find_group_of_keys(const struct server *s, struct request *r, struct group_id *group)
{
    (void)s, (void)r;
    group->v = DESTINATION;
    return true;
}

const struct policy *policy_of_group(const struct server *s, struct group_id group)
{
    (void)s, (void)group;
    return &fixture.policy;
}

bool request_keys_belong_to_group(const struct server *s, struct request *r)
{
    (void)s;
    return r->group.v == DESTINATION;
}

bool request_database_was_swapped(const struct server *s, const struct request *r)
{
    (void)s, (void)r;
    return false;
}

struct group_state *server_group_state_ensure(struct server *s, struct group_id group)
{
    (void)s, (void)group;
    return &fixture.gs;
}

void group_state_schedule_retry(struct server *s, struct group_state *gs)
{
    (void)s, (void)gs;
}

void request_queue_remove(struct server *s, struct request *r)
{
    (void)s;
    r->queue = NULL;
}

void request_enter_state(struct server *s, struct request *r, enum request_state state)
{
    (void)s;
    r->state = state;
}

/* ---- stubs that these tests must not reach ---- */

void request_finish(struct server *s, struct request *r, const struct forward_reply *reply,
                    enum error_code error)
{
    (void)s, (void)r, (void)reply, (void)error;
    abort();
}

void request_finish_with_bytes(struct server *s, struct request *r, struct bytes bytes)
{
    (void)s, (void)r, (void)bytes;
    abort();
}

void request_replace_body(struct request *r, struct buf body)
{
    (void)r, (void)body;
    abort();
}

void request_requeue(struct server *s, struct request *r)
{
    (void)s, (void)r;
    abort();
}

void request_free(struct server *s, struct request *r)
{
    (void)s, (void)r;
    abort();
}

void request_leave_state(struct server *s, struct request *r)
{
    (void)s, (void)r;
    abort();
}

void request_submit(struct server *s, struct request *r)
{
    (void)s, (void)r;
    abort();
}

void request_refuse_to_peer(struct server *s, struct group_state *gs, struct request *r,
                            enum forward_status status)
{
    (void)s, (void)gs, (void)r, (void)status;
    abort();
}

struct client_ctx *request_client_ctx(const struct request *r)
{
    (void)r;
    abort();
}

void request_queue_insert(struct request_queue *queue, struct request *r)
{
    (void)queue, (void)r;
    abort();
}

bool request_was_overtaken(const struct request *r)
{
    (void)r;
    abort();
}

void request_leave_wait_list(struct server *s, struct request *r)
{
    (void)s, (void)r;
    abort();
}

void reply_flow_end_run(struct server *s, const struct request *r)
{
    (void)s, (void)r;
    abort();
}

/* ---- tests ---- */

static void advance_ms(uint64_t ms)
{
    fixture.s.now.ns += ms * NS_PER_MS;
}

static uint64_t remaining_ms(void)
{
    return (fixture.write.deadline.ns - fixture.s.now.ns) / NS_PER_MS;
}

/* Creates a client's write to SOURCE that times out after `timeout_ms`. */
static void setup(uint64_t timeout_ms)
{
    memset(&fixture, 0, sizeof fixture);
    fixture.mem = mem_for_test();
    fixture.s.mem = &fixture.mem;
    fixture.s.config.limits.request_timeout_ns = TIMEOUT_MS * NS_PER_MS;
    module_states_attach(&fixture.modules, &fixture.s, &fixture.gs);
    fixture.modules.route.timers = heap_new(&fixture.mem);
    fixture.queue.client_ctx = &fixture.client_ctx;
    fixture.client_ctx.first_reply = &fixture.reply;
    fixture.reply.source_request = &fixture.write;
    fixture.write = (struct request){.kind = FORWARD_COMMANDS,
                                     .origin = FROM_CLIENT,
                                     .state = REQUEST_WAITING,
                                     .group = {SOURCE},
                                     .writes = true,
                                     .deadline = {timeout_ms * NS_PER_MS},
                                     .body = buf_new(&fixture.mem)};
    forward_encode(&fixture.write.body,
                   &(struct forward){.kind = FORWARD_COMMANDS, .resp_version = 2, .n_commands = 1});
    forward_put_command(&fixture.write.body, &BYTES_OF("INCR"), 1);
}

static void teardown(void)
{
    buf_free(&fixture.write.body);
    heap_free(&fixture.modules.route.timers);
    hmap_free(&fixture.gs.route->wait_lists);
    assert_int_equal(fixture.mem.used, 0);
}

static void cutover_extends_timeout_of_write_on_locked_keys(void **state)
{
    (void)state;
    setup(TIMEOUT_MS / 2);
    fixture.write.wait.hit_key_lock = true;
    advance_ms(100);
    (void)cutover_handle_refusal(&fixture.s, &fixture.write);
    assert_int_equal(remaining_ms(), TIMEOUT_MS - 100);
    teardown();
}

/* The first timeout is that of a write that waits for locked keys on this server. The second
 * is that of a forwarded write, which the source's leader has returned. */
static void rerouted_write_gets_full_timeout(void **state)
{
    static const uint64_t timeouts_ms[] = {TIMEOUT_MS / 2, TIMEOUT_MS};

    (void)state;
    for (size_t i = 0; i < sizeof timeouts_ms / sizeof *timeouts_ms; i++) {
        setup(timeouts_ms[i]);
        advance_ms(TIMEOUT_MS / 2 - 1);
        fixture.s.meta.version = fixture.s.meta.version_keyspaces = 1;
        reroute_queue(&fixture.s, &fixture.queue);
        assert_int_equal(fixture.write.group.v, DESTINATION);
        assert_int_equal(remaining_ms(), TIMEOUT_MS);
        teardown();
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(cutover_extends_timeout_of_write_on_locked_keys),
        cmocka_unit_test(rerouted_write_gets_full_timeout),
    };
    return cmocka_run_group_tests_name("reroute", tests, NULL, NULL);
}
