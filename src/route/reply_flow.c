/* SPDX-License-Identifier: Apache-2.0 */
/* Makes commands wait while their replies do not fit. See reply_flow.h. */
#include "route/reply_flow.h"

#include "route/pipeline_window.h"
#include "route/request_wait.h"
#include "route/route.h"

enum {
    /* The most space that a server reserves for all forwarded requests, and for those of
     * one client. The first limit keeps the replies well below the size at which a
     * connection between servers drops messages. The second grows with the pipeline
     * window, up to CLIENT_RESERVED_FAR_MAX. */
    RESERVED_MAX = 32 << 20,
    CLIENT_RESERVED_MAX = 8 << 20,
    CLIENT_RESERVED_FAR_MAX = 24 << 20,
};

static void defer(struct server *s, struct request *r, uint64_t bytes);

static bool runs_commands(const struct request *r)
{
    return r->kind == FORWARD_COMMANDS || r->kind == FORWARD_EXEC;
}

/* ---- waiting for space ---- */

/* Returns whether the client must read earlier replies before it gets the reply `a`. The
 * client's oldest reply is exempt, because the others cannot be sent before it. So is a
 * step of an EXEC, because the output that follows the EXEC cannot be sent yet. */
static bool has_many_unsent(const struct server *s, const struct client_ctx *c,
                            const struct pending_reply *a)
{
    return c->owed_bytes > s->config.limits.client_output_pause_bytes && a != c->answers &&
           c->held_pushes == NULL;
}

static bool fits(struct server *s, const struct request *r, uint64_t bytes)
{
    const struct client_ctx *c = request_client_ctx(r);

    return !has_many_unsent(s, c, r->answer) &&
           client_memory_admits(s, c, r->answer, r->born, bytes);
}

static void await_space(struct server *s, struct request *r)
{
    struct client_ctx *c = request_client_ctx(r);

    c->awaits_space = c->choked = true;
    if (r->queue != NULL) r->queue->paused_at = s->now;
}

bool reply_flow_extend_deadline(const struct server *s, struct request *r)
{
    if (r->queue == NULL || r->queue->paused_at.ns == 0) return false;
    const uint64_t ns = r->queue->paused_at.ns + server_request_timeout_ns(s);
    if (ns <= r->deadline.ns) return false;
    r->deadline.ns = ns;
    return true;
}

bool reply_flow_must_wait(struct server *s, struct request *r)
{
    struct client_ctx *c = request_client_ctx(r);

    if (c == NULL) return false;
    /* A request of unknown size needs no space yet, because its reply can be withheld. */
    if (runs_commands(r) &&
        (r->reply_bytes > 0 ? !fits(s, r, r->reply_bytes) : has_many_unsent(s, c, r->answer))) {
        await_space(s, r);
        return true;
    }
    if (r->queue != NULL) c->awaits_space = false;
    (void)reply_flow_extend_deadline(s, r);
    return false;
}

bool reply_flow_is_unwanted(const struct request *r)
{
    return r->origin == FROM_CLIENT && r->kind == FORWARD_COMMANDS && r->reads_only &&
           r->answer->client_ctx == NULL;
}

void reply_flow_retry_client(struct server *s, const struct client_ctx *c)
{
    for (const struct request_queue *queue = c->request_queues; queue != NULL;
         queue = queue->sibling)
        if (queue->next != NULL && !has_many_unsent(s, c, queue->next->answer))
            group_state_retry(s, server_group_state(s, queue->group));
}

void reply_flow_end_iteration(struct server *s)
{
    struct client_memory *m = &s->route->memory;

    if (m->bytes >= m->retry_below) return;
    m->retry_below = 0;
    for (uint32_t i = 0; i < s->n_slots; i++)
        if (s->all_groups[i]->route->request_queues != NULL) group_state_retry(s, s->all_groups[i]);
}

/* ---- withholding ---- */

/* Returns whether a command that was just evaluated can be evaluated again. */
static bool has_no_effect(const struct server *s, const struct shard_reply_condition *condition)
{
    return !condition->wrote && s->route->said.len == 0;
}

static bool newest_has_far(const struct pending_reply *a)
{
    return a->far.block != NULL && a->far.insert_offset > a->mark;
}

/* Returns how much memory the newest reply in `a` adds to the client buffers. */
static uint64_t newest_bytes(const struct server *s, const struct pending_reply *a)
{
    return a->bytes.len - a->mark +
           (newest_has_far(a) ? client_memory_far_bytes(&s->route->memory, &a->far) : 0);
}

/* Frees the newest reply in `a`, and `a` itself if a request owns it. */
static void newest_discard(struct server *s, struct group_state *gs, struct pending_reply *a,
                           const struct shard_reply_condition *condition)
{
    if (condition->is_paxos) shard_release_reply_condition(gs->shard, condition);
    group_state_touch(s, gs);
    if (a->request != NULL) {
        a->request = NULL;
        pending_reply_free(s, a);
        return;
    }
    if (newest_has_far(a)) external_section_release(&a->far);
    a->bytes.len = a->mark;
    pending_reply_trim(a);
}

uint64_t reply_flow_withhold_new(struct server *s, struct group_state *gs, struct pending_reply *a,
                                 const struct shard_reply_condition *condition)
{
    const uint64_t bytes = newest_bytes(s, a);

    if (!has_no_effect(s, condition) || bytes <= CLIENT_SHARE_MIN ||
        client_memory_admits(s, a->client_ctx, a, s->now, bytes))
        return 0;
    newest_discard(s, gs, a, condition);
    return bytes;
}

/* Records that the reply to a client's request needs `bytes`, and makes the client wait
 * if they do not fit. Returns whether the reply must be withheld. */
static bool must_withhold(struct server *s, struct request *r, uint64_t bytes)
{
    const struct client_ctx *c = request_client_ctx(r);

    if (c == NULL) return false;
    r->reply_bytes = bytes > CLIENT_SHARE_MIN ? bytes : 0;
    if (r->reply_bytes > 0 ? fits(s, r, bytes) : !has_many_unsent(s, c, r->answer)) return false;
    await_space(s, r);
    return true;
}

bool reply_flow_withhold_read(struct server *s, struct request *r,
                              const struct forward_reply *reply)
{
    const uint64_t far_bytes = client_memory_far_bytes(&s->route->memory, &reply->external);
    const uint64_t sent_bytes = reply->bytes.len + reply->external.len;

    if (r->origin == FROM_PEER && sent_bytes > forward_limit_bytes(r->flow.limit)) {
        reply_flow_end_run(s, r);
        if (s->route->said.len > 0) return false;
        defer(s, r, sent_bytes);
        return true;
    }
    reply_flow_unreserve(s, r);
    if (s->route->said.len > 0 || !must_withhold(s, r, reply->bytes.len + far_bytes)) return false;
    if (r->state != 0) request_leave(s, r);
    request_enter(s, r, REQUEST_WAITING);
    return true;
}

/* ---- forwarding ---- */

static uint64_t client_reserved_max(const struct server *s)
{
    const uint64_t bytes = pipeline_window(s) * forward_limit_bytes(1);

    if (bytes < CLIENT_RESERVED_MAX) return CLIENT_RESERVED_MAX;
    return bytes < CLIENT_RESERVED_FAR_MAX ? bytes : CLIENT_RESERVED_FAR_MAX;
}

/* Returns whether `bytes` may be reserved for the reply to `r`. */
static bool may_reserve(struct server *s, const struct request *r, uint64_t bytes)
{
    struct client_memory *m = &s->route->memory;
    const struct client_ctx *c = request_client_ctx(r);
    const uint64_t most = m->limit / 4 < RESERVED_MAX ? m->limit / 4 : RESERVED_MAX;

    if (client_output_bytes(c) + bytes <= m->share) return true;
    if (c->reserved_bytes >= client_reserved_max(s)) return false;
    if (m->reserved < most) return fits(s, r, bytes);
    client_memory_await(m, m->reserved - most + 1);
    return false;
}

/* Sets the request's reply limit to at least `bytes`, and the space to reserve. */
static void limit_set(struct request *r, uint64_t bytes)
{
    r->flow.limit = forward_limit_from_bytes(bytes);
    r->reserved_bytes = r->flow.limit == FORWARD_UNLIMITED ? bytes
                                                           : forward_limit_bytes(r->flow.limit);
}

bool reply_flow_may_forward(struct server *s, struct request *r, const struct request_queue *queue)
{
    const struct client_memory *m = &s->route->memory;
    const struct client_ctx *c = request_client_ctx(r);
    const bool follows = queue != NULL && queue->n_out > 0;

    r->flow = (struct forward_flow){0};
    r->reserved_bytes = 0;
    /* The request of a disconnected client belongs to no run, so the leader would execute
     * it even after deferring an earlier request. */
    if (c == NULL) return r->origin != FROM_CLIENT || !follows;
    if (follows && queue->deferred) return false;

    limit_set(r, r->reply_bytes > c->recent_reply_bytes ? r->reply_bytes : c->recent_reply_bytes);
    if (!may_reserve(s, r, r->reserved_bytes)) {
        /* The reply may be smaller than the client's recent ones, so let a client without
         * other output try. */
        limit_set(r, r->reply_bytes);
        if (r->answer != c->answers || !may_reserve(s, r, r->reserved_bytes)) {
            await_space(s, r);
            return false;
        }
    }
    /* While memory is plentiful, one request at a time may have a reply of any size. That
     * usually saves a very large read from being evaluated twice. */
    if (m->reserved == 0 && m->bytes < m->limit / 4) r->flow.limit = FORWARD_UNLIMITED;
    r->flow.follows = follows;
    if (s->meta.cluster.feature_level < META_FEATURE_REPLY_LIMIT)
        r->flow = (struct forward_flow){0};
    return true;
}

void reply_flow_reserve(struct server *s, struct request *r)
{
    struct client_ctx *c = request_client_ctx(r);

    if (c == NULL) return;
    if (r->state == REQUEST_ROUND) r->reserved_bytes = r->reply_bytes;
    /* No request follows one that the shard has refused before and may refuse again. */
    if (r->state == REQUEST_SENT && r->queue != NULL) r->queue->deferred = r->closed;
    r->has_reserved = true;
    c->reserved_bytes += r->reserved_bytes;
    s->route->memory.reserved += r->reserved_bytes;
    s->route->memory.bytes += r->reserved_bytes;
    client_memory_rank(&s->route->memory, c);
}

void reply_flow_unreserve(struct server *s, struct request *r)
{
    if (!r->has_reserved) return;
    struct client_ctx *c = request_client_ctx(r);
    if (c != NULL) c->reserved_bytes -= r->reserved_bytes;
    s->route->memory.reserved -= r->reserved_bytes;
    s->route->memory.bytes -= r->reserved_bytes;
    r->has_reserved = false;
}

void reply_flow_replied(struct request *r, const struct forward_reply *reply)
{
    struct client_ctx *c = request_client_ctx(r);

    if (c == NULL) return;
    /* The estimate rises immediately and falls slowly, because a reply limit that is too
     * low costs a round trip. */
    c->recent_reply_bytes -= c->recent_reply_bytes / 16;
    if (reply->bytes.len > c->recent_reply_bytes) c->recent_reply_bytes = reply->bytes.len;
}

void reply_flow_deferred(struct server *s, struct request *r, const struct forward_reply *reply)
{
    struct cursor in = cursor_of(reply->bytes);
    struct client_ctx *c = request_client_ctx(r);
    uint64_t bytes;

    if (request_queue_has_passed(r)) {
        request_finish(s, r, NULL, ERROR_NOLEADER);
        return;
    }
    if (get_u64(&in, &bytes) && bytes > 0 && bytes <= SERVER_BYTES_MAX) {
        r->reply_bytes = bytes;
        if (c != NULL && bytes > c->recent_reply_bytes) c->recent_reply_bytes = bytes;
    }
    request_leave(s, r);
    request_enter(s, r, REQUEST_WAITING);
    r->queue->deferred = true;
    if (r->queue->n_out == 0) group_state_retry(s, server_group_state(s, r->group));
}

/* ---- the leader's side ---- */

static uint64_t *run_cell(struct server *s, uint64_t key)
{
    return &s->route->reply_runs[(key >> 1) % REPLY_RUNS];
}

void reply_flow_arrived(struct server *s, const struct request *r)
{
    if (r->flow.limit == 0 || r->flow.follows) return;
    const uint64_t key = request_queue_peer_key(r);
    *run_cell(s, key) = key;
}

void reply_flow_end_run(struct server *s, const struct request *r)
{
    const uint64_t key = request_queue_peer_key(r);

    if (*run_cell(s, key) == key) *run_cell(s, key) = 0;
}

/* Returns `r` to its sender. `bytes` is the size of the withheld reply, or 0. */
static void defer(struct server *s, struct request *r, uint64_t bytes)
{
    uint8_t size[sizeof bytes];
    const struct forward_reply reply = {.status = FORWARD_DEFERRED, .bytes = {size, sizeof size}};

    store_u64le(size, bytes);
    s->stats.replies_deferred++;
    request_return(s, r, &reply);
}

bool reply_flow_defer_ended_run(struct server *s, struct request *r)
{
    if (r->origin != FROM_PEER || !r->flow.follows) return false;
    const uint64_t key = request_queue_peer_key(r);
    if (*run_cell(s, key) == key || s->config.mutant == MUTANT_deferred_overtaken) return false;
    defer(s, r, 0);
    return true;
}

enum reply_flow_verdict reply_flow_evaluated(struct server *s, struct group_state *gs,
                                             struct request *r, struct pending_reply *a,
                                             const struct shard_reply_condition *condition)
{
    r->reserved_bytes = 0;
    if (!runs_commands(r)) return REPLY_STAYS;
    const bool may_withhold = has_no_effect(s, condition);

    if (r->origin == FROM_CLIENT) {
        r->reserved_bytes = newest_bytes(s, a);
        if (!may_withhold || !must_withhold(s, r, r->reserved_bytes)) return REPLY_STAYS;
        newest_discard(s, gs, a, condition);
        return REPLY_WITHHELD;
    }
    const uint64_t bytes = answer_len(a);
    if (r->origin != FROM_PEER || bytes <= forward_limit_bytes(r->flow.limit)) return REPLY_STAYS;
    reply_flow_end_run(s, r);
    if (!may_withhold) return REPLY_STAYS;
    newest_discard(s, gs, a, condition);
    defer(s, r, bytes);
    return REPLY_DEFERRED;
}
