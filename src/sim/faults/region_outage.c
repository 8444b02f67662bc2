/* SPDX-License-Identifier: Apache-2.0 */
/* Implements FAULT_REGION. See region_outage.h. */
#include "sim/faults/region_outage.h"

#include "sim/workloads/basic_clients.h"

enum { FORCE_DELAY_MAX_MS = 2500 }; /* The longest time until the operator forces a failover. */

const char *region_outage_failover_target(const char *lost_region)
{
    return strcmp(lost_region, "eu") == 0 ? "us" : "eu";
}

static bool is_in_affected_region(const struct world *w, const struct fault *f, uint32_t machine)
{
    return w->net.region[machine] == w->net.region[f->a];
}

static bool is_partition(const struct fault *f)
{
    return f->param == REGION_PARTITION || f->param == REGION_PARTITION_FORCE;
}

/* Calls `change` for both directions of each link between machine `i` and other regions. */
static void change_cross_region_links(struct world *w, const struct fault *f, uint32_t i,
                                      void (*change)(struct net *net, uint32_t from, uint32_t to))
{
    for (uint32_t k = 0; k < w->plan->machines; k++) {
        if (is_in_affected_region(w, f, k)) continue;
        change(&w->net, i, k);
        change(&w->net, k, i);
    }
}

static void on_force_region_failover_timer(void *ctx, uint64_t fault_index, uint64_t unused)
{
    struct world *w = ctx;
    const struct fault *f = &w->schedule.faults[fault_index];
    uint32_t target = (uint32_t)prng_below(&w->fault_prng, w->plan->machines);

    (void)unused;
    while (is_in_affected_region(w, f, target))
        target = (target + 1) % w->plan->machines;
    operator_queue_region_failover(w, target,
                                   region_outage_failover_target(w->machines[f->a].region), true);
}

void region_outage_begin(struct world *w, uint64_t fault_index, const struct machine *m)
{
    struct fault *f = &w->schedule.faults[fault_index];

    f->a = m->index;
    if (f->param == REGION_FAILOVER) {
        operator_queue_region_failover(w, m->index, m->region, false);
        return;
    }
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        if (!is_in_affected_region(w, f, i)) continue;
        if (is_partition(f)) {
            change_cross_region_links(w, f, i, net_cut_link);
            continue;
        }
        w->machines[i].n_power_off_faults++;
        w->report.marks[MARK_power_cuts]++;
        world_kill_server(w, i, true);
    }
    if (f->param == REGION_LOST_FORCE || f->param == REGION_PARTITION_FORCE)
        timeline_schedule(
            &w->time, w->time.now_ns + prng_below(&w->fault_prng, FORCE_DELAY_MAX_MS * NS_PER_MS),
            on_force_region_failover_timer, w, fault_index, 0);
}

void region_outage_end(struct world *w, const struct fault *f)
{
    for (uint32_t i = 0; i < w->plan->machines && f->param != REGION_FAILOVER; i++) {
        struct machine *m = &w->machines[i];
        if (!is_in_affected_region(w, f, i)) continue;
        if (is_partition(f)) {
            change_cross_region_links(w, f, i, net_heal_link);
        } else if (--m->n_power_off_faults == 0) {
            m->has_power = true;
            /* The replacement of a lost disk may have started the server already. */
            if (m->process == NULL) world_start_server(w, i);
        }
    }
}
