/* SPDX-License-Identifier: Apache-2.0 */
/* This module divides a transaction into steps if some commands are not on keys.
 *
 * Each queued command has one of three roles:
 *
 *   batch     Shards evaluate it. The commands of a batch are one ordinary, atomic EXEC.
 *   local     It does not access keys (INFO, CLIENT, SUBSCRIBE), so it runs before or after
 *             its batch and never splits the batch.
 *   barrier   It accesses keys, but no single shard can evaluate it (DBSIZE of several shards,
 *             SWAPDB). It runs alone, and the commands after it are a new batch.
 *
 * DBSIZE, KEYS, SCAN, RANDOMKEY, FLUSHDB and FLUSHALL are inlined into the batch if they visit
 * only the shard that has all keys of the transaction.
 *
 * The guards are WATCH, FENCE and the id of CLIENT REQUEST. They belong to the guarded batch:
 * the first batch that writes, or that comes directly before a barrier that writes. If nothing
 * writes, the last batch is guarded. With WATCH or FENCE, local commands wait for the guarded
 * batch, so that they do not run if a guard fails.
 *
 * docs/guides/transactions.md describes the result for users. */
#pragma once

#include "client/client.h"

enum exec_role { EXEC_BATCH = 0, EXEC_LOCAL, EXEC_BARRIER };

struct exec_command {
    const struct command *command;
    struct bytes encoded; /* The command, encoded by forward_put_command(). */
    enum exec_role role;
    uint32_t step; /* The commands of one batch have the same step. */
    bool done;
    /* The position of the reply in the reply buffer of exec_steps.c. */
    size_t reply_at, reply_len;
};

struct exec_order {
    /* The input of exec_order_make(). */
    /* The commands, in the order in which they were queued. */
    struct exec_command *commands;
    uint32_t n;
    /* The shard that has all keys, or 0 if the keys are in several shards. */
    struct group_id home;
    bool has_watches, has_request_id;
    /* The shard has refused an inlined KEYS because it has too many keys. */
    bool keys_too_many;

    /* The output. */
    /* `n` values of (step << 32 | index in `commands`), in ascending order. */
    uint64_t *sorted;
    uint32_t guarded_step;
};

/* Assigns the role and the step of each command. Returns false if the transaction has FENCE or
 * a request id and its writes are not all in one batch. */
MUST_USE bool exec_order_make(struct server *s, const struct client_ctx *c,
                              struct exec_order *o);

/* Returns the command that is at `position` in the order of execution. */
static inline struct exec_command *exec_order_at(const struct exec_order *o,
                                                 uint32_t position)
{
    return &o->commands[(uint32_t)o->sorted[position]];
}

/* Decodes the arguments of a command. The array is stored in `space`. */
struct bytes *exec_command_args(const struct exec_command *e, struct buf *space,
                                uint32_t *n_args);
/* Returns whether the command decides which reads are tracked for a client-side cache. */
bool exec_command_sets_tracking(const struct command *command);
