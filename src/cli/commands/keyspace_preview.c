/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit keyspace alter ... --dry-run`. */
#include "cli/commands/keyspace_command.h"

#include <ctype.h>
#include <stdarg.h>
#include <stdio.h>

#include "libclient/output/json_print.h"
#include "libclient/output/text_table.h"
#include "libclient/output/units.h"

enum { LINE_MAX_BYTES = 2048 };

/* ---- text ---- */

PRINTF_LIKE(2, 3)
static void print_line(uint32_t indent, const char *format, ...)
{
    char text[LINE_MAX_BYTES];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    print_wrapped(stdout, terminal_width(), indent, text);
    putchar('\n');
}

static void print_comparison(const struct resp_value *preview, const char *title, const char *field)
{
    printf("\n%s\n", title);
    print_line(9, "  now    %.*s", ROW_TEXT_ARGS(value_map_get(preview, "before"), field));
    print_line(9, "  after  %.*s", ROW_TEXT_ARGS(value_map_get(preview, "after"), field));
}

static void print_obstacles(const struct resp_value *rows)
{
    printf("\nKeys and locks that prevent the change\n%s", rows->n == 0 ? "  none\n" : "");
    FOR_ELEMENTS (row, rows) {
        const struct resp_value *examples = value_map_get(row, "examples");

        print_line(4, "  %.*s %.*s; %.*s", ROW_TEXT_ARGS(row, "count"),
                   ROW_TEXT_ARGS(row, "description"), ROW_TEXT_ARGS(row, "remedy"));
        for (uint32_t k = 0; examples != NULL && k < examples->n; k++) {
            printf("    ");
            print_escaped(stdout, value_text(value_array_at(examples, k)));
            putchar('\n');
        }
    }
}

static void print_command(const struct resp_value *row)
{
    const struct bytes script = row_get_text(row, "script");
    const int64_t calls = row_get_integer(row, "calls");
    char name[64];

    snprintf(name, sizeof name, "%.*s", ROW_TEXT_ARGS(row, "command"));
    for (char *c = name; *c != '\0'; c++)
        *c = *c == '|' ? ' ' : (char)toupper((unsigned char)*c);
    print_line(4, "  %s%s%.*s (%lld call%s) %.*s: %.*s", name, script.len > 0 ? " in script " : "",
               ROW_TEXT_ARGS(row, "script"), (long long)calls, calls == 1 ? "" : "s",
               ROW_TEXT_ARGS(row, "result"), ROW_TEXT_ARGS(row, "reason"));
}

static void print_commands(const struct resp_value *preview)
{
    const struct resp_value *rows = value_map_get(preview, "commands");
    const struct resp_value *unreachable = value_map_get(preview, "unreachable");
    char time[UNIT_TEXT_MAX];

    printf("\nAffected commands, of those served in at least the last %s\n%s",
           format_human_duration((uint64_t)row_get_integer(preview, "observed_ms"), time),
           rows->n == 0 ? "  none\n" : "");
    for (uint32_t i = 0; i < rows->n; i++)
        print_command(value_array_at(rows, i));
    if (row_get_integer(preview, "truncated") != 0)
        print_line(2, "  The list is incomplete, because there are too many different scripts.");
    FOR_ELEMENTS (element, unreachable) {
        const struct bytes name = value_text(element);
        print_line(2, "  The list lacks the commands of server %.*s, which did not reply.",
                   BYTES_ARGS(name));
    }
}

static const char *format_latency(int64_t us, char text[UNIT_TEXT_MAX])
{
    snprintf(text, UNIT_TEXT_MAX, "%.1f ms", (double)us / 1000);
    return us < 0 ? "unknown" : text;
}

static void print_latency(const struct resp_value *preview)
{
    const struct resp_value *rows = value_map_get(preview, "latency");
    char before[UNIT_TEXT_MAX], after[UNIT_TEXT_MAX];

    printf("\nWrite latency from measured round trips, without the disk sync\n");
    FOR_ELEMENTS (row, rows)
        print_line(4, "  from %s%.*s: %s now, %s after",
                   row_get_text(row, "region").len > 0 ? "region " : "servers without a region",
                   ROW_TEXT_ARGS(row, "region"),
                   format_latency(row_get_integer(row, "before_us"), before),
                   format_latency(row_get_integer(row, "after_us"), after));
    if (row_text_equals(value_map_get(preview, "after"), "mode", "paxos"))
        print_line(2, "  A write takes two or three times as long if another server wrote last to "
                      "its hash slot.");
}

static void print_preview(const struct resp_value *preview)
{
    print_line(0, "Dry run for keyspace %.*s; nothing was changed. The change %s the keys.",
               ROW_TEXT_ARGS(preview, "keyspace"),
               row_get_integer(preview, "copies_keys") != 0 ? "would copy" : "need not copy");
    print_comparison(preview, "Options", "options");
    print_obstacles(value_map_get(preview, "obstacles"));
    print_commands(preview);
    print_comparison(preview, "Writes", "writes");
    print_comparison(preview, "Reads", "reads");
    print_latency(preview);
}

/* ---- JSON ---- */

static void print_json(const struct resp_value *preview, const struct resp_value *warnings)
{
    struct buf doc = json_begin_object();

    json_add_text(&doc, "keyspace", row_get_text(preview, "keyspace"));
    json_add_bool(&doc, "ok", row_get_text(preview, "error").len == 0);
    json_add_text_or_null(&doc, "error", row_get_text(preview, "error"));
    json_add_bool(&doc, "copies_keys", row_get_integer(preview, "copies_keys") != 0);
    json_add_map(&doc, "before", value_map_get(preview, "before"));
    json_add_map(&doc, "after", value_map_get(preview, "after"));
    json_add_value(&doc, "obstacles", value_map_get(preview, "obstacles"));
    json_add_rows(&doc, "commands", value_map_get(preview, "commands"));
    json_add_int(&doc, "observed_ms", row_get_integer(preview, "observed_ms"));
    json_add_bool(&doc, "truncated", row_get_integer(preview, "truncated") != 0);
    json_add_value(&doc, "unreachable", value_map_get(preview, "unreachable"));
    json_add_rows(&doc, "latency", value_map_get(preview, "latency"));
    json_add_value(&doc, "warnings", warnings);
    json_print_object(&doc);
}

/* ---- the command ---- */

static bool is_well_formed(const struct resp_value *preview)
{
    static const char *const lists[] = {"before",   "after",   "obstacles",
                                        "commands", "latency", "unreachable"};

    for (size_t i = 0; i < sizeof lists / sizeof *lists; i++) {
        const struct resp_value *list = value_map_get(preview, lists[i]);
        if (list == NULL || list->kind != VALUE_ARRAY) return false;
    }
    return true;
}

/* Requests the warnings of ALTER, prints the result, and returns the exit code. */
static int print_result(struct resp_client *c, const struct resp_value *preview, int n,
                        const char **args, bool json)
{
    const struct resp_value none = {.kind = VALUE_ARRAY, .span = 1}, *warnings;

    args[1] = "ALTER";
    args[n] = "DRYRUN";
    if (!resp_client_call(c, n + 1, args, &warnings)) return print_problem("%s", c->error);
    if (warnings->kind != VALUE_ARRAY) warnings = &none;
    if (json)
        print_json(preview, warnings);
    else
        print_preview(preview);
    for (uint32_t i = 0; !json && i < warnings->n; i++) {
        const struct bytes text = value_text(value_array_at(warnings, i));
        if (i == 0) printf("\nWarnings\n");
        print_line(4, "  %.*s", BYTES_ARGS(text));
    }
    fflush(stdout);
    if (row_get_text(preview, "error").len == 0) return 0;
    return print_problem("the change would be refused: %.*s", ROW_TEXT_ARGS(preview, "error"));
}

int run_keyspace_preview(struct resp_client *c, const struct keyspace_options *o)
{
    const char *args[CLI_ARGS_MAX + 2] = {"KEYSPACE", "PREVIEW"};
    struct owned_reply preview;

    for (int i = 1; i < o->args.n; i++)
        args[1 + i] = o->args.items[i];
    const struct resp_value *reply = cli_query_array(c, o->args.n + 1, args);
    if (reply == NULL) return 1;
    if (!is_well_formed(reply)) return print_error_reply(reply);
    resp_client_take_reply(c, &preview);
    const int code = print_result(c, preview.reply, o->args.n + 1, args, o->json);
    owned_reply_free(&preview);
    return code;
}
