/* SPDX-License-Identifier: Apache-2.0 */
/* Gives all parts of a string or hash field one TTL (feature level 6). cell.h defines the terms.
 *
 * Each part has its own expiry times (expiry_set.h). Those alone would let an EXPIRE miss a
 * concurrent INCR, and let some increments of a counter expire before the others.
 *
 * A "lifetime" of a key begins with a SET, or with a command such as INCR that finds no key. Its
 * id is the time at which it began. A write that keeps the TTL adds its part to the lifetime that
 * it has seen. EXPIRE and PERSIST set the expiry time of the lifetimes that they have seen, and
 * that time stays in the cell when the parts are replaced.
 *
 * The lifetimes are visited in order. One that began before the preceding ones had expired forms
 * a "group" with them. All parts of a group have the same expiry time, which is the longest (under
 * `lww`, the last written) among the first of these that exists:
 *
 *  1. The expiry times of lifetimes that have a part, and those of values that SET wrote.
 *  2. The time that a version has kept from a SET. Against earlier lifetimes, this counts as 1.
 *  3. The finite expiry time of a lifetime that began without a SET and has no part left. A
 *     write in a concurrently created lifetime has replaced those parts.
 *  4. The time that any other part has kept, which may be none. A row keeps the time that its last
 *     increment has seen. EXPIRE does not change that time, so a DEL leaves nothing of an EXPIRE.
 *
 * Source 3 must not apply to a key that was created after a delete. Without `lww`, that source
 * never begins a group, because a write that replaces several lifetimes without a TTL joins the
 * first. Under `lww`, a creation that replaces a tombstone stores a "delete mark", which disables
 * source 3 for the lifetimes that began before the delete.
 *
 * A part from below level 6 has no lifetime, and keeps its own expiry time.
 * tests/model/multi/lifetimes.py is the model. */
#pragma once

#include "crdt/cell.h"

/* The id of a lifetime is its time in microseconds * 4, plus these flags. */
enum {
    LIFETIME_BY_SET = 1,   /* The lifetime began with a write that states the TTL. */
    LIFETIME_OF_FIELD = 2, /* The TTL is that of a hash field. */
};

/* The first byte of the TTL section, which ends cell_write.seen. No dot begins with this byte.
 *
 *    u8 1, varint lifetime of the new part or 0, varint kept field TTL or 0, and then elements:
 *    varint lifetime, varint 0                an EXPIRY sets the time of this lifetime, and a PUT
 *                                             stores a delete mark, which has the time 0
 *    varint lifetime, varint n, u64 writer    the write removes the time that this dot has set
 *
 * The lifetime of a new version may include VERSION_HAS_EXTENTS (reg.h). */
enum { LIFETIME_SECTION = 1 };

struct lifetime_write {
    uint64_t lifetime;
    bool has_extents;
    int64_t field_ttl_ms;
    struct bytes elements;
    size_t section_len;
};
/* Appends the TTL section of the write `w`, if it needs one. `begins_part` is true if `w` adds a
 * version or a row, or updates the time that a row has kept. */
void lifetime_prepare_write(struct buf *seen, const struct cell *c, const struct cell_write *w,
                            bool begins_part, int64_t now_ms);
/* Decodes the TTL section of `w`. Returns false if the section is malformed. */
MUST_USE bool lifetime_decode_write(struct bytes section, const struct cell_write *w,
                                    struct lifetime_write *out);
/* Reads the next of the section's elements. dot->n is 0 if the write sets the lifetime's time. */
bool lifetime_next_element(struct cursor *in, uint64_t *lifetime, struct dot *dot);
/* Sets and removes the expiry times of lifetimes. Returns true if the write has set the time of a
 * lifetime that has a part. */
bool lifetime_apply_write(struct cell *c, const struct cell_write *w,
                          const struct lifetime_write *g);
/* Decodes the TTL section of the valid write `w`. Returns false if there is none. */
bool write_find_lifetime(const struct cell_write *w, struct lifetime_write *out);

/* Returns whether a write of feature level 6 has left a lifetime in the cell. */
bool cell_has_lifetimes(const struct cell *c);
/* Computes `group_expiry_ms` of each part of a string. */
void lifetime_update_parts(struct cell *c);
/* Returns the expiry time of the last group of a hash field, which is INT64_MAX for no TTL. Returns
 * 0 if the field has no lifetime. */
int64_t lifetime_field_expiry_ms(const struct cell *c);
/* Returns the last millisecond in which the cell needs `d`, the expiry time of a lifetime. */
int64_t lifetime_needed_until_ms(const struct cell *c, const struct part_expiry *d);

/* Appends the expiry times of the lifetimes, of which there must be at least one: u8 128, u8 0,
 * varint count, and for each time a varint lifetime and part_expiry_encode(). */
void lifetime_encode_expiries(struct buf *out, const struct cell *c, struct writer_table *w);
/* Returns whether `stored` begins with the output of lifetime_encode_expiries(). */
static inline bool lifetime_has_encoded_expiries(struct bytes stored)
{
    return stored.len >= 2 && stored.at[0] == 128 && stored.at[1] == 0;
}
/* Decodes that output, and removes it from `stored`. Returns false if it is malformed. */
MUST_USE bool lifetime_decode_expiries(struct bytes *stored, const struct writer_table *w,
                                       struct cell *out);
