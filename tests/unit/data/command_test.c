/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the command table (data/command.h): lookup by name, consistency of the rows, key
 * positions and the replies of COMMAND. */
#include "data/command.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/text.h"
#include "data/eval.h"
#include "data/test_db.h"
#include "mem_test_alloc.h"
#include "unit.h"

/* Looks up the command `word` with the subcommand `sub`, which may be NULL. Sets
 * `*container` as command_find() does. */
static const struct command *find_command(const char *word, const char *sub,
                                          const struct command **container)
{
    const struct bytes args[] = {bytes_of_str(word), bytes_of_str(sub != NULL ? sub : "")};
    return command_find(args, sub != NULL ? 2 : 1, container);
}

static void every_command_is_found_by_its_name(void **state)
{
    (void)state;
    for (int i = 1; i < COMMAND_END; i++) {
        const struct command *c = command_by_id((enum command_id)i), *container;
        char name[64], *sub;

        snprintf(name, sizeof name, "%s", c->name);
        for (char *at = name; *at != 0; at++)
            if (at != name && at[-1] != '|' && *at >= 'a' && *at <= 'z' && i % 2 == 0)
                *at = (char)(*at - 'a' + 'A');
        sub = strchr(name, '|');
        if (sub != NULL) *sub++ = 0;
        const struct command *found = find_command(name, sub, &container);
        if (c->flags & CF_CONTAINER) {
            assert_null(found);
            assert_ptr_equal(container, c);
        } else {
            assert_ptr_equal(found, c);
            assert_null(container);
        }
    }
}

static void every_command_with_subcommands_has_help(void **state)
{
    (void)state;
    for (int i = 1; i < COMMAND_END; i++) {
        const struct command *c = command_by_id((enum command_id)i), *container;
        const bool has_subs = i + 1 < COMMAND_END &&
                              strchr(command_by_id((enum command_id)(i + 1))->name, '|') != NULL;
        if (strchr(c->name, '|') != NULL || !has_subs) continue;
        const struct command *help = find_command(c->name, "help", &container);
        assert_non_null(help);
        assert_true(help->flags & CF_HELP);

        struct mem mem = mem_for_test();
        struct buf out = buf_new(&mem);
        struct reply r = {&out, 2};
        command_run(&(struct command_call){.command = help, .n_args = 2, .reply = &r});
        assert_int_equal(out.at[0], '*');
        static const char last[] = "Lists the subcommands.\r\n";
        const size_t last_len = sizeof last - 1;
        assert_memory_equal(out.at + out.len - last_len, last, last_len);
        buf_free(&out);
    }
}

static void unknown_command_is_not_found(void **state)
{
    (void)state;
    const char *const names[] = {
        "",     "g",      "ge",
        "gett", "gex",    "config|get",
        "foo",  "GE\x14", "a name that is longer than any command has ever been"};
    const struct command *container;

    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        assert_null(find_command(names[i], NULL, &container));
        assert_null(container);
    }
    assert_null(command_find(NULL, 0, &container));
    assert_null(find_command("config", "nosuch", &container));
    assert_int_equal(container->id, COMMAND_CONFIG);
    assert_null(find_command("command", "nosuch", &container));
    assert_int_equal(container->id, COMMAND_COMMAND);
    assert_int_equal(find_command("command", NULL, &container)->id, COMMAND_COMMAND);
    assert_int_equal(find_command("get", "x", &container)->id, COMMAND_GET);
}

static void command_table_rows_are_consistent(void **state)
{
    (void)state;
    for (int i = 1; i < COMMAND_END; i++) {
        const struct command *c = command_by_id((enum command_id)i);
        const uint32_t kinds = CF_KEY_RO | CF_KEY_RW | CF_KEY_OW | CF_KEY_RM;

        assert_int_equal(c->id, i);
        assert_int_not_equal(c->arity, 0);
        assert_int_equal(c->first_key != 0 || c->next_key != NULL, (c->flags & kinds) != 0);
        assert_int_equal(c->first_key != 0, c->key_step != 0);
        assert_true(!(c->flags & CF_WRITE) || !(c->flags & CF_READ));
        assert_true(!(c->flags & CF_SHARD) || (c->flags & kinds) != 0);
        assert_true(!(c->flags & CF_FANOUT) || (c->flags & kinds) == 0);
        assert_int_equal(c->eval != eval_unreachable,
                         (c->flags & (CF_SHARD | CF_FANOUT | CF_KEYLESS)) != 0);
        assert_true((c->flags & (CF_SHARD | CF_FANOUT)) == 0 ||
                    (c->flags & (CF_WRITE | CF_READ)) != 0);
        assert_true(c->summary[0] != 0 && c->group[0] != 0 && c->since[0] != 0);
    }
}

/* Asserts that the keys of the command line `call` are at the argument indexes in `indexes`. Both
 * strings are separated by spaces. */
static void expect_keys(const struct command *c, const char *call, const char *indexes)
{
    struct bytes args[8];
    char text[64], found[64] = "";
    uint32_t n_args = 0, at = 0;

    snprintf(text, sizeof text, "%s", call);
    for (char *word = strtok(text, " "); word != NULL; word = strtok(NULL, " "))
        args[n_args++] = bytes_of_str(word);
    while ((at = command_next_key(c, at, args, n_args)) != 0)
        snprintf(found + strlen(found), sizeof found - strlen(found), "%s%u",
                 found[0] != 0 ? " " : "", at);
    assert_string_equal(found, indexes);
}

static void arity_and_key_positions_match_redis(void **state)
{
    (void)state;
    const struct command *get = command_by_id(COMMAND_GET), *mset = command_by_id(COMMAND_MSET);

    assert_true(command_arity_ok(get, 2));
    assert_false(command_arity_ok(get, 1));
    assert_false(command_arity_ok(get, 3));
    assert_true(command_arity_ok(mset, 3));
    assert_true(command_arity_ok(mset, 300));
    assert_false(command_arity_ok(mset, 2));

    expect_keys(get, "get a", "1");
    expect_keys(mset, "mset a 1 b 2 c 3", "1 3 5");
    expect_keys(command_by_id(COMMAND_RENAME), "rename a b", "1 2");
    expect_keys(command_by_id(COMMAND_COPY), "copy a b db 0 replace", "1 2");
    expect_keys(command_by_id(COMMAND_DEL), "del a b c", "1 2 3");
    expect_keys(command_by_id(COMMAND_MEMORY_USAGE), "memory usage a samples 5", "2");
    expect_keys(command_by_id(COMMAND_PING), "ping a", "");
}

/* Returns the index of the first key after argument `after`, or 0 if there is none. The
 * syntax is that of EVAL: script numkeys [key ...] [arg ...]. */
static uint32_t counted_next_key(uint32_t after, const struct bytes *args, uint32_t n_args)
{
    int64_t n_keys;

    if (!parse_i64(args[2], &n_keys) || n_keys < 0 || n_keys > n_args - 3) return 0;
    const uint32_t at = after == 0 ? 3 : after + 1;
    return at < 3 + n_keys ? at : 0;
}

static void next_key_callback_determines_key_positions(void **state)
{
    (void)state;
    static const struct command row = {
        .name = "counted", .arity = -3, .next_key = counted_next_key};

    expect_keys(&row, "counted x 2 a b c", "3 4");
    expect_keys(&row, "counted x 1 a", "3");
    expect_keys(&row, "counted x 0 a", "");
    expect_keys(&row, "counted x 2 a", "");
}

#define SPEC(flags, index, last, step)                                                             \
    "*6 $5 flags " flags " $12 begin_search *4 $4 type $5 index $4 spec *2 $5 index :" index       \
    " $9 find_keys *4 $4 type $5 range $4 spec *6 $7 lastkey :" last " $7 keystep :" step          \
    " $5 limit :0"

static void command_info_has_ten_elements(void **state)
{
    struct test_db *db = *state;
    expect(db, "COMMAND INFO get nosuch",
           "*2 *10 $3 get :2 *2 +readonly +fast :1 :1 :1 *3 +@read +@string +@fast *0 "
           "*1 " SPEC("*2 +RO +access", "1", "0", "1") " *0 $-1",
           "");
    expect(db, "COMMAND INFO mset",
           "*1 *10 $4 mset :-3 *2 +write +denyoom :1 :-1 :2 *3 +@write +@string +@slow "
           "*0 *1 " SPEC("*2 +OW +update", "1", "-1", "2") " *0",
           "");
    expect(db, "COMMAND INFO copy",
           "*1 *10 $4 copy :-3 *2 +write +denyoom :1 :2 :1 *3 +@keyspace +@write +@slow "
           "*0 *2 " SPEC("*2 +RO +access", "1", "0", "1") " " SPEC("*2 +OW +update", "2", "0",
                                                                   "1") " *0",
           "");
    expect(db, "COMMAND INFO shard",
           "*1 *10 $5 shard :-2 *0 :0 :0 :0 *1 +@slow *0 *0 *2 "
           "*10 $10 shard|help :2 *1 +loading :0 :0 :0 *1 +@slow *0 *0 *0 "
           "*10 $10 shard|list :-2 *1 +no_multi :0 :0 :0 *3 +@admin +@slow +@dangerous "
           "*0 *0 *0",
           "");
    db->resp_version = 3;
    expect(db, "COMMAND INFO client|id get|x",
           "*2 *10 $9 client|id :2 ~1 +loading :0 :0 :0 ~2 +@slow +@connection ~0 ~0 ~0 _", "");
}

static void command_docs_are_maps(void **state)
{
    struct test_db *db = *state;
    expect(db, "COMMAND DOCS strlen nosuch",
           "*2 $6 strlen *10 $7 summary $39 Returns the length of a string in bytes "
           "$5 since $5 2.2.0 $5 group $6 string $10 complexity $4 O(1) "
           "$9 arguments *1 *6 $4 name $3 key $4 type $3 key $14 key_spec_index :0",
           "");
    db->resp_version = 3;
    expect(db, "COMMAND DOCS shard",
           "%1 $5 shard %5 $7 summary $15 Inspects shards $5 since $10 sennit 0.1 "
           "$5 group $7 cluster $10 complexity $13 by subcommand $11 subcommands %2 "
           "$10 shard|help %4 $7 summary $21 Lists the subcommands $5 since $10 sennit "
           "0.2 "
           "$5 group $7 cluster $10 complexity $4 O(1) "
           "$10 shard|list %5 $7 summary $107 Lists the shards with their hash slots, "
           "replicas, leader, epoch, term, log position, lag and current policy "
           "$5 since $10 sennit 0.1 $5 group $7 cluster "
           "$10 complexity $15 O(N), N: shards "
           "$9 arguments *1 %3 $4 name $8 keyspace $4 type $6 string $5 flags ~1 +optional",
           "");
}

static void command_list_and_count_cover_table(void **state)
{
    struct test_db *db = *state;
    int n_top_level = 0;
    char count[32];

    for (int i = 1; i < COMMAND_END; i++)
        n_top_level += strchr(command_by_id((enum command_id)i)->name, '|') == NULL;
    snprintf(count, sizeof count, ":%d", n_top_level);
    expect(db, "COMMAND COUNT", count, "");
    expect(db, "COMMAND LIST FILTERBY PATTERN config*",
           "*7 $6 config $11 config|help $10 config|get $10 config|set "
           "$14 config|rewrite $13 config|reload $16 config|resetstat",
           "");
    expect(db, "COMMAND LIST FILTERBY ACLCAT transaction",
           "*5 $5 multi $4 exec $7 discard $5 watch $7 unwatch", "");
    expect(db, "COMMAND LIST FILTERBY ACLCAT nosuch", "*0", "");
    expect(db, "COMMAND LIST FILTERBY MODULE m", "*0", "");
    expect(db, "COMMAND LIST FILTERBY x y", "-ERR syntax error", "");
    expect(db, "COMMAND LIST x", "-ERR syntax error", "");
    test_db_run(db, "COMMAND");
    snprintf(count, sizeof count, "*%d *10 $3 get ", n_top_level);
    assert_memory_equal(db->reply, count, strlen(count));
    test_db_run(db, "COMMAND LIST");
    snprintf(count, sizeof count, "*%d $3 get ", COMMAND_END - 1);
    assert_memory_equal(db->reply, count, strlen(count));
}

static void command_info_and_docs_limit_number_of_names(void **state)
{
    struct test_db *db = *state;
    struct bytes args[1027];

    for (uint32_t i = 0; i < 1027; i++)
        args[i] = BYTES_OF("get");
    args[0] = BYTES_OF("COMMAND");
    for (int docs = 0; docs < 2; docs++) {
        args[1] = docs ? BYTES_OF("DOCS") : BYTES_OF("INFO");
        test_db_run_args(db, args, 1026);
        assert_memory_equal(db->reply, "*1024 ", docs ? 1 : 6);
        test_db_run_args(db, args, 1027);
        assert_string_equal(db->reply,
                            "-ERR too many command names: at most 1024; split the request");
    }
}

static void command_getkeys_finds_the_keys(void **state)
{
    struct test_db *db = *state;
    expect(db, "COMMAND GETKEYS mset a b c d", "*2 $1 a $1 c", "");
    expect(db, "COMMAND GETKEYS set a b", "*1 $1 a", "");
    expect(db, "COMMAND GETKEYS nosuch a", "-ERR Invalid command specified", "");
    expect(db, "COMMAND GETKEYS ping a", "-ERR The command has no key arguments", "");
    expect(db, "COMMAND GETKEYS get", "-ERR Invalid number of arguments specified for command", "");
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, test_db_setup, test_db_teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(every_command_is_found_by_its_name),
        TEST(every_command_with_subcommands_has_help),
        TEST(unknown_command_is_not_found),
        TEST(command_table_rows_are_consistent),
        TEST(arity_and_key_positions_match_redis),
        TEST(next_key_callback_determines_key_positions),
        TEST(command_info_has_ten_elements),
        TEST(command_docs_are_maps),
        TEST(command_list_and_count_cover_table),
        TEST(command_info_and_docs_limit_number_of_names),
        TEST(command_getkeys_finds_the_keys),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
