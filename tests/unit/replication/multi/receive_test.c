/* SPDX-License-Identifier: Apache-2.0 */
/* Tests causal delivery, and the buffer for entries that arrive too early
 * (src/replication/multi/receive.c). rig.h describes the fixture. */
#include "rig.h"
#include "unit.h"

/* Makes a write on site 1 and then a dependent write on site 2, and returns the second
 * write's dot. Site 3 receives only the second write. */
static struct dot write_with_missing_dependency(struct rig *r, size_t bytes)
{
    r->drops_messages[1][3] = true;
    rig_write(r, 1, 10);
    rig_deliver_all(r);
    const struct dot second = rig_write(r, 2, bytes);
    rig_deliver_all(r);
    return second;
}

/* Rule M4 (tests/model/README.md). */
static void entry_is_buffered_until_dependencies_arrive(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    const struct dot second = write_with_missing_dependency(r, 10);
    assert_false(rig_has_write(r, 3, second));
    assert_int_equal(r->sites[3].core->buffered.count, 1);
    r->drops_messages[1][3] = false;
    rig_write(r, 1, 10); /* Site 3 still lacks the first write of site 1. */
    rig_deliver_all(r);
    assert_int_equal(r->sites[3].n_delivered, 0);
    rig_advance_time(r, NS_PER_SEC);
    assert_int_equal(r->sites[3].n_delivered, 3);
    assert_int_equal(r->sites[3].core->buffered.count, 0);
    assert_int_equal(causal_buffered_bytes(r->sites[3].core), 0);
    rig_free(r);
}

enum { WINDOW = 2000, ENTRY_BYTES = 100, ENTRIES = 100 };

/* Makes ENTRIES writes on site 1 while site 3 declines entries, and returns the last
 * dot. */
static struct dot write_backlog(struct rig *r, bool announces_window)
{
    struct dot last = {0};

    causal_set_window(r->sites[3].core, WINDOW, announces_window);
    rig_deliver_all(r);
    r->sites[3].declines_entries = true;
    for (uint32_t i = 0; i < ENTRIES; i++)
        last = rig_write(r, 1, ENTRY_BYTES);
    rig_advance_time(r, 20 * NS_PER_SEC);
    return last;
}

static void resume_delivery(struct rig *r, uint32_t site)
{
    r->sites[site].declines_entries = false;
    causal_deliver_buffered(r->sites[site].core);
}

static uint64_t bytes_sent(const struct rig *r, uint32_t from, uint32_t to)
{
    return causal_peer_find(r->sites[from].core, (struct server_id){to})->bytes_sent;
}

static void slow_replica_throttles_sender(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    const struct dot last = write_backlog(r, true);
    assert_true(rig_has_write(r, 2, last));
    assert_in_range(causal_buffered_bytes(r->sites[3].core), WINDOW,
                    WINDOW + 2 * ENTRY_BYTES + CAUSAL_ENTRY_OVERHEAD_BYTES);
    resume_delivery(r, 3);
    /* This time is too short for a request for missing entries. */
    rig_advance_time(r, r->config.missing_timeout_ns - 1);
    assert_true(rig_has_write(r, 3, last));
    assert_int_equal(bytes_sent(r, 1, 3), bytes_sent(r, 1, 2));
    assert_int_equal(bytes_sent(r, 2, 3), 0);
    rig_free(r);
}

/* Below feature level 4, the sender does not know the window. */
static void entries_beyond_unannounced_window_are_resent(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    const struct dot last = write_backlog(r, false);
    assert_in_range(causal_buffered_bytes(r->sites[3].core), 2 * WINDOW, 3 * WINDOW);
    resume_delivery(r, 3);
    assert_false(rig_has_write(r, 3, last));
    rig_advance_time(r, 2 * NS_PER_SEC);
    assert_true(rig_has_write(r, 3, last));
    rig_free(r);
}

static void full_buffer_still_admits_missing_dependency(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    causal_set_window(r->sites[3].core, WINDOW, true);
    const struct dot second = write_with_missing_dependency(r, 3 * WINDOW);
    /* Site 2 relays the first write while the second one fills the buffer. */
    r->sites[3].declines_entries = true;
    rig_advance_time(r, 5 * NS_PER_SEC);
    resume_delivery(r, 3);
    assert_true(r->sites[3].n_delivered >= 1);
    rig_advance_time(r, 10 * NS_PER_SEC);
    assert_true(rig_has_write(r, 3, second));
    rig_free(r);
}

static void peer_restart_discards_only_its_buffered_entries(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    r->sites[3].declines_entries = true;
    const struct dot retained = rig_write(r, 1, 10), lost = rig_write(r, 2, 10);
    rig_deliver_all(r);
    rig_restart(r, 2, false);
    rig_end_iteration(r, 2);
    while (r->n_packets > 0)
        rig_deliver_next(r);
    resume_delivery(r, 3);
    assert_true(rig_has_write(r, 3, retained));
    assert_false(rig_has_write(r, 3, lost));
    rig_free(r);
}

/* Breaks and restores the link from site 1 to site 3, and expects site 2 to stop relaying.
 * After the link is restored, site 3 gets every `period`th entry from site 2 first. */
static void expect_relaying_to_end(uint32_t period)
{
    struct rig *r = rig_new();
    uint64_t relayed = 0;

    r->drops_messages[1][3] = true;
    for (uint32_t i = 0; i < 80; i++) {
        if (i == 60) relayed = bytes_sent(r, 2, 3);
        rig_write(r, 1, 10);
        rig_end_iteration(r, 1);
        const bool is_late = !r->drops_messages[1][3] && i % period == 0;
        const struct rig_packet late = is_late ? r->packets[--r->n_packets] : r->packets[0];
        rig_deliver_all(r);
        if (is_late) r->packets[r->n_packets++] = late;
        rig_advance_time(r, 100 * NS_PER_MS);
        if (i == 10) r->drops_messages[1][3] = false;
    }
    assert_true(relayed > 0);
    assert_int_equal(bytes_sent(r, 2, 3), relayed);
    assert_int_equal(r->sites[3].n_delivered, 80);
    rig_free(r);
}

static void relaying_ends_when_direct_link_recovers(void **state)
{
    (void)state;
    expect_relaying_to_end(1);
}

static void relaying_ends_even_if_relay_is_sometimes_faster(void **state)
{
    (void)state;
    expect_relaying_to_end(15);
}

static void buffered_entries_alternate_between_writers(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    r->sites[3].declines_entries = true;
    for (uint32_t i = 0; i < 2 * ENTRIES; i++)
        rig_write(r, 1 + i / ENTRIES, 10);
    rig_deliver_all(r);
    resume_delivery(r, 3);
    assert_int_equal(r->sites[3].n_delivered, 2 * ENTRIES);
    for (uint32_t i = 1; i < 2 * ENTRIES; i++)
        assert_int_not_equal(causal_entry_dot(r->sites[3].log[i].payload).writer,
                             causal_entry_dot(r->sites[3].log[i + 1].payload).writer);
    rig_free(r);
}

static void declined_entry_is_retried(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    r->sites[2].declines_entries = true;
    const struct dot dot = rig_write(r, 1, BLOCK_BYTES_MIN);
    rig_deliver_all(r);
    assert_false(rig_has_write(r, 2, dot));
    r->sites[2].declines_entries = false;
    causal_deliver_buffered(r->sites[2].core);
    assert_true(rig_has_write(r, 2, dot));
    rig_free(r);
}

/* Scenario Q5. */
static void future_timestamp_is_rejected_and_reported(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    r->wall.ms += 5000;
    const struct dot dot = rig_write(r, 1, 10);
    r->wall.ms -= 5000;
    rig_end_iteration(r, 1);
    while (r->n_packets > 0)
        rig_deliver_next(r);
    assert_false(rig_has_write(r, 2, dot));
    assert_int_equal(rig_end_iteration(r, 2)->clock_ahead_peer.v, 1);
    /* Wait until the write's timestamp has passed and the write has been requested
     * again. */
    rig_advance_time(r, 20 * NS_PER_SEC);
    assert_true(rig_has_write(r, 2, dot));
    rig_free(r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(entry_is_buffered_until_dependencies_arrive),
        cmocka_unit_test(slow_replica_throttles_sender),
        cmocka_unit_test(entries_beyond_unannounced_window_are_resent),
        cmocka_unit_test(full_buffer_still_admits_missing_dependency),
        cmocka_unit_test(peer_restart_discards_only_its_buffered_entries),
        cmocka_unit_test(relaying_ends_when_direct_link_recovers),
        cmocka_unit_test(relaying_ends_even_if_relay_is_sometimes_faster),
        cmocka_unit_test(buffered_entries_alternate_between_writers),
        cmocka_unit_test(declined_entry_is_retried),
        cmocka_unit_test(future_timestamp_is_rejected_and_reported),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
