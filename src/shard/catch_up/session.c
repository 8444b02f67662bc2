/* SPDX-License-Identifier: Apache-2.0 */
/* One end of a catch-up. See session.h. */
#include "shard/catch_up/session.h"

#include "base/rtt.h"
#include "meta/meta.h"
#include "shard/catch_up/channel.h"
#include "shard/rtt.h"
#include "shard/shard_internal.h"

enum {
    /* The window over a long distance. The extra megabyte keeps 8 MB in flight, although
     * the limit rises in steps and an incomplete edit cannot be consumed. */
    WINDOW_BYTES = 9 << 20,
    DISTANT_MS = 2,
    /* The window when memory is scarce. It holds one step of the limit and the longest edit. */
    WINDOW_SMALL_BYTES = CHANNEL_WINDOW_MIN / 2,
    /* A window is used while this many such windows fit into free memory. */
    WINDOWS_FREE = 4,
    /* Data that a session produces in advance takes at most this part of the free memory,
     * and between the two sizes. The server copies sent data several times. */
    AHEAD_PART = 16,
    AHEAD_MIN_BYTES = 64 << 10,
    AHEAD_MAX_BYTES = CHANNEL_WINDOW_MIN / 2,
    /* The encoder checks for space after this much work, which yields about 64 KB. */
    ENCODE_UNITS = 64,
    KEEPALIVE_MS = 250,
    RATE_RETRY_MS = 25,
    PATIENCE_MS = 20000,
    PATIENCE_ROUND_TRIPS = 40,
    /* A peer that replies but makes no progress may be waiting for its disk. The wait is
     * limited, because a transfer pins the log and a reader of the storage engine. */
    STUCK_MS = 300000,
    /* The work in one event loop iteration, if the server has no budget or none is left. */
    UNBUDGETED_UNITS = 4096,
    SHARE_UNITS_MIN = 8,
};

struct catch_up {
    struct shard *shard;
    struct catch_up_config config;
    struct channel channel;
    struct range_encoder encoder;
    /* The sender validates summaries on arrival. These are the number of validated bytes
     * at the front of the incoming stream, and the end of the last validated range. */
    size_t checked;
    struct range_position checked_end;
    struct range_summarizer summarizer;
    struct range_decoder decoder;
    uint64_t bytes_sent, bytes_received;
    struct instant heard, moved, last_sent;
    bool has_heard, is_malformed;
    bool is_paced; /* The rate limit delays the next message. */
};

bool catch_up_is_supported(const struct shard *s)
{
    const struct meta *m = s->config.meta;

    return s->config.snapshot_range_bytes > 0 &&
           (m == NULL || m->cluster.feature >= META_FEATURE_CATCH_UP);
}

uint64_t catch_up_patience_ns(const struct shard *s, struct server_id peer)
{
    return rtt_timeout_ns(PATIENCE_MS * NS_PER_MS, PATIENCE_ROUND_TRIPS,
                          shard_peer_rtt_ns(s, peer));
}

/* Returns how many bytes may be unacknowledged, or received and not consumed. */
static uint64_t window(const struct catch_up *c)
{
    const struct shard *s = c->shard;
    const bool is_distant = shard_peer_rtt_ns(s, c->config.peer) >= DISTANT_MS * NS_PER_MS;
    const size_t largest = mem_available_bytes(s->config.mem) / WINDOWS_FREE;

    if (is_distant && largest >= WINDOW_BYTES) return WINDOW_BYTES;
    return largest >= CHANNEL_WINDOW_MIN ? CHANNEL_WINDOW_MIN : WINDOW_SMALL_BYTES;
}

struct catch_up *catch_up_new(struct shard *s, const struct catch_up_config *config)
{
    struct mem *mem = s->config.mem;
    const uint32_t range_bytes = s->config.snapshot_range_bytes;
    struct catch_up *c = mem_alloc_zeroed(mem, sizeof *c);

    c->shard = s;
    c->config = *config;
    c->heard = c->moved = c->last_sent = s->now;
    c->channel = channel_new(mem, config->is_initiator);
    channel_consume(&c->channel, 0, window(c));
    c->encoder = range_encoder_new(mem, config->records, config->seed);
    c->encoder.omit = config->omit;
    c->encoder.bug_same = s->config.bug_range_same;
    c->encoder.bug_resent = s->config.bug_range_resent;
    c->summarizer = range_summarizer_new(mem, config->old[0], range_bytes, config->seed);
    c->decoder = range_decoder_new(mem, config->old[1], range_bytes, config->seed,
                                   config->record_bytes_max);
    return c;
}

void catch_up_free(struct catch_up *c)
{
    if (c == NULL) return;
    channel_free(&c->channel);
    range_encoder_free(&c->encoder);
    buf_free(&c->summarizer.range);
    range_decoder_free(&c->decoder);
    mem_free(c->shard->config.mem, c, sizeof *c);
}

/* ---- messages ---- */

static bool check_summaries(struct catch_up *c)
{
    const struct bytes all = byte_queue_bytes(&c->channel.in);

    if (all.len == c->checked) return true;
    struct cursor in = cursor_of((struct bytes){all.at + c->checked, all.len - c->checked});
    if (!range_check_summaries(&in, c->channel.in_ended, &c->checked_end)) return false;
    c->checked = all.len - cursor_remaining(&in);
    return true;
}

bool catch_up_receive(struct catch_up *c, struct bytes message)
{
    struct shard *s = c->shard;
    struct channel *channel = &c->channel;
    const uint64_t before = channel->received + channel->acked + channel->peer_progress;

    if (c->is_malformed || !channel_receive(channel, message) ||
        (c->config.is_sender && !check_summaries(c))) {
        c->is_malformed = true;
        return false;
    }
    c->has_heard = true;
    c->heard = s->now;
    if (channel->received + channel->acked + channel->peer_progress != before) c->moved = s->now;
    c->bytes_received += message.len;
    if (s->config.counts != NULL) s->config.counts->snapshot_bytes_received += message.len;
    return true;
}

void catch_up_repeat(struct catch_up *c)
{
    c->heard = c->shard->now;
    c->channel.must_send = true;
}

bool catch_up_has_heard(const struct catch_up *c)
{
    return c->has_heard;
}

static struct instant keepalive_at(const struct catch_up *c)
{
    return (struct instant){c->last_sent.ns + KEEPALIVE_MS * NS_PER_MS};
}

bool catch_up_next_message(struct catch_up *c, uint64_t *space, struct buf *out)
{
    struct shard *s = c->shard;
    const size_t before = out->len;
    uint64_t len = *space > 0 ? channel_sendable(&c->channel) : 0;

    /* While earlier messages wait for a slow link, the peer cannot reply to them. */
    if (*space == 0) c->heard = c->last_sent = s->now;
    if (len > s->config.snapshot_piece_bytes) len = s->config.snapshot_piece_bytes;
    c->is_paced = len > 0 && !transfer_rate_take(s, len);
    if (c->is_paced) len = 0;
    if (len == 0 && !channel_is_due(&c->channel) &&
        !(c->config.is_initiator && s->now.ns >= keepalive_at(c).ns))
        return false;

    channel_put_message(&c->channel, (size_t)len, out);
    const uint64_t size = out->len - before;
    *space -= size < *space ? size : *space;
    c->last_sent = s->now;
    c->bytes_sent += size;
    if (s->config.counts != NULL) s->config.counts->snapshot_bytes_sent += size;
    return true;
}

/* ---- work ---- */

/* Returns how many bytes of unsent edits may wait. */
static uint64_t ahead_bytes(const struct catch_up *c)
{
    const size_t part = mem_available_bytes(c->shard->config.mem) / AHEAD_PART;

    if (part < AHEAD_MIN_BYTES) return AHEAD_MIN_BYTES;
    return part < AHEAD_MAX_BYTES ? part : AHEAD_MAX_BYTES;
}

/* Returns how many bytes of decoded records may wait. They are copied less often. */
static uint64_t decoded_bytes_max(const struct catch_up *c)
{
    return 2 * ahead_bytes(c);
}

/* Returns whether the outgoing stream needs more data. Data is produced only shortly
 * before it can be sent, so a slow link does not fill the window. */
static bool wants_output(const struct catch_up *c)
{
    const struct channel *channel = &c->channel;
    const uint64_t queued = byte_queue_len(&channel->out);

    return !channel->out_ended && queued < window(c) &&
           queued - (channel->sent - channel->acked) < ahead_bytes(c);
}

static bool can_encode(const struct catch_up *c)
{
    return wants_output(c) && (c->encoder.omit > 0 || c->encoder.state != RANGE_AWAITED ||
                               c->checked > 0 || c->channel.in_ended);
}

static bool can_summarize(const struct catch_up *c)
{
    return wants_output(c) && !c->channel.in_ended;
}

static bool can_decode(const struct catch_up *c)
{
    return range_can_decode(&c->decoder, byte_queue_bytes(&c->channel.in), decoded_bytes_max(c));
}

bool catch_up_can_work(const struct catch_up *c)
{
    if (c->is_malformed || c->decoder.has_failed) return false;
    return c->config.is_sender ? can_encode(c) : can_summarize(c) || can_decode(c);
}

static uint64_t encode_step(struct catch_up *c, uint64_t units)
{
    struct channel *channel = &c->channel;
    struct cursor in = cursor_of((struct bytes){byte_queue_bytes(&channel->in).at, c->checked});
    const uint64_t used = range_encode(&c->encoder, &in, channel->in_ended, units,
                                       &channel->out.buf);

    channel_consume(channel, c->checked - cursor_remaining(&in), window(c));
    c->checked = cursor_remaining(&in);
    channel->out_ended = c->encoder.is_done;
    return used;
}

/* Encodes for about `units` of work, or until enough edits wait to be sent. */
static uint64_t encode(struct catch_up *c, uint64_t units)
{
    uint64_t used = 0;

    while (used < units && can_encode(c))
        used += encode_step(c, units - used < ENCODE_UNITS ? units - used : ENCODE_UNITS);
    return used;
}

static uint64_t summarize(struct catch_up *c, uint64_t units)
{
    const uint64_t used = range_summarize(&c->summarizer, units, &c->channel.out.buf);

    c->channel.out_ended = c->summarizer.is_done;
    return used;
}

static uint64_t decode(struct catch_up *c, uint64_t units)
{
    struct shard_counts *counts = c->shard->config.counts;
    const struct bytes edits = byte_queue_bytes(&c->channel.in);
    const uint64_t reused = c->decoder.reused;
    struct cursor in = cursor_of(edits);
    const uint64_t used = range_decode(&c->decoder, &in, units, decoded_bytes_max(c));

    channel_consume(&c->channel, edits.len - cursor_remaining(&in), window(c));
    if (counts != NULL) counts->snapshot_bytes_reused += c->decoder.reused - reused;
    return used;
}

uint64_t catch_up_work(struct catch_up *c, uint64_t units)
{
    if (!catch_up_can_work(c)) return 0;

    /* Summaries come before edits, because the sender waits for the summaries. */
    const uint64_t used = c->config.is_sender ? encode(c, units)
                          : can_summarize(c)  ? summarize(c, units)
                                              : decode(c, units);
    c->channel.progress += used;
    c->moved = c->shard->now;
    return used;
}

/* Each session uses half of the iteration's remaining scan budget, but at least
 * SHARE_UNITS_MIN. The total stays near the budget, and every session makes progress. */
void catch_up_work_share(struct catch_up *c)
{
    struct shard_work *work = c->shard->config.work;
    const uint64_t share = work == NULL ? UNBUDGETED_UNITS : work->scan_left / 2;
    const uint64_t used = catch_up_work(c, share > SHARE_UNITS_MIN ? share : SHARE_UNITS_MIN);

    if (work != NULL) work->scan_left -= used < work->scan_left ? used : work->scan_left;
}

/* ---- results ---- */

bool catch_up_has_record(const struct catch_up *c)
{
    return !c->is_malformed && range_has_record(&c->decoder);
}

bool catch_up_take_record(struct catch_up *c, struct bytes *record)
{
    if (c->is_malformed || !range_take_record(&c->decoder, record)) return false;
    c->channel.progress++;
    c->moved = c->shard->now;
    return true;
}

static struct instant timeout_at(const struct catch_up *c)
{
    const uint64_t unreachable = c->heard.ns + catch_up_patience_ns(c->shard, c->config.peer);
    const uint64_t stuck = c->moved.ns + STUCK_MS * NS_PER_MS;

    /* A receiver that has all edits no longer depends on the sender. */
    if (!c->config.is_sender && c->channel.in_ended) return (struct instant){stuck};
    return (struct instant){unreachable < stuck ? unreachable : stuck};
}

enum catch_up_state catch_up_state(const struct catch_up *c)
{
    if (c->is_malformed || c->decoder.has_failed) return CATCH_UP_INVALID;
    if (!c->config.is_sender && c->channel.in_ended && !can_decode(c) && !catch_up_has_record(c))
        /* Any remaining bytes belong to a truncated edit or record. */
        return byte_queue_len(&c->channel.in) + byte_queue_len(&c->decoder.out) == 0
                   ? CATCH_UP_COMPLETE
                   : CATCH_UP_INVALID;
    return c->shard->now.ns >= timeout_at(c).ns ? CATCH_UP_TIMED_OUT : CATCH_UP_RUNNING;
}

struct instant catch_up_wake(const struct catch_up *c)
{
    struct instant at = timeout_at(c);
    const uint64_t retry = c->shard->now.ns + RATE_RETRY_MS * NS_PER_MS;

    if (c->config.is_initiator && keepalive_at(c).ns < at.ns) at = keepalive_at(c);
    if (c->is_paced && retry < at.ns) at.ns = retry;
    return at;
}

void catch_up_report(struct catch_up *c, bool is_valid)
{
    struct shard *s = c->shard;

    s->catch_up = (struct shard_catch_up){.from = c->config.peer,
                                          .failed = !is_valid,
                                          .received = c->bytes_received,
                                          .reused = c->decoder.reused,
                                          .summaries = c->bytes_sent};
    s->wants_full_snapshot = !is_valid;
    if (!is_valid && s->config.counts != NULL) s->config.counts->snapshot_fallbacks++;
}
