/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the committed keys that have a TTL, and sums their expiry times. INFO reports the
 * results as `expires` and `avg_ttl`.
 *
 * The totals are the sum of two parts:
 *
 *  1. The keys that the storage engine held when the store was opened, or when a snapshot
 *     replaced it. They are counted by a scan of the engine's expiry index. The scan has
 *     its own read transaction, so later checkpoints do not affect it. The first few keys
 *     are counted immediately, and the rest by background jobs.
 *  2. The changes since then. Each commit subtracts the key's old version and adds the new
 *     one.
 *
 * The totals are not saved. They therefore need no format of their own, and are right for
 * data of any version and after a partly written checkpoint. They are too low until the
 * scan has finished. */
#include "base/check.h"
#include "data/multi/crdt_collection.h"
#include "store/store_state.h"

/* The number of expiry index entries that the event loop reads to start the scan, and
 * that one job reads. A job takes a few milliseconds if the data is cached. */
enum { FIRST_ENTRIES = 32, JOB_ENTRIES = 4096 };

struct ttl_scan {
    struct kv_reader *reader;
    uint32_t gen;
    struct engine_key next; /* The index key at which the scan continues. */
    struct ttl_sum found;   /* The result of the last scan_expiry_entries(). */
    bool is_done;
    /* A wipe has removed the scanned keys while a job was running. Only the event loop
     * accesses this field. */
    bool is_obsolete;
};

/* Returns the expiry time of a stored key, or 0 if the key has no TTL. In MODE multi, a record's
 * time field is not the TTL: it schedules the next cleanup, so even tombstones have one. */
static int64_t item_expiry_ms(struct item item)
{
    if (item.expires_at_ms <= 0 || item.type == ITEM_TOMBSTONE) return 0;
    /* Check that the value can be decoded. The store does not know the shard's mode, so metadata
     * that looks like a CRDT collection may come with any value. */
    if (meta_is_crdt_collection(item.meta) && item.value.len <= STORE_PIECE_BYTES &&
        crdt_collection_is_decodable(item.value))
        (void)crdt_collection_to_visible_item(&item, 0);
    return item.expires_at_ms;
}

int64_t record_key_expiry_ms(const struct item_record *r)
{
    return item_expiry_ms((struct item){
        .type = r->type, .expires_at_ms = r->expires_at_ms, .meta = r->meta, .value = r->value});
}

int64_t node_key_expiry_ms(const struct node *n)
{
    struct item item;

    if (n->kind != NODE_RECORD) return 0;
    if (LIKELY(n->meta_len != CRDT_COLLECTION_META.len)) return node_record_expiry_ms(n);
    node_to_item(n, &item);
    return item_expiry_ms(item);
}

void ttl_sum_add(struct ttl_sum *sum, int64_t expiry_ms, int64_t sign)
{
    if (expiry_ms <= 0) return;
    sum->keys += sign;
    sum->high_ms += sign * (expiry_ms >> 32);
    sum->low_ms += sign * (expiry_ms & UINT32_MAX);
}

struct store_ttl_totals store_ttl_totals(const struct store *s)
{
    const struct ttl_sum *sum = &s->ttls;

    if (sum->keys <= 0) return (struct store_ttl_totals){0};
    return (struct store_ttl_totals){(uint64_t)sum->keys,
                                     (double)sum->high_ms * 0x1p32 + (double)sum->low_ms};
}

/* ---- changes ---- */

/* Returns the expiry time of the committed version that `n` replaces, if that version is
 * not in memory. The storage engine is searched only if `n` may replace anything. */
static int64_t replaced_expiry_on_disk(struct store *s, const struct node *n)
{
    /* `key_delta` compares `n` with the previous write, not with the committed state. The two
     * differ if the commit skips that write, or replays the log over newer data. */
    const bool is_new = n->key_delta > 0 && !n->replaces_staged && s->root.partial_index.v == 0;
    struct item_record r;
    bool is_definitive;

    if (is_new) return 0;
    (void)store_find_committed_node(s, n->position, node_key(n), &is_definitive);
    return !is_definitive && store_find_record_in_engine(s, n->position, node_key(n), &r)
               ? record_key_expiry_ms(&r)
               : 0;
}

void ttl_count_on_commit(struct store *s, const struct node *old, const struct node *n)
{
    if (key_position_kind((struct key_position){n->position}) != POSITION_KEY) return;
    if (ttl_count_is_active(s))
        ttl_sum_add(&s->ttls, old != NULL ? node_key_expiry_ms(old) : replaced_expiry_on_disk(s, n),
                    -1);
    ttl_sum_add(&s->ttls, node_key_expiry_ms(n), 1);
}

/* ---- the scan ---- */

/* Counts the key of one expiry index entry. Ignores the entry if the key's record is corrupt, or if
 * the entry is left over from a corrupt record that was overwritten. */
static void count_expiry_entry(const struct kv_ops *ops, struct ttl_scan *scan, struct bytes key)
{
    struct engine_key record_key;
    struct data_key at;
    struct bytes value;
    struct item_record r;
    int64_t due_ms;

    if (!expiry_key_decode(key, &due_ms, &at)) return;
    engine_key_for_item(&record_key, scan->gen, at.position, at.suffix);
    if (ops->get(scan->reader, engine_key_bytes(&record_key), &value) && record_decode(value, &r) &&
        record_earliest_expiry_ms(&r) == due_ms)
        ttl_sum_add(&scan->found, record_key_expiry_ms(&r), 1);
}

static void scan_expiry_entries(const struct kv_ops *ops, struct ttl_scan *scan, uint32_t entries)
{
    struct bytes key, value;
    bool more = ops->seek_in(scan->reader, engine_key_bytes(&scan->next), GEN_PREFIX_BYTES, &key,
                             &value);

    scan->found = (struct ttl_sum){0};
    for (; more && engine_key_has_prefix(key, 'T', scan->gen); entries--) {
        if (entries == 0) {
            engine_key_set(&scan->next, key);
            return;
        }
        count_expiry_entry(ops, scan, key);
        ops->release(scan->reader, NULL, 0);
        more = ops->next(scan->reader, &key, &value);
    }
    scan->is_done = true;
}

static void add_ttl_sum(struct ttl_sum *to, const struct ttl_sum *more)
{
    to->keys += more->keys;
    to->high_ms += more->high_ms;
    to->low_ms += more->low_ms;
}

static void add_scan_result(struct store *s, const struct ttl_scan *scan)
{
    add_ttl_sum(&s->ttls, &scan->found);
    add_ttl_sum(&s->recount.ttls_before, &scan->found);
}

void ttl_scan_free(struct store *s)
{
    if (s->ttl_scan == NULL) return;
    s->config.kv.ops->reader_close(s->config.kv.engine, s->ttl_scan->reader);
    mem_free(s->config.mem, s->ttl_scan, sizeof *s->ttl_scan);
    s->ttl_scan = NULL;
}

void ttl_count_clear(struct store *s)
{
    s->ttls = s->recount.ttls_before = (struct ttl_sum){0};
    if (s->job != NULL && s->job->kind == JOB_COUNT_TTLS)
        s->ttl_scan->is_obsolete = true;
    else
        ttl_scan_free(s);
}

void ttl_count_begin(struct store *s)
{
    const struct kv kv = s->config.kv;
    struct ttl_scan scan = {.reader = s->reader, .gen = s->root.gen};

    ttl_count_clear(s);
    if (scan.gen == 0) return;
    engine_key_for_prefix(&scan.next, 'T', scan.gen);
    scan_expiry_entries(kv.ops, &scan, FIRST_ENTRIES);
    add_scan_result(s, &scan);
    if (scan.is_done) return;
    scan.reader = kv.ops->reader_open(kv.engine);
    s->ttl_scan = mem_alloc(s->config.mem, sizeof scan);
    *s->ttl_scan = scan;
}

static int run_ttl_scan_job(struct kv_job *kv, struct kv_txn *txn)
{
    (void)txn;
    scan_expiry_entries(kv->ops, ((struct store_job *)kv)->ttl_scan, JOB_ENTRIES);
    return 0;
}

struct kv_job *store_count_ttls_job(struct store *s)
{
    if (s->ttl_scan == NULL || store_has_job(s)) return NULL;

    struct kv_job *kv = store_begin_job(s, JOB_COUNT_TTLS, run_ttl_scan_job);
    s->job->ttl_scan = s->ttl_scan;
    s->ttl_scan->found = (struct ttl_sum){0};
    return kv;
}

void ttl_count_on_job_done(struct store *s)
{
    const struct ttl_scan *scan = s->ttl_scan;

    if (!scan->is_obsolete) add_scan_result(s, scan);
    if (scan->is_obsolete || scan->is_done) ttl_scan_free(s);
}
