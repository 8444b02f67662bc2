/* SPDX-License-Identifier: Apache-2.0 */
/* Passes the batches of a resharding to the destinations that this server leads, and replies
 * when they are committed. See sender.h. */
#include "controller/controller.h"
#include "controller/reshard/sender.h"
#include "meta/reshard.h"
#include "replication/raft/raft.h"
#include "route/request/throttle.h"
#include "shard/reshard/destination.h"

/* A reply that waits for a commit. There is at most one for each logged batch, so Raft's
 * limit on uncommitted entries also limits the number of these. */
struct pending_batch_reply {
    struct server_id to;
    struct group_id destination;
    struct batch_reply reply;
    struct shard_import_result import;
};

static struct pending_batch_reply *pending_batch_replies(const struct server *s, size_t *n)
{
    const struct buf *all = &s->controller->reshard_senders->pending_replies;

    *n = all->len / sizeof(struct pending_batch_reply);
    return (struct pending_batch_reply *)(void *)all->at;
}

static void send_batch_reply(struct server *s, const struct pending_batch_reply *c)
{
    if (c->to.v == s->identity.server.v) {
        reshard_senders_on_reply(s, c->destination, &c->reply);
        return;
    }
    struct buf *body = peer_message_begin(s, c->to, c->destination, MESSAGE_RESHARD);
    if (body == NULL) return;
    reshard_message_encode_reply(body, &c->reply);
    peer_message_end_urgent(s, c->to);
}

static void send_not_leader(struct server *s, struct pending_batch_reply *c,
                            const struct shard *replica)
{
    c->reply.status = BATCH_NOT_LEADER;
    c->reply.sequence = 0;
    c->reply.has_position = false;
    if (replica != NULL) c->reply.leader = shard_leader(replica);
    send_batch_reply(s, c);
}

static void defer_reply_until_commit(struct server *s, const struct pending_batch_reply *c,
                                     bool is_repeated)
{
    size_t n;
    struct pending_batch_reply *all = pending_batch_replies(s, &n);

    for (size_t i = 0; is_repeated && i < n; i++) {
        if (all[i].destination.v != c->destination.v || all[i].reply.id != c->reply.id ||
            all[i].reply.sequence != c->reply.sequence)
            continue;
        all[i] = *c;
        return;
    }
    buf_put(&s->controller->reshard_senders->pending_replies, c, sizeof *c);
}

/* Returns whether there is memory and disk space for a batch, as for a client's write. An END batch
 * does not wait for memory, because client requests are waiting for that batch. */
static bool has_space_for_batch(const struct server *s, const struct group_state *gs,
                                const struct reshard_batch *batch)
{
    const uint8_t holds = PRESSURE_FULL | PRESSURE_DELAYS_GROWTH;

    return wal_has_space(s->wal) && ((batch->record.flags & STREAM_IS_END) != 0 ||
                                     (request_memory_pressure(s, gs) & holds) == 0);
}

void reshard_receive_batch(struct server *s, struct server_id from, struct group_id destination,
                           const struct reshard_message *message, struct block *block)
{
    const struct reshard_batch *batch = &message->batch;
    struct group_state *gs = server_group_state_find(s, destination);
    struct shard *replica = group_state_replica(gs);
    const struct server_id receiver = meta_reshard_receiving_replica(&s->meta, destination);
    struct pending_batch_reply c = {from, destination,
                                    .reply = {.pass = message->reply.pass,
                                              .source = batch->record.source,
                                              .id = batch->record.id}};

    if (!group_state_is_leader(gs) || (receiver.v != 0 && receiver.v != s->identity.server.v) ||
        meta_reshard_role(&s->meta, destination) != RESHARD_ROLE_DESTINATION) {
        send_not_leader(s, &c, replica);
        return;
    }
    const struct log_index last = raft_last_index(shard_raft(replica));
    c.import = shard_import_batch(replica, batch, block, has_space_for_batch(s, gs, batch));
    c.reply.status = c.import.status;
    c.reply.sequence = c.import.sequence;
    c.reply.has_position = c.import.has_position;
    c.reply.position = c.import.position;
    c.reply.key = c.import.key;
    if (c.reply.status == BATCH_REFUSED && s->wal_errno != 0) c.reply.status = BATCH_NO_SPACE;
    if (c.reply.status != BATCH_COMMITTED) {
        send_batch_reply(s, &c);
        return;
    }
    defer_reply_until_commit(s, &c, c.import.index.v <= last.v);
    group_state_mark_dirty(s, gs);
}

void reshard_confirm_batches(struct server *s)
{
    struct buf *list = &s->controller->reshard_senders->pending_replies;
    size_t n, n_remaining = 0;
    struct pending_batch_reply *all = pending_batch_replies(s, &n);

    for (size_t i = 0; i < n; i++) {
        struct pending_batch_reply *c = &all[i];
        if (meta_reshard_role(&s->meta, c->destination) != RESHARD_ROLE_DESTINATION) continue;
        const struct shard *replica = server_find_replica(s, c->destination);
        switch (replica != NULL ? shard_import_state(replica, &c->import) : CONDITION_LOST) {
        case CONDITION_MET: send_batch_reply(s, c); break;
        case CONDITION_PENDING: all[n_remaining++] = *c; break;
        case CONDITION_LOST:
        case CONDITION_DISCARDED: send_not_leader(s, c, replica); break;
        }
    }
    list->len = n_remaining * sizeof *all;
    if (n_remaining == 0) buf_free(list);
}
