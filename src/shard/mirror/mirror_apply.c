/* SPDX-License-Identifier: Apache-2.0 */
/* Executes MIRROR APPLY and MIRROR STATUS on one shard. See mirror_apply.h. */
#include "shard/mirror/mirror_apply.h"

#include "base/mutation.h"
#include "base/text.h"
#include "data/collection/bulk.h"
#include "data/feed/portable_item.h"
#include "data/mirror_effects.h"
#include "meta/meta.h"
#include "shard/keyspace_error.h"
#include "shard/mirror/mirror.h"
#include "shard/txn/hooks.h"
#include "shard/txn/lock_move.h"
#include "shard/txn/mirror_portable.h"

enum { CONTACT_BYTES = 2 * sizeof(uint64_t) };

static struct bytes cursor_item_key(uint8_t out[SYSTEM_KEY_MAX], struct bytes name,
                                    bool is_contact_item)
{
    check(name.len + 2 <= SYSTEM_KEY_MAX);
    out[0] = SYSTEM_MIRROR;
    memcpy(out + 1, name.at, name.len);
    out[1 + name.len] = '@';
    return (struct bytes){out, 1 + name.len + is_contact_item};
}

static const struct meta_keyspace *keyspace_of(const struct shard *s)
{
    return keyspace_of_group(s->config.meta, s->config.group);
}

/* A shard without metadata, as in unit tests, is the only shard of `default`. */
static struct meta_shard own_meta_shard(const struct shard *s)
{
    return keyspace_of(s) != NULL ? *meta_shard(s->config.meta, s->config.group)
                                  : (struct meta_shard){.slot_last = SLOTS - 1};
}

static uint32_t count_shards(const struct shard *s)
{
    return keyspace_of(s) != NULL ? keyspace_of(s)->policy.shards : 1;
}

static struct bytes own_cursor_name(const struct shard *s, char out[MIRROR_NAME_MAX])
{
    const struct meta_keyspace *k = keyspace_of(s);
    const struct meta_shard record = own_meta_shard(s);

    return mirror_cursor_name(out, bytes_of_str(k != NULL ? k->name.at : "default"),
                              count_shards(s), record.slot_first, record.slot_last);
}

/* ---- MIRROR APPLY ---- */

static enum error_code check_key_writable(struct shard *s, struct bytes key)
{
    const struct meta *m = s->config.meta;

    if (m != NULL && !meta_group_owns_key(m, s->config.group, key)) return ERROR_EFFECTS_FOREIGN;
    return s->ops->is_key_closed(s, key, true) || s->ops->is_key_frozen(s, key) ? ERROR_CLOSED
                                                                                : ERROR_NONE;
}

static enum error_code check_effect_keys(void *ctx, const struct effect *e)
{
    struct shard *s = ctx;
    struct shard_seal seal;

    /* No claim covers all keys. */
    if (e->kind == EFFECT_FLUSH && s->eval.request->is_cross_shard) return ERROR_MIRROR_FLUSH;
    if (e->kind == EFFECT_FLUSH) return s->ops->find_seal(s, &seal) ? ERROR_CLOSED : ERROR_NONE;
    const enum error_code refusal = check_key_writable(s, e->key);
    if (refusal != ERROR_NONE || e->kind != EFFECT_RENAME) return refusal;
    if (s->view.reshard_separates(s, e->key, e->value)) return ERROR_CLOSED;
    return check_key_writable(s, e->value);
}

static enum error_code emit_portable_effect(void *ctx, const struct effect *e)
{
    struct shard *s = ctx;
    struct shard_seal seal;
    struct bytes name;
    enum error_code refusal = ERROR_NONE;

    if (!mirror_keeps_portable_items(s)) return ERROR_EFFECTS_INVALID;
    if (portable_effect_key(e, &name))
        refusal = check_key_writable(s, name);
    else if (e->key.at[0] == SYSTEM_LOCK && s->ops->find_seal(s, &seal))
        refusal = ERROR_CLOSED;
    return refusal != ERROR_NONE ? refusal : mirror_emit_portable(s, e);
}

static void emit_system_item(struct shard *s, struct bytes key, struct bytes value)
{
    struct item old;

    shard_emit_system_item(s, key, value, !store_find_system_item(s->store, key, &old));
}

/* Empties the cursors that earlier shards have left from an incomplete snapshot. After the next
 * resharding, they would refuse a promotion. A resharding does not pass on deletes of cursors. */
static void clear_partial_cursors(struct shard *s)
{
    struct key_walk w = system_kind_walk(SYSTEM_MIRROR);
    struct buf keys = buf_new(s->config.mem);
    struct bytes key;
    struct item item;

    while (store_walk(s->store, &w, &key, &item)) {
        if (mirror_cursor_name_shard_count((struct bytes){key.at + 1, key.len - 1}) != 0 &&
            item.value.len > 0 && mirror_cursor_is_partial(item.value))
            buf_put_blob(&keys, key);
    }
    for (struct cursor in = cursor_of(buf_bytes(&keys)); get_blob(&in, &key);)
        emit_system_item(s, key, BYTES_OF(""));
    buf_free(&keys);
}

static void emit_progress(struct shard *s, struct bytes name, struct bytes cursor,
                          struct wall_time now, int64_t source_ms)
{
    const bool lags = source_ms > 0 && source_ms < now.ms;
    uint8_t key[SYSTEM_KEY_MAX], contact[CONTACT_BYTES];

    emit_system_item(s, cursor_item_key(key, name, false), cursor);
    store_u64le(contact, (uint64_t)now.ms);
    store_u64le(contact + sizeof(uint64_t), lags ? (uint64_t)(now.ms - source_ms) : 0);
    emit_system_item(s, cursor_item_key(key, name, true), (struct bytes){contact, sizeof contact});
}

void mirror_record_progress(struct shard *s, struct wall_time now, int64_t source_ms)
{
    char name[MIRROR_NAME_MAX];

    emit_progress(s, own_cursor_name(s, name), source_ms > 0 ? BYTES_OF("1") : BYTES_OF("0"), now,
                  source_ms);
}

static enum error_code check_cursor(struct shard *s, const struct command_call *call)
{
    char name[MIRROR_NAME_MAX];
    uint8_t key[SYSTEM_KEY_MAX];
    struct item item;

    if (!bytes_equal(call->args[2], own_cursor_name(s, name))) return ERROR_CURSOR_NAME;
    if (call->args[4].len > MIRROR_CURSOR_MAX) return ERROR_POSITION_SIZE;
    const bool found = store_find_system_item(s->store, cursor_item_key(key, call->args[2], false),
                                              &item);
    s->ops->record_read(s, found, &item);
    return bytes_equal(found ? item.value : BYTES_OF(""), call->args[3]) ||
                   IS_MUTANT(s->config.mutant, mirror_ignores_cursor)
               ? ERROR_NONE
               : ERROR_POSITION_MOVED;
}

static enum error_code apply_mirrored_effects(struct shard *s, const struct command_call *call)
{
    struct mirror_effects effects = {
        .call = call, .check_key = check_effect_keys, .emit_portable = emit_portable_effect};
    int64_t source_ms = 0;

    if (call->n_args > 7) return ERROR_SYNTAX;
    if (s->eval.request->is_cross_shard && !shard_has_feature(s, META_FEATURE_STANDBY))
        return ERROR_IMPORT_VERSION;
    if (call->n_args == 7 && !parse_i64(call->args[6], &source_ms)) return ERROR_NOT_INT;
    enum error_code refusal = check_cursor(s, call);
    if (refusal == ERROR_NONE)
        refusal = bulk_check_limits(call, call->args[2],
                                    (struct bulk_size){.bytes = call->args[5].len});
    if (refusal == ERROR_NONE) refusal = mirror_effects_emit(&effects, call->args[5]);
    if (refusal != ERROR_NONE) return refusal;
    if (effects.has_flushed) mirror_set_write_record(s, false);
    emit_progress(s, call->args[2], call->args[4], call->now, source_ms);
    if ((call->args[3].len == 0 || mirror_cursor_is_partial(call->args[3])) &&
        call->args[4].len > 0 && !mirror_cursor_is_partial(call->args[4]))
        clear_partial_cursors(s);
    return ERROR_NONE;
}

void mirror_apply(struct shard *s, const struct command_call *call)
{
    /* Do not build the log entry inside the receive buffer. That would overwrite the effects and
     * arguments that precede a large value. */
    s->eval.borrowed_block = NULL;
    /* The effects may have a flush, so the request waits for every prepared transaction. */
    if (!s->eval.request->is_cross_shard && txn_delays_all_keys_access(s))
        s->eval.refusal = SHARD_KEYS_LOCKED;
    const enum error_code refusal = s->eval.refusal != SHARD_ACCEPTED
                                        ? ERROR_CLAIMED
                                        : apply_mirrored_effects(s, call);
    *call->aborted = refusal != ERROR_NONE;
    if (refusal != ERROR_NONE)
        s->ops->reply_error(s, call->reply, refusal, NULL);
    else
        reply_ok(call->reply);
}

/* ---- progress ---- */

static void read_last_contact(struct shard *s, struct bytes name, struct wall_time now,
                              struct mirror_progress *out)
{
    uint8_t key[SYSTEM_KEY_MAX];
    struct item item;

    if (!store_find_system_item(s->store, cursor_item_key(key, name, true), &item) ||
        item.value.len != CONTACT_BYTES)
        return;
    const uint64_t at_ms = load_u64le(item.value.at), now_ms = (uint64_t)now.ms;
    out->contact_ms = now_ms > at_ms ? (int64_t)(now_ms - at_ms) : 0;
    if (out->state == MIRROR_FOLLOWING)
        out->lag_ms = (int64_t)(load_u64le(item.value.at + sizeof(uint64_t)) & INT64_MAX);
}

/* Prefers the mirror cursor for the current number of shards. A cursor for another number is used
 * only after a resharding has stopped the mirror; it still shows the age and completeness of the
 * data. */
struct mirror_progress shard_mirror_progress(struct shard *s, struct wall_time now)
{
    struct mirror_progress progress = {MIRROR_NONE, -1, -1};
    struct key_walk w = system_kind_walk(SYSTEM_MIRROR);
    uint8_t name[MIRROR_NAME_MAX];
    size_t name_len = 0;
    struct bytes key;
    struct item item;

    while (store_walk(s->store, &w, &key, &item)) {
        const uint32_t n = mirror_cursor_name_shard_count((struct bytes){key.at + 1, key.len - 1});
        const bool is_current = n == count_shards(s);
        if (n == 0 || key.len > sizeof name || item.value.len == 0) continue;
        if (!is_current && progress.state == MIRROR_SNAPSHOT) continue;
        progress.state = mirror_cursor_is_partial(item.value) ? MIRROR_SNAPSHOT : MIRROR_FOLLOWING;
        name_len = key.len - 1;
        memcpy(name, key.at + 1, name_len);
        if (is_current) break;
    }
    if (name_len > 0) read_last_contact(s, (struct bytes){name, name_len}, now, &progress);
    return progress;
}

void mirror_reply_status(struct shard *s, const struct command_call *call)
{
    enum { PAIRS = 12 };
    const struct mirror_progress progress = shard_mirror_progress(s, call->now);
    const struct meta_shard record = own_meta_shard(s);
    struct reply *r = call->reply;
    char name[MIRROR_NAME_MAX];
    uint8_t key[SYSTEM_KEY_MAX];
    struct item item;
    const bool found = store_find_system_item(
        s->store, cursor_item_key(key, own_cursor_name(s, name), false), &item);

    s->ops->record_read(s, false, NULL);
    reply_map(r, PAIRS);
    reply_map_field_str(r, "name", name);
    reply_bulk_str(r, "cursor");
    reply_bulk(r, found ? item.value : BYTES_OF(""));
    reply_map_field_str(r, "state", mirror_state_name(progress.state));
    reply_map_field_int(r, "lag-ms", progress.lag_ms);
    reply_map_field_int(r, "contact-ms", progress.contact_ms);
    reply_map_field_uint(r, "shard", s->config.group.v);
    reply_map_field_uint(r, "database", s->view.database(s));
    reply_map_field_uint(r, "first-slot", record.slot_first);
    reply_map_field_uint(r, "last-slot", record.slot_last);
    reply_map_field_uint(r, "keys", store_key_count(s->store));
    reply_map_field_uint(r, "written", mirror_was_written(s));
    reply_map_field_uint(r, "orphaned-keys", lock_count_orphans(s));
}
