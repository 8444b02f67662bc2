/* SPDX-License-Identifier: Apache-2.0 */
/* worker - clients that wait for the jobs of two lists, and one that pushes them.
 *
 * Under even seeds the lists are sorted sets.  Under odd ones some jobs are first moved from one list to the
 * other, by BLMOVE.  Now and then a worker waits by XREAD for the entries of a stream instead.
 *
 *   Q1  a job is got once at most, and only if its push was not refused
 *   Q2  a job whose push was answered is got, but for one with each pop that was UNCERTAIN or lost its
 *       connection by a fault.  A worker that hangs up loses none, and neither does a BLMOVE
 *   Q3  no wait ends before its time
 *   Q4  in the calm, every worker that has waited through the storm gets a job
 *   Q7  a reader is told each entry behind its id once and in order, and none that was refused
 *
 * And where nothing fails:
 *
 *   Q5  no worker gets a job while one that came before it waits on for that list
 *   Q6  no worker waits beside a job or an entry, or beyond its time, and none is told an error */
#pragma once

#include "sim/world/world.h"

struct queue_clients *queue_clients_new(struct world *w); /* NULL: the plan has none */
void queue_clients_stream(struct world *w, struct net_stream *s, enum input_kind kind);
void queue_clients_begin(struct world *w);
void queue_clients_finish(
    struct world *w); /* jobs for those that wait; then the rest is counted */
bool queue_clients_finished(struct world *w);
