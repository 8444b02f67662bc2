/* SPDX-License-Identifier: Apache-2.0 */
/* Prints benchmark results as a table or as JSON. */
#pragma once

#include "cli/bench/plan.h"
#include "cli/bench/worker.h"

/* The results for one keyspace. */
struct measurement {
    /* Keyspace name, or NULL if none was given and the server has no keyspaces. */
    const char *keyspace;
    /* The KEYSPACE INFO reply. Empty for servers such as Redis. */
    struct owned_reply policy;
    bool was_filled, was_stopped;
    struct outcome fill, load;
};

/* Prints n measurements as a table, followed by warnings and any histograms. */
void report_text(const struct plan *p, const struct measurement *all, uint32_t n);
/* Prints n measurements as a JSON array. */
void report_json(const struct plan *p, const struct measurement *all, uint32_t n);

/* Returns the number of successful requests per second. */
double outcome_rate(const struct outcome *o);
/* Returns false if a run with --rate ended significantly behind its schedule. */
bool outcome_kept_up(const struct outcome *o);
