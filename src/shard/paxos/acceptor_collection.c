/* SPDX-License-Identifier: Apache-2.0 */
/* Collections in MODE paxos: their transfer to a replica that has missed writes, and
 * their size limits.
 *
 * A collection is stored as in the other modes, as a tree (data/collection/collection.h),
 * and a write replicates only the changed elements. The record of the key has the ballot
 * of the last change to any element, so Paxos treats the collection as one value.
 *
 * The id and the pages of a tree are local to a replica, because each replica has its own
 * log. A transfer therefore lists the elements, and the receiver builds a new tree:
 *
 *    u8 1 for a hash that keeps its insertion order, else 0
 *    for each element: blob field, blob value, as in an EFFECT_PUT
 *
 * The receiver applies a transfer in one step, which is why the size is limited. A tree
 * stores its number of elements but not its bytes. To avoid adding up the bytes at every
 * write, the acceptor remembers an upper bound for recently written keys.
 *
 * A long string in chunks (data/collection/chunks.h) is replicated and transferred in the same
 * way. Only the limit of all strings applies to its size. */
#include "base/hash.h"
#include "data/collection/chunks.h"
#include "data/collection/hash_order.h"
#include "data/collection/ordered_walk.h"
#include "data/type.h"
#include "shard/paxos/acceptor.h"
#include "store/fetch.h"

/* The map of upper bounds is emptied when it has this many keys. */
enum { SIZE_BOUNDS_MAX = 4096 };
/* The size of a batch effect that installs the chunks of a string. */
enum { CHUNK_BATCH_BYTES = 1 << 20 };

/* An open collection of this replica's store. */
struct stored_collection {
    struct store *store;
    struct tree_pages pages;
    struct collection c;
};

static struct bytes find_page(void *ctx, uint64_t number)
{
    const struct stored_collection *stored = ctx;

    return store_get_page(stored->store, stored->c.id, number);
}

static void open_stored_collection(struct stored_collection *stored, struct shard *s,
                                   const struct item *item)
{
    stored->store = s->store;
    stored->pages = (struct tree_pages){.find = find_page, .ctx = stored};
    collection_open(&stored->c, item->value, &stored->pages, mem_temporary(s->config.mem));
}

/* ---- transfer ---- */

static void encode_element(const struct stored_collection *from, struct tree_element e,
                           struct buf *field, struct buf *out)
{
    if (e.key.at[0] == PART_SCORES) {
        field->len = 0;
        tree_key_append_field(field, tree_key_member(e.key));
        e.value = (struct bytes){e.key.at + 1, SCORE_BYTES};
        e.key = buf_bytes(field);
    }
    buf_put_blob(out, e.key);
    buf_put_varint(out, e.value.len);
    if (e.value.at != NULL || e.value.len == 0)
        buf_put(out, e.value.at, e.value.len);
    else
        store_read_page(from->store, from->c.id, e.external_page, out);
}

static void encode_elements(struct shard *s, const struct item *item, struct buf *out)
{
    struct buf field = buf_new(mem_temporary(s->config.mem));
    struct ordered_walk w;
    struct stored_collection from;
    struct tree_element e;

    open_stored_collection(&from, s, item);
    const bool ordered = item->type == ITEM_HASH && hash_is_ordered(&from.c);
    /* The TTLs of hash fields follow the fields in the tree. */
    uint64_t n = collection_count(&from.c, item->type) + from.c.ttls.count;
    s->acceptor->work += n;
    buf_put_u8(out, ordered);
    ordered_walk_begin(&w, &from.c, ordered ? ITEM_HASH : ITEM_NONE, 0);
    for (; n > 0 && ordered_walk_next(&w, &e); n--)
        encode_element(&from, e, &field, out);
    ordered_walk_end(&w);
    collection_close(&from.c);
    buf_free(&field);
}

void acceptor_encode_collection(struct shard *s, const struct item *item, struct buf *out)
{
    struct buf all = buf_new(mem_temporary(s->config.mem));

    encode_elements(s, item, &all);
    buf_put_blob(out, buf_bytes(&all));
    buf_free(&all);
}

/* Starts to read a transferred collection. Sets `*put` to the effect for the first
 * element, except for its field and value. */
static bool begin_reading_elements(const struct effect *collection, struct cursor *in,
                                   struct effect *put)
{
    uint8_t ordered = 0;

    *in = cursor_of(collection->value);
    const bool ok = get_u8(in, &ordered) && ordered <= 1 && cursor_remaining(in) > 0;
    *put = (struct effect){.kind = EFFECT_PUT,
                           .flags = EFFECT_CREATED | (ordered ? EFFECT_ORDERED : 0),
                           .type = collection->type,
                           .key = collection->key,
                           .meta = collection->meta};
    return ok;
}

/* Sets the field and value of the next effect. The chunks of a string become batch effects,
 * because an effect for each of up to 580,000 chunks would repeat the key too often. */
static bool read_next_effect(struct cursor *in, struct effect *put)
{
    static const uint8_t batch_field[] = {PART_BATCH};
    const uint8_t *const start = in->at;

    do {
        if (!get_blob(in, &put->field) || !get_blob(in, &put->value)) return false;
        if (put->type != ITEM_CHUNKED_STRING) return true;
    } while (cursor_remaining(in) > 0 && in->at - start < CHUNK_BATCH_BYTES);
    put->field = (struct bytes){batch_field, sizeof batch_field};
    put->value = (struct bytes){start, (size_t)(in->at - start)};
    return true;
}

bool acceptor_collection_is_valid(const struct effect *collection)
{
    struct effect put;
    struct cursor in;

    if (collection->flags != 0 || collection->expires_at_ms < 0 ||
        !begin_reading_elements(collection, &in, &put))
        return false;
    for (; cursor_remaining(&in) > 0; put.flags = 0)
        if (!read_next_effect(&in, &put) || !effect_is_valid(&put)) return false;
    return true;
}

void acceptor_install_collection(struct shard *s, const struct effect *collection)
{
    const struct effect expiry = {.kind = EFFECT_EXPIRY,
                                  .key = collection->key,
                                  .meta = collection->meta,
                                  .expires_at_ms = collection->expires_at_ms};
    struct effect put;
    struct cursor in;

    check(begin_reading_elements(collection, &in, &put));
    for (; read_next_effect(&in, &put); put.flags = 0) {
        shard_append_and_stage(s, &put, &put);
        s->acceptor->work++;
    }
    if (collection->expires_at_ms != 0) shard_append_and_stage(s, &expiry, &expiry);
    acceptor_invalidate_size(s->acceptor, collection->key);
}

static void load_value(void *ctx, const struct tree_element *element, struct buf *out)
{
    const struct stored_collection *from = ctx;

    store_read_page(from->store, from->c.id, element->external_page, out);
}

static void put_edit_effects(struct shard *s, struct bytes key, const struct item *item,
                             struct buf *out)
{
    const struct feed_edits *edits = data_type_of(item->type)->feed.edits;
    struct effect put = {
        .kind = EFFECT_PUT, .flags = EFFECT_CREATED, .type = item->type, .key = key};
    struct stored_collection from;

    open_stored_collection(&from, s, item);
    s->acceptor->work += from.c.tree.count;
    struct edit_reader *r = edits->open(&from.c, load_value, &from, mem_temporary(s->config.mem));
    for (; edits->next(r, &put); put.flags = 0)
        effect_encode(out, &put);
    edits->close(r);
    collection_close(&from.c);
}

static void put_element_effects(struct shard *s, struct bytes key, const struct item *item,
                                struct buf *out)
{
    struct effect collection = {.type = item->type, .key = key}, put;
    struct buf encoded = buf_new(mem_temporary(s->config.mem));

    encode_elements(s, item, &encoded);
    collection.value = buf_bytes(&encoded);
    struct cursor in;
    check(begin_reading_elements(&collection, &in, &put));
    for (; read_next_effect(&in, &put); put.flags = 0)
        effect_encode(out, &put);
    buf_free(&encoded);
}

void acceptor_put_collection_effects(struct shard *s, struct bytes key, const struct item *item,
                                     bool as_edits, struct buf *out)
{
    const struct effect expiry = {
        .kind = EFFECT_EXPIRY, .key = key, .expires_at_ms = item->expires_at_ms};

    if (as_edits && data_type_of(item->type)->feed.edits != NULL)
        put_edit_effects(s, key, item, out);
    else
        put_element_effects(s, key, item, out);
    if (expiry.expires_at_ms != 0) effect_encode(out, &expiry);
}

uint64_t acceptor_read_chunked_string(struct shard *s, const struct item *item, struct buf *out)
{
    struct stored_collection from;

    open_stored_collection(&from, s, item);
    const uint64_t len = chunks_string_len(&from.c.tree);
    if (out != NULL && len > 0) chunks_read(&from.c.tree, 0, len, out);
    collection_close(&from.c);
    return len;
}

/* ---- size limits ---- */

static bool has_size_limits(enum item_type type)
{
    return item_is_tree_type(type) && !item_is_string(type);
}

void acceptor_invalidate_size(struct acceptor *a, struct bytes key)
{
    if (a->size_bounds.count > 0) (void)hmap_remove(&a->size_bounds, hash64(key));
}

/* Returns the upper bound for the bytes of a collection, or 0 if none is known. */
static uint64_t get_size_bound(const struct acceptor *a, struct bytes key)
{
    return (uintptr_t)hmap_find(&a->size_bounds, hash64(key));
}

static void set_size_bound(struct acceptor *a, struct bytes key, uint64_t bytes)
{
    if (a->size_bounds.count == SIZE_BOUNDS_MAX) hmap_free(&a->size_bounds);
    (void)hmap_put(&a->size_bounds, hash64(key), (void *)(uintptr_t)bytes);
}

void acceptor_track_growth(struct acceptor *a, const struct effect *e)
{
    /* The key name counts towards the size, so RENAME can make a collection larger. */
    const bool renames = e->kind == EFFECT_RENAME;
    const struct bytes key = renames ? e->value : e->key;
    struct bytes last;

    if (!renames && !has_size_limits(e->type)) return;
    const uint64_t bound = renames ? 0 : get_size_bound(a, key);
    /* Each byte of an edit can become an element. */
    const uint64_t factor = data_type_of(e->type)->feed.edits != NULL ? key.len + 64 : 1;
    if (bound == 0)
        acceptor_invalidate_size(a, key);
    else
        set_size_bound(a, key, bound + key.len + factor * (e->field.len + e->value.len));
    if (a->grown_keys.len > 0) {
        struct cursor in = {a->grown_keys.at + a->last_grown_offset,
                            a->grown_keys.at + a->grown_keys.len};
        if (get_blob(&in, &last) && bytes_equal(last, key)) return;
    }
    a->last_grown_offset = a->grown_keys.len;
    buf_put_blob(&a->grown_keys, key);
}

static uint64_t measure_collection_bytes(const struct collection *c, uint64_t n, struct bytes key)
{
    uint64_t bytes = n * key.len;
    struct tree_iter w;
    struct tree_element e;

    for (tree_seek_rank(&w, &c->tree, 0); n > 0 && tree_next(&w, &e); n--)
        bytes += e.key.len + e.value.len;
    tree_iter_close(&w);
    return bytes;
}

static bool is_collection_too_large(struct shard *s, struct bytes key)
{
    uint64_t bytes = get_size_bound(s->acceptor, key);
    struct stored_collection stored;
    struct item item;

    if (!store_find(s->store, key, &item) || !has_size_limits(item.type)) return false;
    open_stored_collection(&stored, s, &item);
    const uint64_t n = collection_count(&stored.c, item.type);
    if (n <= PAXOS_ELEMENTS_MAX && (bytes == 0 || bytes > PAXOS_COLLECTION_BYTES_MAX)) {
        if (!tree_is_single_page(&stored.c.tree)) store_fetch_tree(s->store, stored.c.id);
        bytes = measure_collection_bytes(&stored.c, n, key);
        set_size_bound(s->acceptor, key, bytes);
    }
    collection_close(&stored.c);
    return n > PAXOS_ELEMENTS_MAX || bytes > PAXOS_COLLECTION_BYTES_MAX;
}

void acceptor_invalidate_grown_sizes(struct acceptor *a)
{
    struct bytes key;

    for (struct cursor in = cursor_of(buf_bytes(&a->grown_keys)); get_blob(&in, &key);)
        acceptor_invalidate_size(a, key);
}

bool acceptor_exceeds_limits(struct shard *s)
{
    struct cursor in = cursor_of(buf_bytes(&s->acceptor->grown_keys));
    bool exceeds = false;
    struct bytes key;

    while (!exceeds && get_blob(&in, &key))
        exceeds = is_collection_too_large(s, key);
    if (exceeds) acceptor_invalidate_grown_sizes(s->acceptor);
    return exceeds;
}
