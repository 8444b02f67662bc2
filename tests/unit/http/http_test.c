/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the HTTP module on virtual time: parsing, paths, access and limits. */
#include <stdio.h>

#include "http/assets.h"
#include "http/fixture.h"
#include "unit.h"

#define GET(path) "GET " path " HTTP/1.1\r\nHost: localhost\r\n\r\n"
#define assert_contains(text, part) assert_non_null(strstr(text, part))

static struct http_fixture *fixture;

static int setup(void **state)
{
    fixture = http_fixture_new(*state != NULL ? *state : "");
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    http_fixture_free(fixture);
    return 0;
}

/* Returns all output of a connection as a string. */
static const char *conn_output(uint64_t id)
{
    struct buf *received = &fixture->connections[id].received;

    buf_put_u8(received, 0);
    received->len--;
    return (const char *)received->at;
}

static void run_until_idle(void)
{
    while (http_fixture_iterate(fixture, 1))
        continue;
}

static void send_request(uint64_t id, const char *request)
{
    fixture->connections[id].received.len = 0;
    fixture->connections[id].is_closed = false;
    http_fixture_open_conn(fixture, id);
    http_fixture_input(fixture, id, bytes_of_str(request));
}

/* Sends a request on a new connection 0, and returns the response. */
static const char *http_exchange(const char *request)
{
    server_http_on_closed(&fixture->s, (struct conn_id){0});
    send_request(0, request);
    run_until_idle();
    return conn_output(0);
}

static long status_of(const char *request)
{
    const char *response = http_exchange(request);

    assert_memory_equal(response, "HTTP/1.1 ", 9);
    return strtol(response + 9, NULL, 10);
}

static long status_with_headers(const char *path, const char *headers)
{
    char request[512];

    snprintf(request, sizeof request, "GET %s HTTP/1.0\r\n%s\r\n\r\n", path, headers);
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
        assert_int_equal(fixture->connections[0].is_closed, cases[i].closes);
        assert_null(strstr(conn_output(0) + 1, "HTTP/1.1 40"));
        assert_contains(conn_output(0), "nosniff");
    }
}

static void head_has_the_fields_of_get_and_no_body(void **state)
{
    char head[1024];

    (void)state;
    snprintf(head, sizeof head, "%smmmmmmmmmm",
             http_exchange("HEAD /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n"));
    assert_string_equal(http_exchange(GET("/metrics")), head);
}

static void every_embedded_file_is_served_completely(void **state)
{
    (void)state;
    assert_contains(http_exchange(GET("/")), "Content-Type: text/html");
    for (const struct http_asset *a = http_assets; a->path != NULL; a++) {
        http_fixture_iterate(fixture, 1000);
        assert_int_equal(status_with_headers(a->path, "Host: localhost"), 200);
        assert_string_equal(strstr(conn_output(0), "\r\n\r\n") + 4, (const char *)a->content.at);
    }
}

static void readiness_depends_on_the_named_keyspaces(void **state)
{
    (void)state;
    assert_int_equal(status_of(GET("/readyz")), 200);
    fixture->not_ready_reason = "no quorum";
    assert_int_equal(status_of(GET("/readyz")), 503);
    assert_contains(conn_output(0), "\r\n\r\nno quorum\n");
    assert_int_equal(status_of(GET("/livez")), 200);
    assert_int_equal(status_of(GET("/readyz?x=1&keyspace=%75p")), 200);
    assert_int_equal(status_of(GET("/readyz?keyspace=up&keyspace=down")), 503);
    assert_contains(conn_output(0), "\r\n\r\nno leader\n");
    assert_int_equal(status_of(GET("/readyz?keyspace=up%")), 404);
    assert_int_equal(status_of(GET("/readyz?keyspace=")), 404);
    fixture->s.phase = PHASE_OPENING;
    fixture->not_ready_reason = "starting";
    assert_int_equal(status_of(GET("/readyz?keyspace=unknown")), 503);
}

static void pipelined_responses_keep_their_order(void **state)
{
    (void)state;
    fixture->status_waits = true;
    fixture->send_bytes_max = 7;
    assert_string_equal(http_exchange(GET("/api/status") GET("/api/events?after=12")), "");
    assert_true(fixture->connections[0].is_paused);
    fixture->status_waits = false;
    run_until_idle();
    assert_contains(strstr(conn_output(0), "{status}HTTP/1.1 200"), "{after 12}");
    assert_false(fixture->connections[0].is_paused);
}

static void a_disconnect_cancels_the_status_query(void **state)
{
    (void)state;
    fixture->status_waits = true;
    http_exchange(GET("/api/status"));
    assert_int_equal(fixture->n_open_status, 1);
    server_http_on_closed(&fixture->s, (struct conn_id){0});
    assert_int_equal(fixture->n_open_status, 0);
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
    assert_contains(conn_output(0), "WWW-Authenticate: Basic");
    assert_int_equal(status_of(GET("/api/events")), 401);
    assert_int_equal(status_of(GET("/api/history")), 401);
    assert_int_equal(status_of(GET("/metrics")), 200);
    assert_int_equal(fixture->n_logged, 0);
    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++)
        assert_int_equal(status_with_headers("/api/status", wrong[i]), 401);
    assert_int_equal(fixture->n_logged, 1);
    assert_int_equal(status_with_headers("/api/status", "Host: proxy.example\r\n"
                                                        "authorization: basic  ZGVmYXVsdDpwOnc= "),
                     200);
    assert_int_equal(status_with_headers("/api/status", "Authorization: Basic OnA6dw=="), 200);
}

static void without_a_password_the_dashboard_checks_the_host(void **state)
{
    static const char *const safe[] = {"Host: LocalHost:80", "Host: 10.1.2.3:8379",
                                       "Host: [::1]:8379", "Host: DB.example",
                                       "Host: admin.example:1"};
    static const char *const foreign[] = {"Host: site.example", "Host: 127.0.0.1.example",
                                          "Host: localhost.example", "Host: db.example.org",
                                          "Host: s1:8379"};

    (void)state;
    for (size_t i = 0; i < sizeof safe / sizeof safe[0]; i++)
        assert_int_equal(status_with_headers("/api/status", safe[i]), 200);
    for (size_t i = 0; i < sizeof foreign / sizeof foreign[0]; i++) {
        assert_int_equal(status_with_headers("/api/status", foreign[i]), 403);
        assert_int_equal(status_with_headers("/", foreign[i]), 403);
        assert_int_equal(status_with_headers("/metrics", foreign[i]), 200);
        assert_int_equal(status_with_headers("/readyz", foreign[i]), 200);
    }
    assert_int_equal(status_of(GET("http://site.example/api/events")), 403);

    server_http_on_open(&fixture->s, (struct conn_id){1}, BYTES_OF("10.0.0.9:5"), false);
    http_fixture_input(fixture, 1, BYTES_OF(GET("/livez") GET("/api/events")));
    run_until_idle();
    assert_contains(conn_output(1), "ok\nHTTP/1.1 403");
}

static void request_head_size_limit_is_exact(void **state)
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

static void slow_empty_idle_and_stalled_connections_time_out(void **state)
{
    enum { TRICKLING, NO_INPUT, IDLE, STALLED, N };
    static const uint64_t limits_ms[N] = {HTTP_REQUEST_MS, HTTP_REQUEST_MS, HTTP_IDLE_MS,
                                          HTTP_RESPONSE_MS};

    (void)state;
    send_request(TRICKLING, "GET /livez HTTP/1.1\r\nX: ");
    send_request(NO_INPUT, "");
    send_request(IDLE, GET("/livez"));
    send_request(STALLED, GET("/livez"));
    fixture->connections[STALLED].never_reads = true;
    for (uint64_t ms = 0; ms <= HTTP_IDLE_MS + 1000; ms += 500) {
        http_fixture_input(fixture, TRICKLING, BYTES_OF("x"));
        http_fixture_iterate(fixture, ms == 0 ? 0 : 500);
        http_fixture_iterate(fixture, 0);
        for (uint32_t i = 0; i < N; i++)
            assert_int_equal(fixture->connections[i].is_closed, ms >= limits_ms[i]);
    }
    assert_contains(conn_output(TRICKLING), "HTTP/1.1 408");
    assert_string_equal(conn_output(NO_INPUT), "");
}

static void connection_limit_evicts_one_without_progress(void **state)
{
    (void)state;
    for (uint64_t id = 1; id <= HTTP_CONNECTIONS_MAX; id++)
        send_request(id, id == 1 ? GET("/livez") : "GET /li");
    run_until_idle();
    http_fixture_input(fixture, 2, BYTES_OF("v"));
    assert_int_equal(status_of(GET("/livez")), 200);
    for (uint64_t id = 1; id <= HTTP_CONNECTIONS_MAX; id++)
        assert_int_equal(fixture->connections[id].is_closed, id == 2);
}

static void clients_that_never_read_hold_limited_memory(void **state)
{
    (void)state;
    fixture->metrics_bytes = 1 << 20;
    for (uint64_t id = 1; id <= 40; id++) {
        send_request(id, GET("/metrics"));
        fixture->connections[id].never_reads = true;
        http_fixture_iterate(fixture, 100);
        assert_true(fixture->mem.used < 2 * HTTP_UNSENT_BYTES_MAX + (4 << 20));
    }
    assert_true(fixture->connections[1].is_closed);
    assert_false(fixture->connections[40].is_closed);

    http_fixture_iterate(fixture, 100);
    fixture->metrics_bytes = HTTP_UNSENT_BYTES_MAX + 1;
    fixture->send_bytes_max = 1 << 20;
    assert_true(strlen(http_exchange(GET("/metrics"))) > HTTP_UNSENT_BYTES_MAX);
}

static void scrapes_get_a_tenth_of_the_time_and_delay_no_probe(void **state)
{
    enum { SCRAPERS = 50, COST_MS = 5 };
    const uint64_t start_ns = fixture->s.now.ns;

    (void)state;
    fixture->metrics_cost_ns = COST_MS * NS_PER_MS;
    for (uint64_t id = 1; id <= SCRAPERS; id++)
        send_request(id, GET("/metrics") GET("/metrics"));
    while (fixture->n_scrapes < SCRAPERS) {
        const uint32_t before = fixture->n_scrapes;

        send_request(0, "GET /readyz HTTP/1.0\r\n\r\n");
        http_fixture_iterate(fixture, 1);
        assert_contains(conn_output(0), "200 OK");
        assert_true(fixture->n_scrapes <= before + 1);
        assert_true(http_next_wakeup(&fixture->s).ns > fixture->s.now.ns);
        server_http_on_closed(&fixture->s, (struct conn_id){0});
    }
    assert_in_range((fixture->s.now.ns - start_ns) / NS_PER_MS, 9 * SCRAPERS * COST_MS,
                    11 * SCRAPERS * COST_MS);
    for (uint64_t id = 1; id <= SCRAPERS; id++)
        assert_contains(conn_output(id), "200 OK");
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    static char password[] = "p:w";
    const struct CMUnitTest tests[] = {
        TEST(requests_get_their_status_and_errors_close_the_connection),
        TEST(head_has_the_fields_of_get_and_no_body),
        TEST(every_embedded_file_is_served_completely),
        TEST(readiness_depends_on_the_named_keyspaces),
        TEST(pipelined_responses_keep_their_order),
        TEST(a_disconnect_cancels_the_status_query),
        cmocka_unit_test_prestate_setup_teardown(the_dashboard_needs_the_password, setup, teardown,
                                                 password),
        TEST(without_a_password_the_dashboard_checks_the_host),
        TEST(request_head_size_limit_is_exact),
        TEST(slow_empty_idle_and_stalled_connections_time_out),
        TEST(connection_limit_evicts_one_without_progress),
        TEST(clients_that_never_read_hold_limited_memory),
        TEST(scrapes_get_a_tenth_of_the_time_and_delay_no_probe),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
