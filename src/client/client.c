/* SPDX-License-Identifier: Apache-2.0 */
/* This file manages client connections and reads their commands. send.c sends the replies.
 *
 * Backpressure: parsing stops when a client has sent too many commands for one event loop
 * iteration, when a command must wait, or when the client has too many unsent replies.
 * The unparsed bytes stay in `input`. When `input` grows, the server stops reading from the
 * socket, and TCP flow control slows the client down. `input` may grow much larger while the
 * client has replies to read, because many clients send a whole pipeline before they read
 * anything. */
#include "client/client.h"

#include <stddef.h>
#include <stdio.h>

#include "base/minmax.h"
#include "client/admin_tunnel.h"
#include "client/auth.h"
#include "client/connection_limits.h"
#include "client/events.h"
#include "client/multi.h"
#include "context/audit.h"
#include "feed/feed.h"
#include "peer/clock_sync.h"
#include "route/publish.h"
#include "route/request/authorize.h"
#include "route/request/pipeline_window.h"
#include "route/request/reply_flow.h"
#include "route/request/request_queue.h"
#include "route/request/reroute.h"
#include "route/request/task.h"
#include "route/stats/report.h"
#include "script/cache.h"
#include "wire/tls_hello.h"

enum {
    RECEIVE_BYTES = 64 * 1024,
    READ_MIN_BYTES = 16 * 1024,
    /* The buffer size for a read from a paused client. The host may read several more times before
     * it learns of the pause. */
    READ_PAUSED_BYTES = 256,
    /* If at most this many bytes of a large argument are still to arrive, the input
     * buffer reserves space for all of them immediately. */
    RESERVE_ALL_BYTES_MAX = 16 << 20,
    INPUT_RETAINED_BYTES_MAX = 64 * 1024,
    ITERATION_COMMANDS_MAX = 2000,
    ITERATION_BYTES_MAX = 4 << 20,
    /* Maximum total size of one client's unfinished requests. The last request may take
     * the total above this limit. */
    PENDING_COMMAND_BYTES_MAX = 64 << 20,
};

/* ---- creating and removing clients ---- */

struct client *client_find(const struct server *s, struct conn_id conn)
{
    struct client *c = hmap_find(&s->client->by_conn, conn.v);
    return c == NULL || c->client_ctx.is_disconnected ? NULL : c;
}

static void free_client_replies(struct server *s, struct client *c)
{
    while (c->client_ctx.first_reply != NULL) {
        struct pending_reply *a = c->client_ctx.first_reply;
        c->client_ctx.first_reply = a->next;
        a->client_ctx = NULL;
        pending_reply_free(s, a);
    }
    c->client_ctx.last_reply = NULL;
}

void client_free_if_unused(struct server *s, struct client *c)
{
    if (!c->client_ctx.is_disconnected || c->is_sending || c->client_ctx.needs_flush ||
        c->client_ctx.needs_parse)
        return;
    free_client_replies(s, c);
    hmap_remove(&s->client->by_conn, c->client_ctx.conn.v);
    mem_free(s->mem, c, sizeof *c);
}

/* Detaches the pending replies from a client that is being removed. Running requests keep
 * their pending replies, which are marked as orphans. */
static void detach_client_replies(struct server *s, struct client *c)
{
    struct pending_reply *a = c->client_ctx.first_reply;

    c->client_ctx.first_reply = NULL;
    c->client_ctx.last_reply = NULL;
    c->client_ctx.n_empty_replies = 0;
    c->client_ctx.n_unready_replies = 0;
    while (a != NULL) {
        struct pending_reply *next = a->next;
        a->next = NULL;
        if (a->is_being_sent && c->is_sending) {
            c->client_ctx.first_reply = a;
        } else {
            a->client_ctx = NULL;
            if (a->state == PENDING_REPLY_READY) pending_reply_free(s, a);
        }
        a = next;
    }
}

static void client_remove(struct server *s, struct client *c)
{
    check(!c->client_ctx.is_disconnected);

    c->client_ctx.is_disconnected = true;
    if (audit_is_on(s)) audit_client_connection(s, c);
    caller_remove_client(s, &c->client_ctx);
    *(c->prev != NULL ? &c->prev->next : &s->client->first) = c->next;
    *(c->next != NULL ? &c->next->prev : &s->client->last) = c->prev;
    s->client->n--;
    over_maxclients_remove(s, c);
    user_limits_attach(s, c, NULL);
    if (s->client->shared_input_client == c) s->client->shared_input_client = NULL;

    if (c->exec_steps != NULL) exec_steps_free(s, c);
    blocked_unblock_client(s, &c->client_ctx, UNBLOCK_DISCONNECTED);
    feed_unblock(s, &c->client_ctx, UNBLOCK_DISCONNECTED);
    detach_client_replies(s, c);
    pubsub_remove_client(s, &c->client_ctx);
    backup_end(s, &c->client_ctx);
    request_queues_on_disconnect(&c->client_ctx);
    buffers_on_disconnect(s, c);
    pacing_on_disconnect(s, c);
    input_grant_release(s, c);
    wide_reads_on_disconnect(s, c);
    large_command_end(s, c);
    resp_parser_free(&c->parser);
    buf_free(&c->input);
    buf_free(&c->multi_queue);
    buf_free(&c->watches);
    buf_free(&c->watch_databases);
    buf_free(&c->login.certificate_user);
    if (c->client_ctx.deferred_publishes.cap > 0) buf_free(&c->client_ctx.deferred_publishes);
    mem_free(s->mem, c->client_ctx.positions,
             c->client_ctx.positions_cap * sizeof *c->client_ctx.positions);
    client_free_if_unused(s, c);
}

/* Frees the pending replies of running requests whose clients are already removed. */
static void free_orphaned_replies(struct server *s)
{
    for (uint32_t i = 0; i < s->route->timers.count; i++) {
        struct request *r = CONTAINER_OF(s->route->timers.nodes[i], struct request, timer);
        if (r->reply != NULL && r->reply->client_ctx == NULL) pending_reply_free(s, r->reply);
        r->reply = NULL;
    }
}

/* At shutdown, empties a group's list of replies that wait for a condition such as a
 * commit. The requests of those replies have no timer at this point. Each gets a timer
 * here, because requests_free() finds the requests to free through their timers. */
static void free_awaiting_replies(struct server *s, struct group_state *gs)
{
    while (gs->route->awaiting != NULL) {
        struct pending_reply *a = gs->route->awaiting;
        gs->route->awaiting = a->condition_next;
        a->condition_next = NULL;
        if (a->owner_request != NULL)
            heap_set(&s->route->timers, &a->owner_request->timer, s->now.ns);
        if (a->client_ctx == NULL) pending_reply_free(s, a);
    }
    gs->route->awaiting_end = &gs->route->awaiting;
}

void clients_init(struct server *s)
{
    s->client = mem_alloc_zeroed(s->mem, sizeof *s->client);
    s->client->by_conn = hmap_new(s->mem);
    s->acl_log.describe_client = session_describe_client;
    client_memory_configure(s, 0);
    admin_tunnels_init(s);
}

void clients_compute_stats(const struct server *s, struct client_connection_stats *out)
{
    static const char *const paused[] = {"none", "write", "all"};
    const uint64_t until_ns = s->client->pause_until.ns;

    *out = (struct client_connection_stats){
        .n_connected = s->client->n,
        .paused_commands = paused[s->client->pause],
        .pause_left_ms = until_ns > s->now.ns ? (until_ns - s->now.ns) / NS_PER_MS : 0,
    };
    for (const struct client *c = s->client->first; c != NULL; c = c->next) {
        out->n_blocked += c->client_ctx.awaits_command || c->client_ctx.awaits_all_replies ||
                          c->delay == DELAY_PAUSE;
        out->n_awaiting_space += c->client_ctx.awaits_space || c->wide_reads.is_waiting;
        out->input_bytes_max = max_u64(out->input_bytes_max, c->input.len - c->input_offset);
        out->output_bytes_max = max_u64(out->output_bytes_max, c->client_ctx.pending_reply_bytes);
    }
}

void clients_free(struct server *s)
{
    struct client *c;

    /* Ending a lock wait passes a result to a task, so the tasks must still exist. */
    for (uint32_t i = 0; i < s->n_groups; i++)
        wait_lists_fail_all(s, s->all_groups[i]);
    tasks_free(s);
    blocked_free(s);
    reports_free(s);
    backups_free(s);
    admin_tunnels_free(s);
    for (uint32_t i = 0; i < s->n_groups; i++)
        free_awaiting_replies(s, s->all_groups[i]);
    free_orphaned_replies(s);
    s->route->clients_to_flush = NULL;
    s->route->clients_to_parse = NULL;
    /* Removing a client modifies the hash table, so each search starts at the beginning. */
    for (uint64_t at = 0; (c = hmap_next_value(&s->client->by_conn, &at)) != NULL; at = 0) {
        c->is_sending = c->client_ctx.needs_flush = c->client_ctx.needs_parse = false;
        /* Clear the flag so that the client's waiting requests are not completed, because their
         * replies are freed here. */
        c->client_ctx.has_rerouted_transaction = false;
        free_client_replies(s, c);
        if (c->client_ctx.is_disconnected)
            client_free_if_unused(s, c);
        else
            client_remove(s, c);
    }
    if (s->client->shared_input != NULL) mem_free(s->mem, s->client->shared_input, RECEIVE_BYTES);
    pending_reply_pool_free(s);
    calls_free(s);
    hmap_free(&s->client->by_conn);
    mem_free(s->mem, s->client, sizeof *s->client);
}

void client_close_async(struct server *s, struct client *c, const char *why)
{
    if (c->close_asap || c->client_ctx.is_disconnected) return;
    c->close_asap = true;
    c->close_reason = why;
    blocked_unblock_client(s, &c->client_ctx, UNBLOCK_DISCONNECTED);
    feed_unblock(s, &c->client_ctx, UNBLOCK_DISCONNECTED);
    notice_log_event(s, NOTICE_CLIENT_CLOSED, notice_subject_of_address(c->client_ctx.address, why),
                     LOG_WARNING,
                     "disconnected client %llu at %s: %s (name '%s', %llu bytes buffered)",
                     (unsigned long long)c->client_ctx.id, c->client_ctx.address, why,
                     c->client_ctx.name, (unsigned long long)client_buffer_bytes(c));
    client_schedule_flush(s, &c->client_ctx);
}

void client_fail_and_close(struct server *s, struct client *c, const char *error)
{
    client_reply_error_keep_multi(s, &c->client_ctx, error);
    calls_count_errors(s, error, 1);
    c->close_after_reply = true;
}

static void client_link(struct server *s, struct client *c)
{
    c->prev = s->client->last;
    *(c->prev != NULL ? &c->prev->next : &s->client->first) = c;
    s->client->last = c;
    s->client->n++;
    hmap_put(&s->client->by_conn, c->client_ctx.conn.v, c);
}

void server_on_client_open(struct server *s, struct conn_id conn, struct bytes address,
                           bool is_local_socket)
{
    struct client *c = mem_alloc_zeroed(s->mem, sizeof *c);

    c->client_ctx.conn = conn;
    c->client_ctx.id = ++s->client->next_client_id;
    c->client_ctx.server = s;
    c->input = buf_new(s->mem);
    c->multi_queue = buf_new(s->mem);
    c->watches = buf_new(s->mem);
    c->watch_databases = buf_new(s->mem);
    resp_parser_init(&c->parser, s->mem);
    c->is_admin_socket = is_local_socket;
    copy_to_str(c->client_ctx.address, sizeof c->client_ctx.address, address);
    c->client_ctx.resp = 2;
    c->login.certificate_user = buf_new(s->mem);
    auth_set_initial_user(s, c);
    c->created_at = c->last_active_at = s->now;
    client_link(s, c);
    s->stats.connections++;
    if (audit_is_on(s)) audit_client_connection(s, c);

    connection_limits_on_open(s, c);
}

void server_on_client_port(struct server *s, struct conn_id conn, enum client_port port)
{
    struct client *c = hmap_find(&s->client->by_conn, conn.v);

    if (c != NULL) c->client_ctx.port = (uint8_t)port;
}

void server_on_client_closed(struct server *s, struct conn_id conn)
{
    struct client *c = hmap_find(&s->client->by_conn, conn.v);

    if (c == NULL) return;
    c->is_sending = false;
    if (c->client_ctx.is_disconnected)
        client_free_if_unused(s, c);
    else if (c->exec_steps != NULL)
        c->disconnected_during_exec = true;
    else
        client_remove(s, c);
}

/* ---- receiving ---- */

static size_t unparsed_bytes(const struct client *c)
{
    return c->input.len - c->input_offset;
}

static bool may_parse(const struct client *c)
{
    return !(c->client_ctx.awaits_command || c->client_ctx.awaits_all_replies ||
             c->delay != DELAY_NONE || c->client_ctx.is_backpressured || c->close_after_reply ||
             c->close_asap || c->client_ctx.is_disconnected || c->wide_reads.is_waiting ||
             c->exec_steps != NULL || c->is_tunnel_entry);
}

static bool has_too_many_unsent_replies(const struct server *s, const struct client *c,
                                        uint32_t halves)
{
    const uint64_t max_bytes = LIKELY(c->client_ctx.authenticated)
                                   ? s->config.limits.client_output_pause_bytes
                                   : UNAUTHENTICATED_BUFFER_BYTES;

    return c->client_ctx.pending_reply_bytes > max_bytes / 2 * halves;
}

/* Returns whether the client waits for memory, so that more input would only pile up. */
static bool awaits_memory(const struct server *s, const struct client *c)
{
    return c->input_grant.is_waiting || c->delay == DELAY_THROTTLE ||
           (!c->client_ctx.authenticated && unparsed_bytes(c) >= UNAUTHENTICATED_BUFFER_BYTES &&
            (!may_parse(c) || c->client_ctx.needs_parse)) ||
           (c->client_ctx.is_backpressured && unparsed_bytes(c) > 0 &&
            !c->client_ctx.send_blocked && !has_too_many_unsent_replies(s, c, 1) &&
            throttle_is_backed_up(s, 1));
}

bool client_awaits_input(const struct client *c)
{
    return may_parse(c) && !c->is_read_paused && !c->client_ctx.needs_parse;
}

/* Returns how many bytes to reserve for the next read. For a large value, the reservation
 * grows only as fast as data arrives, because a client can announce any length without
 * sending the data. */
static size_t next_read_bytes(const struct client *c)
{
    const size_t have = unparsed_bytes(c);
    const size_t missing = c->next_command_bytes > have ? c->next_command_bytes - have : 0;

    if (missing <= READ_MIN_BYTES) return READ_MIN_BYTES;
    if (missing <= RESERVE_ALL_BYTES_MAX) return missing;
    return have > RESERVE_ALL_BYTES_MAX && have < missing ? have : RESERVE_ALL_BYTES_MAX;
}

/* Returns the most bytes that the next read may add to the client's buffered input. The host
 * repeats a full read many times before it learns of a pause, so the buffer would grow
 * geometrically if each read could fill it. Only a large, incomplete command needs that growth. */
static size_t read_limit_bytes(const struct client *c)
{
    const size_t have = unparsed_bytes(c);
    const bool has_backlog = have >= RECEIVE_BYTES && have >= c->next_command_bytes;

    return has_backlog ? READ_MIN_BYTES : max_u64(RECEIVE_BYTES, c->next_command_bytes);
}

uint8_t *server_get_client_read_buffer(struct server *s, struct conn_id conn, size_t *capacity)
{
    struct client *c = client_find(s, conn);

    if (s->client->shared_input == NULL) s->client->shared_input = mem_alloc(s->mem, RECEIVE_BYTES);
    s->client->shared_input_client = c;
    *capacity = c != NULL && c->input_grant.is_waiting ? READ_PAUSED_BYTES : RECEIVE_BYTES;
    if (c == NULL || c->close_after_reply || c->close_asap || unparsed_bytes(c) == 0)
        return s->client->shared_input;

    const bool waits = awaits_memory(s, c);
    const size_t more = waits ? READ_PAUSED_BYTES : next_read_bytes(c);
    s->client->shared_input_client = NULL;
    /* Compact the buffer only when the copy is cheap compared with the bytes consumed or
     * expected. Otherwise a long backlog would be moved again and again. */
    if (c->input_offset >= unparsed_bytes(c) || more >= unparsed_bytes(c)) {
        buf_remove_prefix(&c->input, c->input_offset);
        c->input_offset = 0;
    }
    buf_reserve(&c->input, more);
    *capacity = waits || !c->client_ctx.authenticated
                    ? more
                    : min_u64(c->input.cap - c->input.len, read_limit_bytes(c));
    return c->input.at + c->input.len;
}

static void fail_with_protocol_error(struct server *s, struct client *c, const char *error)
{
    char text[128];

    server_log(s, LOG_DEBUG, "protocol error from client %llu at %s: %s",
               (unsigned long long)c->client_ctx.id, c->client_ctx.address, error);
    snprintf(text, sizeof text, "ERR %s", error);
    client_fail_and_close(s, c, text);
}

static struct resp_limits parser_limits_for_client(const struct server *s, const struct client *c)
{
    /* One argument of a mirror holds many values, or the largest value with its key. Only MIRROR
     * WRITE accepts more than VALUE_MAX (session.c). */
    const uint64_t value_bytes_max = c->client_ctx.is_importing ? VALUE_MAX + (1 << 20)
                                     : c->is_restoring          ? VALUE_MAX
                                                                : s->config.limits.value_bytes_max;

    if (UNLIKELY(!c->client_ctx.authenticated))
        return (struct resp_limits){RESP_UNAUTH_BULK_MAX, RESP_UNAUTH_ARGS_MAX, 64 * 1024};
    if (UNLIKELY(s->meta.cluster.feature_level < META_FEATURE_BATCHES))
        return (struct resp_limits){value_bytes_max, FORWARD_ARGS_LEVEL_3_MAX, 64 * 1024};
    return (struct resp_limits){value_bytes_max, FORWARD_ARGS_MAX, 64 * 1024};
}

uint64_t client_input_bytes_max(const struct server *s, const struct client *c)
{
    return c->client_ctx.is_importing || c->is_restoring ? 2 * VALUE_MAX
                                                         : s->config.limits.client_input_bytes_max;
}

/* Returns whether the client's last command may have added data. */
static bool last_command_may_grow(const struct client *c)
{
    const struct command *last = c->client_ctx.last_command;

    return last != NULL &&
           ((last->flags & CF_DENYOOM) != 0 || last->id == COMMAND_EXEC || command_is_script(last));
}

/* Returns whether the client's running requests or unsent replies exceed their limits
 * (`halves` = 2) or half of their limits (`halves` = 1). Parsing stops at the full limits
 * and resumes below half of them. */
static bool exceeds_backpressure_limits(const struct server *s, const struct client *c,
                                        uint32_t halves)
{
    return has_too_many_unsent_replies(s, c, halves) ||
           (c->client_ctx.n_empty_replies >= PIPELINE_WINDOW_MIN / 2 &&
            pipeline_is_full(s, &c->client_ctx, halves)) ||
           c->client_ctx.pending_command_bytes > (uint64_t)PENDING_COMMAND_BYTES_MAX / 2 * halves ||
           (c->client_ctx.pending_command_bytes > 0 && throttle_is_backed_up(s, halves) &&
            last_command_may_grow(c));
}

static void charge_command_bytes(struct client *c, size_t len)
{
    struct pending_reply *a = c->client_ctx.last_reply;

    if (a == NULL || a->state != PENDING_REPLY_FILLING || a->command_bytes > 0) return;
    a->command_bytes = len;
    c->client_ctx.pending_command_bytes += len;
}

/* Prefetches the keys of the next commands in `input`. Returns the number of bytes examined. */
static size_t prefetch_pipeline_keys(const struct server *s, struct bytes input)
{
    struct resp_peeked keys[STORE_PREFETCH_BATCH];
    uint32_t n = 0;
    size_t at = 0;

    for (size_t used; n < STORE_PREFETCH_BATCH; n++, at += used) {
        used = resp_peek_command((struct bytes){input.at + at, input.len - at}, &keys[n]);
        if (used == 0) break;
    }
    if (n > 1) request_prefetch_keys(s, keys, n);
    return at;
}

void server_prefetch_client_keys(const struct server *s, const struct bytes *inputs, uint32_t n)
{
    struct resp_peeked keys[STORE_PREFETCH_BATCH];
    uint32_t found = 0;

    for (uint32_t i = 0; i < n; i++) {
        found += resp_peek_command(inputs[i], &keys[found]) > 0;
        if (found < STORE_PREFETCH_BATCH && i + 1 < n) continue;
        request_prefetch_keys(s, keys, found);
        found = 0;
    }
}

/* Returns whether the command must wait until this server starts to serve keys. */
static bool must_await_key_service(const struct server *s, const struct command *command)
{
    if (command == NULL || command_accesses_keys(command)) return command != NULL;
    if (s->bootstrap_wait_reason != NULL) return false;
    /* Delay subscribing just after startup, because the subscription would be confirmed without the
     * servers that are not connected yet. */
    if (s->route->awaits_subscriptions && (command->flags & CF_SUBSCRIBE)) return true;
    return route_postpones_commands(s) &&
           (command->id == COMMAND_EXEC || (command->flags & CF_PUBLISH) != 0);
}

/* Returns whether the command cannot start yet. If so, sets the client's flag for the
 * reason, and the command is parsed again later. */
static inline bool delay_command_if_needed(struct server *s, struct client *c,
                                           const struct command *command, const struct bytes *args,
                                           uint32_t n_args)
{
    if (UNLIKELY(n_args > request_args_per_step(s)) &&
        !large_command_prepare(s, c, command, args, n_args))
        client_schedule_parse(s, &c->client_ctx);
    else if ((UNLIKELY(c->client_ctx.deferred_publishes.len > 0) &&
              publish_delays_command(s, &c->client_ctx, command)) ||
             reroute_blocks_parsing(s, &c->client_ctx) ||
             (c->client_ctx.n_unready_replies > 0 &&
              (command_awaits_earlier_replies(c, command) ||
               (command != NULL && (command->flags & CF_KEYLESS) &&
                match_queue_is_needed(s, command, args, n_args)))))
        c->client_ctx.awaits_all_replies = true;
    else if (UNLIKELY(s->serve_keys_at.ns != 0) && must_await_key_service(s, command))
        c->delay = DELAY_KEY_SERVICE;
    else if (UNLIKELY(s->client->pause != PAUSE_NONE) &&
             client_pause_delays_command(s, c, command, args, n_args))
        c->delay = DELAY_PAUSE;
    else if (UNLIKELY(s->route->throttle.any_server_holds_writes || c->throttled_at.ns != 0) &&
             cross_shard_write_must_wait(s, c, command, args, n_args))
        c->delay = DELAY_THROTTLE;
    else
        return UNLIKELY(s->client->wide_reads.is_limited) &&
               wide_read_must_wait(s, c, command, args, n_args);
    return true;
}

/* Applies maxclients and the limits of the client's user. Returns false if the command must wait,
 * or has been refused and the connection closes. */
static NOT_INLINED bool admit_command(struct server *s, struct client *c,
                                      const struct command *command)
{
    if (c->is_over_maxclients && over_maxclients_refuse_command(s, c, command)) return false;
    c->may_have_limits = c->is_over_maxclients || user_limits_apply(c);
    /* A command that is parsed again after a lookup has been admitted before. */
    return c->lookup_state != LOOKUP_NONE || user_limits_admit(s, c, command);
}

static void refuse_while_awaiting_cluster(struct server *s, struct client_ctx *c)
{
    if (c->authenticated)
        client_reply_errorf(s, c, "LOADING %s", s->bootstrap_wait_reason);
    else
        client_reply_error_code(s, c, ERROR_NOAUTH);
}

/* Does the work of parse_and_run_commands(). */
static size_t run_commands(struct server *s, struct client *c, struct bytes input)
{
    struct client_memory *memory = &s->route->memory;
    size_t at = 0, prefetched_end = 0;

    memory->pushed_bytes = 0;
    c->next_command_bytes = 0;
    if (c->parsed_at_iteration != s->stats.iterations) c->n_parsed = 0;
    c->parsed_at_iteration = s->stats.iterations;
    for (; at < input.len && may_parse(c); c->n_parsed++) {
        if (c->n_parsed == ITERATION_COMMANDS_MAX || at >= ITERATION_BYTES_MAX ||
            (at > 0 && scripts_must_yield(s->scripts))) {
            client_schedule_parse(s, &c->client_ctx);
            break;
        }
        const struct resp_limits limits = parser_limits_for_client(s, c);
        const struct bytes rest = {input.at + at, input.len - at};
        struct resp_parsed parsed;
        switch (resp_parse(&c->parser, &limits, rest, &parsed)) {
        case RESP_INCOMPLETE: c->next_command_bytes = parsed.min_input_len; return at;
        case RESP_EMPTY: at += parsed.used; continue;
        case RESP_PROTOCOL_ERROR: fail_with_protocol_error(s, c, parsed.error); return input.len;
        case RESP_COMMAND: break;
        }
        if (at >= prefetched_end && parsed.used < rest.len)
            prefetched_end = at + prefetch_pipeline_keys(s, rest);
        const struct command *container;
        const struct command *command = command_find(parsed.args, parsed.n_args, &container);
        if (UNLIKELY(s->bootstrap_wait_reason != NULL) && command != NULL &&
            !(command->flags & CF_NOCLUSTER)) {
            refuse_while_awaiting_cluster(s, &c->client_ctx);
            at += parsed.used;
            c->client_ctx.is_backpressured = exceeds_backpressure_limits(s, c, 2);
            continue;
        }
        if (delay_command_if_needed(s, c, command, parsed.args, parsed.n_args) ||
            (UNLIKELY(c->may_have_limits) && !admit_command(s, c, command))) {
            /* The delayed command keeps the memory that was granted for its input (input_grant.h,
             * I5). */
            c->next_command_bytes = parsed.used;
            resp_keep_command(&c->parser, rest, parsed.used);
            return at;
        }
        at += parsed.used;
        if (s->route->borrowed_block != NULL) {
            s->route->borrowed_offset = (size_t)(rest.at - s->route->borrowed_block->bytes.at);
            calls_save_args(s, command, parsed.args, parsed.n_args, parsed.used);
        }
        /* Stays NULL if the command is unknown. Otherwise session_dispatch_command() stores the
         * command here. */
        c->client_ctx.last_command = NULL;
        if (audit_is_on(s))
            audit_client_dispatch_command(s, c, command, parsed.args, parsed.n_args);
        else
            session_dispatch_command(s, c, command, parsed.args, parsed.n_args);
        if (UNLIKELY(c->lookup_state == LOOKUP_RUNNING)) return at - parsed.used;
        c->lookup_state = LOOKUP_NONE;
        if (UNLIKELY(c->large != NULL)) large_command_end(s, c);
        calls_record_command(s, &c->client_ctx, parsed.args, parsed.n_args);
        charge_command_bytes(c, parsed.used);
        if (UNLIKELY(c->client_ctx.awaits_command)) wide_read_on_start(s, c);
        if (UNLIKELY(s->replica_budget.delays_requests) && command != NULL &&
            replica_budget_delays_command(&s->replica_budget, command->id))
            c->n_parsed = ITERATION_COMMANDS_MAX - 1;
        if (UNLIKELY(memory->pushed_bytes > 0)) pacing_charge_publisher(s, c);
        if (UNLIKELY(exceeds_backpressure_limits(s, c, 2)) ||
            (UNLIKELY(memory->total_bytes > memory->limit_bytes / 2) &&
             buffers_should_pause_parsing(s, c)))
            c->client_ctx.is_backpressured = true;
    }
    return at;
}

/* Parses and starts the commands in `input`, up to the limits for one event loop iteration. Returns
 * the number of bytes consumed. */
static size_t parse_and_run_commands(struct server *s, struct client *c, struct bytes input)
{
    const size_t used = run_commands(s, c, input);

    s->route->large_command = NULL; /* The command may have been prepared, and then had to wait. */
    return used;
}

/* Returns whether the input buffer should become a reference-counted block, so that the
 * store can keep a large value in place instead of copying it. The stored value then
 * keeps the whole block alive, and the input after the value must be copied to a new
 * buffer. For a long pipeline that is too expensive, so its values are copied instead. */
static bool should_share_input_block(const struct client *c)
{
    return unparsed_bytes(c) >= BLOCK_BYTES_MIN &&
           (c->next_command_bytes >= BLOCK_BYTES_MIN || unparsed_bytes(c) <= ITERATION_BYTES_MAX);
}

static void process_input_as_block(struct server *s, struct client *c)
{
    struct block *block = block_from_buf(&c->input);
    const struct buf *in = &block->bytes;

    s->route->borrowed_block = block;
    c->input_offset += parse_and_run_commands(
        s, c, (struct bytes){in->at + c->input_offset, in->len - c->input_offset});
    s->route->borrowed_block = NULL;
    if (block_try_into_buf(block, &c->input)) return;
    buf_put(&c->input, in->at + c->input_offset, in->len - c->input_offset);
    c->input_offset = 0;
    block_unref(block);
}

static void process_buffered_input(struct server *s, struct client *c)
{
    if (unparsed_bytes(c) == 0 || !may_parse(c)) return;

    if (should_share_input_block(c))
        process_input_as_block(s, c);
    else
        c->input_offset += parse_and_run_commands(
            s, c, (struct bytes){c->input.at + c->input_offset, unparsed_bytes(c)});
    if (unparsed_bytes(c) > 0) return;
    c->input.len = c->input_offset = 0;
    if (c->input.cap > INPUT_RETAINED_BYTES_MAX) buf_free(&c->input);
}

/* Requests memory for large input, and skips a command that can never fit. */
static void admit_large_input(struct server *s, struct client *c)
{
    if (LIKELY(c->input_grant.input_bytes == 0 &&
               c->multi_queue.len + c->next_command_bytes <= INPUT_LARGE_BYTES))
        return;
    while (!input_grant_update(s, c)) {
        c->input_offset += resp_skip_command(&c->parser);
        c->next_command_bytes = 0;
        process_buffered_input(s, c);
    }
}

/* Replies to a TLS handshake in plain text. From the reply, the client's TLS library can
 * report the cause, which it cannot if the connection is only closed. */
static void refuse_tls_handshake(struct server *s, struct client *c)
{
    notice_log_event(s, NOTICE_CLIENT_CLOSED,
                     notice_subject_of_address(c->client_ctx.address, "tls"), LOG_WARNING,
                     "disconnected client %llu at %s: the client sent a TLS handshake, but "
                     "tls-clients is off",
                     (unsigned long long)c->client_ctx.id, c->client_ctx.address);
    client_fail_and_close(s, c, "ERR this server does not use TLS");
}

static void process_shared_input(struct server *s, struct client *c, struct bytes input)
{
    if (UNLIKELY(c->client_ctx.commands_total == 0 && tls_is_hello(input))) {
        if (!c->close_after_reply && !c->close_asap && !c->client_ctx.is_disconnected)
            refuse_tls_handshake(s, c);
        return;
    }
    const size_t used = may_parse(c) ? parse_and_run_commands(s, c, input) : 0;
    if (used < input.len) buf_put(&c->input, input.at + used, input.len - used);
}

void server_on_client_data(struct server *s, struct conn_id conn, size_t len)
{
    struct client *c = client_find(s, conn);
    const bool shared = s->client->shared_input_client != NULL &&
                        s->client->shared_input_client == c;

    s->client->shared_input_client = NULL;
    if (c == NULL || c->close_after_reply || c->close_asap) return;
    s->stats.bytes_in += len;
    c->last_active_at = s->now;
    if (shared) {
        check(len <= RECEIVE_BYTES);
        check(unparsed_bytes(c) == 0);
        process_shared_input(s, c, (struct bytes){s->client->shared_input, len});
    } else {
        check(len <= c->input.cap - c->input.len);
        c->input.len += len;
        process_buffered_input(s, c);
    }
    admit_large_input(s, c);
    if (unparsed_bytes(c) > client_input_bytes_max(s, c))
        client_close_async(s, c, "a command is longer than client-query-buffer-limit");
    if (!may_parse(c)) client_schedule_flush(s, &c->client_ctx);
}

/* ---- the end of an event loop iteration ---- */

void client_close_now(struct server *s, struct client *c, const char *why)
{
    if (!c->client_ctx.is_tunnel_exit) {
        struct server_action *close = server_add_action(s, SERVER_CLOSE);
        close->conn = c->client_ctx.conn;
        close->text = why;
    }
    /* A send that blocked on a full socket is no longer in progress: the host will report no
     * further result for it. */
    if (c->client_ctx.send_blocked) c->is_sending = false;
    client_remove(s, c);
}

/* Returns whether the server may buffer more input from a client that has unread replies.
 * The input may use at most a third of the memory that is otherwise free. */
static bool may_buffer_more_input(struct server *s, const struct client *c)
{
    if (unparsed_bytes(c) >= s->config.limits.client_input_bytes_max / 2) return false;
    if (unparsed_bytes(c) < RECEIVE_BYTES) return true;
    if (mem_has_space(s->mem, 2 * unparsed_bytes(c)) && buffers_may_read_input(s, c)) return true;
    s->client->any_paused_for_memory = true;
    return false;
}

/* Pauses reading when new input could only be buffered, and resumes reading when the input can be
 * parsed. A client with many unread replies is an exception. Such a client may be sending an entire
 * pipeline before it reads, so a pause would deadlock. */
static void pause_or_resume_reading(struct server *s, struct client *c)
{
    const bool waits = !may_parse(c) || c->client_ctx.needs_parse;
    const bool has_unread_replies = c->client_ctx.is_backpressured &&
                                    (c->client_ctx.send_blocked ||
                                     has_too_many_unsent_replies(s, c, 1));
    const bool full = has_unread_replies ? !may_buffer_more_input(s, c)
                                         : waits && unparsed_bytes(c) >= RECEIVE_BYTES;
    const bool pause = c->close_after_reply || full || awaits_memory(s, c);

    if (pause == c->is_read_paused) return;
    c->is_read_paused = pause;
    if (c->client_ctx.is_tunnel_exit) return;
    server_add_action(s, pause ? SERVER_PAUSE : SERVER_RESUME)->conn = c->client_ctx.conn;
}

/* A client whose reading was paused for lack of memory causes no event when memory
 * becomes free, so this periodic sweep checks such clients again. */
void clients_run_periodic_checks(struct server *s)
{
    connection_limits_run_periodic_check(s);
    user_limits_run_periodic_check(s);
    subscribers_check_partition(s);
    calls_sample_rates(s);
    buffers_run_periodic_check(s);
    wide_reads_run_periodic_check(s);
    if (!s->client->any_paused_for_memory) return;
    s->client->any_paused_for_memory = false;
    for (struct client *c = s->client->first; c != NULL; c = c->next)
        if (c->is_read_paused) client_schedule_flush(s, &c->client_ctx);
}

static void client_end_iteration(struct server *s, struct client *c)
{
    if (UNLIKELY(c->client_ctx.deferred_publishes.len > 0))
        publish_flush_deferred(s, &c->client_ctx);
    /* An EXEC that runs in several steps (exec_steps.c) must run to its end, so the
     * connection is not closed here. */
    if (UNLIKELY(c->exec_steps != NULL)) {
        if (exec_steps_may_continue(c)) client_schedule_parse(s, &c->client_ctx);
        if (c->disconnected_during_exec) return;
        client_send_replies(s, c);
        pause_or_resume_reading(s, c);
        return;
    }
    buffers_check_client_limits(s, c);
    if (c->close_asap) {
        client_close_now(s, c, c->close_reason);
        return;
    }
    client_send_replies(s, c);
    if (client_must_close_on_outage(c) ||
        (c->close_after_reply && c->client_ctx.first_reply == NULL && !c->is_sending)) {
        client_close_now(s, c, "closed on request or after an error");
        return;
    }
    if (UNLIKELY(c->client_ctx.awaits_space)) reply_flow_retry_client(s, &c->client_ctx);
    if (c->client_ctx.is_backpressured && !exceeds_backpressure_limits(s, c, 1) &&
        !pacing_is_publisher_paused(c) && !buffers_should_pause_parsing(s, c)) {
        c->client_ctx.is_backpressured = false;
        client_schedule_parse(s, &c->client_ctx);
    }
    pause_or_resume_reading(s, c);
}

/* Continues parsing for the clients that were resumed. A client that is resumed during
 * this call is handled by the next call. */
void clients_resume_parsing(struct server *s)
{
    struct client *c = client_of_ctx(s->route->clients_to_parse);

    s->route->clients_to_parse = NULL;
    while (c != NULL) {
        struct client *next = client_of_ctx(c->client_ctx.parse_next);
        c->client_ctx.needs_parse = false;
        if (UNLIKELY(c->wide_reads.charge_bytes > 0) && !c->client_ctx.awaits_command)
            wide_read_on_end(s, c);
        if (UNLIKELY(c->exec_steps != NULL)) exec_steps_continue(s, c);
        if (c->client_ctx.is_disconnected) {
            client_free_if_unused(s, c);
        } else if (UNLIKELY(c->disconnected_during_exec) && c->exec_steps == NULL) {
            client_remove(s, c);
        } else {
            process_buffered_input(s, c);
            admit_large_input(s, c);
            client_schedule_flush(s, &c->client_ctx);
        }
        c = next;
    }
}

/* Returns whether a newly started server may begin to serve keys. A server that has just
 * founded a cluster waits until `serve_keys_at`, in case it is really a member of another
 * cluster that lost its disk. The wait ends early when a second server joins. */
static bool try_start_serving_keys(struct server *s)
{
    if (s->identity.state == IDENTITY_CLAIMED || s->bootstrap_wait_reason != NULL) return false;
    if (s->now.ns < s->serve_keys_at.ns && s->meta.n_servers <= 1) return false;
    /* Without the cluster's time, the server cannot know which keys have expired. */
    if (clock_sync_is_waiting(s) || route_postpones_commands(s)) return false;
    s->serve_keys_at.ns = 0;
    return true;
}

void clients_resume(struct server *s, enum command_delay delay)
{
    for (struct client *c = s->client->first; c != NULL; c = c->next) {
        if (c->delay != delay) continue;
        c->delay = DELAY_NONE;
        client_schedule_parse(s, &c->client_ctx);
    }
}

static NOT_INLINED void continue_timed_delays(struct server *s)
{
    struct clients *all = s->client;

    if (all->pause != PAUSE_NONE) client_pause_on_iteration(s);
    user_limits_on_iteration(s);
    all->has_timed_delays = all->pause != PAUSE_NONE || all->slowed_users.first != NULL;
}

bool clients_end_iteration(struct server *s)
{
    const uint32_t n_dirty = s->n_dirty;

    client_memory_configure(s, s->client->n);
    if (s->serve_keys_at.ns != 0 && try_start_serving_keys(s)) clients_resume(s, DELAY_KEY_SERVICE);
    if (UNLIKELY(s->client->any_throttled)) cross_shard_resume_throttled(s);
    if (UNLIKELY(s->client->tunnels != NULL)) admin_tunnels_deliver(s);
    clients_resume_parsing(s);
    input_grants_on_iteration(s);
    reports_on_iteration(s);
    tasks_on_iteration(s);
    wide_reads_end_iteration(s);
    if (UNLIKELY(s->client->has_timed_delays)) continue_timed_delays(s);
    backups_on_iteration(s);
    calls_end_iteration(s);
    tracking_end_iteration(s);
    pacing_begin_sends(s);
    while (s->route->clients_to_flush != NULL) {
        struct client *c = client_of_ctx(s->route->clients_to_flush);
        s->route->clients_to_flush = c->client_ctx.flush_next;
        c->client_ctx.needs_flush = false;
        if (c->client_ctx.is_disconnected)
            client_free_if_unused(s, c);
        else
            client_end_iteration(s, c);
    }
    reply_flow_end_iteration(s);
    const bool has_tunnel_work = UNLIKELY(s->client->tunnels != NULL) && admin_tunnels_send(s);
    return pacing_end_sends(s) || has_tunnel_work || s->route->clients_to_parse != NULL ||
           s->route->tasks.runnable.first != NULL || s->n_dirty > n_dirty;
}
