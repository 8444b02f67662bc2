/* SPDX-License-Identifier: Apache-2.0 */
/* Batches socket reads and writes with io_uring. See socket_batch.h. */
#include "host/net/socket_batch.h"

#include <errno.h>
#include <liburing.h>
#include <stdlib.h>
#include <sys/socket.h>

#include "base/check.h"
#include "host/net/uring_probe.h"
#include "host/os/allocation.h"

/* Minimum number of sockets in a batch for using io_uring. Smaller batches use plain
 * system calls, because io_uring has its own overhead. */
enum { URING_SOCKETS_MIN = 2 };

struct socket_batch {
    struct io_uring ring;
    bool has_ring;
};

struct socket_batch *socket_batch_new(void)
{
    struct socket_batch *b = calloc_or_exit(1, sizeof *b);

    b->has_ring = uring_is_usable() && io_uring_queue_init(SOCKET_BATCH_MAX, &b->ring, 0) == 0;
    return b;
}

bool socket_batch_uses_io_uring(const struct socket_batch *b)
{
    return b->has_ring;
}

void socket_batch_free(struct socket_batch *b)
{
    if (b->has_ring) io_uring_queue_exit(&b->ring);
    free(b);
}

static void transfer_with_syscalls(struct socket_transfer *transfers, uint32_t n, bool is_receive)
{
    for (uint32_t i = 0; i < n; i++) {
        struct socket_transfer *p = &transfers[i];
        do
            p->result = is_receive ? recv(p->fd, p->at, p->len, MSG_DONTWAIT)
                                   : send(p->fd, p->at, p->len, MSG_DONTWAIT | MSG_NOSIGNAL);
        while (p->result < 0 && errno == EINTR);
        if (p->result < 0) p->result = -errno;
    }
}

/* Performs the transfers through io_uring. With MSG_DONTWAIT, they all complete in order
 * before the system call returns. */
static void transfer_with_uring(struct socket_batch *b, struct socket_transfer *transfers,
                                uint32_t n, bool is_receive)
{
    for (uint32_t i = 0; i < n; i++) {
        struct io_uring_sqe *sqe = io_uring_get_sqe(&b->ring);
        const struct socket_transfer *p = &transfers[i];

        /* The submission queue has space, because it is empty between calls. */
        check(sqe != NULL);
        if (is_receive)
            io_uring_prep_recv(sqe, p->fd, p->at, p->len, MSG_DONTWAIT);
        else
            io_uring_prep_send(sqe, p->fd, p->at, p->len, MSG_DONTWAIT | MSG_NOSIGNAL);
        io_uring_sqe_set_data64(sqe, i);
    }
    for (uint32_t left = n; left > 0;) {
        struct io_uring_cqe *cqe;
        const int error = io_uring_submit_and_wait(&b->ring, left);

        check(error >= 0 || error == -EINTR || error == -EAGAIN || error == -EBUSY);
        while (io_uring_peek_cqe(&b->ring, &cqe) == 0) {
            transfers[io_uring_cqe_get_data64(cqe)].result = cqe->res;
            io_uring_cqe_seen(&b->ring, cqe);
            left--;
        }
    }
}

static void perform_transfers(struct socket_batch *b, struct socket_transfer *transfers, uint32_t n,
                              bool is_receive)
{
    check(n <= SOCKET_BATCH_MAX);
    if (b->has_ring && n >= URING_SOCKETS_MIN)
        transfer_with_uring(b, transfers, n, is_receive);
    else
        transfer_with_syscalls(transfers, n, is_receive);
}

void socket_batch_receive(struct socket_batch *b, struct socket_transfer *transfers, uint32_t n)
{
    perform_transfers(b, transfers, n, true);
}

void socket_batch_send(struct socket_batch *b, struct socket_transfer *transfers, uint32_t n)
{
    perform_transfers(b, transfers, n, false);
}
