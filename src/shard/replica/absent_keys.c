/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks the watched keys that are absent. See absent_keys.h. */
#include "shard/replica/absent_keys.h"

#include "base/hash.h"
#include "shard/replica/shard_internal.h"

enum { ABSENT_KEYS_MAX = 4096 };

struct absent_key {
    uint64_t hash;
    struct log_index since;   /* The shard's `last_delete_index` at the key's first WATCH. */
    struct log_index written; /* The entry that wrote the key. */
    struct absent_key *next;  /* The next record in the shard's `absent.written`. */
};

static void free_written_keys(struct shard *s)
{
    while (s->absent.written != NULL) {
        struct absent_key *k = s->absent.written;
        s->absent.written = k->next;
        mem_free(s->config.mem, k, sizeof *k);
    }
}

struct log_index absent_keys_watch(struct shard *s, struct bytes key)
{
    const uint64_t hash = hash64(key);

    if (hmap_find(&s->absent.keys, hash) == NULL) {
        if (s->absent.keys.count == ABSENT_KEYS_MAX) absent_keys_clear(s);
        struct absent_key *k = mem_alloc(s->config.mem, sizeof *k);
        *k = (struct absent_key){.hash = hash, .since = s->absent.last_delete_index};
        hmap_put(&s->absent.keys, hash, k);
    }
    return (struct log_index){SHARD_CHANGE_ABSENT | s->absent.last_delete_index.v};
}

bool absent_keys_is_unchanged(struct shard *s, const struct shard_watch *watch,
                              struct wall_time now)
{
    const uint64_t last_delete = watch->change.v & ~SHARD_CHANGE_ABSENT;

    if (watch->change.v == SHARD_CHANGE_NEVER) return false;
    /* WATCH removes an expired key. So an expired key that is still stored was written after the
     * WATCH, and counts as changed. */
    if (evaluation_is_key_expired(s, watch->key, now)) return false;
    if (last_delete == s->absent.last_delete_index.v) return true;
    /* A write removes the key from `absent.keys`. If a later WATCH has added the key again after a
     * delete, k->since is higher than the index that this WATCH recorded. */
    const struct absent_key *k = hmap_find(&s->absent.keys, hash64(watch->key));
    return k != NULL && k->since.v <= last_delete;
}

void absent_keys_on_write(struct shard *s, struct bytes key)
{
    struct absent_key *k = hmap_remove(&s->absent.keys, hash64(key));

    if (k == NULL) return;
    if (s->absent.written != NULL && s->absent.written->written.v != s->next_entry.index.v)
        free_written_keys(s);
    k->written = s->next_entry.index;
    k->next = s->absent.written;
    s->absent.written = k;
}

void absent_keys_on_rollback(struct shard *s)
{
    while (s->absent.written != NULL && s->absent.written->written.v == s->next_entry.index.v) {
        struct absent_key *k = s->absent.written;
        s->absent.written = k->next;
        hmap_put(&s->absent.keys, k->hash, k);
    }
}

void absent_keys_clear(struct shard *s)
{
    uint64_t at = 0, hash;
    void *k;

    free_written_keys(s);
    while (hmap_next(&s->absent.keys, &at, &hash, &k))
        mem_free(s->config.mem, k, sizeof(struct absent_key));
    hmap_free(&s->absent.keys);
}
