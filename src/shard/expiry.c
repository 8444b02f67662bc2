/* SPDX-License-Identifier: Apache-2.0 */
/* Background cleanup on the leader. This file logs the removal of expired keys, of the
 * pages of deleted collections, and of old request ids, a limited amount per entry. */
#include "data/collection/field_ttl.h"
#include "shard/corruption.h"
#include "shard/mirror.h"
#include "shard/reshard/hooks.h"

enum { STAGED = 200 }; /* The number of changed items at which an entry is complete. */

static bool is_due(struct shard *s, struct wall_time now)
{
    struct wall_time first;
    return !mirror_keeps_expired(s) && store_next_expiry_time(s->store, &first) &&
           first.ms < now.ms;
}

void expiry_sweep_dead(struct shard *s, uint64_t staged_max)
{
    uint8_t copy[SYSTEM_KEY_MAX];
    struct bytes key;
    struct item item;

    while (store_staged_count(s->store) < staged_max && store_find_deleted_tree(s->store, &key)) {
        /* Copy the key, because the pointer that the store returned is valid only until
         * the next store call. */
        key.at = memcpy(copy, key.at, key.len);
        shard_emit(s,
                   &(struct effect){.kind = EFFECT_FREE_PAGES, .flags = EFFECT_SYSTEM, .key = key});
        if (s->config.counts != NULL && !store_find_system_item(s->store, key, &item))
            s->config.counts->swept++;
    }
}

/* Logs an entry that removes pages of deleted collections from a MODE paxos replica.
 * Pages are local to a replica, so the entry is not replicated. */
static bool sweep_dead_locally(struct shard *s, struct wall_time now)
{
    const uint64_t staged_max = store_staged_count(s->store) + STAGED;
    struct shard_reply_condition condition;

    if (shard_is_tidying(s) || shard_remembered(s) == 0) return false;
    evaluation_begin(s, now);
    expiry_sweep_dead(s, staged_max);
    if (store_staged_count(s->store) >= staged_max) s->tidying = s->next_index;
    evaluation_end(s, READ_ANY, &condition);
    return condition.wrote;
}

bool shard_is_tidying(const struct shard *s)
{
    return s->tidying.v != 0;
}

bool shard_expire(struct shard *s, struct wall_time now, struct instant at)
{
    enum { KEYS_PER_ENTRY = 128, STEPS = 512 };
    const uint64_t staged_max = store_staged_count(s->store) + STAGED;
    uint32_t steps = STEPS;
    struct bytes key;
    dedup_age(s, at);
    if (s->tidying.v <= s->applied.v) s->tidying.v = 0;
    if (!s->ready || raft_may_propose(s->raft) != RAFT_PROPOSED) return false;
    if (reshard_is_frozen(s, BYTES_OF(""))) return false;
    if (s->site != NULL) return corruption_site_expire(s, now);
    if (s->acceptor != NULL) {
        const bool swept = sweep_dead_locally(s, now);
        return acceptor_expire(s, now) || swept;
    }
    /* A key expires only when `now` is after its expiry time, so look for expiry times up
     * to 1 ms before `now`. */
    const struct wall_time due = {mirror_keeps_expired(s) ? 0 : now.ms - 1};
    if (shard_remembered(s) == 0 && !store_next_expired_key(s->store, due, &steps, &key))
        return is_due(s, now);

    evaluation_begin(s, now);
    uint32_t gone = 0;
    for (uint32_t n = 0; n < KEYS_PER_ENTRY && store_next_expired_key(s->store, due, &steps, &key);
         n += gone) {
        const bool must_stay = txn_has_claimed(s, key) || reshard_is_frozen(s, key);
        gone = must_stay ? 0 : command_delete_if_expired(&s->view, key, now);
        if (gone == 0) break;
    }
    if (!shard_is_tidying(s)) {
        expiry_sweep_dead(s, store_staged_count(s->store) + STAGED);
        if (store_staged_count(s->store) >= staged_max) s->tidying = s->next_index;
    }
    /* The last key was a hash that may have more expired fields. Those are found only
     * after this log entry is committed, so request another pass. */
    if (gone == FIELD_TTL_CUT_MAX) s->tidying = s->next_index;
    if (shard_is_tidying(s)) raft_hurry(s->raft);
    dedup_sweep(s);
    struct shard_reply_condition condition;
    evaluation_end(s, READ_ANY, &condition);
    return condition.wrote || is_due(s, now);
}
