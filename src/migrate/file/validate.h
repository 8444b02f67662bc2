/* SPDX-License-Identifier: Apache-2.0 */
/* Reads a whole RDB file and checks, without writing, that the cluster can store it.
 *
 * Two databases of the file may not go to the same keyspace. Their keys could have the same
 * names, and finding that out would take memory for every key. */
#pragma once

#include "backup/key_loader/capacity.h"
#include "backup/key_loader/load.h"
#include "migrate/file/libraries.h"
#include "migrate/file/loader.h"
#include "migrate/file/rdb_scan.h"
#include "migrate/target.h"

struct rdb_validation {
    /* The caller sets these fields. */
    struct import_target *target;
    struct rdb_scan *scan;
    const struct key_loader *load; /* Decides which keys have expired. */
    const uint8_t *slots;          /* As in struct import_request. */
    struct import_libraries *libraries;
    struct load_capacity *capacity; /* Its keyspaces are in the order of the target's. */
    struct import_result *result;   /* Receives the numbers of keys by database and type. */

    bool may_have_conflicts; /* A keyspace that receives keys is not empty. */
    bool has_multi_lists;    /* A list goes to MODE multi below feature level 5. */
};

/* Returns whether the file can be imported. Otherwise prints all causes. */
MUST_USE bool validate_rdb_file(struct rdb_validation *v);

/* Returns whether a record is a key in a hash slot that `slots`, unless it is NULL, lacks. */
bool rdb_record_is_stray(const struct rdb_record *r, const uint8_t *slots);
/* Returns the shape of a key, from which its size in each mode follows. */
struct key_shape rdb_key_shape(const struct rdb_record *r, const struct mapped_key *key);
