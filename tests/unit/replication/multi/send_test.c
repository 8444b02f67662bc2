/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how a MODE multi site sends entries to its peers (src/replication/multi/send.c).
 * rig.h describes the fixture. */
#include "rig.h"
#include "unit.h"

static void peers_share_one_encoded_message(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    rig_write(r, 1, 10);
    const struct dot last = rig_write(r, 1, 10);
    const struct causal_out *out = rig_end_iteration(r, 1);
    assert_int_equal(out->n_msgs, 2);
    assert_ptr_equal(out->msgs[0].body.at, out->msgs[1].body.at);
    rig_deliver_all(r);
    assert_true(rig_has_write(r, 2, last) && rig_has_write(r, 3, last));
    /* No site forwarded entries that their writer sends directly. */
    assert_int_equal(r->sites[2].n_delivered, 2);
    rig_free(r);
}

static void large_entry_is_sent_without_copying(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    r->sites[1].core->config.message_bytes_max = 2 * BLOCK_BYTES_MIN;
    rig_write(r, 1, 10);
    rig_write(r, 1, BLOCK_BYTES_MIN);
    const struct dot last = rig_write(r, 1, 10);
    const struct causal_out *out = rig_end_iteration(r, 1);
    assert_ptr_equal(out->msgs[0].external.block, r->sites[1].log[2].block);
    /* The message body includes the first, small entry. */
    assert_true(out->msgs[0].body.len < 200);
    rig_deliver_all(r);
    assert_true(rig_has_write(r, 2, last));
    /* The receiver does not copy the entry either: the payload points into the received
     * block. */
    assert_true(r->sites[2].log[2].payload.at > r->sites[2].log[2].block->bytes.at);
    rig_free(r);
}

static void in_flight_bytes_are_limited(void **state)
{
    struct rig *r = rig_new();
    struct dot last = {0};

    (void)state;
    r->sites[1].core->config.in_flight_bytes_max = 2000;
    r->sites[1].core->config.message_bytes_max = 800;
    for (uint32_t i = 0; i < 100; i++)
        last = rig_write(r, 1, 100);
    assert_int_equal(rig_end_iteration(r, 1)->wake_at.ns, r->now.ns);
    for (uint32_t i = 0; i < 20; i++)
        rig_end_iteration(r, 1);
    assert_in_range(r->n_packets, 2 * 3, 2 * 4);
    rig_deliver_all(r);
    rig_advance_time(r, 100 * NS_PER_MS);
    assert_true(rig_has_write(r, 2, last) && rig_has_write(r, 3, last));
    assert_int_equal(r->sites[3].n_delivered, 100);
    rig_free(r);
}

/* Makes `count` writes on site 1 while site 2 is unreachable, and returns the last
 * dot. */
static struct dot write_while_site_2_is_down(struct rig *r, uint32_t count)
{
    struct dot last = {0};

    for (uint32_t i = 1; i <= RIG_SITES; i += 2)
        causal_on_peer_disconnected(r->sites[i].core, (struct server_id){2}, r->now);
    for (uint32_t i = 0; i < count; i++)
        last = rig_write(r, 1, 10);
    rig_advance_time(r, NS_PER_SEC);
    return last;
}

static void reconnect_site_2(struct rig *r)
{
    for (uint32_t i = 1; i <= RIG_SITES; i += 2)
        causal_on_peer_connected(r->sites[i].core, (struct server_id){2}, r->now);
    rig_deliver_all(r);
}

static void evicted_entries_are_loaded_for_lagging_peer(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    const struct dot last = write_while_site_2_is_down(r, 100);
    r->sites[1].first_in_memory = 101;
    reconnect_site_2(r);
    rig_advance_time(r, 10 * NS_PER_MS);
    assert_true(rig_has_write(r, 2, last));
    assert_int_equal(r->sites[1].n_loads, 1);
    rig_free(r);
}

static void third_site_supplies_compacted_entries(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    write_while_site_2_is_down(r, 100);
    causal_on_log_compacted(r->sites[1].core, (struct log_index){50});
    reconnect_site_2(r);
    rig_advance_time(r, 2 * NS_PER_SEC);
    assert_int_equal(r->sites[2].out.transfer_source.v, 0);
    const struct dot next = rig_write(r, 1, 10);
    rig_deliver_all(r);
    assert_true(rig_has_write(r, 2, next));
    rig_free(r);
}

/* Site 1 first sends its own entries, which depend on an entry that only its log still has. Those
 * entries stay in flight for longer than the period of a RESEND. */
static void resend_waits_for_undeliverable_entries_in_flight(void **state)
{
    (void)state;
    for (uint32_t mb = 1; mb <= 8; mb++) {
        struct rig *r = rig_new();
        struct dot last = {0};

        r->sites[1].core->config.in_flight_bytes_max = 8 << 20;
        write_while_site_2_is_down(r, 0);
        rig_write(r, 3, 10);
        rig_advance_time(r, NS_PER_SEC);
        for (uint32_t i = 0; i < 16 * mb; i++)
            last = rig_write(r, 1, 60000);
        rig_advance_time(r, NS_PER_SEC);
        causal_on_log_compacted(r->sites[3].core, (struct log_index){r->sites[3].last + 1});
        reconnect_site_2(r);
        for (uint32_t i = 0; i < 4 * (mb + 2); i++) {
            rig_write(r, 1, 10);
            rig_advance_time(r, NS_PER_SEC / 4);
        }
        assert_true(rig_has_write(r, 2, last));
        rig_free(r);
    }
}

/* Returns a fixture in which site 2 lacks entries that no log has any more. */
static struct rig *rig_with_compacted_logs(void)
{
    struct rig *r = rig_new();

    write_while_site_2_is_down(r, 100);
    for (uint32_t i = 1; i <= RIG_SITES; i += 2)
        causal_on_log_compacted(r->sites[i].core, (struct log_index){50});
    reconnect_site_2(r);
    return r;
}

/* Waits until site 2 requests a state transfer, and returns the source. */
static struct server_id wait_for_transfer_source(struct rig *r)
{
    struct server_id source = {0};

    for (uint32_t i = 0; i < 20000 && source.v == 0; i++) {
        rig_advance_time(r, NS_PER_MS);
        source = r->sites[2].out.transfer_source;
    }
    assert_int_not_equal(source.v, 0);
    return source;
}

static void state_transfer_starts_when_all_logs_are_compacted(void **state)
{
    struct rig *r = rig_with_compacted_logs();
    const uint64_t began_ns = r->now.ns;

    (void)state;
    wait_for_transfer_source(r);
    assert_true(r->now.ns <= began_ns + 3 * NS_PER_SEC);
    rig_free(r);
}

static void failed_state_transfer_switches_source(void **state)
{
    struct rig *r = rig_with_compacted_logs();
    const struct server_id first = wait_for_transfer_source(r);

    (void)state;
    causal_on_transfer_failed(r->sites[2].core, first);
    assert_int_not_equal(wait_for_transfer_source(r).v, first.v);
    rig_free(r);
}

/* Returns the number of changes that site 2 still expects from site 1. */
static uint64_t n_expected_from_site_1(const struct rig *r)
{
    struct causal_peer_status site;

    assert_true(causal_get_peer_status(r->sites[2].core, 0, r->now, &site));
    assert_int_equal(site.id.v, 1);
    return site.n_to_receive;
}

static void unsynced_peer_write_counts_as_backlog(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    r->sites[1].is_sync_stalled = true;
    const struct dot unsynced = rig_write(r, 1, 10);
    /* A new member list makes site 1 send its status. */
    const struct server_id ids[] = {{1}, {2}, {3}};
    causal_set_members(r->sites[1].core, r->sites[1].core->members_version + 1, ids, 3, true);
    rig_deliver_all(r);
    assert_false(rig_has_write(r, 2, unsynced));
    assert_int_equal(n_expected_from_site_1(r), 1);

    r->sites[1].is_sync_stalled = false;
    rig_deliver_all(r);
    assert_true(rig_has_write(r, 2, unsynced));
    assert_int_equal(n_expected_from_site_1(r), 0);
    rig_free(r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(peers_share_one_encoded_message),
        cmocka_unit_test(large_entry_is_sent_without_copying),
        cmocka_unit_test(in_flight_bytes_are_limited),
        cmocka_unit_test(evicted_entries_are_loaded_for_lagging_peer),
        cmocka_unit_test(third_site_supplies_compacted_entries),
        cmocka_unit_test(resend_waits_for_undeliverable_entries_in_flight),
        cmocka_unit_test(state_transfer_starts_when_all_logs_are_compacted),
        cmocka_unit_test(failed_state_transfer_switches_source),
        cmocka_unit_test(unsynced_peer_write_counts_as_backlog),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
