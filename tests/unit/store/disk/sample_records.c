/* SPDX-License-Identifier: Apache-2.0 */
/* Writes and checks the sample records. See sample_records.h. */
#include "store/disk/sample_records.h"

#include "unit.h"

#include "base/prng.h"
#include "store/lost_ranges.h"
#include "store/salvage/engine_copy.h"

/* Round 0 has more than 2 MB, so the RocksDB engine ingests that round as a table file. */
enum { VALUE_BYTES_MAX = 1200, SHARDS = 2, OBSOLETE_RECORDS = 50, CHANGED_PART = 23 };

static uint32_t gen_of_shard(uint32_t shard)
{
    return 1 + 2 * shard;
}

static uint32_t gen_of(uint32_t n)
{
    return gen_of_shard(n / (SAMPLE_RECORDS / SHARDS));
}

static uint64_t sample_position(uint32_t n)
{
    return (n + UINT64_C(1)) * ((UINT64_C(1) << KEY_POSITION_BITS) / (SAMPLE_RECORDS + 1));
}

static struct engine_key sample_key_in_generation(uint32_t gen, uint32_t n)
{
    uint8_t suffix[sizeof n];
    const struct bytes name = {suffix, sizeof suffix};
    struct engine_key key;

    store_u32be(suffix, n);
    if (n % 8 == 6)
        engine_key_for_piece(&key, gen, sample_position(n), name, 0);
    else if (n % 8 == 7)
        engine_key_for_expiry(&key, gen, 1000 + n, sample_position(n), name);
    else
        engine_key_for_item(&key, gen, sample_position(n), name);
    return key;
}

struct engine_key sample_key(uint32_t n)
{
    return sample_key_in_generation(gen_of(n), n);
}

/* Returns the last of the first `rounds` rounds that has changed record `n`. */
static uint32_t last_changed_round(uint32_t n, uint32_t rounds)
{
    return n % CHANGED_PART < rounds ? n % CHANGED_PART : 0;
}

static bool exists(uint32_t n, uint32_t rounds)
{
    return last_changed_round(n, rounds) == 0 || n % 3 != 0;
}

static struct bytes value_of(uint32_t n, uint32_t rounds, uint8_t scratch[VALUE_BYTES_MAX])
{
    struct prng prng = prng_seed((uint64_t)n * SAMPLE_ROUNDS + last_changed_round(n, rounds));

    memset(scratch, 'v', VALUE_BYTES_MAX);
    store_u64le(scratch + 1, prng_next(&prng)); /* No real item starts with a zero byte. */
    return (struct bytes){scratch, n % 8 == 7 ? 0 : prng_range(&prng, 400, VALUE_BYTES_MAX)};
}

static struct bytes root_of(uint32_t shard, uint32_t rounds)
{
    static uint8_t scratch[ROOT_RECORD_BYTES_MAX];
    struct root_record root = {.index = {rounds}, .term = {1}, .gen = gen_of_shard(shard)};

    for (uint32_t n = 0; n < SAMPLE_RECORDS; n++)
        root.keys += gen_of(n) == root.gen && n % 8 < 6 && exists(n, rounds);
    return (struct bytes){scratch, root_record_encode(&root, scratch)};
}

/* ---- writing ---- */

struct round_job {
    struct kv_job job;
    uint32_t round;
};

static void put(const struct kv_job *job, struct kv_txn *txn, struct engine_key key,
                struct bytes value)
{
    assert_int_equal(job->ops->put(txn, engine_key_bytes(&key), value), 0);
}

static int write_round(struct kv_job *job, struct kv_txn *txn)
{
    const uint32_t round = ((struct round_job *)(void *)job)->round;
    uint8_t scratch[VALUE_BYTES_MAX];
    struct engine_key key;

    if (round == 0) assert_int_equal(job->ops->put(txn, BYTES_OF("I"), SAMPLE_IDENTITY), 0);
    for (uint32_t n = 0; round == 0 && n < OBSOLETE_RECORDS; n++)
        put(job, txn, sample_key_in_generation(SAMPLE_OBSOLETE_GEN, n), BYTES_OF("obsolete"));
    for (uint32_t shard = 0; shard < SHARDS; shard++) {
        engine_key_for_root(&key, (struct group_id){shard + 1});
        put(job, txn, key, root_of(shard, round + 1));
    }
    for (uint32_t n = 0; n < SAMPLE_RECORDS; n++) {
        if (last_changed_round(n, round + 1) != round) continue;
        key = sample_key(n);
        if (exists(n, round + 1))
            put(job, txn, key, value_of(n, round + 1, scratch));
        else
            assert_int_equal(job->ops->remove(txn, engine_key_bytes(&key)), 0);
    }
    for (const char *kind = "DPT"; round == SAMPLE_ROUNDS - 1 && *kind != 0; kind++) {
        engine_key_for_prefix(&key, *kind, SAMPLE_OBSOLETE_GEN);
        assert_int_equal(job->ops->remove_prefix(txn, engine_key_bytes(&key)), 0);
    }
    return 0;
}

void sample_write(struct kv kv, int (*run)(void *engine, struct kv_job *job), uint32_t first,
                  uint32_t end)
{
    for (uint32_t round = first; round < end; round++) {
        struct round_job j = {{.run = write_round, .writes = true, .ops = kv.ops}, round};
        assert_int_equal(run(kv.engine, &j.job), 0);
    }
}

/* ---- checking ---- */

struct sample_checker {
    const struct kv_ops *ops;
    struct kv_reader *reader;
    uint32_t rounds;
    struct sample_result result;
};

static void expect_in_lost_range(const struct sample_checker *c, uint32_t n)
{
    const bool needs_position = sample_key(n).at[0] == 'D';
    struct bytes list = BYTES_OF("");
    struct lost_range r;
    struct engine_key key;

    engine_key_for_prefix(&key, 'U', gen_of(n));
    (void)c->ops->get(c->reader, engine_key_bytes(&key), &list);
    for (struct cursor in = cursor_of(list); get_u64(&in, &r.first) && get_u64(&in, &r.last);)
        if (!needs_position || (r.first <= sample_position(n) && sample_position(n) <= r.last))
            return;
    fail_msg("record %u is missing, and no lost range covers it", n);
}

static void expect_record(const struct sample_checker *c, uint32_t n, struct bytes value)
{
    uint8_t scratch[VALUE_BYTES_MAX];

    if (kv_is_corrupt(value)) return;
    if (!exists(n, c->rounds)) fail_msg("the deleted record %u has returned", n);
    if (!bytes_equal(value, value_of(n, c->rounds, scratch)))
        fail_msg("record %u has a wrong value", n);
}

static void check_lookups(struct sample_checker *c)
{
    struct bytes value;

    for (uint32_t n = 0; n < SAMPLE_RECORDS; n++) {
        const struct engine_key key = sample_key(n);
        if (c->ops->get(c->reader, engine_key_bytes(&key), &value)) {
            expect_record(c, n, value);
            c->result.corrupt += kv_is_corrupt(value);
        } else if (exists(n, c->rounds)) {
            expect_in_lost_range(c, n);
            c->result.lost++;
        }
        c->ops->release(c->reader, NULL, 0);
    }
}

static void check_iteration(const struct sample_checker *c, char kind, uint32_t gen)
{
    struct bytes key, value;
    struct engine_key prefix;

    engine_key_for_prefix(&prefix, kind, gen);
    bool more = c->ops->seek_in(c->reader, engine_key_bytes(&prefix), prefix.len, &key, &value);
    for (uint32_t n = 0; n < SAMPLE_RECORDS; n++) {
        const struct engine_key wanted = sample_key(n);
        if (more && c->ops->last_check(c->reader) == KV_KEY_LOST) return;
        if (!engine_key_has_prefix(engine_key_bytes(&wanted), kind, gen)) continue;
        if (more && bytes_equal(key, engine_key_bytes(&wanted))) {
            expect_record(c, n, value);
            c->ops->release(c->reader, NULL, 0);
            more = c->ops->next(c->reader, &key, &value);
        } else if (exists(n, c->rounds)) {
            expect_in_lost_range(c, n);
        }
    }
    if (more && c->ops->last_check(c->reader) != KV_KEY_LOST)
        fail_msg("generation %u has an unexpected key of the kind %c", gen, kind);
}

static void check_obsolete_records_are_deleted(const struct sample_checker *c)
{
    struct bytes value;

    for (uint32_t n = 0; n < OBSOLETE_RECORDS; n++) {
        const struct engine_key key = sample_key_in_generation(SAMPLE_OBSOLETE_GEN, n);
        if (c->ops->get(c->reader, engine_key_bytes(&key), &value) && !kv_is_corrupt(value))
            fail_msg("the obsolete record %u has returned", n);
    }
}

static void check_roots(struct sample_checker *c)
{
    struct bytes value;
    struct engine_key key;

    for (uint32_t shard = 0; shard < SHARDS; shard++) {
        engine_key_for_root(&key, (struct group_id){shard + 1});
        assert_true(c->ops->get(c->reader, engine_key_bytes(&key), &value));
        assert_true(bytes_equal(value, root_of(shard, c->rounds)));
    }
}

struct sample_result sample_check(struct kv kv, uint32_t rounds)
{
    struct sample_checker c = {
        .ops = kv.ops, .reader = kv.ops->reader_open(kv.engine), .rounds = rounds};
    struct bytes key, value;

    assert_true(kv.ops->get(c.reader, BYTES_OF("I"), &value));
    assert_true(bytes_equal(value, SAMPLE_IDENTITY));
    c.result.was_replaced = engine_was_replaced(kv.ops, c.reader);
    if (c.result.was_replaced) {
        for (const char *kind = "DPRT"; *kind != 0; kind++)
            assert_false(kv.ops->seek_in(c.reader, (struct bytes){(const uint8_t *)kind, 1}, 1,
                                         &key, &value));
    } else {
        check_roots(&c);
        check_lookups(&c);
        for (const char *kind = "DPT"; *kind != 0; kind++)
            for (uint32_t shard = 0; shard < SHARDS; shard++)
                check_iteration(&c, *kind, gen_of_shard(shard));
        if (rounds == SAMPLE_ROUNDS) check_obsolete_records_are_deleted(&c);
    }
    kv.ops->reader_close(kv.engine, c.reader);
    return c.result;
}

void sample_expect_intact(struct kv kv, uint32_t rounds)
{
    const struct sample_result result = sample_check(kv, rounds);

    assert_false(result.was_replaced);
    assert_int_equal(result.corrupt + result.lost, 0);
    assert_false(lost_ranges_exist(kv));
}
