/* SPDX-License-Identifier: Apache-2.0 */
/* rule - how a version merges with concurrent versions.  Needs feature level 4.
 *
 * A write such as SET replaces a value, so only one of two concurrent SETs can be shown.  A write
 * such as PFADD adds to a value.  Its version still holds the whole new value, and it also has a
 * merge rule.  Readers combine the concurrent versions by the rule of the latest one
 * (data/multi/merged.h), and the next write replaces them all with the combined value.
 *
 * An encoded rule is u8 enum merge_rule.  With MERGE_BITS an edit history follows (crdt/edits.h).
 */
#pragma once

#include "base/bytes.h"

enum merge_rule {
    MERGE_NONE = 0,
    MERGE_SKETCH, /* PFADD, PFMERGE: the union of the HyperLogLog sketches */
    MERGE_MAX,    /* ZADD GT: the highest score */
    MERGE_MIN,    /* ZADD LT: the lowest score */
    MERGE_BITS,   /* SETBIT, BITFIELD, SETRANGE: the changed bits of each version */
    MERGE_END,
};

/* The bits of a string that a command changes.  Bit 0 is the highest bit of the first byte. */
struct bit_range {
    uint64_t from, n;
    bool only_sets; /* no bit changes from 1 to 0, and each bit is a value of its own */
};

/* Returns the kind of an encoded rule; empty bytes are MERGE_NONE. */
static inline enum merge_rule rule_kind(struct bytes rule)
{
    return rule.len > 0 ? (enum merge_rule)rule.at[0] : MERGE_NONE;
}

/* Returns whether the bytes are a well-formed rule. */
bool rule_is_sound(struct bytes rule);
