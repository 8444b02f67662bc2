/* SPDX-License-Identifier: Apache-2.0 */
/* Classifies this server's disk. See disk_health.h. */
#include "route/backpressure/disk_health.h"

#include "context/event_log.h"
#include "context/out_of_space.h"
#include "route/backpressure/throttle_peers.h"
#include "route/route.h"

enum {
    /* A disk counts as hung after this many election timeouts without progress. That is less than
     * RAFT_DISK_STALL_TIMEOUTS, so leadership is transferred before the leader must step down. */
    HUNG_AFTER_ELECTION_TIMEOUTS = 3,
    RECOVERING_MS = 5000,
    /* One update adds at most this much to a disk's stall time. A longer gap between updates means
     * that the process was not running and could not notice the disk's progress. */
    UPDATE_GAP_MS_MAX = 200,
};

void disk_state_on_wal_done(struct server *s)
{
    struct disk_states *d = &s->route->disks;

    d->n_wal_ops--;
    d->wal_stalled_ns = 0;
}

/* Updates how long the write-ahead log and the storage engine have been stalled. A storage job may
 * normally run for a long time, so its duration counts only while writes wait. */
static void measure_disk_stalls(struct server *s)
{
    struct disk_states *d = &s->route->disks;
    const struct throttle *t = &s->route->throttle;
    const uint64_t gap_ns = s->now.ns - d->updated_at.ns;
    const uint64_t elapsed_ns = gap_ns < UPDATE_GAP_MS_MAX * NS_PER_MS
                                    ? gap_ns
                                    : UPDATE_GAP_MS_MAX * NS_PER_MS;
    const bool awaits_wal = d->n_wal_ops > 0 && wal_backlog_bytes(s->wal) > 0;
    const bool awaits_store = s->n_jobs > 0 && (t->is_low_on_memory || t->is_over_limit);

    d->wal_stalled_ns = awaits_wal ? d->wal_stalled_ns + elapsed_ns : 0;
    d->store_stalled_ns = awaits_store ? d->store_stalled_ns + elapsed_ns : 0;
    d->reads_stalled_ns = s->stores.fetching.count > 0 ? d->reads_stalled_ns + elapsed_ns : 0;
    d->updated_at = s->now;
}

static enum disk_state classify_own_disk(const struct server *s)
{
    const struct disk_states *d = &s->route->disks;
    const uint64_t hung_ns = HUNG_AFTER_ELECTION_TIMEOUTS * s->config.limits.election_ns;

    if (d->wal_stalled_ns >= hung_ns || d->store_stalled_ns >= hung_ns ||
        d->reads_stalled_ns >= hung_ns)
        return DISK_HUNG;
    if (s->wal_errno != 0 && !s->wal_allows_deletes) return DISK_LOG_FULL;
    if (out_of_space_is_active(s)) return DISK_FULL;
    return d->own != DISK_OK && s->now.ns < d->failed_at.ns + RECOVERING_MS * NS_PER_MS
               ? DISK_RECOVERING
               : DISK_OK;
}

static void log_disk_hang(struct server *s, bool is_hung)
{
    const struct disk_states *d = &s->route->disks;
    const char *name = s->identity.name;
    const bool is_read = d->reads_stalled_ns > d->wal_stalled_ns + d->store_stalled_ns;
    const char *component = !is_read && d->wal_stalled_ns >= d->store_stalled_ns ? "write-ahead log"
                                                                                 : "store";

    if (is_hung) {
        server_log(s, LOG_ERROR,
                   "disk does not respond: %s the %s makes no progress; other "
                   "replicas take over where they can; check the disk",
                   is_read ? "reading" : "writing", component);
        event_log_add(s, CLUSTER_EVENT_DISK_FULL, bytes_of_str(name), BYTES_OF(""),
                      "%s cannot %s its %s: the disk does not respond", name,
                      is_read ? "read" : "write", component);
        return;
    }
    server_log(s, LOG_INFO, "disk responds again");
    event_log_add(s, CLUSTER_EVENT_DISK_WRITABLE, bytes_of_str(name), BYTES_OF(""),
                  "the disk of %s responds again", name);
}

void disk_state_update(struct server *s)
{
    struct disk_states *d = &s->route->disks;

    measure_disk_stalls(s);
    const enum disk_state state = classify_own_disk(s);
    if (state >= DISK_FULL) d->failed_at = s->now;
    if (LIKELY(state == d->own)) return;
    if (state == DISK_HUNG || d->own == DISK_HUNG) log_disk_hang(s, state == DISK_HUNG);
    d->own = state;
    d->has_changed = true;
}

enum disk_state disk_state_of(const struct server *s, struct server_id id)
{
    if (s->meta.cluster.feature_level < META_FEATURE_DISK_STATE) return DISK_OK;
    if (id.v == s->identity.server.v) return s->route->disks.own;
    return s->route->disks.n_failing_peers == 0 ? DISK_OK : throttle_peer_disk_state(s, id);
}
