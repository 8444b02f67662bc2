/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether a server can be stopped safely. safe_stop.h has the rules. */
#include "cli/commands/safe_stop.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "backup/log_end.h"
#include "cli/status/reshard_status.h"
#include "host/os/allocation.h"
#include "meta/meta.h"

enum {
    DIRECT_TIMEOUT_MS = 2000, /* Timeout for querying one specific server. */
    /* A MODE multi replica counts as caught up only if its unsent writes are at most this number
     * plus the log entries that it added since the catch-up round began (see check_site_lag()). */
    SITE_IN_FLIGHT_ALLOWANCE = 1000,
};

struct replica_baseline {
    int64_t shard, server;
    /* The log index that is used to decide whether the replica has caught up. This is the
     * last index of the leader's log or, in MODE multi, of the replica's own log, when
     * the current catch-up round began. */
    int64_t index;
};

/* The consecutive SHARD LIST rows that belong to one shard. */
struct shard_rows {
    const struct resp_value *first, *end;
    const struct resp_value *leader; /* The leader's row, or NULL if there is no leader. */
    uint32_t n;
};

void message_list_add(struct message_list *m, const char *format, ...)
{
    va_list args;

    if (m->n == MESSAGES_MAX) {
        m->n_omitted++;
        return;
    }
    va_start(args, format);
    vsnprintf(m->text[m->n++], MESSAGE_TEXT_MAX, format, args);
    va_end(args);
}

/* ---- replies ---- */

static const struct resp_value *array_end(const struct resp_value *array)
{
    return array + array->span;
}

static bool query_rows(struct cluster_link *link, const char *command, const char *subcommand,
                       struct owned_reply *out)
{
    if (link_call_checked(link, COMMAND_WORDS(command, subcommand)) == NULL) return false;
    resp_client_take_reply(&link->client, out);
    if (out->reply->kind == VALUE_ARRAY && out->reply->n > 0) return true;
    snprintf(link->error, sizeof link->error, "%s %s returned no rows", command, subcommand);
    return false;
}

/* Advances *shard to the rows of the next shard in the SHARD LIST reply `shards`. Start
 * with a zeroed struct. Returns false after the last shard. */
static bool next_shard(const struct resp_value *shards, struct shard_rows *shard)
{
    const struct resp_value *row = shard->end == NULL ? shards + 1 : shard->end;

    if (row == array_end(shards)) return false;
    *shard = (struct shard_rows){.first = row};
    const int64_t id = row_get_integer(row, "shard");
    for (; row != array_end(shards) && row_get_integer(row, "shard") == id; row += row->span) {
        if (row_text_equals(row, "role", "leader")) shard->leader = row;
        shard->n++;
    }
    shard->end = row;
    return true;
}

/* Returns whether server `id` is drained. Such a server holds no replicas, so it may be
 * switched off without affecting safety. */
static bool is_server_drained(const struct resp_value *servers, int64_t id)
{
    FOR_ELEMENTS (row, servers)
        if (row_get_integer(row, "id") == id) return row_text_equals(row, "state", "drained");
    return false;
}

/* ---- servers and links ---- */

/* Records a reason not to stop a server for each unreachable server in `servers`, which
 * is the SERVER LIST reply of server `source`. */
static void check_servers_reachable(struct safe_stop *s, const struct resp_value *servers,
                                    const struct resp_value *source)
{
    FOR_ELEMENTS (row, servers) {
        if (row_get_integer(row, "reachable") == 1 || row_text_equals(row, "state", "drained"))
            continue;
        if (source == NULL)
            message_list_add(&s->blockers, "server %.*s is unreachable",
                             ROW_TEXT_ARGS(row, "name"));
        else
            message_list_add(&s->blockers, "server %.*s cannot reach server %.*s",
                             ROW_TEXT_ARGS(source, "name"), ROW_TEXT_ARGS(row, "name"));
    }
}

/* Records a reason not to stop a server for each server with a broken direct link. A
 * third server relays that link's traffic, and stopping the relay would partition the
 * cluster. */
static void check_broken_links(struct safe_stop *s, const struct resp_value *servers)
{
    FOR_ELEMENTS (row, servers) {
        const struct resp_value *links = value_map_get(row, "broken-links");
        if (links == NULL || links->n == 0) continue;
        message_list_add(&s->blockers, "server %.*s cannot reach server %.*s directly",
                         ROW_TEXT_ARGS(row, "name"), ROW_TEXT_ARGS(value_array_at(links, 0), "to"));
    }
}

/* Checks that `server` reaches all other servers. Queries that server directly, because
 * only that server knows which of its links are up. Returns false, without a warning, if
 * the query needs a tunnel and the cluster is too old for one. */
static bool check_server_links(struct safe_stop *s, const struct cluster_link *link,
                               const struct resp_value *server)
{
    struct resp_client c = {.transport.fd = -1, .error = "its client address is invalid"};
    const struct resp_value *reply;
    struct endpoint address;

    const bool open = endpoint_parse(row_get_text(server, "client"), &address) &&
                      resp_client_open(&c, &address, DIRECT_TIMEOUT_MS, link->target.credentials);
    if (!open && c.lacks_tunnels) {
        resp_client_close(&c);
        return false;
    }
    c.strict_timeout = true;
    if (!open || !resp_client_call(&c, COMMAND_WORDS("SERVER", "LIST"), &reply))
        message_list_add(&s->warnings, "the links of server %.*s were not checked: %s",
                         ROW_TEXT_ARGS(server, "name"), c.error);
    else if (reply->kind == VALUE_ARRAY)
        check_servers_reachable(s, reply, server);
    else
        message_list_add(&s->warnings, "the links of server %.*s were not checked: %.*s",
                         ROW_TEXT_ARGS(server, "name"), BYTES_ARGS(reply->text));
    resp_client_close(&c);
    return true;
}

/* During an upgrade, a client of the admin socket may have only check_broken_links(), which finds
 * a broken link once a third server relays the link's traffic. */
static void check_all_links(struct safe_stop *s, const struct cluster_link *link,
                            const struct resp_value *servers)
{
    bool are_all_queried = true;

    FOR_ELEMENTS (row, servers)
        if (!row_text_equals(row, "state", "drained") && !check_server_links(s, link, row))
            are_all_queried = false;
    if (!are_all_queried)
        message_list_add(&s->warnings, "until all servers are upgraded, a link between two other "
                                       "servers that has only just failed is not detected");
}

/* ---- roles and membership ---- */

static void add_replica_blocker(struct safe_stop *s, const struct resp_value *row,
                                struct bytes text)
{
    message_list_add(&s->blockers, "shard %lld of %.*s on server %.*s: %.*s",
                     (long long)row_get_integer(row, "shard"), ROW_TEXT_ARGS(row, "keyspace"),
                     ROW_TEXT_ARGS(row, "name"), BYTES_ARGS(text));
}

/* Returns why a replica cannot take part in its shard yet, or an empty text. */
static struct bytes replica_problem(const struct shard_rows *shard, const struct resp_value *row)
{
    const struct resp_value *reaches = value_map_get(row, "reaches");
    const uint32_t voters = shard->n >= 5 ? 5 : shard->n >= 3 ? 3 : 1;

    if (row_get_text(row, "trouble").len > 0) return row_get_text(row, "trouble");
    if (reaches != NULL && reaches->n + 1 < voters)
        return BYTES_OF("the acceptor does not reach all other acceptors");
    if (shard->leader != NULL &&
        row_get_integer(row, "leader") != row_get_integer(shard->leader, "server"))
        return BYTES_OF("the replica does not follow the leader yet");
    return BYTES_OF("");
}

static void check_shard_replicas(struct safe_stop *s, const struct resp_value *servers,
                                 const struct shard_rows *shard)
{
    const struct resp_value *first = shard->first;
    const long long id = row_get_integer(first, "shard");

    if (shard->leader == NULL && !shard_row_is_authoritative(first))
        message_list_add(&s->blockers, "shard %lld of %.*s has no leader", id,
                         ROW_TEXT_ARGS(first, "keyspace"));
    if (row_get_integer(first, "settled") == 0)
        message_list_add(&s->blockers, "shard %lld of %.*s is changing its replicas or its policy",
                         id, ROW_TEXT_ARGS(first, "keyspace"));
    for (const struct resp_value *row = first; row != shard->end; row += row->span) {
        const struct bytes problem = replica_problem(shard, row);
        if (problem.len > 0 && !is_server_drained(servers, row_get_integer(row, "server")))
            add_replica_blocker(s, row, problem);
    }
}

/* Records a running resharding as a reason not to stop a server. SHARD LIST omits the new
 * shards, so their replicas cannot be checked. */
static void check_resharding(struct safe_stop *s, struct cluster_link *link,
                             const struct resp_value *shards)
{
    char name[META_NAME_MAX + 1] = "", progress[RESHARD_TEXT_MAX];

    for (struct shard_rows shard = {0}; next_shard(shards, &shard);) {
        if (row_text_equals(shard.first, "keyspace", name) ||
            row_get_integer(shard.first, "shard") == META_GROUP)
            continue;
        snprintf(name, sizeof name, "%.*s", ROW_TEXT_ARGS(shard.first, "keyspace"));
        const struct resp_value *info = link_call_checked(link,
                                                          COMMAND_WORDS("KEYSPACE", "INFO", name));
        if (info == NULL)
            message_list_add(link->is_open ? &s->warnings : &s->blockers,
                             "the check for a running resharding failed: %s", link->error);
        else if (reshard_format_progress(info, progress))
            message_list_add(&s->blockers, "keyspace %.*s is being resharded: %s",
                             ROW_TEXT_ARGS(info, "reshard_keyspace"), progress);
        else
            continue;
        return;
    }
}

/* ---- catching up ---- */

/* Returns the log index that the replicas of a shard must reach to count as caught up. If
 * the index cannot be queried, records that as a reason not to stop a server, and returns
 * -1. */
static int64_t query_catch_up_index(struct safe_stop *s, struct cluster_link *link,
                                    const struct resp_value *leader)
{
    int64_t index = row_get_integer(leader, "commit");

    if (!row_text_equals(leader, "ack", "async") || query_leader_last_index(link, leader, &index))
        return index;
    add_replica_blocker(s, leader, bytes_of_str(link->error));
    return -1;
}

static void start_catch_up_round(struct safe_stop *s, struct cluster_link *link,
                                 const struct resp_value *shards)
{
    s->baseline = realloc_or_exit(s->baseline, shards->n * sizeof *s->baseline);
    s->n_baseline = 0;
    for (struct shard_rows shard = {0}; next_shard(shards, &shard);) {
        const int64_t catch_up_index = shard.leader == NULL
                                           ? 0
                                           : query_catch_up_index(s, link, shard.leader);
        if (catch_up_index < 0) {
            s->n_baseline = 0;
            return;
        }
        for (const struct resp_value *row = shard.first; row != shard.end; row += row->span)
            s->baseline[s->n_baseline++] = (struct replica_baseline){
                .shard = row_get_integer(row, "shard"),
                .server = row_get_integer(row, "server"),
                .index = shard.leader == NULL ? row_get_integer(row, "applied") : catch_up_index};
    }
    s->baseline_ms = clock_ms();
}

/* Returns whether s->baseline holds a log position to catch up to for exactly the
 * replicas in the SHARD LIST reply `shards`. */
static bool baseline_matches_replicas(const struct safe_stop *s, const struct resp_value *shards)
{
    const struct resp_value *row = shards + 1;

    if (s->n_baseline != shards->n) return false;
    for (uint32_t i = 0; i < shards->n; i++, row += row->span)
        if (s->baseline[i].shard != row_get_integer(row, "shard") ||
            s->baseline[i].server != row_get_integer(row, "server"))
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
 * SITE_IN_FLIGHT_ALLOWANCE more. */
static void check_site_lag(struct safe_stop *s, const struct resp_value *row, int64_t baseline,
                           uint64_t elapsed_ms)
{
    const struct resp_value *sends = value_map_get(row, "sends");
    const int64_t logged = row_get_integer(row, "applied") - baseline;
    const int64_t unsent_max = logged > 0 ? logged + SITE_IN_FLIGHT_ALLOWANCE : 0;
    char text[MESSAGE_TEXT_MAX];

    if (sends == NULL) return;
    FOR_ELEMENTS (to, sends) {
        const int64_t writes = row_get_integer(to, "writes");
        if (writes < 0)
            snprintf(text, sizeof text, "server %.*s has not reported which writes it has",
                     ROW_TEXT_ARGS(to, "to"));
        else if (writes > unsent_max || row_get_integer(to, "behind-ms") > (int64_t)elapsed_ms)
            snprintf(text, sizeof text, "%lld writes have not reached server %.*s",
                     (long long)writes, ROW_TEXT_ARGS(to, "to"));
        else
            continue;
        add_replica_blocker(s, row, bytes_of_str(text));
    }
}

static void check_replica_lag(struct safe_stop *s, const struct resp_value *servers,
                              const struct resp_value *shards, uint64_t elapsed_ms)
{
    const struct resp_value *row = shards + 1;
    char text[64];

    for (uint32_t i = 0; i < shards->n; i++, row += row->span) {
        const int64_t missing = s->baseline[i].index - row_get_integer(row, "applied");
        if (is_server_drained(servers, row_get_integer(row, "server"))) continue;
        if (row_text_equals(row, "role", "site")) {
            check_site_lag(s, row, s->baseline[i].index, elapsed_ms);
        } else if (missing > 0 && !row_text_equals(row, "role", "acceptor")) {
            snprintf(text, sizeof text, "%lld log entries are not %s yet", (long long)missing,
                     row_text_equals(row, "role", "leader") ? "committed" : "applied");
            add_replica_blocker(s, row, bytes_of_str(text));
        }
    }
}

/* ---- the complete check ---- */

/* Warns about keyspaces whose policy tolerates no stopped server. Version 0.1.0 has no
 * KEYSPACE HEALTH, so an error is ignored. */
static void warn_of_outages(struct safe_stop *s, struct cluster_link *link)
{
    const struct resp_value *rows = link_call_checked(link, COMMAND_WORDS("KEYSPACE", "HEALTH"));

    if (rows == NULL) return;
    FOR_ELEMENTS (row, rows)
        if (row_get_integer(row, "failures_most") == 0 && !row_text_equals(row, "name", "(meta)")) {
            s->may_cause_outage = true;
            message_list_add(&s->warnings,
                             "writes to keyspace %.*s can fail while a server is stopped: %.*s",
                             ROW_TEXT_ARGS(row, "name"), ROW_TEXT_ARGS(row, "why"));
        }
}

static enum safe_stop_result evaluate_stop_safety(struct safe_stop *s, struct cluster_link *link,
                                                  const struct resp_value *servers,
                                                  const struct resp_value *shards,
                                                  uint64_t queried_ms)
{
    check_servers_reachable(s, servers, NULL);
    check_broken_links(s, servers);
    const bool all_reachable = s->blockers.n == 0;
    for (struct shard_rows shard = {0}; all_reachable && next_shard(shards, &shard);)
        check_shard_replicas(s, servers, &shard);
    if (s->blockers.n > 0) {
        s->n_baseline = 0;
        return SAFE_STOP_UNSAFE;
    }
    if (!baseline_matches_replicas(s, shards)) {
        start_catch_up_round(s, link, shards);
        return s->blockers.n > 0 ? SAFE_STOP_UNSAFE : SAFE_STOP_PENDING;
    }
    const uint64_t elapsed_ms = queried_ms - s->baseline_ms;
    check_replica_lag(s, servers, shards, elapsed_ms);
    if (s->blockers.n > 0) {
        if (elapsed_ms < s->round_ms) return SAFE_STOP_PENDING;
        start_catch_up_round(s, link, shards);
        return SAFE_STOP_UNSAFE;
    }
    s->n_baseline = 0;
    check_resharding(s, link, shards);
    s->is_single_server = servers->span > 1 && servers + 1 + servers[1].span == array_end(servers);
    s->may_cause_outage = false;
    warn_of_outages(s, link);
    check_all_links(s, link, servers);
    return s->blockers.n > 0 ? SAFE_STOP_UNSAFE : SAFE_STOP_SAFE;
}

enum safe_stop_result safe_stop_check(struct safe_stop *s, struct cluster_link *link)
{
    struct owned_reply servers = {NULL, NULL, NULL}, shards = {NULL, NULL, NULL};
    enum safe_stop_result result = SAFE_STOP_NO_REPLY;
    const uint64_t queried_ms = clock_ms();

    s->blockers.n = s->blockers.n_omitted = s->warnings.n = s->warnings.n_omitted = 0;
    if (query_rows(link, "SERVER", "LIST", &servers) && query_rows(link, "SHARD", "LIST", &shards))
        result = evaluate_stop_safety(s, link, servers.reply, shards.reply, queried_ms);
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
