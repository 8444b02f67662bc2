/* SPDX-License-Identifier: Apache-2.0 */
/* The file store/metadata, which duplicates the checkpoint of the cluster metadata.
 *
 * A server serves no shard without its metadata. One corrupt block would therefore make all keys of
 * a server without peers unavailable, so a salvage restores the metadata from this file. The file
 * counts only if it has the same root record as the store.
 *
 *      blob root record,  then for each record: blob key, blob value,  u64 XXH3 of all that */
#pragma once

#include "store/disk/kv.h"

/* Replaces the file at `path` unless it has the engine's current checkpoint, or that checkpoint is
 * corrupt. `*saved_hash` identifies the file's checkpoint between calls, and must start as 0. */
void metadata_file_update(const char *path, struct kv kv, uint64_t *saved_hash);

struct kv_rocksdb;
/* Restores the metadata's lost ranges in the salvaged engine `e`, if the file at `path` has their
 * records. Returns 0 or an errno. */
int metadata_file_restore(const char *path, struct kv_rocksdb *e, bool *has_restored);
