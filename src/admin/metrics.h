/* SPDX-License-Identifier: Apache-2.0 */
/* Produces the content of GET /metrics from the table in stat.def. */
#pragma once

#include "base/buf.h"

struct server;

/* Appends all metrics of this server in the Prometheus text format, version 0.0.4. Uses
 * only local state, and never waits for a disk or another server. */
void metrics_write(struct server *s, struct buf *out);
