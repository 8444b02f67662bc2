/* SPDX-License-Identifier: Apache-2.0 */
/* Looks up the lines of a redis.conf, and collects settings, warnings and errors. */
#include "cli/migrate/convert_state.h"

#include <stdarg.h>
#include <stdio.h>

#include "base/text.h"
#include "cli/cli.h"
#include "host/config/text_file.h"

enum { ERRORS_SHOWN = 20 };

/* ---- messages ---- */

void convert_put_printable(struct buf *out, const char *text)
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
static void put_message(struct buf *out, const struct redis_line *line, const char *format,
                        va_list args)
{
    char text[CONFIG_ERROR_MAX];

    if (line != NULL) {
        convert_put_printable(out, line->file);
        buf_putf(out, ":%u: %s%s", line->number, line->name, line->name[0] != 0 ? ": " : "");
    }
    vsnprintf(text, sizeof text, format, args);
    convert_put_printable(out, text);
}

void convert_warn(struct conversion *c, const struct redis_line *line, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    put_message(&c->warnings, line, format, args);
    va_end(args);
    buf_put_u8(&c->warnings, '\n');
}

void convert_fail(struct conversion *c, const struct redis_line *line, const char *format, ...)
{
    struct buf text = buf_new(c->mem);
    va_list args;

    if (c->errors++ >= ERRORS_SHOWN) return;
    va_start(args, format);
    put_message(&text, line, format, args);
    va_end(args);
    usage_error("%.*s", (int)text.len, (const char *)text.at);
    buf_free(&text);
}

/* ---- lines ---- */

bool line_is_repeated(const struct redis_line *line)
{
    for (const struct redis_line *l = line->next; l != NULL; l = l->next)
        if (l->directive == line->directive && strcmp(l->name, line->name) == 0) return true;
    return false;
}

static const struct redis_directive *directive_named(const char *name)
{
    const struct redis_directive *d = redis_directive_find(
        (struct bytes){(const uint8_t *)name, strcspn(name, " ")});

    check(d != NULL);
    return d;
}

static struct redis_line *first_of(struct redis_line *line, const struct redis_directive *d)
{
    while (line != NULL && line->directive != d)
        line = line->next;
    return line;
}

struct redis_line *convert_next(const struct conversion *c, const struct redis_line *after,
                                const char *name)
{
    return after != NULL ? first_of(after->next, after->directive)
                         : first_of(c->lines, directive_named(name));
}

static struct redis_line *last_of(const struct conversion *c, const char *name)
{
    struct redis_line *last = NULL;

    for (struct redis_line *l = NULL; (l = convert_next(c, l, name)) != NULL;)
        last = l;
    return last;
}

struct redis_line *convert_find(struct conversion *c, const char *name)
{
    struct redis_line *line = last_of(c, name);

    if (line == NULL || line->n == 1) return line;
    convert_fail(c, line,
                 "expected one argument, but found %u; put quotes around a value with "
                 "spaces, and put a comment on its own line",
                 line->n);
    return NULL;
}

bool convert_switch(struct conversion *c, const char *name, bool otherwise)
{
    const struct redis_line *line = convert_find(c, name);

    if (line == NULL) return otherwise;
    if (bytes_equal_nocase(line->args[0], "yes")) return true;
    if (!bytes_equal_nocase(line->args[0], "no"))
        convert_fail(c, line, "the value must be yes or no");
    return false;
}

int64_t convert_number(struct conversion *c, const char *name, int64_t most, int64_t otherwise)
{
    const struct redis_line *line = convert_find(c, name);
    int64_t v;

    if (line == NULL) return otherwise;
    if (parse_i64(line->args[0], &v) && v >= 0 && v <= most) return v;
    convert_fail(c, line, "the value must be a number from 0 to %lld", (long long)most);
    return otherwise;
}

void convert_mark(struct conversion *c, const char *name)
{
    for (struct redis_line *l = NULL; (l = convert_next(c, l, name)) != NULL;)
        l->is_translated = true;
}

void convert_path(struct conversion *c, const struct redis_line *line, const char *path,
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
static void put_value(struct buf *out, const char *value)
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
static bool is_accepted(struct conversion *c, const char *name, const char *value,
                        struct config_error *why)
{
    const struct setting *at = setting_find(bytes_of_str(name));
    const struct config_source source = {CONFIG_FROM_FLAG, 0};
    struct buf shown = buf_new(c->mem);
    struct config scratch;

    convert_put_printable(&shown, value);
    const bool is_text = bytes_equal(buf_bytes(&shown), bytes_of_str(value));
    buf_free(&shown);
    if (!is_text) return config_error_set(why, "--%s must be UTF-8 text on one line", name);
    config_init_defaults(&scratch);
    return config_set_value(&scratch, (enum setting_id)(at - settings), source, bytes_of_str(value),
                            why);
}

void convert_set(struct conversion *c, const char *from, const char *name, const char *value)
{
    const struct redis_line *first = NULL;
    struct config_error why;

    for (; *from != 0; from += strcspn(from, " "), from += *from == ' ') {
        if (first == NULL) first = last_of(c, from);
        for (struct redis_line *l = NULL; (l = convert_next(c, l, from)) != NULL;) {
            l->is_translated = true;
            if (line_is_repeated(l)) continue;
            buf_putf(&c->settings, "# ");
            convert_put_printable(&c->settings, l->file);
            buf_putf(&c->settings, ":%u: %s\n", l->number, l->name);
        }
    }
    if (is_accepted(c, name, value, &why)) {
        buf_putf(&c->settings, "%s = ", name);
        put_value(&c->settings, value);
        buf_putf(&c->settings, "\n\n");
        return;
    }
    convert_fail(c, first, "%s", why.text + strspn(why.text, "-"));
}
