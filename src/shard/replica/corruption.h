/* SPDX-License-Identifier: Apache-2.0 */
/* How a replica behaves when its store has corrupt records (store/corruption.h).
 *
 * A request that meets a corrupt record is undone and refused with SHARD_CORRUPT. Other
 * requests are served, and log entries are applied. DEL, UNLINK and a SET without options
 * replace a corrupt key without reading it.
 *
 * A halted replica applies no entries, writes no checkpoints, refuses all requests and takes
 * no part in Paxos. Raft keeps running, so that the replica can receive a snapshot. */
#pragma once

#include "shard/shard.h"
#include "store/corruption.h"

/* Starts to verify all stored records at full speed. The caller must then end an
 * iteration. */
void shard_scrub_start(struct shard *s);
/* Returns true until that scrub has ended. shard_is_corrupt() then has the result. */
bool shard_is_scrubbing(const struct shard *s);

/* ---- for use within src/shard ---- */
/* Halts a replica that was just opened if a system item that all requests depend on is
 * corrupt. */
void corruption_check_system_items(struct shard *s);
/* Returns whether this evaluation has met a corrupt record and should wait, because a healthy
 * replica may take over. */
bool corruption_delays_request(const struct shard *s);
/* Returns whether the request overwrites or deletes its keys without reading them. */
bool corruption_is_blind_write(const struct shard_request *q);
/* Logs the removal of the request's corrupt keys from a MODE multi replica that has no
 * peers. Call this before the evaluation begins. */
void corruption_remove_keys_locally(struct shard *s, const struct shard_request *q);
/* Adds effects to the current entry that make the request's corrupt keys readable, if the
 * request replaces them anyway. */
void corruption_replace_keys(struct shard *s, const struct shard_request *q);
/* Removes the effects after offset `len` from the shared entry of a MODE raft or primary
 * shard. */
void corruption_truncate_entry(struct shard *s, size_t len);
/* Calls run(arg), and halts the replica if that call meets a corrupt record. This is for
 * work whose results go to other replicas. Returns false if the replica is halted. */
bool corruption_run_or_halt(struct shard *s, void (*run)(const void *arg), const void *arg);
/* Calls run(arg), which is background work of a MODE multi replica. If a page is corrupt,
 * abandons the entry of that work and returns false. */
bool corruption_try(struct shard *s, void (*run)(const void *arg), const void *arg);
