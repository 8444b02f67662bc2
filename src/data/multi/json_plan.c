/* SPDX-License-Identifier: Apache-2.0 */
/* Plans the writes of cells for an edit of a JSON document. See json_plan.h. */
#include "data/multi/json_plan.h"

#include "base/check.h"
#include "base/hmap.h"
#include "data/json/walk.h"
#include "data/multi/json_align.h"

enum {
    ROOT_GENERATION_STEP_MAX = 1 << 24,
    /* A replacement that would need a longer position writes a new array instead. */
    SHORT_POSITION_MAX = 128,
};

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

/* ---- Array elements ---- */

/* Assigns identities to the elements of one array. The map has each identity that is in use, and
 * for each fingerprint, the number of identities that have been tried. */
static uint64_t next_identity(struct hmap *used, uint64_t fingerprint)
{
    uintptr_t n = (uintptr_t)hmap_find(used, fingerprint);
    uint64_t identity;

    do
        identity = crdt_json_first_identity(fingerprint) + n++;
    while (hmap_put(used, identity, used) != NULL);
    (void)hmap_put(used, fingerprint, (void *)n); /* NOLINT(performance-no-int-to-ptr) */
    return identity;
}

static bool has_identities(const struct planner *p)
{
    return p->options.has_generations && !p->options.is_literal && !p->options.writes_new_root;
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
    struct json_run run;
    struct hmap identities;
};

static bool is_generation_used(const struct planner *p, struct bytes key, enum json_kind kind,
                               uint64_t generation)
{
    const struct json_prefix prefix = json_prefix_of(key, kind, generation);

    return tree_contains(p->stored.tree, json_header_key(&prefix));
}

/* Returns the generation of a new container: `first`, or a higher one if that has a header (D6 in
 * crdt_json.h). Replicas that have the same headers choose the same generation. */
static uint64_t choose_generation(const struct planner *p, struct bytes key, enum json_kind kind,
                                  uint64_t first)
{
    uint64_t used = 0, unused = 1;

    if (p->options.writes_new_root) return first;
    if (!p->options.has_generations || p->options.is_literal || p->options.reuses_generation)
        return 0;
    /* The generations of the root increase, so that one header can stand for all earlier ones. */
    if (key.len == 1)
        first = first % ROOT_GENERATION_STEP_MAX + crdt_json_next_root_generation(p->collection);
    if (!is_generation_used(p, key, kind, first)) return first;
    for (; is_generation_used(p, key, kind, first + unused); unused *= 2)
        used = unused;
    while (unused - used > 1) {
        const uint64_t middle = used + (unused - used) / 2;

        *(is_generation_used(p, key, kind, first + middle) ? &used : &unused) = middle;
    }
    return first + unused;
}

/* Returns a generation that only containers with the same contents share. */
static uint64_t generation_of_contents(const struct planner *p, const struct json_node *node)
{
    return json_is_container(node) ? json_fingerprint(p->input, node, p->mem) >> 24 : 0;
}

static void open_new_container(struct planner *p, struct bytes key, const struct json_node *node,
                               uint64_t generation, struct open_container *out)
{
    const uint64_t length = p->input->ops->length(p->input, node);

    *out = (struct open_container){
        json_prefix_of(key, node->kind, generation), {.start = buf_new(p->mem)}, hmap_new(p->mem)};
    const struct json_gap all = {json_children_start(&out->prefix), BYTES_OF(""), BYTES_OF(""),
                                 p->mem};
    uint64_t next_order = node->kind == JSON_OBJECT ? length : 0;

    if (node->kind == JSON_ARRAY && length > 0 && has_identities(p)) {
        out->run = json_run_begin_stored(all);
        next_order = JSON_ARRAY_STORED;
    } else if (node->kind == JSON_ARRAY && length > 0 && !p->options.is_literal) {
        out->run = json_run_begin(
            all, length, p->options.writes_new_root ? 0 : json_fingerprint(p->input, node, p->mem));
    }
    add_header(p, JSON_WRITE_NEW_HEADER, json_header_key(&out->prefix),
               (struct json_header){next_order, key, generation});
}

/* Sets `key` to the tree key of a new container's child, and returns the child's order number. */
static uint64_t place_child(struct planner *p, struct open_container *parent,
                            const struct json_visit *v, struct buf *key)
{
    key->len = 0;
    if (v->is_member) {
        json_key_append_child(key, &parent->prefix, v->node.name);
        return v->index;
    }
    if (has_identities(p)) {
        const uint64_t fingerprint = json_fingerprint(p->input, &v->node, p->mem);

        json_run_set_stored_key(key, &parent->run, v->index, fingerprint);
        return next_identity(&parent->identities, fingerprint) << 1;
    }
    if (p->options.is_literal)
        json_key_append_index(key, &parent->prefix, v->index);
    else
        json_run_set_key(key, &parent->run, v->index);
    return 0;
}

/* Writes a node of the input and all its descendants. A container gets at least the generation
 * `first_generation`. */
static void write_value(struct planner *p, struct bytes key, const struct json_node *node,
                        uint64_t order, uint64_t first_generation)
{
    struct open_container open[JSON_DEPTH_MAX];
    struct buf child = buf_new(p->mem);
    struct json_walk walk;
    struct json_visit v;

    for (json_walk_start(&walk, p->input, node, p->mem); json_walk_next(&walk, &v);) {
        if (v.is_end) {
            buf_free(&open[v.depth].run.start);
            hmap_free(&open[v.depth].identities);
            continue;
        }
        if (v.depth > 0) order = place_child(p, &open[v.depth - 1], &v, &child);
        const struct bytes own_key = v.depth > 0 ? buf_bytes(&child) : key;
        p->value.len = 0;
        json_node_encode(&p->value, &v.node, order);
        const uint64_t generation = json_is_container(&v.node)
                                        ? choose_generation(p, own_key, v.node.kind,
                                                            v.depth == 0 ? first_generation : 0)
                                        : 0;
        if (generation != 0) buf_put_varint(&p->value, generation);
        add_write(p, JSON_WRITE_NODE, own_key, buf_bytes(&p->value));
        if (json_is_container(&v.node))
            open_new_container(p, own_key, &v.node, generation, &open[v.depth]);
    }
    json_walk_free(&walk);
    buf_free(&child);
}

/* ---- Replacing ---- */

static bool is_same_scalar(const struct json_node *a, const struct json_node *b)
{
    if (a->kind != b->kind) return false;
    if (a->kind == JSON_STRING) return bytes_equal(a->string, b->string);
    return !json_is_number(a) || a->unsigned_integer == b->unsigned_integer;
}

static void overwrite(struct planner *p, const struct json_node *old, const struct json_node *new,
                      uint64_t first_generation)
{
    const struct bytes key = json_node_key(old);
    struct json_key k;

    check(json_key_decode(key, &k));
    write_value(p, key, new, k.kind == JSON_KEY_MEMBER ? json_document_order(&p->stored, key) : 0,
                first_generation);
}

static void replace(struct planner *p, const struct json_node *old, const struct json_node *new)
{
    const struct container_pair pair = {*old, *new};

    if (json_is_container(old) && old->kind == new->kind)
        buf_put(&p->pending, &pair, sizeof pair);
    else if (!is_same_scalar(old, new) || p->options.writes_unchanged)
        overwrite(p, old, new, 0);
}

static void compare_objects(struct planner *p, const struct container_pair *pair)
{
    struct json_source *stored = &p->stored.source;
    const struct json_prefix prefix = json_node_prefix(&pair->old);
    struct json_header header = {0};
    const bool is_found = crdt_json_find_header(p->collection, json_header_key(&prefix), &header);
    struct buf members = buf_new(p->mem), key = buf_new(p->mem);
    uint64_t order = header.next_order;
    struct json_node other;

    stored->ops->members(stored, &pair->old, &members);
    for (size_t at = 0; at < members.len; at += sizeof other) {
        const struct json_node *old = (const void *)(members.at + at);
        if (!p->input->ops->member(p->input, &pair->new, old->name, &other))
            add_write(p, JSON_WRITE_REMOVE, json_node_key(old), BYTES_OF(""));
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
        write_value(p, buf_bytes(&key), new, order++, 0);
    }
    if (is_found && order > header.next_order)
        add_header(p, JSON_WRITE_HEADER, json_header_key(&prefix),
                   (struct json_header){order, json_node_key(&pair->old), header.generation});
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

/* The state of comparing two arrays. The elements before the two indexes are done. */
struct array_comparison {
    const struct container_pair *pair;
    struct array_side old, new;
    size_t old_at, new_at;
    struct bytes last_position; /* That of the previous element of the new array, or empty. */
    struct hmap identities;
    struct hmap added; /* The fingerprints of the new elements that continue no old one. */
};

/* Writes the next new element in the place of the next old one, whose edits must not reach it. */
static void replace_element(struct planner *p, struct array_comparison *c)
{
    const uint64_t identity = next_identity(&c->identities, c->new.prints.at[c->new_at]);
    const struct json_node *old = &c->old.nodes[c->old_at++], *new = &c->new.nodes[c->new_at++];
    const uint64_t order = identity << 1 | (json_is_number(new) ? JSON_ORDER_REPLACEMENT : 0);

    write_value(p, json_node_key(old), new, has_identities(p) ? order : 0,
                generation_of_contents(p, new));
    c->last_position = position_of(json_node_key(old));
}

/* Replaces the elements up to `old_end` with those up to `new_end`. Returns false if the positions
 * would be too long. */
static bool replace_elements(struct planner *p, struct array_comparison *c, size_t old_end,
                             size_t new_end)
{
    const struct json_prefix prefix = json_node_prefix(&c->pair->old);

    while (c->old_at < old_end && c->new_at < new_end)
        replace_element(p, c);
    for (; c->old_at < old_end; c->old_at++)
        add_write(p,
                  hmap_find(&c->added, c->old.prints.at[c->old_at]) != NULL ? JSON_WRITE_MOVE
                                                                            : JSON_WRITE_REMOVE,
                  json_node_key(&c->old.nodes[c->old_at]), BYTES_OF(""));
    if (c->new_at == new_end) return true;
    const struct bytes high = old_end < c->old.prints.n
                                  ? position_of(json_node_key(&c->old.nodes[old_end]))
                                  : BYTES_OF("");
    struct json_run run = json_run_begin_stored(
        (struct json_gap){json_children_start(&prefix), c->last_position, high, p->mem});
    const bool fits = run.start.len + JSON_POSITION_SUFFIX_MAX <=
                      (p->options.has_generations ? SHORT_POSITION_MAX : JSON_POSITION_MAX);
    struct buf key = buf_new(p->mem);

    for (size_t i = 0; fits && c->new_at < new_end; i++, c->new_at++) {
        const uint64_t fingerprint = c->new.prints.at[c->new_at];

        json_run_set_stored_key(&key, &run, i, fingerprint);
        write_value(p, buf_bytes(&key), &c->new.nodes[c->new_at],
                    has_identities(p) ? next_identity(&c->identities, fingerprint) << 1 : 0, 0);
    }
    buf_free(&key);
    buf_free(&run.start);
    return fits;
}

/* Prepares the changes of an array that keeps some elements. The header is written first, so that a
 * receiving replica can still read its own array (shard/multi/site_json_arrays.c). */
static void begin_changes(struct planner *p, struct array_comparison *c, const size_t *matches)
{
    const struct json_prefix prefix = json_node_prefix(&c->pair->old);
    size_t n_kept = 0;

    for (size_t i = 0; i < c->new.prints.n; i++)
        if (matches[i] != JSON_NO_MATCH)
            n_kept++;
        else
            (void)hmap_put(&c->added, c->new.prints.at[i], c);
    for (size_t i = 0; i < c->new.prints.n && n_kept < c->new.prints.n; i++) {
        if (matches[i] == JSON_NO_MATCH) continue;
        const struct bytes key = json_node_key(&c->old.nodes[matches[i]]);

        (void)hmap_put(&c->identities, json_document_order(&p->stored, key) >> 1, c);
    }
    if (n_kept < c->new.prints.n || n_kept < c->old.prints.n)
        add_write(p, JSON_WRITE_ARRAY_HEADER, json_header_key(&prefix), BYTES_OF(""));
}

/* Returns whether the new array has nothing in common with the old one, and is not just the same
 * number of changed containers. */
static bool is_other_array(const struct array_comparison *c, const size_t *matches)
{
    bool has_same_shape = c->old.prints.n == c->new.prints.n;

    for (size_t i = 0; i < c->new.prints.n; i++) {
        if (matches[i] != JSON_NO_MATCH) return false;
        has_same_shape = has_same_shape && json_is_container(&c->old.nodes[i]) &&
                         json_is_container(&c->new.nodes[i]);
    }
    return !has_same_shape && c->old.prints.n > 0 && c->new.prints.n > 0;
}

static void compare_arrays(struct planner *p, const struct container_pair *pair)
{
    struct array_comparison c = {.pair = pair,
                                 .old = read_array(p, &p->stored.source, &pair->old),
                                 .new = read_array(p, p->input, &pair->new),
                                 .last_position = BYTES_OF(""),
                                 .identities = hmap_new(p->mem),
                                 .added = hmap_new(p->mem)};
    const size_t n = c.new.prints.n, out_len = p->out->len, pending_len = p->pending.len;
    size_t *matches = mem_alloc(p->mem, n * sizeof *matches);

    json_align(c.old.prints, c.new.prints, matches, p->mem);
    bool keeps_array = !p->options.has_generations || !is_other_array(&c, matches);
    if (keeps_array && has_identities(p)) begin_changes(p, &c, matches);
    for (size_t i = 0; i < n && keeps_array; i++) {
        if (matches[i] == JSON_NO_MATCH) continue;
        keeps_array = replace_elements(p, &c, matches[i], i);
        c.last_position = position_of(json_node_key(&c.old.nodes[c.old_at]));
        /* Equal fingerprints do not prove that the elements are equal. */
        replace(p, &c.old.nodes[c.old_at++], &c.new.nodes[c.new_at++]);
    }
    if (!keeps_array || !replace_elements(p, &c, c.old.prints.n, n)) {
        p->out->len = out_len;
        p->pending.len = pending_len;
        overwrite(p, &pair->old, &pair->new, generation_of_contents(p, &pair->new));
    }
    mem_free(p->mem, matches, n * sizeof *matches);
    hmap_free(&c.identities);
    hmap_free(&c.added);
    free_array(p, &c.old);
    free_array(p, &c.new);
}

/* ---- Edits ---- */

static void plan_new_node(struct planner *p, const struct json_key *key, struct bytes tree_key,
                          const struct json_node *new)
{
    struct json_header header = {0};

    if (key->kind == JSON_KEY_MEMBER && crdt_json_find_header(p->collection, key->header, &header))
        add_header(
            p, JSON_WRITE_HEADER, key->header,
            (struct json_header){header.next_order + 1, header.container_key, header.generation});
    write_value(p, tree_key, new, header.next_order, 0);
}

/* A scalar that the edit names is written even if it is unchanged. That resolves its concurrent
 * values. */
static void plan_set(struct planner *p, const struct json_key *key, const struct json_edit *edit,
                     const struct json_node *new)
{
    const struct bytes tree_key = edit->tree_key;
    struct container_pair pair;
    struct json_node old;

    if (p->options.writes_new_root)
        write_value(p, tree_key, new, JSON_ORDER_WHOLE, p->options.seed >> 2 | 1);
    else if (!json_document_find(&p->stored, tree_key, &old))
        plan_new_node(p, key, tree_key, new);
    else if (!json_is_container(new) || p->options.is_literal)
        overwrite(p, &old, new, 0);
    else if (key->kind == JSON_KEY_ELEMENT && p->options.has_generations &&
             json_fingerprint(&p->stored.source, &old, p->mem) !=
                 json_fingerprint(p->input, new, p->mem))
        overwrite(p, &old, new, generation_of_contents(p, new));
    else
        replace(p, &old, new);
    if (p->pending.len > 0) add_write(p, JSON_WRITE_KEEP, tree_key, BYTES_OF(""));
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
    struct buf low = buf_new(p->mem), high = buf_new(p->mem), new_key = buf_new(p->mem);
    struct json_node node;

    find_neighbour(p, edit->tree_key, children_start, tree_prev, &low);
    find_neighbour(p, edit->tree_key, children_start, tree_next, &high);
    const struct json_gap gap = {children_start, buf_bytes(&low), buf_bytes(&high), p->mem};
    const uint64_t seed = p->options.shares_positions ? 0 : p->options.seed;
    struct json_run run = p->options.has_generations && low.len > 0 && high.len > 0
                              ? json_run_begin_nested(gap, edit->count, seed,
                                                      (uint16_t)(p->options.writer >> 32))
                              : json_run_begin(gap, edit->count, seed);
    for (uint64_t i = 0; i < edit->count; i++) {
        json_run_set_key(&new_key, &run, i);
        p->input->ops->elements(p->input, elements, i, 1, &node);
        write_value(p, buf_bytes(&new_key), &node, 0, 0);
    }
    buf_free(&new_key);
    buf_free(&run.start);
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
        write_value(p, buf_bytes(&key), &node, 0, 0);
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
            plan_set(&p, &key, edit, &input.root);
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
