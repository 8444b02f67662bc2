/* SPDX-License-Identifier: Apache-2.0 */
/* After a resharding, checks that the data which a client saw in the old shards (sources) has
 * reached the new shards. See source_positions.h. */
#include "route/request/source_positions.h"

#include "base/mutation.h"
#include "meta/record.h"
#include "meta/reshard.h"
#include "replication/raft/raft.h"
#include "route/outage.h"
#include "route/request/cutover.h"
#include "route/request/request_wait.h"
#include "shard/replica/position.h"
#include "shard/reshard/reshard.h"

/* FORWARD_POSITIONS encodes each log position as a watched key, whose name is u32 source shard, u64
 * term, u8 settled. */
enum { POSITION_KEY_BYTES = 4 + 8 + 1 };

static bool is_reshard_source(const struct reshard_origin *origin, struct group_id group)
{
    for (uint32_t i = 0; i < origin->sources.n; i++)
        if (origin->sources.at[i].v == group.v) return true;
    return false;
}

/* Returns whether the destination must confirm positions in `group` as one of its sources (P4). */
static bool is_source_with_log(const struct reshard_origin *origin, struct group_id group)
{
    return policy_mode_has(origin->source_mode, CAPABILITY_LEADER) &&
           is_reshard_source(origin, group);
}

/* Returns the mode of the shard `group` if a logical resharding has replaced it, or else 0. */
static enum policy_mode replaced_shard_mode(const struct meta *m, struct group_id group)
{
    const struct meta_cutover *cutover = meta_reshard_cutover_of_source(m, group);

    return cutover != NULL ? cutover->source_mode : 0;
}

/* Returns whether `p` is a position in an ancestor of `destination` (a shard that had its keys
 * before a resharding) that may be lost, and no shard has confirmed `p` yet. A committed position
 * in the log of an ancestor needs no confirmation. */
static bool is_unconfirmed_ancestor(const struct meta *m, const struct client_ctx *c,
                                    const struct client_position *p, struct group_id destination)
{
    return (!p->seen.is_committed ||
            policy_mode_has(replaced_shard_mode(m, p->group), CAPABILITY_MERGES_WRITES)) &&
           meta_reshard_is_ancestor(m, p->group, destination) &&
           !source_position_is_covered(c, p->group);
}

/* ---- the request ---- */

static uint32_t encode_source_position(struct buf *out, struct group_id source,
                                       struct shard_position p)
{
    uint8_t key[POSITION_KEY_BYTES];

    if (p.index.v == 0) return 0;
    store_u32le(key, source.v);
    store_u64le(key + 4, p.term.v);
    key[POSITION_KEY_BYTES - 1] = p.is_committed;
    forward_put_watch(out, &(struct forward_watch){{key, sizeof key}, p.index});
    return 1;
}

struct request *source_positions_new_request(struct server *s, const struct client_ctx *c,
                                             struct group_id destination, bool writes)
{
    struct forward f = {.kind = FORWARD_POSITIONS, .resp_version = 2};
    struct buf watches = buf_new(s->mem);
    struct reshard_origin origin;
    const bool has_origin = meta_reshard_find_origin(&s->meta, destination, &origin);

    for (uint32_t i = 0; has_origin && i < c->n_positions; i++) {
        const struct client_position *p = &c->positions[i];
        const bool in_source = is_source_with_log(&origin, p->group);
        if (c->has_session && (in_source || is_unconfirmed_ancestor(&s->meta, c, p, destination)))
            f.n_watches += encode_source_position(&watches, p->group, p->seen);
        if (writes && in_source)
            f.n_watches += encode_source_position(&watches, p->group, p->last_write);
    }
    struct request *r = request_new(s, destination, &f);
    buf_put(&r->body, watches.at, watches.len);
    buf_free(&watches);
    r->reads_only = true;
    return r;
}

/* Makes the reply carry a position that covers all data of a replica without a leader. MODE paxos
 * has no such position. */
static enum shard_refusal cover_leaderless_replica(struct shard *replica,
                                                   struct shard_reply_condition *condition)
{
    if (!shard_has_capability(replica, CAPABILITY_MERGES_WRITES)) return SHARD_ACCEPTED;
    if (shard_session_position(replica).index.v == 0) return SHARD_BUSY;
    const struct log_index last = shard_raft_status(replica).last;
    *condition = (struct shard_reply_condition){
        .term = shard_term(replica), .index = last, .reply_index = last};
    return SHARD_ACCEPTED;
}

/* Refuses a request that only another replica without a leader can evaluate (P5). */
static enum shard_refusal defer_to_other_replica(struct server *s, struct group_state *gs,
                                                 struct request *r)
{
    group_state_mark_dirty(s, gs);
    if (r->origin != FROM_PEER) r->destination.server = s->identity.server;
    return SHARD_NOT_LEADER;
}

struct server_id source_positions_next_replica(const struct server *s, const struct request *r)
{
    const struct meta_shard *shard = meta_shard(&s->meta, r->group);
    uint32_t last = 0;

    if (r->origin == FROM_PEER || r->destination.server.v == 0 || shard == NULL ||
        !meta_shard_is_leaderless(&s->meta, shard) ||
        (!meta_shard_has_capability(&s->meta, shard, CAPABILITY_QUORUM_WRITES) &&
         r->position.index.v == 0))
        return (struct server_id){0};
    while (last < shard->n_voters && shard->voters[last].v != r->destination.server.v)
        last++;
    for (uint32_t i = 1; i <= shard->n_voters; i++) {
        const struct server_id next = shard->voters[(last + i) % shard->n_voters];
        if (next.v == s->identity.server.v
                ? group_state_is_leader(server_group_state_find(s, r->group))
                : outage_may_send_request(s, next) && !peer_is_hung(s, next))
            return next;
    }
    return (struct server_id){0};
}

/* Checks the request's own position (P6, and position_origin.h). */
static enum shard_refusal check_own_position(struct server *s, struct group_state *gs,
                                             struct request *r)
{
    const struct meta_shard *shard = meta_shard(&s->meta, r->group);

    switch (shard_check_position(gs->shard, &r->position)) {
    case POSITION_REACHED: return SHARD_ACCEPTED;
    case POSITION_LOST: return SHARD_POSITION_LOST;
    case POSITION_NOT_REACHED: break;
    }
    return shard != NULL && shard_is_leaderless(gs->shard) &&
                   meta_shard_has_member(shard, position_origin_server(&r->position))
               ? defer_to_other_replica(s, gs, r)
               : SHARD_BEHIND;
}

enum shard_refusal evaluate_source_positions(struct server *s, struct group_state *gs,
                                             struct request *r,
                                             struct shard_reply_condition *condition)
{
    const struct decoded_request *d = request_decode(r);
    const struct shard_request q = {.now = s->wall, .ticket = r->serial};
    const enum shard_refusal refusal = shard_check_can_run(gs->shard, &q);

    if (refusal != SHARD_ACCEPTED) return refusal;
    for (uint32_t i = 0; i < d->n_watches; i++) {
        const struct shard_watch w = d->watches[i];
        if (w.key.len != POSITION_KEY_BYTES) return SHARD_POSITION_LOST;
        const struct group_id source = {load_u32le(w.key.at)};
        const struct shard_position p = {
            w.change, {load_u64le(w.key.at + 4)}, w.key.at[POSITION_KEY_BYTES - 1] != 0};
        switch (shard_reshard_check_position(gs->shard, source, &p)) {
        case POSITION_REACHED: break;
        case POSITION_LOST: return SHARD_POSITION_LOST;
        case POSITION_NOT_REACHED: return defer_to_other_replica(s, gs, r);
        }
    }
    if (r->position.index.v != 0 && !shard_has_capability(gs->shard, CAPABILITY_QUORUM_READS))
        return check_own_position(s, gs, r);
    if (shard_is_leaderless(gs->shard)) return cover_leaderless_replica(gs->shard, condition);
    return shard_watch(gs->shard, &q, &(struct buf){0}, condition);
}

/* ---- the state of a session ---- */

static bool has_confirmed_sources(const struct client_ctx *c, struct group_id destination)
{
    const struct client_position *p = client_find_position(c, destination);

    return p != NULL && (p->seen.index.v != 0 || p->is_source_confirmed);
}

bool source_position_is_covered(const struct client_ctx *c, struct group_id group)
{
    const struct meta *m = &c->server->meta;
    const struct group_range successors = meta_reshard_successor_shards(m, group);
    const enum policy_mode mode = replaced_shard_mode(m, group);

    if (policy_mode_has(mode, CAPABILITY_QUORUM_WRITES) ||
        (policy_mode_has(mode, CAPABILITY_MERGES_WRITES) &&
         m->cluster.feature_level < META_FEATURE_SOURCE_ITEMS))
        return true;
    for (uint32_t i = 0; i < successors.n; i++)
        if (!has_confirmed_sources(c, (struct group_id){successors.first.v + i})) return false;
    return successors.n > 0;
}

uint64_t source_positions_token_round(const struct client_ctx *c)
{
    const struct meta *m = &c->server->meta;

    if (IS_MUTANT(c->server->config.mutant, mode_change_unnamed)) return 0;
    for (uint32_t i = m->n_cutovers; i > 0 && m->cutovers[i - 1].round > c->session_round; i--)
        if (m->cutovers[i - 1].source_mode != 0) return m->cutovers[i - 1].round;
    return c->session_round;
}

/* Returns whether the client has a log position in a shard that is not serving according to this
 * server's metadata. The client must then wait for newer metadata (P2). */
static bool awaits_newer_metadata(const struct server *s, struct client_ctx *c)
{
    const struct meta *m = &s->meta;

    if (!c->has_unknown_shards || IS_MUTANT(s->config.mutant, reshard_ignores_position))
        return false;
    if (c->session_round > (m->n_cutovers > 0 ? m->cutovers[m->n_cutovers - 1].round : 0))
        return true;
    for (uint32_t i = 0; i < c->n_positions; i++) {
        const struct group_id group = c->positions[i].group;
        if (group.v >= m->cluster.next_group_id ||
            meta_reshard_role(m, group) == RESHARD_ROLE_DESTINATION)
            return true;
    }
    c->has_unknown_shards = false;
    return false;
}

/* Returns the ADOPT that created the keyspace of the shard `group`, or NULL. */
static const struct meta_cutover *find_adoption(const struct meta *m, struct group_id group)
{
    const struct meta_shard *shard = meta_shard(m, group);

    for (uint32_t i = 0; shard != NULL && i < m->n_cutovers; i++)
        if (m->cutovers[i].kind == RESHARD_ADOPT && m->cutovers[i].keyspace == shard->keyspace)
            return &m->cutovers[i];
    return NULL;
}

/* Returns the shard of `default` that can confirm positions in `group`: that shard itself, or one
 * that has replaced it. Returns NULL unless `group` is or was a shard of `default`. */
static const struct meta_shard *find_default_shard(const struct meta *m, struct group_id group)
{
    const struct meta_shard *shard;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(m, KEYSPACE_DEFAULT, i)) != NULL; i++)
        if (shard->group.v == group.v || meta_reshard_is_ancestor(m, group, shard->group)) break;
    return shard;
}

/* Returns whether `p`, a position in `default`, may be lost without the adopted shard `group` being
 * able to notice that. `shard` is the result of find_default_shard(). */
static bool needs_default_to_confirm(const struct meta *m, const struct client_position *p,
                                     const struct meta_shard *shard, struct group_id group,
                                     const struct meta_cutover *adoption)
{
    const bool is_current = shard->group.v == p->group.v;
    const enum policy_mode mode = is_current ? meta_keyspace(m, KEYSPACE_DEFAULT)->policy.mode
                                             : replaced_shard_mode(m, p->group);

    if (policy_mode_has(mode, CAPABILITY_MERGES_WRITES) ||
        policy_mode_has(mode, CAPABILITY_QUORUM_WRITES))
        return policy_mode_has(mode, CAPABILITY_MERGES_WRITES);
    return !p->seen.is_committed &&
           !(group_range_has(adoption->destinations, group) &&
             is_reshard_source(&(struct reshard_origin){.sources = adoption->sources}, p->group));
}

/* Returns POSITION_NOT_REACHED and sets `confirmer` if a shard of `default` must first confirm that
 * the client's writes from before the ADOPT of the keyspace of `group` have survived (P6). */
static enum shard_position_state adoption_state(const struct meta *m, const struct client_ctx *c,
                                                struct group_id group, struct group_id *confirmer)
{
    const struct meta_cutover *adoption = find_adoption(m, group);

    for (uint32_t i = 0; adoption != NULL && i < c->n_positions; i++) {
        const struct client_position *p = &c->positions[i];
        if (p->seen.index.v == 0 || p->group.v >= adoption->destinations.first.v) continue;
        const struct meta_shard *shard = find_default_shard(m, p->group);
        if (shard == NULL || !needs_default_to_confirm(m, p, shard, group, adoption)) continue;
        const struct client_position *result = client_find_position(c, shard->group);
        if (result != NULL && result->lost_in_source) return POSITION_LOST;
        if (result != NULL && result->confirmed_adoption >= adoption->round) continue;
        *confirmer = shard->group;
        return POSITION_NOT_REACHED;
    }
    return POSITION_REACHED;
}

/* Returns POSITION_NOT_REACHED if the shard `*confirmer` must first confirm that `group` has the
 * data which the client saw before a resharding (P1 and P6). */
static enum shard_position_state confirmation_state(const struct server *s,
                                                    const struct client_ctx *c,
                                                    struct group_id group,
                                                    struct group_id *confirmer)
{
    struct reshard_origin origin;

    *confirmer = group;
    if (has_confirmed_sources(c, group) || !meta_reshard_find_origin(&s->meta, group, &origin))
        return POSITION_REACHED;
    enum shard_position_state state = adoption_state(&s->meta, c, group, confirmer);
    if (state != POSITION_REACHED) return state;
    for (uint32_t i = 0; i < c->n_positions; i++) {
        const struct client_position *p = &c->positions[i];
        if (p->group.v == group.v && p->lost_in_source) return POSITION_LOST;
        if (p->seen.index.v == 0) continue;
        if (is_source_with_log(&origin, p->group)) {
            state = POSITION_NOT_REACHED;
        } else if (is_unconfirmed_ancestor(&s->meta, c, p, group)) {
            /* Report the data as lost, because a leader of an older version would confirm any
             * position from an earlier resharding without checking it. */
            if (s->meta.cluster.feature_level < META_FEATURE_FORMER_LOG) return POSITION_LOST;
            state = POSITION_NOT_REACHED;
        }
    }
    return state;
}

static void on_adoption_confirmed(struct server *s, struct request *r,
                                  const struct forward_reply *reply, enum error_code error)
{
    struct client_ctx *c = r->ctx;

    c->position_check_request = NULL;
    if (request_result_is_error(reply, error, ERROR_LOST))
        client_ensure_position(c, r->group)->lost_in_source = true;
    else if (error == ERROR_NONE && reply->bytes.len == 0)
        client_ensure_position(c, r->group)->confirmed_adoption = cutover_adoption_round(&s->meta);
    else
        return;
    s->route->retry_at = s->now;
}

static void on_positions_confirmed(struct server *s, struct request *r,
                                   const struct forward_reply *reply, enum error_code error)
{
    struct client_ctx *c = r->ctx;

    c->position_check_request = NULL;
    if (request_result_is_error(reply, error, ERROR_LOST)) {
        client_ensure_position(c, r->group)->lost_in_source = true;
    } else if (error == ERROR_NONE && reply->bytes.len == 0) {
        const struct shard_position seen = position_from_wire(&reply->position);
        client_record_position(c, r->group, &seen, false);
        client_ensure_position(c, r->group)->is_source_confirmed = true;
    } else {
        return; /* The waiting request is retried periodically, which repeats this check. */
    }
    /* Retry the waiting requests of all groups, including those of tasks. */
    s->route->retry_at = s->now;
}

bool source_positions_are_reached(const struct server *s, struct client_ctx *c,
                                  struct group_id group)
{
    struct group_id confirmer;

    return !awaits_newer_metadata(s, c) &&
           confirmation_state(s, c, group, &confirmer) == POSITION_REACHED;
}

enum shard_position_state source_positions_check(struct server *s, struct client_ctx *c,
                                                 struct group_id group)
{
    struct group_id confirmer;

    if (awaits_newer_metadata(s, c)) return POSITION_NOT_REACHED;
    const enum shard_position_state state = confirmation_state(s, c, group, &confirmer);
    if (state != POSITION_NOT_REACHED || c->position_check_request != NULL) return state;

    struct request *r = c->position_check_request = source_positions_new_request(s, c, confirmer,
                                                                                 false);
    r->on_done = confirmer.v == group.v ? on_positions_confirmed : on_adoption_confirmed;
    if (confirmer.v != group.v) r->position = client_seen_position(c, confirmer);
    r->ctx = c;
    request_submit(s, r);
    return confirmation_state(s, c, group, &confirmer);
}

void source_positions_cancel_check(struct client_ctx *c)
{
    request_cancel_callback(c->position_check_request);
    c->position_check_request = NULL;
}
