/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the encoding of meta commands against fixed byte strings. Servers of other
 * versions send and read these bytes, so a change that fails these tests would break
 * rolling upgrades. */
#include "unit.h"

#include "mem_test_alloc.h"
#include "wire/frame.h"
#include "wire/meta_command.h"

/* Like BYTES_OF(), but usable in a static initializer. */
#define TEXT(text_) {(const uint8_t *)(text_), sizeof(text_) - 1}

static const struct encoding_case {
    struct meta_command command;
    struct bytes bytes;
} cases[] = {
    {{.kind = META_COMMAND_JOIN,
      .name = TEXT("n"),
      .client = TEXT("c:1"),
      .peer = TEXT("p:2"),
      .incarnation = {0x0102030405060708}},
     TEXT("\6\4JOIN\1n\3c:1\3p:2\0\10\10\7\6\5\4\3\2\1")},
    {{.kind = META_COMMAND_MOVED,
      .server = {0x01020304},
      .client = TEXT("c:1"),
      .peer = TEXT("p:2"),
      .zone = TEXT("z")},
     TEXT("\5\5MOVED\4\4\3\2\1\3c:1\3p:2\1z")},
    {{.kind = META_COMMAND_SETTLED,
      .n_rows = 2,
      .rows = {{{7}, .version = 8}, {{9}, .version = 1}}},
     TEXT("\3\7SETTLED\14\7\0\0\0\10\0\0\0\0\0\0\0\14\11\0\0\0\1\0\0\0\0\0\0\0")},
    {{.kind = META_COMMAND_PREFER, .group = {5}, .server = {6}},
     TEXT("\2\6PREFER\10\5\0\0\0\6\0\0\0")},
    {{.kind = META_COMMAND_CLOSED, .keyspace = 3, .group = {5}, .keys = 258},
     TEXT("\4\6CLOSED\4\3\0\0\0\4\5\0\0\0\10\2\1\0\0\0\0\0\0")},
    {{.kind = META_COMMAND_FORCE, .keyspace = 3}, TEXT("\2\5FORCE\10\3\0\0\0\0\0\0\0")},
    {{.kind = META_COMMAND_MOVE, .keyspace = 3, .server = {6}},
     TEXT("\2\4MOVE\10\3\0\0\0\6\0\0\0")},
    {{.kind = META_COMMAND_FENCED,
      .server = {2},
      .n_rows = 1,
      .rows = {{{5}, 0x80000004, .last_term = {3}, .last = {258}}}},
     TEXT("\3\6FENCED\4\2\0\0\0\30\5\0\0\0\4\0\0\x80\3\0\0\0\0\0\0\0\2\1\0\0\0\0\0\0")},
    {{.kind = META_COMMAND_DATABASE, .databases = {3}}, TEXT("\2\10DATABASE\4\3\0\0\0")},
    {{.kind = META_COMMAND_SWAP, .databases = {3, 6}}, TEXT("\2\4SWAP\10\3\0\0\0\6\0\0\0")},
    {{.kind = META_COMMAND_REJOIN,
      .name = TEXT("n"),
      .client = TEXT("c:1"),
      .peer = TEXT("p:2"),
      .zone = TEXT(""),
      .incarnation = {0x0102030405060708}},
     TEXT("\6\6REJOIN\1n\3c:1\3p:2\0\10\10\7\6\5\4\3\2\1")},
    {{.kind = META_COMMAND_JOIN_REGION,
      .name = TEXT("n"),
      .client = TEXT("c:1"),
      .peer = TEXT("p:2"),
      .zone = TEXT(""),
      .region = TEXT("us"),
      .incarnation = {0x0102030405060708},
      .force = 1},
     TEXT("\7\13JOIN_REGION\1n\3c:1\3p:2\0\2us\14\10\7\6\5\4\3\2\1\1\0\0\0")},
    {{.kind = META_COMMAND_REGION, .server = {3}, .region = TEXT("us")},
     TEXT("\3\6REGION\4\3\0\0\0\2us")},
    {{.kind = META_COMMAND_HOME, .keyspace = 2, .force = 1, .region = TEXT("us")},
     TEXT("\3\4HOME\10\2\0\0\0\1\0\0\0\2us")},
    {{.kind = META_COMMAND_WITHDRAW, .group = {5}, .server = {6}, .version = 7},
     TEXT("\2\10WITHDRAW\20\5\0\0\0\6\0\0\0\7\0\0\0\0\0\0\0")},
    {{.kind = META_COMMAND_READMIT, .group = {5}, .server = {6}, .version = 7},
     TEXT("\2\7READMIT\20\5\0\0\0\6\0\0\0\7\0\0\0\0\0\0\0")},
    {{.kind = META_COMMAND_SWAP_MIRROR, .databases = {1, 2}, .name = TEXT("db1")},
     TEXT("\3\13SWAP_MIRROR\10\1\0\0\0\2\0\0\0\3db1")},
    {{.kind = META_COMMAND_EVICT, .evict = 2}, TEXT("\2\5EVICT\4\2\0\0\0")},
    {{.kind = META_COMMAND_RESHARD_REPORT, .reports = TEXT("abc")},
     TEXT("\2\16RESHARD_REPORT\3abc")},
    {{.kind = META_COMMAND_POSTPONE, .group = {5}, .server = {6}, .version = 7},
     TEXT("\2\10POSTPONE\20\5\0\0\0\6\0\0\0\7\0\0\0\0\0\0\0")},
    {{.kind = META_COMMAND_RESUME, .group = {5}, .version = 7},
     TEXT("\2\6RESUME\14\5\0\0\0\7\0\0\0\0\0\0\0")},
    {{.kind = META_COMMAND_CLOSED_AT, .keyspace = 3, .group = {5}, .keys = 6, .time_ms = 7},
     TEXT("\2\11CLOSED_AT\30\3\0\0\0\5\0\0\0\6\0\0\0\0\0\0\0\7\0\0\0\0\0\0\0")},
    {{.kind = META_COMMAND_RESHARD_REPORT_AT, .reports = TEXT("abc"), .time_ms = 7},
     TEXT("\3\21RESHARD_REPORT_AT\3abc\10\7\0\0\0\0\0\0\0")},
    {{.kind = META_COMMAND_PORTS, .server = {3}, .ports = {[PORT_CLUSTER] = TEXT("c:1")}},
     TEXT("\6\5PORTS\4\3\0\0\0\0\0\3c:1\0")},
};
enum { N_CASES = sizeof cases / sizeof cases[0], ARGS_MAX = 2 + META_COMMAND_ROWS_MAX + 1 };

/* Splits an encoded command into `args` and returns the number of arguments. */
static uint32_t read_args(struct bytes in, struct bytes args[ARGS_MAX])
{
    struct cursor c = cursor_of(in);
    uint64_t n;

    assert_true(get_varint(&c, &n) && n <= ARGS_MAX);
    for (uint64_t i = 0; i < n; i++)
        assert_true(get_blob(&c, &args[i]));
    assert_int_equal(cursor_remaining(&c), 0);
    return (uint32_t)n;
}

static void each_meta_command_has_fixed_encoding(void **state)
{
    struct mem mem = mem_for_test();
    struct buf b = buf_new(&mem);

    (void)state;
    assert_int_equal(N_CASES, META_COMMAND_KIND_END - 1);
    for (size_t i = 0; i < N_CASES; i++) {
        assert_int_equal(cases[i].command.kind, i + 1);
        b.len = 0;
        meta_command_encode(&b, &cases[i].command);
        assert_int_equal(b.len, cases[i].bytes.len);
        assert_memory_equal(b.at, cases[i].bytes.at, b.len);
    }
    buf_free(&b);
}

static void meta_command_round_trips(void **state)
{
    struct mem mem = mem_for_test();
    struct buf b = buf_new(&mem);
    struct bytes args[ARGS_MAX];
    struct meta_command o;

    (void)state;
    for (size_t i = 0; i < N_CASES; i++) {
        const uint32_t n = read_args(cases[i].bytes, args);
        assert_true(meta_command_decode(args, n, &o));
        b.len = 0;
        meta_command_encode(&b, &o);
        assert_true(bytes_equal(buf_bytes(&b), cases[i].bytes));
    }
    buf_free(&b);
}

static void meta_command_with_wrong_arguments_is_rejected(void **state)
{
    struct bytes args[ARGS_MAX];
    struct meta_command o = {.keyspace = 1234};

    (void)state;
    for (size_t i = 0; i < N_CASES; i++) {
        const bool has_rows = cases[i].command.n_rows > 0;
        const uint32_t n = read_args(cases[i].bytes, args);
        for (uint32_t at = 1; at < n - (has_rows ? cases[i].command.n_rows - 1 : 0); at++)
            assert_false(meta_command_decode(args, at, &o)); /* Too few arguments. */
        args[n] = BYTES_OF("");
        assert_false(meta_command_decode(args, n + 1, &o));
        for (uint32_t at = 1; at < n; at++) {
            const struct bytes was = args[at];
            /* Short arguments are texts, which may have any length. */
            if (was.len < 4) continue;
            args[at].len--;
            assert_false(meta_command_decode(args, n, &o));
            args[at].len = 0;
            assert_false(meta_command_decode(args, n, &o));
            args[at] = was;
        }
    }
    assert_int_equal(o.keyspace, 1234);
}

static void meta_command_with_too_many_rows_is_rejected(void **state)
{
    struct bytes args[ARGS_MAX] = {BYTES_OF("SETTLED")};
    struct meta_command o;

    (void)state;
    for (uint32_t i = 1; i < ARGS_MAX; i++)
        args[i] = BYTES_OF("123456789012");
    assert_true(meta_command_decode(args, 1 + META_COMMAND_ROWS_MAX, &o));
    assert_int_equal(o.n_rows, META_COMMAND_ROWS_MAX);
    assert_false(meta_command_decode(args, 2 + META_COMMAND_ROWS_MAX, &o));
}

static void client_command_decodes_as_no_meta_command(void **state)
{
    const struct bytes drop[] = {BYTES_OF("keyspace"), BYTES_OF("DROP"), BYTES_OF("x")};
    const struct bytes join[] = {BYTES_OF("join")};
    struct meta_command o;

    (void)state;
    assert_true(meta_command_decode(drop, 3, &o));
    assert_int_equal(o.kind, META_COMMAND_NONE);
    assert_true(meta_command_decode(join, 1, &o));
    assert_int_equal(o.kind, META_COMMAND_NONE);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_meta_command_has_fixed_encoding),
        cmocka_unit_test(meta_command_round_trips),
        cmocka_unit_test(meta_command_with_wrong_arguments_is_rejected),
        cmocka_unit_test(meta_command_with_too_many_rows_is_rejected),
        cmocka_unit_test(client_command_decodes_as_no_meta_command),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
