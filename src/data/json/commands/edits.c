/* SPDX-License-Identifier: Apache-2.0 */
/* Collects, checks and emits the edits of one command. See edits.h. */
#include "data/json/commands/edits.h"

#include "data/collection/bulk.h"

/* Limits are checked while edits are planned once they have this size. */
enum { UNCHECKED_BYTES = 64 << 10 };
enum { EDIT_WORK = 16 }; /* In the units of base/coroutine.h. */

struct planned_edit {
    size_t at, field_len, text_len; /* The field and then the text are at this offset in `bytes`. */
    int64_t delta;
    double float_delta;
    uint32_t depth;
    bool removes;
    struct bytes tree_key; /* Set only while a removal is sorted. */
};

struct json_edits json_edits_new(const struct command_call *call, struct bytes key)
{
    const struct buf empty = eval_scratch_buf(call);

    return (struct json_edits){.call = call, .key = key, .planned = empty, .bytes = empty};
}

void json_edits_free(struct json_edits *edits)
{
    buf_free(&edits->bytes);
    buf_free(&edits->planned);
}

static size_t count_edits(const struct json_edits *edits)
{
    return edits->planned.len / sizeof(struct planned_edit);
}

/* Returns the reason why `n_edits` edits of this total size cannot be written, or ERROR_NONE. */
static enum error_code check_size(const struct command_call *call, struct bytes key,
                                  struct json_size size, uint64_t n_edits)
{
    /* MODE multi logs each tree element separately. */
    const struct bulk_size bulk = {
        .n_effects = n_edits + (call->is_multi_master ? size.n_elements : 0),
        .bytes = size.bytes,
        .only_removes = size.n_elements == 0,
    };

    if (size.has_long_string && call->is_multi_master) return ERROR_MANY_VALUE;
    return size.has_long_name ? ERROR_JSON_NAME_LONG : bulk_check_limits(call, key, bulk);
}

enum error_code json_edits_check(const struct json_edits *edits)
{
    return edits->error != ERROR_NONE ? edits->error
                                      : check_size(edits->call, edits->key, edits->size,
                                                   count_edits(edits) + edits->n_removed);
}

void json_edits_add(struct json_edits *edits, const struct json_edit *edit, struct json_size size)
{
    struct planned_edit p = {.at = edits->bytes.len,
                             .text_len = edit->text.len,
                             .delta = edit->delta,
                             .float_delta = edit->float_delta,
                             .depth = json_key_depth(edit->tree_key),
                             .removes = edit->kind == JSON_EDIT_REMOVE};
    const size_t len = edit->tree_key.len + edit->path.len + edit->text.len + 4 * VARINT_MAX;

    coroutine_charge(edits->bytes.mem, EDIT_WORK);
    edits->size.n_elements += size.n_elements;
    edits->size.bytes += size.bytes + len;
    edits->size.has_long_name |= size.has_long_name;
    edits->size.has_long_string |= size.has_long_string;
    if (edit->text.len > ELEMENT_VALUE_MAX) edits->error = ERROR_ELEMENT_LONG;
    if (edits->size.bytes > UNCHECKED_BYTES) edits->error = json_edits_check(edits);
    if (edits->error != ERROR_NONE) return;
    buf_reserve(&edits->bytes, len);
    json_edit_encode_field(&edits->bytes, edit);
    p.field_len = edits->bytes.len - p.at;
    buf_put_in_steps(&edits->bytes, edit->text);
    buf_put(&edits->planned, &p, sizeof p);
}

static struct effect planned_effect(const struct json_edits *edits, const struct planned_edit *p)
{
    const uint8_t *at = edits->bytes.at + p->at;

    return (struct effect){.kind = EFFECT_PUT,
                           .type = ITEM_JSON,
                           .key = edits->key,
                           .field = {at, p->field_len},
                           .value = {at + p->field_len, p->text_len},
                           .delta = p->delta,
                           .float_delta = p->float_delta};
}

static int compare_edits(const void *a, const void *b)
{
    const struct planned_edit *x = ((const struct sort_item *)a)->at;
    const struct planned_edit *y = ((const struct sort_item *)b)->at;

    return x->removes ? bytes_compare(y->tree_key, x->tree_key) : x < y ? -1 : 1;
}

/* Passes the edits to `c` if that is not NULL, and else emits them with these flags. */
static void perform_edits(struct json_edits *edits, struct collection *c, uint8_t flags)
{
    struct planned_edit *planned = (void *)edits->planned.at;
    const size_t n = count_edits(edits);
    struct sort_item *order = mem_alloc(edits->bytes.mem, n * sizeof *order);
    struct json_edit edit;

    for (size_t i = 0; i < n; i++) {
        struct planned_edit *p = &planned[i];

        eval_count_element(edits->call);
        order[i] = (struct sort_item){2 * (JSON_DEPTH_MAX - p->depth) + !p->removes, p};
        if (!p->removes) continue;
        const struct effect e = planned_effect(edits, p);
        check(json_edit_decode(&e, &edit));
        p->tree_key = edit.tree_key;
    }
    sort_items(order, n, compare_edits, edits->bytes.mem);
    for (size_t i = 0; i < n; i++) {
        struct effect e = planned_effect(edits, order[i].at);

        e.flags = flags;
        e.has_context = edits->context.at != NULL;
        e.context = edits->context;
        if (c != NULL)
            json_apply_effect(c, &e);
        else
            elements_emit_unopened(edits->call, &e);
    }
    mem_free(edits->bytes.mem, order, n * sizeof *order);
}

void json_edits_emit(struct json_edits *edits, bool creates)
{
    eval_charge_script_work(edits->call, edits->size.n_elements * EVAL_ELEMENT_BYTES);
    perform_edits(edits, NULL, creates ? EFFECT_CREATED : 0);
}

void json_edits_apply(struct json_edits *edits, struct collection *c)
{
    perform_edits(edits, c, 0);
    edits->planned.len = edits->bytes.len = 0;
    edits->size = (struct json_size){0};
}

void json_result_set_add_document(struct result_set *g, struct bytes text, struct json_size size)
{
    size.bytes += text.len;
    g->error = text.len > ELEMENT_VALUE_MAX ? ERROR_WRITE_LARGE
                                            : check_size(g->call, BYTES_OF(""), size, 1);
    (void)result_set_add(g, json_edit_of_root(BYTES_OF(""), text).field, text);
}
