/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the zstd streams that compression.h describes. zstd works inside one
 * allocation from struct mem, so the memory limit covers it. */
#include "peer/compression.h"

#define ZSTD_STATIC_LINKING_ONLY /* Declares the functions that take a workspace. */
#include <zstd.h>
#include <zstd_errors.h>

enum { LEVEL = 1, WINDOW_BYTES = 1 << COMPRESSION_WINDOW_LOG };

struct compressor {
    struct mem *mem;
    size_t size;
    ZSTD_CCtx *stream;
    uint64_t workspace[];
};

struct decompressor {
    struct mem *mem;
    size_t size;
    ZSTD_DCtx *stream;
    uint64_t workspace[];
};

static void set_parameter(struct compressor *z, ZSTD_cParameter name, int value)
{
    check(!ZSTD_isError(ZSTD_CCtx_setParameter(z->stream, name, value)));
}

size_t compressor_bytes(void)
{
    ZSTD_compressionParameters parameters = ZSTD_getCParams(LEVEL, 0, 0);

    parameters.windowLog = COMPRESSION_WINDOW_LOG;
    return ZSTD_estimateCStreamSize_usingCParams(parameters);
}

struct compressor *compressor_new(struct mem *mem)
{
    const size_t bytes = compressor_bytes();
    struct compressor *z = mem_alloc(mem, sizeof *z + bytes);
    z->mem = mem;
    z->size = sizeof *z + bytes;
    z->stream = ZSTD_initStaticCStream(z->workspace, bytes);
    check(z->stream != NULL);
    set_parameter(z, ZSTD_c_compressionLevel, LEVEL);
    set_parameter(z, ZSTD_c_windowLog, COMPRESSION_WINDOW_LOG);
    return z;
}

void compressor_free(struct compressor *z)
{
    if (z != NULL) mem_free(z->mem, z, z->size);
}

static void compress(struct compressor *z, struct bytes bytes, ZSTD_EndDirective mode,
                     struct buf *out)
{
    ZSTD_inBuffer in = {bytes.at, bytes.len, 0};
    size_t unflushed;

    do {
        buf_reserve(out, ZSTD_compressBound(in.size - in.pos));
        ZSTD_outBuffer to = {out->at + out->len, out->cap - out->len, 0};
        unflushed = ZSTD_compressStream2(z->stream, &to, &in, mode);
        check(!ZSTD_isError(unflushed));
        buf_extend(out, to.pos);
    } while (in.pos < in.size || (mode == ZSTD_e_flush && unflushed > 0));
}

void compressor_put(struct compressor *z, enum frame_kind kind, struct bytes head,
                    struct bytes rest, struct buf *out)
{
    const size_t len = head.len + rest.len;

    check(len > 0 && len <= COMPRESSION_BODY_MAX);
    buf_put_u8(out, (uint8_t)kind);
    buf_put_varint(out, len);
    if (head.len > 0) compress(z, head, ZSTD_e_continue, out);
    compress(z, rest, ZSTD_e_flush, out);
}

struct decompressor *decompressor_new(struct mem *mem)
{
    const size_t bytes = ZSTD_estimateDStreamSize(WINDOW_BYTES);
    struct decompressor *z = mem_alloc(mem, sizeof *z + bytes);

    z->mem = mem;
    z->size = sizeof *z + bytes;
    z->stream = ZSTD_initStaticDStream(z->workspace, bytes);
    check(z->stream != NULL);
    check(!ZSTD_isError(
        ZSTD_DCtx_setParameter(z->stream, ZSTD_d_windowLogMax, COMPRESSION_WINDOW_LOG)));
    return z;
}

void decompressor_free(struct decompressor *z)
{
    if (z != NULL) mem_free(z->mem, z, z->size);
}

const char *decompressor_take(struct decompressor *z, struct frame *f, struct buf *space)
{
    struct cursor body = cursor_of(f->body);
    uint8_t kind;
    uint64_t len;

    if (!get_u8(&body, &kind) || !get_varint(&body, &len) || len == 0 ||
        (kind != FRAME_BATCH && kind != FRAME_PIECE))
        return "malformed compressed frame";
    if (len > COMPRESSION_BODY_MAX) return "the compressed frame is too large";

    /* The extra byte reveals data that is longer than announced. */
    space->len = 0;
    buf_reserve(space, len + 1);
    ZSTD_inBuffer in = {body.at, cursor_left(&body), 0};
    ZSTD_outBuffer out = {space->at, len + 1, 0};
    const size_t result = ZSTD_decompressStream(z->stream, &out, &in);
    if (ZSTD_getErrorCode(result) == ZSTD_error_frameParameter_windowTooLarge)
        return "the compressed stream's window is too large";
    /* A result of 0 is the end of the stream, which a sender never writes. */
    if (ZSTD_isError(result) || result == 0) return "the compressed stream is corrupt";
    if (out.pos != len || in.pos != in.size)
        return "the compressed frame does not have the announced size";
    buf_extend(space, len);
    f->kind = (enum frame_kind)kind;
    f->body = buf_bytes(space);
    return NULL;
}
