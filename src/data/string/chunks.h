/* SPDX-License-Identifier: Apache-2.0 */
/* chunks - a long string as a tree, so that a change of some bytes copies only those around them.
 *
 * An element's key is PART_CHUNKS and u32be offset, a multiple of CHUNK_BYTES.  Its value has up to so many
 * bytes from there on.  Bytes that no chunk has are zero, and the last chunk ends where the string does.
 *
 * The only effect is a PUT whose field has the same form with any offset: these bytes stand there now.
 */
#pragma once

#include "data/collection/collection.h"

enum {
    CHUNK_BYTES = 920, /* two fill a page, and none lies apart */
    CHUNK_KEY_BYTES = 1 + 4,
};

struct bytes chunks_key(uint8_t room[CHUNK_KEY_BYTES], uint64_t offset);
uint64_t chunks_offset(struct bytes key);
MUST_USE bool chunks_takes(const struct effect *e);

uint64_t chunks_len(const struct tree *t);
/* Appends `len` > 0 bytes. */
void chunks_read(const struct tree *t, uint64_t from, uint64_t len, struct buf *out);
void chunks_write(struct tree *t, uint64_t from, struct bytes bytes);
