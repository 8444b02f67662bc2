/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the timeouts and windows of Raft that follow the round-trip time (timing.h). */
#include "replication/raft/timing.h"

#include "rig.h"

#define DISTANT_RTT_NS (600 * NS_PER_MS)

/* Makes server 1 the leader of three voters, of which servers 2 and 3 are distant. */
static void open_leader_with_distant_voters(struct rig *rig, struct rtt_table *rtts)
{
    struct raft_settings s = rig_settings();

    s.rtts = rtts;
    rig_open(rig, 1, s, (struct raft_start){.config = rig_voters(3)});
    *rtts = rtt_table_new(&rig->mem);
    rig_become_ready_leader(rig);
    for (uint32_t id = 2; id <= 3; id++)
        rtt_add_sample(rtts, (struct server_id){id}, 0, DISTANT_RTT_NS);
}

static void close_all(struct rig *rig, struct rtt_table *rtts)
{
    rtt_table_free(rtts);
    rig_close(rig);
}

static void check_quorum_waits_longer_for_distant_voters(void **state)
{
    struct rig rig;
    struct rtt_table rtts = {0};
    (void)state;

    open_leader_with_distant_voters(&rig, &rtts);
    rig_tick_after(&rig, 3 * DISTANT_RTT_NS);
    assert_int_equal(rig_info(&rig).role, RAFT_LEADER);
    rig_tick_after(&rig, DISTANT_RTT_NS);
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    close_all(&rig, &rtts);
}

static void lease_does_not_grow_with_round_trip_time(void **state)
{
    struct rig rig;
    struct rtt_table rtts = {0};
    (void)state;

    open_leader_with_distant_voters(&rig, &rtts);
    assert_int_not_equal(raft_request_read(rig.raft, RAFT_READ_LEASE, rig.now), 0);
    rig_end_iteration(&rig);
    struct raft_msg reply = *rig_last_sent(&rig, RAFT_APPEND, 2);
    reply = (struct raft_msg){.kind = RAFT_APPEND_REPLY,
                              .flags = RAFT_LEASE,
                              .from = {2},
                              .to = {1},
                              .term = reply.term,
                              .index = reply.index,
                              .round = reply.round,
                              .sent_ns = reply.sent_ns};
    rig_tick_after(&rig, DISTANT_RTT_NS);
    rig_recv(&rig, reply);
    assert_true(raft_lease_valid(rig.raft, rig.now));
    assert_false(raft_lease_valid(
        rig.raft, (struct instant){reply.sent_ns + rig.raft->settings.election_ns}));
    close_all(&rig, &rtts);
}

static void distant_follower_gets_larger_inflight_window(void **state)
{
    struct rig rig;
    struct rtt_table rtts = {0};
    (void)state;

    open_leader_with_distant_voters(&rig, &rtts);
    for (uint32_t i = 0; i < 10 * rig.raft->settings.inflight_max; i++) {
        rig_propose(&rig, "a");
        rig_end_iteration(&rig);
        assert_int_equal(rig_count_sent(&rig, RAFT_APPEND), 2);
    }
    close_all(&rig, &rtts);
}

/* Two of four voters are near the leader and disconnect. They count as unreachable before
 * CheckQuorum expires, because the distant server 4 lengthens the election timeout. */
static void leader_without_quorum_does_not_become_idle(void **state)
{
    struct rig rig;
    struct rtt_table rtts = {0};
    struct raft_settings s = rig_settings();
    (void)state;

    s.rtts = &rtts;
    s.idle_after_ns = s.election_ns;
    rig_open(&rig, 1, s, (struct raft_start){.config = rig_voters(4)});
    rtts = rtt_table_new(&rig.mem);
    rig_become_ready_leader(&rig);
    rtt_add_sample(&rtts, (struct server_id){4}, 0, DISTANT_RTT_NS);
    for (uint32_t id = 2; id <= 3; id++) {
        rig_recv_ack(&rig, id, rig.raft->log.last.v);
        rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_LOST, .peer = {id}});
    }
    rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_UP, .peer = {4}});
    for (uint64_t ns = 0; ns < RAFT_ELECTION_ROUND_TRIPS * DISTANT_RTT_NS; ns += 100 * NS_PER_MS) {
        assert_int_equal(rig_info(&rig).role, RAFT_LEADER);
        rig_recv_ack(&rig, 4, rig.raft->log.last.v);
        rig_complete_writes(&rig);
        rig_tick_after(&rig, 100 * NS_PER_MS);
        assert_false(rig.out.is_idle);
    }
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    close_all(&rig, &rtts);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(check_quorum_waits_longer_for_distant_voters),
        cmocka_unit_test(lease_does_not_grow_with_round_trip_time),
        cmocka_unit_test(distant_follower_gets_larger_inflight_window),
        cmocka_unit_test(leader_without_quorum_does_not_become_idle),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
