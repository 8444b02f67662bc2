/* SPDX-License-Identifier: Apache-2.0 */
/* Background cleanup on the leader. This file logs the removal of expired keys, of the
 * pages of deleted collections, and of old request ids, a limited amount per entry. */
#include "data/collection/field_ttl.h"
#include "shard/mirror/mirror.h"
#include "shard/replica/shard_internal.h"
#include "shard/reshard/hooks.h"
#include "store/fetch.h"

static bool has_expired_keys(struct shard *s, struct wall_time now)
{
    struct wall_time first;
    return !mirror_keeps_expired_keys(s) && store_next_expiry_time(s->store, &first) &&
           first.ms < now.ms;
}

bool expiry_find_deleted_tree(struct shard *s, struct bytes *key)
{
    bool is_deferred;
    const bool found = store_try_find_deleted_tree(s->store, key, &is_deferred);

    if (is_deferred && !shard_has_cleanup_backlog(s)) s->cleanup.index = s->applied;
    return found;
}

void expiry_sweep_dead_pages(struct shard *s, uint64_t staged_max)
{
    uint8_t copy[SYSTEM_KEY_MAX];
    struct bytes key;
    struct item item;

    while (store_staged_count(s->store) < staged_max && expiry_find_deleted_tree(s, &key)) {
        /* Copy the key, because the pointer that the store returned is valid only until
         * the next store call. */
        key.at = memcpy(copy, key.at, key.len);
        const struct effect sweep = {.kind = EFFECT_FREE_PAGES, .flags = EFFECT_SYSTEM, .key = key};
        if (store_fetch_effect(s->store, &sweep, false) != 0) {
            if (!shard_has_cleanup_backlog(s)) s->cleanup.index = s->applied;
            return;
        }
        shard_emit_effect(s, &sweep);
        if (s->config.counts != NULL && !store_find_system_item(s->store, key, &item))
            s->config.counts->collections_swept++;
    }
}

bool shard_has_cleanup_backlog(const struct shard *s)
{
    return s->cleanup.index.v != 0;
}

bool shard_remove_expired(struct shard *s, struct wall_time now, struct instant at)
{
    dedup_sample_applied(s, at);
    if (s->cleanup.index.v <= s->applied.v) s->cleanup.index.v = 0;
    if (!s->is_ready || (s->steps.is_suspended && !mode_merges_writes(s)) ||
        raft_may_propose(s->raft) != RAFT_PROPOSED)
        return false;
    if (reshard_is_key_frozen(s, BYTES_OF("")) || seal_stops_cleanup(s)) return false;
    return s->mode->remove_expired(s, now);
}

bool log_mode_remove_expired(struct shard *s, struct wall_time now)
{
    enum { KEYS_PER_ENTRY = 128, STEPS = 512 };
    const uint64_t staged_max = store_staged_count(s->store) + EXPIRY_STAGED_PER_ENTRY_MAX;
    uint32_t steps = STEPS;
    struct bytes key;
    /* A key expires only when `now` is after its expiry time, so look for expiry times up
     * to 1 ms before `now`. */
    const struct wall_time cutoff = {mirror_keeps_expired_keys(s) ? 0 : now.ms - 1};
    if (shard_count_dedup_items(s) == 0 && !store_next_expired_key(s->store, cutoff, &steps, &key))
        return has_expired_keys(s, now);

    evaluation_begin_entry(s, now);
    uint32_t n_removed = 0;
    for (uint32_t n = 0;
         n < KEYS_PER_ENTRY && store_next_expired_key(s->store, cutoff, &steps, &key);
         n += n_removed) {
        const bool must_stay = txn_is_key_locked(s, key) || reshard_is_key_frozen(s, key);
        n_removed = must_stay ? 0 : command_delete_if_expired(&s->view, key, now);
        if (n_removed == 0) break;
    }
    if (!shard_has_cleanup_backlog(s)) {
        expiry_sweep_dead_pages(s, store_staged_count(s->store) + EXPIRY_STAGED_PER_ENTRY_MAX);
        if (store_staged_count(s->store) >= staged_max) s->cleanup.index = s->next_entry.index;
    }
    /* The last key was a hash that may have more expired fields. Those are found only
     * after this log entry is committed, so request another pass. */
    if (n_removed == FIELD_TTL_CUT_MAX) s->cleanup.index = s->next_entry.index;
    if (shard_has_cleanup_backlog(s)) raft_expedite_commit(s->raft);
    dedup_remove_old_ids(s);
    struct shard_reply_condition condition;
    evaluation_end_entry(s, READ_ANY, &condition);
    return condition.wrote || has_expired_keys(s, now);
}
