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
    KEPT_BYTES = 256,
    MANY_STREAMS = 4096,
};

struct net_chunk {
    struct net_chunk *next;
    uint64_t arrives_ns;
    size_t len;
    bool end; /* The sender has closed the connection, so no chunk follows. */
    uint8_t bytes[];
};

void net_init(struct net *n, struct mem *mem, struct timeline *time, uint64_t seed)
{
    memset(n, 0, sizeof *n);
    n->mem = mem;
    n->time = time;
    n->prng = prng_seed(seed);
    for (uint32_t i = 0; i < NET_NODES_MAX; i++) {
        n->slow[i] = 1;
        n->streams_of[i] = buf_new(mem);
    }
}

static void chunks_drop(struct net *n, struct net_pipe *p)
{
    while (p->head != NULL) {
        struct net_chunk *c = p->head;
        p->head = c->next;
        mem_free(n->mem, c, sizeof *c + c->len);
    }
    p->tail = p->unsent = NULL;
    p->on_way = p->unsent_bytes = 0;
}

void net_free(struct net *n)
{
    for (uint64_t i = 0; i < n->n_streams; i++) {
        struct net_stream *s = n->streams[i];
        for (int side = 0; side < 2; side++) {
            chunks_drop(n, &s->pipes[side]);
            buf_free(&s->pipes[side].readable);
            buf_free(&s->pipes[side].frames);
            buf_free(&s->pipes[side].late);
        }
        mem_free(n->mem, s, sizeof *s);
    }
    mem_free(n->mem, n->streams, n->cap * sizeof *n->streams);
    for (uint32_t i = 0; i < NET_NODES_MAX; i++)
        buf_free(&n->streams_of[i]);
}

static bool is_cut(const struct net *n, uint32_t from, uint32_t to)
{
    return n->cut[from][to] > 0;
}

/* Returns a random network delay from end `side` of the connection to the other end. The
 * delay is half the round trip of the link, if any, plus a time that is usually near the
 * low end of the configured range. One such time in a hundred is much longer, unless the
 * range has only one value. */
static uint64_t delay(struct net *n, const struct net_stream *s, int side)
{
    const struct net_link *link = s->pipes[side].link;
    const uint64_t a = prng_range(&n->prng, n->low_ns, n->high_ns);
    const uint64_t b = prng_range(&n->prng, n->low_ns, n->high_ns);
    uint64_t d = a < b ? a : b;

    if (prng_chance(&n->prng, 10) && n->low_ns < n->high_ns)
        d += n->high_ns * prng_below(&n->prng, 10);
    d *= (uint64_t)n->slow[s->ends[0].node] * n->slow[s->ends[1].node];
    return d + (link != NULL ? link->rtt_ns / 2 : 0);
}

static struct net_stream *stream_of(const struct net *n, uint64_t id)
{
    check(id > 0 && id <= n->n_streams);
    return n->streams[id - 1];
}

/* ---- delivery ---- */

static void on_arrival(void *ctx, uint64_t id, uint64_t side);

static void schedule(struct net *n, struct net_stream *s, int side, uint64_t at_ns)
{
    timeline_at(n->time, at_ns, on_arrival, n, s->id, (uint64_t)side);
}

/* Breaks a connection whose bytes have gone unacknowledged for too long, like a TCP
 * timeout. */
static void on_patience_over(void *ctx, uint64_t id, uint64_t side)
{
    struct net *n = ctx;
    struct net_stream *s = stream_of(n, id);
    const struct net_pipe *p = &s->pipes[side];

    if (!p->held || n->time->now_ns < p->held_since_ns + 8 * NS_PER_SEC) return;
    net_break(n, s);
}

static void hold(struct net *n, struct net_stream *s, int side)
{
    struct net_pipe *p = &s->pipes[side];

    if (p->held) return;
    p->held = true;
    p->held_since_ns = n->time->now_ns;
    const uint64_t patience = prng_range(&n->prng, 8 * NS_PER_SEC, 40 * NS_PER_SEC);
    timeline_at(n->time, n->time->now_ns + patience, on_patience_over, n, s->id, (uint64_t)side);
}

static void end_of_bytes(struct net *n, struct net_stream *s, int side)
{
    s->pipes[side].end_arrived = true;
    if (s->ends[1 - side].open) n->user.closed(n->user.ctx, s, 1 - side);
}

static void on_arrival(void *ctx, uint64_t id, uint64_t from_side)
{
    struct net *n = ctx;
    struct net_stream *s = stream_of(n, id);
    const int side = (int)from_side;
    struct net_pipe *p = &s->pipes[side];
    bool news = false, ended = false;

    if (p->head == p->unsent || p->held) return;
    if (is_cut(n, s->ends[side].node, s->ends[1 - side].node)) {
        hold(n, s, side);
        return;
    }
    while (p->head != p->unsent && !ended) {
        struct net_chunk *c = p->head;
        check(c != NULL);
        if (c->arrives_ns > n->time->now_ns) break;
        p->head = c->next;
        if (p->head == NULL) p->tail = NULL;
        p->on_way -= c->len;
        if (!p->deaf) buf_put(&p->readable, c->bytes, c->len);
        news = news || c->len > 0;
        ended = c->end;
        mem_free(n->mem, c, sizeof *c + c->len);
    }
    if (news && !p->deaf && s->ends[1 - side].open) n->user.readable(n->user.ctx, s, 1 - side);
    if (ended)
        end_of_bytes(n, s, side);
    else if (p->deaf && news && n->user.has_power(n->user.ctx, s->ends[1 - side].node))
        /* The receiver has closed the connection, so the receiver's kernel replies with a
         * reset. */
        net_break(n, s);
}

/* ---- links between regions ---- */

uint64_t net_space(const struct net_stream *s, int side)
{
    const struct net_pipe *p = &s->pipes[side];
    const bool is_distant = p->link != NULL && p->link->rtt_ns > 0;
    const uint64_t window = is_distant ? DISTANT_WINDOW_BYTES : WINDOW_BYTES;
    const uint64_t used = p->on_way + p->readable.len;

    if (used >= window || p->unsent_bytes >= UNSENT_BYTES_MAX) return 0;
    if (!is_distant || window - used < UNSENT_BYTES_MAX - p->unsent_bytes) return window - used;
    return UNSENT_BYTES_MAX - p->unsent_bytes;
}

/* Notifies a sender that waits for space. Like the kernel, this function waits until half
 * of the socket buffer is free. */
static void wake_sender(struct net *n, struct net_stream *s, int side)
{
    struct net_pipe *p = &s->pipes[side];

    if (!p->sender_waits || net_space(s, side) == 0 || p->unsent_bytes > UNSENT_BYTES_MAX / 2)
        return;
    p->sender_waits = false;
    if (s->ends[side].open) n->user.writable(n->user.ctx, s, side);
}

static int side_of(const struct net_pipe *p)
{
    return (int)(p - p->stream->pipes);
}

/* Moves the pipe's first unsent chunk out of the socket buffer at the time `at_ns`, and
 * schedules its arrival. */
static void depart(struct net *n, struct net_pipe *p, uint64_t at_ns)
{
    struct net_chunk *c = p->unsent;
    const uint64_t arrives = at_ns + delay(n, p->stream, side_of(p));

    p->unsent = c->next;
    p->unsent_bytes -= c->len;
    if (arrives > p->arrival_ns) p->arrival_ns = arrives;
    c->arrives_ns = p->arrival_ns;
    schedule(n, p->stream, side_of(p), c->arrives_ns);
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
        link->bytes += len;
        if (link->mbit > 0) link->busy_until_ns += len * 8000 / link->mbit;
        depart(n, p, link->busy_until_ns);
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
        wake_sender(n, p->stream, side_of(p));
    }
    if (link->first == NULL || link->is_scheduled) return;
    link->is_scheduled = true;
    timeline_at(n->time, link->busy_until_ns, on_link_free, n, from, to);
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

static void put_on_way(struct net *n, struct net_stream *s, int side, const uint8_t *at, size_t len,
                       bool end)
{
    struct net_pipe *p = &s->pipes[side];
    struct net_chunk *c = mem_alloc(n->mem, sizeof *c + len);

    c->next = NULL;
    c->len = len;
    c->end = end;
    if (len > 0) memcpy(c->bytes, at, len);
    p->on_way += len;
    p->unsent_bytes += len;
    if (p->unsent == NULL) p->unsent = c;
    if (p->tail != NULL)
        p->tail->next = c;
    else
        p->head = c;
    p->tail = c;
    if (p->link == NULL) {
        depart(n, p, n->time->now_ns);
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
        put_on_way(n, s, side, b.at, len, false);
        b = (struct bytes){b.at + len, b.len - len};
    }
}

/* ---- frames ---- */

/* Returns whether the frame contains only Raft messages. */
static bool may_be_tampered(struct bytes whole)
{
    struct frame f;
    size_t used, want;
    struct message m;

    if (frame_decode(whole, &used, &want, &f) != FRAME_OK) return false;
    if (f.kind != FRAME_BATCH) return false;
    struct cursor c = cursor_of(f.body);
    for (;;) {
        const enum message_result r = message_decode(&c, &m);
        if (r != MESSAGE_OK) return r == MESSAGE_END;
        if (m.kind != MESSAGE_RAFT) return false;
    }
}

static void late_goes(struct net *n, struct net_stream *s, int side)
{
    struct net_pipe *p = &s->pipes[side];

    if (p->late.len == 0) return;
    send_raw(n, s, side, buf_bytes(&p->late));
    p->late.len = 0;
}

static void send_frame(struct net *n, struct net_stream *s, int side, struct bytes whole)
{
    struct net_pipe *p = &s->pipes[side];
    const bool tamper = prng_chance(&n->prng, n->frames_per_thousand) && may_be_tampered(whole);

    if (p->late.len > 0 && p->late_by-- == 0) late_goes(n, s, side);
    if (!tamper) {
        send_raw(n, s, side, whole);
        return;
    }
    switch (prng_below(&n->prng, 3)) {
    case 0: n->marks[MARK_frames_dropped]++; break;
    case 1:
        n->marks[MARK_frames_doubled]++;
        send_raw(n, s, side, whole);
        send_raw(n, s, side, whole);
        break;
    default:
        late_goes(n, s, side);
        n->marks[MARK_frames_late]++;
        buf_put(&p->late, whole.at, whole.len);
        p->late_by = (uint32_t)prng_range(&n->prng, 1, 4);
    }
}

static void send_framed(struct net *n, struct net_stream *s, int side, struct bytes b)
{
    struct net_pipe *p = &s->pipes[side];

    buf_put(&p->frames, b.at, b.len);
    size_t done = 0;
    while (p->frames.len - done >= 4) {
        const uint32_t len = load_u32le(p->frames.at + done);
        if (len < FRAME_HEADER_BYTES || p->frames.len - done < len) break;
        send_frame(n, s, side, (struct bytes){p->frames.at + done, len});
        done += len;
    }
    buf_remove_prefix(&p->frames, done);
}

/* ---- sending, reading and closing ---- */

size_t net_send(struct net *n, struct net_stream *s, int side, struct bytes bytes)
{
    struct net_pipe *p = &s->pipes[side];
    const uint64_t room = net_space(s, side);
    size_t len = bytes.len < room ? bytes.len : (size_t)room;

    p->sender_waits = len < bytes.len;
    if (len == 0 || p->ended) return len;
    const struct bytes taken = {bytes.at, len};
    if (!s->peer || !n->by_frames) {
        send_raw(n, s, side, taken);
        return len;
    }
    send_framed(n, s, side, taken);
    /* A frame departs only when it is complete. If the frame is larger than the window, no
     * arrival would wake the sender, so the pipe takes more bytes now. */
    while (p->sender_waits && p->on_way == 0 && p->readable.len == 0) {
        const size_t more = bytes.len - len < room ? bytes.len - len : (size_t)room;
        send_framed(n, s, side, (struct bytes){bytes.at + len, more});
        len += more;
        p->sender_waits = len < bytes.len;
    }
    return len;
}

void net_took(struct net *n, struct net_stream *s, int side, size_t len)
{
    struct buf *readable = net_readable(s, side);

    buf_remove_prefix(readable, len);
    /* A large cluster has too many connections for each to keep a buffer. */
    if (readable->len == 0 && readable->cap > KEPT_BYTES && n->n_streams > MANY_STREAMS)
        buf_free(readable);
    wake_sender(n, s, 1 - side);
}

static void go_deaf(struct net *n, struct net_stream *s, int side)
{
    struct net_pipe *p = &s->pipes[1 - side];

    s->ends[side].open = false;
    p->deaf = true;
    buf_free(&p->readable);
    p->readable.mem = n->mem;
}

void net_close(struct net *n, struct net_stream *s, int side)
{
    go_deaf(n, s, side);
    net_shut(n, s, side);
}

void net_shut(struct net *n, struct net_stream *s, int side)
{
    struct net_pipe *p = &s->pipes[side];

    if (p->ended) return;
    send_raw(n, s, side, buf_bytes(&p->frames));
    p->frames.len = 0;
    p->ended = true;
    put_on_way(n, s, side, NULL, 0, true);
}

static void on_reset(void *ctx, uint64_t id, uint64_t side)
{
    struct net *n = ctx;
    struct net_stream *s = stream_of(n, id);

    if (s->ends[side].open) n->user.closed(n->user.ctx, s, (int)side);
}

void net_break(struct net *n, struct net_stream *s)
{
    if (s->pipes[0].ended && s->pipes[1].ended) return;
    n->marks[MARK_streams_broken]++;
    for (int side = 0; side < 2; side++) {
        struct net_pipe *p = &s->pipes[side];
        p->ended = true;
        /* Bytes in transit are lost. */
        chunks_drop(n, p);
        const uint64_t soon = n->time->now_ns + delay(n, s, side);
        timeline_at(n->time, soon, on_reset, n, s->id, (uint64_t)(1 - side));
    }
}

void net_incarnation_ended(struct net *n, uint32_t node, uint64_t process, bool power)
{
    const struct buf *ids = &n->streams_of[node];

    for (size_t at = 0; at < ids->len; at += sizeof(uint32_t)) {
        struct net_stream *s = stream_of(n, load_u32le(ids->at + at));
        for (int side = 0; side < 2; side++) {
            const struct net_end *e = &s->ends[side];
            if (e->node != node || e->process != process) continue;
            if (s->pipes[side].ended && !e->open) continue;
            if (!power) {
                /* The kernel closes a killed process's connections, either gracefully or
                 * with a reset. */
                if (prng_chance(&n->prng, 500)) {
                    net_close(n, s, side);
                } else {
                    go_deaf(n, s, side);
                    net_break(n, s);
                }
                continue;
            }
            go_deaf(n, s, side);
            s->pipes[side].ended = true;
            /* A machine that loses power sends nothing. The other end notices by a
             * timeout, or by a reset if that end sends data after the power has returned
             * (see on_arrival()). */
            const uint64_t patience = prng_range(&n->prng, 2 * NS_PER_SEC, 20 * NS_PER_SEC);
            timeline_at(n->time, n->time->now_ns + patience, on_reset, n, s->id,
                        (uint64_t)(1 - side));
        }
    }
}

/* ---- dialing ---- */

static void on_dial_failed(void *ctx, uint64_t id, uint64_t refused)
{
    struct net *n = ctx;
    struct net_stream *s = stream_of(n, id);

    n->user.failed(n->user.ctx, s, refused != 0 ? "connection refused" : "timed out");
}

static void on_dialer_opened(void *ctx, uint64_t id, uint64_t unused)
{
    struct net *n = ctx;
    struct net_stream *s = stream_of(n, id);

    (void)unused;
    /* The connection ended before the dialing side learned that it was open, so do not
     * report the connection as opened. */
    if (s->pipes[0].ended) return;
    s->ends[0].open = true;
    n->user.opened(n->user.ctx, s, 0);
    if (s->pipes[1].readable.len > 0) n->user.readable(n->user.ctx, s, 0);
    if (s->pipes[1].end_arrived || s->pipes[1].ended) on_reset(n, id, 0);
}

static void on_dial_arrives(void *ctx, uint64_t id, uint64_t unused)
{
    struct net *n = ctx;
    struct net_stream *s = stream_of(n, id);
    const uint32_t a = s->ends[0].node, b = s->ends[1].node;
    const uint64_t now = n->time->now_ns;

    (void)unused;
    if (is_cut(n, a, b) || is_cut(n, b, a)) {
        timeline_at(n->time, now + 3 * NS_PER_SEC, on_dial_failed, n, id, 0);
        return;
    }
    const enum net_accept_result answer = n->user.accept(n->user.ctx, s);
    if (answer == NET_NOBODY) {
        timeline_at(n->time, now + 3 * NS_PER_SEC, on_dial_failed, n, id, 0);
        return;
    }
    if (answer == NET_REFUSED) {
        timeline_at(n->time, now + delay(n, s, 1), on_dial_failed, n, id, 1);
        return;
    }
    s->ends[1].open = true;
    n->user.opened(n->user.ctx, s, 1);
    uint64_t at = now + delay(n, s, 1);
    if (prng_chance(&n->prng, 20)) at += prng_below(&n->prng, 3 * NS_PER_SEC);
    s->pipes[1].arrival_ns = at;
    timeline_at(n->time, at, on_dialer_opened, n, id, 0);
    if (s->pipes[0].end_arrived) n->user.closed(n->user.ctx, s, 1);
}

struct net_stream *net_dial(struct net *n, uint32_t node, uint64_t process, struct conn_id conn,
                            uint32_t target, bool peer)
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
    s->peer = peer;
    buf_put_u32(&n->streams_of[node], (uint32_t)s->id);
    if (target != node) buf_put_u32(&n->streams_of[target], (uint32_t)s->id);
    s->ends[0] = (struct net_end){.node = node, .process = process, .conn = conn};
    s->ends[1] = (struct net_end){.node = target};
    for (int side = 0; side < 2; side++) {
        const uint8_t from = n->region[s->ends[side].node];
        const uint8_t to = n->region[s->ends[1 - side].node];
        s->pipes[side].stream = s;
        if (peer && from != to) s->pipes[side].link = &n->links[from][to];
        s->pipes[side].readable = buf_new(n->mem);
        s->pipes[side].frames = buf_new(n->mem);
        s->pipes[side].late = buf_new(n->mem);
    }
    timeline_at(n->time, n->time->now_ns + delay(n, s, 0), on_dial_arrives, n, s->id, 0);
    return s;
}

/* ---- faults ---- */

void net_cut(struct net *n, uint32_t from, uint32_t to)
{
    n->cut[from][to]++;
    n->marks[MARK_links_cut]++;
}

void net_mend(struct net *n, uint32_t from, uint32_t to)
{
    check(n->cut[from][to] > 0);
    if (--n->cut[from][to] > 0) return;
    for (uint64_t i = 0; i < n->n_streams; i++) {
        struct net_stream *s = n->streams[i];
        for (int side = 0; side < 2; side++) {
            struct net_pipe *p = &s->pipes[side];
            if (!p->held || s->ends[side].node != from || s->ends[1 - side].node != to) continue;
            p->held = false;
            if (prng_chance(&n->prng, 150)) {
                net_break(n, s);
                continue;
            }
            /* The link works again. The bytes that were held back arrive after a random
             * delay, which stands for the sender's next TCP retransmission. */
            const uint64_t at = n->time->now_ns + prng_below(&n->prng, 400 * NS_PER_MS);
            for (struct net_chunk *c = p->head; c != p->unsent; c = c->next) {
                if (c->arrives_ns < at) c->arrives_ns = at;
                schedule(n, s, side, c->arrives_ns);
            }
            if (p->arrival_ns < at) p->arrival_ns = at;
        }
    }
}

void net_break_all_of(struct net *n, uint32_t node)
{
    const uint64_t count = n->n_streams;

    for (uint64_t i = 0; i < count; i++) {
        struct net_stream *s = n->streams[i];
        const bool there = s->ends[0].node == node || s->ends[1].node == node;
        if (there && s->ends[0].open && s->ends[1].open) net_break(n, s);
    }
}
