/* SPDX-License-Identifier: Apache-2.0 */
/* Verifies the remaining replicas before the others are deleted. See survivors.h. */
#include "controller/reconcile/survivors.h"

#include "base/mutation.h"
#include "controller/reconcile/integrity.h"
#include "meta/withdrawal.h"
#include "route/outage.h"

enum {
    SURVIVORS_MAX = 2,
    POLL_MS = 50,
    /* A verification is reported as a problem only after it has taken this long. */
    REPORT_AFTER_MS = 1000,
    /* A leaving replica with a hung disk never computes its digest. The comparison is therefore
     * abandoned after COMPARE_MS plus COMPARE_SCRUB_FACTOR times the duration of the scrubs. */
    COMPARE_MS = 20000,
    COMPARE_SCRUB_FACTOR = 10,
};

struct verified_replica {
    struct server_id id;
    struct integrity_scrub_probe probe;
    enum integrity_state state; /* From the replica's last reply, or INTEGRITY_ABSENT. */
};

struct survivor_verification {
    uint64_t version; /* Identifies the membership change. */
    struct term term;
    struct instant started_at, poll_at, compare_deadline;
    uint64_t comparison_number; /* The number of the requested comparison, or 0. */
    bool has_compared;
    bool has_ended; /* The meta shard's remaining replicas were found healthy. */
    uint32_t n_replicas;
    struct verified_replica replicas[1 + META_REPLICAS_MAX];
};

void survivors_free(struct server *s, struct group_state *gs)
{
    struct integrity_tracker *tracker = gs->controller->integrity;

    if (tracker == NULL || tracker->verification == NULL) return;
    mem_free(s->mem, tracker->verification, sizeof *tracker->verification);
    tracker->verification = NULL;
}

/* ---- the leaving replicas ---- */

/* Returns whether server `id` is leaving the shard and may have data that a remaining replica
 * needs. A corrupt MODE multi replica does not count, because removing it is the only way to
 * replace a key that is corrupt everywhere. */
static bool is_usable_leaving_replica(const struct server *s, const struct group_state *gs,
                                      const struct meta_shard *record, struct server_id id)
{
    const struct meta_server *server = meta_server(&s->meta, id);

    if (meta_server_will_have_data(&s->meta, record, id) || server == NULL) return false;
    if (server->state == SERVER_LEAVING && !outage_has_recent_contact(s, id)) return false;
    return !shard_has_capability(gs->shard, CAPABILITY_WITHDRAWAL) ||
           !integrity_needs_repair(integrity_peer_replica_state(s, gs, id));
}

/* Returns whether at most SURVIVORS_MAX servers stay in the cluster, and some reachable server that
 * is leaving has only its replica of the meta shard left. */
static bool has_leaving_meta_replica(const struct server *s)
{
    const struct meta *m = &s->meta;
    uint32_t staying = 0;

    for (uint32_t i = 0; i < m->n_servers; i++)
        if (m->servers[i]->state == SERVER_ACTIVE && ++staying > SURVIVORS_MAX) return false;
    for (uint32_t i = 0; i < m->n_servers; i++) {
        const struct server_id id = m->servers[i]->id;
        if (m->servers[i]->state != SERVER_ACTIVE && outage_has_recent_contact(s, id) &&
            meta_count_server_replicas(m, id) == 0)
            return true;
    }
    return false;
}

static bool must_verify_survivors(const struct server *s, const struct group_state *gs,
                                  const struct meta_shard *record)
{
    if (record->group.v == META_GROUP)
        return s->meta.cluster.feature_level >= META_FEATURE_REPAIR && has_leaving_meta_replica(s);
    if (!meta_is_shrinking_below_three(&s->meta, record) ||
        s->meta.cluster.feature_level < META_FEATURE_REPAIR)
        return false;
    for (uint8_t i = 0; i < record->n_old; i++)
        if (is_usable_leaving_replica(s, gs, record, record->old[i])) return true;
    return false;
}

bool survivors_have_leaving_source(const struct server *s, const struct group_state *gs)
{
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);

    if (record == NULL || !must_verify_survivors(s, gs, record) ||
        !meta_server_will_have_data(&s->meta, record, s->identity.server) ||
        shard_is_stranded(gs->shard))
        return false;
    for (uint8_t i = 0; i < record->n_old; i++)
        if (is_usable_leaving_replica(s, gs, record, record->old[i]) &&
            outage_may_send_request(s, record->old[i]))
            return true;
    return false;
}

/* ---- scrubs ---- */

/* Returns a number that identifies the membership change. The record of the meta shard need not
 * change when a server is drained, so the states of the servers count too. */
static uint64_t membership_change_version(const struct meta *m, const struct meta_shard *record)
{
    uint64_t version = record->version;

    for (uint32_t i = 0; record->group.v == META_GROUP && i < m->n_servers; i++)
        version = version * SERVER_STATE_END + m->servers[i]->state;
    return version;
}

static struct survivor_verification *get_verification(struct server *s, struct group_state *gs,
                                                      const struct meta_shard *record)
{
    struct integrity_tracker *tracker = integrity_get_tracker(s, gs);
    const uint64_t version = membership_change_version(&s->meta, record);

    if (tracker->verification != NULL && (tracker->verification->version != version ||
                                          tracker->verification->term.v != shard_term(gs->shard).v))
        survivors_free(s, gs);
    if (tracker->verification == NULL) {
        tracker->verification = mem_alloc_zeroed(s->mem, sizeof *tracker->verification);
        tracker->verification->version = version;
        tracker->verification->term = shard_term(gs->shard);
        tracker->verification->started_at = s->now;
        /* A scrub does not read the write-ahead log, so request a checkpoint to write the log's
         * data to the store. In a Raft group, the digest comparison does that. */
        if (!shard_has_capability(gs->shard, CAPABILITY_DIGEST_COMPARISON))
            shard_request_checkpoint(gs->shard);
    }
    if (!tracker->verification->has_ended) group_state_mark_active(s, gs);
    return tracker->verification;
}

void survivors_on_integrity_status(struct group_state *gs, struct server_id from,
                                   const struct integrity_status *status)
{
    struct survivor_verification *v = gs->controller->integrity->verification;

    for (uint32_t i = 0; v != NULL && i < v->n_replicas; i++) {
        if (v->replicas[i].id.v != from.v) continue;
        integrity_probe_update(&v->replicas[i].probe, status);
        v->replicas[i].state = (enum integrity_state)status->state;
    }
}

/* Requests one scrub of the replica on server `id`. Returns the replica's state, or
 * INTEGRITY_ABSENT until the scrub has ended. */
static enum integrity_state poll_scrubbed_state(struct server *s, struct group_state *gs,
                                                struct survivor_verification *v,
                                                struct server_id id)
{
    struct verified_replica *r = v->replicas;

    while (r < v->replicas + v->n_replicas && r->id.v != id.v)
        r++;
    if (r == v->replicas + v->n_replicas)
        v->replicas[v->n_replicas++] = (struct verified_replica){.id = id};
    const struct integrity_message m = {.kind = INTEGRITY_QUERY,
                                        .query = {.state = gs->controller->integrity->logged_state,
                                                  .scrubs = r->probe.scrub_number}};
    if (id.v == s->identity.server.v) {
        const struct integrity_status own = integrity_execute_query(s, gs, &m.query);
        survivors_on_integrity_status(gs, id, &own);
    } else if (s->now.ns >= v->poll_at.ns) {
        integrity_send(s, id, gs->group, &m);
    }
    return r->probe.has_ended ? r->state : INTEGRITY_ABSENT;
}

static void schedule_next_poll(const struct server *s, struct survivor_verification *v)
{
    if (s->now.ns >= v->poll_at.ns) v->poll_at.ns = s->now.ns + POLL_MS * NS_PER_MS;
}

/* ---- MODE raft, MODE primary and the meta shard ---- */

/* Sets `ids` to the replicas that remain after the membership change and must be verified. Returns
 * their number. */
static uint32_t list_survivors(const struct meta *m, const struct meta_shard *record,
                               struct server_id ids[2 * META_REPLICAS_MAX])
{
    uint32_t n = 0;

    if (record->group.v != META_GROUP) return meta_shard_list_members(record, ids);
    for (uint32_t i = 0; i < m->n_servers; i++)
        if (m->servers[i]->state == SERVER_ACTIVE) ids[n++] = m->servers[i]->id;
    return n;
}

/* Returns the worst poll_scrubbed_state() of the reachable survivors, or INTEGRITY_ABSENT if
 * there is none. */
static enum integrity_state worst_survivor_state(struct server *s, struct group_state *gs,
                                                 struct survivor_verification *v,
                                                 const struct meta_shard *record)
{
    enum integrity_state worst = INTEGRITY_HEALTHY;
    struct server_id ids[2 * META_REPLICAS_MAX];
    const uint32_t n = list_survivors(&s->meta, record, ids);
    bool any = false;

    for (uint32_t i = 0; i < n; i++) {
        const struct server_id id = ids[i];
        if (id.v != s->identity.server.v && !outage_has_recent_contact(s, id)) continue;
        const enum integrity_state state = poll_scrubbed_state(s, gs, v, id);
        if (state > worst) worst = state;
        any = true;
    }
    schedule_next_poll(s, v);
    return any ? worst : INTEGRITY_ABSENT;
}

/* Starts or continues the digest comparison. When it ends, discards the cached health of the
 * remaining replicas, because the comparison may have changed that health. */
static void compare_survivor_digests(struct server *s, struct group_state *gs,
                                     struct survivor_verification *v)
{
    struct integrity_tracker *tracker = gs->controller->integrity;

    if (v->comparison_number == 0) {
        v->comparison_number = tracker->status.comparisons_started + 1;
        v->compare_deadline.ns = s->now.ns + COMPARE_MS * NS_PER_MS +
                                 COMPARE_SCRUB_FACTOR * (s->now.ns - v->started_at.ns);
    }
    if (tracker->status.comparisons_started < v->comparison_number) {
        tracker->wants_comparison = true;
        group_state_mark_dirty(s, gs);
    }
    if (tracker->status.comparisons_ended < v->comparison_number &&
        s->now.ns < v->compare_deadline.ns)
        return;
    v->has_compared = true;
    for (uint32_t i = 0; i < v->n_replicas; i++)
        v->replicas[i].state = INTEGRITY_ABSENT;
}

static enum integrity_state verify_raft_survivors(struct server *s, struct group_state *gs,
                                                  struct survivor_verification *v,
                                                  const struct meta_shard *record)
{
    const enum integrity_state worst = worst_survivor_state(s, gs, v, record);

    if (v->has_compared || worst > INTEGRITY_DISPUTED) return worst;
    compare_survivor_digests(s, gs, v);
    return INTEGRITY_ABSENT;
}

/* ---- MODE multi and MODE paxos ---- */

/* The local replica is corrupt, but is meant to remain after the membership change. Withdraws it
 * from the shard once a scrub has shown that a leaving replica is healthy. */
static void withdraw_corrupt_survivor(struct server *s, struct group_state *gs,
                                      const struct meta_shard *record)
{
    struct survivor_verification *v = get_verification(s, gs, record);
    const struct meta_command withdraw = {.kind = META_COMMAND_WITHDRAW,
                                          .group = record->group,
                                          .server = s->identity.server,
                                          .version = record->version};
    bool has_healthy = false;

    if (s->now.ns < v->poll_at.ns) return;
    for (uint8_t i = 0; i < record->n_old; i++)
        if (is_usable_leaving_replica(s, gs, record, record->old[i]) &&
            outage_may_send_request(s, record->old[i]))
            has_healthy |= poll_scrubbed_state(s, gs, v, record->old[i]) == INTEGRITY_HEALTHY;
    schedule_next_poll(s, v);
    if (has_healthy && s->phase == PHASE_RUNNING) (void)controller_send_meta_command(s, &withdraw);
}

/* ---- all modes ---- */

bool survivors_are_verified(struct server *s, struct group_state *gs,
                            const struct meta_shard *record)
{
    if (!must_verify_survivors(s, gs, record) || IS_MUTANT(s->config.mutant, survivor_unverified))
        return true;
    struct survivor_verification *v = get_verification(s, gs, record);
    if (v->has_ended) return true;
    enum integrity_state state = shard_has_capability(gs->shard, CAPABILITY_DIGEST_COMPARISON)
                                     ? verify_raft_survivors(s, gs, v, record)
                                     : poll_scrubbed_state(s, gs, v, s->identity.server);

    /* Treat a rebuilt replica that already has all data as healthy, because its rebuild formally
     * ends only after this membership change. */
    if (state == INTEGRITY_REBUILDING && shard_integrity(gs->shard) == INTEGRITY_HEALTHY)
        state = INTEGRITY_HEALTHY;
    /* Report the verification's state only if all servers support that. An older server would
     * misread the report as a refusal of writes. */
    if (s->meta.cluster.feature_level >= META_FEATURE_SURVIVORS &&
        s->now.ns >= v->started_at.ns + REPORT_AFTER_MS * NS_PER_MS)
        shard_set_survivor_state(gs->shard, state);
    /* A drained server may stay for long, so do not keep polling. */
    v->has_ended = record->group.v == META_GROUP && state == INTEGRITY_HEALTHY;
    return state == INTEGRITY_HEALTHY;
}

void survivors_advance_verification(struct server *s, struct group_state *gs,
                                    const struct meta_shard *record)
{
    /* The operator may stop a drained server before removing it, so do not wait for the removal. */
    if (gs->group.v == META_GROUP && record != NULL && group_state_is_leader(gs))
        (void)survivors_are_verified(s, gs, record);
    const struct integrity_tracker *tracker = gs->controller->integrity;
    if (LIKELY(tracker == NULL)) return;
    const bool is_needed = gs->shard != NULL && gs->controller->retire_phase == RETIRE_NONE &&
                           record != NULL && must_verify_survivors(s, gs, record);
    if (is_needed && shard_has_capability(gs->shard, CAPABILITY_WITHDRAWAL) &&
        integrity_needs_repair(shard_integrity(gs->shard)) &&
        survivors_have_leaving_source(s, gs)) {
        withdraw_corrupt_survivor(s, gs, record);
    } else if (tracker->verification != NULL) {
        if (!tracker->verification->has_ended) group_state_mark_active(s, gs);
        if (is_needed &&
            tracker->verification->version == membership_change_version(&s->meta, record) &&
            group_state_is_leader(gs))
            return;
        survivors_free(s, gs);
        if (gs->shard != NULL) shard_set_survivor_state(gs->shard, INTEGRITY_HEALTHY);
    }
}
