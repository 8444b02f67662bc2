/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the queues that keep one client's requests to a shard in order (invariants L1 to L3 in
 * route/request/request_queue.h). Also tests wait lists, which hold the queues that wait for the
 * same resource, such as a lock. */
#include "route/request/request_queue.h"

#include "mem_test_alloc.h"
#include "route/request/paxos_prefetch.h"
#include "route/request/request_wait.h"
#include "route/request/reroute.h"
#include "route/request/source_positions.h"
#include "server/module_states.h"
#include "unit.h"

enum { N_REQUESTS = 8 };

static struct {
    struct mem mem;
    struct server s;
    struct module_states modules;
    struct group_state gs;
    struct client_ctx client_ctx;
    struct pending_reply replies[N_REQUESTS];
    struct request requests[N_REQUESTS];
    uint64_t next_serial;
    /* Indexes into `requests`, in the order in which request_try_dispatch() was called. */
    uint32_t tried[N_REQUESTS], n_tried;
    bool is_blocked[N_REQUESTS];
    /* The resource that each request needs, or 0. The request waits unless that resource equals
     * `free_resource`. */
    uint64_t needed_resource[N_REQUESTS];
    uint64_t free_resource;
    /* The number of finished requests, and the id of an unreachable server. */
    uint32_t n_finished, unreachable_server;
} fixture;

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
    return &fixture.gs;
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

static void send_request(uint32_t i, uint64_t term)
{
    struct request *r = &fixture.requests[i];

    r->destination.server.v = 2;
    r->destination.term.v = term;
    r->destination.conn.v = 9;
    r->state = REQUEST_SENT;
    request_queue_mark_in_flight(&fixture.s, r, false);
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
    return id.v != fixture.unreachable_server;
}

void request_finish(struct server *s, struct request *r, const struct forward_reply *reply,
                    enum error_code error)
{
    assert_null(reply);
    assert_int_equal(error, ERROR_NOLEADER);
    request_queue_remove(s, r);
    fixture.n_finished++;
}

bool request_try_dispatch(struct server *s, struct group_state *gs, struct request *r)
{
    const uint32_t i = (uint32_t)(r - fixture.requests);
    (void)s;
    (void)gs;
    fixture.tried[fixture.n_tried++] = i;
    r->wait.resource = 0;
    if (fixture.is_blocked[i]) return false;
    if (fixture.needed_resource[i] != 0 && fixture.needed_resource[i] != fixture.free_resource) {
        r->wait.resource = fixture.needed_resource[i];
        return false;
    }
    if (fixture.needed_resource[i] != 0) fixture.free_resource = 0;
    send_request(i, 1);
    return true;
}

/* ---- helpers ---- */

static void setup(void)
{
    memset(&fixture, 0, sizeof fixture);
    fixture.mem = mem_for_test();
    fixture.s.mem = &fixture.mem;
    module_states_attach(&fixture.modules, &fixture.s, &fixture.gs);
    fixture.client_ctx.server = &fixture.s;
    fixture.modules.route.peer_request_queues = hmap_new(&fixture.mem);
}

static void teardown(void)
{
    for (uint32_t i = 0; i < N_REQUESTS; i++)
        request_queue_remove(&fixture.s, &fixture.requests[i]);
    assert_null(fixture.client_ctx.request_queues);
    assert_null(fixture.gs.route->request_queues);
    assert_int_equal(fixture.gs.route->wait_lists.count, 0);
    hmap_free(&fixture.gs.route->wait_lists);
    hmap_free(&fixture.modules.route.peer_request_queues);
    assert_int_equal(fixture.mem.used, 0);
}

static void make_waiting(uint32_t i)
{
    fixture.requests[i].state = REQUEST_WAITING;
    request_queue_mark_waiting(&fixture.s, &fixture.requests[i]);
}

static void add_client_request(uint32_t i)
{
    fixture.replies[i].client_ctx = &fixture.client_ctx;
    fixture.requests[i] = (struct request){.origin = FROM_CLIENT,
                                           .serial = ++fixture.next_serial,
                                           .reply = &fixture.replies[i],
                                           .timer.position = 1};
}

static void add_peer_request(uint32_t i, uint32_t peer, uint64_t client)
{
    fixture.requests[i] = (struct request){.origin = FROM_PEER,
                                           .serial = ++fixture.next_serial,
                                           .sender.server = {peer},
                                           .timer.position = 1,
                                           .sender.request_id = client << FORWARD_COUNT_BITS | i};
}

static bool may_send(uint32_t i, uint32_t target, uint64_t term, uint64_t conn)
{
    return request_queue_may_send(request_queue_find(&fixture.client_ctx, (struct group_id){0}),
                                  &fixture.requests[i],
                                  (struct request_path){{target}, {term}, {conn}});
}

/* ---- tests ---- */

static void in_flight_request_restricts_next_to_same_path(void **state)
{
    (void)state;
    setup();
    add_client_request(0);
    add_client_request(1);
    assert_true(may_send(0, 2, 1, 9));
    send_request(0, 1);
    assert_true(may_send(1, 2, 1, 9));
    assert_false(may_send(1, 3, 1, 9)); /* Different leader. */
    assert_false(may_send(1, 2, 2, 9)); /* Different term. */
    assert_false(may_send(1, 2, 1, 8)); /* Different connection. */
    assert_false(may_send(1, 2, 0, 9)); /* No specific term. */
    request_queue_clear_in_flight(&fixture.s, &fixture.requests[0], false);
    assert_true(may_send(1, 3, 0, 8)); /* No request is in flight any more. */
    teardown();
}

static void returned_request_waits_first_and_detects_overtaking(void **state)
{
    (void)state;
    setup();
    for (uint32_t i = 0; i < 3; i++) {
        add_client_request(i);
        send_request(i, 1);
    }
    add_client_request(3);
    make_waiting(3);
    assert_false(request_was_overtaken(&fixture.requests[0]));
    request_queue_clear_in_flight(&fixture.s, &fixture.requests[0], false);
    make_waiting(0);
    assert_ptr_equal(fixture.requests[0].queue->first_waiting, &fixture.requests[0]);
    assert_false(may_send(3, 2, 1, 9));
    request_queue_mark_executed(&fixture.requests[1]);
    assert_true(request_was_overtaken(&fixture.requests[0]));
    assert_false(request_was_overtaken(&fixture.requests[2]));
    request_queue_clear_in_flight(&fixture.s, &fixture.requests[1], false);
    assert_false(fixture.gs.needs_retry);
    /* This was the last request in flight. */
    request_queue_clear_in_flight(&fixture.s, &fixture.requests[2], false);
    assert_true(fixture.gs.needs_retry);
    teardown();
}

static void waiting_request_blocks_only_its_own_client(void **state)
{
    (void)state;
    setup();
    add_peer_request(0, 2, 7);
    add_peer_request(1, 2, 8);
    add_peer_request(2, 2, 7);
    add_peer_request(3, 3, 7); /* The same client number, but from another server. */
    assert_false(request_queue_peer_must_wait(&fixture.s, &fixture.requests[0]));
    make_waiting(0);
    assert_false(request_queue_peer_must_wait(&fixture.s, &fixture.requests[1]));
    assert_true(request_queue_peer_must_wait(&fixture.s, &fixture.requests[2]));
    assert_false(request_queue_peer_must_wait(&fixture.s, &fixture.requests[3]));
    for (uint32_t i = 1; i < 4; i++)
        make_waiting(i);
    fixture.is_blocked[0] = true;
    request_queues_retry(&fixture.s, &fixture.gs);
    assert_int_equal(fixture.n_tried, 3);
    assert_int_equal(fixture.tried[0], 0);
    assert_int_equal(fixture.tried[1], 1);
    assert_int_equal(fixture.tried[2], 3);
    request_queues_verify(&fixture.gs);
    fixture.is_blocked[0] = false;
    request_queues_retry(&fixture.s, &fixture.gs);
    assert_int_equal(fixture.n_tried, 5);
    assert_int_equal(fixture.tried[4], 2);
    teardown();
}

/* Creates requests 0 to n - 1, each from a different client, and makes all of them wait
 * for resource 5. */
static void setup_wait_list(uint32_t n)
{
    setup();
    for (uint32_t i = 0; i < n; i++) {
        add_peer_request(i, 2 + i % 2, i);
        fixture.needed_resource[i] = 5;
        make_waiting(i);
    }
    request_queues_retry(&fixture.s, &fixture.gs);
    assert_int_equal(fixture.n_tried, n);
    assert_null(fixture.gs.route->request_queues);
    /* Requests that wait for a resource are not tried again. */
    request_queues_retry(&fixture.s, &fixture.gs);
    assert_int_equal(fixture.n_tried, n);
    fixture.n_tried = 0;
}

static const struct shard_lock_queue *wait_list(void)
{
    return hmap_find(&fixture.gs.route->wait_lists, 5);
}

static void wait_list_is_served_in_order_until_one_blocks(void **state)
{
    (void)state;
    setup_wait_list(4);
    assert_int_equal(wait_list()->n, 4);
    wait_list_on_resource_released(&fixture.s, &fixture.gs, 6);
    assert_int_equal(fixture.n_tried, 0);
    for (uint32_t i = 0; i < 2; i++) {
        fixture.free_resource = 5;
        wait_list_on_resource_released(&fixture.s, &fixture.gs, 5);
        assert_int_equal(fixture.n_tried, 2 * i + 2);
        assert_int_equal(fixture.tried[2 * i], i);
        assert_int_equal(fixture.tried[2 * i + 1], i + 1);
        assert_int_equal(wait_list()->n, 3 - i);
    }
    teardown();
}

static void waiter_blocked_for_other_reason_leaves_wait_list(void **state)
{
    (void)state;
    setup_wait_list(3);
    /* Request 0 now fails for another reason, so it returns to the group's list of
     * queues. */
    fixture.is_blocked[0] = true;
    fixture.needed_resource[1] = 6;
    fixture.free_resource = 5;
    wait_list_on_resource_released(&fixture.s, &fixture.gs, 5);
    assert_int_equal(fixture.n_tried, 3);
    assert_null(wait_list());
    assert_ptr_equal(fixture.gs.route->request_queues, fixture.requests[0].queue);
    assert_null(fixture.gs.route->request_queues->list_next);
    assert_int_equal(fixture.requests[2].state, REQUEST_SENT);
    request_queue_clear_in_flight(&fixture.s, &fixture.requests[2], false);
    teardown();
}

static void wait_list_drops_timed_out_and_unreachable_waiters(void **state)
{
    (void)state;
    setup_wait_list(5);
    fixture.gs.needs_retry = false;
    request_leave_wait_list(&fixture.s, &fixture.requests[1]);
    assert_true(fixture.gs.needs_retry);
    assert_ptr_equal(fixture.gs.route->request_queues, fixture.requests[1].queue);
    assert_int_equal(wait_list()->n, 4);
    fixture.unreachable_server = 2; /* Requests 0, 2 and 4 came from server 2. */
    fixture.free_resource = 5;
    wait_list_on_resource_released(&fixture.s, &fixture.gs, 5);
    assert_int_equal(fixture.n_finished, 3);
    assert_int_equal(fixture.n_tried, 1);
    assert_int_equal(fixture.tried[0], 3);
    teardown();
}

static void waiters_are_retried_in_order_when_the_leader_changes(void **state)
{
    (void)state;
    setup_wait_list(3);
    wait_lists_retry_all(&fixture.s, &fixture.gs);
    assert_null(wait_list());
    fixture.free_resource = 5;
    request_queues_retry(&fixture.s, &fixture.gs);
    assert_int_equal(fixture.n_finished, 0);
    assert_int_equal(fixture.n_tried, 3);
    for (uint32_t i = 0; i < 3; i++)
        assert_int_equal(fixture.tried[i], i);
    teardown();
}

static void waiters_fail_on_lost_leadership_or_disconnect(void **state)
{
    (void)state;
    setup_wait_list(3);
    wait_lists_fail_all(&fixture.s, &fixture.gs);
    assert_int_equal(fixture.n_finished, 3);
    assert_null(wait_list());
    add_client_request(3);
    fixture.needed_resource[3] = 5;
    make_waiting(3);
    request_queues_retry(&fixture.s, &fixture.gs);
    assert_int_equal(wait_list()->n, 1);
    request_queues_on_disconnect(&fixture.client_ctx);
    assert_int_equal(fixture.n_finished, 4);
    teardown();
}

static void request_waiting_for_locked_keys_outlives_client(void **state)
{
    (void)state;
    setup();
    add_client_request(0);
    const uint64_t ticket = fixture.needed_resource[0] = fixture.requests[0].serial;
    make_waiting(0);
    request_queues_retry(&fixture.s, &fixture.gs);
    assert_null(fixture.gs.route->request_queues);
    /* n_lock_waiters counts only queues that wait for a LOCK, not for a transaction. */
    assert_int_equal(fixture.modules.route.n_lock_waiters, 0);
    request_queues_on_disconnect(&fixture.client_ctx);
    assert_int_equal(fixture.n_finished, 0);
    fixture.free_resource = ticket;
    wait_list_on_resource_released(&fixture.s, &fixture.gs, ticket);
    assert_int_equal(fixture.requests[0].state, REQUEST_SENT);
    request_queue_clear_in_flight(&fixture.s, &fixture.requests[0], false);
    teardown();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(in_flight_request_restricts_next_to_same_path),
        cmocka_unit_test(returned_request_waits_first_and_detects_overtaking),
        cmocka_unit_test(waiting_request_blocks_only_its_own_client),
        cmocka_unit_test(wait_list_is_served_in_order_until_one_blocks),
        cmocka_unit_test(waiter_blocked_for_other_reason_leaves_wait_list),
        cmocka_unit_test(wait_list_drops_timed_out_and_unreachable_waiters),
        cmocka_unit_test(waiters_fail_on_lost_leadership_or_disconnect),
        cmocka_unit_test(waiters_are_retried_in_order_when_the_leader_changes),
        cmocka_unit_test(request_waiting_for_locked_keys_outlives_client),
    };
    return cmocka_run_group_tests_name("request_queue", tests, NULL, NULL);
}
