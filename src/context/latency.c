/* SPDX-License-Identifier: Apache-2.0 */
/* Stores the latency samples that the LATENCY command reports. See latency.h. */
#include "context/latency.h"

#include "base/minmax.h"
#include "context/context.h"

void latency_add(struct server *s, enum latency_event event, uint64_t ns)
{
    struct latency *l = &s->latencies[event];
    if (s->config.limits.latency_threshold_ns == 0 || ns < s->config.limits.latency_threshold_ns)
        return;

    const int64_t now_s = s->wall.ms / 1000;
    const uint32_t took = (uint32_t)min_u64(ns / NS_PER_MS, UINT32_MAX);

    if (took > l->worst_ms) l->worst_ms = took;
    if (l->n == 0 || l->samples[(l->n - 1) % LATENCY_SAMPLES].at_s != now_s) {
        l->samples[l->n % LATENCY_SAMPLES].at_s = now_s;
        l->samples[l->n++ % LATENCY_SAMPLES].ms = took;
        return;
    }
    uint32_t *last = &l->samples[(l->n - 1) % LATENCY_SAMPLES].ms;
    if (took > *last) *last = took;
}

void latency_begin(struct server *s, enum latency_event event, uint64_t id)
{
    struct latency *l = &s->latencies[event];

    if (l->timed_id != 0) return;
    l->timed_id = id;
    l->started_at = s->now;
}

void latency_end(struct server *s, enum latency_event event, uint64_t id)
{
    struct latency *l = &s->latencies[event];

    if (id == 0 || l->timed_id != id) return;
    l->timed_id = 0;
    latency_add(s, event, s->now.ns - l->started_at.ns);
    if (event == LATENCY_SYNC) histogram_add(&s->stats.wal_sync, s->now.ns - l->started_at.ns, 1);
}

/* The host runs the jobs one at a time, so a job starts when the previous job ends. */
void latency_job_done(struct server *s, const struct kv_job *job)
{
    latency_end(s, LATENCY_JOB, job->id);
    if (job->is_checkpoint)
        histogram_add(&s->stats.checkpoint, s->now.ns - s->job_started_at.ns, 1);
    s->job_started_at = s->now;
}
