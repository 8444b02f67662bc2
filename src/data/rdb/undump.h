/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the decoder for values in the RDB format (dump.h). The decoder checks a value
 * and passes its elements to a "sink", which is a set of callbacks. There are three
 * sinks: payload.c builds a value for RESTORE, file.c validates the keys of a file, and
 * key.c splits a large key into parts.
 *
 * The input comes from a client or a file, so any inconsistency ends the decoding. A
 * function that returns false has recorded the first failure in struct reading. */
#pragma once

#include "data/rdb/dump.h"
#include "data/rdb/lzf.h"
#include "data/stream/stream_tree.h"

/* An element of a hash, set, sorted set or list. */
struct undump_element {
    struct bytes name;  /* A field name or member. Empty in a list. */
    struct bytes value; /* Empty in a set or sorted set. */
    double score;
    int64_t expiry_ms; /* The expiry time of a hash field, or 0 for no TTL. */
};

struct reading;

/* A callback returns false to end the decoding. */
struct undump_sink {
    bool (*element)(struct reading *r, const struct undump_element *e);
    /* Receives an element of a stream, encoded for the stream's tree. The entries come
     * first, and then the head. Each group precedes its consumers, and each consumer
     * precedes its pending entries. */
    bool (*stream)(struct reading *r, const struct stream_key *key, struct bytes value);
    /* Optional. Receives a stream node as it is in the input, after its entries. */
    bool (*node)(struct reading *r, struct bytes node);
    /* Optional. Is called before a string is decompressed to `len` bytes. */
    bool (*may_expand)(struct reading *r, uint64_t len);
};

struct reading {
    struct cursor in;
    struct mem *mem;
    const struct undump_sink *sink;
    void *ctx; /* For the sink. */
    enum item_type type;
    const uint8_t *item; /* The start of the length or string that was read last. */

    /* The first failure, which occurred at `item`. `refusal` is the error for RESTORE. */
    enum error_code refusal;
    bool is_unsupported; /* The input is valid, but sennit cannot store it. */
    char *cause;         /* Optional. Receives at most UNDUMP_CAUSE_MAX bytes of text. */
};

/* ---- Failures. Each function records a failure, unless there is one already. ---- */

/* Records that the input is corrupt, and returns false. */
bool undump_corrupt(struct reading *r, const char *what);
/* Records that sennit cannot store the input, and returns false. */
bool undump_unsupported(struct reading *r, const char *format, ...) PRINTF_LIKE(2, 3);
/* Records that `what` has `size` bytes but may have at most `most`, and returns false. */
bool undump_too_long(struct reading *r, const char *what, uint64_t size, uint64_t most,
                     enum error_code refusal);
/* Returns whether `size` is at most `most`. Otherwise calls undump_too_long(). */
static inline MUST_USE bool undump_fits(struct reading *r, const char *what, uint64_t size,
                                        uint64_t most, enum error_code refusal)
{
    return size <= most || undump_too_long(r, what, size, most, refusal);
}

/* ---- Lengths and strings ---- */

/* Reads a length (see dump.h) into *n. */
MUST_USE bool undump_count(struct cursor *in, uint64_t *n);
/* Works like undump_count(), and records a failure. */
MUST_USE bool undump_length(struct reading *r, uint64_t *n);
/* Reads the number of items that follow. Fails if the remaining input is too short. */
MUST_USE bool undump_items(struct reading *r, uint64_t *n);
/* Reads `len` bytes that have no length in front. */
MUST_USE bool undump_bytes(struct reading *r, uint64_t len, struct bytes *out);
/* Reads a time in milliseconds, which is an i64. */
MUST_USE bool undump_time(struct reading *r, int64_t *ms);

/* A string that has been located in the input, but not decompressed. */
struct undump_text {
    uint64_t len;
    bool is_compressed;
    struct bytes bytes; /* The LZF data, or else the text. */
    char number[I64_TEXT_MAX];
};
/* Reads the next string without decompressing it. */
MUST_USE bool undump_locate(struct reading *r, struct undump_text *out);
/* Works like lzf_expand(), and records a failure. */
MUST_USE bool undump_expand(struct reading *r, struct lzf *z, size_t step, struct buf *out);
/* Sets *out to the contents of `text`. A compressed or integer-encoded string is decoded
 * into `room`. */
MUST_USE bool undump_decode(struct reading *r, const struct undump_text *text, struct buf *room,
                            struct bytes *out);
/* Reads and decodes the next string. */
MUST_USE bool undump_next(struct reading *r, struct buf *room, struct bytes *out);

/* Receives the next bytes of a string. `read` is the position that the input has reached.
 * Returns false to stop. */
typedef bool undump_take_piece(void *ctx, struct bytes piece, const uint8_t *read);
/* Passes the contents of `text` to `take` in pieces of about `step` bytes. `room` is
 * scratch space. */
MUST_USE bool undump_pieces(struct reading *r, const struct undump_text *text, size_t step,
                            struct buf *room, undump_take_piece *take, void *ctx);

/* ---- Values ---- */

/* Returns whether sennit reads this RDB version. */
bool undump_knows_version(uint32_t version);
/* Returns the meaning of the type byte `byte` in this RDB version. */
enum dump_kind undump_kind(uint8_t byte, uint32_t version);
/* Returns the type of a value of this kind, or ITEM_NONE if sennit cannot store it. */
enum item_type undump_type(enum dump_kind kind);
/* Records why sennit cannot store the data of this kind that starts at r->in, and returns
 * false. */
bool undump_refuse_kind(struct reading *r, enum dump_kind kind, uint32_t version);

/* Decodes a collection, and passes its elements to the sink. */
MUST_USE bool undump_collection(struct reading *r, enum dump_kind kind);
/* Decodes a stream for undump_collection(). */
MUST_USE bool undump_stream(struct reading *r, enum dump_kind kind);
