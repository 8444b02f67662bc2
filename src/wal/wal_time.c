/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks when each segment was begun, and decides which segments are retained. See wal_time.h. */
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

    for (size_t i = wal->n_segments; i-- > 0;) {
        const struct wal_segment *segment = &wal->segments[i];
        if (bytes > wal->config.keep_bytes && !wal_segment_is_retained(wal, segment)) break;
        bytes += segment->end - segment->base;
        if (segment->begun_ms != 0) since_ms = segment->begun_ms;
    }
    return since_ms;
}

/* A segment's records precede the start of every later segment. The search runs from the oldest
 * segment and ends at the first later time, in case the clock was set back. */
void wal_retain_since(struct wal *wal, int64_t since_ms)
{
    wal->retained_from_seq = since_ms != 0 ? 1 : 0;
    for (size_t i = 0; i < wal->n_segments && wal->segments[i].begun_ms < since_ms; i++)
        if (wal->segments[i].begun_ms != 0) wal->retained_from_seq = wal->segments[i].seq;
}

void wal_set_retention_limit(struct wal *wal, uint64_t bytes)
{
    wal->retention_limit_bytes = bytes;
}

bool wal_is_retaining(const struct wal *wal)
{
    return wal->retained_from_seq != 0;
}

uint64_t wal_retention_bytes(const struct wal *wal)
{
    if (!wal_is_retaining(wal) || wal->n_segments == 0) return 0;
    const uint64_t first_seq = wal->segments[0].seq, seq = wal->retained_from_seq;

    return wal->end - wal->segments[seq > first_seq ? seq - first_seq : 0].base;
}

bool wal_segment_is_retained(const struct wal *wal, const struct wal_segment *segment)
{
    return wal_is_retaining(wal) && segment->seq >= wal->retained_from_seq &&
           wal->end - segment->end < wal->retention_limit_bytes;
}
