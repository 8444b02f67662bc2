/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes a stored collection in Redis' DUMP format for a backup. A large collection is
 * split into several DUMP payloads (parts). See export_dump.h. */
#include "store/readers/export_dump.h"

#include "base/check.h"
#include "data/type.h"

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
    const struct dump_encoder *d = ctx;
    uint8_t key[PAGE_KEY_BYTES];
    const struct data_key at = page_data_key(d->c.id, element->external_page, key);

    buf_reserve(out, element->value.len);
    checkpoint_read_pieces(d->from, &at, element->value.len, out);
}

void dump_encoder_open(struct dump_encoder *d, struct checkpoint_reader *from, struct mem *mem,
                       const struct item_record *r)
{
    *d = (struct dump_encoder){.from = from, .type = r->type, .output = buf_new(mem)};
    d->backup = data_type_of(d->type)->tree.backup;
    d->parts.c = &d->c;
    d->parts.type = d->type;
    d->pages = (struct tree_pages){.find = find_page, .ctx = d};
    collection_open(&d->c, r->value, &d->pages, mem);
    dump_walk_begin(&d->iter, &d->c, d->type);
    d->n_elements = collection_count(&d->c, d->type);
    d->header = buf_new(mem);
    if (d->backup->open != NULL) d->backup->open(&d->parts, read_external_value, d);
}

void dump_encoder_close(struct dump_encoder *d)
{
    if (d->backup->close != NULL) d->backup->close(&d->parts);
    buf_free(&d->header);
    ordered_walk_end(&d->iter);
    collection_close(&d->c);
    buf_free(&d->output);
}

static void pin_iterator(void *ctx, const struct tree_iter *iter, const void *value)
{
    struct pinned_records *pinned = ctx;

    pinned_records_add_path(pinned, iter);
    pinned->at[pinned->n++] = value;
}

void dump_encoder_release_records(struct dump_encoder *d)
{
    struct pinned_records pinned = {{d->c.tree.root.at, d->pending.at}, 2};

    /* Release nothing while iterating over a small hash or set, because that iterator points into
     * all of the collection's pages. */
    if (d->iter.next < d->iter.n_sorted) return;
    pinned_records_add_path(&pinned, &d->iter.tree);
    if (d->backup->pin != NULL) d->backup->pin(&d->parts, pin_iterator, &pinned);
    checkpoint_release_records(d->from, &pinned);
}

bool dump_encoder_next_part(struct dump_encoder *d, uint64_t *length)
{
    if (d->is_part_complete && d->n_done >= d->n_elements) return false;
    d->header.len = 0;
    const struct dump_part part = d->backup->next_part(&d->parts, d->n_done, &d->header);
    *length = d->header.len + part.element_bytes + DUMP_FOOTER_BYTES;
    d->n_done = part.n_done;
    d->n_left = part.n_elements;
    d->footer_kind = part.footer_kind;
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
    while (d->output.len - d->output_offset < len) {
        const size_t before = d->output.len;
        encode_next(d);
        if (d->is_part_complete)
            dump_put_footer(&d->output, d->footer_kind, d->crc);
        else
            d->crc = crc64(d->crc, (struct bytes){d->output.at + before, d->output.len - before});
    }
    if (len > 0) buf_put(out, d->output.at + d->output_offset, (size_t)len);
    d->output_offset += (size_t)len;
    /* A long name takes many calls, which must not each move the rest of it. */
    if (d->output_offset < d->output.len / 2) return;
    buf_remove_prefix(&d->output, d->output_offset);
    d->output_offset = 0;
}
