/* SPDX-License-Identifier: Apache-2.0 */
/* A batch holds new entries of a stream in MODE multi (crdt_stream.h) that come from one log entry
 * and follow the stream's last ID. Storing them together fills whole pages, and is several times
 * faster than storing each. */
#pragma once

#include "data/multi/crdt_collection.h"
#include "data/stream/stream_tree.h"

struct stream_batch {
    struct buf entries; /* A sequence of blob tree key and blob value. */
    struct stream_id last_id;
};

/* Prepares the empty `batch` for the stream of `b`. Returns false if that stream takes no batch,
 * because an ID after its last one may have a cell. */
MUST_USE bool stream_batch_begin(struct stream_batch *batch, const struct crdt_collection *b);
/* Adds the entry that the PUT `e` writes. Returns false, with nothing changed, if the batch is
 * full, or if `e` is not a small entry with a higher ID. */
MUST_USE bool stream_batch_add(struct stream_batch *batch, const struct effect *e);
/* Writes the entries with the dot and time of `version`, and empties the batch. The collection must
 * be as it was for stream_batch_begin(). */
void stream_batch_apply(struct stream_batch *batch, struct crdt_collection *b,
                        struct value_version version, struct writer_table *writers);
