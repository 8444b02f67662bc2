/* SPDX-License-Identifier: Apache-2.0 */
/* Transfers an ordered sequence of records to a receiver that already has a similar
 * sequence (its old data), and sends only the parts that differ. The records are opaque,
 * so all modes share this code.
 *
 *  fragment  At most RANGE_FRAGMENT_BYTES of a record. The first fragment of a record
 *            starts with the record's length, as a varint.
 *  position  A fragment's place (the sort position of its record), and the number of
 *            earlier fragments with that place.
 *  range     Consecutive fragments of the old data, about 512 bytes in total.
 *  summary   The position at which a range ends, and 32 bits of the range's hash.
 *  edit      An instruction to skip some ranges, copy some ranges, and append literal
 *            bytes.
 *
 *   1. The receiver scans its old data and sends a summary of each range.
 *   2. The sender hashes its own fragments between the same positions. A range with an
 *      equal hash is copied, and all other fragments are sent as literal bytes.
 *   3. The receiver scans its old data again and applies the edits.
 *
 * The three steps run concurrently, so they take one round trip and constant memory. A
 * summary has about 6 bytes. The link therefore carries about 1 % of the data, plus one
 * range for each change.
 *
 * A short hash can match by accident. So each edit ends with a 64-bit checksum of all
 * output so far, and the receiver releases no record before that checksum has matched.
 * Both hashes have a random seed for each transfer.
 *
 * docs/internals/wire-format.md has the encodings. Work is counted in units: one for each
 * fragment or summary, and one for each KiB. */
#pragma once

#include "shard/catch_up/byte_queue.h"

enum {
    RANGE_FRAGMENT_BYTES = 16 << 10,
    RANGE_BYTES_MAX = 4 << 10, /* A range ends with the fragment that reaches this size. */
};

/* Provides records in ascending order of their places. */
struct record_source {
    /* Gets the next record, which stays valid until the next call. Returns false at the
     * end. An empty record is a pause: the source has done much work, and has no record yet.
     * NULL stands for a source without records. */
    bool (*next)(void *ctx, uint64_t *place, struct bytes *record);
    void *ctx;
};

struct range_position {
    uint64_t place, nth;
};

/* Splits the records of a source into fragments. */
struct fragment_scan {
    struct record_source source;
    struct range_position at; /* The position of the next fragment. */
    uint64_t last_place;      /* The place of the fragment that was read last. */
    struct bytes rest;        /* The part of the current record that is not read yet. */
    bool has_record, has_begun, has_ended, is_paused;
    uint64_t work;
};

/* ---- step 1: summaries ---- */

struct range_summarizer {
    struct fragment_scan scan;
    uint32_t range_bytes;
    uint64_t seed;
    struct range_position end; /* The end of the last summarized range. */
    struct buf range;
    bool is_done;
};

/* Returns a summarizer of the old data. Free its buffer `range` afterwards. */
struct range_summarizer range_summarizer_new(struct mem *mem, struct record_source old,
                                             uint32_t range_bytes, uint64_t seed);
/* Appends summaries to `out` for about `units` of work. Returns the units used. */
uint64_t range_summarize(struct range_summarizer *z, uint64_t units, struct buf *out);
/* Validates the complete summaries in `in`, and advances `in` and *end past them. *end is
 * the end of the previous range. Returns false if a summary is malformed or out of order,
 * or if `is_complete` is set and the last summary is incomplete. */
MUST_USE bool range_check_summaries(struct cursor *in, bool is_complete,
                                    struct range_position *end);

/* ---- step 2: edits ---- */

struct range_encoder {
    struct fragment_scan scan;
    uint64_t seed, checksum;
    uint64_t n_to_omit; /* Records to leave out, because the receiver has installed them. */
    /* The receiver's current range, and this side's fragments in that range. */
    enum { RANGE_AWAITED, RANGE_COMPARED, RANGE_DIFFERS, RANGE_NONE_LEFT } state;
    struct range_position end;
    uint32_t hash;
    struct buf range;
    /* The edit being built: ranges to skip, and ranges and bytes to copy. `differing` counts the
     * later ranges that did not match. */
    uint64_t skip, copy, copy_bytes, differing;
    struct buf literal;
    bool is_done;
    bool bug_same, bug_resent; /* The mutants snapshot_range_same and _resent. */
};

struct range_encoder range_encoder_new(struct mem *mem, struct record_source source, uint64_t seed);
void range_encoder_free(struct range_encoder *e);
/* Consumes validated summaries and appends edits to `out`, for about `units` of work.
 * `is_complete` means that no further summaries follow. Returns the units used. */
uint64_t range_encode_edits(struct range_encoder *e, struct cursor *summaries, bool is_complete,
                            uint64_t units, struct buf *out);

/* ---- step 3: applying edits ---- */

struct range_decoder {
    struct fragment_scan scan;
    uint32_t range_bytes;
    uint64_t checksum, record_bytes_max;
    uint64_t ranges_done; /* Ranges of the current edit that were skipped or copied. */
    struct buf range;
    /* The output. The last `unverified_bytes` belong to the current edit. */
    struct byte_queue out;
    size_t unverified_bytes;
    uint64_t reused_bytes; /* Verified bytes that were copied from the old data. */
    bool has_failed;       /* An edit was malformed, or its checksum did not match. */
};

/* Returns a decoder. `old`, `range_bytes` and `seed` must equal the summarizer's. */
struct range_decoder range_decoder_new(struct mem *mem, struct record_source old,
                                       uint32_t range_bytes, uint64_t seed,
                                       uint64_t record_bytes_max);
void range_decoder_free(struct range_decoder *d);
/* Returns whether range_apply_edits() can make progress with these edits. The decoder
 * pauses while `output_bytes` of records wait to be taken. */
bool range_can_apply_edits(const struct range_decoder *d, struct bytes edits,
                           uint64_t output_bytes);
/* Applies and consumes edits for about `units` of work. Returns the units used. */
uint64_t range_apply_edits(struct range_decoder *d, struct cursor *edits, uint64_t units,
                           uint64_t output_bytes);
/* Returns whether a complete, verified record is available. */
bool range_has_record(const struct range_decoder *d);
/* Takes the next verified record, which is valid until the next range_apply_edits(). Returns
 * false if there is none. */
bool range_take_record(struct range_decoder *d, struct bytes *record);
