/* SPDX-License-Identifier: Apache-2.0 */
/* Runs blocking commands on the client's server. blocked.h describes the protocol and defines
 * "try", "subrequest" and "ticket". */
#include "route/blocking/blocked.h"

#include "base/mutation.h"
#include "route/cross_slot.h"
#include "route/outage.h"
#include "route/request/authorize.h"
#include "route/request/request_eval.h"
#include "route/request/request_wait.h"

enum {
    SUBREQUESTS_MAX = 64,
    STEPS_PER_ITERATION = 1024,
};
#define NEVER UINT64_MAX

/* A shard at which clients of this server are blocked. */
struct blocked_shard {
    struct dlist_link link;
    struct group_state *gs;
    /* The subrequests that wait at this shard, oldest first. */
    struct dlist subrequests;
    uint64_t n_subrequests;
    uint64_t lease_id;
    /* Some of this server's blocked commands may be missing from the leader's queues, or
     * may be queued under an older lease. The next lease renewal therefore checks each
     * command. */
    bool needs_recheck;
    /* This server periodically renews the lease that keeps its blocked commands queued at
     * the leader. `renewed_at` is the time of the last renewal request, and `term` is the
     * leader's term as known at that time. */
    struct term term;
    struct instant renewed_at;
    struct request *renewal; /* The lease renewal that is in flight, or NULL. */
};

/* The next request that a waiting command sends to the leader: none, a read-only check
 * for an element, or a request that may pop an element. */
enum next_try { NEXT_TRY_NONE = 0, NEXT_TRY_PEEK, NEXT_TRY_POP };

/* The part of a blocking command that waits at one leader. This is the entire command, or one key
 * of a pop whose keys are in several shards. */
struct blocked_subrequest {
    struct dlist_link link;
    struct blocked_command *parent;
    struct blocked_shard *shard;
    /* Version of the cluster metadata that was used to map the command's keys to
     * `shard`. */
    uint64_t routed_meta_version;
    uint64_t ticket;
    struct buf command; /* The command in forward_put_command() format. */
    enum next_try next_try;
    bool was_queued; /* The blocking command has been queued at a leader at least once. */
    /* Id of the lease under which the leader keeps the command in its queues, or 0 if
     * unknown. */
    uint64_t lease_id;
    /* The leader that may still have the blocking command in its queues, or 0 if there is
     * none. */
    struct server_id leader;
};

/* A blocking command of one client. */
struct blocked_command {
    struct dlist_link runnable_link;
    struct heap_node timeout_node;
    struct pending_reply *reply;
    /* The command. parsed.args is NULL once blocked_start_command() has copied the arguments into
     * `subrequests`. */
    struct blocking_call parsed;
    uint8_t resp, database;
    /* Set by CLIENT REQUEST, for deduplication. */
    bool has_request_id;
    /* The request to the leader that is in flight, or NULL. There is at most one (B1 in
     * blocked.h). */
    struct request *in_flight;
    /* The subrequest for which the latest request was sent to a leader. */
    struct blocked_subrequest *last_tried;
    /* `checked_all_keys` is set once each subrequest has sent its first request to a leader. */
    bool checked_all_keys, timed_out;
    /* The server has resumed reading the client's later commands. That happens when the
     * blocking command ends or its pop has been evaluated on this server (B2 in
     * blocked.h). */
    bool client_resumed;
    /* The command's reply has been written to `reply`. */
    bool has_reply;
    enum unblock_reason unblock_reason;
    /* The error reply for a command that has lost its ACL permission (UNBLOCK_DENIED). */
    struct buf denial;
    /* The error that has so far kept the command from being queued at a leader. */
    enum error_code failure;
    uint32_t n_subrequests;
    struct blocked_subrequest subrequests[];
};

static void mark_runnable(struct server *s, struct blocked_command *b)
{
    dlist_append(&s->route->blocked.runnable, &b->runnable_link);
}

/* ---- subrequests ---- */

/* Returns whether the command is a pop with too many keys to wait in several shards. */
static bool has_too_many_keys(const struct blocking_call *call)
{
    return call->is_pop && call->n_keys > SUBREQUESTS_MAX;
}

static void attach_subrequest_to_shard(struct server *s, struct blocked_subrequest *sub,
                                       struct group_id group)
{
    struct group_state *gs = server_group_state_ensure(s, group);
    struct blocked_shard *shard = gs->route->blocked;

    if (shard == NULL) {
        shard = gs->route->blocked = mem_alloc(s->mem, sizeof *shard);
        *shard = (struct blocked_shard){.gs = gs, .renewed_at = s->now};
        dlist_append(&s->route->blocked.shards, &shard->link);
    }
    sub->shard = shard;
    sub->routed_meta_version = s->meta.version;
    dlist_append(&shard->subrequests, &sub->link);
    shard->n_subrequests++;
}

static void unqueue_at_leader(struct server *s, struct blocked_subrequest *sub)
{
    if (sub->leader.v != 0)
        waiters_send_message(s, sub->leader, sub->shard->gs->group, WAITER_CANCEL, sub->ticket);
    sub->leader.v = 0;
}

static void detach_subrequest_from_shard(struct server *s, struct blocked_subrequest *sub)
{
    unqueue_at_leader(s, sub);
    dlist_remove(&sub->shard->subrequests, &sub->link);
    sub->shard->n_subrequests--;
}

/* Moves a subrequest to another shard if the cluster metadata now puts its keys there. Returns
 * false if the keys are now in different shards. */
static bool reroute_subrequest(struct server *s, struct blocked_subrequest *sub)
{
    struct cursor in = cursor_of(buf_bytes(&sub->command));
    struct buf scratch = buf_new(s->mem);

    if (sub->routed_meta_version == s->meta.version) return true;
    const struct parsed_command call = command_decode_next(&in, &scratch);
    const struct command_route route = request_find_shard(s, sub->parent->database, call.command,
                                                          call.args, call.n_args);
    buf_free(&scratch);
    if (route.error == ERROR_CROSSSLOT) return false;
    sub->routed_meta_version = s->meta.version;
    if (route.gs != NULL && route.gs != sub->shard->gs) {
        detach_subrequest_from_shard(s, sub);
        attach_subrequest_to_shard(s, sub, route.gs->group);
    }
    return true;
}

static void wake_subrequest(struct server *s, struct blocked_subrequest *sub, enum next_try next)
{
    if (next > sub->next_try) sub->next_try = next;
    mark_runnable(s, sub->parent);
}

void blocked_on_element_available(struct server *s, uint64_t ticket)
{
    struct blocked_subrequest *sub = hmap_find(&s->route->blocked.subrequests, ticket);

    if (sub != NULL) wake_subrequest(s, sub, NEXT_TRY_POP);
}

/* ---- requests to the leader ---- */

struct queued_reply {
    uint8_t result;
    struct server_id leader;
    uint64_t lease_id;
    struct bytes rest;
};

static bool parse_queued_reply(const struct forward_reply *reply, enum error_code error,
                               struct queued_reply *p)
{
    if (error != ERROR_NONE) return false;

    struct cursor in = cursor_of(reply->bytes);
    return get_u8(&in, &p->result) && (p->result == TRY_QUEUED || p->result == TRY_RETRY_NOW) &&
           get_u32(&in, &p->leader.v) && get_u64(&in, &p->lease_id) &&
           get_bytes(&in, cursor_remaining(&in), &p->rest);
}

static void on_subrequest_queued(struct blocked_subrequest *sub, const struct queued_reply *p)
{
    struct forward pinned;

    sub->parent->failure = ERROR_NONE;
    sub->was_queued = true;
    sub->leader = p->leader;
    sub->lease_id = p->lease_id;
    sub->shard->needs_recheck |= p->lease_id != sub->shard->lease_id;
    if (p->result == TRY_RETRY_NOW) sub->next_try = NEXT_TRY_POP;
    if (!forward_decode(p->rest, &pinned) || pinned.n_commands != 1) return;
    buf_set(&sub->command, (struct bytes){pinned.commands.at, cursor_remaining(&pinned.commands)});
}

/* Returns the error code if a request failed because of a cluster problem, such as a
 * missing leader, rather than because of the command. Otherwise returns ERROR_NONE. The
 * error is either this server's code `error` or the text of the leader's `reply`. */
static enum error_code cluster_error_of(const struct forward_reply *reply, enum error_code error)
{
    static const enum error_code all[] = {ERROR_NOLEADER,       ERROR_NOQUORUM, ERROR_CLOSED,
                                          ERROR_CLAIMED,        ERROR_STALE,    ERROR_UNCERTAIN,
                                          ERROR_UNCERTAIN_LATE, ERROR_PREEMPTED};

    for (size_t i = 0; i < sizeof all / sizeof *all; i++)
        if (request_result_is_error(reply, error, all[i])) return all[i];
    return ERROR_NONE;
}

/* Returns whether a blocking command keeps waiting after its request `r` to the leader
 * failed with `problem`. A command that has never been queued at a leader reports an
 * outage, like any other command. A queued command waits through the outage, unless this
 * server is partitioned from the shard (B4 in blocked.h). */
static bool keeps_waiting_after_error(const struct server *s, const struct blocked_command *b,
                                      const struct request *r, enum error_code problem)
{
    if (problem == ERROR_NONE || b->client_resumed) return false;
    if (result_is_uncertain(problem, BYTES_OF("")))
        return r->reads_only || IS_MUTANT(s->config.mutant, waiter_pops_again);
    return b->last_tried->was_queued || b->unblock_reason != UNBLOCK_NONE ||
           problem == ERROR_PREEMPTED ||
           (problem != ERROR_NOQUORUM && !outage_is_ongoing(s, b->last_tried->shard->gs));
}

static void set_error_reply(struct blocked_command *b, enum error_code error)
{
    reply_error(&(struct reply){&b->reply->bytes, b->resp}, error_by_code(error)->text);
    b->has_reply = true;
}

/* Records the result of a blocking command's request to the leader. This callback runs
 * while the server iterates over requests and pending replies, so it must not add or free
 * any. advance_blocked_command() does the remaining work later. */
static void on_try_result(struct server *s, struct request *r, const struct forward_reply *reply,
                          enum error_code error)
{
    struct blocked_command *b = r->ctx;
    struct blocked_subrequest *sub = b->last_tried;
    struct client_ctx *c = b->reply->client_ctx;
    struct queued_reply queued;

    b->in_flight = NULL;
    mark_runnable(s, b);
    if (parse_queued_reply(reply, error, &queued)) {
        on_subrequest_queued(sub, &queued);
        return;
    }
    const enum error_code problem = cluster_error_of(reply, error);
    if (r->destination.server.v != 0) sub->leader = r->destination.server;
    if (group_state_is_leader(sub->shard->gs)) sub->leader = s->identity.server;
    if (keeps_waiting_after_error(s, b, r, problem)) {
        if (!sub->was_queued) b->failure = problem;
        sub->lease_id = 0;
        sub->shard->needs_recheck = true;
        if (problem == ERROR_CLOSED && sub->routed_meta_version < s->meta.version_keyspaces)
            wake_subrequest(s, sub, r->writes ? NEXT_TRY_POP : NEXT_TRY_PEEK);
        return;
    }
    if (c != NULL && result_is_uncertain(problem, BYTES_OF(""))) client_record_uncertain_write(c);
    if (error != ERROR_NONE) {
        set_error_reply(b, error);
        return;
    }
    const struct shard_position seen = position_from_wire(&reply->position);
    if (c != NULL) client_record_position(c, r->group, &seen, r->writes);
    /* A reply that is not an error means that the leader has executed the blocking
     * command and removed it from its queues. */
    if (reply->bytes.len > 0 && reply->bytes.at[0] != '-') sub->leader.v = 0;
    buf_put(&b->reply->bytes, reply->bytes.at, reply->bytes.len);
    b->has_reply = true;
}

/* Returns the client whose blocking command the FORWARD_BLOCK request `r` carries, or NULL
 * if `r` only renews a lease. */
static struct client_ctx *blocked_client_of_request(const struct request *r)
{
    const struct blocked_command *b = r->ctx;

    return r->on_done == on_try_result ? b->reply->client_ctx : NULL;
}

static struct request *new_block_request(struct server *s, const struct blocked_shard *shard,
                                         struct forward head, uint8_t flags, uint64_t number)
{
    head.kind = FORWARD_BLOCK;
    head.n_watches = 1;
    struct request *r = request_new(s, shard->gs->group, &head);
    forward_put_watch(&r->body, &(struct forward_watch){{&flags, 1}, {number}});
    return r;
}

static void send_try(struct server *s, struct blocked_command *b, struct blocked_subrequest *sub)
{
    const struct client_ctx *c = b->reply->client_ctx;
    const bool writes = (b->parsed.command->flags & CF_WRITE) != 0;
    const bool only_peeks = writes && sub->next_try == NEXT_TRY_PEEK;
    const uint8_t flags = (uint8_t)((only_peeks ? TRY_PEEK_ONLY : 0) |
                                    (b->checked_all_keys && sub->was_queued ? TRY_WAS_QUEUED : 0));
    const struct forward head = {.resp_version = b->resp,
                                 .dedup_id = client_request_id(c),
                                 .no_touch = client_is_no_touch(c),
                                 .n_commands = 1};

    sub->next_try = NEXT_TRY_NONE;
    if (s->meta.databases[b->database] == NULL) {
        /* SWAPDB has left the client's database without a keyspace, and so without a
         * shard to wait at. The command stays blocked until a write creates the
         * keyspace. */
        unqueue_at_leader(s, sub);
        return;
    }
    if (!reroute_subrequest(s, sub)) {
        set_error_reply(b, has_too_many_keys(&b->parsed) ? ERROR_BLOCK_KEYS : ERROR_CROSSSLOT);
        return;
    }
    struct request *r = b->in_flight = new_block_request(s, sub->shard, head, flags, sub->ticket);
    buf_put(&r->body, sub->command.at, sub->command.len);
    r->writes = writes && !only_peeks;
    r->reads_only = !r->writes;
    r->position = client_required_position(c, r->group);
    r->on_done = on_try_result;
    r->ctx = b;
    b->last_tried = sub;
    request_submit(s, r);
}

/* ---- a command ---- */

static void resume_client(struct server *s, struct blocked_command *b)
{
    struct client_ctx *c = b->reply->client_ctx;

    b->client_resumed = true;
    if (c == NULL || c->blocked != b) return;
    c->blocked = NULL;
    c->awaits_command = false;
    client_schedule_parse(s, c);
}

static void free_blocked_command(struct server *s, struct blocked_command *b)
{
    for (uint32_t i = 0; i < b->n_subrequests; i++) {
        detach_subrequest_from_shard(s, &b->subrequests[i]);
        hmap_remove(&s->route->blocked.subrequests, b->subrequests[i].ticket);
        buf_free(&b->subrequests[i].command);
    }
    buf_free(&b->denial);
    dlist_remove(&s->route->blocked.runnable, &b->runnable_link);
    heap_remove(&s->route->blocked.timeouts, &b->timeout_node);
    mem_free(s->mem, b, sizeof *b + b->n_subrequests * sizeof *b->subrequests);
}

/* Sends the command's reply and frees the command. If the client has disconnected, popped
 * elements are pushed back. The exception is a client that used CLIENT REQUEST: it can
 * get the elements by repeating the command with the same request id. */
static void finish_blocked_command(struct server *s, struct blocked_command *b)
{
    struct pending_reply *a = b->reply;
    const bool is_disconnected = a->client_ctx == NULL || b->unblock_reason == UNBLOCK_DISCONNECTED;

    if (!is_disconnected) a->client_ctx->last_block_was_empty = !b->has_reply;
    if (!b->has_reply) {
        calls_restart_timer(s, a);
        if (b->unblock_reason == UNBLOCK_ERROR)
            set_error_reply(b, ERROR_UNBLOCKED);
        else if (b->unblock_reason == UNBLOCK_DENIED)
            buf_put(&a->bytes, b->denial.at, b->denial.len);
        else if (b->unblock_reason == UNBLOCK_PARTITIONED)
            set_error_reply(b, ERROR_NOQUORUM);
        else if (b->unblock_reason == UNBLOCK_NONE && b->failure != ERROR_NONE)
            set_error_reply(b, b->failure);
        else
            reply_null_array(&(struct reply){&a->bytes, b->resp});
    } else if (is_disconnected && b->parsed.is_pop && !b->has_request_id) {
        /* The client has disconnected, so push the popped elements back (B3 in
         * blocked.h). */
        undo_blocking_pop(s, b->last_tried->shard->gs->group,
                          (struct pop_source){b->parsed.type, b->parsed.is_low_end},
                          buf_bytes(&a->bytes));
    }
    resume_client(s, b);
    free_blocked_command(s, b);
    pending_reply_mark_ready(s, a);
}

/* Returns whether the command should stop waiting. The timeout counts only after each key
 * has been checked once, so that even a very short timeout gets an element that was
 * already there. */
static bool should_stop_waiting(const struct blocked_command *b)
{
    return b->unblock_reason != UNBLOCK_NONE || (b->timed_out && b->checked_all_keys);
}

/* Cancels the request `r` if it cannot have changed anything, because it is unsent or
 * read-only. The blocking command then need not wait for the result. */
static void cancel_if_harmless(struct server *s, struct request *r)
{
    if (r->state == REQUEST_WAITING || (r->state == REQUEST_SENT && r->reads_only))
        request_finish(s, r, NULL, ERROR_CLOSED);
}

static struct blocked_subrequest *next_subrequest_to_try(struct blocked_command *b)
{
    for (uint32_t i = 0; i < b->n_subrequests; i++)
        if (b->subrequests[i].next_try != NEXT_TRY_NONE) return &b->subrequests[i];
    b->checked_all_keys = true;
    return NULL;
}

static bool split_if_cross_shard(struct server *s, struct blocked_command *b);

/* Sends the blocking command's next request to a leader, or finishes the command. Returns
 * false if `b` was freed. */
static bool advance_blocked_command(struct server *s, struct blocked_command *b)
{
    struct blocked_subrequest *sub;

    if (b->in_flight != NULL && should_stop_waiting(b)) cancel_if_harmless(s, b->in_flight);
    if (b->in_flight == NULL && !b->has_reply && !should_stop_waiting(b) &&
        split_if_cross_shard(s, b))
        return false;
    while (b->in_flight == NULL && !b->has_reply && !should_stop_waiting(b) &&
           (sub = next_subrequest_to_try(b)) != NULL) {
        if (b->checked_all_keys) calls_restart_timer(s, b->reply);
        send_try(s, b, sub);
    }
    dlist_remove(&s->route->blocked.runnable, &b->runnable_link);
    if (b->in_flight == NULL && (b->has_reply || should_stop_waiting(b))) {
        finish_blocked_command(s, b);
        return false;
    }
    /* Resume reading the client's later commands before the pop is committed, so that
     * pipelined pops share one log write. MODE paxos may still discard the pop, and the
     * command must then be able to continue waiting. */
    if (b->in_flight != NULL && b->in_flight->state == REQUEST_AWAITING_CONDITION &&
        b->parsed.is_pop && !group_has_slot_owners(s, b->in_flight->group))
        resume_client(s, b);
    return true;
}

/* Returns the number of subrequests that the command needs: 1 if all keys are in one shard,
 * otherwise one per key. Returns 0 if the command cannot block; the ordinary command path then
 * reports the error. Sets `*gs` to the shard, or to NULL if the keys are in several shards. */
static uint32_t count_subrequests(struct server *s, const struct client_ctx *c,
                                  const struct blocking_call *call, struct group_state **gs)
{
    const struct command_route route = request_find_shard(s, c->database, call->command, call->args,
                                                          call->n_args);

    *gs = route.gs;
    if (route.error == ERROR_NONE) return 1;
    if (route.error != ERROR_CROSSSLOT || !call->is_pop || c->request_id_len > 0 ||
        s->config.limits.cross_shard == 0)
        return 0;
    for (uint32_t i = call->first_key; i < call->first_key + call->n_keys; i++)
        if (call->args[i].len > KEY_MAX ||
            meta_shard_for_key(&s->meta, c->database, call->args[i]) == NULL)
            return 0;
    return call->n_keys;
}

/* Initializes b->subrequests[nth]. A client whose last blocking command got no element will
 * probably find none now. For such a client the first request is a read-only check. Unlike a pop, a
 * check can be repeated, so it does not end with UNCERTAIN if the leader fails at that moment. */
static void init_subrequest(struct server *s, struct blocked_command *b, uint32_t nth)
{
    const struct client_ctx *c = b->reply->client_ctx;
    const struct blocking_call *call = &b->parsed;
    struct bytes narrow[BLOCKING_SINGLE_KEY_ARGS_MAX];
    struct blocked_subrequest *sub = &b->subrequests[nth];

    sub->parent = b;
    sub->ticket = ++s->route->next_request_id;
    sub->next_try = c->last_block_was_empty ? NEXT_TRY_PEEK : NEXT_TRY_POP;
    sub->command = buf_new(s->mem);
    if (b->n_subrequests == 1)
        forward_put_command(&sub->command, call->args, call->n_args);
    else
        forward_put_command(&sub->command, narrow, blocking_single_key_args(call, nth, narrow));
    hmap_put(&s->route->blocked.subrequests, sub->ticket, sub);
    attach_subrequest_to_shard(
        s, sub,
        meta_shard_for_key(&s->meta, c->database, call->args[call->first_key + nth])->group);
}

/* Returns a new blocked command that times out at `end_ns`. */
static struct blocked_command *new_blocked_command(struct server *s, struct pending_reply *a,
                                                   const struct blocking_call *call,
                                                   uint32_t n_subrequests, uint64_t end_ns)
{
    const struct client_ctx *c = a->client_ctx;
    struct blocked_command *b = mem_alloc_zeroed(s->mem, sizeof *b + n_subrequests *
                                                                         sizeof *b->subrequests);

    b->reply = a;
    b->denial = buf_new(s->mem);
    b->parsed = *call;
    b->resp = c->resp;
    b->database = c->database;
    b->has_request_id = c->request_id_len > 0;
    b->n_subrequests = n_subrequests;
    b->last_tried = b->subrequests;
    for (uint32_t i = 0; i < n_subrequests; i++)
        init_subrequest(s, b, i);
    b->parsed.args = NULL;
    heap_set(&s->route->blocked.timeouts, &b->timeout_node, end_ns);
    return b;
}

/* Replaces a pop whose keys are no longer in one shard with a command that has one subrequest for
 * each key. Returns true if `b` was replaced and freed. */
static bool split_if_cross_shard(struct server *s, struct blocked_command *b)
{
    struct client_ctx *c = b->reply->client_ctx;
    struct group_state *gs;
    struct buf scratch = buf_new(s->mem);

    if (b->n_subrequests > 1 || !b->parsed.is_pop || reroute_subrequest(s, b->subrequests))
        return false;
    struct cursor in = cursor_of(buf_bytes(&b->subrequests->command));
    struct blocking_call call = b->parsed;
    call.args = command_decode_next(&in, &scratch).args;
    const uint32_t n_subrequests = has_too_many_keys(&call) ? 0
                                                            : count_subrequests(s, c, &call, &gs);
    if (n_subrequests > 0) {
        c->blocked = new_blocked_command(s, b->reply, &call, n_subrequests, b->timeout_node.key);
        c->blocked->timed_out = b->timed_out;
        mark_runnable(s, c->blocked);
    }
    buf_free(&scratch);
    if (n_subrequests > 0) free_blocked_command(s, b);
    return n_subrequests > 0;
}

bool blocked_start_command(struct server *s, struct client_ctx *c, const struct command *command,
                           const struct bytes *args, uint32_t n_args)
{
    struct blocking_call call = {.command = command, .args = args, .n_args = n_args};
    struct group_state *gs;

    if (!blocking_parse(&call, s->wall, s->mem)) return false;
    const uint32_t n_subrequests = count_subrequests(s, c, &call, &gs);
    if (n_subrequests == 0) return false;
    calls_set_keyspace_by_first_key(s, c, command, args, n_args);
    if (n_subrequests > SUBREQUESTS_MAX) {
        client_reply_error_code(s, c, ERROR_BLOCK_KEYS);
        return true;
    }
    if (!call.is_pop) cross_slot_record_command(s, c->database, command, args, n_args);
    if (s->meta.cluster.feature_level < META_FEATURE_COLLECTIONS) {
        /* The cluster's feature level (protocol version) does not allow the data types of
         * blocking commands yet. Refuse the command here instead of forwarding it: the
         * leader may already know a newer feature level, and would then reply null
         * immediately. */
        client_reply_error_code(s, c, ERROR_TYPES_VERSION);
        return true;
    }
    struct pending_reply *a = pending_reply_reserve(c);
    if (gs != NULL && c->request_id_len == 0 && request_try_immediate_pop(s, a, gs, &call)) {
        c->last_block_was_empty = false;
        return true;
    }

    const bool has_timeout = call.timeout_ms > 0 &&
                             call.timeout_ms < (NEVER - s->now.ns) / NS_PER_MS;
    struct blocked_command *b = new_blocked_command(
        s, a, &call, n_subrequests, has_timeout ? s->now.ns + call.timeout_ms * NS_PER_MS : NEVER);
    if (advance_blocked_command(s, b) && !b->client_resumed) {
        c->blocked = b;
        c->awaits_command = true;
    }
    return true;
}

bool blocked_unblock_client(struct server *s, struct client_ctx *c, enum unblock_reason why)
{
    struct blocked_command *b = c->blocked;

    if (b == NULL || (b->unblock_reason != UNBLOCK_NONE && why != UNBLOCK_DISCONNECTED))
        return false;
    b->unblock_reason = why;
    mark_runnable(s, b);
    return true;
}

void blocked_recheck_permissions(struct server *s, struct client_ctx *c)
{
    struct blocked_command *b = c->blocked;

    for (uint32_t i = 0; b != NULL && b->unblock_reason == UNBLOCK_NONE && i < b->n_subrequests;
         i++) {
        const struct cursor command = cursor_of(buf_bytes(&b->subrequests[i].command));
        if (!authorize_encoded_commands(s, c, b->database, ACL_LOG_TOPLEVEL, command,
                                        &(struct reply){&b->denial, b->resp}))
            blocked_unblock_client(s, c, UNBLOCK_DENIED);
    }
}

/* ---- leases ---- */

static void on_lease_renewed(struct server *s, struct request *r, const struct forward_reply *reply,
                             enum error_code error)
{
    struct blocked_shard *shard = r->ctx;
    /* The lease keeps this server's blocked commands queued at the leader. If the leader
     * refuses to renew it, p.lease_id stays NEVER, which matches no command's lease. The
     * loop below then makes every blocked command contact the leader and receive the
     * error itself. */
    struct queued_reply p = {.lease_id = NEVER};

    shard->renewal = NULL;
    if (!parse_queued_reply(reply, error, &p) && cluster_error_of(reply, error) != ERROR_NONE)
        return;
    /* In MODE paxos, a replica can miss a list push if the writing server fails. An older
     * release does not look for such pushes, so check every blocked command for an element. */
    const bool checks_all = group_has_slot_owners(s, r->group) &&
                            s->meta.cluster.feature_level < META_FEATURE_WAITER_RESYNC;
    if (p.lease_id == shard->lease_id && !shard->needs_recheck && !checks_all) return;
    shard->lease_id = p.lease_id;
    shard->needs_recheck = false;
    for (struct dlist_link *at = shard->subrequests.first; at != NULL; at = at->next) {
        struct blocked_subrequest *sub = CONTAINER_OF(at, struct blocked_subrequest, link);
        const bool is_in_flight = sub->parent->in_flight != NULL && sub->parent->last_tried == sub;
        if (sub->lease_id != 0 && IS_MUTANT(s->config.mutant, waiter_forgotten)) continue;
        if ((sub->lease_id != p.lease_id || checks_all) && !is_in_flight)
            wake_subrequest(s, sub, NEXT_TRY_PEEK);
    }
}

static void renew_lease_if_needed(struct server *s, struct blocked_shard *shard)
{
    struct term term;
    const bool has_new_term = request_get_leader_term(s, shard->gs->group, &term) &&
                              term.v != shard->term.v;

    if (!has_new_term && !shard->needs_recheck &&
        s->now.ns < shard->renewed_at.ns + WAITERS_RENEW_MS * NS_PER_MS)
        return;
    struct request *r = new_block_request(s, shard, (struct forward){.resp_version = 2},
                                          TRY_PEEK_ONLY, shard->n_subrequests);
    r->reads_only = r->timeout.ignores_outage = true;
    r->on_done = on_lease_renewed;
    r->ctx = shard;
    if (has_new_term) shard->term = term;
    shard->renewed_at = s->now;
    shard->renewal = r;
    request_submit(s, r);
}

static void free_blocked_shard(struct server *s, struct blocked_shard *shard)
{
    request_cancel_callback(shard->renewal);
    shard->gs->route->blocked = NULL;
    dlist_remove(&s->route->blocked.shards, &shard->link);
    mem_free(s->mem, shard, sizeof *shard);
}

/* Makes the commands that wait at `shard` contact their leader again after keyspaces have
 * changed, including when a database gets a keyspace. Commands whose keys have not moved
 * keep their places in the leader's queues. */
static void wake_outdated_subrequests(struct server *s, const struct blocked_shard *shard)
{
    for (struct dlist_link *at = shard->subrequests.first; at != NULL; at = at->next) {
        struct blocked_subrequest *sub = CONTAINER_OF(at, struct blocked_subrequest, link);
        if (sub->routed_meta_version >= s->meta.version_non_shard) continue;
        if (sub->parent->in_flight != NULL) cancel_if_harmless(s, sub->parent->in_flight);
        wake_subrequest(s, sub, NEXT_TRY_PEEK);
    }
}

/* Ends all blocking commands that wait at `shard` with NOQUORUM, because this server is
 * partitioned from the shard (B4 in blocked.h). A pop that is in flight still gets its
 * own reply, which may be UNCERTAIN. */
static void unblock_partitioned_commands(struct server *s, const struct blocked_shard *shard)
{
    for (struct dlist_link *at = shard->subrequests.first; at != NULL; at = at->next) {
        struct blocked_command *b = CONTAINER_OF(at, struct blocked_subrequest, link)->parent;
        if (b->unblock_reason != UNBLOCK_NONE) continue;
        b->unblock_reason = UNBLOCK_PARTITIONED;
        mark_runnable(s, b);
    }
}

void blocked_on_metadata_change(struct server *s)
{
    struct blocked_commands *commands = &s->route->blocked;

    if (commands->seen_meta_version == s->meta.version_non_shard) return;
    commands->seen_meta_version = s->meta.version_non_shard;
    for (struct dlist_link *at = commands->shards.first; at != NULL; at = at->next)
        wake_outdated_subrequests(s, CONTAINER_OF(at, struct blocked_shard, link));
}

void blocked_run_periodic(struct server *s)
{
    struct blocked_commands *commands = &s->route->blocked;

    waiters_expire_leases(s);
    blocked_on_metadata_change(s);
    for (struct dlist_link *at = commands->shards.first, *next; at != NULL; at = next) {
        struct blocked_shard *shard = CONTAINER_OF(at, struct blocked_shard, link);
        next = at->next;
        if (outage_is_partitioned(s, shard->gs->group)) unblock_partitioned_commands(s, shard);
        if (shard->renewal != NULL) continue;
        if (shard->n_subrequests == 0)
            free_blocked_shard(s, shard);
        else
            renew_lease_if_needed(s, shard);
    }
}

/* ---- event loop ---- */

bool blocked_on_iteration(struct server *s)
{
    struct blocked_commands *commands = &s->route->blocked;
    const struct client_ctx *first_to_parse = s->route->clients_to_parse;

    for (uint32_t n = 0; n < STEPS_PER_ITERATION; n++) {
        struct heap_node *end = heap_min(&commands->timeouts);
        if (end != NULL && end->key <= s->now.ns) {
            struct blocked_command *b = CONTAINER_OF(end, struct blocked_command, timeout_node);
            heap_set(&commands->timeouts, end, NEVER);
            b->timed_out = true;
            (void)advance_blocked_command(s, b);
        } else if (commands->runnable.first != NULL) {
            (void)advance_blocked_command(
                s, CONTAINER_OF(commands->runnable.first, struct blocked_command, runnable_link));
        } else if (!waiters_notify_next_key(s)) {
            break;
        }
    }
    return s->route->clients_to_parse != first_to_parse;
}

struct instant blocked_next_wakeup(const struct server *s)
{
    const struct heap_node *end = heap_min(&s->route->blocked.timeouts);

    if (s->route->blocked.runnable.first != NULL || waiters_have_keys_to_check(s)) return s->now;
    return (struct instant){end == NULL || end->key == NEVER ? 0 : end->key};
}

void blocked_init(struct server *s)
{
    s->route->blocking_hooks = (struct blocking_hooks){
        evaluate_blocking_request, waiters_allow_immediate_pop, blocked_client_of_request,
        blocked_on_metadata_change};
    s->route->blocked.subrequests = hmap_new(s->mem);
    s->route->blocked.timeouts = heap_new(s->mem);
    peers_register_handler(s, MESSAGE_WAITER, waiters_on_message);
}

void blocked_free(struct server *s)
{
    struct blocked_commands *commands = &s->route->blocked;

    for (struct heap_node *end; (end = heap_min(&commands->timeouts)) != NULL;) {
        struct blocked_command *b = CONTAINER_OF(end, struct blocked_command, timeout_node);
        request_cancel_callback(b->in_flight);
        resume_client(s, b);
        if (b->reply->client_ctx == NULL) pending_reply_free(s, b->reply);
        free_blocked_command(s, b);
    }
    while (commands->shards.first != NULL)
        free_blocked_shard(s, CONTAINER_OF(commands->shards.first, struct blocked_shard, link));
    hmap_free(&commands->subrequests);
    heap_free(&commands->timeouts);
    waiters_free(s);
}
