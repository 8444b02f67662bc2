/* SPDX-License-Identifier: Apache-2.0 */
/* A first-in, first-out queue of bytes. Append to `buf`. Unlike buf_remove_prefix(), removing
 * bytes takes amortized constant time per byte. */
#pragma once

#include "base/buf.h"

struct byte_queue {
    struct buf buf;
    size_t head; /* The bytes of `buf` before this offset were removed. */
};

/* Returns the number of queued bytes. */
static inline size_t byte_queue_len(const struct byte_queue *q)
{
    return q->buf.len - q->head;
}

/* Returns the queued bytes. */
static inline struct bytes byte_queue_bytes(const struct byte_queue *q)
{
    if (byte_queue_len(q) == 0) return (struct bytes){NULL, 0};
    return (struct bytes){q->buf.at + q->head, byte_queue_len(q)};
}

/* Removes the first `len` bytes. They stay readable until byte_queue_compact(). */
static inline void byte_queue_remove(struct byte_queue *q, size_t len)
{
    q->head += len;
}

/* Reuses the space of the removed bytes, if they are at least a third of the buffer. */
static inline void byte_queue_compact(struct byte_queue *q)
{
    if (q->head == 0 || q->head < byte_queue_len(q) / 2) return;
    buf_remove_prefix(&q->buf, q->head);
    q->head = 0;
}
