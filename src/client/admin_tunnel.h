/* SPDX-License-Identifier: Apache-2.0 */
/* Carries a connection of the admin socket to another server of the cluster.
 *
 * Some tools must talk to every server: a backup downloads each shard from its leader, and `sennit
 * cluster wait` asks each server about its links. On a server's own machine, such a tool has the
 * admin socket, but no password or certificate for the other servers. After CLIENT TUNNEL, the
 * connection's bytes therefore travel over the peer connections, which are authenticated already.
 *
 * The entry is the server with the admin socket. The exit is the other server. There, the tunnel
 * appears as a client that has the rights of the admin socket, except for protected settings.
 *
 *    MESSAGE_ADMIN_TUNNEL body: u8 kind (1 DATA, 2 ACK, 3 CLOSE), u8 1 if the sender is the entry,
 *                               u64 tunnel id, u64 chunk number, and for DATA the chunk
 *
 * Each direction numbers its chunks from 1, and has at most one unacknowledged chunk. The receiver
 * acknowledges a chunk after passing it on, which limits the memory of both servers. The entry's
 * first chunk is empty and opens the tunnel. An idle end repeats its last ACK as a heartbeat.
 *
 * Nothing is sent twice. A tunnel closes if a message may have been lost, so a client sees what it
 * would see on a TCP connection: a prefix of the bytes, and then the end of the connection. */
#pragma once

#include "client/client.h"

/* Registers the handler for MESSAGE_ADMIN_TUNNEL. */
void admin_tunnels_init(struct server *s);
void admin_tunnels_free(struct server *s);
/* Executes CLIENT TUNNEL host port. */
void admin_tunnel_command(struct server *s, struct client *c, const struct bytes *args);
/* Copies the start of `output` for sending, in place of SERVER_SEND for the client at an exit.
 * client_on_sent() is called once the entry has acknowledged those bytes. */
void admin_tunnel_submit_output(struct server *s, const struct client *c, struct bytes output);
/* Closes the broken tunnels, and passes received chunks to the clients. */
void admin_tunnels_deliver(struct server *s);
/* Sends the chunks and acknowledgements that are due. Returns whether work remains. */
bool admin_tunnels_send(struct server *s);
