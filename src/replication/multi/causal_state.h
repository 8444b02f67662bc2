/* SPDX-License-Identifier: Apache-2.0 */
/* The state of the multi-master core, and what is always true of it between calls.
 *
 * N1  what is on disk and what is on its way there are together all that is logged
 * N2  each writer in the vector has a place, in the order in which they came
 * N3  spans lie in the order of the log, and with `before` they are what is on disk
 * N4  a cursor stands nowhere before the log's first entry
 * N5  entries kept aside are in the order of their dots, each once, within their bound
 * N6  the clock never goes back: it is no older than a mark and what is settled
 * N7  a mark never lies before what is settled
 * N8  something is in flight only to a site that is up
 * N9  this site is not among the others, and none is there twice
 *
 * For src/replication/multi, its tests and the simulator's checkers only.
 */
#pragma once

#include "crdt/rows.h"
#include "replication/multi/causal.h"

enum causal_kind {
    CAUSAL_ENTRIES = 1,
    CAUSAL_BEAT,
    CAUSAL_SEEN,
    CAUSAL_ASK,
    CAUSAL_CUT,
};

/* One entry that somebody lacks, and since when.  As soon as it has come, one of the next writer is
 * watched: so one that never comes is found, however much else does. */
struct causal_lag {
    struct dot dot; /* n 0: nothing is lacking */
    struct instant since;
};

/* Where the log is read for a site. */
enum causal_cursor {
    CAUSAL_WAITS = 0, /* for its vector */
    CAUSAL_LOST,      /* it is to be set by that vector */
    CAUSAL_SET,
    CAUSAL_BEYOND, /* the log does not go back so far; looked at again each turn */
};

struct causal_flight {
    struct dot last;
    uint64_t bytes;
};

struct causal_peer {
    struct server_id id;
    bool up;
    struct instant heard;

    /* as it has told */
    uint64_t start;       /* 0: nothing yet */
    uint64_t starts;      /* see causal_starts() */
    uint64_t members;     /* version of its list */
    struct vector vector; /* on its disk */
    struct vector more;   /* on its way there */

    struct causal_lag lacks;  /* what is here and not there */
    struct causal_lag brings; /* what is there and not here */
    bool cut;                 /* ... and its log does not go back to that */
    bool passed;              /* the mark */

    /* what is sent to it */
    enum causal_cursor cursor;
    struct log_index next;
    struct causal_flight flight[2]; /* the older part, closed, and the newer */
    struct instant lost_at;         /* then what is in flight counts as lost */
    struct instant asked_until;     /* until then it gets others' entries too */
    bool answer;                    /* it waits for a BEAT */
    struct instant beat_at;         /* no sooner is it asked for one */
    uint64_t bytes_sent;
};

/* An entry on its way to the disk. */
struct causal_fresh {
    struct log_index index;
    struct dot dot;
};

/* A stretch of the log, up to the next one. */
struct causal_span {
    struct log_index from;
    struct vector grew; /* what is in it */
};

/* An entry that came too early. */
struct causal_aside {
    struct dot dot;
    struct bytes payload;
    struct block *block; /* that it lies in */
};

/* While this site is not ready only `vector` counts: it is what it joins with. */
struct causal_mark {
    bool is_set;
    bool is_kept; /* all have passed it, and `vector` is what they had then */
    int64_t clock;
    struct log_index index;
    struct vector vector;
};

struct causal {
    struct causal_config config;
    struct mem *mem;
    struct instant now;
    bool has_begun;

    /* the log */
    struct log_index last, durable;
    struct vector vector, on_disk;
    struct writers writers;
    struct causal_fresh *fresh;
    uint32_t n_fresh, fresh_cap;
    struct log_index first; /* that there is */
    struct log_index saved; /* where the last checkpoint was */
    struct vector before;   /* what was seen where the spans begin */
    struct causal_span *spans;
    uint32_t n_spans, spans_cap;

    /* time, in microseconds */
    int64_t time;  /* the highest of all that is logged */
    int64_t clock; /* the highest that was told */

    /* own writes */
    uint64_t writer;              /* of this life; 0: it has not written yet */
    uint64_t drawn;               /* it will be this one ... */
    uint64_t last_writer;         /* ... or this server's last one */
    struct log_index own_durable; /* of the last durable entry of `writer` */
    struct dot stamped;           /* given out, and not logged yet */
    struct vector grew;           /* what others wrote since the last own write */

    /* other sites */
    uint64_t members; /* the list's version; 0: there is none yet */
    bool ready;
    struct causal_peer *peers;
    uint32_t n_peers;

    /* what comes */
    struct causal_aside *aside;
    uint32_t n_aside, aside_cap;
    uint64_t aside_bytes;
    struct vector read, read_too; /* messages are read into these */
    uint32_t asked;               /* the peer that was asked last ... */
    bool helps;                   /* ... and has brought something since */
    struct instant ask_at;        /* no sooner is anybody asked */
    uint64_t ask_wait_ns;
    bool progressed;
    struct server_id early;

    struct causal_mark mark;
    struct instant mark_at; /* no sooner is there another */
    struct settled settled;

    /* the turn */
    struct vector untold;   /* of on_disk, since the last SEEN */
    struct instant seen_at; /* no sooner is there another */
    struct log_index load;  /* entries from here on are to be read back; 0: none */
    bool load_out;          /* ... and are asked for */
    uint64_t wake;
    struct buf text;
    struct causal_msg *msgs; /* bodies as offsets into `text` until they are given */
    uint32_t n_msgs, msgs_cap;
};

/* The entries that a site is to get: this server's, or all. */
static inline bool causal_is_for(const struct causal *c, const struct causal_peer *p,
                                 uint64_t writer)
{
    return writer >> 32 == c->config.self.v || c->now.ns < p->asked_until.ns;
}

/* Too far ahead of the wall clock to be believed. */
static inline bool causal_is_early(const struct causal *c, int64_t time, struct wall wall)
{
    return time > wall.ms * 1000 + c->config.ahead_us_max;
}

/* causal.c */
struct causal_peer *causal_peer_find(const struct causal *c, struct server_id id);
/* Else the turn's end is wanted again then. */
bool causal_due(struct causal *c, uint64_t at_ns);
/* A message of the turn: a part of c->text, and behind it `far` if there is one. */
void causal_post(struct causal *c, struct causal_peer *p, size_t at, size_t len,
                 const struct far *far);

/* stamp.c */
MUST_USE bool causal_read_stamp(struct bytes payload, struct vector *grew,
                                struct stamp *out);
struct dot causal_dot_of(struct bytes payload); /* of the own log */

/* spans.c */
struct causal_span *causal_span_new(struct causal *c, struct log_index from);
void causal_reach_grows(struct causal *c, struct log_index index, struct dot dot);
/* Something of `v` that it is to get. */
bool causal_lacks(const struct causal *c, const struct causal_peer *p,
                  const struct vector *v);
/* The first entry from `from` on that may be for it. */
struct log_index causal_first_for(const struct causal *c, const struct causal_peer *p,
                                  struct log_index from);

/* checkpoint.c */
MUST_USE bool causal_load(struct causal *c, struct bytes saved, struct log_index base);

/* send.c */
void causal_send(struct causal *c);
/* Its vector has grown. */
void causal_send_heard(struct causal *c, struct causal_peer *p);
bool causal_send_all(struct causal *c, struct causal_peer *p); /* it has asked */

/* receive.c */
MUST_USE bool causal_take(struct causal *c, struct causal_peer *p, struct cursor *in,
                          struct block *block, struct wall wall);
void causal_take_none(struct causal *c); /* of those that were kept aside */

/* message.c */
uint64_t causal_starts(const struct causal *c);
int64_t causal_clock(struct causal *c, struct wall wall); /* it never goes back */
void causal_tell(struct causal *c, struct wall wall, struct server_id *cut);

/* settled.c */
bool causal_settle(struct causal *c, struct wall wall, bool forgets); /* it has risen */
void causal_settle_heard(struct causal *c, struct causal_peer *p, int64_t clock);
bool causal_settle_waits(const struct causal *c, const struct causal_peer *p);
bool causal_has_joined(const struct causal *c);
