/* SPDX-License-Identifier: Apache-2.0 */
/* Runs clusters of Raft cores under random faults (raft_world.h). Mutants (deliberate bugs in the
 * core) show that the checks detect errors. Mutants that random runs rarely expose are covered by
 * the single-core tests in this folder. */
#include "replication/raft/raft_world.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static struct raft_coverage coverage;
static jmp_buf check_failure_jump;
static bool catches_check_failure;
static char check_failure_text[VIOLATION_TEXT_MAX];

[[noreturn]] void check_failed(const char *what, const char *file, int line)
{
    snprintf(check_failure_text, sizeof check_failure_text, "%s:%d: check failed: %s", file, line,
             what);
    if (catches_check_failure) longjmp(check_failure_jump, 1);
    fprintf(stderr, "%s\n", check_failure_text);
    abort();
}

static struct raft_settings default_settings(void)
{
    return (struct raft_settings){
        .election_ns = 100 * NS_PER_MS,
        .heartbeat_ns = 20 * NS_PER_MS,
        .clock_drift_ns = 5 * NS_PER_MS,
        .append_entries_max = 8,
        .append_bytes_max = 500,
        .inflight_max = 4,
        .inflight_bytes_max = 2000,
        .uncommitted_bytes_max = 4000,
    };
}

static uint64_t seed_count(void)
{
    const char *text = getenv("RAFT_SEEDS");

    return text != NULL ? strtoull(text, NULL, 10) : 200;
}

static void clusters_stay_safe_and_recover_under_faults(void **state)
{
    char text[VIOLATION_TEXT_MAX];
    const char *only_seed = getenv("RAFT_SEED");

    (void)state;
    memset(&coverage, 0, sizeof coverage);
    for (uint64_t seed = 1; seed <= seed_count(); seed++) {
        if (only_seed != NULL && seed != strtoull(only_seed, NULL, 10)) continue;
        const enum fault_profile profile = seed % 4 == 0 ? FAULTS_HIGH : FAULTS_DEFAULT;
        if (!raft_world_run(seed, default_settings(), profile, &coverage, text)) {
            print_error("seed %lu: %s\n", (unsigned long)seed, text);
            fail();
        }
    }
    print_message("commits %lu leaders %lu reads %lu follower reads %lu lease reads %lu "
                  "snapshots %lu loads %lu joints %lu cleared %lu\n",
                  (unsigned long)coverage.commits, (unsigned long)coverage.leaders,
                  (unsigned long)coverage.reads, (unsigned long)coverage.follower_reads,
                  (unsigned long)coverage.lease_reads, (unsigned long)coverage.snapshots,
                  (unsigned long)coverage.loads, (unsigned long)coverage.joint_configs,
                  (unsigned long)coverage.repairs);
    if (only_seed != NULL) return;
    /* Check that the runs reached each feature, because otherwise the runs prove nothing
     * about that feature. */
    assert_true(coverage.commits > 0 && coverage.reads > 0 && coverage.follower_reads > 0);
    assert_true(coverage.lease_reads > 0 && coverage.snapshots > 0 && coverage.loads > 0);
    assert_true(coverage.joint_configs > 0 && coverage.repairs > 0);
}

/* R43: on a lossy network all invariants hold, the group keeps making progress, and the
 * group recovers afterwards. */
static void R43_cluster_makes_progress_on_lossy_network(void **state)
{
    char text[VIOLATION_TEXT_MAX];

    (void)state;
    for (uint64_t seed = 1; seed <= 20; seed++) {
        memset(&coverage, 0, sizeof coverage);
        if (!raft_world_run(seed, default_settings(), FAULTS_LOSSY, &coverage, text)) {
            print_error("seed %lu: %s\n", (unsigned long)seed, text);
            fail();
        }
        assert_true(coverage.commits > 20 && coverage.reads > 0);
    }
}

/* R25: clocks that run at half to twice the normal rate cause at most extra elections.
 * The core has no wall clock that could jump. */
static void R25_cluster_stays_safe_with_unequal_clock_rates(void **state)
{
    char text[VIOLATION_TEXT_MAX];

    (void)state;
    memset(&coverage, 0, sizeof coverage);
    for (uint64_t seed = 1; seed <= 30; seed++) {
        if (!raft_world_run(seed, default_settings(), FAULTS_CLOCK_RATES, &coverage, text)) {
            print_error("seed %lu: %s\n", (unsigned long)seed, text);
            fail();
        }
    }
    assert_true(coverage.commits > 1000 && coverage.reads > 1000 && coverage.leaders > 60);
}

/* Asserts that the mutant in `settings` is detected, either by the run's checks or by a
 * check() in the core. */
static void assert_mutant_caught(struct raft_settings settings)
{
    volatile uint64_t seed = 1;
    volatile bool caught = false;
    char text[VIOLATION_TEXT_MAX] = "";

    catches_check_failure = true;
    for (; seed <= 3000 && !caught; seed++) {
        if (setjmp(check_failure_jump) != 0) {
            caught = true;
            memcpy(text, check_failure_text, sizeof text);
        } else {
            const enum fault_profile profile = seed % 2 == 0 ? FAULTS_HIGH : FAULTS_DEFAULT;
            caught = !raft_world_run(seed, settings, profile, &coverage, text);
        }
    }
    catches_check_failure = false;
    print_message("seed %lu: %s\n", (unsigned long)(seed - 1), text);
    assert_true(caught);
}

#define MUTANT(name)                                                                               \
    static void name##_is_caught(void **state)                                                     \
    {                                                                                              \
        struct raft_settings s = default_settings();                                               \
        (void)state;                                                                               \
        s.mutant = #name;                                                                          \
        assert_mutant_caught(s);                                                                   \
    }

MUTANT(commit_quorum_one_short)
MUTANT(vote_before_durable)
MUTANT(stale_read_round)
MUTANT(lease_through_transfer)
MUTANT(snapshot_drops_config)
MUTANT(vote_shorter_log)
MUTANT(ack_before_durable)
MUTANT(no_truncate)

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(clusters_stay_safe_and_recover_under_faults),
        cmocka_unit_test(R25_cluster_stays_safe_with_unequal_clock_rates),
        cmocka_unit_test(R43_cluster_makes_progress_on_lossy_network),
        cmocka_unit_test(commit_quorum_one_short_is_caught),
        cmocka_unit_test(vote_before_durable_is_caught),
        cmocka_unit_test(stale_read_round_is_caught),
        cmocka_unit_test(lease_through_transfer_is_caught),
        cmocka_unit_test(snapshot_drops_config_is_caught),
        cmocka_unit_test(vote_shorter_log_is_caught),
        cmocka_unit_test(ack_before_durable_is_caught),
        cmocka_unit_test(no_truncate_is_caught),
    };
    /* RAFT_SEEDS=n runs n seeds of the random test and skips the other tests. RAFT_SEED=n
     * selects one seed. */
    if (getenv("RAFT_SEEDS") != NULL) cmocka_set_test_filter("clusters*");
    return cmocka_run_group_tests(tests, NULL, NULL);
}
