/* SPDX-License-Identifier: Apache-2.0 */
/* A shard's part in sharing a limit with other shards (server/evict_balance.h). The replica that
 * evicts summarizes its candidates, and accepts orders to evict some of them. */
#pragma once

#include "shard/shard.h"
#include "wire/evict_message.h"

struct evict_orders {
    /* When the replica began to evict under its current options. Earlier summaries are void. */
    struct instant since;
    /* The sum of all orders, and the bytes that have been evicted or given up. */
    uint64_t ordered_bytes, done_bytes;
    uint64_t floor_bytes; /* The floor of the latest orders, or UINT64_MAX before the first. */
    int64_t score_min;
    struct instant progress_at; /* When the pending orders began, or last freed any space. */
    uint32_t n_failures;        /* The searches for a victim that have failed in a row. */
    /* The last sample of the candidates. The sizes in `points` are those at `sampled_at`. */
    struct instant sampled_at; /* 0 if a new sample is needed. */
    uint64_t sampled_bytes, sampled_done_bytes;
    uint8_t n_points;
    struct evict_point points[EVICT_POINTS_MAX];
};

/* ---- for the server ---- */

/* Sets *out, without points. Returns false unless this replica enforces the shard's limit. */
bool shard_summarize_size(struct shard *s, struct instant now, struct evict_summary *out);
/* Adds the points to the result of shard_summarize_size(). If the last sample of the keys is
 * outdated and *samples_left is not 0, takes a new sample and decrements *samples_left. */
void shard_summarize_scores(struct shard *s, uint32_t *samples_left, struct evict_summary *out);
/* Accepts an order unless it is outdated or already covered. Returns true if the caller must now
 * call shard_end_iteration(). */
bool shard_accept_evict_order(struct shard *s, const struct evict_order *order, struct instant now);
/* Returns the data size down to which the replica may evict, or 0 if there is no limit. */
uint64_t shard_evict_floor(const struct shard *s);

/* ---- for use within src/shard; these require s->evict.state ---- */

/* Discards all orders, also those that are still in transit. */
void orders_reset(struct shard *s);
/* Returns the bytes that the shard still has to evict because of orders. */
uint64_t orders_pending_bytes(const struct shard *s);
/* Records that eviction has freed `bytes`. */
void orders_record_progress(struct shard *s, uint64_t bytes);
/* Records that a search found no victim. Gives up the pending orders if that happens again. */
void orders_record_failure(struct shard *s);
