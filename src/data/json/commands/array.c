/* SPDX-License-Identifier: Apache-2.0 */
/* Implements JSON.ARRAPPEND, JSON.ARRINSERT, JSON.ARRPOP and JSON.ARRTRIM. */
#include "base/minmax.h"
#include "base/sort.h"
#include "data/json/commands/request.h"
#include "data/multi/json_plan.h"
#include "data/multi/list_position.h"

enum {
    COUNTER_BYTES = sizeof(uint64_t),
    /* An insert that would need a longer position writes the whole array again instead. */
    SHORT_POSITION_MAX = 256,
};

static struct json_node element_at(struct json_request *q, const struct json_node *array,
                                   uint64_t index)
{
    struct json_node node;

    q->source->ops->elements(q->source, array, index, 1, &node);
    return node;
}

/* Sets q->edit_path to the path of an element of the matched array. */
static void start_element_path(struct json_request *q, const struct json_location *array,
                               uint64_t index)
{
    json_start_edit_path(q, array);
    json_put_step(&q->edit_path, &(struct json_step){.index = (int64_t)index});
}

static void update_arrays(struct json_request *q,
                          bool (*edit)(struct json_request *, const struct json_location *, bool,
                                       void *),
                          void *ctx)
{
    const struct json_update update = {JSON_KIND_BIT(JSON_ARRAY), "not an array", edit, ctx};

    if (json_update_matches(q, &update)) json_request_commit(q);
}

/* ---- Positions ---- */

static struct bytes position_at(struct json_request *q, const struct json_node *array,
                                uint64_t index)
{
    const struct json_node node = element_at(q, array, index);
    struct json_key key;

    return json_key_decode(json_node_key(&node), &key) ? key.step : BYTES_OF("");
}

static void append_counter(struct buf *out, uint64_t counter)
{
    store_u64be(buf_extend(out, COUNTER_BYTES), counter);
}

/* Sets `out` to the position of the first of `count` elements between two positions. An empty
 * position stands for an end of the array. Returns false if there is no such position. */
static bool choose_position(struct bytes low, struct bytes high, uint64_t count, struct buf *out)
{
    enum { MIDDLE_BYTE = 0x80 };

    if (low.len == 0 || high.len == 0) {
        const struct bytes neighbour = low.len > 0 ? low : high;
        const uint64_t counter = neighbour.len > 0 ? sort_key_of_text(neighbour)
                                                   : LIST_POSITION_INITIAL - 1;

        append_counter(out, high.len > 0 ? counter - count : counter + 1);
        return high.len > 0 ? counter >= count : counter <= UINT64_MAX - count;
    }
    list_position_between(low, high, out);
    if (count > 1)
        append_counter(out, LIST_POSITION_INITIAL);
    else
        buf_put_u8(out, MIDDLE_BYTE);
    return bytes_compare(low, buf_bytes(out)) < 0 && bytes_compare(buf_bytes(out), high) < 0;
}

/* ---- JSON.ARRAPPEND and JSON.ARRINSERT ---- */

struct insertion {
    bool appends;
    int64_t index;
    struct buf text; /* A JSON array of the new elements. */
    uint64_t count;
    uint32_t depth; /* The deepest nesting in one of the elements. */
    struct json_size size;
};

/* Plans to replace the array with a copy that has the new elements, and short positions. */
static void plan_rewrite(struct json_request *q, const struct json_location *match, uint64_t index,
                         const struct insertion *in)
{
    const uint64_t len = json_request_length(q, &match->node);
    struct json_size size = json_measure(q->source, &match->node, q->mem);
    struct buf text = buf_new(q->mem);

    for (uint64_t i = 0; i <= len && text.len <= ELEMENT_VALUE_MAX; i++) {
        buf_put_u8(&text, i == 0 ? '[' : ',');
        if (i == index) {
            buf_put(&text, in->text.at + 1, in->text.len - 2);
        } else {
            const struct json_node node = element_at(q, &match->node, i - (i > index));
            json_put_node(&text, q->source, &node);
        }
    }
    buf_put_u8(&text, ']');
    size.n_elements += in->size.n_elements;
    size.bytes += in->size.bytes;
    size.has_long_name |= in->size.has_long_name;
    json_start_edit_path(q, match);
    json_plan_replace(q, &match->node, (struct json_edit){.text = buf_bytes(&text)}, size);
    buf_free(&text);
}

static void plan_insert(struct json_request *q, const struct json_location *match, uint64_t index,
                        struct bytes position, const struct insertion *in)
{
    const struct json_prefix prefix = json_node_prefix(&match->node);
    struct json_size size = in->size;
    struct buf key = buf_new(q->mem);

    json_key_append_child(&key, &prefix, position);
    size.bytes += 2 * in->count * position.len;
    start_element_path(q, match, index);
    json_edits_add(&q->edits,
                   &(struct json_edit){.kind = JSON_EDIT_INSERT,
                                       .tree_key = buf_bytes(&key),
                                       .count = in->count,
                                       .path = buf_bytes(&q->edit_path),
                                       .text = buf_bytes(&in->text)},
                   size);
    buf_free(&key);
}

static bool insert(struct json_request *q, const struct json_location *match, bool is_repeat,
                   void *ctx)
{
    const struct insertion *in = ctx;
    const struct json_node *array = &match->node;
    const int64_t len = (int64_t)json_request_length(q, array);
    const int64_t at = in->appends ? len : in->index < 0 ? len + in->index : in->index;
    struct buf position = buf_new(q->mem);
    bool ok = true;

    if (at < 0 || at > len) return json_fail(q, ERROR_JSON_INDEX_BOUNDS);
    if (match->depth + 1 + in->depth > JSON_DEPTH_MAX) return json_fail(q, ERROR_JSON_DEPTH);
    reply_int(q->call->reply, len + (int64_t)in->count);
    if (is_repeat) return true;
    const uint64_t index = (uint64_t)at;
    const struct bytes low = at > 0 ? position_at(q, array, index - 1) : BYTES_OF("");
    const struct bytes high = at < len ? position_at(q, array, index) : BYTES_OF("");
    /* A rewrite would undo other edits inside the array, of this command or of other replicas. */
    const bool may_rewrite = q->matches.count == 1 && !q->call->is_multi_master;
    if (choose_position(low, high, in->count, &position) &&
        position.len <=
            (may_rewrite ? SHORT_POSITION_MAX : JSON_POSITION_MAX - JSON_POSITION_SUFFIX_MAX))
        plan_insert(q, match, index, buf_bytes(&position), in);
    else if (may_rewrite)
        plan_rewrite(q, match, index, in);
    else
        ok = json_fail(q, ERROR_JSON_POSITION);
    buf_free(&position);
    return ok;
}

/* Parses the new elements, which are the arguments from `first` on. */
static bool parse_elements(struct json_request *q, uint32_t first, struct insertion *in)
{
    struct json_input element;

    for (uint32_t i = first; i < q->call->n_args; i++, in->count++) {
        if (!json_input_parse(q, &element, q->call->args[i])) return false;
        if (element.value.depth > in->depth) in->depth = element.value.depth;
        json_value_free(&element.value);
        in->size.n_elements += element.size.n_elements;
        in->size.bytes += element.size.bytes;
        in->size.has_long_name |= element.size.has_long_name;
        in->size.has_long_string |= element.size.has_long_string;
        buf_put_u8(&in->text, i == first ? '[' : ',');
        buf_put(&in->text, element.text.at, element.text.len);
    }
    buf_put_u8(&in->text, ']');
    return true;
}

void eval_json_arrinsert(const struct command_call *call)
{
    struct insertion in = {.appends = call->command->id == COMMAND_JSON_ARRAPPEND,
                           .text = eval_scratch_buf(call)};
    struct json_request q;

    if (!in.appends && !eval_parse_int_arg(call, 3, &in.index)) return;
    if (!json_request_begin(&q, call, 2)) return;
    if (parse_elements(&q, in.appends ? 3 : 4, &in)) update_arrays(&q, insert, &in);
    buf_free(&in.text);
    json_request_close(&q);
}

/* ---- JSON.ARRPOP and JSON.ARRTRIM ---- */

/* Converts an index that may be negative or out of range to the nearest index of an element. The
 * array must not be empty. */
static int64_t clamp_index(int64_t index, int64_t len)
{
    return index < 0 ? max_i64(0, len + index) : min_i64(index, len - 1);
}

static void plan_range_removal(struct json_request *q, const struct json_location *match,
                               int64_t from, int64_t to)
{
    if (from >= to) return;
    const struct json_node first = element_at(q, &match->node, (uint64_t)from);
    start_element_path(q, match, (uint64_t)from);
    json_plan_remove(q, &first, (uint64_t)(to - from));
}

static bool pop(struct json_request *q, const struct json_location *match, bool is_repeat,
                void *ctx)
{
    const int64_t len = (int64_t)json_request_length(q, &match->node);

    if (len == 0) {
        reply_null(q->call->reply);
        return true;
    }
    const int64_t index = clamp_index(*(const int64_t *)ctx, len);
    const struct json_node node = element_at(q, &match->node, (uint64_t)index);
    if (!is_repeat) plan_range_removal(q, match, index, index + 1);
    return json_reply_node(q, &node);
}

void eval_json_arrpop(const struct command_call *call)
{
    struct json_request q;
    int64_t index = -1;

    if (call->n_args > 3 && !eval_parse_int_arg(call, 3, &index)) return;
    if (!json_request_begin(&q, call, 2)) return;
    update_arrays(&q, pop, &index);
    json_request_close(&q);
}

struct kept_range {
    int64_t start, stop; /* Both are inclusive. */
};

static bool trim(struct json_request *q, const struct json_location *match, bool is_repeat,
                 void *ctx)
{
    const struct kept_range *r = ctx;
    const int64_t len = (int64_t)json_request_length(q, &match->node);
    const int64_t end = len > 0 ? clamp_index(r->stop, len) + 1 : 0;
    const int64_t start = len == 0 || r->start >= len ? end
                                                      : min_i64(clamp_index(r->start, len), end);

    reply_int(q->call->reply, end - start);
    if (is_repeat) return true;
    plan_range_removal(q, match, end, len);
    plan_range_removal(q, match, 0, start);
    return true;
}

void eval_json_arrtrim(const struct command_call *call)
{
    struct json_request q;
    struct kept_range r;

    if (!eval_parse_int_arg(call, 3, &r.start) || !eval_parse_int_arg(call, 4, &r.stop) ||
        !json_request_begin(&q, call, 2))
        return;
    update_arrays(&q, trim, &r);
    json_request_close(&q);
}
