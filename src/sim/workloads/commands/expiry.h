/* SPDX-License-Identifier: Apache-2.0 */
/* A client that checks TTLs while one server's wall clock is wrong. The client writes
 * each key once, with PX or PXAT, and reads the key until the key has expired.
 *
 *   D1  No key expires earlier than its expiry time minus the allowed clock skew.
 *   D2  No key is readable later than its expiry time plus the allowed clock skew.
 *   D3  In the quiet period, no leader keeps an expired key for long, even if the
 *       key is never read. MODE paxos has no leader, and has its own rule (paxos_expiry.c).
 *
 * The rules use true virtual time. A majority of the clocks is close to that time,
 * because the plan lets only one clock exceed the allowed skew. */
#pragma once

#include "sim/world/world.h"

/* Creates the client. Returns NULL if the plan does not use this workload. */
struct expiry_client *expiry_client_new(struct world *w);
/* Starts the client, if the plan uses this workload. */
void expiry_client_begin(struct world *w);
/* Fails the run if a leader still stores a key that expired long ago (rule D3 in the file
 * header). Call this at the end of a run. */
void expiry_client_check(struct world *w);
