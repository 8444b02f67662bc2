/* SPDX-License-Identifier: Apache-2.0 */
/* Tests Raft membership changes on a single core (see rig.h). R numbers are scenarios in
 * tests/scenarios.md. */
#include "rig.h"

static void change_config(struct rig *rig, struct raft_config config)
{
    rig_step(rig, (struct raft_event){.kind = RAFT_CONFIG_CHANGE, .config = &config});
}

static void R85_config_change_requires_commit_in_own_term(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_elect(&rig);
    change_config(&rig, rig_voters(4));
    assert_int_equal(rig_info(&rig).last.v, 1);
    rig_recv_ack(&rig, 2, 1);
    change_config(&rig, rig_voters(4));
    assert_int_equal(rig_info(&rig).last.v, 2);
    rig_close(&rig);
}

static void R86_only_one_config_change_runs_at_a_time(void **state)
{
    struct rig rig;
    struct raft_config with_learner = rig_voters(3), bad = rig_voters(3);
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    with_learner.learners[with_learner.n_learners++].v = 4;
    change_config(&rig, with_learner); /* Adding a learner needs no joint consensus. */
    assert_false(rig_info(&rig).joint);
    assert_int_equal(rig_info(&rig).config_index.v, 2);
    change_config(&rig, rig_voters(3));
    assert_int_equal(rig_info(&rig).last.v, 2);
    rig_complete_writes(&rig);
    rig_recv_ack(&rig, 2, 2);
    change_config(&rig, with_learner); /* This is already the configuration. */
    bad.learners[bad.n_learners++].v = 2;
    change_config(&rig, bad); /* A server cannot be both voter and learner. */
    change_config(&rig, (struct raft_config){0});
    assert_int_equal(rig_info(&rig).last.v, 2);
    change_config(&rig, rig_voters(3));
    assert_int_equal(rig_info(&rig).last.v, 3);
    assert_int_equal(rig_count_sent(&rig, RAFT_APPEND), 2);
    rig_close(&rig);
}

static void R87_new_leader_finishes_joint_consensus(void **state)
{
    struct rig rig;
    struct raft_config joint = rig_voters(4);
    (void)state;
    for (uint8_t i = 0; i < 3; i++)
        joint.old[joint.n_old++] = joint.voters[i];
    rig_open_voter(&rig, 1, 3);
    rig_recv_config(&rig, 2, 1, 0, 0, &joint, 0);
    rig_complete_writes(&rig);
    rig_elect(&rig);
    assert_true(rig_info(&rig).joint);
    rig_recv_ack(&rig, 2, 2);
    /* Two of the four new voters are not a majority. */
    assert_true(rig_info(&rig).joint);
    rig_recv_ack(&rig, 4, 2);
    assert_int_equal(rig.out.commit.v, 2);
    assert_false(rig_info(&rig).joint);
    assert_int_equal(rig_info(&rig).config.n_voters, 4);
    assert_int_equal(rig_info(&rig).config_index.v, 3);
    rig_close(&rig);
}

static void R96_smaller_quorum_commits_pending_entries(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    change_config(&rig, rig_voters(1));
    rig_complete_writes(&rig);
    rig_recv_ack(&rig, 2, 2); /* The joint configuration now has both majorities. */
    assert_false(rig_info(&rig).joint);
    rig_propose(&rig, "a");
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    assert_int_equal(rig.out.commit.v, 4);
    rig_close(&rig);
}

static void invalid_configs_fail_to_decode(void **state)
{
    struct mem mem = mem_for_test();
    const struct raft_config bad[] = {
        {.voters = {{1}, {1}}, .n_voters = 2},
        {.voters = {{0}}, .n_voters = 1},
        {.voters = {{1}}, .n_voters = 1, .learners = {{1}}, .n_learners = 1},
        {.old = {{1}}, .n_old = 1},
    };
    struct raft_config out, many = {0};
    struct raft_hard_state s;
    (void)state;
    for (uint32_t i = 0; i <= sizeof bad / sizeof bad[0]; i++) {
        struct buf bytes = buf_new(&mem);
        many.n_learners = 0;
        for (uint32_t v = 0; v < RAFT_PEERS_MAX - 8; v++)
            many.learners[many.n_learners++].v = 101 + v;
        for (uint16_t v = 0; v < 9; v++) {
            many.voters[v].v = 1 + v;
            many.old[v].v = 11 + v;
        }
        many.n_voters = many.n_old = 9;
        raft_config_encode(&bytes, i < sizeof bad / sizeof bad[0] ? &bad[i] : &many);
        assert_false(raft_config_decode(buf_bytes(&bytes), &out));
        buf_free(&bytes);
    }
    assert_false(raft_hard_state_decode(BYTES_OF("\x01\x02\x02\0\0\0\0\0\0\0\0"), &s));
    assert_false(raft_hard_state_decode(BYTES_OF("\x01\x02\x04\0\0\0\0\0\0\0\0"), &s));
    assert_true(raft_hard_state_decode(BYTES_OF("\x01\x02\x01\0\0\0\0\0\0\0\0"), &s));
    assert_true(s.trust == RAFT_TRUST_CORRUPT && s.term.v == 1 && s.vote.v == 2);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(R85_config_change_requires_commit_in_own_term),
        cmocka_unit_test(R86_only_one_config_change_runs_at_a_time),
        cmocka_unit_test(R87_new_leader_finishes_joint_consensus),
        cmocka_unit_test(R96_smaller_quorum_commits_pending_entries),
        cmocka_unit_test(invalid_configs_fail_to_decode),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
