/* SPDX-License-Identifier: Apache-2.0 */
#include "store/disk/kv_memory.h"

#include <string.h>

#include "base/check.h"
#include "base/prng.h"
#include "store/disk/checksum.h"

/* The in-memory storage engine is a skip list of keys. Each key has a list of versions,
 * newest first, and each version has the number of the commit that wrote it. A reader
 * sees the newest version that is not later than the reader's commit. A running
 * transaction writes under the next commit number.
 *
 *  M1  A key's versions have strictly decreasing commit numbers, all <= commit + 1. A
 *      version numbered commit + 1 exists only while a transaction runs.
 *  M2  Keys with versions that may become unnecessary are in the queue `stale`. Every
 *      other key has exactly one version, which is not a deletion. */
enum { LEVELS = 12 };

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
    size_t at_len;
    enum kv_check last_check;
};

struct kv_txn {
    struct kv_memory *m;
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
static struct entry *find_links(struct kv_memory *m, struct bytes key,
                                struct entry **links[LEVELS])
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

static enum kv_check decode(const struct kv_memory *m, struct bytes key,
                            const struct version *v, struct bytes *value)
{
    const enum kv_check result = checksum_decode(key, (struct bytes){v->at, v->len},
                                                 value);

    if (result == KV_CORRUPT && m->bug_unverified)
        *value = (struct bytes){v->at + CHECKSUM_HEADER_BYTES,
                                v->len - CHECKSUM_HEADER_BYTES};
    return result;
}

static const struct version *show_from(struct entry *e, uint64_t commit,
                                       struct bytes *key)
{
    for (; e != NULL; e = e->next[0]) {
        const struct version *v = seen_by(e, commit);
        if (v == NULL) continue;
        *key = entry_key(e);
        return v;
    }
    return NULL;
}

static bool get_at(struct kv_memory *m, uint64_t commit, struct bytes key,
                   struct bytes *value)
{
    struct entry **links[LEVELS];
    struct entry *e = find_links(m, key, links);
    if (e == NULL || !bytes_equal(entry_key(e), key)) return false;

    const struct version *v = seen_by(e, commit);
    if (v == NULL) return false;
    (void)decode(m, key, v, value);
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
    r->next = m->readers;
    m->readers = r;
    return r;
}

static void reader_renew(void *engine, struct kv_reader *r)
{
    struct kv_memory *m = engine;
    const uint64_t before = r->commit;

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
    mem_free(m->mem, r, sizeof *r);
    prune_all(m);
}

static bool reader_get(struct kv_reader *r, struct bytes key, struct bytes *value)
{
    return get_at(r->m, r->commit, key, value);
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

static bool reader_seek(struct kv_reader *r, struct bytes from, struct bytes *key,
                        struct bytes *value)
{
    struct entry **links[LEVELS];

    const struct version *v = show_from(find_links(r->m, from, links), r->commit, key);
    if (v == NULL) return false;
    r->last_check = decode(r->m, *key, v, value);
    set_cursor(r, *key);
    return true;
}

static bool reader_next(struct kv_reader *r, struct bytes *key, struct bytes *value)
{
    check(r->at_len > 0);

    return reader_seek(r, (struct bytes){r->at, r->at_len}, key, value);
}

static enum kv_check reader_last_check(const struct kv_reader *r)
{
    return r->last_check;
}

static uint64_t reader_count(struct kv_reader *r)
{
    uint64_t n = 0;

    for (const struct entry *e = r->m->head[0]; e != NULL; e = e->next[0])
        n += seen_by(e, r->commit) != NULL;
    return n;
}

/* ---- writing ---- */

static void write_version(struct kv_memory *m, struct bytes key, bool gone,
                          struct bytes value)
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
    return get_at(txn->m, txn->m->commit + 1, key, value);
}

static int txn_remove(struct kv_txn *txn, struct bytes key)
{
    struct bytes value;

    if (txn_get(txn, key, &value))
        write_version(txn->m, key, true, (struct bytes){NULL, 0});
    return 0;
}

static bool txn_seek(struct kv_txn *txn, struct bytes from, struct bytes *key,
                     struct bytes *value)
{
    struct entry **links[LEVELS];

    const struct version *v = show_from(find_links(txn->m, from, links),
                                        txn->m->commit + 1, key);
    if (v != NULL) (void)decode(txn->m, *key, v, value);
    return v != NULL;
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

    const int rc = job->run(job, job->writes ? &m->txn : NULL);
    const int error = rc != 0 ? rc : fail;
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
        .get = reader_get,
        .seek = reader_seek,
        .next = reader_next,
        .last_check = reader_last_check,
        .count = reader_count,
        .put = txn_put,
        .remove = txn_remove,
        .txn_get = txn_get,
        .txn_seek = txn_seek,
        .enable_checksums = enable_checksums,
    };
    return (struct kv){&ops, m};
}

uint64_t kv_memory_bytes(const struct kv_memory *m)
{
    return m->bytes;
}

uint8_t *kv_memory_stored(struct kv_memory *m, struct bytes key, size_t *len)
{
    struct entry **links[LEVELS];
    const struct entry *e = find_links(m, key, links);
    if (e == NULL || !bytes_equal(entry_key(e), key)) return NULL;

    struct version *v = seen_by(e, m->commit);
    if (v == NULL) return NULL;
    *len = v->len;
    return v->at;
}

void kv_memory_skip_verification(struct kv_memory *m)
{
    m->bug_unverified = true;
}
