/* SPDX-License-Identifier: Apache-2.0 */
/* Helpers for Unix domain sockets, shared by the server and the command-line tools. */
#pragma once

#include <sys/socket.h>
#include <sys/un.h>

#include "base/check.h"

/* Fills in the address of the socket file `path`. An address holds only 107 bytes, so a
 * longer path is reached through /proc/self/fd. In that case *dir_fd is a descriptor that
 * must stay open while the address is used; otherwise *dir_fd is -1. Returns false with
 * errno set on failure. */
MUST_USE bool unix_socket_make_address(const char *path, struct sockaddr_un *out, int *dir_fd);
/* Returns whether the other end of a connection is root or has this process's user. */
bool unix_socket_peer_is_owner(int fd);
