/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the commands that report a property of each match: JSON.TYPE, JSON.STRLEN,
 * JSON.ARRLEN, JSON.ARRINDEX, JSON.OBJLEN, JSON.OBJKEYS, JSON.RESP and JSON.DEBUG MEMORY. */
#include "base/minmax.h"
#include "data/json/commands/request.h"
#include "data/json/compare.h"
#include "data/json/walk.h"

/* RedisJSON's commands differ in their replies when there is nothing to report. */
enum fallback {
    REPLY_NULL = 0,
    REPLY_ZERO,
    REPLY_EMPTY_ARRAY,
    FAIL_NO_KEY,
    FAIL_NO_MATCH,
    FAIL_NO_MATCH_OR_KIND,
    FAIL_TYPE,
};

struct inspection {
    unsigned kinds;        /* The JSON_KIND_BIT() of each kind of node that has the property. */
    const char *kind_name; /* For FAIL_TYPE and FAIL_NO_MATCH_OR_KIND. */
    bool (*reply)(struct json_request *q, const struct json_node *node, void *ctx);
    enum fallback no_key;
    enum fallback legacy_no_key, legacy_no_match, legacy_other_kind;
};

static void reply_fallback(struct json_request *q, const struct inspection *how, enum fallback f)
{
    switch (f) {
    case REPLY_NULL: reply_null(q->call->reply); break;
    case REPLY_ZERO: reply_int(q->call->reply, 0); break;
    case REPLY_EMPTY_ARRAY: reply_array(q->call->reply, 0); break;
    case FAIL_NO_KEY: json_fail(q, ERROR_JSON_NO_KEY); break;
    case FAIL_NO_MATCH: json_fail_no_match(q, NULL); break;
    case FAIL_NO_MATCH_OR_KIND:
        json_fail_no_match(q, how->kinds == JSON_KIND_BIT(JSON_ARRAY) ? "not an array"
                                                                      : "not an object");
        break;
    case FAIL_TYPE: json_fail_type(q, how->kind_name, json_request_node(q, 0)); break;
    }
}

static void inspect_matches(struct json_request *q, const struct inspection *how, void *ctx)
{
    const bool is_legacy = q->path.is_legacy;
    const size_t n = is_legacy ? 1 : q->matches.count;

    if (!q->exists || q->matches.count < n) {
        reply_fallback(q, how,
                       q->exists   ? how->legacy_no_match
                       : is_legacy ? how->legacy_no_key
                                   : how->no_key);
        return;
    }
    if (!is_legacy) reply_array(q->call->reply, n);
    for (size_t i = 0; i < n; i++) {
        const struct json_node *node = json_request_node(q, i);

        if ((how->kinds & JSON_KIND_BIT(node->kind)) == 0)
            reply_fallback(q, how, is_legacy ? how->legacy_other_kind : REPLY_NULL);
        else if (!json_request_may_read_match(q) || !how->reply(q, node, ctx) ||
                 !json_reply_reserve(q, 0))
            return;
    }
}

/* Evaluates a command with the arguments "key [path]". */
static void inspect(const struct command_call *call, const struct inspection *how)
{
    struct json_request q;

    if (!json_request_begin(&q, call, 2)) return;
    inspect_matches(&q, how, NULL);
    json_request_close(&q);
}

/* ---- Types and lengths ---- */

static bool reply_type(struct json_request *q, const struct json_node *node, void *ctx)
{
    (void)ctx;
    reply_bulk_str(q->call->reply, json_type_name(node));
    return true;
}

void eval_json_type(const struct command_call *call)
{
    static const struct inspection how = {.kinds = JSON_ALL_KINDS, .reply = reply_type};
    struct json_request q;

    if (!json_request_begin(&q, call, 2)) return;
    if (call->reply->version == 3) reply_array(call->reply, 1);
    inspect_matches(&q, &how, NULL);
    json_request_close(&q);
}

static bool reply_length(struct json_request *q, const struct json_node *node, void *ctx)
{
    (void)ctx;
    reply_int(q->call->reply, (int64_t)(node->kind == JSON_STRING ? node->string.len
                                                                  : json_request_length(q, node)));
    return true;
}

void eval_json_strlen(const struct command_call *call)
{
    inspect(call, &(struct inspection){JSON_KIND_BIT(JSON_STRING), "string", reply_length,
                                       FAIL_NO_KEY, REPLY_NULL, FAIL_NO_MATCH, FAIL_TYPE});
}

void eval_json_arrlen(const struct command_call *call)
{
    inspect(call,
            &(struct inspection){JSON_KIND_BIT(JSON_ARRAY), "array", reply_length, FAIL_NO_KEY,
                                 REPLY_NULL, FAIL_NO_MATCH, FAIL_NO_MATCH_OR_KIND});
}

void eval_json_objlen(const struct command_call *call)
{
    inspect(call, &(struct inspection){JSON_KIND_BIT(JSON_OBJECT), "object", reply_length,
                                       FAIL_NO_MATCH_OR_KIND, REPLY_NULL, REPLY_NULL, FAIL_TYPE});
}

static bool reply_names(struct json_request *q, const struct json_node *object, void *ctx)
{
    struct buf nodes = buf_new(q->mem);
    bool ok = true;

    (void)ctx;
    q->source->ops->members(q->source, object, &nodes);
    const struct json_node *members = (void *)nodes.at;
    const size_t n = nodes.len / sizeof *members;
    reply_array(q->call->reply, n);
    for (size_t i = 0; i < n && (ok = json_reply_reserve(q, members[i].name.len)); i++)
        reply_bulk(q->call->reply, members[i].name);
    buf_free(&nodes);
    return ok;
}

void eval_json_objkeys(const struct command_call *call)
{
    inspect(call, &(struct inspection){JSON_KIND_BIT(JSON_OBJECT), "object", reply_names,
                                       FAIL_NO_KEY, REPLY_NULL, REPLY_NULL, FAIL_NO_MATCH_OR_KIND});
}

/* ---- JSON.RESP ---- */

/* Writes a scalar, or the start of a container. */
static void reply_visit(struct json_request *q, const struct json_node *node)
{
    struct reply *r = q->call->reply;

    switch (node->kind) {
    case JSON_NULL: reply_null(r); break;
    case JSON_FALSE: reply_simple(r, "false"); break;
    case JSON_TRUE: reply_simple(r, "true"); break;
    case JSON_INTEGER: reply_int(r, node->integer); break;
    case JSON_UNSIGNED:
    case JSON_DOUBLE: reply_double(r, json_number_as_double(node)); break;
    case JSON_STRING: reply_bulk(r, node->string); break;
    case JSON_ARRAY:
        reply_array(r, 1 + json_request_length(q, node));
        reply_simple(r, "[");
        break;
    case JSON_OBJECT:
        reply_array(r, 1 + 2 * json_request_length(q, node));
        reply_simple(r, "{");
        break;
    }
}

static bool reply_as_resp(struct json_request *q, const struct json_node *node, void *ctx)
{
    struct json_walk walk;
    struct json_visit v;
    bool ok = true;

    (void)ctx;
    for (json_walk_start(&walk, q->source, node, q->mem); ok && json_walk_next(&walk, &v);) {
        const size_t len = v.node.name.len + (v.node.kind == JSON_STRING ? v.node.string.len : 0);

        if (v.is_end || !(ok = json_reply_reserve(q, len))) continue;
        if (v.is_member) reply_bulk(q->call->reply, v.node.name);
        reply_visit(q, &v.node);
    }
    json_walk_free(&walk);
    return ok;
}

void eval_json_resp(const struct command_call *call)
{
    inspect(call, &(struct inspection){.kinds = JSON_ALL_KINDS,
                                       .reply = reply_as_resp,
                                       .legacy_no_match = FAIL_NO_MATCH});
}

/* ---- JSON.DEBUG MEMORY ---- */

struct stored_size {
    uint64_t bytes, n_elements;
};

static void add_element_size(void *ctx, struct bytes key, struct bytes value)
{
    struct stored_size *size = ctx;

    size->bytes += key.len + value.len;
    size->n_elements++;
}

static bool reply_stored_size(struct json_request *q, const struct json_node *node, void *ctx)
{
    struct stored_size size = {0};

    (void)ctx;
    if (q->work > JSON_PATH_WORK_MAX) return json_fail(q, ERROR_JSON_WORK);
    json_expand(q->source, node, json_node_key(node), 0, q->mem, add_element_size, &size);
    q->work += size.n_elements + size.bytes / 1024;
    reply_int(q->call->reply, (int64_t)size.bytes);
    return true;
}

void eval_json_debug_memory(const struct command_call *call)
{
    static const struct inspection how = {.kinds = JSON_ALL_KINDS,
                                          .reply = reply_stored_size,
                                          .no_key = REPLY_EMPTY_ARRAY,
                                          .legacy_no_key = REPLY_ZERO,
                                          .legacy_no_match = FAIL_NO_MATCH};
    struct json_request q;

    if (!json_request_open(&q, call, call->args[2])) return;
    q.document.omits_keys = false;
    if (json_request_find(&q, call->n_args > 3 ? call->args[3] : BYTES_OF(".")))
        inspect_matches(&q, &how, NULL);
    json_request_close(&q);
}

/* ---- JSON.ARRINDEX ---- */

struct search {
    struct json_input wanted;
    int64_t start, stop;
};

static bool reply_index(struct json_request *q, const struct json_node *array, void *ctx)
{
    enum { BATCH = 64 };
    struct search *s = ctx;
    struct json_comparison c = {.equality = JSON_SAME_KIND, .mem = q->mem};
    struct json_node nodes[BATCH];
    const int64_t len = (int64_t)json_request_length(q, array);
    const int64_t start = max_i64(0, s->start < 0 ? len + s->start : min_i64(s->start, len - 1));
    const int64_t stop = s->stop <= 0 ? len + s->stop : min_i64(s->stop, len);
    int64_t found = -1;

    /* The limit applies between arrays, so that one array of any length can be searched. */
    if (q->work > JSON_PATH_WORK_MAX) return json_fail(q, ERROR_JSON_WORK);
    for (int64_t i = start; found < 0 && i < stop; i++, c.work++) {
        const size_t at = (size_t)(i - start) % BATCH;

        if (at == 0)
            q->source->ops->elements(q->source, array, (uint64_t)i,
                                     (size_t)min_i64(BATCH, stop - i), nodes);
        if (json_equal(&c, q->source, &nodes[at], &s->wanted.value.source, &s->wanted.value.root))
            found = i;
    }
    q->work += c.work;
    reply_int(q->call->reply, found);
    return true;
}

void eval_json_arrindex(const struct command_call *call)
{
    static const struct inspection how = {JSON_KIND_BIT(JSON_ARRAY),
                                          "array",
                                          reply_index,
                                          FAIL_NO_MATCH,
                                          FAIL_NO_MATCH,
                                          FAIL_NO_MATCH,
                                          FAIL_TYPE};
    struct search s = {.start = 0, .stop = 0};
    struct json_request q;

    if (!eval_require_arity(call, call->n_args <= 6)) return;
    if ((call->n_args > 4 && !eval_parse_int_arg(call, 4, &s.start)) ||
        (call->n_args > 5 && !eval_parse_int_arg(call, 5, &s.stop)) ||
        !json_request_begin(&q, call, 2))
        return;
    if (json_input_parse(&q, &s.wanted, call->args[3])) {
        inspect_matches(&q, &how, &s);
        json_value_free(&s.wanted.value);
    }
    json_request_close(&q);
}
