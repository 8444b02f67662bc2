/* SPDX-License-Identifier: Apache-2.0 */
/* Stores a long string as a tree of chunks, so that changing a few bytes copies only the
 * chunks around them.
 *
 * The tree key of a chunk is PART_CHUNKS followed by a u32be offset, which is a multiple
 * of CHUNK_BYTES. The value holds up to CHUNK_BYTES bytes from that offset. Bytes that
 * are in no chunk are zero. The string ends where the last chunk ends.
 *
 * A command changes a chunked string with a PUT that overwrites bytes. Its field has the
 * form of a chunk's key, but the offset need not be aligned. A MODE paxos replica that
 * receives a whole string logs batch effects (batch.h), whose elements are chunks. */
#pragma once

#include "data/collection/collection.h"

enum {
    /* Size of one chunk of a long string. The size is chosen so that two chunks fill a
     * page of the tree, and so that a chunk is not stored outside the page as a large
     * value. */
    CHUNK_BYTES = 920,
    CHUNK_KEY_BYTES = 1 + 4,
};

/* Encodes the tree key for a byte offset into `key_buf` and returns it. */
struct bytes chunks_encode_key(uint8_t key_buf[CHUNK_KEY_BYTES], uint64_t offset);
/* Returns the byte offset in a chunk's tree key. */
uint64_t chunks_key_offset(struct bytes key);
/* Returns whether the effect is a valid write to a chunked string. */
MUST_USE bool chunks_is_valid_effect(const struct effect *e);
/* Returns whether the effect is a valid element of a batch effect. */
MUST_USE bool chunks_is_valid_chunk(const struct effect *e);

/* Returns the length of the string in bytes. */
uint64_t chunks_string_len(const struct tree *t);
/* Appends `len` bytes of the string to `out`, starting at offset `from`. `len` must not
 * be 0. */
void chunks_read(const struct tree *t, uint64_t from, uint64_t len, struct buf *out);
/* Overwrites the string at offset `from`, extending it if needed. */
void chunks_write(struct tree *t, uint64_t from, struct bytes bytes);
