/* SPDX-License-Identifier: Apache-2.0 */
/* Implements FAULT_REGION. See region_outage.h. */
#include "sim/faults/region_outage.h"

#include "sim/workloads/client.h"

enum { REACTION_MS = 2500 }; /* The longest time until the operator forces a failover. */

const char *region_outage_successor(const char *lost)
{
    return strcmp(lost, "eu") == 0 ? "us" : "eu";
}

static bool is_hit(const struct world *w, const struct fault *f, uint32_t machine)
{
    return w->net.region[machine] == w->net.region[f->a];
}

static bool is_partition(const struct fault *f)
{
    return f->n == REGION_CUT || f->n == REGION_CUT_FORCE;
}

/* Calls `change` for both directions of each link between machine `i` and other regions. */
static void change_links(struct world *w, const struct fault *f, uint32_t i,
                         void (*change)(struct net *net, uint32_t from, uint32_t to))
{
    for (uint32_t k = 0; k < w->plan->machines; k++) {
        if (is_hit(w, f, k)) continue;
        change(&w->net, i, k);
        change(&w->net, k, i);
    }
}

static void on_force(void *ctx, uint64_t number, uint64_t unused)
{
    struct world *w = ctx;
    const struct fault *f = &w->schedule.faults[number];
    uint32_t asked = (uint32_t)prng_below(&w->faults, w->plan->machines);

    (void)unused;
    while (is_hit(w, f, asked))
        asked = (asked + 1) % w->plan->machines;
    clients_failover_to_region(w, asked, region_outage_successor(w->machines[f->a].region), true);
}

void region_outage_begin(struct world *w, uint64_t number, const struct machine *m)
{
    struct fault *f = &w->schedule.faults[number];

    f->a = m->index;
    if (f->n == REGION_FAILOVER) {
        clients_failover_to_region(w, m->index, m->region, false);
        return;
    }
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        if (!is_hit(w, f, i)) continue;
        if (is_partition(f)) {
            change_links(w, f, i, net_cut);
            continue;
        }
        w->machines[i].away++;
        w->report.marks[MARK_power_cuts]++;
        world_kill(w, i, true);
    }
    if (f->n == REGION_LOST_FORCE || f->n == REGION_CUT_FORCE)
        timeline_at(&w->time, w->time.now_ns + prng_below(&w->faults, REACTION_MS * NS_PER_MS),
                    on_force, w, number, 0);
}

void region_outage_end(struct world *w, const struct fault *f)
{
    for (uint32_t i = 0; i < w->plan->machines && f->n != REGION_FAILOVER; i++) {
        struct machine *m = &w->machines[i];
        if (!is_hit(w, f, i)) continue;
        if (is_partition(f)) {
            change_links(w, f, i, net_mend);
        } else if (--m->away == 0) {
            m->power = true;
            world_start(w, i);
        }
    }
}
