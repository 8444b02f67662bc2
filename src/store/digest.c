/* SPDX-License-Identifier: Apache-2.0 */
/* Computes a shard's digest: a hash of its last checkpoint, used to check that replicas are equal.
 *
 * The digest is based on the sum of the hashes of all records, each with its key and sort position.
 * Replicas that applied the same log therefore agree, regardless of write order, generation or
 * checkpoint timing. A record's bytes, including its log index, depend only on the applied entries,
 * so they are hashed as stored.
 *
 * In MODE multi, each replica has its own log and removes tombstones on its own schedule. The sum
 * then covers only user keys, and only the part of their CRDT state that is equal on all replicas
 * (crdt/cell.h).
 *
 * In MODE paxos, each acceptor also has its own log. A key is hashed with the ballot of its last
 * change. The pages of a collection differ between acceptors, so its elements are hashed by
 * iterating over the tree. Instead of a log index, a hash of the accepted ballots of all hash slots
 * identifies the state that was hashed (digest.position). */
#include "base/check.h"
#include "base/hash.h"
#include "base/temporary.h"
#include "data/collection/collection.h"
#include "store/disk/cell_decoder.h"
#include "store/quarantine.h"
#include "tree/key_tail.h"

/* The stored item that the job is currently adding to the digest. */
struct hashed_item {
    struct store_job *job;
    struct checkpoint_record record;
};

/* Returns the item's storage engine key without the generation, which differs between replicas. */
static struct bytes key_without_gen(const struct hashed_item *l)
{
    return (struct bytes){l->record.key.at + GEN_PREFIX_BYTES,
                          l->record.key.len - GEN_PREFIX_BYTES};
}

static uint64_t hash_pieces(const struct hashed_item *l, uint64_t length, uint64_t seed)
{
    for (uint32_t n = 0; n < value_piece_count(length); n++)
        seed = hash64_seed(checkpoint_read_piece(l->job->source, &l->record.at, length, n), seed);
    return seed;
}

/* Returns the sum of the hashes of the elements in one B+tree page of a hash, set or
 * other collection. The sum over all pages does not depend on how the elements are
 * divided into pages. This matters because another version of sennit may use other page
 * size limits. */
static uint64_t hash_page_elements(const struct page *p, struct tree_id id)
{
    const uint64_t seed = id.entry ^ (uint64_t)id.nth << 40;
    struct page_entry e = {0};
    uint64_t sum = 0;
    uint8_t len[sizeof(uint64_t)];

    while (p->level == 0 && page_get_entry(p, e.next_position, &e)) {
        /* The segments of a long key's tail are hashed like large values. */
        const uint64_t tail_len = page_entry_is_long(p, &e) ? key_tail_take(&e).len : 0;
        struct bytes value = e.value;
        uint64_t number, length = 0;
        struct cursor in = cursor_of(e.value);

        if (e.is_external) {
            check(get_varint(&in, &number) && get_varint(&in, &length));
            store_u64le(len, length);
            value = (struct bytes){len, sizeof len};
        }
        sum += hash64_seed(value, hash64_pair(p->prefix, e.suffix, seed + tail_len));
    }
    return sum;
}

static uint64_t hash_page(const struct hashed_item *l)
{
    struct tree_id id = {load_u64be(l->record.at.suffix.at),
                         load_u32be(l->record.at.suffix.at + 8)};

    if (l->record.r.type == ITEM_EXTERNAL_VALUE) {
        const uint64_t seed = id.entry ^ id.nth;
        return (l->record.r.flags & RECORD_PIECES) != 0 ? hash_pieces(l, l->record.r.length, seed)
                                                        : hash64_seed(l->record.r.value, seed);
    }
    const struct page page = page_open(l->record.r.value);
    return hash_page_elements(&page, id);
}

static uint64_t hash_collection(const struct hashed_item *l, struct bytes at)
{
    const struct bytes head = {l->record.value.at, RECORD_HEADER_BYTES};
    struct collection c;

    collection_open(&c, l->record.r.value, NULL, NULL);
    const struct page root = page_open(c.tree.root);
    return hash64_pair(at, head, hash64_seed(c.head, c.tree.count)) +
           hash_page_elements(&root, c.id);
}

static uint64_t hash_record(const struct hashed_item *l)
{
    const struct bytes at = key_without_gen(l);

    if (l->record.r.type >= ITEM_PAGE) return hash_page(l);
    if (item_is_tree_type(l->record.r.type)) return hash_collection(l, at);
    const uint64_t h = hash64_pair(at, l->record.value, l->record.key.len);

    return (l->record.r.flags & RECORD_PIECES) != 0 ? hash_pieces(l, l->record.r.length, h) : h;
}

/* Hashes a value in 1 MB steps, whether or not the storage engine holds the value in 1 MB
 * pieces. Another MODE multi replica may store the same value differently, together with
 * concurrent versions, and must get the same hash. */
static uint64_t hash_value(void *ctx, struct bytes value)
{
    uint64_t h = 0;

    if (value.at == NULL) return hash_pieces(ctx, value.len, h);
    for (uint32_t n = 0; n < value_piece_count(value.len); n++)
        h = hash64_seed((struct bytes){value.at + (uint64_t)n * STORE_PIECE_BYTES,
                                       value_piece_len(value.len, n)},
                        h);
    return h;
}

/* Hashes the CRDT state of a MODE multi key. Returns 0 for an item that is not a user key
 * or that another replica may already have removed. */
static uint64_t hash_cell(struct hashed_item *l)
{
    struct store_job *job = l->job;
    struct cell_digest_params d = {job->cell_decoder->expiry_cutoff_ms, hash_value, l,
                                   job->depends_on_time};

    if (l->record.r.type == ITEM_TOMBSTONE ||
        key_position_kind((struct key_position){l->record.at.position}) != POSITION_KEY)
        return 0;
    cell_decoder_load(job->cell_decoder, job->source, &l->record.at, &l->record.r);
    uint64_t h = cell_digest(&job->cell_decoder->cell, &d);
    if (meta_is_crdt_collection(l->record.r.meta))
        h += cell_decoder_hash_collection(job->cell_decoder, job->source, &l->record.r, &d);
    job->depends_on_time = d.has_ttl;
    return h == 0 ? 0 : hash64_seed(key_without_gen(l), h);
}

/* If the current item is the Paxos state of a hash slot, adds a hash of its accepted ballots to
 * job->ballots_hash. That sum shows whether two replicas have hashed the same state. The promised
 * ballot is left out because it differs between servers. */
static void add_ballots_to_digest(struct hashed_item *l)
{
    struct cursor in = cursor_of(l->record.r.value);
    uint64_t epoch, promised, accepted;

    if (l->record.at.position < system_kind_start(SYSTEM_ACCEPTOR).v ||
        l->record.at.position >= system_kind_start(SYSTEM_ACCEPTOR + 1).v)
        return;
    check(get_varint(&in, &epoch) && get_varint(&in, &promised));
    const struct bytes ballots = {in.at, cursor_remaining(&in)};
    check(get_varint(&in, &accepted));
    if (accepted != 0)
        l->job->ballots_hash += hash64_pair(key_without_gen(l), ballots, l->record.key.len);
}

/* A collection whose tree the job reads from the storage engine. */
struct tree_source {
    struct collection c;
    uint8_t key[PAGE_KEY_BYTES];
    struct hashed_item page; /* The page or large value that was read last. */
};

static struct bytes read_page(void *ctx, uint64_t number)
{
    struct tree_source *t = ctx;
    t->page.record.at = page_data_key(t->c.id, number, t->key);
    checkpoint_read_item(t->page.job->source, &t->page.record.at, &t->page.record.r);
    return (struct bytes){t->page.record.r.value.at, t->page.record.r.length};
}

/* Hashes a MODE paxos collection. The result is independent of the tree's id and pages,
 * and of whether a sorted set has an index by name. */
static uint64_t hash_paxos_collection(const struct hashed_item *l)
{
    struct tree_source t = {.page.job = l->job};
    const struct tree_pages pages = {.find = read_page, .ctx = &t};
    struct tree_iter w;
    struct tree_element e;

    collection_open(&t.c, l->record.r.value, &pages, l->job->digest_mem.temporary);
    uint64_t h = hash64_seed(t.c.head, l->record.r.type);
    uint64_t n = collection_count(&t.c, l->record.r.type) + t.c.ttls.count;
    for (tree_seek_rank(&w, &t.c.tree, 0); n > 0 && tree_next(&w, &e); n--)
        h = hash64_seed(e.key, h + (e.value.len > 0 ? hash_value(&t.page, e.value) : 0));
    tree_iter_close(&w);
    collection_close(&t.c);
    return h;
}

static uint64_t hash_paxos_item(struct hashed_item *l)
{
    const enum position_kind kind = key_position_kind((struct key_position){l->record.at.position});
    uint8_t expiry[8];

    if (kind == POSITION_SYSTEM) add_ballots_to_digest(l);
    if (kind != POSITION_KEY) return 0;
    store_u64le(expiry, (uint64_t)l->record.r.expires_at_ms);
    const bool pieces = (l->record.r.flags & RECORD_PIECES) != 0;
    const struct bytes value = {pieces ? NULL : l->record.r.value.at, l->record.r.length};
    uint64_t h = item_is_tree_type(l->record.r.type) ? hash_paxos_collection(l)
                                                     : hash_value(l, value);
    h = hash64_seed((struct bytes){expiry, sizeof expiry}, h);
    h = hash64_seed(l->record.r.meta, h);
    return hash64_seed(key_without_gen(l), h);
}

static void hash_checkpoint(const void *arg)
{
    struct store_job *job = *(struct store_job *const *)arg;
    struct hashed_item l = {.job = job};
    struct item_counts counts = {0};
    uint64_t sum = 0;
    enum item_read result;

    while ((result = checkpoint_iter_next(&job->source->iter, &l.record)) != ITEM_READ_END) {
        if (result == ITEM_READ_CORRUPT) checkpoint_fail_on_record(job->source, l.record.key);
        const uint64_t h = job->cell_decoder != NULL ? hash_cell(&l)
                           : job->is_paxos           ? hash_paxos_item(&l)
                                                     : hash_record(&l);
        sum += h;
        if (h != 0) item_counts_add_record(&counts, l.record.at.position, l.record.r.type);
    }
    uint8_t totals[16];
    store_u64le(totals, sum);
    store_u64le(totals + 8, counts.keys);
    job->digest = hash64((struct bytes){totals, sizeof totals});
    job->count_error = (struct item_counts){counts.keys - job->root.keys,
                                            counts.system_items - job->root.system_items};
    job->root.keys = counts.keys;
}

static int run_digest_job(struct kv_job *kv, struct kv_txn *txn)
{
    struct store_job *job = (struct store_job *)kv;

    (void)txn;
    if (job->source->corrupt_key.len > 0) return 0;
    job->digest_mem.temporary = temporary_mem_new(&job->digest_mem);
    (void)unwind_try(&job->source->unwind, hash_checkpoint, &job);
    temporary_mem_free(job->digest_mem.temporary);
    return 0;
}

struct kv_job *store_digest_job(struct store *s, struct cell_decoder *cells, bool is_paxos)
{
    if (store_has_job(s) || s->root.partial_index.v != 0) return NULL;

    const struct checkpoint_iter iter = checkpoint_iter_new(s->config.kv, s->root.gen);
    struct kv_job *kv = store_begin_job(s, JOB_DIGEST, run_digest_job);
    s->job->source = mem_alloc(s->config.mem, sizeof *s->job->source);
    *s->job->source = (struct checkpoint_reader){.iter = iter};
    if (store_checkpoint_is_corrupt(s))
        engine_key_for_prefix(&s->job->source->corrupt_key, 'Q', s->root.gen);
    s->job->cell_decoder = cells;
    s->job->is_paxos = is_paxos;
    s->job->digest_mem = (struct mem){.resize = s->config.mem->resize, .ctx = s->config.mem->ctx};
    root_record_copy(&s->job->root, s->config.mem, &s->root);
    return kv;
}

/* Returns a number that identifies the state that was hashed (digest.position): replicas
 * with equal numbers must have equal hashes. In MODE multi, data with a TTL is hashed
 * only until it expires, so the number also depends on the time if such data exists. */
static uint64_t digest_position(const struct store_job *job)
{
    const struct cell_decoder *c = job->cell_decoder;

    if (job->is_paxos) return job->ballots_hash >> 11;
    if (c == NULL) return job->root.index.v;
    const uint64_t parts[] = {c->position,
                              job->depends_on_time ? (uint64_t)c->expiry_cutoff_ms : 0};
    return hash64((struct bytes){(const uint8_t *)parts, sizeof parts}) >> 11;
}

void digest_on_job_done(struct store *s, int error)
{
    const struct bytes corrupt = engine_key_bytes(&s->job->source->corrupt_key);
    s->digest = (struct store_digest){0};
    if (corrupt.len > 0) (void)store_report_corrupt(s, corrupt);
    if (corrupt.len > 0 || error != 0) return;
    s->recount.digest_error = s->job->count_error;
    s->digest = (struct store_digest){
        .index = s->job->root.index,
        .position = digest_position(s->job),
        .hash = s->job->digest,
        .keys = s->job->root.keys,
    };
}

bool store_digest_result(const struct store *s, struct store_digest *out)
{
    *out = s->digest;
    return out->index.v != 0;
}
