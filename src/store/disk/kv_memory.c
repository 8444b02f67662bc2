/* SPDX-License-Identifier: Apache-2.0 */
#include "store/disk/kv_memory.h"

#include <errno.h>
#include <string.h>

#include "base/check.h"
#include "base/hash.h"
#include "base/mutation.h"
#include "base/prng.h"
#include "store/disk/checksum.h"
#include "store/disk/held_records.h"
#include "store/disk/record.h"

/* The in-memory storage engine is a skip list of keys. Each key has a list of versions,
 * newest first, and each version has the number of the commit that wrote it. A reader
 * sees the newest version that is not later than the reader's commit. A running
 * transaction writes under the next commit number.
 *
 *  M1  A key's versions have strictly decreasing commit numbers, all <= commit + 1. A
 *      version numbered commit + 1 exists only while a transaction runs.
 *  M2  Keys with versions that may become unnecessary are in the queue `stale`. Every
 *      other key has exactly one version, which is not a deletion. */
enum { LEVELS = 12, CACHE_SLOTS = 64 };

struct kv_version {
    struct kv_version *older;
    uint64_t commit;
    bool is_deleted;
    size_t len;
    uint8_t at[];
};

struct skiplist_entry {
    /* The next entry in the queue of keys that may have versions to free, and the commit
     * that all readers must reach before this entry is examined. */
    struct skiplist_entry *next_stale;
    uint64_t stale_at;
    /* The next entry in the list of keys that the running transaction wrote. */
    struct skiplist_entry *next_touched;
    struct kv_version *newest;
    bool is_in_stale_queue, is_touched;
    uint8_t height;
    uint16_t key_len;
    struct skiplist_entry *next[]; /* `height` skip list links, followed by the key's bytes. */
};

struct kv_reader {
    struct kv_memory *m;
    struct kv_reader *next;
    uint64_t commit;
    /* The cursor: reader_next() returns the first key >= these bytes. */
    uint8_t cursor[KV_KEY_MAX + 1];
    size_t cursor_len; /* 0 if the iteration has ended. */
    uint32_t prefix_len;
    enum kv_check_result last_check;
    struct held_records held;
    struct kv_deferral *deferral;
};

struct kv_txn {
    struct kv_memory *m;
    int error;
};

struct kv_memory {
    struct mem *mem;
    /* Chooses skip list heights. The seed is fixed, so runs are repeatable. */
    struct prng prng;
    struct skiplist_entry *head[LEVELS];
    struct skiplist_entry *stale, *stale_last, *touched;
    struct kv_reader *readers;
    uint64_t commit;
    struct kv_txn txn;
    bool has_checksums, bug_unverified;
    /* The data keys from `corrupt_from` to `corrupt_to` are unreadable, if those are not empty. */
    struct engine_key corrupt_from, corrupt_to;
    bool has_corrupt_file; /* A read has hit the range from `corrupt_from` to `corrupt_to`. */
    /* The simulated cache: the hashes of recently fetched keys, and the chance that another key
     * is not cached. */
    uint64_t fetched[CACHE_SLOTS];
    uint32_t misses_per_mille;
    struct prng misses;
};

static struct bytes entry_key(const struct skiplist_entry *e)
{
    return (struct bytes){(const uint8_t *)&e->next[e->height], e->key_len};
}

static size_t entry_size(uint32_t height, size_t key_len)
{
    return offsetof(struct skiplist_entry, next) + height * sizeof(struct skiplist_entry *) +
           key_len;
}

/* ---- the skip list ---- */

/* Returns the first entry whose key is >= `key`, and fills `links` with the link to that
 * position on each level. */
static struct skiplist_entry *find_links(struct kv_memory *m, struct bytes key,
                                         struct skiplist_entry **links[LEVELS])
{
    struct skiplist_entry **row = m->head;

    for (uint32_t level = LEVELS; level-- > 0;) {
        while (row[level] != NULL && bytes_compare(entry_key(row[level]), key) < 0)
            row = row[level]->next;
        links[level] = &row[level];
    }
    return *links[0];
}

static struct skiplist_entry *find_or_create_entry(struct kv_memory *m, struct bytes key)
{
    struct skiplist_entry **links[LEVELS];
    struct skiplist_entry *e = find_links(m, key, links);
    if (e != NULL && bytes_equal(entry_key(e), key)) return e;

    uint32_t height = 1;
    while (height < LEVELS && prng_below(&m->prng, 4) == 0)
        height++;
    e = mem_alloc_zeroed(m->mem, entry_size(height, key.len));
    e->height = (uint8_t)height;
    e->key_len = (uint16_t)key.len;
    memcpy(&e->next[height], key.at, key.len);
    for (uint32_t level = 0; level < height; level++) {
        e->next[level] = *links[level];
        *links[level] = e;
    }
    return e;
}

static void entry_free(struct kv_memory *m, struct skiplist_entry *e)
{
    struct skiplist_entry **links[LEVELS];
    check(find_links(m, entry_key(e), links) == e);

    for (uint32_t level = 0; level < e->height; level++)
        *links[level] = e->next[level];
    mem_free(m->mem, e, entry_size(e->height, e->key_len));
}

static void version_free(struct kv_memory *m, struct kv_version *v)
{
    mem_free(m->mem, v, sizeof *v + v->len);
}

/* Returns the version of a key that is visible at `commit`, or NULL if the key does not
 * exist then. */
static struct kv_version *visible_version(const struct skiplist_entry *e, uint64_t commit)
{
    struct kv_version *v = e->newest;

    while (v != NULL && v->commit > commit)
        v = v->older;
    return v == NULL || v->is_deleted ? NULL : v;
}

static struct bytes stored_bytes(const struct kv_version *v)
{
    return (struct bytes){v->at, v->len};
}

/* Returns the version of the first key >= `from` that exists at `commit`, or NULL. */
static const struct kv_version *seek_at_commit(struct kv_memory *m, uint64_t commit,
                                               struct bytes from, struct bytes *key)
{
    struct skiplist_entry **links[LEVELS];

    for (const struct skiplist_entry *e = find_links(m, from, links); e != NULL; e = e->next[0]) {
        const struct kv_version *v = visible_version(e, commit);
        if (v == NULL) continue;
        *key = entry_key(e);
        return v;
    }
    return NULL;
}

static struct kv_version *get_at_commit(struct kv_memory *m, uint64_t commit, struct bytes key)
{
    struct skiplist_entry **links[LEVELS];
    const struct skiplist_entry *e = find_links(m, key, links);

    return e != NULL && bytes_equal(entry_key(e), key) ? visible_version(e, commit) : NULL;
}

/* Returns whether a read of the keys from `from` to `to` meets the corrupt range. */
static bool overlaps_corrupt_range(struct kv_memory *m, struct bytes from, struct bytes to)
{
    if (LIKELY(m->corrupt_to.len == 0) ||
        bytes_compare(from, engine_key_bytes(&m->corrupt_to)) > 0 ||
        bytes_compare(to, engine_key_bytes(&m->corrupt_from)) < 0)
        return false;
    if (from.len > 0 && to.at[0] == from.at[0] && kv_is_control_key(from)) return false;
    m->has_corrupt_file = true;
    return true;
}

/* ---- old versions ---- */

static uint64_t oldest_reader_commit(const struct kv_memory *m)
{
    uint64_t oldest = m->commit;

    for (const struct kv_reader *r = m->readers; r != NULL; r = r->next)
        if (r->commit < oldest) oldest = r->commit;
    return oldest;
}

/* Adds the key to the queue `stale` if it has versions that may become unnecessary (M2 above). */
static void queue_if_stale(struct kv_memory *m, struct skiplist_entry *e)
{
    const struct kv_version *v = e->newest;

    if (e->is_in_stale_queue || (v != NULL && v->older == NULL && !v->is_deleted)) return;
    e->is_in_stale_queue = true;
    e->stale_at = v != NULL ? v->commit : 0;
    e->next_stale = NULL;
    *(m->stale == NULL ? &m->stale : &m->stale_last->next_stale) = e;
    m->stale_last = e;
}

/* Frees the versions of a key that no reader can see. */
static void prune_versions(struct kv_memory *m, struct skiplist_entry *e, uint64_t oldest)
{
    struct kv_version *v = e->newest;

    while (v != NULL && v->commit > oldest)
        v = v->older;
    while (v != NULL && v->older != NULL) {
        struct kv_version *dead = v->older;
        v->older = dead->older;
        version_free(m, dead);
    }
    if (v != NULL && v == e->newest && v->is_deleted) {
        version_free(m, v);
        e->newest = NULL;
    }
}

static void prune_stale_entries(struct kv_memory *m)
{
    const uint64_t oldest = oldest_reader_commit(m);

    while (m->stale != NULL && m->stale->stale_at <= oldest) {
        struct skiplist_entry *e = m->stale;
        m->stale = e->next_stale;
        e->is_in_stale_queue = false;
        prune_versions(m, e, oldest);
        if (e->newest == NULL)
            entry_free(m, e);
        else
            queue_if_stale(m, e);
    }
}

/* ---- reading ---- */

static struct kv_reader *reader_open(void *engine)
{
    struct kv_memory *m = engine;
    struct kv_reader *r = mem_alloc_zeroed(m->mem, sizeof *r);

    r->m = m;
    r->commit = m->commit;
    r->held = held_records_new(m->mem, true);
    r->next = m->readers;
    m->readers = r;
    return r;
}

static void reader_renew(void *engine, struct kv_reader *r)
{
    struct kv_memory *m = engine;
    const uint64_t before = r->commit;

    held_records_release(&r->held, NULL, 0);
    r->cursor_len = 0;
    if (before == m->commit) return;
    r->commit = m->commit;
    if (m->stale == NULL) return;
    /* No version can be freed while another reader is still at this reader's previous commit or an
     * older one. */
    for (const struct kv_reader *other = m->readers; other != NULL; other = other->next)
        if (other->commit <= before) return;
    prune_stale_entries(m);
}

static void reader_close(void *engine, struct kv_reader *r)
{
    struct kv_memory *m = engine;
    struct kv_reader **link = &m->readers;

    while (*link != r)
        link = &(*link)->next;
    *link = r->next;
    held_records_release(&r->held, NULL, 0);
    mem_free(m->mem, r, sizeof *r);
    prune_stale_entries(m);
}

static void reader_release(struct kv_reader *r, const void *const *keep, uint32_t n)
{
    held_records_release(&r->held, keep, n);
}

static void reader_set_deferral(struct kv_reader *r, struct kv_deferral *deferral)
{
    r->deferral = deferral;
}

static bool reader_is_cached(struct kv_reader *r, struct bytes key)
{
    struct kv_memory *m = r->m;

    if (m->misses_per_mille == 0 || held_records_find(&r->held, key) != NULL) return true;
    const uint64_t hash = hash64(key);
    return m->fetched[hash % CACHE_SLOTS] == hash || !prng_chance(&m->misses, m->misses_per_mille);
}

/* Simulates cache misses and temporary disk errors. Long scans must still succeed, so an error is
 * rare, and so is a miss of the cursor. */
static bool is_read_deferred(struct kv_reader *r, struct bytes key, enum kv_fetch_kind kind)
{
    enum { MISSES_PER_ERROR = 64, RECORDS_PER_BLOCK = 16 };
    struct kv_deferral *d = r->deferral;

    if (LIKELY(r->m->misses_per_mille == 0) || d == NULL || !d->is_allowed) return false;
    if (d->has_deferred || reader_is_cached(r, key)) return d->has_deferred;
    const uint64_t n = prng_next(&r->m->misses) % MISSES_PER_ERROR;
    d->has_deferred = n == 1;
    return d->has_deferred ||
           ((kind == KV_FETCH_RECORD || n % RECORDS_PER_BLOCK == 0) && kv_defer_miss(d, key, kind));
}

static struct bytes held_record_value(const struct kv_reader *r, const struct held_record *held)
{
    const size_t head = held->key.len + CHECKSUM_HEADER_BYTES;

    if (held->check != KV_CORRUPT || !MUTATED(r->m->bug_unverified)) return held->value;
    return (struct bytes){held->bytes + head, held->size - sizeof *held - head - 1};
}

static bool get_record(struct kv_reader *r, struct bytes key, struct bytes *value,
                       bool is_transient)
{
    if (is_read_deferred(r, key, KV_FETCH_RECORD) || overlaps_corrupt_range(r->m, key, key)) {
        *value = KV_CORRUPT_VALUE;
        return true;
    }
    const struct kv_version *v = get_at_commit(r->m, r->commit, key);
    if (v == NULL) return false;
    *value = held_record_value(r, (is_transient ? held_records_add_transient : held_records_add)(
                                      &r->held, key, stored_bytes(v)));
    return true;
}

static bool reader_get(struct kv_reader *r, struct bytes key, struct bytes *value)
{
    return get_record(r, key, value, false);
}

static bool reader_get_transient(struct kv_reader *r, struct bytes key, struct bytes *value)
{
    return get_record(r, key, value, true);
}

/* Positions the cursor after `key`. The cursor stores a key instead of a pointer, because
 * list entries can be freed. */
static void set_cursor(struct kv_reader *r, struct bytes key)
{
    check(key.len <= KV_KEY_MAX);

    memcpy(r->cursor, key.at, key.len);
    r->cursor[key.len] = 0;
    r->cursor_len = key.len + 1;
}

static bool reader_seek_in(struct kv_reader *r, struct bytes from, uint32_t prefix_len,
                           struct bytes *key, struct bytes *value)
{
    const struct kv_version *v = seek_at_commit(r->m, r->commit, from, key);
    const struct held_record *held;
    uint8_t end[KV_KEY_MAX];

    if (v != NULL && prefix_len > 0 &&
        (key->len < prefix_len || memcmp(key->at, from.at, prefix_len) != 0))
        v = NULL;
    if (v == NULL) {
        if (prefix_len > 0) memcpy(end, from.at, prefix_len);
        memset(end + prefix_len, UINT8_MAX, sizeof end - prefix_len);
        *key = (struct bytes){end, sizeof end};
    }
    r->prefix_len = prefix_len;
    if (is_read_deferred(r, from, KV_FETCH_SCAN) || overlaps_corrupt_range(r->m, from, *key)) {
        held = held_records_add_lost(&r->held, from);
        r->cursor_len = 0;
    } else if (v != NULL) {
        held = held_records_add(&r->held, *key, stored_bytes(v));
        set_cursor(r, *key);
    } else {
        *key = (struct bytes){NULL, 0};
        r->cursor_len = 0;
        return false;
    }
    r->last_check = held->check;
    *key = held->key;
    *value = held_record_value(r, held);
    return true;
}

static bool reader_next(struct kv_reader *r, struct bytes *key, struct bytes *value)
{
    return r->cursor_len > 0 &&
           reader_seek_in(r, (struct bytes){r->cursor, r->cursor_len}, r->prefix_len, key, value);
}

static enum kv_check_result reader_last_check(const struct kv_reader *r)
{
    return r->last_check;
}

/* ---- writing ---- */

static void write_version(struct kv_memory *m, struct bytes key, bool is_deleted,
                          struct bytes value)
{
    struct skiplist_entry *e = find_or_create_entry(m, key);
    const bool has_checksums = m->has_checksums && !is_deleted;
    const size_t len = has_checksums ? checksum_stored_bytes(key, value.len) : value.len;
    struct kv_version *v = mem_alloc(m->mem, sizeof *v + len);

    *v = (struct kv_version){.commit = m->commit + 1, .is_deleted = is_deleted, .len = len};
    if (has_checksums)
        checksum_encode(key, value, v->at);
    else if (len > 0)
        memcpy(v->at, value.at, len);
    if (e->newest != NULL && e->newest->commit == v->commit) {
        struct kv_version *own = e->newest;
        e->newest = own->older;
        version_free(m, own);
    }
    v->older = e->newest;
    e->newest = v;
    if (!e->is_touched) {
        e->is_touched = true;
        e->next_touched = m->touched;
        m->touched = e;
    }
}

static int txn_put(struct kv_txn *txn, struct bytes key, struct bytes value)
{
    check(key.len > 0 && key.len <= KV_KEY_MAX);

    write_version(txn->m, key, false, value);
    return 0;
}

static bool txn_get(struct kv_txn *txn, struct bytes key, struct bytes *value)
{
    const struct kv_version *v = get_at_commit(txn->m, txn->m->commit + 1, key);

    if (overlaps_corrupt_range(txn->m, key, key)) txn->error = EILSEQ;
    if (v != NULL) (void)checksum_decode(key, stored_bytes(v), value);
    return v != NULL;
}

static int txn_remove(struct kv_txn *txn, struct bytes key)
{
    if (get_at_commit(txn->m, txn->m->commit + 1, key) != NULL)
        write_version(txn->m, key, true, (struct bytes){NULL, 0});
    return 0;
}

static int txn_remove_prefix(struct kv_txn *txn, struct bytes prefix)
{
    struct skiplist_entry **links[LEVELS];

    for (const struct skiplist_entry *e = find_links(txn->m, prefix, links);
         e != NULL && e->key_len >= prefix.len &&
         memcmp(entry_key(e).at, prefix.at, prefix.len) == 0;
         e = e->next[0])
        (void)txn_remove(txn, entry_key(e));
    return 0;
}

static bool txn_seek(struct kv_txn *txn, struct bytes from, struct bytes *key, struct bytes *value)
{
    const struct kv_version *v = seek_at_commit(txn->m, txn->m->commit, from, key);

    if (v == NULL) return false;
    if (overlaps_corrupt_range(txn->m, from, *key)) txn->error = EILSEQ;
    (void)checksum_decode(*key, stored_bytes(v), value);
    return true;
}

static struct kv_status get_status(void *engine)
{
    const struct kv_memory *m = engine;

    return (struct kv_status){.has_corrupt_file = m->has_corrupt_file};
}

static uint64_t estimate_bytes(void *engine, struct bytes prefix)
{
    struct kv_reader *reader = reader_open(engine);
    struct bytes key, value;
    uint64_t bytes = 0;

    for (bool more = reader_seek_in(reader, prefix, (uint32_t)prefix.len, &key, &value); more;
         more = reader_next(reader, &key, &value))
        bytes += key.len + value.len;
    reader_close(engine, reader);
    return bytes;
}

static void do_nothing(void *engine)
{
    (void)engine;
}

static void set_has_peers(void *engine, bool has_peers)
{
    (void)engine;
    (void)has_peers;
}

static void enable_checksums(void *engine)
{
    ((struct kv_memory *)engine)->has_checksums = true;
}

static void end_txn(struct kv_memory *m, bool commit)
{
    while (m->touched != NULL) {
        struct skiplist_entry *e = m->touched;

        m->touched = e->next_touched;
        e->is_touched = false;
        if (!commit) {
            struct kv_version *own = e->newest;
            e->newest = own->older;
            version_free(m, own);
        }
        queue_if_stale(m, e);
    }
    if (commit) m->commit++;
    /* Do not free old versions after a commit while readers are open, because those readers still
     * see them. */
    if (!commit || m->readers == NULL) prune_stale_entries(m);
}

int kv_memory_run_job(struct kv_memory *m, struct kv_job *job, int fail)
{
    check(m->touched == NULL);

    m->txn.error = m->has_corrupt_file && job->writes ? EILSEQ : 0;
    const int rc = job->run(job, job->writes ? &m->txn : NULL);
    const int error = m->txn.error != 0 ? m->txn.error : rc != 0 ? rc : fail;
    if (job->writes) end_txn(m, error == 0);
    return error;
}

/* ---- the engine ---- */

struct kv_memory *kv_memory_new(struct mem *mem)
{
    struct kv_memory *m = mem_alloc_zeroed(mem, sizeof *m);

    m->mem = mem;
    m->prng = prng_seed(1);
    m->txn.m = m;
    return m;
}

void kv_memory_free(struct kv_memory *m)
{
    check(m->readers == NULL);

    struct skiplist_entry *e = m->head[0];
    while (e != NULL) {
        struct skiplist_entry *next = e->next[0];
        while (e->newest != NULL) {
            struct kv_version *v = e->newest;
            e->newest = v->older;
            version_free(m, v);
        }
        mem_free(m->mem, e, entry_size(e->height, e->key_len));
        e = next;
    }
    mem_free(m->mem, m, sizeof *m);
}

struct kv kv_memory_as_kv(struct kv_memory *m)
{
    static const struct kv_ops ops = {
        .reader_open = reader_open,
        .reader_renew = reader_renew,
        .reader_close = reader_close,
        .release = reader_release,
        .set_deferral = reader_set_deferral,
        .get = reader_get,
        .get_transient = reader_get_transient,
        .is_cached = reader_is_cached,
        .seek_in = reader_seek_in,
        .next = reader_next,
        .last_check = reader_last_check,
        .put = txn_put,
        .put_borrowed = txn_put,
        .remove = txn_remove,
        .remove_prefix = txn_remove_prefix,
        .txn_get = txn_get,
        .txn_seek = txn_seek,
        .enable_checksums = enable_checksums,
        .status = get_status,
        .estimate_bytes = estimate_bytes,
        .set_has_peers = set_has_peers,
        .enable_redundancy = do_nothing,
        .discard_corrupt_files = do_nothing,
    };
    return (struct kv){&ops, m};
}

uint8_t *kv_memory_raw_record(struct kv_memory *m, struct bytes key, size_t *len)
{
    struct kv_version *v = get_at_commit(m, m->commit, key);

    if (v == NULL) return NULL;
    *len = v->len;
    return v->at;
}

void kv_memory_corrupt_range(struct kv_memory *m, struct bytes from, struct bytes to)
{
    engine_key_set(&m->corrupt_from, from);
    engine_key_set(&m->corrupt_to, to);
}

bool kv_memory_has_readers(const struct kv_memory *m)
{
    return m->readers != NULL;
}

bool kv_memory_has_corrupt_range(const struct kv_memory *m)
{
    return m->corrupt_to.len > 0;
}

void kv_memory_set_miss_rate(struct kv_memory *m, uint32_t per_mille, uint64_t seed)
{
    m->misses_per_mille = per_mille;
    m->misses = prng_seed(seed);
}

void kv_memory_fetch(struct kv_memory *m, struct bytes key)
{
    m->fetched[hash64(key) % CACHE_SLOTS] = hash64(key);
}

void kv_memory_skip_verification(struct kv_memory *m)
{
    m->bug_unverified = true;
}
