/* SPDX-License-Identifier: Apache-2.0 */
/* Returns the disk space of deleted data. RocksDB compacts only when enough new data has arrived,
 * so deleted data could otherwise stay forever.
 *
 * The whole database is compacted in two cases. Each requires changes that are a fixed part of the
 * database, which limits the additional writes:
 *
 *  - Deleted records take more than 1/GARBAGE_DIVISOR of the size of the files.
 *  - The writes have paused, and the upper levels have more than 1/UPPER_LEVELS_DIVISOR of that
 *    size. The records in those levels may have replaced others.
 *
 * While the engine is short of space (rocksdb_space.c), it compacts the files that hold sampled
 * deletions (garbage_samples.h), and stops as soon as it has enough space. If the samples run out,
 * or a restart has lost them, it compacts the database in key order until then.
 *
 * Only the maintenance thread calls these functions. A compaction may take hours, so it runs on a
 * temporary thread. */
#pragma once

#include "host/engine/rocksdb_state.h"

enum reclaim_task { RECLAIM_NOTHING, RECLAIM_SAMPLES, RECLAIM_UNTIL_ENOUGH, RECLAIM_ALL };

struct reclaimer {
    struct kv_rocksdb *e;
    enum reclaim_task task; /* The task of `thread`, or RECLAIM_NOTHING if there is no thread. */
    pthread_t thread;
    atomic_bool is_cancelled;
    bool has_succeeded; /* The result of `thread`. */
    bool must_reclaim_all;
    uint64_t written_bytes;
    /* The value of `garbage_bytes` when the database was opened. Reset to 0 by a successful
     * compaction. */
    uint64_t garbage_bytes_at_open;
    uint32_t quiet_ticks, cooldown_ticks;
};

void reclaimer_init(struct reclaimer *r, struct kv_rocksdb *e);
/* Deletes files, and starts or cancels a compaction. Call this once per second. */
void reclaimer_on_tick(struct reclaimer *r);
/* Cancels the running compaction, if there is one, and waits for its thread. */
void reclaimer_stop(struct reclaimer *r);
