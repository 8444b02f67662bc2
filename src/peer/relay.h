/* SPDX-License-Identifier: Apache-2.0 */
/* Connects two servers through a third server.
 *
 * When only the link between two servers is broken, Raft elects no new leader, because
 * the old leader still has a majority. A leadership transfer would repair one shard at a
 * time, would conflict with the controller's leader balancing, and would not help
 * pub/sub. So the two servers connect through a server that reaches both of them, the
 * relay.
 *
 * Such a connection is a tunnel: a byte stream that travels in RELAY messages on the
 * direct connections to the relay. A tunnel is a struct peer_conn like any other, with
 * the same handshake, frames and pings, so the higher modules need not know about it. The
 * dialer is the server that opens the tunnel.
 *
 *      dialer                  relay                  acceptor
 *      OPEN          ──►                ──►
 *                    ◄──                ◄──           ACCEPT
 *      DATA, ACK     ◄─►                ◄─►           DATA, ACK
 *      CLOSE         ◄─►                ◄─►           CLOSE
 *
 * The relay keeps no state, and forwards each message, or replies CLOSE if it cannot.
 * DATA carries its offset in the stream, so the receiver detects a lost message and
 * closes the tunnel. ACK limits how many bytes of a tunnel can wait at the relay.
 *
 *   RL1  A tunnel uses only direct connections, so it has exactly one relay.
 *   RL2  A new tunnel closes the direct connections between its two servers. Both servers
 *        keep trying to connect directly. When that succeeds, the tunnel stays open for a
 *        few seconds, so that requests in flight get their replies.
 *   RL3  A server that has closed a tunnel reports that before it sends anything else to
 *        the other end. So old requests that a slow relay still holds cannot run after
 *        newer ones. */
#pragma once

#include "peer/peer.h"

struct peer_conn;

struct tunnel {
    /* The third server through which the connection runs, or 0 for a direct
     * connection. */
    struct server_id relay;
    struct server_id remote; /* The server at the other end of the relayed connection. */
    uint64_t id;             /* The tunnel id, chosen by the server that opened the tunnel. */
    /* Number of bytes sent through the relay, and how many of them the other end has
     * acknowledged. */
    uint64_t sent_bytes, sent_acked_bytes;
    /* Number of bytes received through the relay, and how many of them this server has
     * acknowledged. */
    uint64_t received_bytes, received_acked_bytes;
};

/* Opens tunnels to unreachable servers, and closes tunnels that are no longer needed. */
void relay_on_iteration(struct server *s);
/* Handles a RELAY message that arrived on `c`. Returns false if the message is
 * malformed. */
MUST_USE bool relay_on_message(struct server *s, struct peer_conn *c, struct bytes body);
/* Sends the tunnel's pending output, as long as the number of unacknowledged bytes is
 * below the limit (WINDOW_BYTES). */
void relay_flush(struct server *s, struct peer_conn *c);
/* Informs the other end that the relayed connection (tunnel) `c` is closed, by sending
 * CLOSE through the relay. */
void relay_send_close(struct server *s, const struct peer_conn *c);
/* Informs peer `p` of the most recently closed relayed connections (tunnels) to it, by
 * sending CLOSE on the current connection. `p` then ignores old requests that the relay
 * still holds, so they cannot run after newer ones (RL3 at the top of this file). */
void relay_report_closed(struct server *s, const struct peer *p);
