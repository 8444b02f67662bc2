/* SPDX-License-Identifier: Apache-2.0 */
/* Derives the shape of a key, from which its size in each mode follows, from a backup's records. */
#pragma once

#include "data/backup_format.h"
#include "meta/admission/admission.h"

/* The records of one key that have been read. All zeros stands for no key. */
struct backup_key_records {
    enum item_type type;
    uint64_t name_bytes, n_elements, payload_bytes;
    /* For a decoded record: its tree keys and values, before pages compress the keys. Or 0. */
    uint64_t tree_bytes;
};

/* Adds a KEY record, which begins a new key unless part.n_before is set. `part` is all zero if the
 * record holds the entire key. A small stream or JSON document must be decoded to count its
 * elements, which happens only if the destination `to` has a size limit. */
void backup_key_add_record(struct backup_key_records *k, struct mem *mem, const struct policy *to,
                           const struct backup_record *r, struct backup_key_part part);
/* Returns the shape of the records so far. The length of the longest element counts as 0. */
struct key_shape backup_key_shape(const struct backup_key_records *k);
