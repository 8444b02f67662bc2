/* SPDX-License-Identifier: Apache-2.0 */
/* Notifies the other servers that this server is about to stop or be removed (its departure), and
 * tracks their notifications. See departure.h. */
#include "route/lifecycle/departure.h"

#include "base/mutation.h"
#include "route/outage.h"
#include "route/request/request_queue.h"

enum departure_kind { DEPARTURE_NOTICE = 1, DEPARTURE_DRAINED, DEPARTURE_FINISHED };

enum {
    NOTICE_RETRY_MS = 10,
    NOTICE_RENEW_MS = 250,
    NOTICE_TTL_MS = 1500,
    /* A server that is stopping or being removed delays its removal, or its clients' commands, for
     * at most this long. */
    DELAY_MS_MAX = 6000,
    DELAY_ROUND_TRIPS = 32,
};

static void send_departure_message(struct server *s, struct server_id to, enum departure_kind kind,
                                   uint64_t number)
{
    struct buf *body = peer_message_begin(s, to, (struct group_id){META_GROUP}, MESSAGE_DEPARTURE);

    if (body == NULL) return;
    buf_put_u8(body, (uint8_t)kind);
    buf_put_u64(body, number);
    peer_message_end_urgent(s, to);
}

static bool cluster_supports_departure(const struct server *s)
{
    return s->meta.cluster.feature_level >= META_FEATURE_DEPARTURE;
}

static uint64_t departure_delay_ns_max(const struct server *s)
{
    return server_timeout_ns(s, DELAY_MS_MAX, DELAY_ROUND_TRIPS);
}

/* ---- at the departing server ---- */

void departure_begin(struct server *s)
{
    if (s->route->departure.number != 0) return;
    s->route->departure = (struct departure){
        .number = ++s->route->next_serial,
        .holds_commands_until = {s->now.ns + departure_delay_ns_max(s)}};
    if (s->serve_keys_at.ns == 0) s->serve_keys_at.ns = 1;
    /* Retry the requests that wait for locks. They are still on this server if their shard has no
     * other replica to take over leadership. */
    for (uint32_t i = 0; i < s->n_groups; i++)
        wait_lists_retry_all(s, s->all_groups[i]);
}

void departure_cancel(struct server *s)
{
    s->route->departure = (struct departure){0};
}

void departure_finish(struct server *s)
{
    struct departure *d = &s->route->departure;

    if (!d->is_finished) d->retry_notice_at = d->renew_notice_at = s->now;
    d->is_finished = true;
}

static bool is_peer_drained(const struct server *s, struct server_id id)
{
    return !outage_may_send_request(s, id) ||
           peer_find(s, id)->departure.drained_departure == s->route->departure.number;
}

void departure_on_iteration(struct server *s)
{
    struct departure *d = &s->route->departure;

    if (!cluster_supports_departure(s) || s->now.ns < d->retry_notice_at.ns) return;
    const bool renews = s->now.ns >= d->renew_notice_at.ns;
    d->retry_notice_at.ns = s->now.ns + NOTICE_RETRY_MS * NS_PER_MS;
    if (renews) d->renew_notice_at.ns = s->now.ns + NOTICE_RENEW_MS * NS_PER_MS;
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        if (renews || !is_peer_drained(s, id))
            send_departure_message(s, id, d->is_finished ? DEPARTURE_FINISHED : DEPARTURE_NOTICE,
                                   d->number);
    }
}

bool departure_is_drained(const struct server *s)
{
    for (uint32_t i = 0; cluster_supports_departure(s) && i < s->meta.n_servers; i++)
        if (!is_peer_drained(s, s->meta.servers[i]->id)) return false;
    return true;
}

/* Returns whether exiting now would leave the request's outcome unknown. A prepared transaction
 * without a commit or abort decision would also keep keys locked for the clients of other
 * servers. */
static bool must_finish_before_exit(const struct server *s, const struct request *r)
{
    if (r->group.v == META_GROUP || r->wait.has_lock_wait || r->wait.resource != 0) return false;
    if (r->kind == FORWARD_WAIT || (!r->writes && r->kind != FORWARD_RESOLVE)) return false;
    return r->state != REQUEST_WAITING || !outage_is_partitioned(s, r->group);
}

bool departure_has_unfinished_requests(const struct server *s)
{
    const struct heap *timers = &s->route->timers;

    for (uint32_t i = 0; i < timers->count; i++)
        if (must_finish_before_exit(s, CONTAINER_OF(timers->nodes[i], struct request, timer)))
            return true;
    for (uint32_t i = 0; i < s->n_groups; i++)
        for (const struct pending_reply *reply = s->all_groups[i]->route->awaiting; reply != NULL;
             reply = reply->condition_next)
            if (reply->condition.wrote ||
                (reply->owner_request != NULL && reply->owner_request->origin == FROM_PEER))
                return true;
    return false;
}

/* ---- at the other servers ---- */

/* Returns whether a request that was forwarded to server `to` still awaits its reply. WAIT does not
 * count, because it can take long and can be repeated at another replica. */
static bool has_request_in_flight(const struct server *s, struct server_id to)
{
    const struct request *r;

    for (uint64_t at = 0; (r = hmap_next_value(&s->route->sent_requests, &at)) != NULL;)
        if (r->destination.server.v == to.v && r->kind != FORWARD_WAIT) return true;
    return false;
}

bool departure_on_message(struct server *s, const struct peer_message *message)
{
    struct cursor in = cursor_of(message->body);
    struct peer *p = peer_find(s, message->from);
    uint64_t number;
    uint8_t kind;

    if (!get_u8(&in, &kind) || !get_u64(&in, &number) || kind < DEPARTURE_NOTICE ||
        kind > DEPARTURE_FINISHED)
        return false;
    if (p == NULL) return true;
    if (kind == DEPARTURE_DRAINED) {
        p->departure.drained_departure = number;
        return true;
    }
    p->departure.incarnation = p->incarnation;
    if (!IS_MUTANT(s->config.mutant, departure_ignored))
        p->departure.until.ns = s->now.ns + NOTICE_TTL_MS * NS_PER_MS;
    p->departure.is_finished = kind == DEPARTURE_FINISHED;
    if (!has_request_in_flight(s, p->id))
        send_departure_message(s, p->id, DEPARTURE_DRAINED, number);
    return true;
}

bool departure_delays_removal(struct server *s, struct server_id id)
{
    struct peer *p = peer_find(s, id);

    if (!cluster_supports_departure(s) || !peer_is_reachable(s, id) ||
        !outage_has_recent_contact(s, id))
        return false;
    if (departure_is_announced(s, id) && p->departure.is_finished) return false;
    /* Start a new wait if `removal_at` is unset or long past. A time that is long past is left over
     * from a cancelled removal. */
    struct instant *removal_at = &p->departure.removal_at;
    if (removal_at->ns == 0 || s->now.ns > removal_at->ns + departure_delay_ns_max(s))
        removal_at->ns = s->now.ns + departure_delay_ns_max(s);
    return s->now.ns < removal_at->ns;
}
