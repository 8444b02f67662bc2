/* SPDX-License-Identifier: Apache-2.0 */
/* rollback - the files of rollback/, for the world that writes them: server/server.h. */
#pragma once

#include "base/buf.h"
#include "base/ids.h"

struct server;

/* A ROLLBACK's file is there.  The world tries again, until it is. */
void server_rollback_done(struct server *s, struct group_id group);

/* ---- what a ROLLBACK says; of no server, for any thread ---- */
MUST_USE bool server_rollback_shard(struct cursor *in, uint32_t *shard); /* first */
/* Appends the lines of the next entry; false: there is none. */
MUST_USE bool server_rollback_lines(struct cursor *in, uint32_t shard, struct buf *out);
