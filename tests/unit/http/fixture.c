/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the host and the stubs that fixture.h describes. */
#include "http/fixture.h"

#include <stdlib.h>

#include "admin/health/availability.h"
#include "admin/status/metrics.h"
#include "admin/status/status.h"
#include "base/hash.h"
#include "context/users.h"
#include "mem_test_alloc.h"

static struct http_fixture *fixture_of(const struct server *s)
{
    return s->config.host_ctx;
}

static struct instant read_clock(void *ctx)
{
    const struct http_fixture *r = ctx;

    return (struct instant){r->s.now.ns + r->busy_ns};
}

static void add_keyspace(struct http_fixture *r, struct meta_keyspace *k, struct bytes name)
{
    memcpy(k->name.at, name.at, name.len);
    k->name.len = (uint8_t)name.len;
    hmap_put(&r->s.meta.by_name, hash64(name), k);
}

struct http_fixture *http_fixture_new(const char *password)
{
    struct http_fixture *r = calloc(1, sizeof *r);

    check(r != NULL);
    r->mem = mem_for_test();
    r->send_bytes_max = SIZE_MAX;
    r->metrics_bytes = 10;
    const struct server_config config = {
        .advertise_client = BYTES_OF("db.example:6379"),
        .advertise_http = BYTES_OF("admin.example:8379"),
        .password = bytes_of_str(password),
        .mem = &r->mem,
        .clock = read_clock,
        .host_ctx = r,
    };
    context_init(&r->s, &config, (struct instant){NS_PER_SEC}, (struct wall_time){0});
    users_init(&r->s, NULL);
    r->s.phase = PHASE_RUNNING;
    add_keyspace(r, &r->up, BYTES_OF("up"));
    add_keyspace(r, &r->down, BYTES_OF("down"));
    http_init(&r->s);
    for (uint32_t i = 0; i < HTTP_FIXTURE_CONNECTIONS; i++)
        r->connections[i].received = buf_new(&r->mem);
    return r;
}

void http_fixture_free(struct http_fixture *r)
{
    http_free(&r->s);
    users_free(&r->s);
    context_free(&r->s);
    for (uint32_t i = 0; i < HTTP_FIXTURE_CONNECTIONS; i++)
        buf_free(&r->connections[i].received);
    check(r->mem.used == 0 && r->n_open_status == 0);
    free(r);
}

void http_fixture_open_conn(struct http_fixture *r, uint64_t id)
{
    server_http_on_open(&r->s, (struct conn_id){id}, BYTES_OF("127.0.0.1:5"), true);
}

void http_fixture_input(struct http_fixture *r, uint64_t id, struct bytes data)
{
    while (data.len > 0) {
        size_t len;
        uint8_t *at = server_http_receive_buffer(&r->s, (struct conn_id){id}, &len);

        if (len > data.len) len = data.len;
        memcpy(at, data.at, len);
        server_http_on_data(&r->s, (struct conn_id){id}, len);
        data = (struct bytes){data.at + len, data.len - len};
    }
}

static size_t perform_send(struct http_fixture *r, const struct server_action *a)
{
    struct http_fixture_conn *c = &r->connections[a->conn.v];
    const size_t bytes_max = c->never_reads ? 0 : r->send_bytes_max;
    const size_t n_accepted = a->bytes.len < bytes_max ? a->bytes.len : bytes_max;

    check(!c->is_closed && a->bytes.len > 0);
    buf_put(&c->received, a->bytes.at, n_accepted);
    check(http_on_sent(&r->s, a->conn, n_accepted));
    if (n_accepted > 0 && n_accepted < a->bytes.len) check(http_on_writable(&r->s, a->conn));
    return n_accepted;
}

bool http_fixture_iterate(struct http_fixture *r, uint64_t ms)
{
    struct server_actions actions;
    size_t n_accepted = 0;

    r->s.now.ns += r->busy_ns + ms * NS_PER_MS;
    r->busy_ns = 0;
    http_end_iteration(&r->s);
    context_take_actions(&r->s, &actions);
    for (uint32_t i = 0; i < actions.n; i++) {
        const struct server_action *a = &actions.at[i];
        struct http_fixture_conn *c = &r->connections[a->conn.v];

        if (a->kind == SERVER_SEND) n_accepted += perform_send(r, a);
        if (a->kind == SERVER_CLOSE) c->is_closed = true;
        if (a->kind == SERVER_PAUSE) c->is_paused = true;
        if (a->kind == SERVER_RESUME) c->is_paused = false;
        r->n_logged += a->kind == SERVER_LOG;
    }
    return n_accepted > 0;
}

/* ---- stubs ---- */

struct scrape *metrics_scrape_start(struct server *s, struct buf *out)
{
    struct http_fixture *r = fixture_of(s);

    memset(buf_extend(out, r->metrics_bytes), 'm', r->metrics_bytes);
    r->busy_ns += r->metrics_cost_ns;
    r->n_scrapes++;
    return (struct scrape *)(void *)out;
}

bool metrics_scrape_continue(struct scrape *m)
{
    (void)m;
    return true;
}

void metrics_scrape_free(struct scrape *m)
{
    (void)m;
}

struct status_request *status_request_start(struct server *s, struct viewer viewer)
{
    check(viewer.level >= SEES_NAMES);
    fixture_of(s)->n_open_status++;
    return (struct status_request *)(void *)s; /* A placeholder that is not NULL. */
}

bool status_request_poll(struct server *s, struct status_request *request, struct buf *out)
{
    (void)request;
    if (!fixture_of(s)->status_waits) buf_putf(out, "{status}");
    return !fixture_of(s)->status_waits;
}

void status_request_free(struct server *s, struct status_request *request)
{
    (void)request;
    check(fixture_of(s)->n_open_status > 0);
    fixture_of(s)->n_open_status--;
}

void status_write_events_document(struct server *s, uint64_t after_id, struct buf *out)
{
    (void)s;
    buf_putf(out, "{after %llu}", (unsigned long long)after_id);
}

void status_write_history_document(const struct server *s, struct buf *out)
{
    (void)s;
    buf_putf(out, "{history}");
}

struct availability availability_assess_keyspace(struct server *s, const struct meta_keyspace *k)
{
    const bool writable = k == &fixture_of(s)->up;

    return (struct availability){.reason = writable ? NULL : "no leader"};
}

const char *availability_not_ready_reason(struct server *s)
{
    return fixture_of(s)->not_ready_reason;
}
