/* SPDX-License-Identifier: Apache-2.0 */
/* Converts a key of an RDB file (file.h) into the arguments of SET or RESTORE, with
 * limited memory.
 *
 *   string            rdb_key_read_string() gives the bytes for SET
 *   small collection  rdb_key_append_payload() gives the payload for one RESTORE
 *   large collection  rdb_key_split_into_parts() gives payloads for RESTORE ... AT before
 *
 * `key` must be the record that rdb_file_next() has just returned from `f`. */
#pragma once

#include "data/rdb/file.h"

/* Receives the next bytes of a string. Returns false to stop. */
typedef bool rdb_piece_fn(void *ctx, struct bytes piece);
/* Passes the key->length bytes of a string to `on_piece`, in pieces of at most about
 * RDB_PART_BYTES. May be called again for the same key. Returns false if `on_piece` did. */
bool rdb_key_read_string(struct rdb_file *f, const struct rdb_record *key, rdb_piece_fn *on_piece,
                         void *ctx);

/* Returns whether a value is small enough for rdb_key_append_payload(). */
bool rdb_key_is_small(const struct rdb_record *key);
/* Appends the RESTORE payload of a value of any type. The payload has key->value.len +
 * RDB_PAYLOAD_OVERHEAD_BYTES bytes, except that a zipmap is converted to a plain hash. */
void rdb_key_append_payload(const struct rdb_record *key, struct buf *out);
enum { RDB_PAYLOAD_OVERHEAD_BYTES = 1 + 2 + 8 };

/* Receives the RESTORE payload of the next part. `before` is the argument of AT: the
 * number of elements in the earlier parts. Returns false to stop. */
typedef bool rdb_part_fn(void *ctx, struct bytes payload, uint64_t before);
/* Passes a collection to `on_part` in one or more parts. Each call for the same key gives
 * the same parts. Returns false if `on_part` did. */
bool rdb_key_split_into_parts(struct rdb_file *f, const struct rdb_record *key,
                              rdb_part_fn *on_part, void *ctx);

/* ---- For the implementations of tree_type.split (type.h) ---- */

struct rdb_decoder;
struct rdb_sink;
struct rdb_splitter;

/* Appends the payload of the current part without its footer, and empties s->items. */
typedef void rdb_write_part_fn(struct rdb_splitter *s, struct buf *out);

struct rdb_splitter {
    struct rdb_file *f;
    const struct rdb_record *key;
    rdb_part_fn *on_part;
    void *ctx;
    rdb_write_part_fn *write_part;
    uint64_t elements_before; /* Number of elements in the earlier parts. */
    /* The size and the encoded contents of the current part. The sink updates them. */
    uint64_t elements, bytes;
    struct dump_list items;
    struct buf payload;
};

/* Decodes the key into `sink`, whose context is `s`, and then emits the last part. */
bool rdb_splitter_run(struct rdb_splitter *s, const struct rdb_sink *sink,
                      rdb_write_part_fn *write_part);
/* Emits the current part if it is full. A sink calls this only when it is about to add another
 * element, so no part is empty. */
bool rdb_splitter_emit_if_full(struct rdb_decoder *r);

/* ---- For a caller that reorders the elements of a hash or set ---- */

/* Starts the first part. The caller has set `f`, `key`, `on_part` and `ctx`. */
void rdb_splitter_open(struct rdb_splitter *s);
/* Adds an element in the encoding of a plain payload. Returns false if `on_part` did. */
bool rdb_splitter_add_encoded(struct rdb_splitter *s, struct bytes element);
/* Emits the last part if `is_complete`, and frees the buffers. Returns whether the part was
 * emitted and `on_part` returned true. */
bool rdb_splitter_close(struct rdb_splitter *s, bool is_complete);
