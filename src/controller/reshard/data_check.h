/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the keys of a resharding that do not suit their new mode, and estimates the new size of all
 * keys, for move_check.h.
 *
 * The client's server asks one replica of each source to search its keys in steps
 * (shard/reshard/logical/suitability.h). That replica is the leader, if the mode has one. Clients keep
 * writing meanwhile, so the copy checks each key again. */
#pragma once

#include "shard/reshard/logical/suitability.h"
#include "wire/report.h"

struct client_ctx;
struct data_check;
struct server;

enum data_check_result { DATA_CHECK_PENDING = 1, DATA_CHECK_COMPLETE, DATA_CHECK_UNAVAILABLE };

/* Starts to search the keys of `keyspace` that have `prefix`, which must outlive the check.
 * `wanted` and `prefix` are those of struct suitability_search. */
struct data_check *data_check_begin(struct server *s, uint32_t keyspace, uint32_t wanted,
                                    struct bytes prefix);
/* Advances the check. Call this from a task of `client` in each event loop iteration. */
enum data_check_result data_check_step(struct server *s, struct data_check *c,
                                       const struct client_ctx *client);
/* Returns the obstacles that the check has found, indexed by enum obstacle. */
const struct obstacle_summary *data_check_obstacles(const struct data_check *c);
/* Returns the new size of the keys, or 0 if that was not wanted. */
uint64_t data_check_estimated_bytes(const struct data_check *c);
/* Returns the source that is being searched, or that is unavailable. */
struct group_id data_check_current_shard(const struct data_check *c);
void data_check_free(struct server *s, struct data_check *c);
/* Handles REPORT_CHECK_DATA or REPORT_DATA_CHECKED from another server. */
void data_check_handle_message(struct server *s, struct server_id from, const struct report *r);
