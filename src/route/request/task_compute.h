/* SPDX-License-Identifier: Apache-2.0 */
/* Lets a task (task.h) do a long computation without stalling the event loop.
 *
 * Once task_note_input() has reported a large input, the task's steps run in a coroutine
 * (base/coroutine.h). Such a step can be suspended only inside task_compute(), and continues in the
 * next event loop iteration. A task with a small input pays nothing. */
#pragma once

#include "route/request/task.h"

/* Returns whether computing on `bytes` of input may take more than one event loop iteration. */
bool task_input_is_large(const struct server *s, uint64_t bytes);
/* Reports that the task's following steps compute on `bytes` of input. */
void task_note_input(const struct server *s, struct task *t, uint64_t bytes);
/* Stores the command in t->args_buf, in the format of forward_put_command(), and returns it. Takes
 * constant time for a command that client/large_command.h has prepared. */
struct cursor task_keep_command(const struct server *s, struct task *t, const struct bytes *args,
                                uint32_t n_args);
/* Calls compute(arg), which reports its work with coroutine_charge(). Returns true if the step was
 * suspended meanwhile. The cluster metadata may then have changed, and the client may have
 * disconnected, so `compute` must not hold pointers to either across a charge. At shutdown,
 * `compute` runs to its end, but this function does not return. */
bool task_compute(struct task *t, void (*compute)(void *arg), void *arg);

/* ---- for task.c ---- */

/* Starts or continues a step of a task with a large input. Returns the step's result, or false if
 * the step has not ended. */
bool task_step_in_coroutine(struct server *s, struct task *t);
/* Frees the coroutine of the task's suspended step, if there is one. */
void task_abandon_step(struct server *s, struct task *t);
