/* SPDX-License-Identifier: Apache-2.0 */
/* The report of `sennit-sim --pairs`: the pairs of swarm choices that no seed of a range combines.
 *
 * Such a pair passes only if an exhaustive search shows that the conflicts and the exactly-one
 * tables exclude it. The search ignores probabilities and limits, so a pair that only those keep
 * apart fails. */
#include <stdio.h>

#include "sim/faults/swarm.h"
#include "sim/faults/swarm_rules.h"

/* Returns why no run can have both choices, or NULL if a run can. */
static const char *explain_pair(const struct swarm_rules *rules, uint32_t a, uint32_t b)
{
    const struct choice_set none = {0};

    if (swarm_can_combine(choice_set_with(none, a), b)) return NULL;
    /* A choice that no run can have would explain all of its pairs. */
    if (!swarm_can_combine(none, a) || !swarm_can_combine(none, b)) return NULL;
    const struct swarm_conflict *conflict = swarm_find_conflict(a, b);
    if (conflict != NULL) return conflict->reason;
    return choice_set_has(rules->at[a].excluded, b) ? "they are alternatives"
                                                    : "the choices that they need conflict";
}

int swarm_report_pairs(uint64_t first_seed, uint32_t n_seeds)
{
    const struct swarm_rules *rules = swarm_get_rules();
    struct choice_set met[SWARM_RULES_MAX] = {0};
    uint32_t n_met = 0, n_excluded = 0, n_failed = 0;
    struct swarm s;

    for (uint64_t seed = first_seed; seed < first_seed + n_seeds; seed++) {
        swarm_draw_plan(&s, seed);
        for (uint32_t i = 0; i < s.n_choices; i++)
            for (uint32_t k = 0; k < s.n_choices; k++)
                met[s.choices[i]] = choice_set_with(met[s.choices[i]], s.choices[k]);
    }
    for (uint32_t a = 0; a < rules->n; a++) {
        for (uint32_t b = a + 1; b < rules->n; b++) {
            n_met += choice_set_has(met[a], b);
            if (choice_set_has(met[a], b)) continue;
            const char *reason = explain_pair(rules, a, b);
            printf("%s %s + %s: %s\n", reason != NULL ? "excluded" : "FAILED",
                   rules->at[a].choice->name, rules->at[b].choice->name,
                   reason != NULL ? reason : "they never met, and no conflict says why");
            n_excluded += reason != NULL;
            n_failed += reason == NULL;
        }
    }
    printf("%u pairs of %u choices met in %u seeds, and %u are excluded\n", n_met, rules->n,
           n_seeds, n_excluded);
    printf("%u passed, %u failed\n", n_met + n_excluded, n_failed);
    return n_failed > 0;
}
