/* SPDX-License-Identifier: Apache-2.0 */
/* Writes users as text, for ACL LIST and ACL GETUSER. Applying the text of ACL LIST to a
 * new user gives the same user. */
#include "acl/selector.h"
#include "base/hex.h"

/* A list of rules that are separated by spaces. */
struct words {
    struct buf *out;
    bool any;       /* A word has been written. */
    bool in_parens; /* The words are inside the parentheses of a selector. */
};

/* Returns whether a rule inside parentheses would be misread without quotes. */
static bool needs_quotes(struct bytes text)
{
    return text.len > 0 &&
           (memchr(text.at, '"', text.len) != NULL || memchr(text.at, '\'', text.len) != NULL ||
            text.at[text.len - 1] == ')');
}

static void put_word(struct words *w, const char *sign, struct bytes text)
{
    if (w->any) buf_put_u8(w->out, ' ');
    w->any = true;
    buf_put(w->out, sign, strlen(sign));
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

static void put_keys(struct words *w, const struct acl_selector *s)
{
    for (uint32_t i = 0; i < s->keys.n; i++) {
        const struct pattern *p = &s->keys.patterns[i];
        put_word(w, selector_key_sign(s, p), p->text);
    }
}

static void put_channels(struct words *w, const struct acl_selector *s)
{
    for (uint32_t i = 0; i < s->channels.n; i++)
        put_word(w, "&", s->channels.patterns[i].text);
}

static void put_commands(struct words *w, const struct acl_selector *s)
{
    put_word(w, s->from_all ? "+" : "-", BYTES_OF("@all"));
    for (uint32_t i = 0; i < s->n_rules; i++)
        put_word(w, "", buf_bytes(&s->rules[i].text));
}

static void put_selector(struct words *w, const struct acl_selector *s)
{
    put_keys(w, s);
    if (!s->channels.all) put_word(w, "", BYTES_OF("resetchannels"));
    put_channels(w, s);
    put_commands(w, s);
}

enum { FLAGS_MAX = 3 };

static uint32_t flag_names(const struct acl_user *user, const char *names[FLAGS_MAX])
{
    uint32_t n = 0;

    names[n++] = user->enabled ? "on" : "off";
    if (user->nopass) names[n++] = "nopass";
    names[n++] = user->skip_sanitize ? "skip-sanitize-payload" : "sanitize-payload";
    return n;
}

void acl_user_describe(const struct acl_user *user, struct buf *out)
{
    struct words w = {.out = out};
    const char *flags[FLAGS_MAX];
    const uint32_t n_flags = flag_names(user, flags);

    for (uint32_t i = 0; i < n_flags; i++)
        put_word(&w, "", bytes_of_str(flags[i]));
    for (uint32_t i = 0; i < user->n_passwords; i++) {
        buf_putf(out, " #");
        hex_put(out, (struct bytes){user->passwords[i], ACL_HASH_BYTES});
    }
    put_selector(&w, &user->selectors[0]);
    for (uint32_t i = 1; i < user->n_selectors; i++) {
        buf_putf(out, " (");
        put_selector(&(struct words){.out = out, .in_parens = true}, &user->selectors[i]);
        buf_put_u8(out, ')');
    }
}

/* Writes the three map fields that describe a selector. */
static void reply_selector(struct reply *r, const struct acl_selector *s)
{
    static const struct {
        const char *name;
        void (*put)(struct words *w, const struct acl_selector *s);
    } fields[] = {{"commands", put_commands}, {"keys", put_keys}, {"channels", put_channels}};
    struct buf text = buf_new(r->out->mem);

    for (size_t i = 0; i < sizeof fields / sizeof *fields; i++) {
        text.len = 0;
        fields[i].put(&(struct words){.out = &text}, s);
        reply_bulk_str(r, fields[i].name);
        reply_bulk(r, buf_bytes(&text));
    }
    buf_free(&text);
}

void acl_user_reply(const struct acl_user *user, struct reply *r)
{
    const char *flags[FLAGS_MAX];
    const uint32_t n_flags = flag_names(user, flags);

    reply_map(r, 6);
    reply_bulk_str(r, "flags");
    reply_set(r, n_flags);
    for (uint32_t i = 0; i < n_flags; i++)
        reply_bulk_str(r, flags[i]);
    reply_bulk_str(r, "passwords");
    reply_array(r, user->n_passwords);
    for (uint32_t i = 0; i < user->n_passwords; i++) {
        reply_bulk_begin(r, UINT64_C(2) * ACL_HASH_BYTES);
        hex_put(r->out, (struct bytes){user->passwords[i], ACL_HASH_BYTES});
        reply_bulk_end(r);
    }
    reply_selector(r, &user->selectors[0]);
    reply_bulk_str(r, "selectors");
    reply_array(r, user->n_selectors - 1);
    for (uint32_t i = 1; i < user->n_selectors; i++) {
        reply_map(r, 3);
        reply_selector(r, &user->selectors[i]);
    }
}
