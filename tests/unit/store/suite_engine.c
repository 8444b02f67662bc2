/* SPDX-License-Identifier: Apache-2.0 */
/* The test of the storage engine interface that store_suite.h runs on each engine. */
#include "suite_fixture.h"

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
    bool any = kv->ops->seek_in(r, (struct bytes){(const uint8_t *)"", 1}, 0, &key, &value);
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

void engine_reader_sees_one_commit_until_renewed(void **state)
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
