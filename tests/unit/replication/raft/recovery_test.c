/* SPDX-License-Identifier: Apache-2.0 */
/* Tests snapshots, restarts and repair on a single Raft core (see rig.h). A replica that
 * may have lost acknowledged data "needs repair"; test names call such a replica
 * "doubtful". Ids such as R72 are scenarios in docs/internals/scenarios.md. A "mutant" is
 * a deliberate bug that a bug_ setting enables. */
#include "rig.h"

/* --- snapshots and restarts --- */

static void R72_a_snapshot_of_what_we_have_is_answered_with_our_position(void **state)
{
    struct rig rig;
    struct raft_msg piece = {
        .kind = RAFT_SNAPSHOT, .from = {2}, .to = {1}, .term = {1}, .index = {2}, .log_term = {1}};
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_append(&rig, 2, 1, 0, 0, TERMS(1, 1, 1), 2);
    rig_durable(&rig);
    rig_recv(&rig, piece);
    assert_false(raft_should_accept_snapshot(rig.raft, &piece));
    assert_int_equal(rig_sent(&rig, RAFT_APPEND_REPLY, 2)->index.v, 3);
    piece.index.v = 5;
    rig_recv(&rig, piece);
    assert_true(raft_should_accept_snapshot(rig.raft, &piece));
    piece.term.v = 0; /* R83: a snapshot from an older leader. */
    assert_false(raft_should_accept_snapshot(rig.raft, &piece));
    rig_close(&rig);
}

static void R74_what_was_overwritten_does_not_come_back(void **state)
{
    struct rig rig;
    (void)state;
    rig_open(&rig, 1, rig_settings(),
             (struct raft_start){
                 .state = {.term = {3}}, .base = {3}, .base_term = {2}, .config = rig_voters(3)});
    for (uint64_t i = 1; i <= 6; i++)
        raft_restore_entry(rig.raft,
                           &(struct raft_entry){{i}, {2}, RAFT_COMMAND, BYTES_OF("x"), NULL});
    assert_int_equal(rig_info(&rig).last.v, 6);
    raft_restore_entry(rig.raft, &(struct raft_entry){{2}, {2}, RAFT_COMMAND, BYTES_OF("y"), NULL});
    assert_int_equal(rig_info(&rig).last.v, 3);
    raft_restore_entry(rig.raft, &(struct raft_entry){{4}, {2}, RAFT_COMMAND, BYTES_OF("z"), NULL});
    raft_restore_entry(rig.raft, &(struct raft_entry){{5}, {2}, RAFT_COMMAND, BYTES_OF("z"), NULL});
    raft_restore_entry(rig.raft, &(struct raft_entry){{5}, {3}, RAFT_COMMAND, BYTES_OF("w"), NULL});
    rig_turn(&rig);
    assert_int_equal(rig_info(&rig).last.v, 5);
    assert_int_equal(rig_info(&rig).durable.v, 5);
    assert_int_equal(raft_term_at(rig.raft, (struct log_index){5}).v, 3);
    assert_int_equal(rig.out.write_seq, 0);
    assert_false(rig_info(&rig).needs_repair);
    rig_close(&rig);
}

static void restore(struct rig *rig, uint64_t index, uint64_t term)
{
    raft_restore_entry(rig->raft,
                       &(struct raft_entry){{index}, {term}, RAFT_COMMAND, BYTES_OF("x"), NULL});
}

/* Opens a core whose store has a checkpoint at index 6, term 2. */
static void open_with_six(struct rig *rig)
{
    rig_open(rig, 1, rig_settings(),
             (struct raft_start){
                 .state = {.term = {2}}, .base = {6}, .base_term = {2}, .config = rig_voters(3)});
}

static void a_start_knows_its_log_below_the_checkpoint(void **state)
{
    struct rig rig;
    struct raft_config config;
    (void)state;
    open_with_six(&rig);
    restore(&rig, 3, 1);
    for (uint64_t i = 4; i <= 7; i++)
        restore(&rig, i, 1);
    for (uint64_t i = 5; i <= 8; i++) /* A later leader overwrote entries 5 to 7. */
        restore(&rig, i, 2);
    raft_finish_restore(rig.raft);
    rig_turn(&rig);
    assert_int_equal(rig_info(&rig).base.v, 3);
    assert_int_equal(rig_info(&rig).applied.v, 6);
    assert_int_equal(rig_info(&rig).last.v, 8);
    assert_int_equal(raft_term_at(rig.raft, (struct log_index){4}).v, 1);
    assert_int_equal(raft_term_at(rig.raft, (struct log_index){5}).v, 2);
    assert_false(raft_config_at(rig.raft, (struct log_index){5}, &config));
    assert_true(raft_config_at(rig.raft, (struct log_index){6}, &config));
    rig_close(&rig);
}

/* After a restart, entries up to the saved commit index are applied without a leader. A
 * later entry may also have been committed and read before the restart, so reads must
 * then wait for a leader that knows the commit index. */
static void a_start_reads_no_less_than_the_life_before(void **state)
{
    struct rig rig;
    (void)state;
    for (uint64_t noted = 7; noted <= 8; noted++) {
        open_with_six(&rig);
        restore(&rig, 7, 2);
        restore(&rig, 8, 2);
        raft_restore_hard_state(rig.raft,
                                &(struct raft_hard_state){.term = {2}, .commit = {noted}});
        assert_false(rig_info(&rig).has_reapplied_log);
        raft_finish_restore(rig.raft);
        rig_turn(&rig);
        assert_int_equal(rig.out.commit.v, noted);
        assert_false(rig_info(&rig).has_reapplied_log);
        rig_apply(&rig);
        assert_int_equal(rig_info(&rig).has_reapplied_log, noted == 8);
        /* The new leader has committed nothing in its term yet. */
        rig_append(&rig, 2, 3, 7, 2, TERMS(3), 7);
        rig_apply(&rig);
        if (noted == 7) {
            assert_false(rig_info(&rig).has_reapplied_log);
            rig_append(&rig, 2, 3, 8, 3, NO_ENTRIES, 8);
            rig_apply(&rig);
            assert_true(rig_info(&rig).has_reapplied_log);
        }
        rig_close(&rig);
    }
}

/* A replica with a corrupt log does not know what it had applied. It can be repaired and
 * elected before another leader has reported the commit index. */
static void a_repaired_replica_learns_the_commit_index_as_leader(void **state)
{
    struct rig rig;
    (void)state;
    rig_open(&rig, 1, rig_settings(), (struct raft_start){.config = rig_voters(3)});
    raft_mark_needs_repair(rig.raft);
    raft_finish_restore(rig.raft);
    rig_append(&rig, 2, 2, 0, 0, TERMS(1, 2), 1);
    rig_durable(&rig);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_APPEND,
                                     .from = {2},
                                     .term = {2},
                                     .index = {2},
                                     .log_term = {2},
                                     .commit = {1},
                                     .flags = RAFT_REPAIRED});
    rig_durable(&rig);
    rig_apply(&rig);
    assert_false(rig_info(&rig).needs_repair);
    assert_false(rig_info(&rig).has_reapplied_log);
    rig_lead(&rig);
    assert_true(rig_info(&rig).has_reapplied_log);
    rig_close(&rig);
}

/* The commit index is written to disk once, when no more entries are arriving. */
static void what_is_committed_is_noted_once(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_append(&rig, 2, 1, 0, 0, TERMS(1, 1), 2);
    rig_durable(&rig);
    rig_append(&rig, 2, 1, 2, 1, NO_ENTRIES, 2);
    assert_false(rig.out.write_state);
    rig_tick_after(&rig, 100 * NS_PER_MS);
    assert_true(rig.out.write_state);
    assert_int_equal(rig.out.state.commit.v, 2);
    rig_durable(&rig);
    rig_tick_after(&rig, 100 * NS_PER_MS);
    assert_false(rig.out.write_state);
    rig_close(&rig);
}

/* Entries before the checkpoint are kept only if they connect to it. A gap, a different
 * term or an early end makes the log start at the checkpoint. */
static void what_does_not_lead_up_to_the_checkpoint_does_not_count(void **state)
{
    (void)state;
    for (int way = 0; way < 4; way++) {
        struct rig rig;
        open_with_six(&rig);
        restore(&rig, 2, 1);
        restore(&rig, 3, 1);
        /* The entries after the gap do connect to the checkpoint. */
        if (way == 1) restore(&rig, 5, 2);
        if (way == 1) restore(&rig, 6, 2);
        for (uint64_t i = 4; i <= 6 && way == 2; i++)
            restore(&rig, i, 1);
        if (way == 3)
            raft_restore_snapshot_record(rig.raft, (struct log_index){6}, (struct term){2}, true);
        if (way != 2) restore(&rig, 7, 2);
        raft_finish_restore(rig.raft);
        rig_turn(&rig);
        assert_int_equal(rig_info(&rig).base.v, way == 1 ? 5 : 6);
        assert_int_equal(rig_info(&rig).last.v, way == 2 ? 6 : 7);
        assert_false(rig_info(&rig).needs_repair);
        rig_close(&rig);
    }
}

static void a_log_with_a_hole_is_doubtful(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_restore(&rig, TERMS(1, 1));
    raft_restore_entry(rig.raft, &(struct raft_entry){{5}, {1}, RAFT_COMMAND, BYTES_OF("x"), NULL});
    rig_turn(&rig);
    assert_true(rig_info(&rig).needs_repair);
    assert_true(rig.out.write_state);
    assert_int_equal(rig.out.state.trust, RAFT_TRUST_CORRUPT);
    rig_close(&rig);
}

static void what_a_start_finds_later_counts_for_the_promise_too(void **state)
{
    struct rig rig;
    (void)state;
    rig_open(&rig, 1, rig_settings(), (struct raft_start){.config = rig_voters(3)});
    raft_restore_hard_state(rig.raft, &(struct raft_hard_state){.term = {4}, .vote = {2}});
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE, .from = {3}, .term = {5}});
    assert_null(rig_sent(&rig, RAFT_VOTE_REPLY, 3));
    assert_int_equal(rig_info(&rig).term.v, 4);
    raft_restore_snapshot_record(rig.raft, (struct log_index){7}, (struct term){4}, true);
    /* The log's base is past the store's checkpoint. */
    assert_true(rig_info(&rig).needs_repair);
    rig_close(&rig);
}

static void R75_R76_R94_configs_follow_the_log_back_and_forth(void **state)
{
    struct rig rig;
    struct raft_config four = rig_voters(4), five = rig_voters(5), at;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_append_config(&rig, 2, 1, 0, 0, &four, 0);
    assert_int_equal(rig_info(&rig).config.n_voters, 4);
    rig_append_config(&rig, 2, 1, 1, 1, &five, 1);
    assert_int_equal(rig_info(&rig).config.n_voters, 5);
    assert_false(rig_info(&rig).config_committed);
    /* Truncation restores the previous configuration. */
    rig_append(&rig, 3, 2, 1, 1, TERMS(2), 1);
    assert_int_equal(rig_info(&rig).config.n_voters, 4);
    assert_true(rig_info(&rig).config_committed);
    rig_append_config(&rig, 3, 2, 2, 2, &five, 2);
    rig_apply(&rig);
    rig_step(&rig, (struct raft_event){.kind = RAFT_COMPACT, .index = {2}});
    assert_true(raft_config_at(rig.raft, (struct log_index){2}, &at));
    assert_int_equal(at.n_voters, 4);
    assert_false(raft_config_at(rig.raft, (struct log_index){1}, &at));
    /* Truncation restores the configuration at the base. */
    rig_append(&rig, 2, 3, 2, 2, TERMS(3), 2);
    assert_int_equal(rig_info(&rig).config.n_voters, 4);
    rig_close(&rig);
}

static void R75_a_snapshot_brings_its_config_and_newer_ones_stay(void **state)
{
    (void)state;
    for (int mutant = 0; mutant < 2; mutant++) {
        struct rig rig;
        struct raft_settings s = rig_settings();
        struct raft_config four = rig_voters(4), five = rig_voters(5);
        s.bug_snapshot_drops_config = mutant == 1;
        rig_open(&rig, 1, s, (struct raft_start){.config = rig_voters(3)});
        rig_append(&rig, 2, 1, 0, 0, NO_ENTRIES, 0);
        rig_step(&rig,
                 (struct raft_event){
                     .kind = RAFT_SNAPSHOT_INSTALLED, .index = {5}, .term = {1}, .config = &four});
        assert_int_equal(rig_info(&rig).config.n_voters, mutant == 1 ? 3 : 4);
        rig_append_config(&rig, 2, 1, 5, 1, &five, 5);
        rig_append(&rig, 2, 1, 6, 1, TERMS(1), 5);
        rig_append(&rig, 2, 1, 7, 1, NO_ENTRIES, 5);
        rig_step(&rig,
                 (struct raft_event){
                     .kind = RAFT_SNAPSHOT_INSTALLED, .index = {6}, .term = {1}, .config = &five});
        assert_int_equal(rig_info(&rig).config.n_voters, mutant == 1 ? 3 : 5);
        assert_int_equal(rig_info(&rig).last.v, 7);
        rig_close(&rig);
    }
}

/* R78: while a snapshot arrives, the log is truncated and extended, with disk writes
 * pending. Two snapshots are then installed. The next disk write must follow without a
 * gap. */
static void R78_a_snapshot_comes_between_appends_and_cuts(void **state)
{
    struct rig rig;
    const struct raft_config config = rig_voters(3);
    struct raft_event installed = {
        .kind = RAFT_SNAPSHOT_INSTALLED, .index = {9}, .term = {2}, .config = &config};
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_append(&rig, 2, 1, 0, 0, TERMS(1, 1, 1, 1, 1), 1);
    rig_apply(&rig);
    const uint64_t first = rig.out.write_seq;
    rig_recv(&rig,
             (struct raft_msg){
                 .kind = RAFT_SNAPSHOT, .from = {3}, .term = {2}, .index = {9}, .log_term = {2}});
    rig_append(&rig, 3, 2, 2, 1, TERMS(2, 2), 1); /* Truncates entries 3 to 5. */
    assert_int_equal(rig_info(&rig).last.v, 4);
    assert_int_equal(rig.out.append_from.v, 3);
    const uint64_t second = rig.out.write_seq;
    rig_step(&rig, installed);
    assert_int_equal(rig_info(&rig).last.v, 9);
    assert_int_equal(rig_info(&rig).base.v, 9);
    assert_int_equal(rig_info(&rig).durable.v, 9);
    rig_append(&rig, 3, 2, 9, 2, TERMS(2, 2, 2), 9);
    assert_int_equal(rig.out.append_from.v, 10);
    assert_int_equal(rig.out.append_upto.v, 12);
    const uint64_t third = rig.out.write_seq;
    assert_true(first < second && second < third);
    rig_step(&rig, (struct raft_event){.kind = RAFT_DURABLE, .write_seq = second});
    /* That write covered entries that the snapshot replaced. */
    assert_int_equal(rig_info(&rig).durable.v, 9);
    installed.index.v = 11;
    rig_step(&rig, installed);
    assert_int_equal(rig_info(&rig).base.v, 11);
    /* Entry 12 follows the snapshot and is kept. */
    assert_int_equal(rig_info(&rig).last.v, 12);
    assert_int_equal(rig_info(&rig).durable.v, 11);
    /* The write of entry 12 is already pending. */
    assert_int_equal(rig.out.append_from.v, 0);
    rig_step(&rig, (struct raft_event){.kind = RAFT_DURABLE, .write_seq = third});
    assert_int_equal(rig_info(&rig).durable.v, 12);
    rig_append(&rig, 3, 2, 12, 2, TERMS(2), 12);
    assert_int_equal(rig.out.append_from.v, 13);
    assert_int_equal(rig_sent(&rig, RAFT_APPEND_REPLY, 3)->index.v, 13);
    rig_close(&rig);
}

static void R77_R78_an_older_snapshot_changes_nothing(void **state)
{
    struct rig rig;
    const struct raft_config config = rig_voters(3);
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_append(&rig, 2, 4, 0, 0, TERMS(1, 2, 2), 3);
    rig_apply(&rig);
    rig_step(&rig,
             (struct raft_event){
                 .kind = RAFT_SNAPSHOT_INSTALLED, .index = {2}, .term = {2}, .config = &config});
    assert_int_equal(rig_info(&rig).base.v, 0);
    assert_int_equal(rig_info(&rig).term.v, 4);
    rig_step(&rig,
             (struct raft_event){
                 .kind = RAFT_SNAPSHOT_INSTALLED, .index = {9}, .term = {3}, .config = &config});
    rig_step(&rig,
             (struct raft_event){
                 .kind = RAFT_SNAPSHOT_INSTALLED, .index = {9}, .term = {3}, .config = &config});
    assert_int_equal(rig_info(&rig).base.v, 9);
    assert_int_equal(rig_info(&rig).last.v, 9);
    assert_int_equal(rig_info(&rig).durable.v, 9);
    rig_durable(&rig); /* Complete the writes of entries that the snapshot replaced. */
    assert_int_equal(rig_info(&rig).durable.v, 9);
    rig_close(&rig);
}

/* --- repair --- */

static void R102_R103_a_doubtful_replica_neither_votes_nor_stands(void **state)
{
    (void)state;
    for (uint32_t voters = 1; voters <= 3; voters += 2) {
        struct rig rig;
        rig_open(&rig, 1, rig_settings(),
                 (struct raft_start){.state = {.term = {2}, .trust = RAFT_TRUST_CORRUPT},
                                     .config = rig_voters(voters)});
        rig_tick_after(&rig, 3 * NS_PER_SEC);
        rig_tick_after(&rig, 3 * NS_PER_SEC);
        assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
        rig_recv(&rig,
                 (struct raft_msg){
                     .kind = RAFT_VOTE, .from = {2}, .term = {3}, .index = {9}, .log_term = {2}});
        const struct raft_msg *reply = rig_sent(&rig, RAFT_VOTE_REPLY, 2);
        assert_int_equal(reply->flags, RAFT_REJECT | RAFT_NEEDS_REPAIR);
        rig_close(&rig);
    }
}

static void ack_doubtful(struct rig *rig, uint32_t from, uint64_t match, uint64_t round)
{
    rig_recv(rig, (struct raft_msg){.kind = RAFT_APPEND_REPLY,
                                    .flags = RAFT_NEEDS_REPAIR,
                                    .from = {from},
                                    .term = rig->raft->state.term,
                                    .index = {match},
                                    .round = round});
}

/* The mutant counts the replies of a follower that needs repair. */
static void R102_a_doubtful_follower_counts_for_nothing_until_it_is_whole(void **state)
{
    (void)state;
    for (int mutant = 0; mutant < 2; mutant++) {
        struct rig rig;
        struct raft_settings s = rig_settings();
        s.bug_unrepaired_counts = mutant == 1;
        rig_open(&rig, 1, s, (struct raft_start){.config = rig_voters(3)});
        rig_lead(&rig);
        ack_doubtful(&rig, 2, 0, rig.raft->round);
        rig_recv(&rig, (struct raft_msg){.kind = RAFT_SNAPSHOT_REPLY, .from = {2}, .term = {1}});
        /* Only an append reply can end the repair; a snapshot reply cannot. */
        assert_true(rig_peer(&rig, 2).needs_repair);
        rig_propose(&rig, "a");
        rig_turn(&rig);
        rig_durable(&rig);
        const uint64_t round = raft_request_read(rig.raft, RAFT_READ_ROUND, rig.now);
        rig_turn(&rig);
        ack_doubtful(&rig, 2, 2, round);
        assert_int_equal(rig.out.commit.v, mutant == 1 ? 2 : 1);
        assert_int_equal(rig.out.confirmed_round >= round, mutant == 1);
        /* The leader does not end the repair before server 3 replies to a later round. */
        assert_null(rig_sent(&rig, RAFT_APPEND, 2));
        rig_ack(&rig, 3, 1);
        const struct raft_msg *m = rig_sent(&rig, RAFT_APPEND, 2);
        assert_non_null(m);
        assert_true(m->flags & RAFT_REPAIRED);
        assert_int_equal(rig.out.commit.v, mutant == 1 ? 2 : 1);
        rig_ack(&rig, 2, 2); /* This reply no longer has RAFT_NEEDS_REPAIR. */
        assert_false(rig_peer(&rig, 2).needs_repair);
        assert_int_equal(rig.out.commit.v, 2);
        rig_close(&rig);
    }
}

/* A replica that rejoins with its saved term and vote is cleared without replies from the
 * other voters. This allows the replica to replace a dead third server. */
static void who_comes_back_with_its_promises_waits_for_no_other(void **state)
{
    struct rig rig;
    struct raft_hard_state kept;
    (void)state;
    rig_open(&rig, 2, rig_settings(), (struct raft_start){.now = {1}});
    raft_restore_for_rejoin(rig.raft, &(struct raft_hard_state){.term = {4}, .vote = {3}});
    raft_finish_restore(rig.raft);
    assert_true(raft_get_hard_state(rig.raft, &kept));
    assert_int_equal(kept.vote.v, 3);
    assert_int_equal(kept.term.v, 4);
    rig_close(&rig);

    rig_open(&rig, 1, rig_settings(), (struct raft_start){.config = rig_voters(3)});
    rig_lead(&rig);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_APPEND_REPLY,
                                     .flags = RAFT_NEEDS_REPAIR | RAFT_HAS_HARD_STATE,
                                     .from = {2},
                                     .term = rig.raft->state.term,
                                     .index = {1},
                                     .round = rig.raft->round});
    assert_true(rig_sent(&rig, RAFT_APPEND, 2)->flags & RAFT_REPAIRED);
    rig_close(&rig);
}

/* The follower restarts again, and loses more data, before its first repair has
 * finished. */
static void R102_a_doubt_begins_again_with_the_next_life(void **state)
{
    (void)state;
    struct rig rig;
    rig_open(&rig, 1, rig_settings(), (struct raft_start){.config = rig_voters(3)});
    rig_lead(&rig);
    rig_propose(&rig, "a");
    rig_turn(&rig);
    rig_durable(&rig);
    ack_doubtful(&rig, 2, 0, rig.raft->round);
    rig_turn(&rig);
    ack_doubtful(&rig, 2, 2, rig.raft->round);
    rig_ack(&rig, 3, 1);
    assert_true(rig_sent(&rig, RAFT_APPEND, 2)->flags & RAFT_REPAIRED);
    assert_int_equal(rig_peer(&rig, 2).match.v, 2);

    rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_LOST, .peer = {2}});
    rig_turn(&rig);
    assert_true(rig_peer(&rig, 2).needs_repair);
    /* The match index of the previous incarnation is discarded. */
    assert_int_equal(rig_peer(&rig, 2).match.v, 0);
    ack_doubtful(&rig, 2, 2, rig.raft->round);
    rig_turn(&rig);
    /* The repair must not end before a new round is confirmed. */
    for (uint32_t i = 0; i < rig.out.n_msgs; i++)
        if (rig.out.msgs[i].to.v == 2) assert_false(rig.out.msgs[i].flags & RAFT_REPAIRED);
    rig_ack(&rig, 3, 2);
    assert_true(rig_sent(&rig, RAFT_APPEND, 2)->flags & RAFT_REPAIRED);
    rig_close(&rig);
}

static void R102_a_follower_is_cleared_by_an_append_that_matches(void **state)
{
    struct rig rig;
    struct raft_msg clear = {.kind = RAFT_APPEND,
                             .flags = RAFT_REPAIRED,
                             .from = {2},
                             .term = {2},
                             .index = {5},
                             .log_term = {2}};
    (void)state;
    rig_open(&rig, 1, rig_settings(),
             (struct raft_start){.state = {.term = {2}, .trust = RAFT_TRUST_CORRUPT},
                                 .config = rig_voters(3)});
    rig_restore(&rig, TERMS(1, 2));
    rig_recv(&rig, clear);
    assert_true(rig_info(&rig).needs_repair);
    assert_true(rig_sent(&rig, RAFT_APPEND_REPLY, 2)->flags & RAFT_NEEDS_REPAIR);
    clear.index.v = 2;
    rig_recv(&rig, clear);
    assert_false(rig_info(&rig).needs_repair);
    assert_true(rig.out.write_state);
    assert_int_equal(rig.out.state.trust, RAFT_TRUST_INTACT);
    const struct raft_msg *reply = rig_sent(&rig, RAFT_APPEND_REPLY, 2);
    assert_false(reply->flags & RAFT_NEEDS_REPAIR);
    /* The reply waits until the new state is durable. */
    assert_int_equal(reply->after_write_seq, rig.out.write_seq);
    rig_close(&rig);
}

static struct raft_msg later_refusal(const struct rig *rig, uint32_t from, uint64_t prev,
                                     uint64_t hint)
{
    struct raft_msg m = rig_refusal(rig, from, prev, hint, 1);
    m.sent_ns = rig->now.ns;
    return m;
}

/* R97: a follower rejects entries that it acknowledged in this term. The follower's disk
 * must therefore be older than the acknowledgement. */
static void R97_who_lacks_what_it_acknowledged_is_doubtful(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_lead(&rig);
    rig_propose(&rig, "a");
    rig_propose(&rig, "b");
    rig_turn(&rig);
    rig_ack(&rig, 2, 3);
    /* This rejection was sent before the acknowledgement. */
    struct raft_msg stale = later_refusal(&rig, 2, 3, 1);
    rig_recv(&rig, stale);
    assert_false(rig_peer(&rig, 2).needs_repair);
    rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_LOST, .peer = {2}});
    rig_tick_after(&rig, 100 * NS_PER_MS);
    rig_recv(&rig, stale);
    assert_false(rig_peer(&rig, 2).needs_repair);
    /* The follower still has all entries that it acknowledged. */
    rig_recv(&rig, later_refusal(&rig, 2, 5, 3));
    assert_false(rig_peer(&rig, 2).needs_repair);
    assert_int_equal(rig_info(&rig).n_data_losses_detected, 0);

    rig_recv(&rig, later_refusal(&rig, 2, 3, 1));
    assert_true(rig_peer(&rig, 2).needs_repair);
    assert_true(rig_peer(&rig, 2).data_loss_detected);
    assert_int_equal(rig_peer(&rig, 2).match.v, 0);
    assert_int_equal(rig_info(&rig).n_data_losses_detected, 1);
    assert_int_equal(rig.out.peer_with_data_loss.v, 2);
    const struct raft_msg *m = rig_sent(&rig, RAFT_APPEND, 2);
    assert_non_null(m);
    assert_int_equal(m->flags & (RAFT_NEEDS_REPAIR | RAFT_REPAIRED), RAFT_NEEDS_REPAIR);
    rig_turn(&rig);
    assert_int_equal(rig.out.peer_with_data_loss.v, 0); /* The data loss is reported only once. */

    /* The follower does not know yet that it needs repair. The follower's
     * acknowledgements neither count nor end the repair. */
    rig.now.ns += NS_PER_MS;
    rig_ack(&rig, 2, 3);
    rig_ack(&rig, 3, 1);
    assert_true(rig_peer(&rig, 2).needs_repair);
    /* The leader has nothing new for server 3. */
    assert_null(rig_sent(&rig, RAFT_APPEND, 3));
    assert_int_equal(rig.out.commit.v, 1);
    rig_durable(&rig);
    /* The leader and a replica that needs repair are not a quorum. */
    assert_int_equal(rig.out.commit.v, 1);
    ack_doubtful(&rig, 2, 3, rig.raft->round);
    assert_true(rig_peer(&rig, 2).needs_repair);
    assert_false(rig_peer(&rig, 2).data_loss_detected);
    rig.now.ns += NS_PER_MS;
    /* Server 3 has now replied again, and server 2 has all entries. */
    rig_ack(&rig, 3, 1);
    rig_turn(&rig);
    assert_int_equal(rig.raft->peers[0].repair, RAFT_REPAIR_FINISHING);
    rig_ack(&rig, 2, 3);
    assert_false(rig_peer(&rig, 2).needs_repair);
    assert_int_equal(rig.out.commit.v, 3);
    rig_close(&rig);
}

static void R97_who_is_told_of_its_loss_believes_it(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_append(&rig, 2, 1, 0, 0, TERMS(1), 0);
    rig_durable(&rig);
    const struct raft_msg told = {.kind = RAFT_APPEND,
                                  .flags = RAFT_NEEDS_REPAIR,
                                  .from = {2},
                                  .term = {1},
                                  .index = {9},
                                  .log_term = {1}};
    rig_recv(&rig, told);
    assert_true(rig_info(&rig).needs_repair);
    assert_true(rig.out.write_state);
    assert_int_equal(rig.out.state.trust, RAFT_TRUST_CORRUPT);
    const struct raft_msg *reply = rig_sent(&rig, RAFT_APPEND_REPLY, 2);
    assert_int_equal(reply->flags & (RAFT_REJECT | RAFT_NEEDS_REPAIR),
                     RAFT_REJECT | RAFT_NEEDS_REPAIR);
    /* The reply waits for the disk, so that a crash cannot lose the need for repair. */
    assert_int_equal(reply->after_write_seq, rig.out.write_seq);
    rig_recv(&rig, told);
    assert_false(rig.out.write_state); /* The state is written only once. */
    rig_tick_after(&rig, 5 * NS_PER_SEC);
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    rig_recv(&rig, (struct raft_msg){
                       .kind = RAFT_VOTE, .from = {3}, .term = {2}, .index = {9}, .log_term = {1}});
    assert_true(rig_sent(&rig, RAFT_VOTE_REPLY, 3)->flags & RAFT_REJECT);
    rig_close(&rig);
}

/* A delayed reply from before the follower lost its data must not end the repair. */
static void an_answer_from_before_the_doubt_does_not_end_it(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_lead(&rig);
    rig_propose(&rig, "a");
    rig_turn(&rig);
    rig_durable(&rig);
    const struct raft_msg old = {.kind = RAFT_APPEND_REPLY,
                                 .from = {2},
                                 .term = {1},
                                 .index = {2},
                                 .round = rig.raft->round,
                                 .sent_ns = rig.now.ns};
    rig.now.ns += NS_PER_MS;
    /* The follower has restarted without entry 2. */
    ack_doubtful(&rig, 2, 0, rig.raft->round);
    rig_recv(&rig, old);
    assert_true(rig_peer(&rig, 2).needs_repair);
    assert_int_equal(rig.out.commit.v, 1);
    rig_ack(&rig, 3, 1);
    /* The old reply is also ignored in the last phase of the repair. */
    rig_recv(&rig, old);
    assert_true(rig_peer(&rig, 2).needs_repair);
    assert_int_equal(rig.out.commit.v, 1);
    rig_close(&rig);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(R72_a_snapshot_of_what_we_have_is_answered_with_our_position),
        cmocka_unit_test(R74_what_was_overwritten_does_not_come_back),
        cmocka_unit_test(a_start_knows_its_log_below_the_checkpoint),
        cmocka_unit_test(a_start_reads_no_less_than_the_life_before),
        cmocka_unit_test(a_repaired_replica_learns_the_commit_index_as_leader),
        cmocka_unit_test(what_is_committed_is_noted_once),
        cmocka_unit_test(what_does_not_lead_up_to_the_checkpoint_does_not_count),
        cmocka_unit_test(a_log_with_a_hole_is_doubtful),
        cmocka_unit_test(what_a_start_finds_later_counts_for_the_promise_too),
        cmocka_unit_test(R75_R76_R94_configs_follow_the_log_back_and_forth),
        cmocka_unit_test(R75_a_snapshot_brings_its_config_and_newer_ones_stay),
        cmocka_unit_test(R78_a_snapshot_comes_between_appends_and_cuts),
        cmocka_unit_test(R77_R78_an_older_snapshot_changes_nothing),
        cmocka_unit_test(R102_R103_a_doubtful_replica_neither_votes_nor_stands),
        cmocka_unit_test(R102_a_doubtful_follower_counts_for_nothing_until_it_is_whole),
        cmocka_unit_test(who_comes_back_with_its_promises_waits_for_no_other),
        cmocka_unit_test(R102_a_doubt_begins_again_with_the_next_life),
        cmocka_unit_test(R102_a_follower_is_cleared_by_an_append_that_matches),
        cmocka_unit_test(R97_who_lacks_what_it_acknowledged_is_doubtful),
        cmocka_unit_test(R97_who_is_told_of_its_loss_believes_it),
        cmocka_unit_test(an_answer_from_before_the_doubt_does_not_end_it),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
