/* SPDX-License-Identifier: Apache-2.0 */
/* Transfers the messages of channel.h over a socket pair. */
#include "sim/tool_host/channel.h"

#include <sys/socket.h>
#include <unistd.h>

bool channel_write(int channel, struct bytes head, struct bytes payload)
{
    struct iovec parts[] = {{(void *)(uintptr_t)head.at, head.len},
                            {(void *)(uintptr_t)payload.at, payload.len}};

    return sendmsg(channel, &(struct msghdr){.msg_iov = parts, .msg_iovlen = 2}, MSG_NOSIGNAL) ==
           (ssize_t)(head.len + payload.len);
}

bool channel_read(int channel, void *into, size_t len)
{
    for (size_t at = 0; at < len;) {
        const ssize_t n = read(channel, (uint8_t *)into + at, len - at);
        if (n <= 0) return false;
        at += (size_t)n;
    }
    return true;
}
