/* SPDX-License-Identifier: Apache-2.0 */
/* Compares the encrypted engine with a plain one, for keys that often share their header. */
#include "backup/archive/encrypted_engine.h"

#include <string.h>

#include "base/prng.h"
#include "mem_test_alloc.h"
#include "store/disk/kv_memory.h"
#include "store/disk/record.h"
#include "unit.h"

#define SECRET "confidential"

static struct bytes random_key(struct prng *p, struct engine_key *k)
{
    const uint8_t text[] = {
        (uint8_t)prng_below(p, 6), 'c', 'o', 'n', 'f', 'i', 'd', 'e', 'n', 't', 'i', 'a', 'l', 0};
    const struct bytes name = {text, prng_chance(p, 200) ? prng_below(p, 2)
                                                         : sizeof text - prng_below(p, 2)};
    const uint64_t position = prng_below(p, 8), kind = prng_below(p, 4);

    if (kind == 0) engine_key_for_item(k, 1, position, name);
    if (kind == 1) engine_key_for_piece(k, 1, position, name, (uint32_t)prng_below(p, 3));
    if (kind == 2) engine_key_for_expiry(k, 1, (int64_t)prng_range(p, 1, 2), position, name);
    if (kind == 3) engine_key_for_root(k, (struct group_id){(uint32_t)position});
    return engine_key_bytes(k);
}

/* Both engines run the same job, and must read the same bytes in it. */
struct random_job {
    struct kv_job job;
    struct prng prng;
    struct buf read;
};

static int write_randomly(struct kv_job *job, struct kv_txn *txn)
{
    struct random_job *j = (struct random_job *)job;
    struct engine_key storage;
    struct bytes value;

    for (int i = 0; i < 50; i++) {
        const struct bytes key = random_key(&j->prng, &storage);
        if (job->ops->txn_get(txn, key, &value)) buf_put_blob(&j->read, value);
        value = (struct bytes){(const uint8_t *)SECRET SECRET,
                               prng_below(&j->prng, 2 * sizeof SECRET - 1)};
        assert_int_equal(prng_chance(&j->prng, 300) ? job->ops->remove(txn, key)
                                                    : job->ops->put(txn, key, value),
                         0);
    }
    return 0;
}

static void read_randomly(struct kv kv, struct random_job *j)
{
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);
    struct engine_key storage;
    struct bytes key, value;

    for (int i = 0; i < 10; i++) {
        const struct bytes from = random_key(&j->prng, &storage);
        if (kv.ops->get(reader, from, &value)) buf_put_blob(&j->read, value);
        for (bool more = kv.ops->seek_in(reader, from, (uint32_t)i % 2, &key, &value); more;
             more = kv.ops->next(reader, &key, &value)) {
            buf_put_blob(&j->read, key);
            buf_put_blob(&j->read, value);
            kv.ops->release(reader, NULL, 0);
        }
    }
    kv.ops->reader_close(kv.engine, reader);
}

static bool has_secret(struct kv kv)
{
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);
    struct bytes key, value;
    bool is_found = false;

    for (bool more = kv.ops->seek_in(reader, BYTES_OF("A"), 0, &key, &value); more;
         more = kv.ops->next(reader, &key, &value))
        is_found |= memmem(key.at, key.len, SECRET, strlen(SECRET)) != NULL ||
                    memmem(value.at, value.len, SECRET, strlen(SECRET)) != NULL;
    kv.ops->reader_close(kv.engine, reader);
    return is_found;
}

static int run_in_memory(void *engine, struct kv_job *job)
{
    return kv_memory_run_job(engine, job, 0);
}

static void reads_match_a_plain_engine_and_no_record_is_readable(void **state)
{
    struct mem mem = mem_for_test();
    struct kv_memory *plain = kv_memory_new(&mem), *inner = kv_memory_new(&mem);
    struct encrypted_engine *e = encrypted_engine_new(&mem, kv_memory_as_kv(inner), run_in_memory);
    const struct kv kvs[] = {kv_memory_as_kv(plain), encrypted_engine_as_kv(e)};
    struct random_job jobs[2];

    (void)state;
    for (uint64_t seed = 0; seed < unit_seeds(100); seed++) {
        for (int i = 0; i < 2; i++) {
            struct random_job *j = &jobs[i];
            *j = (struct random_job){
                {write_randomly, true, .ops = kvs[i].ops}, prng_seed(seed), buf_new(&mem)};
            assert_int_equal(
                i == 0 ? run_in_memory(plain, &j->job) : encrypted_engine_run_job(e, &j->job), 0);
            read_randomly(kvs[i], j);
        }
        assert_true(bytes_equal(buf_bytes(&jobs[0].read), buf_bytes(&jobs[1].read)));
        buf_free(&jobs[0].read);
        buf_free(&jobs[1].read);
    }
    assert_true(has_secret(kvs[0]));
    assert_false(has_secret(kv_memory_as_kv(inner)));
    encrypted_engine_free(e);
    kv_memory_free(plain);
    kv_memory_free(inner);
    assert_int_equal(mem.used, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(reads_match_a_plain_engine_and_no_record_is_readable),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
