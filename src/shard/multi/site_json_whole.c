/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the keyspace option DOCUMENTS whole, under which a JSON document is one value.
 *
 * Each write command replaces the root (data/json/commands/whole.h), and the new root gets a unique
 * generation. Concurrent writes therefore share no node. They are the versions of the root's cell,
 * and the latest is visible. A write removes the nodes of the versions that it replaces, so a whole
 * document has no orphans. */
#include "data/json/text/value.h"
#include "shard/multi/site_json.h"

static bool has_version_with_header(const struct reg *root, struct bytes header_key)
{
    struct json_prefix p;

    for (uint32_t i = 0; i < root->n; i++)
        if (json_decode_container(JSON_ROOT_KEY, root->at[i].value, &p) &&
            bytes_equal(json_header_key(&p), header_key))
            return true;
    return false;
}

void site_json_remove_replaced(struct shard *s, struct store_crdt_collection *sb)
{
    static const uint8_t first[] = {PART_JSON, 0}, last[] = {PART_JSON, 2};
    struct bytes from = {first, sizeof first};
    struct buf key = buf_new(sb->crdt.mem);
    struct json_prefix end;

    while (crdt_collection_first_in_range(&sb->crdt, ITEM_JSON, from,
                                          (struct bytes){last, sizeof last}, &key)) {
        struct json_prefix p = {.len = (uint8_t)json_key_prefix_len(buf_bytes(&key))};

        memcpy(p.at, key.at, p.len);
        p.at[p.len] = JSON_CHILD_TAG;
        if (!has_version_with_header(&site_json_load_cell(s->site, &sb->crdt, JSON_ROOT_KEY)->reg,
                                     json_header_key(&p)))
            site_json_remove_container(s, sb, p);
        from = json_children_end(&p, &end);
    }
    buf_free(&key);
}

bool site_json_is_older_than_delete(struct shard *s, struct store_crdt_collection *sb)
{
    if (!s->site->is_lww || !(s->site->has_whole_documents || site_json_has_saves(s))) return false;
    const struct reg *deletes =
        &site_collection_load_cell(s->site, &sb->crdt, CELL_DELETE_TOMBSTONE)->reg;
    if (deletes->n == 0) return false;
    const struct value_version del = deletes->at[0];
    const struct value_version *latest = reg_visible_version(
        &site_json_load_cell(s->site, &sb->crdt, JSON_ROOT_KEY)->reg, 0);
    return latest != NULL && version_is_later(&del, latest);
}

bool site_json_remove_if_older(struct shard *s, struct store_crdt_collection *sb)
{
    if (!site_json_is_older_than_delete(s, sb)) return false;
    const struct site_named_cell root = {sb->key,
                                         {ITEM_JSON, JSON_ROOT_KEY},
                                         site_json_load_cell(s->site, &sb->crdt, JSON_ROOT_KEY),
                                         &sb->crdt};
    site_json_record_lost_edit(s, &root);
    site_collection_clean_element(s, sb, root.name);
    /* A later save may still need the other nodes, so they are left as orphans. */
    if (s->site->has_whole_documents) site_json_remove_replaced(s, sb);
    return true;
}

/* The result depends only on the data, because a replay does not know the keyspace's options. */
bool site_json_is_sibling_header(struct site *site, struct crdt_collection *b, struct bytes key)
{
    struct json_node node;
    uint64_t order;

    if (key.len < 2 || json_key_depth(key) != 1) return false;
    const struct reg *root = &site_json_load_cell(site, b, JSON_ROOT_KEY)->reg;
    for (uint32_t i = 0; i < root->n; i++)
        if (json_node_decode(root->at[i].value, &node, &order) && order == JSON_ORDER_WHOLE)
            return has_version_with_header(root, key);
    return false;
}

bool site_json_can_have_siblings(const struct shard *s, const struct tree_element *e)
{
    struct json_prefix prefix;

    if (s->site->has_whole_documents) return e->key.len == 1;
    return !json_key_is_header(e->key) && !json_decode_container(e->key, e->value, &prefix);
}

/* ---- Reading siblings ---- */

bool site_json_has_several_roots(struct shard *s, struct crdt_collection *b)
{
    return s->site->has_whole_documents &&
           site_json_load_cell(s->site, b, JSON_ROOT_KEY)->reg.n > 1;
}

/* Works like site_json_read_siblings(), for the loaded root of an open document. */
static uint32_t put_distinct_texts(const struct shard *s, const struct site_named_cell *root,
                                   struct buf *out)
{
    return crdt_json_put_siblings(out, root->collection, &root->cell->reg, s->site->is_lww,
                                  causal_writers(s->site->causal));
}

static struct site_named_cell open_root(struct shard *s, struct store_crdt_collection *sb,
                                        struct bytes key)
{
    site_collection_open(s, sb, key, s->next_entry.index);
    return (struct site_named_cell){key,
                                    {ITEM_JSON, JSON_ROOT_KEY},
                                    site_json_load_cell(s->site, &sb->crdt, JSON_ROOT_KEY),
                                    &sb->crdt};
}

uint32_t site_json_read_siblings(struct shard *s, struct bytes key, struct buf *out)
{
    struct store_crdt_collection sb;
    const struct site_named_cell root = open_root(s, &sb, key);
    const uint32_t n = put_distinct_texts(s, &root, out);

    crdt_collection_close(&sb.crdt);
    return n;
}

/* Runs the merge script on `n` blobs, and parses the result. Appends the reason for a failure to
 * `why`. */
static bool run_script(struct shard *s, struct bytes key, struct bytes blobs, uint32_t n,
                       struct buf *text, struct json_value *out, struct buf *why)
{
    struct bytes *values = mem_alloc(why->mem, n * sizeof *values);
    struct cursor in = cursor_of(blobs);
    struct json_error error;

    for (uint32_t i = 0; i < n; i++)
        check(get_blob(&in, &values[i]));
    site_compile_merge_script(s, why);
    const bool has_result = s->site->merge_script != NULL &&
                            merge_function_run(s->site->merge_script, key, values, n, text, why);
    mem_free(why->mem, values, n * sizeof *values);
    if (!has_result) return false;
    if (json_parse_unlimited(out, buf_bytes(text), text->mem, &error)) return true;
    buf_putf(why, "the result is not valid JSON: %s", error.text);
    return false;
}

bool site_json_merge_siblings(void *ctx, struct bytes key, struct buf *text, struct json_value *out)
{
    struct shard *s = ctx;
    struct buf blobs = buf_new(s->config.mem), why = blobs;
    struct store_crdt_collection sb;

    if (s->site->merge_source.len == 0) return false;
    const struct site_named_cell root = open_root(s, &sb, key);
    const uint32_t n = root.cell->reg.n > 1 ? put_distinct_texts(s, &root, &blobs) : 0;
    const bool ok = n > 1 && run_script(s, key, buf_bytes(&blobs), n, text, out, &why);
    if (why.len > 0) {
        if (!site_has_conflict(s, key))
            site_json_record_conflict(s, &root, &(struct value_version){0});
        site_record_merge_error(s, key, buf_bytes(&why));
    }
    crdt_collection_close(&sb.crdt);
    buf_free(&blobs);
    buf_free(&why);
    return ok;
}
