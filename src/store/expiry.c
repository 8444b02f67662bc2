/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the keys whose TTL has expired. Expiry times are recorded in three structures: in the
 * current memtable, in the frozen memtable that a checkpoint is writing (both as struct
 * expiry_hint), and in the storage engine's expiry index ('T' keys). The earliest of these entries
 * is the next candidate.
 *
 * A candidate counts only if it matches the key's newest committed version. Otherwise the candidate
 * is skipped permanently. If the key has an uncommitted change, usually the deletion of the expired
 * key, the candidate is "parked". Committing the change makes the candidate obsolete, and
 * discarding the change restores it. A thousand keys that expire together therefore cost a thousand
 * steps, because no call rescans the keys whose deletion is in progress. */
#include "base/check.h"
#include "store/fetch.h"
#include "store/quarantine.h"

/* Returns the index key at which the search of the storage engine's expiry index
 * continues. If the search has not started, the key for the start of the index is built
 * in `scratch`, so that stores without TTLs allocate nothing. */
static struct bytes expiry_cursor_key(const struct store *s, struct engine_key *scratch)
{
    if (s->expiry_cursor.len > 0) return buf_bytes(&s->expiry_cursor);
    engine_key_for_prefix(scratch, 'T', s->root.gen);
    return engine_key_bytes(scratch);
}

static void set_expiry_cursor(struct store *s, struct bytes key)
{
    buf_set(&s->expiry_cursor, key);
    /* skip_expiry_index_entry() later appends one byte. Reserve that byte now, so that the append
     * does not reallocate the buffer. */
    buf_reserve(&s->expiry_cursor, 1);
}

void expiry_reset_cursor(struct store *s)
{
    buf_free(&s->expiry_cursor);
    s->expiry_cursor_state = EXPIRY_CURSOR_UNREAD;
    s->is_next_expiry_known = false;
}

void expiry_reread_cursor(struct store *s)
{
    s->expiry_cursor_state = EXPIRY_CURSOR_UNREAD;
    s->is_next_expiry_known = false;
}

/* A checkpoint has moved expiry times from the frozen memtable into the storage engine's
 * expiry index. Move the cursor in that index back only as far as the earliest of those
 * times that is still pending. If every checkpoint reset the cursor to the start, the
 * search for expired keys might never get past a long run of deleted keys. */
void expiry_on_checkpoint_done(struct store *s)
{
    int64_t expires_at_ms;
    struct engine_key first, scratch;

    if (memtable_first_expiry(s->frozen, &expires_at_ms) == NULL) return;
    engine_key_for_expiry(&first, s->root.gen, expires_at_ms, 0, (struct bytes){0});
    if (bytes_compare(engine_key_bytes(&first), expiry_cursor_key(s, &scratch)) < 0)
        set_expiry_cursor(s, engine_key_bytes(&first));
}

void expiry_restore_parked(struct store *s)
{
    memtable_restore_parked_expiries(s->memtable);
    if (s->frozen != NULL) memtable_restore_parked_expiries(s->frozen);
    s->is_next_expiry_known = false;
}

void expiry_update_next(struct store *s, int64_t expires_at_ms)
{
    if (expires_at_ms <= 0 || !s->is_next_expiry_known) return;
    if (s->has_next_expiry && s->next_expiry_ms <= expires_at_ms) return;
    s->has_next_expiry = true;
    s->next_expiry_ms = expires_at_ms;
}

/* Gets the first entry of the storage engine's expiry index that the search for expired
 * keys has not yet passed. Returns false if there is none. */
static bool peek_expiry_index(struct store *s, int64_t *expires_at_ms, struct data_key *at)
{
    if (s->root.gen == 0) return false;
    if (s->expiry_cursor_state == EXPIRY_CURSOR_UNREAD) {
        struct bytes key, value;
        struct engine_key scratch;
        const struct kv_ops *ops = s->config.kv.ops;
        int64_t steps = 0;
        bool any = kv_seek_with_gaps(ops, s->reader, expiry_cursor_key(s, &scratch),
                                     GEN_PREFIX_BYTES, &steps, &key, &value);

        /* Skip unreadable entries of the expiry index. Their keys still expire when a command reads
         * them. */
        while (any && engine_key_has_prefix(key, 'T', s->root.gen) &&
               !kv_is_at_gap(ops, s->reader) &&
               (kv_is_corrupt(value) || !expiry_key_decode(key, expires_at_ms, at)))
            any = ops->next(s->reader, &key, &value);
        if (s->deferral.has_deferred) return false;
        if (any && kv_is_at_gap(ops, s->reader)) {
            /* Continue after these deleted entries in a later call, as after a deferred read. */
            set_expiry_cursor(s, key);
            s->deferral.has_deferred = true;
            return false;
        }
        if (any && engine_key_has_prefix(key, 'T', s->root.gen)) {
            set_expiry_cursor(s, key);
            s->expiry_cursor_state = EXPIRY_CURSOR_FOUND;
        } else {
            s->expiry_cursor_state = EXPIRY_CURSOR_END;
        }
    }
    if (s->expiry_cursor_state == EXPIRY_CURSOR_END) return false;
    check(expiry_key_decode(buf_bytes(&s->expiry_cursor), expires_at_ms, at));
    return true;
}

static void skip_expiry_index_entry(struct store *s)
{
    check(s->expiry_cursor_state == EXPIRY_CURSOR_FOUND);

    /* Appending a 0 byte gives the next possible index key, so the next seek skips this
     * entry. */
    buf_put_u8(&s->expiry_cursor, 0);
    s->expiry_cursor_state = EXPIRY_CURSOR_UNREAD;
    s->is_next_expiry_known = false;
}

struct expiry_candidate {
    /* The memtable that recorded this expiry time in `hint`, or NULL if the expiry time
     * comes from the storage engine's expiry index. */
    struct memtable *memtable;
    struct expiry_hint *hint;
    struct data_key at;
    int64_t expires_at_ms;
};

static bool find_earliest_candidate(struct store *s, struct expiry_candidate *out)
{
    struct memtable *memtables[] = {s->memtable, s->memtable->wiped ? NULL : s->frozen};
    bool any = false;

    for (uint32_t i = 0; i < 2; i++) {
        int64_t expires_at_ms;
        struct expiry_hint *hint = memtables[i] != NULL
                                       ? memtable_first_expiry(memtables[i], &expires_at_ms)
                                       : NULL;
        if (hint == NULL || (any && out->expires_at_ms <= expires_at_ms)) continue;
        *out = (struct expiry_candidate){memtables[i], hint, {0}, expires_at_ms};
        any = true;
    }
    if (store_is_engine_wiped(s)) return any;

    int64_t expires_at_ms;
    struct data_key at;
    if (!peek_expiry_index(s, &expires_at_ms, &at)) return any;
    if (any && out->expires_at_ms <= expires_at_ms) return any;
    *out = (struct expiry_candidate){NULL, NULL, at, expires_at_ms};
    return true;
}

static void skip_candidate(struct store *s, const struct expiry_candidate *c, bool park)
{
    s->entry_undo.has_parked_expiries |= park;
    if (c->memtable != NULL)
        memtable_remove_first_expiry(c->memtable, park);
    else
        skip_expiry_index_entry(s);
    s->is_next_expiry_known = false;
}

/* Sets *key to the full name of the possibly expired key `c`. A long name is read from
 * the key's record, because the storage engine's expiry index has only a truncated
 * form. Returns false if that record cannot be read. */
static bool get_candidate_key(struct store *s, const struct expiry_candidate *c, struct bytes *key)
{
    if (c->memtable != NULL) {
        *key = node_key(memtable_node(c->memtable, c->hint->number));
        return true;
    }
    if (c->at.suffix.len <= STORE_INLINE_KEY_MAX) {
        *key = c->at.suffix;
        return true;
    }
    struct engine_key at;
    struct bytes value;
    struct item_record r;
    engine_key_for_item(&at, s->root.gen, c->at.position, c->at.suffix);
    if (!s->config.kv.ops->get(s->reader, engine_key_bytes(&at), &value) ||
        !record_decode(value, &r))
        return false;
    *key = r.key;
    return true;
}

/* Returns true if the candidate `c` is the expiry time of the newest committed version of
 * `key`, and that version is not corrupt. The expiry index keeps an outdated entry when a
 * corrupt record is overwritten, so the record must be read. */
static bool is_candidate_current(struct store *s, const struct expiry_candidate *c,
                                 uint64_t position, struct bytes key)
{
    const uint64_t failures = s->n_read_failures;
    struct item_record r;
    bool is_definitive;

    const struct node *n = store_find_committed_node(s, position, key, &is_definitive);
    const bool matches = is_definitive ? n != NULL && n->kind == NODE_RECORD &&
                                             node_earliest_expiry_ms(n) == c->expires_at_ms
                                       : c->memtable == NULL &&
                                             store_find_record_in_engine(s, position, key, &r) &&
                                             record_earliest_expiry_ms(&r) == c->expires_at_ms;
    s->n_read_failures = failures;
    if (matches && !is_definitive) read_cache_add_record(s, position, key, &r);
    return matches && (LIKELY(s->quarantine == NULL) || store_is_key_readable(s, key));
}

/* Starts the fetches for the next expired keys in the expiry index, so that their reads overlap. */
static void fetch_next_candidates(struct store *s, struct wall_time now)
{
    enum { CANDIDATES_MAX = 128 };
    const struct kv_ops *ops = s->config.kv.ops;
    const struct kv_deferral outer = store_begin_deferral(s, true);
    struct bytes key, value;
    struct data_key at;
    int64_t expires_at_ms, steps = CANDIDATES_MAX;

    for (bool more = kv_seek_with_gaps(ops, s->reader, buf_bytes(&s->expiry_cursor),
                                       GEN_PREFIX_BYTES, &steps, &key, &value);
         more && steps-- > 0 && !kv_is_corrupt(value) &&
         expiry_key_decode(key, &expires_at_ms, &at) && expires_at_ms <= now.ms;
         more = ops->next(s->reader, &key, &value))
        (void)store_fetch_record(s, &at);
    (void)store_end_deferral(s, outer);
}

static bool find_expired_key(struct store *s, struct wall_time now, uint32_t *steps,
                             struct bytes *key)
{
    struct expiry_candidate c;

    for (; *steps > 0 && find_earliest_candidate(s, &c) && c.expires_at_ms <= now.ms; --*steps) {
        const uint64_t position = c.memtable != NULL
                                      ? memtable_node(c.memtable, c.hint->number)->position
                                      : c.at.position;
        struct bytes at;
        bool is_definitive;

        const bool current = get_candidate_key(s, &c, &at) &&
                             is_candidate_current(s, &c, position, at);
        if (s->deferral.has_deferred && c.memtable == NULL) fetch_next_candidates(s, now);
        if (s->deferral.has_deferred) return false;
        if (current) {
            store_find_staged_node(s, position, at, &is_definitive);
            if (!is_definitive) {
                --*steps;
                buf_set(&s->expired_key, at);
                *key = buf_bytes(&s->expired_key);
                return true;
            }
        }
        skip_candidate(s, &c, current);
    }
    return false;
}

bool store_next_expired_key(struct store *s, struct wall_time now, uint32_t *steps,
                            struct bytes *key)
{
    const struct kv_deferral outer = store_begin_deferral(s, true);
    const bool found = find_expired_key(s, now, steps, key);

    if (store_end_deferral(s, outer)) *steps = 0;
    return found;
}

void store_defer_expired_key(struct store *s)
{
    struct expiry_candidate c;

    check(find_earliest_candidate(s, &c));
    if (s->deferred_expiry_ms == 0 || c.expires_at_ms < s->deferred_expiry_ms)
        s->deferred_expiry_ms = c.expires_at_ms;
    /* Park the candidate, because the change that the caller waits for may be discarded. */
    skip_candidate(s, &c, true);
}

void store_end_deferred_expiry(struct store *s)
{
    s->deferred_expiry_ms = 0;
    s->is_next_expiry_known = false;
}

bool store_next_expiry_time(struct store *s, struct wall_time *at)
{
    if (!s->is_next_expiry_known) {
        struct expiry_candidate c = {0};
        const struct kv_deferral outer = store_begin_deferral(s, true);
        s->has_next_expiry = find_earliest_candidate(s, &c);
        if (store_end_deferral(s, outer)) {
            at->ms = 1; /* The unread entry may have any time. */
            return true;
        }
        s->next_expiry_ms = s->has_next_expiry ? c.expires_at_ms : 0;
        s->is_next_expiry_known = true;
        expiry_update_next(s, s->deferred_expiry_ms);
    }
    at->ms = s->next_expiry_ms;
    return s->has_next_expiry;
}

static uint64_t count_expired_hints(const struct memtable *t, struct wall_time now, uint64_t n_max)
{
    struct omap_iter iter = omap_iter_from(t->expiry_index, 0);
    uint64_t expires_at_ms, n = 0;
    void *chain;

    while (n < n_max && omap_iter_next(&iter, &expires_at_ms, &chain)) {
        if ((int64_t)expires_at_ms > now.ms) break;
        for (const struct expiry_hint *h = chain; h != NULL && n < n_max; h = h->next)
            n++;
    }
    return n;
}

uint64_t store_count_expired(struct store *s, struct wall_time now, uint64_t n_max)
{
    const struct kv_ops *kv = s->config.kv.ops;
    uint64_t n = count_expired_hints(s->memtable, now, n_max);
    struct bytes key, value;
    struct data_key at;
    int64_t expires_at_ms;

    if (s->memtable->wiped) return n;
    if (s->frozen != NULL) n += count_expired_hints(s->frozen, now, n_max - n);
    if (s->root.gen == 0 || (s->frozen != NULL && s->frozen->wiped)) return n;
    struct engine_key scratch;
    const struct kv_deferral outer = store_begin_deferral(s, true);
    int64_t steps = WALK_STEPS;
    bool more = kv_seek_with_gaps(kv, s->reader, expiry_cursor_key(s, &scratch), GEN_PREFIX_BYTES,
                                  &steps, &key, &value);
    while (more && n < n_max && steps > 0 && engine_key_has_prefix(key, 'T', s->root.gen)) {
        if (expiry_key_decode(key, &expires_at_ms, &at) && expires_at_ms > now.ms) break;
        n += !kv_is_at_gap(kv, s->reader);
        more = kv->next(s->reader, &key, &value);
    }
    (void)store_end_deferral(s, outer);
    return n;
}
