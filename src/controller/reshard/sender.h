/* SPDX-License-Identifier: Apache-2.0 */
/* Carries the batches of a resharding (shard/reshard/batch.h) between the leaders of the
 * sources and the leaders of the destinations. sender.c runs the sources that this server
 * leads, and receiver.c replies for the destinations. If one server leads both shards, a
 * batch is passed on directly. */
#pragma once

#include "peer/peer.h"
#include "shard/reshard/batch.h"

/* Marks the tag of a wal_read() as belonging to a source. The low bits are its group id. */
#define RESHARD_READ_TAG (UINT64_C(1) << 32)

struct reshard_senders {
    uint32_t first_source; /* The index of the source that works first in the next iteration. */
    uint32_t n_led;        /* The number of sources that this server led in the last iteration. */
    /* The only source that may copy its checkpoint now, or 0 if any source may begin. */
    struct group_id copying_source;
    struct instant wake_at;
    struct buf pending_replies; /* The replies that wait for a commit (receiver.c). */
};

/* ---- sender.c ---- */
/* Allocates s->controller->reshard_senders, and listens for MESSAGE_RESHARD. */
void reshard_senders_init(struct server *s);
void reshard_senders_free(struct server *s);
/* Sends the replies, batches and reports that are ready. Call this after the Raft groups have sent
 * their pending messages. */
void reshard_senders_on_iteration(struct server *s);
/* Returns when reshard_senders_on_iteration() must run again, or 0. */
struct instant reshard_senders_next_wakeup(const struct server *s);
/* Handles the result of a wal_read() whose tag has RESHARD_READ_TAG. */
void reshard_senders_on_wal_read(struct server *s, const struct wal_read_result *done);
/* Passes a reply from the shard `destination` to the source shard, if this server leads the source
 * shard. */
void reshard_senders_on_reply(struct server *s, struct group_id destination,
                              const struct batch_reply *reply);

/* ---- receiver.c ---- */
/* Handles a batch for the shard `destination` from the server `from`, which may be this
 * server. `block` is the buffer that contains the batch, or NULL. */
void reshard_receive_batch(struct server *s, struct server_id from, struct group_id destination,
                           const struct reshard_message *message, struct block *block);
/* Replies for the batches that have been committed or lost since the last call. */
void reshard_confirm_batches(struct server *s);
