/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the rules of the Raft paper in the paper's order, followed by the parts of
 * Ongaro's thesis ([THESIS]) that the core uses. Comments quote [RAFT] by section: Ongaro
 * and Ousterhout, "In Search of an Understandable Consensus Algorithm (Extended
 * Version)", 2014. Ids such as R9 are scenarios in tests/scenarios.md. A
 * "mutant" is a deliberate bug that a bug_ setting enables. */
#include "rig.h"

#include <string.h>

/* [RAFT 5.1] "If a server receives a request with a stale term number, it rejects the
 * request." R9: the reply contains the newer term. */
static void s5_1_stale_request_is_rejected_with_newer_term(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 5, 0, 0, NO_ENTRIES, 0);
    rig_recv_append(&rig, 3, 4, 0, 0, TERMS(4), 0);
    const struct raft_msg *reply = rig_last_sent(&rig, RAFT_APPEND_REPLY, 3);
    assert_non_null(reply);
    assert_true(reply->flags & RAFT_REJECT);
    assert_int_equal(reply->term.v, 5);
    assert_int_equal(rig_info(&rig).last.v, 0);
    rig_close(&rig);
}

/* [RAFT 5.1] "If a candidate or leader discovers that its term is out of date, it immediately
 * reverts to follower state." (R8) */
static void s5_1_leader_steps_down_on_higher_term_reply(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    rig_recv(&rig, (struct raft_msg){
                       .kind = RAFT_APPEND_REPLY, .flags = RAFT_REJECT, .from = {2}, .term = {9}});
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    assert_int_equal(rig_info(&rig).term.v, 9);
    assert_true(rig.out.write_state);
    rig_close(&rig);
}

/* [RAFT 5.2] "If a follower receives no communication over a period of time called the election
 * timeout, then it assumes there is no viable leader and begins an election." */
static void s5_2_follower_campaigns_after_election_timeout(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    const uint64_t wait = rig.out.wake_at.ns - rig.now.ns;
    assert_in_range(wait, NS_PER_SEC, 2 * NS_PER_SEC);
    rig_tick_after(&rig, wait - 1);
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    rig_tick_after(&rig, 1);
    assert_int_equal(rig_info(&rig).role, RAFT_PRECANDIDATE);
    assert_int_equal(rig_count_sent(&rig, RAFT_PREVOTE), 2);
    rig_close(&rig);
}

/* [RAFT 5.2] "Each server will vote for at most one candidate in a given term, on a
 * first-come-first-served basis." R2: the same candidate may ask again. */
static void s5_2_server_votes_once_per_term(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE, .from = {2}, .term = {1}});
    assert_false(rig_last_sent(&rig, RAFT_VOTE_REPLY, 2)->flags & RAFT_REJECT);
    assert_int_equal(rig.out.state.vote.v, 2);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE, .from = {3}, .term = {1}});
    assert_true(rig_last_sent(&rig, RAFT_VOTE_REPLY, 3)->flags & RAFT_REJECT);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE, .from = {2}, .term = {1}});
    assert_false(rig_last_sent(&rig, RAFT_VOTE_REPLY, 2)->flags & RAFT_REJECT);
    rig_close(&rig);
}

/* [RAFT 5.2] "A candidate wins an election if it receives votes from a majority of the servers
 * in the full cluster for the same term." */
static void s5_2_majority_of_votes_elects_leader(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 5);
    rig_tick_after(&rig, 3 * NS_PER_SEC);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_PREVOTE_REPLY, .from = {2}, .term = {1}});
    assert_int_equal(rig_info(&rig).role, RAFT_PRECANDIDATE);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_PREVOTE_REPLY, .from = {3}, .term = {1}});
    assert_int_equal(rig_info(&rig).role, RAFT_CANDIDATE);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE_REPLY, .from = {2}, .term = {1}});
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE_REPLY, .from = {2}, .term = {1}});
    assert_int_equal(rig_info(&rig).role, RAFT_CANDIDATE);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE_REPLY, .from = {4}, .term = {1}});
    assert_int_equal(rig_info(&rig).role, RAFT_LEADER);
    rig_close(&rig);
}

/* [RAFT 5.2] "If the leader's term (included in its RPC) is at least as large as the candidate's
 * current term, then the candidate recognizes the leader as legitimate." (R7) */
static void s5_2_candidate_follows_leader_of_same_or_higher_term(void **state)
{
    for (uint64_t term = 1; term <= 2; term++) {
        struct rig rig;
        (void)state;
        rig_open_voter(&rig, 1, 5);
        rig_tick_after(&rig, 3 * NS_PER_SEC);
        for (uint32_t id = 2; id <= 3; id++)
            rig_recv(&rig,
                     (struct raft_msg){.kind = RAFT_PREVOTE_REPLY, .from = {id}, .term = {1}});
        assert_int_equal(rig_info(&rig).role, RAFT_CANDIDATE);
        rig_recv_append(&rig, 3, term, 0, 0, NO_ENTRIES, 0);
        assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
        assert_int_equal(rig_info(&rig).leader.v, 3);
        assert_int_equal(rig_info(&rig).term.v, term);
        rig_close(&rig);
    }
}

/* [RAFT 5.2] "Raft uses randomized election timeouts to ensure that split votes are rare."
 * (R6) */
static void s5_2_election_timeouts_are_randomized(void **state)
{
    struct rig rig;
    uint64_t before = 0, different = 0;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    for (uint32_t i = 0; i < 20; i++) {
        const uint64_t wait = rig.out.wake_at.ns - rig.now.ns;
        assert_in_range(wait, NS_PER_SEC, 2 * NS_PER_SEC);
        different += wait != before;
        before = wait;
        rig_tick_after(&rig, wait);
    }
    assert_in_range(different, 19, 20);
    rig_close(&rig);
}

/* [RAFT 5.3] "The leader appends the command to its log as a new entry, then issues
 * AppendEntries RPCs in parallel to each of the other servers." The leader does not wait
 * for its own disk write [THESIS 10.2.1]. */
static void s5_3_append_carries_previous_index_and_term(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    assert_int_equal(rig_propose(&rig, "a").v, 2);
    rig_end_iteration(&rig);
    for (uint32_t id = 2; id <= 3; id++) {
        const struct raft_msg *m = rig_last_sent(&rig, RAFT_APPEND, id);
        assert_int_equal(m->index.v, 1);
        assert_int_equal(m->log_term.v, 1);
        assert_int_equal(m->n_entries, 1);
        assert_int_equal(m->commit.v, 1);
        assert_int_equal(m->after_write_seq, 0);
    }
    assert_int_equal(rig.out.append_from.v, 2);
    assert_int_equal(rig.out.append_upto.v, 2);
    rig_close(&rig);
}

/* [RAFT 5.3] "A log entry is committed once the leader that created the entry has replicated it
 * on a majority of the servers." */
static void s5_3_entry_commits_on_majority(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 5);
    rig_become_ready_leader(&rig);
    rig_propose(&rig, "a");
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    rig_recv_ack(&rig, 2, 2);
    assert_int_equal(rig.out.commit.v, 1);
    rig_recv_ack(&rig, 4, 2);
    assert_int_equal(rig.out.commit.v, 2);
    rig_close(&rig);
}

/* [RAFT 5.3] "If the follower does not find an entry in its log with the same index and term,
 * then it refuses the new entries." */
static void s5_3_follower_rejects_mismatched_previous_entry(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 2, 0, 0, TERMS(1, 1, 2), 0);
    rig_recv_append(&rig, 2, 2, 4, 2, TERMS(2), 0);
    assert_true(rig_last_sent(&rig, RAFT_APPEND_REPLY, 2)->flags & RAFT_REJECT);
    rig_recv_append(&rig, 2, 2, 3, 1, TERMS(2), 0);
    assert_true(rig_last_sent(&rig, RAFT_APPEND_REPLY, 2)->flags & RAFT_REJECT);
    rig_recv_append(&rig, 2, 2, 3, 2, TERMS(2), 0);
    assert_false(rig_last_sent(&rig, RAFT_APPEND_REPLY, 2)->flags & RAFT_REJECT);
    assert_int_equal(rig_info(&rig).last.v, 4);
    rig_close(&rig);
}

static const struct {
    const char *name;
    uint64_t terms[12];
    uint32_t n;
} figure_7[] = {
    {"a", {1, 1, 1, 4, 4, 5, 5, 6, 6}, 9},
    {"b", {1, 1, 1, 4}, 4},
    {"c", {1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6}, 11},
    {"d", {1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7}, 12},
    {"e", {1, 1, 1, 4, 4, 4, 4}, 7},
    {"f", {1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3}, 11},
};

/* Exchanges appends and replies between the two cores until no more are sent. Returns the
 * number of appends. */
static uint32_t exchange_appends(struct rig *leader, struct rig *follower, uint32_t follower_id)
{
    uint32_t appends = 0;

    for (;;) {
        const struct raft_msg *m = rig_last_sent(leader, RAFT_APPEND, follower_id);
        if (m == NULL) return appends;
        appends++;
        rig_recv(follower, *m);
        const struct raft_msg *reply = rig_last_sent(follower, RAFT_APPEND_REPLY, 1);
        const struct raft_msg reply_copy = reply != NULL ? *reply : (struct raft_msg){0};
        rig_complete_writes(follower);
        rig_end_iteration(leader);
        if (reply_copy.kind == 0) return appends;
        rig_recv(leader, reply_copy);
    }
}

/* [RAFT 5.3], Figure 7: "When the leader at the top comes to power, it is possible that
 * any of scenarios (a-f) could occur in follower logs." R29: the search for the matching
 * index skips whole terms. */
static void s5_3_figure_7_follower_logs_converge_to_leader(void **state)
{
    static const uint64_t leader_terms[] = {1, 1, 1, 4, 4, 5, 5, 6, 6, 6};

    (void)state;
    for (uint32_t f = 0; f < sizeof figure_7 / sizeof figure_7[0]; f++) {
        struct rig leader, follower;
        const struct raft_start begin = {.state = {.term = {7}}, .config = rig_voters(2)};
        rig_open(&leader, 1, rig_settings(), begin);
        rig_restore_entries(&leader, leader_terms, 10);
        rig_open(&follower, 2, rig_settings(), begin);
        rig_restore_entries(&follower, figure_7[f].terms, figure_7[f].n);

        rig_elect(&leader);
        leader.now.ns += 100 * NS_PER_MS;
        rig_end_iteration(&leader);
        const uint32_t appends = exchange_appends(&leader, &follower, 2);
        assert_in_range(appends, 1, 5);
        assert_int_equal(rig_info(&follower).last.v, 11);
        for (uint64_t i = 1; i <= 11; i++)
            assert_int_equal(raft_term_at(follower.raft, (struct log_index){i}).v,
                             raft_term_at(leader.raft, (struct log_index){i}).v);
        assert_int_equal(rig_info(&leader).commit.v, 11);
        rig_close(&leader);
        rig_close(&follower);
    }
}

/* [RAFT 5.4.1] "If the logs have last entries with different terms, then the log with the later
 * term is more up-to-date.  If the logs end with the same term, then whichever log is
 * longer is more up-to-date." (R10) */
static void s5_4_1_vote_requires_up_to_date_log(void **state)
{
    static const struct {
        uint64_t term, last;
        bool granted;
    } requests[] = {{3, 1, true}, {2, 3, true}, {2, 2, true}, {2, 1, false}, {1, 9, false}};

    (void)state;
    for (uint32_t i = 0; i < 5; i++) {
        struct rig rig;
        rig_open(&rig, 1, rig_settings(), (struct raft_start){.config = rig_voters(3)});
        rig_restore_entries(&rig, TERMS(1, 2));
        /* A restarted server ignores vote requests for one election timeout. */
        rig.now.ns += NS_PER_SEC;
        rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE,
                                         .from = {2},
                                         .term = {5},
                                         .index = {requests[i].last},
                                         .log_term = {requests[i].term}});
        const struct raft_msg *reply = rig_last_sent(&rig, RAFT_VOTE_REPLY, 2);
        assert_int_equal((reply->flags & RAFT_REJECT) == 0, requests[i].granted);
        assert_int_equal(reply->term.v, 5);
        rig_close(&rig);
    }
}

/* [RAFT 5.4.2], Figure 8: "Raft never commits log entries from previous terms by counting
 * replicas." R27. The mutant breaks this rule. */
static void s5_4_2_old_term_entries_are_not_committed_by_counting(void **state)
{
    (void)state;
    for (int mutant = 0; mutant < 2; mutant++) {
        struct rig rig;
        struct raft_settings s = rig_settings();
        s.mutant = mutant == 1 ? "commit_old_term" : NULL;
        rig_open(&rig, 1, s, (struct raft_start){.state = {.term = {3}}, .config = rig_voters(5)});
        rig_restore_entries(&rig, TERMS(1, 2));
        rig_elect(&rig);
        rig_recv_ack(&rig, 2, 2);
        rig_recv_ack(&rig, 3, 2);
        assert_int_equal(rig.out.commit.v, mutant == 1 ? 2 : 0);
        rig_recv_ack(&rig, 2, 3);
        rig_recv_ack(&rig, 3, 3);
        assert_int_equal(rig.out.commit.v, 3);
        rig_close(&rig);
    }
}

/* [RAFT 5.5] "Raft RPCs are idempotent." (R30) */
static void s5_5_duplicate_append_is_idempotent(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1, 1), 2);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1, 1), 2);
    assert_int_equal(rig.out.append_from.v, 0);
    /* An older, shorter append arrives late. */
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1), 1);
    assert_int_equal(rig_info(&rig).last.v, 3);
    assert_int_equal(rig_info(&rig).commit.v, 2);
    rig_close(&rig);
}

/* [RAFT 6] "Once a given server adds the new configuration entry to its log, it uses that
 * configuration for all future decisions". A joint configuration needs both majorities
 * (R88). The mutant requires only the new majority. */
static void s6_joint_config_needs_both_majorities(void **state)
{
    (void)state;
    for (int mutant = 0; mutant < 2; mutant++) {
        struct rig rig;
        struct raft_settings s = rig_settings();
        struct raft_config next = rig_voters(1);
        s.mutant = mutant == 1 ? "joint_one_majority" : NULL;
        rig_open(&rig, 1, s, (struct raft_start){.config = rig_voters(3)});
        rig_end_iteration(&rig);
        rig_become_ready_leader(&rig);
        next.voters[next.n_voters++].v = 4;
        next.voters[next.n_voters++].v = 5;
        rig_step(&rig, (struct raft_event){.kind = RAFT_CONFIG_CHANGE, .config = &next});
        assert_true(rig_info(&rig).joint);
        rig_complete_writes(&rig);
        rig_recv_ack(&rig, 4, 2);
        rig_recv_ack(&rig, 5, 2);
        assert_int_equal(rig.out.commit.v, mutant == 1 ? 2 : 1);
        rig_recv_ack(&rig, 3, 2);
        assert_int_equal(rig.out.commit.v, 2);
        /* The final configuration applies before it is committed. */
        assert_false(rig_info(&rig).joint);
        rig_close(&rig);
    }
}

/* [RAFT 6] "When a leader is not part of the new configuration, it steps down once it has
 * committed the C_new log entry". Until then the leader does not count its own copy (R89,
 * R90). */
static void s6_removed_leader_leads_until_removal_commits(void **state)
{
    struct rig rig;
    struct raft_config next = {.voters = {{2}}, .n_voters = 1};
    (void)state;
    rig_open_voter(&rig, 1, 2);
    rig_become_ready_leader(&rig);
    rig_step(&rig, (struct raft_event){.kind = RAFT_CONFIG_CHANGE, .config = &next});
    rig_complete_writes(&rig);
    rig_recv_ack(&rig, 2, 2);
    assert_int_equal(rig.out.commit.v, 2);
    rig_complete_writes(&rig);
    /* The leader's own copy of the final configuration does not count. */
    assert_int_equal(rig.out.commit.v, 2);
    assert_int_equal(rig_info(&rig).role, RAFT_LEADER);
    /* The leader accepts no more proposals, and steps down only after applying the
     * earlier entries. */
    assert_int_equal(raft_may_propose(rig.raft), RAFT_TRANSFERRING);
    assert_int_equal(raft_propose(rig.raft, BYTES_OF("a"), NULL).v, 0);
    rig_recv_ack(&rig, 2, 3);
    assert_int_equal(rig.out.commit.v, 3);
    assert_int_equal(rig_info(&rig).role, RAFT_LEADER);
    assert_null(rig_last_sent(&rig, RAFT_TIMEOUT_NOW, 0));
    rig_apply_committed(&rig);
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    assert_non_null(rig_last_sent(&rig, RAFT_TIMEOUT_NOW, 2));
    rig_close(&rig);
}

/* [RAFT 6] "If a server receives a RequestVote RPC within the minimum election timeout of
 * hearing from a current leader, it does not update its term or grant its vote." (R8,
 * R93) */
static void s6_vote_request_is_ignored_while_leader_is_active(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 1, 0, 0, NO_ENTRIES, 0);
    rig.now.ns += NS_PER_SEC - 1;
    const struct raft_msg request = {.kind = RAFT_VOTE, .from = {3}, .term = {7}};
    rig_recv(&rig, request);
    assert_null(rig_last_sent(&rig, RAFT_VOTE_REPLY, 3));
    assert_int_equal(rig_info(&rig).term.v, 1);
    rig.now.ns += 1;
    rig_recv(&rig, request);
    assert_false(rig_last_sent(&rig, RAFT_VOTE_REPLY, 3)->flags & RAFT_REJECT);
    assert_int_equal(rig_info(&rig).term.v, 7);
    rig_close(&rig);
}

/* [RAFT 7] "If instead the follower receives a snapshot that describes a prefix of its log, then
 * log entries covered by the snapshot are deleted but entries following the snapshot are
 * still valid and must be retained." */
static void s7_snapshot_of_log_prefix_retains_later_entries(void **state)
{
    struct rig rig;
    const struct raft_config config = rig_voters(3);
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1, 1, 1), 0);
    rig_step(&rig,
             (struct raft_event){
                 .kind = RAFT_SNAPSHOT_INSTALLED, .index = {2}, .term = {1}, .config = &config});
    assert_int_equal(rig_info(&rig).base.v, 2);
    assert_int_equal(rig_info(&rig).last.v, 4);
    assert_int_equal(rig_info(&rig).commit.v, 2);
    rig_close(&rig);
}

/* [RAFT 7] "... the follower discards its entire log; it is all superseded by the snapshot"
 * (R73) */
static void s7_conflicting_snapshot_discards_entire_log(void **state)
{
    struct rig rig;
    const struct raft_config config = rig_voters(3);
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1, 1, 1), 0);
    rig_recv_append(&rig, 3, 2, 0, 0, NO_ENTRIES, 0);
    rig_step(&rig,
             (struct raft_event){
                 .kind = RAFT_SNAPSHOT_INSTALLED, .index = {2}, .term = {2}, .config = &config});
    assert_int_equal(rig_info(&rig).base.v, 2);
    assert_int_equal(rig_info(&rig).last.v, 2);
    const struct raft_msg *reply = rig_last_sent(&rig, RAFT_APPEND_REPLY, 3);
    assert_int_equal(reply->index.v, 2);
    rig_close(&rig);
}

/* [RAFT 8] "Raft handles this by having each leader commit a blank no-op entry into the log at
 * the start of its term." (R28) */
static void s8_new_leader_appends_noop(void **state)
{
    struct rig rig;
    struct raft_entry e;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_elect(&rig);
    assert_true(raft_entry_at(rig.raft, (struct log_index){1}, &e));
    assert_int_equal(e.kind, RAFT_NOOP);
    assert_int_equal(e.term.v, 1);
    rig_close(&rig);
}

/* [THESIS 3.10] In a leadership transfer, the leader refuses proposals, brings the target
 * up to date, finishes pending writes and reads, and then sends TimeoutNow. The leader
 * abandons the transfer after an election timeout (R98, P15). */
static void t3_10_transfer_waits_until_target_is_caught_up(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    rig_propose(&rig, "a");
    rig_end_iteration(&rig);
    rig_step(&rig, (struct raft_event){.kind = RAFT_TRANSFER_TO, .peer = {3}});
    assert_int_equal(raft_may_propose(rig.raft), RAFT_TRANSFERRING);
    assert_int_equal(raft_propose(rig.raft, BYTES_OF("b"), NULL).v, 0);
    assert_null(rig_last_sent(&rig, RAFT_TIMEOUT_NOW, 0));
    rig_recv_ack(&rig, 3, 2);
    /* A client still waits for entry 2, which is not committed. */
    assert_null(rig_last_sent(&rig, RAFT_TIMEOUT_NOW, 0));
    assert_true(raft_may_confirm_reads(rig.raft)); /* Reads are still allowed. */
    const uint64_t round = raft_request_read(rig.raft, RAFT_READ_ROUND, rig.now);
    rig_complete_writes(&rig);
    rig_apply_committed(&rig);
    assert_null(rig_last_sent(&rig, RAFT_TIMEOUT_NOW, 0)); /* A read is still pending. */
    assert_false(raft_may_confirm_reads(rig.raft));
    rig_recv_ack(&rig, 2, 2);
    assert_int_equal(rig.out.confirmed_round, round);
    assert_non_null(rig_last_sent(&rig, RAFT_TIMEOUT_NOW, 3));
    rig.now.ns += NS_PER_SEC / 2;
    rig_recv_ack(&rig, 2, 2);
    rig_recv_ack(&rig, 3, 2);
    rig_tick_after(&rig, NS_PER_SEC / 2);
    assert_int_equal(raft_may_propose(rig.raft), RAFT_PROPOSED);
    rig_close(&rig);
}

/* [THESIS 6.4] A read waits for the leader's no-op to commit, and for a heartbeat round
 * that started after the read arrived (R52). */
static void t6_4_read_waits_for_new_heartbeat_round(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_elect(&rig);
    const uint64_t early = raft_request_read(rig.raft, RAFT_READ_ROUND, rig.now);
    rig_end_iteration(&rig);
    rig_recv_ack(&rig, 2, 0);
    assert_true(rig.out.confirmed_round < early); /* The no-op is not committed yet. */
    rig_recv_ack(&rig, 2, 1);
    assert_true(rig.out.confirmed_round >= early);
    const uint64_t late = raft_request_read(rig.raft, RAFT_READ_ROUND, rig.now);
    assert_true(late > rig.out.confirmed_round);
    rig_end_iteration(&rig);
    /* The read triggers heartbeats to both followers. */
    assert_int_equal(rig_count_sent(&rig, RAFT_APPEND), 2);
    assert_int_equal(rig_last_sent(&rig, RAFT_APPEND, 2)->round, late);
    rig_recv_ack(&rig, 3, 0);
    assert_int_equal(rig.out.confirmed_round, late);
    rig_close(&rig);
}

/* [THESIS 9.6] A server that cannot win an election does not raise its term (R11). */
static void t9_6_prevote_does_not_raise_term(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    for (uint32_t i = 0; i < 10; i++)
        rig_tick_after(&rig, 3 * NS_PER_SEC);
    assert_int_equal(rig_info(&rig).term.v, 0);
    assert_false(rig.out.write_state);
    rig_close(&rig);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(s5_1_stale_request_is_rejected_with_newer_term),
        cmocka_unit_test(s5_1_leader_steps_down_on_higher_term_reply),
        cmocka_unit_test(s5_2_follower_campaigns_after_election_timeout),
        cmocka_unit_test(s5_2_server_votes_once_per_term),
        cmocka_unit_test(s5_2_majority_of_votes_elects_leader),
        cmocka_unit_test(s5_2_candidate_follows_leader_of_same_or_higher_term),
        cmocka_unit_test(s5_2_election_timeouts_are_randomized),
        cmocka_unit_test(s5_3_append_carries_previous_index_and_term),
        cmocka_unit_test(s5_3_entry_commits_on_majority),
        cmocka_unit_test(s5_3_follower_rejects_mismatched_previous_entry),
        cmocka_unit_test(s5_3_figure_7_follower_logs_converge_to_leader),
        cmocka_unit_test(s5_4_1_vote_requires_up_to_date_log),
        cmocka_unit_test(s5_4_2_old_term_entries_are_not_committed_by_counting),
        cmocka_unit_test(s5_5_duplicate_append_is_idempotent),
        cmocka_unit_test(s6_joint_config_needs_both_majorities),
        cmocka_unit_test(s6_removed_leader_leads_until_removal_commits),
        cmocka_unit_test(s6_vote_request_is_ignored_while_leader_is_active),
        cmocka_unit_test(s7_snapshot_of_log_prefix_retains_later_entries),
        cmocka_unit_test(s7_conflicting_snapshot_discards_entire_log),
        cmocka_unit_test(s8_new_leader_appends_noop),
        cmocka_unit_test(t3_10_transfer_waits_until_target_is_caught_up),
        cmocka_unit_test(t6_4_read_waits_for_new_heartbeat_round),
        cmocka_unit_test(t9_6_prevote_does_not_raise_term),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
