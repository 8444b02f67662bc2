/* SPDX-License-Identifier: Apache-2.0 */
/* Finds out which writes of a replica that is being removed the shard's members have, so that
 * rollback/ lists only the others.
 *
 * A member's "holdings" are its term history (shard/term_history.h), or in MODE multi its
 * version vectors (shard/multi/replication/site_holdings.h). A server of the cluster asks for them with
 * a STATUS message. A server that was removed from the cluster can send no message, so the
 * frame that refuses its connection contains the holdings.
 *
 *    STATUS body: u8 kind (3 ask, 4 holdings), and for kind 4 the holdings
 *    in REFUSED:  for each shard: u32 group, varint epoch, blob holdings (may be empty) */
#pragma once

#include "controller/controller.h"

enum { STATUS_QUERY_HOLDINGS = 3, STATUS_HOLDINGS };

/* Asks each voter of `target` which writes it has (its holdings). */
void holdings_query_voters(struct server *s, const struct meta_shard *target);
/* Handles a STATUS message of kind 3 or 4. Returns false if the message is malformed. */
peer_message_fn holdings_handle_message;
/* Appends to `out` a summary of the writes that each local replica has (its holdings). The
 * recipient `to` is a server that was removed from the cluster. */
void holdings_encode_for_removed_server(struct server *s, struct server_id to, struct buf *out);
/* Runs on a removed server when server `from` refuses its connection. Processes the refusal's
 * summary of the writes that `from` has (its holdings). */
void holdings_on_connection_refused(struct server *s, struct server_id from, struct bytes holdings);
