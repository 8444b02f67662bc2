/* SPDX-License-Identifier: Apache-2.0 */
/* A set of keys, each with its database, that must be read again. Its size is
 * limited. A set that has overflowed is incomplete, and its user must read all keys instead. */
#pragma once

#include "base/buf.h"
#include "base/hmap.h"

struct key_set {
    struct buf keys;   /* For each key: a u32 database, and the name as a blob. */
    struct hmap index; /* From the hash of a key to its offset in `keys`, plus 1. */
    uint32_t scale;    /* Multiplies the limits on the size. */
    bool has_overflowed;
};

/* The limits of a set for a switch's comparison are this many times larger than the usual ones. */
enum { KEY_SET_LARGE = 32 };

struct key_set key_set_new(struct mem *mem, uint32_t scale);
/* Empties the set and frees its memory. */
void key_set_clear(struct key_set *s);
/* Adds a key, or sets `has_overflowed`. */
void key_set_add(struct key_set *s, uint32_t database, struct bytes key);
bool key_set_contains(const struct key_set *s, uint32_t database, struct bytes key);
/* Reads the next key from a cursor over `keys`. Returns false at the end. */
MUST_USE bool key_set_next(struct cursor *at, uint32_t *database, struct bytes *key);
