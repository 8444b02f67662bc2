/* SPDX-License-Identifier: Apache-2.0 */
/* Makes a request wait while its records are read from the disk (store/fetch.h).
 *
 * The requests that are queued after a waiting request start their fetches too, so a pipeline
 * reads its keys concurrently. A request that has waited for half of its timeout, or for
 * FETCH_ROUNDS_MAX fetches, is evaluated with blocking reads instead of failing. */
#pragma once

#include "route/request/request.h"
#include "store/fetch.h"

/* Returns whether `r` must keep waiting for its fetch. */
bool fetch_wait_is_pending(const struct server *s, const struct request *r);
/* Returns the value of shard_request.fetch_tag for an evaluation of `r`: where the shard stores the
 * tag of a fetch that it starts, or NULL if the shard must use blocking reads. */
uint64_t *fetch_wait_tag_ptr(const struct server *s, struct request *r);
/* Records that the shard has refused `r` with SHARD_FETCHING. */
void fetch_wait_begin(struct server *s, struct group_state *gs, struct request *r);
/* Starts the fetches of `r`, which has begun to wait for something else, if the local replica
 * will probably have to read the disk for `r`. */
void fetch_wait_prefetch_keys(struct server *s, struct group_state *gs, struct request *r);
