/* SPDX-License-Identifier: Apache-2.0 */
/* Passes batches of messages between two threads. See queue.h. */
#include "host/io/queue.h"

#include <stdlib.h>
#include <unistd.h>

#include "base/check.h"
#include "host/os/allocation.h"

enum { RETAINED_BYTES_MAX = 2 << 20 }; /* A larger buffer is freed after use. */

static void io_buffer_reserve(struct io_buffer *b, size_t extra_bytes)
{
    if (LIKELY(extra_bytes <= b->cap - b->len)) return;
    b->cap = b->len + extra_bytes > 2 * b->cap ? b->len + extra_bytes : 2 * b->cap;
    b->at = realloc_or_exit(b->at, b->cap);
}

static void io_buffer_clear(struct io_buffer *b)
{
    b->len = 0;
    if (b->cap <= RETAINED_BYTES_MAX) return;
    free(b->at);
    *b = (struct io_buffer){0};
}

static void io_buffer_swap(struct io_buffer *a, struct io_buffer *b)
{
    const struct io_buffer old = *a;

    *a = *b;
    *b = old;
}

static void io_queue_lock(struct io_queue *q)
{
    check(pthread_mutex_lock(&q->shared.lock) == 0);
}

static void io_queue_unlock(struct io_queue *q)
{
    check(pthread_mutex_unlock(&q->shared.lock) == 0);
}

static void signal_eventfd(int fd)
{
    const uint64_t one = 1;

    check(write(fd, &one, sizeof one) == (ssize_t)sizeof one);
}

void io_queue_init(struct io_queue *q, int sender_fd, int receiver_fd)
{
    *q = (struct io_queue){.shared = {.sender_fd = sender_fd, .receiver_fd = receiver_fd}};
    check(pthread_mutex_init(&q->shared.lock, NULL) == 0);
}

void io_queue_free(struct io_queue *q)
{
    check(pthread_mutex_destroy(&q->shared.lock) == 0);
    free(q->sender.staged.at);
    free(q->shared.published.at);
    free(q->taken.at);
}

/* ---- the sender ---- */

uint8_t *io_queue_reserve(struct io_queue *q, size_t len)
{
    struct io_buffer *staged = &q->sender.staged;

    io_buffer_reserve(staged, sizeof(struct io_message) + len);
    return staged->at + staged->len + sizeof(struct io_message);
}

void io_queue_commit(struct io_queue *q, struct io_message m)
{
    struct io_buffer *staged = &q->sender.staged;

    check(sizeof m + m.len <= staged->cap - staged->len);
    memcpy(staged->at + staged->len, &m, sizeof m);
    staged->len += sizeof m + m.len;
}

void io_queue_push(struct io_queue *q, struct io_message m, struct bytes payload)
{
    uint8_t *at = io_queue_reserve(q, payload.len);

    if (payload.len > 0) memcpy(at, payload.at, payload.len);
    m.len = (uint32_t)payload.len;
    io_queue_commit(q, m);
}

void io_queue_publish(struct io_queue *q)
{
    struct io_buffer *staged = &q->sender.staged, *published = &q->shared.published;

    if (staged->len == 0) return;
    io_queue_lock(q);
    if (published->len == 0) {
        io_buffer_swap(staged, published);
    } else {
        io_buffer_reserve(published, staged->len);
        memcpy(published->at + published->len, staged->at, staged->len);
        published->len += staged->len;
    }
    q->sender.published_bytes = published->len;
    const bool must_wake = q->shared.receiver_sleeps;
    q->shared.receiver_sleeps = false;
    io_queue_unlock(q);
    io_buffer_clear(staged);
    if (must_wake) signal_eventfd(q->shared.receiver_fd);
}

size_t io_queue_pending_bytes(const struct io_queue *q)
{
    return q->sender.staged.len + q->sender.published_bytes;
}

bool io_queue_arm_wakeup_if_full(struct io_queue *q, size_t limit)
{
    if (q->sender.published_bytes < limit) return false;
    io_queue_lock(q);
    q->sender.published_bytes = q->shared.published.len;
    q->shared.sender_sleeps = q->sender.published_bytes >= limit;
    io_queue_unlock(q);
    return q->sender.published_bytes >= limit;
}

/* ---- the receiver ---- */

bool io_queue_arm_wakeup_if_empty(struct io_queue *q)
{
    io_queue_lock(q);
    const bool is_empty = q->shared.published.len == 0;
    q->shared.receiver_sleeps = is_empty;
    io_queue_unlock(q);
    return is_empty;
}

struct bytes io_queue_take_all(struct io_queue *q)
{
    io_buffer_clear(&q->taken);
    io_queue_lock(q);
    if (q->shared.published.len > 0) io_buffer_swap(&q->taken, &q->shared.published);
    const bool must_wake = q->shared.sender_sleeps;
    q->shared.receiver_sleeps = q->shared.sender_sleeps = false;
    io_queue_unlock(q);
    if (must_wake) signal_eventfd(q->shared.sender_fd);
    return (struct bytes){q->taken.at, q->taken.len};
}

bool io_message_next(struct bytes *batch, struct io_message *m, struct bytes *payload)
{
    if (batch->len == 0) return false;
    memcpy(m, batch->at, sizeof *m);
    *payload = (struct bytes){batch->at + sizeof *m, m->len};
    batch->at += sizeof *m + m->len;
    batch->len -= sizeof *m + m->len;
    return true;
}
