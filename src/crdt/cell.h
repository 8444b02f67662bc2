/* SPDX-License-Identifier: Apache-2.0 */
/* A cell is the CRDT state of one key, or of one collection element, in MODE multi. A cell combines
 * a register (crdt/reg.h), a counter (crdt/counter.h) and expiry times (crdt/expiry_set.h).
 *
 * Terms:
 *
 *    writer   The id under which a replica numbers its writes (dot.h).
 *    dot      The id of one write: its writer and sequence number.
 *    version  One written value in the register. Concurrent writes can leave several.
 *    row      One writer's sum of increments in the counter.
 *    part     A version or a row. A part is "live" if it has neither expired nor been
 *             deleted.
 *
 * Cells are replicated by operations, in two steps. On the replica that runs the client's command,
 * cell_prepare_write() records which parts exist there; the write has "observed" those parts. Then
 * every replica, including that one, applies the write with cell_apply_write(). Given causal
 * delivery, replicas that have applied the same writes have identical cells. cell_merge() merges
 * whole states, for a replica that catches up from another replica's checkpoint.
 *
 *      struct cell_write w = {.kind = WRITE_PUT, .dot = dot, .time = time, .value = value};
 *      cell_prepare_write(&seen, &cell, &w, amount, NULL, now_ms);  on the originating replica
 *      w.seen = buf_bytes(&seen);
 *      cell_apply_write(&cell, &w, NULL);                           on every replica
 *
 * There are four kinds of write:
 *
 *    PUT       Adds a version, replaces the observed versions and resets the observed
 *              increments.
 *    REMOVE    Like PUT, but adds no version. In a last-writer-wins register, adds a
 *              tombstone. If no client requested the delete (`removes_only_seen`),
 *              turns the observed versions of such a register into tombstones instead.
 *    ADD       Increments the writer's counter row, or begins a new row if the writer has
 *              no live row. A new row inherits the TTL of the key's existing parts.
 *    EXPIRY    Sets the expiry time of each observed live part.
 *
 * These invariants hold:
 *
 *  G1  cell_merge() is commutative, associative and idempotent on pairs of a cell and its
 *      version vector.
 *  G2  The parts of a group expire together (lifetime.h). Any other part expires separately,
 *      but a row that inherited its TTL lives at least as long as the part it inherited from.
 *  G3  An expiry time is removed together with its part.
 *  G4  Replaying a write, followed by all later writes in their original order, leaves
 *      the cell unchanged.
 *
 * Timestamps (`time`) are in microseconds and expiry times in milliseconds. Values are borrowed,
 * not copied, and a reused cell keeps its allocated arrays.
 *
 * The bytes of a large value may be stored outside the cell (data/item.h), in which case value.at
 * is NULL. Only cell_encode() needs the bytes, and only if the cell has more than that one part.
 * The caller must then load them into reg.at[].value first. */
#pragma once

#include "crdt/counter.h"
#include "crdt/reg.h"

struct cell {
    struct reg reg;
    /* The key's increments (INCR and the like). Used only in keyspaces with the option
     * CONFLICT crdt. */
    struct counter counter;
    /* The expiry times of the counter's per-writer sums (rows). In each element, `part` is
     * the id of the write that began the row. */
    struct expiry_set row_expiries;
    /* The expiry times of lifetimes (lifetime.h). `part` is {0, the lifetime}. */
    struct expiry_set lifetime_expiries;
};

/* Returns an empty cell, whose register is last-writer-wins if `lww` is true. */
struct cell cell_new(struct mem *mem, bool lww);
/* Frees the cell's memory and leaves the cell empty. */
void cell_free(struct cell *c);

enum write_kind { WRITE_PUT = 1, WRITE_REMOVE, WRITE_ADD, WRITE_EXPIRY };

/* What a write says about the TTL. All but the first need feature level 6 (lifetime.h). */
enum write_ttl {
    WRITE_TTL_OF_PARTS, /* The write concerns only the expiry times of single parts. */
    WRITE_KEEPS_TTL,
    WRITE_REPLACES_TTL,
    WRITE_ADDS_TTL, /* The write adds a sibling with a TTL, and replaces no other TTL. */
};

/* An operation on one cell (the CRDT state of a key or element), in the form in which the
 * operation is sent to the other replicas. */
struct cell_write {
    enum write_kind kind;
    /* The id (writer id, sequence number) of the write's log entry. One entry may contain
     * several writes to the same key or element. */
    struct dot dot;
    int64_t time;
    /* For WRITE_PUT, the new value. For a WRITE_ADD with a floating-point increment, the
     * result that the client received, as encoded by cell_encode_float_result(). Otherwise
     * empty. */
    struct bytes value;
    /* The last millisecond in which the value is visible, or 0 for no TTL. For WRITE_ADD,
     * this applies only if the increment begins a new per-writer sum (counter row) or has a
     * TTL section. A WRITE_EXPIRY may have the result of expiry_from_field_ttl() instead. */
    int64_t expires_at_ms;
    /* The value versions and counter increments that the writing replica had seen, as
     * encoded by cell_prepare_write(). */
    struct bytes seen;
    /* True for a WRITE_REMOVE that no client requested, such as the removal of expired
     * elements. Even under last-writer-wins, such a write deletes only the versions
     * listed in `seen`, never a concurrent write with an older timestamp. */
    bool removes_only_seen;

    /* The remaining fields are options for cell_prepare_write(). `rule` and
     * `retain_expired_from_ms` add data that older releases cannot decode, so they may be used only
     * once every server supports format version (feature level) 4. */
    /* For WRITE_PUT, the encoded rule for combining this value with concurrent ones
     * (crdt/rule.h), or empty. */
    struct bytes rule;
    /* If not 0, this WRITE_PUT with a `rule` repeats a TTL extension that was written at
     * this time (shard/multi/site_ttl_extension.c). */
    int64_t ttl_extended_at_ms;
    /* If not 0, a WRITE_ADD, or a WRITE_PUT with a `rule`, does not replace values or
     * per-writer counter sums that expired at or after this time. Another replica may
     * have extended their TTL concurrently, which makes them visible again. */
    int64_t retain_expired_from_ms;
    /* If not 0, a WRITE_REMOVE or WRITE_EXPIRY affects only the values and per-writer
     * counter sums whose expiry time equals this field. */
    int64_t only_expiring_at_ms;
    enum write_ttl ttl;
    bool has_extents;   /* As in struct value_version. This needs WRITE_KEEPS_TTL. */
    bool is_hash_field; /* `ttl` refers to the TTL of a hash field. */
};

/* A write leaves recently expired values and per-writer counter sums in place, because another
 * replica may have extended their TTL (`retain_expired_from_ms`). This is the maximum number that
 * one write leaves in place. */
enum { CELL_RETAINED_MAX = 8 };

/* A causal context: the ids of the value versions that a client has read with VGET. */
struct version_context {
    const struct dot *dots;
    uint32_t n;
};

/* Prepares the write `w` on the replica that runs the client's command. Appends to `seen` a list of
 * the data in `c` that the write affects, so that other replicas can distinguish that data from
 * concurrent writes. The list contains versions (written values) and counter rows (per-writer sums
 * of increments).
 *
 * Only ADD uses `increment`. If the ADD begins a new row, the row inherits the key's expiry time,
 * which this function stores in w->expires_at_ms. For PUT and REMOVE, a `context` limits the write
 * to the versions listed in that context and leaves the counter alone; NULL means all versions and
 * rows.
 *
 * The output is a list of write ids (dots), each tagged with a kind. A dot is a writer id and a
 * sequence number n. `since` and `n` of a row are the sequence numbers of its first and last
 * increment. Feature level 4 is a format version.
 *
 *    PUT, REMOVE  For each version: dot. For each non-empty row: dot, varint n - since,
 *                 sum. From feature level 4, a PUT may start with its own dot as kind 3,
 *                 followed by a blob with its merge rule (rule.h). A second such element
 *                 may follow, whose blob is a zero byte and i64 `ttl_extended_at_ms`.
 *    ADD          The row: dot, sum. For a new row, feature level 4 adds a dot of kind 0
 *                 for each older row that is retained, and a dot of kind 3 for the version or
 *                 row whose TTL the new row inherits.
 *    EXPIRY       For each unexpired version or row: dot, then the dot of each replaced
 *                 expiry time. The TTL section replaces the rows that have a lifetime.
 *    all kinds    From feature level 6, a TTL section may follow (lifetime.h).
 *
 *    dot          varint m * 8 + kind * 2 + other, then u64 writer if `other` is 1.
 *                 `other` is 1 if the dot's writer is not that of `w`, and m is then n.
 *                 Otherwise m is w->dot.n - n, so the dot usually takes 1 to 4 bytes.
 *    kind         0 version, 1 row, 2 row with a floating-point sum, 3 expiry time. A
 *                 row's dot is that of the write that began the row.
 *    sum          See amount_encode(). */
void cell_prepare_write(struct buf *seen, const struct cell *c, struct cell_write *w,
                        struct amount increment, const struct version_context *context,
                        int64_t now_ms);

/* Returns the number of per-writer counter sums (rows) in `c` that are partly reset. Such a row has
 * further increments after those that a delete had seen. */
uint32_t cell_count_partial_resets(const struct cell *c);
/* Like cell_prepare_write() for the WRITE_REMOVE `w`, but lists only the already reset increments
 * of partly reset counter rows. The write then replicates those resets (bulk_write.h). */
void cell_list_partial_resets(struct buf *seen, const struct cell *c, const struct cell_write *w);

/* Describes the conflict that cell_apply_write() found between a write and concurrent writes.
 *
 * `has_conflict` is true if a WRITE_PUT or WRITE_REMOVE found a value that the writing replica had
 * not seen, or if a WRITE_EXPIRY found that its target value has been replaced.
 *
 * `loser` is the value or delete that lost the conflict, which may be the write's own. loser.dot.n
 * is 0 if nothing lost, because all values remain as siblings. */
struct write_conflict {
    bool has_conflict;
    struct value_version loser;
};
/* Returns true if the write `w` lists `part` as seen by the writing replica. `part` is
 * the id of a written value or of one writer's sum of increments. */
bool write_has_seen(const struct cell_write *w, struct dot part);
/* Returns the sequence number of the last increment that the write `w` resets in the
 * counter row with the id `row`, or 0 if `w` does not list that row. */
uint64_t write_last_reset_seq(const struct cell_write *w, struct dot row);
/* Returns the id of the first value version that the write `w` lists as seen. The id has
 * n = 0 if there is none. */
struct dot write_first_seen_version(const struct cell_write *w);
/* Returns the id of the last increment that the write `w` resets in its `i`-th row, counted from 0.
 * The id has n = 0 if there is no such row. */
struct dot write_reset_increment(const struct cell_write *w, uint32_t i);
/* Decodes the options of an increment `w` that begins a new per-writer sum (counter row). Stores in
 * `retained` the ids of the writer's older rows that the increment does not replace, and returns
 * their number. Sets `*ttl_source` to the id of the value version or row whose TTL the new row
 * inherits; ttl_source->n is 0 if there is none. */
uint32_t write_retained_rows(const struct cell_write *w, struct dot retained[CELL_RETAINED_MAX],
                             struct dot *ttl_source);
/* Returns the encoded rule by which the value of the WRITE_PUT `w` combines with
 * concurrent values (rule.h), or empty bytes if there is no rule. */
struct bytes write_merge_rule(const struct cell_write *w);
/* Returns the `ttl_extended_at_ms` with which the logged write `w` was prepared, or 0. */
int64_t write_ttl_extended_at_ms(const struct cell_write *w);
/* Returns true if w->seen is well formed for the write's kind. `lww` is true if the
 * target is a last-writer-wins register, which allows no counter data. */
MUST_USE bool write_is_valid(const struct cell_write *w, bool lww);
/* Applies a write to the cell. Returns false and changes nothing if the write is
 * malformed. If `conflict` is not NULL, any conflict that the write found is stored there;
 * pass NULL when replaying a write. */
MUST_USE bool cell_apply_write(struct cell *c, const struct cell_write *w,
                               struct write_conflict *conflict);

/* Merges the cells `a` and `b`, given the version vectors of their replicas. The result
 * replaces the contents of `out`, which must be a third cell. */
void cell_merge(struct cell *out, const struct cell *a, const struct version_vector *seen_a,
                const struct cell *b, const struct version_vector *seen_b);

/* ---- reading ---- */

/* The client-visible state of one key or element.
 *
 *     value          The latest unexpired value, or NULL if the key has only increments.
 *     sum            The sum of all writers' increments that have neither expired nor
 *                    been reset by a SET or DEL.
 *     expires_at_ms  The latest expiry time of any value or increment, or 0 for no TTL. */
struct visible_state {
    const struct value_version *value;
    struct amount sum;
    bool has_increments; /* True if any unexpired increments contribute to `sum`. */
    int64_t expires_at_ms;
};
/* Fills `out` with the state that clients see at `now_ms`. Returns false if the key does
 * not exist at that time. */
bool cell_visible_state(const struct cell *c, int64_t now_ms, struct visible_state *out);
/* Returns the last millisecond in which the value version or counter row (per-writer sum)
 * with the id `part` is visible. The result is INT64_MAX if there is no TTL, and
 * INT64_MIN if the cell has no such version or row. A row has the id of its first
 * write. */
int64_t cell_part_expires_at_ms(const struct cell *c, struct dot part);
/* These two work like cell_part_expires_at_ms(). A tombstone and a row that was reset completely
 * have the result INT64_MIN. */
int64_t cell_version_expires_at_ms(const struct cell *c, const struct value_version *v);
int64_t cell_row_expires_at_ms(const struct cell *c, const struct counter_row *row);
/* Returns the expiry time of a hash field, or 0 for no TTL. That is the longest field TTL
 * (expiry_set.h) among the live parts that have no other expiry time, or that of their group. */
int64_t cell_field_expiry_ms(const struct cell *c);
/* Appends the `value` field for a floating-point increment (WRITE_ADD): a hash of the
 * cell `c` after the increment, followed by `result`, the value returned to the client.
 * Floating-point sums depend on the order of additions, so adding up the per-writer sums
 * can give a different result than the client received. Reads return the stored `result`
 * instead, until another write changes the hash. */
void cell_encode_float_result(struct buf *out, const struct cell *c, int64_t now_ms,
                              struct bytes result);
/* Returns the exact result stored by cell_encode_float_result() if its hash matches the cell's
 * current state, or else empty bytes. */
struct bytes cell_float_result(const struct cell *c, int64_t now_ms);
/* Returns true if the cell has a value, or increments that no SET or DEL has reset.
 * Expired data counts too. The number of keys is computed with this test, because the
 * result does not depend on the clock. */
bool cell_counts_as_key(const struct cell *c);

/* ---- removing tombstones and expired parts ---- */

/* Returns the earliest time, in milliseconds, at which cell_remove_garbage() may find a tombstone
 * or expired data to remove from the cell, or 0 if the cell has no tombstone and no TTL.
 * `now_ms` is the time of the cell's last write; an earlier result is raised to
 * `now_ms`. */
int64_t cell_next_cleanup_ms(const struct cell *c, int64_t now_ms);
/* Removes the tombstones, the expired data, and the per-writer counter sums that a SET or
 * DEL has reset completely, if they are not needed at or after `stable_ms`. The caller
 * computes that time from the causally stable time (no write with an older timestamp can
 * still arrive) by subtracting the allowed clock skew.
 *
 * Every write in the cell must be causally stable, meaning that no concurrent write can
 * still arrive (rule M11 in tests/model/README.md). Also, no restart may replay those
 * writes from the log. Otherwise a write that had lost to a removed tombstone could
 * reappear. */
void cell_remove_garbage(struct cell *c, int64_t stable_ms);
/* Returns true if the cell has no values, tombstones or counter data, and so need not be
 * stored. */
bool cell_is_empty(const struct cell *c);

/* The parameters of cell_digest(), which hashes the CRDT state of a key so that replicas can be
 * compared. Values and increments that expire before `from_ms` are ignored. `hash_value` returns
 * the hash of one stored value. */
struct cell_digest_params {
    int64_t from_ms; /* Must not be earlier than the current time. */
    uint64_t (*hash_value)(void *ctx, struct bytes value);
    void *ctx;
    bool has_ttl; /* Output: set to true if any hashed value or increment has a TTL. */
};
/* Returns a hash of the cell that is equal on all replicas that have seen the same
 * writes, or 0 if there is nothing to hash. Tombstones, increments that were reset
 * completely, and data that expires before d->from_ms are left out, because replicas
 * remove them at different times. */
uint64_t cell_digest(const struct cell *c, struct cell_digest_params *d);

/* ---- encoding ---- */

/* Encodes the cell for storage. A stored key has a small metadata field and a value
 * (data/effect.h). Appends the metadata to `meta` and returns the value.
 *
 * A cell with a single written value and no increments is encoded by reg_encode(), and
 * the returned value is borrowed from `c`. Otherwise the metadata is empty, and the value
 * is built in the buffer `scratch`, as shown below. A row is one writer's sum of increments,
 * and `since` is the sequence number of the row's first increment.
 *
 *    the counter rows (counter_encode())
 *    varint count, then for each expiry time of a row: varint index in `w` of the row's
 *        writer, [varint since, if that writer has several rows], part_expiry_encode()
 *    blob metadata of the register, then the register's value (reg_encode())
 *
 * lifetime_encode_expiries() may precede the metadata, or else the value. */
struct bytes cell_encode(struct buf *meta, struct buf *scratch, const struct cell *c,
                         struct writer_table *w);
/* Decodes the output of cell_encode() into the initialized cell `out`, replacing its
 * contents. Empty input gives an empty cell. Returns false and leaves `out` empty if the
 * input is malformed. */
MUST_USE bool cell_decode(struct bytes meta, struct bytes value, const struct writer_table *w,
                          struct cell *out);
