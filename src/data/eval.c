/* SPDX-License-Identifier: Apache-2.0 */
/* Implements command_run() and the helpers that all commands use to read keys, emit
 * effects, parse arguments and reply. */
#include "data/eval.h"

#include "base/check.h"
#include "base/temporary.h"
#include "base/text.h"
#include "data/collection/field_ttl.h"
#include "data/event.h"
#include "data/string/edit.h"
#include "data/type.h"
#include "data/usage/usage.h"

static uint8_t delete_effect_flags(enum item_type type)
{
    return item_is_tree_type(type) ? EFFECT_WAS_COLLECTION : 0;
}

static void emit_expired_key_delete(const struct view *view, struct bytes key,
                                    const struct item *item, struct wall_time now)
{
    const struct effect e = {
        .kind = EFFECT_DELETE,
        .flags = EFFECT_EXPIRED | delete_effect_flags(item->type),
        .key = key,
        .is_field_expiry = item->expires_at_ms == 0 || item->expires_at_ms >= now.ms,
    };

    view->emit(view->ctx, &e);
}

/* Records a lookup for eviction. As in Redis, the commands that only inspect a key do not
 * count, and CLIENT NO-TOUCH affects neither TOUCH nor the creation of a key. */
static NOT_INLINED void record_access(const struct command_call *call, struct bytes key, bool found)
{
    const enum command_id id = call->command->id;

    switch ((int)id) {
    case COMMAND_EXISTS:
    case COMMAND_TYPE:
    case COMMAND_TTL:
    case COMMAND_PTTL:
    case COMMAND_EXPIRETIME:
    case COMMAND_PEXPIRETIME:
    case COMMAND_MEMORY_USAGE:
    case COMMAND_OBJECT_ENCODING:
    case COMMAND_OBJECT_FREQ:
    case COMMAND_OBJECT_IDLETIME:
    case COMMAND_OBJECT_REFCOUNT: return;
    }
    const bool may_create = (call->command->flags & CF_WRITE) != 0 && id != COMMAND_DEL &&
                            id != COMMAND_UNLINK;
    if (found || may_create)
        call->view->record_access(call->view->ctx, key, !found || id == COMMAND_TOUCH);
}

bool eval_lookup_key(const struct command_call *call, struct bytes key, struct item *out)
{
    const struct view *view = call->view;

    if (LIKELY(view->find(view->ctx, key, out))) {
        if (LIKELY(!item_is_fully_expired(out, call_now_for_expiry(call)))) {
            if (view->record_access != NULL) record_access(call, key, true);
            return true;
        }
        if (call->may_write) emit_expired_key_delete(view, key, out, call->now);
    }
    if (view->record_access != NULL) record_access(call, key, false);
    if (UNLIKELY(call->events != NULL)) event_record_keymiss(call, key);
    *out = (struct item){0};
    return false;
}

static uint64_t count_fields_with_ttl(const struct item *hash)
{
    struct field_ttl_summary t;

    return collection_read_ttl_summary(hash->value, &t) ? t.count : 0;
}

struct field_expiry_args {
    const struct view *view;
    struct bytes key;
    struct wall_time now;
};

static void remove_expired_fields(const void *arg)
{
    const struct field_expiry_args *args = arg;

    field_ttl_emit_removal(args->view, args->key, args->now);
}

uint32_t command_delete_if_expired(const struct view *view, struct bytes key, struct wall_time now)
{
    struct item item;

    if (!view->find(view->ctx, key, &item) || !item_has_expired_data(&item, now)) return 0;
    if (item_is_fully_expired(&item, now)) {
        emit_expired_key_delete(view, key, &item, now);
        return 1;
    }
    const uint64_t before = count_fields_with_ttl(&item);
    /* The two calls below can fail only if a page of the hash is corrupt. */
    if (!view_run_guarded(view, remove_expired_fields,
                          &(struct field_expiry_args){view, key, now}) ||
        !view->find(view->ctx, key, &item))
        return 0;
    return (uint32_t)(before - count_fields_with_ttl(&item));
}

enum error_code eval_check_restricted_collection(const struct view *view, enum item_type type,
                                                 uint64_t n)
{
    const enum error_code error = data_type_of(type)->leaderless_error;

    if (type_is_too_new(view, type)) return ERROR_NEWER_COMMAND;
    if (!view->in_paxos) return ERROR_NONE;
    return error == ERROR_NONE && n > PAXOS_ELEMENTS_MAX ? ERROR_PAXOS_LARGE : error;
}

bool eval_require_string(const struct command_call *call, const struct item *item)
{
    if (LIKELY(item_is_string(item->type) || item->type == ITEM_NONE)) return true;
    return eval_fail(call, ERROR_WRONGTYPE);
}

uint64_t eval_string_len(const struct command_call *call, const struct item *item)
{
    return UNLIKELY(item->type == ITEM_CHUNKED_STRING) ? chunked_string_len(call, item)
                                                       : item->value.len;
}

static inline void read_string_part(const struct command_call *call, struct bytes key,
                                    const struct item *item, uint64_t from, uint64_t len,
                                    struct buf *out)
{
    if (UNLIKELY(item->type == ITEM_CHUNKED_STRING)) {
        chunked_string_read(call, item, from, len, out);
        return;
    }
    check(from <= item->value.len && len <= item->value.len - from);
    if (item->value.at != NULL)
        buf_put(out, item->value.at + from, len);
    else
        call->view->read_value(call->view->ctx, key, from, len, out);
}

void eval_read_string_range(const struct command_call *call, struct bytes key,
                            const struct item *item, uint64_t from, uint64_t len, struct buf *out)
{
    enum { PART_BYTES = 1 << 20 }; /* The storage engine reads a value in pieces of this size. */

    if (LIKELY(len <= UNCHARGED_BYTES)) {
        if (len > 0) read_string_part(call, key, item, from, len, out);
        return;
    }
    buf_reserve(out, len);
    for (uint64_t end = from + len, n; from < end; from += n) {
        n = min_u64(end - from, PART_BYTES - from % PART_BYTES);
        coroutine_charge(out->mem, n / BYTES_PER_WORK);
        read_string_part(call, key, item, from, n, out);
    }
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

static bool would_exceed_reply_limit(const struct command_call *call, uint64_t bytes)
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
    if (would_exceed_reply_limit(call, bytes)) return ERROR_REPLY_LONG;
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

static bool can_reply_by_reference(const struct command_call *call, const struct item *item)
{
    return call->external != NULL && call->external->block == NULL &&
           item->value.len >= BLOCK_BYTES_MIN;
}

/* Adds a large value to the reply by reference instead of copying it. The value must be
 * in a reference-counted block, or the view must be able to load it into such a block.
 * Returns false if the caller has to copy the value, or to stop because `*waits` is set. */
static bool reply_by_reference(const struct command_call *call, struct bytes key,
                               const struct item *item, bool *waits)
{
    struct external_section f = {.len = item->value.len};

    if (!can_reply_by_reference(call, item)) return false;
    if (item->block != NULL) {
        f.block = block_ref(item->block);
        f.block_offset = (uint64_t)(item->value.at - item->block->bytes.at);
    } else if (item->value.at == NULL) {
        f.block = call->view->share_value(call->view->ctx, key, item, waits);
    }
    if (f.block == NULL) return false;
    reply_bulk_begin(call->reply, f.len);
    f.insert_offset = call->reply->out->len;
    *call->external = f;
    reply_bulk_end(call->reply);
    return true;
}

enum error_code eval_try_reply_string(const struct command_call *call, struct bytes key,
                                      const struct item *item)
{
    const uint64_t len = eval_string_len(call, item);
    /* If the value is already in a reference-counted buffer (block) and the reply only
     * refers to that buffer, the reply needs no extra memory. Check only the reply size
     * limit then. */
    const bool is_in_memory = item->block != NULL && can_reply_by_reference(call, item);
    const enum error_code error = is_in_memory && !would_exceed_reply_limit(call, len)
                                      ? ERROR_NONE
                                      : eval_check_reply_capacity(call, len);
    bool waits = false;

    if (UNLIKELY(error != ERROR_NONE)) return error;
    if (reply_by_reference(call, key, item, &waits)) return ERROR_NONE;
    if (UNLIKELY(waits)) {
        *call->aborted = true;
        return ERROR_REPLY_MEMORY; /* This error only ends the command. No client receives it. */
    }
    buf_reserve(call->reply->out, len + 32);
    reply_bulk_begin(call->reply, len);
    eval_read_string_range(call, key, item, 0, len, call->reply->out);
    reply_bulk_end(call->reply);
    return ERROR_NONE;
}

bool eval_reply_string(const struct command_call *call, struct bytes key, const struct item *item)
{
    return eval_require_ok(call, eval_try_reply_string(call, key, item));
}

struct bytes eval_string_in_memory(const struct item *item)
{
    return item->type == ITEM_STRING && item->value.at != NULL ? item->value
                                                               : (struct bytes){NULL, 0};
}

static void emit_string_put(const struct command_call *call, struct bytes key,
                            const struct item *old, struct bytes value, struct block *block,
                            int64_t expires_at_ms)
{
    bool created = old->type == ITEM_NONE;

    if (UNLIKELY(call->work_bytes != NULL)) *call->work_bytes += value.len;
    /* If the key holds another type, such as a hash, delete the key first, so that none
     * of its elements remain. */
    if (!created && old->type != ITEM_STRING) {
        eval_delete_key(call, key, old->type);
        created = true;
    }
    const struct effect e = {
        .kind = EFFECT_PUT,
        .flags = created ? EFFECT_CREATED : 0,
        .type = ITEM_STRING,
        .key = key,
        .expires_at_ms = expires_at_ms,
        .value = value,
        .block = block,
    };
    call->view->emit(call->view->ctx, &e);
}

void eval_set_string(const struct command_call *call, struct bytes key, const struct item *old,
                     struct bytes value, int64_t expires_at_ms)
{
    emit_string_put(call, key, old, value, NULL, expires_at_ms);
}

struct buf eval_new_value_buffer(const struct command_call *call, struct bytes key, uint64_t len,
                                 size_t *at)
{
    struct buf bytes = eval_scratch_buf(call);

    *at = effect_size_max(&(struct effect){.key = key});
    buf_reserve(&bytes, *at + len);
    buf_extend(&bytes, *at);
    return bytes;
}

void eval_set_string_owned(const struct command_call *call, struct bytes key,
                           const struct item *old, struct buf *bytes, size_t at,
                           int64_t expires_at_ms)
{
    const struct bytes value = {bytes->at + at, bytes->len - at};

    if (value.len < BLOCK_BYTES_MIN) {
        emit_string_put(call, key, old, value, NULL, expires_at_ms);
        buf_free(bytes);
        return;
    }
    temporary_move_to_parent(bytes);
    struct block *block = block_from_buf(bytes);
    emit_string_put(call, key, old, value, block, expires_at_ms);
    block_unref(block);
}

void eval_delete_key(const struct command_call *call, struct bytes key, enum item_type type)
{
    const struct effect e = {.kind = EFFECT_DELETE, .flags = delete_effect_flags(type), .key = key};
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

bool eval_check_set_if_absent(const struct command_call *call)
{
    usage_record(call->usage, call->command->id, USAGE_SET_IF_ABSENT);
    return !call->strict || eval_fail(call, ERROR_STRICT);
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

static bool are_key_lengths_valid(const struct command_call *call)
{
    enum { KEYS_PER_CHARGE = 256 };

    for (uint32_t at = 0, n = 1;
         (at = command_next_key(call->command, at, call->args, call->n_args)) != 0; n++) {
        if (call->args[at].len > KEY_MAX) return false;
        if (UNLIKELY(n % KEYS_PER_CHARGE == 0))
            coroutine_charge(call->reply->out->mem, KEYS_PER_CHARGE);
    }
    return true;
}

static bool admit_multi_master_write(const struct command_call *call)
{
    const struct view *view = call->view;

    if ((call->command->flags & CF_WRITE) == 0 || view->multi_master == NULL) return true;
    return eval_require_ok(call, view->multi_master->admit_write(view->ctx, call));
}

static void run_command(const void *arg)
{
    const struct command_call *call = arg;
    const struct command *c = call->command;

    check(call->may_write || !(c->flags & CF_WRITE) || command_is_script(c));

    check(command_arity_ok(c, call->n_args) || (c->flags & CF_FANOUT));
    if (!are_key_lengths_valid(call)) {
        eval_reply_error(call, ERROR_KEY_LONG);
        return;
    }
    usage_record_call(call);
    if (UNLIKELY(call->is_multi_master) && !admit_multi_master_write(call)) return;
    if (UNLIKELY(call->events != NULL))
        event_run_command(call);
    else
        c->eval(call);
}

void command_run(const struct command_call *call)
{
    const size_t start = call->reply->out->len;

    if (LIKELY(view_run_guarded(call->view, run_command, call))) return;
    if (call->events != NULL) event_abandon_command(call);
    call->reply->out->len = start;
    eval_reply_error(call, ERROR_CORRUPT);
}
