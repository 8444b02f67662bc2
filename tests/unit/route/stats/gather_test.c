/* SPDX-License-Identifier: Apache-2.0 */
/* Tests route/stats/gather.c, which asks every server for a report on its replicas and
 * collects the replies. All other modules are stubs. */
#include "route/outage.h"
#include "route/stats/report.h"

#include <stdlib.h>

#include "mem_test_alloc.h"
#include "route/reroute.h"
#include "server/rooms.h"
#include "unit.h"

enum { OTHERS = 2, ANSWERS_MAX = 8 };

struct rig {
    struct mem mem;
    struct server s;
    struct rooms rooms;
    struct client_ctx client;
    struct meta_server servers[1 + OTHERS];
    struct meta_server *places[1 + OTHERS];
    struct peer peers[1 + OTHERS]; /* Indexed by server id - 1. */
    struct peer_conn way;
    struct buf batch;
    uint32_t n_asked;
    struct report asked; /* The last query that was sent to another server. */
    bool own_ready;
    uint32_t n_own; /* Number of local digest computations not yet freed. */
    struct pending_reply answers[ANSWERS_MAX];
    uint32_t n_answers, n_ready;
    /* Each server's state in the last completed query. */
    enum gather_part_state ended[1 + OTHERS];
    uint64_t term_of_3; /* The term that server 3 reported for group 4. */
};

static struct rig *rig;

static struct rig *rig_new(void)
{
    struct rig *r = calloc(1, sizeof *r);

    assert_non_null(r);
    r->mem = mem_for_test();
    r->s.mem = &r->mem;
    rooms_give(&r->rooms, &r->s, NULL);
    r->s.config.limits.request_timeout_ns = 5 * NS_PER_SEC;
    r->s.now.ns = 100 * NS_PER_SEC;
    r->s.identity.server.v = 1;
    r->s.prng = prng_seed(7);
    r->s.meta.servers = r->places;
    r->s.meta.n_servers = 1 + OTHERS;
    r->batch = buf_new(&r->mem);
    r->own_ready = true;
    for (uint32_t i = 0; i <= OTHERS; i++) {
        r->servers[i].id.v = i + 1;
        r->places[i] = &r->servers[i];
        r->peers[i] = (struct peer){.id = {i + 1}, .send_conn = &r->way, .incarnation = {9}};
        r->peers[i].last_contact = r->s.now;
    }
    rig = r;
    return r;
}

static void rig_free(struct rig *r)
{
    tasks_free(&r->s);
    buf_free(&r->batch);
    assert_int_equal(r->n_own, 0);
    assert_int_equal(r->mem.used, 0);
    free(r);
    rig = NULL;
}

static void pass(struct rig *r, uint64_t ms)
{
    r->s.now.ns += ms * NS_PER_MS;
    tasks_on_iteration(&r->s);
}

static void reply(struct server *s, const struct gather *g, struct reply *r);

static void ask(struct rig *r, enum report_kind kind)
{
    gather_start_for_client(&r->s, &r->client, kind, 1, reply);
}

static void answer(struct rig *r, uint32_t from, enum report_kind kind, uint64_t id)
{
    struct buf b = buf_new(&r->mem);
    const bool rows = kind != REPORT_DIGESTS_STARTED;
    const struct report head = {.kind = kind, .id = id, .n_rows = rows};
    const struct report_row row = {
        .group = {4}, .role = REPORT_FOLLOWER, .term = {from * 10}, .problem = BYTES_OF("none")};
    struct report got;

    report_encode(&b, &head);
    if (rows) report_put_row(&b, kind, &row);
    assert_true(report_decode(buf_bytes(&b), &got));
    gather_on_report(&r->s, (struct server_id){from}, &got);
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
    rig->n_own++;
    return mem_alloc_zeroed(s->mem, sizeof(struct digest_job));
}

bool digest_job_poll(struct server *s, struct digest_job *d)
{
    (void)s;
    (void)d;
    return rig->own_ready;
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
    rig->n_own--;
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
    return &rig->peers[id.v - 1];
}

struct buf *peer_message_begin(struct server *s, struct server_id to, struct group_id group,
                               enum message_kind kind, size_t *start)
{
    (void)s;
    assert_int_equal(group.v, META_GROUP);
    assert_int_equal(kind, MESSAGE_REPORT);
    *start = rig->batch.len = 0;
    return rig->peers[to.v - 1].send_conn == NULL ? NULL : &rig->batch;
}

void peer_message_end(struct server *s, struct server_id to, size_t start)
{
    (void)s;
    (void)to;
    assert_int_equal(start, 0);
    assert_true(report_decode(buf_bytes(&rig->batch), &rig->asked));
    rig->n_asked++;
}

struct pending_reply *pending_reply_reserve(struct client_ctx *c)
{
    assert_true(rig->n_answers < ANSWERS_MAX);
    struct pending_reply *a = &rig->answers[rig->n_answers++];
    a->client_ctx = c;
    return a;
}

void pending_reply_mark_ready(struct server *s, struct pending_reply *a)
{
    (void)s;
    assert_int_equal(a->state, PENDING_REPLY_FILLING);
    a->state = PENDING_REPLY_READY;
    rig->n_ready++;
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

static void note_end(const struct gather *g)
{
    const struct report_row *row = gather_find_row(&g->parts[2], (struct group_id){4});

    assert_int_equal(g->n_parts, 1 + OTHERS);
    for (uint32_t i = 0; i < g->n_parts; i++)
        rig->ended[i] = g->parts[i].state;
    rig->term_of_3 = row == NULL ? 0 : row->term.v;
    assert_true(row == NULL || row->digest != 0 || row->problem.len == 0 ||
                bytes_equal(row->problem, BYTES_OF("none")));
    assert_null(gather_find_row(&g->parts[2], (struct group_id){3}));
    assert_null(gather_find_part(g, (struct server_id){9}));
}

static void reply(struct server *s, const struct gather *g, struct reply *r)
{
    (void)s;
    (void)r;
    note_end(g);
}

/* ---- tests ---- */

static void every_other_server_is_asked_once_and_heard(void **state)
{
    (void)state;
    struct rig *r = rig_new();

    ask(r, REPORT_GET_REPLICAS);
    /* Queries are sent only at the end of the iteration. */
    assert_int_equal(r->n_asked, 0);
    pass(r, 0);
    assert_int_equal(r->n_asked, OTHERS);
    answer(r, 2, REPORT_REPLICAS, r->asked.id);
    assert_int_equal(r->n_ready, 0);
    answer(r, 3, REPORT_REPLICAS, r->asked.id);
    assert_int_equal(r->n_ready, 1);
    assert_int_equal(r->ended[2], PART_RECEIVED);
    assert_int_equal(r->term_of_3, 30);
    pass(r, 5000);
    assert_int_equal(r->n_asked, OTHERS);
    rig_free(r);
}

static void answers_to_other_questions_are_dropped(void **state)
{
    (void)state;
    struct rig *r = rig_new();

    ask(r, REPORT_GET_REPLICAS);
    pass(r, 0);
    const uint64_t id = r->asked.id;
    answer(r, 2, REPORT_REPLICAS, id + 1);
    answer(r, 2, REPORT_DIGESTS, id);
    answer(r, 2, REPORT_DIGESTS_STARTED, id);
    answer(r, 9, REPORT_REPLICAS, id);
    answer(r, 3, REPORT_REPLICAS, id);
    answer(r, 3, REPORT_REPLICAS, id); /* A duplicate reply. */
    assert_int_equal(r->n_ready, 0);
    pass(r, 1000);
    assert_int_equal(r->n_ready, 1);
    assert_int_equal(r->ended[1], PART_TIMED_OUT);
    answer(r, 2, REPORT_REPLICAS, id); /* A reply after the timeout. */
    ask(r, REPORT_GET_REPLICAS);
    pass(r, 0);
    assert_true(r->asked.id != id);
    answer(r, 2, REPORT_REPLICAS, id);
    answer(r, 3, REPORT_REPLICAS, id);
    assert_int_equal(r->n_ready, 1);
    rig_free(r);
}

static void who_was_silent_is_hardly_waited_for_until_it_is_heard(void **state)
{
    (void)state;
    struct rig *r = rig_new();

    for (uint32_t i = 0; i < 3; i++) {
        if (i == 2) r->peers[1].last_contact = r->s.now;
        ask(r, REPORT_GET_REPLICAS);
        pass(r, 0);
        answer(r, 3, REPORT_REPLICAS, r->asked.id);
        pass(r, 99);
        assert_int_equal(r->n_ready, i);
        pass(r, 1);
        assert_int_equal(r->n_ready, i == 1 ? 2 : i);
        pass(r, 900);
        assert_int_equal(r->n_ready, i + 1);
    }
    rig_free(r);
}

static void digests_that_are_taken_are_waited_for(void **state)
{
    (void)state;
    struct rig *r = rig_new();

    ask(r, REPORT_GET_DIGESTS);
    pass(r, 0);
    answer(r, 2, REPORT_DIGESTS, r->asked.id);
    answer(r, 3, REPORT_DIGESTS_STARTED, r->asked.id);
    pass(r, 30000);
    /* A repeated acknowledgement does not extend the timeout. */
    answer(r, 3, REPORT_DIGESTS_STARTED, r->asked.id);
    pass(r, 29000);
    assert_int_equal(r->n_ready, 0);
    pass(r, 1000);
    assert_int_equal(r->n_ready, 1);
    assert_int_equal(r->ended[1], PART_RECEIVED);
    assert_int_equal(r->ended[2], PART_TIMED_OUT);

    /* No other server acknowledges this query, and the local digests are slow. */
    ask(r, REPORT_GET_DIGESTS);
    r->own_ready = false;
    r->peers[1].last_contact = r->peers[2].last_contact = r->s.now;
    pass(r, 0);
    pass(r, 5000);
    assert_int_equal(r->n_ready, 1);
    r->own_ready = true;
    pass(r, 0);
    assert_int_equal(r->n_ready, 2);
    assert_int_equal(r->ended[0], PART_RECEIVED);
    assert_int_equal(r->ended[1], PART_TIMED_OUT);
    rig_free(r);
}

static void a_lost_or_restarted_server_is_not_waited_for(void **state)
{
    (void)state;
    struct rig *r = rig_new();

    r->peers[1].send_conn = NULL;
    ask(r, REPORT_GET_DIGESTS);
    pass(r, 0);
    assert_int_equal(r->n_asked, 1);
    answer(r, 3, REPORT_DIGESTS_STARTED, r->asked.id);
    assert_int_equal(r->n_ready, 0);
    r->peers[2].incarnation.v++;
    pass(r, 0);
    assert_int_equal(r->n_ready, 1);
    assert_int_equal(r->ended[1], PART_LOST);
    assert_int_equal(r->ended[2], PART_LOST);
    rig_free(r);
}

static void who_asks_meanwhile_shares_the_next_one(void **state)
{
    (void)state;
    struct rig *r = rig_new();

    ask(r, REPORT_GET_DIGESTS);
    ask(r, REPORT_GET_DIGESTS);
    pass(r, 0);
    assert_int_equal(r->n_asked, OTHERS);
    ask(r, REPORT_GET_DIGESTS);
    pass(r, 0);
    ask(r, REPORT_GET_DIGESTS);
    pass(r, 0);
    /* The second query waits until the first has finished. */
    assert_int_equal(r->n_asked, OTHERS);
    assert_int_equal(r->n_own, 1);
    const uint64_t id = r->asked.id;
    answer(r, 2, REPORT_DIGESTS, id);
    answer(r, 3, REPORT_DIGESTS, id);
    assert_int_equal(r->n_ready, 2);
    assert_int_equal(r->n_asked, 2 * OTHERS);
    ask(r, REPORT_GET_REPLICAS); /* A query of a different kind starts immediately. */
    pass(r, 0);
    assert_int_equal(r->n_asked, 3 * OTHERS);
    rig_free(r);
}

static void nothing_is_gathered_for_clients_that_have_gone(void **state)
{
    (void)state;
    struct rig *r = rig_new();

    ask(r, REPORT_GET_DIGESTS);
    pass(r, 0);
    ask(r, REPORT_GET_DIGESTS);
    r->answers[0].client_ctx = NULL;
    r->answers[1].client_ctx = NULL;
    pass(r, 0);
    assert_null(r->s.route->gathers);
    /* Completing a pending reply that has no client frees it. */
    assert_int_equal(r->n_ready, 2);
    assert_int_equal(r->n_asked, OTHERS);
    answer(r, 2, REPORT_DIGESTS, r->asked.id);

    ask(r, REPORT_GET_DIGESTS); /* Two clients share a query, and only one disconnects. */
    ask(r, REPORT_GET_DIGESTS);
    r->answers[2].client_ctx = NULL;
    pass(r, 0);
    assert_non_null(r->s.route->gathers);
    rig_free(r);
}

static void a_server_alone_answers_in_the_same_turn(void **state)
{
    (void)state;
    struct rig *r = rig_new();

    r->peers[1].send_conn = r->peers[2].send_conn = NULL;
    ask(r, REPORT_GET_REPLICAS);
    pass(r, 0);
    assert_int_equal(r->n_ready, 1);
    assert_int_equal(r->n_asked, 0);
    rig_free(r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_other_server_is_asked_once_and_heard),
        cmocka_unit_test(answers_to_other_questions_are_dropped),
        cmocka_unit_test(who_was_silent_is_hardly_waited_for_until_it_is_heard),
        cmocka_unit_test(digests_that_are_taken_are_waited_for),
        cmocka_unit_test(a_lost_or_restarted_server_is_not_waited_for),
        cmocka_unit_test(who_asks_meanwhile_shares_the_next_one),
        cmocka_unit_test(nothing_is_gathered_for_clients_that_have_gone),
        cmocka_unit_test(a_server_alone_answers_in_the_same_turn),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
