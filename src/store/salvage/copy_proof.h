/* SPDX-License-Identifier: Apache-2.0 */
/* Proves that a salvage (engine_copy.h) has copied all readable records of a corrupt engine.
 *
 * The salvage iterates over the source. A defective engine could skip records without an error, or
 * return the older versions below them, and a hash of what the iteration returned would still
 * match. The proof therefore uses three references that do not depend on an iteration:
 *
 *  1. A lookup of each copied key must return the same value. The hash with which the destination
 *     is compared is thus a digest of the lookups.
 *  2. A *known key* is one that the engine names outside its data, such as the first or last key of
 *     a file. If the iteration omits a known key, a lookup must not find that key either.
 *  3. The destination must have as many keys and system items as the shard's last checkpoint has
 *     counted. That count says nothing about a kind of item that has a lost range, or about a shard
 *     with a quarantine list or a partly written checkpoint. */
#pragma once

#include "store/disk/record.h"

struct copy_proof {
    const struct kv_ops *ops;
    /* A reader of the source for the lookups, or NULL to accept everything. The iteration must use
     * another reader, because a reader would return the record that it already holds. */
    struct kv_reader *lookups;
    const struct engine_key *known_keys; /* In ascending order. */
    size_t n_known_keys, next_known_key;
};

/* Starts to follow an iteration that seeks to `from`. */
void copy_proof_seek(struct copy_proof *p, struct bytes from);
/* Returns whether the iteration was right to continue with this record. */
bool copy_proof_check_record(struct copy_proof *p, struct bytes key, struct bytes value);
/* Returns whether the iteration over the keys with `prefix` was right to end. */
bool copy_proof_check_end(struct copy_proof *p, struct bytes prefix);
/* Returns false if the generation of `root` in the finished copy has too few items. Adds the number
 * of missing keys to *n_lost_keys, if that number is known. */
bool copy_proof_check_counts(struct kv copy, const struct root_record *root, uint64_t *n_lost_keys);
