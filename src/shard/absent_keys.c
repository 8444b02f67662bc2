/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks the watched keys that are absent. See absent_keys.h. */
#include "shard/absent_keys.h"

#include "base/hash.h"
#include "shard/shard_internal.h"

enum { ABSENT_KEYS_MAX = 4096 };

struct log_index absent_keys_watch(struct shard *s, struct bytes key)
{
    const uint64_t hash = hash64(key);

    if (hmap_find(&s->absent_keys, hash) == NULL) {
        if (s->absent_keys.count == ABSENT_KEYS_MAX) absent_keys_forget(s);
        struct log_index *since = mem_alloc(s->config.mem, sizeof *since);
        *since = s->cleared;
        hmap_put(&s->absent_keys, hash, since);
    }
    return (struct log_index){SHARD_CHANGE_ABSENT | s->cleared.v};
}

bool absent_keys_unchanged(struct shard *s, const struct shard_watch *watch,
                           struct wall now)
{
    const uint64_t cleared = watch->change.v & ~SHARD_CHANGE_ABSENT;

    if (watch->change.v == SHARD_CHANGE_NEVER) return false;
    /* WATCH removes an expired key, so an expired key that is still stored is newer. */
    if (evaluation_is_past(s, watch->key, now)) return false;
    if (cleared == s->cleared.v) return true;
    /* If the key was deleted after the WATCH, then only a later WATCH can have added the
     * key again, with a higher index. */
    const struct log_index *since = hmap_find(&s->absent_keys, hash64(watch->key));
    return since != NULL && since->v <= cleared;
}

void absent_keys_written(struct shard *s, struct bytes key)
{
    struct log_index *since = hmap_remove(&s->absent_keys, hash64(key));

    if (since != NULL) mem_free(s->config.mem, since, sizeof *since);
}

void absent_keys_forget(struct shard *s)
{
    uint64_t at = 0, hash;
    void *since;

    while (hmap_next(&s->absent_keys, &at, &hash, &since))
        mem_free(s->config.mem, since, sizeof(struct log_index));
    hmap_free(&s->absent_keys);
}
