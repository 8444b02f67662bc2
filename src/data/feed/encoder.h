/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes effects as the content of one change feed entry: a JSON array of changes
 * (change.h), or the raw form. The work is divided into steps, because a log entry can have
 * 1 GB.
 *
 *     feed_encoder_begin(&enc, FEED_JSON, filter, out);
 *     feed_encoder_add(&enc, payload);
 *     while ((result = feed_encoder_step(&enc, &budget, out)) == FEED_MORE)
 *         continue in the next event loop iteration, with a new budget;
 *     feed_encoder_end(&enc, out);
 *
 * The raw form is a sequence of encoded effects (effect.h) that any shard can apply. It has
 * no entry metadata, system items, sweeps or imports. The full form is the raw form with the
 * portable items (portable_item.h).
 *
 * The encoder owns no memory and may be abandoned at any time, but must not be moved. */
#pragma once

#include "data/feed/change.h"
#include "data/feed/change_reader.h"

enum feed_form { FEED_JSON = 1, FEED_RAW, FEED_FULL };

/* Selects the keys whose changes are encoded. If `includes_key` is NULL, all keys are. Otherwise
 * the filter also selects locks by name, and omits request ids, whose replies may show any key. */
struct feed_filter {
    bool (*includes_key)(void *ctx, struct bytes key);
    void *ctx;
    /* If not NULL, is called instead of FEED_GAP when an excluded collection is renamed to the
     * included `key`. The caller must then supply the value, which the log does not contain. */
    void (*on_renamed_in)(void *ctx, struct bytes key);
};

enum feed_result {
    FEED_DONE = 1, /* All effects that were added are encoded. */
    FEED_MORE,     /* The budget is used up. */
    /* An effect cannot be expressed as changes. Either a collection that the filter excludes was
     * renamed to an included key, or hash fields expired below feature level 4, or a mirror wrote
     * the tree elements of a JSON document. The reader needs a snapshot that includes this log
     * entry. */
    FEED_GAP,
    FEED_MALFORMED,
};

struct feed_encoder {
    /* The caller may replace the filter between two steps. */
    struct feed_filter filter;
    /* The hash slots of the shard, which a `flush` reports. feed_encoder_begin() selects all
     * slots, and the caller may then narrow the range. */
    uint32_t first_slot, last_slot;
    uint64_t n_changes; /* The number of changes, or raw effects, begun so far. */

    /* The remaining fields are private. */
    enum feed_form form;
    struct cursor effects;
    struct feed_change_reader changes;
    struct feed_change_writer writer;
    struct bytes raw; /* The bytes of the current raw effect that are not yet copied. */
};

/* Starts an entry at the end of `out`. */
void feed_encoder_begin(struct feed_encoder *enc, enum feed_form form, struct feed_filter filter,
                        struct buf *out);
/* Sets the effects to encode next: the payload of a log entry, or a chunk of a snapshot. The
 * bytes must stay valid until a step returns FEED_DONE. More effects may then be added. */
void feed_encoder_add(struct feed_encoder *enc, struct bytes payload);
/* Appends to `out`, and subtracts the work done from *budget. The unit of work is one byte
 * that is read or written. A step with a budget above 0 always makes progress, and appends
 * at most about 6 times the budget plus 1 MB. After FEED_GAP or FEED_MALFORMED the output is
 * incomplete and must be discarded. */
MUST_USE enum feed_result feed_encoder_step(struct feed_encoder *enc, size_t *budget,
                                            struct buf *out);
/* Appends the change that starts a snapshot: `flush`, or an EFFECT_FLUSH in the raw form. */
void feed_encoder_put_flush(struct feed_encoder *enc, struct buf *out);
/* Appends the change `snapshot_end`. Appends nothing in the raw form. */
void feed_encoder_put_snapshot_end(struct feed_encoder *enc, struct buf *out);
/* Ends the entry. */
void feed_encoder_end(struct feed_encoder *enc, struct buf *out);
