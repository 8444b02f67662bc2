/* SPDX-License-Identifier: Apache-2.0 */
/* The command line of sennit-sim, which runs whole clusters in one process on virtual
 * time. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/text.h"
#include "sim/ci.h"
#include "sim/faults/swarm.h"
#include "sim/run.h"

static const char usage[] =
    "usage: sennit-sim [--plan NAME] --seed N [--keep I,J,...] [--verbose] [--here]\n"
    "       sennit-sim --ci | --long | --sample | --mutants [--plan NAME] [--seeds N]\n"
    "                  [--first N] [--jobs N]\n"
    "       sennit-sim --once [--first N] | --regressions [--plan NAME]\n"
    "       sennit-sim --pairs [--seeds N] [--first N]\n"
    "       sennit-sim --list\n"
    "\n"
    "Runs sennit clusters with injected faults, deterministically and on virtual time.\n"
    "A plan defines the cluster, the workload and the kinds of faults. The same plan\n"
    "and seed always give the same run.\n"
    "\n"
    "  --plan NAME    use only this plan (default: every plan)\n"
    "  --seed N       run this seed once; seeds from 1000000 on have distant regions,\n"
    "                 and seeds from 500000 to 599999 suspend requests at random\n"
    "  --rtt MS       round trip between regions, for any seed; 0: no distance\n"
    "  --mbit N       rate of the links between regions in Mbit/s; 0: unlimited\n"
    "  --keep I,J     inject only these faults of the seed's schedule, or 'none'\n"
    "  --verbose      print faults, server logs, requests and replies\n"
    "  --here         run in this process instead of a child, for a debugger\n"
    "  --mutant NAME  enable a deliberate bug that the checkers must detect\n"
    "  --ci           run 8 seeds per plan, replays and mutants\n"
    "  --once         run one seed of each plan\n"
    "  --regressions  run the seeds in tests/seeds/failed.txt\n"
    "  --long         run 10,000 seeds, spread over all plans\n"
    "  --sample       run only the seeds, and do not require the plans' marks\n"
    "  --mutants      run only the mutants; each must be caught\n"
    "  --pairs        list the pairs of swarm choices that 5,000 seeds never combine\n"
    "  --seeds N      number of seeds per plan\n"
    "  --first N      first seed (default: 1)\n"
    "  --jobs N       number of concurrent runs (default: number of processors)\n"
    "  --list         list the plans and the mutants\n"
    "\n"
    "example: sennit-sim --plan power --seed 7 --verbose\n";

/* A run that takes longer in real time counts as hung. */
#ifdef SENNIT_CHECK_SLOW
enum { RUN_SECONDS_MAX = 1200 };
#else
enum { RUN_SECONDS_MAX = 120 };
#endif

enum sim_mode {
    MODE_NONE,
    MODE_SEED,
    MODE_CI,
    MODE_ONCE,
    MODE_REGRESSIONS,
    MODE_LONG,
    MODE_SAMPLE,
    MODE_MUTANTS,
    MODE_PAIRS,
    MODE_LIST
};

struct arguments {
    enum sim_mode mode;
    struct run_options run;
    struct ci_options ci;
    const char *fault_list;
    bool runs_in_process;
};

[[noreturn]] static void exit_with_usage_error(const char *message, const char *detail)
{
    fprintf(stderr, "sennit-sim: %s%s%s\n%s", message, detail != NULL ? ": " : "",
            detail != NULL ? detail : "", usage);
    exit(2);
}

static uint64_t parse_number_option(const char *option, const char *text)
{
    int64_t n;

    if (text == NULL || !parse_i64(bytes_of_str(text), &n) || n < 0)
        exit_with_usage_error("a non-negative number must follow", option);
    return (uint64_t)n;
}

/* Parses one option and returns the number of arguments consumed. */
static int parse_option(struct arguments *a, const char *option, const char *value)
{
    if (strcmp(option, "--ci") == 0) return a->mode = MODE_CI, 1;
    if (strcmp(option, "--once") == 0) return a->mode = MODE_ONCE, 1;
    if (strcmp(option, "--regressions") == 0) return a->mode = MODE_REGRESSIONS, 1;
    if (strcmp(option, "--long") == 0) return a->mode = MODE_LONG, 1;
    if (strcmp(option, "--sample") == 0) return a->mode = MODE_SAMPLE, 1;
    if (strcmp(option, "--mutants") == 0) return a->mode = MODE_MUTANTS, 1;
    if (strcmp(option, "--pairs") == 0) return a->mode = MODE_PAIRS, 1;
    if (strcmp(option, "--list") == 0) return a->mode = MODE_LIST, 1;
    if (strcmp(option, "--verbose") == 0) return a->run.verbose = true, 1;
    if (strcmp(option, "--here") == 0) return a->runs_in_process = true, 1;
    if (strcmp(option, "--help") == 0) {
        printf("%s", usage);
        exit(0);
    }
    if (value == NULL) exit_with_usage_error("unknown option, or its value is missing", option);
    if (strcmp(option, "--seed") == 0) {
        a->run.seed = parse_number_option(option, value);
        a->mode = MODE_SEED;
    } else if (strcmp(option, "--plan") == 0) {
        a->run.plan = plan_find_by_name(value);
        if (a->run.plan == NULL) exit_with_usage_error("no such plan", value);
        a->ci.plan = value;
    } else if (strcmp(option, "--keep") == 0) {
        a->fault_list = value;
    } else if (strcmp(option, "--mutant") == 0) {
        a->run.mutant = mutant_by_name(value);
        if (a->run.mutant == NULL) exit_with_usage_error("no such mutant", value);
    } else if (strcmp(option, "--rtt") == 0) {
        a->run.distance.has_rtt = true;
        a->run.distance.rtt_ms = (uint32_t)parse_number_option(option, value);
    } else if (strcmp(option, "--mbit") == 0) {
        a->run.distance.has_mbit = true;
        a->run.distance.mbit = (uint32_t)parse_number_option(option, value);
    } else if (strcmp(option, "--salt") == 0) {
        a->run.salt = (uint8_t)parse_number_option(option, value);
    } else if (strcmp(option, "--seeds") == 0) {
        a->ci.n_seeds = (uint32_t)parse_number_option(option, value);
    } else if (strcmp(option, "--first") == 0) {
        a->ci.first_seed = parse_number_option(option, value);
    } else if (strcmp(option, "--jobs") == 0) {
        a->ci.n_jobs = (uint32_t)parse_number_option(option, value);
    } else {
        exit_with_usage_error("unknown option", option);
    }
    return 2;
}

static void parse_keep_option(struct run_options *run, const char *keep)
{
    if (keep == NULL) return;
    for (uint32_t i = 0; i < SCHEDULE_FAULTS_MAX; i++)
        run->is_fault_omitted[i] = true;
    if (strcmp(keep, "none") == 0) return;
    for (const char *at = keep; *at != 0;) {
        char *end;
        const unsigned long i = strtoul(at, &end, 10);
        if (end == at || i >= SCHEDULE_FAULTS_MAX)
            exit_with_usage_error("--keep needs comma-separated fault numbers", keep);
        run->is_fault_omitted[i] = false;
        at = *end == ',' ? end + 1 : end;
        if (*end != ',' && *end != 0)
            exit_with_usage_error("--keep needs comma-separated fault numbers", keep);
    }
}

static void print_plans_and_mutants(void)
{
    printf("plans\n");
    for (uint32_t i = 0; i < plan_count(); i++)
        printf("%-12s %s\n", plan_at(i)->name, plan_at(i)->about);
    printf("\nmutants\n");
    mutants_print_all();
}

static int run_seed(const struct arguments *a)
{
    int n_failed = 0;

    for (uint32_t i = 0; i < plan_count(); i++) {
        struct run_options options = a->run;
        struct run_report r;
        if (options.plan != NULL ? options.plan != plan_at(i) : ci_plan_is_long(plan_at(i)))
            continue;
        options.plan = plan_at(i);
        if (a->runs_in_process) run_in_this_process(&options);
        run_in_child(&options, &r);
        const bool ok = r.result == REPORT_PASSED;
        printf("%s plan %s, seed %" PRIu64 ", trace %016" PRIx64 ", %" PRIu64
               " events, %.1f s of virtual time\n",
               ok ? "passed" : "FAILED", options.plan->name, options.seed, r.trace_hash, r.n_events,
               (double)r.ended_ns / 1e9);
        if (r.text[0] != 0) printf("%s\n", r.text);
        for (uint32_t k = 0; k < MARK_END; k++)
            if (options.verbose && r.marks[k] > 0)
                printf("  %8" PRIu64 "  %s\n", r.marks[k], mark_description((enum mark)k));
        n_failed += !ok;
    }
    return n_failed > 0;
}

int main(int argc, char **argv)
{
    const long processors = sysconf(_SC_NPROCESSORS_ONLN);
    struct arguments a = {0};

    a.ci.first_seed = 1;
    a.ci.run_seconds_max = RUN_SECONDS_MAX;
    a.ci.n_jobs = processors > 0 ? (uint32_t)processors : 1;
    for (int i = 1; i < argc;)
        i += parse_option(&a, argv[i], i + 1 < argc ? argv[i + 1] : NULL);
    parse_keep_option(&a.run, a.fault_list);
    a.ci.distance = a.run.distance;
    if (a.ci.n_jobs == 0) exit_with_usage_error("--jobs must be at least 1", NULL);
    switch (a.mode) {
    case MODE_LIST: print_plans_and_mutants(); return 0;
    case MODE_SEED: return run_seed(&a);
    case MODE_CI:
        if (a.ci.n_seeds == 0) a.ci.n_seeds = CI_SEEDS;
        a.ci.requires_marks = true;
        a.ci.runs_replays = a.ci.runs_mutants = a.ci.plan == NULL;
        return ci_run(&a.ci);
    case MODE_ONCE:
        a.ci.n_seeds = 1;
        a.ci.omits_feed_seeds = true;
        return ci_run(&a.ci);
    case MODE_REGRESSIONS:
        a.ci.n_seeds = 0;
        a.ci.seeds_file = "tests/seeds/failed.txt";
        return ci_run(&a.ci);
    case MODE_LONG:
        if (a.ci.n_seeds == 0) a.ci.n_seeds = (10000 + plan_count() - 1) / plan_count();
        a.ci.requires_marks = a.ci.runs_replays = a.ci.runs_long_plans = true;
        return ci_run(&a.ci);
    case MODE_SAMPLE:
        if (a.ci.n_seeds == 0) a.ci.n_seeds = CI_SEEDS;
        return ci_run(&a.ci);
    case MODE_MUTANTS:
        a.ci.n_seeds = 0;
        a.ci.runs_mutants = true;
        return ci_run(&a.ci);
    case MODE_PAIRS:
        return swarm_report_pairs(a.ci.first_seed,
                                  a.ci.n_seeds != 0 ? a.ci.n_seeds : SWARM_PAIR_SEEDS);
    case MODE_NONE: break;
    }
    exit_with_usage_error("specify --seed, --list, or a batch such as --ci", NULL);
}
