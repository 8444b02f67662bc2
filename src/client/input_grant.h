/* SPDX-License-Identifier: Apache-2.0 */
/* Admits large input in turn, so that half-received commands cannot fill the memory.
 *
 * A client's input is its incomplete command plus its MULTI queue. Large input needs a
 * "grant" of memory, and the server does not read from a client that lacks one. The
 * clients with large input are in a list, oldest first.
 *
 *  I1  Shared grants take at most a quarter of --memory together. Growing writes get them
 *      only while the write throttle (route/request/throttle.h) has memory to spare.
 *  I2  The oldest client has the "turn". It gets a grant of any size, if necessary after
 *      all other writers have waited for memory to drain. So one command always
 *      completes, even though the size of a command is not known in advance.
 *  I3  A client that stops sending loses the turn. It is disconnected if it continues to
 *      hold memory that the next client needs.
 *  I4  A command that can never fit gets FULL immediately, and its bytes are skipped.
 *  I5  A complete command that cannot start yet, for example during CLIENT PAUSE, keeps its
 *      grant. Meanwhile the next client gets the turn only if its grant fits as well. */
#pragma once

#include "base/dlist.h"
#include "context/context.h"

struct client;

enum { INPUT_LARGE_BYTES = 16 << 10 };

/* One client's memory grant for large input. */
struct input_grant {
    struct dlist_link link; /* In input_grants.clients, if `input_bytes` is not 0. */
    uint64_t input_bytes;   /* The known size of the large input, or 0. */
    uint64_t granted_bytes;
    /* The part of `granted_bytes` that counts toward the limit of shared grants (I1). */
    uint64_t shared_bytes;
    uint64_t command_number; /* The client's command count at the last update. */
    bool may_add_data, is_waiting;
    struct instant last_progress_at; /* When the client last sent bytes or received a grant. */
};

/* The memory grants of all clients with large input. */
struct input_grants {
    struct dlist clients;
    uint64_t shared_bytes;
    uint32_t n_waiting;
};

/* Requests, extends or releases the client's memory grant after its input has been parsed. Returns
 * false if the incomplete command was refused, and must now be skipped. */
bool input_grant_update(struct server *s, struct client *c);
/* Releases the client's memory grant, and removes the client from the list of clients with large
 * input. */
void input_grant_release(struct server *s, struct client *c);
/* Gives grants to the waiting clients, as far as memory allows. */
void input_grants_on_iteration(struct server *s);
