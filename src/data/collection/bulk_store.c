/* SPDX-License-Identifier: Apache-2.0 */
/* Gathers the result of a command, checks its size and stores it as a new collection. See
 * bulk.h. */
#include "base/hash.h"
#include "base/mutation.h"
#include "data/collection/bulk.h"
#include "data/collection/hash_order.h"
#include "data/collection/ordered_walk.h"
#include "data/type.h"

enum {
    EFFECT_HEAD_BYTES = 20, /* Encoded size of an effect without its byte strings. */
    /* In MODE multi an effect also lists the versions that it replaces. */
    MULTI_VERSIONS_BYTES = 32,
    /* A write needs this many times the size of its log entry in memory: for the entry,
     * the uncommitted pages and the committed pages. */
    MEMORY_FACTOR = 4,
    /* A write is not checked against the memory limit if it needs less than
     * UNCHECKED_BYTES plus the limit divided by UNCHECKED_LIMIT_DIVISOR. If memory is full,
     * such a write has already waited for a checkpoint. */
    UNCHECKED_BYTES = 8 << 20,
    UNCHECKED_LIMIT_DIVISOR = 8,
    /* Memory per element of a result, for sorting or for the hash table of a union. */
    INDEX_BYTES = 2 * SORT_ITEM_BYTES,
    BATCH_BYTES = 32 << 10,
    /* A smaller collection is stored with one effect per element, because it may fit into
     * its root page and then has a more compact form. */
    BATCH_COLLECTION_BYTES_MIN = 2 * TREE_PAGE_MAX,
};

/* ---- Limits ---- */

static bool has_memory(const struct command_call *call, uint64_t bytes)
{
    const struct mem *mem = call->reply->out->mem;

    return bytes <= UNCHECKED_BYTES + mem_limit(mem) / UNCHECKED_LIMIT_DIVISOR ||
           mem_has_space(mem, bytes);
}

enum error_code bulk_check_limits(const struct command_call *call, struct bytes key,
                                  struct bulk_size size)
{
    const struct view *view = call->view;
    const uint64_t earlier = view->entry_bytes != NULL ? view->entry_bytes(view->ctx) : 0;
    const uint64_t bytes = size.bytes +
                           size.n_effects * (key.len + EFFECT_HEAD_BYTES +
                                             (call->is_multi_master ? MULTI_VERSIONS_BYTES : 0));

    if (earlier + bytes > BULK_ENTRY_MAX) return ERROR_WRITE_LARGE;
    if (size.only_removes || has_memory(call, MEMORY_FACTOR * bytes)) return ERROR_NONE;
    return ERROR_WRITE_MEMORY;
}

/* ---- Gathering ---- */

/* Returns the reason why the buffer of a result may not grow to `bytes`, or ERROR_NONE. The command
 * needs at least as much again to store or return the elements, so a command that cannot finish
 * fails here, long before memory is full. */
static enum error_code check_result_growth(const struct result_set *g, uint64_t bytes)
{
    const bool writes = (g->call->command->flags & CF_WRITE) != 0;

    if (bytes > BULK_ENTRY_MAX) return writes ? ERROR_WRITE_LARGE : ERROR_REPLY_LONG;
    if (has_memory(g->call, 2 * bytes + g->n * INDEX_BYTES)) return ERROR_NONE;
    return writes ? ERROR_WRITE_MEMORY : ERROR_REPLY_MEMORY;
}

/* Appends an element's tree key and the length of its value. The caller must then append
 * the value to g->encoded. Returns false, and appends nothing, if g->error is set. */
static bool result_set_begin_element(struct result_set *g, struct bytes key, uint64_t value_len)
{
    const uint64_t bytes = g->encoded.len + key.len + value_len + 2 * VARINT_MAX;

    eval_count_element(g->call);
    if (UNLIKELY(bytes > g->encoded.cap) && g->error == ERROR_NONE)
        g->error = check_result_growth(g, bytes);
    if (g->error != ERROR_NONE) return false;
    buf_reserve(&g->encoded, bytes - g->encoded.len);
    buf_put_blob(&g->encoded, key);
    buf_put_varint(&g->encoded, value_len);
    g->n++;
    return true;
}

bool result_set_add(struct result_set *g, struct bytes key, struct bytes value)
{
    if (!result_set_begin_element(g, key, value.len)) return false;
    buf_put_in_steps(&g->encoded, value);
    return true;
}

/* `index` maps the hash of a tree key to the element's offset in g->encoded, plus 1. If a
 * different key already has that hash, the next unused hash value is taken. */
uint8_t *result_set_add_unique(struct result_set *g, struct hmap *index, struct bytes key,
                               struct bytes value)
{
    const size_t end = g->encoded.len;
    uint64_t hash = hash64_seed(key, (uint64_t)g->call->now.ms);
    struct bytes known;

    eval_count_element(g->call);
    for (uintptr_t at; (at = (uintptr_t)hmap_find(index, hash)) != 0; hash++)
        if (bytes_equal(result_set_decode_element(g->encoded.at + at - 1, &known), key))
            return g->encoded.at + (known.at - g->encoded.at);
    if (result_set_add(g, key, value)) hmap_put(index, hash, (void *)(uintptr_t)(end + 1));
    return NULL;
}

int result_set_compare_keys(const void *a, const void *b)
{
    const struct sort_item *x = a, *y = b;

    return bytes_compare(result_set_decode_element(x->at, NULL),
                         result_set_decode_element(y->at, NULL));
}

static int compare_members(const void *a, const void *b)
{
    const struct sort_item *x = a, *y = b;

    return bytes_compare(tree_key_member(result_set_decode_element(x->at, NULL)),
                         tree_key_member(result_set_decode_element(y->at, NULL)));
}

static struct bytes sort_item_member(const struct sort_item *item)
{
    return tree_key_member(result_set_decode_element(item->at, NULL));
}

/* Sorts members that have the same score. Names often share a prefix such as "user:", so the sort
 * keys are taken from the bytes after that prefix. */
static void sort_by_member(struct sort_item *items, size_t n, struct mem *mem)
{
    enum { COMPARED_MAX = 64, MEMBER_WORK = 4 };
    const struct bytes first = sort_item_member(items);
    size_t skip = first.len;

    if (n > COMPARED_MAX) {
        for (size_t i = 1; i < n && skip > 0; i++) {
            coroutine_charge(mem, MEMBER_WORK);
            skip = bytes_common_prefix_len((struct bytes){first.at, skip},
                                           sort_item_member(&items[i]));
        }
        for (size_t i = 0; i < n; i++) {
            coroutine_charge(mem, MEMBER_WORK);
            const struct bytes member = sort_item_member(&items[i]);
            items[i].sort_key = sort_key_of_text(
                (struct bytes){member.at + skip, member.len - skip});
        }
    }
    sort_items(items, n, compare_members, mem);
}

struct sort_item *result_set_sort(const struct result_set *g, bool by_score)
{
    /* The sort key is the tree key's first byte and the hash of the name, which decide almost every
     * comparison. */
    enum { UNUSED_BITS = 8 * (sizeof(uint64_t) - PART_NAME_OFFSET) };
    struct sort_item *items = mem_alloc(g->encoded.mem, g->n * sizeof *items);
    const uint8_t *at = g->encoded.at;
    struct bytes value;

    for (uint64_t i = 0; i < g->n; i++, at = value.at + value.len) {
        const struct bytes key = result_set_decode_element(at, &value);
        eval_count_element(g->call);
        items[i].at = at;
        items[i].sort_key = by_score ? load_u64be(value.at) : sort_key_of_text(key) >> UNUSED_BITS;
    }
    sort_items(items, g->n, by_score ? NULL : result_set_compare_keys, g->encoded.mem);
    for (size_t first = 0, end = 0; by_score && first < g->n; first = end) {
        for (; end < g->n && items[end].sort_key == items[first].sort_key; end++)
            coroutine_charge(g->encoded.mem, 1);
        if (end - first > 1) sort_by_member(items + first, end - first, g->encoded.mem);
    }
    return items;
}

/* ---- Storing ---- */

/* A new collection whose elements are being emitted. */
struct collection_writer {
    const struct command_call *call;
    struct effect put; /* The next effect, without its field and value. */
    bool uses_batches;
    struct buf batch; /* The elements that wait for the next batch effect. */
    uint8_t part;     /* The part of the tree to which those elements belong. */
};

/* Returns the size of one batch effect. Each effect repeats the key, so a long key gets larger
 * batches, which keeps the repeats a small share of the log. */
static size_t batch_bytes_for_key(struct bytes key)
{
    return BATCH_BYTES + 4 * key.len;
}

static void emit_put(struct collection_writer *t, struct bytes field, struct bytes value)
{
    t->put.field = field;
    t->put.value = value;
    elements_emit_unopened(t->call, &t->put);
    t->put.flags = 0;
}

static void emit_batch(struct collection_writer *t)
{
    static const uint8_t field[] = {PART_BATCH};

    if (t->batch.len == 0) return;
    emit_put(t, (struct bytes){field, sizeof field}, buf_bytes(&t->batch));
    t->batch.len = 0;
}

static void write_element(struct collection_writer *t, struct bytes key, struct bytes value)
{
    /* A large value gets its own effect, because only then can the store share the value with the
     * log entry instead of copying it. */
    if (!t->uses_batches || value.len >= BLOCK_BYTES_MIN) {
        emit_batch(t);
        emit_put(t, key, value);
        return;
    }
    if (key.at[0] != t->part && !type_has_flag(t->put.type, TYPE_HAS_OWN_LAYOUT)) emit_batch(t);
    t->part = key.at[0];
    buf_put_blob(&t->batch, key);
    buf_put_blob(&t->batch, value);
    if (t->batch.len >= batch_bytes_for_key(t->put.key)) emit_batch(t);
}

/* Adds the elements in the order of the tree. With `by_score`, adds a sorted set's index
 * by score instead. */
static void write_sorted_elements(struct collection_writer *t, const struct result_set *g,
                                  bool by_score)
{
    enum { PREFETCH_DISTANCE = 16 };
    struct sort_item *items = result_set_sort(g, by_score);
    struct buf scored = eval_scratch_buf(g->call);
    struct bytes value;

    for (uint64_t i = 0; i < g->n; i++) {
        if (i + PREFETCH_DISTANCE < g->n) mem_prefetch(items[i + PREFETCH_DISTANCE].at);
        const struct bytes key = result_set_decode_element(items[i].at, &value);
        if (!by_score) {
            write_element(t, key, value);
            continue;
        }
        const struct bytes member = tree_key_member(key);
        scored.len = 0;
        buf_put_u8(&scored, PART_SCORES);
        buf_put(&scored, value.at, value.len);
        buf_put(&scored, member.at, member.len);
        write_element(t, buf_bytes(&scored), BYTES_OF(""));
    }
    buf_free(&scored);
    mem_free(g->encoded.mem, items, g->n * sizeof *items);
}

static bool can_batch_store(const struct result_set *g, enum item_type type)
{
    /* A small hash must receive its fields in insertion order. Each field can have a
     * second element for its TTL. */
    if (type == ITEM_HASH && g->n <= 2 * HASH_ORDER_FIELDS_MAX) return false;
    return g->call->view->allows_batches && type != ITEM_CHUNKED_STRING &&
           g->encoded.len >= BATCH_COLLECTION_BYTES_MIN;
}

static enum error_code check_store_limits(const struct result_set *g, struct bytes key,
                                          enum item_type type)
{
    struct bulk_size size = {.n_effects = g->n, .bytes = g->encoded.len};

    if (g->error != ERROR_NONE) return g->error;
    /* A hash field can have a second element for its TTL. */
    const uint64_t n = type == ITEM_HASH ? g->n / 2 : g->n;
    const enum error_code error = n > 0 && type != ITEM_CHUNKED_STRING
                                      ? eval_check_collection_allowed(g->call, type, n)
                                      : ERROR_NONE;
    if (error != ERROR_NONE) return error;
    if (can_batch_store(g, type)) {
        if (type == ITEM_ZSET) size.bytes *= 2;
        /* A large value ends a batch early, and has its own effect. */
        size.n_effects = 3 * size.bytes / batch_bytes_for_key(key) + 2;
    }
    return bulk_check_limits(g->call, key, size);
}

enum error_code bulk_store(const struct result_set *g, struct bytes key, enum item_type type)
{
    const struct command_call *call = g->call;
    const enum error_code error = check_store_limits(g, key, type);
    struct collection_writer t = {.call = call,
                                  .put = {.kind = EFFECT_PUT, .type = type, .key = key},
                                  .uses_batches = can_batch_store(g, type),
                                  .batch = eval_scratch_buf(call)};
    struct bytes field, value;
    struct item old;

    if (error != ERROR_NONE) return error;
    if (eval_lookup_key(call, key, &old)) eval_delete_key(call, key, old.type);
    t.put.flags = t.uses_batches ? EFFECT_CREATED : elements_creation_flags(call, type);
    if (t.uses_batches && type_has_flag(type, TYPE_HAS_NAMES)) {
        if (type == ITEM_ZSET) write_sorted_elements(&t, g, true);
        write_sorted_elements(&t, g, false);
    } else {
        struct cursor in = cursor_of(buf_bytes(&g->encoded));
        while (get_blob(&in, &field) && get_blob(&in, &value))
            write_element(&t, field, value);
    }
    emit_batch(&t);
    buf_free(&t.batch);
    return ERROR_NONE;
}

/* ---- Copying ---- */

static void gather_elements(struct result_set *g, struct elements *source)
{
    const enum item_type type = source->type;
    struct buf *key = &source->field;
    struct ordered_walk w;
    struct tree_element element;

    ordered_walk_begin(&w, &source->c,
                       IS_MUTANT(g->call->view->mutant, copy_unordered) ? ITEM_NONE : type, 0);
    /* Field TTLs follow the fields in the tree, and are copied too. Expired fields are
     * copied with their TTLs. */
    uint64_t n = collection_count(&source->c, type) + source->c.ttls.count;
    for (; n > 0 && ordered_walk_next(&w, &element); n--) {
        key->len = 0;
        if (element.key.at[0] == PART_SCORES) {
            tree_key_append_field(key, tree_key_member(element.key));
            element.value = (struct bytes){element.key.at + 1, SCORE_BYTES};
        } else if (type == ITEM_LIST) {
            /* In MODE multi, the tree key of a list element includes the id of the write
             * that added the element, so the copy needs new tree keys. They are those of
             * RESTORE and SORT, so that equal lists merge. */
            tree_key_append_list_position(key, LIST_POSITION_INITIAL + source->c.tree.count - n);
        }
        if (!result_set_begin_element(g, key->len > 0 ? buf_bytes(key) : element.key,
                                      element.value.len))
            break;
        elements_read_value(source, &element, &g->encoded);
    }
    ordered_walk_end(&w);
}

bool bulk_gather_elements(struct result_set *g, struct bytes key, enum item_type type)
{
    struct elements source;

    if (!elements_open(&source, g->call, key, type)) return false;
    gather_elements(g, &source);
    elements_close(&source);
    return true;
}

bool bulk_copy_collection(const struct command_call *call, struct bytes from, struct bytes to,
                          enum item_type type)
{
    struct result_set g = result_set_new(call);

    if (!data_type_of(type)->tree.copy(&g, from, type)) return false;
    const enum error_code error = bulk_store(&g, to, type);
    buf_free(&g.encoded);
    return eval_require_ok(call, error);
}
