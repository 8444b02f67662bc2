/* SPDX-License-Identifier: Apache-2.0 */
/* The state that the files behind scan_import_main() share. A "pass" reads all keys of the source.
 * The first pass produces an RDB file, which is loaded like the snapshot of PSYNC. */
#pragma once

#include "migrate/apply/scan_position.h"
#include "migrate/compare/compare.h"
#include "migrate/file/loader.h"
#include "migrate/job_reporter.h"
#include "migrate/scan/digest_table.h"
#include "migrate/scan/fetch.h"

struct scan_import {
    const struct import_options *options;
    struct mem mem;
    struct fetcher fetcher;
    struct source_master master;
    uint64_t slot_layout; /* In a Redis Cluster, a hash of all masters' slots. */
    struct import_target target;
    struct digest_table table;
    uint32_t pass;        /* The number of the current pass, from 1. */
    struct buf libraries; /* The function libraries that sennit has, as from fetch_libraries(). */
    struct applier *applier;       /* NULL without --follow. */
    struct job_reporter *reporter; /* NULL until the import begins to write. */
};

/* Returns the id of a key of the source in `table`. */
struct hash128 scan_key_id(const struct scan_import *s, const struct fetched_key *key);
/* Records a key that exists. A failure becomes the `error` of the fetcher's file. */
void scan_remember_key(struct scan_import *s, struct hash128 id, const struct fetched_key *key);

/* Runs the first pass and loads its keys. With --follow, first deletes sennit's keys and makes the
 * keyspaces mirrors. Sets *server to the server that was read, which must match `required` unless
 * that is NULL. Returns false after printing an error. */
MUST_USE bool scan_load_snapshot(struct scan_import *s, const struct scan_position *required,
                                 struct server_identity *server, struct import_result *out);
/* Implements --follow, and returns whether it has succeeded (scan_follow.c). */
MUST_USE bool scan_follow(struct scan_import *s);
