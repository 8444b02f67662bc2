/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the rules of reshard_check.h, and reports the steps of each resharding to
 * faults/reshard_faults.h. */
#include "sim/checkers/reshard_check.h"

#include <inttypes.h>
#include <stdio.h>

#include "context/context.h"
#include "context/out_of_space.h"
#include "meta/former_shard.h"
#include "meta/reshard.h"
#include "replication/raft/raft.h"
#include "shard/reshard/batch.h"
#include "shard/reshard/reshard.h"
#include "shard/txn/txn.h"
#include "sim/checkers/reshard_content.h"
#include "sim/checkers/seal_check.h"
#include "sim/checkers/trees_audit.h"
#include "sim/exemption.h"
#include "sim/faults/reshard_faults.h"

enum { SHARDS_MAX = 16 };

/* The state of the most advanced replica of a source or destination during a round. */
struct replica_observation {
    struct reshard_content content;
    struct term term;
    struct log_index applied; /* 0 if no replica has been seen. */
    uint32_t epoch;           /* The epoch of the entry at `applied`. */
    /* Log index of a source's seal, or of a destination's last END marker. */
    struct log_index marker;
    uint64_t round; /* The sealing round of a source's seal, or of a destination's oldest END. */
    uint32_t n_voters, n_prepared;
    struct log_index synced[PLAN_MACHINES_MAX]; /* Upper limit of each replica's synced index. */
};

/* A shard that is or was a source or destination. */
struct shard_check {
    bool is_importing; /* The shard is a destination that has not reached a cutover. */
    bool is_logical;   /* The shard is or was the destination of a logical resharding. */
    /* For a destination after its cutover: the index of the last END, else 0. */
    struct log_index last_end_index;
    struct log_index last_copy_index; /* A destination's last batch before the end of a copy. */
    bool is_audited;                  /* The destination's pages were checked after its cutover. */
    struct replica_observation observation;
    struct checked_rounds checked_rounds;
    struct buf moves; /* A struct key_move for each cutover of this source. */
    /* For each machine, the process last seen as a follower with the source's keys, or 0. */
    uint64_t keeping_process[PLAN_MACHINES_MAX];
    /* For each machine, a bit for each destination of which its server was no member then. */
    uint32_t unassigned[PLAN_MACHINES_MAX];
};

/* Records which keys a resharding has moved out of a source shard at one cutover. */
struct key_move {
    struct meta_text prefix; /* Empty if all keys have left. */
    uint32_t keyspace;       /* The keyspace that has the keys now. */
    struct term term;        /* The source's term and applied index at the cutover. */
    struct log_index index;
    /* The keyspace that adopted the keys was dropped, so the source shard may serve the prefix
     * again. */
    bool has_ended;
    bool is_verified; /* The source was checked for old keys after `has_ended` (rule RS7). */
};

struct shard_list {
    struct shard_check *at[SHARDS_MAX];
    uint32_t n;
};

struct reshard_check {
    struct world *world;
    struct hmap shards;          /* Maps a group id to its struct shard_check. */
    struct log_index meta_index; /* The newest index that any server has applied. */
    struct meta_reshard record;  /* The resharding's metadata record at `meta_index`. */
    uint64_t recovered_ns;       /* The last `sennit recover` that the checker has seen. */
    /* Each machine's synced WAL position at its previous event loop iteration. */
    struct lsn wal_synced[PLAN_MACHINES_MAX];
    /* The remaining fields describe the current attempt. */
    struct shard_list sources, destinations;
    struct meta_text prefix;
    bool has_locks;
    bool has_corrupt_replica; /* The checker could not read a replica during a sealing round. */
};

static struct bytes text_bytes(const struct meta_text *text)
{
    return (struct bytes){(const uint8_t *)text->at, text->len};
}

static struct key_move *key_move_at(const struct shard_check *shard, size_t i)
{
    struct key_move *all = (void *)shard->moves.at;

    return i < shard->moves.len / sizeof *all ? &all[i] : NULL;
}

static bool shard_list_contains(const struct shard_list *list, const struct shard_check *shard)
{
    for (uint32_t i = 0; i < list->n; i++)
        if (list->at[i] == shard) return true;
    return false;
}

static bool has_no_faults(const struct world *w)
{
    return w->schedule.n == 0 && !w->plan->is_swarm;
}

struct reshard_check *reshard_check_new(struct world *w)
{
    if (!plan_has_resharding(w->plan)) return NULL;

    struct reshard_check *c = mem_alloc_zeroed(&w->mem, sizeof *c);
    c->world = w;
    c->shards = hmap_new(&w->mem);
    return c;
}

/* ---- the cutover ---- */

static void check_marker_synced(const struct reshard_check *c,
                                const struct replica_observation *seen)
{
    struct world *w = c->world;
    uint32_t n = 0;

    if (seen->round != c->record.round || seen->marker.v > seen->applied.v)
        world_fail(w, "at the cutover, group %u has not committed the round's seal or END (RS1)",
                   seen->content.group.v);
    for (uint32_t i = 0; i < w->plan->machines; i++)
        n += seen->synced[i].v >= seen->marker.v;
    if (n <= seen->n_voters / 2)
        world_fail(w,
                   "at the cutover, only %u of %u voters of group %u have synced the seal "
                   "or END at index %" PRIu64 " (RS1)",
                   n, seen->n_voters, seen->content.group.v, seen->marker.v);
}

static void check_cutover(struct reshard_check *c)
{
    const struct reshard_content *sources[SHARDS_MAX], *destinations[SHARDS_MAX];

    for (uint32_t i = 0; i < c->sources.n; i++) {
        const struct replica_observation *seen = &c->sources.at[i]->observation;
        check_marker_synced(c, seen);
        if (seen->n_prepared > 0 && c->prefix.len == 0)
            world_fail(c->world, "at the cutover, group %u has a prepared transaction (RS4)",
                       seen->content.group.v);
        sources[i] = &seen->content;
    }
    for (uint32_t i = 0; i < c->destinations.n; i++) {
        check_marker_synced(c, &c->destinations.at[i]->observation);
        destinations[i] = &c->destinations.at[i]->observation.content;
    }
    reshard_content_compare(c->world, (struct reshard_contents){sources, c->sources.n},
                            (struct reshard_contents){destinations, c->destinations.n},
                            c->has_locks);
}

static void handle_cutover(struct reshard_check *c)
{
    uint64_t *marks = c->world->report.marks;

    if (!c->record.is_logical && !EXEMPT(reshard_corrupt_store, c->has_corrupt_replica))
        check_cutover(c);
    /* A minority of MODE paxos replicas may lack the seal, and fails only when it proposes. */
    for (uint32_t i = 0; i < c->sources.n && c->record.source_mode != MODE_PAXOS; i++) {
        struct shard_check *source = c->sources.at[i];
        const struct key_move d = {.prefix = c->prefix,
                                   .keyspace = c->record.keyspace,
                                   .term = source->observation.term,
                                   .index = source->observation.applied};
        buf_put(&source->moves, &d, sizeof d);
    }
    for (uint32_t i = 0; i < c->destinations.n; i++) {
        c->destinations.at[i]->is_importing = false;
        c->destinations.at[i]->last_end_index = c->destinations.at[i]->observation.marker;
    }
    marks[MARK_cutovers]++;
    marks[c->prefix.len > 0                  ? MARK_adoptions
          : c->destinations.n > c->sources.n ? MARK_splits
                                             : MARK_merges]++;
    reshard_faults_on_step(c->world, STEP_CUTOVER);
}

/* ---- following the metadata ---- */

static void collect_keyspace_shards(struct reshard_check *c, const struct meta *meta,
                                    uint32_t keyspace, struct shard_list *list)
{
    struct mem *mem = &c->world->mem;
    const struct meta_shard *record;

    for (list->n = 0; (record = meta_keyspace_shard_at(meta, keyspace, list->n)) != NULL;) {
        struct shard_check *shard = hmap_find(&c->shards, record->group.v);
        if (shard == NULL) {
            shard = mem_alloc_zeroed(mem, sizeof *shard);
            shard->observation.content = reshard_content_new(mem, record);
            shard->moves = buf_new(mem);
            (void)hmap_put(&c->shards, record->group.v, shard);
        }
        shard->observation = (struct replica_observation){.content = shard->observation.content};
        shard->is_importing = list == &c->destinations;
        shard->is_logical |= shard->is_importing && meta->reshard.is_logical;
        check(list->n < SHARDS_MAX);
        list->at[list->n++] = shard;
    }
}

static void begin_attempt(struct reshard_check *c, const struct meta *meta)
{
    const struct bytes prefix = meta_reshard_adopted_prefix(meta);

    collect_keyspace_shards(c, meta, meta->reshard.source, &c->sources);
    collect_keyspace_shards(c, meta, meta->reshard.staging, &c->destinations);
    c->prefix.len = (uint8_t)prefix.len;
    if (prefix.len > 0) memcpy(c->prefix.at, prefix.at, prefix.len);
    c->has_corrupt_replica = false;
    c->has_locks = meta->planned.policy.mode == MODE_RAFT;
    c->world->report.marks[MARK_attempts_restarted] += meta->reshard.attempt > 1;
    reshard_faults_on_step(c->world, STEP_BEGIN);
}

static void check_replicas_have_copy(const struct reshard_check *c)
{
    struct world *w = c->world;

    for (uint32_t i = 0; i < c->destinations.n; i++) {
        const struct shard_check *shard = c->destinations.at[i];
        for (const struct machine *m = w->machines; m < w->machines + w->plan->machines; m++) {
            const struct shard *s = machine_find_replica(m, shard->observation.content.group);
            if (s != NULL && shard_raft_status(s).durable.v < shard->last_copy_index.v)
                world_fail(w, "a round starts, but %s lacks a part of the copy in group %u (RS10)",
                           m->name, shard_group(s).v);
        }
    }
}

static void follow_metadata(struct reshard_check *c, const struct meta *meta)
{
    const struct meta_reshard old = c->record, now = meta->reshard;
    const bool was_copying = old.phase == RESHARD_COPYING || old.phase == RESHARD_SEALING;
    const bool is_same = was_copying && now.staging == old.staging;
    uint64_t *marks = c->world->report.marks;

    c->record = now;
    if (now.phase == old.phase && now.staging == old.staging && now.round == old.round) return;
    world_log(c->world, "==== resharding of keyspace %u: %s, attempt %u, round %" PRIu64,
              now.keyspace, reshard_phase_name(now.phase), now.attempt, now.round);
    if (meta_reshard_is_copying(meta) && !is_same) begin_attempt(c, meta);
    if (now.phase == RESHARD_SEALING && has_no_faults(c->world)) check_replicas_have_copy(c);
    if (now.phase == RESHARD_SEALING) reshard_faults_on_step(c->world, STEP_CAUGHT_UP);
    if (now.phase == RESHARD_CLEANING) handle_cutover(c);
    marks[MARK_rounds_abandoned] += is_same && now.phase == RESHARD_COPYING;
    marks[MARK_cancellations] += was_copying && now.phase == RESHARD_IDLE;
}

/* Sets `has_ended` for each key move whose new keyspace has been dropped. */
static void end_moves_of_dropped_keyspaces(struct reshard_check *c, const struct meta *meta)
{
    struct key_move *d;

    for (uint32_t group = 1; group < meta->cluster.next_group_id; group++) {
        const struct shard_check *shard = hmap_find(&c->shards, group);
        for (size_t i = 0; shard != NULL && (d = key_move_at(shard, i)) != NULL; i++)
            d->has_ended = d->prefix.len > 0 && meta_keyspace(meta, d->keyspace) == NULL;
    }
}

/* ---- replicas ---- */

/* Returns whether the replica accepts the command `name`, SET or GET, on a key with this
 * prefix. The SET is not executed. */
static bool accepts_command(const struct machine *m, struct shard *s, const char *name,
                            const struct meta_text *prefix)
{
    char key[META_NAME_MAX + 8];

    snprintf(key, sizeof key, "%.*s:probe", (int)prefix->len, prefix->at);
    const struct bytes words[] = {bytes_of_str(name), bytes_of_str(key), BYTES_OF("x")};
    const struct bytes *args = words;
    const struct command *command = command_by_name(words[0]);
    const bool writes = (command->flags & CF_WRITE) != 0;
    const uint32_t n_args = writes ? 3 : 2;
    const struct shard_request q = {.commands = &command,
                                    .args = &args,
                                    .n_args = &n_args,
                                    .n_commands = 1,
                                    .now = machine_wall_time(m),
                                    .read = READ_ANY};
    if (writes) return shard_check_can_run(s, &q) == SHARD_ACCEPTED;

    struct buf out = buf_new(&m->world->mem);
    const bool has_read = shard_read_locally(s, &q, &(struct reply){&out, 2});
    buf_free(&out);
    return has_read;
}

/* Returns whether an operator has removed the server of a replica without a leader, and the server
 * has not learned that. SERVER REMOVE loses the writes of such a replica even without a cutover. */
static bool is_removed_while_unreachable(const struct machine *m, const struct shard *s)
{
    if (!m->is_removal_requested || !shard_is_leaderless(s) ||
        (m->world->plan->traits & PLAN_LOSSY) == 0)
        return false;
    const struct server *server = m->process->server;
    const struct meta_server *own = meta_server(&server->meta, server->identity.server);
    const struct meta_server *newest = meta_server(reshard_newest_meta(m->world),
                                                   server->identity.server);

    return own != NULL && own->state != SERVER_LEAVING &&
           (newest == NULL || newest->state == SERVER_LEAVING);
}

/* Checks the leader of a source shard after the cutover. The leader must refuse writes to moved
 * keys, and old keys must not reappear when it serves their prefix again (rules RS1 and RS7). */
static void check_moved_keys(const struct machine *m, struct shard *s, struct key_move *d)
{
    const struct bytes prefix = text_bytes(&d->prefix);
    struct bytes key;

    if (d->is_verified || shard_term(s).v < d->term.v || !accepts_command(m, s, "SET", &d->prefix))
        return;
    if (!d->has_ended)
        world_fail(m->world, "group %u: %s accepts writes for keys that have moved (RS1)",
                   shard_group(s).v, m->name);
    if (reshard_find_old_key(s, prefix, d->index, &key))
        world_fail(m->world, "group %u: %s serves %.*s again, which was dropped (RS7)",
                   shard_group(s).v, m->name, (int)key.len, (const char *)key.at);
    d->is_verified = true;
    m->world->report.marks[MARK_prefixes_reopened]++;
}

/* Returns the round of a source's seal, or the oldest round among a destination's ENDs. */
static uint64_t sealing_round_of(const struct reshard_check *c, struct shard *s,
                                 const struct reshard_content *own)
{
    struct shard_seal seal;
    uint64_t round = UINT64_MAX;

    if (!group_range_has(c->record.destinations, own->group))
        return shard_reshard_find_seal(s, &seal) ? seal.round : 0;
    for (uint32_t i = 0; i < c->sources.n; i++) {
        const struct reshard_content *source = &c->sources.at[i]->observation.content;
        const uint64_t ended = shard_reshard_last_end_round(s, source->group);
        if (reshard_content_overlaps(source, own) && ended < round) round = ended;
    }
    return round;
}

static void observe_replica(struct reshard_check *c, const struct machine *m, struct shard *s,
                            struct replica_observation *seen)
{
    const struct raft_info info = shard_raft_status(s);
    const uint32_t epoch = term_epoch(raft_term_at(shard_raft(s), info.applied));
    struct term term;

    /* The log indexes of different epochs cannot be compared. A replica that a forced
     * failover has replaced may have applied more entries than the new leader. */
    if (epoch > seen->epoch)
        *seen = (struct replica_observation){.content = seen->content, .epoch = epoch};
    if (term_epoch(info.last_term) < seen->epoch) return;
    /* With DURABILITY memory, info.durable also advances without a sync. */
    if (wal_durable_lsn(m->process->server->wal).v != c->wal_synced[m->index].v &&
        info.durable.v > seen->synced[m->index].v)
        seen->synced[m->index] = info.durable;
    if (epoch < seen->epoch || info.applied.v <= seen->applied.v || shard_has_partial_entry(s) ||
        store_partial_checkpoint_index(shard_store(s), &term).v > info.applied.v)
        return;
    seen->applied = info.applied;
    seen->term = info.term;
    seen->marker = reshard_last_marker_index(s);
    seen->round = sealing_round_of(c, s, &seen->content);
    seen->n_voters = info.config.n_voters;
    (void)shard_txn_count(s, &seen->n_prepared);
    reshard_content_read(&seen->content, s, text_bytes(&c->prefix));
}

/* Returns a bit for each destination of the source `s` that does not list the server. */
static uint32_t find_unassigned_destinations(const struct server *server, const struct shard *s)
{
    const struct meta_cutover *c = meta_reshard_cutover_of_source(&server->meta, shard_group(s));
    uint32_t mask = 0;

    for (uint32_t i = 0; c != NULL && i < c->destinations.n; i++) {
        const struct group_id group = {c->destinations.first.v + i};
        const struct meta_shard *record = meta_shard(&server->meta, group);
        if (record != NULL && !meta_shard_has_member(record, server->identity.server))
            mask |= 1u << i;
    }
    return mask;
}

/* Checks that a follower has applied the final entry only after its server's destinations have END
 * (rule RS11). */
static void check_final_entry(const struct machine *m, struct shard *s, struct shard_check *shard)
{
    const struct server *server = m->process->server;
    const bool was_keeping = shard->keeping_process[m->index] == m->process->id;
    const bool has_deleted = shard_reshard_has_applied_final(s);
    const bool is_follower = shard_raft_status(s).role != RAFT_LEADER;
    /* The server may have been assigned a destination just after it applied the entry. */
    const uint32_t unassigned = shard->unassigned[m->index];
    struct raft_entry entry;

    shard->unassigned[m->index] = find_unassigned_destinations(server, s);
    shard->keeping_process[m->index] = is_follower && !has_deleted ? m->process->id : 0;
    /* A snapshot leaves no final entry in the log. */
    if (!was_keeping || !has_deleted || !is_follower ||
        !raft_entry_at(shard_raft(s), shard_reshard_final_index(s), &entry))
        return;
    const struct meta_cutover *c = meta_reshard_cutover_of_source(&server->meta, shard_group(s));
    for (uint32_t i = 0; c != NULL && c->source_mode == 0 && i < c->destinations.n; i++) {
        const struct group_id group = {c->destinations.first.v + i};
        const struct meta_shard *record = meta_shard(&server->meta, group);
        const struct shard *destination = machine_find_replica(m, group);
        if (record != NULL && record->keyspace == c->keyspace && destination != NULL &&
            meta_shard_has_member(record, server->identity.server) && (unassigned & 1u << i) == 0 &&
            shard_reshard_is_importing(destination) &&
            !EXEMPT(source_deleted_for_space, out_of_space_is_active(server)))
            world_fail(m->world, "%s deleted the keys of group %u before group %u had them (RS11)",
                       m->name, shard_group(s).v, group.v);
    }
}

static void check_replica(struct reshard_check *c, const struct machine *m, struct shard *s)
{
    struct shard_check *shard = hmap_find(&c->shards, shard_group(s).v);
    struct key_move *d;

    if (shard == NULL) return;
    if (EXEMPT(reshard_corrupt_store, m->has_flipped_byte)) {
        c->has_corrupt_replica |= c->record.phase == RESHARD_SEALING;
        return;
    }
    check_final_entry(m, s, shard);
    /* A destination must serve no read before its import is complete. Skip the check if the
     * server's metadata lacks the shard, because the server then routes no request to it. */
    if (!shard->is_importing && reshard_is_importing(c->world, s) &&
        meta_shard(&m->process->server->meta, shard_group(s)) != NULL) {
        c->world->report.marks[MARK_late_destinations]++;
        if (accepts_command(m, s, "GET", &c->prefix))
            world_fail(c->world,
                       "group %u: %s serves reads at index %" PRIu64
                       ", but the last END is at %" PRIu64 " (RS3)",
                       shard_group(s).v, m->name, shard_visible_index(s).v,
                       shard->last_end_index.v);
    }
    if (shard->last_end_index.v != 0 && !shard->is_audited && shard_is_ready_leader(s) &&
        shard_applied_index(s).v >= shard->last_end_index.v && !shard_has_partial_entry(s)) {
        shard->is_audited = true;
        trees_audit_replica(m, s);
    }
    /* A replica that has left a shard without a leader gets no seal, and no requests either. */
    const bool serves = shard_is_leaderless(s) ? group_state_is_leader(server_group_state_find(
                                                     m->process->server, shard_group(s)))
                                               : shard_is_ready_leader(s);
    const bool has_missed_removal = EXEMPT(writes_at_removed_replica,
                                           is_removed_while_unreachable(m, s));
    for (size_t i = 0; serves && !has_missed_removal && (d = key_move_at(shard, i)) != NULL; i++)
        check_moved_keys(m, s, d);
    seal_check_replica(c->world, &c->record, s, &shard->checked_rounds);
    if (c->record.is_logical && (shard_is_leaderless(s) || shard->is_importing)) return;
    if (c->record.phase == RESHARD_SEALING &&
        (shard_list_contains(&c->sources, shard) || shard_list_contains(&c->destinations, shard)))
        observe_replica(c, m, s, &shard->observation);
}

/* Starts again from the metadata that `sennit recover` has left, which may be older than
 * the newest metadata so far. */
static void follow_recovery(struct reshard_check *c, const struct machine *m)
{
    c->recovered_ns = c->world->recovered_ns;
    c->meta_index.v = 0;
    c->record = m->process->server->meta.reshard;
    hmap_free(&c->shards);
    c->shards = hmap_new(&c->world->mem);
    if (meta_reshard_is_copying(&m->process->server->meta))
        world_fail(c->world, "sennit recover did not cancel the resharding (RS1)");
}

void reshard_check_after_iteration(struct world *w, const struct machine *m)
{
    struct reshard_check *c = w->reshard_check;
    struct shard *s;

    if (c == NULL || (s = machine_find_replica(m, (struct group_id){META_GROUP})) == NULL) return;
    if (m->runs_recover || m->is_excluded || !m->process->server->wal_open) return;
    if (c->recovered_ns != w->recovered_ns) follow_recovery(c, m);
    if (shard_applied_index(s).v > c->meta_index.v) {
        c->meta_index = shard_applied_index(s);
        follow_metadata(c, &m->process->server->meta);
        end_moves_of_dropped_keyspaces(c, &m->process->server->meta);
    }
    for (uint32_t at = 0; (s = server_next_replica(m->process->server, &at)) != NULL;)
        check_replica(c, m, s);
    c->wal_synced[m->index] = wal_durable_lsn(m->process->server->wal);
    reshard_faults_detect_step(m, &c->record);
}

/* Records a committed entry if it is a batch of an unfinished copy. */
static void record_copy_batch(struct world *w, struct shard_check *shard,
                              const struct raft_entry *entry)
{
    struct cursor in = entry_effects_cursor(entry->payload, NULL);
    struct stream_record record;
    struct effect e;

    if (effect_decode(&in, &e) != EFFECT_OK || (e.flags & EFFECT_SYSTEM) == 0 ||
        !stream_record_decode(e.key, e.value, &record) || !record.has_position ||
        record.position.next_place == ALL_PLACES)
        return;
    shard->last_copy_index = entry->index;
    w->report.marks[MARK_copies_resumed] += (record.flags & STREAM_IS_TAKEOVER) != 0 &&
                                            record.position.next_place != 0;
}

/* Sets *name to the key or lock that an effect changes. Returns false for other system items. */
static bool get_changed_name(const struct effect *e, struct bytes *name)
{
    *name = e->key;
    if ((e->flags & EFFECT_SYSTEM) == 0) return true;
    *name = (struct bytes){e->key.at + 1, e->key.len - 1};
    return e->key.at[0] == SYSTEM_LOCK;
}

void reshard_check_entry(struct world *w, struct group_id group, const struct raft_entry *e)
{
    const struct reshard_check *c = w->reshard_check;
    struct shard_check *shard = c == NULL ? NULL : hmap_find(&c->shards, group.v);
    const struct key_move *d;
    struct effect effect;
    struct bytes name;

    if (shard == NULL || e->kind != RAFT_COMMAND) return;
    record_copy_batch(w, shard, e);
    for (size_t i = 0; (d = key_move_at(shard, i)) != NULL; i++) {
        struct cursor in = entry_effects_cursor(e->payload, NULL);
        bool is_final = false;
        /* A partitioned leader keeps committing after a forced failover has replaced it.
         * Those writes are lost with or without a cutover, and must reach rollback/. */
        if (EXEMPT(commits_of_replaced_leader, term_epoch(e->term) < term_epoch(d->term))) continue;
        while (!d->has_ended && effect_decode(&in, &effect) == EFFECT_OK) {
            const bool is_system = (effect.flags & EFFECT_SYSTEM) != 0;
            const bool is_cleanup = d->prefix.len > 0 || is_system
                                        ? effect.kind == EFFECT_DELETE
                                        : is_final && effect.kind == EFFECT_FLUSH;
            is_final = is_system && effect.key.at[0] == SYSTEM_RESHARD;
            if (!is_cleanup && get_changed_name(&effect, &name) &&
                reshard_key_has_prefix(name, text_bytes(&d->prefix)))
                world_fail(w, "group %u commits a change of '%.*s' after the cutover (RS1)",
                           group.v, (int)name.len, (const char *)name.at);
        }
    }
}

void reshard_check_client_error(struct world *w, struct bytes text)
{
    if (w->reshard_check != NULL && has_no_faults(w))
        world_fail(w, "a client received an error without any fault: %.*s (RS6)", (int)text.len,
                   (const char *)text.at);
}

/* ---- the quiet period ---- */

static bool has_no_reshard_leftovers(const struct machine *m, struct buf *why)
{
    const struct meta *meta = &m->process->server->meta;
    struct bytes key;
    struct shard *s;

    if (meta->reshard.phase != RESHARD_IDLE) {
        buf_putf(why, "%s sees the phase %s in attempt %u", m->name,
                 reshard_phase_name(meta->reshard.phase), meta->reshard.attempt);
        return false;
    }
    for (uint32_t at = 0; (s = server_next_replica(m->process->server, &at)) != NULL;) {
        const struct meta_shard *record = meta_shard(meta, shard_group(s));
        if (shard_group(s).v == META_GROUP) continue;
        if (record == NULL ||
            (meta_reshard_is_staged(meta, record) && !meta_is_former_shard(record)))
            buf_putf(why, "%s still has group %u", m->name, shard_group(s).v);
        else if (!machine_has_former_replica(m, shard_group(s)) &&
                 reshard_find_stray_key(s, meta, &key))
            buf_putf(why, "%s still has %.*s in group %u", m->name, (int)key.len,
                     (const char *)key.at, shard_group(s).v);
        else
            continue;
        return false;
    }
    return true;
}

bool reshard_check_is_clean(struct world *w, struct buf *why)
{
    struct buf unused = buf_new(&w->mem);
    bool clean = true;

    for (uint32_t i = 0; clean && w->reshard_check != NULL && i < w->plan->machines; i++)
        if (w->machines[i].process != NULL)
            clean = has_no_reshard_leftovers(&w->machines[i], why != NULL ? why : &unused);
    buf_free(&unused);
    return clean;
}

void reshard_check_pages(struct world *w)
{
    struct hmap states = hmap_new(&w->mem);

    if (w->reshard_check != NULL) (void)trees_audit_cluster(w, &states, BYTES_OF("absent"));
    hmap_free(&states);
}

/* ---- queries for other checkers ---- */

bool reshard_holds_copy(const struct world *w, struct group_id group, struct bytes key)
{
    const struct reshard_check *c = w->reshard_check;
    const struct shard_check *shard = c == NULL ? NULL : hmap_find(&c->shards, group.v);
    const struct key_move *d;

    if (shard == NULL) return false;
    for (size_t i = 0; (d = key_move_at(shard, i)) != NULL; i++)
        if (!d->has_ended && reshard_key_has_prefix(key, text_bytes(&d->prefix))) return true;
    return shard->is_importing;
}

bool reshard_has_replaced_shard(const struct world *w, struct group_id group)
{
    const struct reshard_check *c = w->reshard_check;
    const struct shard_check *shard = c == NULL ? NULL : hmap_find(&c->shards, group.v);
    const struct key_move *d;

    for (size_t i = 0; shard != NULL && (d = key_move_at(shard, i)) != NULL; i++)
        if (d->prefix.len == 0) return true;
    return false;
}

bool reshard_is_importing(const struct world *w, const struct shard *s)
{
    const struct reshard_check *c = w->reshard_check;
    const struct shard_check *shard = c == NULL ? NULL : hmap_find(&c->shards, shard_group(s).v);

    /* Compare log indexes only in epoch 0, because a forced failover after the cutover may have
     * discarded the END marker. */
    return shard != NULL &&
           (shard->is_importing || (shard->is_logical && shard_reshard_is_importing(s)) ||
            (shard_visible_index(s).v < shard->last_end_index.v &&
             !EXEMPT(end_discarded_by_force, term_epoch(shard_term(s)) > 0)));
}

const struct meta *reshard_newest_meta(const struct world *w)
{
    const struct meta *newest = NULL;
    uint64_t applied = 0;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        const struct shard *s = machine_find_replica(m, (struct group_id){META_GROUP});
        if (s == NULL || shard_applied_index(s).v <= applied || m->is_excluded ||
            !m->process->server->meta.has_cluster)
            continue;
        applied = shard_applied_index(s).v;
        newest = &m->process->server->meta;
    }
    return newest;
}
