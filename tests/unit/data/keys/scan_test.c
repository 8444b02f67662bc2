/* SPDX-License-Identifier: Apache-2.0 */
/* Tests SCAN, KEYS and RANDOMKEY within one shard. A SCAN cursor is a position in scan order. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "data/command.h"

#include "data/test_db.h"
#include "unit.h"

enum { N_KEYS = 100, KEY_TEXT_MAX = 16 };

static void fill_keys(struct test_db *db)
{
    for (int i = 0; i < N_KEYS; i++) {
        char key[KEY_TEXT_MAX];
        snprintf(key, sizeof key, "k%d", i);
        test_db_set(db, key, ITEM_STRING, "v", 0);
    }
}

/* Parses a SCAN reply of the form "*2 $n cursor *m $2 k1 ...". Copies the cursor to `cursor`, and
 * increments seen[i] for each returned key k<i>. */
static void parse_scan_reply(const char *reply, char *cursor, int seen[N_KEYS])
{
    char text[TEST_DB_TEXT_MAX], *word;
    int words = 0;

    snprintf(text, sizeof text, "%s", reply);
    for (word = strtok(text, " "); word != NULL; word = strtok(NULL, " "), words++) {
        if (words == 2) snprintf(cursor, 32, "%s", word);
        if (words > 3 && word[0] == 'k') seen[strtol(word + 1, NULL, 10)]++;
    }
}

/* Repeats the SCAN command `line`, in which % stands for the cursor, until the scan is
 * complete. Counts each returned key in `seen`, and returns the number of calls. */
static int scan_all(struct test_db *db, const char *line, int seen[N_KEYS])
{
    char cursor[32] = "0";
    int calls = 0;

    memset(seen, 0, N_KEYS * sizeof *seen);
    while (strcmp(cursor, "end") != 0) {
        struct buf call = buf_new(&db->mem);
        buf_putf(&call, "%.*s%s%s", (int)(strchr(line, '%') - line), line, cursor,
                 strchr(line, '%') + 1);
        buf_put_u8(&call, 0);
        test_db_run(db, (const char *)call.at);
        buf_free(&call);
        assert_string_equal(db->effects, "");
        parse_scan_reply(db->reply, cursor, seen);
        if (strcmp(cursor, "end") != 0)
            assert_int_equal(strtoull(cursor, NULL, 10) % (1 << SCAN_CURSOR_DROPPED_BITS), 0);
        calls++;
        assert_true(calls <= N_KEYS + 1);
    }
    return calls;
}

static void scan_returns_every_key_once(void **state)
{
    struct test_db *db = *state;
    int seen[N_KEYS];

    fill_keys(db);
    const int calls = scan_all(db, "SCAN %", seen);
    for (int i = 0; i < N_KEYS; i++)
        assert_int_equal(seen[i], 1);
    assert_int_equal(calls, 10);
    assert_int_equal(scan_all(db, "SCAN % COUNT 1", seen), N_KEYS);
    assert_int_equal(scan_all(db, "SCAN % COUNT 1000", seen), 1);
    db->scan_keys_max = 50;
    assert_int_equal(scan_all(db, "SCAN % COUNT 1000", seen), 2);
    assert_int_equal(scan_all(db, "SCAN % MATCH * COUNT 1000", seen), 2);
    for (int i = 0; i < N_KEYS; i++)
        assert_int_equal(seen[i], 1);
}

static void keys_at_same_position_are_returned_in_one_call(void **state)
{
    struct test_db *db = *state;
    int seen[N_KEYS];

    fill_keys(db);
    db->keys_collide = true;
    assert_int_equal(scan_all(db, "SCAN % COUNT 1", seen), 1);
    for (int i = 0; i < N_KEYS; i++)
        assert_int_equal(seen[i], 1);
    db->scan_keys_max = 1;
    assert_int_equal(scan_all(db, "SCAN % MATCH *", seen), 1);
    /* This cursor is just past the position that all keys share. */
    expect(db, "SCAN 80740353", "*2 $3 end *0", "");
}

static void scan_filters_by_pattern_and_type(void **state)
{
    struct test_db *db = *state;
    int seen[N_KEYS], sum = 0;

    fill_keys(db);
    scan_all(db, "SCAN % MATCH k1? TYPE STRING", seen);
    for (int i = 0; i < N_KEYS; i++)
        assert_int_equal(seen[i], i >= 10 && i < 20);
    scan_all(db, "SCAN % TYPE hash", seen);
    for (int i = 0; i < N_KEYS; i++)
        sum += seen[i];
    assert_int_equal(sum, 0);
    expect(db, "KEYS k17*", "*1 $3 k17", "");
    db->scan_keys_max = 1; /* The shard is now too large for KEYS. */
    test_db_run(db, "KEYS k17*");
    assert_true(db->aborted);
}

static void scan_skips_expired_keys(void **state)
{
    struct test_db *db = *state;
    test_db_set(db, "k1", ITEM_STRING, "v", 5);
    expect(db, "SCAN 0", "*2 $3 end *0", "");
    expect(db, "KEYS *", "*0", "");
    expect(db, "RANDOMKEY", "$-1", "");
    test_db_set(db, "k2", ITEM_STRING, "v", 0);
    expect(db, "SCAN 0", "*2 $3 end *1 $2 k2", "");
    expect(db, "RANDOMKEY", "$2 k2", "");
}

static void invalid_scan_options_are_rejected(void **state)
{
    struct test_db *db = *state;
    expect(db, "SCAN x", "-ERR invalid cursor", "");
    expect(db, "SCAN -1", "-ERR invalid cursor", "");
    expect(db, "SCAN 0 COUNT 0", "-ERR syntax error", "");
    expect(db, "SCAN 0 COUNT x", "-ERR value is not an integer or out of range", "");
    expect(db, "SCAN 0 COUNT", "-ERR syntax error", "");
    expect(db, "SCAN 0 MATCH", "-ERR syntax error", "");
    expect(db, "SCAN 0 WHAT x", "-ERR syntax error", "");
    expect(db, "SCAN 9223372036854775807", "*2 $3 end *0", "");
}

/* With 20 keys and 2000 draws, a uniform choice returns each key 100 times. The test
 * allows 25 to 300 times. */
static void randomkey_is_roughly_uniform(void **state)
{
    struct test_db *db = *state;
    int drawn[20] = {0};

    expect(db, "RANDOMKEY", "$-1", "");
    for (int i = 0; i < 20; i++) {
        char key[32];
        /* The hash tag puts all keys in one hash slot, like a shard with a narrow slot
         * range. */
        snprintf(key, sizeof key, "{tag}%d", i);
        test_db_set(db, key, ITEM_STRING, "v", 0);
    }
    for (int i = 0; i < 2000; i++) {
        test_db_run(db, "RANDOMKEY");
        const char *digits = strchr(db->reply, '}');
        assert_non_null(digits);
        drawn[strtol(digits + 1, NULL, 10)]++;
    }
    for (int i = 0; i < 20; i++)
        assert_in_range((unsigned)drawn[i], 25, 300);
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, test_db_setup, test_db_teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(scan_returns_every_key_once),
        TEST(keys_at_same_position_are_returned_in_one_call),
        TEST(scan_filters_by_pattern_and_type),
        TEST(scan_skips_expired_keys),
        TEST(invalid_scan_options_are_rejected),
        TEST(randomkey_is_roughly_uniform),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
