/* SPDX-License-Identifier: Apache-2.0 */
/* Measures the client buffers of a server. See client_buffers.h. */
#include "sim/checkers/client_buffers.h"

#include "client/client.h"

struct client_buffers_usage client_buffers_measure(const struct server *s)
{
    struct client_buffers_usage usage = {.reported_bytes = s->route->memory.total_bytes -
                                                           s->route->memory.input_bytes};
    uint64_t largest = 0;

    for (const struct client *c = s->client->first; c != NULL; c = c->next) {
        uint64_t bytes = 0;
        for (const struct pending_reply *reply = c->client_ctx.first_reply; reply != NULL;
             reply = reply->next)
            bytes += pending_reply_len(reply);
        usage.all_but_largest_bytes += bytes;
        if (bytes > largest) largest = bytes;
        usage.n_waiting += c->client_ctx.awaits_space;
    }
    usage.all_but_largest_bytes -= largest;
    return usage;
}
