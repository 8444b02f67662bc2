/* SPDX-License-Identifier: Apache-2.0 */
/* Changes each byte of each kind of stored record, and checks what the store returns. */
#include "unit.h"

#include <errno.h>
#include <string.h>

#include "data/collection/collection.h"
#include "mem_test_alloc.h"
#include "store/corruption.h"
#include "store/disk/checksum.h"
#include "store/disk/export.h"
#include "store/disk/kv_memory.h"
#include "store/disk/scrub_step.h"

enum { FIELDS = 60, LARGE_BYTES = STORE_PIECE_BYTES + 40, STREAM_BYTES = 4 << 20 };

struct rig {
    struct mem mem;
    struct kv_memory *engine;
    struct kv kv;
    struct store *store;
    uint64_t index;
};

static void run(struct rig *r, struct kv_job *job)
{
    assert_non_null(job);
    store_job_done(r->store, job, kv_memory_run(r->engine, job, 0));
}

static void reopen(struct rig *r)
{
    bool found;

    if (r->store != NULL) store_free(r->store);
    r->store = store_open(
        &(struct store_config){.group = {1}, .kv = r->kv, .mem = &r->mem}, &found);
}

static void checkpoint(struct rig *r)
{
    run(r, store_checkpoint(r->store,
                            &(struct store_base){.index = {r->index}, .term = {1}}));
    reopen(r);
}

static void put(struct rig *r, struct effect e)
{
    e.kind = EFFECT_PUT;
    if (e.type == ITEM_NONE) e.type = ITEM_STRING;
    store_apply(r->store, (struct log_index){++r->index}, &e);
}

static void put_field(struct rig *r, uint8_t number, uint8_t flags)
{
    const uint8_t field[] = {PART_FIELDS, number};

    put(r,
        (struct effect){.flags = flags,
                        .type = ITEM_HASH,
                        .key = BYTES_OF("hash"),
                        .field = {field, sizeof field},
                        .value = BYTES_OF("a value that helps to fill several pages")});
}

/* Stores a string with a TTL and metadata, a system item and a hash with several pages. */
static void rig_open(struct rig *r, bool checksums, bool large)
{
    static const uint8_t zeros[LARGE_BYTES], lock[] = {SYSTEM_LOCK, 'l'};

    *r = (struct rig){.mem = mem_for_test()};
    r->engine = kv_memory_new(&r->mem);
    r->kv = kv_memory_kv(r->engine);
    if (checksums) r->kv.ops->enable_checksums(r->kv.engine);
    reopen(r);
    put(r, (struct effect){.flags = EFFECT_CREATED,
                           .key = BYTES_OF("string"),
                           .meta = BYTES_OF("meta"),
                           .value = BYTES_OF("v"),
                           .deadline_ms = 5});
    put(r, (struct effect){.flags = EFFECT_CREATED | EFFECT_SYSTEM,
                           .key = {lock, sizeof lock}});
    for (uint32_t i = 0; i < FIELDS; i++)
        put_field(r, (uint8_t)i, i == 0 ? EFFECT_CREATED : 0);
    if (large)
        put(r, (struct effect){.flags = EFFECT_CREATED,
                               .key = BYTES_OF("large"),
                               .value = {zeros, sizeof zeros}});
    checkpoint(r);
}

static void rig_close(struct rig *r)
{
    store_free(r->store);
    kv_memory_free(r->engine);
    assert_int_equal(r->mem.used, 0);
}

/* Gets the key of the engine's record number `n`. Returns false if there is none. */
static bool key_at(struct rig *r, uint32_t n, struct ekey *out)
{
    struct kv_reader *reader = r->kv.ops->reader_open(r->kv.engine);
    struct bytes key, value;
    bool any = r->kv.ops->seek(reader, BYTES_OF("A"), &key, &value);

    for (; any && n > 0; n--)
        any = r->kv.ops->next(reader, &key, &value);
    if (any) ekey_set(out, key);
    r->kv.ops->reader_close(r->kv.engine, reader);
    return any;
}

/* Returns the hash of the last checkpoint, or 0 if the digest fails. */
static uint64_t digest(struct rig *r)
{
    struct digest d;

    run(r, store_digest(r->store, NULL, false));
    return store_digest_result(r->store, &d) ? d.hash : 0;
}

/* Returns whether a snapshot reaches its end, and appends the stream to `out`. */
static bool snapshot(struct rig *r, struct buf *out)
{
    struct store_snapshot *snap = store_snapshot_open(r->store);
    bool end = false;

    if (snap == NULL) return false;
    store_snapshot_read(snap, 0, STREAM_BYTES, out, &end);
    assert_int_equal(store_snapshot_failed(snap), !end);
    store_snapshot_close(snap);
    return end;
}

static uint32_t scrub(struct rig *r)
{
    store_scrub_start(r->store);
    while (store_is_scrubbing(r->store))
        run(r, store_scrub_job(r->store));
    return store_corruption(r->store).count;
}

static void no_changed_byte_passes_for_valid_or_for_the_old_format(void **state)
{
    (void)state;
    const struct bytes keys[] = {BYTES_OF("D-key"), BYTES_OF("P-key"), BYTES_OF("R-key")};
    const struct bytes written = BYTES_OF("\1\0the value");
    uint8_t stored[64];
    struct bytes value;

    for (size_t k = 0; k < sizeof keys / sizeof keys[0]; k++) {
        const struct bytes all = {stored, checksum_stored_bytes(keys[k], written.len)};
        const bool is_control = keys[k].at[0] == 'R';

        checksum_encode(keys[k], written, stored);
        assert_int_equal(checksum_decode(keys[k], written, &value), KV_UNCHECKED);
        for (size_t i = 0; i < all.len * UINT8_MAX; i++) {
            stored[i % all.len] ^= (uint8_t)(1 + i / all.len);
            assert_int_equal(checksum_decode(keys[k], all, &value),
                             is_control ? KV_RECOVERED : KV_CORRUPT);
            assert_true(is_control ? bytes_equal(value, written) : kv_is_corrupt(value));
            stored[i % all.len] ^= (uint8_t)(1 + i / all.len);
        }
    }
}

/* Checks the store while the record `key` has a changed byte. */
static void expect_detection(struct rig *r, const struct ekey *key, uint64_t intact)
{
    const bool is_lost = key->at[0] == 'D' || key->at[0] == 'P';
    struct buf stream = buf_new(&r->mem);

    reopen(r);
    assert_int_equal(digest(r), is_lost ? 0 : intact);
    reopen(r);
    assert_int_equal(snapshot(r, &stream), !is_lost);
    assert_int_equal(store_corruption(r->store).count, is_lost);
    reopen(r);
    if (is_lost) assert_int_equal(scrub(r), 1);
    buf_free(&stream);
}

static void every_changed_byte_of_every_record_is_detected(void **state)
{
    (void)state;
    struct ekey key;
    struct rig r;
    size_t len;

    for (int large = 0; large <= 1; large++) {
        rig_open(&r, true, large);
        const uint64_t intact = digest(&r);
        for (uint32_t n = 0; key_at(&r, n, &key); n++) {
            uint8_t *stored = kv_memory_stored(r.engine, ekey_bytes(&key), &len);
            /* Of the large value, only the short last piece is tried byte by byte. */
            if (large && (key.at[0] != 'P' || len > STORE_PIECE_BYTES)) continue;
            for (size_t i = 0; i < len; i++) {
                stored[i] ^= 1;
                expect_detection(&r, &key, intact);
                stored[i] ^= 1;
            }
        }
        rig_close(&r);
    }
}

static uint8_t *stored_item(struct rig *r, struct bytes name)
{
    struct ekey key;
    size_t len;

    ekey_data(&key, 1, key_place_of(name).v, name);
    return kv_memory_stored(r->engine, ekey_bytes(&key), &len) + len - 1;
}

static void a_key_stays_unreadable_until_it_is_replaced(void **state)
{
    (void)state;
    struct bytes key = BYTES_OF("hash"), corrupt;
    struct item item;
    struct rig r;

    rig_open(&r, true, false);
    *stored_item(&r, key) ^= 1;
    put_field(&r, FIELDS, 0);
    assert_int_equal(store_failures(r.store), 1);
    checkpoint(&r);
    *stored_item(&r, key) ^= 1;
    assert_false(store_find(r.store, key, &item));
    assert_int_equal(store_failures(r.store), 1);
    assert_true(store_is_readable(r.store, BYTES_OF("string")));

    struct store_export *x = store_export_open(&r.mem, r.kv, (struct group_id){1});
    assert_true(store_export_failed(x, &corrupt));
    store_export_close(x);
    put(&r, (struct effect){.key = key, .value = BYTES_OF("new")});
    assert_int_equal(store_corruption(r.store).count, 0);
    checkpoint(&r);
    assert_true(store_find(r.store, key, &item));
    assert_int_equal(scrub(&r), 0);
    rig_close(&r);
}

static void expiry_skips_a_corrupt_key_and_its_outdated_entry(void **state)
{
    (void)state;
    struct bytes key = BYTES_OF("string"), due;
    uint32_t steps = 10;
    struct rig r;

    rig_open(&r, true, false);
    *stored_item(&r, key) ^= 1;
    assert_false(store_due(r.store, (struct wall){10}, &steps, &due));
    assert_int_equal(store_corruption(r.store).count, 1);
    put(&r, (struct effect){.key = key, .value = BYTES_OF("no TTL")});
    checkpoint(&r);
    assert_false(store_due(r.store, (struct wall){10}, &steps, &due));
    assert_int_equal(store_ttls(r.store).keys, 0);
    rig_close(&r);
}

struct step_job {
    struct kv_job job;
    struct scrub_step step;
};

static int rewrite(struct kv_job *job, struct kv_txn *txn)
{
    return scrub_step_rewrite(&((struct step_job *)(void *)job)->step, job->ops, txn);
}

static void verify_all(struct rig *r, struct scrub_step *step)
{
    step->next = (struct ekey){.len = 1};
    assert_true(scrub_step_open(step, r->kv));
    scrub_step_verify(step, r->kv.ops);
    scrub_step_close(step, r->kv);
    assert_true(step->is_last);
}

static void adding_checksums_changes_no_data(void **state)
{
    (void)state;
    struct step_job j = {.job = {.run = rewrite, .writes = true}};
    struct rig r;

    rig_open(&r, false, false);
    struct buf before = buf_new(&r.mem), after = buf_new(&r.mem);
    j.job.ops = r.kv.ops;
    scrub_step_init(&j.step, &r.mem);
    j.step.records_max = UINT32_MAX;
    j.step.adds_checksums = true;
    verify_all(&r, &j.step);
    assert_int_equal(j.step.unchecked, j.step.records);

    /* A checkpoint comes between the two jobs of the step, and then the disk is full. */
    r.kv.ops->enable_checksums(r.kv.engine);
    put(&r, (struct effect){.key = BYTES_OF("string"), .value = BYTES_OF("newer")});
    checkpoint(&r);
    const uint64_t mixed = digest(&r);
    assert_true(snapshot(&r, &before));
    assert_int_equal(kv_memory_run(r.engine, &j.job, ENOSPC), ENOSPC);
    assert_int_equal(kv_memory_run(r.engine, &j.job, 0), 0);
    verify_all(&r, &j.step);
    assert_int_equal(j.step.unchecked, 0);
    assert_int_equal(digest(&r), mixed);
    assert_true(snapshot(&r, &after) &&
                bytes_equal(buf_bytes(&before), buf_bytes(&after)));
    buf_free(&before);
    buf_free(&after);
    scrub_step_free(&j.step, r.kv);
    rig_close(&r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(no_changed_byte_passes_for_valid_or_for_the_old_format),
        cmocka_unit_test(every_changed_byte_of_every_record_is_detected),
        cmocka_unit_test(a_key_stays_unreadable_until_it_is_replaced),
        cmocka_unit_test(expiry_skips_a_corrupt_key_and_its_outdated_entry),
        cmocka_unit_test(adding_checksums_changes_no_data),
    };

    return cmocka_run_group_tests_name("corruption", tests, NULL, NULL);
}
