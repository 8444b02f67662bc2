/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the time that large requests (steps.h) and MODE multi replication take on one server, and
 * the memory of that replication. All replicas of the server share one struct replica_budget. A
 * site is one server's replica of a MODE multi shard.
 *
 * Time. Work is counted in units: one for each change of a string, a few for each element
 * of a collection, and one for each KiB. An event loop iteration starts no further work after
 * `work_max` units. Work is done in steps of about half that amount, so an iteration exceeds the
 * limit by at most one step. A site with work left joins a queue, and the queued sites take turns
 * in the next iterations. Tombstone removal has a second budget of the same size, so that neither
 * kind of work can starve the other. Large requests use the first budget and the queue too.
 *
 * A request that needs less than a step can still be *costly*, such as an MSET of 1,000 keys. Once
 * costly requests have done the work of two steps in one iteration, further requests with the same
 * commands wait for the next iteration. Other commands continue, so cheap requests do not wait.
 *
 * Memory. A link is a pair of a site on this server and one of the site's peers. The
 * links share 1/16 of the memory limit equally. A link's share is its window: the bytes
 * of unacknowledged entries that the peer may send (replication/multi/send.c).
 *
 * The server decides when memory is too short to apply entries
 * (server/multi_budget.c). */
#pragma once

#include "base/buf.h"
#include "base/ids.h"

struct shard;

enum { BUDGET_COMMANDS_MAX = 512 };

struct replica_budget {
    /* ---- set by the server ---- */
    uint32_t work_max;
    uint32_t step_work; /* Unless 0, the work of a request's step (steps.h). For the simulator. */
    bool log_has_space; /* The write-ahead log and the memory can take more entries. */
    bool is_log_full;   /* The disk has no space to extend the write-ahead log. */
    bool announces_windows; /* All servers understand WINDOW messages. */
    /* Reports that the shard has worked, and needs shard_end_iteration(). */
    void (*on_worked)(void *ctx, struct shard *s);
    void *ctx;

    /* Units that this iteration has spent on replication and on tombstone removal. */
    uint64_t replication_units, cleanup_units;
    /* The work of this iteration's costly requests, and a bit for the id of each of their commands. */
    uint64_t costly_work, costly_commands[BUDGET_COMMANDS_MAX / 64];
    bool delays_requests;       /* `costly_work` has reached its limit. */
    struct shard *first, *last; /* The queue of sites that have work left. */
    uint32_t n_queued;
    struct shard *running; /* The site that was taken from the queue and is working. */
    uint32_t n_links;
    uint64_t window_bytes;
    /* Kept for the next large request (steps.h), or NULL. */
    struct coroutine *spare_coroutine;

    /* ---- statistics ---- */
    uint64_t buffered_bytes; /* Bytes of received entries that are not applied yet. */
    /* The highest value of `replication_units` in any iteration. */
    uint64_t replication_units_peak;
    uint64_t total_units; /* Units spent on replication since the server started. */
    /* Received entries that were dropped because the buffer was full, and duplicate entries. */
    uint64_t n_dropped, n_duplicates;
    uint64_t n_split;          /* Received entries that were applied in several steps. */
    uint64_t n_requests_split; /* Requests of any mode whose evaluation took several steps. */
    /* Those of MODE multi, and those of them that were cancelled. */
    uint64_t n_large, n_large_cancelled;
};

/* Returns the work (base/coroutine.h) of one step of a large request, which is half of `work_max`
 * units. */
static inline uint64_t replica_budget_step_work(const struct replica_budget *b)
{
    enum { HALF_WORK_PER_UNIT = 16 };

    return b->step_work != 0 ? b->step_work : (uint64_t)b->work_max * HALF_WORK_PER_UNIT;
}

/* Returns whether a request must wait for the next iteration. `command_id` names its command. */
static inline bool replica_budget_delays_command(const struct replica_budget *b,
                                                 uint32_t command_id)
{
    return UNLIKELY(b->delays_requests) &&
           (b->costly_commands[command_id / 64] >> command_id % 64 & 1) != 0;
}

/* Records the work of a costly request. */
void replica_budget_charge_command(struct replica_budget *b, uint32_t command_id, uint64_t work);
/* Forgets the costly requests. Returns whether requests may have waited because of them. */
bool replica_budget_resume_commands(struct replica_budget *b);

/* Recomputes the window from the memory limit and the number of links. Returns true if
 * the window has changed. Every site then needs shard_end_iteration(), to announce the
 * new window. */
bool replica_budget_resize_window(struct replica_budget *b, const struct mem *mem);
/* Lets the queued sites work until this iteration's budget is spent. */
void replica_budget_run_queue(struct replica_budget *b);
/* Starts the budget of the next iteration. Returns true if a queued site can work, in
 * which case that iteration must start immediately. */
bool replica_budget_end_iteration(struct replica_budget *b);
/* Returns whether the replica has run out of budget in the middle of an entry. Its
 * requests wait until the rest of that entry is applied. */
bool replica_budget_blocks_requests(const struct shard *s);
/* Appends the u32 group of each replica whose requests wait in this way, until `groups` holds
 * `n_max` groups. */
void replica_budget_list_blocked(const struct replica_budget *b, uint32_t n_max,
                                 struct buf *groups);

/* ---- replica_budget.c: a replica's share of the server's budget ---- */

enum { BUDGET_UNIT_BYTES = 1024 }; /* Bytes of data per unit of work. */
/* Returns whether the server has the memory and log space to apply received entries. */
bool replica_budget_has_space(const struct shard *s);
/* Returns whether the replica may start a step of work now. */
bool replica_budget_allows_step(const struct shard *s);
/* Returns the units of work in one step. */
uint64_t replica_budget_step_units(const struct shard *s);
/* Records work that the replica has done. */
void replica_budget_spend(struct shard *s, uint64_t units);
/* Adds the replica to the queue of those with work left, unless it is already there. */
void replica_budget_enqueue(struct shard *s);
/* Removes the replica from the queue of those with work left. */
void replica_budget_dequeue(struct shard *s);
