/* SPDX-License-Identifier: Apache-2.0 */
/* Formats `sennit server --help` and the sample config file. See config_help.h. */
#include "host/config/config_help.h"

#include <stdio.h>
#include <string.h>

enum { INDENT = 27, WIDTH = 80 };

static const char *const group_titles[SETTING_GROUPS] = {
    [SETTING_GROUP_SERVER] = "Identity, addresses and security",
    [SETTING_GROUP_TLS] = "TLS",
    [SETTING_GROUP_STORAGE] = "Memory and storage",
    [SETTING_GROUP_CLIENTS] = "Clients",
    [SETTING_GROUP_CLUSTER] = "Timeouts and replication",
    [SETTING_GROUP_LOGGING] = "Logging",
    [SETTING_GROUP_REDIS] = "Redis compatibility",
};

static const char sample_header[] =
    "# Configuration of one sennit server. See sennit.conf(5).\n"
    "#\n"
    "# Each setting is shown with its default. To change a setting, remove the # and\n"
    "# edit the value. Then check the file, and restart the server:\n"
    "#\n"
    "#     sennit config check --config FILE\n"
    "#\n"
    "# An environment variable such as SENNIT_LOG_LEVEL overrides this file, and a\n"
    "# flag such as --log-level overrides both. Sizes take the units kb, mb and gb.\n"
    "# Times take the units ms, s, m and h.\n";

/* Appends `text` and a newline, wrapped between the columns `indent` and WIDTH. `column`
 * is the current column. Each continuation line starts with `prefix`. */
static void put_words(struct buf *out, size_t column, size_t indent, const char *prefix,
                      const char *text)
{
    while (*text != 0) {
        const size_t len = strcspn(text, " ");
        if (column > indent && column + 1 + len > WIDTH) {
            buf_putf(out, "\n%s", prefix);
            column = strlen(prefix);
        }
        const int gap = column < indent ? (int)(indent - column) : 1;
        buf_putf(out, "%*s%.*s", gap, "", (int)len, text);
        column += (size_t)gap + len;
        text += len + strspn(text + len, " ");
    }
    buf_putf(out, "\n");
}

void config_default_text(enum setting_id id, char out[CONFIG_PATH_MAX + 1])
{
    struct config c;

    config_default(&c);
    config_value_with_unit(&c, id, out, CONFIG_PATH_MAX + 1);
}

static void put_flag(struct buf *out, enum setting_id id)
{
    const struct setting *at = &settings[id];
    char value[CONFIG_PATH_MAX + 1], text[1024];
    const size_t start = out->len;

    buf_putf(out, "  --%s", at->name);
    if (at->placeholder != NULL) buf_putf(out, " %s", at->placeholder);
    size_t column = out->len - start;
    if (column + 2 > INDENT) {
        buf_putf(out, "\n");
        column = 0;
    }
    config_default_text(id, value);
    if (value[0] != 0 && at->placeholder != NULL)
        snprintf(text, sizeof text, "%s (default: %.100s)", at->help, value);
    else
        snprintf(text, sizeof text, "%s", at->help);
    put_words(out, column, INDENT, "", text);
}

void config_help(struct buf *out)
{
    for (enum setting_group group = 0; group < SETTING_GROUPS; group++) {
        buf_putf(out, "%s%s:\n", group > 0 ? "\n" : "", group_titles[group]);
        for (enum setting_id id = 0; id < SETTINGS; id++)
            if (settings[id].is_flag && settings[id].group == group) put_flag(out, id);
    }
}

/* Appends the description of a setting as a sentence in a comment. Flags in the
 * description become names of settings, such as `client` for --client. */
static void put_description(struct buf *out, const char *help)
{
    struct buf text = buf_new(out->mem);

    while (*help != 0) {
        if (strncmp(help, "--", 2) == 0) {
            const size_t len = strspn(help + 2, "abcdefghijklmnopqrstuvwxyz-");
            buf_putf(&text, "`%.*s`", (int)len, help + 2);
            help += 2 + len;
        } else {
            const bool capitalize = text.len == 0 && *help >= 'a' && *help <= 'z';
            buf_put_u8(&text, (uint8_t)(capitalize ? *help - 'a' + 'A' : *help));
            help++;
        }
    }
    buf_put(&text, ".", 2);
    buf_putf(out, "#");
    put_words(out, 1, 2, "#", (const char *)text.at);
    buf_free(&text);
}

/* Describes the valid values of a setting. */
static void describe_values(const struct setting *at, char out[SETTING_DESCRIPTION_MAX])
{
    const char *text = at->placeholder;

    if (setting_is_number(at)) {
        setting_describe_valid_values(at, out);
        out[strcspn(out, ";")] = 0; /* The rest is advice for CONFIG SET. */
        return;
    }
    if (at->kind == SETTING_IS_NAME) text = "up to 64 letters, digits, '_', '.' or '-'";
    if (at->kind == SETTING_IS_PATH) text = "a path";
    if (at->kind == SETTING_IS_PASSPHRASE) text = "any text";
    if (at->kind == SETTING_IS_ENDPOINT_OR_OFF) text = "HOST:PORT or off";
    if (at->kind == SETTING_IS_OUTPUT_LIMITS) text = "groups such as pubsub 64mb 16mb 60";
    snprintf(out, SETTING_DESCRIPTION_MAX, "%s", text);
}

static void put_sample_setting(struct buf *out, enum setting_id id)
{
    const struct setting *at = &settings[id];
    char value[CONFIG_PATH_MAX + 1], wanted[SETTING_DESCRIPTION_MAX];

    buf_putf(out, "\n");
    put_description(out, at->help);
    describe_values(at, wanted);
    buf_putf(out, "# Value: %s.\n", wanted);
    if (at->may_set) buf_putf(out, "# CONFIG SET can change it without a restart.\n");
    config_default_text(id, value);
    buf_putf(out, "#%s =%s%s\n", at->name, value[0] != 0 ? " " : "", value);
}

void config_sample(struct buf *out)
{
    buf_putf(out, "%s", sample_header);
    for (enum setting_group group = 0; group < SETTING_GROUPS; group++) {
        buf_putf(out, "\n## %s\n", group_titles[group]);
        for (enum setting_id id = 0; id < SETTINGS; id++)
            if (settings[id].is_flag && settings[id].group == group && id != SETTING_CONFIG)
                put_sample_setting(out, id);
    }
}
