/* SPDX-License-Identifier: Apache-2.0 */
/* Evaluates requests at the local leader. See request_eval.h. */
#include "route/request/request_eval.h"

#include "base/mutation.h"
#include "route/request/authorize.h"
#include "route/request/reply_flow.h"
#include "route/request/request_queue.h"
#include "route/request/request_wait.h"
#include "route/request/throttle.h"
#include "route/route.h"
#include "shard/shard.h"

/* MODE paxos: a read whose result a majority has failed to confirm this many times is
 * executed as a write that changes nothing. */
enum { PAXOS_READ_RETRIES_MAX = 3 };

static_assert((int)FORWARD_DEDUP_MAX == (int)SHARD_REQUEST_ID_MAX,
              "a forwarded request id must not be truncated");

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
    if (LIKELY(d->header.caller.len == 0)) return NULL;
    if (IS_MUTANT(s->config.mutant, caller_dropped) && r->origin == FROM_PEER) return NULL;
    return caller_decode_permissions(s, request_client_ctx(r),
                                     meta_group_database(&s->meta, r->group), d->header.caller);
}

struct shard_request request_to_shard_request(struct server *s, struct request *r)
{
    const struct decoded_request *d = request_decode(r);
    const struct policy *policy = policy_of_group(s, r->group);
    const struct group_state *gs = server_group_state_ensure(s, r->group);

    return (struct shard_request){
        .commands = d->commands,
        .args = d->args,
        .n_args = d->n_args,
        .n_commands = d->n_commands,
        .watches = d->watches,
        .n_watches = d->n_watches,
        .arrays_block = d->arrays_block,
        .strings_block = r->body_block,
        .request_id = d->header.dedup_id,
        .position = request_required_position(r),
        .now = s->wall,
        .monotonic_now = s->now,
        .is_exec = r->kind == FORWARD_EXEC,
        .outbox = route_reset_outbox(s),
        .caller = caller_of_request(s, d, r),
        .usage = d->header.is_import ? NULL : &s->keyspace_stats.usage,
        .is_import = d->header.is_import,
        .no_touch = d->header.no_touch,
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
                                     struct pending_reply *a,
                                     struct shard_reply_condition *condition)
{
    struct reply reply = {&a->bytes, r->resp};
    const struct reply_flow_write write = {s, r};

    if (!request_decode(r)->is_valid) {
        reply_error(&reply, "ERR the server that received the forwarded command does not "
                            "know it; the servers run different versions");
        return SHARD_ACCEPTED;
    }
    if (!request_keys_belong_to_group(s, r)) return SHARD_PREFIX_CLOSED;
    struct shard_request q = request_to_shard_request(s, r);
    if (r->origin == FROM_CLIENT || r->origin == FROM_PEER) q.external = &a->external;
    q.reply_space = (struct shard_reply_space){reply_flow_write_fits, &write};
    q.verification = &r->verification;
    q.fetch = &r->fetch;
    q.may_run_in_steps = true;
    return shard_run_request(gs->shard, &q, &reply, condition);
}

enum shard_refusal evaluate_watch(struct server *s, struct group_state *gs, struct request *r,
                                  struct pending_reply *a, struct shard_reply_condition *condition)
{
    const struct decoded_request *d = request_decode(r);
    const struct shard_request q = {.watches = d->watches,
                                    .n_watches = d->n_watches,
                                    .position = request_required_position(r),
                                    .now = s->wall,
                                    .ticket = r->serial,
                                    .fetch = &r->fetch,
                                    .may_run_in_steps = true};

    if (!request_keys_belong_to_group(s, r)) return SHARD_PREFIX_CLOSED;
    return shard_watch(gs->shard, &q, &a->bytes, condition);
}

/* The meta shard handles one change at a time, so that each command is evaluated against
 * committed metadata. */
enum shard_refusal evaluate_meta_request(struct server *s, struct group_state *gs,
                                         struct request *r, struct pending_reply *a,
                                         struct shard_reply_condition *condition)
{
    if (!shard_is_ready_leader(gs->shard)) {
        const struct shard_request none = {.n_commands = 0};
        struct reply unused = {&a->bytes, 2};
        return shard_run_request(gs->shard, &none, &unused, condition);
    }
    if (store_has_staged(shard_store(gs->shard)) || !s->meta.has_cluster) return SHARD_BUSY;
    const struct decoded_request *d = request_decode(r);
    if (d->n_parameters == 0 || d->n_commands > 0) return SHARD_NOT_LEADER;
    struct buf effects = buf_new(s->mem);
    struct reply reply = {&a->bytes, r->resp};
    struct meta_change change = {&effects};
    const struct server_id from = r->origin == FROM_PEER ? r->sender.server : s->identity.server;
    s->route->evaluate_meta_command(s, from, d->parameters, d->n_parameters, &change, &reply);
    enum shard_refusal refusal = SHARD_ACCEPTED;
    if (effects.len > 0) refusal = shard_propose_effects(gs->shard, buf_bytes(&effects), condition);
    if (refusal != SHARD_ACCEPTED) a->bytes.len = 0;
    buf_free(&effects);
    return refusal;
}
