/* SPDX-License-Identifier: Apache-2.0 */
/* Holds the messages that a connection cannot take yet, and lets their senders take turns.
 *
 * A connection takes only as much as its link carries in a short time (transmit.h). The
 * other messages wait in send queues, where later messages can still overtake them. Each
 * group has one queue for replication and one for forwarded requests and their replies.
 * The destination of a resharding has one for its batches. Pub/sub and reports have one each.
 * A queue exists only while it is needed.
 *
 *  - An urgent message, such as a heartbeat, bypasses the queues.
 *  - A small message bypasses them too, unless its own queue has messages.
 *  - In its turn, a queue sends one slice (window_slice_bytes()). A longer message is split into
 *    PIECE frames. Only one queue at a time can have such a message in progress.
 *  - A large message, of more than PIECE_BYTES_MAX, leaves its queue when it reaches the
 *    front, and joins the connection's list of large messages. That list gets every
 *    second turn. Later small messages of the same queue thus do not wait for it.
 *
 * Replicas produce bulk data only while their queue is empty (base/backpressure.h), so the
 * data waits in the log instead of being copied. */
#pragma once

#include "peer/peer.h"

struct peer_conn;
struct queued_peer_message;

struct queued_message_list {
    struct queued_peer_message *first, *last;
};

struct send_queue {
    uint64_t key;
    struct group_id group;
    /* The kind of the queue's messages. MESSAGE_RAFT stands for all replication, and
     * MESSAGE_FORWARD for all requests and replies. */
    enum message_kind kind;
    struct queued_message_list messages;
    /* The number of this queue's messages that have moved to the connection's list of large
     * messages. */
    uint32_t n_large;
    struct send_queue *next;
};

struct send_queues {
    struct hmap by_key;              /* Maps a key to its struct send_queue. */
    struct send_queue *first, *last; /* The queues that have messages, in round-robin order. */
    struct queued_message_list large;
    /* The message of a queue that is partly sent, or NULL. */
    const struct queued_peer_message *partly_sent;
    bool is_large_next;
    struct peer_unsent unsent;
    struct instant last_progress_at; /* When a queue last sent data. */
};

/* Frees the queues of a connection and their messages. */
void send_queues_free(struct server *s, struct send_queues *queues);
/* Returns whether any message waits on the connection. */
static inline bool send_queues_have_messages(const struct send_queues *queues)
{
    return queues->by_key.count > 0;
}
/* Returns whether earlier messages wait in the queue for this group and kind. */
bool send_queue_has_messages(const struct send_queues *queues, struct group_id group,
                             enum message_kind kind);

/* Moves the last message in p->batch, which begins at offset `start`, to its send queue unless the
 * message may be sent now. `external` is a value that belongs to the message, or NULL. */
void send_queues_enqueue_if_blocked(struct server *s, struct peer *p, size_t start,
                                    const struct external_section *external);
/* Sends from the queues in round-robin order while the connection has space. Schedules each group
 * whose replication queue has become empty. Returns true if more can be sent as soon as the host
 * has written the output. */
bool send_queues_serve(struct server *s, struct peer_conn *c);
/* Returns true if the next large message can never be completed, because its value is
 * corrupt on disk. The connection must then be closed. */
bool send_queues_have_corrupt_value(const struct send_queues *queues);
