/* SPDX-License-Identifier: Apache-2.0 */
/* The file DIR/IDENTITY, which holds what a server must know even if its store is destroyed.
 *
 * RocksDB takes a truncated log or manifest for a write that a crash has interrupted, and opens
 * with older data. The file therefore has the number of the last commit. That number is written
 * after the commit and is not synced, so it is a lower limit.
 *
 * The file has one sector, and is overwritten in place:
 *
 *      u64 commit   u8 flags (1: has_peers, 2: has_checksums, 4: has_corrupt_file)
 *      blob identity record   zeros   u64 XXH3-64 of all preceding bytes */
#pragma once

#include "base/bytes.h"

enum { IDENTITY_FILE_BYTES = 512, IDENTITY_RECORD_MAX = 480 };

struct identity_file {
    uint64_t commit;
    bool has_peers;     /* The cluster has other servers. */
    bool has_checksums; /* The store's records have checksums. */
    bool has_corrupt_file;
    /* A copy of the storage engine's record 'I' (server/startup.c). Empty if there is none. */
    uint8_t record[IDENTITY_RECORD_MAX];
    size_t record_len;
};

/* Reads the file. A missing or corrupt file gives a struct of zeros. */
struct identity_file identity_file_read(const char *path);
/* Overwrites the open file `fd`, without a sync. Returns 0 or an errno. */
int identity_file_write(int fd, const struct identity_file *f);
