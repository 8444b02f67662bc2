/* SPDX-License-Identifier: Apache-2.0 */
/* The sum of every record's hash, with its place and key: whatever the order in which the
 * records were written, the generation that they lie in and the checkpoints on the way,
 * replicas that applied the same log get the same.  A record's bytes are a pure function
 * of what was applied, the change's index too, so they are hashed as they lie.
 *
 * Sites of a multi-master shard have logs of their own, and forget in their own time.  There the sum
 * is of what their cells have alike (crdt/cell.h), and of users' keys alone.
 *
 * So have acceptors.  A key has the ballot of its last change beside its value, and the ballots of the
 * buckets are the position. */
#include "base/check.h"
#include "base/hash.h"
#include "data/collection/collection.h"
#include "store/multi/cells.h"
#include "store/store_state.h"

/* An item that the job looks at. */
struct look {
    struct job *job;
    struct data_key at;
    struct record r;
    struct bytes key, value; /* as the engine has them */
};

static uint64_t hash_pieces(const struct look *l, uint64_t length, uint64_t seed)
{
    const struct job *job = l->job;

    for (uint32_t n = 0; n < piece_count(length); n++) {
        struct ekey key;
        struct bytes piece;

        ekey_piece(&key, job->root.gen, l->at.place, l->at.suffix, n);
        check(job->kv.ops->get(job->reader, ekey_bytes(&key), &piece));
        seed = hash64_seed(piece, seed);
    }
    return seed;
}

/* Of what a page, or the root of a collection, has of its elements.  Where pages end is left out: another
 * version may have other bounds. */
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
    return hash64_pair(at, head, hash64_seed(c.head, c.tree.count)) +
           hash_elements(&root, c.id);
}

static uint64_t hash_record(const struct look *l)
{
    const struct bytes at = {l->key.at + 5, l->key.len - 5};

    if (l->r.type >= ITEM_PAGE) return hash_page(l);
    if (item_has_fields(l->r.type)) return hash_collection(l, at);
    const uint64_t h = hash64_pair(at, l->value, l->key.len);

    return (l->r.flags & RECORD_PIECES) != 0 ? hash_pieces(l, l->r.length, h) : h;
}

/* The same whether it lies in pieces or not: another site may have something beside it. */
static uint64_t hash_value(void *ctx, struct bytes value)
{
    uint64_t h = 0;

    if (value.at == NULL) return hash_pieces(ctx, value.len, h);
    for (uint32_t n = 0; n < piece_count(value.len); n++)
        h = hash64_seed((struct bytes){value.at + (uint64_t)n * STORE_PIECE_BYTES,
                                       piece_len(value.len, n)},
                        h);
    return h;
}

/* 0: it is no key, or may be gone at another site. */
static uint64_t hash_cell(struct look *l)
{
    struct job *job = l->job;
    struct cell_digest d = {job->cells->from_ms, hash_value, l, job->timed};

    if (l->r.type == ITEM_MARK ||
        key_place_kind((struct key_place){l->at.place}) != PLACE_KEY)
        return 0;
    cells_load(job->cells, job->kv.ops, job->reader, job->root.gen, &l->at, &l->r);
    uint64_t h = cell_digest(&job->cells->cell, &d);
    if (meta_is_crdt_collection(l->r.meta))
        h += cells_digest(job->cells, job->kv.ops, job->reader, job->root.gen, &l->r, &d);
    job->timed = d.timed;
    return h == 0 ? 0 : hash64_seed((struct bytes){l->key.at + 5, l->key.len - 5}, h);
}

/* Of a bucket, the ballots that were accepted; a promise is its server's own. */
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
        l->job->ballots += hash64_pair((struct bytes){l->key.at + 5, l->key.len - 5},
                                       ballots, l->key.len);
}

static uint64_t hash_agreed(struct look *l)
{
    uint8_t deadline[8];

    if (key_place_is_system((struct key_place){l->at.place})) {
        note_bucket(l);
        return 0;
    }
    store_u64le(deadline, (uint64_t)l->r.deadline_ms);
    const bool pieces = (l->r.flags & RECORD_PIECES) != 0;
    uint64_t h = hash_value(l,
                            (struct bytes){pieces ? NULL : l->r.value.at, l->r.length});
    h = hash64_seed((struct bytes){deadline, sizeof deadline}, h);
    h = hash64_seed(l->r.meta, h);
    return hash64_seed((struct bytes){l->key.at + 5, l->key.len - 5}, h);
}

static int digest_run(struct kv_job *kv, struct kv_txn *txn)
{
    (void)txn;
    struct job *job = (struct job *)kv;
    struct look l = {.job = job};
    struct counts counts = {0};
    uint64_t sum = 0;
    struct ekey from;

    ekey_kind(&from, 'D', job->root.gen);
    bool any = job->root.gen != 0 &&
               kv->ops->seek(job->reader, ekey_bytes(&from), &l.key, &l.value);
    while (any && ekey_is_of(l.key, 'D', job->root.gen)) {
        check(data_key_decode(l.key, &l.at));
        check(record_decode(l.value, &l.r));
        const uint64_t h = job->cells != NULL ? hash_cell(&l)
                           : job->agreed      ? hash_agreed(&l)
                                              : hash_record(&l);
        sum += h;
        if (h != 0) counts_record(&counts, l.at.place, l.r.type);
        any = kv->ops->next(job->reader, &l.key, &l.value);
    }
    uint8_t whole[16];
    store_u64le(whole, sum);
    store_u64le(whole + 8, counts.keys);
    job->digest = hash64((struct bytes){whole, sizeof whole});
    job->root.keys = counts.keys;
    return 0;
}

struct kv_job *store_digest(struct store *s, struct cells *cells, bool agreed)
{
    if (store_busy(s) || s->root.towards.v != 0) return NULL;

    struct kv_reader *reader = s->config.kv.ops->reader_open(s->config.kv.engine);
    if (reader == NULL) return NULL;
    struct kv_job *kv = job_begin(s, JOB_DIGEST, digest_run);
    s->job.reader = reader;
    s->job.cells = cells;
    s->job.agreed = agreed;
    root_copy(&s->job.root, s->config.mem, &s->root);
    return kv;
}

/* Parts that will be over are in the hash until then, so that belongs to the position. */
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
    s->config.kv.ops->reader_close(s->config.kv.engine, s->job.reader);
    s->job.reader = NULL;
    s->digest = (struct digest){0};
    if (error != 0) return;
    s->digest = (struct digest){
        .index = s->job.root.index,
        .position = position_of(&s->job),
        .hash = s->job.digest,
        .keys = s->job.root.keys,
    };
}

bool store_digest_result(const struct store *s, struct digest *out)
{
    *out = s->digest;
    return out->index.v != 0;
}
