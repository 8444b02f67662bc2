/* SPDX-License-Identifier: Apache-2.0 */
/* Collects and stores the samples of /api/history. See traffic_history.h. */
#include "admin/status/traffic_history.h"

#include "admin/status/status_state.h"
#include "admin/status/traffic_sample.h"
#include "base/json.h"

enum {
    INTERVAL_MS = 30000,
    /* A large cluster has a longer interval, so that no server sends more than one report per
     * second. */
    INTERVAL_MS_PER_SERVER = 1000,
    /* A status report has the counters of all keyspaces, but lists only the replicas of the
     * requested keyspace. The meta shard has the shortest list. */
    META_KEYSPACE = 0,
};

static void start_collection(struct server *s, struct traffic_history *h)
{
    const uint64_t scaled_ms = (uint64_t)s->meta.n_servers * INTERVAL_MS_PER_SERVER;

    h->running = gather_start(s, REPORT_GET_STATUS, META_KEYSPACE);
    h->running_at = s->now;
    h->next_at.ns = s->now.ns + (scaled_ms > INTERVAL_MS ? scaled_ms : INTERVAL_MS) * NS_PER_MS;
    status_encode_server_stats(s, &h->running->parts[0].records);
}

static void add_sample(struct server *s, struct traffic_history *h)
{
    struct buf *sample = &h->samples[h->n_samples++ % TRAFFIC_SAMPLES_MAX];

    buf_free(sample);
    *sample = buf_new(s->mem);
    json_open(sample, NULL, '{');
    json_add_int(sample, "time_ms",
                 s->wall.ms - (int64_t)((s->now.ns - h->running_at.ns) / NS_PER_MS));
    json_add_uint(sample, "duration_ms", (h->running_at.ns - h->previous_at.ns) / NS_PER_MS);
    traffic_sample_write_json(&s->meta, h->previous, h->running, sample);
    json_close(sample, '}');
}

static void finish_collection(struct server *s, struct traffic_history *h)
{
    if (h->previous != NULL) {
        add_sample(s, h);
        gather_release(s, h->previous);
    }
    h->previous = h->running;
    h->previous_at = h->running_at;
    h->running = NULL;
}

void traffic_history_tick(struct server *s, struct traffic_history *h)
{
    if (h->next_at.ns == 0) h->next_at.ns = s->now.ns + STATUS_STARTUP_MS * NS_PER_MS;
    if (h->running == NULL && s->now.ns >= h->next_at.ns && s->config.advertise_http.len > 0)
        start_collection(s, h);
    if (h->running != NULL && gather_is_complete(s, h->running)) finish_collection(s, h);
}

void traffic_history_write_json(const struct traffic_history *h, struct buf *out)
{
    json_open(out, NULL, '{');
    json_open(out, "samples", '[');
    for (uint32_t i = 0; i < TRAFFIC_SAMPLES_MAX; i++) {
        const struct buf *sample = &h->samples[(h->n_samples + i) % TRAFFIC_SAMPLES_MAX];
        if (sample->len == 0) continue; /* The ring is not full yet. */
        json_put_name(out, NULL);
        buf_put(out, sample->at, sample->len);
    }
    buf_putf(out, "]}\n");
}

void traffic_history_free(struct server *s, struct traffic_history *h)
{
    if (h->previous != NULL) gather_release(s, h->previous);
    if (h->running != NULL) gather_release(s, h->running);
    for (uint32_t i = 0; i < TRAFFIC_SAMPLES_MAX; i++)
        buf_free(&h->samples[i]);
}
