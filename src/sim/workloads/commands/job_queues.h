/* SPDX-License-Identifier: Apache-2.0 */
/* A workload for blocking commands. Workers block for jobs on two lists, and a producer
 * pushes the jobs.
 *
 * With even seeds, the queues are sorted sets instead of lists. With odd seeds, BLMOVE
 * first moves some jobs from one list to the other. Sometimes a worker blocks on a stream
 * with XREAD instead, except in MODE paxos, which has no streams.
 *
 *   Q1  A job is popped at most once, and only if its push was not rejected.
 *   Q2  Every acknowledged job is popped. One job may be lost for each pop that got
 *       UNCERTAIN or lost its connection by a fault. A worker that disconnects by
 *       itself loses no job, and neither does a BLMOVE.
 *   Q3  No blocking command times out early.
 *   Q4  In the quiet period, every worker that is still blocked gets a job.
 *   Q7  XREAD returns each entry after its id once and in order, and no entry whose
 *       XADD was rejected.
 *   Q8  In MODE paxos, a worker whose pop is discarded waits until its timeout.
 *
 * In plans without faults, two more rules hold:
 *
 *   Q5  No worker gets a job while an earlier worker is blocked on the same list.
 *   Q6  No worker stays blocked past its timeout or while a job or entry is
 *       available, and no worker gets an error. */
#pragma once

#include "sim/world/world.h"

/* Creates the clients. Returns NULL if the plan does not use this workload. */
struct queue_clients *queue_clients_new(struct world *w);
/* Starts the clients, if the plan has them. */
void queue_clients_begin(struct world *w);
/* Makes the workers stop sending blocking commands. The producer pushes jobs until no
 * worker is blocked, and then pops all remaining jobs to check that none was lost (rule
 * Q2 in the file header). */
void queue_clients_finish(struct world *w);
/* Returns whether the queues have been drained. */
bool queue_clients_finished(struct world *w);
