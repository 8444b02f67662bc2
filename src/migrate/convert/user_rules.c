/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the translation of ACL rules. See user_rules.h. */
#include "migrate/convert/user_rules.h"

bool user_rule_is_valid(struct mem *mem, struct bytes rule)
{
    struct acl_user *scratch = acl_user_new(mem, BYTES_OF("scratch"));
    struct buf why = buf_new(mem);
    const bool valid = acl_user_apply_rules(scratch, &rule, 1, &why);

    acl_user_free(scratch);
    buf_free(&why);
    return valid;
}

const char *user_rule_extra_denials(struct bytes rule)
{
    return bytes_equal_nocase(rule, "-flushall") || bytes_equal_nocase(rule, "-flushdb")
               ? " -keyspace|flush -keyspace|drop"
               : "";
}

/* ---- reading ---- */

struct rule_list {
    struct buf rules; /* An array of struct bytes. */
    bool all_channels, in_selector;
    uint32_t n_dropped;
};

static void add_rule(struct rule_list *list, struct bytes rule)
{
    buf_put(&list->rules, &rule, sizeof rule);
}

/* Returns whether a rule can be dropped without granting anything, because it names a command or
 * category that sennit does not have. */
static bool is_rule_for_unknown_command(struct mem *mem, struct bytes rule)
{
    return rule.len > 1 && (rule.at[0] == '+' || rule.at[0] == '-') &&
           rule.at[rule.len - 1] != ')' && memchr(rule.at, ' ', rule.len) == NULL &&
           !user_rule_is_valid(mem, rule);
}

/* Adds one word of a user's definition. The parentheses of a selector become separate rules, so
 * that the selector's first and last rule can be dropped too. */
static void add_word(struct rule_list *list, struct bytes word)
{
    if (!list->in_selector && word.len > 0 && word.at[0] == '(') {
        add_rule(list, list->all_channels ? BYTES_OF("(allchannels") : BYTES_OF("("));
        word = (struct bytes){word.at + 1, word.len - 1};
        list->in_selector = true;
    }
    const bool ends_selector = list->in_selector && word.len > 0 && word.at[word.len - 1] == ')';
    const struct bytes rule = {word.at, word.len - ends_selector};
    const bool is_unknown = is_rule_for_unknown_command(list->rules.mem, rule);

    list->n_dropped += is_unknown;
    list->in_selector &= !ends_selector;
    if (!is_unknown)
        add_rule(list, word);
    else if (ends_selector)
        add_rule(list, BYTES_OF(")"));
    if (list->all_channels && bytes_equal_nocase(word, "reset"))
        add_rule(list, BYTES_OF("allchannels"));
}

struct acl_user *user_rules_translate(struct mem *mem, const struct redis_user *source,
                                      uint32_t *n_dropped, struct buf *why)
{
    struct rule_list list = {.rules = buf_new(mem), .all_channels = source->all_channels};
    struct acl_user *user = acl_user_new(mem, source->name);

    if (source->all_channels) add_rule(&list, BYTES_OF("allchannels"));
    for (uint32_t i = 0; i < source->n_rules; i++)
        add_word(&list, source->rules[i]);
    *n_dropped = list.n_dropped;
    const bool ok = acl_user_apply_rules(user, (const void *)list.rules.at,
                                         (uint32_t)(list.rules.len / sizeof(struct bytes)), why);
    buf_free(&list.rules);
    if (ok) return user;
    acl_user_free(user);
    return NULL;
}

/* ---- writing ---- */

bool user_rules_write(const struct acl_user *user, const struct redis_commands *source,
                      struct bytes denials, struct buf *out)
{
    struct buf rules = buf_new(out->mem);
    struct selector_grants grants = {0};
    bool in_selector = false, is_restricted = false;

    acl_user_describe(user, &rules);
    for (size_t start = 0, end = 0; end <= rules.len; end++) {
        if (end < rules.len && rules.at[end] != ' ') continue;
        struct bytes word = {rules.at + start, end - start};
        start = end + 1;
        const bool opens_selector = !in_selector && word.at[0] == '(';
        in_selector |= opens_selector;
        const bool ends_selector = in_selector && word.at[word.len - 1] == ')';
        word.len -= ends_selector;
        if (!bytes_equal_nocase(word, "sanitize-payload"))
            buf_putf(out, " %.*s%s", BYTES_ARGS(word), user_rule_extra_denials(word));
        if (source != NULL)
            selector_grants_apply(
                &grants, source,
                (struct bytes){word.at + opens_selector, word.len - opens_selector});
        if (ends_selector || (!in_selector && (end == rules.len || rules.at[start] == '('))) {
            const size_t len = out->len;
            selector_grants_write_denials(&grants, out);
            is_restricted |= out->len > len;
            grants = (struct selector_grants){0};
            buf_put(out, denials.at, denials.len);
        }
        if (ends_selector) buf_put_u8(out, ')');
        in_selector &= !ends_selector;
    }
    buf_free(&rules);
    return is_restricted;
}
