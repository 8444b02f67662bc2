/* SPDX-License-Identifier: Apache-2.0 */
/* crew - clients at different servers that never repeat a request.  A client waits for each reply,
 * unless its workload is open-loop.
 *
 * The crew has the connections and the pace.  The plan names a trade, which says what is asked and judges it. */
#pragma once

#include "sim/workloads/caller.h"

enum { WORKLOAD_CLIENTS = WORKLOAD_CLIENTS_MAX };

enum fate {
    FATE_OPEN = 0, /* UNCERTAIN, or no answer: it may happen once, at any later time */
    FATE_REFUSED,
    FATE_DONE,
};

struct workload_client {
    struct workload_run *run;
    uint32_t number;
    struct prng prng;
    struct caller caller;
    bool waits;
    bool sleeps;      /* its command may wait for ever, so it does not give up */
    uint64_t next_ns; /* it asks nothing before */
};

struct workload_run {
    struct world *world;
    void *state; /* the trade's */
    struct workload_client clients[WORKLOAD_CLIENTS];
    bool ends; /* the calm has come */
    bool done; /* says the trade */
};

struct workload {
    size_t state_bytes;
    void (*begin)(struct workload_run *run); /* the state is zeroed; or NULL */
    void (*ask)(struct workload_client *m);  /* it need not */
    /* Once for each request.  An error that no fault explains has failed the run before. */
    void (*told)(struct workload_client *m, enum fate fate, struct bytes reply);
    uint32_t pause_ms; /* between an answer and the next request, at most */
    /* Members send without waiting for replies, and have the keyspace "own" to themselves.  `told` sets
     * `waits` again while replies are outstanding. */
    bool open_loop;
    const char *stuck; /* the failure if it is never done */
};

/* Inline form, without the end of the line. */
void workload_send(struct workload_client *m, const char *format, ...) PRINTF_LIKE(2, 3);
bool reply_begins(struct bytes reply, const char *text);
bool workload_waits(const struct workload_run *run); /* for any answer */

void workload_begin(struct world *w); /* nothing, if the plan has no trade */
void workload_stream(struct world *w, struct net_stream *s, enum input_kind kind);
bool workload_finished(struct world *w);

extern const struct workload workload_streams;       /* streams.h */
extern const struct workload workload_functions;     /* functions.c */
extern const struct workload workload_links;         /* broken_links.c */
extern const struct workload workload_databases;     /* databases.c */
extern const struct workload workload_open_loop;     /* open_loop.c */
extern const struct workload workload_counters;      /* counter_reader.c */
extern const struct workload workload_key_lists;     /* key_lister.c */
extern const struct workload workload_synced_writes; /* synced_writer.c */
