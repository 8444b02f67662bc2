/* SPDX-License-Identifier: Apache-2.0 */
/* The LEAD request asks a shard's leader to transfer leadership. The arguments are "LEAD"
 * and the target server's id (4 bytes, little-endian), where 0 selects the most
 * up-to-date voter. The reply is the id of the new leader, or an error. */
#pragma once

#include "route/request/request_body.h"

/* Reads the target of a LEAD request into `to`. Returns false if the request is
 * malformed. */
bool leader_transfer_parse_target(const struct decoded_request *d, struct server_id *to);
enum leader_transfer_state { LEADER_TRANSFER_PENDING = 1, LEADER_TRANSFER_ENDED };
/* Checks the progress of a transfer to `to` that this server began as the leader of `start_term`.
 * Returns LEADER_TRANSFER_ENDED and writes `reply` once the transfer has succeeded or failed. */
enum leader_transfer_state leader_transfer_check_progress(struct server *s,
                                                          const struct group_state *gs,
                                                          struct server_id to,
                                                          struct term start_term,
                                                          struct reply *reply);
