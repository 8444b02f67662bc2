/* SPDX-License-Identifier: Apache-2.0 */
/* Formats the flag descriptions of `sennit server --help` from context/setting.def. */
#include <stdio.h>
#include <string.h>

#include "host/config/config.h"

enum { INDENT = 27, WIDTH = 80 };

/* Appends `text`, wrapped between the columns INDENT and WIDTH. `column` is the current
 * column. */
static void put_words(struct buf *out, size_t column, const char *text)
{
    while (*text != 0) {
        const size_t len = strcspn(text, " ");
        if (column > INDENT && column + 1 + len > WIDTH) {
            buf_putf(out, "\n");
            column = 0;
        }
        const int gap = column < INDENT ? (int)(INDENT - column) : 1;
        buf_putf(out, "%*s%.*s", gap, "", (int)len, text);
        column += (size_t)gap + len;
        text += len + strspn(text + len, " ");
    }
    buf_putf(out, "\n");
}

/* Writes a flag's default as " (default: 5s)", or an empty string if there is none to
 * show. */
static void default_text(const struct config *c, enum setting_id id, char *out,
                         size_t bytes)
{
    const struct setting *at = &settings[id];
    char value[CONFIG_PATH_MAX], plain[SETTING_TEXT_MAX];
    uint64_t v;

    out[0] = 0;
    config_value(c, id, value, sizeof value);
    if (value[0] == 0 || at->wants == NULL) return;
    if (setting_is_number(at)) {
        /* Show no default if the value is not a valid number for the setting. That is the
         * case for a default that depends on the machine, such as that of --memory. */
        if (!setting_read(at, bytes_of_str(value), &v)) return;
        setting_plain(at, v, plain);
        snprintf(value, sizeof value, "%s", plain);
    }
    snprintf(out, bytes, " (default: %.100s)", value);
}

void config_help(struct buf *out)
{
    struct config c;

    config_default(&c);
    for (enum setting_id id = 0; id < SETTINGS; id++) {
        const struct setting *at = &settings[id];
        char flag[64], unsaid[128], text[512];

        if (!at->is_flag) continue;
        const int len = snprintf(flag, sizeof flag, "  --%s%s%s", at->name,
                                 at->wants != NULL ? " " : "",
                                 at->wants != NULL ? at->wants : "");
        default_text(&c, id, unsaid, sizeof unsaid);
        snprintf(text, sizeof text, "%s%s", at->help, unsaid);
        buf_putf(out, "%s", flag);
        if (len >= INDENT) buf_putf(out, "\n");
        put_words(out, len < INDENT ? (size_t)len : 0, text);
    }
}
