/* SPDX-License-Identifier: Apache-2.0 */
/* Tests Raft log replication, on the follower and on the leader, with a single core (see
 * rig.h). Ids such as R31 are scenarios in tests/scenarios.md. */
#include "rig.h"

#include <string.h>

/* --- the follower --- */

static void R31_follower_skips_entries_below_log_base(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1, 1), 3);
    rig_apply_committed(&rig);
    rig_step(&rig, (struct raft_event){.kind = RAFT_COMPACT, .index = {2}});
    assert_int_equal(rig_info(&rig).base.v, 2);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1), 3);
    assert_int_equal(rig_last_sent(&rig, RAFT_APPEND_REPLY, 2)->index.v, 3);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1, 1, 1), 3);
    assert_int_equal(rig_info(&rig).last.v, 4);
    rig_close(&rig);
}

static void R32_committed_entries_are_never_truncated(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1, 1), 2);
    rig_recv_append(&rig, 3, 2, 0, 0, TERMS(1, 2), 0);
    assert_null(rig_last_sent(&rig, RAFT_APPEND_REPLY, 3));
    assert_int_equal(rig_info(&rig).last.v, 3);
    rig_recv_append(&rig, 3, 2, 2, 2, TERMS(2), 0);
    assert_null(rig_last_sent(&rig, RAFT_APPEND_REPLY, 3));
    assert_int_equal(raft_term_at(rig.raft, (struct log_index){2}).v, 1);
    rig_close(&rig);
}

static void R33_follower_acks_only_prefix_matched_by_leader(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1, 1, 1), 0);
    rig_complete_writes(&rig);
    rig_recv_append(&rig, 3, 2, 2, 1, NO_ENTRIES, 9);
    const struct raft_msg *reply = rig_last_sent(&rig, RAFT_APPEND_REPLY, 3);
    assert_int_equal(reply->index.v, 2);
    /* R38: the commit index also stops at the matching prefix. */
    assert_int_equal(rig_info(&rig).commit.v, 2);
    rig_close(&rig);
}

/* The entries are overwritten twice while their disk writes are pending. Completing an
 * older write must not make the newest entries count as durable. */
static void R34_old_disk_write_does_not_make_new_entries_durable(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1, 1), 0);
    const uint64_t first = rig.out.write_seq;
    rig_recv_append(&rig, 3, 2, 0, 0, TERMS(2, 2, 2), 0);
    const uint64_t second = rig.out.write_seq;
    rig_recv_append(&rig, 2, 3, 0, 0, TERMS(3, 3, 3), 0);
    const uint64_t third = rig.out.write_seq;
    const struct raft_msg *reply = rig_last_sent(&rig, RAFT_APPEND_REPLY, 2);
    assert_int_equal(reply->index.v, 3);
    assert_int_equal(reply->after_write_seq, third);
    rig_step(&rig, (struct raft_event){.kind = RAFT_DURABLE, .write_seq = first});
    assert_int_equal(rig_info(&rig).durable.v, 0);
    rig_step(&rig, (struct raft_event){.kind = RAFT_DURABLE, .write_seq = second});
    assert_int_equal(rig_info(&rig).durable.v, 0);
    rig_step(&rig, (struct raft_event){.kind = RAFT_DURABLE, .write_seq = third});
    assert_int_equal(rig_info(&rig).durable.v, 3);
    rig_close(&rig);
}

static void ack_waits_for_disk_but_heartbeat_reply_does_not(void **state)
{
    struct rig rig;
    struct raft_settings s = rig_settings();
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 1, 0, 0, NO_ENTRIES, 0);
    rig_complete_writes(&rig);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1), 0);
    assert_int_equal(rig_count_sent(&rig, RAFT_APPEND_REPLY), 1);
    assert_int_equal(rig_last_sent(&rig, RAFT_APPEND_REPLY, 2)->after_write_seq, rig.out.write_seq);
    /* A heartbeat gets an immediate reply, so a slow disk does not look like a dead
     * follower. */
    rig_recv_append(&rig, 2, 1, 2, 1, NO_ENTRIES, 0);
    assert_int_equal(rig_count_sent(&rig, RAFT_APPEND_REPLY), 2);
    assert_int_equal(rig.out.msgs[0].index.v, 0);
    assert_int_equal(rig.out.msgs[0].after_write_seq, 0);
    assert_int_equal(rig.out.msgs[1].index.v, 2);
    assert_true(rig.out.msgs[1].after_write_seq > 0);
    rig_close(&rig);

    s.mutant = "ack_before_durable";
    rig_open(&rig, 1, s, (struct raft_start){.config = rig_voters(3)});
    rig_recv_append(&rig, 2, 1, 0, 0, NO_ENTRIES, 0);
    rig_complete_writes(&rig);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1), 0);
    assert_int_equal(rig_last_sent(&rig, RAFT_APPEND_REPLY, 2)->after_write_seq, 0);
    rig_close(&rig);
}

static void appends_in_one_iteration_share_one_reply(void **state)
{
    struct rig rig;
    const struct raft_entry e[] = {{{1}, {1}, RAFT_COMMAND, BYTES_OF("a"), NULL},
                                   {{2}, {1}, RAFT_COMMAND, BYTES_OF("b"), NULL}};
    (void)state;
    rig_open_voter(&rig, 1, 3);
    for (uint32_t i = 0; i < 2; i++) {
        const struct raft_msg m = {.kind = RAFT_APPEND,
                                   .from = {2},
                                   .to = {1},
                                   .term = {1},
                                   .index = {i},
                                   .log_term = {i},
                                   .n_entries = 1,
                                   .entries = &e[i]};
        const struct raft_event event = {.kind = RAFT_RECV, .now = rig.now, .msg = &m};
        raft_step(rig.raft, &event);
    }
    rig_end_iteration(&rig);
    assert_int_equal(rig_count_sent(&rig, RAFT_APPEND_REPLY), 1);
    assert_int_equal(rig.out.append_from.v, 1);
    assert_int_equal(rig.out.append_upto.v, 2);
    rig_close(&rig);
}

/* A reply that was prepared for one leader, and especially its read round, must not go to
 * the next leader. */
static void pending_reply_is_not_sent_to_next_leader(void **state)
{
    struct rig rig;
    const struct raft_msg old = {.kind = RAFT_APPEND,
                                 .from = {2},
                                 .to = {1},
                                 .term = {1},
                                 .index = {9},
                                 .log_term = {1},
                                 .round = 50,
                                 .sent_ns = 9};
    const struct raft_event event = {.kind = RAFT_RECV, .now = {NS_PER_SEC}, .msg = &old};
    (void)state;
    rig_open_voter(&rig, 1, 3);
    raft_step(rig.raft, &event);
    rig_recv_append(&rig, 3, 2, 0, 0, NO_ENTRIES, 0);
    assert_int_equal(rig_count_sent(&rig, RAFT_APPEND_REPLY), 1);
    assert_int_equal(rig_last_sent(&rig, RAFT_APPEND_REPLY, 3)->round, 1);
    assert_int_equal(rig_last_sent(&rig, RAFT_APPEND_REPLY, 3)->flags, 0);
    rig_close(&rig);
}

static void sole_voter_in_uncommitted_config_waits_for_timeout(void **state)
{
    struct rig rig;
    struct raft_config alone = rig_voters(1);
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_config(&rig, 2, 1, 0, 0, &alone, 0);
    /* A later term makes the leader unknown, so only the missing commit delays the election. */
    rig_recv(&rig, (struct raft_msg){
                       .kind = RAFT_VOTE, .flags = RAFT_TRANSFER, .from = {3}, .term = {2}});
    assert_int_equal(rig_info(&rig).leader.v, 0);
    assert_true(rig.out.wake_at.ns >= rig.now.ns + NS_PER_SEC);
    rig_tick_after(&rig, 10);
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    rig_close(&rig);
}

static void sole_voter_waits_for_removed_leader(void **state)
{
    const struct raft_config alone = rig_voters(1);
    const struct raft_msg timeout_now = {
        .kind = RAFT_TIMEOUT_NOW, .from = {2}, .term = {1}, .round = 1};
    (void)state;
    for (int is_message_lost = 0; is_message_lost <= 1; is_message_lost++) {
        struct rig rig;
        rig_open_voter(&rig, 1, 3);
        rig_recv_config(&rig, 2, 1, 0, 0, &alone, 0);
        /* The configuration commits, which removes leader 2. */
        rig_recv_append(&rig, 2, 1, 1, 1, NO_ENTRIES, 1);
        rig_tick_after(&rig, 10);
        assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
        if (is_message_lost)
            rig_tick_after(&rig, 2 * NS_PER_SEC);
        else
            rig_recv(&rig, timeout_now);
        assert_int_equal(rig_info(&rig).role, RAFT_LEADER);
        rig_close(&rig);
    }
}

/* --- the leader --- */

static void R35_commit_does_not_wait_for_leaders_disk(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    rig_propose(&rig, "a");
    rig_end_iteration(&rig);
    rig_recv_ack(&rig, 2, 2);
    assert_int_equal(rig.out.commit.v, 1);
    rig_recv_ack(&rig, 3, 2);
    assert_int_equal(rig.out.commit.v, 2);
    assert_int_equal(rig_info(&rig).durable.v, 1);
    rig_close(&rig);
}

static void R36_R110_leader_with_stuck_disk_steps_down(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    rig_propose(&rig, "a");
    rig_end_iteration(&rig);
    for (uint32_t i = 0; i < 60 && rig_info(&rig).role == RAFT_LEADER; i++) {
        rig_recv_ack(&rig, 2, 2);
        rig_recv_ack(&rig, 3, 2);
        rig_tick_after(&rig, 100 * NS_PER_MS);
    }
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    rig_close(&rig);
}

static bool has_failed_disk(const void *failed, struct server_id id)
{
    return ((const bool *)failed)[id.v];
}

static void leader_with_stuck_disk_stays_until_others_can_elect(void **state)
{
    struct rig rig;
    struct raft_settings s = rig_settings();
    bool failed[4] = {false};
    (void)state;
    s.is_unfit = has_failed_disk;
    s.unfit_ctx = failed;
    rig_open(&rig, 1, s, (struct raft_start){.config = rig_voters(3)});
    rig_become_ready_leader(&rig);
    rig_propose(&rig, "a");
    rig_end_iteration(&rig);
    failed[1] = failed[2] = failed[3] = true;
    for (uint32_t i = 0; i < 120; i++) {
        failed[2] = i < 60;
        rig_recv_ack(&rig, 2, 1);
        rig_recv_ack(&rig, 3, 1);
        rig_tick_after(&rig, 100 * NS_PER_MS);
        assert_int_equal(rig_info(&rig).role, RAFT_LEADER);
        assert_true(rig.out.wake_at.ns > rig.now.ns);
    }
    failed[3] = false;
    rig_tick_after(&rig, 100 * NS_PER_MS);
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    rig_close(&rig);
}

static void R37_commit_index_is_sent_before_next_heartbeat(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    rig_propose(&rig, "a");
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    rig_recv_ack(&rig, 2, 2);
    assert_in_range(rig.out.wake_at.ns - rig.now.ns, 1, 10 * NS_PER_MS);
    rig_tick_after(&rig, 10 * NS_PER_MS);
    assert_int_equal(rig_last_sent(&rig, RAFT_APPEND, 2)->commit.v, 2);
    assert_int_equal(rig_last_sent(&rig, RAFT_APPEND, 2)->index.v, 2);
    rig_close(&rig);
}

static void R39_partitioned_leader_limits_uncommitted_bytes(void **state)
{
    struct rig rig;
    struct raft_settings s = rig_settings();
    uint32_t n_accepted = 0;
    (void)state;
    s.uncommitted_bytes_max = 1000;
    rig_open(&rig, 1, s, (struct raft_start){.config = rig_voters(3)});
    rig_become_ready_leader(&rig);
    while (raft_may_propose(rig.raft) == RAFT_PROPOSED) {
        rig_propose(&rig, "some command");
        n_accepted++;
    }
    assert_in_range(n_accepted, 2, 100);
    assert_int_equal(raft_may_propose(rig.raft), RAFT_UNCOMMITTED_LIMIT);
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    rig_recv_ack(&rig, 2, 1 + n_accepted);
    assert_int_equal(rig_info(&rig).uncommitted_bytes, 0);
    assert_int_equal(raft_may_propose(rig.raft), RAFT_PROPOSED);
    rig_close(&rig);
}

static void R45_ack_frees_inflight_window_up_to_its_index(void **state)
{
    struct rig rig;
    struct raft_settings s = rig_settings();
    (void)state;
    s.inflight_max = 2;
    s.append_entries_max = 1;
    rig_open(&rig, 1, s, (struct raft_start){.config = rig_voters(3)});
    rig_become_ready_leader(&rig);
    for (uint32_t i = 0; i < 5; i++)
        rig_propose(&rig, "a");
    rig_end_iteration(&rig);
    /* Two appends for each follower. */
    assert_int_equal(rig_count_sent(&rig, RAFT_APPEND), 4);
    assert_int_equal(rig_peer(&rig, 2).next.v, 4);
    rig_recv_ack(&rig, 2, 1); /* A stale acknowledgement frees no in-flight slot. */
    assert_int_equal(rig_count_sent(&rig, RAFT_APPEND), 0);
    rig_recv_ack(&rig, 2, 3); /* This acknowledgement frees both slots. */
    assert_int_equal(rig_count_sent(&rig, RAFT_APPEND), 2);
    assert_int_equal(rig_peer(&rig, 2).next.v, 6);
    rig_close(&rig);
}

static void R46_next_heartbeat_detects_lost_appends(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    rig_propose(&rig, "a");
    rig_propose(&rig, "b");
    rig_end_iteration(&rig); /* These appends are lost. */
    rig_tick_after(&rig, 100 * NS_PER_MS);
    const struct raft_msg *heartbeat = rig_last_sent(&rig, RAFT_APPEND, 2);
    assert_int_equal(heartbeat->n_entries, 0);
    assert_int_equal(heartbeat->index.v, 3);
    rig_recv(&rig, rig_make_rejection(&rig, 2, 3, 1, 1));
    const struct raft_msg *again = rig_last_sent(&rig, RAFT_APPEND, 2);
    assert_int_equal(again->index.v, 1);
    assert_int_equal(again->n_entries, 2);
    assert_true(rig_peer(&rig, 2).probing);
    rig_recv_ack(&rig, 2, 3);
    assert_false(rig_peer(&rig, 2).probing);
    rig_close(&rig);
}

static void R48_probe_repeats_each_heartbeat_until_reply(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_LOST, .peer = {2}});
    assert_int_equal(rig_count_sent(&rig, RAFT_APPEND), 1);
    assert_true(rig_peer(&rig, 2).probing);
    rig_end_iteration(&rig);
    /* Only one probe is in flight at a time. */
    assert_int_equal(rig_count_sent(&rig, RAFT_APPEND), 0);
    rig_tick_after(&rig, 100 * NS_PER_MS);
    assert_non_null(rig_last_sent(&rig, RAFT_APPEND, 2));
    rig_recv_ack(&rig, 2, 1);
    assert_false(rig_peer(&rig, 2).probing);
    /* A rejection at or below the match index is stale. */
    rig_recv(&rig, rig_make_rejection(&rig, 2, 1, 0, 0));
    assert_false(rig_peer(&rig, 2).probing);
    rig_close(&rig);
}

/* Scenarios R47, R70 and R80. */
static void R47_follower_behind_compacted_log_gets_snapshot(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_elect(&rig);
    for (uint32_t i = 0; i < 9; i++)
        rig_propose(&rig, "a");
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    rig_recv_ack(&rig, 2, 10);
    rig_apply_committed(&rig);
    rig_step(&rig, (struct raft_event){.kind = RAFT_COMPACT, .index = {10}, .keep = {3}});
    assert_int_equal(rig_info(&rig).base.v, 7);
    assert_int_equal(rig_peer(&rig, 3).next.v, 1);
    assert_int_equal(rig.out.n_snapshots_wanted, 1);
    assert_int_equal(rig.out.snapshots_wanted[0].v, 3);
    rig_end_iteration(&rig);
    /* The snapshot is requested only once. */
    assert_int_equal(rig.out.n_snapshots_wanted, 0);
    rig_step(&rig, (struct raft_event){
                       .kind = RAFT_SNAPSHOT_READY, .peer = {3}, .index = {10}, .term = {1}});
    /* Compaction keeps the entries that follow the snapshot being sent. */
    for (uint32_t i = 0; i < 5; i++)
        rig_propose(&rig, "b");
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    rig_recv_ack(&rig, 2, 15);
    rig_apply_committed(&rig);
    rig_step(&rig, (struct raft_event){.kind = RAFT_COMPACT, .index = {15}});
    assert_int_equal(rig_info(&rig).base.v, 10);
    /* After a failed transfer, the leader waits one heartbeat interval before requesting
     * another snapshot. */
    rig_step(&rig, (struct raft_event){.kind = RAFT_SNAPSHOT_SENT, .peer = {3}, .ok = false});
    assert_int_equal(rig.out.n_snapshots_wanted, 0);
    rig.now.ns += 100 * NS_PER_MS;
    rig_recv_ack(&rig, 2, 15);
    assert_int_equal(rig.out.n_snapshots_wanted, 1);
    rig_step(&rig, (struct raft_event){
                       .kind = RAFT_SNAPSHOT_READY, .peer = {3}, .index = {15}, .term = {1}});
    rig_step(&rig, (struct raft_event){.kind = RAFT_SNAPSHOT_SENT, .peer = {3}, .ok = true});
    assert_int_equal(rig_last_sent(&rig, RAFT_APPEND, 3)->index.v, 15);
    rig_recv_ack(&rig, 3, 15);
    assert_false(rig_peer(&rig, 3).probing);
    assert_false(rig_peer(&rig, 3).snapshotting);
    rig_close(&rig);
}

static void open_leader_and_compact_at_10(struct rig *rig, bool past_followers)
{
    rig_open_voter(rig, 1, 3);
    rig->raft->settings.mutant = past_followers ? "cut_past_followers" : NULL;
    rig_elect(rig);
    for (uint32_t i = 0; i < 9; i++)
        rig_propose(rig, "a");
    rig_end_iteration(rig);
    rig_complete_writes(rig);
    rig_recv_ack(rig, 2, 10);
    rig_recv_ack(rig, 3, 5);
    rig_apply_committed(rig);
    rig_step(rig, (struct raft_event){.kind = RAFT_COMPACT, .index = {10}});
}

static void compaction_retains_entries_for_connected_follower(void **state)
{
    struct rig rig;
    (void)state;
    open_leader_and_compact_at_10(&rig, false);
    assert_int_equal(rig_info(&rig).base.v, 5);
    for (uint32_t i = 0; i < 12; i++) { /* Server 3 stops replying. */
        rig.now.ns += 100 * NS_PER_MS;
        rig_recv_ack(&rig, 2, 10);
    }
    assert_false(rig_peer(&rig, 3).active);
    rig_step(&rig, (struct raft_event){.kind = RAFT_COMPACT, .index = {10}});
    assert_int_equal(rig_info(&rig).base.v, 5);
    rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_LOST, .peer = {3}});
    rig_step(&rig, (struct raft_event){.kind = RAFT_COMPACT, .index = {10}});
    assert_int_equal(rig_info(&rig).base.v, 10);
    rig_close(&rig);

    open_leader_and_compact_at_10(&rig, true);
    assert_int_equal(rig_info(&rig).base.v, 10);
    rig_close(&rig);
}

/* R71: any snapshot that connects to the log can be sent. R81: no snapshot is started for
 * an unreachable follower. */
static void R71_R81_any_snapshot_connected_to_log_can_be_sent(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_elect(&rig);
    for (uint32_t i = 0; i < 9; i++)
        rig_propose(&rig, "a");
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    rig_recv_ack(&rig, 2, 10);
    rig_apply_committed(&rig);
    for (uint32_t i = 0; i < 12; i++) { /* Server 3 does not reply. */
        rig.now.ns += 100 * NS_PER_MS;
        rig_recv_ack(&rig, 2, 10);
    }
    assert_false(rig_peer(&rig, 3).active);
    rig_step(&rig, (struct raft_event){.kind = RAFT_COMPACT, .index = {10}, .keep = {3}});
    rig_tick_after(&rig, 100 * NS_PER_MS);
    assert_int_equal(rig.out.n_snapshots_wanted, 0);
    rig_recv(&rig, rig_make_rejection(&rig, 3, 10, 0, 0)); /* Server 3 replies again. */
    assert_int_equal(rig.out.n_snapshots_wanted, 1);
    rig_step(&rig, (struct raft_event){
                       .kind = RAFT_SNAPSHOT_READY, .peer = {3}, .index = {8}, .term = {1}});
    rig_step(&rig, (struct raft_event){.kind = RAFT_SNAPSHOT_SENT, .peer = {3}, .ok = true});
    const struct raft_msg *m = rig_last_sent(&rig, RAFT_APPEND, 3);
    assert_int_equal(m->index.v, 8);
    assert_int_equal(m->n_entries, 2);
    rig_recv_ack(&rig, 3, 10);
    assert_false(rig_peer(&rig, 3).snapshotting);
    assert_int_equal(rig_peer(&rig, 3).next.v, 11);
    rig_close(&rig);
}

/* R49: one follower never finishes writing the entries that it receives. */
static void R49_slow_follower_neither_blocks_commit_nor_pins_memory(void **state)
{
    struct rig rig;
    struct raft_settings s = rig_settings();
    (void)state;
    s.log_bytes_max = 4000;
    s.append_entries_max = 4;
    rig_open(&rig, 1, s, (struct raft_start){.config = rig_voters(3)});
    rig_become_ready_leader(&rig);
    for (uint64_t i = 2; i <= 1000; i++) {
        rig_propose(&rig, "some command of a few bytes");
        rig_end_iteration(&rig);
        rig_complete_writes(&rig);
        rig_recv_ack(&rig, 2, i);
        assert_int_equal(rig.out.commit.v, i);
        rig_apply_committed(&rig);
        rig_end_iteration(&rig);
        rig.now.ns += NS_PER_MS;
        rig_recv_ack(&rig, 3, 1); /* Server 3 replies, but has no new durable entries. */
        assert_true(rig_info(&rig).log_bytes <= 4000);
        assert_true(rig.raft->peers[1].inflight_count <= s.inflight_max);
    }
    assert_int_equal(rig_info(&rig).role, RAFT_LEADER);
    assert_true(rig_peer(&rig, 3).next.v < 100);
    rig_close(&rig);
}

/* Applied entries stay in memory for lagging followers only while memory is available. */
static void applied_entries_are_evicted_under_memory_pressure(void **state)
{
    struct rig rig;
    (void)state;
    rig_open(&rig, 1, rig_settings(), (struct raft_start){.config = rig_voters(1)});
    rig_become_ready_leader(&rig);
    for (uint32_t i = 0; i < 1000; i++)
        rig_propose(&rig, "some command of a few bytes");
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    rig_apply_committed(&rig);
    rig_end_iteration(&rig);
    const uint64_t before = rig_info(&rig).log_bytes;
    assert_true(before > 50000);
    rig.mem.limit = 2 * (rig.mem.used + 320000); /* Only the lower half is for caching. */
    rig_end_iteration(&rig);
    assert_in_range(rig_info(&rig).log_bytes, 5000, 15000);
    rig.mem.limit = 1;
    rig_end_iteration(&rig);
    assert_in_range(rig_info(&rig).log_bytes, 1, 2048);
    rig_close(&rig);
}

static void evicted_entries_are_loaded_for_lagging_follower(void **state)
{
    struct rig rig;
    struct raft_settings s = rig_settings();
    struct raft_entry entries[9], e;
    (void)state;
    s.log_bytes_max = 200;
    rig_open(&rig, 1, s, (struct raft_start){.config = rig_voters(3)});
    rig_become_ready_leader(&rig);
    for (uint32_t i = 0; i < 9; i++)
        rig_propose(&rig, "aaaa");
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    rig_recv_ack(&rig, 2, 10);
    rig_apply_committed(&rig);
    rig_end_iteration(&rig);
    assert_true(rig_info(&rig).log_bytes <= 200);
    assert_false(raft_entry_at(rig.raft, (struct log_index){2}, &e));
    assert_int_equal(raft_term_at(rig.raft, (struct log_index){2}).v, 1);

    rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_LOST, .peer = {3}});
    assert_int_equal(rig_last_sent(&rig, RAFT_APPEND, 3)->n_entries, 0);
    rig_recv_ack(&rig, 3, 1);
    assert_true(rig.out.load_wanted);
    assert_int_equal(rig.out.load.from.v, 2);
    const uint64_t upto = rig.out.load.upto.v;
    assert_true(upto >= 4 && upto < 10);
    rig_end_iteration(&rig);
    assert_false(rig.out.load_wanted); /* Only one load is pending at a time. */
    for (uint64_t i = 2; i <= 4; i++)
        entries[i - 2] = (struct raft_entry){{i}, {1}, RAFT_COMMAND, BYTES_OF("aaaa"), NULL};
    rig_step(&rig,
             (struct raft_event){.kind = RAFT_ENTRIES_LOADED, .entries = entries, .n_entries = 3});
    const struct raft_msg *m = rig_last_sent(&rig, RAFT_APPEND, 3);
    assert_int_equal(m->index.v, 1);
    assert_int_equal(m->n_entries, 3);
    assert_true(rig.out.load_wanted);
    assert_int_equal(rig.out.load.from.v, 5);
    /* An empty load means that the entries are no longer on disk, so the follower needs a
     * snapshot. */
    rig_step(&rig, (struct raft_event){.kind = RAFT_ENTRIES_LOADED});
    assert_int_equal(rig.out.n_snapshots_wanted, 1);
    rig_close(&rig);
}

/* --- large entries --- */

enum { LARGE_ENTRY_BYTES = 2 << 20 }; /* Larger than append_bytes_max in rig_settings(). */

static struct log_index propose_large(struct rig *rig)
{
    struct buf bytes = buf_new(&rig->mem);

    memset(buf_extend(&bytes, LARGE_ENTRY_BYTES), 'l', LARGE_ENTRY_BYTES);
    struct block *block = block_from_buf(&bytes);
    const struct log_index at = raft_propose(rig->raft, buf_bytes(&block->bytes), block);
    block_unref(block);
    return at;
}

/* The log and the messages all reference the same block. */
static void large_entry_is_sent_without_copying(void **state)
{
    struct rig rig;
    (void)state;

    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    const size_t used = rig.mem.used;
    const struct log_index at = propose_large(&rig);
    rig_end_iteration(&rig);
    assert_true(rig.mem.used < used + LARGE_ENTRY_BYTES + (64 << 10));
    const struct raft_msg *m = rig_last_sent(&rig, RAFT_APPEND, 2);
    assert_non_null(m);
    struct raft_entry e;
    assert_true(raft_entry_at(rig.raft, at, &e));
    assert_ptr_equal(m->entries[0].payload.at, e.payload.at);

    struct buf out = buf_new(&rig.mem);
    size_t gap = 0;
    assert_ptr_equal(raft_msg_encode_zero_copy(&out, m, &gap), &m->entries[0]);
    assert_true(out.len < 100);
    struct buf reassembled = buf_new(&rig.mem);
    buf_put(&reassembled, out.at, gap);
    buf_put(&reassembled, e.payload.at, e.payload.len);
    buf_put(&reassembled, out.at + gap, out.len - gap);
    struct buf plain = buf_new(&rig.mem);
    raft_msg_encode(&plain, m);
    assert_true(bytes_equal(buf_bytes(&reassembled), buf_bytes(&plain)));
    buf_free(&out);
    buf_free(&reassembled);
    buf_free(&plain);
    rig_close(&rig);
}

/* A large entry is sent in pieces, and smaller messages can overtake it. Heartbeats
 * therefore refer to the match index, and later entries wait. */
static void heartbeats_continue_while_large_entry_is_in_flight(void **state)
{
    struct rig rig;
    (void)state;

    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    const uint64_t match = rig.raft->log.last.v;
    propose_large(&rig);
    rig_propose(&rig, "small");
    rig_end_iteration(&rig);
    assert_int_equal(rig_last_sent(&rig, RAFT_APPEND, 2)->n_entries, 1);
    for (uint32_t i = 0; i < 50; i++) {
        rig_tick_after(&rig, 100 * NS_PER_MS);
        const struct raft_msg *m = rig_last_sent(&rig, RAFT_APPEND, 2);
        assert_non_null(m);
        assert_int_equal(m->n_entries, 0);
        assert_int_equal(m->index.v, match);
        rig_recv_ack(&rig, 2, match);
        rig_recv_ack(&rig, 3, match);
        /* The leader's disk reports progress on the large entry. */
        rig_step(&rig, (struct raft_event){.kind = RAFT_DURABLE});
    }
    assert_int_equal(rig.raft->role, RAFT_LEADER);
    rig_recv_ack(&rig, 2, match + 1);
    const struct raft_msg *m = rig_last_sent(&rig, RAFT_APPEND, 2);
    assert_int_equal(m->n_entries, 1);
    assert_int_equal(m->index.v, match + 1);
    rig_close(&rig);
}

/* A probe only guesses where the logs match, so sending a large entry with the probe
 * could be wasted. */
static void probe_omits_large_entry(void **state)
{
    struct rig rig;
    (void)state;

    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    const uint64_t match = rig.raft->log.last.v;
    propose_large(&rig);
    rig_end_iteration(&rig);
    rig_step(&rig, (struct raft_event){.kind = RAFT_MESSAGES_DROPPED, .peer = {2}});
    const struct raft_msg *m = rig_last_sent(&rig, RAFT_APPEND, 2);
    assert_non_null(m);
    assert_int_equal(m->n_entries, 0);
    assert_int_equal(m->index.v, match);
    rig_recv_ack(&rig, 2, match);
    assert_int_equal(rig_last_sent(&rig, RAFT_APPEND, 2)->n_entries, 1);
    rig_close(&rig);
}

/* A large entry that gets no reply is sent again, but only after the time that the
 * slowest supported link would need. */
static void lost_large_entry_is_resent_after_long_timeout(void **state)
{
    struct rig rig;
    uint32_t sent = 0;
    (void)state;

    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    const uint64_t match = rig.raft->log.last.v;
    propose_large(&rig);
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    for (uint32_t ms = 0; ms < 6000; ms += 100) {
        rig_tick_after(&rig, 100 * NS_PER_MS);
        const struct raft_msg *m = rig_last_sent(&rig, RAFT_APPEND, 2);
        sent += m != NULL && m->n_entries == 1;
        rig_recv_ack(&rig, 2, match);
        m = rig_last_sent(&rig, RAFT_APPEND, 2);
        sent += m != NULL && m->n_entries == 1;
        rig_recv_ack(&rig, 3, match);
        if (ms < 3000) assert_int_equal(sent, 0);
    }
    assert_int_equal(sent, 1);
    rig_close(&rig);
}

/* A large entry does not count against the limit on uncommitted bytes, so small writes
 * continue. Only memory limits large entries. */
static void large_entry_is_exempt_from_uncommitted_limit(void **state)
{
    struct rig rig;
    (void)state;

    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    propose_large(&rig);
    assert_int_equal(raft_may_propose(rig.raft), RAFT_PROPOSED);
    assert_true(raft_uncommitted_bytes(rig.raft) > LARGE_ENTRY_BYTES);
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    rig_recv_ack(&rig, 2, rig.raft->log.last.v);
    assert_int_equal(raft_uncommitted_bytes(rig.raft), 0);
    rig_close(&rig);
}

/* A follower without memory for new entries must reject them explicitly, because
 * heartbeats would not show the leader that they are missing. */
static void follower_rejects_entries_when_log_memory_is_full(void **state)
{
    struct raft_settings settings = rig_settings();
    struct rig rig;
    (void)state;

    settings.log_bytes_max = 1;
    rig_open(&rig, 1, settings, (struct raft_start){.config = rig_voters(3)});
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1), 2);
    rig_complete_writes(&rig);
    /* Entries 1 and 2 are committed but not applied, so they stay in memory. */
    rig_recv_append(&rig, 2, 1, 2, 1, TERMS(1), 2);
    const struct raft_msg *m = NULL;
    for (uint32_t i = 0; i < rig.out.n_msgs; i++)
        if (rig.out.msgs[i].flags & RAFT_REJECT) m = &rig.out.msgs[i];
    assert_non_null(m);
    assert_int_equal(m->index.v, 3);
    assert_int_equal(m->commit.v, 2);
    rig_apply_committed(&rig);
    rig_recv_append(&rig, 2, 1, 2, 1, TERMS(1), 2);
    assert_int_equal(rig.raft->log.last.v, 3);
    rig_close(&rig);
}

/* Applied entries fill the log's memory. They must not keep a lagging follower from accepting the
 * appends of one event loop iteration. */
static void follower_with_full_log_cache_accepts_pipelined_appends(void **state)
{
    struct raft_settings settings = rig_settings();
    struct rig rig;
    uint64_t last = 0;
    (void)state;

    settings.log_bytes_max = 4000;
    rig_open(&rig, 1, settings, (struct raft_start){.config = rig_voters(3)});
    for (uint32_t burst = 0; burst < 100; burst++) {
        for (uint32_t i = 0; i < 10; i++, last++) {
            const struct raft_entry e = {{last + 1}, {1}, RAFT_COMMAND, BYTES_OF("entry"), NULL};
            const struct raft_msg m = {.kind = RAFT_APPEND,
                                       .from = {2},
                                       .to = {1},
                                       .term = {1},
                                       .index = {last},
                                       .log_term = {last > 0},
                                       .commit = {1000},
                                       .n_entries = 1,
                                       .entries = &e};
            raft_step(rig.raft, &(struct raft_event){.kind = RAFT_RECV, .now = rig.now, .msg = &m});
        }
        rig_end_iteration(&rig);
        assert_int_equal(rig.raft->log.last.v, last);
        rig_complete_writes(&rig);
        rig_apply_committed(&rig);
        rig_end_iteration(&rig);
        assert_true(rig_info(&rig).log_bytes <= 4000);
    }
    rig_close(&rig);
}

static void message_round_trips_and_truncation_is_rejected(void **state)
{
    struct mem mem = mem_for_test();
    struct buf bytes = buf_new(&mem);
    struct raft_entry out[4];
    const struct raft_entry in[] = {{{8}, {3}, RAFT_NOOP, {(const uint8_t *)"", 0}, NULL},
                                    {{9}, {5}, RAFT_COMMAND, BYTES_OF("command"), NULL}};
    const struct raft_msg m = {
        .kind = RAFT_APPEND,
        .flags = RAFT_REPAIRED | RAFT_LEASE,
        .from = {1},
        .to = {300},
        .term = {term_of_epoch(7).v + 5},
        .index = {7},
        .log_term = {3},
        .commit = {6},
        .round = 1000000,
        .sent_ns = UINT64_MAX,
        .n_entries = 2,
        .entries = in,
    };
    struct raft_msg got, untouched;
    (void)state;
    raft_msg_encode(&bytes, &m);
    assert_true(raft_msg_decode(buf_bytes(&bytes), &got, out, 4));
    assert_int_equal(got.kind, m.kind);
    assert_int_equal(got.to.v, 300);
    assert_int_equal(got.term.v, m.term.v);
    assert_int_equal(got.sent_ns, UINT64_MAX);
    assert_int_equal(got.n_entries, 2);
    assert_int_equal(out[1].term.v, 5);
    assert_int_equal(out[1].index.v, 9);
    assert_true(bytes_equal(out[1].payload, BYTES_OF("command")));
    /* Two entries do not fit into an array of one. */
    assert_false(raft_msg_decode(buf_bytes(&bytes), &got, out, 1));
    memset(&untouched, 0x5a, sizeof untouched);
    got = untouched;
    for (size_t len = 0; len < bytes.len; len++)
        assert_false(raft_msg_decode((struct bytes){bytes.at, len}, &got, out, 4));
    assert_memory_equal(&got, &untouched, sizeof got);
    buf_free(&bytes);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(R31_follower_skips_entries_below_log_base),
        cmocka_unit_test(R32_committed_entries_are_never_truncated),
        cmocka_unit_test(R33_follower_acks_only_prefix_matched_by_leader),
        cmocka_unit_test(R34_old_disk_write_does_not_make_new_entries_durable),
        cmocka_unit_test(ack_waits_for_disk_but_heartbeat_reply_does_not),
        cmocka_unit_test(appends_in_one_iteration_share_one_reply),
        cmocka_unit_test(pending_reply_is_not_sent_to_next_leader),
        cmocka_unit_test(sole_voter_in_uncommitted_config_waits_for_timeout),
        cmocka_unit_test(sole_voter_waits_for_removed_leader),
        cmocka_unit_test(R35_commit_does_not_wait_for_leaders_disk),
        cmocka_unit_test(R36_R110_leader_with_stuck_disk_steps_down),
        cmocka_unit_test(leader_with_stuck_disk_stays_until_others_can_elect),
        cmocka_unit_test(R37_commit_index_is_sent_before_next_heartbeat),
        cmocka_unit_test(R39_partitioned_leader_limits_uncommitted_bytes),
        cmocka_unit_test(R45_ack_frees_inflight_window_up_to_its_index),
        cmocka_unit_test(R46_next_heartbeat_detects_lost_appends),
        cmocka_unit_test(R48_probe_repeats_each_heartbeat_until_reply),
        cmocka_unit_test(R47_follower_behind_compacted_log_gets_snapshot),
        cmocka_unit_test(compaction_retains_entries_for_connected_follower),
        cmocka_unit_test(R71_R81_any_snapshot_connected_to_log_can_be_sent),
        cmocka_unit_test(R49_slow_follower_neither_blocks_commit_nor_pins_memory),
        cmocka_unit_test(applied_entries_are_evicted_under_memory_pressure),
        cmocka_unit_test(follower_with_full_log_cache_accepts_pipelined_appends),
        cmocka_unit_test(evicted_entries_are_loaded_for_lagging_follower),
        cmocka_unit_test(message_round_trips_and_truncation_is_rejected),
        cmocka_unit_test(large_entry_is_sent_without_copying),
        cmocka_unit_test(heartbeats_continue_while_large_entry_is_in_flight),
        cmocka_unit_test(probe_omits_large_entry),
        cmocka_unit_test(lost_large_entry_is_resent_after_long_timeout),
        cmocka_unit_test(large_entry_is_exempt_from_uncommitted_limit),
        cmocka_unit_test(follower_rejects_entries_when_log_memory_is_full),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
