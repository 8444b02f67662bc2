/* SPDX-License-Identifier: Apache-2.0 */
/* A selector is one set of permissions: commands, databases, key patterns and channel patterns. A
 * command is permitted if a single selector permits the command and all its databases, keys and
 * channels. Only this module uses this header.
 *
 * A selector keeps its command rules as text, such as "+@read" and "-keys", and the last
 * rule that covers a command decides. So a stored "+@read" also covers the commands that
 * a later version adds. selector_compile() turns the rules into a table. */
#pragma once

#include "acl/check.h"
#include "acl/patterns.h"

enum rule_error {
    RULE_OK = 0,
    RULE_SYNTAX,
    RULE_UNKNOWN_NAME,
    RULE_AFTER_ALL_KEYS,
    RULE_AFTER_ALL_CHANNELS,
    RULE_SUBCOMMAND_ARGUMENT,
    RULE_NO_SUCH_PASSWORD,
    RULE_BAD_HASH,
    RULE_BAD_DATABASE_LIST,
    RULE_DATABASE_RANGE,
    RULE_BAD_LIMIT,
    RULE_TOO_LONG,
    RULE_TOO_MANY,
    RULE_TOO_MANY_PASSWORDS,
    RULE_TOO_MANY_SELECTORS,
};

struct command_rule {
    struct buf text; /* In lower case, with the leading "+" or "-". */
    /* For a rule such as "+select|0", which permits a command only with one first argument, this is
     * the command. COMMAND_NONE for other rules, or if a later rule overrides this rule. */
    enum command_id first_argument_of;
};

/* The flags in an entry of a selector's command table. With GRANT_ONE_KEY, the entry's two lowest
 * bits hold all access (ACL_READ, ACL_WRITE) that the command may need to its key. */
enum {
    GRANT_COMMAND = 4, /* The command is permitted, whatever its first argument is. */
    GRANT_ONE_KEY = 8, /* Also, args[1] is a key, and no other argument needs a check. */
};

struct acl_selector {
    struct pattern_set keys, channels;
    bool starts_from_all;      /* The command rules start from +@all and not from -@all. */
    uint16_t denied_databases; /* Bit n is set if the selector does not apply to database n. */
    struct command_rule *rules;
    uint32_t n_rules;
    uint8_t grants[COMMAND_END];
};

/* Converts an ASCII letter to lower case. */
static inline uint8_t acl_lowercase_char(uint8_t c)
{
    return c >= 'A' && c <= 'Z' ? (uint8_t)(c | 0x20) : c;
}

/* Returns whether the text contains white space or a zero byte. */
bool acl_has_space_or_nul(struct bytes text);

/* Returns whether the rule is `name`, which ends in "=", followed by a value. Sets *value. */
static inline bool acl_split_value_rule(struct bytes rule, const char *name, struct bytes *value)
{
    const size_t len = strlen(name);

    if (rule.len < len || !bytes_equal_nocase((struct bytes){rule.at, len}, name)) return false;
    *value = (struct bytes){rule.at + len, rule.len - len};
    return true;
}

/* Returns whether the selector applies to every database of the set. */
static inline bool selector_covers(const struct acl_selector *s, struct acl_databases databases)
{
    return (s->denied_databases & databases.bits) == 0;
}

/* Applies one rule about commands, databases, keys or channels. A zeroed selector permits nothing.
 *
 * A `is_stored` rule comes from acl_user_encode(). It repeats no earlier rule, and it may
 * name a command that only a later version has. */
enum rule_error selector_apply_rule(struct acl_selector *s, struct mem *mem, struct bytes rule,
                                    bool is_stored);
/* Prepares the selector for checks after its rules have changed. Returns whether the
 * selector permits everything. */
bool selector_compile(struct acl_selector *s, struct mem *mem);
/* Removes all permissions and frees the selector's memory. */
void selector_clear(struct acl_selector *s, struct mem *mem);
/* Returns the number of patterns and command rules. */
uint32_t selector_count_rules(const struct acl_selector *s);
/* Returns the text before key pattern `p` in its rule: "~", "%R~", "%W~" or "%RW~". */
const char *selector_key_rule_prefix(const struct acl_selector *s, const struct acl_pattern *p);

enum { DATABASE_RULE_MAX = 48 };
/* Writes the selector's database rule, such as "db=1,2", into `text` and returns the rule. */
struct bytes selector_database_rule(const struct acl_selector *s, char text[DATABASE_RULE_MAX]);

/* Returns the entry of `grants` for a command that the selector permits (check.c). */
uint8_t selector_grant_flags(const struct command *c);
/* Returns whether `c` is NULL or the selector permits `c` with some first argument. */
bool selector_may_run(const struct acl_selector *s, const struct command *c);

/* ---- For building a user (user.c) ---- */

/* Appends a password hash that the user does not have yet. */
void user_add_password(struct acl_user *user, const uint8_t hash[ACL_HASH_BYTES]);
/* Appends a selector that permits nothing, and returns the selector. */
struct acl_selector *user_add_selector(struct acl_user *user);
/* Returns the sum of selector_count_rules() over the user's selectors. */
uint32_t user_count_rules(const struct acl_user *user);
/* Returns whether a selector of the user lacks access to a database. */
bool user_has_database_rules(const struct acl_user *user);
/* Compiles all selectors and sets user->unrestricted. */
void user_compile(struct acl_user *user);
