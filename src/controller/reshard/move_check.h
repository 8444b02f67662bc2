/* SPDX-License-Identifier: Apache-2.0 */
/* Collects the facts about a KEYSPACE command that would start a resharding, and passes them to the
 * admission check (meta/admission/admission.h). The command itself, its DRYRUN and
 * KEYSPACE PREVIEW all run these steps on the client's server:
 *
 *  1. Search the keys for obstacles, and estimate their new size (data_check.h).
 *  2. Ask the servers for their free disk space (space.h).
 *  3. Ask the servers for the sizes and limits of their replicas (size_limit.h). */
#pragma once

#include "meta/admission/admission.h"
#include "resp/reply.h"

struct client_ctx;
struct move_check;
struct server;

/* Starts to check a KEYSPACE CREATE or ALTER. Returns NULL if the command would not start a
 * resharding. With `is_preview`, the keys are searched even if the metadata refuses the command
 * for now. */
struct move_check *move_check_begin(struct server *s, const struct bytes *args, uint32_t n_args,
                                    bool is_preview);
/* Advances the check, and returns whether it has ended. Call this from a task of `client` in each
 * event loop iteration. */
bool move_check_step(struct server *s, struct move_check *c, const struct client_ctx *client);
void move_check_free(struct server *s, struct move_check *c);

/* The remaining functions require a check that has ended. */

/* Writes the error and returns true if the command must not run. */
bool move_check_reply_if_refused(const struct move_check *c, struct reply *reply);
/* Appends the warnings, each with a newline. */
void move_check_append_warnings(const struct move_check *c, struct buf *out);
/* Returns the obstacles, indexed by enum obstacle, or NULL if no key could be an obstacle. */
const struct obstacle_summary *move_check_obstacles(const struct move_check *c);
/* Returns a new request that sends the checked command to the meta leader. */
struct request *move_check_new_request(struct server *s, const struct move_check *c, uint8_t resp);
