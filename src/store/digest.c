/* SPDX-License-Identifier: Apache-2.0 */
/* Computes a shard's digest: a hash of its last checkpoint, used to check that replicas
 * are equal.
 *
 * The digest is based on the sum of the hashes of all records, each with its key and sort
 * position (place). Replicas that applied the same log therefore agree, regardless of
 * write order, storage key prefix (generation) or checkpoint timing. A record's bytes,
 * including its log index, depend only on the applied entries, so they are hashed as
 * stored.
 *
 * In MODE multi, each replica has its own log and removes tombstones on its own schedule.
 * The sum then covers only user keys, and only the part of their CRDT state that is equal
 * on all replicas (crdt/cell.h).
 *
 * In MODE paxos, each acceptor also has its own log. A key is hashed with the ballot of
 * its last change. The pages of a collection differ between acceptors, so its elements are
 * hashed by walking the tree. Instead of a log index, a hash of the accepted ballots of all hash
 * slots (buckets) identifies the state that was hashed (digest.position). */
#include "base/check.h"
#include "base/hash.h"
#include "base/temporary.h"
#include "data/collection/collection.h"
#include "store/multi/cells.h"
#include "store/quarantine.h"

/* The stored item (a user key, an internal record or a B+tree page) that the background
 * job is currently adding to the digest, which is the hash of the shard's data. */
struct look {
    struct job *job;
    struct data_key at;
    struct record r;
    struct bytes key, value; /* The raw key and value in the storage engine. */
};

static uint64_t hash_pieces(const struct look *l, uint64_t length, uint64_t seed)
{
    for (uint32_t n = 0; n < piece_count(length); n++)
        seed = hash64_seed(checkpoint_piece(l->job->source, &l->at, length, n), seed);
    return seed;
}

/* Returns the sum of the hashes of the elements in one B+tree page of a hash, set or
 * other collection. The sum over all pages does not depend on how the elements are
 * divided into pages. This matters because another version of sennit may use other page
 * size limits. */
static uint64_t hash_elements(const struct page *p, struct tree_id id)
{
    const uint64_t seed = id.entry ^ (uint64_t)id.nth << 40;
    struct entry e = {0};
    uint64_t sum = 0;
    uint8_t len[sizeof(uint64_t)];

    while (p->level == 0 && page_entry(p, e.end, &e)) {
        struct bytes value = e.value;
        uint64_t number, length = 0;
        struct cursor in = cursor_of(e.value);

        if (e.apart) {
            check(get_varint(&in, &number) && get_varint(&in, &length));
            store_u64le(len, length);
            value = (struct bytes){len, sizeof len};
        }
        sum += hash64_seed(value, hash64_pair(p->prefix, e.suffix, seed));
    }
    return sum;
}

static uint64_t hash_page(const struct look *l)
{
    struct tree_id id = {load_u64be(l->at.suffix.at), load_u32be(l->at.suffix.at + 8)};

    if (l->r.type == ITEM_APART) {
        const uint64_t seed = id.entry ^ id.nth;
        return (l->r.flags & RECORD_PIECES) != 0 ? hash_pieces(l, l->r.length, seed)
                                                 : hash64_seed(l->r.value, seed);
    }
    const struct page page = page_open(l->r.value);
    return hash_elements(&page, id);
}

static uint64_t hash_collection(const struct look *l, struct bytes at)
{
    const struct bytes head = {l->value.at, RECORD_HEAD};
    struct collection c;

    collection_open(&c, l->r.value, NULL, NULL);
    const struct page root = page_open(c.tree.root);
    return hash64_pair(at, head, hash64_seed(c.head, c.tree.count)) + hash_elements(&root, c.id);
}

static uint64_t hash_record(const struct look *l)
{
    const struct bytes at = {l->key.at + 5, l->key.len - 5};

    if (l->r.type >= ITEM_PAGE) return hash_page(l);
    if (item_has_fields(l->r.type)) return hash_collection(l, at);
    const uint64_t h = hash64_pair(at, l->value, l->key.len);

    return (l->r.flags & RECORD_PIECES) != 0 ? hash_pieces(l, l->r.length, h) : h;
}

/* Hashes a value in 1 MB steps, whether or not the storage engine holds the value in 1 MB
 * pieces. Another MODE multi replica may store the same value differently, together with
 * concurrent versions, and must get the same hash. */
static uint64_t hash_value(void *ctx, struct bytes value)
{
    uint64_t h = 0;

    if (value.at == NULL) return hash_pieces(ctx, value.len, h);
    for (uint32_t n = 0; n < piece_count(value.len); n++)
        h = hash64_seed(
            (struct bytes){value.at + (uint64_t)n * STORE_PIECE_BYTES, piece_len(value.len, n)}, h);
    return h;
}

/* Hashes the CRDT state of a MODE multi key. Returns 0 for an item that is not a user key
 * or that another replica may already have removed. */
static uint64_t hash_cell(struct look *l)
{
    struct job *job = l->job;
    struct cell_digest d = {job->cells->from_ms, hash_value, l, job->timed};

    if (l->r.type == ITEM_MARK || key_place_kind((struct key_place){l->at.place}) != PLACE_KEY)
        return 0;
    cells_load(job->cells, job->source, &l->at, &l->r);
    uint64_t h = cell_digest(&job->cells->cell, &d);
    if (meta_is_crdt_collection(l->r.meta)) h += cells_digest(job->cells, job->source, &l->r, &d);
    job->timed = d.timed;
    return h == 0 ? 0 : hash64_seed((struct bytes){l->key.at + 5, l->key.len - 5}, h);
}

/* If the current item is the Paxos state of a hash slot, adds a hash of its accepted
 * ballots to job->ballots. That sum shows whether two replicas have hashed the same
 * state. The promised ballot is left out because it differs between servers. */
static void note_bucket(struct look *l)
{
    struct cursor in = cursor_of(l->r.value);
    uint64_t epoch, promised, accepted;

    if (l->at.place < system_kind_place(SYSTEM_BUCKET).v ||
        l->at.place >= system_kind_place(SYSTEM_BUCKET + 1).v)
        return;
    check(get_varint(&in, &epoch) && get_varint(&in, &promised));
    const struct bytes ballots = {in.at, cursor_left(&in)};
    check(get_varint(&in, &accepted));
    if (accepted != 0)
        l->job->ballots += hash64_pair((struct bytes){l->key.at + 5, l->key.len - 5}, ballots,
                                       l->key.len);
}

/* A collection whose tree the job reads from the storage engine. */
struct tree_source {
    struct collection c;
    uint8_t key[PAGE_KEY_BYTES];
    struct look page; /* The page or large value that was read last. */
};

static struct bytes read_page(void *ctx, uint64_t number)
{
    struct tree_source *t = ctx;
    const struct bytes name = {t->key, sizeof t->key};

    page_key(t->key, t->c.id, number);
    t->page.at = (struct data_key){page_place_of(name).v, name};
    checkpoint_item(t->page.job->source, &t->page.at, &t->page.r);
    return (struct bytes){t->page.r.value.at, t->page.r.length};
}

/* Hashes a MODE paxos collection. The result is independent of the tree's id and pages,
 * and of whether a sorted set has an index by name. */
static uint64_t hash_agreed_elements(const struct look *l)
{
    struct tree_source t = {.page.job = l->job};
    const struct tree_pages pages = {.find = read_page, .ctx = &t};
    struct tree_walk w;
    struct element e;

    collection_open(&t.c, l->r.value, &pages, l->job->digest_mem.temporary);
    uint64_t h = hash64_seed(t.c.head, l->r.type);
    uint64_t n = collection_count(&t.c, l->r.type) + t.c.timed.count;
    for (tree_seek_rank(&w, &t.c.tree, 0); n > 0 && tree_next(&w, &e); n--)
        h = hash64_seed(e.key, h + (e.value.len > 0 ? hash_value(&t.page, e.value) : 0));
    tree_walk_end(&w);
    collection_close(&t.c);
    return h;
}

static uint64_t hash_agreed(struct look *l)
{
    const enum place_kind kind = key_place_kind((struct key_place){l->at.place});
    uint8_t deadline[8];

    if (kind == PLACE_SYSTEM) note_bucket(l);
    if (kind != PLACE_KEY) return 0;
    store_u64le(deadline, (uint64_t)l->r.deadline_ms);
    const bool pieces = (l->r.flags & RECORD_PIECES) != 0;
    const struct bytes value = {pieces ? NULL : l->r.value.at, l->r.length};
    uint64_t h = item_has_fields(l->r.type) ? hash_agreed_elements(l) : hash_value(l, value);
    h = hash64_seed((struct bytes){deadline, sizeof deadline}, h);
    h = hash64_seed(l->r.meta, h);
    return hash64_seed((struct bytes){l->key.at + 5, l->key.len - 5}, h);
}

static void hash_all(const void *arg)
{
    struct job *job = *(struct job *const *)arg;
    const struct kv_job *kv = &job->kv;
    struct look l = {.job = job};
    struct counts counts = {0};
    uint64_t sum = 0;
    struct ekey from;

    ekey_kind(&from, 'D', job->root.gen);
    bool any = job->root.gen != 0 &&
               kv->ops->seek(job->reader, ekey_bytes(&from), &l.key, &l.value);
    while (any && ekey_is_of(l.key, 'D', job->root.gen)) {
        checkpoint_decode(job->source, l.key, l.value, &l.at, &l.r);
        const uint64_t h = job->cells != NULL ? hash_cell(&l)
                           : job->agreed      ? hash_agreed(&l)
                                              : hash_record(&l);
        sum += h;
        if (h != 0) counts_record(&counts, l.at.place, l.r.type);
        kv->ops->release(job->reader, NULL, 0);
        any = kv->ops->next(job->reader, &l.key, &l.value);
    }
    uint8_t whole[16];
    store_u64le(whole, sum);
    store_u64le(whole + 8, counts.keys);
    job->digest = hash64((struct bytes){whole, sizeof whole});
    job->count_error = (struct counts){counts.keys - job->root.keys,
                                       counts.system - job->root.system};
    job->root.keys = counts.keys;
}

static int digest_run(struct kv_job *kv, struct kv_txn *txn)
{
    struct job *job = (struct job *)kv;

    (void)txn;
    if (job->source->corrupt.len > 0) return 0;
    job->digest_mem.temporary = temporary_new(&job->digest_mem);
    (void)unwind_try(&job->source->unwind, hash_all, &job);
    temporary_free(job->digest_mem.temporary);
    return 0;
}

struct kv_job *store_digest(struct store *s, struct cells *cells, bool agreed)
{
    if (store_busy(s) || s->root.towards.v != 0) return NULL;

    struct kv_reader *reader = s->config.kv.ops->reader_open(s->config.kv.engine);
    struct kv_job *kv = job_begin(s, JOB_DIGEST, digest_run);
    s->job->reader = reader;
    s->job->source = mem_alloc(s->config.mem, sizeof *s->job->source);
    *s->job->source = (struct checkpoint_reader){
        .ops = s->config.kv.ops, .reader = reader, .gen = s->root.gen};
    if (store_checkpoint_is_tainted(s)) ekey_kind(&s->job->source->corrupt, 'Q', s->root.gen);
    s->job->cells = cells;
    s->job->agreed = agreed;
    s->job->digest_mem = (struct mem){.resize = s->config.mem->resize, .ctx = s->config.mem->ctx};
    root_copy(&s->job->root, s->config.mem, &s->root);
    return kv;
}

/* Returns a number that identifies the state that was hashed (digest.position): replicas
 * with equal numbers must have equal hashes. In MODE multi, data with a TTL is hashed
 * only until it expires, so the number also depends on the time if such data exists. */
static uint64_t position_of(const struct job *job)
{
    const struct cells *c = job->cells;

    if (job->agreed) return job->ballots >> 11;
    if (c == NULL) return job->root.index.v;
    const uint64_t parts[] = {c->position, job->timed ? (uint64_t)c->from_ms : 0};
    return hash64((struct bytes){(const uint8_t *)parts, sizeof parts}) >> 11;
}

void digest_done(struct store *s, int error)
{
    s->config.kv.ops->reader_close(s->config.kv.engine, s->job->reader);
    s->job->reader = NULL;
    s->digest = (struct digest){0};
    const struct ekey corrupt = s->job->source->corrupt;
    mem_free(s->config.mem, s->job->source, sizeof *s->job->source);
    s->job->source = NULL;
    if (corrupt.len > 0) {
        (void)store_report_corrupt(s, ekey_bytes(&corrupt));
        return;
    }
    if (error != 0) return;
    s->recount.digest_error = s->job->count_error;
    s->digest = (struct digest){
        .index = s->job->root.index,
        .position = position_of(s->job),
        .hash = s->job->digest,
        .keys = s->job->root.keys,
    };
}

bool store_digest_result(const struct store *s, struct digest *out)
{
    *out = s->digest;
    return out->index.v != 0;
}
