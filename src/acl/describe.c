/* SPDX-License-Identifier: Apache-2.0 */
/* Writes users as text, for ACL LIST and ACL GETUSER. Applying the text of ACL LIST to a
 * new user gives the same user. */
#include "acl/selector.h"
#include "base/hex.h"

/* A list of rules that are separated by spaces. */
struct rule_writer {
    struct buf *out;
    bool has_written; /* A word has been written. */
    bool in_parens;   /* The words are inside the parentheses of a selector. */
};

/* Returns whether a rule inside parentheses would be misread without quotes. */
static bool needs_quotes(struct bytes text)
{
    return text.len > 0 &&
           (memchr(text.at, '"', text.len) != NULL || memchr(text.at, '\'', text.len) != NULL ||
            text.at[text.len - 1] == ')');
}

static void append_rule(struct rule_writer *w, const char *prefix, struct bytes text)
{
    if (w->has_written) buf_put_u8(w->out, ' ');
    w->has_written = true;
    buf_put(w->out, prefix, strlen(prefix));
    if (!w->in_parens || !needs_quotes(text)) {
        buf_put(w->out, text.at, text.len);
        return;
    }
    buf_put_u8(w->out, '"');
    for (size_t i = 0; i < text.len; i++) {
        if (text.at[i] == '"' || text.at[i] == '\\') buf_put_u8(w->out, '\\');
        buf_put_u8(w->out, text.at[i]);
    }
    buf_put_u8(w->out, '"');
}

static void describe_key_rules(struct rule_writer *w, const struct acl_selector *s)
{
    for (uint32_t i = 0; i < s->keys.n; i++) {
        const struct acl_pattern *p = &s->keys.patterns[i];
        append_rule(w, selector_key_rule_prefix(s, p), p->text);
    }
}

static void describe_channel_rules(struct rule_writer *w, const struct acl_selector *s)
{
    for (uint32_t i = 0; i < s->channels.n; i++)
        append_rule(w, "&", s->channels.patterns[i].text);
}

static void describe_database_rule(struct rule_writer *w, const struct acl_selector *s)
{
    char text[DATABASE_RULE_MAX];

    append_rule(w, "", selector_database_rule(s, text));
}

/* As in Valkey, ACL GETUSER shows an empty text for resetdbs. */
static void describe_allowed_databases(struct rule_writer *w, const struct acl_selector *s)
{
    if (s->denied_databases != ACL_ALL_DATABASES.bits) describe_database_rule(w, s);
}

static void describe_command_rules(struct rule_writer *w, const struct acl_selector *s)
{
    append_rule(w, s->starts_from_all ? "+" : "-", BYTES_OF("@all"));
    for (uint32_t i = 0; i < s->n_rules; i++)
        append_rule(w, "", buf_bytes(&s->rules[i].text));
}

static void describe_selector(struct rule_writer *w, const struct acl_selector *s)
{
    describe_key_rules(w, s);
    if (!s->channels.matches_all) append_rule(w, "", BYTES_OF("resetchannels"));
    describe_channel_rules(w, s);
    if (s->denied_databases != 0) describe_database_rule(w, s);
    describe_command_rules(w, s);
}

enum { FLAGS_MAX = 3 };

static uint32_t user_flag_names(const struct acl_user *user, const char *names[FLAGS_MAX])
{
    uint32_t n = 0;

    names[n++] = user->enabled ? "on" : "off";
    if (user->nopass) names[n++] = "nopass";
    names[n++] = user->skip_sanitize ? "skip-sanitize-payload" : "sanitize-payload";
    return n;
}

void acl_user_describe(const struct acl_user *user, struct buf *out)
{
    struct rule_writer w = {.out = out};
    const char *flags[FLAGS_MAX];
    const uint32_t n_flags = user_flag_names(user, flags);

    for (uint32_t i = 0; i < n_flags; i++)
        append_rule(&w, "", bytes_of_str(flags[i]));
    for (uint32_t i = 0; i < user->n_passwords; i++) {
        buf_putf(out, " #");
        hex_encode(out, (struct bytes){user->passwords[i], ACL_HASH_BYTES});
    }
    if (user->limits.clients != 0) buf_putf(out, " max-clients=%u", user->limits.clients);
    if (user->limits.commands_per_second != 0)
        buf_putf(out, " max-rate=%u", user->limits.commands_per_second);
    describe_selector(&w, &user->selectors[0]);
    for (uint32_t i = 1; i < user->n_selectors; i++) {
        buf_putf(out, " (");
        describe_selector(&(struct rule_writer){.out = out, .in_parens = true},
                          &user->selectors[i]);
        buf_put_u8(out, ')');
    }
}

/* Writes the first `n_fields` of the map fields that describe a selector. */
static void reply_selector(struct reply *r, const struct acl_selector *s, uint32_t n_fields)
{
    static const struct {
        const char *name;
        void (*put)(struct rule_writer *w, const struct acl_selector *s);
    } fields[] = {{"commands", describe_command_rules},
                  {"keys", describe_key_rules},
                  {"channels", describe_channel_rules},
                  {"databases", describe_allowed_databases}};
    struct buf text = buf_new(r->out->mem);

    for (uint32_t i = 0; i < n_fields; i++) {
        text.len = 0;
        fields[i].put(&(struct rule_writer){.out = &text}, s);
        reply_bulk_str(r, fields[i].name);
        reply_bulk(r, buf_bytes(&text));
    }
    buf_free(&text);
}

void acl_user_reply_getuser(const struct acl_user *user, struct reply *r)
{
    const char *flags[FLAGS_MAX];
    const uint32_t n_flags = user_flag_names(user, flags);
    const uint32_t n_fields = 3u + user_has_database_rules(user);
    const struct acl_limits limits = user->limits;

    reply_map(r, 3 + n_fields + (limits.clients != 0) + (limits.commands_per_second != 0));
    reply_bulk_str(r, "flags");
    reply_set(r, n_flags);
    for (uint32_t i = 0; i < n_flags; i++)
        reply_bulk_str(r, flags[i]);
    reply_bulk_str(r, "passwords");
    reply_array(r, user->n_passwords);
    for (uint32_t i = 0; i < user->n_passwords; i++) {
        reply_bulk_begin(r, UINT64_C(2) * ACL_HASH_BYTES);
        hex_encode(r->out, (struct bytes){user->passwords[i], ACL_HASH_BYTES});
        reply_bulk_end(r);
    }
    reply_selector(r, &user->selectors[0], n_fields);
    reply_bulk_str(r, "selectors");
    reply_array(r, user->n_selectors - 1);
    for (uint32_t i = 1; i < user->n_selectors; i++) {
        reply_map(r, n_fields);
        reply_selector(r, &user->selectors[i], n_fields);
    }
    if (limits.clients != 0) reply_map_field_uint(r, "max-clients", limits.clients);
    if (limits.commands_per_second != 0)
        reply_map_field_uint(r, "max-rate", limits.commands_per_second);
}
