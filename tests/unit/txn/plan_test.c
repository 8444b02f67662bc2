/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the planning of cross-shard transactions (txn/plan.h): which commands each shard
 * receives, and how the shards' replies are combined. In these tests the first letter of
 * a key selects its shard. */
#include "txn/plan.h"

#include <string.h>

#include "forward_reader.h"
#include "mem_test_alloc.h"
#include "route/request/authorize.h"
#include "route/request/request.h"
#include "route/route.h"
#include "store/scratch_store.h"
#include "txn/move.h"
#include "unit.h"

/* ---- stubs for other modules ---- */

static const struct meta_shard shards[] = {{.group = {1}}, {.group = {2}}, {.group = {3}}};

const struct meta_shard *meta_shard_for_key(const struct meta *m, uint8_t database,
                                            struct bytes key)
{
    (void)database;
    (void)m;
    return &shards[key.len == 0 ? 0 : key.at[0] - 'a'];
}

const struct meta_shard *meta_shard(const struct meta *m, struct group_id group)
{
    (void)m;
    return &shards[group.v - 1];
}

enum mode_column meta_shard_column(const struct meta *m, const struct meta_shard *s)
{
    (void)m;
    (void)s;
    return COLUMN_LOG;
}

struct command_route request_find_shard(struct server *s, uint8_t database,
                                        const struct command *command, const struct bytes *args,
                                        uint32_t n_args)
{
    const uint32_t first = command_next_key(command, 0, args, n_args);
    uint32_t at = first;

    while (at != 0) {
        if (meta_shard_for_key(&s->meta, database, args[at]) !=
            meta_shard_for_key(&s->meta, database, args[first]))
            return (struct command_route){.error = ERROR_CROSSSLOT};
        at = command_next_key(command, at, args, n_args);
    }
    return (struct command_route){.error = ERROR_NONE};
}

struct shard_position client_seen_position(const struct client_ctx *c, struct group_id group)
{
    (void)c;
    return (struct shard_position){.index = {group.v}};
}

struct shard_position client_required_position(const struct client_ctx *c, struct group_id group)
{
    (void)c;
    (void)group;
    return (struct shard_position){0};
}

struct bytes caller_encode_permissions(struct server *s, const struct client_ctx *c)
{
    (void)s;
    (void)c;
    return (struct bytes){NULL, 0};
}

/* ---- helpers that build and compare plans as text ---- */

struct plan_fixture {
    struct mem mem;
    struct server server;
    struct client_ctx client_ctx;
    struct txn_plan *plan;
    struct buf text;
};

static struct plan_fixture *plan_fixture_at_level(uint32_t feature)
{
    static struct plan_fixture r;

    r = (struct plan_fixture){.mem = mem_for_test(), .client_ctx = {.resp = 2}};
    r.server.mem = &r.mem;
    r.server.meta.cluster.feature_level = feature;
    r.text = buf_new(&r.mem);
    r.plan = txn_plan_new(&r.server, &r.client_ctx, true);
    return &r;
}

static struct plan_fixture *plan_fixture_new(void)
{
    return plan_fixture_at_level(META_FEATURE_TXN);
}

static void plan_fixture_free(struct plan_fixture *r)
{
    txn_plan_free(r->plan);
    buf_free(&r->text);
    assert_int_equal(r->mem.used, 0);
}

static void queue_plan_command(struct plan_fixture *r, const char *line)
{
    struct bytes args[16];
    uint32_t n = 0;

    for (const char *at = line; *at != 0; at += strspn(at, " ")) {
        const size_t len = strcspn(at, " ");
        args[n++] = (struct bytes){(const uint8_t *)at, len};
        at += len;
    }
    forward_put_command(&r->plan->commands, args, n);
    r->plan->n_commands++;
}

static void expect_part(struct plan_fixture *r, uint32_t i, const char *commands)
{
    const struct plan_part *part = &r->plan->parts[i];
    struct forward f = {.commands = cursor_of(buf_bytes(&part->commands))};

    r->text.len = 0;
    for (uint32_t k = 0; k < part->n_commands; k++) {
        struct bytes args[16];
        const uint32_t n = read_forwarded_command(&f, args, 16);
        for (uint32_t a = 0; a < n; a++)
            buf_putf(&r->text, "%s%.*s",
                     a > 0   ? " "
                     : k > 0 ? ", "
                             : "",
                     (int)args[a].len, (const char *)args[a].at);
    }
    buf_put_u8(&r->text, 0);
    assert_string_equal((const char *)r->text.at, commands);
}

static void build_plan_and_expect_parts(struct plan_fixture *r, uint32_t n_parts)
{
    txn_plan_divide(r->plan);
    assert_int_equal(txn_plan_finish(r->plan, &r->client_ctx), ERROR_NONE);
    assert_int_equal(r->plan->n_parts, n_parts);
}

static void expect_joined(struct plan_fixture *r, const char *a, const char *b,
                          const char *expected)
{
    const struct bytes replies[] = {bytes_of_str(a), bytes_of_str(b)};

    r->text.len = 0;
    assert_true(txn_plan_join_replies(r->plan, replies, &r->text));
    buf_put_u8(&r->text, 0);
    assert_string_equal((const char *)r->text.at, expected);
}

/* ---- tests ---- */

#define DUMP_A "TXDUMP a 16777216 16777216, PEXPIRETIME a"

static void rename_moves_value_written_by_earlier_commands(void **state)
{
    struct plan_fixture *r = plan_fixture_new();
    struct buf expected_replies = buf_new(&r->mem);
    (void)state;

    queue_plan_command(r, "INCR a");
    queue_plan_command(r, "RENAME a b");
    queue_plan_command(r, "GET b");
    build_plan_and_expect_parts(r, 2);
    assert_true(r->plan->parts[0].has_unknown_reply && !r->plan->parts[1].has_unknown_reply);
    expect_part(r, 0, "INCR a, " DUMP_A);
    expect_part(r, 1, "GET b");

    const char *first = ":7\r\n$1\r\n7\r\n:90\r\n";
    assert_true(txn_plan_learn_replies(r->plan, 0, bytes_of_str(first)));
    build_plan_and_expect_parts(r, 2);
    assert_false(r->plan->has_unknown_reply);
    expect_part(r, 0, "INCR a, " DUMP_A ", DEL a");
    expect_part(r, 1, "RESTORE b 90 7 REPLACE ABSTTL, GET b");
    txn_plan_encode_expected(r->plan, 0, &expected_replies);
    assert_memory_equal(expected_replies.at, "\1\0\0\0\7$1\r\n7\r\n\2\0\0\0\5:90\r\n",
                        expected_replies.len);
    assert_int_equal(expected_replies.len, 22);
    assert_false(txn_plan_learn_replies(r->plan, 0, bytes_of_str(first)));
    expect_joined(r, ":7\r\n$1\r\n7\r\n:90\r\n:1\r\n", "+OK\r\n$1\r\n7\r\n",
                  "*3\r\n:7\r\n+OK\r\n$1\r\n7\r\n");
    buf_free(&expected_replies);
    plan_fixture_free(r);
}

static void msetnx_assumes_keys_are_absent_until_shard_replies(void **state)
{
    struct plan_fixture *r = plan_fixture_new();
    (void)state;

    queue_plan_command(r, "MSETNX a 1 b 2");
    build_plan_and_expect_parts(r, 2);
    assert_false(r->plan->has_unknown_reply);
    expect_part(r, 0, "EXISTS a, MSET a 1");
    expect_part(r, 1, "EXISTS b, MSET b 2");
    expect_joined(r, ":0\r\n+OK\r\n", ":0\r\n+OK\r\n", "*1\r\n:1\r\n");

    assert_true(txn_plan_learn_replies(r->plan, 1, BYTES_OF(":1\r\n+OK\r\n")));
    build_plan_and_expect_parts(r, 2);
    expect_part(r, 0, "EXISTS a");
    expect_part(r, 1, "EXISTS b");
    assert_false(r->plan->writes);
    expect_joined(r, ":0\r\n", ":1\r\n", "*1\r\n:0\r\n");
    plan_fixture_free(r);
}

static void command_error_becomes_only_that_commands_reply(void **state)
{
    struct plan_fixture *r = plan_fixture_new();
    (void)state;

    queue_plan_command(r, "RENAME a b");
    queue_plan_command(r, "COPY a b BOGUS");
    queue_plan_command(r, "MSET a 1 b");
    queue_plan_command(r, "SET b 1");
    build_plan_and_expect_parts(r, 2);
    assert_true(txn_plan_learn_replies(r->plan, 0, BYTES_OF("$-1\r\n:-2\r\n")));
    build_plan_and_expect_parts(r, 2);
    expect_part(r, 0, DUMP_A);
    expect_joined(r, "$-1\r\n:-2\r\n", "+OK\r\n",
                  "*4\r\n-ERR no such key\r\n-ERR syntax error\r\n"
                  "-ERR wrong number of arguments for 'mset' command\r\n+OK\r\n");
    plan_fixture_free(r);
}

static void rename_aborts_if_destination_refuses_value(void **state)
{
    struct plan_fixture *r = plan_fixture_new();
    struct buf expected_replies = buf_new(&r->mem);
    (void)state;

    queue_plan_command(r, "RENAME a b");
    build_plan_and_expect_parts(r, 1);
    assert_true(txn_plan_learn_replies(r->plan, 0, BYTES_OF("$1\r\n7\r\n:-1\r\n")));
    build_plan_and_expect_parts(r, 2);
    txn_plan_encode_expected(r->plan, 1, &expected_replies);
    assert_true(bytes_equal(buf_bytes(&expected_replies), BYTES_OF("\0\0\0\0\5+OK\r\n")));
    assert_true(txn_plan_learn_replies(r->plan, 1, BYTES_OF("-FULL\r\n")));
    txn_plan_divide(r->plan);
    assert_int_equal(txn_plan_finish(r->plan, &r->client_ctx), ERROR_TXN_TARGET);
    buf_free(&expected_replies);
    plan_fixture_free(r);
}

static void rpoplpush_transfers_only_the_element(void **state)
{
    struct plan_fixture *r = plan_fixture_new();
    (void)state;

    queue_plan_command(r, "RPOPLPUSH a b");
    build_plan_and_expect_parts(r, 2);
    assert_true(txn_plan_learn_replies(r->plan, 0, BYTES_OF("$1\r\nx\r\n")));
    build_plan_and_expect_parts(r, 2);
    expect_part(r, 0, "LINDEX a -1, RPOP a");
    expect_part(r, 1, "LRANGE b 1 0, LPUSH b x");
    expect_joined(r, "$1\r\nx\r\n$1\r\nx\r\n", "*0\r\n:9\r\n", "*1\r\n$1\r\nx\r\n");
    plan_fixture_free(r);
}

/* The payloads in these tests are placeholders, because the plan only passes them on. */
static void intersection_transfers_only_smallest_source(void **state)
{
    struct plan_fixture *r = plan_fixture_at_level(META_FEATURE_TXN_RESERVATIONS);
    (void)state;

    queue_plan_command(r, "SINTER a b");
    build_plan_and_expect_parts(r, 2);
    assert_false(r->plan->has_unknown_reply);
    expect_part(r, 0, "TXSIZE a, TXDUMP a 268435456 1024");
    assert_true(txn_plan_learn_replies(r->plan, 0, BYTES_OF(":20\r\n-ERR\r\n")));
    build_plan_and_expect_parts(r, 2);
    expect_part(r, 0, "TXSIZE a");
    assert_true(txn_plan_learn_replies(r->plan, 1, BYTES_OF(":0\r\n$5\r\nsmall\r\n")));
    build_plan_and_expect_parts(r, 2);
    assert_false(r->plan->has_unknown_reply || r->plan->writes);
    expect_part(r, 0, "TXSIZE a, TXFILTER a small");
    expect_part(r, 1, "TXSIZE b, TXDUMP b 268435456 1024");
    plan_fixture_free(r);
}

static void only_the_result_moves_if_one_shard_has_all_sources(void **state)
{
    struct plan_fixture *r = plan_fixture_at_level(META_FEATURE_TXN_RESERVATIONS);
    (void)state;

    queue_plan_command(r, "ZRANGESTORE b a 0 9");
    build_plan_and_expect_parts(r, 1);
    expect_part(r, 0, "TXRESULT 1 a ZRANGESTORE b a 0 9");
    assert_true(txn_plan_learn_replies(r->plan, 0, BYTES_OF("$2\r\n\5\12\r\n")));
    build_plan_and_expect_parts(r, 2);
    expect_part(r, 1, "RESTORE b 0 \5\12 REPLACE ABSTTL");
    expect_joined(r, "$2\r\n\5\12\r\n", "+OK\r\n", "*1\r\n:10\r\n");
    plan_fixture_free(r);
}

static void older_feature_level_gets_only_compatible_commands(void **state)
{
    struct plan_fixture *r = plan_fixture_new();
    (void)state;

    queue_plan_command(r, "SINTER a b");
    queue_plan_command(r, "ZRANGESTORE b a 0 9");
    build_plan_and_expect_parts(r, 2);
    expect_part(r, 0, "TXDUMP a 16777216 100000, TXDUMP a 16777216 100000");
    plan_fixture_free(r);
}

/* ---- leaders whose clocks differ ---- */

/* The clock of shard a's leader is 300 ms behind the clocks of the coordinator and of
 * shard b's leader. */
enum { SOURCE_MS = 10000, DESTINATION_MS = 10300 };

static void evaluate_all(struct scratch_store *w, struct bytes commands, uint32_t n,
                         struct buf *replies)
{
    struct forward f = {.commands = cursor_of(commands)};

    while (n-- > 0) {
        struct bytes args[16];
        const struct command *container;
        const uint32_t n_args = read_forwarded_command(&f, args, 16);
        scratch_store_run_command(w, command_find(args, n_args, &container), args, n_args,
                                  &(struct reply){replies, 2});
    }
}

/* Evaluates one shard's commands on an empty database, at the time that the shard's
 * leader would use. Stores the replies in `replies`. */
static void run_part(struct plan_fixture *r, const struct plan_part *part, struct buf *replies)
{
    struct wall_time now = move_latest_eval_time(r->plan, (struct wall_time){DESTINATION_MS});

    if (part->group.v == 1 && now.ms > SOURCE_MS) now.ms = SOURCE_MS;
    struct scratch_store *w = scratch_store_new(&r->mem, now);
    replies->len = 0;
    evaluate_all(w, buf_bytes(&part->commands), part->n_commands, replies);
    scratch_store_free(w);
}

/* Runs the commands in `lines` as one EXEC, repeating as often as the plan needs, and
 * asserts that the reply equals `reply`. */
static void expect_with_skew(const char *const *lines, const char *reply)
{
    struct plan_fixture *r = plan_fixture_new();
    struct buf replies[2] = {buf_new(&r->mem), buf_new(&r->mem)};

    r->server.wall.ms = DESTINATION_MS;
    for (; *lines != NULL; lines++)
        queue_plan_command(r, *lines);
    for (bool again = true; again;) {
        build_plan_and_expect_parts(r, 2);
        again = false;
        for (uint32_t i = 0; i < 2; i++) {
            run_part(r, &r->plan->parts[i], &replies[i]);
            again |= txn_plan_learn_replies(r->plan, i, buf_bytes(&replies[i]));
        }
    }
    const struct bytes parts[] = {buf_bytes(&replies[0]), buf_bytes(&replies[1])};
    assert_true(txn_plan_join_replies(r->plan, parts, &r->text));
    buf_put_u8(&r->text, 0);
    assert_string_equal((const char *)r->text.at, reply);
    buf_free(&replies[0]);
    buf_free(&replies[1]);
    plan_fixture_free(r);
}

#define LINES(...) ((const char *const[]){__VA_ARGS__, NULL})

static void moved_key_survives_fast_destination_clock(void **state)
{
    (void)state;
    expect_with_skew(LINES("SET a v PXAT 10100", "RENAME a b", "PERSIST b", "GET b"),
                     "*4\r\n+OK\r\n+OK\r\n:1\r\n$1\r\nv\r\n");
    expect_with_skew(LINES("SET a v PX 100", "RENAMENX a b", "PEXPIRETIME b"),
                     "*3\r\n+OK\r\n:1\r\n:10100\r\n");
    expect_with_skew(LINES("RPUSH a x y", "PEXPIRE a 1", "COPY a b", "LLEN b"),
                     "*4\r\n:2\r\n:1\r\n:1\r\n:2\r\n");
}

static void moved_hash_fields_survive_fast_destination_clock(void **state)
{
    (void)state;
    expect_with_skew(LINES("HSET a f 1 g 2 h 3", "HPEXPIRE a 200 FIELDS 1 f",
                           "HPEXPIRE a 100 FIELDS 1 g", "RENAME a b", "HLEN b"),
                     "*5\r\n:3\r\n*1\r\n:1\r\n*1\r\n:1\r\n+OK\r\n:3\r\n");
}

static void coordinator_clock_does_not_expire_sunionstore_source(void **state)
{
    (void)state;
    expect_with_skew(
        LINES("HSET a f 1", "HPEXPIRE a 100 FIELDS 1 f", "SUNIONSTORE b a", "EXISTS b"),
        "*4\r\n:1\r\n*1\r\n:1\r\n"
        "-WRONGTYPE Operation against a key holding the wrong kind of value\r\n:0\r\n");
}

static void later_expiry_does_not_change_evaluation_time(void **state)
{
    (void)state;
    expect_with_skew(LINES("SET a v PXAT 20000", "RENAME a b", "PTTL b"),
                     "*3\r\n+OK\r\n+OK\r\n:9700\r\n");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(rename_moves_value_written_by_earlier_commands),
        cmocka_unit_test(msetnx_assumes_keys_are_absent_until_shard_replies),
        cmocka_unit_test(command_error_becomes_only_that_commands_reply),
        cmocka_unit_test(rename_aborts_if_destination_refuses_value),
        cmocka_unit_test(rpoplpush_transfers_only_the_element),
        cmocka_unit_test(intersection_transfers_only_smallest_source),
        cmocka_unit_test(only_the_result_moves_if_one_shard_has_all_sources),
        cmocka_unit_test(older_feature_level_gets_only_compatible_commands),
        cmocka_unit_test(moved_key_survives_fast_destination_clock),
        cmocka_unit_test(moved_hash_fields_survive_fast_destination_clock),
        cmocka_unit_test(coordinator_clock_does_not_expire_sunionstore_source),
        cmocka_unit_test(later_expiry_does_not_change_evaluation_time),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
