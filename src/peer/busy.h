/* SPDX-License-Identifier: Apache-2.0 */
/* Lets servers distinguish a busy server from a dead one.
 *
 * One command can hold a server's event loop for many seconds. The server then sends no heartbeats,
 * but replacing it would not help: the command's outcome would be unknown, and a retry would stall
 * the next leader. So the host sends a "busy notice" to each peer every BUSY_NOTICE_MS while an
 * iteration is long and the loop still uses CPU time. The core cannot run at that time, so it
 * prepares the notice when a connection comes up.
 *
 * The receiver of a notice postpones every timeout that waits for the sender by the time that the
 * sender was busy. After the long iteration, the busy server does the same for all its peers, whose
 * messages it could not read.
 *
 *  B1  Only timeouts that detect failures move. Leases, locks, TTLs and the staleness of replicas
 *      keep real time, so no safety rule depends on a notice.
 *  B2  One iteration postpones timeouts by at most busy-timeout. Later notices are ignored, so a
 *      server in an endless loop is replaced.
 *  B3  A timeout moves, and does not restart. So it still expires if the expected message is
 *      missing during a series of long iterations.
 *
 * A relay (relay.h) passes a notice on to the peers that reach the sender through it.
 *
 * FRAME_BUSY body: u32 id of the busy server */
#pragma once

#include "peer/peer.h"

struct peer_conn;

/* Gives the host a prepared busy notice for each connection that has none yet. The host sends the
 * notice while the event loop is blocked. Does nothing if the feature level is too low for busy
 * notices. */
void busy_prepare_notices(struct server *s);
/* Handles the body of a FRAME_BUSY that arrived on `c`. Returns false if the body is
 * malformed. */
MUST_USE bool busy_on_notice(struct server *s, const struct peer_conn *c, struct bytes body);
