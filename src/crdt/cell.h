/* SPDX-License-Identifier: Apache-2.0 */
/* A cell is the CRDT state of one key, or of one collection element, in MODE multi. A
 * cell combines a register (crdt/reg.h), a counter (crdt/counter.h) and expiry times
 * (crdt/deadlines.h). A "part" of a cell is either a version (one written value) in its
 * register, or a row (one writer's sum of increments) of its counter. A writer is the id
 * under which a replica numbers its writes, and a dot is the id of one write (dot.h).
 *
 * Cells are replicated by operations, in two steps. On the replica that runs the client's
 * command, cell_see() records which parts the write has observed. Then every replica,
 * including that one, applies the write with cell_write(). Given causal delivery,
 * replicas that have applied the same writes have identical cells. cell_join() merges
 * whole states, for a replica that catches up from another replica's checkpoint.
 *
 *      struct write w = {.kind = WRITE_PUT, .dot = dot, .time = time, .value = value};
 *      cell_see(&seen, &cell, &w, more, NULL, now_ms);      on the originating replica
 *      w.seen = buf_bytes(&seen);
 *      cell_write(&cell, &w, NULL);                         on every replica
 *
 * There are four kinds of write. `lww` means that the register is last-writer-wins.
 *
 *    PUT       Adds a version, replaces the observed versions and resets the observed
 *              increments.
 *    REMOVE    Like PUT, but adds no version. Under `lww`, adds a tombstone, or with
 *              `only_seen` turns the observed versions into tombstones.
 *    ADD       Increments the writer's counter row, or begins a new row if the writer has
 *              no live row.
 *    DEADLINE  Sets the expiry time of each observed live part.
 *
 *  G1  cell_join() is commutative, associative and idempotent on pairs of a cell and its
 *      version vector.
 *  G2  Each part expires separately, and the remaining parts then determine the value. A
 *      row that inherited its TTL lives at least as long as the part it inherited from.
 *  G3  An expiry time is removed together with its part.
 *  G4  Replaying a write, followed by all later writes in their original order, leaves
 *      the cell unchanged.
 *
 * Timestamps (`time`) are in microseconds and expiry times in milliseconds. Values are
 * borrowed, not copied, and a reused cell keeps its capacity.
 *
 * The bytes of a large value may be stored elsewhere (data/item.h), in which case
 * value.at is NULL. Only cell_encode() needs the bytes, and only if the cell has more
 * than that one part. The caller must then load them into reg.at[].value first. */
#pragma once

#include "crdt/counter.h"
#include "crdt/reg.h"

struct cell {
    struct reg reg;
    struct counter counter; /* Used for increments, and only under CONFLICT crdt. */
    /* The expiry times of the counter's per-writer sums (rows). In each element, `of` is
     * the id of the write that began the row. */
    struct deadlines row_times;
};

/* Returns an empty cell, whose register is last-writer-wins if `lww` is true. */
struct cell cell_new(struct mem *mem, bool lww);
/* Frees the cell's memory and leaves the cell empty. */
void cell_free(struct cell *c);

enum write_kind { WRITE_PUT = 1, WRITE_REMOVE, WRITE_ADD, WRITE_DEADLINE };

/* An operation on one cell (the CRDT state of a key or element), in the form in which the
 * operation is sent to the other replicas. */
struct write {
    enum write_kind kind;
    /* The id (writer id, sequence number) of the write's log entry. One entry may contain
     * several writes to the same key or element. */
    struct dot dot;
    int64_t time;
    /* For WRITE_PUT, the new value. For WRITE_ADD, the exact result of a floating-point
     * increment as encoded by cell_put_result(), or empty. */
    struct bytes value;
    /* The last millisecond in which the value is visible, or 0 for no TTL. For WRITE_ADD,
     * this applies only if the increment begins a new per-writer sum (counter row). */
    int64_t deadline_ms;
    /* The value versions and counter increments that the writing replica had seen, as
     * encoded by cell_see(). */
    struct bytes seen;
    /* True for a WRITE_REMOVE that no client requested, such as the removal of expired
     * elements. Even under last-writer-wins, such a write deletes only the versions
     * listed in `seen`, never a concurrent write with an older timestamp. */
    bool only_seen;

    /* The remaining fields are options for cell_see(). `rule` and `keeps_from_ms` may be
     * used only once the cluster is at feature level 4. */
    /* For WRITE_PUT, the encoded rule for combining this value with concurrent ones
     * (crdt/rule.h), or empty. */
    struct bytes rule;
    /* If not 0, a WRITE_ADD, or a WRITE_PUT with a `rule`, does not replace value
     * versions or counter rows that expired at or after this time. Another replica may
     * have extended their TTL concurrently. */
    int64_t keeps_from_ms;
    /* If not 0, a WRITE_REMOVE or WRITE_DEADLINE affects only the value versions and
     * counter rows with exactly this expiry time. */
    int64_t only_ms;
};

/* The maximum number of expired versions or counter rows that a write keeps instead of
 * replacing; see write.keeps_from_ms. */
enum { CELL_KEPT_MAX = 8 };

/* A causal context: the ids of the value versions that a client has read with VGET. */
struct context {
    const struct dot *dots;
    uint32_t n;
};

/* Prepares the write `w` on the replica that runs the client's command. Appends to `seen`
 * the value versions and counter rows (per-writer sums) of `c` that the write observes.
 *
 * For ADD, `more` is the increment. If the ADD begins a new row, the row inherits the
 * key's expiry time, which is stored in w->deadline_ms. For PUT and REMOVE, a `context`
 * limits the write to those versions and leaves the counter alone; NULL means all
 * versions and rows.
 *
 * The output is a list of write ids (dots), each tagged with a kind:
 *
 *    PUT, REMOVE  For each version: dot. For each non-empty row: dot, varint n - since,
 *                 sum. From feature level 4, a PUT may start with its own dot as kind 3,
 *                 followed by blob rule.
 *    ADD          The row: dot, sum. For a new row, feature level 4 adds a dot of kind 0
 *                 for each older row that is kept, and a dot of kind 3 for the version or
 *                 row whose TTL the new row inherits.
 *    DEADLINE     For each live version or row: dot, then the dot of each replaced expiry
 *                 time.
 *
 *    dot          varint m * 8 + kind * 2 + other, then u64 writer if `other` is 1. For
 *                 another writer's dot, m is n. For the same writer, m is w->dot.n - n,
 *                 so the dot usually takes 1 to 4 bytes.
 *    kind         0 version, 1 row, 2 row with a floating-point sum, 3 expiry time. A
 *                 row's dot is that of the write that began the row.
 *    sum          See amount_encode(). */
void cell_see(struct buf *seen, const struct cell *c, struct write *w, struct amount more,
              const struct context *context, int64_t now_ms);

/* Describes the conflict that cell_write() found between a write and concurrent writes.
 *
 *    any    True if a PUT or REMOVE found a value that its writer had not seen, or if the
 *           value that a DEADLINE was meant for has been replaced.
 *    lost   The value or delete that lost the conflict, which may be the write's own.
 *           lost.dot.n is 0 if the cell keeps all versions. */
struct clash {
    bool any;
    struct version lost;
};
/* Returns true if the replica that made the write `w` had seen the value version or
 * counter row with the id `part`. */
bool write_names(const struct write *w, struct dot part);
/* Returns the id of the first value version that the write `w` lists as seen. The id has
 * n = 0 if there is none. */
struct dot write_first_name(const struct write *w);
/* Decodes the options of an increment `w` that begins a new per-writer sum (counter row).
 * Stores in `kept` the ids of the writer's older rows that the increment does not
 * replace, and returns their number. Sets *follows to the id of the value version or row
 * whose TTL the new row inherits; follows->n is 0 if there is none. */
uint32_t write_kept_rows(const struct write *w, struct dot kept[CELL_KEPT_MAX],
                         struct dot *follows);
/* Returns the encoded rule by which the value of the WRITE_PUT `w` combines with
 * concurrent values (rule.h), or empty bytes if there is no rule. */
struct bytes write_rule(const struct write *w);
/* Returns true if w->seen is well formed for the write's kind. `lww` is true if the
 * target is a last-writer-wins register, which allows no counter data. */
MUST_USE bool write_is_sound(const struct write *w, bool lww);
/* Applies a write to the cell. Returns false and changes nothing if the write is
 * malformed. If `clash` is not NULL, any conflict that the write found is stored there;
 * pass NULL when replaying a write. */
MUST_USE bool cell_write(struct cell *c, const struct write *w, struct clash *clash);

/* Merges the cells `a` and `b`, given the version vectors of their replicas. The result
 * replaces the contents of `out`, which must be a third cell. */
void cell_join(struct cell *out, const struct cell *a, const struct vector *seen_a,
               const struct cell *b, const struct vector *seen_b);

/* ---- reading ---- */

/* The client-visible state of one key or element. A counter row is one writer's sum of
 * increments.
 *
 *    value        The latest unexpired version, or NULL if there are only counter rows.
 *    sum          The sum of the live (unexpired and non-empty) counter rows.
 *    deadline_ms  The latest expiry time of any version or row, or 0 for no TTL. */
struct shown {
    const struct version *value;
    struct amount sum;
    bool counts; /* True if any unexpired increments contribute to `sum`. */
    int64_t deadline_ms;
};
/* Fills `out` with the state that clients see at `now_ms`. Returns false if the key does
 * not exist at that time. */
bool cell_shown(const struct cell *c, int64_t now_ms, struct shown *out);
/* Returns the last millisecond in which the value version or counter row (per-writer sum)
 * with the id `part` is visible. The result is INT64_MAX if there is no TTL, and
 * INT64_MIN if the cell has no such version or row. A row has the id of its first
 * write. */
int64_t cell_until(const struct cell *c, struct dot part);
/* Appends the `value` field for a floating-point increment (WRITE_ADD): a hash of the
 * cell `c` after the increment, followed by `result`, the value returned to the client.
 * Floating-point sums depend on the order of additions, so adding up the per-writer sums
 * can give a different result than the client received. Reads return the stored `result`
 * instead, until another write changes the hash. */
void cell_put_result(struct buf *out, const struct cell *c, int64_t now_ms,
                     struct bytes result);
/* Returns the exact result stored by cell_put_result() if its hash matches the cell's
 * current state, or else empty bytes. */
struct bytes cell_result(const struct cell *c, int64_t now_ms);
/* Returns true if the cell has a value or increments that were not reset, even expired
 * ones. Key counts use this test because the result does not depend on the clock. */
bool cell_is_key(const struct cell *c);

/* ---- removing tombstones and expired parts ---- */

/* Returns the earliest time, in milliseconds, at which cell_forget() may have something
 * to remove, or 0 if there is no such time. `now_ms` is the time of the cell's last
 * write, and is the lowest nonzero result. */
int64_t cell_due_ms(const struct cell *c, int64_t now_ms);
/* Removes the tombstones, fully reset counter rows (per-writer sums) and expired data
 * that are not needed at or after `settled_ms`. That argument is the causally stable
 * time, before which no write can still arrive, minus the allowed clock skew.
 *
 * Every write in the cell must be causally stable (rule M11 in tests/model/README.md),
 * and no restart may replay those writes. Otherwise a write that had lost to a removed
 * tombstone could reappear. */
void cell_forget(struct cell *c, int64_t settled_ms);
/* Returns true if the cell has no values, tombstones or counter data, and so need not be
 * stored. */
bool cell_is_empty(const struct cell *c);

/* The parameters of cell_digest().
 *
 *    from_ms  Values and increments that expire before this time are ignored.
 *    value    Returns the hash of a version's value. */
struct cell_digest {
    int64_t from_ms; /* Must not be in the past. */
    uint64_t (*value)(void *ctx, struct bytes value);
    void *ctx;
    bool timed; /* Output: set to true if any hashed value or increment has a TTL. */
};
/* Returns a hash of the cell that is equal on all replicas that have seen the same
 * writes, or 0 if there is nothing to hash. Tombstones, increments that were reset
 * completely, and data that expires before d->from_ms are left out, because replicas
 * remove them at different times. */
uint64_t cell_digest(const struct cell *c, struct cell_digest *d);

/* ---- encoding ---- */

/* Encodes the cell as the metadata and value of a stored item (data/effect.h). Appends
 * the metadata to `meta` and returns the value.
 *
 * A cell with a single version and no counter rows is encoded by reg_encode(), and the
 * value is borrowed from `c`. Otherwise the metadata is empty, and the value is built in
 * `room`:
 *
 *    the counter rows (counter_encode())
 *    varint count, then for each expiry time of a row: varint index of the row's writer,
 *        [varint since, if that writer has several rows], deadline_encode()
 *    blob metadata of the register, then the register's value (reg_encode()) */
struct bytes cell_encode(struct buf *meta, struct buf *room, const struct cell *c,
                         struct writers *w);
/* Decodes the output of cell_encode() into the initialized cell `out`, replacing its
 * contents. Empty input gives an empty cell. Returns false and leaves `out` empty if the
 * input is malformed. */
MUST_USE bool cell_decode(struct bytes meta, struct bytes value, const struct writers *w,
                          struct cell *out);
