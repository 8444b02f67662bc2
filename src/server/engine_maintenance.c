/* SPDX-License-Identifier: Apache-2.0 */
/* Lets the storage engine reclaim space, and restarts the server to repair the engine. See
 * engine_maintenance.h. */
#include "server/engine_maintenance.h"

#include "context/out_of_space.h"
#include "controller/reconcile/integrity.h"
#include "server/lifecycle.h"

enum {
    RENEWALS_MAX = 256,
    SEARCH_INTERVAL_MS = 20000,
    FULL_DISK_SEARCH_INTERVAL_MS = 1000,
    /* One sweep examines at most this many groups, and starts at most this many checkpoints. */
    SEARCH_GROUPS_MAX = 256,
    CHECKPOINTS_MAX = 4,
    /* Below this store size, reclaiming deleted data is not worth an extra checkpoint. */
    SEARCH_BYTES_MIN = 4 << 20,
};

void engine_maintenance_renew_readers(struct server *s, struct engine_maintenance *m)
{
    s->config.kv.ops->reader_renew(s->config.kv.engine, s->kv_reader);
    for (uint32_t i = 0; i < RENEWALS_MAX && i < s->n_groups; i++) {
        const struct group_state *gs = s->all_groups[m->renew_index++ % s->n_groups];
        if (gs->shard != NULL) store_renew_reader(shard_store(gs->shard));
    }
}

/* A write that makes a record smaller frees space too, such as a DEL that leaves a tombstone in MODE
 * multi. Only a checkpoint finds such writes, so a full disk needs a checkpoint of every change. */
static bool checkpoint_may_free_space(const struct server *s, const struct store *store)
{
    return store_has_unwritten_deletions(store) ||
           (s->is_low_on_space && store_memtable_bytes(store) > 0);
}

static void checkpoint_deletions(struct server *s, struct engine_maintenance *m)
{
    const uint64_t interval_ms = out_of_space_is_active(s) ? FULL_DISK_SEARCH_INTERVAL_MS
                                                           : SEARCH_INTERVAL_MS;

    if (m->n_groups_left == 0 && s->now.ns >= m->last_search_at.ns + interval_ms * NS_PER_MS) {
        m->n_groups_left = s->n_groups;
        m->last_search_at = s->now;
    }
    for (uint32_t i = 0, started = 0;
         m->n_groups_left > 0 && i < SEARCH_GROUPS_MAX && started < CHECKPOINTS_MAX; i++) {
        if (--m->n_groups_left >= s->n_groups) continue;
        struct group_state *gs = s->all_groups[m->n_groups_left];
        if (gs->shard == NULL || !checkpoint_may_free_space(s, shard_store(gs->shard))) continue;
        shard_request_checkpoint(gs->shard);
        group_state_mark_dirty(s, gs);
        started++;
    }
}

/* Wakes the meta shard to delete any data that dropped shards have left behind. Any shard could do
 * that, but all shards may be idle. */
static void schedule_garbage_removal(struct server *s)
{
    struct group_state *gs = server_group_state_find(s, (struct group_id){META_GROUP});

    if (gs != NULL && gs->shard != NULL && store_may_have_garbage(shard_store(gs->shard)))
        group_state_mark_dirty(s, gs);
}

static bool needs_corrupt_files(const struct server *s)
{
    for (uint32_t i = 0; i < s->n_groups; i++) {
        const struct group_state *gs = s->all_groups[i];
        const struct integrity_tracker *integrity = gs->controller->integrity;
        if (gs->shard != NULL && shard_is_corrupt(gs->shard) &&
            (!s->is_low_on_space || integrity == NULL || integrity->status.is_blocked))
            return true;
    }
    return !s->meta.has_cluster;
}

const char *engine_maintenance_restart_reason(const struct server *s)
{
    const struct kv_status status = s->config.kv.ops->status(s->config.kv.engine);

    if (status.has_corrupt_file)
        return "restarting to repair the store, which has a corrupt file; check the disk";
    return status.must_reopen ? "restarting to make the store writable again" : NULL;
}

void engine_maintenance_on_sweep(struct server *s, struct engine_maintenance *m)
{
    const struct kv kv = s->config.kv;
    const char *reason = engine_maintenance_restart_reason(s);

    s->engine = kv.ops->status(kv.engine);
    if (s->meta.has_cluster) kv.ops->set_has_peers(kv.engine, s->meta.n_servers > 1);
    if (s->meta.cluster.feature_level >= META_FEATURE_REDUNDANCY)
        kv.ops->enable_redundancy(kv.engine);
    out_of_space_set_low(s, s->engine.is_low_on_space);
    if (s->engine.awaits_space && s->wal_open) wal_release_unused_space(s->wal);
    engine_maintenance_renew_readers(s, m);
    schedule_garbage_removal(s);
    full_follower_on_sweep(s);
    if (s->engine.file_bytes >= SEARCH_BYTES_MIN || s->is_low_on_space) checkpoint_deletions(s, m);
    if (reason != NULL) {
        shutdown_begin(s);
    } else if (!m->has_discarded_corrupt_files && !needs_corrupt_files(s)) {
        m->has_discarded_corrupt_files = true;
        kv.ops->discard_corrupt_files(kv.engine);
    }
}

void engine_maintenance_submit_fetches(struct server *s)
{
    struct buf *fetches = &s->stores.new_fetches;

    s->stores.now = s->now;
    if (LIKELY(fetches->len == 0)) return;
    const struct bytes copy = server_copy_for_action(s, buf_bytes(fetches));
    server_add_action(s, SERVER_FETCH)->bytes = copy;
    buf_free(fetches);
}
