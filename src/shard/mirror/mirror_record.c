/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and writes the records of `sennit mirror`. See mirror_record.h. */
#include "shard/mirror/mirror_record.h"

#include "base/minmax.h"
#include "base/mutation.h"
#include "base/text.h"
#include "meta/meta.h"
#include "shard/keyspace_error.h"
#include "shard/mirror/mirror.h"
#include "shard/mirror/mirror_apply.h"

enum { RECORD_BYTES_MAX = 16 << 20 };

struct record_item {
    uint8_t key[2 + MIRROR_RECORD_NAME_MAX + I64_TEXT_MAX];
    size_t key_len;
    bool exists;
    struct bytes value; /* Valid until the next call of the store. */
};
static_assert(2 + MIRROR_RECORD_NAME_MAX + I64_TEXT_MAX <= SYSTEM_KEY_MAX,
              "a record's name must fit in a system key");

static bool find_item(struct shard *s, struct bytes name, uint32_t number, struct record_item *out)
{
    struct item item;

    out->key[0] = SYSTEM_MIRROR_RECORD;
    memcpy(out->key + 1, name.at, name.len);
    out->key[1 + name.len] = '#';
    out->key_len = 2 + name.len + format_i64((char *)out->key + 2 + name.len, number);
    out->exists = store_find_system_item(s->store, (struct bytes){out->key, out->key_len}, &item);
    out->value = out->exists ? item.value : BYTES_OF("");
    s->ops->record_read(s, out->exists, &item);
    return out->exists;
}

/* Replaces an item, or deletes it if `value` is empty. */
static void emit_item(struct shard *s, const struct record_item *old, struct bytes value)
{
    const struct bytes key = {old->key, old->key_len};

    if (value.len > 0)
        shard_emit_system_item(s, key, value, !old->exists);
    else
        s->ops->emit_effect(
            s, &(struct effect){.kind = EFFECT_DELETE, .flags = EFFECT_SYSTEM, .key = key});
}

/* The name must start with the shard's keyspace, so that a client with outdated database numbers
 * gets an error. The hash tag keeps the items together in a resharding. */
static bool is_valid_name(const struct shard *s, struct bytes name)
{
    const struct meta_keyspace *k = keyspace_of_group(s->config.meta, s->config.group);
    const char *keyspace = k != NULL ? k->name.at : "default";
    const size_t len = strlen(keyspace);

    return name.len <= MIRROR_RECORD_NAME_MAX && name.len > len + 3 &&
           bytes_start_with(name, keyspace) && memcmp(name.at + len, ":{", 2) == 0 &&
           name.at[len + 2] != '}' && memchr(name.at, '}', name.len) != NULL;
}

static void load_record(struct shard *s, const struct command_call *call)
{
    struct buf value = buf_new(s->config.mem);
    struct record_item item;

    for (uint32_t i = 0; find_item(s, call->args[2], i, &item); i++)
        buf_put(&value, item.value.at, item.value.len);
    reply_bulk(call->reply, buf_bytes(&value));
    buf_free(&value);
}

static bool has_expected_start(struct bytes stored, struct bytes expected)
{
    if (expected.len > 0) stored.len = min_u64(stored.len, expected.len);
    return bytes_equal(stored, expected);
}

static enum error_code store_record(struct shard *s, const struct command_call *call)
{
    const struct bytes name = call->args[2], value = call->args[3];
    struct record_item item;
    size_t at = 0;

    if (call->n_args > 5) return ERROR_SYNTAX;
    if (value.len > RECORD_BYTES_MAX) return ERROR_RECORD_SIZE;
    (void)find_item(s, name, 0, &item);
    if (call->n_args == 5 && !has_expected_start(item.value, call->args[4]) &&
        !IS_MUTANT(s->config.mutant, mirror_ignores_record))
        return ERROR_POSITION_MOVED;
    for (uint32_t i = 0; find_item(s, name, i, &item) || at < value.len; i++) {
        const size_t len = min_u64(value.len - at, SYSTEM_VALUE_MAX);
        emit_item(s, &item, (struct bytes){len > 0 ? value.at + at : NULL, len});
        at += len;
    }
    return ERROR_NONE;
}

static enum error_code fence_record(struct shard *s, const struct command_call *call)
{
    const bool has_cursor = shard_mirror_progress(s, call->now).state != MIRROR_NONE;
    uint8_t value[SYSTEM_VALUE_MAX];
    struct record_item item;

    /* A mirror that version 0.3.0 has filled has cursors but no record. */
    if (!find_item(s, call->args[2], 0, &item) && !has_cursor) return ERROR_NONE;
    if (item.value.len > 0) {
        if (item.value.at[0] == RECORD_LOADING) return ERROR_MIRROR_PARTIAL;
        if (item.value.at[0] == RECORD_IN_JOURNAL) return ERROR_MIRROR_JOURNAL;
        memcpy(value, item.value.at, item.value.len);
    }
    if (item.value.len >= 1 + sizeof(uint64_t) && value[0] == RECORD_PROMOTED)
        store_u32le(value + 1, load_u32le(value + 1) + 1);
    value[0] = RECORD_PROMOTED;
    emit_item(s, &item, (struct bytes){value, max_u64(item.value.len, 1)});
    return ERROR_NONE;
}

static enum error_code check_record_command(const struct shard *s, struct bytes name)
{
    if (!shard_has_feature(s, META_FEATURE_STANDBY)) return ERROR_IMPORT_VERSION;
    return mode_has(s, CAPABILITY_LEADER) && is_valid_name(s, name) ? ERROR_NONE
                                                                    : ERROR_RECORD_NAME;
}

void mirror_run_record_command(struct shard *s, const struct command_call *call)
{
    enum error_code refusal = check_record_command(s, call->args[2]);

    /* Building the log entry inside the receive buffer would overwrite the value. */
    s->eval.borrowed_block = NULL;
    if (refusal == ERROR_NONE && call->command->id == COMMAND_MIRROR_LOAD) {
        load_record(s, call);
        return;
    }
    if (refusal == ERROR_NONE)
        refusal = call->command->id == COMMAND_MIRROR_STORE ? store_record(s, call)
                                                            : fence_record(s, call);
    if (refusal != ERROR_NONE)
        s->ops->reply_error(s, call->reply, refusal, NULL);
    else
        reply_ok(call->reply);
}
