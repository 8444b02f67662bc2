/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the last hour of the cluster's traffic in memory for /api/history, so that the dashboard's
 * charts also show the time before the page was opened.
 *
 * Each server with an HTTP port collects the counters of all servers at an interval. A history
 * that each server kept only about itself would be missing after that server has failed, which is
 * when an operator opens the dashboard. */
#pragma once

#include "context/context.h"

enum { TRAFFIC_SAMPLES_MAX = 120 };

/* A zeroed struct is an empty history. */
struct traffic_history {
    /* The last complete collection of reports and the running one, or NULL. */
    struct gather *previous, *running;
    struct instant previous_at, running_at, next_at;
    /* A ring of JSON objects. Sample i is at i % TRAFFIC_SAMPLES_MAX. */
    struct buf samples[TRAFFIC_SAMPLES_MAX];
    uint64_t n_samples;
};

/* Starts a collection of reports if one is due, or turns a complete collection into a sample. */
void traffic_history_tick(struct server *s, struct traffic_history *h);
/* Appends the /api/history document. */
void traffic_history_write_json(const struct traffic_history *h, struct buf *out);
/* Frees the samples and the collections. */
void traffic_history_free(struct server *s, struct traffic_history *h);
