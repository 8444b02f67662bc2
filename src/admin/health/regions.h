/* SPDX-License-Identifier: Apache-2.0 */
/* Reports, for one keyspace, what the loss of each region would mean and where replicas
 * are missing. KEYSPACE HEALTH and /metrics both use these rows. */
#pragma once

#include "meta/survival.h"
#include "route/stats/report.h"

enum { REGION_ROWS_MAX = 32 };

struct region_row {
    struct bytes name; /* Valid until the next meta_apply(). */
    /* The replicas that REGIONS asks for, and how many of them are missing in the worst shard. */
    uint32_t wanted, missing;
    enum region_loss loss; /* Also counts the replicas that have already failed. */
};

/* Fills `rows` and returns their number. The regions in the keyspace's REGIONS option come
 * first, followed by the cluster's other regions. Returns 0 if the cluster does not use
 * regions. A NULL `k` means the meta shard. The reports in `g` show which replicas have failed.
 * If `g` is NULL, those are the replicas on the servers that this server cannot reach. */
uint32_t regions_build_rows(const struct server *s, const struct gather *g,
                            const struct meta_keyspace *k, struct region_row rows[REGION_ROWS_MAX]);
/* Writes the fields "regions" and "misplaced_shards" of a KEYSPACE HEALTH row. */
void regions_write_health_fields(const struct server *s, const struct gather *g,
                                 const struct meta_keyspace *k, struct reply *r);
