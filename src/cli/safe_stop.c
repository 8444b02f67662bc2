/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether a server can be stopped safely. safe_stop.h has the rules. */
#include "cli/safe_stop.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "cli/backup/log_end.h"
#include "cli/status/reshard_status.h"
#include "meta/meta.h"

enum {
    DIRECT_TIMEOUT_MS = 2000, /* Timeout for querying one specific server. */
    /* A MODE multi replica's number of unsent writes must not exceed the number of log
     * entries that it added since the catch-up round began, plus this allowance (see
     * check_site_lag()). */
    SITE_IN_FLIGHT = 1000,
};

/* Expands to the two printf arguments that "%.*s" needs to print the text field `name` of
 * a reply row. */
#define FIELD(row, name) (int)row_text(row, name).len, (const char *)row_text(row, name).at

struct replica_baseline {
    int64_t shard, server;
    /* The log index that is used to decide whether the replica has caught up. This is the
     * last index of the leader's log or, in MODE multi, of the replica's own log, when
     * the current catch-up round began. */
    int64_t index;
};

/* The consecutive SHARD LIST rows that belong to one shard. */
struct shard_rows {
    const struct value *first, *end;
    const struct value *leader; /* The leader's row, or NULL if there is no leader. */
    uint32_t n;
};

void messages_add(struct messages *m, const char *format, ...)
{
    va_list args;

    if (m->n == MESSAGES_MAX) {
        m->omitted++;
        return;
    }
    va_start(args, format);
    vsnprintf(m->text[m->n++], MESSAGE_TEXT_MAX, format, args);
    va_end(args);
}

/* ---- replies ---- */

static bool field_is(const struct value *row, const char *name, const char *text)
{
    return bytes_equal(row_text(row, name), bytes_of_str(text));
}

static const struct value *end_of(const struct value *array)
{
    return array + array->span;
}

static bool query_rows(struct link *link, const char *command, const char *subcommand,
                       struct owned_reply *out)
{
    if (link_ask(link, 2, (const char *const[]){command, subcommand}) == NULL) return false;
    client_take(&link->client, out);
    if (out->reply->kind == VALUE_ARRAY && out->reply->n > 0) return true;
    snprintf(link->error, sizeof link->error, "%s %s returned no rows", command, subcommand);
    return false;
}

/* Advances *shard to the rows of the next shard in the SHARD LIST reply `shards`. Start
 * with a zeroed struct. Returns false after the last shard. */
static bool next_shard(const struct value *shards, struct shard_rows *shard)
{
    const struct value *row = shard->end == NULL ? shards + 1 : shard->end;

    if (row == end_of(shards)) return false;
    *shard = (struct shard_rows){.first = row};
    const int64_t id = row_number(row, "shard");
    for (; row != end_of(shards) && row_number(row, "shard") == id; row += row->span) {
        if (field_is(row, "role", "leader")) shard->leader = row;
        shard->n++;
    }
    shard->end = row;
    return true;
}

/* Returns whether server `id` is drained. Such a server holds no replicas, so it may be
 * switched off without affecting safety. */
static bool is_drained(const struct value *servers, int64_t id)
{
    for (const struct value *row = servers + 1; row != end_of(servers); row += row->span)
        if (row_number(row, "id") == id) return field_is(row, "state", "drained");
    return false;
}

/* ---- servers and links ---- */

/* Records a reason not to stop a server for each unreachable server in `servers`, which
 * is the SERVER LIST reply of server `source`. */
static void check_reachable(struct safe_stop *s, const struct value *servers,
                            const struct value *source)
{
    for (const struct value *row = servers + 1; row != end_of(servers); row += row->span) {
        if (row_number(row, "reachable") == 1 || field_is(row, "state", "drained")) continue;
        if (source == NULL)
            messages_add(&s->obstacles, "server %.*s is unreachable", FIELD(row, "name"));
        else
            messages_add(&s->obstacles, "server %.*s cannot reach server %.*s",
                         FIELD(source, "name"), FIELD(row, "name"));
    }
}

/* Records a reason not to stop a server for each server with a broken direct link. A
 * third server relays that link's traffic, and stopping the relay would partition the
 * cluster. */
static void check_broken_links(struct safe_stop *s, const struct value *servers)
{
    for (const struct value *row = servers + 1; row != end_of(servers); row += row->span) {
        const struct value *links = value_of(row, "broken-links");
        if (links == NULL || links->n == 0) continue;
        messages_add(&s->obstacles, "server %.*s cannot reach server %.*s directly",
                     FIELD(row, "name"), FIELD(value_at(links, 0), "to"));
    }
}

/* Checks that `server` reaches all other servers. Queries that server directly, because
 * only that server knows which of its links are up. */
static void check_links_of(struct safe_stop *s, const struct link *link, const struct value *server)
{
    struct client c = {.transport.fd = -1, .error = "its client address is invalid"};
    const struct value *reply;
    struct endpoint address;

    const bool open = endpoint_parse(row_text(server, "client"), &address) &&
                      client_open(&c, &address, DIRECT_TIMEOUT_MS, link->target.credentials);
    c.strict_timeout = true;
    if (!open || !client_call(&c, 2, (const char *const[]){"SERVER", "LIST"}, &reply))
        messages_add(&s->warnings, "the links of server %.*s were not checked: %s",
                     FIELD(server, "name"), c.error);
    else if (reply->kind == VALUE_ARRAY)
        check_reachable(s, reply, server);
    else
        messages_add(&s->warnings, "the links of server %.*s were not checked: %.*s",
                     FIELD(server, "name"), (int)reply->text.len, (const char *)reply->text.at);
    client_close(&c);
}

/* ---- roles and membership ---- */

static void add_replica_obstacle(struct safe_stop *s, const struct value *row, struct bytes text)
{
    messages_add(&s->obstacles, "shard %lld of %.*s on server %.*s: %.*s",
                 (long long)row_number(row, "shard"), FIELD(row, "keyspace"), FIELD(row, "name"),
                 (int)text.len, (const char *)text.at);
}

/* Returns why a replica cannot take part in its shard yet, or an empty text. */
static struct bytes replica_problem(const struct shard_rows *shard, const struct value *row)
{
    const struct value *reaches = value_of(row, "reaches");
    const uint32_t voters = shard->n >= 5 ? 5 : shard->n >= 3 ? 3 : 1;

    if (row_text(row, "trouble").len > 0) return row_text(row, "trouble");
    if (reaches != NULL && reaches->n + 1 < voters)
        return BYTES_OF("the acceptor does not reach all other acceptors");
    if (shard->leader != NULL && row_number(row, "leader") != row_number(shard->leader, "server"))
        return BYTES_OF("the replica does not follow the leader yet");
    return BYTES_OF("");
}

static void check_shard(struct safe_stop *s, const struct value *servers,
                        const struct shard_rows *shard)
{
    const struct value *first = shard->first;
    const long long id = row_number(first, "shard");

    if (shard->leader == NULL && !row_is_authoritative(first))
        messages_add(&s->obstacles, "shard %lld of %.*s has no leader", id,
                     FIELD(first, "keyspace"));
    if (row_number(first, "settled") == 0)
        messages_add(&s->obstacles, "shard %lld of %.*s is changing its replicas or its policy", id,
                     FIELD(first, "keyspace"));
    for (const struct value *row = first; row != shard->end; row += row->span) {
        const struct bytes problem = replica_problem(shard, row);
        if (problem.len > 0 && !is_drained(servers, row_number(row, "server")))
            add_replica_obstacle(s, row, problem);
    }
}

/* Records a running resharding as a reason not to stop a server. SHARD LIST omits the new
 * shards, so their replicas cannot be checked. */
static void check_resharding(struct safe_stop *s, struct link *link, const struct value *shards)
{
    char name[META_NAME_MAX + 1] = "", progress[RESHARD_TEXT_MAX];

    for (struct shard_rows shard = {0}; next_shard(shards, &shard);) {
        if (field_is(shard.first, "keyspace", name) ||
            row_number(shard.first, "shard") == META_GROUP)
            continue;
        snprintf(name, sizeof name, "%.*s", FIELD(shard.first, "keyspace"));
        const struct value *info = link_ask(link, 3,
                                            (const char *const[]){"KEYSPACE", "INFO", name});
        if (info == NULL)
            messages_add(link->open ? &s->warnings : &s->obstacles,
                         "the check for a running resharding failed: %s", link->error);
        else if (reshard_describe(info, progress))
            messages_add(&s->obstacles, "keyspace %.*s is being resharded: %s",
                         FIELD(info, "reshard_keyspace"), progress);
        else
            continue;
        return;
    }
}

/* ---- catching up ---- */

/* Returns the log index that the replicas of a shard must reach to count as caught up. If
 * the index cannot be queried, records that as a reason not to stop a server, and returns
 * -1. */
static int64_t query_goal(struct safe_stop *s, struct link *link, const struct value *leader)
{
    int64_t index = row_number(leader, "commit");

    if (!field_is(leader, "ack", "async") || log_end_query(link, leader, &index)) return index;
    add_replica_obstacle(s, leader, bytes_of_str(link->error));
    return -1;
}

static void start_round(struct safe_stop *s, struct link *link, const struct value *shards)
{
    s->baseline = realloc(s->baseline, shards->n * sizeof *s->baseline);
    check(s->baseline != NULL);
    s->n_baseline = 0;
    for (struct shard_rows shard = {0}; next_shard(shards, &shard);) {
        const int64_t goal = shard.leader == NULL ? 0 : query_goal(s, link, shard.leader);
        if (goal < 0) {
            s->n_baseline = 0;
            return;
        }
        for (const struct value *row = shard.first; row != shard.end; row += row->span)
            s->baseline[s->n_baseline++] = (struct replica_baseline){
                .shard = row_number(row, "shard"),
                .server = row_number(row, "server"),
                .index = shard.leader == NULL ? row_number(row, "applied") : goal};
    }
    s->baseline_ms = clock_ms();
}

/* Returns whether s->baseline holds a log position to catch up to for exactly the
 * replicas in the SHARD LIST reply `shards`. */
static bool has_baseline(const struct safe_stop *s, const struct value *shards)
{
    const struct value *row = shards + 1;

    if (s->n_baseline != shards->n) return false;
    for (uint32_t i = 0; i < shards->n; i++, row += row->span)
        if (s->baseline[i].shard != row_number(row, "shard") ||
            s->baseline[i].server != row_number(row, "server"))
            return false;
    return true;
}

/* Checks that the other replicas of a MODE multi shard have received the writes that the
 * replica in `row` had when the current catch-up round began. `baseline` is that
 * replica's log index at the time.
 *
 * MODE multi replicas share no log index, so the check uses the age and the number of the
 * unsent writes. The age alone is not enough: a server underestimates the age while a
 * long backlog drains. So the backlog must also be no longer than the growth of the log
 * since `baseline`. One log entry can hold many writes, so a busy replica is allowed
 * SITE_IN_FLIGHT more. */
static void check_site_lag(struct safe_stop *s, const struct value *row, int64_t baseline,
                           uint64_t elapsed_ms)
{
    const struct value *sends = value_of(row, "sends");
    const int64_t logged = row_number(row, "applied") - baseline;
    const int64_t recent = logged > 0 ? logged + SITE_IN_FLIGHT : 0;
    char text[MESSAGE_TEXT_MAX];

    if (sends == NULL) return;
    for (const struct value *to = sends + 1; to != end_of(sends); to += to->span) {
        const int64_t writes = row_number(to, "writes");
        if (writes < 0)
            snprintf(text, sizeof text, "server %.*s has not reported which writes it has",
                     FIELD(to, "to"));
        else if (writes > recent || row_number(to, "behind-ms") > (int64_t)elapsed_ms)
            snprintf(text, sizeof text, "%lld writes have not reached server %.*s",
                     (long long)writes, FIELD(to, "to"));
        else
            continue;
        add_replica_obstacle(s, row, bytes_of_str(text));
    }
}

static void check_lag(struct safe_stop *s, const struct value *servers, const struct value *shards,
                      uint64_t elapsed_ms)
{
    const struct value *row = shards + 1;
    char text[64];

    for (uint32_t i = 0; i < shards->n; i++, row += row->span) {
        const int64_t missing = s->baseline[i].index - row_number(row, "applied");
        if (is_drained(servers, row_number(row, "server"))) continue;
        if (field_is(row, "role", "site")) {
            check_site_lag(s, row, s->baseline[i].index, elapsed_ms);
        } else if (missing > 0 && !field_is(row, "role", "acceptor")) {
            snprintf(text, sizeof text, "%lld log entries are not %s yet", (long long)missing,
                     field_is(row, "role", "leader") ? "committed" : "applied");
            add_replica_obstacle(s, row, bytes_of_str(text));
        }
    }
}

/* ---- the whole check ---- */

/* Warns about keyspaces whose policy tolerates no stopped server. Version 0.1.0 has no
 * KEYSPACE HEALTH, so an error is ignored. */
static void warn_of_outages(struct safe_stop *s, struct link *link)
{
    const struct value *rows = link_ask(link, 2, (const char *const[]){"KEYSPACE", "HEALTH"});

    if (rows == NULL) return;
    for (const struct value *row = rows + 1; row != end_of(rows); row += row->span)
        if (row_number(row, "failures_most") == 0 && !field_is(row, "name", "(meta)"))
            messages_add(&s->warnings,
                         "writes to keyspace %.*s can fail while a server is stopped: %.*s",
                         FIELD(row, "name"), FIELD(row, "why"));
}

static enum safe_stop_result evaluate(struct safe_stop *s, struct link *link,
                                      const struct value *servers, const struct value *shards,
                                      uint64_t queried_ms)
{
    check_reachable(s, servers, NULL);
    check_broken_links(s, servers);
    const bool all_reachable = s->obstacles.n == 0;
    for (struct shard_rows shard = {0}; all_reachable && next_shard(shards, &shard);)
        check_shard(s, servers, &shard);
    if (s->obstacles.n > 0) {
        s->n_baseline = 0;
        return SAFE_STOP_UNSAFE;
    }
    if (!has_baseline(s, shards)) {
        start_round(s, link, shards);
        return s->obstacles.n > 0 ? SAFE_STOP_UNSAFE : SAFE_STOP_PENDING;
    }
    const uint64_t elapsed_ms = queried_ms - s->baseline_ms;
    check_lag(s, servers, shards, elapsed_ms);
    if (s->obstacles.n > 0) {
        if (elapsed_ms < s->round_ms) return SAFE_STOP_PENDING;
        start_round(s, link, shards);
        return SAFE_STOP_UNSAFE;
    }
    s->n_baseline = 0;
    check_resharding(s, link, shards);
    warn_of_outages(s, link);
    for (const struct value *row = servers + 1; row != end_of(servers); row += row->span)
        if (!field_is(row, "state", "drained")) check_links_of(s, link, row);
    return s->obstacles.n > 0 ? SAFE_STOP_UNSAFE : SAFE_STOP_SAFE;
}

enum safe_stop_result safe_stop_check(struct safe_stop *s, struct link *link)
{
    struct owned_reply servers = {NULL, NULL, NULL}, shards = {NULL, NULL, NULL};
    enum safe_stop_result result = SAFE_STOP_NO_REPLY;
    const uint64_t queried_ms = clock_ms();

    s->obstacles.n = s->obstacles.omitted = s->warnings.n = s->warnings.omitted = 0;
    if (query_rows(link, "SERVER", "LIST", &servers) && query_rows(link, "SHARD", "LIST", &shards))
        result = evaluate(s, link, servers.reply, shards.reply, queried_ms);
    else
        s->n_baseline = 0;
    owned_reply_free(&servers);
    owned_reply_free(&shards);
    return result;
}

void safe_stop_free(struct safe_stop *s)
{
    free(s->baseline);
    s->baseline = NULL;
    s->n_baseline = 0;
}
