/* SPDX-License-Identifier: Apache-2.0 */
/* Produces the content of GET /metrics from stat.def and metric.def. A scrape uses only local
 * state, and never waits for a disk or another server.
 *
 * Visiting 10,000 shards takes tens of milliseconds, because their state is not in the CPU's
 * caches. A large scrape is therefore spread over several event loop iterations. */
#pragma once

#include "base/buf.h"

struct server;
struct scrape;

/* Starts a scrape, which will append the metrics to `out` in the Prometheus text format,
 * version 0.0.4. `out` must stay valid until metrics_scrape_free(). */
struct scrape *metrics_scrape_start(struct server *s, struct buf *out);
/* Does a limited part of the work. Returns true when the output is complete. Otherwise call
 * the function again in the next event loop iteration. */
bool metrics_scrape_continue(struct scrape *m);
/* Frees a scrape, whether or not it is complete. */
void metrics_scrape_free(struct scrape *m);
