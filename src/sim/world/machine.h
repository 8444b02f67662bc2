/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the functions that the parts of the simulated host share. Only files in
 * src/sim/world include this header. The types are in world.h. */
#pragma once

#include "sim/world/world.h"

/* Returns the argument that identifies the machine to the callback of a scheduled
 * event. */
static inline uint64_t machine_event_key(const struct machine *m)
{
    return (uint64_t)m->index;
}

/* ---- world.c ---- */

/* Returns the virtual time at which the machine's monotonic clock reaches `monotonic_ns`. */
uint64_t machine_to_world_ns(const struct machine *m, uint64_t monotonic_ns);

/* ---- event_loop.c ---- */

/* Queues an input for the machine's process, and schedules an event loop iteration. */
void machine_add_input(struct machine *m, const struct process_input *input);
/* Returns which end of the stream is the machine's connection `conn`. */
int machine_stream_side(const struct machine *m, const struct net_stream *s, struct conn_id conn);
/* Returns the callbacks that route network events to servers and clients. */
struct net_callbacks world_net_callbacks(struct world *w);

/* ---- wal_io.c ---- */

/* Queues a WAL operation, which completes after a random latency. */
void machine_queue_wal_op(struct machine *m, const struct wal_op *op);
/* Simulates killing the process during a WAL operation: applies a random part of the
 * operation in progress to the disk. */
void machine_interrupt_wal_op(struct machine *m);

/* ---- jobs.c ---- */

/* Queues a job for the simulated storage engine thread. */
void machine_queue_job(struct machine *m, struct kv_job *job);
/* Frees the queued writes to rollback/ of a process that is killed. */
void machine_drop_rollback_jobs(struct machine *m);
/* Queues the write of discarded log entries to the file `name` in rollback/. */
void machine_queue_rollback(struct machine *m, const struct server_action *a, const char *name);

/* ---- process.c ---- */

/* Ends a process whose server has requested an exit. Fails the run if neither a fault nor a stop
 * request explains the exit. */
void machine_handle_exit(struct machine *m, int code, const char *why);

/* ---- fetches.c ---- */
/* Decides whether the storage engine of a starting server reports records as not cached. */
void machine_set_cache_miss_rate(struct machine *m);
/* Performs a SERVER_FETCH action. */
void machine_start_fetches(struct machine *m, struct bytes fetches);
