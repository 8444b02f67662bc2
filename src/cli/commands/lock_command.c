/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit lock list`, which prints the reply to LOCK LIST as a table or as
 * JSON. */
#include <stdio.h>

#include "backup/key_loader/load.h"
#include "cli/cli.h"
#include "cli/status/cluster_snapshot.h"
#include "libclient/output/json_print.h"
#include "libclient/output/text_table.h"
#include "libclient/output/units.h"

static const struct subcommand subcommands[] = {
    {"list", 0, 1, "list [KEYSPACE] [--json]",
     "list each lock with its owner and number of waiters",
     "  A lock expires unless its owner renews it. TTL is the remaining time, measured\n"
     "  by the leader's clock. TOKEN is the fencing token. KEYS is the number of keys\n"
     "  that end with the lock (LOCK ATTACH).\n"
     "\n"
     "example: release a lock early, which is safe only if its owner has stopped\n"
     "  sennit lock list\n"
     "  redis-cli LOCK RELEASE report 1798082034208000\n"},
};

static const struct subcommand_table subcommand_table = {
    "lock", subcommands, sizeof subcommands / sizeof *subcommands,
    "  --json                   print JSON\n" HELP_COLOR HELP_SERVER,
    "example: list the locks that have waiters\n"
    "  sennit lock list --json | jq '.[] | select(.waiting > 0)'\n"};

static void print_lock_table(const struct resp_value *locks, bool coloured)
{
    static const struct text_column columns[] = {
        {"LOCK", COLUMN_TEXT},  {"OWNER", COLUMN_TEXT},     {"TOKEN", COLUMN_NUMBER},
        {"TTL", COLUMN_NUMBER}, {"WAITING", COLUMN_NUMBER}, {"KEYS", COLUMN_NUMBER},
    };
    struct text_table table = text_table_new(columns, sizeof columns / sizeof columns[0]);

    FOR_ELEMENTS (row, locks) {
        char ttl[UNIT_TEXT_MAX], name[LOAD_KEY_TEXT_MAX], owner[LOAD_KEY_TEXT_MAX];
        const bool has_waiters = row_get_integer(row, "waiting") > 0;
        text_table_addf(&table, STYLE_PLAIN, "%s",
                        load_format_key(row_get_text(row, "name"), name));
        text_table_addf(&table, STYLE_PLAIN, "%s",
                        load_format_key(row_get_text(row, "owner"), owner));
        text_table_add(&table, row_get_text(row, "token"), STYLE_PLAIN);
        text_table_addf(&table, STYLE_PLAIN, "%s",
                        format_human_duration((uint64_t)row_get_integer(row, "left-ms"), ttl));
        text_table_add(&table, has_waiters ? row_get_text(row, "waiting") : BYTES_OF(""),
                       STYLE_PLAIN);
        text_table_add(&table,
                       row_get_integer(row, "keys") > 0 ? row_get_text(row, "keys") : BYTES_OF(""),
                       STYLE_PLAIN);
    }
    text_table_print(&table, stdout, coloured);
    text_table_free(&table);
}

static int run_lock_list(struct resp_client *c, const struct arg_list *words, bool json,
                         bool coloured)
{
    const char *const list_args[] = {"LOCK", "LIST", words->items[1]};

    const struct resp_value *reply = cli_query_array(c, 1 + words->n, list_args);
    if (reply == NULL) return 1;
    if (json)
        json_print_rows(stdout, reply);
    else
        print_lock_table(reply, coloured);
    return 0;
}

int command_lock(int n, const char *const *args)
{
    struct cli_target target;
    struct arg_list words = {.n = 0};
    const char *color = NULL;
    bool json = false, coloured = false;
    const struct cli_option options[] = {
        {"--json", .flag = &json},
        {"--color", .value = &color, .value_hint = "auto, always or never"},
        {0}};
    struct resp_client client;

    if (print_subcommand_help_if_requested(&subcommand_table, n, args)) return 0;
    if (cli_parse_args("lock", options, &target, n, args, &words) != 0) return 2;
    if (parse_color_option("lock", color, &coloured) != 0) return 2;
    if (find_subcommand(&subcommand_table, &words) == NULL) return 2;

    if (!cli_target_connect(&target, &client)) return 1;
    const int code = run_lock_list(&client, &words, json, coloured);
    resp_client_close(&client);
    return code;
}
