/* SPDX-License-Identifier: Apache-2.0 */
/* Pauses and evicts clients whose buffers use too much memory. See buffers.h. */
#include "client/client.h"
#include "route/request/request.h"

enum {
    /* A client is evicted after it was stalled in this many periodic checks, which are 100 ms
     * apart. The three values apply, in order, when the usage is twice the limit, when other
     * clients wait for memory, and when the total is above the limit. */
    EVICT_CHECKS_OVERFULL = 2,
    EVICT_CHECKS_MEMORY_NEEDED = 10,
    EVICT_CHECKS_OVER_LIMIT = 50,
    EVICT_IDLE_MS = 5000,
};

static const char reason_evicted[] = "client buffers are at their limit (maxmemory-clients), "
                                     "and this client does not read "
                                     "its replies or finish its command";
static const char reason_evicted_subscriber[] =
    "client buffers are at their limit (maxmemory-clients); the client must read its "
    "messages faster";
static const char reason_hard_limit[] =
    "its unsent output reached the hard limit of client-output-buffer-limit; the client "
    "must read faster";
static const char reason_soft_limit[] =
    "its unsent output stayed above the soft limit of client-output-buffer-limit; the "
    "client must read faster";
static const char reason_output_bytes_max[] =
    "its unsent replies exceed client-output-bytes-max; the client must read them faster";

/* ---- counting ---- */

/* Returns the memory of the client's unfinished requests, excluding their commands. */
static uint64_t request_overhead_bytes(const struct client *c)
{
    return c->client_ctx.n_empty_replies * (sizeof(struct request) + sizeof(struct pending_reply));
}

static void set_input_bytes(struct client_memory *m, struct client *c, uint64_t bytes)
{
    m->input_bytes += bytes - c->buffers.input_bytes;
    m->total_bytes += bytes - c->buffers.input_bytes;
    c->buffers.input_bytes = bytes;
}

static void recount_input_bytes(struct server *s, struct client *c)
{
    set_input_bytes(&s->route->memory, c,
                    c->input.cap + c->multi_queue.cap + c->watches.cap +
                        c->client_ctx.deferred_publishes.cap + c->client_ctx.pending_command_bytes +
                        request_overhead_bytes(c));
    c->client_ctx.has_input = c->input.len > c->input_offset;
}

void buffers_on_disconnect(struct server *s, struct client *c)
{
    struct client_memory *m = &s->route->memory;

    set_input_bytes(m, c, 0);
    if (m->largest_client == &c->client_ctx) m->largest_client = NULL;
    if (s->client->buffers.continuing_multi_client == c)
        s->client->buffers.continuing_multi_client = NULL;
}

/* ---- the limits of one client ---- */

/* Returns the reason why the client's unsent output is too large, or NULL. */
static const char *check_output_limits(const struct server *s, struct client *c)
{
    const struct server_limits *limits = &s->config.limits;
    const struct output_limit *limit =
        &limits->client_output_limits
             .by_class[c->client_ctx.subscriptions != NULL ? CLIENT_CLASS_PUBSUB
                                                           : CLIENT_CLASS_NORMAL];
    struct instant *since = &c->buffers.above_soft_since;

    if (c->client_ctx.overrun == OVERRUN_OWN_LIMIT) return reason_hard_limit;
    if (c->client_ctx.pending_reply_bytes > limits->client_output_bytes_max)
        return reason_output_bytes_max;
    if (limit->hard_bytes != 0 && client_unsent_bytes(&c->client_ctx) >= limit->hard_bytes)
        return reason_hard_limit;
    if (limit->soft_bytes == 0 || client_unsent_bytes(&c->client_ctx) < limit->soft_bytes) {
        since->ns = 0;
        return NULL;
    }
    if (since->ns == 0) *since = s->now;
    /* As in Redis, the whole seconds that have passed must exceed the setting. */
    return (s->now.ns - since->ns) / NS_PER_SEC > limit->soft_seconds ? reason_soft_limit : NULL;
}

void buffers_check_client_limits(struct server *s, struct client *c)
{
    recount_input_bytes(s, c);
    if (c->close_asap) return;
    if (UNLIKELY(c->client_ctx.overrun == OVERRUN_TOTAL)) {
        s->stats.evicted_clients++;
        client_close_async(s, c, reason_evicted_subscriber);
        return;
    }
    const char *why = check_output_limits(s, c);
    if (LIKELY(why == NULL)) return;
    s->stats.output_limit_disconnections++;
    client_close_async(s, c, why);
}

/* ---- pausing ---- */

static bool has_large_multi(const struct client_memory *m, const struct client *c)
{
    return c->in_multi && c->multi_queue.len > m->share_bytes;
}

/* Returns whether a client must stop queueing commands in MULTI. A paused MULTI releases no memory,
 * so one client at a time is allowed to continue. */
static bool multi_must_wait(struct server *s, struct client *c)
{
    const struct client_memory *m = &s->route->memory;
    struct all_client_buffers *all = &s->client->buffers;

    if (m->input_bytes <= m->limit_bytes / 2 || !has_large_multi(m, c)) return false;
    if (all->continuing_multi_client == NULL || !has_large_multi(m, all->continuing_multi_client))
        all->continuing_multi_client = c;
    all->has_paused_multi |= all->continuing_multi_client != c;
    return all->continuing_multi_client != c;
}

bool buffers_should_pause_parsing(struct server *s, struct client *c)
{
    const struct client_memory *m = &s->route->memory;
    struct client_ctx *ctx = &c->client_ctx;

    if (ctx->n_empty_replies == 0) ctx->awaits_space = false;
    if (ctx->awaits_space || multi_must_wait(s, c)) return true;
    return client_output_bytes(ctx) + request_overhead_bytes(c) > m->share_bytes &&
           client_memory_usage(m) > m->limit_bytes / 2;
}

bool buffers_may_read_input(const struct server *s, const struct client *c)
{
    const struct client_memory *m = &s->route->memory;

    return m->input_bytes - c->buffers.input_bytes <= m->limit_bytes / 2 ||
           m->input_bytes <= m->limit_bytes;
}

/* ---- eviction ---- */

/* Returns whether the client is stalled: the server waits for the client to read its replies or to
 * send more input. */
static bool is_client_stalled(const struct server *s, const struct client *c)
{
    return c->client_ctx.send_blocked ||
           (c->client_ctx.first_reply == NULL && client_awaits_input(c) &&
            c->last_active_at.ns < s->client->buffers.checked_at.ns);
}

/* Checks one client's limits and progress, and frees its empty buffers. */
static void check_client_buffers(struct server *s, struct client *c)
{
    const struct client_memory *m = &s->route->memory;

    if (m->total_bytes > m->limit_bytes / 4) {
        if (c->input.len == 0) buf_free(&c->input);
        if (c->multi_queue.len == 0) buf_free(&c->multi_queue);
        if (c->watches.len == 0) buf_free(&c->watches);
    }
    if (c->exec_steps == NULL) buffers_check_client_limits(s, c);
    c->buffers.stalled_checks = is_client_stalled(s, c) ? c->buffers.stalled_checks + 1 : 0;
    client_memory_update_largest(&s->route->memory, &c->client_ctx);
    if (c->client_ctx.is_backpressured) client_schedule_flush(s, &c->client_ctx);
}

/* The kinds of memory that clients are waiting for. */
struct memory_need {
    bool output, input;
};

/* Returns whether evicting the client is justified now. */
static bool is_evictable(const struct server *s, const struct client *c, struct memory_need need)
{
    const struct client_memory *m = &s->route->memory;
    const uint32_t checks = c->buffers.stalled_checks;

    if (checks < EVICT_CHECKS_OVERFULL || c->client_ctx.no_evict || c->close_asap ||
        c->exec_steps != NULL)
        return false;
    const uint64_t usage = client_memory_usage(m);
    if (c->client_ctx.send_blocked) {
        if (usage > 2 * m->limit_bytes) return true;
        if (checks >= EVICT_CHECKS_MEMORY_NEEDED &&
            (usage > m->limit_bytes || (need.output && m->total_bytes > m->limit_bytes / 4)))
            return true;
    }
    if (checks >= EVICT_CHECKS_MEMORY_NEEDED && need.input && m->input_bytes > m->limit_bytes / 2 &&
        c->buffers.input_bytes > m->share_bytes)
        return true;
    /* Also require the client to be idle, because a client that is still sending may read its
     * replies afterwards. */
    return checks >= EVICT_CHECKS_OVER_LIMIT && m->total_bytes > m->limit_bytes &&
           s->now.ns >= c->last_active_at.ns + EVICT_IDLE_MS * NS_PER_MS;
}

/* Evicts stalled clients, largest first. Sizes within a factor of two count as equal. Each client
 * is closed immediately: clients share some buffers, so only closing a client shows how much memory
 * is freed. `largest_bytes` is the size of the largest stalled client. */
static void evict_stalled_clients(struct server *s, struct memory_need need, uint64_t largest_bytes)
{
    const uint64_t share = s->route->memory.share_bytes;

    while (largest_bytes > share) {
        largest_bytes = largest_bytes / 2 > share ? largest_bytes / 2 : share;
        for (struct client *c = s->client->first, *next; c != NULL; c = next) {
            next = c->next;
            if (client_buffer_bytes(c) <= largest_bytes || !is_evictable(s, c, need)) continue;
            s->stats.evicted_clients++;
            client_close_async(s, c, reason_evicted);
            client_close_now(s, c, reason_evicted);
        }
    }
}

static bool has_soft_limit(const struct server *s)
{
    const struct output_limit *limits = s->config.limits.client_output_limits.by_class;

    return limits[CLIENT_CLASS_NORMAL].soft_bytes != 0 ||
           limits[CLIENT_CLASS_PUBSUB].soft_bytes != 0;
}

void buffers_run_periodic_check(struct server *s)
{
    struct client_memory *m = &s->route->memory;
    struct all_client_buffers *all = &s->client->buffers;
    const struct memory_need need = {.output = m->has_refused_reply,
                                     .input = all->has_paused_multi || m->has_refused_reply ||
                                              !mem_has_space(s->mem, m->limit_bytes / 4)};
    uint64_t largest_bytes = 0;

    if (m->total_bytes <= m->limit_bytes / 4 && !all->has_paused_multi && !has_soft_limit(s))
        return;
    m->has_refused_reply = all->has_paused_multi = false;
    for (struct client *c = s->client->first; c != NULL; c = c->next) {
        check_client_buffers(s, c);
        if (c->buffers.stalled_checks >= EVICT_CHECKS_OVERFULL &&
            client_buffer_bytes(c) > largest_bytes)
            largest_bytes = client_buffer_bytes(c);
    }
    all->checked_at = s->now;
    evict_stalled_clients(s, need, largest_bytes);
}
