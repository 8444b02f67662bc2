/* SPDX-License-Identifier: Apache-2.0 */
#include "store/disk/kv_memory.h"

#include <errno.h>
#include <string.h>

#include "base/check.h"
#include "base/hash.h"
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

struct version {
    struct version *older;
    uint64_t commit;
    bool gone;
    size_t len;
    uint8_t at[];
};

struct entry {
    /* The next entry in the queue of keys that may have versions to free, and the commit
     * that all readers must reach before this entry is examined. */
    struct entry *stale;
    uint64_t stale_at;
    /* The next entry in the list of keys that the running transaction wrote. */
    struct entry *touched;
    struct version *newest;
    bool on_stale, on_touched;
    uint8_t height;
    uint16_t key_len;
    struct entry *next[]; /* `height` skip list links, followed by the key's bytes. */
};

struct kv_reader {
    struct kv_memory *m;
    struct kv_reader *next;
    uint64_t commit;
    /* The cursor: reader_next() returns the first key >= these bytes. */
    uint8_t at[KV_KEY_MAX + 1];
    size_t at_len; /* 0 if the iteration has ended. */
    uint32_t prefix_len;
    enum kv_check last_check;
    struct held_records held;
};

struct kv_txn {
    struct kv_memory *m;
    int error;
};

struct kv_memory {
    struct mem *mem;
    /* Chooses skip list heights. The seed is fixed, so runs are repeatable. */
    struct prng prng;
    struct entry *head[LEVELS];
    struct entry *stale, *stale_last, *touched;
    struct kv_reader *readers;
    uint64_t commit;
    uint64_t bytes;
    struct kv_txn txn;
    bool has_checksums, bug_unverified;
    /* The data keys from `corrupt_from` to `corrupt_to` are unreadable, if those are not empty. */
    struct ekey corrupt_from, corrupt_to;
    bool has_corrupt_file; /* A read has met that range. */
    /* The simulated cache: the hashes of recently fetched keys, and the chance that another key
     * is not cached. */
    uint64_t fetched[CACHE_SLOTS];
    uint32_t misses_per_mille;
    struct prng misses;
};

static struct bytes entry_key(const struct entry *e)
{
    return (struct bytes){(const uint8_t *)&e->next[e->height], e->key_len};
}

static size_t entry_size(uint32_t height, size_t key_len)
{
    return offsetof(struct entry, next) + height * sizeof(struct entry *) + key_len;
}

/* ---- the skip list ---- */

/* Returns the first entry whose key is >= `key`, and fills `links` with the link to that
 * position on each level. */
static struct entry *find_links(struct kv_memory *m, struct bytes key, struct entry **links[LEVELS])
{
    struct entry **row = m->head;

    for (uint32_t level = LEVELS; level-- > 0;) {
        while (row[level] != NULL && bytes_compare(entry_key(row[level]), key) < 0)
            row = row[level]->next;
        links[level] = &row[level];
    }
    return *links[0];
}

static struct entry *entry_for(struct kv_memory *m, struct bytes key)
{
    struct entry **links[LEVELS];
    struct entry *e = find_links(m, key, links);
    if (e != NULL && bytes_equal(entry_key(e), key)) return e;

    uint32_t height = 1;
    while (height < LEVELS && prng_below(&m->prng, 4) == 0)
        height++;
    e = mem_zero(m->mem, entry_size(height, key.len));
    e->height = (uint8_t)height;
    e->key_len = (uint16_t)key.len;
    memcpy(&e->next[height], key.at, key.len);
    for (uint32_t level = 0; level < height; level++) {
        e->next[level] = *links[level];
        *links[level] = e;
    }
    m->bytes += key.len;
    return e;
}

static void entry_free(struct kv_memory *m, struct entry *e)
{
    struct entry **links[LEVELS];
    check(find_links(m, entry_key(e), links) == e);

    for (uint32_t level = 0; level < e->height; level++)
        *links[level] = e->next[level];
    m->bytes -= e->key_len;
    mem_free(m->mem, e, entry_size(e->height, e->key_len));
}

static void version_free(struct kv_memory *m, struct version *v)
{
    m->bytes -= v->len;
    mem_free(m->mem, v, sizeof *v + v->len);
}

/* Returns the version of a key that is visible at `commit`, or NULL if the key does not
 * exist then. */
static struct version *seen_by(const struct entry *e, uint64_t commit)
{
    struct version *v = e->newest;

    while (v != NULL && v->commit > commit)
        v = v->older;
    return v == NULL || v->gone ? NULL : v;
}

static struct bytes stored_bytes(const struct version *v)
{
    return (struct bytes){v->at, v->len};
}

/* Returns the version of the first key >= `from` that exists at `commit`, or NULL. */
static const struct version *seek_at(struct kv_memory *m, uint64_t commit, struct bytes from,
                                     struct bytes *key)
{
    struct entry **links[LEVELS];

    for (const struct entry *e = find_links(m, from, links); e != NULL; e = e->next[0]) {
        const struct version *v = seen_by(e, commit);
        if (v == NULL) continue;
        *key = entry_key(e);
        return v;
    }
    return NULL;
}

static struct version *get_at(struct kv_memory *m, uint64_t commit, struct bytes key)
{
    struct entry **links[LEVELS];
    const struct entry *e = find_links(m, key, links);

    return e != NULL && bytes_equal(entry_key(e), key) ? seen_by(e, commit) : NULL;
}

/* Returns whether a read of the keys from `from` to `to` meets the corrupt range. */
static bool meets_corruption(struct kv_memory *m, struct bytes from, struct bytes to)
{
    if (LIKELY(m->corrupt_to.len == 0) || bytes_compare(from, ekey_bytes(&m->corrupt_to)) > 0 ||
        bytes_compare(to, ekey_bytes(&m->corrupt_from)) < 0)
        return false;
    if (from.len > 0 && to.at[0] == from.at[0] && kv_is_control_key(from)) return false;
    m->has_corrupt_file = true;
    return true;
}

/* ---- old versions ---- */

static uint64_t oldest_reader(const struct kv_memory *m)
{
    uint64_t oldest = m->commit;

    for (const struct kv_reader *r = m->readers; r != NULL; r = r->next)
        if (r->commit < oldest) oldest = r->commit;
    return oldest;
}

/* Adds the key to the queue `stale`, if M2 requires that. */
static void queue_if_stale(struct kv_memory *m, struct entry *e)
{
    const struct version *v = e->newest;

    if (e->on_stale || (v != NULL && v->older == NULL && !v->gone)) return;
    e->on_stale = true;
    e->stale_at = v != NULL ? v->commit : 0;
    e->stale = NULL;
    *(m->stale == NULL ? &m->stale : &m->stale_last->stale) = e;
    m->stale_last = e;
}

/* Frees the versions of a key that no reader can see. */
static void prune(struct kv_memory *m, struct entry *e, uint64_t oldest)
{
    struct version *v = e->newest;

    while (v != NULL && v->commit > oldest)
        v = v->older;
    while (v != NULL && v->older != NULL) {
        struct version *dead = v->older;
        v->older = dead->older;
        version_free(m, dead);
    }
    if (v != NULL && v == e->newest && v->gone) {
        version_free(m, v);
        e->newest = NULL;
    }
}

static void prune_all(struct kv_memory *m)
{
    const uint64_t oldest = oldest_reader(m);

    while (m->stale != NULL && m->stale->stale_at <= oldest) {
        struct entry *e = m->stale;
        m->stale = e->stale;
        e->on_stale = false;
        prune(m, e, oldest);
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
    struct kv_reader *r = mem_zero(m->mem, sizeof *r);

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
    r->at_len = 0;
    if (before == m->commit) return;
    r->commit = m->commit;
    if (m->stale == NULL) return;
    /* No version becomes invisible while another reader is at least as old. */
    for (const struct kv_reader *other = m->readers; other != NULL; other = other->next)
        if (other->commit <= before) return;
    prune_all(m);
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
    prune_all(m);
}

static void reader_release(struct kv_reader *r, const void *const *keep, uint32_t n)
{
    held_records_release(&r->held, keep, n);
}

static struct bytes value_of(const struct kv_reader *r, const struct held_record *held)
{
    const size_t head = held->key.len + CHECKSUM_HEADER_BYTES;

    if (held->check != KV_CORRUPT || !r->m->bug_unverified) return held->value;
    return (struct bytes){held->bytes + head, held->size - sizeof *held - head - 1};
}

static bool get(struct kv_reader *r, struct bytes key, struct bytes *value, bool is_transient)
{
    if (meets_corruption(r->m, key, key)) {
        *value = KV_CORRUPT_VALUE;
        return true;
    }
    const struct version *v = get_at(r->m, r->commit, key);
    if (v == NULL) return false;
    *value = value_of(r, (is_transient ? held_records_add_transient
                                       : held_records_add)(&r->held, key, stored_bytes(v)));
    return true;
}

static bool reader_get(struct kv_reader *r, struct bytes key, struct bytes *value)
{
    return get(r, key, value, false);
}

static bool reader_get_transient(struct kv_reader *r, struct bytes key, struct bytes *value)
{
    return get(r, key, value, true);
}

static bool reader_is_cached(struct kv_reader *r, struct bytes key)
{
    struct kv_memory *m = r->m;

    if (m->misses_per_mille == 0 || held_records_find(&r->held, key) != NULL) return true;
    const uint64_t hash = hash64(key);
    return m->fetched[hash % CACHE_SLOTS] == hash || !prng_chance(&m->misses, m->misses_per_mille);
}

/* Positions the cursor after `key`. The cursor stores a key instead of a pointer, because
 * list entries can be freed. */
static void set_cursor(struct kv_reader *r, struct bytes key)
{
    check(key.len <= KV_KEY_MAX);

    memcpy(r->at, key.at, key.len);
    r->at[key.len] = 0;
    r->at_len = key.len + 1;
}

static bool reader_seek_in(struct kv_reader *r, struct bytes from, uint32_t prefix_len,
                           struct bytes *key, struct bytes *value)
{
    const struct version *v = seek_at(r->m, r->commit, from, key);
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
    if (meets_corruption(r->m, from, *key)) {
        held = held_records_add_lost(&r->held, from);
        r->at_len = 0;
    } else if (v != NULL) {
        held = held_records_add(&r->held, *key, stored_bytes(v));
        set_cursor(r, *key);
    } else {
        *key = (struct bytes){NULL, 0};
        r->at_len = 0;
        return false;
    }
    r->last_check = held->check;
    *key = held->key;
    *value = value_of(r, held);
    return true;
}

static bool reader_seek(struct kv_reader *r, struct bytes from, struct bytes *key,
                        struct bytes *value)
{
    return reader_seek_in(r, from, 0, key, value);
}

static bool reader_next(struct kv_reader *r, struct bytes *key, struct bytes *value)
{
    return r->at_len > 0 &&
           reader_seek_in(r, (struct bytes){r->at, r->at_len}, r->prefix_len, key, value);
}

static enum kv_check reader_last_check(const struct kv_reader *r)
{
    return r->last_check;
}

/* ---- writing ---- */

static void write_version(struct kv_memory *m, struct bytes key, bool gone, struct bytes value)
{
    struct entry *e = entry_for(m, key);
    const bool has_checksums = m->has_checksums && !gone;
    const size_t len = has_checksums ? checksum_stored_bytes(key, value.len) : value.len;
    struct version *v = mem_alloc(m->mem, sizeof *v + len);

    *v = (struct version){.commit = m->commit + 1, .gone = gone, .len = len};
    if (has_checksums)
        checksum_encode(key, value, v->at);
    else if (len > 0)
        memcpy(v->at, value.at, len);
    m->bytes += len;
    if (e->newest != NULL && e->newest->commit == v->commit) {
        struct version *own = e->newest;
        e->newest = own->older;
        version_free(m, own);
    }
    v->older = e->newest;
    e->newest = v;
    if (!e->on_touched) {
        e->on_touched = true;
        e->touched = m->touched;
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
    const struct version *v = get_at(txn->m, txn->m->commit + 1, key);

    if (meets_corruption(txn->m, key, key)) txn->error = EILSEQ;
    if (v != NULL) (void)checksum_decode(key, stored_bytes(v), value);
    return v != NULL;
}

static int txn_remove(struct kv_txn *txn, struct bytes key)
{
    if (get_at(txn->m, txn->m->commit + 1, key) != NULL)
        write_version(txn->m, key, true, (struct bytes){NULL, 0});
    return 0;
}

static int txn_remove_prefix(struct kv_txn *txn, struct bytes prefix)
{
    struct entry **links[LEVELS];

    for (const struct entry *e = find_links(txn->m, prefix, links);
         e != NULL && e->key_len >= prefix.len &&
         memcmp(entry_key(e).at, prefix.at, prefix.len) == 0;
         e = e->next[0])
        (void)txn_remove(txn, entry_key(e));
    return 0;
}

static bool txn_seek(struct kv_txn *txn, struct bytes from, struct bytes *key, struct bytes *value)
{
    const struct version *v = seek_at(txn->m, txn->m->commit, from, key);

    if (v == NULL) return false;
    if (meets_corruption(txn->m, from, *key)) txn->error = EILSEQ;
    (void)checksum_decode(*key, stored_bytes(v), value);
    return true;
}

static struct kv_status status(void *engine)
{
    const struct kv_memory *m = engine;

    return (struct kv_status){.has_corrupt_file = m->has_corrupt_file};
}

static void set_has_peers(void *engine, bool has_peers)
{
    (void)engine;
    (void)has_peers;
}

static void discard_corrupt_files(void *engine)
{
    (void)engine;
}

static void enable_checksums(void *engine)
{
    ((struct kv_memory *)engine)->has_checksums = true;
}

static void end_txn(struct kv_memory *m, bool commit)
{
    while (m->touched != NULL) {
        struct entry *e = m->touched;

        m->touched = e->touched;
        e->on_touched = false;
        if (!commit) {
            struct version *own = e->newest;
            e->newest = own->older;
            version_free(m, own);
        }
        queue_if_stale(m, e);
    }
    if (commit) m->commit++;
    /* After a commit, the open readers still see the versions that they saw before. */
    if (!commit || m->readers == NULL) prune_all(m);
}

int kv_memory_run(struct kv_memory *m, struct kv_job *job, int fail)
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
    struct kv_memory *m = mem_zero(mem, sizeof *m);

    m->mem = mem;
    m->prng = prng_seed(1);
    m->txn.m = m;
    return m;
}

void kv_memory_free(struct kv_memory *m)
{
    check(m->readers == NULL);

    struct entry *e = m->head[0];
    while (e != NULL) {
        struct entry *next = e->next[0];
        while (e->newest != NULL) {
            struct version *v = e->newest;
            e->newest = v->older;
            version_free(m, v);
        }
        mem_free(m->mem, e, entry_size(e->height, e->key_len));
        e = next;
    }
    mem_free(m->mem, m, sizeof *m);
}

struct kv kv_memory_kv(struct kv_memory *m)
{
    static const struct kv_ops ops = {
        .reader_open = reader_open,
        .reader_renew = reader_renew,
        .reader_close = reader_close,
        .release = reader_release,
        .get = reader_get,
        .get_transient = reader_get_transient,
        .is_cached = reader_is_cached,
        .seek = reader_seek,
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
        .status = status,
        .set_has_peers = set_has_peers,
        .discard_corrupt_files = discard_corrupt_files,
    };
    return (struct kv){&ops, m};
}

uint64_t kv_memory_bytes(const struct kv_memory *m)
{
    return m->bytes;
}

uint8_t *kv_memory_stored(struct kv_memory *m, struct bytes key, size_t *len)
{
    struct version *v = get_at(m, m->commit, key);

    if (v == NULL) return NULL;
    *len = v->len;
    return v->at;
}

void kv_memory_corrupt_range(struct kv_memory *m, struct bytes from, struct bytes to)
{
    ekey_set(&m->corrupt_from, from);
    ekey_set(&m->corrupt_to, to);
}

bool kv_memory_has_readers(const struct kv_memory *m)
{
    return m->readers != NULL;
}

bool kv_memory_has_corrupt_range(const struct kv_memory *m)
{
    return m->corrupt_to.len > 0;
}

void kv_memory_set_misses(struct kv_memory *m, uint32_t per_mille, uint64_t seed)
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
