/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit lock list`, which prints the reply to LOCK LIST as a table or as
 * JSON. */
#include <stdio.h>

#include "cli/cli.h"
#include "cli/grid.h"
#include "cli/json.h"
#include "cli/load/load.h"
#include "cli/status/cluster_snapshot.h"
#include "cli/units.h"

static const struct subcommand subcommands[] = {
    {"list", 0, 1, "list [KEYSPACE] [--json]",
     "list each lock with its owner and number of waiters",
     "  A lock expires unless its owner renews it. TTL is the remaining time, measured\n"
     "  by the leader's clock. TOKEN is the fencing token.\n"
     "\n"
     "example: release a lock immediately because its owner is known to be gone\n"
     "  sennit lock list\n"
     "  redis-cli LOCK RELEASE report 1798082034208000\n"},
};

static const struct family family = {
    "lock", subcommands, sizeof subcommands / sizeof *subcommands,
    "  --json                   print JSON\n" HELP_COLOR HELP_SERVER,
    "example: list the locks that have waiters\n"
    "  sennit lock list --json | jq '.[] | select(.waiting > 0)'\n"};

static void print(const struct value *locks, bool coloured)
{
    static const struct grid_column columns[] = {
        {"LOCK", GRID_TEXT},  {"OWNER", GRID_TEXT},     {"TOKEN", GRID_NUMBER},
        {"TTL", GRID_NUMBER}, {"WAITING", GRID_NUMBER},
    };
    struct grid g = grid_new(columns, sizeof columns / sizeof columns[0]);
    const struct value *row = locks + 1;

    for (uint32_t i = 0; i < locks->n; i++, row += row->span) {
        char left[UNIT_TEXT_MAX], name[LOAD_KEY_TEXT], owner[LOAD_KEY_TEXT];
        const bool wanted = row_number(row, "waiting") > 0;
        grid_putf(&g, TONE_PLAIN, "%s", load_key_text(row_text(row, "name"), name));
        grid_putf(&g, TONE_PLAIN, "%s", load_key_text(row_text(row, "owner"), owner));
        grid_put(&g, row_text(row, "token"), TONE_PLAIN);
        grid_putf(&g, TONE_PLAIN, "%s", time_text((uint64_t)row_number(row, "left-ms"), left));
        grid_put(&g, wanted ? row_text(row, "waiting") : BYTES_OF(""), TONE_PLAIN);
    }
    grid_print(&g, stdout, coloured);
    grid_free(&g);
}

static int list(struct client *c, const struct words *words, bool json, bool coloured)
{
    const char *const ask[] = {"LOCK", "LIST", words->all[1]};
    const struct value *reply;

    if (!client_call(c, 1 + words->n, ask, &reply)) return problem("%s", c->error);
    if (reply->kind != VALUE_ARRAY) return print_error_reply(reply);
    if (json) {
        json_rows(stdout, reply);
        putchar('\n');
    } else {
        print(reply, coloured);
    }
    return 0;
}

int command_lock(int n, const char *const *args)
{
    struct target target = target_default();
    struct words words = {.n = 0};
    const char *color = NULL;
    bool json = false, coloured = false;
    const struct option options[] = {
        {"--json", .set = &json}, {"--color", .value = &color, .wants = "auto, always or never"}};
    const struct grammar grammar = {"lock", options, 2, &target};
    struct client client;

    if (family_help(&family, n, args)) return 0;
    int wrong = read_words(&grammar, n, args, &words);
    if (wrong == 0) wrong = color_choose("lock", color, &coloured);
    if (wrong != 0) return wrong;
    if (family_find(&family, &words) == NULL) return 2;

    if (!target_open(&target, &client)) return 1;
    const int code = list(&client, &words, json, coloured);
    client_close(&client);
    return code;
}
