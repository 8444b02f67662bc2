/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the commands that work on keys of any type: DEL, EXISTS, TYPE, the TTL
 * commands, RENAME, COPY, DBSIZE and the flushes. */
#include <stdckdint.h>

#include "base/text.h"
#include "data/collection/bulk.h"
#include "data/keys/database.h"
#include "data/type.h"

/* Implements DEL and UNLINK. */
void eval_del(const struct command_call *call)
{
    int64_t n_deleted = 0;

    for (uint32_t i = 1; i < call->n_args; i++) {
        struct item item;
        if (!eval_lookup_key(call, call->args[i], &item)) continue;
        eval_delete_key(call, call->args[i], item.type);
        n_deleted++;
    }
    reply_int(call->reply, n_deleted);
}

/* Implements EXISTS and TOUCH. */
void eval_exists(const struct command_call *call)
{
    int64_t found = 0;

    for (uint32_t i = 1; i < call->n_args; i++) {
        struct item item;
        found += eval_lookup_key(call, call->args[i], &item);
    }
    reply_int(call->reply, found);
}

void eval_type(const struct command_call *call)
{
    struct item item;

    eval_lookup_key(call, call->args[1], &item);
    reply_simple(call->reply, data_type_of(item.type)->name);
}

/* ---- TTLs ---- */

/* An error reply quotes at most this many bytes of an invalid option. */
enum { OPTION_TEXT_MAX = 128 };

enum { IF_NO_TTL = 1, IF_HAS_TTL = 2, IF_LATER = 4, IF_EARLIER = 8 };

unsigned eval_parse_expire_condition(struct bytes word)
{
    if (bytes_equal_nocase(word, "nx")) return IF_NO_TTL;
    if (bytes_equal_nocase(word, "xx")) return IF_HAS_TTL;
    if (bytes_equal_nocase(word, "gt")) return IF_LATER;
    return bytes_equal_nocase(word, "lt") ? IF_EARLIER : 0;
}

static bool parse_expire_conditions(const struct command_call *call, unsigned *flags)
{
    *flags = 0;
    for (uint32_t i = 3; i < call->n_args; i++) {
        const unsigned condition = eval_parse_expire_condition(call->args[i]);

        if (condition == 0) {
            char text[OPTION_TEXT_MAX + 1];

            copy_to_str(text, sizeof text, call->args[i]);
            reply_errorf(call->reply, error_by_code(ERROR_OPTION)->text, text);
            return false;
        }
        *flags |= condition;
    }
    if ((*flags & IF_NO_TTL) && *flags != IF_NO_TTL) return eval_fail(call, ERROR_NX_WITH);
    if ((*flags & IF_LATER) && (*flags & IF_EARLIER)) return eval_fail(call, ERROR_GT_WITH_LT);
    return true;
}

/* Parses the time argument of EXPIRE and its variants as a Unix time in ms. The result
 * may be 0 or negative, which is in the past. Returns false after replying with an
 * error. */
static bool parse_expire_time(const struct command_call *call, int64_t *when_ms)
{
    const enum command_id id = call->command->id;
    const bool seconds = id == COMMAND_EXPIRE || id == COMMAND_EXPIREAT;
    const bool from_now = id == COMMAND_EXPIRE || id == COMMAND_PEXPIRE;
    int64_t when;

    if (!eval_parse_int_arg(call, 2, &when)) return false;
    if ((seconds && ckd_mul(&when, when, 1000)) ||
        (from_now && ckd_add(&when, when, call->now.ms))) {
        eval_reply_error_with_command(call, ERROR_EXPIRE_TIME);
        return false;
    }
    *when_ms = when;
    return true;
}

/* For GT and LT, a key without a TTL counts as expiring later than any time. */
bool eval_expire_condition_holds(unsigned flags, int64_t old_ms, int64_t new_ms)
{
    if ((flags & IF_NO_TTL) && old_ms != 0) return false;
    if ((flags & IF_HAS_TTL) && old_ms == 0) return false;
    if ((flags & IF_LATER) && (old_ms == 0 || new_ms <= old_ms)) return false;
    if ((flags & IF_EARLIER) && old_ms != 0 && new_ms >= old_ms) return false;
    return true;
}

/* Returns whether the key may be deleted in one step. In MODE multi below feature level 4,
 * a collection can be too large for that; the function then replies with an error. */
static bool check_key_deletable(const struct command_call *call, enum item_type type)
{
    struct elements e;

    if (!call->is_multi_master || type == ITEM_STRING) return true;
    if (!elements_open(&e, call, call->args[1], type)) return false;
    if (!elements_check_removal(&e, elements_count(&e), 0)) return false;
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

    if (!parse_expire_conditions(call, &flags)) return;
    if (!parse_expire_time(call, &when_ms)) return;
    if (!eval_lookup_key(call, key, &item) ||
        !eval_expire_condition_holds(flags, item.expires_at_ms, when_ms)) {
        reply_int(call->reply, 0);
        return;
    }
    if (when_ms <= call_now_for_expiry(call).ms && !check_key_deletable(call, item.type)) return;
    if (when_ms <= call_now_for_expiry(call).ms)
        eval_delete_key(call, key, item.type);
    else
        eval_set_expiry(call, key, when_ms);
    reply_int(call->reply, 1);
}

/* Implements TTL, PTTL, EXPIRETIME and PEXPIRETIME. */
void eval_ttl(const struct command_call *call)
{
    const enum command_id id = call->command->id;
    const bool seconds = id == COMMAND_TTL || id == COMMAND_EXPIRETIME;
    const bool from_now = id == COMMAND_TTL || id == COMMAND_PTTL;
    struct item item;

    const bool found = eval_lookup_key(call, call->args[1], &item);

    if (item.expires_at_ms == 0) {
        reply_int(call->reply, found ? -1 : -2);
        return;
    }
    const int64_t ms = from_now ? item.expires_at_ms - call->now.ms : item.expires_at_ms;
    reply_int(call->reply, seconds ? ms / 1000 + (ms % 1000 >= 500) : ms);
}

void eval_persist(const struct command_call *call)
{
    struct item item;
    const bool found = eval_lookup_key(call, call->args[1], &item);

    if (found) eval_persist_key(call, call->args[1], &item);
    reply_int(call->reply, item.expires_at_ms != 0);
}

/* ---- RENAME and COPY ---- */

/* Copies the collection in args[1] to `key`, or renames it if `delete_source` is set. A
 * rename is normally logged as a single effect. A copy writes the elements one by one, and
 * so does a rename in MODE multi or between keys that a resharding will separate. Returns
 * false after replying with an error. */
static bool copy_or_rename_collection(const struct command_call *call, struct bytes key,
                                      const struct item *item, bool delete_source)
{
    const struct view *view = call->view;
    const int64_t expires_at_ms = item->expires_at_ms;
    const enum item_type type = item->type;
    const bool separates = view->reshard_separates != NULL &&
                           view->reshard_separates(view->ctx, call->args[1], key);
    struct item old;

    if (delete_source && !call->is_multi_master && !separates) {
        if (eval_lookup_key(call, key, &old)) eval_delete_key(call, key, old.type);
        view->emit(view->ctx,
                   &(struct effect){.kind = EFFECT_RENAME, .key = call->args[1], .value = key});
        return true;
    }
    if (!bulk_copy_collection(call, call->args[1], key, type)) return false;
    if (expires_at_ms != 0) eval_set_expiry(call, key, expires_at_ms);
    if (delete_source) eval_delete_key(call, call->args[1], type);
    return true;
}

/* Copies the value of args[1] to `key`, and deletes the source if `delete_source` is set.
 * A string is first copied into a buffer, because the first write to the shard
 * invalidates the bytes that `item` points to. Returns false after replying with an error. */
static bool copy_or_rename_key(const struct command_call *call, struct bytes key,
                               const struct item *item, bool delete_source)
{
    if (item->type != ITEM_STRING) return copy_or_rename_collection(call, key, item, delete_source);
    size_t begin;
    struct buf value = eval_new_value_buffer(call, key, item->value.len, &begin);
    const int64_t expires_at_ms = item->expires_at_ms;
    struct item old;

    eval_read_string_range(call, call->args[1], item, 0, item->value.len, &value);
    if (delete_source) eval_delete_key(call, call->args[1], ITEM_STRING);
    eval_lookup_key(call, key, &old);
    eval_set_string_owned(call, key, &old, &value, begin, expires_at_ms);
    return true;
}

/* Implements RENAME and RENAMENX. */
void eval_rename(const struct command_call *call)
{
    const struct bytes source = call->args[1], target = call->args[2];
    const bool only_new = call->command->id == COMMAND_RENAMENX;
    struct item item, old;

    if (only_new && !eval_check_set_if_absent(call)) return;
    /* Look up the target first, because a later lookup would invalidate the source's
     * value. */
    const bool target_exists = only_new && eval_lookup_key(call, target, &old);
    if (!eval_require(call, eval_lookup_key(call, source, &item), ERROR_NO_SUCH_KEY)) return;
    if (target_exists) {
        reply_int(call->reply, 0);
        return;
    }
    if (!bytes_equal(source, target) && !copy_or_rename_key(call, target, &item, true)) return;
    if (only_new)
        reply_int(call->reply, 1);
    else
        reply_ok(call->reply);
}

void eval_copy(const struct command_call *call)
{
    const struct bytes source = call->args[1], target = call->args[2];
    struct item item, old;
    struct copy_target to;

    if (!copy_target_parse_local(call, &to)) return;
    const bool target_exists = !to.replace && eval_lookup_key(call, target, &old);
    if (!eval_lookup_key(call, source, &item) || target_exists) {
        reply_int(call->reply, 0);
        return;
    }
    if (!eval_require_memory(call, eval_string_len(call, &item))) return;
    if (copy_or_rename_key(call, target, &item, false)) reply_int(call->reply, 1);
}

/* ---- DBSIZE and flushes ---- */

void eval_dbsize(const struct command_call *call)
{
    reply_int(call->reply, (int64_t)call->view->count_keys(call->view->ctx));
}

/* Deletes one batch of keys for a flush in MODE multi, starting at `position` in the shard's
 * iteration order. Logging a single EFFECT_FLUSH would not work, because other replicas may have
 * different keys. Replies OK when done, or else with the position at which to continue. */
static void flush_key_batch(const struct command_call *call, struct key_position position)
{
    /* A batch has at most KEYS_MAX deletes, and each delete removes at most ELEMENTS_MAX
     * elements of a collection. A larger collection survives the delete, so the next
     * iteration finds the same key and deletes more, until no element is left. */
    enum { KEYS_MAX = 500, ELEMENTS_MAX = 8 };
    const struct view *view = call->view;
    struct key_walk w = {.at = position, .steps = WALK_STEPS};
    struct buf copy = eval_scratch_buf(call);
    struct item item;
    struct bytes key;
    uint32_t n = 0;

    while (n < KEYS_MAX && view->next_key(view->ctx, &w, &key, &item)) {
        w.skip = 0;
        copy.len = 0;
        /* Copy the key, because emit() invalidates the result of next_key(). */
        buf_put(&copy, key.at, key.len);
        view->emit(view->ctx, &(struct effect){.kind = EFFECT_DELETE,
                                               .key = buf_bytes(&copy),
                                               .delta = ELEMENTS_MAX});
        n++;
    }
    buf_free(&copy);
    /* This effect is not logged. It only invalidates the clients' caches, as Redis does. */
    if (n > 0) eval_emit_repetition(call, &(struct effect){.kind = EFFECT_FLUSH});
    if (n < KEYS_MAX && !w.is_paused)
        reply_ok(call->reply);
    else
        reply_int(call->reply, (int64_t)w.at.v);
}

/* Implements FLUSHALL for this shard. FLUSHDB and KEYSPACE FLUSH are sent to shards as
 * FLUSHALL. */
void eval_flush(const struct command_call *call)
{
    int64_t position = 0;

    if (call->is_multi_master && (call->n_args == 1 || parse_i64(call->args[1], &position))) {
        flush_key_batch(call, (struct key_position){(uint64_t)position});
        return;
    }
    if (call->n_args > 2 || (call->n_args == 2 && !bytes_equal_nocase(call->args[1], "async") &&
                             !bytes_equal_nocase(call->args[1], "sync"))) {
        eval_reply_error(call, ERROR_SYNTAX);
        return;
    }
    if (call->view->count_keys(call->view->ctx) > 0)
        call->view->emit(call->view->ctx, &(struct effect){.kind = EFFECT_FLUSH});
    reply_ok(call->reply);
}
