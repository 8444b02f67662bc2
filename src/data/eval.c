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

static uint8_t clear_flags(enum item_type type)
{
    return item_has_fields(type) ? EFFECT_ELEMENTS : 0;
}

static void emit_expiry(const struct view *view, struct bytes key, const struct item *item,
                        struct wall now)
{
    const struct effect e = {
        .kind = EFFECT_CLEAR,
        .flags = EFFECT_EXPIRED | clear_flags(item->type),
        .key = key,
        .by_fields = item->deadline_ms == 0 || item->deadline_ms >= now.ms,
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
        call->view->record(call->view->ctx, key, !found || id == COMMAND_TOUCH);
}

bool eval_key_find(const struct command_call *call, struct bytes key, struct item *out)
{
    const struct view *view = call->view;

    if (LIKELY(view->find(view->ctx, key, out))) {
        if (LIKELY(!item_is_over(out, call_expiry_time(call)))) {
            if (view->record != NULL) record_access(call, key, true);
            return true;
        }
        if (call->may_write) emit_expiry(view, key, out, call->now);
    }
    if (view->record != NULL) record_access(call, key, false);
    if (UNLIKELY(call->events != NULL)) event_miss(call, key);
    *out = (struct item){0};
    return false;
}

static uint64_t count_timed(const struct item *hash)
{
    struct timed t;

    return collection_timed(hash->value, &t) ? t.count : 0;
}

struct field_cut {
    const struct view *view;
    struct bytes key;
    struct wall now;
};

static void cut_fields(const void *arg)
{
    const struct field_cut *cut = arg;

    field_ttl_emit_cut(cut->view, cut->key, cut->now);
}

uint32_t command_expire(const struct view *view, struct bytes key, struct wall now)
{
    struct item item;

    if (!view->find(view->ctx, key, &item) || !item_is_due(&item, now)) return 0;
    if (item_is_over(&item, now)) {
        emit_expiry(view, key, &item, now);
        return 1;
    }
    const uint64_t before = count_timed(&item);
    /* Either call fails only if a page of the hash is corrupt. */
    if (!view_run(view, cut_fields, &(struct field_cut){view, key, now}) ||
        !view->find(view->ctx, key, &item))
        return 0;
    return (uint32_t)(before - count_timed(&item));
}

const char *eval_type_name(enum item_type type)
{
    static const char *const names[ITEM_TYPE_END] = {
        [ITEM_NONE] = "none", [ITEM_STRING] = "string", [ITEM_MARK] = "none",
        [ITEM_HASH] = "hash", [ITEM_SET] = "set",       [ITEM_ZSET] = "zset",
        [ITEM_LIST] = "list", [ITEM_STREAM] = "stream",
    };
    return names[item_is_string(type) ? ITEM_STRING : type];
}

bool eval_is_string(const struct command_call *call, const struct item *item)
{
    if (LIKELY(item_is_string(item->type) || item->type == ITEM_NONE)) return true;
    eval_refuse(call, ERROR_WRONGTYPE);
    return false;
}

uint64_t eval_value_len(const struct command_call *call, const struct item *item)
{
    return UNLIKELY(item->type == ITEM_CHUNKS) ? edit_chunks_len(call, item) : item->value.len;
}

void eval_value_put(const struct command_call *call, struct bytes key, const struct item *item,
                    uint64_t from, uint64_t len, struct buf *out)
{
    if (len == 0) return;
    if (UNLIKELY(item->type == ITEM_CHUNKS)) {
        edit_chunks_read(call, item, from, len, out);
        return;
    }
    check(from <= item->value.len && len <= item->value.len - from);
    if (item->value.at != NULL)
        buf_put(out, item->value.at + from, len);
    else
        call->view->read(call->view->ctx, key, from, len, out);
}

static uint64_t reply_len(const struct command_call *call)
{
    return command_reply_bytes(call->reply, call->far) - call->reply_from;
}

static bool reply_too_long(const struct command_call *call, uint64_t bytes)
{
    const uint64_t len = reply_len(call);

    return len > REPLY_BYTES_MAX || bytes > REPLY_BYTES_MAX - len;
}

bool eval_awaits_memory(const struct command_call *call, bool throttled)
{
    const struct view *view = call->view;

    if (view == NULL || view->await_memory == NULL || call->stopped == NULL ||
        !view->await_memory(view->ctx, throttled))
        return false;
    *call->stopped = true;
    return true;
}

enum error_code eval_reply_room(const struct command_call *call, uint64_t bytes)
{
    if (reply_too_long(call, bytes)) return ERROR_REPLY_LONG;
    /* In a script, reply_len() starts above 0 in order to lower the length limit. */
    const uint64_t len = call->written != NULL ? call->reply->out->len : reply_len(call);
    if (len + bytes <= REPLY_BYTES_FREE || mem_room(call->reply->out->mem, bytes))
        return ERROR_NONE;
    (void)eval_awaits_memory(call, false);
    return ERROR_REPLY_MEMORY;
}

static bool may_be_far(const struct command_call *call, const struct item *item)
{
    return call->far != NULL && call->far->block == NULL && item->value.len >= BLOCK_BYTES_MIN;
}

/* Adds a large value to the reply by reference instead of copying it. The value must be
 * in a reference-counted block, or the view must be able to load it into such a block.
 * Returns false if the caller has to copy the value, or to stop because `*waits` is set. */
static bool reply_far(const struct command_call *call, struct bytes key, const struct item *item,
                      bool *waits)
{
    struct far f = {.len = item->value.len};

    if (!may_be_far(call, item)) return false;
    if (item->block != NULL) {
        f.block = block_ref(item->block);
        f.from = (uint64_t)(item->value.at - item->block->bytes.at);
    } else if (item->value.at == NULL) {
        f.block = call->view->share(call->view->ctx, key, item, waits);
    }
    if (f.block == NULL) return false;
    reply_bulk_begin(call->reply, f.len);
    f.at = call->reply->out->len;
    *call->far = f;
    reply_bulk_end(call->reply);
    return true;
}

enum error_code eval_reply_put(const struct command_call *call, struct bytes key,
                               const struct item *item)
{
    const uint64_t len = eval_value_len(call, item);
    /* If the value is already in a reference-counted buffer (block) and the reply only
     * refers to that buffer, the reply needs no extra memory. Check only the reply size
     * limit then. */
    const bool is_there = item->block != NULL && may_be_far(call, item);
    const enum error_code o = is_there && !reply_too_long(call, len) ? ERROR_NONE
                                                                     : eval_reply_room(call, len);
    bool waits = false;

    if (UNLIKELY(o != ERROR_NONE)) return o;
    if (reply_far(call, key, item, &waits)) return ERROR_NONE;
    if (UNLIKELY(waits)) {
        *call->stopped = true;
        return ERROR_REPLY_MEMORY; /* Any error ends the command. No client receives it. */
    }
    buf_reserve(call->reply->out, len + 32);
    reply_bulk_begin(call->reply, len);
    eval_value_put(call, key, item, 0, len, call->reply->out);
    reply_bulk_end(call->reply);
    return ERROR_NONE;
}

bool eval_reply_value(const struct command_call *call, struct bytes key, const struct item *item)
{
    const enum error_code o = eval_reply_put(call, key, item);

    if (LIKELY(o == ERROR_NONE)) return true;
    eval_refuse(call, o);
    return false;
}

struct bytes eval_text(const struct item *item)
{
    return item->type == ITEM_STRING && item->value.at != NULL ? item->value
                                                               : (struct bytes){NULL, 0};
}

static void key_put(const struct command_call *call, struct bytes key, const struct item *old,
                    struct bytes value, struct block *block, int64_t deadline_ms)
{
    bool created = old->type == ITEM_NONE;

    if (UNLIKELY(call->written != NULL)) *call->written += value.len;
    /* If the key holds another type, such as a hash, delete the key first, so that none
     * of its elements remain. */
    if (!created && old->type != ITEM_STRING) {
        eval_key_clear(call, key, old->type);
        created = true;
    }
    const struct effect e = {
        .kind = EFFECT_PUT,
        .flags = created ? EFFECT_CREATED : 0,
        .type = ITEM_STRING,
        .key = key,
        .deadline_ms = deadline_ms,
        .value = value,
        .block = block,
    };
    call->view->emit(call->view->ctx, &e);
}

void eval_key_put(const struct command_call *call, struct bytes key, const struct item *old,
                  struct bytes value, int64_t deadline_ms)
{
    key_put(call, key, old, value, NULL, deadline_ms);
}

struct buf eval_value_new(const struct command_call *call, struct bytes key, uint64_t len,
                          size_t *at)
{
    struct buf bytes = scratch_new(call);

    *at = effect_size_max(&(struct effect){.key = key});
    buf_reserve(&bytes, *at + len);
    buf_extend(&bytes, *at);
    return bytes;
}

void eval_key_give(const struct command_call *call, struct bytes key, const struct item *old,
                   struct buf *bytes, size_t at, int64_t deadline_ms)
{
    const struct bytes value = {bytes->at + at, bytes->len - at};

    if (value.len < BLOCK_BYTES_MIN) {
        key_put(call, key, old, value, NULL, deadline_ms);
        buf_free(bytes);
        return;
    }
    temporary_keep(bytes);
    struct block *block = block_take(bytes);
    key_put(call, key, old, value, block, deadline_ms);
    block_unref(block);
}

void eval_key_clear(const struct command_call *call, struct bytes key, enum item_type type)
{
    const struct effect e = {.kind = EFFECT_CLEAR, .flags = clear_flags(type), .key = key};
    call->view->emit(call->view->ctx, &e);
}

void eval_key_deadline(const struct command_call *call, struct bytes key, int64_t deadline_ms)
{
    const struct effect e = {.kind = EFFECT_DEADLINE, .key = key, .deadline_ms = deadline_ms};
    call->view->emit(call->view->ctx, &e);
}

void eval_refuse(const struct command_call *call, enum error_code o)
{
    if (o == ERROR_FULL_MEMORY || o == ERROR_REPLY_MEMORY) (void)eval_awaits_memory(call, false);
    const struct view *view = call->view;
    struct error_keyspace keyspace = {NULL, NULL};
    char text[ERROR_FORMAT_MAX];

    if (view != NULL && view->keyspace != NULL) keyspace = view->keyspace(view->ctx);
    reply_error(call->reply, error_format(o, call->command->name, keyspace, text));
}

void eval_refuse_name(const struct command_call *call, enum error_code o)
{
    reply_errorf(call->reply, error_row(o)->text, call->command->name);
}

uint32_t eval_word(struct bytes word, const char *const *names, uint32_t n)
{
    uint32_t i = 0;

    while (i < n && !bytes_equal_nocase(word, names[i]))
        i++;
    return i;
}

bool eval_arg_i64(const struct command_call *call, uint32_t at, int64_t *out)
{
    if (parse_i64(call->args[at], out)) return true;
    eval_refuse(call, ERROR_NOT_INT);
    return false;
}

bool eval_numkeys(const struct command_call *call, uint32_t at, uint32_t *n)
{
    int64_t keys;
    enum error_code o = ERROR_NONE;

    if (!parse_i64(call->args[at], &keys) || keys < 1)
        o = ERROR_NUMKEYS_ZERO;
    else if (keys > (int64_t)(call->n_args - at - 1))
        o = call->command->id == COMMAND_SINTERCARD ? ERROR_NUMKEYS : ERROR_SYNTAX;
    if (o != ERROR_NONE) {
        eval_refuse(call, o);
        return false;
    }
    *n = (uint32_t)keys;
    return true;
}

bool eval_limit(const struct command_call *call, uint32_t at, uint64_t *most)
{
    int64_t limit = 0;

    for (; at < call->n_args; at += 2) {
        if (at + 1 == call->n_args || !bytes_equal_nocase(call->args[at], "limit"))
            return eval_refused(call, ERROR_SYNTAX);
        if (!parse_i64(call->args[at + 1], &limit) || limit < 0)
            return eval_refused(call, ERROR_LIMIT_BELOW);
    }
    *most = limit > 0 ? (uint64_t)limit : UINT64_MAX;
    return true;
}

enum error_code eval_mpop_read(const struct bytes *args, uint32_t n_args, enum item_type type,
                               struct mpop *out)
{
    int64_t keys, count = 1;

    if (!parse_i64(args[1], &keys) || keys < 1) return ERROR_NUMKEYS_ZERO;
    if (keys >= (int64_t)n_args - 2) return ERROR_SYNTAX;
    uint32_t at = 2 + (uint32_t)keys;
    const bool low = bytes_equal_nocase(args[at], type == ITEM_LIST ? "left" : "min");
    if (!low && !bytes_equal_nocase(args[at], type == ITEM_LIST ? "right" : "max"))
        return ERROR_SYNTAX;
    if (at + 2 < n_args && bytes_equal_nocase(args[at + 1], "count")) {
        at += 2;
        if (!parse_i64(args[at], &count) || count < 1) return ERROR_COUNT_ZERO;
    }
    *out = (struct mpop){(uint32_t)keys, low, (uint64_t)count};
    return at + 1 == n_args ? ERROR_NONE : ERROR_SYNTAX;
}

/* Returns the next key index in "numkeys key [key ...]", where numkeys is argument
 * `at`. */
static uint32_t next_behind(uint32_t after, const struct bytes *args, uint32_t n_args, uint32_t at)
{
    const uint32_t next = after <= at ? at + 1 : after + 1;
    int64_t n;

    if (!parse_i64(args[at], &n) || n <= 0 || n > (int64_t)n_args - at - 1) return 0;
    return next <= at + (uint64_t)n ? next : 0;
}

uint32_t eval_next_counted(uint32_t after, const struct bytes *args, uint32_t n_args)
{
    return next_behind(after, args, n_args, 1);
}

uint32_t eval_next_timed(uint32_t after, const struct bytes *args, uint32_t n_args)
{
    return next_behind(after, args, n_args, 2);
}

uint32_t eval_next_stored(uint32_t after, const struct bytes *args, uint32_t n_args)
{
    return after == 0 ? 1 : next_behind(after, args, n_args, 2);
}

bool eval_knows_absence(const struct command_call *call)
{
    if (call->strict) eval_refuse(call, ERROR_STRICT);
    return !call->strict;
}

bool eval_room(const struct command_call *call, uint64_t bytes)
{
    const struct mem *mem = call->reply->out->mem;

    /* The write throttle has already allowed for a small amount. */
    if (mem_room(mem, bytes) || (bytes <= REPLY_BYTES_FREE && bytes < mem_limit(mem) / 16))
        return true;
    eval_refuse(call, ERROR_FULL_MEMORY);
    return false;
}

void eval_none(const struct command_call *call)
{
    (void)call;
    check(false);
}

static bool keys_fit(const struct command_call *call)
{
    uint32_t at = 0;

    while ((at = command_next_key(call->command, at, call->args, call->n_args)) != 0)
        if (call->args[at].len > KEY_MAX) return false;
    return true;
}

static bool is_admitted(const struct command_call *call)
{
    const struct view *view = call->view;

    if ((call->command->flags & CF_WRITE) == 0 || view->many == NULL) return true;
    const enum error_code o = view->many->admit(view->ctx, call);
    if (o != ERROR_NONE) eval_refuse(call, o);
    return o == ERROR_NONE;
}

static void run_command(const void *arg)
{
    const struct command_call *call = arg;
    const struct command *c = call->command;

    check(call->may_write || !(c->flags & CF_WRITE) || command_is_script(c));

    check(command_arity_ok(c, call->n_args) || (c->flags & CF_FANOUT));
    if (!keys_fit(call)) {
        eval_refuse(call, ERROR_KEY_LONG);
        return;
    }
    if (UNLIKELY(call->many_write) && !is_admitted(call)) return;
    if (UNLIKELY(call->events != NULL))
        event_run(call);
    else
        c->eval(call);
}

void command_run(const struct command_call *call)
{
    const size_t start = call->reply->out->len;

    if (LIKELY(view_run(call->view, run_command, call))) return;
    call->reply->out->len = start;
    eval_refuse(call, ERROR_CORRUPT);
}
