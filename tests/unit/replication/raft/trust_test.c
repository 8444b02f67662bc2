/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the state machine that tracks whether a replica may have lost data
 * (src/replication/raft/trust.h). Every pair of state and event is compared with a
 * shorter statement of the rules. */
#include "unit.h"

#include "base/buf.h"
#include "mem_test_alloc.h"
#include "replication/raft/raft.h"

static jmp_buf check_failure_jump;

/* Replaces the usual check_failed(), so that a failed check() returns to the test instead
 * of aborting. */
[[noreturn]] void check_failed(const char *what, const char *file, int line)
{
    (void)what;
    (void)file;
    (void)line;
    longjmp(check_failure_jump, 1);
}

/* Returns the state after `event`, or RAFT_TRUST_END if the transition fails a
 * check(). */
static enum raft_trust actual_next_state(uint32_t trust, uint32_t event)
{
    if (setjmp(check_failure_jump) != 0) return RAFT_TRUST_END;
    return raft_trust_next_state((enum raft_trust)trust, (enum raft_trust_event)event);
}

static enum raft_trust expected_next_state(enum raft_trust from, enum raft_trust_event event)
{
    const bool is_intact = from == RAFT_TRUST_INTACT;

    switch (event) {
    /* Corruption overrides every other state. */
    case RAFT_TRUST_ON_CORRUPTION: return RAFT_TRUST_CORRUPT;
    case RAFT_TRUST_ON_REJOIN:
        /* A returning replica is empty, and so must not take part in elections. */
        return raft_trust_may_vote(from) ? RAFT_TRUST_REJOINED : from;
    /* The next two events do not change a replica that already needs repair. */
    case RAFT_TRUST_ON_REBOOT: return is_intact ? RAFT_TRUST_REBOOTED : from;
    case RAFT_TRUST_ON_LOSS_DETECTED: return is_intact ? RAFT_TRUST_CORRUPT : from;
    case RAFT_TRUST_ON_REPAIRED:
    case RAFT_TRUST_ON_FORCED_FAILOVER: return RAFT_TRUST_INTACT;
    case RAFT_TRUST_ON_ELECTED:
        return raft_trust_may_vote(from) ? RAFT_TRUST_INTACT : RAFT_TRUST_END;
    case RAFT_TRUST_EVENT_END: break;
    }
    return RAFT_TRUST_END;
}

static void every_trust_transition_matches_rules(void **state)
{
    (void)state;
    for (uint32_t from = 0; from < RAFT_TRUST_END; from++)
        for (uint32_t event = 1; event < RAFT_TRUST_EVENT_END; event++)
            assert_int_equal(
                actual_next_state(from, event),
                expected_next_state((enum raft_trust)from, (enum raft_trust_event)event));
}

static void invalid_trust_state_or_event_fails_check(void **state)
{
    (void)state;
    assert_int_equal(actual_next_state(RAFT_TRUST_END, RAFT_TRUST_ON_REPAIRED), RAFT_TRUST_END);
    assert_int_equal(actual_next_state(RAFT_TRUST_INTACT, 0), RAFT_TRUST_END);
    assert_int_equal(actual_next_state(RAFT_TRUST_INTACT, RAFT_TRUST_EVENT_END), RAFT_TRUST_END);
}

/* Scenarios R102 and R103. */
static void trust_state_determines_vote_and_quorum_rights(void **state)
{
    static const struct {
        bool may_vote, counts_in_quorum, has_hard_state;
    } expected[RAFT_TRUST_END] = {
        [RAFT_TRUST_INTACT] = {true, true, true},
        [RAFT_TRUST_REBOOTED] = {true, false, false},
        [RAFT_TRUST_REJOINED] = {false, false, true},
        [RAFT_TRUST_CORRUPT] = {false, false, false},
    };
    (void)state;
    for (enum raft_trust t = 0; t < RAFT_TRUST_END; t++) {
        assert_int_equal(raft_trust_may_vote(t), expected[t].may_vote);
        assert_int_equal(raft_trust_counts_in_quorum(t), expected[t].counts_in_quorum);
        assert_int_equal(raft_trust_has_hard_state(t), expected[t].has_hard_state);
    }
}

/* Checks the trust bits of the STATE record (docs/internals/disk-format.md). Bit patterns
 * that belong to no state are refused. */
static void trust_states_have_fixed_disk_encoding(void **state)
{
    static const int trust_of[8] = {RAFT_TRUST_INTACT,
                                    RAFT_TRUST_CORRUPT,
                                    -1,
                                    RAFT_TRUST_REBOOTED,
                                    -1,
                                    RAFT_TRUST_REJOINED,
                                    -1,
                                    -1};
    struct mem mem = mem_for_test();
    (void)state;
    for (uint32_t bits = 0; bits < 256; bits++) {
        uint8_t record[11] = {1, 2, (uint8_t)bits};
        const struct bytes in = {record, sizeof record};
        const int want = bits < 8 ? trust_of[bits] : -1;
        struct raft_hard_state s;
        assert_int_equal(raft_hard_state_decode(in, &s), want >= 0);
        if (want < 0) continue;
        assert_int_equal(s.trust, want);
        struct buf out = buf_new(&mem);
        raft_hard_state_encode(&out, &s);
        assert_int_equal(out.len, sizeof record);
        assert_memory_equal(out.at, record, sizeof record);
        buf_free(&out);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_trust_transition_matches_rules),
        cmocka_unit_test(invalid_trust_state_or_event_fails_check),
        cmocka_unit_test(trust_state_determines_vote_and_quorum_rights),
        cmocka_unit_test(trust_states_have_fixed_disk_encoding),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
