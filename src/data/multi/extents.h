/* SPDX-License-Identifier: Apache-2.0 */
/* Stores a long MODE multi string in chunks, so that a small change stays small (feature level 6).
 *
 * The key is a CRDT collection (crdt_collection.h). A version in its string cell can have an
 * "extent list" in place of the bytes. An "extent" has a unique id, and covers a range of the
 * string. Its bytes are in cells of the type ITEM_CHUNKED_STRING, called chunks. Chunk n has the
 * part of the range that is in the n-th 2 KB of the string, padded with zeros. Where an extent has
 * no chunk, the preceding extents of the list show through. Bytes that are in no chunk are zero.
 * Each extent also has a cell with the number EXTENT_MARKER, called its marker.
 *
 *    extent list    u8 enum extents_kind, then for each extent: u64 id, u32 from, u32 to
 *    chunk's field  u8 PART_LIST, u64be id of the extent, u32be number of the chunk
 *
 * The versions replace each other like any values. A command changes only the last extent of a
 * list, in a way that keeps the results that whole values would have (enum extents_kind).
 *
 * A replica that has replaced a version may still receive a concurrent change of that version. So
 * the chunks of an unused extent stay until all replicas have the replacing write. The cleanup time
 * of the marker schedules their removal, which each replica makes by itself. Writers remove
 * some extents earlier (shard/multi/site_private_extents.h). */
#pragma once

#include "data/multi/crdt_collection.h"

enum {
    EXTENT_CHUNK_BYTES = 2048,
    EXTENT_MARKER = VALUE_MAX / EXTENT_CHUNK_BYTES,
    EXTENT_FIELD_BYTES = 1 + 8 + 4,
    EXTENT_ENCODED_BYTES = 8 + 4 + 4,
};

enum extents_kind {
    /* SETBIT, BITFIELD and SETRANGE at all replicas change the last extent. Concurrent versions of
     * a chunk merge by their own edit histories (crdt/edits.h). An APPEND copies that extent. */
    EXTENTS_EDITED,
    /* Only the writer of the version extends the last extent, and never changes a byte. */
    EXTENTS_APPENDED,
};

struct extent {
    uint64_t id;
    uint32_t from, to;
};

uint32_t extents_count(struct bytes list);
struct extent extents_at(struct bytes list, uint32_t i);
/* Returns the last extent of a list that is not empty. */
struct extent extents_last(struct bytes list);
/* Returns the length of the string. */
uint64_t extents_len(struct bytes list);
void extents_append(struct buf *list, struct extent x);
/* Returns whether the version has an extent list of this kind. */
bool version_has_extents(const struct value_version *v, enum extents_kind kind);
/* Returns the name of a chunk or marker, which points into `field`. */
struct cell_name extent_chunk_name(uint8_t field[EXTENT_FIELD_BYTES], uint64_t id, uint32_t number);
/* These two return the arguments of extent_chunk_name(). */
uint64_t extent_chunk_id(struct cell_name name);
uint32_t extent_chunk_number(struct cell_name name);
/* Returns the rank that a chunk or marker has, or would have, among the cells of the key. */
uint64_t extent_chunk_rank(struct crdt_collection *b, uint64_t id, uint32_t number);
/* Returns the number of chunks and markers that the key stores, including unused ones. */
uint64_t extents_count_chunks(struct crdt_collection *b);

/* A string that can be read from one extent list. `len` can exceed the length in that list. */
struct extent_string {
    struct bytes list;
    uint64_t len;
    struct dot dot; /* The version that has the list. */
};
/* Finds the string that clients see in `c` at `now_ms`. Returns false unless one extent list has
 * all of that string, which a merge script (`has_script`) may prevent. */
bool extents_find_visible(const struct cell *c, int64_t now_ms, bool has_script,
                          struct extent_string *out);

struct extent_reader {
    struct crdt_collection *collection;
    const struct writer_table *writers;
    /* If not empty, concurrent versions of a chunk count only if this edit history has them. */
    struct bytes history;
};
/* Appends `len` bytes of the string with this extent list to `out`, from offset `from`. The
 * last extent has no end. */
void extents_read(const struct extent_reader *r, struct bytes list, uint64_t from, uint64_t len,
                  struct buf *out);
/* Replaces each extent list in the string cell `c` by its bytes, which are stored in `bytes`. The
 * cell must not be stored afterwards. */
void extents_expand_cell(struct extent_reader r, struct cell *c, int64_t now_ms, struct buf *bytes);

/* Returns whether a version of the stored string cell lists the extent. */
bool extent_is_used(struct crdt_collection *b, uint64_t id, bool lww,
                    const struct writer_table *writers);
/* Appends the u64 id of each extent that the stored string cell has and `next` does not. */
void extents_list_replaced(struct crdt_collection *b, const struct cell *next,
                           const struct writer_table *writers, struct buf *ids);
/* Schedules the cleanup of those extents. */
void extents_schedule_unused(struct crdt_collection *b, const struct cell *next,
                             const struct writer_table *writers);
/* Returns the cleanup time that the chunk or marker `name` gets when `c` is stored in it. If that
 * removes a marker, passes its cleanup on to the chunks that the remover no longer had. */
int64_t extents_on_chunk_stored(struct crdt_collection *b, struct cell_name name, bool had_cleanup,
                                const struct cell *c);
/* Handles the cleanup of an extent's last cell: removes some chunks if no version uses them. */
void extents_clean_up(struct crdt_collection *b, struct cell_name last, bool lww,
                      struct writer_table *writers);
