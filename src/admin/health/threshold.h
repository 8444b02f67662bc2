/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the limits beyond which a figure is a warning. The dashboard gets them in /api/status,
 * and the alert rules in the metric sennit_threshold. */
#pragma once

#include "meta/registration/registration.h"

/* Under load, a healthy replica is always a few entries behind. An idle mirror records a contact
 * every 5 seconds. `sync_us` is a histogram's bucket limit, because a percentile is interpolated
 * within a bucket. */
/* clang-format off */
#define THRESHOLDS(X) \
    X(replica_lag_entries, 1000) X(replica_lag_ms, 10000) X(tombstone_age_ms, 60000) \
    X(job_lag_ms, REGISTRATION_LAG_WARN_MS) X(mirror_delay_ms, 15000) X(retention_percent, 75) \
    X(sync_us, 102400) X(used_percent, 90) X(errors_percent, 1) \
    X(hot_shard_commands_per_s, 500)
/* clang-format on */

#define DECLARE_THRESHOLD(name, value) THRESHOLD_##name = (value),
enum { THRESHOLDS(DECLARE_THRESHOLD) };
