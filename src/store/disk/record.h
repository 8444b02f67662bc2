/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes the keys and values in the storage engine. store/store.h has the key layouts
 * and defines the terms. A "suffix" is an item's key as it appears at the end of an engine key. A
 * "generation" is a number that prefixes all engine keys of a shard's data.
 *
 * The values are a shard's root record (its checkpoint metadata), an item's record, the generation
 * counter, and an entry of the list of generations to delete:
 *
 *   root        u8 format 1, u64 index, u64 term, u32 generation, u64 keys,
 *               u64 system items, blob extra (opaque metadata of the shard).
 *               Format 2 appends the u64 index and u64 term of a partly written
 *               checkpoint.
 *   record      u8 type, u8 flags, i64 expiry time, u64 log index of the last write,
 *               with flag LONG_KEY: blob key,
 *               with flag META: blob meta (not empty; replication metadata),
 *               with flag PIECES: u64 length; otherwise the value's bytes
 *   'G'         u32 next generation
 *   'G' u32be   u8 enum gen_state, u32 group that owned the generation to be deleted
 *
 * A record without META has the format of version 0.1.0. Integers are little-endian in values and
 * big-endian in keys. On invalid input, the decoders return false and leave their output unchanged.
 * Decoded bytes point into the input. */
#pragma once

#include "base/buf.h"
#include "data/item.h"
#include "store/disk/kv.h"
#include "store/disk/layout.h"

enum {
    /* Maximum length of a user key inside a storage engine key. A key longer than
     * STORE_INLINE_KEY_MAX is truncated and followed by its 16-byte hash. */
    KEY_SUFFIX_MAX = STORE_INLINE_KEY_MAX + 16,
    /* Size limit for store_base.extra, the metadata that a shard saves with each
     * checkpoint. A member list of 512 servers takes 2.6 KB. A MODE multi replica's state
     * about 32 other replicas takes about 16 KB. */
    ROOT_EXTRA_BYTES_MAX = 65536,
    ROOT_RECORD_BYTES_MAX = 1 + 8 + 8 + 4 + 8 + 8 + 3 + ROOT_EXTRA_BYTES_MAX + 8 + 8,
    RECORD_HEADER_BYTES = 18,
    GEN_PREFIX_BYTES = 1 + 4, /* The length of the result of engine_key_for_prefix(). */
    DATA_KEY_HEADER_BYTES = 1 + 4 + 8,
    EXPIRY_KEY_HEADER_BYTES = 1 + 4 + 8 + 8,
};

struct engine_key {
    uint32_t len;
    uint8_t at[KV_KEY_MAX];
};

/* Returns the storage engine key `k` as bytes. */
static inline struct bytes engine_key_bytes(const struct engine_key *k)
{
    return (struct bytes){k->at, k->len};
}

/* Copies the storage engine key `key`, or as much of it as fits, to *k. */
static inline void engine_key_set(struct engine_key *k, struct bytes key)
{
    k->len = (uint32_t)(key.len < KV_KEY_MAX ? key.len : KV_KEY_MAX);
    if (k->len > 0) memmove(k->at, key.at, k->len);
}

/* Returns the form in which the user key `key` appears at the end of a storage engine
 * key. A short key is returned unchanged. A long key is truncated and followed by its
 * hash, in the buffer `scratch`. */
struct bytes engine_key_suffix(struct bytes key, uint8_t scratch[KEY_SUFFIX_MAX]);

/* Builds the storage engine key of a shard's root record, which describes the shard's
 * last checkpoint. */
void engine_key_for_root(struct engine_key *k, struct group_id group);
/* Builds the storage engine key of the counter from which generations are allocated. */
void engine_key_for_gen_counter(struct engine_key *k);
/* Builds the common prefix of a generation's storage engine keys of one kind: 'D' (records), 'P'
 * (pieces of large values) or 'T' (expiry index). With another kind, the result is a whole key,
 * such as the 'G' key that lists the generation for deletion. */
void engine_key_for_prefix(struct engine_key *k, char kind, uint32_t gen);
/* Builds the storage engine key (kind 'D') of an item's record. */
void engine_key_for_item(struct engine_key *k, uint32_t gen, uint64_t position,
                         struct bytes suffix);
/* Builds the storage engine key (kind 'P') of the 1 MB piece `n` of a large value. */
void engine_key_for_piece(struct engine_key *k, uint32_t gen, uint64_t position,
                          struct bytes suffix, uint32_t n);
/* Builds the storage engine key (kind 'T') of an item's entry in the expiry index. */
void engine_key_for_expiry(struct engine_key *k, uint32_t gen, int64_t expires_at_ms,
                           uint64_t position, struct bytes suffix);
/* Returns true if a storage engine key starts with the letter `kind` and the generation
 * number `gen`. */
bool engine_key_has_prefix(struct bytes key, char kind, uint32_t gen);

struct data_key {
    uint64_t position;
    struct bytes suffix;
};
/* Returns the location of page `number` of the collection `id`. The suffix is written to `key`. */
struct data_key page_data_key(struct tree_id id, uint64_t number, uint8_t key[PAGE_KEY_BYTES]);

/* Decodes the storage engine key of an item's record. Returns false if `key` is too
 * short. */
MUST_USE bool data_key_decode(struct bytes key, struct data_key *out);
/* Decodes the storage engine key of an expiry index entry. Returns false if `key` is too
 * short. */
MUST_USE bool expiry_key_decode(struct bytes key, int64_t *expires_at_ms, struct data_key *out);

enum record_flag { RECORD_PIECES = 1, RECORD_LONG_KEY = 2, RECORD_META = 4, RECORD_FLAG_ALL = 7 };

struct item_record {
    enum item_type type;
    uint8_t flags;
    int64_t expires_at_ms;
    struct log_index changed_at_index;
    struct bytes key;  /* The whole key, if RECORD_LONG_KEY is set. */
    struct bytes meta; /* The replication metadata, if RECORD_META is set. */
    /* The value. Empty if RECORD_PIECES is set, which means that the value is above 1 MB
     * and stored separately. */
    struct bytes value;
    /* Length of the value, even if the value is stored separately in 1 MB pieces. */
    uint64_t length;
};

/* Decodes an item's record. Returns false if the record is malformed. */
MUST_USE bool record_decode(struct bytes in, struct item_record *out);
/* Returns the item in a record. A value above 1 MB is not part of the record, so the item then has
 * only the value's length. */
static inline struct item record_to_item(const struct item_record *r)
{
    return (struct item){.type = r->type,
                         .expires_at_ms = r->expires_at_ms,
                         .meta = r->meta,
                         .changed_at_index = r->changed_at_index,
                         .value = {r->value.at, r->length}};
}

/* Returns the record's time in the expiry index: the earliest expiry time of the key and
 * its hash fields, or 0 if there is none. */
int64_t record_earliest_expiry_ms(const struct item_record *r);

/* Returns the number of 1 MB pieces in which the storage engine holds a large value of
 * `length` bytes. */
static inline uint32_t value_piece_count(uint64_t length)
{
    return (uint32_t)((length + STORE_PIECE_BYTES - 1) / STORE_PIECE_BYTES);
}

/* Returns the size of piece `n` of a large value of `length` bytes. All pieces but the
 * last have 1 MB. */
static inline size_t value_piece_len(uint64_t length, uint32_t n)
{
    const uint64_t left = length - (uint64_t)n * STORE_PIECE_BYTES;
    return left < STORE_PIECE_BYTES ? (size_t)left : STORE_PIECE_BYTES;
}

/* Reads the piece with the storage engine key `key`, which must have `len` bytes. Returns
 * false if the piece is corrupt or missing. The next call frees the piece. */
static inline bool value_piece_read(const struct kv_ops *ops, struct kv_reader *reader,
                                    const struct engine_key *key, size_t len, struct bytes *out)
{
    return ops->get_transient(reader, engine_key_bytes(key), out) && out->len == len;
}

/* A shard's root record, which describes the shard's last complete checkpoint. */
struct root_record {
    struct log_index index;
    struct term term;
    /* The shard's generation, a number that prefixes all its keys in the storage engine.
     * 0 if the engine holds nothing of the shard. */
    uint32_t gen;
    /* Number of user keys and of system items (internal records such as locks). */
    uint64_t keys, system_items;
    /* Log index and term of a multi-part checkpoint that is only partly written, or 0. If
     * set, the stored values of some keys are already newer than `index`. */
    struct log_index partial_index;
    struct term partial_term;
    /* Opaque metadata that the shard saves with the checkpoint (store_base.extra). Copies
     * of this struct share the bytes by reference count. */
    struct root_extra *extra;
};

/* Copies a checkpoint's log index, term and opaque metadata (`extra`) from `base` into
 * the root record. */
void root_record_set_base(struct root_record *root, struct mem *mem, const struct store_base *base);
/* Replaces *to with a copy of *from. */
void root_record_copy(struct root_record *to, struct mem *mem, const struct root_record *from);
/* Releases the root record's reference to its opaque metadata (`extra`), and zeroes the
 * struct. */
void root_record_free(struct root_record *root, struct mem *mem);
/* Returns the log index, term and opaque metadata (`extra`) of the checkpoint that `root`
 * describes. */
struct store_base root_record_base(const struct root_record *root);
/* Encodes a root record and returns its length. */
size_t root_record_encode(const struct root_record *root, uint8_t out[ROOT_RECORD_BYTES_MAX]);
/* Decodes a root record, and returns false if it is malformed. *out must be valid or all zeros on
 * entry, because the old out->extra is released. */
MUST_USE bool root_record_decode(struct bytes in, struct mem *mem, struct root_record *out);

enum gen_state {
    /* No shard uses this generation, so any store may delete its data. */
    GEN_OBSOLETE = 1,
    /* The generation holds a partly received snapshot. Only the receiving group's store
     * may delete the data, because only that store knows whether the transfer is still
     * running. */
    GEN_PARTIAL_SNAPSHOT,
};
enum { GEN_ENTRY_BYTES = 5 };
/* Decodes an entry of the list of generations to delete. Returns false if the entry is
 * malformed. */
MUST_USE bool gen_entry_decode(struct bytes in, enum gen_state *state, struct group_id *group);
