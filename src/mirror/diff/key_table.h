/* SPDX-License-Identifier: Apache-2.0 */
/* Collects the hashes that two clusters report for some keys. This module does no I/O. */
#pragma once

#include "base/hmap.h"
#include "data/feed/hasher.h"
#include "libclient/compare/fingerprint.h"

enum side { SIDE_SOURCE, SIDE_TARGET, N_SIDES };

enum { KEY_TABLE_BYTES_MAX = 128 << 20 };

struct key_row {
    struct bytes key;
    struct key_state {
        bool exists;
        uint64_t hash;
        int64_t expires_at_ms;
    } sides[N_SIDES];
    /* For compare.c. */
    bool has_changed, is_decided;
    uint8_t n_mismatches;
    uint8_t storage[];
};

struct key_table {
    struct mem *mem;
    struct hmap rows;
    size_t bytes;
    bool has_seen_change; /* key_table_mark_changes() has met any key, with or without a row. */
    bool is_frozen;       /* Keys without a row are ignored. */
    bool is_full;         /* The table has reached KEY_TABLE_BYTES_MAX, and lacks keys. */
};

struct key_table key_table_new(struct mem *mem);
void key_table_free(struct key_table *t);
/* Adds output of HASHER_KEYS to one side. Returns false if that output is malformed, or if the
 * table is full. */
MUST_USE bool key_table_add(struct key_table *t, enum side side, struct bytes hashed_keys);
/* Returns the row of a key, or NULL. */
struct key_row *key_table_find(const struct key_table *t, struct bytes key);
/* Iterates over the rows. Start with *at set to 0. */
struct key_row *key_table_next(const struct key_table *t, uint64_t *at);
/* Sets `has_changed` in the rows of the keys that `effects` change. `table` is a key_table. */
void key_table_mark_changes(void *table, struct bytes effects);
/* Returns how the target's key differs from the source's. */
enum key_difference key_row_difference(const struct key_row *row);
