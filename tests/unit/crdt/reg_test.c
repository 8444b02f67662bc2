/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the register CRDT (crdt/reg.h): multi-master conflict scenarios, single
 * operations, and the encoding. history.h defines the terms. J3 and J4 are invariants in
 * crdt/reg.h. Ids such as S1, MP3 and VV1 are scenarios in
 * docs/internals/scenarios.md. */
#include "unit.h"

#include "crdt/reg_play.h"
#include "mem_test_alloc.h"

/* ---- the scenarios ---- */

static struct play now_played;

/* Returns the register that results from all writes of `h`, after checking that 20 random
 * delivery orders agree. The writes have the values a, b, c and so on. */
static const struct reg *outcome(const struct history *h, bool lww)
{
    struct play *p = &now_played;

    if (p->mem.resize != NULL) play_end(p);
    play_begin(p, lww);
    play_history(p, h);
    play_hear(p, all_of(h), 0, &p->spare[0].reg);
    for (uint64_t seed = 1; seed <= 20; seed++) {
        play_hear(p, all_of(h), seed, &p->spare[1].reg);
        assert_true(is_same_reg(&p->spare[0].reg, &p->spare[1].reg));
    }
    return &p->spare[0].reg;
}

/* Asserts the result of the history. For example, "b of ab" means that b is visible and a
 * is its sibling, and "-" means that no value is visible. */
static void assert_outcome(const struct history *h, bool lww, int64_t now_ms, const char *want)
{
    const struct reg *r = outcome(h, lww);
    const struct value_version *shown = reg_visible_version(r, now_ms);
    char text[WRITES_MAX + 8] = {shown != NULL ? (char)*shown->value.at : '-', 0};

    if (r->n > 1) strcat(text, " of ");
    for (uint32_t i = 0; i < r->n && r->n > 1; i++)
        strncat(text, (const char *)r->at[i].value.at, 1);
    assert_string_equal(text, want);
}

static int64_t shown_until(const struct history *h, bool lww)
{
    const struct reg *r = outcome(h, lww);

    return reg_expires_at_ms(r, reg_visible_version(r, 0)->dot);
}

/* Returns `h` extended by two concurrent writes on A and B, which are then delivered to
 * all sites. */
static struct history both(const struct history *h, uint32_t kind_a, int64_t time_a,
                           uint32_t kind_b, int64_t time_b)
{
    struct history next = *h;

    history_write(&next, A, kind_a, time_a);
    history_write(&next, B, kind_b, time_b);
    history_hear_all(&next);
    return next;
}

static const struct history nothing = {.sites = 3};

static struct history set_once(uint32_t kind)
{
    struct history h = nothing;

    history_write(&h, C, kind, 1);
    history_hear_all(&h);
    return h;
}

static void the_later_of_two_sets_shows(void **state)
{
    (void)state;
    struct history h = both(&nothing, SET, 10, SET, 20); /* Scenario S1. */
    assert_outcome(&h, true, 0, "b");
    assert_outcome(&h, false, 0, "b of ab");

    h = both(&nothing, SET, 10, SET, 10); /* Scenario S2. */
    assert_outcome(&h, true, 0, "a");
    assert_outcome(&h, false, 0, "a of ab");

    h = nothing; /* Scenario S7. */
    history_write(&h, A, SET, 10);
    history_write(&h, B, SET, 20);
    history_write(&h, C, SET, 15);
    assert_outcome(&h, true, 0, "b");
    assert_outcome(&h, false, 0, "b of abc");

    h = set_once(SET); /* Scenario S14. */
    history_write(&h, A, SET, 10);
    history_write(&h, A, SET, 11);
    history_write(&h, B, SET, 20);
    assert_outcome(&h, true, 0, "d");
    assert_outcome(&h, false, 0, "d of cd");
}

static void a_set_replaces_what_it_has_seen_whatever_the_clocks_say(void **state)
{
    (void)state;
    struct history h = nothing; /* Scenarios S3 and CC2. */

    history_write(&h, A, SET, 3600000);
    history_hear_all(&h);
    history_write(&h, B, SET, 10);
    assert_outcome(&h, true, 0, "b");
    assert_outcome(&h, false, 0, "b");
}

static void a_delete_takes_only_what_it_has_seen(void **state)
{
    (void)state;
    const struct history x = set_once(SET);

    struct history h = both(&x, DEL, 10, SET, 20); /* Scenarios S4 and VV11. */
    assert_outcome(&h, true, 0, "c");
    assert_outcome(&h, false, 0, "c");
    h = both(&x, DEL, 20, SET, 10);
    assert_outcome(&h, true, 0, "-");
    assert_outcome(&h, false, 0, "c");
    h = both(&x, DEL, 10, DEL, 20); /* Scenarios S6 and VV12. */
    assert_outcome(&h, true, 0, "-");
    assert_outcome(&h, false, 0, "-");
}

static void a_deadline_stays_with_its_value(void **state)
{
    (void)state;
    const struct history x = set_once(SET);

    for (int lww = 0; lww <= 1; lww++) {
        struct history h = both(&x, EXPIRE, 20, SET, 10); /* Scenario MP3. */
        assert_outcome(&h, lww, 0, "c");
        assert_true(shown_until(&h, lww) == INT64_MAX);

        h = both(&nothing, SET_EX, 10, SET, 20); /* Scenario MP4. */
        assert_outcome(&h, lww, 0, lww ? "b" : "b of ab");
        assert_true(shown_until(&h, lww) == INT64_MAX);

        h = both(&nothing, SET_EX, 20, SET, 10); /* Scenario MP5. */
        assert_outcome(&h, lww, 0, lww ? "a" : "a of ab");
        assert_int_equal(shown_until(&h, lww), 100);

        /* MP6: B writes b after a has expired. The old TTL must not apply to b. */
        h = set_once(SET_EX);
        history_write(&h, B, SET, 200);
        assert_outcome(&h, lww, 1000, "b");
    }
}

static void the_longest_deadline_holds_and_under_lww_the_latest(void **state)
{
    (void)state;
    const struct history x = set_once(SET);

    struct history h = both(&x, EXPIRE, 20, PERSIST, 10); /* Scenarios MP2 and MP16. */
    assert_int_equal(shown_until(&h, true), 300);
    assert_true(shown_until(&h, false) == INT64_MAX);
    h = both(&x, EXPIRE, 10, PERSIST, 20);
    assert_true(shown_until(&h, true) == INT64_MAX);
    assert_true(shown_until(&h, false) == INT64_MAX);
    h = both(&x, PERSIST, 10, EXPIRE, 20);
    assert_int_equal(shown_until(&h, true), 500);
    assert_true(shown_until(&h, false) == INT64_MAX);

    /* MP9: the value has expired on one site while another site extends its TTL. */
    h = set_once(SET_EX);
    assert_outcome(&h, false, 100, "a");
    assert_outcome(&h, false, 101, "-");
    history_write(&h, B, EXPIRE, 99);
    assert_outcome(&h, false, 101, "a");
    assert_outcome(&h, true, 101, "a");

    /* MP15: extending the TTL does not bring back a deleted key. */
    h = both(&x, DEL, 10, EXPIRE, 20);
    assert_outcome(&h, false, 0, "-");
}

/* One site may have removed an expired version that another site still has. Both sites
 * must show the same value. */
static void a_version_that_is_over_hides_no_other(void **state)
{
    (void)state;
    struct history h = both(&nothing, SET_EX, 20, SET, 10);

    assert_outcome(&h, false, 100, "a of ab");
    assert_outcome(&h, false, 101, "b of ab");
    assert_outcome(&h, true, 101, "-");

    /* For that reason, EXPIRE applies to both versions. */
    history_write(&h, C, EXPIRE, 30);
    assert_outcome(&h, false, 500, "a of ab");
    assert_outcome(&h, false, 501, "- of ab");
}

/* ---- one register ---- */

static struct value_version version(uint64_t writer, uint64_t n, const char *value)
{
    return (struct value_version){{writer, n}, (int64_t)n, false, bytes_of_str(value), {0}};
}

static void put(struct reg *r, struct value_version v, const struct dot *context, uint32_t n)
{
    reg_apply_write(r, &v, context, n);
}

static void a_context_replaces_what_its_client_saw(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct reg r = reg_new(&mem, false);
    const struct dot a1 = {1, 1}, a2 = {1, 2};

    put(&r, version(1, 1, "v1"), NULL, 0); /* Scenario VV1. */
    put(&r, version(1, 2, "v2"), NULL, 0);
    assert_int_equal(r.n, 2);

    struct value_version gone = {.dot = {1, 3}, .is_tombstone = true}; /* Scenario VV10. */
    reg_apply_write(&r, &gone, &a1, 1);
    assert_int_equal(r.n, 1);
    assert_int_equal(dot_compare(r.at[0].dot, a2), 0);

    put(&r, version(1, 4, "v4"), NULL, 0);
    put(&r, version(1, 5, "v5"), (struct dot[]){a2, {1, 4}}, 2); /* Scenario VV2. */
    assert_int_equal(r.n, 1);

    put(&r, version(1, 6, "a"), &(struct dot){1, 5}, 1); /* Scenarios VV4 and VV6. */
    put(&r, version(2, 1, "b"), &(struct dot){1, 5}, 1);
    put(&r, version(3, 1, "c"), &(struct dot){1, 5}, 1);
    assert_int_equal(r.n, 3);
    /* Scenario VV5. */
    put(&r, version(3, 2, "m"), (struct dot[]){{1, 6}, {2, 1}, {3, 1}}, 3);
    assert_int_equal(r.n, 1);
    reg_free(&r);
}

/* Scenarios VV7 and VV8. */
static void there_are_no_more_versions_than_clients_that_write(void **state)
{
    (void)state;
    enum { CLIENTS = 7 };
    struct mem mem = mem_for_test();
    struct prng p = prng_seed(3);
    uint64_t n = 0;

    for (uint32_t clients = 1; clients <= CLIENTS; clients++) {
        struct reg r = reg_new(&mem, false);
        struct dot context[CLIENTS][CLIENTS];
        uint32_t n_context[CLIENTS] = {0}, most = 0;

        for (int i = 0; i < 1000; i++) {
            const uint64_t who = prng_below(&p, clients);
            put(&r, version(1, ++n, "v"), context[who], n_context[who]);
            assert_true(r.n <= clients);
            if (r.n > most) most = r.n;
            /* The client reads again, and other clients may write before its next
             * write. */
            n_context[who] = r.n;
            for (uint32_t j = 0; j < r.n; j++)
                context[who][j] = r.at[j].dot;
        }
        assert_int_equal(most, clients);
        reg_free(&r);
    }
}

/* All changes in one EXEC have the same dot, and the last change wins. */
static void a_write_may_change_its_own_version(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();

    for (int lww = 0; lww <= 1; lww++) {
        struct reg r = reg_new(&mem, lww);
        struct part_expiry d = {{1, 1}, {1, 1}, 1, 50};

        put(&r, version(1, 1, "a"), NULL, 0);
        reg_set_expiry(&r, &d, NULL, 0);
        d.expires_at_ms = 40;
        reg_set_expiry(&r, &d, NULL, 0);
        assert_int_equal(reg_expires_at_ms(&r, d.part), 40);
        put(&r, version(1, 1, "b"), NULL, 0);
        assert_int_equal(r.n, 1);
        assert_true(bytes_equal(r.at[0].value, BYTES_OF("b")));
        assert_true(reg_expires_at_ms(&r, d.part) == INT64_MAX);

        const struct value_version gone = {.dot = {1, 1}, .time = 1, .is_tombstone = true};
        reg_apply_write(&r, &gone, NULL, 0);
        assert_null(reg_visible_version(&r, 0));
        assert_int_equal(r.n, lww);
        put(&r, version(1, 1, "c"), NULL, 0);
        assert_true(bytes_equal(reg_visible_version(&r, 0)->value, BYTES_OF("c")));
        reg_free(&r);
    }
}

/* Invariant J4: a later write of a collection element turns the key's string value into a
 * tombstone, and only one of the two sites has done so yet. */
static void a_value_that_one_side_let_go_is_gone(void **state)
{
    (void)state;
    static struct play p;

    play_begin(&p, true);
    struct site *a = &p.sites[0], *b = &p.sites[1], *out = p.spare;
    for (uint32_t i = 0; i < 2; i++) {
        put(&p.sites[i].reg, version(1, 1, "a"), NULL, 0);
        version_vector_advance(&p.sites[i].seen, (struct dot){1, 1});
    }
    reg_set_expiry(&b->reg, &(struct part_expiry){{1, 1}, {2, 1}, 2, 50}, NULL, 0);
    version_vector_advance(&b->seen, (struct dot){2, 1});
    a->reg.at[0].is_tombstone = true;
    a->reg.at[0].value = (struct bytes){0};

    reg_merge(&out[0].reg, &a->reg, &a->seen, &b->reg, &b->seen);
    reg_merge(&out[1].reg, &b->reg, &b->seen, &a->reg, &a->seen);
    assert_true(is_same_reg(&out[0].reg, &out[1].reg));
    assert_true(is_same_reg(&out[0].reg, &a->reg));
    play_end(&p);
}

/* ---- encoding ---- */

static void one_version_takes_few_bytes_and_no_memory(void **state)
{
    (void)state;
    static struct play p;

    play_begin(&p, true);
    for (uint64_t i = 0; i < 8192; i++)
        writer_table_intern(&p.writers, i << 32);
    struct value_version v = version(UINT64_C(8191) << 32, (UINT64_C(1) << 35) - 1, "value");
    put(&p.spare[0].reg, v, NULL, 0);
    assert_true(comes_back(&p, &p.spare[0].reg));
    assert_int_equal(p.meta.len, 15);
    assert_int_equal(p.room.len, 0);

    const size_t used = p.mem.used;
    for (int i = 0; i < 100; i++) {
        v.time++;
        put(&p.spare[0].reg, v, NULL, 0);
        p.meta.len = 0;
        const struct bytes value = reg_encode(&p.meta, &p.room, &p.spare[0].reg, &p.writers);
        assert_ptr_equal(value.at, v.value.at);
        assert_true(reg_decode(buf_bytes(&p.meta), value, &p.writers, &p.spare[0].reg));
        assert_int_equal(p.mem.used, used);
    }
    play_end(&p);
}

/* Invariant J3 of crdt/reg.h. */
static void each_policy_refuses_what_only_the_other_keeps(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct reg latest = reg_new(&mem, true), all = reg_new(&mem, false);
    struct writer_table w = writer_table_new(&mem);
    struct buf meta = buf_new(&mem), room = buf_new(&mem);

    reg_apply_write(&latest, &(struct value_version){.dot = {1, 1}, .is_tombstone = true}, NULL, 0);
    struct bytes value = reg_encode(&meta, &room, &latest, &w);
    assert_true(reg_decode(buf_bytes(&meta), value, &w, &latest));
    assert_false(reg_decode(buf_bytes(&meta), value, &w, &all));
    assert_false(reg_decode(buf_bytes(&meta), BYTES_OF("a"), &w, &latest));

    put(&all, version(1, 1, "a"), NULL, 0);
    put(&all, version(2, 1, "b"), NULL, 0);
    value = reg_encode(&meta, &room, &all, &w);
    assert_true(reg_decode((struct bytes){0}, value, &w, &all));
    assert_false(reg_decode((struct bytes){0}, value, &w, &latest));

    reg_free(&latest);
    reg_free(&all);
    writer_table_free(&w);
    buf_free(&meta);
    buf_free(&room);
    assert_int_equal(mem.used, 0);
}

/* Checks that bytes that decode as a register encode to the same bytes, and that a failed
 * decode leaves the register empty. */
static void check_bytes(struct play *p, struct bytes meta, struct bytes value)
{
    struct reg *r = &p->spare[1].reg;

    if (!reg_decode(meta, value, &p->writers, r)) {
        assert_int_equal(r->n + r->expiries.n, 0);
        return;
    }
    struct buf again = buf_new(&p->mem), room = buf_new(&p->mem);
    assert_true(bytes_equal(reg_encode(&again, &room, r, &p->writers), value));
    assert_true(bytes_equal(buf_bytes(&again), meta));
    buf_free(&again);
    buf_free(&room);
}

static void bytes_that_are_cut_or_changed_are_refused_or_mean_something(void **state)
{
    (void)state;
    static struct play p;
    struct prng r = prng_seed(5);

    for (uint32_t i = 0; i < 400; i++) {
        play_begin(&p, i % 2);
        const struct history h = history_random(&r, 12, KINDS);
        play_history(&p, &h);
        play_hear(&p, all_of(&h), 0, &p.spare[0].reg);
        const struct bytes value = reg_encode(&p.meta, &p.room, &p.spare[0].reg, &p.writers);
        const struct bytes meta = buf_bytes(&p.meta);
        check_bytes(&p, meta, value);

        /* Corrupt the part that contains the header: the metadata if there is any,
         * otherwise the value. */
        const struct bytes whole = meta.len > 0 ? meta : value;
        for (size_t at = 0; at < whole.len; at++) {
            uint8_t *bytes = mem_alloc(&p.mem, whole.len);
            memcpy(bytes, whole.at, whole.len);
            const struct bytes cut = {bytes, at};
            check_bytes(&p, meta.len > 0 ? cut : meta, meta.len > 0 ? value : cut);
            bytes[at] ^= (uint8_t)prng_range(&r, 1, 255);
            const struct bytes bad = {bytes, whole.len};
            check_bytes(&p, meta.len > 0 ? bad : meta, meta.len > 0 ? value : bad);
            p.spare[1].reg.n = p.spare[1].reg.expiries.n = 0;
            mem_free(&p.mem, bytes, whole.len);
        }
        play_end(&p);
    }
}

static int end_of_scenarios(void **state)
{
    (void)state;
    if (now_played.mem.resize != NULL) play_end(&now_played);
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_later_of_two_sets_shows),
        cmocka_unit_test(a_set_replaces_what_it_has_seen_whatever_the_clocks_say),
        cmocka_unit_test(a_delete_takes_only_what_it_has_seen),
        cmocka_unit_test(a_deadline_stays_with_its_value),
        cmocka_unit_test(the_longest_deadline_holds_and_under_lww_the_latest),
        cmocka_unit_test(a_version_that_is_over_hides_no_other),
        cmocka_unit_test(a_context_replaces_what_its_client_saw),
        cmocka_unit_test(there_are_no_more_versions_than_clients_that_write),
        cmocka_unit_test(a_write_may_change_its_own_version),
        cmocka_unit_test(a_value_that_one_side_let_go_is_gone),
        cmocka_unit_test(one_version_takes_few_bytes_and_no_memory),
        cmocka_unit_test(each_policy_refuses_what_only_the_other_keeps),
        cmocka_unit_test(bytes_that_are_cut_or_changed_are_refused_or_mean_something),
    };
    return cmocka_run_group_tests(tests, NULL, end_of_scenarios);
}
