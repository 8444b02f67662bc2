/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the sources of a resharding that this server leads: divides the work of an event loop
 * iteration among them, sends their batches and reports their progress. See sender.h. */
#include "controller/reshard/sender.h"

#include "controller/controller.h"
#include "controller/reshard/report.h"
#include "meta/reshard.h"
#include "shard/reshard/source.h"

enum {
    /* The sources together route this many bytes per iteration for each unit of the budget
     * for applying entries. With the default budget, that takes about a millisecond. */
    BYTES_PER_UNIT = 8,
    /* The uncommitted bytes of all tails are limited to WINDOW_BYTES, plus as much again
     * for each WINDOW_RTT_MS of the round-trip time, up to WINDOW_TIMES_MAX times. */
    WINDOW_BYTES = 1 << 20,
    WINDOW_RTT_MS = 10,
    WINDOW_TIMES_MAX = 16,
    /* On a LAN, the copies keep about this many bytes uncommitted on each server that has
     * destinations. See copy_window_bytes(). */
    COPY_WINDOW_BYTES = 256 << 10,
    LAN_RTT_MS = 3,
    LOAD_BYTES = 1 << 20, /* The size of one read from the write-ahead log. */
    TIMEOUT_MS = 200,
    TIMEOUT_ROUND_TRIPS = 4,
};

static bool on_message(struct server *s, const struct heard *heard)
{
    struct reshard_message message;

    if (!reshard_message_decode(heard->body, &message)) return false;
    if (message.is_reply)
        reshard_senders_on_reply(s, heard->group, &message.reply);
    else
        reshard_receive_batch(s, heard->from, heard->group, &message, heard->block);
    return true;
}

void reshard_senders_begin(struct server *s)
{
    struct reshard_senders *senders = mem_alloc_zeroed(s->mem, sizeof *senders);

    senders->confirmations = buf_new(s->mem);
    s->controller->reshard_senders = senders;
    peers_listen(s, MESSAGE_RESHARD, on_message);
}

void reshard_senders_free(struct server *s)
{
    struct reshard_senders *senders = s->controller->reshard_senders;

    buf_free(&senders->confirmations);
    mem_free(s->mem, senders, sizeof *senders);
}

struct instant reshard_senders_wake(const struct server *s)
{
    return s->controller->reshard_senders->wake;
}

static void wake_by(struct server *s, struct instant at)
{
    struct instant *wake = &s->controller->reshard_senders->wake;

    if (at.ns != 0 && (wake->ns == 0 || at.ns < wake->ns)) *wake = at;
}

void reshard_senders_on_reply(struct server *s, struct group_id destination,
                              const struct batch_reply *reply)
{
    const struct group_state *gs = server_group_state_find(s, reply->source);

    if (gs == NULL || gs->shard == NULL) return;
    shard_source_on_reply(gs->shard, destination, reply, s->now);
    wake_by(s, s->now);
}

void reshard_senders_on_load(struct server *s, const struct wal_read_result *done)
{
    const struct group_state *gs = server_group_state_find(s,
                                                           (struct group_id){(uint32_t)done->tag});

    if (gs != NULL && gs->shard != NULL) shard_source_on_entries_loaded(gs->shard, done);
    wake_by(s, s->now);
}

/* ---- sending batches ---- */

static bool can_reach(const struct server *s, struct server_id id)
{
    return id.v == s->identity.server.v || peer_reachable(s, id);
}

/* Sets x->leader to the best guess for the destination's leader. A local replica reports a new
 * leader first. Without one, the voters are tried in turn, and name the leader. */
static void choose_leader(struct server *s, struct reshard_stream *x)
{
    const struct shard *replica = group_state_replica(server_group_state_find(s, x->destination));
    const struct meta_shard *record = meta_shard(&s->meta, x->destination);

    if (replica != NULL && shard_leader(replica).v != x->local_leader.v) {
        x->local_leader = shard_leader(replica);
        if (x->local_leader.v != 0 && x->local_leader.v != x->leader.v)
            reshard_stream_redirect(x, x->local_leader, s->now);
    }
    if (x->leader.v != 0 && !can_reach(s, x->leader))
        reshard_stream_redirect(x, (struct server_id){0}, s->now);
    if (x->leader.v == 0 && record != NULL && record->n_voters > 0)
        x->leader = record->voters[x->n_tries++ % record->n_voters];
}

static void send_batch(struct server *s, struct reshard_stream *x, struct block *batch)
{
    const struct bytes bytes = buf_bytes(&batch->bytes);
    size_t start;

    if (x->leader.v == s->identity.server.v) {
        struct reshard_message message = {.reply.pass = x->pass};
        check(reshard_batch_decode(bytes, &message.batch));
        reshard_receive_batch(s, x->leader, x->destination, &message, batch);
        return;
    }
    struct buf *body = peer_say(s, x->leader, x->destination, MESSAGE_RESHARD, &start);
    if (body == NULL) {
        reshard_stream_redirect(x, x->leader, s->now);
        return;
    }
    reshard_message_begin_batch(body, x->pass);
    if (bytes.len >= BATCH_LARGE_BYTES) {
        peer_said_around(s, x->leader, start,
                         &(struct external_section){
                             .block = batch, .len = bytes.len, .insert_offset = body->len});
        return;
    }
    buf_put(body, bytes.at, bytes.len);
    peer_said(s, x->leader, start);
}

static void send_batches(struct server *s, struct shard *source)
{
    const uint64_t timeout_ns = server_timeout_ns(s, TIMEOUT_MS, TIMEOUT_ROUND_TRIPS);
    uint32_t n;
    struct reshard_stream *streams = shard_source_streams(source, &n);

    for (struct reshard_stream *x = streams; n > 0; n--, x++) {
        if (x->first == NULL) continue;
        choose_leader(s, x);
        for (struct block *batch; (batch = reshard_stream_next_batch(x, s->now)) != NULL;)
            send_batch(s, x, batch);
        wake_by(s, reshard_stream_check_timeout(x, s->now, timeout_ns));
    }
}

/* ---- running the sources ---- */

static enum reshard_state state_of(const struct source_status *status)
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

static void report(struct server *s, const struct group_state *gs,
                   const struct source_status *status)
{
    /* The retained log and the second copy of the data may be what has filled the disk. */
    const enum reshard_state state = s->wal_full != 0 || s->store_lacks != 0
                                         ? RESHARD_STATE_NO_SPACE
                                         : state_of(status);

    reshard_report_send(
        s, &(struct reshard_report){
               .group = gs->group,
               .staging = s->meta.reshard.staging,
               .term = shard_term(gs->shard),
               .state = state,
               .failure = state == RESHARD_STATE_RESTART ? status->failure : RESHARD_FAILURE_NONE,
               .round = state == RESHARD_STATE_ENDED ? status->round : 0,
               .keys_sent = status->keys_sent,
               .keys_total = status->keys_total,
               .bytes_sent = status->bytes_sent,
               .lag_bytes = status->lag_bytes,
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
    return bytes < WINDOW_TIMES_MAX * WINDOW_BYTES ? bytes : WINDOW_TIMES_MAX * WINDOW_BYTES;
}

/* Lets another source copy its checkpoint, if `source` was the one that could. */
static void end_copy(struct server *s, struct group_id source)
{
    struct reshard_senders *senders = s->controller->reshard_senders;

    if (senders->copier.v != source.v) return;
    senders->copier.v = 0;
    wake_by(s, s->now);
}

static void run_source(struct server *s, struct group_state *gs, uint32_t n_led,
                       struct source_step_limits *turn)
{
    struct reshard_senders *senders = s->controller->reshard_senders;
    struct source_status status;

    const bool may_copy = senders->copier.v == 0 || senders->copier.v == gs->group.v;
    turn->copy_window_bytes = may_copy ? copy_window_bytes(s, gs->group, n_led) : 0;
    shard_source_step(gs->shard, turn, &status);
    if (may_copy && status.has_checkpoint) senders->copier = gs->group;
    if (!status.has_checkpoint) end_copy(s, gs->group);
    if (status.must_step) group_state_retry(s, gs);
    if (status.load_from.v != 0)
        wal_read(s->wal, RESHARD_READ_TAG | gs->group.v, gs->group, status.load_from,
                 shard_applied_index(gs->shard), LOAD_BYTES);
    wake_by(s, status.wake);
    send_batches(s, gs->shard);
    report(s, gs, &status);
}

static uint64_t tail_window_bytes(const struct server *s, uint32_t n_sources)
{
    const uint64_t times = 1 + peers_rtt_max_ns(s) / (WINDOW_RTT_MS * NS_PER_MS);
    const uint64_t all = WINDOW_BYTES * (times < WINDOW_TIMES_MAX ? times : WINDOW_TIMES_MAX);
    const uint64_t part = all / (n_sources > 0 ? n_sources : 1);

    return part > BATCH_BYTES ? part : BATCH_BYTES;
}

void reshard_senders_on_iteration(struct server *s)
{
    struct reshard_senders *senders = s->controller->reshard_senders;

    if (UNLIKELY(senders->confirmations.len > 0)) reshard_confirm_batches(s);
    senders->wake.ns = 0;
    if (LIKELY(!meta_reshard_is_copying(&s->meta))) return;
    if (meta_reshard_role(&s->meta, senders->copier) != RESHARD_ROLE_SOURCE) senders->copier.v = 0;

    const struct group_list sources = s->meta.reshard.sources;
    const uint32_t first = senders->first, n_led = senders->n_led;
    struct source_step_limits turn = {.now = s->now,
                                      .budget_bytes = (int64_t)s->work.apply_max * BYTES_PER_UNIT,
                                      .tail_window_bytes = tail_window_bytes(s, n_led)};
    senders->n_led = 0;
    for (uint32_t i = 0; i < sources.n; i++) {
        const uint32_t at = (first + i) % sources.n;
        struct group_state *gs = server_group_state_find(s, sources.at[at]);
        if (!group_state_leads(gs)) {
            end_copy(s, sources.at[at]);
            continue;
        }
        if (turn.budget_bytes > 0) senders->first = at + 1;
        senders->n_led++;
        run_source(s, gs, n_led, &turn);
    }
}
