/* SPDX-License-Identifier: Apache-2.0 */
/* Draws the plan of a swarm seed from the tables in swarm_choices.c. See swarm.h. */
#include "sim/faults/swarm.h"

#include <stdio.h>

#include "base/hash.h"
#include "data/item.h"
#include "sim/faults/swarm_rules.h"
#include "sim/workloads/workload.h"

enum { FAULTS_MIN_MS = 3000, FAULTS_MAX_MS = 9000, LINE_BYTES = 1024 };

static const struct {
    uint64_t seed;
    const char *choices;
} pinned_seeds[] = {
#define PINNED(seed, choices) {seed, choices},
#include "sim/faults/swarm_seeds.def"
#undef PINNED
};

static const struct plan plans[] = {{
    .name = "swarm",
    .about = "the seed chooses the cluster, the modes, the settings, the workloads and the "
             "faults",
    .is_swarm = true,
    /* Setting this flag stops --ci from adding extra seeds with a change feed reader. Each swarm
     * seed decides for itself whether to run a reader. */
    .feed_reader = true,
    /* A batch has only a few dozen seeds, so require only marks that many seeds reach. */
    .marks = {MARK_linearizable_histories, MARK_transactions, MARK_cutovers, MARK_feed_changes,
              MARK_write_conflicts, MARK_power_cuts, MARK_links_cut, MARK_failovers,
              MARK_config_changes, MARK_snapshots},
    .n_marks = 10,
}};

const struct plan_table swarm_plans = PLAN_TABLE(plans);

/* ---- choosing ---- */

/* Returns a random number stream that depends only on the seed and the name. */
static struct prng prng_for_name(uint64_t seed, const char *name)
{
    return prng_for_stream(seed, hash64(bytes_of_str(name)));
}

/* Returns whether the choices fit into their tables' limits, a plan and the databases. */
static bool is_within_limits(struct choice_set chosen)
{
    const struct swarm_rules *rules = swarm_get_rules();
    uint32_t n_faults = 0, n_workloads = 0, n_databases = 1;

    for (uint32_t i = 0; i < rules->n; i++) {
        const struct swarm_rule *r = &rules->at[i];
        if (!choice_set_has(chosen, i)) continue;
        if (choice_set_count_common(chosen, r->table_choices) > r->table->choices_max) return false;
        n_faults += r->choice->fault.kind != 0;
        n_workloads += r->choice->workload != NULL;
        if (r->choice->workload != NULL) n_databases += r->choice->workload->n_databases;
    }
    return n_faults <= PLAN_FAULTS_MAX && n_workloads <= 1 + PLAN_EXTRA_WORKLOADS_MAX &&
           n_databases <= N_DATABASES;
}

/* Adds a choice to *chosen, and a random prerequisite if it lacks one. Returns false, and changes
 * nothing, if that is not possible. */
static bool try_add_choice(struct choice_set *chosen, uint32_t number, struct prng *p)
{
    const struct swarm_rules *rules = swarm_get_rules();
    struct choice_set more = choice_set_with(*chosen, number);

    if (!swarm_can_combine(*chosen, number) || !is_within_limits(more)) return false;
    for (uint32_t n_tried = 0, i = (uint32_t)prng_below(p, rules->n);
         !swarm_has_prerequisite(more, number); i = (i + 1) % rules->n) {
        if (n_tried++ == rules->n) return false;
        if (choice_set_has(rules->at[number].prerequisites, i)) (void)try_add_choice(&more, i, p);
    }
    *chosen = more;
    return true;
}

/* Returns the choices with which a seed starts. They ignore the probabilities, by which two rare
 * choices would hardly ever meet. The seeds take turns at featuring each choice. The other choices
 * are dealt out to that choice's turns, so that SWARM_PAIR_SEEDS consecutive seeds have every
 * possible pair. */
static struct choice_set choose_featured(uint64_t seed)
{
    const uint32_t n = swarm_get_rules()->n, n_turns = SWARM_PAIR_SEEDS / n;
    const uint32_t featured = (uint32_t)(seed % n);
    struct prng p = prng_for_name(featured, "turns");
    struct choice_set turns[SWARM_RULES_MAX] = {0};

    check(n_turns > 0 && n_turns <= SWARM_RULES_MAX);
    for (uint32_t i = 0; i < n_turns; i++)
        (void)try_add_choice(&turns[i], featured, &p);
    for (uint32_t other = 0; other < n; other++) {
        const uint64_t first = prng_below(&p, n_turns);
        for (uint32_t i = 0; i < n_turns; i++)
            if (try_add_choice(&turns[(first + i) % n_turns], other, &p)) break;
    }
    return turns[seed / n % n_turns];
}

/* Tries random choices of the table whose first choice has the number `first`, until one fits. */
static void choose_exactly_one(struct choice_set *chosen, uint32_t first, struct prng *p)
{
    const struct swarm_table *t = swarm_get_rules()->at[first].table;
    uint32_t i;

    do {
        uint64_t roll = prng_below(p, 100);
        for (i = 0; roll >= t->choices[i].percent; i++) {
            check(i + 1 < t->n);
            roll -= t->choices[i].percent;
        }
    } while (!try_add_choice(chosen, first + i, p));
}

/* Selects each choice of the table with its probability, if the seed has a prerequisite. The
 * choices are tried in random order, so that of two conflicting choices, each is selected in some
 * seeds. */
static void choose_random_subset(struct choice_set *chosen, uint32_t first, struct prng *p)
{
    const struct swarm_table *t = swarm_get_rules()->at[first].table;
    uint32_t order[SWARM_RULES_MAX] = {0};

    for (uint32_t i = 0; i < t->n; i++) {
        const uint64_t at = prng_below(p, i + 1);
        order[i] = order[at];
        order[at] = i;
    }
    for (const uint32_t *i = order; i < order + t->n; i++)
        if (prng_below(p, 100) < t->choices[*i].percent &&
            swarm_has_prerequisite(*chosen, first + *i))
            (void)try_add_choice(chosen, first + *i, p);
}

static struct choice_set draw_choices(uint64_t seed)
{
    const struct swarm_rules *rules = swarm_get_rules();
    struct prng p = prng_for_name(seed, "choices");
    struct choice_set chosen = choose_featured(seed);

    for (uint32_t first = 0; first < rules->n; first += rules->at[first].table->n) {
        if (rules->at[first].table->choices_max == 1)
            choose_exactly_one(&chosen, first, &p);
        else
            choose_random_subset(&chosen, first, &p);
    }
    return chosen;
}

/* ---- building the plan ---- */

static void add_workload(struct swarm *s, const struct workload *workload)
{
    if (s->n_workloads == 0)
        s->plan.workload = workload;
    else
        s->plan.extra_workloads[s->n_workloads - 1] = workload;
    s->n_workloads++;
}

static void add_keyspace_options(struct swarm *s, const char *options)
{
    const size_t len = strlen(s->options);

    check(len + 1 + strlen(options) < sizeof s->options);
    snprintf(s->options + len, sizeof s->options - len, "%s%s", len > 0 ? " " : "", options);
    s->plan.policies[0] = s->options;
}

static void apply_choice(struct swarm *s, uint32_t number)
{
    const struct swarm_choice *choice = swarm_get_rules()->at[number].choice;

    check(s->n_choices < SWARM_CHOICES_MAX);
    s->choices[s->n_choices++] = number;
    s->plan.traits |= choice->traits;
    if (choice->flag_offset != 0) *((bool *)&s->plan + choice->flag_offset) = true;
    if (choice->options != NULL) add_keyspace_options(s, choice->options);
    if (choice->workload != NULL) add_workload(s, choice->workload);
    if (choice->fault.kind != 0) s->plan.faults[s->n_faults++] = choice->fault;
    if (choice->apply != NULL) choice->apply(&s->plan);
}

/* Applies the choices that swarm_seeds.def lists for the seed, if it lists any. */
static bool apply_pinned_choices(struct swarm *s, uint64_t seed)
{
    for (size_t i = 0; i < sizeof pinned_seeds / sizeof *pinned_seeds; i++) {
        const char *list = pinned_seeds[i].choices;
        if (pinned_seeds[i].seed != seed) continue;
        for (struct bytes name; (name = swarm_next_word(&list)).len > 0;)
            apply_choice(s, swarm_find_choice(name));
        return true;
    }
    return false;
}

void swarm_draw_plan(struct swarm *s, uint64_t seed)
{
    struct prng p = prng_for_name(seed, plans[0].name);

    *s = (struct swarm){.plan = {.name = plans[0].name, .is_swarm = true, .shards = 1}};
    s->plan.faults_ms = (uint32_t)prng_range(&p, FAULTS_MIN_MS, FAULTS_MAX_MS);
    s->plan.net_min_us = s->plan.sync_min_us = 100;
    s->plan.net_max_us = 2000u << prng_below(&p, 4);
    s->plan.sync_max_us = 2000u << prng_below(&p, 4);
    if (!apply_pinned_choices(s, seed)) {
        const struct choice_set chosen = draw_choices(seed);
        for (uint32_t i = 0; i < swarm_get_rules()->n; i++)
            if (choice_set_has(chosen, i)) apply_choice(s, i);
    }
    if (!s->plan.feed_reader) s->plan.no_feed_reader = "the seed has not chosen one";
}

const struct plan *swarm_resolve_plan(const struct plan *plan, uint64_t seed, struct swarm *swarm)
{
    if (!plan->is_swarm) return plan;
    swarm_draw_plan(swarm, seed);
    return &swarm->plan;
}

void swarm_describe_choices(uint64_t seed, char *text, size_t size)
{
    char line[LINE_BYTES];
    struct swarm s;

    swarm_draw_plan(&s, seed);
    size_t len = (size_t)snprintf(line, sizeof line, "%sthe seed chose:", text[0] != 0 ? "\n" : "");
    for (uint32_t i = 0; i < s.n_choices; i++) {
        len += (size_t)snprintf(line + len, sizeof line - len, " %s",
                                swarm_get_rules()->at[s.choices[i]].choice->name);
        check(len < sizeof line);
    }
    check(len < size);
    const size_t at = strlen(text) < size - len ? strlen(text) : size - len - 1;
    memcpy(text + at, line, len + 1);
}
