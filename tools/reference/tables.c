/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the server's tables of commands, errors, settings, keyspace options and INFO
 * fields, for the Python programs in this folder that format the reference pages.
 *
 * Each output line is a JSON array of strings. The first string names the table, and the
 * other strings are the fields of one row. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "host/config/config_help.h"
#include "host/config/redis_directive.h"
#include "meta/option.h"

#define ROW(...) print_row((const char *const[]){__VA_ARGS__, NULL})

/* Reports a failed check(). Every program that links the core must define this function. */
void check_failed(const char *what, const char *file, int line)
{
    fprintf(stderr, "%s:%d: check failed: %s\n", file, line, what);
    abort();
}

/* Prints a list of strings that ends with NULL as a JSON array. */
static void print_row(const char *const *fields)
{
    for (size_t i = 0; fields[i] != NULL; i++) {
        printf("%s\"", i == 0 ? "[" : ", ");
        for (const char *c = fields[i]; *c != 0; c++) {
            if ((unsigned char)*c < ' ' || *c == '"' || *c == '\\')
                printf("\\u%04x", (unsigned)*c);
            else
                putchar(*c);
        }
        putchar('"');
    }
    puts("]");
}

static const char *or_empty(const char *text)
{
    return text != NULL ? text : "";
}

static const char *yes_no(bool b)
{
    return b ? "yes" : "no";
}

static void print_commands(void)
{
#define COMMAND(id, name, arity, keys, eval, flags, group, since, complexity, permission, logged,  \
                ...)                                                                               \
    ROW("command", name, group, since, complexity, __VA_ARGS__);
#include "data/commands/command.def"
#define DIFFERENCE(...) ROW("difference", __VA_ARGS__);
#include "differences.def"
#define ABSENT(...) ROW("absent", __VA_ARGS__);
#include "data/absent.def"
}

static void print_errors(void)
{
#define ERROR_CODE(name, code, retry, text) ROW("error", code, #retry, text);
#include "data/error_code.def"
}

/* Prints the INFO fields and the metrics. Old names are left out, because the manual does not
 * document them. */
static void print_info_fields(void)
{
    const char *section, *field, *kind, *text;

#define SECTION(title, omitted, ...)                                                               \
    section = title;                                                                               \
    ROW("section", title, yes_no(omitted));
#define STAT(name, type, unit, help, ...)                                                          \
    field = #name, kind = #type, text = help;                                                      \
    ROW("stat", section, #name, #type, unit, help);
#define LINES(prefix, help, ...) ROW("stat", section, #prefix, "LINES", "", help);
#define EXPORT(name) ROW("export", #name, kind, field, text);
#define METRIC(name, type, labels, help, ...) ROW("metric", #name, #type, labels, help);
#define KEYSPACE_METRIC(name, type, scope, labels, help, ...)                                      \
    ROW("keyspace-metric", #name, #type, labels, help);
#include "admin/stat.def"
#include "admin/status/metric.def"
}

static void print_settings(void)
{
    for (enum setting_id id = 0; id < SETTINGS; id++) {
        const struct setting *at = &settings[id];
        char values[SETTING_DESCRIPTION_MAX] = "", value[CONFIG_PATH_MAX + 1] = "";

        if (setting_is_number(at)) setting_describe_valid_values(at, values);
        if (at->is_flag) config_format_default(id, value);
        ROW("setting", at->name, or_empty(at->redis_name), yes_no(at->is_flag), yes_no(at->may_set),
            or_empty(at->placeholder), values, value, at->help);
    }
}

/* Appends the error that KEYSPACE CREATE or ALTER returns for an invalid value of the
 * option, followed by a terminator. */
static void append_invalid_value_error(struct buf *out, const char *option, enum policy_mode mode,
                                       bool create)
{
    const struct bytes args[] = {bytes_of_str(option), BYTES_OF("?"), BYTES_OF("MODE"),
                                 bytes_of_str(policy_mode_name(mode))};
    struct policy p = policy_default(mode);

    if (!policy_parse(&p, create, args, strcmp(option, "MODE") == 0 ? 2 : 4, out))
        buf_put_u8(out, 0);
    check(out->len > 0);
}

/* Prints an option once for each mode that accepts it. The errors for an invalid value
 * show which values the parser accepts, and whether ALTER accepts the option at all. */
static void print_policy_option(struct mem *mem, enum policy_option_id id)
{
    const struct policy_option *option = &policy_options[id];

    for (enum policy_mode mode = MODE_PRIMARY; mode < MODE_END; mode++) {
        struct buf create = buf_new(mem), alter = buf_new(mem);
        const struct policy defaults = policy_default(mode);

        if (!(option->modes & 1u << mode)) continue;
        append_invalid_value_error(&create, option->name, mode, true);
        append_invalid_value_error(&alter, option->name, mode, false);
        ROW("option", option->name, policy_mode_name(mode), (const char *)create.at,
            (const char *)alter.at, option->help,
            option->kind == OPTION_IS_KEYWORD ? policy_option_keyword(&defaults, id) : "");
        buf_free(&create);
        buf_free(&alter);
    }
}

/* Implements struct mem with the C library's allocator. */
static void *heap_resize(void *ctx, void *old, size_t size_old, size_t size_new)
{
    (void)ctx;
    (void)size_old;
    if (size_new > 0) return realloc(old, size_new);
    free(old);
    return NULL;
}

static void print_policies(void)
{
    struct mem mem = {.resize = heap_resize};

    for (enum policy_option_id id = 0; id < OPTION_END; id++)
        print_policy_option(&mem, id);
    for (enum policy_mode mode = MODE_PRIMARY; mode < MODE_END; mode++) {
        const struct policy p = policy_default(mode);
        struct buf text = buf_new(&mem);

        policy_print(&text, &p);
        buf_put_u8(&text, 0);
        ROW("policy", policy_mode_name(mode), (const char *)text.at);
        buf_free(&text);
    }
}

static void print_redis_directives(void)
{
    static const char *const kinds[] = {[DIRECTIVE_COPIED] = "setting",
                                        [DIRECTIVE_DERIVED] = "setting",
                                        [DIRECTIVE_COMMAND] = "command",
                                        [DIRECTIVE_UNNECESSARY] = "unnecessary",
                                        [DIRECTIVE_UNSUPPORTED] = "unsupported"};

    for (size_t i = 0; redis_directive_at(i) != NULL; i++) {
        const struct redis_directive *d = redis_directive_at(i);
        ROW("directive", kinds[d->kind], d->names, d->text);
    }
}

int main(void)
{
    print_commands();
    print_errors();
    print_info_fields();
    print_settings();
    print_policies();
    print_redis_directives();
    return fflush(stdout) != 0;
}
