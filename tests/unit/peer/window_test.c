/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the send window (peer/window.h). Senders with unlimited data share a model link,
 * which has a rate, a round trip and an unlimited queue. Time advances by milliseconds. */
#include "unit.h"

#include "peer/window.h"

enum { SENDERS_MAX = 4, MBIT_BYTES_PER_MS = 125 };

struct sender {
    struct send_window window;
    uint64_t arrives_ns[WINDOW_MARKS_MAX]; /* When each mark reaches the receiver. */
    uint64_t bytes;
};

struct link {
    uint64_t now_ns, free_at_ns;
    uint64_t mbit, rtt_ms;
    uint32_t n_senders;
    struct sender senders[SENDERS_MAX];
    uint64_t queue_max_ms; /* The longest queue during the last call of run_link(). */
};

static void add_sender(struct link *l)
{
    window_init(&l->senders[l->n_senders++].window, l->rtt_ms * NS_PER_MS);
}

static struct link make_link(uint64_t mbit, uint64_t rtt_ms)
{
    struct link l = {.now_ns = NS_PER_SEC, .mbit = mbit, .rtt_ms = rtt_ms};

    add_sender(&l);
    return l;
}

static void mark_if_due(struct link *l, struct sender *sender, bool has_data)
{
    const struct instant now = {l->now_ns};

    if (!window_mark_is_due(&sender->window, now)) return;
    sender->arrives_ns[window_add_mark(&sender->window, now, has_data) % WINDOW_MARKS_MAX] =
        l->free_at_ns + l->rtt_ms * NS_PER_MS / 2;
}

static void step_sender(struct link *l, struct sender *sender, bool has_data)
{
    const uint64_t clock_offset_ns = UINT64_MAX - 20 * NS_PER_SEC;
    const struct instant now = {l->now_ns};
    struct send_window *w = &sender->window;

    while (w->n_confirmed < w->n_marked) {
        const uint64_t at_ns = sender->arrives_ns[(w->n_confirmed + 1) % WINDOW_MARKS_MAX];
        if (at_ns + l->rtt_ms * NS_PER_MS / 2 > now.ns) break;
        assert_true(window_on_receipt(w, w->n_confirmed + 1, at_ns + clock_offset_ns, now));
    }
    window_tick(w, now, (struct wall_time){(int64_t)(now.ns / NS_PER_MS)});
    mark_if_due(l, sender, has_data);
    while (has_data && window_bulk_space(w, now) > 0) {
        const uint64_t bytes = window_slice_bytes(w);
        window_on_sent(w, bytes);
        sender->bytes += bytes;
        l->free_at_ns += bytes * NS_PER_MS / (l->mbit * MBIT_BYTES_PER_MS);
        mark_if_due(l, sender, true);
    }
}

/* Runs the link for `ms`, and returns the percentage of its rate that was used. */
static uint64_t run_link(struct link *l, uint64_t ms, bool has_data)
{
    uint64_t bytes = 0;

    l->queue_max_ms = 0;
    for (uint32_t i = 0; i < l->n_senders; i++)
        l->senders[i].bytes = 0;
    for (uint64_t t = 0; t < ms; t++, l->now_ns += NS_PER_MS) {
        if (l->free_at_ns < l->now_ns) l->free_at_ns = l->now_ns;
        for (uint32_t i = 0; i < l->n_senders; i++)
            step_sender(l, &l->senders[i], has_data);
        const uint64_t queue_ms = (l->free_at_ns - l->now_ns) / NS_PER_MS;
        if (queue_ms > l->queue_max_ms) l->queue_max_ms = queue_ms;
    }
    for (uint32_t i = 0; i < l->n_senders; i++)
        bytes += l->senders[i].bytes;
    return 100 * bytes / (ms * l->mbit * MBIT_BYTES_PER_MS);
}

static void a_link_is_filled_with_a_short_queue(void **state)
{
    static const uint64_t links[][2] = {{2, 80},   {10, 10},   {10, 80},
                                        {10, 250}, {100, 250}, {1000, 250}};

    (void)state;
    for (size_t i = 0; i < sizeof links / sizeof *links; i++) {
        struct link l = make_link(links[i][0], links[i][1]);
        run_link(&l, 3000, true);
        assert_in_range(l.queue_max_ms, 0, 400);
        assert_in_range(run_link(&l, 30000, true), 93, 102);
        assert_in_range(l.queue_max_ms, 0, 300);
    }
}

static void senders_that_start_later_share_the_link_and_the_queue(void **state)
{
    struct link l = make_link(10, 80);

    (void)state;
    while (l.n_senders < SENDERS_MAX) {
        run_link(&l, 17000, true);
        add_sender(&l);
    }
    run_link(&l, 300000, true);
    assert_in_range(run_link(&l, 60000, true), 93, 102);
    assert_in_range(l.queue_max_ms, 0, 300);
    for (uint32_t i = 1; i < SENDERS_MAX; i++)
        assert_in_range(l.senders[i].bytes, l.senders[0].bytes / 2, l.senders[0].bytes * 2);
}

static void longer_round_trip_is_not_mistaken_for_queue(void **state)
{
    struct link l = make_link(100, 20);

    (void)state;
    run_link(&l, 7000, true);
    l.rtt_ms = 300;
    run_link(&l, 15000, true);
    assert_in_range(run_link(&l, 20000, true), 93, 102);
}

static void an_unused_window_shrinks(void **state)
{
    struct link l = make_link(1000, 80);

    (void)state;
    run_link(&l, 3000, true);
    run_link(&l, 3000, false);
    l.mbit = 10;
    run_link(&l, 10000, true);
    assert_in_range(l.queue_max_ms, 0, 300);
}

static void small_messages_may_exceed_a_full_window(void **state)
{
    struct link l = make_link(10, 80);
    struct send_window *w = &l.senders[0].window;

    (void)state;
    run_link(&l, 3000, true);
    assert_int_equal(window_bulk_space(w, (struct instant){l.now_ns}), 0);
    assert_in_range(window_small_space(w), 16 << 10, 128 << 10);
    window_on_sent(w, 128 << 10);
    assert_int_equal(window_small_space(w), 0);
}

static void only_an_awaited_receipt_is_accepted(void **state)
{
    const struct instant now = {NS_PER_SEC};
    struct send_window w;

    (void)state;
    window_init(&w, 0);
    assert_false(window_on_receipt(&w, 1, 0, now));
    for (uint32_t i = 0; i < WINDOW_MARKS_MAX; i++)
        window_add_mark(&w, now, false);
    window_on_sent(&w, 1 << 20);
    assert_false(window_mark_is_due(&w, now));
    assert_true(window_on_receipt(&w, 2, UINT64_MAX, now));
    assert_true(window_mark_is_due(&w, now));
    assert_false(window_on_receipt(&w, 2, 0, now));
    assert_false(window_on_receipt(&w, 1, 0, now));
    assert_false(window_on_receipt(&w, WINDOW_MARKS_MAX + 1, 0, now));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_link_is_filled_with_a_short_queue),
        cmocka_unit_test(senders_that_start_later_share_the_link_and_the_queue),
        cmocka_unit_test(longer_round_trip_is_not_mistaken_for_queue),
        cmocka_unit_test(an_unused_window_shrinks),
        cmocka_unit_test(small_messages_may_exceed_a_full_window),
        cmocka_unit_test(only_an_awaited_receipt_is_accepted),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
