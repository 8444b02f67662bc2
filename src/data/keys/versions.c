/* SPDX-License-Identifier: Apache-2.0 */
/* Implements VGET, VSET, VDEL and CONFLICTS, which expose concurrently written values
 * (siblings) in MODE multi. The shard does most of the work through struct multi_master_view. */
#include "data/json/commands/request.h"

static const struct multi_master_view *require_multi_master(const struct command_call *call)
{
    if (call->view->multi_master == NULL) eval_reply_error(call, ERROR_NEEDS_MULTI);
    return call->view->multi_master;
}

static bool has_whole_documents(const struct command_call *call)
{
    return call->view->multi_master->has_whole_documents(call->view->ctx);
}

/* Appends the tree key of the scalar or whole document that the path args[at] matches to
 * `tree_key`, and sets *order to its order number. Returns false after replying with an error. */
static bool find_json_scalar(const struct command_call *call, uint32_t at, struct buf *tree_key,
                             uint64_t *order)
{
    struct json_request q;

    if (!eval_require_arity(call, call->n_args <= at + 1)) return false;
    if (!json_request_open(&q, call, call->args[1])) return false;
    q.document.omits_keys = false;
    bool ok = json_request_find(&q, call->args[at]);
    if (ok && has_whole_documents(call))
        ok = (q.matches.count == 1 && json_match(&q.matches, 0)->depth == 0) ||
             json_fail(&q, ERROR_JSON_NOT_WHOLE);
    else if (ok && (q.matches.count != 1 || json_is_container(json_request_node(&q, 0))))
        ok = json_fail(&q, ERROR_JSON_NOT_SCALAR);
    if (ok) {
        const struct bytes key = json_node_key(json_request_node(&q, 0));

        buf_put(tree_key, key.at, key.len);
        *order = json_document_order(&q.document, key);
    }
    json_request_close(&q);
    return ok;
}

/* Implements "VGET key [path]". */
void eval_vget(const struct command_call *call)
{
    const struct multi_master_view *multi_master = require_multi_master(call);
    struct buf tree_key = eval_scratch_buf(call);
    uint64_t order;

    if (multi_master != NULL && (call->n_args == 2 || find_json_scalar(call, 2, &tree_key, &order)))
        multi_master->reply_siblings(call->view->ctx, call, buf_bytes(&tree_key));
    buf_free(&tree_key);
}

/* Appends the stored form of the scalar in `text`. Returns false after replying with an error. */
static bool encode_json_scalar(const struct command_call *call, struct bytes text, uint64_t order,
                               struct buf *out)
{
    struct json_value value;
    struct json_error error;
    enum error_code refusal = ERROR_JSON_NOT_SCALAR;

    if (json_parse(&value, text, out->mem, &error)) {
        if (!json_is_container(&value.root))
            refusal = json_measure(NULL, &value.root, out->mem).has_long_string ? ERROR_MANY_VALUE
                                                                                : ERROR_NONE;
        if (refusal == ERROR_NONE) json_node_encode(out, &value.root, order);
        json_value_free(&value);
    }
    return eval_require_ok(call, refusal);
}

static void replace_versions(const struct command_call *call, const struct effect *e)
{
    if (!call->view->multi_master->may_replace(call->view->ctx, e, call->reply)) return;
    call->view->emit(call->view->ctx, e);
    reply_ok(call->reply);
}

/* Replaces the versions of a whole document that the context of `e` names. */
static void replace_documents(const struct command_call *call, const struct effect *e)
{
    struct json_request q;
    struct json_input in;

    if (!call->view->multi_master->may_replace(call->view->ctx, e, call->reply) ||
        !json_request_open(&q, call, e->key))
        return;
    if (json_input_parse(&q, &in, e->value)) {
        json_value_free(&in.value);
        buf_put_u8(&q.edit_path, '$');
        json_plan_replace(&q, &q.document.root, (struct json_edit){.text = in.text}, in.size);
        q.edits.context = e->context.len > 0 ? e->context : BYTES_OF("");
        if (json_request_commit(&q)) reply_ok(call->reply);
    }
    json_request_close(&q);
}

static void replace_json_versions(const struct command_call *call, struct effect e)
{
    struct buf tree_key = eval_scratch_buf(call), value = eval_scratch_buf(call);
    uint64_t order;
    const bool is_found = find_json_scalar(call, 4, &tree_key, &order);

    e.type = ITEM_JSON;
    e.field = buf_bytes(&tree_key);
    if (is_found && has_whole_documents(call)) {
        replace_documents(call, &e);
    } else if (is_found && encode_json_scalar(call, e.value, order, &value)) {
        e.value = buf_bytes(&value);
        replace_versions(call, &e);
    }
    buf_free(&tree_key);
    buf_free(&value);
}

/* Implements "VSET key context value [path]" and "VDEL key context". */
void eval_vset(const struct command_call *call)
{
    const struct multi_master_view *multi_master = require_multi_master(call);
    const bool adds = call->command->id == COMMAND_VSET;
    const struct effect e = {
        .kind = adds ? EFFECT_PUT : EFFECT_DELETE,
        .type = adds ? ITEM_STRING : ITEM_NONE,
        .key = call->args[1],
        .has_context = true,
        .context = call->args[2],
        .value = adds ? call->args[3] : (struct bytes){NULL, 0},
    };

    if (multi_master == NULL) return;
    if (call->n_args > 4)
        replace_json_versions(call, e);
    else
        replace_versions(call, &e);
}

/* Implements one shard's part of CONFLICTS, which lists recent conflicts between
 * concurrent writes. The server passes the maximum number of conflicts to list as the
 * only argument. */
void eval_conflicts(const struct command_call *call)
{
    const struct multi_master_view *multi_master = call->view->multi_master;
    int64_t count;

    if (!eval_parse_int_arg(call, 1, &count)) return;
    if (multi_master == NULL)
        reply_array(call->reply, 0);
    else
        multi_master->reply_conflicts(call->view->ctx, count > 0 ? (uint64_t)count : 0,
                                      call->reply);
}
