/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the simulator's reference model (oracle) of MODE multi on histories with known
 * results. A site is one server's replica. Ids such as S1 and VV5 are scenarios in
 * tests/scenarios.md. */
#include "unit.h"

#include "sim/checkers/multi/oracle.h"

enum { A, B, C, SITES, ARENA_BYTES = 4 << 20 };

static uint8_t arena[ARENA_BYTES];
static size_t arena_used;
static struct mem mem;
static struct oracle *oracle;
static struct oracle_vector seen[SITES];
static int64_t time_us;

/* A bump allocator. The oracle never frees memory, so setup() resets the whole arena. */
static void *arena_resize(void *ctx, void *old, size_t size_old, size_t size_new)
{
    uint8_t *block = arena + arena_used;

    (void)ctx;
    if (size_new == 0) return NULL;
    arena_used += (size_new + 15) / 16 * 16;
    assert_true(arena_used <= ARENA_BYTES);
    if (size_old > 0) memcpy(block, old, size_old < size_new ? size_old : size_new);
    return block;
}

static void setup(bool lww)
{
    arena_used = 0;
    mem = (struct mem){.resize = arena_resize};
    oracle = oracle_new(&mem, lww);
    memset(seen, 0, sizeof seen);
    time_us = 0;
}

static struct dot apply_write(uint32_t site, struct oracle_change op)
{
    static const struct cell_write without_rule;
    const uint32_t writer = oracle_writer_index(oracle, site + 1);
    const uint32_t n = seen[site].n[writer] + 1U;
    const struct oracle_write w = {writer, n, n, ++time_us, &seen[site]};

    op.write = &without_rule;
    (void)oracle_record_entry(oracle, &w);
    assert_true(oracle_record_change(oracle, &op, 1));
    seen[site].n[writer] = (uint16_t)w.first_seq;
    return (struct dot){site + 1, w.first_seq};
}

static struct dot set_value(uint32_t site, const char *value)
{
    return apply_write(site,
                       (struct oracle_change){.kind = ORACLE_PUT, .value = bytes_of_str(value)});
}

static void remove_key(uint32_t site)
{
    apply_write(site, (struct oracle_change){.kind = ORACLE_REMOVE});
}

static void add_amount(uint32_t site, int64_t amount)
{
    apply_write(site, (struct oracle_change){.kind = ORACLE_ADD, .amount = amount});
}

static void set_expiry(uint32_t site, int64_t expires_at_ms)
{
    apply_write(site,
                (struct oracle_change){.kind = ORACLE_SET_EXPIRY, .expires_at_ms = expires_at_ms});
}

static void sync_from(uint32_t site, uint32_t source)
{
    for (uint32_t i = 0; i < ORACLE_WRITERS_MAX; i++)
        if (seen[source].n[i] > seen[site].n[i]) seen[site].n[i] = seen[source].n[i];
}

static struct oracle_item item_at(uint32_t site, int64_t now_ms)
{
    struct oracle_item item;

    (void)oracle_compute_item(oracle, 0, &seen[site], now_ms, &item);
    return item;
}

/* Asserts that the key has `n` values at this replica, and that the newest value is
 * `last`. */
static void expect_values(uint32_t site, uint32_t n, const char *last)
{
    const struct oracle_item item = item_at(site, 1);

    assert_int_equal(item.n, n);
    if (n > 0) assert_true(bytes_equal(item.values[n - 1], bytes_of_str(last)));
}

static void write_replaces_values_it_has_seen(void **state)
{
    (void)state;
    setup(false);
    set_value(A, "a");
    set_value(B, "b"); /* S1: concurrent SETs. */
    sync_from(C, A);
    sync_from(C, B);
    expect_values(C, 2, "b");
    set_value(C, "c"); /* VV5: a third replica resolves the siblings. */
    sync_from(A, C);
    expect_values(A, 1, "c");
    remove_key(A);
    set_value(B, "d");
    sync_from(B, A);
    expect_values(B, 1, "d");
}

static void context_selects_values_to_replace(void **state)
{
    (void)state;
    setup(false);
    const struct dot read = set_value(A, "a");
    set_value(B, "b");
    sync_from(A, B);
    apply_write(A, (struct oracle_change){.kind = ORACLE_REMOVE, .context = &read, .n_context = 1});
    expect_values(A, 1, "b"); /* VV10: a delete with an old context spares a newer value. */
    apply_write(
        A, (struct oracle_change){.kind = ORACLE_PUT, .value = BYTES_OF("c"), .context = &read});
    expect_values(A, 2, "c"); /* VV1: a write with an empty context replaces nothing. */
}

static void latest_write_wins_under_lww(void **state)
{
    (void)state;
    setup(true);
    set_value(A, "a");
    set_value(B, "b");
    sync_from(A, B);
    expect_values(A, 1, "b"); /* S1: the later SET wins. */
    remove_key(C);
    sync_from(A, C);
    expect_values(A, 0, NULL);
}

static void concurrent_increment_survives_set_and_del(void **state)
{
    (void)state;
    setup(false);
    add_amount(A, 5);
    sync_from(B, A);
    add_amount(B, 2);
    set_value(A, "100"); /* C4: a SET concurrent with an increment. */
    sync_from(A, B);
    assert_int_equal(item_at(A, 1).sum, 2);
    remove_key(A);
    add_amount(B, 1);
    sync_from(A, B);
    /* C3: a concurrent increment survives a DEL. */
    assert_int_equal(item_at(A, 1).sum, 1);
    add_amount(A, 3);
    assert_int_equal(item_at(A, 1).sum, 4);
}

static void expiry_holds_until_replaced(void **state)
{
    (void)state;
    setup(false);
    set_value(A, "a");
    sync_from(B, A);
    sync_from(C, A);
    set_expiry(A, 40);
    set_expiry(B, 10);
    sync_from(C, A);
    assert_int_equal(item_at(C, 1).expires_at_ms, 40);
    set_expiry(C, 5);
    sync_from(C, B);
    assert_int_equal(item_at(C, 1).expires_at_ms, 10);
    /* The key still exists in the millisecond of its expiry time. */
    assert_int_equal(item_at(C, 10).n, 1);
    assert_int_equal(item_at(C, 11).n, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(write_replaces_values_it_has_seen),
        cmocka_unit_test(context_selects_values_to_replace),
        cmocka_unit_test(latest_write_wins_under_lww),
        cmocka_unit_test(concurrent_increment_survives_set_and_del),
        cmocka_unit_test(expiry_holds_until_replaced),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
