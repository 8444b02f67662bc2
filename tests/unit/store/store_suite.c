/* SPDX-License-Identifier: Apache-2.0 */
/* The tests of src/store that store_suite.h runs on each storage engine. They cover
 * staging, checkpoints, expiry, snapshots, backups, and the engine interface itself. */
#include "unit.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "base/prng.h"
#include "data/backup_format.h"
#include "mem_test_alloc.h"
#include "store/disk/export.h"
#include "store/store_state.h"
#include "store/thaw.h"
#include "store_suite.h"

enum { USER_KEYS = 160, KEYS = USER_KEYS + 16, LONG_KEYS_FROM = 130 };
enum { QUEUE_MAX = 4096, VALUE_LARGEST = 3 << 20 };

/* ---- the fixed set of test keys ---- */

struct test_key {
    uint8_t *at;
    size_t len;
    uint64_t position;
};

static struct test_key keys[KEYS]; /* Sorted by position, which puts system items last. */

static bool is_system(uint32_t k)
{
    return k >= USER_KEYS;
}

static int compare_test_key_positions(const void *a, const void *b)
{
    const struct test_key *x = a, *y = b;

    if (x->position != y->position) return x->position < y->position ? -1 : 1;
    return bytes_compare((struct bytes){x->at, x->len}, (struct bytes){y->at, y->len});
}

/* Pairs of keys with the same hash slot and the same 48 hash bits, found by searching
 * 2^26 keys. */
static const char *const colliding_keys[] = {
    "{c}01821225", "{c}0385b11f", "{c}0218f1b3", "{c}02bb2f89",
    "{c}01fe56d5", "{c}02bafc6e", "{c}01674950", "{c}024aa04f",
};
enum { N_COLLIDING_KEYS = sizeof colliding_keys / sizeof colliding_keys[0] };

static void make_keys(void)
{
    struct prng rng = prng_seed(7);

    for (uint32_t i = 0; i < KEYS; i++) {
        size_t len = i == N_COLLIDING_KEYS ? 0 : prng_range(&rng, 1, 40);
        if (i < N_COLLIDING_KEYS) len = strlen(colliding_keys[i]);
        if (i >= LONG_KEYS_FROM) len = prng_range(&rng, 399, i % 4 == 0 ? KEY_MAX : 1200);
        if (i == USER_KEYS - 1) len = KEY_MAX;
        if (is_system(i)) len = i == KEYS - 1 ? SYSTEM_KEY_MAX : prng_range(&rng, 2, 60);
        keys[i].len = len;
        keys[i].at = malloc(len + 1);
        if (i < N_COLLIDING_KEYS)
            memcpy(keys[i].at, colliding_keys[i], len);
        else
            for (size_t j = 0; j < len; j++)
                /* Keys may contain zero bytes. */
                keys[i].at[j] = (uint8_t)prng_next(&rng);
        if (i >= N_COLLIDING_KEYS && len > 1) keys[i].at[len - 1] = (uint8_t)i;
        /* Make pairs of long keys with a common prefix, because the engine truncates long
         * keys. */
        if (i > LONG_KEYS_FROM && i % 2 == 0 && !is_system(i))
            memcpy(keys[i].at, keys[i - 1].at, 399);
        /* The first byte is the kind of system item. */
        if (is_system(i)) keys[i].at[0] = (uint8_t)(1 + i % 3);
        const struct bytes key = {keys[i].at, len};
        keys[i].position = is_system(i) ? system_item_position(key).v : key_position_of(key).v;
    }
    qsort(keys, KEYS, sizeof keys[0], compare_test_key_positions);
}

static void free_keys(void)
{
    for (uint32_t i = 0; i < KEYS; i++)
        free(keys[i].at);
}

static struct bytes key_bytes(uint32_t k)
{
    return (struct bytes){keys[k].at, keys[k].len};
}

/* ---- the model ---- */

struct model_item {
    bool exists;
    bool is_tombstone; /* A tombstone does not count as a key. */
    bool staged;       /* Changed by an entry that is not committed yet. */
    int64_t expires_at_ms;
    uint64_t changed_at_index;
    uint32_t seed;
    size_t len;
    size_t meta_len;
};

static bool is_key(const struct model_item *c)
{
    return c->exists && !c->is_tombstone;
}

struct model {
    struct model_item cells[KEYS];
    uint64_t index, n_keys, n_system_items;
};

struct model_op {
    uint64_t index;
    enum effect_kind kind;
    uint32_t key;
    uint32_t seed;
    size_t len, meta_len;
    int64_t expires_at_ms;
    bool was_key; /* The key existed before this operation. */
    /* The PUT writes a tombstone. */
    bool is_tombstone;
};

/* Returns by how much the operation changes the number of keys: -1, 0 or 1. */
static int op_key_count_delta(const struct model_op *op)
{
    const bool removes_key = op->kind == EFFECT_DELETE || op->is_tombstone;

    return (removes_key ? 0 : 1) - op->was_key;
}

static uint8_t value_scratch[VALUE_LARGEST];

static struct bytes value_of(uint32_t seed, size_t len)
{
    uint64_t v = seed;

    for (size_t i = 0; i < len; i += 8) {
        v = v * UINT64_C(6364136223846793005) + 1442695040888963407;
        memcpy(value_scratch + i, &v, len - i < 8 ? len - i : 8);
    }
    return (struct bytes){value_scratch, len};
}

/* Returns `len` bytes of metadata, whose content depends on the length. */
static struct bytes meta_of(size_t len)
{
    static uint8_t scratch[ITEM_META_MAX];

    memset(scratch, (int)(len % 251), len);
    return (struct bytes){scratch, len};
}

static void model_apply_op(struct model *m, const struct model_op *op)
{
    struct model_item *c = &m->cells[op->key];

    m->index = op->index;
    switch (op->kind) {
    case EFFECT_PUT:
    case EFFECT_ADD:
        *(is_system(op->key) ? &m->n_system_items
                             : &m->n_keys) += (uint64_t)(int64_t)op_key_count_delta(op);
        *c = (struct model_item){true,      op->is_tombstone, false,   op->expires_at_ms,
                                 op->index, op->seed,         op->len, op->meta_len};
        break;
    case EFFECT_EXPIRY:
        if (!c->exists) break;
        c->expires_at_ms = op->expires_at_ms;
        if (op->meta_len > 0) c->meta_len = op->meta_len;
        c->changed_at_index = op->index;
        break;
    case EFFECT_DELETE:
        *(is_system(op->key) ? &m->n_system_items
                             : &m->n_keys) += (uint64_t)(int64_t)op_key_count_delta(op);
        c->exists = c->is_tombstone = false;
        break;
    case EFFECT_FLUSH:
        m->n_keys = 0;
        memset(m->cells, 0, USER_KEYS * sizeof m->cells[0]);
        break;
    case EFFECT_REMOVE:
    case EFFECT_REMOVE_RANGE:
    case EFFECT_RENAME:
    case EFFECT_FREE_PAGES:
    case EFFECT_IMPORT:
    case EFFECT_KIND_END: abort();
    }
}

/* ---- a store and its model ---- */

struct suite_fixture {
    struct suite_engine engine;
    struct mem mem;
    struct store_read_cache read_cache;
    uint32_t part_keys;
    struct store *store;
    struct group_id group;
    struct model base, frozen, committed, newest;
    bool has_frozen, has_base;
    struct model_op *queue;
    uint32_t queued;
    bool flush_staged;
    struct prng rng;
    int64_t now_ms;
};

static void open_store(struct suite_fixture *w)
{
    const struct store_config config = {.group = w->group,
                                        .kv = w->engine.kv,
                                        .mem = &w->mem,
                                        .read_cache = &w->read_cache,
                                        .part_keys_max = w->part_keys};
    bool found;

    w->store = store_open(&config, &found);
    assert_int_equal(found, w->has_base);
}

static struct suite_fixture *suite_fixture_new(const struct suite_engine *engine, uint64_t seed)
{
    struct suite_fixture *w = calloc(1, sizeof *w);

    w->engine = *engine;
    w->engine.open(&w->engine);
    w->mem = mem_for_test();
    w->group.v = 3;
    w->rng = prng_seed(seed);
    w->now_ms = 1000;
    w->queue = malloc(QUEUE_MAX * sizeof *w->queue);
    open_store(w);
    return w;
}

static void suite_fixture_free(struct suite_fixture *w)
{
    store_free(w->store);
    assert_int_equal(w->mem.used, 0);
    assert_int_equal(w->read_cache.bytes, 0);
    w->engine.close(&w->engine);
    free(w->queue);
    free(w);
}

static int run_engine_job(struct suite_fixture *w, struct kv_job *job)
{
    return w->engine.run(&w->engine, job);
}

/* A job that does all its work and then fails, so that its transaction is rolled back. */
struct failing_job {
    struct kv_job kv;
    struct kv_job *inner;
};

static int run_failing(struct kv_job *kv, struct kv_txn *txn)
{
    struct failing_job *f = (struct failing_job *)kv;

    assert_int_equal(f->inner->run(f->inner, txn), 0);
    return ENOSPC;
}

static void fail_job(struct suite_fixture *w, struct store *s, struct kv_job *job)
{
    struct failing_job f = {{.run = run_failing, .writes = job->writes, .ops = job->ops}, job};

    assert_int_equal(run_engine_job(w, &f.kv), ENOSPC);
    store_job_done(s, job, ENOSPC);
}

static void do_job(struct suite_fixture *w, struct store *s, struct kv_job *job)
{
    assert_non_null(job);
    assert_int_equal(run_engine_job(w, job), 0);
    store_job_done(s, job, 0);
}

static struct store_base base_of(const struct model *m)
{
    return (struct store_base){{m->index}, {m->index / 100}, BYTES_OF("members")};
}

static void check_base(const struct suite_fixture *w)
{
    const struct store_base base = store_checkpoint_base(w->store);

    assert_int_equal(base.index.v, w->base.index);
    assert_int_equal(base.term.v, w->base.index / 100);
    assert_int_equal(base.extra.len, w->has_base ? 7 : 0);
}

/* ---- applying operations to both the store and the model ---- */

static struct model_op random_op(struct suite_fixture *w, uint64_t index)
{
    struct prng *rng = &w->rng;
    struct model_op op = {.index = index, .key = (uint32_t)prng_below(rng, KEYS)};
    const struct model_item *c = &w->newest.cells[op.key];
    const uint64_t roll = prng_below(rng, 1000);

    op.seed = (uint32_t)prng_next(rng);
    op.len = prng_below(rng, roll % 10 == 0 ? 20000 : 100);
    if (roll % 200 == 107)
        op.len = prng_range(rng, (1 << 20) - 1, prng_chance(rng, 500) ? 1 << 20 : VALUE_LARGEST);
    if (prng_chance(rng, 400)) op.expires_at_ms = w->now_ms + (int64_t)prng_below(rng, 50);
    op.was_key = is_key(c);
    if (!is_system(op.key) && prng_chance(rng, 300))
        op.meta_len = prng_range(rng, 1, prng_chance(rng, 50) ? ITEM_META_MAX : 150);
    if (is_system(op.key)) {
        op.len = prng_below(rng, roll % 10 == 0 ? SYSTEM_VALUE_MAX + 1 : 100);
        op.expires_at_ms = 0;
        op.kind = roll < (c->exists ? 350 : 50) ? EFFECT_DELETE : EFFECT_PUT;
    } else if (roll < 4)
        op.kind = EFFECT_FLUSH;
    else if (roll < (c->exists ? 250 : 50))
        op.kind = EFFECT_DELETE;
    else if (roll < 400 && c->exists)
        op.kind = EFFECT_EXPIRY;
    else
        op.kind = roll < 500 ? EFFECT_ADD : EFFECT_PUT;
    op.is_tombstone = op.kind == EFFECT_PUT && !is_system(op.key) && roll > 900;
    return op;
}

static struct effect effect_of(const struct model_op *op)
{
    const bool has_value = op->kind == EFFECT_PUT || op->kind == EFFECT_ADD;
    const bool is_flush = op->kind == EFFECT_FLUSH;
    const int system = is_system(op->key) && !is_flush ? EFFECT_SYSTEM : 0;
    const int key_delta = op_key_count_delta(op);
    const int created = has_value && key_delta > 0 ? EFFECT_CREATED : 0;
    const int tombstoned = has_value && key_delta < 0 ? EFFECT_TOMBSTONED : 0;
    const int was_tombstone = op->kind == EFFECT_DELETE && key_delta == 0 ? EFFECT_WAS_TOMBSTONE
                                                                          : 0;

    return (struct effect){
        .kind = op->kind,
        .flags = (uint8_t)(created | tombstoned | was_tombstone | system),
        .type = !has_value         ? ITEM_NONE
                : op->is_tombstone ? ITEM_TOMBSTONE
                                   : ITEM_STRING,
        .key = is_flush ? (struct bytes){NULL, 0} : key_bytes(op->key),
        .expires_at_ms = op->expires_at_ms,
        .meta = meta_of(op->meta_len),
        .value = has_value ? value_of(op->seed, op->len) : (struct bytes){NULL, 0},
    };
}

static void stage(struct suite_fixture *w, struct model_op op)
{
    const struct effect e = effect_of(&op);

    assert_true(w->queued < QUEUE_MAX);
    store_stage(w->store, (struct log_index){op.index}, &e);
    w->queue[w->queued++] = op;
    model_apply_op(&w->newest, &op);
    w->newest.cells[op.key].staged = true;
    if (op.kind == EFFECT_FLUSH) w->flush_staged = true;
}

/* Recomputes the model's newest state from the committed state and the staged
 * operations. */
static void recompute_newest_model(struct suite_fixture *w)
{
    w->newest = w->committed;
    w->flush_staged = false;
    for (uint32_t i = 0; i < w->queued; i++) {
        model_apply_op(&w->newest, &w->queue[i]);
        w->newest.cells[w->queue[i].key].staged = true;
        if (w->queue[i].kind == EFFECT_FLUSH) w->flush_staged = true;
    }
}

static void commit(struct suite_fixture *w, uint64_t upto)
{
    uint32_t n = 0;

    store_commit(w->store, (struct log_index){upto});
    while (n < w->queued && w->queue[n].index <= upto)
        model_apply_op(&w->committed, &w->queue[n++]);
    memmove(w->queue, w->queue + n, (w->queued - n) * sizeof *w->queue);
    w->queued -= n;
    recompute_newest_model(w);
}

static void discard_all_staged_ops(struct suite_fixture *w)
{
    store_discard_staged(w->store);
    w->queued = 0;
    recompute_newest_model(w);
}

static void discard_staged_ops_from(struct suite_fixture *w, uint64_t from)
{
    store_discard_staged_from(w->store, (struct log_index){from});
    while (w->queued > 0 && w->queue[w->queued - 1].index >= from)
        w->queued--;
    recompute_newest_model(w);
}

static void apply(struct suite_fixture *w, struct model_op op)
{
    const struct effect e = effect_of(&op);

    store_apply(w->store, (struct log_index){op.index}, &e);
    model_apply_op(&w->committed, &op);
    recompute_newest_model(w);
}

static struct kv_job *begin_checkpoint(struct suite_fixture *w)
{
    const struct store_base base = base_of(&w->committed);

    if (!w->has_frozen) w->frozen = w->committed;
    struct kv_job *job = store_checkpoint_job(w->store, &base);
    assert_non_null(job);
    w->has_frozen = true;
    return job;
}

/* Records a completed checkpoint in the model, and sets a random limit for the read
 * cache. */
static void end_checkpoint(struct suite_fixture *w)
{
    static const uint64_t limits[] = {0, 64 << 10, 4 << 20, 64 << 20};

    w->base = w->frozen;
    w->has_frozen = false;
    w->has_base = true;
    w->read_cache.bytes_max = limits[prng_below(&w->rng, 4)];
    if (prng_chance(&w->rng, 300)) store_trim_memory(w->store);
}

static void checkpoint(struct suite_fixture *w)
{
    do_job(w, w->store, begin_checkpoint(w));
    end_checkpoint(w);
}

static void thaw(struct suite_fixture *w)
{
    store_thaw(w->store);
    w->has_frozen = false;
}

/* Simulates a crash, which loses all changes since the last checkpoint. A real server
 * would replay them from the log. */
static void crash(struct suite_fixture *w)
{
    store_free(w->store);
    w->engine.reopen(&w->engine);
    open_store(w);
    w->has_frozen = false;
    w->queued = 0;
    w->committed = w->base;
    recompute_newest_model(w);
}

static void sweep(struct suite_fixture *w, struct store *s)
{
    for (struct kv_job *job; (job = store_sweep_job(s)) != NULL;)
        do_job(w, s, job);
}

static uint64_t digest_of(struct suite_fixture *w, struct store *s, uint64_t *n)
{
    struct store_digest digest;

    do_job(w, s, store_digest_job(s, NULL, false));
    assert_true(store_digest_result(s, &digest));
    assert_int_equal(digest.index.v, store_checkpoint_base(s).index.v);
    *n = digest.keys;
    return digest.hash;
}

/* ---- comparing ---- */

/* Checks a large value that a lookup does not return, by reading the whole value and then
 * a range. */
static void assert_same_external_value(struct store *s, uint32_t k, struct bytes value)
{
    struct mem mem = mem_for_test();
    struct buf read = buf_new(&mem);
    const uint64_t from = value.len / 3, len = value.len / 2;

    store_read_value(s, key_bytes(k), 0, value.len, &read);
    assert_true(bytes_equal(buf_bytes(&read), value));
    read.len = 0;
    store_read_value(s, key_bytes(k), from, len, &read);
    assert_true(bytes_equal(buf_bytes(&read), (struct bytes){value.at + from, len}));
    buf_free(&read);
}

static void assert_item_matches_model(struct store *s, uint32_t k, const struct model_item *c,
                                      const struct item *item)
{
    const struct bytes value = value_of(c->seed, c->len);

    assert_int_equal(item->type, c->is_tombstone ? ITEM_TOMBSTONE : ITEM_STRING);
    assert_int_equal(item->expires_at_ms, c->expires_at_ms);
    assert_int_equal(item->changed_at_index.v, c->changed_at_index);
    assert_true(bytes_equal(item->meta, meta_of(c->meta_len)));
    assert_int_equal(item->value.len, value.len);
    if (item->value.at != NULL || value.len == 0)
        assert_true(bytes_equal(item->value, value));
    else
        assert_same_external_value(s, k, value);
}

static void assert_lookups_match_model(struct store *s, const struct model *m)
{
    for (uint32_t k = 0; k < KEYS; k++) {
        struct item item;
        assert_int_equal(is_system(k) ? store_find_system_item(s, key_bytes(k), &item)
                                      : store_find(s, key_bytes(k), &item),
                         m->cells[k].exists);
        if (m->cells[k].exists) assert_item_matches_model(s, k, &m->cells[k], &item);
    }
    assert_int_equal(store_key_count(s), m->n_keys);
    assert_int_equal(store_system_item_count(s), m->n_system_items);
}

static void assert_key_range_matches_model(struct store *s, const struct model *m, uint32_t first,
                                           uint32_t end, struct key_position from)
{
    uint32_t skip = 0;

    for (uint32_t k = first; k < end; k++) {
        struct key_position position;
        struct bytes key;
        struct item item;

        if (!is_key(&m->cells[k])) continue;
        assert_true(store_next_key(s, from, skip, &position, &key, &item));
        assert_int_equal(position.v, keys[k].position);
        assert_true(bytes_equal(key, key_bytes(k)));
        assert_item_matches_model(s, k, &m->cells[k], &item);
        skip = position.v == from.v ? skip + 1 : 1;
        from = position;
    }
    struct key_position position;
    struct bytes key;
    struct item item;
    assert_false(store_next_key(s, from, skip, &position, &key, &item));
}

static void assert_iteration_matches_model(struct store *s, const struct model *m)
{
    assert_key_range_matches_model(s, m, 0, USER_KEYS, (struct key_position){0});
    assert_key_range_matches_model(s, m, USER_KEYS, KEYS, system_kind_start(0));
}

/* Checks that the storage engine holds exactly the records of the last checkpoint and no
 * leaked data. */
static void assert_engine_matches_model(struct suite_fixture *w)
{
    const struct kv kv = w->engine.kv;
    struct kv_reader *r = kv.ops->reader_open(kv.engine);
    uint32_t kinds[256] = {0}, records = 0, pieces = 0, n_expiries = 0;
    struct bytes key, value;

    for (uint32_t k = 0; k < KEYS; k++) {
        const struct model_item *c = &w->base.cells[k];
        records += c->exists;
        if (c->exists && c->len > STORE_PIECE_BYTES) pieces += value_piece_count(c->len);
        if (c->exists && c->expires_at_ms > 0) n_expiries++;
    }
    bool any = kv.ops->seek(r, BYTES_OF("A"), &key, &value);
    /* An iteration may still return the records of a swept generation, but a lookup does not. */
    struct kv_reader *lookups = kv.ops->reader_open(kv.engine);
    for (; any; any = kv.ops->next(r, &key, &value))
        kinds[key.at[0]] += kv.ops->get_transient(lookups, key, &value);
    kv.ops->reader_close(kv.engine, lookups);
    assert_int_equal(kinds['R'], 1);
    /* Only the next generation number; no generation awaits sweeping. */
    assert_int_equal(kinds['G'], 1);
    assert_int_equal(kinds['D'], records);
    assert_int_equal(kinds['P'], pieces);
    assert_int_equal(kinds['T'], n_expiries);
    kv.ops->reader_close(kv.engine, r);
}

static bool is_expiry_candidate(const struct suite_fixture *w, uint32_t k)
{
    const struct model_item *c = &w->committed.cells[k];

    return c->exists && c->expires_at_ms > 0 && !w->flush_staged && !w->newest.cells[k].staged;
}

static uint32_t key_named(struct bytes key)
{
    for (uint32_t k = 0; k < KEYS; k++)
        if (bytes_equal(key_bytes(k), key)) return k;
    abort();
}

static void assert_expiry_matches_model(struct suite_fixture *w)
{
    uint32_t steps = UINT32_MAX;
    struct bytes key;
    struct wall_time next;
    int64_t earliest_ms = INT64_MAX;

    for (uint32_t k = 0; k < KEYS; k++)
        if (is_expiry_candidate(w, k) && w->committed.cells[k].expires_at_ms < earliest_ms)
            earliest_ms = w->committed.cells[k].expires_at_ms;
    const bool any = store_next_expiry_time(w->store, &next);
    if (earliest_ms < INT64_MAX) assert_true(any && next.ms <= earliest_ms);

    assert_int_equal(store_next_expired_key(w->store, (struct wall_time){w->now_ms}, &steps, &key),
                     earliest_ms <= w->now_ms);
    if (earliest_ms > w->now_ms) return;
    const uint32_t k = key_named(key);
    assert_true(is_expiry_candidate(w, k));
    assert_true(w->committed.cells[k].expires_at_ms <= w->now_ms);
}

static void assert_store_matches_model(struct suite_fixture *w)
{
    store_verify(w->store);
    assert_lookups_match_model(w->store, &w->newest);
    assert_iteration_matches_model(w->store, &w->newest);
    assert_expiry_matches_model(w);
    check_base(w);
    assert_int_equal(store_has_staged(w->store), w->queued > 0);
}

/* ---- tests ---- */

static const struct suite_engine *suite;

static uint64_t last_model_index(const struct suite_fixture *w)
{
    return w->queued > 0 ? w->queue[w->queued - 1].index : w->committed.index;
}

/* Stages the effects of one log entry, and sometimes discards them again. */
static void stage_entry(struct suite_fixture *w)
{
    const uint64_t index = last_model_index(w) + 1;

    for (uint64_t n = prng_range(&w->rng, 1, 6); n > 0; n--) {
        stage(w, random_op(w, index));
        /* The comparison searches for expired keys, which updates the store's expiry
         * state. */
        if (prng_chance(&w->rng, 20)) assert_store_matches_model(w);
        if (prng_chance(&w->rng, 20)) commit(w, prng_range(&w->rng, w->committed.index, index - 1));
    }
    if (prng_chance(&w->rng, 300)) discard_staged_ops_from(w, index);
}

/* Stages a delete for every expired key, as a leader does. */
static void stage_expiry_deletes(struct suite_fixture *w)
{
    struct bytes key;
    uint32_t left = 2 * KEYS, steps = UINT32_MAX;

    while (store_next_expired_key(w->store, (struct wall_time){w->now_ms}, &steps, &key)) {
        assert_true(left-- > 0);
        const uint32_t k = key_named(key);
        stage(w, (struct model_op){.index = last_model_index(w) + 1,
                                   .kind = EFFECT_DELETE,
                                   .key = k,
                                   .was_key = is_key(&w->newest.cells[k])});
    }
}

static void random_step(struct suite_fixture *w)
{
    struct prng *rng = &w->rng;
    const uint64_t roll = prng_below(rng, 100);

    if (roll < 45) {
        stage_entry(w);
    } else if (roll < 60) {
        commit(w, prng_range(rng, w->committed.index, last_model_index(w)));
    } else if (roll < 62) {
        discard_all_staged_ops(w);
    } else if (roll < 64) {
        discard_staged_ops_from(w,
                                prng_range(rng, w->committed.index + 1, last_model_index(w) + 1));
    } else if (roll < 82) {
        commit(w, UINT64_MAX);
        for (uint64_t n = prng_range(rng, 1, 6); n > 0; n--)
            apply(w, random_op(w, last_model_index(w) + 1));
    } else if (roll < 90) {
        w->now_ms += (int64_t)prng_below(rng, 30);
        stage_expiry_deletes(w);
    } else {
        assert_store_matches_model(w);
    }
}

static void run_random_checkpoint_job(struct suite_fixture *w)
{
    struct prng *rng = &w->rng;
    struct kv_job *job = begin_checkpoint(w);
    const uint64_t n_steps = prng_below(rng, 12);
    const uint64_t outcome = prng_below(rng, 10);

    assert_null(store_checkpoint_job(w->store, &(struct store_base){0}));
    for (uint64_t i = 0; i < n_steps; i++)
        random_step(w);
    store_renew_reader(w->store);
    assert_store_matches_model(w);
    if (outcome == 0) {
        fail_job(w, w->store, job);
        /* The checkpoint reaches the disk, but the job reports an error. */
    } else if (outcome == 1) {
        assert_int_equal(run_engine_job(w, job), 0);
        for (uint64_t i = 0; i < n_steps; i++)
            random_step(w);
        store_job_done(w->store, job, EIO);
        end_checkpoint(w);
        crash(w);
    } else {
        assert_int_equal(run_engine_job(w, job), 0);
        for (uint64_t i = 0; i < n_steps; i++)
            random_step(w);
        store_job_done(w->store, job, 0);
        end_checkpoint(w);
    }
}

static void store_matches_model_under_random_operations(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= unit_seeds(5); seed++) {
        struct suite_fixture *w = suite_fixture_new(suite, seed);
        for (int i = 0; i < suite->rounds; i++) {
            const uint64_t roll = prng_below(&w->rng, 100);

            if (roll < 6)
                run_random_checkpoint_job(w);
            else if (roll < 7)
                crash(w);
            else if (roll < 9)
                sweep(w, w->store);
            else if (roll < 11 && !w->has_frozen)
                fail_job(w, w->store, begin_checkpoint(w));
            else if (roll < 18 && w->has_frozen)
                thaw(w);
            else
                random_step(w);
        }
        assert_store_matches_model(w);
        if (w->has_frozen) checkpoint(w); /* Retry a failed checkpoint. */
        checkpoint(w);
        sweep(w, w->store);
        assert_engine_matches_model(w);
        assert_store_matches_model(w);
        suite_fixture_free(w);
    }
}

static void put(struct suite_fixture *w, uint32_t key, size_t len, int64_t expires_at_ms)
{
    apply(w, (struct model_op){.index = last_model_index(w) + 1,
                               .kind = EFFECT_PUT,
                               .key = key,
                               .seed = key + 1,
                               .len = len,
                               .expires_at_ms = expires_at_ms,
                               .was_key = is_key(&w->newest.cells[key])});
}

static void staged_changes_are_visible_and_can_be_discarded(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 1);

    for (uint32_t k = 0; k < 40; k++)
        put(w, k, 10, 0);
    checkpoint(w);
    stage(w, (struct model_op){.index = 41, .kind = EFFECT_DELETE, .key = 1, .was_key = true});
    stage(w, (struct model_op){.index = 42, .kind = EFFECT_FLUSH});
    stage(w, (struct model_op){.index = 43, .kind = EFFECT_PUT, .key = 2, .seed = 9, .len = 5});
    assert_int_equal(store_key_count(w->store), 1);
    assert_store_matches_model(w);
    checkpoint(w); /* The checkpoint contains none of the staged changes. */
    discard_all_staged_ops(w);
    assert_int_equal(store_key_count(w->store), 40);
    assert_store_matches_model(w);
    crash(w);
    assert_store_matches_model(w);
    suite_fixture_free(w);
}

/* Staging and discarding an entry thousands of times must leave no data and use no extra
 * memory. */
static void discarded_staged_entries_use_no_memory(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 14);
    struct buf large = buf_new(&w->mem);

    memset(buf_extend(&large, VALUE_LARGEST), 1, VALUE_LARGEST);
    struct block *block = block_from_buf(&large);
    for (uint32_t i = 0; i < 50; i++)
        stage(w, random_op(w, i / 5 + 1));
    const uint64_t bytes = store_memtable_bytes(w->store);
    for (int round = 0; round < 2000; round++) {
        for (uint32_t k = 0; k < 20; k++)
            stage(w, (struct model_op){.index = 11,
                                       .kind = EFFECT_PUT,
                                       .key = k,
                                       .len = 99,
                                       .was_key = is_key(&w->newest.cells[k])});
        const struct effect e = {
            .kind = EFFECT_PUT,
            .type = ITEM_STRING,
            .key = key_bytes(3),
            .value = buf_bytes(&block->bytes),
            .block = block,
        };
        store_stage(w->store, (struct log_index){11}, &e);
        assert_int_equal(block->refs, 2);
        discard_staged_ops_from(w, 11);
        assert_int_equal(block->refs, 1);
        assert_int_equal(store_memtable_bytes(w->store), bytes);
    }
    assert_store_matches_model(w);
    block_unref(block);
    suite_fixture_free(w);
}

static void flush_replaces_a_failed_checkpoint_but_keeps_its_system_items(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= unit_seeds(10); seed++) {
        struct suite_fixture *w = suite_fixture_new(suite, seed);

        for (uint32_t i = 0; i < 2 * KEYS; i++) {
            if (i == KEYS && seed % 2 == 0) checkpoint(w);
            apply(w, random_op(w, last_model_index(w) + 1));
        }
        fail_job(w, w->store, begin_checkpoint(w));
        assert_false(store_should_thaw(w->store));
        put(w, KEYS - 1, 50, 0);
        apply(w, (struct model_op){.index = last_model_index(w) + 1, .kind = EFFECT_FLUSH});
        put(w, 5, 50, 5000);
        put(w, KEYS - 2, 50, 0);
        assert_true(store_should_thaw(w->store));
        thaw(w);
        assert_store_matches_model(w);
        checkpoint(w);
        sweep(w, w->store);
        assert_engine_matches_model(w);
        crash(w);
        assert_store_matches_model(w);
        suite_fixture_free(w);
    }
}

static void delete_keys(struct suite_fixture *w, uint32_t from, uint32_t to)
{
    for (uint32_t k = from; k < to; k++)
        apply(w, (struct model_op){.index = last_model_index(w) + 1,
                                   .kind = EFFECT_DELETE,
                                   .key = k,
                                   .was_key = true});
}

static void fail_checkpoint(struct suite_fixture *w, uint32_t times)
{
    for (uint32_t i = 0; i < times; i++)
        fail_job(w, w->store, begin_checkpoint(w));
}

static void thaw_needs_a_full_disk_and_a_smaller_checkpoint(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 1);

    for (uint32_t k = 0; k < 100; k++)
        put(w, k, 5000, 5000 + k);
    store_job_done(w->store, begin_checkpoint(w), EMFILE);
    delete_keys(w, 0, 50);
    assert_false(store_should_thaw(w->store));
    fail_checkpoint(w, 1);
    assert_true(store_should_thaw(w->store));
    thaw(w);

    /* A small saving waits for more failures. */
    fail_checkpoint(w, THAW_FAILURES_MIN - 1);
    delete_keys(w, 50, 52);
    assert_false(store_should_thaw(w->store));
    fail_checkpoint(w, 1);
    assert_true(store_should_thaw(w->store));
    thaw(w);

    fail_checkpoint(w, THAW_FAILURES_MIN);
    assert_false(store_should_thaw(w->store));
    delete_keys(w, 52, 90);
    put(w, 0, 500000, 0);
    assert_false(store_should_thaw(w->store));
    assert_store_matches_model(w);
    suite_fixture_free(w);
}

static void flush_keeps_system_items_and_old_records_are_swept(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 1);

    for (uint32_t k = 0; k < USER_KEYS; k++)
        put(w, k, k % 20 == 0 ? 2 << 20 : 50, k % 3 == 0 ? 5000 + k : 0);
    for (uint32_t k = USER_KEYS; k < KEYS - 2; k++)
        put(w, k, k == USER_KEYS ? SYSTEM_VALUE_MAX : 50, 0);
    checkpoint(w);
    assert_null(store_sweep_job(w->store));
    put(w, KEYS - 2, 50, 0);
    apply(w, (struct model_op){.index = last_model_index(w) + 1, .kind = EFFECT_FLUSH});
    put(w, 5, 50, 0);
    put(w, KEYS - 1, 50, 0);
    assert_int_equal(store_key_count(w->store), 1); /* A flush does not remove system items. */
    assert_int_equal(store_system_item_count(w->store), KEYS - USER_KEYS);
    assert_store_matches_model(w);
    checkpoint(w);
    assert_store_matches_model(w);
    sweep(w, w->store);
    assert_engine_matches_model(w);
    assert_store_matches_model(w);
    crash(w);
    assert_null(store_sweep_job(w->store));
    assert_store_matches_model(w);
    suite_fixture_free(w);
}

static void expired_key_is_reported_until_deleted(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 1);
    uint32_t steps = 100;
    struct bytes key, again;
    struct wall_time at;

    assert_false(store_next_expiry_time(w->store, &at));
    for (uint32_t k = 0; k < USER_KEYS; k++)
        put(w, k, 10, 2000 + k % 7);
    assert_true(store_next_expiry_time(w->store, &at));
    assert_int_equal(at.ms, 2000);
    assert_false(store_next_expired_key(w->store, (struct wall_time){1999}, &steps, &key));
    assert_true(store_next_expired_key(w->store, (struct wall_time){2000}, &steps, &key));
    assert_true(store_next_expired_key(w->store, (struct wall_time){2000}, &steps, &again));
    assert_true(bytes_equal(key, again));
    const uint64_t n_expired = store_count_expired(w->store, (struct wall_time){2002}, 1000);
    assert_in_range(n_expired, USER_KEYS / 7 * 3, USER_KEYS / 7 * 3 + 3);

    checkpoint(w);
    assert_int_equal(store_count_expired(w->store, (struct wall_time){1999}, 1000), 0);
    assert_int_equal(store_count_expired(w->store, (struct wall_time){2002}, 1000), n_expired);
    assert_int_equal(store_count_expired(w->store, (struct wall_time){2002}, 2), 2);
    w->now_ms = 2003;
    stage_expiry_deletes(w);
    assert_store_matches_model(w);
    /* Leadership is lost and the deletes are discarded, so the keys are reported as
     * expired again. */
    discard_all_staged_ops(w);
    assert_store_matches_model(w);
    stage_expiry_deletes(w);
    commit(w, UINT64_MAX);
    assert_store_matches_model(w);

    /* After discarding, store_next_expired_key() scans the already deleted keys again, but takes at
     * most `steps` steps. */
    w->now_ms = 2004;
    stage_expiry_deletes(w);
    discard_all_staged_ops(w);
    steps = 1;
    assert_false(store_next_expired_key(w->store, (struct wall_time){2004}, &steps, &key));
    assert_int_equal(steps, 0);
    assert_true(store_next_expiry_time(w->store, &at));
    assert_true(at.ms <= 2003);
    assert_store_matches_model(w);

    checkpoint(w);
    crash(w);
    w->now_ms = 2007;
    stage_expiry_deletes(w);
    commit(w, UINT64_MAX);
    assert_int_equal(store_key_count(w->store), 0);
    assert_false(store_next_expiry_time(w->store, &at));
    suite_fixture_free(w);
}

/* ---- snapshots ---- */

struct transfer {
    struct suite_fixture *w;
    struct store *to;
    struct store_snapshot *from;
    uint64_t offset;
    bool end;
};

static const struct group_id copy_group = {4};

static struct store *open_copy(struct suite_fixture *w, bool expect)
{
    const struct store_config config = {
        .group = copy_group, .kv = w->engine.kv, .mem = &w->mem, .read_cache = &w->read_cache};
    bool found;
    struct store *s = store_open(&config, &found);

    assert_int_equal(found, expect);
    return s;
}

static struct transfer transfer_begin(struct suite_fixture *w, struct store *to)
{
    struct transfer t = {.w = w, .to = to, .from = store_snapshot_open(w->store)};

    assert_non_null(t.from);
    const struct store_base base = store_snapshot_base(t.from);
    assert_int_equal(base.index.v, w->base.index);
    store_install_begin(to, &base);
    return t;
}

/* Transfers one piece of the snapshot, and sometimes reads the piece twice. Returns false
 * after the last piece. */
static bool transfer_step(struct transfer *t)
{
    struct buf out = buf_new(&t->w->mem), again = buf_new(&t->w->mem);
    const size_t max = prng_range(&t->w->rng, 1, prng_chance(&t->w->rng, 900) ? 262144 : 40);
    bool end;

    assert_false(t->end);
    store_snapshot_read(t->from, t->offset, max, &out, &t->end);
    if (prng_chance(&t->w->rng, 300)) {
        store_snapshot_read(t->from, t->offset, max, &again, &end);
        assert_true(bytes_equal(buf_bytes(&out), buf_bytes(&again)));
        assert_int_equal(end, t->end);
    }
    assert_true(out.len == max || t->end);
    assert_int_equal(store_install_offset(t->to), t->offset);
    const enum store_install_result r = store_install_receive(t->to, buf_bytes(&out));
    assert_int_equal(r, t->end ? STORE_INSTALL_COMPLETE : STORE_INSTALL_MORE);
    t->offset += out.len;
    buf_free(&out);
    buf_free(&again);
    return !t->end;
}

static void transfer_end(struct transfer *t)
{
    store_snapshot_close(t->from);
}

static void transfer_all(struct suite_fixture *w, struct store *to)
{
    struct transfer t = transfer_begin(w, to);

    for (bool more = true; more;) {
        more = transfer_step(&t);
        for (struct kv_job *job; (job = store_install_job(to)) != NULL;) {
            assert_false(store_poll_installed(to));
            if (prng_chance(&w->rng, 200))
                fail_job(w, to, job);
            else
                do_job(w, to, job);
        }
    }
    assert_true(store_poll_installed(to));
    assert_false(store_poll_installed(to));
    transfer_end(&t);
}

static void fill_store_and_checkpoint(struct suite_fixture *w)
{
    for (int i = 0; i < 600; i++) {
        struct model_op op = random_op(w, last_model_index(w) + 1);
        if (op.kind != EFFECT_FLUSH) apply(w, op);
        if (i % 200 == 100) checkpoint(w);
    }
    put(w, USER_KEYS - 1, VALUE_LARGEST, 0);
    checkpoint(w);
}

static void installed_snapshot_equals_its_source(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 5);
    assert_null(store_snapshot_open(w->store));
    fill_store_and_checkpoint(w);
    struct store *copy = open_copy(w, false);
    uint64_t n, n_copy;

    transfer_all(w, copy);
    assert_lookups_match_model(copy, &w->base);
    assert_iteration_matches_model(copy, &w->base);
    assert_int_equal(digest_of(w, copy, &n_copy), digest_of(w, w->store, &n));
    assert_int_equal(n, n_copy);
    assert_int_equal(n, store_key_count(w->store));

    /* Install a second snapshot over the first, whose data is then swept. The copy is
     * independent of the source. */
    put(w, 3, 77, 0);
    checkpoint(w);
    assert_true(digest_of(w, w->store, &n) != digest_of(w, copy, &n_copy));
    transfer_all(w, copy);
    sweep(w, copy);
    sweep(w, w->store);
    assert_lookups_match_model(copy, &w->base);
    assert_int_equal(digest_of(w, copy, &n_copy), digest_of(w, w->store, &n));
    assert_store_matches_model(w);

    store_free(copy);
    crash(w);
    copy = open_copy(w, true);
    assert_iteration_matches_model(copy, &w->base);
    do_job(w, copy, store_drop_job(copy));
    assert_int_equal(store_key_count(copy), 0);
    sweep(w, w->store);
    store_free(copy);
    store_free(open_copy(w, false));
    assert_engine_matches_model(w);
    assert_store_matches_model(w);
    suite_fixture_free(w);
}

/* ---- a backup ---- */

static uint32_t key_index(struct bytes key)
{
    uint32_t k = 0;

    while (k < KEYS && !bytes_equal(key_bytes(k), key))
        k++;
    assert_true(k < KEYS);
    return k;
}

/* Asserts that `piece` matches the model's value at offset `at`. */
static void check_value(const struct model_item *c, uint64_t at, struct bytes piece)
{
    const struct bytes expected = value_of(c->seed, c->len);

    assert_true(at + piece.len <= expected.len);
    assert_true(piece.len == 0 || memcmp(expected.at + at, piece.at, piece.len) == 0);
}

static void check_record(struct model *m, const struct backup_record *r, uint32_t *k, uint64_t *at)
{
    switch (r->kind) {
    case BACKUP_HEAD:
        assert_int_equal(r->origin.group.v, 3);
        assert_int_equal(r->origin.index.v, m->index);
        assert_int_equal(r->origin.term.v, m->index / 100);
        return;
    case BACKUP_KEY:
        *k = key_index(r->key);
        *at = 0;
        assert_false(is_system(*k));
        assert_true(m->cells[*k].exists);
        m->cells[*k].exists = false; /* Each key may appear only once. */
        assert_int_equal(r->type, ITEM_STRING);
        assert_int_equal(r->expires_at_ms, m->cells[*k].expires_at_ms);
        assert_int_equal(r->length, m->cells[*k].len);
        break;
    case BACKUP_PIECE: break;
    /* These record kinds do not occur: the shard is not MODE multi and has only
     * strings. */
    case BACKUP_SIBLINGS:
    case BACKUP_PART: fail(); return;
    case BACKUP_TRAILER: assert_int_equal(r->n_keys, m->n_keys); return;
    }
    check_value(&m->cells[*k], *at, r->value);
    *at += r->value.len;
}

/* An export shows the checkpoint at which it was opened, whatever happens to the shard
 * afterwards. */
static void export_contains_each_checkpointed_key_exactly_once(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 11);
    assert_null(store_export_open(&w->mem, w->engine.kv, w->group));
    fill_store_and_checkpoint(w);
    struct model m = w->base;
    struct store_export *x = store_export_open(&w->mem, w->engine.kv, w->group);
    assert_int_equal(store_export_base(x).index.v, m.index);
    assert_int_equal(store_export_key_count(x), m.n_keys);
    apply(w, (struct model_op){.index = w->committed.index + 1, .kind = EFFECT_FLUSH});
    put(w, 5, 99, 0);
    checkpoint(w);
    sweep(w, w->store);

    struct backup_reader reader = {0};
    struct buf piece = buf_new(&w->mem);
    uint32_t k = 0;
    uint64_t at = 0;
    while (store_export_read(x, 1 << 20, &piece)) {
        assert_true(piece.len <= 1 << 20);
        struct bytes in = buf_bytes(&piece);
        while (in.len > 0) {
            struct backup_record record;
            size_t used = 0;
            assert_int_equal(backup_read_record(&reader, in, &record, &used), BACKUP_OK);
            check_record(&m, &record, &k, &at);
            in = (struct bytes){in.at + used, in.len - used};
        }
        piece.len = 0;
    }
    assert_true(reader.has_trailer);
    for (uint32_t i = 0; i < KEYS; i++)
        assert_true(is_system(i) || !is_key(&m.cells[i]));
    buf_free(&piece);
    store_export_close(x);
    suite_fixture_free(w);
}

/* One replica applies the whole log. The other installs a snapshot, applies the rest, and
 * checkpoints at different times. */
static void equal_logs_produce_equal_digests(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 6);
    fill_store_and_checkpoint(w);
    struct store *copy = open_copy(w, false);
    transfer_all(w, copy);

    for (int i = 0; i < 300; i++) {
        const struct model_op op = random_op(w, last_model_index(w) + 1);
        const struct effect e = effect_of(&op);
        store_apply(copy, (struct log_index){op.index}, &e);
        apply(w, op);
        if (i % 70 == 50) checkpoint(w);
    }
    checkpoint(w);
    const struct store_base base = base_of(&w->committed);
    do_job(w, copy, store_checkpoint_job(copy, &base));
    uint64_t n, n_copy;
    assert_int_equal(digest_of(w, copy, &n_copy), digest_of(w, w->store, &n));
    assert_int_equal(n, n_copy);
    store_free(copy);
    suite_fixture_free(w);
}

static void crash_during_snapshot_install_keeps_old_state(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 8);
    fill_store_and_checkpoint(w);
    struct store *copy = open_copy(w, false);
    transfer_all(w, copy);
    const struct model old_model = w->base;
    fill_store_and_checkpoint(w);

    struct transfer t = transfer_begin(w, copy);
    int batches = 0;
    while (batches < 2 && transfer_step(&t)) {
        struct kv_job *job = store_install_job(copy);
        if (job == NULL) continue;
        do_job(w, copy, job);
        batches++;
        /* The receiving store does not sweep an incoming snapshot. */
        assert_null(store_sweep_job(copy));
        sweep(w, w->store); /* Other stores do not sweep the incoming snapshot either. */
    }
    assert_int_equal(batches, 2);
    transfer_end(&t);
    assert_iteration_matches_model(copy, &old_model);
    store_free(copy);
    crash(w);

    copy = open_copy(w, true);
    assert_iteration_matches_model(copy, &old_model);
    /* Another shard's store cannot know that the transfer has ended, so it does not sweep
     * the partial snapshot. */
    assert_null(store_sweep_job(w->store));
    struct kv_job *job = store_sweep_job(copy);
    do_job(w, copy, job);
    sweep(w, copy);
    assert_iteration_matches_model(copy, &old_model);
    store_free(copy);
    suite_fixture_free(w);
}

static void snapshot_install_can_be_aborted_midway(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 9);
    fill_store_and_checkpoint(w);
    struct store *copy = open_copy(w, false);
    struct transfer t = transfer_begin(w, copy);
    struct kv_job *job = NULL;

    while (job == NULL && transfer_step(&t))
        job = store_install_job(copy);
    assert_non_null(job);
    store_install_abort(copy);
    transfer_end(&t);
    assert_int_equal(run_engine_job(w, job), 0);
    store_job_done(copy, job, 0);
    assert_false(store_poll_installed(copy));
    sweep(w, copy);
    assert_engine_matches_model(w);
    transfer_all(w, copy);
    assert_iteration_matches_model(copy, &w->base);
    store_free(copy);
    suite_fixture_free(w);
}

/* A flipped bit in any byte of a snapshot must fail the install and leave the store
 * unchanged. */
static void corrupt_snapshot_stream_is_refused(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 10);
    for (uint32_t k = 0; k < KEYS; k++)
        if (k % 6 == 0 && keys[k].len < 1000) put(w, k, 30, k % 4 == 0 && !is_system(k) ? 100 : 0);
    checkpoint(w);
    struct store *copy = open_copy(w, false);
    struct store_snapshot *from = store_snapshot_open(w->store);
    const struct store_base base = store_snapshot_base(from);
    struct buf stream = buf_new(&w->mem);
    bool end;

    store_snapshot_read(from, 0, 1 << 20, &stream, &end);
    assert_true(end);
    for (size_t at = 0; at < stream.len; at++) {
        stream.at[at] ^= (uint8_t)(1u << (at % 8));
        store_install_begin(copy, &base);
        assert_int_not_equal(store_install_receive(copy, buf_bytes(&stream)),
                             STORE_INSTALL_COMPLETE);
        assert_null(store_install_job(copy));
        stream.at[at] ^= (uint8_t)(1u << (at % 8));
    }
    struct store_base other = base;
    other.index.v++;
    store_install_begin(copy, &other);
    assert_int_equal(store_install_receive(copy, buf_bytes(&stream)), STORE_INSTALL_INVALID);
    store_install_begin(copy, &base);
    assert_int_equal(store_install_receive(copy, buf_bytes(&stream)), STORE_INSTALL_COMPLETE);
    assert_int_equal(store_install_receive(copy, BYTES_OF("x")), STORE_INSTALL_INVALID);
    store_snapshot_close(from);
    buf_free(&stream);
    store_free(copy);
    suite_fixture_free(w);
}

/* Recomputes the chain of checksums after the stream's records were modified. */
static void recompute_stream_checksums(struct buf *stream)
{
    uint64_t chain = 0;

    for (size_t at = 0; at + 4 <= stream->len;) {
        const uint32_t len = load_u32le(stream->at + at);
        chain = hash64_seed((struct bytes){stream->at + at + 4, len}, chain);
        store_u64le(stream->at + at + 4 + len, chain);
        at += 12 + (size_t)len;
    }
}

/* A modified snapshot with valid checksums must either be refused or install a state that
 * can be read. */
static void altered_snapshot_with_valid_checksums_does_not_crash(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 12);
    for (uint32_t k = 0; k < KEYS; k++)
        if (k % 5 == 0 && keys[k].len < 1000) put(w, k, 12, k % 4 == 0 && !is_system(k) ? 100 : 0);
    checkpoint(w);
    struct store *copy = open_copy(w, false);
    struct store_snapshot *from = store_snapshot_open(w->store);
    const struct store_base base = store_snapshot_base(from);
    struct buf good = buf_new(&w->mem), bad = buf_new(&w->mem);
    bool end;
    uint32_t refused = 0, tries = 0;

    store_snapshot_read(from, 0, 1 << 20, &good, &end);
    for (size_t at = 0; at < good.len; at += 12 + load_u32le(good.at + at)) {
        const uint32_t len = load_u32le(good.at + at);
        for (uint32_t i = 0; i < len; i++) {
            bad.len = 0;
            buf_put(&bad, good.at, good.len);
            bad.at[at + 4 + i] ^= (uint8_t)prng_range(&w->rng, 1, 255);
            recompute_stream_checksums(&bad);
            store_install_begin(copy, &base);
            tries++;
            if (store_install_receive(copy, buf_bytes(&bad)) == STORE_INSTALL_INVALID) {
                refused++;
                assert_null(store_install_job(copy));
                continue;
            }
            if (i % 16 == 0) do_job(w, copy, store_install_job(copy));
            struct key_position position;
            struct bytes key;
            struct item item;
            (void)store_next_key(copy, (struct key_position){0}, 1, &position, &key, &item);
        }
    }
    assert_true(refused > tries / 4);
    assert_true(refused < tries); /* Changes inside a value cannot be detected. */
    store_snapshot_close(from);
    buf_free(&good);
    buf_free(&bad);
    store_free(copy);
    suite_fixture_free(w);
}

/* ---- the storage engine alone ---- */

enum { KV_KEYS = 60, KV_READERS = 4 };

struct kv_state {
    /* The seed of each key's value, or 0 if the key does not exist. */
    uint32_t seed[KV_KEYS];
};

struct random_kv_job {
    struct kv_job kv;
    struct prng *rng;
    struct kv_state *expected;
    int error;
};

static struct bytes kv_key(uint32_t k, uint8_t scratch[KV_KEY_MAX])
{
    const size_t len = k % 7 == 0 ? KV_KEY_MAX : 2 + k % 3;

    memset(scratch, (int)k, len);
    scratch[0] = (uint8_t)('A' + k / 8); /* Make some keys prefixes of others. */
    return (struct bytes){scratch, len};
}

static int kv_order(const void *a, const void *b)
{
    uint8_t scratch_a[KV_KEY_MAX], scratch_b[KV_KEY_MAX];

    return bytes_compare(kv_key(*(const uint32_t *)a, scratch_a),
                         kv_key(*(const uint32_t *)b, scratch_b));
}

static size_t kv_len(uint32_t seed)
{
    return seed % 9 == 0 ? 0 : seed % 5000;
}

static int run_random_kv_writes(struct kv_job *kv, struct kv_txn *txn)
{
    struct random_kv_job *t = (struct random_kv_job *)kv;
    const struct kv_state start = *t->expected;
    uint8_t scratch[KV_KEY_MAX];

    for (uint32_t i = 0; i < 40; i++) {
        const uint32_t k = (uint32_t)prng_below(t->rng, KV_KEYS);
        const struct bytes key = kv_key(k, scratch);
        struct bytes value, at;

        assert_int_equal(kv->ops->txn_get(txn, key, &value), t->expected->seed[k] != 0);
        if (t->expected->seed[k] != 0) assert_int_equal(value.len, kv_len(t->expected->seed[k]));
        const bool found = kv->ops->txn_seek(txn, key, &at, &value) && bytes_equal(at, key);
        assert_int_equal(found, start.seed[k] != 0);
        if (found) assert_int_equal(value.len, kv_len(start.seed[k]));
        t->expected->seed[k] = prng_chance(t->rng, 400) ? 0
                                                        : (uint32_t)prng_range(t->rng, 1, 1 << 20);
        const int rc = t->expected->seed[k] == 0
                           ? kv->ops->remove(txn, key)
                           : kv->ops->put(
                                 txn, key,
                                 value_of(t->expected->seed[k], kv_len(t->expected->seed[k])));
        assert_int_equal(rc, 0);
    }
    return t->error;
}

static void assert_reader_matches_state(const struct kv *kv, struct kv_reader *r,
                                        const struct kv_state *expected)
{
    uint32_t sorted[KV_KEYS];
    uint8_t scratch[KV_KEY_MAX];
    struct bytes key, value;

    for (uint32_t k = 0; k < KV_KEYS; k++)
        sorted[k] = k;
    qsort(sorted, KV_KEYS, sizeof sorted[0], kv_order);
    bool any = kv->ops->seek(r, (struct bytes){(const uint8_t *)"", 1}, &key, &value);
    for (uint32_t i = 0; i < KV_KEYS; i++) {
        const uint32_t k = sorted[i];
        struct bytes got;
        assert_int_equal(kv->ops->get(r, kv_key(k, scratch), &got), expected->seed[k] != 0);
        if (expected->seed[k] == 0) continue;
        assert_true(any);
        assert_true(bytes_equal(key, kv_key(k, scratch)));
        assert_true(bytes_equal(value, value_of(expected->seed[k], kv_len(expected->seed[k]))));
        assert_true(bytes_equal(value, got));
        any = kv->ops->next(r, &key, &value);
    }
    assert_false(any);
}

static void engine_reader_sees_one_commit_until_renewed(void **state)
{
    (void)state;
    struct suite_engine e = *suite;
    struct prng rng = prng_seed(13);
    struct kv_state now = {{0}}, seen[KV_READERS] = {{{0}}};
    struct kv_reader *readers[KV_READERS];

    e.open(&e);
    for (uint32_t i = 0; i < KV_READERS; i++)
        readers[i] = e.kv.ops->reader_open(e.kv.engine);
    for (int round = 0; round < 200; round++) {
        const struct kv_state before = now;
        struct random_kv_job t = {
            {.run = run_random_kv_writes, .writes = true, .ops = e.kv.ops}, &rng, &now, 0};

        if (round % 5 == 4) t.error = ECANCELED;
        assert_int_equal(e.run(&e, &t.kv), t.error);
        if (t.error != 0) now = before;
        const uint32_t i = (uint32_t)prng_below(&rng, KV_READERS);
        if (prng_chance(&rng, 300)) {
            e.kv.ops->reader_close(e.kv.engine, readers[i]);
            readers[i] = e.kv.ops->reader_open(e.kv.engine);
        } else {
            e.kv.ops->reader_renew(e.kv.engine, readers[i]);
        }
        seen[i] = now;
        for (uint32_t r = 0; r < KV_READERS; r++)
            assert_reader_matches_state(&e.kv, readers[r], &seen[r]);
    }
    for (uint32_t i = 0; i < KV_READERS; i++)
        e.kv.ops->reader_close(e.kv.engine, readers[i]);
    e.reopen(&e);
    struct kv_reader *r = e.kv.ops->reader_open(e.kv.engine);
    assert_reader_matches_state(&e.kv, r, &now);
    e.kv.ops->reader_close(e.kv.engine, r);
    e.close(&e);
}

/* ---- checkpoints in parts ---- */

enum { PART_OPS = 300 };

static bool checkpoint_is_partial(const struct suite_fixture *w)
{
    struct term term;
    const struct log_index at = store_partial_checkpoint_index(w->store, &term);

    if (at.v != 0) {
        assert_int_equal(at.v, w->frozen.index);
        assert_null(store_snapshot_open(w->store));
        assert_null(store_digest_job(w->store, NULL, false));
    }
    return at.v != 0;
}

/* Writes one more part of a checkpoint, which sometimes fails. Returns false once the
 * checkpoint is complete. */
static bool write_part(struct suite_fixture *w)
{
    struct kv_job *job = begin_checkpoint(w);

    assert_true(store_checkpoint_needs_parts(w->store));
    if (prng_chance(&w->rng, 200)) {
        fail_job(w, w->store, job);
        return true;
    }
    do_job(w, w->store, job);
    store_renew_reader(w->store);
    const bool more = checkpoint_is_partial(w);
    if (!more) end_checkpoint(w);
    assert_store_matches_model(w);
    return more;
}

static void apply_random_ops_without_flush(struct suite_fixture *w, struct model_op *log,
                                           uint32_t n)
{
    for (uint32_t i = 0; i < n; i++) {
        do
            log[i] = random_op(w, last_model_index(w) + 1);
        while (log[i].kind == EFFECT_FLUSH);
        apply(w, log[i]);
    }
}

/* A partial checkpoint must not be visible, and replaying the log after a crash must give
 * the correct state. */
static void multi_part_checkpoint_survives_crash_after_any_part(void **state)
{
    (void)state;
    struct model_op *log = calloc(PART_OPS, sizeof *log);

    for (uint64_t seed = 1; seed <= unit_seeds(20); seed++) {
        struct suite_fixture *w = suite_fixture_new(suite, 100 + seed);
        apply_random_ops_without_flush(w, log, PART_OPS);
        checkpoint(w);
        store_free(w->store);
        w->part_keys = 7;
        open_store(w);

        apply_random_ops_without_flush(w, log, PART_OPS);
        uint64_t parts = prng_range(&w->rng, 1, 6);
        while (write_part(w) && --parts > 0)
            apply(w, random_op(w, last_model_index(w) + 1));
        if (checkpoint_is_partial(w) && seed % 2 == 0) {
            fail_checkpoint(w, 1);
            thaw(w);
            assert_store_matches_model(w);
            do_job(w, w->store, begin_checkpoint(w));
        } else if (checkpoint_is_partial(w)) {
            crash(w);
            for (uint32_t i = 0; i < PART_OPS; i++)
                apply(w, log[i]);
            assert_store_matches_model(w);
        }
        w->frozen = w->committed;
        while (write_part(w))
            continue;
        sweep(w, w->store);
        assert_engine_matches_model(w);
        suite_fixture_free(w);
    }
    free(log);
}

static void thaw_keeps_a_checkpoint_that_committed_despite_its_error(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 1);

    put(w, 0, 50, 0);
    checkpoint(w);
    store_free(w->store);
    w->part_keys = 7;
    open_store(w);
    put(w, 1, 50, 0);
    struct kv_job *job = begin_checkpoint(w);
    assert_int_equal(run_engine_job(w, job), 0);
    store_job_done(w->store, job, ENOSPC);
    delete_keys(w, 1, 2);
    for (uint32_t k = 2; k < 50; k++)
        put(w, k, 50, 0);
    thaw(w);
    checkpoint(w);
    assert_false(checkpoint_is_partial(w));
    crash(w);
    assert_store_matches_model(w);
    assert_engine_matches_model(w);
    suite_fixture_free(w);
}

static void memtable_and_read_cache_release_memory(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 11);

    const uint64_t empty = store_memtable_bytes(w->store);
    w->read_cache.bytes_max = 64 << 20;
    for (uint32_t i = 0, k = 0; i < 30000; k = (k + 1) % KEYS) {
        if (keys[k].len > 100) continue;
        /* Most versions differ in size from the previous version of their key. */
        put(w, k, 1000 + i / 100, 0);
        i++;
    }
    const uint64_t full = store_memtable_bytes(w->store);
    assert_true(full > KEYS / 2 * 1000);
    assert_true(full < KEYS * 1600);
    /* The memory of replaced versions has been reclaimed. */
    assert_true(w->mem.used < 2 * full);
    checkpoint(w);
    assert_true(store_memtable_bytes(w->store) <= empty);

    /* Checkpointed versions stay in the read cache, and are evicted in steps when its
     * limit falls. */
    assert_true(store_read_cache_bytes(w->store) > KEYS / 2 * 1000);
    w->read_cache.bytes_max = 0;
    while (store_read_cache_bytes(w->store) > 0) {
        store_trim_memory(w->store);
        assert_lookups_match_model(w->store, &w->committed);
    }
    for (int i = 0; i < 100; i++)
        store_commit(w->store, (struct log_index){UINT64_MAX});
    assert_true(w->mem.used < 64 << 10);
    suite_fixture_free(w);
}

/* Memory must not grow even though some staged entries are always waiting for their
 * commit. */
static void memory_stays_flat_with_continuously_staged_entries(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 13);
    uint64_t used = 0;

    for (uint64_t i = 1; i <= 20000; i++) {
        stage(w, (struct model_op){.index = i,
                                   .kind = EFFECT_PUT,
                                   .key = (uint32_t)(i % 20),
                                   .len = 1000,
                                   .was_key = i > 20});
        if (i > 10) commit(w, i - 10);
        if (i == 1000) used = w->mem.used;
    }
    assert_true(w->mem.used <= used + (64 << 10));
    suite_fixture_free(w);
}

/* Overwriting a key must not change a version that a checkpoint is writing or has written
 * (invariant S9 of store_state.h). */
static void overwriting_key_does_not_grow_memtable(void **state)
{
    (void)state;
    struct suite_fixture *w = suite_fixture_new(suite, 12);

    for (uint32_t i = 0; i < 1000; i++)
        put(w, i % 20, 1000, 0);
    const uint64_t full = store_memtable_bytes(w->store);
    for (uint32_t i = 0; i < 1000; i++)
        put(w, i % 20, 1000, 0);
    assert_int_equal(store_memtable_bytes(w->store), full);

    struct kv_job *job = begin_checkpoint(w);
    for (uint32_t i = 0; i < 40; i++)
        put(w, i % 20, 1000, 0);
    assert_store_matches_model(w);
    do_job(w, w->store, job);
    end_checkpoint(w);
    assert_engine_matches_model(w);
    put(w, 0, 1000, 0);
    assert_store_matches_model(w);
    suite_fixture_free(w);
}

static int setup(void **state)
{
    (void)state;
    make_keys();
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    free_keys();
    return 0;
}

int suite_run(const struct suite_engine *engine, const char *name)
{
    suite = engine;
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(engine_reader_sees_one_commit_until_renewed),
        cmocka_unit_test(store_matches_model_under_random_operations),
        cmocka_unit_test(staged_changes_are_visible_and_can_be_discarded),
        cmocka_unit_test(discarded_staged_entries_use_no_memory),
        cmocka_unit_test(flush_replaces_a_failed_checkpoint_but_keeps_its_system_items),
        cmocka_unit_test(thaw_needs_a_full_disk_and_a_smaller_checkpoint),
        cmocka_unit_test(thaw_keeps_a_checkpoint_that_committed_despite_its_error),
        cmocka_unit_test(flush_keeps_system_items_and_old_records_are_swept),
        cmocka_unit_test(expired_key_is_reported_until_deleted),
        cmocka_unit_test(installed_snapshot_equals_its_source),
        cmocka_unit_test(export_contains_each_checkpointed_key_exactly_once),
        cmocka_unit_test(equal_logs_produce_equal_digests),
        cmocka_unit_test(crash_during_snapshot_install_keeps_old_state),
        cmocka_unit_test(snapshot_install_can_be_aborted_midway),
        cmocka_unit_test(corrupt_snapshot_stream_is_refused),
        cmocka_unit_test(altered_snapshot_with_valid_checksums_does_not_crash),
        cmocka_unit_test(multi_part_checkpoint_survives_crash_after_any_part),
        cmocka_unit_test(memtable_and_read_cache_release_memory),
        cmocka_unit_test(memory_stays_flat_with_continuously_staged_entries),
        cmocka_unit_test(overwriting_key_does_not_grow_memtable),
    };
    return cmocka_run_group_tests_name(name, tests, setup, teardown);
}
