/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the control messages of MODE multi replication (src/replication/multi/message.c).
 * rig.h describes the fixture. */
#include "rig.h"
#include "unit.h"

static void expect_no_messages_or_timers(struct rig *r)
{
    for (uint32_t i = 1; i <= RIG_SITES; i++) {
        const struct causal_out *out = rig_end_iteration(r, i);
        assert_int_equal(out->n_msgs, 0);
        assert_int_equal(out->wake_at.ns, 0);
    }
}

/* Scenario CC3. */
static void converged_sites_send_no_messages(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    expect_no_messages_or_timers(r);
    rig_write(r, 1, 10);
    /* This is too short for a heartbeat, so none may be needed. */
    rig_advance_time(r, 10 * NS_PER_MS);
    expect_no_messages_or_timers(r);
    assert_int_equal(causal_count_acks(r->sites[1].core, causal_last_own_dot(r->sites[1].core)), 2);
    rig_free(r);
}

static void lost_ack_is_requested_again(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    rig_write(r, 1, 10);
    rig_end_iteration(r, 1);
    r->drops_messages[2][1] = true;
    rig_deliver_all(r);
    r->drops_messages[2][1] = false;
    assert_int_equal(causal_count_acks(r->sites[1].core, causal_last_own_dot(r->sites[1].core)), 1);
    rig_advance_time(r, NS_PER_SEC);
    assert_int_equal(causal_count_acks(r->sites[1].core, causal_last_own_dot(r->sites[1].core)), 2);
    expect_no_messages_or_timers(r);
    rig_free(r);
}

/* Sites 1 and 2 cannot reach each other, and converge through site 3. */
static void third_site_relays_between_partitioned_sites(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    r->drops_messages[1][2] = r->drops_messages[2][1] = true;
    for (uint32_t i = 0; i < 50; i++) {
        const struct dot a = rig_write(r, 1, 10), b = rig_write(r, 2, 10);
        rig_advance_time(r, 200 * NS_PER_MS);
        assert_true(rig_has_write(r, 2, a) && rig_has_write(r, 1, b));
    }
    rig_free(r);
}

/* Rule M2 (tests/model/README.md). */
static void restart_reuses_writer_id_only_after_all_peers_reply(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    const struct dot first = rig_write(r, 1, 10);
    rig_advance_time(r, NS_PER_SEC);
    rig_restart(r, 1, true);
    rig_deliver_all(r);
    const struct dot second = rig_write(r, 1, 10);
    assert_int_equal(second.writer, first.writer);
    assert_int_equal(second.n, 2);

    rig_restart(r, 1, false);
    /* No peer has replied since the restart. */
    const struct dot third = rig_write(r, 1, 10);
    assert_int_not_equal(third.writer, first.writer);
    assert_int_equal(third.n, 1);
    rig_deliver_all(r);
    assert_true(rig_has_write(r, 2, third) && rig_has_write(r, 3, third));
    rig_free(r);
}

static void malformed_messages_are_rejected(void **state)
{
    struct rig *r = rig_new();
    const struct bytes malformed[] = {{0},
                                      BYTES_OF("\0"),
                                      BYTES_OF("\6"),
                                      BYTES_OF("\6\0"),
                                      BYTES_OF("\6\1x"),
                                      BYTES_OF("\7"),
                                      BYTES_OF("\2"),
                                      BYTES_OF("\3"),
                                      BYTES_OF("\5x"),
                                      BYTES_OF("\1\2xx")};

    (void)state;
    for (uint32_t i = 0; i < sizeof malformed / sizeof *malformed; i++)
        assert_false(causal_receive(r->sites[1].core, (struct server_id){2}, malformed[i], NULL,
                                    r->now, r->wall));
    /* A message from a server that is not a member is ignored. */
    assert_true(causal_receive(r->sites[1].core, (struct server_id){9}, BYTES_OF("\5"), NULL,
                               r->now, r->wall));
    expect_no_messages_or_timers(r);
    rig_free(r);
}

static void set_first_members(struct rig *r, uint32_t site, uint64_t version, uint32_t n)
{
    static const struct server_id ids[] = {{1}, {2}, {3}};

    causal_set_members(r->sites[site].core, version, ids, n, true);
    for (uint32_t i = 0; i < n; i++)
        causal_on_peer_connected(r->sites[site].core, ids[i], r->now);
}

static void added_site_is_ignored_while_it_follows_an_older_list(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    for (uint32_t site = 1; site <= 2; site++) {
        set_first_members(r, site, 2, 2);
        set_first_members(r, site, 3, 3);
    }
    const struct dot late = rig_write(r, 3, 10);
    rig_advance_time(r, 5 * NS_PER_SEC);
    assert_false(rig_has_write(r, 1, late) || rig_has_write(r, 2, late));
    set_first_members(r, 3, 3, 3);
    rig_advance_time(r, 5 * NS_PER_SEC);
    assert_true(rig_has_write(r, 1, late) && rig_has_write(r, 2, late));
    rig_free(r);
}

/* The entry that is timed for each distant peer is a write of the other peer. */
static void distant_writer_is_asked_for_an_entry_that_another_peer_reported(void **state)
{
    struct rig *r = rig_new();
    struct causal *core = r->sites[3].core;
    struct dot lost[RIG_SITES];

    (void)state;
    for (uint32_t site = 1; site <= 2; site++) {
        causal_set_peer_distant(core, (struct server_id){site}, true);
        r->drops_messages[site][3] = true;
        lost[site] = rig_write(r, site, 10);
    }
    rig_advance_time(r, 10 * NS_PER_MS);
    for (uint32_t site = 1; site <= 2; site++) {
        struct causal_peer *p = causal_peer_find(core, (struct server_id){site});
        version_vector_merge(&p->vector, causal_durable_vector(r->sites[site].core));
        p->inbound_lag = (struct causal_lag){lost[3 - site], r->now};
        r->drops_messages[site][3] = false;
    }
    rig_advance_time(r, 3 * NS_PER_SEC);
    assert_true(rig_has_write(r, 3, lost[1]) && rig_has_write(r, 3, lost[2]));
    rig_free(r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(converged_sites_send_no_messages),
        cmocka_unit_test(distant_writer_is_asked_for_an_entry_that_another_peer_reported),
        cmocka_unit_test(added_site_is_ignored_while_it_follows_an_older_list),
        cmocka_unit_test(lost_ack_is_requested_again),
        cmocka_unit_test(third_site_relays_between_partitioned_sites),
        cmocka_unit_test(restart_reuses_writer_id_only_after_all_peers_reply),
        cmocka_unit_test(malformed_messages_are_rejected),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
