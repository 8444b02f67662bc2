/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps this server's copy of the cluster metadata current, and moves the cluster toward
 * the state that the metadata describes.
 *
 * Every server applies the meta shard's log and creates the replicas that the metadata
 * places on it. The meta leader chooses each shard's target membership (meta_plan()).
 * Each shard's leader moves the Raft membership toward that target (meta_next_config()).
 * All of them act only on committed metadata. */
#include "controller/controller.h"
#include "controller/integrity.h"
#include "controller/mutant_settings.h"
#include "controller/users.h"
#include "meta/default_eviction.h"
#include "meta/functions.h"
#include "meta/region_option.h"
#include "meta/users.h"
#include "meta/withdrawal.h"
#include "peer/clocks.h"
#include "peer/probe.h"
#include "shard/corruption.h"
#include "shard/evict/limit.h"

enum {
    PLAN_MS = 200,
    ALIVE_MS = 3000,
    CAUGHT_UP_ENTRIES = 1000,
    /* Leadership returns to a preferred leader only after that server has been connected
     * for this long. Only a few shards move per LEAD_EVERY_MS, so that a restart causes
     * no burst of transfers. */
    LEAD_STEADY_MS = 5000,
    LEAD_EVERY_MS = 1000,
    /* The number of leadership transfers allowed per LEAD_EVERY_MS is 1 plus the number
     * of shards divided by this value, so that thousands of shards are balanced as
     * quickly as hundreds. */
    SHARDS_EACH_LEAD = 32,
};

/* ---- the in-memory metadata ---- */

void reconcile_refuse_newer(struct server *s)
{
    server_exit(s, 1,
                "the cluster metadata was written by a newer version of sennit, and this "
                "version supports at most feature level %u; start the newer version",
                s->config.feature);
}

void reconcile_effect(void *ctx, const struct effect *e)
{
    struct server *s = ctx;
    if (users_apply_effect(s, e)) return;
    if (!meta_apply(&s->meta, e) || !meta_function_apply(s->scripts, e))
        reconcile_refuse_newer(s);
    keyspaces_note(s, e);
}

void reconcile_reset(void *ctx)
{
    struct server *s = ctx;
    s->controller->meta_rebuild = true;
}

static void learn_servers(struct server *s, const struct meta *view);

/* Discards metadata that lacks a corrupt record. Acting on it could delete replicas or let
 * clients in without a password. The server waits for a snapshot instead. */
static void discard_partial_view(struct server *s, struct group_state *gs)
{
    server_log(s, LOG_ERROR,
               "corrupt cluster metadata: this server accepts no clients until another "
               "server has repaired it; see docs/operations/integrity.md");
    store_halt(shard_store(gs->shard));
    learn_servers(s, &s->meta);
    meta_free(&s->meta);
    meta_init(&s->meta, s->mem, s->config.feature);
    group_state_touch(s, gs);
}

void reconcile_rebuild(struct server *s)
{
    struct group_state *gs = server_group_state_find(s, (struct group_id){META_GROUP});
    s->controller->meta_rebuild = false;
    if (gs == NULL || gs->shard == NULL) return;
    const uint64_t version = s->meta.version;
    functions_clear(&s->scripts->functions);
    meta_free(&s->meta);
    meta_init(&s->meta, s->mem, s->config.feature);
    struct store *store = shard_store(gs->shard);
    struct key_place from = {0}, at;
    uint32_t skip = 0;
    struct bytes key;
    struct item item;
    while (store_walk(store, from, skip, &at, &key, &item)) {
        const struct effect e = {
            .kind = EFFECT_PUT, .type = item.type, .key = key, .value = item.value};
        reconcile_effect(s, &e);
        skip = at.v == from.v ? skip + 1 : 1;
        from = at;
    }
    if (shard_is_corrupt(gs->shard)) discard_partial_view(s, gs);
    s->meta.version += version + 1;
    s->meta.version_others = s->meta.version_keyspaces = s->meta.version;
    /* Any metadata record may have changed in the rebuild, so force a new comparison of
     * the local replicas with the metadata. */
    s->controller->meta_seen = 0;
}

struct log_index reconcile_known(const struct server *s)
{
    const struct group_state *gs = server_group_state_find(s,
                                                           (struct group_id){META_GROUP});

    if (gs == NULL || gs->shard == NULL) return (struct log_index){0};
    return shard_applied(gs->shard);
}

/* ---- local replicas ---- */

/* Returns the replication settings for a replica of a MODE multi shard. */
static struct causal_config causal_config_of(const struct server *s)
{
    return (struct causal_config){
        .start = s->incarnation.v,
        .beat_ns = SEC_NS,
        .ask_ns = 100 * MS_NS,
        .seen_ns = 5 * MS_NS,
        .resend_ns = SEC_NS,
        .ahead_us_max = (int64_t)s->config.limits.max_clock_skew_ms * 2000 + 1000000,
        .flight_bytes_max = 8 << 20,
        .message_bytes_max = 256 << 10,
        .mark_entries = 1024,
    };
}

/* Returns the settings for a replica of a MODE paxos shard. */
static struct paxos_config paxos_config_of(struct server *s)
{
    return (struct paxos_config){
        .self = s->identity.server,
        .seed = prng_next(&s->prng),
        .resend_ns = 100 * MS_NS,
        .pause_ns = MS_NS,
    };
}

struct shard_config reconcile_shard_config(struct server *s, struct group_id group)
{
    const struct server_limits *l = &s->config.limits;
    const bool meta = group.v == META_GROUP;
    /* A checkpoint is normally written in parts, and replaying the log completes a partly
     * written checkpoint. Write checkpoints in one piece where no replay can do that:
     * during `sennit recover`, and for the meta shard, whose store is read before the log
     * is replayed. */
    const bool whole = meta || s->config.recover != RECOVER_NOT;
    s->transfer_rate.bytes_per_s = l->transfer_bytes_per_s;
    struct shard_config c = {
        .rate = &s->transfer_rate,
        .counts = &keyspace_stats_of_group(s, group)->shards,
        .work = &s->work,
        .budget = &s->site_budget,
        .notifications = meta ? NULL : &s->notifications,
        .scripts = s->scripts,
        .meta = &s->meta,
        .group = group,
        .self = s->identity.server,
        .kv = s->config.kv,
        .mem = s->mem,
        /* The meta shard needs no read cache, because s->meta already keeps the cluster
         * metadata in memory. */
        .kept = meta ? NULL : &s->kept,
        .checkpoint_part_keys = whole ? 0 : l->checkpoint_part_keys,
        .table_bytes_max = l->table_bytes_max,
        .log_keep_bytes = l->wal_keep_bytes,
        .snapshot_piece_bytes = 128 * 1024,
        .snapshot_pieces_max = 8,
        .snapshot_range_bytes = l->snapshot_range_bytes,
        .snapshot_small_bytes = l->snapshot_small_bytes,
        .dedup_max = l->dedup_max,
        .dedup_keep_ns = l->dedup_keep_ns,
        .on_effect = meta ? reconcile_effect : NULL,
        .on_reset = meta ? reconcile_reset : NULL,
        .ctx = s,
        .clock_skew_ms = (int64_t)l->max_clock_skew_ms,
        .causal = causal_config_of(s),
        .paxos = paxos_config_of(s),
        .raft =
            {
                .self = s->identity.server,
                .election_ns = l->election_ns,
                .heartbeat_ns = l->heartbeat_ns,
                .rtts = &s->rtts,
                .backpressure = peers_backpressure(s, group),
                .idle_after_ns = l->idle_after_ns,
                .spread = group.v,
                .drift_ns = l->drift_ns,
                .append_entries_max = l->append_entries_max,
                .append_bytes_max = l->append_bytes_max,
                .inflight_max = 64,
                .inflight_bytes_max = 8 << 20,
                .uncommitted_bytes_max = l->uncommitted_bytes_max,
                .log_bytes_max = l->log_cache_bytes,
                .seed = prng_next(&s->prng),
                .mem = s->mem,
                .boot = s->config.boot,
            },
    };
    mutant_settings_apply(&c, s->config.mutant);
    return c;
}

static bool is_in(const struct server_id *ids, uint32_t n, struct server_id id)
{
    for (uint32_t i = 0; i < n; i++)
        if (ids[i].v == id.v) return true;
    return false;
}

static bool placed_here(const struct server *s, const struct meta_shard *target)
{
    return meta_server_has(target, s->identity.server);
}

const struct policy *reconcile_policy(const struct server *s,
                                      const struct meta_shard *target)
{
    const struct meta_keyspace *k = meta_keyspace(&s->meta, target->keyspace);
    return k == NULL ? NULL : &k->policy;
}

/* Returns the initial Raft membership of a new group. In MODE multi and MODE paxos, this
 * server is the only member. */
static struct raft_config first_config(const struct server *s,
                                       const struct meta_shard *target)
{
    const bool alone = meta_has_sites(&s->meta, target);
    struct raft_config c = {.n_voters = alone ? 1 : target->n_voters};

    c.rules = meta_rules(reconcile_policy(s, target), c.n_voters);
    for (uint32_t i = 0; i < c.n_voters; i++)
        c.voters[i] = alone ? s->identity.server : target->voters[i];
    return c;
}

/* Returns whether this server is an initial voter of a shard whose Raft group is not yet
 * known to have started. Each initial voter creates the group independently, with
 * identical state. */
static bool begins(const struct server *s, const struct meta_shard *target)
{
    return target != NULL && meta_unborn(target) &&
           is_in(target->voters, target->n_voters, s->identity.server);
}

static void make_replica(struct server *s, struct group_id group,
                         const struct meta_shard *target)
{
    struct group_state *gs = server_group_state(s, group);
    if (gs->shard != NULL) return;
    const struct shard_config config = reconcile_shard_config(s, group);
    gs->shard = shard_new(&config, s->now);
    const bool first = !retire_return(s, gs) && begins(s, target);
    const bool is_site = target != NULL && meta_has_sites(&s->meta, target);
    if (is_site) shard_policy(gs->shard, reconcile_policy(s, target));
    if (first || is_site) {
        const struct raft_config members = first_config(s, target);
        shard_found(gs->shard, &members, target->epoch,
                    first && (is_site || target->founder.v == s->identity.server.v));
    }
    shard_begin(gs->shard, s->now);
    peers_tell(s, gs->shard);
    group_state_touch(s, gs);
}

static void learn_servers(struct server *s, const struct meta *view)
{
    for (uint32_t i = 0; i < view->n_servers; i++) {
        const struct meta_server *other = view->servers[i];
        if (other->id.v != s->identity.server.v) peer_learn(s, other->id, other->peer.at);
    }
}

/* Returns whether every entry in the local log of the meta shard has been applied. Only
 * then is a server that is missing from the metadata known not to be a member. */
static bool view_is_whole(const struct server *s)
{
    const struct group_state *gs = server_group_state_find(s,
                                                           (struct group_id){META_GROUP});
    if (gs == NULL || gs->shard == NULL || !s->meta.founded) return false;
    const struct raft_info info = shard_status(gs->shard);
    return info.applied.v == info.last.v;
}

/* Requests a checkpoint of the meta shard, so that after a restart this server knows the
 * metadata without contacting a leader. */
static void keep_view(struct server *s)
{
    struct group_state *gs = server_group_state_find(s, (struct group_id){META_GROUP});
    if (gs == NULL || gs->shard == NULL || !s->meta.founded) return;
    shard_want_checkpoint(gs->shard);
    group_state_touch(s, gs);
}

/* Reacts to a higher cluster feature level by disconnecting servers that do not support
 * the level. Such a server, restarted with an older version, would not understand the new
 * messages. */
static void follow_level(struct server *s)
{
    const uint32_t level = s->meta.cluster.feature;

    if (level == s->controller->feature_seen) return;
    if (s->controller->feature_seen != 0)
        server_log(s, LOG_INFO, "the cluster is now at feature level %u", level);
    s->controller->feature_seen = level;
    peers_refuse_old(s);
}

static void follow_changes(struct server *s)
{
    const uint64_t seen = s->controller->meta_seen;

    s->controller->meta_seen = s->meta.version;
    if (meta_was_removed(&s->meta, s->identity.server)) {
        s->removed = true;
        return;
    }
    keep_view(s);
    follow_level(s);
    keyspace_stats_follow(s);
    learn_servers(s, &s->meta);
    if (view_is_whole(s)) peers_forget_strangers(s);
    for (uint32_t i = 0; i < s->meta.n_shards; i++) {
        const struct meta_shard *target = s->meta.shards[i];
        const bool same = target->changed <= seen && s->meta.version_others <= seen;
        if (same && target->group.v != META_GROUP) continue;
        struct group_state *gs = server_group_state(s, target->group);
        if (gs->shard == NULL && placed_here(s, target))
            make_replica(s, target->group, target);
        if (meta_has_sites(&s->meta, target)) sites_follow(s, gs, target);
        if (gs->shard != NULL) shard_read_limit(gs->shard);
        group_state_retry(s, gs);
    }
    /* The metadata change may have moved keys between shards, so route the waiting
     * requests again. */
    for (uint32_t i = 0; i < s->n_slots; i++)
        if (s->all_groups[i]->route->request_queues != NULL)
            requests_group_on_iteration(s, s->all_groups[i]);
}

void reconcile_follow(struct server *s)
{
    functions_follow(s);
    users_follow(s);
    if (s->meta.version != s->controller->meta_seen) follow_changes(s);
    if (s->phase == PHASE_OPENING && s->users->are_known && !s->removed) {
        s->phase = PHASE_RUNNING;
        server_act(s, SERVER_READY);
    }
}

/* Learns server addresses from meta shard entries that are not yet known to be committed.
 * Waiting for the commit could deadlock, because committing needs a leader, and electing
 * a leader needs the addresses. A wrong address only causes a refused connection. */
static void learn_from_log(struct server *s, const struct group_state *gs)
{
    struct meta hint;
    const struct raft_info info = shard_status(gs->shard);
    meta_init(&hint, s->mem, s->config.feature);
    for (uint64_t i = info.applied.v + 1; i <= info.last.v; i++) {
        struct raft_entry entry;
        struct effect e;
        if (!raft_entry_at(shard_raft(gs->shard), (struct log_index){i}, &entry))
            continue;
        if (entry.kind != RAFT_COMMAND) continue;
        struct cursor in = entry_effects(entry.payload, NULL);
        while (effect_decode(&in, &e) == EFFECT_OK)
            if (!bytes_equal(e.key, META_USERS_KEY) && !meta_apply(&hint, &e)) break;
    }
    learn_servers(s, &hint);
    meta_free(&hint);
}

/* Unlike other replicas, the meta shard's replica is created unconditionally. The cluster
 * metadata normally says where replicas belong, but that metadata is read from this
 * replica. */
void reconcile_begin(struct server *s)
{
    struct group_state *gs = server_group_state(s, (struct group_id){META_GROUP});
    if (gs->shard == NULL) {
        struct meta_shard first = {.founder = {1}, .n_voters = 1};
        first.voters[0] = s->identity.server;
        make_replica(s, gs->group, s->identity.server.v == 1 ? &first : NULL);
    }
    reconcile_rebuild(s);
    s->scripts->functions_stale = true;
    learn_from_log(s, gs);
}

/* ---- the meta leader ---- */

static enum meta_health health_of(const struct server *s, struct server_id id)
{
    const uint64_t lost_ns = s->config.limits.replace_after_ns;
    const struct peer *p = peer_find(s, id);
    if (id.v == s->identity.server.v) return HEALTH_ALIVE;
    if (p != NULL && p->way != NULL && s->now.ns < p->heard.ns + ALIVE_MS * MS_NS)
        return HEALTH_ALIVE;
    return absence_ns(s, id) >= lost_ns ? HEALTH_LOST : HEALTH_SILENT;
}

bool reconcile_alive(const struct server *s, struct server_id id)
{
    return health_of(s, id) == HEALTH_ALIVE;
}

static enum meta_health judge_health(void *ctx, struct server_id id)
{
    return health_of(ctx, id);
}

static struct server_id judge_leader(void *ctx, struct group_id group)
{
    const struct group_state *gs = server_group_state_find(ctx, group);

    if (gs == NULL) return (struct server_id){0};
    return gs->shard != NULL ? shard_leader(gs->shard) : gs->route->hint;
}

static bool judge_unfit(void *ctx, struct server_id id)
{
    return clocks_off(ctx, id);
}

struct meta_judge reconcile_judge(struct server *s)
{
    const struct meta_region_bugs bugs = {
        .spills = s->config.mutant == MUTANT_region_spills,
        .all_vote = s->config.mutant == MUTANT_region_all_vote,
        .unspread = s->config.mutant == MUTANT_region_unspread,
        .home_kept = s->config.mutant == MUTANT_region_home_kept,
    };

    return (struct meta_judge){judge_health, judge_leader, s, judge_unfit, bugs};
}

static uint32_t speaks(void *ctx, struct server_id id)
{
    const struct server *s = ctx;
    const uint32_t its = peer_feature(s, id);
    if (s->config.mutant == MUTANT_absent_is_upgraded && its == 0)
        return s->config.feature;
    return its;
}

static void text_set(struct meta_text *t, struct bytes from)
{
    t->len = (uint8_t)(from.len < META_ADDRESS_MAX ? from.len : META_ADDRESS_MAX);
    if (t->len > 0) memcpy(t->at, from.at, t->len);
    t->at[t->len] = 0;
}

static void found_cluster(struct server *s, struct meta_change *change)
{
    struct meta_server self = {
        .id = s->identity.server, .state = SERVER_ACTIVE, .joined = s->incarnation};
    text_set(&self.name, bytes_of_str(s->identity.name));
    text_set(&self.client, s->config.advertise_client);
    text_set(&self.peer, s->config.advertise_peer);
    text_set(&self.zone, s->config.zone);
    if (s->config.feature >= META_FEATURE_REGIONS)
        text_set(&self.region, s->config.region);
    const struct probes *list = probes_of(s);
    const bool forms = list != NULL && s->config.mutant != MUTANT_init_serves_early;
    meta_found(change, s->identity.cluster, s->config.feature, forms ? list->n : 0, &self,
               s->config.limits.evict_policy);
}

static void plan(struct server *s)
{
    struct group_state *gs = server_group_state_find(s, (struct group_id){META_GROUP});
    if (gs == NULL || gs->shard == NULL || !shard_leads(gs->shard)) {
        s->controller->plans_since.ns = 0;
        return;
    }
    if (s->controller->plans_since.ns == 0) s->controller->plans_since = s->now;
    absence_report(s);
    /* Plan no metadata change while an earlier change is still uncommitted (staged). */
    if (store_has_staged(shard_store(gs->shard))) return;
    const struct meta_judge judge = reconcile_judge(s);
    struct buf effects = buf_new(s->mem);
    struct meta_change change = {&effects};
    if (!s->meta.founded)
        found_cluster(s, &change);
    else if (!closings_settle(s, &change) && !force_plan(s, &change) &&
             !meta_finish_forming(&s->meta, &judge, &change) &&
             !meta_returned(&s->meta, &judge, &change) &&
             !meta_raise(&s->meta, speaks, s, &change))
        (void)meta_plan(&s->meta, &judge, &s->controller->planner, &change);
    if (effects.len > 0) {
        struct shard_reply_condition condition;
        if (shard_propose_effects(gs->shard, buf_bytes(&effects), &condition) ==
            SHARD_TAKEN)
            group_state_touch(s, gs);
    }
    buf_free(&effects);
}

/* ---- reports to the meta leader ---- */

static void told(struct server *s, struct request *r, const struct forward_reply *reply,
                 enum error_code o)
{
    (void)r;
    (void)reply;
    /* Errors are ignored, because the callers of reconcile_tell() send their report again
     * until the cluster metadata reflects the report. */
    (void)o;
    s->controller->telling = false;
}

bool reconcile_tell(struct server *s, const struct meta_command *order)
{
    if (s->controller->telling) return false;
    struct request *r = request_meta_command(s, 2, order);
    s->controller->telling = true;
    r->done = told;
    request_submit(s, r);
    return true;
}

/* Reports this server's addresses, zone and region to the meta leader if they differ from
 * the metadata. */
static void tell_moved(struct server *s)
{
    struct buf effects = buf_new(s->mem);
    struct meta_change change = {&effects};
    const bool moved = meta_update_self(
        &s->meta, s->identity.server, s->config.advertise_client,
        s->config.advertise_peer, s->config.zone, &change);
    const bool region_differs = meta_update_region(&s->meta, s->identity.server,
                                                   s->config.region, &change);
    buf_free(&effects);
    if (!moved && !region_differs) return;

    const struct meta_command order = {.kind = moved ? META_COMMAND_MOVED
                                                     : META_COMMAND_REGION,
                                       .server = s->identity.server,
                                       .client = s->config.advertise_client,
                                       .peer = s->config.advertise_peer,
                                       .zone = s->config.zone,
                                       .region = s->config.region};
    (void)reconcile_tell(s, &order);
}

/* Returns whether all learners have received the shard's data. A learner is a member
 * before it has received anything, so membership alone does not show that. An unreachable
 * learner is waited for only if it is new. The learners of the meta shard, which are all
 * non-voting servers, are never waited for. */
static bool learners_are_filled(const struct server *s, const struct group_state *gs,
                                const struct raft_info *info)
{
    struct raft_peer peer;

    for (uint32_t i = 0; i < info->config.n_learners && gs->group.v != META_GROUP; i++) {
        const struct server_id id = info->config.learners[i];
        const bool known = raft_peer_of(shard_raft(gs->shard), id, &peer);
        if (known && peer.filling) return false;
        if (!reconcile_alive(s, id)) continue;
        if (!known || peer.snapshotting || peer.match.v < info->config_index.v)
            return false;
    }
    return true;
}

/* Sets `out` to the membership that the cluster metadata asks for in the local Raft
 * group. In MODE multi and MODE paxos, each replica is its own Raft group, so this server
 * is the only member. */
static void target_of(const struct server *s, const struct meta_shard *record,
                      const struct raft_info *info, struct meta_target *out)
{
    meta_target_of(&s->meta, record, out);
    if (!meta_has_sites(&s->meta, record)) return;
    out->version = info->config.version;
    out->n_voters = 1;
    out->voters[0] = s->identity.server;
    out->n_learners = 0;
}

/* Returns whether this server leads the group and the Raft membership matches the one
 * that the metadata `record` asks for. The replicas on all other servers are then no
 * longer needed. */
static bool has_arrived(struct server *s, struct group_state *gs,
                        const struct meta_shard *record)
{
    struct meta_target target;
    if (!group_state_leads(gs)) return false;
    const struct raft_info info = shard_status(gs->shard);
    target_of(s, record, &info, &target);
    return !info.joint && info.config_committed &&
           meta_config_is(&target, reconcile_policy(s, record), &info.config) &&
           (meta_has_sites(&s->meta, record) ? sites_have_settled(s, gs, record)
                                             : learners_are_filled(s, gs, &info));
}

static void tell_settled(struct server *s)
{
    struct meta_command o = {.kind = META_COMMAND_SETTLED};
    if (s->controller->telling) return;
    for (uint32_t i = 0; i < s->meta.n_shards && o.n_rows < META_COMMAND_ROWS_MAX; i++) {
        const struct meta_shard *target = s->meta.shards[i];
        if (target->settled) continue;
        if (!has_arrived(s, server_group_state_find(s, target->group), target)) continue;
        o.rows[o.n_rows++] = (struct meta_command_row){.group = target->group,
                                                       .version = target->version};
    }
    if (o.n_rows > 0) (void)reconcile_tell(s, &o);
}

/* ---- requests to the meta leader ---- */

/* Returns how long the member with this name has been unreachable, or 0 if unknown. */
static uint64_t absence_of(const struct server *s, struct bytes name)
{
    const struct meta_server *member = meta_server_named(&s->meta, name);

    if (s->config.mutant == MUTANT_replace_without_delay) return UINT64_MAX;
    if (member == NULL || s->controller->plans_since.ns == 0) return 0;
    return absence_ns(s, member->id);
}

/* Evaluates, on the meta leader, a server's request to join the cluster. Writes the
 * metadata updates to `change`, and the decision to `reply` as an encoded struct
 * joined. */
static void evaluate_join(struct server *s, const struct meta_command *o,
                          struct meta_change *change, struct reply *reply)
{
    const struct meta_judge judge = reconcile_judge(s);
    struct server_id id;
    struct buf why = buf_new(s->mem);
    const struct meta_joiner joiner = {
        .name = o->name,
        .client = o->client,
        .peer = o->peer,
        .zone = o->zone,
        .region = o->region,
        .incarnation = o->incarnation,
        .bug_same_id = s->config.mutant == MUTANT_same_id ||
                       s->config.mutant == MUTANT_replace_same_id,
        .replace_lost = o->kind == META_COMMAND_REJOIN || o->force != 0,
        .absent_ns = absence_of(s, o->name),
    };
    struct joined j = {.ok = meta_join(&s->meta, &judge, &joiner, change, &id, &why)};
    if (j.ok) {
        j.cluster = s->identity.cluster;
        j.server = id;
        server_log(s, LOG_INFO, "server '%.*s' is joining from %.*s with id %u",
                   (int)o->name.len, (const char *)o->name.at, (int)o->peer.len,
                   (const char *)o->peer.at, id.v);
    }
    j.text = buf_bytes(&why);
    joined_encode(reply->out, &j);
    buf_free(&why);
}

static void evaluate_command(struct server *s, const struct bytes *args, uint32_t n_args,
                             struct meta_change *change, struct reply *reply)
{
    const struct meta_judge judge = reconcile_judge(s);

    if (bytes_equal_nocase(args[0], "server"))
        meta_server_command(&s->meta, &judge, args, n_args, change, reply);
    else if (bytes_equal_nocase(args[0], "function"))
        meta_function_command(&s->meta, s->scripts, args, n_args, change, reply);
    else if (bytes_equal_nocase(args[0], "acl"))
        meta_users_command(&s->meta, buf_bytes(&s->users->committed), args, n_args,
                           change, reply);
    else
        meta_command(&s->meta, &judge, args, n_args, change, reply);
}

void reconcile_evaluate(struct server *s, struct server_id from, const struct bytes *args,
                        uint32_t n_args, struct meta_change *change, struct reply *reply)
{
    const struct meta_judge judge = reconcile_judge(s);
    struct meta_command o;

    if (!meta_command_decode(args, n_args, &o)) {
        reply_error(reply, "ERR cannot decode the meta command from another server");
        return;
    }
    switch (o.kind) {
    case META_COMMAND_NONE: evaluate_command(s, args, n_args, change, reply); return;
    case META_COMMAND_JOIN:
    case META_COMMAND_JOIN_REGION:
    case META_COMMAND_REJOIN: evaluate_join(s, &o, change, reply); return;
    case META_COMMAND_DATABASE:
        meta_database_make(&s->meta, &judge, o.databases[0], change, reply);
        return;
    case META_COMMAND_SWAP:
    case META_COMMAND_SWAP_MIRROR:
        meta_database_swap(&s->meta, o.databases, o.name, change, reply);
        return;
    case META_COMMAND_EVICT:
        meta_default_eviction_set(&s->meta, o.evict, change, reply);
        return;
    case META_COMMAND_FORCE:
    case META_COMMAND_HOME:
    case META_COMMAND_MOVE: force_evaluate(s, &o, change, reply); return;
    case META_COMMAND_MOVED:
        (void)meta_update_self(&s->meta, o.server, o.client, o.peer, o.zone, change);
        break;
    case META_COMMAND_REGION:
        (void)meta_update_region(&s->meta, o.server, o.region, change);
        break;
    case META_COMMAND_SETTLED:
        for (uint32_t i = 0; i < o.n_rows; i++)
            (void)meta_arrived(&s->meta, o.rows[i].group, o.rows[i].version, change);
        break;
    case META_COMMAND_PREFER:
        (void)meta_prefer(&s->meta, o.group, o.server, change);
        break;
    case META_COMMAND_WITHDRAW:
        (void)meta_withdraw(&s->meta, o.group, o.server, o.version,
                            s->config.mutant == MUTANT_partner_waits, change);
        break;
    case META_COMMAND_READMIT:
        (void)meta_readmit(&s->meta, o.group, o.server, o.version, change);
        break;
    case META_COMMAND_CLOSED:
        closings_report(s, from, &o);
        (void)closings_settle(s, change);
        break;
    case META_COMMAND_FENCED:
        for (uint32_t i = 0; i < o.n_rows; i++)
            force_report(s, o.server, &o.rows[i]);
        break;
    case META_COMMAND_KIND_END: check(false);
    }
    reply_ok(reply);
}

/* ---- the leader of each shard ---- */

struct catching {
    const struct server *server;
    const struct group_state *gs;
};

static bool caught_up(void *ctx, struct server_id id)
{
    const struct catching *c = ctx;
    if (id.v == c->server->identity.server.v) return true;
    struct raft_peer peer;
    const struct raft_info info = shard_status(c->gs->shard);
    return raft_peer_of(shard_raft(c->gs->shard), id, &peer) && peer.active &&
           !integrity_needs_repair(integrity_of_peer(c->server, c->gs, id)) &&
           !peer.needs_repair && !peer.snapshotting && peer.match.v > 0 &&
           peer.match.v + rtt_window(CAUGHT_UP_ENTRIES, RAFT_APPENDS_PER_SECOND,
                                     peer_rtt_ns(c->server, id)) >=
               info.last.v;
}

static bool filling(void *ctx, struct server_id id)
{
    const struct catching *c = ctx;
    struct raft_peer peer;

    return raft_peer_of(shard_raft(c->gs->shard), id, &peer) && peer.filling;
}

/* If the `target` membership does not have this leader as a voter, transfers leadership
 * to a caught-up voter that stays. Returns whether a transfer was started. If no voter is
 * ready, the remaining voters elect a leader after this server has left. */
static bool leave_lead(struct server *s, struct group_state *gs,
                       const struct meta_target *target, const struct raft_info *info)
{
    struct catching c = {s, gs};
    if (is_in(target->voters, target->n_voters, s->identity.server)) return false;
    for (uint32_t i = 0; i < target->n_voters; i++) {
        const struct server_id to = target->voters[i];
        if (!raft_members_has_voter(&info->config, to) || !caught_up(&c, to)) continue;
        shard_transfer(gs->shard, to, s->now);
        group_state_touch(s, gs);
        return true;
    }
    return false;
}

/* Callers need to call this function only for the groups that were processed in this
 * event loop iteration. Every event that can allow a membership change, including a
 * change to the shard's metadata record, causes the group to be processed. */
void reconcile_members(struct server *s, struct group_state *gs)
{
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);
    if (s->phase == PHASE_STOPPING || record == NULL) return;
    if (meta_has_sites(&s->meta, record)) sites_look(s, gs, record);
    if (!group_state_leads(gs)) return;
    const struct raft_info info = shard_status(gs->shard);
    if (info.joint || !info.config_committed || info.transferring) return;
    struct catching c = {s, gs};
    struct meta_target target;
    struct raft_config next;
    target_of(s, record, &info, &target);
    const struct policy *policy = reconcile_policy(s, record);
    const struct meta_seen seen = {caught_up, filling, &c};
    if (!meta_next_config(&target, policy, &info.config, &seen, &next)) return;
    if (leave_lead(s, gs, &target, &info)) return;
    shard_change_config(gs->shard, &next, s->now);
    group_state_touch(s, gs);
}

static bool can_lead(const struct server *s, const struct group_state *gs,
                     const struct raft_info *info, struct server_id id)
{
    const struct peer *p = peer_find(s, id);
    struct catching c = {s, gs};

    return p != NULL && p->way != NULL && !clocks_off(s, id) &&
           s->now.ns >= peer_way_since(p).ns + LEAD_STEADY_MS * MS_NS &&
           raft_members_has_voter(&info->config, id) && caught_up(&c, id);
}

/* Returns the voter that is ready to lead and is in the earliest region of REGIONS, if that
 * region comes before this server's. Otherwise returns 0. This needs no meta leader. */
static struct server_id lead_in_earlier_region(const struct server *s,
                                               const struct group_state *gs,
                                               const struct raft_info *info,
                                               const struct policy *policy)
{
    struct server_id found = {0};

    if (policy == NULL || s->config.mutant == MUTANT_region_leads_anywhere) return found;
    uint32_t best = regions_row(policy, meta_region_of(&s->meta, s->identity.server));
    for (uint32_t i = 0; i < info->config.n_voters && best > 0; i++) {
        const struct server_id id = info->config.voters[i];
        const uint32_t row = regions_row(policy, meta_region_of(&s->meta, id));
        if (row >= best || !can_lead(s, gs, info, id)) continue;
        best = row;
        found = id;
    }
    return found;
}

/* Returns the server to which this leader should transfer leadership now, or 0 for none.
 * Normally that is the preferred leader, or else a voter in an earlier region. While the local clock is wrong, any voter that
 * is ready qualifies. */
static struct server_id better_lead(const struct server *s, const struct group_state *gs)
{
    const struct server_id none = {0}, self = s->identity.server;
    if (!group_state_leads(gs)) return none;
    const struct meta_shard *target = meta_shard(&s->meta, gs->group);
    if (target == NULL || (target->lead.v == self.v && !clocks_off(s, self))) return none;
    const struct raft_info info = shard_status(gs->shard);
    if (info.joint || info.transferring) return none;
    if (can_lead(s, gs, &info, target->lead)) return target->lead;
    for (uint32_t i = 0; i < info.config.n_voters && clocks_off(s, self); i++)
        if (can_lead(s, gs, &info, info.config.voters[i])) return info.config.voters[i];
    return lead_in_earlier_region(s, gs, &info, reconcile_policy(s, target));
}

/* Transfers leadership of a few shards to their preferred leaders. */
static void balance_leads(struct server *s)
{
    uint32_t left = 1 + s->n_slots / SHARDS_EACH_LEAD;
    if (s->now.ns < s->controller->lead_at.ns) return;
    for (uint32_t i = 0; i < s->n_slots && left > 0; i++) {
        struct group_state *gs = s->all_groups[i];
        const struct server_id to = better_lead(s, gs);
        if (to.v == 0) continue;
        s->controller->lead_at.ns = s->now.ns + LEAD_EVERY_MS * MS_NS;
        shard_transfer(gs->shard, to, s->now);
        group_state_touch(s, gs);
        left--;
    }
}

void reconcile_on_iteration(struct server *s)
{
    if (s->controller->meta_rebuild) reconcile_rebuild(s);
    reconcile_follow(s);
    retire_on_iteration(s);
    if (s->now.ns < s->controller->plan_at.ns || s->phase == PHASE_STOPPING) return;
    s->controller->plan_at.ns = s->now.ns + PLAN_MS * MS_NS;
    plan(s);
    if (s->phase == PHASE_RUNNING) {
        tell_moved(s);
        force_on_iteration(s);
        tell_settled(s);
    }
    balance_leads(s);
}
