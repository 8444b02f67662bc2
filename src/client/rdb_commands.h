/* SPDX-License-Identifier: Apache-2.0 */
/* The commands with which backup scripts get an RDB file from Redis. The host makes the file
 * (context/rdb_host.h). Each file is a snapshot that was taken after its command.
 *
 * SYNC serves `redis-cli --rdb`. The reply is any number of newlines, then "$", the file's size,
 * CRLF and the file. The connection then closes, because no stream of commands follows. For the
 * same reason, a Redis replica is refused: it would delete its data and then fall behind. */
#pragma once

#include "client/client.h"

void save_command(struct server *s, struct client *c);
void bgsave_command(struct server *s, struct client *c, const struct bytes *args, uint32_t n_args);
void lastsave_command(struct server *s, struct client *c);
void sync_command(struct server *s, struct client *c);
/* Replies to REPLCONF or PSYNC, and returns false for any other command. */
bool reply_if_replica_handshake(struct server *s, struct client *c, const struct bytes *args,
                                uint32_t n_args);
