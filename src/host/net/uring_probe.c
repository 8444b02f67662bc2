/* SPDX-License-Identifier: Apache-2.0 */
/* Tests whether this process can use io_uring. See uring_probe.h. */
#include "host/net/uring_probe.h"

#include <errno.h>
#include <liburing.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

/* Sends or receives one byte on socket `fd` through io_uring. Returns whether the
 * operation completed immediately with the result `expected`. */
static bool probe_one_transfer(struct io_uring *ring, int fd, bool receive, int expected)
{
    /* The buffer is static, because a receive that does not complete immediately may
     * write to it after this function has returned. */
    static char byte;
    struct io_uring_sqe *sqe = io_uring_get_sqe(ring);
    struct io_uring_cqe *cqe;

    if (receive)
        io_uring_prep_recv(sqe, fd, &byte, 1, MSG_DONTWAIT);
    else
        io_uring_prep_send(sqe, fd, &byte, 1, MSG_DONTWAIT | MSG_NOSIGNAL);
    if (io_uring_submit(ring) != 1 || io_uring_peek_cqe(ring, &cqe) != 0) return false;
    const int result = cqe->res;
    io_uring_cqe_seen(ring, cqe);
    return result == expected;
}

static bool probe_in_this_process(void)
{
    struct io_uring ring;
    int pair[2];
    bool works = false;

    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, pair) != 0) return false;
    if (io_uring_queue_init(1, &ring, 0) == 0) {
        works = probe_one_transfer(&ring, pair[0], false, 1) &&
                probe_one_transfer(&ring, pair[1], true, 1) &&
                probe_one_transfer(&ring, pair[1], true, -EAGAIN);
        io_uring_queue_exit(&ring);
    }
    close(pair[0]);
    close(pair[1]);
    return works;
}

static bool probe_in_child(void)
{
    int status = 0;
    pid_t ended;

    /* Reset SIGCHLD, because an inherited SIG_IGN would discard the child's exit
     * status. */
    signal(SIGCHLD, SIG_DFL);
    const pid_t child = fork();
    if (child < 0) return false;
    if (child == 0) {
        /* Avoid a core dump if a seccomp filter kills this child process. */
        (void)prctl(PR_SET_DUMPABLE, 0);
        _exit(probe_in_this_process() ? 0 : 1);
    }
    do
        ended = waitpid(child, &status, 0);
    while (ended < 0 && errno == EINTR);
    return ended == child && WIFEXITED(status) && WEXITSTATUS(status) == 0;
}

bool uring_is_usable(void)
{
    return prctl(PR_GET_SECCOMP) == 0 ? probe_in_this_process() : probe_in_child();
}
