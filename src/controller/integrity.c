/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks and reports the condition of each replica, and exchanges it with the other
 * servers. See integrity.h. */
#include "controller/integrity.h"

#include "base/rtt.h"
#include "context/event_log.h"
#include "controller/survivors.h"
#include "meta/withdrawal.h"
#include "shard/corruption.h"
#include "store/corruption.h"

enum { ASK_MS = 200, PATIENCE_MS = 3000, PATIENCE_ROUND_TRIPS = 8 };

struct integrity *integrity_of(struct server *s, struct group_state *gs)
{
    struct integrity **in = &gs->controller->integrity;

    if (*in == NULL) *in = mem_alloc_zeroed(s->mem, sizeof **in);
    return *in;
}

void integrity_free(struct server *s, struct group_state *gs)
{
    struct integrity *in = gs->controller->integrity;

    if (in == NULL) return;
    comparison_free(s, in);
    survivors_free(s, gs);
    mem_free(s->mem, in, sizeof *in);
}

uint64_t integrity_patience_ns(const struct server *s)
{
    return rtt_timeout_ns(PATIENCE_MS * NS_PER_MS, PATIENCE_ROUND_TRIPS, peers_rtt_max_ns(s));
}

/* ---- states ---- */

static bool has_replica(const struct group_state *gs)
{
    return gs->shard != NULL && gs->controller->retiring == RETIRE_NOT;
}

enum integrity_state integrity_local(const struct server *s, const struct group_state *gs)
{
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);
    const struct integrity *in = gs->controller->integrity;
    const struct server_id self = s->identity.server;
    const enum integrity_state state = has_replica(gs) ? shard_integrity(gs->shard)
                                                       : INTEGRITY_ABSENT;

    if (integrity_needs_repair(state)) return state;
    if (record != NULL && meta_is_replica_withdrawn(record, self)) return INTEGRITY_REBUILDING;
    if (record != NULL && meta_shard_has_member(record, self) && in != NULL && in->is_rebuilding)
        return INTEGRITY_REBUILDING;
    if (state == INTEGRITY_ABSENT || shard_applied_index(gs->shard).v == 0 ||
        !shard_are_sites_ready(gs->shard, &self, 1))
        return INTEGRITY_ABSENT;
    return state;
}

uint32_t integrity_count_unhealthy(const struct server *s)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < s->n_slots; i++) {
        const struct integrity *in = s->all_groups[i]->controller->integrity;
        n += in != NULL && in->logged != INTEGRITY_HEALTHY;
    }
    return n;
}

static bool is_current(const struct server *s, const struct integrity_note *note)
{
    return note->state != INTEGRITY_HEALTHY && s->now.ns < note->at.ns + integrity_patience_ns(s);
}

enum integrity_state integrity_of_peer(const struct server *s, const struct group_state *gs,
                                       struct server_id id)
{
    const struct integrity *in = gs->controller->integrity;

    for (uint32_t i = 0; in != NULL && i < META_REPLICAS_MAX; i++)
        if (in->notes[i].server.v == id.v && is_current(s, &in->notes[i]))
            return in->notes[i].state;
    return INTEGRITY_HEALTHY;
}

enum integrity_state integrity_of_server(const struct server *s, const struct group_state *gs,
                                         struct server_id id)
{
    return id.v == s->identity.server.v ? integrity_local(s, gs) : integrity_of_peer(s, gs, id);
}

/* Remembers the state of the replica on server `id`. Takes the place of that server's
 * previous note, or else of the oldest note. */
static void note_peer(struct server *s, struct integrity *in, struct server_id id,
                      enum integrity_state state)
{
    struct integrity_note *note = &in->notes[0];

    for (uint32_t i = 1; i < META_REPLICAS_MAX && note->server.v != id.v; i++)
        if (in->notes[i].server.v == id.v || in->notes[i].at.ns < note->at.ns) note = &in->notes[i];
    if (note->server.v == id.v || state != INTEGRITY_HEALTHY)
        *note = (struct integrity_note){id, state, s->now};
}

void integrity_probe_update(struct integrity_probe *probe, const struct integrity_status *status)
{
    if (probe->incarnation != status->incarnation)
        *probe = (struct integrity_probe){.incarnation = status->incarnation,
                                          .scrubs = status->scrubs_started + 1};
    probe->has_ended |= status->scrubs_ended >= probe->scrubs;
}

/* ---- the log and the events ---- */

static void report(struct server *s, const struct group_state *gs, bool is_problem,
                   const char *text)
{
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);
    const struct meta_keyspace *k = record == NULL ? NULL
                                                   : meta_keyspace(&s->meta, record->keyspace);
    /* The keyspace is unknown while the cluster metadata awaits repair. */
    const char *name = k != NULL ? k->name.at : gs->group.v == META_GROUP ? "(meta)" : "(unknown)";

    server_log(s, is_problem ? LOG_ERROR : LOG_INFO, "%s: shard %u of keyspace %s: %s",
               is_problem ? "integrity problem" : "integrity restored", gs->group.v, name, text);
    event_log_add(s, is_problem ? CLUSTER_EVENT_CORRUPT : CLUSTER_EVENT_REPAIRED,
                  bytes_of_str(s->identity.name), bytes_of_str(k == NULL ? "" : name),
                  "Shard %u of %s on %s: %s", gs->group.v, name, s->identity.name, text);
}

/* Counts and reports a change of the local replica's state. */
static void note_local(struct server *s, struct group_state *gs, struct integrity *in,
                       enum integrity_state state)
{
    const enum integrity_state before = in->logged;

    in->logged = state == INTEGRITY_ABSENT ? INTEGRITY_HEALTHY : state;
    if (in->logged == before) return;
    in->ask_at = s->now;
    if (state == INTEGRITY_DIVERGED) {
        in->status.divergences++;
        s->stats.replicas_diverged++;
    } else if (integrity_needs_repair(state) && !integrity_needs_repair(before)) {
        in->status.corruptions++;
    }
    if (integrity_problem(state) != NULL) report(s, gs, true, integrity_problem(state));
    if (state != INTEGRITY_HEALTHY) return;
    if (before == INTEGRITY_DISPUTED) {
        report(s, gs, false, "a majority of the replicas agrees again");
        return;
    }
    in->status.repairs++;
    s->stats.replicas_repaired++;
    report(s, gs, false, "the replica was repaired");
}

/* ---- messages ---- */

void integrity_send(struct server *s, struct server_id to, struct group_id group,
                    const struct integrity_message *m)
{
    size_t start;

    if (to.v == s->identity.server.v || peer_feature(s, to) < META_FEATURE_REPAIR) return;
    struct buf *body = peer_say(s, to, group, MESSAGE_INTEGRITY, &start);
    if (body == NULL) return;
    integrity_encode(body, m);
    peer_said(s, to, start);
}

static void ask_each(struct server *s, const struct group_state *gs, const struct server_id *ids,
                     uint32_t n)
{
    const struct integrity *in = gs->controller->integrity;

    for (uint32_t i = 0; i < n; i++) {
        struct integrity_message m = {.kind = INTEGRITY_QUERY, .query.state = in->logged};
        if (ids[i].v == in->source.v) m.query.scrubs = in->probe.scrubs;
        if (ids[i].v == shard_leader(gs->shard).v)
            m.query.snapshot_index = shard_awaited_snapshot_index(gs->shard).v;
        integrity_send(s, ids[i], gs->group, &m);
    }
}

/* Announces the local state to the other replicas. A Raft group uses its own member list,
 * because the cluster metadata may be what is corrupt. */
static void ask_replicas(struct server *s, const struct group_state *gs)
{
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);
    const struct raft_members members = shard_raft_status(gs->shard).config;

    if (!shard_is_leaderless(gs->shard)) {
        ask_each(s, gs, members.voters, members.n_voters);
        ask_each(s, gs, members.old, members.n_old);
        ask_each(s, gs, members.learners, members.n_learners);
    } else if (record != NULL) {
        ask_each(s, gs, record->voters, record->n_voters);
    }
}

static bool may_compare(const struct server *s, const struct group_state *gs)
{
    return group_state_leads(gs) && !shard_is_leaderless(gs->shard) &&
           s->meta.cluster.feature_level >= META_FEATURE_REPAIR;
}

struct integrity_status integrity_serve(struct server *s, struct group_state *gs,
                                        const struct integrity_query *ask)
{
    struct integrity *in = integrity_of(s, gs);
    struct integrity_status *status = &in->status;

    if (ask->scrubs > status->scrubs_started && status->scrubs_started == status->scrubs_ended) {
        status->scrubs_started++;
        if (has_replica(gs)) shard_scrub_start(gs->shard);
        group_state_touch(s, gs);
    }
    if (ask->comparisons > status->comparisons_started) in->wants_comparison = true;
    integrity_look(s, gs);
    status->state = integrity_local(s, gs);
    status->incarnation = s->incarnation.v;
    status->is_leader = may_compare(s, gs);
    status->corrupt_records = has_replica(gs)
                                  ? store_corruption_status(shard_store(gs->shard)).count
                                  : 0;
    /* The leader repairs a corrupt Raft log without this module. */
    if (status->state == INTEGRITY_HEALTHY && raft_is_corrupt(shard_raft(gs->shard))) {
        status->state = INTEGRITY_CORRUPT;
        status->is_blocked = shard_leader(gs->shard).v == 0;
    }
    return *status;
}

static void on_ask(struct server *s, struct group_state *gs, struct server_id from,
                   const struct integrity_message *m)
{
    struct integrity_message reply = {.kind = INTEGRITY_STATUS, .id = m->id};

    if (m->id == 0) note_peer(s, integrity_of(s, gs), from, (enum integrity_state)m->query.state);
    if (m->query.snapshot_index != 0 && has_replica(gs)) {
        shard_send_snapshot(gs->shard, from, (struct log_index){m->query.snapshot_index}, s->now);
        group_state_touch(s, gs);
    }
    reply.status = integrity_serve(s, gs, &m->query);
    integrity_send(s, from, gs->group, &reply);
}

static void on_status(struct server *s, struct group_state *gs, struct server_id from,
                      const struct integrity_status *status)
{
    struct integrity *in = integrity_of(s, gs);

    note_peer(s, in, from, (enum integrity_state)status->state);
    if (from.v == in->source.v) integrity_probe_update(&in->probe, status);
    survivors_on_status(gs, from, status);
    integrity_look(s, gs);
}

bool integrity_message(struct server *s, const struct heard *heard)
{
    /* A server without a replica replies too, so it may have to create the state. */
    struct group_state *gs = meta_shard(&s->meta, heard->group) != NULL
                                 ? server_group_state(s, heard->group)
                                 : server_group_state_find(s, heard->group);
    struct integrity_message m;

    if (!integrity_decode(heard->body, &m)) return false;
    if (m.kind == INTEGRITY_STATUS && m.id != 0) {
        if (s->controller->on_status != NULL) s->controller->on_status(s, heard->from, &m);
    } else if (gs == NULL || !s->wal_open) {
        return true;
    } else if (m.kind == INTEGRITY_QUERY) {
        on_ask(s, gs, heard->from, &m);
    } else if (m.kind == INTEGRITY_STATUS) {
        on_status(s, gs, heard->from, &m.status);
    } else if (has_replica(gs)) {
        (void)integrity_of(s, gs);
        comparison_message(s, gs, heard->from, &m);
        integrity_look(s, gs);
    }
    return true;
}

/* ---- the periodic work ---- */

static bool has_work(const struct server *s, const struct group_state *gs)
{
    if (has_replica(gs)) return shard_integrity(gs->shard) != INTEGRITY_HEALTHY;
    return integrity_local(s, gs) == INTEGRITY_REBUILDING;
}

static void follow_scrub(struct group_state *gs, struct integrity *in)
{
    if (!has_replica(gs) || !shard_is_scrubbing(gs->shard) || shard_is_halted(gs->shard))
        in->status.scrubs_ended = in->status.scrubs_started;
}

void integrity_compare_all(struct server *s)
{
    for (uint32_t i = 0; i < s->n_slots; i++) {
        struct group_state *gs = s->all_groups[i];
        if (!may_compare(s, gs)) continue;
        const struct raft_members members = shard_raft_status(gs->shard).config;
        if (members.n_voters + members.n_learners == 1) continue;
        integrity_of(s, gs)->wants_comparison = true;
        group_state_touch(s, gs);
    }
}

void integrity_look(struct server *s, struct group_state *gs)
{
    if (LIKELY(gs->controller->integrity == NULL && !has_work(s, gs))) return;
    struct integrity *in = integrity_of(s, gs);
    const enum integrity_state state = integrity_local(s, gs);
    const bool changes = state != in->logged && state != INTEGRITY_ABSENT;

    follow_scrub(gs, in);
    if (!may_compare(s, gs)) in->wants_comparison = false;
    note_local(s, gs, in, state);
    repair_look(s, gs, state);
    comparison_look(s, gs);
    const bool polls = integrity_needs_repair(state) || state == INTEGRITY_REBUILDING;
    if (polls || in->comparison != NULL) group_state_watch(s, gs);
    if ((!polls && !changes) || !has_replica(gs) || s->now.ns < in->ask_at.ns) return;
    in->ask_at.ns = s->now.ns + ASK_MS * NS_PER_MS;
    ask_replicas(s, gs);
}
