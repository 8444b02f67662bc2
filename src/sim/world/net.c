/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the simulated network that net.h describes. */
#include "sim/world/net.h"

#include "wire/frame.h"

enum {
    /* The TCP window: the limit on the bytes that were sent but not read. The kernel
     * enlarges the window of a connection with a long round trip. */
    WINDOW_BYTES = 256 << 10,
    DISTANT_WINDOW_BYTES = 4 << 20,
    /* The limit on the bytes that wait for a link: TCP_NOTSENT_LOWAT of host/net/conn.c. */
    UNSENT_BYTES_MAX = 512 << 10,
    PACKET_BYTES = 8 << 10,
    IDLE_BUFFER_BYTES_MAX = 256,
    MANY_STREAMS = 4096,
};

struct net_chunk {
    struct net_chunk *next;
    uint64_t arrives_ns;
    size_t len;
    bool is_eof; /* The sender has closed the connection, so no chunk follows. */
    uint8_t bytes[];
};

void net_init(struct net *n, struct mem *mem, struct timeline *time, uint64_t seed)
{
    memset(n, 0, sizeof *n);
    n->mem = mem;
    n->time = time;
    n->prng = prng_seed(seed);
    for (uint32_t i = 0; i < NET_NODES_MAX; i++) {
        n->delay_factor[i] = 1;
        n->stream_ids_by_node[i] = buf_new(mem);
    }
}

static void drop_chunks(struct net *n, struct net_pipe *p)
{
    while (p->head != NULL) {
        struct net_chunk *c = p->head;
        p->head = c->next;
        mem_free(n->mem, c, sizeof *c + c->len);
    }
    p->tail = p->unsent = NULL;
    p->in_flight_bytes = p->unsent_bytes = 0;
}

void net_free(struct net *n)
{
    for (uint64_t i = 0; i < n->n_streams; i++) {
        struct net_stream *s = n->streams[i];
        for (int side = 0; side < 2; side++) {
            drop_chunks(n, &s->pipes[side]);
            buf_free(&s->pipes[side].readable);
            buf_free(&s->pipes[side].partial_frame);
            buf_free(&s->pipes[side].delayed_frame);
        }
        mem_free(n->mem, s, sizeof *s);
    }
    mem_free(n->mem, n->streams, n->cap * sizeof *n->streams);
    for (uint32_t i = 0; i < NET_NODES_MAX; i++)
        buf_free(&n->stream_ids_by_node[i]);
}

static bool is_link_cut(const struct net *n, uint32_t from, uint32_t to)
{
    return n->n_cuts[from][to] > 0;
}

/* Returns a random network delay from end `side` of the connection to the other end. The
 * delay is half the round trip of the link, if any, plus a time that is usually near the
 * low end of the configured range. One such time in a hundred is much longer, unless the
 * range has only one value. */
static uint64_t draw_delay_ns(struct net *n, const struct net_stream *s, int side)
{
    const struct net_link *link = s->pipes[side].link;
    const uint64_t a = prng_range(&n->prng, n->delay_min_ns, n->delay_max_ns);
    const uint64_t b = prng_range(&n->prng, n->delay_min_ns, n->delay_max_ns);
    uint64_t d = a < b ? a : b;

    if (prng_chance(&n->prng, 10) && n->delay_min_ns < n->delay_max_ns)
        d += n->delay_max_ns * prng_below(&n->prng, 10);
    d *= (uint64_t)n->delay_factor[s->ends[0].node] * n->delay_factor[s->ends[1].node];
    return d + (link != NULL ? link->rtt_ns / 2 : 0);
}

static struct net_stream *stream_by_id(const struct net *n, uint64_t id)
{
    check(id > 0 && id <= n->n_streams);
    return n->streams[id - 1];
}

/* ---- delivery ---- */

static void on_chunk_arrival(void *ctx, uint64_t id, uint64_t side);

static void schedule_arrival(struct net *n, struct net_stream *s, int side, uint64_t at_ns)
{
    timeline_schedule(n->time, at_ns, on_chunk_arrival, n, s->id, (uint64_t)side);
}

/* Breaks a connection whose bytes have gone unacknowledged for too long, like a TCP
 * timeout. */
static void on_tcp_timeout(void *ctx, uint64_t id, uint64_t side)
{
    struct net *n = ctx;
    struct net_stream *s = stream_by_id(n, id);
    const struct net_pipe *p = &s->pipes[side];

    if (!p->is_blocked || n->time->now_ns < p->blocked_since_ns + 8 * NS_PER_SEC) return;
    net_reset_stream(n, s);
}

static void block_pipe(struct net *n, struct net_stream *s, int side)
{
    struct net_pipe *p = &s->pipes[side];

    if (p->is_blocked) return;
    p->is_blocked = true;
    p->blocked_since_ns = n->time->now_ns;
    const uint64_t timeout_ns = prng_range(&n->prng, 8 * NS_PER_SEC, 40 * NS_PER_SEC);
    timeline_schedule(n->time, n->time->now_ns + timeout_ns, on_tcp_timeout, n, s->id,
                      (uint64_t)side);
}

static void deliver_eof(struct net *n, struct net_stream *s, int side)
{
    s->pipes[side].has_eof_arrived = true;
    if (s->ends[1 - side].is_open) n->callbacks.on_closed(n->callbacks.ctx, s, 1 - side);
}

static void on_chunk_arrival(void *ctx, uint64_t id, uint64_t from_side)
{
    struct net *n = ctx;
    struct net_stream *s = stream_by_id(n, id);
    const int side = (int)from_side;
    struct net_pipe *p = &s->pipes[side];
    bool has_new_bytes = false, is_eof = false;

    if (p->head == p->unsent || p->is_blocked) return;
    if (is_link_cut(n, s->ends[side].node, s->ends[1 - side].node)) {
        block_pipe(n, s, side);
        return;
    }
    while (p->head != p->unsent && !is_eof) {
        struct net_chunk *c = p->head;
        check(c != NULL);
        if (c->arrives_ns > n->time->now_ns) break;
        p->head = c->next;
        if (p->head == NULL) p->tail = NULL;
        p->in_flight_bytes -= c->len;
        if (!p->is_receiver_closed) buf_put(&p->readable, c->bytes, c->len);
        has_new_bytes = has_new_bytes || c->len > 0;
        is_eof = c->is_eof;
        mem_free(n->mem, c, sizeof *c + c->len);
    }
    if (has_new_bytes && !p->is_receiver_closed && s->ends[1 - side].is_open)
        n->callbacks.on_readable(n->callbacks.ctx, s, 1 - side);
    /* A reset does not overtake the last bytes that a distant server has sent before closing. */
    const bool is_reply_in_flight = s->is_peer && p->link != NULL &&
                                    s->pipes[1 - side].in_flight_bytes > 0;
    if (is_eof)
        deliver_eof(n, s, side);
    else if (p->is_receiver_closed && has_new_bytes && !is_reply_in_flight &&
             n->callbacks.has_power(n->callbacks.ctx, s->ends[1 - side].node))
        /* The receiver has closed the connection, so the receiver's kernel replies with a
         * reset. */
        net_reset_stream(n, s);
}

/* ---- links between regions ---- */

uint64_t net_send_space(const struct net_stream *s, int side)
{
    const struct net_pipe *p = &s->pipes[side];
    const bool is_distant = p->link != NULL && p->link->rtt_ns > 0;
    const uint64_t window = is_distant ? DISTANT_WINDOW_BYTES : WINDOW_BYTES;
    const uint64_t used = p->in_flight_bytes + p->readable.len;

    if (used >= window || p->unsent_bytes >= UNSENT_BYTES_MAX) return 0;
    if (!is_distant || window - used < UNSENT_BYTES_MAX - p->unsent_bytes) return window - used;
    return UNSENT_BYTES_MAX - p->unsent_bytes;
}

/* Notifies a sender that waits for space. Like the kernel, this function waits until half
 * of the socket buffer is free. */
static void wake_sender(struct net *n, struct net_stream *s, int side)
{
    struct net_pipe *p = &s->pipes[side];

    if (!p->sender_awaits_space || net_send_space(s, side) == 0 ||
        p->unsent_bytes > UNSENT_BYTES_MAX / 2)
        return;
    p->sender_awaits_space = false;
    if (s->ends[side].is_open) n->callbacks.on_writable(n->callbacks.ctx, s, side);
}

static int pipe_side(const struct net_pipe *p)
{
    return (int)(p - p->stream->pipes);
}

/* Moves the pipe's first unsent chunk out of the socket buffer at the time `at_ns`, and
 * schedules its arrival. */
static void transmit_chunk(struct net *n, struct net_pipe *p, uint64_t at_ns)
{
    struct net_chunk *c = p->unsent;
    const uint64_t arrives = at_ns + draw_delay_ns(n, p->stream, pipe_side(p));

    p->unsent = c->next;
    p->unsent_bytes -= c->len;
    if (arrives > p->last_arrival_ns) p->last_arrival_ns = arrives;
    c->arrives_ns = p->last_arrival_ns;
    schedule_arrival(n, p->stream, pipe_side(p), c->arrives_ns);
}

static void link_enqueue(struct net_pipe *p)
{
    struct net_link *link = p->link;

    if (p->is_queued || p->unsent == NULL) return;
    p->is_queued = true;
    p->next = NULL;
    *(link->first == NULL ? &link->first : &link->last->next) = p;
    link->last = p;
}

/* Transmits about one packet of the pipe's unsent bytes. */
static void link_transmit(struct net *n, struct net_pipe *p)
{
    struct net_link *link = p->link;

    link->busy_until_ns = n->time->now_ns;
    for (size_t sent = 0; p->unsent != NULL && sent < PACKET_BYTES;) {
        const size_t len = p->unsent->len;
        sent += len;
        link->carried_bytes += len;
        if (link->mbit > 0) link->busy_until_ns += len * 8000 / link->mbit;
        transmit_chunk(n, p, link->busy_until_ns);
    }
}

static void on_link_free(void *ctx, uint64_t from, uint64_t to);

/* Serves the queued pipes in turn until the link is busy. */
static void link_serve(struct net *n, uint64_t from, uint64_t to)
{
    struct net_link *link = &n->links[from][to];

    while (link->first != NULL && link->busy_until_ns <= n->time->now_ns) {
        struct net_pipe *p = link->first;
        link->first = p->next;
        p->is_queued = false;
        link_transmit(n, p);
        link_enqueue(p);
        wake_sender(n, p->stream, pipe_side(p));
    }
    if (link->first == NULL || link->is_scheduled) return;
    link->is_scheduled = true;
    timeline_schedule(n->time, link->busy_until_ns, on_link_free, n, from, to);
}

static void on_link_free(void *ctx, uint64_t from, uint64_t to)
{
    struct net *n = ctx;

    n->links[from][to].is_scheduled = false;
    link_serve(n, from, to);
}

void net_set_link(struct net *n, uint32_t a, uint32_t b, uint64_t rtt_ns, uint32_t mbit)
{
    check(a != b && a < NET_REGIONS_MAX && b < NET_REGIONS_MAX);
    n->links[a][b].rtt_ns = n->links[b][a].rtt_ns = rtt_ns;
    n->links[a][b].mbit = n->links[b][a].mbit = mbit;
}

/* ---- chunks ---- */

static void enqueue_chunk(struct net *n, struct net_stream *s, int side, const uint8_t *at,
                          size_t len, bool is_eof)
{
    struct net_pipe *p = &s->pipes[side];
    struct net_chunk *c = mem_alloc(n->mem, sizeof *c + len);

    c->next = NULL;
    c->len = len;
    c->is_eof = is_eof;
    if (len > 0) memcpy(c->bytes, at, len);
    p->in_flight_bytes += len;
    p->unsent_bytes += len;
    if (p->unsent == NULL) p->unsent = c;
    if (p->tail != NULL)
        p->tail->next = c;
    else
        p->head = c;
    p->tail = c;
    if (p->link == NULL) {
        transmit_chunk(n, p, n->time->now_ns);
        return;
    }
    link_enqueue(p);
    link_serve(n, n->region[s->ends[side].node], n->region[s->ends[1 - side].node]);
}

/* Sends bytes, sometimes split at random positions, so that no reader can rely on
 * receiving a whole message. */
static void send_raw(struct net *n, struct net_stream *s, int side, struct bytes b)
{
    while (b.len > 0) {
        size_t len = b.len;
        if (len > 1 && prng_chance(&n->prng, 150))
            len = (size_t)prng_range(&n->prng, 1, len < 4096 ? len : 4096);
        if (s->pipes[side].link != NULL && len > PACKET_BYTES) len = PACKET_BYTES;
        enqueue_chunk(n, s, side, b.at, len, false);
        b = (struct bytes){b.at + len, b.len - len};
    }
}

/* ---- frames ---- */

/* Returns whether FAULT_LOSSY_NETWORK may drop, duplicate or reorder the frame. */
static bool has_only_raft_messages(struct bytes frame)
{
    struct frame f;
    size_t used, want;
    struct message m;

    if (frame_decode(frame, &used, &want, &f) != FRAME_OK) return false;
    if (f.kind != FRAME_BATCH) return false;
    struct cursor c = cursor_of(f.body);
    for (;;) {
        const enum message_result r = message_decode(&c, &m);
        if (r != MESSAGE_OK) return r == MESSAGE_END;
        if (m.kind != MESSAGE_RAFT) return false;
    }
}

static void send_delayed_frame(struct net *n, struct net_stream *s, int side)
{
    struct net_pipe *p = &s->pipes[side];

    if (p->delayed_frame.len == 0) return;
    send_raw(n, s, side, buf_bytes(&p->delayed_frame));
    p->delayed_frame.len = 0;
}

static void send_frame(struct net *n, struct net_stream *s, int side, struct bytes frame)
{
    struct net_pipe *p = &s->pipes[side];
    const bool injects_fault = prng_chance(&n->prng, n->frame_faults_per_mille) &&
                               has_only_raft_messages(frame);

    if (p->delayed_frame.len > 0 && p->n_frames_to_overtake-- == 0) send_delayed_frame(n, s, side);
    if (!injects_fault) {
        send_raw(n, s, side, frame);
        return;
    }
    switch (prng_below(&n->prng, 3)) {
    case 0: n->marks[MARK_frames_dropped]++; break;
    case 1:
        n->marks[MARK_frames_duplicated]++;
        send_raw(n, s, side, frame);
        send_raw(n, s, side, frame);
        break;
    default:
        send_delayed_frame(n, s, side);
        n->marks[MARK_frames_reordered]++;
        buf_put(&p->delayed_frame, frame.at, frame.len);
        p->n_frames_to_overtake = (uint32_t)prng_range(&n->prng, 1, 4);
    }
}

static void send_framed(struct net *n, struct net_stream *s, int side, struct bytes b)
{
    struct net_pipe *p = &s->pipes[side];

    buf_put(&p->partial_frame, b.at, b.len);
    size_t done = 0;
    while (p->partial_frame.len - done >= 4) {
        const uint32_t len = load_u32le(p->partial_frame.at + done);
        if (len < FRAME_HEADER_BYTES || p->partial_frame.len - done < len) break;
        send_frame(n, s, side, (struct bytes){p->partial_frame.at + done, len});
        done += len;
    }
    buf_remove_prefix(&p->partial_frame, done);
}

/* ---- sending, reading and closing ---- */

size_t net_send(struct net *n, struct net_stream *s, int side, struct bytes bytes)
{
    struct net_pipe *p = &s->pipes[side];
    const uint64_t free_bytes = net_send_space(s, side);
    size_t len = bytes.len < free_bytes ? bytes.len : (size_t)free_bytes;

    p->sender_awaits_space = len < bytes.len;
    if (len == 0 || p->is_sender_closed) return len;
    const struct bytes accepted = {bytes.at, len};
    if (!s->is_peer || !n->splits_frames) {
        send_raw(n, s, side, accepted);
        return len;
    }
    send_framed(n, s, side, accepted);
    /* A frame is transmitted only when it is complete. With a frame larger than the TCP window,
     * nothing would be in flight to wake the blocked sender, so accept more bytes now. */
    while (p->sender_awaits_space && p->in_flight_bytes == 0 && p->readable.len == 0) {
        const size_t more = bytes.len - len < free_bytes ? bytes.len - len : (size_t)free_bytes;
        send_framed(n, s, side, (struct bytes){bytes.at + len, more});
        len += more;
        p->sender_awaits_space = len < bytes.len;
    }
    return len;
}

void net_send_all(struct net *n, struct net_stream *s, struct bytes bytes)
{
    check(!s->is_peer);
    if (!s->pipes[0].is_sender_closed) send_raw(n, s, 0, bytes);
}

void net_consume_received(struct net *n, struct net_stream *s, int side, size_t len)
{
    struct buf *readable = net_receive_buffer(s, side);

    buf_remove_prefix(readable, len);
    /* A large cluster has too many connections for each to keep a buffer. */
    if (readable->len == 0 && readable->cap > IDLE_BUFFER_BYTES_MAX && n->n_streams > MANY_STREAMS)
        buf_free(readable);
    wake_sender(n, s, 1 - side);
}

static void close_receiver(struct net *n, struct net_stream *s, int side)
{
    struct net_pipe *p = &s->pipes[1 - side];

    s->ends[side].is_open = false;
    p->is_receiver_closed = true;
    buf_free(&p->readable);
    p->readable.mem = n->mem;
}

void net_close(struct net *n, struct net_stream *s, int side)
{
    close_receiver(n, s, side);
    net_shutdown_write(n, s, side);
}

void net_shutdown_write(struct net *n, struct net_stream *s, int side)
{
    struct net_pipe *p = &s->pipes[side];

    if (p->is_sender_closed) return;
    send_raw(n, s, side, buf_bytes(&p->partial_frame));
    p->partial_frame.len = 0;
    p->is_sender_closed = true;
    enqueue_chunk(n, s, side, NULL, 0, true);
}

static void on_reset(void *ctx, uint64_t id, uint64_t side)
{
    struct net *n = ctx;
    struct net_stream *s = stream_by_id(n, id);

    if (s->ends[side].is_open) n->callbacks.on_closed(n->callbacks.ctx, s, (int)side);
}

void net_reset_stream(struct net *n, struct net_stream *s)
{
    if (s->pipes[0].is_sender_closed && s->pipes[1].is_sender_closed) return;
    n->marks[MARK_connections_broken]++;
    for (int side = 0; side < 2; side++) {
        struct net_pipe *p = &s->pipes[side];
        p->is_sender_closed = true;
        /* Bytes in transit are lost. */
        drop_chunks(n, p);
        const uint64_t soon = n->time->now_ns + draw_delay_ns(n, s, side);
        timeline_schedule(n->time, soon, on_reset, n, s->id, (uint64_t)(1 - side));
    }
}

void net_end_process_streams(struct net *n, uint32_t node, uint64_t process_id, bool is_power_cut)
{
    const struct buf *ids = &n->stream_ids_by_node[node];

    for (size_t at = 0; at < ids->len; at += sizeof(uint32_t)) {
        struct net_stream *s = stream_by_id(n, load_u32le(ids->at + at));
        for (int side = 0; side < 2; side++) {
            const struct net_end *e = &s->ends[side];
            if (e->node != node || e->process_id != process_id) continue;
            if (s->pipes[side].is_sender_closed && !e->is_open) continue;
            if (!is_power_cut) {
                /* The kernel closes a killed process's connections, either gracefully or
                 * with a reset. */
                if (prng_chance(&n->prng, 500)) {
                    net_close(n, s, side);
                } else {
                    close_receiver(n, s, side);
                    net_reset_stream(n, s);
                }
                continue;
            }
            close_receiver(n, s, side);
            s->pipes[side].is_sender_closed = true;
            /* A machine that loses power sends nothing. The other end notices by a
             * timeout, or by a reset if that end sends data after the power has returned
             * (see on_chunk_arrival()). */
            const uint64_t timeout_ns = prng_range(&n->prng, 2 * NS_PER_SEC, 20 * NS_PER_SEC);
            timeline_schedule(n->time, n->time->now_ns + timeout_ns, on_reset, n, s->id,
                              (uint64_t)(1 - side));
        }
    }
}

/* ---- dialing ---- */

static void on_dial_failed(void *ctx, uint64_t id, uint64_t refused)
{
    struct net *n = ctx;
    struct net_stream *s = stream_by_id(n, id);

    n->callbacks.on_dial_failed(n->callbacks.ctx, s,
                                refused != 0 ? "connection refused" : "timed out");
}

static void on_dialer_opened(void *ctx, uint64_t id, uint64_t unused)
{
    struct net *n = ctx;
    struct net_stream *s = stream_by_id(n, id);

    (void)unused;
    /* The connection ended before the dialing side learned that it was open, so do not
     * report the connection as opened. */
    if (s->pipes[0].is_sender_closed) return;
    s->ends[0].is_open = true;
    n->callbacks.on_opened(n->callbacks.ctx, s, 0);
    if (s->pipes[1].readable.len > 0) n->callbacks.on_readable(n->callbacks.ctx, s, 0);
    if (s->pipes[1].has_eof_arrived || s->pipes[1].is_sender_closed) on_reset(n, id, 0);
}

static void on_dial_arrival(void *ctx, uint64_t id, uint64_t unused)
{
    struct net *n = ctx;
    struct net_stream *s = stream_by_id(n, id);
    const uint32_t a = s->ends[0].node, b = s->ends[1].node;
    const uint64_t now = n->time->now_ns;

    (void)unused;
    if (is_link_cut(n, a, b) || is_link_cut(n, b, a)) {
        timeline_schedule(n->time, now + 3 * NS_PER_SEC, on_dial_failed, n, id, 0);
        return;
    }
    const enum net_accept_result result = n->callbacks.on_accept(n->callbacks.ctx, s);
    if (result == NET_NO_RESPONSE) {
        timeline_schedule(n->time, now + 3 * NS_PER_SEC, on_dial_failed, n, id, 0);
        return;
    }
    if (result == NET_REFUSED) {
        timeline_schedule(n->time, now + draw_delay_ns(n, s, 1), on_dial_failed, n, id, 1);
        return;
    }
    s->ends[1].is_open = true;
    n->callbacks.on_opened(n->callbacks.ctx, s, 1);
    uint64_t at = now + draw_delay_ns(n, s, 1);
    if (n->has_slow_connects && prng_chance(&n->prng, 20))
        at += prng_below(&n->prng, 3 * NS_PER_SEC);
    s->pipes[1].last_arrival_ns = at;
    timeline_schedule(n->time, at, on_dialer_opened, n, id, 0);
    if (s->pipes[0].has_eof_arrived) n->callbacks.on_closed(n->callbacks.ctx, s, 1);
}

struct net_stream *net_dial(struct net *n, uint32_t node, uint64_t process_id, struct conn_id conn,
                            uint32_t target, bool is_peer)
{
    if (n->n_streams == n->cap) {
        const uint64_t cap = n->cap > 0 ? n->cap * 2 : 64;
        n->streams = mem_resize(n->mem, n->streams, n->cap * sizeof *n->streams,
                                cap * sizeof *n->streams);
        n->cap = cap;
    }
    struct net_stream *s = mem_alloc_zeroed(n->mem, sizeof *s);
    n->streams[n->n_streams++] = s;
    s->id = n->n_streams;
    s->is_peer = is_peer;
    buf_put_u32(&n->stream_ids_by_node[node], (uint32_t)s->id);
    if (target != node) buf_put_u32(&n->stream_ids_by_node[target], (uint32_t)s->id);
    s->ends[0] = (struct net_end){.node = node, .process_id = process_id, .conn = conn};
    s->ends[1] = (struct net_end){.node = target};
    for (int side = 0; side < 2; side++) {
        const uint8_t from = n->region[s->ends[side].node];
        const uint8_t to = n->region[s->ends[1 - side].node];
        s->pipes[side].stream = s;
        if (is_peer && from != to) s->pipes[side].link = &n->links[from][to];
        s->pipes[side].readable = buf_new(n->mem);
        s->pipes[side].partial_frame = buf_new(n->mem);
        s->pipes[side].delayed_frame = buf_new(n->mem);
    }
    timeline_schedule(n->time, n->time->now_ns + draw_delay_ns(n, s, 0), on_dial_arrival, n, s->id,
                      0);
    return s;
}

/* ---- faults ---- */

void net_cut_link(struct net *n, uint32_t from, uint32_t to)
{
    n->n_cuts[from][to]++;
    n->marks[MARK_links_cut]++;
}

void net_heal_link(struct net *n, uint32_t from, uint32_t to)
{
    check(n->n_cuts[from][to] > 0);
    if (--n->n_cuts[from][to] > 0) return;
    for (uint64_t i = 0; i < n->n_streams; i++) {
        struct net_stream *s = n->streams[i];
        for (int side = 0; side < 2; side++) {
            struct net_pipe *p = &s->pipes[side];
            if (!p->is_blocked || s->ends[side].node != from || s->ends[1 - side].node != to)
                continue;
            p->is_blocked = false;
            if (prng_chance(&n->prng, 150)) {
                net_reset_stream(n, s);
                continue;
            }
            /* The link works again. The bytes that were held back arrive after a random
             * delay, which stands for the sender's next TCP retransmission. */
            const uint64_t at = n->time->now_ns + prng_below(&n->prng, 400 * NS_PER_MS);
            for (struct net_chunk *c = p->head; c != p->unsent; c = c->next) {
                if (c->arrives_ns < at) c->arrives_ns = at;
                schedule_arrival(n, s, side, c->arrives_ns);
            }
            if (p->last_arrival_ns < at) p->last_arrival_ns = at;
        }
    }
}

void net_reset_node_streams(struct net *n, uint32_t node)
{
    const uint64_t count = n->n_streams;

    for (uint64_t i = 0; i < count; i++) {
        struct net_stream *s = n->streams[i];
        const bool involves_node = s->ends[0].node == node || s->ends[1].node == node;
        if (involves_node && s->ends[0].is_open && s->ends[1].is_open) net_reset_stream(n, s);
    }
}
