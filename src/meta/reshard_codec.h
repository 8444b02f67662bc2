/* SPDX-License-Identifier: Apache-2.0 */
/* Writes and applies the two records of resharding: "r" and "h/<first destination>".
 * docs/internals/disk-format.md describes the bytes. */
#pragma once

#include "meta/meta.h"

/* The metadata record of the running or last resharding, which is stored under the key "r". */
struct reshard_record {
    struct meta_reshard reshard;
    struct meta_keyspace planned;
    /* After the cutover of ALTER ... SHARDS, the staging keyspace holds the source shards, and
     * these are their options from before the ALTER. In all other cases, the staging keyspace's
     * options are derived from `planned`. */
    struct policy source_policy;
};

/* Returns the record that `m` was built from. The result points into `m`. */
struct reshard_record reshard_record_from_meta(const struct meta *m);
/* Returns the staging keyspace that a record describes. Its id is 0 if there is none. */
struct meta_keyspace reshard_staging_keyspace(const struct reshard_record *record);

/* Each of these functions appends one update of the metadata `m` to `effects`. */
void reshard_record_put(struct buf *effects, const struct meta *m,
                        const struct reshard_record *record);
void reshard_append_cutover_put(struct buf *effects, const struct meta_cutover *cutover);
void reshard_append_cutover_delete(struct buf *effects, const struct meta_cutover *cutover);

/* Each of these functions applies a stored value to `m`. A function returns false and
 * changes nothing if the value is malformed. */
MUST_USE bool reshard_record_apply(struct meta *m, struct bytes value);
MUST_USE bool reshard_cutover_apply(struct meta *m, uint32_t first_destination, struct bytes value);
/* Removes a cutover from the history in `m`, if it is there. */
void reshard_cutover_remove(struct meta *m, uint32_t first_destination);
/* Frees the memory that the records of resharding use in `m`. */
void reshard_records_free(struct meta *m);
