/* SPDX-License-Identifier: Apache-2.0 */
/* Gathers the result of a command, checks its size and stores it as a new collection. See
 * bulk.h. */
#include "base/hash.h"
#include "data/collection/bulk.h"
#include "data/collection/hash_order.h"
#include "data/collection/zset.h"
#include "data/rdb/txdump.h"
#include "data/stream/stream.h"

enum {
    EFFECT_HEAD_BYTES = 20, /* Encoded size of an effect without its byte strings. */
    /* In MODE multi an effect also lists the versions that it replaces. */
    MANY_META_BYTES = 32,
    /* A write needs this many times the size of its log entry in memory: for the entry,
     * the uncommitted pages and the committed pages. */
    MEMORY_TIMES = 4,
    /* A write is not checked against the memory limit if it needs less than
     * MEMORY_FREE_BYTES plus the limit divided by MEMORY_FREE_PART. If memory is full,
     * such a write has already waited for a checkpoint. */
    MEMORY_FREE_BYTES = 8 << 20,
    MEMORY_FREE_PART = 8,
    /* Memory per gathered element for sorting, or for the hash table of a union. */
    INDEX_BYTES = 2 * SORT_ITEM_BYTES,
    BATCH_BYTES = 32 << 10,
    /* A smaller collection is stored with one effect per element, because it may fit into
     * its root page and then has a more compact form. */
    BATCHED_BYTES_MIN = 2 * TREE_PAGE_MAX,
};

/* ---- Limits ---- */

static bool has_memory(const struct command_call *call, uint64_t bytes)
{
    const struct mem *mem = call->reply->out->mem;

    return bytes <= MEMORY_FREE_BYTES + mem_limit(mem) / MEMORY_FREE_PART || mem_room(mem, bytes);
}

enum error_code bulk_refusal(const struct command_call *call, struct bytes key,
                             struct bulk_size size)
{
    const struct view *view = call->view;
    const uint64_t earlier = view->entry_bytes != NULL ? view->entry_bytes(view->ctx) : 0;
    const uint64_t bytes = size.bytes + size.effects * (key.len + EFFECT_HEAD_BYTES +
                                                        (call->many_write ? MANY_META_BYTES : 0));

    if (earlier + bytes > BULK_ENTRY_MAX) return ERROR_WRITE_LARGE;
    if (size.frees || has_memory(call, MEMORY_TIMES * bytes)) return ERROR_NONE;
    return ERROR_WRITE_MEMORY;
}

/* ---- Gathering ---- */

/* Returns the reason why the buffer of gathered elements may not grow to `bytes`, or
 * ERROR_NONE. The command needs at least as much again to store or return the elements,
 * so a command that cannot finish fails here, long before memory is full. */
static enum error_code growth_refusal(const struct gathered *g, uint64_t bytes)
{
    const bool writes = (g->call->command->flags & CF_WRITE) != 0;

    if (bytes > BULK_ENTRY_MAX) return writes ? ERROR_WRITE_LARGE : ERROR_REPLY_LONG;
    if (has_memory(g->call, 2 * bytes + g->n * INDEX_BYTES)) return ERROR_NONE;
    return writes ? ERROR_WRITE_MEMORY : ERROR_REPLY_MEMORY;
}

bool gathered_begin(struct gathered *g, struct bytes key, uint64_t value_len)
{
    const uint64_t bytes = g->all.len + key.len + value_len + 2 * VARINT_MAX;

    if (UNLIKELY(bytes > g->all.cap) && g->refusal == ERROR_NONE)
        g->refusal = growth_refusal(g, bytes);
    if (g->refusal != ERROR_NONE) return false;
    buf_reserve(&g->all, bytes - g->all.len);
    buf_put_blob(&g->all, key);
    buf_put_varint(&g->all, value_len);
    g->n++;
    return true;
}

bool gathered_put(struct gathered *g, struct bytes key, struct bytes value)
{
    if (!gathered_begin(g, key, value.len)) return false;
    buf_put(&g->all, value.at, value.len);
    return true;
}

/* `index` maps the hash of a tree key to the element's offset in g->all, plus 1. If a
 * different key already has that hash, the next unused hash value is taken. */
uint8_t *gathered_unite(struct gathered *g, struct hmap *index, struct bytes key,
                        struct bytes value)
{
    const size_t end = g->all.len;
    uint64_t hash = hash64_seed(key, (uint64_t)g->call->now.ms);
    struct bytes known;

    for (uintptr_t at; (at = (uintptr_t)hmap_find(index, hash)) != 0; hash++)
        if (bytes_equal(gathered_at(g->all.at + at - 1, &known), key))
            return g->all.at + (known.at - g->all.at);
    if (gathered_put(g, key, value)) hmap_put(index, hash, (void *)(uintptr_t)(end + 1));
    return NULL;
}

int gathered_compare(const void *a, const void *b)
{
    const struct sort_item *x = a, *y = b;

    return bytes_compare(gathered_at(x->at, NULL), gathered_at(y->at, NULL));
}

static int by_member(const void *a, const void *b)
{
    const struct sort_item *x = a, *y = b;

    return bytes_compare(part_member(gathered_at(x->at, NULL)),
                         part_member(gathered_at(y->at, NULL)));
}

static struct bytes member_of(const struct sort_item *item)
{
    return part_member(gathered_at(item->at, NULL));
}

/* Sorts members that have the same score. Names often share a prefix such as "user:", so
 * the heads are taken from the bytes after that prefix. */
static void sort_by_member(struct sort_item *items, size_t n, struct mem *mem)
{
    enum { COMPARED_MAX = 64 };
    const struct bytes first = member_of(items);
    size_t skip = first.len;

    if (n > COMPARED_MAX) {
        for (size_t i = 1; i < n && skip > 0; i++)
            skip = sort_common_len((struct bytes){first.at, skip}, member_of(&items[i]));
        for (size_t i = 0; i < n; i++) {
            const struct bytes member = member_of(&items[i]);
            items[i].head = sort_head_of((struct bytes){member.at + skip, member.len - skip});
        }
    }
    sort_items(items, n, by_member, mem);
}

struct sort_item *gathered_sort(const struct gathered *g, bool by_score)
{
    /* The part and the hash of the name decide almost every comparison. */
    enum { UNUSED_BITS = 8 * (sizeof(uint64_t) - PART_NAME_AT) };
    struct sort_item *items = mem_alloc(g->all.mem, g->n * sizeof *items);
    const uint8_t *at = g->all.at;
    struct bytes value;

    for (uint64_t i = 0; i < g->n; i++, at = value.at + value.len) {
        const struct bytes key = gathered_at(at, &value);
        items[i].at = at;
        items[i].head = by_score ? load_u64be(value.at) : sort_head_of(key) >> UNUSED_BITS;
    }
    sort_items(items, g->n, by_score ? NULL : gathered_compare, g->all.mem);
    for (size_t first = 0, end = 0; by_score && first < g->n; first = end) {
        while (end < g->n && items[end].head == items[first].head)
            end++;
        if (end - first > 1) sort_by_member(items + first, end - first, g->all.mem);
    }
    return items;
}

/* ---- Storing ---- */

/* A new collection whose elements are being emitted. */
struct target {
    const struct command_call *call;
    struct effect put; /* The next effect, without its field and value. */
    bool batches;
    struct buf batch; /* The elements that wait for the next batch effect. */
    uint8_t part;     /* The part of the tree to which those elements belong. */
};

/* A batch for a long key is larger, so that the repeated key is a small part of the
 * log. */
static size_t batch_bytes(struct bytes key)
{
    return BATCH_BYTES + 4 * key.len;
}

static void emit_put(struct target *t, struct bytes field, struct bytes value)
{
    t->put.field = field;
    t->put.value = value;
    elements_emit_to(t->call, &t->put);
    t->put.flags = 0;
}

static void emit_batch(struct target *t)
{
    static const uint8_t field[] = {PART_BATCH};

    if (t->batch.len == 0) return;
    emit_put(t, (struct bytes){field, sizeof field}, buf_bytes(&t->batch));
    t->batch.len = 0;
}

static void add(struct target *t, struct bytes key, struct bytes value)
{
    /* The store shares a large value with the log entry only if the value has its own
     * effect. */
    if (!t->batches || value.len >= BLOCK_BYTES_MIN) {
        emit_batch(t);
        emit_put(t, key, value);
        return;
    }
    if (key.at[0] != t->part && t->put.type != ITEM_STREAM) emit_batch(t);
    t->part = key.at[0];
    buf_put_blob(&t->batch, key);
    buf_put_blob(&t->batch, value);
    if (t->batch.len >= batch_bytes(t->put.key)) emit_batch(t);
}

/* Adds the elements in the order of the tree. With `by_score`, adds a sorted set's index
 * by score instead. */
static void add_sorted(struct target *t, const struct gathered *g, bool by_score)
{
    enum { AHEAD = 16 };
    struct sort_item *items = gathered_sort(g, by_score);
    struct buf scored = scratch_new(g->call);
    struct bytes value;

    for (uint64_t i = 0; i < g->n; i++) {
        if (i + AHEAD < g->n) mem_prefetch(items[i + AHEAD].at);
        const struct bytes key = gathered_at(items[i].at, &value);
        if (!by_score) {
            add(t, key, value);
            continue;
        }
        const struct bytes member = part_member(key);
        scored.len = 0;
        buf_put_u8(&scored, PART_SCORES);
        buf_put(&scored, value.at, value.len);
        buf_put(&scored, member.at, member.len);
        add(t, buf_bytes(&scored), BYTES_OF(""));
    }
    buf_free(&scored);
    mem_free(g->all.mem, items, g->n * sizeof *items);
}

static bool may_batch(const struct gathered *g, enum item_type type)
{
    /* A small hash must receive its fields in insertion order. Each field can have a
     * second element for its TTL. */
    if (type == ITEM_HASH && g->n <= 2 * HASH_ORDER_FIELDS_MAX) return false;
    return g->call->view->batches && type != ITEM_CHUNKS && g->all.len >= BATCHED_BYTES_MIN;
}

static enum error_code store_refusal(const struct gathered *g, struct bytes key,
                                     enum item_type type)
{
    struct bulk_size size = {.effects = g->n, .bytes = g->all.len};

    if (g->refusal != ERROR_NONE) return g->refusal;
    /* A hash field can have a second element for its TTL. */
    const uint64_t n = type == ITEM_HASH ? g->n / 2 : g->n;
    const enum error_code o = n > 0 && type != ITEM_CHUNKS ? eval_may_store(g->call, type, n)
                                                           : ERROR_NONE;
    if (o != ERROR_NONE) return o;
    if (may_batch(g, type)) {
        if (type == ITEM_ZSET) size.bytes *= 2;
        /* A large value ends a batch early, and has its own effect. */
        size.effects = 3 * size.bytes / batch_bytes(key) + 2;
    }
    return bulk_refusal(g->call, key, size);
}

enum error_code bulk_store(const struct gathered *g, struct bytes key, enum item_type type)
{
    const struct command_call *call = g->call;
    const enum error_code refusal = store_refusal(g, key, type);
    struct target t = {.call = call,
                       .put = {.kind = EFFECT_PUT, .type = type, .key = key},
                       .batches = may_batch(g, type),
                       .batch = scratch_new(call)};
    struct bytes field, value;
    struct item old;

    if (refusal != ERROR_NONE) return refusal;
    if (eval_key_find(call, key, &old)) eval_key_clear(call, key, old.type);
    t.put.flags = t.batches ? EFFECT_CREATED : elements_creation_flags(call, type);
    if (t.batches && type != ITEM_LIST && type != ITEM_STREAM) {
        if (type == ITEM_ZSET) add_sorted(&t, g, true);
        add_sorted(&t, g, false);
    } else {
        struct cursor in = cursor_of(buf_bytes(&g->all));
        while (get_blob(&in, &field) && get_blob(&in, &value))
            add(&t, field, value);
    }
    emit_batch(&t);
    buf_free(&t.batch);
    return ERROR_NONE;
}

/* Replies with the elements as a DUMP payload, for a cross-shard transaction. */
static void reply_payload(const struct gathered *g, enum item_type type)
{
    struct cursor in = cursor_of(buf_bytes(&g->all));
    struct buf all = scratch_new(g->call);
    struct bytes key, value;

    while (get_blob(&in, &key) && get_blob(&in, &value)) {
        if (type == ITEM_ZSET)
            zset_gather(&all, part_member(key), score_load(value.at));
        else
            buf_put_blob(&all, type == ITEM_LIST ? value : part_member(key));
    }
    txresult_reply(g->call, type, buf_bytes(&all));
    buf_free(&all);
}

void bulk_store_and_reply(const struct gathered *g, struct bytes key, enum item_type type)
{
    if (g->call->dumps_result && g->refusal == ERROR_NONE) {
        reply_payload(g, type);
        return;
    }
    const enum error_code refusal = bulk_store(g, key, type);

    if (refusal != ERROR_NONE)
        eval_refuse(g->call, refusal);
    else
        reply_int(g->call->reply, (int64_t)g->n);
}

/* ---- Copying ---- */

static void gather_elements(struct gathered *g, struct elements *source)
{
    const enum item_type type = source->type;
    struct buf *key = &source->field;
    struct ordered_walk w;
    struct element element;

    ordered_walk_begin(&w, &source->c, g->call->view->bugs.copy_unordered ? ITEM_NONE : type, 0);
    /* Field TTLs follow the fields in the tree, and are copied too. Expired fields are
     * copied with their TTLs. */
    uint64_t n = collection_count(&source->c, type) + source->c.timed.count;
    for (; n > 0 && ordered_walk_next(&w, &element); n--) {
        key->len = 0;
        if (element.key.at[0] == PART_SCORES) {
            part_put_field(key, part_member(element.key));
            element.value = (struct bytes){element.key.at + 1, SCORE_BYTES};
        } else if (type == ITEM_LIST) {
            /* In MODE multi, the tree key of a list element includes the id of the write
             * that added the element, so the copy needs new tree keys. */
            part_put_place(key, PART_MIDDLE - n);
        }
        if (!gathered_begin(g, key->len > 0 ? buf_bytes(key) : element.key, element.value.len))
            break;
        elements_read(source, &element, &g->all);
    }
    ordered_walk_end(&w);
}

bool bulk_copy(const struct command_call *call, struct bytes from, struct bytes to,
               enum item_type type)
{
    struct gathered g = gathered_new(call);
    struct elements source;

    if (type == ITEM_STREAM) {
        if (!stream_gather(&g, from)) return false;
    } else {
        if (!elements_open(&source, call, from, type)) return false;
        gather_elements(&g, &source);
        elements_close(&source);
    }
    const enum error_code refusal = bulk_store(&g, to, type);
    buf_free(&g.all);
    return refusal == ERROR_NONE || eval_refused(call, refusal);
}
