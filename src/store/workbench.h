/* SPDX-License-Identifier: Apache-2.0 */
/* A workbench is a temporary store that belongs to no shard. It starts empty, and
 * commands run on it as they would on a leader. The server uses a workbench for reads
 * from a database that has no keyspace, and for commands on copies of keys from several
 * shards. Scripts and locks are not supported.
 *
 *      struct workbench *w = workbench_new(mem, now);
 *      workbench_run(w, command, args, n_args, &reply);
 *      workbench_free(w); */
#pragma once

#include "data/command.h"

struct workbench;

/* Creates an empty workbench (a temporary store outside any shard). Its commands see
 * `now` as the current time. */
struct workbench *workbench_new(struct mem *mem, struct wall now);
/* Frees the temporary store `w` and all its data. */
void workbench_free(struct workbench *w);
/* Executes a command on the temporary store `w` and writes the result to `reply`. */
void workbench_run(struct workbench *w, const struct command *command, const struct bytes *args,
                   uint32_t n_args, struct reply *reply);
/* Returns the number of effects (state changes) that commands have produced in the
 * temporary store `w`, which is about one per element written. */
uint64_t workbench_effects(const struct workbench *w);
