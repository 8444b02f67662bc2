/* SPDX-License-Identifier: Apache-2.0 */
/* Exchanges clock readings between servers, and provides the cluster time by which keys
 * expire. clock.h states the rules. */
#pragma once

#include "context/context.h"

/* Returns the cluster time at the start of an iteration. `wall` is the local wall
 * clock. */
struct wall_time clock_sync_cluster_time(struct server *s, struct instant now,
                                         struct wall_time wall);
/* Returns the local wall clock in Unix milliseconds. */
int64_t clock_sync_local_wall_ms(const struct server *s);
/* Sends this server's clock reading to server `to`. */
void clock_sync_send_reading(struct server *s, struct server_id to);
/* Handles a CLOCK message. Returns false if the message is malformed. */
MUST_USE bool clock_sync_on_message(struct server *s, struct server_id from, struct bytes body);
/* Periodically updates and saves the cluster time, logs clock problems, and sends
 * readings. */
void clock_sync_on_iteration(struct server *s);
/* Loads the saved cluster time at startup. */
void clock_sync_load_saved_time(struct server *s);
/* Handles the completion of the storage job that saves the cluster time to disk. Returns
 * false if `job` is a different job. */
bool clock_sync_on_job_done(struct server *s, const struct kv_job *job);
/* Frees the job that saves the cluster time, if there is one. */
void clock_sync_free(struct server *s);
/* Returns whether the cluster time is not known yet, so that keys must not be expired. */
bool clock_sync_is_waiting(struct server *s);
/* Returns whether a server's wall clock is off by more than --max-clock-skew. Such a
 * server leads only if no other server can, and its clock must not be used to order
 * events. */
bool clock_sync_is_skewed(const struct server *s, struct server_id id);
enum { CLOCK_PROBLEM_TEXT_MAX = 120 };
/* Writes a description of the server's clock problem for operators, or an empty string if
 * none is known. */
void clock_sync_describe_problem(const struct server *s, struct server_id id,
                                 char out[CLOCK_PROBLEM_TEXT_MAX]);
/* How far this server's wall clock and cluster time are ahead of the median wall clock. */
struct clock_offsets {
    int64_t wall_ms, cluster_time_ms;
};
/* Returns the offsets for INFO and the metrics. Unlike the values in struct clock, they exclude the
 * network delay of the readings, which is taken to be half a round trip. */
struct clock_offsets clock_sync_measure_offsets(const struct server *s);
/* Returns this server's clock state. */
const struct clock *clock_sync_local_clock(const struct server *s);
