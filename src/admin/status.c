/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the entry points of status.h: requests, messages and the periodic work. */
#include "admin/status.h"

#include "admin/admin.h"
#include "admin/status_state.h"
#include "context/scan_pause.h"
#include "controller/reshard/space.h"
#include "controller/warnings.h"

enum {
    TICK_MS = 100,
    /* A document is reused for REUSE_MS plus REUSE_US_PER_SHARD for each shard. That keeps
     * the share of CPU time low in a cluster of any size. */
    REUSE_MS = 200,
    REUSE_US_PER_SHARD = 150,
    /* If the periodic work has not run for this long, the process was suspended. */
    SUSPENDED_MS = 5000,
};

struct status_request {
    uint64_t n_documents; /* The request is ready once this many documents exist. */
};

bool status_is_member(const struct server *s)
{
    return s->meta.has_cluster && (s->phase == PHASE_RUNNING || s->phase == PHASE_STOPPING);
}

bool status_host_text(const struct server *s, const char *name, char *out, size_t out_bytes)
{
    return s->config.config_get != NULL &&
           s->config.config_get(s->config.host_ctx, name, out, out_bytes);
}

struct member *status_member(struct server *s, struct server_id id)
{
    struct hmap *members = &s->admin->status->members;
    struct member *m = hmap_find(members, id.v);

    if (m != NULL) return m;
    m = mem_alloc_zeroed(s->mem, sizeof *m);
    m->profile = buf_new(s->mem);
    hmap_put(members, id.v, m);
    return m;
}

struct status_profile status_profile_of(const struct server *s, struct server_id id)
{
    const struct status *status = s->admin->status;
    const struct member *m = status == NULL ? NULL : hmap_find(&status->members, id.v);
    struct status_record record;

    if (m == NULL) return (struct status_profile){0};
    struct cursor in = cursor_of(buf_bytes(&m->profile));
    return status_record_next(&in, &record) ? record.as.profile : (struct status_profile){0};
}

struct bytes status_http_address(const struct server *s, struct server_id id)
{
    if (id.v == s->identity.server.v) return s->config.advertise_http;
    return status_profile_of(s, id).http;
}

void status_check_soon(struct server *s)
{
    s->admin->status->check.changed = true;
}

/* ---- requests ---- */

static bool document_is_fresh(const struct server *s)
{
    const struct status *status = s->admin->status;
    const uint64_t reuse_ns = REUSE_MS * NS_PER_MS +
                              (uint64_t)s->meta.n_shards * REUSE_US_PER_SHARD * 1000;

    return status->document.len > 0 && s->now.ns < status->document_at.ns + reuse_ns;
}

struct status_request *status_open(struct server *s)
{
    struct status *status = s->admin->status;
    struct status_request *r = mem_alloc(s->mem, sizeof *r);

    status->n_requests++;
    r->n_documents = status->n_documents;
    if (document_is_fresh(s)) return r;
    r->n_documents++;
    status->is_requested = true;
    return r;
}

bool status_write(struct server *s, struct status_request *r, struct buf *out)
{
    const struct status *status = s->admin->status;

    if (!status_is_member(s) || s->bootstrap_wait_reason != NULL) {
        status_document_put_alone(s, out);
        return true;
    }
    if (status->n_documents < r->n_documents) return false;
    buf_put(out, status->document.at, status->document.len);
    return true;
}

void status_close(struct server *s, struct status_request *r)
{
    s->admin->status->n_requests--;
    mem_free(s->mem, r, sizeof *r);
}

/* ---- messages ---- */

static bool on_report(struct server *s, const struct peer_message *heard)
{
    struct buf figures = buf_new(s->mem);
    struct report r;

    if (!report_decode(heard->body, &r)) return false;
    if (r.kind == REPORT_EVENTS || r.kind == REPORT_GET_HISTORY || r.kind == REPORT_HISTORY) {
        event_exchange_message(s, heard->from, &r);
        return true;
    }
    if (r.kind == REPORT_GET_SPACE || r.kind == REPORT_SPACE) {
        space_check_handle_message(s, heard->from, &r);
        return true;
    }
    if (r.kind == REPORT_GET_STATUS) status_figures_put(s, &figures);
    if (r.kind == REPORT_GET_ACTIVITY) warnings_encode_activity(s, &r, &figures);
    report_on_message(s, heard->from, &r, buf_bytes(&figures));
    buf_free(&figures);
    return true;
}

/* ---- lifecycle ---- */

void status_begin(struct server *s)
{
    struct status *status = mem_alloc_zeroed(s->mem, sizeof *status);
    struct buf *const buffers[] = {&status->timeline.elections,    &status->check.rows,
                                   &status->check.lists.keyspaces, &status->check.lists.shards,
                                   &status->history.rows,          &status->document};

    for (size_t i = 0; i < sizeof buffers / sizeof *buffers; i++)
        *buffers[i] = buf_new(s->mem);
    status->members = hmap_new(s->mem);
    status->timeline.keyspaces = hmap_new(s->mem);
    s->admin->status = status;
    peers_register_handler(s, MESSAGE_REPORT, on_report);
}

static void tick(struct server *s)
{
    struct status *status = s->admin->status;

    if (status->ticked.ns == 0 || s->now.ns > status->ticked.ns + SUSPENDED_MS * NS_PER_MS) {
        status->awake = s->now;
        status->history.is_watching = false;
        status->check.changed = true;
    }
    status->ticked = s->now;
    timeline_tick(s);
    event_exchange_tick(s);
    if (status->n_requests == 0 && !document_is_fresh(s)) buf_free(&status->document);
}

bool status_on_iteration(struct server *s)
{
    const struct status *status = s->admin->status;

    if (s->config.without_timeline || !status_is_member(s)) return false;
    if (s->meta.version_non_shard != status->timeline.meta_version) timeline_follow_metadata(s);
    const bool is_tick = s->now.ns >=
                         status->ticked.ns + peer_scan_interval_ms(s, TICK_MS) * NS_PER_MS;
    if (is_tick) tick(s);
    if (LIKELY(!is_tick && !status->is_requested && status->check.step == CHECK_IDLE)) return false;
    return health_check_step(s);
}

void status_free(struct server *s)
{
    struct status *status = s->admin->status;

    health_check_stop(s);
    timeline_free(s);
    buf_free(&status->history.rows);
    buf_free(&status->document);
    mem_free(s->mem, status, sizeof *status);
    s->admin->status = NULL;
}
