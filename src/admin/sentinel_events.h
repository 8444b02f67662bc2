/* SPDX-License-Identifier: Apache-2.0 */
/* Publishes the events of Redis Sentinel, which some clients wait for instead of asking again for
 * the master.
 *
 * Each server periodically compares what SENTINEL would reply with what it would have replied
 * before, and publishes the differences to its own subscribers. An event therefore agrees with the
 * replies of the server that sent it, and no event travels between servers. The main port and the
 * Sentinel port name different addresses, so each has its own state, called a watch. A watch
 * starts with the first subscription that could receive an event. */
#pragma once

#include "admin/admin.h"

/* Starts the watch of the client's port, if one of the channels or patterns could match an event.
 * Call this before the subscription is confirmed, so that no later change is missed. */
void sentinel_events_on_subscribe(struct server *s, const struct client_ctx *c,
                                  const struct bytes *names, uint32_t n_names);
/* Publishes the changes since the last call, for a limited number of keyspaces. */
void sentinel_events_on_sweep(struct server *s);
/* Frees all watches. */
void sentinel_events_free(struct server *s);
