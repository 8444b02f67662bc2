/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the helpers that all commands use to emit effects, parse arguments and reply. */
#include "data/eval.h"

#include "base/check.h"
#include "base/text.h"
#include "data/type.h"

enum error_code eval_check_restricted_collection(const struct view *view, enum item_type type,
                                                 uint64_t n)
{
    const enum error_code error = data_type_of(type)->leaderless_error;

    if (type_is_too_new(view, type)) return ERROR_NEWER_COMMAND;
    if (!view->in_paxos) return ERROR_NONE;
    return error == ERROR_NONE && n > PAXOS_ELEMENTS_MAX ? ERROR_PAXOS_LARGE : error;
}

void eval_reply_bulk(const struct command_call *call, struct bytes value)
{
    reply_bulk_begin(call->reply, value.len);
    buf_put_in_steps(call->reply->out, value);
    reply_bulk_end(call->reply);
}

static uint64_t reply_len(const struct command_call *call)
{
    return command_reply_bytes(call->reply, call->external) - call->reply_start;
}

bool eval_exceeds_reply_limit(const struct command_call *call, uint64_t bytes)
{
    const uint64_t len = reply_len(call);

    return len > REPLY_BYTES_MAX || bytes > REPLY_BYTES_MAX - len;
}

bool eval_retry_when_memory_frees(const struct command_call *call, bool throttled)
{
    const struct view *view = call->view;

    if (view == NULL || view->await_memory == NULL || call->aborted == NULL ||
        !view->await_memory(view->ctx, throttled))
        return false;
    *call->aborted = true;
    return true;
}

enum error_code eval_check_reply_capacity(const struct command_call *call, uint64_t bytes)
{
    if (eval_exceeds_reply_limit(call, bytes)) return ERROR_REPLY_LONG;
    /* For a script, use the buffer's real length. reply_len() includes an offset there, which
     * serves to lower the limit on the reply size. */
    const uint64_t len = call->work_bytes != NULL ? call->reply->out->len : reply_len(call);
    if (len + bytes <= REPLY_UNCHECKED_BYTES || mem_has_space(call->reply->out->mem, bytes))
        return ERROR_NONE;
    (void)eval_retry_when_memory_frees(call, false);
    return ERROR_REPLY_MEMORY;
}

bool eval_require_reply_space(const struct command_call *call, uint64_t bytes)
{
    return eval_require_ok(call, eval_check_reply_capacity(call, bytes));
}

void eval_delete_key(const struct command_call *call, struct bytes key, enum item_type type)
{
    const uint8_t flags = item_is_tree_type(type) ? EFFECT_WAS_COLLECTION : 0;
    const struct effect e = {.kind = EFFECT_DELETE, .flags = flags, .key = key};
    call->view->emit(call->view->ctx, &e);
}

void eval_emit_repetition(const struct command_call *call, const struct effect *e)
{
    const struct view *view = call->view;

    (view->multi_master != NULL ? view->multi_master->emit_without_event : view->emit)(view->ctx,
                                                                                       e);
}

void eval_persist_key(const struct command_call *call, struct bytes key, const struct item *item)
{
    if (item->expires_at_ms != 0)
        eval_set_expiry(call, key, 0);
    else if (call->is_multi_master)
        eval_emit_repetition(call, &(struct effect){.kind = EFFECT_EXPIRY, .key = key});
}

void eval_set_expiry(const struct command_call *call, struct bytes key, int64_t expires_at_ms)
{
    const struct effect e = {.kind = EFFECT_EXPIRY, .key = key, .expires_at_ms = expires_at_ms};
    call->view->emit(call->view->ctx, &e);
}

void eval_reply_error(const struct command_call *call, enum error_code error)
{
    if (error == ERROR_FULL_MEMORY || error == ERROR_COMMAND_MEMORY || error == ERROR_REPLY_MEMORY)
        (void)eval_retry_when_memory_frees(call, false);
    const struct view *view = call->view;
    struct error_keyspace keyspace = {NULL, NULL};
    char text[ERROR_FORMAT_MAX];

    if (view != NULL && view->keyspace != NULL) keyspace = view->keyspace(view->ctx);
    reply_error(call->reply, error_format(error, call->command->name, keyspace, text));
}

void eval_reply_error_with_command(const struct command_call *call, enum error_code error)
{
    reply_errorf(call->reply, error_by_code(error)->text, call->command->name);
}

bool eval_require_arity(const struct command_call *call, bool holds)
{
    if (!holds) eval_reply_error_with_command(call, ERROR_ARITY);
    return holds;
}

uint32_t eval_match_keyword(struct bytes word, const char *const *names, uint32_t n)
{
    uint32_t i = 0;

    while (i < n && !bytes_equal_nocase(word, names[i]))
        i++;
    return i;
}

bool eval_parse_int_arg(const struct command_call *call, uint32_t at, int64_t *out)
{
    return parse_i64(call->args[at], out) || eval_fail(call, ERROR_NOT_INT);
}

bool eval_parse_numkeys(const struct command_call *call, uint32_t at, uint32_t *n)
{
    int64_t keys;

    if (!parse_i64(call->args[at], &keys) || keys < 1) return eval_fail(call, ERROR_NUMKEYS_ZERO);
    if (keys > (int64_t)(call->n_args - at - 1))
        return eval_fail(call,
                         call->command->id == COMMAND_SINTERCARD ? ERROR_NUMKEYS : ERROR_SYNTAX);
    *n = (uint32_t)keys;
    return true;
}

bool eval_parse_pop_count(const struct command_call *call, enum error_code too_many, uint64_t *n)
{
    *n = 1;
    if (call->n_args > 3) {
        eval_reply_error_with_command(call, too_many);
        return false;
    }
    return call->n_args == 2 || parse_nonnegative_i64(call->args[2], n) ||
           eval_fail(call, ERROR_NOT_POSITIVE);
}

bool eval_parse_limit(const struct command_call *call, uint32_t at, uint64_t *max_count)
{
    int64_t limit = 0;

    for (; at < call->n_args; at += 2) {
        if (at + 1 == call->n_args || !bytes_equal_nocase(call->args[at], "limit"))
            return eval_fail(call, ERROR_SYNTAX);
        if (!parse_i64(call->args[at + 1], &limit) || limit < 0)
            return eval_fail(call, ERROR_LIMIT_BELOW);
    }
    *max_count = limit > 0 ? (uint64_t)limit : UINT64_MAX;
    return true;
}

/* Returns the next key index in "numkeys key [key ...]", where numkeys is argument
 * `at`. */
static uint32_t next_key_in_numkeys_list(uint32_t after, const struct bytes *args, uint32_t n_args,
                                         uint32_t at)
{
    const uint32_t next = after <= at ? at + 1 : after + 1;
    int64_t n;

    if (!parse_i64(args[at], &n) || n <= 0 || n > (int64_t)n_args - at - 1) return 0;
    return next <= at + (uint64_t)n ? next : 0;
}

uint32_t next_key_after_numkeys(uint32_t after, const struct bytes *args, uint32_t n_args)
{
    return next_key_in_numkeys_list(after, args, n_args, 1);
}

uint32_t next_key_after_arg_numkeys(uint32_t after, const struct bytes *args, uint32_t n_args)
{
    return next_key_in_numkeys_list(after, args, n_args, 2);
}

uint32_t next_key_after_dest_numkeys(uint32_t after, const struct bytes *args, uint32_t n_args)
{
    return after == 0 ? 1 : next_key_in_numkeys_list(after, args, n_args, 2);
}

bool eval_allows_field_ttls(const struct command_call *call)
{
    const struct view *view = call->view;

    return view->multi_master == NULL || view->multi_master->has_field_ttls(view->ctx);
}

bool eval_require_memory(const struct command_call *call, uint64_t bytes)
{
    const struct mem *mem = call->reply->out->mem;

    /* A small allocation is always allowed, because the write throttle has already accounted for
     * it. */
    if (mem_has_space(mem, bytes) ||
        (bytes <= REPLY_UNCHECKED_BYTES && bytes < mem_limit(mem) / 16))
        return true;
    return eval_fail(call, ERROR_COMMAND_MEMORY);
}

void eval_unreachable(const struct command_call *call)
{
    (void)call;
    check(false);
}
