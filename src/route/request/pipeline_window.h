/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the number of unfinished requests of one client. The server stops parsing the
 * client's commands at that limit.
 *
 * A pipeline completes at most one window of requests per reply time. A fixed window would
 * limit a pipeline through a distant server to a few thousand requests per second, so the
 * window grows with the round-trip time (base/rtt.h). Three limits on memory remain:
 *
 *  W1  Only requests that are in flight may exceed PIPELINE_WINDOW_MIN.
 *  W2  No client exceeds PIPELINE_WINDOW_MIN while the requests of all clients together take a
 *      sixteenth of the memory limit, or number PIPELINE_TOTAL_MAX.
 *  W3  Each forwarded request reserves space for its reply (reply_flow.h). */
#pragma once

#include "route/pending_reply.h"

enum { PIPELINE_WINDOW_MIN = 1024, PIPELINE_TOTAL_MAX = 65536 };

/* Returns the maximum number of unfinished requests of one client. */
uint64_t pipeline_window_size(const struct server *s);
/* Returns whether the client has reached its limit on unfinished requests. The limit is scaled by
 * `halves` / 2. */
bool pipeline_is_full(const struct server *s, const struct client_ctx *c, uint32_t halves);
