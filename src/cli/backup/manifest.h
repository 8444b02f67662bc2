/* SPDX-License-Identifier: Apache-2.0 */
/* manifest - what a backup holds, as text: the last of its files to be written, so that a
 * directory without it is none.
 *
 *   sennit-backup 1                               2, if it has functions
 *   cluster <16 hex digits> version <text> time <ms>
 *   keyspace <name> <OPTION value>...             one line each, as KEYSPACE CREATE takes it, but
 *                                                 for SCRIPT, which is hexadecimal
 *   shard <n> keyspace <name> slots <a>-<b> epoch <n> term <n> index <n> time <ms> keys <n>
 *         bytes <n> size <n> xxh3 <16 hex digits>  one line each, of the file shard-<n>.copy
 *   functions <hex digits>                        of FUNCTION DUMP, if there are libraries
 *   end xxh3 <16 hex digits>                      of all bytes before this line
 *
 * (epoch, term) and index are the position in the shard's log that its file is as of; bytes
 * are those of its values, size is the file's; its xxh3 is the checksum that the file ends
 * with (data/backup_format.h).
 *
 * Errors   manifest_parse() says by name what it refuses, and *out is empty then
 * Owner    manifest_free()
 */
#pragma once

#include "base/buf.h"
#include "base/ids.h"

enum {
    MANIFEST_FORMAT = 1,
    MANIFEST_FORMAT_FUNCTIONS = 2,
    MANIFEST_NAME_MAX = 64,
    MANIFEST_POLICY_MAX = 64 * 1024,
    MANIFEST_VERSION_MAX = 31,
    MANIFEST_BYTES_MAX = 64 << 20,
};

struct manifest_keyspace_entry {
    char name[MANIFEST_NAME_MAX + 1];
    char *policy; /* words, one blank between two; the manifest's own */
};

struct manifest_shard {
    uint32_t shard, keyspace; /* an index into the manifest's keyspaces */
    uint32_t slot_first, slot_last;
    struct term term;
    struct log_index index;
    int64_t time_ms; /* of the server that gave it */
    uint64_t keys, bytes, size, checksum;
};

struct manifest {
    struct mem *mem;
    struct cluster_id cluster;
    char version[MANIFEST_VERSION_MAX + 1];
    int64_t time_ms;
    struct manifest_keyspace_entry *keyspaces;
    struct manifest_shard *shards;
    struct buf functions; /* empty: there are none */
    uint32_t n_keyspaces, n_shards, keyspaces_cap, shards_cap;
};

struct manifest manifest_new(struct mem *mem);
void manifest_free(struct manifest *m);
struct manifest_keyspace_entry *manifest_add_keyspace(struct manifest *m,
                                                      struct bytes name,
                                                      struct bytes policy);
void manifest_put_policy(struct manifest *m, struct manifest_keyspace_entry *k,
                         struct bytes policy); /* in place of the one it has */
struct manifest_shard *manifest_add_shard(struct manifest *m);
/* Its index; n_keyspaces: there is none of that name. */
uint32_t manifest_keyspace(const struct manifest *m, struct bytes name);

void manifest_print(const struct manifest *m, struct buf *out);

enum manifest_result {
    MANIFEST_OK = 1,
    MANIFEST_FOREIGN, /* no manifest */
    MANIFEST_NEWER,   /* of a format that this version does not know */
    MANIFEST_BROKEN,  /* cut, or changed since it was written */
};
MUST_USE enum manifest_result manifest_parse(struct mem *mem, struct bytes text,
                                             struct manifest *out);
