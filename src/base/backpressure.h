/* SPDX-License-Identifier: Apache-2.0 */
/* Lets a replica ask how much bulk data it may send to another server.
 *
 * The result is 0 while earlier data of the same group waits for the connection. The
 * replica must then produce no bulk data for that server, and must not treat the earlier
 * data as lost. The server schedules the group again once that data has been sent.
 *
 * Any other result allows at least one message, whatever its size. The result does not
 * include the messages that the replica has produced since its last output. */
#pragma once

#include <stddef.h>

#include "base/ids.h"

struct backpressure {
    /* NULL if there is no limit. */
    uint64_t (*allowed_bytes)(const void *ctx, struct group_id group, struct server_id to);
    const void *ctx;
    struct group_id group;
};

/* Returns how many bytes of bulk data the replica may send to server `to` now. */
static inline uint64_t backpressure_allowed_bytes(const struct backpressure *b, struct server_id to)
{
    return b->allowed_bytes == NULL ? UINT64_MAX : b->allowed_bytes(b->ctx, b->group, to);
}
