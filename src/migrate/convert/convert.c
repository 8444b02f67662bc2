/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the steps of convert_state.h and prints the result. The commands are printed as
 * comments, so that the whole output is a valid config file. */
#include <errno.h>
#include <fnmatch.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#include "host/config/text_file.h"
#include "host/os/memory.h"
#include "libclient/report.h"
#include "migrate/convert/convert_state.h"

enum { LINE_COLUMNS_MAX = 88 };

/* Returns whether the arguments of a line, separated by spaces, are `value`. */
static bool line_args_equal(const struct redis_conf_line *line, const char *value)
{
    for (uint32_t i = 0; i < line->n_args; i++) {
        const size_t len = line->args[i].len;
        if (strlen(value) < len || strncasecmp(value, conf_line_arg(line, i), len) != 0)
            return false;
        value += len + (value[len] == ' ');
    }
    return value[0] == 0;
}

/* Returns whether a `loadmodule` line loads RedisJSON or valkey-json. */
static bool loads_json_module(const struct redis_conf_line *line)
{
    static const char *const files[] = {"rejson*.so", "librejson*.so", "redisjson*.so",
                                        "libjson.so", "json.so",       "*valkey*json*.so"};
    const char *path = line->n_args > 0 ? conf_line_arg(line, 0) : "", *slash = strrchr(path, '/');

    for (size_t i = 0; i < sizeof files / sizeof *files; i++)
        if (fnmatch(files[i], slash != NULL ? slash + 1 : path, FNM_CASEFOLD) == 0) return true;
    return false;
}

/* Unlike other directives, `loadmodule` does not override its earlier lines. */
static void convert_module_line(struct config_conversion *c, struct redis_conf_line *line)
{
    line->is_translated = true;
    if (!loads_json_module(line)) {
        convert_warn(c, line, "not supported; %s", line->directive->text);
        return;
    }
    buf_putf(&c->settings, "# ");
    convert_append_printable(&c->settings, line->file);
    buf_putf(&c->settings, ":%u: loadmodule: unnecessary, because JSON is built in\n\n",
             line->line_number);
}

static void warn_about_unsupported(struct config_conversion *c)
{
    for (struct redis_conf_line *l = c->lines; l != NULL; l = l->next) {
        const struct redis_directive *d = l->directive;
        if (d == NULL) {
            convert_warn(c, l,
                         "unknown directive, ignored; it may be misspelt, or belong to a module");
        } else if (strcmp(l->name, "loadmodule") == 0) {
            convert_module_line(c, l);
        } else if (d->kind == DIRECTIVE_UNSUPPORTED && !conf_line_is_overridden(l) &&
                   !line_args_equal(l, d->harmless_value)) {
            convert_warn(c, l, "not supported; %s", d->text);
            l->is_translated = true;
        }
    }
}

/* Appends a word to a comment that lists words, and wraps the line if necessary. */
static void append_wrapped_word(struct buf *out, size_t *column, const char *word)
{
    const struct bytes text = bytes_of_str(word);

    if (*column == 0 || *column + 1 + text.len > LINE_COLUMNS_MAX) {
        buf_putf(out, "\n#    ");
        *column = strlen("#    ");
    }
    buf_put_u8(out, ' ');
    buf_put(out, text.at, text.len);
    *column += 1 + text.len;
}

/* Appends a comment that lists the directives whose is_translated flag equals `translated`. Lists
 * only the directive `only` or, if that is NULL, those of a kind in the bit set `kinds`. */
static void append_directive_list(const struct config_conversion *c, struct buf *out,
                                  const char *title, const struct redis_directive *only,
                                  unsigned kinds, bool translated)
{
    size_t column = 0;

    for (const struct redis_conf_line *l = c->lines; l != NULL; l = l->next) {
        if (l->directive == NULL || l->is_translated != translated ||
            (only != NULL ? l->directive != only : !(kinds >> l->directive->kind & 1)) ||
            conf_line_is_overridden(l))
            continue;
        if (column == 0) buf_putf(out, "# %s:", title);
        append_wrapped_word(out, &column, l->name);
    }
    if (column > 0) buf_put_u8(out, '\n');
}

static void append_prefixed_lines(struct buf *out, const char *prefix, const struct buf *lines)
{
    struct bytes rest = buf_bytes(lines), line;

    while (text_next_line(&rest, &line))
        buf_putf(out, "%s%.*s\n", prefix, BYTES_ARGS(line));
}

static void append_config_file(const struct config_conversion *c, const char *path, struct buf *out)
{
    buf_putf(out, "# Translated by `sennit config convert` from ");
    convert_append_printable(out, path);
    buf_putf(out, "\n\n%.*s", BYTES_ARGS(c->settings));
    if (c->warnings.len > 0) {
        buf_putf(out, "# ---- Differences from Redis ----\n");
        append_prefixed_lines(out, "# ", &c->warnings);
        buf_put_u8(out, '\n');
    }
    buf_putf(out, "# ---- Unnecessary directives ----\n");
    for (size_t i = 0; redis_directive_at(i) != NULL; i++)
        if (redis_directive_at(i)->kind == DIRECTIVE_UNNECESSARY)
            append_directive_list(c, out, redis_directive_at(i)->text, redis_directive_at(i), 0,
                                  false);
    append_directive_list(c, out, "the value has no effect here, or is sennit's behavior", NULL,
                          ~(1u << DIRECTIVE_UNNECESSARY), false);

    buf_putf(out, "\n# ---- Commands ----\n");
    append_directive_list(c, out, "The commands replace", NULL, 1u << DIRECTIVE_COMMAND, true);
    buf_putf(out, "# Run the commands once, through DATA/admin.sock; --commands prints them "
                  "alone.\n"
                  "# The KEYSPACE command gives the guarantees of Redis, so a failure can lose "
                  "recent\n"
                  "# writes. Without it, `default` stays in MODE raft and loses no acknowledged "
                  "write.\n");
    append_prefixed_lines(out, "#> ", &c->keyspace_command);
    append_prefixed_lines(out, "#> ", &c->acl_commands);
}

static int print_result(struct config_conversion *c, const char *path)
{
    struct buf out = buf_new(c->mem), warnings = buf_new(c->mem);

    if (c->options->only_commands) {
        append_prefixed_lines(&out, "", &c->keyspace_command);
        append_prefixed_lines(&out, "", &c->acl_commands);
    } else {
        if (c->has_password_hashes)
            convert_warn(c, NULL,
                         "the ACL commands contain password hashes; keep the "
                         "output private, or delete them after you have run them");
        append_config_file(c, path, &out);
        append_prefixed_lines(&warnings, "sennit: warning: ", &c->warnings);
    }
    const bool written = fwrite(out.at, 1, out.len, stdout) == out.len && fflush(stdout) == 0;
    const int error = errno;
    if (warnings.len > 0) fwrite(warnings.at, 1, warnings.len, stderr);
    buf_free(&out);
    buf_free(&warnings);
    return written ? 0 : print_problem("cannot write the result: %s", strerror(error));
}

int config_convert_main(const char *path, const struct convert_options *options)
{
    struct mem mem = memory_new_allocator(0);
    struct config_conversion c = {.options = options,
                                  .mem = &mem,
                                  .tail = &c.lines,
                                  .settings = buf_new(&mem),
                                  .keyspace_command = buf_new(&mem),
                                  .acl_commands = buf_new(&mem),
                                  .warnings = buf_new(&mem)};

    convert_read_config(&c, path);
    if (c.n_errors == 0) {
        if (c.lines == NULL)
            convert_warn(&c, NULL, "%s has no directives, so Redis' defaults apply", path);
        convert_users(&c);
        convert_network(&c);
        convert_settings(&c);
        warn_about_unsupported(&c);
    }
    const int code = c.n_errors > 0 ? 2 : print_result(&c, path);
    for (struct redis_conf_line *l = c.lines, *next; l != NULL; l = next) {
        next = l->next;
        free(l);
    }
    buf_free(&c.settings);
    buf_free(&c.keyspace_command);
    buf_free(&c.acl_commands);
    buf_free(&c.warnings);
    return code;
}
