/* SPDX-License-Identifier: Apache-2.0 */
/* A workload whose clients compete for one lock and make writes that FENCE guards with
 * the fencing token. Clients wait for the lock, renew it with longer and shorter TTLs,
 * pause past the expiry, and lose replies. The rule ids below are unrelated to those in
 * checks.h.
 *
 *   K1  A token is higher than all tokens granted before it was requested.
 *   K2  A client keeps the lock for the whole TTL, counted from its request.
 *   K3  Once a higher token is granted, RENEW and fenced writes fail for all lower
 *       tokens.
 *   K4  The writes that took effect are in the order of their tokens.
 *   K5  If all leader changes are planned, a lock that is never renewed expires
 *       soon after its TTL. Each transfer of the lock's shard may add four round trips
 *       between regions. */
#pragma once

#include "sim/world/world.h"

/* Creates the clients. Returns NULL if the plan does not use this workload. */
struct lock_clients *lock_clients_new(struct world *w);
/* Starts the clients, if the plan has them. */
void lock_clients_begin(struct world *w);
/* Stops the lock requests. One client then reads the key to which every lock holder
 * appended its fencing token. */
void lock_clients_finish(struct world *w);
/* Returns whether the fencing tokens that the lock holders wrote have been read back and
 * found to be in order (rule K4 in the file header). */
bool lock_clients_finished(struct world *w);
