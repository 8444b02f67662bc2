/* SPDX-License-Identifier: Apache-2.0 */
/* hearing - waits until the other servers have applied what the meta shard's view shows here.
 *
 *     struct hearing h = {0};
 *     if (!hearing_is_done(s, &h)) return false;       in each step of a task
 *     hearing_close(s, &h);                            at its end
 *
 * Only those count that answer: a server that is cut off can't hold up a change. */
#pragma once

#include "route/stats/report.h"

struct hearing {
    struct log_index upto; /* the view at the first call */
    struct gather *asks;   /* NULL: not now */
    struct instant again;
};

bool hearing_is_done(struct server *s, struct hearing *h);
void hearing_close(struct server *s, struct hearing *h);
