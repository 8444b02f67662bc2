/* SPDX-License-Identifier: Apache-2.0 */
/* Creates users and applies the rules of ACL SETUSER to them. See user.h. */
#include "acl/user.h"

/* The replacements of the deprecated SHA256_*() functions allocate memory and take
 * locks. */
#define OPENSSL_SUPPRESS_DEPRECATED
#include <openssl/sha.h>

#include "acl/selector.h"
#include "base/hex.h"
#include "base/text.h"
#include "resp/parse.h"

/* An error text quotes at most this many bytes of a rule. */
enum { QUOTED_MAX = 256 };

const char *acl_name_error(struct bytes name)
{
    static_assert(ACL_NAME_MAX == 256, "the text below states the limit");
    if (name.len > ACL_NAME_MAX) return "the user name is too long: at most 256 bytes";
    return acl_has_space_or_nul(name) ? "Usernames can't contain spaces or null characters" : NULL;
}

static void resize_passwords(struct acl_user *user, uint32_t n)
{
    if (n == user->n_passwords) return;
    user->passwords = mem_resize(user->mem, user->passwords,
                                 (size_t)user->n_passwords * ACL_HASH_BYTES,
                                 (size_t)n * ACL_HASH_BYTES);
    user->n_passwords = n;
}

void user_add_password(struct acl_user *user, const uint8_t hash[ACL_HASH_BYTES])
{
    resize_passwords(user, user->n_passwords + 1);
    memcpy(user->passwords[user->n_passwords - 1], hash, ACL_HASH_BYTES);
}

struct acl_selector *user_add_selector(struct acl_user *user)
{
    const size_t bytes = user->n_selectors * sizeof *user->selectors;

    user->selectors = mem_resize(user->mem, user->selectors, bytes,
                                 bytes + sizeof *user->selectors);
    user->selectors[user->n_selectors] = (struct acl_selector){.starts_from_all = false};
    return &user->selectors[user->n_selectors++];
}

/* Removes all selectors except the first `n`. */
static void truncate_selectors(struct acl_user *user, uint32_t n)
{
    for (uint32_t i = n; i < user->n_selectors; i++)
        selector_clear(&user->selectors[i], user->mem);
    user->selectors = mem_resize(user->mem, user->selectors,
                                 user->n_selectors * sizeof *user->selectors,
                                 n * sizeof *user->selectors);
    user->n_selectors = n;
}

uint32_t user_count_rules(const struct acl_user *user)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < user->n_selectors; i++)
        n += selector_count_rules(&user->selectors[i]);
    return n;
}

bool user_has_database_rules(const struct acl_user *user)
{
    for (uint32_t i = 0; i < user->n_selectors; i++)
        if (user->selectors[i].denied_databases != 0) return true;
    return false;
}

void user_compile(struct acl_user *user)
{
    user->unrestricted = false;
    for (uint32_t i = 0; i < user->n_selectors; i++)
        if (selector_compile(&user->selectors[i], user->mem)) user->unrestricted = true;
}

struct acl_user *acl_user_new(struct mem *mem, struct bytes name)
{
    struct acl_user *user = mem_alloc_zeroed(mem, sizeof *user + name.len + 1);

    if (name.len > 0) memcpy(user + 1, name.at, name.len);
    user->name = (struct bytes){(const uint8_t *)(user + 1), name.len};
    user->mem = mem;
    user_add_selector(user);
    user_compile(user);
    return user;
}

void acl_user_free(struct acl_user *user)
{
    if (user == NULL) return;
    resize_passwords(user, 0);
    truncate_selectors(user, 0);
    mem_free(user->mem, user, sizeof *user + user->name.len + 1);
}

/* ---- Passwords ---- */

void acl_password_hash(struct bytes password, uint8_t hash[ACL_HASH_BYTES])
{
    SHA256_CTX sha;

    SHA256_Init(&sha);
    SHA256_Update(&sha, password.at, password.len);
    SHA256_Final(hash, &sha);
}

int acl_user_find_password(const struct acl_user *user, const uint8_t hash[ACL_HASH_BYTES])
{
    uint32_t found = 0;

    for (uint32_t i = 0; i < user->n_passwords; i++) {
        volatile uint8_t difference = 0;
        for (uint32_t j = 0; j < ACL_HASH_BYTES; j++)
            difference |= user->passwords[i][j] ^ hash[j];
        found |= (i + 1) * (difference == 0);
    }
    return (int)found - 1;
}

static bool parse_password_hash(struct mem *mem, struct bytes text, uint8_t hash[ACL_HASH_BYTES])
{
    struct buf bytes = buf_new(mem);
    const bool valid = hex_decode(text, &bytes) && bytes.len == ACL_HASH_BYTES;

    if (valid) memcpy(hash, bytes.at, ACL_HASH_BYTES);
    buf_free(&bytes);
    return valid;
}

static bool is_password_rule_prefix(uint8_t c)
{
    return c == '>' || c == '<' || c == '#' || c == '!';
}

/* Applies ">password", "<password", "#hash" or "!hash". */
static enum rule_error apply_password_rule(struct acl_user *user, struct bytes rule)
{
    const uint8_t sign = rule.at[0];
    const struct bytes text = {rule.at + 1, rule.len - 1};
    uint8_t hash[ACL_HASH_BYTES];

    if (rule.len > ACL_RULE_BYTES_MAX) return RULE_TOO_LONG;
    if (sign == '>' || sign == '<')
        acl_password_hash(text, hash);
    else if (!parse_password_hash(user->mem, text, hash))
        return RULE_BAD_HASH;

    const int at = acl_user_find_password(user, hash);
    if (sign == '<' || sign == '!') {
        if (at < 0) return RULE_NO_SUCH_PASSWORD;
        memmove(user->passwords + at, user->passwords + at + 1,
                (size_t)(user->n_passwords - (uint32_t)at - 1) * ACL_HASH_BYTES);
        resize_passwords(user, user->n_passwords - 1);
        return RULE_OK;
    }
    user->nopass = false;
    if (at >= 0) return RULE_OK;
    if (user->n_passwords == ACL_PASSWORDS_MAX) return RULE_TOO_MANY_PASSWORDS;
    user_add_password(user, hash);
    return RULE_OK;
}

/* ---- Rules ---- */

/* Applies "(rule ...)". The rules are separated and quoted like the arguments of an
 * inline command. They count against *rules_left. */
static enum rule_error apply_selector_rule(struct acl_user *user, struct bytes rule,
                                           uint32_t *rules_left)
{
    const struct resp_limits limits = {.args_max = ACL_USER_BYTES_MAX,
                                       .inline_max = ACL_USER_BYTES_MAX};
    enum rule_error error = RULE_OK;
    struct buf line = buf_new(user->mem);
    struct resp_parser parser;
    struct resp_parsed parsed;

    if (user->n_selectors > ACL_SELECTORS_MAX) return RULE_TOO_MANY_SELECTORS;
    if (rule.len > ACL_USER_BYTES_MAX) return RULE_TOO_LONG;
    if (memchr(rule.at, 0, rule.len) != NULL) return RULE_SYNTAX;
    for (size_t i = 0; i + 1 < rule.len; i++)
        buf_put_u8(&line, i == 0 || rule.at[i] == '\n' ? ' ' : rule.at[i]);
    buf_put_u8(&line, '\n');

    struct acl_selector *s = user_add_selector(user);
    resp_parser_init(&parser, user->mem);
    const enum resp_result result = resp_parse(&parser, &limits, buf_bytes(&line), &parsed);
    const uint32_t n = result == RESP_COMMAND ? parsed.n_args : 0;
    if (result != RESP_COMMAND && result != RESP_EMPTY) error = RULE_SYNTAX;
    if (n > *rules_left) error = RULE_TOO_MANY;
    for (uint32_t i = 0; i < n && error == RULE_OK; i++, (*rules_left)--)
        error = selector_apply_rule(s, user->mem, parsed.args[i], false);
    resp_parser_free(&parser);
    buf_free(&line);
    return error;
}

static bool ends_selector(struct bytes rule)
{
    return rule.len > 0 && rule.at[rule.len - 1] == ')';
}

static enum rule_error set_limit(uint32_t *limit, struct bytes value)
{
    int64_t n;

    if (!parse_i64(value, &n) || n < 0 || n > ACL_LIMIT_MAX) return RULE_BAD_LIMIT;
    *limit = (uint32_t)n;
    return RULE_OK;
}

static enum rule_error apply_user_rule(struct acl_user *user, struct bytes rule,
                                       uint32_t *rules_left)
{
    struct bytes value;

    if (rule.len == 0) return RULE_OK;
    if (acl_split_value_rule(rule, "max-clients=", &value))
        return set_limit(&user->limits.clients, value);
    if (acl_split_value_rule(rule, "max-rate=", &value))
        return set_limit(&user->limits.commands_per_second, value);
    if (is_password_rule_prefix(rule.at[0])) return apply_password_rule(user, rule);
    if (rule.at[0] == '(') return apply_selector_rule(user, rule, rules_left);

    if (bytes_equal_nocase(rule, "on") || bytes_equal_nocase(rule, "off")) {
        user->enabled = bytes_equal_nocase(rule, "on");
    } else if (bytes_equal_nocase(rule, "sanitize-payload")) {
        user->skip_sanitize = false;
    } else if (bytes_equal_nocase(rule, "skip-sanitize-payload")) {
        user->skip_sanitize = true;
    } else if (bytes_equal_nocase(rule, "nopass") || bytes_equal_nocase(rule, "resetpass")) {
        user->nopass = bytes_equal_nocase(rule, "nopass");
        resize_passwords(user, 0);
    } else if (bytes_equal_nocase(rule, "clearselectors")) {
        truncate_selectors(user, 1);
    } else if (bytes_equal_nocase(rule, "reset")) {
        user->enabled = user->nopass = user->skip_sanitize = false;
        user->limits = (struct acl_limits){0};
        resize_passwords(user, 0);
        truncate_selectors(user, 1);
        selector_clear(&user->selectors[0], user->mem);
    } else {
        return selector_apply_rule(&user->selectors[0], user->mem, rule, false);
    }
    return RULE_OK;
}

/* ---- Errors ---- */

/* Appends a rule to an error message. The rule is redacted from the first word that looks like a
 * password rule, even if such a word is not valid at that position. */
static void append_redacted_rule(struct buf *out, struct bytes rule)
{
    bool word_begins = true;

    for (size_t i = 0; i < rule.len && i < QUOTED_MAX; i++) {
        const uint8_t c = rule.at[i];
        buf_put_u8(out, c == 0 || c == '\r' || c == '\n' ? ' ' : c);
        if (word_begins && is_password_rule_prefix(c)) {
            buf_putf(out, "(redacted)");
            return;
        }
        word_begins = c <= ' ' || c == '(' || c == '"' || c == '\'' || c == '\\';
    }
    if (rule.len > QUOTED_MAX) buf_putf(out, "...");
}

static void append_pattern_after_all_error(struct buf *out, const char *what, const char *list)
{
    buf_putf(out,
             "Adding a pattern after the * pattern (or the 'all%s' flag) is not valid "
             "and does not have any effect. Try 'reset%s' to start with an empty list "
             "of %s",
             what, what, list);
}

static void append_error_reason(struct buf *out, enum rule_error error)
{
    switch (error) {
    case RULE_OK: check(false); break;
    case RULE_SYNTAX:
    case RULE_BAD_DATABASE_LIST: buf_putf(out, "Syntax error"); break;
    case RULE_DATABASE_RANGE: buf_putf(out, "The provided database ID is out of range"); break;
    case RULE_BAD_LIMIT:
        buf_putf(out, "the limit must be a number of at most %d, or 0 for no limit", ACL_LIMIT_MAX);
        break;
    case RULE_UNKNOWN_NAME: buf_putf(out, "Unknown command or category name in ACL"); break;
    case RULE_AFTER_ALL_KEYS: append_pattern_after_all_error(out, "keys", "patterns"); break;
    case RULE_AFTER_ALL_CHANNELS:
        append_pattern_after_all_error(out, "channels", "channels");
        break;
    case RULE_SUBCOMMAND_ARGUMENT:
        buf_putf(out, "Allowing first-arg of a subcommand is not supported");
        break;
    case RULE_NO_SUCH_PASSWORD:
        buf_putf(out, "The password you are trying to remove from the user does not exist");
        break;
    case RULE_BAD_HASH:
        buf_putf(out, "The password hash must be exactly 64 characters and contain only "
                      "lowercase hexadecimal characters");
        break;
    case RULE_TOO_LONG:
        buf_putf(out, "the rule is too long: at most %d bytes, or %d for a selector",
                 ACL_RULE_BYTES_MAX, ACL_USER_BYTES_MAX);
        break;
    case RULE_TOO_MANY:
        buf_putf(out, "too many rules: at most %d; use wider patterns or more users",
                 ACL_RULES_MAX);
        break;
    case RULE_TOO_MANY_PASSWORDS:
        buf_putf(out, "too many passwords: at most %d; remove an old password first",
                 ACL_PASSWORDS_MAX);
        break;
    case RULE_TOO_MANY_SELECTORS:
        buf_putf(out, "too many selectors: at most %d; clearselectors removes them all",
                 ACL_SELECTORS_MAX);
        break;
    }
}

/* Returns whether a rule has digits or mixed case. Keywords and command names do not, so
 * the rule may be a password that lacks its ">". */
static bool looks_like_password(struct bytes rule)
{
    bool has_lower = false, has_upper = false;

    for (size_t i = 0; i < rule.len; i++) {
        if (rule.at[i] >= '0' && rule.at[i] <= '9') return true;
        has_lower |= rule.at[i] >= 'a' && rule.at[i] <= 'z';
        has_upper |= rule.at[i] >= 'A' && rule.at[i] <= 'Z';
    }
    return has_lower && has_upper;
}

/* Appends the error text for `rule`. If the `previous` rule set a password, an unknown rule may be
 * the rest of that password, typed with a space and without quotes. */
static void append_rule_error(struct buf *out, enum rule_error error, struct bytes rule,
                              struct bytes previous)
{
    const bool after_password = previous.len > 0 && is_password_rule_prefix(previous.at[0]);
    const bool has_sign = rule.at[0] != 0 && strchr("~%&(+-", rule.at[0]) != NULL;

    buf_putf(out, "Error in ACL SETUSER modifier '");
    if ((error == RULE_SYNTAX && !has_sign && (after_password || looks_like_password(rule))) ||
        (error == RULE_UNKNOWN_NAME && looks_like_password(rule)))
        buf_putf(out, "(redacted)");
    else
        append_redacted_rule(out, rule);
    buf_putf(out, "': ");
    append_error_reason(out, error);
}

/* ---- A list of rules ---- */

/* Returns the number of arguments that form the rule at rules[0]. A selector continues
 * until an argument ends in ")". Returns 0 if no argument does. */
static uint32_t count_args_of_rule(const struct bytes *rules, uint32_t n)
{
    if (rules[0].len == 0 || rules[0].at[0] != '(') return 1;
    for (uint32_t i = 0; i < n; i++)
        if (ends_selector(rules[i])) return i + 1;
    return 0;
}

static bool check_parentheses(const struct bytes *rules, uint32_t n, struct buf *why)
{
    for (uint32_t i = 0, n_used; i < n; i += n_used) {
        n_used = count_args_of_rule(rules + i, n - i);
        if (n_used > 0) continue;
        buf_putf(why, "Unmatched parenthesis in acl selector starting at '");
        append_redacted_rule(why, rules[i]);
        buf_putf(why, "'.");
        return false;
    }
    return true;
}

/* Joins arguments with spaces. Stops soon after the result is too long for any rule. */
static struct bytes join_with_spaces(struct buf *out, const struct bytes *rules, uint32_t n)
{
    out->len = 0;
    for (uint32_t i = 0; i < n && out->len <= ACL_USER_BYTES_MAX; i++) {
        if (i > 0) buf_put_u8(out, ' ');
        buf_put(out, rules[i].at,
                rules[i].len <= ACL_USER_BYTES_MAX ? rules[i].len : ACL_USER_BYTES_MAX + 1);
    }
    return buf_bytes(out);
}

static bool check_user_size(const struct acl_user *user, struct buf *why)
{
    struct buf encoded = buf_new(user->mem);

    acl_user_encode(user, &encoded);
    const size_t bytes = encoded.len;
    buf_free(&encoded);
    if (user_count_rules(user) > ACL_RULES_MAX) {
        append_error_reason(why, RULE_TOO_MANY);
        return false;
    }
    if (bytes <= ACL_USER_BYTES_MAX) return true;
    buf_putf(why, "the user's rules are too large: %zu bytes, at most %d", bytes,
             ACL_USER_BYTES_MAX);
    return false;
}

bool acl_user_apply_rules(struct acl_user *user, const struct bytes *rules, uint32_t n,
                          struct buf *why)
{
    enum rule_error error = RULE_OK;
    struct buf joined = buf_new(user->mem);
    uint32_t rules_left = ACL_RULES_MAX; /* For the rules inside selectors. */

    if (n > ACL_RULES_MAX) {
        append_error_reason(why, RULE_TOO_MANY);
        return false;
    }
    if (!check_parentheses(rules, n, why)) return false;
    for (uint32_t i = 0, n_used; i < n && error == RULE_OK; i += n_used) {
        n_used = count_args_of_rule(rules + i, n - i);
        const struct bytes rule = n_used == 1 ? rules[i]
                                              : join_with_spaces(&joined, rules + i, n_used);
        error = apply_user_rule(user, rule, &rules_left);
        if (error != RULE_OK)
            append_rule_error(why, error, rule, i > 0 ? rules[i - 1] : BYTES_OF(""));
    }
    buf_free(&joined);
    if (error != RULE_OK || !check_user_size(user, why)) return false;
    user_compile(user);
    return true;
}
