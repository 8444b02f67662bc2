/* SPDX-License-Identifier: Apache-2.0 */
/* Evaluates requests to join the cluster. A joining server is either new, or replaces a
 * member whose disk was lost. For example, after s2 (id 2) has lost its disk:
 *
 *    SERVER REPLACE s2    Marks the record of server 2 as "open": the next server named
 *                         s2 may replace server 2 (meta_allow_replacement()).
 *    s2 asks to join      s2 gets id 4. Server 2 loses its name and addresses, enters
 *                         state SERVER_LEAVING, and has server 4 as its successor.
 *    placement runs       meta_plan_placement() moves the replicas of server 2 to server 4,
 *                         shard by shard. Then the record of server 2 is deleted.
 *
 * The replacement never gets the old id, because other servers rely on the votes and
 * acknowledgements given under that id. If the old disk reappears before server 2 is
 * deleted, a server started on that disk is still a useful member.
 *
 * A server with --replace-lost needs no SERVER REPLACE, provided that the member has been
 * unreachable for REPLACE_ABSENT_MS and each of its shards has another reachable replica.
 * Safety does not depend on that time: if the member was only partitioned, it is drained
 * and removed like any other server.
 *
 * An open record is stored with the server's own id as its successor. Version 0.1.0 can
 * read such a record and ignores the meaning. The record stops being open when the server
 * becomes reachable again, or on SERVER ACTIVATE. */
#include <stdio.h>

#include "base/buf.h"
#include "base/mutation.h"
#include "meta/meta.h"
#include "meta/placement.h"
#include "meta/record.h"

/* How long a member must be unreachable before a server with the same name can replace it. This is
 * longer than a restart takes, so that a restarting member is not replaced. */
enum { REPLACE_ABSENT_MS = 3000 };

static bool is_open_for_replacement(const struct meta_server *s)
{
    return s->successor.v == s->id.v;
}

/* ---- checking a join request ---- */

static bool is_valid_region(struct bytes region)
{
    return region.len == 0 || meta_name_is_valid(region);
}

static const char *validate_join_request(const struct meta *m, const struct meta_join_request *j)
{
    if (!m->has_cluster) return "this server does not belong to a cluster yet";
    if (!meta_name_is_valid(j->name))
        return "a server name must be 1 to 64 of the characters A-Z a-z 0-9 _ . -";
    if (j->client_address.len == 0 || j->client_address.len > META_ADDRESS_MAX)
        return "the client address is empty or longer than 255 bytes";
    if (j->peer_address.len == 0 || j->peer_address.len > META_ADDRESS_MAX)
        return "the peer address is empty or longer than 255 bytes";
    if (j->zone.len > META_ADDRESS_MAX) return "the zone is longer than 255 bytes";
    if (!is_valid_region(j->region))
        return "a region must be 1 to 64 of the characters A-Z a-z 0-9 _ . -";
    return NULL;
}

static const char *address_conflict_error(const struct meta *m, const struct meta_join_request *j)
{
    for (uint32_t i = 0; i < m->n_servers; i++) {
        const struct meta_server *s = m->servers[i];
        if (bytes_equal(meta_text_bytes(&s->name), j->name)) continue;
        if (bytes_equal(meta_text_bytes(&s->peer_address), j->peer_address))
            return "another member already uses this peer address";
        if (bytes_equal(meta_text_bytes(&s->client_address), j->client_address))
            return "another member already uses this client address";
    }
    return NULL;
}

/* Returns the reason to refuse the join request permanently, or NULL. `adds_server` is true if the
 * join would increase the number of servers. */
static const char *permanent_join_error(const struct meta *m, const struct meta_join_request *j,
                                        bool adds_server)
{
    const char *error_text = validate_join_request(m, j);

    if (error_text == NULL) error_text = address_conflict_error(m, j);
    if (error_text == NULL && adds_server && m->n_servers >= META_SERVERS_MAX)
        error_text = "a cluster can have at most 512 servers";
    return error_text;
}

static bool shard_relies_on(const struct meta_shard *shard, struct server_id id)
{
    return shard->group.v == META_GROUP ? meta_shard_has_voter(shard, id)
                                        : meta_shard_has_member(shard, id);
}

/* Returns whether any shard relies on the data or votes of server `id`. */
static bool any_shard_relies_on(const struct meta *m, struct server_id id)
{
    for (uint32_t i = 0; i < m->n_shards; i++)
        if (shard_relies_on(m->shards[i], id)) return true;
    return false;
}

/* Returns a reachable member other than `except`, or NULL. The error text for a refused join
 * suggests a command to the operator, and that command needs the address of such a
 * member. */
static const struct meta_server *find_reachable_member(const struct meta *m,
                                                       const struct meta_observer *observer,
                                                       const struct meta_server *except)
{
    for (uint32_t i = 0; i < m->n_servers; i++) {
        const struct meta_server *s = m->servers[i];
        if (s != except && s->client_address.len > 0 && meta_is_alive(observer, s->id)) return s;
    }
    return NULL;
}

/* Returns whether a server other than `id` is reachable and has a replica of `shard`. */
static bool has_other_reachable_replica(const struct meta_observer *observer,
                                        const struct meta_shard *shard, struct server_id id)
{
    struct server_id ids[2 * META_REPLICAS_MAX];

    for (uint32_t i = 0, n = meta_shard_list_members(shard, ids); i < n; i++)
        if (ids[i].v != id.v && meta_is_alive(observer, ids[i])) return true;
    return false;
}

/* Returns a keyspace with a shard whose data may exist only on server `id`, or NULL. */
static const struct meta_keyspace *find_keyspace_only_on(const struct meta *m,
                                                         const struct meta_observer *observer,
                                                         struct server_id id)
{
    for (uint32_t i = 0; i < m->n_shards; i++) {
        const struct meta_shard *shard = m->shards[i];
        if (shard->group.v != META_GROUP && meta_shard_has_member(shard, id) &&
            !has_other_reachable_replica(observer, shard, id))
            return meta_keyspace(m, shard->keyspace);
    }
    return NULL;
}

/* Returns whether a majority of the meta shard's voters is reachable. A leader that has
 * just lost its majority must not propose a replacement. That entry could commit much
 * later, when the member is back and the joining server is gone. */
static bool is_meta_majority_reachable(const struct meta *m, const struct meta_observer *observer)
{
    const struct meta_shard *meta_group = meta_shard(m, (struct group_id){META_GROUP});
    uint32_t alive = 0;

    for (uint8_t i = 0; i < meta_group->n_voters; i++)
        alive += meta_is_alive(observer, meta_group->voters[i]);
    return alive > meta_group->n_voters / 2u;
}

/* Returns whether the joining server may replace the member `old`, which has the same
 * name. If not, writes the reason to `error_text`. */
static bool check_member_replacement(const struct meta *m, const struct meta_observer *observer,
                                     const struct meta_join_request *j,
                                     const struct meta_server *old, struct buf *error_text)
{
    const char *name = old->name.at;
    const bool same_address = bytes_equal(meta_text_bytes(&old->peer_address), j->peer_address);
    const bool automatic = j->replace_lost && !is_open_for_replacement(old);

    if (automatic &&
        (meta_is_alive(observer, old->id) || j->absent_ns < REPLACE_ABSENT_MS * NS_PER_MS)) {
        buf_putf(error_text,
                 "member '%s' is still reachable, or was a moment ago; --replace-lost "
                 "replaces only a member that is down",
                 name);
        return false;
    }
    if (automatic && !is_meta_majority_reachable(m, observer)) {
        buf_putf(error_text, "no majority of the cluster is reachable");
        return false;
    }
    if (meta_is_alive(observer, old->id)) {
        if (same_address)
            buf_putf(error_text, "member '%s' is still reachable at this address", name);
        else
            buf_putf(error_text,
                     "ERR a member with another peer address already has the name '%s'; "
                     "choose another name",
                     name);
        return false;
    }
    /* A cluster that is still forming has no data to lose, so a replacement needs no SERVER REPLACE
     * from the operator. */
    if (is_open_for_replacement(old) || !any_shard_relies_on(m, old->id) ||
        m->cluster.forming_size != 0)
        return true;
    if (automatic) {
        const struct meta_keyspace *k = find_keyspace_only_on(m, observer, old->id);
        if (k == NULL) return true;
        buf_putf(error_text, "keyspace '%s' has no other reachable replica, so ", k->name.at);
    }
    const struct meta_server *contact = find_reachable_member(m, observer, old);
    buf_putf(error_text,
             "the cluster relies on the data of member '%s', and this server does not have "
             "that data. If the data is permanently lost, run this command, and this server "
             "will then join as the replacement: sennit cluster replace %s --server %s",
             name, name, contact == NULL ? "HOST:PORT" : contact->client_address.at);
    return false;
}

/* ---- SERVER REPLACE name ---- */

static bool has_predecessor(const struct meta *m, struct server_id id)
{
    for (uint32_t i = 0; i < m->n_servers; i++)
        if (m->servers[i]->successor.v == id.v && m->servers[i]->id.v != id.v) return true;
    return false;
}

void meta_allow_replacement(const struct meta *m, const struct meta_observer *observer,
                            const struct meta_server *old, struct meta_change *out,
                            struct reply *reply)
{
    struct meta_server open = *old;

    if (meta_is_alive(observer, old->id) && !has_predecessor(m, old->id)) {
        reply_errorf(reply,
                     "ERR '%s' is reachable, so its data is not lost; nothing was "
                     "changed; use SERVER REMOVE to remove a running server",
                     old->name.at);
        return;
    }
    if (!meta_is_alive(observer, old->id) && !is_open_for_replacement(old)) {
        open.successor = old->id;
        record_put_server(out->effects, &open, false);
    }
    reply_ok(reply);
}

bool meta_cancel_replacement(const struct meta *m, const struct meta_observer *observer,
                             struct meta_change *out)
{
    for (uint32_t i = 0; i < m->n_servers; i++) {
        struct meta_server s = *m->servers[i];
        if (!is_open_for_replacement(&s) || !meta_is_alive(observer, s.id)) continue;
        s.successor.v = 0;
        record_put_server(out->effects, &s, false);
        return true;
    }
    return false;
}

/* ---- forming ---- */

bool meta_finish_forming(const struct meta *m, const struct meta_observer *observer,
                         struct meta_change *out)
{
    struct meta_cluster cluster = m->cluster;
    uint32_t joined = 0;

    if (cluster.forming_size == 0) return false;
    for (uint32_t i = 0; i < m->n_servers; i++) {
        if (m->servers[i]->state != SERVER_ACTIVE) return false;
        joined += meta_is_alive(observer, m->servers[i]->id);
    }
    if (joined < cluster.forming_size) return false;
    for (uint32_t i = 0; i < m->n_shards; i++) {
        const struct meta_shard *shard = m->shards[i];
        if (!shard->settled || shard->n_voters < placement_voter_count(joined, 3, false))
            return false;
        /* With two servers, the second replica is a learner. */
        if (shard->group.v != META_GROUP && shard->n_voters + shard->n_learners < 2) return false;
    }
    cluster.forming_size = 0;
    record_put_cluster(out->effects, &cluster, false);
    return true;
}

/* ---- becoming a member ---- */

/* Updates the servers that had named server `from` as their successor, which is the
 * server that takes over their replicas. Server `to` replaces `from`, so `to` becomes
 * their successor. */
static void redirect_successors(const struct meta *m, struct server_id from, struct server_id to,
                                struct meta_change *out)
{
    for (uint32_t i = 0; i < m->n_servers; i++) {
        struct meta_server s = *m->servers[i];
        if (s.successor.v != from.v || s.id.v == from.v) continue;
        s.successor = to;
        record_put_server(out->effects, &s, false);
    }
}

/* Retires the record of server `old`, which server `next` replaces. If no shard lists
 * `old` any more, the record is deleted. Otherwise the record stays, but without its name
 * and addresses, because those now belong to `next`. */
static void retire_replaced_server(const struct meta *m, const struct meta_server *old,
                                   struct server_id next, struct meta_change *out)
{
    struct meta_server retired = *old;
    char name[META_NAME_MAX];

    if (meta_count_server_replicas(m, old->id) == 0) {
        record_delete_server(out->effects, old);
        return;
    }
    snprintf(name, sizeof name, "lost-%u", old->id.v);
    meta_text_set(&retired.name, bytes_of_str(name));
    retired.client_address = retired.peer_address = (struct meta_text){0};
    memset(retired.extra_addresses, 0, sizeof retired.extra_addresses);
    retired.state = SERVER_LEAVING;
    retired.successor = next;
    record_put_server(out->effects, &retired, false);
}

bool meta_eval_join(const struct meta *m, const struct meta_observer *observer,
                    const struct meta_join_request *joiner, struct meta_change *out,
                    struct server_id *id, struct buf *error_text)
{
    const struct meta_server *old = meta_server_by_name(m, joiner->name);
    const bool is_retry = old != NULL && old->join_incarnation.v == joiner->incarnation.v;
    const bool adds_server = old == NULL ||
                             (!is_retry && meta_count_server_replicas(m, old->id) > 0);
    const char *error = permanent_join_error(m, joiner, adds_server);

    if (error != NULL) {
        buf_putf(error_text, "ERR %s", error);
        return false;
    }
    if (old != NULL && !is_retry && !check_member_replacement(m, observer, joiner, old, error_text))
        return false;

    const bool same_id = is_retry || (old != NULL && MUTATED(joiner->bug_same_id));
    struct meta_server server = {.id.v = m->cluster.next_server_id, .state = SERVER_ACTIVE};
    if (same_id) server = *old;
    if (old != NULL && old->state == SERVER_DRAINING) server.state = SERVER_DRAINING;
    server.join_incarnation = joiner->incarnation;
    meta_text_set(&server.name, joiner->name);
    meta_text_set(&server.client_address, joiner->client_address);
    meta_text_set(&server.peer_address, joiner->peer_address);
    meta_text_set(&server.zone, joiner->zone);
    if (m->cluster.feature_level >= META_FEATURE_REGIONS)
        meta_text_set(&server.region, joiner->region);
    if (!same_id) {
        struct meta_cluster cluster = m->cluster;
        cluster.next_server_id++;
        record_put_cluster(out->effects, &cluster, false);
        if (old != NULL) redirect_successors(m, old->id, server.id, out);
        if (old != NULL) retire_replaced_server(m, old, server.id, out);
    }
    record_put_server(out->effects, &server, !same_id);
    *id = server.id;
    return true;
}

bool meta_update_server_addresses(const struct meta *m, struct server_id self, struct bytes client,
                                  struct bytes peer, struct bytes zone, struct meta_change *out)
{
    const struct meta_server *old = meta_server(m, self);

    if (old == NULL || client.len > META_ADDRESS_MAX) return false;
    /* Another server has replaced this one and taken over its addresses, so do not store
     * them again. This server can still work without addresses: it connects to the other
     * servers, which reply on that connection. */
    if (old->peer_address.len == 0 && old->state == SERVER_LEAVING) return false;
    if (peer.len > META_ADDRESS_MAX || zone.len > META_ADDRESS_MAX) return false;
    if (bytes_equal(meta_text_bytes(&old->client_address), client) &&
        bytes_equal(meta_text_bytes(&old->peer_address), peer) &&
        bytes_equal(meta_text_bytes(&old->zone), zone))
        return false;

    struct meta_server server = *old;
    meta_text_set(&server.client_address, client);
    meta_text_set(&server.peer_address, peer);
    meta_text_set(&server.zone, zone);
    record_put_server(out->effects, &server, false);
    return true;
}

bool meta_update_server_ports(const struct meta *m, struct server_id self,
                              const struct bytes addresses[N_CLIENT_PORTS], struct meta_change *out)
{
    const struct meta_server *old = meta_server(m, self);
    bool differs = false;

    if (old == NULL || m->cluster.feature_level < META_FEATURE_EXTRA_PORTS) return false;
    /* Another server has replaced this one and taken over its addresses. */
    if (old->peer_address.len == 0 && old->state == SERVER_LEAVING) return false;

    struct meta_server server = *old;
    for (enum client_port port = PORT_FIRST_EXTRA; port < N_CLIENT_PORTS; port++) {
        if (addresses[port].len > META_ADDRESS_MAX) return false;
        differs |= !bytes_equal(meta_text_bytes(&old->extra_addresses[port]), addresses[port]);
        meta_text_set(&server.extra_addresses[port], addresses[port]);
    }
    if (differs) record_put_server(out->effects, &server, false);
    return differs;
}

bool meta_update_server_region(const struct meta *m, struct server_id self, struct bytes region,
                               struct meta_change *out)
{
    const struct meta_server *old = meta_server(m, self);

    if (old == NULL || m->cluster.feature_level < META_FEATURE_REGIONS) return false;
    if (!is_valid_region(region) || bytes_equal(meta_text_bytes(&old->region), region))
        return false;

    struct meta_server server = *old;
    meta_text_set(&server.region, region);
    record_put_server(out->effects, &server, false);
    return true;
}
