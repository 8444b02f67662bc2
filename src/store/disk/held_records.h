/* SPDX-License-Identifier: Apache-2.0 */
/* The copies of the records that a reader of the storage engine has returned (kv.h). Both
 * engines use this file. A record is held at most once, however often it is read. */
#pragma once

#include "base/hmap.h"
#include "store/disk/kv.h"

struct held_record {
    struct held_record *next;
    size_t size; /* The size of the whole allocation in bytes. */
    /* The key and the verified value point into `bytes`. */
    struct bytes key, value;
    enum kv_check_result check;
    uint8_t bytes[];
};

struct held_records {
    struct held_record *first, *transient;
    struct hmap by_hash;
    /* Records are overwritten before they are freed, so that the simulator notices a later
     * use. */
    bool poisons;
};

struct held_records held_records_new(struct mem *mem, bool poisons);
/* Returns the held record with this key, or NULL. */
struct held_record *held_records_find(const struct held_records *h, struct bytes key);
/* Copies and verifies a record, unless it is held already. `stored` includes the checksums. */
struct held_record *held_records_add(struct held_records *h, struct bytes key, struct bytes stored);
/* Copies and verifies a record. The copy is valid only until the next call of this function. */
struct held_record *held_records_add_transient(struct held_records *h, struct bytes key,
                                               struct bytes stored);
/* Adds a placeholder (KV_KEY_LOST) for unreadable records. Its key sorts directly after
 * `before`. */
struct held_record *held_records_add_lost(struct held_records *h, struct bytes before);
/* Implements kv_ops.release. With `n` 0, frees all memory of the set. */
void held_records_release(struct held_records *h, const void *const *keep, uint32_t n);
