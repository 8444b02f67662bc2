/* SPDX-License-Identifier: Apache-2.0 */
#include "store/export_dump.h"

#include "base/check.h"
#include "data/copy.h"

static struct bytes engine_page(const struct dump_out *d, uint64_t number,
                                struct ekey *at, struct record *r)
{
    uint8_t key[PAGE_KEY_BYTES];
    const struct bytes name = {key, sizeof key};
    struct bytes value;

    page_key(key, d->c.id, number);
    ekey_data(at, d->gen, page_place_of(name).v, name);
    check(d->kv.ops->get(d->reader, ekey_bytes(at), &value) && record_decode(value, r));
    return (struct bytes){(r->flags & RECORD_PIECES) != 0 ? NULL : r->value.at,
                          (size_t)r->length};
}

static struct bytes find_page(void *ctx, uint64_t number)
{
    struct ekey at;
    struct record r;

    return engine_page(ctx, number, &at, &r);
}

void dump_out_open(struct dump_out *d, struct kv kv, struct kv_reader *reader,
                   uint32_t gen, struct mem *mem, const struct record *r)
{
    *d = (struct dump_out){
        .kv = kv, .reader = reader, .gen = gen, .type = r->type, .run = buf_new(mem)};
    d->pages = (struct tree_pages){.find = find_page, .ctx = d};
    check(collection_open(&d->c, r->value, &d->pages, mem));
    tree_seek(&d->walk, &d->c.tree, (struct bytes){NULL, 0});
}

void dump_out_close(struct dump_out *d)
{
    tree_walk_end(&d->walk);
    collection_close(&d->c);
    buf_free(&d->run);
}

/* The elements are looked at twice: their length comes before them. */
bool dump_out_part(struct dump_out *d, uint64_t *length)
{
    const uint64_t rest = collection_count(&d->c, d->type) - d->done;
    struct tree_walk ahead;
    struct element element;
    struct buf head = buf_new(d->run.mem);

    if (rest == 0) return false;
    *length = DUMP_TAIL;
    tree_seek_rank(&ahead, &d->c.tree, d->done);
    for (d->left = 0; d->left < rest && *length < COPY_DUMP_BYTES; d->left++) {
        check(tree_next(&ahead, &element));
        *length += dump_element_length(d->type, &element);
    }
    tree_walk_end(&ahead);
    d->done += d->left;
    dump_put_type(&head, d->type);
    dump_put_length(&head, d->left);
    *length += head.len;
    buf_free(&head);
    d->begun = d->ended = false;
    d->crc = 0;
    return true;
}

/* What lies apart comes by pieces of the engine, since there may be 512 MB of it. */
static void put_large(struct dump_out *d)
{
    struct ekey at;
    struct record r;
    struct bytes piece = d->large;

    if (piece.at == NULL) {
        struct ekey piece_at;
        uint8_t key[PAGE_KEY_BYTES];
        const struct bytes name = {key, sizeof key};
        engine_page(d, d->large_page, &at, &r);
        page_key(key, d->c.id, d->large_page);
        ekey_piece(&piece_at, d->gen, page_place_of(name).v, name,
                   (uint32_t)(d->large_at / STORE_PIECE_BYTES));
        check(d->kv.ops->get(d->reader, ekey_bytes(&piece_at), &piece));
        d->large_at += piece.len;
    }
    buf_put(&d->run, piece.at, piece.len);
    d->large.len -= piece.len;
}

static void put_next(struct dump_out *d)
{
    struct element element;

    if (!d->begun) {
        dump_put_type(&d->run, d->type);
        dump_put_length(&d->run, d->left);
        d->begun = true;
    } else if (d->large.len > 0) {
        put_large(d);
    } else if (d->left > 0) {
        check(tree_next(&d->walk, &element));
        dump_put_element(&d->run, d->type, &element);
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
            dump_put_tail(&d->run, d->crc);
        else
            d->crc = crc64(d->crc,
                           (struct bytes){d->run.at + before, d->run.len - before});
    }
    buf_put(out, d->run.at, (size_t)len);
    buf_cut_front(&d->run, (size_t)len);
}
