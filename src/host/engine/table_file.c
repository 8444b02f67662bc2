/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes RocksDB's table format 5, as far as table_file.h needs. */
#include "host/engine/table_file.h"

#include <errno.h>
#include <fcntl.h>
#include <lz4.h>
#include <unistd.h>
#define XXH_INLINE_ALL
#include <xxhash.h>

#include "base/buf.h"
#include "host/engine/rocksdb_state.h"
#include "host/os/memory.h"

enum {
    TRAILER_BYTES = 5, /* A block is followed by u8 compression and u32 checksum. */
    UNCOMPRESSED = 0,
    LZ4_COMPRESSED = 4,
    FOOTER_BYTES = 53,
    FOOTER_VERSION_AT = 41,
    /* A stored key ends with u8 type and u56 sequence number. */
    KEY_TAG_BYTES = 8,
    KEY_TYPE_VALUE = 1,
};
#define TABLE_MAGIC UINT64_C(0x88e241b785f4cff7)

struct block_handle {
    uint64_t offset, size; /* The size excludes the trailer. */
};

/* A block under construction, without prefix compression. */
struct block_builder {
    struct buf entries, restarts;
};

struct table {
    struct mem mem;
    struct buf file, uncompressed;
    uint64_t size;     /* The size that the manifest states. */
    uint64_t data_end; /* The end of the intact data blocks. */
    struct buf last_key;
    bool has_sequence_numbers;
    struct block_builder index;
};

/* ---- reading ---- */

static uint32_t block_checksum(uint64_t hash, uint8_t compression)
{
    return (uint32_t)hash ^ compression * UINT32_C(0x6b9083d9);
}

static uint64_t block_end(struct block_handle h)
{
    return h.offset + h.size + TRAILER_BYTES;
}

/* Finds the block that starts at `offset`, by trying each possible end until the checksum fits. */
static bool find_block(const struct table *t, uint64_t offset, struct block_handle *out)
{
    const uint8_t *file = t->file.at;
    uint64_t hashed = offset;
    XXH3_state_t state;

    XXH3_INITSTATE(&state);
    (void)XXH3_64bits_reset(&state);
    for (uint64_t end = offset; end < t->size && t->size - end >= TRAILER_BYTES; end++) {
        const uint32_t checksum = load_u32le(file + end + 1);
        if (file[end] != UNCOMPRESSED && file[end] != LZ4_COMPRESSED) continue;
        (void)XXH3_64bits_update(&state, file + hashed, end - hashed);
        hashed = end;
        if (block_checksum(XXH3_64bits_digest(&state), file[end]) != checksum) continue;
        *out = (struct block_handle){offset, end - offset};
        return true;
    }
    return false;
}

/* Decodes a varint with the uncompressed size, followed by an LZ4 block. */
static bool uncompress_lz4(struct bytes block, struct buf *out)
{
    struct cursor in = cursor_of(block);
    uint64_t size;

    out->len = 0;
    if (!get_varint(&in, &size) || size > LZ4_MAX_INPUT_SIZE || block.len > INT32_MAX) return false;
    return LZ4_decompress_safe((const char *)in.at, (char *)buf_extend(out, size),
                               (int)cursor_remaining(&in), (int)size) == (int)size;
}

/* Sets *key to the block's last key. Returns false if the block is not a data block. */
static bool read_data_block(struct table *t, struct block_handle h, struct buf *key)
{
    struct bytes block = {t->file.at + h.offset, h.size}, own, value;
    uint64_t n_shared, n_own, value_len, tags = 0;

    if (block.at[block.len] == LZ4_COMPRESSED) {
        if (!uncompress_lz4(block, &t->uncompressed)) return false;
        block = buf_bytes(&t->uncompressed);
    }
    if (block.len < sizeof(uint32_t)) return false;
    const uint64_t restarts_bytes =
        sizeof(uint32_t) * (1 + (uint64_t)load_u32le(block.at + block.len - sizeof(uint32_t)));
    if (restarts_bytes >= block.len || load_u32le(block.at + block.len - restarts_bytes) != 0)
        return false;
    key->len = 0;
    for (struct cursor in = cursor_of((struct bytes){block.at, block.len - restarts_bytes});
         cursor_remaining(&in) > 0;) {
        if (!get_varint(&in, &n_shared) || !get_varint(&in, &n_own) ||
            !get_varint(&in, &value_len) || n_shared > key->len || !get_bytes(&in, n_own, &own) ||
            !get_bytes(&in, value_len, &value) || n_shared + n_own <= KEY_TAG_BYTES)
            return false;
        key->len = n_shared;
        buf_put(key, own.at, own.len);
        tags |= load_u64le(key->at + key->len - KEY_TAG_BYTES);
    }
    t->has_sequence_numbers |= tags > UINT8_MAX;
    return true;
}

/* RocksDB writes a sequence number into the properties of an ingested file, but leaves their
 * checksum as it was with the number 0. */
static void clear_global_sequence_number(struct table *t)
{
    const struct bytes name = BYTES_OF("external_sst_file.global_seqno");

    for (uint64_t end = t->size - FOOTER_BYTES; end >= t->data_end + name.len; end--) {
        if (memcmp(t->file.at + end - name.len, name.at, name.len) != 0) continue;
        store_u64le(t->file.at + end, 0);
        return;
    }
}

/* Returns whether intact blocks fill the file from `offset` to the footer, and sets *last. */
static bool are_blocks_intact(const struct table *t, uint64_t offset, struct block_handle *last)
{
    for (; offset != t->size - FOOTER_BYTES; offset = block_end(*last))
        if (!find_block(t, offset, last)) return false;
    return true;
}

/* Returns whether the footer is intact, and all blocks from the index on. */
static bool is_footer_usable(const struct table *t)
{
    const uint8_t *footer = t->file.at + t->size - FOOTER_BYTES;
    struct cursor in = cursor_of((struct bytes){footer + 1, FOOTER_VERSION_AT - 1});
    struct block_handle metaindex, index, found;

    return footer[0] == CHECKSUM_XXH3 && load_u32le(footer + FOOTER_VERSION_AT) == TABLE_FORMAT &&
           load_u64le(footer + FOOTER_BYTES - sizeof(uint64_t)) == TABLE_MAGIC &&
           get_varint(&in, &metaindex.offset) && get_varint(&in, &metaindex.size) &&
           get_varint(&in, &index.offset) && get_varint(&in, &index.size) &&
           find_block(t, index.offset, &found) && found.size == index.size &&
           are_blocks_intact(t, block_end(found), &found) && found.offset == metaindex.offset &&
           found.size == metaindex.size;
}

/* ---- writing ---- */

static struct block_builder block_builder_new(struct table *t)
{
    return (struct block_builder){buf_new(&t->mem), buf_new(&t->mem)};
}

static void add_entry(struct block_builder *b, struct bytes key, struct bytes value)
{
    buf_put_u32(&b->restarts, (uint32_t)b->entries.len);
    buf_put_varint(&b->entries, 0);
    buf_put_varint(&b->entries, key.len);
    buf_put_varint(&b->entries, value.len);
    buf_put(&b->entries, key.at, key.len);
    buf_put(&b->entries, value.at, value.len);
}

static size_t store_handle(uint8_t *out, struct block_handle h)
{
    const size_t len = store_varint(out, h.offset);

    return len + store_varint(out + len, h.size);
}

static void add_handle(struct block_builder *b, struct bytes key, struct block_handle h)
{
    uint8_t value[FOOTER_VERSION_AT];

    add_entry(b, key, (struct bytes){value, store_handle(value, h)});
}

/* Appends the block to the file, and frees the builder's memory. */
static struct block_handle append_block(struct table *t, struct block_builder *b)
{
    struct block_handle h = {.offset = t->file.len};

    buf_put(&t->file, b->entries.at, b->entries.len);
    buf_put(&t->file, b->restarts.at, b->restarts.len);
    buf_put_u32(&t->file, (uint32_t)(b->restarts.len / sizeof(uint32_t)));
    h.size = t->file.len - h.offset;
    buf_put_u8(&t->file, UNCOMPRESSED);
    buf_put_u32(&t->file, block_checksum(XXH3_64bits(t->file.at + h.offset, h.size), UNCOMPRESSED));
    buf_free(&b->entries);
    buf_free(&b->restarts);
    return h;
}

/* Adds the intact data blocks to the index. Returns whether those are all data blocks. */
static bool index_data_blocks(struct table *t, struct bytes last_key)
{
    for (struct block_handle h; find_block(t, t->data_end, &h);) {
        if (!read_data_block(t, h, &t->last_key)) return true;
        add_handle(&t->index, buf_bytes(&t->last_key), h);
        t->data_end = block_end(h);
        if (bytes_compare((struct bytes){t->last_key.at, t->last_key.len - KEY_TAG_BYTES},
                          last_key) >= 0)
            return true;
    }
    return false;
}

/* Makes each read fail from the last intact block up to `last_key`. */
static void index_lost_blocks(struct table *t, struct bytes last_key)
{
    struct block_builder empty = block_builder_new(t);

    buf_set(&t->last_key, last_key);
    buf_put_u64(&t->last_key, KEY_TYPE_VALUE);
    add_handle(&t->index, buf_bytes(&t->last_key), append_block(t, &empty));
    t->file.at[t->file.len - 1] ^= 1;
}

static void append_tail(struct table *t)
{
    struct block_builder properties = block_builder_new(t), metaindex = block_builder_new(t);

    add_entry(&properties, BYTES_OF("rocksdb.block.based.table.index.type"), BYTES_OF("\0\0\0\0"));
    add_entry(&properties, BYTES_OF("rocksdb.comparator"), BYTES_OF("leveldb.BytewiseComparator"));
    /* The records of an ingested file get their sequence number from the manifest. */
    if (!t->has_sequence_numbers)
        add_entry(&properties, BYTES_OF("rocksdb.external_sst_file.version"), BYTES_OF("\2\0\0\0"));
    add_handle(&metaindex, BYTES_OF("rocksdb.properties"), append_block(t, &properties));
    const struct block_handle index_handle = append_block(t, &t->index);
    const struct block_handle metaindex_handle = append_block(t, &metaindex);

    uint8_t *footer = memset(t->file.at + t->size - FOOTER_BYTES, 0, FOOTER_BYTES);
    footer[0] = CHECKSUM_XXH3;
    (void)store_handle(footer + 1 + store_handle(footer + 1, metaindex_handle), index_handle);
    store_u32le(footer + FOOTER_VERSION_AT, TABLE_FORMAT);
    store_u64le(footer + FOOTER_BYTES - sizeof(uint64_t), TABLE_MAGIC);
}

/* Writes whole sectors, because a part of an unreadable sector cannot be written. */
static int write_tail(const struct table *t, const char *path)
{
    const int fd = open(path, O_WRONLY | O_CLOEXEC);
    uint64_t at = (t->size - FOOTER_BYTES) / SECTOR_BYTES * SECTOR_BYTES;
    ssize_t n = 0;

    if (fd < 0) return errno;
    for (; at < t->file.len && n >= 0; at += (uint64_t)n)
        n = pwrite(fd, t->file.at + at, t->file.len - at, (off_t)at);
    const int error = n < 0 || fdatasync(fd) != 0 ? errno : 0;
    close(fd);
    return error;
}

/* Builds a new tail in memory. Returns false if the old one serves at least as many records. */
static bool build_tail(struct table *t, struct bytes last_key)
{
    const bool has_all_blocks = index_data_blocks(t, last_key);
    struct block_handle unused;

    clear_global_sequence_number(t);
    if (t->data_end == 0 ||
        (is_footer_usable(t) && (!has_all_blocks || are_blocks_intact(t, t->data_end, &unused))))
        return false;
    if (!has_all_blocks) index_lost_blocks(t, last_key);
    append_tail(t);
    return true;
}

int table_file_rebuild_tail(const char *path, uint64_t size, struct bytes last_key,
                            bool *has_rebuilt)
{
    struct table t = {.mem = memory_malloc_allocator(), .size = size};

    *has_rebuilt = false;
    if (size < FOOTER_BYTES) return 0;
    t.file = t.uncompressed = t.last_key = buf_new(&t.mem);
    t.index = block_builder_new(&t);
    int error = rocks_read_file(path, memset(buf_extend(&t.file, size), 0, size), size);
    *has_rebuilt = error == 0 && build_tail(&t, last_key);
    if (*has_rebuilt) error = write_tail(&t, path);
    if (error == 0 && t.data_end == 0 && !is_footer_usable(&t)) error = ENODATA;
    buf_free(&t.index.entries);
    buf_free(&t.index.restarts);
    buf_free(&t.last_key);
    buf_free(&t.uncompressed);
    buf_free(&t.file);
    return error;
}
