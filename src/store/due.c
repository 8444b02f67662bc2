/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the keys whose TTL has expired. Expiry times are recorded in three places: in the
 * current memtable, in the frozen memtable that a checkpoint is writing (both as struct
 * hint), and in the storage engine's expiry index ('T' keys). The earliest of these
 * entries is the next candidate.
 *
 * A candidate counts only if it matches the key's newest committed version. Otherwise the
 * candidate is skipped permanently. If the key has an uncommitted change, usually the
 * deletion of the expired key, the candidate is set aside ("parked"). Committing the
 * change makes the candidate obsolete, and discarding the change restores it. A thousand
 * keys that expire together therefore cost a thousand steps, because no call rescans the
 * keys whose deletion is in progress. */
#include "base/check.h"
#include "store/quarantine.h"

/* Returns the index key at which the search of the storage engine's expiry index
 * continues. If the search has not started, the key for the start of the index is built
 * in `room`, so that stores without TTLs allocate nothing. */
static struct bytes due_from(const struct store *s, struct ekey *room)
{
    if (s->due_at.len > 0) return buf_bytes(&s->due_at);
    ekey_kind(room, 'T', s->root.gen);
    return ekey_bytes(room);
}

static void look_from(struct store *s, struct bytes key)
{
    s->due_at.len = 0;
    buf_put(&s->due_at, key.at, key.len);
    /* engine_pass() later appends one byte. Reserve that byte now, so that the append
     * does not reallocate the buffer. */
    buf_reserve(&s->due_at, 1);
}

void due_reset(struct store *s)
{
    buf_free(&s->due_at);
    s->due_state = DUE_UNREAD;
    s->next_known = false;
}

void due_renew(struct store *s)
{
    s->due_state = DUE_UNREAD;
    s->next_known = false;
}

/* A checkpoint has moved expiry times from the frozen memtable into the storage engine's
 * expiry index. Move the cursor in that index back only as far as the earliest of those
 * times that is still pending. If every checkpoint reset the cursor to the start, the
 * search for expired keys might never get past a long run of deleted keys. */
void due_take_over(struct store *s)
{
    int64_t deadline_ms;
    struct ekey first, room;

    if (memtable_first_due(s->frozen, &deadline_ms) == NULL) return;
    ekey_due(&first, s->root.gen, deadline_ms, 0, (struct bytes){0});
    if (bytes_compare(ekey_bytes(&first), due_from(s, &room)) < 0) look_from(s, ekey_bytes(&first));
}

void due_unpark(struct store *s)
{
    memtable_unpark(s->memtable);
    if (s->frozen != NULL) memtable_unpark(s->frozen);
    s->next_known = false;
}

void due_add(struct store *s, int64_t deadline_ms)
{
    if (deadline_ms <= 0 || !s->next_known) return;
    if (s->next_any && s->next_ms <= deadline_ms) return;
    s->next_any = true;
    s->next_ms = deadline_ms;
}

/* Gets the first entry of the storage engine's expiry index that the search for expired
 * keys has not yet passed. Returns false if there is none. */
static bool engine_due(struct store *s, int64_t *deadline_ms, struct data_key *at)
{
    if (s->root.gen == 0) return false;
    if (s->due_state == DUE_UNREAD) {
        struct bytes key, value;
        struct ekey room;
        const struct kv_ops *ops = s->config.kv.ops;
        bool any = ops->seek_in(s->reader, due_from(s, &room), GEN_PREFIX_BYTES, &key, &value);

        /* A key whose entry is lost still expires when a command reads the key. */
        while (any && ekey_is_of(key, 'T', s->root.gen) &&
               (kv_is_corrupt(value) || !due_key_decode(key, deadline_ms, at)))
            any = ops->next(s->reader, &key, &value);
        if (any && ekey_is_of(key, 'T', s->root.gen)) {
            look_from(s, key);
            s->due_state = DUE_FOUND;
        } else {
            s->due_state = DUE_NONE;
        }
    }
    if (s->due_state == DUE_NONE) return false;
    check(due_key_decode(buf_bytes(&s->due_at), deadline_ms, at));
    return true;
}

static void engine_pass(struct store *s)
{
    check(s->due_state == DUE_FOUND);

    /* Appending a 0 byte gives the next possible index key, so the next seek skips this
     * entry. */
    buf_put_u8(&s->due_at, 0);
    s->due_state = DUE_UNREAD;
    s->next_known = false;
}

struct candidate {
    /* The memtable that recorded this expiry time in `hint`, or NULL if the expiry time
     * comes from the storage engine's expiry index. */
    struct memtable *memtable;
    struct hint *hint;
    struct data_key at;
    int64_t deadline_ms;
};

static bool first_due(struct store *s, struct candidate *out)
{
    struct memtable *tables[] = {s->memtable, s->memtable->wiped ? NULL : s->frozen};
    bool any = false;

    for (uint32_t i = 0; i < 2; i++) {
        int64_t deadline_ms;
        struct hint *hint = tables[i] != NULL ? memtable_first_due(tables[i], &deadline_ms) : NULL;
        if (hint == NULL || (any && out->deadline_ms <= deadline_ms)) continue;
        *out = (struct candidate){tables[i], hint, {0}, deadline_ms};
        any = true;
    }
    if (s->memtable->wiped || (s->frozen != NULL && s->frozen->wiped)) return any;

    int64_t deadline_ms;
    struct data_key at;
    if (!engine_due(s, &deadline_ms, &at)) return any;
    if (any && out->deadline_ms <= deadline_ms) return any;
    *out = (struct candidate){NULL, NULL, at, deadline_ms};
    return true;
}

static void set_aside(struct store *s, const struct candidate *c, bool park)
{
    s->draft.aside |= park;
    if (c->memtable != NULL)
        memtable_drop_due(c->memtable, park);
    else
        engine_pass(s);
    s->next_known = false;
}

/* Sets *key to the full name of the possibly expired key `c`. A long name is read from
 * the key's record, because the storage engine's expiry index has only a truncated
 * form. Returns false if that record cannot be read. */
static bool candidate_key(struct store *s, const struct candidate *c, struct bytes *key)
{
    if (c->memtable != NULL) {
        *key = node_key(memtable_node(c->memtable, c->hint->number));
        return true;
    }
    if (c->at.suffix.len <= STORE_KEY_INLINE) {
        *key = c->at.suffix;
        return true;
    }
    struct ekey at;
    struct bytes value;
    struct record r;
    ekey_data(&at, s->root.gen, c->at.place, c->at.suffix);
    if (!s->config.kv.ops->get(s->reader, ekey_bytes(&at), &value) || !record_decode(value, &r))
        return false;
    *key = r.key;
    return true;
}

/* Returns true if the candidate `c` is the expiry time of the newest committed version of
 * `key`, and that version is not corrupt. The expiry index keeps an outdated entry when a
 * corrupt record is overwritten, so the record must be read. */
static bool is_current(struct store *s, const struct candidate *c, uint64_t place, struct bytes key)
{
    const uint64_t failures = s->failures;
    struct record r;
    bool hidden;

    const struct node *n = committed_find(s, place, key, &hidden);
    const bool matches = hidden ? n != NULL && n->what == NODE_RECORD &&
                                      node_due_ms(n) == c->deadline_ms
                                : c->memtable == NULL && engine_find(s, place, key, &r) &&
                                      record_due_ms(&r) == c->deadline_ms;
    s->failures = failures;
    if (matches && !hidden) read_cache_remember(s, place, key, &r);
    return matches && (LIKELY(s->quarantine == NULL) || store_is_readable(s, key));
}

bool store_due(struct store *s, struct wall now, uint32_t *steps, struct bytes *key)
{
    struct candidate c;

    for (; *steps > 0 && first_due(s, &c) && c.deadline_ms <= now.ms; --*steps) {
        const uint64_t place = c.memtable != NULL ? memtable_node(c.memtable, c.hint->number)->place
                                                  : c.at.place;
        struct bytes at;
        bool hidden;

        const bool current = candidate_key(s, &c, &at) && is_current(s, &c, place, at);
        if (current) {
            staged_find(s, place, at, &hidden);
            if (!hidden) {
                --*steps;
                s->due_key.len = 0;
                buf_put(&s->due_key, at.at, at.len);
                *key = buf_bytes(&s->due_key);
                return true;
            }
        }
        set_aside(s, &c, current);
    }
    return false;
}

bool store_next_deadline(struct store *s, struct wall *at)
{
    if (!s->next_known) {
        struct candidate c;
        s->next_any = first_due(s, &c);
        s->next_ms = s->next_any ? c.deadline_ms : 0;
        s->next_known = true;
    }
    at->ms = s->next_ms;
    return s->next_any;
}

static uint64_t count_hints(const struct memtable *t, struct wall now, uint64_t most)
{
    struct omap_walk walk = omap_walk_from(t->due, 0);
    uint64_t deadline_ms, n = 0;
    void *chain;

    while (n < most && omap_walk_next(&walk, &deadline_ms, &chain)) {
        if ((int64_t)deadline_ms > now.ms) break;
        for (const struct hint *h = chain; h != NULL && n < most; h = h->next)
            n++;
    }
    return n;
}

uint64_t store_count_due(struct store *s, struct wall now, uint64_t most)
{
    const struct kv_ops *kv = s->config.kv.ops;
    uint64_t n = count_hints(s->memtable, now, most);
    struct bytes key, value;
    struct data_key at;
    int64_t deadline_ms;

    if (s->memtable->wiped) return n;
    if (s->frozen != NULL) n += count_hints(s->frozen, now, most - n);
    if (s->root.gen == 0 || (s->frozen != NULL && s->frozen->wiped)) return n;
    struct ekey room;
    bool more = kv->seek_in(s->reader, due_from(s, &room), GEN_PREFIX_BYTES, &key, &value);
    for (; more && n < most && ekey_is_of(key, 'T', s->root.gen); n++) {
        if (due_key_decode(key, &deadline_ms, &at) && deadline_ms > now.ms) break;
        more = kv->next(s->reader, &key, &value);
    }
    return n;
}
