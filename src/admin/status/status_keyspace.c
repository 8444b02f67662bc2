/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the entries of "keyspaces" and "shards" in /api/status. */
#include <stdio.h>
#include <string.h>

#include "admin/admin.h"
#include "admin/health/threshold.h"
#include "admin/status/status_state.h"
#include "base/json.h"
#include "base/minmax.h"
#include "meta/record.h"

enum {
    ALL_SHARDS_MAX = 48, /* A cluster with more shards lists only the unhealthy ones. */
    SHARDS_LISTED_MAX = 200,
    POLICY_TEXT_MAX = 1024,
};

/* ---- the policy ---- */

/* Appends the fields of KEYSPACE INFO to an object, so that the two cannot differ. */
static void put_policy(struct server *s, const struct meta_keyspace *k, struct buf *out)
{
    const struct bytes args[] = {BYTES_OF("KEYSPACE"), BYTES_OF("INFO"), meta_text_bytes(&k->name)};
    struct buf resp = buf_new(s->mem);
    struct bytes name, text;
    int64_t number;

    meta_eval_keyspace_command(&s->meta, NULL, args, 3, NULL, &(struct reply){&resp, 2});
    struct cursor in = cursor_of(buf_bytes(&resp));
    const bool is_map = reply_read_header(&in, '*', &number);
    while (is_map && reply_read_bulk(&in, &name)) {
        json_add_text(out, NULL, name);
        buf_put_u8(out, ':');
        if (reply_read_bulk(&in, &text))
            json_put_text(out, (struct bytes){text.at, min_u64(text.len, POLICY_TEXT_MAX)});
        else if (reply_read_header(&in, ':', &number))
            json_add_int(out, NULL, number);
        else
            json_add_null(out, NULL);
    }
    buf_free(&resp);
}

/* Returns how many replicas of `shard` have a write when the client gets OK. */
static uint32_t count_acked_replicas(const struct policy *p, const struct meta_shard *shard)
{
    if (policy_has_capability(p, CAPABILITY_MERGES_WRITES)) return 1;
    if (!policy_replies_before_commit(p)) return shard->n_voters / 2u + 1;
    const uint32_t counted = shard->n_voters +
                             (p->failover == FAILOVER_MANUAL ? shard->n_learners : 0u);
    return p->ack == ACK_ALL || p->ack >= counted ? counted : p->ack + 1u;
}

static const char *describe_crash_loss(const struct policy *p, uint32_t replicas, uint32_t acks,
                                       bool synced)
{
    if (replicas == 1)
        return synced ? "Nothing, but the data has only one copy."
                      : "Nothing if the process crashes. A power failure loses about the "
                        "last second of writes.";
    if (policy_has_capability(p, CAPABILITY_MERGES_WRITES))
        return synced ? "Nothing, but the server's unreplicated writes are missing until "
                        "it restarts."
                      : "Unreplicated writes are missing until the server restarts. A "
                        "power failure loses those of about the last second.";
    if (acks == 1 && p->failover == FAILOVER_MANUAL && synced)
        return "Nothing if the primary restarts. A forced failover loses the writes that "
               "no follower has.";
    if (acks == 1) return "The primary's writes that no follower has received yet.";
    return synced ? "Nothing that was acknowledged."
                  : "Nothing that was acknowledged, unless several servers lose power "
                    "together.";
}

/* Appends the policy, and what the policy guarantees with the current replicas. */
static void put_guarantee(struct server *s, const struct meta_keyspace *k, struct buf *out)
{
    const struct policy p = k == NULL ? policy_default(MODE_RAFT) : k->policy;
    const struct meta_shard *shard = meta_keyspace_shard_at(&s->meta, k == NULL ? 0 : k->id, 0);
    const bool synced = p.durability != DURABILITY_MEMORY ||
                        BY_MODE(policy_column(&p), !policy_replies_before_commit(&p), false, true);
    /* A keyspace that is being created has no shards yet. */
    const struct meta_shard planned = {.n_voters = p.replicas};
    char text[64];

    if (shard == NULL) shard = &planned;
    const bool counts_learners = policy_has_single_voter(&p);
    const uint32_t replicas = shard->n_voters + (counts_learners ? shard->n_learners : 0u);
    const uint32_t acks = count_acked_replicas(&p, shard);
    snprintf(text, sizeof text,
             synced ? "on %u disk%s before OK" : "in the memory of %u server%s before OK", acks,
             acks == 1 ? "" : "s");
    json_add_str(out, "mode", policy_mode_name(p.mode));
    json_open(out, "policy", '{');
    if (k != NULL) put_policy(s, k, out);
    json_close(out, '}');
    json_add_str(out, "guarantee", text);
    json_add_str(out, "crash_loses", describe_crash_loss(&p, replicas, acks, synced));
    json_add_uint(out, "replicas", replicas);
    json_add_uint(out, "acks", acks);
    json_add_bool(out, "synced", synced);
    json_add_uint(out, "shards", k == NULL ? 1 : p.shards);
}

/* ---- the replicas ---- */

enum replica_role {
    ROLE_NONE = -1,
    ROLE_LEADER,
    ROLE_FOLLOWER,
    ROLE_LEARNER,
    ROLE_CANDIDATE,
    ROLE_REPLICA,
    ROLE_LOST,
    ROLE_COUNT
};
static const char *const role_names[ROLE_COUNT] = {"leader",    "follower", "learner",
                                                   "candidate", "replica",  "lost"};

/* One server's replica of the current shard, and the server's totals for the keyspace. */
struct server_replica_state {
    const struct report_row *row;
    enum replica_role role;
    uint64_t lag;
    uint32_t role_counts[ROLE_COUNT];
};

struct keyspace_view {
    struct server *s;
    const struct gather *g;
    struct server_replica_state *servers; /* In the order of g->parts. */
    /* The sums over the shards, and the largest lag of any replica. */
    uint64_t keys, conflicts, lag;
    bool is_key_count_partial; /* A shard has no reachable replica. */
    bool needs_diagnosis; /* The current shard may have a problem besides unreachable servers. */
};

static enum replica_role determine_replica_role(const struct meta_shard *shard,
                                                const struct gather_part *part,
                                                const struct report_row *row, struct term newest)
{
    static const enum replica_role roles[REPORT_ROLE_END] = {
        [REPORT_LEADER] = ROLE_LEADER,   [REPORT_FOLLOWER] = ROLE_FOLLOWER,
        [REPORT_LEARNER] = ROLE_LEARNER, [REPORT_CANDIDATE] = ROLE_CANDIDATE,
        [REPORT_SITE] = ROLE_REPLICA,    [REPORT_ACCEPTOR] = ROLE_REPLICA};

    /* Show a leader of an older term as a follower, because that leader has been replaced. */
    if (row != NULL && row->role == REPORT_LEADER && row->term.v < newest.v) return ROLE_FOLLOWER;
    if (row != NULL) return roles[row->role];
    if (shard->group.v != META_GROUP && !meta_shard_has_member(shard, part->server))
        return ROLE_NONE;
    /* If the server replied but did not report this replica, the server is about to create the
     * replica, so show a learner. */
    return part->state == PART_RECEIVED ? ROLE_LEARNER : ROLE_LOST;
}

/* Adds what a MODE multi replica reports about the writes that the other replicas are missing.
 * Returns the replica's number of conflicts. */
static uint64_t add_multi_backlog(struct keyspace_view *v, const struct report_row *row)
{
    struct report_site site;
    struct report_peer_progress send;

    if (row->role != REPORT_SITE || !report_decode_site(row->mode_stats, &site)) return 0;
    v->needs_diagnosis |= site.oldest_tombstone_ms >= THRESHOLD_tombstone_age_ms;
    while (report_next_peer_progress(&site, &send)) {
        const struct gather_part *to = gather_find_part(v->g, send.to);
        if (to == NULL || send.missing_writes == REPORT_UNKNOWN) continue;
        struct server_replica_state *h = &v->servers[to - v->g->parts];
        if (send.missing_writes > h->lag) h->lag = send.missing_writes;
    }
    return site.conflicts;
}

/* Fills in v->servers for one shard, and adds the shard to the totals. Returns whether
 * the shard is healthy. */
static bool add_shard_to_view(struct keyspace_view *v, const struct meta_shard *shard)
{
    uint64_t commit = 0, keys = 0, conflicts = 0;
    struct term newest = {0};
    bool healthy = true, serves = false, reported = false;

    v->needs_diagnosis = !shard->settled;
    for (uint32_t i = 0; i < v->g->n_parts; i++) {
        const struct report_row *row = gather_find_row(&v->g->parts[i], shard->group);
        v->servers[i].row = row;
        v->servers[i].lag = 0;
        if (row == NULL) continue;
        commit = max_u64(commit, row->commit.v);
        if (row->role == REPORT_LEADER) newest.v = max_u64(newest.v, row->term.v);
    }
    for (uint32_t i = 0; i < v->g->n_parts; i++) {
        struct server_replica_state *h = &v->servers[i];
        h->role = determine_replica_role(shard, &v->g->parts[i], h->row, newest);
        if (h->role != ROLE_NONE) h->role_counts[h->role]++;
        if (h->row == NULL) continue;
        reported = true;
        serves = serves || h->role == ROLE_LEADER || h->role == ROLE_REPLICA;
        if (h->role == ROLE_LEADER || newest.v == 0) keys = max_u64(keys, h->row->keys);
        if (h->role != ROLE_REPLICA && commit > h->row->applied.v)
            h->lag = commit - h->row->applied.v;
        conflicts = max_u64(conflicts, add_multi_backlog(v, h->row));
    }
    for (uint32_t i = 0; i < v->g->n_parts; i++) {
        const struct server_replica_state *h = &v->servers[i];
        if (h->role == ROLE_NONE) continue;
        v->lag = max_u64(v->lag, h->lag);
        const bool works = h->row != NULL && h->row->problem.len == 0 &&
                           h->lag < THRESHOLD_replica_lag_entries;
        healthy = healthy && works;
        v->needs_diagnosis |= !works && h->role != ROLE_LOST;
    }
    v->keys += keys;
    v->conflicts += conflicts;
    v->is_key_count_partial = v->is_key_count_partial || !reported;
    return healthy && serves;
}

static const char *server_name_at(const struct server *s, const struct gather *g, uint32_t i)
{
    const struct meta_server *server = meta_server(&s->meta, g->parts[i].server);

    return server == NULL ? NULL : server->name.at;
}

/* Appends why the shard in v->servers is unhealthy. */
static void put_shard_problem(const struct keyspace_view *v, const struct meta_shard *shard,
                              struct buf *out)
{
    const struct health health = health_of_shard(v->s, v->g, shard);

    if (!health_is_limited_by_config(&health.row)) buf_putf(out, "%s", health.reason);
    for (uint32_t i = 0; i < v->g->n_parts && out->len == 0; i++) {
        const struct server_replica_state *h = &v->servers[i];
        const char *name = server_name_at(v->s, v->g, i);
        if (h->role == ROLE_NONE || name == NULL) continue;
        if (h->role == ROLE_LOST)
            buf_putf(out, "%s is unreachable", name);
        else if (h->row == NULL)
            buf_putf(out, "%s has not created its replica yet", name);
        else if (h->row->problem.len > 0)
            buf_putf(out, "%s reports: %.*s", name, BYTES_ARGS(h->row->problem));
        else if (h->lag >= THRESHOLD_replica_lag_entries)
            buf_putf(out, "%s lags by %llu log entries", name, (unsigned long long)h->lag);
    }
}

static void put_shard(const struct keyspace_view *v, const char *keyspace,
                      const struct meta_shard *shard, bool healthy, struct buf *out)
{
    struct buf problem = buf_new(v->s->mem);

    if (!healthy) put_shard_problem(v, shard, &problem);
    json_open(out, NULL, '{');
    json_add_str(out, "keyspace", keyspace);
    json_add_uint(out, "shard", shard->group.v);
    json_add_bool(out, "healthy", healthy);
    json_add_text(out, "problem", buf_bytes(&problem));
    json_open(out, "replicas", '{');
    for (uint32_t i = 0; i < v->g->n_parts; i++) {
        const struct server_replica_state *h = &v->servers[i];
        if (h->role == ROLE_NONE || server_name_at(v->s, v->g, i) == NULL) continue;
        json_open(out, server_name_at(v->s, v->g, i), '{');
        json_add_str(out, "role", role_names[h->role]);
        json_add_bool(out, "reachable", h->role != ROLE_LOST);
        json_add_int_or_null(out, "lag_entries", h->row != NULL || h->lag > 0, (int64_t)h->lag);
        json_close(out, '}');
    }
    buf_putf(out, "}}");
    buf_free(&problem);
}

static void put_placement(const struct keyspace_view *v, struct buf *out)
{
    static const uint32_t no_roles[ROLE_COUNT];

    json_open(out, "placement", '{');
    for (uint32_t i = 0; i < v->g->n_parts; i++) {
        const uint32_t *roles = v->servers[i].role_counts;
        if (server_name_at(v->s, v->g, i) == NULL || memcmp(roles, no_roles, sizeof no_roles) == 0)
            continue;
        json_open(out, server_name_at(v->s, v->g, i), '{');
        for (uint32_t role = 0; role < ROLE_COUNT; role++)
            json_add_uint(out, role_names[role], roles[role]);
        json_close(out, '}');
    }
    json_close(out, '}');
}

/* ---- the traffic ---- */

/* Reads one server's statistics for a keyspace. Returns false if they are unknown. */
static bool read_keyspace_stats(const struct gather_part *part, uint32_t keyspace,
                                struct status_keyspace *out)
{
    struct cursor in = cursor_of(buf_bytes(&part->records));
    struct status_record r;

    *out = (struct status_keyspace){0};
    if (!status_record_find(&in, STATUS_RECORD_SERVER, &r) || keyspace >= r.as.server.keyspaces_end)
        return false;
    while (status_record_find(&in, STATUS_RECORD_KEYSPACE, &r) && r.as.keyspace.id <= keyspace)
        if (r.as.keyspace.id == keyspace) *out = r.as.keyspace;
    return true;
}

static void put_traffic(const struct keyspace_view *v, uint32_t keyspace, struct buf *out)
{
    struct status_keyspace stats;
    uint64_t lag_ms = 0;

    json_open(out, "traffic", '{');
    for (uint32_t i = 0; i < v->g->n_parts; i++) {
        const char *name = server_name_at(v->s, v->g, i);
        if (name == NULL || !read_keyspace_stats(&v->g->parts[i], keyspace, &stats)) continue;
        lag_ms = max_u64(lag_ms, stats.lag_ms);
        json_open(out, name, '{');
        status_write_histogram_json(out, "reads", stats.reads);
        status_write_histogram_json(out, "writes", stats.writes);
        json_add_uint(out, "errors", stats.errors);
        json_add_uint(out, "conflicts", stats.conflicts);
        json_close(out, '}');
    }
    json_close(out, '}');
    json_add_uint(out, "lag_ms", lag_ms);
}

/* ---- the keyspace ---- */

/* Appends a number from a row, or null if the number is unknown. */
static void put_number(struct buf *out, const char *name, struct bytes row, const char *field)
{
    json_add_int_or_null(out, name, fact_number(row, field) >= 0, fact_number(row, field));
}

static void put_usage(struct bytes info, struct buf *out)
{
    const int64_t limit = fact_number(info, "data_limit");

    put_number(out, "data_bytes", info, "data_size");
    json_add_int_or_null(out, "data_limit_bytes", fact_number(info, "data_size") >= 0 && limit > 0,
                         limit);
    json_add_int(out, "evicted_keys", max_i64(fact_number(info, "evicted_keys"), 0));
}

static void put_mirror(struct bytes info, struct buf *out)
{
    if (fact_is(info, "mirror_state", "")) {
        json_add_null(out, "mirror");
        return;
    }
    json_open(out, "mirror", '{');
    json_add_text(out, "state", fact_text(info, "mirror_state"));
    put_number(out, "snapshot_shards", info, "mirror_snapshot_shards");
    put_number(out, "lag_ms", info, "mirror_lag_ms");
    put_number(out, "contact_ms", info, "mirror_contact_ms");
    put_number(out, "stalest_shard", info, "mirror_stalest_shard");
    json_add_bool(out, "stopped", fact_number(info, "mirror_stopped") == 1);
    json_close(out, '}');
}

static void put_health(struct bytes health, struct buf *out)
{
    const struct verdict verdict = verdict_of_row(health);

    json_open(out, "health", '{');
    status_write_verdict_json(&verdict, out);
    json_add_bool(out, "readable", fact_number(health, "readable") == 1);
    json_add_bool(out, "writable", fact_number(health, "writable") == 1);
    put_number(out, "failures_tolerated", health, "failures_left");
    json_close(out, '}');
    json_open(out, "regions", '[');
    FOR_EACH_FACT (region, fact_find(health, "regions")) {
        json_open(out, NULL, '{');
        json_add_text(out, "name", fact_text(region, "name"));
        put_number(out, "replicas_wanted", region, "replicas_wanted");
        put_number(out, "replicas_missing", region, "replicas_missing");
        json_add_text(out, "if_lost", fact_text(region, "if_lost"));
        json_add_text(out, "if_lost_normally", fact_text(region, "if_lost_normally"));
        json_add_bool(out, "down", fact_number(region, "down") == 1);
        json_close(out, '}');
    }
    json_close(out, ']');
    put_number(out, "misplaced_shards", health, "misplaced_shards");
}

static void put_keyspace(const struct keyspace_view *v, const struct health *health,
                         const struct diagnosis_keyspace *facts, struct buf *out)
{
    json_open(out, NULL, '{');
    json_add_str(out, "name", health->row.name);
    put_guarantee(v->s, health->keyspace, out);
    json_add_int_or_null(out, "keys", !v->is_key_count_partial, (int64_t)v->keys);
    put_usage(facts->info, out);
    put_mirror(facts->info, out);
    put_health(facts->health, out);
    json_add_uint(out, "lag_entries", v->lag);
    json_add_uint(out, "conflicts", v->conflicts);
    put_placement(v, out);
    put_traffic(v, health->row.keyspace, out);
    json_close(out, '}');
}

void status_describe_keyspace(struct server *s, struct health_check *c, const struct health *health,
                              bool is_listed)
{
    const struct health_row *row = &health->row;
    struct keyspace_view v = {.s = s, .g = c->gather};
    struct status_lists *lists = &c->lists;
    struct diagnosis *d = &c->diagnosis;
    const struct meta_shard *shard;

    status_add_keyspace_facts(s, v.g, health, d);
    v.servers = mem_alloc_zeroed(s->mem, v.g->n_parts * sizeof *v.servers);
    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, row->keyspace, i)) != NULL;
         i++) {
        const bool healthy = add_shard_to_view(&v, shard);
        if (v.needs_diagnosis && lists->n_diagnosed_shards++ < SHARDS_LISTED_MAX)
            admin_reply_shard_rows(s, v.g, shard, &(struct reply){&d->replicas, 2});
        if (!is_listed || (healthy && s->meta.n_shards > ALL_SHARDS_MAX) ||
            lists->n_shards == SHARDS_LISTED_MAX)
            continue;
        put_shard(&v, row->name, shard, healthy, &lists->shards);
        lists->n_shards++;
    }
    if (is_listed) put_keyspace(&v, health, &d->keyspaces[d->n_keyspaces - 1], &lists->keyspaces);
    lists->n_keyspaces += is_listed;
    mem_free(s->mem, v.servers, v.g->n_parts * sizeof *v.servers);
}
