/* SPDX-License-Identifier: Apache-2.0 */
/* Tests epochs in the Raft core (see rig.h). In a forced failover, the meta shard starts a new
 * epoch and then names its first leader, without an election. Ids such as P5 are scenarios in
 * tests/scenarios.md. A "mutant" is a deliberate bug that a bug_ setting enables.
 *
 * Entries that a new epoch truncates are reported in every mode, because the lost majority may have
 * acknowledged them. */
#include "rig.h"

static const struct raft_rules async_rules = {.replies_before_commit = true};

static struct term term_in_epoch(uint32_t epoch, uint64_t term)
{
    return (struct term){term_of_epoch(epoch).v + term};
}

static void start_epoch(struct rig *rig, uint32_t epoch)
{
    rig_step(rig, (struct raft_event){.kind = RAFT_NEW_EPOCH, .term = term_of_epoch(epoch)});
}

static void force_failover(struct rig *rig, uint32_t epoch, const struct raft_config *config)
{
    rig_step(rig, (struct raft_event){.kind = RAFT_FORCED_FAILOVER,
                                      .term = term_of_epoch(epoch),
                                      .config = config});
}

/* P5, P13: a new epoch from the meta shard ends the old epoch, however high the old
 * epoch's term is. */
static void P5_new_epoch_deposes_leader_and_rejects_old_terms(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    start_epoch(&rig, 2);
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    rig_recv_append(&rig, 2, 500, 0, 0, TERMS(500), 0);
    assert_true(rig_last_sent(&rig, RAFT_APPEND_REPLY, 2)->flags & RAFT_REJECT);
    assert_int_equal(rig_info(&rig).term.v, term_of_epoch(2).v);
    rig_close(&rig);
}

/* The mutant allows an election in the new epoch, which could produce a second leader
 * besides the one that the meta shard names. */
static void new_epoch_has_no_election_before_forced_failover(void **state)
{
    (void)state;
    for (int mutant = 0; mutant < 2; mutant++) {
        struct rig rig;
        struct raft_settings s = rig_settings();
        s.mutant = mutant == 1 ? "epoch_elects" : NULL;
        rig_open(&rig, 1, s, (struct raft_start){.config = rig_voters(3)});
        rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1), 1);
        rig_complete_writes(&rig);
        start_epoch(&rig, 1);
        rig_complete_writes(&rig);
        rig_tick_after(&rig, 3 * NS_PER_SEC);
        assert_int_equal(rig_info(&rig).role == RAFT_PRECANDIDATE, mutant == 1);
        rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE,
                                         .from = {3},
                                         .term = term_in_epoch(1, 4),
                                         .index = {9},
                                         .log_term = {1}});
        const struct raft_msg *m = rig_last_sent(&rig, RAFT_VOTE_REPLY, 3);
        assert_non_null(m);
        assert_int_equal((m->flags & RAFT_REJECT) == 0, mutant == 1);
        rig_close(&rig);
    }
}

static void forced_failover_needs_no_votes_or_acks(void **state)
{
    struct rig rig;
    struct raft_config config = {
        .n_voters = 1, .voters = {{1}}, .n_learners = 1, .learners = {{2}}, .rules = async_rules};
    (void)state;
    rig_open(&rig, 1, rig_settings(), (struct raft_start){.config = rig_voters(3)});
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1), 1);
    rig_complete_writes(&rig);
    start_epoch(&rig, 1);
    force_failover(&rig, 1, &config);
    assert_int_equal(rig_info(&rig).role, RAFT_LEADER);
    assert_int_equal(rig_info(&rig).term.v, term_in_epoch(1, 1).v);
    /* The new term must be durable before any message is sent. */
    assert_true(rig.out.write_state);
    rig_complete_writes(&rig);
    assert_int_equal(rig.out.commit.v, rig.raft->log.last.v);
    assert_int_equal(rig_info(&rig).config.n_voters, 1);
    assert_int_equal(rig_info(&rig).config.n_learners, 1);
    rig_close(&rig);
}

/* One entry of an epoch allows a replica to campaign. If that entry were not the configuration, the
 * only voter of the previous epoch could elect itself beside the appointed leader. */
static void first_entry_of_epoch_is_its_configuration(void **state)
{
    struct rig rig;
    const struct raft_config config = {.n_voters = 1, .voters = {{1}}};
    (void)state;
    rig_open_voter(&rig, 1, 3);
    const struct log_index first = {rig.raft->log.last.v + 1};
    force_failover(&rig, 1, &config);
    assert_int_equal(rig_info(&rig).role, RAFT_LEADER);
    assert_int_equal(raft_log_entry(&rig.raft->log, first)->kind, RAFT_CONFIG);
    rig_close(&rig);
}

static void P31_forced_failover_is_applied_once(void **state)
{
    struct rig rig;
    const struct raft_config config = {.n_voters = 1, .voters = {{1}}};
    const struct raft_config without_us = {.n_voters = 1, .voters = {{2}}};
    (void)state;
    rig_open_voter(&rig, 1, 3);
    force_failover(&rig, 1, &without_us);
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    force_failover(&rig, 1, &config); /* A forced failover also starts its epoch. */
    rig_complete_writes(&rig);
    const struct log_index last = rig.raft->log.last;
    const struct term term = rig_info(&rig).term;
    force_failover(&rig, 1, &config);
    assert_int_equal(rig.raft->log.last.v, last.v);
    assert_int_equal(rig_info(&rig).term.v, term.v);
    start_epoch(&rig, 3);
    force_failover(&rig, 2, &config); /* This epoch is old, so the event is ignored. */
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    rig_close(&rig);
}

/* P13: a forced failover stays in the cluster metadata for the entire epoch. If the named replica
 * was since replaced by a new one on the same server, the new replica must ignore the failover. */
static void P13_replacement_replica_ignores_old_forced_failover(void **state)
{
    const struct raft_config config = {.n_voters = 1, .voters = {{1}}};
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    raft_mark_needs_repair(rig.raft);
    force_failover(&rig, 1, &config); /* The replica is still empty. */
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    rig_recv_append(&rig, 2, term_in_epoch(1, 2).v, 0, 0, TERMS(1, 1), 0);
    rig_complete_writes(&rig);
    force_failover(&rig, 1, &config); /* The replica has no entry of this epoch yet. */
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    assert_int_equal(rig_info(&rig).term.v, term_in_epoch(1, 2).v);
    rig_close(&rig);
}

/* P31: after a restart, the reported range of lost entries also includes entries below
 * the checkpoint, starting where the logs diverge. */
static void lost_entry_range_is_reported_after_restart(void **state)
{
    struct rig rig;
    (void)state;
    rig_open(&rig, 1, rig_settings(),
             (struct raft_start){
                 .state = {.term = {1}}, .base = {6}, .base_term = {1}, .config = rig_voters(3)});
    rig_restore_entries(&rig, TERMS(1, 1, 1, 1, 1, 1, 1, 1));
    raft_finish_restore(rig.raft);
    start_epoch(&rig, 1);
    rig_complete_writes(&rig);
    rig_recv_append(&rig, 2, term_in_epoch(1, 1).v, 3, 1, (uint64_t[]){term_in_epoch(1, 1).v}, 1,
                    4);
    assert_true(rig.out.is_diverged);
    assert_int_equal(rig.out.diverged_from.v, 4);
    assert_int_equal(rig.out.diverged_upto.v, 6);
    assert_int_equal(rig.out.n_discarded, 2);
    rig_close(&rig);
}

/* The new epoch's leader sends an empty probe, because the next entries are only on its
 * disk. The probe is below the follower's commit index, and the leader's commit index is
 * higher. The follower's commit index must not change. */
static void empty_probe_below_commit_keeps_commit_index(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 3, 1, 0, 0, TERMS(1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1), 12);
    rig_complete_writes(&rig);
    rig_apply_committed(&rig);
    start_epoch(&rig, 1);
    rig_complete_writes(&rig);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_APPEND,
                                     .from = {2},
                                     .term = term_in_epoch(1, 1),
                                     .index = {5},
                                     .log_term = {1},
                                     .commit = {300}});
    const struct raft_msg *m = rig_last_sent(&rig, RAFT_APPEND_REPLY, 2);
    assert_non_null(m);
    assert_false(m->flags & RAFT_REJECT);
    assert_int_equal(m->index.v, 5);
    assert_int_equal(rig_info(&rig).commit.v, 12);
    rig_close(&rig);
}

static void append_in_term(struct rig *rig, struct term term, uint64_t prev, struct term prev_term)
{
    const struct raft_entry entry = {{prev + 1}, term, RAFT_COMMAND, BYTES_OF("new"), NULL};

    rig_recv(rig, (struct raft_msg){.kind = RAFT_APPEND,
                                    .from = {2},
                                    .term = term,
                                    .index = {prev},
                                    .log_term = prev_term,
                                    .n_entries = 1,
                                    .entries = &entry});
}

static void follower_verifies_only_entries_it_has_compared(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 3, 1, 0, 0, TERMS(1, 1, 1), 3);
    rig_complete_writes(&rig);
    rig_apply_committed(&rig);
    /* This probe is past the end of the follower's log. */
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_APPEND,
                                     .from = {2},
                                     .term = term_in_epoch(1, 1),
                                     .index = {7},
                                     .log_term = term_in_epoch(1, 1)});
    const struct raft_msg *m = rig_last_sent(&rig, RAFT_APPEND_REPLY, 2);
    assert_non_null(m);
    assert_true(m->flags & RAFT_REJECT);
    assert_int_equal(rig.raft->follower.verified.v, 0);
    append_in_term(&rig, term_in_epoch(1, 1), 3, (struct term){1});
    rig_complete_writes(&rig);
    assert_int_equal(rig.raft->follower.verified.v, 4);
    assert_false(rig_info(&rig).is_diverged);
    rig_close(&rig);
}

/* The replica has committed entries that the new epoch's leader never had. */
static void commits_missing_from_new_epoch_mark_replica_diverged(void **state)
{
    (void)state;
    for (int below_base = 0; below_base < 2; below_base++) {
        struct rig rig;
        rig_open_voter(&rig, 1, 3);
        rig_recv_append(&rig, 3, 1, 0, 0, TERMS(1, 1, 1), 3);
        rig_complete_writes(&rig);
        rig_apply_committed(&rig);
        if (below_base) rig_step(&rig, (struct raft_event){.kind = RAFT_COMPACT, .index = {3}});
        append_in_term(&rig, term_in_epoch(1, 1), 1, (struct term){1});
        assert_true(rig.out.is_diverged);
        assert_true(rig_info(&rig).is_diverged);
        /* The discarded entries are reported, unless they were compacted. */
        assert_true(rig.out.n_discarded >= (below_base ? 0u : 2u));
        assert_int_equal(rig_info(&rig).divergence_point_unknown, below_base);
        assert_null(rig_last_sent(&rig, RAFT_APPEND_REPLY, 2));
        rig_tick_after(&rig, 5 * NS_PER_SEC);
        assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
        rig_close(&rig);
    }
}

/* All entries after the last common one are discarded, even committed entries. The new
 * leader's first probe does not show where the logs diverge, so the follower rejects the
 * probe. */
static void follower_rejects_probes_until_divergence_is_found(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 3, 1, 0, 0, TERMS(1, 1, 1, 1, 1), 5);
    rig_complete_writes(&rig);
    rig_apply_committed(&rig);
    append_in_term(&rig, term_in_epoch(1, 1), 5, term_in_epoch(1, 1));
    assert_false(rig.out.is_diverged);
    const struct raft_msg *m = rig_last_sent(&rig, RAFT_APPEND_REPLY, 2);
    assert_non_null(m);
    assert_true(m->flags & RAFT_REJECT);
    assert_int_equal(m->commit.v, 4);
    append_in_term(&rig, term_in_epoch(1, 1), 2, (struct term){1});
    assert_true(rig.out.is_diverged);
    assert_int_equal(rig.out.n_discarded, 3);
    assert_true(rig.out.discarded_are_lost);
    assert_int_equal(rig.out.discarded[0].index.v, 3);
    assert_int_equal(rig.out.diverged_from.v, 0);
    rig_close(&rig);
}

static void evicted_lost_entries_are_reported_as_range(void **state)
{
    struct rig rig;
    struct raft_settings s = rig_settings();
    (void)state;
    s.log_bytes_max = 1;
    rig_open(&rig, 1, s, (struct raft_start){.config = rig_voters(3)});
    rig_recv_append(&rig, 3, 1, 0, 0, TERMS(1, 1, 1, 1, 1), 4);
    rig_complete_writes(&rig);
    rig_apply_committed(&rig);
    rig_tick_after(&rig, 1);
    assert_int_equal(rig.raft->log.first_in_memory.v, 5);
    append_in_term(&rig, term_in_epoch(1, 1), 2, (struct term){1});
    assert_true(rig.out.is_diverged);
    assert_int_equal(rig.out.n_discarded, 1);
    assert_int_equal(rig.out.diverged_from.v, 3);
    assert_int_equal(rig.out.diverged_upto.v, 4);
    rig_close(&rig);
}

/* Installing the snapshot would overwrite committed entries and hide that the replica has
 * diverged. */
static void new_epoch_snapshot_does_not_overwrite_diverged_log(void **state)
{
    (void)state;
    for (int matches_log = 0; matches_log < 2; matches_log++) {
        struct rig rig;
        rig_open_voter(&rig, 1, 3);
        rig_recv_append(&rig, 3, 1, 0, 0, TERMS(1, 1, 1), 2);
        rig_complete_writes(&rig);
        rig_apply_committed(&rig);
        const struct raft_msg m = {.kind = RAFT_SNAPSHOT,
                                   .from = {2},
                                   .term = term_in_epoch(1, 1),
                                   .index = {matches_log ? 3 : 9},
                                   .log_term = {1}};
        rig_recv(&rig, m);
        assert_int_equal(rig.out.is_diverged, !matches_log);
        /* The snapshot may contain any of the entries, so the caller must compare them. */
        assert_int_equal(rig_info(&rig).divergence_point_unknown, !matches_log);
        assert_int_equal(rig.out.n_discarded, 0);
        assert_int_equal(raft_should_accept_snapshot(rig.raft, &m), matches_log);
        rig_close(&rig);
    }
}

/* Delivers a part of a snapshot that ends with entry 9 of term 1. */
static void offer_snapshot(struct rig *rig, uint32_t from, struct term term)
{
    rig_recv(
        rig,
        (struct raft_msg){
            .kind = RAFT_SNAPSHOT, .from = {from}, .term = term, .index = {9}, .log_term = {1}});
}

static void install_snapshot(struct rig *rig)
{
    const struct raft_config config = rig_voters(3);

    rig_step(rig,
             (struct raft_event){
                 .kind = RAFT_SNAPSHOT_INSTALLED, .index = {9}, .term = {1}, .config = &config});
}

/* Delivers the heartbeat that a leader sends while the follower needs a snapshot. */
static void heartbeat_at_start(struct rig *rig, struct term term)
{
    rig_recv(rig,
             (struct raft_msg){
                 .kind = RAFT_APPEND, .from = {2}, .term = term, .index = {1}, .log_term = {1}});
}

static void assert_acknowledges(const struct rig *rig, uint64_t index)
{
    const struct raft_msg *reply = rig_last_sent(rig, RAFT_APPEND_REPLY, 2);

    assert_false(rig_info(rig).is_diverged);
    assert_non_null(reply);
    assert_false(reply->flags & RAFT_REJECT);
    assert_int_equal(reply->index.v, index);
}

static void late_heartbeat_keeps_new_leaders_snapshot(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    offer_snapshot(&rig, 2, term_in_epoch(1, 1));
    rig_complete_writes(&rig);
    install_snapshot(&rig);
    heartbeat_at_start(&rig, term_in_epoch(1, 1));
    assert_acknowledges(&rig, 9);

    /* The leader of a further epoch may lack the snapshot's entries. */
    heartbeat_at_start(&rig, term_in_epoch(2, 1));
    assert_true(rig_info(&rig).is_diverged);
    rig_close(&rig);
}

static void new_epoch_entry_confirms_compacted_entries(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    offer_snapshot(&rig, 3, (struct term){1});
    install_snapshot(&rig);
    append_in_term(&rig, term_in_epoch(1, 1), 9, (struct term){1});
    rig_complete_writes(&rig);
    heartbeat_at_start(&rig, term_in_epoch(1, 1));
    assert_acknowledges(&rig, 10);
    rig_close(&rig);
}

static void old_leaders_snapshot_is_not_acked_in_new_epoch(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    offer_snapshot(&rig, 3, (struct term){1});
    heartbeat_at_start(&rig, term_in_epoch(1, 1));
    rig_complete_writes(&rig);
    install_snapshot(&rig);
    assert_acknowledges(&rig, 0);
    heartbeat_at_start(&rig, term_in_epoch(1, 1));
    assert_true(rig_info(&rig).is_diverged);
    rig_close(&rig);
}

static void new_epoch_reports_truncated_entries_as_discarded(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 3, 1, 0, 0, TERMS(1, 1, 1), 1);
    rig_complete_writes(&rig);
    append_in_term(&rig, term_in_epoch(1, 1), 1, (struct term){1});
    assert_false(rig.out.is_diverged);
    raft_take_discarded(rig.raft, &rig.out);
    assert_int_equal(rig.out.n_discarded, 2);
    rig_close(&rig);
}

/* ---- a leader that lacks committed entries without a forced failover ---- */

/* Opens a follower that has committed five entries of term 1, and compacted `base` of them. */
static void open_with_commits(struct rig *rig, uint64_t base)
{
    rig_open_voter(rig, 1, 3);
    rig_recv_append(rig, 3, 1, 0, 0, TERMS(1, 1, 1, 1, 1), 5);
    rig_complete_writes(rig);
    rig_apply_committed(rig);
    rig_step(rig, (struct raft_event){.kind = RAFT_COMPACT, .index = {base}});
}

/* Delivers entries 3 to 6 of a leader whose log differs from index 3 on. */
static void conflicting_append(struct rig *rig, uint64_t term, uint64_t sent_s)
{
    struct raft_entry entries[4];

    for (uint64_t i = 0; i < 4; i++)
        entries[i] = (struct raft_entry){{3 + i}, {term}, RAFT_COMMAND, BYTES_OF("new"), NULL};
    rig_recv(rig, (struct raft_msg){.kind = RAFT_APPEND,
                                    .from = {2},
                                    .term = {term},
                                    .index = {2},
                                    .log_term = {1},
                                    .sent_ns = sent_s * NS_PER_SEC,
                                    .n_entries = 4,
                                    .entries = entries});
}

static void assert_ignores_leader(const struct rig *rig)
{
    assert_false(rig->out.is_diverged);
    assert_int_equal(rig_info(rig).leader.v, 0);
    assert_int_equal(rig_info(rig).last.v, 5);
    assert_null(rig_last_sent(rig, RAFT_APPEND_REPLY, 2));
}

static void follower_diverges_once_leader_keeps_its_quorum(void **state)
{
    (void)state;
    for (uint64_t base = 0; base <= 5; base++) {
        struct rig rig;
        open_with_commits(&rig, base);
        for (uint64_t sent_s = 1; sent_s <= 3; sent_s++) {
            conflicting_append(&rig, 2, sent_s);
            assert_ignores_leader(&rig);
        }
        conflicting_append(&rig, 2, 4);
        assert_true(rig.out.is_diverged);
        assert_int_equal(rig_info(&rig).divergence_point_unknown, base > 2);
        assert_int_equal(rig.out.n_discarded, base > 2 ? 0 : 3);
        rig_close(&rig);
    }
}

/* Each leader loses its quorum, and then a leader with the committed entries is elected. */
static void follower_keeps_commits_against_minority_leaders(void **state)
{
    struct rig rig;
    (void)state;
    open_with_commits(&rig, 0);
    for (uint64_t sent_s = 2; sent_s < 10; sent_s++) {
        conflicting_append(&rig, 1 + sent_s / 2, sent_s);
        assert_ignores_leader(&rig);
    }
    rig_recv_append(&rig, 3, 9, 5, 1, TERMS(9), 6);
    assert_int_equal(rig_info(&rig).commit.v, 6);
    rig_close(&rig);
}

static void leader_probes_acknowledged_entry_that_it_lacks(void **state)
{
    (void)state;
    for (uint64_t index = 4; index <= 9; index += 5) {
        struct rig rig;
        rig_open_voter(&rig, 1, 3);
        rig_recv_append(&rig, 3, 1, 0, 0, TERMS(1, 1), 2);
        rig_elect(&rig);
        rig_propose(&rig, "a");
        rig_propose(&rig, "b");
        rig_end_iteration(&rig);
        rig_complete_writes(&rig);
        rig_recv(&rig, (struct raft_msg){.kind = RAFT_APPEND_REPLY,
                                         .from = {2},
                                         .term = rig_info(&rig).term,
                                         .index = {index},
                                         .log_term = {1}});
        assert_int_equal(rig_peer(&rig, 2).match.v, 0);
        assert_int_equal(rig_info(&rig).commit.v, 2);
        assert_int_equal(rig_last_sent(&rig, RAFT_APPEND, 2)->index.v, index == 4 ? 4 : 5);
        rig_close(&rig);
    }
}

static void only_election_after_outage_skips_terms(void **state)
{
    (void)state;
    for (int has_restarted = 0; has_restarted < 2; has_restarted++) {
        struct rig rig;
        struct raft_settings s = rig_settings();
        s.term_gap_max = 1000000;
        rig_open(&rig, 1, s, (struct raft_start){.state = {.term = {7}}, .config = rig_voters(3)});
        if (!has_restarted) rig_recv_append(&rig, 3, 7, 0, 0, TERMS(7), 1);
        rig_tick_after(&rig, 2 * NS_PER_SEC);
        rig_recv(&rig, (struct raft_msg){.kind = RAFT_PREVOTE_REPLY, .from = {2}, .term = {8}});
        assert_int_equal(rig_info(&rig).role, RAFT_CANDIDATE);
        assert_int_equal(rig_info(&rig).term.v > 8, has_restarted);
        rig_close(&rig);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(P5_new_epoch_deposes_leader_and_rejects_old_terms),
        cmocka_unit_test(new_epoch_has_no_election_before_forced_failover),
        cmocka_unit_test(forced_failover_needs_no_votes_or_acks),
        cmocka_unit_test(first_entry_of_epoch_is_its_configuration),
        cmocka_unit_test(P31_forced_failover_is_applied_once),
        cmocka_unit_test(P13_replacement_replica_ignores_old_forced_failover),
        cmocka_unit_test(lost_entry_range_is_reported_after_restart),
        cmocka_unit_test(empty_probe_below_commit_keeps_commit_index),
        cmocka_unit_test(follower_verifies_only_entries_it_has_compared),
        cmocka_unit_test(commits_missing_from_new_epoch_mark_replica_diverged),
        cmocka_unit_test(follower_rejects_probes_until_divergence_is_found),
        cmocka_unit_test(evicted_lost_entries_are_reported_as_range),
        cmocka_unit_test(new_epoch_snapshot_does_not_overwrite_diverged_log),
        cmocka_unit_test(late_heartbeat_keeps_new_leaders_snapshot),
        cmocka_unit_test(new_epoch_entry_confirms_compacted_entries),
        cmocka_unit_test(old_leaders_snapshot_is_not_acked_in_new_epoch),
        cmocka_unit_test(new_epoch_reports_truncated_entries_as_discarded),
        cmocka_unit_test(follower_diverges_once_leader_keeps_its_quorum),
        cmocka_unit_test(follower_keeps_commits_against_minority_leaders),
        cmocka_unit_test(leader_probes_acknowledged_entry_that_it_lacks),
        cmocka_unit_test(only_election_after_outage_skips_terms),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
