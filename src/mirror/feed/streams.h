/* SPDX-License-Identifier: Apache-2.0 */
/* The functions of streams.c that are private to this directory. */
#pragma once

#include "mirror/feed/reader.h"

/* Returns a copy of `text` with a terminating zero, which the caller must free(). */
char *feed_copy_text(struct bytes text);
/* Closes the stream's connection, and discards any outstanding request. */
void feed_stream_disconnect(struct feed_stream *s);
/* Marks the stream `source` as finished, and adds or updates the streams that continue it. `next`
 * lists those streams and must be well-formed. */
void feed_stream_finish(struct feed_reader *r, struct feed_stream *source, struct bytes next);
