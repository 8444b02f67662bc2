/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the ACL rule parser, the decoder of stored users and the permission check.
 *
 * The input is read as a stored user, and also as rules with one argument on each line.
 * The arguments after an empty line are a command to check. A valid user must stay the
 * same when it is stored and read, and when its description is applied to a new user. */
#include "acl/check.h"
#include "mem_test_alloc.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { WORDS_MAX = 1024 };

static uint32_t split_words(struct bytes text, uint8_t separator, struct bytes words[WORDS_MAX])
{
    uint32_t n = 0;
    size_t start = 0;

    for (size_t i = 0; i <= text.len && text.len > 0 && n < WORDS_MAX; i++) {
        if (i < text.len && text.at[i] != separator) continue;
        words[n++] = (struct bytes){text.at + start, i - start};
        start = i + 1;
    }
    return n;
}

static void check_users_equal(const struct acl_user *a, const struct acl_user *b)
{
    struct buf x = buf_new(a->mem), y = buf_new(a->mem);

    acl_user_encode(a, &x);
    acl_user_encode(b, &y);
    acl_user_describe(a, &x);
    acl_user_describe(b, &y);
    acl_user_reply_getuser(a, &(struct reply){&x, 3});
    acl_user_reply_getuser(b, &(struct reply){&y, 3});
    check(bytes_equal(buf_bytes(&x), buf_bytes(&y)));
    check(a->unrestricted == b->unrestricted);
    buf_free(&x);
    buf_free(&y);
}

static void check_copy(const struct acl_user *user)
{
    struct acl_user *copy = acl_user_copy(user);

    check_users_equal(user, copy);
    acl_user_free(copy);
}

static void check_description(const struct acl_user *user)
{
    struct acl_user *parsed = acl_user_new(user->mem, user->name);
    struct buf text = buf_new(user->mem), error = buf_new(user->mem);
    struct bytes words[WORDS_MAX];

    acl_user_describe(user, &text);
    const uint32_t n = split_words(buf_bytes(&text), ' ', words);
    if (n < WORDS_MAX) {
        check(acl_user_apply_rules(parsed, words, n, &error));
        check_users_equal(user, parsed);
    }
    acl_user_free(parsed);
    buf_free(&text);
}

static void check_command(const struct acl_user *user, const struct bytes *args, uint32_t n)
{
    const struct command *container, *c = command_find(args, n, &container);
    struct acl_denial denial;

    if (c == NULL || !command_arity_ok(c, n)) return;
    if (acl_check_command(user, acl_database(0), c, args, n, &denial)) {
        for (uint32_t at = 0; (at = command_next_key(c, at, args, n)) != 0;)
            check(acl_key_allowed(user, acl_database(0), c, args[at], 0));
        return;
    }
    struct buf text = buf_new(user->mem);
    check(!user->unrestricted);
    acl_format_denial(user, c, &denial, true, &text);
    buf_free(&text);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct bytes input = {data, size};
    struct mem mem = mem_for_test();
    struct buf error = buf_new(&mem);
    struct bytes words[WORDS_MAX];
    const uint32_t n = split_words(input, '\n', words);
    uint32_t n_rules = 0;

    struct acl_user *user = acl_user_decode(&mem, BYTES_OF("u"), input);
    if (user != NULL) check_copy(user);
    acl_user_free(user);

    while (n_rules < n && words[n_rules].len > 0)
        n_rules++;
    user = acl_user_new(&mem, BYTES_OF("u"));
    if (acl_user_apply_rules(user, words, n_rules, &error)) {
        check_copy(user);
        check_description(user);
        if (n_rules < n) check_command(user, words + n_rules + 1, n - n_rules - 1);
    } else {
        check(error.len > 0 && error.len < 1024);
        for (size_t i = 0; i < error.len; i++)
            check(error.at[i] != 0 && error.at[i] != '\r' && error.at[i] != '\n');
    }
    acl_user_free(user);
    buf_free(&error);
    check(mem.used == 0);
    return 0;
}
