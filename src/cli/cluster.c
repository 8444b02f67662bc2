/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit cluster`, which lists the servers, changes membership and transfers
 * leadership.
 *
 * Most subcommands send one SERVER or FAILOVER command. After drain, remove and replace,
 * the CLI polls SERVER LIST until the replicas have moved. To "renew" a server means
 * `replace NAME` without a second name: the server has lost its disk, and rejoins under
 * the same name with a new id. */
#include <stdio.h>
#include <string.h>

#include "base/check.h"
#include "cli/cli.h"
#include "cli/cluster_init.h"
#include "cli/cluster_wait.h"
#include "cli/grid.h"
#include "cli/json.h"
#include "cli/link.h"
#include "cli/warnings.h"

enum { POLL_MS = 300, STUCK_MS = 5000 };

static const struct subcommand subcommands[] = {
    {"init", 0, 0, "init [--wait] [--timeout TIME] [--json]",
     "create the cluster of the servers in a --join list", CLUSTER_INIT_HELP},
    {"list", 0, 0, "list [--json]", "list the servers and their replica counts",
     "  Prints one line per server: its state, region, zone and addresses, the number\n"
     "  of shards that it stores and leads, and the number of shards that must still\n"
     "  move before a drain or removal is complete.\n"
     "\n"
     "example: list the servers that still have shards to move\n"
     "  sennit cluster list --json | jq '.[] | select(.\"shards-remaining\" > 0) | "
     ".name'\n"},
    {"drain", 1, 1, "drain NAME [--shrink] [--no-wait] [--yes]",
     "move all replicas off a server, which remains a member",
     "  Transfers leadership first, then moves the replicas to other servers. A drained\n"
     "  server may be switched off. `activate` lets it receive replicas again.\n"
     "\n"
     "example: take a machine out of service for a few days\n"
     "  sennit cluster drain s3\n"
     "  sennit cluster activate s3\n"},
    {"activate", 1, 1, "activate NAME", "undo a drain, or cancel an unfinished removal",
     "  The server receives replicas again, a few at a time.\n"
     "\n"
     "example:\n"
     "  sennit cluster activate s3\n"},
    {"remove", 1, 1, "remove NAME [--shrink] [--no-wait] [--yes]",
     "drain a server and remove it from the cluster, even if it is down",
     "  A removed server exits, and its data directory can no longer be used. To "
     "rejoin,\n"
     "  the server needs an empty directory. If the server is unreachable, the MODE\n"
     "  multi writes that it has not replicated are lost; the command warns about that.\n"
     "\n"
     "example: retire a machine permanently\n"
     "  sennit cluster remove s3\n"},
    {"replace", 1, 2, "replace OLD [NEW] [--no-wait] [--yes]",
     "move the replicas of OLD to NEW, or to OLD with an empty disk",
     "  Omit NEW if a server has lost its disk. Start that server with the same name,\n"
     "  --join and an empty data directory, before or after this command. The server\n"
     "  then rejoins automatically. Data that was only on the lost disk is gone.\n"
     "\n"
     "  With NEW, OLD is removed and may be down. NEW must already be a member: start\n"
     "  it with --join first.\n"
     "\n"
     "example: s3 has lost its disk\n"
     "  sennit server --name s3 --data DIR --client HOST:PORT --join MEMBER:PEER-PORT\n"
     "  sennit cluster replace s3\n"
     "\n"
     "example: replace an old machine with a new one\n"
     "  sennit server --name s4 --data DIR --client HOST:PORT --join MEMBER:PEER-PORT\n"
     "  sennit cluster replace s3 s4\n"},
    {"failover", 1, 2, "failover KEYSPACE [SERVER | --region NAME] [--force [--yes]]",
     "transfer leadership of a keyspace's shards to another server or region",
     "  A normal failover loses no acknowledged write. --force proceeds without the\n"
     "  current leaders; use it with FAILOVER manual when the primary is permanently\n"
     "  lost. The reply says whether acknowledged writes may be lost. Read\n"
     "  docs/modes/primary.md first.\n"
     "\n"
     "  --region makes NAME the home region of a keyspace with REGIONS. Add --force if\n"
     "  the present home region is lost.\n"
     "\n"
     "example: move leadership away from a machine before restarting it\n"
     "  sennit cluster failover orders s2\n"},
    {"wait", 0, 0, "wait [--timeout TIME] [--max-lag TIME] [--json]",
     "wait until it is safe to stop one server", CLUSTER_WAIT_HELP},
    {"join", 0, 1, "join [MEMBER-HOST:PEER-PORT]", "explain how to add a server to a cluster",
     "  A server can join a cluster only at its first start.\n"
     "\n"
     "example:\n"
     "  sennit cluster join 10.0.0.1:16379\n"},
};

static const struct family family = {
    "cluster", subcommands, sizeof subcommands / sizeof *subcommands,
    "  --shrink                 drain, remove: continue with fewer voters if no other\n"
    "                           server can take the replicas\n"
    "  --no-wait                return without waiting for completion (Ctrl-C also\n"
    "                           stops only the waiting)\n"
    "  --wait                   init: wait for servers that are still starting\n"
    "  --timeout TIME           init, wait: how long to wait (default 5m); 0 checks "
    "once\n"
    "  --max-lag TIME           wait: how far a replica may lag (default 1s)\n"
    "  --json                   print JSON\n" HELP_YES HELP_COLOR HELP_SERVER,
    "example: list the servers, then move all replicas off s3\n"
    "  sennit cluster list\n"
    "  sennit cluster drain s3\n"};

struct options {
    const struct subcommand *sub;
    struct words words; /* The subcommand's name and its arguments. */
    bool shrink, no_wait, awaits_servers, force, yes, json, coloured;
    const char *region;
    struct wait_options wait;
};

static bool is_sub(const struct options *o, const char *name)
{
    return strcmp(o->sub->name, name) == 0;
}

/* Returns whether the command is `replace NAME` without a new name, which lets a server
 * rejoin with an empty disk. */
static bool renews(const struct options *o)
{
    return is_sub(o, "replace") && o->words.n == 2;
}

static int join(const char *member)
{
    return usage_error("cluster join: a running server cannot join another cluster. "
                       "Start the new server\nwith an empty data directory:\n  sennit "
                       "server --data DIR --client HOST:PORT --join %s\n--join takes the "
                       "peer address of any member (by default its client port + 10000).",
                       member != NULL ? member : "MEMBER-HOST:PEER-PORT");
}

/* ---- SERVER LIST ---- */

static bool ask_list(struct client *c, const struct value **reply)
{
    static const char *const args[] = {"SERVER", "LIST"};

    if (!client_call(c, 2, args, reply)) return false;
    return (*reply)->kind == VALUE_ARRAY;
}

/* Returns how many data shards server `name` currently leads, according to SHARD LIST.
 * The `leads` field of SERVER LIST is different: that field counts the shards for which
 * the server is the preferred leader. */
static int64_t leads_of(const struct value *shards, struct bytes name)
{
    const struct value *row = shards + 1;
    int64_t n = 0;

    for (uint32_t i = 0; i < shards->n; i++, row += row->span)
        n += bytes_equal(value_text(value_of(row, "role")), BYTES_OF("leader")) &&
             bytes_equal(value_text(value_of(row, "name")), name) &&
             !bytes_equal(value_text(value_of(row, "keyspace")), BYTES_OF("(meta)"));
    return n;
}

static void print_list(const struct value *servers, const struct value *shards, bool coloured)
{
    static const struct grid_column columns[] = {
        {"SERVER", GRID_TEXT},       {"STATE", GRID_TEXT},      {"REACHABLE", GRID_TEXT},
        {"REGION", GRID_TEXT},       {"ZONE", GRID_TEXT},       {"ADDRESS", GRID_TEXT},
        {"PEER ADDRESS", GRID_TEXT}, {"REPLICAS", GRID_NUMBER}, {"LEADS", GRID_NUMBER},
        {"TO MOVE", GRID_NUMBER},    {"LEVEL", GRID_NUMBER}};
    static const char *const keys[] = {"name", "state",    "reachable", "region", "zone", "client",
                                       "peer", "replicas", "leads",     "to-go",  "level"};
    enum { KEYS = sizeof keys / sizeof *keys };
    struct grid g = grid_new(columns, KEYS);

    for (uint32_t i = 0; i < servers->n; i++) {
        const struct value *row = value_at(servers, i);
        const bool stays = bytes_equal(value_text(value_of(row, "state")), BYTES_OF("active"));
        for (size_t k = 0; k < KEYS; k++) {
            struct bytes text = value_text(value_of(row, keys[k]));
            enum grid_tone tone = TONE_PLAIN;
            if (strcmp(keys[k], "reachable") == 0) {
                const bool up = bytes_equal(text, BYTES_OF("1"));
                text = up ? BYTES_OF("yes") : BYTES_OF("no");
                tone = up ? TONE_PLAIN : TONE_BAD;
            }
            if (strcmp(keys[k], "state") == 0 && !stays) tone = TONE_WARN;
            if (strcmp(keys[k], "to-go") == 0 && stays) text.len = 0;
            if (strcmp(keys[k], "leads") == 0)
                grid_putf(&g, tone, "%lld",
                          (long long)leads_of(shards, value_text(value_of(row, "name"))));
            else
                grid_put(&g, text, tone);
        }
    }
    grid_print(&g, stdout, coloured);
    grid_free(&g);
}

/* Prints the rows of SERVER LIST as JSON, with `leads` replaced by the number of shards
 * that each server currently leads. */
static void print_list_json(const struct value *servers, const struct value *shards)
{
    const struct value *row = servers + 1;

    putchar('[');
    for (uint32_t i = 0; i < servers->n; i++, row += row->span) {
        fputs(i > 0 ? ",{" : "{", stdout);
        for (uint32_t k = 0; k + 1 < row->n; k += 2) {
            const struct bytes name = value_text(value_at(row, k));
            if (k > 0) putchar(',');
            json_text(stdout, name);
            putchar(':');
            if (bytes_equal(name, BYTES_OF("leads")))
                printf("%lld", (long long)leads_of(shards, value_text(value_of(row, "name"))));
            else
                json_value(stdout, value_at(row, k + 1));
        }
        json_aliases(stdout, row);
        putchar('}');
    }
    puts("]");
}

static int no_list(const struct client *c, const struct value *reply)
{
    if (c->error[0] != 0) return problem("SERVER LIST: %s", c->error);
    return print_error_reply(reply);
}

static int list(struct client *c, const struct options *o)
{
    static const char *const ask_shards[] = {"SHARD", "LIST"};
    const struct value *reply;
    struct owned_reply servers;

    if (!ask_list(c, &reply)) return no_list(c, reply);
    client_take(c, &servers);
    int code = 0;
    if (!client_call(c, 2, ask_shards, &reply))
        code = problem("SHARD LIST: %s", c->error);
    else if (reply->kind != VALUE_ARRAY)
        code = print_error_reply(reply);
    else if (o->json)
        print_list_json(servers.reply, reply);
    else
        print_list(servers.reply, reply, o->coloured);
    owned_reply_free(&servers);
    return code;
}

/* Returns the SERVER LIST row of server `name`, or NULL if that server is not a
 * member. */
static const struct value *row_of(const struct value *servers, const char *name)
{
    for (uint32_t i = 0; i < servers->n; i++) {
        const struct value *row = value_at(servers, i);
        if (bytes_equal(value_text(value_of(row, "name")), bytes_of_str(name))) return row;
    }
    return NULL;
}

/* ---- waiting ---- */

static int ended(const struct options *o, const char *how)
{
    if (o->json)
        puts("{\"ok\":true}");
    else
        printf("%s %s\n", o->words.all[1], how);
    return 0;
}

/* Sends SERVER LIST to the connected server, or to each other known server until one
 * replies. The fallback is needed because the connected server may be the server being
 * removed. */
static bool ask_any(struct link *link, const struct value **reply)
{
    for (uint32_t i = 0; i < link->n_servers; i++) {
        if ((link->open || link_reconnect(link)) && ask_list(&link->client, reply)) return true;
        link_close(link);
        link->at = (link->at + 1) % link->n_servers;
    }
    return false;
}

static bool has_leader(const struct value *rows, struct bytes shard)
{
    for (uint32_t i = 0; i < rows->n; i++) {
        const struct value *row = value_at(rows, i);
        if (bytes_equal(value_text(value_of(row, "shard")), shard) && row_is_authoritative(row))
            return true;
    }
    return false;
}

/* Warns about each keyspace that has a shard without a leader. Called when a drain or
 * removal of an unreachable server makes no progress. Such a shard cannot move until the
 * server returns or the operator forces a failover. */
static void warn_if_stuck(struct link *link, const struct options *o)
{
    const char *name = o->words.all[1];
    static const char *const list[] = {"SHARD", "LIST"};
    const struct value *rows = link_ask(link, 2, list);
    struct bytes told = {0};

    if (rows == NULL || rows->kind != VALUE_ARRAY) return;
    for (uint32_t i = 0; i < rows->n; i++) {
        const struct value *row = value_at(rows, i);
        const struct bytes keyspace = value_text(value_of(row, "keyspace"));
        if (bytes_equal(keyspace, told) || has_leader(rows, value_text(value_of(row, "shard"))))
            continue;
        told = keyspace;
        if (renews(o)) {
            problem("keyspace %.*s has a shard that is unavailable without the lost data "
                    "of %s; `sennit cluster failover %.*s --force` continues with the "
                    "other replicas, and loses acknowledged writes that only %s had",
                    (int)keyspace.len, (const char *)keyspace.at, name, (int)keyspace.len,
                    (const char *)keyspace.at, name);
            continue;
        }
        problem("%s is unreachable, and keyspace %.*s has a shard that is unavailable "
                "without that server; start the server, or, if its data is permanently "
                "lost, run `sennit cluster failover %.*s --force` to continue with the "
                "other replicas",
                name, (int)keyspace.len, (const char *)keyspace.at, (int)keyspace.len,
                (const char *)keyspace.at);
    }
}

/* ---- following the departing server ---- */

static int64_t number_of(const struct value *row, const char *name)
{
    const struct value *v = row == NULL ? NULL : value_of(row, name);

    return v == NULL ? 0 : v->integer;
}

static const struct value *row_of_id(const struct value *servers, int64_t id)
{
    for (uint32_t i = 0; i < servers->n; i++)
        if (number_of(value_at(servers, i), "id") == id) return value_at(servers, i);
    return NULL;
}

/* Returns the id of the server that must lose its replicas before the drain, remove or
 * replace command is complete, or 0 if the name is unknown. After `replace NAME`, the
 * server rejoins under the same name with a new id. If the server has already rejoined,
 * the result is its old id. */
static int64_t id_to_watch(const struct value *servers, const struct options *o)
{
    const int64_t id = number_of(row_of(servers, o->words.all[1]), "id");

    for (uint32_t i = 0; i < servers->n && renews(o) && id != 0; i++) {
        const struct value *row = value_at(servers, i);
        if (number_of(row, "successor") == id && number_of(row, "id") != id)
            return number_of(row, "id");
    }
    return id;
}

/* After `replace NAME`, returns whether the cluster still waits for that server to rejoin
 * with an empty disk. During the wait, the server's SERVER LIST row names the server as
 * its own successor. Returns false if the server came back with its old data, which
 * cancels the replacement. The first call prints instructions and sets *told. */
static bool still_awaits(const struct options *o, const struct value *row, bool *told)
{
    const char *name = o->words.all[1];

    if (number_of(row, "successor") != number_of(row, "id") && *told) return false;
    if (!*told && !o->json) {
        printf("%s can now rejoin; if it is not running, start it with an empty data "
               "directory and --join\n",
               name);
        fflush(stdout);
    }
    *told = true;
    return true;
}

/* Polls until server `id` is drained or removed, and returns the exit code. Prints the
 * number of remaining shards whenever that number changes. */
static int wait_for(struct link *link, const struct options *o, int64_t id)
{
    const char *name = o->words.all[1];
    int64_t told = -1;
    bool told_to_start = false;
    uint64_t stuck_at = clock_ms() + STUCK_MS;

    for (;; sleep_ms(POLL_MS)) {
        const struct value *reply;
        if (!ask_any(link, &reply))
            return problem("cannot follow the operation because no server replies (%s); "
                           "the operation continues; check later with `sennit cluster "
                           "list --server HOST:PORT`",
                           link->error);
        const struct value *row = row_of_id(reply, id);
        if (row == NULL)
            return ended(o,
                         renews(o) ? "has rejoined the cluster" : "was removed from the cluster");
        const struct bytes state = value_text(value_of(row, "state"));
        const bool stays = bytes_equal(state, BYTES_OF("active"));
        if (bytes_equal(state, BYTES_OF("drained"))) return ended(o, "is drained");
        if (stays && !renews(o))
            return problem("%s was activated again, which cancelled the operation", name);
        if (stays && !still_awaits(o, row, &told_to_start))
            return problem("%s is back with its data and was not replaced", name);
        const int64_t left = stays ? -1 : number_of(row, "to-go");
        const bool gone = number_of(row, "reachable") == 0;
        if (left != told) {
            told = left;
            stuck_at = clock_ms() + STUCK_MS;
            if (o->json) continue;
            printf("%s: %lld shard%s left to move\n", name, (long long)told, told == 1 ? "" : "s");
            fflush(stdout);
        } else if (gone && clock_ms() >= stuck_at) {
            warn_if_stuck(link, o);
            stuck_at = UINT64_MAX;
        }
    }
}

/* ---- the command ---- */

static int build_command(const struct options *o, const char *args[8])
{
    int n = 0;

    if (is_sub(o, "failover")) {
        args[n++] = "FAILOVER";
        args[n++] = o->words.all[1];
        if (o->words.n == 3 || o->region != NULL) args[n++] = "TO";
        if (o->region != NULL) args[n++] = "REGION";
        if (o->region != NULL) args[n++] = o->region;
        if (o->words.n == 3) args[n++] = o->words.all[2];
        if (o->force) args[n++] = "FORCE";
        return n;
    }
    args[n++] = "SERVER";
    for (int i = 0; i < o->words.n; i++)
        args[n++] = o->words.all[i];
    if (o->shrink) args[n++] = "SHRINK";
    return n;
}

/* Warns about each MODE multi keyspace that has a replica on server `name`, if that
 * server does not reply. Once the server is removed, the other replicas stop waiting for
 * the writes that only that server has. */
static void warn_of_unreplicated_writes(struct link *link, const char *name)
{
    static const char *const list[] = {"SHARD", "LIST"};
    const struct value *rows = link_ask(link, 2, list);
    struct bytes warned = {0};

    if (rows == NULL || rows->kind != VALUE_ARRAY) return;
    const struct value *row = rows + 1;
    for (uint32_t i = 0; i < rows->n; i++, row += row->span) {
        const struct bytes keyspace = value_text(value_of(row, "keyspace"));
        if (!bytes_equal(value_text(value_of(row, "role")), BYTES_OF("site")) ||
            !bytes_equal(value_text(value_of(row, "name")), bytes_of_str(name)) ||
            number_of(row, "applied") >= 0 || bytes_equal(keyspace, warned))
            continue;
        warned = keyspace;
        problem("warning: %s is unreachable, and keyspace %.*s is MODE multi: writes that %s "
                "has acknowledged but not replicated will be lost; to keep them, reconnect "
                "%s first",
                name, (int)keyspace.len, (const char *)keyspace.at, name, name);
    }
}

/* Asks for confirmation of a removal, a replacement or a forced failover, and returns
 * whether to proceed. A removed server cannot return with its data, and a forced failover
 * may lose writes. */
static bool confirm_request(const struct options *o)
{
    const char *name = o->words.all[1];

    if (is_sub(o, "remove") || is_sub(o, "replace"))
        return confirm(o->yes,
                       "This permanently removes %s. After its replicas have moved, its "
                       "data directory can no longer be used.",
                       name);
    return !o->force || confirm(o->yes,
                                "This may lose acknowledged writes of keyspace %s that "
                                "only the current leaders have.",
                                name);
}

/* Returns whether the error comes from version 0.1.0, whose SERVER REPLACE requires two
 * names. That version has no specific error code for this case. */
static bool is_unknown_there(const struct value *reply)
{
    static const char words[] = "ERR wrong number of arguments";

    return reply->text.len >= sizeof words - 1 &&
           memcmp(reply->text.at, words, sizeof words - 1) == 0;
}

static int execute(struct link *link, const struct options *o)
{
    struct client *c = &link->client;
    const bool waits = is_sub(o, "drain") || is_sub(o, "remove") || is_sub(o, "replace");
    const struct value *reply;
    const char *args[8];
    int64_t id = 0;

    if (is_sub(o, "list")) return list(c, o);
    if (is_sub(o, "remove") || (is_sub(o, "replace") && !renews(o)))
        warn_of_unreplicated_writes(link, o->words.all[1]);
    const int n_args = build_command(o, args);
    const bool has_warned = (is_sub(o, "drain") || is_sub(o, "remove")) &&
                            warnings_print(c, n_args, args);
    if (is_sub(o, "drain") ? !warnings_confirm(has_warned, o->yes) : !confirm_request(o)) return 1;
    if (waits && !ask_list(c, &reply)) return no_list(c, reply);
    if (waits) id = id_to_watch(reply, o);
    if (!client_call(c, n_args, args, &reply)) return problem("%s", c->error);
    if (reply->kind == VALUE_ERROR && renews(o) && is_unknown_there(reply))
        return problem("a server runs an older version of sennit that does not support "
                       "this command; upgrade the other servers, then try again");
    if (reply->kind == VALUE_ERROR) return print_error_reply(reply);
    if (waits && !o->no_wait) return wait_for(link, o, id);
    json_or_text(stdout, o->json, reply);
    return 0;
}

static int check_flags(const struct options *o)
{
    if (o->shrink && !is_sub(o, "drain") && !is_sub(o, "remove"))
        return usage_error("cluster %s: --shrink applies only to drain and remove", o->sub->name);
    if (o->force && !is_sub(o, "failover"))
        return usage_error("cluster %s: --force applies only to failover", o->sub->name);
    if (o->region != NULL && !is_sub(o, "failover"))
        return usage_error("cluster %s: --region applies only to failover", o->sub->name);
    if (o->region != NULL && o->words.n == 3)
        return usage_error("cluster failover: give either a server or --region");
    if (o->awaits_servers && !is_sub(o, "init"))
        return usage_error("cluster %s: --wait applies only to init", o->sub->name);
    const bool has_timeout = o->wait.timeout != NULL && !is_sub(o, "init");
    if ((has_timeout || o->wait.max_lag != NULL) && !is_sub(o, "wait"))
        return usage_error("cluster %s: --timeout and --max-lag apply only to wait "
                           "(--timeout also to init)",
                           o->sub->name);
    return 0;
}

int command_cluster(int n, const char *const *args)
{
    struct target target = target_default();
    struct options o = {.sub = NULL};
    const char *color = NULL;
    const struct option options[] = {
        {"--shrink", .set = &o.shrink},
        {"--no-wait", .set = &o.no_wait},
        {"--wait", .set = &o.awaits_servers},
        {"--force", .set = &o.force},
        {"--region", .value = &o.region, .wants = "a name"},
        {"--yes", .set = &o.yes},
        {"--json", .set = &o.json},
        {"--timeout", .value = &o.wait.timeout, .wants = "a time"},
        {"--max-lag", .value = &o.wait.max_lag, .wants = "a time"},
        {"--color", .value = &color, .wants = "auto, always or never"}};
    const struct grammar grammar = {"cluster", options, sizeof options / sizeof *options, &target};
    static struct link link; /* Static because it is too large for the stack. */

    if (family_help(&family, n, args)) return 0;
    int wrong = read_words(&grammar, n, args, &o.words);
    if (wrong == 0) wrong = color_choose("cluster", color, &o.coloured);
    if (wrong != 0) return wrong;
    o.sub = family_find(&family, &o.words);
    if (o.sub == NULL || check_flags(&o) != 0) return 2;
    if (is_sub(&o, "join")) return join(o.words.n == 2 ? o.words.all[1] : NULL);
    if (is_sub(&o, "init"))
        return cluster_init(&target,
                            &(struct init_options){o.wait.timeout, o.awaits_servers, o.json});
    o.wait.json = o.json;
    if (is_sub(&o, "wait")) return cluster_wait(&target, &o.wait);

    if (!link_open(&link, &target, CALL_TIMEOUT_MS)) return problem("%s", link.error);
    const int code = execute(&link, &o);
    link_close(&link);
    return code;
}
