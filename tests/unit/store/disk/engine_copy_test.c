/* SPDX-License-Identifier: Apache-2.0 */
/* Copies the sample records between in-memory engines, with unreadable ranges and failed jobs. */
#include "store/salvage/engine_copy.h"

#include "unit.h"

#include <errno.h>

#include "base/prng.h"
#include "mem_test_alloc.h"
#include "store/corruption.h"
#include "store/disk/kv_memory.h"
#include "store/disk/sample_records.h"

/* The source still has the obsolete generation. */
enum { ROUNDS = SAMPLE_ROUNDS - 1, STEP_BYTES = 500000 };

static struct mem mem;
static struct engine_copy copy;
static uint32_t n_jobs_run, failing_job;

static int run_job_with_injected_failure(void *engine, struct kv_job *job)
{
    return kv_memory_run_job(engine, job, ++n_jobs_run == failing_job ? ENOSPC : 0);
}

static int set_up(void **state)
{
    (void)state;
    mem = mem_for_test();
    copy = (struct engine_copy){.from = kv_memory_as_kv(kv_memory_new(&mem)),
                                .to = kv_memory_as_kv(kv_memory_new(&mem)),
                                .run = run_job_with_injected_failure,
                                .mem = &mem,
                                .step_bytes = STEP_BYTES,
                                .is_salvage = true};
    failing_job = 0;
    copy.from.ops->enable_checksums(copy.from.engine);
    sample_write(copy.from, run_job_with_injected_failure, 0, ROUNDS);
    n_jobs_run = 0;
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    kv_memory_free(copy.from.engine);
    kv_memory_free(copy.to.engine);
    assert_int_equal(mem.used, 0);
    return 0;
}

static bool has_generation(struct kv kv, uint32_t gen)
{
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);
    struct bytes key, value;
    struct engine_key prefix;

    engine_key_for_prefix(&prefix, 'D', gen);
    const bool has = kv.ops->seek_in(reader, engine_key_bytes(&prefix), prefix.len, &key, &value);
    kv.ops->reader_close(kv.engine, reader);
    return has;
}

static void corrupt_range(uint32_t first, uint32_t last)
{
    const struct engine_key from = sample_key(first), to = sample_key(last);

    kv_memory_corrupt_range(copy.from.engine, engine_key_bytes(&from), engine_key_bytes(&to));
}

static void engine_copy_omits_only_obsolete_generations(void **state)
{
    (void)state;
    size_t len;

    assert_int_equal(engine_copy_run(&copy), 0);
    sample_expect_intact(copy.to, ROUNDS);
    assert_true(has_generation(copy.from, SAMPLE_OBSOLETE_GEN));
    assert_false(has_generation(copy.to, SAMPLE_OBSOLETE_GEN));
    assert_false(engine_copy_is_unfinished(copy.to));
    /* The counter of generations, whose second copy ends the record, passes the highest one. */
    const uint8_t *counter = kv_memory_raw_record(copy.to.engine, BYTES_OF("G"), &len);
    assert_int_equal(load_u32le(counter + len - sizeof(uint32_t)), 4);
}

static void corrupt_record_stays_corrupt_in_copy(void **state)
{
    (void)state;
    const struct engine_key key = sample_key(0);
    size_t len;

    kv_memory_raw_record(copy.from.engine, engine_key_bytes(&key), &len)[50] ^= 1;
    assert_int_equal(engine_copy_run(&copy), 0);
    assert_int_equal(sample_check(copy.to, ROUNDS).corrupt, 1);
}

static void engine_copy_resumes_after_any_failed_job(void **state)
{
    corrupt_range(800, 808);
    assert_int_equal(engine_copy_run(&copy), 0);
    const uint32_t n_jobs = n_jobs_run, lost = sample_check(copy.to, ROUNDS).lost;
    assert_in_range(lost, 1, 9);
    for (uint32_t job = 1; job <= n_jobs; job++) {
        assert_int_equal(tear_down(state) + set_up(state), 0);
        corrupt_range(800, 808);
        failing_job = job;
        assert_int_equal(engine_copy_run(&copy), ENOSPC);
        assert_int_equal(engine_copy_is_unfinished(copy.to), job > 1);
        assert_int_equal(engine_copy_run(&copy), 0);
        assert_int_equal(sample_check(copy.to, ROUNDS).lost, lost);
    }
}

/* A range may span generations and kinds of key. */
static void records_outside_an_unreadable_range_are_copied(void **state)
{
    struct prng prng = prng_seed(1);

    for (uint64_t i = 0; i < unit_seeds(30); i++) {
        const uint32_t first = (uint32_t)prng_below(&prng, SAMPLE_RECORDS);
        const uint32_t other = (uint32_t)prng_below(&prng, SAMPLE_RECORDS);
        const struct engine_key a = sample_key(first), b = sample_key(other);
        const bool is_ascending = bytes_compare(engine_key_bytes(&a), engine_key_bytes(&b)) < 0;
        assert_int_equal(tear_down(state) + set_up(state), 0);
        corrupt_range(is_ascending ? first : other, is_ascending ? other : first);
        assert_int_equal(engine_copy_run(&copy), 0);
        assert_true(copy.n_lost_ranges > 0 && !copy.has_failed_proof);
        const struct sample_result after = sample_check(copy.to, ROUNDS);
        assert_int_equal(after.corrupt, 0);
        assert_in_range(after.lost, 1, sample_check(copy.from, ROUNDS).corrupt + 2);
    }
}

static void change_destination(void *ctx, struct bytes next, uint64_t copied_bytes)
{
    const struct engine_key key = sample_key(0);
    size_t len;

    (void)ctx, (void)next, (void)copied_bytes;
    kv_memory_raw_record(copy.to.engine, engine_key_bytes(&key), &len)[50] = 0;
}

static void engine_copy_fails_if_destination_changes(void **state)
{
    (void)state;
    copy.on_progress = change_destination;
    assert_int_equal(engine_copy_run(&copy), EBADMSG);
    assert_true(engine_copy_is_unfinished(copy.to));
}

/* ---- the proof of a salvage ---- */

/* The source's iterations omit the sample records from `first` to `last`, or change their values,
 * and report no error. */
static struct {
    const struct kv_ops *real;
    struct kv_ops ops;
    struct engine_key first, last;
    bool changes_values;
} defect;

static bool defective_next(struct kv_reader *reader, struct bytes *key, struct bytes *value)
{
    while (defect.real->next(reader, key, value)) {
        if (bytes_compare(*key, engine_key_bytes(&defect.first)) < 0 ||
            bytes_compare(*key, engine_key_bytes(&defect.last)) > 0)
            return true;
        *value = BYTES_OF("an older version");
        if (defect.changes_values) return true;
    }
    return false;
}

static void make_source_defective(struct engine_key first, struct engine_key last,
                                  bool changes_values)
{
    defect.real = copy.from.ops;
    defect.ops = *copy.from.ops;
    defect.ops.next = defective_next;
    defect.first = first;
    defect.last = last;
    defect.changes_values = changes_values;
    copy.from.ops = &defect.ops;
}

static bool is_halted(uint32_t group)
{
    bool found;
    struct store *s = store_open(
        &(struct store_config){.kv = copy.to, .mem = &mem, .group = {group}}, &found);
    const bool result = store_corruption_status(s).is_halted;

    store_free(s);
    return result;
}

/* The records below SAMPLE_RECORDS / 2 belong to shard 1. */
static void expect_only_first_shard_halted(void)
{
    assert_int_equal(engine_copy_run(&copy), 0);
    assert_true(copy.has_failed_proof);
    assert_true(is_halted(1));
    assert_false(is_halted(2));
    assert_int_equal(sample_check(copy.to, ROUNDS).corrupt, 0);
}

static void the_key_count_reveals_a_skipped_key(void **state)
{
    (void)state;
    make_source_defective(sample_key(800), sample_key(800), false);
    expect_only_first_shard_halted();
}

static void a_lookup_reveals_an_older_version(void **state)
{
    (void)state;
    make_source_defective(sample_key(800), sample_key(800), true);
    expect_only_first_shard_halted();
}

/* The lost range makes the key count useless. */
static void a_known_key_reveals_skipped_keys_beside_a_lost_range(void **state)
{
    static const uint32_t last_skipped[] = {808, SAMPLE_RECORDS / 2 - 3};
    const struct engine_key known[] = {sample_key(8), sample_key(808), sample_key(3000)};

    for (size_t i = 0; i < 2; i++) {
        assert_int_equal(tear_down(state) + set_up(state), 0);
        corrupt_range(80, 88);
        make_source_defective(sample_key(800), sample_key(last_skipped[i]), false);
        copy.known_keys = known;
        copy.n_known_keys = sizeof known / sizeof known[0];
        expect_only_first_shard_halted();
    }
}

static void a_skipped_root_record_ends_the_salvage(void **state)
{
    (void)state;
    struct engine_key root;

    engine_key_for_root(&root, (struct group_id){2});
    make_source_defective(root, root, false);
    copy.known_keys = &root;
    copy.n_known_keys = 1;
    assert_int_equal(engine_copy_run(&copy), ENODATA);
}

static void refuse_to_delete(void *ctx, struct bytes next, uint64_t copied_bytes)
{
    (void)ctx, (void)next, (void)copied_bytes;
    fail_msg("the source may delete data although a proof has failed");
}

static void a_failed_proof_keeps_the_source_also_after_a_crash(void **state)
{
    (void)state;
    make_source_defective(sample_key(8), sample_key(8), true);
    copy.on_progress = refuse_to_delete;
    failing_job = 4;
    assert_int_equal(engine_copy_run(&copy), ENOSPC);
    copy.has_failed_proof = false;
    expect_only_first_shard_halted();
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(engine_copy_omits_only_obsolete_generations),
        TEST(corrupt_record_stays_corrupt_in_copy),
        TEST(engine_copy_resumes_after_any_failed_job),
        TEST(records_outside_an_unreadable_range_are_copied),
        TEST(engine_copy_fails_if_destination_changes),
        TEST(the_key_count_reveals_a_skipped_key),
        TEST(a_lookup_reveals_an_older_version),
        TEST(a_known_key_reveals_skipped_keys_beside_a_lost_range),
        TEST(a_skipped_root_record_ends_the_salvage),
        TEST(a_failed_proof_keeps_the_source_also_after_a_crash),
    };

    return cmocka_run_group_tests_name("engine_copy", tests, NULL, NULL);
}
