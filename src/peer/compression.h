/* SPDX-License-Identifier: Apache-2.0 */
/* Compresses and decompresses the bodies of BATCH and PIECE frames.
 *
 * Each direction of a connection has one zstd stream, so a small frame can refer to the
 * earlier ones. The stream is flushed at the end of each frame, and never ends. Other
 * frames travel between the compressed ones and are not part of the stream.
 *
 *    FRAME_COMPRESSED body: u8 original frame kind, varint original body size, zstd data
 *
 * A compressor or decompressor allocates a fixed amount of memory at its first frame. */
#pragma once

#include "wire/frame.h"

/* The stream's window is 2^COMPRESSION_WINDOW_LOG bytes. A receiver rejects a larger one. */
enum { COMPRESSION_WINDOW_LOG = 17, COMPRESSION_BODY_MAX = FRAME_BYTES_MAX / 4 * 3 };

struct compressor;
struct decompressor;

/* Returns the approximate size of a compressor. A decompressor's is smaller. */
size_t compressor_bytes(void);
/* Creates the sending end of a stream. */
struct compressor *compressor_new(struct mem *mem);
/* Frees the compressor, which may be NULL. */
void compressor_free(struct compressor *z);
/* Appends the body of a FRAME_COMPRESSED to `out`. The original body consists of `head`
 * and `rest`, and has 1 to COMPRESSION_BODY_MAX bytes. */
void compressor_compress(struct compressor *z, enum frame_kind kind, struct bytes head,
                         struct bytes rest, struct buf *out);

/* Creates the receiving end of a stream. */
struct decompressor *decompressor_new(struct mem *mem);
/* Frees the decompressor, which may be NULL. */
void decompressor_free(struct decompressor *z);
/* Replaces the kind and body of the FRAME_COMPRESSED `f` with the original ones, and
 * overwrites `space` with that body. Returns NULL on success. Otherwise returns what is
 * wrong with the frame, and the caller must close the connection. */
MUST_USE const char *decompressor_decompress(struct decompressor *z, struct frame *f,
                                             struct buf *space);
