/* SPDX-License-Identifier: Apache-2.0 */
/* Asks every server for a report on its replicas and collects the replies. report.h
 * defines the terms. */
#include <stdlib.h>

#include "route/outage.h"
#include "route/route.h"
#include "route/stats/report.h"

enum {
    REPLICAS_WAIT_MS = 1000,
    DIGESTS_TAKEN_WAIT_MS = 60000,
    MISSED_WAIT_MS = 100,
    UNINDEXED_PARTS_MAX = 8,
};

/* ---- allocation ---- */

static struct gather *gather_new(struct server *s, enum report_kind ask, uint32_t keyspace)
{
    struct gather *g = mem_alloc_zeroed(s->mem, sizeof *g);
    struct gather **end = &s->route->gathers;

    g->ask = ask;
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
    mem_free(s->mem, g->holders, g->n_holders * sizeof *g->holders);
    if (g->own != NULL) digests_free(s, g->own);
    mem_free(s->mem, g, sizeof *g);
}

/* ---- asking ---- */

static uint64_t wait_ns(const struct server *s, const struct gather *g, const struct peer *p)
{
    const uint64_t timeout_ns = server_request_timeout_ns(s);
    uint64_t most_ns = timeout_ns;

    const bool missed = p->missed.ns != 0 && p->heard.ns <= p->missed.ns;

    if (missed || !outage_may_ask(s, p->id))
        most_ns = MISSED_WAIT_MS * NS_PER_MS;
    else if (g->ask != REPORT_GET_DIGESTS)
        most_ns = server_timeout_ns(s, REPLICAS_WAIT_MS, 4);
    return most_ns < timeout_ns ? most_ns : timeout_ns;
}

static void ask_server(struct server *s, const struct gather *g, struct gather_part *part,
                       struct bytes records)
{
    const uint32_t level = peer_feature(s, part->server);
    const bool is_older = (g->ask == REPORT_GET_STATUS && level < REPORT_STATUS_FEATURE) ||
                          (g->ask == REPORT_GET_ACTIVITY &&
                           s->meta.cluster.feature_level < META_FEATURE_WARNINGS);
    const struct report ask = {.kind = is_older ? REPORT_GET_REPLICAS : g->ask,
                               .id = g->id,
                               .keyspace = g->keyspace,
                               .records = records};
    const struct peer *p = peer_find(s, part->server);
    size_t start;
    struct buf *body = peer_say(s, part->server, (struct group_id){META_GROUP}, MESSAGE_REPORT,
                                &start);

    if (body == NULL) {
        part->state = PART_LOST;
        return;
    }
    report_encode(body, &ask);
    peer_said(s, part->server, start);
    part->incarnation = p->incarnation;
    part->deadline.ns = s->now.ns + wait_ns(s, g, p);
}

/* Sends the request for a report to all servers in the same event loop iteration, so that
 * they report the same log positions unless writes are in progress. */
static void gather_begin(struct server *s, struct gather *g, struct bytes records)
{
    const struct meta *m = &s->meta;

    g->begun = true;
    g->id = prng_next(&s->prng);
    g->parts = mem_alloc_zeroed(s->mem, (m->n_servers + 1) * sizeof *g->parts);
    g->parts[g->n_parts++].server = s->identity.server;
    for (uint32_t i = 0; i < m->n_servers; i++)
        if (m->servers[i]->id.v != s->identity.server.v)
            g->parts[g->n_parts++].server = m->servers[i]->id;
    g->parts = mem_resize(s->mem, g->parts, (m->n_servers + 1) * sizeof *g->parts,
                          g->n_parts * sizeof *g->parts);
    for (uint32_t i = 0; i < g->n_parts; i++) {
        g->parts[i].state = PART_ASKED;
        g->parts[i].body = g->parts[i].records = buf_new(s->mem);
        if (i > 0) ask_server(s, g, &g->parts[i], records);
    }
    if (g->ask == REPORT_GET_DIGESTS) g->own = digests_begin(s, g->keyspace);
}

static struct gather *open_internal(struct server *s, enum report_kind ask, uint32_t keyspace,
                                    struct bytes records)
{
    struct gather *g = gather_new(s, ask, keyspace);

    g->wanted = 1;
    g->is_internal = true;
    gather_begin(s, g, records);
    return g;
}

struct gather *gather_open(struct server *s, enum report_kind ask, uint32_t keyspace)
{
    return open_internal(s, ask, keyspace, BYTES_OF(""));
}

struct gather *gather_open_with(struct server *s, enum report_kind ask, uint32_t keyspace,
                                struct bytes records)
{
    struct gather *g = open_internal(s, ask, keyspace, records);
    struct gather_part *own = &g->parts[0];

    own->state = PART_ANSWERED;
    own->n_rows = report_replicas(s, keyspace, &own->rows, &own->body);
    return g;
}

/* ---- receiving reports ---- */

static struct gather_part *part_find(const struct gather *g, struct server_id id)
{
    uint32_t lo = 1, hi = g->n_parts;

    if (g->n_parts > 0 && g->parts[0].server.v == id.v) return &g->parts[0];
    while (lo < hi) {
        const uint32_t mid = lo + (hi - lo) / 2;
        if (g->parts[mid].server.v < id.v)
            lo = mid + 1;
        else
            hi = mid;
    }
    return lo < g->n_parts && g->parts[lo].server.v == id.v ? &g->parts[lo] : NULL;
}

const struct gather_part *gather_part(const struct gather *g, struct server_id id)
{
    return part_find(g, id);
}

const struct report_row *gather_row(const struct gather_part *part, struct group_id group)
{
    if (part == NULL) return NULL;
    uint32_t lo = 0, hi = part->n_rows;

    while (lo < hi) {
        const uint32_t mid = lo + (hi - lo) / 2;
        if (part->rows[mid].group.v < group.v)
            lo = mid + 1;
        else
            hi = mid;
    }
    return lo < part->n_rows && part->rows[lo].group.v == group.v ? &part->rows[lo] : NULL;
}

uint32_t gather_next_holder(const struct gather *g, struct group_id group, uint32_t from)
{
    const uint64_t wanted = (uint64_t)group.v << 32 | from;
    uint32_t lo = 0, hi = g->n_holders;

    if (g->holders == NULL) {
        while (from < g->n_parts && gather_row(&g->parts[from], group) == NULL)
            from++;
        return from;
    }
    while (lo < hi) {
        const uint32_t mid = lo + (hi - lo) / 2;
        if (g->holders[mid] < wanted)
            lo = mid + 1;
        else
            hi = mid;
    }
    const bool found = lo < g->n_holders && g->holders[lo] >> 32 == group.v;
    return found ? (uint32_t)g->holders[lo] : g->n_parts;
}

static int compare_holders(const void *a, const void *b)
{
    const uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;

    return (x > y) - (x < y);
}

/* Builds g->holders. With few servers, searching each report is faster than sorting. */
static void index_holders(struct server *s, struct gather *g)
{
    uint32_t n = 0;

    if (g->n_parts <= UNINDEXED_PARTS_MAX) return;
    for (uint32_t i = 0; i < g->n_parts; i++)
        n += g->parts[i].n_rows;
    if (n == 0) return;
    g->holders = mem_alloc(s->mem, n * sizeof *g->holders);
    for (uint32_t i = 0; i < g->n_parts; i++)
        for (uint32_t k = 0; k < g->parts[i].n_rows; k++)
            g->holders[g->n_holders++] = (uint64_t)g->parts[i].rows[k].group.v << 32 | i;
    qsort(g->holders, n, sizeof *g->holders, compare_holders);
}

static void keep_rows(struct server *s, struct gather_part *part, struct report r)
{
    buf_put(&part->body, r.rows.at, cursor_remaining(&r.rows));
    buf_put(&part->records, r.records.at, r.records.len);
    r.rows = cursor_of(buf_bytes(&part->body));
    part->state = PART_ANSWERED;
    part->n_rows = r.n_rows;
    if (r.n_rows > 0) part->rows = mem_alloc(s->mem, r.n_rows * sizeof *part->rows);
    for (uint32_t i = 0; i < r.n_rows; i++)
        report_next_row(&r, &part->rows[i]);
}

void gather_answer(struct server *s, struct server_id from, const struct report *r)
{
    const bool of_digests = r->kind == REPORT_DIGESTS_STARTED || r->kind == REPORT_DIGESTS;
    struct gather *g = s->route->gathers;

    while (g != NULL && (!g->begun || g->id != r->id))
        g = g->next;
    struct gather_part *part = g == NULL ? NULL : part_find(g, from);
    /* Ignore a report that answers an earlier request. */
    if (part == NULL || (g->ask == REPORT_GET_DIGESTS) != of_digests) return;
    /* The report arrived too late. */
    if (part->state != PART_ASKED && part->state != PART_TAKEN) return;
    if (r->kind != REPORT_DIGESTS_STARTED) {
        keep_rows(s, part, *r);
    } else if (part->state == PART_ASKED) {
        part->state = PART_TAKEN;
        part->deadline.ns = s->now.ns + DIGESTS_TAKEN_WAIT_MS * NS_PER_MS;
    }
}

/* ---- completion ---- */

/* Checks on the report that is expected from another server, and updates part->state.
 * Returns true if that server has replied, timed out or been disconnected. */
static bool part_ended(struct server *s, struct gather_part *part)
{
    if (part->state != PART_ASKED && part->state != PART_TAKEN) return true;
    struct peer *p = peer_find(s, part->server);
    if (p == NULL || p->way == NULL || p->incarnation.v != part->incarnation.v) {
        part->state = PART_LOST;
    } else if (s->now.ns >= part->deadline.ns) {
        part->state = p->busy_since.ns != 0 ? PART_BUSY : PART_SILENT;
        p->missed = s->now;
    }
    return part->state != PART_ASKED && part->state != PART_TAKEN;
}

bool gather_ended(struct server *s, const struct gather *g)
{
    bool all = g->own == NULL || digests_ready(s, g->own);

    for (uint32_t i = 1; i < g->n_parts; i++)
        all = part_ended(s, &g->parts[i]) && all;
    return all;
}

void gather_close(struct server *s, struct gather *g)
{
    struct gather **at = &s->route->gathers;

    if (--g->wanted > 0) return;
    while (*at != g)
        at = &(*at)->next;
    *at = g->next;
    gather_free(s, g);
}

/* Returns whether `g` must wait because an older collection of the same kind of report,
 * for the same keyspace, has not finished. */
static bool must_wait(const struct server *s, const struct gather *g)
{
    const struct gather *other = s->route->gathers;

    while (other != g &&
           (other->is_internal || other->ask != g->ask || other->keyspace != g->keyspace))
        other = other->next;
    return other != g;
}

/* ---- gathers for clients ---- */

struct gather_task {
    struct task task;
    struct gather *gather;
    gather_reply_fn *reply;
};

void gather_add_own(struct server *s, struct gather *g)
{
    struct gather_part *own = &g->parts[0];

    if (own->state == PART_ANSWERED) return;
    own->state = PART_ANSWERED;
    own->n_rows = g->own == NULL ? report_replicas(s, g->keyspace, &own->rows, &own->body)
                                 : digests_rows(s, g->own, &own->rows);
    index_holders(s, g);
}

static bool gather_step(struct server *s, struct task *t)
{
    struct gather_task *w = (struct gather_task *)(void *)t;
    struct reply r = {&t->answer->bytes, t->resp};

    if (!w->gather->begun && must_wait(s, w->gather)) return false;
    if (!w->gather->begun) gather_begin(s, w->gather, BYTES_OF(""));
    if (!gather_ended(s, w->gather)) return false;
    gather_add_own(s, w->gather);
    w->reply(s, w->gather, &r);
    return true;
}

static void gather_end(struct server *s, struct task *t)
{
    gather_close(s, ((struct gather_task *)(void *)t)->gather);
}

void gather_ask(struct server *s, struct client_ctx *c, enum report_kind ask, uint32_t keyspace,
                gather_reply_fn *reply)
{
    static const struct task_kind kind = {
        .size = sizeof(struct gather_task), .step = gather_step, .end = gather_end};
    struct gather *g = s->route->gathers;
    struct gather_task *w = task_new(s, c, &kind);

    while (g != NULL && (g->begun || g->ask != ask || g->keyspace != keyspace))
        g = g->next;
    w->gather = g != NULL ? g : gather_new(s, ask, keyspace);
    w->gather->wanted++;
    w->reply = reply;
    /* Start at the end of this event loop iteration, so that other clients that ask for
     * the same reports meanwhile can share the result. */
    task_start_late(s, &w->task);
}
