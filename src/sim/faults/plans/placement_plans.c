/* SPDX-License-Identifier: Apache-2.0 */
/* The plans for keyspaces with REGIONS. See checkers/regions.c. plan.h describes the fields. No
 * plan includes the region "sa" in its REGIONS option. */
#include "sim/faults/plan.h"
#include "sim/workloads/workload.h"

#define COMMON                                                                                     \
    .shards = 1, .workload = &workload_regions, .net_min_us = 100, .net_max_us = 6000,             \
    .sync_min_us = 100, .sync_max_us = 5000

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "region-alter",
        .about = "REGIONS changes and servers are drained, under load and faults",
        .machines = 7, .regions = "aaabbcd", .faults_ms = 6000, COMMON,
        .faults = {
            {FAULT_ALTER_KEYSPACE, 2, 5, 0, 0, 0, 4}, {FAULT_KILL, 0, 3, 50, 3000, 0, 0},
            {FAULT_PARTITION, 0, 2, 200, 3000, 0, 0},
            {FAULT_MEMBERSHIP, 0, 2, 0, 0, MEMBER_DRAIN, MEMBER_ACTIVATE},
            {FAULT_REGION, 0, 2, 0, 0, REGION_FAILOVER, REGION_FAILOVER},
        },
        .marks = {MARK_ops_completed, MARK_config_changes},
        .n_marks = 2,
        .policies = {"MODE raft REGIONS eu:3,us:2 SURVIVE zone READ lease",
                     "MODE raft REGIONS us:3,eu:1 SURVIVE zone READ lease",
                     "MODE raft REGIONS eu:2,us:2,ap:1 SURVIVE region READ lease",
                     "MODE raft REGIONS ap:1,eu:2 SURVIVE none READ lease",
                     "MODE raft REGIONS eu:3 SURVIVE zone READ lease"},
    },
    {
        .name = "region-paxos",
        .about = "REGIONS of a MODE paxos keyspace changes under load and faults",
        .machines = 6, .regions = "aaabbd", .faults_ms = 4000, .traits = PLAN_ANY_POLICY,
        COMMON,
        .faults = {
            {FAULT_ALTER_KEYSPACE, 1, 4, 0, 0, 0, 2}, {FAULT_KILL, 0, 2, 50, 2000, 0, 0},
            {FAULT_PARTITION, 0, 1, 200, 2000, 0, 0},
        },
        .marks = {MARK_ops_completed},
        .n_marks = 1,
        .policies = {"MODE paxos REGIONS eu:3", "MODE paxos REGIONS us:2,eu:1",
                     "MODE paxos REGIONS us:1"},
    },
    {
        .name = "region-multi",
        .about = "REGIONS of a MODE multi keyspace changes under load and faults",
        .machines = 5, .regions = "aabbd", .faults_ms = 4000,
        .traits = PLAN_MULTI | PLAN_ANY_POLICY, COMMON,
        .faults = {
            {FAULT_ALTER_KEYSPACE, 1, 4, 0, 0, 0, 2}, {FAULT_KILL, 0, 2, 50, 2000, 0, 0},
            {FAULT_PARTITION, 0, 1, 200, 2000, 0, 0},
        },
        .marks = {MARK_ops_completed},
        .n_marks = 1,
        .policies = {"MODE multi CONFLICT crdt REGIONS eu:2",
                     "MODE multi CONFLICT crdt REGIONS us:3",
                     "MODE multi CONFLICT crdt REGIONS eu:2,us:1"},
    },
    {
        .name = "region-loss",
        .about = "a region is lost or partitioned under SURVIVE region",
        .machines = 6, .regions = "aaabcc", .faults_ms = 2000, .traits = PLAN_ANY_POLICY,
        COMMON,
        .faults = {
            {FAULT_REGION, 1, 1, 11000, 12000, REGION_LOST, REGION_PARTITION},
            {FAULT_KILL, 0, 1, 50, 3000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_elections},
        .n_marks = 2,
        .policies = {"MODE raft REGIONS eu:2,us:1,ap:2 SURVIVE region READ lease",
                     "MODE primary REGIONS eu:2,us:1,ap:2 SURVIVE region ACK 2 READ lease"},
    },
    {
        .name = "region-force",
        .about = "a region is lost or partitioned, and the operator forces a failover to "
                 "another region",
        .machines = 7, .regions = "aaabbbc", .faults_ms = 2000,
        .traits = PLAN_LOSSY | PLAN_ANY_POLICY | PLAN_LONG_LOGS, COMMON,
        .faults = {
            {FAULT_REGION, 1, 1, 11000, 12000, REGION_LOST_FORCE, REGION_PARTITION_FORCE},
            {FAULT_KILL, 0, 1, 50, 3000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_epochs, MARK_lossy_forced_failovers},
        .n_marks = 3,
        .policies = {"MODE raft REGIONS eu:3,us:3 READ lease",
                     "MODE primary REGIONS eu:3,us:3,ap:1 ACK 1 READ lease"},
    },
};
/* clang-format on */
const struct plan_table placement_plans = PLAN_TABLE(plans);
