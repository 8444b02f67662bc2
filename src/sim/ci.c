/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the batch runs that ci.h describes, and prints their results. */
#include "sim/ci.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "sim/run.h"

enum { PLANS_MAX = 256, SHRINK_TRIES = 60, FAILURES_SHOWN = 3, SEED_LINES_MAX = 4096 };

/* The largest number of additional seeds that a plan gets for its missing marks. */
enum { MARK_SEEDS_MAX = 32 };

enum { SCALE_TIME_FACTOR = 60, SCALE_SEEDS = 2 };

/* --long omits plans with more machines than this, because they need too much memory. */
enum { LONG_MACHINES_MAX = 128 };

/* The part of a report that two runs with the same seed must share. */
struct outcome {
    enum report_verdict verdict;
    uint64_t trace, happened;
};

struct tally {
    const struct ci_options *order;
    uint32_t passed, failed;
    uint64_t marks[PLANS_MAX][MARK_END];
    uint64_t longest_ns[PLANS_MAX];
    uint32_t good[PLANS_MAX], bad[PLANS_MAX];
    /* For each plan, a bit for each seed below 64 that has passed without a mutant. */
    uint64_t sound_seeds[PLANS_MAX];
    /* For each plan, the outcome of replay_seed() if the batch has run that seed. */
    struct outcome to_replay[PLANS_MAX];
};

static void count(struct tally *t, bool ok)
{
    t->passed += ok;
    t->failed += !ok;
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
    void *fresh = realloc(old, size_new);
    if (fresh == NULL) abort();
    return fresh;
}

static void print_schedule(const struct run_options *order)
{
    struct mem mem = {.resize = resize_by_libc};
    struct buf text = buf_new(&mem);
    struct schedule schedule;
    uint32_t told = 0;

    schedule_draw(&schedule, order->plan, order->seed);
    for (uint32_t i = 0; i < schedule.n; i++) {
        if (order->left_out[i]) continue;
        fault_describe(&text, i, &schedule.faults[i]);
        told++;
    }
    if (told == 0) buf_putf(&text, "  (no fault is needed)\n");
    printf("fault schedule, %u of %u faults:\n%.*s", told, schedule.n, (int)text.len,
           (const char *)text.at);
    printf("replay: sennit-sim --plan %s --seed %" PRIu64 " --verbose", order->plan->name,
           order->seed);
    if (order->distance.has_rtt) printf(" --rtt %u", order->distance.rtt_ms);
    if (order->distance.has_mbit) printf(" --mbit %u", order->distance.mbit);
    if (told < schedule.n) {
        const char *comma = "";
        printf(" --keep ");
        if (told == 0) printf("none");
        for (uint32_t i = 0; i < schedule.n; i++) {
            if (order->left_out[i]) continue;
            printf("%s%u", comma, i);
            comma = ",";
        }
    }
    printf("\n");
    buf_free(&text);
}

static void tell_failure(const struct run_options *order, const struct report *report)
{
    struct run_options smallest = *order;
    struct report r = *report;

    printf("FAILED plan %s, seed %" PRIu64 "\n%s\n", order->plan->name, order->seed, report->text);
    run_shrink(&smallest, &r, SHRINK_TRIES);
    printf("shrunk: %s\n", r.text);
    print_schedule(&smallest);
    fflush(stdout);
}

/* ---- running each plan with many seeds ---- */

static bool wants(const struct ci_options *order, uint32_t plan)
{
    const struct plan *p = plan_at(plan);

    if (order->plan != NULL) return strcmp(order->plan, p->name) == 0;
    return !ci_is_long(p) || (order->long_plans && p->machines <= LONG_MACHINES_MAX);
}

static struct outcome outcome_of(const struct report *r)
{
    return (struct outcome){r->verdict, r->trace, r->happened};
}

/* Returns the number of additional seeds of each plan that have a reader of the change
 * feed. They replace no other seed, because a mark may depend on any of those. */
static uint32_t count_feed_seeds(const struct ci_options *order)
{
    return (order->seeds + CI_SEEDS - 1) / CI_SEEDS;
}

/* Returns the additional seed with this number, or 0 if the plan needs none. */
static uint64_t feed_seed(const struct ci_options *order, const struct plan *plan, uint32_t number)
{
    const uint64_t seed = FEED_SEEDS_FIRST + (order->first_seed + number) % FEED_SEEDS;

    if (plan->feed_reader || !plan_has_feed_reader(plan, seed)) return 0;
    return distance_batch_seed(plan, seed);
}

/* Returns the seed that checks the determinism of a plan, and if possible of its reader. */
static uint64_t replay_seed(const struct ci_options *order, const struct plan *plan)
{
    const uint64_t seed = feed_seed(order, plan, 0);

    return seed != 0 ? seed : distance_batch_seed(plan, order->first_seed);
}

static bool lacks_mark(const struct tally *t, uint32_t plan)
{
    const struct plan *p = plan_at(plan);

    for (uint32_t i = 0; i < p->n_marks; i++)
        if (t->marks[plan][p->marks[i]] == 0) return true;
    return false;
}

/* Each round runs one seed of each plan. The ordinary rounds come first, then those with
 * a reader of the change feed, and then those for missing marks. */
static bool plan_next(void *ctx, uint32_t i, struct run_options *out)
{
    const struct tally *t = ctx;
    const uint32_t plan = i % plan_count(), feed_rounds = count_feed_seeds(t->order);
    uint32_t round = i / plan_count();
    const bool is_for_marks = round >= t->order->seeds + feed_rounds;

    if (!wants(t->order, plan) || (is_for_marks && !lacks_mark(t, plan))) return false;
    if (is_for_marks) round -= feed_rounds;
    out->plan = plan_at(plan);
    out->seed = distance_batch_seed(out->plan, t->order->first_seed + round);
    out->distance = t->order->distance;
    out->seconds_max = t->order->run_seconds_max;
    if (!is_for_marks && round >= t->order->seeds) {
        out->seed = feed_seed(t->order, out->plan, round - t->order->seeds);
        return out->seed != 0;
    }
    if (!plan_is_scale(out->plan)) return true;
    /* A scale plan has no random faults and is expensive, so it gets few seeds. */
    out->seconds_max *= SCALE_TIME_FACTOR;
    return round < (ci_is_long(out->plan) ? 1 : SCALE_SEEDS);
}

static bool plan_done(void *ctx, uint32_t i, const struct run_options *order,
                      const struct report *report)
{
    struct tally *t = ctx;
    const uint32_t plan = i % plan_count();
    const bool is_plain = !order->distance.has_rtt && !order->distance.has_mbit;

    for (uint32_t k = 0; k < MARK_END; k++)
        t->marks[plan][k] += report->marks[k];
    if (report->longest_ns > t->longest_ns[plan]) t->longest_ns[plan] = report->longest_ns;
    if (is_plain && order->seed == replay_seed(t->order, order->plan))
        t->to_replay[plan] = outcome_of(report);
    if (report->verdict == REPORT_PASSED) {
        t->good[plan]++;
        if (order->seed < 64 && is_plain) t->sound_seeds[plan] |= UINT64_C(1) << order->seed;
        return true;
    }
    /* Shrinking is slow, so later failures get only their first line. */
    if (t->bad[plan]++ < FAILURES_SHOWN)
        tell_failure(order, report);
    else
        printf("FAILED plan %s, seed %" PRIu64 ": %.*s\n", order->plan->name, order->seed,
               (int)strcspn(report->text, "\n"), report->text);
    return true;
}

/* Prints the result of a test plan. A plan passes if all its seeds pass, and each event
 * that the plan must cover (mark, see report.h) occurred with at least one seed. */
static void plan_verdict(struct tally *t, uint32_t plan)
{
    const struct plan *p = plan_at(plan);
    bool ok = t->bad[plan] == 0;

    printf("%-12s %u seeds passed, %u failed;", p->name, t->good[plan], t->bad[plan]);
    printf(" %" PRIu64 " operations, %" PRIu64 " unknown, %" PRIu64 " histories;",
           t->marks[plan][MARK_answered], t->marks[plan][MARK_unknown],
           t->marks[plan][MARK_histories]);
    printf(" longest wait for a reply %" PRIu64 " ms\n", t->longest_ns[plan] / NS_PER_MS);
    for (uint32_t i = 0; i < p->n_marks && t->order->marks; i++) {
        if (t->marks[plan][p->marks[i]] > 0) continue;
        printf("FAILED plan %s: no seed reached the mark: %s\n", p->name, mark_text(p->marks[i]));
        ok = false;
    }
    count(t, ok);
}

static void run_plans(struct tally *t)
{
    const uint32_t rounds = t->order->seeds + count_feed_seeds(t->order) +
                            (t->order->marks ? MARK_SEEDS_MAX : 0);
    const struct run_batch batch = {
        .n = rounds * plan_count(),
        .jobs = t->order->jobs,
        .ctx = t,
        .next = plan_next,
        .done = plan_done,
    };
    check(plan_count() <= PLANS_MAX);
    run_batch(&batch);
    for (uint32_t i = 0; i < plan_count(); i++)
        if (wants(t->order, i)) plan_verdict(t, i);
    fflush(stdout);
}

/* ---- regression seeds ---- */

struct seeds_file {
    struct tally *tally;
    FILE *file;
};

static bool seed_line_next(void *ctx, uint32_t i, struct run_options *out)
{
    const struct seeds_file *f = ctx;
    char line[512], name[32];

    (void)i;
    if (fgets(line, sizeof line, f->file) == NULL || line[0] == '#' ||
        sscanf(line, "%31s %" SCNu64, name, &out->seed) != 2)
        return false;
    out->plan = plan_named(name);
    out->seconds_max = f->tally->order->run_seconds_max;
    if (out->plan != NULL) return true;
    printf("FAILED %s names an unknown plan: %s\n", f->tally->order->seeds_file, name);
    count(f->tally, false);
    return false;
}

static bool seed_line_done(void *ctx, uint32_t i, const struct run_options *order,
                           const struct report *report)
{
    const struct seeds_file *f = ctx;

    (void)i;
    count(f->tally, report->verdict == REPORT_PASSED);
    if (report->verdict != REPORT_PASSED) tell_failure(order, report);
    return true;
}

static void run_seeds_file(struct tally *t)
{
    const uint32_t before = t->passed + t->failed;
    struct seeds_file f = {t, fopen(t->order->seeds_file, "r")};

    if (f.file == NULL) {
        printf("FAILED cannot read %s; run sennit-sim in the root of the repository\n",
               t->order->seeds_file);
        count(t, false);
        return;
    }
    run_batch(&(struct run_batch){.n = SEED_LINES_MAX,
                                  .jobs = t->order->jobs,
                                  .ctx = &f,
                                  .next = seed_line_next,
                                  .done = seed_line_done});
    check(feof(f.file));
    (void)fclose(f.file);
    printf("regression seeds: %u run\n", t->passed + t->failed - before);
}

/* ---- replays ---- */

/* Checks determinism by running every third test plan twice with the same seed. The
 * second run uses different memory addresses and different bytes in uninitialized
 * memory. */
static void run_replays(struct tally *t)
{
    uint32_t same = 0, n = 0;

    for (uint32_t i = 0; i < plan_count(); i += 3) {
        if (ci_is_long(plan_at(i))) continue;
        struct run_options order = {.plan = plan_at(i),
                                    .seed = replay_seed(t->order, plan_at(i)),
                                    .seconds_max = t->order->run_seconds_max};
        struct outcome first = t->to_replay[i];
        struct report second;
        if (first.verdict == REPORT_NONE) {
            run_in_child(&order, &second);
            first = outcome_of(&second);
        }
        order.salt = 0xb9;
        run_in_child(&order, &second);
        const bool ok = first.trace == second.trace && first.happened == second.happened &&
                        first.verdict == second.verdict;
        if (!ok)
            printf("FAILED plan %s, seed %" PRIu64 " is not deterministic: a second run differs\n",
                   order.plan->name, order.seed);
        same += ok;
        n++;
    }
    printf("replays: %u of %u were identical\n", same, n);
    count(t, same == n);
}

/* ---- mutants: deliberate server bugs that the checkers must detect ---- */

struct hunted {
    const char *name, *broken;
    uint32_t runs_max;
    const char *plans[4];
};

static const struct hunted mutants[MUTANT_END] = {
#define MUTANT(name_, broken_, runs_max_, ...)                                                     \
    [MUTANT_##name_] = {#name_, broken_, runs_max_, {__VA_ARGS__}},
#include "context/mutant.def"
#undef MUTANT
};

enum mutant mutant_named(const char *name)
{
    for (uint32_t i = 1; i < MUTANT_END; i++)
        if (strcmp(mutants[i].name, name) == 0) return (enum mutant)i;
    return MUTANT_NONE;
}

void mutants_list(void)
{
    for (uint32_t i = 1; i < MUTANT_END; i++)
        printf("%-23s %s\n", mutants[i].name, mutants[i].broken);
}

struct hunt {
    struct tally *tally;
    enum mutant mutant;
    uint32_t n_plans, runs_done;
    /* Number of seeds to skip, so that the search starts at the seed that detected this
     * deliberate bug (mutant) in the past. The skipped seeds are tried last. */
    uint64_t seeds_skipped;
    bool caught;
    const struct plan *plan;
    uint64_t seed;
    char text[160];
};

/* Returns how many seeds to skip in the search for a run that detects the deliberate bug
 * `mutant`. The search then starts at the seed that detected the bug in the past, as
 * listed in tests/seeds/caught.txt. Skipped seeds are tried last, so an outdated list
 * only makes the search slower. */
static uint64_t seeds_before_hint(const struct ci_options *order, const char *mutant)
{
    FILE *file = fopen("tests/seeds/caught.txt", "r");
    char name[64];
    uint64_t seed, before = 0;

    if (file == NULL) return 0;
    while (fscanf(file, "%63s %" SCNu64, name, &seed) == 2)
        if (strcmp(name, mutant) == 0 && seed >= order->first_seed)
            before = seed - order->first_seed;
    (void)fclose(file);
    return before;
}

static bool hunt_next(void *ctx, uint32_t i, struct run_options *out)
{
    const struct hunt *h = ctx;

    i += h->runs_done;
    i = (uint32_t)((i + h->seeds_skipped * h->n_plans) % mutants[h->mutant].runs_max);
    out->plan = plan_named(mutants[h->mutant].plans[i % h->n_plans]);
    check(out->plan != NULL);
    out->seed = h->tally->order->first_seed + i / h->n_plans;
    out->mutant = h->mutant;
    out->seconds_max = h->tally->order->run_seconds_max;
    return true;
}

/* Returns whether a run passes without its mutant. Many mutants are caught by the same plan
 * and seed, so the result is remembered. */
static bool passes_without_mutant(struct tally *t, struct run_options order)
{
    const uint64_t bit = order.seed < 64 ? UINT64_C(1) << order.seed : 0;
    struct report r;
    uint32_t plan = 0;

    while (plan_at(plan) != order.plan)
        plan++;
    if ((t->sound_seeds[plan] & bit) != 0) return true;
    order.mutant = MUTANT_NONE;
    run_in_child(&order, &r);
    if (r.verdict == REPORT_PASSED) t->sound_seeds[plan] |= bit;
    return r.verdict == REPORT_PASSED;
}

static bool hunt_done(void *ctx, uint32_t i, const struct run_options *order,
                      const struct report *report)
{
    struct hunt *h = ctx;

    (void)i;
    if (report->verdict != REPORT_FAILED || h->caught) return !h->caught;
    /* The failure counts only if the deliberate bug (mutant) caused it, so the same run
     * must pass without that bug. */
    if (!passes_without_mutant(h->tally, *order)) return true;
    h->caught = true;
    h->plan = order->plan;
    h->seed = order->seed;
    const char *end = strchr(report->text, '\n');
    const size_t len = end != NULL ? (size_t)(end - report->text) : strlen(report->text);
    snprintf(h->text, sizeof h->text, "%.*s", (int)(len < 150 ? len : 150), report->text);
    return false;
}

/* Prepares the search for a mutant. Returns false if the batch leaves the mutant out. */
static bool hunt_init(struct hunt *h, struct tally *t, enum mutant mutant)
{
    const struct hunted *m = &mutants[mutant];
    bool wanted = t->order->plan == NULL;

    *h = (struct hunt){.tally = t, .mutant = mutant};
    for (; h->n_plans < 4 && m->plans[h->n_plans] != NULL; h->n_plans++)
        wanted = wanted || strcmp(m->plans[h->n_plans], t->order->plan) == 0;
    h->seeds_skipped = seeds_before_hint(t->order, m->name);
    return wanted;
}

/* `ctx` is an array with a search for each mutant. An unused search has no tally. */
static bool first_run_next(void *ctx, uint32_t i, struct run_options *out)
{
    struct hunt *h = (struct hunt *)ctx + i;

    return h->tally != NULL && hunt_next(h, 0, out);
}

static bool first_run_done(void *ctx, uint32_t i, const struct run_options *order,
                           const struct report *report)
{
    struct hunt *h = (struct hunt *)ctx + i;

    (void)hunt_done(h, 0, order, report);
    h->runs_done = 1;
    return true;
}

static void hunt_finish(struct hunt *h)
{
    const struct hunted *m = &mutants[h->mutant];

    run_batch(&(struct run_batch){.n = h->caught ? 0 : m->runs_max - 1,
                                  .jobs = h->tally->order->jobs,
                                  .ctx = h,
                                  .next = hunt_next,
                                  .done = hunt_done});
    count(h->tally, h->caught);
    if (h->caught)
        printf("mutant caught: %s (%s): plan %s, seed %" PRIu64 ": %s\n", m->name, m->broken,
               h->plan->name, h->seed, h->text);
    else
        printf("FAILED mutant not caught within %u runs: %s (%s)\n", m->runs_max, m->name,
               m->broken);
    fflush(stdout);
}

/* The first run usually catches a mutant, so the first runs of all mutants form one batch. */
static void run_mutants(struct tally *t)
{
    struct hunt hunts[MUTANT_END] = {0};

    for (uint32_t i = 1; i < MUTANT_END; i++)
        if (!hunt_init(&hunts[i], t, (enum mutant)i)) hunts[i].tally = NULL;
    run_batch(&(struct run_batch){.n = MUTANT_END,
                                  .jobs = t->order->jobs,
                                  .ctx = hunts,
                                  .next = first_run_next,
                                  .done = first_run_done});
    for (uint32_t i = 1; i < MUTANT_END; i++)
        if (hunts[i].tally != NULL) hunt_finish(&hunts[i]);
}

int ci_run(const struct ci_options *order)
{
    struct tally t = {.order = order};

    if (order->seeds > 0) run_plans(&t);
    if (order->seeds_file != NULL) run_seeds_file(&t);
    if (order->replays) run_replays(&t);
    if (order->mutants) run_mutants(&t);
    printf("%u passed, %u failed\n", t.passed, t.failed);
    return t.failed > 0;
}
