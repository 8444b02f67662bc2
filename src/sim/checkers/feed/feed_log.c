/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the tree of log entries and the states of feed_log.h. */
#include "sim/checkers/feed/feed_log.h"

#include "base/hash.h"
#include "data/collection/batch.h"
#include "shard/reshard/reshard.h"
#include "shard/txn/txn.h"
#include "sim/checkers/raft/checks_state.h"

struct feed_log {
    struct hmap entries; /* Maps entry_key() to a struct feed_log_entry. */
    /* The store and the map hold the state after the entry `applied`, which may be NULL. */
    const struct feed_log_entry *applied;
    struct kv_memory *kv;
    struct store *store;
    struct feed_map map;
};

static uint64_t entry_key(struct term term, struct log_index index)
{
    return hash64_seed((struct bytes){(const uint8_t *)&index, sizeof index}, term.v);
}

/* ---- recording ---- */

static struct feed_log_entry *find_replica_entry(const struct feed_log *log,
                                                 const struct raft *raft, struct log_index index)
{
    return hmap_find(&log->entries, entry_key(raft_term_at(raft, index), index));
}

/* Returns whether a system effect writes the first part of a DONE record (shard/txn/txn.h). */
static bool is_done_record(const struct effect *e)
{
    return e->kind == EFFECT_PUT && e->key.at[0] == SYSTEM_TXN &&
           load_u32le(e->key.at + e->key.len - sizeof(uint32_t)) == 0 && e->value.at[1] == TXN_DONE;
}

static void classify_effect(struct feed_log_entry *entry, const struct effect *e)
{
    const uint8_t part = e->field.len == 0 ? 0 : e->field.at[0];
    /* XGROUP CREATE with MKSTREAM creates an empty stream. */
    const bool creates_stream = part == PART_GROUPS && (e->flags & EFFECT_CREATED) != 0;

    if (part == PART_HEAD)
        entry->has_stream_head = true;
    else if (part < PART_GROUPS || part > PART_OWNED || creates_stream)
        entry->has_changes = true;
}

static void classify_entry(struct feed_log_entry *entry)
{
    struct cursor in = entry_effects_cursor(buf_bytes(&entry->payload), NULL);
    struct effect e, element;

    if (reshard_entry_is_batch(buf_bytes(&entry->payload))) return;
    while (effect_decode(&in, &e) == EFFECT_OK) {
        if ((e.flags & EFFECT_SYSTEM) != 0) {
            entry->commits_transaction |= is_done_record(&e);
        } else if (e.field.len == 0 || e.field.at[0] != PART_BATCH) {
            classify_effect(entry, &e);
        } else {
            for (struct cursor all = cursor_of(e.value); batch_next_put(&e, &all, &element);)
                classify_effect(entry, &element);
        }
    }
}

/* Returns whether the payload is the last entry of a resharding's source shard. That entry deletes
 * the source's keys, but a feed reader keeps those keys because they now belong to the destination
 * shards. */
static bool is_final_reshard_entry(struct bytes payload)
{
    struct cursor in = entry_effects_cursor(payload, NULL);
    struct effect e;

    return effect_decode(&in, &e) == EFFECT_OK && (e.flags & EFFECT_SYSTEM) != 0 &&
           e.key.len == 2 && e.key.at[0] == SYSTEM_RESHARD && e.key.at[1] == 0;
}

static void add_entry(struct feed_log *log, const struct raft *raft, struct log_index index)
{
    struct feed_log_entry *e = mem_alloc_zeroed(log->entries.mem, sizeof *e);
    struct raft_entry logged;

    e->log = log;
    e->previous = find_replica_entry(log, raft, (struct log_index){index.v - 1});
    e->term = raft_term_at(raft, index);
    e->index = index;
    e->payload = buf_new(log->entries.mem);
    e->has_state = index.v == 1; /* A new shard has an empty checkpoint at index 1. */
    if (index.v > 1 && raft_entry_at(raft, index, &logged)) {
        e->has_state = e->previous != NULL && e->previous->has_state;
        if (logged.kind == RAFT_COMMAND && !is_final_reshard_entry(logged.payload))
            buf_put(&e->payload, logged.payload.at, logged.payload.len);
        classify_entry(e);
    }
    (void)hmap_put(&log->entries, entry_key(e->term, index), e);
}

void feed_log_record(struct world *w, struct feed_log **log, const struct raft *raft,
                     const struct raft_info *info)
{
    struct log_index at = info->last;

    if (*log == NULL) {
        *log = mem_alloc_zeroed(&w->mem, sizeof **log);
        (*log)->entries = hmap_new(&w->mem);
        (*log)->map = feed_map_new(&w->mem);
        (*log)->map.prefixes = w->plan->feed_prefixes;
    }
    while (at.v > 0 && at.v >= info->base.v && find_replica_entry(*log, raft, at) == NULL)
        at.v--;
    while (at.v++ < info->last.v)
        add_entry(*log, raft, at);
    for (struct feed_log_entry *e = find_replica_entry(*log, raft, info->commit);
         e != NULL && !e->is_committed; e = e->previous)
        e->is_committed = true;
}

/* ---- queries ---- */

struct feed_log_entry *feed_log_find(const struct world *w, struct group_id group, struct term term,
                                     struct log_index index)
{
    struct feed_log_entry *e = NULL;

    /* A recovered cluster may reuse the id of a group, so the newest group comes first. */
    for (uint32_t i = w->checks->n_groups; i > 0 && e == NULL; i--) {
        const struct group_check *g = &w->checks->groups[i - 1];
        if (g->group.v == group.v && g->feed_log != NULL)
            e = hmap_find(&g->feed_log->entries, entry_key(term, index));
    }
    return e;
}

bool feed_log_descends_from(const struct feed_log_entry *e, const struct feed_log_entry *ancestor)
{
    while (e != NULL && e->index.v > ancestor->index.v)
        e = e->previous;
    return e == ancestor;
}

bool feed_log_is_replaced(const struct world *w, struct group_id group,
                          const struct feed_log_entry *e)
{
    for (uint32_t i = 0; i < w->checks->n_groups; i++) {
        const struct group_check *g = &w->checks->groups[i];
        for (uint32_t k = 0; g->group.v == group.v && k < g->n_epochs; k++) {
            const struct epoch_log *h = &g->epochs[k];
            if (e->index.v <= h->n ? h->entries[e->index.v - 1].term.v != e->term.v
                                   : h->epoch > term_epoch(e->term))
                return true;
        }
    }
    return false;
}

/* ---- states ---- */

static void reset_replay_store(struct feed_log *log)
{
    struct mem *mem = log->entries.mem;
    bool found;

    if (log->store != NULL) store_free(log->store);
    if (log->kv == NULL) log->kv = kv_memory_new(mem);
    log->store = store_open(&(struct store_config){.kv = kv_memory_as_kv(log->kv), .mem = mem},
                            &found);
    log->applied = NULL;
}

static void apply_entry(struct feed_log *log, const struct feed_log_entry *entry)
{
    struct cursor in = entry_effects_cursor(buf_bytes(&entry->payload), NULL);
    struct effect e;

    while (effect_decode(&in, &e) == EFFECT_OK)
        store_stage(log->store, entry->index, &e);
    store_commit(log->store, entry->index);
    log->applied = entry;
}

static void reload_key_once(struct feed_log *log, struct hmap *loaded, struct bytes key)
{
    if (hmap_put(loaded, hash64(key), log) == NULL) feed_map_load_key(&log->map, log->store, key);
}

/* Loads the keys that the entry names into the map, except those in the set `loaded`. */
static void reload_keys(struct feed_log *log, struct hmap *loaded,
                        const struct feed_log_entry *entry)
{
    struct cursor in = entry_effects_cursor(buf_bytes(&entry->payload), NULL);
    struct effect e;

    while (effect_decode(&in, &e) == EFFECT_OK) {
        const bool is_page = e.type == ITEM_PAGE || e.type == ITEM_EXTERNAL_VALUE;
        if (e.kind == EFFECT_FLUSH)
            feed_map_load_store(&log->map, log->store);
        else if ((e.flags & EFFECT_SYSTEM) == 0 && !is_page)
            reload_key_once(log, loaded, e.key);
        if (e.kind == EFFECT_RENAME) reload_key_once(log, loaded, e.value);
    }
}

const struct feed_map *feed_log_state_after(struct feed_log_entry *e)
{
    struct feed_log *log = e->log;
    struct buf path = buf_new(log->entries.mem);
    struct hmap loaded = hmap_new(log->entries.mem);
    const bool continues = log->applied != NULL && feed_log_descends_from(e, log->applied);

    check(e->has_state);
    if (!continues) reset_replay_store(log);
    for (const void *at = e; at != log->applied;) {
        buf_put(&path, &at, sizeof at);
        at = ((const struct feed_log_entry *)at)->previous;
    }
    const void *const *entries = (const void *)path.at;
    const size_t n = path.len / sizeof *entries;
    for (size_t i = n; i > 0; i--)
        apply_entry(log, entries[i - 1]);
    /* Keys are loaded last, because a resharding copies a collection in several entries. */
    for (size_t i = 0; continues && i < n; i++)
        reload_keys(log, &loaded, entries[i]);
    if (!continues) feed_map_load_store(&log->map, log->store);
    hmap_free(&loaded);
    buf_free(&path);
    return &log->map;
}

/* Returns whether the state after the entry certainly equals the state before. */
static bool leaves_state_unchanged(const struct feed_log_entry *e)
{
    return e->previous != NULL && !e->has_changes && !e->has_stream_head &&
           !reshard_entry_is_batch(buf_bytes(&e->payload));
}

uint64_t feed_log_state_hash(struct feed_log_entry *e)
{
    struct feed_log_entry *source = e;

    while (!source->has_hash && leaves_state_unchanged(source))
        source = source->previous;
    if (!source->has_hash) source->hash = feed_log_state_after(source)->hash;
    source->has_hash = e->has_hash = true;
    e->hash = source->hash;
    return e->hash;
}
