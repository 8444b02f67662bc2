/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks whether the disk of this server and those of the other servers can be written.
 *
 * A server classifies its own disk, and sends the result with MESSAGE_THROTTLE
 * (throttle_peers.c). controller/disk_failover.h moves leadership and clients accordingly.
 * There is no state for a disk that reports an I/O error, because that server exits. */
#pragma once

#include "context/context.h"

/* The values are part of the wire format. */
enum disk_state {
    DISK_OK = 0,
    /* The disk works now, but failed a few seconds ago. A nearly full disk alternates between full
     * and writable, so leadership must not return immediately. */
    DISK_RECOVERING,
    DISK_FULL,     /* The log has space only for deletes and for replicated entries. */
    DISK_LOG_FULL, /* The log has no space for any entry. */
    /* The log makes no progress, or the storage engine makes none while writes wait. */
    DISK_HUNG,
    DISK_STATE_END,
};

struct disk_states {
    enum disk_state own;
    uint32_t n_failing_peers; /* Number of other servers whose state is not DISK_OK. */
    /* Some server's disk state has changed. The code that handles the change clears this flag. */
    bool has_changed;
    uint32_t n_wal_ops; /* Number of write-ahead log operations in progress. */
    /* The disk is hung, and this server only forwards requests instead of executing them. Its
     * clients' writes then need not wait for this server to free memory. */
    bool only_forwards;
    /* How long pending work on the write-ahead log, on the storage engine's jobs and on its
     * fetches has made no progress. */
    uint64_t wal_stalled_ns, store_stalled_ns, reads_stalled_ns;
    struct instant updated_at, failed_at;
};

/* How the state of the replicas' disks affects one shard. */
struct shard_disks {
    /* Other replicas have healthier disks than this server, and can serve the shard without this
     * server. */
    bool has_better_replicas;
    /* MODE multi and MODE paxos: the local replica serves no requests because of the state of its
     * disk. */
    bool is_withheld;
    /* The shard cannot form a quorum without a replica whose disk is full. That disk's remaining
     * space is kept for deletes, so writes that may add data are refused as if the local disk were
     * full. */
    bool quorum_needs_full_disk;
};

/* Classifies this server's disk. Logs when the disk hangs, and when it responds again. */
void disk_state_update(struct server *s);
/* Records that a write-ahead log operation has completed. */
void disk_state_on_wal_done(struct server *s);
/* Returns the state of the disk of server `id`, which may be this server. Always returns DISK_OK
 * while the cluster's feature level is below META_FEATURE_DISK_STATE. */
enum disk_state disk_state_of(const struct server *s, struct server_id id);
