/* SPDX-License-Identifier: Apache-2.0 */
/* Implements store_verify(), which checks the invariants listed in store_state.h. */
#include "base/check.h"
#include "store/memory/page_undo.h"

static void verify_overlay(const struct store *s)
{
    uint64_t queued = 0, wipes = 0;
    struct counts count = s->count;

    for (const struct node *n = s->first_staged; n != NULL; n = node_links(n)->later) {
        if (node_links(n)->later != NULL)
            check(node_change(n).v <= node_change(node_links(n)->later).v);
        if (node_links(n)->later == NULL) check(n == s->last_staged);
        queued++;
        wipes += n->what == NODE_WIPE;
        counts_add(&count, n);
        if (n->what == NODE_WIPE || wipes < s->wipes) continue;
        bool hidden;
        /* The map of uncommitted changes (overlay) has every key that was changed after
         * the last uncommitted FLUSHALL (S1 in store_state.h). */
        check(staged_find(s, n->place, node_key(n), &hidden) != NULL);
    }
    /* The counters and the overlay must match the list of uncommitted changes that the
     * loop has just counted (S1, S2 and S5 in store_state.h). */
    check(wipes == s->wipes);
    check(overlay_verify(&s->overlay) <= queued);
    check(s->staged - s->committed == queued);
    check(count.keys == s->count_newest.keys);
    check(count.system == s->count_newest.system);
}

/* Checks that the undo information in s->draft matches the uncommitted changes of the
 * newest log entry (S8 in store_state.h). */
static void verify_draft(const struct store *s)
{
    const struct draft *d = &s->draft;
    if (!d->whole) return;

    const uint64_t index = node_change(s->last_staged).v;
    struct counts count = d->count_newest;
    uint64_t staged = d->staged;
    for (const struct node *n = d->before != NULL ? node_links(d->before)->later : s->first_staged;
         n != NULL; n = node_links(n)->later) {
        check(node_change(n).v == index);
        counts_add(&count, n);
        staged++;
    }
    check(staged == s->staged);
    check(count.keys == s->count_newest.keys && count.system == s->count_newest.system);
    for (const struct node *n = d->hidden; n != NULL; n = node_links(n)->next) {
        const struct node *by = overlay_find(&s->overlay, n->place, node_key(n));
        check(by != NULL && by != n && node_change(by).v == index);
    }
}

/* Checks that every key version in the memtable is its key's newest committed version,
 * and that the hash index points to it (S7 and S9 in store_state.h). */
static void verify_table(const struct store *s)
{
    for (uint32_t i = 0; i < s->memtable->n; i++) {
        const struct node *n = memtable_node(s->memtable, i);
        const uint64_t *entry = index_find(&s->index, n->place, node_key(n));

        check(n->number == i && !n->dead && read_cache_is_changed(s, n));
        check(memtable_is_deleted(s->memtable, i) == (n->what == NODE_GONE));
        check(entry != NULL && index_node(entry) == n);
    }
}

static void verify_frozen(const struct store *s)
{
    for (uint32_t i = 0; i < s->frozen->n; i++) {
        const struct node *n = memtable_node(s->frozen, i);
        const uint64_t *entry = index_find(&s->index, n->place, node_key(n));

        check(node_change(n).v <= s->frozen_root.index.v);
        if (entry != NULL) check(node_change(index_node(entry)).v >= node_change(n).v);
        /* A checkpoint is still writing this key version, so it cannot have been evicted.
         * Only a later FLUSHALL can have removed the key from the hash index. */
        if (entry == NULL) check(s->memtable->wiped);
    }
}

/* Checks that the free lists contain only key versions that a newer version has replaced
 * (S11 in store_state.h). */
static void verify_spares(const struct store *s)
{
    for (uint32_t kind = 0; s->kept.spares.of != NULL && kind < SPARE_KINDS; kind++) {
        const struct spares_of *of = &s->kept.spares.of[kind];

        check(of->free <= of->n && (s->frozen != NULL || of->free == of->n));
        for (uint32_t i = 0; i < of->n; i++)
            check(of->at[i]->dead && !of->at[i]->in_block);
    }
}

/* Returns whether a memtable has the key version `n`, or the original of which `n` is a
 * copy. */
static bool is_in(const struct memtable *t, const struct node *n)
{
    return t != NULL && memtable_has(t, n);
}

/* Subtracts from `ttls` the key versions in a memtable that no later change has replaced. */
static void subtract_ttls(const struct store *s, const struct memtable *t, struct ttl_sum *ttls)
{
    for (uint32_t i = 0; t != NULL && i < t->n; i++) {
        const struct node *n = memtable_node(t, i);
        const int64_t expiry_ms = ttl_of_node(n);
        if (expiry_ms == 0) continue;
        const uint64_t *entry = index_find(&s->index, n->place, node_key(n));
        if (entry != NULL && (t == s->memtable || !is_in(s->memtable, index_node(entry))))
            ttl_sum_add(ttls, expiry_ms, -1);
    }
}

/* Checks that the read cache matches the storage engine, and that every user key is in
 * memory if kept.whole is set (invariant S10). Subtracts from `ttls` the current version of
 * each key in the engine, unless that version is in a memtable. Returns false if a record is
 * corrupt. */
static bool verify_engine(const struct store *s, struct ttl_sum *ttls)
{
    const struct kv_ops *ops = s->config.kv.ops;
    const bool wiped = s->memtable->wiped || (s->frozen != NULL && s->frozen->wiped);
    struct ekey from;
    struct bytes key, value;
    struct data_key at;
    struct record r;

    if (wiped || s->root.gen == 0) return true;
    ekey_kind(&from, 'D', s->root.gen);
    bool more = ops->seek(s->reader, ekey_bytes(&from), &key, &value);
    for (; more && ekey_is_of(key, 'D', s->root.gen); more = ops->next(s->reader, &key, &value)) {
        if (kv_is_corrupt(value)) return false;
        check(data_key_decode(key, &at) && record_decode(value, &r));
        const struct bytes whole = (r.flags & RECORD_LONG_KEY) != 0 ? r.key : at.suffix;
        const uint64_t *entry = index_find(&s->index, at.place, whole);
        const struct node *n = entry != NULL ? index_node(entry) : NULL;
        if (key_place_kind((struct key_place){at.place}) != PLACE_KEY) continue;
        check(n != NULL || !s->kept.whole);
        if (n == NULL || !(is_in(s->memtable, n) || is_in(s->frozen, n)))
            ttl_sum_add(ttls, n != NULL ? ttl_of_node(n) : ttl_of_record(&r), -1);
        if (n == NULL || node_change(n).v > s->root.index.v) continue;
        check(n->what == NODE_RECORD && bytes_equal(node_record(n), value));
    }
    return true;
}

void store_verify(const struct store *s)
{
    struct ttl_sum ttls = s->ttls;

    verify_overlay(s);
    verify_draft(s);
    page_undo_verify(s);
    verify_table(s);
    verify_spares(s);
    const bool is_intact = verify_engine(s, &ttls) && s->quarantine == NULL;
    subtract_ttls(s, s->memtable, &ttls);
    subtract_ttls(s, s->frozen, &ttls);
    /* The totals of the keys with a TTL cover exactly the committed keys (S12 in
     * store_state.h), unless the TTL of a corrupt record was unknown. */
    check(s->ttl_scan != NULL || !is_intact ||
          (ttls.keys == 0 && ttls.high_ms == 0 && ttls.low_ms == 0));
    if (s->frozen != NULL) verify_frozen(s);
    /* The frozen memtable stays the same while a checkpoint job writes it, and a finished
     * job has no read transaction (S3 in store_state.h). */
    if (s->job != NULL && s->job->kind == JOB_CHECKPOINT) check(s->job->frozen == s->frozen);
    /* A shard that has no data in the storage engine (generation 0) counts no keys there
     * (S4 in store_state.h). */
    check((s->root.gen != 0) || (s->root.keys == 0));
}
