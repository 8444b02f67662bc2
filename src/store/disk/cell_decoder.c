/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes the CRDT state of MODE multi keys from a checkpoint, for backups and for the
 * hash that compares replicas (the digest). See cell_decoder.h. */
#include "store/disk/cell_decoder.h"

#include "base/hash.h"
#include "base/temporary.h"
#include "data/multi/crdt_bulk.h"
#include "data/multi/crdt_json.h"
#include "data/multi/extents.h"

enum { CELLS_PER_RELEASE = 1024 };

struct cell_decoder *cell_decoder_new(struct mem *mem, bool lww, const struct writer_table *writers)
{
    struct cell_decoder *c = mem_alloc_zeroed(mem, sizeof *c);

    c->mem = (struct mem){.resize = mem->resize, .ctx = mem->ctx};
    c->mem.temporary = temporary_mem_new(&c->mem);
    c->parent_mem = mem;
    c->writers = writer_table_new(&c->mem);
    for (uint32_t i = 0; i < writers->n; i++)
        (void)writer_table_intern(&c->writers, writers->at[i]);
    c->cell = cell_new(&c->mem, lww);
    c->element = cell_new(&c->mem, false);
    c->value_buf = c->expanded = buf_new(&c->mem);
    return c;
}

void cell_decoder_free(struct cell_decoder *c)
{
    writer_table_free(&c->writers);
    cell_free(&c->cell);
    cell_free(&c->element);
    buf_free(&c->value_buf);
    buf_free(&c->expanded);
    temporary_mem_free(c->mem.temporary);
    mem_free(c->parent_mem, c, sizeof *c);
}

/* ---- reading from the storage engine ---- */

static struct bytes find_page(void *ctx, struct tree_id id, uint64_t number)
{
    return checkpoint_read_page(ctx, id, number);
}

static void read_page(void *ctx, struct tree_id id, uint64_t number, struct buf *out)
{
    uint8_t key[PAGE_KEY_BYTES];
    const struct data_key at = page_data_key(id, number, key);

    checkpoint_read_pieces(ctx, &at, checkpoint_read_page(ctx, id, number).len, out);
}

static void open_crdt_collection(struct crdt_collection *b, struct cell_decoder *c,
                                 struct checkpoint_reader *from, const struct item_record *r)
{
    const struct crdt_collection_pages pages = {.find = find_page, .read = read_page, .ctx = from};

    crdt_collection_open(b, r->value, &pages, c->mem.temporary);
}

/* ---- cells ---- */

void cell_decoder_load(struct cell_decoder *c, struct checkpoint_reader *from,
                       const struct data_key *at, const struct item_record *r)
{
    struct encoded_cell bytes = {.meta = r->meta, .value = {r->value.at, r->length}};
    struct crdt_collection b;

    if (meta_is_crdt_collection(r->meta)) {
        open_crdt_collection(&b, c, from, r);
        (void)crdt_collection_get_cell(&b, CELL_STRING, &c->value_buf, &bytes);
        crdt_collection_close(&b);
    } else if ((r->flags & RECORD_PIECES) != 0 && r->meta.len == 0) {
        c->value_buf.len = 0;
        checkpoint_read_pieces(from, at, r->length, &c->value_buf);
        bytes.value = buf_bytes(&c->value_buf);
    }
    const bool ok = cell_decode(bytes.meta, bytes.value, &c->writers, &c->cell);
    check(ok); /* The shard itself encoded this CRDT state, so decoding cannot fail. */
    if (!meta_is_crdt_collection(r->meta) || c->cell.reg.n == 0) return;
    open_crdt_collection(&b, c, from, r);
    extents_expand_cell((struct extent_reader){&b, &c->writers, {NULL, 0}}, &c->cell,
                        c->expiry_cutoff_ms, &c->expanded);
    crdt_collection_close(&b);
}

void cell_decoder_put_documents(struct cell_decoder *c, struct checkpoint_reader *from,
                                const struct item_record *r, struct buf *out)
{
    const struct cell_name root = {ITEM_JSON, JSON_ROOT_KEY};
    struct encoded_cell bytes;
    struct crdt_collection b;

    open_crdt_collection(&b, c, from, r);
    (void)crdt_collection_get_cell(&b, root, &c->value_buf, &bytes);
    c->element.reg.lww = false;
    check(cell_decode(bytes.meta, bytes.value, &c->writers, &c->element));
    (void)crdt_bulk_apply_pending(&b, root, &bytes, &c->element);
    if (c->element.reg.n > 1)
        (void)crdt_json_put_siblings(out, &b, &c->element.reg, c->cell.reg.lww, &c->writers);
    crdt_collection_close(&b);
}

/* In MODE multi, one key can hold the CRDT state of several types (hash, set and so on),
 * each with a header and elements. A type without elements is not hashed, and neither is
 * its header. On another replica the same key may be only a tombstone, which is not
 * hashed, and both replicas must get the same hash. */
uint64_t cell_decoder_hash_collection(struct cell_decoder *c, struct checkpoint_reader *from,
                                      const struct item_record *r, struct cell_digest_params *d)
{
    struct cell_name name;
    struct encoded_cell bytes;
    struct crdt_collection b;
    uint64_t sum = 0;

    open_crdt_collection(&b, c, from, r);
    for (uint64_t rank = 0; crdt_collection_cell_at_rank(&b, rank, &c->value_buf, &name, &bytes);
         rank++) {
        /* Periodically free the records read so far, except those that the current cell uses. Its
         * bytes are in the last page that was read, or in c->value_buf. */
        if (rank % CELLS_PER_RELEASE == 0)
            checkpoint_release_records(
                from, &(struct pinned_records){
                          {r->value.at, name.field.at, bytes.meta.at, bytes.value.at}, 4});
        if (!crdt_collection_has_type(name.type) || crdt_collection_count(&b, name.type) == 0)
            continue;
        c->element.reg.lww = cell_name_is_lww(name, c->cell.reg.lww);
        check(cell_decode(bytes.meta, bytes.value, &c->writers, &c->element));
        (void)crdt_bulk_apply_pending(&b, name, &bytes, &c->element);
        const uint64_t h = cell_digest(&c->element, d);
        if (h != 0) sum += hash64_seed(name.field, h + name.type);
    }
    crdt_collection_close(&b);
    return sum;
}
