/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the external sort of sorted_parts.h. In a bucket, each element is a u32 hash, a u32
 * length, and the element as it appears in a RESTORE payload. */
#include "migrate/file/sorted_parts.h"

#include <errno.h>
#include <string.h>
#include <unistd.h>

#include "base/sort.h"
#include "data/rdb/decoder.h"
#include "libclient/report.h"
#include "migrate/spool.h"

enum {
    BUCKETS = 256,
    BUCKET_BUFFER_BYTES = 16 << 10,
    ELEMENT_HEAD_BYTES = 2 * sizeof(uint32_t),
    /* An element counts towards this limit with the memory that sorting it takes. */
    RUN_BYTES_MAX = 512 << 20,
    /* Only names that were chosen for their hashes fill a bucket beyond this size. Such a bucket is
     * sorted in pieces. */
    SORT_BYTES_MAX = 2 * (RUN_BYTES_MAX / BUCKETS),
};

/* A range of the temporary file, which holds whole elements. */
struct extent {
    uint32_t offset, len;
};

struct bucket {
    struct buf extents; /* An array of struct extent. */
    struct buf buffer;  /* The elements that are not in the file. */
};

struct sorter {
    struct sort_spool *spool;
    struct rdb_splitter parts;
    int fd; /* -1 until the first bucket is full. */
    uint64_t file_end, run_bytes;
    bool has_read_failed;
    struct buf elements, items; /* The elements that are being sorted, and their sort_items. */
    struct bucket buckets[BUCKETS];
};

/* ---- sorting and emitting ---- */

/* Sorts s->elements, adds them to the parts, and empties the buffer. */
static bool emit_sorted(struct sorter *s)
{
    s->items.len = 0;
    for (size_t at = 0; at < s->elements.len;) {
        const uint8_t *head = s->elements.at + at;
        const struct sort_item item = {load_u32le(head), head};
        memcpy(buf_extend(&s->items, sizeof item), &item, sizeof item);
        at += ELEMENT_HEAD_BYTES + load_u32le(head + sizeof(uint32_t));
    }
    struct sort_item *items = (void *)s->items.at;
    const size_t n = s->items.len / sizeof *items;

    sort_items(items, n, NULL, s->items.mem);
    s->elements.len = 0;
    for (size_t i = 0; i < n; i++) {
        const uint8_t *head = items[i].at;
        const struct bytes element = {head + ELEMENT_HEAD_BYTES,
                                      load_u32le(head + sizeof(uint32_t))};
        if (!rdb_splitter_add_encoded(&s->parts, element)) return false;
    }
    return true;
}

static bool read_extent(struct sorter *s, struct extent e)
{
    const ssize_t n = pread(s->fd, buf_extend(&s->elements, e.len), e.len, e.offset);

    if (n == (ssize_t)e.len) return true;
    print_problem("cannot read a temporary file in %s: %s; choose another directory with "
                  "--spool-dir",
                  s->spool->directory, strerror(n < 0 ? errno : EIO));
    s->has_read_failed = true;
    return false;
}

static bool emit_bucket(struct sorter *s, struct bucket *b)
{
    const struct extent *extents = (const void *)b->extents.at;

    for (size_t i = 0; i < b->extents.len / sizeof *extents; i++)
        if (!read_extent(s, extents[i]) || (s->elements.len > SORT_BYTES_MAX && !emit_sorted(s)))
            return false;
    buf_put(&s->elements, b->buffer.at, b->buffer.len);
    b->extents.len = 0;
    buf_free(&b->buffer);
    return emit_sorted(s);
}

static bool emit_run(struct sorter *s)
{
    for (struct bucket *b = s->buckets; b < s->buckets + BUCKETS; b++)
        if (!emit_bucket(s, b)) return false;
    s->file_end = s->run_bytes = 0;
    return true;
}

/* ---- distributing ---- */

/* Moves a bucket's buffer to the temporary file. If that fails, ends the run instead. */
static bool empty_buffer(struct sorter *s, struct bucket *b)
{
    const struct extent extent = {(uint32_t)s->file_end, (uint32_t)b->buffer.len};

    if (s->fd < 0) s->fd = spool_file_create(s->spool->directory);
    if (s->fd >= 0 && spool_file_append(s->fd, &s->file_end, buf_bytes(&b->buffer))) {
        buf_put(&b->extents, &extent, sizeof extent);
        b->buffer.len = 0;
        if (extent.len > BUCKET_BUFFER_BYTES) buf_free(&b->buffer);
        return true;
    }
    if (!s->spool->has_warned)
        print_warning("cannot write a temporary file in %s: %s; large hashes and sets load more "
                      "slowly; choose another directory with --spool-dir",
                      s->spool->directory, strerror(errno));
    s->spool->has_warned = true;
    return emit_run(s);
}

static bool add_to_bucket(struct rdb_decoder *r, const struct rdb_element *e)
{
    enum { LENGTHS_BYTES_MAX = 2 * 5 };
    struct sorter *s = r->ctx;
    uint8_t tree_key[PART_NAME_OFFSET];
    const uint32_t hash = load_u32be(tree_key_field_prefix(tree_key, sizeof tree_key, e->name).at +
                                     1);
    const size_t max_bytes = ELEMENT_HEAD_BYTES + LENGTHS_BYTES_MAX + e->name.len + e->value.len;
    struct bucket *b = &s->buckets[hash >> 24];
    struct buf *out = &b->buffer;

    rdb_file_report_progress(s->parts.f, r->item_start);
    if (s->run_bytes >= RUN_BYTES_MAX && !emit_run(s)) return false;
    if (out->len > 0 && out->len + max_bytes > BUCKET_BUFFER_BYTES && !empty_buffer(s, b))
        return false;
    if (out->cap == 0) buf_reserve(out, BUCKET_BUFFER_BYTES);
    const size_t start = out->len;
    store_u32le(buf_extend(out, ELEMENT_HEAD_BYTES), hash);
    dump_put_string(out, e->name);
    if (r->type == ITEM_HASH) dump_put_string(out, e->value);
    store_u32le(out->at + start + sizeof hash, (uint32_t)(out->len - start - ELEMENT_HEAD_BYTES));
    s->run_bytes += max_bytes + SORT_ITEM_BYTES;
    return out->len <= BUCKET_BUFFER_BYTES || empty_buffer(s, b);
}

/* Large values are stored outside the pages, so their order matters little. */
static bool should_sort(const struct rdb_record *key)
{
    return (key->type == ITEM_HASH || key->type == ITEM_SET) && !key->has_field_ttls &&
           key->n_elements > RDB_PART_ELEMENTS &&
           key->decoded_bytes / key->n_elements < TREE_EXTERNAL_BYTES_MIN &&
           key->longest_element_bytes <= RDB_PART_BYTES;
}

bool split_into_sorted_parts(struct sort_spool *spool, struct rdb_file *f,
                             const struct rdb_record *key, rdb_part_fn *on_part, void *ctx)
{
    static const struct rdb_sink sink = {.on_element = add_to_bucket};

    if (!should_sort(key)) {
        rdb_key_split_into_parts(f, key, on_part, ctx);
        return true;
    }
    const struct buf empty = buf_new(f->mem);
    struct sorter s = {.spool = spool,
                       .parts = {.f = f, .key = key, .on_part = on_part, .ctx = ctx},
                       .fd = -1,
                       .elements = empty,
                       .items = empty};
    struct rdb_decoder r = {.in = cursor_of(key->value), .mem = f->mem, .sink = &sink, .ctx = &s};

    for (struct bucket *b = s.buckets; b < s.buckets + BUCKETS; b++)
        *b = (struct bucket){empty, empty};
    rdb_splitter_open(&s.parts);
    rdb_splitter_close(&s.parts, rdb_decode_collection(&r, key->encoding) && emit_run(&s));
    for (struct bucket *b = s.buckets; b < s.buckets + BUCKETS; b++) {
        buf_free(&b->extents);
        buf_free(&b->buffer);
    }
    buf_free(&s.elements);
    buf_free(&s.items);
    if (s.fd >= 0) close(s.fd);
    return !s.has_read_failed;
}
