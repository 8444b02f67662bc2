/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the parsing and validation of the server's flags and config file
 * (host/config/config.h). No test opens a socket. */
#include "host/config/config_parse.h"

#include <stdio.h>
#include <string.h>

#include "unit.h"

static struct config_problems problems;

static void reset_config(struct config *c)
{
    memset(&problems, 0, sizeof problems);
    config_init_defaults(c);
}

/* Returns whether there was no error. Otherwise copies the first error to `error`. */
static bool has_no_errors(struct config_error *error)
{
    for (unsigned i = 0; i < problems.n_listed; i++) {
        if (!problems.listed[i].is_error) continue;
        memcpy(error->text, problems.listed[i].text, sizeof error->text);
        return false;
    }
    return true;
}

static bool apply_args_and_validate(struct config *c, struct config_error *error, int n,
                                    const char *const *args)
{
    config_parse_args(c, n, args, &problems);
    config_derive_and_validate(c, &problems);
    return has_no_errors(error);
}

static bool load_from_args(struct config *c, struct config_error *error, int n,
                           const char *const *args)
{
    reset_config(c);
    return apply_args_and_validate(c, error, n, args);
}

#define ARGS(...)                                                                                  \
    (int)(sizeof((const char *const[]){__VA_ARGS__}) / sizeof(char *)), (const char *const[])      \
    {                                                                                              \
        __VA_ARGS__                                                                                \
    }

static bool load_from_text(struct config *c, struct config_error *error, const char *text)
{
    reset_config(c);
    strcpy(c->config_file, "sennit.conf");
    config_parse_text(c, bytes_of_str(text), &problems);
    return has_no_errors(error);
}

static void default_config_listens_on_loopback(void **state)
{
    struct config c;
    struct config_error error;

    (void)state;
    assert_true(load_from_args(&c, &error, 0, NULL));
    assert_string_equal(c.client.host, "127.0.0.1");
    assert_int_equal(c.client.port, 6379);
    assert_int_equal(c.peer.port, 16379);
    assert_string_equal(c.data, "./sennit-data");
    assert_int_equal(c.clients_max, 10000);
    assert_int_equal(c.advertise_client.port, 6379);
    assert_int_equal(c.advertise_peer.port, 16379);
    assert_int_equal(c.log_level, LOG_INFO);
}

static void flags_parse_with_space_or_equals(void **state)
{
    struct config c;
    struct config_error error;

    (void)state;
    assert_true(load_from_args(&c, &error,
                               ARGS("--name", "a.b_c-1", "--client=[::1]:7000", "--memory=1gb",
                                    "--request-timeout", "250ms", "--log-level", "debug", "--http",
                                    "off", "--join", "db2:17001")));
    assert_string_equal(c.name, "a.b_c-1");
    assert_string_equal(c.client.host, "::1");
    assert_int_equal(c.peer.port, 17000);
    assert_string_equal(c.peer.host, "::1");
    assert_int_equal(c.memory_bytes, UINT64_C(1) << 30);
    assert_int_equal(c.request_timeout_ns, 250 * NS_PER_MS);
    assert_int_equal(c.log_level, LOG_DEBUG);
    assert_true(c.http_off);
    assert_string_equal(c.join, "db2:17001");
}

static void flag_overrides_config_file(void **state)
{
    struct config c;
    struct config_error error;

    (void)state;
    assert_true(load_from_text(&c, &error, "# first\n\nname = from-file\r\n zone =east # here\n"));
    assert_true(apply_args_and_validate(&c, &error, ARGS("--name", "from-flag")));
    assert_string_equal(c.name, "from-flag");
    assert_string_equal(c.zone, "east");
}

static void output_limits_may_be_separated_by_any_whitespace(void **state)
{
    struct config c;
    struct config_error error;

    (void)state;
    assert_true(load_from_text(&c, &error,
                               "client-output-buffer-limit = pubsub\t1mb\xc2\xa0"
                               "0 0"));
    assert_int_equal(c.client_output_limits.by_class[CLIENT_CLASS_PUBSUB].hard_bytes, 1 << 20);
}

static void unknown_setting_is_reported_with_line_number(void **state)
{
    struct config c;
    struct config_error error;

    (void)state;
    assert_false(load_from_text(&c, &error, "name = a\n\nmaxclient = 5\n"));
    assert_non_null(strstr(error.text, "sennit.conf:3"));
    assert_non_null(strstr(error.text, "did you mean maxclients?"));
    assert_false(load_from_text(&c, &error, "just words"));
    assert_non_null(strstr(error.text, "sennit.conf:1"));
    assert_false(load_from_text(&c, &error, "config = other\n"));
}

/* Quotes reach the server when no shell removes them, as in an argument list or an
 * environment file. The server must refuse such a path instead of creating a directory
 * with quotes in its name. */
static void quoted_path_flag_is_refused(void **state)
{
    struct config c;
    struct config_error error;

    (void)state;
    assert_false(load_from_args(&c, &error, ARGS("--data=\"/srv/a\"")));
    assert_non_null(strstr(error.text, "--data"));
    assert_false(load_from_args(&c, &error, ARGS("--password-file", "'p'")));
    assert_true(load_from_args(&c, &error, ARGS("--data", "./\"a\"")));
    assert_string_equal(c.data, "./\"a\"");
}

static void invalid_flags_are_reported(void **state)
{
    struct config c;
    struct config_error error;

    (void)state;
    assert_false(load_from_args(&c, &error, ARGS("--clinet", "x")));
    assert_non_null(strstr(error.text, "did you mean client?"));
    assert_false(load_from_args(&c, &error, ARGS("stray")));
    assert_false(load_from_args(&c, &error, ARGS("--name")));
    assert_non_null(strstr(error.text, "needs a value"));
    assert_false(load_from_args(&c, &error, ARGS("--name", "has space")));
    assert_false(load_from_args(&c, &error, ARGS("--maxclients", "0")));
    assert_false(load_from_args(&c, &error, ARGS("--memory", "1mb")));
    assert_false(load_from_args(&c, &error, ARGS("--memory", "lots")));
    assert_false(load_from_args(&c, &error, ARGS("--request-timeout", "5 s")));
    assert_false(load_from_args(&c, &error, ARGS("--log-level", "loud")));
    assert_false(load_from_args(&c, &error, ARGS("--insecure=perhaps")));
    assert_false(load_from_args(&c, &error, ARGS("--client", "127.0.0.1:60000")));
    assert_non_null(strstr(error.text, "--peer"));
    assert_false(load_from_args(&c, &error, ARGS("--peer", "127.0.0.1:6379")));
}

static void unitless_durations_of_first_release_are_seconds(void **state)
{
    static const struct {
        enum setting_id id;
        const char *input, *ms;
    } cases[] = {
        {SETTING_REQUEST_TIMEOUT, "5", "5000"},
        {SETTING_REQUEST_TIMEOUT, "3600", "3600000"},
        /* Too large for seconds, so read as ms. */
        {SETTING_REQUEST_TIMEOUT, "3601", "3601"},
        {SETTING_REQUEST_TIMEOUT, "500ms", "500"},
        {SETTING_REQUEST_TIMEOUT, "05", "5000"},
        /* Version 0.1.0 accepted this without a warning. */
        {SETTING_REQUEST_TIMEOUT, "0500", "500"},
        {SETTING_REPLACE_AFTER, "600", "600000"},
        {SETTING_REPLACE_AFTER, "3600", "3600000"},
        {SETTING_MAX_CLOCK_SKEW, "1", "1000"},
        /* This setting is newer than 0.1.0, so the unit is ms. */
        {SETTING_LATENCY, "50", "50"},
    };
    struct config c;
    struct config_error error;
    char text[64], ms[SETTING_TEXT_MAX];

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        const char *name = settings[cases[i].id].name;
        snprintf(text, sizeof text, "--%s", name);
        assert_true(load_from_args(&c, &error, ARGS(text, cases[i].input)));
        config_format_value(&c, cases[i].id, ms, sizeof ms);
        assert_string_equal(ms, cases[i].ms);
        snprintf(text, sizeof text, "%s = %s\n", name, cases[i].input);
        assert_true(load_from_text(&c, &error, text));
        config_format_value(&c, cases[i].id, ms, sizeof ms);
        assert_string_equal(ms, cases[i].ms);
    }
    assert_false(load_from_args(&c, &error, ARGS("--request-timeout", "3600001")));
    assert_null(strstr(error.text, "milliseconds"));
}

static void numeric_settings_enforce_their_range(void **state)
{
    static const char *const names[] = {"--memory",       "--maxclients",     "--request-timeout",
                                        "--wal-keep",     "--max-clock-skew", "--replace-after",
                                        "--transfer-rate"};
    static const char *const wrong[] = {"-1", "9223372036854775807", "18446744073709551615"};
    struct config c;
    struct config_error error;

    (void)state;
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++)
        for (size_t k = 0; k < sizeof wrong / sizeof wrong[0]; k++) {
            assert_false(load_from_args(&c, &error, ARGS(names[i], wrong[k])));
            assert_non_null(strstr(error.text, names[i]));
        }
    assert_false(load_from_args(&c, &error, ARGS("--request-timeout", "0")));
    assert_non_null(strstr(error.text, "from 10ms to 1h"));
    assert_false(load_from_args(&c, &error, ARGS("--request-timeout", "61m")));
    assert_true(load_from_args(&c, &error, ARGS("--request-timeout", "1h")));
    assert_false(load_from_args(&c, &error, ARGS("--replace-after", "0")));
    assert_true(load_from_args(&c, &error, ARGS("--replace-after", "8784h")));
    assert_true(load_from_args(&c, &error, ARGS("--transfer-rate", "0")));
    assert_true(load_from_args(&c, &error, ARGS("--memory", "16384gb")));
    assert_false(load_from_text(&c, &error, "replace-after = 8785h\n"));
    assert_non_null(strstr(error.text, "sennit.conf:1"));
}

static void non_loopback_address_requires_secrets(void **state)
{
    struct config c;
    struct config_error error;

    (void)state;
    assert_false(load_from_args(&c, &error, ARGS("--client", "10.0.0.1:6379")));
    assert_non_null(strstr(error.text, "--password-file"));
    assert_false(
        load_from_args(&c, &error, ARGS("--client", "10.0.0.1:6379", "--password-file", "p")));
    assert_non_null(strstr(error.text, "--cluster-secret-file"));
    assert_true(load_from_args(
        &c, &error,
        ARGS("--client", "10.0.0.1:6379", "--password-file", "p", "--cluster-secret-file", "s")));
    assert_false(load_from_args(&c, &error, ARGS("--insecure", "no", "--client", "10.0.0.1:6379")));
    assert_true(load_from_args(&c, &error, ARGS("--insecure", "yes", "--client", "10.0.0.1:6379")));
    assert_true(load_from_args(&c, &error, ARGS("--client", "10.0.0.1:6379", "--insecure")));
    assert_false(load_from_args(&c, &error, ARGS("--client", "127.example.org:6379")));
    assert_true(load_from_args(&c, &error, ARGS("--client", "127.0.0.5:6379")));
    assert_true(load_from_args(&c, &error, ARGS("--client", "localhost:6379")));
    assert_false(load_from_args(&c, &error, ARGS("--advertise-client", "0.0.0.0:6379")));
}

static bool load_from_args_on_host(const char *machine, struct config *c,
                                   struct config_error *error, int n, const char *const *args)
{
    reset_config(c);
    memcpy(c->machine_name, machine, strlen(machine) + 1);
    return apply_args_and_validate(c, error, n, args);
}

static void wildcard_listener_advertises_host_name(void **state)
{
    struct config c;
    struct config_error error;

    (void)state;
    assert_true(
        load_from_args_on_host("db1", &c, &error, ARGS("--insecure", "--client", "0.0.0.0:7000")));
    assert_string_equal(c.client.host, "0.0.0.0");
    assert_string_equal(c.advertise_client.host, "db1");
    assert_int_equal(c.advertise_client.port, 7000);
    assert_string_equal(c.peer.host, "0.0.0.0");
    assert_string_equal(c.advertise_peer.host, "db1");
    assert_int_equal(c.advertise_peer.port, 17000);

    assert_true(
        load_from_args_on_host("db1", &c, &error, ARGS("--insecure", "--peer", "[::]:17000")));
    assert_string_equal(c.advertise_client.host, "127.0.0.1");
    assert_string_equal(c.advertise_peer.host, "db1");

    /* Explicit --advertise flags take precedence, so the machine needs no host name. */
    assert_true(
        load_from_args_on_host("", &c, &error,
                               ARGS("--insecure", "--client", "0.0.0.0:7000", "--advertise-client",
                                    "10.0.0.1:7001", "--advertise-peer", "10.0.0.1:17001")));
    assert_string_equal(c.advertise_client.host, "10.0.0.1");
    assert_int_equal(c.advertise_peer.port, 17001);
}

static void wildcard_address_is_never_advertised(void **state)
{
    static const char *const nameless[] = {"",    "localhost", "(none)",
                                           "a b", "127.0.0.1", "0.0.0.0"};
    static const char *const wildcards[] = {"0.0.0.0:7000", "0:7000", "[::]:7000", "[0::0]:7000"};
    struct config c;
    struct config_error error;

    (void)state;
    for (size_t i = 0; i < sizeof nameless / sizeof nameless[0]; i++) {
        assert_false(load_from_args_on_host(nameless[i], &c, &error,
                                            ARGS("--insecure", "--client", "0.0.0.0:7000")));
        assert_non_null(strstr(error.text, "--advertise-client"));
        assert_false(load_from_args_on_host(nameless[i], &c, &error,
                                            ARGS("--insecure", "--peer", "[::]:17000")));
        assert_non_null(strstr(error.text, "--advertise-peer"));
    }
    for (size_t i = 0; i < sizeof wildcards / sizeof wildcards[0]; i++) {
        assert_true(load_from_args_on_host("db1", &c, &error,
                                           ARGS("--insecure", "--client", wildcards[i])));
        assert_string_equal(c.advertise_client.host, "db1");
        assert_false(
            load_from_args_on_host("db1", &c, &error, ARGS("--advertise-client", wildcards[i])));
        assert_false(
            load_from_args_on_host("db1", &c, &error, ARGS("--advertise-peer", wildcards[i])));
    }
}

static void an_endpoint_is_a_host_and_a_port(void **state)
{
    static const char *const wrong[] = {
        "",        "6379",    ":6379",      "host:",    "host:0",    "host:65536",
        "host:1x", "host: 1", "a b:1",      "::1:6379", "[::1]6379", "[::1:6379",
        "[]:1",    "host:-1", "host:00001", "h\tost:1", "[fe80::1]", "a/b:1",
    };
    struct endpoint e = {"kept", 9};
    char text[CONFIG_ENDPOINT_TEXT_MAX];

    (void)state;
    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++) {
        assert_false(endpoint_parse(bytes_of_str(wrong[i]), &e));
        assert_string_equal(e.host, "kept");
    }
    assert_true(endpoint_parse(bytes_of_str("[fe80::1%eth0]:1"), &e));
    endpoint_format(&e, text);
    assert_string_equal(text, "[fe80::1%eth0]:1");
    assert_true(endpoint_parse(bytes_of_str("db-1.example.org:65535"), &e));
    endpoint_format(&e, text);
    assert_string_equal(text, "db-1.example.org:65535");
}

static void too_long_value_is_refused_not_truncated(void **state)
{
    static char path[CONFIG_PATH_MAX + 2], host[CONFIG_HOST_MAX + 4];
    struct config c;
    struct config_error error;

    (void)state;
    memset(path, 'p', sizeof path - 1);
    assert_false(load_from_args(&c, &error, ARGS("--data", path)));
    path[CONFIG_PATH_MAX] = 0;
    assert_true(load_from_args(&c, &error, ARGS("--data", path)));
    memset(host, 'h', CONFIG_HOST_MAX + 1);
    memcpy(host + CONFIG_HOST_MAX + 1, ":1", 3);
    assert_false(load_from_args(&c, &error, ARGS("--client", host, "--insecure")));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(default_config_listens_on_loopback),
        cmocka_unit_test(flags_parse_with_space_or_equals),
        cmocka_unit_test(flag_overrides_config_file),
        cmocka_unit_test(output_limits_may_be_separated_by_any_whitespace),
        cmocka_unit_test(unknown_setting_is_reported_with_line_number),
        cmocka_unit_test(quoted_path_flag_is_refused),
        cmocka_unit_test(invalid_flags_are_reported),
        cmocka_unit_test(unitless_durations_of_first_release_are_seconds),
        cmocka_unit_test(numeric_settings_enforce_their_range),
        cmocka_unit_test(non_loopback_address_requires_secrets),
        cmocka_unit_test(wildcard_listener_advertises_host_name),
        cmocka_unit_test(wildcard_address_is_never_advertised),
        cmocka_unit_test(an_endpoint_is_a_host_and_a_port),
        cmocka_unit_test(too_long_value_is_refused_not_truncated),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
