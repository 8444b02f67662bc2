/* SPDX-License-Identifier: Apache-2.0 */
/* The limit on the bandwidth of snapshots and copies, which all replicas of a server share. */
#include "shard/replica_ops.h"

static uint64_t rate_burst_bytes(const struct shard *s)
{
    const uint64_t piece = s->config.snapshot_piece_bytes;
    const uint64_t part = s->config.rate->bytes_per_s / BURSTS_PER_SECOND;

    return part > piece ? part : piece;
}

static void refill_rate_limit(struct shard *s)
{
    struct shard_rate_limit *r = s->config.rate;
    const uint64_t burst = rate_burst_bytes(s);
    uint64_t ns = s->now.ns - r->refilled_at.ns;

    if (ns > NS_PER_SEC) ns = NS_PER_SEC;
    const uint64_t more = ns * (r->bytes_per_s / 1000) / NS_PER_MS;
    /* Less than one byte has accrued. Keep `refilled_at` unchanged, so that fractions of a byte
     * accumulate. */
    if (more == 0 && r->refilled_at.ns != 0) return;
    r->bytes = r->bytes + more < burst ? r->bytes + more : burst;
    r->refilled_at = s->now;
}

bool shard_consume_rate(struct shard *s, uint64_t bytes)
{
    struct shard_rate_limit *r = s->config.rate;

    if (r == NULL || r->bytes_per_s == 0) return true;
    refill_rate_limit(s);
    if (r->bytes < bytes) return false;
    r->bytes -= bytes;
    return true;
}
