/* SPDX-License-Identifier: Apache-2.0 */
/* Resolves a host name without blocking the event loop.
 *
 * getaddrinfo() cannot be interrupted, and may take many seconds. libuv's thread pool waits for
 * such calls when the process exits, and queues other lookups after them. Each lookup here
 * therefore has its own thread, for which nobody waits. A numeric address needs no thread. */
#pragma once

#include <uv.h>

struct name_lookup;

/* Receives the addresses, which the callee frees with freeaddrinfo(), or NULL and an error. */
typedef void name_lookup_done_fn(void *ctx, struct addrinfo *addresses, const char *error);

/* Starts a lookup. A later iteration of `uv` calls `done`, and then frees the lookup. */
struct name_lookup *name_lookup_start(uv_loop_t *uv, const char *host, uint16_t port,
                                      name_lookup_done_fn *done, void *ctx);
/* Abandons a lookup whose `done` has not been called. */
void name_lookup_cancel(struct name_lookup *l);
