/* SPDX-License-Identifier: Apache-2.0 */
/* Reports the registered backups and standbys, for BACKUP LIST and /metrics. Both
 * use this server's copy, so they work without a quorum. */
#pragma once

#include "admin/prometheus.h"
#include "context/context.h"

enum registration_metric {
    REGISTRATION_REPORT_AGE,
    REGISTRATION_HAS_PROBLEM,
    REGISTRATION_HAS_WARNING,
    REGISTRATION_HAS_DIFFERENCE,
    REGISTRATION_IS_UNVERIFIED,
    REGISTRATION_VERIFIED_TIME,
    REGISTRATION_RESTORABLE_TIME,
    REGISTRATION_STANDBY_LAG,
};

/* Writes the reply to BACKUP LIST. */
void registration_list_command(const struct server *s, struct viewer viewer, struct reply *reply);
/* Writes one sample for each registration that has the metric. */
void registration_status_write_metric(const struct server *s, struct prometheus *p,
                                      enum registration_metric metric);
