/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the steps that all JSON commands share. See request.h. */
#include "data/json/commands/request.h"

#include "base/minmax.h"
#include "base/text.h"
#include "data/json/commands/whole.h"

/* ---- Errors ---- */

static struct reply *restart_reply(struct json_request *q)
{
    q->call->reply->out->len = q->reply_at;
    return q->call->reply;
}

bool json_fail(struct json_request *q, enum error_code error)
{
    restart_reply(q);
    return eval_fail(q->call, error);
}

static bool fail_on_input(struct json_request *q, const struct json_error *error)
{
    if (error->is_out_of_memory) return json_fail(q, ERROR_COMMAND_MEMORY);
    reply_errorf(restart_reply(q), error_by_code(ERROR_JSON_INPUT)->text, error->text);
    return false;
}

bool json_fail_no_match(struct json_request *q, const char *or_else)
{
    enum { QUOTED_BYTES_MAX = 256 };
    const struct bytes path = bytes_equal(q->path_text, BYTES_OF(".")) ? BYTES_OF("")
                                                                       : q->path_text;
    /* RedisJSON quotes a legacy path in the form of a JSONPath. */
    const char *start = !q->path.is_legacy                                        ? ""
                        : path.len == 0 || path.at[0] == '.' || path.at[0] == '[' ? "$"
                                                                                  : "$.";

    reply_errorf(restart_reply(q), error_by_code(ERROR_JSON_NO_PATH)->text, start,
                 (int)min_u64(path.len, QUOTED_BYTES_MAX), (const char *)path.at,
                 or_else != NULL ? " or " : "", or_else != NULL ? or_else : "");
    return false;
}

const char *json_type_name(const struct json_node *node)
{
    static const char *const names[] = {
        [JSON_NULL] = "null",       [JSON_FALSE] = "boolean",    [JSON_TRUE] = "boolean",
        [JSON_INTEGER] = "integer", [JSON_UNSIGNED] = "integer", [JSON_DOUBLE] = "number",
        [JSON_STRING] = "string",   [JSON_ARRAY] = "array",      [JSON_OBJECT] = "object",
    };

    return names[node->kind];
}

bool json_fail_type(struct json_request *q, const char *expected, const struct json_node *found)
{
    reply_errorf(restart_reply(q), error_by_code(ERROR_JSON_TYPE)->text, expected,
                 json_type_name(found));
    return false;
}

/* ---- The document and its paths ---- */

/* Makes q->document read q->whole. */
static void open_copy(struct json_request *q)
{
    json_document_close(&q->document);
    json_document_open(&q->document, &q->whole->c.tree, NULL, NULL, q->mem);
}

/* Copies a document under DOCUMENTS whole, unless the command can read the stored one. */
static void open_whole(struct json_request *q, struct bytes key)
{
    const struct view *view = q->call->view;
    struct buf text = buf_new(q->mem);
    struct json_value merged;

    if (view->multi_master->merge_documents(view->ctx, key, &text, &merged)) {
        q->whole = json_whole_new(&merged.source, &merged.root, q->mem);
        json_value_free(&merged);
    } else if ((q->call->command->flags & CF_WRITE) != 0) {
        q->document.omits_keys = q->document.ignores_memory_limit = true;
        q->whole = json_whole_new(&q->document.source, &q->document.root, q->mem);
    }
    if (q->whole != NULL) open_copy(q);
    buf_free(&text);
}

bool json_request_open(struct json_request *q, const struct command_call *call, struct bytes key)
{
    q->call = call;
    q->mem = eval_scratch_allocator(call);
    q->reply_at = call->reply->out->len;
    if (!elements_open(&q->stored, call, key, ITEM_JSON)) return false;
    q->exists = q->stored.item.type != ITEM_NONE;
    json_document_open(&q->document, &q->stored.c.tree, elements_load_value, &q->stored, q->mem);
    q->whole = NULL;
    if (call->is_multi_master && q->exists &&
        call->view->multi_master->has_whole_documents(call->view->ctx))
        open_whole(q, key);
    q->document.omits_keys = (call->command->flags & CF_WRITE) == 0;
    q->source = &q->document.source;
    q->has_path = q->has_matches = false;
    q->work = 0;
    q->edits = json_edits_new(call, key);
    q->edit_path = buf_new(q->mem);
    return true;
}

static void free_path(struct json_request *q)
{
    if (q->has_matches) json_matches_free(&q->matches);
    if (q->has_path) json_path_free(&q->path);
    q->has_path = q->has_matches = false;
    q->matches.count = 0;
}

void json_request_close(struct json_request *q)
{
    free_path(q);
    buf_free(&q->edit_path);
    json_edits_free(&q->edits);
    json_document_close(&q->document);
    json_whole_free(q->whole);
    elements_close(&q->stored);
}

bool json_request_find(struct json_request *q, struct bytes path)
{
    const uint64_t work_before = q->work;
    struct json_error error;

    free_path(q);
    q->path_text = path;
    q->has_path = json_path_parse(&q->path, path, q->mem, &error);
    if (!q->has_path) return fail_on_input(q, &error);
    if (!q->exists) return true;
    q->has_matches = json_path_find(&q->path, q->source, &q->document.root, &q->work, &q->matches,
                                    &error);
    eval_charge_script_work(q->call, (q->work - work_before) * EVAL_ELEMENT_BYTES);
    if (!q->has_matches) return fail_on_input(q, &error);
    return !q->document.is_out_of_memory || json_fail(q, ERROR_COMMAND_MEMORY);
}

bool json_request_may_read_match(struct json_request *q)
{
    /* The paths have read about `work` nodes, and one pass over the document is always allowed. */
    return q->document.n_reads <= q->work + q->document.tree->count + JSON_PATH_WORK_MAX ||
           json_fail(q, ERROR_JSON_WORK);
}

bool json_request_begin(struct json_request *q, const struct command_call *call, uint32_t at)
{
    if (!json_request_open(q, call, call->args[1])) return false;
    if (json_request_find(q, at < call->n_args ? call->args[at] : BYTES_OF("."))) return true;
    json_request_close(q);
    return false;
}

bool json_request_check(struct json_request *q)
{
    const enum error_code error = q->document.is_out_of_memory ? ERROR_COMMAND_MEMORY
                                                               : json_edits_check(&q->edits);

    return error == ERROR_NONE || json_fail(q, error);
}

/* Applies the planned edits to q->whole, and plans to store the result instead. */
static bool plan_whole_document(struct json_request *q)
{
    struct buf text = buf_new(q->mem);
    struct json_writer w = {.out = &text, .max_bytes = ELEMENT_VALUE_MAX};

    json_edits_apply(&q->edits, &q->whole->c);
    open_copy(q);
    json_write_node(&w, q->source, &q->document.root);
    q->edits.n_removed = q->stored.c.tree.count;
    if (w.is_full)
        q->edits.error = text.len > ELEMENT_VALUE_MAX ? ERROR_WRITE_LARGE : ERROR_WRITE_MEMORY;
    else
        json_edits_add(&q->edits,
                       &(struct json_edit){.kind = JSON_EDIT_SET,
                                           .tree_key = JSON_ROOT_KEY,
                                           .count = 1,
                                           .path = BYTES_OF("$"),
                                           .text = buf_bytes(&text)},
                       json_measure(q->source, &q->document.root, q->mem));
    buf_free(&text);
    return json_request_check(q);
}

bool json_request_commit(struct json_request *q)
{
    if (!json_request_check(q)) return false;
    if (q->whole != NULL && q->edits.planned.len > 0 && !plan_whole_document(q)) return false;
    json_edits_emit(&q->edits, !q->exists);
    return true;
}

/* ---- Values ---- */

bool json_input_parse(struct json_request *q, struct json_input *in, struct bytes text)
{
    enum { WORK_PER_INPUT = 8 };
    struct json_error error;

    eval_charge_script_work(q->call, text.len);
    coroutine_charge(q->mem, WORK_PER_INPUT);
    if (!json_parse(&in->value, text, q->mem, &error)) return fail_on_input(q, &error);
    in->size = json_measure(&in->value.source, &in->value.root, q->mem);
    in->text = text;
    return true;
}

bool json_reply_reserve(struct json_request *q, uint64_t bytes)
{
    const enum error_code error = q->document.is_out_of_memory
                                      ? ERROR_REPLY_MEMORY
                                      : eval_check_reply_capacity(q->call, bytes);

    eval_count_element(q->call);
    return error == ERROR_NONE || json_fail(q, error);
}

/* The text is written directly into the reply, after space for the header of a short string. */
enum { SHORT_HEADER_BYTES = sizeof "$10\r\n" - 1 };

struct json_writer json_reply_text_begin(struct json_request *q, struct json_format format,
                                         size_t *text_at)
{
    struct buf *out = q->call->reply->out;

    buf_extend(out, SHORT_HEADER_BYTES);
    *text_at = out->len;
    return (struct json_writer){
        .out = out, .format = format, .max_bytes = q->reply_at + REPLY_BYTES_MAX};
}

bool json_reply_text_end(struct json_request *q, const struct json_writer *w, size_t text_at)
{
    struct buf *out = w->out;
    const size_t len = out->len - text_at, header_at = text_at - SHORT_HEADER_BYTES;
    char digits[I64_TEXT_MAX];

    if (w->is_full)
        return json_fail(q, out->len > w->max_bytes ? ERROR_REPLY_LONG : ERROR_REPLY_MEMORY);
    if (!json_reply_reserve(q, 0)) return false;
    eval_charge_script_work(q->call, len);
    const size_t n_digits = format_i64(digits, (int64_t)len), header_len = n_digits + 3;
    buf_reserve(out, header_len);
    if (header_len != SHORT_HEADER_BYTES)
        memmove(out->at + header_at + header_len, out->at + text_at, len);
    out->at[header_at] = '$';
    memcpy(out->at + header_at + 1, digits, n_digits);
    memcpy(out->at + header_at + 1 + n_digits, "\r\n", 2);
    out->len = header_at + header_len + len;
    reply_bulk_end(q->call->reply);
    return true;
}

bool json_reply_node(struct json_request *q, const struct json_node *node)
{
    size_t text_at;
    struct json_writer w = json_reply_text_begin(q, (struct json_format){0}, &text_at);

    json_write_node(&w, q->source, node);
    return json_reply_text_end(q, &w, text_at);
}

/* ---- Edits ---- */

void json_start_edit_path(struct json_request *q, const struct json_location *location)
{
    q->edit_path.len = 0;
    json_put_location(&q->edit_path, &q->matches, location);
}

/* Counts the tree elements of `count` adjacent nodes, because MODE multi logs each removal. */
static void count_removed(struct json_request *q, const struct json_node *first, uint64_t count)
{
    struct tree_element e;
    struct tree_iter w;
    struct json_node node;

    if (!q->call->is_multi_master || (count == 1 && !json_is_container(first))) return;
    tree_seek(&w, q->document.tree, json_node_key(first));
    for (; count > 0 && tree_next(&w, &e); count--)
        if (json_document_find(&q->document, e.key, &node))
            q->edits.n_removed += json_measure(q->source, &node, q->mem).n_elements;
    tree_iter_close(&w);
}

void json_plan_replace(struct json_request *q, const struct json_node *old, struct json_edit edit,
                       struct json_size size)
{
    edit.kind = JSON_EDIT_SET;
    edit.tree_key = json_node_key(old);
    edit.count = 1;
    edit.path = buf_bytes(&q->edit_path);
    if (old->kind == JSON_STRING && old->string.len + VARINT_MAX + 1 >= TREE_EXTERNAL_BYTES_MIN)
        edit.order = json_document_order(&q->document, edit.tree_key);
    count_removed(q, old, 1);
    json_edits_add(&q->edits, &edit, size);
}

void json_plan_scalar(struct json_request *q, const struct json_location *location,
                      const struct json_node *scalar, struct json_edit edit)
{
    struct buf text = buf_new(q->mem);

    json_put_node(&text, NULL, scalar);
    edit.text = buf_bytes(&text);
    json_start_edit_path(q, location);
    json_plan_replace(q, &location->node, edit, json_measure(NULL, scalar, q->mem));
    buf_free(&text);
}

void json_plan_remove(struct json_request *q, const struct json_node *first, uint64_t count)
{
    const struct json_edit edit = {.kind = JSON_EDIT_REMOVE,
                                   .tree_key = json_node_key(first),
                                   .count = count,
                                   .path = buf_bytes(&q->edit_path)};

    count_removed(q, first, count);
    json_edits_add(&q->edits, &edit, (struct json_size){0});
}

/* `first` is the result of json_matches_find_overlaps(), or NULL for at most one match. */
static bool update_each_match(struct json_request *q, const struct json_update *update,
                              const uint32_t *first)
{
    struct reply *reply = q->call->reply;
    bool has_reply = !q->path.is_legacy;

    if (!q->path.is_legacy) reply_array(reply, q->matches.count);
    for (size_t i = 0; i < q->matches.count && q->edits.error == ERROR_NONE; i++) {
        const struct json_location *match = json_match(&q->matches, i);

        eval_count_element(q->call);
        if ((update->kinds & JSON_KIND_BIT(match->node.kind)) == 0) {
            if (!q->path.is_legacy) reply_null(reply);
            continue;
        }
        if (q->path.is_legacy) restart_reply(q);
        if (!update->edit(q, match, first != NULL && first[i] != i, update->ctx)) return false;
        has_reply = true;
    }
    return has_reply || json_fail_no_match(q, update->other_kind);
}

bool json_update_matches(struct json_request *q, const struct json_update *update)
{
    const size_t n = q->matches.count;

    if (!q->exists) return json_fail(q, ERROR_JSON_NO_KEY);
    if (n <= 1) return update_each_match(q, update, NULL);
    uint32_t *first = mem_alloc(q->mem, n * sizeof *first);
    json_matches_find_overlaps(&q->matches, first, NULL);
    const bool ok = update_each_match(q, update, first);
    mem_free(q->mem, first, n * sizeof *first);
    return ok;
}
