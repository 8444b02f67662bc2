/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the timeouts of requests that a cutover holds and then moves to another shard. */
#include "route/reroute.h"

#include <stdlib.h>

#include "mem_test_alloc.h"
#include "route/cutover.h"
#include "route/request_wait.h"
#include "server/rooms.h"
#include "unit.h"

enum { TIMEOUT_MS = 5000, SOURCE = 1, DESTINATION = 2 };

static struct {
    struct mem mem;
    struct server s;
    struct rooms rooms;
    struct group_state gs;
    struct client_ctx client_ctx;
    struct pending_reply reply;
    struct request_queue queue;
    struct request write;
    struct policy policy;
} w;

/* ---- stubs for other modules: every key belongs to DESTINATION ---- */

bool request_decode(struct server *s, struct forward f, struct decoded_request *d)
{
    (void)s, (void)f;
    *d = (struct decoded_request){.n_commands = 0};
    return true;
}

void decoded_request_free(struct server *s, struct decoded_request *d)
{
    (void)s, (void)d;
}

bool request_find_group_of_keys(const struct server *s, uint8_t database,
                                const struct decoded_request *d, struct group_id *group)
{
    (void)s, (void)database, (void)d;
    group->v = DESTINATION;
    return true;
}

const struct policy *policy_of_group(const struct server *s, struct group_id group)
{
    (void)s, (void)group;
    return &w.policy;
}

bool request_keys_belong_to_group(struct server *s, struct group_id group,
                                  const struct decoded_request *d)
{
    (void)s, (void)d;
    return group.v == DESTINATION;
}

bool request_database_was_swapped(const struct server *s, const struct request *r)
{
    (void)s, (void)r;
    return false;
}

struct group_state *server_group_state_ensure(struct server *s, struct group_id group)
{
    (void)s, (void)group;
    return &w.gs;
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

void blocked_on_metadata_change(struct server *s)
{
    (void)s;
    abort();
}

/* ---- tests ---- */

static void pass_ms(uint64_t ms)
{
    w.s.now.ns += ms * NS_PER_MS;
}

static uint64_t left_ms(void)
{
    return (w.write.deadline.ns - w.s.now.ns) / NS_PER_MS;
}

/* Creates a client's write to SOURCE that times out after `timeout_ms`. */
static void begin(uint64_t timeout_ms)
{
    memset(&w, 0, sizeof w);
    w.mem = mem_for_test();
    w.s.mem = &w.mem;
    w.s.config.limits.request_timeout_ns = TIMEOUT_MS * NS_PER_MS;
    rooms_give(&w.rooms, &w.s, &w.gs);
    w.rooms.route.timers = heap_new(&w.mem);
    w.queue.client_ctx = &w.client_ctx;
    w.client_ctx.first_reply = &w.reply;
    w.reply.source_request = &w.write;
    w.write = (struct request){.kind = FORWARD_COMMANDS,
                               .origin = FROM_CLIENT,
                               .state = REQUEST_WAITING,
                               .group = {SOURCE},
                               .writes = true,
                               .deadline = {timeout_ms * NS_PER_MS},
                               .body = buf_new(&w.mem)};
    forward_encode(&w.write.body,
                   &(struct forward){.kind = FORWARD_COMMANDS, .resp_version = 2, .n_commands = 1});
    forward_put_command(&w.write.body, &BYTES_OF("INCR"), 1);
}

static void end(void)
{
    buf_free(&w.write.body);
    heap_free(&w.rooms.route.timers);
    hmap_free(&w.gs.route->wait_lists);
    assert_int_equal(w.mem.used, 0);
}

static void a_write_that_waited_for_locked_keys_is_held_like_others(void **state)
{
    (void)state;
    begin(TIMEOUT_MS / 2);
    w.write.hit_key_lock = true;
    pass_ms(100);
    (void)cutover_handle_refusal(&w.s, &w.write, (struct forward){.kind = FORWARD_COMMANDS});
    assert_int_equal(left_ms(), TIMEOUT_MS - 100);
    end();
}

/* The first timeout is that of a write that waits for locked keys on this server. The second
 * is that of a forwarded write, which the source's leader has returned. */
static void a_moved_write_outlasts_the_longest_wait_at_its_new_leader(void **state)
{
    static const uint64_t timeouts_ms[] = {TIMEOUT_MS / 2, TIMEOUT_MS};

    (void)state;
    for (size_t i = 0; i < sizeof timeouts_ms / sizeof *timeouts_ms; i++) {
        begin(timeouts_ms[i]);
        pass_ms(TIMEOUT_MS / 2 - 1);
        w.s.meta.version = w.s.meta.version_keyspaces = 1;
        reroute_queue(&w.s, &w.queue);
        assert_int_equal(w.write.group.v, DESTINATION);
        assert_int_equal(left_ms(), TIMEOUT_MS);
        end();
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_write_that_waited_for_locked_keys_is_held_like_others),
        cmocka_unit_test(a_moved_write_outlasts_the_longest_wait_at_its_new_leader),
    };
    return cmocka_run_group_tests_name("reroute", tests, NULL, NULL);
}
