/* SPDX-License-Identifier: Apache-2.0 */
/* Queries a cluster for `sennit status`, and derives the health summary and the list of
 * problems (notes) from the replies. */
#include "cli/status/cluster_snapshot.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/hash.h"
#include "base/text.h"
#include "cli/status/region_status.h"
#include "cli/status/secret_status.h"
#include "cli/units.h"
#include "host/tls/certificate.h"

enum { INFO_TIMEOUT_MS = 1000, INFOS_TIMEOUT_MS = 2000 };

/* ---- reading fields of replies ---- */

static struct bytes take_until(struct bytes *b, char mark)
{
    const uint8_t *end = b->len > 0 ? memchr(b->at, mark, b->len) : NULL;
    const size_t len = end != NULL ? (size_t)(end - b->at) : b->len;
    const struct bytes taken = {b->at, len};

    const size_t gone = len + (end != NULL);
    *b = (struct bytes){b->at + gone, b->len - gone};
    return taken;
}

struct bytes row_text(const struct value *row, const char *name)
{
    return value_text(row == NULL ? NULL : value_of(row, name));
}

int64_t row_number(const struct value *row, const char *name)
{
    const struct value *v = row == NULL ? NULL : value_of(row, name);

    return v != NULL && v->kind == VALUE_INTEGER ? v->integer : -1;
}

/* Returns the value in the "field:value" line of an INFO-style text, or an empty text if
 * there is no such line. */
static struct bytes text_in(struct bytes text, const char *field)
{
    while (text.len > 0) {
        struct bytes line = take_until(&text, '\n');
        if (bytes_equal(take_until(&line, ':'), bytes_of_str(field)))
            return take_until(&line, '\r');
    }
    return BYTES_OF("");
}

/* Returns the number that text_in() finds, or 0. */
static uint64_t number_in(struct bytes text, const char *field)
{
    int64_t v;

    return parse_i64(text_in(text, field), &v) && v > 0 ? (uint64_t)v : 0;
}

struct bytes snapshot_info_text(const struct snapshot_server *s, const char *field)
{
    return text_in(value_text(s->info.reply), field);
}

uint64_t snapshot_info_number(const struct snapshot_server *s, const char *field)
{
    return number_in(value_text(s->info.reply), field);
}

uint64_t snapshot_feature_level(const struct cluster_snapshot *snap)
{
    return number_in(value_text(snap->cluster.reply), "cluster_feature_level");
}

/* ---- querying the connected server ---- */

static bool keep(struct link *link, int n, const char *const *args, struct owned_reply *out)
{
    if (link_ask(link, n, args) == NULL) return false;
    client_take(&link->client, out);
    return true;
}

static bool keep_pair(struct link *link, const char *container, const char *sub,
                      struct owned_reply *out)
{
    const char *const args[] = {container, sub};

    return keep(link, 2, args, out);
}

static uint32_t n_rows(const struct owned_reply *k)
{
    return k->reply != NULL && k->reply->kind == VALUE_ARRAY ? k->reply->n : 0;
}

static bool take_keyspaces(struct cluster_snapshot *snap, struct link *link)
{
    const uint32_t n = n_rows(&snap->names);

    snap->infos = calloc(n + 1, sizeof *snap->infos);
    check(snap->infos != NULL);
    for (uint32_t i = 0; i < n; i++) {
        const struct bytes name = value_text(value_at(snap->names.reply, i));
        char text[CONFIG_NAME_MAX + 1];

        snprintf(text, sizeof text, "%.*s", (int)name.len, (const char *)name.at);
        const char *const args[] = {"KEYSPACE", "INFO", text};
        if (keep(link, 3, args, &snap->infos[snap->n_keyspaces])) snap->n_keyspaces++;
        /* NOKEYSPACE is harmless: the keyspace was dropped after KEYSPACE LIST. */
        else if (!link->open || strstr(link->error, "NOKEYSPACE") == NULL)
            return false;
    }
    return true;
}

/* ---- servers ---- */

/* Copies the server's node id and flags from CLUSTER NODES. Each line starts with the
 * node id, whose first 8 hex digits are the id from SERVER LIST. The flags are the third
 * word. */
static void read_node(const struct cluster_snapshot *snap, struct snapshot_server *s)
{
    struct bytes text = value_text(snap->nodes.reply);
    char number[9];

    snprintf(number, sizeof number, "%08llx", (unsigned long long)row_number(s->row, "id"));
    while (text.len > 0) {
        struct bytes line = take_until(&text, '\n');
        if (line.len < 8 || memcmp(line.at, number, 8) != 0) continue;
        s->id = take_until(&line, ' ');
        take_until(&line, ' ');
        s->flags = take_until(&line, ' ');
    }
}

/* Sends a command directly to server `s`. Returns the reply, which is empty on any
 * failure. Sets s->denial if the credentials caused the failure. The callers share the deadline `until_ms` among all servers, so that the
 * timeouts of unreachable servers do not add up. */
static struct owned_reply ask_server(struct snapshot_server *s, const struct link *link,
                                     uint64_t *until_ms, int n, const char *const *args)
{
    const uint64_t now_ms = clock_ms();
    const uint64_t left_ms = now_ms < *until_ms ? *until_ms - now_ms : 1;
    const struct value *reply;
    struct owned_reply kept = {NULL, NULL, NULL};
    struct endpoint e;
    struct client c;

    if (!endpoint_parse(s->address, &e)) return kept;
    if (client_open(&c, &e, left_ms < INFO_TIMEOUT_MS ? (unsigned)left_ms : INFO_TIMEOUT_MS,
                    link->target.credentials)) {
        c.strict_timeout = true;
        const bool replied = client_call(&c, n, args, &reply);
        /* The time limit is for servers that do not reply, not for distant ones. */
        if (replied) *until_ms += clock_ms() - now_ms;
        if (replied && reply->kind != VALUE_ERROR)
            client_take(&c, &kept);
        else if (replied && is_code(reply, "NOPERM"))
            snprintf(s->denial, sizeof s->denial, "%.*s", (int)reply->text.len,
                     (const char *)reply->text.at);
    }
    if (c.is_denied) snprintf(s->denial, sizeof s->denial, "%s", c.error);
    client_close(&c);
    return kept;
}

static void take_servers(struct cluster_snapshot *snap, const struct link *link)
{
    static const char *const info[] = {"INFO"};
    uint64_t until_ms = clock_ms() + INFOS_TIMEOUT_MS;

    snap->n_servers = n_rows(&snap->members);
    snap->servers = calloc(snap->n_servers + 1, sizeof *snap->servers);
    check(snap->servers != NULL);
    for (uint32_t i = 0; i < snap->n_servers; i++) {
        struct snapshot_server *s = &snap->servers[i];
        s->row = value_at(snap->members.reply, i);
        s->name = row_text(s->row, "name");
        s->address = row_text(s->row, "client");
        s->connected = row_number(s->row, "reachable") == 1;
        read_node(snap, s);
        s->info = ask_server(s, link, &until_ms, 1, info);
    }
}

struct snapshot_server *snapshot_server_named(const struct cluster_snapshot *snap,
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
 * The comparison depends on the text that missing_row_reason() in admin/report.c
 * returns. */
static void see_shards(struct cluster_snapshot *snap)
{
    static const struct bytes silent = {(const uint8_t *)"did not answer", 14};
    const uint32_t n = n_rows(&snap->shards);
    const struct value *row = n > 0 ? snap->shards.reply + 1 : NULL;

    for (uint32_t i = 0; i < n; i++, row += row->span) {
        struct snapshot_server *s = snapshot_server_named(snap, row_text(row, "name"));
        const struct bytes problem = row_text(row, "trouble");
        const bool meta = bytes_equal(row_text(row, "keyspace"), BYTES_OF("(meta)"));
        if (s == NULL) continue;
        if (meta && problem.len >= silent.len && memcmp(problem.at, silent.at, silent.len) == 0)
            s->connected = false;
        s->leads += !meta && bytes_equal(row_text(row, "role"), BYTES_OF("leader"));
    }
    for (uint32_t i = 0; i < snap->n_servers; i++)
        snap->n_connected += snap->servers[i].connected;
}

/* ---- MODE multi replication backlog ---- */

static void take_sites(struct cluster_snapshot *snap, const struct link *link)
{
    static const char *const list[] = {"SHARD", "LIST"};
    uint64_t until_ms = clock_ms() + INFOS_TIMEOUT_MS;

    sites_take(&snap->sites, snap->shards.reply, BYTES_OF(""));
    if (snap->sites.n == 0) return;
    for (uint32_t i = 0; i < snap->n_servers; i++) {
        struct snapshot_server *s = &snap->servers[i];
        if (s->connected || s->info.reply == NULL) continue;
        s->own = ask_server(s, link, &until_ms, 2, list);
        if (s->own.reply != NULL) sites_take(&snap->sites, s->own.reply, s->name);
    }
}

/* ---- finding problems ---- */

void snapshot_note(struct cluster_snapshot *snap, enum grid_tone tone, const char *format, ...)
{
    struct snapshot_note n = {.tone = tone};
    va_list args;

    va_start(args, format);
    vsnprintf(n.text, sizeof n.text, format, args);
    va_end(args);
    snap->notes = realloc(snap->notes, (snap->n_notes + 1) * sizeof *snap->notes);
    check(snap->notes != NULL);
    uint32_t at = snap->n_notes++;
    for (; at > 0 && snap->notes[at - 1].tone < tone; at--)
        snap->notes[at] = snap->notes[at - 1];
    snap->notes[at] = n;
}

static void note_server(struct cluster_snapshot *snap, const struct snapshot_server *s)
{
    const struct bytes state = row_text(s->row, "state"), problem = row_text(s->row, "trouble");
    const unsigned long long discarded = snapshot_info_number(s, "rollback_entries"),
                             files = snapshot_info_number(s, "rollback_files");

    if (!s->connected && s->info.reply != NULL)
        snapshot_note(snap, TONE_BAD,
                      "%.*s is partitioned: it replies to clients at %.*s, but the other servers "
                      "cannot reach it",
                      (int)s->name.len, (const char *)s->name.at, (int)s->address.len,
                      (const char *)s->address.at);
    else if (!s->connected)
        snapshot_note(snap, TONE_BAD, "%.*s is unreachable at %.*s", (int)s->name.len,
                      (const char *)s->name.at, (int)s->address.len, (const char *)s->address.at);
    if (state.len > 0 && !bytes_equal(state, BYTES_OF("active")) &&
        !bytes_equal(state, BYTES_OF("drained")))
        snapshot_note(snap, TONE_WARN, "%.*s is %.*s, %lld shards left to move", (int)s->name.len,
                      (const char *)s->name.at, (int)state.len, (const char *)state.at,
                      (long long)row_number(s->row, "to-go"));
    if (problem.len > 0)
        snapshot_note(snap, TONE_WARN, "%.*s: %.*s", (int)s->name.len, (const char *)s->name.at,
                      (int)problem.len, (const char *)problem.at);
    if (files > 0)
        snapshot_note(snap, TONE_WARN,
                      "%.*s has discarded writes in %llu file%s in its rollback/ directory (%llu "
                      "log entries discarded since it started)",
                      (int)s->name.len, (const char *)s->name.at, files, files == 1 ? "" : "s",
                      discarded);
}

/* Adds a problem for each INFO field FILE_reload_error, which exists only while a file is
 * invalid. */
static void note_reloads(struct cluster_snapshot *snap, const struct snapshot_server *s)
{
    struct bytes text = value_text(s->info.reply);

    while (text.len > 0) {
        struct bytes line = take_until(&text, '\n');
        if (!glob_match(BYTES_OF("*_reload_error"), take_until(&line, ':'))) continue;
        const struct bytes error = take_until(&line, '\r');
        snapshot_note(
            snap, TONE_WARN, "%.*s failed to reload a file and keeps its old content: %.*s",
            (int)s->name.len, (const char *)s->name.at, (int)error.len, (const char *)error.at);
    }
}

/* Adds a problem if the time in the INFO field `field` is near or past. */
static void note_expiry(struct cluster_snapshot *snap, const struct snapshot_server *s,
                        const char *field, const char *what)
{
    const int64_t expiry_s = (int64_t)snapshot_info_number(s, field);
    const int64_t left_s = expiry_s - time(NULL);

    if (expiry_s == 0 || left_s >= (int64_t)CERTIFICATE_WARNING_DAYS * DAY_S) return;
    snapshot_note(snap, left_s > 0 ? TONE_WARN : TONE_BAD, "%s of %.*s %s on %s; replace it", what,
                  (int)s->name.len, (const char *)s->name.at, left_s > 0 ? "expires" : "expired",
                  certificate_format_time(expiry_s).at);
}

static void note_audit_log(struct cluster_snapshot *snap, const struct snapshot_server *s)
{
    const struct bytes error = snapshot_info_text(s, "audit_error");
    const unsigned long long lost = snapshot_info_number(s, "audit_lines_lost");

    if (error.len > 0)
        snapshot_note(snap, TONE_WARN, "%.*s cannot write its audit log: %.*s (%llu lines lost)",
                      (int)s->name.len, (const char *)s->name.at, (int)error.len,
                      (const char *)error.at, lost);
}

static void note_credentials(struct cluster_snapshot *snap, const struct snapshot_server *s)
{
    char text[NOTE_TEXT_MAX];

    if (secrets_disagreement(snap, s, text)) snapshot_note(snap, TONE_WARN, "%s", text);
    note_audit_log(snap, s);
    note_reloads(snap, s);
    note_expiry(snap, s, "tls_certificate_expiry_timestamp_seconds", "the certificate");
    note_expiry(snap, s, "tls_authority_expiry_timestamp_seconds", "a certificate authority");
}

/* Adds a problem if client buffers take much of the server's memory. Deleting keys would
 * then not help, so this also replaces the advice for a full memory. */
static void note_client_buffers(struct cluster_snapshot *snap, const struct snapshot_server *s)
{
    static const char advice[] = "CLIENT LIST shows the clients with much unread output (omem) or "
                                 "input (qbuf, multi-mem); fix those programs, or use CLIENT KILL";
    const unsigned long long used = snapshot_info_number(s, "mem_clients_normal"),
                             limit = snapshot_info_number(s, "maxmemory_clients"),
                             memory = snapshot_info_number(s, "maxmemory");
    const bool is_at_limit = limit > 0 && used > limit / 2;
    const bool fills_memory = memory > 0 && used > memory / 2;

    if (!is_at_limit && !fills_memory) return;
    snapshot_note(snap, TONE_WARN,
                  "%.*s uses %llu MB for client buffers (see maxmemory-clients): %s",
                  (int)s->name.len, (const char *)s->name.at, used >> 20, advice);
    if (!fills_memory || strstr(snap->help, "--memory") == NULL) return;
    snprintf(snap->help, sizeof snap->help, "%s", advice);
    snap->command.len = 0;
}

/* Adds a problem to the status output for each broken link of server `s`. Both ends
 * report a broken link, so the problem is added only for the server that is listed
 * first. */
static void note_links(struct cluster_snapshot *snap, const struct snapshot_server *s)
{
    const struct value *links = value_of(s->row, "broken-links");

    for (uint32_t i = 0; links != NULL && i < links->n; i++) {
        const struct bytes relay = row_text(value_at(links, i), "relay");
        const struct snapshot_server *to = snapshot_server_named(
            snap, row_text(value_at(links, i), "to"));
        if (to == NULL || to < s) continue;
        const struct bytes at = row_text(s->row, "peer"), to_at = row_text(to->row, "peer");
        snapshot_note(snap, TONE_WARN,
                      "broken link between %.*s (%.*s) and %.*s (%.*s): their traffic goes "
                      "through %.*s",
                      (int)s->name.len, (const char *)s->name.at, (int)at.len, (const char *)at.at,
                      (int)to->name.len, (const char *)to->name.at, (int)to_at.len,
                      (const char *)to_at.at, (int)relay.len, (const char *)relay.at);
    }
}

static const struct value *info_of(const struct cluster_snapshot *snap, struct bytes keyspace)
{
    for (uint32_t i = 0; i < snap->n_keyspaces; i++)
        if (bytes_equal(row_text(snap->infos[i].reply, "name"), keyspace))
            return snap->infos[i].reply;
    return NULL;
}

/* Adds a problem to the status output if a replica reports one or lags. Replicas on
 * unreachable servers are skipped, because note_server() reports those servers. */
static void note_replica(struct cluster_snapshot *snap, const struct value *row)
{
    const struct bytes name = row_text(row, "name"), problem = row_text(row, "trouble");
    const struct bytes keyspace = row_text(row, "keyspace");
    const int64_t lag = row_number(row, "lag"), shard = row_number(row, "shard");
    /* Do not list a replica's problem twice. The KEYSPACE HEALTH reply already includes
     * the problems of leaders, and of MODE multi and MODE paxos replicas. But
     * note_health() omits a keyspace whose configuration tolerates no failure. */
    const struct value *health = snapshot_health(snap, keyspace);
    const bool is_omitted = problem.len > 0 && health != NULL &&
                            row_number(health, "writable") == 1 &&
                            row_number(health, "failures_most") == 0;
    const bool is_told = snap->health.reply != NULL && row_is_authoritative(row) && !is_omitted;
    char text[UNIT_TEXT_MAX];

    const struct snapshot_server *server = snapshot_server_named(snap, name);

    if (server == NULL || !server->connected) return;
    if (is_told && bytes_equal(row_text(row, "role"), BYTES_OF("leader"))) return;
    if (problem.len > 0 && !is_told)
        snapshot_note(snap, TONE_WARN, "shard %lld of %.*s on %.*s: %.*s", (long long)shard,
                      (int)keyspace.len, (const char *)keyspace.at, (int)name.len,
                      (const char *)name.at, (int)problem.len, (const char *)problem.at);
    else if (lag >= LAG_WARN)
        snapshot_note(snap, TONE_WARN, "shard %lld of %.*s on %.*s lags by %s log entries",
                      (long long)shard, (int)keyspace.len, (const char *)keyspace.at, (int)name.len,
                      (const char *)name.at, count_text((uint64_t)lag, text));
}

/* Adds a problem to the status output if a shard's ACK or DURABILITY still differs from
 * its keyspace's policy, which happens during KEYSPACE ALTER. */
static void note_pending_policy(struct cluster_snapshot *snap, const struct value *row)
{
    const struct bytes keyspace = row_text(row, "keyspace"), ack = row_text(row, "ack"),
                       durability = row_text(row, "durability");
    const struct value *info = info_of(snap, keyspace);
    const bool primary = bytes_equal(row_text(info, "mode"), BYTES_OF("primary"));
    const struct bytes ack_asked = primary ? row_text(info, "ack") : BYTES_OF("majority"),
                       asked = primary ? row_text(info, "durability") : BYTES_OF("fsync");

    /* The rows of MODE multi and MODE paxos shards have no `ack` field. */
    if (value_of(row, "ack") == NULL) return;
    if (info == NULL || (bytes_equal(ack, ack_asked) && bytes_equal(durability, asked))) return;
    if (ack.len == 0)
        snapshot_note(snap, TONE_WARN, "shard %lld of %.*s does not use its new policy yet",
                      (long long)row_number(row, "shard"), (int)keyspace.len,
                      (const char *)keyspace.at);
    else
        snapshot_note(snap, TONE_WARN,
                      "shard %lld of %.*s uses ACK %.*s, DURABILITY %.*s until ACK %.*s, "
                      "DURABILITY %.*s takes effect",
                      (long long)row_number(row, "shard"), (int)keyspace.len,
                      (const char *)keyspace.at, (int)ack.len, (const char *)ack.at,
                      (int)durability.len, (const char *)durability.at, (int)ack_asked.len,
                      (const char *)ack_asked.at, (int)asked.len, (const char *)asked.at);
}

/* Counts the shards and adds each shard's problems to the status output. The SHARD LIST
 * rows of a shard are consecutive. */
static void note_shards(struct cluster_snapshot *snap)
{
    const uint32_t n = n_rows(&snap->shards);
    const struct value *row = n > 0 ? snap->shards.reply + 1 : NULL;

    for (uint32_t i = 0; i < n;) {
        const struct value *first = row;
        const int64_t shard = row_number(first, "shard");
        for (; i < n && row_number(row, "shard") == shard; i++, row += row->span)
            note_replica(snap, row);
        snap->n_shards++;
        note_pending_policy(snap, first);
    }
}

static void note_tombstones(struct cluster_snapshot *snap, struct bytes keyspace)
{
    const struct site_sums sums = sites_sum(snap->shards.reply, keyspace);
    const struct bytes who = sums.waits_for.len > 0 ? sums.waits_for : BYTES_OF("each server");
    char keys[UNIT_TEXT_MAX], time[UNIT_TEXT_MAX];

    if (sums.tombstone_age_ms < TOMBSTONE_WARN_MS) return;
    snapshot_note(
        snap, TONE_WARN,
        "keyspace %.*s keeps about %s tombstones, the oldest for %s, until %.*s reports "
        "which writes it has; if a server is permanently lost, see `sennit cluster "
        "remove --help`",
        (int)keyspace.len, (const char *)keyspace.at, count_text((uint64_t)sums.tombstones, keys),
        time_text((uint64_t)sums.tombstone_age_ms, time), (int)who.len, (const char *)who.at);
}

/* ---- the health summary ---- */

/* Returns the first KEYSPACE HEALTH row. Iterate with `row += row->span` until
 * health_end(). */
static const struct value *health_first(const struct cluster_snapshot *snap)
{
    return snap->health.reply == NULL ? NULL : snap->health.reply + 1;
}

static const struct value *health_end(const struct cluster_snapshot *snap)
{
    return snap->health.reply == NULL ? NULL : snap->health.reply + snap->health.reply->span;
}

const struct value *snapshot_health(const struct cluster_snapshot *snap, struct bytes keyspace)
{
    for (const struct value *row = health_first(snap); row != health_end(snap); row += row->span)
        if (bytes_equal(row_text(row, "name"), keyspace)) return row;
    return NULL;
}

bool snapshot_has_majority(const struct cluster_snapshot *snap)
{
    const struct value *meta = snapshot_health(snap, BYTES_OF("(meta)"));

    return meta == NULL || row_number(meta, "writable") == 1;
}

static struct health_row health_row_of(const struct value *v)
{
    const struct bytes name = row_text(v, "name"), why = row_text(v, "why");
    struct health_row row = {.level = (enum health_level)row_number(v, "level"),
                             .readable = row_number(v, "readable") == 1,
                             .writable = row_number(v, "writable") == 1,
                             .has_advice = row_text(v, "help").len > 0,
                             .failures_left = (int32_t)row_number(v, "failures_left"),
                             .failures_max = (int32_t)row_number(v, "failures_most"),
                             .cause_hash = why.len == 0 ? 0 : hash64(why)};

    snprintf(row.name, sizeof row.name, "%.*s", (int)name.len, (const char *)name.at);
    return row;
}

/* Adds each distinct problem in KEYSPACE HEALTH to the status output once. */
static void note_health(struct cluster_snapshot *snap, const struct health_row *rows, uint32_t n)
{
    const struct value *v = health_first(snap);

    for (uint32_t i = 0; i < n; i++, v += v->span) {
        char text[NOTE_TEXT_MAX];
        uint32_t first = 0;
        if (rows[i].cause_hash == 0 || health_is_limited_by_config(&rows[i])) continue;
        while (!health_is_same(&rows[first], &rows[i]))
            first++;
        if (first < i) continue;
        health_describe_problem(rows + i, n - i, row_text(v, "summary"), text);
        snapshot_note(snap, rows[i].level == HEALTH_UNWRITABLE ? TONE_BAD : TONE_WARN, "%s", text);
    }
}

/* Sets the exit code, the summary and the advice from KEYSPACE HEALTH, whose first row
 * describes the least healthy keyspace. */
static void summarize_health(struct cluster_snapshot *snap)
{
    const uint32_t n = n_rows(&snap->health);
    const struct value *worst = health_first(snap), *v = worst;
    struct health_row *rows = calloc(n, sizeof *rows);

    check(rows != NULL);
    for (uint32_t i = 0; i < n; i++, v += v->span)
        rows[i] = health_row_of(v);
    snap->code = (enum status_code)rows[0].level;
    health_summarize_cluster(rows, n, row_text(worst, "summary"), snap->summary);
    const struct value *advice = value_at(snap->health.reply, health_find_advice_row(rows, n));
    const struct bytes help = row_text(advice, "help");
    snprintf(snap->help, sizeof snap->help, "%.*s", (int)help.len, (const char *)help.at);
    snap->command = row_text(advice, "command");
    if (snap->code != STATUS_HEALTHY) snap->since_ms = row_number(worst, "since_ms");
    if (snap->code != STATUS_HEALTHY && !health_is_limited_by_config(&rows[0]))
        snap->tone = snap->code == STATUS_UNAVAILABLE ? TONE_BAD : TONE_WARN;
    note_health(snap, rows, n);
    free(rows);
}

/* Sets the exit code and summary when the queried server runs version 0.1.0, which has no
 * KEYSPACE HEALTH. Only missing leaders and unreachable servers can be detected then. */
static void summarize_by_leaders(struct cluster_snapshot *snap)
{
    const uint32_t n = n_rows(&snap->shards);
    const struct value *row = n > 0 ? snap->shards.reply + 1 : NULL;

    snap->code = snap->n_connected < snap->n_servers ? STATUS_AT_RISK : STATUS_HEALTHY;
    for (uint32_t i = 0; i < n;) {
        const struct value *first = row;
        const struct bytes keyspace = row_text(first, "keyspace");
        const int64_t shard = row_number(first, "shard");
        bool led = false;
        for (; i < n && row_number(row, "shard") == shard; i++, row += row->span) {
            const struct snapshot_server *s = snapshot_server_named(snap, row_text(row, "name"));
            led |= bytes_equal(row_text(row, "role"), BYTES_OF("leader")) && s != NULL &&
                   s->connected;
        }
        if (led) continue;
        snap->code = STATUS_UNAVAILABLE;
        snapshot_note(snap, TONE_BAD, "shard %lld of %.*s has no leader", (long long)shard,
                      (int)keyspace.len, (const char *)keyspace.at);
    }
    snap->tone = snap->code == STATUS_UNAVAILABLE ? TONE_BAD
                 : snap->code == STATUS_AT_RISK   ? TONE_WARN
                                                  : TONE_PLAIN;
    snprintf(snap->summary, sizeof snap->summary, "%s",
             snap->code == STATUS_UNAVAILABLE ? "not every shard has a leader"
             : snap->code == STATUS_AT_RISK
                 ? "every shard has a leader, but a server is unreachable"
                 : "every shard has a leader");
    snprintf(snap->help, sizeof snap->help,
             "upgrade the queried server: its version does not report how many more "
             "servers may fail");
}

/* ---- taking a snapshot ---- */

/* Fetches KEYSPACE HEALTH and returns false on failure. An "unknown subcommand" error
 * from an old server is not a failure; snap->health then stays empty. */
static bool take_health(struct cluster_snapshot *snap, struct link *link)
{
    if (keep_pair(link, "KEYSPACE", "HEALTH", &snap->health)) return true;
    return link->open && strstr(link->error, "subcommand") != NULL;
}

bool snapshot_take(struct cluster_snapshot *snap, struct link *link)
{
    *snap = (struct cluster_snapshot){.at_ms = clock_ms(), .since_ms = -1};
    if (!keep_pair(link, "CLUSTER", "NODES", &snap->nodes) ||
        !keep_pair(link, "CLUSTER", "INFO", &snap->cluster) ||
        !keep_pair(link, "SERVER", "LIST", &snap->members) ||
        !keep_pair(link, "SHARD", "LIST", &snap->shards) || !take_health(snap, link) ||
        !keep_pair(link, "KEYSPACE", "LIST", &snap->names) || !take_keyspaces(snap, link)) {
        snapshot_free(snap);
        return false;
    }
    link_add_servers(link, value_text(snap->nodes.reply));
    take_servers(snap, link);
    see_shards(snap);
    take_sites(snap, link);
    if (n_rows(&snap->health) > 0)
        summarize_health(snap);
    else
        summarize_by_leaders(snap);
    for (uint32_t i = 0; i < snap->n_servers; i++)
        note_server(snap, &snap->servers[i]);
    for (uint32_t i = 0; i < snap->n_servers; i++)
        note_links(snap, &snap->servers[i]);
    for (uint32_t i = 0; i < snap->n_servers; i++)
        note_client_buffers(snap, &snap->servers[i]);
    for (uint32_t i = 0; i < snap->n_servers; i++)
        note_credentials(snap, &snap->servers[i]);
    note_shards(snap);
    regions_note(snap);
    for (uint32_t i = 0; i < snap->n_keyspaces; i++)
        note_tombstones(snap, row_text(snap->infos[i].reply, "name"));
    snap->took_ms = clock_ms() - snap->at_ms;
    return true;
}

void snapshot_free(struct cluster_snapshot *snap)
{
    for (uint32_t i = 0; i < snap->n_servers; i++)
        owned_reply_free(&snap->servers[i].info);
    for (uint32_t i = 0; i < snap->n_servers; i++)
        owned_reply_free(&snap->servers[i].own);
    sites_free(&snap->sites);
    for (uint32_t i = 0; i < snap->n_keyspaces; i++)
        owned_reply_free(&snap->infos[i]);
    owned_reply_free(&snap->nodes);
    owned_reply_free(&snap->cluster);
    owned_reply_free(&snap->members);
    owned_reply_free(&snap->shards);
    owned_reply_free(&snap->names);
    owned_reply_free(&snap->health);
    free(snap->servers);
    free(snap->infos);
    free(snap->notes);
    *snap = (struct cluster_snapshot){.n_servers = 0};
}
