/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit status`, which prints the cluster's state (cluster_snapshot.h) as
 * text or JSON, once or repeatedly.
 *
 * The compact screen has the summary, the servers, the problems and the keyspaces, so its length
 * does not depend on the number of shards. --all adds the replicas and the MODE multi and
 * MODE paxos tables. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/minmax.h"
#include "cli/cli.h"
#include "cli/status/cluster_tables.h"
#include "cli/status/feature_tables.h"
#include "cli/status/paxos_status.h"
#include "cli/status/reshard_status.h"
#include "cli/status/watch.h"
#include "libclient/hints.h"
#include "libclient/output/json_print.h"

enum {
    WATCH_INTERVAL_DEFAULT_MS = 1000,
    /* Timeout of each query under --watch. Long enough for SHARD LIST, which may wait one
     * second for an unreachable server. */
    WATCH_TIMEOUT_MS = 3000,
    /* Timeout for each additional server that is queried when the first server cannot
     * reach a majority. The timeout is short, because those servers may well be down. */
    OTHER_SERVER_TIMEOUT_MS = 1000,
};

static const char help[] =
    "usage: sennit status [--json] [--watch [SECONDS]] [--all]\n"
    "\n"
    "  Shows whether every keyspace is writable, how many more servers may fail, and\n"
    "  what to do about each problem, with a command to run if one helps. Then lists\n"
    "  the servers and keyspaces. Shard and replication details appear with --all.\n"
    "  Red text needs action; yellow is a warning.\n"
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

/* ---- the screen ---- */

static void print_styled_line(FILE *out, const struct options *opts, enum text_style style,
                              uint32_t indent, const char *text)
{
    set_text_style(out, opts->coloured && style != STYLE_PLAIN, style);
    print_wrapped(out, terminal_width(), indent, text);
    set_text_style(out, opts->coloured && style != STYLE_PLAIN, STYLE_PLAIN);
    fputc('\n', out);
}

/* Returns the length of a problem's text on the screen. The remedy for the health of a keyspace
 * already follows the headline. */
static int shown_len(const struct problem *p)
{
    const bool is_health = p->code == PROBLEM_keyspace_unwritable ||
                           p->code == PROBLEM_keyspace_degraded;

    return is_health ? (int)p->remedy_at - 2 : (int)strlen(p->text);
}

/* Returns whether an earlier problem says the same as `p` about another shard of the same server or
 * keyspace. A replica's own description of its problem follows the first colon. */
static bool repeats_for_another_shard(const struct diagnosis *d, const struct problem *p)
{
    if (p->code != PROBLEM_replica_impaired && p->code != PROBLEM_replica_lagging &&
        p->code != PROBLEM_policy_pending)
        return false;
    for (const struct problem *q = d->problems; q < p; q++)
        if (q->code == p->code && bytes_equal(q->name, p->name) &&
            strcmp(q->text + strcspn(q->text, ":"), p->text + strcspn(p->text, ":")) == 0)
            return true;
    return false;
}

static void print_problem_list(FILE *out, const struct diagnosis *d, const struct options *opts)
{
    uint32_t shown = 0, n_repeated = 0;

    for (uint32_t i = 0; i < d->n_problems; i++) {
        const struct problem *p = &d->problems[i];
        char text[sizeof p->text + 16];
        snprintf(text, sizeof text, "  %s %.*s", p->is_note ? "note:" : "!", shown_len(p), p->text);
        if ((p->is_in_tables && !opts->all) || strcmp(text + 4, d->headline) == 0) continue;
        if (!opts->all && repeats_for_another_shard(d, p)) {
            n_repeated++;
            continue;
        }
        if (shown++ == 0) fputc('\n', out);
        print_styled_line(out, opts,
                          p->is_error  ? STYLE_ERROR
                          : p->is_note ? STYLE_PLAIN
                                       : STYLE_WARNING,
                          4, text);
    }
    if (n_repeated > 0) fprintf(out, "    and %u more like this; --all shows them\n", n_repeated);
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

    snprintf(out, STATUS_TEXT_MAX, "%.*s%.*s", (int)len, advice, BYTES_ARGS(command));
    return out;
}

/* Prints the advice. On a terminal, a command at the end gets its own line. The command is not
 * wrapped, so that it can be copied. */
static void print_advice(FILE *out, const char *advice, bool has_shell_command)
{
    const size_t len = health_find_advice_command(advice);
    char text[STATUS_TEXT_MAX + 32];

    snprintf(text, sizeof text, "  to do: %.*s", (int)(advice[len] != 0 ? len - 1 : len), advice);
    print_wrapped(out, terminal_width(), 9, text);
    if (advice[len] != 0) fputs(terminal_width() > 0 ? "\n    run: " : " ", out);
    print_escaped(out, hints_adapt_command(bytes_of_str(advice + len)));
    fputc('\n', out);
    /* An older server adds no connection options to the command at the end. A hint about any other
     * command in the advice would seem to be about the shell command that follows. */
    if (advice[len] != 0 ? strstr(advice + len, " --server ") == NULL : !has_shell_command)
        hints_print(out, advice);
}

/* Prints the headline, followed by advice if there is any. */
static void print_summary(FILE *out, const struct options *opts, const struct diagnosis *original)
{
    struct diagnosis d = *original;
    const struct problem *discarded = diagnosis_find(&d, PROBLEM_writes_discarded, BYTES_OF(""));
    char text[STATUS_TEXT_MAX + 32];

    /* This changes only the screen, because --json keeps its headline and advice. */
    if (discarded != NULL && !d.has_failure) diagnosis_put_in_headline(&d, discarded);
    const bool is_healthy = d.verdict.level == HEALTH_OK &&
                            (d.n_problems == 0 || d.problems[0].is_note);
    snprintf(text, sizeof text, "%s%s", is_healthy ? "healthy: " : "", d.headline);
    print_styled_line(out, opts,
                      d.verdict.level == HEALTH_UNWRITABLE ? STYLE_ERROR
                      : d.has_failure                      ? STYLE_WARNING
                                                           : STYLE_PLAIN,
                      2, text);
    if (d.verdict.help[0] == 0) return;
    print_advice(out, d.verdict.help, d.verdict.command.len > 0);
    /* A command is not wrapped, so that it can be copied. */
    for (struct bytes c = d.verdict.command; c.len > 0;
         c = pop_item(&d.verdict.more_commands, '\n')) {
        fputs("    run: ", out);
        print_escaped(out, hints_adapt_command(c));
        fputc('\n', out);
    }
}

/* Writes the URL of the dashboard on the queried server, or else on any connected server.
 * The text is empty if no such server has an HTTP address. */
static const char *dashboard_url(const struct cluster_snapshot *snap, char url[STATUS_TEXT_MAX])
{
    url[0] = 0;
    for (uint32_t i = 0; i < snap->n_servers; i++) {
        const struct snapshot_server *s = &snap->servers[i];
        const struct bytes http = row_get_text(s->row, "http");
        const bool is_queried = bytes_equal(s->name, snap->diagnosis.queried);
        if (http.len > 0 && s->connected && (url[0] == 0 || is_queried))
            snprintf(url, STATUS_TEXT_MAX, "%s%.*s/",
                     memchr(http.at, '/', http.len) != NULL ? "" : "http://", BYTES_ARGS(http));
    }
    return url;
}

static void print_status_screen(FILE *out, const struct options *opts,
                                const struct cluster_link *link,
                                const struct cluster_snapshot *snap,
                                const struct cluster_snapshot *before)
{
    char queried_address[CONFIG_ENDPOINT_TEXT_MAX], target_address[CONFIG_ENDPOINT_TEXT_MAX],
        took[UNIT_TEXT_MAX];
    char text[STATUS_TEXT_MAX];

    print_summary(out, opts, &snap->diagnosis);
    endpoint_format(&link->servers[link->current], queried_address);
    endpoint_format(&opts->target.server, target_address);
    snprintf(text, sizeof text,
             "%u of %u servers connected, %u keyspace%s, %u shard%s, feature level %llu "
             "(via %s in %s%s%s%s)",
             snap->n_connected, snap->n_servers, snap->n_keyspaces, plural(snap->n_keyspaces),
             snap->n_shards, plural(snap->n_shards), (unsigned long long)snap->feature_level,
             queried_address, format_human_duration(snap->took_ms, took),
             link->current != 0 ? "; " : "", link->current != 0 ? target_address : "",
             link->current != 0 ? " is unreachable or has no majority" : "");
    print_styled_line(out, opts, STYLE_PLAIN, 2, text);
    if (dashboard_url(snap, text)[0] != 0) {
        fputs("dashboard: ", out);
        print_styled_line(out, opts, STYLE_PLAIN, 2, text);
    }
    struct screen screen = {out, opts->coloured, opts->all, .compact = !opts->all};
    server_table_print(&screen, snap, before);
    print_problem_list(out, &snap->diagnosis, opts);
    server_features_print(&screen, snap);
    keyspace_table_print(&screen, snap);
    reshard_status_print(out, snap);
    keyspace_features_print(&screen, snap);
    if (opts->all) replica_table_print(&screen, snap);
    if (opts->all || has_notable_backlog(snap)) site_backlogs_print(&snap->sites, &screen);
    if (opts->all)
        acceptor_table_print(snap->shards.reply, &screen);
    else
        fputs("\n  --all shows shards, replication details and all columns\n", out);
}

/* ---- JSON output ---- */

/* Appends a numeric INFO field, or 0 if the field is unknown. */
static void add_info_json(struct buf *doc, const struct snapshot_server *s, const char *field)
{
    json_add_int(doc, field, max_i64(server_info_number(s, field), 0));
}

static void add_secret_json(struct buf *doc, const struct snapshot_server *s,
                            const struct diagnosis_server *facts)
{
    if (facts->cluster_secret_fingerprint.len == 0) {
        json_add_null(doc, "cluster_secret");
        return;
    }
    json_open(doc, "cluster_secret", '{');
    json_add_text(doc, "uses", facts->cluster_secret_fingerprint);
    json_add_text(doc, "also_accepts", facts->cluster_secret_second_fingerprint);
    json_add_int(doc, "second_connections",
                 max_i64(server_info_number(s, "cluster_secret_second_connections"), 0));
    json_close(doc, '}');
}

/* Prints one server as a JSON object. "to_go" and "dialled" are the old names of
 * "shards_remaining" and "client_reachable", and are kept for existing scripts. */
static void add_server_json(struct buf *doc, const struct snapshot_server *s,
                            const struct diagnosis_server *facts)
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
    add_info_json(doc, s, "rollback_files");
    add_info_json(doc, s, "rollback_entries");
    add_info_json(doc, s, "wal_retention_seconds");
    add_info_json(doc, s, "wal_retained_bytes");
    add_info_json(doc, s, "wal_retained_limit_bytes");
    json_add_int(doc, "level", row_get_integer(s->row, "level"));
    add_info_json(doc, s, "used_memory");
    json_add_bool(doc, "connected", s->connected);
    json_add_int(doc, "shards_remaining", row_get_integer(s->row, "to-go"));
    json_add_bool(doc, "client_reachable", s->info.reply != NULL);
    add_secret_json(doc, s, facts);
    json_add_rows(doc, "broken_links", value_map_get(s->row, "broken-links"));
    add_info_json(doc, s, "transactions_in_doubt");
    json_add_uint(doc, "leads", s->n_led_shards);
    add_info_json(doc, s, "locks_held");
    add_info_json(doc, s, "locks_waiting");
    json_add_bool(doc, "dialled", s->info.reply != NULL);
    json_close(doc, '}');
}

static void print_status_json(FILE *out, const struct cluster_snapshot *snap)
{
    const struct diagnosis *d = &snap->diagnosis;
    struct buf doc = json_begin();
    char url[STATUS_TEXT_MAX], advice[STATUS_TEXT_MAX];

    json_open(&doc, NULL, '{');
    json_add_int(&doc, "level", snap->feature_level);
    json_open(&doc, "servers", '[');
    for (uint32_t i = 0; i < snap->n_servers; i++)
        add_server_json(&doc, &snap->servers[i], &d->servers[i]);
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
    for (uint32_t i = 0; i < d->n_problems && !d->problems[i].is_note; i++)
        json_add_text(&doc, NULL,
                      (struct bytes){(const uint8_t *)d->problems[i].text,
                                     (size_t)shown_len(&d->problems[i])});
    json_close(&doc, ']');
    diagnosis_put_json(d, &doc);
    json_add_rows(&doc, "shards", snap->shards.reply);
    site_backlogs_add_json(&doc, "sites", &snap->sites);
    site_backlogs_add_json(&doc, "replication", &snap->sites);
    json_add_int(&doc, "code", d->verdict.level);
    json_add_str(&doc, "summary", d->verdict.summary);
    json_add_str(&doc, "headline", d->headline);
    json_add_str(&doc, "help", adapt_advice(d->verdict.help, advice));
    json_add_text(&doc, "command", hints_adapt_command(d->verdict.command));
    json_add_str(&doc, "dashboard", dashboard_url(snap, url));
    json_add_int(&doc, "since_ms", d->verdict.since_ms);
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
    bool has_majority = false;

    link->timeout_ms = OTHER_SERVER_TIMEOUT_MS;
    for (uint32_t i = 0; i < link->n_servers && !has_majority; i++) {
        struct cluster_snapshot other;
        if (i == first_server || !link_connect_by_index(link, i) ||
            !cluster_snapshot_fetch(&other, link))
            continue;
        has_majority = cluster_snapshot_has_majority(&other);
        cluster_snapshot_free(has_majority ? snap : &other);
        if (has_majority) *snap = other;
    }
    link->timeout_ms = timeout_ms;
    if (has_majority) return;
    link_close(link);
    link->current = first_server;
}

static void print_error_json(FILE *out, const struct cluster_link *link)
{
    struct buf doc = json_begin();

    json_open(&doc, NULL, '{');
    json_add_int(&doc, "code", HEALTH_UNWRITABLE);
    json_add_str(&doc, "error", link->error);
    json_close(&doc, '}');
    json_print_line(out, &doc);
}

static int report_no_reply(const struct options *opts, const struct cluster_link *link)
{
    if (opts->json) print_error_json(stdout, link);
    print_problem("%s", link->error);
    return HEALTH_UNWRITABLE;
}

static int print_status_once(const struct options *opts, struct cluster_link *link)
{
    struct cluster_snapshot snap;

    if (!link_open(link, &opts->target, CALL_TIMEOUT_MS) || !cluster_snapshot_fetch(&snap, link))
        return report_no_reply(opts, link);
    if (!cluster_snapshot_has_majority(&snap)) query_other_servers(link, &snap);
    print_snapshot(stdout, opts, link, &snap, &(struct cluster_snapshot){.n_servers = 0});
    const int code = (int)snap.diagnosis.verdict.level;
    cluster_snapshot_free(&snap);
    return code;
}

static void print_no_reply(FILE *out, const struct options *opts, const struct cluster_link *link)
{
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
    for (;;) {
        const bool has_snapshot = query_any_server(link, &now);
        FILE *out = watch_screen_begin_frame(&watch);
        if (has_snapshot)
            print_snapshot(out, opts, link, &now, &before);
        else if (opts->json)
            print_error_json(out, link);
        else
            print_no_reply(out, opts, link);
        if (!opts->json && !watch.in_place) fputc('\n', out);
        watch_screen_draw_and_sleep(&watch, opts->interval_ms);
        if (!has_snapshot) continue;
        cluster_snapshot_free(&before);
        before = now;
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
    struct options opts = {.interval_ms = WATCH_INTERVAL_DEFAULT_MS};
    const char *color = NULL;
    const struct cli_option options[] = {
        {"--json", .flag = &opts.json},
        {"--watch", .flag = &opts.watch},
        {"--all", .flag = &opts.all},
        {"--color", .value = &color, .value_hint = "auto, always or never"},
        {0}};
    struct arg_list words;

    if (print_help_if_requested(help, n, args)) return 0;
    int rc = cli_parse_args("status", options, &opts.target, n, args, &words);
    if (rc == 0) rc = parse_watch_interval(&opts, &words);
    if (rc == 0) rc = parse_color_option("status", color, &opts.coloured);
    if (rc != 0) return rc;
    const int code = opts.watch ? print_status_repeatedly(&opts, &link)
                                : print_status_once(&opts, &link);
    link_close(&link);
    return code;
}
