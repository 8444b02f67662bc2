/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit status`, which prints the cluster's state (cluster_snapshot.h) as
 * text or JSON, once or repeatedly.
 *
 * A healthy cluster gets the compact screen, which has only the summary, the servers and
 * the keyspaces. With --all, or if there is any problem, the screen also has the shards
 * and the MODE multi and MODE paxos tables. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/text.h"
#include "cli/cli.h"
#include "cli/grid.h"
#include "cli/hints.h"
#include "cli/json.h"
#include "cli/status/cluster_snapshot.h"
#include "cli/status/eviction_status.h"
#include "cli/status/mirror_status.h"
#include "cli/status/paxos_status.h"
#include "cli/status/region_status.h"
#include "cli/status/reshard_status.h"
#include "cli/status/secret_status.h"
#include "cli/status/watch.h"
#include "cli/units.h"

enum {
    WATCH_MS = 1000,
    /* Timeout of each query under --watch. Long enough for SHARD LIST, which may wait one
     * second for an unreachable server. */
    WATCH_TIMEOUT_MS = 3000,
    /* Timeout for each additional server that is queried when the first server cannot
     * reach a majority. The timeout is short, because those servers may well be down. */
    ELSEWHERE_MS = 1000,
    /* In the short output for a healthy cluster, tables omit optional columns to fit this
     * width, even if the output is a pipe. */
    COMPACT_COLUMNS = 100,
    /* If the cluster has more replicas than this, the shard table lists the healthy
     * replicas only with --all. */
    ROWS_SHOWN = 48,
};

static const char help[] =
    "usage: sennit status [--json] [--watch [SECONDS]] [--all]\n"
    "\n"
    "  Shows whether every keyspace is writable, how many more servers may fail, and\n"
    "  what to do about each problem, with a command to run if one helps. Then lists\n"
    "  the servers and keyspaces. Shard and replication details appear if there is a\n"
    "  problem, or with --all. Red text needs action; yellow text is a warning.\n"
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
    struct target target;
    bool json, watch, all, coloured;
    unsigned pause_ms;
};

/* ---- servers ---- */

/* Returns the rate per second of an INFO counter between two snapshots, as text. The text
 * is empty if the rate is not known yet. */
static struct bytes rate_of(const struct cluster_snapshot *snap,
                            const struct cluster_snapshot *before, const struct snapshot_server *s,
                            const char *field, char text[UNIT_TEXT_MAX])
{
    for (uint32_t i = 0; before != NULL && i < before->n_servers; i++) {
        const struct snapshot_server *then = &before->servers[i];
        if (!bytes_equal(then->name, s->name) || then->info.reply == NULL) continue;
        const uint64_t now = snapshot_info_number(s, field),
                       old = snapshot_info_number(then, field);
        if (s->info.reply == NULL || now < old || snap->at_ms <= before->at_ms) break;
        return bytes_of_str(
            rate_text((double)(now - old) * 1000 / (double)(snap->at_ms - before->at_ms), text));
    }
    return BYTES_OF("");
}

static struct bytes state_of(const struct snapshot_server *s)
{
    if (s->connected) return row_text(s->row, "state");
    return s->info.reply != NULL ? BYTES_OF("partitioned") : BYTES_OF("unreachable");
}

/* Adds a cell with an INFO counter. Zero becomes an empty cell, so that a column of zeros
 * is omitted. */
static void put_count(struct grid *g, const struct snapshot_server *s, const char *field,
                      enum grid_tone tone)
{
    const uint64_t n = snapshot_info_number(s, field);

    if (n > 0)
        grid_putf(g, tone, "%llu", (unsigned long long)n);
    else
        grid_put(g, BYTES_OF(""), TONE_PLAIN);
}

static void put_server(struct grid *g, const struct cluster_snapshot *snap,
                       const struct cluster_snapshot *before, const struct snapshot_server *s)
{
    const bool stays = bytes_equal(row_text(s->row, "state"), BYTES_OF("active"));
    const int64_t level = row_number(s->row, "level");
    char text[UNIT_TEXT_MAX];

    grid_put(g, s->name, TONE_PLAIN);
    grid_put(g, s->address, TONE_PLAIN);
    grid_put(g, state_of(s), !s->connected ? TONE_BAD : stays ? TONE_PLAIN : TONE_WARN);
    grid_put(g, row_text(s->row, "region"), TONE_PLAIN);
    grid_put(g, row_text(s->row, "zone"), TONE_PLAIN);
    grid_put(g, row_text(s->row, "replicas"), TONE_PLAIN);
    grid_putf(g, TONE_PLAIN, "%u", s->leads);
    grid_put(g, stays ? BYTES_OF("") : row_text(s->row, "to-go"), TONE_WARN);
    grid_put(g, level > 0 ? row_text(s->row, "level") : BYTES_OF(""), TONE_PLAIN);
    if (s->info.reply == NULL) {
        for (int i = 0; i < 9; i++)
            grid_put(g, BYTES_OF(""), TONE_PLAIN);
        return;
    }
    grid_putf(g, TONE_PLAIN, "%llu",
              (unsigned long long)snapshot_info_number(s, "connected_clients"));
    grid_put(g, rate_of(snap, before, s, "total_commands_processed", text), TONE_PLAIN);
    grid_putf(g, TONE_PLAIN, "%s", size_text(snapshot_info_number(s, "used_memory"), text));
    grid_putf(g, TONE_PLAIN, "%s",
              time_text(snapshot_info_number(s, "uptime_in_seconds") * 1000, text));
    const uint64_t log_s = snapshot_info_number(s, "wal_retention_seconds");
    grid_putf(g, TONE_PLAIN, "%s",
              snapshot_info_text(s, "wal_retention_seconds").len > 0 ? time_text(log_s * 1000, text)
                                                                     : "");
    put_count(g, s, "locks_held", TONE_PLAIN);
    put_count(g, s, "locks_waiting", TONE_PLAIN);
    put_count(g, s, "transactions_in_doubt", TONE_WARN);
    put_count(g, s, "rollback_files", TONE_WARN);
}

/* Lists the servers that are connected to the cluster but that the CLI cannot reach. Only
 * their load figures are missing, because the queried server reports their replicas. */
static void print_not_dialled(FILE *out, const struct cluster_snapshot *snap, uint32_t width)
{
    char text[NOTE_TEXT_MAX];
    const char *denial = "";
    size_t len = 0;

    for (uint32_t i = 0; i < snap->n_servers && len < sizeof text; i++) {
        const struct snapshot_server *s = &snap->servers[i];
        if (!s->connected || s->info.reply != NULL) continue;
        if (denial[0] == 0) denial = s->denial;
        len += (size_t)snprintf(text + len, sizeof text - len, "%s%.*s",
                                len > 0          ? ", "
                                : denial[0] != 0 ? "no load figures for "
                                                 : "no load figures, because the client address is "
                                                   "unreachable from here or needs a password: ",
                                (int)s->name.len, (const char *)s->name.at);
    }
    if (len == 0) return;
    if (denial[0] != 0 && len < sizeof text)
        snprintf(text + len, sizeof text - len, ": %s", denial);
    fputs("  ", out);
    print_wrapped(out, width, 2, text);
    fputc('\n', out);
    hints_print(out, denial);
}

static bool print_servers(FILE *out, const struct cluster_snapshot *snap,
                          const struct cluster_snapshot *before, const struct options *opts,
                          bool compact)
{
    static const struct grid_column columns[] = {{"SERVER", GRID_TEXT},
                                                 {"ADDRESS", GRID_TEXT},
                                                 {"STATE", GRID_TEXT},
                                                 {"REGION", GRID_TEXT},
                                                 {"ZONE", GRID_TEXT},
                                                 {"REPLICAS", GRID_NUMBER | GRID_EXTRA},
                                                 {"LEADS", GRID_NUMBER},
                                                 {"TO MOVE", GRID_NUMBER},
                                                 {"LEVEL", GRID_NUMBER | GRID_EXTRA},
                                                 {"CLIENTS", GRID_NUMBER},
                                                 {"COMMANDS", GRID_NUMBER},
                                                 {"MEMORY", GRID_NUMBER},
                                                 {"UPTIME", GRID_NUMBER | GRID_EXTRA},
                                                 {"LOG", GRID_NUMBER | GRID_EXTRA},
                                                 {"LOCKS", GRID_NUMBER | GRID_EXTRA},
                                                 {"WAITING", GRID_NUMBER | GRID_EXTRA},
                                                 {"IN DOUBT", GRID_NUMBER},
                                                 {"ROLLBACK", GRID_NUMBER}};
    struct grid g = grid_new(columns, sizeof columns / sizeof columns[0]);

    g.all = opts->all;
    if (compact) g.extras_width = COMPACT_COLUMNS;
    for (uint32_t i = 0; i < snap->n_servers; i++)
        put_server(&g, snap, before, &snap->servers[i]);
    const bool whole = grid_print(&g, out, opts->coloured);
    print_not_dialled(out, snap, g.width);
    grid_free(&g);
    return whole;
}

/* ---- keyspaces ---- */

static void put_health(struct grid *g, const struct value *health)
{
    const int64_t left = row_number(health, "failures_left"),
                  most = row_number(health, "failures_most");
    const bool reads = row_number(health, "readable") == 1,
               writes = row_number(health, "writable") == 1;

    /* Older servers do not support KEYSPACE HEALTH, so leave the three health cells
     * empty. */
    if (health == NULL) {
        for (int i = 0; i < 3; i++)
            grid_put(g, BYTES_OF(""), TONE_PLAIN);
        return;
    }
    grid_put(g, reads ? BYTES_OF("yes") : BYTES_OF("no"), reads ? TONE_PLAIN : TONE_BAD);
    grid_put(g, writes ? BYTES_OF("yes") : BYTES_OF("no"), writes ? TONE_PLAIN : TONE_BAD);
    grid_put(g, left >= 0 ? row_text(health, "failures_left") : BYTES_OF(""),
             left == 0 && most > 0 ? TONE_WARN : TONE_PLAIN);
}

/* Adds two table cells for a keyspace: its CONFLICT option, and its rate of conflicting
 * writes. Both cells are empty unless the keyspace is MODE multi. */
static void put_conflicts(struct grid *g, const struct cluster_snapshot *snap,
                          const struct value *info)
{
    const struct site_sums sums = sites_sum(snap->shards.reply, row_text(info, "name"));

    grid_put(g, row_text(info, "conflict"), TONE_PLAIN);
    if (row_text(info, "conflict").len > 0)
        grid_putf(g, TONE_PLAIN, "%lld/min", (long long)sums.conflicts_minute);
    else
        grid_put(g, BYTES_OF(""), TONE_PLAIN);
}

static void put_policy(struct grid *g, const struct cluster_snapshot *snap,
                       const struct value *info)
{
    const bool primary = bytes_equal(row_text(info, "mode"), BYTES_OF("primary"));
    const bool multi = bytes_equal(row_text(info, "mode"), BYTES_OF("multi"));
    const bool paxos = bytes_equal(row_text(info, "mode"), BYTES_OF("paxos"));
    const struct bytes state = row_text(info, "state");
    const int64_t maxlag = row_number(info, "maxlag"), learners = row_number(info, "learners"),
                  unsettled = row_number(info, "unsettled");
    char text[UNIT_TEXT_MAX];

    grid_put(g, row_text(info, "name"), TONE_PLAIN);
    put_health(g, snapshot_health(snap, row_text(info, "name")));
    grid_put(g, row_text(info, "mode"), TONE_PLAIN);
    grid_put(g,
             primary ? row_text(info, "ack")
             : multi ? BYTES_OF("one server")
                     : BYTES_OF("majority"),
             TONE_PLAIN);
    grid_put(g, primary || multi ? row_text(info, "durability") : BYTES_OF("fsync"), TONE_PLAIN);
    grid_put(g, row_text(info, "failover"), TONE_PLAIN);
    grid_put(g, paxos ? BYTES_OF("linearizable") : row_text(info, "read"), TONE_PLAIN);
    grid_put(g, maxlag > 0 ? bytes_of_str(time_text((uint64_t)maxlag, text)) : BYTES_OF(""),
             TONE_PLAIN);
    grid_put(g, row_text(info, "replicas"), TONE_PLAIN);
    grid_put(g, learners > 0 ? row_text(info, "learners") : BYTES_OF(""), TONE_PLAIN);
    grid_put(g, row_text(info, "shards"), TONE_PLAIN);
    put_conflicts(g, snap, info);
    grid_put(g, unsettled > 0 ? row_text(info, "unsettled") : BYTES_OF(""), TONE_WARN);
    if (!bytes_equal(state, BYTES_OF("active")))
        grid_put(g, state, TONE_WARN);
    else
        grid_put(g, bytes_of_str(row_text(info, "mirror").len > 0 ? "mirror (read-only)" : ""),
                 TONE_PLAIN);
}

static bool print_keyspaces(FILE *out, const struct cluster_snapshot *snap,
                            const struct options *opts, bool compact)
{
    static const struct grid_column columns[] = {{"KEYSPACE", GRID_TEXT},
                                                 {"READS", GRID_TEXT},
                                                 {"WRITES", GRID_TEXT},
                                                 {"MAY FAIL", GRID_NUMBER},
                                                 {"MODE", GRID_TEXT},
                                                 {"ACK", GRID_TEXT},
                                                 {"DURABILITY", GRID_TEXT | GRID_EXTRA},
                                                 {"FAILOVER", GRID_TEXT | GRID_EXTRA},
                                                 {"READ", GRID_TEXT | GRID_EXTRA},
                                                 {"MAXLAG", GRID_NUMBER | GRID_EXTRA},
                                                 {"REPLICAS", GRID_NUMBER | GRID_EXTRA},
                                                 {"LEARNERS", GRID_NUMBER | GRID_EXTRA},
                                                 {"SHARDS", GRID_NUMBER | GRID_EXTRA},
                                                 {"CONFLICT", GRID_TEXT | GRID_EXTRA},
                                                 {"CONFLICTS", GRID_NUMBER},
                                                 {"PENDING SHARDS", GRID_NUMBER},
                                                 {"STATE", GRID_TEXT}};
    struct grid g = grid_new(columns, sizeof columns / sizeof columns[0]);

    g.all = opts->all;
    if (compact) g.extras_width = COMPACT_COLUMNS;
    for (uint32_t i = 0; i < snap->n_keyspaces; i++)
        put_policy(&g, snap, snap->infos[i].reply);
    const bool whole = grid_print(&g, out, opts->coloured);
    grid_free(&g);
    return whole;
}

/* ---- shards ---- */

static bool row_is_healthy(const struct value *row)
{
    const struct bytes role = row_text(row, "role");
    const bool is_led = row_number(row, "leader") > 0 || row_is_authoritative(row);

    return row_text(row, "trouble").len == 0 && row_number(row, "lag") < LAG_WARN && is_led &&
           !bytes_equal(role, BYTES_OF("candidate")) && !bytes_equal(role, BYTES_OF("unknown"));
}

static void put_number(struct grid *g, const struct value *row, const char *name, int64_t from,
                       enum grid_tone tone)
{
    const int64_t v = row_number(row, name);

    grid_put(g, v >= from ? row_text(row, name) : BYTES_OF(""), tone);
}

/* Returns the problem text of a replica. The text is empty if the replica's server is
 * unreachable, because that is reported once per server. */
static struct bytes problem_of(const struct cluster_snapshot *snap, const struct value *row)
{
    const struct snapshot_server *s = snapshot_server_named(snap, row_text(row, "name"));

    return s != NULL && !s->connected ? BYTES_OF("") : row_text(row, "trouble");
}

static void put_replica(struct grid *g, const struct cluster_snapshot *snap,
                        const struct value *row)
{
    const struct bytes role = row_text(row, "role");
    const bool behind = row_number(row, "lag") >= LAG_WARN;
    char text[UNIT_TEXT_MAX];

    grid_put(g, row_text(row, "shard"), TONE_PLAIN);
    grid_put(g, row_text(row, "name"), TONE_PLAIN);
    grid_put(g, row_text(row, "keyspace"), TONE_PLAIN);
    grid_put(g, row_text(row, "slots"), TONE_PLAIN);
    grid_put(g, role,
             bytes_equal(role, BYTES_OF("unknown")) || bytes_equal(role, BYTES_OF("candidate"))
                 ? TONE_WARN
                 : TONE_PLAIN);
    put_number(g, row, "epoch", 1, TONE_PLAIN);
    put_number(g, row, "term", 1, TONE_PLAIN);
    put_number(g, row, "applied", 0, TONE_PLAIN);
    put_number(g, row, "lag", 0, behind ? TONE_WARN : TONE_PLAIN);
    const int64_t keys = row_number(row, "keys");
    grid_put(g, keys >= 0 ? bytes_of_str(count_text((uint64_t)keys, text)) : BYTES_OF(""),
             TONE_PLAIN);
    grid_put(g, problem_of(snap, row), TONE_BAD);
}

static bool print_shards(FILE *out, const struct cluster_snapshot *snap, const struct options *opts)
{
    static const struct grid_column columns[] = {{"SHARD", GRID_NUMBER},
                                                 {"SERVER", GRID_TEXT},
                                                 {"KEYSPACE", GRID_TEXT},
                                                 {"SLOTS", GRID_TEXT | GRID_EXTRA},
                                                 {"ROLE", GRID_TEXT},
                                                 {"EPOCH", GRID_NUMBER | GRID_EXTRA},
                                                 {"TERM", GRID_NUMBER | GRID_EXTRA},
                                                 {"APPLIED", GRID_NUMBER},
                                                 {"LAG", GRID_NUMBER},
                                                 {"KEYS", GRID_NUMBER},
                                                 {"PROBLEM", GRID_TEXT}};
    struct grid g = grid_new(columns, sizeof columns / sizeof columns[0]);
    const uint32_t n = snap->shards.reply->kind == VALUE_ARRAY ? snap->shards.reply->n : 0;
    const struct value *row = snap->shards.reply + 1;
    uint32_t left_out = 0;
    bool whole = true;

    g.all = opts->all;
    g.n_names = 2;
    for (uint32_t i = 0; i < n; i++, row += row->span) {
        if (n > ROWS_SHOWN && !opts->all && row_is_healthy(row))
            left_out++;
        else
            put_replica(&g, snap, row);
    }
    if (left_out < n) whole = grid_print(&g, out, opts->coloured);
    if (left_out > 0)
        fprintf(out, "  %u of %u replicas are healthy and not shown; --all shows them\n", left_out,
                n);
    grid_free(&g);
    return whole;
}

/* ---- the screen ---- */

static void print_toned(FILE *out, const struct options *opts, enum grid_tone tone, uint32_t indent,
                        const char *text)
{
    tone_set(out, opts->coloured && tone != TONE_PLAIN, tone);
    print_wrapped(out, screen_width(), indent, text);
    tone_set(out, opts->coloured && tone != TONE_PLAIN, TONE_PLAIN);
    fputc('\n', out);
}

static void print_notes(FILE *out, const struct cluster_snapshot *snap, const struct options *opts)
{
    uint32_t shown = 0;

    for (uint32_t i = 0; i < snap->n_notes; i++) {
        char text[NOTE_TEXT_MAX + 8];
        if (strcmp(snap->notes[i].text, snap->summary) == 0)
            /* Skip a problem that the summary line already states. */
            continue;
        snprintf(text, sizeof text, "  ! %s", snap->notes[i].text);
        print_toned(out, opts, snap->notes[i].tone, 4, text);
        shown++;
    }
    if (shown > 0) fputc('\n', out);
}

static const char *plural(uint32_t n)
{
    return n == 1 ? "" : "s";
}

/* Prints the one-sentence health summary, followed by advice if there is any. */
static void print_summary(FILE *out, const struct options *opts,
                          const struct cluster_snapshot *snap)
{
    char text[NOTE_TEXT_MAX + 32];

    snprintf(text, sizeof text, "%s%s",
             snap->code == STATUS_HEALTHY && snap->n_notes == 0 ? "healthy: " : "", snap->summary);
    print_toned(out, opts, snap->tone, 2, text);
    if (snap->help[0] == 0) return;
    snprintf(text, sizeof text, "  to do: %s", snap->help);
    print_toned(out, opts, TONE_PLAIN, 9, text);
    hints_print(out, snap->help);
    if (snap->command.len == 0) return;
    /* The command is not wrapped, so that it can be copied. */
    fputs("    run: ", out);
    print_escaped(out, hints_adapt_command(snap->command));
    fputc('\n', out);
}

/* Writes the URL of the dashboard on the queried server, or else on any connected server.
 * The text is empty if no such server has an HTTP address. */
static const char *dashboard_url(const struct cluster_snapshot *snap, char url[NOTE_TEXT_MAX])
{
    url[0] = 0;
    for (uint32_t i = 0; i < snap->n_servers; i++) {
        const struct snapshot_server *s = &snap->servers[i];
        const struct bytes http = row_text(s->row, "http");
        const bool is_queried = s->flags.len >= 6 && memcmp(s->flags.at, "myself", 6) == 0;
        if (http.len > 0 && s->connected && (url[0] == 0 || is_queried))
            snprintf(url, NOTE_TEXT_MAX, "%s%.*s/",
                     memchr(http.at, '/', http.len) != NULL ? "" : "http://", (int)http.len,
                     (const char *)http.at);
    }
    return url;
}

/* Returns whether the snapshot has any problem, in which case the details are printed. */
static bool has_problem(const struct cluster_snapshot *snap)
{
    const struct value *shards = snap->shards.reply;

    if (snap->tone != TONE_PLAIN || snap->n_notes > 0) return true;
    for (const struct value *row = shards + 1; row != shards + shards->span; row += row->span)
        if (!row_is_healthy(row)) return true;
    for (uint32_t i = 0; i < snap->sites.n; i++)
        if (snap->sites.pairs[i].behind_ms >= SITE_LATE_MS) return true;
    return false;
}

static void print_screen(FILE *out, const struct options *opts, const struct link *link,
                         const struct cluster_snapshot *snap, const struct cluster_snapshot *before)
{
    char from[CONFIG_ENDPOINT_TEXT_MAX], named[CONFIG_ENDPOINT_TEXT_MAX], took[UNIT_TEXT_MAX];
    char text[NOTE_TEXT_MAX];

    print_summary(out, opts, snap);
    endpoint_format(&link->servers[link->at], from);
    endpoint_format(&opts->target.server, named);
    snprintf(text, sizeof text,
             "%u of %u servers connected, %u keyspace%s, %u shard%s, feature level %llu "
             "(via %s in %s%s%s%s)",
             snap->n_connected, snap->n_servers, snap->n_keyspaces, plural(snap->n_keyspaces),
             snap->n_shards, plural(snap->n_shards),
             (unsigned long long)snapshot_feature_level(snap), from, time_text(snap->took_ms, took),
             link->at != 0 ? "; " : "", link->at != 0 ? named : "",
             link->at != 0 ? " is unreachable or has no majority" : "");
    print_toned(out, opts, TONE_PLAIN, 2, text);
    if (dashboard_url(snap, text)[0] != 0) {
        fputs("dashboard: ", out);
        print_toned(out, opts, TONE_PLAIN, 2, text);
    }
    fputc('\n', out);
    print_notes(out, snap, opts);
    const bool compact = !opts->all && !has_problem(snap);
    bool whole = print_servers(out, snap, before, opts, compact);
    secrets_print(out, snap, compact, opts->coloured);
    fputc('\n', out);
    whole = print_keyspaces(out, snap, opts, compact) && whole;
    reshard_status_print(out, snap);
    eviction_table_print(out, snap, opts->coloured);
    mirror_table_print(out, snap, opts->coloured);
    region_table_print(out, snap, opts->coloured);
    if (compact) {
        fputs("\n  --all shows shards, replication details and all columns\n", out);
        return;
    }
    fputc('\n', out);
    whole = print_shards(out, snap, opts) && whole;
    if (snap->sites.n > 0) {
        fputc('\n', out);
        whole = sites_print(&snap->sites, out, opts->all, opts->coloured) && whole;
    }
    struct acceptors acceptors = acceptors_of(snap->shards.reply);
    if (acceptors.n > 0) {
        fputc('\n', out);
        whole = acceptors_print(&acceptors, out, opts->all, opts->coloured) && whole;
    }
    acceptors_free(&acceptors);
    if (!whole) fputs("\n  --all shows more columns\n", out);
}

/* ---- JSON output ---- */

/* Prints the "broken_links" field. `links` is NULL if the queried server is too old to
 * report broken links. */
static void json_broken_links(FILE *out, const struct value *links)
{
    fputs("\"broken_links\":", out);
    if (links == NULL)
        fputs("[]", out);
    else
        json_rows(out, links);
    fputc(',', out);
}

/* Prints one server as a JSON object. "to_go" and "dialled" are the old names of
 * "shards_remaining" and "client_reachable", and are kept for existing scripts. */
static void json_server(FILE *out, const struct snapshot_server *s)
{
    fputc('{', out);
    json_field(out, "name", s->name);
    json_field(out, "address", s->address);
    json_field(out, "http", row_text(s->row, "http"));
    json_field(out, "id", s->id);
    json_field(out, "flags", s->flags);
    json_field(out, "state", row_text(s->row, "state"));
    json_field(out, "region", row_text(s->row, "region"));
    json_field(out, "zone", row_text(s->row, "zone"));
    fprintf(out, "\"to_go\":%lld,\"rollback_files\":%llu,\"rollback_entries\":%llu,",
            (long long)row_number(s->row, "to-go"),
            (unsigned long long)snapshot_info_number(s, "rollback_files"),
            (unsigned long long)snapshot_info_number(s, "rollback_entries"));
    fprintf(out, "\"wal_retention_seconds\":%llu,",
            (unsigned long long)snapshot_info_number(s, "wal_retention_seconds"));
    fprintf(out, "\"level\":%lld,\"used_memory\":%llu,\"connected\":%s,",
            (long long)row_number(s->row, "level"),
            (unsigned long long)snapshot_info_number(s, "used_memory"),
            s->connected ? "true" : "false");
    fprintf(out, "\"shards_remaining\":%lld,\"client_reachable\":%s,",
            (long long)row_number(s->row, "to-go"), s->info.reply != NULL ? "true" : "false");
    secrets_json(out, s);
    json_broken_links(out, value_of(s->row, "broken-links"));
    fprintf(out, "\"transactions_in_doubt\":%llu,",
            (unsigned long long)snapshot_info_number(s, "transactions_in_doubt"));
    fprintf(out, "\"leads\":%u,\"locks_held\":%llu,\"locks_waiting\":%llu,\"dialled\":%s}",
            s->leads, (unsigned long long)snapshot_info_number(s, "locks_held"),
            (unsigned long long)snapshot_info_number(s, "locks_waiting"),
            s->info.reply != NULL ? "true" : "false");
}

static void json_health(FILE *out, const struct value *health)
{
    /* `health` is NULL if the server is too old to support KEYSPACE HEALTH. */
    if (health == NULL)
        fputs("null", out);
    else
        json_map(out, health);
}

static void print_json(FILE *out, const struct cluster_snapshot *snap)
{
    char url[NOTE_TEXT_MAX];

    fprintf(out, "{\"level\":%llu,\"servers\":[", (unsigned long long)snapshot_feature_level(snap));
    for (uint32_t i = 0; i < snap->n_servers; i++) {
        if (i > 0) fputc(',', out);
        json_server(out, &snap->servers[i]);
    }
    fputs("],\"keyspaces\":[", out);
    for (uint32_t i = 0; i < snap->n_keyspaces; i++) {
        fputs(i > 0 ? ",{" : "{", out);
        json_field(out, "name", row_text(snap->infos[i].reply, "name"));
        fputs("\"policy\":", out);
        json_map(out, snap->infos[i].reply);
        fputs(",\"health\":", out);
        json_health(out, snapshot_health(snap, row_text(snap->infos[i].reply, "name")));
        fputc('}', out);
    }
    fputs("],\"attention\":[", out);
    for (uint32_t i = 0; i < snap->n_notes; i++) {
        if (i > 0) fputc(',', out);
        json_text(out, bytes_of_str(snap->notes[i].text));
    }
    fputs("],\"shards\":", out);
    json_rows(out, snap->shards.reply);
    fputs(",\"sites\":", out);
    sites_json(&snap->sites, out);
    fputs(",\"replication\":", out);
    sites_json(&snap->sites, out);
    fprintf(out, ",\"code\":%d,", snap->code);
    json_field(out, "summary", bytes_of_str(snap->summary));
    json_field(out, "help", bytes_of_str(snap->help));
    json_field(out, "command", hints_adapt_command(snap->command));
    json_field(out, "dashboard", bytes_of_str(dashboard_url(snap, url)));
    fprintf(out, "\"since_ms\":%lld,", (long long)snap->since_ms);
    fputs("\"members\":", out);
    json_health(out, snapshot_health(snap, BYTES_OF("(meta)")));
    fputs("}\n", out);
}

/* ---- running once or with --watch ---- */

static void print_snapshot(FILE *out, const struct options *opts, const struct link *link,
                           const struct cluster_snapshot *snap,
                           const struct cluster_snapshot *before)
{
    if (opts->json)
        print_json(out, snap);
    else
        print_screen(out, opts, link, snap, before);
}

/* Replaces *snap with the cluster state as seen by the first other server that can reach
 * a majority, if there is such a server. The queried server may be partitioned while the
 * rest of the cluster works. */
static void query_other_servers(struct link *link, struct cluster_snapshot *snap)
{
    const uint32_t asked = link->at;
    const unsigned timeout_ms = link->timeout_ms;

    link->timeout_ms = ELSEWHERE_MS;
    for (uint32_t i = 0; i < link->n_servers; i++) {
        struct cluster_snapshot other;
        if (i == asked || !link_to(link, i) || !snapshot_take(&other, link)) continue;
        if (snapshot_has_majority(&other)) {
            snapshot_free(snap);
            *snap = other;
            link->timeout_ms = timeout_ms;
            return;
        }
        snapshot_free(&other);
    }
    link_close(link);
    link->at = asked;
    link->timeout_ms = timeout_ms;
}

static int report_no_reply(const struct options *opts, const struct link *link)
{
    if (opts->json) {
        printf("{\"code\":%d,\"error\":", STATUS_UNAVAILABLE);
        json_text(stdout, bytes_of_str(link->error));
        puts("}");
    }
    problem("%s", link->error);
    return STATUS_UNAVAILABLE;
}

static int run_once(const struct options *opts, struct link *link)
{
    struct cluster_snapshot snap;

    if (!link_open(link, &opts->target, CALL_TIMEOUT_MS) || !snapshot_take(&snap, link))
        return report_no_reply(opts, link);
    if (!snapshot_has_majority(&snap)) query_other_servers(link, &snap);
    print_snapshot(stdout, opts, link, &snap, NULL);
    const int code = (int)snap.code;
    snapshot_free(&snap);
    return code;
}

static void print_no_reply(FILE *out, const struct options *opts, const struct link *link)
{
    if (opts->json) {
        fputs("{\"error\":", out);
        json_text(out, bytes_of_str(link->error));
        fputs("}\n", out);
        return;
    }
    tone_set(out, opts->coloured, TONE_BAD);
    fputs("no server replies: ", out);
    print_escaped(out, bytes_of_str(link->error));
    tone_set(out, opts->coloured, TONE_PLAIN);
    fprintf(out, "\n\nretrying this server and %u other known server%s\n", link->n_servers - 1,
            plural(link->n_servers - 1));
}

/* Fetches the cluster's state through the current server, or through each other known
 * server until one replies. Returns false if no server replies. */
static bool query_any_server(struct link *link, struct cluster_snapshot *snap)
{
    for (uint32_t i = 0; i < link->n_servers; i++) {
        if ((link->open || link_reconnect(link)) && snapshot_take(snap, link)) {
            if (!snapshot_has_majority(snap)) query_other_servers(link, snap);
            return true;
        }
        link_close(link);
        link->at = (link->at + 1) % link->n_servers;
    }
    return false;
}

static int run_watch(const struct options *opts, struct link *link)
{
    struct cluster_snapshot before = {.n_servers = 0}, now;
    struct watch watch;

    /* The first connection must succeed, so that a wrong address is reported instead of
     * retried forever. */
    if (!link_open(link, &opts->target, WATCH_TIMEOUT_MS)) return report_no_reply(opts, link);
    watch_begin(&watch, !opts->json && isatty(STDOUT_FILENO) != 0);
    for (bool known = false;;) {
        const bool seen = query_any_server(link, &now);
        FILE *out = watch_frame(&watch);
        if (seen)
            print_snapshot(out, opts, link, &now, known ? &before : NULL);
        else
            print_no_reply(out, opts, link);
        if (!opts->json && !watch.in_place) fputc('\n', out);
        watch_show(&watch, opts->pause_ms);
        if (!seen) continue;
        snapshot_free(&before);
        before = now;
        known = true;
    }
}

static int read_pause(struct options *opts, const struct words *words)
{
    if (words->n == 0) return 0;
    char *end = NULL;
    const double s = opts->watch ? strtod(words->all[0], &end) : 0;

    if (!opts->watch || words->n > 1)
        return usage_error("status: unknown argument '%s'; see `sennit status --help`",
                           words->all[words->n - 1]);
    if (end == words->all[0] || *end != 0 || !(s >= 0.1 && s <= 3600))
        return usage_error("status: --watch takes seconds from 0.1 to 3600, not '%s'",
                           words->all[0]);
    opts->pause_ms = (unsigned)(s * 1000);
    return 0;
}

int command_status(int n, const char *const *args)
{
    static struct link link; /* Static because it is too large for the stack. */
    struct options opts = {.target = target_default(), .pause_ms = WATCH_MS};
    const char *color = NULL;
    const struct option options[] = {
        {"--json", .set = &opts.json},
        {"--watch", .set = &opts.watch},
        {"--all", .set = &opts.all},
        {"--color", .value = &color, .wants = "auto, always or never"}};
    const struct grammar grammar = {"status", options, 4, &opts.target};
    struct words words;

    if (wants_help(n, args)) {
        fputs(help, stdout);
        return 0;
    }
    int wrong = read_words(&grammar, n, args, &words);
    if (wrong == 0) wrong = read_pause(&opts, &words);
    if (wrong == 0) wrong = color_choose("status", color, &opts.coloured);
    if (wrong != 0) return wrong;
    const int code = opts.watch ? run_watch(&opts, &link) : run_once(&opts, &link);
    link_close(&link);
    return code;
}
