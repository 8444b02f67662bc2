/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes requests and evaluates them at the local leader. See request_eval.h. */
#include "route/request/request_eval.h"

#include "base/mutation.h"
#include "meta/record.h"
#include "meta/reshard.h"
#include "route/authorize.h"
#include "route/fetch_wait.h"
#include "route/request/request_wait.h"
#include "route/reshard/cutover.h"
#include "route/route.h"

/* MODE paxos: a read whose result a majority has failed to confirm this many times is
 * executed as a write that changes nothing. */
enum { PAXOS_READ_RETRIES_MAX = 3 };

static_assert((int)FORWARD_DEDUP_MAX == (int)SHARD_REQUEST_ID_MAX,
              "a forwarded request id must not be truncated");

/* Returns the size of the one allocation that holds all arrays of `d`. */
static size_t decoded_arrays_bytes(const struct decoded_request *d)
{
    return d->n_watches * sizeof *d->watches + d->n_all_args * sizeof *d->all_args +
           d->n_commands * (sizeof *d->commands + sizeof *d->args + sizeof *d->n_args);
}

/* Allocates the arrays of `d`. The array with the smallest alignment comes last. */
static void allocate_decoded_arrays(struct server *s, struct decoded_request *d)
{
    d->watches = mem_alloc_zeroed(s->mem, decoded_arrays_bytes(d));
    if (d->n_commands == 0) return;
    d->all_args = (void *)(d->watches + d->n_watches);
    d->commands = (void *)(d->all_args + d->n_all_args);
    d->args = (void *)(d->commands + d->n_commands);
    d->n_args = (void *)(d->args + d->n_commands);
}

void decoded_request_free(struct server *s, struct decoded_request *d)
{
    mem_free(s->mem, d->watches, decoded_arrays_bytes(d));
}

bool request_decode(struct server *s, struct forward f, struct decoded_request *d)
{
    *d = (struct decoded_request){.n_commands = f.n_commands,
                                  .n_watches = f.n_watches,
                                  .caller = f.caller,
                                  .is_import = f.is_import,
                                  .no_touch = f.no_touch,
                                  .adoption_round = f.adoption_round};
    struct forward counting_pass = f;
    struct forward_watch w;
    for (uint32_t i = 0; i < f.n_watches; i++)
        forward_next_watch(&counting_pass, &w);
    struct bytes stack_args[64];
    for (uint32_t i = 0; i < f.n_commands; i++) {
        const uint32_t n = forward_peek_n_args(&counting_pass);
        d->n_all_args += n;
        if (i + 1 == f.n_commands) break;
        struct bytes *at = n <= 64 ? stack_args : mem_alloc(s->mem, n * sizeof *at);
        forward_next_command(&counting_pass, at);
        if (at != stack_args) mem_free(s->mem, at, n * sizeof *at);
    }
    allocate_decoded_arrays(s, d);

    for (uint32_t i = 0; i < d->n_watches; i++) {
        forward_next_watch(&f, &w);
        d->watches[i] = (struct shard_watch){w.key, w.last_change};
    }
    uint32_t used = 0;
    for (uint32_t i = 0; i < d->n_commands; i++) {
        d->n_args[i] = forward_peek_n_args(&f);
        d->args[i] = d->all_args + used;
        forward_next_command(&f, d->all_args + used);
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

static uint32_t decoded_next_key(const struct decoded_request *d, uint32_t i, uint32_t after)
{
    return command_next_key(d->commands[i], after, d->args[i], d->n_args[i]);
}

bool request_predates_adoption(const struct meta *m, struct group_id group,
                               const struct decoded_request *d)
{
    bool visits_shards = false;

    for (uint32_t i = 0; i < d->n_commands; i++)
        visits_shards |= (d->commands[i]->flags & CF_FANOUT) != 0;
    if (LIKELY(!visits_shards)) return false;
    const struct meta_shard *shard = meta_shard(m, group);
    return shard != NULL && shard->keyspace == KEYSPACE_DEFAULT &&
           d->adoption_round < cutover_adoption_round(m);
}

/* The sender may not know yet that a keyspace was created or dropped. So the receiver
 * checks each key against its own cluster metadata. */
bool request_keys_belong_to_group(struct server *s, struct group_id group,
                                  const struct decoded_request *d)
{
    for (uint32_t i = 0; i < d->n_watches; i++)
        if (!meta_group_owns_key(&s->meta, group, d->watches[i].key)) return false;
    for (uint32_t i = 0; i < d->n_commands; i++) {
        uint32_t at = 0;
        while ((at = decoded_next_key(d, i, at)) != 0)
            if (!meta_group_owns_key(&s->meta, group, d->args[i][at])) return false;
    }
    return !request_predates_adoption(&s->meta, group, d);
}

/* Sets `group` to the shard of `key` and sets `*any`. Returns false instead if `*any` was
 * already set by an earlier key and `group` is a different shard. */
static bool merge_key_group(const struct server *s, uint8_t database, struct bytes key, bool *any,
                            struct group_id *group)
{
    const struct meta_shard *shard = meta_shard_for_key(&s->meta, database, key);
    if (shard == NULL) return true;
    if (*any && shard->group.v != group->v) return false;
    *any = true;
    *group = shard->group;
    return true;
}

bool request_find_group_of_keys(const struct server *s, uint8_t database,
                                const struct decoded_request *d, struct group_id *group)
{
    bool any = false, in_one_shard = true;
    for (uint32_t i = 0; i < d->n_watches && in_one_shard; i++)
        in_one_shard = merge_key_group(s, database, d->watches[i].key, &any, group);
    for (uint32_t i = 0; i < d->n_commands && in_one_shard; i++) {
        uint32_t at = 0;
        while (in_one_shard && (at = decoded_next_key(d, i, at)) != 0)
            in_one_shard = merge_key_group(s, database, d->args[i][at], &any, group);
    }
    if (!any && (meta_group_database(&s->meta, *group) != database ||
                 meta_reshard_successor_keyspace(&s->meta, *group) != 0))
        return merge_key_group(s, database, BYTES_OF(""), &any, group);
    return in_one_shard;
}

bool request_database_was_swapped(const struct server *s, const struct request *r)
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

static struct notifications_writer writer_of_request(const struct request *r)
{
    if (r->origin == FROM_CLIENT)
        return (struct notifications_writer){.client = request_client_id(r->reply->client_ctx)};
    if (r->origin != FROM_PEER || (r->sender.request_id & FORWARD_NO_CLIENT_ID) != 0)
        return (struct notifications_writer){.client = 0};
    return (struct notifications_writer){r->sender.server,
                                         (uint32_t)(r->sender.request_id >> FORWARD_COUNT_BITS)};
}

/* Returns the permissions that the request carries, or NULL if it has none. */
static const struct caller_permissions *caller_of_request(struct server *s,
                                                          const struct decoded_request *d,
                                                          const struct request *r)
{
    if (LIKELY(d->caller.len == 0)) return NULL;
    if (MUTATED(s->config.mutant == MUTANT_caller_dropped) && r->origin == FROM_PEER) return NULL;
    return caller_decode_permissions(s, request_client_ctx(r), d->caller);
}

struct shard_request request_to_shard_request(struct server *s, const struct decoded_request *d,
                                              const struct request *r)
{
    const struct policy *policy = policy_of_group(s, r->group);
    const struct group_state *gs = server_group_state_ensure(s, r->group);

    return (struct shard_request){
        .commands = d->commands,
        .args = d->args,
        .n_args = d->n_args,
        .n_commands = d->n_commands,
        .watches = d->watches,
        .n_watches = d->n_watches,
        .now = s->wall,
        .monotonic_now = s->now,
        .is_exec = r->kind == FORWARD_EXEC,
        .outbox = route_reset_outbox(s),
        .caller = caller_of_request(s, d, r),
        .usage = d->is_import ? NULL : &s->keyspace_stats.usage,
        .is_import = d->is_import,
        .no_touch = d->no_touch,
        .writer = writer_of_request(r),
        .borrowed_block = s->route->borrowed_block,
        .borrowed_offset = s->route->borrowed_offset,
        .pressure = request_memory_pressure(s, gs),
        .log_full = request_is_disk_full(s, gs),
        .log_low = request_has_space_for_deletes(s),
        .log_behind = !wal_has_space(s->wal),
        .ticket = r->serial,
        .read_as_write = r->paxos.replicate_as_write ||
                         r->paxos.n_retries >= PAXOS_READ_RETRIES_MAX,
        .is_clock_skewed = request_has_clock_skew(s, policy),
        .read = policy == NULL ? READ_LINEARIZABLE : policy_leader_read_level(policy),
        .lock_error = request_lock_support_error(s, policy),
        .arrived_at = r->created_at,
        .lock_queues = request_is_in_wait_list(r) ? NULL : &gs->route->wait_lists,
    };
}

enum shard_refusal evaluate_commands(struct server *s, struct group_state *gs, struct request *r,
                                     struct forward f, struct shard_position position,
                                     struct pending_reply *a,
                                     struct shard_reply_condition *condition)
{
    struct decoded_request d;
    enum shard_refusal refusal = SHARD_ACCEPTED;
    struct reply reply = {&a->bytes, r->resp};
    if (request_decode(s, f, &d)) {
        struct shard_request q = request_to_shard_request(s, &d, r);
        if (r->origin == FROM_CLIENT || r->origin == FROM_PEER) q.external = &a->external;
        const struct reply_flow_write write = {s, r};
        q.reply_space = (struct shard_reply_space){reply_flow_write_fits, &write};
        q.verification = &r->verification;
        q.fetch = &r->fetch;
        q.request_id = f.dedup_id;
        q.position = position;
        q.may_run_in_steps = true;
        refusal = request_keys_belong_to_group(s, r->group, &d)
                      ? shard_run_request(gs->shard, &q, &reply, condition)
                      : SHARD_PREFIX_CLOSED;
    } else {
        *condition = (struct shard_reply_condition){0};
        reply_error(&reply, "ERR the server that received the forwarded command does not "
                            "know it; the servers run different versions");
    }
    decoded_request_free(s, &d);
    return refusal;
}

enum shard_refusal evaluate_watch(struct server *s, struct group_state *gs, const struct request *r,
                                  struct forward f, struct shard_position position,
                                  struct pending_reply *a, struct shard_reply_condition *condition)
{
    const uint32_t n = f.n_watches;
    enum shard_refusal refusal = SHARD_ACCEPTED;
    struct shard_watch *watches = mem_alloc_zeroed(s->mem, n * sizeof *watches);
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
                                    .ticket = r->serial,
                                    .may_run_in_steps = true};
    if (refusal == SHARD_ACCEPTED) refusal = shard_watch(gs->shard, &q, &a->bytes, condition);
    mem_free(s->mem, watches, n * sizeof *watches);
    return refusal;
}

/* The meta shard handles one change at a time, so that each command is evaluated against
 * committed metadata. */
enum shard_refusal evaluate_meta_request(struct server *s, struct group_state *gs,
                                         struct request *r, struct forward f,
                                         struct pending_reply *a,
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
    const struct server_id from = r->origin == FROM_PEER ? r->sender.server : s->identity.server;
    s->route->evaluate_meta_command(s, from, args, n, &change, &reply);
    enum shard_refusal refusal = SHARD_ACCEPTED;
    *condition = (struct shard_reply_condition){0};
    if (effects.len > 0) refusal = shard_propose_effects(gs->shard, buf_bytes(&effects), condition);
    if (refusal != SHARD_ACCEPTED) a->bytes.len = 0;
    buf_free(&effects);
    mem_free(s->mem, args, n * sizeof *args);
    return refusal;
}
