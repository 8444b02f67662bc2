/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the CPU time of the periodic checks that examine every other server. */
#pragma once

#include "context/context.h"

enum { PEER_SCAN_MS_PER_SERVER = 1 };

/* Returns the interval for a periodic check that examines every other server: `base_ms`, or longer
 * in a large cluster, so that the check examines at most 1,000 servers per second. */
static inline uint64_t peer_scan_interval_ms(const struct server *s, uint64_t base_ms)
{
    const uint64_t ms = (uint64_t)s->meta.n_servers * PEER_SCAN_MS_PER_SERVER;

    return ms > base_ms ? ms : base_ms;
}
