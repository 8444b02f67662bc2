/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the rules about commands, keys and channels, and compiles them. See
 * selector.h. */
#include "acl/selector.h"

#include "data/category.h"

static struct bytes after(struct bytes text, size_t n)
{
    return (struct bytes){text.at + n, text.len - n};
}

bool has_separator(struct bytes text)
{
    for (size_t i = 0; i < text.len; i++)
        if (text.at[i] == 0 || text.at[i] == ' ' || (text.at[i] >= '\t' && text.at[i] <= '\r'))
            return true;
    return false;
}

/* ---- Key and channel rules ---- */

static void allow_all(struct pattern_set *set, struct mem *mem)
{
    pattern_set_clear(set, mem);
    pattern_set_add(set, mem, BYTES_OF("*"), ACL_READ | ACL_WRITE);
    set->all = true;
}

static enum rule_error allow_pattern(struct pattern_set *set, struct mem *mem, struct bytes text,
                                     uint32_t access, bool stored)
{
    if (has_separator(text)) return RULE_SYNTAX;

    struct pattern *same = stored ? NULL : pattern_set_find(set, text);
    if (same != NULL)
        same->access |= (uint8_t)access;
    else
        pattern_set_add(set, mem, text, access);
    return RULE_OK;
}

/* Applies "~pattern", "%R~pattern", "%W~pattern" or "%RW~pattern". */
static enum rule_error key_rule(struct acl_selector *s, struct mem *mem, struct bytes rule,
                                bool stored)
{
    uint32_t access = rule.at[0] == '~' ? ACL_READ | ACL_WRITE : 0;
    size_t at = 1;

    if (s->keys.all) return RULE_AFTER_ALL_KEYS;
    while (rule.at[0] == '%' && at < rule.len && rule.at[at++] != '~') {
        const uint8_t letter = lower_case(rule.at[at - 1]);
        const uint32_t bit = letter == 'r' ? ACL_READ : letter == 'w' ? ACL_WRITE : 0;
        if (bit == 0 || (access & bit) != 0) return RULE_SYNTAX;
        access |= bit;
    }
    if (access == 0) return RULE_SYNTAX;
    return allow_pattern(&s->keys, mem, after(rule, at), access, stored);
}

const char *selector_key_sign(const struct acl_selector *s, const struct pattern *p)
{
    if (!(p->access & ACL_WRITE)) return "%R~";
    if (!(p->access & ACL_READ)) return "%W~";
    /* The rule "~*" would also remove the other patterns and refuse later ones. */
    return !s->keys.all && bytes_equal(p->text, BYTES_OF("*")) ? "%RW~" : "~";
}

/* ---- Command rules ---- */

/* Returns whether `name`, such as "debug" or "cluster|meet", is a command of Redis that
 * sennit lacks. */
static bool is_absent(struct bytes name)
{
    static const char names[] =
#define ABSENT(list, reason, replacement) list ", "
#include "data/absent.def"
#undef ABSENT
        ;

    for (const char *at = names; *at != 0; at = strchr(at, ',') + strlen(", ")) {
        size_t i = 0;
        while (i < name.len && at[i] != ',' &&
               name.at[i] == (at[i] == ' ' ? '|' : lower_case((uint8_t)at[i])))
            i++;
        if (i == name.len && at[i] == ',') return true;
    }
    return false;
}

/* Splits "command|word" at the last "|". Returns false if there is no "|". */
static bool split_name(struct bytes name, struct bytes *command, struct bytes *word)
{
    size_t at = name.len;

    while (at > 0 && name.at[at - 1] != '|')
        at--;
    if (at == 0) return false;
    *command = (struct bytes){name.at, at - 1};
    *word = after(name, at);
    return true;
}

/* Checks a command rule in lower case, such as "+get", "-@read" or "+select|0". */
static enum rule_error command_rule_error(struct bytes rule, bool stored)
{
    check(rule.len > 0);
    const struct bytes name = after(rule, 1);
    struct bytes command, word, unused;

    if (name.len > 0 && name.at[0] == '@')
        return category_find(after(name, 1)) < CATEGORY_END ? RULE_OK : RULE_UNKNOWN_NAME;
    if (stored) return has_separator(name) ? RULE_SYNTAX : RULE_OK;
    if (command_named(name) != NULL || is_absent(name)) return RULE_OK;
    if (rule.at[0] == '-' || !split_name(name, &command, &word)) return RULE_UNKNOWN_NAME;

    const struct command *c = command_named(command);
    if (c == NULL && !is_absent(command)) return RULE_UNKNOWN_NAME;
    if (split_name(command, &unused, &unused)) return RULE_SUBCOMMAND_ARGUMENT;
    if (word.len == 0) return RULE_SYNTAX;
    if (c != NULL && command_count_subcommands(c) > 0) return RULE_UNKNOWN_NAME;
    return has_separator(word) ? RULE_SYNTAX : RULE_OK;
}

/* Returns whether `rule` makes `earlier` pointless: both have the same name, or `earlier`
 * names a subcommand or a first argument of the command in `rule`. */
static bool replaces(struct bytes rule, struct bytes earlier)
{
    return earlier.len >= rule.len && memcmp(earlier.at + 1, rule.at + 1, rule.len - 1) == 0 &&
           (earlier.len == rule.len || earlier.at[rule.len] == '|');
}

static void rules_resize(struct acl_selector *s, struct mem *mem, uint32_t n)
{
    s->rules = mem_resize(mem, s->rules, s->n_rules * sizeof *s->rules, n * sizeof *s->rules);
    s->n_rules = n;
}

static void rules_reset(struct acl_selector *s, struct mem *mem, bool from_all)
{
    for (uint32_t i = 0; i < s->n_rules; i++)
        buf_free(&s->rules[i].text);
    mem_free(mem, s->rules, s->n_rules * sizeof *s->rules);
    s->rules = NULL;
    s->n_rules = 0;
    s->from_all = from_all;
}

static enum rule_error command_rule(struct acl_selector *s, struct mem *mem, struct bytes rule,
                                    bool stored)
{
    struct buf text = buf_new(mem);
    uint32_t kept = stored ? s->n_rules : 0;

    for (size_t i = 0; i < rule.len; i++)
        buf_put_u8(&text, lower_case(rule.at[i]));
    const enum rule_error error = command_rule_error(buf_bytes(&text), stored);
    if (error != RULE_OK) {
        buf_free(&text);
        return error;
    }
    for (uint32_t i = kept; i < s->n_rules; i++) {
        if (replaces(buf_bytes(&text), buf_bytes(&s->rules[i].text)))
            buf_free(&s->rules[i].text);
        else
            s->rules[kept++] = s->rules[i];
    }
    rules_resize(s, mem, kept + 1);
    s->rules[kept] = (struct command_rule){.text = text};
    return RULE_OK;
}

enum rule_error selector_apply(struct acl_selector *s, struct mem *mem, struct bytes rule,
                               bool stored)
{
    const uint8_t first = rule.len > 0 ? rule.at[0] : 0;

    if (rule.len > ACL_RULE_BYTES_MAX) return RULE_TOO_LONG;
    if (bytes_equal_nocase(rule, "allkeys") || bytes_equal_nocase(rule, "~*"))
        allow_all(&s->keys, mem);
    else if (bytes_equal_nocase(rule, "allchannels") || bytes_equal_nocase(rule, "&*"))
        allow_all(&s->channels, mem);
    else if (bytes_equal_nocase(rule, "resetkeys"))
        pattern_set_clear(&s->keys, mem);
    else if (bytes_equal_nocase(rule, "resetchannels"))
        pattern_set_clear(&s->channels, mem);
    else if (bytes_equal_nocase(rule, "allcommands") || bytes_equal_nocase(rule, "+@all"))
        rules_reset(s, mem, true);
    else if (bytes_equal_nocase(rule, "nocommands") || bytes_equal_nocase(rule, "-@all"))
        rules_reset(s, mem, false);
    else if (first == '~' || first == '%')
        return key_rule(s, mem, rule, stored);
    else if (first == '&' && s->channels.all)
        return RULE_AFTER_ALL_CHANNELS;
    else if (first == '&')
        return allow_pattern(&s->channels, mem, after(rule, 1), ACL_READ | ACL_WRITE, stored);
    else if (first == '+' || first == '-')
        return command_rule(s, mem, rule, stored);
    else
        return RULE_SYNTAX;
    return RULE_OK;
}

void selector_clear(struct acl_selector *s, struct mem *mem)
{
    pattern_set_clear(&s->keys, mem);
    pattern_set_clear(&s->channels, mem);
    rules_reset(s, mem, false);
}

uint32_t selector_size(const struct acl_selector *s)
{
    return s->keys.n + s->channels.n + s->n_rules;
}

/* ---- Compiling the command rules ---- */

/* The rules are read from last to first, so the first verdict on a command is final. */
struct verdicts {
    uint8_t sign[COMMAND_END]; /* '+', '-', or 0 if no rule has covered the command. */
    /* A cache of the categories that deny ([0]) and grant ([1]) a command; 0 if unknown. */
    uint32_t categories[2][COMMAND_END];
};

static void cover_category(struct verdicts *v, enum category category, uint8_t sign)
{
    uint32_t *known = v->categories[sign == '+'];

    for (uint32_t id = 1; id < COMMAND_END; id++) {
        if (v->sign[id] != 0) continue;
        if (known[id] == 0) {
            const struct command *c = command_row((enum command_id)id);
            known[id] = sign == '+' ? command_categories(c) : command_denying_categories(c);
        }
        if (known[id] >> category & 1) v->sign[id] = sign;
    }
}

static void rule_compile(struct verdicts *v, struct command_rule *rule)
{
    const uint8_t sign = rule->text.at[0];
    const struct bytes name = after(buf_bytes(&rule->text), 1);
    const struct command *c = command_named(name);
    struct bytes command, word;

    rule->first_argument_of = COMMAND_NONE;
    if (name.len > 0 && name.at[0] == '@') {
        cover_category(v, category_find(after(name, 1)), sign);
    } else if (c != NULL) {
        const uint32_t last = c->id + command_count_subcommands(c);
        for (uint32_t id = c->id; id <= last; id++)
            if (v->sign[id] == 0) v->sign[id] = sign;
    } else if (sign == '+' && split_name(name, &command, &word)) {
        c = command_named(command);
        if (c != NULL && v->sign[c->id] == 0 && command_count_subcommands(c) == 0 &&
            !split_name(command, &command, &word))
            rule->first_argument_of = c->id;
    }
}

bool selector_compile(struct acl_selector *s, struct mem *mem)
{
    struct verdicts v = {.sign = {0}};
    bool all_commands = true;

    for (uint32_t i = s->n_rules; i > 0; i--)
        rule_compile(&v, &s->rules[i - 1]);
    for (uint32_t id = 1; id < COMMAND_END; id++) {
        const struct command *c = command_row((enum command_id)id);
        const bool allowed = (v.sign[id] != 0 ? v.sign[id] == '+' : s->from_all) ||
                             (c->flags & CF_NOAUTH) != 0;
        s->grants[id] = allowed ? selector_grant(c) : 0;
        all_commands = all_commands && allowed;
    }
    pattern_set_index(&s->keys, mem);
    pattern_set_index(&s->channels, mem);
    return all_commands && s->channels.all &&
           pattern_set_matches_all(&s->keys, ACL_READ | ACL_WRITE);
}
