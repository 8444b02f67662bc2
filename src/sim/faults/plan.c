/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the tables of plans, which the files in plans/ and swarm.c define, and looks up plans by
 * index or name. */
#include "sim/faults/plan.h"

#include "sim/workloads/workload.h"

extern const struct plan_table raft_plans;
extern const struct plan_table storage_plans;
extern const struct plan_table cluster_plans;
extern const struct plan_table primary_plans;
extern const struct plan_table collection_plans;
extern const struct plan_table client_plans;
extern const struct plan_table load_plans;
extern const struct plan_table paxos_fault_plans;
extern const struct plan_table multi_plans;
extern const struct plan_table txn_plans;
extern const struct plan_table bootstrap_plans;
extern const struct plan_table catch_up_plans;
extern const struct plan_table paxos_contention_plans;
extern const struct plan_table eviction_plans;
extern const struct plan_table slow_link_plans;
extern const struct plan_table placement_plans;
extern const struct plan_table high_latency_plans;
extern const struct plan_table region_plans;
extern const struct plan_table repair_plans;
extern const struct plan_table checksum_plans;
extern const struct plan_table mirror_plans;
extern const struct plan_table restore_plans;
extern const struct plan_table drill_plans;
extern const struct plan_table reshard_plans;
extern const struct plan_table scale_plans;
extern const struct plan_table feed_plans;
extern const struct plan_table hang_plans;
extern const struct plan_table swarm_plans;

static const struct plan_table *const tables[] = {
    &raft_plans,       &storage_plans,   &cluster_plans,   &primary_plans,
    &collection_plans, &client_plans,    &load_plans,      &paxos_fault_plans,
    &multi_plans,      &txn_plans,       &bootstrap_plans, &paxos_contention_plans,
    &slow_link_plans,  &placement_plans, &region_plans,    &high_latency_plans,
    &repair_plans,     &checksum_plans,  &catch_up_plans,  &eviction_plans,
    &mirror_plans,     &reshard_plans,   &restore_plans,   &scale_plans,
    &feed_plans,       &drill_plans,     &hang_plans,      &swarm_plans,
};

uint32_t plan_count(void)
{
    uint32_t n = 0;

    for (size_t i = 0; i < sizeof tables / sizeof *tables; i++)
        n += tables[i]->n;
    return n;
}

const struct plan *plan_at(uint32_t index)
{
    const struct plan_table *const *table = tables;

    check(index < plan_count());
    for (; index >= (*table)->n; table++)
        index -= (*table)->n;
    return &(*table)->plans[index];
}

const struct workload *plan_workload_at(const struct plan *plan, uint32_t index)
{
    if (index == 0) return plan->workload;
    return index <= PLAN_EXTRA_WORKLOADS_MAX ? plan->extra_workloads[index - 1] : NULL;
}

bool plan_reserves_keyspace(const struct plan *plan)
{
    const struct workload *workload;

    for (uint32_t i = 0; (workload = plan_workload_at(plan, i)) != NULL; i++)
        if (workload->is_open_loop || workload->owns_keyspace) return true;
    return plan->collection_clients;
}

bool plan_has_feed_reader(const struct plan *plan, uint64_t seed)
{
    const uint64_t base = seed % DISTANT_SEEDS_FIRST;

    if (plan_is_scale(plan) || plan->no_feed_reader != NULL) return false;
    return plan->feed_reader ||
           (base >= FEED_SEEDS_FIRST && base < FEED_SEEDS_FIRST + FEED_SEEDS_COUNT);
}

const struct plan *plan_find_by_name(const char *name)
{
    for (uint32_t i = 0; i < plan_count(); i++)
        if (strcmp(plan_at(i)->name, name) == 0) return plan_at(i);
    return NULL;
}
