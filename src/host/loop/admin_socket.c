/* SPDX-License-Identifier: Apache-2.0 */
/* Listens on admin.sock in the data directory. Root and the server's own user can connect
 * there without a password, because they can already read the data files. Both the file's
 * mode and the credentials of each connection are checked, since the mode can be changed
 * by accident. The functions are declared in host/loop/loop_state.h.
 *
 * The server also works without the socket, so a failure is only a warning. */
#include <errno.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "host/loop/loop_state.h"
#include "host/net/unix_socket.h"

enum { BACKLOG = 1024 };

static void on_admin_connection(uv_stream_t *listener, int status)
{
    struct host_conn *c = conn_accept(listener, status, CONN_ADMIN);
    int fd = -1;

    if (c == NULL) return;
    check(uv_fileno((uv_handle_t *)&c->pipe, &fd) == 0);
    if (unix_socket_peer_is_owner(fd))
        conn_on_connected(c);
    else
        conn_refuse(c, "-NOPERM only root and the server's user may use admin.sock\r\n");
}

/* Removes the socket of an earlier process. No process can be using the socket, because
 * this process has locked the data directory. Some copying tools turn a socket into an
 * empty file, so such a file is removed too. */
static void remove_stale_socket(const char *path)
{
    struct stat st;

    if (lstat(path, &st) == 0 && (S_ISSOCK(st.st_mode) || (S_ISREG(st.st_mode) && st.st_size == 0)))
        (void)unlink(path);
}

/* Returns a socket that is bound to `path`, or a negative errno. */
static int bind_admin_socket(const char *path)
{
    struct sockaddr_un at;
    int dir_fd;

    if (!unix_socket_make_address(path, &at, &dir_fd)) return -errno;
    const int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    /* Linux creates the file with the mode of the socket. */
    const bool bound = fd >= 0 && fchmod(fd, 0600) == 0 &&
                       bind(fd, (const struct sockaddr *)&at, sizeof at) == 0;
    const int result = bound ? fd : -errno;

    if (!bound && fd >= 0) close(fd);
    if (dir_fd >= 0) close(dir_fd);
    return result;
}

void admin_socket_open(struct loop *loop)
{
    struct admin_socket *a = &loop->admin;

    if (a->is_open) return;
    remove_stale_socket(a->path);
    const int fd = bind_admin_socket(a->path);
    int error = fd < 0 ? -fd : 0;

    if (fd >= 0) {
        a->is_open = true;
        check(uv_pipe_init(&loop->uv, &a->pipe, 0) == 0);
        check(uv_pipe_open(&a->pipe, fd) == 0);
        a->pipe.data = loop;
        error = -uv_listen((uv_stream_t *)&a->pipe, BACKLOG, on_admin_connection);
    }
    if (error == 0) return;
    admin_socket_close(loop);
    log_linef(loop->log, LOG_WARNING,
              "running without the admin socket: cannot create admin.sock in the data "
              "directory: %s; clients can still connect to the client port",
              error == EADDRINUSE ? "another file has that name" : strerror(error));
}

void admin_socket_close(struct loop *loop)
{
    struct admin_socket *a = &loop->admin;

    if (!a->is_open) return;
    a->is_open = false;
    uv_close((uv_handle_t *)&a->pipe, NULL);
    (void)unlink(a->path);
}
