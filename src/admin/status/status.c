/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the entry points of status.h: requests, messages and the periodic work. */
#include "admin/status/status.h"

#include "admin/admin.h"
#include "admin/status/status_state.h"
#include "context/peer_scan_interval.h"
#include "controller/preview/preview.h"
#include "controller/reconcile/warnings.h"
#include "controller/reshard/data_check.h"
#include "controller/reshard/space.h"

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
    /* The request is ready once the server has built this many status documents in total. */
    uint64_t n_documents;
    struct viewer viewer;
};

bool status_is_cluster_member(const struct server *s)
{
    return s->meta.has_cluster && (s->phase == PHASE_RUNNING || s->phase == PHASE_STOPPING);
}

void status_schedule_health_check(struct server *s)
{
    s->admin->status->check.has_changed = true;
}

/* ---- requests ---- */

static bool can_reuse_document(const struct server *s)
{
    const struct status_state *status = s->admin->status;
    const uint64_t reuse_ns = REUSE_MS * NS_PER_MS +
                              (uint64_t)s->meta.n_shards * REUSE_US_PER_SHARD * 1000;

    return status->document.len > 0 && s->now.ns < status->document_at.ns + reuse_ns;
}

struct status_request *status_request_start(struct server *s, struct viewer viewer)
{
    struct status_state *status = s->admin->status;
    struct status_request *r = mem_alloc(s->mem, sizeof *r);

    check(viewer.level >= SEES_NAMES);
    status->n_requests++;
    r->viewer = viewer;
    r->n_documents = status->n_documents;
    if (can_reuse_document(s)) return r;
    r->n_documents++;
    status->is_requested = true;
    return r;
}

bool status_request_poll(struct server *s, struct status_request *r, struct buf *out)
{
    const struct status_state *status = s->admin->status;

    if (!status_is_cluster_member(s) || s->bootstrap_wait_reason != NULL) {
        status_write_startup_document(s, out);
        return true;
    }
    if (status->n_documents < r->n_documents) return false;
    const bool has_values = r->viewer.level == SEES_VALUES;
    buf_put(out, status->document.at, has_values ? status->names_end_at : status->values_end_at);
    if (has_values)
        buf_put(out, status->document.at + status->values_end_at,
                status->document.len - status->values_end_at);
    return true;
}

void status_request_free(struct server *s, struct status_request *r)
{
    s->admin->status->n_requests--;
    mem_free(s->mem, r, sizeof *r);
}

void status_write_history_document(const struct server *s, struct buf *out)
{
    traffic_history_write_json(&s->admin->status->traffic, out);
}

/* ---- messages ---- */

static bool handle_report_message(struct server *s, const struct peer_message *message)
{
    struct buf records = buf_new(s->mem);
    struct report r;

    if (!report_decode(message->body, &r)) return false;
    if (r.kind == REPORT_EVENTS || r.kind == REPORT_GET_HISTORY || r.kind == REPORT_HISTORY) {
        event_exchange_handle_message(s, message->from, &r);
    } else if (r.kind == REPORT_GET_SPACE || r.kind == REPORT_SPACE) {
        space_check_handle_message(s, message->from, &r);
    } else if (r.kind == REPORT_CHECK_DATA || r.kind == REPORT_DATA_CHECKED) {
        data_check_handle_message(s, message->from, &r);
    } else {
        if (r.kind == REPORT_GET_STATUS) status_encode_server_stats(s, &records);
        if (r.kind == REPORT_GET_ACTIVITY) warnings_encode_activity(s, &r, &records);
        if (r.kind == REPORT_GET_ACTIVITY) preview_encode_observations(s, &r, &records);
        report_on_message(s, message->from, &r, buf_bytes(&records));
    }
    buf_free(&records);
    return true;
}

/* ---- lifecycle ---- */

void status_init(struct server *s)
{
    struct status_state *status = mem_alloc_zeroed(s->mem, sizeof *status);
    struct buf *const buffers[] = {&status->timeline.elections,    &status->check.rows,
                                   &status->check.lists.keyspaces, &status->check.lists.shards,
                                   &status->history.rows,          &status->document};

    for (size_t i = 0; i < sizeof buffers / sizeof *buffers; i++)
        *buffers[i] = buf_new(s->mem);
    s->admin->members = hmap_new(s->mem);
    status->timeline.keyspaces = hmap_new(s->mem);
    s->admin->status = status;
    peers_register_handler(s, MESSAGE_REPORT, handle_report_message);
}

static void run_status_tick(struct server *s)
{
    struct status_state *status = s->admin->status;

    if (status->last_tick_at.ns == 0 ||
        s->now.ns > status->last_tick_at.ns + SUSPENDED_MS * NS_PER_MS) {
        status->awake_since = s->now;
        status->history.is_watching = false;
        status->check.has_changed = true;
    }
    status->last_tick_at = s->now;
    timeline_tick(s);
    event_exchange_tick(s);
    traffic_history_tick(s, &status->traffic);
    if (status->n_requests == 0 && !can_reuse_document(s)) buf_free(&status->document);
}

bool status_on_iteration(struct server *s)
{
    const struct status_state *status = s->admin->status;

    if (s->config.without_timeline || !status_is_cluster_member(s)) return false;
    if (s->meta.version_non_shard != status->timeline.meta_version) timeline_log_meta_changes(s);
    const bool is_tick = s->now.ns >=
                         status->last_tick_at.ns + peer_scan_interval_ms(s, TICK_MS) * NS_PER_MS;
    if (is_tick) run_status_tick(s);
    if (LIKELY(!is_tick && !status->is_requested && status->check.step == CHECK_IDLE)) return false;
    return health_check_step(s);
}

void status_free(struct server *s)
{
    struct status_state *status = s->admin->status;

    health_check_stop(s);
    timeline_free(s);
    traffic_history_free(s, &status->traffic);
    buf_free(&status->history.rows);
    buf_free(&status->document);
    mem_free(s->mem, status, sizeof *status);
    s->admin->status = NULL;
}
