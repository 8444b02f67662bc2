/* SPDX-License-Identifier: Apache-2.0 */
/* Requests and starts keepalives, from which a server detects that a peer hangs (hang.h).
 *
 * A "keepalive" is a frame that the host sends every KEEPALIVE_MS from another thread. Keepalives
 * therefore continue while the event loop is busy or waits for a disk or a processor. They stop
 * when the whole process stops. A keepalive gets no reply.
 *
 * A server requests keepalives on the connection that it dialed, where they do not queue behind the
 * peer's messages. To keep a large idle cluster cheap, the server asks only these peers, and only
 * over a short link (transmit.h):
 *
 *   - The "fellow voters": servers that vote in a shard with a leader in which this server votes.
 *   - In a cluster of at most FORWARDING_SERVERS_MAX servers, also the servers to which this server
 *     has forwarded a request in the last minute.
 *
 *    FRAME_KEEPALIVE body: empty in a keepalive; in a request, u8 1 (start) or 0 (stop) */
#pragma once

#include "context/context.h"

struct peer_conn;

enum { FORWARDING_SERVERS_MAX = 64 };

struct conn_keepalives {
    /* This server has requested keepalives, and one has arrived since. */
    bool are_requested, are_arriving;
    /* The other server has requested keepalives, and the host sends them. */
    bool must_be_sent, are_sent;
};

struct keepalive_requests {
    struct hmap fellow_voters; /* The keys are server ids. */
    uint64_t meta_version; /* The version of the cluster metadata that `fellow_voters` is for. */
    struct instant update_at;
};

/* Handles the body of a FRAME_KEEPALIVE. Returns false if the body is malformed. */
MUST_USE bool keepalive_on_frame(struct server *s, struct peer_conn *c, struct bytes body);
/* Periodically updates this server's requests, and passes the peers' requests to the host. */
void keepalives_end_iteration(struct server *s);
