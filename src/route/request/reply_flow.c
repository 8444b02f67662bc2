/* SPDX-License-Identifier: Apache-2.0 */
/* Makes commands wait while their replies do not fit. See reply_flow.h. */
#include "route/request/reply_flow.h"

#include "base/minmax.h"
#include "base/mutation.h"
#include "route/request/pipeline_window.h"
#include "route/request/request_queue.h"
#include "route/request/request_wait.h"
#include "route/route.h"
#include "shard/shard.h"

enum {
    /* The maximum memory that a server reserves for the replies to forwarded requests: in total,
     * and per client. The total limit keeps the replies well below the size at which a connection
     * between servers drops messages. The per-client limit grows with the pipeline window, up to
     * CLIENT_RESERVED_WAN_BYTES_MAX. */
    RESERVED_BYTES_MAX = 32 << 20,
    CLIENT_RESERVED_LAN_BYTES_MAX = 8 << 20,
    CLIENT_RESERVED_WAN_BYTES_MAX = 24 << 20,
};

static void return_as_deferred(struct server *s, struct request *r, uint64_t bytes);

static bool carries_client_commands(const struct request *r)
{
    return r->kind == FORWARD_COMMANDS || r->kind == FORWARD_EXEC;
}

/* ---- waiting for space ---- */

/* Returns whether the client must read earlier replies before the reply `a` may be produced. Two
 * replies never wait, because they block the client's later output: the client's oldest reply, and
 * the reply to one step of an EXEC. */
static bool has_too_many_unsent_replies(const struct server *s, const struct client_ctx *c,
                                        const struct pending_reply *a)
{
    return c->pending_reply_bytes > s->config.limits.client_output_pause_bytes &&
           a != c->first_reply && c->deferred_pushes == NULL;
}

static bool reply_fits(struct server *s, const struct request *r, uint64_t bytes)
{
    const struct client_ctx *c = request_client_ctx(r);

    return !has_too_many_unsent_replies(s, c, r->reply) &&
           client_memory_reply_fits(s, c, r->reply, r->created_at, bytes);
}

static void await_reply_space(struct server *s, struct request *r)
{
    struct client_ctx *c = request_client_ctx(r);

    c->awaits_space = c->is_backpressured = true;
    if (r->queue != NULL) r->queue->paused_at = s->now;
    request_cancel_key_wait(s, r);
}

bool reply_flow_extend_deadline(const struct server *s, struct request *r)
{
    if (r->queue == NULL) return false;
    if (r->queue->client_ctx != NULL && r->queue->client_ctx->has_rerouted_transaction)
        r->queue->paused_at = s->now;
    if (r->queue->paused_at.ns == 0) return false;
    const uint64_t ns = r->queue->paused_at.ns + server_request_timeout_ns(s);
    if (ns <= r->deadline.ns) return false;
    r->deadline.ns = ns;
    return true;
}

bool reply_flow_must_wait(struct server *s, struct request *r)
{
    struct client_ctx *c = request_client_ctx(r);

    if (c == NULL) return false;
    /* If the reply's size is not known yet, no space is needed now: a reply that turns out too
     * large can be discarded and produced again later. */
    if (carries_client_commands(r) &&
        (r->reply_flow.discarded_bytes > 0 ? !reply_fits(s, r, r->reply_flow.discarded_bytes)
                                           : has_too_many_unsent_replies(s, c, r->reply))) {
        await_reply_space(s, r);
        return true;
    }
    if (r->queue != NULL) c->awaits_space = false;
    (void)reply_flow_extend_deadline(s, r);
    return false;
}

bool reply_flow_is_orphaned_read(const struct request *r)
{
    return r->origin == FROM_CLIENT && r->kind == FORWARD_COMMANDS && r->reads_only &&
           r->reply->client_ctx == NULL;
}

void reply_flow_retry_client(struct server *s, const struct client_ctx *c)
{
    for (const struct request_queue *queue = c->request_queues; queue != NULL;
         queue = queue->client_next)
        if (queue->first_waiting != NULL &&
            !has_too_many_unsent_replies(s, c, queue->first_waiting->reply))
            group_state_schedule_retry(s, server_group_state_ensure(s, queue->group));
}

void reply_flow_end_iteration(struct server *s)
{
    struct client_memory *m = &s->route->memory;

    if (m->total_bytes >= m->retry_below_bytes) return;
    m->retry_below_bytes = 0;
    for (uint32_t i = 0; i < s->n_groups; i++)
        if (s->all_groups[i]->route->request_queues != NULL)
            group_state_schedule_retry(s, s->all_groups[i]);
}

/* ---- withholding ---- */

/* Returns whether the command that was just evaluated has changed nothing, so that evaluating it
 * again is safe. */
static bool has_no_effect(const struct server *s, const struct shard_reply_condition *condition)
{
    return !condition->wrote && s->route->pubsub_messages.len == 0;
}

static bool last_reply_has_external(const struct pending_reply *a)
{
    return a->external.block != NULL && a->external.insert_offset > a->last_reply_offset;
}

/* Returns how much memory the newest reply in `a` adds to the client buffers. */
static uint64_t last_reply_memory_bytes(const struct server *s, const struct pending_reply *a)
{
    return a->bytes.len - a->last_reply_offset +
           (last_reply_has_external(a)
                ? client_memory_external_bytes(&s->route->memory, &a->external)
                : 0);
}

/* Frees the newest reply in `a`, and `a` itself if a request owns it. */
static void discard_last_reply(struct server *s, struct group_state *gs, struct pending_reply *a,
                               const struct shard_reply_condition *condition)
{
    if (condition->is_paxos) shard_release_reply_condition(gs->shard, condition);
    group_state_mark_dirty(s, gs);
    if (a->owner_request != NULL) {
        a->owner_request = NULL;
        pending_reply_free(s, a);
        return;
    }
    if (last_reply_has_external(a)) external_section_release(&a->external);
    a->bytes.len = a->last_reply_offset;
    pending_reply_trim(a);
}

uint64_t reply_flow_withhold_if_too_large(struct server *s, struct group_state *gs,
                                          struct pending_reply *a,
                                          const struct shard_reply_condition *condition)
{
    const uint64_t bytes = last_reply_memory_bytes(s, a);

    if (!has_no_effect(s, condition) || bytes <= CLIENT_SHARE_MIN ||
        client_memory_reply_fits(s, a->client_ctx, a, s->now, bytes))
        return 0;
    discard_last_reply(s, gs, a, condition);
    return bytes;
}

/* Records that the reply to a client's request needs `bytes`. If that much memory is not available,
 * makes the client wait and returns true; the reply must then be discarded and produced again
 * later. */
static bool must_withhold_reply(struct server *s, struct request *r, uint64_t bytes)
{
    const struct client_ctx *c = request_client_ctx(r);

    if (c == NULL) return false;
    r->reply_flow.discarded_bytes = bytes > CLIENT_SHARE_MIN ? bytes : 0;
    if (r->reply_flow.discarded_bytes > 0 ? reply_fits(s, r, bytes)
                                          : !has_too_many_unsent_replies(s, c, r->reply))
        return false;
    await_reply_space(s, r);
    return true;
}

bool reply_flow_withhold_follower_read(struct server *s, struct request *r,
                                       const struct forward_reply *reply)
{
    const uint64_t external_bytes = client_memory_external_bytes(&s->route->memory,
                                                                 &reply->external);
    const uint64_t sent_bytes = reply->bytes.len + reply->external.len;

    if (r->origin == FROM_PEER && sent_bytes > forward_limit_bytes(r->reply_flow.forward.limit)) {
        reply_flow_end_run(s, r);
        if (s->route->pubsub_messages.len > 0) return false;
        return_as_deferred(s, r, sent_bytes);
        return true;
    }
    reply_flow_release_space(s, r);
    if (s->route->pubsub_messages.len > 0 ||
        !must_withhold_reply(s, r, reply->bytes.len + external_bytes))
        return false;
    request_wait_again(s, r);
    return true;
}

/* ---- forwarding ---- */

static uint64_t client_reserved_bytes_max(const struct server *s)
{
    const uint64_t bytes = pipeline_window_size(s) * forward_limit_bytes(1);

    return min_u64(max_u64(bytes, CLIENT_RESERVED_LAN_BYTES_MAX), CLIENT_RESERVED_WAN_BYTES_MAX);
}

/* Returns whether `bytes` may be reserved for the reply to `r`. */
static bool may_reserve_space(struct server *s, const struct request *r, uint64_t bytes)
{
    struct client_memory *m = &s->route->memory;
    const struct client_ctx *c = request_client_ctx(r);
    const uint64_t reserved_max = min_u64(m->limit_bytes / 4, RESERVED_BYTES_MAX);

    if (client_output_bytes(c) + bytes <= m->share_bytes) return true;
    if (c->reserved_bytes >= client_reserved_bytes_max(s)) return false;
    if (m->reserved_bytes < reserved_max) return reply_fits(s, r, bytes);
    client_memory_retry_when_freed(m, m->reserved_bytes - reserved_max + 1);
    return false;
}

/* Sets the maximum reply size for the request to at least `bytes`, and sets how much memory to
 * reserve for the reply. */
static void set_reply_limit(struct request *r, uint64_t bytes)
{
    r->reply_flow.forward.limit = forward_limit_from_bytes(bytes);
    r->reply_flow.reserved_bytes = r->reply_flow.forward.limit == FORWARD_UNLIMITED
                                       ? bytes
                                       : forward_limit_bytes(r->reply_flow.forward.limit);
}

bool reply_flow_may_forward(struct server *s, struct request *r, const struct request_queue *queue)
{
    const struct client_memory *m = &s->route->memory;
    const struct client_ctx *c = request_client_ctx(r);
    const bool follows = queue != NULL && queue->n_in_flight > 0;

    r->reply_flow.forward = (struct forward_flow){0};
    r->reply_flow.reserved_bytes = 0;
    /* The leader does not keep a disconnected client's requests in order: it would execute this
     * request even after deferring an earlier one. So the request waits while earlier ones are in
     * flight. */
    if (c == NULL) return r->origin != FROM_CLIENT || !follows;
    if (follows && queue->has_deferred_request) return false;

    set_reply_limit(r, max_u64(r->reply_flow.discarded_bytes, c->recent_reply_bytes));
    if (!may_reserve_space(s, r, r->reply_flow.reserved_bytes)) {
        /* The estimate from the client's recent replies does not fit, but this reply may be
         * smaller. Try a smaller reservation if the client has no earlier pending reply. */
        set_reply_limit(r, r->reply_flow.discarded_bytes);
        if (r->reply != c->first_reply || !may_reserve_space(s, r, r->reply_flow.reserved_bytes)) {
            await_reply_space(s, r);
            return false;
        }
    }
    /* While memory is plentiful, one request at a time may have a reply of any size. That
     * usually saves a very large read from being evaluated twice. */
    if (m->reserved_bytes == 0 && m->total_bytes < m->limit_bytes / 4)
        r->reply_flow.forward.limit = FORWARD_UNLIMITED;
    r->reply_flow.forward.follows = follows;
    if (s->meta.cluster.feature_level < META_FEATURE_REPLY_LIMIT)
        r->reply_flow.forward = (struct forward_flow){0};
    return true;
}

void reply_flow_reserve_space(struct server *s, struct request *r)
{
    struct client_ctx *c = request_client_ctx(r);

    if (c == NULL) return;
    if (r->state == REQUEST_READ_INDEX)
        r->reply_flow.reserved_bytes = r->reply_flow.discarded_bytes;
    /* If the shard has refused this request because its keys are moving, the shard may refuse it
     * again. Hold back the client's later requests in that case. */
    if (r->state == REQUEST_SENT && r->queue != NULL)
        r->queue->has_deferred_request = r->wait.keys_are_moving;
    r->reply_flow.has_reserved = true;
    c->reserved_bytes += r->reply_flow.reserved_bytes;
    s->route->memory.reserved_bytes += r->reply_flow.reserved_bytes;
    s->route->memory.total_bytes += r->reply_flow.reserved_bytes;
    client_memory_update_largest(&s->route->memory, c);
}

void reply_flow_release_space(struct server *s, struct request *r)
{
    if (!r->reply_flow.has_reserved) return;
    struct client_ctx *c = request_client_ctx(r);
    if (c != NULL) c->reserved_bytes -= r->reply_flow.reserved_bytes;
    s->route->memory.reserved_bytes -= r->reply_flow.reserved_bytes;
    s->route->memory.total_bytes -= r->reply_flow.reserved_bytes;
    r->reply_flow.has_reserved = false;
}

void reply_flow_record_reply_size(struct request *r, const struct forward_reply *reply)
{
    struct client_ctx *c = request_client_ctx(r);

    if (c == NULL) return;
    /* The estimate rises immediately and falls slowly, because a reply limit that is too
     * low costs a round trip. */
    c->recent_reply_bytes -= c->recent_reply_bytes / 16;
    if (reply->bytes.len > c->recent_reply_bytes) c->recent_reply_bytes = reply->bytes.len;
}

void reply_flow_on_deferred(struct server *s, struct request *r, const struct forward_reply *reply)
{
    struct cursor in = cursor_of(reply->bytes);
    struct client_ctx *c = request_client_ctx(r);
    uint64_t bytes;

    if (request_was_overtaken(r)) {
        request_finish(s, r, NULL, ERROR_NOLEADER);
        return;
    }
    if (get_u64(&in, &bytes) && bytes > 0 && bytes <= SERVER_BYTES_MAX) {
        r->reply_flow.discarded_bytes = bytes;
        if (c != NULL && bytes > c->recent_reply_bytes) c->recent_reply_bytes = bytes;
    }
    request_wait_again(s, r);
    r->queue->has_deferred_request = true;
    if (r->queue->n_in_flight == 0)
        group_state_schedule_retry(s, server_group_state_ensure(s, r->group));
}

/* ---- the leader's side ---- */

static uint64_t *run_table_entry(struct server *s, uint64_t key)
{
    return &s->route->reply_runs[(key >> 1) % REPLY_RUN_TABLE_SIZE];
}

void reply_flow_on_peer_request(struct server *s, const struct request *r)
{
    if (r->reply_flow.forward.limit == 0 || r->reply_flow.forward.follows) return;
    const uint64_t key = request_queue_peer_key(r);
    *run_table_entry(s, key) = key;
}

void reply_flow_end_run(struct server *s, const struct request *r)
{
    const uint64_t key = request_queue_peer_key(r);

    if (*run_table_entry(s, key) == key) *run_table_entry(s, key) = 0;
}

/* Returns `r` to the server that forwarded it, to be sent again later. `bytes` is the size of the
 * reply that was too large, or 0. */
static void return_as_deferred(struct server *s, struct request *r, uint64_t bytes)
{
    uint8_t size[sizeof bytes];
    const struct forward_reply reply = {.status = FORWARD_DEFERRED, .bytes = {size, sizeof size}};

    store_u64le(size, bytes);
    s->stats.replies_deferred++;
    request_return_to_sender(s, r, &reply);
}

bool reply_flow_defer_if_run_ended(struct server *s, struct request *r)
{
    if (r->origin != FROM_PEER || !r->reply_flow.forward.follows) return false;
    const uint64_t key = request_queue_peer_key(r);
    if (*run_table_entry(s, key) == key || IS_MUTANT(s->config.mutant, deferred_overtaken))
        return false;
    return_as_deferred(s, r, 0);
    return true;
}

bool reply_flow_write_fits(const void *ctx, uint64_t bytes)
{
    const struct reply_flow_write *w = ctx;
    struct request *r = w->request;
    const bool fits = r->origin == FROM_PEER
                          ? bytes <= forward_limit_bytes(r->reply_flow.forward.limit)
                          : request_client_ctx(r) == NULL || reply_fits(w->server, r, bytes);

    r->reply_flow.is_undone = !fits;
    if (!fits) r->reply_flow.discarded_bytes = bytes;
    return fits;
}

enum reply_flow_result reply_flow_withhold_undone_write(struct server *s, struct request *r)
{
    r->reply_flow.is_undone = false;
    if (r->origin == FROM_CLIENT) {
        pending_reply_trim(r->reply);
        await_reply_space(s, r);
        return REPLY_WITHHELD;
    }
    reply_flow_end_run(s, r);
    return_as_deferred(s, r, r->reply_flow.discarded_bytes);
    return REPLY_DEFERRED;
}

enum reply_flow_result reply_flow_check_reply(struct server *s, struct group_state *gs,
                                              struct request *r, struct pending_reply *a,
                                              const struct shard_reply_condition *condition)
{
    r->reply_flow.reserved_bytes = 0;
    if (!carries_client_commands(r)) return REPLY_ACCEPTED;
    const bool may_withhold = has_no_effect(s, condition);

    if (r->origin == FROM_CLIENT) {
        r->reply_flow.reserved_bytes = last_reply_memory_bytes(s, a);
        if (!may_withhold || !must_withhold_reply(s, r, r->reply_flow.reserved_bytes))
            return REPLY_ACCEPTED;
        discard_last_reply(s, gs, a, condition);
        return REPLY_WITHHELD;
    }
    const uint64_t bytes = pending_reply_len(a);
    if (r->origin != FROM_PEER || bytes <= forward_limit_bytes(r->reply_flow.forward.limit))
        return REPLY_ACCEPTED;
    reply_flow_end_run(s, r);
    if (!may_withhold) return REPLY_ACCEPTED;
    discard_last_reply(s, gs, a, condition);
    return_as_deferred(s, r, bytes);
    return REPLY_DEFERRED;
}
