/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the number of unfinished requests of one client. See pipeline_window.h. */
#include "route/request/pipeline_window.h"

#include "base/mutation.h"
#include "route/request/request_queue.h"
#include "route/route.h"

enum {
    /* The window holds this many requests per second of round-trip time. A forwarded write takes up
     * to two round trips, so a client can reach half of this rate. */
    REQUESTS_PER_SECOND = 100000,
    REQUEST_BYTES = 1024, /* The approximate memory of a request and its pending reply. */
};

uint64_t pipeline_window_size(const struct server *s)
{
    if (IS_MUTANT(s->config.mutant, pipeline_window_fixed)) return PIPELINE_WINDOW_MIN;
    return rtt_window(PIPELINE_WINDOW_MIN, REQUESTS_PER_SECOND, peers_rtt_max_ns(s));
}

static uint64_t count_requests_in_flight(const struct client_ctx *c)
{
    uint64_t n = 0;

    for (const struct request_queue *q = c->request_queues; q != NULL; q = q->client_next)
        n += q->n_in_flight;
    return n;
}

bool pipeline_is_full(const struct server *s, const struct client_ctx *c, uint32_t halves)
{
    const uint64_t base = (uint64_t)PIPELINE_WINDOW_MIN / 2 * halves;
    /* Each request has one timer, so the number of timers is the number of requests. */
    const uint64_t n_requests = s->route->timers.count;

    if (c->n_empty_replies < base) return false;
    return c->n_empty_replies >= pipeline_window_size(s) / 2 * halves ||
           n_requests >= PIPELINE_TOTAL_MAX ||
           n_requests * REQUEST_BYTES >= throttle_limit_fraction(s, 16) ||
           c->n_empty_replies >= base + count_requests_in_flight(c);
}
