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
    /* The disk works, but did not a few seconds ago. A nearly full disk alternates between
     * full and writable, so leadership must not return immediately. */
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
    bool has_changed;         /* Some server's state has changed. The reader clears this. */
    uint32_t n_wal_ops;       /* Number of log operations that the host is performing. */
    /* The disk hangs, and this server executes the requests of no shard. Its clients' writes
     * then need not wait for its memory. */
    bool only_forwards;
    /* How long the log and the storage engine have been waited for without progress. */
    uint64_t wal_stalled_ns, store_stalled_ns;
    struct instant updated_at, failed_at;
};

/* The consequences of the disk states for one shard. */
struct shard_disks {
    /* Other replicas have better disks than this server, and can serve the shard alone. */
    bool has_better_replicas;
    /* MODE multi and MODE paxos: the local replica is withheld because of its disk. */
    bool is_withheld;
    /* The shard needs a full disk for its quorum. That disk's last space is kept for
     * deletes, so growing writes are refused as if the local disk were full. */
    bool quorum_needs_full_disk;
};

/* Classifies this server's disk. Logs when the disk hangs, and when it responds again. */
void disk_state_update(struct server *s);
/* Records that the host has finished an operation on the log. */
void disk_state_on_wal_done(struct server *s);
/* Returns the state of the disk of server `id`, which may be this server. Below
 * META_FEATURE_DISK_STATE, all disks count as DISK_OK. */
enum disk_state disk_state_of(const struct server *s, struct server_id id);
