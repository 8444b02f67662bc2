/* SPDX-License-Identifier: Apache-2.0 */
/* Queries a cluster for `sennit status`, and derives the health summary and the list of problems
 * from the replies. */
#include "cli/status/cluster_snapshot.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "admin/health/headline.h"
#include "base/hash.h"
#include "base/text.h"
#include "cli/status/backup_status.h"
#include "cli/status/mirror_status.h"
#include "cli/status/region_status.h"
#include "host/os/memory.h"
#include "libclient/output/units.h"

enum { INFO_TIMEOUT_MS = 1000, ALL_SERVERS_TIMEOUT_MS = 2000 };

/* ---- reading fields of replies ---- */

static struct bytes pop_until_delimiter(struct bytes *b, char delimiter)
{
    const uint8_t *end = b->len > 0 ? memchr(b->at, delimiter, b->len) : NULL;
    const size_t len = end != NULL ? (size_t)(end - b->at) : b->len;
    const struct bytes taken = {b->at, len};

    const size_t consumed = len + (end != NULL);
    *b = (struct bytes){b->at + consumed, b->len - consumed};
    return taken;
}

/* Returns the value in the "field:value" line of an INFO-style text, or an empty text if
 * there is no such line. */
static struct bytes info_field_text(struct bytes text, const char *field)
{
    while (text.len > 0) {
        struct bytes line = pop_until_delimiter(&text, '\n');
        if (bytes_equal(pop_until_delimiter(&line, ':'), bytes_of_str(field)))
            return pop_until_delimiter(&line, '\r');
    }
    return BYTES_OF("");
}

/* Returns the number that info_field_text() finds, or 0. */
static uint64_t info_field_number(struct bytes text, const char *field)
{
    int64_t v;

    return parse_i64(info_field_text(text, field), &v) && v > 0 ? (uint64_t)v : 0;
}

struct bytes server_info_text(const struct snapshot_server *s, const char *field)
{
    return info_field_text(value_text(s->info.reply), field);
}

uint64_t server_info_number(const struct snapshot_server *s, const char *field)
{
    return info_field_number(value_text(s->info.reply), field);
}

uint64_t cluster_snapshot_feature_level(const struct cluster_snapshot *snap)
{
    return info_field_number(value_text(snap->cluster_info.reply), "cluster_feature_level");
}

/* ---- querying the connected server ---- */

static bool fetch_reply(struct cluster_link *link, int n, const char *const *args,
                        struct owned_reply *out)
{
    if (link_call_checked(link, n, args) == NULL) return false;
    resp_client_take_reply(&link->client, out);
    return true;
}

static bool fetch_subcommand_reply(struct cluster_link *link, const char *container,
                                   const char *sub, struct owned_reply *out)
{
    const char *const args[] = {container, sub};

    return fetch_reply(link, 2, args, out);
}

static uint32_t reply_row_count(const struct owned_reply *k)
{
    return k->reply != NULL && k->reply->kind == VALUE_ARRAY ? k->reply->n : 0;
}

static bool fetch_keyspace_infos(struct cluster_snapshot *snap, struct cluster_link *link)
{
    const uint32_t n = reply_row_count(&snap->keyspace_list);

    snap->keyspace_infos = calloc(n + 1, sizeof *snap->keyspace_infos);
    check(snap->keyspace_infos != NULL);
    for (uint32_t i = 0; i < n; i++) {
        const struct bytes name = value_text(value_array_at(snap->keyspace_list.reply, i));
        char text[CONFIG_NAME_MAX + 1];

        snprintf(text, sizeof text, "%.*s", (int)name.len, (const char *)name.at);
        const char *const args[] = {"KEYSPACE", "INFO", text};
        if (fetch_reply(link, 3, args, &snap->keyspace_infos[snap->n_keyspaces]))
            snap->n_keyspaces++;
        /* NOKEYSPACE is harmless: the keyspace was dropped after KEYSPACE LIST. */
        else if (!link->is_open || strstr(link->error, "NOKEYSPACE") == NULL)
            return false;
    }
    return true;
}

/* ---- servers ---- */

/* Copies the server's node id and flags from CLUSTER NODES. Each line starts with the
 * node id, whose first 8 hex digits are the id from SERVER LIST. The flags are the third
 * word. */
static void read_node_id_and_flags(const struct cluster_snapshot *snap, struct snapshot_server *s)
{
    struct bytes text = value_text(snap->nodes.reply);
    char number[9];

    snprintf(number, sizeof number, "%08llx", (unsigned long long)row_get_integer(s->row, "id"));
    while (text.len > 0) {
        struct bytes line = pop_until_delimiter(&text, '\n');
        if (line.len < 8 || memcmp(line.at, number, 8) != 0) continue;
        s->id = pop_until_delimiter(&line, ' ');
        pop_until_delimiter(&line, ' ');
        s->flags = pop_until_delimiter(&line, ' ');
    }
}

/* Sends a command directly to server `s`. Returns the reply, which is empty on any failure. Sets
 * s->access_error if the credentials caused the failure. The callers share the deadline `until_ms`
 * among all servers, so that the timeouts of unreachable servers do not add up. */
static struct owned_reply query_server_directly(struct snapshot_server *s,
                                                const struct cluster_link *link, uint64_t *until_ms,
                                                int n, const char *const *args)
{
    const uint64_t now_ms = clock_ms();
    const uint64_t left_ms = now_ms < *until_ms ? *until_ms - now_ms : 1;
    const struct resp_value *reply;
    struct owned_reply owned = {NULL, NULL, NULL};
    struct endpoint e;
    struct resp_client c;

    if (!endpoint_parse(s->address, &e)) return owned;
    if (resp_client_open(&c, &e, left_ms < INFO_TIMEOUT_MS ? (unsigned)left_ms : INFO_TIMEOUT_MS,
                         link->target.credentials)) {
        c.strict_timeout = true;
        const bool replied = resp_client_call(&c, n, args, &reply);
        /* Extend the shared deadline by the time that this reply took. The limit is meant for
         * unreachable servers, not for distant ones. */
        if (replied) *until_ms += clock_ms() - now_ms;
        if (replied && reply->kind != VALUE_ERROR)
            resp_client_take_reply(&c, &owned);
        else if (replied && has_error_code(reply, "NOPERM"))
            snprintf(s->access_error, sizeof s->access_error, "%.*s", (int)reply->text.len,
                     (const char *)reply->text.at);
    }
    if (c.is_denied) snprintf(s->access_error, sizeof s->access_error, "%s", c.error);
    resp_client_close(&c);
    return owned;
}

static void fetch_server_infos(struct cluster_snapshot *snap, const struct cluster_link *link)
{
    static const char *const info[] = {"INFO"};
    uint64_t until_ms = clock_ms() + ALL_SERVERS_TIMEOUT_MS;

    snap->n_servers = reply_row_count(&snap->server_list);
    snap->servers = calloc(snap->n_servers + 1, sizeof *snap->servers);
    check(snap->servers != NULL);
    for (uint32_t i = 0; i < snap->n_servers; i++) {
        struct snapshot_server *s = &snap->servers[i];
        s->row = value_array_at(snap->server_list.reply, i);
        s->name = row_get_text(s->row, "name");
        s->address = row_get_text(s->row, "client");
        s->connected = row_get_integer(s->row, "reachable") == 1;
        read_node_id_and_flags(snap, s);
        s->info = query_server_directly(s, link, &until_ms, 1, info);
    }
}

struct snapshot_server *cluster_snapshot_find_server(const struct cluster_snapshot *snap,
                                                     struct bytes name)
{
    for (uint32_t i = 0; i < snap->n_servers; i++)
        if (bytes_equal(snap->servers[i].name, name)) return &snap->servers[i];
    return NULL;
}

/* Counts the shards that each server leads, and detects hung servers. Every server has a
 * replica of the meta shard, so a server that did not report on that replica counts as
 * disconnected, even if its peer connection is open.
 *
 * The comparison depends on the text that missing_row_reason() in admin/replica_list.c
 * returns. */
static void count_leaders_and_connected(struct cluster_snapshot *snap)
{
    static const struct bytes no_reply_text = {(const uint8_t *)"did not answer", 14};
    const uint32_t n = reply_row_count(&snap->shards);
    const struct resp_value *row = n > 0 ? snap->shards.reply + 1 : NULL;

    for (uint32_t i = 0; i < n; i++, row += row->span) {
        struct snapshot_server *s = cluster_snapshot_find_server(snap, row_get_text(row, "name"));
        const struct bytes problem = row_get_text(row, "trouble");
        const bool meta = bytes_equal(row_get_text(row, "keyspace"), BYTES_OF("(meta)"));
        if (s == NULL) continue;
        if (meta && problem.len >= no_reply_text.len &&
            memcmp(problem.at, no_reply_text.at, no_reply_text.len) == 0)
            s->connected = false;
        s->n_led_shards += !meta && bytes_equal(row_get_text(row, "role"), BYTES_OF("leader"));
    }
    for (uint32_t i = 0; i < snap->n_servers; i++)
        snap->n_connected += snap->servers[i].connected;
}

/* ---- the diagnosis ---- */

static struct bytes keyspace_of_shard(const void *ctx, int64_t shard)
{
    const struct resp_value *rows = ctx;

    for (const struct resp_value *row = rows + 1; row != rows + rows->span; row += row->span)
        if (row_get_integer(row, "shard") == shard) return row_get_text(row, "keyspace");
    return BYTES_OF("");
}

static void diagnose(struct cluster_snapshot *snap)
{
    static struct mem mem; /* Snapshots are copied, so the allocator cannot be a field. */
    static bool has_allocator;
    struct diagnosis *d = &snap->diagnosis;

    if (!has_allocator) mem = memory_new_allocator(0);
    has_allocator = true;
    *d = diagnosis_new(&mem, (struct wall_time){(int64_t)time(NULL) * 1000});
    d->keyspace_of_shard = keyspace_of_shard;
    d->ctx = snap->shards.reply;
    for (const struct snapshot_server *s = snap->servers; s < snap->servers + snap->n_servers; s++)
        diagnosis_add_server(d, s->name, s->connected, value_text(s->info.reply));
    backup_status_add_jobs(snap);
    mirror_status_add_jobs(snap);
    diagnosis_run(d);
    for (struct snapshot_server *s = snap->servers; s < snap->servers + snap->n_servers; s++)
        s->is_empty = diagnosis_find(d, PROBLEM_server_empty, s->name) != NULL;
}

void cluster_snapshot_put_in_headline(struct cluster_snapshot *snap, const struct problem *p)
{
    const bool has_other = snap->summary_style != STYLE_PLAIN;
    char other[STATUS_TEXT_MAX];

    memcpy(other, snap->headline, sizeof other);
    snprintf(snap->headline, sizeof snap->headline, "%.*s%s%.*s", (int)p->remedy_at - 2, p->text,
             has_other ? "; also, " : "", has_other ? STATUS_TEXT_MAX / 2 : 0, other);
    if (!has_other) snap->summary_style = STYLE_WARNING;
    if (has_other && snap->help[0] != 0 && strstr(snap->help, "no action is required") == NULL)
        return;
    snprintf(snap->help, sizeof snap->help, "%s", p->text + p->remedy_at);
    snap->command.len = 0;
}

/* ---- MODE multi replication backlog ---- */

static void fetch_multi_backlogs(struct cluster_snapshot *snap, const struct cluster_link *link)
{
    static const char *const list[] = {"SHARD", "LIST"};
    uint64_t until_ms = clock_ms() + ALL_SERVERS_TIMEOUT_MS;

    site_backlogs_collect(&snap->sites, snap->shards.reply, BYTES_OF(""));
    if (snap->sites.n == 0) return;
    for (uint32_t i = 0; i < snap->n_servers; i++) {
        struct snapshot_server *s = &snap->servers[i];
        if (s->connected || s->info.reply == NULL) continue;
        s->own_shard_list = query_server_directly(s, link, &until_ms, 2, list);
        if (s->own_shard_list.reply != NULL)
            site_backlogs_collect(&snap->sites, s->own_shard_list.reply, s->name);
    }
}

/* ---- finding problems ---- */

struct snapshot_problem *cluster_snapshot_add_problem(struct cluster_snapshot *snap,
                                                      enum text_style style, const char *format,
                                                      ...)
{
    struct snapshot_problem n = {.style = style};
    va_list args;

    va_start(args, format);
    vsnprintf(n.text, sizeof n.text, format, args);
    va_end(args);
    snap->problems = realloc(snap->problems, (snap->n_problems + 1) * sizeof *snap->problems);
    check(snap->problems != NULL);
    uint32_t at = snap->n_problems++;
    for (; at > 0 && snap->problems[at - 1].style < style; at--)
        snap->problems[at] = snap->problems[at - 1];
    snap->problems[at] = n;
    return &snap->problems[at];
}

static void add_server_problems(struct cluster_snapshot *snap, const struct snapshot_server *s)
{
    const struct bytes state = row_get_text(s->row, "state"),
                       problem = row_get_text(s->row, "trouble");
    const struct bytes tls_error = row_get_text(s->row, "tls-error");

    if (!s->connected && tls_error.len > 0)
        cluster_snapshot_add_problem(snap, STYLE_ERROR, "%.*s is disconnected: %.*s",
                                     (int)s->name.len, (const char *)s->name.at, (int)tls_error.len,
                                     (const char *)tls_error.at);
    else if (!s->connected && !s->is_empty && s->info.reply != NULL)
        cluster_snapshot_add_problem(
            snap, STYLE_ERROR,
            "%.*s is partitioned: it replies to clients at %.*s, but the other servers "
            "cannot reach it",
            (int)s->name.len, (const char *)s->name.at, (int)s->address.len,
            (const char *)s->address.at);
    else if (!s->connected && !s->is_empty)
        cluster_snapshot_add_problem(snap, STYLE_ERROR, "%.*s is unreachable at %.*s",
                                     (int)s->name.len, (const char *)s->name.at,
                                     (int)s->address.len, (const char *)s->address.at)
            ->is_in_tables = true;
    if (state.len > 0 && !bytes_equal(state, BYTES_OF("active")) &&
        !bytes_equal(state, BYTES_OF("drained")))
        cluster_snapshot_add_problem(snap, STYLE_WARNING, "%.*s is %.*s, %lld shards left to move",
                                     (int)s->name.len, (const char *)s->name.at, (int)state.len,
                                     (const char *)state.at,
                                     (long long)row_get_integer(s->row, "to-go"));
    if (problem.len > 0)
        cluster_snapshot_add_problem(snap, STYLE_WARNING, "%.*s: %.*s", (int)s->name.len,
                                     (const char *)s->name.at, (int)problem.len,
                                     (const char *)problem.at);
}

/* Adds the problems of the diagnosis. Lost writes also raise the exit code. */
static void add_diagnosed_problems(struct cluster_snapshot *snap)
{
    const struct diagnosis *d = &snap->diagnosis;
    const struct problem *lost = diagnosis_find(d, PROBLEM_writes_lost, BYTES_OF(""));
    const char *advice = diagnosis_find_better_advice(d, (enum health_level)snap->code, snap->help);

    for (uint32_t i = 0; i < d->n_problems; i++)
        cluster_snapshot_add_problem(snap, d->problems[i].is_error ? STYLE_ERROR : STYLE_WARNING,
                                     "%s", d->problems[i].text);
    if (advice != NULL) {
        snprintf(snap->help, sizeof snap->help, "%s", advice);
        snap->command.len = 0;
    }
    if (lost == NULL) return;
    cluster_snapshot_put_in_headline(snap, lost);
    if (snap->code == STATUS_HEALTHY) snap->code = STATUS_AT_RISK;
}

/* Adds a problem to the status output for each broken link of server `s`. Both ends
 * report a broken link, so the problem is added only for the server that is listed
 * first. */
static void add_broken_link_problems(struct cluster_snapshot *snap, const struct snapshot_server *s)
{
    const struct resp_value *links = value_map_get(s->row, "broken-links");

    for (uint32_t i = 0; links != NULL && i < links->n; i++) {
        const struct bytes relay = row_get_text(value_array_at(links, i), "relay");
        const struct bytes cause = row_get_text(value_array_at(links, i), "tls-error");
        const struct snapshot_server *to = cluster_snapshot_find_server(
            snap, row_get_text(value_array_at(links, i), "to"));
        if (to == NULL || to < s) continue;
        const struct bytes at = row_get_text(s->row, "peer"), to_at = row_get_text(to->row, "peer");
        cluster_snapshot_add_problem(
            snap, STYLE_WARNING,
            "broken link between %.*s (%.*s) and %.*s (%.*s): their traffic goes "
            "through %.*s%s%.*s",
            (int)s->name.len, (const char *)s->name.at, (int)at.len, (const char *)at.at,
            (int)to->name.len, (const char *)to->name.at, (int)to_at.len, (const char *)to_at.at,
            (int)relay.len, (const char *)relay.at, cause.len > 0 ? ", because " : "",
            (int)cause.len, (const char *)cause.at);
    }
}

static const struct resp_value *find_keyspace_info(const struct cluster_snapshot *snap,
                                                   struct bytes keyspace)
{
    for (uint32_t i = 0; i < snap->n_keyspaces; i++)
        if (bytes_equal(row_get_text(snap->keyspace_infos[i].reply, "name"), keyspace))
            return snap->keyspace_infos[i].reply;
    return NULL;
}

/* Adds a problem to the status output if a replica reports a problem or lags. Replicas on
 * unreachable servers are skipped, because add_server_problems() reports those servers. */
static void add_replica_problems(struct cluster_snapshot *snap, const struct resp_value *row)
{
    const struct bytes name = row_get_text(row, "name"), problem = row_get_text(row, "trouble");
    const struct bytes keyspace = row_get_text(row, "keyspace");
    const int64_t lag = row_get_integer(row, "lag"), shard = row_get_integer(row, "shard");
    /* Do not list a replica's problem twice. The KEYSPACE HEALTH reply already includes
     * the problems of leaders, and of MODE multi and MODE paxos replicas. But
     * add_health_problems() omits a keyspace whose configuration tolerates no failure. */
    const struct resp_value *health = cluster_snapshot_health_row(snap, keyspace);
    const bool is_omitted = problem.len > 0 && health != NULL &&
                            row_get_integer(health, "writable") == 1 &&
                            row_get_integer(health, "failures_most") == 0;
    const bool is_in_health_reply = snap->health.reply != NULL && shard_row_is_authoritative(row) &&
                                    !is_omitted;
    char text[UNIT_TEXT_MAX];

    const struct snapshot_server *server = cluster_snapshot_find_server(snap, name);

    if (server == NULL || !server->connected) return;
    if (is_in_health_reply && bytes_equal(row_get_text(row, "role"), BYTES_OF("leader"))) return;
    if (problem.len > 0 && !is_in_health_reply)
        cluster_snapshot_add_problem(snap, STYLE_WARNING, "shard %lld of %.*s on %.*s: %.*s",
                                     (long long)shard, (int)keyspace.len, (const char *)keyspace.at,
                                     (int)name.len, (const char *)name.at, (int)problem.len,
                                     (const char *)problem.at);
    else if (lag >= LAG_WARN_ENTRIES)
        cluster_snapshot_add_problem(
            snap, STYLE_WARNING, "shard %lld of %.*s on %.*s lags by %s log entries",
            (long long)shard, (int)keyspace.len, (const char *)keyspace.at, (int)name.len,
            (const char *)name.at, format_human_count((uint64_t)lag, text));
}

/* Adds a problem to the status output if a shard's ACK or DURABILITY still differs from
 * its keyspace's policy, which happens during KEYSPACE ALTER. */
static void add_pending_policy_problem(struct cluster_snapshot *snap, const struct resp_value *row)
{
    const struct bytes keyspace = row_get_text(row, "keyspace"), ack = row_get_text(row, "ack"),
                       durability = row_get_text(row, "durability");
    const struct resp_value *info = find_keyspace_info(snap, keyspace);
    const bool primary = bytes_equal(row_get_text(info, "mode"), BYTES_OF("primary"));
    const struct bytes wanted_ack = primary ? row_get_text(info, "ack") : BYTES_OF("majority"),
                       wanted_durability = primary ? row_get_text(info, "durability")
                                                   : BYTES_OF("fsync");

    /* The rows of MODE multi and MODE paxos shards have no `ack` field. */
    if (value_map_get(row, "ack") == NULL) return;
    if (info == NULL ||
        (bytes_equal(ack, wanted_ack) && bytes_equal(durability, wanted_durability)))
        return;
    if (ack.len == 0)
        cluster_snapshot_add_problem(
            snap, STYLE_WARNING, "shard %lld of %.*s does not use its new policy yet",
            (long long)row_get_integer(row, "shard"), (int)keyspace.len, (const char *)keyspace.at);
    else
        cluster_snapshot_add_problem(
            snap, STYLE_WARNING,
            "shard %lld of %.*s uses ACK %.*s, DURABILITY %.*s until ACK %.*s, "
            "DURABILITY %.*s takes effect",
            (long long)row_get_integer(row, "shard"), (int)keyspace.len, (const char *)keyspace.at,
            (int)ack.len, (const char *)ack.at, (int)durability.len, (const char *)durability.at,
            (int)wanted_ack.len, (const char *)wanted_ack.at, (int)wanted_durability.len,
            (const char *)wanted_durability.at);
}

/* Counts the shards and adds each shard's problems to the status output. The SHARD LIST
 * rows of a shard are consecutive. */
static void add_shard_problems(struct cluster_snapshot *snap)
{
    const uint32_t n = reply_row_count(&snap->shards);
    const struct resp_value *row = n > 0 ? snap->shards.reply + 1 : NULL;

    for (uint32_t i = 0; i < n;) {
        const struct resp_value *first = row;
        const int64_t shard = row_get_integer(first, "shard");
        for (; i < n && row_get_integer(row, "shard") == shard; i++, row += row->span)
            add_replica_problems(snap, row);
        snap->n_shards++;
        add_pending_policy_problem(snap, first);
    }
}

static void add_tombstone_problem(struct cluster_snapshot *snap, struct bytes keyspace)
{
    const struct multi_keyspace_totals sums = sum_conflicts_and_tombstones(snap->shards.reply,
                                                                           keyspace);
    const struct bytes who = sums.waits_for.len > 0 ? sums.waits_for : BYTES_OF("each server");
    char keys[UNIT_TEXT_MAX], time[UNIT_TEXT_MAX];

    if (sums.tombstone_age_ms < TOMBSTONE_WARN_MS) return;
    cluster_snapshot_add_problem(
        snap, STYLE_WARNING,
        "keyspace %.*s keeps about %s tombstones, the oldest for %s, until %.*s reports "
        "which writes it has; if a server is permanently lost, see `sennit cluster "
        "remove --help`",
        (int)keyspace.len, (const char *)keyspace.at,
        format_human_count((uint64_t)sums.tombstones, keys),
        format_human_duration((uint64_t)sums.tombstone_age_ms, time), (int)who.len,
        (const char *)who.at);
}

/* ---- the health summary ---- */

/* Returns the first KEYSPACE HEALTH row. Iterate with `row += row->span` until
 * health_rows_end(). */
static const struct resp_value *first_health_row(const struct cluster_snapshot *snap)
{
    return snap->health.reply == NULL ? NULL : snap->health.reply + 1;
}

static const struct resp_value *health_rows_end(const struct cluster_snapshot *snap)
{
    return snap->health.reply == NULL ? NULL : snap->health.reply + snap->health.reply->span;
}

const struct resp_value *cluster_snapshot_health_row(const struct cluster_snapshot *snap,
                                                     struct bytes keyspace)
{
    for (const struct resp_value *row = first_health_row(snap); row != health_rows_end(snap);
         row += row->span)
        if (bytes_equal(row_get_text(row, "name"), keyspace)) return row;
    return NULL;
}

bool cluster_snapshot_has_majority(const struct cluster_snapshot *snap)
{
    const struct resp_value *meta = cluster_snapshot_health_row(snap, BYTES_OF("(meta)"));

    return meta == NULL || row_get_integer(meta, "writable") == 1;
}

static struct health_row parse_health_row(const struct cluster_snapshot *snap,
                                          const struct resp_value *v)
{
    const struct bytes name = row_get_text(v, "name"), why = row_get_text(v, "why"),
                       cause = row_get_text(v, "cause");
    struct health_row row = {
        .level = (enum health_level)row_get_integer(v, "level"),
        .readable = row_get_integer(v, "readable") == 1,
        .writable = row_get_integer(v, "writable") == 1,
        .has_advice = row_get_text(v, "help").len > 0,
        .is_mirror = row_get_text(find_keyspace_info(snap, name), "mirror").len > 0,
        .failures_left = (int32_t)row_get_integer(v, "failures_left"),
        .failures_max = (int32_t)row_get_integer(v, "failures_most"),
        .cause_hash = why.len == 0 ? 0 : hash64(why)};

    snprintf(row.name, sizeof row.name, "%.*s", (int)name.len, (const char *)name.at);
    snprintf(row.cause, sizeof row.cause, "%.*s", (int)cause.len, (const char *)cause.at);
    return row;
}

/* Sets the headline. Version 0.3.0 and older report no causes, so their summary is used. */
static void build_headline(struct cluster_snapshot *snap, const struct health_row *rows, uint32_t n)
{
    struct headline_server *servers = calloc(snap->n_servers + 1, sizeof *servers);
    struct headline_facts facts = {.servers = servers,
                                   .n_servers = snap->n_servers,
                                   .rows = rows,
                                   .n_rows = n,
                                   .diagnosis = &snap->diagnosis};
    struct mem mem = memory_new_allocator(0);
    struct buf text = buf_new(&mem);

    check(servers != NULL);
    for (uint32_t i = 0; i < snap->n_servers; i++) {
        const struct snapshot_server *s = &snap->servers[i];
        servers[i] = (struct headline_server){s->name, row_get_text(s->row, "region"), s->connected,
                                              s->info.reply != NULL};
        if (bytes_start_with(s->flags, "myself")) facts.queried = s->name;
    }
    if (value_map_get(first_health_row(snap), "cause") != NULL)
        headline_append(&facts, snap->summary, &text);
    else
        buf_putf(&text, "%s", snap->summary);
    snprintf(snap->headline, sizeof snap->headline, "%.*s", (int)text.len, (const char *)text.at);
    if (snap->summary_style == STYLE_PLAIN && strcmp(snap->headline, snap->summary) != 0)
        snap->summary_style = STYLE_WARNING;
    if (headline_hides_advice(buf_bytes(&text), snap->summary, &rows[0])) {
        snap->help[0] = 0;
        snap->command.len = 0;
    }
    buf_free(&text);
    free(servers);
}

/* Adds each distinct problem in KEYSPACE HEALTH to the status output once. */
static void add_health_problems(struct cluster_snapshot *snap, const struct health_row *rows,
                                uint32_t n)
{
    const struct resp_value *v = first_health_row(snap);

    for (uint32_t i = 0; i < n; i++, v += v->span) {
        char text[STATUS_TEXT_MAX];
        uint32_t first = 0;
        if (rows[i].cause_hash == 0 || health_is_limited_by_config(&rows[i])) continue;
        while (!health_is_same(&rows[first], &rows[i]))
            first++;
        if (first < i) continue;
        health_describe_problem(rows + i, n - i, row_get_text(v, "summary"), text);
        cluster_snapshot_add_problem(
            snap, rows[i].level == HEALTH_UNWRITABLE ? STYLE_ERROR : STYLE_WARNING, "%s", text)
            ->is_in_tables = rows[i].writable &&
                             strcmp(rows[i].cause, HEALTH_CAUSE_UNREACHABLE) == 0;
    }
}

/* Sets the exit code, the summary and the advice from KEYSPACE HEALTH, whose first row
 * describes the least healthy keyspace. */
static void summarize_health(struct cluster_snapshot *snap)
{
    const uint32_t n = reply_row_count(&snap->health);
    const struct resp_value *worst = first_health_row(snap), *v = worst;
    struct health_row *rows = calloc(n, sizeof *rows);

    check(rows != NULL);
    for (uint32_t i = 0; i < n; i++, v += v->span)
        rows[i] = parse_health_row(snap, v);
    snap->code = (enum status_exit_code)rows[0].level;
    health_summarize_cluster(rows, n, row_get_text(worst, "summary"), snap->summary);
    const struct resp_value *advice = value_array_at(snap->health.reply,
                                                     health_find_advice_row(rows, n));
    const struct bytes help = row_get_text(advice, "help");
    snprintf(snap->help, sizeof snap->help, "%.*s", (int)help.len, (const char *)help.at);
    snap->command = row_get_text(advice, "command");
    if (snap->code != STATUS_HEALTHY) snap->since_ms = row_get_integer(worst, "since_ms");
    if (snap->code != STATUS_HEALTHY && !health_is_limited_by_config(&rows[0]))
        snap->summary_style = snap->code == STATUS_UNAVAILABLE ? STYLE_ERROR : STYLE_WARNING;
    build_headline(snap, rows, n);
    add_health_problems(snap, rows, n);
    free(rows);
}

/* Sets the exit code and summary when the queried server runs version 0.1.0, which has no
 * KEYSPACE HEALTH. Only missing leaders and unreachable servers can be detected then. */
static void summarize_by_leaders(struct cluster_snapshot *snap)
{
    const uint32_t n = reply_row_count(&snap->shards);
    const struct resp_value *row = n > 0 ? snap->shards.reply + 1 : NULL;

    snap->code = snap->n_connected < snap->n_servers ? STATUS_AT_RISK : STATUS_HEALTHY;
    for (uint32_t i = 0; i < n;) {
        const struct resp_value *first = row;
        const struct bytes keyspace = row_get_text(first, "keyspace");
        const int64_t shard = row_get_integer(first, "shard");
        bool has_leader = false;
        for (; i < n && row_get_integer(row, "shard") == shard; i++, row += row->span) {
            const struct snapshot_server *s = cluster_snapshot_find_server(
                snap, row_get_text(row, "name"));
            has_leader |= bytes_equal(row_get_text(row, "role"), BYTES_OF("leader")) && s != NULL &&
                          s->connected;
        }
        if (has_leader) continue;
        snap->code = STATUS_UNAVAILABLE;
        cluster_snapshot_add_problem(snap, STYLE_ERROR, "shard %lld of %.*s has no leader",
                                     (long long)shard, (int)keyspace.len,
                                     (const char *)keyspace.at);
    }
    snap->summary_style = snap->code == STATUS_UNAVAILABLE ? STYLE_ERROR
                          : snap->code == STATUS_AT_RISK   ? STYLE_WARNING
                                                           : STYLE_PLAIN;
    snprintf(snap->summary, sizeof snap->summary, "%s",
             snap->code == STATUS_UNAVAILABLE ? "not every shard has a leader"
             : snap->code == STATUS_AT_RISK
                 ? "every shard has a leader, but a server is unreachable"
                 : "every shard has a leader");
    memcpy(snap->headline, snap->summary, sizeof snap->headline);
    snprintf(snap->help, sizeof snap->help,
             "upgrade the queried server: its version does not report how many more "
             "servers may fail");
}

/* ---- taking a snapshot ---- */

/* Fetches KEYSPACE HEALTH and returns false on failure. An "unknown subcommand" error
 * from an old server is not a failure; snap->health then stays empty. */
static bool fetch_health(struct cluster_snapshot *snap, struct cluster_link *link)
{
    if (fetch_subcommand_reply(link, "KEYSPACE", "HEALTH", &snap->health)) return true;
    return link->is_open && strstr(link->error, "subcommand") != NULL;
}

bool cluster_snapshot_fetch(struct cluster_snapshot *snap, struct cluster_link *link)
{
    *snap = (struct cluster_snapshot){.taken_at_ms = clock_ms(), .since_ms = -1};
    if (!fetch_subcommand_reply(link, "CLUSTER", "NODES", &snap->nodes) ||
        !fetch_subcommand_reply(link, "CLUSTER", "INFO", &snap->cluster_info) ||
        !fetch_subcommand_reply(link, "SERVER", "LIST", &snap->server_list) ||
        !fetch_subcommand_reply(link, "SHARD", "LIST", &snap->shards) ||
        !fetch_health(snap, link) ||
        !fetch_subcommand_reply(link, "KEYSPACE", "LIST", &snap->keyspace_list) ||
        !fetch_keyspace_infos(snap, link)) {
        cluster_snapshot_free(snap);
        return false;
    }
    link_add_servers(link, value_text(snap->nodes.reply));
    fetch_server_infos(snap, link);
    backup_status_fetch(snap, link);
    count_leaders_and_connected(snap);
    diagnose(snap);
    fetch_multi_backlogs(snap, link);
    if (reply_row_count(&snap->health) > 0)
        summarize_health(snap);
    else
        summarize_by_leaders(snap);
    for (uint32_t i = 0; i < snap->n_servers; i++)
        add_server_problems(snap, &snap->servers[i]);
    for (uint32_t i = 0; i < snap->n_servers; i++)
        add_broken_link_problems(snap, &snap->servers[i]);
    add_diagnosed_problems(snap);
    add_shard_problems(snap);
    add_region_problems(snap);
    backup_status_check_list(snap);
    for (uint32_t i = 0; i < snap->n_keyspaces; i++)
        add_tombstone_problem(snap, row_get_text(snap->keyspace_infos[i].reply, "name"));
    snap->took_ms = clock_ms() - snap->taken_at_ms;
    return true;
}

void cluster_snapshot_free(struct cluster_snapshot *snap)
{
    for (uint32_t i = 0; i < snap->n_servers; i++)
        owned_reply_free(&snap->servers[i].info);
    for (uint32_t i = 0; i < snap->n_servers; i++)
        owned_reply_free(&snap->servers[i].own_shard_list);
    site_backlogs_free(&snap->sites);
    diagnosis_free(&snap->diagnosis);
    for (uint32_t i = 0; i < snap->n_keyspaces; i++)
        owned_reply_free(&snap->keyspace_infos[i]);
    owned_reply_free(&snap->nodes);
    owned_reply_free(&snap->cluster_info);
    owned_reply_free(&snap->server_list);
    owned_reply_free(&snap->shards);
    owned_reply_free(&snap->keyspace_list);
    owned_reply_free(&snap->health);
    owned_reply_free(&snap->backups);
    free(snap->servers);
    free(snap->keyspace_infos);
    free(snap->problems);
    *snap = (struct cluster_snapshot){.n_servers = 0};
}
