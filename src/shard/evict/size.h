/* SPDX-License-Identifier: Apache-2.0 */
/* The size item is a system item that holds the shard's data size (limit.h). The leader
 * rewrites the item as the last effect of each log entry that changes the size. Like any
 * item, it then survives restarts, failovers and snapshots.
 *
 * The key is the byte SYSTEM_SIZE. The value is a u64, the size. While the existing data is
 * being counted, another u64 follows: the place at which the count continues.
 *
 * The item exists only while the keyspace has MAXMEMORY or EVICT. A leader that finds the
 * item updates it whatever the options say, so the item is never outdated.
 *
 * All functions but size_item_load() require s->evict.state and a current log entry. */
#pragma once

#include "shard/shard.h"
#include "store/data_size.h"

/* Reads the shard's stored data size, including uncommitted changes. Returns false if no size is
 * stored. If the record is corrupt, `out` says that the data must be counted from the start. */
bool size_item_load(struct shard *s, struct data_size *out);
/* Continues the count of the existing data. The entry must not have any changes yet. */
void size_item_continue_count(struct shard *s);
/* Discards the leader's data size, so that the data is counted again. */
void size_item_restart_count(struct shard *s);
/* Adds the size item, with the value s->evict.state->size, to the entry. */
void size_item_log(struct shard *s, bool is_new);
/* Adds the removal of the size item to the entry. */
void size_item_log_removal(struct shard *s);
/* Adds the entry's changes to s->evict.state->size, and returns whether the size has changed. */
bool size_item_add_entry_changes(struct shard *s);
