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

enum { BURST_MAX = 128 }; /* parts of one call */

struct burst_part {
    int fd;
    uint8_t *at; /* not written to when sending */
    size_t len;
    /* Bytes; 0: the other side has closed; -errno, of which -EAGAIN is: not now. */
    ssize_t done;
};

struct burst;

struct burst *burst_new(void); /* one thread's */
/* Returns false if each transfer takes a system call of its own. */
bool burst_uses_io_uring(const struct burst *b);
void burst_free(struct burst *b);
void burst_receive(struct burst *b, struct burst_part *parts, uint32_t n);
void burst_send(struct burst *b, struct burst_part *parts, uint32_t n);
