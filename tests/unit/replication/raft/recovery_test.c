/* SPDX-License-Identifier: Apache-2.0 */
/* Tests snapshots, restarts and repair on a single Raft core (see rig.h). A replica that may have
 * lost acknowledged data "needs repair". Ids such as R72 are scenarios in
 * tests/scenarios.md. A "mutant" is a deliberate bug that a bug_ setting enables. */
#include "rig.h"

/* --- snapshots and restarts --- */

static void R72_follower_declines_old_snapshot_and_reports_index(void **state)
{
    struct rig rig;
    struct raft_msg chunk = {
        .kind = RAFT_SNAPSHOT, .from = {2}, .to = {1}, .term = {1}, .index = {2}, .log_term = {1}};
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1, 1), 2);
    rig_complete_writes(&rig);
    rig_recv(&rig, chunk);
    assert_false(raft_should_accept_snapshot(rig.raft, &chunk));
    assert_int_equal(rig_last_sent(&rig, RAFT_APPEND_REPLY, 2)->index.v, 3);
    chunk.index.v = 5;
    rig_recv(&rig, chunk);
    assert_true(raft_should_accept_snapshot(rig.raft, &chunk));
    chunk.term.v = 0; /* R83: a snapshot from an older leader. */
    assert_false(raft_should_accept_snapshot(rig.raft, &chunk));
    rig_close(&rig);
}

static void R74_restart_does_not_restore_overwritten_entries(void **state)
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
    rig_end_iteration(&rig);
    assert_int_equal(rig_info(&rig).last.v, 5);
    assert_int_equal(rig_info(&rig).durable.v, 5);
    assert_int_equal(raft_term_at(rig.raft, (struct log_index){5}).v, 3);
    assert_int_equal(rig.out.write_seq, 0);
    assert_false(rig_info(&rig).needs_repair);
    rig_close(&rig);
}

static void restore_entry(struct rig *rig, uint64_t index, uint64_t term)
{
    raft_restore_entry(rig->raft,
                       &(struct raft_entry){{index}, {term}, RAFT_COMMAND, BYTES_OF("x"), NULL});
}

/* Opens a core whose store has a checkpoint at index 6, term 2. */
static void open_with_checkpoint_at_6(struct rig *rig)
{
    rig_open(rig, 1, rig_settings(),
             (struct raft_start){
                 .state = {.term = {2}}, .base = {6}, .base_term = {2}, .config = rig_voters(3)});
}

static void restart_restores_log_terms_below_checkpoint(void **state)
{
    struct rig rig;
    struct raft_config config;
    (void)state;
    open_with_checkpoint_at_6(&rig);
    restore_entry(&rig, 3, 1);
    for (uint64_t i = 4; i <= 7; i++)
        restore_entry(&rig, i, 1);
    for (uint64_t i = 5; i <= 8; i++) /* A later leader overwrote entries 5 to 7. */
        restore_entry(&rig, i, 2);
    raft_finish_restore(rig.raft);
    rig_end_iteration(&rig);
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
static void reads_after_restart_wait_until_log_is_reapplied(void **state)
{
    struct rig rig;
    (void)state;
    for (uint64_t saved_commit = 7; saved_commit <= 8; saved_commit++) {
        open_with_checkpoint_at_6(&rig);
        restore_entry(&rig, 7, 2);
        restore_entry(&rig, 8, 2);
        raft_restore_hard_state(rig.raft,
                                &(struct raft_hard_state){.term = {2}, .commit = {saved_commit}});
        assert_false(rig_info(&rig).has_reapplied_log);
        raft_finish_restore(rig.raft);
        rig_end_iteration(&rig);
        assert_int_equal(rig.out.commit.v, saved_commit);
        assert_false(rig_info(&rig).has_reapplied_log);
        rig_apply_committed(&rig);
        assert_int_equal(rig_info(&rig).has_reapplied_log, saved_commit == 8);
        /* The new leader has committed nothing in its term yet. */
        rig_recv_append(&rig, 2, 3, 7, 2, TERMS(3), 7);
        rig_apply_committed(&rig);
        if (saved_commit == 7) {
            assert_false(rig_info(&rig).has_reapplied_log);
            rig_recv_append(&rig, 2, 3, 8, 3, NO_ENTRIES, 8);
            rig_apply_committed(&rig);
            assert_true(rig_info(&rig).has_reapplied_log);
        }
        rig_close(&rig);
    }
}

/* A replica with a corrupt log does not know what it had applied. It can be repaired and
 * elected before another leader has reported the commit index. */
static void repaired_replica_learns_commit_index_as_leader(void **state)
{
    struct rig rig;
    (void)state;
    rig_open(&rig, 1, rig_settings(), (struct raft_start){.config = rig_voters(3)});
    raft_mark_needs_repair(rig.raft);
    raft_finish_restore(rig.raft);
    rig_recv_append(&rig, 2, 2, 0, 0, TERMS(1, 2), 1);
    rig_complete_writes(&rig);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_APPEND,
                                     .from = {2},
                                     .term = {2},
                                     .index = {2},
                                     .log_term = {2},
                                     .commit = {1},
                                     .flags = RAFT_REPAIRED});
    rig_complete_writes(&rig);
    rig_apply_committed(&rig);
    assert_false(rig_info(&rig).needs_repair);
    assert_false(rig_info(&rig).has_reapplied_log);
    rig_become_ready_leader(&rig);
    assert_true(rig_info(&rig).has_reapplied_log);
    rig_close(&rig);
}

/* The commit index is written to disk once, when no more entries are arriving. */
static void commit_index_is_persisted_once_after_writes_stop(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1), 2);
    rig_complete_writes(&rig);
    rig_recv_append(&rig, 2, 1, 2, 1, NO_ENTRIES, 2);
    assert_false(rig.out.write_state);
    rig_tick_after(&rig, 100 * NS_PER_MS);
    assert_true(rig.out.write_state);
    assert_int_equal(rig.out.state.commit.v, 2);
    rig_complete_writes(&rig);
    rig_tick_after(&rig, 100 * NS_PER_MS);
    assert_false(rig.out.write_state);
    rig_close(&rig);
}

/* Entries before the checkpoint are kept only if they connect to it. A gap, a different
 * term or an early end makes the log start at the checkpoint. */
static void restart_drops_entries_not_connected_to_checkpoint(void **state)
{
    (void)state;
    for (int variant = 0; variant < 4; variant++) {
        struct rig rig;
        open_with_checkpoint_at_6(&rig);
        restore_entry(&rig, 2, 1);
        restore_entry(&rig, 3, 1);
        /* The entries after the gap do connect to the checkpoint. */
        if (variant == 1) restore_entry(&rig, 5, 2);
        if (variant == 1) restore_entry(&rig, 6, 2);
        for (uint64_t i = 4; i <= 6 && variant == 2; i++)
            restore_entry(&rig, i, 1);
        if (variant == 3)
            raft_restore_snapshot_record(rig.raft, (struct log_index){6}, (struct term){2}, true);
        if (variant != 2) restore_entry(&rig, 7, 2);
        raft_finish_restore(rig.raft);
        rig_end_iteration(&rig);
        assert_int_equal(rig_info(&rig).base.v, variant == 1 ? 5 : 6);
        assert_int_equal(rig_info(&rig).last.v, variant == 2 ? 6 : 7);
        assert_false(rig_info(&rig).needs_repair);
        rig_close(&rig);
    }
}

static void log_with_gap_needs_repair(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_restore_entries(&rig, TERMS(1, 1));
    raft_restore_entry(rig.raft, &(struct raft_entry){{5}, {1}, RAFT_COMMAND, BYTES_OF("x"), NULL});
    rig_end_iteration(&rig);
    assert_true(rig_info(&rig).needs_repair);
    assert_true(rig.out.write_state);
    assert_int_equal(rig.out.state.trust, RAFT_TRUST_CORRUPT);
    rig_close(&rig);
}

static void saved_state_counts_only_after_a_gap_is_filled(void **state)
{
    (void)state;
    for (int is_filled = 0; is_filled < 2; is_filled++) {
        for (int has_ended = 0; has_ended < 2; has_ended++) {
            const struct raft_hard_state saved = {
                .term = {1}, .trust = has_ended ? RAFT_TRUST_INTACT : RAFT_TRUST_CORRUPT};
            struct rig rig;
            rig_open_voter(&rig, 1, 3);
            restore_entry(&rig, 1, 1);
            restore_entry(&rig, 3, 1);
            if (is_filled) restore_entry(&rig, 2, 1);
            raft_restore_hard_state(rig.raft, &saved);
            assert_int_equal(rig_info(&rig).needs_repair, !(is_filled && has_ended));
            rig_close(&rig);
        }
    }
}

/* The leader's terms are 1, 3, 3. The record that had replaced the second entry is lost. */
static void corrupt_log_is_compared_term_by_term(void **state)
{
    struct rig rig;
    struct raft_entry second;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_restore_entries(&rig, TERMS(1, 2, 3));
    raft_mark_needs_repair(rig.raft);
    rig_recv_append(&rig, 2, 3, 3, 3, NO_ENTRIES, 3);
    assert_int_equal(rig_info(&rig).commit.v, 0);
    const struct raft_msg *reply = rig_last_sent(&rig, RAFT_APPEND_REPLY, 2);
    assert_true(reply->flags & RAFT_REJECT);
    assert_int_equal(reply->commit.v, 1); /* The hint. */

    rig_recv_append(&rig, 2, 3, 1, 1, TERMS(3, 3), 3);
    assert_int_equal(rig_info(&rig).commit.v, 3);
    assert_true(raft_entry_at(rig.raft, (struct log_index){2}, &second));
    assert_int_equal(second.term.v, 3);
    rig_close(&rig);
}

/* One start could not read the records of term 3, and saved its need for a repair in term 0. */
static void repair_survives_the_return_of_unreadable_records(void **state)
{
    struct rig rig;
    (void)state;
    rig_open(&rig, 1, rig_settings(), (struct raft_start){.config = rig_voters(3)});
    raft_restore_hard_state(rig.raft, &(struct raft_hard_state){.term = {3}, .vote = {2}});
    raft_restore_hard_state(rig.raft, &(struct raft_hard_state){.trust = RAFT_TRUST_CORRUPT});
    raft_finish_restore(rig.raft);
    assert_true(rig_info(&rig).needs_repair);
    assert_int_equal(rig_info(&rig).term.v, 3);
    rig_close(&rig);
}

static void decreasing_term_needs_repair(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_restore_entries(&rig, TERMS(1, 3, 2));
    assert_true(rig_info(&rig).needs_repair);
    assert_int_equal(rig_info(&rig).last.v, 2);
    rig_close(&rig);
}

static void restored_hard_state_implies_lease_promise(void **state)
{
    struct rig rig;
    (void)state;
    rig_open(&rig, 1, rig_settings(), (struct raft_start){.config = rig_voters(3)});
    raft_restore_hard_state(rig.raft, &(struct raft_hard_state){.term = {4}, .vote = {2}});
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE, .from = {3}, .term = {5}});
    assert_null(rig_last_sent(&rig, RAFT_VOTE_REPLY, 3));
    assert_int_equal(rig_info(&rig).term.v, 4);
    raft_restore_snapshot_record(rig.raft, (struct log_index){7}, (struct term){4}, true);
    /* The log's base is past the store's checkpoint. */
    assert_true(rig_info(&rig).needs_repair);
    rig_close(&rig);
}

static void R75_R76_R94_truncation_restores_previous_config(void **state)
{
    struct rig rig;
    struct raft_config four = rig_voters(4), five = rig_voters(5), at;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_config(&rig, 2, 1, 0, 0, &four, 0);
    assert_int_equal(rig_info(&rig).config.n_voters, 4);
    rig_recv_config(&rig, 2, 1, 1, 1, &five, 1);
    assert_int_equal(rig_info(&rig).config.n_voters, 5);
    assert_false(rig_info(&rig).config_committed);
    /* Truncation restores the previous configuration. */
    rig_recv_append(&rig, 3, 2, 1, 1, TERMS(2), 1);
    assert_int_equal(rig_info(&rig).config.n_voters, 4);
    assert_true(rig_info(&rig).config_committed);
    rig_recv_config(&rig, 3, 2, 2, 2, &five, 2);
    rig_apply_committed(&rig);
    rig_step(&rig, (struct raft_event){.kind = RAFT_COMPACT, .index = {2}});
    assert_true(raft_config_at(rig.raft, (struct log_index){2}, &at));
    assert_int_equal(at.n_voters, 4);
    assert_false(raft_config_at(rig.raft, (struct log_index){1}, &at));
    /* Truncation restores the configuration at the base. */
    rig_recv_append(&rig, 2, 3, 2, 2, TERMS(3), 2);
    assert_int_equal(rig_info(&rig).config.n_voters, 4);
    rig_close(&rig);
}

static void R75_snapshot_installs_config_and_retains_newer_one(void **state)
{
    (void)state;
    for (int mutant = 0; mutant < 2; mutant++) {
        struct rig rig;
        struct raft_settings s = rig_settings();
        struct raft_config four = rig_voters(4), five = rig_voters(5);
        s.mutant = mutant == 1 ? "snapshot_drops_config" : NULL;
        rig_open(&rig, 1, s, (struct raft_start){.config = rig_voters(3)});
        rig_recv_append(&rig, 2, 1, 0, 0, NO_ENTRIES, 0);
        rig_step(&rig,
                 (struct raft_event){
                     .kind = RAFT_SNAPSHOT_INSTALLED, .index = {5}, .term = {1}, .config = &four});
        assert_int_equal(rig_info(&rig).config.n_voters, mutant == 1 ? 3 : 4);
        rig_recv_config(&rig, 2, 1, 5, 1, &five, 5);
        rig_recv_append(&rig, 2, 1, 6, 1, TERMS(1), 5);
        rig_recv_append(&rig, 2, 1, 7, 1, NO_ENTRIES, 5);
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
static void R78_snapshot_during_pending_writes_leaves_no_gap(void **state)
{
    struct rig rig;
    const struct raft_config config = rig_voters(3);
    struct raft_event installed = {
        .kind = RAFT_SNAPSHOT_INSTALLED, .index = {9}, .term = {2}, .config = &config};
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1, 1, 1, 1), 1);
    rig_apply_committed(&rig);
    const uint64_t first = rig.out.write_seq;
    rig_recv(&rig,
             (struct raft_msg){
                 .kind = RAFT_SNAPSHOT, .from = {3}, .term = {2}, .index = {9}, .log_term = {2}});
    rig_recv_append(&rig, 3, 2, 2, 1, TERMS(2, 2), 1); /* Truncates entries 3 to 5. */
    assert_int_equal(rig_info(&rig).last.v, 4);
    assert_int_equal(rig.out.append_from.v, 3);
    const uint64_t second = rig.out.write_seq;
    rig_step(&rig, installed);
    assert_int_equal(rig_info(&rig).last.v, 9);
    assert_int_equal(rig_info(&rig).base.v, 9);
    assert_int_equal(rig_info(&rig).durable.v, 9);
    rig_recv_append(&rig, 3, 2, 9, 2, TERMS(2, 2, 2), 9);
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
    rig_recv_append(&rig, 3, 2, 12, 2, TERMS(2), 12);
    assert_int_equal(rig.out.append_from.v, 13);
    assert_int_equal(rig_last_sent(&rig, RAFT_APPEND_REPLY, 3)->index.v, 13);
    rig_close(&rig);
}

static void R77_R78_stale_or_repeated_snapshot_is_ignored(void **state)
{
    struct rig rig;
    const struct raft_config config = rig_voters(3);
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 4, 0, 0, TERMS(1, 2, 2), 3);
    rig_apply_committed(&rig);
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
    rig_complete_writes(&rig); /* Complete the writes of entries that the snapshot replaced. */
    assert_int_equal(rig_info(&rig).durable.v, 9);
    rig_close(&rig);
}

/* --- repair --- */

static void R102_R103_corrupt_replica_neither_votes_nor_campaigns(void **state)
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
        const struct raft_msg *reply = rig_last_sent(&rig, RAFT_VOTE_REPLY, 2);
        assert_int_equal(reply->flags, RAFT_REJECT | RAFT_NEEDS_REPAIR);
        rig_close(&rig);
    }
}

static void ack_needing_repair(struct rig *rig, uint32_t from, uint64_t match, uint64_t round)
{
    rig_recv(rig, (struct raft_msg){.kind = RAFT_APPEND_REPLY,
                                    .flags = RAFT_NEEDS_REPAIR,
                                    .from = {from},
                                    .term = rig->raft->state.term,
                                    .index = {match},
                                    .round = round});
}

/* The mutant counts the replies of a follower that needs repair. */
static void R102_follower_is_excluded_from_quorum_until_repaired(void **state)
{
    (void)state;
    for (int mutant = 0; mutant < 2; mutant++) {
        struct rig rig;
        struct raft_settings s = rig_settings();
        s.mutant = mutant == 1 ? "doubtful_counts" : NULL;
        rig_open(&rig, 1, s, (struct raft_start){.config = rig_voters(3)});
        rig_become_ready_leader(&rig);
        ack_needing_repair(&rig, 2, 0, rig.raft->read.round);
        rig_recv(&rig, (struct raft_msg){.kind = RAFT_SNAPSHOT_REPLY, .from = {2}, .term = {1}});
        /* Only an append reply can end the repair; a snapshot reply cannot. */
        assert_true(rig_peer(&rig, 2).needs_repair);
        rig_propose(&rig, "a");
        rig_end_iteration(&rig);
        rig_complete_writes(&rig);
        const uint64_t round = raft_request_read(rig.raft, RAFT_READ_ROUND, rig.now);
        rig_end_iteration(&rig);
        ack_needing_repair(&rig, 2, 2, round);
        assert_int_equal(rig.out.commit.v, mutant == 1 ? 2 : 1);
        assert_int_equal(rig.out.confirmed_round >= round, mutant == 1);
        /* The leader does not end the repair before server 3 replies to a later round. */
        assert_null(rig_last_sent(&rig, RAFT_APPEND, 2));
        rig_recv_ack(&rig, 3, 1);
        const struct raft_msg *m = rig_last_sent(&rig, RAFT_APPEND, 2);
        assert_non_null(m);
        assert_true(m->flags & RAFT_REPAIRED);
        assert_int_equal(rig.out.commit.v, mutant == 1 ? 2 : 1);
        rig_recv_ack(&rig, 2, 2); /* This reply no longer has RAFT_NEEDS_REPAIR. */
        assert_false(rig_peer(&rig, 2).needs_repair);
        assert_int_equal(rig.out.commit.v, 2);
        rig_close(&rig);
    }
}

/* A replica that rejoins with its saved term and vote is cleared without replies from the
 * other voters. This allows the replica to replace a dead third server. */
static void rejoin_with_hard_state_needs_no_other_voter(void **state)
{
    struct rig rig;
    struct raft_hard_state restored;
    (void)state;
    rig_open(&rig, 2, rig_settings(), (struct raft_start){.now = {1}});
    raft_restore_for_rejoin(rig.raft, &(struct raft_hard_state){.term = {4}, .vote = {3}});
    raft_finish_restore(rig.raft);
    assert_true(raft_get_hard_state(rig.raft, &restored));
    assert_int_equal(restored.vote.v, 3);
    assert_int_equal(restored.term.v, 4);
    rig_close(&rig);

    rig_open(&rig, 1, rig_settings(), (struct raft_start){.config = rig_voters(3)});
    rig_become_ready_leader(&rig);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_APPEND_REPLY,
                                     .flags = RAFT_NEEDS_REPAIR | RAFT_HAS_HARD_STATE,
                                     .from = {2},
                                     .term = rig.raft->state.term,
                                     .index = {1},
                                     .round = rig.raft->read.round});
    assert_true(rig_last_sent(&rig, RAFT_APPEND, 2)->flags & RAFT_REPAIRED);
    rig_close(&rig);
}

/* Server 3 is dead, and learner 4, which may have forgotten a vote, is to replace it. */
static void repair_of_learner_needs_only_a_quorum(void **state)
{
    struct rig rig;
    struct raft_config config = rig_voters(3);
    (void)state;
    config.learners[config.n_learners++].v = 4;
    rig_open(&rig, 1, rig_settings(), (struct raft_start){.config = config});
    rig_become_ready_leader(&rig);
    ack_needing_repair(&rig, 4, 1, rig.raft->read.round);
    ack_needing_repair(&rig, 4, 1, rig.raft->read.round);
    const struct raft_msg *m = rig_last_sent(&rig, RAFT_APPEND, 4);
    assert_true(m == NULL || !(m->flags & RAFT_REPAIRED));
    rig_recv_ack(&rig, 2, 1);
    m = rig_last_sent(&rig, RAFT_APPEND, 4);
    assert_true(m != NULL && (m->flags & RAFT_REPAIRED));
    rig_close(&rig);
}

/* The follower restarts again, and loses more data, before its first repair has
 * finished. */
static void R102_repair_starts_over_after_follower_restart(void **state)
{
    (void)state;
    struct rig rig;
    rig_open(&rig, 1, rig_settings(), (struct raft_start){.config = rig_voters(3)});
    rig_become_ready_leader(&rig);
    rig_propose(&rig, "a");
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    ack_needing_repair(&rig, 2, 0, rig.raft->read.round);
    rig_end_iteration(&rig);
    ack_needing_repair(&rig, 2, 2, rig.raft->read.round);
    rig_recv_ack(&rig, 3, 1);
    assert_true(rig_last_sent(&rig, RAFT_APPEND, 2)->flags & RAFT_REPAIRED);
    assert_int_equal(rig_peer(&rig, 2).match.v, 2);

    rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_LOST, .peer = {2}});
    rig_end_iteration(&rig);
    assert_true(rig_peer(&rig, 2).needs_repair);
    /* The match index of the previous incarnation is discarded. */
    assert_int_equal(rig_peer(&rig, 2).match.v, 0);
    ack_needing_repair(&rig, 2, 2, rig.raft->read.round);
    rig_end_iteration(&rig);
    /* The repair must not end before a new round is confirmed. */
    for (uint32_t i = 0; i < rig.out.n_msgs; i++)
        if (rig.out.msgs[i].to.v == 2) assert_false(rig.out.msgs[i].flags & RAFT_REPAIRED);
    rig_recv_ack(&rig, 3, 2);
    assert_true(rig_last_sent(&rig, RAFT_APPEND, 2)->flags & RAFT_REPAIRED);
    rig_close(&rig);
}

static void R102_repair_ends_only_with_matching_append(void **state)
{
    struct rig rig;
    struct raft_msg repaired_append = {.kind = RAFT_APPEND,
                                       .flags = RAFT_REPAIRED,
                                       .from = {2},
                                       .term = {2},
                                       .index = {5},
                                       .log_term = {2}};
    (void)state;
    rig_open(&rig, 1, rig_settings(),
             (struct raft_start){.state = {.term = {2}, .trust = RAFT_TRUST_CORRUPT},
                                 .config = rig_voters(3)});
    rig_restore_entries(&rig, TERMS(2, 2));
    rig_recv(&rig, repaired_append);
    assert_true(rig_info(&rig).needs_repair);
    assert_true(rig_last_sent(&rig, RAFT_APPEND_REPLY, 2)->flags & RAFT_NEEDS_REPAIR);
    repaired_append.index.v = 2;
    rig_recv(&rig, repaired_append);
    assert_false(rig_info(&rig).needs_repair);
    assert_true(rig.out.write_state);
    assert_int_equal(rig.out.state.trust, RAFT_TRUST_INTACT);
    const struct raft_msg *reply = rig_last_sent(&rig, RAFT_APPEND_REPLY, 2);
    assert_false(reply->flags & RAFT_NEEDS_REPAIR);
    /* The reply waits until the new state is durable. */
    assert_int_equal(reply->after_write_seq, rig.out.write_seq);
    rig_close(&rig);
}

static struct raft_msg rejection_sent_now(const struct rig *rig, uint32_t from, uint64_t prev,
                                          uint64_t hint)
{
    struct raft_msg m = rig_make_rejection(rig, from, prev, hint, 1);
    m.sent_ns = rig->now.ns;
    return m;
}

/* R97: a follower rejects entries that it acknowledged in this term. The follower's disk
 * must therefore be older than the acknowledgement. */
static void R97_leader_detects_follower_that_lost_acked_entries(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    rig_propose(&rig, "a");
    rig_propose(&rig, "b");
    rig_end_iteration(&rig);
    rig_recv_ack(&rig, 2, 3);
    /* This rejection was sent before the acknowledgement. */
    struct raft_msg stale = rejection_sent_now(&rig, 2, 3, 1);
    rig_recv(&rig, stale);
    assert_false(rig_peer(&rig, 2).needs_repair);
    rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_LOST, .peer = {2}});
    rig_tick_after(&rig, 100 * NS_PER_MS);
    rig_recv(&rig, stale);
    assert_false(rig_peer(&rig, 2).needs_repair);
    /* The follower still has all entries that it acknowledged. */
    rig_recv(&rig, rejection_sent_now(&rig, 2, 5, 3));
    assert_false(rig_peer(&rig, 2).needs_repair);
    assert_int_equal(rig_info(&rig).n_data_losses_detected, 0);

    rig_recv(&rig, rejection_sent_now(&rig, 2, 3, 1));
    assert_true(rig_peer(&rig, 2).needs_repair);
    assert_true(rig_peer(&rig, 2).data_loss_detected);
    assert_int_equal(rig_peer(&rig, 2).match.v, 0);
    assert_int_equal(rig_info(&rig).n_data_losses_detected, 1);
    assert_int_equal(rig.out.peer_with_data_loss.v, 2);
    const struct raft_msg *m = rig_last_sent(&rig, RAFT_APPEND, 2);
    assert_non_null(m);
    assert_int_equal(m->flags & (RAFT_NEEDS_REPAIR | RAFT_REPAIRED), RAFT_NEEDS_REPAIR);
    rig_end_iteration(&rig);
    assert_int_equal(rig.out.peer_with_data_loss.v, 0); /* The data loss is reported only once. */

    /* The follower does not know yet that it needs repair. The follower's
     * acknowledgements neither count nor end the repair. */
    rig.now.ns += NS_PER_MS;
    rig_recv_ack(&rig, 2, 3);
    rig_recv_ack(&rig, 3, 1);
    assert_true(rig_peer(&rig, 2).needs_repair);
    /* The leader has nothing new for server 3. */
    assert_null(rig_last_sent(&rig, RAFT_APPEND, 3));
    assert_int_equal(rig.out.commit.v, 1);
    rig_complete_writes(&rig);
    /* The leader and a replica that needs repair are not a quorum. */
    assert_int_equal(rig.out.commit.v, 1);
    ack_needing_repair(&rig, 2, 3, rig.raft->read.round);
    assert_true(rig_peer(&rig, 2).needs_repair);
    assert_false(rig_peer(&rig, 2).data_loss_detected);
    rig.now.ns += NS_PER_MS;
    /* Server 3 has now replied again, and server 2 has all entries. */
    rig_recv_ack(&rig, 3, 1);
    rig_end_iteration(&rig);
    assert_int_equal(rig.raft->peers[0].repair, RAFT_REPAIR_FINISHING);
    rig_recv_ack(&rig, 2, 3);
    assert_false(rig_peer(&rig, 2).needs_repair);
    assert_int_equal(rig.out.commit.v, 3);
    rig_close(&rig);
}

static void R97_follower_needs_repair_when_leader_reports_loss(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1), 0);
    rig_complete_writes(&rig);
    const struct raft_msg loss_report = {.kind = RAFT_APPEND,
                                         .flags = RAFT_NEEDS_REPAIR,
                                         .from = {2},
                                         .term = {1},
                                         .index = {9},
                                         .log_term = {1}};
    rig_recv(&rig, loss_report);
    assert_true(rig_info(&rig).needs_repair);
    assert_true(rig.out.write_state);
    assert_int_equal(rig.out.state.trust, RAFT_TRUST_CORRUPT);
    const struct raft_msg *reply = rig_last_sent(&rig, RAFT_APPEND_REPLY, 2);
    assert_int_equal(reply->flags & (RAFT_REJECT | RAFT_NEEDS_REPAIR),
                     RAFT_REJECT | RAFT_NEEDS_REPAIR);
    /* The reply waits for the disk, so that a crash cannot lose the need for repair. */
    assert_int_equal(reply->after_write_seq, rig.out.write_seq);
    rig_recv(&rig, loss_report);
    assert_false(rig.out.write_state); /* The state is written only once. */
    rig_tick_after(&rig, 5 * NS_PER_SEC);
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    rig_recv(&rig, (struct raft_msg){
                       .kind = RAFT_VOTE, .from = {3}, .term = {2}, .index = {9}, .log_term = {1}});
    assert_true(rig_last_sent(&rig, RAFT_VOTE_REPLY, 3)->flags & RAFT_REJECT);
    rig_close(&rig);
}

/* A delayed reply from before the follower lost its data must not end the repair. */
static void reply_from_before_data_loss_does_not_end_repair(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    rig_propose(&rig, "a");
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    const struct raft_msg old = {.kind = RAFT_APPEND_REPLY,
                                 .from = {2},
                                 .term = {1},
                                 .index = {2},
                                 .round = rig.raft->read.round,
                                 .sent_ns = rig.now.ns};
    rig.now.ns += NS_PER_MS;
    /* The follower has restarted without entry 2. */
    ack_needing_repair(&rig, 2, 0, rig.raft->read.round);
    rig_recv(&rig, old);
    assert_true(rig_peer(&rig, 2).needs_repair);
    assert_int_equal(rig.out.commit.v, 1);
    rig_recv_ack(&rig, 3, 1);
    /* The old reply is also ignored in the last phase of the repair. */
    rig_recv(&rig, old);
    assert_true(rig_peer(&rig, 2).needs_repair);
    assert_int_equal(rig.out.commit.v, 1);
    rig_close(&rig);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(R72_follower_declines_old_snapshot_and_reports_index),
        cmocka_unit_test(R74_restart_does_not_restore_overwritten_entries),
        cmocka_unit_test(restart_restores_log_terms_below_checkpoint),
        cmocka_unit_test(reads_after_restart_wait_until_log_is_reapplied),
        cmocka_unit_test(repaired_replica_learns_commit_index_as_leader),
        cmocka_unit_test(commit_index_is_persisted_once_after_writes_stop),
        cmocka_unit_test(restart_drops_entries_not_connected_to_checkpoint),
        cmocka_unit_test(log_with_gap_needs_repair),
        cmocka_unit_test(corrupt_log_is_compared_term_by_term),
        cmocka_unit_test(repair_survives_the_return_of_unreadable_records),
        cmocka_unit_test(decreasing_term_needs_repair),
        cmocka_unit_test(saved_state_counts_only_after_a_gap_is_filled),
        cmocka_unit_test(restored_hard_state_implies_lease_promise),
        cmocka_unit_test(R75_R76_R94_truncation_restores_previous_config),
        cmocka_unit_test(R75_snapshot_installs_config_and_retains_newer_one),
        cmocka_unit_test(R78_snapshot_during_pending_writes_leaves_no_gap),
        cmocka_unit_test(R77_R78_stale_or_repeated_snapshot_is_ignored),
        cmocka_unit_test(R102_R103_corrupt_replica_neither_votes_nor_campaigns),
        cmocka_unit_test(R102_follower_is_excluded_from_quorum_until_repaired),
        cmocka_unit_test(rejoin_with_hard_state_needs_no_other_voter),
        cmocka_unit_test(repair_of_learner_needs_only_a_quorum),
        cmocka_unit_test(R102_repair_starts_over_after_follower_restart),
        cmocka_unit_test(R102_repair_ends_only_with_matching_append),
        cmocka_unit_test(R97_leader_detects_follower_that_lost_acked_entries),
        cmocka_unit_test(R97_follower_needs_repair_when_leader_reports_loss),
        cmocka_unit_test(reply_from_before_data_loss_does_not_end_repair),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
