/* SPDX-License-Identifier: Apache-2.0 */
/* Reports the state of the server to systemd. See systemd_notify.h. */
#include "host/os/systemd_notify.h"

#include <errno.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

/* `systemctl status` shows the text after STATUS=. */
static const char *const stage_messages[] = {
    [STAGE_RECOVERING] = "STATUS=recovering the write-ahead log",
    [STAGE_JOINING] = "READY=1\nSTATUS=waiting to join a cluster, or for cluster init",
    [STAGE_SYNCING] = "READY=1\nSTATUS=waiting for the cluster metadata",
    [STAGE_SERVING] = "READY=1\nSTATUS=serving clients",
};

struct systemd_notifier systemd_notifier_new(const struct log *log)
{
    const char *name = getenv("NOTIFY_SOCKET");

    return (struct systemd_notifier){.socket_name = name != NULL && name[0] != 0 ? name : NULL,
                                     .log = log};
}

/* Sends one datagram, and returns 0 or an errno. A name that starts with '@' is in the
 * abstract namespace. */
static int send_datagram(const char *name, const char *message)
{
    struct sockaddr_un to = {.sun_family = AF_UNIX};
    const size_t len = strlen(name);

    if (name[0] != '/' && name[0] != '@') return EAFNOSUPPORT;
    if (len >= sizeof to.sun_path) return ENAMETOOLONG;
    memcpy(to.sun_path, name, len + 1);
    if (name[0] == '@') to.sun_path[0] = 0;
    const int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0) return errno;
    const ssize_t sent = sendto(fd, message, strlen(message), MSG_NOSIGNAL,
                                (const struct sockaddr *)&to,
                                (socklen_t)(offsetof(struct sockaddr_un, sun_path) + len));
    const int error = sent < 0 ? errno : 0;
    close(fd);
    return error;
}

static void send_if_changed(struct systemd_notifier *n, const char *message)
{
    if (n->socket_name == NULL || message == n->last_sent) return;
    const int error = send_datagram(n->socket_name, message);
    if (error == EAGAIN) return;
    n->last_sent = message;
    if (error != 0)
        log_linef(n->log, LOG_WARNING,
                  "cannot notify systemd at %s: %s; unset NOTIFY_SOCKET if systemd did "
                  "not start this server",
                  n->socket_name, strerror(error));
}

void systemd_notify_stage(struct systemd_notifier *n, enum server_stage stage)
{
    send_if_changed(n, n->is_stopping ? "STOPPING=1\nSTATUS=stopping" : stage_messages[stage]);
}

void systemd_notify_stopping(struct systemd_notifier *n)
{
    n->is_stopping = true;
    systemd_notify_stage(n, STAGE_SERVING);
}
