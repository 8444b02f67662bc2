/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the simulator's disk (sim/world/disk.h): power cuts, failed syncs, undone file
 * removals and bit flips. */
#include "mem_test_alloc.h"
#include "unit.h"

#include "sim/world/disk.h"

static struct mem mem;
static struct disk disk;

static int set_up(void **state)
{
    (void)state;
    mem = mem_for_test();
    disk_init(&disk, &mem);
    assert_int_equal(disk_create(&disk, 1, 8192), 0);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    disk_free(&disk);
    assert_int_equal(mem.used, 0);
    return 0;
}

static uint8_t byte_at(uint32_t file, uint64_t offset)
{
    uint8_t v = 0;
    uint64_t got;

    assert_int_equal(disk_read(&disk, file, offset, &v, 1, &got), 0);
    assert_int_equal(got, 1);
    return v;
}

static struct bytes fill_bytes(uint8_t *at, size_t len, uint8_t v)
{
    memset(at, v, len);
    return (struct bytes){at, len};
}

static void synced_write_survives_power_cut(void **state)
{
    (void)state;
    uint8_t data[3000];
    struct prng prng = prng_seed(1);

    assert_int_equal(disk_write(&disk, 1, 100, fill_bytes(data, sizeof data, 7)), 0);
    assert_int_equal(disk_sync(&disk, 1, UINT64_MAX), 0);
    const struct disk_loss loss = disk_power_cut(&disk, &prng);
    assert_int_equal(loss.n_dropped + loss.n_torn + loss.n_persisted, 0);
    assert_int_equal(byte_at(1, 100), 7);
    assert_int_equal(byte_at(1, 3099), 7);
    assert_int_equal(byte_at(1, 3100), 0);
}

static void unsynced_writes_survive_drop_or_tear_by_seed(void **state)
{
    (void)state;
    uint8_t data[3000];
    struct disk_loss sum = {0};

    for (uint64_t seed = 0; seed < 60; seed++) {
        struct prng prng = prng_seed(seed);
        assert_int_equal(disk_write(&disk, 1, 0, fill_bytes(data, sizeof data, 0)), 0);
        assert_int_equal(disk_sync(&disk, 1, UINT64_MAX), 0);
        assert_int_equal(disk_write(&disk, 1, 0, fill_bytes(data, sizeof data, 9)), 0);
        /* Reads see a write before it is synced. */
        assert_int_equal(byte_at(1, 2999), 9);
        const struct disk_loss loss = disk_power_cut(&disk, &prng);
        uint32_t nines = 0;
        for (uint64_t i = 0; i < sizeof data; i++)
            nines += byte_at(1, i) == 9;
        if (loss.n_persisted > 0) assert_int_equal(nines, 3000);
        if (loss.n_dropped > 0) assert_int_equal(nines, 0);
        sum.n_persisted += loss.n_persisted;
        sum.n_dropped += loss.n_dropped;
        sum.n_torn += loss.n_torn > 0 && nines > 0 && nines < 3000;
    }
    assert_true(sum.n_persisted > 5 && sum.n_dropped > 5 && sum.n_torn > 5);
}

static void write_may_be_lost_after_failed_sync_despite_retry(void **state)
{
    (void)state;
    uint8_t data[16];
    uint32_t lost = 0;

    for (uint64_t seed = 0; seed < 20; seed++) {
        struct prng prng = prng_seed(seed);
        assert_int_equal(disk_write(&disk, 1, 0, fill_bytes(data, sizeof data, 0)), 0);
        assert_int_equal(disk_sync(&disk, 1, UINT64_MAX), 0);
        assert_int_equal(disk_write(&disk, 1, 0, fill_bytes(data, sizeof data, 5)), 0);
        disk_fail_sync(&disk, 1, &prng);
        /* The next sync succeeds, although the write may already be lost. */
        assert_int_equal(disk_sync(&disk, 1, UINT64_MAX), 0);
        (void)disk_power_cut(&disk, &prng);
        lost += byte_at(1, 0) == 0;
    }
    assert_true(lost > 3 && lost < 17);
}

static void power_cut_undoes_newest_removals_first(void **state)
{
    (void)state;
    uint32_t n_restored = 0;

    for (uint32_t round = 0; round < 40; round++) {
        struct prng prng = prng_seed(round);
        for (uint32_t id = 10; id < 13; id++)
            assert_int_equal(disk_create(&disk, id, 64), 0);
        for (uint32_t id = 10; id < 13; id++)
            assert_int_equal(disk_remove(&disk, id), 0);
        (void)disk_power_cut(&disk, &prng);
        struct wal_file files[8];
        const uint32_t n = disk_list_files(&disk, files, 8);
        for (uint32_t i = 1; i < n; i++)
            assert_int_equal(files[i].file, 13 - n + i);
        n_restored += n > 1;
        for (uint32_t i = 1; i < n; i++)
            assert_int_equal(disk_remove(&disk, files[i].file), 0);
        assert_int_equal(disk_sync(&disk, 1, UINT64_MAX), 0);
    }
    assert_true(n_restored > 10);
}

static void bit_flips_hit_only_old_bytes(void **state)
{
    (void)state;
    uint8_t data[64];
    struct prng prng = prng_seed(3);

    assert_false(disk_flip_bit(&disk, 2, &prng));
    for (uint8_t i = 0; i < 5; i++) {
        assert_int_equal(disk_write(&disk, 1, i * 64u, fill_bytes(data, sizeof data, i)), 0);
        assert_int_equal(disk_sync(&disk, 1, UINT64_MAX), 0);
    }
    for (uint32_t i = 0; i < 20; i++)
        assert_true(disk_flip_bit(&disk, 2, &prng));
    uint32_t changed = 0;
    for (uint64_t at = 0; at < 5 * 64; at++) {
        const bool differs = byte_at(1, at) != at / 64;
        changed += differs;
        if (differs) assert_true(at < 3 * 64);
    }
    assert_true(changed > 0);
}

static void read_stops_at_end_of_file(void **state)
{
    (void)state;
    uint8_t into[100];
    uint64_t got;

    assert_int_equal(disk_read(&disk, 1, 8190, into, 100, &got), 0);
    assert_int_equal(got, 2);
    assert_int_equal(disk_read(&disk, 1, 9000, into, 100, &got), 0);
    assert_int_equal(got, 0);
    assert_int_not_equal(disk_read(&disk, 2, 0, into, 100, &got), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
        TEST(synced_write_survives_power_cut),
        TEST(unsynced_writes_survive_drop_or_tear_by_seed),
        TEST(write_may_be_lost_after_failed_sync_despite_retry),
        TEST(power_cut_undoes_newest_removals_first),
        TEST(bit_flips_hit_only_old_bytes),
        TEST(read_stops_at_end_of_file),
#undef TEST
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
