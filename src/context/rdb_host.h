/* SPDX-License-Identifier: Apache-2.0 */
/* The interface through which SAVE, BGSAVE and SYNC (client/rdb_commands.h) ask the host for an RDB
 * file of the whole cluster (host/jobs/rdb_jobs.h). No function blocks.
 *
 * *request is 0 in the first call, and identifies the request in later calls. A function returns
 * NULL while the work continues, and then "OK" or an error reply. */
#pragma once

#include "base/buf.h"

#define RDB_FILE_NAME "dump.rdb"

/* The values of the setting rdb-format. */
enum rdb_format {
    RDB_FORMAT_AUTO = 0,
    RDB_FORMAT_REDIS_7_0,
    RDB_FORMAT_REDIS_7_4,
    RDB_FORMAT_VALKEY_9
};

struct rdb_host {
    /* Writes RDB_FILE_NAME in the data directory. The save continues without further calls. */
    const char *(*save)(void *ctx, uint64_t *request);
    /* Returns the Unix time of the last successful save, or 0. */
    int64_t (*last_save_s)(void *ctx);
    /* Appends the next bytes of the reply to SYNC to the empty `out`, if there are any.
     * *request stays 0 while another transfer is running. */
    const char *(*read_transfer)(void *ctx, uint64_t *request, bool only_functions,
                                 struct buf *out);
    /* Ends a transfer that has begun, whether it is complete or not. */
    void (*end_transfer)(void *ctx);
    void *ctx;
};
