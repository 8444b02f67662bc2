/* SPDX-License-Identifier: Apache-2.0 */
/* A framework for simple workloads. The framework runs WORKLOAD_CLIENTS clients at
 * different servers, and manages their connections and pacing. A client never retries a
 * request, and waits for each reply unless the workload is open-loop.
 *
 * A plan names a struct workload, whose callbacks choose the requests and check the
 * replies. */
#pragma once

#include "sim/workloads/caller.h"

enum { WORKLOAD_CLIENTS = WORKLOAD_CLIENTS_MAX };

enum fate {
    /* Unknown outcome (UNCERTAIN or no reply). The request may take effect once, at any
     * later time. */
    FATE_OPEN = 0,
    FATE_REFUSED,
    FATE_DONE,
};

struct workload_client {
    struct workload_run *run;
    uint32_t number;
    struct prng prng;
    struct caller caller;
    bool waits;
    /* The pending command may block forever, so the client does not time out. */
    bool sleeps;
    uint64_t next_ns; /* The client sends no request before this time. */
};

struct workload_run {
    struct world *world;
    void *state; /* The workload's own state, of `state_bytes` bytes. */
    struct workload_client clients[WORKLOAD_CLIENTS];
    bool ends; /* The quiet period has begun, so the workload should finish. */
    bool done; /* The workload sets this when finished. */
};

struct workload {
    size_t state_bytes;
    /* Initializes the state, which starts zeroed. May be NULL. */
    void (*begin)(struct workload_run *run);
    /* Called when a client may send a request. Sending is optional. */
    void (*ask)(struct workload_client *m);
    /* Called once for each request, with the outcome. An error that no fault can explain
     * fails the run before this call. */
    void (*told)(struct workload_client *m, enum fate fate, struct bytes reply);
    /* Called for each RESP3 push message. May be NULL if no client subscribes. */
    void (*pushed)(struct workload_client *m, struct bytes message);
    uint32_t pause_ms; /* Maximum pause between a reply and the next request. */
    /* Clients send without waiting for replies, and are the only users of the keyspace
     * "own". `told` must set `waits` again while replies are outstanding. */
    bool open_loop;
    const char *stuck; /* The failure message if the workload does not finish. */
};

/* Sends a command in inline form. The line ending is added. To pipeline commands, separate
 * them with "\r\n", and set `waits` again in `told` while replies are outstanding. */
void workload_send(struct workload_client *m, const char *format, ...) PRINTF_LIKE(2, 3);
/* Returns whether the reply starts with `text`. */
bool reply_begins(struct bytes reply, const char *text);
/* Returns whether any client is waiting for a reply. */
bool workload_waits(const struct workload_run *run);

/* Starts the plan's workload, if it has one. */
void workload_begin(struct world *w);
/* Handles a network event on a client's connection. */
void workload_stream(struct world *w, struct net_stream *s, enum input_kind kind);
/* Returns whether the workload has finished. */
bool workload_finished(struct world *w);

extern const struct workload workload_streams;       /* See streams.h. */
extern const struct workload workload_functions;     /* See functions.c. */
extern const struct workload workload_links;         /* See broken_links.c. */
extern const struct workload workload_databases;     /* See databases.c. */
extern const struct workload workload_open_loop;     /* See open_loop.c. */
extern const struct workload workload_counters;      /* See counter_reader.c. */
extern const struct workload workload_key_lists;     /* See key_lister.c. */
extern const struct workload workload_synced_writes; /* See synced_writer.c. */
extern const struct workload workload_exec_steps;    /* See exec_steps.c. */
extern const struct workload workload_publish_order; /* See publish_order.c. */
extern const struct workload workload_ttl_extension; /* See ttl_extension.c. */
