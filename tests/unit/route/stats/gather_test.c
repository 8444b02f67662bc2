/* SPDX-License-Identifier: Apache-2.0 */
/* Tests route/stats/gather.c, which asks every server for a report on its replicas and
 * collects the replies. All other modules are stubs. */
#include "route/outage.h"
#include "route/stats/report.h"

#include <stdlib.h>

#include "mem_test_alloc.h"
#include "route/request/reroute.h"
#include "route/request/task.h"
#include "server/module_states.h"
#include "unit.h"

enum { N_PEERS = 2, REPLIES_MAX = 8 };

struct fixture {
    struct mem mem;
    struct server s;
    struct module_states modules;
    struct client_ctx client;
    struct meta_server servers[1 + N_PEERS];
    struct meta_server *server_ptrs[1 + N_PEERS];
    struct peer peers[1 + N_PEERS]; /* Indexed by server id - 1. */
    struct peer_conn conn;
    struct buf batch;
    uint32_t n_queries;
    struct report last_query; /* The last query that was sent to another server. */
    bool local_digests_ready;
    uint32_t n_digest_jobs; /* Number of local digest computations not yet freed. */
    struct pending_reply replies[REPLIES_MAX];
    uint32_t n_replies, n_ready;
    /* Each server's state in the last completed query. */
    enum gather_part_state final_states[1 + N_PEERS];
    uint64_t term_of_server_3; /* The term that server 3 reported for group 4. */
};

static struct fixture *fixture;

static struct fixture *fixture_new(void)
{
    struct fixture *r = calloc(1, sizeof *r);

    assert_non_null(r);
    r->mem = mem_for_test();
    r->s.mem = &r->mem;
    module_states_attach(&r->modules, &r->s, NULL);
    r->s.config.limits.request_timeout_ns = 5 * NS_PER_SEC;
    r->s.now.ns = 100 * NS_PER_SEC;
    r->s.identity.server.v = 1;
    r->s.prng = prng_seed(7);
    r->s.meta.servers = r->server_ptrs;
    r->s.meta.n_servers = 1 + N_PEERS;
    r->batch = buf_new(&r->mem);
    r->local_digests_ready = true;
    for (uint32_t i = 0; i <= N_PEERS; i++) {
        r->servers[i].id.v = i + 1;
        r->server_ptrs[i] = &r->servers[i];
        r->peers[i] = (struct peer){.id = {i + 1}, .send_conn = &r->conn, .incarnation = {9}};
        r->peers[i].last_contact = r->s.now;
    }
    fixture = r;
    return r;
}

static void fixture_free(struct fixture *r)
{
    tasks_free(&r->s);
    buf_free(&r->batch);
    assert_int_equal(r->n_digest_jobs, 0);
    assert_int_equal(r->mem.used, 0);
    free(r);
    fixture = NULL;
}

static void advance_ms(struct fixture *r, uint64_t ms)
{
    r->s.now.ns += ms * NS_PER_MS;
    tasks_on_iteration(&r->s);
}

static void on_gather_done(struct server *s, const struct gather *g, struct reply *r);

static void start_gather(struct fixture *r, enum report_kind kind)
{
    gather_start_for_client(&r->s, &r->client, kind, 1, on_gather_done);
}

static void deliver_report(struct fixture *r, uint32_t from, enum report_kind kind, uint64_t id)
{
    struct buf b = buf_new(&r->mem);
    const bool has_rows = kind != REPORT_DIGESTS_STARTED;
    const struct report head = {.kind = kind, .id = id, .n_rows = has_rows};
    const struct report_row row = {
        .group = {4}, .role = REPORT_FOLLOWER, .term = {from * 10}, .problem = BYTES_OF("none")};
    struct report decoded;

    report_encode(&b, &head);
    if (has_rows) report_put_row(&b, kind, &row);
    assert_true(report_decode(buf_bytes(&b), &decoded));
    gather_on_report(&r->s, (struct server_id){from}, &decoded);
    buf_free(&b); /* gather_on_report() must have copied the data that it keeps. */
    tasks_on_iteration(&r->s);
}

/* ---- stubs for other modules ---- */

void reroute_on_transaction_end(struct server *s, struct client_ctx *c)
{
    (void)s, (void)c;
}

struct digest_job {
    int unused;
};

struct digest_job *digest_job_start(struct server *s, uint32_t keyspace)
{
    assert_int_equal(keyspace, 1);
    fixture->n_digest_jobs++;
    return mem_alloc_zeroed(s->mem, sizeof(struct digest_job));
}

bool digest_job_poll(struct server *s, struct digest_job *d)
{
    (void)s;
    (void)d;
    return fixture->local_digests_ready;
}

uint32_t digest_job_get_rows(struct server *s, const struct digest_job *d, struct report_row **rows)
{
    (void)s;
    (void)d;
    *rows = NULL;
    return 0;
}

void digest_job_free(struct server *s, struct digest_job *d)
{
    fixture->n_digest_jobs--;
    mem_free(s->mem, d, sizeof *d);
}

uint32_t report_local_replicas(struct server *s, uint32_t keyspace, struct report_row **rows,
                               struct buf *sites)
{
    (void)sites;
    return digest_job_get_rows(s, NULL, rows) + (keyspace - 1);
}

void report_rows_free(struct server *s, struct report_row *rows, uint32_t n)
{
    mem_free(s->mem, rows, n * sizeof *rows);
}

void reports_on_iteration(struct server *s)
{
    (void)s;
}

void reports_free(struct server *s)
{
    (void)s;
}

bool outage_may_send_request(const struct server *s, struct server_id id)
{
    (void)s;
    (void)id;
    return true;
}

uint32_t peer_feature_level(const struct server *s, struct server_id id)
{
    (void)s;
    (void)id;
    return META_FEATURE_LEVEL_MAX;
}

struct peer *peer_find(const struct server *s, struct server_id id)
{
    (void)s;
    return &fixture->peers[id.v - 1];
}

struct buf *peer_message_begin(struct server *s, struct server_id to, struct group_id group,
                               enum message_kind kind)
{
    (void)s;
    assert_int_equal(group.v, META_GROUP);
    assert_int_equal(kind, MESSAGE_REPORT);
    fixture->batch.len = 0;
    return fixture->peers[to.v - 1].send_conn == NULL ? NULL : &fixture->batch;
}

void peer_message_end(struct server *s, struct server_id to)
{
    (void)s;
    (void)to;
    assert_true(report_decode(buf_bytes(&fixture->batch), &fixture->last_query));
    fixture->n_queries++;
}

struct pending_reply *pending_reply_reserve(struct client_ctx *c)
{
    assert_true(fixture->n_replies < REPLIES_MAX);
    struct pending_reply *a = &fixture->replies[fixture->n_replies++];
    a->client_ctx = c;
    return a;
}

void pending_reply_mark_ready(struct server *s, struct pending_reply *a)
{
    (void)s;
    assert_int_equal(a->state, PENDING_REPLY_FILLING);
    a->state = PENDING_REPLY_READY;
    fixture->n_ready++;
}

void pending_reply_fail(struct server *s, struct pending_reply *a, enum error_code error)
{
    /* The client has disconnected, so this error is never sent. */
    assert_int_equal(error, ERROR_NOLEADER);
    pending_reply_mark_ready(s, a);
}

void client_record_uncertain_write(struct client_ctx *c)
{
    (void)c;
}

void client_schedule_parse(struct server *s, struct client_ctx *c)
{
    (void)s;
    (void)c;
}

void request_submit(struct server *s, struct request *r)
{
    (void)s;
    (void)r;
}

void pending_reply_free(struct server *s, struct pending_reply *a)
{
    (void)s;
    assert_null(a->client_ctx);
}

static void record_result(const struct gather *g)
{
    const struct report_row *row = gather_find_row(&g->parts[2], (struct group_id){4});

    assert_int_equal(g->n_parts, 1 + N_PEERS);
    for (uint32_t i = 0; i < g->n_parts; i++)
        fixture->final_states[i] = g->parts[i].state;
    fixture->term_of_server_3 = row == NULL ? 0 : row->term.v;
    assert_true(row == NULL || row->digest != 0 || row->problem.len == 0 ||
                bytes_equal(row->problem, BYTES_OF("none")));
    assert_null(gather_find_row(&g->parts[2], (struct group_id){3}));
    assert_null(gather_find_part(g, (struct server_id){9}));
}

static void on_gather_done(struct server *s, const struct gather *g, struct reply *r)
{
    (void)s;
    (void)r;
    record_result(g);
}

/* ---- tests ---- */

static void gather_queries_each_peer_once(void **state)
{
    (void)state;
    struct fixture *r = fixture_new();

    start_gather(r, REPORT_GET_REPLICAS);
    /* Queries are sent only at the end of the iteration. */
    assert_int_equal(r->n_queries, 0);
    advance_ms(r, 0);
    assert_int_equal(r->n_queries, N_PEERS);
    deliver_report(r, 2, REPORT_REPLICAS, r->last_query.id);
    assert_int_equal(r->n_ready, 0);
    deliver_report(r, 3, REPORT_REPLICAS, r->last_query.id);
    assert_int_equal(r->n_ready, 1);
    assert_int_equal(r->final_states[2], PART_RECEIVED);
    assert_int_equal(r->term_of_server_3, 30);
    advance_ms(r, 5000);
    assert_int_equal(r->n_queries, N_PEERS);
    fixture_free(r);
}

static void reports_for_other_queries_are_dropped(void **state)
{
    (void)state;
    struct fixture *r = fixture_new();

    start_gather(r, REPORT_GET_REPLICAS);
    advance_ms(r, 0);
    const uint64_t id = r->last_query.id;
    deliver_report(r, 2, REPORT_REPLICAS, id + 1);
    deliver_report(r, 2, REPORT_DIGESTS, id);
    deliver_report(r, 2, REPORT_DIGESTS_STARTED, id);
    deliver_report(r, 9, REPORT_REPLICAS, id);
    deliver_report(r, 3, REPORT_REPLICAS, id);
    deliver_report(r, 3, REPORT_REPLICAS, id); /* A duplicate reply. */
    assert_int_equal(r->n_ready, 0);
    advance_ms(r, 1000);
    assert_int_equal(r->n_ready, 1);
    assert_int_equal(r->final_states[1], PART_TIMED_OUT);
    deliver_report(r, 2, REPORT_REPLICAS, id); /* A reply after the timeout. */
    start_gather(r, REPORT_GET_REPLICAS);
    advance_ms(r, 0);
    assert_true(r->last_query.id != id);
    deliver_report(r, 2, REPORT_REPLICAS, id);
    deliver_report(r, 3, REPORT_REPLICAS, id);
    assert_int_equal(r->n_ready, 1);
    fixture_free(r);
}

static void unresponsive_peer_gets_short_timeout_until_contact(void **state)
{
    (void)state;
    struct fixture *r = fixture_new();

    for (uint32_t i = 0; i < 3; i++) {
        if (i == 2) r->peers[1].last_contact = r->s.now;
        start_gather(r, REPORT_GET_REPLICAS);
        advance_ms(r, 0);
        deliver_report(r, 3, REPORT_REPLICAS, r->last_query.id);
        advance_ms(r, 99);
        assert_int_equal(r->n_ready, i);
        advance_ms(r, 1);
        assert_int_equal(r->n_ready, i == 1 ? 2 : i);
        advance_ms(r, 900);
        assert_int_equal(r->n_ready, i + 1);
    }
    fixture_free(r);
}

static void acknowledged_digest_query_gets_long_timeout(void **state)
{
    (void)state;
    struct fixture *r = fixture_new();

    start_gather(r, REPORT_GET_DIGESTS);
    advance_ms(r, 0);
    deliver_report(r, 2, REPORT_DIGESTS, r->last_query.id);
    deliver_report(r, 3, REPORT_DIGESTS_STARTED, r->last_query.id);
    advance_ms(r, 30000);
    /* A repeated acknowledgement does not extend the timeout. */
    deliver_report(r, 3, REPORT_DIGESTS_STARTED, r->last_query.id);
    advance_ms(r, 29000);
    assert_int_equal(r->n_ready, 0);
    advance_ms(r, 1000);
    assert_int_equal(r->n_ready, 1);
    assert_int_equal(r->final_states[1], PART_RECEIVED);
    assert_int_equal(r->final_states[2], PART_TIMED_OUT);

    /* No other server acknowledges this query, and the local digests are slow. */
    start_gather(r, REPORT_GET_DIGESTS);
    r->local_digests_ready = false;
    r->peers[1].last_contact = r->peers[2].last_contact = r->s.now;
    advance_ms(r, 0);
    advance_ms(r, 5000);
    assert_int_equal(r->n_ready, 1);
    r->local_digests_ready = true;
    advance_ms(r, 0);
    assert_int_equal(r->n_ready, 2);
    assert_int_equal(r->final_states[0], PART_RECEIVED);
    assert_int_equal(r->final_states[1], PART_TIMED_OUT);
    fixture_free(r);
}

static void lost_or_restarted_server_is_not_awaited(void **state)
{
    (void)state;
    struct fixture *r = fixture_new();

    r->peers[1].send_conn = NULL;
    start_gather(r, REPORT_GET_DIGESTS);
    advance_ms(r, 0);
    assert_int_equal(r->n_queries, 1);
    deliver_report(r, 3, REPORT_DIGESTS_STARTED, r->last_query.id);
    assert_int_equal(r->n_ready, 0);
    r->peers[2].incarnation.v++;
    advance_ms(r, 0);
    assert_int_equal(r->n_ready, 1);
    assert_int_equal(r->final_states[1], PART_LOST);
    assert_int_equal(r->final_states[2], PART_LOST);
    fixture_free(r);
}

static void clients_arriving_during_gather_share_next_one(void **state)
{
    (void)state;
    struct fixture *r = fixture_new();

    start_gather(r, REPORT_GET_DIGESTS);
    start_gather(r, REPORT_GET_DIGESTS);
    advance_ms(r, 0);
    assert_int_equal(r->n_queries, N_PEERS);
    start_gather(r, REPORT_GET_DIGESTS);
    advance_ms(r, 0);
    start_gather(r, REPORT_GET_DIGESTS);
    advance_ms(r, 0);
    /* The second query waits until the first has finished. */
    assert_int_equal(r->n_queries, N_PEERS);
    assert_int_equal(r->n_digest_jobs, 1);
    const uint64_t id = r->last_query.id;
    deliver_report(r, 2, REPORT_DIGESTS, id);
    deliver_report(r, 3, REPORT_DIGESTS, id);
    assert_int_equal(r->n_ready, 2);
    assert_int_equal(r->n_queries, 2 * N_PEERS);
    start_gather(r, REPORT_GET_REPLICAS); /* A query of a different kind starts immediately. */
    advance_ms(r, 0);
    assert_int_equal(r->n_queries, 3 * N_PEERS);
    fixture_free(r);
}

static void gather_is_cancelled_when_all_clients_disconnect(void **state)
{
    (void)state;
    struct fixture *r = fixture_new();

    start_gather(r, REPORT_GET_DIGESTS);
    advance_ms(r, 0);
    start_gather(r, REPORT_GET_DIGESTS);
    r->replies[0].client_ctx = NULL;
    r->replies[1].client_ctx = NULL;
    advance_ms(r, 0);
    assert_null(r->s.route->gathers);
    /* Completing a pending reply that has no client frees it. */
    assert_int_equal(r->n_ready, 2);
    assert_int_equal(r->n_queries, N_PEERS);
    deliver_report(r, 2, REPORT_DIGESTS, r->last_query.id);

    start_gather(r, REPORT_GET_DIGESTS); /* Two clients share a query, and only one disconnects. */
    start_gather(r, REPORT_GET_DIGESTS);
    r->replies[2].client_ctx = NULL;
    advance_ms(r, 0);
    assert_non_null(r->s.route->gathers);
    fixture_free(r);
}

static void gather_without_peers_replies_in_same_iteration(void **state)
{
    (void)state;
    struct fixture *r = fixture_new();

    r->peers[1].send_conn = r->peers[2].send_conn = NULL;
    start_gather(r, REPORT_GET_REPLICAS);
    advance_ms(r, 0);
    assert_int_equal(r->n_ready, 1);
    assert_int_equal(r->n_queries, 0);
    fixture_free(r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(gather_queries_each_peer_once),
        cmocka_unit_test(reports_for_other_queries_are_dropped),
        cmocka_unit_test(unresponsive_peer_gets_short_timeout_until_contact),
        cmocka_unit_test(acknowledged_digest_query_gets_long_timeout),
        cmocka_unit_test(lost_or_restarted_server_is_not_awaited),
        cmocka_unit_test(clients_arriving_during_gather_share_next_one),
        cmocka_unit_test(gather_is_cancelled_when_all_clients_disconnect),
        cmocka_unit_test(gather_without_peers_replies_in_same_iteration),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
