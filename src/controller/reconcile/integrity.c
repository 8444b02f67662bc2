/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks and reports the condition of each replica, and exchanges it with the other
 * servers. See integrity.h. */
#include "controller/reconcile/integrity.h"

#include "base/rtt.h"
#include "context/event_log.h"
#include "controller/reconcile/survivors.h"
#include "meta/withdrawal.h"
#include "shard/keyspace_error.h"
#include "shard/replica/corruption.h"
#include "store/corruption.h"

enum { QUERY_INTERVAL_MS = 200, REPLY_TIMEOUT_MS = 3000, REPLY_TIMEOUT_ROUND_TRIPS = 8 };

struct integrity_tracker *integrity_get_tracker(struct server *s, struct group_state *gs)
{
    struct integrity_tracker **tracker = &gs->controller->integrity;

    if (*tracker == NULL) *tracker = mem_alloc_zeroed(s->mem, sizeof **tracker);
    return *tracker;
}

void integrity_free(struct server *s, struct group_state *gs)
{
    struct integrity_tracker *tracker = gs->controller->integrity;

    if (tracker == NULL) return;
    digest_comparison_free(s, tracker);
    survivors_free(s, gs);
    mem_free(s->mem, tracker, sizeof *tracker);
}

uint64_t integrity_reply_timeout_ns(const struct server *s)
{
    return rtt_timeout_ns(REPLY_TIMEOUT_MS * NS_PER_MS, REPLY_TIMEOUT_ROUND_TRIPS,
                          peers_rtt_max_ns(s));
}

/* ---- states ---- */

static bool has_replica(const struct group_state *gs)
{
    return gs->shard != NULL && gs->controller->retire_phase == RETIRE_NONE;
}

/* Returns whether the replica waits for an anchor after a gap in its log. */
static bool has_log_gap(const struct group_state *gs)
{
    return has_replica(gs) && raft_orphans_base(shard_raft(gs->shard)).v != 0;
}

enum integrity_state integrity_local_state(const struct server *s, const struct group_state *gs)
{
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);
    const struct integrity_tracker *tracker = gs->controller->integrity;
    const struct server_id self = s->identity.server;
    const enum integrity_state state = has_replica(gs) ? shard_integrity(gs->shard)
                                                       : INTEGRITY_ABSENT;

    if (integrity_needs_repair(state)) return state;
    if (record != NULL && meta_is_replica_withdrawn(record, self)) return INTEGRITY_REBUILDING;
    if (record != NULL && meta_shard_has_member(record, self) && tracker != NULL &&
        tracker->is_rebuilding)
        return INTEGRITY_REBUILDING;
    if (state == INTEGRITY_ABSENT || shard_applied_index(gs->shard).v == 0 ||
        !shard_are_sites_ready(gs->shard, &self, 1))
        return INTEGRITY_ABSENT;
    return state;
}

uint32_t integrity_count_unhealthy(const struct server *s)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < s->n_groups; i++) {
        const struct integrity_tracker *tracker = s->all_groups[i]->controller->integrity;
        n += tracker != NULL && tracker->logged_state != INTEGRITY_HEALTHY;
    }
    return n;
}

static bool is_recent_problem(const struct server *s, const struct integrity_peer_state *entry)
{
    return entry->state != INTEGRITY_HEALTHY &&
           s->now.ns < entry->received_at.ns + integrity_reply_timeout_ns(s);
}

enum integrity_state integrity_peer_replica_state(const struct server *s,
                                                  const struct group_state *gs, struct server_id id)
{
    const struct integrity_tracker *tracker = gs->controller->integrity;

    for (uint32_t i = 0; tracker != NULL && i < META_REPLICAS_MAX; i++)
        if (tracker->peer_states[i].server.v == id.v &&
            is_recent_problem(s, &tracker->peer_states[i]))
            return tracker->peer_states[i].state;
    return INTEGRITY_HEALTHY;
}

enum integrity_state integrity_replica_state(const struct server *s, const struct group_state *gs,
                                             struct server_id id)
{
    return id.v == s->identity.server.v ? integrity_local_state(s, gs)
                                        : integrity_peer_replica_state(s, gs, id);
}

/* Remembers the state of the replica on server `id`. Overwrites that server's previous entry, or
 * else the oldest entry. */
static void record_peer_state(struct server *s, struct integrity_tracker *tracker,
                              struct server_id id, enum integrity_state state)
{
    struct integrity_peer_state *entry = &tracker->peer_states[0];

    for (uint32_t i = 1; i < META_REPLICAS_MAX && entry->server.v != id.v; i++)
        if (tracker->peer_states[i].server.v == id.v ||
            tracker->peer_states[i].received_at.ns < entry->received_at.ns)
            entry = &tracker->peer_states[i];
    if (entry->server.v == id.v || state != INTEGRITY_HEALTHY)
        *entry = (struct integrity_peer_state){id, state, s->now};
}

void integrity_probe_update(struct integrity_scrub_probe *probe,
                            const struct integrity_status *status)
{
    if (probe->incarnation != status->incarnation)
        *probe = (struct integrity_scrub_probe){.incarnation = status->incarnation,
                                                .scrub_number = status->scrubs_started + 1};
    probe->has_ended |= status->scrubs_ended >= probe->scrub_number;
}

/* ---- the log and the events ---- */

static void log_integrity_event(struct server *s, const struct group_state *gs, bool is_problem,
                                const char *text)
{
    const struct meta_keyspace *k = keyspace_of_group(&s->meta, gs->group);
    /* The keyspace is unknown while the cluster metadata awaits repair. */
    const char *name = k != NULL ? k->name.at : gs->group.v == META_GROUP ? "(meta)" : "(unknown)";

    server_log(s, is_problem ? LOG_ERROR : LOG_INFO, "%s: shard %u of keyspace %s: %s",
               is_problem ? "integrity problem" : "integrity restored", gs->group.v, name, text);
    /* The event omits the internal suffix that the keyspace of a resharding has. */
    const size_t len = strcspn(name, "~");
    event_log_add(
        s, is_problem ? CLUSTER_EVENT_CORRUPT : CLUSTER_EVENT_REPAIRED,
        bytes_of_str(s->identity.name), (struct bytes){(const uint8_t *)name, k == NULL ? 0 : len},
        "Shard %u of %.*s on %s: %s", gs->group.v, (int)len, name, s->identity.name, text);
}

/* Counts and reports a change of the local replica's state. */
static void record_local_state(struct server *s, struct group_state *gs,
                               struct integrity_tracker *tracker, enum integrity_state state)
{
    const enum integrity_state before = tracker->logged_state;

    tracker->logged_state = state == INTEGRITY_ABSENT ? INTEGRITY_HEALTHY : state;
    if (tracker->logged_state == before) return;
    tracker->next_query_at = s->now;
    if (state == INTEGRITY_DIVERGED) {
        tracker->status.divergences++;
        s->stats.replicas_diverged++;
    } else if (integrity_needs_repair(state) && !integrity_needs_repair(before)) {
        tracker->status.corruptions++;
    }
    if (integrity_problem(state) != NULL)
        log_integrity_event(s, gs, true, integrity_problem(state));
    if (state != INTEGRITY_HEALTHY) return;
    if (before == INTEGRITY_DISPUTED) {
        log_integrity_event(s, gs, false, "a majority of the replicas agrees again");
        return;
    }
    tracker->status.repairs++;
    s->stats.replicas_repaired++;
    log_integrity_event(s, gs, false, "the replica was repaired");
}

/* ---- messages ---- */

void integrity_send(struct server *s, struct server_id to, struct group_id group,
                    const struct integrity_message *m)
{
    if (to.v == s->identity.server.v || peer_feature_level(s, to) < META_FEATURE_REPAIR) return;
    struct buf *body = peer_message_begin(s, to, group, MESSAGE_INTEGRITY);
    if (body == NULL) return;
    integrity_encode(body, m);
    peer_message_end(s, to);
}

/* A Raft group uses its own member list, because the cluster metadata itself may be corrupt. A
 * replica that has lost its checkpoint has no such list. */
struct server_id integrity_next_raft_peer(const struct server *s, const struct group_state *gs,
                                          uint64_t *at)
{
    const struct meta_shard *r = meta_shard(&s->meta, gs->group);
    struct raft_members m = shard_raft_status(gs->shard).config;
    const bool lacks_config = m.n_voters == 0 || has_log_gap(gs);

    if (lacks_config && gs->group.v == META_GROUP) return peers_next_id(s, at);
    if (lacks_config && r != NULL)
        m = (struct raft_members){.voters = r->voters,
                                  .n_voters = r->n_voters,
                                  .old = r->old,
                                  .n_old = r->n_old,
                                  .learners = r->learners,
                                  .n_learners = r->n_learners};
    while (*at < (uint64_t)m.n_voters + m.n_old + m.n_learners) {
        const uint64_t i = (*at)++;
        const struct server_id id = i < m.n_voters ? m.voters[i]
                                    : i - m.n_voters < m.n_old
                                        ? m.old[i - m.n_voters]
                                        : m.learners[i - m.n_voters - m.n_old];
        if (id.v != s->identity.server.v) return id;
    }
    return (struct server_id){0};
}

static void send_query(struct server *s, const struct group_state *gs, struct server_id to)
{
    const struct integrity_tracker *tracker = gs->controller->integrity;
    struct integrity_message m = {.kind = INTEGRITY_QUERY, .query.state = tracker->logged_state};

    if (to.v == tracker->repair_source.v) m.query.scrubs = tracker->probe.scrub_number;
    if (to.v == shard_leader(gs->shard).v)
        m.query.snapshot_index = shard_awaited_snapshot_index(gs->shard).v;
    integrity_send(s, to, gs->group, &m);
}

/* Sends the local replica's health to the other replicas, and asks for theirs. */
static void query_other_replicas(struct server *s, struct group_state *gs)
{
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);
    struct server_id id = raft_detached_leader(shard_raft(gs->shard));

    if (shard_is_leaderless(gs->shard)) {
        for (uint32_t i = 0; record != NULL && i < record->n_voters; i++)
            send_query(s, gs, record->voters[i]);
        return;
    }
    if (id.v != 0) anchor_request(s, gs, id);
    for (uint64_t at = 0; (id = integrity_next_raft_peer(s, gs, &at)).v != 0;) {
        send_query(s, gs, id);
        anchor_request(s, gs, id);
    }
}

static bool can_run_comparison(const struct server *s, const struct group_state *gs)
{
    return group_state_is_leader(gs) &&
           shard_has_capability(gs->shard, CAPABILITY_DIGEST_COMPARISON) &&
           s->meta.cluster.feature_level >= META_FEATURE_REPAIR;
}

struct integrity_status integrity_execute_query(struct server *s, struct group_state *gs,
                                                const struct integrity_query *query)
{
    struct integrity_tracker *tracker = integrity_get_tracker(s, gs);
    struct integrity_status *status = &tracker->status;

    if (query->scrubs > status->scrubs_started && status->scrubs_started == status->scrubs_ended) {
        status->scrubs_started++;
        if (has_replica(gs)) shard_scrub_start(gs->shard);
        group_state_mark_dirty(s, gs);
    }
    if (query->comparisons > status->comparisons_started) tracker->wants_comparison = true;
    integrity_advance_checks(s, gs);
    status->state = integrity_local_state(s, gs);
    /* A replica whose sweep has stalled (repair.c) cannot serve every hash slot. */
    if (status->state == INTEGRITY_HEALTHY && status->is_blocked) status->state = INTEGRITY_ABSENT;
    status->incarnation = s->incarnation.v;
    status->is_leader = can_run_comparison(s, gs);
    status->corrupt_records = has_replica(gs)
                                  ? store_corruption_status(shard_store(gs->shard)).count
                                  : 0;
    /* A corrupt Raft log is repaired by the Raft leader, not by this module. */
    if (status->state == INTEGRITY_HEALTHY && raft_is_corrupt(shard_raft(gs->shard))) {
        status->state = INTEGRITY_CORRUPT;
        status->is_blocked = shard_leader(gs->shard).v == 0;
    }
    return *status;
}

static void handle_integrity_query(struct server *s, struct group_state *gs, struct server_id from,
                                   const struct integrity_message *m)
{
    struct integrity_message reply = {.kind = INTEGRITY_STATUS, .id = m->id};

    if (m->id == 0)
        record_peer_state(s, integrity_get_tracker(s, gs), from,
                          (enum integrity_state)m->query.state);
    if (m->query.snapshot_index != 0 && has_replica(gs)) {
        shard_send_snapshot(gs->shard, from, (struct log_index){m->query.snapshot_index}, s->now);
        group_state_mark_dirty(s, gs);
    }
    reply.status = integrity_execute_query(s, gs, &m->query);
    integrity_send(s, from, gs->group, &reply);
}

static void handle_integrity_status(struct server *s, struct group_state *gs, struct server_id from,
                                    const struct integrity_status *status)
{
    struct integrity_tracker *tracker = integrity_get_tracker(s, gs);

    record_peer_state(s, tracker, from, (enum integrity_state)status->state);
    if (status->state == INTEGRITY_ABSENT && status->is_blocked)
        tracker->stalled_until.ns = s->now.ns + integrity_reply_timeout_ns(s);
    if (from.v == tracker->repair_source.v) integrity_probe_update(&tracker->probe, status);
    survivors_on_integrity_status(gs, from, status);
    integrity_advance_checks(s, gs);
}

bool integrity_handle_message(struct server *s, const struct peer_message *message)
{
    /* A server must reply even if it has no replica of the shard, so create the group state if
     * necessary. */
    struct group_state *gs = meta_shard(&s->meta, message->group) != NULL
                                 ? server_group_state_ensure(s, message->group)
                                 : server_group_state_find(s, message->group);
    struct integrity_message m;

    if (!integrity_decode(message->body, &m)) return false;
    if (m.kind == INTEGRITY_STATUS && m.id != 0) {
        if (s->controller->on_check_status != NULL)
            s->controller->on_check_status(s, message->from, &m);
    } else if (gs == NULL || !s->wal_open) {
        return true;
    } else if (m.kind == INTEGRITY_QUERY) {
        handle_integrity_query(s, gs, message->from, &m);
    } else if (m.kind == INTEGRITY_STATUS) {
        handle_integrity_status(s, gs, message->from, &m.status);
    } else if (m.kind == INTEGRITY_ANCHOR_QUERY || m.kind == INTEGRITY_ANCHOR) {
        return !has_replica(gs) || anchor_handle_message(s, gs, message->from, &m);
    } else if (m.kind == INTEGRITY_REBUILD_QUERY || m.kind == INTEGRITY_REBUILD) {
        full_follower_handle_message(s, gs, message->from, &m);
    } else if (has_replica(gs)) {
        (void)integrity_get_tracker(s, gs);
        digest_comparison_handle_message(s, gs, message->from, &m);
        integrity_advance_checks(s, gs);
    }
    return true;
}

/* ---- the periodic work ---- */

static bool needs_integrity_tracker(const struct server *s, const struct group_state *gs)
{
    if (has_replica(gs)) return shard_integrity(gs->shard) != INTEGRITY_HEALTHY || has_log_gap(gs);
    return integrity_local_state(s, gs) == INTEGRITY_REBUILDING;
}

static void record_scrub_end(struct group_state *gs, struct integrity_tracker *tracker)
{
    if (!has_replica(gs) || !shard_is_scrubbing(gs->shard) || shard_is_halted(gs->shard))
        tracker->status.scrubs_ended = tracker->status.scrubs_started;
}

void integrity_compare_all_shards(struct server *s)
{
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        if (!can_run_comparison(s, gs)) continue;
        const struct raft_members members = shard_raft_status(gs->shard).config;
        if (members.n_voters + members.n_learners == 1) continue;
        integrity_get_tracker(s, gs)->wants_comparison = true;
        group_state_mark_dirty(s, gs);
    }
}

void integrity_advance_checks(struct server *s, struct group_state *gs)
{
    if (LIKELY(gs->controller->integrity == NULL && !needs_integrity_tracker(s, gs))) return;
    struct integrity_tracker *tracker = integrity_get_tracker(s, gs);
    const enum integrity_state state = integrity_local_state(s, gs);
    const bool has_changed = state != tracker->logged_state && state != INTEGRITY_ABSENT;

    record_scrub_end(gs, tracker);
    if (!can_run_comparison(s, gs)) tracker->wants_comparison = false;
    record_local_state(s, gs, tracker, state);
    repair_advance(s, gs, state);
    digest_comparison_advance(s, gs);
    const bool must_poll = integrity_needs_repair(state) || state == INTEGRITY_REBUILDING ||
                           has_log_gap(gs);
    if (must_poll || tracker->comparison != NULL) group_state_mark_active(s, gs);
    if ((!must_poll && !has_changed) || !has_replica(gs) || s->now.ns < tracker->next_query_at.ns)
        return;
    tracker->next_query_at.ns = s->now.ns + QUERY_INTERVAL_MS * NS_PER_MS;
    query_other_replicas(s, gs);
}
