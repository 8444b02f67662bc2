/* SPDX-License-Identifier: Apache-2.0 */
/* Simulates the permanent loss of a majority of the servers, and `sennit recover` on the
 * surviving server. See disaster.h. */
#include "sim/faults/disaster.h"

#include "context/context.h"
#include "meta/reshard.h"
#include "replication/raft/raft.h"
#include "shard/reshard/reshard.h"
#include "sim/checkers/raft/checks.h"

/* ---- losing the majority ---- */

static uint32_t choose_survivor(struct world *w)
{
    const uint32_t from = (uint32_t)prng_below(&w->fault_prng, DISASTER_MEMBERS);

    for (uint32_t i = 0; i < DISASTER_MEMBERS; i++) {
        const uint32_t at = (from + i) % DISASTER_MEMBERS;
        if (w->machines[at].process != NULL && w->machines[at].process->is_ready) return at;
    }
    return from;
}

static void on_majority_lost(void *ctx, uint64_t cut_mask, uint64_t unused)
{
    struct world *w = ctx;

    (void)unused;
    /* The recovery may lose writes that are acknowledged until `loss_window_end_ns`. Add a second,
     * because replies from the destroyed servers may still be in transit. */
    w->loss_window_end_ns = w->time.now_ns + NS_PER_SEC;
    for (uint32_t i = 0; i < DISASTER_MEMBERS; i++) {
        struct machine *m = &w->machines[i];
        if (i == w->survivor) continue;
        if ((cut_mask >> i & 1) != 0) {
            net_heal_link(&w->net, i, w->survivor);
            net_heal_link(&w->net, w->survivor, i);
        }
        m->n_power_off_faults++;
        m->is_removed = true;
        m->was_started = m->should_restart = false;
        world_kill_server(w, i, true);
    }
}

/* In half of the runs, the server that will survive is partitioned before the other
 * servers are lost. The survivor then lacks the last writes that the other servers
 * acknowledged. A third of the runs that change keyspaces instead cut only the survivor's
 * link to the meta leader, so that the survivor's shards are ahead of its metadata. */
void disaster_begin(struct world *w, uint64_t fault_index)
{
    enum { BEFORE_RELAY_MS = 400 };
    const bool should_partition = prng_below(&w->fault_prng, 2) != 0;
    const uint64_t delay_ns = prng_range(&w->fault_prng, 100 * NS_PER_MS, 4500 * NS_PER_MS);
    const int leader = world_find_leader(w, (struct group_id){META_GROUP});
    uint64_t wait_ns = should_partition ? delay_ns : 0;

    /* The recovery may lose writes that are acknowledged from `loss_window_start_ns` on. Include
     * the last 6 s, because an earlier fault may already have partitioned the server that will
     * survive. */
    w->loss_window_start_ns = w->time.now_ns > 6 * NS_PER_SEC ? w->time.now_ns - 6 * NS_PER_SEC : 0;
    w->survivor = choose_survivor(w);
    w->n_old_disks_returning = (uint32_t)w->schedule.faults[fault_index].param;
    uint64_t cut_mask = should_partition ? (1u << DISASTER_MEMBERS) - 1 : 0;
    const bool changes_metadata = plan_has_resharding(w->plan) ||
                                  (w->plan->traits & PLAN_KEYSPACES) != 0;
    if (changes_metadata && w->seed % 3 == 2 && leader >= 0) {
        cut_mask = UINT64_C(1) << leader;
        wait_ns = BEFORE_RELAY_MS * NS_PER_MS;
    }
    for (uint32_t i = 0; i < DISASTER_MEMBERS; i++) {
        if (i == w->survivor || (cut_mask >> i & 1) == 0) continue;
        net_cut_link(&w->net, i, w->survivor);
        net_cut_link(&w->net, w->survivor, i);
    }
    timeline_schedule(&w->time, w->time.now_ns + wait_ns, on_majority_lost, w, cut_mask, 0);
}

/* ---- recording the surviving data ---- */

static bool is_durable_non_leader(const struct shard *s)
{
    const struct raft_info info = shard_raft_status(s);
    return info.role != RAFT_LEADER && info.durable.v == info.last.v;
}

static void record_surviving_values(struct world *w, struct shard *s)
{
    struct store *store = shard_store(s);
    struct key_position from = {0}, position;
    struct raft_entry e;
    struct bytes key;
    struct item item;
    uint64_t n_keys = 0;

    for (uint32_t skip = 0; store_next_key(store, from, skip, &position, &key, &item); n_keys++) {
        if (item.value.at != NULL) buf_put(&w->surviving_values, item.value.at, item.value.len);
        if (item.value.at == NULL)
            store_read_value(store, key, 0, item.value.len, &w->surviving_values);
        buf_put_u8(&w->surviving_values, 0);
        skip = n_keys > 0 && position.v == from.v ? skip + 1 : 1;
        from = position;
    }
    const struct raft_info info = shard_raft_status(s);
    for (uint64_t i = info.applied.v + 1; i <= info.durable.v; i++)
        if (raft_entry_at(shard_raft(s), (struct log_index){i}, &e))
            buf_put(&w->surviving_values, e.payload.at, e.payload.len);
}

/* Returns whether the replica's log has the final entry, which deletes all keys after a
 * cutover. The entry may not be applied yet. */
static bool has_final_entry(struct shard *s)
{
    const struct raft_info info = shard_raft_status(s);
    struct raft_entry entry;
    struct effect first, second;

    for (uint64_t i = info.applied.v + 1; i <= info.last.v; i++) {
        if (!raft_entry_at(shard_raft(s), (struct log_index){i}, &entry) ||
            entry.kind != RAFT_COMMAND)
            continue;
        struct cursor in = entry_effects_cursor(entry.payload, NULL);
        if (effect_decode(&in, &first) == EFFECT_OK && (first.flags & EFFECT_SYSTEM) != 0 &&
            first.key.at[0] == SYSTEM_RESHARD && effect_decode(&in, &second) == EFFECT_OK &&
            second.kind == EFFECT_FLUSH)
            return true;
    }
    return shard_reshard_final_index(s).v != 0;
}

/* Returns the sealing round of the cutover after which the shard `source` deletes its keys, or 0 if
 * there is no such cutover. */
static uint64_t find_cleanup_round(const struct meta *meta, struct shard *source)
{
    const struct bytes prefix = meta_reshard_adopted_prefix(meta);
    struct shard_closed_prefix closed;
    struct shard_seal seal;

    if (prefix.len == 0)
        return has_final_entry(source) && shard_reshard_find_seal(source, &seal) ? seal.round : 0;
    return shard_find_closed_prefix(source, prefix, &closed) && closed.keyspace == meta->planned.id
               ? shard_reshard_last_end_round(source, shard_group(source))
               : 0;
}

/* Iterates over the destination shards of a cutover that is missing from the machine's metadata.
 * These shards have received the keys that `source` deletes. */
static struct shard *next_uncommitted_destination(const struct machine *m, struct shard *source,
                                                  uint32_t *at)
{
    const struct meta *meta = &m->process->server->meta;
    const uint64_t round = find_cleanup_round(meta, source);
    struct shard *s;

    while (round != 0 && (s = server_next_replica(m->process->server, at)) != NULL)
        if (meta_reshard_role(meta, shard_group(s)) == RESHARD_ROLE_DESTINATION &&
            shard_reshard_last_end_round(s, shard_group(source)) == round)
            return s;
    return NULL;
}

/* Records the values in the destination shards of each cutover that is missing from the survivor's
 * metadata. Returns the keyspace of such a cutover, or 0 if there is none. */
static uint32_t record_missed_cutover(struct world *w, const struct machine *m)
{
    const struct meta *meta = &m->process->server->meta;
    uint32_t keyspace = 0;

    for (uint32_t i = 0; i < meta->n_shards; i++) {
        const struct meta_shard *record = meta->shards[i];
        struct shard *s = machine_find_replica(m, record->group);
        if (s == NULL || meta_reshard_is_staged(meta, record) || !has_final_entry(s) ||
            (!shard_is_leaderless(s) && !shard_reshard_has_applied_final(s)))
            continue;
        world_log(w, "     %s lacks the cutover of group %u", m->name, record->group.v);
        struct shard *destination;
        for (uint32_t at = 0; (destination = next_uncommitted_destination(m, s, &at)) != NULL;)
            record_surviving_values(w, destination);
        keyspace = record->keyspace;
    }
    return keyspace;
}

/* Returns whether the machine's replica has the whole copy from a resharding, and still has it. */
static bool has_all_keys(const struct machine *m, struct group_id group)
{
    struct shard *s = machine_find_replica(m, group);
    struct reshard_origin origin;
    struct log_index end;

    return s != NULL && shard_raft_status(s).last.v > 0 && !shard_is_leaderless(s) &&
           !shard_reshard_has_applied_final(s) &&
           (!meta_reshard_find_origin(&m->process->server->meta, group, &origin) ||
            shard_reshard_get_import_end(s, &end));
}

/* Returns the cutover whose sources the recovery must return to, because only they have all keys of
 * the keyspace on this machine. Returns NULL if there is none. */
static const struct meta_cutover *find_complete_sources(const struct machine *m, uint32_t keyspace)
{
    const struct meta *meta = &m->process->server->meta;
    const struct meta_cutover *newest = NULL;
    const struct meta_shard *record;
    bool lacks_keys = false;

    for (uint32_t i = 0; (record = meta_keyspace_shard_at(meta, keyspace, i)) != NULL; i++)
        lacks_keys |= !meta_shard_is_leaderless(meta, record) && !has_all_keys(m, record->group);
    for (uint32_t i = 0; lacks_keys && i < meta->n_cutovers; i++) {
        const struct meta_cutover *c = &meta->cutovers[i];
        bool is_complete = c->kind == RESHARD_SHARDS && c->keyspace == keyspace;
        for (uint32_t k = 0; is_complete && k < c->sources.n; k++)
            is_complete = has_all_keys(m, c->sources.at[k]);
        if (is_complete) newest = c;
    }
    return newest;
}

/* Records the data that the recovery must keep. That excludes dropped shards, and the destinations
 * of a resharding that has not cut over. If the survivor has no replica of a shard, `sennit
 * recover` reports that the entire shard is lost, including its old writes. Returns false, and
 * records nothing, while a replica is a leader or has unsynced log entries. */
static bool try_record_surviving_data(struct world *w, const struct machine *m)
{
    const struct meta *meta = &m->process->server->meta;
    struct shard *s;

    for (uint32_t i = 0; (s = server_next_replica(m->process->server, &i)) != NULL;)
        if (!is_durable_non_leader(s)) return false;
    const uint32_t moved_keyspace = record_missed_cutover(w, m);
    for (uint32_t i = 0; i < meta->n_shards; i++) {
        const struct meta_shard *record = meta->shards[i];
        if (record->group.v == META_GROUP || meta_reshard_is_staged(meta, record)) continue;
        const struct meta_cutover *c = find_complete_sources(m, record->keyspace);
        for (uint32_t k = 0; c != NULL && record->slot_first == 0 && k < c->sources.n; k++)
            record_surviving_values(w, machine_find_replica(m, c->sources.at[k]));
        if (c != NULL) continue;
        s = machine_find_replica(m, record->group);
        if (s != NULL && shard_raft_status(s).last.v > 0 && record->keyspace != moved_keyspace)
            record_surviving_values(w, s);
        else
            w->loss_window_start_ns = 0;
    }
    return true;
}

bool disaster_may_lose_write(struct world *w, struct bytes value, uint64_t acked_ns)
{
    const struct bytes all = buf_bytes(&w->surviving_values);

    if (acked_ns > w->loss_window_end_ns || acked_ns < w->loss_window_start_ns) return false;
    for (size_t i = 0; value.len > 0 && i + value.len <= all.len; i++)
        if (memcmp(all.at + i, value.at, value.len) == 0) return false;
    w->report.marks[MARK_acked_writes_lost]++;
    return true;
}

/* ---- sennit recover ---- */

static void on_restart_survivor(void *ctx, uint64_t machine, uint64_t unused)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[machine];

    (void)unused;
    if (m->process != NULL) return;
    m->has_power = true;
    world_start_server(w, m->index);
}

static void on_interrupt_recovery(void *ctx, uint64_t machine, uint64_t cuts_power)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[machine];

    if (!m->runs_recover || m->process == NULL) return;
    w->report.marks[MARK_recoveries_interrupted]++;
    world_kill_server(w, m->index, cuts_power != 0);
    timeline_schedule(&w->time, w->time.now_ns + NS_PER_SEC, on_restart_survivor, w, machine, 0);
}

static void on_retry_recovery(void *ctx, uint64_t unused, uint64_t unused_too)
{
    (void)unused;
    (void)unused_too;
    disaster_start_recovery(ctx);
}

void disaster_start_recovery(struct world *w)
{
    struct machine *m = &w->machines[w->survivor];

    if (m->process == NULL || !m->process->is_ready || !try_record_surviving_data(w, m)) {
        timeline_schedule(&w->time, w->time.now_ns + 200 * NS_PER_MS, on_retry_recovery, w, 0, 0);
        return;
    }
    checks_on_recovery_start(w, m->index);
    world_kill_server(w, m->index, false);
    m->runs_recover = true;
    world_start_server(w, m->index);
    if (prng_chance(&w->fault_prng, 600))
        timeline_schedule(&w->time, w->time.now_ns + prng_below(&w->fault_prng, 60 * NS_PER_MS),
                          on_interrupt_recovery, w, m->index, prng_below(&w->fault_prng, 2));
}

/* ---- after the recovery ---- */

static void on_start_empty_machine(void *ctx, uint64_t machine, uint64_t unused)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[machine];

    (void)unused;
    if (m->was_started) return;
    if (m->n_power_off_faults > 0) world_wipe_disk(w, m->index);
    m->n_power_off_faults = 0;
    m->is_removed = false;
    m->has_power = true;
    world_start_server(w, m->index);
}

/* Restarts one of the lost machines with its disk from before `sennit recover`. The
 * restart is postponed until the recovered server is running. Otherwise the old servers
 * could form a majority and continue the old cluster, without learning of the
 * recovery. */
static void on_restart_lost_machine(void *ctx, uint64_t machine, uint64_t unused)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[machine];
    const struct process *survivor = w->machines[w->survivor].process;

    (void)unused;
    if (survivor == NULL || !survivor->is_ready) {
        timeline_schedule(&w->time, w->time.now_ns + 200 * NS_PER_MS, on_restart_lost_machine, w,
                          machine, 0);
        return;
    }
    m->n_power_off_faults = 0;
    m->is_excluded = m->has_power = true;
    world_start_server(w, m->index);
}

static void schedule_joins_after_recovery(struct world *w, struct machine *m)
{
    m->runs_recover = false;
    w->recovered_ns = w->time.now_ns;
    w->report.marks[MARK_survivors_recovered]++;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const uint64_t start_ns = w->time.now_ns + prng_below(&w->fault_prng, 3 * NS_PER_SEC);
        const bool has_old_disk = i < DISASTER_MEMBERS && w->n_old_disks_returning > 0;
        if (i == w->survivor) continue;
        timeline_schedule(&w->time, has_old_disk ? start_ns + 3 * NS_PER_SEC : start_ns,
                          has_old_disk ? on_restart_lost_machine : on_start_empty_machine, w, i, 0);
        if (has_old_disk) w->n_old_disks_returning--;
    }
}

static void check_no_destination_dropped(struct machine *m)
{
    struct shard *source;

    for (uint32_t i = 0; (source = server_next_replica(m->process->server, &i)) != NULL;) {
        uint32_t at = 0;
        if (next_uncommitted_destination(m, source, &at) != NULL)
            world_fail(m->world, "sennit recover drops the only copy of the keys of group %u",
                       shard_group(source).v);
    }
}

/* Fails the run if a key prefix would stay closed forever after the recovery. A closed prefix
 * reopens only if the metadata has assigned the id of the prefix's keyspace. */
static void check_closed_prefixes(struct machine *m)
{
    const struct server *server = m->process->server;
    struct shard *s;

    for (uint32_t i = 0; (s = server_next_replica(server, &i)) != NULL;) {
        struct key_position position = {0};
        struct shard_closed_prefix closed;
        struct bytes name;
        for (uint32_t skip = 0;
             shard_next_closed_prefix(s, &position, &skip, &name, &closed, NULL);)
            if (closed.keyspace >= server->meta.cluster.next_keyspace_id)
                world_fail(m->world, "after sennit recover, the prefix '%.*s' stays closed",
                           (int)name.len, (const char *)name.at);
    }
}

/* Handles the exit of `sennit recover` by removing the WAL files, oldest first. In
 * production src/host performs this last step, so the simulator has to imitate it.
 * Sometimes the removal is interrupted, and `sennit recover` runs again. */
static void handle_recovery_exit(struct machine *m, int code, const char *reason)
{
    static struct wal_file files[DISK_FILES_MAX];
    struct world *w = m->world;
    const uint32_t n = disk_list_files(&m->disk, files, DISK_FILES_MAX);
    const bool removes_all = prng_chance(&w->fault_prng, 700);
    const uint32_t n_to_remove = removes_all ? n : (uint32_t)prng_below(&w->fault_prng, n + 1);

    if (code != 0) world_fail(w, "recovery of %s exited with code %d: %s", m->name, code, reason);
    check_no_destination_dropped(m);
    check_closed_prefixes(m);
    world_kill_server(w, m->index, false);
    for (uint32_t i = 0; i < n_to_remove; i++)
        (void)disk_remove(&m->disk, files[i].file);
    if (n_to_remove == n) {
        disk_sync_directory(&m->disk);
        schedule_joins_after_recovery(w, m);
    }
    timeline_schedule(&w->time, w->time.now_ns + NS_PER_SEC, on_restart_survivor, w, m->index, 0);
}

bool disaster_handle_exit(struct machine *m, int code, const char *reason)
{
    if (m->runs_recover) {
        handle_recovery_exit(m, code, reason);
        return true;
    }
    if (!m->is_excluded || strstr(reason, "recovered without this server") == NULL) return false;
    m->world->report.marks[MARK_excluded_member_exits]++;
    m->was_started = m->should_restart = false;
    world_kill_server(m->world, m->index, false);
    return true;
}
