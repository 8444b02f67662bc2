/* SPDX-License-Identifier: Apache-2.0 */
/* Reports a running import to the target cluster with BACKUP REPORT, so that `sennit status` and
 * the dashboard show the import, and show a problem if it stops.
 *
 * The reports come from a thread with its own connection, because an import blocks while it loads
 * a snapshot. The import does not depend on them: an older cluster, or a user without the
 * permission, merely gets no reports. */
#pragma once

#include "migrate/options.h"

struct job_reporter;

/* Registers the import under the name of its file or source, and starts the thread. */
struct job_reporter *job_reporter_start(const struct import_options *options);
/* Records that the import follows its source with a lag of `lag_ms`. A negative lag means that a
 * snapshot is being loaded, which is also the initial state. `r` may be NULL. */
void job_reporter_update(struct job_reporter *r, bool is_connected, int64_t lag_ms);
/* Stops the thread and frees `r`, which may be NULL. Removes the registration if the import
 * `has_succeeded`, and otherwise reports the failure. */
void job_reporter_finish(struct job_reporter *r, bool has_succeeded);
