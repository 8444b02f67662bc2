/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the quorum rules that the Raft core uses for MODE primary (leader-follower): what
 * a client reply, a commit and an election require. Also tests data loss in a power
 * failure, the reporting of discarded entries, and the staleness of followers. Ids such
 * as P1 are scenarios in tests/scenarios.md. A "mutant" is a deliberate bug that
 * a bug_ setting enables. */
#include "rig.h"

static const struct raft_rules ack_async = {.replies_before_commit = true};
static const struct raft_rules ack_one = {.replies_before_commit = true, .ack = 1};
static const struct raft_rules ack_all = {.replies_before_commit = true, .ack = RAFT_ACK_ALL};
static const struct raft_rules in_memory = {.replies_before_commit = true, .skips_fsync = true};

static struct raft_config config_with_rules(uint32_t voters, struct raft_rules rules)
{
    struct raft_config c = rig_voters(voters);

    c.rules = rules;
    return c;
}

static void open_with_rules(struct rig *rig, uint32_t voters, struct raft_rules rules)
{
    rig_open(rig, 1, rig_settings(),
             (struct raft_start){.config = config_with_rules(voters, rules)});
    rig_end_iteration(rig);
}

static void open_leader(struct rig *rig, uint32_t voters, struct raft_rules rules)
{
    open_with_rules(rig, voters, rules);
    rig_become_ready_leader(rig);
}

/* ---- when a write is acknowledged to the client ---- */

static void P1_ack_async_waits_only_for_leaders_disk(void **state)
{
    struct rig rig;
    (void)state;
    open_leader(&rig, 3, ack_async);
    const struct log_index at = rig_propose(&rig, "x");
    rig_end_iteration(&rig);
    assert_true(rig.out.acked.v < at.v);
    rig_complete_writes(&rig);
    assert_int_equal(rig.out.acked.v, at.v);
    /* The entry is not committed, so another leader may still overwrite the entry. */
    assert_true(rig.out.commit.v < at.v);
    rig_recv_ack(&rig, 2, at.v);
    assert_int_equal(rig.out.commit.v, at.v);
    rig_close(&rig);
}

/* The mutant counts the leader's own copy as a follower's. */
static void P7_ack_one_waits_for_one_follower(void **state)
{
    (void)state;
    for (int mutant = 0; mutant < 2; mutant++) {
        struct rig rig;
        struct raft_settings s = rig_settings();
        s.mutant = mutant == 1 ? "ack_counts_self" : NULL;
        rig_open(&rig, 1, s, (struct raft_start){.config = config_with_rules(3, ack_one)});
        rig_end_iteration(&rig);
        rig_become_ready_leader(&rig);
        const struct log_index at = rig_propose(&rig, "x");
        rig_end_iteration(&rig);
        rig_complete_writes(&rig);
        assert_int_equal(rig.out.acked.v >= at.v, mutant == 1);
        rig_recv_ack(&rig, 3, at.v);
        assert_int_equal(rig.out.acked.v, at.v);
        rig_close(&rig);
    }
}

static void ack_all_waits_for_every_voter(void **state)
{
    struct rig rig;
    (void)state;
    open_leader(&rig, 3, ack_all);
    const struct log_index at = rig_propose(&rig, "x");
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    rig_recv_ack(&rig, 2, at.v);
    assert_int_equal(rig.out.commit.v, at.v);
    assert_true(rig.out.acked.v < at.v);
    rig_recv_ack(&rig, 3, at.v);
    assert_int_equal(rig.out.acked.v, at.v);
    rig_close(&rig);
}

static void learner_ack_counts_only_with_single_voter(void **state)
{
    (void)state;
    for (uint32_t voters = 1; voters <= 3; voters += 2) {
        struct rig rig;
        struct raft_config c = config_with_rules(voters, ack_one);
        c.learners[c.n_learners++].v = 9;
        rig_open(&rig, 1, rig_settings(), (struct raft_start){.config = c});
        rig_end_iteration(&rig);
        rig_become_ready_leader(&rig);
        const struct log_index at = rig_propose(&rig, "x");
        rig_end_iteration(&rig);
        rig_complete_writes(&rig);
        assert_true(rig.out.acked.v < at.v);
        rig_recv_ack(&rig, 9, at.v);
        assert_int_equal(rig.out.acked.v >= at.v, voters == 1);
        rig_close(&rig);
    }
}

/* With a single voter and ACK all, a new replica may take minutes to fill, so writes do
 * not wait for that replica until it has nearly caught up. The replica is complete when
 * it has every write that was acknowledged earlier. */
static void ack_all_skips_replica_that_is_catching_up(void **state)
{
    struct rig rig;
    (void)state;
    struct raft_config c = config_with_rules(1, ack_all);
    c.learners[c.n_learners++].v = 2;
    rig_open(&rig, 1, rig_settings(), (struct raft_start){.config = c});
    rig_end_iteration(&rig);
    rig_become_ready_leader(&rig);
    for (int i = 0; i < 3000; i++) {
        rig_propose(&rig, "x");
        if (i % 100 != 0) continue;
        rig_end_iteration(&rig);
        rig_complete_writes(&rig);
        rig_recv_ack(&rig, 2, rig.raft->log.last.v);
    }
    c.learners[c.n_learners++].v = 3;
    rig_step(&rig, (struct raft_event){.kind = RAFT_CONFIG_CHANGE, .config = &c});
    struct log_index at = rig_propose(&rig, "x");
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    assert_true(rig.out.acked.v < at.v);
    rig_recv_ack(&rig, 2, at.v);
    assert_int_equal(rig.out.acked.v, at.v);
    assert_int_equal(raft_may_propose(rig.raft), RAFT_PROPOSED);
    assert_true(rig_peer(&rig, 3).is_catching_up);

    rig_recv_ack(&rig, 3, at.v - 10);
    assert_true(rig_peer(&rig, 3).is_catching_up);
    const struct log_index catch_up_target = at;
    at = rig_propose(&rig, "x");
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    rig_recv_ack(&rig, 2, at.v);
    assert_int_equal(rig.out.acked.v, catch_up_target.v);
    rig_recv_ack(&rig, 3, catch_up_target.v);
    assert_false(rig_peer(&rig, 3).is_catching_up);
    rig_recv_ack(&rig, 3, at.v);
    assert_int_equal(rig.out.acked.v, at.v);
    rig_close(&rig);
}

static void P22_write_is_rejected_with_too_few_followers(void **state)
{
    struct rig rig;
    (void)state;
    open_leader(&rig, 3, ack_all);
    assert_int_equal(raft_may_propose(rig.raft), RAFT_PROPOSED);
    for (int i = 0; i < 12; i++) { /* Server 3 stops replying. */
        rig_tick_after(&rig, 100 * NS_PER_MS);
        rig_recv_ack(&rig, 2, rig.raft->log.last.v);
    }
    assert_int_equal(rig_info(&rig).role, RAFT_LEADER);
    assert_int_equal(raft_may_propose(rig.raft), RAFT_TOO_FEW_FOLLOWERS);
    rig_recv_ack(&rig, 3, rig.raft->log.last.v);
    assert_int_equal(raft_may_propose(rig.raft), RAFT_PROPOSED);
    rig_close(&rig);
}

/* While the rules change between ACK async and Raft consensus, in either direction, no
 * write is acknowledged under the weaker rules. */
static void P33_stricter_rules_apply_during_rule_change(void **state)
{
    const struct raft_rules consensus = {0};
    (void)state;
    for (int to_async = 0; to_async < 2; to_async++) {
        struct rig rig;
        open_leader(&rig, 3, to_async ? consensus : ack_async);
        const struct raft_config next = config_with_rules(3, to_async ? ack_async : consensus);
        rig_step(&rig, (struct raft_event){.kind = RAFT_CONFIG_CHANGE, .config = &next});
        const struct log_index change = rig.raft->log.last, at = rig_propose(&rig, "x");
        assert_int_equal(at.v, change.v + 1);
        rig_end_iteration(&rig);
        rig_complete_writes(&rig);
        assert_true(rig.out.acked.v < change.v);
        rig_recv_ack(&rig, 2, change.v);
        assert_int_equal(rig.out.commit.v, change.v);
        assert_int_equal(rig.out.acked.v, to_async ? at.v : change.v);
        rig_close(&rig);
    }
}

/* A leader that is no longer a voter can be replaced at any time by a voter that lacks
 * its latest entries. */
static void demoted_leader_does_not_reply_before_commit(void **state)
{
    struct rig rig;
    (void)state;
    open_leader(&rig, 3, ack_async);
    struct raft_config next = config_with_rules(3, ack_async);
    next.n_voters = 1;
    next.voters[0].v = 2;
    next.learners[next.n_learners++].v = 1;
    next.learners[next.n_learners++].v = 3;
    rig_step(&rig, (struct raft_event){.kind = RAFT_CONFIG_CHANGE, .config = &next});
    const struct log_index at = rig_propose(&rig, "x");
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    assert_true(rig.out.acked.v < at.v);
    rig_recv_ack(&rig, 2, at.v);
    assert_true(rig.out.acked.v >= at.v);
    rig_close(&rig);
}

static void ack_one_announces_commit_immediately(void **state)
{
    struct rig rig;
    (void)state;
    open_leader(&rig, 3, ack_one);
    rig.now.ns += NS_PER_MS;
    struct log_index at = rig_propose(&rig, "x");
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    rig_recv_ack(&rig, 2, at.v);
    const struct raft_msg *m = rig_last_sent(&rig, RAFT_APPEND, 2);
    assert_non_null(m);
    assert_int_equal(m->commit.v, at.v);
    rig_close(&rig);
}

static bool is_commit_announced(struct rig *rig, struct log_index at)
{
    rig_end_iteration(rig);
    rig_complete_writes(rig);
    rig->now.ns += NS_PER_MS;
    rig_recv_ack(rig, 2, at.v);
    const struct raft_msg *m = rig_last_sent(rig, RAFT_APPEND, 2);
    return m != NULL && m->commit.v == at.v;
}

static void ack_async_announces_commit_early_only_if_expedited(void **state)
{
    struct rig rig;
    (void)state;
    open_leader(&rig, 3, ack_async);
    assert_false(is_commit_announced(&rig, rig_propose(&rig, "x")));
    raft_expedite_commit(rig.raft);
    assert_true(is_commit_announced(&rig, rig_propose(&rig, "y")));
    assert_false(is_commit_announced(&rig, rig_propose(&rig, "z")));
    rig_close(&rig);
}

/* Commits one entry after `pause_ns`. Returns whether the leader announces the commit
 * immediately. */
static bool is_commit_announced_after_pause(struct rig *rig, uint64_t pause_ns)
{
    rig->now.ns += pause_ns;
    const struct log_index at = rig_propose(rig, "x");
    rig_end_iteration(rig);
    assert_int_equal(rig_last_sent(rig, RAFT_APPEND, 2)->commit.v, at.v - 1);
    rig_complete_writes(rig);
    rig_recv_ack(rig, 2, at.v);
    return rig_last_sent(rig, RAFT_APPEND, 2) != NULL;
}

static void write_loop_piggybacks_commit_on_next_append(void **state)
{
    struct rig rig;
    (void)state;
    open_leader(&rig, 3, ack_one);
    assert_true(is_commit_announced_after_pause(&rig, 5 * NS_PER_MS));
    for (uint32_t i = 0; i < 7; i++) /* A short burst is not a loop. */
        assert_true(is_commit_announced_after_pause(&rig, NS_PER_MS / 2));
    for (uint32_t i = 0; i < 10; i++)
        assert_false(is_commit_announced_after_pause(&rig, NS_PER_MS / 2));
    assert_in_range(rig.out.wake_at.ns - rig.now.ns, 1, 2 * NS_PER_MS);
    rig_tick_after(&rig, 2 * NS_PER_MS);
    assert_int_equal(rig_last_sent(&rig, RAFT_APPEND, 2)->commit.v, rig_info(&rig).last.v);
    assert_true(is_commit_announced_after_pause(&rig, NS_PER_MS));
    rig_close(&rig);
}

/* Delivers one more entry. Returns the index that the follower acknowledges in the same
 * event loop iteration, or 0. */
static uint64_t append_and_get_ack(struct rig *rig)
{
    const uint64_t last = rig_info(rig).last.v;

    rig_recv_append(rig, 2, 1, last, last > 0, TERMS(1), 0);
    const struct raft_msg *m = rig_last_sent(rig, RAFT_APPEND_REPLY, 2);
    return m != NULL ? m->index.v : 0;
}

static void ack_async_follower_batches_acks(void **state)
{
    struct rig rig;
    (void)state;
    open_with_rules(&rig, 3, ack_async);
    rig.now.ns += 10 * NS_PER_MS;
    assert_int_equal(append_and_get_ack(&rig), 1);
    for (uint32_t i = 0; i < 15; i++)
        assert_int_equal(append_and_get_ack(&rig), 0);
    assert_int_equal(append_and_get_ack(&rig), 17);

    /* A timer sends this acknowledgement later. */
    assert_int_equal(append_and_get_ack(&rig), 0);
    assert_in_range(rig.out.wake_at.ns, rig.now.ns + NS_PER_MS, rig.now.ns + 12 * NS_PER_MS);
    rig_tick_after(&rig, rig.out.wake_at.ns - rig.now.ns);
    assert_int_equal(rig_last_sent(&rig, RAFT_APPEND_REPLY, 2)->index.v, 18);

    /* A heartbeat also triggers the delayed acknowledgement. */
    assert_int_equal(append_and_get_ack(&rig), 0);
    rig_recv_append(&rig, 2, 1, 19, 1, NO_ENTRIES, 0);
    assert_non_null(rig_last_sent(&rig, RAFT_APPEND_REPLY, 2));
    rig_close(&rig);

    open_with_rules(&rig, 3, ack_one);
    assert_int_equal(append_and_get_ack(&rig), 1);
    assert_int_equal(append_and_get_ack(&rig), 2);
    rig_close(&rig);
}

/* ---- elections ---- */

/* With five voters and ACK 1, a write is on two servers. An election needs four votes to
 * be sure of including one of them. The mutant wins with three. */
static void P2_election_quorum_intersects_small_commit_quorum(void **state)
{
    (void)state;
    for (int mutant = 0; mutant < 2; mutant++) {
        struct rig rig;
        struct raft_settings s = rig_settings();
        const struct raft_rules rules = {
            .replies_before_commit = true, .ack = 1, .commit_quorum = 2};
        s.mutant = mutant == 1 ? "elect_majority" : NULL;
        rig_open(&rig, 1, s, (struct raft_start){.config = config_with_rules(5, rules)});
        rig_end_iteration(&rig);
        rig_tick_after(&rig, 3 * NS_PER_SEC);
        for (uint32_t id = 2; id <= 4; id++)
            rig_recv(&rig,
                     (struct raft_msg){.kind = RAFT_PREVOTE_REPLY, .from = {id}, .term = {1}});
        assert_int_equal(rig_info(&rig).role, RAFT_CANDIDATE);
        for (uint32_t id = 2; id <= 3; id++)
            rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE_REPLY, .from = {id}, .term = {1}});
        assert_int_equal(rig_info(&rig).role == RAFT_LEADER, mutant == 1);
        rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE_REPLY, .from = {4}, .term = {1}});
        assert_int_equal(rig_info(&rig).role, RAFT_LEADER);
        rig_complete_writes(&rig);
        assert_int_equal(rig.out.commit.v, 0);
        rig_recv_ack(&rig, 5, 1);
        assert_int_equal(rig.out.commit.v, 1);
        rig_close(&rig);
    }
}

static void lowering_commit_quorum_uses_joint_consensus(void **state)
{
    struct rig rig;
    const struct raft_rules rules = {.replies_before_commit = true, .ack = 1, .commit_quorum = 2};
    (void)state;
    open_leader(&rig, 5, ack_async);
    const struct raft_config next = config_with_rules(5, rules);
    rig_step(&rig, (struct raft_event){.kind = RAFT_CONFIG_CHANGE, .config = &next});
    assert_true(rig_info(&rig).joint);
    const uint64_t last = rig.raft->log.last.v;
    rig_complete_writes(&rig);
    rig_recv_ack(&rig, 2, last);
    assert_true(rig.out.commit.v < last); /* The old rules still require three copies. */
    rig_recv_ack(&rig, 3, last);
    assert_true(rig.out.commit.v >= last);
    assert_false(rig_info(&rig).joint);
    rig_close(&rig);
}

/* P11, P12: the mutant compares logs by index alone and ignores the term. */
static void P12_longer_log_with_older_term_gets_no_vote(void **state)
{
    (void)state;
    for (int mutant = 0; mutant < 2; mutant++) {
        struct rig rig;
        struct raft_settings s = rig_settings();
        s.mutant = mutant == 1 ? "vote_bare_index" : NULL;
        rig_open(&rig, 1, s, (struct raft_start){.config = config_with_rules(3, ack_async)});
        rig_restore_entries(&rig, TERMS(1, 1, 3));
        raft_finish_restore(rig.raft);
        rig_end_iteration(&rig);
        rig_complete_writes(&rig);
        /* Wait until no leader is active and no lease promise applies. */
        rig_tick_after(&rig, 2 * NS_PER_SEC);
        rig_recv(&rig,
                 (struct raft_msg){
                     .kind = RAFT_VOTE, .from = {2}, .term = {9}, .index = {7}, .log_term = {2}});
        const struct raft_msg *m = rig_last_sent(&rig, RAFT_VOTE_REPLY, 2);
        assert_non_null(m);
        assert_int_equal((m->flags & RAFT_REJECT) == 0, mutant == 1);
        rig_close(&rig);
    }
}

/* ---- DURABILITY memory ---- */

static void P29_only_command_entries_may_skip_fsync(void **state)
{
    struct rig rig;
    (void)state;
    open_with_rules(&rig, 3, in_memory);
    rig_elect(&rig);
    rig_propose(&rig, "x");
    rig_end_iteration(&rig);
    assert_true(rig.out.write_seq > 0);
    assert_true(rig.out.may_skip_fsync);
    rig_complete_writes(&rig);
    rig_recv_ack(&rig, 2, rig.raft->log.last.v);
    rig_apply_committed(&rig);
    const struct raft_config next = config_with_rules(3, ack_async);
    rig_step(&rig, (struct raft_event){.kind = RAFT_CONFIG_CHANGE, .config = &next});
    assert_true(rig.out.write_seq > 0);
    /* A configuration entry is always synced, because it determines whether a power
     * failure can lose data. */
    assert_false(rig.out.may_skip_fsync);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE,
                                     .flags = RAFT_TRANSFER,
                                     .from = {2},
                                     .term = {9},
                                     .index = {99},
                                     .log_term = {8}});
    assert_true(rig.out.write_state);
    assert_false(rig.out.may_skip_fsync);
    rig_close(&rig);
}

/* Opens a replica whose log was written under the machine's boot id `written`. The
 * current boot id is `boot`. */
static void open_with_boot_ids(struct rig *rig, struct raft_rules rules, uint64_t written,
                               uint64_t boot)
{
    struct raft_settings s = rig_settings();

    s.boot_id = boot;
    rig_open(rig, 1, s, (struct raft_start){.config = config_with_rules(3, rules)});
    raft_restore_hard_state(rig->raft, &(struct raft_hard_state){.term = {1}, .boot_id = written});
    rig_restore_entries(rig, TERMS(1, 1));
    raft_finish_restore(rig->raft);
    rig_end_iteration(rig);
}

static void open_in_boot(struct rig *rig, struct raft_rules rules, uint64_t boot)
{
    open_with_boot_ids(rig, rules, 7, boot);
}

static void reboot_without_fsync_marks_replica_for_repair(void **state)
{
    struct rig rig;
    (void)state;
    open_in_boot(&rig, in_memory, 7); /* Same boot id: only the process restarted. */
    assert_false(rig_info(&rig).needs_repair);
    rig_close(&rig);
    open_in_boot(&rig, ack_async, 8); /* A reboot loses nothing if every write was synced. */
    assert_false(rig_info(&rig).needs_repair);
    rig_close(&rig);
    open_in_boot(&rig, in_memory, 8);
    assert_true(rig_info(&rig).needs_repair);
    assert_true(rig_info(&rig).rebooted);
    /* The state is written to disk before any message is sent. */
    assert_true(rig.out.write_state);
    assert_int_equal(rig.out.state.boot_id, 8);
    rig_close(&rig);
}

/* A boot id of 0 means unknown, and never counts as equal to another boot id. */
static void unknown_boot_id_counts_as_reboot(void **state)
{
    static const uint64_t boots[][2] = {{0, 0}, {7, 0}, {0, 7}};
    struct rig rig;
    (void)state;
    for (size_t i = 0; i < 3; i++) {
        open_with_boot_ids(&rig, in_memory, boots[i][0], boots[i][1]);
        assert_true(rig_info(&rig).rebooted);
        rig_close(&rig);
        open_with_boot_ids(&rig, ack_async, boots[i][0], boots[i][1]);
        assert_false(rig_info(&rig).needs_repair);
        rig_close(&rig);
    }
}

static void recv_vote_reply(struct rig *rig, enum raft_msg_kind kind, uint32_t from, uint64_t term,
                            uint8_t flags)
{
    rig_recv(rig, (struct raft_msg){.kind = kind, .from = {from}, .term = {term}, .flags = flags});
}

/* A rebooted replica may have lost unsynced writes, so its vote counts only if all voters
 * vote for the candidate. */
static void rebooted_votes_count_only_if_all_voters_agree(void **state)
{
    struct rig rig;
    (void)state;
    open_in_boot(&rig, in_memory, 8);
    rig_complete_writes(&rig);
    rig_tick_after(&rig, 3 * NS_PER_SEC);
    assert_int_equal(rig_info(&rig).role, RAFT_PRECANDIDATE);
    recv_vote_reply(&rig, RAFT_PREVOTE_REPLY, 2, 2, RAFT_NEEDS_REPAIR);
    assert_int_equal(rig_info(&rig).role, RAFT_PRECANDIDATE);
    recv_vote_reply(&rig, RAFT_PREVOTE_REPLY, 3, 2, 0);
    assert_int_equal(rig_info(&rig).role, RAFT_CANDIDATE);
    recv_vote_reply(&rig, RAFT_VOTE_REPLY, 3, 2, 0);
    assert_int_equal(rig_info(&rig).role, RAFT_CANDIDATE);
    recv_vote_reply(&rig, RAFT_VOTE_REPLY, 2, 2, RAFT_NEEDS_REPAIR);
    assert_int_equal(rig_info(&rig).role, RAFT_LEADER);
    assert_false(rig_info(&rig).needs_repair);
    assert_int_equal(rig_info(&rig).power_losses, 1);
    rig_close(&rig);
}

static void intact_majority_elects_rebooted_replica_without_loss(void **state)
{
    struct rig rig;
    (void)state;
    open_in_boot(&rig, in_memory, 8);
    rig_complete_writes(&rig);
    rig_tick_after(&rig, 3 * NS_PER_SEC);
    recv_vote_reply(&rig, RAFT_PREVOTE_REPLY, 2, 2, 0);
    recv_vote_reply(&rig, RAFT_PREVOTE_REPLY, 3, 2, 0);
    recv_vote_reply(&rig, RAFT_VOTE_REPLY, 2, 2, 0);
    recv_vote_reply(&rig, RAFT_VOTE_REPLY, 3, 2, 0);
    assert_int_equal(rig_info(&rig).role, RAFT_LEADER);
    assert_int_equal(rig_info(&rig).power_losses, 0); /* No write can have been lost. */
    rig_close(&rig);
}

static void rebooted_replica_votes_with_needs_repair_flag(void **state)
{
    struct rig rig;
    (void)state;
    open_in_boot(&rig, in_memory, 8);
    rig_complete_writes(&rig);
    rig.now.ns += 2 * NS_PER_SEC; /* Wait until any lease promise has expired. */
    rig_recv(&rig, (struct raft_msg){
                       .kind = RAFT_VOTE, .from = {2}, .term = {4}, .index = {2}, .log_term = {1}});
    const struct raft_msg *m = rig_last_sent(&rig, RAFT_VOTE_REPLY, 2);
    assert_non_null(m);
    assert_int_equal(m->flags, RAFT_NEEDS_REPAIR);
    rig_close(&rig);
}

static void corruption_overrides_rebooted_state(void **state)
{
    struct rig rig;
    (void)state;
    open_in_boot(&rig, in_memory, 8);
    raft_mark_needs_repair(rig.raft);
    rig_end_iteration(&rig);
    assert_true(rig_info(&rig).needs_repair);
    assert_false(rig_info(&rig).rebooted);
    rig_tick_after(&rig, 3 * NS_PER_SEC);
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    rig_close(&rig);
}

/* ---- reads ---- */

/* P25: a forced failover can name a second leader while the single voter still runs. The
 * failover is safe once it has fenced a replica that writes need, so reads must be
 * confirmed by as many replicas as writes. */
static void P25_single_voter_read_needs_as_many_acks_as_write(void **state)
{
    (void)state;
    for (uint8_t ack = 0; ack <= 2; ack++) {
        struct rig rig;
        const struct raft_config c = {.n_voters = 1,
                                      .voters = {{1}},
                                      .n_learners = 2,
                                      .learners = {{2}, {3}},
                                      .rules = {.replies_before_commit = true, .ack = ack}};
        rig_open(&rig, 1, rig_settings(), (struct raft_start){.config = c});
        rig_become_ready_leader(&rig);
        const uint64_t round = raft_request_read(rig.raft, RAFT_READ_LEASE, rig.now);
        assert_int_equal(round > 0, ack > 0);
        rig_end_iteration(&rig);
        for (uint32_t n_replies = 0; n_replies <= 2; n_replies++) {
            assert_int_equal(rig.out.confirmed_round >= round, n_replies >= ack);
            assert_int_equal(raft_lease_valid(rig.raft, rig.now), n_replies >= ack);
            rig_recv(&rig, (struct raft_msg){.kind = RAFT_APPEND_REPLY,
                                             .flags = RAFT_LEASE,
                                             .from = {2 + n_replies % 2},
                                             .term = {1},
                                             .index = {1},
                                             .round = rig.raft->read.round,
                                             .sent_ns = rig.now.ns});
        }
        rig_tick_after(&rig, NS_PER_SEC);
        assert_int_equal(raft_lease_valid(rig.raft, rig.now), ack == 0);
        rig_close(&rig);
    }
}

/* ---- rollback ---- */

static void P3_P6_entries_overwritten_by_new_leader_are_reported(void **state)
{
    (void)state;
    for (int is_async = 0; is_async < 2; is_async++) {
        struct rig rig;
        open_with_rules(&rig, 3, is_async ? ack_async : (struct raft_rules){0});
        rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1, 1), 1);
        assert_int_equal(rig.out.n_discarded, 0);
        rig_complete_writes(&rig);
        rig_recv_append(&rig, 3, 2, 1, 1, TERMS(2), 1);
        /* A later leader could still commit the entries. */
        assert_int_equal(rig.out.n_discarded, 0);
        rig_recv_append(&rig, 3, 2, 2, 2, NO_ENTRIES, 2);
        assert_int_equal(rig.out.n_discarded, is_async ? 2 : 0);
        if (is_async) {
            assert_true(rig.out.discarded_are_lost);
            assert_int_equal(rig.out.discarded[0].index.v, 2);
            assert_int_equal(rig.out.discarded[1].index.v, 3);
            assert_int_equal(rig.out.discarded[1].term.v, 1);
            assert_memory_equal(rig.out.discarded[1].payload.at, "entry", 5);
        }
        rig_end_iteration(&rig);
        /* The discarded entries are reported only once. */
        assert_int_equal(rig.out.n_discarded, 0);
        rig_close(&rig);
    }
}

static void truncated_entries_that_return_are_not_reported(void **state)
{
    struct rig rig;
    (void)state;
    open_with_rules(&rig, 3, ack_async);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1, 1), 1);
    rig_complete_writes(&rig);
    rig_recv_append(&rig, 3, 2, 1, 1, TERMS(2), 1);
    rig_complete_writes(&rig);
    rig_recv_append(&rig, 2, 3, 1, 1, TERMS(1, 1, 3), 4);
    assert_int_equal(rig.out.n_discarded, 1);
    assert_int_equal(rig.out.discarded[0].term.v, 2);
    assert_true(rig.out.discarded_are_lost);
    rig_close(&rig);
}

/* The entries must be saved before the store installs the snapshot. Afterwards, recovery
 * would not find the entries below the snapshot. */
static void snapshot_that_discards_acked_entries_is_detected(void **state)
{
    struct rig rig;
    const struct raft_config config = config_with_rules(3, ack_async);
    (void)state;
    open_with_rules(&rig, 3, ack_async);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1, 1), 1);
    rig_complete_writes(&rig);
    /* A new leader whose log is far ahead. */
    rig_recv_append(&rig, 3, 5, 9, 4, NO_ENTRIES, 0);
    assert_false(raft_snapshot_discards_acked(rig.raft, (struct log_index){3}, (struct term){1}));
    /* A later snapshot of the same leader includes all three entries. */
    assert_false(raft_snapshot_discards_acked(rig.raft, (struct log_index){9}, (struct term){1}));
    assert_true(raft_snapshot_discards_acked(rig.raft, (struct log_index){9}, (struct term){4}));
    rig_step(&rig,
             (struct raft_event){
                 .kind = RAFT_SNAPSHOT_INSTALLED, .index = {9}, .term = {4}, .config = &config});
    assert_int_equal(rig.out.n_discarded, 0);
    assert_false(raft_snapshot_discards_acked(rig.raft, (struct log_index){20}, (struct term){4}));
    rig_close(&rig);
}

static void restart_reports_discarded_entries_again(void **state)
{
    struct rig rig;
    (void)state;
    rig_open(&rig, 1, rig_settings(),
             (struct raft_start){.config = config_with_rules(3, ack_async)});
    raft_restore_entry(rig.raft, &(struct raft_entry){{1}, {1}, RAFT_COMMAND, BYTES_OF("a"), NULL});
    raft_restore_entry(rig.raft, &(struct raft_entry){{2}, {1}, RAFT_COMMAND, BYTES_OF("b"), NULL});
    raft_restore_entry(rig.raft, &(struct raft_entry){{2}, {3}, RAFT_COMMAND, BYTES_OF("c"), NULL});
    raft_finish_restore(rig.raft);
    /* No leader commits the replacement, so the entry's outcome stays unknown. */
    rig_tick_after(&rig, 60 * NS_PER_SEC);
    assert_int_equal(rig.out.n_discarded, 1);
    assert_false(rig.out.discarded_are_lost);
    assert_int_equal(rig.out.discarded[0].index.v, 2);
    assert_memory_equal(rig.out.discarded[0].payload.at, "b", 1);
    rig_close(&rig);
}

/* Recovery reports the entries of two truncations together. The file that saves those
 * entries therefore gets a different name from the two files that may already exist. */
static void restart_reports_successive_truncations_together(void **state)
{
    const struct raft_entry found[] = {
        {{1}, {1}, RAFT_COMMAND, BYTES_OF("a"), NULL},
        {{2}, {1}, RAFT_COMMAND, BYTES_OF("b"), NULL},
        {{1}, {3}, RAFT_COMMAND, BYTES_OF("c"), NULL},
        {{2}, {3}, RAFT_COMMAND, BYTES_OF("d"), NULL},
        {{2}, {4}, RAFT_COMMAND, BYTES_OF("e"), NULL},
    };
    struct rig rig;
    (void)state;
    rig_open(&rig, 1, rig_settings(),
             (struct raft_start){.config = config_with_rules(3, ack_async)});
    for (size_t i = 0; i < sizeof found / sizeof *found; i++)
        raft_restore_entry(rig.raft, &found[i]);
    raft_finish_restore(rig.raft);
    rig_tick_after(&rig, 60 * NS_PER_SEC);
    assert_int_equal(rig.out.n_discarded, 3);
    assert_int_equal(rig.out.discarded[2].term.v, 3);
    rig_close(&rig);
}

/* ---- lag ---- */

static void recv_heartbeat_with_echo(struct rig *rig, uint64_t stamp_ns, uint64_t last,
                                     uint64_t commit)
{
    rig_recv(rig, (struct raft_msg){.kind = RAFT_APPEND,
                                    .from = {2},
                                    .term = {1},
                                    .index = rig->raft->log.last,
                                    .log_term = {rig->raft->log.last.v > 0},
                                    .commit = {commit},
                                    .echo_ns = stamp_ns,
                                    .last = {last}});
}

static void lag_is_age_of_newest_echo_with_applied_entries(void **state)
{
    struct rig rig;
    (void)state;
    open_with_rules(&rig, 3, ack_async);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1), 0);
    rig_complete_writes(&rig);
    rig.now.ns += 100 * NS_PER_MS;
    const uint64_t first = rig.now.ns - 50 * NS_PER_MS;
    recv_heartbeat_with_echo(&rig, first, 2, 0);
    /* The staleness is unknown, because the follower has not applied the leader's last
     * entry. */
    assert_int_equal(rig_info(&rig).current_as_of_ns, 0);
    assert_int_equal(rig_info(&rig).leader_last.v, 2);
    recv_heartbeat_with_echo(&rig, first + NS_PER_MS, 2, 2);
    rig_apply_committed(&rig);
    assert_int_equal(rig_info(&rig).current_as_of_ns, first + NS_PER_MS);
    /* The leader now has a third entry, which is not applied here. */
    recv_heartbeat_with_echo(&rig, first + 2 * NS_PER_MS, 3, 2);
    assert_int_equal(rig_info(&rig).current_as_of_ns, first + NS_PER_MS);
    /* A stamp in the future cannot be this follower's own, and is ignored. */
    recv_heartbeat_with_echo(&rig, rig.now.ns + NS_PER_SEC, 2, 2);
    assert_int_equal(rig_info(&rig).current_as_of_ns, first + NS_PER_MS);
    rig_close(&rig);
}

static void leader_echoes_newest_timestamp_until_disconnect(void **state)
{
    struct rig rig;
    (void)state;
    open_leader(&rig, 3, ack_async);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_APPEND_REPLY,
                                     .from = {2},
                                     .term = rig.raft->state.term,
                                     .index = rig.raft->log.last,
                                     .round = rig.raft->read.round,
                                     .sent_ns = rig.now.ns,
                                     .echo_ns = 4242});
    rig_tick_after(&rig, 200 * NS_PER_MS);
    const struct raft_msg *m = rig_last_sent(&rig, RAFT_APPEND, 2);
    assert_non_null(m);
    assert_int_equal(m->echo_ns, 4242);
    assert_int_equal(m->last.v, rig.raft->log.last.v);
    rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_LOST, .peer = {2}});
    rig_tick_after(&rig, 200 * NS_PER_MS);
    m = rig_last_sent(&rig, RAFT_APPEND, 2);
    assert_non_null(m);
    assert_int_equal(m->echo_ns, 0);
    rig_close(&rig);
}

/* A new leader does not know the commit index yet, and its state may be very old. */
static void new_leader_is_not_current_before_first_commit(void **state)
{
    struct rig rig;
    (void)state;
    open_with_rules(&rig, 3, ack_async);
    rig_elect(&rig);
    assert_false(rig_info(&rig).ready);
    assert_int_equal(rig_info(&rig).current_as_of_ns, 0);
    rig_close(&rig);
}

/* ---- encoding ---- */

static void rules_round_trip_and_invalid_rules_are_rejected(void **state)
{
    struct mem mem = mem_for_test();
    struct buf b = buf_new(&mem);
    struct raft_config c = config_with_rules(5, (struct raft_rules){.replies_before_commit = true,
                                                                    .skips_fsync = true,
                                                                    .ack = 1,
                                                                    .commit_quorum = 2}),
                       got;
    (void)state;
    raft_config_encode(&b, &c);
    assert_true(raft_config_decode(buf_bytes(&b), &got));
    assert_true(raft_rules_equal(&got.rules, &c.rules));
    c.rules.commit_quorum = 3; /* Invalid: a majority must be encoded as 0. */
    b.len = 0;
    raft_config_encode(&b, &c);
    assert_false(raft_config_decode(buf_bytes(&b), &got));
    /* Invalid: one copy would commit, and elections would need every vote. */
    c.rules.commit_quorum = 1;
    b.len = 0;
    raft_config_encode(&b, &c);
    assert_false(raft_config_decode(buf_bytes(&b), &got));
    buf_free(&b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(P1_ack_async_waits_only_for_leaders_disk),
        cmocka_unit_test(P7_ack_one_waits_for_one_follower),
        cmocka_unit_test(ack_all_waits_for_every_voter),
        cmocka_unit_test(learner_ack_counts_only_with_single_voter),
        cmocka_unit_test(ack_all_skips_replica_that_is_catching_up),
        cmocka_unit_test(P25_single_voter_read_needs_as_many_acks_as_write),
        cmocka_unit_test(P22_write_is_rejected_with_too_few_followers),
        cmocka_unit_test(P33_stricter_rules_apply_during_rule_change),
        cmocka_unit_test(demoted_leader_does_not_reply_before_commit),
        cmocka_unit_test(ack_one_announces_commit_immediately),
        cmocka_unit_test(ack_async_announces_commit_early_only_if_expedited),
        cmocka_unit_test(write_loop_piggybacks_commit_on_next_append),
        cmocka_unit_test(ack_async_follower_batches_acks),
        cmocka_unit_test(P2_election_quorum_intersects_small_commit_quorum),
        cmocka_unit_test(lowering_commit_quorum_uses_joint_consensus),
        cmocka_unit_test(P12_longer_log_with_older_term_gets_no_vote),
        cmocka_unit_test(P29_only_command_entries_may_skip_fsync),
        cmocka_unit_test(reboot_without_fsync_marks_replica_for_repair),
        cmocka_unit_test(unknown_boot_id_counts_as_reboot),
        cmocka_unit_test(rebooted_votes_count_only_if_all_voters_agree),
        cmocka_unit_test(intact_majority_elects_rebooted_replica_without_loss),
        cmocka_unit_test(rebooted_replica_votes_with_needs_repair_flag),
        cmocka_unit_test(corruption_overrides_rebooted_state),
        cmocka_unit_test(P3_P6_entries_overwritten_by_new_leader_are_reported),
        cmocka_unit_test(snapshot_that_discards_acked_entries_is_detected),
        cmocka_unit_test(truncated_entries_that_return_are_not_reported),
        cmocka_unit_test(restart_reports_discarded_entries_again),
        cmocka_unit_test(restart_reports_successive_truncations_together),
        cmocka_unit_test(lag_is_age_of_newest_echo_with_applied_entries),
        cmocka_unit_test(leader_echoes_newest_timestamp_until_disconnect),
        cmocka_unit_test(new_leader_is_not_current_before_first_commit),
        cmocka_unit_test(rules_round_trip_and_invalid_rules_are_rejected),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
