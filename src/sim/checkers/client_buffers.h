/* SPDX-License-Identifier: Apache-2.0 */
/* Measures the client buffers of a server, for the checks in workloads/slow_readers.c. */
#pragma once

#include "context/context.h"

struct client_buffers_usage {
    /* The pending replies of all clients except the one with the most. This sum does not
     * rely on the server's own total. */
    uint64_t all_but_largest_bytes;
    uint64_t reported_bytes; /* The server's own total of replies and reserved space. */
    uint32_t n_waiting;      /* The clients that wait for space for a reply. */
};

/* Measures the reply buffers of all clients of the server. */
struct client_buffers_usage client_buffers_measure(const struct server *s);
