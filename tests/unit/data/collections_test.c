/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the effects (logged state changes), errors, sizes and costs of the commands on
 * hashes, sets, sorted sets and lists. tests/system/test_collections.py compares their
 * replies with Redis. */
#include "unit.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "data/collection/collection.h"
#include "data/naive_view.h"
#include "data/rdb/dump.h"

static void elements_are_effects_of_their_own(void **state)
{
    struct naive *n = *state;

    expect(n, "HSET h a 1 b 2", ":2", "put h a = 1 new; put h b = 2");
    expect(n, "HSET h a 3", ":0", "put h a = 3");
    expect(n, "HDEL h a x", ":1", "remove h a");
    expect(n, "SADD s a a", ":1", "put s a =  new");
    expect(n, "SADD s a", ":0", "");
    expect(n, "ZADD z 1 a 1 b", ":2", "put z a new; put z b");
    expect(n, "ZADD z 1 a", ":0", "");
    expect(n, "RPUSH l a b", ":2", "put l = a new; put l = b");
    expect(n, "LTRIM l 1 -1", "+OK", "cut l");
}

static void the_last_element_takes_the_key_along(void **state)
{
    struct naive *n = *state;

    naive_run(n, "HSET h a 1");
    expect(n, "HDEL h a", ":1", "clear h");
    naive_run(n, "SADD s a b");
    expect(n, "SREM s a b", ":2", "remove s a; clear s");
    naive_run(n, "ZADD z 1 a 2 b");
    expect(n, "ZREMRANGEBYRANK z 0 -1", ":2", "clear z");
    naive_run(n, "RPUSH l a");
    expect(n, "LPOP l", "$1 a", "clear l");
    expect(n, "DBSIZE", ":0", "");
}

static void a_key_has_one_type(void **state)
{
    struct naive *n = *state;
    static const char wrong[] =
        "-WRONGTYPE Operation against a key holding the wrong kind of value";

    naive_run(n, "SET t text");
    naive_run(n, "HSET h a 1");
    expect(n, "HSET t a 1", wrong, "");
    expect(n, "LPUSH h a", wrong, "");
    expect(n, "GET h", wrong, "");
    expect(n, "SUNION h", wrong, "");
    expect(n, "SET h text", "+OK", "clear h; put h text new");
    expect(n, "TYPE h", "+string", "");
}

static void renaming_moves_no_element(void **state)
{
    struct naive *n = *state;

    naive_run(n, "HSET h a 1");
    naive_run(n, "HSET g b 1");
    expect(n, "RENAME h g", "+OK", "clear g; rename h g");
    expect(n, "COPY g f", ":1", "put f a = 1 new");
    expect(n, "HGETALL f", "*2 $1 a $1 1", "");
}

/* SSCAN must return each element that exists throughout the scan exactly once, even while
 * other elements are added and removed. */
static void a_scan_gives_what_stays(void **state)
{
    struct naive *n = *state;
    bool seen[500] = {false};
    char line[100];
    unsigned long cursor = 0;
    int calls = 0;

    for (int i = 0; i < 500; i++) {
        snprintf(line, sizeof line, "SADD s stays%d goes%d", i, i);
        naive_run(n, line);
    }
    do {
        snprintf(line, sizeof line, "SSCAN s %lu MATCH stays* COUNT 30", cursor);
        naive_run(n, line);
        cursor = strtoul(strchr(n->reply + 3, ' ') + 1, NULL, 10);
        for (const char *at = n->reply; (at = strstr(at, "stays")) != NULL; at++) {
            const int i = atoi(at + 5);
            assert_false(seen[i]);
            seen[i] = true;
        }
        snprintf(line, sizeof line, "SREM s goes%d goes%d", calls * 2, calls * 2 + 1);
        naive_run(n, line);
        snprintf(line, sizeof line, "SADD s comes%d", calls++);
        naive_run(n, line);
    } while (cursor != 0);
    for (int i = 0; i < 500; i++)
        assert_true(seen[i]);
    assert_true(calls > 10);
}

static void names_are_bounded(void **state)
{
    struct naive *n = *state;
    char *name = malloc(KEY_MAX);
    memset(name, 'n', KEY_MAX);
    struct bytes args[] = {BYTES_OF("SADD"), BYTES_OF("s"), {(uint8_t *)name, 65521}};

    naive_run_args(n, args, 3);
    assert_string_equal(n->effects, "");
    assert_non_null(strstr(n->reply, "at most 65520 bytes"));
    args[2].len--;
    naive_run_args(n, args, 3);
    assert_string_equal(n->reply, ":1");
    args[0] = BYTES_OF("SISMEMBER");
    naive_run_args(n, args, 3);
    assert_string_equal(n->reply, ":1");
    free(name);
}

static void expect_at(struct naive *n, int index, int number)
{
    char line[60], reply[60];

    snprintf(line, sizeof line, "LINDEX l %d", index);
    snprintf(reply, sizeof reply, "$5 %05d", number);
    expect(n, line, reply, "");
}

/* Each element is inserted between the two previously inserted ones, so the list
 * repeatedly runs out of free positions there and must renumber elements. The renumbering
 * must not rewrite the many elements that follow. */
static void there_is_always_a_place_between(void **state)
{
    enum { INSERTS = 6000, BEFORE = 100, BEHIND = 20000 };
    struct naive *n = *state;
    char line[60];

    for (int i = 0; i < BEFORE; i++)
        naive_run(n, "RPUSH l before");
    naive_run(n, "RPUSH l 00000");
    for (int i = 0; i < BEHIND; i++)
        naive_run(n, "RPUSH l behind");
    uint32_t cuts = 0;
    for (int i = 1; i <= INSERTS; i++) {
        snprintf(line, sizeof line, "LINSERT l %s %05d %05d", i % 2 != 0 ? "AFTER" : "BEFORE",
                 i - 1, i);
        naive_run(n, line);
        cuts += strncmp(n->effects, "cut l", 5) == 0;
        assert_null(strstr(n->effects, "clear"));
    }
    assert_in_range(cuts, 1, INSERTS / 20);
    for (int i = 0; i <= INSERTS; i++)
        expect_at(n, BEFORE + (i % 2 == 0 ? i / 2 : INSERTS - i / 2), i);
    expect(n, "LLEN l", ":26101", "");
}

static void a_short_list_gets_new_places_and_keeps_its_deadline(void **state)
{
    struct naive *n = *state;
    char line[60];

    naive_run(n, "RPUSH l first 00000");
    naive_run(n, "PEXPIREAT l 9999999999999");
    for (int i = 1; i <= 3000; i++) {
        snprintf(line, sizeof line, "LINSERT l AFTER first %05d", i);
        naive_run(n, line);
        naive_run(n, "RPOP l");
        expect_at(n, 1, i);
    }
    expect(n, "PEXPIRETIME l", ":9999999999999", "");
}

/* Between two distant list positions, LINSERT could choose a position shorter than 8
 * bytes. But the element may later become the head of the list, and LPUSH computes the
 * next position from the head's 8-byte number. */
static void what_was_inserted_may_become_an_end(void **state)
{
    struct naive *n = *state;

    naive_run(n, "RPUSH l first");
    for (int i = 0; i < 1000; i++)
        naive_run(n, "RPUSH l x");
    naive_run(n, "RPUSH l last");
    naive_run(n, "LREM l 0 x");
    naive_run(n, "LINSERT l AFTER first between");
    naive_run(n, "LPOP l");
    naive_run(n, "LPUSH l new");
    expect(n, "LRANGE l 0 -1", "*3 $3 new $7 between $4 last", "");
}

static void damaged_dumps_change_nothing(void **state)
{
    struct naive *n = *state;
    uint8_t payload[64];
    struct buf whole = buf_new(&n->mem);

    assert_int_equal(crc64(0, BYTES_OF("123456789")), UINT64_C(0xe9c6d914c4b8d9ca));
    dump_put_type(&whole, ITEM_SET);
    dump_put_length(&whole, 2);
    dump_put_length(&whole, 1);
    buf_put_u8(&whole, 'a');
    dump_put_footer(&whole, KIND_SET, crc64(0, buf_bytes(&whole)));
    const size_t len = whole.len;
    memcpy(payload, whole.at, len);
    buf_free(&whole);

    const struct bytes args[] = {BYTES_OF("RESTORE"), BYTES_OF("k"), BYTES_OF("0"), {payload, len}};
    naive_run_args(n, args, 4); /* The payload declares two members but has only one. */
    assert_string_equal(n->reply, "-ERR Bad data format");
    payload[0]++;
    naive_run_args(n, args, 4);
    assert_string_equal(n->reply, "-ERR DUMP payload version or checksum are wrong");
    assert_string_equal(n->effects, "");
}

/* ---- sizes and costs ---- */

enum { SMALL = 5, FEW = 300, MANY = 30000, PROBES = 200, COMMANDS = 3 };

/* One collection type under test. In `commands`, `#` stands for a 16-byte name and `@`
 * for a number. */
static const struct type {
    /* The first command adds an element, and the others read. */
    const char *commands[COMMANDS];
    const char *small, *large; /* OBJECT ENCODING of a small and of a large collection. */
    uint32_t element_bytes;    /* Limit on the bytes stored per element. */
} types[] = {
    {{"HSET k # #", "HGET k #"}, "listpack", "hashtable", 42},
    {{"SADD k #", "SISMEMBER k #"}, "listpack", "hashtable", 25},
    {{"ZADD k @ #", "ZRANK k #", "ZRANGE k @ @"}, "listpack", "skiplist", 60},
    {{"LPUSH k #", "LINDEX k @"}, "listpack", "quicklist", 21},
    {{"XADD k * f #", "XREVRANGE k + - COUNT 1"}, "stream", "stream", 24},
};
enum { TYPES = sizeof types / sizeof *types };

/* Runs `command` for element number `i`. The names are pseudo-random, so they share no
 * long prefixes. The numbers are pseudo-random and less than `size`. */
static void run_for(struct naive *n, const char *command, uint32_t i, uint32_t size)
{
    const uint64_t name = (i + 1) * UINT64_C(0x9e3779b97f4a7c15);
    struct buf line = buf_new(&n->mem);

    for (const char *at = command; *at != 0; at++) {
        if (*at == '#')
            buf_putf(&line, "%016llx", (unsigned long long)name);
        else if (*at == '@')
            buf_putf(&line, "%u", (unsigned)((name >> 32) % size));
        else
            buf_put_u8(&line, (uint8_t)*at);
    }
    buf_put_u8(&line, 0);
    naive_run(n, (const char *)line.at);
    buf_free(&line);
    assert_int_not_equal(n->reply[0], '-');
    assert_string_not_equal(n->reply, "$-1");
    assert_string_not_equal(n->reply, "*0");
}

static void fill(struct naive *n, const struct type *t, uint32_t size)
{
    naive_run(n, "DEL k");
    for (uint32_t i = 0; i < size; i++) {
        n->now.ms += i % 10 == 0;
        run_for(n, t->commands[0], i, size);
    }
}

static void expect_encoding(struct naive *n, const char *name)
{
    naive_run(n, "OBJECT ENCODING k");
    assert_string_equal(strchr(n->reply, ' ') + 1, name);
}

static void small_ones_lie_whole_in_their_record(void **state)
{
    struct naive *n = *state;

    for (const struct type *t = types; t < types + TYPES; t++) {
        fill(n, t, SMALL);
        assert_int_equal(n->n_pages, 0);
        expect_encoding(n, t->small);
        fill(n, t, FEW);
        assert_true(n->n_pages > 0);
        expect_encoding(n, t->large);
    }
}

static void an_element_takes_few_bytes(void **state)
{
    enum { ELEMENTS = 5000 };
    struct naive *n = *state;

    for (const struct type *t = types; t < types + TYPES; t++) {
        fill(n, t, ELEMENTS);
        size_t bytes = n->entries[0].value.len;
        for (size_t i = 0; i < n->n_pages; i++)
            bytes += n->pages[i].value.len;
        assert_in_range(bytes, ELEMENTS * 16, ELEMENTS * t->element_bytes);
    }
}

static void raise_to(uint64_t *most, uint64_t v)
{
    if (v > *most) *most = v;
}

/* Runs `command` for PROBES elements, starting with number `first`, and returns the
 * maximum of each cost. */
static struct naive_cost cost_of(struct naive *n, const char *command, uint32_t first,
                                 uint32_t size)
{
    struct naive_cost most = {0};

    for (uint32_t i = first; i < first + PROBES; i++) {
        run_for(n, command, i, size);
        raise_to(&most.pages_read, n->cost.pages_read);
        raise_to(&most.pages_written, n->cost.pages_written);
        raise_to(&most.written_bytes, n->cost.written_bytes);
        raise_to(&most.effect_bytes, n->cost.effect_bytes);
    }
    return most;
}

static void measure(struct naive *n, const struct type *t, uint32_t size,
                    struct naive_cost out[COMMANDS])
{
    fill(n, t, size);
    for (int i = 0; i < COMMANDS && t->commands[i] != NULL; i++)
        out[i] = cost_of(n, t->commands[i], i == 0 ? size : 0, size);
}

/* A collection with 100 times as many elements has at most two more tree levels. A
 * command descends the tree at most four times: ZADD searches both the member index and
 * the score index, and then changes both. */
static void costs_grow_with_the_logarithm(void **state)
{
    enum { LEVELS_MORE = 2, READS_MORE = 4 * LEVELS_MORE, WRITES_MORE = 2 * LEVELS_MORE };
    struct naive *n = *state;

    for (const struct type *t = types; t < types + TYPES; t++) {
        struct naive_cost few[COMMANDS], many[COMMANDS];

        measure(n, t, FEW, few);
        measure(n, t, MANY, many);
        for (int i = 0; i < COMMANDS && t->commands[i] != NULL; i++) {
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

#define TEST(name) cmocka_unit_test_setup_teardown(name, naive_setup, naive_teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(elements_are_effects_of_their_own),
        TEST(the_last_element_takes_the_key_along),
        TEST(a_key_has_one_type),
        TEST(renaming_moves_no_element),
        TEST(a_scan_gives_what_stays),
        TEST(names_are_bounded),
        TEST(there_is_always_a_place_between),
        TEST(a_short_list_gets_new_places_and_keeps_its_deadline),
        TEST(what_was_inserted_may_become_an_end),
        TEST(damaged_dumps_change_nothing),
        TEST(small_ones_lie_whole_in_their_record),
        TEST(an_element_takes_few_bytes),
        TEST(costs_grow_with_the_logarithm),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
