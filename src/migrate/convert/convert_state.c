/* SPDX-License-Identifier: Apache-2.0 */
/* Looks up the lines of a redis.conf, and collects settings, warnings and errors. */
#include "migrate/convert/convert_state.h"

#include <stdarg.h>
#include <stdio.h>

#include "base/text.h"
#include "host/config/text_file.h"
#include "libclient/report.h"

enum { ERRORS_SHOWN_MAX = 20 };

/* ---- messages ---- */

void convert_append_printable(struct buf *out, const char *text)
{
    const bool is_utf8 = text_is_printable(bytes_of_str(text));

    for (const uint8_t *at = (const uint8_t *)text; *at != 0; at++) {
        const bool is_c1_control = at[0] == 0xc2 && at[1] < 0xa0;
        const bool shown = *at >= ' ' && *at != 0x7f && (*at < 0x80 || is_utf8);
        buf_put_u8(out, shown && !is_c1_control ? *at : '?');
        at += is_utf8 && is_c1_control;
    }
}

PRINTF_LIKE(3, 0)
static void append_message(struct buf *out, const struct redis_conf_line *line, const char *format,
                           va_list args)
{
    char text[CONFIG_ERROR_MAX];

    if (line != NULL) {
        convert_append_printable(out, line->file);
        buf_putf(out, ":%u: %s%s", line->line_number, line->name, line->name[0] != 0 ? ": " : "");
    }
    vsnprintf(text, sizeof text, format, args);
    convert_append_printable(out, text);
}

void convert_warn(struct config_conversion *c, const struct redis_conf_line *line,
                  const char *format, ...)
{
    va_list args;

    va_start(args, format);
    append_message(&c->warnings, line, format, args);
    va_end(args);
    buf_put_u8(&c->warnings, '\n');
}

void convert_fail(struct config_conversion *c, const struct redis_conf_line *line,
                  const char *format, ...)
{
    struct buf text = buf_new(c->mem);
    va_list args;

    if (c->n_errors++ >= ERRORS_SHOWN_MAX) return;
    va_start(args, format);
    append_message(&text, line, format, args);
    va_end(args);
    usage_error("%.*s", BYTES_ARGS(text));
    buf_free(&text);
}

/* ---- lines ---- */

bool conf_line_is_overridden(const struct redis_conf_line *line)
{
    for (const struct redis_conf_line *l = line->next; l != NULL; l = l->next)
        if (l->directive == line->directive && strcmp(l->name, line->name) == 0) return true;
    return false;
}

struct redis_conf_line *convert_next_line(const struct config_conversion *c,
                                          const struct redis_conf_line *after, const char *name)
{
    const struct bytes word = {(const uint8_t *)name, strcspn(name, " ")};
    const struct redis_directive *d = after != NULL ? after->directive : redis_directive_find(word);
    struct redis_conf_line *line = after != NULL ? after->next : c->lines;

    check(d != NULL);
    while (line != NULL && line->directive != d)
        line = line->next;
    return line;
}

static struct redis_conf_line *find_last_line(const struct config_conversion *c, const char *name)
{
    struct redis_conf_line *last = NULL;

    for (struct redis_conf_line *l = NULL; (l = convert_next_line(c, l, name)) != NULL;)
        last = l;
    return last;
}

struct redis_conf_line *convert_find_line(struct config_conversion *c, const char *name)
{
    struct redis_conf_line *line = find_last_line(c, name);

    if (line == NULL || line->n_args == 1) return line;
    convert_fail(c, line,
                 "expected one argument, but found %u; put quotes around a value with "
                 "spaces, and put a comment on its own line",
                 line->n_args);
    return NULL;
}

bool convert_get_bool(struct config_conversion *c, const char *name, bool fallback)
{
    const struct redis_conf_line *line = convert_find_line(c, name);

    if (line == NULL) return fallback;
    if (bytes_equal_nocase(line->args[0], "yes")) return true;
    if (!bytes_equal_nocase(line->args[0], "no"))
        convert_fail(c, line, "the value must be yes or no");
    return false;
}

int64_t convert_get_number(struct config_conversion *c, const char *name, int64_t max,
                           int64_t fallback)
{
    const struct redis_conf_line *line = convert_find_line(c, name);
    int64_t v;

    if (line == NULL) return fallback;
    if (parse_i64(line->args[0], &v) && v >= 0 && v <= max) return v;
    convert_fail(c, line, "the value must be a number from 0 to %lld", (long long)max);
    return fallback;
}

void convert_mark_translated(struct config_conversion *c, const char *name)
{
    for (struct redis_conf_line *l = NULL; (l = convert_next_line(c, l, name)) != NULL;)
        l->is_translated = true;
}

void convert_path(struct config_conversion *c, const struct redis_conf_line *line, const char *path,
                  char out[CONFIG_PATH_MAX + 1])
{
    const size_t len = path[0] == '/' ? 0 : strlen(c->directory);
    const bool needs_slash = len > 0 && c->directory[len - 1] != '/';

    while (path[0] == '.' && path[1] == '/')
        path += 1 + strspn(path + 1, "/");
    if (snprintf(out, CONFIG_PATH_MAX + 1, "%.*s%s%s", (int)len, c->directory,
                 needs_slash ? "/" : "", path) > CONFIG_PATH_MAX)
        convert_fail(c, line, "the path is too long: at most %d bytes", CONFIG_PATH_MAX);
}

/* ---- settings ---- */

/* Appends a value so that text_parse_value() reads it back. */
static void append_setting_value(struct buf *out, const char *value)
{
    if (text_is_printable(bytes_of_str(value)) && value[0] != 0 &&
        strpbrk(value, " \t#;\"'\xc2\xe2\xef") == NULL) {
        buf_putf(out, "%s", value);
        return;
    }
    buf_put_u8(out, '"');
    for (; *value != 0; value++) {
        if (*value == '"' || *value == '\\') buf_put_u8(out, '\\');
        buf_put_u8(out, (uint8_t)*value);
    }
    buf_put_u8(out, '"');
}

/* Returns whether a config file can give `value` to the setting `name`. */
static bool is_valid_setting_value(struct config_conversion *c, const char *name, const char *value,
                                   struct config_error *why)
{
    const struct setting *at = setting_find(bytes_of_str(name));
    const struct config_source source = {CONFIG_FROM_FLAG, 0};
    struct buf shown = buf_new(c->mem);
    struct config scratch;

    convert_append_printable(&shown, value);
    const bool is_text = bytes_equal_str(buf_bytes(&shown), value);
    buf_free(&shown);
    if (!is_text) return config_error_set(why, "--%s must be UTF-8 text on one line", name);
    config_init_defaults(&scratch);
    return config_set_value(&scratch, (enum setting_id)(at - settings), source, bytes_of_str(value),
                            why);
}

void convert_add_setting(struct config_conversion *c, const char *directives, const char *name,
                         const char *value)
{
    const struct redis_conf_line *first = NULL;
    struct config_error why;

    for (; *directives != 0;
         directives += strcspn(directives, " "), directives += *directives == ' ') {
        if (first == NULL) first = find_last_line(c, directives);
        for (struct redis_conf_line *l = NULL; (l = convert_next_line(c, l, directives)) != NULL;) {
            l->is_translated = true;
            if (conf_line_is_overridden(l)) continue;
            buf_putf(&c->settings, "# ");
            convert_append_printable(&c->settings, l->file);
            buf_putf(&c->settings, ":%u: %s\n", l->line_number, l->name);
        }
    }
    if (is_valid_setting_value(c, name, value, &why)) {
        buf_putf(&c->settings, "%s = ", name);
        append_setting_value(&c->settings, value);
        buf_putf(&c->settings, "\n\n");
        return;
    }
    convert_fail(c, first, "%s", why.text + strspn(why.text, "-"));
}
