/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the queues that keep one client's requests to a shard in order (invariants L1 to
 * L3 in route/request_queue.h). Also tests "lines", which list the queues that wait for
 * the same resource, such as a lock. */
#include "route/request_queue.h"

#include "mem_test_alloc.h"
#include "route/prefetch.h"
#include "route/request_wait.h"
#include "route/reroute.h"
#include "route/source_positions.h"
#include "server/rooms.h"
#include "unit.h"

enum { MANY = 8 };

static struct {
    struct mem mem;
    struct server s;
    struct rooms rooms;
    struct group_state gs;
    struct client_ctx client_ctx;
    struct pending_reply answers[MANY];
    struct request requests[MANY];
    uint64_t next_serial;
    /* Indexes into `requests`, in the order in which request_try_dispatch() was called. */
    uint32_t tried[MANY], n_tried;
    bool stuck[MANY];
    /* The resource that each request needs, or 0. The request waits unless that resource
     * equals `free`. */
    uint64_t wants[MANY];
    uint64_t free;
    /* The number of finished requests, and the id of an unreachable server. */
    uint32_t finished, gone;
} w;

/* ---- stubs for other modules ---- */

void source_positions_cancel_check(struct client_ctx *c)
{
    (void)c;
}

void reroute_fail_outdated_requests(struct server *s, struct request_queue *queue)
{
    (void)s, (void)queue;
}

void reroute_retry_client(struct server *s, const struct client_ctx *c)
{
    (void)s, (void)c;
}

void request_restart_lock_wait(struct server *s, struct request *r)
{
    (void)s, (void)r;
}

struct instant server_request_deadline(const struct server *s, uint64_t bytes)
{
    (void)bytes;
    return s->now;
}

void reroute_queue(struct server *s, struct request_queue *queue)
{
    (void)s, (void)queue;
}

struct group_state *server_group_state_ensure(struct server *s, struct group_id group)
{
    (void)s;
    (void)group;
    return &w.gs;
}

void group_state_schedule_retry(struct server *s, struct group_state *gs)
{
    (void)s;
    gs->needs_retry = true;
}

void group_state_mark_dirty(struct server *s, struct group_state *gs)
{
    (void)s;
    (void)gs;
}

struct client_ctx *request_client_ctx(const struct request *r)
{
    return r->origin == FROM_CLIENT ? r->reply->client_ctx : NULL;
}

static void send(uint32_t i, uint64_t term)
{
    struct request *r = &w.requests[i];

    r->target.v = 2;
    r->term.v = term;
    r->conn.v = 9;
    r->state = REQUEST_SENT;
    request_queue_mark_in_flight(&w.s, r, false);
}

void paxos_prefetch_lost_slots(struct server *s, struct group_state *gs,
                               struct request_queue *queue)
{
    (void)s;
    (void)gs;
    (void)queue;
}

bool peer_is_reachable(const struct server *s, struct server_id id)
{
    (void)s;
    return id.v != w.gone;
}

void request_finish(struct server *s, struct request *r, const struct forward_reply *reply,
                    enum error_code error)
{
    assert_null(reply);
    assert_int_equal(error, ERROR_NOLEADER);
    request_queue_remove(s, r);
    w.finished++;
}

bool request_try_dispatch(struct server *s, struct group_state *gs, struct request *r)
{
    const uint32_t i = (uint32_t)(r - w.requests);
    (void)s;
    (void)gs;
    w.tried[w.n_tried++] = i;
    r->awaited_resource = 0;
    if (w.stuck[i]) return false;
    if (w.wants[i] != 0 && w.wants[i] != w.free) {
        r->awaited_resource = w.wants[i];
        return false;
    }
    if (w.wants[i] != 0) w.free = 0;
    send(i, 1);
    return true;
}

/* ---- helpers ---- */

static void begin(void)
{
    memset(&w, 0, sizeof w);
    w.mem = mem_for_test();
    w.s.mem = &w.mem;
    rooms_give(&w.rooms, &w.s, &w.gs);
    w.client_ctx.server = &w.s;
    w.rooms.route.peer_request_queues = hmap_new(&w.mem);
}

static void end(void)
{
    for (uint32_t i = 0; i < MANY; i++)
        request_queue_remove(&w.s, &w.requests[i]);
    assert_null(w.client_ctx.request_queues);
    assert_null(w.gs.route->request_queues);
    assert_int_equal(w.gs.route->wait_lists.count, 0);
    hmap_free(&w.gs.route->wait_lists);
    hmap_free(&w.rooms.route.peer_request_queues);
    assert_int_equal(w.mem.used, 0);
}

static void wait_here(uint32_t i)
{
    w.requests[i].state = REQUEST_WAITING;
    request_queue_mark_waiting(&w.s, &w.requests[i]);
}

static void ask(uint32_t i)
{
    w.answers[i].client_ctx = &w.client_ctx;
    w.requests[i] = (struct request){.origin = FROM_CLIENT,
                                     .serial = ++w.next_serial,
                                     .reply = &w.answers[i],
                                     .timer.position = 1};
}

static void ask_as_peer(uint32_t i, uint32_t peer, uint64_t client)
{
    w.requests[i] = (struct request){.origin = FROM_PEER,
                                     .serial = ++w.next_serial,
                                     .peer = {peer},
                                     .timer.position = 1,
                                     .peer_id = client << FORWARD_COUNT_BITS | i};
}

static bool may_go(uint32_t i, uint32_t target, uint64_t term, uint64_t conn)
{
    return request_queue_may_send(request_queue_find(&w.client_ctx, (struct group_id){0}),
                                  &w.requests[i], (struct request_path){{target}, {term}, {conn}});
}

/* ---- tests ---- */

static void beside_what_is_out_only_the_same_way_is_open(void **state)
{
    (void)state;
    begin();
    ask(0);
    ask(1);
    assert_true(may_go(0, 2, 1, 9));
    send(0, 1);
    assert_true(may_go(1, 2, 1, 9));
    assert_false(may_go(1, 3, 1, 9)); /* Different leader. */
    assert_false(may_go(1, 2, 2, 9)); /* Different term. */
    assert_false(may_go(1, 2, 1, 8)); /* Different connection. */
    assert_false(may_go(1, 2, 0, 9)); /* No specific term. */
    request_queue_clear_in_flight(&w.s, &w.requests[0], false);
    assert_true(may_go(1, 3, 0, 8)); /* No request is in flight any more. */
    end();
}

static void what_comes_back_waits_in_front_and_is_given_up_once_passed(void **state)
{
    (void)state;
    begin();
    for (uint32_t i = 0; i < 3; i++) {
        ask(i);
        send(i, 1);
    }
    ask(3);
    wait_here(3);
    assert_false(request_was_overtaken(&w.requests[0]));
    request_queue_clear_in_flight(&w.s, &w.requests[0], false);
    wait_here(0);
    assert_ptr_equal(w.requests[0].queue->first_waiting, &w.requests[0]);
    assert_false(may_go(3, 2, 1, 9));
    request_queue_mark_executed(&w.requests[1]);
    assert_true(request_was_overtaken(&w.requests[0]));
    assert_false(request_was_overtaken(&w.requests[2]));
    request_queue_clear_in_flight(&w.s, &w.requests[1], false);
    assert_false(w.gs.needs_retry);
    /* This was the last request in flight. */
    request_queue_clear_in_flight(&w.s, &w.requests[2], false);
    assert_true(w.gs.needs_retry);
    end();
}

static void one_that_waits_holds_up_its_client_alone(void **state)
{
    (void)state;
    begin();
    ask_as_peer(0, 2, 7);
    ask_as_peer(1, 2, 8);
    ask_as_peer(2, 2, 7);
    ask_as_peer(3, 3, 7); /* The same client number, but from another server. */
    assert_false(request_queue_peer_must_wait(&w.s, &w.requests[0]));
    wait_here(0);
    assert_false(request_queue_peer_must_wait(&w.s, &w.requests[1]));
    assert_true(request_queue_peer_must_wait(&w.s, &w.requests[2]));
    assert_false(request_queue_peer_must_wait(&w.s, &w.requests[3]));
    for (uint32_t i = 1; i < 4; i++)
        wait_here(i);
    w.stuck[0] = true;
    request_queues_retry(&w.s, &w.gs);
    assert_int_equal(w.n_tried, 3);
    assert_int_equal(w.tried[0], 0);
    assert_int_equal(w.tried[1], 1);
    assert_int_equal(w.tried[2], 3);
    request_queues_verify(&w.gs);
    w.stuck[0] = false;
    request_queues_retry(&w.s, &w.gs);
    assert_int_equal(w.n_tried, 5);
    assert_int_equal(w.tried[4], 2);
    end();
}

/* Creates requests 0 to n - 1, each from a different client, and makes all of them wait
 * for resource 5. */
static void line_up(uint32_t n)
{
    begin();
    for (uint32_t i = 0; i < n; i++) {
        ask_as_peer(i, 2 + i % 2, i);
        w.wants[i] = 5;
        wait_here(i);
    }
    request_queues_retry(&w.s, &w.gs);
    assert_int_equal(w.n_tried, n);
    assert_null(w.gs.route->request_queues);
    /* Requests that wait for a resource are not tried again. */
    request_queues_retry(&w.s, &w.gs);
    assert_int_equal(w.n_tried, n);
    w.n_tried = 0;
}

static const struct shard_lock_queue *line(void)
{
    return hmap_find(&w.gs.route->wait_lists, 5);
}

static void a_line_is_served_in_order_until_one_waits_again(void **state)
{
    (void)state;
    line_up(4);
    assert_int_equal(line()->n, 4);
    wait_list_on_resource_released(&w.s, &w.gs, 6);
    assert_int_equal(w.n_tried, 0);
    for (uint32_t i = 0; i < 2; i++) {
        w.free = 5;
        wait_list_on_resource_released(&w.s, &w.gs, 5);
        assert_int_equal(w.n_tried, 2 * i + 2);
        assert_int_equal(w.tried[2 * i], i);
        assert_int_equal(w.tried[2 * i + 1], i + 1);
        assert_int_equal(line()->n, 3 - i);
    }
    end();
}

static void one_that_is_refused_for_something_else_holds_up_nobody(void **state)
{
    (void)state;
    line_up(3);
    /* Request 0 now fails for another reason, so it returns to the group's list of
     * queues. */
    w.stuck[0] = true;
    w.wants[1] = 6;
    w.free = 5;
    wait_list_on_resource_released(&w.s, &w.gs, 5);
    assert_int_equal(w.n_tried, 3);
    assert_null(line());
    assert_ptr_equal(w.gs.route->request_queues, w.requests[0].queue);
    assert_null(w.gs.route->request_queues->list_next);
    assert_int_equal(w.requests[2].state, REQUEST_SENT);
    request_queue_clear_in_flight(&w.s, &w.requests[2], false);
    end();
}

static void a_line_lets_go_of_whose_time_is_over_and_whose_server_is_lost(void **state)
{
    (void)state;
    line_up(5);
    w.gs.needs_retry = false;
    request_leave_wait_list(&w.s, &w.requests[1]);
    assert_true(w.gs.needs_retry);
    assert_ptr_equal(w.gs.route->request_queues, w.requests[1].queue);
    assert_int_equal(line()->n, 4);
    w.gone = 2; /* Requests 0, 2 and 4 came from server 2. */
    w.free = 5;
    wait_list_on_resource_released(&w.s, &w.gs, 5);
    assert_int_equal(w.finished, 3);
    assert_int_equal(w.n_tried, 1);
    assert_int_equal(w.tried[0], 3);
    end();
}

static void waiters_are_retried_in_order_when_the_leader_changes(void **state)
{
    (void)state;
    line_up(3);
    wait_lists_retry_all(&w.s, &w.gs);
    assert_null(line());
    w.free = 5;
    request_queues_retry(&w.s, &w.gs);
    assert_int_equal(w.finished, 0);
    assert_int_equal(w.n_tried, 3);
    for (uint32_t i = 0; i < 3; i++)
        assert_int_equal(w.tried[i], i);
    end();
}

static void a_line_ends_with_its_leader_and_its_client(void **state)
{
    (void)state;
    line_up(3);
    wait_lists_fail_all(&w.s, &w.gs);
    assert_int_equal(w.finished, 3);
    assert_null(line());
    ask(3);
    w.wants[3] = 5;
    wait_here(3);
    request_queues_retry(&w.s, &w.gs);
    assert_int_equal(line()->n, 1);
    request_queues_on_disconnect(&w.client_ctx);
    assert_int_equal(w.finished, 4);
    end();
}

static void one_that_waits_for_claimed_keys_outlives_its_client(void **state)
{
    (void)state;
    begin();
    ask(0);
    const uint64_t ticket = w.wants[0] = w.requests[0].serial;
    wait_here(0);
    request_queues_retry(&w.s, &w.gs);
    assert_null(w.gs.route->request_queues);
    /* n_lock_waiters counts only queues that wait for a LOCK, not for a transaction. */
    assert_int_equal(w.rooms.route.n_lock_waiters, 0);
    request_queues_on_disconnect(&w.client_ctx);
    assert_int_equal(w.finished, 0);
    w.free = ticket;
    wait_list_on_resource_released(&w.s, &w.gs, ticket);
    assert_int_equal(w.requests[0].state, REQUEST_SENT);
    request_queue_clear_in_flight(&w.s, &w.requests[0], false);
    end();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(beside_what_is_out_only_the_same_way_is_open),
        cmocka_unit_test(what_comes_back_waits_in_front_and_is_given_up_once_passed),
        cmocka_unit_test(one_that_waits_holds_up_its_client_alone),
        cmocka_unit_test(a_line_is_served_in_order_until_one_waits_again),
        cmocka_unit_test(one_that_is_refused_for_something_else_holds_up_nobody),
        cmocka_unit_test(a_line_lets_go_of_whose_time_is_over_and_whose_server_is_lost),
        cmocka_unit_test(a_line_ends_with_its_leader_and_its_client),
        cmocka_unit_test(waiters_are_retried_in_order_when_the_leader_changes),
        cmocka_unit_test(one_that_waits_for_claimed_keys_outlives_its_client),
    };
    return cmocka_run_group_tests_name("lane", tests, NULL, NULL);
}
