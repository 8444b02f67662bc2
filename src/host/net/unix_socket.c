/* SPDX-License-Identifier: Apache-2.0 */
/* Helpers for Unix domain sockets. See unix_socket.h. */
#include "host/net/unix_socket.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

bool unix_socket_make_address(const char *path, struct sockaddr_un *out, int *dir_fd)
{
    const int size = sizeof out->sun_path;
    const char *slash = strrchr(path, '/');
    char dir[PATH_MAX];

    *out = (struct sockaddr_un){.sun_family = AF_UNIX};
    *dir_fd = -1;
    if (snprintf(out->sun_path, sizeof out->sun_path, "%s", path) < size) return true;
    if (slash != NULL && slash - path < PATH_MAX - 1) {
        snprintf(dir, sizeof dir, "%.*s", (int)(slash - path) + 1, path);
        const int fd = open(dir, O_PATH | O_DIRECTORY | O_CLOEXEC);
        if (fd < 0) return false;
        if (snprintf(out->sun_path, sizeof out->sun_path, "/proc/self/fd/%d%s", fd, slash) < size) {
            *dir_fd = fd;
            return true;
        }
        close(fd);
    }
    errno = ENAMETOOLONG;
    return false;
}

bool unix_socket_peer_is_owner(int fd)
{
    struct ucred other;
    socklen_t len = sizeof other;

    return getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &other, &len) == 0 &&
           (other.uid == 0 || other.uid == geteuid());
}
