/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the batch runs that ci.h describes, and prints their results. */
#include "sim/ci.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "sim/run.h"

enum { PLANS_MAX = 384, SHRINK_TRIES = 60, FAILURES_SHOWN = 3, SEED_LINES_MAX = 4096 };

/* Maximum number of extra seeds that a plan runs while one of its coverage counters (marks) is
 * still 0. */
enum { MARK_SEEDS_MAX = 32 };

enum { SCALE_TIME_FACTOR = 60, SCALE_SEEDS = 2 };

/* --long omits plans with more machines than this, because they need too much memory. */
enum { LONG_MACHINES_MAX = 128 };

/* The part of a report that two runs with the same seed must share. */
struct run_fingerprint {
    enum report_result result;
    uint64_t trace, n_events;
};

struct ci_results {
    const struct ci_options *options;
    uint32_t n_passed, n_failed;
    uint64_t marks[PLANS_MAX][MARK_END];
    uint64_t longest_wait_ns[PLANS_MAX];
    uint32_t n_seeds_passed[PLANS_MAX], n_seeds_failed[PLANS_MAX];
    /* For each plan, a bit for each seed below 64 that has passed without a mutant. */
    uint64_t passed_seed_bits[PLANS_MAX];
    /* For each plan, the fingerprint of replay_seed() if the batch has run that seed. */
    struct run_fingerprint replay_fingerprints[PLANS_MAX];
};

static void count_result(struct ci_results *t, bool ok)
{
    t->n_passed += ok;
    t->n_failed += !ok;
}

/* ---- reporting a failure ---- */

static void *resize_by_libc(void *ctx, void *old, size_t size_old, size_t size_new)
{
    (void)ctx;
    (void)size_old;
    if (size_new == 0) {
        free(old);
        return NULL;
    }
    void *resized = realloc(old, size_new);
    if (resized == NULL) abort();
    return resized;
}

static void print_schedule(const struct run_options *options)
{
    struct mem mem = {.resize = resize_by_libc};
    struct buf text = buf_new(&mem);
    struct fault_schedule schedule;
    uint32_t n_printed = 0;

    fault_schedule_generate(&schedule, options->plan, options->seed);
    for (uint32_t i = 0; i < schedule.n; i++) {
        if (options->is_fault_omitted[i]) continue;
        fault_describe(&text, i, &schedule.faults[i]);
        n_printed++;
    }
    if (n_printed == 0) buf_putf(&text, "  (no fault is needed)\n");
    printf("fault schedule, %u of %u faults:\n%.*s", n_printed, schedule.n, (int)text.len,
           (const char *)text.at);
    printf("replay: sennit-sim --plan %s --seed %" PRIu64 " --verbose", options->plan->name,
           options->seed);
    if (options->distance.has_rtt) printf(" --rtt %u", options->distance.rtt_ms);
    if (options->distance.has_mbit) printf(" --mbit %u", options->distance.mbit);
    if (n_printed < schedule.n) {
        const char *comma = "";
        printf(" --keep ");
        if (n_printed == 0) printf("none");
        for (uint32_t i = 0; i < schedule.n; i++) {
            if (options->is_fault_omitted[i]) continue;
            printf("%s%u", comma, i);
            comma = ",";
        }
    }
    printf("\n");
    buf_free(&text);
}

static void shrink_and_print_failure(const struct run_options *options,
                                     const struct run_report *report)
{
    struct run_options smallest = *options;
    struct run_report r = *report;

    printf("FAILED plan %s, seed %" PRIu64 "\n%s\n", options->plan->name, options->seed,
           report->text);
    run_shrink_schedule(&smallest, &r, SHRINK_TRIES);
    printf("shrunk: %s\n", r.text);
    print_schedule(&smallest);
    fflush(stdout);
}

/* ---- running each plan with many seeds ---- */

static bool is_plan_selected(const struct ci_options *options, uint32_t plan)
{
    const struct plan *p = plan_at(plan);

    if (options->plan != NULL) return strcmp(options->plan, p->name) == 0;
    return !ci_plan_is_long(p) || (options->runs_long_plans && p->machines <= LONG_MACHINES_MAX);
}

static struct run_fingerprint fingerprint_of(const struct run_report *r)
{
    return (struct run_fingerprint){r->result, r->trace_hash, r->n_events};
}

/* Returns how many extra seeds each plan runs with a reader of the change feed. They are added to
 * the ordinary seeds, because any ordinary seed may be the only one to reach a coverage counter. */
static uint32_t count_feed_seeds(const struct ci_options *options)
{
    return options->omits_feed_seeds ? 0 : (options->n_seeds + CI_SEEDS - 1) / CI_SEEDS;
}

/* Returns the plan's extra seed with this number, which runs a reader of the change feed. Returns 0
 * if the plan needs no such seed. */
static uint64_t feed_seed(const struct ci_options *options, const struct plan *plan,
                          uint32_t number)
{
    const uint64_t seed = FEED_SEEDS_FIRST + (options->first_seed + number) % FEED_SEEDS_COUNT;

    if (plan->feed_reader || !plan_has_feed_reader(plan, seed)) return 0;
    return distance_batch_seed(plan, seed);
}

/* Returns the seed that is run twice to check the plan's determinism. Prefers a seed with a reader
 * of the change feed, so that the reader is checked too. */
static uint64_t replay_seed(const struct ci_options *options, const struct plan *plan)
{
    const uint64_t seed = feed_seed(options, plan, 0);

    return seed != 0 ? seed : distance_batch_seed(plan, options->first_seed);
}

static bool has_missing_mark(const struct ci_results *t, uint32_t plan)
{
    const struct plan *p = plan_at(plan);

    for (uint32_t i = 0; i < p->n_marks; i++)
        if (t->marks[plan][p->marks[i]] == 0) return true;
    return false;
}

/* Each round runs one seed of each plan. The ordinary rounds come first, then those with
 * a reader of the change feed, and then those for missing marks. */
static bool next_plan_run(void *ctx, uint32_t i, struct run_options *out)
{
    const struct ci_results *t = ctx;
    const uint32_t plan = i % plan_count(), feed_rounds = count_feed_seeds(t->options);
    uint32_t round = i / plan_count();
    const bool is_for_marks = round >= t->options->n_seeds + feed_rounds;

    if (!is_plan_selected(t->options, plan) || (is_for_marks && !has_missing_mark(t, plan)))
        return false;
    if (is_for_marks) round -= feed_rounds;
    out->plan = plan_at(plan);
    out->seed = distance_batch_seed(out->plan, t->options->first_seed + round);
    out->distance = t->options->distance;
    out->cpu_seconds_max = t->options->run_seconds_max;
    if (!is_for_marks && round >= t->options->n_seeds) {
        out->seed = feed_seed(t->options, out->plan, round - t->options->n_seeds);
        return out->seed != 0;
    }
    /* A drill runs two clusters and several tools, so it gets half of the seeds. */
    if (out->plan->drill != NULL) return is_for_marks || round < (t->options->n_seeds + 1) / 2;
    if (!plan_is_scale(out->plan)) return true;
    /* A scale plan has no random faults and is expensive, so it gets few seeds. */
    out->cpu_seconds_max *= SCALE_TIME_FACTOR;
    return round < (ci_plan_is_long(out->plan) ? 1 : SCALE_SEEDS);
}

static bool on_plan_run_done(void *ctx, uint32_t i, const struct run_options *options,
                             const struct run_report *report)
{
    struct ci_results *t = ctx;
    const uint32_t plan = i % plan_count();
    const bool has_default_distance = !options->distance.has_rtt && !options->distance.has_mbit;

    for (uint32_t k = 0; k < MARK_END; k++)
        t->marks[plan][k] += report->marks[k];
    if (report->longest_wait_ns > t->longest_wait_ns[plan])
        t->longest_wait_ns[plan] = report->longest_wait_ns;
    if (has_default_distance && options->seed == replay_seed(t->options, options->plan))
        t->replay_fingerprints[plan] = fingerprint_of(report);
    if (report->result == REPORT_PASSED) {
        t->n_seeds_passed[plan]++;
        if (options->seed < 64 && has_default_distance)
            t->passed_seed_bits[plan] |= UINT64_C(1) << options->seed;
        return true;
    }
    /* Shrinking a fault schedule is slow, so after FAILURES_SHOWN failures print only the first
     * line of each failure. */
    if (t->n_seeds_failed[plan]++ < FAILURES_SHOWN)
        shrink_and_print_failure(options, report);
    else
        printf("FAILED plan %s, seed %" PRIu64 ": %.*s\n", options->plan->name, options->seed,
               (int)strcspn(report->text, "\n"), report->text);
    return true;
}

/* Prints the result of a plan. A plan passes if all its seeds pass, and at least one seed has
 * reached each of its coverage counters (marks, see report.h). */
static void print_plan_result(struct ci_results *t, uint32_t plan)
{
    const struct plan *p = plan_at(plan);
    bool ok = t->n_seeds_failed[plan] == 0;

    printf("%-12s %u seeds passed, %u failed;", p->name, t->n_seeds_passed[plan],
           t->n_seeds_failed[plan]);
    printf(" %" PRIu64 " operations, %" PRIu64 " unknown, %" PRIu64 " histories;",
           t->marks[plan][MARK_ops_completed], t->marks[plan][MARK_ops_unknown],
           t->marks[plan][MARK_linearizable_histories]);
    printf(" longest wait for a reply %" PRIu64 " ms\n", t->longest_wait_ns[plan] / NS_PER_MS);
    for (uint32_t i = 0; i < p->n_marks && t->options->requires_marks; i++) {
        if (t->marks[plan][p->marks[i]] > 0) continue;
        printf("FAILED plan %s: no seed reached the mark: %s\n", p->name,
               mark_description(p->marks[i]));
        ok = false;
    }
    count_result(t, ok);
}

static void run_plans(struct ci_results *t)
{
    const uint32_t rounds = t->options->n_seeds + count_feed_seeds(t->options) +
                            (t->options->requires_marks ? MARK_SEEDS_MAX : 0);
    const struct run_batch batch = {
        .n = rounds * plan_count(),
        .n_jobs = t->options->n_jobs,
        .ctx = t,
        .next_run = next_plan_run,
        .on_done = on_plan_run_done,
    };
    check(plan_count() <= PLANS_MAX);
    run_batch_execute(&batch);
    for (uint32_t i = 0; i < plan_count(); i++)
        if (is_plan_selected(t->options, i)) print_plan_result(t, i);
    fflush(stdout);
}

/* ---- regression seeds ---- */

struct seeds_file {
    struct ci_results *results;
    FILE *file;
};

static bool next_regression_run(void *ctx, uint32_t i, struct run_options *out)
{
    const struct seeds_file *f = ctx;
    char line[512], name[32];

    (void)i;
    if (fgets(line, sizeof line, f->file) == NULL || line[0] == '#' ||
        sscanf(line, "%31s %" SCNu64, name, &out->seed) != 2)
        return false;
    if (f->results->options->plan != NULL && strcmp(name, f->results->options->plan) != 0)
        return false;
    out->plan = plan_find_by_name(name);
    out->cpu_seconds_max = f->results->options->run_seconds_max;
    if (out->plan != NULL) return true;
    printf("FAILED %s names an unknown plan: %s\n", f->results->options->seeds_file, name);
    count_result(f->results, false);
    return false;
}

static bool on_regression_run_done(void *ctx, uint32_t i, const struct run_options *options,
                                   const struct run_report *report)
{
    const struct seeds_file *f = ctx;

    (void)i;
    count_result(f->results, report->result == REPORT_PASSED);
    if (report->result != REPORT_PASSED) shrink_and_print_failure(options, report);
    return true;
}

static void run_regression_seeds(struct ci_results *t)
{
    const uint32_t before = t->n_passed + t->n_failed;
    struct seeds_file f = {t, fopen(t->options->seeds_file, "r")};

    if (f.file == NULL) {
        printf("FAILED cannot read %s; run sennit-sim in the root of the repository\n",
               t->options->seeds_file);
        count_result(t, false);
        return;
    }
    run_batch_execute(&(struct run_batch){.n = SEED_LINES_MAX,
                                          .n_jobs = t->options->n_jobs,
                                          .ctx = &f,
                                          .next_run = next_regression_run,
                                          .on_done = on_regression_run_done});
    check(feof(f.file));
    (void)fclose(f.file);
    printf("regression seeds: %u run\n", t->n_passed + t->n_failed - before);
}

/* ---- replays ---- */

/* Checks determinism by running every third test plan twice with the same seed. The
 * second run uses different memory addresses and different bytes in uninitialized
 * memory. */
static void run_replays(struct ci_results *t)
{
    uint32_t n_identical = 0, n = 0;

    for (uint32_t i = 0; i < plan_count(); i += 3) {
        if (ci_plan_is_long(plan_at(i))) continue;
        struct run_options options = {.plan = plan_at(i),
                                      .seed = replay_seed(t->options, plan_at(i)),
                                      .cpu_seconds_max = t->options->run_seconds_max};
        struct run_fingerprint first = t->replay_fingerprints[i];
        struct run_report second;
        if (first.result == REPORT_NONE) {
            run_in_child(&options, &second);
            first = fingerprint_of(&second);
        }
        options.salt = 0xb9;
        run_in_child(&options, &second);
        const bool ok = first.trace == second.trace_hash && first.n_events == second.n_events &&
                        first.result == second.result;
        if (!ok)
            printf("FAILED plan %s, seed %" PRIu64 " is not deterministic: a second run differs\n",
                   options.plan->name, options.seed);
        n_identical += ok;
        n++;
    }
    printf("replays: %u of %u were identical\n", n_identical, n);
    count_result(t, n_identical == n);
}

/* ---- mutants: deliberate server bugs that the checkers must detect ---- */

struct mutant_spec {
    const char *name, *broken_rule;
    uint32_t runs_max;
    const char *plans[4];
};

static const struct mutant_spec mutant_specs[] = {
#define MUTANT(name_, broken_rule_, runs_max_, ...)                                                \
    {#name_, broken_rule_, runs_max_, {__VA_ARGS__}},
#include "sim/mutant.def"
#undef MUTANT
};
enum { N_MUTANTS = sizeof mutant_specs / sizeof *mutant_specs };

const char *mutant_by_name(const char *name)
{
    for (uint32_t i = 0; i < N_MUTANTS; i++)
        if (strcmp(mutant_specs[i].name, name) == 0) return mutant_specs[i].name;
    return NULL;
}

void mutants_print_all(void)
{
    for (uint32_t i = 0; i < N_MUTANTS; i++)
        printf("%-23s %s\n", mutant_specs[i].name, mutant_specs[i].broken_rule);
}

struct mutant_search {
    struct ci_results *results;
    const struct mutant_spec *mutant;
    uint32_t n_plans, n_runs_done;
    /* The search starts at the seed that caught this mutant in the past, and tries the skipped
     * seeds last. */
    uint64_t n_seeds_skipped;
    bool is_caught;
    const struct plan *plan;
    uint64_t seed;
    char failure_text[160];
};

/* Returns how many seeds to skip, so that the search starts at the seed that caught `mutant` in the
 * past, as listed in tests/seeds/caught.txt. Skipped seeds are tried last, so an outdated list only
 * makes the search slower. */
static uint64_t count_seeds_to_skip(const struct ci_options *options, const char *mutant)
{
    FILE *file = fopen("tests/seeds/caught.txt", "r");
    char name[64];
    uint64_t seed, n_skipped = 0;

    if (file == NULL) return 0;
    while (fscanf(file, "%63s %" SCNu64, name, &seed) == 2)
        if (strcmp(name, mutant) == 0 && seed >= options->first_seed)
            n_skipped = seed - options->first_seed;
    (void)fclose(file);
    return n_skipped;
}

static bool next_mutant_run(void *ctx, uint32_t i, struct run_options *out)
{
    const struct mutant_search *search = ctx;

    i += search->n_runs_done;
    i = (uint32_t)((i + search->n_seeds_skipped * search->n_plans) % search->mutant->runs_max);
    out->plan = plan_find_by_name(search->mutant->plans[i % search->n_plans]);
    check(out->plan != NULL);
    out->seed = search->results->options->first_seed + i / search->n_plans;
    out->mutant = search->mutant->name;
    out->cpu_seconds_max = search->results->options->run_seconds_max;
    return true;
}

/* Returns whether a run passes without its mutant. Many mutants are caught by the same plan
 * and seed, so the result is remembered. */
static bool passes_without_mutant(struct ci_results *t, struct run_options options)
{
    const uint64_t bit = options.seed < 64 ? UINT64_C(1) << options.seed : 0;
    struct run_report r;
    uint32_t plan = 0;

    while (plan_at(plan) != options.plan)
        plan++;
    if ((t->passed_seed_bits[plan] & bit) != 0) return true;
    options.mutant = NULL;
    run_in_child(&options, &r);
    if (r.result == REPORT_PASSED) t->passed_seed_bits[plan] |= bit;
    return r.result == REPORT_PASSED;
}

static bool on_mutant_run_done(void *ctx, uint32_t i, const struct run_options *options,
                               const struct run_report *report)
{
    struct mutant_search *search = ctx;

    (void)i;
    if (report->result != REPORT_FAILED || search->is_caught) return !search->is_caught;
    /* The failure counts only if the mutant caused it, so the same run must pass without the
     * mutant. */
    if (!passes_without_mutant(search->results, *options)) return true;
    search->is_caught = true;
    search->plan = options->plan;
    search->seed = options->seed;
    const char *end = strchr(report->text, '\n');
    const size_t len = end != NULL ? (size_t)(end - report->text) : strlen(report->text);
    snprintf(search->failure_text, sizeof search->failure_text, "%.*s",
             (int)(len < 150 ? len : 150), report->text);
    return false;
}

/* Prepares the search for a mutant. Returns false if the batch leaves the mutant out. */
static bool mutant_search_init(struct mutant_search *search, struct ci_results *t,
                               const struct mutant_spec *m)
{
    bool is_selected = t->options->plan == NULL;

    *search = (struct mutant_search){.results = t, .mutant = m};
    for (; search->n_plans < 4 && m->plans[search->n_plans] != NULL; search->n_plans++)
        is_selected = is_selected || strcmp(m->plans[search->n_plans], t->options->plan) == 0;
    search->n_seeds_skipped = count_seeds_to_skip(t->options, m->name);
    return is_selected;
}

/* `ctx` is an array with a search for each mutant. In an unused search, `results` is NULL. */
static bool next_first_mutant_run(void *ctx, uint32_t i, struct run_options *out)
{
    struct mutant_search *search = (struct mutant_search *)ctx + i;

    return search->results != NULL && next_mutant_run(search, 0, out);
}

static bool on_first_mutant_run_done(void *ctx, uint32_t i, const struct run_options *options,
                                     const struct run_report *report)
{
    struct mutant_search *search = (struct mutant_search *)ctx + i;

    (void)on_mutant_run_done(search, 0, options, report);
    search->n_runs_done = 1;
    return true;
}

static void mutant_search_finish(struct mutant_search *search)
{
    const struct mutant_spec *m = search->mutant;

    run_batch_execute(&(struct run_batch){.n = search->is_caught ? 0 : m->runs_max - 1,
                                          .n_jobs = search->results->options->n_jobs,
                                          .ctx = search,
                                          .next_run = next_mutant_run,
                                          .on_done = on_mutant_run_done});
    count_result(search->results, search->is_caught);
    if (search->is_caught)
        printf("mutant caught: %s (%s): plan %s, seed %" PRIu64 ": %s\n", m->name, m->broken_rule,
               search->plan->name, search->seed, search->failure_text);
    else
        printf("FAILED mutant not caught within %u runs: %s (%s)\n", m->runs_max, m->name,
               m->broken_rule);
    fflush(stdout);
}

/* The first run usually catches a mutant, so the first runs of all mutants form one batch. */
static void run_mutants(struct ci_results *t)
{
    struct mutant_search searches[N_MUTANTS] = {0};

    for (uint32_t i = 0; i < N_MUTANTS; i++)
        if (!mutant_search_init(&searches[i], t, &mutant_specs[i])) searches[i].results = NULL;
    run_batch_execute(&(struct run_batch){.n = N_MUTANTS,
                                          .n_jobs = t->options->n_jobs,
                                          .ctx = searches,
                                          .next_run = next_first_mutant_run,
                                          .on_done = on_first_mutant_run_done});
    for (uint32_t i = 0; i < N_MUTANTS; i++)
        if (searches[i].results != NULL) mutant_search_finish(&searches[i]);
}

int ci_run(const struct ci_options *options)
{
    struct ci_results t = {.options = options};

    if (options->n_seeds > 0) run_plans(&t);
    if (options->seeds_file != NULL) run_regression_seeds(&t);
    if (options->runs_replays) run_replays(&t);
    if (options->runs_mutants) run_mutants(&t);
    printf("%u passed, %u failed\n", t.n_passed, t.n_failed);
    return t.n_failed > 0;
}
