/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes or decodes the fields of a record. The same functions do both, so each record's fields
 * are listed only once. */
#pragma once

#include "base/buf.h"

struct record_codec {
    struct buf *out; /* NULL when decoding. */
    struct cursor in;
    bool failed;
};

static inline void encode_or_decode_number(struct record_codec *c, uint64_t *v)
{
    if (c->out != NULL)
        buf_put_varint(c->out, *v);
    else if (!get_varint(&c->in, v))
        c->failed = true;
}

static inline void encode_or_decode_u32(struct record_codec *c, uint32_t *v)
{
    uint64_t wide = *v;

    encode_or_decode_number(c, &wide);
    c->failed |= wide > UINT32_MAX;
    *v = (uint32_t)wide;
}

static inline void encode_or_decode_time(struct record_codec *c, int64_t *time_ms)
{
    uint64_t v = (uint64_t)*time_ms;

    encode_or_decode_number(c, &v);
    *time_ms = (int64_t)v;
}

static inline void encode_or_decode_blob(struct record_codec *c, struct bytes *v)
{
    if (c->out != NULL)
        buf_put_blob(c->out, *v);
    else if (!get_blob(&c->in, v))
        c->failed = true;
}
