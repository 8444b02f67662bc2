/* SPDX-License-Identifier: Apache-2.0 */
/* The disaster fault: two of three machines are lost, and the operator runs `sennit
 * recover` on the third (the survivor).
 *
 * The survivor continues as a cluster of one server, and new machines join. Some lost
 * machines return with an empty disk. Others return with their old disk. Those do not
 * belong to the recovered cluster and must not continue on their own.
 *
 * `sennit recover` runs as an ordinary server process without connections. That process
 * is sometimes killed halfway and run again. */
#pragma once

#include "sim/world/world.h"

enum {
    /* Number of machines in the cluster before the majority is lost. The other machines
     * join after `sennit recover`. */
    DISASTER_MEMBERS = 3
};

/* Chooses the one machine that survives, and schedules the permanent loss of the other machines. */
void disaster_begin(struct world *w, uint64_t fault_index);
/* Starts `sennit recover` on the surviving machine. The start is postponed until the
 * simulator can record which values that machine holds. */
void disaster_start_recovery(struct world *w);
/* Handles the exit of a server process if the recovery explains the exit, and returns
 * true in that case. Either `sennit recover` has finished, or an old server has learned
 * that the cluster was recovered without that server. */
bool disaster_handle_exit(struct machine *m, int code, const char *reason);
/* Returns whether `value` was acknowledged just before the majority was lost and never
 * reached the survivor. The operator accepts such a loss by running `sennit recover`. */
bool disaster_may_lose_write(struct world *w, struct bytes value, uint64_t acked_ns);
