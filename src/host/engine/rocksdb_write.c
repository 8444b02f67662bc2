/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the write transactions of the RocksDB engine.
 *
 * A transaction collects its writes in memory. A small one is committed through RocksDB's log,
 * with one sync. A large one is sorted, written as a table file and ingested, so that its records
 * are written only once and need no write buffer. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/buf.h"
#include "base/check.h"
#include "base/hash.h"
#include "base/hmap.h"
#include "base/minmax.h"
#include "host/engine/rocksdb_state.h"
#include "host/os/memory.h"
#include "store/disk/checksum.h"

enum {
    CHUNK_BYTES = 4 << 20,
    FIRST_CHUNK_BYTES = 16 << 10,
    INGEST_BYTES_MIN = 2 << 20,
    /* A value of at least this size is referenced (borrowed). A smaller one is copied, which saves
     * a cache miss later. */
    BORROWED_BYTES_MIN = 64,
    /* While level 0 has more than this many files that await compaction, each large commit is
     * delayed. The server's write throttle passes the delay on to the clients. */
    UNMERGED_FILES_MAX = 24,
    DELAY_STEPS = 50,
    DELAY_STEP_US = 20000,
    /* Minimum size of a deleted key range whose files are deleted directly. A smaller range has few
     * files of its own, so a compaction removes it just as fast. */
    REMOVED_PREFIX_BYTES_MIN = 64 << 20,
    /* The bytes that a table file adds to each record. */
    RECORD_OVERHEAD_BYTES = 12,
    /* A transaction that adds less than this may use the space of the reserve file. */
    GROWTH_BYTES_MIN = 256 << 10,
    PADDING_BYTES = 4200, /* More than a block of a table file, and more than a sector. */
};
#define BACKLOG_BYTES_MAX (UINT64_C(16) << 30)

enum write_kind { WRITE_PUT, WRITE_DELETE, WRITE_MERGE, WRITE_REPLACED };

struct txn_write {
    struct txn_write *next_same_hash;
    uint32_t value_len;
    uint16_t key_len;
    uint8_t kind;
    bool is_borrowed;
    /* The key, followed by the stored value. If `is_borrowed` is set, the key is followed by a
     * struct bytes that points to the caller's value, which has no checksums yet. */
    uint8_t bytes[];
};

struct txn_chunk {
    struct txn_chunk *previous;
    size_t size;
};

struct kv_txn {
    struct kv_rocksdb *e;
    struct mem mem;
    struct txn_chunk *chunk;
    size_t chunk_used;
    struct buf writes; /* Pointers to each struct txn_write, in the order of writing. */
    struct hmap by_hash;
    struct buf removed_prefixes; /* A struct rocks_prefix for each prefix to remove. */
    struct buf encoded;          /* The last borrowed value that stored_value() has returned. */
    uint64_t bytes;
    rocksdb_pinnableslice_t *found; /* The result of the last txn_get(). */
    struct engine_key found_key;
    /* The size of the records that the transaction deletes or replaces, and of those that it puts. */
    uint64_t freed_bytes, added_bytes;
    struct kv_reader *reader; /* For txn_seek(), or NULL. */
};

static struct bytes txn_write_key(const struct txn_write *w)
{
    return (struct bytes){w->bytes, w->key_len};
}

static struct bytes borrowed_value(const struct txn_write *w)
{
    struct bytes value;

    memcpy(&value, w->bytes + w->key_len, sizeof value);
    return value;
}

/* Returns the value as the database stores it. The result is valid until the next call. */
static struct bytes stored_value(struct kv_txn *txn, const struct txn_write *w)
{
    if (!w->is_borrowed) return (struct bytes){w->bytes + w->key_len, w->value_len};
    const struct bytes value = borrowed_value(w);
    txn->encoded.len = 0;
    checksum_encode(txn_write_key(w), value,
                    buf_extend(&txn->encoded, checksum_stored_bytes(txn_write_key(w), value.len)));
    return buf_bytes(&txn->encoded);
}

static struct txn_write **txn_write_list(const struct kv_txn *txn, size_t *n)
{
    *n = txn->writes.len / sizeof(struct txn_write *);
    return (struct txn_write **)(void *)txn->writes.at;
}

/* ---- counting deleted data ---- */

static void add_freed_bytes(struct kv_txn *txn, struct bytes key, bool is_prefix, uint64_t bytes)
{
    struct kv_rocksdb *e = txn->e;

    txn->freed_bytes += bytes;
    if (!e->is_short_of_space) return;
    struct garbage_sample sample = {.is_prefix = is_prefix};
    engine_key_set(&sample.key, key);
    check(pthread_mutex_lock(&e->lock) == 0);
    sample.serial = e->newest->serial + 1;
    garbage_samples_add(&e->samples, &sample, bytes);
    check(pthread_mutex_unlock(&e->lock) == 0);
}

/* Returns the length of the value that `key` has in the database, or -1 if that is unknown. The
 * store looks up each record before it replaces that record. */
static int64_t replaced_value_len(const struct kv_txn *txn, struct bytes key)
{
    return txn->found != NULL && bytes_equal(engine_key_bytes(&txn->found_key), key)
               ? (int64_t)rocks_slice_bytes(txn->found).len
               : -1;
}

static void count_put(struct kv_txn *txn, struct bytes key, size_t stored_len)
{
    const int64_t old_len = replaced_value_len(txn, key);

    txn->added_bytes += key.len + RECORD_OVERHEAD_BYTES + stored_len;
    if (old_len >= 0)
        add_freed_bytes(txn, key, false, key.len + RECORD_OVERHEAD_BYTES + (uint64_t)old_len);
}

/* The store does not look up the pieces of a large value. A compaction also removes the tombstone,
 * which counts only if space is short, because the tombstone is not in the store's size yet. */
static void count_removal(struct kv_txn *txn, struct bytes key)
{
    const int64_t value_len = key.at[0] == 'P' ? STORE_PIECE_BYTES : replaced_value_len(txn, key);
    const uint64_t n_keys = txn->e->is_short_of_space ? 2 : 1;

    add_freed_bytes(txn, key, false,
                    n_keys * (key.len + RECORD_OVERHEAD_BYTES) + (uint64_t)max_i64(value_len, 0));
}

/* Returns how much the transaction adds to `garbage_bytes`. New records cause compactions, which
 * remove as many old records. An engine that is short of space cannot wait for that. */
static uint64_t new_garbage_bytes(const struct kv_txn *txn)
{
    return txn->freed_bytes -
           (txn->e->is_short_of_space ? 0 : min_u64(txn->freed_bytes, txn->added_bytes));
}

/* ---- collecting writes ---- */

static void *txn_allocate(struct kv_txn *txn, size_t size)
{
    size = (size + sizeof(void *) - 1) / sizeof(void *) * sizeof(void *);
    if (txn->chunk == NULL || txn->chunk->size - txn->chunk_used < size) {
        const size_t default_bytes = txn->bytes < FIRST_CHUNK_BYTES ? FIRST_CHUNK_BYTES
                                                                    : CHUNK_BYTES;
        const size_t chunk_bytes = sizeof(struct txn_chunk) +
                                   (size > default_bytes / 8 ? size : default_bytes);
        struct txn_chunk *chunk = mem_alloc(&txn->mem, chunk_bytes);
        *chunk = (struct txn_chunk){txn->chunk, chunk_bytes};
        txn->chunk = chunk;
        txn->chunk_used = sizeof *chunk;
    }
    txn->chunk_used += size;
    txn->bytes += size;
    return (uint8_t *)txn->chunk + txn->chunk_used - size;
}

static struct txn_write *find_write_in_chain(struct txn_write *chain, struct bytes key)
{
    while (chain != NULL && !bytes_equal(txn_write_key(chain), key))
        chain = chain->next_same_hash;
    return chain;
}

/* Adds a write that has space for `value_len` bytes after its key. */
static struct txn_write *new_write(struct kv_txn *txn, enum write_kind kind, struct bytes key,
                                   size_t value_len)
{
    struct txn_write *w = txn_allocate(txn,
                                       offsetof(struct txn_write, bytes) + key.len + value_len);

    w->next_same_hash = hmap_put(&txn->by_hash, hash64(key), w);
    w->value_len = (uint32_t)value_len;
    w->key_len = (uint16_t)key.len;
    w->kind = (uint8_t)kind;
    w->is_borrowed = false;
    memcpy(w->bytes, key.at, key.len);
    struct txn_write *old = find_write_in_chain(w->next_same_hash, key);
    if (old != NULL) old->kind = WRITE_REPLACED;
    buf_put(&txn->writes, &w, sizeof(struct txn_write *));
    return w;
}

/* Adds a write, and returns the place for its `value_len` bytes. */
static uint8_t *add_write(struct kv_txn *txn, enum write_kind kind, struct bytes key,
                          size_t value_len)
{
    return new_write(txn, kind, key, value_len)->bytes + key.len;
}

static void add_mirror_write(struct kv_txn *txn, enum write_kind kind, struct bytes key,
                             struct bytes stored)
{
    uint8_t mirror[KV_KEY_MAX + 1] = {MIRROR_BYTE};

    if (!kv_is_control_key(key)) return;
    memcpy(mirror + 1, key.at, key.len);
    memcpy(add_write(txn, kind, (struct bytes){mirror, key.len + 1}, stored.len), stored.at,
           stored.len);
}

static void add_write_with_mirror(struct kv_txn *txn, enum write_kind kind, struct bytes key,
                                  struct bytes stored)
{
    uint8_t *copy = add_write(txn, kind, key, stored.len);

    if (stored.len > 0) memcpy(copy, stored.at, stored.len);
    add_mirror_write(txn, kind, key, (struct bytes){copy, stored.len});
}

static int txn_put(struct kv_txn *txn, struct bytes key, struct bytes value)
{
    check(key.len > 0 && key.len <= KV_KEY_MAX && key.at[0] > MIRROR_BYTE);

    if (!txn->e->has_checksums) {
        count_put(txn, key, value.len);
        add_write_with_mirror(txn, WRITE_PUT, key, value);
        return 0;
    }
    const size_t len = checksum_stored_bytes(key, value.len);
    count_put(txn, key, len);
    uint8_t *stored = add_write(txn, WRITE_PUT, key, len);
    checksum_encode(key, value, stored);
    add_mirror_write(txn, WRITE_PUT, key, (struct bytes){stored, len});
    return 0;
}

static int txn_put_borrowed(struct kv_txn *txn, struct bytes key, struct bytes value)
{
    if (value.len < BORROWED_BYTES_MIN || kv_is_control_key(key) || !txn->e->has_checksums)
        return txn_put(txn, key, value);
    check(key.len <= KV_KEY_MAX);

    count_put(txn, key, checksum_stored_bytes(key, value.len));
    struct txn_write *w = new_write(txn, WRITE_PUT, key, sizeof value);
    w->is_borrowed = true;
    memcpy(w->bytes + key.len, &value, sizeof value);
    txn->bytes += value.len;
    return 0;
}

static int txn_remove(struct kv_txn *txn, struct bytes key)
{
    count_removal(txn, key);
    add_write_with_mirror(txn, WRITE_DELETE, key, BYTES_OF(""));
    return 0;
}

static bool txn_get(struct kv_txn *txn, struct bytes key, struct bytes *value)
{
    const struct txn_write *pending = find_write_in_chain(hmap_find(&txn->by_hash, hash64(key)),
                                                          key);
    bool is_corrupt;

    if (pending != NULL) {
        (void)checksum_decode(key, stored_value(txn, pending), value);
        return pending->kind == WRITE_PUT;
    }
    if (key_filter_excludes(txn->e->filter, UINT64_MAX, key)) return false;
    if (txn->found != NULL) rocksdb_pinnableslice_destroy(txn->found);
    /* If this read fails, it sets has_corrupt_file, which makes the commit fail. */
    txn->found = rocks_get(txn->e, txn->e->latest_read_options, key, &is_corrupt);
    if (txn->found != NULL) (void)checksum_decode(key, rocks_slice_bytes(txn->found), value);
    engine_key_set(&txn->found_key, key);
    txn->e->n_filter_misses += txn->found == NULL;
    return txn->found != NULL;
}

static bool txn_seek_in_prefix(struct kv_txn *txn, struct bytes from, uint32_t prefix_len,
                               struct bytes *key, struct bytes *value)
{
    const struct kv_ops *ops = kv_rocksdb_as_kv(txn->e).ops;

    if (txn->reader == NULL) txn->reader = ops->reader_open(txn->e);
    ops->release(txn->reader, NULL, 0);
    return ops->seek_in(txn->reader, from, prefix_len, key, value) &&
           ops->last_check(txn->reader) != KV_KEY_LOST;
}

static bool txn_seek(struct kv_txn *txn, struct bytes from, struct bytes *key, struct bytes *value)
{
    return txn_seek_in_prefix(txn, from, 0, key, value);
}

/* A range deletion slows down all reads until it is compacted, so none is written for a range that
 * has no keys. */
static int txn_remove_prefix(struct kv_txn *txn, struct bytes prefix)
{
    struct rocks_prefix p = {.len = prefix.len};
    struct bytes key, value;

    check(prefix.len <= PREFIX_MAX && !kv_is_control_key(prefix));
    memcpy(p.at, prefix.at, prefix.len);
    if (txn_seek_in_prefix(txn, prefix, (uint32_t)prefix.len, &key, &value))
        buf_put(&txn->removed_prefixes, &p, sizeof p);
    return 0;
}

static void enable_checksums(void *engine)
{
    ((struct kv_rocksdb *)engine)->has_checksums = true;
}

void rocks_set_write_ops(struct kv_ops *ops)
{
    ops->put = txn_put;
    ops->put_borrowed = txn_put_borrowed;
    ops->remove = txn_remove;
    ops->remove_prefix = txn_remove_prefix;
    ops->txn_get = txn_get;
    ops->txn_seek = txn_seek;
    ops->enable_checksums = enable_checksums;
}

/* Adds two incompressible records between the mirrors and all other keys. The first ends the
 * mirrors' block, and the second fills a block of its own. One bad sector of a small table file
 * would otherwise destroy both copies of the control records. */
static void add_padding(struct kv_txn *txn)
{
    for (uint8_t i = 0; txn->e->has_redundancy && i < 2; i++) {
        const uint8_t key[] = {MIRROR_BYTE, ENGINE_KEY_BYTE, UINT8_MAX, i};
        uint8_t *value = add_write(txn, WRITE_PUT, (struct bytes){key, sizeof key}, PADDING_BYTES);
        for (size_t at = 0; at < PADDING_BYTES; at += sizeof(uint64_t))
            store_u64le(value + at, hash64_seed((struct bytes){key, sizeof key}, at));
    }
}

/* ---- committing through the log ---- */

/* Adds a dummy record to the write buffer. After a failed write to its log, RocksDB 7.8 starts a
 * new log only if that buffer is not empty. It aborts if it has to use the old log. */
static int touch_write_buffer(struct kv_rocksdb *e)
{
    static const char zero[sizeof(uint64_t)];
    rocksdb_writeoptions_t *options = rocksdb_writeoptions_create();
    char *text = NULL;

    rocksdb_writeoptions_disable_WAL(options, true);
    rocksdb_merge(e->db, options, bytes_as_chars(COMMIT_COUNT_KEY), COMMIT_COUNT_KEY.len, zero,
                  sizeof zero, &text);
    rocksdb_writeoptions_destroy(options);
    return rocks_error_to_errno(text);
}

static int commit_via_write_batch(struct kv_txn *txn)
{
    if (!rocks_ensure_disk_space(txn->e, txn->bytes)) return ENOSPC;
    const int error = txn->e->last_commit > 0 ? touch_write_buffer(txn->e) : 0;
    if (error != 0) return error;
    /* A new write buffer will become a new table file. */
    if (!txn->e->has_padded_buffer ||
        rocks_get_int_property(txn->e, "rocksdb.num-entries-active-mem-table") <= 1) {
        txn->e->has_padded_buffer = txn->e->has_redundancy;
        add_padding(txn);
    }

    rocksdb_writebatch_t *batch = rocksdb_writebatch_create();
    rocksdb_writeoptions_t *options = rocksdb_writeoptions_create();
    const struct rocks_prefix *prefixes = (const void *)txn->removed_prefixes.at;
    char *text = NULL;
    size_t n;

    for (size_t i = 0; i < txn->removed_prefixes.len / sizeof *prefixes; i++) {
        const struct bytes from = {prefixes[i].at, prefixes[i].len};
        const struct rocks_prefix end = rocks_prefix_end(from);
        rocksdb_writebatch_delete_range(batch, bytes_as_chars(from), from.len, (const char *)end.at,
                                        end.len);
    }
    for (struct txn_write **w = txn_write_list(txn, &n); n > 0; n--, w++) {
        const struct bytes key = txn_write_key(*w), value = stored_value(txn, *w);
        if ((*w)->kind == WRITE_PUT)
            rocksdb_writebatch_put(batch, bytes_as_chars(key), key.len, bytes_as_chars(value),
                                   value.len);
        else if ((*w)->kind == WRITE_MERGE)
            rocksdb_writebatch_merge(batch, bytes_as_chars(key), key.len, bytes_as_chars(value),
                                     value.len);
        else if ((*w)->kind == WRITE_DELETE)
            rocksdb_writebatch_delete(batch, bytes_as_chars(key), key.len);
    }
    rocksdb_writeoptions_set_sync(options, true);
    rocksdb_write(txn->e->db, options, batch, &text);
    if (text != NULL) txn->e->has_failed_write = true;
    rocksdb_writeoptions_destroy(options);
    rocksdb_writebatch_destroy(batch);
    return rocks_error_to_errno(text);
}

/* ---- committing a table file ---- */

static int compare_writes(const void *a, const void *b)
{
    return bytes_compare(txn_write_key(*(struct txn_write *const *)a),
                         txn_write_key(*(struct txn_write *const *)b));
}

static bool are_writes_sorted(struct txn_write *const *writes, size_t n)
{
    for (size_t i = 1; i < n; i++)
        if (compare_writes(&writes[i - 1], &writes[i]) > 0) return false;
    return true;
}

/* Groups the writes by the first byte of the key. The largest group is usually in order
 * already. */
static void sort_writes(struct kv_txn *txn)
{
    size_t n, starts[UINT8_MAX + 2] = {0}, next[UINT8_MAX + 1];
    struct txn_write **writes = txn_write_list(txn, &n);
    struct txn_write **sorted = mem_alloc(&txn->mem, txn->writes.len);

    for (size_t i = 0; i < n; i++)
        starts[writes[i]->bytes[0] + 1]++;
    for (size_t byte = 0; byte <= UINT8_MAX; byte++)
        starts[byte + 1] += next[byte] = starts[byte];
    for (size_t i = 0; i < n; i++)
        sorted[next[writes[i]->bytes[0]]++] = writes[i];
    for (size_t byte = 0; byte <= UINT8_MAX; byte++)
        if (!are_writes_sorted(sorted + starts[byte], starts[byte + 1] - starts[byte]))
            qsort(sorted + starts[byte], starts[byte + 1] - starts[byte],
                  sizeof(struct txn_write *), compare_writes);
    memcpy(writes, sorted, txn->writes.len);
    mem_free(&txn->mem, sorted, txn->writes.len);
}

static int write_table_file(struct kv_txn *txn, const char *path)
{
    rocksdb_envoptions_t *env = rocksdb_envoptions_create();
    rocksdb_sstfilewriter_t *file = rocksdb_sstfilewriter_create(env, txn->e->options);
    char *text = NULL;
    size_t n;

    sort_writes(txn);
    rocksdb_sstfilewriter_open(file, path, &text);
    for (struct txn_write **w = txn_write_list(txn, &n); n > 0 && text == NULL; n--, w++) {
        const struct bytes key = txn_write_key(*w), value = stored_value(txn, *w);
        if ((*w)->kind == WRITE_PUT)
            rocksdb_sstfilewriter_put(file, bytes_as_chars(key), key.len, bytes_as_chars(value),
                                      value.len, &text);
        else if ((*w)->kind == WRITE_MERGE)
            rocksdb_sstfilewriter_merge(file, bytes_as_chars(key), key.len, bytes_as_chars(value),
                                        value.len, &text);
        else if ((*w)->kind == WRITE_DELETE)
            rocksdb_sstfilewriter_delete(file, bytes_as_chars(key), key.len, &text);
    }
    if (text == NULL) rocksdb_sstfilewriter_finish(file, &text);
    rocksdb_sstfilewriter_destroy(file);
    rocksdb_envoptions_destroy(env);
    return rocks_error_to_errno(text);
}

static void wait_for_compactions(struct kv_rocksdb *e)
{
    for (uint32_t i = 0; i < DELAY_STEPS; i++) {
        const struct kv_rocksdb_stats stats = kv_rocksdb_stats(e);
        if (stats.unmerged_files <= UNMERGED_FILES_MAX && !stats.has_large_merge &&
            stats.backlog_bytes <= BACKLOG_BYTES_MAX + stats.file_bytes)
            return;
        usleep(DELAY_STEP_US);
        rocks_update_stats(e);
    }
}

/* RocksDB 7.8 aborts if it ingests a file after it has recovered from a failed write. All commits
 * then go through its log, until the database is opened again. */
static bool can_ingest_table(const struct kv_rocksdb *e)
{
    return !e->has_failed_write && rocks_get_int_property(e, "rocksdb.background-errors") == 0;
}

/* RocksDB moves a file into the database with a hard link. Without those, it must copy the file. */
static bool can_link_file(const char *path)
{
    char link_path[KV_ROCKSDB_PATH_MAX + 32];

    snprintf(link_path, sizeof link_path, "%s-link", path);
    const bool can_link = link(path, link_path) == 0;
    (void)unlink(link_path);
    return can_link;
}

static int commit_via_table_file(struct kv_txn *txn)
{
    struct kv_rocksdb *e = txn->e;
    char path[KV_ROCKSDB_PATH_MAX + 16], *text = NULL;

    add_padding(txn);
    hmap_free(&txn->by_hash);
    txn->by_hash = hmap_new(&txn->mem);
    wait_for_compactions(e);
    snprintf(path, sizeof path, "%s/incoming", e->dir);
    /* After a crash, this name may be a second link to a file of the database. */
    (void)unlink(path);
    (void)rocks_ensure_disk_space(e, txn->bytes);
    int error = write_table_file(txn, path);
    const bool can_link = error == 0 && can_link_file(path);
    if (error == 0 && !rocks_ensure_disk_space(e, can_link ? 0 : txn->bytes)) error = ENOSPC;
    if (error == 0 && !can_ingest_table(e)) error = EAGAIN;
    if (error == 0) {
        rocksdb_ingestexternalfileoptions_t *options = rocksdb_ingestexternalfileoptions_create();
        rocksdb_ingestexternalfileoptions_set_move_files(options, can_link);
        rocksdb_ingest_external_file(e->db, &(const char *){path}, 1, options, &text);
        rocksdb_ingestexternalfileoptions_destroy(options);
        if (text != NULL) e->has_failed_write = true;
        error = rocks_error_to_errno(text);
    }
    (void)unlink(path);
    return error;
}

/* ---- jobs ---- */

/* Adds the size on disk of the key ranges that the transaction deletes by prefix to its
 * `freed_bytes`. Moves the large ranges to the front, and returns their number. */
static size_t measure_removed_prefixes(struct kv_txn *txn)
{
    struct rocks_prefix *prefixes = (void *)txn->removed_prefixes.at;
    size_t n_large = 0;

    for (size_t i = 0; i < txn->removed_prefixes.len / sizeof *prefixes; i++) {
        const struct rocks_prefix prefix = prefixes[i];
        const uint64_t bytes = rocks_prefix_file_bytes(txn->e,
                                                       (struct bytes){prefix.at, prefix.len});
        add_freed_bytes(txn, (struct bytes){prefix.at, prefix.len}, true, bytes);
        if (bytes < REMOVED_PREFIX_BYTES_MIN) continue;
        prefixes[i] = prefixes[n_large];
        prefixes[n_large++] = prefix;
    }
    return n_large;
}

/* Adds the records that number the commit (rocksdb_state.h). */
static void add_commit_records(struct kv_txn *txn, enum write_kind count_kind, uint64_t count,
                               uint64_t commit, uint64_t freed_bytes)
{
    struct kv_rocksdb *e = txn->e;
    uint8_t value[2 * sizeof(uint64_t)];

    store_u64le(value, count);
    add_write_with_mirror(txn, count_kind, COMMIT_COUNT_KEY, (struct bytes){value, sizeof count});
    store_u64le(value, commit);
    check(pthread_mutex_lock(&e->lock) == 0);
    store_u64le(value + sizeof commit, e->garbage_bytes + freed_bytes);
    check(pthread_mutex_unlock(&e->lock) == 0);
    add_write_with_mirror(txn, WRITE_PUT, LAST_COMMIT_KEY, (struct bytes){value, sizeof value});
}

static void record_garbage(struct kv_txn *txn, uint64_t freed_bytes, size_t n_large_prefixes)
{
    struct kv_rocksdb *e = txn->e;
    const struct rocks_prefix *prefixes = (const void *)txn->removed_prefixes.at;

    check(pthread_mutex_lock(&e->lock) == 0);
    e->written_bytes += txn->bytes;
    e->garbage_bytes += freed_bytes;
    if (freed_bytes > 0) e->garbage_serial = e->newest->serial;
    if (n_large_prefixes > 0) e->removed_serial = e->newest->serial;
    for (size_t i = 0; i < n_large_prefixes && e->n_removed < REMOVED_PREFIXES_MAX; i++)
        e->removed[e->n_removed++] = prefixes[i];
    check(pthread_mutex_unlock(&e->lock) == 0);
}

/* Adds the transaction's keys to the filter. First replaces the filter if that is worthwhile. */
static void update_key_filter(struct kv_txn *txn)
{
    struct kv_rocksdb *e = txn->e;
    const struct kv_rocksdb_stats stats = kv_rocksdb_stats(e);
    size_t n;

    if (e->filter != NULL && e->filter->first_serial == 0) e->n_filter_misses = 0;
    if (e->n_filter_misses > key_filter_scan_cost(stats.records, stats.file_bytes) &&
        e->has_maintenance_thread) {
        key_filter_unref(e->filter);
        e->filter = key_filter_new(stats.records, e->filter_bytes_max);
        e->n_filter_misses = 0;
    }
    for (struct txn_write **w = txn_write_list(txn, &n); n > 0 && e->filter != NULL; n--, w++)
        if ((*w)->kind == WRITE_PUT) key_filter_add(e->filter, txn_write_key(*w));
}

/* No throttle limits the writes that a follower replicates. They must not use up the space that
 * compactions need, or else deleting could never free any. */
static bool would_use_reserve_file(const struct kv_txn *txn)
{
    return txn->e->has_peers && txn->added_bytes > txn->freed_bytes + GROWTH_BYTES_MIN &&
           !rocks_can_grow(txn->e, txn->added_bytes - txn->freed_bytes);
}

static int commit_txn(struct kv_txn *txn)
{
    struct kv_rocksdb *e = txn->e;
    const struct txn_write *identity = find_write_in_chain(
        hmap_find(&txn->by_hash, hash64(BYTES_OF("I"))), BYTES_OF("I"));
    const size_t n_large_prefixes = measure_removed_prefixes(txn);
    const uint64_t freed_bytes = new_garbage_bytes(txn);
    const bool is_numbered = e->mode != ROCKSDB_COPY_TARGET;

    if (e->awaits_space || would_use_reserve_file(txn)) return ENOSPC;
    update_key_filter(txn);
    /* The commit records also make the ingested file's key range overlap the write buffer, which
     * forces RocksDB to flush that buffer first. Without the flush, versions before 7.10 can
     * misorder the files of level 0. */
    if (is_numbered) add_commit_records(txn, WRITE_MERGE, 1, e->last_commit + 1, freed_bytes);
    const int error = txn->bytes >= INGEST_BYTES_MIN && txn->removed_prefixes.len == 0 &&
                              can_ingest_table(e)
                          ? commit_via_table_file(txn)
                          : commit_via_write_batch(txn);
    if (error == EILSEQ) rocks_mark_corrupt(e);
    if (error == ENOSPC || error == EDQUOT) rocks_on_out_of_space(e, txn->bytes);
    if (error != 0) return error;
    e->last_commit += is_numbered;
    rocks_publish_snapshot(e);
    record_garbage(txn, freed_bytes, n_large_prefixes);
    const struct bytes record = identity != NULL ? stored_value(txn, identity) : BYTES_OF("");
    (void)rocks_save_identity(e, e->last_commit, identity != NULL ? &record : NULL);
    if (txn->bytes >= INGEST_BYTES_MIN && e->has_maintenance_thread) rocks_adjust_reserve(e);
    if (txn->bytes >= FIRST_CHUNK_BYTES) rocks_update_stats(e);
    return 0;
}

static void txn_begin(struct kv_txn *txn, struct kv_rocksdb *e)
{
    *txn = (struct kv_txn){.e = e, .mem = memory_malloc_allocator()};
    txn->writes = txn->removed_prefixes = txn->encoded = buf_new(&txn->mem);
    txn->by_hash = hmap_new(&txn->mem);
}

static void txn_free(struct kv_txn *txn)
{
    if (txn->found != NULL) rocksdb_pinnableslice_destroy(txn->found);
    if (txn->reader != NULL) kv_rocksdb_as_kv(txn->e).ops->reader_close(txn->e, txn->reader);
    while (txn->chunk != NULL) {
        struct txn_chunk *chunk = txn->chunk;
        txn->chunk = chunk->previous;
        mem_free(&txn->mem, chunk, chunk->size);
    }
    buf_free(&txn->writes);
    buf_free(&txn->removed_prefixes);
    buf_free(&txn->encoded);
    hmap_free(&txn->by_hash);
}

int kv_rocksdb_run_job(void *engine, struct kv_job *job)
{
    struct kv_rocksdb *e = engine;
    struct kv_txn txn;

    if (!job->writes) return job->run(job, NULL);
    txn_begin(&txn, e);
    int error = e->has_corrupt_file ? EILSEQ : job->run(job, &txn);
    if (e->has_corrupt_file) error = EILSEQ;
    if (error == 0 && txn.writes.len + txn.removed_prefixes.len > 0) error = commit_txn(&txn);
    txn_free(&txn);
    return error;
}

/* Moves the records of a copy from RocksDB's log into a table file. The commits of a copy have no
 * numbers, so nothing would show that a corrupt log has lost one. */
static int flush_copied_records(struct kv_rocksdb *e)
{
    if (!rocks_ensure_disk_space(e, rocks_get_int_property(e, "rocksdb.cur-size-all-mem-tables")))
        return ENOSPC;
    return rocks_error_to_errno(rocks_flush(e));
}

int kv_rocksdb_finish_copy(struct kv_rocksdb *e, uint64_t commit)
{
    const uint64_t first = (commit / KV_ROCKSDB_COPY_COMMITS + 1) * KV_ROCKSDB_COPY_COMMITS;
    struct kv_txn txn;

    txn_begin(&txn, e);
    add_commit_records(&txn, WRITE_PUT, first, first, 0);
    const int error = commit_via_write_batch(&txn);
    txn_free(&txn);
    return error == 0 ? flush_copied_records(e) : error;
}
