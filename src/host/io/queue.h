/* SPDX-License-Identifier: Apache-2.0 */
/* A queue of messages from one thread to another.
 *
 * The sender collects messages in a buffer of its own and publishes them together. The
 * receiver takes all published messages together. Both usually just swap two buffers, so
 * the lock is held briefly and only once for each batch.
 *
 * A thread announces that it is going to sleep, and only then does the other thread write
 * to the sleeper's eventfd. Two busy threads therefore make no system calls. */
#pragma once

#include <pthread.h>

#include "base/bytes.h"
#include "base/ids.h"

enum { IO_CACHE_LINE_BYTES = 64 };

/* The header of a message. `len` bytes of payload follow. See protocol.h. */
struct io_message {
    struct conn_id conn;
    uint32_t kind, len, credit, value;
};

struct io_buffer {
    uint8_t *at;
    size_t len, cap;
};

/* Each thread's fields have their own cache line. */
struct io_queue {
    alignas(IO_CACHE_LINE_BYTES) struct {
        struct io_buffer staged;
        size_t published_bytes; /* The value of shared.published.len that the sender saw last. */
    } sender;
    alignas(IO_CACHE_LINE_BYTES) struct {
        pthread_mutex_t lock;
        struct io_buffer published;
        bool receiver_sleeps, sender_sleeps;
        int receiver_fd, sender_fd;
    } shared;
    alignas(IO_CACHE_LINE_BYTES) struct io_buffer taken;
};

/* Initializes a queue. The descriptors are the eventfds that wake the two threads. */
void io_queue_init(struct io_queue *q, int sender_fd, int receiver_fd);
void io_queue_free(struct io_queue *q);

/* ---- the sender ---- */
/* Returns space for `len` bytes of the next message's payload. */
uint8_t *io_queue_reserve(struct io_queue *q, size_t len);
/* Adds a message whose payload is already in the space from io_queue_reserve(). */
void io_queue_commit(struct io_queue *q, struct io_message m);
/* Adds a message with a copy of `payload`, and sets the message's `len`. */
void io_queue_push(struct io_queue *q, struct io_message m, struct bytes payload);
/* Makes the added messages visible to the receiver, and wakes the receiver. */
void io_queue_publish(struct io_queue *q);
/* Returns an upper limit on the number of queued bytes that the receiver has not taken yet. */
size_t io_queue_pending_bytes(const struct io_queue *q);
/* Returns true if at least `limit` published bytes wait. The sender is then woken when the
 * receiver takes them. */
bool io_queue_arm_wakeup_if_full(struct io_queue *q, size_t limit);

/* ---- the receiver ---- */
/* Returns true if no message waits. The receiver is then woken by the next message. */
bool io_queue_arm_wakeup_if_empty(struct io_queue *q);
/* Returns all published messages, which are valid until the next call. */
struct bytes io_queue_take_all(struct io_queue *q);
/* Removes the first message from `batch`. Returns false if the batch is empty. */
bool io_message_next(struct bytes *batch, struct io_message *m, struct bytes *payload);
