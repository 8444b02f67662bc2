/* SPDX-License-Identifier: Apache-2.0 */
/* Reports JSON documents in the change feed. See json_feed.h. */
#include "data/feed/json_feed.h"

#include "data/collection/elements.h"
#include "data/feed/change.h"
#include "data/json/path/path.h"
#include "data/json/stored/document.h"
#include "data/json/stored/edit_effect.h"
#include "data/json/text/writer.h"
#include "data/json/walk.h"

/* A snapshot reports a document of at most this size as one change, and others node by node. */
enum { WHOLE_ELEMENTS_MAX = 20000, WHOLE_BYTES_MAX = 1 << 20 };

bool json_feed_translate(const struct effect *e, struct feed_change *c)
{
    struct json_edit edit;

    if (!json_edit_decode(e, &edit)) return false;
    c->op = edit.kind == JSON_EDIT_SET      ? FEED_PUT
            : edit.kind == JSON_EDIT_INSERT ? FEED_INSERT
                                            : FEED_REMOVE;
    c->field_kind = FEED_FIELD_PATH;
    c->field = edit.path;
    c->count = edit.count;
    return true;
}

static struct bytes edited_tree_key(const struct effect *e)
{
    struct json_edit edit;

    return json_edit_decode(e, &edit) ? edit.tree_key : e->field;
}

/* ---- Snapshots ---- */

struct edit_reader {
    struct json_document document;
    struct json_walk walk;
    bool is_whole;
    struct buf path, field, text;
    size_t path_len[JSON_DEPTH_MAX]; /* The length of the path of each open container. */
};

static struct edit_reader *open_reader(const struct collection *c, element_load_fn *load_value,
                                       void *ctx, struct mem *mem)
{
    struct edit_reader *r = mem_alloc_zeroed(mem, sizeof *r);

    r->path = r->field = r->text = buf_new(mem);
    json_document_open(&r->document, &c->tree, load_value, ctx, mem);
    r->document.ignores_memory_limit = true;
    json_walk_start(&r->walk, &r->document.source, &r->document.root, mem);
    return r;
}

static void close_reader(struct edit_reader *r)
{
    struct mem *mem = r->path.mem;

    json_walk_free(&r->walk);
    json_document_close(&r->document);
    buf_free(&r->path);
    buf_free(&r->field);
    buf_free(&r->text);
    mem_free(mem, r, sizeof *r);
}

/* Sets r->text to the whole document. Returns false if the document is too large for that. */
static bool write_whole_document(struct edit_reader *r)
{
    struct json_writer w = {.out = &r->text, .max_bytes = WHOLE_BYTES_MAX};

    if (r->document.tree->count > WHOLE_ELEMENTS_MAX) return false;
    json_write_node(&w, &r->document.source, &r->document.root);
    return !w.is_full;
}

/* Sets r->text to a node without its children. */
static void write_one_node(struct edit_reader *r, const struct json_node *node, bool in_array)
{
    r->text.len = 0;
    if (in_array) buf_put_u8(&r->text, '[');
    if (json_is_container(node))
        buf_put(&r->text, node->kind == JSON_ARRAY ? "[]" : "{}", 2);
    else
        json_put_node(&r->text, NULL, node);
    if (in_array) buf_put_u8(&r->text, ']');
}

static bool next_edit(struct edit_reader *r, struct effect *out)
{
    struct json_visit v;

    do {
        if (r->is_whole || !json_walk_next(&r->walk, &v)) return false;
    } while (v.is_end);
    const bool in_array = v.depth > 0 && !v.is_member;
    if (v.depth == 0) {
        buf_put_u8(&r->path, '$');
        r->is_whole = write_whole_document(r);
    } else {
        struct json_step step = {.is_name = v.is_member, .name = v.node.name};

        if (in_array) step.index = (int64_t)v.index;
        r->path.len = r->path_len[v.depth - 1];
        json_put_step(&r->path, &step);
    }
    if (json_is_container(&v.node)) r->path_len[v.depth] = r->path.len;
    if (!r->is_whole) write_one_node(r, &v.node, in_array);
    r->field.len = 0;
    json_edit_encode_field(&r->field,
                           &(struct json_edit){.kind = in_array ? JSON_EDIT_INSERT : JSON_EDIT_SET,
                                               .tree_key = json_node_key(&v.node),
                                               .count = 1,
                                               .path = buf_bytes(&r->path)});
    out->field = buf_bytes(&r->field);
    out->value = buf_bytes(&r->text);
    return true;
}

const struct feed_edits json_feed_edits = {PART_JSON_EDIT, edited_tree_key, open_reader, next_edit,
                                           close_reader};
