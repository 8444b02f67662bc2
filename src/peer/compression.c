/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the zstd streams that compression.h describes.
 *
 * The shared library may be used only through its stable API, which has no custom allocators.
 * zstd therefore allocates by itself, and this file adds those bytes to struct mem, so that the
 * memory limit covers them. */
#include "peer/compression.h"

#include <zstd.h>
#include <zstd_errors.h>

enum { LEVEL = 1, COMPRESSOR_BYTES = 1 << 20 };

struct compressor {
    struct mem *mem;
    size_t charged_bytes;
    ZSTD_CCtx *stream;
};

struct decompressor {
    struct mem *mem;
    size_t charged_bytes;
    ZSTD_DCtx *stream;
    bool has_started;
};

/* Updates the memory that mem->used counts for one zstd stream, from *charged to `bytes`. */
static void charge_memory(struct mem *mem, size_t *charged, size_t bytes)
{
    mem->used += bytes - *charged;
    *charged = bytes;
}

static void set_parameter(struct compressor *z, ZSTD_cParameter name, int value)
{
    check(!ZSTD_isError(ZSTD_CCtx_setParameter(z->stream, name, value)));
}

size_t compressor_bytes(void)
{
    return COMPRESSOR_BYTES;
}

struct compressor *compressor_new(struct mem *mem)
{
    struct compressor *z = mem_alloc(mem, sizeof *z);

    *z = (struct compressor){.mem = mem, .stream = ZSTD_createCCtx()};
    check(z->stream != NULL);
    set_parameter(z, ZSTD_c_compressionLevel, LEVEL);
    set_parameter(z, ZSTD_c_windowLog, COMPRESSION_WINDOW_LOG);
    return z;
}

void compressor_free(struct compressor *z)
{
    if (z == NULL) return;
    ZSTD_freeCCtx(z->stream);
    charge_memory(z->mem, &z->charged_bytes, 0);
    mem_free(z->mem, z, sizeof *z);
}

static void compress_bytes(struct compressor *z, struct bytes bytes, ZSTD_EndDirective mode,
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

void compressor_compress(struct compressor *z, enum frame_kind kind, struct bytes head,
                         struct bytes rest, struct buf *out)
{
    const size_t len = head.len + rest.len;

    check(len > 0 && len <= COMPRESSION_BODY_MAX);
    buf_put_u8(out, (uint8_t)kind);
    buf_put_varint(out, len);
    if (head.len > 0) compress_bytes(z, head, ZSTD_e_continue, out);
    compress_bytes(z, rest, ZSTD_e_flush, out);
    charge_memory(z->mem, &z->charged_bytes, ZSTD_sizeof_CCtx(z->stream));
}

struct decompressor *decompressor_new(struct mem *mem)
{
    struct decompressor *z = mem_alloc(mem, sizeof *z);

    *z = (struct decompressor){.mem = mem, .stream = ZSTD_createDCtx()};
    check(z->stream != NULL);
    check(!ZSTD_isError(
        ZSTD_DCtx_setParameter(z->stream, ZSTD_d_windowLogMax, COMPRESSION_WINDOW_LOG)));
    return z;
}

void decompressor_free(struct decompressor *z)
{
    if (z == NULL) return;
    ZSTD_freeDCtx(z->stream);
    charge_memory(z->mem, &z->charged_bytes, 0);
    mem_free(z->mem, z, sizeof *z);
}

const char *decompressor_decompress(struct decompressor *z, struct frame *f, struct buf *space)
{
    struct cursor body = cursor_of(f->body);
    uint8_t kind;
    uint64_t len;

    if (!get_u8(&body, &kind) || !get_varint(&body, &len) || len == 0 ||
        (kind != FRAME_BATCH && kind != FRAME_PIECE))
        return "malformed compressed frame";
    if (len > COMPRESSION_BODY_MAX) return "the compressed frame is too large";
    /* Require the current zstd format. zstd would also decode its obsolete formats, for which it
     * does not limit the window size. */
    if (!z->has_started && (cursor_remaining(&body) < 4 || load_u32le(body.at) != ZSTD_MAGICNUMBER))
        return "the compressed stream is corrupt";
    z->has_started = true;

    /* The extra byte reveals data that is longer than announced. */
    space->len = 0;
    buf_reserve(space, len + 1);
    ZSTD_inBuffer in = {body.at, cursor_remaining(&body), 0};
    ZSTD_outBuffer out = {space->at, len + 1, 0};
    const size_t result = ZSTD_decompressStream(z->stream, &out, &in);
    charge_memory(z->mem, &z->charged_bytes, ZSTD_sizeof_DCtx(z->stream));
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
