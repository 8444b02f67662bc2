/* SPDX-License-Identifier: Apache-2.0 */
/* Distinguishes a deleted string from its successor, if SETBIT, BITFIELD or SETRANGE has created
 * both (feature level 6).
 *
 * A "creation" is such a command that finds no key. Concurrent creations merge into one string.
 * A delete leaves no trace in a multi-value register, so a creation cannot name the string that
 * was deleted. It records the version vector of its replica instead. If that vector includes
 * another creation, the replica had that string and has removed it, so the two must not merge.
 *
 * A version vector grows with restarts, so it is reduced to one "position" for each server, which
 * sums up that server's writers. A creation that a vector includes is never after that position.
 * The converse fails only while a server that has lost its disk lacks some of its own old writes.
 * Its creation may then count as deleted, and the later string wins with a reported conflict.
 *
 * Each edit history (edits.h) carries the creations of its string, and the union of their vectors:
 *
 *    for each server    varint server id, position in the vector, position of its first creation
 *    position           varint 0 for none, or else varint writers, varint changes, u32 hash */
#pragma once

#include "crdt/dot.h"

enum { CREATION_SERVERS_MAX = 128 };

struct server_position {
    uint64_t n_writers, n_changes;
    uint32_t hash; /* The sum of the random halves of the writer ids. */
};

struct creation_server {
    uint64_t id;
    struct server_position seen, created;
};

/* The strings of a server that does not fit merge as they do below feature level 6. */
struct creations {
    struct creation_server at[CREATION_SERVERS_MAX];
    uint32_t n;
};

/* Adds the write `dot` as a creation. `seen` is the version vector of this replica. */
void creations_add_dot(struct creations *c, const struct version_vector *seen, struct dot dot);
/* Adds the version vector of a creating replica. */
void creations_add_vector(struct creations *c, const struct version_vector *seen);
/* Adds the encoded creations of a string, or only their vector. */
void creations_add_encoded(struct creations *c, struct bytes encoded, bool only_vector);
void creations_encode(struct buf *out, const struct creations *c);

/* The following functions take encoded creations. */
bool creations_are_valid(struct bytes encoded);
/* Returns whether a creation of `old` had been removed when one of `next` was made. */
bool creations_precede(struct bytes old, struct bytes next);
/* Returns whether `all` has each creation of `some`, or an earlier one by the same server. */
bool creations_include(struct bytes all, struct bytes some);
