/* SPDX-License-Identifier: Apache-2.0 */
/* crew - clients at different servers that never repeat a request.  A client waits for each reply,
 * unless its workload is open-loop.
 *
 * The crew has the connections and the pace.  The plan names a trade, which says what is asked and judges it. */
#pragma once

#include "sim/workloads/caller.h"

enum { CREW_MEMBERS = ROAMERS_MAX };

enum fate {
    FATE_OPEN = 0, /* UNCERTAIN, or no answer: it may happen once, at any later time */
    FATE_REFUSED,
    FATE_DONE,
};

struct member {
    struct crew *crew;
    uint32_t number;
    struct prng prng;
    struct caller caller;
    bool waits;
    bool sleeps;      /* its command may wait for ever, so it does not give up */
    uint64_t next_ns; /* it asks nothing before */
};

struct crew {
    struct world *world;
    void *state; /* the trade's */
    struct member members[CREW_MEMBERS];
    bool ends; /* the calm has come */
    bool done; /* says the trade */
};

struct trade {
    size_t state_bytes;
    void (*begin)(struct crew *crew); /* the state is zeroed; or NULL */
    void (*ask)(struct member *m);    /* it need not */
    /* Once for each request.  An error that no fault explains has failed the run before. */
    void (*told)(struct member *m, enum fate fate, struct bytes reply);
    uint32_t pause_ms; /* between an answer and the next request, at most */
    /* Members send without waiting for replies, and have the keyspace "own" to themselves.  `told` sets
     * `waits` again while replies are outstanding. */
    bool open_loop;
    const char *stuck; /* the failure if it is never done */
};

/* Inline form, without the end of the line. */
void member_ask(struct member *m, const char *format, ...) PRINTF_LIKE(2, 3);
bool reply_begins(struct bytes reply, const char *text);
bool crew_waits(const struct crew *crew); /* for any answer */

void crew_begin(struct world *w); /* nothing, if the plan has no trade */
void crew_stream(struct world *w, struct net_stream *s, enum input_kind kind);
bool crew_finished(struct world *w);

extern const struct trade trade_streams;       /* streams.h */
extern const struct trade trade_functions;     /* functions.c */
extern const struct trade trade_links;         /* broken_links.c */
extern const struct trade trade_databases;     /* databases.c */
extern const struct trade trade_open_loop;     /* open_loop.c */
extern const struct trade trade_counters;      /* counter_reader.c */
extern const struct trade trade_key_lists;     /* key_lister.c */
extern const struct trade trade_synced_writes; /* synced_writer.c */
