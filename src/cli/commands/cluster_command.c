/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit cluster`, which lists the servers, changes membership and transfers
 * leadership.
 *
 * Most subcommands send one SERVER or FAILOVER command. After drain, remove and replace, the CLI
 * polls SERVER LIST until the replicas have moved. `replace NAME` without a second name replaces a
 * server in place: the server has lost its disk, and rejoins under the same name with a new id. */
#include <stdio.h>
#include <string.h>

#include "cli/cli.h"
#include "cli/commands/cluster_init.h"
#include "cli/commands/cluster_wait.h"
#include "libclient/cluster_link.h"
#include "libclient/output/json_print.h"
#include "libclient/output/text_table.h"
#include "libclient/warnings.h"

enum { POLL_MS = 300, STUCK_MS = 5000 };

static const struct subcommand subcommands[] = {
    /* setup_command.c has this subcommand's options and help. */
    {"setup", 0, CLI_ARGS_MAX, "setup HOST... [options]", "write the files of a production cluster",
     ""},
    {"init", 0, 0, "init [--wait] [--timeout TIME]",
     "create the cluster of the servers in a --join list", CLUSTER_INIT_HELP},
    {"list", 0, 0, "list [--color WHEN]", "list the servers and their replica counts",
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
     "  docs/operations/runbook.md first.\n"
     "\n"
     "  --region makes NAME the home region of a keyspace with REGIONS. Add --force if\n"
     "  the present home region is lost.\n"
     "\n"
     "example: move leadership away from a machine before restarting it\n"
     "  sennit cluster failover orders s2\n"},
    {"wait", 0, 0, "wait [--timeout TIME] [--max-lag TIME]",
     "wait until it is safe to stop one server", CLUSTER_WAIT_HELP},
    {"join", 0, 1, "join [MEMBER-HOST:PEER-PORT]", "explain how to add a server to a cluster",
     "  A server can join a cluster only at its first start.\n"
     "\n"
     "example:\n"
     "  sennit cluster join 10.0.0.1:16379\n"},
};

static const struct subcommand_table subcommand_table = {
    "cluster", subcommands, sizeof subcommands / sizeof *subcommands,
    "  --shrink                 continue with fewer voters if no other server can\n"
    "                           take the replicas\n"
    "  --no-wait                return without waiting for completion (Ctrl-C also\n"
    "                           stops only the waiting)\n"
    "  --wait                   wait for servers that are still starting\n"
    "  --timeout TIME           how long to wait (default 5m); 0 checks once\n"
    "  --max-lag TIME           how far a replica may lag (default 1s)\n"
    "  --region NAME            the new home region\n"
    "  --force                  proceed without the current leaders, which may lose\n"
    "                           acknowledged writes\n"
    "  --json                   print JSON\n" HELP_YES HELP_COLOR HELP_SERVER,
    "example: list the servers, then move all replicas off s3\n"
    "  sennit cluster list\n"
    "  sennit cluster drain s3\n"};

struct options {
    const struct subcommand *subcommand;
    struct arg_list args; /* The subcommand's name and its arguments. */
    bool shrink, no_wait, wait_for_servers, force, yes, json, coloured;
    const char *region;
    struct cluster_wait_options wait;
};

static bool is_subcommand(const struct options *o, const char *name)
{
    return strcmp(o->subcommand->name, name) == 0;
}

/* Returns whether the command is `replace NAME` without a new name, which lets a server
 * rejoin with an empty disk. */
static bool is_replace_in_place(const struct options *o)
{
    return is_subcommand(o, "replace") && o->args.n == 2;
}

static int explain_how_to_join(const char *member)
{
    return usage_error("cluster join: a running server cannot join another cluster. "
                       "Start the new server\nwith an empty data directory:\n  sennit "
                       "server --data DIR --client HOST:PORT --join %s\n--join takes the "
                       "peer address of any member (by default its client port + 10000).",
                       member != NULL ? member : "MEMBER-HOST:PEER-PORT");
}

/* ---- SERVER LIST ---- */

static bool query_server_list(struct resp_client *c, const struct resp_value **reply)
{
    if (!resp_client_call(c, COMMAND_WORDS("SERVER", "LIST"), reply)) return false;
    return (*reply)->kind == VALUE_ARRAY;
}

/* Returns how many data shards server `name` currently leads, according to SHARD LIST. The `leads`
 * field of SERVER LIST is different: that field counts the shards for which the server is the
 * preferred leader. */
static int64_t count_led_shards(const struct resp_value *shards, struct bytes name)
{
    int64_t n = 0;

    FOR_ELEMENTS (row, shards)
        n += row_text_equals(row, "role", "leader") &&
             bytes_equal(row_get_text(row, "name"), name) &&
             !row_text_equals(row, "keyspace", "(meta)");
    return n;
}

static void print_server_table(const struct resp_value *servers, const struct resp_value *shards,
                               bool coloured)
{
    static const struct text_column columns[] = {
        {"SERVER", COLUMN_TEXT},       {"STATE", COLUMN_TEXT},      {"REACHABLE", COLUMN_TEXT},
        {"REGION", COLUMN_TEXT},       {"ZONE", COLUMN_TEXT},       {"ADDRESS", COLUMN_TEXT},
        {"PEER ADDRESS", COLUMN_TEXT}, {"REPLICAS", COLUMN_NUMBER}, {"LEADS", COLUMN_NUMBER},
        {"TO MOVE", COLUMN_NUMBER},    {"LEVEL", COLUMN_NUMBER}};
    static const char *const keys[] = {"name", "state",    "reachable", "region", "zone", "client",
                                       "peer", "replicas", "leads",     "to-go",  "level"};
    enum { KEYS = sizeof keys / sizeof *keys };
    struct text_table g = text_table_new(columns, KEYS);

    FOR_ELEMENTS (row, servers) {
        const bool is_active = row_text_equals(row, "state", "active");
        for (size_t k = 0; k < KEYS; k++) {
            struct bytes text = row_get_text(row, keys[k]);
            enum text_style tone = STYLE_PLAIN;
            if (strcmp(keys[k], "reachable") == 0) {
                const bool up = bytes_equal_str(text, "1");
                text = up ? BYTES_OF("yes") : BYTES_OF("no");
                tone = up ? STYLE_PLAIN : STYLE_ERROR;
            }
            if (strcmp(keys[k], "state") == 0 && !is_active) tone = STYLE_WARNING;
            if (strcmp(keys[k], "to-go") == 0 && is_active) text.len = 0;
            if (strcmp(keys[k], "leads") == 0)
                text_table_addf(&g, tone, "%lld",
                                (long long)count_led_shards(shards, row_get_text(row, "name")));
            else
                text_table_add(&g, text, tone);
        }
    }
    text_table_print(&g, stdout, coloured);
    text_table_free(&g);
}

/* Prints the rows of SERVER LIST as JSON, with `leads` replaced by the number of shards that each
 * server currently leads. */
static void print_servers_json(const struct resp_value *servers, const struct resp_value *shards)
{
    struct buf doc = json_begin();

    json_open(&doc, NULL, '[');
    FOR_ELEMENTS (row, servers) {
        json_open(&doc, NULL, '{');
        for (uint32_t k = 0; k + 1 < row->n; k += 2) {
            const struct resp_value *name = value_array_at(row, k);
            json_put_field_name(&doc, name);
            if (bytes_equal_str(value_text(name), "leads"))
                json_add_int(&doc, NULL, count_led_shards(shards, row_get_text(row, "name")));
            else
                json_add_value(&doc, NULL, value_array_at(row, k + 1));
        }
        json_add_aliases(&doc, row);
        json_close(&doc, '}');
    }
    json_close(&doc, ']');
    json_print_line(stdout, &doc);
}

static int report_server_list_error(const struct resp_client *c, const struct resp_value *reply)
{
    if (c->error[0] != 0) return print_problem("SERVER LIST: %s", c->error);
    return print_error_reply(reply);
}

static int run_list_subcommand(struct resp_client *c, const struct options *o)
{
    const struct resp_value *reply;
    struct owned_reply servers;

    if (!query_server_list(c, &reply)) return report_server_list_error(c, reply);
    resp_client_take_reply(c, &servers);
    int code = 0;
    if (!resp_client_call(c, COMMAND_WORDS("SHARD", "LIST"), &reply))
        code = print_problem("SHARD LIST: %s", c->error);
    else if (reply->kind != VALUE_ARRAY)
        code = print_error_reply(reply);
    else if (o->json)
        print_servers_json(servers.reply, reply);
    else
        print_server_table(servers.reply, reply, o->coloured);
    owned_reply_free(&servers);
    return code;
}

/* Returns the SERVER LIST row of server `name`, or NULL if that server is not a
 * member. */
static const struct resp_value *find_server_row(const struct resp_value *servers, const char *name)
{
    FOR_ELEMENTS (row, servers)
        if (row_text_equals(row, "name", name)) return row;
    return NULL;
}

/* ---- waiting ---- */

static int print_completion(const struct options *o, const char *outcome)
{
    if (o->json) {
        struct buf doc = json_begin_object();
        json_add_bool(&doc, "ok", true);
        json_print_object(&doc);
    } else {
        printf("%s %s\n", o->args.items[1], outcome);
    }
    return 0;
}

/* Sends SERVER LIST to the connected server, or to each other known server until one
 * replies. The fallback is needed because the connected server may be the server being
 * removed. */
static bool query_server_list_anywhere(struct cluster_link *link, const struct resp_value **reply)
{
    for (uint32_t i = 0; i < link->n_servers; i++) {
        if ((link->is_open || link_reconnect(link)) && query_server_list(&link->client, reply))
            return true;
        link_close(link);
        link->current = (link->current + 1) % link->n_servers;
    }
    return false;
}

static bool shard_has_leader(const struct resp_value *rows, struct bytes shard)
{
    FOR_ELEMENTS (row, rows)
        if (bytes_equal(row_get_text(row, "shard"), shard) && shard_row_is_authoritative(row))
            return true;
    return false;
}

/* Warns about each keyspace that has a shard without a leader. Called when a drain or
 * removal of an unreachable server makes no progress. Such a shard cannot move until the
 * server returns or the operator forces a failover. */
static void warn_if_stuck(struct cluster_link *link, const struct options *o)
{
    const char *name = o->args.items[1];
    const struct resp_value *rows = link_call_checked(link, COMMAND_WORDS("SHARD", "LIST"));
    struct bytes warned = {0};

    if (rows == NULL || rows->kind != VALUE_ARRAY) return;
    FOR_ELEMENTS (row, rows) {
        const struct bytes keyspace = row_get_text(row, "keyspace");
        if (bytes_equal(keyspace, warned) || shard_has_leader(rows, row_get_text(row, "shard")))
            continue;
        warned = keyspace;
        if (is_replace_in_place(o)) {
            print_problem("keyspace %.*s has a shard that is unavailable without the lost data "
                          "of %s; `sennit cluster failover %.*s --force` continues with the "
                          "other replicas, and loses acknowledged writes that only %s had",
                          BYTES_ARGS(keyspace), name, BYTES_ARGS(keyspace), name);
            continue;
        }
        print_problem("%s is unreachable, and keyspace %.*s has a shard that is unavailable "
                      "without that server; start the server, or, if its data is permanently "
                      "lost, run `sennit cluster failover %.*s --force` to continue with the "
                      "other replicas",
                      name, BYTES_ARGS(keyspace), BYTES_ARGS(keyspace));
    }
}

/* ---- following the departing server ---- */

static int64_t row_integer_or_zero(const struct resp_value *row, const char *name)
{
    const struct resp_value *v = row == NULL ? NULL : value_map_get(row, name);

    return v == NULL ? 0 : v->integer;
}

static const struct resp_value *find_server_row_by_id(const struct resp_value *servers, int64_t id)
{
    FOR_ELEMENTS (row, servers)
        if (row_integer_or_zero(row, "id") == id) return row;
    return NULL;
}

/* Returns the id of the server that must lose its replicas before the drain, remove or
 * replace command is complete, or 0 if the name is unknown. After `replace NAME`, the
 * server rejoins under the same name with a new id. If the server has already rejoined,
 * the result is its old id. */
static int64_t departing_server_id(const struct resp_value *servers, const struct options *o)
{
    const int64_t id = row_integer_or_zero(find_server_row(servers, o->args.items[1]), "id");

    for (uint32_t i = 0; i < servers->n && is_replace_in_place(o) && id != 0; i++) {
        const struct resp_value *row = value_array_at(servers, i);
        if (row_integer_or_zero(row, "successor") == id && row_integer_or_zero(row, "id") != id)
            return row_integer_or_zero(row, "id");
    }
    return id;
}

/* After `replace NAME`, returns whether the cluster still waits for that server to rejoin with an
 * empty disk. During the wait, the server's SERVER LIST row names the server as its own successor.
 * Returns false if the server came back with its old data, which cancels the replacement. The first
 * call prints instructions and sets *has_printed. */
static bool is_awaiting_rejoin(const struct options *o, const struct resp_value *row,
                               bool *has_printed)
{
    const char *name = o->args.items[1];

    if (row_integer_or_zero(row, "successor") != row_integer_or_zero(row, "id") && *has_printed)
        return false;
    if (!*has_printed && !o->json) {
        printf("%s can now rejoin; if it is not running, start it with an empty data "
               "directory and --join\n",
               name);
        fflush(stdout);
    }
    *has_printed = true;
    return true;
}

struct departing_server {
    int64_t id;
    /* The command uses this server's admin socket, which disappears with the server. */
    bool is_local;
    bool is_draining_first; /* See drain_before_removal(). */
    bool is_empty;          /* The server had no replicas when it was last seen. */
};

/* Returns whether the link is connected to the admin socket of the server `id`. */
static bool is_admin_socket_of(struct cluster_link *link, int64_t id)
{
    const struct resp_value *reply;
    char prefix[24]; /* A node id starts with the server's id. */

    snprintf(prefix, sizeof prefix, "%08llx", (unsigned long long)id);
    return link->servers[link->current].port == 0 &&
           resp_client_call(&link->client, COMMAND_WORDS("CLUSTER", "MYID"), &reply) &&
           bytes_start_with(value_text(reply), prefix);
}

/* Prints the result of a wait during which no server replies, and returns the exit code. The
 * cluster completes the removal of a server without replicas even if that server has crashed. */
static int report_lost_contact(const struct cluster_link *link, const struct options *o,
                               const struct departing_server *d)
{
    const char *name = o->args.items[1];

    if (d->is_draining_first)
        return print_problem("%s stopped replying while it was drained, and was not removed; run "
                             "this command again on another server",
                             name);
    if (d->is_local && d->is_empty) return print_completion(o, "was removed from the cluster");
    if (d->is_local)
        return print_problem("%s has stopped, either because it was removed or because it failed; "
                             "check with `sennit cluster list` on another server",
                             name);
    return print_problem("cannot follow the operation because no server replies (%s); the "
                         "operation continues; check later with `sennit cluster list --server "
                         "HOST:PORT`",
                         link->error);
}

/* Polls until the server is drained or removed, and returns the exit code. Prints the
 * number of remaining shards whenever that number changes. */
static int wait_for_drain_or_removal(struct cluster_link *link, const struct options *o,
                                     struct departing_server *d)
{
    const char *name = o->args.items[1];
    int64_t printed_remaining = -1;
    bool has_printed_instructions = false;
    uint64_t stuck_at = clock_ms() + STUCK_MS;

    for (;; sleep_ms(POLL_MS)) {
        const struct resp_value *reply;
        if (!query_server_list_anywhere(link, &reply)) return report_lost_contact(link, o, d);
        const struct resp_value *row = find_server_row_by_id(reply, d->id);
        if (row == NULL)
            return print_completion(o, is_replace_in_place(o) ? "has rejoined the cluster"
                                                              : "was removed from the cluster");
        const struct bytes state = row_get_text(row, "state");
        const bool is_active = bytes_equal_str(state, "active");
        if (bytes_equal_str(state, "drained"))
            return d->is_draining_first ? 0 : print_completion(o, "is drained");
        if (is_active && !is_replace_in_place(o))
            return print_problem("%s was activated again, which cancelled the operation", name);
        if (is_active && !is_awaiting_rejoin(o, row, &has_printed_instructions))
            return print_problem("%s is back with its data and was not replaced", name);
        const int64_t remaining = is_active ? -1 : row_integer_or_zero(row, "to-go");
        const bool is_unreachable = row_integer_or_zero(row, "reachable") == 0;
        d->is_empty = remaining == 0;
        if (remaining != printed_remaining) {
            printed_remaining = remaining;
            stuck_at = clock_ms() + STUCK_MS;
            if (o->json) continue;
            printf("%s: %lld shard%s left to move\n", name, (long long)printed_remaining,
                   printed_remaining == 1 ? "" : "s");
            fflush(stdout);
        } else if (is_unreachable && clock_ms() >= stuck_at) {
            warn_if_stuck(link, o);
            stuck_at = UINT64_MAX;
        }
    }
}

/* ---- the command ---- */

static int build_command(const struct options *o, const char *args[8])
{
    int n = 0;

    if (is_subcommand(o, "failover")) {
        args[n++] = "FAILOVER";
        args[n++] = o->args.items[1];
        if (o->args.n == 3 || o->region != NULL) args[n++] = "TO";
        if (o->region != NULL) args[n++] = "REGION";
        if (o->region != NULL) args[n++] = o->region;
        if (o->args.n == 3) args[n++] = o->args.items[2];
        if (o->force) args[n++] = "FORCE";
        return n;
    }
    args[n++] = "SERVER";
    for (int i = 0; i < o->args.n; i++)
        args[n++] = o->args.items[i];
    if (o->shrink) args[n++] = "SHRINK";
    return n;
}

/* Warns about each MODE multi keyspace that has a replica on server `name`, if that
 * server does not reply. Once the server is removed, the other replicas stop waiting for
 * the writes that only that server has. */
static void warn_of_unreplicated_writes(struct cluster_link *link, const char *name)
{
    const struct resp_value *rows = link_call_checked(link, COMMAND_WORDS("SHARD", "LIST"));
    struct bytes warned = {0};

    if (rows == NULL || rows->kind != VALUE_ARRAY) return;
    FOR_ELEMENTS (row, rows) {
        const struct bytes keyspace = row_get_text(row, "keyspace");
        if (!row_text_equals(row, "role", "site") || !row_text_equals(row, "name", name) ||
            row_integer_or_zero(row, "applied") >= 0 || bytes_equal(keyspace, warned))
            continue;
        warned = keyspace;
        print_problem("warning: %s is unreachable, and keyspace %.*s is MODE multi: writes that %s "
                      "has acknowledged but not replicated will be lost; to keep them, reconnect "
                      "%s first",
                      name, BYTES_ARGS(keyspace), name, name);
    }
}

/* Asks for confirmation of a removal, a replacement or a forced failover, and returns
 * whether to proceed. A removed server cannot return with its data, and a forced failover
 * may lose writes. */
static bool confirm_request(const struct options *o)
{
    const char *name = o->args.items[1];

    if (is_subcommand(o, "remove") || is_subcommand(o, "replace"))
        return confirm_action(o->yes,
                              "This permanently removes %s. After its replicas have moved, its "
                              "data directory can no longer be used.",
                              name);
    return !o->force || confirm_action(o->yes,
                                       "This may lose acknowledged writes of keyspace %s that "
                                       "only the current leaders have.",
                                       name);
}

/* Drains the local server, and returns 0 or the exit code. A removed server exits without a last
 * reply, and a hardened cluster accepts no other connection. If SERVER REMOVE moved the replicas,
 * the command therefore could not distinguish the removal from a crash with unmoved replicas. */
static int drain_before_removal(struct cluster_link *link, const struct options *o,
                                struct departing_server *d)
{
    const char *const args[] = {"SERVER", "DRAIN", o->args.items[1], "SHRINK"};
    const struct resp_value *reply = link_call(link, o->shrink ? 4 : 3, args);

    if (reply == NULL) return print_problem("%s", link->error);
    if (reply->kind == VALUE_ERROR) return print_error_reply(reply);
    if (!o->json)
        printf("draining %s first; if you interrupt this command, run it again\n", args[2]);
    d->is_draining_first = true;
    const int code = wait_for_drain_or_removal(link, o, d);
    d->is_draining_first = false;
    d->is_empty = true;
    return code;
}

/* Fills *d before a command that moves replicas is sent. Returns 0, or the exit code. */
static int prepare_departure(struct cluster_link *link, const struct options *o,
                             struct departing_server *d)
{
    const struct resp_value *reply;

    if (!query_server_list(&link->client, &reply))
        return report_server_list_error(&link->client, reply);
    d->id = departing_server_id(reply, o);
    if (d->id == 0 || o->no_wait || is_subcommand(o, "drain") || is_replace_in_place(o)) return 0;
    const struct bytes state = row_get_text(find_server_row_by_id(reply, d->id), "state");
    const bool may_drain = is_subcommand(o, "remove") && !bytes_equal_str(state, "leaving");
    d->is_local = is_admin_socket_of(link, d->id);
    return d->is_local && may_drain ? drain_before_removal(link, o, d) : 0;
}

static int run_subcommand(struct cluster_link *link, const struct options *o)
{
    struct resp_client *c = &link->client;
    const bool moves_replicas = is_subcommand(o, "drain") || is_subcommand(o, "remove") ||
                                is_subcommand(o, "replace");
    const struct resp_value *reply;
    const char *args[8];
    struct departing_server departing = {0};

    if (is_subcommand(o, "list")) return run_list_subcommand(c, o);
    if (is_subcommand(o, "remove") || (is_subcommand(o, "replace") && !is_replace_in_place(o)))
        warn_of_unreplicated_writes(link, o->args.items[1]);
    const int n_args = build_command(o, args);
    const bool has_warned = (is_subcommand(o, "drain") || is_subcommand(o, "remove")) &&
                            print_dry_run_warnings(c, n_args, args);
    if (is_subcommand(o, "drain") ? !confirm_if_warned(has_warned, o->yes) : !confirm_request(o))
        return 1;
    const int code = moves_replicas ? prepare_departure(link, o, &departing) : 0;
    if (code != 0) return code;
    if (!resp_client_call(c, n_args, args, &reply)) return print_problem("%s", c->error);
    /* Version 0.1.0 requires two names for SERVER REPLACE, and has no error code for this case. */
    if (reply->kind == VALUE_ERROR && is_replace_in_place(o) &&
        bytes_start_with(reply->text, "ERR wrong number of arguments"))
        return print_problem("a server runs an older version of sennit that does not support "
                             "this command; upgrade the other servers, then try again");
    if (reply->kind == VALUE_ERROR) return print_error_reply(reply);
    if (moves_replicas && !o->no_wait) return wait_for_drain_or_removal(link, o, &departing);
    print_success_reply(stdout, o->json, reply);
    return 0;
}

static int check_flags(const struct options *o)
{
    if (o->shrink && !is_subcommand(o, "drain") && !is_subcommand(o, "remove"))
        return usage_error("cluster %s: --shrink applies only to drain and remove",
                           o->subcommand->name);
    if (o->force && !is_subcommand(o, "failover"))
        return usage_error("cluster %s: --force applies only to failover", o->subcommand->name);
    if (o->region != NULL && !is_subcommand(o, "failover"))
        return usage_error("cluster %s: --region applies only to failover", o->subcommand->name);
    if (o->region != NULL && o->args.n == 3)
        return usage_error("cluster failover: give either a server or --region");
    if (o->wait_for_servers && !is_subcommand(o, "init"))
        return usage_error("cluster %s: --wait applies only to init", o->subcommand->name);
    const bool has_timeout = o->wait.timeout != NULL && !is_subcommand(o, "init");
    if ((has_timeout || o->wait.max_lag != NULL) && !is_subcommand(o, "wait"))
        return usage_error("cluster %s: --timeout and --max-lag apply only to wait "
                           "(--timeout also to init)",
                           o->subcommand->name);
    return 0;
}

int command_cluster(int n, const char *const *args)
{
    struct cli_target target;
    struct options o = {.subcommand = NULL};
    const char *color = NULL;
    const struct cli_option options[] = {
        {"--shrink", .flag = &o.shrink},
        {"--no-wait", .flag = &o.no_wait},
        {"--wait", .flag = &o.wait_for_servers},
        {"--force", .flag = &o.force},
        {"--region", .value = &o.region, .value_hint = "a name"},
        {"--yes", .flag = &o.yes},
        {"--json", .flag = &o.json},
        {"--timeout", .value = &o.wait.timeout, .value_hint = "a time"},
        {"--max-lag", .value = &o.wait.max_lag, .value_hint = "a time"},
        {"--color", .value = &color, .value_hint = "auto, always or never"},
        {0}};
    static struct cluster_link link; /* Static because it is too large for the stack. */

    if (n > 0 && strcmp(args[0], "setup") == 0) return command_cluster_setup(n - 1, args + 1);
    if (print_subcommand_help_if_requested(&subcommand_table, n, args)) return 0;
    if (cli_parse_args("cluster", options, &target, n, args, &o.args) != 0) return 2;
    if (parse_color_option("cluster", color, &o.coloured) != 0) return 2;
    o.subcommand = find_subcommand(&subcommand_table, &o.args);
    if (o.subcommand == NULL || check_flags(&o) != 0) return 2;
    if (is_subcommand(&o, "setup"))
        return usage_error("cluster setup: put the options after the word setup");
    if (is_subcommand(&o, "join"))
        return explain_how_to_join(o.args.n == 2 ? o.args.items[1] : NULL);
    if (is_subcommand(&o, "init"))
        return cluster_init(
            &target, &(struct cluster_init_options){o.wait.timeout, o.wait_for_servers, o.json});
    o.wait.json = o.json;
    if (is_subcommand(&o, "wait")) return cluster_wait(&target, &o.wait);

    if (!link_open(&link, &target, CALL_TIMEOUT_MS)) return print_problem("%s", link.error);
    const int code = run_subcommand(&link, &o);
    link_close(&link);
    return code;
}
