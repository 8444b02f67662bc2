/* SPDX-License-Identifier: Apache-2.0 */
/* Workloads (workload.h) that check the timeouts and windows which follow the round-trip
 * time (RTT). Each client increments and reads its own counter in the keyspace "own", whose
 * preferred leader is in the first machine's region. These rules apply:
 *
 *    T1  No request fails, and each reply reflects exactly the client's earlier increments.
 *    T2  In a steady stream, a request takes at most 1.3 RTT at the leader and 2.4 RTT at
 *        another server.
 *    T3  A pipeline through a remote server completes 20,000 requests per second.
 *    T4  A server without a replica serves most reads from its own region.
 *    T5  A remote learner does not delay the election among voters that are close. */
#pragma once

#include "sim/workloads/workload.h"

extern const struct workload workload_wan_transfers; /* Checks leadership transfers (T1). */
extern const struct workload workload_wan_stream;    /* Checks steady request streams (T1, T2). */
extern const struct workload workload_wan_pipeline;  /* Checks pipelines (T1, T3). */
extern const struct workload workload_wan_nearest;   /* Checks reads at nearby replicas (T1, T4). */
extern const struct workload workload_wan_learner;   /* Checks remote learners (T5). */
