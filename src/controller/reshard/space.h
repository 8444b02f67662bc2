/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that the disks have space for a resharding, before the command that starts the
 * resharding is sent to the meta leader.
 *
 * The client's server plans the destinations with its own metadata, and asks every server
 * for its free space and for the size of all its data. Usually that upper limit fits, and
 * the check ends. Otherwise the check measures the keys that would move, by asking one
 * replica of each source to count them in steps. Each request carries the totals so far,
 * so the counting server keeps no state.
 *
 * A server that does not reply is assumed to have space. If a disk fills up during the
 * copy, the meta leader cancels the resharding. */
#pragma once

#include "resp/reply.h"
#include "wire/report.h"

struct server;
struct space_check;

enum space_result { SPACE_PENDING = 1, SPACE_SUFFICIENT, SPACE_INSUFFICIENT };

/* Starts a check for a KEYSPACE command. Returns NULL if the command would not start a
 * resharding. */
struct space_check *space_check_begin(struct server *s, const struct bytes *args, uint32_t n_args);
/* Advances the check. Call this from a task in each event loop iteration. With
 * SPACE_INSUFFICIENT, the function has written an error to `reply`. */
enum space_result space_check_step(struct server *s, struct space_check *c, struct reply *reply);
/* Returns a new request that sends the checked command to the meta leader. */
struct request *space_check_new_request(struct server *s, const struct space_check *c,
                                        uint8_t resp);
void space_check_free(struct server *s, struct space_check *c);
/* Handles REPORT_GET_SPACE or REPORT_SPACE from another server. */
void space_check_handle_message(struct server *s, struct server_id from, const struct report *r);
