/* SPDX-License-Identifier: Apache-2.0 */
/* Applies a command's edits of a JSON document as writes of single cells. See site_json.h. */
#include "shard/multi/site_json.h"

#include "base/coroutine.h"
#include "base/hash.h"
#include "base/mutation.h"
#include "data/multi/json_plan.h"
#include "meta/meta.h"

struct document_writer {
    struct shard *shard;
    struct store_crdt_collection *sb;
    uint8_t removal_flags;
};

/* A mirror and a whole document have no concurrent edits, so they need no detached headers. */
static bool keeps_headers(const struct shard *s)
{
    return !s->evict.options.is_mirror && s->reshard.is_complete && !s->site->has_whole_documents &&
           !IS_MUTANT(s->config.mutant, site_json_removes_headers);
}

bool site_json_has_generations(const struct shard *s)
{
    return shard_has_feature(s, META_FEATURE_JSON_GENERATIONS);
}

bool site_json_has_saves(const struct shard *s)
{
    return site_json_has_generations(s) && keeps_headers(s);
}

/* Reports the work of one written or removed node. A large request may be suspended here. */
static void charge_node(const struct document_writer *w)
{
    coroutine_charge(w->shard->config.mem,
                     WORK_ELEMENT * crdt_collection_work_units(&w->sb->crdt, 1));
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
    const struct cell *c = site_json_load_cell(site, &w->sb->crdt, key);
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

/* Writes the header of an array, and adds `added` to its state (crdt_json.h). */
static void write_array_header(const struct document_writer *w, struct bytes key, uint64_t added)
{
    struct site *site = w->shard->site;
    const struct reg *r = &site_json_load_cell(site, &w->sb->crdt, key)->reg;
    struct buf value = buf_new(w->sb->crdt.mem);
    struct json_header header;

    if (r->n == 0 || (added == 0 && reg_find_version(r, site->stamp.dot) != NULL)) return;
    check(json_header_decode(r->at[0].value, &header));
    header.next_order = crdt_json_array_state(r) + added;
    json_header_encode(&value, header);
    put_element(w, key, buf_bytes(&value));
    buf_free(&value);
}

/* Writes the header of the array in which `key` was just written or removed (D5 in crdt_json.h). */
static void mark_array_changed(const struct document_writer *w, struct bytes key)
{
    struct json_key k;

    check(json_key_decode(key, &k));
    if (k.kind == JSON_KEY_ELEMENT) write_array_header(w, k.header, 0);
    if (IS_MUTANT(w->shard->config.mutant, site_json_revives_parent) && k.kind == JSON_KEY_MEMBER)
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
        if (site_json_has_saves(w->shard)) site_json_remove_marks(w->shard, w->sb, container);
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
    const bool was_container = exists && json_decode_container(key, element.value, &old);

    if (!exists) site_json_clear_increments(w->shard, w->sb, key);
    if (value.len > 0)
        put_element(w, key, value);
    else if (exists)
        remove_element(w, key);
    if (was_container) remove_descendants(w, old);
}

void site_json_remove_node(struct shard *s, struct store_crdt_collection *sb, struct bytes key)
{
    replace_node(&(struct document_writer){s, sb, EFFECT_EXPIRED}, key, BYTES_OF(""));
}

void site_json_remove_container(struct shard *s, struct store_crdt_collection *sb,
                                struct json_prefix container)
{
    remove_descendants(&(struct document_writer){s, sb, EFFECT_EXPIRED}, container);
}

static struct json_plan_options plan_options(const struct shard *s)
{
    const struct site *site = s->site;
    const uint64_t id[] = {site->stamp.dot.writer, site->stamp.dot.n, site->n_changes};

    return (struct json_plan_options){
        .seed = hash64((struct bytes){(const uint8_t *)id, sizeof id}),
        .writer = site->stamp.dot.writer,
        .has_generations = site_json_has_generations(s),
        .writes_unchanged = IS_MUTANT(s->config.mutant, site_json_rewrites_all),
        .shares_positions = IS_MUTANT(s->config.mutant, site_json_shares_positions),
        .reuses_generation = IS_MUTANT(s->config.mutant, site_json_reuses_generation)};
}

/* Writes a number that has JSON_ORDER_REPLACEMENT again without that mark. */
static void allow_increments(const struct document_writer *w, struct bytes key)
{
    struct buf value = buf_new(w->sb->crdt.mem);
    struct tree_element old;
    struct json_node node;
    uint64_t order;

    if (!tree_find(crdt_json_tree(&w->sb->crdt), key, &old) ||
        crdt_json_takes_increments(key, old.value) || !json_node_decode(old.value, &node, &order))
        return;
    json_node_encode(&value, &node, 0);
    put_element(w, key, buf_bytes(&value));
    buf_free(&value);
}

/* Replicates JSON.NUMINCRBY as an increment. `write` has the result. */
static void add_to_number(const struct document_writer *w, const struct json_edit *edit,
                          const struct json_write *write)
{
    struct effect e = {.kind = EFFECT_ADD, .type = ITEM_JSON, .value = write->value};

    allow_increments(w, write->key);
    if (write->value.at[0] == JSON_DOUBLE)
        e.float_delta = edit->float_delta + (double)edit->delta;
    else
        e.delta = edit->delta;
    site_collection_write_cell(w->shard, w->sb, (struct cell_name){ITEM_JSON, write->key}, e);
}

static void apply_write(const struct document_writer *w, const struct json_write *write)
{
    if (write->kind == JSON_WRITE_NODE || write->kind == JSON_WRITE_REMOVE ||
        write->kind == JSON_WRITE_MOVE) {
        w->shard->site->intent.moves_element = write->kind == JSON_WRITE_MOVE;
        replace_node(w, write->key, write->value);
        w->shard->site->intent.moves_element = false;
        if (write->kind != JSON_WRITE_NODE) site_json_mark_removal(w->shard, w->sb, write->key);
        mark_array_changed(w, write->key);
        return;
    }
    if (write->kind == JSON_WRITE_NEW_HEADER)
        site_json_clear_container(w->shard, w->sb, write->key);
    if (write->kind == JSON_WRITE_ARRAY_HEADER)
        write_array_header(w, write->key, JSON_ARRAY_REPLACED + JSON_ARRAY_STORED);
    else
        put_element(w, write->key, write->value);
}

static void apply_edit(const struct document_writer *w, const struct json_edit *edit,
                       bool is_literal)
{
    struct shard *s = w->shard;
    struct json_plan_options options = plan_options(s);
    const bool increments = (edit->delta != 0 || edit->float_delta != 0) &&
                            s->site->conflict_policy == CONFLICT_CRDT;
    struct buf plan = buf_new(w->sb->crdt.mem);
    struct json_write write;
    bool is_save = false;

    options.is_literal = is_literal;
    json_plan_edit(&w->sb->crdt, edit, options, &plan);
    for (struct cursor in = cursor_of(buf_bytes(&plan)); json_plan_next(&in, &write);) {
        if (write.kind == JSON_WRITE_KEEP) {
            is_save = s->site->intent.saves_document && site_json_has_saves(s);
            if (is_save) site_json_begin_save(s, w->sb, write.key);
        } else if (increments) {
            add_to_number(w, edit, &write);
        } else {
            apply_write(w, &write);
        }
        charge_node(w);
    }
    buf_free(&plan);
    if (is_save) site_json_end_save(s, w->sb, edit->tree_key);
}

/* Writes a document under a root whose generation no other replica chooses. `root` has the context
 * of a VSET. The root comes last, so that a conflict record can show the document. */
static void write_new_root(const struct document_writer *w, const struct json_edit *edit,
                           struct effect root)
{
    struct json_plan_options options = plan_options(w->shard);
    struct buf plan = buf_new(w->sb->crdt.mem);
    struct json_write first, write;

    options.writes_new_root = true;
    json_plan_edit(&w->sb->crdt, edit, options, &plan);
    struct cursor in = cursor_of(buf_bytes(&plan));
    for (check(json_plan_next(&in, &first)); json_plan_next(&in, &write); charge_node(w))
        apply_write(w, &write);
    root.value = first.value;
    site_collection_write_cell(w->shard, w->sb, (struct cell_name){ITEM_JSON, first.key}, root);
    buf_free(&plan);
}

static void write_tree_element(const struct document_writer *w, const struct effect *e)
{
    struct tree_element old;
    struct json_key k;

    /* RESTORE in parts creates a document element by element, starting with the root. */
    if (!crdt_collection_has_elements(&w->sb->crdt, ITEM_JSON))
        site_json_clear_document(w->shard, w->sb);
    if (e->kind == EFFECT_PUT && !tree_find(crdt_json_tree(&w->sb->crdt), e->field, &old))
        site_json_clear_increments(w->shard, w->sb, e->field);
    site_collection_write_cell(w->shard, w->sb, (struct cell_name){ITEM_JSON, e->field}, *e);
    /* The header stays unchanged, because a mirror must equal its source. */
    if (json_key_decode(e->field, &k) && k.kind == JSON_KEY_ELEMENT) rewrite_element(w, k.header);
}

void site_json_write(struct shard *s, struct store_crdt_collection *sb, const struct effect *e)
{
    const struct document_writer w = {s, sb, 0};
    const bool is_literal = s->site->intent.positions == POSITIONS_COMPLETE;
    struct json_edit edit;

    site_stamp_entry(s);
    if (!effect_is_json_edit(e)) {
        write_tree_element(&w, e);
        return;
    }
    check(json_edit_decode(e, &edit));
    const bool keeps_ttl = edit.tree_key.len == 1 &&
                           (s->site->has_whole_documents || site_json_has_saves(s)) &&
                           crdt_collection_has_elements(&sb->crdt, ITEM_JSON);
    const struct json_head ttl = keeps_ttl ? site_json_current_ttl(s, sb) : (struct json_head){0};

    if (s->site->has_whole_documents && edit.tree_key.len == 1 && (!is_literal || e->has_context)) {
        /* A VSET can leave versions, and the expired ones must not get the key's TTL. */
        if (e->has_context) (void)site_json_remove_expired_versions(s, sb, s->site->now.ms);
        write_new_root(&w, &edit, *e);
        site_json_remove_replaced(s, sb);
    } else {
        apply_edit(&w, &edit, is_literal);
    }
    if (keeps_ttl) site_json_keep_ttl(s, sb, ttl);
}

uint64_t site_json_begin_removal(struct shard *s, struct store_crdt_collection *sb)
{
    const int64_t expires_at_ms = crdt_collection_visible_tree(&sb->crdt, ITEM_JSON)->expires_at_ms;
    const int64_t settled_ms = causal_stable_point(s->site->causal).time_ms -
                               s->config.clock_skew_ms;

    /* Once the expiry is stable, no edit of the document can still arrive. */
    if (!site_json_has_generations(s) || !keeps_headers(s) ||
        (expires_at_ms != 0 && expires_at_ms < settled_ms))
        return 0;
    return crdt_json_next_root_generation(&sb->crdt);
}

void site_json_end_removal(struct shard *s, struct store_crdt_collection *sb,
                           uint64_t next_generation)
{
    const struct json_prefix last = json_prefix_of(JSON_ROOT_KEY, JSON_OBJECT, next_generation - 1);
    struct buf value = buf_new(sb->crdt.mem);

    if (crdt_json_next_root_generation(&sb->crdt) == next_generation) return;
    json_header_encode(&value, (struct json_header){0, JSON_ROOT_KEY, next_generation - 1});
    put_element(&(struct document_writer){s, sb, 0}, json_header_key(&last), buf_bytes(&value));
    buf_free(&value);
}

bool site_json_can_remove_each_node(struct shard *s, const struct store_crdt_collection *sb)
{
    /* Each removal logs the document's key and a tree key, and the entry must fit into memory. */
    enum { REMOVALS_MAX = 100000, KEY_BYTES_PER_REMOVAL = 128 };
    const uint64_t removals = crdt_collection_count(&sb->crdt, ITEM_JSON) *
                              (1 + sb->key.len / KEY_BYTES_PER_REMOVAL);

    return keeps_headers(s) && !sb->crdt.cells.c.tree.has_long_keys &&
           s->site->n_removed + removals <= REMOVALS_MAX &&
           site_needs_bulk_write(s, &sb->crdt, crdt_collection_count(&sb->crdt, ITEM_JSON)) &&
           steps_require(s);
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
