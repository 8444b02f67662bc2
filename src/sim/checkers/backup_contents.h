/* SPDX-License-Identifier: Apache-2.0 */
/* Collects the keys and values of a backup from the pieces that BACKUP NEXT returns, and
 * checks this rule:
 *
 *   B1  A backup that ends normally is complete: its stream is valid up to the
 *       trailer, and it has as many keys as BACKUP BEGIN announced. */
#pragma once

#include "data/backup_format.h"
#include "sim/workloads/reply.h"
#include "sim/world/world.h"

/* The positions of one key and one value in backup_contents.bytes. */
struct backup_contents_key {
    size_t key_at, key_len, value_at, value_len;
};

struct backup_contents {
    struct world *world;
    struct backup_reader reader;
    struct buf unparsed; /* Received bytes that do not form a complete record yet. */
    struct buf bytes;
    struct backup_contents_key *keys;
    uint32_t n, cap;
    /* Number of keys that BACKUP BEGIN announced for the shard that is being read. */
    int64_t n_announced;
    uint32_t n_earlier_keys; /* Number of keys collected from the backups of earlier shards. */
};

/* Discards all keys and values collected in `c`, so that `c` can receive a new backup. */
void backup_contents_clear(struct backup_contents *c);
/* Starts the next shard's backup. `head` is the reply to BACKUP BEGIN. */
void backup_contents_begin_shard(struct backup_contents *c, const struct parsed_reply *head);
/* Decodes `piece`, the bytes that one BACKUP NEXT returned, and adds the keys to `c`.
 * Fails the run if the bytes are corrupt. */
void backup_contents_add_piece(struct backup_contents *c, struct bytes piece);
/* Fails the run unless the current shard's backup has a trailer and as many keys as
 * BACKUP BEGIN announced (rule B1 in the file header). */
void backup_contents_end_shard(struct backup_contents *c);
/* Stores the key's value in `value`. Returns false if the backup lacks the key. */
bool backup_contents_find_value(const struct backup_contents *c, struct bytes key,
                                struct bytes *value);
