/* SPDX-License-Identifier: Apache-2.0 */
/* The manifest is the text file that lists the contents of a backup. It is written last,
 * so a directory without a manifest is not a complete backup.
 *
 *   sennit-backup 1                          4 if compressed, else 3 with users, 2 with functions
 *   cluster <16 hex digits> version <text> time <ms>
 *   complete <ms> <ms> <servers>             only with an exception: format 5, or 6 if compressed
 *   keyspace <name> <OPTION value>...        one line per keyspace
 *   shard <n> keyspace <name> slots <a>-<b> epoch <n> term <n> index <n> time <ms>
 *         keys <n> bytes <n> size <n> xxh3 <16 hex digits>       one line per shard
 *   functions <hex digits>                   FUNCTION DUMP, if there are libraries
 *   users <hex digits>                       ACL DUMP, if there are users
 *   end xxh3 <16 hex digits>                 checksum of all preceding lines
 *
 * The keyspace options are those of KEYSPACE CREATE, except that SCRIPT is hex-encoded.
 *
 * A shard line describes the file shard-<n>.copy. Epoch, term and index give the log
 * position of the snapshot. `value_bytes` is the total size of the values, and `file_bytes` is the
 * file size before compression. `xxh3` is the checksum in the trailer (data/backup_format.h). */
#pragma once

#include "base/buf.h"
#include "base/ids.h"
#include "data/archive/completeness.h"

enum {
    MANIFEST_FORMAT = 1,
    MANIFEST_FORMAT_FUNCTIONS = 2,
    MANIFEST_FORMAT_USERS = 3,
    MANIFEST_FORMAT_COMPRESSED = 4,
    MANIFEST_FORMAT_EXCEPTION = 5,
    MANIFEST_FORMAT_COMPRESSED_EXCEPTION = 6,
    MANIFEST_NAME_MAX = 64,
    MANIFEST_POLICY_MAX = 64 * 1024,
    MANIFEST_VERSION_MAX = 31,
    MANIFEST_BYTES_MAX = 64 << 20,
};

struct manifest_keyspace_entry {
    char name[MANIFEST_NAME_MAX + 1];
    /* The keyspace options, separated by single spaces. Owned by the manifest. */
    char *policy;
};

struct manifest_shard {
    uint32_t shard, keyspace; /* Shard id, and index into the manifest's `keyspaces`. */
    uint32_t slot_first, slot_last;
    struct term term;
    struct log_index index;
    int64_t time_ms; /* Snapshot time, by the source server's clock. */
    uint64_t n_keys, value_bytes, file_bytes, checksum;
};

struct manifest {
    struct mem *mem;
    struct cluster_id cluster;
    char version[MANIFEST_VERSION_MAX + 1];
    int64_t time_ms;
    struct completeness
        completeness;   /* Has an exception if a MODE multi replica was unreachable. */
    bool is_compressed; /* The shard files are framed objects (backup/objects/frame.h). */
    struct manifest_keyspace_entry *keyspaces;
    struct manifest_shard *shards;
    struct buf functions; /* The FUNCTION DUMP payload, or empty. */
    struct buf users;     /* The ACL DUMP payload, or empty. */
    uint32_t n_keyspaces, n_shards, keyspaces_cap, shards_cap;
};

/* Returns an empty manifest that allocates from `mem`. */
struct manifest manifest_new(struct mem *mem);
/* Frees the manifest's contents and resets it to empty. */
void manifest_free(struct manifest *m);
/* Appends a keyspace and returns the new entry. `name` may have at most MANIFEST_NAME_MAX
 * bytes. */
struct manifest_keyspace_entry *manifest_add_keyspace(struct manifest *m, struct bytes name,
                                                      struct bytes policy);
/* Replaces the policy of keyspace `k` with a copy of `policy`. */
void manifest_set_policy(struct manifest *m, struct manifest_keyspace_entry *k,
                         struct bytes policy);
/* Appends a zeroed shard entry and returns it. */
struct manifest_shard *manifest_add_shard(struct manifest *m);
/* Returns the index of keyspace `name`, or m->n_keyspaces if there is no such
 * keyspace. */
uint32_t manifest_find_keyspace(const struct manifest *m, struct bytes name);
/* Parses a range of hash slots, such as "0-8191", into *s. */
MUST_USE bool manifest_parse_slot_range(struct bytes text, struct manifest_shard *s);
/* Returns whether a manifest can hold `name` as a keyspace name. */
bool manifest_is_valid_name(struct bytes name);
/* Returns the value of `option`, such as "ACK", in a policy. Returns an empty text if the
 * policy lacks the option. */
struct bytes manifest_policy_option(const char *policy, const char *option);
/* Returns whether keyspace `k` holds the keys that start with its name, unlike `default`
 * and the keyspace of a numbered database. */
bool manifest_keyspace_has_prefix(const struct manifest_keyspace_entry *k);
/* Returns the number of the database that has the keys of `k` in a cluster with the layout `m`. */
unsigned manifest_keyspace_database(const struct manifest *m,
                                    const struct manifest_keyspace_entry *k);
/* Returns the sums of `n_keys`, `value_bytes` and `file_bytes` over all shards. */
struct manifest_shard manifest_sum_shards(const struct manifest *m);
/* Returns the text before the first ':' of `key`, which selects the keyspace with that
 * name if one exists. Returns an empty text if the key has no such prefix. */
struct bytes manifest_key_prefix(struct bytes key);

/* Appends the manifest's text, including the final checksum, to `out`. */
void manifest_encode(const struct manifest *m, struct buf *out);

enum manifest_result {
    MANIFEST_OK = 1,
    MANIFEST_UNRECOGNIZED, /* The text is not a manifest. */
    MANIFEST_NEWER_FORMAT, /* The format is newer than this version supports. */
    MANIFEST_CORRUPT,      /* The text is truncated or corrupt. */
};
/* Parses and verifies a manifest. On failure, *out is empty. On success, free *out with
 * manifest_free(). */
MUST_USE enum manifest_result manifest_parse(struct mem *mem, struct bytes text,
                                             struct manifest *out);
