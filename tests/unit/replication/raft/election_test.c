/* SPDX-License-Identifier: Apache-2.0 */
/* Tests Raft elections and leadership transfer on a single core (see rig.h). Ids such as
 * R1 are scenarios in tests/scenarios.md. A "mutant" is a deliberate bug that a
 * bug_ setting enables, to show that the test detects it. */
#include "rig.h"

/* Makes the core a candidate, by letting the election timer expire and granting the
 * PreVote. */
static void become_candidate(struct rig *rig)
{
    const struct term term = {rig->raft->state.term.v + 1};

    rig_tick_after(rig, 3 * NS_PER_SEC);
    for (uint32_t i = 0; i < rig->raft->n_peers && rig->raft->role != RAFT_CANDIDATE; i++)
        rig_recv(rig, (struct raft_msg){.kind = RAFT_PREVOTE_REPLY,
                                        .term = term,
                                        .from = rig->raft->peers[i].id});
    assert_int_equal(rig_info(rig).role, RAFT_CANDIDATE);
}

/* The mutant sends the vote requests without waiting for the disk. */
static void R1_vote_requests_wait_until_own_vote_is_durable(void **state)
{
    (void)state;
    for (int mutant = 0; mutant < 2; mutant++) {
        struct rig rig;
        struct raft_settings s = rig_settings();
        s.mutant = mutant == 1 ? "vote_before_durable" : NULL;
        rig_open(&rig, 1, s, (struct raft_start){.config = rig_voters(3)});
        become_candidate(&rig);
        assert_true(rig.out.write_state);
        assert_int_equal(rig.out.state.vote.v, 1);
        assert_int_equal(rig.out.state.term.v, 1);
        assert_int_equal(rig_count_sent(&rig, RAFT_VOTE), 2);
        assert_int_equal(rig_last_sent(&rig, RAFT_VOTE, 2)->after_write_seq,
                         mutant == 1 ? 0 : rig.out.write_seq);
        rig_close(&rig);
    }
}

static void R3_vote_reply_waits_until_vote_is_durable(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE, .from = {2}, .term = {4}});
    assert_true(rig.out.write_state);
    assert_int_equal(rig.out.state.term.v, 4);
    assert_int_equal(rig.out.state.vote.v, 2);
    assert_true(rig.out.write_seq > 0);
    assert_int_equal(rig_last_sent(&rig, RAFT_VOTE_REPLY, 2)->after_write_seq, rig.out.write_seq);
    rig_close(&rig);

    /* The vote survives a restart. Advance the clock, because a restarted server ignores
     * vote requests for one election timeout. */
    rig_open(&rig, 1, rig_settings(),
             (struct raft_start){.state = {.term = {4}, .vote = {2}}, .config = rig_voters(3)});
    rig.now.ns += NS_PER_SEC;
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE, .from = {3}, .term = {4}});
    assert_true(rig_last_sent(&rig, RAFT_VOTE_REPLY, 3)->flags & RAFT_REJECT);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE, .from = {2}, .term = {4}});
    assert_false(rig_last_sent(&rig, RAFT_VOTE_REPLY, 2)->flags & RAFT_REJECT);
    rig_close(&rig);
}

/* R4: the term and the vote are written as one atomic record, so a crash cannot combine a
 * new term with the vote of an old term. */
static void R4_term_and_vote_are_written_atomically(void **state)
{
    struct rig rig;
    struct buf bytes;
    struct raft_hard_state got = {.term = {77}}, want;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE, .from = {2}, .term = {4}});
    assert_int_equal(rig.out.state.vote.v, 2);
    /* A higher term clears the vote. */
    rig_recv_append(&rig, 3, 9, 0, 0, NO_ENTRIES, 0);
    assert_true(rig.out.write_state);
    assert_int_equal(rig.out.state.term.v, 9);
    assert_int_equal(rig.out.state.vote.v, 0);
    rig.now.ns += 2 * NS_PER_SEC;
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE, .from = {2}, .term = {300}});
    want = rig.out.state; /* The term and the vote change together. */
    assert_int_equal(want.term.v, 300);
    assert_int_equal(want.vote.v, 2);
    assert_int_equal(rig_last_sent(&rig, RAFT_VOTE_REPLY, 2)->after_write_seq, rig.out.write_seq);
    bytes = buf_new(&rig.mem);
    raft_hard_state_encode(&bytes, &want);
    for (size_t len = 0; len < bytes.len; len++)
        assert_false(raft_hard_state_decode((struct bytes){bytes.at, len}, &got));
    assert_int_equal(got.term.v, 77);
    assert_true(raft_hard_state_decode(buf_bytes(&bytes), &got));
    assert_int_equal(got.term.v, 300);
    assert_int_equal(got.vote.v, 2);
    buf_free(&bytes);
    rig_close(&rig);
}

/* Exchanges messages between two voters of a group of three until one of them leads.
 * Returns the number of elections needed, or 0 if no leader was elected. */
static uint64_t count_elections_until_leader(struct rig *a, struct rig *b)
{
    struct rig *const both[] = {a, b};

    for (uint32_t tick = 0; tick < 1000; tick++) {
        struct raft_msg sent[2][RIG_MSGS_MAX];
        uint32_t n_sent[2];
        /* Both timers advance before either server receives a message. */
        for (uint32_t i = 0; i < 2; i++) {
            rig_complete_writes(both[i]);
            rig_tick_after(both[i], 20 * NS_PER_MS);
        }
        for (uint32_t iteration = 0; iteration < 4; iteration++) {
            for (uint32_t i = 0; i < 2; i++) {
                n_sent[i] = both[i]->out.n_msgs;
                assert_in_range(n_sent[i], 0, RIG_MSGS_MAX);
                for (uint32_t m = 0; m < n_sent[i]; m++)
                    sent[i][m] = both[i]->out.msgs[m];
            }
            for (uint32_t i = 0; i < 2; i++) {
                struct rig *const to = both[1 - i];
                const uint32_t id = to->raft->settings.self.v;
                for (uint32_t m = 0; m < n_sent[i]; m++) {
                    const struct raft_event event = {
                        .kind = RAFT_RECV, .now = to->now, .msg = &sent[i][m]};
                    if (sent[i][m].to.v == id) raft_step(to->raft, &event);
                }
            }
            for (uint32_t i = 0; i < 2; i++)
                rig_end_iteration(both[i]);
        }
        for (uint32_t i = 0; i < 2; i++)
            if (both[i]->raft->role == RAFT_LEADER)
                return a->raft->counts.elections + b->raft->counts.elections;
    }
    return 0;
}

/* R19: two followers time out at the same moment. With PreVote, and with votes refused
 * while a leader is active, one of them is elected quickly for every seed. */
static void R19_simultaneous_timeouts_elect_one_leader(void **state)
{
    uint64_t elections_max = 0;
    (void)state;
    for (uint64_t seed = 1; seed <= 200; seed++) {
        struct rig a, b;
        struct raft_settings s = rig_settings();
        s.seed = seed;
        rig_open(&a, 1, s, (struct raft_start){.config = rig_voters(3)});
        s.seed = seed + 1000;
        rig_open(&b, 2, s, (struct raft_start){.config = rig_voters(3)});
        struct rig *const both[] = {&a, &b};
        for (uint32_t i = 0; i < 2; i++) {
            rig_recv_append(both[i], 3, 1, 0, 0, NO_ENTRIES, 0);
            if (seed % 3 == 0) /* The old leader held a read lease. */
                rig_recv(both[i],
                         (struct raft_msg){
                             .kind = RAFT_APPEND, .flags = RAFT_LEASE, .from = {3}, .term = {1}});
            if (seed % 2 == 0) /* The connections to the old leader break immediately. */
                rig_step(both[i], (struct raft_event){.kind = RAFT_PEER_LOST, .peer = {3}});
        }
        const uint64_t elections = count_elections_until_leader(&a, &b);
        assert_true(elections > 0);
        if (elections > elections_max) elections_max = elections;
        rig_close(&a);
        rig_close(&b);
    }
    assert_in_range(elections_max, 1, 12);
}

/* Two followers whose PreVotes cross after a hang do not split the vote. */
static void hung_leader_is_replaced_in_one_election(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 200; seed++) {
        struct rig a, b;
        struct rig *const both[] = {&a, &b};
        struct raft_settings s = rig_settings();
        s.seed = seed;
        for (uint32_t i = 0; i < 2; i++) {
            rig_open(both[i], i + 1, s, (struct raft_start){.config = rig_voters(3)});
            both[i]->now.ns += NS_PER_SEC;
            rig_recv_append(both[i], 3, 1, 0, 0, NO_ENTRIES, 0);
            rig_step(both[i], (struct raft_event){.kind = RAFT_PEER_HUNG, .peer = {3}});
            both[i]->now.ns += seed % 2 * 50 * NS_PER_MS; /* Both timers expire together. */
        }
        const uint64_t began_ns = a.now.ns;
        assert_int_equal(count_elections_until_leader(&a, &b), 1);
        assert_in_range(a.now.ns - began_ns, 0, 100 * NS_PER_MS);
        rig_close(&a);
        rig_close(&b);
    }
}

static void hang_report_ends_neither_lease_promise_nor_async_wait(void **state)
{
    enum { PLAIN, OTHER_PEER, LEASE, ASYNC, N_CASES };
    (void)state;
    for (int which = 0; which < N_CASES; which++) {
        struct rig rig;
        struct raft_config config = rig_voters(3);
        config.rules.replies_before_commit = which == ASYNC;
        rig_open(&rig, 1, rig_settings(), (struct raft_start){.config = config});
        rig.now.ns += NS_PER_SEC;
        rig_recv(&rig, (struct raft_msg){.kind = RAFT_APPEND,
                                         .flags = which == LEASE ? RAFT_LEASE : 0,
                                         .from = {3},
                                         .term = {1}});
        rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_HUNG,
                                           .peer = {which == OTHER_PEER ? 2 : 3}});
        rig_tick_after(&rig, 990 * NS_PER_MS);
        assert_int_equal(rig_info(&rig).role == RAFT_PRECANDIDATE, which == PLAIN);
        rig_recv(&rig, (struct raft_msg){.kind = RAFT_PREVOTE, .from = {2}, .term = {2}});
        assert_int_equal(rig_last_sent(&rig, RAFT_PREVOTE_REPLY, 2)->flags & RAFT_REJECT,
                         which == PLAIN ? 0 : RAFT_REJECT);
        rig_close(&rig);
    }
}

/* R20: a follower that is receiving a snapshot, or still writing entries to disk, keeps
 * receiving from its leader and must not start an election. */
static void R20_busy_follower_does_not_campaign(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 1, 0, 0, NO_ENTRIES, 0);
    rig_complete_writes(&rig);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1), 0);
    for (uint64_t chunk = 0; chunk < 20; chunk++) {
        rig_recv(&rig, (struct raft_msg){.kind = RAFT_SNAPSHOT,
                                         .from = {2},
                                         .term = {1},
                                         .index = {50},
                                         .log_term = {1},
                                         .offset = chunk * 100});
        assert_true(rig.out.wake_at.ns >= rig.now.ns + NS_PER_SEC);
        rig_tick_after(&rig, 900 * NS_PER_MS);
        assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
        assert_int_equal(rig_info(&rig).leader.v, 2);
    }
    /* Send heartbeats while entry 1 is still not durable. */
    for (uint32_t beat = 0; beat < 50; beat++) {
        rig_recv_append(&rig, 2, 1, 1, 1, NO_ENTRIES, 0);
        assert_non_null(rig_last_sent(&rig, RAFT_APPEND_REPLY, 2));
        /* The reply does not wait for the disk. */
        assert_int_equal(rig.out.msgs[0].after_write_seq, 0);
        rig_tick_after(&rig, 900 * NS_PER_MS);
        assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    }
    assert_int_equal(rig_info(&rig).durable.v, 0);
    assert_int_equal(rig_info(&rig).elections, 0);
    rig_close(&rig);
}

static void R8_leader_steps_down_on_any_higher_term_message(void **state)
{
    static const enum raft_msg_kind kinds[] = {
        RAFT_APPEND,   RAFT_APPEND_REPLY,   RAFT_VOTE_REPLY, RAFT_TIMEOUT_NOW,
        RAFT_SNAPSHOT, RAFT_SNAPSHOT_REPLY, RAFT_READ_INDEX, RAFT_READ_INDEX_REPLY,
    };
    (void)state;
    for (uint32_t i = 0; i < sizeof kinds / sizeof kinds[0]; i++) {
        struct rig rig;
        rig_open_voter(&rig, 1, 3);
        rig_become_ready_leader(&rig);
        rig_recv(&rig, (struct raft_msg){.kind = kinds[i], .from = {2}, .term = {5}});
        assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
        assert_int_equal(rig_info(&rig).term.v, 5);
        assert_true(rig.out.role_changed);
        rig_close(&rig);
    }
}

static void R12_R13_stale_vote_replies_are_ignored(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 5);
    become_candidate(&rig);
    for (uint32_t id = 2; id <= 5; id++)
        rig_recv(&rig, (struct raft_msg){.kind = RAFT_PREVOTE_REPLY, .from = {id}, .term = {1}});
    assert_int_equal(rig_info(&rig).role, RAFT_CANDIDATE);
    rig_recv_append(&rig, 3, 1, 0, 0, NO_ENTRIES, 0);
    for (uint32_t id = 2; id <= 5; id++)
        rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE_REPLY, .from = {id}, .term = {1}});
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    rig_close(&rig);
}

static void R14_pre_candidate_adopts_term_from_rejection(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_tick_after(&rig, 3 * NS_PER_SEC);
    rig_recv(&rig, (struct raft_msg){
                       .kind = RAFT_PREVOTE_REPLY, .flags = RAFT_REJECT, .from = {2}, .term = {6}});
    assert_int_equal(rig_info(&rig).term.v, 6);
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    rig_tick_after(&rig, 3 * NS_PER_SEC);
    assert_int_equal(rig_last_sent(&rig, RAFT_PREVOTE, 2)->term.v, 7);
    rig_close(&rig);
}

static void R17_leader_without_quorum_steps_down(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 5);
    rig_become_ready_leader(&rig);
    rig.now.ns += NS_PER_SEC / 2;
    rig_recv_ack(&rig, 2, 1);
    const uint64_t until = rig.now.ns + NS_PER_SEC / 2;
    while (rig.out.wake_at.ns < until)
        rig_tick_after(&rig, rig.out.wake_at.ns - rig.now.ns);
    assert_int_equal(rig_info(&rig).role, RAFT_LEADER);
    rig_tick_after(&rig, until - rig.now.ns);
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    assert_int_equal(rig_info(&rig).leader.v, 0);
    rig_close(&rig);
}

static void R18_follower_grants_prevote_to_own_leader(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 1, 0, 0, NO_ENTRIES, 0);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_PREVOTE, .from = {3}, .term = {2}});
    assert_true(rig_last_sent(&rig, RAFT_PREVOTE_REPLY, 3)->flags & RAFT_REJECT);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_PREVOTE, .from = {2}, .term = {2}});
    assert_false(rig_last_sent(&rig, RAFT_PREVOTE_REPLY, 2)->flags & RAFT_REJECT);
    rig_close(&rig);
}

static struct raft_config config_with_learner_1(uint32_t voters)
{
    struct raft_config c = {0};

    for (uint32_t id = 2; id < 2 + voters; id++)
        c.voters[c.n_voters++].v = id;
    c.learners[c.n_learners++].v = 1;
    return c;
}

static void R21_R23_R24_learner_votes_but_never_campaigns(void **state)
{
    struct rig rig;
    (void)state;
    rig_open(&rig, 1, rig_settings(), (struct raft_start){.config = config_with_learner_1(3)});
    rig_recv_append(&rig, 2, 1, 0, 0, NO_ENTRIES, 0);
    rig_recv(&rig,
             (struct raft_msg){.kind = RAFT_TIMEOUT_NOW, .from = {2}, .term = {1}, .round = 1});
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    rig_tick_after(&rig, 3 * NS_PER_SEC);
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    /* The server no longer knows a leader. */
    assert_int_equal(rig_info(&rig).leader.v, 0);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE, .from = {3}, .term = {2}});
    assert_false(rig_last_sent(&rig, RAFT_VOTE_REPLY, 3)->flags & RAFT_REJECT);
    rig_close(&rig);
}

static void R21_voter_may_campaign_until_removal_commits(void **state)
{
    struct rig rig;
    struct raft_config without = {.voters = {{2}, {3}, {4}}, .n_voters = 3};
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_config(&rig, 2, 1, 0, 0, &without, 0);
    assert_true(raft_may_campaign(rig.raft));
    rig_recv_append(&rig, 2, 1, 1, 1, NO_ENTRIES, 1);
    assert_false(raft_may_campaign(rig.raft));
    rig_close(&rig);
}

/* A crashed leader is replaced without waiting for the election timeout. */
static void lost_leader_connection_triggers_early_prevote(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 1, 0, 0, NO_ENTRIES, 0);
    rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_LOST, .peer = {2}});
    assert_in_range(rig.out.wake_at.ns - rig.now.ns, 0, 100 * NS_PER_MS);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_PREVOTE, .from = {3}, .term = {2}});
    assert_false(rig_last_sent(&rig, RAFT_PREVOTE_REPLY, 3)->flags & RAFT_REJECT);
    rig_tick_after(&rig, 100 * NS_PER_MS);
    assert_int_equal(rig_info(&rig).role, RAFT_PRECANDIDATE);
    rig_close(&rig);
}

/* If the leader may hold a lease, the follower waits a full election timeout even after
 * the connection breaks. */
static void lease_promise_survives_disconnect_and_restart(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv(&rig,
             (struct raft_msg){.kind = RAFT_APPEND, .flags = RAFT_LEASE, .from = {2}, .term = {1}});
    const uint64_t until = rig.now.ns + NS_PER_SEC;
    assert_true(rig_last_sent(&rig, RAFT_APPEND_REPLY, 2)->flags & RAFT_LEASE);
    rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_LOST, .peer = {2}});
    assert_in_range(rig.out.wake_at.ns, until, until + 100 * NS_PER_MS);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_PREVOTE, .from = {3}, .term = {2}});
    assert_true(rig_last_sent(&rig, RAFT_PREVOTE_REPLY, 3)->flags & RAFT_REJECT);
    rig_close(&rig);

    /* A restarted server does not know whether it promised a lease, so it ignores vote
     * requests for one election timeout. */
    rig_open(&rig, 1, rig_settings(),
             (struct raft_start){.state = {.term = {3}}, .config = rig_voters(3)});
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE, .from = {3}, .term = {4}});
    assert_null(rig_last_sent(&rig, RAFT_VOTE_REPLY, 3));
    rig.now.ns += NS_PER_SEC;
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE, .from = {3}, .term = {4}});
    assert_false(rig_last_sent(&rig, RAFT_VOTE_REPLY, 3)->flags & RAFT_REJECT);
    rig_close(&rig);
}
/* When a peer reconnects, a server whose last election failed retries without waiting for
 * its next timeout. */
static void peer_reconnect_triggers_early_prevote(void **state)
{
    struct rig rig;

    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_UP, .peer = {2}});
    rig_tick_after(&rig, 500 * NS_PER_MS);
    /* The first election timeout still applies, because a leader may exist. */
    assert_int_equal(rig_count_sent(&rig, RAFT_PREVOTE), 0);
    rig_tick_after(&rig, 2 * NS_PER_SEC);
    assert_int_equal(rig_count_sent(&rig, RAFT_PREVOTE), 2);
    rig_step(&rig, (struct raft_event){.kind = RAFT_PEER_UP, .peer = {2}});
    rig_tick_after(&rig, 400 * NS_PER_MS);
    assert_int_equal(rig_count_sent(&rig, RAFT_PREVOTE), 2);
    rig_close(&rig);
}

/* After a restart, a server waits only for a possible lease promise to expire before it
 * starts a PreVote. */
static void restarted_server_campaigns_when_lease_promise_ends(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed < 20; seed++) {
        struct raft_settings settings = rig_settings();
        struct rig rig;
        settings.seed = seed;
        rig_open(&rig, 1, settings, (struct raft_start){.config = rig_voters(3)});
        raft_restore_hard_state(rig.raft, &(struct raft_hard_state){.term = {3}});
        rig_end_iteration(&rig);
        const uint64_t ends_ns = rig.now.ns + NS_PER_SEC;
        assert_in_range(rig.out.wake_at.ns, ends_ns, ends_ns + 250 * NS_PER_MS);
        rig_close(&rig);
    }
}

/* A pre-candidate retries soon after it receives a PreVote from a server with a shorter
 * log, because that server may grant its vote. */
static void prevote_with_shorter_log_triggers_early_retry(void **state)
{
    struct rig rig;

    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 1, 0, 0, TERMS(1), 0);
    rig_complete_writes(&rig);
    rig_tick_after(&rig, 2 * NS_PER_SEC);
    assert_int_equal(rig_info(&rig).role, RAFT_PRECANDIDATE);
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_PREVOTE, .from = {3}, .term = {2}});
    assert_true(rig_last_sent(&rig, RAFT_PREVOTE_REPLY, 3)->flags & RAFT_REJECT);
    rig_tick_after(&rig, 250 * NS_PER_MS);
    assert_int_equal(rig_count_sent(&rig, RAFT_PREVOTE), 2);
    rig_close(&rig);
}

static void leader_grants_prevote_after_long_pause(void **state)
{
    struct rig rig;

    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    const struct raft_info info = rig_info(&rig);
    const struct raft_msg request = {.kind = RAFT_PREVOTE,
                                     .from = {2},
                                     .term = {info.term.v + 1},
                                     .index = info.last,
                                     .log_term = info.term};
    rig_recv(&rig, request);
    assert_true(rig_last_sent(&rig, RAFT_PREVOTE_REPLY, 2)->flags & RAFT_REJECT);
    rig.now.ns += 3 * NS_PER_SEC;
    rig_recv(&rig, request);
    assert_false(rig_last_sent(&rig, RAFT_PREVOTE_REPLY, 2)->flags & RAFT_REJECT);
    rig_close(&rig);
}

static void single_voter_leads_immediately_and_commits_when_durable(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 1);
    assert_int_equal(rig.out.wake_at.ns, rig.now.ns);
    const uint64_t early = raft_request_read(rig.raft, RAFT_READ_ROUND, rig.now);
    assert_true(early > 0);
    rig_tick_after(&rig, 0);
    assert_int_equal(rig_info(&rig).role, RAFT_LEADER);
    assert_int_equal(rig.out.commit.v, 0);
    /* The early read fails (index 0), because there was no leader when it arrived. */
    assert_int_equal(rig.out.reads[0].index.v, 0);
    const uint64_t round = raft_request_read(rig.raft, RAFT_READ_ROUND, rig.now);
    assert_true(round > 0);
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    assert_int_equal(rig.out.commit.v, 1);
    assert_true(rig.out.confirmed_round >= round);
    assert_int_equal(raft_request_read(rig.raft, RAFT_READ_ROUND, rig.now), 0);
    rig_close(&rig);
}

static void impossible_messages_are_counted_and_ignored(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    const uint64_t before = rig_info(&rig).n_ignored;
    rig_recv_append(&rig, 2, 1, 0, 0, NO_ENTRIES, 0); /* A second leader in the same term. */
    rig_recv_ack(&rig, 2, 99); /* An acknowledgement past the end of the log. */
    rig_recv(&rig, (struct raft_msg){
                       .kind = RAFT_APPEND, .from = {2}, .term = {(UINT64_C(1) << 44) - 1}});
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_APPEND_REPLY, .from = {1}, .term = {1}});
    rig_recv(&rig,
             (struct raft_msg){.kind = RAFT_APPEND_REPLY, .from = {2}, .term = {1}, .round = 1000});
    assert_int_equal(rig_info(&rig).n_ignored, before + 5);
    assert_int_equal(rig_info(&rig).role, RAFT_LEADER);
    assert_int_equal(rig_info(&rig).commit.v, 1);
    rig_close(&rig);
    rig_open_voter(&rig, 1, 3);
    rig_recv_append(&rig, 2, 2, 0, 0, TERMS(2, 1), 0); /* The entries' terms decrease. */
    /* The entry's term is above the sender's. */
    rig_recv_append(&rig, 2, 2, 0, 0, TERMS(3), 0);
    assert_int_equal(rig_info(&rig).n_ignored, 2);
    assert_int_equal(rig_info(&rig).last.v, 0);
    rig_close(&rig);
}

/* --- leadership transfer --- */

static void R99_step_down_cancels_leadership_transfer(void **state)
{
    struct rig rig;
    (void)state;
    rig_open_voter(&rig, 1, 3);
    rig_become_ready_leader(&rig);
    rig_step(&rig, (struct raft_event){.kind = RAFT_TRANSFER_TO, .peer = {2}});
    rig_recv_append(&rig, 3, 2, 1, 1, NO_ENTRIES, 0);
    rig_complete_writes(&rig);
    rig_become_ready_leader(&rig);
    assert_int_equal(raft_may_propose(rig.raft), RAFT_PROPOSED);
    rig_close(&rig);
}

static void R100_leadership_transfers_only_to_voter(void **state)
{
    struct rig rig;
    struct raft_config c = rig_voters(3);
    (void)state;
    c.learners[c.n_learners++].v = 4;
    rig_open(&rig, 1, rig_settings(), (struct raft_start){.config = c});
    rig_become_ready_leader(&rig);
    /* The targets are the leader itself (1), a learner (4) and a non-member (5). */
    for (uint32_t id = 1; id <= 5; id += id == 1 ? 3 : 1) {
        rig_step(&rig, (struct raft_event){.kind = RAFT_TRANSFER_TO, .peer = {id}});
        assert_false(rig_info(&rig).transferring);
    }
    rig_propose(&rig, "a");
    rig_end_iteration(&rig);
    rig_complete_writes(&rig);
    rig_recv_ack(&rig, 3, 2);
    rig_apply_committed(&rig);
    /* Without a target, the leader chooses the follower with the longest log. */
    rig_step(&rig, (struct raft_event){.kind = RAFT_TRANSFER_TO});
    assert_non_null(rig_last_sent(&rig, RAFT_TIMEOUT_NOW, 3));
    rig_step(&rig, (struct raft_event){.kind = RAFT_TRANSFER_TO, .peer = {3}});
    /* Repeating the same transfer sends nothing. */
    assert_null(rig_last_sent(&rig, RAFT_TIMEOUT_NOW, 3));
    rig_step(&rig, (struct raft_event){.kind = RAFT_TRANSFER_TO, .peer = {2}});
    rig_recv_ack(&rig, 2, 2);
    assert_non_null(rig_last_sent(&rig, RAFT_TIMEOUT_NOW, 2));
    rig_recv(&rig, (struct raft_msg){.kind = RAFT_VOTE,
                                     .flags = RAFT_TRANSFER,
                                     .from = {2},
                                     .term = {2},
                                     .index = {2},
                                     .log_term = {1}});
    assert_int_equal(rig_info(&rig).role, RAFT_FOLLOWER);
    assert_false(rig_last_sent(&rig, RAFT_VOTE_REPLY, 2)->flags & RAFT_REJECT);
    rig_close(&rig);
}

/* --- unfit servers --- */

static bool is_server(const void *ctx, struct server_id id)
{
    return id.v == *(const uint32_t *)ctx;
}

static void open_with_unfit(struct rig *rig, const uint32_t *unfit)
{
    struct raft_settings s = rig_settings();

    s.is_unfit = is_server;
    s.unfit_ctx = unfit;
    rig_open(rig, 1, s, (struct raft_start){.config = rig_voters(3)});
}

static void unfit_server_skips_one_campaign_per_lost_leader(void **state)
{
    const uint32_t unfit = 1;
    struct rig rig;
    (void)state;
    open_with_unfit(&rig, &unfit);
    for (uint64_t term = 1; term <= 2; term++) {
        rig_recv_append(&rig, 2, term, 0, 0, NO_ENTRIES, 0);
        rig_complete_writes(&rig);
        rig_tick_after(&rig, 3 * NS_PER_SEC);
        assert_int_equal(rig_count_sent(&rig, RAFT_PREVOTE), 0);
        rig_tick_after(&rig, 3 * NS_PER_SEC);
        assert_int_equal(rig_count_sent(&rig, RAFT_PREVOTE), 2);
    }
    rig_close(&rig);
}

static void transfer_without_target_avoids_unfit_server(void **state)
{
    (void)state;
    for (uint32_t unfit = 2; unfit <= 3; unfit++) {
        struct rig rig;
        open_with_unfit(&rig, &unfit);
        rig_become_ready_leader(&rig);
        rig_recv_ack(&rig, 2, 1);
        rig_recv_ack(&rig, 3, 1);
        rig_step(&rig, (struct raft_event){.kind = RAFT_TRANSFER_TO});
        assert_non_null(rig_last_sent(&rig, RAFT_TIMEOUT_NOW, unfit == 2 ? 3 : 2));
        rig_close(&rig);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(R1_vote_requests_wait_until_own_vote_is_durable),
        cmocka_unit_test(R3_vote_reply_waits_until_vote_is_durable),
        cmocka_unit_test(R4_term_and_vote_are_written_atomically),
        cmocka_unit_test(R19_simultaneous_timeouts_elect_one_leader),
        cmocka_unit_test(hung_leader_is_replaced_in_one_election),
        cmocka_unit_test(hang_report_ends_neither_lease_promise_nor_async_wait),
        cmocka_unit_test(R20_busy_follower_does_not_campaign),
        cmocka_unit_test(R8_leader_steps_down_on_any_higher_term_message),
        cmocka_unit_test(R12_R13_stale_vote_replies_are_ignored),
        cmocka_unit_test(R14_pre_candidate_adopts_term_from_rejection),
        cmocka_unit_test(R17_leader_without_quorum_steps_down),
        cmocka_unit_test(R18_follower_grants_prevote_to_own_leader),
        cmocka_unit_test(R21_R23_R24_learner_votes_but_never_campaigns),
        cmocka_unit_test(R21_voter_may_campaign_until_removal_commits),
        cmocka_unit_test(lost_leader_connection_triggers_early_prevote),
        cmocka_unit_test(peer_reconnect_triggers_early_prevote),
        cmocka_unit_test(restarted_server_campaigns_when_lease_promise_ends),
        cmocka_unit_test(prevote_with_shorter_log_triggers_early_retry),
        cmocka_unit_test(leader_grants_prevote_after_long_pause),
        cmocka_unit_test(lease_promise_survives_disconnect_and_restart),
        cmocka_unit_test(single_voter_leads_immediately_and_commits_when_durable),
        cmocka_unit_test(impossible_messages_are_counted_and_ignored),
        cmocka_unit_test(R99_step_down_cancels_leadership_transfer),
        cmocka_unit_test(R100_leadership_transfers_only_to_voter),
        cmocka_unit_test(unfit_server_skips_one_campaign_per_lost_leader),
        cmocka_unit_test(transfer_without_target_avoids_unfit_server),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
