/* SPDX-License-Identifier: Apache-2.0 */
/* Decides how long a replica that has moved away keeps its log. See former_replica.h. */
#include "controller/retention/former_replica.h"

#include "base/mutation.h"
#include "feed/feed.h"
#include "meta/withdrawal.h"
#include "replication/raft/raft.h"
#include "shard/replica/corruption.h"

enum {
    CHECK_INTERVAL_MS = 1000,
    READER_WAIT_MS = 60000,   /* How long after its last read an unregistered reader is expected. */
    RESTART_WAIT_MS = 120000, /* How long an unreachable server with a needed log may take. */
};

/* Returns the shard's record if the local replica is no member of that shard, or else NULL. */
static const struct meta_shard *find_left_shard(const struct server *s,
                                                const struct group_state *gs)
{
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);

    if (gs->shard == NULL || gs->group.v == META_GROUP || record == NULL) return NULL;
    return meta_shard_has_member(record, s->identity.server) ? NULL : record;
}

/* Returns the time from which a job or a recent reader needs the group's log, or 0. */
static int64_t needed_since_ms(const struct server *s, struct group_id group)
{
    const int64_t job_ms = s->controller->retention->since_ms,
                  read_ms = feed_last_read_ms(s, group);

    if (job_ms != 0 || s->meta.cluster.feature_level < META_FEATURE_REGISTRATION) return job_ms;
    return !s->is_low_on_space && read_ms <= s->wall.ms && s->wall.ms - read_ms < READER_WAIT_MS
               ? read_ms
               : 0;
}

static bool is_log_needed(const struct server *s, const struct group_state *gs)
{
    const struct retention *r = s->controller->retention;
    const struct replica_retention *log = &gs->controller->retention;
    const struct meta_shard *record = find_left_shard(s, gs);
    const int64_t since_ms = record != NULL ? needed_since_ms(s, gs->group) : 0;

    if (since_ms == 0 || r->is_over_limit || gs->is_being_deleted ||
        IS_MUTANT(s->config.mutant, moved_log_dropped))
        return false;
    /* See former_replica_delays_paxos_move(). */
    if (shard_has_capability(gs->shard, CAPABILITY_QUORUM_READS)) return false;
    if (feed_has_snapshot(s, gs->group)) return true;
    if (log->members_since_ms != 0 && log->members_since_ms <= since_ms) return false;
    if (log->stopped_ms != 0 && log->stopped_ms <= since_ms) return false;
    const struct raft_info info = shard_raft_status(gs->shard);
    return !info.is_diverged && term_epoch(info.last_term) >= record->epoch &&
           !shard_is_corrupt(gs->shard) && wal_first_index(s->wal, gs->group).v != 0;
}

bool former_replica_must_stay(struct server *s, struct group_state *gs)
{
    struct replica_retention *log = &gs->controller->retention;

    if (!is_log_needed(s, gs)) return false;
    if (log->stopped_ms == 0) log->stopped_ms = s->wall.ms;
    s->controller->retention->is_tracking_replicas = true;
    return true;
}

bool former_replica_delays_removal(const struct server *s, struct server_id id)
{
    const struct retention *r = s->controller->retention;

    if (r->since_ms == 0 || hmap_find(&r->removable, id.v) != NULL) return false;
    return controller_is_server_alive(s, id) ||
           (hmap_find(&r->needed, id.v) != NULL &&
            s->now.ns - peer_last_contact(s, id).ns < RESTART_WAIT_MS * NS_PER_MS);
}

static void query_members(struct server *s, const struct meta_shard *record)
{
    struct server_id ids[2 * META_REPLICAS_MAX];

    for (uint32_t i = 0, n = meta_shard_list_members(record, ids); i < n; i++)
        retention_send(s, ids[i], record->group, RETENTION_QUERY_LOG, BYTES_OF(""));
}

static bool has_reachable_leaving_member(const struct server *s, const struct meta_shard *record)
{
    for (uint8_t i = 0; i < record->n_old; i++)
        if (!meta_shard_has_member(record, record->old[i]) &&
            !meta_is_replica_withdrawn(record, record->old[i]) &&
            controller_is_server_alive(s, record->old[i]))
            return true;
    return false;
}

bool former_replica_delays_paxos_move(struct server *s, struct group_state *gs,
                                      const struct meta_shard *record)
{
    const struct retention *r = s->controller->retention;
    struct replica_retention *log = &gs->controller->retention;

    if (r->since_ms == 0 || r->is_over_limit || !has_reachable_leaving_member(s, record) ||
        IS_MUTANT(s->config.mutant, moved_log_dropped))
        return false;
    if (log->delayed_version != record->version) {
        log->delayed_version = record->version;
        log->delayed_ms = s->wall.ms;
        log->members_since_ms = 0;
    }
    if ((log->since_ms != 0 && log->since_ms <= r->since_ms) ||
        (log->members_since_ms != 0 && log->members_since_ms <= r->since_ms))
        return false;
    query_members(s, record);
    return r->since_ms <= log->delayed_ms && s->wall.ms >= log->delayed_ms &&
           s->wall.ms < log->delayed_ms + RESTART_WAIT_MS;
}

/* ---- messages ---- */

static void record_leaving_server(struct server *s, struct server_id id, uint8_t kind)
{
    struct retention *r = s->controller->retention;

    if (meta_server(&s->meta, id) != NULL)
        (void)hmap_put(kind == RETENTION_REMOVABLE ? &r->removable : &r->needed, id.v, r);
}

static void reply_log_since(struct server *s, const struct group_state *gs, struct server_id to)
{
    uint8_t since[sizeof(uint64_t)];

    if (group_state_replica(gs) == NULL || gs->controller->retention.since_ms == 0) return;
    store_u64le(since, (uint64_t)gs->controller->retention.since_ms);
    retention_send(s, to, gs->group, RETENTION_LOG_SINCE, (struct bytes){since, sizeof since});
}

bool former_replica_on_message(struct server *s, const struct peer_message *message)
{
    struct group_state *gs = server_group_state_find(s, message->group);
    struct cursor in = cursor_of(message->body);
    int64_t since_ms;
    uint8_t kind;

    if (!get_u8(&in, &kind)) return false;
    if (kind == RETENTION_REMOVABLE || kind == RETENTION_NEEDED) {
        record_leaving_server(s, message->from, kind);
    } else if (kind == RETENTION_QUERY_LOG) {
        reply_log_since(s, gs, message->from);
    } else if (kind != RETENTION_LOG_SINCE || !get_timestamp(&in, &since_ms)) {
        return false;
    } else if (gs != NULL && gs->shard != NULL) {
        int64_t *oldest = &gs->controller->retention.members_since_ms;
        if (*oldest == 0 || since_ms < *oldest) *oldest = since_ms;
    }
    return cursor_remaining(&in) == 0;
}

/* ---- the periodic check ---- */

static void log_retention_once(struct server *s, struct group_state *gs)
{
    const struct registration *oldest = registration_find_oldest(&s->controller->retention->latest);

    if (gs->controller->retention.is_logged || oldest == NULL) return;
    gs->controller->retention.is_logged = true;
    server_log(s, LOG_INFO,
               "keeping the moved replica of shard %u until %s '%s' has read its log; "
               "BACKUP UNREGISTER ends the wait",
               gs->group.v, registration_kind_name(oldest), oldest->name.at);
}

/* Returns whether the group has a local replica that is no member, and whose log is needed. */
static bool check_replica(struct server *s, struct group_state *gs)
{
    struct replica_retention *log = &gs->controller->retention;
    const struct meta_shard *record = find_left_shard(s, gs);

    if (gs->controller->retire_phase == RETIRE_WAIT_FOR_IO) group_state_mark_dirty(s, gs);
    if (record == NULL) log->members_since_ms = 0;
    if (record == NULL || !is_log_needed(s, gs)) return false;
    query_members(s, record);
    if (log->stopped_ms != 0 && log->members_since_ms != 0) log_retention_once(s, gs);
    return true;
}

static bool is_ready_for_removal(const struct server *s, struct server_id id)
{
    const struct meta_server *server = meta_server(&s->meta, id);

    return server != NULL && server->state == SERVER_LEAVING &&
           meta_count_server_replicas(&s->meta, id) == 0;
}

/* Removes the servers that have left the cluster or were activated again. */
static void prune_leaving_servers(const struct server *s, struct hmap *servers)
{
    uint64_t at = 0, id;
    void *unused;

    while (hmap_next(servers, &at, &id, &unused)) {
        if (is_ready_for_removal(s, (struct server_id){(uint32_t)id})) continue;
        (void)hmap_remove(servers, id);
        at = 0;
    }
}

/* If this server is leaving, reports to the meta leader whether it may be removed. */
static void report_if_leaving(struct server *s, bool has_needed_log)
{
    const struct group_state *meta = server_group_state_find(s, (struct group_id){META_GROUP});
    const enum retention_message_kind kind = has_needed_log ? RETENTION_NEEDED
                                                            : RETENTION_REMOVABLE;

    if (group_state_replica(meta) == NULL || !is_ready_for_removal(s, s->identity.server)) return;
    record_leaving_server(s, s->identity.server, (uint8_t)kind);
    retention_send(s, shard_leader(meta->shard), meta->group, kind, BYTES_OF(""));
}

void former_replicas_check(struct server *s)
{
    struct retention *r = s->controller->retention;
    bool has_needed_log = false;

    if (!r->is_tracking_replicas || s->now.ns < r->check_replicas_at.ns) return;
    r->check_replicas_at.ns = s->now.ns + CHECK_INTERVAL_MS * NS_PER_MS;
    r->n_former_replicas = 0;
    for (uint32_t i = 0; i < s->n_groups; i++) {
        if (!check_replica(s, s->all_groups[i])) continue;
        has_needed_log = true;
        r->n_former_replicas += s->all_groups[i]->controller->retention.stopped_ms != 0;
    }
    prune_leaving_servers(s, &r->removable);
    prune_leaving_servers(s, &r->needed);
    report_if_leaving(s, has_needed_log);
}
