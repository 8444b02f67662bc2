/* SPDX-License-Identifier: Apache-2.0 */
/* Changes the bytes of keys in an LMDB file, and checks that no lookup or iteration is misled. */
#include "unit.h"

#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "host/engine/kv_lmdb.h"

/* The records have the even numbers below N_KEYS, and fill several pages. */
enum { N_KEYS = 400, KEY_BYTES = 17, FILE_BYTES_MAX = 1 << 20 };

static char dir[] = "/tmp/lmdb_cursor_test.XXXXXX";
static char path[64];
static struct kv_lmdb *engine;
static struct kv kv;

static struct bytes key_of(uint32_t n, uint8_t scratch[KEY_BYTES])
{
    memcpy(scratch, "Dgenerat....-name", KEY_BYTES);
    store_u32be(scratch + 8, n * 1000003);
    return (struct bytes){scratch, KEY_BYTES};
}

static int put_even_keys(struct kv_job *job, struct kv_txn *txn)
{
    uint8_t scratch[KEY_BYTES];
    int rc = 0;

    for (uint32_t n = 0; rc == 0 && n < N_KEYS; n += 2)
        rc = job->ops->put(txn, key_of(n, scratch), (struct bytes){(uint8_t *)&n, sizeof n});
    return rc;
}

static int setup(void **state)
{
    const char *why;

    (void)state;
    engine = kv_lmdb_open(path, FILE_BYTES_MAX, &why);
    if (engine == NULL) return 1;
    kv = kv_lmdb_as_kv(engine);
    kv.ops->enable_checksums(engine);
    return kv_lmdb_run_job(engine,
                           &(struct kv_job){.run = put_even_keys, .writes = true, .ops = kv.ops});
}

static int teardown(void **state)
{
    (void)state;
    kv_lmdb_close(engine);
    return unlink(path);
}

/* Returns the offset in the file of the key of record `n` in its leaf page. There, the first
 * byte of the checksum header follows the key, and the value follows that header. */
static off_t key_offset_in_file(uint32_t n)
{
    static uint8_t file[FILE_BYTES_MAX];
    uint8_t scratch[KEY_BYTES];
    const int fd = open(path, O_RDONLY);
    const ssize_t len = read(fd, file, sizeof file);

    close(fd);
    (void)key_of(n, scratch);
    for (ssize_t at = len - KEY_BYTES - 13; at >= 0; at--)
        if (file[at] == 'D' && memcmp(file + at, scratch, KEY_BYTES) == 0 &&
            file[at + KEY_BYTES] == 0 && memcmp(file + at + KEY_BYTES + 9, &n, sizeof n) == 0)
            return at;
    return -1;
}

static void flip_bits(off_t at, uint8_t mask)
{
    const int fd = open(path, O_RDWR);
    uint8_t byte;

    assert_int_equal(pread(fd, &byte, 1, at), 1);
    byte ^= mask;
    assert_int_equal(pwrite(fd, &byte, 1, at), 1);
    close(fd);
}

static void assert_record(uint32_t n, struct bytes key, struct bytes value)
{
    uint8_t scratch[KEY_BYTES];

    assert_true(bytes_equal(key, key_of(n, scratch)));
    assert_true(bytes_equal(value, (struct bytes){(uint8_t *)&n, sizeof n}));
}

/* Checks all records, and searches for the numbers from `from` up to `to`. */
static void assert_intact(uint32_t from, uint32_t to)
{
    struct kv_reader *r = kv.ops->reader_open(engine);
    uint8_t scratch[KEY_BYTES];
    struct bytes key, value;
    uint32_t n = 0;

    for (bool more = kv.ops->seek_in(r, BYTES_OF("D"), 0, &key, &value); more;
         more = kv.ops->next(r, &key, &value), n += 2)
        assert_record(n, key, value);
    assert_int_equal(n, N_KEYS);
    for (n = from; n < to; n++) {
        const uint32_t next = n + n % 2;
        assert_int_equal(kv.ops->get(r, key_of(n, scratch), &value), n == next);
        if (n == next) assert_record(n, key_of(n, scratch), value);
        assert_int_equal(kv.ops->seek_in(r, key_of(n, scratch), 0, &key, &value), next < N_KEYS);
        if (next < N_KEYS) assert_record(next, key, value);
    }
    kv.ops->reader_close(engine, r);
}

static void one_changed_byte_of_a_key_hides_no_record(void **state)
{
    (void)state;
    for (uint32_t n = 0; n < N_KEYS; n += 2) {
        const off_t at = key_offset_in_file(n) + n / 2 % KEY_BYTES;
        const uint8_t mask = n % 4 == 0 ? 0x80 : 0x04;

        flip_bits(at, mask);
        assert_intact(n < 3 ? 0 : n - 3, n + 4 < N_KEYS ? n + 4 : N_KEYS);
        flip_bits(at, mask);
    }
}

static void key_with_several_changed_bytes_is_corrupt_not_missing(void **state)
{
    (void)state;
    const off_t at = key_offset_in_file(100);
    uint8_t scratch[KEY_BYTES];
    struct bytes value;

    flip_bits(at + 8, 0x80);
    flip_bits(at + 14, 0x01);
    struct kv_reader *r = kv.ops->reader_open(engine);
    for (uint32_t n = 0; n < N_KEYS; n += 2) {
        assert_true(kv.ops->get(r, key_of(n, scratch), &value));
        assert_int_equal(kv_is_corrupt(value), n == 100);
    }
    kv.ops->reader_close(engine, r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(one_changed_byte_of_a_key_hides_no_record, setup, teardown),
        cmocka_unit_test_setup_teardown(key_with_several_changed_bytes_is_corrupt_not_missing,
                                        setup, teardown),
    };

    if (mkdtemp(dir) == NULL) return 1;
    snprintf(path, sizeof path, "%s/data.mdb", dir);
    const int failed = cmocka_run_group_tests_name("lmdb_cursor", tests, NULL, NULL);
    rmdir(dir);
    return failed;
}
