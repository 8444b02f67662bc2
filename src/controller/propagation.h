/* SPDX-License-Identifier: Apache-2.0 */
/* Waits until the other servers have applied the cluster metadata that this server has.
 *
 *      struct hearing h = {0};
 *      if (!hearing_is_done(s, &h)) return false;       in each step of a task
 *      hearing_close(s, &h);                            when the task ends
 *
 * Only servers that reply are waited for, so a partitioned server cannot block a
 * change. */
#pragma once

#include "route/stats/report.h"

struct hearing {
    /* The log index of the meta shard that the other servers must have applied. The first
     * call of hearing_is_done() sets this index. */
    struct log_index upto;
    struct gather *asks; /* The query to the other servers that is in flight, or NULL. */
    struct instant again;
};

/* Polls the other servers. Returns true once every server that replies has applied the
 * metadata that this server had at the first call. */
bool hearing_is_done(struct server *s, struct hearing *h);
/* Cancels the query in flight, if there is one. */
void hearing_close(struct server *s, struct hearing *h);
