/* SPDX-License-Identifier: Apache-2.0 */
/* Runs blocking commands on the client's server. blocked.h describes the protocol and
 * defines "try", "call", "leg" and "ticket". */
#include "route/blocking/blocked.h"

#include "route/authorize.h"
#include "route/outage.h"
#include "route/request_run.h"
#include "route/request_wait.h"
#include "route/stats/cross_slot.h"

enum {
    LEGS_MAX = 64,
    STEPS_PER_ITERATION = 1024,
};
#define NEVER UINT64_MAX

/* A shard at which clients of this server are blocked. */
struct blocked_shard {
    struct dlist_link link;
    struct group_state *gs;
    /* The blocking commands that wait at this shard, oldest first. Each entry is a struct
     * leg: a command, or one key of a command that spans shards. */
    struct dlist legs;
    uint64_t n_legs;
    uint64_t lease;
    /* Some of this server's blocked commands may be missing from the leader's queues, or
     * may be queued under an older lease. The next lease renewal therefore checks each
     * command. */
    bool unsure;
    /* This server periodically renews the lease that keeps its blocked commands queued at
     * the leader. `renewed` is the time of the last renewal request, and `term` is the
     * leader's term as known at that time. */
    struct term term;
    struct instant renewed;
    struct request *renewal; /* The lease renewal that is in flight, or NULL. */
};

/* The next request that a waiting command sends to the leader: none, a read-only check
 * for an element, or a request that may pop an element. */
enum leg_next { LEG_SLEEPS = 0, LEG_LOOKS, LEG_TAKES };

/* The part of a blocking command that waits at one leader. This is the whole command, or
 * one key of a pop whose keys are in several shards. */
struct leg {
    struct dlist_link link;
    struct blocked *of;
    struct blocked_shard *shard;
    /* Version of the cluster metadata that was used to map the command's keys to
     * `shard`. */
    uint64_t routed;
    uint64_t ticket;
    struct buf command; /* The command in forward_put_command() format. */
    enum leg_next next;
    bool placed; /* The blocking command has been queued at a leader at least once. */
    /* Id of the lease under which the leader keeps the command in its queues, or 0 if
     * unknown. */
    uint64_t lease;
    /* The leader that may still have the blocking command in its queues, or 0 if there is
     * none. */
    struct server_id leader;
};

/* A blocking command of one client. */
struct blocked {
    struct dlist_link due;
    struct heap_node end;
    struct pending_reply *answer;
    /* The parsed command. call.args is NULL once blocked_command() has copied the
     * arguments into `legs`. */
    struct blocking_call call;
    uint8_t resp, database;
    /* The client gave the command a request id for deduplication (CLIENT REQUEST). */
    bool dedup;
    /* The request to the leader that is in flight, or NULL. There is at most one (B1 in
     * blocked.h). */
    struct request *out;
    /* A command has one part (an entry of `legs`) for each place where it waits. This is
     * the part for which the latest request was sent to a leader. */
    struct leg *tried;
    /* `slept`: each part of the command (`legs`) has sent its first request to a leader,
     * so every key has been checked for an element. `late`: the command's timeout has
     * expired. */
    bool slept, late;
    /* The server has resumed reading the client's later commands. That happens when the
     * blocking command ends or its pop has been evaluated on this server (B2 in
     * blocked.h). */
    bool passed;
    /* The command's reply has been written to the pending reply `answer`. */
    bool answered;
    enum unblock unblock;
    struct buf denial; /* The reply for UNBLOCK_DENIED. */
    /* The error that has so far kept the command from being queued at a leader. */
    enum error_code failure;
    uint32_t n_legs;
    struct leg legs[];
};

static void make_due(struct server *s, struct blocked *b)
{
    dlist_append(&s->route->blocked.due, &b->due);
}

/* ---- legs ---- */

static void leg_join(struct server *s, struct leg *leg, struct group_id group)
{
    struct group_state *gs = server_group_state(s, group);
    struct blocked_shard *shard = gs->route->blocked;

    if (shard == NULL) {
        shard = gs->route->blocked = mem_alloc(s->mem, sizeof *shard);
        *shard = (struct blocked_shard){.gs = gs, .renewed = s->now};
        dlist_append(&s->route->blocked.shards, &shard->link);
    }
    leg->shard = shard;
    leg->routed = s->meta.version;
    dlist_append(&shard->legs, &leg->link);
    shard->n_legs++;
}

static void leg_unqueue(struct server *s, struct leg *leg)
{
    if (leg->leader.v != 0)
        waiters_say(s, leg->leader, leg->shard->gs->group, WAITER_LEAVE, leg->ticket);
    leg->leader.v = 0;
}

static void leg_leave(struct server *s, struct leg *leg)
{
    leg_unqueue(s, leg);
    dlist_remove(&leg->shard->legs, &leg->link);
    leg->shard->n_legs--;
}

/* Moves a waiting command (`leg`) to another shard if the cluster metadata now puts the
 * command's keys there. Returns false if the keys are now in different shards. */
static bool leg_follow(struct server *s, struct leg *leg)
{
    const struct forward f = {.n_commands = 1, .commands = cursor_of(buf_bytes(&leg->command))};
    struct group_id group = leg->shard->gs->group;
    struct decoded d;

    if (leg->routed == s->meta.version) return true;
    const bool together = decode(s, f, &d) && keys_group(s, leg->of->database, &d, &group);
    decoded_free(s, &d);
    if (!together) return false;
    leg->routed = s->meta.version;
    if (group.v != leg->shard->gs->group.v) {
        leg_leave(s, leg);
        leg_join(s, leg, group);
    }
    return true;
}

static void leg_wake(struct server *s, struct leg *leg, enum leg_next next)
{
    if (next > leg->next) leg->next = next;
    make_due(s, leg->of);
}

void blocked_call(struct server *s, uint64_t ticket)
{
    struct leg *leg = hmap_find(&s->route->blocked.legs, ticket);

    if (leg != NULL) leg_wake(s, leg, LEG_TAKES);
}

/* ---- tries ---- */

struct placed {
    uint8_t result;
    struct server_id leader;
    uint64_t lease;
    struct bytes rest;
};

static bool placed_read(const struct forward_reply *reply, enum error_code o, struct placed *p)
{
    if (o != ERROR_NONE) return false;

    struct cursor in = cursor_of(reply->bytes);
    return get_u8(&in, &p->result) && (p->result == TRY_SLEEP || p->result == TRY_COME) &&
           get_u32(&in, &p->leader.v) && get_u64(&in, &p->lease) &&
           get_bytes(&in, cursor_remaining(&in), &p->rest);
}

static void on_placed(struct leg *leg, const struct placed *p)
{
    struct forward pinned;

    leg->of->failure = ERROR_NONE;
    leg->placed = true;
    leg->leader = p->leader;
    leg->lease = p->lease;
    leg->shard->unsure |= p->lease != leg->shard->lease;
    if (p->result == TRY_COME) leg->next = LEG_TAKES;
    if (!forward_decode(p->rest, &pinned) || pinned.n_commands != 1) return;
    leg->command.len = 0;
    buf_put(&leg->command, pinned.commands.at, cursor_remaining(&pinned.commands));
}

/* Returns the error code if a request failed because of a cluster problem, such as a
 * missing leader, rather than because of the command. Otherwise returns ERROR_NONE. The
 * error is either this server's code `o` or the text of the leader's `reply`. */
static enum error_code trouble_of(const struct forward_reply *reply, enum error_code o)
{
    static const enum error_code all[] = {ERROR_NOLEADER,       ERROR_NOQUORUM, ERROR_CLOSED,
                                          ERROR_CLAIMED,        ERROR_STALE,    ERROR_UNCERTAIN,
                                          ERROR_UNCERTAIN_LATE, ERROR_PREEMPTED};

    if (o == ERROR_NONE && (reply->bytes.len == 0 || reply->bytes.at[0] != '-')) return ERROR_NONE;
    for (size_t i = 0; i < sizeof all / sizeof *all; i++)
        if (o == ERROR_NONE ? error_matches_reply(all[i], reply->bytes) : o == all[i])
            return all[i];
    return ERROR_NONE;
}

static bool is_uncertain(enum error_code o)
{
    return o == ERROR_UNCERTAIN || o == ERROR_UNCERTAIN_LATE;
}

/* Returns whether a blocking command keeps waiting after its request `r` to the leader
 * failed with `problem`. A command that has never been queued at a leader reports an
 * outage, like any other command. A queued command waits through the outage, unless this
 * server is partitioned from the shard (B4 in blocked.h). */
static bool may_wait_on(const struct server *s, const struct blocked *b, const struct request *r,
                        enum error_code problem)
{
    if (problem == ERROR_NONE || b->passed) return false;
    if (is_uncertain(problem)) return r->reads_only || s->config.mutant == MUTANT_waiter_pops_again;
    return b->tried->placed || b->unblock != UNBLOCK_NOT || problem == ERROR_PREEMPTED ||
           (problem != ERROR_NOQUORUM && !outage_lasts(s, b->tried->shard->gs));
}

static void refuse(struct blocked *b, enum error_code o)
{
    reply_error(&(struct reply){&b->answer->bytes, b->resp}, error_by_code(o)->text);
    b->answered = true;
}

/* Records the result of a blocking command's request to the leader. This callback runs
 * while the server iterates over requests and pending replies, so it must not add or free
 * any. step() does the remaining work later. */
static void on_tried(struct server *s, struct request *r, const struct forward_reply *reply,
                     enum error_code o)
{
    struct blocked *b = r->ctx;
    struct leg *leg = b->tried;
    struct client_ctx *c = b->answer->client_ctx;
    struct placed placed;

    b->out = NULL;
    make_due(s, b);
    if (placed_read(reply, o, &placed)) {
        on_placed(leg, &placed);
        return;
    }
    const enum error_code problem = trouble_of(reply, o);
    if (r->target.v != 0) leg->leader = r->target;
    if (group_state_leads(leg->shard->gs)) leg->leader = s->identity.server;
    if (may_wait_on(s, b, r, problem)) {
        if (!leg->placed) b->failure = problem;
        leg->lease = 0;
        leg->shard->unsure = true;
        if (problem == ERROR_CLOSED && leg->routed < s->meta.version_keyspaces)
            leg_wake(s, leg, r->writes ? LEG_TAKES : LEG_LOOKS);
        return;
    }
    if (c != NULL && is_uncertain(problem)) client_ctx_note_uncertain(c);
    if (o != ERROR_NONE) {
        refuse(b, o);
        return;
    }
    const struct shard_position seen = position_in(&reply->position);
    if (c != NULL) client_ctx_note(c, r->group, &seen, r->writes);
    /* A reply that is not an error means that the leader has executed the blocking
     * command and removed it from its queues. */
    if (reply->bytes.len > 0 && reply->bytes.at[0] != '-') leg->leader.v = 0;
    buf_put(&b->answer->bytes, reply->bytes.at, reply->bytes.len);
    b->answered = true;
}

struct client_ctx *blocked_client(const struct request *r)
{
    const struct blocked *b = r->ctx;

    return r->done == on_tried ? b->answer->client_ctx : NULL;
}

static struct request *request_of(struct server *s, const struct blocked_shard *shard,
                                  struct forward head, uint8_t flags, uint64_t number)
{
    struct request *r = request_new(s, FORWARD_BLOCK, shard->gs->group, head.resp_version);

    head.kind = FORWARD_BLOCK;
    head.n_watches = 1;
    forward_encode(&r->body, &head);
    forward_put_watch(&r->body, &(struct forward_watch){{&flags, 1}, {number}});
    r->origin = FROM_SERVER;
    return r;
}

static void try_leg(struct server *s, struct blocked *b, struct leg *leg)
{
    const struct client_ctx *c = b->answer->client_ctx;
    const bool writes = (b->call.command->flags & CF_WRITE) != 0;
    const bool looks = writes && leg->next == LEG_LOOKS;
    const uint8_t flags = (uint8_t)((looks ? TRY_LOOKS : 0) |
                                    (b->slept && leg->placed ? TRY_AGAIN : 0));
    const struct forward head = {.resp_version = b->resp,
                                 .dedup_id = client_ctx_dedup(c),
                                 .no_touch = client_ctx_no_touch(c),
                                 .n_commands = 1};

    leg->next = LEG_SLEEPS;
    if (s->meta.databases[b->database] == NULL) {
        /* SWAPDB has left the client's database without a keyspace, and so without a
         * shard to wait at. The command stays blocked until a write creates the
         * keyspace. */
        leg_unqueue(s, leg);
        return;
    }
    if (!leg_follow(s, leg)) {
        refuse(b, ERROR_CROSSSLOT);
        return;
    }
    struct request *r = b->out = request_of(s, leg->shard, head, flags, leg->ticket);
    buf_put(&r->body, leg->command.at, leg->command.len);
    r->writes = writes && !looks;
    r->reads_only = !r->writes;
    r->position = client_ctx_must_see(c, r->group);
    r->done = on_tried;
    r->ctx = b;
    b->tried = leg;
    request_submit(s, r);
}

/* ---- a command ---- */

static void let_go(struct server *s, struct blocked *b)
{
    struct client_ctx *c = b->answer->client_ctx;

    b->passed = true;
    if (c == NULL || c->blocked != b) return;
    c->blocked = NULL;
    c->held = false;
    client_ctx_resume(s, c);
}

static void command_free(struct server *s, struct blocked *b)
{
    for (uint32_t i = 0; i < b->n_legs; i++) {
        leg_leave(s, &b->legs[i]);
        hmap_remove(&s->route->blocked.legs, b->legs[i].ticket);
        buf_free(&b->legs[i].command);
    }
    buf_free(&b->denial);
    dlist_remove(&s->route->blocked.due, &b->due);
    heap_remove(&s->route->blocked.ends, &b->end);
    mem_free(s->mem, b, sizeof *b + b->n_legs * sizeof *b->legs);
}

/* Sends the command's reply and frees the command. If the client has disconnected, popped
 * elements are pushed back. The exception is a client that used CLIENT REQUEST: it can
 * get the elements by repeating the command with the same request id. */
static void finish(struct server *s, struct blocked *b)
{
    struct pending_reply *a = b->answer;
    const bool gone = a->client_ctx == NULL || b->unblock == UNBLOCK_GONE;

    if (!gone) a->client_ctx->waited_in_vain = !b->answered;
    if (!b->answered) {
        calls_restart(s, a);
        if (b->unblock == UNBLOCK_ERROR)
            refuse(b, ERROR_UNBLOCKED);
        else if (b->unblock == UNBLOCK_DENIED)
            buf_put(&a->bytes, b->denial.at, b->denial.len);
        else if (b->unblock == UNBLOCK_CUT_OFF)
            refuse(b, ERROR_NOQUORUM);
        else if (b->unblock == UNBLOCK_NOT && b->failure != ERROR_NONE)
            refuse(b, b->failure);
        else
            reply_null_array(&(struct reply){&a->bytes, b->resp});
    } else if (gone && b->call.is_pop && !b->dedup) {
        /* The client has disconnected, so push the popped elements back (B3 in
         * blocked.h). */
        undo_pop(s, b->tried->shard->gs->group,
                 (struct pop_source){b->call.type, b->call.is_low_end}, buf_bytes(&a->bytes));
    }
    let_go(s, b);
    command_free(s, b);
    pending_reply_ready(s, a);
}

/* Returns whether the command should stop waiting. The timeout counts only after each key
 * has been checked once, so that even a very short timeout gets an element that was
 * already there. */
static bool is_over(const struct blocked *b)
{
    return b->unblock != UNBLOCK_NOT || (b->late && b->slept);
}

/* Cancels the request `r` if it cannot have changed anything, because it is unsent or
 * read-only. The blocking command then need not wait for the result. */
static void withdraw(struct server *s, struct request *r)
{
    if (r->state == REQUEST_WAITING || (r->state == REQUEST_SENT && r->reads_only))
        request_finish(s, r, NULL, ERROR_CLOSED);
}

static struct leg *next_leg(struct blocked *b)
{
    for (uint32_t i = 0; i < b->n_legs; i++)
        if (b->legs[i].next != LEG_SLEEPS) return &b->legs[i];
    b->slept = true;
    return NULL;
}

static bool is_in_paxos(const struct server *s, struct group_id group)
{
    const struct policy *policy = policy_of_group(s, group);

    return policy != NULL && policy->mode == MODE_PAXOS;
}

static bool split(struct server *s, struct blocked *b);

/* Sends the blocking command's next request to a leader, or finishes the command. Returns
 * false if `b` was freed. */
static bool step(struct server *s, struct blocked *b)
{
    struct leg *leg;

    if (b->out != NULL && is_over(b)) withdraw(s, b->out);
    if (b->out == NULL && !b->answered && !is_over(b) && split(s, b)) return false;
    while (b->out == NULL && !b->answered && !is_over(b) && (leg = next_leg(b)) != NULL) {
        if (b->slept) calls_restart(s, b->answer);
        try_leg(s, b, leg);
    }
    dlist_remove(&s->route->blocked.due, &b->due);
    if (b->out == NULL && (b->answered || is_over(b))) {
        finish(s, b);
        return false;
    }
    /* Resume reading the client's later commands before the pop is committed, so that
     * pipelined pops share one log write. MODE paxos may still discard the pop, and the
     * command must then be able to continue waiting. */
    if (b->out != NULL && b->out->state == REQUEST_AWAITING && b->call.is_pop &&
        !is_in_paxos(s, b->out->group))
        let_go(s, b);
    return true;
}

/* Returns the number of parts (struct leg) that the command waits with: 1 if all keys are
 * in one shard, otherwise one per key. Returns 0 if the command cannot block; the
 * ordinary command path then reports the error. Sets `*gs` to the shard, or to NULL if
 * the keys are in several shards. */
static uint32_t count_legs(struct server *s, const struct client_ctx *c,
                           const struct blocking_call *call, struct group_state **gs)
{
    const struct meta_keyspace *keyspace;
    enum error_code o;

    if (request_route(s, c->database, call->command, call->args, call->n_args, gs, &keyspace, &o))
        return 1;
    if (o != ERROR_CROSSSLOT || !call->is_pop || call->n_keys > LEGS_MAX || c->dedup_len > 0 ||
        s->config.limits.cross_shard == 0)
        return 0;
    for (uint32_t i = call->first_key; i < call->first_key + call->n_keys; i++)
        if (call->args[i].len > KEY_MAX ||
            meta_shard_for_key(&s->meta, c->database, call->args[i]) == NULL)
            return 0;
    return call->n_keys;
}

/* Initializes b->legs[nth], the part of a blocking command that waits at one leader. A
 * client whose last blocking command got no element will probably find none now. For such
 * a client the first request is a read-only check. Unlike a pop, a check can be repeated,
 * so it does not end with UNCERTAIN if the leader fails at that moment. */
static void leg_begin(struct server *s, struct blocked *b, uint32_t nth)
{
    const struct client_ctx *c = b->answer->client_ctx;
    const struct blocking_call *call = &b->call;
    struct bytes narrow[BLOCKING_SINGLE_KEY_ARGS_MAX];
    struct leg *leg = &b->legs[nth];

    leg->of = b;
    leg->ticket = ++s->route->next_request;
    leg->next = c->waited_in_vain ? LEG_LOOKS : LEG_TAKES;
    leg->command = buf_new(s->mem);
    if (b->n_legs == 1)
        forward_put_command(&leg->command, call->args, call->n_args);
    else
        forward_put_command(&leg->command, narrow, blocking_single_key_args(call, nth, narrow));
    hmap_put(&s->route->blocked.legs, leg->ticket, leg);
    leg_join(s, leg,
             meta_shard_for_key(&s->meta, c->database, call->args[call->first_key + nth])->group);
}

/* Returns a command with `n_legs` parts that times out at `end_ns`. */
static struct blocked *command_new(struct server *s, struct pending_reply *a,
                                   const struct blocking_call *call, uint32_t n_legs,
                                   uint64_t end_ns)
{
    const struct client_ctx *c = a->client_ctx;
    struct blocked *b = mem_alloc_zeroed(s->mem, sizeof *b + n_legs * sizeof *b->legs);

    b->answer = a;
    b->denial = buf_new(s->mem);
    b->call = *call;
    b->resp = c->resp;
    b->database = c->database;
    b->dedup = c->dedup_len > 0;
    b->n_legs = n_legs;
    b->tried = b->legs;
    for (uint32_t i = 0; i < n_legs; i++)
        leg_begin(s, b, i);
    b->call.args = NULL;
    heap_set(&s->route->blocked.ends, &b->end, end_ns);
    return b;
}

/* Replaces a pop whose keys are no longer in one shard with a command that has one part for
 * each key. Returns true if `b` was replaced and freed. */
static bool split(struct server *s, struct blocked *b)
{
    struct client_ctx *c = b->answer->client_ctx;
    struct group_state *gs;
    struct decoded d;

    if (b->n_legs > 1 || !b->call.is_pop || leg_follow(s, b->legs)) return false;
    const struct forward f = {.n_commands = 1, .commands = cursor_of(buf_bytes(&b->legs->command))};
    const bool known = decode(s, f, &d);
    struct blocking_call call = b->call;
    call.args = d.flat;
    const uint32_t n_legs = known ? count_legs(s, c, &call, &gs) : 0;
    if (n_legs > 0) {
        c->blocked = command_new(s, b->answer, &call, n_legs, b->end.key);
        c->blocked->late = b->late;
        make_due(s, c->blocked);
    }
    decoded_free(s, &d);
    if (n_legs > 0) command_free(s, b);
    return n_legs > 0;
}

bool blocked_command(struct server *s, struct client_ctx *c, const struct command *command,
                     const struct bytes *args, uint32_t n_args)
{
    struct blocking_call call = {.command = command, .args = args, .n_args = n_args};
    struct group_state *gs;

    if (!blocking_parse(&call, s->wall, s->mem)) return false;
    const uint32_t n_legs = count_legs(s, c, &call, &gs);
    if (n_legs == 0) return false;
    calls_target_first_key(s, c, command, args, n_args);
    if (!call.is_pop) cross_slot_count(s, c->database, command, args, n_args);
    if (s->meta.cluster.feature_level < META_FEATURE_COLLECTIONS) {
        /* The cluster's feature level (protocol version) does not allow the data types of
         * blocking commands yet. Refuse the command here instead of forwarding it: the
         * leader may already know a newer feature level, and would then reply null
         * immediately. */
        client_ctx_error_code(s, c, ERROR_TYPES_VERSION);
        return true;
    }
    struct pending_reply *a = pending_reply_open(c);
    if (gs != NULL && c->dedup_len == 0 && request_pop(s, a, gs, &call)) {
        c->waited_in_vain = false;
        return true;
    }

    const bool ends = call.timeout_ms > 0 && call.timeout_ms < (NEVER - s->now.ns) / NS_PER_MS;
    struct blocked *b = command_new(s, a, &call, n_legs,
                                    ends ? s->now.ns + call.timeout_ms * NS_PER_MS : NEVER);
    if (step(s, b) && !b->passed) {
        c->blocked = b;
        c->held = true;
    }
    return true;
}

bool blocked_end(struct server *s, struct client_ctx *c, enum unblock why)
{
    struct blocked *b = c->blocked;

    if (b == NULL || (b->unblock != UNBLOCK_NOT && why != UNBLOCK_GONE)) return false;
    b->unblock = why;
    make_due(s, b);
    return true;
}

void blocked_authorize(struct server *s, struct client_ctx *c)
{
    struct blocked *b = c->blocked;

    for (uint32_t i = 0; b != NULL && b->unblock == UNBLOCK_NOT && i < b->n_legs; i++) {
        const struct forward f = {.n_commands = 1,
                                  .commands = cursor_of(buf_bytes(&b->legs[i].command))};
        if (!authorize_encoded(s, c, f, &(struct reply){&b->denial, b->resp}))
            blocked_end(s, c, UNBLOCK_DENIED);
    }
}

/* ---- leases ---- */

static void on_renewed(struct server *s, struct request *r, const struct forward_reply *reply,
                       enum error_code o)
{
    struct blocked_shard *shard = r->ctx;
    /* The lease keeps this server's blocked commands queued at the leader. If the leader
     * refuses to renew it, p.lease stays NEVER, which matches no command's lease. The
     * loop below then makes every blocked command contact the leader and receive the
     * error itself. */
    struct placed p = {.lease = NEVER};

    shard->renewal = NULL;
    if (!placed_read(reply, o, &p) && trouble_of(reply, o) != ERROR_NONE) return;
    /* A MODE paxos replica can miss a push whose writer fails, so check every command. */
    const bool checks_all = is_in_paxos(s, r->group);
    if (p.lease == shard->lease && !shard->unsure && !checks_all) return;
    shard->lease = p.lease;
    shard->unsure = false;
    for (struct dlist_link *at = shard->legs.first; at != NULL; at = at->next) {
        struct leg *leg = CONTAINER_OF(at, struct leg, link);
        const bool is_out = leg->of->out != NULL && leg->of->tried == leg;
        if (leg->lease != 0 && s->config.mutant == MUTANT_waiter_forgotten) continue;
        if ((leg->lease != p.lease || checks_all) && !is_out) leg_wake(s, leg, LEG_LOOKS);
    }
}

static void renew(struct server *s, struct blocked_shard *shard)
{
    struct term term;
    const bool led_anew = request_term(s, shard->gs->group, &term) && term.v != shard->term.v;

    if (!led_anew && !shard->unsure && s->now.ns < shard->renewed.ns + WAITERS_RENEW_MS * NS_PER_MS)
        return;
    struct request *r = request_of(s, shard, (struct forward){.resp_version = 2}, TRY_LOOKS,
                                   shard->n_legs);
    r->reads_only = r->patient = true;
    r->done = on_renewed;
    r->ctx = shard;
    if (led_anew) shard->term = term;
    shard->renewed = s->now;
    shard->renewal = r;
    request_submit(s, r);
}

static void disown(struct request *r)
{
    if (r == NULL) return;
    r->done = NULL;
    r->ctx = NULL;
}

static void shard_forget(struct server *s, struct blocked_shard *shard)
{
    disown(shard->renewal);
    shard->gs->route->blocked = NULL;
    dlist_remove(&s->route->blocked.shards, &shard->link);
    mem_free(s->mem, shard, sizeof *shard);
}

/* Makes the commands that wait at `shard` contact their leader again after keyspaces have
 * changed, including when a database gets a keyspace. Commands whose keys have not moved
 * keep their places in the leader's queues. */
static void route_anew(struct server *s, const struct blocked_shard *shard)
{
    for (struct dlist_link *at = shard->legs.first; at != NULL; at = at->next) {
        struct leg *leg = CONTAINER_OF(at, struct leg, link);
        if (leg->routed >= s->meta.version_non_shard) continue;
        if (leg->of->out != NULL) withdraw(s, leg->of->out);
        leg_wake(s, leg, LEG_LOOKS);
    }
}

/* Ends all blocking commands that wait at `shard` with NOQUORUM, because this server is
 * partitioned from the shard (B4 in blocked.h). A pop that is in flight still gets its
 * own reply, which may be UNCERTAIN. */
static void release_all(struct server *s, const struct blocked_shard *shard)
{
    for (struct dlist_link *at = shard->legs.first; at != NULL; at = at->next) {
        struct blocked *b = CONTAINER_OF(at, struct leg, link)->of;
        if (b->unblock != UNBLOCK_NOT) continue;
        b->unblock = UNBLOCK_CUT_OFF;
        make_due(s, b);
    }
}

void blocked_follow_metadata(struct server *s)
{
    struct blocked_room *room = &s->route->blocked;

    if (room->keyspaces == s->meta.version_non_shard) return;
    room->keyspaces = s->meta.version_non_shard;
    for (struct dlist_link *at = room->shards.first; at != NULL; at = at->next)
        route_anew(s, CONTAINER_OF(at, struct blocked_shard, link));
}

void blocked_sweep(struct server *s)
{
    struct blocked_room *room = &s->route->blocked;

    waiters_sweep(s);
    blocked_follow_metadata(s);
    for (struct dlist_link *at = room->shards.first, *next; at != NULL; at = next) {
        struct blocked_shard *shard = CONTAINER_OF(at, struct blocked_shard, link);
        next = at->next;
        if (outage_is_cut_off(s, shard->gs->group)) release_all(s, shard);
        if (shard->renewal != NULL) continue;
        if (shard->n_legs == 0)
            shard_forget(s, shard);
        else
            renew(s, shard);
    }
}

/* ---- event loop ---- */

bool blocked_turn(struct server *s)
{
    struct blocked_room *room = &s->route->blocked;
    const struct client_ctx *going_on = s->route->going_on;

    for (uint32_t n = 0; n < STEPS_PER_ITERATION; n++) {
        struct heap_node *end = heap_min(&room->ends);
        if (end != NULL && end->key <= s->now.ns) {
            struct blocked *b = CONTAINER_OF(end, struct blocked, end);
            heap_set(&room->ends, end, NEVER);
            b->late = true;
            (void)step(s, b);
        } else if (room->due.first != NULL) {
            (void)step(s, CONTAINER_OF(room->due.first, struct blocked, due));
        } else if (!waiters_serve(s)) {
            break;
        }
    }
    return s->route->going_on != going_on;
}

struct instant blocked_wake(const struct server *s)
{
    const struct heap_node *end = heap_min(&s->route->blocked.ends);

    if (s->route->blocked.due.first != NULL || s->route->waiters.changed.first != NULL)
        return s->now;
    return (struct instant){end == NULL || end->key == NEVER ? 0 : end->key};
}

void blocked_begin(struct server *s)
{
    s->route->blocked.legs = hmap_new(s->mem);
    s->route->blocked.ends = heap_new(s->mem);
    peers_listen(s, MESSAGE_WAITER, waiters_heard);
}

void blocked_free(struct server *s)
{
    struct blocked_room *room = &s->route->blocked;

    for (struct heap_node *end; (end = heap_min(&room->ends)) != NULL;) {
        struct blocked *b = CONTAINER_OF(end, struct blocked, end);
        disown(b->out);
        let_go(s, b);
        if (b->answer->client_ctx == NULL) pending_reply_free(s, b->answer);
        command_free(s, b);
    }
    while (room->shards.first != NULL)
        shard_forget(s, CONTAINER_OF(room->shards.first, struct blocked_shard, link));
    hmap_free(&room->legs);
    heap_free(&room->ends);
    waiters_free(s);
}
