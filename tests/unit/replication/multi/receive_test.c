/* SPDX-License-Identifier: Apache-2.0 */
/* Tests causal delivery, and the buffer for entries that arrive too early
 * (src/replication/multi/receive.c). rig.h describes the fixture. */
#include "rig.h"
#include "unit.h"

/* Makes a write on site 1 and then a dependent write on site 2, and returns the second
 * write's dot. Site 3 receives only the second write. */
static struct dot write_unheard(struct rig *r, size_t bytes)
{
    r->deaf[1][3] = true;
    rig_write(r, 1, 10);
    rig_carry(r);
    const struct dot second = rig_write(r, 2, bytes);
    rig_carry(r);
    return second;
}

/* Rule M4 (tests/model/README.md). */
static void an_entry_waits_for_all_that_its_writer_had_seen(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    const struct dot second = write_unheard(r, 10);
    assert_false(rig_has(r, 3, second));
    assert_int_equal(r->sites[3].core->buffered.count, 1);
    r->deaf[1][3] = false;
    rig_write(r, 1, 10); /* Site 3 still lacks the first write of site 1. */
    rig_carry(r);
    assert_int_equal(r->sites[3].taken, 0);
    rig_pass(r, NS_PER_SEC);
    assert_int_equal(r->sites[3].taken, 3);
    assert_int_equal(r->sites[3].core->buffered.count, 0);
    assert_int_equal(causal_buffered_bytes(r->sites[3].core), 0);
    rig_free(r);
}

enum { WINDOW = 2000, ENTRY_BYTES = 100, ENTRIES = 100 };

/* Makes ENTRIES writes on site 1 while site 3 declines entries, and returns the last
 * dot. */
static struct dot write_backlog(struct rig *r, bool announces)
{
    struct dot last = {0};

    causal_set_window(r->sites[3].core, WINDOW, announces);
    rig_carry(r);
    r->sites[3].refuses = true;
    for (uint32_t i = 0; i < ENTRIES; i++)
        last = rig_write(r, 1, ENTRY_BYTES);
    rig_pass(r, 20 * NS_PER_SEC);
    return last;
}

static void resume(struct rig *r, uint32_t site)
{
    r->sites[site].refuses = false;
    causal_deliver_buffered(r->sites[site].core);
}

static uint64_t bytes_sent(const struct rig *r, uint32_t from, uint32_t to)
{
    return causal_peer_find(r->sites[from].core, (struct server_id){to})->bytes_sent;
}

static void a_slow_replica_slows_its_sender_down(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    const struct dot last = write_backlog(r, true);
    assert_true(rig_has(r, 2, last));
    assert_in_range(causal_buffered_bytes(r->sites[3].core), WINDOW,
                    WINDOW + 2 * ENTRY_BYTES + CAUSAL_ENTRY_OVERHEAD_BYTES);
    resume(r, 3);
    /* This time is too short for a request for missing entries. */
    rig_pass(r, r->config.missing_timeout_ns - 1);
    assert_true(rig_has(r, 3, last));
    assert_int_equal(bytes_sent(r, 1, 3), bytes_sent(r, 1, 2));
    assert_int_equal(bytes_sent(r, 2, 3), 0);
    rig_free(r);
}

/* Below feature level 4, the sender does not know the window. */
static void entries_beyond_an_unannounced_window_come_again(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    const struct dot last = write_backlog(r, false);
    assert_in_range(causal_buffered_bytes(r->sites[3].core), 2 * WINDOW, 3 * WINDOW);
    resume(r, 3);
    assert_false(rig_has(r, 3, last));
    rig_pass(r, 2 * NS_PER_SEC);
    assert_true(rig_has(r, 3, last));
    rig_free(r);
}

static void a_buffered_entry_gives_way_to_its_dependency(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    causal_set_window(r->sites[3].core, WINDOW, true);
    const struct dot second = write_unheard(r, 3 * WINDOW);
    /* Site 2 relays the first write while the second one fills the buffer. */
    r->sites[3].refuses = true;
    rig_pass(r, 5 * NS_PER_SEC);
    resume(r, 3);
    assert_true(r->sites[3].taken >= 1);
    rig_pass(r, 10 * NS_PER_SEC);
    assert_true(rig_has(r, 3, second));
    rig_free(r);
}

static void a_restart_discards_only_the_entries_of_that_peer(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    r->sites[3].refuses = true;
    const struct dot kept = rig_write(r, 1, 10), lost = rig_write(r, 2, 10);
    rig_carry(r);
    rig_restart(r, 2, false);
    rig_turn(r, 2);
    while (r->n_wire > 0)
        rig_deliver(r);
    resume(r, 3);
    assert_true(rig_has(r, 3, kept));
    assert_false(rig_has(r, 3, lost));
    rig_free(r);
}

/* Breaks and restores the link from site 1 to site 3, and expects site 2 to stop relaying.
 * After the link is restored, site 3 gets every `period`th entry from site 2 first. */
static void expect_relaying_to_end(uint32_t period)
{
    struct rig *r = rig_new();
    uint64_t relayed = 0;

    r->deaf[1][3] = true;
    for (uint32_t i = 0; i < 80; i++) {
        if (i == 60) relayed = bytes_sent(r, 2, 3);
        rig_write(r, 1, 10);
        rig_turn(r, 1);
        const bool is_late = !r->deaf[1][3] && i % period == 0;
        const struct rig_packet late = is_late ? r->wire[--r->n_wire] : r->wire[0];
        rig_carry(r);
        if (is_late) r->wire[r->n_wire++] = late;
        rig_pass(r, 100 * NS_PER_MS);
        if (i == 10) r->deaf[1][3] = false;
    }
    assert_true(relayed > 0);
    assert_int_equal(bytes_sent(r, 2, 3), relayed);
    assert_int_equal(r->sites[3].taken, 80);
    rig_free(r);
}

static void relaying_ends_when_the_direct_link_works(void **state)
{
    (void)state;
    expect_relaying_to_end(1);
}

static void relaying_ends_although_the_helper_is_sometimes_first(void **state)
{
    (void)state;
    expect_relaying_to_end(15);
}

static void writers_take_turns(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    r->sites[3].refuses = true;
    for (uint32_t i = 0; i < 2 * ENTRIES; i++)
        rig_write(r, 1 + i / ENTRIES, 10);
    rig_carry(r);
    resume(r, 3);
    assert_int_equal(r->sites[3].taken, 2 * ENTRIES);
    for (uint32_t i = 1; i < 2 * ENTRIES; i++)
        assert_int_not_equal(causal_entry_dot(r->sites[3].log[i].payload).writer,
                             causal_entry_dot(r->sites[3].log[i + 1].payload).writer);
    rig_free(r);
}

static void an_entry_that_is_refused_is_tried_again(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    r->sites[2].refuses = true;
    const struct dot dot = rig_write(r, 1, BLOCK_BYTES_MIN);
    rig_carry(r);
    assert_false(rig_has(r, 2, dot));
    r->sites[2].refuses = false;
    causal_deliver_buffered(r->sites[2].core);
    assert_true(rig_has(r, 2, dot));
    rig_free(r);
}

/* Scenario Q5. */
static void a_write_from_the_future_is_not_taken_and_told(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    r->wall.ms += 5000;
    const struct dot dot = rig_write(r, 1, 10);
    r->wall.ms -= 5000;
    rig_turn(r, 1);
    while (r->n_wire > 0)
        rig_deliver(r);
    assert_false(rig_has(r, 2, dot));
    assert_int_equal(rig_turn(r, 2)->clock_ahead_peer.v, 1);
    /* Wait until the write's timestamp has passed and the write has been requested
     * again. */
    rig_pass(r, 20 * NS_PER_SEC);
    assert_true(rig_has(r, 2, dot));
    rig_free(r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_entry_waits_for_all_that_its_writer_had_seen),
        cmocka_unit_test(a_slow_replica_slows_its_sender_down),
        cmocka_unit_test(entries_beyond_an_unannounced_window_come_again),
        cmocka_unit_test(a_buffered_entry_gives_way_to_its_dependency),
        cmocka_unit_test(a_restart_discards_only_the_entries_of_that_peer),
        cmocka_unit_test(relaying_ends_when_the_direct_link_works),
        cmocka_unit_test(relaying_ends_although_the_helper_is_sometimes_first),
        cmocka_unit_test(writers_take_turns),
        cmocka_unit_test(an_entry_that_is_refused_is_tried_again),
        cmocka_unit_test(a_write_from_the_future_is_not_taken_and_told),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
