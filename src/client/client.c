/* SPDX-License-Identifier: Apache-2.0 */
/* This file manages client connections and reads their commands. send.c sends the replies.
 *
 * Backpressure: parsing stops when a client has sent too many commands for one event loop
 * iteration, when a command must wait, or when the client has too many unsent replies.
 * The unparsed bytes stay in `in`. When `in` grows, the server stops reading from the
 * socket, and TCP flow control slows the client down. `in` may grow much larger while the
 * client has replies to read, because many clients send a whole pipeline before they read
 * anything.
 *
 * Extra connections: the server accepts CLIENTS_OVER_LIMIT_MAX connections beyond maxclients,
 * so that an operator can still connect. An extra connection may run administrative
 * commands. Its first data command (PING counts as one) gets the error "max number of
 * clients reached", unless another client has left meanwhile. An extra connection that
 * sends nothing gets the same error. When all extra places are taken, the connection that
 * has been idle longest is closed. */
#include "client/client.h"

#include <stddef.h>
#include <stdio.h>

#include "client/audit_client.h"
#include "client/auth.h"
#include "client/events.h"
#include "client/multi.h"
#include "client/unauthenticated.h"
#include "feed/feed.h"
#include "peer/clocks.h"
#include "route/pipeline_window.h"
#include "route/publish.h"
#include "route/reroute.h"
#include "route/stats/report.h"
#include "script/cache.h"
#include "wire/tls_hello.h"

enum {
    RECEIVE_BYTES = 64 * 1024,
    SPACE_MIN_BYTES = 16 * 1024,
    /* The host reads several times before it learns of a pause. It gets this much space
     * for each of those reads. */
    SPACE_PAUSED_BYTES = 256,
    /* If at most this many bytes of a large argument are still to arrive, the input
     * buffer reserves space for all of them immediately. */
    SPACE_WHOLE_BYTES = 16 << 20,
    IN_KEPT_BYTES = 64 * 1024,
    ITERATION_COMMANDS_MAX = 2000,
    ITERATION_BYTES_MAX = 4 << 20,
    /* Maximum total size of one client's unfinished requests. The last request may take
     * the total above this limit. */
    ASKED_BYTES_MAX = 64 << 20,
    /* A connection beyond maxclients must send its first command within this time. */
    EXTRA_SILENT_MS = 500,
};

/* ---- creating and removing clients ---- */

struct client *client_find(const struct server *s, struct conn_id conn)
{
    struct client *c = hmap_find(&s->client->by_conn, conn.v);
    return c == NULL || c->client_ctx.is_disconnected ? NULL : c;
}

static void answers_of_client_free(struct server *s, struct client *c)
{
    while (c->client_ctx.first_reply != NULL) {
        struct pending_reply *a = c->client_ctx.first_reply;
        c->client_ctx.first_reply = a->next;
        a->client_ctx = NULL;
        pending_reply_free(s, a);
    }
    c->client_ctx.last_reply = NULL;
}

static void client_free(struct server *s, struct client *c)
{
    answers_of_client_free(s, c);
    hmap_remove(&s->client->by_conn, c->client_ctx.conn.v);
    mem_free(s->mem, c, sizeof *c);
}

void client_release(struct server *s, struct client *c)
{
    if (c->client_ctx.is_disconnected && !c->send_busy && !c->client_ctx.needs_flush &&
        !c->client_ctx.needs_parse)
        client_free(s, c);
}

/* Detaches the pending replies from a client that is being removed. Running requests keep
 * their pending replies, which are marked as orphans. */
static void answers_leave(struct server *s, struct client *c)
{
    struct pending_reply *a = c->client_ctx.first_reply;

    c->client_ctx.first_reply = NULL;
    c->client_ctx.last_reply = NULL;
    c->client_ctx.n_empty_replies = 0;
    c->client_ctx.n_unready_replies = 0;
    while (a != NULL) {
        struct pending_reply *next = a->next;
        a->next = NULL;
        if (a->is_being_sent && c->send_busy) {
            c->client_ctx.first_reply = a;
        } else {
            a->client_ctx = NULL;
            a->is_orphaned = true;
            if (a->state == PENDING_REPLY_READY) pending_reply_free(s, a);
        }
        a = next;
    }
}

static void extra_end(struct server *s, struct client *c)
{
    uint32_t i = 0;

    if (!c->extra) return;
    c->extra = false;
    while (s->client->extra[i] != c)
        i++;
    s->client->extra[i] = s->client->extra[--s->client->n_extra];
}

static void client_remove(struct server *s, struct client *c)
{
    check(!c->client_ctx.is_disconnected);

    c->client_ctx.is_disconnected = true;
    if (audit_is_on(s)) audit_client_connection(s, c);
    if (c->prev != NULL)
        c->prev->next = c->next;
    else
        s->client->first = c->next;
    if (c->next != NULL)
        c->next->prev = c->prev;
    else
        s->client->last = c->prev;
    s->client->n--;
    extra_end(s, c);
    if (s->client->receiving == c) s->client->receiving = NULL;

    if (c->steps != NULL) exec_steps_free(s, c);
    blocked_unblock_client(s, &c->client_ctx, UNBLOCK_DISCONNECTED);
    feed_unblock(s, &c->client_ctx, UNBLOCK_DISCONNECTED);
    answers_leave(s, c);
    pubsub_remove_client(s, &c->client_ctx);
    backup_end(s, &c->client_ctx);
    request_queues_on_disconnect(&c->client_ctx);
    buffers_leave(s, c);
    pacing_leave(s, c);
    input_turn_end(s, c);
    wide_reads_leave(s, c);
    resp_parser_free(&c->parser);
    buf_free(&c->in);
    buf_free(&c->queue);
    buf_free(&c->watches);
    buf_free(&c->watched_in);
    buf_free(&c->login.certificate_user);
    if (c->client_ctx.deferred_publishes.cap > 0) buf_free(&c->client_ctx.deferred_publishes);
    mem_free(s->mem, c->client_ctx.positions,
             c->client_ctx.positions_cap * sizeof *c->client_ctx.positions);
    client_release(s, c);
}

/* Frees the pending replies of running requests whose clients are already removed. */
static void orphans_free(struct server *s)
{
    for (uint32_t i = 0; i < s->route->timers.count; i++) {
        struct request *r = (struct request *)(void *)((char *)s->route->timers.nodes[i] -
                                                       offsetof(struct request, timer));
        if (r->reply != NULL && r->reply->client_ctx == NULL) pending_reply_free(s, r->reply);
        r->reply = NULL;
    }
}

/* At shutdown, empties a group's list of replies that wait for a condition such as a
 * commit. The requests of those replies have no timer at this point. Each gets a timer
 * here, because requests_free() finds the requests to free through their timers. */
static void awaiting_free(struct server *s, struct group_state *gs)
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

void clients_prepare(struct server *s)
{
    s->client = mem_alloc_zeroed(s->mem, sizeof *s->client);
    s->client->by_conn = hmap_new(s->mem);
    s->acl_log.describe_client = session_client_describe;
    client_memory_configure(s, 0);
}

void clients_add_up(const struct server *s, struct clients_figures *out)
{
    static const char *const paused[] = {"none", "write", "all"};
    const uint64_t until_ns = s->client->pause_until.ns;

    *out = (struct clients_figures){
        .n = s->client->n,
        .paused = paused[s->client->pause],
        .pause_left_ms = until_ns > s->now.ns ? (until_ns - s->now.ns) / NS_PER_MS : 0,
    };
    for (const struct client *c = s->client->first; c != NULL; c = c->next) {
        out->blocked += c->client_ctx.awaits_command || c->client_ctx.awaits_all_replies ||
                        c->postponed;
        out->awaiting_space += c->client_ctx.awaits_space || c->wide.waits;
        if (c->in.len - c->in_at > out->in_most) out->in_most = c->in.len - c->in_at;
        if (c->client_ctx.pending_reply_bytes > out->out_most)
            out->out_most = c->client_ctx.pending_reply_bytes;
    }
}

void clients_free(struct server *s)
{
    uint64_t at = 0, key;
    void *value;

    /* Ending a lock wait passes a result to a task, so the tasks must still exist. */
    for (uint32_t i = 0; i < s->n_groups; i++)
        wait_lists_fail_all(s, s->all_groups[i]);
    tasks_free(s);
    blocked_free(s);
    reports_free(s);
    backups_free(s);
    for (uint32_t i = 0; i < s->n_groups; i++)
        awaiting_free(s, s->all_groups[i]);
    orphans_free(s);
    s->route->clients_to_flush = NULL;
    s->route->clients_to_parse = NULL;
    while (hmap_next(&s->client->by_conn, &at, &key, &value)) {
        struct client *c = value;
        c->send_busy = c->client_ctx.needs_flush = c->client_ctx.needs_parse = false;
        /* The waiting requests must not be finished, because their replies are freed. */
        c->client_ctx.has_rerouted_transaction = false;
        answers_of_client_free(s, c);
        if (c->client_ctx.is_disconnected)
            client_release(s, c);
        else
            client_remove(s, c);
        /* Removing a client has modified the hash table, so restart the iteration. */
        at = 0;
    }
    if (s->client->receive != NULL) mem_free(s->mem, s->client->receive, RECEIVE_BYTES);
    pending_reply_pool_free(s);
    calls_free(s);
    hmap_free(&s->client->by_conn);
    mem_free(s->mem, s->client, sizeof *s->client);
}

static void drop(struct server *s, struct client *c, enum server_log_level level, const char *why)
{
    if (c->dropped || c->client_ctx.is_disconnected) return;
    c->dropped = true;
    c->why = why;
    blocked_unblock_client(s, &c->client_ctx, UNBLOCK_DISCONNECTED);
    feed_unblock(s, &c->client_ctx, UNBLOCK_DISCONNECTED);
    notice_log_event(s, NOTICE_CLIENT_CLOSED, notice_subject_of_address(c->client_ctx.address, why),
                     level, "disconnected client %llu at %s: %s (name '%s', %llu bytes buffered)",
                     (unsigned long long)c->client_ctx.id, c->client_ctx.address, why,
                     c->client_ctx.name, (unsigned long long)client_buffer_bytes(c));
    client_schedule_flush(s, &c->client_ctx);
}

void client_drop(struct server *s, struct client *c, const char *why)
{
    drop(s, c, LOG_WARNING, why);
}

/* Queues a final error after the replies to earlier commands, and marks the connection
 * for closing. */
static void fail_and_close(struct server *s, struct client *c, const char *error)
{
    struct reply r = immediate_reply_begin(&c->client_ctx);

    reply_error(&r, error);
    immediate_reply_end(s, &c->client_ctx);
    calls_count_errors(s, error, 1);
    c->closing = true;
}

/* ---- connections beyond maxclients ---- */

static void extra_refuse(struct server *s, struct client *c)
{
    extra_end(s, c);
    if (c->closing || c->dropped) return;
    s->stats.rejected++;
    fail_and_close(s, c, "ERR max number of clients reached");
}

static void extra_begin(struct server *s, struct client *c)
{
    if (s->client->n_extra == CLIENTS_OVER_LIMIT_MAX) {
        struct client *silent = s->client->extra[0];
        for (uint32_t i = 1; i < s->client->n_extra; i++)
            if (s->client->extra[i]->active.ns < silent->active.ns) silent = s->client->extra[i];
        extra_refuse(s, silent);
    }
    c->extra = true;
    s->client->extra[s->client->n_extra++] = c;
}

/* Decides whether a connection beyond maxclients may run a command. Only administrative
 * commands are allowed, unless another client has left. If the command is not allowed,
 * queues a final error and returns true. */
static bool extra_is_refused(struct server *s, struct client *c, const struct command *command)
{
    const uint32_t serves = CF_SHARD | CF_FANOUT | CF_KEYLESS;

    if (s->client->n - s->client->n_extra < s->config.limits.clients_max) {
        extra_end(s, c);
        return false;
    }
    if (command == NULL || !(command->flags & serves) || (command->flags & CF_HELP)) return false;
    extra_refuse(s, c);
    return true;
}

static void extra_sweep(struct server *s)
{
    for (uint32_t i = s->client->n_extra; i > 0; i--) {
        struct client *c = s->client->extra[i - 1];
        if (c->client_ctx.commands_total == 0 &&
            s->now.ns > c->born.ns + EXTRA_SILENT_MS * NS_PER_MS)
            extra_refuse(s, c);
    }
}

void server_clients_most(struct server *s, uint32_t most)
{
    if (most >= s->config.limits.clients_max) return;
    s->config.limits.clients_max = most;
    server_log(s, LOG_WARNING,
               "lowered maxclients to %u: this process cannot open more files (raise `ulimit "
               "-n`, or LimitNOFILE of the systemd unit)",
               most);
}

void server_client_refused(struct server *s)
{
    s->stats.connections++;
    s->stats.rejected++;
}

static void client_link(struct server *s, struct client *c)
{
    c->prev = s->client->last;
    if (s->client->last != NULL)
        s->client->last->next = c;
    else
        s->client->first = c;
    s->client->last = c;
    s->client->n++;
    hmap_put(&s->client->by_conn, c->client_ctx.conn.v, c);
}

void server_client_open(struct server *s, struct conn_id conn, struct bytes address,
                        bool is_local_socket)
{
    struct client *c = mem_alloc_zeroed(s->mem, sizeof *c);
    const size_t len = address.len < sizeof c->client_ctx.address
                           ? address.len
                           : sizeof c->client_ctx.address - 1;

    c->client_ctx.conn = conn;
    c->client_ctx.id = ++s->client->next_number;
    c->client_ctx.server = s;
    c->in = buf_new(s->mem);
    c->queue = buf_new(s->mem);
    c->watches = buf_new(s->mem);
    c->watched_in = buf_new(s->mem);
    resp_parser_init(&c->parser, s->mem);
    c->local = is_local_socket;
    if (len > 0) memcpy(c->client_ctx.address, address.at, len);
    c->client_ctx.resp = 2;
    c->login.certificate_user = buf_new(s->mem);
    auth_begin(s, c);
    c->born = c->active = s->now;
    client_link(s, c);
    s->stats.connections++;
    if (audit_is_on(s)) audit_client_connection(s, c);

    if (!c->local && s->client->n - s->client->n_extra > s->config.limits.clients_max &&
        !unauthenticated_evict(s))
        extra_begin(s, c);
}

void server_client_closed(struct server *s, struct conn_id conn)
{
    struct client *c = hmap_find(&s->client->by_conn, conn.v);

    if (c == NULL) return;
    c->send_busy = false;
    if (c->client_ctx.is_disconnected)
        client_release(s, c);
    else if (c->steps != NULL)
        c->disconnected = true;
    else
        client_remove(s, c);
}

/* ---- receiving ---- */

static size_t unread(const struct client *c)
{
    return c->in.len - c->in_at;
}

static bool may_parse(const struct client *c)
{
    return !(c->client_ctx.awaits_command || c->client_ctx.awaits_all_replies || c->early ||
             c->postponed || c->client_ctx.is_backpressured || c->closing || c->dropped ||
             c->client_ctx.is_disconnected || c->throttled || c->wide.waits || c->steps != NULL);
}

static bool has_many_unsent(const struct server *s, const struct client *c, uint32_t halves)
{
    const uint64_t most = LIKELY(c->client_ctx.authenticated)
                              ? s->config.limits.client_output_pause_bytes
                              : UNAUTHENTICATED_BUFFER_BYTES;

    return c->client_ctx.pending_reply_bytes > most / 2 * halves;
}

/* Returns whether the client waits for memory, so that more input would only pile up. */
static bool awaits_memory(const struct server *s, const struct client *c)
{
    return c->turn.waits || c->throttled ||
           (!c->client_ctx.authenticated && unread(c) >= UNAUTHENTICATED_BUFFER_BYTES &&
            (!may_parse(c) || c->client_ctx.needs_parse)) ||
           (c->client_ctx.is_backpressured && unread(c) > 0 && !c->client_ctx.send_blocked &&
            !has_many_unsent(s, c, 1) && throttle_is_backed_up(s, 1));
}

bool client_awaits_input(const struct client *c)
{
    return may_parse(c) && !c->paused && !c->client_ctx.needs_parse;
}

/* Returns how many bytes to reserve for the next read. For a large value, the reservation
 * grows only as fast as data arrives, because a client can announce any length without
 * sending the data. */
static size_t space_wanted(const struct client *c)
{
    const size_t have = unread(c);
    const size_t missing = c->want > have ? c->want - have : 0;

    if (missing <= SPACE_MIN_BYTES) return SPACE_MIN_BYTES;
    if (missing <= SPACE_WHOLE_BYTES) return missing;
    return have > SPACE_WHOLE_BYTES && have < missing ? have : SPACE_WHOLE_BYTES;
}

uint8_t *server_client_space(struct server *s, struct conn_id conn, size_t *room)
{
    struct client *c = client_find(s, conn);

    if (s->client->receive == NULL) s->client->receive = mem_alloc(s->mem, RECEIVE_BYTES);
    s->client->receiving = c;
    *room = c != NULL && c->turn.waits ? SPACE_PAUSED_BYTES : RECEIVE_BYTES;
    if (c == NULL || c->closing || c->dropped || unread(c) == 0) return s->client->receive;

    const bool waits = awaits_memory(s, c);
    const size_t more = waits ? SPACE_PAUSED_BYTES : space_wanted(c);
    s->client->receiving = NULL;
    /* Compact the buffer only when the copy is cheap compared with the bytes consumed or
     * expected. Otherwise a long backlog would be moved again and again. */
    if (c->in_at >= unread(c) || more >= unread(c)) {
        buf_remove_prefix(&c->in, c->in_at);
        c->in_at = 0;
    }
    buf_reserve(&c->in, more);
    *room = waits || !c->client_ctx.authenticated ? more : c->in.cap - c->in.len;
    return c->in.at + c->in.len;
}

static void protocol_error(struct server *s, struct client *c, const char *error)
{
    char text[128];

    server_log(s, LOG_DEBUG, "protocol error from client %llu at %s: %s",
               (unsigned long long)c->client_ctx.id, c->client_ctx.address, error);
    snprintf(text, sizeof text, "ERR %s", error);
    fail_and_close(s, c, text);
}

static struct resp_limits limits_of(const struct server *s, const struct client *c)
{
    const uint64_t most = s->config.limits.value_bytes_max;

    if (UNLIKELY(!c->client_ctx.authenticated))
        return (struct resp_limits){RESP_UNAUTH_BULK_MAX, RESP_UNAUTH_ARGS_MAX, 64 * 1024};
    if (UNLIKELY(s->meta.cluster.feature_level < META_FEATURE_BATCHES))
        return (struct resp_limits){most, FORWARD_ARGS_LEVEL_3_MAX, 64 * 1024};
    return (struct resp_limits){most, FORWARD_ARGS_MAX, 64 * 1024};
}

/* Returns whether the client's last command may have added data. */
static bool is_writer(const struct client *c)
{
    const struct command *last = c->client_ctx.last_command;

    return last != NULL &&
           ((last->flags & CF_DENYOOM) != 0 || last->id == COMMAND_EXEC || command_is_script(last));
}

/* Returns whether the client's running requests or unsent replies exceed their limits
 * (`halves` = 2) or half of their limits (`halves` = 1). Parsing stops at the full limits
 * and resumes below half of them. */
static bool exceeds_limits(const struct server *s, const struct client *c, uint32_t halves)
{
    return has_many_unsent(s, c, halves) ||
           (c->client_ctx.n_empty_replies >= PIPELINE_WINDOW_MIN / 2 &&
            pipeline_is_full(s, &c->client_ctx, halves)) ||
           c->client_ctx.pending_command_bytes > (uint64_t)ASKED_BYTES_MAX / 2 * halves ||
           (c->client_ctx.pending_command_bytes > 0 && throttle_is_backed_up(s, halves) &&
            is_writer(c));
}

static void note_asked(struct client *c, size_t len)
{
    struct pending_reply *a = c->client_ctx.last_reply;

    if (a == NULL || a->state != PENDING_REPLY_FILLING || a->command_bytes > 0) return;
    a->command_bytes = len;
    c->client_ctx.pending_command_bytes += len;
}

/* Prefetches the keys of the next commands in `run`. Returns the number of bytes
 * examined. */
static size_t look_ahead(const struct server *s, struct bytes run)
{
    struct resp_peeked keys[STORE_PREFETCH_BATCH];
    uint32_t n = 0;
    size_t at = 0;

    for (size_t used; n < STORE_PREFETCH_BATCH; n++, at += used) {
        used = resp_peek_command((struct bytes){run.at + at, run.len - at}, &keys[n]);
        if (used == 0) break;
    }
    if (n > 1) request_prefetch_keys(s, keys, n);
    return at;
}

void server_clients_prefetch(const struct server *s, const struct bytes *runs, uint32_t n)
{
    struct resp_peeked keys[STORE_PREFETCH_BATCH];
    uint32_t found = 0;

    for (uint32_t i = 0; i < n; i++) {
        found += resp_peek_command(runs[i], &keys[found]) > 0;
        if (found < STORE_PREFETCH_BATCH && i + 1 < n) continue;
        request_prefetch_keys(s, keys, found);
        found = 0;
    }
}

/* Returns whether the command must wait while this server does not serve keys. */
static bool waits_for_service(const struct server *s, const struct command *command)
{
    if (command == NULL || session_wants_keys(command)) return command != NULL;
    if (s->bootstrap_wait_reason != NULL) return false;
    /* A subscription is confirmed without the servers that are not connected yet. */
    if (s->route->awaits_subscriptions &&
        (command->id == COMMAND_SUBSCRIBE || command->id == COMMAND_PSUBSCRIBE ||
         command->id == COMMAND_SSUBSCRIBE))
        return true;
    return route_postpones_commands(s) &&
           (command->id == COMMAND_EXEC || command->id == COMMAND_PUBLISH ||
            command->id == COMMAND_SPUBLISH);
}

/* Returns whether the command cannot start yet. If so, sets the client's flag for the
 * reason, and the command is parsed again later. */
static inline bool must_wait(struct server *s, struct client *c, const struct command *command,
                             const struct bytes *args, uint32_t n_args)
{
    if ((UNLIKELY(c->client_ctx.deferred_publishes.len > 0) &&
         publish_delays_command(s, &c->client_ctx, command)) ||
        reroute_blocks_parsing(s, &c->client_ctx) ||
        (c->client_ctx.n_unready_replies > 0 &&
         (session_waits_for_all(c, command) || (command != NULL && (command->flags & CF_KEYLESS) &&
                                                match_queue_is_needed(s, command, args, n_args)))))
        c->client_ctx.awaits_all_replies = true;
    else if (UNLIKELY(s->serve_keys_at.ns != 0) && waits_for_service(s, command))
        c->early = true;
    else if (UNLIKELY(s->client->pause != PAUSE_NONE) && pause_postpones(s, c, command, n_args))
        c->postponed = true;
    else if (UNLIKELY(s->route->throttle.any_server_holds_writes || c->throttled_at.ns != 0) &&
             cross_shard_waits(s, c, command, args, n_args))
        c->throttled = true;
    else
        return false;
    return true;
}

/* Parses and starts the commands in `run`, up to the limits for one event loop iteration.
 * Returns the number of bytes consumed. */
static size_t commands_run(struct server *s, struct client *c, struct bytes run)
{
    struct client_memory *memory = &s->route->memory;
    size_t at = 0, ahead = 0;

    memory->pushed_bytes = 0;
    c->want = 0;
    for (uint32_t n = 0; at < run.len && may_parse(c); n++) {
        if (n == ITERATION_COMMANDS_MAX || at >= ITERATION_BYTES_MAX ||
            (n > 0 && scripts_must_yield(s->scripts))) {
            client_schedule_parse(s, &c->client_ctx);
            break;
        }
        const struct resp_limits limits = limits_of(s, c);
        const struct bytes rest = {run.at + at, run.len - at};
        struct resp_parsed parsed;
        switch (resp_parse(&c->parser, &limits, rest, &parsed)) {
        case RESP_INCOMPLETE: c->want = parsed.min_input_len; return at;
        case RESP_EMPTY: at += parsed.used; continue;
        case RESP_PROTOCOL_ERROR: protocol_error(s, c, parsed.error); return run.len;
        case RESP_COMMAND: break;
        }
        if (at >= ahead && parsed.used < rest.len) ahead = at + look_ahead(s, rest);
        const struct command *container;
        const struct command *command = command_find(parsed.args, parsed.n_args, &container);
        if (UNLIKELY(s->bootstrap_wait_reason != NULL) && waiting_refuses(s, c, command)) {
            at += parsed.used;
            c->client_ctx.is_backpressured = exceeds_limits(s, c, 2);
            continue;
        }
        if (must_wait(s, c, command, parsed.args, parsed.n_args) ||
            (UNLIKELY(s->client->wide.is_limited) &&
             wide_read_waits(s, c, command, parsed.args, parsed.n_args))) {
            c->want = parsed.used; /* The command keeps its grant (input_turn.h, I5). */
            return at;
        }
        at += parsed.used;
        if (UNLIKELY(c->extra) && extra_is_refused(s, c, command)) return at;
        if (s->route->borrowed_block != NULL)
            s->route->borrowed_offset = (size_t)(rest.at - s->route->borrowed_block->bytes.at);
        /* Stays NULL if the command is unknown. Otherwise session_command() stores the
         * command here. */
        c->client_ctx.last_command = NULL;
        if (audit_is_on(s))
            audit_client_command(s, c, command, parsed.args, parsed.n_args);
        else
            session_command(s, c, command, parsed.args, parsed.n_args);
        if (UNLIKELY(c->lookup == LOOKUP_RUNS)) return at - parsed.used;
        c->lookup = LOOKUP_NONE;
        calls_record_command(s, &c->client_ctx, parsed.args, parsed.n_args);
        note_asked(c, parsed.used);
        if (UNLIKELY(c->client_ctx.awaits_command)) wide_read_started(s, c);
        if (UNLIKELY(memory->pushed_bytes > 0)) pacing_published(s, c);
        if (UNLIKELY(exceeds_limits(s, c, 2)) ||
            (UNLIKELY(memory->total_bytes > memory->limit_bytes / 2) &&
             buffers_pause_parsing(s, c)))
            c->client_ctx.is_backpressured = true;
    }
    return at;
}

/* Returns whether the input buffer should become a reference-counted block, so that the
 * store can keep a large value in place instead of copying it. The stored value then
 * keeps the whole block alive, and the input after the value must be copied to a new
 * buffer. For a long pipeline that is too expensive, so its values are copied instead. */
static bool may_lend(const struct client *c)
{
    return unread(c) >= BLOCK_BYTES_MIN &&
           (c->want >= BLOCK_BYTES_MIN || unread(c) <= ITERATION_BYTES_MAX);
}

static void in_run_lent(struct server *s, struct client *c)
{
    struct block *lent = block_from_buf(&c->in);
    const struct buf *in = &lent->bytes;

    s->route->borrowed_block = lent;
    c->in_at += commands_run(s, c, (struct bytes){in->at + c->in_at, in->len - c->in_at});
    s->route->borrowed_block = NULL;
    if (block_try_into_buf(lent, &c->in)) return;
    buf_put(&c->in, in->at + c->in_at, in->len - c->in_at);
    c->in_at = 0;
    block_unref(lent);
}

static void in_run(struct server *s, struct client *c)
{
    if (unread(c) == 0 || !may_parse(c)) return;

    if (may_lend(c))
        in_run_lent(s, c);
    else
        c->in_at += commands_run(s, c, (struct bytes){c->in.at + c->in_at, unread(c)});
    if (unread(c) > 0) return;
    c->in.len = c->in_at = 0;
    if (c->in.cap > IN_KEPT_BYTES) buf_free(&c->in);
}

/* Requests memory for large input, and skips a command that can never fit. */
static void admit_input(struct server *s, struct client *c)
{
    if (LIKELY(c->turn.bytes == 0 && c->queue.len + c->want <= INPUT_LARGE_BYTES)) return;
    while (!input_turn_update(s, c)) {
        c->in_at += resp_skip_command(&c->parser);
        c->want = 0;
        in_run(s, c);
    }
}

/* Replies to a TLS handshake in plain text. From the reply, the client's TLS library can
 * report the cause, which it cannot if the connection is only closed. */
static void refuse_tls(struct server *s, struct client *c)
{
    notice_log_event(s, NOTICE_CLIENT_CLOSED,
                     notice_subject_of_address(c->client_ctx.address, "tls"), LOG_WARNING,
                     "disconnected client %llu at %s: the client sent a TLS handshake, but "
                     "tls-clients is off",
                     (unsigned long long)c->client_ctx.id, c->client_ctx.address);
    fail_and_close(s, c, "ERR this server does not use TLS");
}

static void received(struct server *s, struct client *c, struct bytes run)
{
    if (UNLIKELY(c->client_ctx.commands_total == 0 && tls_is_hello(run))) {
        if (!c->closing && !c->dropped && !c->client_ctx.is_disconnected) refuse_tls(s, c);
        return;
    }
    const size_t used = may_parse(c) ? commands_run(s, c, run) : 0;
    if (used < run.len) buf_put(&c->in, run.at + used, run.len - used);
}

void server_client_data(struct server *s, struct conn_id conn, size_t len)
{
    struct client *c = client_find(s, conn);
    const bool shared = s->client->receiving != NULL && s->client->receiving == c;

    s->client->receiving = NULL;
    if (c == NULL || c->closing || c->dropped) return;
    s->stats.bytes_in += len;
    c->active = s->now;
    if (shared) {
        check(len <= RECEIVE_BYTES);
        check(unread(c) == 0);
        received(s, c, (struct bytes){s->client->receive, len});
    } else {
        check(len <= c->in.cap - c->in.len);
        c->in.len += len;
        in_run(s, c);
    }
    admit_input(s, c);
    if (unread(c) > s->config.limits.client_input_bytes_max)
        client_drop(s, c, "a command is longer than client-query-buffer-limit");
    if (!may_parse(c)) client_schedule_flush(s, &c->client_ctx);
}

/* ---- the end of an event loop iteration ---- */

void client_disconnect(struct server *s, struct client *c, const char *why)
{
    struct server_action *close = server_add_action(s, SERVER_CLOSE);

    close->conn = c->client_ctx.conn;
    close->text = why;
    /* The host has finished with a blocked send, and will not report on it again. */
    if (c->client_ctx.send_blocked) c->send_busy = false;
    client_remove(s, c);
}

/* Returns whether the server may buffer more input from a client that has unread replies.
 * The input may use at most a third of the memory that is otherwise free. */
static bool may_keep(struct server *s, const struct client *c)
{
    if (unread(c) >= s->config.limits.client_input_bytes_max / 2) return false;
    if (unread(c) < RECEIVE_BYTES) return true;
    if (mem_has_space(s->mem, 2 * unread(c)) && buffers_admit_input(s, c)) return true;
    s->client->want_memory = true;
    return false;
}

/* Pauses reading when new input could only be buffered, and resumes reading when the
 * input can be parsed. A client with many unread replies is an exception. Such a client
 * may be sending a whole pipeline before it reads, so a pause would deadlock. */
static void reading_adjust(struct server *s, struct client *c)
{
    const bool waits = !may_parse(c) || c->client_ctx.needs_parse;
    const bool reads = c->client_ctx.is_backpressured &&
                       (c->client_ctx.send_blocked || has_many_unsent(s, c, 1));
    const bool full = reads ? !may_keep(s, c) : waits && unread(c) >= RECEIVE_BYTES;
    const bool pause = c->closing || full || awaits_memory(s, c);

    if (pause == c->paused) return;
    c->paused = pause;
    server_add_action(s, pause ? SERVER_PAUSE : SERVER_RESUME)->conn = c->client_ctx.conn;
}

/* A client whose reading was paused for lack of memory causes no event when memory
 * becomes free, so this periodic sweep checks such clients again. */
void clients_sweep(struct server *s)
{
    extra_sweep(s);
    unauthenticated_sweep(s);
    cut_off_sweep(s);
    calls_sample_rates(s);
    buffers_sweep(s);
    wide_reads_sweep(s);
    if (!s->client->want_memory) return;
    s->client->want_memory = false;
    for (struct client *c = s->client->first; c != NULL; c = c->next)
        if (c->paused) client_schedule_flush(s, &c->client_ctx);
}

static void client_end_iteration(struct server *s, struct client *c)
{
    if (UNLIKELY(c->client_ctx.deferred_publishes.len > 0))
        publish_flush_deferred(s, &c->client_ctx);
    /* An EXEC that runs in several steps (exec_steps.c) must run to its end, so the
     * connection is not closed here. */
    if (UNLIKELY(c->steps != NULL)) {
        if (exec_steps_may_continue(c)) client_schedule_parse(s, &c->client_ctx);
        if (c->disconnected) return;
        client_flush(s, c);
        reading_adjust(s, c);
        return;
    }
    buffers_check(s, c);
    if (c->dropped) {
        client_disconnect(s, c, c->why);
        return;
    }
    client_flush(s, c);
    if (client_must_hang_up(c) ||
        (c->closing && c->client_ctx.first_reply == NULL && !c->send_busy)) {
        client_disconnect(s, c, "closed on request or after an error");
        return;
    }
    if (UNLIKELY(c->client_ctx.awaits_space)) reply_flow_retry_client(s, &c->client_ctx);
    if (c->client_ctx.is_backpressured && !exceeds_limits(s, c, 1) && !pacing_pauses(c) &&
        !buffers_pause_parsing(s, c)) {
        c->client_ctx.is_backpressured = false;
        client_schedule_parse(s, &c->client_ctx);
    }
    reading_adjust(s, c);
}

/* Continues parsing for the clients that were resumed. A client that is resumed during
 * this call is handled by the next call. */
void clients_go_on(struct server *s)
{
    struct client *c = client_of(s->route->clients_to_parse);

    s->route->clients_to_parse = NULL;
    while (c != NULL) {
        struct client *next = client_of(c->client_ctx.parse_next);
        c->client_ctx.needs_parse = false;
        if (UNLIKELY(c->wide.charge_bytes > 0) && !c->client_ctx.awaits_command)
            wide_read_ended(s, c);
        if (UNLIKELY(c->steps != NULL)) exec_steps_continue(s, c);
        if (c->client_ctx.is_disconnected) {
            client_release(s, c);
        } else if (UNLIKELY(c->disconnected) && c->steps == NULL) {
            client_remove(s, c);
        } else {
            in_run(s, c);
            admit_input(s, c);
            client_schedule_flush(s, &c->client_ctx);
        }
        c = next;
    }
}

/* Returns whether a newly started server may begin to serve keys. A server that has just
 * founded a cluster waits until `serve_keys_at`, in case it is really a member of another
 * cluster that lost its disk. The wait ends early when a second server joins. */
static bool serves_keys(struct server *s)
{
    if (s->identity.state == IDENTITY_CLAIMED || s->bootstrap_wait_reason != NULL) return false;
    if (s->now.ns < s->serve_keys_at.ns && s->meta.n_servers <= 1) return false;
    /* Without the cluster's time, the server cannot tell which keys have expired. */
    if (clock_sync_is_waiting(s) || route_postpones_commands(s)) return false;
    s->serve_keys_at.ns = 0;
    return true;
}

static void clients_early(struct server *s)
{
    if (s->serve_keys_at.ns == 0 || !serves_keys(s)) return;
    for (struct client *c = s->client->first; c != NULL; c = c->next) {
        if (!c->early) continue;
        c->early = false;
        client_schedule_parse(s, &c->client_ctx);
    }
}

bool clients_end_iteration(struct server *s)
{
    const uint32_t n_dirty = s->n_dirty;

    client_memory_configure(s, s->client->n);
    clients_early(s);
    if (UNLIKELY(s->client->any_throttled)) cross_shard_resume(s);
    clients_go_on(s);
    input_turns_on_iteration(s);
    reports_on_iteration(s);
    tasks_on_iteration(s);
    wide_reads_end_iteration(s);
    if (UNLIKELY(s->client->pause != PAUSE_NONE)) pause_on_iteration(s);
    backups_on_iteration(s);
    calls_end_iteration(s);
    tracking_end_iteration(s);
    pacing_begin_sends(s);
    while (s->route->clients_to_flush != NULL) {
        struct client *c = client_of(s->route->clients_to_flush);
        s->route->clients_to_flush = c->client_ctx.flush_next;
        c->client_ctx.needs_flush = false;
        if (c->client_ctx.is_disconnected)
            client_release(s, c);
        else
            client_end_iteration(s, c);
    }
    reply_flow_end_iteration(s);
    return pacing_end_sends(s) || s->route->clients_to_parse != NULL ||
           s->route->tasks.runnable.first != NULL || s->n_dirty > n_dirty;
}
