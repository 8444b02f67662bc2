/* SPDX-License-Identifier: Apache-2.0 */
/* Observes the cluster from this server and adds the changes to the event log
 * (context/event_log.h). Also writes /api/events.
 *
 * Joins, removals and keyspace changes are found by comparing the cluster metadata with
 * the names and states that this file saw last. That also works when a snapshot replaces
 * the metadata. */
#include <stdio.h>

#include "admin/admin.h"
#include "admin/status/status_state.h"
#include "base/hash.h"
#include "base/json.h"
#include "base/minmax.h"
#include "meta/record.h"
#include "meta/region_option.h"
#include "meta/reshard.h"
#include "peer/clock_sync.h"
#include "peer/links.h"
#include "replication/raft/raft.h"
#include "shard/shard.h"

enum {
    /* A server counts as down after this long, so that a reconnect is not an event. */
    DOWN_AFTER_MS = 1000,
    /* Elections within this time are logged as one event. */
    ELECTIONS_MS = 1000,
    ELECTIONS_MS_PER_SERVER = 20,
    /* If one server wins elections in more keyspaces than this, one event covers all. */
    ELECTION_KEYSPACES_LISTED = 2,
};

struct known_keyspace {
    char name[META_NAME_MAX + 1];
    uint64_t policy_hash;
};

static const struct bytes no_name = {NULL, 0};

/* Removes and frees the entries of `map` for which `drop` returns true. */
static void remove_matching_entries(struct server *s, struct hmap *map, size_t entry_bytes,
                                    bool (*drop)(struct server *s, uint32_t id, void *entry))
{
    struct buf ids = buf_new(s->mem);
    uint64_t at = 0, id;
    void *entry;

    while (hmap_next(map, &at, &id, &entry))
        if (drop(s, (uint32_t)id, entry)) buf_put_u64(&ids, id);
    for (size_t i = 0; i < ids.len; i += sizeof id)
        mem_free(s->mem, hmap_remove(map, load_u64le(ids.at + i)), entry_bytes);
    buf_free(&ids);
}

static bool is_logging_events(const struct server *s)
{
    return s->admin->status->timeline.started_at.ms != 0;
}

/* ---- changes of the cluster metadata ---- */

static void log_server_change(struct server *s, const struct meta_server *server)
{
    static const char *const states[] = {[SERVER_ACTIVE] = "is active again",
                                         [SERVER_LEAVING] = "is being removed",
                                         [SERVER_DRAINING] = "is being drained"};
    struct status_member *m = status_get_member(s, server->id);
    const struct bytes name = meta_text_bytes(&server->name);

    if (m->state == 0) {
        snprintf(m->name, sizeof m->name, "%.*s", META_NAME_MAX, server->name.at);
        if (is_logging_events(s))
            event_log_add(s, CLUSTER_EVENT_JOINED, name, no_name, "%s joined the cluster", m->name);
    } else if (m->state != server->state && is_logging_events(s)) {
        event_log_add(s,
                      server->state == SERVER_ACTIVE ? CLUSTER_EVENT_JOINED : CLUSTER_EVENT_LEAVING,
                      name, no_name, "%s %s", m->name, states[server->state]);
    }
    m->state = server->state;
}

static bool log_if_server_removed(struct server *s, uint32_t id, void *entry)
{
    struct status_member *m = entry;

    if (!meta_server_was_removed(&s->meta, (struct server_id){id})) return false;
    if (m->state != 0 && is_logging_events(s))
        event_log_add(s, CLUSTER_EVENT_REMOVED, bytes_of_str(m->name), no_name,
                      "%s was removed from the cluster", m->name);
    buf_free(&m->profile);
    return true;
}

static void log_keyspace_change(struct server *s, const struct meta_keyspace *k,
                                struct buf *scratch)
{
    struct hmap *keyspaces = &s->admin->status->timeline.keyspaces;
    struct known_keyspace *known = hmap_find(keyspaces, k->id);
    const bool is_new = known == NULL;

    if (is_new && k->state != KEYSPACE_ACTIVE) return;
    scratch->len = 0;
    policy_encode(scratch, &k->policy);
    policy_encode_extension(scratch, &k->policy);
    regions_encode(scratch, &k->policy);
    const uint64_t hash = hash64(buf_bytes(scratch));
    if (is_new) {
        known = mem_alloc_zeroed(s->mem, sizeof *known);
        snprintf(known->name, sizeof known->name, "%.*s", META_NAME_MAX, k->name.at);
        hmap_put(keyspaces, k->id, known);
    } else if (known->policy_hash == hash) {
        return;
    }
    known->policy_hash = hash;
    if (!is_logging_events(s)) return;
    scratch->len = 0;
    policy_print(scratch, &k->policy);
    event_log_add(s, is_new ? CLUSTER_EVENT_KEYSPACE_CREATED : CLUSTER_EVENT_KEYSPACE_ALTERED,
                  no_name, meta_text_bytes(&k->name), "Keyspace %s was %s %.*s", known->name,
                  is_new ? "created with" : "changed to", (int)scratch->len,
                  (const char *)scratch->at);
}

static bool log_if_keyspace_dropped(struct server *s, uint32_t id, void *entry)
{
    const struct known_keyspace *known = entry;

    if (meta_keyspace(&s->meta, id) != NULL) return false;
    if (is_logging_events(s))
        event_log_add(s, CLUSTER_EVENT_KEYSPACE_DROPPED, no_name, bytes_of_str(known->name),
                      "Keyspace %s was dropped", known->name);
    return true;
}

void timeline_log_meta_changes(struct server *s)
{
    struct status_state *status = s->admin->status;
    struct buf scratch = buf_new(s->mem);

    status->timeline.meta_version = s->meta.version_non_shard;
    remove_matching_entries(s, &s->admin->members, sizeof(struct status_member),
                            log_if_server_removed);
    remove_matching_entries(s, &status->timeline.keyspaces, sizeof(struct known_keyspace),
                            log_if_keyspace_dropped);
    for (uint32_t i = 0; i < s->meta.n_servers; i++)
        log_server_change(s, s->meta.servers[i]);
    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++)
        log_keyspace_change(s, s->meta.keyspaces[i], &scratch);
    buf_free(&scratch);
}

/* Starts logging once the metadata is up to date, or once the wait for that is over. */
static void start_event_logging(struct server *s)
{
    struct status_state *status = s->admin->status;
    const struct shard *meta = server_find_replica(s, (struct group_id){META_GROUP});
    const struct raft_info info = meta == NULL ? (struct raft_info){0} : shard_raft_status(meta);
    const bool is_current = info.leader.v != 0 && info.applied.v >= info.leader_last.v &&
                            info.applied.v == info.last.v;

    if (!is_current && s->now.ns < status->awake_since.ns + STATUS_STARTUP_MS * NS_PER_MS) return;
    status->timeline.started_at = s->wall;
    event_log_add(s, CLUSTER_EVENT_RESTARTED, bytes_of_str(s->identity.name), no_name,
                  "%s started with version %s", s->identity.name, s->config.version);
}

/* ---- reachability ---- */

static void observe_server_up(struct server *s, const struct peer *p, struct status_member *m)
{
    const struct bytes name = bytes_of_str(m->name);

    if (m->incarnation.v != 0 && m->incarnation.v != p->incarnation.v)
        event_log_add(s, CLUSTER_EVENT_RESTARTED, name, no_name, "%s restarted", m->name);
    else if (m->logged_reachability == MEMBER_DOWN)
        event_log_add(s, CLUSTER_EVENT_SERVER_UP, name, no_name, "%s is reachable from %s again",
                      m->name, s->identity.name);
    m->logged_reachability = MEMBER_UP;
    m->incarnation = p->incarnation;
    m->missing_since.ns = 0;
}

static void observe_server_down(struct server *s, const struct peer *p, struct status_member *m)
{
    const struct instant awake = s->admin->status->awake_since;
    const uint64_t wait_ms = m->logged_reachability == MEMBER_UP ? DOWN_AFTER_MS
                                                                 : STATUS_STARTUP_MS;
    char text[3 * META_NAME_MAX];

    if (m->missing_since.ns < awake.ns) m->missing_since = s->now;
    if (m->logged_reachability == MEMBER_DOWN ||
        s->now.ns < m->missing_since.ns + wait_ms * NS_PER_MS)
        return;
    /* A hang is detected only seconds after the server's last reply, so give the event the time of
     * that reply if possible. */
    const bool knows_start = p != NULL && p->last_reply_at.ns > awake.ns &&
                             p->last_reply_at.ns + DOWN_AFTER_MS * NS_PER_MS < m->missing_since.ns;
    const struct instant start = knows_start ? p->last_reply_at : m->missing_since;
    snprintf(text, sizeof text, "%s is unreachable from %s", m->name, s->identity.name);
    event_log_add_copy(s, &(struct cluster_event){
                              .kind = CLUSTER_EVENT_SERVER_DOWN,
                              .time = {s->wall.ms - (int64_t)((s->now.ns - start.ns) / NS_PER_MS)},
                              .server = bytes_of_str(m->name),
                              .text = bytes_of_str(text)});
    m->logged_reachability = MEMBER_DOWN;
}

/* Logs the servers that went down or came back, and returns a hash of the servers'
 * reachability, links and clocks. */
static uint64_t observe_servers(struct server *s)
{
    uint64_t conditions = 0;

    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        struct status_member *m = status_get_member(s, id);
        const struct peer *p = peer_find(s, id);
        const bool up = p != NULL && admin_is_server_up(s, id);
        conditions = conditions * 31 + up + 2u * clock_sync_is_skewed(s, id);
        if (id.v == s->identity.server.v) continue;
        if (up) {
            conditions = conditions * 31 + p->broken_links.len + p->incarnation.v +
                         links_relay_between(s, s->identity.server, id).v;
            observe_server_up(s, p, m);
        } else {
            observe_server_down(s, p, m);
        }
    }
    return conditions;
}

static void observe_memory_limit(struct server *s)
{
    struct timeline *t = &s->admin->status->timeline;
    const bool full = (s->route->throttle.pressure & PRESSURE_FULL) != 0;

    if (full == t->memory_full) return;
    t->memory_full = full;
    event_log_add(s, full ? CLUSTER_EVENT_MEMORY_FULL : CLUSTER_EVENT_MEMORY_AVAILABLE,
                  bytes_of_str(s->identity.name), no_name,
                  full ? "%s reached its memory limit and refuses writes that add data"
                       : "%s is below its memory limit again",
                  s->identity.name);
}

/* ---- elections ---- */

/* The elections that one server has won since the last election event. */
struct won_elections {
    struct server_id leader;
    /* The first keyspaces in which the server has won, and the number of shards in each. */
    uint32_t keyspaces[ELECTION_KEYSPACES_LISTED], shards[ELECTION_KEYSPACES_LISTED];
    uint32_t n_keyspaces, other_shards;
    bool includes_meta;
};

static struct won_elections *get_won_elections(struct timeline *t, struct server_id leader)
{
    struct won_elections *all = (struct won_elections *)(void *)t->elections.at;

    for (size_t i = 0; i < t->elections.len / sizeof *all; i++)
        if (all[i].leader.v == leader.v) return &all[i];
    struct won_elections *added = (void *)buf_extend(&t->elections, sizeof *added);
    *added = (struct won_elections){.leader = leader};
    return added;
}

void status_on_leader_elected(struct server *s, struct group_id group, struct server_id leader)
{
    struct timeline *t = &s->admin->status->timeline;
    const struct meta_shard *shard = meta_shard(&s->meta, group);
    uint32_t i = 0;

    status_schedule_health_check(s);
    /* The hidden shards of a resharding serve no clients. */
    if (shard == NULL || meta_reshard_is_staged(&s->meta, shard)) return;
    /* Log another server's election only if that server is too old to report it. Newer versions
     * send their own elections to all servers, even those without a replica. */
    if (leader.v != s->identity.server.v &&
        (!is_logging_events(s) || peer_feature_level(s, leader) >= REPORT_STATUS_FEATURE))
        return;
    if (t->elections.len == 0) {
        t->elected_at = s->wall;
        /* Every server receives every event, so a larger cluster collects for longer. */
        const uint64_t batch_ms = max_u64(s->meta.n_servers * ELECTIONS_MS_PER_SERVER,
                                          ELECTIONS_MS);
        t->elections_log_at.ns = s->now.ns + batch_ms * NS_PER_MS;
    }
    struct won_elections *e = get_won_elections(t, leader);
    if (group.v == META_GROUP) {
        e->includes_meta = true;
        return;
    }
    while (i < e->n_keyspaces && e->keyspaces[i] != shard->keyspace)
        i++;
    if (i == ELECTION_KEYSPACES_LISTED) {
        e->other_shards++;
        return;
    }
    if (i == e->n_keyspaces) e->keyspaces[e->n_keyspaces++] = shard->keyspace;
    e->shards[i]++;
}

/* Appends the separator before part `i` of a list with `n` parts. */
static void put_separator(struct buf *out, uint32_t i, uint32_t n)
{
    buf_putf(out, "%s", i == 0 ? " " : i + 1 == n ? " and " : ", ");
}

/* Logs an event such as "s1 became the leader of 120 shards of orders and the cluster
 * metadata". */
static void log_elections(struct server *s, const struct won_elections *e)
{
    const uint32_t n_parts = e->n_keyspaces + (e->other_shards > 0) + e->includes_meta;
    const char *leader = meta_server_name(&s->meta, e->leader);
    struct buf text = buf_new(s->mem);
    struct bytes keyspace = BYTES_OF(HEALTH_META_NAME);

    buf_putf(&text, "%s became the leader of", leader);
    for (uint32_t i = 0; i < e->n_keyspaces; i++) {
        const struct meta_keyspace *k = meta_keyspace(&s->meta, e->keyspaces[i]);
        keyspace = k == NULL ? no_name : meta_text_bytes(&k->name);
        put_separator(&text, i, n_parts);
        if (k != NULL && k->policy.shards > 1)
            buf_putf(&text, "%u shard%s of ", e->shards[i], e->shards[i] == 1 ? "" : "s");
        buf_putf(&text, "%s", k == NULL ? "a dropped keyspace" : k->name.at);
    }
    if (e->other_shards > 0) {
        put_separator(&text, e->n_keyspaces, n_parts);
        buf_putf(&text, "%u more shard%s", e->other_shards, e->other_shards == 1 ? "" : "s");
    }
    if (e->includes_meta) {
        put_separator(&text, n_parts - 1, n_parts);
        buf_putf(&text, "the cluster metadata");
    }
    event_log_add_copy(s,
                       &(struct cluster_event){.kind = e->leader.v == s->identity.server.v
                                                           ? CLUSTER_EVENT_ELECTED
                                                           : CLUSTER_EVENT_ELECTION_SEEN,
                                               .time = s->admin->status->timeline.elected_at,
                                               .server = bytes_of_str(leader),
                                               .keyspace = e->n_keyspaces > 1 ? no_name : keyspace,
                                               .text = buf_bytes(&text)});
    buf_free(&text);
}

/* ---- periodic work ---- */

void timeline_tick(struct server *s)
{
    struct timeline *t = &s->admin->status->timeline;
    const struct won_elections *elections = (const struct won_elections *)(void *)t->elections.at;

    if (!is_logging_events(s)) start_event_logging(s);
    observe_memory_limit(s);
    const uint64_t conditions = observe_servers(s) * 31 + s->meta.version + t->memory_full +
                                (uint64_t)s->wal_errno + (uint64_t)s->store_errno +
                                s->is_low_on_space;
    if (conditions != t->conditions_hash) status_schedule_health_check(s);
    t->conditions_hash = conditions;
    if (s->now.ns < t->elections_log_at.ns && s->phase != PHASE_STOPPING) return;
    for (size_t i = 0; i < t->elections.len / sizeof *elections; i++)
        log_elections(s, &elections[i]);
    buf_free(&t->elections);
}

void timeline_free(struct server *s)
{
    struct status_state *status = s->admin->status;
    struct status_member *m;
    struct known_keyspace *k;

    for (uint64_t at = 0; (m = hmap_next_value(&s->admin->members, &at)) != NULL;) {
        buf_free(&m->profile);
        mem_free(s->mem, m, sizeof *m);
    }
    for (uint64_t at = 0; (k = hmap_next_value(&status->timeline.keyspaces, &at)) != NULL;)
        mem_free(s->mem, k, sizeof *k);
    hmap_free(&s->admin->members);
    hmap_free(&status->timeline.keyspaces);
    buf_free(&status->timeline.elections);
}

/* ---- /api/events ---- */

static void put_event_json(struct server *s, const struct cluster_event *e, struct buf *out)
{
    const struct cluster_event_type *type = cluster_event_type(e->kind);
    struct buf text = buf_new(s->mem);
    char until[UTC_TEXT_MAX];

    buf_put(&text, e->text.at, e->text.len);
    if (e->merged > 0)
        buf_putf(&text, " (and %llu similar event%s until %s)", (unsigned long long)e->merged,
                 e->merged == 1 ? "" : "s", timestamp_format_time(e->until, s->wall, until));
    json_open(out, NULL, '{');
    json_add_uint(out, "id", e->id);
    json_add_int(out, "time_ms", e->time.ms);
    json_add_str(out, "kind", type->name);
    json_add_str(out, "severity", type->severity);
    json_add_text_or_null(out, "server", e->server);
    json_add_text_or_null(out, "keyspace", e->keyspace);
    json_add_text(out, "text", buf_bytes(&text));
    json_add_uint(out, "merged", e->merged);
    json_close(out, '}');
    buf_free(&text);
}

void status_write_events_document(struct server *s, uint64_t after_id, struct buf *out)
{
    const struct event_log *log = event_log_ensure(s);

    buf_putf(out, "{\"run_id\":\"%016llx%016llx%08x\"", (unsigned long long)s->identity.cluster.v,
             (unsigned long long)s->incarnation.v, s->identity.server.v);
    json_open(out, "events", '[');
    for (uint32_t i = 0; i < log->n; i++)
        if (log->at[i]->id > after_id) put_event_json(s, log->at[i], out);
    buf_putf(out, "]}\n");
}
