/* SPDX-License-Identifier: Apache-2.0 */
/* Closed prefixes: key prefixes that a shard refuses to serve because they are moving to
 * another keyspace (see shard.h). This file also counts the keys with a given prefix.
 *
 * A closed prefix is stored as a system item (data/item.h). The item is therefore staged,
 * committed, checkpointed and sent in snapshots like any key:
 *
 *    key    u8 SYSTEM_CLOSED_PREFIX, the name (empty for all keys)
 *    value  u8 version 1, u32 keyspace, u8 level (enum shard_close_level)
 *
 * Most requests use no closed prefix, so an in-memory set of hashes is checked first.
 * Reopened prefixes stay in that set, so every hit is confirmed in the store. */
#include "base/hash.h"
#include "base/mutation.h"
#include "meta/meta.h"
#include "shard/replica/shard_internal.h"
#include "shard/txn/lock_move.h"
#include "store/fetch.h"

enum { CLOSED_VERSION = 1, PREFIX_HASHES_MAX = 4096 };

static struct bytes closed_item_key(uint8_t scratch[1 + META_NAME_MAX], struct bytes name)
{
    check(name.len <= META_NAME_MAX);
    scratch[0] = SYSTEM_CLOSED_PREFIX;
    if (name.len > 0) memcpy(scratch + 1, name.at, name.len);
    return (struct bytes){scratch, 1 + name.len};
}

/* Decodes a closed-prefix item. The WAL and the storage engine have checksums, so a
 * malformed value is a bug and aborts. */
static void decode_closed_item(const struct item *item, struct shard_closed_prefix *out)
{
    struct cursor in = cursor_of(item->value);
    uint8_t version = 0, level = CLOSE_LEVEL_END;

    check(get_u8(&in, &version) && version == CLOSED_VERSION);
    check(get_u32(&in, &out->keyspace));
    check(get_u8(&in, &level) && level > CLOSE_NONE && level < CLOSE_LEVEL_END);
    out->level = (enum shard_close_level)level;
    out->change = item->changed_at_index;
}

bool shard_find_closed_prefix(struct shard *s, struct bytes name, struct shard_closed_prefix *out)
{
    uint8_t scratch[1 + META_NAME_MAX];
    struct item item;

    if (!store_find_system_item(s->store, closed_item_key(scratch, name), &item)) return false;
    decode_closed_item(&item, out);
    return true;
}

/* ---- the set of prefix hashes ---- */

static void add_prefix_hash(struct shard *s, struct bytes name)
{
    /* A full set has mostly prefixes that the shard serves again. The store lacks `name` yet. */
    if (s->maybe_closed.count >= PREFIX_HASHES_MAX) closed_prefix_rebuild(s);
    hmap_put(&s->maybe_closed, hash64(name), s);
}

void closed_prefix_rebuild(struct shard *s)
{
    struct key_position place = {0};
    uint32_t skip = 0;
    struct bytes name;
    struct shard_closed_prefix closed;

    hmap_free(&s->maybe_closed);
    s->maybe_closed = hmap_new(s->config.mem);
    while (shard_next_closed_prefix(s, &place, &skip, &name, &closed, NULL))
        hmap_put(&s->maybe_closed, hash64(name), s);
}

bool closed_prefix_set_is_valid(const struct shard *s)
{
    struct key_walk w = system_kind_walk(SYSTEM_CLOSED_PREFIX);
    struct bytes key;
    struct item item;

    while (store_walk(s->store, &w, &key, &item)) {
        const uint64_t hash = hash64((struct bytes){key.at + 1, key.len - 1});
        if (hmap_find(&s->maybe_closed, hash) == NULL) return false;
    }
    return true;
}

void closed_prefix_on_effect(struct shard *s, const struct effect *e)
{
    if ((e->flags & EFFECT_SYSTEM) == 0 || e->kind != EFFECT_PUT) return;
    if (e->key.len == 0 || e->key.at[0] != SYSTEM_CLOSED_PREFIX) return;
    add_prefix_hash(s, (struct bytes){e->key.at + 1, e->key.len - 1});
}

/* ---- refusing requests ---- */

static bool is_prefix_refused(struct shard *s, struct bytes name, bool writes)
{
    struct shard_closed_prefix closed;

    if (name.len > META_NAME_MAX) return false;
    if (hmap_find(&s->maybe_closed, hash64(name)) == NULL) return false;
    if (!shard_find_closed_prefix(s, name, &closed)) return false;
    return writes || closed.level == CLOSE_ALL;
}

static bool is_key_refused(struct shard *s, struct bytes key, bool writes)
{
    struct bytes name;

    return meta_key_prefix(key, &name) && is_prefix_refused(s, name, writes);
}

static bool is_command_refused(struct shard *s, const struct shard_request *q, uint32_t i,
                               bool is_shard_closed)
{
    const struct command *c = q->commands[i];
    const bool writes = (c->flags & CF_WRITE) != 0;
    uint32_t at = 0;

    while ((at = command_next_key(c, at, q->args[i], q->n_args[i])) != 0)
        if (is_shard_closed || is_key_refused(s, q->args[i][at], writes)) return true;
    return false;
}

static bool may_have_closed_prefix(const struct shard *s)
{
    return s->maybe_closed.count > 0 && !IS_MUTANT(s->config.mutant, never_closed);
}

bool closed_prefix_refuses_key(struct shard *s, struct bytes key, bool writes)
{
    const struct bytes all = {NULL, 0};

    return may_have_closed_prefix(s) &&
           (is_prefix_refused(s, all, true) || is_key_refused(s, key, writes));
}

/* Commands without keys are never refused. The shard refuses a key prefix only to prevent
 * new keys that would become unreachable once another keyspace owns the prefix, and
 * FLUSHALL creates no keys. SCAN and DBSIZE are not atomic across shards anyway. */
bool closed_prefix_refuses_request(struct shard *s, const struct shard_request *q)
{
    if (LIKELY(!may_have_closed_prefix(s))) return false;

    struct bytes name = {NULL, 0};
    const bool is_shard_closed = is_prefix_refused(s, name, true);
    for (uint32_t i = 0; i < q->n_watches; i++)
        if (is_shard_closed || is_key_refused(s, q->watches[i].key, false)) return true;
    for (uint32_t i = 0; i < q->n_commands; i++)
        if (is_command_refused(s, q, i, is_shard_closed)) return true;
    return false;
}

/* ---- closing, listing and counting ---- */

bool shard_next_closed_prefix(struct shard *s, struct key_position *place, uint32_t *skip,
                              struct bytes *name, struct shard_closed_prefix *out,
                              bool *is_deferred)
{
    struct key_walk w = system_kind_walk(SYSTEM_CLOSED_PREFIX);
    struct bytes key;
    struct item item;

    if (place->v != 0) w.at = *place;
    w.skip = *skip;
    if (!(is_deferred != NULL ? store_try_walk(s->store, &w, &key, &item, is_deferred)
                              : store_walk(s->store, &w, &key, &item)))
        return false;
    *skip = w.skip;
    *place = w.at;
    *name = (struct bytes){key.at + 1, key.len - 1};
    decode_closed_item(&item, out);
    return true;
}

enum shard_refusal shard_close_prefix(struct shard *s, struct bytes name, uint32_t keyspace,
                                      enum shard_close_level level)
{
    uint8_t scratch[1 + META_NAME_MAX];
    struct buf value = buf_new(s->config.mem), effects = buf_new(s->config.mem);
    struct shard_closed_prefix old;
    struct shard_reply_condition condition;
    struct effect e = {
        .kind = level == CLOSE_NONE ? EFFECT_DELETE : EFFECT_PUT,
        .flags = EFFECT_SYSTEM,
        .type = level == CLOSE_NONE ? ITEM_NONE : ITEM_STRING,
        .key = closed_item_key(scratch, name),
    };

    if (level != CLOSE_NONE) {
        buf_put_u8(&value, CLOSED_VERSION);
        buf_put_u32(&value, keyspace);
        buf_put_u8(&value, (uint8_t)level);
        e.value = buf_bytes(&value);
        if (!shard_find_closed_prefix(s, name, &old)) e.flags |= EFFECT_CREATED;
    }
    effect_encode(&effects, &e);
    const enum shard_refusal refusal = shard_propose_effects(s, buf_bytes(&effects), &condition);
    buf_free(&value);
    buf_free(&effects);
    return refusal;
}

static void count_key_if_prefixed(struct bytes key, const struct item *item, struct bytes name,
                                  struct wall_time now, struct shard_prefix_count *c)
{
    struct bytes prefix;

    if (!meta_key_prefix(key, &prefix) || !bytes_equal(prefix, name)) return;
    if (item->expires_at_ms != 0 && item->expires_at_ms < now.ms)
        c->expired++;
    else
        c->keys++;
}

void shard_count_prefix(struct shard *s, struct bytes name, struct wall_time now, uint32_t steps,
                        struct shard_prefix_count *c)
{
    struct key_walk w = {.at = c->place, .steps = steps};
    struct bytes key;
    struct item item;

    for (; store_walk(s->store, &w, &key, &item); w.steps--)
        count_key_if_prefixed(key, &item, name, now, c);
    c->place = w.at;
    if (w.is_paused) return;
    /* A held lock counts as a key, because the new keyspace would grant it again. */
    c->keys += lock_count_prefix(s, name);
    c->done = true;
}
