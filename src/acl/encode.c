/* SPDX-License-Identifier: Apache-2.0 */
/* The stored form of a user:
 *
 *     u8      flags
 *     varint  number of passwords, followed by the 32-byte hash of each
 *     with FLAG_LIMITS: varint max-clients, varint max-rate
 *     for each selector, starting with the root selector, until the end of the input:
 *         blob ...  the rules, as text
 *         u8        0, which is an empty blob
 *
 * Rules are stored as text, because command ids and categories change between versions. A
 * later format can set a new flag, which this version refuses. */
#include "acl/selector.h"

enum { FLAG_ENABLED = 1, FLAG_NOPASS = 2, FLAG_SKIP_SANITIZE = 4, FLAG_LIMITS = 8, FLAGS_ALL = 15 };

/* Returns whether the user's stored form has FLAG_LIMITS. */
static bool has_limits(const struct acl_user *user)
{
    return user->limits.clients != 0 || user->limits.commands_per_second != 0 ||
           user_has_database_rules(user);
}

bool acl_encoded_user_has_limits(struct bytes encoded)
{
    return encoded.len > 0 && (encoded.at[0] & FLAG_LIMITS) != 0;
}

static void encode_rule(struct buf *out, const char *prefix, struct bytes text)
{
    buf_put_varint(out, strlen(prefix) + text.len);
    buf_put(out, prefix, strlen(prefix));
    buf_put(out, text.at, text.len);
}

static void encode_key_rules(struct buf *out, const struct acl_selector *s)
{
    for (uint32_t i = 0; i < s->keys.n; i++) {
        const struct acl_pattern *p = &s->keys.patterns[i];
        encode_rule(out, selector_key_rule_prefix(s, p), p->text);
    }
}

static void encode_selector(struct buf *out, const struct acl_selector *s)
{
    char text[DATABASE_RULE_MAX];

    encode_key_rules(out, s);
    if (s->denied_databases != 0) encode_rule(out, "", selector_database_rule(s, text));
    for (uint32_t i = 0; i < s->channels.n; i++)
        encode_rule(out, "&", s->channels.patterns[i].text);
    if (s->starts_from_all) encode_rule(out, "+", BYTES_OF("@all"));
    for (uint32_t i = 0; i < s->n_rules; i++)
        buf_put_blob(out, buf_bytes(&s->rules[i].text));
    buf_put_u8(out, 0);
}

void acl_user_encode(const struct acl_user *user, struct buf *out)
{
    const bool is_limited = has_limits(user);

    buf_put_u8(out,
               (uint8_t)((user->enabled ? FLAG_ENABLED : 0) | (user->nopass ? FLAG_NOPASS : 0) |
                         (user->skip_sanitize ? FLAG_SKIP_SANITIZE : 0) |
                         (is_limited ? FLAG_LIMITS : 0)));
    buf_put_varint(out, user->n_passwords);
    for (uint32_t i = 0; i < user->n_passwords; i++)
        buf_put(out, user->passwords[i], ACL_HASH_BYTES);
    if (is_limited) {
        buf_put_varint(out, user->limits.clients);
        buf_put_varint(out, user->limits.commands_per_second);
    }
    for (uint32_t i = 0; i < user->n_selectors; i++)
        encode_selector(out, &user->selectors[i]);
}

void acl_user_encode_keys(const struct acl_user *user, struct acl_databases databases,
                          const struct command *c, const struct command *also, struct buf *out)
{
    buf_put_u8(out, FLAG_ENABLED);
    buf_put_varint(out, 0);
    for (uint32_t i = 0; i < user->n_selectors; i++) {
        const struct acl_selector *s = &user->selectors[i];
        if (selector_covers(s, databases) && selector_may_run(s, c) && selector_may_run(s, also)) {
            encode_key_rules(out, s);
            encode_rule(out, "+", BYTES_OF("@all"));
        }
        buf_put_u8(out, 0);
    }
}

static bool decode_limit(struct cursor *in, uint32_t *limit)
{
    uint64_t n;

    if (!get_varint(in, &n) || n > ACL_LIMIT_MAX) return false;
    *limit = (uint32_t)n;
    return true;
}

/* Decodes everything before the selectors. */
static bool decode_header(struct cursor *in, struct acl_user *user)
{
    uint8_t flags;
    uint64_t n;
    struct bytes hash;

    if (!get_u8(in, &flags) || (flags & ~FLAGS_ALL) != 0) return false;
    user->enabled = (flags & FLAG_ENABLED) != 0;
    user->nopass = (flags & FLAG_NOPASS) != 0;
    user->skip_sanitize = (flags & FLAG_SKIP_SANITIZE) != 0;
    if (!get_varint(in, &n) || n > (user->nopass ? 0 : ACL_PASSWORDS_MAX)) return false;
    for (; n > 0; n--) {
        if (!get_bytes(in, ACL_HASH_BYTES, &hash) || acl_user_has_password(user, hash.at))
            return false;
        user_add_password(user, hash.at);
    }
    return (flags & FLAG_LIMITS) == 0 || (decode_limit(in, &user->limits.clients) &&
                                          decode_limit(in, &user->limits.commands_per_second));
}

static bool decode_selector(struct cursor *in, struct acl_user *user, struct acl_selector *s)
{
    struct bytes rule;

    while (get_blob(in, &rule)) {
        if (rule.len == 0) return true;
        if (selector_apply_rule(s, user->mem, rule, true) != RULE_OK ||
            user_count_rules(user) > ACL_RULES_MAX)
            break;
    }
    return false;
}

struct acl_user *acl_user_decode(struct mem *mem, struct bytes name, struct bytes encoded)
{
    struct acl_user *user = acl_user_new(mem, name);
    struct cursor in = cursor_of(encoded);
    bool valid = encoded.len <= ACL_USER_BYTES_MAX && decode_header(&in, user) &&
                 decode_selector(&in, user, &user->selectors[0]);

    while (valid && cursor_remaining(&in) > 0)
        valid = user->n_selectors <= ACL_SELECTORS_MAX &&
                decode_selector(&in, user, user_add_selector(user));
    if (!valid || has_limits(user) != acl_encoded_user_has_limits(encoded)) {
        acl_user_free(user);
        return NULL;
    }
    user_compile(user);
    return user;
}

struct acl_user *acl_user_copy(const struct acl_user *user)
{
    struct buf encoded = buf_new(user->mem);

    acl_user_encode(user, &encoded);
    struct acl_user *copy = acl_user_decode(user->mem, user->name, buf_bytes(&encoded));
    check(copy != NULL);
    buf_free(&encoded);
    return copy;
}
