/* SPDX-License-Identifier: Apache-2.0 */
/* locker - clients that want one lock, and write behind its fence.  They wait for it, renew it for longer
 * and for less, sleep through its end, and lose their answers.
 *
 *   K1  a token is larger than all that were told before it was asked for
 *   K2  nobody loses the lock, to another or to time, while it counts on it: from the moment that it asked
 *       until the time to live is over
 *   K3  once a later token was told, neither RENEW nor a write behind the fence of an earlier one succeeds
 *   K4  the writes that took effect lie in the order of their tokens
 *   K5  if all leader changes are planned, a lock that is never renewed ends soon after its TTL
 */
#pragma once

#include "sim/world/world.h"

struct lock_clients *lock_clients_new(struct world *w); /* NULL: the plan has none */
void lock_clients_stream(struct world *w, struct net_stream *s, enum input_kind kind);
void lock_clients_begin(struct world *w);
void lock_clients_finish(struct world *w); /* nothing new is asked but what was written */
bool lock_clients_finished(struct world *w); /* K4 is judged */
