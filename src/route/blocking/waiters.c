/* SPDX-License-Identifier: Apache-2.0 */
/* Queues blocking commands at the shard's leader and notifies their servers when elements
 * arrive. See waiters.h and blocked.h. */
#include "route/blocking/waiters.h"

#include "base/hash.h"
#include "base/minmax.h"
#include "base/mutation.h"
#include "data/collection/blocking.h"
#include "data/usage/usage.h"
#include "route/blocking/blocked.h"
#include "route/request/request_eval.h"
#include "route/request/request_queue.h"
#include "route/request/request_wait.h"
#include "shard/replica/fetch.h"
#include "shard/shard.h"
#include "store/corruption.h"

enum {
    /* Maximum number of blocked commands in one queue that the leader notifies at a time.
     * This limits the cost of each pass over a queue. */
    NOTIFIED_MAX = 64,
    /* After the leader has notified a server that an element is available for its blocked
     * command, that server must send the command again within this time. */
    NOTIFY_TIMEOUT_MS = 1000,
    LEASE_MS = 5 * WAITERS_RENEW_MS,
    /* A blocking command with more than this many keys is queued only if the memory limit
     * leaves space for its queues. */
    UNCHECKED_KEYS_MAX = 4096,
    /* The work (base/coroutine.h) of adding a waiter to one queue and looking up the key. */
    WORK_PER_KEY = 64,
    /* One call of waiters_notify_next_key() removes a waiter from this many queues. */
    REMOVALS_PER_CALL = 2,
};

/* The leader's queues of blocked commands, such as BLPOP, for one shard during one Raft
 * term. */
struct shard_waiters {
    struct dlist_link link, postponed_link;
    struct server *server;
    struct group_state *gs; /* NULL once the term has ended and only `ended` remains. */
    struct term term;
    /* Random hash seed. The tables below identify a key, or what a command waits for
     * (struct wait_condition), by its hash alone, without comparing bytes. */
    uint64_t seed;
    /* Maps the hash of a key that commands are blocked on to its struct awaited_key. */
    struct hmap keys;
    /* Maps the hash of a struct wait_condition to its queue of blocked commands. */
    struct hmap by_demand;
    struct dlist leases;
    struct dlist ended; /* The waiters that have ended, but are still in some queues. */
    uint64_t n_arrivals;
    bool has_postponed_keys;
};

/* A key that commands are waiting for. */
struct awaited_key {
    struct dlist_link changed_link;
    struct shard_waiters *owner;
    uint64_t hash;
    uint32_t slot; /* The key's hash slot. */
    struct dlist queues;
    struct dlist found_empty; /* The queue entries whose search has found this key empty. */
};

/* The blocked commands with the same wait_condition, such as an element in one list. */
struct waiter_queue {
    struct dlist_link link;
    struct awaited_key *key;
    uint64_t hash;
    struct dlist entries;
    /* The condition that the queued commands wait for. Its strings are stored in `bytes`. */
    struct wait_condition demand;
    uint8_t bytes[];
};

struct waiter_queue_entry {
    struct dlist_link link, empty_link;
    /* The queue in which the blocked command waits for this key. NULL if the same key
     * appears earlier in the command's arguments. */
    struct waiter_queue *queue;
    struct waiter *waiter;
};

struct waiter {
    struct dlist_link link, notified_link;
    struct server_lease *lease; /* NULL if the waiter has ended. */
    uint64_t ticket;
    uint64_t arrival; /* Each queue is sorted by this number. */
    /* The serial number of this command's pop request, if that request may be waiting on this
     * server for commands that blocked earlier to pop first. Otherwise 0. */
    uint64_t waiting_request_serial;
    struct instant notified_at;
    /* The serial number of the last try that searched in steps, and the iteration of its last step. */
    uint64_t search_serial, search_iteration;
    bool *is_empty; /* For each key: that search found no element, and the key is unchanged. */
    uint32_t n_keys, n_entries; /* The waiter is in the queues of its first `n_entries` keys. */
    struct waiter_queue_entry entries[];
};

struct server_lease {
    struct dlist_link link;
    struct shard_waiters *owner;
    struct server_id server;
    uint64_t id;
    struct instant renewed_at;
    struct dlist waiters;
    struct hmap by_ticket;
};

/* ---- queues ---- */

static void mark_key_changed(struct awaited_key *key)
{
    dlist_append(&key->owner->server->route->waiters.changed_keys, &key->changed_link);
    while (key->found_empty.first != NULL) {
        struct waiter_queue_entry *e = CONTAINER_OF(key->found_empty.first,
                                                    struct waiter_queue_entry, empty_link);
        e->waiter->is_empty[e - e->waiter->entries] = false;
        dlist_remove(&key->found_empty, &e->empty_link);
    }
}

static void mark_all_keys_changed(const struct shard_waiters *owner)
{
    struct awaited_key *key;

    for (uint64_t at = 0; (key = hmap_next_value(&owner->keys, &at)) != NULL;)
        mark_key_changed(key);
}

static void on_effect_staged(void *ctx, const struct effect *e)
{
    const struct shard_waiters *owner = ctx;

    if (owner->keys.count == 0) return;
    if (e->kind == EFFECT_FLUSH) mark_all_keys_changed(owner);
    struct awaited_key *key = hmap_find(&owner->keys, hash64_seed(e->key, owner->seed));
    if (key != NULL) mark_key_changed(key);
    if (e->kind != EFFECT_RENAME) return;
    key = hmap_find(&owner->keys, hash64_seed(e->value, owner->seed));
    if (key != NULL) mark_key_changed(key);
}

static uint64_t hash_demand(const struct shard_waiters *owner, const struct wait_condition *d)
{
    const uint64_t kind = (uint64_t)d->type << 1 | d->consumes;

    return hash64_seed(d->group_or_id, hash64_seed(d->key, owner->seed) + kind);
}

static struct awaited_key *find_or_add_awaited_key(struct shard_waiters *owner, struct bytes name)
{
    const uint64_t hash = hash64_seed(name, owner->seed);
    struct awaited_key *key = hmap_find(&owner->keys, hash);

    if (key != NULL) return key;
    key = mem_alloc(owner->server->mem, sizeof *key);
    *key = (struct awaited_key){.owner = owner, .hash = hash, .slot = key_slot(name)};
    hmap_put(&owner->keys, hash, key);
    return key;
}

static size_t waiter_queue_size(const struct wait_condition *d)
{
    return sizeof(struct waiter_queue) + d->key.len + d->group_or_id.len;
}

static struct waiter_queue *find_or_add_waiter_queue(struct shard_waiters *owner,
                                                     const struct wait_condition *d)
{
    const uint64_t hash = hash_demand(owner, d);
    struct waiter_queue *q = hmap_find(&owner->by_demand, hash);

    if (q != NULL) return q;
    q = mem_alloc(owner->server->mem, waiter_queue_size(d));
    *q = (struct waiter_queue){
        .key = find_or_add_awaited_key(owner, d->key), .hash = hash, .demand = *d};
    if (d->key.len > 0) memcpy(q->bytes, d->key.at, d->key.len);
    if (d->group_or_id.len > 0)
        memcpy(q->bytes + d->key.len, d->group_or_id.at, d->group_or_id.len);
    q->demand.key.at = q->bytes;
    q->demand.group_or_id.at = q->bytes + d->key.len;
    dlist_append(&q->key->queues, &q->link);
    hmap_put(&owner->by_demand, hash, q);
    return q;
}

static void waiter_queue_free(struct server *s, struct waiter_queue *q)
{
    struct awaited_key *key = q->key;

    hmap_remove(&key->owner->by_demand, q->hash);
    dlist_remove(&key->queues, &q->link);
    mem_free(s->mem, q, waiter_queue_size(&q->demand));
    if (key->queues.first != NULL) return;
    hmap_remove(&key->owner->keys, key->hash);
    dlist_remove(&s->route->waiters.changed_keys, &key->changed_link);
    mem_free(s->mem, key, sizeof *key);
}

static struct waiter *waiter_of_queue_link(struct dlist_link *link)
{
    return CONTAINER_OF(link, struct waiter_queue_entry, link)->waiter;
}

/* Returns how many blocked commands are ahead of `w` in the queue of commands that wait
 * for `d`, such as an element of one list. Counts at most NOTIFIED_MAX. `w` is NULL for a
 * command that is not queued yet. */
static uint32_t count_waiters_ahead(const struct shard_waiters *owner,
                                    const struct wait_condition *d, const struct waiter *w)
{
    const struct waiter_queue *q = hmap_find(&owner->by_demand, hash_demand(owner, d));
    uint32_t rank = 0;

    if (q == NULL || IS_MUTANT(owner->server->config.mutant, waiter_passed)) return 0;
    for (struct dlist_link *at = q->entries.first; at != NULL && rank < NOTIFIED_MAX;
         at = at->next) {
        if (w != NULL && waiter_of_queue_link(at)->arrival >= w->arrival) break;
        rank += waiter_of_queue_link(at)->lease != NULL;
    }
    return rank;
}

/* ---- waiters and leases ---- */

static uint64_t keys_per_step(const struct server *s)
{
    return replica_budget_step_work(&s->replica_budget) / WORK_PER_KEY + 1;
}

static size_t waiter_size(uint32_t n_keys)
{
    return sizeof(struct waiter) + n_keys * (sizeof(struct waiter_queue_entry) + sizeof(bool));
}

/* Returns a waiter that is in no queue yet, or NULL if memory is too short for its queues. */
static struct waiter *waiter_new(struct server *s, struct server_lease *lease, uint64_t ticket,
                                 const struct blocking_call *b)
{
    const uint64_t bytes_per_key = 2 * (sizeof(struct waiter_queue) + sizeof(struct awaited_key));

    if (b->n_keys > UNCHECKED_KEYS_MAX && !mem_has_space(s->mem, b->n_keys * bytes_per_key))
        return NULL;
    struct waiter *w = mem_alloc(s->mem, waiter_size(b->n_keys));
    *w = (struct waiter){.lease = lease,
                         .ticket = ticket,
                         .arrival = ++lease->owner->n_arrivals,
                         .is_empty = (bool *)(w->entries + b->n_keys),
                         .n_keys = b->n_keys};
    dlist_append(&lease->waiters, &w->link);
    hmap_put(&lease->by_ticket, ticket, w);
    return w;
}

/* Adds `w` to the queues of at most `n_max` more keys, ahead of the waiters that arrived later. */
static void join_queues(struct waiter *w, const struct blocking_call *b, uint64_t n_max)
{
    for (; n_max > 0 && w->n_entries < min_u64(w->n_keys, b->n_keys); n_max--) {
        const struct wait_condition d = blocking_wait_condition(b, w->n_entries);
        struct waiter_queue *q = find_or_add_waiter_queue(w->lease->owner, &d);
        struct waiter_queue_entry *e = &w->entries[w->n_entries++];
        struct dlist_link *prev = q->entries.last;
        w->lease->owner->server->route->waiters.n += w->n_entries == w->n_keys;
        while (prev != NULL && waiter_of_queue_link(prev)->arrival > w->arrival)
            prev = prev->prev;
        *e = (struct waiter_queue_entry){.waiter = w};
        if (prev != NULL && waiter_of_queue_link(prev) == w) continue;
        struct dlist_link **next = prev != NULL ? &prev->next : &q->entries.first;
        e->queue = q;
        e->link = (struct dlist_link){*next, prev};
        *(*next != NULL ? &(*next)->prev : &q->entries.last) = &e->link;
        *next = &e->link;
    }
}

/* Removes the ended waiter `w` from at most `n_max` queues, and frees it after the last queue. The
 * keys are marked as changed, so that an element that was reserved for `w` goes to the next waiter. */
static void leave_queues(struct server *s, struct shard_waiters *owner, struct waiter *w,
                         uint64_t n_max)
{
    for (; n_max > 0 && w->n_entries > 0; n_max--) {
        struct waiter_queue_entry *e = &w->entries[--w->n_entries];
        struct waiter_queue *q = e->queue;
        if (q == NULL) continue;
        dlist_remove(&q->key->found_empty, &e->empty_link);
        dlist_remove(&q->entries, &e->link);
        if (q->entries.first == NULL)
            waiter_queue_free(s, q);
        else if (q->demand.consumes && !IS_MUTANT(s->config.mutant, waiter_keeps_turn))
            mark_key_changed(q->key);
    }
    if (w->n_entries > 0) {
        dlist_append(&owner->ended, &w->link);
        dlist_append(&s->route->waiters.postponed_shards, &owner->postponed_link);
        return;
    }
    dlist_remove(&owner->ended, &w->link);
    mem_free(s->mem, w, waiter_size(w->n_keys));
}

/* Ends the blocked command `w`. If `w` has many keys, it leaves their queues in later steps. */
static void waiter_free(struct server *s, struct waiter *w)
{
    if (w == NULL) return;
    struct shard_waiters *owner = w->lease->owner;
    dlist_remove(&s->route->waiters.notified, &w->notified_link);
    dlist_remove(&w->lease->waiters, &w->link);
    hmap_remove(&w->lease->by_ticket, w->ticket);
    s->route->waiters.n -= w->n_entries == w->n_keys;
    w->lease = NULL;
    leave_queues(s, owner, w, keys_per_step(s));
}

static struct server_lease *lease_find(const struct shard_waiters *owner, struct server_id server)
{
    for (struct dlist_link *at = owner->leases.first; at != NULL; at = at->next) {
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
    dlist_remove(&lease->owner->leases, &lease->link);
    mem_free(s->mem, lease, sizeof *lease);
}

/* Frees a lease, and fails its pop requests that wait for earlier pops, because nothing would wake
 * those requests. The clients' server then queues the blocked commands again. */
static void lease_revoke(struct server *s, struct server_lease *lease)
{
    for (struct dlist_link *at = lease->waiters.first; at != NULL; at = at->next) {
        const uint64_t serial = CONTAINER_OF(at, struct waiter, link)->waiting_request_serial;
        const struct wait_list *list =
            serial == 0 ? NULL : hmap_find(&lease->owner->gs->route->wait_lists, serial);
        if (list != NULL) request_finish(s, list->first->first_waiting, NULL, ERROR_CLAIMED);
    }
    lease_free(s, lease);
}

/* Detaches the queues from their shard. Frees them too, unless ended waiters are still in them. */
static void shard_waiters_free(struct server *s, struct shard_waiters *owner)
{
    while (owner->leases.first != NULL)
        lease_free(s, CONTAINER_OF(owner->leases.first, struct server_lease, link));
    if (owner->gs != NULL) {
        if (owner->gs->shard != NULL) shard_set_staged_callback(owner->gs->shard, NULL, NULL);
        owner->gs->route->waiter_queues = NULL;
        owner->gs = NULL;
    }
    dlist_remove(&s->route->waiters.shards, &owner->link);
    if (owner->ended.first != NULL) return;
    hmap_free(&owner->keys);
    hmap_free(&owner->by_demand);
    dlist_remove(&s->route->waiters.postponed_shards, &owner->postponed_link);
    mem_free(s->mem, owner, sizeof *owner);
}

static bool still_leads_in_term(const struct shard_waiters *owner)
{
    return owner->gs != NULL && group_state_is_leader(owner->gs) &&
           shard_term(owner->gs->shard).v == owner->term.v;
}

static struct shard_waiters *get_shard_waiters(struct server *s, struct group_state *gs)
{
    struct shard_waiters *owner = gs->route->waiter_queues;

    if (owner != NULL && still_leads_in_term(owner)) return owner;
    if (owner != NULL) shard_waiters_free(s, owner);
    owner = gs->route->waiter_queues = mem_alloc(s->mem, sizeof *owner);
    *owner = (struct shard_waiters){.server = s,
                                    .gs = gs,
                                    .term = shard_term(gs->shard),
                                    .seed = prng_next(&s->prng),
                                    .keys = hmap_new(s->mem),
                                    .by_demand = hmap_new(s->mem)};
    dlist_append(&s->route->waiters.shards, &owner->link);
    shard_set_staged_callback(gs->shard, on_effect_staged, owner);
    return owner;
}

static struct server_lease *lease_renew(struct server *s, struct group_state *gs,
                                        const struct request *r)
{
    const struct server_id from = r->origin == FROM_PEER ? r->sender.server : s->identity.server;
    struct shard_waiters *owner = get_shard_waiters(s, gs);
    struct server_lease *lease = lease_find(owner, from);

    if (lease == NULL) {
        lease = mem_alloc(s->mem, sizeof *lease);
        *lease = (struct server_lease){.owner = owner,
                                       .server = from,
                                       .id = prng_next(&s->prng) | 1,
                                       .by_ticket = hmap_new(s->mem)};
        dlist_append(&owner->leases, &lease->link);
    }
    lease->renewed_at = s->now;
    return lease;
}

/* ---- notifying waiters ---- */

static void handle_waiter_message(struct server *s, struct server_id from, struct group_id group,
                                  enum waiter_message_type type, uint64_t ticket)
{
    const struct group_state *gs = server_group_state_find(s, group);
    const struct shard_waiters *owner = gs == NULL ? NULL : gs->route->waiter_queues;
    const struct server_lease *lease = owner == NULL ? NULL : lease_find(owner, from);

    if (type == WAITER_NOTIFY)
        blocked_on_element_available(s, ticket);
    else if (lease != NULL)
        waiter_free(s, hmap_find(&lease->by_ticket, ticket));
}

void waiters_send_message(struct server *s, struct server_id to, struct group_id group,
                          enum waiter_message_type type, uint64_t ticket)
{
    if (to.v == s->identity.server.v) {
        handle_waiter_message(s, to, group, type, ticket);
        return;
    }
    struct buf *body = peer_message_begin(s, to, group, MESSAGE_WAITER);
    /* Losing the message is safe. Without a connection to that server, the leader ends
     * the server's lease and drops its blocked commands, which are then queued again. */
    if (body == NULL) return;
    buf_put_u8(body, (uint8_t)type);
    buf_put_u64(body, ticket);
    peer_message_end(s, to);
}

bool waiters_on_message(struct server *s, const struct peer_message *message)
{
    struct cursor in = cursor_of(message->body);
    uint64_t ticket;
    uint8_t type;

    if (!get_u8(&in, &type) || !get_u64(&in, &ticket) || cursor_remaining(&in) > 0) return false;
    if (type != WAITER_NOTIFY && type != WAITER_CANCEL) return false;
    handle_waiter_message(s, message->from, message->group, (enum waiter_message_type)type, ticket);
    return true;
}

static void mark_notified(struct server *s, struct waiter *w)
{
    w->notified_at = s->now;
    dlist_append(&s->route->waiters.notified, &w->notified_link);
}

/* Notifies the first blocked commands in `q` that `n_available` elements are available. If a
 * command's request already waits on this server, its serial number is appended to `to_retry` for
 * the caller to retry, because a retry here would modify `q` during the loop. */
static void notify_first_waiters(struct server *s, const struct waiter_queue *q,
                                 uint64_t n_available, struct buf *to_retry)
{
    const struct group_state *gs = q->key->owner->gs;
    uint64_t n_seen = 0;

    for (struct dlist_link *at = q->entries.first;
         at != NULL && (n_seen < NOTIFIED_MAX || !q->demand.consumes); at = at->next) {
        struct waiter *w = waiter_of_queue_link(at);
        if (w->lease == NULL) continue;
        const uint64_t rank = n_seen++;
        if (w->waiting_request_serial != 0 &&
            hmap_find(&gs->route->wait_lists, w->waiting_request_serial) != NULL) {
            if (rank > 0 && rank < n_available) continue;
            mark_notified(s, w);
            buf_put_u64(to_retry, w->waiting_request_serial);
        } else if (rank < n_available &&
                   !dlist_contains(&s->route->waiters.notified, &w->notified_link)) {
            mark_notified(s, w);
            waiters_send_message(s, w->lease->server, gs->group, WAITER_NOTIFY, w->ticket);
        }
    }
}

static struct blocking_context make_blocking_context(const struct server *s,
                                                     const struct group_state *gs, bool waited)
{
    return (struct blocking_context){shard_uncommitted_view(gs->shard, s->wall), s->mem, s->wall,
                                     waited};
}

/* Returns a shard whose postponed work can continue now, or NULL. */
static struct shard_waiters *find_resumable_shard(const struct server *s)
{
    for (struct dlist_link *at = s->route->waiters.postponed_shards.first; at != NULL;
         at = at->next) {
        struct shard_waiters *owner = CONTAINER_OF(at, struct shard_waiters, postponed_link);
        if (owner->ended.first != NULL || !still_leads_in_term(owner) ||
            shard_has_uncommitted_view(owner->gs->shard))
            return owner;
    }
    return NULL;
}

bool waiters_have_keys_to_check(const struct server *s)
{
    return s->route->waiters.changed_keys.first != NULL || find_resumable_shard(s) != NULL;
}

static bool resume_postponed_shard(struct server *s)
{
    struct shard_waiters *owner = find_resumable_shard(s);

    if (owner == NULL) return false;
    if (owner->ended.first != NULL) {
        leave_queues(s, owner, CONTAINER_OF(owner->ended.first, struct waiter, link),
                     REMOVALS_PER_CALL);
        if (owner->ended.first != NULL) return true;
    }
    dlist_remove(&s->route->waiters.postponed_shards, &owner->postponed_link);
    if (owner->has_postponed_keys) mark_all_keys_changed(owner);
    owner->has_postponed_keys = false;
    if (owner->gs == NULL) shard_waiters_free(s, owner);
    return true;
}

bool waiters_notify_next_key(struct server *s)
{
    struct dlist *changed = &s->route->waiters.changed_keys;

    if (changed->first == NULL) return resume_postponed_shard(s);
    struct awaited_key *key = CONTAINER_OF(changed->first, struct awaited_key, changed_link);
    struct group_state *gs = key->owner->gs;
    dlist_remove(changed, &key->changed_link);
    if (!still_leads_in_term(key->owner)) {
        shard_waiters_free(s, key->owner);
        return true;
    }
    if (!shard_has_uncommitted_view(gs->shard)) {
        key->owner->has_postponed_keys = true;
        dlist_append(&s->route->waiters.postponed_shards, &key->owner->postponed_link);
        return true;
    }
    const struct blocking_context context = make_blocking_context(s, gs, true);
    struct buf to_retry = buf_new(s->mem);
    for (struct dlist_link *at = key->queues.first; at != NULL; at = at->next) {
        const struct waiter_queue *q = CONTAINER_OF(at, struct waiter_queue, link);
        const uint64_t n_available = blocking_count_servable(&context, &q->demand);
        if (n_available > 0 || q->demand.consumes)
            notify_first_waiters(s, q, n_available, &to_retry);
    }
    for (size_t at = 0; at < to_retry.len; at += sizeof(uint64_t))
        wait_list_on_resource_released(s, gs, load_u64le(to_retry.at + at));
    buf_free(&to_retry);
    return true;
}

/* Like blocking_count_servable(), but returns false instead of waiting for the disk. */
static bool try_count_servable(const struct group_state *gs, const struct blocking_context *context,
                               const struct wait_condition *d, uint64_t *n_available)
{
    struct store *store = shard_store(gs->shard);
    const uint64_t failures = store_read_failure_count(store);
    const struct kv_deferral outer = store_begin_deferral(store, true);

    *n_available = blocking_count_servable(context, d);
    if (!store_end_deferral(store, outer)) return true;
    (void)store_clear_failures_since(store, failures);
    return false;
}

bool waiters_allow_immediate_pop(const struct server *s, const struct group_state *gs,
                                 const struct blocking_call *b)
{
    const struct shard_waiters *owner = gs->route->waiter_queues;
    uint64_t n_available;

    if (b->type == ITEM_STREAM || b->n_keys > keys_per_step(s) || shard_is_leaderless(gs->shard))
        return false;
    const struct blocking_context context = make_blocking_context(s, gs, false);
    for (uint32_t i = 0; i < b->n_keys; i++) {
        const struct wait_condition d = blocking_wait_condition(b, i);
        if (owner != NULL && owner->keys.count > 0 && count_waiters_ahead(owner, &d, NULL) > 0)
            return false;
        if (!try_count_servable(gs, &context, &d, &n_available)) return false;
        if (n_available > 0) return true;
    }
    return false;
}

/* ---- evaluating a try ---- */

struct try_context {
    struct group_state *gs;
    struct server_lease *lease;
    /* The blocking command's entry in the leader's queues, or NULL if the command is not
     * queued yet. */
    struct waiter *waiter;
    uint64_t ticket;
    uint8_t flags;
    bool is_in_steps; /* The try adds `waiter` to its queues and searches the keys in steps. */
    struct blocking_call parsed;
    struct shard_request request;
    struct reply reply;
    struct shard_reply_condition *condition;
};

/* Whether a blocking command can be served now. */
enum pop_order {
    POP_NO_ELEMENT = 1, /* The command's keys have no elements. */
    /* All available elements are reserved for commands that blocked earlier. */
    POP_ALL_RESERVED,
    /* There is an element for this command, but commands that blocked earlier must pop
     * first. */
    POP_AFTER_OTHERS,
    POP_NOW,
    POP_DEFERRED,   /* A read of the keys was deferred (store/fetch.h). */
    POP_UNFINISHED, /* The search needs another step. */
};

/* Lets the following steps of the search skip the waiter's `nth` key until that key changes. */
static void remember_empty_key(struct waiter *w, uint32_t nth)
{
    struct waiter_queue_entry *e = &w->entries[nth];

    w->is_empty[nth] = true;
    if (e->queue != NULL) dlist_append(&e->queue->key->found_empty, &e->empty_link);
}

static enum pop_order check_pop_order(const struct server *s, const struct try_context *t,
                                      uint32_t *nth)
{
    const struct blocking_context context = make_blocking_context(s, t->gs,
                                                                  (t->flags & TRY_WAS_QUEUED) != 0);
    enum pop_order order = POP_NO_ELEMENT;
    uint64_t n_available, n_empty = 0;

    *nth = 0;
    if ((t->parsed.command->flags & CF_WRITE) &&
        shard_has_request_id(t->gs->shard, t->request.request_id))
        return POP_NOW;
    for (; *nth < t->parsed.n_keys; ++*nth) {
        if (t->is_in_steps && t->waiter->is_empty[*nth]) continue;
        if (t->is_in_steps && (*nth == t->waiter->n_entries || n_empty == keys_per_step(s)))
            return POP_UNFINISHED;
        const struct wait_condition d = blocking_wait_condition(&t->parsed, *nth);
        if (!try_count_servable(t->gs, &context, &d, &n_available)) return POP_DEFERRED;
        if (n_available == 0 && t->is_in_steps) remember_empty_key(t->waiter, *nth);
        n_empty += n_available == 0;
        if (n_available == 0) continue;
        if (n_available == BLOCKING_SERVE_ALL) return POP_NOW;
        const uint32_t rank = count_waiters_ahead(t->lease->owner, &d, t->waiter);
        /* No command that blocked earlier is ahead in the key's queue, so this command
         * may pop (W1 in waiters.h). */
        if (rank == 0) return POP_NOW;
        if (rank < n_available && rank < NOTIFIED_MAX) return POP_AFTER_OTHERS;
        order = POP_ALL_RESERVED;
    }
    return order;
}

/* Executes a blocking command without blocking. A pop is restricted to the command's
 * `nth` key, because the earlier keys may have elements that are reserved for other
 * blocked commands. */
static enum shard_refusal execute_without_blocking(struct server *s, struct try_context *t,
                                                   uint32_t nth)
{
    struct bytes narrow[BLOCKING_SINGLE_KEY_ARGS_MAX];
    const struct bytes *args = t->parsed.is_pop ? narrow : t->parsed.args;
    const uint32_t n_args = t->parsed.is_pop ? blocking_single_key_args(&t->parsed, nth, narrow)
                                             : t->parsed.n_args;
    struct shard_request q = t->request;

    q.args = &args;
    q.n_args = &n_args;
    if (t->parsed.type != ITEM_STREAM) q.usage = NULL; /* See record_pop_usage(). */
    const enum shard_refusal refusal = shard_run_request(t->gs->shard, &q, &t->reply, t->condition);
    if (refusal == SHARD_ACCEPTED) waiter_free(s, t->waiter);
    return refusal;
}

/* Executes a blocking command that has found elements. MODE multi may do so in steps, and then
 * ignores `nth` in the call that completes the command. */
static enum shard_refusal serve_try(struct server *s, struct try_context *t, uint32_t nth)
{
    t->request.may_run_in_steps = true;
    return execute_without_blocking(s, t, nth);
}

static void write_try_result(const struct server *s, const struct try_context *t,
                             enum try_result result)
{
    buf_put_u8(t->reply.out, (uint8_t)result);
    buf_put_u32(t->reply.out, s->identity.server.v);
    buf_put_u64(t->reply.out, t->lease->id);
}

/* Adds a blocking command to the queues of its keys, unless it is already queued. `has_element`
 * means that an element is available, but earlier commands must pop first. The request then either
 * waits here, or the reply asks the client's server to send the command again. */
static enum shard_refusal enqueue_waiter(struct server *s, struct try_context *t, bool has_element)
{
    struct waiter *w = t->waiter != NULL ? t->waiter
                                         : waiter_new(s, t->lease, t->ticket, &t->parsed);

    if (w == NULL) return SHARD_NO_MEMORY;
    join_queues(w, &t->parsed, UINT64_MAX);
    dlist_remove(&s->route->waiters.notified, &w->notified_link);
    w->waiting_request_serial = has_element && !(t->flags & TRY_PEEK_ONLY) ? t->request.ticket : 0;
    if (w->waiting_request_serial != 0) return SHARD_KEYS_LOCKED;
    if (has_element) mark_notified(s, w);
    write_try_result(s, t, has_element ? TRY_RETRY_NOW : TRY_QUEUED);
    return SHARD_ACCEPTED;
}

/* Evaluates a blocking stream read once, and then queues it. For XREADGROUP the
 * evaluation creates the consumer. For XREAD, the argument "$" is replaced with the
 * stream's current last id, which later attempts use. The evaluation delays the reply
 * until that id is committed, so every future leader knows the id. */
static enum shard_refusal enqueue_stream_reader(struct server *s, struct try_context *t)
{
    struct buf *out = t->reply.out;

    t->request.request_id.len = 0;
    enum shard_refusal refusal = execute_without_blocking(s, t, 0);
    if (refusal != SHARD_ACCEPTED || out->at[0] == '-') return refusal;
    out->len = 0;
    t->waiter = NULL;
    /* XREADGROUP may have created its consumer. That is idempotent, so the request is
     * safe to repeat and need not count as a write. */
    t->condition->wrote = false;
    if (t->parsed.command->flags & CF_WRITE) return enqueue_waiter(s, t, false);

    const struct blocking_context context = make_blocking_context(s, t->gs, false);
    struct buf ids = buf_new(s->mem), copy = buf_new(s->mem);
    buf_put(&copy, t->parsed.args, t->parsed.n_args * sizeof *t->parsed.args);
    struct bytes *args = (void *)copy.at;
    t->parsed.args = args;
    if (!IS_MUTANT(s->config.mutant, waiter_unpinned))
        blocking_resolve_last_ids(&context, &t->parsed, args, &ids);
    refusal = enqueue_waiter(s, t, false);
    forward_encode(out,
                   &(struct forward){.kind = FORWARD_BLOCK, .resp_version = 2, .n_commands = 1});
    forward_put_command(out, args, t->parsed.n_args);
    buf_free(&ids);
    buf_free(&copy);
    return refusal;
}

/* Queues a blocking command that has found no element in a MODE paxos replica. The replica may have
 * missed a push, so the reply waits until a majority confirms the state of the keys. If the
 * majority does not, the request is evaluated again. */
static enum shard_refusal enqueue_with_quorum_check(struct server *s, struct try_context *t)
{
    enum shard_refusal refusal = shard_confirm_keys(t->gs->shard, &t->request, t->condition);

    if (refusal != SHARD_ACCEPTED) return refusal;
    refusal = enqueue_waiter(s, t, false);
    if (refusal != SHARD_ACCEPTED) shard_release_reply_condition(t->gs->shard, t->condition);
    return refusal;
}

/* Records a blocking pop or move for KEYSPACE PREVIEW. The execution would not do, because it may have only
 * one of the keys, and does not happen after a timeout. */
static void record_pop_usage(const struct try_context *t)
{
    const struct usage_scope usage = {.table = t->request.usage, .group = t->gs->group};

    usage_record_call(&(struct command_call){.command = t->parsed.command,
                                             .args = t->parsed.args,
                                             .n_args = t->parsed.n_args,
                                             .usage = &usage});
    if (t->request.request_id.len > 0)
        usage_record(&usage, COMMAND_CLIENT_REQUEST, USAGE_REQUEST_ID);
}

/* Begins a step of a pop with many keys. Sets t->is_in_steps if the waiter can be created. */
static void begin_search_step(struct server *s, struct try_context *t)
{
    if (t->waiter == NULL) t->waiter = waiter_new(s, t->lease, t->ticket, &t->parsed);
    struct waiter *w = t->waiter;
    if (w == NULL || w->n_keys != t->parsed.n_keys) return;
    if (w->search_serial != t->request.ticket) {
        memset(w->is_empty, 0, w->n_keys * sizeof *w->is_empty);
        s->replica_budget.n_requests_split++;
    }
    w->search_serial = t->request.ticket;
    w->search_iteration = s->stats.iterations;
    dlist_remove(&s->route->waiters.notified, &w->notified_link);
    join_queues(w, &t->parsed, keys_per_step(s));
    t->is_in_steps = true;
    /* Otherwise each step would first look for the same keys in the cache (shard/replica/fetch.h). */
    t->request.fetch->count = FETCH_ROUNDS_MAX;
}

static enum shard_refusal await_next_step(struct server *s, const struct try_context *t)
{
    group_state_postpone_timeouts(s, t->gs);
    group_state_schedule_retry(s, t->gs);
    return SHARD_BUSY;
}

static enum shard_refusal evaluate_try(struct server *s, struct try_context *t)
{
    struct shard *shard = t->gs->shard;
    const enum shard_refusal refusal = shard_check_can_run(shard, &t->request);
    const bool in_paxos = shard_has_capability(shard, CAPABILITY_SLOT_OWNERS);
    uint32_t nth;

    if (refusal == SHARD_BUSY && shard_awaits_retry(shard, t->request.ticket))
        return serve_try(s, t, 0);
    if (refusal != SHARD_ACCEPTED) return refusal;
    const enum error_code error = in_paxos
                                      ? shard_check_can_block(shard, &t->request, t->parsed.type)
                                      : shard_blocking_refusal(shard, &t->request);
    if (error != ERROR_NONE) {
        shard_reply_error(shard, &t->reply, error, NULL);
        return SHARD_ACCEPTED;
    }
    if (t->waiter == NULL && t->parsed.type != ITEM_STREAM) record_pop_usage(t);
    if (t->parsed.is_pop && !in_paxos && t->parsed.n_keys > keys_per_step(s))
        begin_search_step(s, t);
    check(!t->is_in_steps || t->waiter != NULL);
    const enum pop_order order = check_pop_order(s, t, &nth);
    if (order == POP_DEFERRED) return fetch_refuse_request(shard, &t->request);
    if (order == POP_NOW && !(t->flags & TRY_PEEK_ONLY)) return serve_try(s, t, nth);
    if (order == POP_UNFINISHED || (t->is_in_steps && t->waiter->n_entries < t->waiter->n_keys))
        return await_next_step(s, t);
    if (order == POP_NO_ELEMENT && t->parsed.type == ITEM_STREAM && !(t->flags & TRY_WAS_QUEUED) &&
        (t->waiter == NULL || !(t->parsed.command->flags & CF_WRITE)))
        return enqueue_stream_reader(s, t);
    if (in_paxos && order < POP_AFTER_OTHERS) return enqueue_with_quorum_check(s, t);
    return enqueue_waiter(s, t, order >= POP_AFTER_OTHERS);
}

/* Returns whether `shard` is a MODE paxos replica that must look for the pushes it has missed.
 * Below that feature level, the clients' servers check each blocked command once per second. */
static bool resyncs_for_waiters(const struct server *s, const struct shard *shard)
{
    return shard_has_capability(shard, CAPABILITY_SLOT_OWNERS) &&
           s->meta.cluster.feature_level >= META_FEATURE_WAITER_RESYNC;
}

/* Handles the periodic request with which another server keeps its blocked commands
 * queued at this leader (a lease renewal). The server reports that it has `n` such
 * commands. If the leader has queued more for that server, the server has restarted or a
 * WAITER_CANCEL message was lost. The leader then drops all commands of that server and
 * issues a new lease, which makes the server queue its commands again. So does a MODE paxos replica
 * that cannot fetch missed pushes, because the commands may then reach another replica. */
static void handle_lease_renewal(struct server *s, struct try_context *t, const struct request *r,
                                 uint64_t n)
{
    if (t->lease->by_ticket.count > n ||
        (resyncs_for_waiters(s, t->gs->shard) && !shard_can_resync_slots(t->gs->shard))) {
        lease_revoke(s, t->lease);
        t->lease = lease_renew(s, t->gs, r);
    }
    write_try_result(s, t, TRY_QUEUED);
}

static bool parse_try(const struct server *s, const struct decoded_request *d,
                      struct try_context *t)
{
    if (!d->is_valid || d->header.n_watches != 1 || d->watches->key.len != 1) return false;
    if (d->n_commands != 1) return d->n_commands == 0;
    t->ticket = d->watches->change.v;
    t->flags = d->watches->key.at[0];
    t->parsed = (struct blocking_call){
        .command = d->commands[0], .args = d->args[0], .n_args = d->n_args[0]};
    return blocking_parse(&t->parsed, s->wall, s->mem);
}

enum shard_refusal evaluate_blocking_request(struct server *s, struct group_state *gs,
                                             struct request *r, struct pending_reply *a,
                                             struct shard_reply_condition *condition)
{
    struct try_context t = {.gs = gs, .reply = {&a->bytes, r->resp}, .condition = condition};
    const struct decoded_request *d = request_decode(r);
    const struct bytes command = {d->header.commands.at, cursor_remaining(&d->header.commands)};

    if (!parse_try(s, d, &t)) {
        reply_error(&t.reply, error_by_code(ERROR_SYNTAX)->text);
        return SHARD_ACCEPTED;
    }
    t.lease = lease_renew(s, gs, r);
    if (d->n_commands == 0) {
        handle_lease_renewal(s, &t, r, d->watches->change.v);
        return SHARD_ACCEPTED;
    }
    t.waiter = hmap_find(&t.lease->by_ticket, t.ticket);
    if (t.waiter != NULL && t.waiter->search_serial == r->serial &&
        t.waiter->search_iteration == s->stats.iterations)
        return await_next_step(s, &t);
    t.request = request_to_shard_request(s, r);
    t.request.borrowed_block = t.request.arrays_block = NULL;
    t.request.fetch = &r->fetch;
    t.request.txn_fingerprint = t.request.request_id.len > 0 ? hash64_seed(command, r->resp) : 0;
    return request_keys_belong_to_group(s, r) ? evaluate_try(s, &t) : SHARD_PREFIX_CLOSED;
}

/* ---- timeouts ---- */

static void expire_shard_leases(struct server *s, const struct shard_waiters *owner)
{
    for (struct dlist_link *at = owner->leases.first, *next; at != NULL; at = next) {
        struct server_lease *lease = CONTAINER_OF(at, struct server_lease, link);
        const bool is_disconnected = lease->server.v != s->identity.server.v &&
                                     peer_send_conn_id(s, lease->server).v == 0;
        next = at->next;
        if (is_disconnected || s->now.ns > lease->renewed_at.ns + LEASE_MS * NS_PER_MS)
            lease_revoke(s, lease);
    }
}

static void resync_awaited_slots(struct server *s, const struct shard_waiters *owner)
{
    uint8_t slots[SLOTS / 8] = {0};
    uint32_t first = SLOTS, last = 0;
    const struct awaited_key *key;

    for (uint64_t at = 0; (key = hmap_next_value(&owner->keys, &at)) != NULL;) {
        slots[key->slot / 8] |= (uint8_t)(1u << key->slot % 8);
        if (key->slot < first) first = key->slot;
        if (key->slot > last) last = key->slot;
    }
    if (first > last || IS_MUTANT(s->config.mutant, paxos_waiter_sleeps)) return;
    shard_resync_slots(owner->gs->shard, first, last, slots, s->now);
    group_state_mark_dirty(s, owner->gs);
}

void waiters_expire_leases(struct server *s)
{
    struct waiters *waiters = &s->route->waiters;

    while (waiters->notified.first != NULL) {
        const struct waiter *w = CONTAINER_OF(waiters->notified.first, struct waiter,
                                              notified_link);
        if (s->now.ns <= w->notified_at.ns + server_timeout_ns(s, NOTIFY_TIMEOUT_MS, 4)) break;
        lease_revoke(s, w->lease);
    }
    for (struct dlist_link *at = waiters->shards.first, *next; at != NULL; at = next) {
        struct shard_waiters *owner = CONTAINER_OF(at, struct shard_waiters, link);
        next = at->next;
        expire_shard_leases(s, owner);
        if (owner->leases.first == NULL || !still_leads_in_term(owner))
            shard_waiters_free(s, owner);
        else if (resyncs_for_waiters(s, owner->gs->shard) &&
                 shard_is_slot_resync_due(owner->gs->shard, s->now))
            resync_awaited_slots(s, owner);
    }
}

void waiters_free(struct server *s)
{
    while (s->route->waiters.shards.first != NULL)
        shard_waiters_free(
            s, CONTAINER_OF(s->route->waiters.shards.first, struct shard_waiters, link));
    while (resume_postponed_shard(s))
        ;
}
