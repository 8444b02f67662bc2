/* SPDX-License-Identifier: Apache-2.0 */
/* A randomized run of a small cluster of Raft cores. Clients write and read while the run injects
 * these events:
 *
 *    - lost, duplicated and delayed messages, and partitions
 *    - slow disks, crashes that lose unsynced writes, and corrupt logs
 *    - membership changes and leadership transfers
 *
 * Invariants are checked after each event. */
#pragma once

#include "unit.h"

#include "replication/raft/raft.h"

enum { VIOLATION_TEXT_MAX = 200 };

enum fault_profile { FAULTS_DEFAULT = 0, FAULTS_HIGH, FAULTS_LOSSY, FAULTS_CLOCK_RATES };

/* Counts how often the runs have reached each feature. */
struct raft_coverage {
    uint64_t commits, reads, follower_reads, lease_reads, snapshots, loads, joint_configs, repairs;
    uint64_t leaders;
};

/* Runs one seed, and adds to *coverage. Returns false if a check failed, with the description in
 * `text`. */
bool raft_world_run(uint64_t seed, struct raft_settings settings, enum fault_profile profile,
                    struct raft_coverage *coverage, char text[VIOLATION_TEXT_MAX]);
