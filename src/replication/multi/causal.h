/* SPDX-License-Identifier: Apache-2.0 */
/* causal - what travels between the sites of one multi-master shard.  A core: no I/O.
 *
 * Each site has a log of its own, of its writes and of the others' as they arrived.  An entry is what
 * was written at once, whole, with a stamp: its dot, its time, and what its writer had seen.  This core
 * numbers own entries, sends them once they are durable, takes the others' in an order in which each
 * comes after all that its writer had seen, lets a third site pass on what two can't tell each other,
 * and says what may be forgotten.  Effects are opaque; applying and logging are the caller's.
 *
 *     causal_stamp(c, wall, &stamp)          ─┐
 *     causal_logged(c, index, &stamp, own)    │                    ┌─► messages to other sites
 *     causal_receive(c, from, body) ──take()─►├──► struct causal ──┼─► entries wanted from the disk
 *     causal_durable(c, index)                │                    ├─► settled: what may be forgotten
 *     causal_end_iteration(c, now, wall, &out)    ─┘                    └─► a state is needed from another
 *
 *   ENTRIES   new entries of the sender, and whoever's to one that has asked
 *   BEAT      the sender's start, member list, clock and vector
 *   SEEN      what changed of the sender's vector, soon after entries came
 *   ASK       "I lack something that you have, and it does not come"
 *   CUT       the log does not go back to what you lack
 *
 * Its invariants, N1 to N9, are in causal_state.h.
 *
 * Order     an entry is given to take() after its writer's previous one and after all of stamp.grew.
 *           One that comes too early is kept aside up to a bound, else sent again
 * Errors    causal_receive() says false to a malformed message; one that makes no sense (of a removed
 *           site, old, doubled) changes nothing
 * Units     `time` of stamps in microseconds: the wall clock, but later than all that was seen here and
 *           than each clock that was told.  So a clock that is set back costs nothing but time
 * Silence   once all have everything and know it, nobody says anything, and there is no wake
 * Owner     arguments are borrowed.  `out` is good until the next call
 * Limits    aside_bytes_max; flight_bytes_max on their way to one site; CAUSAL_SITES_MAX
 * Source    ours; tests/model/multi has the rules (M1 to M14 there), and a story for each
 */
#pragma once

#include "base/block.h"
#include "base/ids.h"
#include "crdt/dot.h"

enum { CAUSAL_SITES_MAX = 32 };

/* ---- an entry ---- */

/* The writer's next entry goes on behind its last change. */
struct stamp {
    struct dot dot;   /* of its first change */
    uint16_t changes; /* from 1; those past the end of the type do not count */
    int64_t time;
    /* Other writers' entries that its writer had seen since its previous one (M4). */
    const struct dot *grew;
    uint32_t n_grew;
};

/* The meta of a log entry (data/effect.h): u16 changes, u64 writer, varint n, i64 time, then to its end
 * each that grew: u64 writer, varint n. */
void stamp_encode(struct buf *out, const struct stamp *s);
void stamp_count(uint8_t *meta, uint16_t changes); /* once they are known */
struct dot stamp_last(const struct stamp *s);      /* of its last change */
/* `grew` is read into a vector that is there, and lent to the stamp. */
MUST_USE bool stamp_decode(struct bytes meta, struct vector *grew, struct stamp *out);

struct causal_entry {
    struct stamp stamp;
    struct bytes payload; /* of the log entry, with the stamp */
    struct block *block;  /* that it lies in, if it is large; or NULL */
};

/* ---- the core ---- */

enum causal_at {
    CAUSAL_THERE = 1,
    CAUSAL_LOCAL, /* it has no stamp, and never leaves this site */
    CAUSAL_AWAY,  /* on disk only */
};

struct causal_config {
    struct mem *mem;
    struct server_id self;
    uint64_t start;           /* random, another one for each process */
    uint64_t beat_ns;         /* 1 s: between beats, while there is something to tell */
    uint64_t ask_ns;          /* 100 ms: another has more for so long: ASK */
    uint64_t seen_ns;         /* 5 ms: at most between an entry's arrival and SEEN */
    uint64_t resend_ns;       /* 1 s: at least between two ASK */
    int64_t ahead_us_max;     /* a time further ahead of the wall clock is not taken */
    uint64_t aside_bytes_max; /* of entries that came too early */
    uint64_t flight_bytes_max;
    uint64_t message_bytes_max;
    uint32_t mark_entries; /* of the log between two places from which it can be read */

    /* The stamp is next in order and not seen: it is to be logged and applied now, and told by
     * causal_logged() before this returns.  False: not now, and it will come again.  Called by
     * causal_receive() alone. */
    bool (*take)(void *ctx, const struct causal_entry *e);
    /* An entry of the own log, from where it begins to where it is durable; out->stamp is left as it
     * is, since its payload tells it. */
    enum causal_at (*entry_at)(void *ctx, struct log_index index,
                               struct causal_entry *out);
    void *ctx;

    /* mutants of the simulator; all false in the product */
    bool bug_new_writer, bug_no_holes, bug_causal_order, bug_later_time,
        bug_settled_there, bug_settled_here, bug_settled_clocks, bug_same_members,
        bug_same_start, bug_removed, bug_before_durable;
};

struct causal;

/* `saved`: what causal_save() gave with the checkpoint at `base`; empty: there is nothing yet.  The
 * entries of the log behind it are then told by causal_logged(), where the log begins by
 * causal_log_begins(), and it ends with causal_begin().  Nobody else is heard before the newest member
 * list is known. */
struct causal *causal_new(const struct causal_config *config, struct bytes saved,
                          struct log_index base); /* NULL: `saved` is malformed */
/* Of two states that were joined: as of a place in the log of `a`. */
struct causal *causal_joined(const struct causal *a, const struct causal *b,
                             struct log_index base);
void causal_begin(struct causal *c, struct instant now);
void causal_free(struct causal *c);
/* For a checkpoint of all that is durable by causal_durable(): vector, highest time, writers' places,
 * the clock that was told, the last own writer, and places from which the log can be read. */
void causal_save(struct causal *c, struct buf *out);
/* The places of writers in items.  Each writer gets its own when its first entry is logged. */
struct writers *causal_writers(struct causal *c);

/* The sites of the shard and the version of that list, from 1; an older one is ignored.  It makes no
 * difference whether this site is among them.  Then causal_peer_up() tells those that are connected.
 * `ready`: this site counts, as it has in a checkpoint all that it joined with (M14).  A new one says so
 * after out->joined; it takes entries before, or a state where logs are cut. */
void causal_members(struct causal *c, uint64_t version, const struct server_id *ids,
                    uint32_t n, bool ready);

/* ---- entries ---- */

/* For the next own write; nothing has changed until it is logged.  Good until the next call. */
void causal_stamp(struct causal *c, struct wall wall, struct stamp *out);
/* The log has an entry at `index`, in order and without holes but for entries that have no stamp.
 * Also for each entry that a start finds behind the checkpoint. */
void causal_logged(struct causal *c, struct log_index index, const struct stamp *s);
/* Durable and applied up to here: from now on others may hear of it. */
void causal_durable(struct causal *c, struct log_index upto);
/* The log has no entries before this one any more. */
void causal_log_begins(struct causal *c, struct log_index first);

/* ---- other sites ---- */

/* False: malformed. */
MUST_USE bool causal_receive(struct causal *c, struct server_id from, struct bytes body,
                             struct block *block, struct instant now, struct wall wall);
void causal_peer_up(struct causal *c, struct server_id peer, struct instant now);
/* The connection broke.  If only messages to it were dropped on our side, causal_peer_up() follows at
 * once. */
void causal_peer_lost(struct causal *c, struct server_id peer, struct instant now);
/* Entries asked for by out->load_from are in memory until the next ones are, or can't be had (`there`
 * false). */
void causal_loaded(struct causal *c, bool there);

/* ---- the turn's end ---- */

struct causal_msg {
    struct server_id to;
    struct bytes body;
    struct far far; /* a large payload that ends it, of the log; or block NULL */
};

struct causal_out {
    const struct causal_msg *msgs;
    uint32_t n_msgs;
    bool load_wanted; /* entries from here on, some that fit a message, from the disk */
    struct log_index load_from;
    struct instant wake;    /* then another turn's end is wanted; 0: never */
    bool progressed;        /* another site has told of more: WAIT looks again */
    bool settled;           /* causal_settled() has risen */
    bool joined;            /* not ready yet: now a checkpoint makes it so */
    struct server_id cut;   /* it has what is lacking here, and no log that brings it */
    struct server_id early; /* its clock is too far ahead to take its entries */
};
/* `forgets`: something waits to be forgotten, so beats go on though all is told.  Only then does
 * causal_settled() rise. */
void causal_end_iteration(struct causal *c, struct instant now, struct wall wall,
                          bool forgets, struct causal_out *out);

/* ---- what it knows ---- */

/* Nothing can come any more that is older than `time_ms`, or that has not seen what the log had up
 * to `index` (M11).  0: nothing is settled yet. */
struct settled {
    int64_t time_ms;
    struct log_index index;
};
struct settled causal_settled(const struct causal *c);
const struct vector *causal_vector(const struct causal *c); /* of all that is logged */
const struct vector *causal_durable_vector(const struct causal *c);
struct dot causal_last(const struct causal *c); /* own; n 0: none in this life */
/* Returns the log index of this site's last durable entry, or 0 if the core has seen none. */
struct log_index causal_own_durable(const struct causal *c);
/* Sites besides this one that have this entry on disk, as they say. */
uint32_t causal_copies(const struct causal *c, struct dot own);

/* For status: one other site. */
struct causal_site {
    struct server_id id;
    bool up;
    bool follows;       /* the same member list, by a clock that can be believed */
    uint64_t to_send;   /* changes that it lacks, as far as is known here */
    uint64_t to_come;   /* changes that it has, and the disk here has not */
    uint64_t behind_ns; /* for so long it has lacked something that was here */
    uint64_t bytes_sent;
    struct instant heard;
};
bool causal_site(const struct causal *c, uint32_t i, struct instant now,
                 struct causal_site *out); /* false: past the last */
/* The site for which the next `settled` waits; 0: for none. */
struct server_id causal_waits_for(const struct causal *c);
void causal_verify(const struct causal *c);
