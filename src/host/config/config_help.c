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
    [SETTING_GROUP_JOBS] = "Continuous backup and standby",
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
    "# flag such as --log-level overrides both. Sizes take the units kb, mb, gb and tb.\n"
    "# Times take the units ms, s, m, h and d. Both may have decimals, as in 1.5gb.\n";

/* Appends `text` and a newline, wrapped between the columns `indent` and WIDTH. `column`
 * is the current column. Each continuation line starts with `prefix`. */
static void append_wrapped_text(struct buf *out, size_t column, size_t indent, const char *prefix,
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

void config_format_default(enum setting_id id, char out[CONFIG_PATH_MAX + 1])
{
    struct config c;

    config_init_defaults(&c);
    config_format_value_with_unit(&c, id, out, CONFIG_PATH_MAX + 1);
}

static void append_flag_help(struct buf *out, enum setting_id id)
{
    const struct setting *setting = &settings[id];
    char value[CONFIG_PATH_MAX + 1], text[1024];
    const size_t start = out->len;

    buf_putf(out, "  --%s", setting->name);
    if (setting->placeholder != NULL) buf_putf(out, " %s", setting->placeholder);
    size_t column = out->len - start;
    if (column + 2 > INDENT) {
        buf_putf(out, "\n");
        column = 0;
    }
    config_format_default(id, value);
    if (value[0] != 0 && setting->placeholder != NULL)
        snprintf(text, sizeof text, "%s (default: %.100s)", setting->help, value);
    else
        snprintf(text, sizeof text, "%s", setting->help);
    append_wrapped_text(out, column, INDENT, "", text);
}

void config_format_help(struct buf *out)
{
    for (enum setting_group group = 0; group < SETTING_GROUPS; group++) {
        buf_putf(out, "%s%s:\n", group > 0 ? "\n" : "", group_titles[group]);
        for (enum setting_id id = 0; id < SETTINGS; id++)
            if (settings[id].is_flag && settings[id].group == group) append_flag_help(out, id);
    }
}

void config_format_common_help(struct buf *out)
{
    static const enum setting_id common[] = {
        SETTING_CONFIG, SETTING_NAME,          SETTING_DATA,
        SETTING_CLIENT, SETTING_HTTP,          SETTING_JOIN,
        SETTING_ZONE,   SETTING_PASSWORD_FILE, SETTING_CLUSTER_SECRET_FILE,
        SETTING_MEMORY, SETTING_BACKUP_TO,     SETTING_LOG_LEVEL};

    for (size_t i = 0; i < sizeof common / sizeof *common; i++)
        append_flag_help(out, common[i]);
}

/* Appends the description of a setting as a sentence in a comment. Flags in the
 * description become names of settings, such as `client` for --client. */
static void append_setting_description(struct buf *out, const char *help)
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
    append_wrapped_text(out, 1, 2, "#", (const char *)text.at);
    buf_free(&text);
}

/* Describes the valid values of a setting. */
static void describe_valid_values(const struct setting *setting, char out[SETTING_DESCRIPTION_MAX])
{
    const char *text = setting->placeholder;

    if (setting_is_number(setting)) {
        setting_describe_valid_values(setting, out);
        out[strcspn(out, ";")] = 0; /* Drop the advice for CONFIG SET. */
        return;
    }
    if (setting->kind == SETTING_IS_NAME) text = "up to 64 letters, digits, '_', '.' or '-'";
    if (setting->kind == SETTING_IS_PATH) text = "a path";
    if (setting->kind == SETTING_IS_PASSPHRASE) text = "any text";
    if (setting->kind == SETTING_IS_ENDPOINT_OR_OFF) text = "HOST:PORT or off";
    if (setting->kind == SETTING_IS_OUTPUT_LIMITS) text = "groups such as pubsub 64mb 16mb 60";
    snprintf(out, SETTING_DESCRIPTION_MAX, "%s", text);
}

static void append_sample_setting(struct buf *out, enum setting_id id)
{
    const struct setting *setting = &settings[id];
    char value[CONFIG_PATH_MAX + 1], valid_values[SETTING_DESCRIPTION_MAX];

    buf_putf(out, "\n");
    append_setting_description(out, setting->help);
    describe_valid_values(setting, valid_values);
    buf_putf(out, "# Value: %s.\n", valid_values);
    if (setting->may_set) buf_putf(out, "# CONFIG SET can change it without a restart.\n");
    config_format_default(id, value);
    buf_putf(out, "#%s =%s%s\n", setting->name, value[0] != 0 ? " " : "", value);
}

void config_format_sample(struct buf *out)
{
    buf_putf(out, "%s", sample_header);
    for (enum setting_group group = 0; group < SETTING_GROUPS; group++) {
        buf_putf(out, "\n## %s\n", group_titles[group]);
        for (enum setting_id id = 0; id < SETTINGS; id++)
            if (settings[id].is_flag && settings[id].group == group && id != SETTING_CONFIG)
                append_sample_setting(out, id);
    }
}
