/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the metadata updates for each step of a resharding. See reshard_change.h. */
#include "meta/reshard_change.h"

#include "base/hash.h"
#include "meta/capability.h"
#include "meta/former_shard.h"
#include "meta/keyspace_shards.h"
#include "meta/placement_region.h"
#include "meta/record.h"
#include "meta/region_option.h"
#include "meta/reshard.h"
#include "meta/reshard_codec.h"

/* `sennit recover` advances the number of the sealing round by this much. A shard on the surviving
 * server may already be sealed for a round that is newer than the server's metadata. */
#define RECOVER_SKIPPED_ROUNDS (UINT64_C(1) << 32)

/* ---- starting ---- */

const struct meta_keyspace *meta_reshard_adopting_keyspace(const struct meta *m, struct bytes name)
{
    const bool adopts = meta_reshard_is_copying(m) && m->reshard.kind == RESHARD_ADOPT;

    return adopts && bytes_equal(meta_reshard_adopted_prefix(m), name) ? &m->planned : NULL;
}

bool meta_reject_if_resharding(const struct meta *m, uint32_t keyspace, struct reply *reply)
{
    if (!meta_reshard_is_copying(m) ||
        (keyspace != m->reshard.keyspace && keyspace != m->reshard.source))
        return false;
    reply_errorf(reply, error_by_code(ERROR_RESHARDING)->text, m->planned.name.at);
    return true;
}

struct server_id meta_reshard_find_awaited_replica(const struct meta *m,
                                                   const struct meta_observer *observer,
                                                   const struct meta_shard *source)
{
    struct server_id awaited = {0};
    uint32_t n_alive = 0;

    if (!meta_shard_is_leaderless(m, source)) return awaited;
    for (uint32_t i = 0; i < source->n_voters; i++)
        if (meta_is_alive(observer, source->voters[i]))
            n_alive++;
        else
            awaited = source->voters[i];
    if (meta_shard_has_capability(m, source, CAPABILITY_QUORUM_WRITES) &&
        n_alive > source->n_voters / 2u)
        awaited.v = 0;
    return awaited;
}

/* Returns whether a logical resharding from the keyspace `source` into `planned` may start, and
 * writes an error reply if not. */
static bool check_logical_can_begin(const struct meta *m, const struct meta_observer *observer,
                                    const struct meta_keyspace *source,
                                    const struct meta_keyspace *planned, struct reply *reply)
{
    const struct meta_shard *shard;

    if (source->policy.mirror || planned->policy.mirror) {
        reply_errorf(reply,
                     "BADPOLICY keyspace '%s' has MIRROR yes, so its keys can't move from or to "
                     "shards of MODE multi or paxos; finish the import or promote the mirror first",
                     source->policy.mirror ? source->name.at : planned->name.at);
        return false;
    }
    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(m, source->id, i)) != NULL; i++) {
        const struct server_id awaited = meta_reshard_find_awaited_replica(m, observer, shard);
        if (awaited.v == 0) continue;
        reply_errorf(reply,
                     "ERR server '%s' is unreachable, and may have writes of keyspace '%s' that "
                     "no other server has; start that server, or use SERVER REMOVE; nothing was "
                     "changed",
                     meta_server_name(m, awaited), source->name.at);
        return false;
    }
    return true;
}

/* Returns whether a resharding from the keyspace `source` into `planned` may start, and
 * writes an error reply if not. */
static bool check_reshard_can_begin(const struct meta *m, const struct meta_observer *observer,
                                    const struct meta_keyspace *source,
                                    const struct meta_keyspace *planned, struct reply *reply)
{
    const struct policy *p = &planned->policy;
    const bool adopts = source->id != planned->id;
    const bool is_logical = reshard_is_logical(&source->policy, p);
    const char *option = adopts                                         ? "ADOPT"
                         : source->policy.mode != p->mode && is_logical ? "changing MODE"
                                                                        : "changing SHARDS";

    if (is_logical && m->cluster.feature_level < META_FEATURE_LOGICAL_RESHARD)
        reply_errorf(reply,
                     "BADPOLICY %s requires MODE raft or primary until all servers run a version "
                     "that supports it in MODE multi and paxos",
                     option);
    else if (m->cluster.feature_level < META_FEATURE_RESHARD)
        reply_errorf(reply,
                     "BADPOLICY %s is not available until all servers run a version that "
                     "supports it",
                     option);
    else if (adopts && p->is_numbered_db)
        reply_error(reply, "BADPOLICY ADOPT can't be used with DATABASE, because such a "
                           "keyspace has no key prefix");
    else if (adopts && source->policy.mirror && !p->mirror)
        reply_error(reply, "BADPOLICY keyspace 'default' has MIRROR yes; finish the import "
                           "before you use ADOPT");
    else if (m->reshard.phase != RESHARD_IDLE)
        reply_errorf(reply, error_by_code(ERROR_RESHARDING)->text, m->planned.name.at);
    else if (source->state != KEYSPACE_ACTIVE)
        reply_errorf(reply, "ERR keyspace '%s' is still being created; try again", source->name.at);
    else if (!placement_has_home_server(m, p))
        reply_errorf(reply,
                     "BADPOLICY the home region '%s' has no active server for the new "
                     "shards; start one, or change REGIONS",
                     p->regions[0].name);
    else
        return !is_logical || check_logical_can_begin(m, observer, source, planned, reply);
    return false;
}

/* Returns the sending replica for a source: the first live voter, counting from voter `first`. The
 * caller varies `first`, to spread the work and to try another server after a failure. */
static struct server_id choose_sender(const struct meta *m, const struct meta_observer *observer,
                                      const struct meta_shard *source, uint32_t first)
{
    if (!meta_shard_is_leaderless(m, source)) return (struct server_id){0};
    check(source->n_voters > 0);
    for (uint32_t i = 0; i < source->n_voters; i++) {
        const struct server_id id = source->voters[(first + i) % source->n_voters];
        if (meta_is_alive(observer, id)) return id;
    }
    return source->voters[first % source->n_voters];
}

/* Stores `record` with a new staging keyspace and new destinations. `next_keyspace` is the
 * first unused keyspace id. */
static void begin_reshard_attempt(const struct meta *m, const struct meta_observer *observer,
                                  uint32_t next_keyspace, struct reshard_record *record,
                                  struct meta_change *out)
{
    struct meta_reshard *r = &record->reshard;
    struct meta_cluster cluster = m->cluster;
    struct server_id senders[POLICY_SHARDS_MAX];

    for (uint32_t i = 0; r->is_logical && i < r->sources.n; i++)
        senders[i] = choose_sender(m, observer, meta_shard(m, r->sources.at[i]), i + r->attempt);
    r->senders = senders;
    r->phase = RESHARD_COPYING;
    r->attempt++;
    r->staging = next_keyspace;
    r->destinations = (struct group_range){{cluster.next_group_id}, record->planned.policy.shards};
    check(next_keyspace < UINT32_MAX && cluster.next_group_id < UINT32_MAX - r->destinations.n);
    cluster.next_keyspace_id = next_keyspace + 1;
    cluster.next_group_id += r->destinations.n;
    record_put_cluster(out->effects, &cluster, false);
    reshard_record_put(out->effects, m, record);
    const struct meta_keyspace staging = reshard_staging_keyspace(record);
    keyspace_shards_create(m, observer, &staging, out);
    r->senders = NULL;
}

void meta_reshard_begin(const struct meta *m, const struct meta_observer *observer,
                        enum reshard_kind kind, const struct meta_keyspace *planned,
                        enum reshard_siblings siblings, struct meta_change *out,
                        struct reply *reply)
{
    struct reshard_record record = {.planned = *planned};
    struct group_id sources[POLICY_SHARDS_MAX];
    uint32_t next_keyspace = m->cluster.next_keyspace_id, n = 0;
    const struct meta_keyspace *source = meta_keyspace(m, kind == RESHARD_ADOPT ? KEYSPACE_DEFAULT
                                                                                : planned->id);
    const struct meta_shard *shard;

    if (kind == RESHARD_ADOPT) {
        record.planned.id = next_keyspace++;
        record.planned.state = KEYSPACE_CREATING;
    }
    if (!check_reshard_can_begin(m, observer, source, &record.planned, reply)) return;
    while (n < POLICY_SHARDS_MAX && (shard = meta_keyspace_shard_at(m, source->id, n)) != NULL)
        sources[n++] = shard->group;
    record.reshard = (struct meta_reshard){
        .id = next_keyspace, .kind = kind, .round = m->reshard.round, .sources = {sources, n}};
    if (reshard_is_logical(&source->policy, &planned->policy)) {
        record.reshard.is_logical = true;
        record.reshard.source_mode = source->policy.mode;
        record.reshard.siblings = siblings;
    }
    begin_reshard_attempt(m, observer, next_keyspace, &record, out);
    reply_int(reply,
              (int64_t)((uint64_t)record.reshard.id << RESHARD_REPLY_SHIFT | record.planned.id));
}

/* ---- rounds, restarts and cancellation ---- */

/* The version of a shard's record never falls, so the sum changes whenever one version does. */
static uint64_t sum_leaderless_source_versions(const struct meta *m)
{
    const struct meta_shard *source;
    uint64_t sum = 0;

    for (uint32_t i = 0; (source = meta_keyspace_shard_at(m, m->reshard.source, i)) != NULL; i++)
        if (meta_shard_is_leaderless(m, source)) sum += source->version;
    return sum;
}

bool meta_reshard_have_sources_changed(const struct meta *m)
{
    return m->reshard.source_versions != sum_leaderless_source_versions(m);
}

void meta_reshard_begin_seal_round(const struct meta *m, struct meta_change *out)
{
    struct reshard_record record = reshard_record_from_meta(m);

    check(m->reshard.phase == RESHARD_COPYING);
    record.reshard.phase = RESHARD_SEALING;
    record.reshard.round++;
    record.reshard.source_versions = sum_leaderless_source_versions(m);
    reshard_record_put(out->effects, m, &record);
}

void meta_reshard_abandon_round(const struct meta *m, struct meta_change *out)
{
    struct reshard_record record = reshard_record_from_meta(m);

    check(m->reshard.phase == RESHARD_SEALING);
    record.reshard.phase = RESHARD_COPYING;
    reshard_record_put(out->effects, m, &record);
}

static void drop_staged_shards(const struct meta *m, struct meta_change *out)
{
    if (m->staging.id != 0) keyspace_shards_delete(m, m->staging.id, out);
}

static struct reshard_record cancelled_record(const struct meta *m, enum reshard_failure cause)
{
    struct reshard_record record = reshard_record_from_meta(m);

    check(meta_reshard_is_copying(m));
    record.reshard.phase = RESHARD_IDLE;
    record.reshard.failure = cause;
    record.reshard.cancelled = true;
    return record;
}

void meta_reshard_cancel(const struct meta *m, enum reshard_failure cause, struct meta_change *out)
{
    const struct reshard_record record = cancelled_record(m, cause);

    drop_staged_shards(m, out);
    reshard_record_put(out->effects, m, &record);
}

static bool may_store_on_all_servers(const struct meta *m, const struct policy *p)
{
    for (uint32_t i = 0; p->n_regions > 0 && i < m->n_servers; i++)
        if (regions_find_row(p, meta_text_bytes(&m->servers[i]->region)) == p->n_regions)
            return false;
    return true;
}

void meta_reshard_cancel_for_key(const struct meta *m, enum reshard_failure cause,
                                 const struct failed_key *key, struct meta_change *out)
{
    struct reshard_record record = cancelled_record(m, cause);

    if (may_store_on_all_servers(m, &meta_keyspace(m, m->reshard.source)->policy))
        record.reshard.failed_key = *key;
    drop_staged_shards(m, out);
    reshard_record_put(out->effects, m, &record);
}

void meta_reshard_restart(const struct meta *m, const struct meta_observer *observer,
                          enum reshard_failure cause, struct meta_change *out)
{
    struct reshard_record record = reshard_record_from_meta(m);

    check(meta_reshard_is_copying(m));
    if (m->reshard.attempt >= RESHARD_ATTEMPTS_MAX ||
        !placement_has_home_server(m, &m->planned.policy)) {
        meta_reshard_cancel(m, cause, out);
        return;
    }
    record.reshard.failure = cause;
    drop_staged_shards(m, out);
    begin_reshard_attempt(m, observer, m->cluster.next_keyspace_id, &record, out);
}

void meta_reshard_recover(const struct meta *m, struct meta_change *out)
{
    if (m->cluster.feature_level < META_FEATURE_RESHARD) return;

    struct reshard_record record = reshard_record_from_meta(m);
    if (meta_reshard_is_copying(m)) {
        record = cancelled_record(m, RESHARD_FAILURE_RECOVER);
        drop_staged_shards(m, out);
    }
    keyspace_shards_delete(m, KEYSPACE_FORMER, out);
    record.reshard.round += RECOVER_SKIPPED_ROUNDS;
    reshard_record_put(out->effects, m, &record);
}

/* ---- the cutover ---- */

/* Returns whether any shard that cutover `c` filled or replaced still exists. Sessions need an
 * ADOPT for as long as its keyspace exists (route/request/source_positions.h). */
static bool is_cutover_in_use(const struct meta *m, const struct meta_cutover *c)
{
    if (c->kind == RESHARD_ADOPT && meta_keyspace(m, c->keyspace) != NULL) return true;
    for (uint32_t i = 0; c->kind == RESHARD_SHARDS && i < c->sources.n; i++)
        if (meta_shard(m, c->sources.at[i]) != NULL) return true;
    for (uint32_t i = 0; i < c->destinations.n; i++)
        if (meta_shard(m, (struct group_id){c->destinations.first.v + i}) != NULL) return true;
    return false;
}

/* Returns the highest epoch of the running resharding's source shards, for meta_cutover.epoch. */
static uint32_t max_source_epoch(const struct meta *m)
{
    const struct meta_shard *source;
    uint32_t epoch = 0;

    if (m->cluster.feature_level < META_FEATURE_CUTOVER_EPOCH) return 0;
    for (uint32_t i = 0; (source = meta_keyspace_shard_at(m, m->reshard.source, i)) != NULL; i++)
        if (source->epoch > epoch) epoch = source->epoch;
    return epoch;
}

/* Adds the running resharding to the history. Of the cutovers whose shards have been deleted, only
 * the newest RESHARD_HISTORY_MAX stay. */
static void add_cutover_to_history(const struct meta *m, struct meta_change *out)
{
    const struct meta_reshard *r = &m->reshard;
    const struct meta_cutover cutover = {
        .kind = r->kind,
        .keyspace = r->keyspace,
        .sources = r->sources,
        .destinations = r->destinations,
        .round = r->round,
        .epoch = max_source_epoch(m),
        .source_mode = r->source_mode,
        .destination_mode = r->is_logical ? m->planned.policy.mode : 0,
    };
    uint32_t n_unused = 0;

    for (uint32_t i = m->n_cutovers; i > 0; i--)
        if (!is_cutover_in_use(m, &m->cutovers[i - 1]) && ++n_unused > RESHARD_HISTORY_MAX)
            reshard_append_cutover_delete(out->effects, &m->cutovers[i - 1]);
    reshard_append_cutover_put(out->effects, &cutover);
}

/* Moves the sources into the staging keyspace. */
static void move_sources_to_staging(const struct meta *m, struct meta_change *out)
{
    const struct meta_shard *shard;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(m, m->reshard.source, i)) != NULL; i++) {
        struct meta_shard next = *shard;
        next.keyspace = m->reshard.staging;
        record_put_shard(out->effects, &next, false);
    }
}

/* Starts a new epoch in the MODE paxos sources of an ADOPT, which ends their fences
 * (shard/paxos/acceptor_seal.c). */
static void start_new_epochs(const struct meta *m, struct meta_change *out)
{
    const struct meta_shard *shard;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(m, m->reshard.source, i)) != NULL; i++) {
        struct meta_shard next = *shard;
        next.version++;
        record_put_shard(out->effects, &next, false);
    }
}

void meta_reshard_cut_over(const struct meta *m, const struct meta_observer *observer,
                           struct meta_change *out)
{
    const struct meta_keyspace *source = meta_keyspace(m, m->reshard.source);
    const bool adopts = m->reshard.kind == RESHARD_ADOPT;
    struct reshard_record record = reshard_record_from_meta(m);

    check(m->reshard.phase == RESHARD_SEALING);
    /* `sennit recover` has no observer. Its metadata may be too old to show that the destinations
     * have started, and it replaces their members in any case. */
    check(observer == NULL || !meta_has_unstarted_shard(m, m->staging.id));
    record.reshard.phase = RESHARD_CLEANING;
    record.planned.state = KEYSPACE_ACTIVE;
    record.source_policy = source->policy;
    if (!adopts) {
        /* SWAPDB may have changed the keyspace's database number since the resharding began. */
        record.planned.policy.database = source->policy.database;
        move_sources_to_staging(m, out);
    } else if (policy_has_capability(&source->policy, CAPABILITY_QUORUM_WRITES)) {
        start_new_epochs(m, out);
    }
    add_cutover_to_history(m, out);
    keyspace_shards_reassign(m, observer, &m->staging, &record.planned, out);
    record_put_keyspace(out->effects, &record.planned, adopts);
    reshard_record_put(out->effects, m, &record);
}

void meta_reshard_finish(const struct meta *m, struct meta_change *out)
{
    struct reshard_record record = reshard_record_from_meta(m);
    const struct meta_shard *source;

    check(m->reshard.phase == RESHARD_CLEANING);
    record.reshard.phase = RESHARD_IDLE;
    for (uint32_t i = 0;
         m->staging.id != 0 && (source = meta_keyspace_shard_at(m, m->staging.id, i)) != NULL;
         i++) {
        /* A shard that `sennit recover` created in place of a lost source is not in the resharding
         * history, so delete its record. A former shard needs a leader. */
        if (meta_reshard_successor_keyspace(m, source->group) == 0 ||
            meta_shard_is_leaderless(m, source))
            record_delete_shard(out->effects, source);
        else
            meta_add_former_shard(source, out);
    }
    reshard_record_put(out->effects, m, &record);
}

void meta_reshard_revert(const struct meta *m, const struct meta_cutover *c,
                         struct meta_change *out)
{
    struct meta_keyspace k = *meta_keyspace(m, c->keyspace);
    /* A source may have no record any more. The recovery replaces the members in any case. */
    struct meta_shard source = *meta_keyspace_shard_at(m, k.id, 0);

    keyspace_shards_delete(m, k.id, out);
    source.epoch = c->epoch;
    for (uint32_t i = 0; i < c->sources.n; i++) {
        source.group = c->sources.at[i];
        source.slot_first = (uint16_t)(i * SLOTS / c->sources.n);
        source.slot_last = (uint16_t)((i + 1) * SLOTS / c->sources.n - 1);
        record_put_shard(out->effects, &source, meta_shard(m, source.group) == NULL);
    }
    k.policy.shards = (uint16_t)c->sources.n;
    record_put_keyspace(out->effects, &k, false);
    for (; c < m->cutovers + m->n_cutovers; c++)
        if (c->keyspace == k.id) reshard_append_cutover_delete(out->effects, c);
}
