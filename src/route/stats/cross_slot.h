/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the requests that would fail if their keyspace had more shards. Scripts, BLMOVE,
 * BRPOPLPUSH and blocking stream reads need all their keys in one shard, and a resharding
 * keeps only the keys of one hash slot together. */
#pragma once

#include "context/context.h"
#include "data/command.h"

/* Counts the command if its keys are in several hash slots. */
void cross_slot_count(struct server *s, uint8_t database, const struct command *command,
                      const struct bytes *args, uint32_t n_args);
/* Appends one INFO line for each keyspace that has such requests. */
void cross_slot_info(const struct server *s, struct buf *out);
