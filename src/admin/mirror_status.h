/* SPDX-License-Identifier: Apache-2.0 */
/* Reports how well a keyspace follows another cluster (shard/mirror/mirror_apply.h), for KEYSPACE
 * INFO and /metrics. */
#pragma once

#include "route/stats/report.h"

/* The worst values over the shards of a mirror. `worst.state` is MIRROR_NONE if no shard
 * has a cursor. */
struct mirror_summary {
    struct mirror_progress worst;
    uint32_t shards_in_snapshot;
    struct group_id stalest;   /* The shard whose last contact is the oldest. */
    int64_t newest_contact_ms; /* The time since any shard had a contact, or -1. */
};

enum { MIRROR_INFO_PAIRS = 6 };

/* Adds one shard to a summary, which starts as all zeros. */
void mirror_summary_add(struct mirror_summary *sum, struct group_id group,
                        struct mirror_progress progress);
/* Returns the summary of a keyspace from the reports in `g`. */
struct mirror_summary mirror_summary_from_reports(const struct server *s, const struct gather *g,
                                                  uint32_t keyspace);
/* Writes the MIRROR_INFO_PAIRS fields of KEYSPACE INFO. */
void mirror_summary_reply(const struct mirror_summary *sum, struct reply *r);
