/* SPDX-License-Identifier: Apache-2.0 */
/* Changes each byte of each kind of stored record, and checks what the store returns. */
#include "unit.h"

#include <errno.h>
#include <string.h>

#include "data/collection/collection.h"
#include "mem_test_alloc.h"
#include "store/corruption.h"
#include "store/disk/checksum.h"
#include "store/disk/kv_memory.h"
#include "store/disk/scrub_step.h"
#include "store/orphan_pages.h"
#include "store/readers/export.h"

enum { FIELDS = 60, LARGE_BYTES = STORE_PIECE_BYTES + 40, STREAM_BYTES = 4 << 20 };

struct store_fixture {
    struct mem mem;
    struct kv_memory *engine;
    struct kv kv;
    struct store *store;
    uint64_t index;
};

static void run_fixture_job(struct store_fixture *r, struct kv_job *job)
{
    assert_non_null(job);
    store_job_done(r->store, job, kv_memory_run_job(r->engine, job, 0));
}

static void reopen(struct store_fixture *r)
{
    bool found;

    if (r->store != NULL) store_free(r->store);
    r->store = store_open(&(struct store_config){.group = {1}, .kv = r->kv, .mem = &r->mem},
                          &found);
}

static void checkpoint(struct store_fixture *r)
{
    run_fixture_job(
        r, store_checkpoint_job(r->store, &(struct store_base){.index = {r->index}, .term = {1}}));
    reopen(r);
}

static void apply_put_to_fixture(struct store_fixture *r, struct effect e)
{
    e.kind = EFFECT_PUT;
    if (e.type == ITEM_NONE) e.type = ITEM_STRING;
    store_apply(r->store, (struct log_index){++r->index}, &e);
}

static void put_field(struct store_fixture *r, uint8_t number, uint8_t flags)
{
    const uint8_t field[] = {PART_FIELDS, number};

    apply_put_to_fixture(
        r, (struct effect){.flags = flags,
                           .type = ITEM_HASH,
                           .key = BYTES_OF("hash"),
                           .field = {field, sizeof field},
                           .value = BYTES_OF("a value that helps to fill several pages")});
}

/* Stores a string with a TTL and metadata, a system item and a hash with several pages. */
static void store_fixture_open(struct store_fixture *r, bool checksums, bool large)
{
    static const uint8_t zeros[LARGE_BYTES], lock[] = {SYSTEM_LOCK, 'l'};

    *r = (struct store_fixture){.mem = mem_for_test()};
    r->engine = kv_memory_new(&r->mem);
    r->kv = kv_memory_as_kv(r->engine);
    if (checksums) r->kv.ops->enable_checksums(r->kv.engine);
    reopen(r);
    apply_put_to_fixture(r, (struct effect){.flags = EFFECT_CREATED,
                                            .key = BYTES_OF("string"),
                                            .meta = BYTES_OF("meta"),
                                            .value = BYTES_OF("v"),
                                            .expires_at_ms = 5});
    apply_put_to_fixture(
        r, (struct effect){.flags = EFFECT_CREATED | EFFECT_SYSTEM, .key = {lock, sizeof lock}});
    for (uint32_t i = 0; i < FIELDS; i++)
        put_field(r, (uint8_t)i, i == 0 ? EFFECT_CREATED : 0);
    if (large)
        apply_put_to_fixture(r, (struct effect){.flags = EFFECT_CREATED,
                                                .key = BYTES_OF("large"),
                                                .value = {zeros, sizeof zeros}});
    checkpoint(r);
}

static void store_fixture_close(struct store_fixture *r)
{
    store_free(r->store);
    kv_memory_free(r->engine);
    assert_int_equal(r->mem.used, 0);
}

/* Gets the key of the engine's record number `n`. Returns false if there is none. */
static bool nth_engine_key(struct store_fixture *r, uint32_t n, struct engine_key *out)
{
    struct kv_reader *reader = r->kv.ops->reader_open(r->kv.engine);
    struct bytes key, value;
    bool any = r->kv.ops->seek_in(reader, BYTES_OF("A"), 0, &key, &value);

    for (; any && n > 0; n--)
        any = r->kv.ops->next(reader, &key, &value);
    if (any) engine_key_set(out, key);
    r->kv.ops->reader_close(r->kv.engine, reader);
    return any;
}

/* Returns the hash of the last checkpoint, or 0 if the digest fails. */
static uint64_t digest(struct store_fixture *r)
{
    struct store_digest d;

    run_fixture_job(r, store_digest_job(r->store, NULL, false));
    return store_digest_result(r->store, &d) ? d.hash : 0;
}

/* Returns whether a snapshot reaches its end, and appends the stream to `out`. */
static bool read_full_snapshot(struct store_fixture *r, struct buf *out)
{
    struct store_snapshot *snap = store_snapshot_open(r->store);
    bool end = false;

    if (snap == NULL) return false;
    store_snapshot_read(snap, 0, STREAM_BYTES, out, &end);
    assert_int_equal(store_snapshot_failed(snap), !end);
    store_snapshot_close(snap);
    return end;
}

static uint32_t scrub_and_count_corrupt(struct store_fixture *r)
{
    store_scrub_start(r->store);
    while (store_is_scrubbing(r->store))
        run_fixture_job(r, store_scrub_job(r->store));
    return store_corruption_status(r->store).count;
}

static void changed_byte_never_decodes_as_valid_or_unchecked(void **state)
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
static void expect_detection(struct store_fixture *r, const struct engine_key *key,
                             uint64_t intact_digest)
{
    const bool is_lost = key->at[0] == 'D' || key->at[0] == 'P';
    struct buf stream = buf_new(&r->mem);

    reopen(r);
    assert_int_equal(digest(r), is_lost ? 0 : intact_digest);
    reopen(r);
    assert_int_equal(read_full_snapshot(r, &stream), !is_lost);
    assert_int_equal(store_corruption_status(r->store).count, is_lost);
    reopen(r);
    if (is_lost) assert_int_equal(scrub_and_count_corrupt(r), 1);
    buf_free(&stream);
}

static void every_changed_byte_of_every_record_is_detected(void **state)
{
    (void)state;
    struct engine_key key;
    struct store_fixture r;
    size_t len;

    for (int large = 0; large <= 1; large++) {
        store_fixture_open(&r, true, large);
        const uint64_t intact = digest(&r);
        for (uint32_t n = 0; nth_engine_key(&r, n, &key); n++) {
            uint8_t *stored = kv_memory_raw_record(r.engine, engine_key_bytes(&key), &len);
            /* Of the large value, only the short last piece is tried byte by byte. */
            if (large && (key.at[0] != 'P' || len > STORE_PIECE_BYTES)) continue;
            for (size_t i = 0; i < len; i++) {
                stored[i] ^= 1;
                expect_detection(&r, &key, intact);
                stored[i] ^= 1;
            }
        }
        store_fixture_close(&r);
    }
}

static uint8_t *last_byte_of_stored_item(struct store_fixture *r, struct bytes name)
{
    struct engine_key key;
    size_t len;

    engine_key_for_item(&key, 1, key_position_of(name).v, name);
    return kv_memory_raw_record(r->engine, engine_key_bytes(&key), &len) + len - 1;
}

static void corrupt_key_stays_unreadable_until_replaced(void **state)
{
    (void)state;
    struct bytes key = BYTES_OF("hash"), corrupt;
    struct item item;
    struct store_fixture r;

    store_fixture_open(&r, true, false);
    *last_byte_of_stored_item(&r, key) ^= 1;
    put_field(&r, FIELDS, 0);
    assert_int_equal(store_read_failure_count(r.store), 1);
    checkpoint(&r);
    *last_byte_of_stored_item(&r, key) ^= 1;
    assert_false(store_find(r.store, key, &item));
    assert_int_equal(store_read_failure_count(r.store), 1);
    assert_true(store_is_key_readable(r.store, BYTES_OF("string")));

    struct store_export *x = store_export_open(&r.mem, r.kv, (struct group_id){1});
    assert_true(store_export_failed(x, &corrupt));
    store_export_close(x);
    apply_put_to_fixture(&r, (struct effect){.key = key, .value = BYTES_OF("new")});
    assert_int_equal(store_corruption_status(r.store).count, 0);
    checkpoint(&r);
    assert_true(store_find(r.store, key, &item));
    assert_int_equal(scrub_and_count_corrupt(&r), 0);
    store_fixture_close(&r);
}

static void orphan_pages_count_as_corruption_until_accepted(void **state)
{
    (void)state;
    struct corruption_event event;
    struct store_fixture r;

    store_fixture_open(&r, true, false);
    store_flag_orphan_pages(r.store);
    apply_put_to_fixture(&r, (struct effect){.key = BYTES_OF("string")});
    checkpoint(&r);
    assert_int_equal(store_corruption_status(r.store).count, 1);
    assert_false(store_next_corruption_event(r.store, &event));
    assert_true(store_is_key_readable(r.store, BYTES_OF("hash")));
    store_accept_orphan_pages(r.store);
    assert_false(store_checkpoint_is_corrupt(r.store));
    apply_put_to_fixture(&r, (struct effect){.key = BYTES_OF("string")});
    checkpoint(&r);
    assert_int_equal(store_corruption_status(r.store).count, 0);
    store_fixture_close(&r);
}

static void expiry_skips_a_corrupt_key_and_its_outdated_entry(void **state)
{
    (void)state;
    struct bytes key = BYTES_OF("string"), expired;
    uint32_t steps = 10;
    struct store_fixture r;

    store_fixture_open(&r, true, false);
    *last_byte_of_stored_item(&r, key) ^= 1;
    assert_false(store_next_expired_key(r.store, (struct wall_time){10}, &steps, &expired));
    assert_int_equal(store_corruption_status(r.store).count, 1);
    apply_put_to_fixture(&r, (struct effect){.key = key, .value = BYTES_OF("no TTL")});
    checkpoint(&r);
    assert_false(store_next_expired_key(r.store, (struct wall_time){10}, &steps, &expired));
    assert_int_equal(store_ttl_totals(r.store).keys, 0);
    store_fixture_close(&r);
}

/* ---- records that have disappeared ---- */

struct removal {
    struct kv_job job;
    struct engine_key key;
};

static int remove_record(struct kv_job *job, struct kv_txn *txn)
{
    return job->ops->remove(txn, engine_key_bytes(&((struct removal *)(void *)job)->key));
}

static void remove_stored_record(struct store_fixture *r, struct bytes name)
{
    struct removal j = {.job = {.run = remove_record, .writes = true, .ops = r->kv.ops}};

    engine_key_for_item(&j.key, 1, key_position_of(name).v, name);
    assert_int_equal(kv_memory_run_job(r->engine, &j.job, 0), 0);
    reopen(r);
}

static struct kv_job *checkpoint_job(struct store_fixture *r)
{
    return store_checkpoint_job(r->store, &(struct store_base){.index = {r->index}, .term = {1}});
}

static bool can_send_snapshot(struct store_fixture *r)
{
    struct buf stream = buf_new(&r->mem);
    const bool is_complete = read_full_snapshot(r, &stream);

    buf_free(&stream);
    return is_complete;
}

/* Applies what a leader logs if it has lost the string and the lock. */
static void recreate_existing_items(struct store_fixture *r)
{
    static const uint8_t lock[] = {SYSTEM_LOCK, 'l'};

    apply_put_to_fixture(
        r, (struct effect){.flags = EFFECT_CREATED, .key = BYTES_OF("string"), .expires_at_ms = 9});
    apply_put_to_fixture(
        r, (struct effect){.flags = EFFECT_CREATED | EFFECT_SYSTEM, .key = {lock, sizeof lock}});
}

static void expect_totals(struct store_fixture *r, uint64_t keys)
{
    assert_int_equal(store_key_count(r->store), keys);
    assert_int_equal(store_system_item_count(r->store), 1);
    assert_int_equal(store_ttl_totals(r->store).keys, 1);
    assert_int_equal(store_ttl_totals(r->store).expiry_sum_ms, 9);
    store_verify(r->store);
}

static void checkpoint_corrects_totals_after_wrong_created_flags(void **state)
{
    (void)state;
    struct store_fixture r;

    store_fixture_open(&r, true, false);
    recreate_existing_items(&r);
    struct kv_job *job = checkpoint_job(&r);
    apply_put_to_fixture(&r,
                         (struct effect){.flags = EFFECT_CREATED, .key = BYTES_OF("committed")});
    store_stage(r.store, (struct log_index){r.index + 1},
                &(struct effect){.kind = EFFECT_PUT,
                                 .flags = EFFECT_CREATED,
                                 .type = ITEM_STRING,
                                 .key = BYTES_OF("staged")});
    run_fixture_job(&r, job);
    expect_totals(&r, 4);
    store_discard_staged(r.store);
    expect_totals(&r, 3);
    assert_true(can_send_snapshot(&r));
    checkpoint(&r);
    expect_totals(&r, 3);
    store_fixture_close(&r);
}

static void deleting_absent_keys_does_not_abort(void **state)
{
    (void)state;
    struct store_fixture r;

    store_fixture_open(&r, true, false);
    for (int i = 0; i < 5; i++)
        store_apply(r.store, (struct log_index){++r.index},
                    &(struct effect){.kind = EFFECT_DELETE, .key = BYTES_OF("absent")});
    assert_int_equal(store_key_count(r.store), 0);
    run_fixture_job(&r, checkpoint_job(&r));
    assert_int_equal(store_key_count(r.store), 2);
    store_fixture_close(&r);
}

static void confirmed_digest_corrects_stored_key_count(void **state)
{
    (void)state;
    struct store_fixture r;

    store_fixture_open(&r, true, false);
    recreate_existing_items(&r);
    /* After a failed job, the checkpoint has to trust the flags. */
    struct kv_job *job = checkpoint_job(&r);
    store_job_done(r.store, job, kv_memory_run_job(r.engine, job, ENOSPC));
    checkpoint(&r);
    assert_int_equal(store_key_count(r.store), 3);
    assert_false(can_send_snapshot(&r));
    assert_true(store_corruption_status(r.store).has_missing_records);
    assert_false(store_corruption_status(r.store).is_halted);

    assert_true(digest(&r) != 0);
    assert_true(store_confirm_digest(r.store, (struct log_index){r.index}));
    run_fixture_job(&r, checkpoint_job(&r));
    assert_false(store_corruption_status(r.store).has_missing_records);
    assert_false(store_confirm_digest(r.store, (struct log_index){r.index}));
    assert_true(can_send_snapshot(&r));
    expect_totals(&r, 2);
    store_fixture_close(&r);
}

static void store_with_missing_record_refuses_snapshot_and_backup(void **state)
{
    (void)state;
    struct bytes ekey;
    struct store_fixture r;

    store_fixture_open(&r, true, false);
    remove_stored_record(&r, BYTES_OF("hash"));
    apply_put_to_fixture(&r, (struct effect){.flags = EFFECT_CREATED, .key = BYTES_OF("new")});
    checkpoint(&r);
    assert_false(can_send_snapshot(&r));
    reopen(&r);

    struct buf stream = buf_new(&r.mem);
    struct store_export *x = store_export_open(&r.mem, r.kv, (struct group_id){1});
    assert_false(store_export_read(x, STREAM_BYTES, &stream));
    assert_true(store_export_failed(x, &ekey) && store_report_corrupt(r.store, ekey));
    assert_true(store_corruption_status(r.store).has_missing_records);
    store_export_close(x);
    buf_free(&stream);
    store_fixture_close(&r);
}

static uint64_t count_elements(struct store_fixture *r, enum item_type type)
{
    struct collection c;
    struct item item;

    assert_true(store_find(r->store, BYTES_OF("hash"), &item));
    assert_int_equal(item.type, type);
    collection_open(&c, item.value, NULL, &r->mem);
    const uint64_t n = collection_count(&c, type);
    collection_close(&c);
    return n;
}

static void collection_recreated_by_leader_stays_valid(void **state)
{
    (void)state;
    static const uint8_t position[9] = {PART_LIST, 0x80};
    struct bytes deleted_tree;
    struct store_fixture r;

    store_fixture_open(&r, true, false);
    put_field(&r, FIELDS, EFFECT_CREATED);
    assert_int_equal(count_elements(&r, ITEM_HASH), FIELDS + 1);
    apply_put_to_fixture(&r, (struct effect){.flags = EFFECT_CREATED,
                                             .type = ITEM_LIST,
                                             .key = BYTES_OF("hash"),
                                             .field = {position, sizeof position}});
    assert_int_equal(count_elements(&r, ITEM_LIST), 1);
    assert_true(store_find_deleted_tree(r.store, &deleted_tree));
    checkpoint(&r);
    assert_int_equal(store_key_count(r.store), 2);
    store_fixture_close(&r);
}

/* ---- adding checksums ---- */

struct step_job {
    struct kv_job job;
    struct scrub_step step;
};

static int run_checksum_rewrite_job(struct kv_job *job, struct kv_txn *txn)
{
    return scrub_step_rewrite(&((struct step_job *)(void *)job)->step, job->ops, txn);
}

static void verify_all(struct store_fixture *r, struct scrub_step *step)
{
    step->next = (struct engine_key){.len = 1};
    scrub_step_open(step, r->kv);
    scrub_step_verify(step, r->kv.ops);
    scrub_step_close(step, r->kv);
    assert_true(step->is_last);
}

static void adding_checksums_changes_no_data(void **state)
{
    (void)state;
    struct step_job j = {.job = {.run = run_checksum_rewrite_job, .writes = true}};
    struct store_fixture r;

    store_fixture_open(&r, false, false);
    struct buf before = buf_new(&r.mem), after = buf_new(&r.mem);
    j.job.ops = r.kv.ops;
    scrub_step_init(&j.step, &r.mem);
    j.step.records_max = UINT32_MAX;
    j.step.adds_checksums = true;
    verify_all(&r, &j.step);
    assert_int_equal(j.step.n_unchecked, j.step.n_records);

    /* A checkpoint comes between the two jobs of the step, and then the disk is full. */
    r.kv.ops->enable_checksums(r.kv.engine);
    apply_put_to_fixture(&r,
                         (struct effect){.key = BYTES_OF("string"), .value = BYTES_OF("newer")});
    checkpoint(&r);
    const uint64_t mixed = digest(&r);
    assert_true(read_full_snapshot(&r, &before));
    assert_int_equal(kv_memory_run_job(r.engine, &j.job, ENOSPC), ENOSPC);
    assert_int_equal(kv_memory_run_job(r.engine, &j.job, 0), 0);
    verify_all(&r, &j.step);
    assert_int_equal(j.step.n_unchecked, 0);
    assert_int_equal(digest(&r), mixed);
    assert_true(read_full_snapshot(&r, &after) &&
                bytes_equal(buf_bytes(&before), buf_bytes(&after)));
    buf_free(&before);
    buf_free(&after);
    scrub_step_free(&j.step, r.kv);
    store_fixture_close(&r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(changed_byte_never_decodes_as_valid_or_unchecked),
        cmocka_unit_test(every_changed_byte_of_every_record_is_detected),
        cmocka_unit_test(corrupt_key_stays_unreadable_until_replaced),
        cmocka_unit_test(orphan_pages_count_as_corruption_until_accepted),
        cmocka_unit_test(expiry_skips_a_corrupt_key_and_its_outdated_entry),
        cmocka_unit_test(checkpoint_corrects_totals_after_wrong_created_flags),
        cmocka_unit_test(deleting_absent_keys_does_not_abort),
        cmocka_unit_test(confirmed_digest_corrects_stored_key_count),
        cmocka_unit_test(store_with_missing_record_refuses_snapshot_and_backup),
        cmocka_unit_test(collection_recreated_by_leader_stays_valid),
        cmocka_unit_test(adding_checksums_changes_no_data),
    };

    return cmocka_run_group_tests_name("corruption", tests, NULL, NULL);
}
