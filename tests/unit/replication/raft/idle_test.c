/* SPDX-License-Identifier: Apache-2.0 */
/* Tests idle Raft groups, which stop their heartbeats (src/replication/raft/idle.c). While a group
 * is idle, the servers' shared idle heartbeats show that the replicas are alive. Ids such as R114
 * are scenarios in tests/scenarios.md. */
#include "rig.h"

enum { IDLE_AFTER_MS = 2000 };

static struct raft_settings settings_of(uint32_t self)
{
    struct raft_settings s = rig_settings();

    s.self.v = self;
    s.idle_after_ns = IDLE_AFTER_MS * NS_PER_MS;
    return s;
}

static void open_connected(struct rig *rig, uint32_t self, uint32_t voters)
{
    rig_open(rig, self, settings_of(self), (struct raft_start){.config = rig_voters(voters)});
    rig_end_iteration(rig);
    for (uint32_t id = 1; id <= voters; id++)
        rig_step(rig, (struct raft_event){.kind = RAFT_PEER_UP, .peer = {id}});
}

/* Advances time by up to `ms` in heartbeat intervals, until the group is idle. The
 * followers whose bits are set in `mask` reply to each heartbeat. */
static void run_until_idle(struct rig *rig, uint32_t mask, uint64_t ms)
{
    for (uint64_t t = 0; t < ms && !rig->out.is_idle; t += 100) {
        rig_tick_after(rig, 100 * NS_PER_MS);
        /* Complete the write of the commit index. */
        if (!rig->out.is_idle) rig_complete_writes(rig);
        for (uint32_t id = 1; id <= 5 && !rig->out.is_idle; id++)
            if (mask & 1u << id) rig_recv_ack(rig, id, rig->raft->log.last.v);
    }
}

static void open_idle_leader(struct rig *rig)
{
    open_connected(rig, 1, 3);
    rig_become_ready_leader(rig);
    run_until_idle(rig, 1u << 2 | 1u << 3, 5000);
    assert_true(rig->out.is_idle);
}

static void R114_inactive_group_stops_heartbeats(void **state)
{
    (void)state;
    struct rig rig;

    open_connected(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    run_until_idle(&rig, 1u << 2 | 1u << 3, IDLE_AFTER_MS - 200);
    assert_false(rig.out.is_idle);
    run_until_idle(&rig, 1u << 2 | 1u << 3, 1000);
    assert_true(rig.out.is_idle);
    assert_int_equal(rig.out.wake_at.ns, 0);
    for (uint32_t id = 2; id <= 3; id++) {
        const struct raft_msg *last = rig_last_sent(&rig, RAFT_APPEND, id);
        assert_non_null(last);
        assert_true(last->flags & RAFT_IDLE);
        assert_int_equal(last->n_entries, 0);
        assert_int_equal(last->index.v, rig.raft->log.last.v);
        assert_int_equal(last->commit.v, rig.raft->log.last.v);
    }
    assert_true(raft_shrink_idle(rig.raft));
    /* An idle leader sends no heartbeats and does not check its quorum. */
    rig_tick_after(&rig, 60 * NS_PER_SEC);
    assert_int_equal(rig.out.n_msgs, 0);
    assert_int_equal(rig_info(&rig).role, RAFT_LEADER);
    rig_close(&rig);
}

/* The transfer must work although no follower has replied recently. */
static void idle_leader_transfers_leadership(void **state)
{
    (void)state;
    struct rig rig;

    open_idle_leader(&rig);
    rig_tick_after(&rig, 60 * NS_PER_SEC);
    rig_step(&rig, (struct raft_event){.kind = RAFT_TRANSFER_TO});
    assert_true(rig_info(&rig).transferring);
    assert_int_equal(rig_count_sent(&rig, RAFT_TIMEOUT_NOW), 1);
    rig_close(&rig);
}

static void group_stays_active_while_reachable_follower_lags(void **state)
{
    (void)state;
    struct rig rig;

    open_connected(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    rig_propose(&rig, "x");
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    rig_recv_ack(&rig, 2, rig.raft->log.last.v);
    rig_apply_committed(&rig);
    for (uint32_t i = 0; i < 100; i++) { /* Server 3 replies but lacks the last entry. */
        rig_tick_after(&rig, 100 * NS_PER_MS);
        rig_complete_writes(&rig);
        rig_recv_ack(&rig, 2, rig.raft->log.last.v);
        rig_recv_ack(&rig, 3, rig.raft->log.last.v - 1);
        assert_false(rig.out.is_idle);
    }
    /* The group also stays active while server 3 does not reply but is not known to be
     * unreachable. */
    run_until_idle(&rig, 1u << 2, 10000);
    assert_false(rig.out.is_idle);
    rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_LOST, .peer = {3}});
    run_until_idle(&rig, 1u << 2, 10000);
    assert_true(rig.out.is_idle);
    assert_null(rig_last_sent(&rig, RAFT_APPEND, 3));
    /* The group wakes when server 3 reconnects. */
    rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_UP, .peer = {3}});
    assert_false(rig.out.is_idle);
    assert_non_null(rig_last_sent(&rig, RAFT_APPEND, 3));
    rig_close(&rig);
}

/* A delayed reply arrives from a server that was considered unreachable. The reply shows
 * that the follower is running and lacks an entry. */
static void late_reply_from_lagging_follower_wakes_group(void **state)
{
    (void)state;
    struct rig rig;

    open_connected(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    const uint64_t before = rig.raft->log.last.v;
    rig_propose(&rig, "x");
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    rig_recv_ack(&rig, 2, rig.raft->log.last.v);
    rig_apply_committed(&rig);
    rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_LOST, .peer = {3}});
    run_until_idle(&rig, 1u << 2, 10000);
    assert_true(rig.out.is_idle);
    rig_recv_ack(&rig, 3, before);
    assert_false(rig.out.is_idle);
    assert_non_null(rig_last_sent(&rig, RAFT_APPEND, 3));
    rig_close(&rig);
}

static void expect_awake(struct rig *rig)
{
    assert_false(rig->out.is_idle);
    assert_true(rig->out.wake_at.ns > 0);
    for (uint32_t id = 2; id <= 3; id++) {
        const struct raft_msg *msg = rig_last_sent(rig, RAFT_APPEND, id);
        assert_non_null(msg);
        assert_false(msg->flags & RAFT_IDLE);
    }
}

static void idle_leader_wakes_followers_before_serving(void **state)
{
    (void)state;
    for (uint32_t trigger = 0; trigger < 6; trigger++) {
        struct rig rig;
        const struct raft_config four = rig_voters(4);

        open_idle_leader(&rig);
        rig.now.ns += 60 * NS_PER_SEC;
        switch (trigger) {
        case 0: assert_int_equal(rig_propose(&rig, "x").v, 2); break;
        case 1: assert_true(raft_request_read(rig.raft, RAFT_READ_ROUND, rig.now) > 0); break;
        case 2: assert_true(raft_request_read(rig.raft, RAFT_READ_LEASE, rig.now) > 0); break;
        case 3:
            rig_step(&rig, (struct raft_event){.kind = RAFT_CONFIG_CHANGE, .config = &four});
            break;
        case 4: rig_step(&rig, (struct raft_event){.kind = RAFT_TRANSFER_TO, .peer = {2}}); break;
        case 5:
            rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_UNREACHABLE, .peer = {3}});
            break;
        }
        if (trigger < 3) rig_end_iteration(&rig);
        expect_awake(&rig);
        /* The idle period does not count against CheckQuorum. The leader steps down one
         * election timeout after waking. */
        rig_tick_after(&rig, NS_PER_SEC - NS_PER_MS);
        assert_int_equal(rig_info(&rig).role, RAFT_LEADER);
        rig_tick_after(&rig, NS_PER_MS);
        assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
        rig_close(&rig);
    }
}

/* Lets follower `id` reply with a timestamp, and returns whether the next heartbeat echoes it. */
static bool is_timestamp_echoed(struct rig *rig, uint32_t id)
{
    const uint64_t timestamp_ns = rig->now.ns;

    rig_recv(rig, (struct raft_msg){.kind = RAFT_APPEND_REPLY,
                                    .from = {id},
                                    .term = rig->raft->state.term,
                                    .index = rig->raft->log.last,
                                    .echo_ns = timestamp_ns});
    rig_tick_after(rig, 200 * NS_PER_MS);
    const struct raft_msg *m = rig_last_sent(rig, RAFT_APPEND, id);
    assert_non_null(m);
    return m->echo_ns == timestamp_ns;
}

static void woken_leader_confirms_no_follower_before_a_quorum_replies(void **state)
{
    struct rig rig;

    (void)state;
    open_connected(&rig, 1, 5);
    rig_become_ready_leader(&rig);
    run_until_idle(&rig, UINT32_MAX << 2, 5000);
    assert_true(rig.out.is_idle);
    rig.now.ns += 60 * NS_PER_SEC;
    rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_UNREACHABLE, .peer = {5}});
    rig_tick_after(&rig, NS_PER_MS);
    assert_false(is_timestamp_echoed(&rig, 2));
    /* A stall of the leader is no reply. */
    raft_postpone_timers(rig.raft, (struct server_id){1}, 100 * NS_PER_MS, rig.now);
    assert_false(is_timestamp_echoed(&rig, 2));
    assert_true(is_timestamp_echoed(&rig, 3));
    assert_true(is_timestamp_echoed(&rig, 2));
    rig_close(&rig);
}

static void idle_leader_wakes_on_any_message_except_late_ack(void **state)
{
    (void)state;
    struct rig rig;

    open_idle_leader(&rig);
    rig_recv_ack(&rig, 2, rig.raft->log.last.v);
    assert_true(rig.out.is_idle);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_PREVOTE,
                                     .from = {3},
                                     .term = {rig.raft->state.term.v + 1},
                                     .index = rig.raft->log.last,
                                     .log_term = rig.raft->state.term});
    expect_awake(&rig);
    assert_true(rig_last_sent(&rig, RAFT_PREVOTE_REPLY, 3)->flags & RAFT_REJECT);
    rig_close(&rig);

    open_idle_leader(&rig);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_APPEND_REPLY,
                                     .flags = RAFT_NEEDS_REPAIR,
                                     .from = {3},
                                     .term = rig.raft->state.term,
                                     .round = rig.raft->read.round});
    expect_awake(&rig);
    rig_close(&rig);

    open_idle_leader(&rig); /* A deposed leader also leaves the idle state. */
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_APPEND,
                                     .from = {2},
                                     .term = {rig.raft->state.term.v + 1},
                                     .index = rig.raft->log.last,
                                     .log_term = rig.raft->state.term});
    assert_false(rig.out.is_idle);
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    rig_close(&rig);
}

/* Delivers an empty append with RAFT_IDLE from leader 2 in term 1, which asks the
 * follower to become idle. */
static void recv_idle_request(struct rig *rig, uint64_t index, uint64_t commit)
{
    rig_recv(rig, (struct raft_msg){.kind = RAFT_APPEND,
                                    .flags = RAFT_IDLE,
                                    .from = {2},
                                    .term = {1},
                                    .index = {index},
                                    .log_term = {index > 0},
                                    .commit = {commit},
                                    .round = 1,
                                    .sent_ns = 1});
}

static void open_idle_follower(struct rig *rig)
{
    open_connected(rig, 1, 3);
    rig_recv_append(rig, 2, 1, 0, 0, TERMS(1), 1);
    rig_complete_writes(rig);
    rig_apply_committed(rig);
    recv_idle_request(rig, 1, 1);
    assert_true(rig->out.is_idle);
    assert_int_equal(rig->out.n_msgs, 0);
}

static void follower_goes_idle_only_if_durable_log_matches_leader(void **state)
{
    (void)state;
    struct rig rig;

    open_connected(&rig, 1, 3); /* The follower lacks the entry. */
    recv_idle_request(&rig, 1, 1);
    assert_false(rig.out.is_idle);
    assert_non_null(rig_last_sent(&rig, RAFT_APPEND_REPLY, 2));
    rig_close(&rig);

    open_connected(&rig, 1, 3); /* The entry is not durable yet. */
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1), 1);
    recv_idle_request(&rig, 1, 1);
    assert_false(rig.out.is_idle);
    rig_close(&rig);

    open_connected(&rig, 1, 3); /* The follower has more entries than the leader. */
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1), 1);
    rig_complete_writes(&rig);
    recv_idle_request(&rig, 1, 1);
    assert_false(rig.out.is_idle);
    rig_close(&rig);

    open_idle_follower(&rig);
    rig_tick_after(&rig, 3600 * NS_PER_SEC);
    assert_true(rig.out.is_idle);
    recv_idle_request(&rig, 1, 1); /* Repeating the request changes nothing. */
    assert_true(rig.out.is_idle);
    /* This request also says that the follower needs repair. */
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_APPEND,
                                     .flags = RAFT_IDLE | RAFT_NEEDS_REPAIR,
                                     .from = {2},
                                     .term = {1},
                                     .index = {1},
                                     .log_term = {1},
                                     .commit = {1}});
    assert_false(rig.out.is_idle);
    rig_close(&rig);
}

/* R115: an idle follower starts an election like any other follower once the idle
 * heartbeats of the leader's server no longer cover the group. */
static void R114_idle_follower_campaigns_after_losing_leader(void **state)
{
    (void)state;
    for (uint32_t trigger = 0; trigger < 3; trigger++) {
        struct rig rig;

        open_idle_follower(&rig);
        rig.now.ns += 3600 * NS_PER_SEC;
        rig_step(&rig, (struct raft_event){.kind = trigger == 0   ? RAFT_PEER_UNREACHABLE
                                                   : trigger == 1 ? RAFT_PEER_LOST
                                                                  : RAFT_WAKE,
                                           /* Server 3 is not the leader, so this has no effect. */
                                           .peer = {3}});
        assert_true(rig.out.is_idle);
        rig_step(&rig, (struct raft_event){.kind = trigger == 0   ? RAFT_PEER_UNREACHABLE
                                                   : trigger == 1 ? RAFT_PEER_LOST
                                                                  : RAFT_WAKE,
                                           .peer = {2}});
        assert_false(rig.out.is_idle);
        assert_true(rig.out.wake_at.ns > 0);
        rig_tick_after(&rig, trigger < 2 ? 300 * NS_PER_MS : 2 * NS_PER_SEC);
        assert_int_equal(rig_info(&rig).role, RAFT_PRECANDIDATE);
        rig_close(&rig);
    }
}

/* While idle heartbeats arrive from the leader's server, the follower treats the leader
 * as active. */
static void idle_follower_ignores_vote_requests(void **state)
{
    (void)state;
    struct rig rig;

    open_idle_follower(&rig);
    rig.now.ns += 3600 * NS_PER_SEC;
    rig_recv(&rig, (struct raft_msg){
                       .kind = RAFT_VOTE, .from = {3}, .term = {2}, .index = {1}, .log_term = {1}});
    assert_null(rig_last_sent(&rig, RAFT_VOTE_REPLY, 3));
    assert_int_equal(rig_info(&rig).term.v, 1);
    rig_close(&rig);
}

static void campaign_order_is_shared_and_differs_by_group(void **state)
{
    (void)state;
    uint64_t at[4][2];

    for (uint32_t self = 2; self <= 3; self++)
        for (uint32_t order_seed = 0; order_seed < 2; order_seed++) {
            struct rig rig;
            struct raft_settings s = settings_of(self);
            s.campaign_order_seed = order_seed;
            rig_open(&rig, self, s, (struct raft_start){.config = rig_voters(3)});
            rig_recv_append(&rig, 1, 1, 0, 0, NO_ENTRIES, 0);
            rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_LOST, .peer = {1}});
            at[self][order_seed] = rig.out.wake_at.ns - rig.now.ns;
            rig_close(&rig);
        }
    assert_true(at[2][0] <= 50 * NS_PER_MS && at[3][0] >= 100 * NS_PER_MS);
    assert_true(at[3][1] <= 50 * NS_PER_MS && at[2][1] >= 100 * NS_PER_MS);
}

/* The followers of an idle group count as reachable, because their servers send idle
 * heartbeats. */
static void write_after_idle_period_treats_followers_as_reachable(void **state)
{
    (void)state;
    struct rig rig;
    struct raft_config config = rig_voters(3);

    config.rules.replies_before_commit = true;
    config.rules.ack = RAFT_ACK_ALL;
    rig_open(&rig, 1, settings_of(1), (struct raft_start){.config = config});
    rig_end_iteration(&rig);
    for (uint32_t id = 2; id <= 3; id++)
        rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_UP, .peer = {id}});
    rig_become_ready_leader(&rig);
    run_until_idle(&rig, 1u << 2 | 1u << 3, 5000);
    assert_true(rig.out.is_idle);
    rig_tick_after(&rig, 60 * NS_PER_SEC);
    assert_int_equal(raft_may_propose(rig.raft), RAFT_PROPOSED);
    rig_close(&rig);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(R114_inactive_group_stops_heartbeats),
        cmocka_unit_test(idle_leader_transfers_leadership),
        cmocka_unit_test(group_stays_active_while_reachable_follower_lags),
        cmocka_unit_test(late_reply_from_lagging_follower_wakes_group),
        cmocka_unit_test(idle_leader_wakes_followers_before_serving),
        cmocka_unit_test(woken_leader_confirms_no_follower_before_a_quorum_replies),
        cmocka_unit_test(idle_leader_wakes_on_any_message_except_late_ack),
        cmocka_unit_test(follower_goes_idle_only_if_durable_log_matches_leader),
        cmocka_unit_test(R114_idle_follower_campaigns_after_losing_leader),
        cmocka_unit_test(idle_follower_ignores_vote_requests),
        cmocka_unit_test(campaign_order_is_shared_and_differs_by_group),
        cmocka_unit_test(write_after_idle_period_treats_followers_as_reachable),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
