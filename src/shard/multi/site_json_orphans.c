/* SPDX-License-Identifier: Apache-2.0 */
/* Removes the orphans of a JSON document: the edits that lost against a concurrent delete of a
 * container around them (data/multi/crdt_json.h).
 *
 * The removal waits until every replica has received the delete. Until then, a concurrent write can
 * make the container visible again, and the container must then be complete. The removal is a
 * replicated write with the flag SITE_META_LOST_EDIT, so every replica reports the lost edit once,
 * whether it received the edit through the log or through a state transfer. */
#include "base/mutation.h"
#include "shard/multi/site_json.h"

enum { ORPHANS_PER_ENTRY = 16 };

void site_json_remove_lost_edit(struct shard *s, struct store_crdt_collection *sb, struct bytes key)
{
    const struct cell_name name = {ITEM_JSON, key};

    site_json_record_lost_edit(
        s, &(struct site_named_cell){
               sb->key, name, site_collection_load_cell(s->site, &sb->crdt, name), &sb->crdt});
    s->site->intent.removes_lost_edit = true;
    site_collection_clean_element(s, sb, name);
    s->site->intent.removes_lost_edit = false;
}

/* Sets `key` to the last child of the container with this header. Returns false, with `key`
 * unchanged, if there is none. */
static bool find_last_child(const struct crdt_collection *b, struct bytes header_key,
                            struct buf *key)
{
    uint8_t end[JSON_PREFIX_MAX + 1];
    struct tree_element e;
    struct tree_iter w;

    memcpy(end, header_key.at, header_key.len);
    end[header_key.len] = JSON_CHILD_TAG + 1;
    tree_seek(&w, crdt_json_tree(b), (struct bytes){end, header_key.len + 1});
    const bool found = tree_prev(&w, &e) && e.key.len > header_key.len &&
                       memcmp(e.key.at, end, header_key.len) == 0;
    if (found) buf_set(key, e.key);
    tree_iter_close(&w);
    return found;
}

/* Removes the last value below the orphan `top`, or `top` itself if it has no children. Starting at
 * the end keeps the indexes in the paths correct. A container goes with its last child, so that
 * only the child is reported. */
static void remove_last_leaf(struct shard *s, struct store_crdt_collection *sb, struct bytes top)
{
    const struct crdt_collection *b = &sb->crdt;
    struct buf key = buf_new(b->mem), other = buf_new(b->mem);
    struct json_prefix prefix;
    struct bytes parent;
    struct json_key k;

    buf_put(&key, top.at, top.len);
    while (crdt_json_find_container(b, buf_bytes(&key), &prefix) &&
           find_last_child(b, json_header_key(&prefix), &key)) {
    }
    site_json_remove_lost_edit(s, sb, buf_bytes(&key));
    while (!bytes_equal(buf_bytes(&key), top) && json_key_decode(buf_bytes(&key), &k) &&
           !find_last_child(b, k.header, &other) && crdt_json_is_attached(b, k.header, &parent)) {
        buf_set(&key, parent);
        site_collection_clean_element(s, sb, (struct cell_name){ITEM_JSON, buf_bytes(&key)});
    }
    buf_free(&key);
    buf_free(&other);
}

/* Removes at most `n_max` values below a detached header. Returns false if there are none. */
static bool remove_children(struct shard *s, struct store_crdt_collection *sb,
                            struct bytes header_key, uint64_t n_max)
{
    struct buf child = buf_new(sb->crdt.mem);
    uint64_t n = 0;

    for (; n < n_max && find_last_child(&sb->crdt, header_key, &child); n++)
        remove_last_leaf(s, sb, buf_bytes(&child));
    buf_free(&child);
    return n > 0;
}

void site_json_clear_container(struct shard *s, struct store_crdt_collection *sb,
                               struct bytes header_key)
{
    (void)remove_children(s, sb, header_key, UINT64_MAX);
}

void site_json_clear_document(struct shard *s, struct store_crdt_collection *sb)
{
    const struct tree *t = crdt_json_tree(&sb->crdt);
    struct buf key = buf_new(sb->crdt.mem);
    struct tree_element e;
    struct tree_iter w;

    /* The deepest elements come last, so each path is reported before its headers are removed. */
    while (t->count > 0) {
        tree_seek_rank(&w, t, t->count - 1);
        check(tree_next(&w, &e));
        buf_set(&key, e.key);
        tree_iter_close(&w);
        if (json_key_is_header(buf_bytes(&key)))
            site_collection_clean_element(s, sb, (struct cell_name){ITEM_JSON, buf_bytes(&key)});
        else
            site_json_remove_lost_edit(s, sb, buf_bytes(&key));
    }
    buf_free(&key);
}

void site_json_clear_increments(struct shard *s, struct store_crdt_collection *sb, struct bytes key)
{
    if (s->site->conflict_policy != CONFLICT_CRDT) return;
    const struct cell *c = site_json_load_cell(s->site, &sb->crdt, key);
    if (cell_counts_as_key(&(struct cell){.counter = c->counter}))
        site_json_remove_lost_edit(s, sb, key);
}

bool site_json_has_orphans(struct shard *s, struct store_crdt_collection *sb,
                           const struct crdt_cleanup_entry *due)
{
    const struct bytes key = due->name.field;
    struct crdt_collection *b = &sb->crdt;
    struct buf child = buf_new(b->mem);

    /* A mirror or a resharding copies single elements, so a parent may still be on its way. */
    if (due->name.type != ITEM_JSON || key.len == 0 || s->evict.options.is_mirror ||
        !s->reshard.is_complete || IS_MUTANT(s->config.mutant, site_json_keeps_orphans))
        return false;
    if (!crdt_json_needs_cleanup(b, key, site_collection_load_cell(s->site, b, due->name)) ||
        site_json_is_sibling_header(s->site, b, key))
        return false;
    /* An even time is the first of two for a header (D4 in crdt_json.h). */
    const bool is_due = !json_key_is_header(key) || due->cleanup_ms % 2 == 1 ||
                        find_last_child(b, key, &child);
    buf_free(&child);
    return is_due;
}

void site_json_remove_orphans(struct shard *s, struct store_crdt_collection *sb,
                              const struct crdt_cleanup_entry *due)
{
    const struct bytes key = due->name.field;
    struct bytes array;

    if (!json_key_is_header(key)) {
        if (!site_json_remove_hidden(s, sb, key)) remove_last_leaf(s, sb, key);
        return;
    }
    if (crdt_json_is_attached(&sb->crdt, key, &array))
        site_json_settle_array(s, sb, key);
    else if (!remove_children(s, sb, key, ORPHANS_PER_ENTRY))
        site_collection_clean_element(s, sb, due->name);
}
