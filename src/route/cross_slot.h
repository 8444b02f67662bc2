/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the requests that would fail if their keyspace had more shards. Scripts, BLMOVE,
 * BRPOPLPUSH and blocking stream reads need all their keys in one shard, and a resharding
 * keeps only the keys of one hash slot together.
 *
 * A new keyspace separates keys by their prefix. So in keyspace `default`, this module also
 * notes the prefixes of such requests. Rarely, a prefix is mistaken for another one. */
#pragma once

#include "context/context.h"
#include "data/command.h"

/* Counts the command if its keys are in several hash slots, and records the keys' prefixes. */
void cross_slot_record_command(struct server *s, uint8_t database, const struct command *command,
                               const struct bytes *args, uint32_t n_args);
/* Does the same for a key that a script uses without declaring it. Implements
 * usage_table.on_undeclared_key, with the server as `ctx`. */
void cross_slot_record_undeclared_key(void *ctx, struct group_id group, struct bytes first,
                                      struct bytes key, enum undeclared_slot slot);
/* Returns whether some request has used keys in several hash slots that all had this prefix. */
bool cross_slot_has_prefix(const struct server *s, struct bytes prefix);
/* Returns whether some request that needs all its keys in one shard has mixed keys with and without
 * this prefix. */
bool cross_slot_mixes_prefix(const struct server *s, struct bytes prefix);
/* Appends one INFO line for each keyspace with requests that need one shard but use several hash
 * slots. */
void cross_slot_write_info(const struct server *s, struct buf *out);
