/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps contention for a hash slot in MODE paxos from turning into errors.
 *
 * Servers own a contended slot in turn (replication/paxos/round_robin.c), so a request can wait
 * for one turn of every other replica, and each request of a pipeline can wait that long
 * again. While a majority is reachable, a request's timeout therefore starts only when the
 * previous request of its connection has been executed.
 *
 * A write is discarded if its server stalls and another server takes the slot meanwhile
 * (replication/paxos/in_doubt.c). The write is then executed again, unless its client has
 * sent further commands, which must not take effect before the write. */
#pragma once

#include "route/request/request.h"

/* Postpones r->deadline and returns true if `r` has timed out, but may just be waiting for this
 * server's turn to own a MODE paxos hash slot. */
bool paxos_wait_extend_deadline(struct server *s, struct request *r);
/* Returns true if `r` must be executed again instead of finishing with this result. */
bool paxos_wait_should_retry(struct server *s, struct request *r, const struct forward_reply *reply,
                             enum error_code error);
