/* SPDX-License-Identifier: Apache-2.0 */
/* Tests cells (crdt/cell.h): single writes, conflict reports, tombstone removal and the
 * encoding. Two sites (replicas), A and B, each have one cell. G1 to G4 are invariants in
 * crdt/cell.h. Ids such as C1 are scenarios in tests/scenarios.md. */
#include "unit.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "crdt/cell_model.h"
#include "mem_test_alloc.h"

enum { SENT_MAX = 32 };

struct site_pair {
    struct mem mem;
    struct cell cells[2];
    /* For each site, the conflict that the last applied write reported. */
    struct write_conflict conflicts[2];
    uint64_t last_seq[2];
    int64_t now_ms;
    /* Storage for the `seen` bytes of the most recent writes. */
    struct buf seen[SENT_MAX];
    uint32_t n_sent;
};

static void site_pair_init(struct site_pair *t, bool lww)
{
    *t = (struct site_pair){.mem = mem_for_test(), .now_ms = 1000};
    for (int i = 0; i < 2; i++)
        t->cells[i] = cell_new(&t->mem, lww);
    for (int i = 0; i < SENT_MAX; i++)
        t->seen[i] = buf_new(&t->mem);
}

static void site_pair_free(struct site_pair *t)
{
    for (int i = 0; i < 2; i++)
        cell_free(&t->cells[i]);
    for (int i = 0; i < SENT_MAX; i++)
        buf_free(&t->seen[i]);
    assert_int_equal(t->mem.used, 0);
}

static void apply_write(struct site_pair *t, uint32_t site, const struct cell_write *w)
{
    assert_true(cell_apply_write(&t->cells[site], w, &t->conflicts[site]));
}

static void prepare_write(struct site_pair *t, uint32_t site, struct cell_write *w,
                          int64_t increment, const struct version_context *context)
{
    struct buf *seen = &t->seen[t->n_sent++ % SENT_MAX];

    seen->len = 0;
    cell_prepare_write(seen, &t->cells[site], w, (struct amount){increment, 0}, context, t->now_ms);
    w->seen = buf_bytes(seen);
}

/* Applies a new write on `site` only, and returns the write. `text` is the value, or the
 * increment as text. */
static struct cell_write write_on_site(struct site_pair *t, uint32_t site, enum write_kind kind,
                                       const char *text, int64_t expires_at_ms)
{
    struct cell_write w = {.kind = kind, .dot = {site + 1, ++t->last_seq[site]}};

    w.time = ++t->now_ms * 1000;
    w.expires_at_ms = expires_at_ms;
    if (kind == WRITE_PUT) w.value = bytes_of_str(text);
    prepare_write(t, site, &w, kind == WRITE_ADD ? atoi(text) : 0, NULL);
    apply_write(t, site, &w);
    return w;
}

static void write_and_replicate(struct site_pair *t, uint32_t site, enum write_kind kind,
                                const char *text, int64_t expires_at_ms)
{
    const struct cell_write w = write_on_site(t, site, kind, text, expires_at_ms);

    apply_write(t, !site, &w);
}

/* Makes concurrent writes on A and B and then applies each on the other site. A's write
 * has the earlier timestamp. */
static void write_concurrently(struct site_pair *t, enum write_kind kind_a, const char *a,
                               enum write_kind kind_b, const char *b)
{
    const struct cell_write of_a = write_on_site(t, A, kind_a, a, 0);
    const struct cell_write of_b = write_on_site(t, B, kind_b, b, 0);

    apply_write(t, A, &of_b);
    apply_write(t, B, &of_a);
}

/* Asserts that both sites show `want`. For example, "b+2" means the value "b" and a
 * counter sum of 2, and "-" means that the key does not exist. */
static void assert_visible(const struct site_pair *t, int64_t now_ms, const char *want)
{
    for (int i = 0; i < 2; i++) {
        struct visible_state visible;
        char text[32] = "-";

        if (cell_visible_state(&t->cells[i], now_ms, &visible)) text[0] = 0;
        if (visible.value != NULL) strcat(text, (const char *)visible.value->value.at);
        if (visible.has_increments)
            snprintf(text + strlen(text), 12, "+%d", (int)visible.sum.integer);
        assert_string_equal(text, want);
    }
}

/* ---- what clients see ---- */

static void set_and_delete_reset_only_observed_increments(void **state)
{
    (void)state;
    struct site_pair t;
    site_pair_init(&t, false);

    write_and_replicate(&t, A, WRITE_ADD, "5", 0); /* Scenarios C3, C4 and C7. */
    write_concurrently(&t, WRITE_REMOVE, NULL, WRITE_ADD, "1");
    assert_visible(&t, t.now_ms, "+1");
    write_and_replicate(&t, A, WRITE_PUT, "5", 0);
    write_concurrently(&t, WRITE_PUT, "100", WRITE_ADD, "2"); /* Scenario C4b. */
    assert_visible(&t, t.now_ms, "100+2");
    write_and_replicate(&t, B, WRITE_REMOVE, NULL, 0);
    assert_visible(&t, t.now_ms, "-");
    site_pair_free(&t);
}

/* Invariants G2 and G3 of crdt/cell.h. */
static void each_part_of_cell_expires_separately(void **state)
{
    (void)state;
    struct site_pair t;
    site_pair_init(&t, false);

    write_and_replicate(&t, A, WRITE_PUT, "5", 2000);
    write_and_replicate(&t, B, WRITE_ADD, "1", 0); /* The new row inherits the key's expiry time. */
    assert_visible(&t, 2000, "5+1");
    assert_visible(&t, 2001, "-");
    write_and_replicate(&t, A, WRITE_EXPIRY, NULL, 3000);
    write_and_replicate(&t, B, WRITE_ADD, "1", 0);
    assert_visible(&t, 3000, "5+2");
    assert_visible(&t, 3001, "-");

    t.now_ms = 3000;
    /* The old row has expired, so a new row begins. */
    write_and_replicate(&t, B, WRITE_ADD, "7", 0);
    assert_visible(&t, 3001, "+7");
    assert_int_equal(t.cells[A].row_expiries.n, 0);
    write_concurrently(&t, WRITE_PUT, "a", WRITE_PUT, "b");
    const struct cell_write expiry_write = write_on_site(&t, B, WRITE_EXPIRY, NULL, 4000);
    apply_write(&t, A, &expiry_write);
    /* This increment expires together with the key. */
    write_and_replicate(&t, A, WRITE_ADD, "1", 0);
    assert_visible(&t, 4000, "b+1");
    assert_visible(&t, 4001, "-");
    write_and_replicate(&t, A, WRITE_EXPIRY, NULL, 0); /* An expiry time of 0 acts as PERSIST. */
    assert_visible(&t, 4001, "b+1");
    site_pair_free(&t);
}

static void context_removes_only_versions_client_read(void **state)
{
    (void)state;
    struct site_pair t;
    site_pair_init(&t, false);

    write_concurrently(&t, WRITE_PUT, "a", WRITE_PUT, "b");
    write_and_replicate(&t, B, WRITE_ADD, "3", 0);
    const struct dot read[] = {{1, 1}, {9, 9}};
    struct cell_write w = {.kind = WRITE_REMOVE, .dot = {1, 2}, .time = 9};
    prepare_write(&t, A, &w, 0, &(struct version_context){read, 2});
    assert_int_equal(w.seen.len, 1);
    apply_write(&t, A, &w);
    apply_write(&t, B, &w);
    assert_visible(&t, t.now_ms, "b+3");
    site_pair_free(&t);
}

static void key_count_ignores_expiry_and_excludes_tombstones(void **state)
{
    (void)state;
    for (int lww = 0; lww <= 1; lww++) {
        struct site_pair t;
        site_pair_init(&t, lww);

        assert_true(cell_is_empty(&t.cells[A]));
        write_and_replicate(&t, A, WRITE_PUT, "a", 1);
        assert_visible(&t, t.now_ms, "-");
        assert_true(cell_counts_as_key(&t.cells[A]));
        write_and_replicate(&t, A, WRITE_REMOVE, NULL, 0);
        assert_false(cell_counts_as_key(&t.cells[A]));
        assert_int_equal(cell_is_empty(&t.cells[A]), !lww);
        if (!lww) {
            write_and_replicate(&t, A, WRITE_ADD, "1", 0);
            assert_true(cell_counts_as_key(&t.cells[A]));
            write_and_replicate(&t, B, WRITE_REMOVE, NULL, 0);
            assert_false(cell_counts_as_key(&t.cells[A]));
            assert_false(cell_is_empty(&t.cells[A]));
        }
        site_pair_free(&t);
    }
}

static void assert_cells_equal(struct site_pair *t)
{
    struct buf meta[2] = {buf_new(&t->mem), buf_new(&t->mem)};
    struct buf scratch[2] = {buf_new(&t->mem), buf_new(&t->mem)};
    struct writer_table w = writer_table_new(&t->mem);

    assert_true(bytes_equal(cell_encode(&meta[0], &scratch[0], &t->cells[0], &w),
                            cell_encode(&meta[1], &scratch[1], &t->cells[1], &w)));
    assert_true(bytes_equal(buf_bytes(&meta[0]), buf_bytes(&meta[1])));
    for (int i = 0; i < 2; i++) {
        buf_free(&meta[i]);
        buf_free(&scratch[i]);
    }
    writer_table_free(&w);
}

/* An EXEC is a single log entry, so all of its writes to the key have the same dot. */
enum { WRITES_PER_ENTRY = 4, ENTRIES = SENT_MAX / WRITES_PER_ENTRY };

struct entry {
    struct cell_write at[WRITES_PER_ENTRY];
    uint32_t site;
};

static void write_random_entry(struct site_pair *t, uint32_t site, struct prng *r, struct entry *e)
{
    struct visible_state visible;

    e->site = site;
    for (uint32_t i = 0; i < WRITES_PER_ENTRY;) {
        enum write_kind kind = (enum write_kind)prng_range(r, WRITE_PUT, WRITE_EXPIRY);
        const int64_t expires_at_ms = prng_chance(r, 500) ? t->now_ms + 100 : 0;
        if (kind == WRITE_ADD && t->cells[site].reg.lww) kind = WRITE_PUT;
        if (kind == WRITE_EXPIRY && !cell_visible_state(&t->cells[site], t->now_ms + 1, &visible))
            continue;
        e->at[i++] = write_on_site(t, site, kind, "1", expires_at_ms);
        t->last_seq[site] -= i < WRITES_PER_ENTRY;
    }
}

static void apply_entry(struct site_pair *t, uint32_t site, const struct entry *e)
{
    for (uint32_t i = 0; i < WRITES_PER_ENTRY; i++)
        apply_write(t, site, &e->at[i]);
}

static void writes_in_one_entry_apply_in_order(void **state)
{
    (void)state;
    struct prng r = prng_seed(3);
    struct entry e;

    for (uint32_t round = 0; round < 4000; round++) {
        struct site_pair t;
        int64_t sum = 0;
        bool exists = false;

        site_pair_init(&t, round % 2);
        for (uint32_t i = 0; i < ENTRIES; i++) {
            write_random_entry(&t, A, &r, &e);
            for (uint32_t j = 0; j < WRITES_PER_ENTRY; j++) {
                const enum write_kind kind = e.at[j].kind;
                if (kind == WRITE_PUT || kind == WRITE_REMOVE) sum = 0;
                if (kind == WRITE_PUT || kind == WRITE_REMOVE) exists = kind == WRITE_PUT;
                if (kind == WRITE_ADD) sum++;
            }
            apply_entry(&t, B, &e);
            char want[32] = "-";
            if (exists || sum > 0) strcpy(want, exists ? "1" : "");
            if (sum > 0) snprintf(want + strlen(want), 8, "+%d", (int)sum);
            assert_visible(&t, t.now_ms, want);
        }
        site_pair_free(&t);
    }
}

static void row_restarted_in_one_entry_has_later_ttl(void **state)
{
    (void)state;
    struct site_pair t;

    site_pair_init(&t, false);
    for (int i = 0; i < 4; i++) {
        t.last_seq[A] = 0;
        write_and_replicate(&t, A, i % 2 ? WRITE_ADD : WRITE_PUT, "1", i == 0 ? 2000 : 0);
    }
    assert_visible(&t, 2001, "1+1");
    site_pair_free(&t);
}

/* Invariant G4 of crdt/cell.h. */
static void replaying_entries_is_idempotent(void **state)
{
    (void)state;
    struct prng r = prng_seed(4);

    for (uint32_t round = 0; round < 8000; round++) {
        /* Each site's entries, in the order applied. */
        const struct entry *log[2][ENTRIES];
        struct entry sent[ENTRIES];
        uint32_t n_received[2] = {0}, n[2] = {0};
        struct site_pair t;

        site_pair_init(&t, round % 2);
        for (uint32_t i = 0; i <= ENTRIES; i++) {
            for (uint32_t site = A; site <= B; site++) {
                if (i < ENTRIES && prng_chance(&r, 500)) continue;
                for (; n_received[site] < i; n_received[site]++) {
                    const struct entry *e = &sent[n_received[site]];
                    if (e->site == site) continue;
                    apply_entry(&t, site, e);
                    log[site][n[site]++] = e;
                }
            }
            if (i == ENTRIES) break;
            const uint32_t site = (uint32_t)prng_below(&r, 2);
            write_random_entry(&t, site, &r, &sent[i]);
            log[site][n[site]++] = &sent[i];
        }
        assert_cells_equal(&t);
        for (uint32_t i = 0; i < 2 * ENTRIES; i++) {
            for (uint32_t j = i / 2; j < ENTRIES; j++)
                apply_entry(&t, i % 2, log[i % 2][j]);
            assert_cells_equal(&t);
        }
        site_pair_free(&t);
    }
}

/* ---- conflicts ---- */

static void assert_conflict(const struct site_pair *t, uint32_t site, const char *lost)
{
    const struct write_conflict *c = &t->conflicts[site];

    assert_int_equal(c->has_conflict, lost != NULL);
    if (lost == NULL) return;
    assert_int_equal(c->loser.dot.n > 0, *lost != 0);
    if (*lost) assert_string_equal(c->loser.value.at, lost);
}

static void lww_reports_concurrent_loser_as_conflict(void **state)
{
    (void)state;
    struct site_pair t;
    site_pair_init(&t, true);

    write_and_replicate(&t, A, WRITE_PUT, "x", 0);
    assert_conflict(&t, B, NULL);
    write_and_replicate(&t, B, WRITE_PUT, "y", 0);
    assert_conflict(&t, A, NULL);
    write_concurrently(&t, WRITE_PUT, "a", WRITE_PUT, "b");
    assert_conflict(&t, A, "a"); /* B's write replaced "a". */
    assert_conflict(&t, B, "a"); /* "a" arrived after the newer "b". */
    write_concurrently(&t, WRITE_REMOVE, NULL, WRITE_PUT, "b");
    assert_conflict(&t, A, NULL);
    /* The delete lost the conflict. */
    assert_true(t.conflicts[B].has_conflict && t.conflicts[B].loser.is_tombstone);
    write_concurrently(&t, WRITE_PUT, "a", WRITE_REMOVE, NULL);
    assert_conflict(&t, A, "a");
    assert_conflict(&t, B, "a");
    site_pair_free(&t);
}

static void crdt_reports_new_sibling_as_conflict(void **state)
{
    (void)state;
    struct site_pair t;
    site_pair_init(&t, false);

    write_and_replicate(&t, A, WRITE_PUT, "x", 0);
    write_and_replicate(&t, B, WRITE_PUT, "y", 0);
    assert_conflict(&t, A, NULL);
    write_concurrently(&t, WRITE_PUT, "a", WRITE_PUT, "b");
    assert_conflict(&t, A, "");
    assert_conflict(&t, B, "");
    write_concurrently(&t, WRITE_PUT, "a", WRITE_ADD, "1");
    assert_conflict(&t, A, NULL);
    assert_conflict(&t, B, NULL);
    write_concurrently(&t, WRITE_REMOVE, NULL, WRITE_PUT, "b");
    assert_conflict(&t, A, NULL);
    /* The delete lost the conflict. */
    assert_true(t.conflicts[B].has_conflict && t.conflicts[B].loser.is_tombstone);

    /* Imitate an EXEC that writes the key twice without reading it, so that the second
     * write has observed nothing. */
    struct cell_write w = write_on_site(&t, A, WRITE_PUT, "c", 0);
    w.seen = (struct bytes){0};
    apply_write(&t, A, &w);
    assert_conflict(&t, A, NULL);
    site_pair_free(&t);
}

/* B has already removed the expired value, and A has not. */
static void expired_value_is_not_a_conflict(void **state)
{
    (void)state;
    for (int lww = 0; lww <= 1; lww++) {
        struct site_pair t;
        site_pair_init(&t, lww);

        write_and_replicate(&t, A, WRITE_PUT, "a", 1500);
        t.now_ms = 2000;
        cell_remove_garbage(&t.cells[B], 1900);
        assert_true(cell_is_empty(&t.cells[B]));
        write_and_replicate(&t, B, WRITE_PUT, "b", 0);
        assert_conflict(&t, A, NULL);
        assert_visible(&t, t.now_ms, "b");
        site_pair_free(&t);
    }
}

/* ---- removing tombstones and expired parts ---- */

/* Rule M11 (tests/model/README.md). */
static void garbage_is_removed_only_when_stable(void **state)
{
    (void)state;
    struct site_pair t;
    site_pair_init(&t, true);
    struct cell *c = &t.cells[A];

    write_and_replicate(&t, A, WRITE_PUT, "a", 0);
    assert_int_equal(cell_next_cleanup_ms(c, 5000), 0);
    write_and_replicate(&t, A, WRITE_EXPIRY, NULL, 7000);
    assert_int_equal(cell_next_cleanup_ms(c, 5000), 7000);
    assert_int_equal(cell_next_cleanup_ms(c, 8000), 8000);
    cell_remove_garbage(c, 7000);
    assert_false(cell_is_empty(c));
    /* The writer's clock is ahead. The value has already expired, but must hide older
     * values until its own timestamp is stable. */
    t.now_ms = 8000;
    write_and_replicate(&t, A, WRITE_PUT, "b", 7000);
    assert_int_equal(cell_next_cleanup_ms(c, 5000), 8001);
    write_and_replicate(&t, A, WRITE_REMOVE, NULL, 0);
    assert_int_equal(cell_next_cleanup_ms(c, 5000), 8002);
    cell_remove_garbage(c, 8002);
    assert_false(cell_is_empty(c));
    cell_remove_garbage(c, 8003);
    assert_true(cell_is_empty(c));
    site_pair_free(&t);

    site_pair_init(&t, false);
    write_and_replicate(&t, A, WRITE_ADD, "1", 0);
    assert_int_equal(cell_next_cleanup_ms(c, 5000), 0);
    write_and_replicate(&t, B, WRITE_PUT, "5", 0);
    assert_int_equal(cell_next_cleanup_ms(c, 5000), 5000);
    cell_remove_garbage(c, 5001);
    assert_true(c->counter.n == 0 && c->reg.n == 1);
    assert_int_equal(cell_next_cleanup_ms(c, 5000), 0);
    site_pair_free(&t);
}

/* ---- encoding ---- */

static void observed_versions_encode_compactly(void **state)
{
    (void)state;
    struct site_pair t;
    site_pair_init(&t, false);

    assert_int_equal(write_on_site(&t, A, WRITE_PUT, "a", 0).seen.len, 0);
    assert_int_equal(write_on_site(&t, A, WRITE_PUT, "a", 0).seen.len, 1);
    t.last_seq[A] += 2000;
    assert_int_equal(write_on_site(&t, A, WRITE_EXPIRY, NULL, 9000).seen.len, 2);
    t.last_seq[A] += 1 << 20;
    const struct cell_write w = write_on_site(&t, A, WRITE_PUT, "b", 0);
    assert_int_equal(w.seen.len, 4);
    apply_write(&t, B, &w);
    assert_int_equal(write_on_site(&t, B, WRITE_PUT, "a", 0).seen.len, 12);

    t.cells[A].reg.n = 0;
    write_on_site(&t, A, WRITE_ADD, "1", 0);
    for (int i = 0; i < 1000; i++)
        assert_in_range(write_on_site(&t, A, WRITE_ADD, "10", 0).seen.len, 2, 5);
    assert_in_range(write_on_site(&t, A, WRITE_REMOVE, NULL, 0).seen.len, 4, 7);
    assert_int_equal(write_on_site(&t, A, WRITE_PUT, "a", 0).seen.len, 0);
    site_pair_free(&t);
}

static void reused_cell_allocates_no_memory(void **state)
{
    (void)state;
    struct site_pair t;
    site_pair_init(&t, false);
    struct writer_table w = writer_table_new(&t.mem);
    struct buf meta = buf_new(&t.mem), scratch = buf_new(&t.mem);
    size_t used = 0;

    for (int i = 0; i < 2 * SENT_MAX; i++) {
        write_and_replicate(&t, A, i % 4 ? WRITE_ADD : WRITE_PUT, "5", 0);
        write_and_replicate(&t, B, i % 8 ? WRITE_EXPIRY : WRITE_PUT, "5", 9000);
        meta.len = 0;
        const struct bytes value = cell_encode(&meta, &scratch, &t.cells[A], &w);
        assert_true(cell_decode(buf_bytes(&meta), value, &w, &t.cells[B]));
        assert_cells_equal(&t);
        for (uint32_t j = 0; j < t.cells[B].reg.n; j++)
            t.cells[B].reg.at[j].value = BYTES_OF("5");
        if (i == SENT_MAX) used = t.mem.used;
        if (i > SENT_MAX) assert_int_equal(t.mem.used, used);
    }
    buf_free(&meta);
    buf_free(&scratch);
    writer_table_free(&w);
    site_pair_free(&t);
}

/* The storage engine keeps a large value in separate pieces, so the cell has only the
 * value's length. */
static void external_value_is_never_dereferenced(void **state)
{
    (void)state;
    for (int lww = 0; lww <= 1; lww++) {
        struct site_pair t;
        site_pair_init(&t, lww);
        struct writer_table w = writer_table_new(&t.mem);
        struct buf meta = buf_new(&t.mem), scratch = buf_new(&t.mem);
        struct visible_state visible;

        write_and_replicate(&t, A, WRITE_PUT, "large", 0);
        cell_encode(&meta, &scratch, &t.cells[A], &w);
        const struct bytes large = {NULL, 1 << 30};
        assert_true(cell_decode(buf_bytes(&meta), large, &w, &t.cells[A]));
        write_on_site(&t, A, WRITE_EXPIRY, NULL, 9000);
        assert_true(cell_visible_state(&t.cells[A], t.now_ms, &visible));
        assert_int_equal(visible.value->value.len, large.len);
        meta.len = 0;
        const struct bytes value = cell_encode(&meta, &scratch, &t.cells[A], &w);
        assert_true(value.at == NULL && value.len == large.len);
        write_and_replicate(&t, A, WRITE_PUT, "b", 0);
        assert_conflict(&t, A, NULL);

        buf_free(&meta);
        buf_free(&scratch);
        writer_table_free(&w);
        site_pair_free(&t);
    }
}

/* Checks that bytes that decode as a cell encode to the same bytes, and that a failed
 * decode leaves the cell empty. */
static void check_decode_is_canonical(struct cell_model *p, struct cell *c, struct bytes meta,
                                      struct bytes value)
{
    if (!cell_decode(meta, value, &p->writers, c)) {
        assert_true(cell_is_empty(c) && c->row_expiries.n + c->reg.expiries.n == 0);
        return;
    }
    p->meta[1].len = 0;
    assert_true(bytes_equal(cell_encode(&p->meta[1], &p->scratch[1], c, &p->writers), value));
    assert_true(bytes_equal(buf_bytes(&p->meta[1]), meta));
}

/* Checks that a write from another site either is refused without any change, or leaves a
 * cell that can be encoded and decoded. */
static void check_write_is_atomic(struct cell_model *p, const struct cell *before,
                                  struct cell_write w, struct cell *c)
{
    struct cell was = cell_new(&p->mem, p->lww);
    const struct version_vector nothing = version_vector_new(&p->mem);

    cell_merge(&was, before, &nothing, before, &nothing);
    cell_merge(c, before, &nothing, before, &nothing);
    if (cell_apply_write(c, &w, NULL))
        model_round_trip_cell(p, c);
    else
        assert_true(model_cells_equal(p, c, &was));
    cell_free(&was);
}

static void corrupt_cell_or_write_is_rejected_or_stays_valid(void **state)
{
    (void)state;
    static struct cell_model p;
    struct prng r = prng_seed(5);

    for (uint32_t i = 0; i < 1000; i++) {
        model_init(&p, i % 2);
        struct cell c = cell_new(&p.mem, p.lww), bad = cell_new(&p.mem, p.lww);
        const struct history h = history_random(&r, 12, KINDS);
        model_load_history(&p, &h, 0, 0);
        model_apply_writes(&p, 0, all_writes(&h), 0, &c);

        const struct bytes value = cell_encode(&p.meta[0], &p.scratch[0], &c, &p.writers);
        const struct bytes meta = buf_bytes(&p.meta[0]);
        check_decode_is_canonical(&p, &bad, meta, value);
        uint8_t *const at = meta.len > 0 ? p.meta[0].at : p.scratch[0].at;
        const size_t len = meta.len > 0 ? meta.len : value.len;
        for (size_t j = 0; j < len; j++) {
            const uint8_t good = at[j];
            const struct bytes truncated = {at, j};
            check_decode_is_canonical(&p, &bad, meta.len > 0 ? truncated : meta,
                                      meta.len > 0 ? value : truncated);
            at[j] ^= (uint8_t)prng_range(&r, 1, 255);
            check_decode_is_canonical(&p, &bad, meta, value);
            at[j] = good;
        }

        for (uint32_t j = 0; j < h.n; j++) {
            struct cell_write w = p.sent[j];
            for (size_t k = 0; w.kind != 0 && k < w.seen.len; k++) {
                const uint8_t good = p.seen[j].at[k];
                check_write_is_atomic(&p, &c, w, &bad);
                p.seen[j].at[k] ^= (uint8_t)prng_range(&r, 1, 255);
                check_write_is_atomic(&p, &c, w, &bad);
                p.seen[j].at[k] = good;
                w.seen.len = k;
                check_write_is_atomic(&p, &c, w, &bad);
                w.seen.len = p.seen[j].len;
            }
        }
        cell_free(&c);
        cell_free(&bad);
        model_free(&p);
    }
}

static void write_with_malformed_seen_list_is_rejected(void **state)
{
    (void)state;
    struct site_pair t, lww_pair;
    const struct dot dot = {1, 5};
    static const uint8_t row[] = {2, 4}, part[] = {0};
    const struct {
        enum write_kind kind;
        struct bytes seen;
    } bad[] = {
        {WRITE_ADD, {0}},
        {WRITE_EXPIRY, {0}},
        {WRITE_ADD, {part, 1}},
        {WRITE_ADD, BYTES_OF("\2\4\2\4")},              /* Two rows. */
        {WRITE_ADD, BYTES_OF("\53\1\0\0\0\0\0\0\0\4")}, /* Another writer's row. */
        {WRITE_PUT, BYTES_OF("\50")},                   /* A sequence number below 1. */
        {WRITE_PUT, BYTES_OF("\6")},                    /* A PUT that lists an expiry time. */
        /* An expiry write with a row that has a floating-point sum. */
        {WRITE_EXPIRY, BYTES_OF("\4")},
    };

    site_pair_init(&t, false);
    site_pair_init(&lww_pair, true);
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        const struct cell_write w = {.kind = bad[i].kind, .dot = dot, .seen = bad[i].seen};
        assert_false(cell_apply_write(&t.cells[A], &w, NULL));
    }
    const struct cell_write add = {.kind = WRITE_ADD, .dot = dot, .seen = {row, 2}};
    assert_false(cell_apply_write(&lww_pair.cells[A], &add, NULL));
    assert_true(cell_apply_write(&t.cells[A], &add, NULL));
    site_pair_free(&t);
    site_pair_free(&lww_pair);
}

static uint64_t hash_value(void *ctx, struct bytes value)
{
    (void)ctx;
    return hash64(value);
}

static void each_write_changes_digest_equally_on_all_sites(void **state)
{
    (void)state;
    const enum write_kind kinds[] = {WRITE_PUT,    WRITE_ADD, WRITE_ADD,
                                     WRITE_EXPIRY, WRITE_PUT, WRITE_REMOVE};
    struct cell_digest_params d = {1, hash_value, NULL, false};
    uint64_t last = 0;
    struct site_pair t;

    site_pair_init(&t, false);
    assert_int_equal(cell_digest(&t.cells[A], &d), 0);
    for (size_t i = 0; i < sizeof kinds / sizeof *kinds; i++) {
        write_and_replicate(&t, i % 2, kinds[i], "7", kinds[i] == WRITE_EXPIRY ? 5000 : 0);
        const uint64_t digest = cell_digest(&t.cells[A], &d);
        assert_true(digest != last && digest == cell_digest(&t.cells[B], &d));
        assert_int_equal(d.has_ttl, i >= 3);
        last = digest;
    }
    assert_int_equal(last, 0);
    site_pair_free(&t);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(set_and_delete_reset_only_observed_increments),
        cmocka_unit_test(each_part_of_cell_expires_separately),
        cmocka_unit_test(context_removes_only_versions_client_read),
        cmocka_unit_test(key_count_ignores_expiry_and_excludes_tombstones),
        cmocka_unit_test(writes_in_one_entry_apply_in_order),
        cmocka_unit_test(row_restarted_in_one_entry_has_later_ttl),
        cmocka_unit_test(replaying_entries_is_idempotent),
        cmocka_unit_test(lww_reports_concurrent_loser_as_conflict),
        cmocka_unit_test(crdt_reports_new_sibling_as_conflict),
        cmocka_unit_test(expired_value_is_not_a_conflict),
        cmocka_unit_test(garbage_is_removed_only_when_stable),
        cmocka_unit_test(each_write_changes_digest_equally_on_all_sites),
        cmocka_unit_test(observed_versions_encode_compactly),
        cmocka_unit_test(reused_cell_allocates_no_memory),
        cmocka_unit_test(external_value_is_never_dereferenced),
        cmocka_unit_test(corrupt_cell_or_write_is_rejected_or_stays_valid),
        cmocka_unit_test(write_with_malformed_seen_list_is_rejected),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
