/* SPDX-License-Identifier: Apache-2.0 */
/* Tests epochs in the Raft core (see rig.h). In a forced failover, the meta shard starts
 * a new epoch ("fence") and then names its first leader ("decree"), without an election.
 * Ids such as P5 are scenarios in docs/internals/scenarios.md. A "mutant" is a deliberate
 * bug that a bug_ setting enables. */
#include "rig.h"

static const struct raft_rules async = {.replies_before_commit = true};

static struct term in_epoch(uint32_t epoch, uint64_t term)
{
    return (struct term){term_of_epoch(epoch).v + term};
}

static void fence(struct rig *rig, uint32_t epoch)
{
    rig_step(rig, (struct raft_event){.kind = RAFT_NEW_EPOCH, .term = term_of_epoch(epoch)});
}

static void decree(struct rig *rig, uint32_t epoch, const struct raft_config *config)
{
    rig_step(rig, (struct raft_event){.kind = RAFT_FORCED_FAILOVER,
                                      .term = term_of_epoch(epoch),
                                      .config = config});
}

/* P5, P13: a new epoch from the meta shard ends the old epoch, however high the old
 * epoch's term is. */
static void P5_a_higher_epoch_ends_all_that_was(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_lead(&rig);
    fence(&rig, 2);
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    rig_append(&rig, 2, 500, 0, 0, TERMS(500), 0);
    assert_true(rig_sent(&rig, RAFT_APPEND_REPLY, 2)->flags & RAFT_REJECT);
    assert_int_equal(rig_info(&rig).term.v, term_of_epoch(2).v);
    rig_close(&rig);
}

/* The mutant allows an election in the new epoch, which could produce a second leader
 * besides the one that the meta shard names. */
static void nobody_is_elected_in_an_epoch_that_has_not_begun(void **state)
{
    (void)state;
    for (int mutant = 0; mutant < 2; mutant++) {
        struct rig rig;
        struct raft_settings s = rig_settings();
        s.bug_epoch_elects = mutant == 1;
        rig_open(&rig, 1, s, (struct raft_start){.config = rig_voters(3)});
        rig_append(&rig, 2, 1, 0, 0, TERMS(1), 1);
        rig_durable(&rig);
        fence(&rig, 1);
        rig_durable(&rig);
        rig_tick_after(&rig, 3 * NS_PER_SEC);
        assert_int_equal(rig_info(&rig).role == RAFT_PRECANDIDATE, mutant == 1);
        rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE,
                                         .from = {3},
                                         .term = in_epoch(1, 4),
                                         .index = {9},
                                         .log_term = {1}});
        const struct raft_msg *m = rig_sent(&rig, RAFT_VOTE_REPLY, 3);
        assert_non_null(m);
        assert_int_equal((m->flags & RAFT_REJECT) == 0, mutant == 1);
        rig_close(&rig);
    }
}

static void a_decree_needs_nobody_elses_vote_or_copy(void **state)
{
    struct rig rig;
    struct raft_config config = {
        .n_voters = 1, .voters = {{1}}, .n_learners = 1, .learners = {{2}}, .rules = async};
    (void)state;
    rig_open(&rig, 1, rig_settings(), (struct raft_start){.config = rig_voters(3)});
    rig_append(&rig, 2, 1, 0, 0, TERMS(1, 1), 1);
    rig_durable(&rig);
    fence(&rig, 1);
    decree(&rig, 1, &config);
    assert_int_equal(rig_info(&rig).role, RAFT_LEADER);
    assert_int_equal(rig_info(&rig).term.v, in_epoch(1, 1).v);
    /* The new term must be durable before any message is sent. */
    assert_true(rig.out.write_state);
    rig_durable(&rig);
    assert_int_equal(rig.out.commit.v, rig.raft->log.last.v);
    assert_int_equal(rig_info(&rig).config.n_voters, 1);
    assert_int_equal(rig_info(&rig).config.n_learners, 1);
    rig_close(&rig);
}

static void P31_a_decree_is_carried_out_once(void **state)
{
    struct rig rig;
    const struct raft_config config = {.n_voters = 1, .voters = {{1}}};
    const struct raft_config without_us = {.n_voters = 1, .voters = {{2}}};
    (void)state;
    rig_open_voter(&rig, 1, 3);
    decree(&rig, 1, &without_us);
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    decree(&rig, 1, &config); /* A decree also acts as the fence. */
    rig_durable(&rig);
    const struct log_index last = rig.raft->log.last;
    const struct term term = rig_info(&rig).term;
    decree(&rig, 1, &config);
    assert_int_equal(rig.raft->log.last.v, last.v);
    assert_int_equal(rig_info(&rig).term.v, term.v);
    fence(&rig, 3);
    decree(&rig, 2, &config); /* A decree for an old epoch is ignored. */
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    rig_close(&rig);
}

/* P13: a decree stays in the cluster metadata for the whole epoch. If the named replica
 * was since replaced by a new one on the same server, the new replica must ignore the
 * decree. */
static void P13_a_copy_that_was_placed_here_since_begins_no_epoch(void **state)
{
    const struct raft_config config = {.n_voters = 1, .voters = {{1}}};
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    raft_mark_needs_repair(rig.raft);
    decree(&rig, 1, &config); /* The replica is still empty. */
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    rig_append(&rig, 2, in_epoch(1, 2).v, 0, 0, TERMS(1, 1), 0);
    rig_durable(&rig);
    decree(&rig, 1, &config); /* The replica has no entry of this epoch yet. */
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    assert_int_equal(rig_info(&rig).term.v, in_epoch(1, 2).v);
    rig_close(&rig);
}

/* P31: after a restart, the reported range of lost entries also includes entries below
 * the checkpoint, starting where the logs diverge. */
static void what_an_epoch_gives_up_is_known_after_a_restart(void **state)
{
    struct rig rig;
    (void)state;
    rig_open(&rig, 1, rig_settings(),
             (struct raft_start){
                 .state = {.term = {1}}, .base = {6}, .base_term = {1}, .config = rig_voters(3)});
    rig_restore(&rig, TERMS(1, 1, 1, 1, 1, 1, 1, 1));
    raft_finish_restore(rig.raft);
    fence(&rig, 1);
    rig_durable(&rig);
    rig_append(&rig, 2, in_epoch(1, 1).v, 3, 1, (uint64_t[]){in_epoch(1, 1).v}, 1, 4);
    assert_true(rig.out.is_diverged);
    assert_int_equal(rig.out.diverged_from.v, 4);
    assert_int_equal(rig.out.diverged_upto.v, 6);
    assert_int_equal(rig.out.n_discarded, 2);
    rig_close(&rig);
}

/* The new epoch's leader sends an empty probe, because the next entries are only on its
 * disk. The probe is below the follower's commit index, and the leader's commit index is
 * higher. The follower's commit index must not change. */
static void an_empty_probe_below_commit_takes_nothing_back(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_append(&rig, 3, 1, 0, 0, TERMS(1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1), 12);
    rig_durable(&rig);
    rig_apply(&rig);
    fence(&rig, 1);
    rig_durable(&rig);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_APPEND,
                                     .from = {2},
                                     .term = in_epoch(1, 1),
                                     .index = {5},
                                     .log_term = {1},
                                     .commit = {300}});
    const struct raft_msg *m = rig_sent(&rig, RAFT_APPEND_REPLY, 2);
    assert_non_null(m);
    assert_false(m->flags & RAFT_REJECT);
    assert_int_equal(m->index.v, 5);
    assert_int_equal(rig_info(&rig).commit.v, 12);
    rig_close(&rig);
}

static void append_in(struct rig *rig, struct term term, uint64_t prev, struct term prev_term)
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

static void a_follower_vouches_for_nothing_it_has_not_compared(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_append(&rig, 3, 1, 0, 0, TERMS(1, 1, 1), 3);
    rig_durable(&rig);
    rig_apply(&rig);
    /* This probe is past the end of the follower's log. */
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_APPEND,
                                     .from = {2},
                                     .term = in_epoch(1, 1),
                                     .index = {7},
                                     .log_term = in_epoch(1, 1)});
    const struct raft_msg *m = rig_sent(&rig, RAFT_APPEND_REPLY, 2);
    assert_non_null(m);
    assert_true(m->flags & RAFT_REJECT);
    assert_int_equal(rig.raft->verified.v, 0);
    append_in(&rig, in_epoch(1, 1), 3, (struct term){1});
    rig_durable(&rig);
    assert_int_equal(rig.raft->verified.v, 4);
    assert_false(rig_info(&rig).is_diverged);
    rig_close(&rig);
}

/* The replica has committed entries that the new epoch's leader never had, so the replica
 * has diverged (`is_diverged`). */
static void who_committed_what_the_epoch_lacks_is_apart(void **state)
{
    (void)state;
    for (int below_base = 0; below_base < 2; below_base++) {
        struct rig rig;
        rig_open_voter(&rig, 1, 3);
        rig_append(&rig, 3, 1, 0, 0, TERMS(1, 1, 1), 3);
        rig_durable(&rig);
        rig_apply(&rig);
        if (below_base) rig_step(&rig, (struct raft_event){.kind = RAFT_COMPACT, .index = {3}});
        append_in(&rig, in_epoch(1, 1), 1, (struct term){1});
        assert_true(rig.out.is_diverged);
        assert_true(rig_info(&rig).is_diverged);
        /* The discarded entries are reported, unless they were compacted. */
        assert_true(rig.out.n_discarded >= (below_base ? 0u : 2u));
        assert_int_equal(rig_info(&rig).divergence_point_unknown, below_base);
        assert_null(rig_sent(&rig, RAFT_APPEND_REPLY, 2));
        rig_tick_after(&rig, 5 * NS_PER_SEC);
        assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
        rig_close(&rig);
    }
}

/* All entries after the last common one are discarded, even committed entries. The new
 * leader's first probe does not show where the logs diverge, so the follower rejects the
 * probe. */
static void the_place_where_an_epoch_split_off_is_looked_for(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_append(&rig, 3, 1, 0, 0, TERMS(1, 1, 1, 1, 1), 5);
    rig_durable(&rig);
    rig_apply(&rig);
    append_in(&rig, in_epoch(1, 1), 5, in_epoch(1, 1));
    assert_false(rig.out.is_diverged);
    const struct raft_msg *m = rig_sent(&rig, RAFT_APPEND_REPLY, 2);
    assert_non_null(m);
    assert_true(m->flags & RAFT_REJECT);
    assert_int_equal(m->commit.v, 4);
    append_in(&rig, in_epoch(1, 1), 2, (struct term){1});
    assert_true(rig.out.is_diverged);
    assert_int_equal(rig.out.n_discarded, 3);
    assert_true(rig.out.discarded_are_lost);
    assert_int_equal(rig.out.discarded[0].index.v, 3);
    assert_int_equal(rig.out.diverged_from.v, 0);
    rig_close(&rig);
}

static void what_is_given_up_and_not_in_memory_is_named(void **state)
{
    struct rig rig;
    struct raft_settings s = rig_settings();
    (void)state;
    s.log_bytes_max = 1;
    rig_open(&rig, 1, s, (struct raft_start){.config = rig_voters(3)});
    rig_append(&rig, 3, 1, 0, 0, TERMS(1, 1, 1, 1, 1), 4);
    rig_durable(&rig);
    rig_apply(&rig);
    rig_tick_after(&rig, 1);
    assert_int_equal(rig.raft->log.first_in_memory.v, 5);
    append_in(&rig, in_epoch(1, 1), 2, (struct term){1});
    assert_true(rig.out.is_diverged);
    assert_int_equal(rig.out.n_discarded, 1);
    assert_int_equal(rig.out.diverged_from.v, 3);
    assert_int_equal(rig.out.diverged_upto.v, 4);
    rig_close(&rig);
}

/* Installing the snapshot would overwrite committed entries and hide that the replica has
 * diverged. */
static void a_snapshot_of_another_epoch_is_not_laid_over_a_log(void **state)
{
    (void)state;
    for (int follows = 0; follows < 2; follows++) {
        struct rig rig;
        rig_open_voter(&rig, 1, 3);
        rig_append(&rig, 3, 1, 0, 0, TERMS(1, 1, 1), 2);
        rig_durable(&rig);
        rig_apply(&rig);
        const struct raft_msg m = {.kind = RAFT_SNAPSHOT,
                                   .from = {2},
                                   .term = in_epoch(1, 1),
                                   .index = {follows ? 3 : 9},
                                   .log_term = {1}};
        rig_recv(&rig, m);
        assert_int_equal(rig.out.is_diverged, !follows);
        /* The snapshot may contain any of the entries, so the caller must compare them. */
        assert_int_equal(rig_info(&rig).divergence_point_unknown, !follows);
        assert_int_equal(rig.out.n_discarded, 0);
        assert_int_equal(raft_should_accept_snapshot(rig.raft, &m), follows);
        rig_close(&rig);
    }
}

/* Truncated entries are reported in every mode, because the lost majority may have
 * acknowledged them. */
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
    const struct raft_msg *reply = rig_sent(rig, RAFT_APPEND_REPLY, 2);

    assert_false(rig_info(rig).is_diverged);
    assert_non_null(reply);
    assert_false(reply->flags & RAFT_REJECT);
    assert_int_equal(reply->index.v, index);
}

static void a_late_heartbeat_keeps_the_new_leaders_snapshot(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    offer_snapshot(&rig, 2, in_epoch(1, 1));
    rig_durable(&rig);
    install_snapshot(&rig);
    heartbeat_at_start(&rig, in_epoch(1, 1));
    assert_acknowledges(&rig, 9);

    /* The leader of a further epoch may lack the snapshot's entries. */
    heartbeat_at_start(&rig, in_epoch(2, 1));
    assert_true(rig_info(&rig).is_diverged);
    rig_close(&rig);
}

static void an_entry_of_the_epoch_confirms_the_compacted_entries(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    offer_snapshot(&rig, 3, (struct term){1});
    install_snapshot(&rig);
    append_in(&rig, in_epoch(1, 1), 9, (struct term){1});
    rig_durable(&rig);
    heartbeat_at_start(&rig, in_epoch(1, 1));
    assert_acknowledges(&rig, 10);
    rig_close(&rig);
}

static void an_old_leaders_snapshot_is_not_acknowledged_in_a_new_epoch(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    offer_snapshot(&rig, 3, (struct term){1});
    heartbeat_at_start(&rig, in_epoch(1, 1));
    rig_durable(&rig);
    install_snapshot(&rig);
    assert_acknowledges(&rig, 0);
    heartbeat_at_start(&rig, in_epoch(1, 1));
    assert_true(rig_info(&rig).is_diverged);
    rig_close(&rig);
}

static void what_an_epoch_truncates_is_discarded(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_append(&rig, 3, 1, 0, 0, TERMS(1, 1, 1), 1);
    rig_durable(&rig);
    append_in(&rig, in_epoch(1, 1), 1, (struct term){1});
    assert_false(rig.out.is_diverged);
    raft_take_discarded(rig.raft, &rig.out);
    assert_int_equal(rig.out.n_discarded, 2);
    rig_close(&rig);
}

static void within_an_epoch_such_a_leader_is_not_believed(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_append(&rig, 3, 1, 0, 0, TERMS(1, 1, 1), 3);
    rig_durable(&rig);
    const uint64_t before = rig_info(&rig).n_ignored;
    append_in(&rig, (struct term){2}, 1, (struct term){1});
    assert_false(rig.out.is_diverged);
    assert_int_equal(rig_info(&rig).n_ignored, before + 1);
    rig_close(&rig);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(P5_a_higher_epoch_ends_all_that_was),
        cmocka_unit_test(nobody_is_elected_in_an_epoch_that_has_not_begun),
        cmocka_unit_test(a_decree_needs_nobody_elses_vote_or_copy),
        cmocka_unit_test(P31_a_decree_is_carried_out_once),
        cmocka_unit_test(P13_a_copy_that_was_placed_here_since_begins_no_epoch),
        cmocka_unit_test(what_an_epoch_gives_up_is_known_after_a_restart),
        cmocka_unit_test(an_empty_probe_below_commit_takes_nothing_back),
        cmocka_unit_test(a_follower_vouches_for_nothing_it_has_not_compared),
        cmocka_unit_test(who_committed_what_the_epoch_lacks_is_apart),
        cmocka_unit_test(the_place_where_an_epoch_split_off_is_looked_for),
        cmocka_unit_test(what_is_given_up_and_not_in_memory_is_named),
        cmocka_unit_test(a_snapshot_of_another_epoch_is_not_laid_over_a_log),
        cmocka_unit_test(a_late_heartbeat_keeps_the_new_leaders_snapshot),
        cmocka_unit_test(an_entry_of_the_epoch_confirms_the_compacted_entries),
        cmocka_unit_test(an_old_leaders_snapshot_is_not_acknowledged_in_a_new_epoch),
        cmocka_unit_test(what_an_epoch_truncates_is_discarded),
        cmocka_unit_test(within_an_epoch_such_a_leader_is_not_believed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
