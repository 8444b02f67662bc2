/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the decoder for values in the RDB format (dump.h). The decoder checks a value
 * and passes its elements to a "sink", which is a set of callbacks. There are three
 * sinks: payload.c builds a value for RESTORE, file.c validates the keys of a file, and
 * tree_type.split (type.h) splits a large key into parts.
 *
 * The input comes from a client or a file, so any inconsistency ends the decoding. A
 * function that returns false has recorded the first failure in struct rdb_decoder. */
#pragma once

#include "data/rdb/dump.h"
#include "data/rdb/lzf.h"
#include "data/stream/stream_tree.h"

/* An element of a hash, set, sorted set or list. */
struct rdb_element {
    struct bytes name;  /* A field name or member. Empty in a list. */
    struct bytes value; /* Empty in a set or sorted set. */
    double score;
    int64_t expiry_ms; /* The expiry time of a hash field, or 0 for no TTL. */
};

struct rdb_decoder;

/* A callback returns false to end the decoding. */
struct rdb_sink {
    bool (*on_element)(struct rdb_decoder *r, const struct rdb_element *e);
    /* Receives an element of a stream, encoded for the stream's tree. The entries come
     * first, and then the head. Each group precedes its consumers, and each consumer
     * precedes its pending entries. */
    bool (*on_stream_element)(struct rdb_decoder *r, const struct stream_key *key,
                              struct bytes value);
    /* Optional. Receives a stream node as it is in the input, after its entries. */
    bool (*on_stream_node)(struct rdb_decoder *r, struct bytes node);
    /* Receives an element of a JSON document's tree. */
    bool (*on_tree_element)(struct rdb_decoder *r, struct bytes key, struct bytes value);
    /* Optional. Receives a whole JSON document instead of its tree elements, as the field and the
     * value of one effect. `n_elements` and `bytes` are the size of those elements. */
    bool (*on_whole_value)(struct rdb_decoder *r, struct bytes field, struct bytes value,
                           uint64_t n_elements, uint64_t bytes);
    /* Optional. Receives the valid text of a JSON document, before its elements. */
    void (*on_json_text)(struct rdb_decoder *r, struct bytes text);
    /* Optional. Is called before a string is decompressed to `len` bytes. */
    bool (*may_decompress)(struct rdb_decoder *r, uint64_t len);
};

struct rdb_decoder {
    struct cursor in;
    struct mem *mem;
    const struct rdb_sink *sink;
    void *ctx; /* For the sink. */
    enum item_type type;
    const uint8_t *item_start; /* The start of the length or string that was read last. */

    /* The first failure, which occurred at `item_start`. `error` is the error for RESTORE. */
    enum error_code error;
    bool is_unsupported; /* The input is valid, but sennit cannot store it. */
    bool is_too_long;    /* A part of the input exceeds a limit of sennit. */
    char *error_text;    /* Optional. Receives at most RDB_ERROR_TEXT_MAX bytes of text. */
};

/* ---- Failures. Each function records a failure, unless there is one already. ---- */

/* Records that the input is corrupt, and returns false. */
bool rdb_fail_corrupt(struct rdb_decoder *r, const char *what);
/* Records that sennit cannot store the input, and returns false. */
bool rdb_fail_unsupported(struct rdb_decoder *r, const char *format, ...) PRINTF_LIKE(2, 3);
/* Records that `what` has `size` bytes but may have at most `max_bytes`, and returns false. */
bool rdb_fail_too_long(struct rdb_decoder *r, const char *what, uint64_t size, uint64_t max_bytes,
                       enum error_code error);
/* Returns whether `size` is at most `max_bytes`. Otherwise calls rdb_fail_too_long(). */
static inline MUST_USE bool rdb_check_size(struct rdb_decoder *r, const char *what, uint64_t size,
                                           uint64_t max_bytes, enum error_code error)
{
    return size <= max_bytes || rdb_fail_too_long(r, what, size, max_bytes, error);
}

/* ---- Lengths and strings ---- */

/* Reads a length (see dump.h) into *n. */
MUST_USE bool rdb_parse_length(struct cursor *in, uint64_t *n);
/* Works like rdb_parse_length(), and records a failure. */
MUST_USE bool rdb_read_length(struct rdb_decoder *r, uint64_t *n);
/* Reads the number of items that follow. Fails if the remaining input is too short. */
MUST_USE bool rdb_read_item_count(struct rdb_decoder *r, uint64_t *n);
/* Reads `len` raw bytes, without a length prefix. */
MUST_USE bool rdb_read_bytes(struct rdb_decoder *r, uint64_t len, struct bytes *out);
/* Reads a time in milliseconds, which is an i64. */
MUST_USE bool rdb_read_time_ms(struct rdb_decoder *r, int64_t *ms);

/* A string that has been located in the input, but not decompressed. */
struct rdb_raw_string {
    uint64_t len;
    bool is_compressed;
    struct bytes bytes; /* The LZF data, or else the text. */
    char number[I64_TEXT_MAX];
};
/* Reads the next string without decompressing it. */
MUST_USE bool rdb_read_raw_string(struct rdb_decoder *r, struct rdb_raw_string *out);
/* Sets *out to the contents of `text`. A compressed or integer-encoded string is decoded
 * into `scratch`. */
MUST_USE bool rdb_decode_raw_string(struct rdb_decoder *r, const struct rdb_raw_string *text,
                                    struct buf *scratch, struct bytes *out);
/* Skips a string of any size, even one that is larger than sennit's values. */
MUST_USE bool rdb_skip_string(struct rdb_decoder *r);
/* Reads and decodes the next string. */
MUST_USE bool rdb_read_string(struct rdb_decoder *r, struct buf *scratch, struct bytes *out);

/* Receives the next bytes of a string. `read` is the position that the input has reached.
 * Returns false to stop. */
typedef bool rdb_string_piece_fn(void *ctx, struct bytes piece, const uint8_t *read);
/* Passes the contents of `text` to `on_piece` in pieces of about `step` bytes. `scratch` is
 * scratch space. */
MUST_USE bool rdb_decode_string_in_pieces(struct rdb_decoder *r, const struct rdb_raw_string *text,
                                          size_t step, struct buf *scratch,
                                          rdb_string_piece_fn *on_piece, void *ctx);

/* ---- Values ---- */

/* Returns whether sennit reads this RDB version. */
bool rdb_is_version_supported(uint32_t version);
/* Returns the meaning of the type byte `byte` in this RDB version. */
enum rdb_kind rdb_kind_of_byte(uint8_t byte, uint32_t version);
/* Returns the type of a value of this kind, or ITEM_NONE if sennit cannot store it. For
 * KIND_MODULE the result is ITEM_JSON, whose decoder refuses the values of other modules. */
enum item_type rdb_kind_to_item_type(enum rdb_kind kind);
/* Records why sennit cannot store the data of this kind that starts at r->in, and returns
 * false. */
bool rdb_fail_unsupported_kind(struct rdb_decoder *r, enum rdb_kind kind, uint32_t version);

/* Decodes a collection, and passes its elements to the sink. */
MUST_USE bool rdb_decode_collection(struct rdb_decoder *r, enum rdb_kind kind);
/* Skips a value without checking its contents or sennit's limits. Returns false if the value is
 * truncated, or if the layout of this kind is unknown. */
MUST_USE bool rdb_skip_value(struct rdb_decoder *r, enum rdb_kind kind);
/* Decodes a stream for rdb_decode_collection(). */
MUST_USE bool rdb_decode_stream(struct rdb_decoder *r, enum rdb_kind kind);
