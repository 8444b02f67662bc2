/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes a stored collection in Redis' DUMP format for a backup. A large collection is
 * split into several DUMP payloads (parts). See export_dump.h. */
#include "store/disk/export_dump.h"

#include "base/check.h"
#include "data/backup_format.h"
#include "data/collection/hash_order.h"
#include "data/type.h"

/* A backup splits a large collection into several DUMP payloads (parts). select_part_elements()
 * measures a part by visiting elements in B+tree order, but a small hash is written in
 * insertion order. The two orders select the same elements only because such a hash
 * always fits into a single part. */
static_assert((int)HASH_ORDER_FIELDS_MAX <= (int)BACKUP_PART_ELEMENTS &&
                  HASH_ORDER_FIELDS_MAX * 3 * HASH_ORDER_BYTES_MAX < BACKUP_PIECE_BYTES,
              "an ordered hash fits into one part");

static struct bytes find_page(void *ctx, uint64_t number)
{
    const struct dump_encoder *d = ctx;

    return checkpoint_read_page(d->from, d->c.id, number);
}

static struct bytes read_value_piece(const struct dump_encoder *d, uint64_t number, uint64_t length,
                                     uint64_t from)
{
    return checkpoint_read_page_piece(d->from, d->c.id, number, length,
                                      (uint32_t)(from / STORE_PIECE_BYTES));
}

static void read_external_value(void *ctx, const struct tree_element *element, struct buf *out)
{
    buf_reserve(out, element->value.len);
    for (uint64_t from = 0; from < element->value.len; from += STORE_PIECE_BYTES) {
        const struct bytes piece = read_value_piece(ctx, element->external_page, element->value.len,
                                                    from);
        buf_put(out, piece.at, piece.len);
    }
}

void dump_encoder_open(struct dump_encoder *d, struct checkpoint_reader *from, struct mem *mem,
                       const struct item_record *r)
{
    *d = (struct dump_encoder){.from = from, .type = r->type, .output = buf_new(mem)};
    d->pages = (struct tree_pages){.find = find_page, .ctx = d};
    collection_open(&d->c, r->value, &d->pages, mem);
    dump_walk_begin(&d->iter, &d->c, d->type);
    d->n_elements = collection_count(&d->c, d->type);
    d->header = buf_new(mem);
    if (d->type == ITEM_STREAM) stream_dump_open(&d->stream, &d->c, read_external_value, d);
}

void dump_encoder_close(struct dump_encoder *d)
{
    if (d->type == ITEM_STREAM) stream_dump_close(&d->stream);
    buf_free(&d->header);
    ordered_walk_end(&d->iter);
    collection_close(&d->c);
    buf_free(&d->output);
}

void dump_encoder_release_records(struct dump_encoder *d)
{
    const struct stream_walk *walks[] = {&d->stream.entries, &d->stream.groups,
                                         &d->stream.consumers, &d->stream.owned};
    struct pinned_records pinned = {{d->c.tree.root.at, d->pending.at}, 2};

    /* Release nothing while iterating over a small hash or set, because that iterator points into
     * all of the collection's pages. */
    if (d->iter.next < d->iter.n_sorted) return;
    pinned_records_add_path(&pinned, &d->iter.tree);
    for (size_t i = 0; i < sizeof walks / sizeof walks[0]; i++) {
        pinned_records_add_path(&pinned, &walks[i]->walk);
        pinned.at[pinned.n++] = walks[i]->element.value.at;
    }
    checkpoint_release_records(d->from, &pinned);
}

/* Chooses the collection's elements for the next DUMP payload (part), writes that
 * payload's header, and returns the elements' encoded size. This extra pass is needed
 * because a backup stores the length before the data. */
static uint64_t select_part_elements(struct dump_encoder *d)
{
    struct tree_iter ahead;
    struct tree_element element;
    uint64_t length = 0;

    tree_seek_rank(&ahead, &d->c.tree, d->n_done);
    for (; d->n_done < d->n_elements && d->n_left < BACKUP_PART_ELEMENTS &&
           length < BACKUP_PIECE_BYTES;
         d->n_done++) {
        check(tree_next(&ahead, &element));
        length += dump_element_bytes(&d->c, d->type, &element);
        d->n_left++;
    }
    tree_iter_close(&ahead);
    dump_put_collection_header(&d->header, &d->c, d->type, d->n_left);
    return length;
}

bool dump_encoder_next_part(struct dump_encoder *d, uint64_t *length)
{
    if (d->is_part_complete && d->n_done >= d->n_elements) return false;
    d->header.len = 0;
    *length = DUMP_FOOTER_BYTES;
    if (d->type == ITEM_STREAM) {
        stream_dump_next_part(&d->stream, BACKUP_PIECE_BYTES, BACKUP_PART_ELEMENTS, &d->header);
        d->n_done = d->stream.n_dumped;
    } else {
        *length += select_part_elements(d);
    }
    *length += d->header.len;
    d->pending = buf_bytes(&d->header);
    d->pending_offset = 0;
    d->is_part_complete = false;
    d->crc = 0;
    return true;
}

/* Copies at most 1 MB more of d->pending to d->output. A value can have 512 MB, so it is not copied
 * in one step. */
static void copy_pending_bytes(struct dump_encoder *d)
{
    const size_t len = d->pending.len < STORE_PIECE_BYTES ? d->pending.len : STORE_PIECE_BYTES;
    const struct bytes piece = d->pending.at != NULL
                                   ? (struct bytes){d->pending.at + d->pending_offset, len}
                                   : read_value_piece(d, d->pending_page,
                                                      d->pending_offset + d->pending.len,
                                                      d->pending_offset);

    buf_put(&d->output, piece.at, piece.len);
    d->pending_offset += piece.len;
    d->pending.len -= piece.len;
}

static void encode_next(struct dump_encoder *d)
{
    struct tree_element element;

    if (d->pending.len > 0) {
        copy_pending_bytes(d);
    } else if (d->n_left > 0) {
        check(ordered_walk_next(&d->iter, &element));
        dump_put_element(&d->output, &d->c, d->type, &element);
        if (type_has_flag(d->type, TYPE_HAS_VALUES)) {
            d->pending = element.value;
            d->pending_page = element.external_page;
            d->pending_offset = 0;
        }
        d->n_left--;
    } else {
        check(!d->is_part_complete);
        d->is_part_complete = true;
    }
}

void dump_encoder_read(struct dump_encoder *d, uint64_t len, struct buf *out)
{
    while (d->output.len < len) {
        const size_t before = d->output.len;
        encode_next(d);
        if (d->is_part_complete)
            dump_put_footer(&d->output,
                            d->type == ITEM_STREAM ? d->stream.footer_kind : d->header.at[0],
                            d->crc);
        else
            d->crc = crc64(d->crc, (struct bytes){d->output.at + before, d->output.len - before});
    }
    buf_put(out, d->output.at, (size_t)len);
    buf_remove_prefix(&d->output, (size_t)len);
}
