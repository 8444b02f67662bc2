/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that the keys of an RDB file fit into the keyspaces that have a size limit. A
 * keyspace that evicts would accept all keys and then silently remove some of them.
 *
 * Sizes follow the formula of shard/evict/limit.h. They are exact for short strings and
 * estimated for collections. The checks print an error and return false on failure. */
#pragma once

#include "data/rdb/file.h"
#include "migrate/target.h"

struct keyspace_capacity {
    char name[MANIFEST_NAME_MAX + 1];
    bool evicts;
    /* From KEYSPACE INFO, before the import. */
    uint64_t limit_bytes, existing_bytes, evicted_keys;
    uint64_t file_bytes; /* The size of the file's keys. */
    /* The size of the file's keys that are not in the cluster yet. Set by the loader. */
    uint64_t missing_bytes;
};

struct import_capacity {
    struct import_target *target;
    struct keyspace_capacity *keyspaces; /* In the order of target->keyspaces. */
    uint32_t n_keyspaces;
};

/* Reads the limits and sizes of the target's keyspaces. */
struct import_capacity capacity_new(struct import_target *target);
void capacity_free(struct import_capacity *c);

/* Returns the entry of a key's keyspace. The target must not have been refreshed since
 * capacity_new(). */
struct keyspace_capacity *capacity_for_key(const struct import_capacity *c,
                                           const struct mapped_key *key);
/* Returns the data size of a key. */
uint64_t capacity_key_size(const struct rdb_record *r, const struct mapped_key *key);
/* Counts a key of the file. */
void capacity_add_key(struct import_capacity *c, const struct rdb_record *r,
                      const struct mapped_key *key);

/* Checks that the file's keys would fit into empty keyspaces. */
MUST_USE bool capacity_check_file_fits(const struct import_capacity *c);
/* Returns whether the file's keys and the existing keys together exceed a size limit. The import
 * can then fit only if some of the file's keys already exist. */
bool capacity_may_be_exceeded(const struct import_capacity *c);
/* Checks that the file's keys that are not in the cluster yet fit alongside the existing keys. */
MUST_USE bool capacity_check_missing_keys_fit(const struct import_capacity *c);
/* Warns about the keyspaces that have evicted keys since capacity_new(). */
void capacity_report_evictions(const struct import_capacity *c);
