/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the log of a replica that has lost its checkpoint, on a single Raft core (see rig.h). */
#include "replication/raft/detached_log.h"

#include "rig.h"

static const struct raft_hard_state leader_state = {.term = {3}, .vote = {1}, .commit = {10}};

static void restore_entry(struct rig *rig, uint64_t index, uint64_t term)
{
    raft_restore_entry(rig->raft,
                       &(struct raft_entry){{index}, {term}, RAFT_COMMAND, BYTES_OF("x"), NULL});
}

static void begin_recovery(struct rig *rig, struct raft_hard_state state)
{
    rig_open(rig, 1, rig_settings(), (struct raft_start){0});
    raft_begin_detached_log(rig->raft);
    raft_restore_hard_state(rig->raft, &state);
}

static void end_recovery(struct rig *rig)
{
    raft_mark_needs_repair(rig->raft);
    raft_verify_detached_log(rig->raft);
    raft_finish_restore(rig->raft);
    rig_end_iteration(rig);
}

/* Restores the entries 11 and 12 of term 2, and entry 13 of term 3. */
static void open_detached(struct rig *rig)
{
    begin_recovery(rig, leader_state);
    restore_entry(rig, 11, 2);
    restore_entry(rig, 12, 2);
    restore_entry(rig, 13, 3);
    end_recovery(rig);
}

static bool attach(struct rig *rig, uint64_t index, uint64_t term, uint64_t last_term,
                   bool is_committed)
{
    return raft_attach_log(
        rig->raft,
        &(struct raft_anchor){{index}, {term}, {last_term}, is_committed, rig_voters(1)});
}

static void anchor_must_be_a_committed_entry_of_the_log(void **state)
{
    struct rig rig;
    (void)state;
    open_detached(&rig);
    assert_false(attach(&rig, 9, 1, 1, true));
    assert_false(attach(&rig, 12, 2, 2, false));
    assert_false(attach(&rig, 14, term_of_epoch(1).v, term_of_epoch(1).v, true));
    assert_false(attach(&rig, 10, 1, 1, false));
    assert_false(attach(&rig, 10, 1, term_of_epoch(1).v, true));
    assert_int_equal(rig_info(&rig).last.v, 0);
    assert_true(attach(&rig, 10, 1, 2, false));
    rig_tick_after(&rig, 1);
    assert_int_equal(rig_info(&rig).role, RAFT_LEADER);
    assert_int_equal(rig_info(&rig).term.v, 4);
    assert_int_equal(rig_info(&rig).last.v, 14);
    rig_close(&rig);
}

static void anchor_after_the_log_replaces_the_log(void **state)
{
    struct rig rig;
    (void)state;
    open_detached(&rig);
    assert_true(attach(&rig, 20, 5, 5, true));
    assert_int_equal(rig_info(&rig).base.v, 20);
    assert_int_equal(rig_info(&rig).last.v, 20);
    assert_int_equal(rig_info(&rig).term.v, 5);
    rig_close(&rig);
}

static void disk_shows_the_need_for_repair_only_after_a_drop(void **state)
{
    struct rig rig;
    (void)state;
    open_detached(&rig);
    assert_int_equal(rig.out.state.trust, RAFT_TRUST_INTACT);
    assert_int_equal(rig.out.state.commit.v, 10);
    rig_recv_append(&rig, 2, 5, 20, 5, NO_ENTRIES, 20);
    assert_int_equal(rig.out.n_msgs, 0);
    assert_int_equal(raft_detached_leader(rig.raft).v, 2);
    raft_drop_detached_log(rig.raft);
    rig_end_iteration(&rig);
    assert_true(rig.out.write_state);
    assert_int_equal(rig.out.state.trust, RAFT_TRUST_CORRUPT);
    rig_close(&rig);
}

static void log_that_may_lack_entries_is_dropped(void **state)
{
    struct rig rig;
    (void)state;
    begin_recovery(&rig, leader_state);
    restore_entry(&rig, 11, 2);
    restore_entry(&rig, 13, 3);
    end_recovery(&rig);
    assert_int_equal(raft_detached_base(rig.raft).v, 0);
    rig_close(&rig);

    begin_recovery(&rig, (struct raft_hard_state){.term = {3}, .trust = RAFT_TRUST_CORRUPT});
    restore_entry(&rig, 11, 2);
    end_recovery(&rig);
    assert_int_equal(raft_detached_base(rig.raft).v, 0);
    rig_close(&rig);
}

static void log_without_entries_ends_at_the_saved_commit_index(void **state)
{
    struct rig rig;
    (void)state;
    begin_recovery(&rig, leader_state);
    end_recovery(&rig);
    assert_false(attach(&rig, 9, 3, 3, true));
    assert_true(attach(&rig, 10, 3, 3, true));
    rig_close(&rig);
}

static void leader_keeps_its_last_entry_until_the_commit_index_is_durable(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    const struct log_index last = rig_info(&rig).last;
    const struct log_index next = rig_propose(&rig, "x");
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    rig_recv_ack(&rig, 2, next.v);
    assert_int_equal(raft_releasable_index(rig.raft, next).v, last.v);
    rig_tick_after(&rig, rig_settings().heartbeat_ns);
    assert_int_equal(raft_releasable_index(rig.raft, next).v, last.v);
    rig_complete_writes(&rig);
    assert_int_equal(raft_releasable_index(rig.raft, next).v, next.v);
    rig_close(&rig);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(anchor_must_be_a_committed_entry_of_the_log),
        cmocka_unit_test(anchor_after_the_log_replaces_the_log),
        cmocka_unit_test(disk_shows_the_need_for_repair_only_after_a_drop),
        cmocka_unit_test(log_that_may_lack_entries_is_dropped),
        cmocka_unit_test(log_without_entries_ends_at_the_saved_commit_index),
        cmocka_unit_test(leader_keeps_its_last_entry_until_the_commit_index_is_durable),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
