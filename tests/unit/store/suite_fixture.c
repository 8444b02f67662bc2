/* SPDX-License-Identifier: Apache-2.0 */
/* Applies operations to a store and to its model, and compares the two. See suite_fixture.h. */
#include "suite_fixture.h"

/* ---- the fixed set of test keys ---- */

struct test_key keys[KEYS];
const struct suite_engine *suite;

bool is_system(uint32_t k)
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

void make_keys(void)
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

void free_keys(void)
{
    for (uint32_t i = 0; i < KEYS; i++)
        free(keys[i].at);
}

struct bytes key_bytes(uint32_t k)
{
    return (struct bytes){keys[k].at, keys[k].len};
}

/* ---- the model ---- */

bool is_key(const struct model_item *c)
{
    return c->exists && !c->is_tombstone;
}

/* Returns by how much the operation changes the number of keys: -1, 0 or 1. */
static int op_key_count_delta(const struct model_op *op)
{
    const bool removes_key = op->kind == EFFECT_DELETE || op->is_tombstone;

    return (removes_key ? 0 : 1) - op->was_key;
}

static uint8_t value_scratch[VALUE_LARGEST];

struct bytes value_of(uint32_t seed, size_t len)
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

void open_store(struct suite_fixture *w)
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

struct suite_fixture *suite_fixture_new(const struct suite_engine *engine, uint64_t seed)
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

void suite_fixture_free(struct suite_fixture *w)
{
    store_free(w->store);
    assert_int_equal(w->mem.used, 0);
    assert_int_equal(w->read_cache.bytes, 0);
    w->engine.close(&w->engine);
    free(w->queue);
    free(w);
}

int run_engine_job(struct suite_fixture *w, struct kv_job *job)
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

void fail_job(struct suite_fixture *w, struct store *s, struct kv_job *job)
{
    struct failing_job f = {{.run = run_failing, .writes = job->writes, .ops = job->ops}, job};

    assert_int_equal(run_engine_job(w, &f.kv), ENOSPC);
    store_job_done(s, job, ENOSPC);
}

void do_job(struct suite_fixture *w, struct store *s, struct kv_job *job)
{
    assert_non_null(job);
    assert_int_equal(run_engine_job(w, job), 0);
    store_job_done(s, job, 0);
}

struct store_base base_of(const struct model *m)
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

struct model_op random_op(struct suite_fixture *w, uint64_t index)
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

struct effect effect_of(const struct model_op *op)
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

void stage(struct suite_fixture *w, struct model_op op)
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

void commit(struct suite_fixture *w, uint64_t upto)
{
    uint32_t n = 0;

    store_commit(w->store, (struct log_index){upto});
    while (n < w->queued && w->queue[n].index <= upto)
        model_apply_op(&w->committed, &w->queue[n++]);
    memmove(w->queue, w->queue + n, (w->queued - n) * sizeof *w->queue);
    w->queued -= n;
    recompute_newest_model(w);
}

void discard_all_staged_ops(struct suite_fixture *w)
{
    store_discard_staged(w->store);
    w->queued = 0;
    recompute_newest_model(w);
}

void discard_staged_ops_from(struct suite_fixture *w, uint64_t from)
{
    store_discard_staged_from(w->store, (struct log_index){from});
    while (w->queued > 0 && w->queue[w->queued - 1].index >= from)
        w->queued--;
    recompute_newest_model(w);
}

void apply(struct suite_fixture *w, struct model_op op)
{
    const struct effect e = effect_of(&op);

    store_apply(w->store, (struct log_index){op.index}, &e);
    model_apply_op(&w->committed, &op);
    recompute_newest_model(w);
}

struct kv_job *begin_checkpoint(struct suite_fixture *w)
{
    const struct store_base base = base_of(&w->committed);

    if (!w->has_frozen) w->frozen = w->committed;
    struct kv_job *job = store_checkpoint_job(w->store, &base);
    assert_non_null(job);
    w->has_frozen = true;
    return job;
}

void end_checkpoint(struct suite_fixture *w)
{
    static const uint64_t limits[] = {0, 64 << 10, 4 << 20, 64 << 20};

    w->base = w->frozen;
    w->has_frozen = false;
    w->has_base = true;
    w->read_cache.bytes_max = limits[prng_below(&w->rng, 4)];
    if (prng_chance(&w->rng, 300)) store_trim_memory(w->store);
}

void checkpoint(struct suite_fixture *w)
{
    do_job(w, w->store, begin_checkpoint(w));
    end_checkpoint(w);
}

void thaw(struct suite_fixture *w)
{
    store_thaw(w->store);
    w->has_frozen = false;
}

void crash(struct suite_fixture *w)
{
    store_free(w->store);
    w->engine.reopen(&w->engine);
    open_store(w);
    w->has_frozen = false;
    w->queued = 0;
    w->committed = w->base;
    recompute_newest_model(w);
}

void sweep(struct suite_fixture *w, struct store *s)
{
    for (struct kv_job *job; (job = store_sweep_job(s)) != NULL;)
        do_job(w, s, job);
}

uint64_t digest_of(struct suite_fixture *w, struct store *s, uint64_t *n)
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

void assert_lookups_match_model(struct store *s, const struct model *m)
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

void assert_iteration_matches_model(struct store *s, const struct model *m)
{
    assert_key_range_matches_model(s, m, 0, USER_KEYS, (struct key_position){0});
    assert_key_range_matches_model(s, m, USER_KEYS, KEYS, system_kind_start(0));
}

void assert_engine_matches_model(struct suite_fixture *w)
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
    bool any = kv.ops->seek_in(r, BYTES_OF("A"), 0, &key, &value);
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

uint32_t key_named(struct bytes key)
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

void assert_store_matches_model(struct suite_fixture *w)
{
    store_verify(w->store);
    assert_lookups_match_model(w->store, &w->newest);
    assert_iteration_matches_model(w->store, &w->newest);
    assert_expiry_matches_model(w);
    check_base(w);
    assert_int_equal(store_has_staged(w->store), w->queued > 0);
}

/* ---- writes that several tests use ---- */

uint64_t last_model_index(const struct suite_fixture *w)
{
    return w->queued > 0 ? w->queue[w->queued - 1].index : w->committed.index;
}

void put(struct suite_fixture *w, uint32_t key, size_t len, int64_t expires_at_ms)
{
    apply(w, (struct model_op){.index = last_model_index(w) + 1,
                               .kind = EFFECT_PUT,
                               .key = key,
                               .seed = key + 1,
                               .len = len,
                               .expires_at_ms = expires_at_ms,
                               .was_key = is_key(&w->newest.cells[key])});
}
