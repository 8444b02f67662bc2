/* SPDX-License-Identifier: Apache-2.0 */
/* Makes a server's reads fill their buffers for as long as the client keeps sending, through
 * LD_PRELOAD. The same happens once the kernel has grown a socket's buffer to many megabytes. */
#include <poll.h>
#include <stddef.h>
#include <sys/socket.h>

enum { SMALL_REQUEST_BYTES = 1024, WAIT_MS = 200 };

ssize_t recv(int fd, void *buffer, size_t len, int flags)
{
    struct pollfd readable = {.fd = fd, .events = POLLIN};
    ssize_t total = recvfrom(fd, buffer, len, flags, NULL, NULL);

    while (total > SMALL_REQUEST_BYTES && (size_t)total < len && poll(&readable, 1, WAIT_MS) > 0) {
        const ssize_t n = recvfrom(fd, (char *)buffer + total, len - (size_t)total, flags, NULL,
                                   NULL);
        if (n <= 0) break;
        total += n;
    }
    return total;
}
