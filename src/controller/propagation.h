/* SPDX-License-Identifier: Apache-2.0 */
/* Waits until the other servers have applied the cluster metadata that this server has.
 *
 *      struct propagation p = {0};
 *      if (!propagation_is_done(s, &p)) return false;  in each step of a task
 *      propagation_cancel(s, &p);                      when the task ends
 *
 * Only servers that reply are waited for, so a partitioned server cannot block a
 * change. */
#pragma once

#include "route/stats/report.h"

struct propagation {
    /* The log index of the meta shard that the other servers must have applied. If the
     * index is 0, propagation_is_done() sets it to this server's index. */
    struct log_index index;
    struct gather *query; /* The query to the other servers that is in flight, or NULL. */
    struct instant next_poll_at;
};

/* Polls the other servers. Returns true once every server that replies has applied the
 * meta shard up to p->index. */
bool propagation_is_done(struct server *s, struct propagation *p);
/* Cancels the query in flight, if there is one. */
void propagation_cancel(struct server *s, struct propagation *p);
