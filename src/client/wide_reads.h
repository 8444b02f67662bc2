/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the memory of "wide reads": KEYS, and reads whose keys are in several shards.
 *
 * A wide read collects its reply from the shards, so the server cannot withhold the reply
 * as route/request/reply_flow.h does. Instead, a wide read waits before it starts. The reads
 * that run concurrently have a budget of half of maxmemory-clients. Each is charged by the size of
 * its client's last such reply, and generously if that size is unknown. */
#pragma once

#include "base/dlist.h"
#include "data/command.h"

struct client;
struct server;

/* One client's state for limiting the memory of multi-shard reads. */
struct client_wide_reads {
    struct dlist_link link;       /* Link in wide_reads.queue. */
    bool is_waiting;              /* The client's next command is a wide read that must wait. */
    bool is_dequeued;             /* The client has left the queue, and need not enter it again. */
    struct instant waiting_since; /* When the command began to wait, or 0. */
    /* The bytes that the running read counts against the budget, or 0, and the wide_reads.period in
     * which the read began. */
    uint64_t charge_bytes, period;
    uint64_t reply_bytes; /* The size of the client's last reply, or 0 if unknown. */
};

/* The server-wide state for limiting the memory of multi-shard reads. */
struct wide_reads {
    bool is_limited;    /* If false, no wide read has to wait. */
    struct dlist queue; /* The clients that wait for the budget. */
    uint64_t charged_bytes;
    /* The size of any client's last multi-shard reply. Used as the estimate for clients that have
     * had no such reply. */
    uint64_t reply_bytes;
    /* The number of the current period, which lasts at most a second. Reads from earlier periods no
     * longer count against the budget, so that reads which wait for an unavailable shard do not
     * block other reads. */
    uint64_t period;
    uint32_t n_checks; /* The number of periodic checks in this period. */
};

/* Returns whether the command is a wide read that must wait. The client is then resumed
 * later. */
bool wide_read_must_wait(struct server *s, struct client *c, const struct command *command,
                         const struct bytes *args, uint32_t n_args);
/* Counts the command that has just paused its client against the memory budget, if the command is a
 * multi-shard (wide) read. */
void wide_read_on_start(struct server *s, struct client *c);
/* Releases the part of the memory budget that the client's finished multi-shard read has used. */
void wide_read_on_end(struct server *s, struct client *c);
/* Removes a disconnected client. */
void wide_reads_on_disconnect(struct server *s, struct client *c);
/* Resumes as many waiting clients as the budget allows. */
void wide_reads_end_iteration(struct server *s);
/* Runs the periodic check, which lets the clients that wait for memory try again. */
void wide_reads_run_periodic_check(struct server *s);
