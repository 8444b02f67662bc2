/* SPDX-License-Identifier: Apache-2.0 */
/* The cluster that an import writes to: its connection, its keyspaces, and the mapping of
 * the source's databases to those keyspaces.
 *
 * Without --db, database N of the source goes to database N, and a key's prefix selects
 * its keyspace as usual. `--db 1=cache` selects the database of the keyspace `cache`. If
 * that keyspace is selected by a prefix, every key of database 1 also gets the prefix
 * "cache:". */
#pragma once

#include "libclient/arg_list.h"
#include "libclient/cluster_link.h"
#include "migrate/options.h"

enum { N_TARGET_DATABASES = 16 };

enum target_mode { TARGET_RAFT = 1, TARGET_PRIMARY, TARGET_MULTI, TARGET_PAXOS };

struct target_keyspace {
    char name[MANIFEST_NAME_MAX + 1];
    unsigned database;
    enum target_mode mode;
    bool has_prefix; /* Holds the keys that start with the name and ':'. */
    /* False for a numbered database without a keyspace. The first write creates that
     * keyspace with the options of `default`, which this struct then describes. */
    bool exists;
    bool strict, evicts;
    uint64_t n_keys; /* Number of keys at the last refresh. */
    bool is_empty;   /* True if `n_keys` is 0 and every shard has reported its key count. */
    uint32_t n_shards;
};

/* Where the keys of one source database go. */
struct import_destination {
    unsigned database;
    char prefix[MANIFEST_NAME_MAX + 2]; /* Put before every key. May be empty. */
};

struct import_target {
    const struct import_options *options;
    struct mem *mem;
    struct cluster_link link;
    struct manifest layout; /* The existing keyspaces and their shards. */
    /* First the keyspaces of `layout` in the same order, then those that do not exist. */
    struct target_keyspace *keyspaces;
    uint32_t n_keyspaces;
    /* For each database, the index of the keyspace that holds keys without a prefix. */
    uint32_t keyspace_of_database[N_TARGET_DATABASES];
    struct import_destination destinations[CLI_ARGS_MAX]; /* One for each of options->rules. */
};

/* Connects to options->target, reads the keyspaces and resolves --db. On failure, prints
 * the error and returns false. Call import_target_close() in either case. */
MUST_USE bool import_target_open(struct import_target *t, const struct import_options *options,
                                 struct mem *mem);
/* Reads the keyspaces again, which invalidates pointers to them. On failure, prints the
 * error and returns false. */
MUST_USE bool import_target_refresh(struct import_target *t);
/* Lets the link write to mirror keyspaces, and calls import_target_refresh(). */
MUST_USE bool import_target_enable_import(struct import_target *t);
void import_target_close(struct import_target *t);

/* Finds the destination of a database of the source. Returns false if the number is 16 or
 * more and has no --db. */
MUST_USE bool import_target_map_database(const struct import_target *t, uint64_t source,
                                         struct import_destination *out);
/* Returns the keyspace of `key` in a database of the target. `key` includes the prefix of
 * its destination. */
const struct target_keyspace *import_target_key_keyspace(const struct import_target *t,
                                                         unsigned database, struct bytes key);

struct mapped_key {
    struct bytes name; /* With the prefix of its destination. */
    const struct target_keyspace *keyspace;
};
/* Finds the name and the keyspace of a key of database `source`. The name may point into
 * `scratch`. Returns false if import_target_map_database() does. */
MUST_USE bool import_target_map_key(const struct import_target *t, uint64_t source,
                                    struct bytes key, struct buf *scratch, struct mapped_key *out);

/* Returns whether any keyspace has this mode. */
bool import_target_has_mode(const struct import_target *t, enum target_mode mode);
/* Returns the highest shard number in the layout. */
uint32_t import_target_newest_shard(const struct import_target *t);
/* Returns a hash for detecting leader changes of MODE primary shards between two refreshes. The
 * hash changes after any election but a shard's first. It also changes if a resharding has replaced
 * a MODE primary shard with a number of at most `newest`, because that shard's elections are then
 * unknown. */
uint64_t import_target_hash_primary_terms(const struct import_target *t, uint32_t newest);
/* Returns the prefix that --db has put before a key of the target, or an empty text. */
const char *import_target_key_prefix(const struct import_target *t, unsigned database,
                                     struct bytes key);
/* Returns whether --db merges the source database `source` with another: either another database
 * has the same destination, or `source` goes to the destination of database 0. */
bool import_target_merges_database(const struct import_target *t, uint64_t source);
