/* SPDX-License-Identifier: Apache-2.0 */
/* The reports in which the members of a MODE multi shard state which writes they have. A site
 * that is being removed collects them (controller/reconcile/holdings.h). Its write is certainly
 * lost only if every member that could have received the write has reported.
 *
 *    report: version vector of the writes that the sender or a connected member has on disk,
 *            version vector that adds the sender's writes which are not on disk yet,
 *            for each other member: u32 server, u8 whether it is connected to the sender */
#pragma once

#include "shard/shard.h"

/* Appends this site's report for server `to`. Returns false if the site is corrupt, or does
 * not know its writes yet. */
bool shard_encode_site_holdings(const struct shard *s, struct server_id to, struct buf *out);
/* Records the report of server `from`. Returns false if the report is malformed. */
MUST_USE bool shard_record_site_holdings(struct shard *s, struct server_id from,
                                         struct bytes report);
/* Returns whether further reports could change which writes belong in rollback/. */
bool shard_awaits_site_holdings(const struct shard *s);
/* Returns whether `entry` is this replica's own write and no member has it, for certain. Always
 * false for another replica's write, because that replica may save the write in its own
 * rollback/. */
bool shard_is_lost_write(struct shard *s, const struct raft_entry *entry);

/* ---- for use within src/shard ---- */
/* Returns the writes that the members have, or NULL unless all members have reported. */
const struct version_vector *site_holdings_durable_vector(const struct shard *s);
void site_holdings_free(struct shard *s);
