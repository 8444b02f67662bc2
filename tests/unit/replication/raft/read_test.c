/* SPDX-License-Identifier: Apache-2.0 */
/* Tests linearizable reads (ReadIndex), follower reads and leases on a single Raft core
 * (see rig.h). A read round is a numbered round of heartbeats that confirms leadership.
 * Ids such as R53 are scenarios in tests/scenarios.md. A "mutant" is a
 * deliberate bug that a bug_ setting enables. */
#include "rig.h"

/* The mutant assigns a read to a round that has already started. */
static void R53_reply_to_older_round_does_not_confirm_read(void **state)
{
    (void)state;
    for (int mutant = 0; mutant < 2; mutant++) {
        struct rig rig;
        struct raft_settings s = rig_settings();
        s.mutant = mutant == 1 ? "stale_read_round" : NULL;
        rig_open(&rig, 1, s, (struct raft_start){.config = rig_voters(3)});
        rig_become_ready_leader(&rig);
        rig_tick_after(&rig, 100 * NS_PER_MS);
        const struct raft_msg old = {.kind = RAFT_APPEND_REPLY,
                                     .from = {2},
                                     .term = {1},
                                     .index = {1},
                                     .round = rig.raft->read.round};
        const uint64_t round = raft_request_read(rig.raft, RAFT_READ_ROUND, rig.now);
        rig_end_iteration(&rig);
        rig_recv(&rig, old); /* This reply was sent before the read arrived. */
        assert_int_equal(rig.out.confirmed_round >= round, mutant == 1);
        rig_recv_ack(&rig, 2, 1);
        assert_true(rig.out.confirmed_round >= round);
        rig_close(&rig);
    }
}

static void R51_partitioned_leader_never_confirms_read(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 5);
    rig_become_ready_leader(&rig);
    const uint64_t round = raft_request_read(rig.raft, RAFT_READ_ROUND, rig.now);
    rig_end_iteration(&rig);
    rig_recv_ack(&rig, 2, 1); /* Two of five voters are not a majority. */
    assert_true(rig.out.confirmed_round < round);
    rig_tick_after(&rig, NS_PER_SEC);
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    assert_int_equal(rig.out.confirmed_round, 0);
    rig_close(&rig);
}

static void R55_R62_follower_batches_reads_into_one_read_index(void **state)
{
    struct rig rig;
    uint64_t number = 0;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1, 1), 1);
    for (uint32_t i = 0; i < 1000; i++) {
        const uint64_t n = raft_request_read(rig.raft, RAFT_READ_ROUND, rig.now);
        assert_true(i == 0 || n == number);
        number = n;
    }
    rig_end_iteration(&rig);
    assert_int_equal(rig_count_sent(&rig, RAFT_READ_INDEX), 1);
    assert_int_equal(rig_last_sent(&rig, RAFT_READ_INDEX, 2)->round, number);
    const struct raft_msg reply = {
        .kind = RAFT_READ_INDEX_REPLY, .from = {2}, .term = {1}, .index = {2}, .round = number};
    rig_recv(&rig, reply);
    assert_int_equal(rig.out.n_reads, 1);
    assert_int_equal(rig.out.reads[0].round, number);
    assert_int_equal(rig.out.reads[0].index.v, 2);
    assert_int_equal(rig.out.commit.v, 2);
    rig_recv(&rig, reply); /* A duplicate reply is ignored. */
    assert_int_equal(rig.out.n_reads, 0);

    const uint64_t next = raft_request_read(rig.raft, RAFT_READ_ROUND, rig.now);
    rig_end_iteration(&rig);
    /* A leader change fails the pending read. */
    rig_recv_append(&rig, 3, 2, 0, 0, NO_ENTRIES, 0);
    assert_int_equal(rig.out.n_reads, 1);
    assert_int_equal(rig.out.reads[0].round, next);
    assert_int_equal(rig.out.reads[0].index.v, 0);
    const uint64_t last = raft_request_read(rig.raft, RAFT_READ_ROUND, rig.now);
    rig_end_iteration(&rig);
    rig_tick_after(&rig, 100 * NS_PER_MS);
    /* The request is sent again. */
    assert_int_equal(rig_last_sent(&rig, RAFT_READ_INDEX, 3)->round, last);
    rig_tick_after(&rig, 900 * NS_PER_MS);
    /* R54: the read fails instead of returning stale data. */
    assert_int_equal(rig.out.reads[0].round, last);
    assert_int_equal(rig.out.reads[0].index.v, 0);
    rig_close(&rig);
}

static void R52_R55_leader_replies_to_read_index_after_round(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_elect(&rig);
    rig_recv(&rig,
             (struct raft_msg){.kind = RAFT_READ_INDEX, .from = {3}, .term = {1}, .round = 77});
    rig_recv_ack(&rig, 2, 0);
    /* The leader does not reply before its no-op is committed. */
    assert_null(rig_last_sent(&rig, RAFT_READ_INDEX_REPLY, 3));
    rig_recv_ack(&rig, 2, 1);
    const struct raft_msg *reply = rig_last_sent(&rig, RAFT_READ_INDEX_REPLY, 3);
    assert_int_equal(reply->index.v, 1);
    assert_int_equal(reply->round, 77);
    /* Requests that wait for different rounds each get their reply when their round is
     * confirmed. */
    for (uint64_t n = 78; n <= 80; n++) {
        rig_recv(&rig,
                 (struct raft_msg){.kind = RAFT_READ_INDEX, .from = {3}, .term = {1}, .round = n});
        assert_null(rig_last_sent(&rig, RAFT_READ_INDEX_REPLY, 3));
    }
    rig_recv_ack(&rig, 2, 1);
    assert_int_equal(rig_count_sent(&rig, RAFT_READ_INDEX_REPLY), 2);
    assert_int_equal(rig_last_sent(&rig, RAFT_READ_INDEX_REPLY, 3)->round, 80);
    rig_close(&rig);
}

static void ack_with_lease(struct rig *rig, uint32_t from, uint64_t sent_ns, uint64_t round)
{
    rig_recv(rig, (struct raft_msg){.kind = RAFT_APPEND_REPLY,
                                    .flags = RAFT_LEASE,
                                    .from = {from},
                                    .term = rig->raft->state.term,
                                    .index = {1},
                                    .round = round,
                                    .sent_ns = sent_ns});
}

/* P25: the lease is also shortened by the maximum clock drift. */
static void R57_R58_lease_starts_when_heartbeat_is_sent(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    rig.now.ns += 10 * NS_PER_MS;
    /* No follower has been asked for a lease yet. */
    assert_false(raft_lease_valid(rig.raft, rig.now));
    assert_true(raft_request_read(rig.raft, RAFT_READ_LEASE, rig.now) > 0);
    rig_end_iteration(&rig);
    const struct raft_msg *m = rig_last_sent(&rig, RAFT_APPEND, 2);
    assert_true(m->flags & RAFT_LEASE);
    const uint64_t sent = m->sent_ns;
    rig.now.ns += 300 * NS_PER_MS;
    ack_with_lease(&rig, 2, sent, rig.raft->read.round);
    assert_int_equal(raft_request_read(rig.raft, RAFT_READ_LEASE, rig.now), 0);
    assert_true(raft_lease_valid(rig.raft, (struct instant){sent + 950 * NS_PER_MS - 1}));
    assert_false(raft_lease_valid(rig.raft, (struct instant){sent + 950 * NS_PER_MS}));
    rig_close(&rig);
}

/* The mutant keeps its lease during the transfer. */
static void R59_leadership_transfer_revokes_lease(void **state)
{
    (void)state;
    for (int mutant = 0; mutant < 2; mutant++) {
        struct rig rig;
        struct raft_settings s = rig_settings();
        s.mutant = mutant == 1 ? "lease_through_transfer" : NULL;
        rig_open(&rig, 1, s, (struct raft_start){.config = rig_voters(3)});
        rig_become_ready_leader(&rig);
        raft_request_read(rig.raft, RAFT_READ_LEASE, rig.now);
        rig_end_iteration(&rig);
        ack_with_lease(&rig, 2, rig.now.ns, rig.raft->read.round);
        assert_true(raft_lease_valid(rig.raft, rig.now));
        rig_step(&rig, (struct raft_event){.kind = RAFT_TRANSFER_TO, .peer = {3}});
        assert_non_null(rig_last_sent(&rig, RAFT_TIMEOUT_NOW, 3));
        assert_int_equal(raft_lease_valid(rig.raft, rig.now), mutant == 1);
        /* After the transfer is abandoned, the leader has no lease until the target
         * replies to a new round. */
        const uint64_t old_round = rig.raft->read.round;
        rig.now.ns += NS_PER_SEC / 2;
        ack_with_lease(&rig, 2, rig.now.ns, old_round);
        rig_tick_after(&rig, NS_PER_SEC / 2);
        assert_false(rig_info(&rig).transferring);
        ack_with_lease(&rig, 2, rig.now.ns, rig.raft->read.round);
        ack_with_lease(&rig, 3, rig.now.ns, old_round);
        assert_int_equal(raft_lease_valid(rig.raft, rig.now), mutant == 1);
        ack_with_lease(&rig, 3, rig.now.ns, rig.raft->read.round);
        assert_true(raft_lease_valid(rig.raft, rig.now));
        rig_close(&rig);
    }
}

static void R59_timeout_now_from_older_round_is_ignored(void **state)
{
    struct rig rig;
    struct raft_msg timeout_now = {.kind = RAFT_TIMEOUT_NOW, .from = {2}, .term = {1}, .round = 3};
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_APPEND, .from = {2}, .term = {1}, .round = 4});
    rig_recv(&rig, timeout_now);
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    timeout_now.round = 4;
    rig_recv(&rig, timeout_now);
    assert_int_equal(rig_info(&rig).role, RAFT_CANDIDATE);
    assert_true(rig_last_sent(&rig, RAFT_VOTE, 3)->flags & RAFT_TRANSFER);
    rig_close(&rig);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(R53_reply_to_older_round_does_not_confirm_read),
        cmocka_unit_test(R51_partitioned_leader_never_confirms_read),
        cmocka_unit_test(R55_R62_follower_batches_reads_into_one_read_index),
        cmocka_unit_test(R52_R55_leader_replies_to_read_index_after_round),
        cmocka_unit_test(R57_R58_lease_starts_when_heartbeat_is_sent),
        cmocka_unit_test(R59_leadership_transfer_revokes_lease),
        cmocka_unit_test(R59_timeout_now_from_older_round_is_ignored),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
