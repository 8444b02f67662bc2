/* SPDX-License-Identifier: Apache-2.0 */
/* Detects within about 300 ms that a nearby server hangs: its process is stopped, its machine has
 * failed, or the link drops all packets. No connection closes in these cases.
 *
 * A shorter election timeout would also replace a leader whose event loop only waits for a disk or
 * a processor. So this server watches the peers that send it keepalives (keepalive.h). A "gap" is a
 * time in which no byte arrives from such a peer on any connection. The peer counts as hung while
 * the gap exceeds a limit, which is the largest of:
 *
 *   - the setting hang-timeout;
 *   - twice the longest gap of the last 30 to 60 seconds, not counting gaps of an election timeout
 *     or more, which are outages and not jitter;
 *   - twice the last round trip, which includes the time in queues.
 *
 * The followers of a hung leader start an election (RAFT_PEER_HUNG), and requests are not forwarded
 * to a hung server.
 *
 *  HG1  No safety rule depends on the detection. The voters still wait for the leader's lease, and
 *       PreVote fails unless a quorum has lost the leader.
 *  HG2  A gap includes only time in which this server ran on schedule. A server that was stalled
 *       therefore does not treat its peers as hung.
 *  HG3  A keepalive postpones no other timeout. A server whose event loop is blocked is replaced
 *       after the election timeout. */
#pragma once

#include "peer/peer.h"

struct hang_checks {
    struct hmap watched; /* Maps a server id to its struct peer. */
    struct instant checked_at;
    struct instant check_at; /* The latest time for the next check, or 0 if no peer is watched. */
    uint32_t n_hung;
};

/* Starts to watch `p`, whose first keepalive has arrived. The watch ends with the keepalives'
 * request or connection. */
void hang_watch_peer(struct server *s, struct peer *p);
/* Measures the gaps, and reports the peers that hang or have resumed. Call this after the input of
 * an event loop iteration, and before the timers of the groups. */
void hang_check_peers(struct server *s);
