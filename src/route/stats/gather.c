/* SPDX-License-Identifier: Apache-2.0 */
/* Asks every server for a report on that server's replicas, and collects the replies. report.h
 * defines the terms. */
#include <stdlib.h>

#include "base/sort.h"
#include "route/outage.h"
#include "route/request/task.h"
#include "route/route.h"
#include "route/stats/report.h"

enum {
    REPLICAS_WAIT_MS = 1000,
    DIGESTS_ACKED_WAIT_MS = 60000,
    UNRESPONSIVE_WAIT_MS = 100,
    UNINDEXED_PARTS_MAX = 8,
};

/* ---- allocation ---- */

static struct gather *gather_new(struct server *s, enum report_kind kind, uint32_t keyspace)
{
    struct gather *g = mem_alloc_zeroed(s->mem, sizeof *g);
    struct gather **end = &s->route->gathers;

    g->kind = kind;
    g->keyspace = keyspace;
    while (*end != NULL)
        end = &(*end)->next;
    *end = g;
    return g;
}

static void gather_free(struct server *s, struct gather *g)
{
    for (uint32_t i = 0; i < g->n_parts; i++) {
        report_rows_free(s, g->parts[i].rows, g->parts[i].n_rows);
        buf_free(&g->parts[i].body);
        buf_free(&g->parts[i].records);
    }
    mem_free(s->mem, g->parts, g->n_parts * sizeof *g->parts);
    mem_free(s->mem, g->row_index, g->row_index_len * sizeof *g->row_index);
    if (g->local_digests != NULL) digest_job_free(s, g->local_digests);
    mem_free(s->mem, g, sizeof *g);
}

/* ---- requesting reports ---- */

static uint64_t report_timeout_ns(const struct server *s, const struct gather *g,
                                  const struct peer *p)
{
    const uint64_t timeout_ns = server_request_timeout_ns(s);
    uint64_t max_ns = timeout_ns;

    const bool missed = p->query_timed_out_at.ns != 0 &&
                        p->last_contact.ns <= p->query_timed_out_at.ns;

    if (missed || !outage_may_send_request(s, p->id))
        max_ns = UNRESPONSIVE_WAIT_MS * NS_PER_MS;
    else if (g->kind != REPORT_GET_DIGESTS)
        max_ns = server_timeout_ns(s, REPLICAS_WAIT_MS, 4);
    return max_ns < timeout_ns ? max_ns : timeout_ns;
}

static void send_report_request(struct server *s, const struct gather *g, struct gather_part *part,
                                struct bytes records)
{
    const uint32_t level = peer_feature_level(s, part->server);
    const bool is_older = (g->kind == REPORT_GET_STATUS && level < REPORT_STATUS_FEATURE) ||
                          (g->kind == REPORT_GET_ACTIVITY &&
                           s->meta.cluster.feature_level < META_FEATURE_WARNINGS);
    const struct report request = {.kind = is_older ? REPORT_GET_REPLICAS : g->kind,
                                   .id = g->id,
                                   .keyspace = g->keyspace,
                                   .records = records};
    const struct peer *p = peer_find(s, part->server);
    struct buf *body = peer_message_begin(s, part->server, (struct group_id){META_GROUP},
                                          MESSAGE_REPORT);

    if (body == NULL) {
        part->state = PART_LOST;
        return;
    }
    report_encode(body, &request);
    peer_message_end(s, part->server);
    part->incarnation = p->incarnation;
    part->deadline.ns = s->now.ns + report_timeout_ns(s, g, p);
}

/* Sends the request for a report to all servers in the same event loop iteration, so that
 * they report the same log positions unless writes are in progress. */
static void send_report_requests(struct server *s, struct gather *g, struct bytes records)
{
    const struct meta *m = &s->meta;

    g->has_started = true;
    g->id = prng_next(&s->prng);
    const uint32_t n_parts = m->n_servers + (meta_server(m, s->identity.server) == NULL);
    g->parts = mem_alloc_zeroed(s->mem, n_parts * sizeof *g->parts);
    g->parts[g->n_parts++].server = s->identity.server;
    for (uint32_t i = 0; i < m->n_servers; i++)
        if (m->servers[i]->id.v != s->identity.server.v)
            g->parts[g->n_parts++].server = m->servers[i]->id;
    for (uint32_t i = 0; i < g->n_parts; i++) {
        g->parts[i].state = PART_REQUESTED;
        g->parts[i].body = g->parts[i].records = buf_new(s->mem);
        if (i > 0) send_report_request(s, g, &g->parts[i], records);
    }
    if (g->kind == REPORT_GET_DIGESTS) g->local_digests = digest_job_start(s, g->keyspace);
}

static struct gather *start_internal_gather(struct server *s, enum report_kind kind,
                                            uint32_t keyspace, struct bytes records)
{
    struct gather *g = gather_new(s, kind, keyspace);

    g->n_refs = 1;
    g->is_internal = true;
    send_report_requests(s, g, records);
    return g;
}

struct gather *gather_start(struct server *s, enum report_kind kind, uint32_t keyspace)
{
    return start_internal_gather(s, kind, keyspace, BYTES_OF(""));
}

struct gather *gather_start_with_records(struct server *s, enum report_kind kind, uint32_t keyspace,
                                         struct bytes records)
{
    struct gather *g = start_internal_gather(s, kind, keyspace, records);
    struct gather_part *own = &g->parts[0];

    own->state = PART_RECEIVED;
    own->n_rows = report_local_replicas(s, keyspace, &own->rows, &own->body);
    return g;
}

/* ---- receiving reports ---- */

struct gather_part *gather_find_part(const struct gather *g, struct server_id id)
{
    if (g->n_parts == 0) return NULL;
    if (g->parts[0].server.v == id.v) return &g->parts[0];
    return bsearch(&id, g->parts + 1, g->n_parts - 1, sizeof *g->parts, sort_compare_u32);
}

const struct report_row *gather_find_row(const struct gather_part *part, struct group_id group)
{
    if (part == NULL || part->n_rows == 0) return NULL;
    return bsearch(&group, part->rows, part->n_rows, sizeof *part->rows, sort_compare_u32);
}

uint32_t gather_next_part_with_group(const struct gather *g, struct group_id group, uint32_t from)
{
    const uint64_t wanted = (uint64_t)group.v << 32 | from;
    uint32_t lo = 0, hi = g->row_index_len;

    if (g->row_index == NULL) {
        while (from < g->n_parts && gather_find_row(&g->parts[from], group) == NULL)
            from++;
        return from;
    }
    while (lo < hi) {
        const uint32_t mid = lo + (hi - lo) / 2;
        if (g->row_index[mid] < wanted)
            lo = mid + 1;
        else
            hi = mid;
    }
    const bool found = lo < g->row_index_len && g->row_index[lo] >> 32 == group.v;
    return found ? (uint32_t)g->row_index[lo] : g->n_parts;
}

/* Builds g->row_index. With few servers, searching each report is faster than sorting. */
static void build_row_index(struct server *s, struct gather *g)
{
    uint32_t n = 0;

    if (g->n_parts <= UNINDEXED_PARTS_MAX) return;
    for (uint32_t i = 0; i < g->n_parts; i++)
        n += g->parts[i].n_rows;
    if (n == 0) return;
    g->row_index = mem_alloc(s->mem, n * sizeof *g->row_index);
    for (uint32_t i = 0; i < g->n_parts; i++)
        for (uint32_t k = 0; k < g->parts[i].n_rows; k++)
            g->row_index[g->row_index_len++] = (uint64_t)g->parts[i].rows[k].group.v << 32 | i;
    qsort(g->row_index, n, sizeof *g->row_index, sort_compare_u64);
}

static void store_report_rows(struct server *s, struct gather_part *part, struct report r)
{
    buf_put(&part->body, r.rows.at, cursor_remaining(&r.rows));
    buf_put(&part->records, r.records.at, r.records.len);
    r.rows = cursor_of(buf_bytes(&part->body));
    part->state = PART_RECEIVED;
    part->n_rows = r.n_rows;
    part->rows = mem_alloc(s->mem, r.n_rows * sizeof *part->rows);
    for (uint32_t i = 0; i < r.n_rows; i++)
        report_next_row(&r, &part->rows[i]);
}

void gather_on_report(struct server *s, struct server_id from, const struct report *r)
{
    const bool is_about_digests = r->kind == REPORT_DIGESTS_STARTED || r->kind == REPORT_DIGESTS;
    struct gather *g = s->route->gathers;

    while (g != NULL && (!g->has_started || g->id != r->id))
        g = g->next;
    struct gather_part *part = g == NULL ? NULL : gather_find_part(g, from);
    /* Ignore the reply to an earlier request. */
    if (part == NULL || (g->kind == REPORT_GET_DIGESTS) != is_about_digests) return;
    /* The report arrived too late. */
    if (part->state != PART_REQUESTED && part->state != PART_ACKNOWLEDGED) return;
    if (r->kind != REPORT_DIGESTS_STARTED) {
        store_report_rows(s, part, *r);
    } else if (part->state == PART_REQUESTED) {
        part->state = PART_ACKNOWLEDGED;
        part->deadline.ns = s->now.ns + DIGESTS_ACKED_WAIT_MS * NS_PER_MS;
    }
}

/* ---- completion ---- */

/* Updates the state of the report that is expected from another server. Returns true if that server
 * has replied, timed out or been disconnected. */
static bool poll_server_report(struct server *s, struct gather_part *part)
{
    if (part->state != PART_REQUESTED && part->state != PART_ACKNOWLEDGED) return true;
    struct peer *p = peer_find(s, part->server);
    if (p == NULL || p->send_conn == NULL || p->incarnation.v != part->incarnation.v) {
        part->state = PART_LOST;
    } else if (s->now.ns >= part->deadline.ns) {
        part->state = p->busy_since.ns != 0 ? PART_BUSY : PART_TIMED_OUT;
        p->query_timed_out_at = s->now;
    }
    return part->state != PART_REQUESTED && part->state != PART_ACKNOWLEDGED;
}

bool gather_is_complete(struct server *s, const struct gather *g)
{
    bool all_ended = g->local_digests == NULL || digest_job_poll(s, g->local_digests);

    for (uint32_t i = 1; i < g->n_parts; i++)
        all_ended = poll_server_report(s, &g->parts[i]) && all_ended;
    return all_ended;
}

void gather_release(struct server *s, struct gather *g)
{
    struct gather **at = &s->route->gathers;

    if (--g->n_refs > 0) return;
    while (*at != g)
        at = &(*at)->next;
    *at = g->next;
    gather_free(s, g);
}

/* Returns whether `g` must wait because an older collection of the same kind of report,
 * for the same keyspace, has not finished. */
static bool has_older_gather(const struct server *s, const struct gather *g)
{
    const struct gather *other = s->route->gathers;

    while (other != g &&
           (other->is_internal || other->kind != g->kind || other->keyspace != g->keyspace))
        other = other->next;
    return other != g;
}

/* ---- gathers for clients ---- */

struct gather_task {
    struct task task;
    struct gather *gather;
    gather_reply_fn *reply;
};

void gather_add_local_report(struct server *s, struct gather *g)
{
    struct gather_part *own = &g->parts[0];

    if (own->state == PART_RECEIVED) return;
    own->state = PART_RECEIVED;
    own->n_rows = g->local_digests == NULL
                      ? report_local_replicas(s, g->keyspace, &own->rows, &own->body)
                      : digest_job_get_rows(s, g->local_digests, &own->rows);
    build_row_index(s, g);
}

static bool gather_task_step(struct server *s, struct task *t)
{
    struct gather_task *w = (struct gather_task *)(void *)t;
    struct reply r = {&t->reply->bytes, t->resp};

    if (!w->gather->has_started && has_older_gather(s, w->gather)) return false;
    if (!w->gather->has_started) send_report_requests(s, w->gather, BYTES_OF(""));
    if (!gather_is_complete(s, w->gather)) return false;
    gather_add_local_report(s, w->gather);
    w->reply(s, w->gather, &r);
    return true;
}

static void gather_task_cleanup(struct server *s, struct task *t)
{
    gather_release(s, ((struct gather_task *)(void *)t)->gather);
}

void gather_start_for_client(struct server *s, struct client_ctx *c, enum report_kind kind,
                             uint32_t keyspace, gather_reply_fn *reply)
{
    static const struct task_kind task_kind = {.size = sizeof(struct gather_task),
                                               .step = gather_task_step,
                                               .cleanup = gather_task_cleanup};
    struct gather *g = s->route->gathers;
    struct gather_task *w = task_new(s, c, &task_kind);

    while (g != NULL && (g->has_started || g->kind != kind || g->keyspace != keyspace))
        g = g->next;
    w->gather = g != NULL ? g : gather_new(s, kind, keyspace);
    w->gather->n_refs++;
    w->reply = reply;
    /* Start at the end of this event loop iteration, so that other clients that request the same
     * reports meanwhile can share the result. */
    task_start_deferred(s, &w->task);
}
