/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the send queues that send_queue.h describes. */
#include "peer/peer_state.h"

enum { SMALL_BYTES = 16 << 10 };

/* One message, or several short ones that fit into any slice. */
struct queued {
    struct buf bytes;
    uint64_t skip; /* Offset in `bytes` at which the message starts. */
    /* A large value inside the message. The value is sent from its own buffer instead of
     * being copied into `bytes`. */
    struct external_section far;
    uint64_t stream, sent;
    struct send_queue *queue;
    struct queued *next;
};

static uint64_t size_of(const struct queued *m)
{
    return m->bytes.len - m->skip + m->far.len;
}

static bool is_large(const struct queued *m)
{
    return m->far.block != NULL || size_of(m) > PIECE_BYTES_MAX;
}

static void list_add(struct queued_list *list, struct queued *m)
{
    m->next = NULL;
    check(list->first == NULL || list->last != NULL);
    *(list->first == NULL ? &list->first : &list->last->next) = m;
    list->last = m;
}

static struct queued *list_take(struct queued_list *list)
{
    struct queued *m = list->first;

    list->first = m->next;
    return m;
}

static void free_first(struct server *s, struct queued_list *list)
{
    struct queued *m = list_take(list);

    buf_free(&m->bytes);
    external_section_release(&m->far);
    mem_free(s->mem, m, sizeof *m);
}

void send_queues_free(struct server *s, struct send_queues *all)
{
    uint64_t at = 0, key;
    void *value;

    while (all->large.first != NULL)
        free_first(s, &all->large);
    while (hmap_next(&all->all, &at, &key, &value)) {
        struct send_queue *q = value;
        while (q->messages.first != NULL)
            free_first(s, &q->messages);
        mem_free(s->mem, q, sizeof *q);
    }
    hmap_free(&all->all);
}

/* ---- finding a message's queue ---- */

/* Returns the kind of queue for a message. MESSAGE_KIND_END means that the message is
 * urgent. Among those are scripts, which must arrive before the requests that use them,
 * and the data of tunnels, which have send queues of their own. */
static enum message_kind queue_kind(enum message_kind kind)
{
    if (kind == MESSAGE_RAFT || kind == MESSAGE_CAUSAL) return MESSAGE_RAFT;
    if (kind == MESSAGE_FORWARD || kind == MESSAGE_FORWARD_REPLY || kind == MESSAGE_WAITER)
        return MESSAGE_FORWARD;
    if (kind == MESSAGE_CHANNEL || kind == MESSAGE_REPORT || kind == MESSAGE_RESHARD ||
        kind == MESSAGE_FEED)
        return kind;
    return MESSAGE_KIND_END;
}

static uint64_t key_of(struct group_id group, enum message_kind kind)
{
    return (uint64_t)queue_kind(kind) << 32 | group.v;
}

static struct send_queue *find(const struct send_queues *all, struct group_id group,
                               enum message_kind kind)
{
    return send_queues_wait(all) ? hmap_find(&all->all, key_of(group, kind)) : NULL;
}

static struct send_queue *queue_new(struct server *s, struct send_queues *all,
                                    const struct message *m)
{
    struct send_queue *q = mem_alloc_zeroed(s->mem, sizeof *q);

    q->key = key_of(m->group, m->kind);
    q->group = m->group;
    q->kind = queue_kind(m->kind);
    hmap_put(&all->all, q->key, q);
    return q;
}

bool send_queue_waits(const struct send_queues *all, struct group_id group, enum message_kind kind)
{
    return find(all, group, kind) != NULL;
}

static uint64_t replication_space(const void *ctx, struct group_id group, struct server_id to)
{
    const struct server *s = ctx;
    const struct peer *p = peer_find(s, to);

    if (p == NULL || p->way == NULL || s->config.mutant == MUTANT_no_backpressure)
        return UINT64_MAX;
    if (send_queues_wait(&p->way->queues))
        return send_queue_waits(&p->way->queues, group, MESSAGE_RAFT) ? 0 : 1;
    const uint64_t space = transmit_space(s, p->way);
    return space > p->batch.len ? space - p->batch.len : 1;
}

struct backpressure peers_backpressure(const struct server *s, struct group_id group)
{
    return (struct backpressure){replication_space, s, group};
}

/* ---- adding messages ---- */

static void schedule(struct send_queues *all, struct send_queue *q)
{
    q->next = NULL;
    *(all->first == NULL ? &all->first : &all->last->next) = q;
    all->last = q;
}

static void release_large(struct send_queues *all, struct send_queue *q)
{
    while (q->messages.first != NULL && is_large(q->messages.first)) {
        list_add(&all->large, list_take(&q->messages));
        q->n_large++;
    }
}

static struct queued *append(struct server *s, struct send_queue *q, struct buf bytes)
{
    struct queued *m = mem_alloc_zeroed(s->mem, sizeof *m);

    m->bytes = bytes;
    m->queue = q;
    list_add(&q->messages, m);
    return m;
}

/* To avoid copying a large message, the queue takes over the buffer, and the smaller
 * preceding messages are copied instead. */
static void add_large(struct server *s, struct peer *p, struct send_queue *q, size_t start,
                      const struct external_section *far)
{
    struct queued *m = append(s, q, p->batch);

    m->skip = start;
    if (far != NULL) {
        m->far = *far;
        block_ref(far->block);
    }
    p->batch = buf_new(s->mem);
    buf_put(&p->batch, m->bytes.at, start);
    p->way->queues.unsent.large_bytes += size_of(m);
    release_large(&p->way->queues, q);
}

static void add_small(struct server *s, struct peer *p, struct send_queue *q, size_t start)
{
    const size_t len = p->batch.len - start;
    struct queued *m = q->messages.first != NULL ? q->messages.last : NULL;

    if (m == NULL) schedule(&p->way->queues, q);
    if (m == NULL || is_large(m) || size_of(m) + len > WINDOW_SLICE_MIN_BYTES)
        m = append(s, q, buf_new(s->mem));
    buf_put(&m->bytes, p->batch.at + start, len);
    p->batch.len = start;
    p->way->queues.unsent.small_bytes += len;
}

static bool may_bypass(const struct server *s, const struct peer *p, const struct send_queue *q,
                       size_t len)
{
    const bool others_wait = send_queues_wait(&p->way->queues);

    if (s->config.mutant == MUTANT_no_turns && others_wait) return false;
    if (q != NULL && q->messages.first != NULL) return false;
    if (len <= SMALL_BYTES && p->batch.len <= transmit_small_space(s, p->way)) return true;
    return !others_wait && p->batch.len <= transmit_space(s, p->way);
}

void send_queues_admit(struct server *s, struct peer *p, size_t start,
                       const struct external_section *far)
{
    struct send_queues *all = &p->way->queues;
    const struct message m = message_peek_header(&p->batch, start);
    const size_t len = p->batch.len - start;
    const bool large = far != NULL || len > PIECE_BYTES_MAX;
    struct send_queue *q = find(all, m.group, m.kind);

    if (!large && (queue_kind(m.kind) == MESSAGE_KIND_END || may_bypass(s, p, q, len))) return;
    if (q == NULL) q = queue_new(s, all, &m);
    if (large)
        add_large(s, p, q, start, far);
    else
        add_small(s, p, q, start);
}

/* ---- taking turns ---- */

/* Returns the next contiguous unsent bytes of a message. They are empty while a large
 * value is still being read from disk. */
static struct bytes next_run(const struct queued *m)
{
    const struct external_section *far = &m->far;
    const uint64_t head = (far->block != NULL ? far->insert_offset : m->bytes.len) - m->skip;

    if (m->sent < head) return (struct bytes){m->bytes.at + m->skip + m->sent, head - m->sent};
    const uint64_t in = m->sent - head;
    if (far->block != NULL && in < far->len)
        return (struct bytes){far->block->bytes.at + far->block_offset + in,
                              external_section_present_bytes(far) - in};
    const uint64_t at = far->insert_offset + (in - far->len);
    return (struct bytes){m->bytes.at + at, m->bytes.len - at};
}

/* Sends the next piece of `m`, and returns its size. The stream of a large message has an
 * even number, so that it can be in progress together with that of a smaller one. */
static uint64_t send_piece(struct server *s, struct peer_conn *c, struct queued *m)
{
    const uint64_t slice = transmit_slice(c);
    struct piece piece = {.offset = m->sent, .total = size_of(m), .bytes = next_run(m)};

    if (m->sent == 0) m->stream = 2 * ++s->peer->next_stream + !is_large(m);
    piece.stream = m->stream;
    if (piece.bytes.len > slice) piece.bytes.len = slice;
    transmit_piece(s, c, &piece);
    m->sent += piece.bytes.len;
    return piece.bytes.len;
}

/* Frees the queue if it is empty, and then lets its replica produce more data. */
static void end_if_empty(struct server *s, struct send_queues *all, struct send_queue *q)
{
    if (q->messages.first != NULL || q->n_large > 0) return;
    struct group_state *gs = server_group_state_find(s, q->group);

    if (gs != NULL && q->kind == MESSAGE_RAFT) group_state_touch(s, gs);
    hmap_remove(&all->all, q->key);
    mem_free(s->mem, q, sizeof *q);
}

static bool large_is_ready(const struct send_queues *all)
{
    return all->large.first != NULL && next_run(all->large.first).len > 0;
}

bool send_queue_is_broken(const struct send_queues *all)
{
    const struct queued *m = all->large.first;

    return m != NULL && m->far.block != NULL && m->far.block->is_source_corrupt;
}

static void serve_large(struct server *s, struct peer_conn *c)
{
    struct send_queues *all = &c->queues;
    struct queued *m = all->large.first;
    struct send_queue *q = m->queue;

    all->unsent.large_bytes -= send_piece(s, c, m);
    if (m->sent < size_of(m)) return;
    free_first(s, &all->large);
    q->n_large--;
    end_if_empty(s, all, q);
}

/* Sends up to a slice of the queue's messages. Returns false if the first message must be
 * split while another queue's message is. */
static bool serve_queue(struct server *s, struct peer_conn *c, struct send_queue *q)
{
    struct send_queues *all = &c->queues;
    const uint64_t slice = transmit_slice(c);
    uint64_t sent = 0;

    for (struct queued *m; (m = q->messages.first) != NULL; release_large(all, q)) {
        if (m->sent == 0 && sent + size_of(m) <= slice) {
            transmit_batch(s, c, buf_bytes(&m->bytes));
            sent += size_of(m);
        } else {
            if (sent > 0 || (all->split != NULL && all->split != m)) break;
            sent = send_piece(s, c, m);
            all->split = m->sent < size_of(m) ? m : NULL;
            if (all->split != NULL) break;
        }
        free_first(s, &q->messages);
    }
    all->unsent.small_bytes -= sent;
    return sent > 0;
}

/* Gives a turn to the next queue that can send. Returns false if there is none. */
static bool serve_next_queue(struct server *s, struct peer_conn *c)
{
    struct send_queues *all = &c->queues;

    for (struct send_queue *q; (q = all->first) != NULL;) {
        all->first = q->next;
        const bool has_sent = serve_queue(s, c, q);
        if (q->messages.first != NULL) schedule(all, q);
        end_if_empty(s, all, q);
        if (has_sent) return true;
    }
    return false;
}

bool send_queues_serve(struct server *s, struct peer_conn *c)
{
    struct send_queues *all = &c->queues;

    if (!send_queues_wait(all)) return false;
    while (transmit_space(s, c) > 0 || transmit_is_starved(s, c, all->moved_at)) {
        const bool is_large_next = all->is_large_next || s->config.mutant == MUTANT_no_turns;
        if (!(is_large_next && large_is_ready(all)) && serve_next_queue(s, c)) {
            all->is_large_next = true;
        } else if (large_is_ready(all)) {
            serve_large(s, c);
            all->is_large_next = false;
        } else {
            return false;
        }
        all->moved_at = s->now;
    }
    return transmit_window_is_open(s, c) && (all->unsent.small_bytes > 0 || large_is_ready(all));
}
