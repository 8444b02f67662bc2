/* SPDX-License-Identifier: Apache-2.0 */
/* Derives the shape of a key, from which its size in each mode follows, from a backup's records. */
#pragma once

#include "data/backup_format.h"
#include "meta/admission/admission.h"

/* The records of one key that have been read. All zeros stands for no key. */
struct backup_key_records {
    enum item_type type;
    uint64_t name_bytes, n_elements, payload_bytes;
};

/* Adds a KEY record, which begins a new key unless part.n_before is set. `part` is all zero if the
 * record holds the entire key. */
void backup_key_add_record(struct backup_key_records *k, const struct backup_record *r,
                           struct backup_key_part part);
/* Returns the shape of the records so far. The elements of a small stream or JSON document, and the
 * length of the longest element, are unknown and count as 0. */
struct key_shape backup_key_shape(const struct backup_key_records *k);
