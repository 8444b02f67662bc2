/* SPDX-License-Identifier: Apache-2.0 */
/* Implements store_verify(), which checks the invariants listed in store_state.h. */
#include "base/check.h"
#include "store/page_undo.h"

static void verify_overlay(const struct store *s)
{
    uint64_t queued = 0, wipes = 0;
    struct item_counts count = s->count;

    for (const struct node *n = s->first_staged; n != NULL; n = node_links(n)->next_staged) {
        if (node_links(n)->next_staged != NULL)
            check(node_changed_at(n).v <= node_changed_at(node_links(n)->next_staged).v);
        if (node_links(n)->next_staged == NULL) check(n == s->last_staged);
        queued++;
        wipes += n->kind == NODE_WIPE;
        item_counts_apply_node(&count, n);
        if (n->kind == NODE_WIPE || wipes < s->n_staged_wipes) continue;
        bool is_definitive;
        /* The map of uncommitted changes (overlay) has every key that was changed after
         * the last uncommitted FLUSHALL (S1 in store_state.h). */
        check(store_find_staged_node(s, n->position, node_key(n), &is_definitive) != NULL);
    }
    /* The counters and the overlay must match the list of uncommitted changes that the
     * loop has just counted (S1, S2 and S5 in store_state.h). */
    check(wipes == s->n_staged_wipes);
    check(overlay_verify(&s->overlay) <= queued);
    check(s->n_staged - s->n_committed == queued);
    check(count.keys == s->count_with_staged.keys);
    check(count.system_items == s->count_with_staged.system_items);
}

/* Checks that the undo information in s->entry_undo matches the uncommitted changes of the
 * newest log entry (S8 in store_state.h). */
static void verify_entry_undo(const struct store *s)
{
    const struct entry_undo *d = &s->entry_undo;
    if (!d->is_valid) return;

    const uint64_t index = node_changed_at(s->last_staged).v;
    struct item_counts count = d->count_with_staged;
    uint64_t staged = d->n_staged;
    for (const struct node *n = d->previous_last_staged != NULL
                                    ? node_links(d->previous_last_staged)->next_staged
                                    : s->first_staged;
         n != NULL; n = node_links(n)->next_staged) {
        check(node_changed_at(n).v == index);
        item_counts_apply_node(&count, n);
        staged++;
    }
    check(staged == s->n_staged);
    check(count.keys == s->count_with_staged.keys &&
          count.system_items == s->count_with_staged.system_items);
    for (const struct node *n = d->replaced; n != NULL; n = node_links(n)->next) {
        const struct node *by = overlay_find(&s->overlay, n->position, node_key(n));
        check(by != NULL && by != n && node_changed_at(by).v == index);
    }
}

/* Checks that every key version in the memtable is its key's newest committed version,
 * and that the hash index points to it (S7 and S9 in store_state.h). */
static void verify_memtable(const struct store *s)
{
    for (uint32_t i = 0; i < s->memtable->n; i++) {
        const struct node *n = memtable_node(s->memtable, i);
        check(n->number == i && !n->is_dead && store_is_node_in_memtable(s, n));
        check(memtable_is_deleted(s->memtable, i) == (n->kind == NODE_DELETED));
        check(store_indexed_node(s, n->position, node_key(n)) == n);
    }
}

static void verify_frozen_memtable(const struct store *s)
{
    for (uint32_t i = 0; i < s->frozen->n; i++) {
        const struct node *n = memtable_node(s->frozen, i);
        const struct node *newest = store_indexed_node(s, n->position, node_key(n));

        check(node_changed_at(n).v <= s->frozen_root.index.v);
        check(newest == NULL ||
              (!newest->is_dead && node_changed_at(newest).v >= node_changed_at(n).v));
        /* A checkpoint is still writing this key version, so it cannot have been evicted.
         * Only a later FLUSHALL can have removed the key from the hash index. */
        if (newest == NULL) check(s->memtable->wiped);
    }
}

/* Checks that the free lists contain only key versions that a newer version has replaced
 * (S11 in store_state.h). */
static void verify_free_lists(const struct store *s)
{
    for (uint32_t kind = 0; s->node_memory.free_lists.lists != NULL && kind < FREE_LIST_COUNT;
         kind++) {
        const struct node_free_list *list = &s->node_memory.free_lists.lists[kind];

        check(list->n_reusable <= list->n && (s->frozen != NULL || list->n_reusable == list->n));
        for (uint32_t i = 0; i < list->n; i++)
            check(list->at[i]->is_dead && !list->at[i]->in_block);
    }
}

/* Returns whether a memtable has the key version `n`, or the original of which `n` is a
 * copy. */
static bool is_in_memtable(const struct memtable *t, const struct node *n)
{
    return t != NULL && memtable_has(t, n);
}

/* Subtracts from `ttls` the key versions in a memtable that no later change has replaced. */
static void subtract_ttls(const struct store *s, const struct memtable *t, struct ttl_sum *ttls)
{
    for (uint32_t i = 0; t != NULL && i < t->n; i++) {
        const struct node *n = memtable_node(t, i);
        const int64_t expiry_ms = node_key_expiry_ms(n);
        if (expiry_ms == 0) continue;
        const struct node *newest = store_indexed_node(s, n->position, node_key(n));
        if (newest != NULL && (t == s->memtable || !is_in_memtable(s->memtable, newest)))
            ttl_sum_add(ttls, expiry_ms, -1);
    }
}

/* Checks that the read cache matches the storage engine, and that every user key is in memory if
 * node_memory.has_all_keys is set (S10 in store_state.h). Subtracts from `ttls` the current version
 * of each key in the engine, unless that version is in a memtable. Returns false if a record is
 * corrupt. */
static bool verify_engine(const struct store *s, struct ttl_sum *ttls)
{
    const struct kv_ops *ops = s->config.kv.ops;
    struct engine_key from;
    struct bytes key, value;
    struct data_key at;
    struct item_record r;

    if (store_is_engine_wiped(s) || s->root.gen == 0) return true;
    engine_key_for_prefix(&from, 'D', s->root.gen);
    bool more = ops->seek_in(s->reader, engine_key_bytes(&from), 0, &key, &value);
    for (; more && engine_key_has_prefix(key, 'D', s->root.gen);
         more = ops->next(s->reader, &key, &value)) {
        if (kv_is_corrupt(value)) return false;
        check(data_key_decode(key, &at) && record_decode(value, &r));
        const struct bytes full_key = (r.flags & RECORD_LONG_KEY) != 0 ? r.key : at.suffix;
        const struct node *n = store_indexed_node(s, at.position, full_key);
        if (key_position_kind((struct key_position){at.position}) != POSITION_KEY) continue;
        check(n != NULL || !s->node_memory.has_all_keys);
        if (n == NULL || !(is_in_memtable(s->memtable, n) || is_in_memtable(s->frozen, n)))
            ttl_sum_add(ttls, n != NULL ? node_key_expiry_ms(n) : record_key_expiry_ms(&r), -1);
        if (n == NULL || node_changed_at(n).v > s->root.index.v) continue;
        check(n->kind == NODE_RECORD && bytes_equal(node_record(n), value));
    }
    return true;
}

void store_verify(const struct store *s)
{
    struct ttl_sum ttls = s->ttls;

    verify_overlay(s);
    verify_entry_undo(s);
    page_undo_verify(s);
    verify_memtable(s);
    verify_free_lists(s);
    const bool is_intact = verify_engine(s, &ttls) && s->quarantine == NULL;
    subtract_ttls(s, s->memtable, &ttls);
    subtract_ttls(s, s->frozen, &ttls);
    /* The TTL totals must match the committed keys exactly (S12 in store_state.h), unless the
     * initial count is still running or a corrupt record had an unknown TTL. */
    check(s->ttl_scan != NULL || !is_intact ||
          (ttls.keys == 0 && ttls.high_ms == 0 && ttls.low_ms == 0));
    if (s->frozen != NULL) verify_frozen_memtable(s);
    /* The frozen memtable stays the same while a checkpoint job writes it, and a finished
     * job has no read transaction (S3 in store_state.h). */
    if (s->job != NULL && s->job->kind == JOB_CHECKPOINT) check(s->job->frozen == s->frozen);
    /* A shard that has no data in the storage engine (generation 0) counts no keys there
     * (S4 in store_state.h). */
    check((s->root.gen != 0) || (s->root.keys == 0));
}
