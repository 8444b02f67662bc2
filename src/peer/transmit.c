/* SPDX-License-Identifier: Apache-2.0 */
/* Writes and limits the data frames of a connection. See transmit.h. */
#include "base/mutation.h"
#include "peer/peer_state.h"

enum {
    CLASSIFY_MS = 100,
    LONG_RTT_MS = 5,
    /* Two limits on a connection's bulk data per event loop iteration, or buffered while its socket
     * is full. The second applies to a long-distance link to an older server, which sends no
     * flow-control receipts. Small messages may exceed the limits by an eighth. */
    OUTPUT_BYTES_MAX = 1 << 20,
    WINDOWLESS_OUTPUT_BYTES_MAX = 128 << 10,
    /* A link with a round trip of at least COMBINE_RTT_MS gets at most one small batch per
     * COMBINE_MS. Each batch costs a system call and a flush of the compressor. */
    COMBINE_RTT_MS = 40,
    COMBINE_MS = 1,
    COMBINE_BYTES = 32 << 10,
    COMPRESS_MIN_BYTES = 48,
    /* With --compress auto, a server compresses at most this much for links that could
     * carry the data uncompressed. That is about 5 % of the event loop's time. */
    COMPRESS_BYTES_PER_S = 16 << 20,
    /* The compressors of all connections use at most 1/COMPRESSORS_MEMORY_DIVISOR of the memory
     * limit. */
    COMPRESSORS_MEMORY_DIVISOR = 16,
};

void transmit_free(struct server *s, struct transmit *t)
{
    if (t->window != NULL) mem_free(s->mem, t->window, sizeof *t->window);
    s->peer->n_compressors -= t->compressor != NULL;
    compressor_free(t->compressor);
}

static void classify_link(struct server *s, struct peer_conn *c)
{
    struct transmit *t = &c->transmit;
    const struct peer *p = peer_find(s, c->id);
    const uint64_t rtt_ns = peer_rtt_ns(s, c->id);
    const uint32_t mode = s->config.limits.compress;
    const bool is_remote = !meta_same_region(&s->meta, s->identity.server, c->id);
    const bool is_direct = !peer_conn_is_tunnel(c);
    const bool is_supported = c->feature >= META_FEATURE_SLOW_LINK &&
                              c->announced_feature >= META_FEATURE_SLOW_LINK;

    t->classify_at.ns = s->now.ns + CLASSIFY_MS * NS_PER_MS;
    if (p == NULL || p->send_conn != c) return;
    t->has_seen_short_rtt |= rtt_ns != 0 && rtt_ns < LONG_RTT_MS * NS_PER_MS;
    t->is_long_link = is_remote || !is_direct || (rtt_ns != 0 && !t->has_seen_short_rtt);
    t->combines_batches = t->is_long_link && is_direct && rtt_ns >= COMBINE_RTT_MS * NS_PER_MS;
    t->compresses = is_supported && is_direct &&
                    (mode == COMPRESS_YES || (mode == COMPRESS_AUTO && is_remote));
    t->has_window = is_supported && t->is_long_link;
    if (!t->has_window || t->window != NULL) return;
    t->window = mem_alloc(s->mem, sizeof *t->window);
    window_init(t->window, rtt_ns);
}

void transmit_begin_flush(struct server *s, struct peer_conn *c)
{
    struct transmit *t = &c->transmit;

    if (c->state != PEER_UP || c->id.v == 0) return;
    if (s->now.ns >= t->classify_at.ns) classify_link(s, c);
    if (t->has_window) window_tick(t->window, s->now, s->wall);
}

/* ---- space ---- */

static uint64_t output_bytes_max(const struct transmit *t)
{
    return t->is_long_link && !t->has_window ? WINDOWLESS_OUTPUT_BYTES_MAX : OUTPUT_BYTES_MAX;
}

/* Returns `space`, capped so that the connection's output stays within `output_max` bytes. */
static uint64_t limit_space(const struct server *s, const struct peer_conn *c, uint64_t space,
                            uint64_t output_max)
{
    const uint64_t written = c->transmit.iteration_bytes;
    const uint64_t used = c->out.len > written ? c->out.len : written;

    if (IS_MUTANT(s->config.mutant, no_backpressure)) return UINT64_MAX;
    if (used >= output_max) return 0;
    return space < output_max - used ? space : output_max - used;
}

uint64_t transmit_bulk_space(const struct server *s, const struct peer_conn *c)
{
    const struct transmit *t = &c->transmit;

    return limit_space(s, c, t->has_window ? window_bulk_space(t->window, s->now) : UINT64_MAX,
                       output_bytes_max(t));
}

uint64_t transmit_small_space(const struct server *s, const struct peer_conn *c)
{
    const struct transmit *t = &c->transmit;

    return limit_space(s, c, t->has_window ? window_small_space(t->window) : UINT64_MAX,
                       output_bytes_max(t) + output_bytes_max(t) / 8);
}

bool transmit_window_is_open(const struct server *s, const struct peer_conn *c)
{
    return !c->transmit.has_window || window_bulk_space(c->transmit.window, s->now) > 0;
}

bool transmit_is_starved(const struct server *s, const struct peer_conn *c,
                         struct instant last_progress_at)
{
    const struct transmit *t = &c->transmit;

    return t->has_window && c->out.len < OUTPUT_BYTES_MAX &&
           t->receipt_at.ns > last_progress_at.ns + 2 * t->window->rtt_ns &&
           s->now.ns > last_progress_at.ns + 4 * WINDOW_QUEUE_MS * NS_PER_MS;
}

uint64_t transmit_slice_bytes(const struct peer_conn *c)
{
    return c->transmit.has_window ? window_slice_bytes(c->transmit.window) : PIECE_BYTES_MAX;
}

bool transmit_delays_batch(const struct server *s, const struct peer_conn *c, size_t bytes)
{
    return s->now.ns < c->transmit.batch_at.ns && bytes < COMBINE_BYTES &&
           !send_queues_have_messages(&c->queues) && s->phase == PHASE_RUNNING;
}

/* ---- marks and receipts ---- */

static void send_mark_if_due(struct server *s, struct peer_conn *c)
{
    struct transmit *t = &c->transmit;

    if (!t->has_window || !window_mark_is_due(t->window, s->now)) return;
    const size_t at = peer_frame_begin(s, c, FRAME_MARK, &c->out);
    buf_put_u64(&c->out, window_add_mark(t->window, s->now, send_queues_have_messages(&c->queues)));
    frame_end(&c->out, at);
}

void transmit_end_flush(struct server *s, struct peer_conn *c)
{
    struct transmit *t = &c->transmit;

    t->iteration_bytes = 0;
    send_mark_if_due(s, c);
    if (t->mark_to_confirm == 0) return;
    const size_t at = peer_frame_begin(s, c, FRAME_RECEIPT, &c->out);
    buf_put_u64(&c->out, t->mark_to_confirm);
    buf_put_u64(&c->out, s->now.ns);
    frame_end(&c->out, at);
    t->mark_to_confirm = 0;
}

bool transmit_on_mark_or_receipt(struct server *s, struct peer_conn *c, const struct frame *f)
{
    struct transmit *t = &c->transmit;
    struct cursor in = cursor_of(f->body);
    uint64_t number, their_ns;

    if (!get_u64(&in, &number) || number == 0) return false;
    if (f->kind == FRAME_MARK) {
        t->mark_to_confirm = number;
        return cursor_remaining(&in) == 0;
    }
    t->receipt_at = s->now;
    return get_u64(&in, &their_ns) && cursor_remaining(&in) == 0 && t->window != NULL &&
           window_on_receipt(t->window, number, their_ns, s->now);
}

/* ---- data frames ---- */

/* Returns whether the memory limit allows one more compressor. The write throttle cannot
 * free compressors, so they must leave nearly all memory to the data. */
static bool may_add_compressor(const struct server *s)
{
    return s->mem->limit == 0 || (s->peer->n_compressors + 1) * compressor_bytes() <=
                                     s->mem->limit / COMPRESSORS_MEMORY_DIVISOR;
}

/* Returns whether to compress a frame, and counts the frame against the server's compression rate
 * limit. s->peer->compressed_until is when all frames so far would be finished at that rate. That
 * time may be up to a second ahead, which allows bursts. */
static bool should_compress(struct server *s, const struct transmit *t, size_t bytes)
{
    struct instant *until = &s->peer->compressed_until;

    if (!t->compresses || bytes < COMPRESS_MIN_BYTES) return false;
    if (t->compressor == NULL && !may_add_compressor(s)) return false;
    if (s->config.limits.compress == COMPRESS_YES) return true;
    if (t->has_window && window_is_link_congested(t->window)) return true;
    if (until->ns > s->now.ns + NS_PER_SEC) return false;
    if (until->ns < s->now.ns) *until = s->now;
    until->ns += bytes * NS_PER_SEC / COMPRESS_BYTES_PER_S;
    return true;
}

static void write_data_frame(struct server *s, struct peer_conn *c, enum frame_kind kind,
                             struct bytes first, struct bytes rest)
{
    struct transmit *t = &c->transmit;
    struct peer *p = peer_find(s, c->id);
    const size_t len = first.len + rest.len;
    const bool compresses = should_compress(s, t, len);
    const size_t at = peer_frame_begin(s, c, compresses ? FRAME_COMPRESSED : kind, &c->out);

    if (compresses) {
        if (t->compressor == NULL) {
            t->compressor = compressor_new(s->mem);
            s->peer->n_compressors++;
        }
        compressor_compress(t->compressor, kind, first, rest, &c->out);
    } else {
        buf_put(&c->out, first.at, first.len);
        buf_put(&c->out, rest.at, rest.len);
    }
    frame_end(&c->out, at);
    t->iteration_bytes += FRAME_HEADER_BYTES + len;
    if (p != NULL) p->traffic[PEER_SENT] += c->out.len - at;
    if (p != NULL) p->traffic[PEER_SENT_UNCOMPRESSED] += FRAME_HEADER_BYTES + len;
    if (t->has_window) window_on_sent(t->window, c->out.len - at);
    if (t->combines_batches) t->batch_at.ns = s->now.ns + COMBINE_MS * NS_PER_MS;
    send_mark_if_due(s, c);
}

void transmit_batch(struct server *s, struct peer_conn *c, struct bytes messages)
{
    write_data_frame(s, c, FRAME_BATCH, BYTES_OF(""), messages);
}

void transmit_piece(struct server *s, struct peer_conn *c, const struct piece *piece)
{
    uint8_t head[PIECE_HEADER_BYTES];

    piece_encode_header(head, piece);
    write_data_frame(s, c, FRAME_PIECE, (struct bytes){head, sizeof head}, piece->bytes);
}
