/* SPDX-License-Identifier: Apache-2.0 */
/* Prints benchmark results as a table or as JSON. */
#pragma once

#include "cli/bench/options.h"
#include "cli/bench/worker.h"

/* The results for one keyspace. */
struct keyspace_measurement {
    /* Keyspace name, or NULL if none was given and the server has no keyspaces. */
    const char *keyspace;
    /* The KEYSPACE INFO reply. Empty for servers such as Redis. */
    struct owned_reply policy;
    bool was_filled, was_stopped;
    struct bench_result fill, load;
};

/* Prints n measurements as a table, followed by warnings and any histograms. */
void bench_report_print_text(const struct bench_options *p,
                             const struct keyspace_measurement *measurements, uint32_t n);
/* Prints n measurements as a JSON array. */
void bench_report_print_json(const struct bench_options *p,
                             const struct keyspace_measurement *measurements, uint32_t n);
