/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the HTTP module on virtual time: parsing, paths, access and limits. */
#include <stdio.h>

#include "http/assets.h"
#include "http/rig.h"
#include "unit.h"

#define GET(path) "GET " path " HTTP/1.1\r\nHost: localhost\r\n\r\n"
#define assert_has(text, part) assert_non_null(strstr(text, part))

static struct rig *rig;

static int setup(void **state)
{
    rig = rig_new(*state != NULL ? *state : "");
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    rig_free(rig);
    return 0;
}

/* Returns all output of a connection as a string. */
static const char *output(uint64_t id)
{
    struct buf *received = &rig->connections[id].received;

    buf_put_u8(received, 0);
    received->len--;
    return (const char *)received->at;
}

static void settle(void)
{
    while (rig_iterate(rig, 1))
        continue;
}

static void start(uint64_t id, const char *request)
{
    rig->connections[id].received.len = 0;
    rig->connections[id].is_closed = false;
    rig_open(rig, id);
    rig_input(rig, id, bytes_of_str(request));
}

/* Sends a request on a new connection 0, and returns the response. */
static const char *exchange(const char *request)
{
    server_http_on_closed(&rig->s, (struct conn_id){0});
    start(0, request);
    settle();
    return output(0);
}

static long status_of(const char *request)
{
    const char *response = exchange(request);

    assert_memory_equal(response, "HTTP/1.1 ", 9);
    return strtol(response + 9, NULL, 10);
}

static long status_with(const char *path, const char *fields)
{
    char request[512];

    snprintf(request, sizeof request, "GET %s HTTP/1.0\r\n%s\r\n\r\n", path, fields);
    return status_of(request);
}

static void requests_get_their_status_and_errors_close_the_connection(void **state)
{
    static const struct {
        const char *request;
        long status;
        bool closes;
    } cases[] = {
        {GET("/livez"), 200, false},
        {"\r\n" GET("/livez?verbose"), 200, false},
        {GET("http://localhost:1/livez"), 200, false},
        {GET("/livez/"), 404, false},
        {GET("/../etc/passwd"), 404, false},
        {GET("/api/events?after=-1"), 400, false},
        {GET("/api/events?after="), 400, false},
        {"GET /livez HTTP/1.0\r\n\r\n", 200, true},
        {"GET /livez HTTP/1.0\nConnection: keep-alive\n\n", 200, false},
        {"GET /livez HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n", 200, true},
        {"GET /livez HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n", 200,
         false},
        {"GET /livez HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n", 200, false},
        {"GET /livez HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n" GET("/x"), 200, true},
        {"PUT / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n", 405, true},
        {"DELETE /livez HTTP/1.1\r\nHost: a\r\n\r\n", 405, false},
        {"GET /livez HTTP/1.1\r\n\r\n", 400, true},
        {"GET /livez HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n", 400, true},
        {"GET /livez HTTP/2.0\r\n\r\n", 505, true},
        {"*1\r\n$4\r\nPING\r\n", 400, true},
        {"GET key\r\n", 400, true},
        {"\x16\x03\x01\x02", 400, true},
    };

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        assert_int_equal(status_of(cases[i].request), cases[i].status);
        assert_int_equal(rig->connections[0].is_closed, cases[i].closes);
        assert_null(strstr(output(0) + 1, "HTTP/1.1 40"));
        assert_has(output(0), "nosniff");
    }
}

static void head_has_the_fields_of_get_and_no_body(void **state)
{
    char head[1024];

    (void)state;
    snprintf(head, sizeof head, "%smmmmmmmmmm",
             exchange("HEAD /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n"));
    assert_string_equal(exchange(GET("/metrics")), head);
}

static void every_embedded_file_is_served_whole(void **state)
{
    (void)state;
    assert_has(exchange(GET("/")), "Content-Type: text/html");
    for (const struct http_asset *a = http_assets; a->path != NULL; a++) {
        rig_iterate(rig, 1000);
        assert_int_equal(status_with(a->path, "Host: localhost"), 200);
        assert_string_equal(strstr(output(0), "\r\n\r\n") + 4, (const char *)a->content.at);
    }
}

static void readiness_depends_on_the_named_keyspaces(void **state)
{
    (void)state;
    assert_int_equal(status_of(GET("/readyz")), 200);
    rig->not_ready = "no quorum";
    assert_int_equal(status_of(GET("/readyz")), 503);
    assert_has(output(0), "\r\n\r\nno quorum\n");
    assert_int_equal(status_of(GET("/livez")), 200);
    assert_int_equal(status_of(GET("/readyz?x=1&keyspace=%75p")), 200);
    assert_int_equal(status_of(GET("/readyz?keyspace=up&keyspace=down")), 503);
    assert_has(output(0), "\r\n\r\nno leader\n");
    assert_int_equal(status_of(GET("/readyz?keyspace=up%")), 404);
    assert_int_equal(status_of(GET("/readyz?keyspace=")), 404);
    rig->s.phase = PHASE_OPENING;
    rig->not_ready = "starting";
    assert_int_equal(status_of(GET("/readyz?keyspace=unknown")), 503);
}

static void pipelined_responses_keep_their_order(void **state)
{
    (void)state;
    rig->status_waits = true;
    rig->send_bytes_max = 7;
    assert_string_equal(exchange(GET("/api/status") GET("/api/events?after=12")), "");
    assert_true(rig->connections[0].is_paused);
    rig->status_waits = false;
    settle();
    assert_has(strstr(output(0), "{status}HTTP/1.1 200"), "{after 12}");
    assert_false(rig->connections[0].is_paused);
}

static void a_disconnect_cancels_the_status_query(void **state)
{
    (void)state;
    rig->status_waits = true;
    exchange(GET("/api/status"));
    assert_int_equal(rig->n_open_status, 1);
    server_http_on_closed(&rig->s, (struct conn_id){0});
    assert_int_equal(rig->n_open_status, 0);
}

static void the_dashboard_needs_the_password(void **state)
{
    static const char *const wrong[] = {
        "Authorization: Basic ZGVmYXVsdDpwOg==",     /* default:p: */
        "Authorization: Basic ZGVmYXVsdDpwOndwOnc=", /* default:p:wp:w */
        "Authorization: Basic ZGVmYXVsdDo=",         /* default: */
        "Authorization: Basic Ym9iOnA6dw==",         /* bob:p:w */
        "Authorization: Bearer ZGVmYXVsdDpwOnc=",
        "Authorization: Basic ====",
        "Authorization: Basic *",
        "Authorization: Basic",
    };

    (void)state;
    assert_int_equal(status_of(GET("/")), 401);
    assert_has(output(0), "WWW-Authenticate: Basic");
    assert_int_equal(status_of(GET("/api/events")), 401);
    assert_int_equal(status_of(GET("/metrics")), 200);
    assert_int_equal(rig->n_logged, 0);
    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++)
        assert_int_equal(status_with("/api/status", wrong[i]), 401);
    assert_int_equal(rig->n_logged, 1);
    assert_int_equal(status_with("/api/status", "Host: proxy.example\r\n"
                                                "authorization: basic  ZGVmYXVsdDpwOnc= "),
                     200);
    assert_int_equal(status_with("/api/status", "Authorization: Basic OnA6dw=="), 200);
}

static void without_a_password_the_dashboard_checks_the_host(void **state)
{
    static const char *const safe[] = {"Host: LocalHost:80", "Host: 10.1.2.3:8379",
                                       "Host: [::1]:8379", "Host: DB.example",
                                       "Host: admin.example:1"};
    static const char *const other[] = {"Host: site.example", "Host: 127.0.0.1.example",
                                        "Host: localhost.example", "Host: db.example.org",
                                        "Host: s1:8379"};

    (void)state;
    for (size_t i = 0; i < sizeof safe / sizeof safe[0]; i++)
        assert_int_equal(status_with("/api/status", safe[i]), 200);
    for (size_t i = 0; i < sizeof other / sizeof other[0]; i++) {
        assert_int_equal(status_with("/api/status", other[i]), 403);
        assert_int_equal(status_with("/", other[i]), 403);
        assert_int_equal(status_with("/metrics", other[i]), 200);
        assert_int_equal(status_with("/readyz", other[i]), 200);
    }
    assert_int_equal(status_of(GET("http://site.example/api/events")), 403);

    server_http_on_open(&rig->s, (struct conn_id){1}, BYTES_OF("10.0.0.9:5"), false);
    rig_input(rig, 1, BYTES_OF(GET("/livez") GET("/api/events")));
    settle();
    assert_has(output(1), "ok\nHTTP/1.1 403");
}

static void the_size_limit_is_exact(void **state)
{
    static char text[HTTP_HEAD_BYTES_MAX + 2];
    static const char format[] = "GET /livez HTTP/1.0\r\nCookie: %0*d\r\n\r\n";
    const int width = HTTP_HEAD_BYTES_MAX - snprintf(NULL, 0, format, 1, 0) + 1;

    (void)state;
    snprintf(text, sizeof text, format, width, 0);
    assert_int_equal(status_of(text), 200);
    snprintf(text, sizeof text, format, width + 1, 0);
    assert_int_equal(status_of(text), 431);
    snprintf(text, sizeof text, "GET /%0*d", HTTP_HEAD_BYTES_MAX - 5, 0);
    assert_int_equal(status_of(text), 414);
}

static void trickling_silent_idle_and_stalled_connections_time_out(void **state)
{
    enum { TRICKLING, SILENT, IDLE, STALLED, N };
    static const uint64_t limits_ms[N] = {HTTP_REQUEST_MS, HTTP_REQUEST_MS, HTTP_IDLE_MS,
                                          HTTP_RESPONSE_MS};

    (void)state;
    start(TRICKLING, "GET /livez HTTP/1.1\r\nX: ");
    start(SILENT, "");
    start(IDLE, GET("/livez"));
    start(STALLED, GET("/livez"));
    rig->connections[STALLED].never_reads = true;
    for (uint64_t ms = 0; ms <= HTTP_IDLE_MS + 1000; ms += 500) {
        rig_input(rig, TRICKLING, BYTES_OF("x"));
        rig_iterate(rig, ms == 0 ? 0 : 500);
        rig_iterate(rig, 0);
        for (uint32_t i = 0; i < N; i++)
            assert_int_equal(rig->connections[i].is_closed, ms >= limits_ms[i]);
    }
    assert_has(output(TRICKLING), "HTTP/1.1 408");
    assert_string_equal(output(SILENT), "");
}

static void a_new_connection_replaces_the_one_without_progress(void **state)
{
    (void)state;
    for (uint64_t id = 1; id <= HTTP_CONNECTIONS_MAX; id++)
        start(id, id == 1 ? GET("/livez") : "GET /li");
    settle();
    rig_input(rig, 2, BYTES_OF("v"));
    assert_int_equal(status_of(GET("/livez")), 200);
    for (uint64_t id = 1; id <= HTTP_CONNECTIONS_MAX; id++)
        assert_int_equal(rig->connections[id].is_closed, id == 2);
}

static void clients_that_never_read_hold_limited_memory(void **state)
{
    (void)state;
    rig->metrics_bytes = 1 << 20;
    for (uint64_t id = 1; id <= 40; id++) {
        start(id, GET("/metrics"));
        rig->connections[id].never_reads = true;
        rig_iterate(rig, 100);
        assert_true(rig->mem.used < 2 * HTTP_UNSENT_BYTES_MAX + (4 << 20));
    }
    assert_true(rig->connections[1].is_closed);
    assert_false(rig->connections[40].is_closed);

    rig_iterate(rig, 100);
    rig->metrics_bytes = HTTP_UNSENT_BYTES_MAX + 1;
    rig->send_bytes_max = 1 << 20;
    assert_true(strlen(exchange(GET("/metrics"))) > HTTP_UNSENT_BYTES_MAX);
}

static void scrapes_get_a_tenth_of_the_time_and_delay_no_probe(void **state)
{
    enum { SCRAPERS = 50, COST_MS = 5 };
    const uint64_t start_ns = rig->s.now.ns;

    (void)state;
    rig->metrics_cost_ns = COST_MS * NS_PER_MS;
    for (uint64_t id = 1; id <= SCRAPERS; id++)
        start(id, GET("/metrics") GET("/metrics"));
    while (rig->n_scrapes < SCRAPERS) {
        const uint32_t before = rig->n_scrapes;

        start(0, "GET /readyz HTTP/1.0\r\n\r\n");
        rig_iterate(rig, 1);
        assert_has(output(0), "200 OK");
        assert_true(rig->n_scrapes <= before + 1);
        assert_true(http_next_wakeup(&rig->s).ns > rig->s.now.ns);
        server_http_on_closed(&rig->s, (struct conn_id){0});
    }
    assert_in_range((rig->s.now.ns - start_ns) / NS_PER_MS, 9 * SCRAPERS * COST_MS,
                    11 * SCRAPERS * COST_MS);
    for (uint64_t id = 1; id <= SCRAPERS; id++)
        assert_has(output(id), "200 OK");
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    static char password[] = "p:w";
    const struct CMUnitTest tests[] = {
        TEST(requests_get_their_status_and_errors_close_the_connection),
        TEST(head_has_the_fields_of_get_and_no_body),
        TEST(every_embedded_file_is_served_whole),
        TEST(readiness_depends_on_the_named_keyspaces),
        TEST(pipelined_responses_keep_their_order),
        TEST(a_disconnect_cancels_the_status_query),
        cmocka_unit_test_prestate_setup_teardown(the_dashboard_needs_the_password, setup, teardown,
                                                 password),
        TEST(without_a_password_the_dashboard_checks_the_host),
        TEST(the_size_limit_is_exact),
        TEST(trickling_silent_idle_and_stalled_connections_time_out),
        TEST(a_new_connection_replaces_the_one_without_progress),
        TEST(clients_that_never_read_hold_limited_memory),
        TEST(scrapes_get_a_tenth_of_the_time_and_delay_no_probe),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
