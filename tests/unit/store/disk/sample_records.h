/* SPDX-License-Identifier: Apache-2.0 */
/* A fixed set of storage engine records, for tests that copy or corrupt an engine.
 *
 * The sample has an identity, two shards with all three kinds of data key, and an obsolete
 * generation. Round 0 writes every record. Each later round replaces some records and deletes
 * others, so a lost commit shows as a wrong value. The last round also deletes the obsolete
 * generation. */
#pragma once

#include "store/disk/record.h"

enum { SAMPLE_RECORDS = 4000, SAMPLE_ROUNDS = 6, SAMPLE_OBSOLETE_GEN = 2 };

/* The value of the record 'I'. Its first byte is a format that allows a downgrade. */
#define SAMPLE_IDENTITY BYTES_OF("\x01 identity")

/* Returns the key of record `n`. */
struct engine_key sample_key(uint32_t n);
/* Commits the rounds from `first` up to, but not including, `end`. */
void sample_write(struct kv kv, int (*run)(void *engine, struct kv_job *job), uint32_t first,
                  uint32_t end);

struct sample_result {
    uint32_t corrupt; /* Lookups that have reported a corrupt record. */
    uint32_t lost;    /* Missing records that a lost range covers. */
    bool was_replaced;
};
/* Looks up and iterates over all records, and expects the state after `rounds` rounds. Fails the
 * test if a record is wrong, or is missing although the engine reports no loss. */
struct sample_result sample_check(struct kv kv, uint32_t rounds);
/* Like sample_check(), but allows no corrupt or lost record. */
void sample_expect_intact(struct kv kv, uint32_t rounds);
