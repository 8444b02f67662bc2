/* SPDX-License-Identifier: Apache-2.0 */
/* Moves the requests of other servers away from a server that is about to stop or to be
 * removed. That process is the server's "departure".
 *
 * A forwarded write whose connection closes ends with UNCERTAIN. Refusing new requests is not
 * enough, because a request can be in transit when the connection closes. So the departing
 * server repeats a NOTICE to its peers. A peer that has received the notice sends the server
 * no further request, and replies DRAINED once all earlier requests have their replies.
 *
 *    MESSAGE_DEPARTURE body: u8 kind (1 NOTICE, 2 DRAINED, 3 FINISHED), u64 number of the
 *                            departure
 *
 * FINISHED replaces NOTICE once the server may be disconnected. The meta leader waits for
 * FINISHED before it removes a server. A notice expires, so a cancelled departure needs no
 * message.
 *
 * A single replica that cannot serve needs no departure. Such a replica is withheld
 * (group_state.withheld) and refuses requests, and the senders try the other replicas. */
#pragma once

#include "peer/peer.h"

/* ---- at the departing server ---- */

/* Starts notifying the other servers that this server is about to stop or be removed (its
 * departure). Does nothing if that has already started. */
void departure_begin(struct server *s);
void departure_cancel(struct server *s);
/* Reports to the peers that this server may now be disconnected. */
void departure_finish(struct server *s);
/* Sends the departure notices that are due. Call this in each event loop iteration while this
 * server is stopping or being removed. */
void departure_on_iteration(struct server *s);
/* Returns whether no reachable peer has a request in flight to this server. Always returns true if
 * the cluster's feature level is below META_FEATURE_DEPARTURE, because the peers then do not report
 * this. */
bool departure_is_drained(const struct server *s);
/* Returns whether this server has a write, a reply to a peer or a transaction's decision
 * that is still in progress. */
bool departure_has_unfinished_requests(const struct server *s);

/* ---- at the other servers ---- */

/* Handles MESSAGE_DEPARTURE. */
peer_message_fn departure_on_message;
/* Returns whether the meta leader must wait before it removes server `id`, which has no
 * replicas left. The wait has a time limit, which starts with the first call. */
bool departure_delays_removal(struct server *s, struct server_id id);
