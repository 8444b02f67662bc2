/* SPDX-License-Identifier: Apache-2.0 */
/* Makes a request wait while its records are read from the disk (store/fetch.h).
 *
 * The requests that are queued after a waiting request start their fetches too, so a pipeline
 * reads its keys concurrently. A request that has waited for half of its timeout, or for
 * FETCH_ROUNDS_MAX fetches, is evaluated with blocking reads instead of failing. */
#pragma once

#include "route/request/request.h"
#include "store/fetch.h"

/* Returns whether `r` must keep waiting for its background disk read (fetch). */
bool fetch_wait_is_pending(const struct server *s, const struct request *r);
/* Returns the value of shard_request.fetch_tag for evaluating `r`. If the shard starts a background
 * disk read (fetch), it stores the read's id at this address. NULL means that the shard must use
 * blocking reads. */
uint64_t *fetch_wait_tag_ptr(const struct server *s, struct request *r);
/* Records that `r` waits for a background disk read, because the shard has returned
 * SHARD_FETCHING. */
void fetch_wait_begin(struct server *s, struct group_state *gs, struct request *r);
/* Starts background disk reads for the keys of `r`, if the local replica will probably need them.
 * Called when `r` has begun to wait for another reason. */
void fetch_wait_prefetch_keys(struct server *s, struct group_state *gs, struct request *r);
