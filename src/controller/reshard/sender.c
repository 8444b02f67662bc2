/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the sources of a resharding that this server leads: divides the work of an event loop
 * iteration among them, sends their batches and reports their progress. See sender.h. */
#include "controller/reshard/sender.h"

#include "base/utf8.h"
#include "context/out_of_space.h"
#include "controller/controller.h"
#include "controller/reshard/report.h"
#include "meta/reshard.h"
#include "shard/reshard/source.h"

enum {
    /* The sources together route this many bytes per iteration for each unit of the budget
     * for applying entries. With the default budget, that takes about a millisecond. */
    BYTES_PER_UNIT = 8,
    /* Limit on the log bytes that all source shards have sent and that the destinations have not
     * committed yet. The limit is WINDOW_BYTES, plus WINDOW_BYTES for each WINDOW_RTT_MS of
     * round-trip time, up to WINDOW_FACTOR_MAX times WINDOW_BYTES. */
    WINDOW_BYTES = 1 << 20,
    WINDOW_RTT_MS = 10,
    WINDOW_FACTOR_MAX = 16,
    /* On a LAN, copying checkpoints keeps about this many uncommitted bytes on each server that has
     * destination shards. See copy_window_bytes(). */
    COPY_WINDOW_BYTES = 256 << 10,
    LAN_RTT_MS = 3,
    WAL_READ_BYTES = 1 << 20, /* The size of one read from the write-ahead log. */
    TIMEOUT_MS = 200,
    TIMEOUT_ROUND_TRIPS = 4,
};

static bool handle_reshard_message(struct server *s, const struct peer_message *received)
{
    struct reshard_message message;

    if (!reshard_message_decode(received->body, &message)) return false;
    if (message.is_reply)
        reshard_senders_on_reply(s, received->group, &message.reply);
    else
        reshard_receive_batch(s, received->from, received->group, &message, received->block);
    return true;
}

void reshard_senders_init(struct server *s)
{
    struct reshard_senders *senders = mem_alloc_zeroed(s->mem, sizeof *senders);

    senders->pending_replies = buf_new(s->mem);
    s->controller->reshard_senders = senders;
    peers_register_handler(s, MESSAGE_RESHARD, handle_reshard_message);
}

void reshard_senders_free(struct server *s)
{
    struct reshard_senders *senders = s->controller->reshard_senders;

    buf_free(&senders->pending_replies);
    mem_free(s->mem, senders, sizeof *senders);
}

struct instant reshard_senders_next_wakeup(const struct server *s)
{
    return s->controller->reshard_senders->wake_at;
}

static void schedule_wakeup(struct server *s, struct instant at)
{
    struct instant *wake = &s->controller->reshard_senders->wake_at;

    if (at.ns != 0 && (wake->ns == 0 || at.ns < wake->ns)) *wake = at;
}

void reshard_senders_on_reply(struct server *s, struct group_id destination,
                              const struct batch_reply *reply)
{
    const struct group_state *gs = server_group_state_find(s, reply->source);

    if (gs == NULL || gs->shard == NULL) return;
    shard_source_on_reply(gs->shard, destination, reply, s->now);
    schedule_wakeup(s, s->now);
}

void reshard_senders_on_wal_read(struct server *s, const struct wal_read_result *done)
{
    const struct group_state *gs = server_group_state_find(s,
                                                           (struct group_id){(uint32_t)done->tag});

    if (gs != NULL && gs->shard != NULL) shard_source_on_entries_loaded(gs->shard, done);
    schedule_wakeup(s, s->now);
}

/* ---- sending batches ---- */

static bool can_reach(const struct server *s, struct server_id id)
{
    return id.v == s->identity.server.v || peer_is_reachable(s, id);
}

/* Sets stream->leader to the best guess for the destination shard's leader. A local replica of that
 * shard is the first to know of a new leader. Without a local replica, the voters are tried in
 * turn, and their replies name the leader. */
static void choose_destination_leader(struct server *s, struct reshard_stream *stream)
{
    const struct shard *replica = server_find_replica(s, stream->destination);
    const struct meta_shard *record = meta_shard(&s->meta, stream->destination);
    const struct server_id receiver = meta_reshard_receiving_replica(&s->meta, stream->destination);

    if (receiver.v != 0) {
        stream->leader = receiver;
        return;
    }
    if (replica != NULL && shard_leader(replica).v != stream->local_leader.v) {
        stream->local_leader = shard_leader(replica);
        if (stream->local_leader.v != 0 && stream->local_leader.v != stream->leader.v)
            reshard_stream_redirect(stream, stream->local_leader, s->now);
    }
    if (stream->leader.v != 0 && !can_reach(s, stream->leader))
        reshard_stream_redirect(stream, (struct server_id){0}, s->now);
    if (stream->leader.v == 0 && record != NULL && record->n_voters > 0)
        stream->leader = record->voters[stream->n_tries++ % record->n_voters];
}

static void send_batch(struct server *s, struct reshard_stream *stream, struct block *batch)
{
    const struct bytes bytes = buf_bytes(&batch->bytes);

    if (stream->leader.v == s->identity.server.v) {
        struct reshard_message message = {.reply.pass = stream->window.pass};
        check(reshard_batch_decode(bytes, &message.batch));
        reshard_receive_batch(s, stream->leader, stream->destination, &message, batch);
        return;
    }
    struct buf *body = peer_message_begin(s, stream->leader, stream->destination, MESSAGE_RESHARD);
    if (body == NULL) {
        reshard_stream_redirect(stream, stream->leader, s->now);
        return;
    }
    reshard_message_begin_batch(body, stream->window.pass);
    if (bytes.len >= BATCH_LARGE_BYTES) {
        peer_message_end_with_external(s, stream->leader,
                                       &(struct external_section){.block = batch,
                                                                  .len = bytes.len,
                                                                  .insert_offset = body->len});
        return;
    }
    buf_put(body, bytes.at, bytes.len);
    peer_message_end(s, stream->leader);
}

static void send_batches(struct server *s, struct shard *source)
{
    const uint64_t timeout_ns = server_timeout_ns(s, TIMEOUT_MS, TIMEOUT_ROUND_TRIPS);
    uint32_t n;
    struct reshard_stream *streams = shard_source_streams(source, &n);

    for (struct reshard_stream *stream = streams; n > 0; n--, stream++) {
        if (stream->first == NULL) continue;
        choose_destination_leader(s, stream);
        for (struct block *batch; (batch = reshard_stream_next_batch(stream, s->now)) != NULL;)
            send_batch(s, stream, batch);
        schedule_wakeup(s, reshard_stream_check_timeout(stream, s->now, timeout_ns));
    }
}

/* ---- running the sources ---- */

static enum reshard_state source_report_state(const struct source_status *status)
{
    switch (status->progress) {
    case SOURCE_COPYING: return RESHARD_STATE_COPYING;
    case SOURCE_TAILING: return RESHARD_STATE_TAILING;
    case SOURCE_CAUGHT_UP: return RESHARD_STATE_CAUGHT_UP;
    case SOURCE_ENDED: return RESHARD_STATE_ENDED;
    case SOURCE_FAILED: break;
    }
    return status->failure == RESHARD_FAILURE_NO_SPACE ? RESHARD_STATE_NO_SPACE
                                                       : RESHARD_STATE_RESTART;
}

static void report_source_status(struct server *s, const struct group_state *gs,
                                 const struct source_status *status)
{
    /* Report a full local disk, because the resharding may have filled it with the retained log and
     * the second copy of the data. */
    const enum reshard_state state = out_of_space_is_active(s) ? RESHARD_STATE_NO_SPACE
                                                               : source_report_state(status);

    reshard_report_send(
        s, &(struct reshard_report){
               .group = gs->group,
               .staging = s->meta.reshard.staging,
               .term = shard_term(gs->shard),
               .state = state,
               .failure = state == RESHARD_STATE_RESTART ? status->failure : RESHARD_FAILURE_NONE,
               .failed_key = status->failed_key,
               .round = state == RESHARD_STATE_ENDED ? status->round : 0,
               .keys_sent = status->keys_sent,
               .keys_total = status->keys_total,
               .bytes_sent = status->bytes_sent,
               .lag_bytes = status->lag_bytes,
               .awaited = status->awaited,
           });
}

/* Returns the window for the copy of `source`, if this server leads `n_led` sources.
 *
 * A client's write shares its sync and its event loop iterations with the uncommitted batches,
 * so a small window keeps the write's latency low. The window also makes the copy yield: the
 * busier the servers are, the longer a commit takes, and the fewer batches are sent. The
 * sending servers divide the window, unless the cluster has enough servers for each to send to
 * different ones. */
static uint64_t copy_window_bytes(const struct server *s, struct group_id source, uint32_t n_led)
{
    const uint64_t rtt_ms = peers_rtt_max_ns(s) / NS_PER_MS;
    const uint64_t n_replicas = (uint64_t)s->meta.reshard.sources.n *
                                meta_shard(&s->meta, source)->n_voters;
    const uint64_t n_parts = (uint64_t)n_led * s->meta.n_servers;
    uint64_t bytes = n_parts < n_replicas ? COPY_WINDOW_BYTES * n_parts / n_replicas
                                          : COPY_WINDOW_BYTES;

    if (bytes < BATCH_BYTES) bytes = BATCH_BYTES;
    if (rtt_ms > LAN_RTT_MS) bytes += (rtt_ms - LAN_RTT_MS) * WINDOW_BYTES / WINDOW_RTT_MS;
    return bytes < WINDOW_FACTOR_MAX * WINDOW_BYTES ? bytes : WINDOW_FACTOR_MAX * WINDOW_BYTES;
}

/* One source shard at a time may copy its checkpoint. If that is `source`, lets another shard
 * begin. */
static void release_copy_permit(struct server *s, struct group_id source)
{
    struct reshard_senders *senders = s->controller->reshard_senders;

    if (senders->copying_source.v != source.v) return;
    senders->copying_source.v = 0;
    schedule_wakeup(s, s->now);
}

/* Logs the key that makes the resharding fail. */
static void log_failed_key(struct server *s, const struct group_state *gs,
                           const struct source_status *status)
{
    struct bytes key = failed_key_for(&status->failed_key, VIEWER_OPERATOR);
    char text[UTF8_ESCAPE_BYTES * sizeof status->failed_key.at + 1];
    const size_t len = utf8_escape(&key, text, sizeof text);

    server_log(s, LOG_WARNING, "resharding stopped by key '%.*s' of shard %u: %s", (int)len, text,
               gs->group.v, reshard_failure_text(status->failure));
}

static void run_source(struct server *s, struct group_state *gs, uint32_t n_led,
                       struct source_step_limits *iteration)
{
    struct reshard_senders *senders = s->controller->reshard_senders;
    struct source_status status;

    const bool may_copy = senders->copying_source.v == 0 ||
                          senders->copying_source.v == gs->group.v;
    iteration->copy_window_bytes = may_copy ? copy_window_bytes(s, gs->group, n_led) : 0;
    shard_source_step(gs->shard, iteration, &status);
    if (may_copy && status.has_checkpoint) senders->copying_source = gs->group;
    if (!status.has_checkpoint) release_copy_permit(s, gs->group);
    if (status.has_just_failed && status.failed_key.len > 0) log_failed_key(s, gs, &status);
    if (status.must_step) group_state_schedule_retry(s, gs);
    if (status.load_from.v != 0)
        wal_read(s->wal, RESHARD_READ_TAG | gs->group.v, gs->group, status.load_from,
                 shard_applied_index(gs->shard), WAL_READ_BYTES);
    schedule_wakeup(s, status.wake);
    send_batches(s, gs->shard);
    report_source_status(s, gs, &status);
}

static uint64_t tail_window_bytes(const struct server *s, uint32_t n_sources)
{
    const uint64_t factor = 1 + peers_rtt_max_ns(s) / (WINDOW_RTT_MS * NS_PER_MS);
    const uint64_t all = WINDOW_BYTES * (factor < WINDOW_FACTOR_MAX ? factor : WINDOW_FACTOR_MAX);
    const uint64_t part = all / (n_sources > 0 ? n_sources : 1);

    return part > BATCH_BYTES ? part : BATCH_BYTES;
}

void reshard_senders_on_iteration(struct server *s)
{
    struct reshard_senders *senders = s->controller->reshard_senders;

    if (UNLIKELY(senders->pending_replies.len > 0)) reshard_confirm_batches(s);
    senders->wake_at.ns = 0;
    if (LIKELY(!meta_reshard_is_copying(&s->meta))) return;
    if (meta_reshard_role(&s->meta, senders->copying_source) != RESHARD_ROLE_SOURCE)
        senders->copying_source.v = 0;

    const struct group_list sources = s->meta.reshard.sources;
    const uint32_t first = senders->first_source, n_led = senders->n_led;
    struct source_step_limits iteration = {.now = s->now,
                                           .budget_bytes = (int64_t)s->work.apply_max *
                                                           BYTES_PER_UNIT,
                                           .tail_window_bytes = tail_window_bytes(s, n_led)};
    senders->n_led = 0;
    for (uint32_t i = 0; i < sources.n; i++) {
        const uint32_t at = (first + i) % sources.n;
        struct group_state *gs = server_group_state_find(s, sources.at[at]);
        const struct server_id sender = meta_reshard_sending_replica(&s->meta, sources.at[at]);
        if (!group_state_is_leader(gs) || (sender.v != 0 && sender.v != s->identity.server.v)) {
            release_copy_permit(s, sources.at[at]);
            continue;
        }
        if (iteration.budget_bytes > 0) senders->first_source = at + 1;
        senders->n_led++;
        run_source(s, gs, n_led, &iteration);
    }
}
