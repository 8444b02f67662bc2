/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that a state transfer gives the same cell as the log, for writes with a TTL section. */
#include "unit.h"

#include "base/prng.h"
#include "crdt/lifetime.h"
#include "mem_test_alloc.h"

enum { N_REPLICAS = 3, N_WRITES = 10, NOW_MS = 1000 };

struct replica {
    struct cell cell;
    struct version_vector seen;
};

struct history {
    struct mem mem;
    bool is_lww, is_field;
    struct replica replicas[N_REPLICAS];
    struct cell_write log[N_WRITES];
    struct buf seen[N_WRITES];
    uint32_t n;
};

static void apply(struct replica *r, const struct cell_write *w)
{
    assert_true(cell_apply_write(&r->cell, w, NULL));
    version_vector_advance(&r->seen, w->dot);
}

/* Runs an INCR, SET, DEL, EXPIRE or PERSIST at the replica `id`. */
static void write_at_random(struct history *h, uint32_t id, struct prng *prng)
{
    static const enum write_kind kinds[] = {WRITE_ADD,    WRITE_ADD,    WRITE_ADD,   WRITE_PUT,
                                            WRITE_REMOVE, WRITE_EXPIRY, WRITE_EXPIRY};
    struct replica *r = &h->replicas[id];
    struct cell_write *w = &h->log[h->n];
    struct visible_state visible = {0};
    const bool exists = cell_visible_state(&r->cell, NOW_MS, &visible);
    const enum write_kind kind = exists ? kinds[prng_below(prng, 7)] : WRITE_ADD;
    const int64_t ms = kind == WRITE_EXPIRY ? 5000 * (int64_t)prng_below(prng, 3)
                       : kind == WRITE_ADD  ? visible.expires_at_ms
                                            : 0;

    *w = (struct cell_write){
        .kind = kind == WRITE_ADD && h->is_lww ? WRITE_PUT : kind,
        .dot = {id + 1, version_vector_get(&r->seen, id + 1) + 1},
        .time = NOW_MS * 1000 + h->n,
        .expires_at_ms = kind == WRITE_EXPIRY && h->is_field ? expiry_from_field_ttl(ms) : ms,
        .ttl = kind == WRITE_ADD ? WRITE_KEEPS_TTL : WRITE_REPLACES_TTL,
        .is_hash_field = h->is_field};
    if (w->kind == WRITE_PUT) w->value = BYTES_OF("1");
    h->seen[h->n] = buf_new(&h->mem);
    cell_prepare_write(&h->seen[h->n], &r->cell, w, (struct amount){1, 0}, NULL, NOW_MS);
    w->seen = buf_bytes(&h->seen[h->n++]);
    apply(r, w);
}

/* Appends the encoding of the cell to `out`, and checks that it can be decoded. */
static void encode(struct history *h, const struct cell *c, struct buf *out)
{
    struct writer_table writers = writer_table_new(&h->mem);
    struct buf scratch = buf_new(&h->mem);
    struct cell decoded = cell_new(&h->mem, h->is_lww);
    const struct bytes value = cell_encode(out, &scratch, c, &writers);

    assert_true(cell_decode(buf_bytes(out), value, &writers, &decoded));
    buf_put(out, value.at, value.len);
    cell_free(&decoded);
    buf_free(&scratch);
    writer_table_free(&writers);
}

/* Sends the missing writes, and compares the result with a merge of the two states. */
static void deliver(struct history *h, struct replica *to, const struct replica *from)
{
    struct cell merged = cell_new(&h->mem, h->is_lww);
    struct buf by_log = buf_new(&h->mem), by_state = by_log;

    cell_merge(&merged, &to->cell, &to->seen, &from->cell, &from->seen);
    for (const struct cell_write *w = h->log; w < h->log + h->n; w++)
        if (version_vector_includes(&from->seen, w->dot) &&
            !version_vector_includes(&to->seen, w->dot))
            apply(to, w);
    encode(h, &to->cell, &by_log);
    encode(h, &merged, &by_state);
    assert_true(bytes_equal(buf_bytes(&by_log), buf_bytes(&by_state)));
    buf_free(&by_log);
    buf_free(&by_state);
    cell_free(&merged);
}

static void a_state_transfer_equals_the_log(void **state)
{
    (void)state;

    for (uint64_t seed = 0; seed < unit_seeds(20000); seed++) {
        struct history h = {.mem = mem_for_test(), .is_lww = seed & 1, .is_field = seed & 2};
        struct prng prng = prng_seed(seed);

        for (uint32_t i = 0; i < N_REPLICAS; i++)
            h.replicas[i] = (struct replica){cell_new(&h.mem, h.is_lww),
                                             version_vector_new(&h.mem)};
        while (h.n < N_WRITES) {
            write_at_random(&h, (uint32_t)prng_below(&prng, N_REPLICAS), &prng);
            const uint64_t to = prng_below(&prng, N_REPLICAS), from = prng_below(&prng, N_REPLICAS);
            if (to != from) deliver(&h, &h.replicas[to], &h.replicas[from]);
        }
        for (uint32_t i = 0; i < N_REPLICAS; i++) {
            cell_free(&h.replicas[i].cell);
            version_vector_free(&h.replicas[i].seen);
        }
        for (uint32_t i = 0; i < N_WRITES; i++)
            buf_free(&h.seen[i]);
        assert_int_equal(h.mem.used, 0);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_state_transfer_equals_the_log)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
