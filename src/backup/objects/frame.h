/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes a framed object, without I/O. docs/internals/disk-format.md has the format.
 *
 * An object is a header and a sequence of frames, the last of which is marked as the end. Each
 * frame has a prefix with its length and checksum, and then a zstd frame. The header and the
 * prefixes are skippable zstd frames, so `zstd -d` reads an object that is not encrypted.
 *
 * With a master key, each zstd frame is encrypted with AES-256-GCM. The object's key is derived
 * from the master key, a random salt and the object's name. The nonce is the frame's number and the
 * end mark. A frame therefore decrypts only at its own place in its own object. */
#pragma once

#include "base/buf.h"

enum {
    FRAME_HEADER_BYTES = 48,
    FRAME_CONTENT_MAX = 1 << 20,
    FRAME_KEY_BYTES = 32,
    FRAME_SALT_BYTES = 16,
};

struct frame_key {
    uint8_t bytes[FRAME_KEY_BYTES];
};

struct frame_salt {
    uint8_t bytes[FRAME_SALT_BYTES];
};

enum frame_result {
    FRAME_OK = 1,
    FRAME_INCOMPLETE, /* More input is needed. */
    FRAME_CORRUPT,
    FRAME_NOT_AUTHENTIC, /* The checksums match, but the frame does not decrypt. */
    FRAME_NEWER_FORMAT,
    FRAME_KEY_MISSING,
    FRAME_KEY_WRONG,
    FRAME_NOT_ENCRYPTED, /* There is a master key, but the object is not encrypted. */
};

/* The state for encoding or decoding the frames of one object. */
struct frame_codec {
    bool is_encrypted;
    struct frame_key key;
    uint64_t checksum_seed;
    struct ZSTD_CCtx_s *compressor; /* The contexts are created on first use. */
    struct ZSTD_DCtx_s *decompressor;
    struct buf decrypted;
};

struct frame_extent {
    size_t stored_bytes;
    bool is_last;
};

/* Returns whether `start`, the first bytes of an object, looks like a header. One changed byte does
 * not alter the answer for a whole header. */
bool object_frame_looks_like_header(struct bytes start);

/* Initializes *c and appends the header. `master` is NULL for no encryption. Each object needs a
 * new random salt. */
void object_frame_encode_header(struct frame_codec *c, const struct frame_key *master,
                                const char *name, struct frame_salt salt, struct buf *out);
/* Appends a frame with at most FRAME_CONTENT_MAX bytes of content. Frames are numbered from 0. */
void object_frame_encode(struct frame_codec *c, uint64_t number, struct bytes content, bool is_last,
                         struct buf *out);

/* Decodes the header at the start of `in`. Initializes *c whatever the result. */
MUST_USE enum frame_result object_frame_decode_header(struct frame_codec *c, struct mem *mem,
                                                      const struct frame_key *master,
                                                      const char *name, struct bytes in);
/* Decodes the frame at the start of `in`. Appends its content to `out` only if the result is
 * FRAME_OK. */
MUST_USE enum frame_result object_frame_decode(struct frame_codec *c, uint64_t number,
                                               struct bytes in, struct frame_extent *extent,
                                               struct buf *out);

/* Frees the codec and erases its key. Accepts a codec that is all zeros. */
void object_frame_codec_free(struct frame_codec *c);
