/* SPDX-License-Identifier: Apache-2.0 */
/* A thread of `sennit backup --follow` that checks the current generation and deletes old ones.
 * Both can take minutes, during which the feed must still be read.
 *
 * A corrupt or missing segment makes all later times of its generation unrestorable, and writing
 * does not reveal that. So the thread lists the generation often, and sometimes reads it. */
#pragma once

#include "backup/archive/layout.h"

/* What the writer has stored, and what it wants to keep. */
struct maintenance_orders {
    uint64_t epoch;      /* The writer's. */
    uint32_t generation; /* The current one, or 0. */
    uint32_t n_segments; /* The number of its segments that must be intact. */
    int64_t oldest_ms;   /* Generations that end before this time are deleted. 0 keeps all. */
};

struct maintenance;

/* Starts the thread, which opens `archive` again. A process has at most one such thread. If it
 * cannot be started, as in the simulator, maintenance_update() does its work. */
struct maintenance *maintenance_start(const struct archive *archive);
/* Replaces the orders. Returns whether the thread has found damage in orders->generation. */
bool maintenance_update(struct maintenance *m, const struct maintenance_orders *orders);
/* Ends the thread. */
void maintenance_stop(struct maintenance *m);
