/* SPDX-License-Identifier: Apache-2.0 */
/* Plans the writes of cells for an edit of a JSON document. See json_plan.h. */
#include "data/multi/json_plan.h"

#include "base/check.h"
#include "base/hash.h"
#include "data/json/walk.h"
#include "data/multi/json_align.h"
#include "data/multi/list_position.h"

enum { POSITION_ID_BYTES = 6 };

struct planner {
    const struct crdt_collection *collection;
    struct json_plan_options options;
    struct mem *mem;
    struct json_document stored;
    struct json_source *input; /* The edit's new value. */
    struct buf *out;
    struct buf pending; /* An array of struct container_pair that must still be compared. */
    struct buf value;
};

/* A stored container, and the container of the same kind that replaces it. */
struct container_pair {
    struct json_node old, new;
};

/* ---- The plan ---- */

static void add_write(struct planner *p, enum json_write_kind kind, struct bytes key,
                      struct bytes value)
{
    buf_put_u8(p->out, (uint8_t)kind);
    buf_put_blob(p->out, key);
    buf_put_blob(p->out, value);
}

bool json_plan_next(struct cursor *in, struct json_write *out)
{
    uint8_t kind;

    if (!get_u8(in, &kind)) return false;
    out->kind = (enum json_write_kind)kind;
    check(get_blob(in, &out->key) && get_blob(in, &out->value));
    return true;
}

static void add_header(struct planner *p, enum json_write_kind kind, struct bytes key,
                       struct json_header header)
{
    p->value.len = 0;
    json_header_encode(&p->value, header);
    add_write(p, kind, key, buf_bytes(&p->value));
}

static void remove_node(struct planner *p, const struct json_node *old)
{
    add_write(p, JSON_WRITE_REMOVE, json_node_key(old), BYTES_OF(""));
}

/* ---- Positions ---- */

/* The tree keys of `count` adjacent new elements. */
struct element_run {
    struct buf start; /* The bytes before the index. */
    uint32_t index_bytes;
};

/* Starts a run between two positions. An empty position stands for an end of the array. */
static struct element_run begin_run(struct planner *p, struct bytes children_start,
                                    struct bytes low, struct bytes high, uint64_t count)
{
    struct buf from = buf_new(p->mem), to = from, between = from;
    struct element_run run = {from, 1};
    uint8_t id[sizeof p->options.seed];

    /* The extra first byte gives the ends of the array a position. */
    buf_put_u8(&from, 0);
    buf_put(&from, low.at, low.len);
    buf_put_u8(&to, high.len == 0);
    buf_put(&to, high.at, high.len);
    list_position_between(buf_bytes(&from), buf_bytes(&to), &between);
    store_u64le(id, hash64_seed(children_start, p->options.seed++));
    id[0] |= 1; /* A position must not end with zeros only, or nothing would sort before it. */
    buf_put(&run.start, children_start.at, children_start.len);
    buf_put(&run.start, between.at + 1, between.len - 1);
    buf_put(&run.start, id, POSITION_ID_BYTES);
    while (run.index_bytes < sizeof count && (count - 1) >> 8 * run.index_bytes > 0)
        run.index_bytes++;
    buf_free(&from);
    buf_free(&to);
    buf_free(&between);
    return run;
}

static void set_run_key(struct buf *key, const struct element_run *run, uint64_t index)
{
    uint8_t bytes[sizeof index];

    store_u64be(bytes, index);
    key->len = 0;
    buf_put(key, run->start.at, run->start.len);
    buf_put(key, bytes + sizeof bytes - run->index_bytes, run->index_bytes);
}

static struct bytes position_of(struct bytes key)
{
    struct json_key k;

    check(json_key_decode(key, &k));
    return k.step;
}

/* ---- New values ---- */

struct open_container {
    struct json_prefix prefix;
    struct element_run run;
};

static void open_new_container(struct planner *p, struct bytes key, const struct json_node *node,
                               struct open_container *out)
{
    const uint64_t length = p->input->ops->length(p->input, node);

    *out = (struct open_container){json_prefix_of(key, node->kind), {buf_new(p->mem), 0}};
    add_header(p, JSON_WRITE_NEW_HEADER, json_header_key(&out->prefix),
               (struct json_header){node->kind == JSON_OBJECT ? length : 0, key});
    if (node->kind == JSON_ARRAY && length > 0 && !p->options.is_literal)
        out->run = begin_run(p, json_children_start(&out->prefix), BYTES_OF(""), BYTES_OF(""),
                             length);
}

/* Writes a node of the input and all its descendants. */
static void write_value(struct planner *p, struct bytes key, const struct json_node *node,
                        uint64_t order)
{
    struct open_container open[JSON_DEPTH_MAX];
    struct buf child = buf_new(p->mem);
    struct json_walk walk;
    struct json_visit v;

    for (json_walk_start(&walk, p->input, node, p->mem); json_walk_next(&walk, &v);) {
        if (v.is_end) {
            buf_free(&open[v.depth].run.start);
            continue;
        }
        child.len = p->value.len = 0;
        if (v.is_member)
            json_key_append_child(&child, &open[v.depth - 1].prefix, v.node.name);
        else if (v.depth > 0 && p->options.is_literal)
            json_key_append_index(&child, &open[v.depth - 1].prefix, v.index);
        else if (v.depth > 0)
            set_run_key(&child, &open[v.depth - 1].run, v.index);
        const struct bytes own_key = v.depth > 0 ? buf_bytes(&child) : key;
        json_node_encode(&p->value, &v.node, v.depth == 0 ? order : v.is_member ? v.index : 0);
        add_write(p, JSON_WRITE_NODE, own_key, buf_bytes(&p->value));
        if (json_is_container(&v.node)) open_new_container(p, own_key, &v.node, &open[v.depth]);
    }
    json_walk_free(&walk);
    buf_free(&child);
}

/* Writes `count` elements of the input's `array`, from index `first` on, and frees the run. */
static void write_run(struct planner *p, struct element_run *run, const struct json_node *array,
                      uint64_t first, uint64_t count)
{
    struct buf key = buf_new(p->mem);
    struct json_node node;

    for (uint64_t i = 0; i < count; i++) {
        set_run_key(&key, run, i);
        p->input->ops->elements(p->input, array, first + i, 1, &node);
        write_value(p, buf_bytes(&key), &node, 0);
    }
    buf_free(&key);
    buf_free(&run->start);
}

/* ---- Replacing ---- */

static bool is_same_scalar(const struct json_node *a, const struct json_node *b)
{
    if (a->kind != b->kind) return false;
    if (a->kind == JSON_STRING) return bytes_equal(a->string, b->string);
    return !json_is_number(a) || a->unsigned_integer == b->unsigned_integer;
}

static void overwrite(struct planner *p, const struct json_node *old, const struct json_node *new)
{
    write_value(p, json_node_key(old), new, json_document_order(&p->stored, json_node_key(old)));
}

static void replace(struct planner *p, const struct json_node *old, const struct json_node *new)
{
    const struct container_pair pair = {*old, *new};

    if (json_is_container(old) && old->kind == new->kind)
        buf_put(&p->pending, &pair, sizeof pair);
    else if (!is_same_scalar(old, new) || p->options.writes_unchanged)
        overwrite(p, old, new);
}

static uint64_t next_order_number(const struct planner *p, struct bytes header_key)
{
    struct json_header header;

    return crdt_json_find_header(p->collection, header_key, &header) ? header.next_order : 0;
}

static void compare_objects(struct planner *p, const struct container_pair *pair)
{
    struct json_source *stored = &p->stored.source;
    const struct json_prefix prefix = json_node_prefix(&pair->old);
    const uint64_t first_order = next_order_number(p, json_header_key(&prefix));
    struct buf members = buf_new(p->mem), key = buf_new(p->mem);
    uint64_t order = first_order;
    struct json_node other;

    stored->ops->members(stored, &pair->old, &members);
    for (size_t at = 0; at < members.len; at += sizeof other) {
        const struct json_node *old = (const void *)(members.at + at);
        if (!p->input->ops->member(p->input, &pair->new, old->name, &other)) remove_node(p, old);
    }
    members.len = 0;
    p->input->ops->members(p->input, &pair->new, &members);
    for (size_t at = 0; at < members.len; at += sizeof other) {
        const struct json_node *new = (const void *)(members.at + at);

        if (stored->ops->member(stored, &pair->old, new->name, &other)) {
            replace(p, &other, new);
            continue;
        }
        key.len = 0;
        json_key_append_child(&key, &prefix, new->name);
        write_value(p, buf_bytes(&key), new, order++);
    }
    if (order > first_order)
        add_header(p, JSON_WRITE_HEADER, json_header_key(&prefix),
                   (struct json_header){order, json_node_key(&pair->old)});
    buf_free(&members);
    buf_free(&key);
}

struct array_side {
    struct json_node *nodes;
    struct json_fingerprints prints;
};

static struct array_side read_array(struct planner *p, struct json_source *source,
                                    const struct json_node *array)
{
    const size_t n = source->ops->length(source, array);
    const struct array_side side = {mem_alloc(p->mem, n * sizeof *side.nodes),
                                    {mem_alloc(p->mem, n * sizeof *side.prints.at), n}};

    if (n > 0) source->ops->elements(source, array, 0, n, side.nodes);
    for (size_t i = 0; i < n; i++)
        side.prints.at[i] = json_fingerprint(source, &side.nodes[i], p->mem);
    return side;
}

static void free_array(struct planner *p, const struct array_side *side)
{
    mem_free(p->mem, side->nodes, side->prints.n * sizeof *side->nodes);
    mem_free(p->mem, side->prints.at, side->prints.n * sizeof *side->prints.at);
}

/* Inserts the unmatched elements of the input from index `first` on, after the position `low`.
 * Returns the index after them. If their positions would be too long, the next matched element is
 * inserted again too, until there is enough space. */
static size_t insert_unmatched(struct planner *p, const struct container_pair *pair,
                               const struct array_side *old, struct bytes low, size_t *matches,
                               size_t first, size_t n)
{
    const struct json_prefix prefix = json_node_prefix(&pair->old);

    for (size_t end = first;; matches[end] = JSON_NO_MATCH) {
        while (end < n && matches[end] == JSON_NO_MATCH)
            end++;
        const struct bytes high = end < n ? position_of(json_node_key(&old->nodes[matches[end]]))
                                          : BYTES_OF("");
        struct element_run run = begin_run(p, json_children_start(&prefix), low, high, end - first);

        if (run.start.len + run.index_bytes <= JSON_POSITION_MAX || end == n) {
            write_run(p, &run, &pair->new, first, end - first);
            return end;
        }
        buf_free(&run.start);
    }
}

static void compare_arrays(struct planner *p, const struct container_pair *pair)
{
    const struct array_side old = read_array(p, &p->stored.source, &pair->old);
    const struct array_side new = read_array(p, p->input, &pair->new);
    const size_t n = new.prints.n;
    size_t *matches = mem_alloc(p->mem, n * sizeof *matches), next_old = 0;
    struct bytes low = BYTES_OF("");

    json_align(old.prints, new.prints, matches, p->mem);
    for (size_t i = 0; i < n; i++) {
        if (matches[i] == JSON_NO_MATCH) i = insert_unmatched(p, pair, &old, low, matches, i, n);
        if (i == n) break;
        while (next_old < matches[i])
            remove_node(p, &old.nodes[next_old++]);
        low = position_of(json_node_key(&old.nodes[next_old]));
        replace(p, &old.nodes[next_old++], &new.nodes[i]);
    }
    while (next_old < old.prints.n)
        remove_node(p, &old.nodes[next_old++]);
    mem_free(p->mem, matches, n * sizeof *matches);
    free_array(p, &old);
    free_array(p, &new);
}

/* ---- Edits ---- */

static void plan_new_node(struct planner *p, const struct json_key *key, struct bytes tree_key,
                          const struct json_node *new)
{
    struct json_header header = {0};

    if (key->kind == JSON_KEY_MEMBER && crdt_json_find_header(p->collection, key->header, &header))
        add_header(p, JSON_WRITE_HEADER, key->header,
                   (struct json_header){header.next_order + 1, header.container_key});
    write_value(p, tree_key, new, header.next_order);
}

/* A scalar that the edit names is written even if it is unchanged. That resolves its concurrent
 * values. */
static void plan_set(struct planner *p, const struct json_key *key, struct bytes tree_key,
                     const struct json_node *new)
{
    struct container_pair pair;
    struct json_node old;

    if (!json_document_find(&p->stored, tree_key, &old))
        plan_new_node(p, key, tree_key, new);
    else if (!json_is_container(new) || p->options.is_literal)
        overwrite(p, &old, new);
    else
        replace(p, &old, new);
    while (p->pending.len > 0) {
        p->pending.len -= sizeof pair;
        memcpy(&pair, p->pending.at + p->pending.len, sizeof pair);
        (pair.old.kind == JSON_OBJECT ? compare_objects : compare_arrays)(p, &pair);
    }
}

/* Sets `out` to the position of the element next to the new element `key`, if there is one. */
static void find_neighbour(const struct planner *p, struct bytes key, struct bytes children_start,
                           bool (*step)(struct tree_iter *, struct tree_element *), struct buf *out)
{
    struct tree_element e;
    struct tree_iter w;

    tree_seek(&w, p->stored.tree, key);
    if (step(&w, &e) && e.key.len > children_start.len &&
        memcmp(e.key.at, children_start.at, children_start.len) == 0)
        buf_put(out, e.key.at + children_start.len, e.key.len - children_start.len);
    tree_iter_close(&w);
}

static void plan_insert(struct planner *p, const struct json_key *key, const struct json_edit *edit,
                        const struct json_node *elements)
{
    const struct bytes children_start = {key->header.at, key->header.len + 1};
    struct buf low = buf_new(p->mem), high = buf_new(p->mem);

    find_neighbour(p, edit->tree_key, children_start, tree_prev, &low);
    find_neighbour(p, edit->tree_key, children_start, tree_next, &high);
    struct element_run run = begin_run(p, children_start, buf_bytes(&low), buf_bytes(&high),
                                       edit->count);
    write_run(p, &run, elements, 0, edit->count);
    buf_free(&low);
    buf_free(&high);
}

static void plan_literal_insert(struct planner *p, const struct json_edit *edit,
                                const struct json_node *elements)
{
    struct buf key = buf_new(p->mem);
    struct json_node node;

    buf_put(&key, edit->tree_key.at, edit->tree_key.len);
    for (uint64_t i = 0; i < edit->count; i++) {
        if (i > 0) {
            uint8_t *counter = key.at + key.len - sizeof i;
            store_u64be(counter, load_u64be(counter) + 1);
        }
        p->input->ops->elements(p->input, elements, i, 1, &node);
        write_value(p, buf_bytes(&key), &node, 0);
    }
    buf_free(&key);
}

static void plan_removal(struct planner *p, const struct json_key *key,
                         const struct json_edit *edit)
{
    struct tree_element e;
    struct tree_iter w;

    tree_seek(&w, p->stored.tree, edit->tree_key);
    for (uint64_t i = 0; i < edit->count && tree_next(&w, &e); i++) {
        if (i == 0 ? !bytes_equal(e.key, edit->tree_key)
                   : e.key.len <= key->header.len ||
                         memcmp(e.key.at, key->header.at, key->header.len) != 0)
            break;
        add_write(p, JSON_WRITE_REMOVE, e.key, BYTES_OF(""));
    }
    tree_iter_close(&w);
}

void json_plan_edit(const struct crdt_collection *b, const struct json_edit *edit,
                    struct json_plan_options options, struct buf *out)
{
    struct planner p = {.collection = b, .options = options, .mem = b->mem, .out = out};
    struct json_value input;
    struct json_key key;

    p.pending = p.value = buf_new(b->mem);
    check(json_key_decode(edit->tree_key, &key));
    crdt_json_open(&p.stored, b);
    if (edit->kind == JSON_EDIT_REMOVE) {
        plan_removal(&p, &key, edit);
    } else {
        check(json_edit_parse(edit, &input, b->mem));
        p.input = &input.source;
        if (edit->kind == JSON_EDIT_SET)
            plan_set(&p, &key, edit->tree_key, &input.root);
        else if (options.is_literal)
            plan_literal_insert(&p, edit, &input.root);
        else
            plan_insert(&p, &key, edit, &input.root);
        json_value_free(&input);
    }
    json_document_close(&p.stored);
    buf_free(&p.pending);
    buf_free(&p.value);
}
