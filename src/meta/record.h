/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes the records of the meta shard. Only src/meta writes them.
 *
 * A value is a u8 version (1), followed by the struct's fields in order. Integers are
 * little-endian, texts are length-prefixed blobs, and lists are a u8 count followed by
 * u32 ids.
 *
 * A decoder returns false and leaves its output unchanged if the record is truncated, has
 * trailing bytes, or contains invalid values. */
#pragma once

#include "meta/meta.h"
#include "script/functions.h"

enum { RECORD_VERSION = 1, KEYSPACE_DEFAULT = 1, SERVER_FOUNDER = 1, GROUP_DEFAULT = 1 };

enum meta_record_kind {
    RECORD_CLUSTER = 1,
    RECORD_SERVER,
    RECORD_KEYSPACE,
    RECORD_SHARD,
    RECORD_LIBRARY,
    RECORD_RESHARD,
    RECORD_CUTOVER,
    RECORD_COMMIT_TIME,
};

/* A decoded key of the meta shard: the kind of record, and its id or name. */
struct meta_record_key {
    enum meta_record_kind kind;
    /* The server id for RECORD_SERVER, or the group id for RECORD_SHARD and RECORD_CUTOVER. */
    uint32_t id;
    /* The keyspace name for RECORD_KEYSPACE, or the library name for RECORD_LIBRARY. */
    struct bytes name;
};
/* Decodes a key of the meta shard. Returns false if the key is not valid. */
MUST_USE bool record_key_decode(struct bytes key, struct meta_record_key *out);

/* Each of these functions decodes one kind of record, and returns false if the record is
 * malformed. */
MUST_USE bool record_cluster_decode(struct bytes in, struct meta_cluster *out);
MUST_USE bool record_server_decode(struct bytes in, struct meta_server *out);
MUST_USE bool record_keyspace_decode(struct bytes in, struct meta_keyspace *out);
MUST_USE bool record_shard_decode(struct bytes in, struct meta_shard *out);
MUST_USE bool record_commit_time_decode(struct bytes in, int64_t *out_ms);

/* Each of these functions appends to `effects` a logged update that stores one metadata
 * record. `is_new` must be true if the record did not exist before. */
void record_put_cluster(struct buf *effects, const struct meta_cluster *c, bool is_new);
void record_put_server(struct buf *effects, const struct meta_server *s, bool is_new);
void record_put_keyspace(struct buf *effects, const struct meta_keyspace *k, bool is_new);
void record_put_shard(struct buf *effects, const struct meta_shard *s, bool is_new);
void record_put_library(struct buf *effects, const struct function_library *l, bool is_new);
void record_put_commit_time(struct buf *effects, int64_t time_ms, bool is_new);
/* Each of these functions appends to `effects` a logged update that deletes one metadata
 * record. */
void record_delete_library(struct buf *effects, const struct function_library *l);
void record_delete_keyspace(struct buf *effects, const struct meta_keyspace *k);
void record_delete_server(struct buf *effects, const struct meta_server *s);
void record_delete_shard(struct buf *effects, const struct meta_shard *s);

/* Returns a new value that has only the version byte. */
struct buf record_value_new(const struct buf *effects);
/* Appends to `effects` the update that stores `value` under `key`, and frees `value`. */
void record_put_encoded(struct buf *effects, struct bytes key, struct buf *value, bool is_new);
/* Appends an effect that deletes the record `key`. */
void record_delete(struct buf *effects, struct bytes key);
/* Reads the version byte of a value. Returns false if the version is unknown. */
MUST_USE bool record_check_version(struct cursor *in);
/* Appends the value of a keyspace's record, which record_keyspace_decode() reads. */
void record_keyspace_encode(struct buf *out, const struct meta_keyspace *k);

/* Returns whether `name` is a valid server or keyspace name: [A-Za-z0-9_.-]{1,64}. */
bool meta_name_is_valid(struct bytes name);
/* Returns how many bytes of an argument an error reply quotes. */
int meta_printable_len(struct bytes text);
/* Copies `text`, which must have at most META_ADDRESS_MAX bytes, into `out`. */
void meta_text_set(struct meta_text *out, struct bytes text);
/* Returns the bytes of `t` without the terminating NUL. */
static inline struct bytes meta_text_bytes(const struct meta_text *t)
{
    return (struct bytes){(const uint8_t *)t->at, t->len};
}
