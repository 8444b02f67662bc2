/* SPDX-License-Identifier: Apache-2.0 */
/* Summarizes a shard for the servers that share its limit, and tracks their orders (orders.h). */
#include "shard/evict/orders.h"

#include "shard/evict/evict.h"
#include "shard/evict/score.h"

enum {
    SAMPLE_MS = 1000, /* A sample is outdated after this time, */
    /* or when this fraction of the data has been evicted, or added or removed. */
    SAMPLE_EVICTED_DIVISOR = 128,
    SAMPLE_CHANGED_DIVISOR = 16,
    ORDER_DELAY_MS_MAX = 3000, /* An order is outdated this long after its summary. */
    /* A shard that makes no progress for this long, or whose searches keep failing, offers no
     * candidates for REST_MS, so that the other shards evict instead. */
    STALLED_MS = 1000,
    FAILURES_MAX = 8,
    REST_MS = 200,
    FAILURES_PER_ORDER = 2,
};

void orders_reset(struct shard *s)
{
    s->evict.state->orders = (struct evict_orders){.floor_bytes = UINT64_MAX};
}

uint64_t orders_pending_bytes(const struct shard *s)
{
    const struct evict_orders *o = &s->evict.state->orders;
    const uint64_t size = s->evict.state->size.bytes, left = o->ordered_bytes - o->done_bytes;

    if (size <= o->floor_bytes) return 0;
    return left < size - o->floor_bytes ? left : size - o->floor_bytes;
}

void orders_record_progress(struct shard *s, uint64_t bytes)
{
    struct evict_orders *o = &s->evict.state->orders;

    o->done_bytes += bytes;
    if (o->ordered_bytes < o->done_bytes) o->ordered_bytes = o->done_bytes;
    o->progress_at = s->now;
    o->n_failures = 0;
}

void orders_record_failure(struct shard *s)
{
    struct evict_orders *o = &s->evict.state->orders;

    if (o->ordered_bytes == o->done_bytes || ++o->n_failures % FAILURES_PER_ORDER != 0) return;
    o->done_bytes = o->ordered_bytes;
    o->sampled_at.ns = 0;
}

uint64_t shard_evict_floor(const struct shard *s)
{
    const uint64_t limit = shard_data_limit(s);

    if (s->evict.state == NULL || limit < s->evict.state->orders.floor_bytes) return limit;
    return s->evict.state->orders.floor_bytes;
}

/* ---- summaries ---- */

/* Closes the part of the orders that deletes have made unnecessary, or that has stalled. */
static void settle_orders(struct shard *s, struct instant now)
{
    struct evict_orders *o = &s->evict.state->orders;

    o->done_bytes = o->ordered_bytes - orders_pending_bytes(s);
    if (o->done_bytes == o->ordered_bytes || now.ns < o->progress_at.ns + STALLED_MS * NS_PER_MS)
        return;
    o->done_bytes = o->ordered_bytes;
    o->n_failures = FAILURES_MAX;
    o->progress_at = now;
}

bool shard_summarize_size(struct shard *s, struct instant now, struct evict_summary *out)
{
    struct eviction *ev = s->evict.state;

    if (ev == NULL || ev->size.counted_upto != DATA_SIZE_COMPLETE || !limit_is_enforced(s) ||
        ev->evictor.defers)
        return false;
    if (ev->orders.since.ns == 0) ev->orders.since = now;
    settle_orders(s, now);
    *out = (struct evict_summary){.group = s->config.group,
                                  .policy = (uint8_t)s->evict.options.policy,
                                  .taken_at = now,
                                  .ordered_bytes = ev->orders.ordered_bytes,
                                  .pending_bytes = orders_pending_bytes(s),
                                  .bytes = ev->size.bytes,
                                  .keys = store_key_count(s->store)};
    return true;
}

static bool is_sample_outdated(const struct evict_orders *o, const struct evict_summary *now)
{
    const uint64_t change = now->bytes > o->sampled_bytes ? now->bytes - o->sampled_bytes
                                                          : o->sampled_bytes - now->bytes;

    return o->sampled_at.ns == 0 || o->n_points == 0 ||
           now->taken_at.ns >= o->sampled_at.ns + SAMPLE_MS * NS_PER_MS ||
           o->done_bytes - o->sampled_done_bytes > o->sampled_bytes / SAMPLE_EVICTED_DIVISOR ||
           change > o->sampled_bytes / SAMPLE_CHANGED_DIVISOR;
}

static void take_sample(struct shard *s, struct instant now)
{
    struct eviction *ev = s->evict.state;
    struct evict_orders *o = &ev->orders;

    shard_update_score_clock(s, now);
    o->n_points = victims_sample_scores(s, &ev->victims, ev->size.bytes, o->points);
    o->sampled_at = now;
    o->sampled_bytes = ev->size.bytes;
    o->sampled_done_bytes = o->done_bytes;
}

/* Copies the sample's points, less the bytes that have been evicted or ordered since the sample.
 * The scores that are ages have grown in that time. */
static void copy_points(const struct shard *s, struct evict_summary *out)
{
    const struct evict_orders *o = &s->evict.state->orders;
    const enum score_scale scale = score_scale_of(s->evict.options.policy);
    const uint64_t taken = o->ordered_bytes - o->sampled_done_bytes,
                   bytes_max = out->bytes - out->pending_bytes;
    const int64_t aged_ms = scale == SCALE_RECENCY || scale == SCALE_FREQUENCY
                                ? (int64_t)((out->taken_at.ns - o->sampled_at.ns) / NS_PER_MS)
                                : 0;

    for (const struct evict_point *p = o->points; p < o->points + o->n_points; p++) {
        if (p->bytes <= taken) continue;
        out->points[out->n_points++] = (struct evict_point){
            p->score < EVICT_SCORE_MAX - aged_ms ? p->score + aged_ms : EVICT_SCORE_MAX,
            p->bytes - taken < bytes_max ? p->bytes - taken : bytes_max};
    }
}

void shard_summarize_scores(struct shard *s, uint32_t *samples_left, struct evict_summary *out)
{
    struct evict_orders *o = &s->evict.state->orders;

    if (o->n_failures >= FAILURES_MAX) {
        if (out->taken_at.ns < o->progress_at.ns + REST_MS * NS_PER_MS) return;
        o->n_failures = 0;
    }
    /* The pages of deleted collections are the best candidates, but their size is unknown. */
    if (evict_has_dead_pages(s)) {
        out->points[0] = (struct evict_point){EVICT_SCORE_MAX, out->bytes - out->pending_bytes};
        out->n_points = 1;
        return;
    }
    if (victims_are_exhausted(s)) {
        out->is_exhausted = !store_has_staged(s->store);
        return;
    }
    if (*samples_left > 0 && is_sample_outdated(o, out)) {
        --*samples_left;
        take_sample(s, out->taken_at);
    }
    if (o->sampled_at.ns != 0) copy_points(s, out);
}

/* ---- orders ---- */

bool shard_accept_evict_order(struct shard *s, const struct evict_order *order, struct instant now)
{
    if (s->evict.state == NULL) return false;
    struct evict_orders *o = &s->evict.state->orders;

    if (o->since.ns == 0 || order->summary_at.ns < o->since.ns || order->summary_at.ns > now.ns ||
        now.ns - order->summary_at.ns > ORDER_DELAY_MS_MAX * NS_PER_MS ||
        order->maxmemory_bytes != s->evict.options.maxmemory_bytes ||
        order->ordered_bytes <= o->ordered_bytes ||
        order->ordered_bytes - o->ordered_bytes > EVICT_BYTES_MAX)
        return false;
    settle_orders(s, now);
    const bool is_first = o->ordered_bytes == o->done_bytes;
    if (is_first) o->progress_at = now;
    if (is_first || order->floor_bytes < o->floor_bytes) o->floor_bytes = order->floor_bytes;
    if (is_first || order->score_min < o->score_min) o->score_min = order->score_min;
    o->ordered_bytes = order->ordered_bytes;
    return true;
}
