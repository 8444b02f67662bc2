/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the source operations for a stored document. See document.h. */
#include "data/json/stored/document.h"

#include "base/check.h"
#include "base/coroutine.h"
#include "base/sort.h"
#include "data/json/path/path.h"

enum { BLOCK_BYTES = 8 << 10, UNCHECKED_BYTES = 1 << 20 };
enum { MEMBER_WORK = 4 }; /* In the units of base/coroutine.h. */

static_assert(sizeof(struct json_prefix) <= sizeof((struct json_node){0}).container,
              "a node holds the prefix of its container");

/* ---- Memory ---- */

/* Returns whether the document may allocate `bytes` more. Small reads always succeed. */
static bool may_allocate(struct json_document *d, size_t bytes)
{
    if (d->blocks.len / sizeof(struct buf) * BLOCK_BYTES + bytes > UNCHECKED_BYTES &&
        !d->ignores_memory_limit && !mem_has_space(d->mem, bytes))
        d->is_out_of_memory = true;
    return !d->is_out_of_memory;
}

static NOT_INLINED bool add_block(struct json_document *d, size_t len)
{
    struct buf block = buf_new(d->mem);

    if (!may_allocate(d, len)) return false;
    d->free_bytes = len < BLOCK_BYTES ? BLOCK_BYTES : len;
    d->free_at = buf_extend(&block, d->free_bytes);
    buf_put(&d->blocks, &block, sizeof block);
    return true;
}

/* Returns a copy of `a` followed by `b` that is valid until the document is closed, or empty bytes
 * at the memory limit. */
static struct bytes keep(struct json_document *d, struct bytes a, struct bytes b)
{
    const size_t len = a.len + b.len;

    if (UNLIKELY(len > d->free_bytes) && !add_block(d, len)) return BYTES_OF("");
    uint8_t *at = d->free_at;
    if (a.len > 0) memcpy(at, a.at, a.len);
    if (b.len > 0) memcpy(at + a.len, b.at, b.len);
    d->free_at += len;
    d->free_bytes -= len;
    return (struct bytes){at, len};
}

/* Loads a large value, at most once. Returns empty bytes at the memory limit. */
static NOT_INLINED struct bytes load_large_value(struct json_document *d,
                                                 const struct tree_element *element)
{
    const uint8_t *at = hmap_find(&d->loaded, element->external_page);
    struct buf block = buf_new(d->mem);

    if (at != NULL) return (struct bytes){at, element->value.len};
    if (!may_allocate(d, element->value.len)) return BYTES_OF("");
    buf_reserve(&block, element->value.len);
    d->load_value(d->ctx, element, &block);
    buf_put(&d->blocks, &block, sizeof block);
    (void)hmap_put(&d->loaded, element->external_page, block.at);
    return buf_bytes(&block);
}

static struct bytes value_of(struct json_document *d, const struct tree_element *element)
{
    return LIKELY(element->value.at != NULL) || element->value.len == 0
               ? element->value
               : load_large_value(d, element);
}

/* ---- Nodes ---- */

struct json_prefix json_node_prefix(const struct json_node *container)
{
    struct json_prefix p;

    memcpy(&p, container->container, sizeof p);
    return p;
}

/* Fills in the kind and the content of a node, and returns its order number. */
static uint64_t decode_node(struct json_document *d, struct bytes key,
                            const struct tree_element *element, struct json_node *out)
{
    uint64_t order = 0;

    d->n_reads++;
    if (UNLIKELY(!json_node_decode(value_of(d, element), out, &order))) out->kind = JSON_NULL;
    if (!json_is_container(out)) return order;
    if (UNLIKELY(json_key_depth(key) == JSON_DEPTH_MAX)) {
        out->kind = JSON_NULL;
        return order;
    }
    const struct json_prefix p = json_prefix_of(key, out->kind, out->unsigned_integer);
    memcpy(out->container, &p, sizeof p);
    return order;
}

bool json_document_find(struct json_document *d, struct bytes key, struct json_node *out)
{
    struct tree_element element;

    if (!tree_find(d->tree, key, &element)) return false;
    (void)decode_node(d, key, &element, out);
    out->name = (struct bytes){NULL, 0};
    out->handle.bytes = key;
    return true;
}

uint64_t json_document_order(struct json_document *d, struct bytes key)
{
    struct tree_element element;
    struct json_node node;

    return tree_find(d->tree, key, &element) ? decode_node(d, key, &element, &node) : 0;
}

/* ---- Source operations ---- */

static struct json_document *document_of(struct json_source *source)
{
    return (struct json_document *)source;
}

static uint64_t count_children(struct json_source *source, const struct json_node *container)
{
    const struct tree *t = document_of(source)->tree;
    const struct json_prefix p = json_node_prefix(container);
    struct json_prefix end;

    return tree_rank(t, json_children_end(&p, &end)) - tree_rank(t, json_children_start(&p));
}

static bool find_member(struct json_source *source, const struct json_node *object,
                        struct bytes name, struct json_node *out)
{
    struct json_document *d = document_of(source);
    const struct json_prefix p = json_node_prefix(object);
    const struct bytes key = keep(d, json_children_start(&p), name);

    if (UNLIKELY(key.len == 0)) return false;
    if (!json_document_find(d, key, out)) {
        d->free_at -= key.len;
        d->free_bytes += key.len;
        return false;
    }
    out->name = (struct bytes){key.at + key.len - name.len, name.len};
    return true;
}

/* Reorders `n` members by their order numbers. The members are in the order of their names. */
static void sort_members(struct json_document *d, struct json_node *members, const uint64_t *orders,
                         size_t n)
{
    struct sort_item *items = mem_alloc(d->mem, n * sizeof *items);

    for (size_t i = 0; i < n; i++) {
        coroutine_charge(d->mem, 1);
        items[i] = (struct sort_item){orders[i], &members[i]};
    }
    sort_items(items, n, NULL, d->mem);
    /* Follow each cycle of the permutation. A member that is in its place has no item. */
    for (size_t first = 0; first < n; first++) {
        const struct json_node displaced = members[first];

        coroutine_charge(d->mem, 1);
        for (size_t to = first; items[to].at != NULL;) {
            const size_t from = (size_t)((const struct json_node *)items[to].at - members);

            coroutine_charge(d->mem, MEMBER_WORK);
            members[to] = from == first ? displaced : members[from];
            items[to].at = NULL;
            to = from;
        }
    }
    mem_free(d->mem, items, n * sizeof *items);
}

static void read_members(struct json_source *source, const struct json_node *object,
                         struct buf *out)
{
    struct json_document *d = document_of(source);
    const struct json_prefix p = json_node_prefix(object);
    const struct bytes start = json_children_start(&p);
    const size_t first = out->len;
    struct buf orders = buf_new(d->mem);
    struct tree_element e;
    struct tree_iter w;
    uint64_t previous = 0;
    bool is_sorted = true;

    tree_seek(&w, d->tree, start);
    while (tree_next(&w, &e) && e.key.len >= start.len &&
           memcmp(e.key.at, start.at, start.len) == 0) {
        struct json_node *node = (void *)buf_extend(out, sizeof *node);
        const uint64_t order = decode_node(d, e.key, &e, node);
        const struct bytes key = keep(d, e.key, BYTES_OF(""));

        coroutine_charge(d->mem, MEMBER_WORK);
        node->handle.bytes = key;
        node->name = key.len > 0 ? (struct bytes){key.at + start.len, key.len - start.len} : key;
        is_sorted &= order >= previous;
        previous = order;
        memcpy(buf_extend(&orders, sizeof order), &order, sizeof order);
    }
    tree_iter_close(&w);
    if (!is_sorted)
        sort_members(d, (void *)(out->at + first), (void *)orders.at, orders.len / sizeof previous);
    buf_free(&orders);
}

static void read_elements(struct json_source *source, const struct json_node *array, uint64_t first,
                          size_t count, struct json_node *out)
{
    struct json_document *d = document_of(source);
    const struct json_prefix p = json_node_prefix(array);
    struct tree_element e;
    struct tree_iter w;

    if (first == 0)
        tree_seek(&w, d->tree, json_children_start(&p));
    else
        tree_seek_rank(&w, d->tree, tree_rank(d->tree, json_children_start(&p)) + first);
    for (size_t i = 0; i < count; i++) {
        check(tree_next(&w, &e));
        (void)decode_node(d, e.key, &e, &out[i]);
        out[i].name = (struct bytes){NULL, 0};
        out[i].handle.bytes = d->omits_keys ? BYTES_OF("") : keep(d, e.key, BYTES_OF(""));
    }
    tree_iter_close(&w);
}

void json_document_open(struct json_document *d, const struct tree *tree, json_load_fn *load_value,
                        void *ctx, struct mem *mem)
{
    static const struct json_source_ops ops = {count_children, find_member, read_members,
                                               read_elements};
    static const uint8_t root_key[] = {PART_JSON};
    const struct bytes key = {root_key, sizeof root_key};

    d->source.ops = &ops;
    d->tree = tree;
    d->omits_keys = d->is_out_of_memory = d->ignores_memory_limit = false;
    d->n_reads = 0;
    d->load_value = load_value;
    d->ctx = ctx;
    d->mem = mem;
    d->free_at = d->first_block;
    d->free_bytes = sizeof d->first_block;
    d->blocks = buf_new(mem);
    d->loaded = hmap_new(mem);
    if (!json_document_find(d, key, &d->root))
        d->root = (struct json_node){.kind = JSON_NULL, .handle.bytes = key};
}

void json_document_close(struct json_document *d)
{
    if (d->blocks.len == 0) return;
    for (size_t at = 0; at < d->blocks.len; at += sizeof(struct buf))
        buf_free((void *)(d->blocks.at + at));
    buf_free(&d->blocks);
    hmap_free(&d->loaded);
}

/* ---- Paths ---- */

bool json_document_put_path(struct json_document *d, struct bytes key, struct buf *out)
{
    struct json_step steps[JSON_DEPTH_MAX];
    uint32_t n = 0;

    while (key.len > 1) {
        struct json_key k;
        struct json_header header;
        struct tree_element element;

        if (!json_key_decode(key, &k)) return false;
        struct json_step *step = &steps[n++];
        *step = (struct json_step){.is_name = k.kind == JSON_KEY_MEMBER, .name = k.step};
        if (!step->is_name)
            step->index = (int64_t)(tree_rank(d->tree, key) -
                                    tree_rank(d->tree, (struct bytes){key.at, k.header.len + 1}));
        if (k.depth == 1) break;
        if (!tree_find(d->tree, k.header, &element) ||
            !json_header_decode(value_of(d, &element), &header) ||
            json_key_depth(header.container_key) != k.depth - 1)
            return false;
        key = header.container_key;
    }
    buf_put_u8(out, '$');
    while (n > 0)
        json_put_step(out, &steps[--n]);
    return true;
}
