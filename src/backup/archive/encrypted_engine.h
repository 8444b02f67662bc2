/* SPDX-License-Identifier: Apache-2.0 */
/* Encrypts the records of a temporary storage engine with a random key that exists only in memory.
 * The engine's files are therefore useless once the process has ended, however it has ended.
 *
 * The values and the names of keys are encrypted with AES-256-CTR. The engine must sort its records,
 * so the *header* of each engine key stays readable: a hash of the name, and an expiry time
 * (store/store.h). Only one thread may use the engine. */
#pragma once

#include "base/mem.h"
#include "store/disk/kv.h"

struct encrypted_engine;

/* Wraps an empty engine. `run_job` runs a job of that engine, and returns 0 or an errno. */
struct encrypted_engine *encrypted_engine_new(struct mem *mem, struct kv inner,
                                              int (*run_job)(void *engine, struct kv_job *job));
/* Erases the key. All readers must be closed. Accepts NULL. */
void encrypted_engine_free(struct encrypted_engine *e);
/* Returns the operations that a store needs outside a server. */
struct kv encrypted_engine_as_kv(struct encrypted_engine *e);
/* Runs a job, and returns 0 or an errno. */
int encrypted_engine_run_job(struct encrypted_engine *e, struct kv_job *job);
