/* SPDX-License-Identifier: Apache-2.0 */
/* burst - receives from many sockets, or sends to them, by one call of the system.
 *
 * Where hundreds of clients send little each, calls of the system are most of what a request costs.
 * io_uring takes them all at once; where there is none (an older kernel, a container that forbids it)
 * they are made one by one, to the same effect.  Nothing here waits: bytes that a socket
 * does not take or give at once are left to the caller.
 */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

enum { SOCKET_BATCH_MAX = 128 }; /* parts of one call */

struct socket_batch_part {
    int fd;
    uint8_t *at; /* not written to when sending */
    size_t len;
    /* Bytes; 0: the other side has closed; -errno, of which -EAGAIN is: not now. */
    ssize_t done;
};

struct socket_batch;

struct socket_batch *socket_batch_new(void); /* one thread's */
/* Returns false if each transfer takes a system call of its own. */
bool socket_batch_uses_io_uring(const struct socket_batch *b);
void socket_batch_free(struct socket_batch *b);
void socket_batch_receive(struct socket_batch *b, struct socket_batch_part *parts,
                          uint32_t n);
void socket_batch_send(struct socket_batch *b, struct socket_batch_part *parts,
                       uint32_t n);
