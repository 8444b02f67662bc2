/* SPDX-License-Identifier: Apache-2.0 */
/* This module divides a transaction into steps if some of its commands have no keys.
 *
 * Each queued command has one of three roles:
 *
 *    batch     Shards execute the command. The commands of a batch run together as one
 *              ordinary, atomic EXEC.
 *    local     The command does not access keys (INFO, CLIENT, SUBSCRIBE), so it runs
 *              before or after its batch and never splits the batch.
 *    barrier   The command accesses keys, but no single shard can execute it (DBSIZE of
 *              several shards, SWAPDB). It runs alone, and the commands after it are a
 *              new batch.
 *
 * DBSIZE, KEYS, SCAN, RANDOMKEY, FLUSHDB and FLUSHALL are inlined, which means that they
 * join the batch, if they visit only the shard that has all keys of the transaction.
 *
 * Guards are the checks that can prevent a transaction from running: WATCH, FENCE and the
 * deduplication id of CLIENT REQUEST. One batch, the guarded batch, makes these checks.
 * That is the first batch that writes, or that comes directly before a barrier that
 * writes. If nothing writes, the last batch is guarded. With WATCH or FENCE, local
 * commands wait for the guarded batch, so that they do not run if a guard fails.
 *
 * docs/guides/transactions.md describes the result for users. */
#pragma once

#include "client/client.h"

enum exec_role { EXEC_BATCH = 0, EXEC_LOCAL, EXEC_BARRIER };

struct exec_command {
    const struct command *command;
    struct bytes encoded; /* The command, encoded by forward_put_command(). */
    enum exec_role role;
    /* Steps run in ascending order of this number. Commands that run together as one
     * atomic EXEC have the same number. */
    uint32_t step;
    bool done;
    /* Offset and length of this command's reply in exec_steps.replies, where the
     * transaction's replies are collected. */
    size_t reply_at, reply_len;
};

struct exec_order {
    /* The fields up to `keys_too_many` are the input of exec_order_compute(). */
    /* The commands, in the order in which they were queued. */
    struct exec_command *commands;
    uint32_t n;
    /* The shard that has all keys, or 0 if the keys are in several shards. */
    struct group_id sole_group;
    bool has_watches, has_request_id;
    /* The shard has refused to run KEYS inside the transaction's atomic batch, because
     * there are too many keys. KEYS must run as a separate step. */
    bool keys_too_many;

    /* The remaining fields are the output of exec_order_compute(). */
    /* The order of execution: `n` values of (step << 32 | index in `commands`), sorted in
     * ascending order. */
    uint64_t *sorted;
    uint32_t guarded_step;
};

/* Divides the transaction's commands into steps, and computes their order of execution.
 * Returns false if the transaction has FENCE or a request id and its writes are not all
 * in one atomic step. */
MUST_USE bool exec_order_compute(struct server *s, const struct client_ctx *c,
                                 struct exec_order *o);

/* Returns the command that is at `position` in the order of execution. */
static inline struct exec_command *exec_order_at(const struct exec_order *o, uint32_t position)
{
    return &o->commands[(uint32_t)o->sorted[position]];
}

/* Decodes the arguments of a command. The array is stored in `scratch`. */
struct bytes *exec_command_decode_args(const struct exec_command *e, struct buf *scratch,
                                       uint32_t *n_args);
/* Returns whether the command decides which reads are tracked for a client-side cache. */
bool exec_command_sets_tracking(const struct command *command);
