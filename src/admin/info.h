/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the INFO fields of stat.def in formats other than INFO's own. CONFIG RESETSTAT
 * does not affect the counters in these formats, because their readers compute rates. */
#pragma once

#include "txn/coordinator.h"

struct prometheus;

/* The sums over the local replicas that both INFO and the metrics report. */
struct shard_totals {
    uint64_t memtable_bytes, locks;
    uint32_t n_led, n_followed;
    struct in_doubt_stats doubts; /* Prepared and in-doubt cross-shard transactions. */
};
/* Adds the local replica of a group, if there is one, to `totals`. */
void info_add_shard(const struct server *s, const struct group_state *gs,
                    struct shard_totals *totals);

/* Appends one JSON object with this server's single-valued INFO fields. A TEXT field is a
 * string, and the other fields are numbers. Unknown values are omitted. */
void info_write_json(struct server *s, struct buf *out);
/* Writes the INFO fields that stat.def exports as metrics, in base units. Visits no
 * shards: the caller has collected `totals` from all groups. */
void info_export_metrics(struct server *s, const struct shard_totals *totals, struct prometheus *p);
/* Makes the counters of the INFO command start from 0 again, for CONFIG RESETSTAT. */
void info_reset_counters(struct server *s);
