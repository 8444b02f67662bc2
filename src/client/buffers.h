/* SPDX-License-Identifier: Apache-2.0 */
/* Enforces the limits on client buffers: client-output-buffer-limit for one client, and
 * maxmemory-clients for all clients together. route/client_memory.h defines the total,
 * the usage and the share.
 *
 * When memory is short, the server first stops parsing the commands of the clients that
 * hold more than their share. Only a "stalled" client is evicted (disconnected): one that
 * reads none of its replies, or that holds input for an unfinished command or MULTI and
 * sends nothing. A client that waits for the server is never stalled. The largest stalled
 * clients are evicted first, and only until the memory suffices. */
#pragma once

#include "base/ids.h"

struct client;
struct server;

/* One client's state for enforcing the buffer limits. */
struct client_buffers {
    /* The bytes of this client's input that are counted in the total of all clients. */
    uint64_t input_bytes;
    /* The number of consecutive periodic checks that found the client stalled. Counting
     * checks instead of time keeps a long event loop iteration from evicting anybody. */
    uint32_t stalled_checks;
    /* Since when the unsent output has been at or above the soft limit, or 0. */
    struct instant above_soft_since;
};

/* The server-wide state for enforcing the client buffer limits. */
struct all_client_buffers {
    struct instant checked_at; /* The time of the last check of all clients. */
    /* While input is at its limit, the one client that may continue a large MULTI. */
    struct client *continuing_multi_client;
    bool has_paused_multi; /* A large MULTI was paused since the last periodic check. */
};

/* Counts the client's input in the total, and drops the client if it exceeds one of its
 * own limits. Called at the end of an event loop iteration in which the client was
 * active. */
void buffers_check_client_limits(struct server *s, struct client *c);
/* Removes a disconnected client from the total. */
void buffers_on_disconnect(struct server *s, struct client *c);
/* Returns whether the client's next command must wait for memory. */
bool buffers_should_pause_parsing(struct server *s, struct client *c);
/* Returns whether the server may read more input from a client that has not read its
 * replies. */
bool buffers_may_read_input(const struct server *s, const struct client *c);
/* Runs the periodic check: applies the soft limits, evicts stalled clients and resumes
 * paused ones. */
void buffers_run_periodic_check(struct server *s);
