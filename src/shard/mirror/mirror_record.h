/* SPDX-License-Identifier: Apache-2.0 */
/* MIRROR LOAD, STORE and FENCE, with which `sennit mirror` keeps its state in the target cluster.
 *
 * A *record* is a value of any length with a name. The name has a hash tag, and selects a shard
 * like a key. Records may be stored in any keyspace of MODE raft or primary, because a mirror of
 * another mode keeps its record in `default`. The server interprets only the first byte of a
 * keyspace's record (enum mirror_record_state in data/mirror_cursor.h).
 *
 *  M10 A promotion first marks the keyspace's record as promoted, and fails if the record says that
 *      the keys are not a whole cut. Each transaction of a mirror process compares that record.
 *      If the record is already marked, the promotion increments the u32 after the first byte.
 *
 * A record is divided into system items. Each item but the last has SYSTEM_VALUE_MAX bytes:
 *
 *    key u8 SYSTEM_MIRROR_RECORD, the name, "#", the item's number in decimal */
#pragma once

#include "data/command.h"

struct shard;

/* Returns whether the command is MIRROR LOAD, STORE or FENCE. */
static inline bool mirror_is_record_command(const struct command *c)
{
    return c->id == COMMAND_MIRROR_LOAD || c->id == COMMAND_MIRROR_STORE ||
           c->id == COMMAND_MIRROR_FENCE;
}

/* Executes MIRROR LOAD, STORE or FENCE. */
void mirror_run_record_command(struct shard *s, const struct command_call *call);
