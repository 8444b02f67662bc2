/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the index that finds a lagging peer's missing entries in the log
 * (src/replication/multi/spans.c). */
#include "rig.h"
#include "unit.h"

/* Reports the log entries `from` to `upto` to the core, as recovery does. The entries
 * rotate among `writers` writers. */
static void log_entries(struct causal *c, uint64_t from, uint64_t upto, uint64_t writers)
{
    for (uint64_t i = from; i <= upto; i++) {
        const uint64_t writer = (i % writers + 1) << 32;
        const struct dot dot = {writer, version_vector_get(causal_logged_vector(c), writer) + 1};
        const struct stamp stamp = {.dot = dot, .n_changes = 1, .time = 1};
        causal_on_logged(c, (struct log_index){i}, &stamp);
    }
}

static struct causal *core_new(struct rig *r, struct bytes saved, uint64_t base)
{
    r->config.self.v = 1;
    return causal_new(&r->config, saved, (struct log_index){base});
}

static void span_index_of_long_log_is_small_and_round_trips(void **state)
{
    struct rig *r = rig_new();
    struct buf saved = buf_new(&r->mem), again = buf_new(&r->mem);
    struct causal *c = core_new(r, (struct bytes){0}, 0);

    (void)state;
    log_entries(c, 1, 1000000, 5);
    causal_save(c, &saved);
    print_message("%u spans, %zu bytes\n", c->n_spans, saved.len);
    assert_in_range(c->n_spans, 20, 60);
    assert_in_range(saved.len, 500, 4000);

    struct causal *d = core_new(r, buf_bytes(&saved), 1000000);
    causal_save(d, &again);
    assert_true(bytes_equal(buf_bytes(&saved), buf_bytes(&again)));
    for (size_t len = 1; len < saved.len; len++)
        assert_null(core_new(r, (struct bytes){saved.at, len}, 1000000));
    causal_free(c);
    causal_free(d);
    buf_free(&saved);
    buf_free(&again);
    rig_free(r);
}

/* Returns the index at which reading starts for a peer that has the first `n` log
 * entries, or 0 if that peer needs entries from before the log. */
static uint64_t catch_up_start_index(struct causal *c, uint64_t n, uint64_t writers)
{
    struct causal_peer p = {.vector = version_vector_new(c->mem), .resend_until = {1}};

    for (uint64_t i = 1; i <= n; i++) {
        const uint64_t writer = (i % writers + 1) << 32;
        version_vector_advance(&p.vector,
                               (struct dot){writer, version_vector_get(&p.vector, writer) + 1});
    }
    const uint64_t first = causal_peer_is_missing(c, &p, &c->compacted_vector)
                               ? 0
                               : causal_first_index_for_peer(c, &p, (struct log_index){0}).v;
    version_vector_free(&p.vector);
    return first;
}

/* Invariant N3 of causal_state.h. */
static void catch_up_starts_near_first_missing_entry(void **state)
{
    struct rig *r = rig_new();
    struct causal *c = core_new(r, (struct bytes){0}, 0);

    (void)state;
    log_entries(c, 1, 5000, 3);
    for (uint64_t n = 0; n < 5000; n += 7) {
        const uint64_t first = catch_up_start_index(c, n, 3);
        assert_in_range(first, 1, n + 1);
        const uint64_t n_needless = n + 1 - first;
        assert_true(n_needless <= 16 || n_needless * 2 <= 5000 - first);
    }
    assert_int_equal(catch_up_start_index(c, 5000, 3), 5001);
    causal_free(c);
    rig_free(r);
}

static void catch_up_works_from_compaction_point(void **state)
{
    struct rig *r = rig_new();
    struct buf saved = buf_new(&r->mem);
    struct causal *c = core_new(r, (struct bytes){0}, 0);

    (void)state;
    log_entries(c, 1, 1005, 3);
    causal_save(c, &saved);
    log_entries(c, 1006, 1010, 3);
    causal_on_log_compacted(c, (struct log_index){1006});
    assert_int_equal(catch_up_start_index(c, 1004, 3), 0);
    assert_int_equal(catch_up_start_index(c, 1005, 3), 1006);
    assert_int_equal(catch_up_start_index(c, 1007, 3), 1006);
    causal_free(c);
    buf_free(&saved);
    rig_free(r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(span_index_of_long_log_is_small_and_round_trips),
        cmocka_unit_test(catch_up_starts_near_first_missing_entry),
        cmocka_unit_test(catch_up_works_from_compaction_point),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
