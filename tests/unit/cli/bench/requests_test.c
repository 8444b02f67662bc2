/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how the benchmark generates requests from a mix of operations or from command
 * templates (cli/bench/requests.h). */
#include "cli/bench/requests.h"

#include <stdlib.h>

#include "mem_test_alloc.h"
#include "resp/parse.h"
#include "unit.h"

static const struct resp_limits limits = {512 << 20, 1024, 65536};

static struct bench_traffic make_traffic(const char *mix, uint64_t value_min, uint64_t value_max)
{
    struct bench_traffic t = {.distribution = {.kind = KEYS_SEQUENTIAL},
                              .keys = 1000000000000,
                              .value_min = value_min,
                              .value_max = value_max,
                              .prefix = "bank:"};

    assert_true(mix_parse(bytes_of_str(mix), &t.mix));
    return t;
}

/* The server's RESP parser must read each generated request as exactly one command, with
 * no bytes left over. */
static void requests_are_complete_commands_within_size_limit(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    const struct bench_traffic t = make_traffic("set=2,get=2,del,incr", 0, 2000);
    uint8_t *out = malloc(traffic_request_bytes_max(&t));
    struct request_generator r;
    struct resp_parser parser;
    struct resp_parsed parsed;

    request_generator_init(&r, &t, 1, t.keys - 500);
    resp_parser_init(&parser, &mem);
    for (uint32_t i = 0; i < 1000; i++) {
        const uint8_t *end = request_generator_encode_next(&r, out);
        const size_t len = (size_t)(end - out);
        assert_true(len <= traffic_request_bytes_max(&t));
        assert_int_equal(resp_parse(&parser, &limits, (struct bytes){out, len}, &parsed),
                         RESP_COMMAND);
        assert_int_equal(parsed.used, len);
        assert_int_equal(parsed.args[1].len, strlen("bank:key:000000000000"));
        if (bytes_equal(parsed.args[0], BYTES_OF("SET"))) {
            assert_int_equal(parsed.n_args, 3);
            assert_true(parsed.args[2].len <= 2000);
        } else {
            assert_int_equal(parsed.n_args, 2);
        }
    }
    resp_parser_free(&parser);
    request_generator_free(&r);
    free(out);
}

static void request_matches_redis_benchmark_format(void **state)
{
    (void)state;
    struct bench_traffic t = make_traffic("set", 3, 3);
    struct request_generator r;
    uint8_t out[200];
    static const char head[] = "*3\r\n$3\r\nSET\r\n$16\r\nkey:000000000042\r\n$3\r\n";

    t.prefix[0] = 0;
    request_generator_init(&r, &t, 1, 42);
    const uint8_t *end = request_generator_encode_next(&r, out);
    assert_int_equal(end - out, strlen(head) + 5);
    assert_memory_equal(out, head, strlen(head));
    request_generator_free(&r);
}

static void command_templates_are_expanded(void **state)
{
    (void)state;
    struct bench_traffic t = make_traffic("set", 3, 3);
    struct request_generator r;
    static const char expected[] = "*1\r\n$5\r\nMULTI\r\n"
                                   "*3\r\n$3\r\nSET\r\n$26\r\nbank:{a}key:000000000042:x\r\n$3\r\n";
    static const char last[] = "\r\n*2\r\n$3\r\nGET\r\n$21\r\nbank:key:000000000043\r\n";

    t.commands = " MULTI;SET {a}__key__:x  __data__ ; GET __key__";
    uint8_t *out = malloc(traffic_request_bytes_max(&t));
    request_generator_init(&r, &t, 1, 42);
    assert_int_equal(r.replies_per_request, 3);
    const uint8_t *end = request_generator_encode_next(&r, out);
    assert_int_equal(end - out, strlen(expected) + 3 + strlen(last));
    assert_memory_equal(out, expected, strlen(expected));
    assert_memory_equal(end - strlen(last), last, strlen(last));
    request_generator_free(&r);
    free(out);
}

static void number_placeholder_is_below_key_count(void **state)
{
    (void)state;
    struct bench_traffic t = make_traffic("set", 3, 3);
    struct request_generator r;
    static const char expected[] = "*2\r\n$4\r\nECHO\r\n$1\r\n0\r\n";

    t.commands = "ECHO __number__";
    t.keys = 1;
    uint8_t *out = malloc(traffic_request_bytes_max(&t));
    request_generator_init(&r, &t, 1, 0);
    assert_int_equal(request_generator_encode_next(&r, out) - out, strlen(expected));
    assert_memory_equal(out, expected, strlen(expected));
    request_generator_free(&r);
    free(out);
}

static void empty_command_template_is_rejected(void **state)
{
    (void)state;
    static const char *const bad[] = {"", " ", ";", "PING;", ";PING", "PING; ;PING"};

    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++)
        assert_int_equal(count_request_commands(bad[i]), 0);
    assert_int_equal(count_request_commands("PING"), 1);
}

static void operations_follow_proportions_of_mix(void **state)
{
    (void)state;
    const struct bench_traffic t = make_traffic("get=95,set=5", 0, 0);
    struct request_generator r;
    uint8_t out[200];
    uint32_t sets = 0;

    request_generator_init(&r, &t, 1, 0);
    for (uint32_t i = 0; i < 100000; i++) {
        request_generator_encode_next(&r, out);
        sets += out[1] == '3';
    }
    assert_true(sets > 4500 && sets < 5500);
    request_generator_free(&r);
}

static void mix_text_round_trips(void **state)
{
    (void)state;
    static const char *const good[] = {"set", "get=95,set=5", "get=1,set=1,incr=1,del=7"};
    static const char *const bad[] = {"",        "SET",   "set,",        ",set",
                                      "set=",    "set=0", "set=-1",      "set=1x",
                                      "set,set", "lpush", "get=5 set=5", "set=1000001"};
    struct operation_mix m;
    char text[MIX_TEXT_MAX];

    for (size_t i = 0; i < sizeof good / sizeof good[0]; i++) {
        assert_true(mix_parse(bytes_of_str(good[i]), &m));
        assert_string_equal(mix_format(&m, text), good[i]);
    }
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++)
        assert_false(mix_parse(bytes_of_str(bad[i]), &m));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(requests_are_complete_commands_within_size_limit),
        cmocka_unit_test(request_matches_redis_benchmark_format),
        cmocka_unit_test(command_templates_are_expanded),
        cmocka_unit_test(number_placeholder_is_below_key_count),
        cmocka_unit_test(empty_command_template_is_rejected),
        cmocka_unit_test(operations_follow_proportions_of_mix),
        cmocka_unit_test(mix_text_round_trips),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
