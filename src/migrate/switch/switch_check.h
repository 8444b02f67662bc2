/* SPDX-License-Identifier: Apache-2.0 */
/* The comparison steps of `sennit import --switch` (libclient/switchover.h), for all masters of the
 * source. change_tracker.h collects the keys that change.
 *
 * With PSYNC, the offset proves that sennit has every write. So the last passes have a time limit,
 * and the keys that remain are named and counted as changing. Without PSYNC, the last pass is that
 * proof, and has no limit. */
#pragma once

#include "migrate/compare/compare.h"
#include "migrate/switch/switch_steps.h"

/* Set `session`, and zero the other fields. The struct must not move. */
struct switch_check {
    struct switch_session *session;
    struct mem mem;
    struct checked_master *masters;
    uint32_t n_masters;
    bool is_tracking; /* Every master reports its changes. */
    struct compare_counts counts;
};

/* Runs STEP_COMPARE_ALL, unless the source cannot report its changes. */
enum switch_result switch_check_begin(struct switch_check *k);
/* Runs STEP_COMPARE_CHANGES. Compares all keys if no changes were tracked. */
enum switch_result switch_check_continue(struct switch_check *k);
/* Returns whether a command has changed all keys since the last pass over all keys. */
bool switch_check_is_outdated(const struct switch_check *k);
/* Warns of the first keys that the last pass has left. Prints the result of a passed check to
 * stdout or, unless `doc` is NULL, adds it to that object. */
void switch_check_report(const struct switch_check *k, struct buf *doc);
/* Closes the connections. switch_check_begin() may be called again. */
void switch_check_close(struct switch_check *k);
