/* SPDX-License-Identifier: Apache-2.0 */
/* cell - all that one key of a multi-master keyspace has: versions of its value, rows of its
 * counter, and deadlines of both.
 *
 * A write of a client is evaluated at one site.  It names all that it saw there of the key, and
 * each site changes its own cell by that: so all that have heard the same writes have equal cells.
 *
 *     struct write w = {.kind = WRITE_PUT, .dot = dot, .time = time, .value = value};
 *     cell_see(&seen, &cell, &w, more, NULL, now_ms);    where it is evaluated: what it names
 *     w.seen = buf_bytes(&seen);
 *     cell_write(&cell, &w, NULL);                       there, and at every other site
 *
 *   PUT       a version, and all that was seen is replaced: versions, and what the rows had
 *   REMOVE    the same without a version; under `lww` a version that is gone, or with `only_seen` the
 *             named one is gone from now on, and keeps its time
 *   ADD       to the writer's row, or to a new one if there is none that is alive
 *   DEADLINE  of each version and row that was alive
 *
 * G1  cell_join() is commutative, associative and idempotent, for cells with their vectors
 * G2  a version and a row are over each for itself, and then those beside them show.  A row
 *     that inherited its TTL also lives as long as the part that it inherited from
 * G3  a deadline goes with the version or row that it belongs to
 * G4  a write that is done again, with all that came after it in the same order, changes nothing
 *
 * Units     `time` in microseconds, deadlines in milliseconds
 * Owner     values are borrowed, as in crdt/reg.h.  A cell that is used again allocates nothing
 * Large     a value may be elsewhere, as in data/item.h: `at` is NULL then.  Only cell_encode()
 *           wants its bytes, once the version is not all that the cell has; so the caller reads
 *           them before that, and puts them into reg.at[].value
 */
#pragma once

#include "crdt/counter.h"
#include "crdt/reg.h"

struct cell {
    struct reg reg;
    struct counter counter;     /* only under `crdt` */
    struct deadlines row_times; /* of rows: `of` is the dot with which a row began */
};

struct cell cell_new(struct mem *mem, bool lww);
void cell_free(struct cell *c);

enum write_kind { WRITE_PUT = 1, WRITE_REMOVE, WRITE_ADD, WRITE_DEADLINE };

struct write {
    enum write_kind kind;
    struct dot dot; /* of its entry, which may change the same key several times */
    int64_t time;
    struct bytes value;  /* PUT; of an ADD, what cell_put_result() wrote, or empty */
    int64_t deadline_ms; /* PUT, DEADLINE: the last with the value; 0: none.  ADD: of the
                          * row, if that begins with it */
    struct bytes seen;   /* what cell_see() wrote */
    bool only_seen;      /* REMOVE of no client: it beats nothing by its time */

    /* The remaining fields are options of cell_see(); the first two need feature level 4. */
    struct bytes rule; /* PUT: the encoded merge rule (crdt/rule.h), or empty */
    /* If not 0, an ADD or a PUT with a rule leaves the parts in place that expired at or after
     * this time, because another site may have extended their TTL. */
    int64_t keeps_from_ms;
    int64_t
        only_ms; /* REMOVE, DEADLINE: if not 0, name only parts with this expiry time */
};

/* A write leaves at most this many expired parts in place. */
enum { CELL_KEPT_MAX = 8 };

struct context { /* versions that a client had read */
    const struct dot *dots;
    uint32_t n;
};

/* Appends what a write names of the cell as it is where the write is evaluated.  ADD: `more` is
 * added, and w->deadline_ms becomes that of the key if a row begins.  `context` (PUT, REMOVE): only
 * these versions are replaced, and no rows; NULL: all that is there.
 *
 *   PUT, REMOVE  each version: dot; each row with something left: dot, varint n - since, sum
 *   ADD          the row: dot, sum.  If the row begins, level 4 adds a dot of kind 0 for each older
 *                row that stays, and a dot of kind 3 for the part that the row follows
 *   PUT          from level 4 it may start with its own dot as kind 3, then blob rule
 *   DEADLINE     each part that is alive: dot; behind it each deadline that gives way: dot
 *
 *   dot          varint m * 8 + kind * 2 + (1: another writer's), [u64 writer].  m is n then, else
 *                w->dot.n - n: so a value of the same site takes 1 to 4 bytes
 *   kind         0 version, 1 row, 2 row that has parts, 3 deadline.  A row's dot is where it began
 *   sum          as amount_encode() has it */
void cell_see(struct buf *seen, const struct cell *c, struct write *w, struct amount more,
              const struct context *context, int64_t now_ms);

/* Describes the concurrent write that a write has met.
 *   any    a PUT met a value that its writer had not seen, a delete met such a value, or the
 *          value that a DEADLINE was meant for has been replaced
 *   lost   the value or delete that was overruled, which may be the write's own.  dot.n is 0 if
 *          the cell still has all versions */
struct clash {
    bool any;
    struct version lost;
};
/* Returns whether the write names this version or row. */
bool write_names(const struct write *w, struct dot part);
/* Returns a version that the write had seen; n is 0 if it had seen none. */
struct dot write_first_name(const struct write *w);
/* Reads the part that an ADD follows and the rows that it keeps, and returns their number. */
uint32_t write_kept_rows(const struct write *w, struct dot kept[CELL_KEPT_MAX],
                         struct dot *follows);
/* Returns the encoded merge rule of a PUT; it is empty if the PUT has none. */
struct bytes write_rule(const struct write *w);
/* w->seen is well-formed, in cells of this kind. */
MUST_USE bool write_is_sound(const struct write *w, bool lww);
/* False: it is not, and nothing has changed.  `clash`: or NULL, as for a write that is
 * done again. */
MUST_USE bool cell_write(struct cell *c, const struct write *w, struct clash *clash);

/* `out` is neither of both, and loses what it had. */
void cell_join(struct cell *out, const struct cell *a, const struct vector *seen_a,
               const struct cell *b, const struct vector *seen_b);

/* ---- reading ---- */

/* The key as clients see it at this time.  False: it is not there.
 *   value        of the latest version that is alive; NULL: there is none, only rows
 *   sum          of the rows that are alive and have something left
 *   deadline_ms  when nothing of it is left; 0: never */
struct shown {
    const struct version *value;
    struct amount sum;
    bool counts; /* there are such rows */
    int64_t deadline_ms;
};
bool cell_shown(const struct cell *c, int64_t now_ms, struct shown *out);
/* Returns the last millisecond in which a version or row is visible: INT64_MAX if it has no TTL,
 * INT64_MIN if the cell has no such part.  A row is identified by the dot with which it began. */
int64_t cell_until(const struct cell *c, struct dot part);
/* Floating-point sums depend on the order of additions.  So an ADD can carry the result that its
 * client received, and the cell shows that result until a concurrent write changes the cell.
 * Appends a hash of the cell as it is after the ADD, then the result, for use as the ADD's value. */
void cell_put_result(struct buf *out, const struct cell *c, int64_t now_ms,
                     struct bytes result);
/* Returns the result that describes the cell as it is now; it is empty if there is none. */
struct bytes cell_result(const struct cell *c, int64_t now_ms);
/* A value is there, or was until a deadline: this needs no clock, and keys are counted by it. */
bool cell_is_key(const struct cell *c);

/* ---- forgetting ---- */

/* When something of it may have become useless, in ms; 0: never.  `now_ms`: the time of the write
 * that has changed it last. */
int64_t cell_due_ms(const struct cell *c, int64_t now_ms);
/* Lets go of what nobody can refer to any more: deletes, rows of which all is gone, and what was
 * over before `settled_ms`, less the skew of clocks.  Only when all of the cell was here before
 * that (M11), and none of its writes will be done again: one that had lost would come back. */
void cell_forget(struct cell *c, int64_t settled_ms);
bool cell_is_empty(const struct cell *c); /* nothing is left to be stored */

/* A hash of what all that have seen the same writes have alike: without deletes, rows of which all
 * is gone, and parts that are over before `from_ms`, for each site forgets those in its own time.  0:
 * there is nothing else.  `value` hashes the value of a version. */
struct cell_digest {
    int64_t from_ms; /* no earlier than now */
    uint64_t (*value)(void *ctx, struct bytes value);
    void *ctx;
    bool timed; /* set: some of it will be over */
};
uint64_t cell_digest(const struct cell *c, struct cell_digest *d);

/* ---- an item's meta and value (data/effect.h) ---- */

/* One version alone is as reg_encode() has it: the value is the item's, and borrowed from c.  Else
 * meta is empty, and the value has all, and lies in `room`:
 *
 *   rows (counter_encode); varint count, then each deadline of a row: varint place of its writer,
 *   [varint since, if the writer has several rows],
 *   deadline (deadline_encode); blob meta of the versions, and to its end their value (reg_encode)
 */
struct bytes cell_encode(struct buf *meta, struct buf *room, const struct cell *c,
                         struct writers *w);
/* Into a cell that is there; it loses what it had, also if this is false.  No bytes are an empty
 * cell. */
MUST_USE bool cell_decode(struct bytes meta, struct bytes value, const struct writers *w,
                          struct cell *out);
