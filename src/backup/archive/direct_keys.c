/* SPDX-License-Identifier: Apache-2.0 */
/* Finds and writes the keys that need no temporary store. See direct_keys.h. */
#include "backup/archive/direct_keys.h"

#include <sys/mman.h>

#include "base/hash.h"

enum {
    COUNTS_BYTES = 64 << 20,
    FILES_MAX = 64, /* Each open file has buffers. Further keyspaces have no direct keys. */
    BUFFER_BYTES = 256 << 10,
    BATCH_EFFECTS = 32,
    SEEN_ONCE = 1,
    SEEN_AGAIN = 2,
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

/* The two bits that count the effects of a key. */
struct key_count {
    uint8_t *byte;
    unsigned shift;
};

/* Almost every access to a count misses the CPU's cache. So effects are decoded in batches, whose
 * counts are fetched concurrently. */
struct effect_batch {
    struct cursor in;
    size_t n;
    struct batched_effect {
        struct effect effect;
        struct bytes encoded;
        struct key_count count;
    } at[BATCH_EFFECTS];
};

static const struct term placeholder_term = {1};
static const struct log_index placeholder_index = {1};

void direct_keys_init(struct direct_keys *d, struct backup_dir *dir, uint32_t n_keyspaces,
                      uint32_t first_shard)
{
    void *counts = mmap(NULL, COUNTS_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1,
                        0);

    if (counts != MAP_FAILED) (void)madvise(counts, COUNTS_BYTES, MADV_HUGEPAGE);
    *d = (struct direct_keys){.dir = dir,
                              .counts = counts != MAP_FAILED ? counts : NULL,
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
    if (d->counts != NULL) munmap(d->counts, COUNTS_BYTES);
}

/* The keyspace is not part of the hash, because ADOPT moves keys. */
static struct key_count find_count(const struct direct_keys *d, struct bytes key)
{
    const uint64_t hash = hash64(key);

    return (struct key_count){&d->counts[hash / 4 % COUNTS_BYTES], 2 * (unsigned)(hash % 4)};
}

/* Decodes the next effects of batch->in, which reads `effects`. Returns false if there are none. */
static bool decode_batch(const struct direct_keys *d, struct bytes effects,
                         struct effect_batch *batch)
{
    for (batch->n = 0; batch->n < BATCH_EFFECTS; batch->n++) {
        struct batched_effect *b = &batch->at[batch->n];
        const size_t remaining = cursor_remaining(&batch->in);
        struct cursor in = batch->in;
        if (effect_decode(&in, &b->effect) != EFFECT_OK) break;
        batch->in = in;
        b->encoded = (struct bytes){effects.at + effects.len - remaining,
                                    remaining - cursor_remaining(&in)};
        b->count = find_count(d, b->effect.key);
        __builtin_prefetch(b->count.byte);
    }
    return batch->n > 0;
}

/* ---- the first pass ---- */

static void increase_count(struct key_count c)
{
    *c.byte |= (uint8_t)(((*c.byte >> c.shift & SEEN_ONCE) != 0 ? SEEN_AGAIN : SEEN_ONCE)
                         << c.shift);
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

    d->n_entries++;
    for (batch.in = cursor_of(effects); d->counts != NULL && decode_batch(d, effects, &batch);) {
        for (const struct batched_effect *b = batch.at; b < batch.at + batch.n; b++) {
            if (b->effect.kind == EFFECT_FLUSH)
                direct_keys_require_store(d, keyspace, first_slot, last_slot);
            else
                increase_count(b->count);
            if (b->effect.kind == EFFECT_RENAME) increase_count(find_count(d, b->effect.value));
        }
    }
}

/* ---- the second pass ---- */

void direct_keys_rewind(struct direct_keys *d)
{
    d->n_entries = 0;
}

static bool is_direct(const struct direct_keys *d, const struct direct_keyspace *k,
                      const struct batched_effect *b)
{
    const struct stored_slots *stored = (const void *)k->stored.at;
    const struct effect *e = &b->effect;

    if (e->kind != EFFECT_PUT || e->type != ITEM_STRING || (e->flags & ~EFFECT_CREATED) != 0 ||
        e->field.len > 0 || e->meta.len > 0 || e->value.len > BACKUP_PIECE_BYTES)
        return false;
    if ((*b->count.byte >> b->count.shift & SEEN_AGAIN) != 0) return false;
    if (d->n_entries > k->n_stored_entries) return true;
    const uint16_t slot = key_slot(e->key);
    for (size_t i = 0; i < k->stored.len / sizeof *stored; i++)
        if (d->n_entries <= stored[i].n_entries && stored[i].first <= slot &&
            slot <= stored[i].last)
            return false;
    return true;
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
    if (d->counts == NULL || keyspace >= d->n_keyspaces ||
        (d->keyspaces[keyspace].file == NULL && d->n_files == FILES_MAX))
        return true;
    d->other_effects.len = 0;
    for (batch.in = cursor_of(*effects); decode_batch(d, *effects, &batch);) {
        for (const struct batched_effect *b = batch.at; b < batch.at + batch.n; b++) {
            const size_t start = (size_t)(b->encoded.at - effects->at);
            if (!is_direct(d, &d->keyspaces[keyspace], b)) continue;
            if (!write_key(d, keyspace, &b->effect)) return false;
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
