/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit keyspace`, which creates, alters, drops, flushes and inspects
 * keyspaces. The subcommands send KEYSPACE or CONFLICTS to a server and format the reply.
 * The server validates the keyspace options. */
#include <stdio.h>
#include <string.h>

#include "cli/commands/keyspace_command.h"
#include "cli/status/multi_status.h"
#include "cli/status/paxos_status.h"
#include "libclient/cluster_link.h"
#include "libclient/output/json_print.h"
#include "libclient/output/text_table.h"
#include "libclient/output/units.h"
#include "libclient/warnings.h"
#include "meta/option.h"

enum { HEALTH_RETRY_MS = 500 };

static const struct subcommand subcommands[] = {
    {"create", 3, CLI_ARGS_MAX,
     "create NAME MODE raft|paxos|primary|multi [OPTION VALUE]... [--yes]",
     "create a keyspace for the keys that start with NAME:",
     "  MODE raft       a majority syncs each write to disk; reads are linearizable\n"
     "  MODE paxos      the same guarantee with no leader, so a server failure needs\n"
     "                  no election\n"
     "  MODE primary    leader-follower; ACK async, a number of followers, or all\n"
     "  MODE multi      multi-master; every server accepts writes, even when\n"
     "                  partitioned, and concurrent writes are merged\n"
     "  DATABASE N      hold all keys of database N (SELECT N) instead of a prefix\n"
     "  REGIONS LIST    the number of replicas in each region, such as eu:3,us:1\n"
     "  MAXMEMORY SIZE  limit the size of the data, such as 2gb\n"
     "  EVICT POLICY    which keys to evict at the limit, such as lru or lfu\n"
     "  ADOPT           move the existing keys that start with NAME: out of default\n"
     "  other options   REPLICAS SHARDS READ ACK DURABILITY FAILOVER MAXLAG LEARNERS\n"
     "                  CONFLICT SURVIVE; see docs/reference/keyspace-options.md\n"
     "\n"
     "example: accounts, and a faster cache that can lose acknowledged writes\n"
     "  sennit keyspace create bank MODE raft SHARDS 4\n"
     "  sennit keyspace create cache MODE primary ACK async DURABILITY memory\n"
     "  redis-cli SET bank:alice 100\n"},
    {"alter", 3, CLI_ARGS_MAX, "alter NAME OPTION VALUE... [--yes] [--dry-run]",
     "change the options of a keyspace while it is in use",
     "  Returns when all shards use the new options. Until then, the stricter of the\n"
     "  old and the new options applies.\n"
     "\n"
     "  SHARDS N copies the keys into N new shards, and shows the progress on a\n"
     "  terminal. Ctrl-C ends only the wait; `sennit keyspace cancel` stops the "
     "copying.\n"
     "\n"
     "  Prints a warning for each side effect, such as evicted keys or lost locks. On a\n"
     "  terminal, the command then asks for confirmation.\n"
     "\n"
     "  --dry-run changes nothing. It shows the keys that prevent the change, the\n"
     "  commands in use that would fail or could succeed twice, the new guarantees,\n"
     "  and the write latency from each region. Exits with 1 if ALTER would fail.\n"
     "\n"
     "examples: sync each write to two disks before the reply; spread a keyspace\n"
     "  sennit keyspace alter cache ACK 1 DURABILITY fsync\n"
     "  sennit keyspace alter bank SHARDS 8\n"},
    {"cancel", 1, 1, "cancel NAME", "stop a change of SHARDS, or an ADOPT",
     "  The keys stay in their old shards. Cancelling is possible until the cutover.\n"
     "\n"
     "example:\n"
     "  sennit keyspace cancel bank\n"},
    {"drop", 1, 1, "drop NAME [--yes]", "delete a keyspace and all its keys",
     "  This cannot be undone, except from a backup. On a terminal, the command asks\n"
     "  for confirmation.\n"
     "\n"
     "example:\n"
     "  sennit backup --keyspace cache ./cache-backup\n"
     "  sennit keyspace drop cache\n"},
    {"flush", 1, 1, "flush NAME [--yes]", "delete all keys of a keyspace, but keep the keyspace",
     "  On a terminal, the command asks for confirmation.\n"
     "\n"
     "example: clear only the cache\n"
     "  sennit keyspace flush cache\n"},
    {"list", 0, 0, "list [--color WHEN]", "list all keyspaces and their options",
     "  The text before the first ':' of a key names its keyspace. If no keyspace has\n"
     "  that name, the key belongs to `default`. A keyspace with the DATABASE option\n"
     "  holds all keys of that database.\n"
     "\n"
     "example: print only the names\n"
     "  sennit keyspace list --json | jq -r '.[].name'\n"},
    {"info", 1, 1, "info NAME [--color WHEN]", "show the options and state of one keyspace",
     "  `unsettled` is the number of shards that do not use these options yet; `sennit\n"
     "  status` shows their current options. For MODE multi, the output includes each\n"
     "  server's replication backlog and the tombstones that await removal. For MODE\n"
     "  paxos, it includes each server's ballot statistics. With MAXMEMORY or EVICT, it\n"
     "  includes the data size, the limit and the number of evicted keys.\n"
     "\n"
     "example:\n"
     "  sennit keyspace info bank\n"},
    {"check", 1, 1, "check NAME [--color WHEN]", "find and repair corrupt replicas",
     "  Verifies the checksums of all replicas, compares the replicas in MODE raft and\n"
     "  MODE primary, and waits for the repairs. The name (meta) checks the cluster\n"
     "  metadata. Exits with 0 if every replica is healthy or was repaired, else with "
     "1.\n"
     "\n"
     "example:\n"
     "  sennit keyspace check bank\n"},
    {"conflicts", 0, 3, "conflicts [NAME] [COUNT N] [--color WHEN]",
     "list recent conflicts between concurrent writes, newest first",
     "  For each conflict in a MODE multi keyspace, shows the winning value and the\n"
     "  other values. Each shard remembers its last 128 conflicts since its server\n"
     "  started.\n"
     "\n"
     "example: see which writes conflicted during a network partition\n"
     "  sennit keyspace conflicts cart COUNT 50\n"},
};

static const struct subcommand_table subcommand_table = {
    "keyspace", subcommands, sizeof subcommands / sizeof *subcommands,
    "  --json                   print JSON\n" HELP_YES HELP_COLOR HELP_SERVER,
    "example: store the keys that start with \"bank:\" on a majority of replicas\n"
    "  sennit keyspace create bank MODE raft\n"
    "  redis-cli SET bank:alice 100\n"};

/* ---- info, conflicts ---- */

/* Prints the names and values of a RESP map in two columns. */
static void print_map(const struct resp_value *map)
{
    for (uint32_t i = 0; i + 1 < map->n; i += 2) {
        const struct bytes name = value_text(value_array_at(map, i));
        const struct bytes text = value_text(value_array_at(map, i + 1));
        printf("  %-12.*s %.*s\n", BYTES_ARGS(name), BYTES_ARGS(text));
    }
}

static void print_conflicts_and_tombstones(const struct multi_keyspace_totals *totals)
{
    char keys[UNIT_TEXT_MAX], time[UNIT_TEXT_MAX], text[256];

    printf("  %-12s %lld in the last minute, %lld since the servers started\n", "conflicts",
           (long long)totals->conflicts_last_minute, (long long)totals->conflicts);
    if (totals->tombstones > 0) {
        snprintf(text, sizeof text,
                 "  %-12s about %s for deleted or expired keys, the oldest kept for %s%s%.*s",
                 "tombstones", format_human_count((uint64_t)totals->tombstones, keys),
                 format_human_duration((uint64_t)totals->tombstone_age_ms, time),
                 totals->waits_for.len > 0 ? "; removal waits for " : "",
                 BYTES_ARGS(totals->waits_for));
        print_wrapped(stdout, terminal_width(), 15, text);
        putchar('\n');
    }
}

/* These two functions print the details of a mode. With --json, they add the details to `doc`. */
static void report_multi_info(const struct keyspace_options *o, const struct resp_value *shards,
                              struct buf *doc)
{
    const struct multi_keyspace_totals totals = sum_conflicts_and_tombstones(
        shards, bytes_of_str(o->args.items[1]));
    struct site_backlogs sites = {NULL, 0};

    site_backlogs_collect(&sites, shards, BYTES_OF(""));
    if (o->json) {
        json_add_int(doc, "conflicts", totals.conflicts);
        json_add_int(doc, "conflicts_minute", totals.conflicts_last_minute);
        json_add_int(doc, "to_forget", totals.tombstones);
        json_add_int(doc, "to_forget_ms", totals.tombstone_age_ms);
        json_add_text(doc, "waits_for", totals.waits_for);
        site_backlogs_add_json(doc, "sites", &sites);
        json_add_int(doc, "tombstones", totals.tombstones);
        json_add_int(doc, "tombstone_age_ms", totals.tombstone_age_ms);
        site_backlogs_add_json(doc, "replication", &sites);
    } else {
        print_conflicts_and_tombstones(&totals);
        site_backlogs_print(&sites, &(struct screen){stdout, o->coloured, .all = true});
    }
    site_backlogs_free(&sites);
}

static void report_paxos_info(const struct keyspace_options *o, const struct resp_value *shards,
                              struct buf *doc)
{
    if (o->json)
        json_add_rows(doc, "acceptors", shards);
    else
        acceptor_table_print(shards, &(struct screen){stdout, o->coloured, .all = true});
}

static int run_info_subcommand(struct resp_client *c, const struct keyspace_options *o)
{
    const struct resp_value *reply = cli_query_array(
        c, COMMAND_WORDS("KEYSPACE", "INFO", o->args.items[1]));
    if (reply == NULL) return 1;
    const struct bytes mode = value_text(value_map_get(reply, "mode"));
    const bool multi = bytes_equal_str(mode, "multi"), paxos = bytes_equal_str(mode, "paxos");
    struct buf doc = json_begin();
    if (o->json) {
        json_open(&doc, NULL, '{');
        json_add_map_fields(&doc, reply);
    } else {
        print_map(reply);
    }
    const bool ok = (!multi && !paxos) ||
                    resp_client_call(c, COMMAND_WORDS("SHARD", "LIST", o->args.items[1]), &reply);
    if (multi && ok) report_multi_info(o, reply, &doc);
    if (paxos && ok) report_paxos_info(o, reply, &doc);
    if (o->json) {
        json_close(&doc, '}');
        json_print_line(stdout, &doc);
    }
    return ok ? 0 : print_problem("%s", c->error);
}

static int run_conflicts_subcommand(struct resp_client *c, const struct keyspace_options *o)
{
    const char *args[CLI_ARGS_MAX] = {"CONFLICTS"};

    for (int i = 1; i < o->args.n; i++)
        args[i] = o->args.items[i];
    const struct resp_value *reply = cli_query_array(c, o->args.n, args);
    if (reply == NULL) return 1;
    if (o->json)
        conflicts_print_json(reply, stdout);
    else
        conflicts_print_table(reply, stdout, o->coloured);
    return 0;
}

/* ---- list ---- */

/* The fixed columns of `sennit keyspace list`. The keyspace options fill the columns between
 * them. */
enum { NAME_COLUMN = 0, STATE_COLUMN = 2, PENDING_COLUMN = 11 };
struct list_layout {
    uint32_t n_columns;
    struct text_column columns[TEXT_TABLE_COLUMNS_MAX];
    const char *fields[TEXT_TABLE_COLUMNS_MAX];                  /* Of KEYSPACE INFO. */
    const struct policy_option *options[TEXT_TABLE_COLUMNS_MAX]; /* NULL for the others. */
};

static struct list_layout build_list_layout(void)
{
    struct list_layout layout = {.n_columns = 3,
                                 .columns = {[NAME_COLUMN] = {"KEYSPACE", COLUMN_TEXT},
                                             [STATE_COLUMN] = {"STATE", COLUMN_TEXT},
                                             [PENDING_COLUMN] = {"PENDING SHARDS", COLUMN_NUMBER}},
                                 .fields = {[NAME_COLUMN] = "name",
                                            [STATE_COLUMN] = "state",
                                            [PENDING_COLUMN] = "unsettled"}};

    for (const struct policy_option *o = policy_options; o < policy_options + OPTION_END; o++) {
        const uint32_t k = o->list_column;
        const bool is_number = o->kind == OPTION_IS_NUMBER || o->kind == OPTION_IS_MILLISECONDS ||
                               o->kind == OPTION_IS_SIZE;
        if (k == 0) continue;
        check(k < TEXT_TABLE_COLUMNS_MAX && layout.fields[k] == NULL);
        layout.columns[k] = (struct text_column){o->name, is_number ? COLUMN_NUMBER : COLUMN_TEXT};
        layout.fields[k] = o->info_name;
        layout.options[k] = o;
        layout.n_columns++;
    }
    return layout;
}

static void add_keyspace_row(struct text_table *table, const struct list_layout *layout,
                             const struct resp_value *info)
{
    for (uint32_t k = 0; k < layout->n_columns; k++) {
        const struct policy_option *o = layout->options[k];
        const struct resp_value *v = value_map_get(info, layout->fields[k]);
        struct bytes text = value_text(v);
        char formatted[UNIT_TEXT_MAX];
        const bool warns = k == PENDING_COLUMN ||
                           (k == STATE_COLUMN && !bytes_equal_str(text, "active"));
        if (v != NULL && v->kind == VALUE_INTEGER && v->integer == 0 &&
            o != &policy_options[OPTION_DATABASE])
            text.len = 0;
        const bool has_option_value = o != NULL && v != NULL && text.len > 0;
        if (has_option_value && o->kind == OPTION_IS_MILLISECONDS)
            text = bytes_of_str(format_human_duration((uint64_t)v->integer, formatted));
        if (has_option_value && o->kind == OPTION_IS_SIZE)
            text = bytes_of_str(format_human_size((uint64_t)v->integer, formatted));
        text_table_add(table, text, warns ? STYLE_WARNING : STYLE_PLAIN);
    }
}

static int run_list_subcommand(struct resp_client *c, const struct keyspace_options *o)
{
    const struct list_layout layout = build_list_layout();
    struct text_table table = text_table_new(layout.columns, layout.n_columns);
    struct owned_reply names;
    struct buf doc = json_begin();
    int code = 0;

    const struct resp_value *reply = cli_query_array(c, COMMAND_WORDS("KEYSPACE", "LIST"));
    if (reply == NULL) return 1;
    resp_client_take_reply(c, &names);
    if (o->json) json_open(&doc, NULL, '[');
    for (uint32_t i = 0; i < names.reply->n && code == 0; i++) {
        char name[CONFIG_NAME_MAX + 1];
        const struct bytes text = value_text(value_array_at(names.reply, i));
        snprintf(name, sizeof name, "%.*s", BYTES_ARGS(text));
        if (!resp_client_call(c, COMMAND_WORDS("KEYSPACE", "INFO", name), &reply))
            code = print_problem("%s", c->error);
        /* An error reply means that the keyspace was dropped after KEYSPACE LIST. */
        if (code != 0 || reply->kind != VALUE_ARRAY) continue;
        if (o->json) json_add_map(&doc, NULL, reply);
        add_keyspace_row(&table, &layout, reply);
    }
    if (o->json) {
        json_close(&doc, ']');
        json_print_line(stdout, &doc);
    } else if (code == 0) {
        text_table_print(&table, stdout, o->coloured);
    }
    text_table_free(&table);
    owned_reply_free(&names);
    return code;
}

/* ---- drop, flush ---- */

/* Returns the number of keys in keyspace `name`, or -1 if SHARD LIST fails. Each shard
 * contributes its leader's count or, in a leaderless mode, the highest count of any
 * replica. */
static int64_t count_keyspace_keys(struct resp_client *c, const char *name)
{
    const struct resp_value *reply;
    int64_t keys = 0, shard_keys_max = 0, shard = -1;

    if (!resp_client_call(c, COMMAND_WORDS("SHARD", "LIST", name), &reply) ||
        reply->kind != VALUE_ARRAY)
        return -1;
    FOR_ELEMENTS (row, reply) {
        const struct resp_value *row_keys = value_map_get(row, "keys"),
                                *row_shard = value_map_get(row, "shard");
        if (!shard_row_is_authoritative(row) || row_keys == NULL || row_shard == NULL) continue;
        if (row_shard->integer != shard) shard_keys_max = 0;
        shard = row_shard->integer;
        if (row_keys->integer <= shard_keys_max) continue;
        keys += row_keys->integer - shard_keys_max;
        shard_keys_max = row_keys->integer;
    }
    return keys;
}

static bool confirm_deletion(struct resp_client *c, const struct keyspace_options *o, bool is_drop)
{
    const char *name = o->args.items[1];
    const int64_t keys = o->yes ? 0 : count_keyspace_keys(c, name);

    /* If the keys could not be counted, skip the confirmation prompt. The command itself
     * will report the unknown keyspace or the lost connection. */
    if (keys < 0) return true;
    if (is_drop)
        return confirm_action(o->yes, "This permanently deletes keyspace %s and its %lld keys.",
                              name, (long long)keys);
    return confirm_action(o->yes, "This permanently deletes all %lld keys of keyspace %s.",
                          (long long)keys, name);
}

/* ---- the command ---- */

/* Warns if a keyspace that was just created or altered is not writable, for example
 * because its policy needs more servers than exist. Checks up to three times, because a
 * new shard may still be electing its leader. */
static void warn_if_unwritable(struct resp_client *c, const char *name)
{
    const struct resp_value *reply, *health = NULL;

    for (int attempt = 0; attempt < 3; attempt++) {
        if (attempt > 0) sleep_ms(HEALTH_RETRY_MS);
        if (!resp_client_call(c, COMMAND_WORDS("KEYSPACE", "HEALTH", name), &reply) ||
            reply->kind != VALUE_ARRAY || reply->n == 0)
            /* The query failed, for example because an older server does not support
             * KEYSPACE HEALTH. Skip the warning. */
            return;
        health = value_array_at(reply, 0);
        const struct resp_value *writable = value_map_get(health, "writable");
        if (writable != NULL && writable->integer != 0) return;
    }
    const struct bytes summary = value_text(value_map_get(health, "summary")),
                       help = value_text(value_map_get(health, "help"));
    print_problem("%.*s; %.*s", BYTES_ARGS(summary), BYTES_ARGS(help));
}

static int run_subcommand(struct resp_client *c, const struct keyspace_options *o)
{
    const char *verb = o->args.items[0];
    const char *args[CLI_ARGS_MAX + 1] = {"KEYSPACE"};
    const struct resp_value *reply;

    if (strcmp(verb, "list") == 0) return run_list_subcommand(c, o);
    if (strcmp(verb, "info") == 0) return run_info_subcommand(c, o);
    if (strcmp(verb, "conflicts") == 0) return run_conflicts_subcommand(c, o);
    if (strcmp(verb, "check") == 0) return run_keyspace_check(c, o);
    if (o->dry_run) return run_keyspace_preview(c, o);
    const bool is_drop = strcmp(verb, "drop") == 0;
    const bool sets_options = strcmp(verb, "create") == 0 || strcmp(verb, "alter") == 0;
    for (int i = 0; i < o->args.n; i++)
        args[1 + i] = o->args.items[i];
    if (is_reshard_command(&o->args)) return run_reshard_command(c, o, args);
    const bool has_warned = (is_drop || sets_options) &&
                            print_dry_run_warnings(c, o->args.n + 1, args);
    if ((is_drop || strcmp(verb, "flush") == 0) && !confirm_deletion(c, o, is_drop)) return 1;
    if (sets_options && !confirm_if_warned(has_warned, o->yes)) return 1;
    if (!resp_client_call(c, o->args.n + 1, args, &reply)) return print_problem("%s", c->error);
    if (reply->kind == VALUE_ERROR) return print_error_reply(reply);
    print_success_reply(stdout, o->json, reply);
    if (sets_options) warn_if_unwritable(c, o->args.items[1]);
    return 0;
}

int command_keyspace(int n, const char *const *args)
{
    struct keyspace_options o = {.json = false};
    const char *color = NULL;
    const struct cli_option options[] = {
        {"--json", .flag = &o.json},
        {"--yes", .flag = &o.yes},
        {"--dry-run", .flag = &o.dry_run},
        {"--color", .value = &color, .value_hint = "auto, always or never"},
        {0}};
    struct resp_client client;

    if (print_subcommand_help_if_requested(&subcommand_table, n, args)) return 0;
    if (cli_parse_args("keyspace", options, &o.target, n, args, &o.args) != 0) return 2;
    if (parse_color_option("keyspace", color, &o.coloured) != 0) return 2;
    if (find_subcommand(&subcommand_table, &o.args) == NULL) return 2;
    if (o.args.n > 2 && bytes_equal_nocase(bytes_of_str(o.args.items[o.args.n - 1]), "dryrun"))
        return usage_error("keyspace %s: DRYRUN is for other clients; this command shows "
                           "the warnings by itself, and asks on a terminal",
                           o.args.items[0]);

    if (o.dry_run && strcmp(o.args.items[0], "alter") != 0)
        return usage_error("keyspace %s: only alter has --dry-run", o.args.items[0]);
    if (!cli_target_connect(&o.target, &client)) return 1;
    const int code = run_subcommand(&client, &o);
    resp_client_close(&client);
    return code;
}
