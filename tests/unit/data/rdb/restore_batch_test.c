/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that RESTORE stores the same data with batch effects as with one effect per element. */
#include "unit.h"

#include <stdio.h>

#include "data/rdb/dump.h"
#include "data/test_db.h"

struct shape {
    enum item_type type;
    uint32_t n, name_bytes, value_bytes;
    uint32_t last_value_bytes;
};

static void put_padded_number(struct buf *out, uint32_t number, uint32_t padding)
{
    char text[16];
    const int len = snprintf(text, sizeof text, "%u", number);

    dump_put_length(out, (uint64_t)len + padding);
    buf_put(out, text, (size_t)len);
    memset(buf_extend(out, padding), 'x', padding);
}

/* Restores the elements from `first` on, as a part if `first` is not 0. */
static void restore(struct test_db *db, struct shape s, uint32_t first)
{
    struct buf payload = buf_new(&db->mem);
    char at[16];

    dump_put_type(&payload, s.type);
    dump_put_length(&payload, s.n);
    for (uint32_t i = first; i < first + s.n; i++) {
        if (s.type != ITEM_LIST) put_padded_number(&payload, i, s.name_bytes);
        if (s.type != ITEM_SET)
            put_padded_number(&payload, i,
                              i + 1 == first + s.n ? s.last_value_bytes : s.value_bytes);
    }
    dump_put_footer(&payload, payload.at[0], crc64(0, buf_bytes(&payload)));
    snprintf(at, sizeof at, "%u", first);
    const struct bytes args[] = {BYTES_OF("RESTORE"), BYTES_OF("k"),  BYTES_OF("0"),
                                 buf_bytes(&payload), BYTES_OF("AT"), bytes_of_str(at)};
    test_db_run_args(db, args, first > 0 ? 6 : 4);
    buf_free(&payload);
    assert_string_equal(db->reply, "+OK");
}

static void open_pair(struct test_db dbs[2], bool orders_hashes)
{
    for (int i = 0; i < 2; i++) {
        test_db_init(&dbs[i]);
        dbs[i].view.allows_batches = i == 1;
        dbs[i].view.scratch = &dbs[i].mem;
        dbs[i].view.orders_hashes = orders_hashes;
    }
}

static void compare_records(struct shape s, bool orders_hashes)
{
    static struct test_db dbs[2];

    open_pair(dbs, orders_hashes);
    restore(&dbs[0], s, 0);
    restore(&dbs[1], s, 0);
    if (dbs[0].n_pages == 0)
        assert_true(bytes_equal(dbs[0].entries[0].value, dbs[1].entries[0].value));
    if (s.n > 3) assert_true(dbs[1].cost.effect_bytes < dbs[0].cost.effect_bytes);
    test_db_free(&dbs[0]);
    test_db_free(&dbs[1]);
}

/* A replica of an earlier release inserts the elements of a batch one by one. */
static void a_root_page_has_the_bytes_that_single_inserts_give(void **state)
{
    static const enum item_type types[] = {ITEM_HASH, ITEM_SET, ITEM_LIST};
    /* With its digit, 63 is the longest padding that an ordered hash allows. */
    static const uint32_t paddings[] = {0, 7, 63, 64, 200, 1022, 1023};
    struct prng prng = prng_seed(1);

    (void)state;
    for (uint32_t round = 0; round < 3000; round++) {
        const uint32_t n = 1 + (uint32_t)prng_below(&prng, round % 2 == 0 ? 10 : 160);
        const uint64_t choices = n > 30 ? 2 : 5;

        compare_records((struct shape){types[round % 3], n, paddings[prng_below(&prng, choices)],
                                       paddings[prng_below(&prng, choices)],
                                       paddings[prng_below(&prng, 7)]},
                        round % 5 != 0);
    }
}

static struct bytes find_page(void *ctx, uint64_t number)
{
    const struct test_db *db = ctx;

    return db->view.get_page(db->view.ctx, db->pages[0].id, number);
}

static void append_elements(struct test_db *db, struct buf *out)
{
    struct collection c;
    struct tree_element element;
    struct tree_iter w;
    const struct tree_pages pages = {.find = find_page, .ctx = db};

    collection_open(&c, db->entries[0].value, &pages, &db->mem);
    buf_put_blob(out, c.head);
    for (tree_seek_rank(&w, &c.tree, 0); tree_next(&w, &element);) {
        buf_put_blob(out, element.key);
        buf_put_blob(out, element.value);
    }
    tree_iter_close(&w);
    collection_close(&c);
}

static void parts_give_the_same_elements_and_order(void **state)
{
    static const struct shape shapes[] = {{ITEM_HASH, 100, 0, 5, 5},
                                          {ITEM_HASH, 400, 0, 100, BLOCK_BYTES_MIN},
                                          {ITEM_SET, 400, 100, 0, 0},
                                          {ITEM_LIST, 400, 0, 100, 2000}};
    static struct test_db dbs[2];

    (void)state;
    for (size_t i = 0; i < sizeof shapes / sizeof *shapes; i++) {
        struct buf contents[2];

        open_pair(dbs, true);
        for (int k = 0; k < 2; k++) {
            for (uint32_t part = 0; part < 3; part++)
                restore(&dbs[k], shapes[i], part * shapes[i].n);
            contents[k] = buf_new(&dbs[k].mem);
            append_elements(&dbs[k], &contents[k]);
        }
        assert_true(bytes_equal(buf_bytes(&contents[0]), buf_bytes(&contents[1])));
        assert_true(dbs[1].cost.effect_bytes < dbs[0].cost.effect_bytes);
        for (int k = 0; k < 2; k++) {
            buf_free(&contents[k]);
            test_db_free(&dbs[k]);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_root_page_has_the_bytes_that_single_inserts_give),
        cmocka_unit_test(parts_give_the_same_elements_and_order),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
