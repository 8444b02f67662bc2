/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the headline: one short sentence that names the cause of an incident and the affected
 * keyspaces. It is the first line of `sennit status` and of the dashboard.
 *
 *    region eu is down: reads and writes to profiles fail; default cannot tolerate another failure
 *
 * The function needs no server state, so the server and `sennit status` share it. */
#pragma once

#include "admin/health/diagnosis.h"

struct headline_server {
    struct bytes name, region;
    bool is_reachable;
    bool is_running; /* The server is unreachable, but is known to reply to clients. */
};

struct headline_facts {
    struct bytes queried; /* The name of the server whose view this is. */
    const struct headline_server *servers;
    uint32_t n_servers;
    const struct health_row *rows; /* Sorted by health_row_compare(), and not empty. */
    uint32_t n_rows;
    const struct diagnosis *diagnosis;
};

/* Returns whether the advice of the `worst` row does not belong under `headline`. Such advice says
 * that no action is required, while the headline reports a failure. */
bool headline_hides_advice(struct bytes headline, const char *summary,
                           const struct health_row *worst);
/* Appends the headline. That is `summary` (health_summary.h) if nothing has failed. */
void headline_append(const struct headline_facts *facts, const char *summary, struct buf *out);
