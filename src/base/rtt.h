/* SPDX-License-Identifier: Apache-2.0 */
/* Estimates the round-trip time (RTT) to each other server, and derives timeouts and
 * windows from the estimate. docs/internals/timeouts.md lists the users of both rules:
 *
 *      timeout = max(base, round trips * RTT)
 *      window  = max(base, rate * RTT)
 *
 * On a LAN the base is the larger value, so the estimate has no effect there.
 *
 * A sample is the duration of one ping, about one per second (peer/ping.c). Queues and
 * busy servers only add to a sample, so the estimate is the fastest of the last 30 to 60
 * samples. A path that has become much slower is not given that long: after
 * RTT_SLOW_SAMPLES consecutive samples above twice the estimate, only those samples count.
 *
 * Servers do not agree on their estimates, so no safety rule may depend on one. */
#pragma once

#include "base/hmap.h"
#include "base/ids.h"

enum {
    RTT_PERIOD_SAMPLES = 30,
    RTT_SLOW_SAMPLES = 5,
    /* The largest estimate. It limits how far overload can stretch the timeouts. */
    RTT_MAX_NS = 1000000000,
};

struct rtt_table {
    struct hmap by_server; /* Maps a server id to its samples. */
    uint64_t max_ns;       /* The largest estimate, or 0 if there is none. */
};

/* Returns an empty table. */
struct rtt_table rtt_table_new(struct mem *mem);
/* Frees all estimates. */
void rtt_table_free(struct rtt_table *t);
/* Records that a round trip to server `id` took `ns`. `path` identifies the route that the
 * round trip took. The samples of any other route are discarded. */
void rtt_add_sample(struct rtt_table *t, struct server_id id, uint32_t path, uint64_t ns);
/* Discards the estimate for server `id`. */
void rtt_remove_server(struct rtt_table *t, struct server_id id);
/* Returns the estimate for server `id`, or 0 if there is none or `t` is NULL. */
uint64_t rtt_estimate_ns(const struct rtt_table *t, struct server_id id);
/* Returns the largest estimate among `n` servers, or 0 if there is none. */
uint64_t rtt_max_estimate_ns(const struct rtt_table *t, const struct server_id *ids, uint32_t n);

/* Returns a timeout of at least `base_ns` that allows for `round_trips` round trips. */
static inline uint64_t rtt_timeout_ns(uint64_t base_ns, uint32_t round_trips, uint64_t rtt_ns)
{
    return round_trips * rtt_ns > base_ns ? round_trips * rtt_ns : base_ns;
}

/* Returns a window of at least `base` units that sustains `per_second` units per second. */
static inline uint64_t rtt_window(uint64_t base, uint32_t per_second, uint64_t rtt_ns)
{
    const uint64_t in_flight = per_second * rtt_ns / NS_PER_SEC;

    return in_flight > base ? in_flight : base;
}
