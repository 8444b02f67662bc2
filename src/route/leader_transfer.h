/* SPDX-License-Identifier: Apache-2.0 */
/* lead - LEAD, a request to a shard's leader to hand the lead over: "LEAD", then the server's id as 4
 * bytes little-endian, 0: the voter that has most.  Answered with the number of the
 * server that leads now, or an error. */
#pragma once

#include "route/route.h"

/* The target of a LEAD request, 0: the fullest voter.  False: malformed. */
bool lead_read(struct forward f, struct server_id *to);
enum lead_state { LEAD_WAITS = 1, LEAD_ENDED };
/* How the hand-over stands that began in term `since`, at the leader of that term; ENDED:
 * replied. */
enum lead_state lead_look(struct server *s, const struct group_state *gs,
                          struct server_id to, struct term since, struct reply *reply);
