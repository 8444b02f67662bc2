/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the current values of keys from the source with pipelined DUMP commands, and appends them
 * to an RDB file (dump_file.h) with absolute expiry times.
 *
 * The source buffers the replies of a pipeline. So a pipeline starts with one key, and grows only
 * while the replies are small. A large value is passed to the file in pieces.
 *
 * Functions that fail set source.error. source.is_denied says whether the error is permanent. */
#pragma once

#include "migrate/options.h"
#include "migrate/scan/dump_file.h"
#include "migrate/source/inspect.h"

enum { FETCH_KEYS_MAX = 512 };

struct fetched_key {
    uint32_t database;
    struct bytes name;
    bool exists, is_stream;
    uint64_t digest; /* Changes with the value and the TTL. */
};

struct fetcher {
    /* Is called for each key that was read. Returns whether the key's record stays in `file`. May
     * be NULL. */
    bool (*on_key)(void *context, const struct fetched_key *key);
    void *context;
    /* In a Redis Cluster, the source's hash slots, and otherwise NULL. Keys in other slots cannot
     * be read, and are only counted. */
    const uint8_t *slots;
    uint64_t n_stray_keys;

    const struct import_options *options;
    struct import_source source;
    struct source_info info; /* As of fetch_connect(). */
    struct dump_file file;
    struct buf pipeline;
    int64_t selected_database; /* -1 if unknown. */
    uint32_t window;           /* The number of keys in the next pipeline. */
    bool has_pexpiretime, are_libraries_refused;
};

void fetch_init(struct fetcher *f, const struct import_options *options, struct mem *mem);
void fetch_free(struct fetcher *f);
/* Connects to the source, or connects again, and begins an empty file. */
MUST_USE bool fetch_connect(struct fetcher *f);
/* Reads at most FETCH_KEYS_MAX keys of one database. After a failure, the file has the complete
 * records of the keys that were passed to `on_key`. */
MUST_USE bool fetch_keys(struct fetcher *f, uint32_t database, const struct bytes *keys,
                         uint32_t n);
/* Reads all keys of all databases. Calls `after_batch` after each call of fetch_keys(), and stops
 * if that returns false. `after_batch` may use the fetcher. */
MUST_USE bool fetch_all_keys(struct fetcher *f, bool (*after_batch)(void *context));
/* Appends the name and the code of each function library to `out`, as blobs. Warns if the source
 * forbids FUNCTION LIST. */
MUST_USE bool fetch_libraries(struct fetcher *f, struct buf *out);
/* Records that the spool directory has failed with the errno `error`. Returns false. */
bool fetch_fail_spool(struct fetcher *f, int error);
