/* SPDX-License-Identifier: Apache-2.0 */
/* Queues blocking commands at the shard's leader and notifies their servers when elements
 * arrive. See waiters.h and blocked.h. */
#include "route/blocking/waiters.h"

#include "base/hash.h"
#include "data/collection/blocking.h"
#include "route/request_run.h"

enum {
    /* Maximum number of blocked commands in one queue that the leader notifies at a time.
     * This limits the cost of each pass over a queue. */
    CALLED_MAX = 64,
    /* After the leader has notified a server that an element is available for its blocked
     * command, that server must send the command again within this time. */
    CALL_MS = 1000,
    LEASE_MS = 5 * WAITERS_RENEW_MS,
    /* A blocking command with more than this many keys is queued only if the memory limit
     * leaves space for its queues. */
    FEW_KEYS = 4096,
};

/* The leader's queues of blocked commands, such as BLPOP, for one shard during one Raft
 * term. */
struct queues {
    struct dlist_link link;
    struct server *server;
    struct group_state *gs;
    struct term term;
    /* Random hash seed. The tables below identify a key, or what a command waits for
     * (struct wait_condition), by its hash alone, without comparing bytes. */
    uint64_t seed;
    /* Maps the hash of a key that commands are blocked on to its struct awaited. */
    struct hmap keys;
    /* Maps the hash of what commands wait for (struct wait_condition) to the queue of those
     * commands. */
    struct hmap by_demand;
    struct dlist leases;
};

/* A key that commands are waiting for. */
struct awaited {
    struct dlist_link changed;
    struct queues *all;
    uint64_t hash;
    struct dlist queues;
};

/* The blocked commands that wait for the same thing (struct wait_condition), such as an element
 * of one list. */
struct queue {
    struct dlist_link link;
    struct awaited *key;
    uint64_t hash;
    struct dlist places;
    /* What the blocked commands in this queue wait for, such as an element of one list.
     * The strings of `demand` are stored in `bytes`. */
    struct wait_condition demand;
    uint8_t bytes[];
};

struct place {
    struct dlist_link link;
    /* The queue in which the blocked command waits for this key. NULL if the same key
     * appears earlier in the command's arguments. */
    struct queue *queue;
    struct waiter *waiter;
};

struct waiter {
    struct dlist_link link, called;
    struct server_lease *lease;
    uint64_t ticket;
    /* A request to pop for this command may be waiting on this server until commands that
     * blocked earlier have popped. This field is that request's serial number, or 0. */
    uint64_t parked;
    struct instant called_at;
    uint32_t n_places;
    struct place places[];
};

struct server_lease {
    struct dlist_link link;
    struct queues *all;
    struct server_id server;
    uint64_t id;
    struct instant renewed;
    struct dlist waiters;
    struct hmap by_ticket;
};

/* ---- queues ---- */

static void mark_changed(struct awaited *key)
{
    dlist_append(&key->all->server->route->waiters.changed, &key->changed);
}

static void on_staged(void *ctx, const struct effect *e)
{
    const struct queues *all = ctx;
    uint64_t at = 0, hash;
    void *key;

    if (all->keys.count == 0) return;
    while (e->kind == EFFECT_FLUSH && hmap_next(&all->keys, &at, &hash, &key))
        mark_changed(key);
    key = hmap_find(&all->keys, hash64_seed(e->key, all->seed));
    if (key != NULL) mark_changed(key);
    if (e->kind != EFFECT_RENAME) return;
    key = hmap_find(&all->keys, hash64_seed(e->value, all->seed));
    if (key != NULL) mark_changed(key);
}

static uint64_t hash_of(const struct queues *all, const struct wait_condition *d)
{
    const uint64_t kind = (uint64_t)d->type << 1 | d->consumes;

    return hash64_seed(d->group_or_id, hash64_seed(d->key, all->seed) + kind);
}

static struct awaited *awaited_of(struct queues *all, struct bytes name)
{
    const uint64_t hash = hash64_seed(name, all->seed);
    struct awaited *key = hmap_find(&all->keys, hash);

    if (key != NULL) return key;
    key = mem_alloc(all->server->mem, sizeof *key);
    *key = (struct awaited){.all = all, .hash = hash};
    hmap_put(&all->keys, hash, key);
    return key;
}

static size_t queue_size(const struct wait_condition *d)
{
    return sizeof(struct queue) + d->key.len + d->group_or_id.len;
}

static struct queue *queue_of(struct queues *all, const struct wait_condition *d)
{
    const uint64_t hash = hash_of(all, d);
    struct queue *q = hmap_find(&all->by_demand, hash);

    if (q != NULL) return q;
    q = mem_alloc(all->server->mem, queue_size(d));
    *q = (struct queue){.key = awaited_of(all, d->key), .hash = hash, .demand = *d};
    if (d->key.len > 0) memcpy(q->bytes, d->key.at, d->key.len);
    if (d->group_or_id.len > 0)
        memcpy(q->bytes + d->key.len, d->group_or_id.at, d->group_or_id.len);
    q->demand.key.at = q->bytes;
    q->demand.group_or_id.at = q->bytes + d->key.len;
    dlist_append(&q->key->queues, &q->link);
    hmap_put(&all->by_demand, hash, q);
    return q;
}

static void queue_free(struct server *s, struct queue *q)
{
    struct awaited *key = q->key;

    hmap_remove(&key->all->by_demand, q->hash);
    dlist_remove(&key->queues, &q->link);
    mem_free(s->mem, q, queue_size(&q->demand));
    if (key->queues.first != NULL) return;
    hmap_remove(&key->all->keys, key->hash);
    dlist_remove(&s->route->waiters.changed, &key->changed);
    mem_free(s->mem, key, sizeof *key);
}

static struct waiter *waiter_at(struct dlist_link *place)
{
    return CONTAINER_OF(place, struct place, link)->waiter;
}

/* Returns how many blocked commands are ahead of `w` in the queue of commands that wait
 * for `d`, such as an element of one list. Counts at most CALLED_MAX. `w` is NULL for a
 * command that is not queued yet. */
static uint32_t rank_of(const struct queues *all, const struct wait_condition *d,
                        const struct waiter *w)
{
    const struct queue *q = hmap_find(&all->by_demand, hash_of(all, d));
    uint32_t rank = 0;

    if (q == NULL || all->server->config.mutant == MUTANT_waiter_passed) return 0;
    for (struct dlist_link *at = q->places.first;
         at != NULL && waiter_at(at) != w && rank < CALLED_MAX; at = at->next)
        rank++;
    return rank;
}

/* ---- waiters and leases ---- */

static struct waiter *waiter_new(struct server *s, struct server_lease *lease, uint64_t ticket,
                                 const struct blocking_call *b)
{
    struct waiter *w = mem_alloc_zeroed(s->mem, sizeof *w + b->n_keys * sizeof *w->places);

    w->lease = lease;
    w->ticket = ticket;
    w->n_places = b->n_keys;
    s->route->waiters.n++;
    dlist_append(&lease->waiters, &w->link);
    hmap_put(&lease->by_ticket, ticket, w);
    for (uint32_t i = 0; i < b->n_keys; i++) {
        const struct wait_condition d = blocking_wait_condition(b, i);
        struct queue *q = queue_of(lease->all, &d);
        if (q->places.last != NULL && waiter_at(q->places.last) == w) continue;
        w->places[i] = (struct place){.queue = q, .waiter = w};
        dlist_append(&q->places, &w->places[i].link);
    }
    return w;
}

/* Removes the blocked command `w` from its queues and frees it. The command's keys are
 * marked as changed, so that an element that was reserved for `w` goes to the next
 * command in the queue. */
static void waiter_free(struct server *s, struct waiter *w)
{
    if (w == NULL) return;
    for (uint32_t i = 0; i < w->n_places; i++) {
        struct queue *q = w->places[i].queue;
        if (q == NULL) continue;
        dlist_remove(&q->places, &w->places[i].link);
        if (q->places.first == NULL)
            queue_free(s, q);
        else if (q->demand.consumes && s->config.mutant != MUTANT_waiter_keeps_turn)
            mark_changed(q->key);
    }
    dlist_remove(&s->route->waiters.called, &w->called);
    dlist_remove(&w->lease->waiters, &w->link);
    hmap_remove(&w->lease->by_ticket, w->ticket);
    s->route->waiters.n--;
    mem_free(s->mem, w, sizeof *w + w->n_places * sizeof *w->places);
}

static struct server_lease *lease_find(const struct queues *all, struct server_id server)
{
    for (struct dlist_link *at = all->leases.first; at != NULL; at = at->next) {
        struct server_lease *lease = CONTAINER_OF(at, struct server_lease, link);
        if (lease->server.v == server.v) return lease;
    }
    return NULL;
}

static void lease_free(struct server *s, struct server_lease *lease)
{
    while (lease->waiters.first != NULL)
        waiter_free(s, CONTAINER_OF(lease->waiters.first, struct waiter, link));
    hmap_free(&lease->by_ticket);
    dlist_remove(&lease->all->leases, &lease->link);
    mem_free(s->mem, lease, sizeof *lease);
}

static void queues_free(struct server *s, struct queues *all)
{
    while (all->leases.first != NULL)
        lease_free(s, CONTAINER_OF(all->leases.first, struct server_lease, link));
    if (all->gs->shard != NULL) shard_set_staged_callback(all->gs->shard, NULL, NULL);
    all->gs->route->queues = NULL;
    hmap_free(&all->keys);
    hmap_free(&all->by_demand);
    dlist_remove(&s->route->waiters.shards, &all->link);
    mem_free(s->mem, all, sizeof *all);
}

static bool is_led(const struct queues *all)
{
    return group_state_leads(all->gs) && shard_term(all->gs->shard).v == all->term.v;
}

static struct queues *queues_of(struct server *s, struct group_state *gs)
{
    struct queues *all = gs->route->queues;

    if (all != NULL && is_led(all)) return all;
    if (all != NULL) queues_free(s, all);
    all = gs->route->queues = mem_alloc(s->mem, sizeof *all);
    *all = (struct queues){.server = s,
                           .gs = gs,
                           .term = shard_term(gs->shard),
                           .seed = prng_next(&s->prng),
                           .keys = hmap_new(s->mem),
                           .by_demand = hmap_new(s->mem)};
    dlist_append(&s->route->waiters.shards, &all->link);
    shard_set_staged_callback(gs->shard, on_staged, all);
    return all;
}

static struct server_lease *lease_renew(struct server *s, struct group_state *gs,
                                        const struct request *r)
{
    const struct server_id from = r->origin == FROM_PEER ? r->peer : s->identity.server;
    struct queues *all = queues_of(s, gs);
    struct server_lease *lease = lease_find(all, from);

    if (lease == NULL) {
        lease = mem_alloc(s->mem, sizeof *lease);
        *lease = (struct server_lease){.all = all,
                                       .server = from,
                                       .id = prng_next(&s->prng) | 1,
                                       .by_ticket = hmap_new(s->mem)};
        dlist_append(&all->leases, &lease->link);
    }
    lease->renewed = s->now;
    return lease;
}

/* ---- notifying waiters ---- */

static void hear(struct server *s, struct server_id from, struct group_id group,
                 enum waiter_word word, uint64_t ticket)
{
    const struct group_state *gs = server_group_state_find(s, group);
    const struct queues *all = gs == NULL ? NULL : gs->route->queues;
    const struct server_lease *lease = all == NULL ? NULL : lease_find(all, from);

    if (word == WAITER_CALL)
        blocked_call(s, ticket);
    else if (lease != NULL)
        waiter_free(s, hmap_find(&lease->by_ticket, ticket));
}

void waiters_say(struct server *s, struct server_id to, struct group_id group,
                 enum waiter_word word, uint64_t ticket)
{
    size_t start;

    if (to.v == s->identity.server.v) {
        hear(s, to, group, word, ticket);
        return;
    }
    struct buf *body = peer_say(s, to, group, MESSAGE_WAITER, &start);
    /* Losing the message is safe. Without a connection to that server, the leader ends
     * the server's lease and drops its blocked commands, which are then queued again. */
    if (body == NULL) return;
    buf_put_u8(body, (uint8_t)word);
    buf_put_u64(body, ticket);
    peer_said(s, to, start);
}

bool waiters_heard(struct server *s, const struct heard *heard)
{
    struct cursor in = cursor_of(heard->body);
    uint64_t ticket;
    uint8_t word;

    if (!get_u8(&in, &word) || !get_u64(&in, &ticket) || cursor_remaining(&in) > 0) return false;
    if (word != WAITER_CALL && word != WAITER_LEAVE) return false;
    hear(s, heard->from, heard->group, (enum waiter_word)word, ticket);
    return true;
}

static void expect_back(struct server *s, struct waiter *w)
{
    w->called_at = s->now;
    dlist_append(&s->route->waiters.called, &w->called);
}

/* Notifies the first blocked commands in `q` that `supply` elements are available. If a
 * command's request already waits on this server, its serial number is appended to
 * `unparked` for the caller to retry, because a retry here would modify `q` during the
 * loop. */
static void call_first(struct server *s, const struct queue *q, uint64_t supply,
                       struct buf *unparked)
{
    const struct group_state *gs = q->key->all->gs;
    uint64_t rank = 0;

    for (struct dlist_link *at = q->places.first;
         at != NULL && (rank < CALLED_MAX || !q->demand.consumes); at = at->next, rank++) {
        struct waiter *w = waiter_at(at);
        if (w->parked != 0 && hmap_find(&gs->route->lines, w->parked) != NULL) {
            if (rank > 0 && rank < supply) continue;
            expect_back(s, w);
            buf_put_u64(unparked, w->parked);
        } else if (rank < supply && !dlist_contains(&s->route->waiters.called, &w->called)) {
            expect_back(s, w);
            waiters_say(s, w->lease->server, gs->group, WAITER_CALL, w->ticket);
        }
    }
}

static struct blocking_context look_at(const struct server *s, const struct group_state *gs,
                                       bool waited)
{
    return (struct blocking_context){shard_uncommitted_view(gs->shard, s->wall), s->mem, s->wall,
                                     waited};
}

bool waiters_serve(struct server *s)
{
    struct dlist *changed = &s->route->waiters.changed;

    if (changed->first == NULL) return false;
    struct awaited *key = CONTAINER_OF(changed->first, struct awaited, changed);
    struct group_state *gs = key->all->gs;
    if (!is_led(key->all)) {
        queues_free(s, key->all);
        return true;
    }
    const struct blocking_context look = look_at(s, gs, true);
    struct buf unparked = buf_new(s->mem);
    dlist_remove(changed, &key->changed);
    for (struct dlist_link *at = key->queues.first; at != NULL; at = at->next) {
        const struct queue *q = CONTAINER_OF(at, struct queue, link);
        const uint64_t supply = blocking_count_servable(&look, &q->demand);
        if (supply > 0 || q->demand.consumes) call_first(s, q, supply, &unparked);
    }
    for (size_t at = 0; at < unparked.len; at += sizeof(uint64_t))
        request_queues_freed(s, gs, load_u64le(unparked.at + at));
    buf_free(&unparked);
    return true;
}

bool waiters_may_pass(const struct server *s, const struct group_state *gs,
                      const struct blocking_call *b)
{
    const struct queues *all = gs->route->queues;

    if (b->type == ITEM_STREAM || shard_is_leaderless(gs->shard) || shard_is_acceptor(gs->shard))
        return false;
    const struct blocking_context look = look_at(s, gs, false);
    for (uint32_t i = 0; i < b->n_keys; i++) {
        const struct wait_condition d = blocking_wait_condition(b, i);
        if (all != NULL && all->keys.count > 0 && rank_of(all, &d, NULL) > 0) return false;
        if (blocking_count_servable(&look, &d) > 0) return true;
    }
    return false;
}

/* ---- evaluating a try ---- */

struct attempt {
    struct group_state *gs;
    struct server_lease *lease;
    /* The blocking command's entry in the leader's queues, or NULL if the command is not
     * queued yet. */
    struct waiter *waiter;
    uint64_t ticket;
    uint8_t flags;
    struct blocking_call call;
    struct bytes *args; /* The arguments of `call`. */
    struct shard_request request;
    struct reply reply;
    struct shard_reply_condition *condition;
};

/* Whether a blocking command can be served now. */
enum turn {
    TURN_EMPTY = 1, /* The command's keys have no elements. */
    /* All available elements are reserved for commands that blocked earlier. */
    TURN_LATER,
    /* There is an element for this command, but commands that blocked earlier must pop
     * first. */
    TURN_SOON,
    TURN_NOW,
};

static enum turn turn_of(const struct server *s, const struct attempt *t, uint32_t *nth)
{
    const struct blocking_context look = look_at(s, t->gs, (t->flags & TRY_AGAIN) != 0);
    enum turn turn = TURN_EMPTY;

    *nth = 0;
    if ((t->call.command->flags & CF_WRITE) &&
        shard_has_request_id(t->gs->shard, t->request.request_id))
        return TURN_NOW;
    for (; *nth < t->call.n_keys; ++*nth) {
        const struct wait_condition d = blocking_wait_condition(&t->call, *nth);
        const uint64_t supply = blocking_count_servable(&look, &d);
        if (supply == 0) continue;
        if (supply == BLOCKING_SERVE_ALL) return TURN_NOW;
        const uint32_t rank = rank_of(t->lease->all, &d, t->waiter);
        /* No command that blocked earlier is ahead in the key's queue, so this command
         * may pop (W1 in waiters.h). */
        if (rank == 0) return TURN_NOW;
        if (rank < supply && rank < CALLED_MAX) return TURN_SOON;
        turn = TURN_LATER;
    }
    return turn;
}

/* Executes a blocking command without blocking. A pop is restricted to the command's
 * `nth` key, because the earlier keys may have elements that are reserved for other
 * blocked commands. */
static enum shard_refusal take(struct server *s, struct attempt *t, uint32_t nth)
{
    struct bytes narrow[BLOCKING_SINGLE_KEY_ARGS_MAX];
    const struct bytes *args = t->call.is_pop ? narrow : t->call.args;
    const uint32_t n_args = t->call.is_pop ? blocking_single_key_args(&t->call, nth, narrow)
                                           : t->call.n_args;
    struct shard_request q = t->request;

    q.args = &args;
    q.n_args = &n_args;
    const enum shard_refusal refusal = shard_run_request(t->gs->shard, &q, &t->reply, t->condition);
    if (refusal == SHARD_ACCEPTED) waiter_free(s, t->waiter);
    return refusal;
}

static void put_result(const struct server *s, const struct attempt *t, enum try_result result)
{
    buf_put_u8(t->reply.out, (uint8_t)result);
    buf_put_u32(t->reply.out, s->identity.server.v);
    buf_put_u64(t->reply.out, t->lease->id);
}

/* Adds a blocking command to the queues of its keys, unless it is there already. `due`
 * means that an element is available for the command. In that case the request either
 * waits here until earlier commands have popped, or the reply asks the client's server to
 * send the command again. */
static enum shard_refusal stand(struct server *s, struct attempt *t, bool due)
{
    const uint64_t each = 2 * (sizeof(struct queue) + sizeof(struct awaited));
    struct waiter *w = t->waiter;

    if (w == NULL && t->call.n_keys > FEW_KEYS && !mem_has_space(s->mem, t->call.n_keys * each))
        return SHARD_NO_MEMORY;
    if (w == NULL) w = waiter_new(s, t->lease, t->ticket, &t->call);
    dlist_remove(&s->route->waiters.called, &w->called);
    w->parked = due && !(t->flags & TRY_LOOKS) ? t->request.ticket : 0;
    if (w->parked != 0) return SHARD_KEYS_LOCKED;
    if (due) expect_back(s, w);
    put_result(s, t, due ? TRY_COME : TRY_SLEEP);
    return SHARD_ACCEPTED;
}

/* Evaluates a blocking stream read once, and then queues it. For XREADGROUP the
 * evaluation creates the consumer. For XREAD, the argument "$" is replaced with the
 * stream's current last id, which later attempts use. The evaluation delays the reply
 * until that id is committed, so every future leader knows the id. */
static enum shard_refusal stand_at_end(struct server *s, struct attempt *t)
{
    struct buf *out = t->reply.out;

    t->request.request_id.len = 0;
    enum shard_refusal refusal = take(s, t, 0);
    if (refusal != SHARD_ACCEPTED || out->at[0] == '-') return refusal;
    out->len = 0;
    t->waiter = NULL;
    /* XREADGROUP may have created its consumer. That is idempotent, so the request is
     * safe to repeat and need not count as a write. */
    t->condition->wrote = false;
    if (t->call.command->flags & CF_WRITE) return stand(s, t, false);

    const struct blocking_context look = look_at(s, t->gs, false);
    struct buf ids = buf_new(s->mem);
    if (s->config.mutant != MUTANT_waiter_unpinned)
        blocking_resolve_last_ids(&look, &t->call, t->args, &ids);
    refusal = stand(s, t, false);
    forward_encode(out,
                   &(struct forward){.kind = FORWARD_BLOCK, .resp_version = 2, .n_commands = 1});
    forward_put_command(out, t->args, t->call.n_args);
    buf_free(&ids);
    return refusal;
}

/* Queues a command that has found no element in a MODE paxos replica. The replica may have
 * missed a push, so the reply waits until a majority confirms the keys. Otherwise the try
 * is evaluated again. */
static enum shard_refusal stand_confirmed(struct server *s, struct attempt *t)
{
    enum shard_refusal refusal = shard_confirm_keys(t->gs->shard, &t->request, t->condition);

    if (refusal != SHARD_ACCEPTED) return refusal;
    refusal = stand(s, t, false);
    if (refusal != SHARD_ACCEPTED) shard_release_reply_condition(t->gs->shard, t->condition);
    return refusal;
}

static enum shard_refusal try_command(struct server *s, struct attempt *t)
{
    struct shard *shard = t->gs->shard;
    const enum shard_refusal refusal = shard_check_can_run(shard, &t->request);
    const bool in_paxos = shard_is_acceptor(shard);
    uint32_t nth;

    if (refusal != SHARD_ACCEPTED) return refusal;
    const enum error_code o = in_paxos ? shard_check_can_block(shard, &t->request, t->call.type)
                                       : shard_mirror_refusal(shard, &t->request);
    if (o != ERROR_NONE) {
        shard_reply_error(shard, &t->reply, o, NULL);
        return SHARD_ACCEPTED;
    }
    t->waiter = hmap_find(&t->lease->by_ticket, t->ticket);
    const enum turn turn = turn_of(s, t, &nth);
    if (turn == TURN_NOW && !(t->flags & TRY_LOOKS)) return take(s, t, nth);
    if (turn == TURN_EMPTY && t->call.type == ITEM_STREAM && !(t->flags & TRY_AGAIN) &&
        (t->waiter == NULL || !(t->call.command->flags & CF_WRITE)))
        return stand_at_end(s, t);
    if (in_paxos && turn < TURN_SOON) return stand_confirmed(s, t);
    return stand(s, t, turn >= TURN_SOON);
}

/* Handles the periodic request with which another server keeps its blocked commands
 * queued at this leader (a lease renewal). The server reports that it has `n` such
 * commands. If the leader has queued more for that server, the server has restarted or a
 * WAITER_LEAVE message was lost. The leader then drops all commands of that server and
 * issues a new lease, which makes the server queue its commands again. */
static void compare_counts(struct server *s, struct attempt *t, const struct request *r, uint64_t n)
{
    if (t->lease->by_ticket.count > n) {
        lease_free(s, t->lease);
        t->lease = lease_renew(s, t->gs, r);
    }
    put_result(s, t, TRY_SLEEP);
}

static bool attempt_read(const struct server *s, const struct decoded *d, struct attempt *t)
{
    if (d->n_watches != 1 || d->watches->key.len != 1) return false;
    if (d->n != 1) return d->n == 0;
    t->ticket = d->watches->change.v;
    t->flags = d->watches->key.at[0];
    t->args = d->flat;
    t->call = (struct blocking_call){
        .command = d->commands[0], .args = d->flat, .n_args = d->n_flat};
    return blocking_parse(&t->call, s->wall, s->mem);
}

enum shard_refusal run_block(struct server *s, struct group_state *gs, struct request *r,
                             struct forward f, struct shard_position position,
                             struct pending_reply *a, struct shard_reply_condition *condition)
{
    struct attempt t = {.gs = gs, .reply = {&a->bytes, r->resp}, .condition = condition};
    enum shard_refusal refusal = SHARD_ACCEPTED;
    struct decoded d;

    if (!decode(s, f, &d) || !attempt_read(s, &d, &t)) {
        reply_error(&t.reply, error_by_code(ERROR_SYNTAX)->text);
    } else if (shard_is_leaderless(gs->shard) && !shard_is_acceptor(gs->shard)) {
        shard_reply_error(gs->shard, &t.reply, ERROR_WAIT_MODE, NULL);
    } else if (d.n == 0) {
        t.lease = lease_renew(s, gs, r);
        compare_counts(s, &t, r, d.watches->change.v);
    } else {
        const struct bytes whole = {f.commands.at, cursor_remaining(&f.commands)};
        struct decoded command = d;
        command.n_watches = 0;
        t.lease = lease_renew(s, gs, r);
        t.request = shard_request_of(s, &command, r);
        t.request.position = position;
        t.request.borrowed_block = NULL;
        t.request.request_id = f.dedup_id;
        t.request.txn_fingerprint = f.dedup_id.len > 0 ? hash64_seed(whole, r->resp) : 0;
        refusal = request_belongs_here(s, r->group, &command) ? try_command(s, &t)
                                                              : SHARD_PREFIX_CLOSED;
    }
    decoded_free(s, &d);
    return refusal;
}

/* ---- timeouts ---- */

static void leases_sweep(struct server *s, const struct queues *all)
{
    for (struct dlist_link *at = all->leases.first, *next; at != NULL; at = next) {
        struct server_lease *lease = CONTAINER_OF(at, struct server_lease, link);
        const bool cut_off = lease->server.v != s->identity.server.v &&
                             peer_way(s, lease->server).v == 0;
        next = at->next;
        if (cut_off || s->now.ns > lease->renewed.ns + LEASE_MS * NS_PER_MS) lease_free(s, lease);
    }
}

void waiters_sweep(struct server *s)
{
    struct waiters *waiters = &s->route->waiters;

    while (waiters->called.first != NULL) {
        const struct waiter *w = CONTAINER_OF(waiters->called.first, struct waiter, called);
        if (s->now.ns <= w->called_at.ns + server_timeout_ns(s, CALL_MS, 4)) break;
        lease_free(s, w->lease);
    }
    for (struct dlist_link *at = waiters->shards.first, *next; at != NULL; at = next) {
        struct queues *all = CONTAINER_OF(at, struct queues, link);
        next = at->next;
        leases_sweep(s, all);
        if (all->leases.first == NULL || !is_led(all)) queues_free(s, all);
    }
}

void waiters_free(struct server *s)
{
    while (s->route->waiters.shards.first != NULL)
        queues_free(s, CONTAINER_OF(s->route->waiters.shards.first, struct queues, link));
}
