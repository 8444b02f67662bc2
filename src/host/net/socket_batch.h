/* SPDX-License-Identifier: Apache-2.0 */
/* Receives from or sends to many sockets with one system call.
 *
 * When hundreds of clients each send small requests, system calls are most of the cost of
 * a request. io_uring submits them all together. Without io_uring (on an old kernel, or
 * in a container that forbids it) the calls are made one by one, with the same results.
 * No function here blocks. The caller must handle the bytes that a socket cannot transfer
 * immediately. */
#pragma once

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

enum { SOCKET_BATCH_MAX = 128 }; /* Maximum number of transfers in one call. */

struct socket_transfer {
    int fd;
    uint8_t *at; /* The buffer. A send does not modify the data. */
    size_t len;
    /* The result: the number of bytes transferred, 0 if the other side has closed, or
     * -errno. -EAGAIN means that the socket is not ready. */
    ssize_t result;
};

struct socket_batch;

/* Creates a batch object, which only one thread may use. */
struct socket_batch *socket_batch_new(void);
/* Returns false if each transfer takes a system call of its own. */
bool socket_batch_uses_io_uring(const struct socket_batch *b);
void socket_batch_free(struct socket_batch *b);
/* Reads from `n` sockets. Each element of `transfers` names a socket and a buffer, and gets the
 * outcome in its `result` field. */
void socket_batch_receive(struct socket_batch *b, struct socket_transfer *transfers, uint32_t n);
/* Writes to `n` sockets. Each element of `transfers` names a socket and the bytes to send, and gets
 * the outcome in its `result` field. */
void socket_batch_send(struct socket_batch *b, struct socket_transfer *transfers, uint32_t n);
