/* SPDX-License-Identifier: Apache-2.0 */
/* Fetches and caches the target's keyspaces. See target.h. */
#include <stdio.h>

#include "base/hash.h"
#include "base/text.h"
#include "mirror/feed/parse.h"
#include "mirror/target/options.h"
#include "mirror/target/target.h"

enum { OPTIONS_FRESH_MS = 1000 };

static enum mirror_result set_unexpected(struct target *t, const char *command)
{
    return target_set_error(t, MIRROR_FAILED, "target: unexpected reply to %s", command);
}

static struct target_keyspace *find_cached(const struct target *t, struct bytes name)
{
    return hmap_find(&t->keyspaces, hash64(name));
}

static void replace_shards(struct target *t, struct target_keyspace *k, uint32_t n)
{
    for (uint32_t i = 0; i < k->n_shards; i++)
        buf_free(&k->shards[i].effects);
    if (k->n_shards > 0) mem_free(&t->mem, k->shards, k->n_shards * sizeof *k->shards);
    k->n_shards = n;
    k->shards = n > 0 ? mem_alloc(&t->mem, n * sizeof *k->shards) : NULL;
    for (uint32_t i = 0; i < n; i++)
        k->shards[i] = (struct target_shard){.first_slot = i * SLOTS / n,
                                             .last_slot = (i + 1) * SLOTS / n - 1,
                                             .effects = buf_new(&t->mem)};
}

/* ---- fetching ---- */

enum mirror_result target_identify(struct target *t)
{
    struct stream_name_parts name;
    const enum mirror_result result = TARGET_CALL(t, -1, "KEYSPACE", "FEED", "*");

    if (result != MIRROR_OK) return result;
    if (t->reply->kind != VALUE_ARRAY || t->reply->n != 1 ||
        !parse_feed_stream_name(value_text(t->reply + 1), &name))
        return set_unexpected(t, "KEYSPACE FEED");
    copy_to_str(t->cluster, sizeof t->cluster, name.cluster);
    return MIRROR_OK;
}

/* Waits while the keyspace is being created or dropped. */
static enum mirror_result fetch_options(struct target *t, struct target_keyspace *k)
{
    enum mirror_result result;

    while ((result = TARGET_CALL(t, -1, "KEYSPACE", "INFO", k->name)) == MIRROR_OK &&
           !row_text_equals(t->reply, "state", "active")) {
        result = target_set_error(t, MIRROR_RETRY,
                                  "target: keyspace %s is being created or dropped", k->name);
        if (!target_wait_to_retry(t)) break;
    }
    if (result != MIRROR_OK) return result;
    if (!policy_from_keyspace_info(t->reply, &k->policy)) return set_unexpected(t, "KEYSPACE INFO");
    buf_put_u8(&k->policy, 0);
    k->fetched_ms = clock_ms();
    k->data_bytes = row_get_count(t->reply, "data_size");
    k->limit_bytes = row_get_count(t->reply, "data_limit");
    k->is_mirror = row_get_text(t->reply, "mirror").len > 0;
    k->is_resharding = row_get_text(t->reply, "reshard_phase").len > 0;
    k->has_leader = options_have_leader((const char *)k->policy.at);
    k->is_paxos = row_text_equals(t->reply, "mode", "paxos");
    return MIRROR_OK;
}

static enum mirror_result fetch_leaderless_shards(struct target *t, struct target_keyspace *k)
{
    const char *policy = (const char *)k->policy.at;
    const struct bytes name = bytes_of_str(k->name);
    struct stream_name_parts first;
    enum mirror_result result = target_call(t, -1,
                                            WORDS(BYTES_OF("KEYSPACE"), BYTES_OF("FEED"), name));

    if (result != MIRROR_OK) return result;
    if (t->reply->kind != VALUE_ARRAY || t->reply->n == 0 || t->reply->n > SLOTS ||
        !parse_feed_stream_name(value_text(t->reply + 1), &first))
        return set_unexpected(t, "KEYSPACE FEED");
    if (first.shard != k->first_shard) replace_shards(t, k, t->reply->n);
    k->first_shard = first.shard;
    k->database = options_have_prefix(name, policy) ? find_cached(t, BYTES_OF("default"))->database
                                                    : options_database(policy);
    result = target_call(t, -1, WORDS(BYTES_OF("MIRROR"), BYTES_OF("WRITTEN"), name));
    k->has_keys = result == MIRROR_OK && t->reply->integer > 0;
    return result;
}

/* Keeps the cached cursors of unchanged shards, unless `replaces` is set. */
static enum mirror_result fetch_cursors(struct target *t, struct target_keyspace *k, bool replaces)
{
    const enum mirror_result result = TARGET_CALL(t, -1, "MIRROR", "STATUS", k->name);

    if (result != MIRROR_OK) return result;
    if (t->reply->kind != VALUE_ARRAY || t->reply->n == 0 || t->reply->n > SLOTS)
        return set_unexpected(t, "MIRROR STATUS");
    const struct resp_value *row = t->reply + 1;
    const bool has_moved = row_get_count(row, "shard") != k->first_shard;
    if (has_moved) replace_shards(t, k, t->reply->n);
    k->first_shard = (uint32_t)row_get_count(row, "shard");
    k->database = (uint8_t)row_get_count(row, "database");
    k->has_keys = k->was_written = false;
    k->n_orphans = 0;
    for (uint32_t i = 0; i < t->reply->n; i++, row += row->span) {
        k->has_keys |= row_get_count(row, "keys") > 0;
        k->was_written |= row_get_count(row, "written") > 0;
        k->n_orphans += row_get_count(row, "orphaned-keys");
        if (!has_moved && !replaces) continue;
        copy_to_str(k->shards[i].name, MIRROR_NAME_MAX, row_get_text(row, "name"));
        copy_to_str(k->shards[i].cursor, MIRROR_CURSOR_MAX + 1, row_get_text(row, "cursor"));
    }
    return MIRROR_OK;
}

uint8_t target_record_name(const struct target *t, const struct target_keyspace *k,
                           char out[MIRROR_RECORD_NAME_MAX])
{
    mirror_record_name(out, k->name, k->has_leader);
    return (k->has_leader ? k : find_cached(t, BYTES_OF("default")))->database;
}

enum mirror_result target_reload_record(struct target *t, struct target_keyspace *k)
{
    char name[MIRROR_RECORD_NAME_MAX];
    const uint8_t database = target_record_name(t, k, name);
    const enum mirror_result result = TARGET_CALL(t, database, "MIRROR", "LOAD", name);

    if (result != MIRROR_OK) return result;
    buf_set(&k->stored, t->reply->text);
    if (!mirror_record_decode(buf_bytes(&k->stored), &k->record))
        return target_set_error(t, MIRROR_FAILED,
                                "target: the record of keyspace %s has an unknown format; use the "
                                "newest version of sennit",
                                k->name);
    return MIRROR_OK;
}

enum mirror_result target_store_record(struct target *t, const struct target_keyspace *k,
                                       const struct mirror_record *record, struct bytes expected)
{
    char name[MIRROR_RECORD_NAME_MAX];
    const uint8_t database = target_record_name(t, k, name);
    struct buf value = buf_new(&t->mem);

    mirror_record_encode(&value, record);
    const enum mirror_result result = target_call(t, database,
                                                  WORDS(BYTES_OF("MIRROR"), BYTES_OF("STORE"),
                                                        bytes_of_str(name), buf_bytes(&value),
                                                        expected));

    buf_free(&value);
    return result;
}

enum mirror_result target_ensure_stamp(struct target *t, struct target_keyspace *k, uint64_t stamp)
{
    const enum mirror_record_state state = k->record.state;
    const struct mirror_record record = {state == RECORD_NONE ? RECORD_AT_CUT : state, stamp,
                                         .first_shard = k->first_shard};

    if (k->record.stamp != 0) return MIRROR_OK;
    enum mirror_result result = target_store_record(t, k, &record, buf_bytes(&k->stored));

    if (result == MIRROR_OK || mirror_has_target_changed(&t->refusal))
        result = target_reload_record(t, k);
    return result == MIRROR_OK && k->record.stamp != stamp ? target_retry_quietly(t) : result;
}

static void forget_keyspace(struct target *t, struct target_keyspace *k)
{
    replace_shards(t, k, 0);
    k->exists = k->is_mirror = k->has_keys = k->was_written = k->is_resharding = false;
    k->first_shard = 0;
    k->token = 0;
    k->n_orphans = 0;
    k->stored.len = 0;
    k->record = (struct mirror_record){.state = RECORD_NONE};
}

enum mirror_result target_refresh(struct target *t, struct target_keyspace *k)
{
    const bool existed = k->exists;
    enum mirror_result result = fetch_options(t, k);

    if (result == MIRROR_OK)
        result = k->has_leader ? fetch_cursors(t, k, false) : fetch_leaderless_shards(t, k);
    if (result == MIRROR_OK && !existed) result = target_reload_record(t, k);
    /* The cursors must not be older than the record. If they are newer, the record shows that. */
    if (result == MIRROR_OK && !existed && k->has_leader && k->record.state != RECORD_NONE)
        result = fetch_cursors(t, k, true);
    k->exists |= result == MIRROR_OK;
    if (result == MIRROR_FAILED && has_error_code(&t->refusal, "NOKEYSPACE")) {
        forget_keyspace(t, k);
        result = MIRROR_OK;
    }
    return result;
}

enum mirror_result target_refresh_options(struct target *t, struct target_keyspace *k)
{
    if (!k->exists || clock_ms() < k->fetched_ms + OPTIONS_FRESH_MS) return MIRROR_OK;
    const enum mirror_result result = fetch_options(t, k);
    return result == MIRROR_FAILED ? target_refresh(t, k) : result;
}

static enum mirror_result get_keyspace(struct target *t, struct bytes name,
                                       struct target_keyspace **out)
{
    struct target_keyspace *k = *out = find_cached(t, name);

    if (k != NULL) return MIRROR_OK;
    k = *out = mem_alloc_zeroed(&t->mem, sizeof *k);
    copy_to_str(k->name, sizeof k->name, name);
    k->policy = k->stored = k->next_stored = buf_new(&t->mem);
    hmap_put(&t->keyspaces, hash64(name), k);
    return target_refresh(t, k);
}

enum mirror_result target_get(struct target *t, struct bytes name, struct target_keyspace **out)
{
    if ((*out = find_cached(t, name)) != NULL) return MIRROR_OK;
    /* Other keyspaces may share its database, or keep their records in it. */
    const enum mirror_result result = get_keyspace(t, BYTES_OF("default"), out);
    return result == MIRROR_OK ? get_keyspace(t, name, out) : result;
}

enum mirror_result target_get_fresh(struct target *t, struct bytes name,
                                    struct target_keyspace **out)
{
    const enum mirror_result result = target_get(t, name, out);

    return result == MIRROR_OK ? target_refresh(t, *out) : result;
}

const struct target_keyspace *target_find(const struct target *t, struct bytes name)
{
    const struct target_keyspace *k = find_cached(t, name);

    return k != NULL && k->exists ? k : NULL;
}

enum mirror_result target_get_by_prefix(struct target *t, const char *prefix)
{
    struct owned_reply names = {0};
    struct target_keyspace *k;
    enum mirror_result result = TARGET_CALL(t, -1, "KEYSPACE", "LIST");

    if (result == MIRROR_OK) resp_client_take_reply(&t->link.client, &names);
    for (uint32_t i = 0; result == MIRROR_OK && i < names.reply->n; i++) {
        if (!bytes_start_with(value_text(names.reply + 1 + i), prefix)) continue;
        result = target_get(t, value_text(names.reply + 1 + i), &k);
        if (result == MIRROR_OK && !k->exists) result = target_refresh(t, k);
    }
    owned_reply_free(&names);
    return result;
}

enum mirror_result target_get_all(struct target *t)
{
    return target_get_by_prefix(t, "");
}

bool target_is_unused_database(const struct target_keyspace *k)
{
    const struct bytes name = bytes_of_str(k->name);

    return k->is_mirror && k->has_leader && bytes_start_with(name, "db") &&
           !options_have_prefix(name, (const char *)k->policy.at) && !k->has_keys &&
           k->record.body.len == 0 && k->shards[0].cursor[0] == 0;
}

struct target_keyspace *target_next(const struct target *t, uint64_t *at)
{
    for (struct target_keyspace *k; (k = hmap_next_value(&t->keyspaces, at)) != NULL;)
        if (k->exists) return k;
    return NULL;
}

/* ---- routing ---- */

struct target_shard *target_shard_of_slot(const struct target_keyspace *k, uint32_t slot)
{
    struct target_shard *s = &k->shards[(uint64_t)slot * k->n_shards / SLOTS];

    return slot > s->last_slot ? s + 1 : s;
}

struct bytes target_key_in_slot(struct target *t, const struct target_keyspace *k, uint32_t slot,
                                char out[MIRROR_NAME_MAX])
{
    enum { TAGS = 110000 }; /* Every hash slot has a tag below this number. */
    char text[I64_TEXT_MAX];

    if (t->slot_tags == NULL) {
        t->slot_tags = mem_alloc(&t->mem, SLOTS * sizeof *t->slot_tags);
        for (uint32_t tag = 0; tag < TAGS; tag++)
            t->slot_tags[key_slot(format_i64_as_bytes(text, tag))] = tag;
    }
    snprintf(out, MIRROR_NAME_MAX, "%s:{%u}", k->name, t->slot_tags[slot]);
    return bytes_of_str(out);
}

uint64_t target_cursor_sum(const struct target_keyspace *k)
{
    uint64_t sum = 0;

    for (const struct target_shard *s = k->shards; s < k->shards + k->n_shards; s++)
        sum = hash64_seed(bytes_of_str(s->next_cursor[0] != 0 ? s->next_cursor : s->cursor), sum);
    return sum;
}

bool get_saved_state(const struct target_keyspace *k, struct keyspace_state *out)
{
    /* The record of a keyspace without a leader is in `default`, and so outlives a DROP. */
    return k->exists && (k->has_leader || k->record.first_shard == k->first_shard) &&
           keyspace_state_decode(k->record.body, out);
}
