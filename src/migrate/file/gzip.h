/* SPDX-License-Identifier: Apache-2.0 */
/* Decompresses gzip data piece by piece, without I/O. Like `gzip -d`, the decoder joins
 * concatenated members, verifies their checksums, and ignores zeros after the last member. */
#pragma once

#include <zlib.h>

#include "base/bytes.h"

struct gzip_decoder {
    z_stream stream;
    enum { GZIP_IN_MEMBER = 0, GZIP_AFTER_MEMBER, GZIP_IN_PADDING } state;
    const char *error; /* Why the data is invalid, or NULL. */
};

/* Returns whether `head` is the start of gzip data. */
bool gzip_has_magic(struct bytes head);
void gzip_decoder_init(struct gzip_decoder *d);
void gzip_decoder_free(struct gzip_decoder *d);
/* Decompresses from *in until *in is empty or `size` bytes are in `out`, and returns the number
 * of bytes in `out`. Advances *in. Sets d->error if the data is corrupt. */
size_t gzip_decode(struct gzip_decoder *d, struct bytes *in, uint8_t *out, uint32_t size);
/* Returns whether the input may end here. Call this after gzip_decode() has left free space. */
bool gzip_is_complete(const struct gzip_decoder *d);
