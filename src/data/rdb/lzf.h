/* SPDX-License-Identifier: Apache-2.0 */
/* Decompresses LZF, which Redis uses for long strings in RDB files, in steps of any size.
 *
 * A control byte below 32 introduces literal bytes. Any other control byte introduces the
 * length and distance of a copy from the last LZF_WINDOW bytes of the output. */
#pragma once

#include "base/buf.h"

enum { LZF_WINDOW = 8192 };

struct lzf_decoder {
    struct cursor in;
    uint64_t bytes_left; /* The number of bytes that the remaining input must produce. */
};

/* Appends at least `step` more bytes to `out`, or all remaining bytes. `out` must contain
 * the earlier output or its last LZF_WINDOW bytes, and nothing else. Returns false if the
 * input is corrupt. */
MUST_USE bool lzf_decompress(struct lzf_decoder *z, size_t step, struct buf *out);
