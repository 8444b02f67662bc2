/* SPDX-License-Identifier: Apache-2.0 */
/* Reports the running resharding in /api/status and /metrics. */
#pragma once

#include "admin/prometheus.h"
#include "context/context.h"

enum reshard_metric {
    RESHARD_METRIC_PERCENT,
    RESHARD_METRIC_LAG_BYTES,
    RESHARD_METRIC_ATTEMPT,
};

/* Appends the field "resharding", which is null while no resharding runs. */
void reshard_status_write_json(const struct server *s, struct buf *out);
/* Writes the sample of one metric, or nothing while no resharding runs. */
void reshard_status_write_metric(const struct server *s, struct prometheus *p,
                                 enum reshard_metric metric);
