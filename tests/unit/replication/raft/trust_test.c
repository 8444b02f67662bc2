/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the state machine that tracks whether a replica may have lost data
 * (src/replication/raft/trust.h). Every pair of state and event is compared with a
 * shorter statement of the rules. */
#include "unit.h"

#include "base/buf.h"
#include "mem_test_alloc.h"
#include "replication/raft/raft.h"

static jmp_buf impossible;

/* Replaces the usual check_failed(), so that a failed check() returns to the test instead
 * of aborting. */
_Noreturn void check_failed(const char *what, const char *file, int line)
{
    (void)what;
    (void)file;
    (void)line;
    longjmp(impossible, 1);
}

/* Returns the state after `event`, or RAFT_TRUST_END if the transition fails a
 * check(). */
static enum raft_trust after(uint32_t trust, uint32_t event)
{
    if (setjmp(impossible) != 0) return RAFT_TRUST_END;
    return raft_trust_next_state((enum raft_trust)trust, (enum raft_trust_event)event);
}

static enum raft_trust expected(enum raft_trust from, enum raft_trust_event event)
{
    const bool whole = from == RAFT_TRUST_INTACT;

    switch (event) {
    /* Corruption overrides every other state. */
    case RAFT_TRUST_ON_CORRUPTION: return RAFT_TRUST_CORRUPT;
    case RAFT_TRUST_ON_REJOIN:
        /* A returning replica is empty, and so must not take part in elections. */
        return raft_trust_may_vote(from) ? RAFT_TRUST_REJOINED : from;
    /* The next two events do not change a replica that already needs repair. */
    case RAFT_TRUST_ON_REBOOT: return whole ? RAFT_TRUST_REBOOTED : from;
    case RAFT_TRUST_ON_LOSS_DETECTED: return whole ? RAFT_TRUST_CORRUPT : from;
    case RAFT_TRUST_ON_REPAIRED:
    case RAFT_TRUST_ON_FORCED_FAILOVER: return RAFT_TRUST_INTACT;
    case RAFT_TRUST_ON_ELECTED:
        return raft_trust_may_vote(from) ? RAFT_TRUST_INTACT : RAFT_TRUST_END;
    case RAFT_TRUST_EVENT_END: break;
    }
    return RAFT_TRUST_END;
}

static void each_event_moves_each_state_as_its_rule_says(void **state)
{
    (void)state;
    for (uint32_t from = 0; from < RAFT_TRUST_END; from++)
        for (uint32_t event = 1; event < RAFT_TRUST_EVENT_END; event++)
            assert_int_equal(after(from, event),
                             expected((enum raft_trust)from, (enum raft_trust_event)event));
}

static void what_is_no_state_or_no_event_is_a_failed_check(void **state)
{
    (void)state;
    assert_int_equal(after(RAFT_TRUST_END, RAFT_TRUST_ON_REPAIRED), RAFT_TRUST_END);
    assert_int_equal(after(RAFT_TRUST_INTACT, 0), RAFT_TRUST_END);
    assert_int_equal(after(RAFT_TRUST_INTACT, RAFT_TRUST_EVENT_END), RAFT_TRUST_END);
}

/* Scenarios R102 and R103. */
static void a_replica_may_do_what_its_state_allows(void **state)
{
    static const struct {
        bool elects, counts, recalls;
    } may[RAFT_TRUST_END] = {
        [RAFT_TRUST_INTACT] = {true, true, true},
        [RAFT_TRUST_REBOOTED] = {true, false, false},
        [RAFT_TRUST_REJOINED] = {false, false, true},
        [RAFT_TRUST_CORRUPT] = {false, false, false},
    };
    (void)state;
    for (enum raft_trust t = 0; t < RAFT_TRUST_END; t++) {
        assert_int_equal(raft_trust_may_vote(t), may[t].elects);
        assert_int_equal(raft_trust_counts_in_quorum(t), may[t].counts);
        assert_int_equal(raft_trust_has_hard_state(t), may[t].recalls);
    }
}

/* Checks the trust bits of the STATE record (docs/internals/disk-format.md). Bit patterns
 * that belong to no state are refused. */
static void each_state_has_its_bits_on_disk(void **state)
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
        cmocka_unit_test(each_event_moves_each_state_as_its_rule_says),
        cmocka_unit_test(what_is_no_state_or_no_event_is_a_failed_check),
        cmocka_unit_test(a_replica_may_do_what_its_state_allows),
        cmocka_unit_test(each_state_has_its_bits_on_disk),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
