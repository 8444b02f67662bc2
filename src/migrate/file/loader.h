/* SPDX-License-Identifier: Apache-2.0 */
/* Validates an RDB file and loads it into the target cluster. `sennit import FILE` and the
 * import from a running server share this code.
 *
 *    1. Read the whole file, and check that the cluster can store every key (validate.h).
 *    2. Unless `overwrite` is set, compare the keys that already exist with the file.
 *    3. Load the function libraries, then the keys (backup/key_loader/load.h).
 *
 * Nothing is written before step 3. Every step can be repeated, so an interrupted import
 * is resumed by running it again. */
#pragma once

#include "data/effect.h"
#include "libclient/arg_list.h"
#include "migrate/target.h"

struct import_request {
    int fd;           /* A regular file that is open for reading. It is not closed. */
    const char *name; /* Names the file in messages. */
    bool overwrite, dry_run;
    /* Also load keys and hash fields that have expired. The keyspaces must be mirrors. */
    bool keep_expired;
    /* For a node of a Redis Cluster, its hash slots as for apply_open(). Otherwise NULL. */
    const uint8_t *slots;
    /* For a live import, whose earlier function libraries the file replaces. Otherwise NULL. */
    struct applier *applier;
    /* The next two functions may be NULL. If one returns false, the import stops without a
     * message of its own. */
    /* Called before each batch of keys is sent. */
    bool (*before_batch)(void *context);
    /* Called once, before step 3 and not in a dry run. May use and refresh the target, for
     * example to flush keyspaces. */
    bool (*on_validated)(void *context);
    void *context;
};

enum { IMPORT_DATABASES_MAX = N_TARGET_DATABASES + CLI_ARGS_MAX };

/* The keys in one database of the file that have not expired. */
struct database_key_counts {
    uint64_t source_database;
    uint64_t keys[ITEM_TYPE_END]; /* Indexed by enum item_type. */
};

struct import_result {
    uint64_t imported; /* Keys that were written, or would be written in a dry run. */
    uint64_t already_present, expired, libraries;
    uint64_t skipped_module_keys;
    /* Keys in hash slots that the source does not serve. An abandoned slot migration leaves such
     * keys behind, and no client can read them. */
    uint64_t skipped_stray_keys;
    uint64_t rounded_json_keys; /* See rounded_keys.h. */
    uint64_t file_bytes;
    double seconds;
    struct database_key_counts databases[IMPORT_DATABASES_MAX];
    uint32_t n_databases;
    /* The keys were read with SCAN. `comparison` is NULL unless they were compared afterwards. */
    bool is_scanned;
    const struct compare_counts *comparison;
};

/* Validates and loads the file. Shows progress on a terminal. On failure, prints the error
 * and returns false. Leaves t->link in any database. */
MUST_USE bool import_load_rdb(struct import_target *t, const struct import_request *request,
                              struct import_result *out);
/* Prints the result to stdout, as text or as JSON (result.c). */
void import_print_result(const struct import_options *options, const struct import_result *result);
