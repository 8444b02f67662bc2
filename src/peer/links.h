/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks which direct links between servers are broken.
 *
 * A link counts as broken while one of its two servers sends to the other through a third
 * server, the relay (relay.h). Each server reports its own broken links to all others, so
 * that SERVER LIST and KEYSPACE HEALTH can name them on any server. */
#pragma once

#include "peer/peer.h"

/* Returns the server that relays between `a` and `b`, or 0 if their link is not known to
 * be broken. */
struct server_id links_relay_between(const struct server *s, struct server_id a,
                                     struct server_id b);
/* Returns whether server `id` has reported a broken link. This check is cheaper than
 * calling links_relay_between() for each pair of servers. */
bool links_any_broken(const struct server *s, struct server_id id);
/* Returns the number of bytes that this server has relayed between other servers whose
 * direct link is broken. */
uint64_t links_relayed_bytes(const struct server *s);
/* Logs this server's broken links, and reports them to the other servers. */
void links_on_iteration(struct server *s);
/* Stores another server's report of its broken links. */
peer_message_fn links_on_message;
/* Returns whether a connection that this server has opened to server `id` is not up yet. That
 * connection may still replace the current one. */
bool links_is_connecting(const struct server *s, struct server_id id);
