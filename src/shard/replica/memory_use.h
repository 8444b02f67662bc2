/* SPDX-License-Identifier: Apache-2.0 */
/* Reports and reduces the memory that a shard replica uses. The server's write throttle
 * (route/request/throttle.h) calls these functions. */
#pragma once

#include "replication/raft/raft.h"
#include "shard/shard.h"

struct shard_memory_use {
    uint64_t memtable_bytes; /* The memory that checkpoints can free. */
    uint64_t uncommitted_bytes;
    /* The memory that the storage engine will need for the next checkpoint. */
    uint64_t checkpoint_bytes;
    /* The log entries since the last finished checkpoint, or 0 if the replica has no
     * storage job that writers could wait for. */
    uint64_t log_bytes;
};

/* Returns the replica's memory that commits and checkpoints will release. */
struct shard_memory_use shard_memory_use(const struct shard *s);
/* Requests a checkpoint unless one is running or requested. Returns true if the replica
 * has new work. */
bool shard_request_early_checkpoint(struct shard *s);
/* Frees the buffers that the replica keeps only for reuse. The last shard_out becomes
 * invalid. */
void shard_free_buffers(struct shard *s);
/* Shard-level wrappers of raft_pause_followers() and raft_may_resume_follower(). */
bool shard_pause_followers(struct shard *s, raft_pause_fn *pause_of, void *ctx);
bool shard_can_resume_followers(const struct shard *s, raft_pause_fn *pause_of, void *ctx);
