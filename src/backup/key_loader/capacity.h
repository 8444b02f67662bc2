/* SPDX-License-Identifier: Apache-2.0 */
/* Collects the sizes and limits of the keyspaces that a restore or an import writes to, for the
 * admission check (meta/admission/admission.h). A keyspace that evicts would accept all keys, and
 * then silently remove some of them, or keys of the other keyspaces that share its limit.
 *
 *  1. capacity_open() reads the existing keyspaces, and capacity_keyspace() adds the new ones.
 *  2. The caller passes each key of its input to capacity_add_key(), and calls capacity_check().
 *  3. If capacity_needs_comparison(), the caller finds the keys that the cluster lacks, and calls
 *     capacity_check_missing_keys().
 *  4. The caller calls capacity_reserve() before each key, and capacity_watch() before each batch
 *     of keys and after the last one.
 *
 * The checks print their warnings. They print an error and return false if the load must stop. */
#pragma once

#include "backup/key_loader/load.h"
#include "libclient/tool_admission.h"

/* The fields of KEYSPACE INFO. All are 0 for a keyspace without MAXMEMORY and EVICT. */
struct keyspace_fill {
    uint64_t data_bytes, limit_bytes, evicted_keys;
};

struct keyspace_capacity {
    char name[MANIFEST_NAME_MAX + 1];
    /* The keyspace's options in a backup, now, and during the load. The caller may set `from` and
     * `to`. */
    struct policy from, current, to;
    bool has_keys;
    bool can_evict_live_keys; /* Its limit evicts, and had keys before the load. */
    struct keyspace_fill before, latest;
    uint64_t input_bytes; /* The size of the input's keys. */
    /* The size of the input's keys that are not in the cluster yet. Set by the loader. */
    uint64_t missing_bytes;
    uint64_t next_key_bytes; /* The growth by the key that capacity_reserve() is checking. */
    struct obstacle_summary obstacles[OBSTACLE_END]; /* Without examples. */
};

struct load_capacity {
    struct mem *mem;
    enum move_kind kind; /* MOVE_RESTORE or MOVE_IMPORT. */
    const struct cluster_link *link;
    /* First the keyspaces of the layout in the same order, and then the added ones. */
    struct keyspace_capacity *keyspaces;
    uint32_t n_keyspaces, n_keyspaces_max;
    /* A second connection for capacity_watch(), because `link` has batches in flight. May be
     * NULL. */
    struct cluster_link *watch_link;
    uint64_t watched_at_ms;
    uint64_t budget_bytes; /* The free space that no key has reserved since it was measured. */
};

/* Reads the limits and sizes of the keyspaces in `layout`. At most `n_more` can be added. */
struct load_capacity capacity_open(struct mem *mem, enum move_kind kind, struct cluster_link *link,
                                   const struct manifest *layout, uint32_t n_more);
/* Also accepts a struct that is all zeros. */
void capacity_close(struct load_capacity *c);
/* Appends an entry with the default options. */
struct keyspace_capacity *capacity_add_keyspace(struct load_capacity *c, const char *name);
/* Returns the entry of a keyspace, and adds it if necessary. */
struct keyspace_capacity *capacity_keyspace(struct load_capacity *c, const char *name);

/* Counts a key of the input. */
void capacity_add_key(struct keyspace_capacity *k, const struct key_shape *key);
/* Checks that the keys suit their modes, and fit if they replace the keys of their keyspaces. */
MUST_USE bool capacity_check(struct load_capacity *c);
/* Returns whether the input's keys fit only if some of them already exist. */
bool capacity_needs_comparison(const struct load_capacity *c);
/* Checks that the keys that are not in the cluster yet fit beside the existing keys. */
MUST_USE bool capacity_check_missing_keys(const struct load_capacity *c);
/* Checks that the next key, or its part after `element_offset` elements, evicts no existing key.
 * key->size is its estimated size. May finish the loader's batches. */
MUST_USE bool capacity_reserve(struct load_capacity *c, struct keyspace_capacity *k,
                               struct key_loader *l, const struct load_key *key,
                               uint64_t element_offset);
/* Checks that no limit has been exceeded or has evicted keys since capacity_open(). Unless
 * `is_final` is set, most calls return immediately. */
MUST_USE bool capacity_watch(struct load_capacity *c, bool is_final);
