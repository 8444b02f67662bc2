/* SPDX-License-Identifier: Apache-2.0 */
/* Collects the hashes that a cluster computes from new snapshots of its shards.
 *
 * The shards are read one after another, while clients write. A snapshot has every write with a
 * commit time before the shard's *window*, and none with a commit time after that window. In MODE
 * raft and primary, the window is normally some milliseconds long. In MODE multi and paxos, it
 * includes the time that reading the shard takes. */
#pragma once

#include "backup/archive/archive.h"
#include "backup/archive/verify/key_digests.h"
#include "backup/archive/verify/pacer.h"
#include "base/hmap.h"

struct shard_window {
    uint32_t first_slot, last_slot;
    struct archive_span times;
};

struct source_keyspace {
    char name[MANIFEST_NAME_MAX + 1];
    bool is_leaderless;
    /* The keyspace's REGIONS do not allow its keys on this machine, so it was not read. */
    bool is_foreign;
    bool is_in_backup; /* For the caller. */
    struct key_digests digests;
    struct buf windows; /* An array of struct shard_window. */
};

struct source_digests {
    struct mem *mem;
    struct source_keyspace *keyspaces;
    size_t n_keyspaces;
    struct hash_options options;
    struct recent_keys *recent;
    struct archive_span times; /* Includes all windows. */
    struct buf catalog;        /* The effects of a snapshot of the catalog. */
    int64_t catalog_ms;        /* That snapshot has the changes before this time. */
    bool is_catalog_partial;   /* The user may not read a part that the backup should have. */
    char error[LINK_ERROR_MAX + 16];
};

/* Reads the keyspaces that `o` selects, and those that have a shard among the keys of `streams`.
 * Returns false, with the reason in s->error, on failure. Call source_digests_free() either way. */
MUST_USE bool source_digests_read(struct source_digests *s, struct mem *mem,
                                  const struct archive_options *o, const struct hmap *streams,
                                  struct pacer *pacer);
void source_digests_free(struct source_digests *s);
/* Returns NULL if the cluster had no such keyspace. */
struct source_keyspace *source_digests_find(const struct source_digests *s, struct bytes name);
/* Returns the window of the shard that had this hash slot. */
struct archive_span source_keyspace_window(const struct source_keyspace *k, uint32_t slot);
