/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the table of error replies from error_code.def, and recognizes those errors in
 * the replies of other servers. */
#include "data/error_code.h"

#include <string.h>

#include "base/check.h"

static const struct error_info error_table[ERROR_END] = {
#define ERROR_CODE(name, code, retry, text) [ERROR_##name] = {code, code " " text, ERROR_##retry},
#include "data/error_code.def"
#undef ERROR_CODE
};

const struct error_info *error_by_code(enum error_code code)
{
    check(code > ERROR_NONE && code < ERROR_END);
    return &error_table[code];
}

/* Advances *text past `prefix` and returns true if *text begins with `prefix`. */
static bool skip_prefix(const char **text, const char *prefix)
{
    const size_t len = strlen(prefix);

    if (strncmp(*text, prefix, len) != 0) return false;
    *text += len;
    return true;
}

static size_t put_char(char *out, size_t len, char c)
{
    if (len + 1 < ERROR_FORMAT_MAX) out[len++] = c;
    return len;
}

static size_t put_name_or_unknown(char *out, size_t len, const char *name)
{
    for (const char *c = name != NULL ? name : "unknown"; *c != 0; c++)
        len = put_char(out, len, *c);
    return len;
}

/* Appends a command's name in upper case, without the subcommand. */
static size_t put_command_name(char *out, size_t len, const char *name)
{
    check(name != NULL);
    for (const char *c = name; *c != 0 && *c != '|'; c++)
        len = put_char(out, len, (char)(*c >= 'a' && *c <= 'z' ? *c - 'a' + 'A' : *c));
    return len;
}

const char *error_format(enum error_code code, const char *command, struct error_keyspace keyspace,
                         char out[ERROR_FORMAT_MAX])
{
    const char *text = error_by_code(code)->text;
    size_t len = 0;

    while (*text != 0) {
        if (*text == '<' && skip_prefix(&text, "<command>"))
            len = put_command_name(out, len, command);
        else if (*text == '<' && skip_prefix(&text, "<keyspace>"))
            len = put_name_or_unknown(out, len, keyspace.name);
        else if (*text == '<' && skip_prefix(&text, "<mode>"))
            len = put_name_or_unknown(out, len, keyspace.mode);
        else
            len = put_char(out, len, *text++);
    }
    out[len] = 0;
    return out;
}

/* The texts that older sennit releases use for the errors marked PROTOCOL in
 * error_code.def, where they differ from the current texts. Servers recognize these
 * errors by their text during a rolling upgrade, so never edit an entry. */
static const struct {
    enum error_code code;
    /* Feature level (the version number of the cluster protocol) of the release that uses
     * the text. */
    uint32_t feature;
    const char *text;
} legacy_texts[] = {
    {ERROR_UNCERTAIN, 3,
     "UNCERTAIN the outcome is not known: the server that carried it out was lost, or "
     "had to leave the keys to another one; the command may have been applied"},
    {ERROR_CLAIMED, 3,
     "TRYAGAIN a transaction over several shards has this key, and its outcome is not "
     "known yet; nothing was applied, try again"},
    {ERROR_STALE, 3,
     "STALE this replica can't be recent enough in time; read elsewhere or try again"},
    {ERROR_LOST, 3,
     "LOST a failover discarded what this session, or this connection since WATCH or "
     "before WAIT, wrote or saw in this shard, or too long ago for the shard to tell; "
     "nothing was applied; begin a new session, or UNWATCH"},
    {ERROR_UNCERTAIN, 1,
     "UNCERTAIN the outcome is not known: the shard's leader was lost; the command may "
     "have been applied"},
    {ERROR_CLOSED, 1,
     "TRYAGAIN a keyspace with this key's name is being created or dropped; nothing was "
     "applied, try again"},
};
enum { N_LEGACY_TEXTS = sizeof legacy_texts / sizeof *legacy_texts };

static bool starts_with_error(struct bytes reply, const char *text)
{
    const size_t len = strlen(text);

    return reply.len > len && reply.at[0] == '-' && memcmp(reply.at + 1, text, len) == 0;
}

bool error_matches_reply(enum error_code code, struct bytes reply)
{
    if (reply.len == 0 || reply.at[0] != '-') return false;
    if (starts_with_error(reply, error_by_code(code)->text)) return true;
    for (size_t i = 0; i < N_LEGACY_TEXTS; i++)
        if (legacy_texts[i].code == code && starts_with_error(reply, legacy_texts[i].text))
            return true;
    return false;
}

/* Returns whether `message` begins with a row's `text`. Each placeholder in the text, such as
 * <keyspace> or %u, matches any bytes. */
static bool matches_row_text(struct bytes message, const char *text)
{
    for (size_t at = 0, skip_max = 0; *text != 0; skip_max = message.len) {
        const size_t len = strcspn(text, "<%"), last = at + skip_max;

        while (at + len <= message.len && at <= last && memcmp(message.at + at, text, len) != 0)
            at++;
        if (at + len > message.len || at > last) return false;
        at += len;
        text += len;
        if (*text != 0) text += strcspn(text, *text == '<' ? ">" : "sud") + 1;
    }
    return true;
}

enum error_code error_find_aborting(struct bytes reply)
{
    if (reply.len == 0 || reply.at[0] != '-') return ERROR_NONE;
    const struct bytes message = {reply.at + 1, reply.len - 1};

    for (enum error_code code = ERROR_NONE + 1; code < ERROR_END; code++) {
        const struct error_info *row = &error_table[code];
        /* Redis has NOSCRIPT too, and continues after it. */
        const bool aborts = row->retry == ERROR_over_limit ||
                            (row->retry == ERROR_safe && code != ERROR_NOSCRIPT);
        if (aborts && matches_row_text(message, row->text)) return code;
    }
    return ERROR_NONE;
}

bool error_translate_for_old_peer(struct bytes reply, uint32_t feature, struct buf *out)
{
    if (feature >= ERROR_TEXTS_FEATURE) return false;
    for (size_t i = 0; i < N_LEGACY_TEXTS; i++) {
        const char *text = error_by_code(legacy_texts[i].code)->text;
        /* The table has the texts of releases with feature levels 1 and 3. Servers at
         * level 1 never compare error texts, so sending the text of level 3 works for
         * every older server. */
        if (legacy_texts[i].feature != 3 || !starts_with_error(reply, text)) continue;
        const size_t end = 1 + strlen(text);
        buf_putf(out, "-%s", legacy_texts[i].text);
        buf_put(out, reply.at + end, reply.len - end);
        return true;
    }
    return false;
}
