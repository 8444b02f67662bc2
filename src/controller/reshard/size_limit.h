/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the limit on the data size that the destinations of a resharding will have, and the other
 * keys that count toward that limit. The figures come from the reports of all replicas. */
#pragma once

#include "meta/admission/admission.h"
#include "route/stats/report.h"

struct space_check;

struct size_limit_query {
    uint32_t source; /* The keyspace whose keys move. */
    bool adopts;
    const struct policy *from, *to;
    /* Before the resharding: its planned destinations, and the estimated size of the moving keys.
     * If `plan` is NULL, the destinations of the running resharding are measured instead. */
    const struct space_check *plan;
    uint64_t estimated_bytes;
};

/* Returns whether the resharding makes the keys larger under a limit, or gives them a stricter one.
 * Any other resharding causes no evictions. */
bool size_limit_may_be_exceeded(const struct server *s, const struct size_limit_query *q);
/* Requests the reports. The caller releases the result. */
struct gather *size_limit_request_reports(struct server *s);
/* Returns whether the reports have the final size of each destination of the running resharding. */
bool size_limit_has_all_destinations(const struct server *s, const struct gather *reports);
/* Returns the keyspace's own limit, or else the shared limit of the server with the least space. */
struct move_size size_limit_describe(const struct server *s, const struct gather *reports,
                                     const struct size_limit_query *q);
