/* SPDX-License-Identifier: Apache-2.0 */
/* Records the conflicts of a JSON document for CONFLICTS. A record has the node's path, and its
 * values are JSON texts. */
#include "crdt/renewal.h"
#include "data/json/path/path.h"
#include "data/number.h"
#include "shard/multi/site_json.h"

/* One step of a node's path, from a container to its child. */
struct path_step {
    struct bytes key; /* The tree key of the child. */
    struct json_key parts;
};

/* Collects the steps from the node `key` up to the root. Returns false if a header is missing. */
static bool collect_steps(const struct crdt_collection *b, struct bytes key,
                          struct path_step steps[JSON_DEPTH_MAX], uint32_t *n)
{
    struct json_header header;

    for (*n = 0; key.len > 1; key = header.container_key) {
        struct path_step *step = &steps[(*n)++];

        step->key = key;
        if (!json_key_decode(key, &step->parts)) return false;
        if (step->parts.depth == 1) break;
        if (!crdt_json_find_header(b, step->parts.header, &header) ||
            json_key_depth(header.container_key) != step->parts.depth - 1)
            return false;
    }
    return true;
}

static int64_t index_of(const struct tree *t, const struct path_step *element)
{
    const struct bytes children_start = {element->key.at, element->parts.header.len + 1};

    return (int64_t)(tree_rank(t, element->key) - tree_rank(t, children_start));
}

static bool has_value(const struct cell *c)
{
    const struct value_version *v = reg_visible_version(&c->reg, CRDT_COLLECTION_NOW_MS);

    return v != NULL && v->value.len > 0;
}

/* Appends the path of a node. An array element that is no longer in the document has no index, and
 * is written as "[*]", because any number would name another element. If a bulk write has removed
 * the headers above the node, the path matches the node's name at any depth. */
static void put_path(const struct site_named_cell *at, bool exists, struct buf *out)
{
    const struct tree *t = crdt_json_tree(at->collection);
    struct path_step steps[JSON_DEPTH_MAX];
    struct bytes container_key;
    bool is_reachable = true;
    uint32_t n;

    if (!collect_steps(at->collection, at->name.field, steps, &n)) {
        crdt_json_put_short_path(out, at->name.field);
        return;
    }
    buf_put_u8(out, '$');
    while (n-- > 0) {
        const struct path_step *step = &steps[n];

        is_reachable = is_reachable &&
                       crdt_json_is_attached(at->collection, step->parts.header, &container_key) &&
                       (n == 0 ? exists
                               : crdt_json_is_attached(at->collection, steps[n - 1].parts.header,
                                                       &container_key));
        if (step->parts.kind == JSON_KEY_MEMBER)
            json_put_step(out, &(struct json_step){.is_name = true, .name = step->parts.step});
        else if (is_reachable)
            json_put_step(out, &(struct json_step){.index = index_of(t, step)});
        else
            buf_put(out, "[*]", 3);
    }
}

/* A cell that is read while site->element holds the cell of the conflict. */
struct other_cell {
    struct cell cell;
    struct buf scratch;
};

static void load_other_cell(struct shard *s, struct crdt_collection *b, struct bytes key,
                            struct other_cell *out)
{
    *out = (struct other_cell){cell_new(s->config.mem, false), buf_new(s->config.mem)};
    crdt_json_load_cell(b, key, causal_writers(s->site->causal), &out->scratch, &out->cell);
}

static void free_other_cell(struct other_cell *c)
{
    cell_free(&c->cell);
    buf_free(&c->scratch);
}

static void add_version(struct shard *s, struct buf *record, const struct site_named_cell *at,
                        const struct value_version *v)
{
    struct buf text = buf_new(s->config.mem);

    if (!v->is_tombstone)
        crdt_json_put_version(&text, at->collection, at->name.field, v->value,
                              JSON_CONFLICT_TEXT_MAX);
    site_conflict_add_value(record, v, buf_bytes(&text));
    buf_free(&text);
}

/* Adds the versions of the node, the latest first. */
static void add_versions(struct shard *s, struct buf *record, const struct site_named_cell *at)
{
    const struct reg *r = &at->cell->reg;
    const struct value_version **versions = mem_alloc(s->config.mem, r->n * sizeof *versions);

    for (uint32_t i = reg_unexpired_versions(r, INT64_MIN, versions); i-- > 0;)
        add_version(s, record, at, versions[i]);
    mem_free(s->config.mem, versions, r->n * sizeof *versions);
}

static bool has_different_values(const struct shard *s, const struct site_named_cell *at)
{
    const struct reg *r = &at->cell->reg;

    if (!s->site->has_whole_documents || at->name.field.len > 1)
        return crdt_json_has_different_values(r);
    struct buf texts = buf_new(s->config.mem);
    const bool differ = r->n > 1 &&
                        crdt_json_put_siblings(&texts, at->collection, r, false, NULL) > 1;

    buf_free(&texts);
    return differ;
}

static void add_increments(struct shard *s, struct buf *record, const struct cell *c)
{
    struct buf text = buf_new(s->config.mem);

    for (uint32_t i = 0; i < c->counter.n; i++) {
        const struct counter_row *row = &c->counter.at[i];

        if (counter_row_is_fully_reset(row)) continue;
        text.len = 0;
        buf_putf(&text, "NUMINCRBY ");
        check(number_format_counter(&text, (struct bytes){NULL, 0}, counter_row_sum(row)));
        site_conflict_add_value(record, &(struct value_version){.dot = counter_row_dot(row)},
                                buf_bytes(&text));
    }
    buf_free(&text);
}

/* Queues site_json_complete_record() for the latest record. The argument is u64 record, u32 server,
 * blob tree key, and the value of that server's container, or nothing to update the path. */
static void queue_completion(struct shard *s, const struct site_named_cell *at, uint32_t server,
                             struct bytes value)
{
    struct buf argument = buf_new(s->config.mem);

    buf_put_u64(&argument, s->site->conflicts.n - 1);
    buf_put_u32(&argument, server);
    buf_put_blob(&argument, at->name.field);
    buf_put(&argument, value.at, value.len);
    site_queue_json_node(s, at->key, JSON_RECORD_FIELD, buf_bytes(&argument));
    buf_free(&argument);
}

/* The tree does not have the node's latest write yet, so the cell shows whether the node exists.
 * A node that is given without its cell exists.
 *
 * A state transfer may still insert elements before the node, so the path is then computed again
 * afterwards. */
static void end_record(struct shard *s, struct buf *record, const struct site_named_cell *at)
{
    struct buf path = buf_new(at->collection->mem);

    put_path(at, at->cell == NULL || has_value(at->cell), &path);
    site_conflict_add_path(record, buf_bytes(&path));
    if (s->site->receiver != NULL) queue_completion(s, at, 0, BYTES_OF(""));
    buf_free(&path);
}

void site_json_record_conflict(struct shard *s, const struct site_named_cell *at,
                               const struct value_version *lost)
{
    const struct reg *r = &at->cell->reg;
    /* A write wins over a delete only if the containers around it still exist. */
    const bool beats_delete = lost->dot.n != 0 &&
                              crdt_json_is_reachable(at->collection, at->name.field);

    const uint32_t n = renewal_count_ordinary(r);
    const bool loses_update = n > 1 && site_has_recent_update(s, at, lost->dot);

    if (n == 0 || !(beats_delete || loses_update || has_different_values(s, at))) return;
    struct buf *record = site_conflict_begin(s, at->key);
    add_versions(s, record, at);
    if (beats_delete) add_version(s, record, at, lost);
    end_record(s, record, at);
}

/* Completes the containers in the latest record later, because a container arrives before its
 * contents. */
static void queue_contents(struct shard *s, const struct site_named_cell *at)
{
    const struct reg *r = &at->cell->reg;
    struct json_prefix prefix;

    for (uint32_t i = 0; i < r->n; i++)
        if (!renewal_is_hidden(r, &r->at[i]) &&
            json_decode_container(at->name.field, r->at[i].value, &prefix))
            queue_completion(s, at, (uint32_t)(r->at[i].dot.writer >> 32), r->at[i].value);
}

static void update_path(struct shard *s, struct crdt_collection *b, uint64_t number,
                        struct bytes key)
{
    struct buf path = buf_new(s->config.mem);
    struct tree_element e;

    if (!tree_find(crdt_json_tree(b), key, &e) || !crdt_json_is_reachable(b, key)) return;
    put_path(&(struct site_named_cell){.name = {ITEM_JSON, key}, .collection = b}, true, &path);
    site_conflict_update_path(s, number, buf_bytes(&path));
    buf_free(&path);
}

void site_json_complete_record(struct shard *s, struct crdt_collection *b, struct cursor in)
{
    struct buf text = buf_new(s->config.mem);
    struct bytes key, container_key;
    struct json_prefix prefix;
    uint64_t number;
    uint32_t server;

    check(get_u64(&in, &number) && get_u32(&in, &server) && get_blob(&in, &key));
    const struct bytes value = {in.at, cursor_remaining(&in)};
    if (value.len == 0) {
        update_path(s, b, number, key);
        return;
    }
    check(json_decode_container(key, value, &prefix));
    /* The record of a container that still exists may list contents that the rest of the log entry
     * has removed. A container that has lost keeps its longest text. */
    const bool exists = crdt_json_is_attached(b, json_header_key(&prefix), &container_key) &&
                        crdt_json_is_reachable(b, key);
    crdt_json_put_version(&text, b, key, value, JSON_CONFLICT_TEXT_MAX);
    site_conflict_update_value(s, number, server, buf_bytes(&text), exists);
    buf_free(&text);
}

void site_json_record_received_conflict(struct shard *s, const struct site_named_cell *at,
                                        const struct value_version *lost)
{
    const uint64_t n = s->site->conflicts.n;

    site_json_record_conflict(s, at, lost);
    if (s->site->conflicts.n > n && !s->site->has_whole_documents) queue_contents(s, at);
}

void site_json_record_double_pop(struct shard *s, const struct site_named_cell *at,
                                 struct dot first, struct dot second)
{
    /* The descendants of the element are not reported. */
    if (!crdt_json_is_reachable(at->collection, at->name.field)) return;
    struct buf *record = site_conflict_begin(s, at->key);

    add_version(s, record, at, &(struct value_version){.dot = first, .is_tombstone = true});
    add_version(s, record, at, &(struct value_version){.dot = second, .is_tombstone = true});
    end_record(s, record, at);
}

/* Returns whether the log entry `dot` has stored the array with this header. */
static bool has_stored_array(struct shard *s, struct crdt_collection *b, struct bytes header_key,
                             struct dot dot)
{
    struct other_cell header;
    struct json_header h;

    load_other_cell(s, b, header_key, &header);
    const struct value_version *v = reg_find_version(&header.cell.reg, dot);
    const bool has_stored = v != NULL && json_header_decode(v->value, &h) &&
                            (h.next_order & JSON_ARRAY_STORED) != 0;
    free_other_cell(&header);
    return has_stored;
}

void site_json_record_moved_element(struct shard *s, const struct site_named_cell *at,
                                    struct dot move, struct dot del)
{
    struct site_named_cell array = {at->key, {.type = ITEM_JSON}, NULL, at->collection};
    struct buf key = buf_new(s->config.mem), text = key;
    struct json_key k;

    /* site_json_check_array() reports two stored arrays. */
    if (!crdt_json_is_reachable(at->collection, at->name.field) ||
        !json_key_decode(at->name.field, &k) ||
        has_stored_array(s, at->collection, k.header, del) ||
        !crdt_json_is_attached(at->collection, k.header, &array.name.field))
        return;
    buf_put(&key, array.name.field.at, array.name.field.len);
    array.name.field = buf_bytes(&key);
    crdt_json_put_value(&text, at->collection, array.name.field, JSON_CONFLICT_TEXT_MAX);
    struct buf *record = site_conflict_begin(s, at->key);
    site_conflict_add_value(record, &(struct value_version){.dot = move}, buf_bytes(&text));
    add_version(s, record, at, &(struct value_version){.dot = del, .is_tombstone = true});
    end_record(s, record, &array);
    buf_free(&key);
    buf_free(&text);
}

/* Appends to `key` the tree key that the path of `at` has in the current document. Returns false if
 * the path has an index, or leads nowhere. */
static bool follow_path(const struct site_named_cell *at, struct buf *key)
{
    struct path_step steps[JSON_DEPTH_MAX];
    struct json_prefix prefix;
    uint32_t n;

    if (!collect_steps(at->collection, at->name.field, steps, &n)) return false;
    for (buf_put_u8(key, PART_JSON); n-- > 0;) {
        if (steps[n].parts.kind != JSON_KEY_MEMBER ||
            !crdt_json_find_container(at->collection, buf_bytes(key), &prefix))
            return false;
        key->len = 0;
        json_key_append_child(key, &prefix, steps[n].parts.step);
    }
    return true;
}

void site_json_check_stale_delete(struct shard *s, const struct site_named_cell *at, struct dot del)
{
    struct buf key = buf_new(at->collection->mem), text = buf_new(s->config.mem);
    struct other_cell successor;
    struct tree_element e;

    if (s->site->has_whole_documents) return;
    /* A successor is another node that now has the path of the deleted node. */
    if (!follow_path(at, &key) || bytes_equal(buf_bytes(&key), at->name.field) ||
        !tree_find(crdt_json_tree(at->collection), buf_bytes(&key), &e) || e.value.at == NULL) {
        buf_free(&key);
        return;
    }
    crdt_json_put_value(&text, at->collection, buf_bytes(&key), JSON_CONFLICT_TEXT_MAX);
    load_other_cell(s, at->collection, buf_bytes(&key), &successor);
    const struct value_version *v = reg_visible_version(&successor.cell.reg,
                                                        CRDT_COLLECTION_NOW_MS);
    struct buf *record = site_conflict_begin(s, at->key);
    site_conflict_add_value(record, v != NULL ? v : &(struct value_version){0}, buf_bytes(&text));
    add_version(s, record, at, &(struct value_version){.dot = del, .is_tombstone = true});
    end_record(s, record, at);
    free_other_cell(&successor);
    buf_free(&key);
    buf_free(&text);
}

void site_json_check_hidden_increments(struct shard *s, const struct site_named_cell *at)
{
    struct visible_state shown;

    if (!cell_visible_state(at->cell, CRDT_COLLECTION_NOW_MS, &shown) || !shown.has_increments ||
        !has_value(at->cell) || crdt_json_takes_increments(at->name.field, shown.value->value))
        return;
    struct buf *record = site_conflict_begin(s, at->key);
    add_version(s, record, at, shown.value);
    add_increments(s, record, at->cell);
    end_record(s, record, at);
    queue_contents(s, at);
}

void site_json_record_lost_edit(struct shard *s, const struct site_named_cell *at)
{
    const bool has_edit = renewal_count_ordinary(&at->cell->reg) > 0;

    if (!has_edit && !cell_counts_as_key(&(struct cell){.counter = at->cell->counter})) return;
    struct buf *record = site_conflict_begin(s, at->key);

    /* The delete has left no record of its replica. */
    add_version(s, record, at, &(struct value_version){.is_tombstone = true});
    if (has_edit) add_versions(s, record, at);
    add_increments(s, record, at->cell);
    end_record(s, record, at);
}

void site_json_record_merged_array(struct shard *s, struct store_crdt_collection *sb,
                                   struct bytes node, struct dot dot, struct bytes text)
{
    const struct cell_name name = {ITEM_JSON, node};
    struct buf *record = site_conflict_begin(s, sb->key), merged = buf_new(s->config.mem);

    crdt_json_put_value(&merged, &sb->crdt, node, JSON_CONFLICT_TEXT_MAX);
    site_conflict_add_value(record, &(struct value_version){0}, buf_bytes(&merged));
    site_conflict_add_value(record, &(struct value_version){.dot = dot}, text);
    end_record(s, record, &(struct site_named_cell){sb->key, name, NULL, &sb->crdt});
    buf_free(&merged);
}
