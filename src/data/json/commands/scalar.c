/* SPDX-License-Identifier: Apache-2.0 */
/* Implements JSON.TOGGLE, JSON.STRAPPEND, JSON.NUMINCRBY and JSON.NUMMULTBY. */
#include <math.h>
#include <stdckdint.h>

#include "data/json/commands/request.h"

/* ---- JSON.TOGGLE ---- */

static bool toggle(struct json_request *q, const struct json_location *match, bool is_repeat,
                   void *ctx)
{
    const bool result = match->node.kind == JSON_FALSE;

    (void)ctx;
    if (q->path.is_legacy)
        reply_bulk_str(q->call->reply, result ? "true" : "false");
    else
        reply_int(q->call->reply, result);
    if (!is_repeat)
        json_plan_scalar(q, match, &(struct json_node){.kind = result ? JSON_TRUE : JSON_FALSE},
                         (struct json_edit){0});
    return true;
}

void eval_json_toggle(const struct command_call *call)
{
    struct json_request q;

    if (!json_request_begin(&q, call, 2)) return;
    if (json_update_matches(&q, &(struct json_update){JSON_BOOLEANS, "not a bool", toggle, NULL}))
        json_request_commit(&q);
    json_request_close(&q);
}

/* ---- JSON.STRAPPEND ---- */

static bool append_string(struct json_request *q, const struct json_location *match, bool is_repeat,
                          void *ctx)
{
    const struct json_node *suffix = ctx;
    const struct bytes old = match->node.string;
    struct buf joined = buf_new(q->mem);

    if (suffix->kind != JSON_STRING) return json_fail_type(q, "string", suffix);
    const size_t len = old.len + suffix->string.len;
    if (len > ELEMENT_VALUE_MAX) return json_fail(q, ERROR_ELEMENT_LONG);
    reply_int(q->call->reply, (int64_t)len);
    if (is_repeat || len == old.len) return true;
    if (len > REPLY_UNCHECKED_BYTES && !mem_has_space(q->mem, 2 * len))
        return json_fail(q, ERROR_COMMAND_MEMORY);
    buf_reserve(&joined, len);
    buf_put(&joined, old.at, old.len);
    buf_put(&joined, suffix->string.at, suffix->string.len);
    json_plan_scalar(q, match,
                     &(struct json_node){.kind = JSON_STRING, .string = buf_bytes(&joined)},
                     (struct json_edit){0});
    buf_free(&joined);
    return true;
}

void eval_json_strappend(const struct command_call *call)
{
    const bool has_path = call->n_args > 3;
    struct json_request q;
    struct json_input in;

    if (!json_request_begin(&q, call, has_path ? 2 : call->n_args)) return;
    if (json_input_parse(&q, &in, call->args[has_path ? 3 : 2])) {
        const struct json_update update = {JSON_KIND_BIT(JSON_STRING), "not a string",
                                           append_string, &in.value.root};

        if (json_update_matches(&q, &update)) json_request_commit(&q);
        json_value_free(&in.value);
    }
    json_request_close(&q);
}

/* ---- JSON.NUMINCRBY and JSON.NUMMULTBY ---- */

/* Computes `a` + `b` or `a` * `b` exactly. Returns false if the result does not fit into `*out`. */
#define COMPUTE(multiplies, a, b, out) (!((multiplies) ? ckd_mul(out, a, b) : ckd_add(out, a, b)))

/* Computes with integers, of which at least one may be above INT64_MAX. */
static bool compute_integer(bool multiplies, const struct json_node *a, const struct json_node *b,
                            struct json_node *out)
{
    if (a->kind == JSON_UNSIGNED && b->kind == JSON_UNSIGNED) return false;
    const struct json_node *small = a->kind == JSON_INTEGER ? a : b, *other = small == a ? b : a;
    const bool is_large = other->kind == JSON_UNSIGNED;

    out->kind = JSON_INTEGER;
    if (is_large ? COMPUTE(multiplies, small->integer, other->unsigned_integer, &out->integer)
                 : COMPUTE(multiplies, small->integer, other->integer, &out->integer))
        return true;
    out->kind = JSON_UNSIGNED;
    return is_large ? COMPUTE(multiplies, small->integer, other->unsigned_integer,
                              &out->unsigned_integer)
                    : COMPUTE(multiplies, small->integer, other->integer, &out->unsigned_integer);
}

static enum error_code compute(bool multiplies, const struct json_node *a,
                               const struct json_node *b, struct json_node *out)
{
    if (!json_is_number(b)) return ERROR_JSON_NOT_NUMBER;
    if (a->kind != JSON_DOUBLE && b->kind != JSON_DOUBLE)
        return compute_integer(multiplies, a, b, out) ? ERROR_NONE : ERROR_JSON_OVERFLOW;
    const double x = json_number_as_double(a), y = json_number_as_double(b);
    out->kind = JSON_DOUBLE;
    out->real = multiplies ? x * y : x + y;
    return isfinite(out->real) ? ERROR_NONE : ERROR_JSON_NOT_FINITE;
}

struct arithmetic {
    struct json_node operand;
    bool multiplies;
};

/* Writes a result as a RESP3 number, or as a bulk string in RESP2. */
static void reply_number(struct reply *r, const struct json_node *number)
{
    char text[JSON_NUMBER_TEXT_MAX];

    if (r->version == 2)
        reply_bulk(r, (struct bytes){(const uint8_t *)text, json_format_number(text, number)});
    else if (number->kind == JSON_INTEGER)
        reply_int(r, number->integer);
    else
        reply_double(r, json_number_as_double(number));
}

static bool update_number(struct json_request *q, const struct json_location *match, bool is_repeat,
                          void *ctx)
{
    const struct arithmetic *a = ctx;
    struct json_node result = {.kind = JSON_NULL};
    struct json_edit edit = {0};
    const enum error_code error = compute(a->multiplies, &match->node, &a->operand, &result);

    if (error != ERROR_NONE) return json_fail(q, error);
    reply_number(q->call->reply, &result);
    if (!a->multiplies && a->operand.kind == JSON_INTEGER) edit.delta = a->operand.integer;
    if (!a->multiplies && a->operand.kind == JSON_DOUBLE) edit.float_delta = a->operand.real;
    if (!is_repeat) json_plan_scalar(q, match, &result, edit);
    return true;
}

/* Replaces the reply, a RESP2 array of numbers and nulls, with the text of a JSON array. */
static void convert_reply_to_text(struct json_request *q)
{
    struct buf *out = q->call->reply->out, text = buf_new(q->mem);
    struct cursor in = {out->at + q->reply_at, out->at + out->len};
    struct bytes element, number;
    int64_t n;

    check(reply_read_header(&in, '*', &n));
    buf_put_u8(&text, '[');
    while (reply_read_any(&in, &element)) {
        struct cursor one = cursor_of(element);

        if (text.len > 1) buf_put_u8(&text, ',');
        if (!reply_read_bulk(&one, &number)) number = BYTES_OF("null");
        buf_put(&text, number.at, number.len);
    }
    buf_put_u8(&text, ']');
    out->len = q->reply_at;
    reply_bulk(q->call->reply, buf_bytes(&text));
    buf_free(&text);
}

void eval_json_number(const struct command_call *call)
{
    struct arithmetic a = {.multiplies = call->command->id == COMMAND_JSON_NUMMULTBY};
    const struct json_update update = {JSON_NUMBERS, "does not contains a number", update_number,
                                       &a};
    struct json_request q;
    struct json_input in;

    if (!json_request_begin(&q, call, 2)) return;
    /* In RESP3, a legacy path gets an array too. */
    if (call->reply->version == 3) q.path.is_legacy = false;
    if (json_input_parse(&q, &in, call->args[3])) {
        a.operand = in.value.root;
        if (json_update_matches(&q, &update) && json_request_commit(&q) && !q.path.is_legacy &&
            call->reply->version == 2)
            convert_reply_to_text(&q);
        json_value_free(&in.value);
    }
    json_request_close(&q);
}
