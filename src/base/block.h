/* SPDX-License-Identifier: Apache-2.0 */
/* A block is a reference-counted byte buffer. A large value is stored in memory once, and
 * the log, the memtable, the disk write and the messages to other servers all refer to
 * that block.
 *
 * The creator of a block may append to `bytes` until the block is shared. Appending may
 * move the bytes, so references into a block are offsets. A shared block never changes.
 *
 *      struct block *b = block_from_buf(&bytes);  leaves the buf empty
 *      entry->block = block_ref(b);               one reference for each holder
 *      block_unref(b);                            the last call frees the block
 *
 * Only the event loop thread changes reference counts. Another thread may read a block
 * while the event loop holds a reference to that block. */
#pragma once

#include "base/buf.h"

/* Values below this size are copied, which is cheaper than sharing them in a
 * reference-counted buffer (struct block). */
enum { BLOCK_BYTES_MIN = 256 * 1024 };

struct block {
    struct buf bytes;
    uint32_t refs;
    /* The value that is being read into the block is corrupt on disk, so the block will never be
     * filled completely. */
    bool is_source_corrupt;
};

/* Moves the contents of `*bytes` into a new block with one reference, and returns the
 * block. Leaves `*bytes` empty. */
struct block *block_from_buf(struct buf *bytes);
/* Adds a reference to `b` and returns `b`. Accepts NULL. */
struct block *block_ref(struct block *b);
/* Releases a reference, and frees the block if that was the last reference. Accepts
 * NULL. */
void block_unref(struct block *b);
/* Moves the block's buffer to `*bytes`, frees the block and returns true. Returns false
 * and changes nothing if the block has other references. */
bool block_try_into_buf(struct block *b, struct buf *bytes);
/* Frees the unused capacity of the block's buffer. The bytes may move. */
void block_shrink_to_fit(struct block *b);

/* A large section of a message that stays in a block instead of being copied into the message's own
 * buffer. The block may still be filling up. */
struct external_section {
    /* NULL if the message has no external section. */
    struct block *block;
    /* Offset and length of the section within `block`. */
    uint64_t block_offset, len;
    /* The offset in the message's own buffer at which the section belongs. */
    size_t insert_offset;
};

/* Returns how many bytes of the section are already in its block. */
static inline uint64_t external_section_present_bytes(const struct external_section *f)
{
    const uint64_t present_bytes = f->block->bytes.len - f->block_offset;
    return present_bytes < f->len ? present_bytes : f->len;
}

/* Releases the section's reference to its block, and zeroes `*f`. */
static inline void external_section_release(struct external_section *f)
{
    block_unref(f->block);
    *f = (struct external_section){0};
}
