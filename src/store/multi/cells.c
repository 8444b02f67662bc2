/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes the CRDT state of MODE multi keys from a checkpoint, for backups and for the
 * hash that compares replicas (the digest). See cells.h. */
#include "store/multi/cells.h"

#include "base/hash.h"
#include "data/multi/crdt_mass.h"

struct cells *cells_new(struct mem *mem, bool lww, const struct writers *writers)
{
    struct cells *c = mem_zero(mem, sizeof *c);

    c->mem = (struct mem){.resize = mem->resize, .ctx = mem->ctx};
    c->of = mem;
    c->writers = writers_new(&c->mem);
    for (uint32_t i = 0; i < writers->n; i++)
        (void)writers_place(&c->writers, writers->at[i]);
    c->cell = cell_new(&c->mem, lww);
    c->element = cell_new(&c->mem, false);
    c->whole = buf_new(&c->mem);
    return c;
}

void cells_free(struct cells *c)
{
    writers_free(&c->writers);
    cell_free(&c->cell);
    cell_free(&c->element);
    buf_free(&c->whole);
    mem_free(c->of, c, sizeof *c);
}

/* ---- reading from the storage engine ---- */

struct source {
    const struct kv_ops *ops;
    struct kv_reader *reader;
    uint32_t gen;
};

static void read_pieces(const struct source *from, const struct data_key *at,
                        uint64_t length, struct buf *out)
{
    for (uint32_t n = 0; n < piece_count(length); n++) {
        struct ekey key;
        struct bytes piece;

        ekey_piece(&key, from->gen, at->place, at->suffix, n);
        check(from->ops->get(from->reader, ekey_bytes(&key), &piece));
        buf_put(out, piece.at, piece.len);
    }
}

static struct bytes find_page(void *ctx, struct tree_id id, uint64_t number)
{
    const struct source *from = ctx;
    uint8_t name[PAGE_KEY_BYTES];
    const struct bytes key = {name, sizeof name};
    struct bytes value;
    struct record r;
    struct ekey at;

    page_key(name, id, number);
    ekey_data(&at, from->gen, page_place_of(key).v, key);
    check(from->ops->get(from->reader, ekey_bytes(&at), &value) &&
          record_decode(value, &r));
    return (struct bytes){r.value.at, r.length};
}

static void read_page(void *ctx, struct tree_id id, uint64_t number, struct buf *out)
{
    uint8_t name[PAGE_KEY_BYTES];
    const struct bytes key = {name, sizeof name};

    page_key(name, id, number);
    read_pieces(ctx, &(struct data_key){page_place_of(key).v, key},
                find_page(ctx, id, number).len, out);
}

static void open_crdt_collection(struct crdt_collection *b, struct cells *c,
                                 struct source *from, const struct record *r)
{
    const struct crdt_collection_pages pages = {
        .find = find_page, .read = read_page, .ctx = from};

    crdt_collection_open(b, r->value, &pages, &c->mem);
}

/* ---- cells ---- */

void cells_load(struct cells *c, const struct kv_ops *ops, struct kv_reader *reader,
                uint32_t gen, const struct data_key *at, const struct record *r)
{
    struct source from = {ops, reader, gen};
    struct cell_bytes bytes = {.meta = r->meta, .value = {r->value.at, r->length}};
    struct crdt_collection b;

    if (meta_is_crdt_collection(r->meta)) {
        open_crdt_collection(&b, c, &from, r);
        (void)crdt_collection_get(&b, CELL_STRING, &c->whole, &bytes);
        crdt_collection_close(&b);
    } else if ((r->flags & RECORD_PIECES) != 0 && r->meta.len == 0) {
        c->whole.len = 0;
        read_pieces(&from, at, r->length, &c->whole);
        bytes.value = buf_bytes(&c->whole);
    }
    const bool ok = cell_decode(bytes.meta, bytes.value, &c->writers, &c->cell);
    check(ok); /* The shard itself encoded this CRDT state, so decoding cannot fail. */
}

/* In MODE multi, one key can hold the CRDT state of several types (hash, set and so on),
 * each with a header and elements. A type without elements is not hashed, and neither is
 * its header. On another replica the same key may be only a tombstone, which is not
 * hashed, and both replicas must get the same hash. */
uint64_t cells_digest(struct cells *c, const struct kv_ops *ops, struct kv_reader *reader,
                      uint32_t gen, const struct record *r, struct cell_digest *d)
{
    struct source from = {ops, reader, gen};
    struct cell_name name;
    struct cell_bytes bytes;
    struct crdt_collection b;
    uint64_t sum = 0;

    open_crdt_collection(&b, c, &from, r);
    for (uint64_t rank = 0; crdt_collection_at(&b, rank, &c->whole, &name, &bytes);
         rank++) {
        if (!crdt_collection_has_type(name.type) ||
            crdt_collection_count(&b, name.type) == 0)
            continue;
        c->element.reg.lww = cell_name_is_lww(name, c->cell.reg.lww);
        check(cell_decode(bytes.meta, bytes.value, &c->writers, &c->element));
        (void)crdt_mass_catch_up(&b, name, &bytes, &c->element);
        const uint64_t h = cell_digest(&c->element, d);
        if (h != 0) sum += hash64_seed(name.field, h + name.type);
    }
    crdt_collection_close(&b);
    return sum;
}
