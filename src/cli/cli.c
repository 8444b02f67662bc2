/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the shared helpers declared in cli.h. */
#include "cli/cli.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/connection.h"
#include "host/config/config_hint.h"
#include "libclient/hints.h"

bool has_help_flag(int n, const char *const *args)
{
    for (int i = 0; i < n; i++)
        if (strcmp(args[i], "--help") == 0 || strcmp(args[i], "-h") == 0) return true;
    return false;
}

bool print_help_if_requested(const char *help, int n, const char *const *args)
{
    if (!has_help_flag(n, args)) return false;
    fputs(help, stdout);
    return true;
}

int report_unknown_flag(const char *command, const char *flag, const char *const *flags, size_t n)
{
    const char *suggestion = config_find_similar_name(flag, flags, n);

    if (suggestion != NULL)
        return usage_error("%s: unknown argument '%s' (did you mean %s?)", command, flag,
                           suggestion);
    return usage_error("%s: unknown argument '%s'; see `sennit %s --help`", command, flag, command);
}

/* ---- argument parsing and help ---- */

static bool matches_option(const char *arg, const char *name)
{
    const size_t len = strlen(name);

    return strncmp(arg, name, len) == 0 && (arg[len] == 0 || arg[len] == '=');
}

/* Returns the value of the option args[*i], or NULL if the value is missing. If the value
 * is the next argument, advances *i to that argument. */
static const char *next_option_value(int n, const char *const *args, int *i)
{
    const char *equals = strchr(args[*i], '=');

    if (equals != NULL) return equals + 1;
    if (*i + 1 >= n) return NULL;
    *i += 1;
    return args[*i];
}

static int store_option_value(const char *command, const struct cli_option *o, const char *value)
{
    if (value == NULL || value[0] == 0)
        return usage_error("%s: %s needs %s", command, o->name, o->value_hint);
    if (o->value != NULL) {
        *o->value = value;
        return 0;
    }
    if (o->values->n == CLI_ARGS_MAX)
        return usage_error("%s: %s may be given at most %d times", command, o->name, CLI_ARGS_MAX);
    o->values->items[o->values->n++] = value;
    return 0;
}

enum { OPTIONS_MAX = 48 };

static int add_positional_arg(const char *command, const struct cli_option *options, size_t n,
                              const char *arg, struct arg_list *out)
{
    const char *names[OPTIONS_MAX];

    if (strncmp(arg, "--", 2) == 0) {
        for (size_t k = 0; k < n; k++)
            names[k] = options[k].name;
        return report_unknown_flag(command, arg, names, n);
    }
    if (out->n == CLI_ARGS_MAX) return usage_error("%s: too many arguments", command);
    out->items[out->n++] = arg;
    return 0;
}

int cli_parse_args(const char *command, const struct cli_option *own_options,
                   struct cli_target *target, int n, const char *const *args, struct arg_list *out)
{
    static struct connection connection;
    const struct cli_option shared[] = {CONNECTION_OPTIONS(&connection)};
    struct cli_option options[OPTIONS_MAX];
    size_t n_options = 0;

    for (; own_options[n_options].name != NULL; n_options++) {
        check(n_options + sizeof shared / sizeof *shared < OPTIONS_MAX);
        options[n_options] = own_options[n_options];
    }
    for (size_t k = 0; target != NULL && k < sizeof shared / sizeof *shared; k++)
        options[n_options++] = shared[k];
    out->n = 0;
    for (int i = 0; i < n; i++) {
        size_t k = 0;
        int rc = 0;
        while (k < n_options && !matches_option(args[i], options[k].name))
            k++;
        if (k == n_options)
            rc = add_positional_arg(command, options, n_options, args[i], out);
        else if (options[k].flag == NULL)
            rc = store_option_value(command, &options[k], next_option_value(n, args, &i));
        else if (strchr(args[i], '=') != NULL)
            rc = usage_error("%s: %s takes no value", command, options[k].name);
        else
            *options[k].flag = true;
        if (rc != 0) return rc;
    }
    return target == NULL ? 0 : connection_load(&connection, target);
}

static const struct subcommand *subcommand_by_name(const struct subcommand_table *table,
                                                   const char *name)
{
    for (size_t i = 0; i < table->n_subcommands; i++)
        if (strcmp(table->subcommands[i].name, name) == 0) return &table->subcommands[i];
    return NULL;
}

static bool usage_names_option(const char *usage, struct bytes option)
{
    for (const char *at = usage; (at = strstr(at, "--")) != NULL; at += 2)
        if (strcspn(at, " ]|\n") == option.len && memcmp(at, option.at, option.len) == 0)
            return true;
    return false;
}

/* Returns whether `sub` lists the option in its usage. If `sub` is NULL, returns whether no
 * subcommand does, which means that all subcommands share the option. */
static bool owns_option(const struct subcommand_table *table, const struct subcommand *sub,
                        struct bytes option)
{
    if (sub != NULL) return usage_names_option(sub->usage, option);
    for (size_t i = 0; i < table->n_subcommands; i++)
        if (usage_names_option(table->subcommands[i].usage, option)) return false;
    return true;
}

/* Prints a paragraph with the options for which owns_option() is true, if there are any. */
static void print_options(const struct subcommand_table *table, const struct subcommand *sub)
{
    const char *separator = "\n";
    bool is_shown = false;

    for (const char *line = table->options_help; *line != 0; line = strchr(line, '\n') + 1) {
        if (strncmp(line, "  --", 4) == 0)
            is_shown = owns_option(
                table, sub, (struct bytes){(const uint8_t *)line + 2, strcspn(line + 2, " \n")});
        if (!is_shown) continue;
        printf("%s%.*s\n", separator, (int)strcspn(line, "\n"), line);
        separator = "";
    }
}

bool print_subcommand_help_if_requested(const struct subcommand_table *table, int n,
                                        const char *const *args)
{
    const struct subcommand *selected = NULL;

    if (!has_help_flag(n, args)) return false;
    for (int i = 0; i < n && selected == NULL; i++)
        selected = subcommand_by_name(table, args[i]);
    for (size_t i = 0; i < table->n_subcommands; i++) {
        const struct subcommand *sub = &table->subcommands[i];
        if (selected != NULL && sub != selected) continue;
        printf("%s sennit %s %s\n", selected != NULL || i == 0 ? "usage:" : "      ",
               table->command, sub->usage);
    }
    putchar('\n');
    if (selected != NULL) {
        fputs(selected->help, stdout);
        print_options(table, selected);
    } else {
        for (size_t i = 0; i < table->n_subcommands; i++)
            printf("  %-9s %s\n", table->subcommands[i].name, table->subcommands[i].summary);
        printf("\n`sennit %s %s --help` shows a subcommand's options and examples.\n",
               table->command, table->subcommands[0].name);
    }
    print_options(table, NULL);
    if (selected == NULL) printf("\n%s", table->example);
    return true;
}

const struct subcommand *find_subcommand(const struct subcommand_table *table,
                                         const struct arg_list *args)
{
    const char *names[SUBCOMMANDS_MAX];
    char list[128] = "";
    size_t len = 0;

    check(table->n_subcommands <= SUBCOMMANDS_MAX);
    for (size_t i = 0; i < table->n_subcommands; i++) {
        names[i] = table->subcommands[i].name;
        len += (size_t)snprintf(list + len, sizeof list - len, "%s%s", i > 0 ? ", " : "", names[i]);
        check(len < sizeof list);
    }
    if (args->n == 0) {
        usage_error("%s: missing subcommand: one of %s; see `sennit %s --help`", table->command,
                    list, table->command);
        return NULL;
    }
    const struct subcommand *sub = subcommand_by_name(table, args->items[0]);
    if (sub == NULL) {
        report_unknown_flag(table->command, args->items[0], names, table->n_subcommands);
    } else if (args->n - 1 < sub->args_min || args->n - 1 > sub->args_max) {
        usage_error("%s %s: wrong number of arguments; usage: sennit %s %s", table->command,
                    sub->name, table->command, sub->usage);
        sub = NULL;
    }
    return sub;
}

/* ---- connecting, error replies and colour ---- */

bool cli_target_connect(const struct cli_target *t, struct resp_client *c)
{
    struct cli_target chosen = *t;

    if (target_choose_server(&chosen, c) &&
        resp_client_open(c, &chosen.server, CALL_TIMEOUT_MS, t->credentials))
        return true;
    print_problem("%s%s", c->error, c->is_denied ? "" : ADVICE_NO_SERVER);
    resp_client_close(c);
    return false;
}

/* Returns advice for the error code at the start of an error reply, or NULL if there is
 * no advice for that code. */
static const char *advice_for_error(struct bytes text)
{
    static const struct {
        const char *code, *advice;
    } all[] = {
        {"NOAUTH ", "pass the password with --password-file FILE, and any --user NAME"},
        {"NOLEADER ", "`sennit status` shows which servers are unreachable"},
        {"NOQUORUM ", "`sennit status` shows which servers are unreachable"},
        {"UNCERTAIN ", "check `sennit status` to see whether the change was applied"},
        {"NOKEYSPACE ", "`sennit keyspace list` shows the existing keyspaces"},
        {"LOADING ", "the server is starting; try again in a moment"},
    };

    for (size_t i = 0; i < sizeof all / sizeof all[0]; i++)
        if (bytes_start_with(text, all[i].code)) return all[i].advice;
    return NULL;
}

int print_error_reply(const struct resp_value *reply)
{
    const char *advice = advice_for_error(reply->text);

    print_problem("%.*s", BYTES_ARGS(reply->text));
    if (advice == NULL) return 1;
    fprintf(stderr, "        %s\n", advice);
    hints_print(stderr, advice);
    return 1;
}

const struct resp_value *cli_query_array(struct resp_client *c, int n, const char *const *args)
{
    const struct resp_value *reply;

    if (!resp_client_call(c, n, args, &reply))
        print_problem("%s", c->error);
    else if (reply->kind != VALUE_ARRAY)
        print_error_reply(reply);
    else
        return reply;
    return NULL;
}

bool color_is_supported(void)
{
    const char *no_color = getenv("NO_COLOR"), *term = getenv("TERM");

    return isatty(STDOUT_FILENO) != 0 && (no_color == NULL || no_color[0] == 0) && term != NULL &&
           term[0] != 0 && strcmp(term, "dumb") != 0;
}

int parse_color_option(const char *command, const char *when, bool *coloured)
{
    *coloured = color_is_supported();
    if (when == NULL || strcmp(when, "auto") == 0) return 0;
    *coloured = strcmp(when, "always") == 0;
    if (*coloured || strcmp(when, "never") == 0) return 0;
    return usage_error("%s: --color must be auto, always or never", command);
}
