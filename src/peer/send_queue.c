/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the send queues that send_queue.h describes. */
#include "base/mutation.h"
#include "peer/peer_state.h"

enum { SMALL_BYTES = 16 << 10 };

/* One queued message, or several short messages that are small enough to be sent together in one
 * turn of the queue. */
struct queued_peer_message {
    struct buf bytes;
    uint64_t start_offset; /* Offset in `bytes` at which the message starts. */
    /* A large value inside the message. The value is sent from its own buffer instead of
     * being copied into `bytes`. */
    struct external_section external;
    uint64_t stream, sent_bytes;
    struct send_queue *queue;
    struct queued_peer_message *next;
};

static uint64_t message_bytes(const struct queued_peer_message *m)
{
    return m->bytes.len - m->start_offset + m->external.len;
}

static bool is_large(const struct queued_peer_message *m)
{
    return m->external.block != NULL || message_bytes(m) > PIECE_BYTES_MAX;
}

static void list_add(struct queued_message_list *list, struct queued_peer_message *m)
{
    m->next = NULL;
    check(list->first == NULL || list->last != NULL);
    *(list->first == NULL ? &list->first : &list->last->next) = m;
    list->last = m;
}

static struct queued_peer_message *list_pop(struct queued_message_list *list)
{
    struct queued_peer_message *m = list->first;

    list->first = m->next;
    return m;
}

static void free_first_message(struct server *s, struct queued_message_list *list)
{
    struct queued_peer_message *m = list_pop(list);

    buf_free(&m->bytes);
    external_section_release(&m->external);
    mem_free(s->mem, m, sizeof *m);
}

void send_queues_free(struct server *s, struct send_queues *queues)
{
    struct send_queue *q;

    while (queues->large.first != NULL)
        free_first_message(s, &queues->large);
    for (uint64_t at = 0; (q = hmap_next_value(&queues->by_key, &at)) != NULL;) {
        while (q->messages.first != NULL)
            free_first_message(s, &q->messages);
        mem_free(s->mem, q, sizeof *q);
    }
    hmap_free(&queues->by_key);
}

/* ---- finding a message's queue ---- */

/* Returns the kind of send queue for a message, or MESSAGE_KIND_END for an urgent message, which
 * bypasses the queues. Scripts are urgent because they must arrive before the requests that use
 * them. Tunnel data is urgent because tunnels have their own send queues. */
static enum message_kind queue_kind(enum message_kind kind)
{
    if (kind == MESSAGE_RAFT || kind == MESSAGE_CAUSAL) return MESSAGE_RAFT;
    if (kind == MESSAGE_FORWARD || kind == MESSAGE_FORWARD_REPLY || kind == MESSAGE_WAITER)
        return MESSAGE_FORWARD;
    if (kind == MESSAGE_CHANNEL || kind == MESSAGE_REPORT || kind == MESSAGE_RESHARD ||
        kind == MESSAGE_FEED || kind == MESSAGE_ADMIN_TUNNEL)
        return kind;
    return MESSAGE_KIND_END;
}

static uint64_t queue_key(struct group_id group, enum message_kind kind)
{
    return (uint64_t)queue_kind(kind) << 32 | group.v;
}

static struct send_queue *find_queue(const struct send_queues *queues, struct group_id group,
                                     enum message_kind kind)
{
    return send_queues_have_messages(queues) ? hmap_find(&queues->by_key, queue_key(group, kind))
                                             : NULL;
}

static struct send_queue *queue_new(struct server *s, struct send_queues *queues,
                                    const struct message *m)
{
    struct send_queue *q = mem_alloc_zeroed(s->mem, sizeof *q);

    q->key = queue_key(m->group, m->kind);
    q->group = m->group;
    q->kind = queue_kind(m->kind);
    hmap_put(&queues->by_key, q->key, q);
    return q;
}

bool send_queue_has_messages(const struct send_queues *queues, struct group_id group,
                             enum message_kind kind)
{
    return find_queue(queues, group, kind) != NULL;
}

static uint64_t replication_space(const void *ctx, struct group_id group, struct server_id to)
{
    const struct server *s = ctx;
    const struct peer *p = peer_find(s, to);

    if (p == NULL || p->send_conn == NULL || IS_MUTANT(s->config.mutant, no_backpressure))
        return UINT64_MAX;
    if (send_queues_have_messages(&p->send_conn->queues))
        return send_queue_has_messages(&p->send_conn->queues, group, MESSAGE_RAFT) ? 0 : 1;
    const uint64_t space = transmit_bulk_space(s, p->send_conn);
    return space > p->batch.len ? space - p->batch.len : 1;
}

struct backpressure peers_backpressure(const struct server *s, struct group_id group)
{
    return (struct backpressure){replication_space, s, group};
}

/* ---- adding messages ---- */

static void schedule_queue(struct send_queues *queues, struct send_queue *q)
{
    q->next = NULL;
    *(queues->first == NULL ? &queues->first : &queues->last->next) = q;
    queues->last = q;
}

static void move_large_to_list(struct send_queues *queues, struct send_queue *q)
{
    while (q->messages.first != NULL && is_large(q->messages.first)) {
        list_add(&queues->large, list_pop(&q->messages));
        q->n_large++;
    }
}

static struct queued_peer_message *append_message(struct server *s, struct send_queue *q,
                                                  struct buf bytes)
{
    struct queued_peer_message *m = mem_alloc_zeroed(s->mem, sizeof *m);

    m->bytes = bytes;
    m->queue = q;
    list_add(&q->messages, m);
    return m;
}

/* To avoid copying a large message, the queue takes over the buffer, and the smaller
 * preceding messages are copied instead. */
static void enqueue_large(struct server *s, struct peer *p, struct send_queue *q, size_t start,
                          const struct external_section *external)
{
    struct queued_peer_message *m = append_message(s, q, p->batch);

    m->start_offset = start;
    if (external != NULL) {
        m->external = *external;
        block_ref(external->block);
    }
    p->batch = buf_new(s->mem);
    buf_put(&p->batch, m->bytes.at, start);
    p->send_conn->queues.unsent.large_bytes += message_bytes(m);
    move_large_to_list(&p->send_conn->queues, q);
}

static void enqueue_small(struct server *s, struct peer *p, struct send_queue *q, size_t start)
{
    const size_t len = p->batch.len - start;
    struct queued_peer_message *m = q->messages.first != NULL ? q->messages.last : NULL;

    if (m == NULL) schedule_queue(&p->send_conn->queues, q);
    if (m == NULL || is_large(m) || message_bytes(m) + len > WINDOW_SLICE_MIN_BYTES)
        m = append_message(s, q, buf_new(s->mem));
    buf_put(&m->bytes, p->batch.at + start, len);
    p->batch.len = start;
    p->send_conn->queues.unsent.small_bytes += len;
}

static bool can_bypass_queue(const struct server *s, const struct peer *p,
                             const struct send_queue *q, size_t len)
{
    const bool others_wait = send_queues_have_messages(&p->send_conn->queues);

    if (IS_MUTANT(s->config.mutant, no_turns) && others_wait) return false;
    if (q != NULL && q->messages.first != NULL) return false;
    if (len <= SMALL_BYTES && p->batch.len <= transmit_small_space(s, p->send_conn)) return true;
    return !others_wait && p->batch.len <= transmit_bulk_space(s, p->send_conn);
}

void send_queues_enqueue_if_blocked(struct server *s, struct peer *p, size_t start,
                                    const struct external_section *external)
{
    struct send_queues *queues = &p->send_conn->queues;
    const struct message m = message_peek_header(&p->batch, start);
    const size_t len = p->batch.len - start;
    const bool large = external != NULL || len > PIECE_BYTES_MAX;
    struct send_queue *q = find_queue(queues, m.group, m.kind);

    if (!large && (queue_kind(m.kind) == MESSAGE_KIND_END || can_bypass_queue(s, p, q, len)))
        return;
    if (q == NULL) q = queue_new(s, queues, &m);
    if (large)
        enqueue_large(s, p, q, start, external);
    else
        enqueue_small(s, p, q, start);
}

/* ---- taking turns ---- */

/* Returns the next contiguous unsent bytes of a message. They are empty while a large
 * value is still being read from disk. */
static struct bytes next_unsent_bytes(const struct queued_peer_message *m)
{
    const struct external_section *external = &m->external;
    const uint64_t head = (external->block != NULL ? external->insert_offset : m->bytes.len) -
                          m->start_offset;

    if (m->sent_bytes < head)
        return (struct bytes){m->bytes.at + m->start_offset + m->sent_bytes, head - m->sent_bytes};
    const uint64_t in = m->sent_bytes - head;
    if (external->block != NULL && in < external->len)
        return (struct bytes){external->block->bytes.at + external->block_offset + in,
                              external_section_present_bytes(external) - in};
    const uint64_t at = external->insert_offset + (in - external->len);
    return (struct bytes){m->bytes.at + at, m->bytes.len - at};
}

/* Sends the next piece of `m`, and returns its size. Large messages use even stream numbers and
 * other messages odd ones, so that one of each can be in transit concurrently. */
static uint64_t send_piece(struct server *s, struct peer_conn *c, struct queued_peer_message *m)
{
    const uint64_t slice = transmit_slice_bytes(c);
    struct piece piece = {
        .offset = m->sent_bytes, .total = message_bytes(m), .bytes = next_unsent_bytes(m)};

    if (m->sent_bytes == 0) m->stream = 2 * ++s->peer->next_stream + !is_large(m);
    piece.stream = m->stream;
    if (piece.bytes.len > slice) piece.bytes.len = slice;
    transmit_piece(s, c, &piece);
    m->sent_bytes += piece.bytes.len;
    return piece.bytes.len;
}

/* Frees the queue if it is empty, and then lets its replica produce more data. */
static void free_queue_if_empty(struct server *s, struct send_queues *queues, struct send_queue *q)
{
    if (q->messages.first != NULL || q->n_large > 0) return;
    struct group_state *gs = server_group_state_find(s, q->group);

    if (gs != NULL && q->kind == MESSAGE_RAFT) group_state_mark_dirty(s, gs);
    hmap_remove(&queues->by_key, q->key);
    mem_free(s->mem, q, sizeof *q);
}

static bool large_is_ready(const struct send_queues *queues)
{
    return queues->large.first != NULL && next_unsent_bytes(queues->large.first).len > 0;
}

bool send_queues_have_corrupt_value(const struct send_queues *queues)
{
    const struct queued_peer_message *m = queues->large.first;

    return m != NULL && m->external.block != NULL && m->external.block->is_source_corrupt;
}

static void send_large_piece(struct server *s, struct peer_conn *c)
{
    struct send_queues *queues = &c->queues;
    struct queued_peer_message *m = queues->large.first;
    struct send_queue *q = m->queue;

    queues->unsent.large_bytes -= send_piece(s, c, m);
    if (m->sent_bytes < message_bytes(m)) return;
    free_first_message(s, &queues->large);
    q->n_large--;
    free_queue_if_empty(s, queues, q);
}

/* Sends the queue's messages, up to the byte limit for one turn (a slice). Returns false if the
 * first message needs splitting but another queue's message is already partly sent. */
static bool serve_queue(struct server *s, struct peer_conn *c, struct send_queue *q)
{
    struct send_queues *queues = &c->queues;
    const uint64_t slice = transmit_slice_bytes(c);
    uint64_t sent = 0;

    for (struct queued_peer_message *m; (m = q->messages.first) != NULL;
         move_large_to_list(queues, q)) {
        if (m->sent_bytes == 0 && sent + message_bytes(m) <= slice) {
            transmit_batch(s, c, buf_bytes(&m->bytes));
            sent += message_bytes(m);
        } else {
            if (sent > 0 || (queues->partly_sent != NULL && queues->partly_sent != m)) break;
            sent = send_piece(s, c, m);
            queues->partly_sent = m->sent_bytes < message_bytes(m) ? m : NULL;
            if (queues->partly_sent != NULL) break;
        }
        free_first_message(s, &q->messages);
    }
    queues->unsent.small_bytes -= sent;
    return sent > 0;
}

/* Sends from the next queue, in round-robin order, that can send. Returns false if there is
 * none. */
static bool serve_next_queue(struct server *s, struct peer_conn *c)
{
    struct send_queues *queues = &c->queues;

    for (struct send_queue *q; (q = queues->first) != NULL;) {
        queues->first = q->next;
        const bool has_sent = serve_queue(s, c, q);
        if (q->messages.first != NULL) schedule_queue(queues, q);
        free_queue_if_empty(s, queues, q);
        if (has_sent) return true;
    }
    return false;
}

bool send_queues_serve(struct server *s, struct peer_conn *c)
{
    struct send_queues *queues = &c->queues;

    if (!send_queues_have_messages(queues)) return false;
    while (transmit_bulk_space(s, c) > 0 || transmit_is_starved(s, c, queues->last_progress_at)) {
        const bool is_large_next = queues->is_large_next || IS_MUTANT(s->config.mutant, no_turns);
        if (!(is_large_next && large_is_ready(queues)) && serve_next_queue(s, c)) {
            queues->is_large_next = true;
        } else if (large_is_ready(queues)) {
            send_large_piece(s, c);
            queues->is_large_next = false;
        } else {
            return false;
        }
        queues->last_progress_at = s->now;
    }
    return transmit_window_is_open(s, c) &&
           (queues->unsent.small_bytes > 0 || large_is_ready(queues));
}
