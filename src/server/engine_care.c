/* SPDX-License-Identifier: Apache-2.0 */
/* Lets the storage engine reclaim space, and restarts the server to repair the engine. See
 * engine_care.h. */
#include "server/engine_care.h"

#include "context/out_of_space.h"
#include "controller/integrity.h"
#include "server/lifecycle.h"
#include "shard/corruption.h"

enum {
    RENEWALS_MAX = 256,
    SEARCH_EVERY_MS = 20000,
    /* One sweep examines at most this many groups, and starts at most this many checkpoints. */
    SEARCHED_MAX = 256,
    CHECKPOINTS_MAX = 4,
    /* The space of a smaller store is not worth a checkpoint. */
    SEARCH_BYTES_MIN = 4 << 20,
};

void engine_care_renew_readers(struct server *s, struct engine_care *care)
{
    s->config.kv.ops->reader_renew(s->config.kv.engine, s->kv_reader);
    for (uint32_t i = 0; i < RENEWALS_MAX && i < s->n_groups; i++) {
        const struct group_state *gs = s->all_groups[care->renew_at++ % s->n_groups];
        if (gs->shard != NULL) store_renew_reader(shard_store(gs->shard));
    }
}

static void checkpoint_deletions(struct server *s, struct engine_care *care)
{
    if (care->groups_left == 0 && s->now.ns >= care->search_at.ns) {
        care->groups_left = s->n_groups;
        care->search_at.ns = s->now.ns + SEARCH_EVERY_MS * NS_PER_MS;
    }
    for (uint32_t i = 0, started = 0;
         care->groups_left > 0 && i < SEARCHED_MAX && started < CHECKPOINTS_MAX; i++) {
        if (--care->groups_left >= s->n_groups) continue;
        struct group_state *gs = s->all_groups[care->groups_left];
        if (gs->shard == NULL || !store_has_unwritten_deletions(shard_store(gs->shard))) continue;
        shard_request_checkpoint(gs->shard);
        group_state_mark_dirty(s, gs);
        started++;
    }
}

/* Any shard can delete the data of a dropped shard, but all of them may be idle. */
static void sweep_garbage(struct server *s)
{
    struct group_state *gs = server_group_state_find(s, (struct group_id){META_GROUP});

    if (gs != NULL && gs->shard != NULL && store_may_have_garbage(shard_store(gs->shard)))
        group_state_mark_dirty(s, gs);
}

static bool needs_corrupt_files(const struct server *s)
{
    for (uint32_t i = 0; i < s->n_groups; i++) {
        const struct group_state *gs = s->all_groups[i];
        const struct integrity_tracker *in = gs->controller->integrity;
        if (gs->shard != NULL && shard_is_corrupt(gs->shard) &&
            (!s->is_low_on_space || in == NULL || in->status.is_blocked))
            return true;
    }
    return !s->meta.has_cluster;
}

const char *engine_care_restart_reason(const struct server *s)
{
    const struct kv_status status = s->config.kv.ops->status(s->config.kv.engine);

    if (status.has_corrupt_file)
        return "restarting to repair the store, which has a corrupt file; check the disk";
    return status.must_reopen ? "restarting to make the store writable again" : NULL;
}

void engine_care_on_sweep(struct server *s, struct engine_care *care)
{
    const struct kv kv = s->config.kv;
    const char *reason = engine_care_restart_reason(s);

    s->engine = kv.ops->status(kv.engine);
    if (s->meta.has_cluster) kv.ops->set_has_peers(kv.engine, s->meta.n_servers > 1);
    out_of_space_set_low(s, s->engine.is_low_on_space);
    engine_care_renew_readers(s, care);
    sweep_garbage(s);
    if (s->engine.file_bytes >= SEARCH_BYTES_MIN) checkpoint_deletions(s, care);
    if (reason != NULL) {
        stop_begin(s);
    } else if (!care->has_discarded && !needs_corrupt_files(s)) {
        care->has_discarded = true;
        kv.ops->discard_corrupt_files(kv.engine);
    }
}

void engine_care_end_iteration(struct server *s)
{
    struct buf *fetches = &s->stores.new_fetches;

    if (LIKELY(fetches->len == 0)) return;
    const struct bytes copy = server_copy_for_action(s, buf_bytes(fetches));
    server_add_action(s, SERVER_FETCH)->bytes = copy;
    buf_free(fetches);
}
