/* SPDX-License-Identifier: Apache-2.0 */
/* Converts the work that a cluster does for a scan into bytes, which count towards --verify-rate.
 *
 * The size of the entries alone is a poor measure. Small or often overwritten keys take several
 * times as long to read, and each snapshot starts with a checkpoint, whose cost depends on the
 * recent writes. So the cluster's time counts too: a rate of 1 MB/s allows about 1% of it. That time
 * is estimated as the delay of each reply beyond the fastest one. A busy cluster replies later, and
 * is therefore scanned more slowly. */
#pragma once

#include "base/minmax.h"

enum {
    SCAN_BYTES_PER_MS = 100 << 10,
    /* At the default rate, a snapshot then stays above the speed that a server demands. */
    SCAN_SLOWDOWN_MAX = 3,
    SCAN_CHECKPOINT_BYTES_MAX = 256 << 20, /* The reply may have waited for an election instead. */
};

struct scan_cost {
    bool has_reply;
    uint64_t fastest_ms, last_ms; /* The delays of the replies. */
    /* The costs that have not been taken yet. */
    uint64_t entry_bytes, entry_ms, checkpoint_bytes;
};

/* Records how long the reply to any request has taken. */
static inline void scan_cost_add_reply(struct scan_cost *c, uint64_t delay_ms)
{
    c->fastest_ms = c->has_reply ? min_u64(c->fastest_ms, delay_ms) : delay_ms;
    c->last_ms = delay_ms;
    c->has_reply = true;
}

/* Records that the last reply has read `bytes` of a snapshot. */
static inline void scan_cost_add_entry(struct scan_cost *c, uint64_t bytes, bool begins_snapshot)
{
    const uint64_t work_ms = c->last_ms - c->fastest_ms;

    c->entry_bytes += bytes;
    if (begins_snapshot)
        c->checkpoint_bytes = min_u64(work_ms * SCAN_BYTES_PER_MS, SCAN_CHECKPOINT_BYTES_MAX);
    else
        c->entry_ms += work_ms;
}

/* Returns the cost since the last call. A checkpoint's cost waits for `has_snapshot_ended`, because
 * a server aborts an idle snapshot. */
static inline uint64_t scan_cost_take_bytes(struct scan_cost *c, bool has_snapshot_ended)
{
    const uint64_t slow_bytes = min_u64(c->entry_ms * SCAN_BYTES_PER_MS,
                                        c->entry_bytes * SCAN_SLOWDOWN_MAX);
    const uint64_t checkpoint_bytes = has_snapshot_ended ? c->checkpoint_bytes : 0;
    const uint64_t bytes = max_u64(c->entry_bytes, slow_bytes) + checkpoint_bytes;

    c->entry_bytes = c->entry_ms = 0;
    c->checkpoint_bytes -= checkpoint_bytes;
    return bytes;
}
