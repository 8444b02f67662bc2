/* SPDX-License-Identifier: Apache-2.0 */
/* This module implements MULTI, EXEC, DISCARD and WATCH.
 *
 * A queued command is routed immediately, so that a wrong key fails before EXEC. If all
 * keys are in one shard, EXEC is one request to that shard and one entry in its log.
 * Otherwise EXEC is a two-phase commit (txn/coordinator.h). A queue with commands that are
 * not on keys, such as INFO, is executed in several steps (exec_order.h). */
#pragma once

#include "client/client.h"

/* ---- multi.c ---- */

/* These functions execute MULTI, EXEC and DISCARD, and send the reply. */
void multi_command(struct server *s, struct client *c);
void multi_exec_command(struct server *s, struct client *c);
void multi_discard_command(struct server *s, struct client *c);
/* Queues a command that was sent after MULTI, and replies QUEUED or with an error. */
void multi_queue_command(struct server *s, struct client *c, const struct command *command,
                         const struct bytes *args, uint32_t n_args);
/* Finds the shard of a command and appends the command to the MULTI queue, without a
 * reply. Returns the error if its keys cannot be routed. */
MUST_USE enum error_code multi_append_to_queue(struct server *s, struct client *c,
                                               const struct command *command,
                                               const struct bytes *args, uint32_t n_args);
/* Returns the shard of all queued and watched keys, or 0 if they span several. */
struct group_id multi_single_shard_group(const struct client *c);
/* Sends the queue to its shards as one atomic transaction, and calls multi_reset(). */
void multi_submit(struct server *s, struct client *c);
/* Executes a single command whose keys are in several shards, as a transaction. */
void multi_run_cross_shard_command(struct server *s, struct client *c, const struct bytes *args,
                                   uint32_t n_args);
/* Drops the watched keys. */
void multi_unwatch(struct client *c);
/* Leaves MULTI and drops the queue, the watched keys and the id of CLIENT REQUEST. */
void multi_reset(struct client *c);
/* Returns whether all keys that are queued or watched so far are in `group`. */
bool multi_all_keys_in_group(const struct client *c, struct group_id group);
/* Returns an error text if adding `args` to the MULTI queue or the watched keys would
 * exceed the client's buffer limit or the memory limit. Otherwise returns NULL. */
const char *multi_check_size(const struct server *s, const struct client *c,
                             const struct bytes *args, uint32_t n_args,
                             const struct command *command);

/* ---- exec_steps.c ---- */

/* Starts an EXEC that runs in several steps, because the transaction has commands without
 * keys, such as INFO. Moves the queued commands into c->exec_steps. The first step runs when
 * the server next continues the client's parsing. */
void exec_steps_begin(struct server *s, struct client *c);
/* Returns whether the current step of a multi-step EXEC has replied, so that
 * exec_steps_continue() has work. */
bool exec_steps_may_continue(const struct client *c);
/* Runs the next steps of a multi-step EXEC. After the last step, replies to EXEC and
 * clears c->exec_steps. */
void exec_steps_continue(struct server *s, struct client *c);
/* Frees and clears c->exec_steps, without a reply. */
void exec_steps_free(struct server *s, struct client *c);

/* ---- watch.c ---- */

/* Executes WATCH. No further command of the client is parsed until all shards have
 * replied. */
void watch_command(struct server *s, struct client *c, const struct command *command,
                   const struct bytes *args, uint32_t n_args);
