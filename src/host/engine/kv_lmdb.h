/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes the file data.mdb, in which releases up to 0.3 kept the store. This engine
 * implements only the part of kv.h that a copy needs (store/salvage/engine_copy.h), for one thread. */
#pragma once

#include "store/disk/kv.h"

struct kv_lmdb;

/* Opens the file `path` for reading. If `create_bytes` is not 0, creates the file instead, for at
 * most that much data. On failure, returns NULL and sets *why. */
struct kv_lmdb *kv_lmdb_open(const char *path, uint64_t create_bytes, const char **why);
/* Closes the engine. All readers must be closed. */
void kv_lmdb_close(struct kv_lmdb *l);
struct kv kv_lmdb_as_kv(struct kv_lmdb *l);
/* Runs a job. `engine` is a struct kv_lmdb. Returns 0 once the job's transaction is durable, or
 * an errno. */
int kv_lmdb_run_job(void *engine, struct kv_job *job);
