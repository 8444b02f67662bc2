/* SPDX-License-Identifier: Apache-2.0 */
/* Rebuilds the tree of a large document from its parts, and writes its text. See export_json.h. */
#include "migrate/export/export_json.h"

#include "data/json/rdb/rdb.h"
#include "data/json/stored/document.h"
#include "data/json/text/writer.h"
#include "data/rdb/dump.h"
#include "data/rdb/module.h"

static struct buf *page_slot(struct export_json *j, uint64_t number)
{
    const struct buf empty = buf_new(j->pages.mem);

    while (j->pages.len / sizeof empty <= number)
        buf_put(&j->pages, &empty, sizeof empty);
    return (struct buf *)j->pages.at + number;
}

static struct bytes find_page(void *ctx, uint64_t number)
{
    return buf_bytes(page_slot(ctx, number));
}

static void put_page(void *ctx, uint64_t number, struct bytes content, bool is_external)
{
    struct buf *page = page_slot(ctx, number), copy = buf_new(page->mem);

    (void)is_external;
    buf_put(&copy, content.at, content.len);
    buf_free(page);
    *page = copy;
}

static void drop_page(void *ctx, uint64_t number)
{
    buf_free(page_slot(ctx, number));
}

static void load_value(void *ctx, const struct tree_element *element, struct buf *out)
{
    const struct bytes value = find_page(ctx, element->external_page);

    buf_put(out, value.at, value.len);
}

void export_json_begin(struct export_json *j, struct export_file *out, struct mem *mem)
{
    *j = (struct export_json){
        .out = out,
        .pages = buf_new(mem),
        .page_store = {.find = find_page, .put = put_page, .drop = drop_page, .ctx = j}};
    tree_open(&j->tree, BYTES_OF(""), &j->page_store, mem);
}

static void add_part(struct export_json *j, struct export_input *in)
{
    struct mem *mem = j->pages.mem;
    struct buf key = buf_new(mem), value = buf_new(mem), elements = buf_new(mem);

    for (uint64_t n = export_input_read_length(in); n > 0 && !in->failed; n--) {
        buf_put_blob(&elements, export_input_read_string(in, &key));
        buf_put_blob(&elements, export_input_read_string(in, &value));
        if (!json_element_is_valid(buf_bytes(&key), buf_bytes(&value)))
            export_input_fail_invalid(in);
    }
    if (!in->failed) tree_put_all(&j->tree, buf_bytes(&elements));
    buf_free(&key);
    buf_free(&value);
    buf_free(&elements);
}

void export_json_add_payload(struct export_json *j, struct export_input *in)
{
    const uint64_t id = export_input_read_length(in);

    if (id == rdb_module_id(RDB_JSON_PART_TYPE_NAME, 0)) {
        add_part(j, in);
    } else if (rdb_module_id_is_json(id) && j->tree.count == 0) {
        dump_put_length(&j->out->buffer, id);
        export_input_copy(in, in->remaining_bytes - DUMP_FOOTER_BYTES, j->out);
    } else {
        export_input_fail_invalid(in);
    }
}

static void write_text(struct export_json *j)
{
    struct buf text = buf_new(j->pages.mem);
    struct json_document d;

    json_document_open(&d, &j->tree, load_value, j, text.mem);
    d.omits_keys = d.ignores_memory_limit = true;
    json_put_node(&text, &d.source, &d.root);
    json_document_close(&d);
    json_rdb_put_text_header(&j->out->buffer, text.len);
    export_file_append(j->out, buf_bytes(&text));
    buf_put_u8(&j->out->buffer, JSON_RDB_TEXT_END);
    buf_free(&text);
}

void export_json_end(struct export_json *j)
{
    if (j->tree.count > 0) write_text(j);
    tree_close(&j->tree);
    for (size_t number = 0; number < j->pages.len / sizeof(struct buf); number++)
        drop_page(j, number);
    buf_free(&j->pages);
}
