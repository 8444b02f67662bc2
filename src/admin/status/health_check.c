/* SPDX-License-Identifier: Apache-2.0 */
/* Runs health checks, and remembers since when each keyspace has been in its state.
 * KEYSPACE HEALTH reports that time too. status_state.h says when a check runs.
 *
 * A check collects a report from every server, adds this server's statistics, assesses
 * the keyspaces, and writes the document if a client waits for one. Each step gets its own
 * event loop iteration, and the last two are spread over several. The cluster metadata may change
 * between those iterations, so the check refers to keyspaces by id. */
#include <stdlib.h>
#include <string.h>

#include "admin/admin.h"
#include "admin/status/status_state.h"
#include "base/sort.h"

enum {
    SHARDS_PER_ITERATION = 1024,
    /* Writing a keyspace costs about as much as assessing this many shards. */
    KEYSPACE_WRITE_COST = 32,
    KEYSPACES_LISTED_MAX = 200,
    /* A document has statistics for each keyspace and server. This limits their product. */
    KEYSPACE_SERVER_PAIRS_MAX = 4096,
    /* The minimum time between the checks that no client requested. The time grows with the
     * cluster, to about 5 seconds at 10,000 shards or 100 servers. */
    PAUSE_MS = 500,
    PAUSE_US_PER_SHARD = 400,
    PAUSE_MS_PER_SERVER = 40,
    /* Every check costs every server a report, so only this many servers check without a
     * request. They are the reachable servers with the lowest ids. */
    WATCHERS_MAX = 16,
    /* A server that runs no background checks keeps its health history only if clients request a
     * check at least this often. */
    HISTORY_RETENTION_MS = 10000,
    /* While a problem lasts, the interval between checks is this multiple of the minimum
     * interval. */
    PROBLEM_PAUSES = 4,
    /* A change of health is logged once it has lasted this long. Creating a keyspace or a
     * quick election is not worth a health event. */
    EVENT_AFTER_MS = 1000,
};

static struct health_row *health_rows_in(const struct buf *rows, uint32_t *n)
{
    *n = (uint32_t)(rows->len / sizeof(struct health_row));
    return (struct health_row *)(void *)rows->at;
}

/* ---- how long a state has lasted ---- */

static struct health_row *find_history_row(const struct health_history *h, uint32_t keyspace)
{
    uint32_t n;
    struct health_row *rows = health_rows_in(&h->rows, &n);

    return n == 0 ? NULL : bsearch(&keyspace, rows, n, sizeof *rows, sort_compare_u32);
}

/* Sets row->since, the time at which the health state began, from the earlier checks. `at` is the
 * time that the row describes. */
static void health_history_set_since(struct server *s, struct health_row *row, struct wall_time at)
{
    struct status_state *status = s->admin->status;
    struct health_row *old = find_history_row(&status->history, row->keyspace);

    if (old != NULL && old->level == row->level && old->readable == row->readable &&
        health_is_limited_by_config(old) == health_is_limited_by_config(row)) {
        row->since = old->since;
        return;
    }
    row->since.ms = status->history.is_watching ? at.ms : 0;
    if (old != NULL) *old = *row;
    status->check.has_changed = true;
}

/* Returns whether the other servers have had time to connect. */
static bool is_past_startup(const struct server *s, const struct gather *g)
{
    bool all = true;

    for (uint32_t i = 0; i < g->n_parts; i++)
        all = all && g->parts[i].state == PART_RECEIVED;
    return all || s->now.ns >= s->admin->status->awake_since.ns + STATUS_STARTUP_MS * NS_PER_MS;
}

static bool is_same_state(struct health_state a, struct health_state b)
{
    return a.level == b.level && a.cause_hash == b.cause_hash;
}

/* Logs a lasting change of the cluster's health. `worst` is the first row. */
static void log_health_change(struct server *s, const struct health_row *worst, const char *summary)
{
    struct health_history *h = &s->admin->status->history;
    struct health_check *c = &s->admin->status->check;
    const struct health_state current = {
        worst->level, worst->level == HEALTH_OK ? 0 : worst->cause_hash + worst->readable};
    const bool is_normal = current.level == HEALTH_OK || health_is_limited_by_config(worst);

    if (worst->failures_left < 0) return; /* A keyspace is being created or dropped. */
    if (h->seen_since.ms == 0 || !is_same_state(current, h->seen)) {
        h->seen = current;
        h->seen_since = c->started_at_wall;
    }
    if (h->has_logged && is_same_state(current, h->logged)) return;
    if (!h->is_watching || c->started_at_wall.ms < h->seen_since.ms + EVENT_AFTER_MS) {
        c->has_changed = true;
        return;
    }
    if (h->has_logged || !is_normal)
        event_log_add_copy(s, &(struct cluster_event){.kind = current.level == HEALTH_OK
                                                                  ? CLUSTER_EVENT_HEALTHY
                                                              : current.level == HEALTH_AT_RISK
                                                                  ? CLUSTER_EVENT_AT_RISK
                                                                  : CLUSTER_EVENT_UNAVAILABLE,
                                                      .time = h->seen_since,
                                                      .text = bytes_of_str(summary)});
    h->logged = current;
    h->has_logged = true;
}

/* ---- the steps of a check ---- */

static void start_health_check(struct server *s, enum report_kind kind)
{
    struct health_check *c = &s->admin->status->check;

    health_check_stop(s);
    c->step = CHECK_GATHER;
    c->gather = gather_start(s, kind, REPORT_ALL);
    c->diagnosis = diagnosis_new(s->mem, s->wall);
    c->started_at = s->now;
    c->started_at_wall = s->wall;
    c->has_changed = false;
}

void health_check_stop(struct server *s)
{
    struct health_check *c = &s->admin->status->check;

    if (c->gather != NULL) gather_release(s, c->gather);
    c->gather = NULL;
    c->step = CHECK_IDLE;
    c->next = c->lists.n_keyspaces = c->lists.n_shards = c->lists.n_diagnosed_shards = 0;
    diagnosis_free(&c->diagnosis);
    buf_free(&c->rows);
    buf_free(&c->lists.keyspaces);
    buf_free(&c->lists.shards);
}

static void assess_keyspace(struct server *s, struct health_check *c, const struct meta_keyspace *k)
{
    struct health h = health_of_keyspace(s, c->gather, k);

    health_history_set_since(s, &h.row, c->started_at_wall);
    buf_put(&c->rows, &h.row, sizeof h.row);
    c->next = h.row.keyspace + 1;
}

static void assess_next_keyspaces(struct server *s, struct health_check *c)
{
    struct health_history *history = &s->admin->status->history;
    uint32_t work = 0, n;

    if (c->next == 0) assess_keyspace(s, c, NULL);
    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++) {
        const struct meta_keyspace *k = s->meta.keyspaces[i];
        if (k->id < c->next) continue;
        if (work >= SHARDS_PER_ITERATION) return;
        assess_keyspace(s, c, k);
        work += k->policy.shards + 1u;
    }
    history->rows.len = 0;
    buf_put(&history->rows, c->rows.at, c->rows.len);
    history->is_watching = history->is_watching || is_past_startup(s, c->gather);
    struct health_row *rows = health_rows_in(&c->rows, &n);
    qsort(rows, n, sizeof *rows, health_row_compare);
    c->next = 0;
    c->step = CHECK_WRITE;
}

/* Adds the next keyspaces to the diagnosis and the lists. Returns true after the last one. */
static bool write_next_keyspaces(struct server *s, struct health_check *c)
{
    const uint32_t fit = KEYSPACE_SERVER_PAIRS_MAX / c->gather->n_parts;
    const uint32_t listed_max = fit < KEYSPACES_LISTED_MAX ? fit : KEYSPACES_LISTED_MAX;
    uint32_t work = 0, n;
    const struct health_row *rows = health_rows_in(&c->rows, &n);

    while (c->next < n) {
        struct health h;
        if (work >= SHARDS_PER_ITERATION) return false;
        if (!health_explain_row(s, c->gather, &rows[c->next++], &h)) continue;
        status_describe_keyspace(s, c, &h, c->lists.n_keyspaces < listed_max);
        work += KEYSPACE_WRITE_COST + (h.keyspace == NULL ? 1u : h.keyspace->policy.shards);
    }
    return true;
}

/* Records since when the cluster is healthy, which is when its last keyspace recovered. */
static void update_healthy_since(struct health_history *h, const struct health_row *rows,
                                 uint32_t n)
{
    if (rows[0].level != HEALTH_OK) h->healthy_since.ms = 0;
    for (uint32_t i = 0; rows[0].level == HEALTH_OK && h->seen.level != HEALTH_OK && i < n; i++)
        if (rows[i].since.ms > h->healthy_since.ms) h->healthy_since = rows[i].since;
}

static void publish_document(struct server *s, struct health_check *c)
{
    struct status_state *status = s->admin->status;
    struct diagnosis *d = &c->diagnosis;

    status_diagnose(s, c->gather, d);
    if (d->verdict.level == HEALTH_OK) d->verdict.since_ms = status->history.healthy_since.ms;
    memcpy(status->problem_counts, d->counts, sizeof d->counts);
    status->document.len = 0;
    status_write_document(s, c, &status->document);
    status->names_end_at = status->document.len;
    status_write_document_end(s, c->gather, (struct viewer){SEES_NAMES}, &status->document);
    status->values_end_at = status->document.len;
    status_write_document_end(s, c->gather, (struct viewer){SEES_VALUES}, &status->document);
    status->document_at = s->now;
    status->n_documents++;
    status->is_requested = false;
}

static void finish_health_check(struct server *s, struct health_check *c)
{
    uint32_t n;
    const struct health_row *rows = health_rows_in(&c->rows, &n);
    struct buf sentence = buf_new(s->mem);
    char summary[HEALTH_SUMMARY_MAX];
    struct health worst;

    if (!health_explain_row(s, c->gather, &rows[0], &worst)) { /* The keyspace was dropped. */
        start_health_check(s, c->gather->kind);
        return;
    }
    health_append_sentence(&worst, s->wall, &sentence);
    health_summarize_cluster(rows, n, buf_bytes(&sentence), summary);
    buf_free(&sentence);
    update_healthy_since(&s->admin->status->history, rows, n);
    c->has_problem = false;
    for (uint32_t i = 0; i < n; i++)
        c->has_problem |= rows[i].level != HEALTH_OK && !health_is_limited_by_config(&rows[i]);
    log_health_change(s, &rows[0], summary);
    if (c->gather->kind == REPORT_GET_STATUS) publish_document(s, c);
    health_check_stop(s);
}

static bool is_health_check_due(const struct server *s, const struct health_check *c)
{
    const uint64_t pause_ns = (PAUSE_MS + (uint64_t)s->meta.n_servers * PAUSE_MS_PER_SERVER) *
                                  NS_PER_MS +
                              (uint64_t)s->meta.n_shards * PAUSE_US_PER_SHARD * 1000;

    if (!c->has_changed && !c->has_problem) return false;
    return c->started_at.ns == 0 ||
           s->now.ns >= c->started_at.ns + pause_ns * (c->has_changed ? 1 : PROBLEM_PAUSES);
}

bool health_check_is_watcher(const struct server *s)
{
    uint32_t before = 0;

    for (uint32_t i = 0; i < s->meta.n_servers && before < WATCHERS_MAX; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        if (id.v == s->identity.server.v) break;
        before += admin_is_server_up(s, id);
    }
    return before < WATCHERS_MAX;
}

/* Begins a background health check, if this server is one of those that run them (a watcher). Any
 * other server may miss a change, so it discards its record of when each health state began. */
static void start_background_check(struct server *s, const struct health_check *c)
{
    struct health_history *h = &s->admin->status->history;

    if (health_check_is_watcher(s)) {
        start_health_check(s, REPORT_GET_REPLICAS);
    } else if (s->now.ns >= c->started_at.ns + HISTORY_RETENTION_MS * NS_PER_MS) {
        h->rows.len = 0;
        *h = (struct health_history){.rows = h->rows};
    }
}

bool health_check_step(struct server *s)
{
    const struct status_state *status = s->admin->status;
    struct health_check *c = &s->admin->status->check;
    const bool has_stats = c->step != CHECK_IDLE && c->gather->kind == REPORT_GET_STATUS;

    if (status->is_requested && !has_stats) start_health_check(s, REPORT_GET_STATUS);
    if (c->step == CHECK_IDLE && is_health_check_due(s, c)) start_background_check(s, c);
    switch (c->step) {
    case CHECK_IDLE: return false;
    case CHECK_GATHER:
        if (!gather_is_complete(s, c->gather)) return false;
        gather_add_local_report(s, c->gather);
        c->step = CHECK_ADD_STATS;
        break;
    case CHECK_ADD_STATS:
        if (has_stats) status_encode_server_stats(s, &c->gather->parts[0].records);
        c->step = CHECK_ASSESS;
        break;
    case CHECK_ASSESS: assess_next_keyspaces(s, c); break;
    case CHECK_WRITE:
        if (!has_stats || write_next_keyspaces(s, c)) finish_health_check(s, c);
        break;
    }
    return true;
}

static void reply_keyspace_health(struct server *s, const struct gather *g, struct reply *r)
{
    struct health_list l = health_of_all_keyspaces(s, g);

    reply_array(r, l.n);
    for (uint32_t i = 0; i < l.n; i++) {
        health_history_set_since(s, &l.items[i].row, s->wall);
        health_reply_row(s, g, &l.items[i], READER_CLI, r);
    }
    health_list_free(s, &l);
}

void admin_keyspace_health_command(struct server *s, struct client_ctx *c, const struct bytes *args,
                                   uint32_t n_args)
{
    admin_query_replicas(s, c, args, n_args, reply_keyspace_health);
}
