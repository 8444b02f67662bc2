/* SPDX-License-Identifier: Apache-2.0 */
/* Makes a request wait while its records are read from the disk (store/fetch.h).
 *
 * The requests that are queued after a waiting request start their fetches too, so a pipeline
 * reads its keys concurrently. */
#pragma once

#include "route/request/request.h"
#include "store/fetch.h"

/* Returns whether `r` must keep waiting for its background disk read (fetch). */
bool fetch_wait_is_pending(const struct server *s, const struct request *r);
/* Starts the fetches of the requests after `r`, for which the shard has returned SHARD_FETCHING. */
void fetch_wait_begin(struct server *s, struct group_state *gs, struct request *r);
/* Starts background disk reads for the keys of `r`, if the local replica will probably need them.
 * Called when `r` has begun to wait for another reason. */
void fetch_wait_prefetch_keys(struct server *s, struct group_state *gs, struct request *r);
