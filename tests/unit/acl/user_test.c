/* SPDX-License-Identifier: Apache-2.0 */
/* Tests what the comparison with Redis (test_acl_differential.py) cannot: sennit's own
 * commands, the limits, the stored form, and that errors hide passwords. */
#include <stdio.h>

#include "acl/check.h"
#include "data/category.h"
#include "mem_test_alloc.h"
#include "unit.h"

enum { WORDS_MAX = 32 };

static struct mem mem;
static struct buf text;

/* Splits a line at spaces. A "_" stands for a space inside a word. */
static uint32_t split_words(const char *line, char scratch[256], struct bytes words[WORDS_MAX])
{
    uint32_t n = 0;
    size_t start = 0;

    for (size_t i = 0; i <= strlen(line); i++) {
        assert_true(i < 256 && n < WORDS_MAX);
        scratch[i] = line[i] == '_' ? ' ' : line[i];
        if (line[i] != ' ' && line[i] != 0) continue;
        words[n++] = (struct bytes){(const uint8_t *)scratch + start, i - start};
        start = i + 1;
    }
    return n;
}

static const char *finish_text(void)
{
    buf_put_u8(&text, 0);
    text.len = 0;
    return (const char *)text.at;
}

static struct acl_user *make_user(const char *rules)
{
    struct acl_user *user = acl_user_new(&mem, BYTES_OF("u"));
    struct bytes words[WORDS_MAX];
    char scratch[256];

    if (!acl_user_apply_rules(user, words, split_words(rules, scratch, words), &text))
        fail_msg("%s", finish_text());
    return user;
}

static const char *error_of_rules(const struct bytes *rules, uint32_t n)
{
    struct acl_user *user = acl_user_new(&mem, BYTES_OF("u"));
    const bool valid = acl_user_apply_rules(user, rules, n, &text);

    assert_int_equal(valid, text.len == 0);
    acl_user_free(user);
    return finish_text();
}

static const char *error_of_rule_line(const char *rules)
{
    struct bytes words[WORDS_MAX];
    char scratch[256];

    return error_of_rules(words, split_words(rules, scratch, words));
}

/* Returns the text of the denial, or "" if the call is permitted. */
static const char *denial_of(const char *rules, const char *call)
{
    struct acl_user *user = make_user(rules);
    struct bytes args[WORDS_MAX];
    char scratch[256];
    const uint32_t n = split_words(call, scratch, args);
    const struct command *container, *c = command_find(args, n, &container);
    struct acl_denial denial;

    assert_true(c != NULL && command_arity_ok(c, n));
    if (!acl_check_command(user, acl_database(0), c, args, n, &denial))
        acl_format_denial(user, c, &denial, true, &text);
    acl_user_free(user);
    return finish_text();
}

static void sennit_commands_check_key_permissions(void **state)
{
    (void)state;
    static const struct {
        const char *call, *enough, *too_little;
    } cases[] = {
        {"lock acquire a 100", "%W~a", "%R~a"},
        {"lock renew a 1 100", "%W~a", "%R~a"},
        {"lock release a 1", "%W~a", "%R~a"},
        {"lock info a", "%R~a", "%W~a"},
        {"fence a 1", "%R~a", "%W~a"},
        {"vget a", "%R~a", "%W~a"},
        {"vset a context v", "%W~a", "%R~a"},
        {"vdel a context", "%W~a", "%R~a"},
        {"txdump a 1 1", "%R~a", "%W~a"},
        {"txfilter a x", "%R~a", "%W~a"},
        {"txresult 2 a b sunionstore c a b", "%R~[ab]", "~a ~c"},
        {"hgetex a fields 1 f", "~a", "%R~a"},
        {"hgetdel a fields 1 f", "~a", "%W~a"},
        {"hsetex a fields 1 f v", "%W~a", "%R~a"},
        {"flushall", "%W~*", "%R~* ~?* ~a*"},
        {"flushdb", "~*", "~a*"},
        {"swapdb 0 1", "%W~**", "%R~*"},
        {"backup begin 1", "%R~*", "%W~* ~a*"},
        {"backup next", "%R~*", "~a*"},
        {"failover orders", "~orders:*", "%R~*"},
        {"keyspace create orders mode raft", "~o*", "~orders"},
        {"keyspace create orders mode raft database 1", "~*", "~o*"},
        {"keyspace alter orders read any", "~orders:", "~orders:1*"},
        {"keyspace alter default read any", "~*", "~default:*"},
        {"keyspace drop orders", "%W~orders:*", "~orders: ~*:"},
        {"keyspace flush orders", "~order[sx]:*", "~orders:?* ~orders[:*"},
        {"keyspace flush default", "~*", "~d*"},
        {"keyspace digest orders", "%R~orders:*", "%W~*"},
    };
    char rules[128];

    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        snprintf(rules, sizeof rules, "+@all %s", cases[i].enough);
        assert_string_equal(denial_of(rules, cases[i].call), "");
        snprintf(rules, sizeof rules, "+@all %s", cases[i].too_little);
        if (strstr(denial_of(rules, cases[i].call), "to access the") == NULL)
            fail_msg("%s permits %s", rules, cases[i].call);
    }
    assert_string_equal(denial_of("+@all ~a*", "flushall"),
                        "User u has no permissions to access the '*' key; 'flushall' needs "
                        "access to all keys (~*)");
}

/* A key without an access flag is open to a user with either %R~ or %W~. */
static void every_command_that_writes_a_key_has_an_access_flag(void **state)
{
    (void)state;
    const uint32_t writes = CF_KEY_UPDATE | CF_KEY_INSERT | CF_KEY_DELETE | CF_KEY_TARGET;

    for (uint32_t id = 1; id < COMMAND_END; id++) {
        const struct command *c = command_by_id((enum command_id)id);
        if ((c->flags & CF_WRITE) && (c->flags & CF_SHARD) && !(c->flags & writes) &&
            id != COMMAND_XREADGROUP)
            fail_msg("%s", c->name);
    }
}

static void cluster_commands_are_admin_and_dangerous(void **state)
{
    (void)state;
    for (uint32_t id = COMMAND_KEYSPACE; id <= COMMAND_BACKUP_DONE; id++) {
        const struct command *c = command_by_id((enum command_id)id);
        /* Readers of the change feed need KEYSPACE FEED. */
        const bool is_admin = !(c->flags & (CF_HELP | CF_CONTAINER)) &&
                              id != COMMAND_KEYSPACE_FEED && strcmp(c->group, "cluster") == 0;
        assert_int_equal(command_in_category(c, CATEGORY_ADMIN), is_admin);
        assert_int_equal(command_in_category(c, CATEGORY_DANGEROUS), is_admin);
    }
}

static void keys_outside_the_arguments_need_the_commands_selector(void **state)
{
    (void)state;
    struct acl_user *user = make_user("+scan %R~a* &x* (+get %R~* &y)");
    const struct command *scan = command_by_id(COMMAND_SCAN);

    assert_true(acl_key_allowed(user, acl_database(0), scan, BYTES_OF("a1"), 0));
    assert_false(acl_key_allowed(user, acl_database(0), scan, BYTES_OF("a1"), ACL_WRITE));
    assert_false(acl_key_allowed(user, acl_database(0), scan, BYTES_OF("b1"), 0));
    assert_true(acl_key_allowed(user, acl_database(0), NULL, BYTES_OF("b1"), ACL_READ));
    assert_false(acl_all_keys_allowed(user, scan, ACL_READ));
    assert_true(acl_all_keys_allowed(user, NULL, ACL_READ));
    assert_false(acl_all_keys_allowed(user, NULL, ACL_WRITE));
    assert_true(acl_channel_allowed(user, BYTES_OF("y"), false));
    assert_true(acl_channel_allowed(user, BYTES_OF("x*"), true));
    assert_false(acl_channel_allowed(user, BYTES_OF("x1*"), true));
    acl_user_free(user);
}

static void user_is_unrestricted_only_if_no_check_can_fail(void **state)
{
    (void)state;
    static const char *const rules[] = {
        "+@all ~* &*",  "(+@all ~* &*)",    "+@all -debug -auth %R~* %W~* &*",
        "+@all ~*",     "+@all %R~* &*",    "+@all -config|set ~* &*",
        "+@all ~?* &*", "+@all &* (~* &*)", "+@all -select +select|0 ~* &*"};

    for (size_t i = 0; i < sizeof rules / sizeof *rules; i++) {
        struct acl_user *user = make_user(rules[i]);
        assert_int_equal(user->unrestricted, i < 3);
        acl_user_free(user);
    }
}

static void errors_hide_passwords(void **state)
{
    (void)state;
    static const char *const rules[] = {
        "<hunter2",        "#hunter2",       "!hunter2",     "(>hunter2)",  "(>hunter2",
        "(~a >hunter2)",   "on_>hunter2_~*", "> hunter2",    ">my hunter2", "~a_>hunter2",
        "(~a '>hunter2')", "_>hunter2",      "+get_>hunter2"};

    for (size_t i = 0; i < sizeof rules / sizeof *rules; i++) {
        const char *error = error_of_rule_line(rules[i]);
        assert_non_null(strstr(error, "(redacted)"));
        assert_null(strstr(error, "hunter2"));
    }
    assert_string_equal(error_of_rule_line(">a %X~b"),
                        "Error in ACL SETUSER modifier '%X~b': Syntax error");
}

/* Returns the error for `n` different rules of `bytes` bytes that begin with `prefix`. */
static const char *error_of_many_rules(const char *prefix, uint32_t n, size_t bytes)
{
    struct bytes *rules = calloc(n, sizeof *rules);
    char *scratch = malloc(n * bytes + 1);

    for (uint32_t i = 0; i < n; i++) {
        char *rule = scratch + i * bytes;
        snprintf(rule, bytes + 1, "%s%0*u", prefix, (int)(bytes - strlen(prefix)), i);
        if (prefix[0] == '(') rule[bytes - 1] = ')';
        rules[i] = (struct bytes){(const uint8_t *)rule, bytes};
    }
    const char *error = error_of_rules(rules, n);
    free(rules);
    free(scratch);
    return error;
}

static void rule_limits_are_exact_and_named_in_errors(void **state)
{
    (void)state;
    assert_string_equal(error_of_many_rules("~", ACL_RULES_MAX, 8), "");
    assert_non_null(strstr(error_of_many_rules("~", ACL_RULES_MAX + 1, 8), "at most 2048"));
    assert_string_equal(error_of_many_rules(">", ACL_PASSWORDS_MAX, 8), "");
    assert_non_null(strstr(error_of_many_rules(">", ACL_PASSWORDS_MAX + 1, 8), "at most 32"));
    assert_string_equal(error_of_many_rules("(~", ACL_SELECTORS_MAX, 8), "");
    assert_non_null(strstr(error_of_many_rules("(~", ACL_SELECTORS_MAX + 1, 8), "at most 32"));
    assert_string_equal(error_of_many_rules("&", 15, ACL_RULE_BYTES_MAX), "");
    assert_non_null(strstr(error_of_many_rules("&", 16, ACL_RULE_BYTES_MAX), "at most 65536"));
    assert_non_null(strstr(error_of_many_rules("&", 1, ACL_RULE_BYTES_MAX + 1), "at most 4096"));
    assert_non_null(strstr(error_of_many_rules(">", 1, ACL_RULE_BYTES_MAX + 1), "at most 4096"));
    assert_non_null(strstr(error_of_many_rules("(~", 1, 1 << 20), "too long"));
}

/* These bytes are on disks and in backups, so they must keep their meaning. */
#define STORED_USER                                                                                \
    "\x01\x01"                                                                                     \
    "\xba\x78\x16\xbf\x8f\x01\xcf\xea\x41\x41\x40\xde\x5d\xae\x22\x23"                             \
    "\xb0\x03\x61\xa3\x96\x17\x7a\x9c\xb4\x10\xff\x61\xf2\x00\x15\xad"                             \
    "\x05%R~a*\x05%RW~*\x02&n\x05+@all\x06-debug\x00\x02~*\x09+select|0\x00"

static void stored_user_encoding_is_stable(void **state)
{
    (void)state;
    struct acl_user *user = make_user("on >abc %R~a* %RW~* &n +@all -debug (~* +select|0)");
    struct acl_user *copy = acl_user_decode(&mem, BYTES_OF("u"), BYTES_OF(STORED_USER));
    uint8_t hash[ACL_HASH_BYTES];

    acl_user_encode(user, &text);
    assert_true(bytes_equal(buf_bytes(&text), BYTES_OF(STORED_USER)));
    text.len = 0;
    acl_user_describe(copy, &text);
    assert_string_equal(finish_text(),
                        "on sanitize-payload #ba7816bf8f01cfea414140de5dae2223b00361a39617"
                        "7a9cb410ff61f20015ad %R~a* %RW~* resetchannels &n +@all -debug "
                        "(~* resetchannels -@all +select|0)");
    acl_password_hash(BYTES_OF("abc"), hash);
    assert_int_equal(acl_user_find_password(copy, hash), 0);
    hash[ACL_HASH_BYTES - 1] ^= 1;
    assert_false(acl_user_has_password(copy, hash));
    acl_user_free(user);
    acl_user_free(copy);
}

/* Ignoring "-@later" could grant too much, but a command that does not exist cannot
 * run. */
static void stored_user_may_have_unknown_command_but_not_category(void **state)
{
    (void)state;
    const struct bytes name = BYTES_OF("u"), stored = BYTES_OF("\0\0\x06+later\0");
    struct acl_user *user = acl_user_decode(&mem, name, stored);

    acl_user_encode(user, &text);
    assert_true(bytes_equal(buf_bytes(&text), stored));
    text.len = 0;
    acl_user_free(user);
    assert_null(acl_user_decode(&mem, name, BYTES_OF("\0\0\x07-@later\0")));
    assert_null(acl_user_decode(&mem, name, BYTES_OF("\x08\0\0")));
    for (size_t len = 0; len < stored.len; len++)
        assert_null(acl_user_decode(&mem, name, (struct bytes){stored.at, len}));
}

static void acl_tests_leak_no_memory(void **state)
{
    (void)state;
    buf_free(&text);
    assert_int_equal(mem.used, 0);
}

static void check_in_steps_agrees_with_check_in_one_piece(void **state)
{
    static const char *const rules[] = {"+@all ~*",
                                        "+@all ~a*",
                                        "+get ~*",
                                        "+@all %W~a* %R~b*",
                                        "+@all ~a* (+@all_~b*)",
                                        "+@all ~a* (+mget_~a*_~b*)"};
    static const char *const calls[] = {"mget a1 a2 a3", "mget a1 a2 b1", "mget b1 b2 b3",
                                        "mset a1 b a2 b", "sunionstore a1 b1 b2"};

    (void)state;
    for (size_t i = 0; i < sizeof rules / sizeof *rules; i++) {
        struct acl_user *user = make_user(rules[i]);
        for (size_t k = 0; k < sizeof calls / sizeof *calls; k++) {
            struct bytes args[WORDS_MAX];
            char scratch[256];
            const uint32_t n = split_words(calls[k], scratch, args);
            const struct command *container, *c = command_find(args, n, &container);
            struct acl_progress progress = {0};
            struct acl_denial denial;
            uint32_t n_steps = 1;

            while (!acl_continue_check(user, acl_database(0), c, args, n, &progress, 1))
                assert_true(++n_steps <= n * user->n_selectors);
            assert_int_equal(progress.is_permitted,
                             acl_check_command(user, acl_database(0), c, args, n, &denial));
        }
        acl_user_free(user);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(sennit_commands_check_key_permissions),
        cmocka_unit_test(every_command_that_writes_a_key_has_an_access_flag),
        cmocka_unit_test(cluster_commands_are_admin_and_dangerous),
        cmocka_unit_test(keys_outside_the_arguments_need_the_commands_selector),
        cmocka_unit_test(user_is_unrestricted_only_if_no_check_can_fail),
        cmocka_unit_test(check_in_steps_agrees_with_check_in_one_piece),
        cmocka_unit_test(errors_hide_passwords),
        cmocka_unit_test(rule_limits_are_exact_and_named_in_errors),
        cmocka_unit_test(stored_user_encoding_is_stable),
        cmocka_unit_test(stored_user_may_have_unknown_command_but_not_category),
        cmocka_unit_test(acl_tests_leak_no_memory),
    };

    mem = mem_for_test();
    text = buf_new(&mem);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
