/* SPDX-License-Identifier: Apache-2.0 */
/* Applies a command's edits of a JSON document as writes of single cells. See site_json.h. */
#include "shard/multi/json/site_json.h"

#include "base/coroutine.h"
#include "base/hash.h"
#include "base/mutation.h"
#include "data/multi/json_plan.h"

struct document_writer {
    struct shard *shard;
    struct store_crdt_collection *sb;
    uint8_t removal_flags;
};

/* A mirror has no concurrent writes, so it needs no detached headers. */
static bool keeps_headers(const struct shard *s)
{
    return !s->evict.options.is_mirror && s->reshard.is_complete &&
           !MUTATED(s->config.site_bugs.json_removes_headers);
}

/* Reports the work of one written or removed node. A large request may be suspended here. */
static void charge_node(const struct document_writer *w)
{
    coroutine_charge(w->shard->config.mem,
                     SITE_WORK_ELEMENT * crdt_collection_work_units(&w->sb->crdt, 1));
}

static void put_element(const struct document_writer *w, struct bytes key, struct bytes value)
{
    site_collection_write_cell(
        w->shard, w->sb, (struct cell_name){ITEM_JSON, key},
        (struct effect){.kind = EFFECT_PUT, .type = ITEM_JSON, .value = value});
}

static void remove_element(const struct document_writer *w, struct bytes key)
{
    site_collection_write_cell(w->shard, w->sb, (struct cell_name){ITEM_JSON, key},
                               (struct effect){.kind = EFFECT_REMOVE, .flags = w->removal_flags});
}

/* Writes the stored value of a cell again, unless the current log entry has written that cell. */
static void rewrite_element(const struct document_writer *w, struct bytes key)
{
    struct site *site = w->shard->site;
    const struct cell *c = site_collection_load_cell(site, &w->sb->crdt,
                                                     (struct cell_name){ITEM_JSON, key});
    struct buf copy = buf_new(w->sb->crdt.mem);

    if (c->reg.n == 0 || reg_find_version(&c->reg, site->stamp.dot) != NULL) return;
    buf_put(&copy, c->reg.at[0].value.at, c->reg.at[0].value.len);
    put_element(w, key, buf_bytes(&copy));
    buf_free(&copy);
}

static void revive_parent(const struct document_writer *w, struct bytes header_key)
{
    struct buf key = buf_new(w->sb->crdt.mem);
    struct bytes found;

    if (!crdt_json_is_attached(&w->sb->crdt, header_key, &found)) return;
    buf_put(&key, found.at, found.len);
    rewrite_element(w, buf_bytes(&key));
    buf_free(&key);
}

/* Writes the header of the array in which `key` was just written or removed (D5 in crdt_json.h). */
static void mark_array_changed(const struct document_writer *w, struct bytes key)
{
    struct json_key k;

    check(json_key_decode(key, &k));
    if (k.kind == JSON_KEY_ELEMENT) rewrite_element(w, k.header);
    if (MUTATED(w->shard->config.site_bugs.json_revives_parent) && k.kind == JSON_KEY_MEMBER)
        revive_parent(w, k.header);
}

static void remove_descendants(const struct document_writer *w, struct json_prefix container)
{
    struct crdt_collection *b = &w->sb->crdt;
    struct buf stack = buf_new(b->mem), key = buf_new(b->mem);
    struct json_prefix child, end;

    for (buf_put(&stack, &container, sizeof container); stack.len > 0;) {
        stack.len -= sizeof container;
        memcpy(&container, stack.at + stack.len, sizeof container);
        while (crdt_collection_first_in_range(b, ITEM_JSON, json_children_start(&container),
                                              json_children_end(&container, &end), &key)) {
            if (crdt_json_find_container(b, buf_bytes(&key), &child))
                buf_put(&stack, &child, sizeof child);
            remove_element(w, buf_bytes(&key));
            charge_node(w);
        }
        if (!keeps_headers(w->shard)) remove_element(w, json_header_key(&container));
    }
    buf_free(&stack);
    buf_free(&key);
}

/* Writes the node `key`, or removes it if `value` is empty, and then removes its old descendants.
 * In that order, a receiving replica knows that a surviving descendant is an orphan. */
static void replace_node(const struct document_writer *w, struct bytes key, struct bytes value)
{
    struct json_prefix old;
    struct tree_element element;
    const bool exists = tree_find(crdt_json_tree(&w->sb->crdt), key, &element);
    const bool was_container = exists && crdt_json_is_container(key, element.value, &old);

    if (!exists) site_json_clear_increments(w->shard, w->sb, key);
    if (value.len > 0)
        put_element(w, key, value);
    else if (exists)
        remove_element(w, key);
    if (was_container) remove_descendants(w, old);
}

static uint64_t position_seed(struct shard *s, const struct json_edit *edit)
{
    const struct site *site = s->site;

    if (MUTATED(s->config.site_bugs.json_shares_positions)) return 0;
    /* A document that two replicas restore concurrently must not get each element twice. */
    if (site->intent.restores) return hash64(edit->text);
    const uint64_t id[] = {site->stamp.dot.writer, site->stamp.dot.n, site->n_changes};
    return hash64((struct bytes){(const uint8_t *)id, sizeof id});
}

/* Replicates JSON.NUMINCRBY as an increment. `write` has the result. */
static void add_to_number(const struct document_writer *w, const struct json_edit *edit,
                          const struct json_write *write)
{
    struct effect e = {.kind = EFFECT_ADD, .type = ITEM_JSON, .value = write->value};

    if (write->value.at[0] == JSON_DOUBLE)
        e.float_delta = edit->float_delta + (double)edit->delta;
    else
        e.delta = edit->delta;
    site_collection_write_cell(w->shard, w->sb, (struct cell_name){ITEM_JSON, write->key}, e);
}

static void apply_write(const struct document_writer *w, const struct json_write *write)
{
    if (write->kind == JSON_WRITE_NODE || write->kind == JSON_WRITE_REMOVE) {
        replace_node(w, write->key, write->value);
        mark_array_changed(w, write->key);
        return;
    }
    if (write->kind == JSON_WRITE_NEW_HEADER)
        site_json_clear_container(w->shard, w->sb, write->key);
    put_element(w, write->key, write->value);
}

static void apply_edit(const struct document_writer *w, const struct json_edit *edit)
{
    struct shard *s = w->shard;
    const struct json_plan_options options = {position_seed(s, edit),
                                              s->site->intent.positions == POSITIONS_COMPLETE,
                                              MUTATED(s->config.site_bugs.json_rewrites_all)};
    const bool increments = (edit->delta != 0 || edit->float_delta != 0) &&
                            s->site->conflict_policy == CONFLICT_CRDT;
    struct buf plan = buf_new(w->sb->crdt.mem);
    struct json_write write;

    json_plan_edit(&w->sb->crdt, edit, options, &plan);
    for (struct cursor in = cursor_of(buf_bytes(&plan)); json_plan_next(&in, &write);) {
        if (increments)
            add_to_number(w, edit, &write);
        else
            apply_write(w, &write);
        charge_node(w);
    }
    buf_free(&plan);
}

void site_json_write(struct shard *s, struct store_crdt_collection *sb, const struct effect *e)
{
    const struct document_writer w = {s, sb, 0};
    struct tree_element old;
    struct json_edit edit;

    site_stamp_entry(s);
    if (effect_is_json_edit(e)) {
        check(json_edit_decode(e, &edit));
        apply_edit(&w, &edit);
    } else {
        /* RESTORE in parts creates a document element by element, starting with the root. */
        if (!crdt_collection_has_elements(&sb->crdt, ITEM_JSON)) site_json_clear_document(s, sb);
        if (e->kind == EFFECT_PUT && !tree_find(crdt_json_tree(&sb->crdt), e->field, &old))
            site_json_clear_increments(s, sb, e->field);
        site_collection_write_cell(s, sb, (struct cell_name){ITEM_JSON, e->field}, *e);
        mark_array_changed(&w, e->field);
    }
}

bool site_json_can_remove_each_node(const struct shard *s, const struct store_crdt_collection *sb)
{
    /* Each removal logs the document's key and a tree key, and the entry must fit into memory. */
    enum { REMOVALS_MAX = 100000, KEY_BYTES_PER_REMOVAL = 128 };
    const uint64_t removals = crdt_collection_count(&sb->crdt, ITEM_JSON) *
                              (1 + sb->key.len / KEY_BYTES_PER_REMOVAL);

    return s->eval.is_in_steps && keeps_headers(s) && !sb->crdt.cells.c.tree.has_long_keys &&
           s->site->n_removed + removals <= REMOVALS_MAX;
}

bool site_json_remove_document(struct shard *s, struct store_crdt_collection *sb, bool is_by_client)
{
    const int64_t expires_at_ms = crdt_collection_visible_tree(&sb->crdt, ITEM_JSON)->expires_at_ms;
    const struct document_writer w = {s, sb, is_by_client ? 0 : EFFECT_EXPIRED};

    if (!keeps_headers(s)) return false;
    if (!crdt_collection_has_elements(&sb->crdt, ITEM_JSON)) return true;
    if (expires_at_ms != 0 && expires_at_ms < s->site->now.ms) return false;
    replace_node(&w, JSON_ROOT_KEY, BYTES_OF(""));
    return true;
}
