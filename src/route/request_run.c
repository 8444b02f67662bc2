/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes requests and evaluates them at the local leader. See request_run.h. */
#include "route/request_run.h"

#include "meta/record.h"
#include "meta/reshard.h"
#include "route/authorize.h"
#include "route/cutover.h"
#include "route/fetch_wait.h"
#include "route/request_wait.h"
#include "route/route.h"
#include "shard/absent_keys.h"

/* MODE paxos: a read whose result a majority has failed to confirm this many times is
 * executed as a write that changes nothing. */
enum { SETTLES_AFTER = 3 };

static_assert((int)FORWARD_DEDUP_MAX == (int)SHARD_REQUEST_ID_MAX,
              "a forwarded request id must not be truncated");

void decoded_free(struct server *s, struct decoded *d)
{
    mem_free(s->mem, d->commands, d->n * sizeof *d->commands);
    mem_free(s->mem, d->args, d->n * sizeof *d->args);
    mem_free(s->mem, d->n_args, d->n * sizeof *d->n_args);
    mem_free(s->mem, d->flat, d->n_flat * sizeof *d->flat);
    mem_free(s->mem, d->watches, d->n_watches * sizeof *d->watches);
}

bool decode(struct server *s, struct forward f, struct decoded *d)
{
    *d = (struct decoded){.n = f.n_commands,
                          .n_watches = f.n_watches,
                          .caller = f.caller,
                          .imports = f.is_import,
                          .no_touch = f.no_touch,
                          .adoption_round = f.adoption_round};
    struct forward count = f;
    struct forward_watch w;
    for (uint32_t i = 0; i < f.n_watches; i++)
        forward_next_watch(&count, &w);
    struct bytes one[64];
    for (uint32_t i = 0; i < f.n_commands; i++) {
        const uint32_t n = forward_peek_n_args(&count);
        d->n_flat += n;
        struct bytes *at = n <= 64 ? one : mem_alloc(s->mem, n * sizeof *at);
        forward_next_command(&count, at);
        if (at != one) mem_free(s->mem, at, n * sizeof *at);
    }
    d->commands = mem_alloc_zeroed(s->mem, d->n * sizeof *d->commands);
    d->args = mem_alloc_zeroed(s->mem, d->n * sizeof *d->args);
    d->n_args = mem_alloc_zeroed(s->mem, d->n * sizeof *d->n_args);
    d->flat = mem_alloc_zeroed(s->mem, d->n_flat * sizeof *d->flat);
    d->watches = mem_alloc_zeroed(s->mem, d->n_watches * sizeof *d->watches);

    for (uint32_t i = 0; i < d->n_watches; i++) {
        forward_next_watch(&f, &w);
        d->watches[i] = (struct shard_watch){w.key, w.last_change};
    }
    uint32_t used = 0;
    for (uint32_t i = 0; i < d->n; i++) {
        d->n_args[i] = forward_peek_n_args(&f);
        d->args[i] = d->flat + used;
        forward_next_command(&f, d->flat + used);
        used += d->n_args[i];
        const struct command *container;
        if (d->n_args[i] == 0) return false;
        d->commands[i] = command_find(d->args[i], d->n_args[i], &container);
        if (d->commands[i] == NULL || !command_arity_ok(d->commands[i], d->n_args[i]) ||
            !(d->commands[i]->flags & (CF_SHARD | CF_FANOUT | CF_KEYLESS)))
            return false;
    }
    return true;
}

static uint32_t decoded_next_key(const struct decoded *d, uint32_t i, uint32_t after)
{
    return command_next_key(d->commands[i], after, d->args[i], d->n_args[i]);
}

bool request_misses_adoption(const struct meta *m, struct group_id group, const struct decoded *d)
{
    bool visits_shards = false;

    for (uint32_t i = 0; i < d->n; i++)
        visits_shards |= (d->commands[i]->flags & CF_FANOUT) != 0;
    if (LIKELY(!visits_shards)) return false;
    const struct meta_shard *shard = meta_shard(m, group);
    return shard != NULL && shard->keyspace == KEYSPACE_DEFAULT &&
           d->adoption_round < cutover_adoption_round(m);
}

/* The sender may not know yet that a keyspace was created or dropped. So the receiver
 * checks each key against its own cluster metadata. */
bool request_belongs_here(struct server *s, struct group_id group, const struct decoded *d)
{
    for (uint32_t i = 0; i < d->n_watches; i++)
        if (!meta_group_owns_key(&s->meta, group, d->watches[i].key)) return false;
    for (uint32_t i = 0; i < d->n; i++) {
        uint32_t at = 0;
        while ((at = decoded_next_key(d, i, at)) != 0)
            if (!meta_group_owns_key(&s->meta, group, d->args[i][at])) return false;
    }
    return !request_misses_adoption(&s->meta, group, d);
}

/* Sets `group` to the shard of `key` and sets `*any`. Returns false instead if `*any` was
 * already set by an earlier key and `group` is a different shard. */
static bool key_joins(const struct server *s, uint8_t database, struct bytes key, bool *any,
                      struct group_id *group)
{
    const struct meta_shard *shard = meta_shard_for_key(&s->meta, database, key);
    if (shard == NULL) return true;
    if (*any && shard->group.v != group->v) return false;
    *any = true;
    *group = shard->group;
    return true;
}

bool keys_group(const struct server *s, uint8_t database, const struct decoded *d,
                struct group_id *group)
{
    bool any = false, together = true;
    for (uint32_t i = 0; i < d->n_watches && together; i++)
        together = key_joins(s, database, d->watches[i].key, &any, group);
    for (uint32_t i = 0; i < d->n && together; i++) {
        uint32_t at = 0;
        while (together && (at = decoded_next_key(d, i, at)) != 0)
            together = key_joins(s, database, d->args[i][at], &any, group);
    }
    if (!any && (meta_group_database(&s->meta, *group) != database ||
                 meta_reshard_successor_keyspace(&s->meta, *group) != 0))
        return key_joins(s, database, BYTES_OF(""), &any, group);
    return together;
}

bool request_is_swapped(const struct server *s, const struct request *r)
{
    /* The request kinds listed here address a Raft group directly, so SWAPDB does not
     * affect them. */
    switch ((int)r->kind) {
    case FORWARD_WAIT:
    case FORWARD_POSITIONS:
    case FORWARD_TRANSFER_LEADER:
    case FORWARD_RESOLVE:
    case FORWARD_TXN_STATUS: return false;
    }
    return r->database != meta_group_database(&s->meta, r->group);
}

const struct policy *policy_of_group(const struct server *s, struct group_id group)
{
    const struct meta_shard *shard = meta_shard(&s->meta, group);
    const struct meta_keyspace *k = shard == NULL ? NULL : meta_keyspace(&s->meta, shard->keyspace);
    return k == NULL ? NULL : &k->policy;
}

static struct notifications_writer writer_of(const struct request *r)
{
    if (r->origin == FROM_CLIENT)
        return (struct notifications_writer){.client = request_client_id(r->answer->client_ctx)};
    if (r->origin != FROM_PEER || (r->peer_id & FORWARD_NO_CLIENT_ID) != 0)
        return (struct notifications_writer){.client = 0};
    return (struct notifications_writer){r->peer, (uint32_t)(r->peer_id >> FORWARD_COUNT_BITS)};
}

/* Returns the permissions that the request carries, or NULL if it has none. */
static const struct caller_permissions *caller_of(struct server *s, const struct decoded *d,
                                                  const struct request *r)
{
    if (LIKELY(d->caller.len == 0)) return NULL;
    if (s->config.mutant == MUTANT_caller_dropped && r->origin == FROM_PEER) return NULL;
    return caller_decode(s, request_client_ctx(r), d->caller);
}

struct shard_request shard_request_of(struct server *s, const struct decoded *d,
                                      const struct request *r)
{
    const struct policy *policy = policy_of_group(s, r->group);
    const struct group_state *gs = server_group_state(s, r->group);

    return (struct shard_request){
        .commands = d->commands,
        .args = d->args,
        .n_args = d->n_args,
        .n_commands = d->n,
        .watches = d->watches,
        .n_watches = d->n_watches,
        .now = s->wall,
        .monotonic_now = s->now,
        .is_exec = r->kind == FORWARD_EXEC,
        .outbox = route_outbox(s),
        .caller = caller_of(s, d, r),
        .is_import = d->imports,
        .no_touch = d->no_touch,
        .writer = writer_of(r),
        .borrowed_block = s->route->lent,
        .borrowed_offset = s->route->lent_at,
        .pressure = request_pressure(s, gs),
        .log_full = request_lacks_space(s, gs),
        .log_low = request_may_still_delete(s),
        .log_behind = !wal_has_space(s->wal),
        .ticket = r->serial,
        .read_as_write = r->logged || r->tries >= SETTLES_AFTER,
        .is_clock_skewed = request_clock_off(s, policy),
        .read = policy == NULL ? READ_LINEARIZABLE : policy_leader_read_level(policy),
        .lock_error = request_no_locks(s, policy),
        .arrived_at = r->born,
        .lock_queues = request_queue_in_line(r) ? NULL : &gs->route->lines,
    };
}

enum shard_refusal run_commands(struct server *s, struct group_state *gs, struct request *r,
                                struct forward f, struct shard_position position,
                                struct pending_reply *a, struct shard_reply_condition *condition)
{
    struct decoded d;
    enum shard_refusal refusal = SHARD_ACCEPTED;
    struct reply reply = {&a->bytes, r->resp};
    if (decode(s, f, &d)) {
        struct shard_request q = shard_request_of(s, &d, r);
        if (r->origin == FROM_CLIENT || r->origin == FROM_PEER) q.external = &a->far;
        q.verification = &r->verification;
        q.fetch_tag = fetch_wait_target(s, r);
        q.request_id = f.dedup_id;
        q.position = position;
        refusal = request_belongs_here(s, r->group, &d)
                      ? shard_run_request(gs->shard, &q, &reply, condition)
                      : SHARD_PREFIX_CLOSED;
    } else {
        *condition = (struct shard_reply_condition){0};
        reply_error(&reply, "ERR the server that received the forwarded command does not "
                            "know it; the servers run different versions");
    }
    decoded_free(s, &d);
    return refusal;
}

enum shard_refusal run_watch(struct server *s, struct group_state *gs, const struct request *r,
                             struct forward f, struct shard_position position,
                             struct pending_reply *a, struct shard_reply_condition *condition)
{
    const uint32_t n = f.n_watches;
    enum shard_refusal refusal = SHARD_ACCEPTED;
    struct shard_watch *watches = mem_alloc_zeroed(s->mem, n * sizeof *watches);
    struct log_index *changes = mem_alloc_zeroed(s->mem, n * sizeof *changes);
    for (uint32_t i = 0; i < n; i++) {
        struct forward_watch w;
        forward_next_watch(&f, &w);
        watches[i].key = w.key;
        if (!meta_group_owns_key(&s->meta, gs->group, w.key)) refusal = SHARD_PREFIX_CLOSED;
    }
    const struct shard_request q = {.watches = watches,
                                    .n_watches = n,
                                    .position = position,
                                    .now = s->wall,
                                    .ticket = r->serial};
    if (refusal == SHARD_ACCEPTED) refusal = shard_watch(gs->shard, &q, changes, condition);
    for (uint32_t i = 0; refusal == SHARD_ACCEPTED && i < n; i++) {
        if (changes[i].v == 0) changes[i] = absent_keys_watch(gs->shard, watches[i].key);
        buf_put_u64(&a->bytes, changes[i].v);
    }
    mem_free(s->mem, watches, n * sizeof *watches);
    mem_free(s->mem, changes, n * sizeof *changes);
    return refusal;
}

/* The meta shard handles one change at a time, so that each command is evaluated against
 * committed metadata. */
enum shard_refusal run_meta(struct server *s, struct group_state *gs, struct request *r,
                            struct forward f, struct pending_reply *a,
                            struct shard_reply_condition *condition)
{
    if (!shard_is_ready_leader(gs->shard)) {
        const struct shard_request none = {.n_commands = 0};
        struct reply unused = {&a->bytes, 2};
        return shard_run_request(gs->shard, &none, &unused, condition);
    }
    if (store_has_staged(shard_store(gs->shard)) || !s->meta.has_cluster) return SHARD_BUSY;
    if (f.n_commands != 1) return SHARD_NOT_LEADER;

    const uint32_t n = forward_peek_n_args(&f);
    struct bytes *args = mem_alloc_zeroed(s->mem, n * sizeof *args);
    forward_next_command(&f, args);
    struct buf effects = buf_new(s->mem);
    struct reply reply = {&a->bytes, r->resp};
    struct meta_change change = {&effects};
    const struct server_id from = r->origin == FROM_PEER ? r->peer : s->identity.server;
    s->route->evaluate_meta_command(s, from, args, n, &change, &reply);
    enum shard_refusal refusal = SHARD_ACCEPTED;
    *condition = (struct shard_reply_condition){0};
    if (effects.len > 0) refusal = shard_propose_effects(gs->shard, buf_bytes(&effects), condition);
    if (refusal != SHARD_ACCEPTED) a->bytes.len = 0;
    buf_free(&effects);
    mem_free(s->mem, args, n * sizeof *args);
    return refusal;
}
