/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the MODE paxos core with random and scripted fault schedules (see rig.h). The
 * tests also disable each protocol rule in turn, to show that the rule is needed. */
#include "replication/paxos/rig.h"

#include "mem_test_alloc.h"
#include "replication/paxos/paxos_state.h"
#include "unit.h"

enum { SEEDS = 500, MUTANT_SEEDS = 1000 };

static void random_schedules_are_linearizable(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= unit_seeds(SEEDS); seed++) {
        const char *problem = rig_run_random(seed, NULL);
        if (problem != NULL) fail_msg("seed %llu: %s", (unsigned long long)seed, problem);
    }
}

/* Disabling any of these rules must make some random run fail. */
static void disabled_rule_fails_some_random_schedule(void **state)
{
    static const struct {
        const char *name;
        const char *rule;
    } rules[] = {
        {"number grows", "paxos_number_grows"}, {"disk first", "paxos_disk_first"},
        {"promise", "paxos_promise"},           {"base", "paxos_base"},
        {"highest", "paxos_highest"},           {"agreed", "paxos_agreed"},
        {"both sets", "paxos_both_sets"},       {"more than half", "paxos_more_than_half"},
    };

    (void)state;
    if (unit_is_quick()) skip();
    for (size_t i = 0; i < sizeof rules / sizeof *rules; i++) {
        uint64_t seed = 1;
        while (seed <= MUTANT_SEEDS && rig_run_random(seed, rules[i].rule) == NULL)
            seed++;
        if (seed > MUTANT_SEEDS) fail_msg("nothing shows that '%s' is broken", rules[i].name);
    }
}

/* Random runs rarely reach the failures that these rules prevent, so each has a scripted
 * schedule. rig.h explains the notation. */
static void scripted_schedules_fail_only_with_rule_disabled(void **state)
{
    static const struct {
        const char *rule;
        const char *schedule;
    } schedules[] = {
        /* A loses its first write in a restart. B has that write and mistakes A's second
         * write for the first. */
        {"paxos_round_once", "Aa A>C C>A A>B A/C B/A A! Aa A>C C>A"},
        /* A does not know that it is no longer a member, and writes with B. C reads with
         * D. */
        {"paxos_older_epoch",
         "At Af A/B A/C A! B2 C2 D2 Bs B>C B>D C>B D>B B>C B>D C>B D>B C3 D3 B/A C/A D/A "
         "Aa A>B B>A A>B B>A A>B B>A Cr C>D D>C"},
        /* A took part in the membership change but knows only the old members, so A reads
         * with B. C and D have written in the meantime. */
        {"paxos_known_members",
         "C2 D2 Cs C>A C>B C>D A>C B>C D>C C>A C>B C>D A>C B>C D>C C3 D3 C/A C/B "
         "Ca C>D D>C C>D D>C C>D D>C Ar A>B B>A"},
        /* C accepts B's write without having promised B's round, and then accepts an
         * older state from A. */
        {"paxos_accept_promises", "Aa A>C C>A A/C Aa A]C C>A A>B B>A Ba B/C B>A A>B B/A B>C C>B "
                                  "B>C C>B A>C Ar A>C C>A"},
        /* An old state is delivered a second time. */
        {"paxos_never_back", "Aa A>C C>A A/C Aa A>C C>A A=C C>A Aa A]C C>A A>C A/B "
                             "Ba B>C C>B B>C C>B B>C C>B"},
        /* A finds a write on C that B has never seen, and adopts the write without a new
         * ballot. */
        {"paxos_new_ballot", "Aa A>C C>A A>C C/A A! A/B Ba B/C B>A A>B Bf B/A B/C "
                             "At A/B A>C C>A A>C C>A Ar A>C C>A"},
        /* As above, but A has the write in a new round and C has the write in the old
         * round, which is lower than B's. */
        {"paxos_same_round",
         "Aa A>C C>A A>C C/A A! A/B Ba B/C B>A A>B Bf B/A B/C At A/B A>C C>A A>C C>A A/C "
         "Ar A>C C>A A/C A/B B! Ba B>C C>B B>C C>B B>C C>B"},
        /* A never had the key, B has deleted the key, and C still has the key. */
        {"paxos_last_deletion", "Ba B>A B>C A>B C>B B>A B>C A>B C>B Bx B/A B>C C>B Bd Bf B/A B/C "
                                "Aq A>B B>A A/C Cx C/B C>A A>C C>A A>C C>A A>C"},
        /* B preempts A and continues without A's write. */
        {"paxos_ancestry", "A. Aa A>B B>A A/B A/C Ba B>C C>B B>C C>B"},
        {"paxos_in_doubt", "A. Aa A>B B>A A/B A/C Ba B>C C>B B>C C>B"},
        /* B continues from A's write, which A has sent to nobody. */
        {"paxos_in_doubt", "A. Ak Aa A>B B>A A/B A/C Ba B/C B>A A>B B>A A>B"},
        /* A finds its own write when it acquires the hash slot again, and restarts before
         * another member has the write. */
        {"paxos_ancestry_chosen", "Aa A>B B>A Af A/B A/C Bt B/C B>A A/B A/C B! Aw Af A>C C>A "
                                  "Af A/B A/C A! Ba B/A B>C C>B B>C C>B"},
        /* A misses B's whole round. B has restarted, and so repeats nothing when A reconnects. */
        {"paxos_reacquires", "A. Aa A>B A>C B>A C>A A>B A>C B>A C>A Ba Bf B>C C>B B>C C>B B/A B! "
                             "A~B Aw Aa"},
        /* B has a majority with C, but waits for A, which has a pending write. */
        {"paxos_rivals", "AT A. Ak Aa A>C C>A A/B A/C Ba Bf B>C C>B B>C C>B"},
    };

    (void)state;
    for (size_t i = 0; i < sizeof schedules / sizeof *schedules; i++) {
        const char *problem = rig_run_scripted(schedules[i].schedule, NULL);
        if (problem != NULL) fail_msg("story %zu: %s", i, problem);
        if (rig_run_scripted(schedules[i].schedule, schedules[i].rule) == NULL)
            fail_msg("story %zu ends well without its rule", i);
    }
}

static enum paxos_log_result record_promised_round(void *ctx, const struct paxos_stamp *s)
{
    *(uint64_t *)ctx = s->ballot.round;
    return PAXOS_LOG_FULL;
}

/* Sends a PREPARE to server 1 of three, and returns the round that server 1 logs as promised, or 0
 * for no promise. Asserts that the message is accepted if and only if `is_valid` is true. The
 * PREPARE has epoch 1, and follows a SURVEY with `survey_epoch` unless that is 0. */
static uint64_t send_prepare(struct server_id from, uint64_t round, bool is_valid,
                             uint64_t survey_epoch)
{
    static const struct server_id ids[] = {{1}, {2}, {3}};
    static const struct paxos_log log = {.log_promise = record_promised_round};
    struct mem mem = mem_for_test();
    struct buf message = buf_new(&mem);
    uint64_t promised = 0;
    struct paxos *p = paxos_new(&(struct paxos_config){.mem = &mem,
                                                       .self = ids[0],
                                                       .resend_ns = 100,
                                                       .backoff_ns = 1,
                                                       .log = &log,
                                                       .ctx = &promised});

    paxos_set_members(p, 1, ids, 3, NULL, 0);
    if (survey_epoch != 0) {
        buf_put_u8(&message, PAXOS_MSG_SURVEY);
        buf_put_varint(&message, survey_epoch);
        buf_put_varint(&message, 0); /* The first hash slot. */
        buf_put_varint(&message, 1); /* The id of the survey. */
        buf_put_varint(&message, 0); /* The last hash slot. */
    }
    buf_put_u8(&message, PAXOS_MSG_PREPARE);
    buf_put_varint(&message, 1); /* The epoch. */
    buf_put_varint(&message, 0); /* The hash slot. */
    buf_put_varint(&message, round);
    assert_int_equal(paxos_receive(p, from, buf_bytes(&message), NULL, (struct instant){1}),
                     is_valid);
    paxos_free(p);
    buf_free(&message);
    return promised;
}

static void max_round_is_never_promised_and_has_no_successor(void **state)
{
    const struct server_id member = {2};
    const uint64_t first = round_after(0, member);
    const uint64_t last = round_after(UINT64_MAX - (1 << ROUND_SERVER_BITS), member);

    (void)state;
    assert_true(last > first);
    assert_int_equal(round_after(last, member), 0);
    assert_int_equal(send_prepare(member, first, true, 0), first);
    assert_int_equal(send_prepare(member, last, false, 0), 0);
}

static void non_member_gets_no_promise(void **state)
{
    const struct server_id removed = {4};

    (void)state;
    assert_int_equal(send_prepare(removed, round_after(0, removed), true, 0), 0);
}

static void survey_of_a_newer_epoch_ends_the_old_epoch(void **state)
{
    const struct server_id member = {2};
    const uint64_t round = round_after(0, member);

    (void)state;
    assert_int_equal(send_prepare(member, round, true, 1), round);
    assert_int_equal(send_prepare(member, round, true, 2), 0);
}

/* Leaves nonzero bytes in the stack area that the next call will use. */
static __attribute__((noinline)) void dirty_the_stack(void)
{
    volatile uint8_t bytes[4096];

    for (size_t i = 0; i < sizeof bytes; i++)
        bytes[i] = 0x55;
}

struct proposer {
    struct paxos *core;
    struct log_index last;
};

static enum paxos_log_result log_promise(void *ctx, const struct paxos_stamp *s)
{
    struct proposer *self = ctx;

    self->last.v++;
    paxos_on_logged(self->core, self->last, s, false);
    return PAXOS_LOG_OK;
}

/* Acquires a hash slot for a queued request. The first member then asks for the slot. */
static void prefetch_wanted_slot(struct proposer *self, uint32_t slot, struct instant now)
{
    struct paxos *p = self->core;
    struct paxos_message m = {.kind = PAXOS_MSG_PROMISE, .epoch = 1, .slot = slot};

    assert_true(paxos_prefetch_slot(p, slot, now));
    paxos_on_durable(p, self->last);
    m.round = paxos_slot_ensure(p, slot)->proposer->round;
    assert_true(paxos_dispatch(p, &m));
    m.kind = PAXOS_MSG_TURN_REQUEST;
    assert_true(paxos_dispatch(p, &m));
    assert_true(paxos_owns_slot(p, slot));
}

/* A pipeline needs its hash slots at the same time. Slots that left at different times
 * would also return at different times. */
static void prefetched_slots_are_released_together(void **state)
{
    static const struct server_id ids[] = {{1}, {2}};
    static const struct paxos_log log = {.log_promise = log_promise};
    const struct paxos_network network = {.rtt_ns = 200 * NS_PER_MS, .has_turns = true};
    struct mem mem = mem_for_test();
    struct proposer self = {0};
    struct instant now = {NS_PER_SEC};
    struct paxos_out out;
    struct paxos *p = self.core = paxos_new(&(struct paxos_config){.mem = &mem,
                                                                   .self = ids[1],
                                                                   .resend_ns = NS_PER_MS,
                                                                   .backoff_ns = 1,
                                                                   .log = &log,
                                                                   .ctx = &self});

    (void)state;
    paxos_set_members(p, 1, ids, 2, NULL, 0);
    paxos_on_peer_connected(p, ids[0]);
    paxos_begin_iteration(p, &network, now);
    prefetch_wanted_slot(&self, 1, now);
    now.ns += 2 * network.rtt_ns;
    prefetch_wanted_slot(&self, 2, now);
    for (; paxos_owns_slot(p, 1); now.ns += 10 * NS_PER_MS) {
        assert_true(paxos_owns_slot(p, 2));
        assert_true(now.ns < 10 * NS_PER_SEC);
        paxos_begin_iteration(p, &network, now);
        paxos_end_iteration(p, now, &out);
    }
    assert_true(now.ns > NS_PER_SEC + 4 * network.rtt_ns);
    assert_false(paxos_owns_slot(p, 2));
    paxos_free(p);
    assert_int_equal(mem.used, 0);
}

/* A survey counts the `previous` ballot as accepted. Checkpoints do not store that
 * ballot, so loading must set it to zero. */
static void restored_slot_reports_no_previous_ballot(void **state)
{
    struct mem mem = mem_for_test();
    struct paxos *p = paxos_new(&(struct paxos_config){.mem = &mem, .self = {1}});
    struct buf saved = buf_new(&mem);

    (void)state;
    paxos_slot_ensure(p, 7)->latest.accepted = (struct ballot){.round = 9};
    paxos_save_slot(p, 7, &saved);
    dirty_the_stack();
    assert_true(paxos_restore_slot(p, 8, buf_bytes(&saved)));
    assert_int_equal(paxos_slot_ensure(p, 8)->durable.accepted.round, 9);
    assert_int_equal(paxos_slot_ensure(p, 8)->durable.previous.round, 0);
    paxos_free(p);
    buf_free(&saved);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(random_schedules_are_linearizable),
        cmocka_unit_test(disabled_rule_fails_some_random_schedule),
        cmocka_unit_test(scripted_schedules_fail_only_with_rule_disabled),
        cmocka_unit_test(max_round_is_never_promised_and_has_no_successor),
        cmocka_unit_test(non_member_gets_no_promise),
        cmocka_unit_test(survey_of_a_newer_epoch_ends_the_old_epoch),
        cmocka_unit_test(prefetched_slots_are_released_together),
        cmocka_unit_test(restored_slot_reports_no_previous_ballot),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
