/* SPDX-License-Identifier: Apache-2.0 */
/* workbench - a store of no shard, empty at first, on which commands run as they would at a leader.
 * It answers reads of a database without a keyspace, and commands on copies of keys from several shards.
 *
 *     struct workbench *w = workbench_new(mem, now);
 *     workbench_run(w, command, args, n_args, &reply);
 *     workbench_free(w);                                   nothing of it is kept
 *
 * Not for  scripts and locks
 */
#pragma once

#include "data/command.h"

struct workbench;

struct workbench *workbench_new(struct mem *mem, struct wall now);
void workbench_free(struct workbench *w);
void workbench_run(struct workbench *w, const struct command *command,
                   const struct bytes *args, uint32_t n_args, struct reply *reply);
uint64_t workbench_effects(
    const struct workbench *w); /* so far: about one for each element */
