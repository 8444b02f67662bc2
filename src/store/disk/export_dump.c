/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes a stored collection in Redis' DUMP format for a backup. A large collection is
 * split into several DUMP payloads (parts). See export_dump.h. */
#include "store/disk/export_dump.h"

#include "base/check.h"
#include "data/backup_format.h"
#include "data/collection/hash_order.h"

/* A backup splits a large collection into several DUMP payloads (parts). elements_part()
 * measures a part by visiting elements in B+tree order, but a small hash is written in
 * insertion order. The two orders select the same elements only because such a hash
 * always fits into a single part. */
static_assert((int)HASH_ORDER_FIELDS_MAX <= (int)BACKUP_PART_ELEMENTS &&
                  HASH_ORDER_FIELDS_MAX * 3 * HASH_ORDER_BYTES_MAX < BACKUP_PIECE_BYTES,
              "an ordered hash fits into one part");

static struct bytes find_page(void *ctx, uint64_t number)
{
    const struct dump_out *d = ctx;

    return checkpoint_page(d->from, d->c.id, number);
}

static struct bytes engine_piece(const struct dump_out *d, uint64_t number, uint64_t length,
                                 uint64_t from)
{
    return checkpoint_page_piece(d->from, d->c.id, number, length,
                                 (uint32_t)(from / STORE_PIECE_BYTES));
}

static void read_large(void *ctx, const struct element *element, struct buf *out)
{
    buf_reserve(out, element->value.len);
    for (uint64_t from = 0; from < element->value.len; from += STORE_PIECE_BYTES) {
        const struct bytes piece = engine_piece(ctx, element->apart, element->value.len, from);
        buf_put(out, piece.at, piece.len);
    }
}

void dump_out_open(struct dump_out *d, struct checkpoint_reader *from, struct mem *mem,
                   const struct record *r)
{
    *d = (struct dump_out){.from = from, .type = r->type, .run = buf_new(mem)};
    d->pages = (struct tree_pages){.find = find_page, .ctx = d};
    collection_open(&d->c, r->value, &d->pages, mem);
    dump_walk_begin(&d->walk, &d->c, d->type);
    d->all = collection_count(&d->c, d->type);
    d->made = buf_new(mem);
    if (d->type == ITEM_STREAM) stream_dump_open(&d->stream, &d->c, read_large, d);
}

void dump_out_close(struct dump_out *d)
{
    if (d->type == ITEM_STREAM) stream_dump_close(&d->stream);
    buf_free(&d->made);
    ordered_walk_end(&d->walk);
    collection_close(&d->c);
    buf_free(&d->run);
}

void dump_out_release(struct dump_out *d)
{
    const struct stream_walk *walks[] = {&d->stream.entries, &d->stream.groups,
                                         &d->stream.consumers, &d->stream.owned};
    struct pinned_records pinned = {{d->c.tree.root.at, d->large.at}, 2};

    /* A walk over a small hash or set points into all of its pages. */
    if (d->walk.next < d->walk.n_sorted) return;
    pinned_records_add_path(&pinned, &d->walk.tree);
    for (size_t i = 0; i < sizeof walks / sizeof walks[0]; i++) {
        pinned_records_add_path(&pinned, &walks[i]->walk);
        pinned.at[pinned.n++] = walks[i]->element.value.at;
    }
    d->from->ops->release(d->from->reader, pinned.at, pinned.n);
}

/* Chooses the collection's elements for the next DUMP payload (part), writes that
 * payload's header, and returns the elements' encoded size. This extra pass is needed
 * because a backup stores the length before the data. */
static uint64_t elements_part(struct dump_out *d)
{
    struct tree_walk ahead;
    struct element element;
    uint64_t length = 0;

    tree_seek_rank(&ahead, &d->c.tree, d->done);
    for (; d->done < d->all && d->left < BACKUP_PART_ELEMENTS && length < BACKUP_PIECE_BYTES;
         d->done++) {
        check(tree_next(&ahead, &element));
        length += dump_element_length(&d->c, d->type, &element);
        d->left++;
    }
    tree_walk_end(&ahead);
    dump_put_head(&d->made, &d->c, d->type, d->left);
    return length;
}

bool dump_out_part(struct dump_out *d, uint64_t *length)
{
    if (d->ended && d->done >= d->all) return false;
    d->made.len = 0;
    *length = DUMP_TAIL;
    if (d->type == ITEM_STREAM) {
        stream_dump_part(&d->stream, BACKUP_PIECE_BYTES, BACKUP_PART_ELEMENTS, &d->made);
        d->done = d->stream.done;
    } else {
        *length += elements_part(d);
    }
    *length += d->made.len;
    d->large = buf_bytes(&d->made);
    d->large_at = 0;
    d->ended = false;
    d->crc = 0;
    return true;
}

/* Copies at most 1 MB more of the value d->large to the output buffer d->run. A value can
 * have 512 MB, so it is not copied in one step. */
static void put_large(struct dump_out *d)
{
    const size_t len = d->large.len < STORE_PIECE_BYTES ? d->large.len : STORE_PIECE_BYTES;
    const struct bytes piece = d->large.at != NULL
                                   ? (struct bytes){d->large.at + d->large_at, len}
                                   : engine_piece(d, d->large_page, d->large_at + d->large.len,
                                                  d->large_at);

    buf_put(&d->run, piece.at, piece.len);
    d->large_at += piece.len;
    d->large.len -= piece.len;
}

static void put_next(struct dump_out *d)
{
    struct element element;

    if (d->large.len > 0) {
        put_large(d);
    } else if (d->left > 0) {
        check(ordered_walk_next(&d->walk, &element));
        dump_put_element(&d->run, &d->c, d->type, &element);
        if (d->type == ITEM_HASH || d->type == ITEM_LIST) {
            d->large = element.value;
            d->large_page = element.apart;
            d->large_at = 0;
        }
        d->left--;
    } else {
        check(!d->ended);
        d->ended = true;
    }
}

void dump_out_read(struct dump_out *d, uint64_t len, struct buf *out)
{
    while (d->run.len < len) {
        const size_t before = d->run.len;
        put_next(d);
        if (d->ended)
            dump_put_tail(&d->run, d->type == ITEM_STREAM ? d->stream.tail : d->made.at[0], d->crc);
        else
            d->crc = crc64(d->crc, (struct bytes){d->run.at + before, d->run.len - before});
    }
    buf_put(out, d->run.at, (size_t)len);
    buf_cut_front(&d->run, (size_t)len);
}
