/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the simulator's reference model (oracle) of MODE multi on histories with known
 * results. A site is one server's replica. Ids such as S1 and VV5 are scenarios in
 * docs/internals/scenarios.md. */
#include "unit.h"

#include "sim/checkers/oracle.h"

enum { A, B, C, SITES, ROOM = 4 << 20 };

static uint8_t room[ROOM];
static size_t used;
static struct mem mem;
static struct oracle *o;
static struct oracle_vector seen[SITES];
static int64_t time_us;

/* A bump allocator. The oracle never frees memory, so begin() resets the whole arena. */
static void *resize(void *ctx, void *old, size_t size_old, size_t size_new)
{
    uint8_t *fresh = room + used;

    (void)ctx;
    if (size_new == 0) return NULL;
    used += (size_new + 15) / 16 * 16;
    assert_true(used <= ROOM);
    if (size_old > 0) memcpy(fresh, old, size_old < size_new ? size_old : size_new);
    return fresh;
}

static void begin(bool lww)
{
    used = 0;
    mem = (struct mem){.resize = resize};
    o = oracle_new(&mem, lww);
    memset(seen, 0, sizeof seen);
    time_us = 0;
}

static struct dot writes(uint32_t site, struct oracle_change deed)
{
    static const struct cell_write without_rule;
    const uint32_t writer = oracle_writer_index(o, site + 1);
    const uint32_t n = seen[site].n[writer] + 1U;
    const struct oracle_write w = {writer, n, n, ++time_us, &seen[site]};

    deed.write = &without_rule;
    (void)oracle_record_entry(o, &w);
    assert_true(oracle_record_change(o, &deed, 1));
    seen[site].n[writer] = (uint16_t)w.first_seq;
    return (struct dot){site + 1, w.first_seq};
}

static struct dot sets(uint32_t site, const char *value)
{
    return writes(site, (struct oracle_change){.kind = ORACLE_PUT, .value = bytes_of_str(value)});
}

static void removes(uint32_t site)
{
    writes(site, (struct oracle_change){.kind = ORACLE_REMOVE});
}

static void adds(uint32_t site, int64_t amount)
{
    writes(site, (struct oracle_change){.kind = ORACLE_ADD, .amount = amount});
}

static void ends(uint32_t site, int64_t ms)
{
    writes(site, (struct oracle_change){.kind = ORACLE_SET_EXPIRY, .expires_at_ms = ms});
}

static void hears(uint32_t site, uint32_t other)
{
    for (uint32_t i = 0; i < ORACLE_WRITERS_MAX; i++)
        if (seen[other].n[i] > seen[site].n[i]) seen[site].n[i] = seen[other].n[i];
}

static struct oracle_item item_at(uint32_t site, int64_t now_ms)
{
    struct oracle_item item;

    (void)oracle_compute_item(o, 0, &seen[site], now_ms, &item);
    return item;
}

/* Asserts that the key has `n` values at this replica, and that the newest value is
 * `last`. */
static void shows(uint32_t site, uint32_t n, const char *last)
{
    const struct oracle_item item = item_at(site, 1);

    assert_int_equal(item.n, n);
    if (n > 0) assert_true(bytes_equal(item.values[n - 1], bytes_of_str(last)));
}

static void a_write_replaces_what_it_has_seen(void **state)
{
    (void)state;
    begin(false);
    sets(A, "a");
    sets(B, "b"); /* S1: concurrent SETs. */
    hears(C, A);
    hears(C, B);
    shows(C, 2, "b");
    sets(C, "c"); /* VV5: a third replica resolves the siblings. */
    hears(A, C);
    shows(A, 1, "c");
    removes(A);
    sets(B, "d");
    hears(B, A);
    shows(B, 1, "d");
}

static void a_context_names_what_is_replaced(void **state)
{
    (void)state;
    begin(false);
    const struct dot read = sets(A, "a");
    sets(B, "b");
    hears(A, B);
    writes(A, (struct oracle_change){.kind = ORACLE_REMOVE, .context = &read, .n_context = 1});
    shows(A, 1, "b"); /* VV10: a delete with an old context spares a newer value. */
    writes(A, (struct oracle_change){.kind = ORACLE_PUT, .value = BYTES_OF("c"), .context = &read});
    shows(A, 2, "c"); /* VV1: a write with an empty context replaces nothing. */
}

static void under_lww_the_latest_counts(void **state)
{
    (void)state;
    begin(true);
    sets(A, "a");
    sets(B, "b");
    hears(A, B);
    shows(A, 1, "b"); /* S1: the later SET wins. */
    removes(C);
    hears(A, C);
    shows(A, 0, NULL);
}

static void what_a_set_has_not_seen_is_still_added(void **state)
{
    (void)state;
    begin(false);
    adds(A, 5);
    hears(B, A);
    adds(B, 2);
    sets(A, "100"); /* C4: a SET concurrent with an increment. */
    hears(A, B);
    assert_int_equal(item_at(A, 1).sum, 2);
    removes(A);
    adds(B, 1);
    hears(A, B);
    /* C3: a concurrent increment survives a DEL. */
    assert_int_equal(item_at(A, 1).sum, 1);
    adds(A, 3);
    assert_int_equal(item_at(A, 1).sum, 4);
}

static void a_deadline_that_nobody_replaced_holds(void **state)
{
    (void)state;
    begin(false);
    sets(A, "a");
    hears(B, A);
    hears(C, A);
    ends(A, 40);
    ends(B, 10);
    hears(C, A);
    assert_int_equal(item_at(C, 1).expires_at_ms, 40);
    ends(C, 5);
    hears(C, B);
    assert_int_equal(item_at(C, 1).expires_at_ms, 10);
    /* The key still exists in the millisecond of its expiry time. */
    assert_int_equal(item_at(C, 10).n, 1);
    assert_int_equal(item_at(C, 11).n, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_write_replaces_what_it_has_seen),
        cmocka_unit_test(a_context_names_what_is_replaced),
        cmocka_unit_test(under_lww_the_latest_counts),
        cmocka_unit_test(what_a_set_has_not_seen_is_still_added),
        cmocka_unit_test(a_deadline_that_nobody_replaced_holds),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
