/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the rate limiting of log lines (context/notice.c), both for events that
 * repeat and for states that persist, such as an unreachable server. */
#include "context/notice.h"

#include <stdarg.h>
#include <stdio.h>

#include "server/lifecycle.h"
#include "unit.h"

/* ---- a server_log() that records its lines in `logged` ---- */

static char logged[1 << 16];
static uint32_t n_logged;

void server_log(struct server *s, enum server_log_level level, const char *format, ...)
{
    const size_t len = strlen(logged);
    va_list args;

    (void)s;
    (void)level;
    va_start(args, format);
    const int n = vsnprintf(logged + len, sizeof logged - len - 1, format, args);
    va_end(args);
    assert_true(n >= 0 && len + (size_t)n + 2 < sizeof logged);
    logged[len + (size_t)n] = '\n';
    logged[len + (size_t)n + 1] = 0;
    n_logged++;
}

/* ---- helpers and tests ---- */

static struct server *server_at_second(uint64_t seconds)
{
    static struct server s;

    if (seconds == 0) memset(&s, 0, sizeof s);
    s.now.ns = (100 + seconds) * NS_PER_SEC;
    logged[0] = 0;
    n_logged = 0;
    notices_on_iteration(&s);
    return &s;
}

static void log_refused_connection(struct server *s, const char *address)
{
    notice_log_event(s, NOTICE_REFUSED, notice_subject_of_address(address, "no"), LOG_WARNING,
                     "refused %s", address);
}

static void event_is_logged_immediately_and_then_once_a_minute(void **state)
{
    struct server *s = server_at_second(0);

    (void)state;
    log_refused_connection(s, "10.0.0.1:1");
    assert_string_equal(logged, "refused 10.0.0.1:1\n");
    for (uint32_t i = 0; i < 1000; i++)
        /* The same host with a different port counts as the same event. */
        log_refused_connection(s, "10.0.0.1:2");
    log_refused_connection(s, "10.0.0.2:1");
    assert_string_equal(logged, "refused 10.0.0.1:1\nrefused 10.0.0.2:1\n");
    s = server_at_second(59);
    assert_int_equal(n_logged, 0);
    s = server_at_second(60);
    assert_string_equal(logged, "refused 10.0.0.1:2 (1000 times since last logged)\n");
    s = server_at_second(500);
    assert_int_equal(n_logged, 0);
    log_refused_connection(s, "10.0.0.1:3");
    assert_string_equal(logged, "refused 10.0.0.1:3\n");
}

static void log_server_unreachable(struct server *s, enum server_log_level level)
{
    notice_log_state(s, NOTICE_SERVER_UNREACHABLE, 7, level, "s7 is away");
}

static void log_server_reachable(struct server *s)
{
    notice_log_state_end(s, NOTICE_SERVER_UNREACHABLE, 7, "s7 is back");
}

static void state_is_logged_once_at_start_and_once_at_end(void **state)
{
    struct server *s = server_at_second(0);

    (void)state;
    log_server_reachable(s); /* Ending a state that never began logs nothing. */
    assert_int_equal(n_logged, 0);
    log_server_unreachable(s, LOG_WARNING);
    s = server_at_second(300);
    log_server_unreachable(s, LOG_WARNING);
    assert_int_equal(n_logged, 0);
    log_server_reachable(s);
    log_server_reachable(s);
    assert_string_equal(logged, "s7 is back\n");
}

static void lasting_error_is_logged_once_a_minute(void **state)
{
    struct server *s = server_at_second(0);
    uint32_t n = 0;

    (void)state;
    for (uint64_t t = 0; t < 300; t++) {
        s = server_at_second(t);
        log_server_unreachable(s, LOG_ERROR);
        n += n_logged;
        if (t == 60) assert_string_equal(logged, "s7 is away (for 60 s now)\n");
    }
    assert_int_equal(n, 5);
}

/* The state begins or ends every second. Its beginning is logged at most once a minute,
 * and its end is logged only if that beginning was logged. */
static void flapping_state_is_logged_at_most_once_a_minute(void **state)
{
    uint32_t n = 0;

    (void)state;
    for (uint64_t t = 0; t < 100; t++) {
        struct server *s = server_at_second(t);
        if (t % 2 == 0)
            log_server_unreachable(s, LOG_WARNING);
        else
            log_server_reachable(s);
        n += n_logged;
    }
    assert_int_equal(n, 4);
    /* If a suppressed state still holds when the minute is over, it is logged at that
     * time. */
    struct server *s = server_at_second(100);
    log_server_unreachable(s, LOG_WARNING);
    assert_int_equal(n_logged, 0);
    s = server_at_second(200);
    assert_string_equal(logged, "s7 is away\n");
    log_server_reachable(s);
    assert_string_equal(logged, "s7 is away\ns7 is back\n");
}

static void subjects_beyond_limit_share_one_log_line(void **state)
{
    struct server *s = server_at_second(0);
    char address[32];

    (void)state;
    for (uint32_t i = 0; i < 10000; i++) {
        snprintf(address, sizeof address, "10.0.%u.%u:1", i >> 8, i & 255);
        log_refused_connection(s, address);
    }
    assert_int_equal(n_logged, NOTICES_MAX);
    s = server_at_second(60);
    assert_int_equal(n_logged, 1);
    log_refused_connection(s, "10.9.9.9:1");
    assert_int_equal(n_logged, 2);
}

static void most_severe_suppressed_line_is_logged(void **state)
{
    struct server *s = server_at_second(0);

    (void)state;
    notice_log_event(s, NOTICE_JOINING, 0, LOG_INFO, "first");
    notice_log_event(s, NOTICE_JOINING, 0, LOG_WARNING, "worst");
    notice_log_event(s, NOTICE_JOINING, 0, LOG_INFO, "last");
    (void)server_at_second(60);
    assert_string_equal(logged, "worst (2 times since last logged)\n");
}

static void flood_of_warnings_does_not_hide_error(void **state)
{
    struct server *s = server_at_second(0);

    (void)state;
    for (uint32_t i = 0; i < 2 * NOTICES_MAX; i++)
        notice_log_event(s, NOTICE_SCRIPT, i, LOG_WARNING, "script %u", i);
    s = server_at_second(1);
    log_server_unreachable(s, LOG_ERROR);
    log_server_reachable(s);
    assert_string_equal(logged, "s7 is away\ns7 is back\n");
}

static void lasting_error_is_repeated_with_current_text(void **state)
{
    (void)state;
    notice_log_state(server_at_second(0), NOTICE_NO_MAJORITY, 0, LOG_ERROR, "1 shard");
    notice_log_state(server_at_second(60), NOTICE_NO_MAJORITY, 0, LOG_ERROR, "9 shards");
    assert_string_equal(logged, "9 shards (for 60 s now)\n");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(event_is_logged_immediately_and_then_once_a_minute),
        cmocka_unit_test(state_is_logged_once_at_start_and_once_at_end),
        cmocka_unit_test(lasting_error_is_logged_once_a_minute),
        cmocka_unit_test(flapping_state_is_logged_at_most_once_a_minute),
        cmocka_unit_test(subjects_beyond_limit_share_one_log_line),
        cmocka_unit_test(most_severe_suppressed_line_is_logged),
        cmocka_unit_test(flood_of_warnings_does_not_hide_error),
        cmocka_unit_test(lasting_error_is_repeated_with_current_text),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
