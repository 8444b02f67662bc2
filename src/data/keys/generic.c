/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the commands that work on keys of any type: DEL, EXISTS, TYPE, the TTL
 * commands, RENAME, COPY, DBSIZE and the flushes. */
#include "base/check.h"
#include "base/text.h"
#include "data/collection/bulk.h"
#include "data/keys/database.h"

/* Implements DEL and UNLINK. */
void eval_del(const struct command_call *call)
{
    int64_t gone = 0;

    for (uint32_t i = 1; i < call->n_args; i++) {
        struct item item;
        if (!eval_key_find(call, call->args[i], &item)) continue;
        eval_key_clear(call, call->args[i], item.type);
        gone++;
    }
    reply_int(call->reply, gone);
}

/* Implements EXISTS and TOUCH. */
void eval_exists(const struct command_call *call)
{
    int64_t found = 0;

    for (uint32_t i = 1; i < call->n_args; i++) {
        struct item item;
        found += eval_key_find(call, call->args[i], &item);
    }
    reply_int(call->reply, found);
}

void eval_type(const struct command_call *call)
{
    struct item item;

    eval_key_find(call, call->args[1], &item);
    reply_simple(call->reply, eval_type_name(item.type));
}

/* ---- TTLs ---- */

/* An error reply quotes at most this many bytes of an invalid option. */
enum { OPTION_TEXT_MAX = 128 };

enum { IF_NONE = 1, IF_SET = 2, IF_LATER = 4, IF_EARLIER = 8 };

static void refuse_option(const struct command_call *call, struct bytes word)
{
    char text[OPTION_TEXT_MAX + 1] = {0};

    for (size_t i = 0; i < word.len && i < OPTION_TEXT_MAX; i++)
        text[i] = (char)word.at[i];
    reply_errorf(call->reply, error_row(ERROR_OPTION)->text, text);
}

unsigned eval_expire_condition(struct bytes word)
{
    if (bytes_equal_nocase(word, "nx")) return IF_NONE;
    if (bytes_equal_nocase(word, "xx")) return IF_SET;
    if (bytes_equal_nocase(word, "gt")) return IF_LATER;
    return bytes_equal_nocase(word, "lt") ? IF_EARLIER : 0;
}

static bool expire_flags_read(const struct command_call *call, unsigned *flags)
{
    *flags = 0;
    for (uint32_t i = 3; i < call->n_args; i++) {
        const unsigned condition = eval_expire_condition(call->args[i]);

        if (condition == 0) {
            refuse_option(call, call->args[i]);
            return false;
        }
        *flags |= condition;
    }
    if ((*flags & IF_NONE) && *flags != IF_NONE) {
        eval_refuse(call, ERROR_NX_WITH);
        return false;
    }
    if ((*flags & IF_LATER) && (*flags & IF_EARLIER)) {
        eval_refuse(call, ERROR_GT_WITH_LT);
        return false;
    }
    return true;
}

/* Parses the time argument of EXPIRE and its variants as a Unix time in ms. The result
 * may be 0 or negative, which is in the past. Returns false after replying with an
 * error. */
static bool expire_time_read(const struct command_call *call, int64_t *when_ms)
{
    const enum command_id id = call->command->id;
    const bool seconds = id == COMMAND_EXPIRE || id == COMMAND_EXPIREAT;
    const bool from_now = id == COMMAND_EXPIRE || id == COMMAND_PEXPIRE;
    int64_t when;

    if (!eval_arg_i64(call, 2, &when)) return false;
    if ((seconds && __builtin_mul_overflow(when, 1000, &when)) ||
        (from_now && __builtin_add_overflow(when, call->now.ms, &when))) {
        eval_refuse_name(call, ERROR_EXPIRE_TIME);
        return false;
    }
    *when_ms = when;
    return true;
}

/* For GT and LT, a key without a TTL counts as expiring later than any time. */
bool eval_expire_applies(unsigned flags, int64_t now_ms, int64_t when_ms)
{
    if ((flags & IF_NONE) && now_ms != 0) return false;
    if ((flags & IF_SET) && now_ms == 0) return false;
    if ((flags & IF_LATER) && (now_ms == 0 || when_ms <= now_ms)) return false;
    if ((flags & IF_EARLIER) && now_ms != 0 && when_ms >= now_ms) return false;
    return true;
}

/* Returns whether the key may be deleted in one step. In MODE multi below feature level 4,
 * a collection can be too large for that; the function then replies with an error. */
static bool may_clear(const struct command_call *call, enum item_type type)
{
    struct elements e;

    if (!call->many_write || type == ITEM_STRING) return true;
    if (!elements_open(&e, call, call->args[1], type)) return false;
    if (!elements_may_cut(&e, elements_count(&e), 0)) return false;
    elements_close(&e);
    return true;
}

/* Implements EXPIRE, PEXPIRE, EXPIREAT and PEXPIREAT. */
void eval_expire(const struct command_call *call)
{
    const struct bytes key = call->args[1];
    unsigned flags;
    int64_t when_ms;
    struct item item;

    if (!expire_flags_read(call, &flags)) return;
    if (!expire_time_read(call, &when_ms)) return;
    if (!eval_key_find(call, key, &item) ||
        !eval_expire_applies(flags, item.deadline_ms, when_ms)) {
        reply_int(call->reply, 0);
        return;
    }
    if (when_ms <= call_expiry_time(call).ms && !may_clear(call, item.type)) return;
    if (when_ms <= call_expiry_time(call).ms)
        eval_key_clear(call, key, item.type);
    else
        eval_key_deadline(call, key, when_ms);
    reply_int(call->reply, 1);
}

/* Implements TTL, PTTL, EXPIRETIME and PEXPIRETIME. */
void eval_ttl(const struct command_call *call)
{
    const enum command_id id = call->command->id;
    const bool seconds = id == COMMAND_TTL || id == COMMAND_EXPIRETIME;
    const bool from_now = id == COMMAND_TTL || id == COMMAND_PTTL;
    struct item item;

    if (!eval_key_find(call, call->args[1], &item)) {
        reply_int(call->reply, -2);
        return;
    }
    if (item.deadline_ms == 0) {
        reply_int(call->reply, -1);
        return;
    }
    const int64_t ms = from_now ? item.deadline_ms - call->now.ms : item.deadline_ms;
    reply_int(call->reply, seconds ? ms / 1000 + (ms % 1000 >= 500) : ms);
}

void eval_persist(const struct command_call *call)
{
    struct item item;
    const bool found = eval_key_find(call, call->args[1], &item);

    if (item.deadline_ms != 0 || (found && call->many_write))
        eval_key_deadline(call, call->args[1], 0);
    reply_int(call->reply, item.deadline_ms != 0);
}

/* ---- RENAME and COPY ---- */

/* Copies the collection in args[1] to `key`, or renames it if `clear_source` is set. A
 * rename is normally logged as a single effect. A copy writes the elements one by one, and
 * so does a rename in MODE multi or between keys that a resharding will separate. Returns
 * false after replying with an error. */
static bool put_elements_under(const struct command_call *call, struct bytes key,
                               const struct item *item, bool clear_source)
{
    const struct view *view = call->view;
    const int64_t deadline_ms = item->deadline_ms;
    const enum item_type type = item->type;
    const bool separates = view->will_separate != NULL &&
                           view->will_separate(view->ctx, call->args[1], key);
    struct item old;

    if (clear_source && !call->many_write && !separates) {
        if (eval_key_find(call, key, &old)) eval_key_clear(call, key, old.type);
        view->emit(view->ctx,
                   &(struct effect){.kind = EFFECT_RENAME, .key = call->args[1], .value = key});
        return true;
    }
    if (!bulk_copy(call, call->args[1], key, type)) return false;
    if (deadline_ms != 0) eval_key_deadline(call, key, deadline_ms);
    if (clear_source) eval_key_clear(call, call->args[1], type);
    return true;
}

/* Copies the value of args[1] to `key`, and deletes the source if `clear_source` is set.
 * A string is first copied into a buffer, because the first write to the shard
 * invalidates the bytes that `item` points to. Returns false after replying with an error. */
static bool put_under(const struct command_call *call, struct bytes key, const struct item *item,
                      bool clear_source)
{
    if (item->type != ITEM_STRING) return put_elements_under(call, key, item, clear_source);
    size_t begin;
    struct buf value = eval_value_new(call, key, item->value.len, &begin);
    const int64_t deadline_ms = item->deadline_ms;
    struct item old;

    eval_value_put(call, call->args[1], item, 0, item->value.len, &value);
    if (clear_source) eval_key_clear(call, call->args[1], ITEM_STRING);
    eval_key_find(call, key, &old);
    eval_key_give(call, key, &old, &value, begin, deadline_ms);
    return true;
}

/* Implements RENAME and RENAMENX. */
void eval_rename(const struct command_call *call)
{
    const struct bytes source = call->args[1], target = call->args[2];
    const bool only_new = call->command->id == COMMAND_RENAMENX;
    struct item item, old;

    if (only_new && !eval_knows_absence(call)) return;
    /* Look up the target first, because a later lookup would invalidate the source's
     * value. */
    const bool taken = only_new && eval_key_find(call, target, &old);
    if (!eval_key_find(call, source, &item)) {
        eval_refuse(call, ERROR_NO_SUCH_KEY);
        return;
    }
    if (taken) {
        reply_int(call->reply, 0);
        return;
    }
    if (!bytes_equal(source, target) && !put_under(call, target, &item, true)) return;
    if (only_new)
        reply_int(call->reply, 1);
    else
        reply_ok(call->reply);
}

void eval_copy(const struct command_call *call)
{
    const struct bytes source = call->args[1], target = call->args[2];
    struct item item, old;
    struct destination to;

    if (!destination_here(call, &to)) return;
    const bool taken = !to.replace && eval_key_find(call, target, &old);
    if (!eval_key_find(call, source, &item) || taken) {
        reply_int(call->reply, 0);
        return;
    }
    if (!eval_room(call, eval_value_len(call, &item))) return;
    if (put_under(call, target, &item, false)) reply_int(call->reply, 1);
}

/* ---- DBSIZE and flushes ---- */

void eval_dbsize(const struct command_call *call)
{
    reply_int(call->reply, (int64_t)call->view->count(call->view->ctx));
}

/* Deletes one batch of keys for a flush in MODE multi, starting at position `place` of
 * the shard's iteration order. Logging a single "delete everything" effect (WIPE) would
 * not work, because other replicas may have different keys. Replies OK when done, or else
 * with the position at which to continue. */
static void flush_some(const struct command_call *call, struct key_place place)
{
    /* A batch has at most KEYS_MAX deletes, and each delete removes at most ELEMENTS_MAX
     * elements of a collection. A larger collection survives the delete, so the next
     * iteration finds the same key and deletes more, until no element is left. */
    enum { KEYS_MAX = 500, ELEMENTS_MAX = 8 };
    const struct view *view = call->view;
    struct buf copy = scratch_new(call);
    struct item item;
    struct bytes key;
    uint32_t n = 0;

    while (n < KEYS_MAX && view->walk(view->ctx, place, 0, &place, &key, &item)) {
        copy.len = 0;
        /* Copy the key, because emit() invalidates the result of walk(). */
        buf_put(&copy, key.at, key.len);
        view->emit(
            view->ctx,
            &(struct effect){.kind = EFFECT_CLEAR, .key = buf_bytes(&copy), .delta = ELEMENTS_MAX});
        n++;
    }
    buf_free(&copy);
    if (n < KEYS_MAX)
        reply_ok(call->reply);
    else
        reply_int(call->reply, (int64_t)place.v);
}

/* Implements FLUSHALL for this shard. FLUSHDB and KEYSPACE FLUSH are sent to shards as
 * FLUSHALL. */
void eval_flush(const struct command_call *call)
{
    int64_t place = 0;

    if (call->many_write && (call->n_args == 1 || parse_i64(call->args[1], &place))) {
        flush_some(call, (struct key_place){(uint64_t)place});
        return;
    }
    if (call->n_args > 2 || (call->n_args == 2 && !bytes_equal_nocase(call->args[1], "async") &&
                             !bytes_equal_nocase(call->args[1], "sync"))) {
        eval_refuse(call, ERROR_SYNTAX);
        return;
    }
    if (call->view->count(call->view->ctx) > 0)
        call->view->emit(call->view->ctx, &(struct effect){.kind = EFFECT_WIPE});
    reply_ok(call->reply);
}
