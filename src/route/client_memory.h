/* SPDX-License-Identifier: Apache-2.0 */
/* Counts the memory that the buffers of all clients use, and decides whether another
 * reply fits under the limit (maxmemory-clients). reply_flow.h makes commands wait for
 * that decision, and client/buffers.h disconnects the clients that do not read.
 *
 * The total has three parts:
 *
 *    replies    pending replies. A block that several replies share is counted once.
 *    reserved   space for the replies to requests that were forwarded to other servers.
 *    input      unparsed input, queued MULTI commands and unfinished requests.
 *
 * A client's "output" is the size of its pending replies plus its reserved space. The
 * "usage" is the total without the output of the one client that has the most, so a reply
 * of any size can be sent without stopping the other clients. Input adds at most a
 * quarter of the limit to the usage, so that writers cannot stop readers.
 *
 * As the usage grows, the clients that ask for the most have to wait first:
 *
 *    above 4/8 of the limit   a reply waits if its client has further commands pending
 *    above 5/8                ... even after waiting for as long as request-timeout
 *    above 7/8                the reply to a client's only command waits too
 *
 * The last eighth is divided among all clients. A client whose output stays within that
 * "share" never waits. */
#pragma once

#include "route/pending_reply.h"

/* Limits on the per-client share: the amount of output that a client may always have without
 * waiting. */
enum { CLIENT_SHARE_MIN = 4 << 10, CLIENT_SHARE_MAX = 256 << 10 };

struct client_memory {
    uint64_t total_bytes;
    uint64_t reserved_bytes, input_bytes; /* Space reserved for replies, and buffered input. */
    /* The limit for all client buffers, and the amount of output that each client may always have
     * without waiting. */
    uint64_t limit_bytes, share_bytes;
    /* The client with the most output, or NULL. After that client's output has shrunk,
     * the field may be out of date until the next periodic check. */
    struct client_ctx *largest_client;
    /* The reference-counted buffers (blocks) that pending replies use. Maps each block's address to
     * its struct block_use. */
    struct hmap blocks;
    /* True if some reply did not fit under the limit since the last periodic check of the
     * clients. */
    bool has_refused_reply;
    /* Retry the waiting requests once `total_bytes` is below this value. 0 if none waits. */
    uint64_t retry_below_bytes;
    /* The size of the push messages that the current command has produced, summed over
     * their receivers. */
    uint64_t pushed_bytes;
};

static inline uint64_t client_output_bytes(const struct client_ctx *c)
{
    return c->pending_reply_bytes + c->reserved_bytes;
}

/* Computes the memory limit for client buffers from the settings, and each client's guaranteed
 * share of that limit for `n_clients` clients. */
void client_memory_configure(struct server *s, uint32_t n_clients);
/* Returns the memory of all client buffers that counts against the limit. The top of this file says
 * what is left out. */
uint64_t client_memory_usage(const struct client_memory *m);
/* Returns whether the client may get `bytes` more output now, for the reply `a` to a
 * command that arrived at the time `since`. `a` is NULL if the command has not
 * started. */
bool client_memory_reply_fits(struct server *s, const struct client_ctx *c,
                              const struct pending_reply *a, struct instant since, uint64_t bytes);
/* Schedules a retry of the waiting requests for when `bytes` have been released. */
void client_memory_retry_when_freed(struct client_memory *m, uint64_t bytes);
/* Returns how much the total of client buffers would grow if a new reply referenced this large
 * value (struct external_section). */
uint64_t client_memory_external_bytes(const struct client_memory *m,
                                      const struct external_section *external);
/* Sets m->largest_client to `c` if `c` has more output than the client recorded there. */
void client_memory_update_largest(struct client_memory *m, struct client_ctx *c);

/* Adds the current size of a client's pending reply to the total of all client buffers. */
void client_memory_charge_reply(struct server *s, struct pending_reply *a);
/* Subtracts a pending reply from the total of all client buffers. Does nothing if the reply was not
 * counted. */
void client_memory_release_reply(struct server *s, struct pending_reply *a);
/* Returns whether the buffers of `a` differ from those that were last counted. */
static inline bool client_memory_needs_recount(const struct pending_reply *a)
{
    return a->charged_bytes != sizeof *a + a->bytes.cap || a->charged_block != a->external.block;
}
