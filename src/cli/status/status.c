/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit status`, which prints the cluster's state (cluster_snapshot.h) as
 * text or JSON, once or repeatedly.
 *
 * The compact screen has only the summary, the servers and the keyspaces. With --all, or if a
 * running replica has a problem, the screen also has the shards and the MODE multi and MODE paxos
 * tables. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "admin/health/setting_difference.h"
#include "base/text.h"
#include "cli/cli.h"
#include "cli/status/backup_status.h"
#include "cli/status/cluster_snapshot.h"
#include "cli/status/eviction_status.h"
#include "cli/status/mirror_status.h"
#include "cli/status/paxos_status.h"
#include "cli/status/region_status.h"
#include "cli/status/reshard_status.h"
#include "cli/status/secret_status.h"
#include "cli/status/setting_status.h"
#include "cli/status/watch.h"
#include "libclient/hints.h"
#include "libclient/output/json_print.h"
#include "libclient/output/text_table.h"
#include "libclient/output/units.h"

enum {
    WATCH_INTERVAL_DEFAULT_MS = 1000,
    /* Timeout of each query under --watch. Long enough for SHARD LIST, which may wait one
     * second for an unreachable server. */
    WATCH_TIMEOUT_MS = 3000,
    /* Timeout for each additional server that is queried when the first server cannot
     * reach a majority. The timeout is short, because those servers may well be down. */
    OTHER_SERVER_TIMEOUT_MS = 1000,
    /* On the compact screen, tables omit optional columns to fit this
     * width, even if the output is a pipe. */
    COMPACT_WIDTH = 100,
    /* If the cluster has more replicas than this, the shard table lists the healthy
     * replicas only with --all. */
    SHARD_ROWS_SHOWN_MAX = 48,
};

static const char help[] =
    "usage: sennit status [--json] [--watch [SECONDS]] [--all]\n"
    "\n"
    "  Shows whether every keyspace is writable, how many more servers may fail, and\n"
    "  what to do about each problem, with a command to run if one helps. Then lists\n"
    "  the servers and keyspaces. Shard and replication details appear with --all, or\n"
    "  if a running replica has a problem. Red text needs action; yellow is a warning.\n"
    "\n"
    "  --watch [SECONDS]        refresh every SECONDS (default 1) until Ctrl-C; if\n"
    "                           the queried server fails, query another server\n"
    "  --all                    show all shards, replication details and columns\n"
    "  --json                   print one JSON object with servers, keyspaces, shards\n"
    "                           and problems; with --watch, one object per "
    "line\n" HELP_COLOR HELP_SERVER "\n"
    "  exit code 0              all keyspaces are writable and tolerate a failure\n"
    "            1              all are writable, but some tolerate no server failure\n"
    "            2              usage error\n"
    "            3              a keyspace is not writable, or no server replies\n"
    "\n"
    "examples: check the health, watch a failover, list replicas with a problem\n"
    "  sennit status\n"
    "  sennit status --watch 0.5 --server 10.0.0.2:6379\n"
    "  sennit status --json | jq '.shards[] | select(.problem != \"\")'\n";

struct options {
    struct cli_target target;
    bool json, watch, all, coloured;
    unsigned interval_ms;
};

/* ---- servers ---- */

/* Returns the rate per second of an INFO counter between two snapshots, as text. The text
 * is empty if the rate is not known yet. */
static struct bytes format_counter_rate(const struct cluster_snapshot *snap,
                                        const struct cluster_snapshot *before,
                                        const struct snapshot_server *s, const char *field,
                                        char text[UNIT_TEXT_MAX])
{
    for (uint32_t i = 0; before != NULL && i < before->n_servers; i++) {
        const struct snapshot_server *earlier = &before->servers[i];
        if (!bytes_equal(earlier->name, s->name) || earlier->info.reply == NULL) continue;
        const uint64_t now = server_info_number(s, field), old = server_info_number(earlier, field);
        if (s->info.reply == NULL || now < old || snap->taken_at_ms <= before->taken_at_ms) break;
        return bytes_of_str(format_human_rate(
            (double)(now - old) * 1000 / (double)(snap->taken_at_ms - before->taken_at_ms), text));
    }
    return BYTES_OF("");
}

static struct bytes server_state_text(const struct snapshot_server *s)
{
    if (s->connected) return row_get_text(s->row, "state");
    if (row_get_text(s->row, "tls-error").len > 0) return BYTES_OF("tls-error");
    if (s->is_empty) return BYTES_OF("empty");
    return s->info.reply != NULL ? BYTES_OF("partitioned") : BYTES_OF("unreachable");
}

/* Adds a cell with an INFO counter. Zero becomes an empty cell, so that a column of zeros
 * is omitted. */
static void add_counter_cell(struct text_table *table, const struct snapshot_server *s,
                             const char *field, enum text_style style)
{
    const uint64_t n = server_info_number(s, field);

    if (n > 0)
        text_table_addf(table, style, "%llu", (unsigned long long)n);
    else
        text_table_add(table, BYTES_OF(""), STYLE_PLAIN);
}

static void add_server_row(struct text_table *table, const struct cluster_snapshot *snap,
                           const struct cluster_snapshot *before, const struct snapshot_server *s)
{
    const bool is_active = bytes_equal(row_get_text(s->row, "state"), BYTES_OF("active"));
    const int64_t level = row_get_integer(s->row, "level");
    char text[UNIT_TEXT_MAX];

    text_table_add(table, s->name, STYLE_PLAIN);
    text_table_add(table, s->address, STYLE_PLAIN);
    text_table_add(table, server_state_text(s),
                   !s->connected ? STYLE_ERROR
                   : is_active   ? STYLE_PLAIN
                                 : STYLE_WARNING);
    text_table_add(table, row_get_text(s->row, "region"), STYLE_PLAIN);
    text_table_add(table, row_get_text(s->row, "zone"), STYLE_PLAIN);
    text_table_add(table, row_get_text(s->row, "replicas"), STYLE_PLAIN);
    text_table_addf(table, STYLE_PLAIN, "%u", s->n_led_shards);
    text_table_add(table, is_active ? BYTES_OF("") : row_get_text(s->row, "to-go"), STYLE_WARNING);
    text_table_add(table, level > 0 ? row_get_text(s->row, "level") : BYTES_OF(""), STYLE_PLAIN);
    if (s->info.reply == NULL) {
        for (int i = 0; i < 9; i++)
            text_table_add(table, BYTES_OF(""), STYLE_PLAIN);
        return;
    }
    text_table_addf(table, STYLE_PLAIN, "%llu",
                    (unsigned long long)server_info_number(s, "connected_clients"));
    text_table_add(table, format_counter_rate(snap, before, s, "total_commands_processed", text),
                   STYLE_PLAIN);
    text_table_addf(table, STYLE_PLAIN, "%s",
                    format_human_size(server_info_number(s, "used_memory"), text));
    text_table_addf(table, STYLE_PLAIN, "%s",
                    format_human_duration(server_info_number(s, "uptime_in_seconds") * 1000, text));
    const uint64_t log_s = server_info_number(s, "wal_retention_seconds");
    text_table_addf(table, STYLE_PLAIN, "%s",
                    server_info_text(s, "wal_retention_seconds").len > 0
                        ? format_human_duration(log_s * 1000, text)
                        : "");
    add_counter_cell(table, s, "locks_held", STYLE_PLAIN);
    add_counter_cell(table, s, "locks_waiting", STYLE_PLAIN);
    add_counter_cell(table, s, "transactions_in_doubt", STYLE_WARNING);
    add_counter_cell(table, s, "rollback_files", STYLE_WARNING);
}

/* Lists the servers that are connected to the cluster but that the CLI cannot reach. Only
 * their load figures are missing, because the queried server reports their replicas. */
static void print_servers_without_info(FILE *out, const struct cluster_snapshot *snap,
                                       uint32_t width)
{
    char text[STATUS_TEXT_MAX];
    const char *access_error = "";
    size_t len = 0;

    for (uint32_t i = 0; i < snap->n_servers && len < sizeof text; i++) {
        const struct snapshot_server *s = &snap->servers[i];
        if (!s->connected || s->info.reply != NULL) continue;
        if (access_error[0] == 0) access_error = s->access_error;
        len += (size_t)snprintf(text + len, sizeof text - len, "%s%.*s",
                                len > 0 ? ", "
                                : access_error[0] != 0
                                    ? "no load figures for "
                                    : "no load figures, because the client address is "
                                      "unreachable from here or needs a password: ",
                                (int)s->name.len, (const char *)s->name.at);
    }
    if (len == 0) return;
    if (access_error[0] != 0 && len < sizeof text)
        snprintf(text + len, sizeof text - len, ": %s", access_error);
    fputs("  ", out);
    print_wrapped(out, width, 2, text);
    fputc('\n', out);
    hints_print(out, access_error);
}

static bool print_servers(FILE *out, const struct cluster_snapshot *snap,
                          const struct cluster_snapshot *before, const struct options *opts,
                          bool compact)
{
    static const struct text_column columns[] = {{"SERVER", COLUMN_TEXT},
                                                 {"ADDRESS", COLUMN_TEXT},
                                                 {"STATE", COLUMN_TEXT},
                                                 {"REGION", COLUMN_TEXT},
                                                 {"ZONE", COLUMN_TEXT},
                                                 {"REPLICAS", COLUMN_NUMBER | COLUMN_OPTIONAL},
                                                 {"LEADS", COLUMN_NUMBER},
                                                 {"TO MOVE", COLUMN_NUMBER},
                                                 {"LEVEL", COLUMN_NUMBER | COLUMN_OPTIONAL},
                                                 {"CLIENTS", COLUMN_NUMBER},
                                                 {"COMMANDS", COLUMN_NUMBER},
                                                 {"MEMORY", COLUMN_NUMBER},
                                                 {"UPTIME", COLUMN_NUMBER | COLUMN_OPTIONAL},
                                                 {"LOG", COLUMN_NUMBER | COLUMN_OPTIONAL},
                                                 {"LOCKS", COLUMN_NUMBER | COLUMN_OPTIONAL},
                                                 {"WAITING", COLUMN_NUMBER | COLUMN_OPTIONAL},
                                                 {"IN DOUBT", COLUMN_NUMBER},
                                                 {"ROLLBACK", COLUMN_NUMBER}};
    struct text_table table = text_table_new(columns, sizeof columns / sizeof columns[0]);

    table.show_all = opts->all;
    if (compact) table.optional_width_max = COMPACT_WIDTH;
    for (uint32_t i = 0; i < snap->n_servers; i++)
        add_server_row(&table, snap, before, &snap->servers[i]);
    const bool shows_all_columns = text_table_print(&table, out, opts->coloured);
    print_servers_without_info(out, snap, table.width_max);
    text_table_free(&table);
    return shows_all_columns;
}

/* ---- keyspaces ---- */

static void add_health_cells(struct text_table *table, const struct resp_value *health,
                             bool is_mirror)
{
    const int64_t failures_left = row_get_integer(health, "failures_left"),
                  failures_max = row_get_integer(health, "failures_most");
    const bool is_readable = row_get_integer(health, "readable") == 1,
               is_writable = row_get_integer(health, "writable") == 1;

    /* Older servers do not support KEYSPACE HEALTH, so leave the three health cells
     * empty. */
    if (health == NULL) {
        for (int i = 0; i < 3; i++)
            text_table_add(table, BYTES_OF(""), STYLE_PLAIN);
        return;
    }
    text_table_add(table, is_readable ? BYTES_OF("yes") : BYTES_OF("no"),
                   is_readable ? STYLE_PLAIN : STYLE_ERROR);
    text_table_add(table, is_writable && !is_mirror ? BYTES_OF("yes") : BYTES_OF("no"),
                   is_writable ? STYLE_PLAIN : STYLE_ERROR);
    text_table_add(table, failures_left >= 0 ? row_get_text(health, "failures_left") : BYTES_OF(""),
                   failures_left == 0 && failures_max > 0 ? STYLE_WARNING : STYLE_PLAIN);
}

/* Adds two table cells for a keyspace: its CONFLICT option, and its rate of conflicting
 * writes. Both cells are empty unless the keyspace is MODE multi. */
static void add_conflict_cells(struct text_table *table, const struct cluster_snapshot *snap,
                               const struct resp_value *info)
{
    const struct multi_keyspace_totals sums = sum_conflicts_and_tombstones(
        snap->shards.reply, row_get_text(info, "name"));

    text_table_add(table, row_get_text(info, "conflict"), STYLE_PLAIN);
    if (row_get_text(info, "conflict").len > 0)
        text_table_addf(table, STYLE_PLAIN, "%lld/min", (long long)sums.conflicts_last_minute);
    else
        text_table_add(table, BYTES_OF(""), STYLE_PLAIN);
}

static void add_keyspace_row(struct text_table *table, const struct cluster_snapshot *snap,
                             const struct resp_value *info)
{
    const bool primary = bytes_equal(row_get_text(info, "mode"), BYTES_OF("primary"));
    const bool multi = bytes_equal(row_get_text(info, "mode"), BYTES_OF("multi"));
    const bool paxos = bytes_equal(row_get_text(info, "mode"), BYTES_OF("paxos"));
    const bool is_mirror = row_get_text(info, "mirror").len > 0;
    const struct bytes state = row_get_text(info, "state");
    const int64_t maxlag = row_get_integer(info, "maxlag"),
                  learners = row_get_integer(info, "learners"),
                  unsettled = row_get_integer(info, "unsettled");
    char text[UNIT_TEXT_MAX];

    text_table_add(table, row_get_text(info, "name"), STYLE_PLAIN);
    add_health_cells(table, cluster_snapshot_health_row(snap, row_get_text(info, "name")),
                     is_mirror);
    text_table_add(table, row_get_text(info, "mode"), STYLE_PLAIN);
    text_table_add(table,
                   primary ? row_get_text(info, "ack")
                   : multi ? BYTES_OF("one server")
                           : BYTES_OF("majority"),
                   STYLE_PLAIN);
    text_table_add(table, primary || multi ? row_get_text(info, "durability") : BYTES_OF("fsync"),
                   STYLE_PLAIN);
    text_table_add(table, row_get_text(info, "failover"), STYLE_PLAIN);
    text_table_add(table, paxos ? BYTES_OF("linearizable") : row_get_text(info, "read"),
                   STYLE_PLAIN);
    text_table_add(table,
                   maxlag > 0 ? bytes_of_str(format_human_duration((uint64_t)maxlag, text))
                              : BYTES_OF(""),
                   STYLE_PLAIN);
    text_table_add(table, row_get_text(info, "replicas"), STYLE_PLAIN);
    text_table_add(table, learners > 0 ? row_get_text(info, "learners") : BYTES_OF(""),
                   STYLE_PLAIN);
    text_table_add(table, row_get_text(info, "shards"), STYLE_PLAIN);
    add_conflict_cells(table, snap, info);
    text_table_add(table, unsettled > 0 ? row_get_text(info, "unsettled") : BYTES_OF(""),
                   STYLE_WARNING);
    if (!bytes_equal(state, BYTES_OF("active")))
        text_table_add(table, state, STYLE_WARNING);
    else
        text_table_add(table, bytes_of_str(is_mirror ? "mirror (read-only)" : ""), STYLE_PLAIN);
}

static bool print_keyspaces(FILE *out, const struct cluster_snapshot *snap,
                            const struct options *opts, bool compact)
{
    static const struct text_column columns[] = {{"KEYSPACE", COLUMN_TEXT},
                                                 {"READS", COLUMN_TEXT},
                                                 {"WRITES", COLUMN_TEXT},
                                                 {"MAY FAIL", COLUMN_NUMBER},
                                                 {"MODE", COLUMN_TEXT},
                                                 {"ACK", COLUMN_TEXT},
                                                 {"DURABILITY", COLUMN_TEXT | COLUMN_OPTIONAL},
                                                 {"FAILOVER", COLUMN_TEXT | COLUMN_OPTIONAL},
                                                 {"READ", COLUMN_TEXT | COLUMN_OPTIONAL},
                                                 {"MAXLAG", COLUMN_NUMBER | COLUMN_OPTIONAL},
                                                 {"REPLICAS", COLUMN_NUMBER | COLUMN_OPTIONAL},
                                                 {"LEARNERS", COLUMN_NUMBER | COLUMN_OPTIONAL},
                                                 {"SHARDS", COLUMN_NUMBER | COLUMN_OPTIONAL},
                                                 {"CONFLICT", COLUMN_TEXT | COLUMN_OPTIONAL},
                                                 {"CONFLICTS", COLUMN_NUMBER},
                                                 {"PENDING SHARDS", COLUMN_NUMBER},
                                                 {"STATE", COLUMN_TEXT}};
    struct text_table table = text_table_new(columns, sizeof columns / sizeof columns[0]);

    table.show_all = opts->all;
    if (compact) table.optional_width_max = COMPACT_WIDTH;
    for (uint32_t i = 0; i < snap->n_keyspaces; i++)
        add_keyspace_row(&table, snap, snap->keyspace_infos[i].reply);
    const bool shows_all_columns = text_table_print(&table, out, opts->coloured);
    text_table_free(&table);
    return shows_all_columns;
}

/* ---- shards ---- */

static bool is_replica_healthy(const struct resp_value *row)
{
    const struct bytes role = row_get_text(row, "role");
    const bool has_leader = row_get_integer(row, "leader") > 0 || shard_row_is_authoritative(row);

    return row_get_text(row, "trouble").len == 0 &&
           row_get_integer(row, "lag") < LAG_WARN_ENTRIES && has_leader &&
           !bytes_equal(role, BYTES_OF("candidate")) && !bytes_equal(role, BYTES_OF("unknown"));
}

static void add_number_cell(struct text_table *table, const struct resp_value *row,
                            const char *name, int64_t min_shown, enum text_style style)
{
    const int64_t v = row_get_integer(row, name);

    text_table_add(table, v >= min_shown ? row_get_text(row, name) : BYTES_OF(""), style);
}

static bool is_on_unreachable_server(const struct cluster_snapshot *snap,
                                     const struct resp_value *row)
{
    const struct snapshot_server *s = cluster_snapshot_find_server(snap, row_get_text(row, "name"));

    return s != NULL && !s->connected;
}

/* Returns the problem text of a replica. The text is empty if the replica's server is
 * unreachable, because that is reported once per server. */
static struct bytes replica_problem_text(const struct cluster_snapshot *snap,
                                         const struct resp_value *row)
{
    return is_on_unreachable_server(snap, row) ? BYTES_OF("") : row_get_text(row, "trouble");
}

static void add_replica_row(struct text_table *table, const struct cluster_snapshot *snap,
                            const struct resp_value *row)
{
    const struct bytes role = row_get_text(row, "role");
    const bool is_leaderless = bytes_equal(role, BYTES_OF("site")) ||
                               bytes_equal(role, BYTES_OF("acceptor"));
    const bool is_lagging = row_get_integer(row, "lag") >= LAG_WARN_ENTRIES;
    char text[UNIT_TEXT_MAX];

    text_table_add(table, row_get_text(row, "shard"), STYLE_PLAIN);
    text_table_add(table, row_get_text(row, "name"), STYLE_PLAIN);
    text_table_add(table, row_get_text(row, "keyspace"), STYLE_PLAIN);
    text_table_add(table, row_get_text(row, "slots"), STYLE_PLAIN);
    text_table_add(table,
                   is_on_unreachable_server(snap, row) ? BYTES_OF("unreachable")
                   : is_leaderless                     ? BYTES_OF("replica")
                                                       : role,
                   bytes_equal(role, BYTES_OF("unknown")) ||
                           bytes_equal(role, BYTES_OF("candidate"))
                       ? STYLE_WARNING
                       : STYLE_PLAIN);
    add_number_cell(table, row, "epoch", 1, STYLE_PLAIN);
    add_number_cell(table, row, "term", 1, STYLE_PLAIN);
    add_number_cell(table, row, "applied", 0, STYLE_PLAIN);
    add_number_cell(table, row, "lag", 0, is_lagging ? STYLE_WARNING : STYLE_PLAIN);
    const int64_t keys = row_get_integer(row, "keys");
    text_table_add(
        table, keys >= 0 ? bytes_of_str(format_human_count((uint64_t)keys, text)) : BYTES_OF(""),
        STYLE_PLAIN);
    text_table_add(table, replica_problem_text(snap, row), STYLE_ERROR);
}

static bool print_shards(FILE *out, const struct cluster_snapshot *snap, const struct options *opts)
{
    static const struct text_column columns[] = {{"SHARD", COLUMN_NUMBER},
                                                 {"SERVER", COLUMN_TEXT},
                                                 {"KEYSPACE", COLUMN_TEXT},
                                                 {"SLOTS", COLUMN_TEXT | COLUMN_OPTIONAL},
                                                 {"ROLE", COLUMN_TEXT},
                                                 {"EPOCH", COLUMN_NUMBER | COLUMN_OPTIONAL},
                                                 {"TERM", COLUMN_NUMBER | COLUMN_OPTIONAL},
                                                 {"APPLIED", COLUMN_NUMBER},
                                                 {"LAG", COLUMN_NUMBER},
                                                 {"KEYS", COLUMN_NUMBER},
                                                 {"PROBLEM", COLUMN_TEXT}};
    struct text_table table = text_table_new(columns, sizeof columns / sizeof columns[0]);
    const uint32_t n = snap->shards.reply->kind == VALUE_ARRAY ? snap->shards.reply->n : 0;
    const struct resp_value *row = snap->shards.reply + 1;
    uint32_t n_omitted = 0;
    bool shows_all_columns = true;

    table.show_all = opts->all;
    table.n_id_columns = 2;
    for (uint32_t i = 0; i < n; i++, row += row->span) {
        if (n > SHARD_ROWS_SHOWN_MAX && !opts->all && is_replica_healthy(row))
            n_omitted++;
        else
            add_replica_row(&table, snap, row);
    }
    if (n_omitted < n) shows_all_columns = text_table_print(&table, out, opts->coloured);
    if (n_omitted > 0)
        fprintf(out, "  %u of %u replicas are healthy and not shown; --all shows them\n", n_omitted,
                n);
    text_table_free(&table);
    return shows_all_columns;
}

/* ---- the screen ---- */

static void print_styled_line(FILE *out, const struct options *opts, enum text_style style,
                              uint32_t indent, const char *text)
{
    set_text_style(out, opts->coloured && style != STYLE_PLAIN, style);
    print_wrapped(out, terminal_width(), indent, text);
    set_text_style(out, opts->coloured && style != STYLE_PLAIN, STYLE_PLAIN);
    fputc('\n', out);
}

static void print_problem_list(FILE *out, const struct cluster_snapshot *snap,
                               const struct options *opts)
{
    uint32_t shown = 0;

    for (uint32_t i = 0; i < snap->n_problems; i++) {
        char text[STATUS_TEXT_MAX + 8];
        if (snap->problems[i].is_in_tables || strcmp(snap->problems[i].text, snap->headline) == 0)
            continue;
        if (shown++ == 0) fputc('\n', out);
        snprintf(text, sizeof text, "  ! %s", snap->problems[i].text);
        print_styled_line(out, opts, snap->problems[i].style, 4, text);
    }
}

static const char *plural(uint32_t n)
{
    return n == 1 ? "" : "s";
}

/* Returns the advice, with the connection options of this command in a command at its end. */
static const char *adapt_advice(const char *advice, char out[STATUS_TEXT_MAX])
{
    const size_t len = health_find_advice_command(advice);
    const struct bytes command = hints_adapt_command(bytes_of_str(advice + len));

    snprintf(out, STATUS_TEXT_MAX, "%.*s%.*s", (int)len, advice, (int)command.len,
             (const char *)command.at);
    return out;
}

/* Prints the advice. On a terminal, a command at the end gets its own line. The command is not
 * wrapped, so that it can be copied. */
static void print_advice(FILE *out, const char *advice)
{
    const size_t len = health_find_advice_command(advice);
    char text[STATUS_TEXT_MAX + 32];

    snprintf(text, sizeof text, "  to do: %.*s", (int)(advice[len] != 0 ? len - 1 : len), advice);
    print_wrapped(out, terminal_width(), 9, text);
    if (advice[len] != 0) fputs(terminal_width() > 0 ? "\n    run: " : " ", out);
    print_escaped(out, hints_adapt_command(bytes_of_str(advice + len)));
    fputc('\n', out);
    /* An older server adds no connection options. */
    if (strstr(advice + len, " --server ") == NULL) hints_print(out, advice);
}

/* Prints the headline, followed by advice if there is any. */
static void print_summary(FILE *out, const struct options *opts,
                          const struct cluster_snapshot *original)
{
    struct cluster_snapshot shown = *original, *snap = &shown;
    const struct problem *discarded = diagnosis_find(&snap->diagnosis, PROBLEM_writes_discarded,
                                                     BYTES_OF(""));
    char text[STATUS_TEXT_MAX + 32];

    /* This changes only the screen, because --json keeps its headline and advice. */
    if (discarded != NULL && snap->summary_style == STYLE_PLAIN)
        cluster_snapshot_put_in_headline(snap, discarded);
    snprintf(text, sizeof text, "%s%.*s",
             snap->code == STATUS_HEALTHY && snap->n_problems == 0 ? "healthy: " : "",
             STATUS_TEXT_MAX, snap->headline);
    print_styled_line(out, opts, snap->summary_style, 2, text);
    if (snap->help[0] == 0) return;
    print_advice(out, snap->help);
    if (snap->command.len == 0) return;
    /* The command is not wrapped, so that it can be copied. */
    fputs("    run: ", out);
    print_escaped(out, hints_adapt_command(snap->command));
    fputc('\n', out);
}

/* Writes the URL of the dashboard on the queried server, or else on any connected server.
 * The text is empty if no such server has an HTTP address. */
static const char *dashboard_url(const struct cluster_snapshot *snap, char url[STATUS_TEXT_MAX])
{
    url[0] = 0;
    for (uint32_t i = 0; i < snap->n_servers; i++) {
        const struct snapshot_server *s = &snap->servers[i];
        const struct bytes http = row_get_text(s->row, "http");
        const bool is_queried = s->flags.len >= 6 && memcmp(s->flags.at, "myself", 6) == 0;
        if (http.len > 0 && s->connected && (url[0] == 0 || is_queried))
            snprintf(url, STATUS_TEXT_MAX, "%s%.*s/",
                     memchr(http.at, '/', http.len) != NULL ? "" : "http://", (int)http.len,
                     (const char *)http.at);
    }
    return url;
}

/* Returns whether server `name` is down. The details of its replicas then add nothing. */
static bool is_down(const struct cluster_snapshot *snap, struct bytes name)
{
    const struct snapshot_server *s = cluster_snapshot_find_server(snap, name);

    return s != NULL && !s->connected && s->info.reply == NULL;
}

/* Returns whether a replica on a running server has a problem or lags. */
static bool needs_details(const struct cluster_snapshot *snap)
{
    const struct resp_value *shards = snap->shards.reply;

    for (const struct resp_value *row = shards + 1; row != shards + shards->span; row += row->span)
        if (!is_replica_healthy(row) && !is_down(snap, row_get_text(row, "name"))) return true;
    for (uint32_t i = 0; i < snap->sites.n; i++)
        if (snap->sites.pairs[i].lag_ms >= SITE_LAG_WARN_MS &&
            !is_down(snap, snap->sites.pairs[i].to))
            return true;
    return false;
}

static void print_status_screen(FILE *out, const struct options *opts,
                                const struct cluster_link *link,
                                const struct cluster_snapshot *snap,
                                const struct cluster_snapshot *before)
{
    char queried_address[CONFIG_ENDPOINT_TEXT_MAX], target_address[CONFIG_ENDPOINT_TEXT_MAX],
        took[UNIT_TEXT_MAX];
    char text[STATUS_TEXT_MAX];

    print_summary(out, opts, snap);
    endpoint_format(&link->servers[link->current], queried_address);
    endpoint_format(&opts->target.server, target_address);
    snprintf(text, sizeof text,
             "%u of %u servers connected, %u keyspace%s, %u shard%s, feature level %llu "
             "(via %s in %s%s%s%s)",
             snap->n_connected, snap->n_servers, snap->n_keyspaces, plural(snap->n_keyspaces),
             snap->n_shards, plural(snap->n_shards),
             (unsigned long long)cluster_snapshot_feature_level(snap), queried_address,
             format_human_duration(snap->took_ms, took), link->current != 0 ? "; " : "",
             link->current != 0 ? target_address : "",
             link->current != 0 ? " is unreachable or has no majority" : "");
    print_styled_line(out, opts, STYLE_PLAIN, 2, text);
    if (dashboard_url(snap, text)[0] != 0) {
        fputs("dashboard: ", out);
        print_styled_line(out, opts, STYLE_PLAIN, 2, text);
    }
    fputc('\n', out);
    const bool compact = !opts->all && !needs_details(snap);
    bool shows_all_columns = print_servers(out, snap, before, opts, compact);
    print_problem_list(out, snap, opts);
    differing_settings_print(out, snap);
    secrets_print_table(out, snap, compact, opts->coloured);
    fputc('\n', out);
    shows_all_columns = print_keyspaces(out, snap, opts, compact) && shows_all_columns;
    reshard_status_print(out, snap);
    eviction_table_print(out, snap, opts->coloured);
    mirror_table_print(out, snap, opts->coloured);
    backup_table_print(out, snap, opts->coloured);
    region_table_print(out, snap, opts->coloured);
    if (compact) {
        fputs("\n  --all shows shards, replication details and all columns\n", out);
        return;
    }
    fputc('\n', out);
    shows_all_columns = print_shards(out, snap, opts) && shows_all_columns;
    if (snap->sites.n > 0) {
        fputc('\n', out);
        shows_all_columns = site_backlogs_print(&snap->sites, out, opts->all, opts->coloured) &&
                            shows_all_columns;
    }
    struct acceptor_summaries acceptors = acceptor_summaries_collect(snap->shards.reply);
    if (acceptors.n > 0) {
        fputc('\n', out);
        shows_all_columns = acceptor_summaries_print(&acceptors, out, opts->all, opts->coloured) &&
                            shows_all_columns;
    }
    acceptor_summaries_free(&acceptors);
    if (!shows_all_columns) fputs("\n  --all shows more columns\n", out);
}

/* ---- JSON output ---- */

/* Prints one server as a JSON object. "to_go" and "dialled" are the old names of
 * "shards_remaining" and "client_reachable", and are kept for existing scripts. */
static void add_server_json(struct buf *doc, const struct snapshot_server *s)
{
    json_open(doc, NULL, '{');
    json_add_text(doc, "name", s->name);
    json_add_text(doc, "address", s->address);
    json_add_text(doc, "http", row_get_text(s->row, "http"));
    json_add_text(doc, "id", s->id);
    json_add_text(doc, "flags", s->flags);
    json_add_text(doc, "state", row_get_text(s->row, "state"));
    json_add_text(doc, "region", row_get_text(s->row, "region"));
    json_add_text(doc, "zone", row_get_text(s->row, "zone"));
    json_add_int(doc, "to_go", row_get_integer(s->row, "to-go"));
    json_add_uint(doc, "rollback_files", server_info_number(s, "rollback_files"));
    json_add_uint(doc, "rollback_entries", server_info_number(s, "rollback_entries"));
    json_add_uint(doc, "wal_retention_seconds", server_info_number(s, "wal_retention_seconds"));
    json_add_uint(doc, "wal_retained_bytes", server_info_number(s, "wal_retained_bytes"));
    json_add_uint(doc, "wal_retained_limit_bytes",
                  server_info_number(s, "wal_retained_limit_bytes"));
    json_add_int(doc, "level", row_get_integer(s->row, "level"));
    json_add_uint(doc, "used_memory", server_info_number(s, "used_memory"));
    json_add_bool(doc, "connected", s->connected);
    json_add_int(doc, "shards_remaining", row_get_integer(s->row, "to-go"));
    json_add_bool(doc, "client_reachable", s->info.reply != NULL);
    secrets_add_json(doc, s);
    json_add_rows(doc, "broken_links", value_map_get(s->row, "broken-links"));
    json_add_uint(doc, "transactions_in_doubt", server_info_number(s, "transactions_in_doubt"));
    json_add_uint(doc, "leads", s->n_led_shards);
    json_add_uint(doc, "locks_held", server_info_number(s, "locks_held"));
    json_add_uint(doc, "locks_waiting", server_info_number(s, "locks_waiting"));
    json_add_bool(doc, "dialled", s->info.reply != NULL);
    json_close(doc, '}');
}

static void print_status_json(FILE *out, const struct cluster_snapshot *snap)
{
    struct buf doc = json_begin();
    char url[STATUS_TEXT_MAX], advice[STATUS_TEXT_MAX];

    json_open(&doc, NULL, '{');
    json_add_uint(&doc, "level", cluster_snapshot_feature_level(snap));
    json_open(&doc, "servers", '[');
    for (uint32_t i = 0; i < snap->n_servers; i++)
        add_server_json(&doc, &snap->servers[i]);
    json_close(&doc, ']');
    json_open(&doc, "keyspaces", '[');
    for (uint32_t i = 0; i < snap->n_keyspaces; i++) {
        const struct bytes name = row_get_text(snap->keyspace_infos[i].reply, "name");
        json_open(&doc, NULL, '{');
        json_add_text(&doc, "name", name);
        json_add_map(&doc, "policy", snap->keyspace_infos[i].reply);
        /* The health is null if the server is too old to support KEYSPACE HEALTH. */
        json_add_map(&doc, "health", cluster_snapshot_health_row(snap, name));
        json_close(&doc, '}');
    }
    json_close(&doc, ']');
    json_open(&doc, "attention", '[');
    for (uint32_t i = 0; i < snap->n_problems; i++)
        json_add_str(&doc, NULL, snap->problems[i].text);
    json_close(&doc, ']');
    json_open(&doc, "problems", '[');
    for (uint32_t i = 0; i < snap->diagnosis.n_problems; i++)
        problem_put_json(&snap->diagnosis.problems[i], &doc);
    json_close(&doc, ']');
    json_add_rows(&doc, "shards", snap->shards.reply);
    site_backlogs_add_json(&doc, "sites", &snap->sites);
    site_backlogs_add_json(&doc, "replication", &snap->sites);
    backup_status_add_json(&doc, snap);
    setting_differences_put_json(snap->diagnosis.servers, snap->diagnosis.n_servers, &doc);
    json_add_int(&doc, "code", snap->code);
    json_add_str(&doc, "summary", snap->summary);
    json_add_str(&doc, "headline", snap->headline);
    json_add_str(&doc, "help", adapt_advice(snap->help, advice));
    json_add_text(&doc, "command", hints_adapt_command(snap->command));
    json_add_str(&doc, "dashboard", dashboard_url(snap, url));
    json_add_int(&doc, "since_ms", snap->since_ms);
    json_add_map(&doc, "members", cluster_snapshot_health_row(snap, BYTES_OF("(meta)")));
    json_close(&doc, '}');
    json_print_line(out, &doc);
}

/* ---- running once or with --watch ---- */

static void print_snapshot(FILE *out, const struct options *opts, const struct cluster_link *link,
                           const struct cluster_snapshot *snap,
                           const struct cluster_snapshot *before)
{
    if (opts->json)
        print_status_json(out, snap);
    else
        print_status_screen(out, opts, link, snap, before);
}

/* Replaces *snap with the cluster state as seen by the first other server that can reach
 * a majority, if there is such a server. The queried server may be partitioned while the
 * rest of the cluster works. */
static void query_other_servers(struct cluster_link *link, struct cluster_snapshot *snap)
{
    const uint32_t first_server = link->current;
    const unsigned timeout_ms = link->timeout_ms;

    link->timeout_ms = OTHER_SERVER_TIMEOUT_MS;
    for (uint32_t i = 0; i < link->n_servers; i++) {
        struct cluster_snapshot other;
        if (i == first_server || !link_connect_by_index(link, i) ||
            !cluster_snapshot_fetch(&other, link))
            continue;
        if (cluster_snapshot_has_majority(&other)) {
            cluster_snapshot_free(snap);
            *snap = other;
            link->timeout_ms = timeout_ms;
            return;
        }
        cluster_snapshot_free(&other);
    }
    link_close(link);
    link->current = first_server;
    link->timeout_ms = timeout_ms;
}

static int report_no_reply(const struct options *opts, const struct cluster_link *link)
{
    if (opts->json) {
        struct buf doc = json_begin();
        json_open(&doc, NULL, '{');
        json_add_int(&doc, "code", STATUS_UNAVAILABLE);
        json_add_str(&doc, "error", link->error);
        json_close(&doc, '}');
        json_print_line(stdout, &doc);
    }
    print_problem("%s", link->error);
    return STATUS_UNAVAILABLE;
}

static int print_status_once(const struct options *opts, struct cluster_link *link)
{
    struct cluster_snapshot snap;

    if (!link_open(link, &opts->target, CALL_TIMEOUT_MS) || !cluster_snapshot_fetch(&snap, link))
        return report_no_reply(opts, link);
    if (!cluster_snapshot_has_majority(&snap)) query_other_servers(link, &snap);
    print_snapshot(stdout, opts, link, &snap, NULL);
    const int code = (int)snap.code;
    cluster_snapshot_free(&snap);
    return code;
}

static void print_no_reply(FILE *out, const struct options *opts, const struct cluster_link *link)
{
    if (opts->json) {
        struct buf doc = json_begin();
        json_open(&doc, NULL, '{');
        json_add_str(&doc, "error", link->error);
        json_close(&doc, '}');
        json_print_line(out, &doc);
        return;
    }
    set_text_style(out, opts->coloured, STYLE_ERROR);
    fputs("no server replies: ", out);
    print_escaped(out, bytes_of_str(link->error));
    set_text_style(out, opts->coloured, STYLE_PLAIN);
    fprintf(out, "\n\nretrying this server and %u other known server%s\n", link->n_servers - 1,
            plural(link->n_servers - 1));
}

/* Fetches the cluster's state through the current server, or through each other known
 * server until one replies. Returns false if no server replies. */
static bool query_any_server(struct cluster_link *link, struct cluster_snapshot *snap)
{
    for (uint32_t i = 0; i < link->n_servers; i++) {
        if ((link->is_open || link_reconnect(link)) && cluster_snapshot_fetch(snap, link)) {
            if (!cluster_snapshot_has_majority(snap)) query_other_servers(link, snap);
            return true;
        }
        link_close(link);
        link->current = (link->current + 1) % link->n_servers;
    }
    return false;
}

static int print_status_repeatedly(const struct options *opts, struct cluster_link *link)
{
    struct cluster_snapshot before = {.n_servers = 0}, now;
    struct watch_screen watch;

    /* The first connection must succeed, so that a wrong address is reported instead of
     * retried forever. */
    if (!link_open(link, &opts->target, WATCH_TIMEOUT_MS)) return report_no_reply(opts, link);
    watch_screen_init(&watch, !opts->json && isatty(STDOUT_FILENO) != 0);
    for (bool has_previous = false;;) {
        const bool has_snapshot = query_any_server(link, &now);
        FILE *out = watch_screen_begin_frame(&watch);
        if (has_snapshot)
            print_snapshot(out, opts, link, &now, has_previous ? &before : NULL);
        else
            print_no_reply(out, opts, link);
        if (!opts->json && !watch.in_place) fputc('\n', out);
        watch_screen_draw_and_sleep(&watch, opts->interval_ms);
        if (!has_snapshot) continue;
        cluster_snapshot_free(&before);
        before = now;
        has_previous = true;
    }
}

static int parse_watch_interval(struct options *opts, const struct arg_list *words)
{
    if (words->n == 0) return 0;
    char *end = NULL;
    uint64_t ns;
    const bool is_duration = parse_duration(bytes_of_str(words->items[0]), &ns);
    const double s = is_duration ? (double)ns / 1e9 : strtod(words->items[0], &end);

    if (!opts->watch || words->n > 1)
        return usage_error("status: unknown argument '%s'; see `sennit status --help`",
                           words->items[words->n - 1]);
    if ((!is_duration && *end != 0) || !(s >= 0.1 && s <= 3600))
        return usage_error("status: --watch takes seconds from 0.1 to 3600, not '%s'",
                           words->items[0]);
    opts->interval_ms = (unsigned)(s * 1000);
    return 0;
}

int command_status(int n, const char *const *args)
{
    static struct cluster_link link; /* Static because it is too large for the stack. */
    struct options opts = {.target = cli_target_default(),
                           .interval_ms = WATCH_INTERVAL_DEFAULT_MS};
    const char *color = NULL;
    const struct cli_option options[] = {
        {"--json", .flag = &opts.json},
        {"--watch", .flag = &opts.watch},
        {"--all", .flag = &opts.all},
        {"--color", .value = &color, .value_hint = "auto, always or never"}};
    const struct command_syntax syntax = {"status", options, 4, &opts.target};
    struct arg_list words;

    if (has_help_flag(n, args)) {
        fputs(help, stdout);
        return 0;
    }
    int rc = cli_parse_args(&syntax, n, args, &words);
    if (rc == 0) rc = parse_watch_interval(&opts, &words);
    if (rc == 0) rc = parse_color_option("status", color, &opts.coloured);
    if (rc != 0) return rc;
    const int code = opts.watch ? print_status_repeatedly(&opts, &link)
                                : print_status_once(&opts, &link);
    link_close(&link);
    return code;
}
