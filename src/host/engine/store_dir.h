/* SPDX-License-Identifier: Apache-2.0 */
/* Opens the store of a data directory, and first converts or repairs it if necessary.
 *
 *      store/db/        the storage engine
 *      store/new/       a copy in progress, which replaces db/ once it is verified
 *      store/corrupt/   the previous db/, until the replicas are repaired
 *                       (server/engine_maintenance.h)
 *      store/reserve    disk space that is released when the disk is full
 *      store/data.mdb   the store of a release up to 0.3; while it exists, db/ is obsolete
 *
 * A crash at any point leaves a state from which the next start continues. */
#pragma once

#include "host/disk/data_dir.h"
#include "host/engine/kv_rocksdb.h"
#include "host/os/log.h"

struct store_dir_config {
    struct data_dir *dir;
    const struct log *log;
    uint64_t memory_bytes; /* See struct kv_rocksdb_config for these two fields. */
    uint32_t files_max;
    /* If the disk is too full for a conversion or a repair, wait for space instead of failing. */
    bool waits_for_space;
};

/* Opens the store for writing. On failure, returns NULL and fills in `why`. */
struct kv_rocksdb *store_dir_open(const struct store_dir_config *config,
                                  struct data_dir_error *why);
/* Converts the store to data.mdb, for a release up to 0.3. On failure, returns false and fills in
 * `why`; the store is then unchanged. */
MUST_USE bool store_dir_downgrade(const struct store_dir_config *config,
                                  struct data_dir_error *why);
