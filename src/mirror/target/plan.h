/* SPDX-License-Identifier: Apache-2.0 */
/* A plan is a list of operations that takes the target from one cut to a later one. A plan does not
 * depend on the target's shards, so it stays valid in a journal. This module does no I/O.
 *
 * Each operation is: u8 kind, u8 flags, blob keyspace, u16 first_slot, u16 last_slot, u32 length,
 * payload. An operation has about PLAN_PIECE_BYTES at most, unless its effects cannot be
 * divided. */
#pragma once

#include "base/buf.h"

enum { PLAN_PIECE_BYTES = 256 << 10 };

enum operation_kind {
    /* Effects of a stream with the given hash slots, without a flush and a RENAME. */
    OP_EFFECTS = 1,
    OP_RENAME,  /* One RENAME effect. */
    OP_FLUSH,   /* Deletes the keys in the hash slots. */
    OP_RECORD,  /* Replaces the keyspace's record. Payload: u8 state, then the body. */
    OP_CREATE,  /* Payload: the source's options. */
    OP_ALTER,   /* Payload: blob with the source's old options, then its new options. */
    OP_DROP,    /* Drops the keyspace. */
    OP_COMMAND, /* An idempotent command on functions or users. Payload: a blob per argument. */
    OP_KIND_END,
};

enum operation_flag {
    OP_IS_LOADING = 1,    /* The keyspace has no cut yet, so the operation need not be atomic. */
    OP_IS_LEADERLESS = 2, /* The keyspace is MODE multi or paxos. */
    OP_ADOPTS = 4,        /* On OP_CREATE. */
    OP_IS_HEARTBEAT = 8,  /* On OP_RECORD: also records the contact in every shard. */
    /* On an OP_DROP and a later OP_CREATE that replace the target keyspace. The payload of that
     * OP_DROP has the source's options that the keyspace has followed, or is empty. */
    OP_REPLACES = 16,
    /* On such an OP_DROP: the mirror had not finished giving the keyspace the source's number of
     * shards. A different number is then not the operator's choice. */
    OP_FOLLOWS_SHARDS = 32,
    OP_BEGINS_TRANSACTION = 64, /* The operation shares no transaction with earlier operations. */
};

struct operation {
    enum operation_kind kind;
    uint8_t flags;
    struct bytes keyspace;
    uint32_t first_slot, last_slot;
    struct bytes payload;
};

/* Appends an operation to the encoded `plan`. */
void plan_add(struct buf *plan, const struct operation *op);
/* Appends an OP_COMMAND. */
void plan_add_command(struct buf *plan, const struct bytes *args, uint32_t n_args);
/* Appends the operations for a feed entry, whose effects are `entry->payload`. Leaves out a flush
 * at the start if `skips_flush` is set. Returns false if the effects are malformed. */
MUST_USE bool plan_add_entry(struct buf *plan, const struct operation *entry, bool skips_flush);
/* Moves those operations of the plan `changes` to the end of `plan` that must precede `commands`,
 * which are the operations for a later catalog entry. */
void plan_move_dependencies(struct buf *plan, struct buf *changes, struct bytes commands);
/* Reads the next operation. Returns false, without advancing, if the operation is incomplete. */
bool plan_next(struct cursor *in, struct operation *out);
