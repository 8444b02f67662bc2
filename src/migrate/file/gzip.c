/* SPDX-License-Identifier: Apache-2.0 */
/* Decompresses gzip data with zlib. See gzip.h. */
#include "migrate/file/gzip.h"

enum { GZIP_FIRST_BYTE = 0x1f, GZIP_SECOND_BYTE = 0x8b, ZLIB_GZIP_ONLY = 16 };

bool gzip_has_magic(struct bytes head)
{
    return head.len >= 2 && head.at[0] == GZIP_FIRST_BYTE && head.at[1] == GZIP_SECOND_BYTE;
}

void gzip_decoder_init(struct gzip_decoder *d)
{
    *d = (struct gzip_decoder){0};
    check(inflateInit2(&d->stream, ZLIB_GZIP_ONLY + MAX_WBITS) == Z_OK);
}

void gzip_decoder_free(struct gzip_decoder *d)
{
    inflateEnd(&d->stream);
}

/* Handles the next byte after a complete member, which starts another member or is padding. */
static void read_byte_after_member(struct gzip_decoder *d, struct bytes *in)
{
    if (in->at[0] == 0) {
        d->state = GZIP_IN_PADDING;
        *in = (struct bytes){in->at + 1, in->len - 1};
    } else if (d->state == GZIP_AFTER_MEMBER && in->at[0] == GZIP_FIRST_BYTE) {
        check(inflateReset(&d->stream) == Z_OK);
        d->state = GZIP_IN_MEMBER;
    } else {
        d->error = "unexpected bytes follow the compressed data";
    }
}

static void inflate_member(struct gzip_decoder *d, struct bytes *in)
{
    z_stream *z = &d->stream;
    const uInt offered = in->len < UINT32_MAX ? (uInt)in->len : UINT32_MAX;

    z->next_in = (Bytef *)(uintptr_t)in->at;
    z->avail_in = offered;
    const int result = inflate(z, Z_NO_FLUSH);
    const size_t used = offered - z->avail_in;
    if (used > 0) *in = (struct bytes){in->at + used, in->len - used};
    if (result == Z_STREAM_END)
        d->state = GZIP_AFTER_MEMBER;
    else if (result != Z_OK && result != Z_BUF_ERROR)
        d->error = z->msg != NULL ? z->msg : zError(result);
}

size_t gzip_decode(struct gzip_decoder *d, struct bytes *in, uint8_t *out, uint32_t size)
{
    d->stream.next_out = out;
    d->stream.avail_out = size;
    while (d->error == NULL && d->stream.avail_out > 0) {
        /* zlib may still have output when the input is empty. */
        if (d->state == GZIP_IN_MEMBER)
            inflate_member(d, in);
        else if (in->len > 0)
            read_byte_after_member(d, in);
        if (in->len == 0) break;
    }
    return size - d->stream.avail_out;
}

bool gzip_is_complete(const struct gzip_decoder *d)
{
    return d->error == NULL && d->state != GZIP_IN_MEMBER;
}
