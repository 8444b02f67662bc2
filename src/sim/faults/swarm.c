/* SPDX-License-Identifier: Apache-2.0 */
/* Draws the plan of a swarm seed from the tables in swarm_choices.c. See swarm.h. */
#include "sim/faults/swarm.h"

#include <stdio.h>

#include "base/hash.h"
#include "sim/faults/swarm_choices.h"

enum { FAULTS_MIN_MS = 3000, FAULTS_MAX_MS = 9000, LINE_BYTES = 1024 };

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

/* ---- lists of names and tags ---- */

/* Removes the first word from *list and returns that word, which is empty at the end. */
static struct bytes next_word(const char **list)
{
    if (*list == NULL) return BYTES_OF("");
    const struct bytes word = {(const uint8_t *)*list, strcspn(*list, " ")};
    *list += word.len + strspn(*list + word.len, " ");
    return word;
}

static bool has_name_or_tag(const struct swarm_choice *choice, struct bytes word)
{
    const char *tags = choice->tags;

    for (struct bytes tag; (tag = next_word(&tags)).len > 0;)
        if (bytes_equal(tag, word)) return true;
    return bytes_equal(bytes_of_str(choice->name), word);
}

static bool is_choice_in_list(const struct swarm_choice *choice, const char *list)
{
    for (struct bytes word; (word = next_word(&list)).len > 0;)
        if (has_name_or_tag(choice, word)) return true;
    return false;
}

static bool has_chosen_any(const struct swarm *s, const char *list)
{
    for (uint32_t i = 0; i < s->n_choices; i++)
        if (is_choice_in_list(s->choices[i], list)) return true;
    return false;
}

static bool is_known_name_or_tag(struct bytes word)
{
    for (const struct swarm_table *t = swarm_tables; t->n > 0; t++)
        for (uint32_t i = 0; i < t->n; i++)
            if (has_name_or_tag(&t->choices[i], word)) return true;
    return false;
}

static void check_words_are_known(const char *list)
{
    for (struct bytes word; (word = next_word(&list)).len > 0;)
        check(is_known_name_or_tag(word));
}

/* Checks that no list has a misspelled word, which would silently exclude a choice. */
static void check_swarm_tables(void)
{
    for (const struct swarm_table *t = swarm_tables; t->n > 0; t++)
        for (uint32_t i = 0; i < t->n; i++)
            check_words_are_known(t->choices[i].requires_any);
    for (const struct swarm_conflict *c = swarm_conflicts; c->a != NULL; c++) {
        check_words_are_known(c->a);
        check_words_are_known(c->b);
    }
}

/* ---- choosing ---- */

static bool can_add_choice(const struct swarm *s, const struct swarm_choice *choice)
{
    if (choice->requires_any != NULL && !has_chosen_any(s, choice->requires_any)) return false;
    if (choice->fault.kind != 0 && s->n_faults == PLAN_FAULTS_MAX) return false;
    if (choice->workload != NULL && s->n_workloads > PLAN_EXTRA_WORKLOADS_MAX) return false;
    for (const struct swarm_conflict *c = swarm_conflicts; c->a != NULL; c++)
        if ((is_choice_in_list(choice, c->a) && has_chosen_any(s, c->b)) ||
            (is_choice_in_list(choice, c->b) && has_chosen_any(s, c->a)))
            return false;
    return true;
}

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

static void apply_choice(struct swarm *s, const struct swarm_choice *choice)
{
    check(s->n_choices < SWARM_CHOICES_MAX);
    s->choices[s->n_choices++] = choice;
    s->plan.traits |= choice->traits;
    if (choice->flag_offset != 0) *((bool *)&s->plan + choice->flag_offset) = true;
    if (choice->options != NULL) add_keyspace_options(s, choice->options);
    if (choice->workload != NULL) add_workload(s, choice->workload);
    if (choice->fault.kind != 0) s->plan.faults[s->n_faults++] = choice->fault;
    if (choice->apply != NULL) choice->apply(&s->plan);
}

/* Returns a random number stream that depends only on the seed and the choice's name. Adding a
 * choice to a table therefore rarely changes the runs that do not select it. */
static struct prng prng_for_name(uint64_t seed, const char *name)
{
    return prng_for_stream(seed, hash64(bytes_of_str(name)));
}

static void choose_exactly_one(struct swarm *s, const struct swarm_table *t, uint64_t seed)
{
    struct prng p = prng_for_name(seed, t->choices[0].name);
    const struct swarm_choice *choice;

    do {
        uint64_t roll = prng_below(&p, 100);
        for (choice = t->choices; roll >= choice->percent; choice++) {
            check(choice + 1 < t->choices + t->n);
            roll -= choice->percent;
        }
    } while (!can_add_choice(s, choice));
    apply_choice(s, choice);
}

/* Selects each choice of the table with its probability. The choices are tried in random order, so
 * that of two conflicting choices, each is selected in some seeds. */
static void choose_random_subset(struct swarm *s, const struct swarm_table *t, uint64_t seed)
{
    enum { RANKS = 16 };
    const uint32_t n_before = s->n_choices;

    for (uint64_t rank = 0; rank < RANKS; rank++) {
        for (uint32_t i = 0; i < t->n && s->n_choices - n_before < t->choices_max; i++) {
            const struct swarm_choice *choice = &t->choices[i];
            struct prng p = prng_for_name(seed, choice->name);
            if (prng_below(&p, 100) < choice->percent && prng_below(&p, RANKS) == rank &&
                can_add_choice(s, choice))
                apply_choice(s, choice);
        }
    }
}

static void generate_swarm_plan(struct swarm *s, uint64_t seed)
{
    struct prng p = prng_for_name(seed, plans[0].name);

    check_swarm_tables();
    *s = (struct swarm){.plan = {.name = plans[0].name, .is_swarm = true, .shards = 1}};
    s->plan.faults_ms = (uint32_t)prng_range(&p, FAULTS_MIN_MS, FAULTS_MAX_MS);
    s->plan.net_min_us = s->plan.sync_min_us = 100;
    s->plan.net_max_us = 2000u << prng_below(&p, 4);
    s->plan.sync_max_us = 2000u << prng_below(&p, 4);
    for (const struct swarm_table *t = swarm_tables; t->n > 0; t++) {
        if (t->choices_max == 1)
            choose_exactly_one(s, t, seed);
        else
            choose_random_subset(s, t, seed);
    }
    if (!s->plan.feed_reader) s->plan.no_feed_reader = "the seed has not chosen one";
}

const struct plan *swarm_resolve_plan(const struct plan *plan, uint64_t seed, struct swarm *swarm)
{
    if (!plan->is_swarm) return plan;
    generate_swarm_plan(swarm, seed);
    return &swarm->plan;
}

void swarm_describe_choices(uint64_t seed, char *text, size_t size)
{
    char line[LINE_BYTES];
    struct swarm s;

    generate_swarm_plan(&s, seed);
    size_t len = (size_t)snprintf(line, sizeof line, "%sthe seed chose:", text[0] != 0 ? "\n" : "");
    for (uint32_t i = 0; i < s.n_choices; i++) {
        len += (size_t)snprintf(line + len, sizeof line - len, " %s", s.choices[i]->name);
        check(len < sizeof line);
    }
    check(len < size);
    const size_t at = strlen(text) < size - len ? strlen(text) : size - len - 1;
    memcpy(text + at, line, len + 1);
}
