/* SPDX-License-Identifier: Apache-2.0 */
/* reg - a register: the versions of one value that no write has replaced.
 *
 * A write names the dots of the versions that it replaces.  Each site removes those and
 * adds the new one; so versions stay side by side whose writers had not seen each other.
 * Under `lww` a write replaces all older versions, and a delete is a version that is gone.
 * The exception is a write with a merge rule: concurrent versions with a rule stay next to it.
 *
 * A deadline goes with its version (crdt/deadlines.h).  Under `lww` only the latest is kept
 * here too.
 *
 *     struct reg r = reg_new(mem, false);
 *     reg_put(&r, &version, replaced, n_replaced);
 *     const struct version *shown = reg_shown(&r, now_ms);       NULL: there is no value
 *
 * J1  reg_join() is commutative, associative and idempotent, for registers with their
 *     vectors
 * J2  versions are in the order of their dots: sites that have seen the same writes hold
 *     equal registers
 * J3  `lww`: at most one version has no merge rule (crdt/rule.h).  It is the oldest version,
 *     and it is gone if there are others.  Each version has at most one deadline.  Under the
 *     other policies no version is gone
 * J4  two dots are equal only if they name the same write: so versions are compared by
 *     dot, not by bytes.  One side may have let go of the value, and then the version is
 *     gone at both
 *
 * Latest    by (time, lower writer)
 * Limits    none: others' writes must be taken, however many there are.  A command that
 *           adds a version counts those that are there first
 * Owner     values are borrowed.  A register that is used again allocates nothing.  No
 *           argument lies in the register that a call changes
 */
#pragma once

#include "crdt/deadlines.h"
#include "crdt/rule.h"

struct version {
    struct dot dot;
    int64_t time; /* hybrid: later than all that its writer had seen */
    bool gone;    /* it is a delete, and has no value */
    struct bytes value;
    struct bytes rule; /* the encoded merge rule, or empty; borrowed */
};

/* Times of one writer only grow, so among its writes the number never decides. */
bool version_is_later(const struct version *a, const struct version *b);

struct reg {
    struct mem *mem;
    bool lww;
    uint32_t n, cap;
    struct version *at;
    struct deadlines deadlines;
};

struct reg reg_new(struct mem *mem, bool lww);
void reg_free(struct reg *r);

/* Of a version that is gone nothing stays but under `lww`. */
void reg_put(struct reg *r, const struct version *v, const struct dot *replaced,
             uint32_t n_replaced);
void reg_remove(struct reg *r, const struct dot *dots, uint32_t n);
/* Under `lww`, turns a version into a tombstone that keeps its time. */
void reg_bury(struct reg *r, struct dot dot);
/* `replaced`: deadlines of the same version.  If that is not here any more, nothing
 * changes. */
void reg_deadline(struct reg *r, const struct deadline *d, const struct dot *replaced,
                  uint32_t n_replaced);
/* A version survives when both sides have it, or when the side that lacks it has not seen
 * its dot; so do deadlines.  `out` is neither of both, and loses its old versions. */
void reg_join(struct reg *out, const struct reg *a, const struct vector *seen_a,
              const struct reg *b, const struct vector *seen_b);

/* Returns the version with this dot, or NULL. */
const struct version *reg_version(const struct reg *r, struct dot dot);
/* The latest of those whose time is not over: one that is may be freed here, and not yet
 * there.  NULL: none. */
const struct version *reg_shown(const struct reg *r, int64_t now_ms);
/* All of those, the earliest first; `out` has room for r->n. */
uint32_t reg_alive(const struct reg *r, int64_t now_ms, const struct version **out);
int64_t reg_deadline_ms(const struct reg *r, struct dot of); /* INT64_MAX: none */

/* An item's meta and value (data/effect.h).  One version: its value is the item's, and
 * meta is its head.  Else meta is empty, since it is bounded, and the value has all.
 *
 *   head      varint place * 2 + gone, [level 4: u8 0, blob rule], varint n, i64 time, then
 *             to its end each deadline
 *   several   each version: blob head, blob value
 *
 * A head without deadlines has 15 bytes at most, up to 8192 writers and 2^35 writes of
 * each.  The value of one is borrowed from r; that of several is put behind what `room`
 * has. */
struct bytes reg_encode(struct buf *meta, struct buf *room, const struct reg *r,
                        struct writers *w);
/* Into a register that is there; it loses its old versions, also if this is false. */
MUST_USE bool reg_decode(struct bytes meta, struct bytes value, const struct writers *w,
                         struct reg *out);
