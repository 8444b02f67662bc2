/* SPDX-License-Identifier: Apache-2.0 */
/* The write throttle keeps a server within --memory by making writers wait.
 *
 * A write occupies memory only until a checkpoint has stored it. So a server that is
 * short of memory need not refuse writes: it can wait for the disk.
 *
 * Terms. A write is "growing" if it may add data (command_may_add_data()). "Draining" memory
 * is released without any client's help: memtables, uncommitted log entries and the WAL
 * backlog. "Queued" memory holds writes that are waiting or have been forwarded.
 *
 *  T1  Growing writes wait while more than 3/4 of the limit is in use and memory is
 *      draining. The storage engine's cache counts too, up to 1/8 of the limit. The last
 *      quarter is for reads, deletes and replication. The read cache may use that quarter,
 *      but the writes also wait if the total reaches the limit.
 *  T2  If almost nothing is draining, waiting would not help, so writes run. A write
 *      therefore fails with FULL only if it can never fit or the disk is full.
 *  T3  Log entries are copied for the WAL and the followers after a write has run. So
 *      uncommitted entries, and the growth in one event loop iteration, are each limited
 *      to 1/16 of the limit.
 *  T4  The storage engine needs memory for each key that a checkpoint writes. Growing
 *      writes wait while a memtable's checkpoint would need too much of that memory.
 *  T5  Above the limit, the other writes wait too, but only for the previous commit.
 *  T6  A server signals its state to the other servers (throttle_peers.c). A leader makes
 *      growing writes wait for a replica that is short of memory, and stops sending log
 *      entries to a replica that is above its limit.
 *  T7  The time that a request waits for the throttle does not count toward its timeout.
 *  T8  Overwrites lengthen the log without using memory. A server therefore also counts as
 *      short of memory while its checkpoints are far behind the log. If the log still
 *      grows, the server counts as above its limit, and all writes wait.
 *  T9  A full log can be reused only after a checkpoint, which needs disk space too. A server
 *      therefore also counts as short of memory while its memtables are large compared with
 *      the free disk space.
 *
 * client/input_grant.h limits the input that has not become a request yet. */
#pragma once

#include "route/backpressure/throttle_peers.h"
#include "route/request/request.h"
#include "route/route.h"

/* If a shard has executed none of its throttled writes for this long, a disk is presumed stuck.
 * Writes that have waited this long then fail. */
enum { THROTTLE_STUCK_MS = 30000 };

/* Returns the memory in use that counts against the limit. */
static inline uint64_t throttle_used_bytes(const struct server *s)
{
    return s->mem->used > s->mem->reclaimable ? s->mem->used - s->mem->reclaimable : 0;
}

/* ---- throttle.c ---- */

/* Returns the bits of enum shard_pressure for a request to the group. Callers use
 * request_memory_pressure(), which avoids this call while memory is plentiful. */
uint8_t throttle_compute_pressure(const struct server *s, const struct group_state *gs);
/* Returns whether input of `bytes` would fit under the memory limit on an otherwise idle server.
 * Reads and deletes (`grows` is false) up to a fixed size always count as fitting. */
bool throttle_input_can_fit(const struct server *s, uint64_t bytes, bool grows);
/* Returns the error for input that cannot fit: either the input is too large, or nothing fits. */
enum error_code throttle_input_error(const struct server *s);
/* Returns whether the server must delay reading `bytes` of a client's writes that add data. */
bool throttle_delays_input(const struct server *s, uint64_t bytes);
/* Records that the shard has made `r` wait. Returns the error with which `r` must fail
 * instead, or ERROR_NONE. */
enum error_code throttle_on_request_delayed(struct server *s, struct request *r,
                                            enum shard_refusal refusal);
/* If the throttle has delayed `r`, postpones the deadline of `r` and returns true. Throttled time
 * does not count toward the timeout (T7). */
bool throttle_extend_deadline(struct server *s, struct group_state *gs, struct request *r);
/* Updates the totals after the group has produced its output, and frees the group's spare
 * buffers if memory is scarce. */
void throttle_update_group_totals(struct server *s, struct group_state *gs);
/* Records that a storage job has finished. */
void throttle_on_job_done(struct server *s);
/* Decides which writes wait in the next event loop iteration, requests checkpoints, and
 * retries the requests that may run now. */
void throttle_on_iteration(struct server *s);

/* ---- throttle_peers.c ---- */

/* Returns the bits of enum shard_pressure for a request to the group. */
static inline uint8_t request_memory_pressure(const struct server *s, const struct group_state *gs)
{
    const struct throttle *t = &s->route->throttle;

    return LIKELY(s->mem->used < t->fast_path_bytes_max + s->mem->reclaimable)
               ? t->pressure
               : throttle_compute_pressure(s, gs);
}
