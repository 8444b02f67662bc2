/* SPDX-License-Identifier: Apache-2.0 */
/* Finds and writes the keys that need no temporary store. See direct_keys.h. */
#include "backup/archive/read/direct_keys.h"

#include <sys/mman.h>

#include "base/hash.h"
#include "data/feed/portable_item.h"
#include "host/os/entropy.h"

enum {
    STATES_BYTES = 32 << 20,
    LAST_EFFECTS_MAX = 2 << 20,
    LAST_EFFECT_PROBES = 8,
    FILES_MAX = 64, /* Each open file has buffers. Further keyspaces have no direct keys. */
    BUFFER_BYTES = 256 << 10,
    BATCH_EFFECTS = 32,
};

enum key_state {
    KEY_UNSEEN = 0,
    KEY_SINGLE,   /* The hash has one effect, which is plain. */
    KEY_REPEATED, /* The hash has several effects, which are all plain. */
    KEY_STORED,   /* The keys with this hash go through the store. */
};

struct last_effect {
    uint64_t fingerprint; /* A second hash, of the key and its keyspace. */
    uint64_t number;      /* 0 in a free element. */
};

struct key_tables {
    uint8_t states[STATES_BYTES]; /* Two bits for each hash. */
    struct last_effect last_effects[LAST_EFFECTS_MAX];
};

/* Up to the entry `n_entries`, the keys in these hash slots must be in the store. */
struct stored_slots {
    uint32_t first, last;
    uint64_t n_entries;
};

struct direct_keyspace {
    struct buf stored;         /* An array of struct stored_slots. */
    uint64_t n_stored_entries; /* The highest `n_entries` in `stored`. */
    struct object_writer *file;
    struct backup_writer writer;
    struct buf records;
    uint64_t file_bytes;
};

/* Almost every access to a state misses the CPU's cache. So effects are decoded in batches, whose
 * states are fetched concurrently. */
struct effect_batch {
    struct cursor in;
    size_t n;
    struct batched_effect {
        struct effect effect;
        struct bytes encoded;
        uint64_t hash, number;
    } at[BATCH_EFFECTS];
};

static const struct term placeholder_term = {1};
static const struct log_index placeholder_index = {1};

void direct_keys_init(struct direct_keys *d, struct backup_dir *dir, uint32_t n_keyspaces,
                      uint32_t first_shard)
{
    void *tables = mmap(NULL, sizeof *d->tables, PROT_READ | PROT_WRITE,
                        MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);

    if (tables != MAP_FAILED) (void)madvise(tables, sizeof *d->tables, MADV_HUGEPAGE);
    *d = (struct direct_keys){.dir = dir,
                              .tables = tables != MAP_FAILED ? tables : NULL,
                              .seed = entropy_u64(),
                              .skips_replaced_effects = n_keyspaces <= FILES_MAX,
                              .keyspaces = mem_alloc(dir->mem, n_keyspaces * sizeof *d->keyspaces),
                              .n_keyspaces = n_keyspaces,
                              .first_shard = first_shard,
                              .other_effects = buf_new(dir->mem)};
    for (uint32_t i = 0; i < n_keyspaces; i++)
        d->keyspaces[i] = (struct direct_keyspace){.stored = buf_new(dir->mem),
                                                   .records = buf_new(dir->mem)};
}

void direct_keys_free(struct direct_keys *d)
{
    for (uint32_t i = 0; i < d->n_keyspaces; i++) {
        object_writer_close(d->keyspaces[i].file);
        buf_free(&d->keyspaces[i].stored);
        buf_free(&d->keyspaces[i].records);
    }
    mem_free(d->dir->mem, d->keyspaces, d->n_keyspaces * sizeof *d->keyspaces);
    buf_free(&d->other_effects);
    if (d->tables != NULL) munmap(d->tables, sizeof *d->tables);
}

/* ---- the tables ---- */

/* The keyspace is not part of the hash, because ADOPT moves keys. */
static uint8_t *state_byte(const struct direct_keys *d, uint64_t hash)
{
    return &d->tables->states[hash / 4 % STATES_BYTES];
}

static enum key_state get_state(const struct direct_keys *d, uint64_t hash)
{
    return (enum key_state)(*state_byte(d, hash) >> 2 * (hash % 4) & 3);
}

/* A state only increases. */
static void raise_state(const struct direct_keys *d, uint64_t hash, enum key_state state)
{
    const enum key_state old = get_state(d, hash);

    if (state > old) *state_byte(d, hash) ^= (uint8_t)((old ^ state) << 2 * (hash % 4));
}

/* Returns the key's element, or else a free one for the key, or else NULL. Elements are never
 * freed, so a key that has once found no space never gets an element. */
static struct last_effect *find_last_effect(const struct direct_keys *d, uint32_t keyspace,
                                            const struct batched_effect *b)
{
    const uint64_t fingerprint = hash64_seed(b->effect.key, d->seed + keyspace);

    for (uint64_t i = 0; d->skips_replaced_effects && i < LAST_EFFECT_PROBES; i++) {
        struct last_effect *last =
            &d->tables->last_effects[((b->hash >> 32) + i) % LAST_EFFECTS_MAX];
        if (last->number == 0) last->fingerprint = fingerprint;
        if (last->fingerprint == fingerprint) return last;
    }
    return NULL;
}

/* Decodes the next effects of batch->in, which reads `effects`. Returns false if there are none. */
static bool decode_batch(struct direct_keys *d, struct bytes effects, struct effect_batch *batch)
{
    for (batch->n = 0; batch->n < BATCH_EFFECTS; batch->n++) {
        struct batched_effect *b = &batch->at[batch->n];
        const size_t remaining = cursor_remaining(&batch->in);
        struct cursor in = batch->in;
        if (effect_decode(&in, &b->effect) != EFFECT_OK) break;
        batch->in = in;
        b->encoded = (struct bytes){effects.at + effects.len - remaining,
                                    remaining - cursor_remaining(&in)};
        b->hash = hash64(b->effect.key);
        b->number = ++d->n_effects;
        __builtin_prefetch(state_byte(d, b->hash));
    }
    return batch->n > 0;
}

/* ---- the first pass ---- */

static bool is_plain(const struct effect *e)
{
    if (e->field.len > 0 || e->meta.len > 0) return false;
    if (e->kind == EFFECT_DELETE) return (e->flags & ~(EFFECT_EXPIRED | EFFECT_EVICTED)) == 0;
    return e->kind == EFFECT_PUT && e->type == ITEM_STRING && (e->flags & ~EFFECT_CREATED) == 0 &&
           e->value.len <= BACKUP_PIECE_BYTES;
}

static void count_plain_effect(struct direct_keys *d, uint32_t keyspace,
                               const struct batched_effect *b)
{
    const enum key_state state = get_state(d, b->hash);

    raise_state(d, b->hash, state == KEY_UNSEEN ? KEY_SINGLE : KEY_REPEATED);
    if (state == KEY_UNSEEN || state == KEY_STORED) return;
    struct last_effect *last = find_last_effect(d, keyspace, b);
    if (last != NULL) last->number = b->number;
}

void direct_keys_require_store(struct direct_keys *d, uint32_t keyspace, uint32_t first_slot,
                               uint32_t last_slot)
{
    if (keyspace >= d->n_keyspaces) return;
    struct direct_keyspace *k = &d->keyspaces[keyspace];
    const struct stored_slots added = {first_slot, last_slot, d->n_entries};
    struct stored_slots *all = (void *)k->stored.at;

    k->n_stored_entries = d->n_entries;
    for (size_t i = 0; i < k->stored.len / sizeof added; i++) {
        if (all[i].first != first_slot || all[i].last != last_slot) continue;
        all[i] = added;
        return;
    }
    buf_put(&k->stored, &added, sizeof added);
}

void direct_keys_count(struct direct_keys *d, uint32_t keyspace, struct bytes effects,
                       uint32_t first_slot, uint32_t last_slot)
{
    struct effect_batch batch;
    struct bytes attached;
    bool has_flushed = false; /* The second pass sends all of such an entry to the store. */

    d->n_entries++;
    for (batch.in = cursor_of(effects); d->tables != NULL && decode_batch(d, effects, &batch);) {
        for (const struct batched_effect *b = batch.at; b < batch.at + batch.n; b++) {
            has_flushed |= b->effect.kind == EFFECT_FLUSH;
            if (b->effect.kind == EFFECT_FLUSH)
                direct_keys_require_store(d, keyspace, first_slot, last_slot);
            else if (is_plain(&b->effect) && !has_flushed)
                count_plain_effect(d, keyspace, b);
            else
                raise_state(d, b->hash, KEY_STORED);
            if ((b->effect.flags & EFFECT_SYSTEM) != 0 &&
                b->effect.key.at[0] == SYSTEM_ATTACHMENT &&
                portable_effect_key(&b->effect, &attached))
                raise_state(d, hash64(attached), KEY_STORED);
            if (b->effect.kind == EFFECT_RENAME)
                raise_state(d, hash64(b->effect.value), KEY_STORED);
        }
    }
}

/* ---- the second pass ---- */

enum effect_destination { TO_STORE = 1, TO_FILE, TO_NOWHERE };

void direct_keys_rewind(struct direct_keys *d)
{
    d->n_entries = d->n_effects = 0;
}

/* Returns whether a flush or an ADOPT, in the current entry or a later one, covers the key. */
static bool is_in_stored_slot(const struct direct_keys *d, const struct direct_keyspace *k,
                              struct bytes key)
{
    const struct stored_slots *stored = (const void *)k->stored.at;

    if (d->n_entries > k->n_stored_entries) return false;
    const uint16_t slot = key_slot(key);
    for (size_t i = 0; i < k->stored.len / sizeof *stored; i++)
        if (d->n_entries <= stored[i].n_entries && stored[i].first <= slot &&
            slot <= stored[i].last)
            return true;
    return false;
}

static enum effect_destination choose_destination(const struct direct_keys *d, uint32_t keyspace,
                                                  const struct batched_effect *b)
{
    const enum key_state state = get_state(d, b->hash);

    if (state == KEY_STORED || !is_plain(&b->effect)) return TO_STORE;
    const bool is_live = b->effect.kind == EFFECT_PUT &&
                         !is_in_stored_slot(d, &d->keyspaces[keyspace], b->effect.key);
    if (state == KEY_SINGLE) return is_live ? TO_FILE : TO_STORE;
    const struct last_effect *last = find_last_effect(d, keyspace, b);
    if (last == NULL || last->number == 0) return TO_STORE;
    /* No key moves, so a stored slot means that a later flush deletes the key. */
    return last->number == b->number && is_live ? TO_FILE : TO_NOWHERE;
}

static bool write_records(struct direct_keys *d, struct direct_keyspace *k)
{
    const struct bytes records = buf_bytes(&k->records);

    k->file_bytes += records.len;
    k->records.len = 0;
    return shard_file_write(d->dir, k->file, records);
}

static bool write_key(struct direct_keys *d, uint32_t keyspace, const struct effect *e)
{
    struct direct_keyspace *k = &d->keyspaces[keyspace];
    const struct group_id shard = {d->first_shard + keyspace};

    if (k->file == NULL) {
        k->file = shard_file_create(d->dir, shard.v);
        if (k->file == NULL) return false;
        d->n_files++;
        backup_put_head(&k->writer, &k->records, shard, placeholder_term, placeholder_index);
    }
    backup_put_key(&k->writer, &k->records, ITEM_STRING, e->expires_at_ms, e->key, e->value.len,
                   e->value);
    return k->records.len < BUFFER_BYTES || write_records(d, k);
}

bool direct_keys_write(struct direct_keys *d, uint32_t keyspace, struct bytes *effects)
{
    size_t n_handled = 0; /* The bytes before `n_handled` are written or copied. */
    struct effect_batch batch;

    d->n_entries++;
    if (d->tables == NULL || keyspace >= d->n_keyspaces ||
        (d->keyspaces[keyspace].file == NULL && d->n_files == FILES_MAX))
        return true;
    d->other_effects.len = 0;
    for (batch.in = cursor_of(*effects); decode_batch(d, *effects, &batch);) {
        for (const struct batched_effect *b = batch.at; b < batch.at + batch.n; b++) {
            const size_t start = (size_t)(b->encoded.at - effects->at);
            const enum effect_destination destination = choose_destination(d, keyspace, b);
            if (destination == TO_STORE) continue;
            if (destination == TO_FILE && !write_key(d, keyspace, &b->effect)) return false;
            buf_put(&d->other_effects, effects->at + n_handled, start - n_handled);
            n_handled = start + b->encoded.len;
        }
    }
    if (n_handled == 0) return true;
    buf_put(&d->other_effects, effects->at + n_handled, effects->len - n_handled);
    *effects = buf_bytes(&d->other_effects);
    return true;
}

bool direct_keys_finish(struct direct_keys *d, struct manifest *m)
{
    for (uint32_t i = 0; i < d->n_keyspaces; i++) {
        struct direct_keyspace *k = &d->keyspaces[i];
        if (k->file == NULL) continue;
        backup_put_trailer(&k->writer, &k->records);
        const bool is_complete = shard_file_close(d->dir, k->file, write_records(d, k));
        k->file = NULL;
        if (!is_complete) return false;
        *manifest_add_shard(m) = (struct manifest_shard){.shard = d->first_shard + i,
                                                         .keyspace = i,
                                                         .slot_last = SLOTS - 1,
                                                         .term = placeholder_term,
                                                         .index = placeholder_index,
                                                         .time_ms = m->time_ms,
                                                         .n_keys = k->writer.n_keys,
                                                         .value_bytes = k->writer.bytes,
                                                         .file_bytes = k->file_bytes,
                                                         .checksum = k->writer.prev_checksum};
    }
    return true;
}
