/* SPDX-License-Identifier: Apache-2.0 */
/* Holds or returns the requests whose keys are changing shards. See cutover.h. */
#include "route/request/cutover.h"

#include "meta/reshard.h"
#include "route/request/reply_flow.h"
#include "route/request/request_wait.h"

uint64_t cutover_adoption_round(const struct meta *m)
{
    for (uint32_t i = m->n_cutovers; i > 0; i--)
        if (m->cutovers[i - 1].kind == RESHARD_ADOPT) return m->cutovers[i - 1].round;
    return 0;
}

bool cutover_keys_have_moved(struct server *s, struct request *r)
{
    if (r->group.v == META_GROUP) return false;
    const bool is_replaced = meta_reshard_successor_keyspace(&s->meta, r->group) != 0;

    switch (r->kind) {
    case FORWARD_COMMANDS:
    case FORWARD_EXEC:
    case FORWARD_WATCH:
    case FORWARD_TXN_READ:
    case FORWARD_BLOCK:
        return is_replaced || meta_shard(&s->meta, r->group) == NULL ||
               request_database_was_swapped(s, r) || !request_keys_belong_to_group(s, r);
    case FORWARD_PREPARE:
    case FORWARD_POSITIONS:
    case FORWARD_WAIT: return is_replaced;
    /* A shard that a resharding has replaced must still resolve its transactions, and needs a
     * leader for that. So these requests stay with that shard. */
    case FORWARD_RESOLVE:
    case FORWARD_TXN_STATUS:
    case FORWARD_TRANSFER_LEADER:
    case FORWARD_META:
    case FORWARD_KIND_END: break;
    }
    return false;
}

/* Returns the time from which the timeout counts for a request that waits while its keys change
 * shards. */
static uint64_t held_since_ns(const struct request *r)
{
    return r->wait.lock_until.ns > r->created_at.ns ? r->wait.lock_until.ns : r->created_at.ns;
}

enum shard_refusal cutover_handle_refusal(struct server *s, struct request *r)
{
    const uint64_t end_ns = held_since_ns(r) + server_request_timeout_ns(s);
    /* If the request has waited for a lock or for locked keys, that wait has replaced its deadline,
     * so restore the normal one. A forwarded request that waited for locked keys keeps its shorter
     * deadline, as in cutover_hold_timed_out(). */
    const bool has_waited = r->wait.lock_until.ns != 0 ||
                            (r->wait.hit_key_lock && r->origin != FROM_PEER &&
                             r->kind != FORWARD_PREPARE);

    if (has_waited && r->deadline.ns < end_ns) {
        r->deadline.ns = end_ns;
        heap_set(&s->route->timers, &r->timer, end_ns);
    }
    if (r->kind == FORWARD_PREPARE) return SHARD_PREFIX_CLOSED;
    if (meta_reshard_role(&s->meta, r->group) == RESHARD_ROLE_DESTINATION) return SHARD_SEALED;
    return cutover_keys_have_moved(s, r) ? SHARD_PREFIX_CLOSED : SHARD_SEALED;
}

bool cutover_hold_timed_out(const struct server *s, const struct request *r)
{
    return r->origin == FROM_PEER &&
           s->now.ns > held_since_ns(r) + server_request_timeout_ns(s) / 2;
}

void cutover_return_to_sender(struct server *s, struct group_state *gs, struct request *r)
{
    reply_flow_end_run(s, r);
    request_refuse_to_peer(s, gs, r, FORWARD_CLOSED);
}
