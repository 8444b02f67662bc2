/* SPDX-License-Identifier: Apache-2.0 */
/* Lets the other keyspaces continue while a shard of the source is unavailable.
 *
 * A cut needs the closed time of every stream, so one unavailable shard would delay all keyspaces.
 * Its keyspace is therefore *suspended*: the next sessions leave it at its stored cut. A *probe*
 * keeps reading the stalled stream. When that stream advances, the keyspace joins the next session,
 * whose first cut waits until the keyspace has caught up.
 *
 * The target must have all parts of a transaction or none. So a keyspace is suspended too, before
 * it gets a part that names a shard outside the session. A part may name only the transaction's
 * hub, but the hub's part names all shards, so this rule reaches every keyspace of the transaction.
 * A snapshot may contain any part, so no keyspace is suspended during a snapshot. */
#pragma once

#include "mirror/standby/session.h"

bool standby_is_suspended(const struct standby *p, struct bytes keyspace);
/* Limits `c` to the writes that the suspended keyspaces have. */
void suspension_limit_completeness(const struct standby *p, struct completeness *c);
/* Writes the names and times of the suspended keyspaces and the cause. Returns `out`, which is
 * empty if there are none. */
const char *suspension_describe(const struct standby *p, char *out, size_t size);

/* Remembers the shards that an entry's transaction names, for suspension_update(). */
void suspension_note_entry(struct session *s, const struct followed_stream *stream,
                           const struct cluster_entry *e);
/* Ends the session if a keyspace must be suspended or can resume. Call this before applying each
 * batch, with the batch's time. */
enum mirror_result suspension_update(struct session *s, int64_t time_ms);
/* Ends the session, and suspends `k` because its next change involves a suspended keyspace. */
void suspension_add_dependent(struct session *s, const struct followed_keyspace *k);
/* Ends the session, so that the next one follows all suspended keyspaces. */
enum mirror_result suspension_resume_all(struct session *s);
