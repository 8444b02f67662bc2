/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the effects (logged state changes), errors, sizes and costs of the commands on
 * hashes, sets, sorted sets and lists. tests/system/test_collections.py compares their
 * replies with Redis. */
#include "unit.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "data/collection/collection.h"
#include "data/rdb/dump.h"
#include "data/test_db.h"

static void each_element_change_is_its_own_effect(void **state)
{
    struct test_db *db = *state;

    expect(db, "HSET h a 1 b 2", ":2", "put h a = 1 new; put h b = 2");
    expect(db, "HSET h a 3", ":0", "put h a = 3");
    expect(db, "HDEL h a x", ":1", "remove h a");
    expect(db, "SADD s a a", ":1", "put s a =  new");
    expect(db, "SADD s a", ":0", "");
    expect(db, "ZADD z 1 a 1 b", ":2", "put z a new; put z b");
    expect(db, "ZADD z 1 a", ":0", "");
    expect(db, "RPUSH l a b", ":2", "put l = a new; put l = b");
    expect(db, "LTRIM l 1 -1", "+OK", "cut l");
}

static void removing_last_element_deletes_key(void **state)
{
    struct test_db *db = *state;

    test_db_run(db, "HSET h a 1");
    expect(db, "HDEL h a", ":1", "clear h");
    test_db_run(db, "SADD s a b");
    expect(db, "SREM s a b", ":2", "remove s a; clear s");
    test_db_run(db, "ZADD z 1 a 2 b");
    expect(db, "ZREMRANGEBYRANK z 0 -1", ":2", "clear z");
    test_db_run(db, "RPUSH l a");
    expect(db, "LPOP l", "$1 a", "clear l");
    expect(db, "DBSIZE", ":0", "");
}

static void command_of_other_type_replies_wrongtype(void **state)
{
    struct test_db *db = *state;
    static const char wrong[] =
        "-WRONGTYPE Operation against a key holding the wrong kind of value";

    test_db_run(db, "SET t text");
    test_db_run(db, "HSET h a 1");
    expect(db, "HSET t a 1", wrong, "");
    expect(db, "LPUSH h a", wrong, "");
    expect(db, "GET h", wrong, "");
    expect(db, "SUNION h", wrong, "");
    expect(db, "SET h text", "+OK", "clear h; put h text new");
    expect(db, "TYPE h", "+string", "");
}

static void renaming_moves_no_element(void **state)
{
    struct test_db *db = *state;

    test_db_run(db, "HSET h a 1");
    test_db_run(db, "HSET g b 1");
    expect(db, "RENAME h g", "+OK", "clear g; rename h g");
    expect(db, "COPY g f", ":1", "put f a = 1 new");
    expect(db, "HGETALL f", "*2 $1 a $1 1", "");
}

/* SSCAN must return each element that exists throughout the scan exactly once, even while
 * other elements are added and removed. */
static void sscan_returns_each_stable_element_once(void **state)
{
    struct test_db *db = *state;
    bool seen[500] = {false};
    char line[100];
    unsigned long cursor = 0;
    int calls = 0;

    for (int i = 0; i < 500; i++) {
        snprintf(line, sizeof line, "SADD s stays%d goes%d", i, i);
        test_db_run(db, line);
    }
    do {
        snprintf(line, sizeof line, "SSCAN s %lu MATCH stays* COUNT 30", cursor);
        test_db_run(db, line);
        cursor = strtoul(strchr(db->reply + 3, ' ') + 1, NULL, 10);
        for (const char *at = db->reply; (at = strstr(at, "stays")) != NULL; at++) {
            const int i = atoi(at + 5);
            assert_false(seen[i]);
            seen[i] = true;
        }
        snprintf(line, sizeof line, "SREM s goes%d goes%d", calls * 2, calls * 2 + 1);
        test_db_run(db, line);
        snprintf(line, sizeof line, "SADD s comes%d", calls++);
        test_db_run(db, line);
    } while (cursor != 0);
    for (int i = 0; i < 500; i++)
        assert_true(seen[i]);
    assert_true(calls > 10);
}

/* Mirrors use this check to keep long names away from a cluster below feature level 5. */
static void long_names_are_found_in_effects(void **state)
{
    static const uint8_t batch[] = {PART_BATCH}, list[] = {PART_KEY_LIST};
    struct test_db *db = *state;

    for (size_t len = SHORT_NAME_MAX; len <= SHORT_NAME_MAX + 1; len++) {
        struct buf key = buf_new(&db->mem), blobs = buf_new(&db->mem);

        tree_key_append_score(&key, 1);
        memset(buf_extend(&key, len), 'n', len);
        buf_put_blob(&blobs, buf_bytes(&key));
        buf_put_blob(&blobs, BYTES_OF(""));
        const struct effect effects[] = {
            {.kind = EFFECT_REMOVE_RANGE, .field = buf_bytes(&key), .value = BYTES_OF("\2")},
            {.kind = EFFECT_REMOVE_RANGE, .field = {list, 1}, .value = {blobs.at, blobs.len - 1}},
            {.kind = EFFECT_PUT,
             .type = ITEM_ZSET,
             .field = {batch, 1},
             .value = buf_bytes(&blobs)},
        };
        for (size_t i = 0; i < sizeof effects / sizeof *effects; i++) {
            assert_true(effect_is_valid(&effects[i]));
            assert_int_equal(collection_effect_has_long_name(&effects[i]), len > SHORT_NAME_MAX);
        }
        buf_free(&key);
        buf_free(&blobs);
    }
}

static void long_member_needs_feature_level(void **state)
{
    struct test_db *db = *state;
    char *name = malloc(KEY_MAX);
    memset(name, 'n', KEY_MAX);
    struct bytes args[] = {BYTES_OF("SADD"), BYTES_OF("s"), {(uint8_t *)name, 65521}};

    db->view.limits_names = true;
    test_db_run_args(db, args, 3);
    assert_string_equal(db->effects, "");
    assert_non_null(strstr(db->reply, "at most 65520 bytes"));
    args[2].len--;
    test_db_run_args(db, args, 3);
    assert_string_equal(db->reply, ":1");
    args[0] = BYTES_OF("SISMEMBER");
    test_db_run_args(db, args, 3);
    assert_string_equal(db->reply, ":1");
    db->view.limits_names = false;
    args[0] = BYTES_OF("SADD");
    args[2].len++;
    test_db_run_args(db, args, 3);
    assert_string_equal(db->reply, ":1");
    free(name);
}

static void expect_list_element(struct test_db *db, int index, int number)
{
    char line[60], reply[60];

    snprintf(line, sizeof line, "LINDEX l %d", index);
    snprintf(reply, sizeof reply, "$5 %05d", number);
    expect(db, line, reply, "");
}

/* Each element is inserted between the two previously inserted ones, so the list
 * repeatedly runs out of free positions there and must renumber elements. The renumbering
 * must not rewrite the many elements that follow. */
static void repeated_linsert_renumbers_few_elements(void **state)
{
    enum { INSERTS = 6000, BEFORE = 100, AFTER = 20000 };
    struct test_db *db = *state;
    char line[60];

    for (int i = 0; i < BEFORE; i++)
        test_db_run(db, "RPUSH l before");
    test_db_run(db, "RPUSH l 00000");
    for (int i = 0; i < AFTER; i++)
        test_db_run(db, "RPUSH l behind");
    uint32_t cuts = 0;
    for (int i = 1; i <= INSERTS; i++) {
        snprintf(line, sizeof line, "LINSERT l %s %05d %05d", i % 2 != 0 ? "AFTER" : "BEFORE",
                 i - 1, i);
        test_db_run(db, line);
        cuts += strncmp(db->effects, "cut l", 5) == 0;
        assert_null(strstr(db->effects, "clear"));
    }
    assert_in_range(cuts, 1, INSERTS / 20);
    for (int i = 0; i <= INSERTS; i++)
        expect_list_element(db, BEFORE + (i % 2 == 0 ? i / 2 : INSERTS - i / 2), i);
    expect(db, "LLEN l", ":26101", "");
}

static void renumbered_list_keeps_its_ttl(void **state)
{
    struct test_db *db = *state;
    char line[60];

    test_db_run(db, "RPUSH l first 00000");
    test_db_run(db, "PEXPIREAT l 9999999999999");
    for (int i = 1; i <= 3000; i++) {
        snprintf(line, sizeof line, "LINSERT l AFTER first %05d", i);
        test_db_run(db, line);
        test_db_run(db, "RPOP l");
        expect_list_element(db, 1, i);
    }
    expect(db, "PEXPIRETIME l", ":9999999999999", "");
}

/* Between two distant list positions, LINSERT could choose a position shorter than 8
 * bytes. But the element may later become the head of the list, and LPUSH computes the
 * next position from the head's 8-byte number. */
static void inserted_element_may_become_list_head(void **state)
{
    struct test_db *db = *state;

    test_db_run(db, "RPUSH l first");
    for (int i = 0; i < 1000; i++)
        test_db_run(db, "RPUSH l x");
    test_db_run(db, "RPUSH l last");
    test_db_run(db, "LREM l 0 x");
    test_db_run(db, "LINSERT l AFTER first between");
    test_db_run(db, "LPOP l");
    test_db_run(db, "LPUSH l new");
    expect(db, "LRANGE l 0 -1", "*3 $3 new $7 between $4 last", "");
}

static void restore_of_corrupt_dump_changes_nothing(void **state)
{
    struct test_db *db = *state;
    uint8_t payload[64];
    struct buf dump = buf_new(&db->mem);

    assert_int_equal(crc64(0, BYTES_OF("123456789")), UINT64_C(0xe9c6d914c4b8d9ca));
    dump_put_type(&dump, ITEM_SET);
    dump_put_length(&dump, 2);
    dump_put_length(&dump, 1);
    buf_put_u8(&dump, 'a');
    dump_put_footer(&dump, KIND_SET, crc64(0, buf_bytes(&dump)));
    const size_t len = dump.len;
    memcpy(payload, dump.at, len);
    buf_free(&dump);

    const struct bytes args[] = {BYTES_OF("RESTORE"), BYTES_OF("k"), BYTES_OF("0"), {payload, len}};
    test_db_run_args(db, args, 4); /* The payload declares two members but has only one. */
    assert_string_equal(db->reply, "-ERR Bad data format");
    payload[0]++;
    test_db_run_args(db, args, 4);
    assert_string_equal(db->reply, "-ERR DUMP payload version or checksum are wrong");
    assert_string_equal(db->effects, "");
}

/* ---- sizes and costs ---- */

enum { SMALL = 5, FEW = 300, MANY = 30000, N_PROBES = 200, COMMANDS_MAX = 3 };

/* One collection type under test. In `commands`, `#` stands for a 16-byte name and `@`
 * for a number. */
static const struct collection_type {
    /* The first command adds an element, and the others read. */
    const char *commands[COMMANDS_MAX];
    /* OBJECT ENCODING of a small and of a large collection. */
    const char *small_encoding, *large_encoding;
    uint32_t element_bytes_max; /* Limit on the bytes stored per element. */
} collection_types[] = {
    {{"HSET k # #", "HGET k #"}, "listpack", "hashtable", 42},
    {{"SADD k #", "SISMEMBER k #"}, "listpack", "hashtable", 25},
    {{"ZADD k @ #", "ZRANK k #", "ZRANGE k @ @"}, "listpack", "skiplist", 60},
    {{"LPUSH k #", "LINDEX k @"}, "listpack", "quicklist", 21},
    {{"XADD k * f #", "XREVRANGE k + - COUNT 1"}, "stream", "stream", 24},
};
enum { N_TYPES = sizeof collection_types / sizeof *collection_types };

/* Runs `command` for element number `i`. The names are pseudo-random, so they share no
 * long prefixes. The numbers are pseudo-random and less than `size`. */
static void run_for_element(struct test_db *db, const char *command, uint32_t i, uint32_t size)
{
    const uint64_t name = (i + 1) * UINT64_C(0x9e3779b97f4a7c15);
    struct buf line = buf_new(&db->mem);

    for (const char *at = command; *at != 0; at++) {
        if (*at == '#')
            buf_putf(&line, "%016llx", (unsigned long long)name);
        else if (*at == '@')
            buf_putf(&line, "%u", (unsigned)((name >> 32) % size));
        else
            buf_put_u8(&line, (uint8_t)*at);
    }
    buf_put_u8(&line, 0);
    test_db_run(db, (const char *)line.at);
    buf_free(&line);
    assert_int_not_equal(db->reply[0], '-');
    assert_string_not_equal(db->reply, "$-1");
    assert_string_not_equal(db->reply, "*0");
}

static void fill_collection(struct test_db *db, const struct collection_type *t, uint32_t size)
{
    test_db_run(db, "DEL k");
    for (uint32_t i = 0; i < size; i++) {
        db->now.ms += i % 10 == 0;
        run_for_element(db, t->commands[0], i, size);
    }
}

static void expect_encoding(struct test_db *db, const char *name)
{
    test_db_run(db, "OBJECT ENCODING k");
    assert_string_equal(strchr(db->reply, ' ') + 1, name);
}

static void small_collections_are_stored_in_key_record(void **state)
{
    struct test_db *db = *state;

    for (const struct collection_type *t = collection_types; t < collection_types + N_TYPES; t++) {
        fill_collection(db, t, SMALL);
        assert_int_equal(db->n_pages, 0);
        expect_encoding(db, t->small_encoding);
        fill_collection(db, t, FEW);
        assert_true(db->n_pages > 0);
        expect_encoding(db, t->large_encoding);
    }
}

static void an_element_takes_few_bytes(void **state)
{
    enum { ELEMENTS = 5000 };
    struct test_db *db = *state;

    for (const struct collection_type *t = collection_types; t < collection_types + N_TYPES; t++) {
        fill_collection(db, t, ELEMENTS);
        size_t bytes = db->entries[0].value.len;
        for (size_t i = 0; i < db->n_pages; i++)
            bytes += db->pages[i].value.len;
        assert_in_range(bytes, ELEMENTS * 16, ELEMENTS * t->element_bytes_max);
    }
}

static void update_max(uint64_t *max, uint64_t v)
{
    if (v > *max) *max = v;
}

/* Runs `command` for N_PROBES elements, starting with number `first`, and returns the maximum of
 * each cost. */
static struct test_db_cost max_cost_of(struct test_db *db, const char *command, uint32_t first,
                                       uint32_t size)
{
    struct test_db_cost max = {0};

    for (uint32_t i = first; i < first + N_PROBES; i++) {
        run_for_element(db, command, i, size);
        update_max(&max.pages_read, db->cost.pages_read);
        update_max(&max.pages_written, db->cost.pages_written);
        update_max(&max.written_bytes, db->cost.written_bytes);
        update_max(&max.effect_bytes, db->cost.effect_bytes);
    }
    return max;
}

static void measure_costs(struct test_db *db, const struct collection_type *t, uint32_t size,
                          struct test_db_cost out[COMMANDS_MAX])
{
    fill_collection(db, t, size);
    for (int i = 0; i < COMMANDS_MAX && t->commands[i] != NULL; i++)
        out[i] = max_cost_of(db, t->commands[i], i == 0 ? size : 0, size);
}

/* A collection with 100 times as many elements has at most two more tree levels. A
 * command descends the tree at most four times: ZADD searches both the member index and
 * the score index, and then changes both. */
static void command_costs_grow_logarithmically(void **state)
{
    enum { LEVELS_MORE = 2, READS_MORE = 4 * LEVELS_MORE, WRITES_MORE = 2 * LEVELS_MORE };
    struct test_db *db = *state;

    for (const struct collection_type *t = collection_types; t < collection_types + N_TYPES; t++) {
        struct test_db_cost few[COMMANDS_MAX], many[COMMANDS_MAX];

        measure_costs(db, t, FEW, few);
        measure_costs(db, t, MANY, many);
        for (int i = 0; i < COMMANDS_MAX && t->commands[i] != NULL; i++) {
            assert_in_range(few[i].pages_read, 1, READS_MORE);
            assert_in_range(many[i].pages_read, 1, few[i].pages_read + READS_MORE);
        }
        assert_in_range(few->pages_written, 1, 6);
        assert_in_range(many->pages_written, 1, few->pages_written + WRITES_MORE);
        assert_in_range(many->written_bytes, 1,
                        few->written_bytes + WRITES_MORE * TREE_DENSE_PAGE_MAX);
        assert_in_range(few->effect_bytes, 16, 60);
        assert_int_equal(many->effect_bytes, few->effect_bytes);
    }
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, test_db_setup, test_db_teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(each_element_change_is_its_own_effect),
        TEST(removing_last_element_deletes_key),
        TEST(command_of_other_type_replies_wrongtype),
        TEST(renaming_moves_no_element),
        TEST(sscan_returns_each_stable_element_once),
        TEST(long_member_needs_feature_level),
        TEST(long_names_are_found_in_effects),
        TEST(repeated_linsert_renumbers_few_elements),
        TEST(renumbered_list_keeps_its_ttl),
        TEST(inserted_element_may_become_list_head),
        TEST(restore_of_corrupt_dump_changes_nothing),
        TEST(small_collections_are_stored_in_key_record),
        TEST(an_element_takes_few_bytes),
        TEST(command_costs_grow_logarithmically),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
