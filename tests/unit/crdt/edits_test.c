/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the merge of strings that two servers have changed in place. */
#include "crdt/edits.h"

#include "mem_test_alloc.h"
#include "unit.h"

enum { VALUE_BYTES = 64 };

struct replica {
    uint8_t value[VALUE_BYTES];
    struct buf rule;
    struct value_version version;
};

struct replica_pair {
    struct mem mem;
    struct replica a, b;
    int64_t time;
};

/* Both servers start from the same SET, whose bytes are all `fill`. */
static void pair_init(struct replica_pair *p, uint8_t fill)
{
    *p = (struct replica_pair){.mem = mem_for_test(), .time = 1};
    for (struct replica *r = &p->a; r != NULL; r = r == &p->a ? &p->b : NULL) {
        memset(r->value, fill, VALUE_BYTES);
        r->rule = buf_new(&p->mem);
        r->version = (struct value_version){
            .dot = {1, 1}, .time = 1, .value = {r->value, VALUE_BYTES}};
    }
}

static void pair_free(struct replica_pair *p)
{
    buf_free(&p->a.rule);
    buf_free(&p->b.rule);
    assert_int_equal(p->mem.used, 0);
}

static void set_merge_rule(struct replica *r, struct buf rule)
{
    buf_free(&r->rule);
    r->rule = rule;
    r->version.rule = buf_bytes(&rule);
    assert_true(merge_rule_is_valid(r->version.rule));
}

static void set_bit(struct replica_pair *p, struct replica *r, uint32_t bit, bool on)
{
    const struct value_version *old = &r->version;
    const struct value_version next = {
        .dot = {(r == &p->a ? 1ULL : 2ULL) << 32, 1}, .time = ++p->time, .value = old->value};
    const unsigned mask = 0x80u >> bit % 8;
    struct buf rule = buf_new(&p->mem);

    edits_encode_merge_rule(&rule, (struct bitmap_versions){&p->mem, &old, 1}, &next,
                            &(struct bit_range){bit, 1, on}, 1, NULL);
    r->value[bit / 8] = (uint8_t)(on ? r->value[bit / 8] | mask : r->value[bit / 8] & ~mask);
    r->version = next;
    set_merge_rule(r, rule);
}

/* Server B receives A's version, and has none of its own. */
static void copy_to_b(struct replica_pair *p)
{
    struct buf rule = buf_new(&p->mem);

    buf_put(&rule, p->a.rule.at, p->a.rule.len);
    memcpy(p->b.value, p->a.value, VALUE_BYTES);
    set_merge_rule(&p->b, rule);
}

/* Merges the versions of A and B. Asserts whether the merge is exact, and the first and
 * last byte of the result. B's version must be the later one. */
static void expect_merge(struct replica_pair *p, bool exact, uint8_t first, uint8_t last)
{
    const struct value_version *at[] = {&p->a.version, &p->b.version};
    const struct bitmap_versions both = {&p->mem, at, 2};
    struct buf out = buf_new(&p->mem);

    edits_merge_versions(&out, both);
    assert_int_equal(edits_merge_is_lossless(both), exact);
    assert_int_equal(out.len, VALUE_BYTES);
    assert_int_equal(out.at[0], first);
    assert_int_equal(out.at[VALUE_BYTES - 1], last);
    buf_free(&out);
}

static void any_number_of_set_bits_merge_with_a_short_history(void **state)
{
    struct replica_pair p;
    (void)state;

    pair_init(&p, 0);
    for (uint32_t bit = 0; bit < VALUE_BYTES * 8; bit++)
        set_bit(&p, bit % 2 == 0 ? &p.a : &p.b, bit, true);
    expect_merge(&p, true, 0xff, 0xff);
    assert_in_range(p.a.rule.len, 1, 30 + EDITS_SET_ONLY_MAX * 6);
    pair_free(&p);
}

static void later_edit_of_same_bit_wins_and_is_a_conflict(void **state)
{
    struct replica_pair p;
    (void)state;

    pair_init(&p, 0xff);
    set_bit(&p, &p.a, 0, false);
    set_bit(&p, &p.a, 0, true);
    set_bit(&p, &p.a, VALUE_BYTES * 8 - 1, false);
    set_bit(&p, &p.b, 0, false);
    expect_merge(&p, false, 0x7f, 0xfe);
    pair_free(&p);
}

static void dropped_edits_prevent_merge_only_if_unseen(void **state)
{
    (void)state;
    for (int seen = 0; seen <= 1; seen++) {
        struct replica_pair p;

        pair_init(&p, 0xff);
        for (uint32_t bit = 1; bit <= EDITS_MAX; bit++)
            set_bit(&p, &p.a, bit, false);
        if (seen) copy_to_b(&p);
        set_bit(&p, &p.a, 0, false);
        set_bit(&p, &p.b, VALUE_BYTES * 8 - 1, false);
        expect_merge(&p, seen, seen ? 0 : 0xff, 0xfe);
        pair_free(&p);
    }
}

static void edits_of_different_base_values_do_not_merge(void **state)
{
    struct replica_pair p;
    (void)state;

    pair_init(&p, 0);
    p.b.version.dot.n = 2;
    set_bit(&p, &p.a, 0, true);
    set_bit(&p, &p.b, 1, true);
    expect_merge(&p, false, 0x40, 0);
    pair_free(&p);
}

/* Replaces the replica's version by a new string that has only this bit. The write gets the
 * sequence number after the one in `seen`. */
static void create(struct replica_pair *p, struct replica *r, uint64_t writer, uint32_t bit,
                   struct version_vector *seen)
{
    const struct reg empty = reg_new(&p->mem, false);
    struct buf rule = buf_new(&p->mem);

    r->version.dot = (struct dot){writer, version_vector_get(seen, writer) + 1};
    r->version.time = ++p->time;
    memset(r->value, 0, VALUE_BYTES);
    r->value[bit / 8] = (uint8_t)(0x80u >> bit % 8);
    edits_encode_merge_rule(&rule, (struct bitmap_versions){&p->mem, NULL, 0}, &r->version,
                            &(struct bit_range){bit, 1, true}, 1,
                            &(struct edit_replica){&empty, seen});
    set_merge_rule(r, rule);
}

/* Server A has had many writers, and creates the string with the change 11 of its writer 50. */
static void creations_merge_only_if_concurrent(void **state)
{
    const uint64_t a = UINT64_C(1) << 32, b = UINT64_C(2) << 32;
    const struct {
        struct dot received[2]; /* By B, in addition to the old writers. */
        bool merges;
    } cases[] = {
        {{{a + 1, 9}, {a + 1, 9}}, true},
        {{{a + 50, 10}, {b, 7}}, true},
        {{{a + 50, 11}, {b, 7}}, false},
        {{{a + 50, 12}, {a + 51, 1}}, false}, /* A has restarted since. */
        {{{a + 1, 900}, {b, 7}}, true},       /* A has lost changes, */
        {{{a + 49, 900}, {b, 7}}, true},      /* or a whole writer. */
    };
    (void)state;

    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct replica_pair p;

        pair_init(&p, 0);
        struct version_vector at_a = version_vector_new(&p.mem);
        for (uint64_t old = 1; old < 1000; old += old == 1 ? 99 : 1)
            version_vector_advance(&at_a, (struct dot){a + old, 9});
        struct version_vector at_b = version_vector_copy(&p.mem, &at_a);
        version_vector_advance(&at_a, (struct dot){a + 50, 10});
        version_vector_advance(&at_b, cases[i].received[0]);
        version_vector_advance(&at_b, cases[i].received[1]);
        create(&p, &p.a, a + 50, 0, &at_a);
        create(&p, &p.b, b, 1, &at_b);
        set_bit(&p, &p.a, 2, true);
        set_bit(&p, &p.b, 3, true);
        expect_merge(&p, cases[i].merges, cases[i].merges ? 0xf0 : 0x50, 0);
        assert_in_range(p.b.rule.len, 1, 70);
        version_vector_free(&at_a);
        version_vector_free(&at_b);
        pair_free(&p);
    }
}

static void a_string_from_below_level_6_stays_out_of_its_successor(void **state)
{
    struct replica_pair p;
    (void)state;

    pair_init(&p, 0);
    struct version_vector seen = version_vector_new(&p.mem);
    const struct value_version *old = &p.a.version;
    const struct bit_range bit = {0, 1, true};

    p.a.value[0] = 0x80;
    for (uint32_t n = 0; n < 2; n++) {
        const struct value_version next = {
            .dot = {UINT64_C(1) << 32, n + 1}, .time = ++p.time, .value = old->value};
        struct buf rule = buf_new(&p.mem);

        edits_encode_merge_rule(&rule, (struct bitmap_versions){&p.mem, &old, n}, &next, &bit, 1,
                                n == 0 ? NULL : &(struct edit_replica){NULL, &seen});
        p.a.version = next;
        set_merge_rule(&p.a, rule);
        if (n == 0) version_vector_advance(&seen, next.dot);
    }
    create(&p, &p.b, UINT64_C(2) << 32, 1, &seen);
    expect_merge(&p, false, 0x40, 0);
    version_vector_free(&seen);
    pair_free(&p);
}

static void malformed_merge_rules_are_rejected(void **state)
{
    struct replica_pair p;
    (void)state;

    pair_init(&p, 0);
    set_bit(&p, &p.a, 0, true);
    assert_false(merge_rule_is_valid((struct bytes){p.a.rule.at, p.a.rule.len - 1}));
    /* Set a server index that is not in the rule's list of servers. */
    p.a.rule.at[p.a.rule.len - 4] = 1;
    assert_false(merge_rule_is_valid(buf_bytes(&p.a.rule)));
    assert_false(merge_rule_is_valid(BYTES_OF("")));
    assert_false(merge_rule_is_valid(BYTES_OF("\5")));
    assert_false(merge_rule_is_valid(BYTES_OF("\1\1")));
    pair_free(&p);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(any_number_of_set_bits_merge_with_a_short_history),
        cmocka_unit_test(later_edit_of_same_bit_wins_and_is_a_conflict),
        cmocka_unit_test(dropped_edits_prevent_merge_only_if_unseen),
        cmocka_unit_test(edits_of_different_base_values_do_not_merge),
        cmocka_unit_test(creations_merge_only_if_concurrent),
        cmocka_unit_test(a_string_from_below_level_6_stays_out_of_its_successor),
        cmocka_unit_test(malformed_merge_rules_are_rejected),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
