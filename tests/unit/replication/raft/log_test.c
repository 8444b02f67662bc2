/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the in-memory Raft log (src/replication/raft/log.h) against plain arrays. */
#include "unit.h"

#include <stdlib.h>
#include <string.h>

#include "base/prng.h"
#include "mem_test_alloc.h"
#include "replication/raft/log.h"

enum { MODEL_MAX = 20000 };

struct model {
    uint64_t base, last, first_in_memory;
    uint64_t terms[MODEL_MAX]; /* The arrays are indexed by log index. */
    uint64_t values[MODEL_MAX];
    uint32_t sizes[MODEL_MAX];
};

static uint8_t pattern[3 * LOG_CHUNK_BYTES];

/* Returns the payload of entry `i`: the entry's value, followed by filler bytes up to the
 * entry's size. */
static struct bytes payload_of(const struct model *m, uint64_t i)
{
    memcpy(pattern, &m->values[i], sizeof m->values[i]);
    return (struct bytes){pattern, m->sizes[i]};
}

/* Appends entry `i` of the model to the log. A quarter of the payloads, including small
 * ones, are passed in blocks, which the log must reference without copying. */
static void append_from_model(struct raft_log *log, const struct model *m, uint64_t i)
{
    struct bytes payload = payload_of(m, i);
    struct block *block = NULL;

    if (m->values[i] % 4 == 0) {
        struct buf copy = buf_new(log->mem);
        buf_put(&copy, payload.at, payload.len);
        block = block_from_buf(&copy);
        payload = buf_bytes(&block->bytes);
    }
    raft_log_append(log, (struct term){m->terms[i]}, RAFT_COMMAND, payload, block);
    assert_true(block == NULL || raft_log_entry(log, log->last)->payload.at == payload.at);
    block_unref(block);
}

static void compare_entry(const struct raft_log *log, const struct model *m, uint64_t i)
{
    const struct raft_entry *e = raft_log_entry(log, (struct log_index){i});

    if (i < m->first_in_memory || i > m->last) {
        assert_null(e);
        return;
    }
    assert_non_null(e);
    assert_int_equal(e->index.v, i);
    assert_int_equal(e->term.v, m->terms[i]);
    assert_true(bytes_equal(e->payload, payload_of(m, i)));
}

static void compare_with_model(const struct raft_log *log, const struct model *m, struct prng *p)
{
    raft_log_check_invariants(log);
    assert_int_equal(log->base.v, m->base);
    assert_int_equal(log->last.v, m->last);
    assert_int_equal(log->first_in_memory.v, m->first_in_memory);
    for (uint32_t n = 0; n < 20; n++) {
        const uint64_t i = prng_range(p, m->base, m->last);
        const uint64_t term = prng_below(p, m->terms[m->last] + 2);
        uint64_t conflict_index = i;
        assert_int_equal(raft_log_term(log, (struct log_index){i}).v, m->terms[i]);
        compare_entry(log, m, i);
        while (conflict_index > m->base && m->terms[conflict_index] > term)
            conflict_index--;
        assert_int_equal(
            raft_log_find_conflict_by_term(log, (struct log_index){i}, (struct term){term}).v,
            conflict_index);
    }
    assert_int_equal(raft_log_term(log, (struct log_index){m->last + 1}).v, 0);
    if (m->base > 0) assert_int_equal(raft_log_term(log, (struct log_index){m->base - 1}).v, 0);
}

static void model_evict_before(struct model *m, uint64_t first_in_memory)
{
    m->first_in_memory = first_in_memory > m->first_in_memory ? first_in_memory
                                                              : m->first_in_memory;
}

static void append_random_entry(struct raft_log *log, struct model *m, struct prng *p)
{
    const uint64_t i = ++m->last;

    m->terms[i] = m->terms[i - 1] + (prng_chance(p, 100) ? prng_below(p, 3) : 0);
    m->values[i] = prng_next(p);
    m->sizes[i] = (uint32_t)prng_below(p, prng_chance(p, 20) ? sizeof pattern : 200);
    append_from_model(log, m, i);
}

static void apply_random_op(struct raft_log *log, struct model *m, struct prng *p)
{
    const uint64_t choice = prng_below(p, 100);
    /* Limit on the number of entries that this operation affects. */
    const uint64_t entries_max = prng_chance(p, 20) ? 2 * LOG_PIECE_ENTRIES : 30;

    if (choice < 80 && m->last < MODEL_MAX - 2 * LOG_PIECE_ENTRIES) {
        for (uint64_t n = entries_max == 30 ? 1 : prng_below(p, entries_max); n > 0; n--)
            append_random_entry(log, m, p);
    } else if (choice < 88) {
        const uint64_t truncate_max = m->last - m->base < entries_max ? m->last - m->base
                                                                      : entries_max;
        m->last -= prng_below(p, truncate_max + 1);
        raft_log_truncate(log, (struct log_index){m->last});
        if (m->first_in_memory > m->last + 1) m->first_in_memory = m->last + 1;
    } else if (choice < 94) {
        const uint64_t upto = prng_range(p, m->base, m->last);
        const uint64_t bytes_max = prng_below(p, 40000);
        raft_log_evict(log, (struct log_index){upto}, bytes_max);
        while (m->first_in_memory <= upto && m->first_in_memory < log->first_in_memory.v)
            m->first_in_memory++;
        assert_true(log->bytes <= bytes_max || log->first_in_memory.v > upto);
    } else if (choice < 95) {
        assert_true(raft_log_shrink_idle(log) || log->bytes > LOG_IDLE_BYTES);
        model_evict_before(m, log->first_in_memory.v);
    } else if (choice < 99) {
        const uint64_t to = m->base + prng_below(p, (m->last - m->base) / 2 + 1);
        raft_log_compact(log, (struct log_index){to});
        m->base = to;
        model_evict_before(m, to + 1);
    } else if (m->last < MODEL_MAX - 10) {
        m->terms[m->last + 5] = m->terms[m->last] + 1;
        m->base = m->last = m->last + 5;
        m->first_in_memory = m->base + 1;
        raft_log_reset(log, (struct log_index){m->base}, (struct term){m->terms[m->base]});
    }
}

static void log_matches_array_model(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 20; seed++) {
        struct mem mem = mem_for_test();
        struct prng p = prng_seed(seed);
        struct model *m = calloc(1, sizeof *m);
        struct raft_log log;

        m->first_in_memory = 1;
        raft_log_init(&log, &mem, (struct log_index){0}, (struct term){0});
        for (uint32_t n = 0; n < 1500; n++) {
            apply_random_op(&log, m, &p);
            compare_with_model(&log, m, &p);
        }
        raft_log_free(&log);
        assert_int_equal(mem.used, 0);
        free(m);
    }
}

static void append_small(struct raft_log *log, uint64_t n)
{
    while (n-- > 0)
        raft_log_append(log, (struct term){3}, RAFT_COMMAND, BYTES_OF("x"), NULL);
}

/* Messages point directly at slices of the in-memory log, so consecutive slices must
 * cover the log without gaps. */
static void slices_cover_log_without_gaps(void **state)
{
    struct mem mem = mem_for_test();
    struct raft_log log;
    uint32_t slices = 0;

    (void)state;
    raft_log_init(&log, &mem, (struct log_index){10}, (struct term){2});
    for (uint64_t i = 11; i <= 10 + 4 * LOG_PIECE_ENTRIES; i++) {
        append_small(&log, 1);
        if (i % 7 == 0) raft_log_evict(&log, (struct log_index){i / 2}, 0);
    }
    uint64_t i = log.first_in_memory.v, n;
    while (i <= log.last.v) {
        const struct raft_entry *e = raft_log_slice(&log, (struct log_index){i}, &n);
        assert_in_range(n, 1, LOG_PIECE_ENTRIES);
        for (; n > 0; n--)
            assert_int_equal(e++->index.v, i++);
        slices++;
    }
    assert_int_equal(i, log.last.v + 1);
    assert_in_range(slices, 2, 3);
    assert_null(raft_log_slice(&log, (struct log_index){i}, &n));
    assert_int_equal(n, 0);
    raft_log_free(&log);
    assert_int_equal(mem.used, 0);
}

/* An allocator that records the size of the largest allocation in *ctx. */
static void *resize_and_record_max(void *ctx, void *old, size_t size_old, size_t size_new)
{
    size_t *largest = ctx;

    (void)size_old;
    if (size_new > *largest) *largest = size_new;
    if (size_new > 0) return realloc(old, size_new);
    free(old);
    return NULL;
}

static void growing_log_does_not_move_entries(void **state)
{
    size_t largest = 0;
    struct mem mem = {.resize = resize_and_record_max, .ctx = &largest};
    struct raft_log log;

    (void)state;
    raft_log_init(&log, &mem, (struct log_index){0}, (struct term){0});
    append_small(&log, LOG_PIECE_ENTRIES);
    const struct raft_entry *first = raft_log_entry(&log, (struct log_index){1});
    append_small(&log, 99 * LOG_PIECE_ENTRIES);
    raft_log_check_invariants(&log);
    assert_ptr_equal(raft_log_entry(&log, (struct log_index){1}), first);
    assert_int_equal(largest, MEM_SLAB_BYTES);
    for (uint64_t i = 1; i <= 100 * LOG_PIECE_ENTRIES; i++)
        assert_int_equal(raft_log_entry(&log, (struct log_index){i})->index.v, i);
    raft_log_free(&log);
    assert_int_equal(mem.used, 0);
}

static void truncate_and_compact_free_log_memory(void **state)
{
    const size_t piece_bytes = LOG_PIECE_ENTRIES * sizeof(struct raft_entry);
    struct mem mem = mem_for_test();
    struct raft_log log;

    (void)state;
    raft_log_init(&log, &mem, (struct log_index){0}, (struct term){0});
    append_small(&log, 10 * LOG_PIECE_ENTRIES);
    const size_t full = mem.used;
    /* Truncate across a boundary between pieces of the log. */
    raft_log_truncate(&log, (struct log_index){6 * LOG_PIECE_ENTRIES - 1});
    assert_true(mem.used <= full - 3 * piece_bytes);
    append_small(&log, 2);
    assert_int_equal(raft_log_entry(&log, log.last)->index.v, 6 * LOG_PIECE_ENTRIES + 1);
    raft_log_check_invariants(&log);

    const size_t cut = mem.used;
    raft_log_compact(&log, (struct log_index){4 * LOG_PIECE_ENTRIES + 5});
    assert_true(mem.used <= cut - 3 * piece_bytes);
    assert_null(raft_log_entry(&log, (struct log_index){4 * LOG_PIECE_ENTRIES + 5}));
    for (uint64_t i = log.first_in_memory.v; i <= log.last.v; i++)
        assert_int_equal(raft_log_entry(&log, (struct log_index){i})->index.v, i);
    raft_log_check_invariants(&log);
    raft_log_free(&log);
    assert_int_equal(mem.used, 0);
}

static void append_and_evict_use_constant_memory(void **state)
{
    struct mem mem = mem_for_test();
    struct raft_log log;
    uint8_t payload[100] = {0};
    size_t used = 0;

    (void)state;
    raft_log_init(&log, &mem, (struct log_index){0}, (struct term){0});
    for (uint64_t i = 1; i <= 100000; i++) {
        raft_log_append(&log, (struct term){1}, RAFT_COMMAND, (struct bytes){payload, 100}, NULL);
        if (i % 100 == 0) raft_log_evict(&log, (struct log_index){i}, 100000);
        if (i == 10000) used = mem.used;
        if (i > 10000) assert_true(mem.used <= used + (LOG_SPARE_MAX + 1) * LOG_CHUNK_BYTES);
    }
    raft_log_free(&log);
    assert_int_equal(mem.used, 0);
}

/* However the last in-memory entry is removed, the log must release that entry's block.
 * An empty log reports zero bytes, so the block would not be counted anywhere. */
static void empty_log_releases_last_block(void **state)
{
    (void)state;
    for (int method = 0; method < 4; method++) {
        struct mem mem = mem_for_test();
        struct raft_log log;
        struct buf bytes = buf_new(&mem);

        raft_log_init(&log, &mem, (struct log_index){0}, (struct term){0});
        memset(buf_extend(&bytes, BLOCK_BYTES_MIN), 1, BLOCK_BYTES_MIN);
        struct block *block = block_from_buf(&bytes);
        raft_log_append(&log, (struct term){1}, RAFT_COMMAND, buf_bytes(&block->bytes), block);
        block_unref(block);
        assert_true(mem.used > BLOCK_BYTES_MIN);
        switch (method) {
        case 0: raft_log_compact(&log, (struct log_index){1}); break;
        case 1: raft_log_evict(&log, (struct log_index){1}, 0); break;
        case 2: raft_log_truncate(&log, (struct log_index){0}); break;
        case 3: raft_log_reset(&log, (struct log_index){9}, (struct term){2}); break;
        }
        assert_int_equal(log.bytes, 0);
        assert_true(mem.used < 4096);
        raft_log_append(&log, (struct term){2}, RAFT_COMMAND, BYTES_OF("small"), NULL);
        raft_log_check_invariants(&log);
        raft_log_free(&log);
        assert_int_equal(mem.used, 0);
    }
}

/* A log that is split at any index and rejoined by raft_log_prepend_terms() has the same terms as
 * the original. */
static void prepend_terms_restores_earlier_terms(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 200; seed++) {
        struct mem mem = mem_for_test();
        struct prng p = prng_seed(seed);
        const uint64_t cut = prng_range(&p, 10, 60);
        struct raft_log original, before, log;

        raft_log_init(&original, &mem, (struct log_index){10}, (struct term){1});
        raft_log_init(&before, &mem, (struct log_index){10}, (struct term){1});
        for (uint64_t i = 11; i <= 60; i++) {
            const struct term term = {1 + i / prng_range(&p, 9, 12)};
            const struct term last = raft_log_term(&original, original.last);
            raft_log_append(&original, term.v > last.v ? term : last, RAFT_COMMAND, BYTES_OF("x"),
                            NULL);
        }
        for (uint64_t i = 11; i <= cut; i++)
            raft_log_append_term_only(&before, raft_log_term(&original, (struct log_index){i}));
        raft_log_init(&log, &mem, before.last, raft_log_term(&original, before.last));
        for (uint64_t i = cut + 1; i <= 60; i++)
            raft_log_append(&log, raft_log_term(&original, (struct log_index){i}), RAFT_COMMAND,
                            BYTES_OF("x"), NULL);
        raft_log_prepend_terms(&log, &before);
        raft_log_check_invariants(&log);
        assert_int_equal(log.base.v, 10);
        assert_int_equal(log.first_in_memory.v, cut + 1);
        assert_int_equal(log.n_runs, original.n_runs);
        for (uint64_t i = 10; i <= 60; i++)
            assert_int_equal(raft_log_term(&log, (struct log_index){i}).v,
                             raft_log_term(&original, (struct log_index){i}).v);
        raft_log_truncate(&log, (struct log_index){prng_range(&p, 10, 60)});
        raft_log_check_invariants(&log);
        raft_log_compact(&log, (struct log_index){prng_range(&p, 10, log.last.v)});
        raft_log_check_invariants(&log);
        raft_log_free(&log);
        raft_log_free(&original);
        assert_int_equal(mem.used, 0);
    }
}

static void shrunk_idle_log_is_small_and_accepts_appends(void **state)
{
    struct mem mem = mem_for_test();
    struct raft_log log;
    (void)state;

    raft_log_init(&log, &mem, (struct log_index){0}, (struct term){0});
    for (uint32_t i = 0; i < 5000; i++)
        raft_log_append(&log, (struct term){1}, RAFT_COMMAND, BYTES_OF("some hundred bytes"), NULL);
    assert_true(raft_log_shrink_idle(&log));
    raft_log_check_invariants(&log);
    assert_true(mem.used < 2 * LOG_IDLE_BYTES);
    assert_int_equal(raft_log_term(&log, (struct log_index){1}).v, 1);
    assert_null(raft_log_entry(&log, (struct log_index){4900}));
    assert_true(bytes_equal(raft_log_entry(&log, (struct log_index){5000})->payload,
                            BYTES_OF("some hundred bytes")));
    raft_log_append(&log, (struct term){2}, RAFT_COMMAND, BYTES_OF("more"), NULL);
    raft_log_check_invariants(&log);
    assert_non_null(raft_log_entry(&log, (struct log_index){5001}));
    append_small(&log, 3 * LOG_PIECE_ENTRIES);
    raft_log_check_invariants(&log);
    assert_int_equal(raft_log_entry(&log, log.last)->index.v, 5001 + 3 * LOG_PIECE_ENTRIES);
    assert_true(
        bytes_equal(raft_log_entry(&log, (struct log_index){5001})->payload, BYTES_OF("more")));
    assert_true(raft_log_shrink_idle(&log));
    raft_log_check_invariants(&log);
    raft_log_compact(&log, log.last);
    assert_true(raft_log_shrink_idle(&log));
    raft_log_check_invariants(&log);
    assert_int_equal(mem.used, log.runs_cap * sizeof *log.runs);
    raft_log_free(&log);
    assert_int_equal(mem.used, 0);
}

static void long_idle_log_shrinks_in_steps(void **state)
{
    struct mem mem = mem_for_test();
    struct raft_log log;
    uint32_t steps = 1;

    (void)state;
    raft_log_init(&log, &mem, (struct log_index){0}, (struct term){0});
    append_small(&log, 200 * LOG_PIECE_ENTRIES);
    const uint64_t bytes = log.bytes;
    while (!raft_log_shrink_idle(&log)) {
        raft_log_check_invariants(&log);
        assert_true(log.bytes + (uint64_t)steps * (LOG_SHRINK_STEP_BYTES + 100) > bytes);
        steps++;
    }
    assert_int_equal(steps, (bytes + LOG_SHRINK_STEP_BYTES - 1) / LOG_SHRINK_STEP_BYTES);
    assert_true(mem.used < 2 * LOG_IDLE_BYTES);
    raft_log_free(&log);
    assert_int_equal(mem.used, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(log_matches_array_model),
        cmocka_unit_test(slices_cover_log_without_gaps),
        cmocka_unit_test(growing_log_does_not_move_entries),
        cmocka_unit_test(truncate_and_compact_free_log_memory),
        cmocka_unit_test(append_and_evict_use_constant_memory),
        cmocka_unit_test(empty_log_releases_last_block),
        cmocka_unit_test(prepend_terms_restores_earlier_terms),
        cmocka_unit_test(shrunk_idle_log_is_small_and_accepts_appends),
        cmocka_unit_test(long_idle_log_shrinks_in_steps),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
