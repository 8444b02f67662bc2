/* SPDX-License-Identifier: Apache-2.0 */
/* Passes a default HTTP port to a server that needs the port. See port_offer.h. */
#include "host/net/port_offer.h"

#include <poll.h>
#include <stddef.h>
#include <stdio.h>
#include <unistd.h>

#include "host/net/unix_socket.h"

enum { BACKLOG = 8, WAIT_MS = 2000 };

/* Returns a socket that is bound (`is_holder`) or connected to the abstract Unix socket named after
 * `port`, or -1 on failure. */
static int open_offer_socket(uint16_t port, bool is_holder)
{
    struct sockaddr_un name = {.sun_family = AF_UNIX};
    /* The leading zero byte makes the name abstract. */
    const int len = snprintf(name.sun_path + 1, sizeof name.sun_path - 1, "sennit-default-http-%u",
                             (unsigned)port);
    const socklen_t size = (socklen_t)offsetof(struct sockaddr_un, sun_path) + 1 + (socklen_t)len;
    const struct sockaddr *at = (const struct sockaddr *)&name;
    const int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

    if (fd < 0) return -1;
    if (is_holder ? bind(fd, at, size) == 0 && listen(fd, BACKLOG) == 0
                  : connect(fd, at, size) == 0)
        return fd;
    close(fd);
    return -1;
}

int port_offer_open(uint16_t port)
{
    return open_offer_socket(port, true);
}

int port_offer_accept(int offer_fd)
{
    const int fd = accept4(offer_fd, NULL, NULL, SOCK_CLOEXEC);

    if (fd < 0 || unix_socket_peer_is_owner(fd)) return fd;
    close(fd);
    return -1;
}

bool port_offer_request(uint16_t port)
{
    struct pollfd request = {.fd = open_offer_socket(port, false), .events = POLLIN};

    if (request.fd < 0) return false;
    (void)poll(&request, 1, WAIT_MS);
    close(request.fd);
    return true;
}
