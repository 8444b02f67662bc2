/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the rules about commands, databases, keys and channels, and compiles them. See
 * selector.h. */
#include "acl/selector.h"

#include <stdio.h>

#include "base/text.h"
#include "data/category.h"

static struct bytes skip_leading_bytes(struct bytes text, size_t n)
{
    return (struct bytes){text.at + n, text.len - n};
}

bool acl_has_space_or_nul(struct bytes text)
{
    for (size_t i = 0; i < text.len; i++)
        if (text.at[i] == 0 || text.at[i] == ' ' || (text.at[i] >= '\t' && text.at[i] <= '\r'))
            return true;
    return false;
}

/* ---- Key and channel rules ---- */

static void allow_all_patterns(struct pattern_set *set, struct mem *mem)
{
    pattern_set_clear(set, mem);
    pattern_set_add(set, mem, BYTES_OF("*"), ACL_READ | ACL_WRITE);
    set->matches_all = true;
}

static enum rule_error allow_pattern(struct pattern_set *set, struct mem *mem, struct bytes text,
                                     uint32_t access, bool is_stored)
{
    if (acl_has_space_or_nul(text)) return RULE_SYNTAX;

    struct acl_pattern *same = is_stored ? NULL : pattern_set_find(set, text);
    if (same != NULL)
        same->access |= (uint8_t)access;
    else
        pattern_set_add(set, mem, text, access);
    return RULE_OK;
}

/* Applies "~pattern", "%R~pattern", "%W~pattern" or "%RW~pattern". */
static enum rule_error apply_key_rule(struct acl_selector *s, struct mem *mem, struct bytes rule,
                                      bool is_stored)
{
    uint32_t access = rule.at[0] == '~' ? ACL_READ | ACL_WRITE : 0;
    size_t at = 1;

    if (s->keys.matches_all) return RULE_AFTER_ALL_KEYS;
    while (rule.at[0] == '%' && at < rule.len && rule.at[at++] != '~') {
        const uint8_t letter = acl_lowercase_char(rule.at[at - 1]);
        const uint32_t bit = letter == 'r' ? ACL_READ : letter == 'w' ? ACL_WRITE : 0;
        if (bit == 0 || (access & bit) != 0) return RULE_SYNTAX;
        access |= bit;
    }
    if (access == 0) return RULE_SYNTAX;
    return allow_pattern(&s->keys, mem, skip_leading_bytes(rule, at), access, is_stored);
}

const char *selector_key_rule_prefix(const struct acl_selector *s, const struct acl_pattern *p)
{
    if (!(p->access & ACL_WRITE)) return "%R~";
    if (!(p->access & ACL_READ)) return "%W~";
    /* Write a plain "*" pattern as "%RW~*", because "~*" would also remove the selector's other
     * patterns and refuse later ones. */
    return !s->keys.matches_all && bytes_equal(p->text, BYTES_OF("*")) ? "%RW~" : "~";
}

/* ---- Database rules ---- */

/* Applies "db=1,2", which replaces the selector's databases. `list` is the text after "=".
 * A stored rule always denies a database, so that acl_encoded_user_has_limits() finds it. */
static enum rule_error apply_database_rule(struct acl_selector *s, struct bytes list,
                                           bool is_stored)
{
    uint32_t allowed = 0;

    if (list.len == 0 || list.at[list.len - 1] == ',') return RULE_BAD_DATABASE_LIST;
    while (list.len > 0) {
        struct bytes item = list;
        int64_t n;
        if (!bytes_pop_until(&list, ',', &item)) list.len = 0;
        if (!parse_i64(item, &n)) return RULE_BAD_DATABASE_LIST;
        if (n < 0 || n >= N_DATABASES) return RULE_DATABASE_RANGE;
        allowed |= 1u << n;
    }
    if (is_stored && allowed == ACL_ALL_DATABASES.bits) return RULE_SYNTAX;
    s->denied_databases = (uint16_t)~allowed;
    return RULE_OK;
}

struct bytes selector_database_rule(const struct acl_selector *s, char text[DATABASE_RULE_MAX])
{
    size_t len = 0;

    if (s->denied_databases == 0) return BYTES_OF("alldbs");
    for (unsigned n = 0; n < N_DATABASES; n++)
        if (selector_covers(s, acl_database((uint8_t)n)))
            len += (size_t)snprintf(text + len, DATABASE_RULE_MAX - len, "%s%u",
                                    len == 0 ? "db=" : ",", n);
    return len > 0 ? (struct bytes){(const uint8_t *)text, len} : BYTES_OF("resetdbs");
}

/* ---- Command rules ---- */

/* Returns whether `name`, such as "debug" or "cluster|meet", is a command of Redis that
 * sennit lacks. */
static bool is_unsupported_redis_command(struct bytes name)
{
    static const char names[] =
#define ABSENT(list, reason, replacement) list ", "
#include "data/absent.def"
#undef ABSENT
        ;

    for (const char *at = names; *at != 0; at = strchr(at, ',') + strlen(", ")) {
        size_t i = 0;
        while (i < name.len && at[i] != ',' &&
               name.at[i] == (at[i] == ' ' ? '|' : acl_lowercase_char((uint8_t)at[i])))
            i++;
        if (i == name.len && at[i] == ',') return true;
    }
    return false;
}

/* Splits "command|word" at the last "|". Returns false if there is no "|". */
static bool split_at_last_bar(struct bytes name, struct bytes *command, struct bytes *word)
{
    size_t at = name.len;

    while (at > 0 && name.at[at - 1] != '|')
        at--;
    if (at == 0) return false;
    *command = (struct bytes){name.at, at - 1};
    *word = skip_leading_bytes(name, at);
    return true;
}

/* Checks a command rule in lower case, such as "+get", "-@read" or "+select|0". */
static enum rule_error validate_command_rule(struct bytes rule, bool is_stored)
{
    check(rule.len > 0);
    const struct bytes name = skip_leading_bytes(rule, 1);
    struct bytes command, word, unused;

    if (name.len > 0 && name.at[0] == '@')
        return category_find(skip_leading_bytes(name, 1)) < CATEGORY_END ? RULE_OK
                                                                         : RULE_UNKNOWN_NAME;
    if (is_stored) return acl_has_space_or_nul(name) ? RULE_SYNTAX : RULE_OK;
    if (command_by_name(name) != NULL || is_unsupported_redis_command(name)) return RULE_OK;
    if (rule.at[0] == '-' || !split_at_last_bar(name, &command, &word)) return RULE_UNKNOWN_NAME;

    const struct command *c = command_by_name(command);
    if (c == NULL && !is_unsupported_redis_command(command)) return RULE_UNKNOWN_NAME;
    if (split_at_last_bar(command, &unused, &unused)) return RULE_SUBCOMMAND_ARGUMENT;
    if (word.len == 0) return RULE_SYNTAX;
    if (c != NULL && command_count_subcommands(c) > 0) return RULE_UNKNOWN_NAME;
    return acl_has_space_or_nul(word) ? RULE_SYNTAX : RULE_OK;
}

/* Returns whether `rule` makes `earlier` pointless: both have the same name, or `earlier`
 * names a subcommand or a first argument of the command in `rule`. */
static bool rule_supersedes(struct bytes rule, struct bytes earlier)
{
    return earlier.len >= rule.len && memcmp(earlier.at + 1, rule.at + 1, rule.len - 1) == 0 &&
           (earlier.len == rule.len || earlier.at[rule.len] == '|');
}

static void resize_command_rules(struct acl_selector *s, struct mem *mem, uint32_t n)
{
    s->rules = mem_resize(mem, s->rules, s->n_rules * sizeof *s->rules, n * sizeof *s->rules);
    s->n_rules = n;
}

static void reset_command_rules(struct acl_selector *s, struct mem *mem, bool starts_from_all)
{
    for (uint32_t i = 0; i < s->n_rules; i++)
        buf_free(&s->rules[i].text);
    resize_command_rules(s, mem, 0);
    s->starts_from_all = starts_from_all;
}

static enum rule_error apply_command_rule(struct acl_selector *s, struct mem *mem,
                                          struct bytes rule, bool is_stored)
{
    struct buf text = buf_new(mem);
    uint32_t n_retained = is_stored ? s->n_rules : 0;

    for (size_t i = 0; i < rule.len; i++)
        buf_put_u8(&text, acl_lowercase_char(rule.at[i]));
    const enum rule_error error = validate_command_rule(buf_bytes(&text), is_stored);
    if (error != RULE_OK) {
        buf_free(&text);
        return error;
    }
    for (uint32_t i = n_retained; i < s->n_rules; i++) {
        if (rule_supersedes(buf_bytes(&text), buf_bytes(&s->rules[i].text)))
            buf_free(&s->rules[i].text);
        else
            s->rules[n_retained++] = s->rules[i];
    }
    resize_command_rules(s, mem, n_retained + 1);
    s->rules[n_retained] = (struct command_rule){.text = text};
    return RULE_OK;
}

enum rule_error selector_apply_rule(struct acl_selector *s, struct mem *mem, struct bytes rule,
                                    bool is_stored)
{
    const uint8_t first = rule.len > 0 ? rule.at[0] : 0;
    struct bytes list;

    if (rule.len > ACL_RULE_BYTES_MAX) return RULE_TOO_LONG;
    if (bytes_equal_nocase(rule, "allkeys") || bytes_equal_nocase(rule, "~*"))
        allow_all_patterns(&s->keys, mem);
    else if (bytes_equal_nocase(rule, "allchannels") || bytes_equal_nocase(rule, "&*"))
        allow_all_patterns(&s->channels, mem);
    else if (bytes_equal_nocase(rule, "resetkeys"))
        pattern_set_clear(&s->keys, mem);
    else if (bytes_equal_nocase(rule, "resetchannels"))
        pattern_set_clear(&s->channels, mem);
    else if (bytes_equal_nocase(rule, "allcommands") || bytes_equal_nocase(rule, "+@all"))
        reset_command_rules(s, mem, true);
    else if (bytes_equal_nocase(rule, "nocommands") || bytes_equal_nocase(rule, "-@all"))
        reset_command_rules(s, mem, false);
    else if (!is_stored && bytes_equal_nocase(rule, "alldbs"))
        s->denied_databases = 0;
    else if (bytes_equal_nocase(rule, "resetdbs"))
        s->denied_databases = ACL_ALL_DATABASES.bits;
    else if (acl_split_value_rule(rule, "db=", &list))
        return apply_database_rule(s, list, is_stored);
    else if (first == '~' || first == '%')
        return apply_key_rule(s, mem, rule, is_stored);
    else if (first == '&' && s->channels.matches_all)
        return RULE_AFTER_ALL_CHANNELS;
    else if (first == '&')
        return allow_pattern(&s->channels, mem, skip_leading_bytes(rule, 1), ACL_READ | ACL_WRITE,
                             is_stored);
    else if (first == '+' || first == '-')
        return apply_command_rule(s, mem, rule, is_stored);
    else
        return RULE_SYNTAX;
    return RULE_OK;
}

void selector_clear(struct acl_selector *s, struct mem *mem)
{
    pattern_set_clear(&s->keys, mem);
    pattern_set_clear(&s->channels, mem);
    reset_command_rules(s, mem, false);
    s->denied_databases = 0;
}

uint32_t selector_count_rules(const struct acl_selector *s)
{
    return s->keys.n + s->channels.n + s->n_rules;
}

/* ---- Compiling the command rules ---- */

/* The rules are read from last to first, so the first decision on a command is final. */
struct command_decisions {
    uint8_t sign[COMMAND_END]; /* '+', '-', or 0 if no rule has covered the command. */
    /* A cache of the categories that deny ([0]) and grant ([1]) a command; 0 if unknown. */
    uint32_t categories[2][COMMAND_END];
};

static void apply_category_rule(struct command_decisions *v, enum acl_category category,
                                uint8_t sign)
{
    uint32_t *known = v->categories[sign == '+'];

    for (uint32_t id = 1; id < COMMAND_END; id++) {
        if (v->sign[id] != 0) continue;
        if (known[id] == 0) {
            const struct command *c = command_by_id((enum command_id)id);
            known[id] = sign == '+' ? command_categories(c) : command_denying_categories(c);
        }
        if (known[id] >> category & 1) v->sign[id] = sign;
    }
}

static void compile_command_rule(struct command_decisions *v, struct command_rule *rule)
{
    const uint8_t sign = rule->text.at[0];
    const struct bytes name = skip_leading_bytes(buf_bytes(&rule->text), 1);
    const struct command *c = command_by_name(name);
    struct bytes command, word;

    rule->first_argument_of = COMMAND_NONE;
    if (name.len > 0 && name.at[0] == '@') {
        apply_category_rule(v, category_find(skip_leading_bytes(name, 1)), sign);
    } else if (c != NULL) {
        const uint32_t last = c->id + command_count_subcommands(c);
        for (uint32_t id = c->id; id <= last; id++)
            if (v->sign[id] == 0) v->sign[id] = sign;
    } else if (sign == '+' && split_at_last_bar(name, &command, &word)) {
        c = command_by_name(command);
        if (c != NULL && v->sign[c->id] == 0 && command_count_subcommands(c) == 0 &&
            !split_at_last_bar(command, &command, &word))
            rule->first_argument_of = c->id;
    }
}

bool selector_compile(struct acl_selector *s, struct mem *mem)
{
    struct command_decisions v = {.sign = {0}};
    bool all_commands = true;

    for (uint32_t i = s->n_rules; i > 0; i--)
        compile_command_rule(&v, &s->rules[i - 1]);
    for (uint32_t id = 1; id < COMMAND_END; id++) {
        const struct command *c = command_by_id((enum command_id)id);
        const bool allowed = (v.sign[id] != 0 ? v.sign[id] == '+' : s->starts_from_all) ||
                             (c->flags & CF_NOAUTH) != 0;
        s->grants[id] = !allowed                   ? 0
                        : s->denied_databases != 0 ? GRANT_COMMAND
                                                   : selector_grant_flags(c);
        all_commands = all_commands && allowed;
    }
    pattern_set_build_index(&s->keys, mem);
    pattern_set_build_index(&s->channels, mem);
    return all_commands && s->denied_databases == 0 && s->channels.matches_all &&
           pattern_set_matches_all(&s->keys, ACL_READ | ACL_WRITE);
}
