/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the set of stale keys, and stores their copies. See stale_keys.h. */
#include <unistd.h>

#include "base/hash.h"
#include "base/text.h"
#include "data/rdb/module.h"
#include "migrate/apply/shard_parts.h"

enum { STALE_BYTES_MAX = 1 << 30, STORE_BATCH_BYTES = 1 << 20 };

/* ---- the set ---- */

void stale_keys_open(struct applier *a)
{
    const uint64_t now_ms = clock_ms();

    a->stale.by_hash = hmap_new(&a->mem);
    a->stale.token = hash64_seed((struct bytes){(const uint8_t *)&now_ms, sizeof now_ms},
                                 (uint64_t)getpid());
}

static bool is_stale(const struct stale_keys *s, uint32_t database, struct bytes name)
{
    const struct stale_key *key = hmap_find(&s->by_hash, hash64_seed(name, database));

    while (key != NULL && (key->database != database || !bytes_equal(stale_key_name(key), name)))
        key = key->same_hash;
    return key != NULL;
}

static void make_stale(struct applier *a, uint32_t database, struct bytes name)
{
    struct stale_keys *s = &a->stale;

    if (is_stale(s, database, name)) return;
    struct stale_key *key = mem_alloc(&a->mem, sizeof *key + name.len);
    *key = (struct stale_key){.database = database,
                              .since_offset = a->committed.applied_offset,
                              .payload = buf_new(&a->mem),
                              .name_len = name.len};
    if (name.len > 0) memcpy(key->name, name.at, name.len);
    key->same_hash = hmap_put(&s->by_hash, hash64_seed(name, database), key);
    *(s->oldest == NULL ? &s->oldest : &s->newest->next) = key;
    s->newest = key;
    s->bytes += sizeof *key + name.len;
}

static void remove_oldest_key(struct applier *a)
{
    struct stale_keys *s = &a->stale;
    struct stale_key *key = s->oldest;
    const uint64_t hash = hash64_seed(stale_key_name(key), key->database);
    struct stale_key *newer = hmap_find(&s->by_hash, hash);

    /* The oldest key is the last one in the chain of its hash. */
    if (newer == key) hmap_remove(&s->by_hash, hash);
    while (newer != key && newer->same_hash != key)
        newer = newer->same_hash;
    newer->same_hash = NULL;
    s->oldest = key->next;
    s->bytes -= sizeof *key + key->name_len;
    buf_free(&key->payload);
    mem_free(&a->mem, key, sizeof *key + key->name_len);
}

void stale_keys_clear(struct applier *a)
{
    while (a->stale.oldest != NULL)
        remove_oldest_key(a);
    hmap_free(&a->stale.by_hash);
    source_close(&a->stale.source);
}

void stale_keys_discard_copies(struct applier *a)
{
    for (struct stale_key *key = a->stale.oldest; key != NULL && key->copy_offset != 0;
         key = key->next) {
        key->copy_offset = 0;
        buf_free(&key->payload);
    }
}

void stale_keys_swap_databases(struct applier *a, uint32_t first, uint32_t second)
{
    for (const struct stale_key *key = a->stale.oldest; key != NULL; key = key->next)
        if (key->database == first || key->database == second)
            make_stale(a, key->database == first ? second : first, stale_key_name(key));
}

const char *stale_keys_check_command(const struct applier *a, const struct command *c)
{
    if (a->stale.oldest == NULL) return NULL;
    if (c != NULL && command_is_script(c))
        return "the script may use a key that the import must first copy from Redis; set "
               "lua-replicate-commands to yes in Redis";
    if (a->stale.bytes <= STALE_BYTES_MAX) return NULL;
    return "too many keys wait to be copied from Redis: at most 1 GB of names; start the import "
           "again when Redis receives fewer writes";
}

/* ---- skipping commands ---- */

/* Returns whether the translation uses a stale key in a way that requires its value. If `marks`,
 * also makes the keys that the translation writes stale. */
static bool visit_keys(struct applier *a, const struct queued_command *q, struct bytes translation,
                       bool marks)
{
    struct buf decoded = buf_new(&a->mem);
    struct cursor in = cursor_of(translation);
    bool uses_stale_key = false;

    for (const struct command *c; (c = translate_decode_command(&in, &decoded)) != NULL;) {
        const struct bytes *args = (const void *)decoded.at;
        const uint32_t n = (uint32_t)(decoded.len / sizeof *args);
        const bool only_overwrites = translate_keys_are_independent(c);

        for (uint32_t i = 0, at = 0; (at = command_next_key(c, at, args, n)) != 0; i++) {
            const uint32_t database = c->id == COMMAND_COPY && i > 0 ? q->copy_database
                                                                     : q->source_database;
            struct import_destination to;
            check(import_target_map_database(&a->target, database, &to));
            const size_t skip = strlen(to.prefix);
            const struct bytes name = {args[at].at + skip, args[at].len - skip};

            uses_stale_key |= !only_overwrites && is_stale(&a->stale, database, name);
            if (marks && !(command_key_flags(c, args, n, i == 0) & CF_KEY_RO))
                make_stale(a, database, name);
        }
    }
    buf_free(&decoded);
    return uses_stale_key;
}

bool stale_keys_skip_command(struct applier *a, const struct queued_command *q,
                             struct bytes translation)
{
    if (!q->needs_copy && (a->stale.oldest == NULL || !visit_keys(a, q, translation, false)))
        return false;
    (void)visit_keys(a, q, translation, true);
    return true;
}

/* ---- storing copies ---- */

/* Appends the commands that give the key its copied value. */
static void encode_copy(struct applier *a, const struct stale_key *key, struct buf *out)
{
    struct translation t = {.target = &a->target, .out = out};
    char database[I64_TEXT_MAX], expiry[I64_TEXT_MAX], type[RDB_MODULE_NAME_SIZE];
    const bool is_skipped = a->target.options->skip_module_keys &&
                            rdb_payload_module_type(buf_bytes(&key->payload), type);

    check(import_target_map_database(&a->target, key->database, &t.destination));
    apply_inspect_payload(a, key->database, stale_key_name(key), buf_bytes(&key->payload));
    TRANSLATE_EMIT_COMMAND(&t, BYTES_OF("SELECT"),
                           format_i64_as_bytes(database, t.destination.database));
    if (key->payload.len == 0 || is_skipped)
        TRANSLATE_EMIT_COMMAND(&t, BYTES_OF("DEL"), stale_key_name(key));
    else
        TRANSLATE_EMIT_COMMAND(&t, BYTES_OF("RESTORE"), stale_key_name(key),
                               format_i64_as_bytes(expiry, key->expires_at_ms),
                               buf_bytes(&key->payload), BYTES_OF("REPLACE"), BYTES_OF("ABSTTL"));
}

static bool is_due(const struct applier *a, const struct stale_key *key)
{
    return key != NULL && key->copy_offset != 0 && key->copy_offset == a->committed.applied_offset;
}

/* Stores the first few copies that are due. Their keys stay stale until that is committed. */
static enum apply_result store_batch(struct applier *a)
{
    const struct import_position *p = &a->committed;
    const struct stale_key *rest = a->stale.oldest;
    struct buf commands = buf_new(&a->mem);
    char next[POSITION_TEXT_MAX];

    for (; is_due(a, rest) && commands.len < STORE_BATCH_BYTES; rest = rest->next)
        encode_copy(a, rest, &commands);
    apply_format_position(next, p->replication_id, p->applied_offset, p->database);
    if (rest != NULL) apply_mark_position_stale(a, next, rest->since_offset);
    const enum apply_result result = apply_commit_writes(a, next, a->position_database,
                                                         buf_bytes(&commands));
    buf_free(&commands);
    while (result == APPLY_OK && a->stale.oldest != rest)
        remove_oldest_key(a);
    if (result != APPLY_FAILED) return result;
    return apply_fail(a, "sennit refused a key that was copied from the source: %s", a->error);
}

enum apply_result stale_keys_store_copies(struct applier *a)
{
    enum apply_result result = APPLY_OK;

    while (result == APPLY_OK && is_due(a, a->stale.oldest))
        result = store_batch(a);
    if (a->stale.oldest != NULL && a->stale.oldest->copy_offset < a->committed.applied_offset)
        stale_keys_discard_copies(a);
    return result;
}
