/* SPDX-License-Identifier: Apache-2.0 */
/* Reports the state of the server to systemd, by the protocol of sd_notify(3): each
 * message is one datagram to the Unix socket that $NOTIFY_SOCKET names. Without that
 * variable, nothing is sent.
 *
 * The server counts as started (READY=1) once only other servers or an operator can
 * advance it. If it waited for a quorum, `systemctl start` would hang on the first
 * machine of a cluster.
 *
 * STOPPING=1 is sent only when the process is certain to exit, because systemd kills a
 * service that keeps running afterwards. A SHUTDOWN command can still be aborted, and a
 * server that executes itself again keeps running. */
#pragma once

#include "host/os/log.h"
#include "server/stage.h"

struct systemd_notifier {
    const char *socket_name; /* NULL if nothing is to be sent. */
    const struct log *log;
    const char *last_sent; /* The last message that was sent. */
    bool is_stopping;
};

struct systemd_notifier systemd_notifier_new(const struct log *log);
/* Reports `stage` if it has changed. Never blocks: if systemd's queue is full, the next
 * call sends the message again. */
void systemd_notify_stage(struct systemd_notifier *n, enum server_stage stage);
/* Reports that the process is going to exit. Later stages are not reported. */
void systemd_notify_stopping(struct systemd_notifier *n);
