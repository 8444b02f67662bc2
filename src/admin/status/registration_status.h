/* SPDX-License-Identifier: Apache-2.0 */
/* Reports the registered backups and standbys, for BACKUP LIST and /metrics. Both
 * use this server's copy, so they work without a quorum. */
#pragma once

#include "context/context.h"

struct registration;

/* Writes the reply to BACKUP LIST. */
void registration_list_command(const struct server *s, struct viewer viewer, struct reply *reply);
/* Returns the time since the job's last report. */
int64_t registration_report_age_ms(const struct server *s, const struct registration *r);
/* Returns the age of the job's cut at its last report, or -1 without a cut. The cut of a stopped
 * job no longer advances, so its lag grows with the time. */
int64_t registration_lag_ms(const struct server *s, const struct registration *r);
