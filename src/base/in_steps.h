/* SPDX-License-Identifier: Apache-2.0 */
/* Copies and fills memory in steps, so that a coroutine (coroutine.h) can be suspended inside a
 * large value. The first write to a page of new memory takes far longer than the copy itself.
 *
 * The source and the target must stay valid while the coroutine is suspended. */
#pragma once

#include "base/buf.h"
#include "base/coroutine.h"
#include "base/minmax.h"

enum {
    BYTES_PER_WORK = 16,
    STEP_BYTES = 64 << 10,
    UNCHARGED_BYTES = 256, /* A shorter value is not worth a charge of its own. */
};

/* Charges the work for the next step through `left` bytes, and returns the step's length. */
static inline size_t charge_next_bytes(struct mem *mem, size_t left)
{
    const size_t n = min_u64(left, STEP_BYTES);

    coroutine_charge(mem, n / BYTES_PER_WORK);
    return n;
}

static inline void copy_in_steps(struct mem *mem, uint8_t *to, struct bytes from)
{
    for (size_t at = 0, n; at < from.len; at += n) {
        n = charge_next_bytes(mem, from.len - at);
        memcpy(to + at, from.at + at, n);
    }
}

static inline void fill_in_steps(struct mem *mem, void *to, uint8_t byte, size_t len)
{
    for (size_t at = 0, n; at < len; at += n) {
        n = charge_next_bytes(mem, len - at);
        memset((uint8_t *)to + at, byte, n);
    }
}

static inline void buf_put_in_steps(struct buf *b, struct bytes v)
{
    if (LIKELY(v.len <= UNCHARGED_BYTES))
        buf_put(b, v.at, v.len);
    else
        copy_in_steps(b->mem, buf_extend(b, v.len), v);
}
