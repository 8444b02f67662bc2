/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks when each segment was begun. See wal_time.h. */
#include "wal/wal_state.h"

void wal_set_time_source(struct wal *wal, wal_time_fn *time_of, void *ctx)
{
    wal->time_of = time_of;
    wal->time_ctx = ctx;
}

int64_t wal_retained_since_ms(const struct wal *wal)
{
    uint64_t bytes = 0;
    int64_t since_ms = 0;

    for (size_t i = wal->n_segments; i-- > 0 && bytes <= wal->config.keep_bytes;) {
        const struct wal_segment *segment = &wal->segments[i];
        bytes += segment->end - segment->base;
        if (segment->begun_ms != 0) since_ms = segment->begun_ms;
    }
    return since_ms;
}
