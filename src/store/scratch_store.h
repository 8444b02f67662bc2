/* SPDX-License-Identifier: Apache-2.0 */
/* A scratch store is a temporary store that belongs to no shard. It starts empty, and commands run
 * on it as they would on a leader. The server uses a scratch store for reads from a database that
 * has no keyspace, and for commands on copies of keys from several shards. Scripts and locks are
 * not supported.
 *
 *     struct scratch_store *w = scratch_store_new(mem, now);
 *     scratch_store_run_command(w, command, args, n_args, &reply);
 *     scratch_store_free(w); */
#pragma once

#include "data/command.h"

struct scratch_store;

/* Creates an empty scratch store. Its commands see `now` as the current time. */
struct scratch_store *scratch_store_new(struct mem *mem, struct wall_time now);
void scratch_store_free(struct scratch_store *w);
/* Executes a command on the scratch store and writes the result to `reply`. */
void scratch_store_run_command(struct scratch_store *w, const struct command *command,
                               const struct bytes *args, uint32_t n_args, struct reply *reply);
/* Returns the number of effects that commands have produced, which is about one per element
 * written. */
uint64_t scratch_store_effect_count(const struct scratch_store *w);
