/* SPDX-License-Identifier: Apache-2.0 */
/* Reports the replication lag, conflicts and pending tombstones of a site (one server's
 * replica of a MODE multi shard) for status output. */
#include "shard/multi/site.h"

/* Maximum number of log entries that oldest_missing_write_us() searches backwards. */
enum { LOOKBACK_ENTRIES_MAX = 4096 };

/* Returns the time of this server's oldest write that the version vector `peer` lacks, or 0
 * if there is none. If that write is too far back in the log, returns the time of a newer
 * one. `n` is the number of changes that the peer lacks, of any writer. */
static int64_t oldest_missing_write_us(struct shard *s, const struct version_vector *peer,
                                       uint64_t n)
{
    struct log_index at = s->applied;
    struct raft_entry e;
    struct stamp stamp = {.time = 0};
    int64_t time = 0;

    for (uint32_t steps = 0; n > 0 && steps < LOOKBACK_ENTRIES_MAX && at.v > 0; steps++, at.v--) {
        if (!site_get_log_entry(s, at, &e)) break;
        if (!site_decode_stamp(s, &e, &stamp)) continue;
        if (version_vector_includes(peer, stamp_last_dot(&stamp))) continue;
        /* Count only this server's own writes. Another server's write may already have been old
         * when it arrived here, which would overstate the lag. */
        if (stamp.dot.writer >> 32 == s->config.self.v) time = stamp.time;
        n -= stamp.n_changes < n ? stamp.n_changes : n;
    }
    return time;
}

/* causal_get_peer_status() measures the replication lag by timing one sample entry at a time. While
 * entries keep flowing, that sample is often replaced and understates the lag. So this
 * function also considers the write time of the oldest unsent change. */
bool shard_get_site_status(struct shard *s, uint32_t i, struct instant now, struct wall_time wall,
                           struct causal_peer_status *out)
{
    if (s->site == NULL) return false;
    if (!causal_get_peer_status(s->site->causal, i, now, out)) return false;
    if (out->n_to_send == 0 || !out->is_connected) return true;
    const int64_t since_us = oldest_missing_write_us(s, causal_peer_vector(s->site->causal, i),
                                                     out->n_to_send);
    const int64_t behind_ms = since_us == 0 ? 0 : wall.ms - since_us / 1000;
    if (behind_ms > 0 && (uint64_t)behind_ms * NS_PER_MS > out->lag_ns)
        out->lag_ns = (uint64_t)behind_ms * NS_PER_MS;
    return true;
}

bool shard_missing_writes(const struct shard *s, uint32_t i, struct instant now,
                          struct server_id *from, uint64_t *ns)
{
    return s->site != NULL && causal_get_inbound_lag(s->site->causal, i, now, from, ns);
}

struct shard_site_stats shard_get_site_stats(struct shard *s, struct wall_time now,
                                             uint64_t count_max)
{
    if (s->site == NULL) return (struct shard_site_stats){0};
    struct site *site = s->site;
    struct shard_site_stats info = {
        .conflicts = site->conflicts.n,
        .recent_conflicts = minute_counter_estimate(site->conflicts.last_minute, now.ms),
    };
    struct wall_time due;

    if (!store_next_expiry_time(s->store, &due) || due.ms > now.ms) return info;
    info.n_tombstones = store_count_expired(s->store, now, count_max);
    /* Cleanup times up to CRDT_WORK_NONE are markers for background work, not real times. */
    if (due.ms > CRDT_WORK_NONE) info.oldest_tombstone_ms = (uint64_t)(now.ms - due.ms);
    info.waits_for = causal_stability_blocker(site->causal);
    return info;
}
