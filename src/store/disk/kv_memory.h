/* SPDX-License-Identifier: Apache-2.0 */
/* An in-memory implementation of the storage engine interface (kv.h), for the simulator,
 * tests and scratch_store.h. It keeps committed data as a disk would. */
#pragma once

#include "base/mem.h"
#include "store/disk/kv.h"

struct kv_memory;

struct kv_memory *kv_memory_new(struct mem *mem);
/* Frees the engine. All readers must be closed. */
void kv_memory_free(struct kv_memory *m);
/* Returns the kv.h interface to the engine. */
struct kv kv_memory_as_kv(struct kv_memory *m);
/* Runs a job in a transaction, as the server's background thread would. `fail` is 0 or an
 * errno to inject. The transaction commits if both job->run() and `fail` are 0, and
 * otherwise rolls back. Returns 0 or the error. */
int kv_memory_run_job(struct kv_memory *m, struct kv_job *job, int fail);
bool kv_memory_has_readers(const struct kv_memory *m);
/* Returns the stored bytes of a record, including its checksums, so that a test can change
 * them. Sets *len to their number. Returns NULL if the record does not exist. */
uint8_t *kv_memory_raw_record(struct kv_memory *m, struct bytes key, size_t *len);
/* Makes the keys from `from` to `to` unreadable, as a corrupt file would. Control records stay
 * readable, because the real engine has a second copy of them. */
void kv_memory_corrupt_range(struct kv_memory *m, struct bytes from, struct bytes to);
bool kv_memory_has_corrupt_range(const struct kv_memory *m);
/* Makes is_cached() randomly return false, at this rate, for keys not fetched recently. Reads that
 * may be deferred then miss the cache too, and sometimes meet a temporary error. */
void kv_memory_set_miss_rate(struct kv_memory *m, uint32_t per_mille, uint64_t seed);
/* Completes a fetch of `key` (store/fetch.h). */
void kv_memory_fetch(struct kv_memory *m, struct bytes key);
/* Enables a deliberate bug for the simulator: reads return the values of corrupt records. */
void kv_memory_skip_verification(struct kv_memory *m);
