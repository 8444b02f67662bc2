/* SPDX-License-Identifier: Apache-2.0 */
/* Reports the running resharding in /api/status and /metrics. */
#include "admin/status/reshard_status.h"

#include "base/json.h"
#include "controller/reshard/report.h"
#include "meta/reshard.h"

void reshard_status_write_json(const struct server *s, struct buf *out)
{
    const struct meta_reshard *r = &s->meta.reshard;
    const struct meta_keyspace *source = meta_keyspace(&s->meta, r->source);

    if (r->phase == RESHARD_IDLE || source == NULL) {
        json_add_str(out, "resharding", NULL);
        return;
    }
    const struct reshard_progress progress = reshard_get_progress(s);
    json_open(out, "resharding", '{');
    json_add_str(out, "keyspace", s->meta.planned.name.at);
    json_add_str(out, "source", source->name.at);
    json_add_uint(out, "shards", r->destinations.n);
    json_add_str(out, "mode",
                 meta_reshard_changes_mode(&s->meta) ? policy_mode_name(s->meta.planned.policy.mode)
                                                     : NULL);
    json_add_str(out, "waiting_for",
                 progress.awaited.v != 0 ? meta_server_name(&s->meta, progress.awaited) : NULL);
    json_add_str(out, "phase", reshard_phase_name(r->phase));
    json_add_uint(out, "progress", progress.percent);
    json_add_uint(out, "sent_bytes", progress.bytes_sent);
    json_add_uint(out, "lag_bytes", progress.lag_bytes);
    json_add_uint(out, "attempt", r->attempt);
    json_add_str(out, "last_failure",
                 r->failure == RESHARD_FAILURE_NONE ? NULL : reshard_failure_text(r->failure));
    json_close(out, '}');
}

void reshard_status_write_metric(const struct server *s, struct prometheus *p,
                                 enum reshard_metric metric)
{
    if (s->meta.reshard.phase == RESHARD_IDLE) return;

    const struct reshard_progress progress = reshard_get_progress(s);
    const uint64_t values[] = {[RESHARD_METRIC_PERCENT] = progress.percent,
                               [RESHARD_METRIC_LAG_BYTES] = progress.lag_bytes,
                               [RESHARD_METRIC_ATTEMPT] = s->meta.reshard.attempt};
    const size_t mark = prometheus_push_label(p, "keyspace", bytes_of_str(s->meta.planned.name.at));

    prometheus_write_integer(p, values[metric]);
    prometheus_pop_labels(p, mark);
}
