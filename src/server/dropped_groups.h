/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the group states of shards that no longer exist, so that the server can free them.
 *
 * is_group_unused() in dropped_groups.c must check every place that keeps a pointer to a struct
 * group_state beyond one event loop iteration. Other code keeps the group's id. */
#pragma once

#include "context/context.h"

/* Removes one unused group state from the server and returns that state, or returns NULL.
 * The search continues at index *next of s->all_groups, and reduces *budget by the number of
 * states that it has examined and kept. */
struct group_state *dropped_group_remove_next(struct server *s, uint32_t *next, uint32_t *budget);
