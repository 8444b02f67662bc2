/* SPDX-License-Identifier: Apache-2.0 */
/* A thread of `sennit backup --follow` that checks the current generation and deletes old ones.
 * Both can take hours, during which the feed must still be read.
 *
 * A corrupt or missing segment makes all later times of its generation unrestorable, and writing
 * does not reveal that. So the thread lists the generation often. It verifies each new generation
 * (verify/verification.h), and repeats that after --verify-every. */
#pragma once

#include "backup/archive/archive.h"
#include "backup/archive/layout.h"
#include "backup/archive/spans.h"

/* What the writer has stored, and what it wants to keep. */
struct maintenance_orders {
    uint64_t epoch;      /* The writer's. */
    uint32_t generation; /* The current one, or 0. */
    uint32_t n_segments; /* The number of its segments that must be intact. */
    int64_t oldest_ms;   /* Generations that end before this time are deleted. 0 keeps all. */
    struct archive_span durable; /* The generation's newest complete span that must be readable. */
    bool lacks_writes;           /* That span may lack the writes at an unreachable replica. */
    struct cli_target target;    /* A server that has replied recently. */
};

/* The result of the latest check that had one. */
struct maintenance_findings {
    int64_t verified_ms;     /* When the last successful verification began, or 0. */
    uint32_t bad_generation; /* The generation in which a later check has found a fault, or 0. */
    /* What differs, such as "keyspace k". Is empty if an object is corrupt or missing. */
    char part[96];
};

struct maintenance;

/* Starts the thread, which opens `archive` again. `verified_ms` is the last verification by an
 * earlier process, or 0. A process has at most one such thread. If it cannot be started, as in the
 * simulator, maintenance_update() does its work, except for the verifications. */
struct maintenance *maintenance_start(const struct archive *archive,
                                      const struct archive_options *options, int64_t verified_ms);
/* Replaces the orders. */
struct maintenance_findings maintenance_update(struct maintenance *m,
                                               const struct maintenance_orders *orders);
/* Ends the thread. */
void maintenance_stop(struct maintenance *m);
