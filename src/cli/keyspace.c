/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit keyspace`, which creates, alters, drops, flushes and inspects
 * keyspaces. The subcommands send KEYSPACE or CONFLICTS to a server and format the reply.
 * The server validates the keyspace options. */
#include <stdio.h>
#include <string.h>

#include "cli/cli.h"
#include "cli/grid.h"
#include "cli/json.h"
#include "cli/keyspace_check.h"
#include "cli/keyspace_reshard.h"
#include "cli/link.h"
#include "cli/status/multi_status.h"
#include "cli/status/paxos_status.h"
#include "cli/units.h"
#include "cli/warnings.h"

enum { LOOK_AGAIN_MS = 500 };

static const struct subcommand subcommands[] = {
    {"create", 3, CLI_ARGS_MAX, "create NAME MODE raft|paxos|primary|multi [OPTION VALUE]...",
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
     "example: accounts, and a cache whose writes wait for no follower and no disk\n"
     "  sennit keyspace create bank MODE raft SHARDS 4\n"
     "  sennit keyspace create cache MODE primary ACK async DURABILITY memory\n"
     "  redis-cli SET bank:alice 100\n"},
    {"alter", 3, CLI_ARGS_MAX, "alter NAME OPTION VALUE...",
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
    {"list", 0, 0, "list [--json]", "list all keyspaces and their options",
     "  The text before the first ':' of a key names its keyspace. If no keyspace has\n"
     "  that name, the key belongs to `default`. A keyspace with the DATABASE option\n"
     "  holds all keys of that database.\n"
     "\n"
     "example: print only the names\n"
     "  sennit keyspace list --json | jq -r '.[].name'\n"},
    {"info", 1, 1, "info NAME [--json]", "show the options and state of one keyspace",
     "  `unsettled` is the number of shards that do not use these options yet; `sennit\n"
     "  status` shows their current options. For MODE multi, the output includes each\n"
     "  server's replication backlog and the tombstones that await removal. For MODE\n"
     "  paxos, it includes each server's ballot statistics. With MAXMEMORY or EVICT, it\n"
     "  includes the data size, the limit and the number of evicted keys.\n"
     "\n"
     "example:\n"
     "  sennit keyspace info bank\n"},
    {"check", 1, 1, "check NAME [--json]", "find and repair corrupt replicas",
     "  Verifies the checksums of all replicas, compares the replicas in MODE raft and\n"
     "  MODE primary, and waits for the repairs. The name (meta) checks the cluster\n"
     "  metadata. Exits with 0 if every replica is healthy or was repaired, else with "
     "1.\n"
     "\n"
     "example:\n"
     "  sennit keyspace check bank\n"},
    {"conflicts", 0, 3, "conflicts [NAME] [COUNT N] [--json]",
     "list recent conflicts between concurrent writes, newest first",
     "  For each conflict in a MODE multi keyspace, shows the winning value and the\n"
     "  other values. Each shard remembers its last 128 conflicts since its server\n"
     "  started.\n"
     "\n"
     "example: see which writes conflicted during a network partition\n"
     "  sennit keyspace conflicts cart COUNT 50\n"},
};

static const struct family family = {
    "keyspace", subcommands, sizeof subcommands / sizeof *subcommands,
    "  --json                   print JSON\n" HELP_YES HELP_COLOR HELP_SERVER,
    "example: replicate keys that start with \"bank:\", and read from any replica\n"
    "  sennit keyspace create bank MODE raft READ any\n"
    "  redis-cli SET bank:alice 100\n"};

struct options {
    struct words words; /* The subcommand's name and its arguments. */
    bool json, yes, coloured;
};

/* ---- info, conflicts ---- */

/* Prints the names and values of a RESP map in two columns. */
static void print_map(const struct value *map)
{
    for (uint32_t i = 0; i + 1 < map->n; i += 2) {
        const struct bytes name = value_text(value_at(map, i));
        const struct bytes text = value_text(value_at(map, i + 1));
        printf("  %-12.*s %.*s\n", (int)name.len, (const char *)name.at, (int)text.len,
               (const char *)text.at);
    }
}

static void print_sums(const struct site_sums *sums)
{
    char keys[UNIT_TEXT_MAX], time[UNIT_TEXT_MAX], text[256];

    printf("  %-12s %lld in the last minute, %lld since the servers started\n", "conflicts",
           (long long)sums->conflicts_minute, (long long)sums->conflicts);
    if (sums->tombstones > 0) {
        snprintf(text, sizeof text,
                 "  %-12s about %s for deleted or expired keys, the oldest kept for %s%s%.*s",
                 "tombstones", count_text((uint64_t)sums->tombstones, keys),
                 time_text((uint64_t)sums->tombstone_age_ms, time),
                 sums->waits_for.len > 0 ? "; removal waits for " : "", (int)sums->waits_for.len,
                 (const char *)sums->waits_for.at);
        print_wrapped(stdout, screen_width(), 15, text);
        putchar('\n');
    }
    putchar('\n');
}

static void print_sites(const struct options *o, const struct value *shards)
{
    const struct site_sums sums = sites_sum(shards, bytes_of_str(o->words.all[1]));
    struct sites sites = {NULL, 0};

    sites_take(&sites, shards, BYTES_OF(""));
    if (o->json) {
        printf(",\"conflicts\":%lld,\"conflicts_minute\":%lld,\"to_forget\":%lld,"
               "\"to_forget_ms\":%lld,",
               (long long)sums.conflicts, (long long)sums.conflicts_minute,
               (long long)sums.tombstones, (long long)sums.tombstone_age_ms);
        json_field(stdout, "waits_for", sums.waits_for);
        fputs("\"sites\":", stdout);
        sites_json(&sites, stdout);
        printf(",\"tombstones\":%lld,\"tombstone_age_ms\":%lld,\"replication\":",
               (long long)sums.tombstones, (long long)sums.tombstone_age_ms);
        sites_json(&sites, stdout);
    } else {
        print_sums(&sums);
        sites_print(&sites, stdout, true, o->coloured);
    }
    sites_free(&sites);
}

static void print_acceptors(const struct options *o, const struct value *shards)
{
    struct acceptors acceptors = acceptors_of(shards);

    if (o->json) {
        fputs(",\"acceptors\":", stdout);
        json_rows(stdout, shards);
    } else {
        putchar('\n');
        acceptors_print(&acceptors, stdout, true, o->coloured);
    }
    acceptors_free(&acceptors);
}

static int info(struct client *c, const struct options *o)
{
    const char *const ask[] = {"KEYSPACE", "INFO", o->words.all[1]};
    const char *const list[] = {"SHARD", "LIST", o->words.all[1]};
    const struct value *reply;

    if (!client_call(c, 3, ask, &reply)) return problem("%s", c->error);
    if (reply->kind != VALUE_ARRAY) return print_error_reply(reply);
    const struct bytes mode = value_text(value_of(reply, "mode"));
    const bool multi = bytes_equal(mode, BYTES_OF("multi")),
               paxos = bytes_equal(mode, BYTES_OF("paxos"));
    if (o->json) {
        putchar('{');
        json_pairs(stdout, reply);
    } else {
        print_map(reply);
    }
    const bool told = (!multi && !paxos) || client_call(c, 3, list, &reply);
    if (multi && told) print_sites(o, reply);
    if (paxos && told) print_acceptors(o, reply);
    if (o->json) puts("}");
    return told ? 0 : problem("%s", c->error);
}

static int conflicts(struct client *c, const struct options *o)
{
    const char *args[CLI_ARGS_MAX] = {"CONFLICTS"};
    const struct value *reply;

    for (int i = 1; i < o->words.n; i++)
        args[i] = o->words.all[i];
    if (!client_call(c, o->words.n, args, &reply)) return problem("%s", c->error);
    if (reply->kind != VALUE_ARRAY) return print_error_reply(reply);
    if (o->json)
        conflicts_json(reply, stdout);
    else
        conflicts_print(reply, stdout, o->coloured);
    return 0;
}

/* ---- list ---- */

enum { LIST_COLUMNS = 17 };
static const struct grid_column list_columns[LIST_COLUMNS] = {
    {"KEYSPACE", GRID_TEXT},    {"MODE", GRID_TEXT},       {"STATE", GRID_TEXT},
    {"SHARDS", GRID_NUMBER},    {"REPLICAS", GRID_NUMBER}, {"LEARNERS", GRID_NUMBER},
    {"ACK", GRID_TEXT},         {"DURABILITY", GRID_TEXT}, {"FAILOVER", GRID_TEXT},
    {"READ", GRID_TEXT},        {"MAXLAG", GRID_NUMBER},   {"PENDING SHARDS", GRID_NUMBER},
    {"DATABASE", GRID_NUMBER},  {"REGIONS", GRID_TEXT},    {"SURVIVE", GRID_TEXT},
    {"MAXMEMORY", GRID_NUMBER}, {"EVICT", GRID_TEXT}};
static const char *const list_keys[LIST_COLUMNS] = {
    "name",     "mode",       "state",    "shards",    "replicas", "learners",
    "ack",      "durability", "failover", "read",      "maxlag",   "unsettled",
    "database", "regions",    "survive",  "maxmemory", "evict"};

static void put_row(struct grid *g, const struct value *info)
{
    for (size_t k = 0; k < LIST_COLUMNS; k++) {
        const struct value *v = value_of(info, list_keys[k]);
        struct bytes text = value_text(v);
        enum grid_tone tone = TONE_PLAIN;
        char formatted[UNIT_TEXT_MAX];
        if (strcmp(list_keys[k], "state") == 0 && !bytes_equal(text, BYTES_OF("active")))
            tone = TONE_WARN;
        if (strcmp(list_keys[k], "unsettled") == 0) tone = TONE_WARN;
        if (v != NULL && v->kind == VALUE_INTEGER && v->integer == 0 &&
            strcmp(list_keys[k], "database") != 0)
            text.len = 0;
        if (strcmp(list_keys[k], "maxlag") == 0 && text.len > 0)
            text = bytes_of_str(time_text((uint64_t)v->integer, formatted));
        if (strcmp(list_keys[k], "maxmemory") == 0 && text.len > 0)
            text = bytes_of_str(size_text((uint64_t)v->integer, formatted));
        grid_put(g, text, tone);
    }
}

static int list(struct client *c, const struct options *o)
{
    static const char *const ask[] = {"KEYSPACE", "LIST"};
    struct grid g = grid_new(list_columns, LIST_COLUMNS);
    const struct value *reply;
    struct owned_reply names;
    uint32_t shown = 0;
    int code = 0;

    if (!client_call(c, 2, ask, &reply)) return problem("%s", c->error);
    if (reply->kind != VALUE_ARRAY) return print_error_reply(reply);
    client_take(c, &names);
    if (o->json) putchar('[');
    for (uint32_t i = 0; i < names.reply->n && code == 0; i++) {
        char name[CONFIG_NAME_MAX + 1];
        const struct bytes text = value_text(value_at(names.reply, i));
        snprintf(name, sizeof name, "%.*s", (int)text.len, (const char *)text.at);
        const char *const args[] = {"KEYSPACE", "INFO", name};
        if (!client_call(c, 3, args, &reply)) code = problem("%s", c->error);
        /* An error reply means that the keyspace was dropped after KEYSPACE LIST. */
        if (code != 0 || reply->kind != VALUE_ARRAY) continue;
        if (o->json && shown++ > 0) putchar(',');
        if (o->json) json_map(stdout, reply);
        put_row(&g, reply);
    }
    if (o->json)
        puts("]");
    else if (code == 0)
        grid_print(&g, stdout, o->coloured);
    grid_free(&g);
    owned_reply_free(&names);
    return code;
}

/* ---- drop, flush ---- */

/* Returns the number of keys in keyspace `name`, or -1 if SHARD LIST fails. Each shard
 * contributes its leader's count or, in a leaderless mode, the highest count of any
 * replica. */
static int64_t keys_of(struct client *c, const char *name)
{
    const char *const args[] = {"SHARD", "LIST", name};
    const struct value *reply;
    int64_t keys = 0, most = 0, shard = -1;

    if (!client_call(c, 3, args, &reply) || reply->kind != VALUE_ARRAY) return -1;
    const struct value *row = reply + 1;
    for (uint32_t i = 0; i < reply->n; i++, row += row->span) {
        const struct value *held = value_of(row, "keys"), *of = value_of(row, "shard");
        if (!row_is_authoritative(row) || held == NULL || of == NULL) continue;
        if (of->integer != shard) most = 0;
        shard = of->integer;
        if (held->integer <= most) continue;
        keys += held->integer - most;
        most = held->integer;
    }
    return keys;
}

static bool may_delete(struct client *c, const struct options *o, bool keyspace_too)
{
    const char *name = o->words.all[1];
    const int64_t keys = o->yes ? 0 : keys_of(c, name);

    /* If the keys could not be counted, skip the confirmation prompt. The command itself
     * will report the unknown keyspace or the lost connection. */
    if (keys < 0) return true;
    if (keyspace_too)
        return confirm(o->yes, "This permanently deletes keyspace %s and its %lld keys.", name,
                       (long long)keys);
    return confirm(o->yes, "This permanently deletes all %lld keys of keyspace %s.",
                   (long long)keys, name);
}

/* ---- the command ---- */

/* Warns if a keyspace that was just created or altered is not writable, for example
 * because its policy needs more servers than exist. Checks up to three times, because a
 * new shard may still be electing its leader. */
static void warn_if_unwritable(struct client *c, const char *name)
{
    const char *const args[] = {"KEYSPACE", "HEALTH", name};
    const struct value *reply, *health = NULL;

    for (int looks = 0; looks < 3; looks++) {
        if (looks > 0) sleep_ms(LOOK_AGAIN_MS);
        if (!client_call(c, 3, args, &reply) || reply->kind != VALUE_ARRAY || reply->n == 0)
            /* The query failed, for example because an older server does not support
             * KEYSPACE HEALTH. Skip the warning. */
            return;
        health = value_at(reply, 0);
        const struct value *writable = value_of(health, "writable");
        if (writable != NULL && writable->integer != 0) return;
    }
    const struct bytes summary = value_text(value_of(health, "summary")),
                       help = value_text(value_of(health, "help"));
    problem("%.*s; %.*s", (int)summary.len, (const char *)summary.at, (int)help.len,
            (const char *)help.at);
}

static int execute(struct client *c, const struct options *o)
{
    const char *verb = o->words.all[0];
    const char *args[CLI_ARGS_MAX + 1] = {"KEYSPACE"};
    const struct value *reply;

    if (strcmp(verb, "list") == 0) return list(c, o);
    if (strcmp(verb, "info") == 0) return info(c, o);
    if (strcmp(verb, "conflicts") == 0) return conflicts(c, o);
    if (strcmp(verb, "check") == 0) return keyspace_check(c, o->words.all[1], o->json, o->coloured);
    const bool drops = strcmp(verb, "drop") == 0;
    const bool sets_options = strcmp(verb, "create") == 0 || strcmp(verb, "alter") == 0;
    for (int i = 0; i < o->words.n; i++)
        args[1 + i] = o->words.all[i];
    const bool has_warned = (drops || sets_options) && warnings_print(c, o->words.n + 1, args);
    if ((drops || strcmp(verb, "flush") == 0) && !may_delete(c, o, drops)) return 1;
    if (sets_options && !warnings_confirm(has_warned, o->yes)) return 1;
    if (!client_call(c, o->words.n + 1, args, &reply)) return problem("%s", c->error);
    if (reply->kind == VALUE_ERROR) return print_error_reply(reply);
    json_or_text(stdout, o->json, reply);
    if (sets_options) warn_if_unwritable(c, o->words.all[1]);
    return 0;
}

int command_keyspace(int n, const char *const *args)
{
    struct target target = target_default();
    struct options o = {.json = false};
    const char *color = NULL;
    const struct option options[] = {
        {"--json", .set = &o.json},
        {"--yes", .set = &o.yes},
        {"--color", .value = &color, .wants = "auto, always or never"}};
    const struct grammar grammar = {"keyspace", options, 3, &target};
    struct client client;

    if (family_help(&family, n, args)) return 0;
    int wrong = read_words(&grammar, n, args, &o.words);
    if (wrong == 0) wrong = color_choose("keyspace", color, &o.coloured);
    if (wrong != 0) return wrong;
    if (family_find(&family, &o.words) == NULL) return 2;
    if (o.words.n > 2 && bytes_equal_nocase(bytes_of_str(o.words.all[o.words.n - 1]), "dryrun"))
        return usage_error("keyspace %s: DRYRUN is for other clients; this command shows "
                           "the warnings by itself, and asks on a terminal",
                           o.words.all[0]);

    if (keyspace_reshards(&o.words)) return keyspace_reshard(&target, &o.words, o.yes, o.json);
    if (!target_open(&target, &client)) return 1;
    const int code = execute(&client, &o);
    client_close(&client);
    return code;
}
