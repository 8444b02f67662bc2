/* SPDX-License-Identifier: Apache-2.0 */
/* One end of a catch-up. See session.h. */
#include "shard/catch_up/session.h"

#include "base/mutation.h"
#include "base/rtt.h"
#include "meta/meta.h"
#include "shard/catch_up/duplex.h"
#include "shard/replica_ops.h"
#include "shard/rtt.h"

enum {
    /* The flow control window for a link with high latency. The extra megabyte keeps 8 MB in
     * flight, although the send limit rises in steps and a partly received edit cannot be
     * consumed. */
    WINDOW_BYTES = 9 << 20,
    DISTANT_MS = 2,
    /* The flow control window when memory is scarce. It is large enough for one increase of the
     * send limit plus the longest edit. */
    WINDOW_SMALL_BYTES = DUPLEX_WINDOW_MIN / 2,
    /* A window size is used only while the free memory is at least this many times that size. */
    WINDOWS_FREE = 4,
    /* A session buffers unsent data up to (free memory / AHEAD_DIVISOR), clamped to between
     * AHEAD_MIN_BYTES and AHEAD_MAX_BYTES. The limit is low because the server copies sent data
     * several times. */
    AHEAD_DIVISOR = 16,
    AHEAD_MIN_BYTES = 64 << 10,
    AHEAD_MAX_BYTES = DUPLEX_WINDOW_MIN / 2,
    /* The encoder checks for space after this much work, which yields about 64 KB. */
    ENCODE_UNITS = 64,
    SNAPSHOT_KEEPALIVE_MS = 250,
    RATE_RETRY_MS = 25,
    PEER_TIMEOUT_MS = 20000,
    PEER_TIMEOUT_ROUND_TRIPS = 40,
    RECONNECT_TIMEOUT_MS = 3000,
    RECONNECT_TIMEOUT_ROUND_TRIPS = 8,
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
    struct duplex duplex;
    struct range_encoder encoder;
    /* The sender validates summaries on arrival. These are the number of validated bytes
     * at the front of the incoming stream, and the end of the last validated range. */
    size_t checked_bytes;
    struct range_position checked_end;
    struct range_summarizer summarizer;
    struct range_decoder decoder;
    uint64_t bytes_sent, bytes_received;
    struct instant last_contact_at, last_progress_at, last_sent_at;
    bool has_contact, is_malformed;
    bool has_reconnected; /* The peer has connected again since its last message. */
    bool is_rate_limited; /* The rate limit delays the next message. */
};

bool catch_up_is_supported(const struct shard *s)
{
    return s->config.snapshot_range_bytes > 0 && shard_has_feature(s, META_FEATURE_CATCH_UP);
}

uint64_t catch_up_timeout_ns(const struct shard *s, struct server_id peer)
{
    return rtt_timeout_ns(PEER_TIMEOUT_MS * NS_PER_MS, PEER_TIMEOUT_ROUND_TRIPS,
                          shard_peer_rtt_ns(s, peer));
}

/* Returns how many bytes may be unacknowledged, or received and not consumed. */
static uint64_t window_bytes(const struct catch_up *c)
{
    const struct shard *s = c->shard;
    const bool is_distant = shard_peer_rtt_ns(s, c->config.peer) >= DISTANT_MS * NS_PER_MS;
    const size_t largest = mem_available_bytes(s->config.mem) / WINDOWS_FREE;

    if (is_distant && largest >= WINDOW_BYTES) return WINDOW_BYTES;
    return largest >= DUPLEX_WINDOW_MIN ? DUPLEX_WINDOW_MIN : WINDOW_SMALL_BYTES;
}

struct catch_up *catch_up_new(struct shard *s, const struct catch_up_config *config)
{
    struct mem *mem = s->config.mem;
    const uint32_t range_bytes = s->config.snapshot_range_bytes;
    struct catch_up *c = mem_alloc_zeroed(mem, sizeof *c);

    c->shard = s;
    c->config = *config;
    c->last_contact_at = c->last_progress_at = c->last_sent_at = s->now;
    c->duplex = duplex_new(mem, config->is_initiator);
    duplex_consume(&c->duplex, 0, window_bytes(c));
    c->encoder = range_encoder_new(mem, config->records, config->seed);
    c->encoder.n_to_omit = config->n_to_omit;
    c->encoder.bug_same = IS_MUTANT(s->config.mutant, snapshot_range_same, site_range_same);
    c->encoder.bug_resent = IS_MUTANT(s->config.mutant, snapshot_range_resent);
    c->summarizer = range_summarizer_new(mem, config->old[0], range_bytes, config->seed);
    c->decoder = range_decoder_new(mem, config->old[1], range_bytes, config->seed,
                                   config->record_bytes_max);
    return c;
}

void catch_up_free(struct catch_up *c)
{
    if (c == NULL) return;
    duplex_free(&c->duplex);
    range_encoder_free(&c->encoder);
    buf_free(&c->summarizer.range);
    range_decoder_free(&c->decoder);
    mem_free(c->shard->config.mem, c, sizeof *c);
}

/* ---- messages ---- */

static bool check_summaries(struct catch_up *c)
{
    const struct bytes all = byte_queue_bytes(&c->duplex.in);

    if (all.len == c->checked_bytes) return true;
    struct cursor in = cursor_of(
        (struct bytes){all.at + c->checked_bytes, all.len - c->checked_bytes});
    if (!range_check_summaries(&in, c->duplex.in_ended, &c->checked_end)) return false;
    c->checked_bytes = all.len - cursor_remaining(&in);
    return true;
}

bool catch_up_receive(struct catch_up *c, struct bytes message)
{
    struct shard *s = c->shard;
    struct duplex *duplex = &c->duplex;
    const uint64_t before = duplex->received + duplex->window.acked + duplex->peer_progress;

    if (c->is_malformed || !duplex_receive(duplex, message) ||
        (c->config.is_sender && !check_summaries(c))) {
        c->is_malformed = true;
        return false;
    }
    c->has_contact = true;
    c->has_reconnected = false;
    c->last_contact_at = s->now;
    if (duplex->received + duplex->window.acked + duplex->peer_progress != before)
        c->last_progress_at = s->now;
    c->bytes_received += message.len;
    if (s->config.counts != NULL) s->config.counts->snapshot_bytes_received += message.len;
    return true;
}

void catch_up_resend(struct catch_up *c)
{
    c->last_contact_at = c->shard->now;
    c->duplex.must_send = true;
}

void catch_up_on_reconnect(struct catch_up *c)
{
    if (!c->has_contact) return;
    c->has_reconnected = true;
    catch_up_resend(c);
}

bool catch_up_has_contact(const struct catch_up *c)
{
    return c->has_contact;
}

static struct instant keepalive_at(const struct catch_up *c)
{
    return (struct instant){c->last_sent_at.ns + SNAPSHOT_KEEPALIVE_MS * NS_PER_MS};
}

bool catch_up_next_message(struct catch_up *c, uint64_t *space, struct buf *out)
{
    struct shard *s = c->shard;
    const size_t before = out->len;
    uint64_t len = *space > 0 ? duplex_sendable_bytes(&c->duplex) : 0;

    /* The link's send queue is full, so the peer cannot reply yet. Do not count this time toward
     * the peer's timeout. */
    if (*space == 0) c->last_contact_at = c->last_sent_at = s->now;
    if (len > s->config.snapshot_piece_bytes) len = s->config.snapshot_piece_bytes;
    c->is_rate_limited = len > 0 && !shard_consume_rate(s, len);
    if (c->is_rate_limited) len = 0;
    if (len == 0 && !duplex_must_send(&c->duplex) &&
        !(c->config.is_initiator && s->now.ns >= keepalive_at(c).ns))
        return false;

    duplex_encode_message(&c->duplex, (size_t)len, out);
    const uint64_t size = out->len - before;
    *space -= size < *space ? size : *space;
    c->last_sent_at = s->now;
    c->bytes_sent += size;
    if (s->config.counts != NULL) s->config.counts->snapshot_bytes_sent += size;
    return true;
}

/* ---- work ---- */

/* Returns how many bytes of unsent edits may wait. */
static uint64_t unsent_bytes_max(const struct catch_up *c)
{
    const size_t part = mem_available_bytes(c->shard->config.mem) / AHEAD_DIVISOR;

    if (part < AHEAD_MIN_BYTES) return AHEAD_MIN_BYTES;
    return part < AHEAD_MAX_BYTES ? part : AHEAD_MAX_BYTES;
}

/* Returns how many bytes of decoded records may be buffered. The limit is higher than for unsent
 * data, because these records are copied less often. */
static uint64_t decoded_bytes_max(const struct catch_up *c)
{
    return 2 * unsent_bytes_max(c);
}

/* Returns whether the outgoing stream needs more data. Data is produced only shortly
 * before it can be sent, so a slow link does not fill the window. */
static bool wants_output(const struct catch_up *c)
{
    const struct duplex *duplex = &c->duplex;
    const uint64_t queued = byte_queue_len(&duplex->out);

    return !duplex->out_ended && queued < window_bytes(c) &&
           queued - resend_window_in_flight(&duplex->window) < unsent_bytes_max(c);
}

static bool can_encode(const struct catch_up *c)
{
    return wants_output(c) && (c->encoder.n_to_omit > 0 || c->encoder.state != RANGE_AWAITED ||
                               c->checked_bytes > 0 || c->duplex.in_ended);
}

static bool can_summarize(const struct catch_up *c)
{
    return wants_output(c) && !c->duplex.in_ended;
}

static bool can_decode(const struct catch_up *c)
{
    return range_can_apply_edits(&c->decoder, byte_queue_bytes(&c->duplex.in),
                                 decoded_bytes_max(c));
}

bool catch_up_can_scan(const struct catch_up *c)
{
    if (c->is_malformed || c->decoder.has_failed) return false;
    return c->config.is_sender ? can_encode(c) : can_summarize(c) || can_decode(c);
}

static uint64_t encode_step(struct catch_up *c, uint64_t units)
{
    struct duplex *duplex = &c->duplex;
    struct cursor in = cursor_of(
        (struct bytes){byte_queue_bytes(&duplex->in).at, c->checked_bytes});
    const uint64_t used = range_encode_edits(&c->encoder, &in, duplex->in_ended, units,
                                             &duplex->out.buf);

    duplex_consume(duplex, c->checked_bytes - cursor_remaining(&in), window_bytes(c));
    c->checked_bytes = cursor_remaining(&in);
    duplex->out_ended = c->encoder.is_done;
    return used;
}

/* Encodes for about `units` of work, or until enough edits wait to be sent. */
static uint64_t encode_edits(struct catch_up *c, uint64_t units)
{
    uint64_t used = 0;

    while (used < units && can_encode(c))
        used += encode_step(c, units - used < ENCODE_UNITS ? units - used : ENCODE_UNITS);
    return used;
}

static uint64_t summarize_old_data(struct catch_up *c, uint64_t units)
{
    const uint64_t used = range_summarize(&c->summarizer, units, &c->duplex.out.buf);

    c->duplex.out_ended = c->summarizer.is_done;
    return used;
}

static uint64_t apply_edits(struct catch_up *c, uint64_t units)
{
    struct shard_counts *counts = c->shard->config.counts;
    const struct bytes edits = byte_queue_bytes(&c->duplex.in);
    const uint64_t reused = c->decoder.reused_bytes;
    struct cursor in = cursor_of(edits);
    const uint64_t used = range_apply_edits(&c->decoder, &in, units, decoded_bytes_max(c));

    duplex_consume(&c->duplex, edits.len - cursor_remaining(&in), window_bytes(c));
    if (counts != NULL) counts->snapshot_bytes_reused += c->decoder.reused_bytes - reused;
    return used;
}

uint64_t catch_up_scan(struct catch_up *c, uint64_t units)
{
    if (!catch_up_can_scan(c)) return 0;

    /* Summaries come before edits, because the sender waits for the summaries. */
    const uint64_t used = c->config.is_sender ? encode_edits(c, units)
                          : can_summarize(c)  ? summarize_old_data(c, units)
                                              : apply_edits(c, units);
    c->duplex.progress += used;
    c->last_progress_at = c->shard->now;
    return used;
}

/* Each session uses half of the iteration's remaining scan budget, but at least
 * SHARE_UNITS_MIN. The total stays near the budget, and every session makes progress. */
void catch_up_scan_within_budget(struct catch_up *c)
{
    struct shard_work_budget *work = c->shard->config.work;
    const uint64_t share = work == NULL ? UNBUDGETED_UNITS : work->scan_left / 2;
    const uint64_t used = catch_up_scan(c, share > SHARE_UNITS_MIN ? share : SHARE_UNITS_MIN);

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
    c->duplex.progress++;
    c->last_progress_at = c->shard->now;
    return true;
}

static struct instant timeout_at(const struct catch_up *c)
{
    const uint64_t timeout_ns = c->has_reconnected
                                    ? rtt_timeout_ns(RECONNECT_TIMEOUT_MS * NS_PER_MS,
                                                     RECONNECT_TIMEOUT_ROUND_TRIPS,
                                                     shard_peer_rtt_ns(c->shard, c->config.peer))
                                    : catch_up_timeout_ns(c->shard, c->config.peer);
    const uint64_t unreachable = c->last_contact_at.ns + timeout_ns;
    const uint64_t stuck = c->last_progress_at.ns + STUCK_MS * NS_PER_MS;

    /* A receiver that has all edits no longer depends on the sender. */
    if (!c->config.is_sender && c->duplex.in_ended) return (struct instant){stuck};
    return (struct instant){unreachable < stuck ? unreachable : stuck};
}

enum catch_up_state catch_up_state(const struct catch_up *c)
{
    if (c->is_malformed || c->decoder.has_failed) return CATCH_UP_INVALID;
    if (!c->config.is_sender && c->duplex.in_ended && !can_decode(c) && !catch_up_has_record(c))
        /* Any remaining bytes belong to a truncated edit or record. */
        return byte_queue_len(&c->duplex.in) + byte_queue_len(&c->decoder.out) == 0
                   ? CATCH_UP_COMPLETE
                   : CATCH_UP_INVALID;
    return c->shard->now.ns >= timeout_at(c).ns ? CATCH_UP_TIMED_OUT : CATCH_UP_RUNNING;
}

struct instant catch_up_wake_time(const struct catch_up *c)
{
    struct instant at = timeout_at(c);
    const uint64_t retry = c->shard->now.ns + RATE_RETRY_MS * NS_PER_MS;

    if (c->config.is_initiator && keepalive_at(c).ns < at.ns) at = keepalive_at(c);
    if (c->is_rate_limited && retry < at.ns) at.ns = retry;
    return at;
}

void catch_up_report_result(struct catch_up *c, bool is_valid)
{
    struct shard *s = c->shard;

    s->snapshot.catch_up_report = (struct shard_catch_up_report){
        .from = c->config.peer,
        .failed = !is_valid,
        .received_bytes = c->bytes_received,
        .reused_bytes = c->decoder.reused_bytes,
        .summary_bytes = c->bytes_sent};
    s->snapshot.wants_full = !is_valid;
    if (!is_valid && s->config.counts != NULL) s->config.counts->snapshot_fallbacks++;
}
